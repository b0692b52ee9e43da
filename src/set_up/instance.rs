//! Finds the PostgreSQL instances on this host by their processes, and queries them as their operating system user, which needs
//! no password.

use super::files::Owner;
use crate::os::{cwd_inode, names_postgres};
use crate::postgres::{ConnInfo, unit_of};
use anyhow::{Context as _, bail};
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// The field and record separators for `psql`. No name contains them.
const VALUE_ENDS: char = '\x1f';
const ROW_ENDS: char = '\x1e';

/// A running PostgreSQL instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    pub pid: i32,
    pub data_dir: PathBuf,
    /// The directory that contains `pg_ctl` and the other programs.
    pub bin_dir: PathBuf,
    /// The directory of the instance's Unix socket.
    pub socket_dir: PathBuf,
    pub port: u16,
    pub owner: Owner,
    /// The systemd unit that runs the instance.
    pub unit: Option<String>,
}

/// Returns the instances that run directly on this host. Instances in containers are excluded.
pub fn running() -> anyhow::Result<Vec<Instance>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").context("could not search for running PostgreSQL instances")? {
        let pid = entry.ok().and_then(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        // A process that exits during the search is skipped.
        found.extend(pid.and_then(postmaster));
    }
    found.sort_by(|one, other| one.data_dir.cmp(&other.data_dir));
    Ok(found)
}

fn postmaster(pid: i32) -> Option<Instance> {
    let proc = PathBuf::from(format!("/proc/{pid}"));
    if !names_postgres(&fs::read_to_string(proc.join("comm")).ok()?) {
        return None;
    }
    let data_dir = fs::read_link(proc.join("cwd")).ok()?;
    let meta = fs::metadata(&data_dir).ok()?;
    if cwd_inode(pid).ok()? != (meta.dev(), meta.ino()) {
        return None;
    }
    let text = fs::read_to_string(data_dir.join("postmaster.pid")).ok()?;
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    if lines.first()?.parse() != Ok(pid) {
        return None;
    }
    let program = fs::read_link(proc.join("exe")).ok()?;
    Some(Instance {
        pid,
        bin_dir: program.parent()?.to_path_buf(),
        port: lines.get(3)?.parse().ok()?,
        socket_dir: PathBuf::from(lines.get(4)?),
        owner: Owner { uid: meta.uid(), gid: meta.gid() },
        unit: unit_of(pid).ok().flatten(),
        data_dir,
    })
}

impl Instance {
    /// Runs SQL as the instance's superuser, and returns the rows of the one statement that returns any. The SQL is passed on
    /// standard input, because command-line arguments are visible to all users.
    pub fn ask(&self, sql: &str) -> anyhow::Result<Vec<Vec<String>>> {
        let psql = self.bin_dir.join("psql");
        let mut command = self.owner.command(&psql);
        command.args(["-X", "-A", "-t", "-q", "-w", "-v", "ON_ERROR_STOP=1", "-d", "postgres", "-f", "-"]);
        command.args(["-F", &VALUE_ENDS.to_string(), "-R", &ROW_ENDS.to_string()]);
        command.arg("-p").arg(self.port.to_string()).arg("-h").arg(&self.socket_dir);
        for of_root in ["PGUSER", "PGPASSWORD", "PGSERVICE", "PGOPTIONS", "PGSSLMODE"] {
            command.env_remove(of_root);
        }
        command.env("PGAPPNAME", "pgfo").env("PGCONNECT_TIMEOUT", "10").env("LC_ALL", "C").current_dir("/");
        command.env("PGCLIENTENCODING", "UTF8");
        let asking = || format!("could not query the PostgreSQL instance in {}", self.data_dir.display());
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = piped.spawn().with_context(asking)?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(sql.as_bytes()).with_context(asking)?;
        }
        let output = child.wait_with_output().with_context(asking)?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            bail!("{}: {}", asking(), said.trim().replace("psql:<stdin>:", "line "));
        }
        Ok(rows(&String::from_utf8_lossy(&output.stdout)))
    }

    /// Returns the connection string for the daemon, which runs as the instance's owner.
    pub fn conninfo(&self, user: &str) -> String {
        let port = self.port.to_string();
        let socket = self.socket_dir.to_string_lossy();
        ConnInfo::of_parameters([("host", &*socket), ("port", &port), ("user", user), ("dbname", "postgres")])
    }

    /// Describes the instance for messages.
    pub fn says(&self) -> String {
        format!("{} (port {})", self.data_dir.display(), self.port)
    }
}

/// Selects the instance with the given data directory, or the only running instance if no directory is given.
pub fn chosen(found: &[Instance], data_dir: Option<&Path>) -> Result<Option<Instance>, String> {
    if let Some(dir) = data_dir {
        let real = dir.canonicalize().unwrap_or_else(|_| dir.to_path_buf());
        return Ok(found.iter().find(|instance| instance.data_dir == real).cloned());
    }
    match found {
        [] => Ok(None),
        [only] => Ok(Some(only.clone())),
        several => {
            let all: Vec<String> = several.iter().map(Instance::says).collect();
            let why =
                "several PostgreSQL instances are running on this host; choose one with --data-directory";
            Err(format!("{why}: {}", all.join(", ")))
        }
    }
}

fn rows(text: &str) -> Vec<Vec<String>> {
    let text = text.strip_suffix('\n').unwrap_or(text);
    let row = |row: &str| row.split(VALUE_ENDS).map(str::to_owned).collect();
    if text.is_empty() { Vec::new() } else { text.split(ROW_ENDS).map(row).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_may_hold_whatever_people_write() {
        assert_eq!(rows("a|b\x1f\x1ec\n\x1f2\n"), [["a|b", ""], ["c\n", "2"]]);
        assert!(rows("").is_empty());
    }
}
