//! The HTML output of `pgfo explain`: one file without scripts or references to other files.

mod markup;
mod timeline;

use super::text::{Origin, loss, reservations, since};
use anyhow::Context as _;
use markup::{Markup, prose, tag};
use pgfo_log::analysis::incidents::{Gathered, Incident, Kind, Line, Page, Why, both_wrote, no_incident};
use pgfo_log::analysis::{Verdict, span};
use pgfo_story::{grouped, listed};
use std::io::{self, Read as _};
use std::path::Path;

const DOCTYPE: &str = "<!doctype html>";

/// The policy forbids scripts and requests, in case a ticket system serves the file from its own origin.
const HEAD: &str = concat!(
    "<meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">",
    "<meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'; img-src data:\">",
    "<link rel=\"icon\" href=\"data:,\"><style>",
    include_str!("../../../http/pages/assets/theme.css"),
    include_str!("report.css"),
    "</style>"
);

/// Returns the document for some of the `incidents`.
pub(crate) fn document(
    logs: &[Gathered],
    incidents: &[Incident],
    pages: &[Page],
    origin: Origin<'_>,
) -> io::Result<String> {
    let (notes, doubts) =
        (origin.notes(), if origin.needs_reservations(logs) { doubts(logs)? } else { Markup::default() });
    let both = both_wrote(logs).into_iter().map(|both| {
        tag("div").class("alert").with(tag("strong").with("Two primaries: ").and(prose(&both.words)))
    });
    let warnings = both.collect::<Markup>().and(doubts);
    let reports = pages.iter().map(|page| {
        let incident =
            incidents.iter().find(|it| (it.began, Some(it.about.1.0)) == (page.began_ns, page.term));
        report(logs, incident, page, notes)
    });
    let (name, body) = match pages {
        [] => (
            "No incident".to_owned(),
            tag("h1").with("No incident").and(tag("p").with(prose(&no_incident(logs)))),
        ),
        [page] => (format!("{}, cluster {}, {}", title(page), page.cluster, page.began), reports.collect()),
        [page, ..] => (format!("Incidents of cluster {}", page.cluster), reports.collect()),
    };
    let head = tag("head").with(Markup::literal(HEAD).and(tag("title").with(name)));
    let body = tag("body").with(tag("main").with(warnings.and(body)).and(footer(logs)));
    Ok(format!("{DOCTYPE}\n{}\n", tag("html").set("lang", "en").with(head.and(body))))
}

/// Returns a sentence for each log that failed the audit. The details are folded away, because they can fill pages.
fn doubts(logs: &[Gathered]) -> io::Result<Markup> {
    let mut details = anstream::StripStream::new(Vec::new());
    reservations(logs, &mut details)?;
    let details = String::from_utf8_lossy(&details.into_inner()).into_owned();
    if details.is_empty() {
        return Ok(Markup::default());
    }
    let audits = logs.iter().flat_map(Gathered::files).map(|file| &file.audit);
    let sentences = audits.filter_map(|audit| {
        let why = match audit.verdict() {
            Verdict::Identical => return None,
            Verdict::Unreadable => "is damaged, and this report uses only the part that could be read",
            Verdict::DivergedFromOtherRevision => {
                "was recorded by another release, which decided differently than this one would"
            }
            Verdict::Diverged => {
                "contains decisions that the replay does not reproduce, so do not rely on it"
            }
        };
        Some(tag("p").with(format!("The event log of {} {why}.", audit.member().unwrap_or("one member"))))
    });
    let details: Markup = details.lines().map(|line| tag("p").with(line)).collect();
    let details = tag("details").with(tag("summary").with("Problems that the replay found").and(details));
    Ok(tag("div").class("alert").with(sentences.collect::<Markup>().and(details)))
}

/// Writes the document. An existing file is replaced only if it is HTML, because a log is easily given as the option's value.
pub(super) fn write(path: &Path, document: &str) -> anyhow::Result<()> {
    let failed = || format!("could not write {}", path.display());
    if path.is_file() {
        let mut start = Vec::new();
        let (file, _) = pgfo_system::limited::open(path).with_context(failed)?;
        file.take(DOCTYPE.len() as u64).read_to_end(&mut start).with_context(failed)?;
        anyhow::ensure!(
            start.is_empty() || start.eq_ignore_ascii_case(DOCTYPE.as_bytes()),
            "{} exists and is not an HTML file; give --html the name of the report to write",
            path.display()
        );
    }
    std::fs::write(path, document).with_context(failed)
}

fn title(page: &Page) -> String {
    let old = page.primary.as_deref().unwrap_or("the primary");
    let is_switchover =
        page.cause.as_ref().is_some_and(|cause| matches!(cause.kind, Why::Switchover | Why::InterfaceDown));
    match (page.kind, page.winner.as_deref()) {
        (_, Some(new)) if new == old => format!("{old} was re-elected"),
        (_, Some(new)) if is_switchover => format!("Switchover from {old} to {new}"),
        (_, Some(new)) => format!("Failover from {old} to {new}"),
        (Kind::NoNewPrimary, _) => format!("No member took over from {old}"),
        (Kind::LogsEnd, _) => "The outcome is not known".to_owned(),
        (Kind::FormerPrimaryRefused, _) => "A member was prevented from writing".to_owned(),
        (Kind::NoPrimary, _) => "The cluster has no primary".to_owned(),
        (Kind::PrimaryStayed | Kind::FailedOver, _) => format!("{old} remained the primary"),
    }
}

fn report(logs: &[Gathered], incident: Option<&Incident>, page: &Page, notes: &[String]) -> Markup {
    let began = page.began.replace('T', " ").replace('Z', " UTC");
    let header = tag("p")
        .class("eyebrow")
        .with(format!("Incident report · cluster {} · {began}", page.cluster))
        .and(tag("h1").with(title(page)))
        .and(tag("p").class("lead").with(prose(&page.headline)));
    let missing = (!page.missing_logs.is_empty()).then(|| {
        let names = listed(&page.missing_logs);
        format!("This report has no event log of {names}. It shows only what the other members observed of {names}.")
    });
    let remarks = page.shadow.iter().chain(page.pause.as_ref().map(|pause| &pause.words));
    let remarks = remarks.chain(page.wait_words()).chain(&missing).chain(notes).chain(&page.clocks);
    let remarks: Markup = remarks.map(|remark| tag("p").with(prose(remark))).collect();
    let afterwards =
        lines(&page.afterwards).and(page.old_primary.as_ref().map(|old| tag("p").with(prose(old))));
    let sections = [
        ("Details", sentences(&page.details)),
        ("Why no member took over", sentences(&page.why_not)),
        ("Timeline", timeline::timeline(logs, incident, page)),
        ("Data loss", sentences(&page.loss_words())),
        ("Problems known before the incident", sentences(&page.known_before)),
        ("Votes", lines(&page.votes)),
        ("Comparison of the members", candidates(page)),
        ("Detection", lines(&page.seen)),
        ("Candidates", lines(&page.candidacies)),
        ("Takeover", lines(&page.taken_over)),
        ("Duration of each phase", phases(page)),
        ("Afterwards", afterwards),
    ];
    let sections = sections.into_iter().filter(|(_, content)| !content.is_empty());
    tag("article").with(
        tag("header")
            .with(header)
            .and(facts(page))
            .and((!remarks.is_empty()).then(|| tag("div").class("remarks").with(remarks)))
            .and(
                sections
                    .map(|(name, content)| tag("section").with(tag("h2").with(name).and(content)))
                    .collect::<Markup>(),
            ),
    )
}

/// Returns the answers that a reader of the ticket wants first.
fn facts(page: &Page) -> Markup {
    let fact = |name: &str, value: &str, detail: &str| {
        let value = tag("strong").with(value).and(tag("span").with(prose(detail)));
        tag("div").with(tag("dt").with(name).and(tag("dd").with(value)))
    };
    let cause = page.cause.as_ref().map(|cause| fact("Cause", cause_label(cause.kind), &cause.words));
    let outage = page.write_outage.as_ref().map(|outage| {
        let length = outage.length().unwrap_or_else(|| "Not known".to_owned());
        match outage.ended_ns {
            Some(_) => fact("Write outage", &length, "until a primary accepted writes again"),
            None if page.winner.is_some() => fact("Write outage", &length, "these logs do not show its end"),
            None => fact(
                "Write outage",
                "Not over",
                &format!("until the end of the logs: {}", length.to_lowercase()),
            ),
        }
    });
    let votes = page.winner.as_ref().zip(page.won_term).map(|(winner, term)| match page.voters.len() {
        0 => fact("Votes", "Not recorded", &format!("{winner} won the election in term {term}")),
        count => fact(
            "Votes",
            &format!("{}{count} for {winner}", if page.missing_logs.is_empty() { "" } else { "At least " }),
            &format!("recorded from {} in term {term}", listed(&page.voters)),
        ),
    });
    let all = Markup::from(cause)
        .and(outage)
        .and(votes)
        .and(loss(page).map(|(value, detail)| fact("Data loss", &value, detail)));
    if all.is_empty() { all } else { tag("dl").class("facts").with(all) }
}

const fn cause_label(why: Why) -> &'static str {
    match why {
        Why::Operator => "Operator's choice",
        Why::Switchover => "Planned switchover",
        Why::InterfaceDown => "Interface down",
        Why::Killed => "PostgreSQL crashed or was killed",
        Why::Stopped => "PostgreSQL was shut down",
        Why::Ended => "PostgreSQL exited",
        Why::Stalled => "Host or daemon stalled",
        Why::HostLost => "Host lost",
        Why::DaemonGone => "Daemon down",
        Why::CutOff => "Cut off from the quorum",
        Why::Hung => "PostgreSQL hung",
        Why::NotServing => "Connections rejected",
        Why::CouldNotCommit => "Commits stalled",
        Why::Unreachable | Why::Unknown => "Not known",
    }
}

fn sentences(said: &[String]) -> Markup {
    let items: Markup = said.iter().map(|text| tag("li").with(prose(text))).collect();
    if items.is_empty() { items } else { tag("ul").with(items) }
}

/// Returns a table, or nothing if it has no rows. The last column holds a sentence.
fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> Markup {
    let cells = |row: [String; N]| row.iter().map(|cell| tag("td").with(prose(cell))).collect::<Markup>();
    let rows: Markup = rows.map(|row| tag("tr").with(cells(row))).collect();
    if rows.is_empty() {
        return rows;
    }
    let header: Markup = header.into_iter().map(|name| tag("th").set("scope", "col").with(name)).collect();
    tag("table").with(tag("thead").with(tag("tr").with(header)).and(tag("tbody").with(rows)))
}

fn lines(lines: &[Line]) -> Markup {
    let rows = lines.iter().map(|line| {
        let again =
            if line.again == 0 { String::new() } else { format!(" (recorded {} times)", line.again + 1) };
        let at = line.after_ns.map_or("?".to_owned(), since);
        [at, format!("{} #{}", line.member, line.record), format!("{}{again}", line.text)]
    });
    table(["Time", "Record", "Event"], rows)
}

fn candidates(page: &Page) -> Markup {
    let rows = page.candidates.iter().map(|candidate| {
        let position = candidate.position.as_ref().map_or(String::new(), |at| format!("; position {at}"));
        let rank = candidate.rank.map_or(String::new(), |rank| format!(", rank {rank}"));
        [
            candidate.member.clone(),
            format!("{}{rank}", candidate.priority),
            format!("{}{position}", candidate.why),
        ]
    });
    table(["Member", "Priority", "Result"], rows)
}

fn phases(page: &Page) -> Markup {
    let rows = page.phases.iter();
    let rows = rows.map(|p| [since(p.begins_ns), span(p.took_ns), format!("{}: {}", p.label(), p.what)]);
    table(["Start", "Duration", "Phase"], rows)
}

fn footer(logs: &[Gathered]) -> Markup {
    let audits = logs.iter().flat_map(Gathered::files).map(|file| &file.audit);
    let audits: Vec<String> = audits
        .map(|audit| {
            let member = audit.member().unwrap_or("unknown member");
            let skipped = match audit.records_skipped() {
                0 => String::new(),
                count => format!("; {} routine records were skipped", grouped(count)),
            };
            format!("{member} ({} records, {}{skipped})", grouped(audit.records), audit.verdict().word())
        })
        .collect();
    let version = env!("CARGO_PKG_VERSION");
    tag("footer").with(format!(
        "pgfo {version} wrote this report, after it replayed these event logs: {}.",
        audits.join(", ")
    ))
}
