//! Finds the PostgreSQL instances on this host by their processes, and queries them as a superuser.

use super::files::{Owner, USER};
use super::login::{self, Login};
use anyhow::{Context as _, bail};
use pgfo_postgres::{ConnInfo, unit_of};
use pgfo_system::os::{cwd_inode, names_postgres};
use pgfo_system::proc;
use pgfo_system::program::{Limit, Run as _};
use pgfo_system::wait::Wait;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The field and record separators for `psql`. No name contains them.
const VALUE_ENDS: char = '\x1f';
const ROW_ENDS: char = '\x1e';
const READY_WITHIN: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The login that worked last, so that the operator types a password only once.
static LAST_LOGIN: Mutex<Option<(PathBuf, Login)>> = Mutex::new(None);

/// The rows of a query, or the reason why the login failed.
type Attempt = Result<Vec<Vec<String>>, String>;

/// A running PostgreSQL instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    pub pid: i32,
    pub data_dir: PathBuf,
    /// The directory that contains `pg_ctl` and the other programs.
    pub bin_dir: PathBuf,
    /// The directory of the instance's Unix socket. It is empty if there is none.
    pub socket_dir: PathBuf,
    pub port: u16,
    pub owner: Owner,
    /// The systemd unit that runs the instance.
    pub unit: Option<String>,
    /// The superuser as which the owner logs in, unless it has the owner's name.
    pub superuser: Option<String>,
}

/// Returns the instances that run directly on this host. Instances in containers are excluded.
pub fn running() -> anyhow::Result<Vec<Instance>> {
    let pids = proc::pids().context("could not search for running PostgreSQL instances")?;
    // A process that exits during the search is skipped.
    let mut found: Vec<Instance> = pids.flatten().filter_map(postmaster).collect();
    found.sort_by(|one, other| one.data_dir.cmp(&other.data_dir));
    Ok(found)
}

/// Waits until the instance that was just started in `data_dir` accepts connections.
pub fn await_ready(data_dir: &Path) -> anyhow::Result<Instance> {
    let mut wait = Wait::within(READY_WITHIN, POLL_INTERVAL);
    loop {
        let found = running_in(data_dir)?;
        if let Some(instance) = found.filter(Instance::has_socket)
            && instance.accepts_connections()?
        {
            return Ok(instance);
        }
        wait.pause().with_context(|| {
            format!(
                "the PostgreSQL instance in {} accepts no connections yet: see its log",
                data_dir.display()
            )
        })?;
    }
}

fn postmaster(pid: i32) -> Option<Instance> {
    if !names_postgres(&proc::name(pid).ok()?) {
        return None;
    }
    let data_dir = fs::read_link(format!("/proc/{pid}/cwd")).ok()?;
    let meta = fs::metadata(&data_dir).ok()?;
    // Root runs this process's programs as its owner, so the owner must not be one that the process can choose.
    let status = proc::status(pid).ok()??;
    let owner = Owner { uid: status.ruid, gid: status.rgid };
    if cwd_inode(pid).ok()? != (meta.dev(), meta.ino()) || meta.uid() != owner.uid {
        return None;
    }
    let text = pgfo_system::limited::read_to_string(data_dir.join("postmaster.pid")).ok()?;
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    if lines.first()?.parse() != Ok(pid) {
        return None;
    }
    let program = fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    Some(Instance {
        pid,
        bin_dir: program.parent()?.to_path_buf(),
        port: lines.get(3)?.parse().ok()?,
        socket_dir: match *lines.get(4)? {
            dir if dir.is_empty() || dir.starts_with('@') => PathBuf::from(dir),
            dir => data_dir.join(dir),
        },
        owner,
        unit: unit_of(pid).ok().flatten(),
        superuser: None,
        data_dir,
    })
}

impl Instance {
    /// Runs SQL as the instance's superuser, and returns the rows of the one statement that returns any. The SQL is passed on
    /// standard input, because command-line arguments are visible to all users.
    pub fn ask(&self, sql: &str) -> anyhow::Result<Vec<Vec<String>>> {
        let mut last = LAST_LOGIN.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, login)) = last.as_ref().filter(|(dir, _)| *dir == self.data_dir)
            && let Ok(rows) = self.attempt(login, sql)?
        {
            return Ok(rows);
        }
        let (_, login) = last.insert((self.data_dir.clone(), self.find_login()?));
        self.attempt(login, sql)?.map_err(|why| anyhow::anyhow!("could not log in to {}: {why}", self.says()))
    }

    /// Makes the next query try this password of the superuser first.
    pub fn try_password(&self, password: String) {
        *LAST_LOGIN.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((self.data_dir.clone(), Login::Superuser(Some(password))));
    }

    pub fn has_socket(&self) -> bool {
        !self.socket_dir.as_os_str().is_empty()
    }

    /// Returns whether the instance's owner can log in as a superuser without a password.
    pub fn admits_owner(&self) -> anyhow::Result<bool> {
        Ok(self.refusal_of(&Login::Owner)?.is_none())
    }

    /// Returns why a login does not give the rights of a superuser, if it does not.
    fn refusal_of(&self, login: &Login) -> anyhow::Result<Option<String>> {
        Ok(match self.attempt(login, "SHOW is_superuser")? {
            Ok(rows) => (rows != [["on"]]).then(|| "the role is not a superuser".to_owned()),
            Err(why) => Some(why),
        })
    }

    fn find_login(&self) -> anyhow::Result<Login> {
        let (instance, name) = (self.says(), login::superuser());
        if !self.has_socket() {
            bail!(
                "the PostgreSQL instance in {instance} has no Unix socket: set unix_socket_directories, and restart it"
            );
        }
        let Some(mut why) = self.refusal_of(&Login::Owner)? else { return Ok(Login::Owner) };
        // Another user's process must not get a password, and no password helps while the instance starts or stops.
        if self.owner != Owner::named(USER)? || !self.accepts_connections()? {
            bail!("could not log in to the PostgreSQL instance in {instance}: {why}");
        }
        for login in Login::stored(&self.conninfo(&name), &self.data_dir)? {
            match self.refusal_of(&login)? {
                None => return Ok(login),
                Some(refusal) if matches!(login, Login::Superuser(Some(_))) => why = refusal,
                Some(_) => {}
            }
        }
        if let Some(login) = Login::prompt(&instance)? {
            let Some(refusal) = self.refusal_of(&login)? else { return Ok(login) };
            why = refusal;
        }
        Err(NoLogin(format!(
            "could not log in to the PostgreSQL instance in {instance} as the superuser {name}: {why}. If local logins need a \
             password, run this command on a terminal to type it, or provide it in PGPASSWORD, in the file that PGPASSFILE names, \
             or in ~/.pgpass. PGUSER selects another superuser. pgfo does not store this password."
        ))
        .into())
    }

    fn accepts_connections(&self) -> anyhow::Result<bool> {
        let mut command = self.owner.command(&self.bin_dir.join("pg_isready"));
        command.args(["-q", "-d", &self.conninfo(USER)]).current_dir("/");
        Ok(command.run_attached(Limit::BRIEF).context("could not run pg_isready")?.success())
    }

    fn attempt(&self, login: &Login, sql: &str) -> anyhow::Result<Attempt> {
        let psql = self.bin_dir.join("psql");
        let mut command = self.owner.command(&psql);
        command.args(["-X", "-A", "-t", "-q", "-w", "-v", "ON_ERROR_STOP=1", "-d", "postgres"]);
        command.args(["-c", pgfo_postgres::NO_TIMEOUTS, "-f", "-"]);
        command.args(["-F", &VALUE_ENDS.to_string(), "-R", &ROW_ENDS.to_string()]);
        command.arg("-p").arg(self.port.to_string()).arg("-h").arg(&self.socket_dir);
        login.apply(&mut command);
        command.envs(self.superuser.iter().map(|name| ("PGUSER", name)));
        command.env("PGAPPNAME", "pgfo").env("PGCONNECT_TIMEOUT", "10").env("LC_ALL", "C").current_dir("/");
        command.env("PGCLIENTENCODING", "UTF8");
        let asking = || format!("could not query the PostgreSQL instance in {}", self.data_dir.display());
        let input = pgfo_system::program::input(sql.as_bytes()).with_context(asking)?;
        let output = command.run_with_input(input, Limit::DATABASE).with_context(asking)?;
        let said = String::from_utf8_lossy(&output.stderr);
        if let Some((_, server)) = said.split_once("psql: error: connection to server") {
            let why = server.split_once("failed: ").map_or(server, |(_, why)| why);
            let why = why.trim_start_matches("FATAL:").trim().lines().next().unwrap_or_default();
            return Ok(Err(why.replace("fe_sendauth: no password supplied", "it requires a password")));
        }
        if !output.status.success() {
            bail!("{}: {}", asking(), said.trim().replace("psql:<stdin>:", "line "));
        }
        Ok(Ok(rows(&String::from_utf8_lossy(&output.stdout))))
    }

    /// Returns the connection string for the instance's Unix socket.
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

/// The error of a query for which the operator has to provide a password.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NoLogin(String);

/// Returns the connection string for the daemon, which logs in as `role` with the file `passwords`, or else as its operating
/// system user.
pub fn daemon_conninfo(socket_dir: &Path, port: u16, role: Option<&str>, passwords: &Path) -> String {
    let (socket, port, passwords) =
        (socket_dir.to_string_lossy(), port.to_string(), passwords.to_string_lossy());
    let user = role.unwrap_or(USER);
    let parameters = [("host", &*socket), ("port", &port), ("user", user), ("dbname", "postgres")];
    ConnInfo::of_parameters(parameters.into_iter().chain(role.map(|_| ("passfile", &*passwords))))
}

/// Returns the instance that runs in a data directory.
pub fn running_in(data_dir: &Path) -> anyhow::Result<Option<Instance>> {
    let real = data_dir.canonicalize().unwrap_or_else(|_| data_dir.to_path_buf());
    Ok(running()?.into_iter().find(|instance| instance.data_dir == real))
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
