//! Finds the logins that have not completed. They occupy connection slots, but `pg_stat_activity` omits most of them, so this module
//! reads the titles of the processes. That needs no session. All calls block.

use crate::conninfo::ConnInfo;
use crate::guard::procs::children;
use crate::guard::protocol::ProcessId;
use crate::processes::process::{Postmaster, PostmasterError, age, signal_member};
use pgfo_system::proc;
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

/// A login that has taken this long hangs. Most clients have given up by then.
const HANGS_AFTER: Duration = Duration::from_secs(5);
/// pgfo terminates its own logins at this age, except for the oldest ones.
const ABANDONED_AFTER: Duration = Duration::from_secs(8);
const ABANDONED_MAX: usize = 2;

/// A process that occupies one of `max_connections`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backend {
    pub pid: i32,
    /// The role and the database, with a space between them.
    pub login: String,
    is_local: bool,
    /// This is empty with `update_process_title = off`.
    activity: String,
}

impl Backend {
    /// A title ends with `ROLE DATABASE CLIENT ACTIVITY`, where the client is `[local]` or `HOST(PORT)`.
    fn parse(pid: i32, title: &str) -> Option<Self> {
        let words: Vec<&str> = title.trim_end_matches(['\0', ' ']).rsplit(": ").next()?.split(' ').collect();
        let has_port = |word: &str| Some(word.strip_suffix(')')?.rsplit_once('(')?.1.parse::<u16>().is_ok());
        let at = words.iter().rposition(|word| *word == "[local]" || has_port(word) == Some(true))?;
        (at >= 2 && words[0] != "walsender").then(|| Self {
            pid,
            login: words[..at].join(" "),
            is_local: words[at] == "[local]",
            activity: words[at + 1..].join(" "),
        })
    }

    /// Returns whether the process waits for its client, or for a service such as LDAP.
    pub fn is_authenticating(&self) -> bool {
        self.activity == "authentication"
    }

    pub fn is_in(&self, database: &str) -> bool {
        self.login.strip_suffix(database).is_some_and(|role| role.ends_with(' '))
    }

    fn shows_login(&self) -> bool {
        ["authentication", "startup"].contains(&self.activity.trim_end_matches(" waiting"))
    }
}

/// The connections of an instance.
#[derive(Clone, Debug, Default)]
pub struct Logins {
    pub connections: usize,
    /// The logins that hang, with their ages, the oldest first. A later login of the same role and database has not completed.
    pub hanging: Vec<(Backend, Duration)>,
}

impl Logins {
    /// `established` has the PIDs of the complete sessions, if a query has shown them a moment ago.
    pub fn of(data_dir: &Path, established: Option<&BTreeSet<i32>>) -> io::Result<Self> {
        let (pending, sessions): (Vec<_>, Vec<_>) = backends(data_dir)?
            .into_iter()
            .partition(|it| it.shows_login() || established.is_some_and(|pids| !pids.contains(&it.pid)));
        let connections = pending.len() + sessions.len();
        let mut hanging = with_ages(pending.into_iter(), HANGS_AFTER)?;
        let logins: BTreeSet<String> = hanging.iter().map(|(it, _)| it.login.clone()).collect();
        let alike = sessions.into_iter().filter(|it| logins.contains(&it.login));
        for (session, later) in with_ages(alike, Duration::from_nanos(1))? {
            hanging.retain(|(it, age)| it.login != session.login || *age < later);
        }
        Ok(Self { connections, hanging })
    }
}

/// Returns whether more logins are under way than stay after the abandoned ones are terminated.
pub fn have_logins_piled_up(data_dir: &Path) -> io::Result<bool> {
    Ok(backends(data_dir)?.iter().filter(|it| it.shows_login()).count() > ABANDONED_MAX)
}

/// Terminates the logins that pgfo has given up and that sleep after their authentication, as in a login trigger. PostgreSQL applies no
/// timeout to them. Returns their number. `own` is the local login.
pub fn terminate_abandoned_logins(data_dir: &Path, own: &ConnInfo) -> io::Result<usize> {
    let is_abandoned = |it: &Backend| {
        let role = it.login.split(' ').next().unwrap_or_default();
        let is_own = role == "pgfo" || role.starts_with("pgfo_") || it.is_local && role == own.user();
        // The logins that wait for a lock in pgfo's database are evidence for the prober, which keeps the newest ones.
        is_own && (it.activity == "startup" || it.activity == "startup waiting" && !it.is_in(own.dbname()))
    };
    let abandoned = with_ages(backends(data_dir)?.into_iter().filter(is_abandoned), ABANDONED_AFTER)?;
    let mut terminated = 0;
    for (login, _) in abandoned.into_iter().skip(ABANDONED_MAX) {
        // A login that waits for the CPU or the disk is only slow.
        if proc::stat(login.pid)?.is_some_and(|it| it.state == 'S') {
            terminated += usize::from(signal_member(data_dir, login.pid, Signal::TERM)?);
        }
    }
    Ok(terminated)
}

fn backends(data_dir: &Path) -> io::Result<Vec<Backend>> {
    let postmaster = match Postmaster::open(data_dir) {
        Err(PostmasterError::NotRunning { .. } | PostmasterError::Malformed { .. }) => return Ok(Vec::new()),
        opened => opened.map_err(io::Error::other)?,
    };
    let parsed = |pid| proc::title(pid).map(|title| Backend::parse(pid, &title)).transpose();
    // A zombie has no title.
    children(ProcessId(postmaster.pid()))?.into_iter().map(|child| child.0).filter_map(parsed).collect()
}

/// Returns the processes that have at least this age, the oldest first.
fn with_ages(all: impl Iterator<Item = Backend>, least: Duration) -> io::Result<Vec<(Backend, Duration)>> {
    let mut aged = all.map(|it| age(it.pid).map(|age| (it, age))).collect::<io::Result<Vec<_>>>()?;
    aged.retain(|(_, age)| *age >= least);
    aged.sort_by_key(|(_, age)| std::cmp::Reverse(*age));
    Ok(aged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_title_of_a_client_backend_counts() {
        let parsed = |title| Backend::parse(7, title).map(|it| (it.shows_login(), it.login));
        let of = |shows_login, login: &str| Some((shows_login, login.to_owned()));
        assert_eq!(
            parsed("postgres: 15/main: anna shop ::1(4711) authentication\0\0"),
            of(true, "anna shop")
        );
        assert_eq!(parsed("postgres: anna old shop [local] startup waiting"), of(true, "anna old shop"));
        assert_eq!(parsed("postgres: anna shop 10.0.0.5(4711) SELECT waiting"), of(false, "anna shop"));
        assert_eq!(parsed("postgres: anna shop [local] "), of(false, "anna shop"));
        assert_eq!(parsed("postgres: walsender pgfo 10.0.0.2(4711) streaming 0/3000148"), None);
        assert_eq!(parsed("postgres: TimescaleDB Background Worker Scheduler (idle)"), None);
    }
}
