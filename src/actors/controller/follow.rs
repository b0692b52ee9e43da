//! Points the local standby at an election winner, or at another standby that has more WAL (E7). This module never chooses the
//! upstream.

use super::commands::ended;
use super::operations::{POLL_INTERVAL, QUERY_TIMEOUT, Tools};
use super::slots::Slot;
use pgfo_events::{Answer, CommandRun, FollowOutcome, HistoryCheck, Lsn, MemberId, Observation, Term};
use pgfo_postgres::{CommandEnd, Connector, Followed, Obstacle, OperationError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often a standby that does not stream yet is checked for damaged WAL.
const REPAIR_INTERVAL: Duration = Duration::from_secs(2);

impl Tools {
    pub(super) async fn follow(&self, term: Term, primary: MemberId) {
        let mut commands = Vec::new();
        let outcome = self.follow_and_repair(primary, &mut commands).await;
        self.observer.report(Observation::FollowCompleted { term, outcome, commands }).await;
        self.prober.do_send(super::ProbeLocal);
        self.drop_left_slots().await;
    }

    /// E18: replay may reach damaged WAL at any time before the standby streams.
    async fn follow_and_repair(&self, primary: MemberId, commands: &mut Vec<CommandRun>) -> FollowOutcome {
        let (mut session, mut damage) = (self.second_session(), None);
        let mut repair = async || {
            damage =
                self.repair_from_any(&mut session, self.until(self.config.follow_timeout)).await.or(damage);
        };
        if self.damage.get().is_some() {
            repair().await;
        }
        let repairing = async {
            loop {
                sleep(REPAIR_INTERVAL).await;
                repair().await;
            }
        };
        let outcome = tokio::select! {
            outcome = self.follow_now(primary, commands) => outcome,
            never = repairing => never,
        };
        if matches!(outcome, FollowOutcome::Streaming { .. }) {
            return outcome;
        }
        repair().await;
        let Some(damage) = damage else { return outcome };
        // A WAL receiver that restarts ten times a second can look attached, so that the core would not order another attempt.
        let old = self.upstream.borrow().clone();
        if let Err(why) = session.end_fast_retries(old.as_ref(), self.until(QUERY_TIMEOUT)).await {
            slog::warn!(self.logger, "could not restore wal_retrieve_retry_interval"; "why" => %why);
        }
        // The WAL receiver of a damaged standby exits repeatedly, like that of a diverged one.
        FollowOutcome::Failed { why: format!("replay stopped at damaged WAL at {}", damage.at) }
    }

    async fn follow_now(&self, primary: MemberId, commands: &mut Vec<CommandRun>) -> FollowOutcome {
        // With a leftover recovery target, the standby would not reach the primary's new WAL after its next start.
        self.clear_targets(&mut *self.session.lock().await, true).await;
        let deadline = self.until(self.config.follow_timeout);
        let timeline = self.winner().filter(|w| w.primary == primary).map(|w| w.lineage.timeline);
        if let Some(template) = &self.config.follow_command {
            let (run, end) = self.command("follow_command", template, Some(primary), &[], deadline).await;
            commands.push(run.clone());
            return match end {
                CommandEnd::Exited(0) => {
                    let outcome = self.await_streaming(timeline, deadline).await;
                    if matches!(outcome, FollowOutcome::Streaming { .. }) {
                        self.restore_settings().await;
                    }
                    outcome
                }
                CommandEnd::Exited(_) | CommandEnd::NotStarted(_) => {
                    FollowOutcome::Failed { why: ended(&run) }
                }
                CommandEnd::Signalled(_) | CommandEnd::TimedOut => {
                    FollowOutcome::Unknown { why: ended(&run) }
                }
            };
        }
        let slot = self.provide_slot(primary).await;
        let following = self.flush_first_segment();
        let outcome = self.point_at(primary, timeline, &slot, false, deadline).await;
        drop(following);
        // The WAL receiver fails in the same way if the data is merely too old.
        if matches!(outcome, FollowOutcome::Diverged { .. })
            && let Some(replayed) = self.removed_wal(primary).await
        {
            self.observer.report(Observation::HistoryChecked(HistoryCheck::WalRemoved { replayed })).await;
            return FollowOutcome::Failed {
                why: format!("the primary has removed the WAL after {replayed}"),
            };
        }
        outcome
    }

    async fn removed_wal(&self, primary: MemberId) -> Option<Lsn> {
        let primary = Connector::new(self.config.upstreams.get(&primary)?.1.clone()).ok()?;
        let removed = async {
            let own =
                self.second_session().ask(self.until(QUERY_TIMEOUT)).await.map_err(|why| why.to_string())?;
            let (own, deadline) = (crate::support::answer::answer_of(&own), self.until(QUERY_TIMEOUT));
            pgfo_postgres::removed_wal(&own, &primary, deadline).await.map_err(|why| why.to_string())
        };
        removed.await.unwrap_or_else(|why| {
            slog::warn!(self.logger, "could not check whether the primary has the WAL for this standby"; "why" => %why);
            None
        })
    }

    pub(super) async fn point_at(
        &self,
        upstream: MemberId,
        timeline: Option<pgfo_events::Timeline>,
        slot: &Slot,
        in_passing: bool,
        deadline: Instant,
    ) -> FollowOutcome {
        let Some((name, conninfo)) = self.config.upstreams.get(&upstream) else {
            return FollowOutcome::Failed {
                why: "the primary has no conninfo in the configuration".to_owned(),
            };
        };
        let (former, own_name) = self.standby_name().await;
        let target = pgfo_postgres::FollowTarget {
            primary_conninfo: conninfo.to_primary_conninfo(&former, &own_name),
            timeline,
            without_slot: *slot == Slot::Missing,
            in_passing,
        };
        let old = self.upstream.borrow().clone();
        let mut session = self.session.lock().await;
        match session.follow(&target, old.as_ref(), deadline).await {
            Ok(Followed::Streaming { timeline, receive, .. }) => {
                if !in_passing {
                    self.forget_upstream();
                }
                FollowOutcome::Streaming { timeline, lsn: receive }
            }
            Ok(Followed::Diverged(hint)) => {
                // The data has not diverged: after the next start PostgreSQL reads a different setting and follows.
                match session.fixed_timeline(self.until(QUERY_TIMEOUT)).await.ok().flatten() {
                    Some(fixed) => FollowOutcome::Failed { why: Obstacle::FixedTimeline(fixed).to_string() },
                    None => FollowOutcome::Diverged { why: format!("while it follows {name}, {hint}") },
                }
            }
            Err(OperationError::Failed(why)) => FollowOutcome::Failed { why },
            Err(OperationError::Unknown(why)) => FollowOutcome::Unknown { why },
        }
    }

    /// Returns the current or former `primary_conninfo` of the local standby, and the name under which it streams next.
    pub(super) async fn standby_name(&self) -> (String, String) {
        let mut session = self.session.lock().await;
        let now = session.read_upstream_settings(self.until(QUERY_TIMEOUT)).await.ok();
        let now = now.map(|settings| settings.primary_conninfo.value).filter(|value| !value.is_empty());
        let saved =
            || self.upstream.borrow().as_ref().map(|settings| settings.primary_conninfo.value.clone());
        let former = now.or_else(saved).unwrap_or_default();
        // The operation that comes next reports why PostgreSQL could not be queried.
        let naming = session.naming(self.until(QUERY_TIMEOUT)).await.unwrap_or_default();
        let name = naming.name(&former, &self.config.name);
        (former, name)
    }

    async fn await_streaming(
        &self,
        timeline: Option<pgfo_events::Timeline>,
        deadline: Instant,
    ) -> FollowOutcome {
        let streams = |a: &Answer| {
            let timeline =
                a.timeline.filter(|t| a.streaming && timeline.is_none_or(|wanted| wanted == *t))?;
            Some(FollowOutcome::Streaming { timeline, lsn: a.received })
        };
        self.await_answer(deadline, streams).await.unwrap_or_else(|| {
            let why = "follow_command succeeded, but the WAL receiver is not streaming on the new timeline";
            FollowOutcome::Unknown { why: why.to_owned() }
        })
    }

    /// E7: streams from another standby up to a position. The caller freezes the standby again, and drops the `slot`.
    pub(super) async fn stream_from(&self, from: MemberId, until: Lsn, slot: &mut Slot) -> FollowOutcome {
        *slot = self.provide_slot(from).await;
        match self.point_at(from, None, slot, true, self.step_deadline()).await {
            FollowOutcome::Streaming { timeline, .. } => self.await_position(timeline, until).await,
            other => other,
        }
    }

    async fn await_position(&self, timeline: pgfo_events::Timeline, until: Lsn) -> FollowOutcome {
        let mut reached = None;
        while let Some(lsn) =
            self.await_answer(self.step_deadline(), |a| a.lsn().filter(|lsn| Some(*lsn) > reached)).await
        {
            if lsn >= until {
                return FollowOutcome::Streaming { timeline, lsn: Some(lsn) };
            }
            reached = Some(lsn);
            sleep(POLL_INTERVAL).await;
        }
        FollowOutcome::Unknown { why: format!("the standby did not reach {until} before the timeout") }
    }
}
