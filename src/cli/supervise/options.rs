//! The options of the supervisor. Each has a variable, because a container is configured by its environment.

use crate::member_hosts::{MemberHost, MemberHosts};
use anyhow::Context as _;
use pgfo_config::{Confirm, HTTP_PORT, Preset, Replication, ReplicationPolicy, is_name, read_duration};
use pgfo_core::Nanos;
use pgfo_host::exit::Refusal;
use std::convert::Infallible;
use std::fmt::Display;
use std::path::{Path, PathBuf};

const VALUE_BYTES_MAX: u64 = 64 << 10;
const STOP_TIMEOUT: Nanos = Nanos(9_000_000_000);

/// The value of an option that must not keep an existing member from starting if it is invalid (C4).
type Lenient<T> = Result<T, String>;

fn lenient<T>(name: &str, parsed: Result<T, impl Display>) -> Result<Lenient<T>, Infallible> {
    Ok(parsed.map_err(|why| format!("{name} is invalid: {why}")))
}

/// Arguments of `pgfo supervise`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "The cluster's secret is in the variable PGFO_SECRET, or in the file that PGFO_SECRET_FILE names.\n\nExit codes: 0 \
         stopped by a signal, or nothing is left to remove; 2 invalid options; 5 refused; 70 failed."
)]
pub struct SuperviseArgs {
    /// The data members, as in `node1,node2=db2.example.com:7654`. A name without a host is its own host. The first member
    /// creates the cluster.
    #[arg(long, env = "PGFO_MEMBERS", value_name = "LIST")]
    pub(super) members: MemberHosts,
    /// The witnesses, in the same form. They keep WAL in quorum mode.
    #[arg(long, env = "PGFO_WITNESSES", value_name = "LIST")]
    pub(super) witnesses: Option<MemberHosts>,
    /// Name of this member. The default is the host name.
    #[arg(long, env = "PGFO_NAME", value_name = "NAME")]
    pub(super) name: Option<String>,
    /// Name of the cluster.
    #[arg(long, env = "PGFO_CLUSTER", value_name = "NAME", default_value = "main")]
    pub(super) cluster: String,
    /// Replication mode of a new cluster. `strict` and `quorum` are quorum commit with the policies `strict` and `available`.
    #[arg(long, env = "PGFO_REPLICATION", value_name = "strict|quorum|asynchronous", default_value = "strict",
        value_parser = |text: &str| lenient("PGFO_REPLICATION", replication(text)))]
    pub(super) replication: Lenient<Replication>,
    /// With `other-location`, every commit of a new cluster waits for a copy outside the primary's location.
    #[arg(long, env = "PGFO_CONFIRM", value_name = "any|other-location", default_value = "any",
        value_parser = |text: &str| lenient("PGFO_CONFIRM", if text.is_empty() { Ok(Confirm::Any) } else { text.parse() }))]
    pub(super) confirm: Lenient<Confirm>,
    /// Location of this member, such as its zone. Without it, the member keeps its location.
    #[arg(long, env = "PGFO_LOCATION", value_name = "NAME",
        value_parser = |text: &str| lenient("PGFO_LOCATION", (!text.is_empty()).then(|| crate::location::read_name(text)).transpose()))]
    pub(super) location: Option<Lenient<Option<String>>>,
    /// Timing preset of a new cluster.
    #[arg(long, env = "PGFO_TIMING", value_name = "default|fast|tolerant|STALL",
        value_parser = |text: &str| lenient("PGFO_TIMING", text.parse::<Preset>()))]
    pub(super) timing: Option<Lenient<Preset>>,
    /// How long a stop may take. Keep it below the time after which the platform kills the process.
    #[arg(long, env = "PGFO_STOP_TIMEOUT", value_name = "TIME", default_value = "9s",
        value_parser = |text: &str| lenient("PGFO_STOP_TIMEOUT", read_duration(text)))]
    pub(super) stop_timeout: Lenient<Nanos>,
    /// Sets a parameter of PostgreSQL at each start. Can be repeated.
    #[arg(short = 'c', long = "set", value_name = "NAME=VALUE")]
    pub(super) settings: Vec<String>,
    /// Port of this member's PostgreSQL.
    #[arg(long, env = "PGPORT", value_name = "PORT", default_value_t = 5432, value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) port: u16,
    /// Port of this member's HTTP server.
    #[arg(long, env = "PGFO_HTTP_PORT", value_name = "PORT", default_value_t = HTTP_PORT,
        value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) http_port: u16,
    /// Directory that keeps all of this member's data.
    #[arg(long, env = "PGFO_VOLUME", value_name = "DIR", default_value = "/var/lib/postgresql")]
    pub(super) volume: PathBuf,
    /// Refuses to set up a member on storage that ends with its container, such as an anonymous volume. The image sets this.
    #[arg(long, env = "PGFO_REQUIRE_VOLUME", value_parser = clap::builder::FalseyValueParser::new())]
    pub(super) require_volume: bool,
    /// Data directory, which must be inside the volume. The default is MAJOR/docker there.
    #[arg(long, env = "PGDATA", value_name = "DIR")]
    pub(super) data_directory: Option<PathBuf>,
    /// Directory of PostgreSQL's programs. The default is that of `initdb` on the PATH, or the one that `pg_config` names.
    #[arg(long, env = "PGFO_BIN_DIRECTORY", value_name = "DIR")]
    pub(super) bin_directory: Option<PathBuf>,
    /// Directory for the sockets, on a tmpfs. The default is /dev/shm/pgfo-CLUSTER-NAME.
    #[arg(long, env = "PGFO_RUN_DIRECTORY", value_name = "DIR")]
    pub(super) run_directory: Option<PathBuf>,
    /// Directory of the scripts that initialize a new database.
    #[arg(
        long,
        env = "PGFO_INIT_SCRIPTS",
        value_name = "DIR",
        default_value = "/docker-entrypoint-initdb.d"
    )]
    pub(super) init_scripts: PathBuf,
    /// Base backup from which the first member creates a new cluster: the directory or the tar file that pg_basebackup has written.
    #[arg(long, env = "PGFO_RESTORE_FROM", value_name = "PATH")]
    pub(super) restore_from: Option<PathBuf>,
    /// Where the recovery of a base backup ends: at a time, with the backup, or at the first gap in the WAL archive. The default is the end of the WAL archive.
    #[arg(long, env = "PGFO_RESTORE_TO", value_name = "TIME|backup|gap")]
    pub(super) restore_to: Option<String>,
    /// Timeline that the recovery of a base backup follows. The default is the latest one in the WAL archive.
    #[arg(long, env = "PGFO_RESTORE_TIMELINE", value_name = "NUMBER")]
    pub(super) restore_timeline: Option<String>,
    /// Command that fetches WAL for the recovery of a base backup. The default is PostgreSQL's restore_command.
    #[arg(long, env = "PGFO_RESTORE_COMMAND", value_name = "COMMAND", hide_env_values = true)]
    pub(super) restore_command: Option<String>,
    /// Runs no member. Replaces the outdated pods of this StatefulSet, one member at a time. The Helm chart runs this.
    #[arg(long, value_name = "NAME", conflicts_with = "prune")]
    pub(super) update_pods: Option<String>,
    /// Runs no member. Copies the stopped database in this directory, or in this volume of the official image, into the first member's empty volume.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["prune", "update_pods"])]
    pub(super) import: Option<PathBuf>,
    /// Runs no member. Asks the running members to remove every member that is not listed, after a switchover if necessary.
    #[arg(long)]
    pub(super) prune: bool,
    /// Further options of postgres that set a parameter, such as `--shared-buffers=1GB` or `-N 200`.
    #[arg(value_name = "OPTION", trailing_var_arg = true, allow_hyphen_values = true)]
    pub(super) postgres_options: Vec<String>,
}

impl SuperviseArgs {
    pub(super) fn stop_timeout(&self) -> Nanos {
        self.stop_timeout.clone().unwrap_or(STOP_TIMEOUT)
    }

    pub(super) fn location(&self) -> Option<String> {
        self.location.clone()?.ok()?
    }

    /// Returns why options are invalid.
    pub(super) fn mistakes(&self) -> impl Iterator<Item = String> {
        let timing = self.timing.as_ref().and_then(|it| it.as_ref().err());
        let location = self.location.as_ref().and_then(|it| it.as_ref().err());
        [
            self.replication.as_ref().err(),
            self.confirm.as_ref().err(),
            location,
            timing,
            self.stop_timeout.as_ref().err(),
        ]
        .into_iter()
        .flatten()
        .cloned()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &MemberHost> {
        self.members.0.iter().chain(self.witnesses.iter().flat_map(|witnesses| &witnesses.0))
    }

    /// Checks the lists, and returns the member that creates the cluster.
    pub(super) fn first(&self) -> Result<&MemberHost, Refusal> {
        if !is_name(&self.cluster) {
            return Err(format!("PGFO_CLUSTER: {:?} is not a valid name", self.cluster).into());
        }
        for (index, member) in self.all().enumerate() {
            let is_same = |other: &&MemberHost| {
                other.name.eq_ignore_ascii_case(&member.name) || other.address == member.address
            };
            if let Some(other) = self.all().take(index).find(is_same) {
                let why = format!("{} and {} have the same name or address", other.name, member.name);
                return Err(format!("{why}: list each member once in PGFO_MEMBERS or PGFO_WITNESSES").into());
            }
        }
        self.members
            .0
            .first()
            .ok_or_else(|| "PGFO_MEMBERS is empty: list the data members there".to_owned().into())
    }

    /// Returns this member's entry.
    pub(super) fn me(&self) -> Result<&MemberHost, Refusal> {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let name = self.name.as_deref().unwrap_or_else(|| host.split('.').next().unwrap_or_default());
        self.all().find(|member| member.name == name).ok_or_else(|| {
            format!(
                "{name:?} is neither in PGFO_MEMBERS nor in PGFO_WITNESSES: add it there, or set PGFO_NAME to this member's name. \
                 With the Helm chart, change the number of members with `helm upgrade --reuse-values --set replicas=N`"
            )
            .into()
        })
    }
}

fn replication(text: &str) -> Result<Replication, String> {
    let quorum = Replication::default();
    match text.trim() {
        "strict" => Ok(Replication { policy: ReplicationPolicy::Strict, ..quorum }),
        "quorum" => Ok(quorum),
        "asynchronous" => Ok(Replication::ASYNCHRONOUS),
        _ => Err("write strict, quorum or asynchronous".to_owned()),
    }
}

/// Returns the value of a variable, or the content of the file that the variable with the suffix `_FILE` names. An empty value
/// counts as none.
pub(super) fn variable(name: &str) -> Result<Option<String>, Refusal> {
    let get = |name: &str| match std::env::var(name) {
        Err(std::env::VarError::NotUnicode(_)) => Err(format!("{name} is not valid UTF-8")),
        value => Ok(value.ok().filter(|value| !value.is_empty())),
    };
    match (get(name)?, get(&format!("{name}_FILE"))?) {
        (Some(_), Some(_)) => {
            Err(format!("both {name} and {name}_FILE are set: set only one of them").into())
        }
        (value, None) => Ok(value),
        (None, Some(file)) => {
            let text = pgfo_system::limited::read_argument(Path::new(&file), VALUE_BYTES_MAX)
                .context("it cannot be read")
                .and_then(|bytes| pgfo_system::text::decode(&bytes).map_err(|why| anyhow::anyhow!("{why}")))
                .map_err(|why| format!("{name}_FILE names {file}, but {why:#}"))?;
            Ok(Some(text.trim_end_matches(['\r', '\n']).to_owned()).filter(|text| !text.is_empty()))
        }
    }
}
