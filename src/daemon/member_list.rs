//! Persists the member list that is in effect in the event log (M6). The list is stored in a file for the next daemon process
//! and for other commands. The daemon restarts to connect to new members.

use crate::config::{Config, Membership, copy_members, keep_members, read_members};
use crate::control::ControlError;
use crate::core::MemberView;
use crate::events::MemberList;
use crate::peer::KnownMembers;
use crate::text::closest;
use anyhow::Context as _;
use slog::{Logger, warn};

/// What a changed member list requires of a running daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Nothing,
    /// Only votes, priorities or locations changed. They are reloaded like other settings.
    OfSettings,
    /// Members or their addresses changed. Peer links and probes have to be created again.
    OfLinks,
}

/// Returns the summary of the member list that this member sends to the others.
pub(crate) fn known(membership: &Membership) -> KnownMembers {
    let (now, first) = (membership.digest_without_locations(), membership.digest_of_first());
    KnownMembers::new(now, first, membership.list().is_some())
}

/// Returns whether the daemon has to restart because the members file differed from the list in the event log. The file is
/// corrected before this function returns. A log without a roster has no list yet, and uses the list of the file.
pub(crate) fn settle(config: &Config, view: &MemberView) -> anyhow::Result<bool> {
    let in_force = view.membership.listed.as_ref().map(|listed| &listed.list);
    // M10: an old copy of the log may have been restored. Without the file, this member could not reach the members that have
    // the newer list.
    if config.membership.list().map_or(view.membership.roster.number == 0, |list| view.is_older_than(list)) {
        return Ok(false);
    }
    anyhow::ensure!(
        !config.shadow || config.membership.is_by(in_force),
        "the member list has changed since this shadow daemon last ran: move its log directory {} away",
        config.log.directory.display()
    );
    Ok(adopt(config, in_force)? != Change::Nothing)
}

/// Stores the list that took effect with a roster, and returns what it changes. If `list` is `None`, the members in the
/// configuration apply, and a change that was lost together with its proposer is also discarded here.
pub(crate) fn adopt(config: &Config, list: Option<&MemberList>) -> anyhow::Result<Change> {
    if config.membership.is_by(list) {
        return Ok(Change::Nothing);
    }
    keep_members(&config.log.directory, list)
        .with_context(|| format!("could not store the member list in {}", config.log.directory.display()))?;
    let Some(list) = list else {
        // Otherwise the next process would treat the copy as the list in effect.
        if let Some(postgres) = config.postgres.as_ref().filter(|_| !config.shadow) {
            copy_members(&postgres.data_directory, None)
                .context("could not remove the copy of the member list")?;
        }
        return Ok(Change::OfLinks);
    };
    let members = Membership::of_list(list.clone(), &config.membership).map_err(anyhow::Error::msg)?;
    let reached = |membership: &Membership| {
        let members = membership.members().iter();
        members
            .map(|m| (m.name.clone(), m.address.clone(), m.conninfo.clone(), m.removed))
            .collect::<Vec<_>>()
    };
    Ok(if reached(&members) == reached(&config.membership) { Change::OfSettings } else { Change::OfLinks })
}

/// Stores the list in effect where commands and the next process read it, and stores a spare copy next to PostgreSQL's data.
/// Failures are only logged, because a full disk must not stop the daemon.
pub(crate) fn keep(config: &Config, logger: &Logger) {
    let Some(list) = config.membership.list() else { return };
    let log = &config.log.directory;
    let beside_log = || match read_members(log)? {
        None => keep_members(log, Some(list)).map(drop),
        Some(_) => Ok(()),
    };
    if let Err(e) = beside_log() {
        warn!(logger, "could not store the member list in the log directory: {}", e);
    }
    let Some(postgres) = config.postgres.as_ref().filter(|_| !config.shadow) else { return };
    if let Err(e) = copy_members(&postgres.data_directory, Some(list)) {
        warn!(logger, "could not store a copy of the member list next to PostgreSQL's data: {}", e);
    }
}

/// Returns the error for an unknown member name, with the closest existing name as a suggestion.
pub(crate) fn unknown(name: &str, config: &Config) -> ControlError {
    let names = config.membership.members().iter().map(|m| m.name.as_str());
    let remedy = match closest(name, names) {
        Some(near) => format!("did you mean {near}?"),
        None => "see the [[member]] sections of the configuration".to_owned(),
    };
    ControlError::new("unknown-member", format!("there is no member {name}"), remedy)
}
