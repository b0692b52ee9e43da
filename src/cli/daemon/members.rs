//! The members that the log has in force (M6): kept in a file for the next process and for other commands, and reached by a daemon that
//! begins anew.

use crate::config::{Config, Membership, copy_members, keep_members, read_members};
use crate::core::MemberView;
use crate::events::MemberList;
use crate::peer::KnownMembers;
use anyhow::Context as _;
use slog::{Logger, warn};

/// What new members come to for a running daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Nothing,
    /// Votes, preferences, places: settings like others.
    OfSettings,
    /// Whom to reach, and how: links and probes are made anew.
    OfLinks,
}

/// Returns what this member tells the others of the members that it knows.
pub(super) fn known(membership: &Membership) -> KnownMembers {
    let (now, first) = (membership.digest_without_locations(), membership.digest_of_first());
    KnownMembers::new(now, first, membership.list().is_some())
}

/// Returns whether a daemon with this log has to begin anew, because the file named other members than the log has in force. The file
/// is right by then. Before its first roster a log knows nothing, and takes the file's.
pub(super) fn settle(config: &Config, view: &MemberView) -> anyhow::Result<bool> {
    let in_force = view.listed.as_ref().map(|listed| &listed.list);
    // M10: an old copy of the log may have been put back. Without the file, it could not reach those that know better.
    if config.membership.list().map_or(view.roster.number == 0, |list| view.is_older_than(list)) {
        return Ok(false);
    }
    anyhow::ensure!(
        !config.shadow || config.membership.is_by(in_force),
        "the members were changed since this shadow ran last: move its log away, {}",
        config.log.directory.display()
    );
    Ok(adopt(config, in_force)? != Change::Nothing)
}

/// Keeps the list that has come into force with a roster, and returns what it changes. `None`: those of the configuration count, and a
/// change that was lost with its proposer is forgotten here, too.
pub(super) fn adopt(config: &Config, list: Option<&MemberList>) -> anyhow::Result<Change> {
    if config.membership.is_by(list) {
        return Ok(Change::Nothing);
    }
    keep_members(&config.log.directory, list)
        .with_context(|| format!("keeping the members in {}", config.log.directory.display()))?;
    let Some(list) = list else {
        // Else the next process would take the copy for what is in force.
        if let Some(postgres) = config.postgres.as_ref().filter(|_| !config.shadow) {
            copy_members(&postgres.data_directory, None).context("removing the copy of the members")?;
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

/// Keeps the list in force where commands and the next process look for it, and beside PostgreSQL's data. That is a spare: a disk that
/// is full must end no daemon.
pub(super) fn keep(config: &Config, logger: &Logger) {
    let Some(list) = config.membership.list() else { return };
    let log = &config.log.directory;
    let beside_log = || match read_members(log)? {
        None => keep_members(log, Some(list)).map(drop),
        Some(_) => Ok(()),
    };
    if let Err(e) = beside_log() {
        warn!(logger, "the list of members can't be kept beside the log: {}", e);
    }
    let Some(postgres) = config.postgres.as_ref().filter(|_| !config.shadow) else { return };
    if let Err(e) = copy_members(&postgres.data_directory, Some(list)) {
        warn!(logger, "the list of members can't be copied beside PostgreSQL's data: {}", e);
    }
}
