//! The user that PostgreSQL and the daemons run as: the current user, or another user if the current user is root. PostgreSQL
//! refuses to run as root.

use super::error::{DemoError, Result};
use nix::unistd::User;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// The user that the cluster's processes run as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunAs {
    other: Option<User>,
}

impl RunAs {
    /// Returns the current user. If the current user is root, returns `name`, which defaults to `postgres`. A host whose
    /// PostgreSQL is not from a package may lack that user, and then uses the system's unprivileged user.
    pub fn resolve(name: Option<&str>) -> Result<Self> {
        if !rustix::process::geteuid().is_root() {
            return Ok(Self { other: None });
        }
        let (name, fallback) = (name.unwrap_or("postgres"), name.unwrap_or("nobody"));
        let find = |name| {
            User::from_name(name)
                .map_err(io::Error::from)
                .map_err(DemoError::io("read", Path::new("/etc/passwd")))
        };
        match find(name)?.or(find(fallback)?) {
            Some(other) if !other.uid.is_root() => Ok(Self { other: Some(other) }),
            _ => Err(DemoError::NoSuchUser { user: name.to_owned() }),
        }
    }

    /// Makes `command` run as this user. Root's supplementary groups are dropped as well: the standard library does so whenever
    /// root sets a user.
    pub fn apply<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        if let Some(other) = &self.other {
            command.uid(other.uid.as_raw()).gid(other.gid.as_raw());
            command.env("HOME", &other.dir).env("USER", &other.name).env("LOGNAME", &other.name);
        }
        command
    }

    /// Returns a command that runs `program` as this user in the namespaces that these options of `nsenter` name. Requires root.
    pub fn command_in(&self, namespaces: &[String], program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.args(namespaces);
        if let Some(other) = &self.other {
            // Supplementary groups are dropped with the group.
            command.args([format!("--setgid={}", other.gid), format!("--setuid={}", other.uid)]);
            command.env("HOME", &other.dir).env("USER", &other.name).env("LOGNAME", &other.name);
        }
        command.arg("--").arg(program);
        command
    }

    /// Makes this user the owner of `path`.
    pub fn own(&self, path: &Path) -> Result<()> {
        match &self.other {
            Some(other) => std::os::unix::fs::chown(path, Some(other.uid.as_raw()), Some(other.gid.as_raw()))
                .map_err(DemoError::io("change the owner of", path)),
            None => Ok(()),
        }
    }

    /// Returns true if the processes run as a user other than the current one.
    pub fn is_other(&self) -> bool {
        self.other.is_some()
    }
}
