//! The recorded course of an incident, in the same measures as the modelled rows next to it. This module must never report
//! anything that was not recorded.

use super::struck::{Struck, log_of};
use super::window::Window;
use pgfo_events::{Event, FenceReason, Observation};
use pgfo_log::analysis::incidents::{Gathered, Glance, Incident, Kept, Page, kept};
use pgfo_log::detection::What;
use pgfo_replay::Seq;
use pgfo_simulator::Fault;
use serde::Serialize;

/// What happened, as recorded.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Happened {
    pub(super) promoted: Option<String>,
    /// The lower bound of the time from the fault until the new primary was announced, in nanoseconds. The fault occurred
    /// before its first symptom.
    pub(super) after_min_ns: Option<u64>,
    /// The upper bound of that time, or `None` if it is unknown. The fault occurred after the primary was last seen healthy.
    pub(super) after_max_ns: Option<u64>,
    /// The minimum number of bytes lost, based on the last WAL position that the old primary reported.
    pub(super) lost_bytes_min: Option<u64>,
    /// The maximum number of bytes lost, or `None` if the logs do not show where the old primary's WAL ended.
    pub(super) lost_bytes_max: Option<u64>,
    /// Whether the primary was fenced while it was running, or `None` if its log does not show this.
    pub(super) fenced: Option<bool>,
}

impl Happened {
    /// Builds the summary from the report on an incident, and from the primary's fault if that was inferred.
    pub(super) fn of(
        logs: &[Gathered],
        incident: &Incident,
        window: Window,
        page: &Page,
        struck: Option<&Struck>,
    ) -> Self {
        let since = |from: i64| incident.taken_over_at(logs).and_then(|at| u64::try_from(at - from).ok());
        let own = page.primary.as_ref().and_then(|name| log_of(logs, name, incident.began));
        let own = own.filter(|log| window.touches(log));
        let after_min_ns = since(struck.map_or(incident.began, |struck| struck.latest));
        // A primary that was not isolated accepted writes until the fault. In that case the time since the fault equals the
        // write outage in the report, unless commits waited after the takeover.
        let wrote_until_then = struck.is_some_and(|struck| match struck.fault {
            Fault::KillHost { .. } | Fault::FreezePostgres { .. } => true,
            Fault::Split { .. } => own.is_none(),
            _ => false,
        });
        let outage = page
            .write_outage
            .as_ref()
            .filter(|_| wrote_until_then && page.quorum_commit.is_none())
            .and_then(|outage| outage.at_most_ns);
        let outage =
            outage.and_then(|most| u64::try_from(most).ok()).filter(|most| Some(*most) >= after_min_ns);
        Self {
            promoted: page.winner.clone(),
            after_min_ns,
            after_max_ns: outage.or_else(|| struck.and_then(|struck| since(struck.earliest))),
            lost_bytes_min: page.loss.as_ref().and_then(|loss| loss.bytes_min),
            lost_bytes_max: page.loss.as_ref().and_then(|loss| loss.bytes_max),
            fenced: own.and_then(|_| fenced(logs, incident)),
        }
    }
}

/// Returns whether the primary was fenced while it accepted writes, according to its daemon. Cleaning up after a postmaster
/// that had already exited does not count.
fn fenced(logs: &[Gathered], incident: &Incident) -> Option<bool> {
    let until = incident.taken_over_at(logs).unwrap_or(i64::MAX);
    let ended = Event::Observed(Observation::PostmasterGone { sealed: false });
    let mut own = incident.marks.iter().filter(|m| m.at <= until).filter(|m| {
        let action = kept(logs, **m).action;
        action.who == incident.about.0 && !action.heard
    });
    let is_end = |k: &Kept| matches!(k.action.what, What::Fence(_)) || k.record.event == ended;
    let Some(mark) = own.find(|m| is_end(kept(logs, **m))) else { return Some(false) };
    let first = kept(logs, *mark);
    if first.record.event == ended || first.action.what == What::Fence(Some(FenceReason::SwitchedOver)) {
        return Some(false);
    }
    // After a start of the daemon, the fence may only have cleaned up after a crash.
    let (log, fence) = (&logs[mark.log], kept(logs, *mark).record.seq);
    let started =
        log.kept[..mark.kept].iter().rfind(|k| k.action.what == What::Started).map(|k| k.record.seq);
    let since = |seq: Seq| started.is_none_or(|started| started < seq) && seq < fence;
    let wrote = |g: &Glance| g.target == incident.about.0 && g.writes() && since(g.seq);
    log.glances.iter().any(wrote).then_some(true)
}
