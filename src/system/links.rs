//! Resolves paths for a process that runs as root. The user `postgres` owns many of the directories in which such a process works, and
//! can put a symbolic link anywhere in them. A link is therefore followed only if it gives its owner no access that the owner lacks.

use rustix::fs::{FileType, Mode, OFlags, Stat, fstat, open, openat, readlinkat};
use rustix::io::Errno;
use std::ffi::OsString;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

/// The kernel's limit for the links in one path.
const LINKS_MAX: usize = 40;
const HELD: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// What the caller does with the last component of a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// It reads the file. A link may also lead to a file that every user can read.
    Read,
    /// It changes the file to which the path leads.
    Change,
    /// It creates, replaces or removes the directory entry itself, even if that is a link.
    Entry,
}

/// A path whose directory is held open, so that no later change of a link affects it.
pub struct Resolved {
    /// The path to operate on. It is valid for as long as this value exists. Open it with [`Resolved::flags`].
    pub held: PathBuf,
    /// The path without links, unless this process is not root.
    real: PathBuf,
    directory: Option<OwnedFd>,
}

impl Resolved {
    /// Returns the flags that refuse a link which has appeared in the meantime.
    pub fn flags(&self) -> OFlags {
        if self.directory.is_some() { OFlags::NOFOLLOW } else { OFlags::empty() }
    }

    /// Opens the directory at this path.
    pub fn open_directory(&self) -> io::Result<std::fs::File> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC | self.flags();
        Ok(open(&self.held, flags, Mode::empty())?.into())
    }
}

/// Like `Path::canonicalize`, for a file that is to be changed.
pub fn real_path(path: &Path) -> io::Result<PathBuf> {
    let Resolved { held, real, directory } = resolve(path, Purpose::Change)?;
    if directory.is_some() { held.symlink_metadata().map(|_| real) } else { real.canonicalize() }
}

/// Resolves a path. The last component need not exist.
pub fn resolve(path: &Path, purpose: Purpose) -> io::Result<Resolved> {
    // The kernel makes the links in these directories, and many of them lead to no path.
    let is_kernels = ["/proc", "/dev/fd", "/dev/stdin"].iter().any(|dir| path.starts_with(dir));
    if !rustix::process::geteuid().is_root() || is_kernels {
        return Ok(Resolved { held: path.to_owned(), real: path.to_owned(), directory: None });
    }
    let reversed = |path: &Path| path.iter().rev().map(OsString::from).collect::<Vec<_>>();
    let (mut rest, mut links) = (reversed(&std::path::absolute(path)?), Vec::new());
    let (mut directory, mut real) = (open("/", HELD, Mode::empty())?, PathBuf::from("/"));
    let (name, found) = loop {
        let name = rest.pop().unwrap_or_else(|| ".".into());
        let entry = match openat(&directory, &name, HELD, Mode::empty()) {
            _ if rest.is_empty() && purpose == Purpose::Entry => break (name, None),
            Err(Errno::NOENT) if rest.is_empty() => break (name, None),
            entry => entry?,
        };
        let stat = fstat(&entry)?;
        if FileType::from_raw_mode(stat.st_mode) == FileType::Symlink {
            links.push((stat.st_uid, real.join(&name)));
            if links.len() > LINKS_MAX {
                return Err(Errno::LOOP.into());
            }
            rest.extend(reversed(Path::new(&OsString::from_vec(readlinkat(&entry, "", [])?.into_bytes()))));
        } else if rest.is_empty() {
            break (name, Some(stat));
        } else {
            if name == ".." {
                _ = real.pop()
            } else {
                real.push(&name)
            }
            directory = entry;
        }
    };
    let target = found.map_or_else(|| fstat(&directory), Ok)?;
    let is_allowed = |owner: u32| {
        owner == 0 || owner == target.st_uid || purpose == Purpose::Read && is_public(&target, &real)
    };
    if let Some((owner, link)) = links.iter().find(|(owner, _)| !is_allowed(*owner)) {
        let link = link.display();
        let why = format!(
            "the symbolic link {link} belongs to user {owner}, but leads to a file of another user; if you trust it, run \
             `chown -h root {link}`"
        );
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    }
    let held = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(&name);
    Ok(Resolved { held, real: real.join(name), directory: Some(directory) })
}

/// Returns whether every user can read a file in `directory`.
fn is_public(file: &Stat, directory: &Path) -> bool {
    let is_open = |dir: &Path| rustix::fs::stat(dir).is_ok_and(|dir| dir.st_mode & 0o001 != 0);
    file.st_mode & 0o004 != 0 && directory.ancestors().all(is_open)
}

#[cfg(test)]
mod tests {
    use crate::{limited, os};
    use std::os::unix::fs::{chown, lchown, symlink};

    #[test]
    #[ignore = "needs root: run `make verify`"]
    fn as_root_the_link_of_a_user_leads_only_to_the_files_of_that_user() {
        let dir = tempfile::tempdir().unwrap();
        let (roots, users) = (dir.path().join("root"), dir.path().join("user"));
        for (place, owner) in [(&roots, 0), (&users, 4321)] {
            std::fs::create_dir(place).unwrap();
            os::write_whole_for(Some((owner, owner)), &place.join("file"), b"text", 0o600).unwrap();
            chown(place, Some(owner), None).unwrap();
        }
        let link = |name: &str, target: &str, owner| {
            symlink(target, users.join(name))
                .and_then(|()| lchown(users.join(name), Some(owner), None))
                .unwrap();
            users.join(name)
        };
        let (to_file, to_directory) = (link("a", "../root/file", 4321), link("b", "../root", 4321));
        assert!(limited::read(&to_file).unwrap_err().to_string().contains("chown -h root"));
        assert!(limited::read(to_directory.join("file")).is_err() && super::real_path(&to_file).is_err());
        assert!(os::write_whole(&to_directory.join("new"), b"", 0o600).is_err());
        assert_eq!(std::fs::read_dir(&roots).unwrap().count(), 1);

        assert_eq!(limited::read(link("c", "file", 4321)).unwrap(), b"text");
        lchown(&to_file, Some(0), None).unwrap();
        assert_eq!(super::real_path(&to_file).unwrap(), roots.canonicalize().unwrap().join("file"));
        assert!(limited::read(link("loop", "loop", 0)).is_err());
    }
}
