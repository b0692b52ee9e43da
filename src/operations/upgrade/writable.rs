//! Replaces `pgfo.toml`, and finds the places that an upgrade could not write before it stops the clients.

use anyhow::{Context as _, anyhow, ensure};
use pgfo_set_up::files::{self, Owner};
use pgfo_system::links::real_path;
use pgfo_system::os::{if_there, write_whole, write_whole_for};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

/// PostgreSQL's backups and `pg_rewind` skip a file with this prefix.
const TRIAL: &str = "pgsql_tmp.0";

/// Replaces the text of a file, or of the file that a symbolic link points to.
pub(super) fn replace(file: &Path, text: &str) -> anyhow::Result<()> {
    real_path(file)
        .and_then(|real| write_like(&real, &real, text.as_bytes()))
        .with_context(|| format!("could not update {}", file.display()))
}

/// Writes a file with the owner and the mode of `model`. Only its members can keep the group, so the owner gives up a group that
/// grants nothing.
fn write_like(model: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let meta = fs::metadata(model)?;
    let mode = meta.mode() & 0o7777;
    let without_group = (mode & !0o070) | ((mode & 0o007) << 3);
    let may_regroup = meta.uid() == Owner::of_process().uid && (meta.gid() == 0 || mode == without_group);
    match write_whole_for(Some((meta.uid(), meta.gid())), path, bytes, mode) {
        Err(why) if may_regroup && why.kind() == io::ErrorKind::PermissionDenied => {
            write_whole(path, bytes, without_group)
        }
        written => written,
    }
}

/// Fails unless [`replace`] would succeed. It leaves the file as it is.
pub(super) fn require_replaceable(file: &Path) -> anyhow::Result<()> {
    let real = real_path(file).with_context(|| format!("could not examine {}", file.display()))?;
    require_renamable(&real)?;
    let (trial, Owner { uid, gid }, name) = (real.with_file_name(TRIAL), Owner::of_process(), real.display());
    let written = write_like(&real, &trial, b"\n");
    remove_trial(&trial)?;
    written.map_err(|why| {
        anyhow!("the upgrade could not update {name}: {why}; run `chown {uid}:{gid} {name}` there")
    })
}

/// Fails unless this user can rename the file, if it exists, or rename another file to it.
pub(super) fn require_renamable(file: &Path) -> anyhow::Result<()> {
    let name = file.display();
    let found = statx(CWD, file, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty()).map_err(io::Error::from);
    let Some(found) = if_there(found).with_context(|| format!("could not examine {name}"))? else {
        return Ok(());
    };
    ensure!(
        !found.stx_attributes.intersects(StatxAttributes::IMMUTABLE | StatxAttributes::APPEND),
        "the upgrade could not replace {name}, which is immutable or append-only: run `chattr -ia {name}` there"
    );
    ensure!(
        !found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT),
        "the upgrade could not replace {name}, which is a mount point: mount its directory instead"
    );
    file.parent().map_or(Ok(()), require_directory)
}

/// Fails unless this user can create a file in the directory.
pub(super) fn require_directory(directory: &Path) -> anyhow::Result<()> {
    let trial = directory.join(TRIAL);
    let written = write_whole(&trial, b"\n", 0o600);
    remove_trial(&trial)?;
    written.map_err(|why| {
        let (name, uid) = (directory.display(), Owner::of_process().uid);
        anyhow!("the upgrade could not write to {name}: {why}; make that directory writable for the user with ID {uid}")
    })
}

/// A write that has failed may have left its temporary file.
fn remove_trial(trial: &Path) -> anyhow::Result<()> {
    let unfinished = trial.with_file_name(format!("{TRIAL}.new"));
    [trial, &unfinished].into_iter().filter(|it| it.exists()).try_for_each(files::remove)
}
