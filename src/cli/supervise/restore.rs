//! Makes a base backup, or the data of another cluster, the data of a new cluster.

use super::instance::{self, require};
use super::note::note;
use super::server::{Server, entries, exists, version_in};
use super::settings;
use super::staged::CompleteCopy;
use super::supervisor::Supervisor;
use super::volume::create_private;
use crate::recovery::{self, OptionNames, RECOVERY_SIGNAL, Recovery};
use anyhow::Context as _;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_host::upgrade::{read, write};
use pgfo_postgres::guard::seal;
use pgfo_postgres::rejoin::set_settings;
use pgfo_postgres::{AWAITED_SLOTS, ArchiveGap, Found, MANAGED_SETTINGS, SyncMarker};
use pgfo_set_up::conf_file::{self, AUTO_CONF};
use pgfo_set_up::files;
use pgfo_system::limited::read_to_string;
use pgfo_system::os::if_there;
use pgfo_system::restore_command;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

const LABEL: &str = "backup_label";
/// This file records the options of the restore with which this member has created its cluster.
const ORIGIN: &str = "origin.json";
/// The directory in which a backup is recovered. It holds only a copy, so an unfinished one can be discarded.
pub(super) const STAGING: &str = "restoring";
const OPTIONS: OptionNames = OptionNames {
    target: "PGFO_RESTORE_TO",
    archive: "PGFO_RESTORE_ARCHIVE",
    timeline: "PGFO_RESTORE_TIMELINE",
};
/// The files that tie data to its former cluster.
const TIES: [&str; 10] = [
    pgfo_postgres::CHECKPOINT_LIST,
    seal::SEAL_FILE,
    seal::MARK_FILE,
    ArchiveGap::FILE,
    SyncMarker::FILE,
    pgfo_postgres::included::QUORUM_COMMIT,
    "pgfo.members.json",
    "pgfo.suspended",
    "pgfo.promoting",
    "pg_logical/pgfo.diverged",
];

fn origin(Supervisor { args, .. }: &Supervisor) -> Value {
    json!({ "from": args.restore_from, "to": args.restore_to, "timeline": args.restore_timeline })
}

/// Records that the data directory is about to get the data that the options describe.
pub(super) fn record_origin(supervisor: &Supervisor) -> anyhow::Result<()> {
    write(&supervisor.home.state.join(ORIGIN), &origin(supervisor), 0o600)
}

/// Returns whether the options ask for another restore than the one that has created this member's cluster.
pub(super) fn is_ignored(supervisor: &Supervisor) -> anyhow::Result<bool> {
    let recorded = read::<Value>(&supervisor.home.state.join(ORIGIN))?;
    Ok(supervisor.args.restore_from.is_some() && recorded.is_some_and(|it| it != origin(supervisor)))
}

/// Restores the backup at `from`. The data directory stays empty until the recovery has succeeded.
pub(super) fn from_backup(supervisor: &Supervisor, server: &Server, from: &Path) -> Result<(), Refusal> {
    let staging = supervisor.home.state.join(STAGING);
    files::remove(&staging)?;
    create_private(&staging)?;
    note(format!("restoring the backup {}", from.display()));
    unpack(supervisor, from, &staging)?;
    let major =
        version_in(&staging).filter(|_| staging.join(LABEL).exists()).ok_or_else(|| not_a_backup(from))?;
    let server = server.of_major(&supervisor.args.volume, major)?;
    let has_tablespaces = entries(&staging.join("pg_tblspc"))?.next().is_some()
        || read_to_string(staging.join("tablespace_map")).is_ok_and(|it| !it.is_empty());
    if has_tablespaces {
        return Err(Refusal::refused(format!(
            "the backup has tablespaces: unpack it and them yourself, with its main part in {}, and unset PGFO_RESTORE_FROM",
            server.data_dir.display()
        )));
    }
    if let Some(manifest) =
        [from, &staging].map(|it| it.join("backup_manifest")).iter().find(|it| it.is_file())
    {
        let mut verify = supervisor.home.command(&server.bin_dir.join("pg_verifybackup"));
        verify.args(["--quiet", "--no-parse-wal", "--manifest-path"]).arg(manifest).arg(&staging);
        require(supervisor, &mut verify, "the backup is damaged")?;
    }
    create_private(&staging)?;
    take_over(supervisor, &Server { data_dir: staging.clone(), ..server.clone() })?;
    CompleteCopy::prove(&staging)?.put_in_place(&server)
}

fn not_a_backup(from: &Path) -> Refusal {
    Refusal::refused(format!(
        "{} is not a complete base backup: set PGFO_RESTORE_FROM to the directory or the tar file that pg_basebackup has written",
        from.display()
    ))
}

fn unpack(supervisor: &Supervisor, from: &Path, to: &Path) -> Result<(), Refusal> {
    let run = |program: &str, options: &[&str], paths: [&Path; 2]| {
        let mut command = supervisor.home.command(Path::new(program));
        command.args(options).arg(paths[0]).args((program == "tar").then_some("-C")).arg(paths[1]);
        require(supervisor, &mut command, "could not unpack the backup")
    };
    let part = |start: &str| {
        anyhow::Ok(
            entries(from)?
                .find(|it| it.file_name().is_some_and(|it| it.to_string_lossy().starts_with(start))),
        )
    };
    if from.is_file() {
        return run("tar", &["-xf"], [from, to]);
    }
    if exists(&from.join("PG_VERSION"))? {
        // The recovery must not write to the backup through a link.
        return run("cp", &["-RLT"], [from, to]);
    }
    run("tar", &["-xf"], [&part("base.tar")?.ok_or_else(|| not_a_backup(from))?, to])?;
    part("pg_wal.tar")?.map_or(Ok(()), |wal| run("tar", &["-xf"], [&wal, &to.join("pg_wal")]))
}

/// Releases existing data from its former cluster, and recovers it if it is a backup.
pub(super) fn take_over(supervisor: &Supervisor, server: &Server) -> Result<(), Refusal> {
    let data = &server.data_dir;
    let label = if_there(read_to_string(data.join(LABEL))).context("could not read backup_label")?;
    let is_backup = label.is_some() || exists(&data.join(RECOVERY_SIGNAL))?;
    // A snapshot of a member needs a new timeline too, because its former cluster may have written more WAL.
    let is_snapshot = exists(&data.join(seal::MARK_FILE))?;
    if !is_backup && exists(&data.join(seal::SEAL_FILE))? {
        return Err(Refusal::refused(format!(
            "{} has the data of a standby: give the first member the data of the primary, or delete standby.signal if no other copy \
             has later commits",
            data.display()
        )));
    }
    release(data)?;
    settings::write_files(supervisor, server, &settings::wanted(supervisor, server)?)?;
    if is_backup || is_snapshot { recover(supervisor, server, label.as_deref()) } else { Ok(()) }
}

/// Replays the archive up to the target.
fn recover(supervisor: &Supervisor, server: &Server, label: Option<&str>) -> Result<(), Refusal> {
    let (args, data) = (&supervisor.args, &server.data_dir);
    let own_command = recovery::output(
        Command::new(server.bin_dir.join("postgres")).args(["-C", "restore_command", "-D"]).arg(data),
    )?;
    let command = args.restore_command.as_ref().unwrap_or(&own_command);
    let target = args.restore_to.as_deref().map(|it| recovery::normalized(it, OPTIONS.target)).transpose()?;
    let (target, timeline) = (target.as_deref(), args.restore_timeline.as_deref());
    let recovery = Recovery { data, label, command, target, timeline, names: OPTIONS };
    let mut settings = recovery.prepare()?;
    // An attempt that is discarded must leave no timeline in the archive. The daemon archives the history file later.
    settings.push(("archive_mode", "off"));
    files::write(&data.join(RECOVERY_SIGNAL), "", 0o600, supervisor.home.user()?)?;
    instance::start(supervisor, server, &settings)?;
    if !recovery::await_ready(data, || {}) {
        let why = "the recovery failed for the reason above; if it ended before its target, choose an earlier PGFO_RESTORE_TO, or unset it \
                   to replay everything; a time after a major upgrade needs a backup of the new version";
        return Err(Refusal { exit: Exit::Internal, why: why.to_owned() });
    }
    instance::stop(supervisor, server)?;

    let history = recovery.history()?;
    let name = history.file_name().unwrap_or_default().to_string_lossy();
    if *command != own_command
        && !own_command.is_empty()
        && recovery::look_up(data, &own_command, &name)? != Found::Absent
    {
        return Err(Refusal::refused(format!(
            "the new cluster's archive already has {name} of an earlier copy: name an empty archive in PGFO_ARCHIVE"
        )));
    }
    recovery.check_end(args.restore_from.is_some())?;
    let version = server.major().map(|major| {
        format!("; it is of PostgreSQL {major}, and lacks any commit after an upgrade from that version")
    });
    note(format!("the data was restored to {}{}", recovery.end(), version.unwrap_or_default()));
    Ok(())
}

fn release(data: &Path) -> Result<(), Refusal> {
    let marker = SyncMarker::load(data).context("could not read the state of quorum commit")?;
    let text = conf_file::read_if_there(&data.join(AUTO_CONF))?.unwrap_or_default();
    let command =
        conf_file::lines(&text).filter_map(conf_file::parse).filter(|it| it.0 == "restore_command").last();
    let command = command.map(|(_, value)| value).filter(|it| restore_command::is_pgfos(it));
    let own = command
        .as_deref()
        .filter(|it| !restore_command::is_of_other_file(it))
        .and_then(restore_command::original);
    let mut settings = Vec::from(
        ["primary_conninfo", "primary_slot_name", "recovery_min_apply_delay", AWAITED_SLOTS]
            .map(|it| (it, None)),
    );
    settings.extend(command.is_some().then_some(("restore_command", own.as_deref())));
    settings.extend(
        marker
            .iter()
            .flat_map(|it| MANAGED_SETTINGS.map(|name| (name, it.original.get(name).map(String::as_str)))),
    );
    set_settings(data, &settings)?;
    Ok(TIES.iter().try_for_each(|name| files::remove(&data.join(name)))?)
}
