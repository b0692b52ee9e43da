//! The owners of pgfo's own files, and functions that write them atomically.

use super::marked::{BlockPosition, renewed};
use anyhow::Context as _;
use nix::unistd::User;
use pgfo_system::links::{self, Purpose, Resolved};
use pgfo_system::os::{as_user, write_whole_for};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::Command;

/// The user that the systemd units run the daemon and the guard as.
pub const USER: &str = "postgres";

/// The first line of a generated configuration. It shows readers who wrote the file, and shows `--undo` that the file may be
/// removed.
pub const FIRST_LINE: &str = "Written by pgfo. `pgfo init --undo` removes it.";

/// Returns whether pgfo wrote a configuration.
pub fn is_generated(text: &str) -> bool {
    text.lines().next().and_then(|line| line.strip_prefix("# ")) == Some(FIRST_LINE)
}

/// The owner of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}

impl Owner {
    pub const ROOT: Self = Self { uid: 0, gid: 0 };

    pub fn of_process() -> Self {
        Self { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() }
    }

    /// Returns the owner of an existing path.
    pub fn of(path: &Path) -> io::Result<Self> {
        fs::metadata(path).map(|meta| Self { uid: meta.uid(), gid: meta.gid() })
    }

    fn entry(user: &str) -> anyhow::Result<User> {
        let entry = User::from_name(user).with_context(|| format!("could not look up the user {user}"))?;
        entry.with_context(|| {
            format!("the user {user}, which pgfo runs as, does not exist on this host: install the pgfo package first")
        })
    }

    /// Returns the home directory of a user.
    pub fn home_of(user: &str) -> anyhow::Result<String> {
        Ok(Self::entry(user)?.dir.display().to_string())
    }

    /// Looks up a user of this host by name.
    pub fn named(user: &str) -> anyhow::Result<Self> {
        Self::entry(user).map(|entry| Self { uid: entry.uid.as_raw(), gid: entry.gid.as_raw() })
    }

    /// Returns a command that runs `program` as this user.
    pub fn command(self, program: &Path) -> Command {
        // Only root may set its groups, even to those that it has.
        let is_this_user = self.uid != 0 && self == Self::of_process();
        if is_this_user { Command::new(program) } else { as_user(self.uid, self.gid, program) }
    }
}

/// Returns the password of a role that a setup command or a rotation wrote. A pooler's console may have another one.
pub fn password_in(file: &Path, role: &str) -> Option<String> {
    let text = pgfo_system::limited::read_to_string(file).ok()?;
    text.lines().filter(|line| !line.starts_with('#')).find_map(|line| {
        let mut fields = line.rsplitn(4, ':');
        let (password, user, database) = (fields.next()?, fields.next()?, fields.next()?);
        (user == role && database != "pgbouncer").then(|| password.to_owned())
    })
}

/// Writes a file that is owned by `owner`.
pub fn write(path: &Path, text: &str, mode: u32, owner: Owner) -> anyhow::Result<()> {
    write_whole_for(Some((owner.uid, owner.gid)), path, text.as_bytes(), mode)
        .with_context(|| format!("could not write {}", path.display()))
}

/// Creates a directory that is owned by `owner`, unless it exists.
pub fn make_dir(path: &Path, mode: u32, owner: Owner) -> anyhow::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let made = links::resolve(path, Purpose::Entry).and_then(|resolved| {
        fs::DirBuilder::new().mode(mode).create(&resolved.held)?;
        // Set the mode explicitly, so that a strict umask does not lock out the user who needs the directory.
        give(&resolved, mode, owner)
    });
    made.with_context(|| format!("could not create {}", path.display()))
}

fn give(directory: &Resolved, mode: u32, owner: Owner) -> io::Result<()> {
    let directory = directory.open_directory()?;
    std::os::unix::fs::fchown(&directory, Some(owner.uid), Some(owner.gid))?;
    directory.set_permissions(fs::Permissions::from_mode(mode))
}

/// Creates a directory that is owned by `owner`. Existing parent directories are unchanged, and new ones are owned by root.
pub fn make_dirs(path: &Path, owner: Owner) -> anyhow::Result<()> {
    let missing: Vec<&Path> = path.ancestors().skip(1).take_while(|dir| !dir.exists()).collect();
    missing.into_iter().rev().try_for_each(|dir| make_dir(dir, 0o755, Owner::ROOT))?;
    make_dir(path, 0o700, owner)
}

/// Changes the owner of a file, and follows no link in its place.
pub fn give_file(path: &Path, owner: Owner) -> anyhow::Result<()> {
    links::resolve(path, Purpose::Entry)
        .and_then(|file| std::os::unix::fs::lchown(&file.held, Some(owner.uid), Some(owner.gid)))
        .with_context(|| format!("could not change the owner of {}", path.display()))
}

/// Makes an existing directory private to `owner`, as PostgreSQL requires. A new mount point belongs to root.
pub fn hand_over(path: &Path, owner: Owner) -> anyhow::Result<()> {
    links::resolve(path, Purpose::Change)
        .and_then(|resolved| give(&resolved, 0o700, owner))
        .with_context(|| format!("could not change the owner of {}", path.display()))
}

/// Removes a file, or a directory and its contents, if it exists.
pub fn remove(path: &Path) -> anyhow::Result<()> {
    let removed = links::resolve(path, Purpose::Entry).and_then(|resolved| {
        let path = &resolved.held;
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
    });
    match removed {
        Err(e) if e.kind() != ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
    .with_context(|| format!("could not remove {}", path.display()))
}

/// Replaces pgfo's lines in a file that pgfo does not own. The file's owner and mode are preserved, as is a symbolic link that
/// points to it.
pub fn edit(path: &Path, lines: &[String], place: BlockPosition) -> anyhow::Result<()> {
    change(path, |text| renewed(text, lines, place))
}

/// Like [`edit`], for any change of the text.
pub fn change(path: &Path, edit: impl Fn(&[u8]) -> Vec<u8>) -> anyhow::Result<()> {
    /// Several tasks of the daemon edit `postgresql.conf`, and none may undo another's edit.
    static TURN: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    pgfo_system::foreign_file::change(path, edit)
        .with_context(|| format!("could not update {}", path.display()))
}
