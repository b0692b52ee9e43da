//! The text output of `pgfo explain`: one report for each incident.

use crate::replay::text::{BAD, BOLD, DIM, GOOD, WARNING, missing, printable, verdict};
use comfy_table::{ContentArrangement, Table, presets};
use pgfo_api::status::bytes;
use pgfo_events::loss::Count;
use pgfo_log::analysis::incidents::{Both, Gathered, Kind, Line, Page, no_incident};
use pgfo_log::analysis::{Audit, Verdict, missing as missing_senders, span, time};
use pgfo_replay::WallNanos;
use pgfo_story::{grouped, listed};
use std::io::{self, Write};

/// Where the logs come from.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    /// The operator named them.
    Named,
    /// The members sent excerpts, which may cover different periods. The notes say why logs are missing.
    Excerpts { notes: &'a [String] },
}

impl<'a> Origin<'a> {
    pub(super) const fn notes(self) -> &'a [String] {
        match self {
            Self::Named => &[],
            Self::Excerpts { notes } => notes,
        }
    }

    /// Returns whether the [`reservations`] apply. It is no fault that one excerpt has messages from a time that the sender's
    /// excerpt does not cover.
    pub(super) fn needs_reservations(self, logs: &[Gathered]) -> bool {
        let mut files = logs.iter().flat_map(Gathered::files);
        matches!(self, Self::Named) || files.any(|file| !file.audit.verdict().is_sound())
    }
}

/// Prints the problems with the logs. They precede the report.
pub fn reservations(logs: &[Gathered], out: &mut impl Write) -> io::Result<()> {
    let files = logs.iter().flat_map(Gathered::files);
    for log in files.filter(|log| !log.audit.verdict().is_sound()) {
        let (path, style) = (log.path.display(), BAD);
        let why = match log.audit.verdict() {
            Verdict::Unreadable => "this report uses only the part of it that could be read",
            _ => "this release derives other decisions than the recorded ones",
        };
        writeln!(out, "{style}Do not rely on {path}: {why}.{style:#}")?;
        verdict(log, out)?;
        writeln!(out)?;
    }
    let audits: Vec<&Audit> = logs.iter().map(Gathered::audit).collect();
    missing(missing_senders(&audits), out)
}

/// Says how much of the logs the report and its exit code do not cover.
pub(super) fn skipped(logs: &[Gathered], out: &mut impl Write) -> io::Result<()> {
    match logs.iter().map(|log| log.audit().records_skipped()).sum() {
        0 => Ok(()),
        count => writeln!(
            out,
            "note: skipped {} routine records of quiet periods; `pgfo replay` verifies whole logs",
            grouped(count)
        ),
    }
}

/// Prints the members that accepted writes at the same time. This comes first because it is the most serious finding.
pub(super) fn both_wrote(found: &[Both], out: &mut impl Write) -> io::Result<()> {
    for both in found {
        writeln!(out, "{BAD}Two primaries:{BAD:#} {}\n", printable(&both.words))?;
    }
    Ok(())
}

/// Prints one line for each incident.
pub(super) fn list(logs: &[Gathered], pages: &[Page], out: &mut impl Write) -> io::Result<()> {
    if pages.is_empty() && logs.iter().any(|log| log.audit().verdict() == Verdict::Unreadable) {
        return writeln!(out, "not known: the readable part of these logs contains no incident");
    }
    if pages.is_empty() {
        return writeln!(out, "{}", printable(&no_incident(logs)));
    }
    for page in pages {
        writeln!(
            out,
            "{:>3}  {}  {}",
            page.number,
            time(WallNanos(page.began_ns)),
            printable(&page.headline)
        )?;
    }
    Ok(())
}

/// Prints a report, and mentions the number of `more` incidents in the logs.
pub(super) fn page(page: &Page, more: usize, origin: Origin<'_>, out: &mut impl Write) -> io::Result<()> {
    let style = match page.kind {
        Kind::FailedOver | Kind::PrimaryStayed => GOOD,
        Kind::NoNewPrimary | Kind::NoPrimary => BAD,
        Kind::FormerPrimaryRefused | Kind::LogsEnd => WARNING,
    };
    let (cluster, began) = (printable(&page.cluster), time(WallNanos(page.began_ns)));
    writeln!(out, "{BOLD}Incident {} of cluster {cluster}, {began}{BOLD:#}", page.number)?;
    writeln!(out, "{style}{}{style:#}", printable(&page.headline))?;
    if let Some(supposed) = &page.shadow {
        writeln!(out, "{WARNING}{}{WARNING:#}", printable(supposed))?;
    }
    if let Some(cause) = &page.cause {
        writeln!(out, "{}: {}", cause.heading(), printable(&cause.words))?;
    }
    if let Some((amount, remark)) = loss(page) {
        writeln!(out, "Loss: {amount} ({remark})")?;
    }
    if let Some(pause) = &page.pause {
        writeln!(out, "Pause: {}", printable(&pause.words))?;
    }
    if let Some(wait) = page.wait_words() {
        writeln!(out, "Wait: {}", printable(wait))?;
    }
    if let Some(winner) = page.winner.as_ref().filter(|winner| page.voters.contains(winner)) {
        writeln!(out, "Election: {} voted for {}", printable(&listed(&page.voters)), printable(winner))?;
    }
    if let Some(why) = page.why_not.first() {
        writeln!(out, "Why no member took over: {}", printable(why))?;
    }
    if let Some(phase) = page.phases.iter().max_by_key(|phase| phase.took_ns) {
        writeln!(out, "Longest phase: {}, {}", phase.label(), span(phase.took_ns))?;
    }
    match more {
        0 => {}
        1 => writeln!(out, "{DIM}these logs contain 1 more incident; use --list to see it{DIM:#}")?,
        _ => writeln!(out, "{DIM}these logs contain {more} more incidents; use --list to see them{DIM:#}")?,
    }
    if !page.missing_logs.is_empty() {
        let missing = printable(&page.missing_logs.join(", "));
        writeln!(
            out,
            "{DIM}no event log of {missing} is available: the report uses only the messages that the other members received{DIM:#}"
        )?;
    }
    for remark in origin.notes().iter().chain(&page.clocks) {
        writeln!(out, "{WARNING}{}{WARNING:#}", printable(remark))?;
    }
    words("Details", &page.details, out)?;
    words("Problems known before the incident", &page.known_before, out)?;
    lines("Detection", &page.seen, out)?;
    lines("Candidates", &page.candidacies, out)?;
    words("Why no member took over", &page.why_not, out)?;
    candidates(page, out)?;
    lines("Votes", &page.votes, out)?;
    lines("Takeover", &page.taken_over, out)?;
    phases(page, out)?;
    words("Data loss", &page.loss_words(), out)?;
    lines("Afterwards", &page.afterwards, out)?;
    match &page.old_primary {
        None => Ok(()),
        Some(old) if page.afterwards.is_empty() => words("Afterwards", std::slice::from_ref(old), out),
        Some(old) => writeln!(out, "  {}", printable(old)),
    }
}

/// Returns the data loss in a few words, with a remark.
pub(super) fn loss(page: &Page) -> Option<(String, &'static str)> {
    let (least, most) = page.loss.as_ref().map_or((None, None), |loss| (loss.bytes_min, loss.bytes_max));
    let is_partial = page.loss.as_ref().is_some_and(|loss| matches!(loss.count, Some(Count::AtLeast(_))));
    match (page.lost_transactions, least, most) {
        _ if page.is_lossless() => Some(("None".to_owned(), "the new primary has every acknowledged commit")),
        _ if page.loss.as_ref().is_some_and(|loss| loss.history_replaced) => {
            Some(("Every commit that the new data lacks".to_owned(), "the operator replaced the data"))
        }
        (Some(count), ..) if is_partial => {
            Some((format!("{} or more transactions", grouped(count)), "not all of the WAL was read"))
        }
        (Some(0), ..) | (None, _, Some(0)) => {
            Some(("None".to_owned(), "the new primary has every commit in the former primary's WAL"))
        }
        (None, ..) if page.is_proven() => {
            Some(("No confirmed commit".to_owned(), "commits that did not wait for a standby may be lost"))
        }
        (Some(1), ..) => Some(("1 transaction".to_owned(), "committed, but not on the new primary")),
        (Some(count), ..) => {
            Some((format!("{} transactions", grouped(count)), "committed, but not on the new primary"))
        }
        (None, _, Some(most)) => {
            Some((format!("{} of WAL", bytes(most)), "the commits in it were not counted"))
        }
        (None, Some(least @ 1..), None) => {
            Some((format!("At least {} of WAL", bytes(least)), "there is no upper bound yet"))
        }
        _ => page.loss.as_ref().map(|_| ("Not known".to_owned(), "these logs give no upper bound")),
    }
}

fn heading(title: &str, out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "\n{BOLD}{title}{BOLD:#}")
}

fn words(title: &str, said: &[String], out: &mut impl Write) -> io::Result<()> {
    if said.is_empty() {
        return Ok(());
    }
    heading(title, out)?;
    said.iter().try_for_each(|text| writeln!(out, "  {}", printable(text)))
}

fn lines(title: &str, lines: &[Line], out: &mut impl Write) -> io::Result<()> {
    if lines.is_empty() {
        return Ok(());
    }
    heading(title, out)?;
    let place = |line: &Line| format!("{}#{}", printable(&line.member), line.record);
    let width = lines.iter().map(|line| place(line).chars().count()).max().unwrap_or(0);
    for line in lines {
        let again = match line.again {
            0 => String::new(),
            1 => " (recorded twice)".to_owned(),
            n => format!(" (recorded {} times)", n + 1),
        };
        let at = line.after_ns.map_or("?".to_owned(), since);
        let place = place(line);
        writeln!(out, "  {at:>11}  {DIM}{place:<width$}{DIM:#}  {}{again}", printable(&line.text))?;
    }
    Ok(())
}

/// Formats a time relative to the first sign of failure.
pub(super) fn since(nanos: i64) -> String {
    if nanos < 0 { span(nanos) } else { format!("+{}", span(nanos)) }
}

fn table(header: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(header.iter().copied());
    table
}

fn print(table: &Table, out: &mut impl Write) -> io::Result<()> {
    table.lines().try_for_each(|line| writeln!(out, "  {}", line.trim_end()))
}

fn candidates(page: &Page, out: &mut impl Write) -> io::Result<()> {
    if page.candidates.is_empty() {
        return Ok(());
    }
    heading("Comparison of the members", out)?;
    let mut table = table(&["member", "position", "priority", "rank", "result"]);
    for c in &page.candidates {
        let position = match &c.position {
            Some(at) if c.frozen => format!("{at}, WAL receiver stopped"),
            Some(at) => at.clone(),
            None => "none".to_owned(),
        };
        let rank = c.rank.map_or("-".to_owned(), |rank| rank.to_string());
        table.add_row([printable(&c.member), position, c.priority.to_string(), rank, c.why.clone()]);
    }
    print(&table, out)
}

fn phases(page: &Page, out: &mut impl Write) -> io::Result<()> {
    if page.phases.is_empty() {
        return Ok(());
    }
    heading("Duration of each phase", out)?;
    let mut table = table(&["phase", "start", "duration", ""]);
    for phase in &page.phases {
        let begins = since(phase.begins_ns);
        table.add_row([phase.label().to_owned(), begins, span(phase.took_ns), phase.what.clone()]);
    }
    print(&table, out)
}
