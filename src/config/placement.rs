//! The files and systemd units of a member on a host with the package. The host's first member has the plain names. Each further member
//! has a directory below [`CLUSTERS`], and instances of template units.

use std::path::{Path, PathBuf};

const DIRECTORY: &str = "/etc/pgfo";
/// The directory with one subdirectory for each further member.
pub const CLUSTERS: &str = "/etc/pgfo/clusters";
const CONFIG: &str = "pgfo.toml";
/// This empty file distinguishes a further data member from a witness for every user, and while there is no configuration.
const DATA_MARK: &str = "data-member";

/// Which of the host's members this is.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Placement {
    /// The first member. A configuration in any other place also counts as such.
    #[default]
    First,
    /// A further data member of the named cluster. It runs as PostgreSQL's user.
    Data(String),
    /// A further witness of the named cluster. It has a user of its own, so that no cluster can read another's keys or WAL.
    Witness(String),
}

/// A service unit of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Daemon,
    Guard,
    Http,
    Vip,
    Shadow,
    UnitCheck,
    Upgrade,
}

impl Placement {
    pub fn further(cluster: &str, has_data: bool) -> Self {
        if has_data { Self::Data(cluster.to_owned()) } else { Self::Witness(cluster.to_owned()) }
    }

    /// Returns whether this host has a further member. A directory that cannot be read may have one.
    pub fn has_further() -> bool {
        pgfo_system::os::entries(Path::new(CLUSTERS)).map_or(true, |found| !found.is_empty())
    }

    /// Returns the placement that the directory of a further member shows.
    pub fn of_directory(cluster: &str) -> Self {
        Self::further(cluster, Self::further(cluster, true).data_mark().exists())
    }

    /// Returns the placement of the member with this configuration file.
    pub fn of_file(file: &Path) -> Self {
        cluster_of(file).map_or(Self::First, |cluster| Self::of_directory(&cluster))
    }

    /// Like [`Self::of_file`], for a file whose contents are known, and that need not exist.
    pub(super) fn of_contents(file: &Path, has_data: bool) -> Self {
        cluster_of(file).map_or(Self::First, |cluster| Self::further(&cluster, has_data))
    }

    /// Returns the cluster of a further member.
    pub fn cluster(&self) -> Option<&str> {
        match self {
            Self::First => None,
            Self::Data(cluster) | Self::Witness(cluster) => Some(cluster),
        }
    }

    pub fn directory(&self) -> PathBuf {
        self.cluster().map_or_else(|| DIRECTORY.into(), |cluster| Path::new(CLUSTERS).join(cluster))
    }

    pub fn config(&self) -> PathBuf {
        self.directory().join(CONFIG)
    }

    /// Returns the file with the password of the database role, in `~/.pgpass` format.
    pub fn passwords(&self) -> PathBuf {
        self.directory().join("pgpass")
    }

    pub fn tls(&self) -> PathBuf {
        self.directory().join("tls")
    }

    /// Returns the directory of the certificate authority. Only root can read it.
    pub fn authority(&self) -> PathBuf {
        self.directory().join("authority")
    }

    pub fn data_mark(&self) -> PathBuf {
        self.directory().join(DATA_MARK)
    }

    /// Returns the directory under which each cluster of this user has its event log.
    pub fn state(&self) -> PathBuf {
        match self {
            Self::Witness(cluster) => Path::new("/var/lib/pgfo-witness").join(cluster),
            Self::First | Self::Data(_) => "/var/lib/pgfo".into(),
        }
    }

    /// Returns the directory of the socket for `pgfo check`. That of a further witness also contains its run directory.
    pub fn check_directory(&self) -> PathBuf {
        match self {
            Self::First => "/run/pgfo-check".into(),
            Self::Data(_) => "/run/pgfo-check/data".into(),
            Self::Witness(cluster) => Path::new("/run/pgfo-witness").join(cluster),
        }
    }

    /// Returns what a further member appends to the name of a unit, or of a file that it keeps beside those of other members.
    pub fn suffix(&self) -> String {
        self.cluster().map(|cluster| format!("@{cluster}")).unwrap_or_default()
    }

    /// Returns the name of a service as an operator types it.
    pub fn name(&self, unit: Unit) -> String {
        let name = match (unit, self) {
            (Unit::Daemon, Self::Data(_)) => "pgfo-data",
            (Unit::Daemon, _) => "pgfo",
            (Unit::Guard, _) => "pgfo-guard",
            (Unit::Http, _) => "pgfo-http",
            (Unit::Vip, _) => "pgfo-vip",
            (Unit::Shadow, _) => "pgfo-shadow",
            (Unit::UnitCheck, _) => "pgfo-unit-check",

            (Unit::Upgrade, _) => "pgfo-upgrade",
        };
        format!("{name}{}", self.suffix())
    }

    pub fn unit(&self, unit: Unit) -> String {
        self.name(unit) + ".service"
    }

    /// Returns a command for a message, in backquotes.
    pub fn systemctl(&self, verb: &str, unit: Unit) -> String {
        format!("`systemctl {verb} {}`", self.name(unit))
    }

    /// Returns the command that shows a service's log, in backquotes.
    pub fn journalctl(&self, unit: Unit) -> String {
        format!("`journalctl -u {}`", self.name(unit))
    }
}

/// Returns the cluster of the further member to which a configuration file belongs.
fn cluster_of(file: &Path) -> Option<String> {
    let spellings = [std::path::absolute(file), std::fs::canonicalize(file)];
    spellings.into_iter().flatten().find_map(|file| {
        let cluster = file.strip_prefix(CLUSTERS).ok()?.to_str()?.strip_suffix(CONFIG)?.strip_suffix('/')?;
        super::is_name(cluster).then(|| cluster.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_file_in_a_clusters_directory_belongs_to_a_further_member() {
        for (file, expected) in [
            ("/etc/pgfo/pgfo.toml", Placement::First),
            ("/etc/pgfo/clusters/b/pgfo.toml", Placement::Data("b".to_owned())),
            ("/etc/pgfo//clusters/./b/pgfo.toml", Placement::Data("b".to_owned())),
            ("/etc/pgfo/clusters/b/before/pgfo.toml", Placement::First),
            ("/etc/pgfo/clusters/pgfo.toml", Placement::First),
        ] {
            assert_eq!(Placement::of_contents(Path::new(file), true), expected, "{file}");
        }
        let all = [Placement::First, Placement::further("b", true), Placement::further("b", false)];
        assert_eq!(
            all.map(|it| it.unit(Unit::Daemon)),
            ["pgfo.service", "pgfo-data@b.service", "pgfo@b.service"]
        );
    }

    #[test]
    fn a_member_logs_in_with_its_own_password_file_but_lists_the_shared_one() {
        let config = crate::Config::example("a:1", "b:1", "node.passfile = '/own'");
        for config in [config.with_members(None).unwrap(), config] {
            let member = config.this_member();
            assert_eq!(member.conninfo.as_ref().unwrap().expose(), "host=a passfile=/own");
            assert_eq!(member.listed().conninfo.unwrap(), "host=a");
        }
    }
}
