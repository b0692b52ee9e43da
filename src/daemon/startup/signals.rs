//! The daemon's main loop. It reloads the configuration on SIGHUP or a request, applies a new member list, and stops the
//! daemon on a signal or an order.

use super::members::MemberChanges;
use super::parts::Parts;
use super::retiming;
use super::shutdown::ask_to_end;
use crate::assessment::notices::{announce, leave_note};
use crate::logging::LogFlusher;
use crate::overrides::Offered;
use crate::{certificate, settings};
use anyhow::Context as _;
use pgfo_actors::{DaemonOrder, Retime, end_at_once};
use pgfo_api::assessment::WorkKind;
use pgfo_api::reload::{NotApplied, ReloadRequest, Reloaded, moved_checks_warning};
use pgfo_config::Placement;
use pgfo_config::{Config, Overrides, reload_changes};
use pgfo_core::MemberView;
use pgfo_host::exit::Exit;
use pgfo_host::http_files;
use pgfo_log::HEAD_NAME;
use pgfo_log::retention::Keeper;
use pgfo_system::control::ControlError;
use pgfo_system::finding::Check;
use slog::{Logger, crit, info, warn};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

/// After a second stop signal within this time, the daemon exits even if no quorum agreed to pause.
const SECOND_SIGNAL_WITHIN: Duration = Duration::from_secs(120);
/// How long the reply to a reload waits for the status to show its result.
const STATUS_WAIT_MAX: Duration = Duration::from_secs(3);

/// The parts of a running member that signal handling needs.
pub(super) struct Running<'a> {
    pub(super) parts: &'a Parts,
    /// The configuration with which the daemon started.
    pub(super) config: &'a Config,
    pub(super) keeper: &'a Keeper,
    pub(super) text: &'a LogFlusher,
}

impl Running<'_> {
    /// Handles signals and orders until the daemon has to stop.
    pub(super) async fn until_stop_signal(
        &self,
        orders: &mut mpsc::Receiver<DaemonOrder>,
        reloads: &mut mpsc::Receiver<ReloadRequest>,
        offers: &mut mpsc::Receiver<Offered>,
        logger: &Logger,
    ) -> anyhow::Result<Exit> {
        let mut terminate = signal(SignalKind::terminate()).context("SIGTERM")?;
        let mut interrupt = signal(SignalKind::interrupt()).context("SIGINT")?;
        let mut hang_up = signal(SignalKind::hangup()).context("SIGHUP")?;
        let mut reported: Option<Instant> = None;
        let mut config = self.config.clone();
        keep_as_last_valid(&config, &self.parts.path, logger);
        let mut members = MemberChanges::new(self.parts, &config);
        loop {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
                request = async { tokio::select! { _ = hang_up.recv() => None, Some(it) = reloads.recv() => Some(it) } } => {
                    if let Err(why) = members.follow_moves(&mut config).await {
                        warn!(logger, "could not apply the new addresses: {:#}", why);
                    }
                    let result = self.reload_all(&mut config, logger).await;
                    if let Some(request) = request {
                        let records = self.parts.request_feed.records.subscribe();
                        actix::spawn(reply(request, result, self.config.placement.clone(), self.parts.view.clone(), records));
                    }
                    continue;
                }
                Some((offered, caller, reply)) = offers.recv() => {
                    if config.overrides.merged(&offered) != config.overrides {
                        info!(logger, "a member asks for a change"; "request" => "offer-overrides", "caller" => caller);
                    }
                    // The caller may have stopped waiting.
                    _ = reply.send(self.adopt_overrides(&mut config, offered, logger).await);
                    continue;
                }
                () = crate::tasks::upgrade::restart_is_due() => break,
                () = self.parts.protected.notified() => {
                    if let Err(why) = members.follow_protected(&mut config).await {
                        warn!(logger, "could not change the protection of logins: {:#}", why);
                    }
                    continue;
                }
                () = members.retry_is_due() => {
                    members.apply(&mut config).await?;
                    continue;
                }
                order = orders.recv() => match order {
                    Some(DaemonOrder::Stop) | None => {
                        leave_note(&config.node.run_directory, WorkKind::DaemonRestart, logger);
                        break;
                    }
                    Some(DaemonOrder::RestartWithNewLog) => {
                        // A log without its head file gets a new incarnation when it is next opened (M1).
                        let head = self.config.log.directory.join(HEAD_NAME);
                        crit!(logger, "the event log was rolled back: restarting so that the other members can register it again");
                        std::fs::remove_file(&head)
                            .with_context(|| format!("could not remove the event log's head file {}", head.display()))?;
                        return Ok(Exit::Internal);
                    }
                    Some(DaemonOrder::ChangeMembers(listed)) => {
                        members.adopt(listed.map(|listed| listed.list.clone()), &mut config).await?;
                        continue;
                    }
                    Some(DaemonOrder::StayRunning) => {
                        warn!(logger, "shutdown refused: no quorum agreed to pause, and without the daemon the guard would stop \
                             PostgreSQL when the lease expires; send the signal again within two minutes to force the \
                             shutdown");
                        continue;
                    }
                },
            }
            // A signal long after a refused one is a new request, and must not stop the daemon without a pause.
            if reported.replace(Instant::now()).is_some_and(|before| before.elapsed() < SECOND_SIGNAL_WITHIN)
            {
                warn!(logger, "received a second shutdown request: exiting immediately");
                return Ok(Exit::Forced);
            }
            info!(logger, "received a shutdown request");
            let _ = sd_notify::notify(&[sd_notify::NotifyState::Stopping]);
            if self.config.shadow {
                // A shadow protects nothing, so it needs no pause. The other shadows must keep observing what happens on this
                // host.
                break;
            }
            let data_dir = self.config.postgres.as_ref().map(|p| p.data_directory.clone());
            // Not awaited here, so that a second signal is still handled.
            let ending = ask_to_end(self.parts.sequencer.clone(), data_dir, logger.clone());
            let (calls, view) = (self.parts.calls.clone(), self.parts.view.clone());
            actix::spawn(async move {
                announce(&calls, &view, WorkKind::DaemonRestart).await;
                ending.await;
            });
        }
        info!(logger, "shutting down cleanly");
        Ok(Exit::Ok)
    }

    /// Reloads the certificates and the configuration. A refusal stays in the status until a reload succeeds.
    async fn reload_all(&self, config: &mut Config, logger: &Logger) -> Result<Reloaded, NotApplied> {
        let mut refusals = Vec::from_iter(certificate::reload(&self.parts.peers, logger).err());
        let mut reloaded = Reloaded::default();
        let mut needs_restart = false;
        let unchanged = |what: &str, why: anyhow::Error| {
            let why =
                format!("could not reload the {what} settings; the previous ones remain in use: {why:#}");
            warn!(logger, "{}", why);
            why
        };
        match self.reload(config, logger).await {
            Ok((new, result)) => {
                if new != *config || self.parts.refused_reload.borrow().is_some() {
                    match settings::poolers(&new) {
                        Ok(poolers) => _ = self.parts.driven.send_replace(poolers),
                        Err(why) => refusals.push(unchanged("pooler", why)),
                    }
                }
                (*config, reloaded) = (new, result);
                keep_as_last_valid(config, &self.parts.path, logger);
            }
            Err(error) => {
                let refused = NotApplied::new("the configuration was not reloaded", &error);
                warn!(logger, "{}", refused.why);
                needs_restart = refused.needs_restart;
                refusals.push(refused.why);
            }
        }
        // An operator who fixed something wants to know whether it helped, so all checks run again.
        match settings::readiness_config(config) {
            Ok(new) => _ = self.parts.readiness.send_replace(new),
            Err(why) => refusals.push(unchanged("readiness check", why)),
        }
        let refused = (!refusals.is_empty()).then(|| NotApplied {
            why: refusals.join("\n"),
            needs_restart,
            of_command: false,
        });
        self.parts.refused_reload.send_replace(refused.clone());
        self.parts.configured.send_replace(config.clone());
        refused.map_or(Ok(reloaded), Err)
    }

    /// Stores and applies the overrides that are newer than this member's. The configuration file is not read, so an unfinished
    /// edit neither takes effect nor blocks the change.
    async fn adopt_overrides(
        &self,
        config: &mut Config,
        offered: Overrides,
        logger: &Logger,
    ) -> Result<(), String> {
        let (merged, directory) = (config.overrides.merged(&offered), config.log.directory.clone());
        let newest = merged.clone();
        let storing = tokio::task::spawn_blocking(move || {
            // A damaged file is replaced.
            let stored = Overrides::read(&directory).unwrap_or_default();
            let newest = stored.merged(&newest);
            if newest == stored { Ok(()) } else { newest.store(&directory).map(drop) }
        });
        let stored = storing.await.map_err(std::io::Error::other).and_then(|stored| stored);
        let mut result = stored.context("could not store it next to the event log");
        // The replication mode comes first, so that it does not depend on the guard.
        for overrides in [Overrides { timing: config.overrides.timing, ..merged.clone() }, merged] {
            if result.is_ok() && overrides != config.overrides {
                result = self.apply_overrides(config, overrides, logger).await;
            }
        }
        let context = "the change that a command made for the cluster was not applied";
        let result =
            result.map_err(|error| NotApplied { of_command: true, ..NotApplied::new(context, &error) });
        self.parts.refused_reload.send_if_modified(|refused| {
            let is_own = refused.as_ref().is_none_or(|refused| refused.of_command);
            let changes = is_own && refused.as_ref() != result.as_ref().err();
            if changes {
                *refused = result.clone().err();
                refused.iter().for_each(|refused| warn!(logger, "{}", refused.why));
            }
            changes
        });
        result.map_err(|refused| refused.why)
    }

    async fn apply_overrides(
        &self,
        config: &mut Config,
        overrides: Overrides,
        logger: &Logger,
    ) -> anyhow::Result<()> {
        let new = config.with_overrides(&overrides);
        let (readiness, poolers) = (settings::readiness_config(&new)?, settings::poolers(&new)?);
        self.apply(config, &new, &reload_changes(config, &new)?, logger).await?;
        if let Some(fault) = new.preset_conflict().filter(|_| overrides.timing != config.overrides.timing) {
            warn!(logger, "{}; {}", fault.problem, fault.remedy);
        }
        if new.poolers != config.poolers {
            self.parts.driven.send_replace(poolers);
        }
        *config = new;
        self.parts.readiness.send_replace(readiness);
        self.parts.configured.send_replace(config.clone());
        Ok(())
    }

    /// Reloads the configuration, either completely or not at all, and logs the changes.
    async fn reload(&self, old: &Config, logger: &Logger) -> anyhow::Result<(Config, Reloaded)> {
        let (new, warnings) = Config::load(&self.parts.path)?;
        for warning in &warnings {
            warn!(logger, "{}", warning);
        }
        let mut new = new.replacing(old);
        // The list in effect stays so, even if its file is outdated or lost.
        if let Some(list) = old.membership.list() {
            new.membership.moves.clone_from(&old.membership.moves);
            new = new.with_members(Some(list)).map_err(anyhow::Error::msg)?;
        }
        let changes = reload_changes(old, &new)?;
        if new.http != old.http {
            http_files::check(&new, &self.parts.path)?;
        }
        let mut reloaded = Reloaded {
            changes: changes.iter().map(ToString::to_string).collect(),
            warnings: warnings.iter().map(ToString::to_string).collect(),
        };
        if changes.is_empty() && new.overrides == old.overrides {
            info!(logger, "the configuration was reloaded: nothing changed");
            // The configuration can still differ in the members that count until a membership change is settled.
            return Ok((new, reloaded));
        }
        self.apply(old, &new, &changes, logger).await?;
        if let Some(warning) = moved_checks_warning(old, &new) {
            warn!(logger, "{}", warning);
            reloaded.warnings.push(warning);
        }
        Ok((new, reloaded))
    }

    /// Gives the actors and the roles a configuration whose `changes` need no restart.
    async fn apply(
        &self,
        old: &Config,
        new: &Config,
        changes: &[pgfo_config::Change],
        logger: &Logger,
    ) -> anyhow::Result<()> {
        let targets = settings::targets(new)?;
        let operator = settings::operator(new)?;
        retiming::prepare(self.parts, old, new).await?;
        for change in changes {
            info!(logger, "configuration changed"; "key" => &change.key, "old" => change.old.as_deref().unwrap_or("-"), "new" => change.new.as_deref().unwrap_or("-"));
        }
        self.text.set_level(new.log.level);
        self.keeper.set_limits(settings::limits(new));
        self.parts.interval.send_replace(new.heartbeat.interval);
        let retimed = self.parts.prober.send(Retime(targets)).await.is_ok();
        if !(retimed && self.parts.reconfigure_controller(operator).await) {
            end_at_once(logger, "an actor has stopped", &"it did not accept the new configuration");
        }
        self.parts.record_settings(new).await;
        Ok(())
    }
}

/// Stores the copy of the file on another thread, because its disk may hang.
fn keep_as_last_valid(config: &Config, path: &std::path::Path, logger: &Logger) {
    let (config, path, logger) = (config.clone(), path.to_owned(), logger.clone());
    tokio::task::spawn_blocking(move || {
        if let Err(why) = config.store_as_last_valid(&path) {
            info!(logger, "could not keep a copy of the configuration, which would replace an invalid file"; "why" => %why);
        }
    });
}

/// Sends the result of a reload once the status agrees with it, so that the operator's next command shows the same.
async fn reply(
    request: ReloadRequest,
    result: Result<Reloaded, NotApplied>,
    placement: Placement,
    view: watch::Receiver<MemberView>,
    mut records: watch::Receiver<()>,
) {
    let agrees = || {
        let view = view.borrow();
        let mut found = view.readiness_of(view.me()).into_iter().flat_map(|own| &own.found);
        found.any(|finding| Check::of(finding) == Check::Reload) == result.is_err()
    };
    // The view changes without a notification, so each record stands in for one.
    let agreed = async { while !agrees() && records.changed().await.is_ok() {} };
    // The result holds even if the checks are slow.
    drop(timeout(STATUS_WAIT_MAX, agreed).await);
    let refusal =
        |refused: NotApplied| ControlError::new("reload-refused", &refused.why, refused.remedy(&placement));
    // The client may have stopped waiting.
    _ = request.send(result.map_err(refusal));
}
