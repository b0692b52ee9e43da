//! Schedules the comparison of this standby's data with the primary's, and reports the result. The core learns only the verdict.
//!
//! After each start of PostgreSQL, the files are compared before the member counts again. After a recovery, the pages of all files that
//! have changed lately follow at the full rate. Otherwise one pass over all pages is spread over half of `verify.period`.

pub(crate) mod calls;
mod known;
mod requested;
mod saved;

use crate::calls::Calls;
use crate::reports::Reports;
use crate::tasks::runner::{Context, Stored, Task};
use calls::PrimaryDaemon;
use known::Recheck;
use pgfo_actors::Observer;
use pgfo_api::verify::{DataReport, remedy};
use pgfo_core::MemberView;
use pgfo_events::{DataVerdict, MemberId, Observation, Term};
use pgfo_peer::unix_now;
use pgfo_system::finding::{Check, Finding};
use pgfo_verify::{Comparison, Impossible, Pass, Reading, Scope, Shared};
use requested::{Requested, Requests};
use saved::{Run, Saved};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const FILE_NAME: &str = "verification.json";
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// A shorter failure is not reported, because a restart or a failover causes one.
const UNKNOWN_AFTER: Duration = Duration::from_secs(3);
const RETRY_MIN: Duration = Duration::from_millis(200);
/// A small database is compared within minutes, after which the daemon is idle again.
const RATE_MIN: u64 = 256 << 10;
/// Smaller steps spend more time on sessions and calls than on pages.
const STEP_BYTES_MIN: u64 = 16 << 20;
/// The pause after a step lasts at least this many times as long as the step, so a busy disk slows the comparison down.
const REGULAR_PAUSE: u32 = 19;
const REPAIR_PAUSE: u32 = 3;
/// A new primary needs its processors and its disk to fill its buffers, so no pass over pages runs for this long.
const NEW_PRIMARY_PAUSE: Duration = Duration::from_secs(10);
const REPORTED_MAX: usize = 20;

/// What the task can do. A change interrupts its work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Situation {
    #[default]
    Unclear,
    Primary(Term),
    /// Another member is the primary, and the local PostgreSQL is stopped.
    Stopped,
    Standby {
        primary: MemberId,
        term: Term,
        started: i64,
        streams: bool,
    },
}

impl Situation {
    fn of(view: &MemberView) -> Self {
        let term = view.announced_term();
        match (view.primary(), view.answer()) {
            _ if view.is_unidentified() => Self::Unclear,
            (Some(primary), Some(answer)) if primary == view.me() && !answer.in_recovery => {
                Self::Primary(term)
            }
            (Some(primary), _) if primary == view.me() => Self::Unclear,
            (Some(primary), Some(answer)) if answer.in_recovery => {
                Self::Standby { primary, term, started: answer.postmaster_started, streams: answer.streaming }
            }
            (Some(_), None) if view.local.runs == Some(false) => Self::Stopped,
            _ => Self::Unclear,
        }
    }

    /// Returns whether this is the same run of a standby under the same primary, whether it streams or not.
    fn continues(self, before: Self) -> bool {
        let run = |situation| match situation {
            Self::Standby { term, started, .. } => Some((term, started)),
            Self::Unclear | Self::Primary(_) | Self::Stopped => None,
        };
        run(self).is_some() && run(self) == run(before)
    }

    async fn ended(self, mut view: watch::Receiver<MemberView>) {
        if view.wait_for(|view| Self::of(view) != self).await.is_err() {
            std::future::pending().await
        }
    }
}

/// Why the automatic steps fail.
struct Failure {
    since: Instant,
    why: anyhow::Error,
    is_reported: bool,
}

pub(crate) struct Verifier {
    calls: Calls,
    reports: Reports,
    observer: Observer,
    view: watch::Receiver<MemberView>,
    shared: Shared,
    file: Stored<Saved>,
    saved: Saved,
    situation: Situation,
    /// Whether the run of PostgreSQL has been identified in this situation.
    knows_run: bool,
    /// The comparison of the files, while the member does not count yet.
    files: Option<Pass>,
    rechecked: Option<Recheck>,
    /// When the next automatic step is due.
    due: Instant,
    /// The term of the last primary, and when the passes over pages may continue under it.
    term: Term,
    pages_due: Instant,
    failure: Option<Failure>,
    requests: Requests,
    requested: Option<Requested>,
}

impl Task for Verifier {
    const NAME: &'static str = "comparison of the data";
    /// A round includes the wait for replay, which may have hours of WAL to catch up with.
    const HANGS_AFTER: Duration = Duration::from_secs(24 * 3600);

    fn interval(&self) -> Duration {
        let due = self.requested.as_ref().map_or(self.due, |it| it.due.min(self.due));
        due.saturating_duration_since(Instant::now()).min(IDLE_INTERVAL)
    }

    async fn woken(&mut self) {
        tokio::select! {
            () = self.situation.ended(self.view.clone()) => {}
            () = self.requests.arrived() => {}
            () = self.await_news() => {}
            // A timer would add a millisecond to each step.
            () = tokio::task::yield_now(), if self.interval().is_zero() => {}
        }
    }

    fn failed(why: &str) -> Finding {
        Finding::new(
            Check::Upkeep,
            format!("the progress of the data's comparison is not saved: {why}"),
            "check the log directory's disk",
        )
        .hint_if(true)
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let situation = Situation::of(&context.view.borrow());
        let before = std::mem::replace(&mut self.situation, situation);
        let term = context.view.borrow().announced_term();
        if ![Term(0), term].contains(&std::mem::replace(&mut self.term, term)) {
            self.pages_due = Instant::now() + NEW_PRIMARY_PAUSE;
        }
        if situation != before {
            self.knows_run = false;
            self.rechecked = None;
            self.due = Instant::now();
            // The loss of the primary ends the stream, and must not lower the rank of a standby that could never be compared.
            self.failure.take_if(|failure| !(failure.why.is::<Impossible>() && situation.continues(before)));
            // The standbys' earlier passes have not compared them with this member.
            self.saved.overflowed_at = self.saved.overflowed_at.map(|_| unix_now());
        }
        self.report(context).await;
        tokio::select! {
            () = self.work(context) => {}
            () = situation.ended(context.view.clone()) => {}
        }
        self.report(context).await;
        self.file.save(&self.saved.stored()).await?;
        Ok(Vec::new())
    }
}

impl Verifier {
    /// Also serves the calls of the other members and of `pgfo verify`.
    pub(crate) fn new(context: &Context, calls: Calls, reports: Reports, observer: Observer) -> Self {
        let shared = Shared::default();
        calls::serve(&calls, context, shared.clone());
        let (file, saved) = Stored::load(context, FILE_NAME);
        Self {
            requests: Requests::serve(&calls),
            view: context.view.clone(),
            calls,
            reports,
            observer,
            shared,
            file,
            saved,
            situation: Situation::Unclear,
            knows_run: false,
            files: None,
            rechecked: None,
            due: Instant::now(),
            term: context.view.borrow().announced_term(),
            pages_due: Instant::now(),
            failure: None,
            requested: None,
        }
    }

    async fn work(&mut self, context: &Context) {
        if matches!(self.situation, Situation::Primary(_)) || self.knows_run && self.saved.is_checked {
            self.saved.note_good_standing(unix_now());
        }
        let resolved = self.resolved();
        self.saved.differences.retain(|it| !resolved.contains(&it.extent));
        if self.is_overflow_resolved() {
            self.saved.overflowed_at = None;
        }
        if Instant::now() >= self.due || self.is_recheck_due() {
            let outcome = match self.situation {
                Situation::Standby { term, started, streams: true, .. } => {
                    self.step(context, term, started).await
                }
                _ => Ok(IDLE_INTERVAL),
            };
            self.due = Instant::now() + outcome.unwrap_or_else(|why| self.fail(context, why));
        }
        self.step_requested(context).await;
    }

    /// Returns the pause before the next attempt.
    fn fail(&mut self, context: &Context, why: anyhow::Error) -> Duration {
        let (since, was_reported) =
            self.failure.take().map_or((self.due, false), |it| (it.since, it.is_reported));
        let is_lasting = why.is::<Impossible>();
        let is_reported = is_lasting || since.elapsed() >= UNKNOWN_AFTER;
        if is_reported && !was_reported {
            slog::info!(context.logger, "the data cannot be compared with the primary's at present"; "why" => format!("{why:#}"));
        }
        self.failure = Some(Failure { since, why, is_reported });
        if is_lasting { IDLE_INTERVAL } else { (since.elapsed() / 2).clamp(RETRY_MIN, IDLE_INTERVAL) }
    }

    fn comparison(&self, context: &Context, reading: Reading) -> anyhow::Result<Comparison<PrimaryDaemon>> {
        let primary = match self.situation {
            Situation::Standby { primary, streams: true, .. } => primary,
            Situation::Standby { .. } => anyhow::bail!("the standby does not stream"),
            Situation::Primary(_) => anyhow::bail!("it is the primary"),
            Situation::Stopped => anyhow::bail!("PostgreSQL is not running"),
            Situation::Unclear => anyhow::bail!("PostgreSQL does not respond as a standby of a primary"),
        };
        let (config, primary) = (context.config.borrow(), PrimaryDaemon::new(&self.calls, primary));
        let local = calls::local_instance(&config, &self.shared)?;
        Ok(Comparison { member: config.node.name.clone(), local, primary, reading })
    }

    /// Performs the most urgent step, and returns the pause before the next one.
    async fn step(&mut self, context: &Context, term: Term, started: i64) -> anyhow::Result<Duration> {
        let comparison = self.comparison(context, Reading::Direct)?;
        let now = unix_now();
        if !self.knows_run {
            let (state, origin) = (comparison.local.state().await?, comparison.local.origin().await?);
            if self.saved.note_run(
                Run { started, recovered_at: state.recovered_at, system_id: state.system_id, origin },
                now,
            ) {
                self.files = None;
            }
            self.knows_run = true;
            return Ok(Duration::ZERO);
        }
        if self.rechecked.is_none() || self.is_recheck_due() {
            self.recheck(context, &comparison, term).await?;
        }
        if Instant::now() < self.due {
            return Ok(self.due - Instant::now());
        }
        let settings = context.config.borrow().verify;
        let period = Duration::from_nanos(settings.period.0);
        let (pass, rate, pause) = if !self.saved.is_checked {
            (self.files.get_or_insert_with(|| Pass::new(Scope::Files, now)), u64::MAX, 0)
        } else if Instant::now() < self.pages_due {
            return Ok(self.pages_due - Instant::now());
        } else if let Some(pass) = self.saved.urgent_pass(now) {
            (pass, settings.rate_max.0, REPAIR_PAUSE)
        } else if let Some(pass) = self.saved.regular_pass(period, now).filter(|_| settings.background) {
            let needed = 2 * pass.measure(&comparison).await? / period.as_secs().max(1);
            (pass, needed.max(RATE_MIN).min(settings.rate_max.0), REGULAR_PAUSE)
        } else {
            self.failure = None;
            return Ok(IDLE_INTERVAL.min(period / 2));
        };
        let (began, done_before) = (Instant::now(), pass.done_bytes);
        let examined = pass.step(&comparison, step_bytes(rate)).await?;
        let (bytes, took, obstacle) =
            (pass.done_bytes - done_before, began.elapsed(), pass.obstacle().map(str::to_owned));
        self.note(context, &comparison, examined).await;
        let has_failed = self.failure.as_ref().is_some_and(|it| it.is_reported);
        if let Some(files) = self.files.take_if(|pass| pass.is_complete() || has_failed && obstacle.is_some())
        {
            self.saved.is_checked = true;
            // That pass compares the files too, and a few that cannot be judged do not keep it from the others.
            if !files.is_complete() {
                self.saved.repair.get_or_insert_with(|| Pass::new(Scope::ChangedSince(now), now));
            }
        }
        if self.saved.finish_passes(unix_now()) {
            slog::info!(context.logger, "compared all data with the primary's"; "differences" => self.saved.differences.len());
        }
        if let Some(why) = obstacle {
            anyhow::bail!(why);
        }
        self.failure = None;
        Ok(pause_for_rate(bytes, rate, took).max((took * pause).min(IDLE_INTERVAL).min(period / 10)))
    }

    /// Publishes the state to the other members, the status and the core.
    async fn report(&mut self, context: &Context) {
        let (saved, me) = (&self.saved, context.config.borrow().node.name.clone());
        let pass = saved.repair.as_ref().or(saved.regular.as_ref()).filter(|it| it.total_bytes > 0);
        let report = DataReport {
            compared_at: saved.compared_at,
            percent: pass.map(|it| (it.done_bytes / it.total_bytes.div_ceil(100)).min(99) as u8),
            unknown_because: self
                .failure
                .as_ref()
                .filter(|it| it.is_reported)
                .map(|it| format!("{:#}", it.why)),
            differences: saved.differences.iter().take(REPORTED_MAX).cloned().collect(),
            cleared: self
                .rechecked
                .as_ref()
                .filter(|it| !it.cleared.is_empty())
                .map(|it| (it.term.0, it.cleared.clone())),
        };
        self.reports.publish(|it| &mut it.data, report);
        let may_be_wrong =
            saved.overflowed_at.is_some() || saved.differences.iter().any(|it| it.may_be_fault_of(&me));
        let is_primary = matches!(self.situation, Situation::Primary(_));
        context.findings.set(
            "differences of the data",
            finding(saved, &me, is_primary).filter(|_| may_be_wrong || !is_primary).into_iter().collect(),
        );
        let known = context.view.borrow().data_verdict(context.view.borrow().me());
        // A member that can never be compared would otherwise always rank last.
        let is_unsupported = self.failure.as_ref().is_some_and(|it| it.why.is::<Impossible>());
        let verdict = match self.situation {
            _ if may_be_wrong => DataVerdict::Differs,
            Situation::Unclear => known.min(DataVerdict::Unchecked),
            Situation::Primary(_) => DataVerdict::Unrefuted,
            Situation::Standby { started, .. } if is_unsupported || saved.is_checked_in(started) => {
                DataVerdict::Unrefuted
            }
            Situation::Standby { .. } | Situation::Stopped => DataVerdict::Unchecked,
        };
        if verdict != known {
            self.observer.report(Observation::DataCompared { verdict }).await;
        }
    }
}

/// Returns the size of a step, which is at most what the rate allows in a minute.
fn step_bytes(bytes_per_second: u64) -> u64 {
    bytes_per_second.saturating_mul(2).max(STEP_BYTES_MIN).min(bytes_per_second.saturating_mul(60))
}

/// Returns the pause with which a step of this length keeps to a rate.
fn pause_for_rate(bytes: u64, bytes_per_second: u64, took: Duration) -> Duration {
    Duration::from_secs_f64(bytes as f64 / bytes_per_second.max(1) as f64).saturating_sub(took)
}

fn finding(saved: &Saved, me: &str, is_primary: bool) -> Option<Finding> {
    let Some((first, others)) = saved.differences.split_first() else {
        let what = "this member had more differences than pgfo records, and its data has not been compared completely since";
        return saved.overflowed_at.map(|_| Finding::new(Check::DataDiffers, what, "run `pgfo verify`"));
    };
    let more = if others.is_empty() {
        String::new()
    } else {
        format!("; `pgfo verify` lists {} more", others.len())
    };
    let origins: String = saved.origins.iter().map(|origin| format!("; {origin}")).collect();
    let what = format!(
        "the data of {} differs from that of {} in {first}{more}{origins}",
        first.standby, first.primary
    );
    let order = if is_primary {
        format!("; {me} is the primary now, so switch over before you rebuild it")
    } else {
        String::new()
    };
    Some(Finding::new(Check::DataDiffers, what, remedy(me, &saved.differences) + &order))
}
