//! The text output of `pgfo replay`. It must never claim more than the audit found.

use super::ReplayArgs;
use super::differing::differing;
use anstyle::{AnsiColor, Style};
use pgfo_core::CORE_REVISION;
use pgfo_log::analysis::{Audit, Deviation, Log, Missing, StoryLine, Timeline, Underived, Verdict, time};
use pgfo_story::{Level, grouped};
use pgfo_system::text::counted;
use std::io::{self, Write};

/// The minimum number of omitted records between two lines for which a summary line is printed.
const FOLDED_SUMMARY_MIN: u64 = 20;

pub const DIM: Style = Style::new().dimmed();
pub const BOLD: Style = Style::new().bold();
pub const GOOD: Style = AnsiColor::Green.on_default().bold();
pub const WARNING: Style = AnsiColor::Yellow.on_default();
pub const BAD: Style = AnsiColor::Red.on_default().bold();

/// Prints the headers, the events and the verdicts.
pub(super) fn write(
    logs: &[Log],
    timeline: Option<&Timeline>,
    args: &ReplayArgs,
    out: &mut impl Write,
) -> io::Result<()> {
    if !args.quiet {
        for log in logs {
            header(log, out)?;
        }
        let mut story = Story { args, date: String::new(), width: width(logs) };
        match timeline {
            Some(timeline) => {
                for place in &timeline.places {
                    let audit = &logs[place.log].audit;
                    story.line(audit, &audit.story[place.line], out)?;
                }
                contradictions(timeline, out)?;
            }
            None => {
                for audit in logs.iter().map(|log| &log.audit) {
                    for line in &audit.story {
                        story.line(audit, line, out)?;
                    }
                }
            }
        }
        for log in logs.iter().filter(|log| !args.all && log.audit.folded.total() > 0) {
            writeln!(out, "{DIM}{}: {}; use --all to print them{DIM:#}", name(log), log.audit.folded)?;
        }
        writeln!(out)?;
    }
    for log in logs {
        verdict(log, out)?;
    }
    Ok(())
}

/// Returns a column width that fits every `member#number`.
fn width(logs: &[Log]) -> usize {
    let width = |log: &Log| {
        let digits = log.audit.last.map_or(1, |(last, _)| last.0.to_string().len());
        log.audit.member().map_or(0, |name| name.chars().count()) + 1 + digits
    };
    logs.iter().map(width).max().unwrap_or(0)
}

fn name(log: &Log) -> String {
    log.audit.member().map_or_else(|| log.path.display().to_string(), printable)
}

fn header(log: &Log, out: &mut impl Write) -> io::Result<()> {
    let audit = &log.audit;
    writeln!(out, "{BOLD}{}{BOLD:#}: {}", name(log), log.path.display())?;
    if let Some(settings) = &audit.settings {
        let members: Vec<&str> = settings.members.iter().map(|m| m.name.as_str()).collect();
        let line = format!("  cluster   {}: {}", settings.cluster_title(), members.join(", "));
        writeln!(out, "{}", printable(&line))?;
    }
    match (audit.first, audit.last) {
        (Some((first, from)), Some((last, to))) => {
            let count = grouped(audit.records);
            writeln!(out, "  records   {count}, {first} to {last}, {} to {}", time(from), time(to))?;
        }
        _ => writeln!(out, "  records   none")?,
    }
    if let Some(seq) = audit.checkpoint {
        writeln!(
            out,
            "  begins    after record {seq}, from the checkpoint taken there; earlier records are no longer in the log"
        )?;
    }
    if audit.starts > 0 {
        let revisions: Vec<String> = audit.revisions.iter().map(u32::to_string).collect();
        let logs: Vec<String> = audit.incarnations.iter().map(|i| format!("{:016x}", i.0)).collect();
        let line = format!(
            "  recorded  by pgfo {}, core revision {}, in {} process start{}, as log {}",
            audit.versions.join(", "),
            revisions.join(", "),
            audit.starts,
            if audit.starts == 1 { "" } else { "s" },
            logs.join(", ")
        );
        writeln!(out, "{}", printable(&line))?;
    }
    writeln!(out)
}

struct Story<'a> {
    args: &'a ReplayArgs,
    date: String,
    width: usize,
}

impl Story<'_> {
    /// Prints a line such as `12:00:01.123  ! node2#17  t4  node2 suspects that node1 ...`.
    fn line(&mut self, audit: &Audit, line: &StoryLine, out: &mut impl Write) -> io::Result<()> {
        if !self.args.includes(line.seq, line.wall) {
            return Ok(());
        }
        let stamp = time(line.wall);
        let (date, clock) = stamp.split_once('T').unwrap_or(("", &stamp));
        if self.date != date {
            self.date = date.to_owned();
            writeln!(out, "{DIM}{date}, times in UTC{DIM:#}")?;
        }
        if line.folded.total() >= FOLDED_SUMMARY_MIN {
            writeln!(out, "{DIM}                 {}{DIM:#}", line.folded)?;
        }
        let (mark, style) = match (line.line.level, line.line.decision) {
            (Level::Critical, _) => ("!!", BAD),
            (Level::Warning, _) => ("! ", WARNING),
            (Level::Info, true) => ("  ", Style::new()),
            (Level::Info, false) => ("  ", DIM),
            (Level::Debug, _) => (". ", DIM),
        };
        let term = line.line.term.map_or("-".to_owned(), |term| format!("t{term}"));
        let clock = clock.trim_end_matches('Z');
        let place = format!("{}{}", printable(audit.member().unwrap_or("?")), line.seq);
        let width = self.width;
        writeln!(out, "{clock} {mark} {place:<width$}  {term:<3} {style}{}{style:#}", line.line.text)
    }
}

fn contradictions(timeline: &Timeline, out: &mut impl Write) -> io::Result<()> {
    missing(timeline.missing, out)?;
    if timeline.contradictions > 0 {
        writeln!(
            out,
            "{WARNING}{} received messages contradict the order of the other logs; these logs may not belong \
             together{WARNING:#}",
            grouped(timeline.contradictions)
        )?;
    }
    Ok(())
}

/// Reports the messages whose sending record is missing, although a log of the sender is available.
pub(crate) fn missing(missing: Missing, out: &mut impl Write) -> io::Result<()> {
    let messages = |count| counted(grouped(count), "message", "messages");
    if missing.lost > 0 {
        writeln!(
            out,
            "{DIM}the sender's records of {} were lost when its daemon crashed; the output shows what was \
             received instead, and the rest of the output is not affected{DIM:#}",
            messages(missing.lost)
        )?;
    }
    if missing.of_unknown_senders > 0 {
        writeln!(
            out,
            "{WARNING}{} came from daemon processes that do not appear in the sender's log: that log was \
             replaced by a new one, or does not belong with the others; specify only logs from the same cluster and \
             period{WARNING:#}",
            messages(missing.of_unknown_senders)
        )?;
    }
    Ok(())
}

pub(crate) fn verdict(log: &Log, out: &mut impl Write) -> io::Result<()> {
    let audit = &log.audit;
    let (name, records, checked) = (name(log), grouped(audit.records), grouped(audit.decisions_checked));
    match audit.verdict() {
        Verdict::Identical => {
            let counts = format!("{records} records, {checked} decisions re-derived, none differs");
            writeln!(out, "{name}: {GOOD}identical{GOOD:#}: {counts}")?;
        }
        Verdict::NotDerived => {
            writeln!(out, "{name}: {GOOD}intact{GOOD:#}: {records} records, no decision re-derived")?;
        }
        Verdict::Diverged | Verdict::DivergedFromOtherRevision => {
            writeln!(
                out,
                "{name}: {BAD}decisions differ{BAD:#}: {records} records, {checked} decisions re-derived"
            )?;
        }
        Verdict::Unreadable => {
            if let Some(damage) = &audit.damage {
                let what = printable(&damage.what.to_string());
                writeln!(out, "{name}: {BAD}unreadable from record {} on{BAD:#}: {what}", damage.seq)?;
            }
            if audit.headless {
                let first = audit.first.map_or(0, |(first, _)| first.0);
                if let Some(why) = &audit.checkpoint_unused {
                    writeln!(out, "  its checkpoint cannot be used: {}", printable(why))?;
                }
                writeln!(
                    out,
                    "{name}: {BAD}the beginning of the log is missing{BAD:#}: record #{first} is not a process \
                     start, so no decision can be re-derived; replay the complete log"
                )?;
            }
            let differs = if audit.divergence_count == 0 { ", none differs" } else { "" };
            writeln!(
                out,
                "  the {records} records before that are verified, {checked} decisions re-derived{differs}"
            )?;
        }
    }
    audit.underived.iter().try_for_each(|part| underived(part, out))?;
    divergences(audit, out)
}

fn underived(part: &Underived, out: &mut impl Write) -> io::Result<()> {
    let decisions = counted(grouped(part.decisions), "decision", "decisions");
    if part.core_revision == CORE_REVISION {
        return writeln!(
            out,
            "  {decisions} not re-derived, because the log lacks the checkpoint of the upgrade"
        );
    }
    let (version, revision) = (printable(&part.version), part.core_revision);
    writeln!(
        out,
        "  {decisions} of core revision {revision} not re-derived; to verify them, let pgfo {version} replay a log or an incident \
         file that it wrote"
    )
}

fn divergences(audit: &Audit, out: &mut impl Write) -> io::Result<()> {
    if audit.divergence_count == 0 {
        return Ok(());
    }
    let shown = audit.divergences.len();
    let first = if audit.divergence_count > shown as u64 {
        format!("; showing the first {shown}")
    } else {
        String::new()
    };
    writeln!(out, "  {} differ{first}:", grouped(audit.divergence_count))?;
    for Deviation { seq, cause, recorded, derived, revision } in &audit.divergences {
        let other = if *revision == CORE_REVISION {
            String::new()
        } else {
            format!(", recorded by core revision {revision}")
        };
        writeln!(out, "  record {seq}, in response to {cause}{other}")?;
        let (recorded, derived) = (side(recorded.as_deref()), side(derived.as_deref()));
        let (recorded, derived) = differing(&recorded, &derived);
        writeln!(out, "    recorded  {recorded}")?;
        writeln!(out, "    derived   {derived}")?;
    }
    if let Some(seq) = audit.derived_until {
        writeln!(out, "  no decision was derived from record {seq} on, because a role panicked there")?;
    }
    if audit.verdict() == Verdict::DivergedFromOtherRevision {
        writeln!(
            out,
            "  this release has core revision {CORE_REVISION}; replay the log with the release that recorded it to \
             distinguish an intended change from a fault"
        )?;
    }
    Ok(())
}

pub fn printable(text: &str) -> String {
    pgfo_events::printable(text.to_owned())
}

fn side(text: Option<&str>) -> String {
    text.map_or("nothing".to_owned(), printable)
}
