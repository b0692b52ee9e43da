//! Promotes the local standby (E8). A promotion of which no outcome was seen is unknown, never failed.

use super::commands::ended;
use super::guard_link::GUARD_ANSWER_MAX;
use super::operations::{LOOK_TIMEOUT, Tools};
use super::saved_upstream;
use crate::core::Nanos;
use crate::events::{CommandRun, Observation, ProbeKind, ProbeReport, PromotionOutcome, Term};
use crate::guard::protocol::{GuardState, Reply, Request};
use crate::guard::{GuardClient, seal};
use crate::postgres::{
    CONFLICT_GRACE, CommandEnd, FirstSegment, OperationError, Outcome, PostmasterStart, Promotion,
};
use crate::restore_command::{end_asking, forget_question, give_up_partials, let_ask};
use slog::{debug, info, warn};
use std::convert::Infallible;
use std::sync::mpsc;
use std::time::Duration;
use tokio::time::Instant;

/// What is said of those that are ended for a promotion.
const HELD_UP: &str = "ended sessions on the standby that held up its promotion";
/// What is said where the archive could not be asked.
const ARCHIVE_SILENT: &str = "the WAL archive did not say in time which timelines exist: it may hold another \
    winner's under the same number, which archive_command refuses to overwrite then";
/// What is said of a `promote_command` that promotes nobody.
const NO_PROMOTION: &str = "promote_command ended with 0, and PostgreSQL was not promoted: the daemon promotes it itself. \
    promote_command takes the place of the promotion; have it run \"pg_ctl promote\" before whatever else it does";
/// What becomes of one that failed.
const COMMAND_FAILED: &str = "PostgreSQL is stopped for that, also where it was promoted, and another takes over if one can. \
    Have promote_command end with 0 once PostgreSQL is promoted";
/// What becomes of one that the shell could not run.
const COMMAND_NOT_RUN: &str =
    "it can't be run, and the daemon promotes PostgreSQL itself. Correct promote_command";
/// How long after its command PostgreSQL may still be about to hear of its promotion.
const COMMAND_GRACE: Duration = Duration::from_secs(1);

/// An order to promote.
pub(super) struct Order {
    pub(super) term: Term,
    /// When the postmaster started that is meant; `None`: whichever runs.
    pub(super) named: Option<i64>,
    /// It was given before, by this process or the one before (E11): that PostgreSQL can't be promoted now does not
    /// mean that it was not then.
    pub(super) repeated: bool,
    /// Whether a guard must hold the term's deadline.
    pub(super) checked: bool,
    pub(super) guard: Option<GuardClient>,
}

impl Tools {
    pub(super) async fn promote(&self, order: Order) {
        let mut commands = Vec::new();
        let mut outcome = self.promote_now(&order, &mut commands).await;
        if order.repeated {
            outcome = doubted(self.unless_promoted(outcome, &order).await, "it was ordered before");
        }
        let restore = matches!(outcome, PromotionOutcome::Promoted { .. });
        match outcome {
            // Before others hear of it: they ask this one for every history up to its own.
            PromotionOutcome::Promoted { .. } => self.end_asking().await,
            // It may happen yet, and is fenced: the seal ends the question.
            PromotionOutcome::Unknown { .. } => {}
            _ => self.forget_question().await,
        }
        if !matches!(outcome, PromotionOutcome::Unknown { .. }) {
            self.attempt.take();
        }
        let term = order.term;
        self.observer.tell(Observation::PromotionCompleted { term, outcome, commands }).await;
        if restore {
            self.restore_settings().await;
        }
    }

    /// Helps the promotion that is about to begin with its disk, until what is returned is dropped.
    fn flush_first_segment(&self) -> mpsc::Sender<()> {
        let (promoting, over) = mpsc::channel();
        let (dir, logger) = (self.config.data_dir.clone(), self.logger.clone());
        tokio::task::spawn_blocking(move || {
            match FirstSegment::watch(&dir).and_then(|segment| segment.flush_while(&over)) {
                Ok(bytes) => {
                    debug!(logger, "flushed the new timeline's first segment ahead"; "bytes" => bytes)
                }
                Err(why) => {
                    warn!(logger, "the new timeline's first segment was not flushed ahead"; "why" => %why)
                }
            }
        });
        promoting
    }

    /// The archive may tell the promotion that is about to begin which timelines exist.
    async fn let_ask(&self) {
        let dir = self.config.data_dir.clone();
        let made = tokio::task::spawn_blocking(move || let_ask(&dir)).await;
        if let Err(why) = made.map_err(std::io::Error::other).and_then(|made| made) {
            warn!(self.logger, "the archive can't be asked which timelines exist"; "why" => %why);
        }
    }

    async fn forget_question(&self) {
        let dir = self.config.data_dir.clone();
        let forgotten = tokio::task::spawn_blocking(move || forget_question(&dir)).await;
        if let Err(why) = forgotten.map_err(std::io::Error::other).and_then(|forgotten| forgotten) {
            warn!(self.logger, "what the archive was asked for a promotion is still there"; "why" => %why);
        }
    }

    async fn end_asking(&self) {
        let dir = self.config.data_dir.clone();
        let ended = tokio::task::spawn_blocking(move || {
            let taken = end_asking(&dir)?;
            let given_up = if !taken.is_empty() { give_up_partials(&dir)? } else { Vec::new() };
            Ok((taken, given_up))
        });
        match ended.await.map_err(std::io::Error::other).and_then(|ended| ended) {
            Ok((taken, _)) if taken.is_empty() => {}
            Ok((taken, given_up)) => {
                info!(self.logger, "the WAL archive has timelines of winners before this one; their numbers are not used again";
                    "timelines" => ?taken.iter().map(|timeline| timeline.0).collect::<Vec<_>>(),
                    "not archived, since one of them has archived its own" => given_up.join(" "));
            }
            Err(why) => {
                warn!(self.logger, "the histories of other winners' timelines were not put beside the WAL"; "why" => %why);
            }
        }
    }

    /// Puts back what a freeze changed besides `primary_conninfo`.
    pub(super) async fn restore_settings(&self) {
        let Some(old) = self.upstream.borrow().clone() else { return };
        let mut session = self.session.lock().await;
        match session.restore_recovery_settings(&old, self.until(LOOK_TIMEOUT)).await {
            Ok(()) => self.forget_upstream(),
            Err(why) => warn!(self.logger, "settings of the freeze were not put back"; "why" => %why),
        }
    }

    pub(super) fn forget_upstream(&self) {
        *self.upstream.borrow_mut() = None;
        *self.saved.borrow_mut() = None;
        if let Err(why) = saved_upstream::forget(&self.config.log_dir) {
            warn!(self.logger, "the saved upstream settings were not removed"; "why" => %why);
        }
    }

    /// E8: the guard holds the deadline of this very term, with time left: asked last before PostgreSQL is
    /// told, because the order may have waited behind a slow disk or a slow command.
    async fn still_guarded(&self, order: &Order) -> Result<(), PromotionOutcome> {
        if !order.checked {
            return Ok(());
        }
        let term = order.term;
        let why = match &order.guard {
            None => "no guard is connected".to_owned(),
            Some(guard) => match guard.request(Request::Status, GUARD_ANSWER_MAX).await {
                Ok(Reply::Status(status)) => match status.state {
                    GuardState::Armed { term: armed, deadline, .. }
                        if armed == term && deadline > status.now =>
                    {
                        return Ok(());
                    }
                    other => format!("the guard is not armed for term {term}: {other:?}"),
                },
                Ok(other) => format!("the guard answers oddly: {other:?}"),
                Err(e) => e.to_string(),
            },
        };
        Err(PromotionOutcome::Failed { why })
    }

    /// Of a repeated order: what PostgreSQL was told before may have taken effect only now, and a veto, or a command that
    /// failed over it, says nothing against that.
    async fn unless_promoted(&self, outcome: PromotionOutcome, order: &Order) -> PromotionOutcome {
        if matches!(outcome, PromotionOutcome::Promoted { .. }) {
            return outcome;
        }
        // PostgreSQL removes `standby.signal` as it ends its recovery, which `recovery_end_command` may hold up after that.
        if matches!(seal::is_sealed(&self.config.data_dir), Ok(false)) {
            self.await_promotion(self.until(self.config.promote_timeout)).await;
        }
        let deadline = self.until(LOOK_TIMEOUT);
        let mut session = self.session.lock().await;
        match session.ask(deadline).await {
            Ok(seen) if !seen.in_recovery => {
                told(session.promote(order.named.map(PostmasterStart), deadline).await, order)
            }
            _ => outcome,
        }
    }

    async fn promote_now(&self, order: &Order, commands: &mut Vec<CommandRun>) -> PromotionOutcome {
        // A new primary's clients may have every connection: that it can't be asked yet does not speak against it.
        let limit = self.until(self.config.promote_timeout);
        if order.repeated && self.await_answer(limit, |_| Some(())).await.is_none() {
            return PromotionOutcome::Unknown { why: "PostgreSQL does not answer".to_owned() };
        }
        let obstacle = {
            let mut session = self.session.lock().await;
            let deadline = self.until(self.config.promote_timeout);
            // One that is out of recovery has been promoted: nothing speaks against that any more, and a command would fail.
            if matches!(session.ask(deadline).await, Ok(seen) if !seen.in_recovery) {
                self.forget_unsent(order.term);
                let answer = session.promote(order.named.map(PostmasterStart), deadline).await;
                return doubted(told(answer, order), "it was seen out of recovery");
            }
            // PostgreSQL reads them at its start only: what is not there now will not be when it is told.
            self.obstacle(&mut session, deadline).await
        };
        match obstacle {
            Ok(None) => {}
            Ok(Some(why)) => return PromotionOutcome::Vetoed { why },
            // It could not be looked at, and nothing was done yet.
            Err(why) => return PromotionOutcome::Vetoed { why: why.to_string() },
        }
        if let Some(template) = &self.config.validation_command {
            let deadline = self.until(self.config.validation_timeout);
            let (run, end) = self.command("validation_command", template, None, &[], deadline).await;
            commands.push(run.clone());
            if end != CommandEnd::Exited(0) {
                return PromotionOutcome::Vetoed { why: ended(&run) };
            }
        }
        if order.repeated {
            self.forget_unsent(order.term);
        } else {
            self.note_attempt(order.term).await;
        }
        let _promoting = self.flush_first_segment();
        self.let_ask().await;
        let deadline = self.until(self.config.promote_timeout);
        let Some(template) = &self.config.promote_command else {
            return self.promote_by_sql(order, deadline).await;
        };
        if let Err(outcome) = self.promote_by_command(template, order, deadline, commands).await {
            return outcome;
        }
        doubted(self.promote_by_sql(order, deadline).await, "after promote_command")
    }

    async fn promote_by_sql(&self, order: &Order, deadline: Instant) -> PromotionOutcome {
        // The lock may be waited for, and a command may have taken its time: the guard is asked behind both.
        let mut session = self.session.lock().await;
        if let Err(outcome) = self.still_guarded(order).await {
            return outcome;
        }
        let answer = session.promote(order.named.map(PostmasterStart), deadline).await;
        if let Ok(Promotion::Promoted(done)) = &answer {
            if done.ended_sessions > 0 {
                warn!(self.logger, "{}", HELD_UP; "sessions" => done.ended_sessions);
            }
            if done.archive_silent {
                warn!(self.logger, "{}", ARCHIVE_SILENT);
            }
        }
        told(answer, order)
    }

    /// Runs `promote_command`, and waits a moment until PostgreSQL is out of recovery. However the command ended, it may have
    /// told PostgreSQL, which goes on by itself. One that succeeded and told it nothing was taken for a hook: what it leaves
    /// undone is done next, since the order stands.
    async fn promote_by_command(
        &self,
        template: &str,
        order: &Order,
        deadline: Instant,
        commands: &mut Vec<CommandRun>,
    ) -> Result<(), PromotionOutcome> {
        self.still_guarded(order).await?;
        if let Some(asked) = order.named {
            self.still_run_by(asked).await?;
        }
        let start = order.named.map(|start| start.to_string());
        let start: Vec<_> = start.iter().map(|s| ("PGFO_POSTMASTER_START", s.as_str())).collect();
        let promoted = async {
            let (run, end) = self.command("promote_command", template, None, &start, deadline).await;
            let grace = deadline.min(self.until(COMMAND_GRACE));
            let seen = end == CommandEnd::Exited(0) && self.await_promotion(grace).await;
            (run, end, seen)
        };
        let (mut run, end, seen) = tokio::select! {
            promoted = promoted => promoted,
            never = self.keep_replay_going(deadline) => match never {},
        };
        if end == CommandEnd::Exited(0) && !seen {
            warn!(self.logger, "{}", NO_PROMOTION);
            self.notes.borrow_mut().insert("promote_command", NO_PROMOTION.to_owned());
            run.output = format!("{NO_PROMOTION}. {}", run.output).trim_end().to_owned();
        }
        commands.push(run.clone());
        if seen {
            self.notes.borrow_mut().remove("promote_command");
        }
        if end != CommandEnd::Exited(0) {
            let said = run.output.trim();
            let said = if said.is_empty() { String::new() } else { format!(" ({said})") };
            let then = if was_not_run(&end) { COMMAND_NOT_RUN } else { COMMAND_FAILED };
            let note = format!("{}{said}: {then}", ended(&run));
            warn!(self.logger, "{}", note);
            self.notes.borrow_mut().insert("promote_command", note);
        }
        match end {
            CommandEnd::Exited(0) => Ok(()),
            // Nothing spoke against the promotion, and a mistake in the command would keep everybody from it.
            _ if was_not_run(&end) => Ok(()),
            CommandEnd::NotStarted(_) => Err(PromotionOutcome::Failed { why: ended(&run) }),
            CommandEnd::Exited(_) | CommandEnd::Signalled(_) | CommandEnd::TimedOut => {
                self.tell_own().await;
                Err(PromotionOutcome::Unknown { why: ended(&run) })
            }
        }
    }

    /// Whether PostgreSQL is out of recovery by now decides what becomes of a command that failed.
    async fn tell_own(&self) {
        let began = Instant::now();
        if let Ok(answer) = self.look(self.until(LOOK_TIMEOUT)).await {
            let took = Nanos(u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX));
            let (target, kind, report) =
                (self.config.me, ProbeKind::Heartbeat, ProbeReport::Answered(answer));
            self.observer
                .tell(Observation::ProbeCompleted { target, kind, report, took, stalled: Nanos(0) })
                .await;
        }
    }

    /// A command promotes whatever runs, so the daemon looks directly before that it is the postmaster that was
    /// asked for.
    async fn still_run_by(&self, asked: i64) -> Result<(), PromotionOutcome> {
        match self.look(self.until(LOOK_TIMEOUT)).await {
            Ok(a) if a.postmaster_started == asked => Ok(()),
            Ok(a) => Err(PromotionOutcome::Refused { asked, found: a.postmaster_started }),
            Err(why) => {
                Err(PromotionOutcome::Vetoed { why: format!("not seen before promote_command: {why}") })
            }
        }
    }

    /// Ends the sessions that replay waits for while a command promotes, as [`Session::promote`] does by itself.
    async fn keep_replay_going(&self, deadline: Instant) -> Infallible {
        loop {
            tokio::time::sleep(CONFLICT_GRACE).await;
            match self.session.lock().await.end_conflicts(deadline).await {
                Ok(ended) if ended.is_empty() => {}
                Ok(ended) => warn!(self.logger, "{}", HELD_UP; "sessions" => ended.len()),
                Err(why) => {
                    warn!(self.logger, "sessions that may hold up the promotion were not ended"; "why" => %why);
                }
            }
            match self.session.lock().await.end_question() {
                Ok(false) => {}
                Ok(true) => warn!(self.logger, "{}", ARCHIVE_SILENT),
                Err(why) => warn!(self.logger, "can't look for a question to the archive"; "why" => %why),
            }
        }
    }

    /// A command that succeeded said so; whether PostgreSQL left recovery is looked at.
    async fn await_promotion(&self, deadline: Instant) -> bool {
        self.await_answer(deadline, |a| (!a.in_recovery).then_some(())).await.is_some()
    }
}

/// Whether the shell found no such program, or none that it may run.
const fn was_not_run(end: &CommandEnd) -> bool {
    matches!(end, CommandEnd::Exited(126 | 127))
}

/// What PostgreSQL's own answer to the order means.
fn told(answer: Outcome<Promotion>, order: &Order) -> PromotionOutcome {
    match answer {
        Ok(Promotion::Promoted(done)) => PromotionOutcome::Promoted {
            timeline: done.timeline,
            // An unknown fork is before everything: nobody follows over it by mistake.
            switched_at: done.switch_lsn.unwrap_or_default(),
            system_id: done.system_id,
        },
        Ok(Promotion::OtherPostmaster { found }) => {
            PromotionOutcome::Refused { asked: order.named.unwrap_or_default(), found: found.0 }
        }
        Err(OperationError::Failed(why)) => PromotionOutcome::Failed { why },
        Err(OperationError::Unknown(why)) => PromotionOutcome::Unknown { why },
    }
}

/// Where PostgreSQL may have been promoted before, that it was not now is told as unknown, never as failed.
fn doubted(outcome: PromotionOutcome, since: &str) -> PromotionOutcome {
    let why = match outcome {
        PromotionOutcome::Failed { why } | PromotionOutcome::Vetoed { why } => why,
        PromotionOutcome::Refused { .. } => "another postmaster runs".to_owned(),
        known @ (PromotionOutcome::Promoted { .. } | PromotionOutcome::Unknown { .. }) => return known,
    };
    PromotionOutcome::Unknown { why: format!("{since}: {why}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_have_happened_before_is_never_told_as_failed() {
        let why = || "no".to_owned();
        let unknown = PromotionOutcome::Unknown { why: "ordered before: no".to_owned() };
        assert_eq!(doubted(PromotionOutcome::Failed { why: why() }, "ordered before"), unknown);
        assert_eq!(doubted(PromotionOutcome::Vetoed { why: why() }, "ordered before"), unknown);
        let refused = doubted(PromotionOutcome::Refused { asked: 1, found: 2 }, "ordered before");
        assert!(matches!(refused, PromotionOutcome::Unknown { .. }), "{refused:?}");
        assert_eq!(doubted(unknown.clone(), "again"), unknown);
    }
}
