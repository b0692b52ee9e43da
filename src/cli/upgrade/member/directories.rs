//! Chooses, creates and removes the directories of the two versions. One version's directory can be inside the other's.

use crate::upgrade::places::{candidates, renumbered};
use anyhow::{Context as _, bail};
use pgfo_api::upgrade::{Places, Record};
use pgfo_set_up::files;
use pgfo_system::os::if_there;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

const CONTROL: &str = "global/pg_control";
/// The name that `pg_upgrade` gives the old control file.
const RETIRED_CONTROL: &str = "global/pg_control.old";

pub(super) fn entries(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let read =
        || fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>();
    let found = if_there(read()).with_context(|| format!("could not read {}", directory.display()))?;
    Ok(found.unwrap_or_default().into_iter().filter(|path| !path.ends_with("lost+found")).collect())
}

/// Returns whether an entry of a data directory holds PostgreSQL's data or state, and not the operator's files or settings.
pub(super) fn is_data(entry: &Path) -> bool {
    let name = entry.file_name().unwrap_or_default().to_string_lossy();
    let is_own_directory = name.starts_with("pg_") && entry.is_dir() && name != "pg_log";
    let prefixes = [
        "postmaster.",
        "backup_label",
        "backup_manifest",
        "tablespace_map",
        "pgsql_tmp",
        "pgfo.archive",
        "pgfo-start",
    ];
    is_own_directory
        || ["base", "global", "PG_VERSION", "current_logfiles"].contains(&&*name)
        || name.ends_with(".signal")
        || prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns the first place next to or inside `directory` to which this user can link the file `sample`.
fn successor(directory: &Path, sample: &Path, old: u32, new: u32) -> anyhow::Result<PathBuf> {
    let can_link = |place: &PathBuf| {
        let trial = place
            .ancestors()
            .find(|it| it.exists())
            .unwrap_or(place)
            .join(format!("pgsql_tmp.{:x}", rand::random::<u64>()));
        fs::hard_link(sample, &trial).and_then(|()| fs::remove_file(&trial)).is_ok()
    };
    let found = candidates(directory, old, new).into_iter().find(can_link);
    found.with_context(|| {
        format!("the file system of {} allows no hard links: upgrade by hand", directory.display())
    })
}

/// Chooses the places of the new version, none of which may be in use.
pub(super) fn choose_new(old: &Places, major: u32, bin: PathBuf) -> anyhow::Result<Places> {
    let data = successor(&old.data, &old.data.join("PG_VERSION"), old.major, major)?;
    let wal = old.wal.as_ref().map(|wal| {
        let segment = entries(wal)?
            .into_iter()
            .filter(|it| it.is_file())
            .max()
            .context("the WAL directory is empty")?;
        // A directory in the old pg_wal must not look like the new data directory.
        let place = successor(wal, &segment, old.major, major)?;
        anyhow::Ok(if place.starts_with(&data) { wal.join(major.to_string()) } else { place })
    });
    let config_file = old.config_file.as_ref().map(|file| {
        let (directory, name) =
            file.parent().zip(file.file_name()).context("its config_file has no directory")?;
        let usual = renumbered(&directory.to_string_lossy(), old.major, major).map(PathBuf::from);
        let why = || {
            format!("the path of its configuration, {}, has no version: upgrade by hand", directory.display())
        };
        anyhow::Ok(usual.with_context(why)?.join(name))
    });
    let new = Places { major, bin, data, wal: wal.transpose()?, config_file: config_file.transpose()? };
    require_unused(old, &new).map(|()| new)
}

pub(super) fn require_unused(old: &Places, new: &Places) -> anyhow::Result<()> {
    let used = new.directories().map(|it| Ok((!entries(it)?.is_empty()).then(|| it.to_owned())));
    let mut used =
        used.collect::<anyhow::Result<Vec<_>>>()?.into_iter().flatten().chain(tablespaces(old, new.major)?);
    let Some(directory) = used.next() else { return Ok(()) };
    let name = new.config_file.as_deref().and_then(|file| file.parent()?.file_name());
    let debian =
        name.map(|name| format!(", or run `pg_dropcluster --stop {} {}`", new.major, name.display()));
    bail!(
        "{} is not empty: if you do not need it there, move it away{}",
        directory.display(),
        debian.unwrap_or_default()
    )
}

/// Refuses a layout in which the removal of the old version would take data of the new one with it.
pub(super) fn require_separate(old: &Places) -> anyhow::Result<()> {
    let real =
        |path: &Path| fs::canonicalize(path).with_context(|| format!("could not examine {}", path.display()));
    let links = entries(&old.data.join("pg_tblspc"))?.into_iter().filter(|it| it.is_symlink());
    let inner = links.map(|link| real(&link)).collect::<anyhow::Result<Vec<_>>>()?;
    for directory in old.directories() {
        let (outer, data) = (real(directory)?, (directory != old.data).then(|| real(&old.data)).transpose()?);
        if let Some(inside) = inner.iter().chain(&data).find(|it| it.starts_with(&outer)) {
            bail!(
                "{} is inside {}, which the upgrade replaces: move it elsewhere",
                inside.display(),
                directory.display()
            );
        }
    }
    Ok(())
}

/// Returns the directories that have to be created for these places, the deepest first.
pub(super) fn missing(places: &Places) -> Vec<PathBuf> {
    places
        .directories()
        .flat_map(|it| it.ancestors().take_while(|it| !it.exists()))
        .map(Path::to_owned)
        .collect()
}

/// Returns the directories of the version `major` in the tablespaces of an instance.
fn tablespaces(of: &Places, major: u32) -> anyhow::Result<Vec<PathBuf>> {
    let is_of_version = |it: &PathBuf| {
        it.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&format!("PG_{major}_")))
    };
    let all = entries(&of.data.join("pg_tblspc"))?
        .iter()
        .map(|link| entries(link))
        .collect::<anyhow::Result<Vec<_>>>()?;
    Ok(all.into_iter().flatten().filter(is_of_version).collect())
}

pub(super) fn has_group_access(places: &Places) -> anyhow::Result<bool> {
    Ok(fs::metadata(&places.data).context("could not examine the data directory")?.mode() & 0o040 != 0)
}

/// Returns the mode of the directories of an instance like this one.
pub(super) fn mode(like: &Places) -> anyhow::Result<u32> {
    Ok(if has_group_access(like)? { 0o750 } else { 0o700 })
}

pub(super) fn create(directory: &Path, mode: u32) -> anyhow::Result<()> {
    let created = fs::create_dir_all(directory);
    created
        .and_then(|()| fs::set_permissions(directory, fs::Permissions::from_mode(mode)))
        .with_context(|| format!("could not create {}", directory.display()))
}

/// Creates an empty new data directory, with its `pg_wal`.
pub(super) fn create_new(record: &Record) -> anyhow::Result<()> {
    remove_new(record)?;
    let (new, mode) = (&record.new, mode(&record.old)?);
    create(&new.data, mode)?;
    let Some(wal) = &new.wal else { return Ok(()) };
    create(wal, mode)?;
    symlink(wal, new.data.join("pg_wal")).context("could not link pg_wal")
}

/// Removes a file or a directory, but not the places in `spared` or a mount point.
fn remove(path: &Path, spared: &Places) -> anyhow::Result<()> {
    if spared.directories().any(|it| it == path) {
        return Ok(());
    }
    if path.is_symlink() || !path.is_dir() {
        return files::remove(path);
    }
    entries(path)?.iter().try_for_each(|entry| remove(entry, spared))?;
    // A mount point stays, and so does a directory that holds a spared one.
    let _may_stay = fs::remove_dir(path);
    Ok(())
}

/// Removes everything that the upgrade has created for the new version. The old version's files are other links, and stay.
pub(super) fn remove_new(Record { old, new, made, .. }: &Record) -> anyhow::Result<()> {
    tablespaces(old, new.major)?.iter().try_for_each(|directory| files::remove(directory))?;
    for directory in new.directories() {
        entries(directory)?.iter().try_for_each(|entry| remove(entry, old))?;
    }
    // Another instance may use a parent by now.
    made.iter().for_each(|directory| _ = fs::remove_dir(directory));
    Ok(())
}

/// Removes the data of `version`, but keeps its settings and its links to the WAL directory and to the tablespaces.
pub(super) fn remove_data(version: &Places, other: &Places) -> anyhow::Result<()> {
    files::remove(&version.data.join("PG_VERSION"))?;
    tablespaces(version, version.major)?.iter().try_for_each(|directory| files::remove(directory))?;
    let wal = version.data.join("pg_wal");
    let data = entries(&version.data)?
        .into_iter()
        .filter(|entry| is_data(entry) && !(version.wal.is_some() && *entry == wal));
    let files = version.wal.iter().map(|wal| entries(wal)).collect::<anyhow::Result<Vec<_>>>()?.concat();
    data.chain(files.into_iter().filter(|entry| is_wal(entry))).try_for_each(|entry| remove(&entry, other))
}

/// Returns whether an entry of a WAL directory is PostgreSQL's. The operator may keep other files on that disk.
fn is_wal(entry: &Path) -> bool {
    let name = entry.file_name().unwrap_or_default().to_string_lossy();
    let stem = name.split('.').next().unwrap_or_default();
    ["archive_status", "summaries", "xlogtemp"].contains(&stem)
        || [8, 24].contains(&stem.len()) && stem.bytes().all(|it| it.is_ascii_hexdigit()) && entry.is_file()
}

/// Removes the old version's data and configuration. Its server logs stay.
pub(super) fn remove_old(Record { old, new, .. }: &Record) -> anyhow::Result<()> {
    remove_data(old, new)?;
    for directory in old.directories() {
        let stays = |entry: &PathBuf| {
            entry.ends_with("log") || entry.ends_with("pg_log") || old.wal.as_deref() == Some(directory)
        };
        entries(directory)?.iter().filter(|entry| !stays(entry)).try_for_each(|entry| remove(entry, new))?;
        // Debian has a directory for each version.
        let is_versions = |it: &&Path| it.ends_with(old.major.to_string());
        std::iter::once(directory)
            .chain(directory.parent().filter(is_versions))
            .for_each(|it| _ = fs::remove_dir(it));
    }
    Ok(())
}

/// U1: renames the control file as `pg_upgrade` does, so that not even a manual start can run both versions on the same files.
pub(super) fn set_startable(places: &Places, is_startable: bool) -> anyhow::Result<()> {
    let (from, to) = if is_startable { (RETIRED_CONTROL, CONTROL) } else { (CONTROL, RETIRED_CONTROL) };
    let renamed = || {
        if !is_startable || !places.data.join(CONTROL).try_exists()? {
            if_there(fs::rename(places.data.join(from), places.data.join(to)))?;
        }
        File::open(places.data.join("global"))?.sync_all()
    };
    renamed().context("could not rename the old control file")
}

/// Flushes the file systems of an instance.
pub(super) fn flush(places: &Places) -> anyhow::Result<()> {
    let tablespaces = entries(&places.data.join("pg_tblspc"))?;
    places.directories().chain(tablespaces.iter().map(PathBuf::as_path)).try_for_each(|directory| {
        let flushed = File::open(directory).and_then(|file| Ok(rustix::fs::syncfs(file)?));
        flushed.with_context(|| format!("could not flush {}", directory.display()))
    })
}
