//! Takes a new base backup when the data cannot be rewound. The backup is created next to the old data, which is kept.

use super::Job;
use super::copy;
use super::error::{RejoinError, at};
use super::primary::Primary;
use super::progress::Meter;
use super::room::Room;
use super::settings;
use super::tools::{Tools, succeeded};
use crate::events::rejoin::{News, Step};
use crate::postgres::{ConnInfo, expand};
use std::path::Path;

/// The file that lists the tablespace directories while they are being filled.
const MADE: &str = "new.tablespaces";

/// Takes a base backup into the work area. Tablespaces and a relocated `pg_wal` get new subdirectories of their current
/// directories, named after `stamp`.
pub(super) fn take(
    tools: &Tools,
    job: &Job,
    primary: &Primary<'_>,
    room: &Room,
    stamp: &str,
    on_news: &mut dyn FnMut(News),
) -> Result<(), RejoinError> {
    let source =
        job.source.as_ref().unwrap_or(&job.primary_connector).conninfo().to_libpq_string("pgfo rejoin");
    let (source, password) = ConnInfo::password_apart(&source);
    let new = room.new_data();
    copy::remove(&new).map_err(at("could not remove the leftovers of an earlier run in", &new))?;
    if let Some(command) = &job.copy_command {
        return bring(tools, job, command, room);
    }
    // After an interrupted rewind, the old data is still in the work directory.
    let work = room.work();
    let old = if work.join("pg_tblspc").exists() { work.as_path() } else { room.data() };
    let below = format!("pgfo-{stamp}");
    let mut arguments = vec![
        format!("--dbname={source}"),
        format!("--pgdata={}", new.display()),
        "--wal-method=stream".to_owned(),
        "--checkpoint=fast".to_owned(),
        "--progress".to_owned(),
        "--no-password".to_owned(),
    ];
    if let Ok(wal) = std::fs::read_link(old.join("pg_wal")) {
        let place = old.join(wal).join(&below);
        empty(&place)?;
        arguments.push(format!("--waldir={}", place.display()));
    }
    // An interrupted run left a partial copy in the tablespaces, under a different name.
    let made = room.path().join(MADE);
    for left in crate::limited::read_to_string(&made).unwrap_or_default().lines().map(Path::new) {
        copy::remove(left).map_err(at("could not remove the leftovers of an earlier run in", left))?;
    }
    let mut places = String::new();
    for (oid, location) in primary.tablespaces()? {
        let here =
            std::fs::read_link(old.join("pg_tblspc").join(oid)).unwrap_or_else(|_| location.clone().into());
        let place = here.join(&below);
        places.push_str(&format!("{}\n", place.display()));
        copy::write(&made, places.as_bytes()).map_err(at("could not write", &made))?;
        empty(&place)?;
        let escaped = |path: &str| path.replace('=', "\\=");
        let mapping = format!("{}={}", escaped(&location), escaped(&place.display().to_string()));
        arguments.push(format!("--tablespace-mapping={mapping}"));
    }
    let mut meter = Meter::new(Step::BaseBackup);
    let env = password.as_deref().map(|password| ("PGPASSWORD", password));
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let report = tools.run("pg_basebackup", &arguments, env.as_slice(), &mut |_| {}, &mut |bytes| {
        if let Some(progress) = meter.read(bytes) {
            on_news(News::Progress(progress));
        }
    });
    succeeded("pg_basebackup", &report)?;
    // The tablespace directories now belong to the new data.
    copy::remove_file(&made).map_err(at("could not remove", &made))
}

/// Runs the operator's command to create the copy. For WAL that the primary no longer has, PostgreSQL uses the
/// `restore_command` that this command configured.
fn bring(tools: &Tools, job: &Job, command: &str, room: &Room) -> Result<(), RejoinError> {
    let new = &room.new_data();
    empty(new)?;
    let line = expand(command, &[('d', &new.display().to_string())])
        .map_err(|why| RejoinError::Refused(format!("invalid copy command: {why}")))?;
    succeeded("the copy command", &tools.shell(&line))?;
    if !new.join("PG_VERSION").exists() {
        let why = format!("the copy command succeeded, but left no data in {}", new.display());
        return Err(RejoinError::Failed(why));
    }
    const RESTORES: &str = "restore_command";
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
