//! Performs `failover.synchronize_slots` on the local PostgreSQL. A standby copies the primary's failover slots, and a primary's
//! consumers wait for its standbys. Without the key, that begins with the first failover slot, and outlasts it, because only the
//! synchronization drops the copies. No election depends on this task.

mod awaited;

use super::history::copy_if;
use super::member_slots::default_name;
use super::runner::{Context, Task, deadline};
use crate::settings::length;
use actix::Addr;
use anyhow::Context as _;
use awaited::{Awaited, Seen};
use pgfo_actors::{PostgresController, StreamThroughSlot};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::Lsn;
use pgfo_postgres::{AWAITS_STANDBY, Link, SLOT_SYNC_MARKER, SlotReceiver, SlotSync};
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding};
use pgfo_system::os;
use pgfo_system::wait::Wait;
use slog::info;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_millis(500);
/// The interval of the steps that disturb a server.
const SLOW_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while slots are not synchronized. A change of the configuration or the first failover slot ends it.
const IDLE_INTERVAL: Duration = Duration::from_secs(3_600);

pub(crate) struct SlotSyncTask {
    data_dir: PathBuf,
    /// The `primary_slot_name` of each member that has one.
    slot_names: watch::Receiver<BTreeSet<String>>,
    /// Whether the primary has a failover slot.
    has_slot: watch::Receiver<bool>,
    controller: Addr<PostgresController>,
    is_wanted: bool,
    is_marked: bool,
    run: Option<Run>,
    /// Since when each round has had a finding.
    troubled_since: Option<Instant>,
}

/// What is known for as long as the session lasts.
struct Run {
    link: Link,
    is_supported: bool,
    /// `None` on a standby.
    awaited: Option<Awaited>,
    /// The witnesses that were made to connect again.
    reconnected: BTreeSet<String>,
    slow_steps_at: Instant,
    /// The positions of the primary's slots when the worker was last woken.
    woken_for: BTreeMap<String, Lsn>,
}

impl Task for SlotSyncTask {
    const NAME: &'static str = "slot synchronization";
    const REPORTED_AFTER: Duration = Duration::from_secs(12);
    const RETRY_MAX: Duration = SLOW_INTERVAL;

    fn interval(&self) -> Duration {
        if self.is_wanted || self.is_marked { INTERVAL } else { IDLE_INTERVAL }
    }

    async fn woken(&mut self) {
        if self.has_slot.changed().await.is_err() {
            std::future::pending().await
        }
    }

    fn failed(why: &str) -> Finding {
        let what = format!("pgfo cannot manage the synchronization of logical slots on this member: {why}");
        let remedy = "see /usr/share/doc/pgfo/privileges.md for the required grants, and PostgreSQL's log for errors in its configuration";
        Finding::new(Check::SlotSynchronization, what, remedy)
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let config = context.config.borrow().clone();
        let is_needed = *self.has_slot.borrow_and_update() || self.is_marked;
        self.is_wanted =
            config.failover.synchronize_slots.unwrap_or(is_needed) && !config.this_member().removed;
        let Some(view) = copy_if(&context.view, |_, _| self.is_wanted || self.is_marked) else {
            self.run.take_if(|_| !self.is_wanted);
            self.troubled_since = None;
            return Ok(Vec::new());
        };
        let mut run = match self.run.take().filter(|run| !run.link.is_closed()) {
            Some(run) => run,
            None => Run::begin(context.connect(config.me()).await?).await?,
        };
        let found = self.manage(context, &config, &view, &mut run).await;
        self.run = self.is_wanted.then_some(run);
        let found = found?;
        // A restart or a failover causes short problems.
        self.troubled_since = (!found.is_empty()).then(|| self.troubled_since.unwrap_or_else(Instant::now));
        let lasts = self.troubled_since.is_some_and(|since| since.elapsed() >= Self::REPORTED_AFTER);
        Ok(if lasts { found } else { Vec::new() })
    }
}

impl Run {
    async fn begin(link: Link) -> anyhow::Result<Self> {
        let is_supported = SlotSync::is_supported(&link, deadline()).await?;
        let (awaited, reconnected, woken_for) = Default::default();
        Ok(Self { link, is_supported, awaited, reconnected, slow_steps_at: Instant::now(), woken_for })
    }
}

impl SlotSyncTask {
    pub(crate) fn new(
        context: &Context,
        data_dir: PathBuf,
        slot_names: watch::Receiver<BTreeSet<String>>,
        has_slot: watch::Receiver<bool>,
        controller: Addr<PostgresController>,
    ) -> Self {
        let is_marked = context.config.borrow().log.directory.join(SLOT_SYNC_MARKER).exists();
        Self {
            data_dir,
            slot_names,
            has_slot,
            controller,
            is_wanted: false,
            is_marked,
            run: None,
            troubled_since: None,
        }
    }

    async fn manage(
        &mut self,
        context: &Context,
        config: &Config,
        view: &MemberView,
        run: &mut Run,
    ) -> anyhow::Result<Vec<Finding>> {
        let marker = config.log.directory.join(SLOT_SYNC_MARKER);
        if !self.is_wanted {
            if run.is_supported {
                SlotSync::release(&run.link, deadline()).await?;
                info!(context.logger, "reset synchronized_standby_slots, which pgfo no longer manages");
            }
            blocking(move || os::if_there(std::fs::remove_file(marker))).await?;
            self.is_marked = false;
            return Ok(Vec::new());
        }
        if !run.is_supported {
            return Ok(vec![unsupported()]);
        }
        let state = SlotSync::of(&run.link, deadline()).await?;
        if !self.is_marked {
            // An operator who makes decoding wait for a standby outside the cluster has a setup of their own.
            let is_foreign =
                |slot: &String| !slot.starts_with("pgfo_") && !self.slot_names.borrow().contains(slot);
            if config.failover.synchronize_slots.is_none() && state.awaited.iter().any(is_foreign) {
                return Ok(Vec::new());
            }
            blocking(move || os::write_whole(&marker, b"", 0o600)).await?;
            self.is_marked = true;
        }
        let mut receivers = self.members_among(config, &state);
        // M13: the link to a passive location must not delay the consumers.
        receivers
            .retain(|it| !config.membership.iter().any(|(id, m)| m.name == it.name && view.disregards(id)));
        let next = match state.flushed {
            Some(flushed) => next_list(view, run, &state, flushed, &receivers),
            // The consumers of a new primary wait from its first moment on.
            None => {
                run.awaited = None;
                vec![AWAITS_STANDBY.to_owned()]
            }
        };
        let own_slot = default_name(&config.node.name);
        let is_changed = state.apply(&run.link, &next, &own_slot, deadline()).await?;
        if is_changed && next != state.awaited {
            // The old value is still in effect if the command line sets it, or a configuration file has an error.
            let mut wait = Wait::until(deadline(), INTERVAL / 10);
            while SlotSync::of(&run.link, deadline()).await?.awaited != next {
                anyhow::ensure!(
                    wait.pause_async().await.is_ok(),
                    "PostgreSQL does not load the new value of synchronized_standby_slots"
                );
            }
            info!(context.logger, "changed synchronized_standby_slots"; "slots" => next.join(", "));
        }
        if state.flushed.is_none() {
            return self.keep_copying(context, config, view, &state, run).await;
        }
        let mut found = Vec::new();
        for receiver in receivers {
            let name = &receiver.name;
            let is_witness = config.membership.iter().any(|(_, m)| m.name == *name && m.conninfo.is_none());
            let is_reachable = config.membership.id_of(name).is_none_or(|id| view.heartbeat(id).is_some());
            match &receiver.slot {
                // A witness takes a slot when it connects, if `sync_replication_slots` is on by then.
                None if is_witness && state.is_switched_on && run.reconnected.insert(name.clone()) => {
                    SlotSync::reconnect(&run.link, name, deadline()).await?;
                }
                None if is_witness => found.push(witness_without_slot(name)),
                // With quorum commit, a member that lags fetches the missing WAL before it takes over.
                Some(slot) if !next.contains(slot) && view.sync_state().is_none() && is_reachable => {
                    found.push(lagging(name))
                }
                _ => {}
            }
        }
        Ok(if state.has_failover_slots { found } else { Vec::new() })
    }

    /// Returns the receivers that are members. Other tools and standbys outside the cluster do not hold up decoding.
    fn members_among<'a>(&self, config: &Config, state: &'a SlotSync) -> Vec<&'a SlotReceiver> {
        let own_names = self.slot_names.borrow();
        let is_member = |one: &&SlotReceiver| {
            let mut members = config.membership.iter().filter(|(_, member)| !member.removed);
            one.slot.as_ref().is_some_and(|slot| own_names.contains(slot))
                || members.any(|(_, m)| m.name == one.name || one.slot == Some(default_name(&m.name)))
        };
        state.receivers.iter().filter(is_member).collect()
    }

    /// Keeps a standby's copies of the failover slots current. The readiness checks report a copy that stays missing.
    async fn keep_copying(
        &self,
        context: &Context,
        config: &Config,
        view: &MemberView,
        state: &SlotSync,
        run: &mut Run,
    ) -> anyhow::Result<Vec<Finding>> {
        let streams = view.answer().is_some_and(|answer| answer.streaming) && view.voting.freeze.is_none();
        // PostgreSQL copies slots only from a primary.
        let is_direct = config.this_member().upstream.is_none();
        let Some(winner) = view.leading_peer().filter(|_| streams && is_direct && !state.is_delayed) else {
            return Ok(Vec::new());
        };
        let link = context.link(winner.primary).await?;
        if Instant::now() >= run.slow_steps_at {
            run.slow_steps_at = Instant::now() + SLOW_INTERVAL;
            if !state.has_slot_name || !state.has_dbname {
                let slot = default_name(&config.node.name);
                self.controller.send(StreamThroughSlot { primary: winner.primary, slot }).await?;
            }
            if let Some(pid) = state.worker.filter(|_| state.is_worker_stuck) {
                SlotSync::restart_worker(&self.data_dir, pid)
                    .context("could not restart the slot synchronization worker")?;
            }
            if state.awaits_original {
                SlotSync::advance_originals(&link, deadline()).await?;
            }
        }
        let copies = SlotSync::positions(&run.link, deadline()).await?;
        let originals = SlotSync::positions(&link, deadline()).await?;
        // An outdated copy may even be that of an earlier slot with the same name.
        if let Some(pid) = state.worker.filter(|_| copies != originals && run.woken_for != originals) {
            SlotSync::wake_worker(&self.data_dir, pid)
                .context("could not wake the slot synchronization worker")?;
            run.woken_for.clone_from(&originals);
        }
        let is_ahead =
            |(slot, at): &(&String, &Lsn)| originals.get(*slot).is_some_and(|original| original < *at);
        Ok(copies.iter().filter(is_ahead).map(|(slot, _)| copy_ahead(slot)).collect())
    }
}

fn next_list(
    view: &MemberView,
    run: &mut Run,
    state: &SlotSync,
    flushed: Lsn,
    receivers: &[&SlotReceiver],
) -> Vec<String> {
    let confirmations = if view.sync_state().is_some() { state.confirmations } else { 0 };
    let seen = Seen { flushed, listed: &state.awaited, receivers, confirmations };
    let (patience, now) = (length(view.settings.lease_duration) + 2 * INTERVAL, Instant::now());
    run.awaited.get_or_insert_with(|| Awaited::new(now)).next(&seen, patience, now)
}

fn unsupported() -> Finding {
    let what = "pgfo cannot synchronize failover slots on this member";
    let remedy = "it needs wal_level = logical, and PostgreSQL 17.7, 18.1 or later";
    Finding::new(Check::SlotSynchronization, what, remedy).hint_if(true)
}

fn witness_without_slot(name: &str) -> Finding {
    let what = format!(
        "{name} streams without a replication slot, so logical decoding would wait while only {name} confirms commits"
    );
    let remedy = format!("make room in max_replication_slots here, and restart pgfo on {name}");
    Finding::new(Check::LogicalSlotWaits, what, remedy)
}

fn lagging(name: &str) -> Finding {
    let what = format!(
        "{name} lags by more than a lease, so the consumers of the failover slots no longer wait for it, and would keep \
         commits that it lacks"
    );
    Finding::new(Check::LogicalSlotAhead, what, "let that member catch up, or use quorum commit")
}

fn copy_ahead(slot: &str) -> Finding {
    let what = format!(
        "this member's copy of the failover slot {slot} is ahead of the primary's slot, so PostgreSQL synchronizes no slot here"
    );
    Finding::new(
        Check::LogicalSlotCopy,
        what,
        "let the consumer of that slot read, or drop the slot on the primary",
    )
}
