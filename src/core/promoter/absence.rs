//! M12: a voter announces the clean stop of its daemon, and waits for the primary's approval. A primary whose lease needs that
//! voter pauses the cluster first, and ends the pause once enough voters grant the lease again.

use super::lease::counted;
use super::{Promoter, decided};
use crate::{Nanos, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{Decision, Event, MemberId, Message, Observation, Record};
use pgfo_replay::WallNanos;

/// A host that shuts down does not wait, so a voter stops after this time in any case. A pause takes less.
const APPROVAL_MAX: Nanos = Nanos::from_millis(4_000);
/// The pause is planned for this many nanoseconds, and extended when half of them have passed.
const PAUSE_NANOS: i64 = 24 * 3_600 * 1_000_000_000;

impl Promoter {
    /// Returns the next step of a daemon that is to stop, and has no primary to protect. `None` means that it waits.
    pub(super) fn stop_as_voter(&self) -> Option<Decision> {
        if planted(Plant::VoterStopsUnannounced) {
            return Some(Decision::StopAllowed);
        }
        let (view, me) = (&self.view, self.view.me());
        let relies = |primary: MemberId| {
            view.responds(primary)
                && view.heartbeat(primary).is_some_and(|it| {
                    (it.lease_left.is_some() || it.paused.is_some()) && !it.extensions.may_stop.contains(&me)
                })
        };
        if !view.votes(me) || !view.primary().is_some_and(relies) {
            return Some(Decision::StopAllowed);
        }
        match view.stop_awaited_since() {
            None => Some(Decision::StopAnnounced),
            Some(since) => (self.now().nanos_since(since) >= APPROVAL_MAX.0).then_some(Decision::StopAllowed),
        }
    }

    pub(super) fn decide_absence(&self, record: &Record, out: &mut Vec<Event>) {
        let view = &self.view;
        let is_due = matches!(record.event, Event::Observed(Observation::HeartbeatDue { .. }));
        let is_news = matches!(
            record.event,
            Event::Observed(
                Observation::MessageReceived { message: Message::Heartbeat(_), .. }
                    | Observation::PeerDisconnected { .. }
            ) | Event::Decided(Decision::PauseBegun(_))
        );
        if !is_due && !is_news {
            return;
        }
        if view.stop_awaited_since().is_some() {
            self.stop(out);
        } else if view.leadership.tenure == Some(view.announced_term()) && is_news {
            self.approve_stops(record.wall, out);
        }
    }

    fn approve_stops(&self, now: WallNanos, out: &mut Vec<Event>) {
        let view = &self.view;
        let waits = |member: &MemberId| view.is_stopping(*member) && !view.approved_stops().contains(member);
        if !view.settings.others().any(|member| waits(&member)) || self.departure.pausing.is_some() {
            return;
        }
        if view.hands_off() || !view.leases() || self.is_vain() || self.has_lasting_grants() {
            out.extend(
                view.settings.others().filter(waits).map(|member| decided(Decision::StopApproved { member })),
            );
        } else if self.may_pause().is_ok()
            && view.pauses.planned_pause.is_none()
            && !self.departure.leaving
            && view.hears_quorum()
            && view.registered()
            && !view.health.log_stalled
        {
            self.await_voters(now, out);
        }
    }

    /// Returns whether the voters that are not stopping have granted one of the last two renewals, and suffice for the lease.
    fn has_lasting_grants(&self) -> bool {
        let (view, settings) = (&self.view, self.settings());
        let left_min = counted(settings.lease_duration).0.saturating_sub(2 * settings.heartbeat_interval.0);
        view.is_blocking(|member| {
            let left =
                self.lease.grants.get(usize::from(member.0)).map_or(0, |until| until.nanos_since(view.now));
            left > left_min && view.reaches(member) && !view.is_stopping(member)
        })
    }

    pub(super) fn await_voters(&self, now: WallNanos, out: &mut Vec<Event>) {
        let why = "too few voters are running for the lease; the pause ends by itself when they are back";
        let pause = self.begin_pause(now, WallNanos(now.0.saturating_add(PAUSE_NANOS)), "pgfo", why, out);
        out.push(decided(Decision::VotersAwaited(pause)));
    }

    /// Ends or extends the pause for absent voters, and returns whether it did.
    pub(super) fn review_absence(&self, now: WallNanos, out: &mut Vec<Event>) -> bool {
        let (view, before) = (&self.view, out.len());
        let Some(planned) = view.pauses.planned_pause.as_ref().filter(|_| view.awaits_voters()) else {
            return false;
        };
        // A primary that is down needs no lease, and its pause would only hold up the election.
        let is_back =
            |member| member == view.me() || view.heartbeat(member).is_some() && !view.is_stopping(member);
        if self.has_lasting_grants() || self.is_vain() && view.is_quorum(is_back) {
            self.resume(planned.pause, now, out);
        } else if now.0.abs_diff(planned.since.0).max(view.now.nanos_since(view.pauses.planned_at))
            > PAUSE_NANOS.unsigned_abs() / 2
        {
            self.await_voters(now, out);
        }
        out.len() > before
    }
}
