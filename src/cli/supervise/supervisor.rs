//! What the supervisor's threads share: this member, its places, and its processes.

use super::exchange::Peers;
use super::options::SuperviseArgs;
use super::processes::Processes;
use crate::home::{Home, Supervised};
use crate::host::Beside;
use crate::member_hosts::MemberHost;
use crate::{load, member};
use anyhow::Context as _;
use pgfo_api::status::StatusReport;
use pgfo_config::{Config, Http};
use pgfo_events::ListedMember;
use pgfo_host::exit::Refusal;
use pgfo_postgres::{MAJOR_MIN, program_major, shell_quote};
use pgfo_set_up::access::Access;
use pgfo_set_up::{instance, role};
use pgfo_system::control::{CONTROL_SOCKET, Client, Request};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The pipe in the run directory through which PostgreSQL's log reaches standard error.
pub(super) const LOG_PIPE: &str = "postgresql.log";
/// This file exists from before `initdb` until the scripts have run. No client has used the data yet.
pub(super) const UNFINISHED: &str = "initializing";
/// The file in the data directory with the settings of the last start.
pub(super) const SETTINGS: &str = "pgfo.supervisor.conf";
const STATUS_WITHIN: Duration = Duration::from_secs(2);

pub(super) struct Supervisor {
    pub(super) args: SuperviseArgs,
    pub(super) me: MemberHost,
    /// This member's PostgreSQL. A witness has none.
    pub(super) server: Option<Server>,
    pub(super) home: Home,
    pub(super) run_directory: PathBuf,
    /// The address on which all of this member's processes listen.
    pub(super) listen: IpAddr,
    pub(super) peers: Peers,
    pub(super) processes: Processes,
}

pub(super) struct Server {
    pub(super) major: u32,
    pub(super) bin_dir: PathBuf,
    pub(super) data_dir: PathBuf,
}

impl Server {
    pub(super) fn has_data(&self) -> anyhow::Result<bool> {
        exists(&self.data_dir.join("PG_VERSION"))
    }
}

/// Like [`Path::exists`], but a file that cannot be examined is an error.
pub(super) fn exists(path: &Path) -> anyhow::Result<bool> {
    path.try_exists().with_context(|| format!("could not examine {}", path.display()))
}

impl Supervisor {
    pub(super) fn new(args: &SuperviseArgs) -> Result<Self, Refusal> {
        if rustix::process::geteuid().is_root() {
            let why = "PostgreSQL does not run as root: run this command as another user, who can write to the volume";
            return Err(why.to_owned().into());
        }
        args.first()?;
        let (me, absolute) =
            (args.me()?.clone(), |path: &Path| std::path::absolute(path).context("invalid path"));
        let (volume, init_scripts) = (absolute(&args.volume)?, absolute(&args.init_scripts)?);
        let server = args.members.0.contains(&me).then(|| server(args, &volume)).transpose()?;
        let usual = PathBuf::from(format!("/dev/shm/pgfo-{}-{}", args.cluster, me.name));
        let run_directory = absolute(args.run_directory.as_ref().unwrap_or(&usual))?;
        // A host name leads to another address after each start of a container, or to that of a Kubernetes Service.
        let is_local = |ip: &IpAddr| TcpListener::bind((*ip, 0)).is_ok();
        let has_ipv6 = is_local(&Ipv6Addr::UNSPECIFIED.into());
        let everywhere = if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        let listen = me.address.host().parse().ok().filter(is_local).unwrap_or(everywhere);
        let pipe = shell_quote(&run_directory.join(LOG_PIPE).to_string_lossy()).replace('%', "%%");
        let supervised = Supervised {
            run_directory: run_directory.clone(),
            listen: SocketAddr::new(listen, me.address.port()),
            // In a container, the daemon and the guard share a CPU limit with PostgreSQL, and may not raise their own priority.
            start_command: format!("nice -n 10 %b/pg_ctl start -D %d -w -t %t -s -l {pipe}"),
            boot: rand::random(),
        };
        Ok(Self {
            home: Home::supervised(&volume.join("pgfo"), supervised),
            peers: Peers::new(args, &me.name)?,
            args: SuperviseArgs { volume, init_scripts, ..args.clone() },
            processes: Processes::default(),
            me,
            server,
            run_directory,
            listen,
        })
    }

    /// Returns the configuration, once this member is set up.
    pub(super) fn config(&self) -> anyhow::Result<Option<Config>> {
        exists(&self.home.config)?.then(|| load(&self.home.config)).transpose()
    }

    /// C1: returns whether the volume has no trace of a cluster.
    pub(super) fn is_empty(&self) -> anyhow::Result<bool> {
        let has_data = self.server.as_ref().map(Server::has_data).transpose()?.unwrap_or(false);
        Ok(!has_data && !exists(&self.home.config)? && !exists(&self.home.state.join(&self.args.cluster))?)
    }

    pub(super) fn status(config: &Config) -> anyhow::Result<StatusReport> {
        let socket = config.node.run_directory.join(CONTROL_SOCKET);
        let answer =
            Client::connect_with(&socket, STATUS_WITHIN).and_then(|mut it| it.call(&Request::Status));
        Ok(serde_json::from_value(answer.ok().context("its daemon does not answer")?)?)
    }

    /// Returns this member's entry for the member list.
    pub(super) fn listed(&self) -> ListedMember {
        let conninfo =
            self.server.as_ref().map(|_| self.home.conninfo(self.me.address.host(), self.args.port));
        member::newcomer(&self.me.name, &self.me.address, conninfo)
    }

    /// Returns how the members log in. Their addresses change, so no network is excluded. Each daemon has a local superuser of its
    /// own, and so depends neither on `POSTGRES_USER` nor on the name of its operating system user.
    pub(super) fn access(is_witness: bool) -> Access {
        Access {
            is_restricted: true,
            local_role: !is_witness,
            is_local_role_separate: !is_witness,
            ..Access::default()
        }
    }

    pub(super) fn beside(&self) -> Option<Beside> {
        let (server, login) = (self.server.as_ref()?, Some(role::LOCAL_ROLE));
        Some(Beside {
            conninfo: instance::daemon_conninfo(
                &self.run_directory,
                self.args.port,
                login,
                &self.home.passwords,
            ),
            data_dir: server.data_dir.clone(),
            bin_dir: server.bin_dir.clone(),
            delayed: false,
            // Every member has the secret, and thus all privileges.
            accept_changes: true,
            vip: None,
            networks: Some(Access::default().networks),
        })
    }

    pub(super) fn http(&self) -> Http {
        Http::plain(SocketAddr::new(self.listen, self.args.http_port))
    }
}

fn server(args: &SuperviseArgs, volume: &Path) -> Result<Server, Refusal> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = || std::env::split_paths(&path).find(|dir| dir.join("initdb").exists());
    let configured = || {
        let output = Command::new("pg_config").arg("--bindir").output().ok()?;
        Some(PathBuf::from(String::from_utf8(output.stdout).ok()?.trim()))
    };
    let found = args.bin_directory.clone().or_else(on_path).or_else(configured).and_then(|dir| {
        let dir = std::path::absolute(dir).ok()?;
        Some((
            program_major(&mut Command::new(dir.join("postgres"))).filter(|major| *major >= MAJOR_MIN)?,
            dir,
        ))
    });
    let (major, bin_dir) = found.ok_or_else(|| {
        format!("could not find PostgreSQL {MAJOR_MIN} or later: name the directory of its programs in PGFO_BIN_DIRECTORY")
    })?;
    let data_dir = match &args.data_directory {
        Some(dir) => std::path::absolute(dir).context("invalid path")?,
        None => volume.join(major.to_string()).join("docker"),
    };
    if data_dir == volume || !data_dir.starts_with(volume) || data_dir.starts_with(volume.join("pgfo")) {
        return Err(format!(
            "PGDATA must be a subdirectory of the volume {}, other than pgfo, because the event log is kept next to it: unset \
             PGDATA, or change PGFO_VOLUME",
            volume.display()
        )
        .into());
    }
    Ok(Server { major, bin_dir, data_dir })
}
