//! The members of different clusters that share this host, and what each of them needs for itself.

use super::migration::Migration;
use super::network::server_of;
use super::service::same_file;
use anyhow::Context as _;
use pgfo_config::{CLUSTERS, Config, Placement, is_name};
use pgfo_system::os::entries;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};

/// A member of this host. It also exists while only the record of its migration does.
pub struct HostMember {
    pub placement: Placement,
    /// The configuration, or why it cannot be read. Root must not act on it, because it may be the daemon's copy.
    pub config: Result<Config, String>,
}

impl HostMember {
    fn at(placement: Placement) -> Option<Self> {
        let file = placement.config();
        let config = if file.exists() {
            Config::load_or_last_valid(&file).map(|(config, _)| config).map_err(|why| why.to_string())
        } else {
            let record = Migration::load(&placement).map_err(|why| format!("{why:#}")).transpose()?;
            record.and_then(|it| it.imported_config())
        };
        Some(Self { placement, config })
    }

    /// Returns the name of the cluster, unless it is in a file that cannot be read.
    pub fn cluster(&self) -> Option<&str> {
        self.placement.cluster().or(self.config.as_ref().ok().map(|it| it.cluster.name.as_str()))
    }

    /// Returns the name of the cluster, or else the configuration file.
    pub fn label(&self) -> String {
        self.cluster().map_or_else(|| self.placement.config().display().to_string(), str::to_owned)
    }

    pub fn has_data_in(&self, directory: &Path) -> bool {
        let postgres = self.config.as_ref().ok().and_then(|config| config.postgres.as_ref());
        postgres.is_some_and(|it| same_file(&it.data_directory, directory))
    }
}

/// Returns the members of this host, beginning with the first one.
pub fn all() -> anyhow::Result<Vec<HostMember>> {
    let mut placements = vec![Placement::First];
    for entry in entries(Path::new(CLUSTERS)).with_context(|| format!("could not read {CLUSTERS}"))? {
        let name = entry.file_name().and_then(|name| name.to_str()).filter(|name| is_name(name));
        placements.extend(name.map(Placement::of_directory));
    }
    placements.sort();
    Ok(placements.into_iter().filter_map(HostMember::at).collect())
}

/// Returns whether one of the members is a further data member.
pub fn has_further_data(members: &[HostMember]) -> bool {
    members.iter().any(|it| matches!(it.placement, Placement::Data(_)))
}

/// Returns the placement of the member whose PostgreSQL has this data directory.
pub fn owner_of(data_dir: &Path) -> anyhow::Result<Option<Placement>> {
    Ok(all()?.into_iter().find(|it| it.has_data_in(data_dir)).map(|it| it.placement))
}

/// Returns the placement that this host's member of a cluster has, or would get. A first member whose file cannot be read may belong to
/// any cluster, and the caller reports that file.
pub fn placement_for(cluster: &str, has_data: bool) -> anyhow::Result<Placement> {
    let members = all()?;
    let named = members.iter().find(|it| it.cluster() == Some(cluster));
    if let Some(member) = named.or(members.iter().find(|it| it.cluster().is_none())) {
        return Ok(member.placement.clone());
    }
    // The standby of a cluster that has left still streams with the first member's password file.
    let is_shared = has_further_data(&members) || members.iter().any(|it| it.placement == Placement::First);
    Ok(if is_shared { Placement::further(cluster, has_data) } else { Placement::First })
}

/// Something that only one member of a host can have.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Resource {
    /// A TCP port of a host name or an IP address.
    #[display("port {_1}")]
    Port(String, u16),
    #[display("the virtual address {_0}")]
    VirtualAddress(IpAddr),
    #[display("the data directory {}", _0.display())]
    DataDirectory(PathBuf),
    #[display("the pooler {_0}")]
    Pooler(String),
}

impl Resource {
    pub fn of(config: &Config) -> Vec<Self> {
        let own = config.this_member();
        let daemon = match config.node.listen {
            Some(listen) => (listen.ip().to_string(), listen.port()),
            None => (own.address.host().to_owned(), own.address.port()),
        };
        let http = config.http.as_ref().map(|it| (it.listen.ip().to_string(), it.listen.port()));
        let postgres = own.conninfo.as_ref().and_then(|it| server_of(it.expose()));
        let ports = [Some(daemon), http, postgres].into_iter().flatten();
        ports
            .map(|(host, port)| Self::Port(host, port))
            .chain(config.vip.iter().map(|it| Self::VirtualAddress(it.address.ip)))
            .chain(config.postgres.iter().map(|it| Self::DataDirectory(it.data_directory.clone())))
            .chain(config.poolers.iter().map(|it| Self::Pooler(it.address.to_string())))
            .collect()
    }

    /// Returns a port on all addresses of this host.
    pub fn any_address(port: u16) -> Self {
        Self::Port("0.0.0.0".to_owned(), port)
    }

    fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Port(one, port), Self::Port(other, its)) => port == its && share_an_address(one, other),
            (Self::VirtualAddress(one), Self::VirtualAddress(other)) => one == other,
            // A rebuild replaces everything below a data directory.
            (Self::DataDirectory(one), Self::DataDirectory(other)) => {
                let is_within =
                    |inner: &Path, outer| resolved(inner).ancestors().any(|it| same_file(it, outer));
                is_within(one, other) || is_within(other, one)
            }
            (Self::Pooler(one), Self::Pooler(other)) => one == other,
            _ => false,
        }
    }
}

/// A name that does not resolve may stand for any address.
fn share_an_address(one: &str, other: &str) -> bool {
    let resolve =
        |host: &str| Vec::from_iter((host, 0).to_socket_addrs().into_iter().flatten().map(|it| it.ip()));
    let (one, other) = (resolve(one), resolve(other));
    let is_any = |all: &[IpAddr]| all.is_empty() || all.iter().any(IpAddr::is_unspecified);
    is_any(&one) || is_any(&other) || one.iter().any(|it| other.contains(it))
}

/// Returns a path without the symbolic links of its part that exists.
pub fn resolved(place: &Path) -> PathBuf {
    let existing = place.ancestors().find(|it| it.exists()).unwrap_or(place);
    let rest = place.strip_prefix(existing).unwrap_or(Path::new(""));
    std::fs::canonicalize(existing).map_or_else(|_| place.to_owned(), |real| real.join(rest))
}

/// What the other members of this host have, whether or not they run.
#[derive(Debug, Default)]
pub struct Neighbors(Vec<(String, Resource)>);

impl Neighbors {
    /// # Errors
    /// Returns an error if the configuration of another member cannot be read, because any instance could be that member's.
    pub fn of(own: &Placement) -> anyhow::Result<Self> {
        Self::beside(Some(own))
    }

    /// Like [`Self::of`], for a member that may have no place yet.
    pub fn beside(own: Option<&Placement>) -> anyhow::Result<Self> {
        Self::among(all()?.into_iter().filter(|it| Some(&it.placement) != own))
    }

    fn among(members: impl IntoIterator<Item = HostMember>) -> anyhow::Result<Self> {
        let mut resources = Vec::new();
        for member in members {
            let label = member.label();
            let config = member.config.map_err(anyhow::Error::msg).with_context(|| {
                format!("correct the configuration of {label} first, which shares this host")
            })?;
            resources.extend(Resource::of(&config).into_iter().map(|it| (label.clone(), it)));
        }
        Ok(Self(resources))
    }

    /// Fails if `new` has a resource that `old` lacks, and that another member has. A daemon may be unable to read another member's file, and
    /// then knows nothing of that member.
    pub fn require_unclaimed(old: &[Resource], new: &[Resource], own: &Placement) -> anyhow::Result<()> {
        let mut members = all()?;
        members.retain(|it| it.placement != *own && it.config.is_ok());
        let neighbors = Self::among(members)?;
        let conflict = new.iter().filter(|it| !old.contains(it)).find_map(|it| neighbors.conflict(it));
        conflict.map_or(Ok(()), |why| Err(anyhow::anyhow!("{why}: give each cluster its own")))
    }

    /// Returns why a member cannot have this resource, if another one has it.
    pub fn conflict(&self, wanted: &Resource) -> Option<String> {
        let (cluster, held) = self.0.iter().find(|(_, held)| held.overlaps(wanted))?;
        Some(format!("{held} belongs to the cluster {cluster} on this host"))
    }

    pub fn have(&self, wanted: &Resource) -> bool {
        self.conflict(wanted).is_some()
    }

    /// Returns the first port from `wanted` on that no other member has at `host`.
    pub fn free_port(&self, host: &str, wanted: u16) -> u16 {
        (wanted..=u16::MAX).find(|port| !self.have(&Resource::Port(host.to_owned(), *port))).unwrap_or(wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_has_its_ports_and_everything_below_its_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        let (data, link) = (dir.path().join("a"), dir.path().join("link"));
        std::fs::create_dir(&data).unwrap();
        std::os::unix::fs::symlink(&data, &link).unwrap();
        let mut config = Config::example("10.0.0.1:7654", "10.0.0.2:7654", "http.listen = '0.0.0.0:8008'");
        config.postgres.as_mut().unwrap().data_directory = data;
        let neighbors = Neighbors(Resource::of(&config).into_iter().map(|it| ("c".to_owned(), it)).collect());
        let ports = [("10.0.0.1", 7654), ("10.0.0.11", 7654), ("0.0.0.0", 7654), ("10.0.0.11", 8008)];
        assert_eq!(ports.map(|(host, port)| neighbors.free_port(host, port)), [7655, 7654, 7655, 8009]);
        let places = [link.clone(), link.join("new/data"), dir.path().to_owned(), dir.path().join("ab")];
        assert_eq!(places.map(|it| neighbors.have(&Resource::DataDirectory(it))), [true, true, true, false]);
    }
}
