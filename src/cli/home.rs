//! The places and owners of a member's own files. The packages and the supervisor differ in them, and share the steps of the setup.

use anyhow::Context as _;
use pgfo_config::{CLUSTERS, Member, Placement, Unit};
use pgfo_postgres::{ConnInfo, VERIFYING};
use pgfo_set_up::files::{self, Owner, USER};
use pgfo_set_up::{role, witness};
use pgfo_system::os::BOOT_VARIABLE;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The variables that a supervisor's children must not see: its secrets, a password that would replace those of pgfo's roles, and the
/// signs of a systemd unit.
const WITHHELD: [&str; 6] =
    ["PGFO_SECRET", "POSTGRES_PASSWORD", "PGPASSWORD", "PGSERVICE", "INVOCATION_ID", "NOTIFY_SOCKET"];

#[derive(Clone, Debug)]
pub(super) struct Home {
    pub(super) config: PathBuf,
    pub(super) passwords: PathBuf,
    pub(super) tls: PathBuf,
    /// The directory under which each cluster has its event log.
    pub(super) state: PathBuf,
    pub(super) supervised: Option<Supervised>,
    pub(super) placement: Placement,
}

/// What a supervisor chooses in place of the packages' defaults.
#[derive(Clone, Debug)]
pub(super) struct Supervised {
    pub(super) run_directory: PathBuf,
    pub(super) listen: SocketAddr,
    pub(super) start_command: String,
    /// The random number that makes each start of the supervisor a boot of its own (I6).
    pub(super) boot: u128,
    /// The names of all members that the supervisor was told about.
    pub(super) members: Vec<String>,
}

impl Home {
    pub(super) fn packaged(placement: Placement) -> Self {
        Self {
            config: placement.config(),
            passwords: placement.passwords(),
            tls: placement.tls(),
            state: placement.state(),
            supervised: None,
            placement,
        }
    }

    /// Returns the unit of the daemon.
    pub(super) fn unit(&self) -> String {
        self.placement.unit(Unit::Daemon)
    }

    /// Returns the home of a supervisor, which keeps all files in `directory`.
    pub(super) fn supervised(directory: &Path, supervised: Supervised) -> Self {
        let [config, passwords, tls] = ["pgfo.toml", "pgpass", "tls"].map(|name| directory.join(name));
        Self {
            config,
            passwords,
            tls,
            state: directory.to_owned(),
            supervised: Some(supervised),
            placement: Placement::First,
        }
    }

    /// Returns the user of the daemon.
    pub(super) fn user(&self) -> anyhow::Result<Owner> {
        match &self.placement {
            _ if self.supervised.is_some() => Ok(Owner::of_process()),
            Placement::Witness(cluster) => Owner::named(&witness::user(cluster)),
            Placement::First | Placement::Data(_) => Owner::named(USER),
        }
    }

    /// Returns the owner of the configuration.
    pub(super) fn administrator(&self) -> Owner {
        if self.supervised.is_some() { Owner::of_process() } else { Owner::ROOT }
    }

    /// Creates the directory of the configuration.
    pub(super) fn create(&self) -> anyhow::Result<()> {
        if let Placement::Witness(cluster) = &self.placement {
            witness::create_user(cluster)?;
            files::make_dirs(&self.state, self.user()?)?;
        }
        if self.placement != Placement::First {
            files::make_dir(Path::new(CLUSTERS), 0o755, Owner::ROOT)?;
        }
        self.config
            .parent()
            .map_or(Ok(()), |directory| files::make_dir(directory, 0o755, self.administrator()))?;
        match self.placement {
            Placement::First => Ok(()),
            Placement::Data(_) => files::write(&self.placement.data_mark(), "", 0o644, Owner::ROOT),
            Placement::Witness(_) => files::remove(&self.placement.data_mark()),
        }
    }

    /// Returns a command that runs this program for this member.
    pub(super) fn pgfo(&self, arguments: &[&str]) -> anyhow::Result<Command> {
        let program = std::env::current_exe().context("could not determine the path of this program")?;
        let mut command = self.command(&program);
        command.args(arguments).arg("--config").arg(&self.config);
        Ok(command)
    }

    /// Returns a command with the environment of this member.
    pub(super) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        if let Some(Supervised { boot, members, .. }) = &self.supervised {
            for name in WITHHELD {
                command.env_remove(name);
            }
            command.env("PGPASSFILE", &self.passwords).env(BOOT_VARIABLE, format!("{boot:x}"));
            command.env(pgfo_api::membership::EXPECTED_VARIABLE, members.join(","));
        }
        command
    }

    /// Returns the connection string with which every host reaches a member's PostgreSQL. Each supervisor has the password file in a
    /// place of its own, and names it in the environment. A further member names its own in `node.passfile`. The server is verified in the
    /// same way as that of the member `like`.
    pub(super) fn conninfo(&self, host: &str, port: u16, like: Option<&Member>) -> anyhow::Result<String> {
        let passfile = if self.supervised.is_some() {
            String::new()
        } else {
            format!(" passfile={}", Placement::First.passwords().display())
        };
        let given =
            like.and_then(|it| it.conninfo.as_ref()).map(|it| ConnInfo::parameters_of(&it.without_secrets()));
        let mut verifying = given.transpose()?.unwrap_or_default();
        // That another manager did without TLS is no reason for pgfo to do so.
        let is_own = verifying.get("user").is_some_and(|user| user == role::ROLE);
        verifying.retain(|key, value| VERIFYING.contains(&key.as_str()) && (is_own || value != "disable"));
        if verifying.get("sslmode").is_some_and(|mode| mode.starts_with("verify-")) {
            // The setup commands run as root, whose default is another file.
            let default = format!("{}/.postgresql/root.crt", Owner::home_of(USER)?);
            verifying.entry("sslrootcert".to_owned()).or_insert(default);
        }
        let verifying = ConnInfo::of_parameters(&verifying);
        Ok(format!("host={host} port={port} user={} dbname=postgres{passfile} {verifying}", role::ROLE)
            .trim_end()
            .to_owned())
    }

    pub(super) fn password(&self, role: &str) -> Option<String> {
        files::password_in(&self.passwords, role)
    }

    /// Writes the member's certificate and key, and the CA certificate.
    pub(super) fn write_certificates(
        &self,
        member: &str,
        ca: &str,
        certificate: &str,
        key: &str,
    ) -> anyhow::Result<()> {
        let owner = self.user()?;
        self.create()?;
        files::make_dir(&self.tls, 0o700, owner)?;
        files::write(&self.tls.join("ca.crt"), ca, 0o644, owner)?;
        files::write(&self.tls.join(format!("{member}.key")), key, 0o600, owner)?;
        files::write(&self.tls.join(format!("{member}.crt")), certificate, 0o644, owner)
    }

    /// Writes the password of this member's database role, and that for local logins if there is one.
    pub(super) fn write_passwords(
        &self,
        role: &str,
        password: &str,
        local: Option<&str>,
    ) -> anyhow::Result<()> {
        let local =
            local.map(|password| format!("*:*:*:{}:{password}\n", role::LOCAL_ROLE)).unwrap_or_default();
        let text = format!(
            "# Written by pgfo: the password of the database role {role}.\n*:*:*:{role}:{password}\n{local}"
        );
        files::write(&self.passwords, &text, 0o600, self.user()?)
    }
}
