//! Performs `failover.synchronize_slots` on the local PostgreSQL. A standby copies the primary's failover slots, and a primary's
//! consumers wait for its standbys. No election depends on this task.

mod awaited;

use super::history::{copy_if, in_thread, leading};
use super::member_slots::default_name;
use crate::settings::{self, length};
use actix::Addr;
use anyhow::Context as _;
use awaited::{Awaited, Seen};
use pgfo_actors::{PostgresController, StreamThroughSlot};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::{Lsn, MemberId};
use pgfo_postgres::{AWAITS_STANDBY, Link, LinkError, SlotReceiver, SlotSync};
use pgfo_system::finding::{Check, Finding, Findings};
use pgfo_system::os;
use slog::{Logger, info};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_millis(500);
/// The interval of the steps that disturb a server.
const SLOW_INTERVAL: Duration = Duration::from_secs(5);
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// A problem is reported once it has lasted this long. A restart or a failover causes shorter ones.
const REPORTED_AFTER: Duration = Duration::from_secs(12);
/// This empty file in the log directory shows that `synchronized_standby_slots` has pgfo's value.
const MARKER: &str = "synchronize-slots";

pub(crate) struct SlotSyncTask {
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) data_dir: PathBuf,
    pub(crate) view: watch::Receiver<MemberView>,
    /// The `primary_slot_name` of each member that has one.
    pub(crate) slot_names: watch::Receiver<BTreeSet<String>>,
    pub(crate) controller: Addr<PostgresController>,
    pub(crate) findings: Findings,
    pub(crate) logger: Logger,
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
    /// A standby's connection to the primary.
    primary: Option<(MemberId, Link)>,
    /// The positions of the primary's slots when the worker was last woken.
    woken_for: BTreeMap<String, Lsn>,
}

impl SlotSyncTask {
    /// Runs for as long as the daemon does.
    pub(crate) async fn run(mut self) {
        let marker = self.config.borrow().log.directory.join(MARKER);
        let (mut run, mut is_marked, mut troubled_since) = (None, marker.exists(), None);
        loop {
            let config = self.config.borrow_and_update().clone();
            let is_wanted = config.failover.synchronize_slots && !config.this_member().removed;
            if !is_wanted && !is_marked {
                run = None;
                self.findings.set("slot synchronization", Vec::new());
                if self.config.changed().await.is_err() {
                    return std::future::pending().await;
                }
                continue;
            }
            let round = async {
                let Some(view) = copy_if(&self.view, |_, _| true) else {
                    return Ok(Vec::new());
                };
                let run = self.session(&mut run, config.me()).await?;
                if is_wanted && !run.is_supported {
                    return Ok(vec![unsupported()]);
                }
                if !is_wanted && run.is_supported {
                    SlotSync::release(&run.link, deadline()).await.map_err(failure)?;
                    info!(self.logger, "reset synchronized_standby_slots, which pgfo no longer manages");
                }
                if is_marked != is_wanted {
                    let file = marker.clone();
                    let mark = move || match is_wanted {
                        true => os::write_whole(&file, b"", 0o600),
                        false => os::if_there(std::fs::remove_file(&file)).map(drop),
                    };
                    in_thread(mark).await.map_err(anyhow::Error::msg)?;
                    is_marked = is_wanted;
                }
                if is_wanted { self.round(&config, &view, run).await } else { Ok(Vec::new()) }
            };
            let found = round.await.unwrap_or_else(|why: anyhow::Error| vec![failed(&why)]);
            troubled_since = (!found.is_empty()).then(|| troubled_since.unwrap_or_else(Instant::now));
            let lasts = troubled_since.is_some_and(|since| since.elapsed() >= REPORTED_AFTER);
            // Each failed attempt is an error in PostgreSQL's log.
            let fails = lasts && found.iter().any(|one| one.check == Check::SlotSynchronization);
            self.findings.set("slot synchronization", if lasts { found } else { Vec::new() });
            sleep(if fails { SLOW_INTERVAL } else { INTERVAL }).await;
        }
    }

    async fn session<'a>(&self, run: &'a mut Option<Run>, me: MemberId) -> anyhow::Result<&'a mut Run> {
        if let Some(open) = run.take().filter(|run| !run.link.is_closed()) {
            return Ok(run.insert(open));
        }
        let link = self.connect(me).await?;
        let is_supported = SlotSync::is_supported(&link, deadline()).await.map_err(failure)?;
        let (awaited, reconnected, primary, woken_for) = Default::default();
        let slow_steps_at = Instant::now();
        Ok(run.insert(Run { link, is_supported, awaited, reconnected, slow_steps_at, primary, woken_for }))
    }

    async fn round(&self, config: &Config, view: &MemberView, run: &mut Run) -> anyhow::Result<Vec<Finding>> {
        let state = SlotSync::of(&run.link, deadline()).await.map_err(failure)?;
        let receivers = self.members_among(config, &state);
        let next = match state.flushed {
            Some(flushed) => next_list(view, run, &state, flushed, &receivers),
            // The consumers of a new primary wait from its first moment on.
            None => {
                run.awaited = None;
                vec![AWAITS_STANDBY.to_owned()]
            }
        };
        let own_slot = default_name(&config.node.name);
        let is_changed = state.apply(&run.link, &next, &own_slot, deadline()).await.map_err(failure)?;
        if is_changed && next != state.awaited {
            // The old value is still in effect if the command line sets it, or a configuration file has an error.
            if !self.awaits(&run.link, &next).await? {
                anyhow::bail!("PostgreSQL does not load the new value of synchronized_standby_slots");
            }
            info!(self.logger, "changed synchronized_standby_slots"; "slots" => next.join(", "));
        }
        if state.flushed.is_none() {
            return self.keep_copying(config, view, &state, run).await;
        }
        let mut found = Vec::new();
        for receiver in receivers {
            let name = &receiver.name;
            let is_witness = config.membership.iter().any(|(_, m)| m.name == *name && m.conninfo.is_none());
            let is_reachable = config.membership.id_of(name).is_none_or(|id| view.heartbeat(id).is_some());
            match &receiver.slot {
                // A witness takes a slot when it connects, if `sync_replication_slots` is on by then.
                None if is_witness && state.is_switched_on && run.reconnected.insert(name.clone()) => {
                    SlotSync::reconnect(&run.link, name, deadline()).await.map_err(failure)?;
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

    /// Waits briefly until the session has loaded this list, and returns whether it has.
    async fn awaits(&self, link: &Link, list: &[String]) -> anyhow::Result<bool> {
        let until = Instant::now() + QUERY_TIMEOUT;
        while SlotSync::of(link, deadline()).await.map_err(failure)?.awaited != list {
            if Instant::now() >= until {
                return Ok(false);
            }
            sleep(INTERVAL / 10).await;
        }
        Ok(true)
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
        config: &Config,
        view: &MemberView,
        state: &SlotSync,
        run: &mut Run,
    ) -> anyhow::Result<Vec<Finding>> {
        let streams = view.answer().is_some_and(|answer| answer.streaming) && view.voting.freeze.is_none();
        // PostgreSQL copies slots only from a primary.
        let is_direct = config.this_member().upstream.is_none();
        let Some(winner) = leading(view).filter(|_| streams && is_direct && !state.is_delayed) else {
            return Ok(Vec::new());
        };
        let link = match run.primary.take().filter(|(to, link)| *to == winner.primary && !link.is_closed()) {
            Some((_, link)) => link,
            None => self.connect(winner.primary).await?,
        };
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
                SlotSync::advance_originals(&link, deadline()).await.map_err(failure)?;
            }
        }
        let copies = SlotSync::positions(&run.link, deadline()).await.map_err(failure)?;
        let originals = SlotSync::positions(&link, deadline()).await.map_err(failure)?;
        run.primary = Some((winner.primary, link));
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

    async fn connect(&self, member: MemberId) -> anyhow::Result<Link> {
        let connector = settings::targets(&self.config.borrow())?.connectors.remove(&member);
        connector.context("the member has no conninfo")?.open(None, deadline()).await.map_err(failure)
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
    let what = "failover.synchronize_slots has no effect on this member";
    let remedy = "it needs wal_level = logical, and PostgreSQL 17.7, 18.1 or later";
    Finding::new(Check::SlotSynchronization, what, remedy).hint_if(true)
}

fn failed(why: &anyhow::Error) -> Finding {
    let what = format!("pgfo cannot manage the synchronization of logical slots on this member: {why:#}");
    let remedy = "see docs/privileges.md for the required grants, and PostgreSQL's log for errors in its configuration";
    Finding::new(Check::SlotSynchronization, what, remedy)
}

fn witness_without_slot(name: &str) -> Finding {
    let what = format!(
        "{name} streams without a replication slot, so logical decoding would wait while only {name} confirms commits"
    );
    let remedy = format!("make room in max_replication_slots here, and restart or upgrade pgfo on {name}");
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

fn failure(why: LinkError) -> anyhow::Error {
    anyhow::anyhow!("{why}")
}

fn deadline() -> Instant {
    Instant::now() + QUERY_TIMEOUT
}
