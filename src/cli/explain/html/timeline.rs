//! The diagram of an incident: a lane for each member and a bar for each phase, on one linear time axis.

use crate::explain::text::since;
use maud::{Html, html};
use pgfo_events::{MemberId, Settings};
use pgfo_log::analysis::incidents::{Gathered, Incident, Kept, Page};
use pgfo_log::analysis::span;
use pgfo_log::detection::What;
use pgfo_story::listed;

/// The width of one character of a label, and of the rest of a label, in percent of the narrowest axis.
const CHARACTER_PERCENT: f64 = 0.92;
const MARKER_PERCENT: f64 = 3.0;
/// The shortest axis.
const LENGTH_MIN_NS: i64 = 10_000_000;
const TICKS_MAX: i64 = 7;

/// The visible period, in nanoseconds since the first sign of failure.
#[derive(Clone, Copy)]
struct Axis {
    from: i64,
    to: i64,
}

/// A labelled point on a lane.
struct Point<'a> {
    at: i64,
    label: String,
    class: &'static str,
    kept: &'a Kept,
}

impl Axis {
    /// Returns the period from the last write to the end of the last phase. Without an outcome, it ends with the incident.
    fn of(page: &Page, incident: Option<&Incident>) -> Self {
        let outage = page.write_outage.as_ref();
        let from =
            outage.and_then(|outage| outage.served_until_ns().or(outage.stopped_ns)).unwrap_or(0).min(0);
        let phases = page.phases.iter().map(|phase| phase.begins_ns + phase.took_ns);
        let ended = outage.and_then(|outage| outage.ended_ns);
        let open_end = incident.filter(|_| ended.is_none()).map(|incident| incident.ended - incident.began);
        let ongoing = outage
            .filter(|_| ended.is_none())
            .and_then(|outage| Some(from + outage.at_most_ns.or(outage.at_least_ns)?));
        let to =
            phases.chain(ended).chain(open_end).chain(ongoing).max().unwrap_or(0).max(from + LENGTH_MIN_NS);
        let margin = (to - from) / 14;
        Self { from: from - margin, to: to + margin }
    }

    #[allow(clippy::cast_precision_loss)]
    fn percent(self, at: i64) -> f64 {
        (at.clamp(self.from, self.to) - self.from) as f64 * 100.0 / (self.to - self.from) as f64
    }

    fn bar(self, class: &str, from: i64, to: i64, label: Option<&str>) -> Html {
        let (left, right) = (self.percent(from), self.percent(to));
        let style = format!("--x:{left:.2};--w:{:.2}", (right - left).max(0.0));
        html! { div class=(class) style=(style) { @if let Some(label) = label { span { (label) } } } }
    }

    /// Returns round times and their labels.
    fn ticks(self) -> impl Iterator<Item = (i64, String)> {
        let steps = (6..18).flat_map(|power| [1, 2, 5].map(|factor| factor * 10_i64.pow(power)));
        let step =
            steps.into_iter().find(|step| (self.to - self.from) / step < TICKS_MAX).unwrap_or(i64::MAX);
        (self.from / step..=self.to / step).map(move |index| {
            let at = index * step;
            let (sign, ms) = (if at > 0 { "+" } else { "" }, at / 1_000_000);
            (
                at,
                if step >= 1_000_000_000 {
                    format!("{sign}{} s", ms / 1000)
                } else {
                    format!("{sign}{ms} ms")
                },
            )
        })
    }
}

/// Returns the diagram. `incident` is `None` for a cluster that never had a primary in these logs.
pub(super) fn timeline(logs: &[Gathered], incident: Option<&Incident>, page: &Page) -> Html {
    let of_incident =
        incident.and_then(|incident| incident.marks.iter().find_map(|m| logs[m.log].settings()));
    let Some(settings) = of_incident.or_else(|| logs.iter().find_map(Gathered::settings)) else {
        return Html::default();
    };
    let axis = Axis::of(page, incident);
    let phases = page.phases.iter().map(|phase| {
        let (from, to) = (phase.begins_ns, phase.begins_ns + phase.took_ns);
        let class = match (axis.percent(from), axis.percent(to)) {
            (_, right) if right < 88.0 => "bar",
            (left, _) if left > 12.0 => "bar before",
            _ => "bar inside",
        };
        (phase.label(), axis.bar(class, from, to, Some(&span(phase.took_ns))))
    });
    let chart = html! {
        div.backdrop aria-hidden="true" {
            @for (at, _) in axis.ticks() { (axis.bar("grid", at, at, None)) }
            (outage(page, axis))
        }
        div.row.axis {
            div.name {}
            div.track aria-hidden="true" {
                @for (at, label) in axis.ticks() { span.tick style=(format!("--x:{:.2}", axis.percent(at))) { (label) } }
            }
        }
        @for member in settings.ids() { (lane(logs, incident, page, settings, member, axis)) }
        @for (name, bar) in phases { div.row.phase { div.name { (name) } div.track { (bar) } } }
    };
    html! {
        figure {
            div.scroll tabindex="0" role="group" aria-label="Lanes of the members, and phases" { div.chart { (chart) } }
            figcaption { (legend(page)) }
        }
    }
}

/// Shades the write outage. The part before the first certain time is lighter.
fn outage(page: &Page, axis: Axis) -> Html {
    let Some(outage) = &page.write_outage else { return Html::default() };
    let from = outage.stopped_ns.or(outage.seen_writing_ns).unwrap_or(0);
    let possible = outage.served_until_ns().filter(|served| *served < from);
    let label =
        if outage.ended_ns.is_some() { "write outage" } else { "write outage, until the end of the logs" };
    html! {
        @if let Some(seen) = possible { (axis.bar("outage possible", seen, from, None)) }
        (axis.bar("outage", from, outage.ended_ns.unwrap_or(axis.to), Some(label)))
    }
}

fn lane(
    logs: &[Gathered],
    incident: Option<&Incident>,
    page: &Page,
    settings: &Settings,
    member: MemberId,
    axis: Axis,
) -> Html {
    let name = settings.name(member);
    let (was_primary, won) = (page.primary.as_deref() == Some(name), page.winner.as_deref() == Some(name));
    let role = match (was_primary, won) {
        (true, false) if page.winner.is_some() => "former primary",
        (true, _) => "primary",
        (false, true) => "new primary",
        _ if settings.is_witness(member) => "witness",
        _ => "standby",
    };
    let is_undated = incident.is_some_and(|incident| {
        let mut own = logs.iter().filter(|log| log.me() == Some(member)).peekable();
        own.peek().is_some() && own.all(|log| log.tied != incident.tied)
    });
    let note = if page.missing_logs.iter().any(|missing| missing == name) {
        let mut observers: Vec<&str> = logs.iter().filter_map(|log| log.audit().member()).collect();
        observers.dedup();
        Some(format!("no log; as observed by {}", listed(&observers)))
    } else {
        is_undated.then(|| "its clock cannot be compared".to_owned())
    };
    let points = incident.map_or_else(Vec::new, |incident| points(logs, incident, settings, member, axis));
    let mut rows: Vec<Vec<(f64, f64)>> = vec![Vec::new()];
    let items: Vec<Html> = points.iter().map(|point| place(point, axis, &mut rows)).collect();
    html! {
        div.row.lane {
            div.name { strong { (name) } span { (role) } @if let Some(note) = note { em { (note) } } }
            div.track style=(format!("--rows:{:.2}", count(rows.len()))) {
                @if let Some(outage) = &page.write_outage {
                    @if was_primary && let Some(until) = outage.served_until_ns().or(outage.stopped_ns) {
                        (axis.bar("writes", axis.from, until, None))
                        // A partitioned primary kept accepting the writes of the clients on its side.
                        @if let Some((near, ended)) = outage.within_reach.as_ref().zip(outage.ended_ns) {
                            (axis.bar("writes isolated", until, ended - near.at_most_ns, None))
                        }
                    }
                    @if won && let Some(ended) = outage.ended_ns { (axis.bar("writes", ended, axis.to, None)) }
                }
                ol { @for item in items { (item) } }
            }
        }
    }
}

/// Puts a label into the first row in which it overlaps no other label.
fn place(point: &Point<'_>, axis: Axis, rows: &mut Vec<Vec<(f64, f64)>>) -> Html {
    let label = &point.label;
    let (x, width) =
        (axis.percent(point.at), MARKER_PERCENT + CHARACTER_PERCENT * count(label.chars().count()));
    let is_flipped = x + width > 100.0 && x > 50.0;
    let taken = if is_flipped { (x - width, x + 1.0) } else { (x - 1.0, x + width) };
    let is_free = |row: &Vec<(f64, f64)>| row.iter().all(|other| other.1 <= taken.0 || taken.1 <= other.0);
    let row = rows.iter().position(is_free).unwrap_or_else(|| {
        rows.push(Vec::new());
        rows.len() - 1
    });
    rows[row].push(taken);
    let time = since(point.at);
    let (class, style) =
        (if is_flipped { "flipped" } else { "plain" }, format!("--x:{x:.2};--row:{:.2}", count(row)));
    html! {
        li class=(class) style=(style) title={ (time) ": " (point.kept.text) } {
            i class=(point.class) data-observed=(if point.kept.action.heard { "yes" } else { "no" }) {}
            span.unseen { (time) ": " }
            span { (label) }
        }
    }
}

fn count(number: usize) -> f64 {
    f64::from(u32::try_from(number).unwrap_or(u32::MAX))
}

/// Returns the member's actions within the axis. A repeated action appears at its first time, and again in the term that was won.
fn points<'a>(
    logs: &'a [Gathered],
    incident: &'a Incident,
    settings: &Settings,
    member: MemberId,
    axis: Axis,
) -> Vec<Point<'a>> {
    let mut points: Vec<Point<'a>> = Vec::new();
    for (at, kept) in incident.records(logs).filter(|(_, kept)| kept.action.who == member) {
        let at = at - incident.began;
        let visible = (axis.from..=axis.to).contains(&at);
        let Some((class, label)) = label(kept, settings).filter(|_| visible) else { continue };
        let is_decisive = |kept: &Kept| incident.winner.is_some_and(|(_, won)| kept.action.term == Some(won));
        let is_same =
            |point: &Point<'a>| point.label == label && is_decisive(point.kept) == is_decisive(kept);
        if !points.iter().any(is_same) {
            points.push(Point { at, label, class, kept });
        }
    }
    points
}

/// Returns the class and the label of an action, or `None` for a step that only the tables show.
fn label(kept: &Kept, settings: &Settings) -> Option<(&'static str, String)> {
    let name = |member| settings.name(member);
    let (class, label) = match kept.action.what {
        What::Voted { candidate, .. } if candidate == kept.action.who => ("step", "votes for itself"),
        What::Voted { candidate, .. } => return Some(("step", format!("votes for {}", name(candidate)))),
        What::Refused { candidate } => return Some(("bad", format!("refuses {}", name(candidate)))),
        What::Lost(peer) => return Some(("bad", format!("no link to {}", name(peer)))),
        What::SwitchesOver(to) => return Some(("step", format!("switches over to {}", name(to)))),
        What::Sign => ("bad", "sign of failure"),
        What::HeldDown(_) => ("bad", "reports primary down"),
        What::Expired => ("bad", "lease expired"),
        What::Fence(_) => ("bad", "fence begins"),
        What::FenceEnded { complete: true } => ("step", "fenced"),
        What::FenceEnded { complete: false } => ("bad", "fence incomplete"),
        What::Released => ("step", "releases lease"),
        What::SeenAgain => ("good", "reaches primary"),
        What::GoesOn => ("step", "cancels switchover"),
        What::Abandoned => ("bad", "no election"),
        What::Withheld(_) => ("bad", "cannot be promoted"),
        What::RanForElection(_) => ("step", "candidate"),
        What::Yielded => ("step", "withdraws"),
        What::WalDamaged => ("bad", "damaged WAL"),
        What::CaughtUp => ("step", "fetches WAL"),
        What::Won { .. } => ("good", "elected"),
        What::Promoted { done: true } => ("good", "promoted"),
        What::Promoted { done: false } => ("bad", "promotion failed"),
        What::Announced if kept.action.heard => ("good", "announces itself"),
        What::Followed { streams: true } => ("good", "streams"),
        What::FollowRefused { .. } => ("bad", "needs a rewind"),
        What::Started => ("step", "daemon starts"),
        _ => return None,
    };
    Some((class, label.to_owned()))
}

fn legend(page: &Page) -> Html {
    let key = |class: &str, text: &str| html! { span { i class=(class) {} (text) } };
    html! {
        @if let Some(outage) = &page.write_outage {
            (key("key-outage", "write outage"))
            (key("key-writes", "accepts writes"))
            @if outage.within_reach.is_some() { (key("key-writes isolated", "accepts writes while it is isolated")) }
        }
        (key("bad", "failure"))
        (key("step", "step"))
        (key("good", "recovery"))
        @if !page.missing_logs.is_empty() { (key("step observed", "observed by another member")) }
        span { "Times count from the first sign of failure." }
    }
}
