//! Opens the event log, restores the state of the roles from it, and checks that the member may run with that state.

use crate::health::renumbered::{removed_primary, renumbered};
use crate::{member_list, settings};
use anyhow::Context as _;
use pgfo_config::Config;
use pgfo_core::{CORE_REVISION, States};
use pgfo_events::{Event, LogFound, Observation, ProcessIdentity, ProcessStart};
use pgfo_host::exit::Exit;
use pgfo_log::retention::open_log;
use pgfo_log::{Condition, EventLog, LogCondition, LogOptions};
use pgfo_replay::Seq;
use pgfo_system::os;
use slog::{Logger, crit, info, warn};
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The open event log and the state that it holds.
pub(super) struct Recovery {
    pub(super) log: Arc<EventLog<Event>>,
    /// The status reports from the log's thread.
    pub(super) conditions: mpsc::Receiver<LogCondition>,
    pub(super) states: States,
    /// The number of the next record.
    pub(super) next: Seq,
    pub(super) process: ProcessIdentity,
    /// The observations that the roles must receive before any other.
    pub(super) first_observations: Vec<Observation>,
}

/// Restores every role and the sequencer's view with a single fold from the newest checkpoint. Returns `Break` if the daemon
/// has to exit instead. The members of `config` are replaced if the log has others.
pub(super) fn recover(config: &mut Config, logger: &Logger) -> anyhow::Result<ControlFlow<Exit, Recovery>> {
    let (opened, recovered) = match open_log(&config.log.directory, LogOptions::default(), &config.settings())
    {
        Ok(opened) => opened,
        Err(why) => {
            crit!(logger, "{}", why);
            return Ok(ControlFlow::Break(Exit::Unreadable));
        }
    };
    // M6: if the member list file is newer than the event log, the roles are informed.
    let newer_list =
        config.membership.list().filter(|list| recovered.states.view.is_older_than(list)).cloned();
    let corrected = member_list::corrected(config, &recovered.states.view)?;
    let must_store = corrected.is_some() || config.membership.list().is_some();
    if let Some(corrected) = corrected {
        info!(
            logger,
            "the member list in the event log differs from the members file; using the list from the log"
        );
        *config = corrected;
    }
    // A full disk must not stop the daemon.
    if must_store && let Err(why) = member_list::store(config, logger) {
        warn!(logger, "commands may read an outdated member list: {:#}", why);
    }
    let core_settings = config.settings();
    if let Some(why) = renumbered(&recovered.states, &core_settings) {
        crit!(logger, "{}", why);
        return Ok(ControlFlow::Break(Exit::Usage));
    }
    if let Some(why) = removed_primary(&recovered.states.view, &core_settings) {
        warn!(logger, "{}", why);
    }
    for (record, why) in &recovered.unused {
        warn!(logger, "a checkpoint was not used"; "record" => record.0, "why" => why);
    }
    let process = ProcessIdentity {
        incarnation: opened.incarnation,
        boot_id: os::boot_id().context("could not read the kernel's boot ID")?,
        nonce: rand::random(),
    };
    let next = opened.last.map_or(Seq(1), |(seq, _)| seq.next());
    info!(logger, "recovered from the log"; "records" => next.0 - 1, "condition" => %opened.condition,
        "checkpoint" => recovered.from.map(|seq| seq.0), "folded" => recovered.folded);
    let started = Observation::ProcessStarted(Box::new(ProcessStart {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        core_revision: CORE_REVISION,
        settings: core_settings,
        configuration_digest: settings::digest(config),
        process,
        log: found(&opened.condition),
    }));
    Ok(ControlFlow::Continue(Recovery {
        log: Arc::new(opened.log),
        conditions: opened.conditions,
        states: recovered.states,
        next,
        process,
        first_observations: std::iter::once(started)
            .chain(newer_list.map(Observation::MembersKept))
            .collect(),
    }))
}

fn found(condition: &Condition) -> LogFound {
    match condition {
        Condition::Fresh => LogFound::Fresh,
        Condition::Intact => LogFound::Intact,
        Condition::TailLost { head, .. } => LogFound::TailLost { head: *head },
        Condition::HeadLost { last } => LogFound::TailLost { head: *last },
        Condition::PutAside { path, why } => {
            LogFound::PutAside { path: path.display().to_string(), why: why.clone() }
        }
    }
}
