//! The successor in a switchover, and whether it can take over (G1, G4).

use super::MemberView;
use crate::{BootNanos, Nanos, Plant, planted};
use pgfo_events::{
    Announcement, DataVerdict, Decision, Heartbeat, MemberId, Message, NoSwitchover, Observation, Preference,
    Switchover, SwitchoverFailure, Term, Unelectable, WentOn,
};
use serde::{Deserialize, Serialize};

/// How long a switchover lasts without a report of progress. The wait for open transactions is added to it.
pub(crate) const SWITCHOVER_MAX: Nanos = Nanos::from_millis(60_000);

/// A switchover that a primary began.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BegunSwitchover {
    pub term: Term,
    pub to: MemberId,
    pub begun: BootNanos,
    /// The switchover expires at this time, because the message that ended it may have been lost.
    pub until: BootNanos,
    /// Why the primary abandoned the switchover.
    pub given_up: Option<WentOn>,
    #[serde(default)]
    pub stop: Stop,
    /// The verdict on the successor's data when the switchover began. The operator has accepted it (G8).
    #[serde(default, skip_serializing_if = "DataVerdict::is_unrefuted")]
    pub accepted: DataVerdict,
}

/// How far the primary's shutdown has progressed, as its own daemon knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Stop {
    #[default]
    NotYet,
    /// PostgreSQL has been ordered to stop.
    Ordered,
    /// The previous process ordered the shutdown, and may have died before performing it.
    OrderedBefore,
}

/// A switchover that an operator requested at this member, and that did not begin.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RefusedSwitchover {
    pub at: BootNanos,
    pub why: NoSwitchover,
}

impl MemberView {
    fn begin_switchover(&mut self, switchover: &Switchover) {
        let Switchover { term, to, length_max } = *switchover;
        let (until, accepted) = (self.after(length_max), self.data_verdict(to));
        self.leadership.begun_switchover = Some(BegunSwitchover {
            term,
            to,
            begun: self.now,
            until,
            given_up: None,
            stop: Stop::NotYet,
            accepted,
        });
    }

    fn go_on(&mut self, over: Term, why: &WentOn) {
        if let Some(g) = self.leadership.begun_switchover.as_mut().filter(|g| g.term == over) {
            g.given_up = Some(why.clone());
        }
    }

    /// A switchover survives a restart of the successor's daemon. It survives a restart of the primary's daemon if PostgreSQL
    /// was already ordered to stop.
    pub(super) fn restart_switchover(&mut self, same_boot: bool) {
        let leads = self.primary() == Some(self.me());
        self.leadership.begun_switchover = self
            .leadership
            .begun_switchover
            .take()
            .filter(|g| same_boot && (!leads || g.stop != Stop::NotYet));
        if let Some(g) = &mut self.leadership.begun_switchover {
            g.stop = Stop::OrderedBefore;
        }
        self.leadership.refused_switchover = None;
    }

    /// The primary's last message may have been lost with the connection or the process. If the switchover continues, the
    /// primary announces it again.
    pub(super) fn note_reconnection(&mut self, member: MemberId) {
        self.leadership.begun_switchover =
            self.leadership.begun_switchover.take().filter(|_| self.primary() != Some(member));
    }

    /// Returns the switchover that this member began as the primary, if it is still in progress.
    pub(crate) fn switchover_in_progress(&self) -> Option<Switchover> {
        let leads = self.primary() == Some(self.me()) && self.successor().is_some();
        let g = self.leadership.begun_switchover.as_ref().filter(|_| leads)?;
        Some(Switchover { term: g.term, to: g.to, length_max: Nanos(g.until.nanos_since(self.now)) })
    }

    /// Returns whether this process has ordered the shutdown of a switchover that is still in progress.
    pub(super) fn is_stopping_for_switchover(&self) -> bool {
        let stop = self.leadership.begun_switchover.as_ref().map(|g| g.stop);
        stop == Some(Stop::Ordered) && self.successor().is_some()
    }

    /// E9: a re-elected primary that continues its own timeline history is still the same primary, and its switchover
    /// continues.
    pub(super) fn keep_successor(&mut self, before: Option<Announcement>, winner: &Announcement) {
        let same = before.is_some_and(|b| b.primary == winner.primary && b.lineage == winner.lineage);
        self.leadership.begun_switchover = self.leadership.begun_switchover.take().filter(|_| same);
        if let Some(g) = &mut self.leadership.begun_switchover {
            g.term = winner.term;
        }
    }

    pub(super) fn see_switchover(&mut self, observation: &Observation) {
        if let Observation::SwitchoverFailed(SwitchoverFailure::Hangs { .. }) = observation {
            // WAL that the primary could not send may exist only on its disk (E5).
            self.leadership.cut_off_at = Some(self.now);
        }
        if *observation == Observation::SwitchoverProgressed && self.switchover_in_progress().is_some() {
            let until = self.after(SWITCHOVER_MAX);
            if let Some(g) = &mut self.leadership.begun_switchover {
                g.until = g.until.max(until);
            }
        }
        let Observation::MessageReceived { from, message, .. } = observation else { return };
        match message {
            Message::SwitchoverBegun(s)
                if self.primary() == Some(*from) && s.term == self.announced_term() =>
            {
                self.begin_switchover(s);
            }
            Message::SwitchoverGivenUp { term, why } if self.primary() == Some(*from) => {
                self.go_on(*term, why)
            }
            Message::SwitchoverRefused(why) => self.refuse_switchover(why),
            _ => {}
        }
    }

    fn refuse_switchover(&mut self, why: &NoSwitchover) {
        self.leadership.refused_switchover = Some(RefusedSwitchover { at: self.now, why: *why });
    }

    pub(super) fn conclude_switchover(&mut self, decision: &Decision) {
        match decision {
            Decision::SwitchoverOrdered { switchover, .. } => self.begin_switchover(switchover),
            Decision::SwitchoverConfirmed(switchover) => {
                self.begin_switchover(switchover);
                if let Some(g) = &mut self.leadership.begun_switchover {
                    g.stop = Stop::Ordered;
                }
            }
            Decision::SwitchoverGivenUp { term, why } => self.go_on(*term, why),
            Decision::SwitchoverRefused { why, to: None } => self.refuse_switchover(why),
            _ => {}
        }
    }

    /// G4: returns the successor that the newest primary named, until another member is the primary.
    pub fn successor(&self) -> Option<MemberId> {
        let g = self.leadership.begun_switchover.as_ref()?;
        (g.given_up.is_none() && g.term == self.announced_term() && self.now < g.until).then_some(g.to)
    }

    /// Returns the member that would take over from the primary: the named member, or else the eligible member with the highest
    /// preference.
    ///
    /// # Errors
    /// Returns the reason why a switchover is not possible now, as far as this member knows.
    pub fn successor_for(&self, named: Option<MemberId>) -> Result<MemberId, NoSwitchover> {
        if self.pauses.paused.is_some() {
            return Err(NoSwitchover::Paused);
        }
        if let Some(to) = self.successor() {
            return Err(NoSwitchover::UnderWay { to });
        }
        if let Some(member) = named {
            return self.can_take_over(member, true).map(|()| member);
        }
        let able = self.settings.ids().filter(|m| self.can_take_over(*m, false).is_ok());
        self.forecast(able.map(|m| self.contender(m, None))).favorite().ok_or(NoSwitchover::NoOtherStandby)
    }

    /// G8: refuses a successor whose data differs, unless the operator has accepted that.
    pub(crate) fn require_sound(&self, member: MemberId, is_accepted: bool) -> Result<(), NoSwitchover> {
        match self.data_differs(member) && !is_accepted && !planted(Plant::SwitchesToDifferingData) {
            true => Err(NoSwitchover::DataDiffers { member }),
            false => Ok(()),
        }
    }

    pub(super) fn preference_of(&self, member: MemberId) -> Preference {
        if member == self.me() {
            return self.preference();
        }
        self.heartbeat(member).map(Heartbeat::preference).unwrap_or_default()
    }

    /// Checks whether `member` can take over. A member that the operator named may do so even if it is not elected
    /// automatically.
    pub(crate) fn can_take_over(&self, member: MemberId, named: bool) -> Result<(), NoSwitchover> {
        if self.primary() == Some(member) {
            return Err(NoSwitchover::IsPrimary);
        }
        if self.settings.is_witness(member) {
            return Err(NoSwitchover::NotElectable { member, why: Unelectable::Witness });
        }
        let (electable, streams) = if member == self.me() {
            (self.electable(), self.answer().is_some_and(|a| a.streaming))
        } else {
            let heard = self.heartbeat(member).ok_or(NoSwitchover::NoHeartbeat { member })?;
            (heard.electable, heard.postgres.is_some_and(|p| p.streaming))
        };
        match electable {
            Err(Unelectable::Manual | Unelectable::PriorityZero | Unelectable::Passive) if named => {}
            // G3: the primary sends all of its WAL before it stops, so `failover.lag_max` has nothing to protect.
            Err(Unelectable::Lagging { .. })
                if streams
                    && (named || self.preference_of(member).priority > 0 && !self.is_passive(member)) => {}
            Err(why) => return Err(NoSwitchover::NotElectable { member, why }),
            Ok(()) => {}
        }
        if streams { Ok(()) } else { Err(NoSwitchover::NotStreaming { member }) }
    }
}
