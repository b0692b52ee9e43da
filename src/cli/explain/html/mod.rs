//! The HTML output of `pgfo explain`: one file without scripts or references to other files. `maud` escapes all text.

mod timeline;

use super::text::{Origin, loss, reservations, since};
use anyhow::Context as _;
use maud::{Html, html};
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
        (origin.notes(), if origin.needs_reservations(logs) { doubts(logs)? } else { Html::default() });
    let name = match pages {
        [] => "No incident".to_owned(),
        [page] => format!("{}, cluster {}, {}", title(page), page.cluster, page.began),
        [page, ..] => format!("Incidents of cluster {}", page.cluster),
    };
    let incident_of = |page: &Page| {
        incidents
            .iter()
            .find(|incident| (incident.began, Some(incident.about.1.0)) == (page.began_ns, page.term))
    };
    let body = visible(html! {
        main {
            @for both in both_wrote(logs) { div.alert { strong { "Two primaries: " } (prose(&both.words)) } }
            (doubts)
            @if pages.is_empty() { h1 { "No incident" } p { (prose(&no_incident(logs))) } }
            @for page in pages { (report(logs, incident_of(page), page, notes)) }
        }
        footer { (footer(logs)) }
    });
    let title = visible(html! { title { (name) } });
    Ok(format!("{DOCTYPE}\n<html lang=\"en\"><head>{HEAD}{title}</head><body>{body}</body></html>\n"))
}

/// Replaces the characters that `maud` leaves alone: controls, and those that would reverse the direction of the following text.
fn visible(html: Html) -> String {
    let reverses = |c| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    html.into_string().replace(reverses, "\u{fffd}").replace(char::is_control, " ").replace('\'', "&#39;")
}

/// Returns a sentence, with the parts in backticks as code.
fn prose(text: &str) -> Html {
    if !text.matches('`').count().is_multiple_of(2) {
        return html! { (text) };
    }
    html! { @for (at, part) in text.split('`').enumerate() { @if at % 2 == 1 { code { (part) } } @else { (part) } } }
}

/// Returns a sentence for each log that failed the audit. The details are folded away, because they can fill pages.
fn doubts(logs: &[Gathered]) -> io::Result<Html> {
    let mut details = anstream::StripStream::new(Vec::new());
    reservations(logs, &mut details)?;
    let details = String::from_utf8_lossy(&details.into_inner()).into_owned();
    if details.is_empty() {
        return Ok(Html::default());
    }
    let audits = logs.iter().flat_map(Gathered::files).map(|file| &file.audit);
    let sentences = audits.filter_map(|audit| {
        let why = match audit.verdict() {
            Verdict::Identical | Verdict::NotDerived => return None,
            Verdict::Unreadable => "is damaged, and this report uses only the part that could be read",
            Verdict::DivergedFromOtherRevision => {
                "was recorded by another release, which decided differently than this one would"
            }
            Verdict::Diverged => {
                "contains decisions that the replay does not reproduce, so do not rely on it"
            }
        };
        Some(format!("The event log of {} {why}.", audit.member().unwrap_or("one member")))
    });
    Ok(html! {
        div.alert {
            @for sentence in sentences { p { (sentence) } }
            details { summary { "Problems that the replay found" } @for line in details.lines() { p { (line) } } }
        }
    })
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

fn report(logs: &[Gathered], incident: Option<&Incident>, page: &Page, notes: &[String]) -> Html {
    let began = page.began.replace('T', " ").replace('Z', " UTC");
    let missing = (!page.missing_logs.is_empty()).then(|| {
        let names = listed(&page.missing_logs);
        format!("This report has no event log of {names}. It shows only what the other members observed of {names}.")
    });
    let remarks = page.shadow.iter().chain(page.pause.as_ref().map(|pause| &pause.words));
    let remarks = remarks.chain(page.wait_words()).chain(&missing).chain(notes).chain(&page.clocks);
    let remarks: Vec<&String> = remarks.collect();
    let afterwards =
        html! { (lines(&page.afterwards)) @if let Some(old) = &page.old_primary { p { (prose(old)) } } };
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
    let is_empty = |content: &Html| content.clone().into_string().is_empty();
    html! {
        article {
            header {
                p.eyebrow { "Incident report · cluster " (page.cluster) " · " (began) }
                h1 { (title(page)) }
                p.lead { (prose(&page.headline)) }
            }
            (facts(page))
            @if !remarks.is_empty() { div.remarks { @for remark in remarks { p { (prose(remark)) } } } }
            @for (name, content) in sections { @if !is_empty(&content) { section { h2 { (name) } (content) } } }
        }
    }
}

/// Returns the answers that a reader of the ticket wants first.
fn facts(page: &Page) -> Html {
    let fact = |name: &str, value: &str, detail: &str| {
        html! { div { dt { (name) } dd { strong { (value) } span { (prose(detail)) } } } }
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
    let loss = loss(page).map(|(value, detail)| fact("Data loss", &value, detail));
    let all: Vec<Html> = [cause, outage, votes, loss].into_iter().flatten().collect();
    html! { @if !all.is_empty() { dl.facts { @for fact in all { (fact) } } } }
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

fn sentences(said: &[String]) -> Html {
    html! { @if !said.is_empty() { ul { @for text in said { li { (prose(text)) } } } } }
}

/// Returns a table, or nothing if it has no rows. The last column holds a sentence.
fn table<const N: usize>(header: [&str; N], rows: impl ExactSizeIterator<Item = [String; N]>) -> Html {
    html! {
        @if rows.len() > 0 {
            table {
                thead { tr { @for name in header { th scope="col" { (name) } } } }
                tbody { @for row in rows { tr { @for cell in row { td { (prose(&cell)) } } } } }
            }
        }
    }
}

fn lines(lines: &[Line]) -> Html {
    let rows = lines.iter().map(|line| {
        let again =
            if line.again == 0 { String::new() } else { format!(" (recorded {} times)", line.again + 1) };
        let at = line.after_ns.map_or("?".to_owned(), since);
        [at, format!("{} #{}", line.member, line.record), format!("{}{again}", line.text)]
    });
    table(["Time", "Record", "Event"], rows)
}

fn candidates(page: &Page) -> Html {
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

fn phases(page: &Page) -> Html {
    let rows = page.phases.iter();
    let rows = rows.map(|p| [since(p.begins_ns), span(p.took_ns), format!("{}: {}", p.label(), p.what)]);
    table(["Start", "Duration", "Phase"], rows)
}

fn footer(logs: &[Gathered]) -> String {
    let audits = logs.iter().flat_map(Gathered::files).map(|file| &file.audit);
    let audits: Vec<String> = audits
        .map(|audit| {
            let member = audit.member().unwrap_or("unknown member");
            let skipped = match audit.records_skipped() {
                0 => String::new(),
                count => format!("; {} routine records were skipped", grouped(count)),
            };
            format!("{member} ({} records, {}{skipped})", grouped(audit.records), audit.verdict())
        })
        .collect();
    let version = env!("CARGO_PKG_VERSION");
    format!("pgfo {version} wrote this report, after it replayed these event logs: {}.", audits.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_leave_its_element_or_its_attribute() {
        let html = visible(html! { p title=("\" onclick='x'") { (prose("</p>`<b>`&\u{202e}\n")) } });
        let expected =
            "<p title=\"&quot; onclick=&#39;x&#39;\">&lt;/p&gt;<code>&lt;b&gt;</code>&amp;\u{fffd} </p>";
        assert_eq!(html, expected);
    }
}
