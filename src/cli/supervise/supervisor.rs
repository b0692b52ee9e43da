//! What the supervisor's threads share: this member, its places, and its processes.

use super::exchange::Peers;
use super::note::note;
use super::options::SuperviseArgs;
use super::processes::Processes;
use super::server::{Server, exists};
use crate::home::{Home, Supervised};
use crate::host::Beside;
use crate::member_hosts::MemberHost;
use crate::{load, member};
use anyhow::Context as _;
use pgfo_api::membership::SUPERVISOR_FINDINGS;
use pgfo_api::status::StatusReport;
use pgfo_api::upgrade::Record;
use pgfo_config::{Config, Http};
use pgfo_events::{ListedMember, ReadinessFinding};
use pgfo_host::exit::Refusal;
use pgfo_postgres::shell_quote;
use pgfo_set_up::access::Access;
use pgfo_set_up::{files, instance, role};
use pgfo_system::control::{CONTROL_SOCKET, Client, Request};
use pgfo_system::finding::{Check, Finding};
use rustix::process::Signal;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The pipe in the run directory through which PostgreSQL's log reaches standard error.
pub(super) const LOG_PIPE: &str = "postgresql.log";
/// This file exists from before `initdb` until the scripts have run. No client has used the data yet.
pub(super) const UNFINISHED: &str = "initializing";
const STATUS_WITHIN: Duration = Duration::from_secs(2);

pub(super) struct Supervisor {
    pub(super) args: SuperviseArgs,
    pub(super) me: MemberHost,
    /// The PostgreSQL that the options describe. A witness has none.
    pub(super) given: Option<Server>,
    pub(super) home: Home,
    pub(super) run_directory: PathBuf,
    /// The address on which all of this member's processes listen.
    pub(super) listen: IpAddr,
    pub(super) peers: Peers,
    pub(super) processes: Processes,
    findings: Mutex<Vec<Finding>>,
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
        let restore_from = args.restore_from.as_deref().map(absolute).transpose()?;
        let args = SuperviseArgs { volume, init_scripts, restore_from, ..args.clone() };
        let given = args.members.0.contains(&me).then(|| Server::of_options(&args)).transpose()?;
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
            members: args.all().map(|member| member.name.clone()).collect(),
        };
        Ok(Self {
            home: Home::supervised(&args.volume.join("pgfo"), supervised),
            peers: Peers::new(&args, &me.name)?,
            processes: Processes::default(),
            findings: Mutex::default(),
            args,
            me,
            given,
            run_directory,
            listen,
        })
    }

    /// Returns the configuration, once this member is set up.
    pub(super) fn config(&self) -> anyhow::Result<Option<Config>> {
        exists(&self.home.config)?.then(|| load(&self.home.config)).transpose()
    }

    /// Returns this member's PostgreSQL. Its configuration or its data takes precedence over the options.
    pub(super) fn server(&self) -> Result<Option<Server>, Refusal> {
        let Some(given) = &self.given else { return Ok(None) };
        match self.config()?.and_then(|config| config.postgres) {
            Some(postgres) => Ok(Some(given.of_config(&postgres))),
            None => given.of_data(&self.args.volume).map(Some),
        }
    }

    /// Returns the record of the major upgrade in which this member takes part.
    pub(super) fn upgrade(&self) -> anyhow::Result<Option<Record>> {
        Ok(self
            .config()?
            .map(|config| pgfo_host::upgrade::record(&config.log.directory))
            .transpose()?
            .flatten())
    }

    /// Replaces the findings of a check. The daemon reports them, and the image's health check fails while there are any.
    pub(super) fn report(
        &self,
        check: Check,
        found: impl IntoIterator<Item = (String, &'static str)>,
    ) -> anyhow::Result<()> {
        let mut findings = self.findings.lock().unwrap_or_else(PoisonError::into_inner);
        let known: Vec<_> = findings.extract_if(.., |it| it.check == check).collect();
        findings.extend(found.into_iter().map(|(what, remedy)| Finding::new(check, what, remedy)).inspect(
            |it| {
                if !known.contains(it) {
                    note(it);
                }
            },
        ));
        let (file, listed) = (
            self.run_directory.join(SUPERVISOR_FINDINGS),
            findings.iter().cloned().map(ReadinessFinding::from),
        );
        if findings.is_empty() {
            files::remove(&file)?;
        } else {
            pgfo_host::upgrade::write(&file, &listed.collect::<Vec<_>>(), 0o600)?;
        }
        // The daemon would otherwise read the file only with its next readiness checks.
        if !findings.iter().filter(|it| it.check == check).eq(&known) {
            self.processes.signal_daemon(Signal::HUP);
        }
        Ok(())
    }

    /// C1: returns whether the volume has no trace of a cluster.
    pub(super) fn is_empty(&self) -> Result<bool, Refusal> {
        let has_data = self.server()?.as_ref().map(Server::has_data).transpose()?.unwrap_or(false);
        Ok(!has_data && !exists(&self.home.config)? && !exists(&self.home.state.join(&self.args.cluster))?)
    }

    pub(super) fn status(config: &Config) -> anyhow::Result<StatusReport> {
        let socket = config.node.run_directory.join(CONTROL_SOCKET);
        let answer =
            Client::connect_with(&socket, STATUS_WITHIN).and_then(|mut it| it.call(&Request::Status));
        Ok(serde_json::from_value(answer.ok().context("its daemon does not answer")?)?)
    }

    /// Returns this member's entry for the member list.
    pub(super) fn listed(&self) -> Result<ListedMember, Refusal> {
        let conninfo = self
            .server()?
            .map(|server| self.home.conninfo(self.me.address.host(), server.port, None))
            .transpose()?;
        let member = member::newcomer(&self.me.name, &self.me.address, conninfo);
        Ok(ListedMember { location: self.args.location().unwrap_or(member.location), ..member })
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

    pub(super) fn beside(&self, server: &Server) -> Beside {
        let login = Some(role::LOCAL_ROLE);
        Beside {
            conninfo: instance::daemon_conninfo(
                &self.run_directory,
                server.port,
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
        }
    }

    pub(super) fn http(&self) -> Http {
        Http::plain(pgfo_config::Listen::Address(SocketAddr::new(self.listen, self.args.http_port)))
    }
}
