//! Stores this member's order of `pgfo restore`, `pgfo follow` or `pgfo release`, and has it pursued. The work runs as a process of its
//! own, which outlives the daemon and is started again after an interruption. This module makes no decisions.

use super::following::{self, Follower};
use super::runner::{Context, Task};
use crate::calls::Calls;
use crate::calls::permission::require_accepted;
use crate::claims::Claims;
use anyhow::Context as _;
use pgfo_api::operation::{Claim, ClaimState, Operation};
use pgfo_api::restore::{
    CheckSourceEnd, Following, GiveOrder, Goal, InspectRestore, Order, PrepareRestore, Prepared, Purpose,
    Standing, Work,
};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_host::credential_files::off_thread;
use pgfo_host::restore;
use pgfo_postgres::rejoin::{
    RejoinState, Takeover, lack_of_room, own_restore_command, own_setting, rejoin_state,
};
use pgfo_system::control::ControlError;
use pgfo_system::finding::{Check, Finding};
use std::cell::RefCell;
use std::path::PathBuf;
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::sync::Notify;

const INTERVAL: Duration = Duration::from_secs(1);
/// Without an order, only a call has anything new.
const IDLE_INTERVAL: Duration = Duration::from_secs(3600);

pub(crate) struct RestoreTask {
    path: PathBuf,
    calls: Calls,
    claims: Claims,
    board: Rc<Board>,
    has_order: bool,
    /// The process that this daemon has started last, with its attempt.
    worker: Option<(u64, Child)>,
    follower: Follower,
}

/// What the task and the handlers of the calls share.
#[derive(Default)]
struct Board {
    ordered: Notify,
    following: RefCell<Option<Following>>,
}

fn refusal(why: &anyhow::Error) -> ControlError {
    ControlError::new("restore", format!("{why:#}"), "see restore.md")
}

async fn or_refuse<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> Result<T, ControlError> {
    off_thread(work).await.map_err(|why| refusal(&why))
}

impl RestoreTask {
    /// Creates the task, and registers the handlers of the calls.
    pub(crate) fn new(context: &Context, path: PathBuf, calls: Calls, claims: Claims) -> Self {
        let (board, me) = (Rc::<Board>::default(), context.view.borrow().me());
        let (configured, shared, own_claims) = (context.config.clone(), Rc::clone(&board), claims.clone());
        calls.serve(move |from, GiveOrder { order }| {
            let (config, board, claims) =
                (configured.borrow().clone(), Rc::clone(&shared), own_claims.clone());
            async move {
                let claim = order.as_ref().map(|it| claim(&config, it, None, "starting"));
                or_refuse(move || accept(&config, order.as_ref(), from == me)).await?;
                claims.note_restore(claim);
                board.ordered.notify_one();
                Ok(())
            }
        });
        let (configured, shared, view) = (context.config.clone(), Rc::clone(&board), context.view.clone());
        calls.serve(move |_, InspectRestore {}| {
            let (config, following) = (configured.borrow().clone(), shared.following.borrow().clone());
            let replaced_in = replaced_in(&view.borrow());
            or_refuse(move || {
                let standing = standing(&config)?;
                let is_adopted = standing.order.as_ref().is_some_and(|order| replaced_in > order.term);
                Ok(Standing { following, is_adopted, ..standing })
            })
        });
        let configured = context.config.clone();
        calls.serve(move |from, call: PrepareRestore| {
            let config = configured.borrow().clone();
            or_refuse(move || prepare(&config, &call, from == me))
        });
        let (configured, shared) = (context.config.clone(), Rc::clone(&board));
        calls.serve(move |_, CheckSourceEnd {}| {
            let config = configured.borrow().clone();
            let known_end = shared.following.borrow().as_ref().and_then(|it| it.source_end);
            async move { following::doubt_about_end(config, known_end).await.map_err(|why| refusal(&why)) }
        });
        Self { path, calls, claims, board, has_order: true, worker: None, follower: Follower::default() }
    }

    /// Starts the work on an attempt, unless a process is already at it.
    async fn keep_working(&mut self, config: &Config, order: &Order, has_begun: bool) -> anyhow::Result<()> {
        let lock = restore::lock_file(config);
        let is_own = match &mut self.worker {
            Some((attempt, child)) => *attempt == order.attempt && child.try_wait()?.is_none(),
            None => false,
        };
        // An earlier daemon may have started the worker.
        if is_own || has_begun && off_thread(move || Ok(Takeover::is_held(&lock)?)).await? {
            return Ok(());
        }
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["restore", "--work", "--config"]).arg(&self.path).env_remove("NOTIFY_SOCKET");
        let child = command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).spawn();
        self.worker = Some((order.attempt, child.context("could not run `pgfo restore`")?));
        Ok(())
    }
}

impl Task for RestoreTask {
    const NAME: &'static str = "restore";
    const REPORTED_AFTER: Duration = Duration::from_secs(5);
    const RETRY_MAX: Duration = INTERVAL;

    fn interval(&self) -> Duration {
        if self.has_order { INTERVAL } else { IDLE_INTERVAL }
    }

    async fn woken(&mut self) {
        self.board.ordered.notified().await;
    }

    fn failed(why: &str) -> Finding {
        let what = format!("this member cannot continue to take its data from the source: {why}");
        Finding::new(
            Check::Restore,
            what,
            "see the logs on this member; if PostgreSQL cannot link a tablespace that the source has created, run `pgfo follow --rebuild`",
        )
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let (config, own) = (context.config.borrow().clone(), context.config.borrow().clone());
        let Standing { order, work, .. } = off_thread(move || standing(&own)).await?;
        self.has_order = order.is_some();
        let missed = order.as_ref().and_then(|it| missed_end(&context.view.borrow(), it));
        let follows = |it: &Order| it.purpose == Purpose::Follow && it.goal == Goal::Take && missed.is_none();
        let is_following = matches!(work, Some(Work::Done(_))) && order.as_ref().is_some_and(follows);
        if !is_following {
            self.follower = Follower::default();
            self.board.following.take();
        }
        let Some(order) = order else {
            self.claims.note_restore(None);
            return Ok(Vec::new());
        };
        let mut found = Vec::new();
        let step = match &work {
            None => "starting".to_owned(),
            Some(Work::Running(step)) => step.clone(),
            Some(Work::Failed(_)) => "failed".to_owned(),
            Some(Work::Done(_)) if is_following => self.follower.describe(),
            Some(Work::Done(reached)) => match &reached.restored {
                Some(restored) => format!("check the data as its owner with `{}`", restored.connect_by),
                None => "waiting".to_owned(),
            },
        };
        let claim =
            Claim { lag_bytes: self.follower.state().lag_bytes, ..claim(&config, &order, missed, &step) };
        let remedy = format!("run `{}` again", claim.operation.command());
        if claim.state == ClaimState::Unfinished {
            let what = format!("`{}` is unfinished on this member", claim.operation.command());
            found.push(Finding::new(Check::Restore, what, &remedy));
        }
        self.claims.note_restore(Some(claim));
        match work {
            None | Some(Work::Running(_)) => self.keep_working(&config, &order, work.is_some()).await?,
            Some(Work::Failed(why)) => found.push(Finding::new(Check::Restore, why, remedy)),
            Some(Work::Done(_)) if is_following => {
                let followed = self.follower.round(context, &self.calls, &config, &order).await;
                self.board.following.replace(Some(self.follower.state()));
                found.extend(followed?);
            }
            Some(Work::Done(_)) => {}
        }
        Ok(found)
    }
}

/// Returns the last term in which the cluster's history was replaced, or 0.
fn replaced_in(view: &MemberView) -> u64 {
    view.winners
        .history
        .iter()
        .filter(|winner| winner.replaces_history())
        .map(|winner| winner.term.0)
        .max()
        .unwrap_or(0)
}

/// Returns the command that has ended the operation without this member, if another member serves clients again.
fn missed_end(view: &MemberView, order: &Order) -> Option<Operation> {
    if replaced_in(view) > order.term {
        return Some(Operation::Release);
    }
    let is_resumed = view.pause_known().is_none() && view.leading_peer().is_some();
    (is_resumed || view.announced_term().0 > order.term).then_some(Operation::AbortRestore(order.purpose))
}

fn claim(config: &Config, order: &Order, missed: Option<Operation>, step: &str) -> Claim {
    let (operation, state) = match order.goal {
        Goal::Return => (Operation::AbortRestore(order.purpose), ClaimState::Unfinished),
        Goal::Hold | Goal::Take if missed.is_none() => (Operation::Restore(order.purpose), ClaimState::Held),
        Goal::Hold | Goal::Take => (missed.unwrap_or(Operation::Release), ClaimState::Unfinished),
        Goal::Offer | Goal::Settle => (Operation::Release, ClaimState::Unfinished),
    };
    Claim { operation, state, member: config.node.name.clone(), step: step.to_owned(), lag_bytes: None }
}

fn standing(config: &Config) -> anyhow::Result<Standing> {
    let order = restore::order(config)?;
    let work = order.as_ref().map(|order| restore::work(config, order)).transpose()?.flatten();
    Ok(Standing { order, work, ..Standing::default() })
}

/// K5: only this member's own operator may give it new commands to run, unless it accepts changes.
fn accept(config: &Config, order: Option<&Order>, is_own: bool) -> anyhow::Result<()> {
    if let Some(order) = order.filter(|it| it.source.has_commands() && !is_own)
        && restore::order(config)?.is_none_or(|before| before.source != order.source)
    {
        require_accepted(config)?;
    }
    restore::store(config, order)
}

fn prepare(config: &Config, call: &PrepareRestore, is_own: bool) -> anyhow::Result<Prepared> {
    let (postgres, state_dir) = (config.postgres.as_ref().context("it is a witness")?, &config.log.directory);
    if call.has_commands && !is_own {
        require_accepted(config)?;
    }
    let is_free = rejoin_state(state_dir)? == RejoinState::Free;
    anyhow::ensure!(is_free, "its rejoin is unfinished: complete that with `pgfo rejoin`");
    if let Some(lack) = lack_of_room(&postgres.data_directory, call.bytes)? {
        anyhow::bail!(
            "{lack}: make room, for example by deleting data that an earlier rejoin or restore has kept"
        );
    }
    // A configuration that was lost with the data has no command.
    let (bin_dir, data) = (&postgres.bin_directory, &postgres.data_directory);
    let mut restore_command = own_restore_command(bin_dir, data, state_dir).ok().flatten();
    let has_archive = restore_command.is_some()
        || own_setting(bin_dir, data, "archive_mode").is_ok_and(|mode| mode != "off");
    restore_command.take_if(|_| !is_own);
    Ok(Prepared { restore_command, has_archive })
}
