//! What the kernel shows about the processes of a standby: their titles, their open WAL segments and their connections.

use crate::conninfo::{ConnInfo, Host};
use crate::format::wal_files::is_segment_name;
use crate::processes::process::{Postmaster, Scheduling, children};
use pgfo_system::os::if_there;
use pgfo_system::proc::{self, title};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::Path;
use std::{fs, io};

/// The children of a postmaster, each with its title after the cluster's name. PostgreSQL does not translate the titles.
pub(super) struct Children(Vec<(i32, String)>);

impl Children {
    pub(super) fn of(postmaster: i32) -> io::Result<Self> {
        let described = children(postmaster)?.into_iter().map(|pid| {
            let title = title(pid)?;
            Ok((pid, title.trim_end_matches(['\0', ' ']).rsplit(": ").next().unwrap_or_default().to_owned()))
        });
        described.collect::<io::Result<_>>().map(Self)
    }

    /// Returns the auxiliary process of this kind, and its activity.
    pub(super) fn find(&self, kind: &str) -> Option<(i32, &str)> {
        let mut auxiliary = self.0.iter().filter(|(_, title)| !is_session(title));
        auxiliary.find_map(|(pid, title)| Some((*pid, title.strip_prefix(kind)?.trim())))
    }

    /// Returns false with `update_process_title = off`.
    pub(super) fn show_activity(&self) -> bool {
        self.find("startup").is_some_and(|(_, activity)| !activity.is_empty())
    }

    pub(super) fn block_replay(&self) -> bool {
        self.find("startup").is_some_and(|(_, activity)| activity.ends_with(" waiting"))
    }

    pub(super) fn sessions(&self) -> impl Iterator<Item = i32> {
        self.0
            .iter()
            .filter(|(_, title)| is_session(title) && !title.starts_with("walsender "))
            .map(|it| it.0)
    }

    /// Returns the sessions that wait for a lock and have the role and the database of `login`, with their titles up to that wait.
    pub(super) fn waiters(&self, login: Option<&ConnInfo>) -> impl Iterator<Item = (i32, &str)> {
        let matches = move |title: &str| login.is_none_or(|login| is_of(title, login));
        let sessions = self.0.iter().filter(move |(_, title)| is_session(title) && matches(title));
        sessions.filter_map(|(pid, title)| Some((*pid, title.strip_suffix(" waiting")?)))
    }

    /// Returns those of the waiters that are still logging in.
    pub(super) fn waiting_logins(&self, login: &ConnInfo) -> impl Iterator<Item = i32> {
        let logs_in =
            |title: &str| [" authentication", " startup"].iter().any(|phase| title.ends_with(phase));
        self.waiters(Some(login)).filter(move |(_, title)| logs_in(title)).map(|(pid, _)| pid)
    }
}

/// Returns the WAL segment that a standby is replaying or waiting for, without its timeline. That shows the progress of a
/// copy that is not consistent yet. Returns `None` with `update_process_title = off`. The call blocks.
pub fn recovering_segment(data_dir: &Path) -> io::Result<Option<u64>> {
    let children = Children::of(Postmaster::open(data_dir).map_err(io::Error::other)?.pid())?;
    let name = children.find("startup").and_then(|(_, it)| it.split(' ').find(|word| is_segment_name(word)));
    Ok(name.and_then(|name| u64::from_str_radix(name.get(8..)?, 16).ok()))
}

/// The title of a session begins with its role and its database. The role of a witness has a suffix.
fn is_of(title: &str, login: &ConnInfo) -> bool {
    let rest = title.strip_prefix(login.user()).and_then(|rest| rest.split_once(' '));
    rest.is_some_and(|(suffix, rest)| {
        (suffix.is_empty() || suffix.starts_with('_'))
            && rest.strip_prefix(login.dbname()).is_some_and(|rest| rest.starts_with(' '))
    })
}

/// The title of a session names its client as `[local]` or `HOST(PORT)`.
fn is_session(title: &str) -> bool {
    title.contains(['[', '('])
}

/// One observation of the startup process.
pub(super) struct Startup {
    /// The segment that it reads. It keeps none open between two attempts to read past the end of the WAL.
    pub(super) segment: Option<String>,
    /// How often it has left the CPU, if it slept throughout the observation, with no pending reload and no `restore_command`.
    pub(super) sleep: Option<u64>,
}

impl Startup {
    pub(super) fn observe(pid: i32) -> io::Result<Self> {
        let before = Scheduling::without_pending_reload(pid).filter(|it| it.sleeps);
        let (segment, is_alone) = (open_segment(pid)?, children(pid)?.is_empty());
        let slept = before.filter(|_| is_alone && before == Scheduling::without_pending_reload(pid));
        Ok(Self { segment, sleep: slept.map(|it| it.switches) })
    }
}

/// Returns the names of the files that a process has open, without their directories.
fn open_files(pid: i32) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in if_there(fs::read_dir(format!("/proc/{pid}/fd")))?.into_iter().flatten() {
        let target = if_there(entry.and_then(|entry| fs::read_link(entry.path())))?.unwrap_or_default();
        names.extend(target.file_name().map(|name| name.to_string_lossy().replace(" (deleted)", "")));
    }
    Ok(names)
}

pub(super) fn open_segment(pid: i32) -> io::Result<Option<String>> {
    Ok(open_files(pid)?.into_iter().find(|name| is_segment_name(name)))
}

/// Returns the host to which a WAL receiver is connected. The files alone may name one that it has not tried yet.
pub(super) fn sender(receiver: i32, hosts: &[Host]) -> io::Result<Option<Host>> {
    let (files, mut peers) = (open_files(receiver)?, Vec::new());
    for table in proc::TCP_TABLES {
        for socket in proc::tcp_sockets(receiver, table)? {
            let proc::TcpNetEntry { inode, remote_address: peer, .. } = socket?;
            if files.contains(&format!("socket:[{inode}]")) {
                peers.push(SocketAddr::new(peer.ip().to_canonical(), peer.port()));
            }
        }
    }
    let is_peer = |host: &&Host| match host.address {
        _ if host.is_socket() => peers.is_empty() && hosts.len() == 1,
        Some(address) => peers.contains(&SocketAddr::new(address, host.port)),
        // Without a name server, the sender stays unknown until the next inspection.
        None => {
            (&*host.name, host.port).to_socket_addrs().is_ok_and(|mut all| all.any(|it| peers.contains(&it)))
        }
    };
    Ok(hosts.iter().find(is_peer).cloned())
}
