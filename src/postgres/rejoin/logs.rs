//! Protects the member's server logs if `log_directory` is inside a directory that a rejoin rewinds or replaces, such as
//! `pg_wal/log` or a tablespace. The files are kept in the work area during the rejoin. Logs in any other place are never
//! touched.

use super::archive::setting;
use super::copy;
use super::error::{RejoinError, at};
use super::mounts::{Mounts, names_in};
use super::room::{Room, data_in};
use super::tools::Tools;
use pgfo_system::os::if_there;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// The directory in the work area that holds the log files.
const FILES: &str = "logs";
/// The file in the work area that records the original directory of the log files.
const ORIGIN: &str = "logs.origin";

/// Returns the `log_directory` that the configuration files specify.
pub(super) fn directory(tools: &Tools, data: &Path) -> Result<PathBuf, RejoinError> {
    Ok(data.join(setting(tools, data, "log_directory", None)?))
}

/// Moves the logs into the work area, if they are at risk.
pub(super) fn set_aside(room: &Room, logs: &Path) -> Result<(), RejoinError> {
    move_out(room, logs).map_err(at("could not move aside the server logs in", logs))
}

fn move_out(room: &Room, logs: &Path) -> io::Result<()> {
    let Some(real) = if_there(logs.canonicalize())? else { return Ok(()) };
    let roots = replaced_directories(room.data())?;
    let Some((place, root)) = roots.iter().find(|(_, root)| real.starts_with(root)) else { return Ok(()) };
    // After a base backup, a link such as `pg_wal` points to a different directory.
    let origin = if logs.starts_with(place) { logs } else { &real };
    copy::write(&room.path().join(ORIGIN), origin.as_os_str().as_bytes())?;
    let (aside, mounts) = (room.path().join(FILES), Mounts::read()?);
    copy::make_dir(&aside)?;
    let shared_with_data = real == *root || real.join("PG_VERSION").exists();
    let is_log =
        |name: &OsStr| [".log", ".csv", ".json"].iter().any(|end| name.to_string_lossy().contains(end));
    for name in names_in(&real)? {
        if is_log(&name) || !shared_with_data && real.join(&name).is_file() {
            mounts.transfer(&real.join(&name), &aside.join(&name))?;
        }
    }
    copy::flush_dir(&aside)
}

/// Returns each subdirectory of the data and each tablespace, together with its resolved path.
fn replaced_directories(data: &Path) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let mut places: Vec<PathBuf> = data_in(data)?.iter().map(|name| data.join(name)).collect();
    let links = data.join("pg_tblspc");
    places.extend(if_there(names_in(&links))?.unwrap_or_default().iter().map(|name| links.join(name)));
    let mut found = Vec::new();
    for place in places {
        if let Some(real) = if_there(place.canonicalize())? {
            found.push((place, real));
        }
    }
    Ok(found)
}

/// Moves the saved logs back. They replace files with the same name that came from the primary.
pub(super) fn put_back(room: &Room) -> Result<(), RejoinError> {
    let (note, aside) = (room.path().join(ORIGIN), room.path().join(FILES));
    let restore = || -> io::Result<()> {
        let Some(origin) = if_there(pgfo_system::limited::read(&note))? else { return Ok(()) };
        if aside.exists() {
            let origin = Path::new(OsStr::from_bytes(&origin));
            copy::make_dir(origin)?;
            Mounts::read()?.transfer(&aside, origin)?;
        }
        fs::remove_file(&note)
    };
    restore().map_err(at("could not restore the server logs from", &aside))
}
