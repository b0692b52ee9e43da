//! Prepares and requests a switchover, and waits for a commit on the new primary.

use super::call::call;
use super::commit_check::{Writable, await_commit};
use super::request::{Submission, submit};
use super::shutdown::{self, ShowProgress, ShutdownEnd, Unprepared};
use super::status;
use pgfo_api::call::CallError;
use pgfo_api::shutdown::{ShutdownProgress, ShutdownStep};
use pgfo_api::status::bytes;
use pgfo_api::switchover::{Answer, Check, ListUnlogged, OUTAGE_CHECK, POOLER_CHECK, UNLOGGED_CHECK};
use pgfo_api::warmth::{CACHE_CHECK, WarmUp, WarmedUp};
use pgfo_config::Config;
use pgfo_core::Nanos;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::control::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Without a timeout, the promotion gets this time and three times the estimated outage.
const PROMOTION_MAX: Duration = Duration::from_secs(60);
/// A longer outage is shown as a warning.
const OUTAGE_QUICK_MS: u64 = 5_000;
/// Without a timeout, the successor gets this time to load the primary's hot blocks.
const WARMING_MAX: Duration = Duration::from_secs(300);
const WARMING_REPLY_MAX: Duration = Duration::from_secs(15);
/// The timeout for the primary's search for unlogged tables.
const UNLOGGED_WITHIN: Duration = Duration::from_secs(15);

pub struct Request {
    /// The successor, unless the daemon is to choose it.
    pub to: Option<String>,
    /// How long to wait for open transactions.
    pub drain: Nanos,
    /// The limit on all other steps together. Otherwise the checkpoints run for as long as they make progress.
    pub timeout: Option<Nanos>,
    pub dry_run: bool,
    /// Whether the command runs the checkpoints, which yields the estimate of the outage. Otherwise only the switchover itself runs them.
    pub estimates: bool,
    /// Whether the operator accepts that unlogged tables lose their rows.
    pub discards_unlogged: bool,
    /// Whether the operator accepts a successor whose data differs (G8).
    pub accepts_difference: bool,
    pub show: ShowProgress,
}

impl Default for Request {
    fn default() -> Self {
        let (drain, show) = (Nanos::from_millis(10_000), Arc::new(|_: Option<&_>| {}));
        Self {
            to: None,
            drain,
            timeout: None,
            dry_run: false,
            estimates: true,
            discards_unlogged: false,
            accepts_difference: false,
            show,
        }
    }
}

/// A switchover that the daemon has checked.
pub struct Switchover<'a> {
    pub answer: Answer,
    config: &'a Config,
    submission: Submission<'a>,
    show: ShowProgress,
}

/// How a switchover has ended.
pub struct Outcome {
    pub seen: Result<Writable, Refusal>,
    pub took: Duration,
    /// How the former primary was shut down, if the switchover has succeeded.
    pub shutdown: Option<ShutdownEnd>,
}

impl<'a> Switchover<'a> {
    /// The checks run before the checkpoints, so that a refusal comes at once, and again after them.
    pub fn request(config: &'a Config, request: Request) -> Result<Self, Refusal> {
        let Request { to, drain, timeout, dry_run, estimates, discards_unlogged, accepts_difference, show } =
            request;
        let (begun, limit) = (Instant::now(), timeout.map(|it| Duration::from_nanos(it.0)));
        let submitted = |dry_run, timeout: Duration| {
            let command = Command::Switchover {
                to: to.clone(),
                drain_ms: drain.as_millis(),
                dry_run,
                accepts_difference,
            };
            let (answer, submission) = submit(config, command, Duration::from_nanos(drain.0) + timeout)?;
            Ok::<_, Refusal>(Self { answer, config, submission, show: Arc::clone(&show) })
        };
        let send = |dry_run: bool, timeout| {
            if !discards_unlogged && (dry_run || may_have_unlogged_rows(config)?) {
                let mut checked = submitted(true, timeout)?;
                let note = checked.answer.checks.iter_mut().find(|it| is_about_unlogged_rows(it));
                let is_refused = note.is_some();
                if let Some(note) = note {
                    *note = Check::forbids(
                        UNLOGGED_CHECK,
                        format!("{}; --discard-unlogged accepts the loss", note.says),
                    );
                }
                if dry_run || is_refused {
                    return Ok(checked);
                }
            }
            submitted(dry_run, timeout)
        };
        let mut this = send(dry_run || estimates, limit.unwrap_or(PROMOTION_MAX))?;
        let is_final = |check: &Check| check.forbids && (dry_run || check.check != POOLER_CHECK);
        if !estimates || this.answer.checks.iter().any(is_final) {
            return Ok(this);
        }
        let left = || limit.map(|limit| limit.saturating_sub(begun.elapsed()));
        let warming_max = left().map_or(WARMING_MAX, |left| left / 2);
        let cache =
            this.answer.to.as_ref().map(|to| warm(config, to, !dry_run, warming_max, &show)).transpose()?;
        let prepared = shutdown::prepare(config, &this.answer.primary, left(), &show)?;
        let outage_ms = prepared.as_ref().ok().map(|it| it.switchover_ms);
        let check = match prepared {
            Ok(estimate) => {
                let text = shutdown::describe_outage(&estimate, estimate.switchover_ms);
                match estimate.switchover_ms > OUTAGE_QUICK_MS {
                    true => {
                        Check::note(OUTAGE_CHECK, format!("{text}; a lighter write load would shorten that"))
                    }
                    false => Check::fine(OUTAGE_CHECK, text),
                }
            }
            Err(Unprepared::Skipped(why)) => {
                Check::note(OUTAGE_CHECK, format!("the outage is unknown: {why}"))
            }
            Err(Unprepared::Interrupted(why)) => {
                return Err(overtaken(&format!(
                    "PostgreSQL on {} has failed during its checkpoint ({why})",
                    this.answer.primary
                )));
            }
            Err(Unprepared::Stalled(why)) => Check::forbids(
                OUTAGE_CHECK,
                format!("{why}, so the shutdown would hang: check the primary's disks and its log"),
            ),
        };
        if !dry_run && !check.forbids {
            let primary = &this.answer.primary;
            if status(config)?.primary.as_ref() != Some(primary) {
                return Err(overtaken(&format!(
                    "{primary} has ceased to be the primary during its checkpoints"
                )));
            }
            let expected = Duration::from_millis(outage_ms.unwrap_or(0));
            this = send(false, left().unwrap_or(PROMOTION_MAX + 3 * expected))?;
        }
        this.answer.checks.extend(cache.flatten().into_iter().chain([check]));
        this.answer.outage_ms = outage_ms;
        Ok(this)
    }

    /// Returns the refusal with all checks that forbid the switchover, if there is one.
    pub fn refusal(&self) -> Option<Refusal> {
        let reasons = self.answer.checks.iter().filter(|it| it.forbids).map(|it| it.says.as_str());
        self.is_forbidden().then(|| Refusal::refused(Vec::from_iter(reasons).join("; ")))
    }

    pub fn is_forbidden(&self) -> bool {
        self.answer.checks.iter().any(|check| check.forbids)
    }

    /// Waits for the end. Returns `None` if the switchover has not begun.
    pub fn outcome(&self) -> Option<Outcome> {
        if !self.answer.begins || self.answer.to.is_none() {
            return None;
        }
        let (begun, former) = (Instant::now(), &self.answer.primary);
        let promoted = shutdown::follow(self.config, former, &self.show, || self.submission.outcome());
        let seen = promoted.and_then(|it| await_commit(self.config, it, self.submission.until));
        let took = begun.elapsed();
        let shutdown = seen.is_ok().then(|| shutdown::end(self.config, former));
        Some(Outcome { seen, took, shutdown })
    }
}

/// Measures how warm the successor is, and with `reads` first loads what it lacks. A cold cache prevents no switchover.
fn warm(
    config: &Config,
    to: &str,
    reads: bool,
    limit: Duration,
    show: &ShowProgress,
) -> Result<Option<Check>, Refusal> {
    let (begun, mut request) = (Instant::now(), WarmUp { continues: false, reads });
    let check = loop {
        match call(config, to, &request, WARMING_REPLY_MAX)? {
            Ok(WarmedUp::Off) | Err(CallError::Unsupported) => break None,
            Ok(WarmedUp::Done(warmth)) if warmth.unfitting_bytes > 0 => {
                break Some(Check::note(CACHE_CHECK, warmth.sentence(to)));
            }
            Ok(WarmedUp::Done(warmth)) => break Some(Check::fine(CACHE_CHECK, warmth.sentence(to))),
            Ok(WarmedUp::Running(warmth)) if begun.elapsed() < limit => show(Some(&ShutdownProgress {
                member: to.to_owned(),
                step: ShutdownStep::Warming,
                elapsed_s: begun.elapsed().as_secs(),
                done_bytes: Some(warmth.warm_bytes),
                left_s: None,
            })),
            Ok(WarmedUp::Running(warmth)) => {
                let text = format!(
                    "{to} has only reached {} of the primary's hot data in time",
                    bytes(warmth.warm_bytes)
                );
                break Some(Check::note(CACHE_CHECK, text));
            }
            Err(why) => {
                break Some(Check::note(
                    CACHE_CHECK,
                    format!("it is unknown how warm the cache of {to} is: {why}"),
                ));
            }
        }
        request.continues = true;
    };
    show(None);
    Ok(check)
}

/// A refusal would promise that nothing has changed.
fn overtaken(what: &str) -> Refusal {
    let why = format!(
        "{what}, so no switchover was requested, but a failover may be in progress; see `pgfo status`"
    );
    Refusal { exit: Exit::Unknown, why }
}

/// Returns whether a check says that a switchover would, or might, empty an unlogged table that has rows.
pub(crate) fn is_about_unlogged_rows(check: &Check) -> bool {
    check.check == UNLOGGED_CHECK && check.note
}

/// This question costs much less than all checks.
fn may_have_unlogged_rows(config: &Config) -> Result<bool, Refusal> {
    let Some(primary) = status(config)?.primary else { return Ok(true) };
    Ok(
        !matches!(call(config, &primary, &ListUnlogged {}, UNLOGGED_WITHIN), Ok(Ok(found)) if found.is_empty()),
    )
}
