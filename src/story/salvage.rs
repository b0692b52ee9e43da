//! Describes the search for WAL before a promotion (E20).

use super::wording::Words;
use super::{Description, Level, description};
use pgfo_events::{MemberId, SalvageOrder, SalvageReport};

pub(super) fn ordered(w: &Words<'_>, me: &str, order: &SalvageOrder) -> Description {
    let members = if order.members.is_empty() {
        String::new()
    } else {
        format!("on {}, and ", w.names(&order.members))
    };
    description(
        Level::Info,
        "salvage ordered",
        format!("{me} looks for more WAL {members}in the archive if it has one"),
    )
}

pub(super) fn reported(w: &Words<'_>, me: &str, report: &SalvageReport) -> Description {
    let name = |source: &Option<MemberId>| {
        source.map_or_else(|| "the archive".to_owned(), |it| w.name(it).to_owned())
    };
    let (level, text) = match report {
        SalvageReport::Copied { source, timeline, end, .. } => (
            Level::Info,
            format!("{me} has copied the WAL up to {end} on timeline {timeline} from {}", name(source)),
        ),
        SalvageReport::Skipped { source, why } => {
            (Level::Warning, format!("{me} does without further WAL from {}: {why}", name(source)))
        }
        SalvageReport::Ended => (Level::Info, format!("{me} has ended its search for more WAL")),
    };
    description(level, "salvage reported", text)
}
