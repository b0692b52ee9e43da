//! Persists the member list that is in effect in the event log (M6). The list is stored in a file for the next daemon process
//! and for other commands.

use anyhow::Context as _;
use pgfo_config::{Config, Membership, Moves, copy_members, keep_members, read_members};
use pgfo_core::MemberView;
use pgfo_events::MemberList;
use pgfo_peer::KnownMembers;
use pgfo_system::control::ControlError;
use pgfo_system::text::closest;
use slog::{Logger, warn};

/// Returns the summary of the member list that this member sends to the others.
pub(crate) fn known(membership: &Membership) -> KnownMembers {
    let (now, first) = (membership.digest_without_locations(), membership.digest_of_first());
    KnownMembers::new(now, first, membership.list().is_some())
}

/// Returns the configuration with the list of the event log, if the members file differs from that. A log without a roster has no
/// list yet, and uses the list of the file.
pub(crate) fn corrected(config: &Config, view: &MemberView) -> anyhow::Result<Option<Config>> {
    let in_force = in_log(view);
    // M6: an old copy of the log may have been restored. Without the file, this member could not reach the members that have
    // the newer list.
    if config.membership.list().map_or(view.membership.roster.number == 0, |list| view.is_older_than(list))
        || config.membership.is_by(in_force)
    {
        return Ok(None);
    }
    anyhow::ensure!(
        !config.shadow,
        "the member list has changed since this shadow daemon last ran: move its log directory {} away",
        config.log.directory.display()
    );
    config.with_members(in_force).map(Some).map_err(anyhow::Error::msg)
}

/// Returns the list that is in effect in the event log.
pub(crate) fn in_log(view: &MemberView) -> Option<&MemberList> {
    view.membership.listed.as_ref().map(|listed| &listed.list)
}

/// Stores the list of `config` where commands and the next process read it, and stores a spare copy next to PostgreSQL's data.
/// Without a list, both files are removed. This call blocks.
pub(crate) fn store(config: &Config, logger: &Logger) -> anyhow::Result<()> {
    let (list, log) = (config.membership.list().map(|list| &**list), &config.log.directory);
    // A damaged file is replaced.
    if !read_members(log).is_ok_and(|stored| stored.as_ref() == list) {
        keep_members(log, list).with_context(|| format!("could not store it in {}", log.display()))?;
    }
    let moves = Moves::read(log)?;
    let pending = moves.pending(list.map_or(&[], |list| &list.members));
    if pending != moves {
        pending.store(log).context("could not remove the moves that it has completed")?;
    }
    let Some(postgres) = config.postgres.as_ref().filter(|_| !config.shadow) else { return Ok(()) };
    match copy_members(&postgres.data_directory, list) {
        Err(why) if list.is_some() => {
            warn!(logger, "could not store a copy of the member list next to PostgreSQL's data: {}", why);
            Ok(())
        }
        // Commands would treat a copy that is left as the list in effect.
        copied => copied.context("could not remove the copy of the previous list"),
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
