//! How the view folds records. The meaning of an old event never changes here.

use super::{Freeze, HISTORY_MAX, Lease, Local, MemberView, Peer, Promise, RoleFailures, Vote};
use crate::{BASELINE_REVISION, BootNanos, Change, Plant, Revision, Transition, planted};
use alloc::sync::Arc;
use pgfo_events::{
    Announcement, Answer, Decision, Event, FenceReason, FollowOutcome, GuardReport, HistoryCheck,
    ListedRoster, MemberId, Message, Observation, PauseId, ProbeFailure, ProbeReport, Record, Roster,
    StartOutcome, Term, Unelectable, Verdict,
};
use pgfo_replay::Seq;

impl MemberView {
    /// Folds one record.
    pub fn evolve(&mut self, record: &Record) {
        if self.revision.predates(BASELINE_REVISION) { self.inherit(record) } else { self.fold(record) }
    }

    pub(crate) fn fold(&mut self, record: &Record) {
        // A heartbeat is due in each interval, so a longer gap between records means that the process stalled.
        if record.boot.nanos_since(self.now) > 2 * self.settings.heartbeat_interval.0 {
            self.health.awake_since = record.boot;
        }
        self.fold_frozen_host(record);
        self.now = record.boot;
        self.fold_losses(record);
        self.data.just_frozen = matches!(record.event, Event::Observed(Observation::FreezeCompleted { .. }));
        if let Event::Observed(Observation::ProcessStarted(_)) = &record.event {
            // Records that were read back from disk are durable.
            self.flushed = Seq(record.seq.0.saturating_sub(1));
        }
        if let Event::Decided(Decision::LeaseGranted { first: true, .. } | Decision::VoteGranted { .. }) =
            &record.event
        {
            self.voting.bound_at = record.seq;
        }
        if let Event::Decided(Decision::AnnouncementAdopted(_) | Decision::PrimaryAnnounced(_)) =
            &record.event
        {
            self.winners.winner_at = record.seq;
        }
        if let Event::Decided(Decision::PrimaryAnnounced(_)) = &record.event {
            self.winners.announced_at = record.seq;
        }
        match &record.event {
            Event::Observed(o) => self.observe(o),
            Event::Decided(d) => self.conclude(d),
        }
        self.fold_unsent(record);
        self.fold_claim(&record.event);
        self.fold_salvage(&record.event);
        self.close_abandoned_losses();
        self.fold_elections(&record.event);
        self.fold_reach(&record.event);
        self.fold_sessions(&record.event);
        self.fold_disturbances(&record.event);
        self.track_outage(&record.event);
        self.fold_quorum_commit(record);
    }

    fn observe(&mut self, observation: &Observation) {
        self.observe_adoption(observation);
        self.identify(observation);
        self.see_switchover(observation);
        match observation {
            Observation::ProcessStarted(start) => self.restart(start),
            Observation::HeartbeatDue { flushed } => {
                self.flushed = *flushed;
                self.sample_primary();
            }
            Observation::ServiceSeen { service, allowed } => self.see_own_service(*service, *allowed),
            Observation::ProbeCompleted { target, report, .. } if *target == self.me() => {
                self.see_local(*report)
            }
            Observation::ProbeCompleted { target, report, .. } if self.primary() == Some(*target) => {
                self.see_primary(*report);
            }
            Observation::PostmasterSeen { sealed, .. } => {
                self.local.started_since_fence |= self.local.runs == Some(false);
                self.local.runs = Some(true);
                self.local.sealed = *sealed;
                // E4: the position of a new postmaster has to settle again.
                self.local.receiver_ran_in = None;
                // E3: a standby that was frozen past the fork may have been restored to an earlier position.
                let announced = self.announced_term();
                if let Some(freeze) = self.voting.freeze.as_mut().filter(|freeze| freeze.term <= announced) {
                    freeze.outcome.take_if(|outcome| outcome.frozen().is_some());
                }
            }
            Observation::PostmasterGone { sealed } => {
                self.instance.unserved = None;
                self.local.started_since_fence = false;
                self.local.runs = Some(false);
                self.local.sealed = *sealed;
                self.local.answer = None;
                self.local.receiver_ran_in = None;
                self.local.sender = None;
            }
            Observation::ReceiverEnded => {
                // If no freeze stopped this receiver, the next freeze promise clears this time.
                if self.now.nanos_since(self.health.awake_since) >= self.settings.heartbeat_interval.0 {
                    self.data.streamed_until_frozen = Some(self.now);
                }
                if let Some(a) = &mut self.local.answer {
                    a.streaming = false;
                    a.receiver = false;
                }
            }
            Observation::ReadinessChecked(readiness) => self.health.readiness = Some(Arc::clone(readiness)),
            Observation::SlotsCompared { missing } => self.data.missing_slots = *missing,
            Observation::DataCompared { verdict } => self.data.verdict = *verdict,
            Observation::ReceiverSeen { from } => self.local.sender = *from,
            Observation::PostmasterUnit { unit } => self.instance.unit.clone_from(unit),
            Observation::PostgresLeft { clean_shutdown, end } => {
                self.data.left_at = end.filter(|_| !clean_shutdown);
                self.leadership.cut_off_at = self.leadership.cut_off_at.filter(|_| !clean_shutdown);
            }
            Observation::StartCompleted { outcome } => {
                self.instance.start_trouble = match outcome {
                    StartOutcome::Runs => None,
                    StartOutcome::Touched { why } | StartOutcome::Failed { why } => Some(why.clone()),
                }
            }
            Observation::RestartNoticed(notice) => {
                if let pgfo_events::RestartNotice::StartFailed { why } = &**notice {
                    self.instance.start_trouble = Some(why.clone());
                }
            }
            Observation::MessageReceived { from, message, .. } => self.hear(*from, message),
            Observation::PeerConnected { member, process } => {
                self.note_reconnection(*member);
                if let Some(p) = self.peers.get_mut(usize::from(member.0)) {
                    p.connected = true;
                    p.process = Some(*process);
                    p.connected_at = self.now;
                }
            }
            Observation::PeerCapabilities { member, capabilities } => {
                if let Some(p) = self.peers.get_mut(usize::from(member.0)) {
                    p.capabilities = Some(*capabilities);
                }
            }
            Observation::PeerDisconnected { member, .. } => {
                if let Some(p) = self.peers.get_mut(usize::from(member.0)) {
                    p.connected = false;
                    p.readiness = None;
                    p.capabilities = None;
                }
            }
            Observation::GuardReported(report) => {
                self.local.started_since_fence &= !matches!(report, GuardReport::FenceBegun { .. });
                let lost = *report == GuardReport::Lost;
                self.health.unguarded_since = lost.then(|| self.health.unguarded_since.unwrap_or(self.now));
            }
            Observation::FenceCompleted(outcome) => {
                self.local.sealed |= outcome.sealed;
                // A fence report does not mark a newer postmaster as stopped, because the guard reports one fence more than
                // once.
                let another = self.local.started_since_fence;
                if outcome.nothing_left && !another && self.sees_its_postgres() {
                    self.instance.unserved = None;
                    self.local.runs = Some(false);
                    self.local.answer = None;
                    self.local.sender = None;
                }
            }
            Observation::FreezeCompleted { term, outcome } => {
                let mut outcome = self.freeze_outcome(outcome);
                if outcome.frozen().is_some_and(|f| f.received == Some(false)) {
                    self.local.receiver_ran_in = None;
                }
                // E4: the WAL receiver has run since the postmaster started, so its flushed position is known.
                let ran = self.local.receiver_ran_in == Some(self.local.last_started);
                if ran || planted(Plant::UnsettledCounts) {
                    outcome.settle();
                }
                if let Some(f) = self.voting.freeze.as_mut().filter(|f| f.term == *term) {
                    f.outcome = Some(outcome);
                }
            }
            Observation::PromotionCompleted { term, outcome, .. } => {
                use pgfo_events::PromotionOutcome;
                match outcome {
                    PromotionOutcome::Promoted { timeline, .. } => {
                        self.local.sealed = false;
                        if let Some(a) = &mut self.local.answer {
                            a.in_recovery = false;
                            // If the member is re-elected before PostgreSQL answers again, it announces this timeline (E9).
                            a.timeline = Some(*timeline);
                        }
                    }
                    PromotionOutcome::Unknown { .. } if planted(Plant::UnknownIsFailure) => {
                        self.leadership.promotion_failed_at = Some(self.now);
                        self.data.state.apply(Transition::PromotionUndone { term: *term });
                    }
                    PromotionOutcome::Failed { .. } | PromotionOutcome::Vetoed { .. } => {
                        self.leadership.promotion_failed_at = Some(self.now);
                        // The promotion certainly did not happen, so the data is unchanged.
                        self.data.state.apply(Transition::PromotionUndone { term: *term });
                    }
                    PromotionOutcome::Unknown { .. } => self.leadership.promotion_failed_at = Some(self.now),
                    // Nothing was done, and there is no evidence against the current postmaster, so the member may run for
                    // election again.
                    PromotionOutcome::Refused { found, .. } => {
                        self.data.state.apply(Transition::PromotionUndone { term: *term });
                        self.local.answer = self.local.answer.filter(|a| a.postmaster_started == *found);
                    }
                }
            }
            Observation::SettingsChanged { settings, .. } => {
                self.settings = (**settings).clone();
                self.keep_members();
            }
            Observation::FollowCompleted { outcome: FollowOutcome::Diverged { .. }, .. } => {
                self.data.state.apply(Transition::Strayed)
            }
            // R3: the rejoin has compared the actual histories. The member now learns its timeline history as a new log does.
            Observation::RejoinReported(report) if report.has_rejoined() && self.needs_rejoin() => {
                self.data.state.apply(Transition::Replaced);
            }
            Observation::RejoinReported(report) if report.is_copying() => self.see_copy_begin(),
            Observation::HistoryChecked(check) => self.see_history(check),
            Observation::MembersKept(list) => self.keep_listed(list),
            Observation::RefusedAsDuplicate { .. } => self.health.duplicate = true,
            Observation::LogStalled { .. } => self.health.log_stalled = true,
            Observation::LogRecovered => self.health.log_stalled = false,
            _ => {}
        }
    }

    fn see_history(&mut self, check: &HistoryCheck) {
        let transition = match check {
            HistoryCheck::Foreign { why } => Transition::FoundForeign { why: why.clone() },
            HistoryCheck::Replaced if self.origin().is_foreign() => Transition::Replaced,
            HistoryCheck::WalRemoved { replayed } => Transition::WalRemoved { after: *replayed },
            HistoryCheck::Forked(fork) => Transition::ForkRead(*fork),
            HistoryCheck::Reached(mark) => return self.see_mark(*mark),
            HistoryCheck::CommittedAfterStart | HistoryCheck::CommittedAfterStartAt(_)
                if self.is_on_reported_timeline() =>
            {
                Transition::Strayed
            }
            HistoryCheck::CommittedAfterStartAt(at) if !self.explains_start(*at) => Transition::Strayed,
            HistoryCheck::Replaced
            | HistoryCheck::Matches { .. }
            | HistoryCheck::NoDifference { .. }
            | HistoryCheck::CommittedAfterStart
            | HistoryCheck::CommittedAfterStartAt(_) => {
                return;
            }
        };
        self.data.state.apply(transition);
    }

    fn restart(&mut self, start: &pgfo_events::ProcessStart) {
        let same_boot = self.process.boot_id == start.process.boot_id;
        self.settings = start.settings.clone();
        // Until a roster exists, each process is given the list of members again.
        self.membership.listed = self.membership.listed.take().filter(|_| self.membership.roster.number > 0);
        (self.membership.kept_edition, self.membership.kept) = (None, None);
        self.keep_members();
        self.peers.resize(self.settings.members.len(), Peer::default());
        for p in &mut self.peers {
            *p = Peer { flushed: p.flushed, ..Peer::default() };
        }
        self.started_at = self.now;
        self.health.awake_since = self.now;
        self.instance.answered_at = BootNanos(0);
        self.data.streamed_until_frozen = None;
        self.health.log_stalled = false;
        self.health.quarantined = false;
        self.health.duplicate = false;
        self.health.role_failures = None;
        self.health.unguarded_since = None;
        self.membership.forgetful =
            !matches!(start.log, pgfo_events::LogFound::Fresh | pgfo_events::LogFound::Intact)
                || (self.membership.forgetful && self.process.incarnation == start.process.incarnation);
        self.process = start.process;
        self.primary_status.verdict = Verdict::Unknown;
        self.primary_status.evidence = None;
        self.instance.last_answer = None;
        self.instance.unserved = None;
        self.health.readiness = None;
        self.leadership.cut_off_at = None;
        (self.data.left_at, self.data.backlog) = (None, None);
        self.primary_status.primary_samples = None;
        self.restart_switchover(same_boot);
        self.local = Local { last_started: self.local.last_started, ..Local::default() };
        self.revision = Revision::new(start.core_revision);
        // L4: grants are not flushed, so the last one may be missing from the log.
        self.voting.silent_until =
            self.now.plus_nanos(self.voting.promise_longest.max(self.membership.silence_owed).0);
        if planted(Plant::VotesAfterRestart) {
            self.voting.silent_until = self.now;
        }
        if planted(Plant::VoteForgotten) {
            self.voting.voted = None;
            self.voting.freeze = None;
            self.voting.term_frozen = Term(0);
        }
        if let Some(p) = &mut self.voting.promise {
            p.until = self.voting.silent_until;
        }
        // The freeze must be observed again. The promise remains.
        if let Some(f) = &mut self.voting.freeze {
            f.outcome = None;
        }
        if !same_boot {
            self.data.state.apply(Transition::Rebooted);
            self.leadership.lease = self.leadership.lease.map(|l| Lease { until: BootNanos(0), ..l });
            self.leadership.promotion_failed_at = None;
            self.instance.unidentified = None;
            self.instance.shown_at = BootNanos(0);
            self.pauses.planned_at = BootNanos(0);
        }
    }

    fn see_local(&mut self, report: ProbeReport) {
        // I3: the probe was not made, so it gives no information.
        if report == ProbeReport::Failed(ProbeFailure::NotAsked) {
            return;
        }
        if let ProbeReport::Answered(answer) = report {
            // An orphaned backend's answer that arrives after its postmaster's exit is not a sign of life.
            let own = self.instance.unidentified.is_none();
            if own && self.local.runs == Some(false) && answer.postmaster_started == self.local.last_started {
                return;
            }
        }
        self.local.report = Some(report);
        if let ProbeReport::Answered(answer) = report {
            self.local.runs = Some(true);
            self.local.answer = Some(answer);
            self.instance.start_trouble = None;
            self.instance.answered_at = self.now;
            self.local.last_started = answer.postmaster_started;
            self.see_replay(&answer);
            // E4: a WAL receiver may have run between two probes, and a delayed standby never shows the end of its WAL.
            let has_received = answer.in_recovery && answer.received > answer.replayed;
            if answer.receiver || has_received {
                self.local.receiver_ran_in = Some(answer.postmaster_started);
            } else if answer.in_recovery && answer.received.is_none() {
                // E4: a backend crashed, and the same postmaster reinitialized shared memory. Replay starts again from the
                // last restartpoint.
                self.local.receiver_ran_in = None;
            }
            // E4: a restarted standby reports less WAL than it has, until it has settled.
            let climbs = answer.in_recovery && !self.settled();
            let same_data =
                |had: &Answer| had.system_id == answer.system_id && had.timeline == answer.timeline;
            let had_more = |had: &Answer| climbs && same_data(had) && had.lsn() > answer.lsn();
            if !self.instance.last_answer.as_ref().is_some_and(had_more) {
                self.instance.last_answer = Some(answer).filter(|a| a.in_recovery);
            }
            if !answer.in_recovery {
                self.local.sealed = false;
                if let (Some(term), Some(lsn)) = (self.leadership.tenure, answer.lsn())
                    && self.adoption.changed.is_none()
                {
                    self.primary_status.primary_lsn = Some((term, lsn));
                }
            }
        }
    }

    fn hear(&mut self, from: MemberId, message: &Message) {
        let Some(peer) = self.peers.get_mut(usize::from(from.0)) else { return };
        // A role that failed on the record of the connection was rebuilt without that record.
        peer.connected = true;
        match message {
            Message::Heartbeat(h) => {
                peer.heard_at = self.now;
                peer.verdict = Some((h.announced.map_or(Term(0), |a| a.term), h.verdict));
                if peer.flushed.incarnation != h.flushed.incarnation || peer.flushed.seq < h.flushed.seq {
                    peer.flushed = h.flushed;
                }
                // O3: the position of restored or upgraded data says nothing about the standbys' lag.
                let elected = h.electable != Err(Unelectable::DataChanged);
                let writes =
                    h.postgres.filter(|p| elected && p.in_recovery == Some(false)).and_then(|p| p.received);
                if let (Some(a), Some(lsn)) = (h.announced.filter(|a| a.primary == from), writes) {
                    self.primary_status.primary_lsn = Some((a.term, lsn));
                }
                peer.heartbeat = Some(Arc::clone(h));
                // M5: every member may have missed the end of a pause that none had agreed to. A primary that loses its record of
                // that end sends the plan again.
                if self.pauses.paused.is_none() && self.applies(Change::UnheldPlanEndsWithHeartbeat) {
                    self.forget_planned(|pause| pause.primary == from && h.resumed >= Some(pause));
                }
            }
            Message::PreVoteAnswered(t) => {
                peer.heard_at = self.now;
                peer.verdict = Some((t.about, t.verdict));
            }
            // I5: a voter has accepted this process as the member, so an earlier refusal is out of date.
            Message::LeaseGranted(echo) | Message::VoteGranted(echo) if echo.process == self.process => {
                self.health.duplicate = false;
            }
            Message::ReadinessChecked(readiness) => peer.readiness = Some(Arc::clone(readiness)),
            Message::LeaseReleased { term, last_number } => self.hear_release(from, *term, *last_number),
            Message::CandidacyEnded { term, nonce } => self.close_candidacy(from, *term, *nonce),
            _ => {}
        }
    }

    /// I6: another boot cannot know that the holder has stopped writing.
    fn hear_release(&mut self, from: MemberId, term: Term, last_number: u64) {
        if !self.may_be_clone(from) {
            self.release(from, term, last_number);
        }
    }

    /// L8: clears a promise only if it is for that term and has no later request number.
    fn release(&mut self, holder: MemberId, term: Term, last_number: u64) {
        self.voting.released = self.voting.released.max(term);
        let any = planted(Plant::ReleaseClearsAny);
        if self
            .voting
            .promise
            .is_some_and(|p| p.holder == holder && (any || p.term == term && p.number <= last_number))
        {
            self.voting.promise = None;
        }
    }

    /// Like L8, for a candidate that did not win. Clears only the promise that came with a vote for that exact process, in that
    /// term or a lower one. A candidate in one term has left all earlier terms, and may not have been free to report that (E9).
    /// A candidacy ends with its process, so none of its votes counts any more. The nonce is unique to that process, so it also
    /// identifies the candidate.
    fn close_candidacy(&mut self, candidate: MemberId, term: Term, nonce: u64) {
        let over = |voted: Term| voted <= term;
        let Some(vote) = self.voting.voted.filter(|v| over(v.ask.term)) else { return };
        let of_vote =
            |p: &Promise| p.holder == candidate && p.term == vote.ask.term && p.number == vote.ask.number;
        if vote.ask.process.nonce == nonce && self.voting.promise.as_ref().is_some_and(of_vote) {
            self.voting.promise = None;
        }
    }

    fn conclude(&mut self, decision: &Decision) {
        self.conclude_adoption(decision);
        self.conclude_switchover(decision);
        match decision {
            Decision::SuspicionRaised { evidence, .. } => {
                self.primary_status.verdict = Verdict::Suspect;
                self.primary_status.evidence = Some(*evidence);
            }
            Decision::VerdictChanged { to, evidence, .. } => {
                self.primary_status.verdict = *to;
                self.primary_status.evidence = *evidence;
            }
            Decision::LeaseGranted { to, ask, until, .. } => {
                self.voting.promise =
                    Some(Promise { holder: *to, term: ask.term, number: ask.number, until: *until });
                self.voting.promised_boot = Some(ask.process.boot_id);
                self.voting.promise_longest = self.voting.promise_longest.max(ask.duration);
            }
            Decision::FreezePromised { term, candidate, nonce } => {
                // A receiver that was seen long ago may have exited, and its upstream may have been rebuilt. The report of its
                // exit may still be on its way.
                let seen_before = self.now.nanos_since(self.instance.answered_at);
                let streams =
                    self.sender().is_some() && seen_before <= 2 * self.settings.heartbeat_interval.0;
                // A freeze for another candidate may have just stopped the receiver.
                let under_way = self.voting.freeze.as_ref().is_some_and(|f| f.outcome.is_none());
                let before = self.data.streamed_until_frozen.filter(|_| under_way);
                self.data.streamed_until_frozen = if streams { Some(self.now) } else { before };
                self.voting.term_frozen = self.voting.term_frozen.max(*term);
                let outcome = self.voting.freeze.take().and_then(|f| f.outcome);
                self.voting.freeze =
                    Some(Freeze { term: *term, candidate: *candidate, nonce: *nonce, outcome });
                // If the standby is already frozen for a lower term, its position is unchanged, but it is checked again.
                if let Some(f) = &mut self.voting.freeze {
                    f.outcome = None;
                }
            }
            // E2: the WAL receiver runs again, so the frozen position no longer counts.
            Decision::CatchUpOrdered { from, .. } => {
                // Q9: a later timeline from a WAL store, or from a standby on the newest timeline, is that of the newest winner.
                let is_newest = self.settings.is_witness(*from) || self.offers_newest_timeline(*from);
                self.data.attached = is_newest.then(|| self.announced_term());
                if let Some(f) = self.voting.freeze.as_mut() {
                    f.outcome = None;
                }
            }
            Decision::VoteGranted { candidate, ask, until, .. } => {
                self.voting.voted = Some(Vote { candidate: *candidate, ask: **ask });

                self.voting.promise =
                    Some(Promise { holder: *candidate, term: ask.term, number: ask.number, until: *until });
                self.voting.promised_boot = Some(ask.process.boot_id);
                self.voting.promise_longest = self.voting.promise_longest.max(ask.duration);
            }
            Decision::PauseAgreed(pause) => self.pauses.paused = Some(*pause),
            Decision::PauseConfirmed { pause, .. } => self.pauses.pause_confirmed = Some(*pause),
            Decision::PauseEnded(pause) => {
                self.pauses.resumed = self.pauses.resumed.max(Some(*pause));
                if self.pauses.paused.is_some_and(|p| p <= *pause) {
                    self.pauses.paused = None;
                }
                self.forget_planned(|planned| planned <= *pause);
            }
            Decision::PausePlanned(planned) => {
                self.pauses.planned_pause = Some(Arc::clone(planned));
                self.pauses.planned_at = self.now;
                self.pauses.is_for_restart = false;
            }
            Decision::RestartAwaited(_) => self.pauses.is_for_restart = true,
            // By the time this member's own pause is abandoned, another member's pause may be planned.
            Decision::PauseOver(pause) | Decision::PauseNotAgreed { pause, .. } => {
                self.forget_planned(|planned| planned == *pause);
            }
            Decision::RosterAdopted(roster) => self.adopt_roster(roster, None),
            Decision::MembersAdopted(listed) => self.adopt_roster(&listed.roster, Some(listed)),
            Decision::RosterAccepted { roster, .. } => {
                self.membership.roster_agreed = Some(roster.clone());
                self.membership.listed_agreed = None;
            }
            Decision::MembersAccepted { listed, .. } => {
                self.membership.roster_agreed = Some(listed.roster.clone());
                self.membership.listed_agreed = Some(Arc::clone(listed));
            }
            Decision::CandidacyClosed { term, nonce } => {
                self.close_candidacy(self.settings.me, *term, *nonce);
            }
            Decision::RollbackDetected { .. } => {
                self.membership.forgetful = true;
                // M7: its data may have been restored with the log, and written to since. Its position does not show that.
                if self.is_writable() {
                    self.data.state.apply(Transition::Strayed);
                }
            }
            // A member that wins with its own vote alone records an extension of its previous tenure's lease after that win.
            Decision::LeaseExtended { term, until } if self.leadership.tenure == Some(*term) => {
                self.leadership.lease = Some(Lease { term: *term, until: *until });
            }
            Decision::FenceOrdered { why, .. } => {
                self.local.started_since_fence = false;
                if matches!(why, FenceReason::LeaseExpired | FenceReason::GuardDecided) {
                    self.leadership.cut_off_at = Some(self.now);
                }
                // E16: the lease of a winner may end before it has announced its promotion.
                let another = !self.is_interrupted_winner()
                    && !self.is_superseded_primary()
                    && self.announced().is_some_and(|a| a.primary != self.me());
                // PostgreSQL accepted writes, and either this log does not know its timeline history or another member is the
                // primary. An instance that was promoted by hand has its own timeline history, whose timeline number may equal
                // the winner's (E3).
                if *why == FenceReason::NoLease && (self.lineage().is_none() || another) {
                    self.data.state.apply(Transition::Strayed);
                }
            }
            Decision::LeaseReleased { term, last_number } => {
                self.release(self.settings.me, *term, *last_number);
                if planted(Plant::TenureOutlivesRelease) {
                    return;
                }
                if self.leadership.tenure == Some(*term) {
                    // L8: a slow answer of the fenced instance may arrive after the next start, and is no manual promotion.
                    let has_ended = self.local.runs == Some(false)
                        || self.local.started_since_fence && self.answer().is_none()
                        || self.is_writable();
                    if has_ended {
                        self.local.superseded = Some(self.local.last_started);
                    }
                    self.leadership.tenure = None;
                    if planted(Plant::LeaseOutlivesTenure) {
                        return;
                    }
                    self.leadership.lease = None;
                }
            }
            Decision::ElectionWon { term, until, .. } => {
                self.leadership.tenure = Some(*term);
                self.leadership.lease = Some(Lease { term: *term, until: *until });
            }
            Decision::PromotionOrdered { term } | Decision::PromotionOrderedOf { term, .. } => {
                self.see_promotion_order(*term)
            }
            Decision::PrimaryAnnounced(a) => {
                self.see_own_announcement(a);
                self.voting.freeze = None;
                self.learn(a);
            }
            Decision::AnnouncementAdopted(a) => self.learn(a),
            Decision::FollowOrdered { term, .. } => {
                self.data.attached = Some(*term);
                // Attaching to a winner of the promised term or a later one ends a freeze promise (E2).
                if self.voting.freeze.as_ref().is_some_and(|f| f.term <= *term) {
                    self.voting.freeze = None;
                }
            }
            Decision::LineageConfirmed(lineage) => {
                self.data.state.apply(Transition::Confirmed(*lineage));
                self.leadership.promotion_failed_at = None;
            }
            Decision::RoleFailed { role, quarantined, .. } => {
                self.health.quarantined |= *quarantined;
                let count = self.health.role_failures.map_or(0, |f| f.count).saturating_add(1);
                self.health.role_failures = Some(RoleFailures { role: *role, count, last_at: self.now });
                if *role == pgfo_events::Actor::Voter.number() {
                    // L4: a restarted voter may have lost a grant.
                    self.voting.silent_until =
                        self.voting.silent_until.max(self.now.plus_nanos(self.voting.promise_longest.0));
                }
            }
            _ => {}
        }
    }

    fn forget_planned(&mut self, over: impl Fn(PauseId) -> bool) {
        if self.pauses.planned_pause.as_ref().is_some_and(|planned| over(planned.pause)) {
            self.pauses.planned_pause = None;
        }
    }

    fn adopt_roster(&mut self, roster: &Roster, listed: Option<&Arc<ListedRoster>>) {
        let me = usize::from(self.me().0);
        // Roster 1 comes with the first primary, and no member had voted before that.
        let newly_mine = roster.incarnations.get(me).copied().flatten() == Some(self.process.incarnation)
            && roster.number > 1
            && self.membership.roster.incarnations.get(me) != roster.incarnations.get(me);
        self.membership.roster = roster.clone();
        (self.membership.kept_edition, self.membership.kept) = (None, None);
        self.adopt_members(listed);
        if newly_mine {
            self.membership.forgetful = false;
            // M1: the member votes only above the others' highest voted term, and only after the longest promise has expired.
            let floor = roster.vote_floor.get(me).copied().unwrap_or(Term(0));
            self.voting.term_frozen = self.voting.term_frozen.max(floor);
            // A forgotten vote may still be counted for as long as a candidacy lasts.
            let longest = self
                .voting
                .promise_longest
                .max(self.settings.lease_duration)
                .max(self.settings.freeze_timeout);
            self.membership.silence_owed = self.membership.silence_owed.max(longest);
            self.voting.silent_until = self.voting.silent_until.max(self.now.plus_nanos(longest.0));
        }
    }

    fn learn(&mut self, winner: &Announcement) {
        // A log that was rolled back during its own win may report that win twice.
        if self.winners.history.iter().any(|a| a.term == winner.term) {
            return;
        }
        let before = self.announced().copied();
        self.winners.history.push(*winner);
        self.winners.history.sort_by_key(|a| a.term);
        let newest = self.announced() == Some(winner);
        if self.winners.history.len() > HISTORY_MAX {
            self.winners.history.remove(self.least_worth());
        }
        if newest {
            self.instance.unserved = None;
            self.primary_status.verdict = Verdict::Unknown;
            self.primary_status.evidence = None;
            self.leadership.promotion_failed_at = None;
            self.keep_successor(before, winner);
            // A pause applies to one primary in one term, and a quorum has since moved to a later term.
            if self.pauses.paused.is_some_and(|p| p.term < winner.term) {
                self.pauses.paused = None;
            }
            // M5: a primary that is re-elected requests the remainder of the pause.
            self.forget_planned(|planned| planned.term < winner.term && planned.primary != winner.primary);
            if winner.primary != self.me()
                && self.leadership.tenure.is_some_and(|t| t < winner.term)
                && !self.is_writable()
                && !self.is_lease_overruled(winner.term)
                && !self.may_write_unseen()
            {
                self.local.superseded = self.answer().is_none().then_some(self.local.last_started);
                self.leadership.tenure = None;
                self.leadership.lease = None;
            }
            // The winner's term may be above that of a promise. The promise's holder cannot renew it (L3), but it stays valid
            // until it expires.
        }
    }

    /// Returns the index of the winner to drop when there are too many. That is the first winner that continued its
    /// predecessor's timeline history, because the history is needed only to find the forks (E3). The newest winner is always
    /// kept.
    fn least_worth(&self) -> usize {
        let pairs = self.winners.history.iter().zip(self.winners.history.iter().skip(1));
        let repeats = |(before, next): (&Announcement, &Announcement)| before.lineage == next.lineage;
        let older = self.winners.history.len().saturating_sub(1);
        pairs.take(older.saturating_sub(1)).position(repeats).map_or(0, |at| at + 1)
    }

    /// Returns whether the local PostgreSQL was last seen out of recovery.
    pub fn is_writable(&self) -> bool {
        self.answer().is_some_and(|a| !a.in_recovery)
    }
}
