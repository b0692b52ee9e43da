//! The task that applies what is due, runs each job as a command, and records its result.

use super::changes;
use super::due::{Situation, Standing, arguments};
use super::store::PlanStore;
use crate::handle::Daemon;
use crate::reports::Reports;
use crate::tasks::runner::{Context, Task};
use pgfo_api::operation::ClaimState;
use pgfo_api::plans::JobSeen;
use pgfo_api::status::{Member, StatusReport};
use pgfo_config::{Config, JobAction, JobState, Plans};
use pgfo_core::MemberView;
use pgfo_peer::unix_now;
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding};
use pgfo_system::program::{Limit, Run as _};
use slog::{info, warn};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The interval while work is planned. Otherwise only a change of the plans or of the primary starts a round.
const INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(3600);
/// A job that is due later than this needs no rounds yet.
const NEAR_S: i64 = 60;
const RESULT_CHARS_MAX: usize = 600;

pub(crate) struct Planner {
    store: PlanStore,
    api: Daemon,
    reports: Reports,
    /// The configuration file.
    path: PathBuf,
    was_primary: bool,
    /// Whether this member has read the plans of a quorum since it became the primary.
    has_read: bool,
    sound_since: BTreeMap<String, Instant>,
    running: Option<(u32, JoinHandle<JobState>)>,
    /// A result that a quorum has not stored yet.
    ended: Option<(u32, JobState)>,
    interval: Duration,
}

fn is_primary(view: &MemberView) -> bool {
    view.primary() == Some(view.me()) && view.is_writable()
}

impl Planner {
    /// Also accepts the operators' changes.
    pub(crate) fn new(store: PlanStore, api: Daemon, reports: Reports, path: PathBuf) -> Self {
        changes::serve(&store, &reports);
        let (sound_since, running, ended) = Default::default();
        Self {
            store,
            api,
            reports,
            path,
            was_primary: false,
            has_read: false,
            sound_since,
            running,
            ended,
            interval: INTERVAL,
        }
    }

    /// Stores the result of this member's job. A job that the previous daemon has begun has no known result.
    async fn record_result(&mut self, context: &Context, me: &str) -> anyhow::Result<()> {
        if let Some((id, job)) = self.running.take_if(|(_, job)| job.is_finished()) {
            self.ended = Some((id, job.await?));
        }
        if self.running.is_none() && self.ended.is_none() {
            let why = format!(
                "no quorum confirmed the start of the job, or the daemon of {me} was interrupted, so the result is unknown"
            );
            let (own, config) = (JobState::Running { on: me.to_owned() }, context.config.borrow());
            let orphan = config.overrides.plans.jobs().find(|(_, job)| job.state == own);
            self.ended = orphan.map(|(id, _)| (id, JobState::Skipped { why, at: unix_now() }));
        }
        if let Some((id, state)) = self.ended.clone() {
            self.change(context, |plans| plans.set_state(id, state)).await?;
            self.ended = None;
        }
        Ok(())
    }

    /// Changes the plans on a quorum, and logs the differences.
    async fn change<T>(&self, context: &Context, edit: impl FnOnce(&mut Plans) -> T) -> anyhow::Result<T> {
        let edit = |plans: &mut Plans| Ok((plans.clone(), edit(plans), plans.clone()));
        let (before, result, after) =
            self.store.change(edit).await.map_err(|why| anyhow::Error::msg(why.message))?;
        for (member, _) in before.maintenance().filter(|(member, _)| after.maintenance_of(member).is_none()) {
            info!(context.logger, "the maintenance of a member is over"; "member" => member);
        }
        for (id, job) in after.jobs().filter(|(id, job)| before.job(*id) != Some(job)) {
            match job.state {
                JobState::Skipped { .. } => warn!(context.logger, "{}", JobSeen::of(id, job)),
                _ => info!(context.logger, "{}", JobSeen::of(id, job)),
            }
        }
        Ok(result)
    }

    fn situation(&mut self, config: &Config) -> Situation {
        let (status, failover) = (self.api.status(), &config.failover);
        let mut members = BTreeMap::new();
        for member in &status.members {
            let name = member.name.clone();
            let since = self.sound_since.remove(&name).unwrap_or_else(Instant::now);
            let since = is_sound(&status, member).then_some(since);
            self.sound_since.extend(since.map(|since| (name.clone(), since)));
            let boot = config
                .membership
                .id_of(&name)
                .and_then(|id| Some(self.reports.of(id).boot.get()?.to_string()));
            let sound_for_s = since.map(|since| since.elapsed().as_secs().cast_signed());
            members.insert(name, Standing { is_reachable: member.able.is_some(), sound_for_s, boot });
        }
        Situation {
            now: unix_now(),
            members,
            preferred: failover.preferred_primary.clone().zip(failover.return_window),
            return_after_s: failover.return_after.as_millis().div_ceil(1000).cast_signed(),
            is_busy: status.paused.is_some()
                || status.operation.is_some_and(|it| it.state != ClaimState::KeepsData),
            term: status.term,
            primary: status.member,
        }
    }

    fn start(&mut self, id: u32, action: &JobAction) {
        let (arguments, path) = (arguments(action), self.path.clone());
        let running = blocking(move || {
            // An upgrade of the package may have replaced the program's file.
            let mut command = Command::new("/proc/self/exe");
            // A process whose working directory is the data directory would count as a PostgreSQL process.
            command
                .args(arguments)
                .env("PGFO_CONFIG", path)
                .env_remove("JOURNAL_STREAM")
                .current_dir("/")
                .run(Limit::Delegated)
        });
        let ending = async {
            let skipped = |why| JobState::Skipped { why, at: unix_now() };
            match running.await {
                Ok(output) if output.status.success() => JobState::Done { result: result_of(&output.stdout) },
                Ok(output) => skipped(last_lines(&[output.stdout, output.stderr].concat())),
                Err(why) => skipped(format!("could not run pgfo: {why:#}")),
            }
        };
        self.running = Some((id, actix::spawn(ending)));
    }
}

/// Returns whether a member takes part, and no fault is about it.
fn is_sound(status: &StatusReport, member: &Member) -> bool {
    let has_fault = status.faults.iter().flat_map(|fault| fault.members()).any(|name| *name == member.name);
    status.participation(&member.name).is_ok() && !has_fault
}

/// Returns the output of a successful command without its checks, which are indented.
fn result_of(output: &[u8]) -> String {
    let lines = output.split_inclusive(|byte| *byte == b'\n').filter(|line| !line.starts_with(b" "));
    last_lines(&Vec::from_iter(lines).concat())
}

/// Returns the end of a command's output as one line.
fn last_lines(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let lines = text
        .lines()
        .map(|line| Vec::from_iter(line.split_whitespace()).join(" "))
        .filter(|line| !line.is_empty());
    let all = pgfo_events::printable(Vec::from_iter(lines).join("; "));
    all.chars().skip(all.chars().count().saturating_sub(RESULT_CHARS_MAX)).collect()
}

impl Task for Planner {
    const NAME: &'static str = "planned work";

    fn interval(&self) -> Duration {
        self.interval
    }

    async fn woken(&mut self) {
        let was_primary = self.was_primary;
        if self.store.view.wait_for(|view| is_primary(view) != was_primary).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    fn failed(why: &str) -> Finding {
        Finding::new(
            Check::Schedule,
            format!("the planned work does not advance: {why}"),
            "bring the unreachable members back",
        )
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        self.was_primary = is_primary(&context.view.borrow());
        self.interval = INTERVAL;
        let me = context.config.borrow().node.name.clone();
        self.record_result(context, &me).await?;
        if !self.was_primary {
            self.has_read = false;
            self.sound_since.clear();
            self.interval = if self.running.is_some() { INTERVAL } else { IDLE_INTERVAL };
            return Ok(Vec::new());
        }
        // Perhaps only a witness knows the last change, and it passes nothing on. Without a quorum, the status has other faults.
        self.has_read = self.has_read || self.change(context, |_| ()).await.is_ok();
        let config = context.config.borrow().clone();
        let (known, situation) = (&config.overrides.plans, self.situation(&config));
        let mut advanced = known.clone();
        situation.advance(&mut advanced);
        if advanced != *known {
            if let Some((id, action)) = self.change(context, |plans| situation.advance(plans)).await? {
                self.start(id, &action);
            }
            return Ok(Vec::new());
        }
        let is_away = situation.preferred.is_some_and(|(preferred, _)| preferred != me);
        if self.has_read && !is_away && known.maintenance().next().is_none() {
            let next =
                known.jobs().filter(|(_, job)| job.is_open()).map(|(_, job)| job.at - situation.now).min();
            // The system clock may be adjusted during a pause.
            self.interval =
                next.map_or(IDLE_INTERVAL, |left| if left > NEAR_S { INTERVAL * 30 } else { INTERVAL });
        }
        if self.interval > INTERVAL {
            self.sound_since.clear();
        }
        Ok(Vec::new())
    }
}
