//! Takes a new base backup when the data cannot be rewound. The backup is created next to the old data, which is kept.

use super::Job;
use super::backup_proof::{BackupProof, Flaw, Original};
use super::copy;
use super::error::{RejoinError, at};
use super::held_wal::backup_name;
use super::mounts::Mounts;
use super::places::{self, Places};
use super::primary::Primary;
use super::progress::Meter;
use super::room::Room;
use super::saved::files;
use super::settings;
use super::source::{BackupCheckpoint, Source};
use super::tools::{STALL_MAX, Tools, succeeded};
use crate::ConnInfo;
use crate::format::expand::expand;
use crate::stall::{Stall, group_work};
use pgfo_events::rejoin::{News, Step};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// With the default `wal_sender_timeout`, the source ends a base backup after an outage of this length too.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// A backup tool may prepare its files on another host for a long time.
const COPY_STALL_MAX: Duration = Duration::from_secs(3600);
/// The bytes per second to which `pg_basebackup` can be limited.
pub const COPY_RATES: RangeInclusive<u64> = 32 << 10..=1 << 30;
/// The label of the base backups that become a member's data.
pub const COPY_LABEL: &str = "pgfo copy";
/// The number of backups after which a rejoin gives up, if a database was copied during each of them.
const ATTEMPTS_MAX: u32 = 3;
/// The file that lists the directories outside the work area while they are being filled.
const MADE: &str = "new.tablespaces";

/// Takes a base backup into the work area. Tablespaces and a relocated `pg_wal` get new directories on their current disks,
/// named after `stamp`.
pub(super) fn take(
    tools: &Tools,
    job: &Job,
    primary: &Primary<'_>,
    room: &Room,
    stamp: &str,
    on_news: &mut dyn FnMut(News),
) -> Result<BackupProof, RejoinError> {
    let mut attempts = 1;
    loop {
        let Flaw { what, is_transient } = match take_once(tools, job, primary, room, stamp, on_news)? {
            Ok(proof) => return Ok(proof),
            Err(flaw) => flaw,
        };
        let why = format!("the new data was not used, because it is {what}");
        let remedy = if job.copy_command.is_some() || !is_transient {
            "take a new backup, or copy the primary instead, as `pgfo rejoin --rebuild --from-primary` does"
        } else if attempts == ATTEMPTS_MAX {
            "repeat the command while no database is moved, and no template is changed after its use"
        } else {
            on_news(News::Note(format!("{why}; taking another base backup")));
            attempts += 1;
            continue;
        };
        return Err(RejoinError::Failed(format!("{why}: {remedy}")));
    }
}

fn take_once(
    tools: &Tools,
    job: &Job,
    primary: &Primary<'_>,
    room: &Room,
    stamp: &str,
    on_news: &mut dyn FnMut(News),
) -> Result<Result<BackupProof, Flaw>, RejoinError> {
    let original = Original::read(primary)?;
    let (new, made) = (room.new_data(), room.path().join(MADE));
    // An interrupted run left a partial copy on the other disks, under a different name.
    let listed = pgfo_system::limited::read_to_string(&made).unwrap_or_default();
    for left in listed.lines().map(Path::new).chain([new.as_path()]) {
        copy::remove(left).map_err(at("could not remove the leftovers of an earlier run in", left))?;
    }
    // After an interrupted rewind, the old data is still in the work directory.
    let work = room.work();
    let old = if work.join("pg_tblspc").exists() { work.as_path() } else { room.data() };
    let (places, mut list) = (Places::of(old, &job.state_dir)?, String::new());
    let mut create_in = |place: &Path| -> Result<PathBuf, RejoinError> {
        let dir = places::create_own(place, stamp).map_err(at("could not create a directory in", place))?;
        list.push_str(&format!("{}\n", dir.display()));
        copy::write(&made, list.as_bytes()).map_err(at("could not write", &made))?;
        Ok(dir)
    };
    let wal = places.wal.as_deref().map(&mut create_in).transpose()?;
    if let Some(command) = &job.copy_command {
        on_news(News::Note("running the copy command".to_owned()));
        bring_with(tools, command, &new, &[])?;
        if let Some(wal) = &wal {
            move_wal(&new.join("pg_wal"), wal).map_err(at("could not move the WAL to", wal))?;
        }
    } else {
        let mut arguments = vec![format!("--pgdata={}", new.display())];
        arguments.extend(wal.map(|wal| format!("--waldir={}", wal.display())));
        let source = Source::open(tools, job, primary)?;
        for (oid, location) in source.tablespaces()? {
            arguments.push(mapping(&location, &create_in(&places.tablespace(&oid, Path::new(&location)))?));
        }
        let checkpoint = source.backup_checkpoint()?;
        drop(source);
        stream(tools, job, &arguments, &checkpoint, on_news)?;
    }
    let proof = original.prove(tools, primary, &new)?;
    if proof.is_err() {
        return Ok(proof);
    }
    if job.copy_command.is_some() {
        keep_restore_command(job, room)?;
    }
    // The directories now belong to the new data.
    copy::remove_file(&made).map_err(at("could not remove", &made))?;
    Ok(proof)
}

/// Returns the option of `pg_basebackup` that moves a tablespace.
pub(super) fn mapping(from: &str, to: &Path) -> String {
    let escaped = |path: &str| path.replace('=', "\\=");
    format!("--tablespace-mapping={}={}", escaped(from), escaped(&to.display().to_string()))
}

/// Runs `pg_basebackup` with the arguments that name its directories.
fn stream(
    tools: &Tools,
    job: &Job,
    directories: &[String],
    checkpoint: &BackupCheckpoint,
    on_news: &mut dyn FnMut(News),
) -> Result<(), RejoinError> {
    let source = job.source.as_ref().unwrap_or(&job.primary_connector).conninfo();
    let mode = if checkpoint.is_spread { "--checkpoint=spread" } else { "--checkpoint=fast" };
    let rate = job.copy_rate_max.map(|rate| format!("--max-rate={}k", rate >> 10));
    let options = Vec::from_iter(directories.iter().cloned().chain(rate).chain([mode.to_owned()]));
    if checkpoint.is_spread {
        on_news(News::Step(Step::Checkpoint));
        on_news(News::Note(format!(
            "the backup begins after a spread checkpoint on {}, in at most {} minutes; CHECKPOINT there ends that wait",
            job.primary,
            checkpoint.length_max.as_secs().div_ceil(60)
        )));
    }
    run_base_backup(tools, (source, &backup_name(job)), &options, checkpoint.length_max, on_news)
}

/// Runs `pg_basebackup` under an application name. It may wait for its checkpoint for `checkpoint_max`.
pub(super) fn run_base_backup(
    tools: &Tools,
    (source, name): (&ConnInfo, &str),
    options: &[String],
    checkpoint_max: Duration,
    on_news: &mut dyn FnMut(News),
) -> Result<(), RejoinError> {
    let (source, password) = ConnInfo::password_apart(&source.for_program(name, SILENCE_MAX));
    let source = format!("--dbname={source}");
    let label = format!("--label={COPY_LABEL}");
    let mut arguments = vec![&source, "--wal-method=stream", "--progress", "--no-password", &label];
    // The slots on the primary follow the reported position, which is otherwise up to 10 s old.
    arguments.push("--status-interval=1");
    arguments.extend(options.iter().map(String::as_str));
    let stall = Stall { max: STALL_MAX + checkpoint_max, work: &group_work };
    let mut meter = Meter::new(Step::BaseBackup);
    let env = password.as_deref().map(|password| ("PGPASSWORD", password));
    let report = tools.run(stall, "pg_basebackup", &arguments, env.as_slice(), &mut |_| {}, &mut |bytes| {
        if let Some(progress) = meter.read(bytes) {
            on_news(News::Progress(progress));
        }
    });
    succeeded("pg_basebackup", &report)
}

/// Replaces the `pg_wal` of a copy with a link to the empty directory `place`, unless the copy has a link of its own.
pub(super) fn move_wal(wal: &Path, place: &Path) -> std::io::Result<()> {
    if wal.is_symlink() {
        return std::fs::remove_dir(place);
    }
    if wal.exists() {
        Mounts::read()?.transfer(wal, place)?;
    }
    std::os::unix::fs::symlink(place, wal)?;
    [place, wal].iter().filter_map(|path| path.parent()).try_for_each(copy::flush_dir)
}

/// Runs the operator's command to create the copy. It may use further placeholders than `%d`.
pub(super) fn bring_with(
    tools: &Tools,
    command: &str,
    new: &Path,
    further: &[(char, &str)],
) -> Result<(), RejoinError> {
    empty(new)?;
    let line = expand(command, &[&[('d', &*new.display().to_string())], further].concat())
        .map_err(|why| RejoinError::Refused(format!("invalid copy command: {why}")))?;
    // The files may arrive through a process that the command has not started, such as an SSH server.
    let work = |group| Ok(group_work(group)? + files(new)?.iter().map(|(_, size)| size).sum::<u64>());
    succeeded("the copy command", &tools.shell(&line, Stall { max: COPY_STALL_MAX, work: &work }))?;
    if !new.join("PG_VERSION").exists() {
        let why = format!("the copy command succeeded, but left no data in {}", new.display());
        return Err(RejoinError::Failed(why));
    }
    // Unlike `pg_basebackup`, the command may not have flushed its files.
    tools.text("initdb", &["--sync-only", "--pgdata", &new.display().to_string()]).map(drop)
}

/// Adopts the `restore_command` that a copy command has configured, for the WAL that the primary no longer has.
fn keep_restore_command(job: &Job, room: &Room) -> Result<(), RejoinError> {
    const RESTORES: &str = "restore_command";
    let new = &room.new_data();
    let (theirs, ours) = (settings::get(new, RESTORES)?, settings::get(&job.data_dir, RESTORES)?);
    match (theirs, ours) {
        (Some(theirs), None) => {
            // pgBackRest refers to the directory that it filled, but the data will be moved from there.
            let theirs = theirs.replace(&new.display().to_string(), &room.data().display().to_string());
            settings::set(&job.data_dir, &[(RESTORES, Some(&theirs))])
        }
        _ => Ok(()),
    }
}

/// Creates an empty directory, replacing any leftovers of an earlier run.
fn empty(place: &Path) -> Result<(), RejoinError> {
    copy::remove(place).and_then(|()| copy::make_dir(place)).map_err(at("could not create", place))
}
