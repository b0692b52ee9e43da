//! Applies a new member list to the running daemon (M6). The roles already count with the list, and this module passes it to the
//! connections, the actors and the tasks. The configuration file is not read, so an unfinished edit neither takes effect nor blocks
//! the change. A step that fails is reported and repeated, and never stops the daemon.

use super::link::link_config;
use super::parts::Parts;
use crate::{listen, member_list, settings};
use anyhow::Context as _;
use pgfo_actors::{ChangeTargets, end_at_once};
use pgfo_config::{Config, Moves, PeerAddress, Protected};
use pgfo_events::MemberList;
use pgfo_system::finding::{Check, Finding};
use slog::{info, warn};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until, timeout};

/// The delay before a failed step is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The timeout for storing the list. The main loop handles no signal meanwhile.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// The list that is in effect in the event log, and how far it is applied.
pub(super) struct MemberChanges<'a> {
    parts: &'a Parts,
    /// `None` if the members of the configuration file apply.
    wanted: Option<MemberList>,
    /// The members' addresses from which the listening address was chosen.
    addresses: Vec<PeerAddress>,
    is_stored: bool,
    /// The thread that stores a list holds this lock, so that a hung disk blocks only one thread, and no list overtakes another.
    disk: Arc<Mutex<()>>,
    /// The problems of the last attempt, and the time of the next one.
    failure: Option<(Vec<Finding>, Instant)>,
}

impl<'a> MemberChanges<'a> {
    /// Begins with the list with which the daemon has started.
    pub(super) fn new(parts: &'a Parts, config: &Config) -> Self {
        Self {
            parts,
            wanted: config.membership.list().map(|list| MemberList::clone(list)),
            addresses: addresses(config),
            is_stored: true,
            disk: Arc::default(),
            failure: None,
        }
    }

    /// Applies the list that took effect with a roster. If `list` is `None`, a change that was lost together with its proposer is
    /// discarded.
    pub(super) async fn adopt(
        &mut self,
        list: Option<MemberList>,
        config: &mut Config,
    ) -> anyhow::Result<()> {
        if list == self.wanted {
            return Ok(());
        }
        (self.wanted, self.is_stored, self.failure) = (list, false, None);
        self.apply(config).await
    }

    /// Applies the addresses that `pgfo member move` has stored.
    pub(super) async fn follow_moves(&mut self, config: &mut Config) -> anyhow::Result<()> {
        match Moves::read(&config.log.directory) {
            Ok(moves) if moves != config.membership.moves => {
                let mut moved = config.clone();
                moved.membership.moves = moves;
                moved.with_members(self.wanted.as_ref()).map_err(anyhow::Error::msg)?;
                // Storing the list removes the moves that it has overtaken.
                (*config, self.is_stored) = (moved, false);
                self.apply(config).await
            }
            read => Ok(read.map(drop)?),
        }
    }

    /// Applies the stored names of the members that must prove their identity.
    pub(super) async fn follow_protected(&self, config: &mut Config) -> anyhow::Result<()> {
        let mut new = config.clone();
        new.membership.protected = Protected::read(&config.log.directory)?;
        let new =
            new.with_members(config.membership.list().map(|list| &**list)).map_err(anyhow::Error::msg)?;
        self.reconfigure(&new).await?;
        self.parts.configured.send_replace(new.clone());
        *config = new;
        Ok(())
    }

    /// Completes when [`Self::apply`] has to be repeated.
    pub(super) async fn retry_is_due(&self) {
        match &self.failure {
            Some((_, retry_at)) => sleep_until(*retry_at).await,
            None => std::future::pending().await,
        }
    }

    /// Performs the steps that are missing, and replaces `config`. Fails only if this daemon cannot be a member under the list.
    pub(super) async fn apply(&mut self, config: &mut Config) -> anyhow::Result<()> {
        let parts = self.parts;
        let new = config.with_members(self.wanted.as_ref()).map_err(anyhow::Error::msg)?;
        // The next process checks its event log against the members of the file, and names the remedy.
        if new.me() != config.me() {
            self.store(&new).await?;
            anyhow::bail!(
                "this member has another number in the configuration file than in the discarded member list"
            );
        }
        let is_new = !config.membership.is_by(self.wanted.as_ref()) || addresses(&new) != addresses(config);
        // The record comes first, because it gives the events the names of new members.
        if self.failure.is_none() {
            self.record(&new).await;
        }
        let (process, address) = (parts.view.borrow().process, parts.listening.borrow().address);
        parts.peers.change_members(&link_config(&new, &process, address));
        let reconfigured = if is_new { self.reconfigure(&new).await } else { Ok(()) };
        let listened = self.listen(&new).await;
        // A command that sees the new configuration may read the file next.
        let stored = self.store(&new).await;
        if is_new && reconfigured.is_ok() {
            // A reload since the failure has recorded the previous members.
            if self.failure.is_some() {
                self.record(&new).await;
            }
            parts.configured.send_replace(new.clone());
            *config = new;
            info!(parts.logger, "applied the new member list"; "edition" => self.wanted.as_ref().map(|list| list.edition));
        }
        self.report([
            (listened, "free that address, or choose another one with `pgfo member set NAME address=`"),
            (reconfigured, "correct that on this host, or change that member with `pgfo member set` or `pgfo member remove`"),
            (stored, "check that file system"),
        ]);
        Ok(())
    }

    /// Records the settings, unless the view has a later list already. The order for that list follows.
    async fn record(&self, new: &Config) {
        let is_latest = member_list::in_log(&self.parts.view.borrow()) == self.wanted.as_ref();
        if is_latest {
            self.parts.record_settings(new).await;
        }
    }

    /// Chooses the listening address again. It also depends on the other members: a name that resolves to loopback suffices only
    /// while all of them are on this host.
    async fn listen(&mut self, new: &Config) -> anyhow::Result<()> {
        if addresses(new) == self.addresses {
            return Ok(());
        }
        let (parts, config) = (self.parts, new.clone());
        let listening = spawn_blocking(move || listen::listening(&config)).await?;
        if listening.address != parts.listening.borrow().address {
            parts.offered_address.withdraw().await;
        }
        parts.peers.listen_on(listening.address).await?;
        let address = listening.address;
        if parts.listening.send_replace(listening).address != address {
            info!(parts.logger, "listening on another address"; "address" => %address);
        }
        self.addresses = addresses(new);
        Ok(())
    }

    /// Gives the actors the new members, either all of them or none.
    async fn reconfigure(&self, new: &Config) -> anyhow::Result<()> {
        let parts = self.parts;
        let (readiness, poolers) = (settings::readiness_config(new)?, settings::poolers(new)?);
        let changed = parts.prober.send(ChangeTargets(readiness.targets.connectors.clone())).await.is_ok();
        if !(changed && parts.reconfigure_controller(readiness.operator.clone()).await) {
            end_at_once(&parts.logger, "an actor has stopped", &"it did not accept the new member list");
        }
        parts.readiness.send_replace(readiness);
        parts.driven.send_replace(poolers);
        Ok(())
    }

    async fn store(&mut self, new: &Config) -> anyhow::Result<()> {
        if self.is_stored {
            return Ok(());
        }
        let (disk, config, logger) = (Arc::clone(&self.disk), new.clone(), self.parts.logger.clone());
        let storing = async move {
            let turn = disk.lock_owned().await;
            let store = move || {
                let _turn = turn;
                member_list::store(&config, &logger)
            };
            spawn_blocking(store).await?
        };
        timeout(STORE_TIMEOUT, storing).await.context("storing it takes too long")??;
        self.is_stored = true;
        Ok(())
    }

    /// Shows the failed steps in the status, each with its remedy, and schedules the next attempt.
    fn report(&mut self, steps: [(anyhow::Result<()>, &str); 3]) {
        let finding = |(outcome, remedy): (anyhow::Result<()>, &str)| {
            let what = format!("the new member list is not fully applied: {:#}", outcome.err()?);
            let remedy = format!("{remedy}; the daemon keeps trying");
            Some(Finding::new(Check::Members, what, remedy))
        };
        let found: Vec<_> = steps.into_iter().filter_map(finding).collect();
        let known = self.failure.take().map(|(known, _)| known).unwrap_or_default();
        for new in found.iter().filter(|finding| !known.contains(finding)) {
            warn!(self.parts.logger, "{}", new);
        }
        self.parts.findings.set("member list", found.clone());
        self.failure = (!found.is_empty()).then(|| (found, Instant::now() + RETRY_INTERVAL));
    }
}

fn addresses(config: &Config) -> Vec<PeerAddress> {
    config.membership.members().iter().map(|member| member.address.clone()).collect()
}
