//! Keeps the primary's hot blocks in the page cache of the standby that a failover would promote. No failover waits for this task.

use crate::calls::Calls;
use crate::health::readiness::of_findings;
use crate::reports::Reports;
use crate::tasks::runner::{Context, Task};
use crate::verification::calls::local_instance;
use anyhow::Context as _;
use pgfo_api::call::{Access, Call, CallError};
use pgfo_api::status::{REPLAY_BACKLOG_LARGE, Warmth};
use pgfo_api::warmth::{WarmUp, WarmedUp};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_core::instances::postgres_of;
use pgfo_events::MemberId;
use pgfo_operator::{PlannedWork, forecast};
use pgfo_system::control::ControlError;
use pgfo_system::finding::{Check, Finding};
use pgfo_verify::{Encoded, HotBlockSource, Shared, Warming};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pauses of a member that is not the successor, after a pass that had to read, and after one that had not.
const WAITING_INTERVAL: Duration = Duration::from_secs(5);
const BUSY_INTERVAL: Duration = Duration::from_secs(15);
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The pause is at least this multiple of the time that the primary has spent on a pass.
const PRIMARY_SHARE: u32 = 100;
const REPLY_MAX: Duration = Duration::from_secs(30);
/// How long one call of a switchover works.
const SLICE: Duration = Duration::from_secs(1);

/// Asks the primary which blocks it has in memory.
#[derive(Serialize, Deserialize)]
struct ListHotBlocks(Encoded);

impl Call for ListHotBlocks {
    const NAME: &'static str = "list-hot-blocks";
    const ACCESS: Access = Access::DataMembers;
    type Reply = Encoded;
}

pub(crate) struct Warmer {
    calls: Calls,
    reports: Reports,
    interval: Duration,
}

fn failed(why: &anyhow::Error) -> ControlError {
    ControlError::new("failed", format!("{why:#}"), "see the status of that member")
}

fn warmth(pass: &Warming) -> Warmth {
    Warmth { hot_bytes: pass.hot_bytes, warm_bytes: pass.warm_bytes, unfitting_bytes: pass.unfitting_bytes }
}

fn new_pass(config: &Config) -> anyhow::Result<Warming> {
    Ok(Warming::new(
        config.postgres.as_ref().context("the member has no PostgreSQL")?.data_directory.clone(),
    )?)
}

/// Compares the next part of the primary's hot blocks. Returns false if there is none.
async fn compare_next(
    pass: &mut Warming,
    calls: &Calls,
    primary: MemberId,
    reads: bool,
) -> anyhow::Result<bool> {
    let Some(question) = pass.question()? else { return Ok(false) };
    pass.compare(&calls.ask(primary, &ListHotBlocks(question), REPLY_MAX).await?, reads).await?;
    Ok(true)
}

/// Returns the primary, unless this standby needs its disk for its replay or for an election.
fn followed_primary(view: &MemberView) -> Option<MemberId> {
    let own =
        postgres_of(view, view.me()).filter(|own| own.streaming && !view.primary_status.verdict.is_down())?;
    let backlog = crate::health::replay::backlog(&own).unwrap_or(0);
    view.primary().filter(|primary| view.reaches(*primary) && backlog <= REPLAY_BACKLOG_LARGE)
}

/// A cluster that would not fail over can still switch over.
fn is_successor(view: &MemberView) -> bool {
    let elected = forecast(view, &of_findings(view), &PlannedWork::default()).ok();
    elected.or_else(|| view.successor_for(None).ok()) == Some(view.me())
}

impl Warmer {
    /// Also serves the other standbys while this member is the primary, and the switchovers to this member.
    pub(crate) fn new(context: &Context, calls: Calls, reports: Reports) -> Self {
        let (config, source, shared) =
            (context.config.clone(), Rc::new(HotBlockSource::default()), Shared::default());
        calls.serve(move |_, ListHotBlocks(question)| {
            let (instance, source) = (local_instance(&config.borrow(), &shared), Rc::clone(&source));
            async move { async { source.answer(&instance?, &question).await }.await.map_err(|why| failed(&why)) }
        });
        let (config, view, asking) = (context.config.clone(), context.view.clone(), calls.clone());
        let unfinished = Rc::new(Cell::new(None::<Warming>));
        calls.serve(move |_, WarmUp { continues, reads }| {
            let (config, primary) = (config.borrow().clone(), view.borrow().primary());
            let (calls, unfinished, until) = (asking.clone(), Rc::clone(&unfinished), Instant::now() + SLICE);
            let working = async move {
                if !config.failover.warm {
                    return Ok(WarmedUp::Off);
                }
                let primary = primary.context("there is no primary")?;
                let mut pass = match unfinished.take() {
                    Some(pass) if continues => pass,
                    _ => new_pass(&config)?,
                };
                while Instant::now() < until {
                    if pass.read(u64::MAX).await? == 0
                        && !compare_next(&mut pass, &calls, primary, reads).await?
                    {
                        return Ok(WarmedUp::Done(warmth(&pass)));
                    }
                }
                let so_far = warmth(&pass);
                unfinished.set(Some(pass));
                Ok(WarmedUp::Running(so_far))
            };
            async {
                match working.await {
                    Err(why) if is_unsupported(&why) => Ok(WarmedUp::Off),
                    done => done.map_err(|why| failed(&why)),
                }
            }
        });
        Self { calls, reports, interval: WAITING_INTERVAL }
    }

    /// Runs a pass within the rate limit. Returns `None` if it had to end early.
    async fn pass(&mut self, context: &Context) -> anyhow::Result<Option<Warming>> {
        let mut pass = new_pass(&context.config.borrow())?;
        let (mut listing, mut has_read) = (Duration::ZERO, false);
        loop {
            let (failover, began) = (context.config.borrow().failover.clone(), Instant::now());
            let primary = followed_primary(&context.view.borrow());
            let (Some(primary), true) = (primary, failover.warm) else { return Ok(None) };
            let rate = failover.warm_rate_max.0;
            let bytes = pass.read(rate / 4).await?;
            if bytes > 0 {
                has_read = true;
                // The disk stays free for at least half of the time.
                let due = Duration::from_micros(bytes * 1_000_000 / rate);
                sleep(due.saturating_sub(began.elapsed()).max(began.elapsed())).await;
            } else if compare_next(&mut pass, &self.calls, primary, true).await? {
                listing += began.elapsed();
            } else {
                self.interval =
                    (if has_read { BUSY_INTERVAL } else { IDLE_INTERVAL }).max(listing * PRIMARY_SHARE);
                return Ok(Some(pass));
            }
        }
    }
}

/// The primary's release may be older.
fn is_unsupported(error: &anyhow::Error) -> bool {
    error.downcast_ref() == Some(&CallError::Unsupported)
}

impl Task for Warmer {
    const NAME: &'static str = "warming of the cache";
    const REPORTED_AFTER: Duration = Duration::from_secs(120);
    /// A pass lasts as long as its rate limit requires.
    const HANGS_AFTER: Duration = Duration::from_secs(24 * 3600);
    const RETRY_MAX: Duration = IDLE_INTERVAL;

    fn interval(&self) -> Duration {
        self.interval
    }

    fn failed(why: &str) -> Finding {
        let what = format!("this standby cannot load the primary's hot blocks: {why}");
        Finding::new(Check::Warming, what, "correct that, or run `pgfo set failover.warm=false`")
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        self.interval = WAITING_INTERVAL;
        if !context.config.borrow().failover.warm || !is_successor(&context.view.borrow()) {
            self.reports.publish(|own| &mut own.warmth, None);
            return Ok(Vec::new());
        }
        let pass = match self.pass(context).await {
            Err(why) if is_unsupported(&why) => None,
            pass => pass?,
        };
        let Some(pass) = pass else { return Ok(Vec::new()) };
        self.reports.publish(|own| &mut own.warmth, Some(warmth(&pass)));
        let what = "the primary's data exceeds half of its memory, so this standby may miss hot blocks that are only in shared_buffers";
        let remedy =
            "run `CREATE EXTENSION pg_buffercache` on the primary, in the database of postgres.conninfo";
        Ok(Vec::from_iter(pass.may_miss_shared_buffers().then(|| Finding::new(Check::Warming, what, remedy))))
    }
}
