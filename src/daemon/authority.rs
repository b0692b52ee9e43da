//! Reports a certificate authority that the loss of one host would destroy. No member can be added without it.

use pgfo_config::Config;
use pgfo_events::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Where a member's host keeps the authority. Only root can look into that directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AuthorityPlace {
    directory: PathBuf,
    exists: bool,
}

impl AuthorityPlace {
    /// Returns `None` for a member whose files are not where the package puts them.
    pub(crate) fn of(config: &Config, file: &std::path::Path) -> Option<Self> {
        let directory = config.placement.authority();
        (file == config.placement.config()).then(|| Self { exists: directory.is_dir(), directory })
    }
}

/// `places` has the members that have reported theirs.
pub(crate) fn hint(config: &Config, places: &BTreeMap<MemberId, AuthorityPlace>) -> Option<String> {
    let members = config.membership.data_members().map(|(id, member)| Some((member, places.get(&id)?)));
    let (with, without): (Vec<_>, Vec<_>) =
        members.collect::<Option<Vec<_>>>()?.into_iter().partition(|(_, place)| place.exists);
    let ([(holder, source)], [(other, target), ..]) = (&with[..], &without[..]) else { return None };
    let host = other.address.host();
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    Some(format!(
        "only {} has the certificate authority, without which no member can be added: to copy it to {}, run `scp -rp {} root@{host}:{}` on {0}",
        holder.name,
        other.name,
        source.directory.display(),
        target.directory.parent()?.display()
    ))
}
