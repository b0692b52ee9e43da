//! The places of a witness on a host that already has a member. Each such witness is an instance of `pgfo@.service` with a user of its
//! own, so that no cluster can read another's keys or WAL.

use super::files::Owner;
use anyhow::Context as _;
use pgfo_system::program::{Limit, Run as _};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The directory with one subdirectory for each of these witnesses.
pub const CLUSTERS: &str = "/etc/pgfo/clusters";
/// The longest cluster name for which the user's name has the 32 bytes that Linux allows.
pub const NAME_MAX: usize = 25;

/// An instance of the template unit.
#[derive(Clone, Debug)]
pub struct WitnessInstance {
    pub cluster: String,
}

impl WitnessInstance {
    pub fn of(cluster: &str) -> Self {
        Self { cluster: cluster.to_owned() }
    }

    /// Returns the instance that this host has for a cluster.
    pub fn find(cluster: &str) -> Option<Self> {
        Some(Self::of(cluster)).filter(|it| it.config().exists())
    }

    pub fn directory(&self) -> PathBuf {
        Path::new(CLUSTERS).join(&self.cluster)
    }

    pub fn config(&self) -> PathBuf {
        self.directory().join("pgfo.toml")
    }

    pub fn state(&self) -> PathBuf {
        Path::new("/var/lib/pgfo-witness").join(&self.cluster)
    }

    /// Returns the directory of the run directory and of the socket for `pgfo check`.
    pub fn runtime(&self) -> PathBuf {
        Path::new("/run/pgfo-witness").join(&self.cluster)
    }

    pub fn unit(&self) -> String {
        format!("pgfo@{}.service", self.cluster)
    }

    pub fn user(&self) -> String {
        format!("pgfo-w-{}", self.cluster)
    }

    pub fn create_user(&self) -> anyhow::Result<()> {
        let user = self.user();
        if Owner::named(&user).is_ok() {
            return Ok(());
        }
        let options = [
            "--system",
            "--user-group",
            "--no-create-home",
            "--home-dir",
            "/",
            "--shell",
            "/usr/sbin/nologin",
        ];
        let created = Command::new("useradd").args(options).arg(&user).run_for_text(Limit::BRIEF);
        created.map(drop).with_context(|| format!("could not create the user {user}"))
    }
}
