//! The parts of the old data that are kept for the operator: a report, the WAL after the fork point, and optionally a copy of
//! all data that PostgreSQL can open read-only. The copy is made only on request and if there is enough space.

use super::controldata::ControlData;
use super::copy;
use super::error::{RejoinError, at};
use super::removed::Removed;
use super::room::{Room, data_in};
use super::saved::{files, wal_files};
use super::settings;
use pgfo_events::rejoin::Loss;
use pgfo_system::os::if_there;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::Path;

const REPORT: &str = "lost.json";
const OPEN_BY: &str = "pgfo.conf";
const CLIENTS: &str = "pgfo.hba";

/// Writes the loss report, which is readable by both programs and people.
pub(super) fn report(kept: &Path, loss: &Loss, removed: &Removed) -> Result<(), RejoinError> {
    #[derive(serde::Serialize)]
    struct LossReport<'r> {
        #[serde(flatten)]
        loss: &'r Loss,
        #[serde(flatten)]
        removed: &'r Removed,
    }
    copy::make_dir(kept).map_err(at("could not create", kept))?;
    let text = serde_json::to_vec_pretty(&LossReport { loss, removed })
        .map_err(at("could not write the loss report in", kept))?;
    copy::write(&kept.join(REPORT), &text).map_err(at("could not write the loss report in", kept))
}

/// Returns the report that an earlier run wrote.
pub(super) fn reported(kept: &Path) -> Result<Option<Loss>, RejoinError> {
    let text = if_there(pgfo_system::limited::read(kept.join(REPORT)))
        .map_err(at("could not read the loss report in", kept))?;
    let loss = text.map(|text| serde_json::from_slice(&text)).transpose();
    loss.map_err(at("could not read the loss report in", kept))
}

/// Removes the saved WAL that is also in the new primary's history.
pub(super) fn drop_common_wal(kept: &Path, fork: u64, segment_bytes: u64) -> Result<(), RejoinError> {
    let wal = kept.join("wal");
    for (name, _, number) in wal_files(&wal, segment_bytes).map_err(at("could not read", &wal))? {
        if number < fork {
            fs::remove_file(wal.join(&name)).map_err(at("could not remove", &wal.join(&name)))?;
        }
    }
    Ok(())
}

/// Copies all data, if the file system can share blocks or has enough space in addition to `needed` bytes. Returns whether the
/// copy was made.
pub(super) fn copy_data(room: &Room, kept: &Path, needed: u64) -> Result<bool, RejoinError> {
    let (data, to) = (room.data(), kept.join("data"));
    copy::make_dir(&to).map_err(at("could not create", &to))?;
    let shares = copy::can_share(&data.join("PG_VERSION"), &to).map_err(at("could not examine", &to))?;
    let size: u64 =
        files(data).map_err(at("could not list the files in", data))?.iter().map(|(_, size)| size).sum();
    if !shares
        && copy::free_bytes(&to).map_err(at("could not check the free space in", &to))?
            < needed + size + size / 20
    {
        copy::remove(&to).map_err(at("could not remove", &to))?;
        return Ok(false);
    }
    for name in data_in(data).map_err(at("could not read", data))? {
        tree(&data.join(&name), &to.join(&name)).map_err(at("could not copy", &data.join(&name)))?;
    }
    // A tablespace is a symbolic link. The copy gets its own tablespace directories and links.
    let links = to.join("pg_tblspc");
    for entry in fs::read_dir(&links).map_err(at("could not read", &links))? {
        let link = entry.map_err(at("could not read", &links))?.path();
        let place = kept.join("tablespaces").join(link.file_name().unwrap_or_default());
        copy::make_dir(&kept.join("tablespaces")).map_err(at("could not create", &place))?;
        fs::rename(&link, &place).map_err(at("could not move", &link))?;
        std::os::unix::fs::symlink(&place, &link).map_err(at("could not create the symbolic link", &link))?;
    }
    for dir in [links, kept.join("tablespaces"), to, kept.to_path_buf(), room.path().to_path_buf()] {
        if_there(copy::flush_dir(&dir)).map_err(at("could not fsync", &dir))?;
    }
    Ok(true)
}

/// Returns whether `kept` holds a complete copy that PostgreSQL can open.
pub(super) fn is_openable(kept: &Path) -> bool {
    kept.join("data").join(crate::guard::seal::SEAL_FILE).exists()
}

fn tree(from: &Path, to: &Path) -> io::Result<()> {
    if !fs::metadata(from)?.is_dir() {
        return copy::file(from, to).map(drop);
    }
    copy::make_dir(to)?;
    for name in super::mounts::names_in(from)? {
        tree(&from.join(&name), &to.join(&name))?;
    }
    copy::flush_dir(to)
}

/// Configures the old data so that PostgreSQL can open it on its own, read-only. The instance follows no primary, and listens
/// only on a socket next to the data.
pub(super) fn make_openable(kept: &Path, control: &ControlData) -> Result<(), RejoinError> {
    let data = kept.join("data");
    let mut text = format!(
        "listen_addresses = ''\nunix_socket_directories = '{0}'\nhba_file = '{0}/data/{CLIENTS}'\nhot_standby = on\n\
         recovery_target_timeline = 'current'\n",
        kept.display()
    );
    for (name, value) in &control.sizes {
        // Writing to a string cannot fail.
        let _written = writeln!(text, "{name} = {value}");
    }
    let no_upstream =
        ["primary_conninfo", "primary_slot_name", "restore_command"].map(|name| (name, Some("")));
    settings::set(&data, &no_upstream)?;
    let put = |name: &str, text: &str| {
        copy::write(&data.join(name), text.as_bytes()).map_err(at("could not write to", &data))
    };
    put(OPEN_BY, &text)?;
    put(CLIENTS, "local all all trust\n")?;
    put("standby.signal", "")
}

/// Returns the shell commands that start the old data and connect to it.
pub(super) fn open_by(bin_dir: &Path, kept: &Path) -> String {
    let (bin, kept) = (bin_dir.display(), kept.display());
    format!(
        "{bin}/pg_ctl start -D {kept}/data -l {kept}/log -o '-c config_file={kept}/data/{OPEN_BY}' && {bin}/psql -h {kept} postgres"
    )
}
