//! The invitation for one new member: a single file with everything that its host needs. The file contains a private key, so
//! only its owner may read it.

use crate::events::MemberList;
use crate::text::decode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// The version of the file format. A reader rejects a newer version with an error.
const VERSION: u32 = 1;
/// Maximum file size. It is larger than an invitation for 250 members.
const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    pub pgfo_invitation: u32,
    /// An explanation for a person who finds the file.
    pub about: String,
    pub cluster: String,
    pub member: String,
    /// The expiry time, in RFC 3339 format.
    pub expires: String,
    /// The current member list, including the new member.
    pub members: MemberList,
    /// The CA certificate, the member's certificate and the member's key, in PEM format.
    pub ca: String,
    pub certificate: String,
    pub key: String,
    /// The password of the database role.
    pub password: String,
    /// The `pg_hba.conf` of the inviting host, because a new standby must accept the same clients. It is empty if that host has
    /// none.
    pub clients: String,
    /// The networks from which members may connect to PostgreSQL.
    pub networks: Vec<String>,
    /// The settings in the inviting host's PostgreSQL configuration files.
    pub settings: BTreeMap<String, String>,
}

/// Omits the secrets, in case an invitation is printed by mistake.
impl std::fmt::Debug for Invitation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "invitation of {} to {}", self.member, self.cluster)
    }
}

impl Invitation {
    pub fn new(cluster: &str, member: &str, members: MemberList, valid_for: Duration) -> Self {
        let expires = SystemTime::now() + valid_for;
        Self {
            pgfo_invitation: VERSION,
            about: format!(
                "This invitation is only for the host of {member}: copy it there, and run `pgfo join FILE`. It \
                 contains a private key."
            ),
            cluster: cluster.to_owned(),
            member: member.to_owned(),
            expires: humantime::format_rfc3339_seconds(expires).to_string(),
            members,
            ca: String::new(),
            certificate: String::new(),
            key: String::new(),
            password: String::new(),
            clients: String::new(),
            networks: vec!["all".to_owned()],
            settings: BTreeMap::new(),
        }
    }

    /// Reads an invitation and checks that it is still valid.
    ///
    /// # Errors
    /// Returns a message that includes the remedy.
    pub fn read(path: &Path) -> Result<Self, String> {
        let file = path.display();
        let again = "create a new invitation with `pgfo invite`, and copy the whole file";
        let size = std::fs::metadata(path)
            .map_err(|e| format!("could not read {file}: {e}; specify the file that `pgfo invite` printed"))?
            .len();
        if size > FILE_BYTES_MAX {
            return Err(format!("{file} is not an invitation: the file is too large"));
        }
        let bytes = std::fs::read(path).map_err(|e| {
            format!("could not read {file}: {e}; specify the file that `pgfo invite` printed")
        })?;
        if bytes.trim_ascii().is_empty() {
            return Err(format!(
                "{file} is empty, which means that `pgfo invite` failed: see its error message; {again}"
            ));
        }
        let text = decode(&bytes).map_err(|why| format!("{file} is not an invitation: {why}"))?;
        let value: serde_json::Value = serde_json::from_str(&text)
            .map_err(|e| format!("{file} is not a complete invitation: {e}; {again}"))?;
        match value["pgfo_invitation"].as_u64() {
            Some(version) if version == u64::from(VERSION) => {}
            Some(_) => {
                return Err(format!(
                    "{file} was created by a newer release of pgfo: install that release on this host"
                ));
            }
            None => return Err(format!("{file} is not an invitation; {again}")),
        }
        let invitation: Self = serde_json::from_value(value)
            .map_err(|e| format!("{file} is not a complete invitation: {e}; {again}"))?;
        let expires = humantime::parse_rfc3339_weak(&invitation.expires)
            .map_err(|e| format!("{file}: invalid expiry time {:?}: {e}; {again}", invitation.expires))?;
        if SystemTime::now() >= expires {
            let Self { member, expires, .. } = &invitation;
            return Err(format!(
                "the invitation for {member} expired at {expires}: create a new one with `pgfo invite {member}`"
            ));
        }
        if !invitation.members.members.iter().any(|m| m.name == invitation.member && !m.removed) {
            return Err(format!(
                "{file}: {} is not in the invitation's member list; {again}",
                invitation.member
            ));
        }
        Ok(invitation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::ListedMember;

    fn invitation(valid_for: Duration) -> Invitation {
        let node = ListedMember {
            name: "node2".to_owned(),
            address: "10.0.0.2:7654".to_owned(),
            conninfo: None,
            location: "default".to_owned(),
            votes: false,
            priority: None,
            upstream: None,
            removed: false,
        };
        let list = MemberList {
            edition: 1,
            origin: [7; 32],
            first: Vec::new(),
            members: vec![node],
            voters_before: Vec::new(),
        };
        Invitation { key: "s3cret".to_owned(), ..Invitation::new("main", "node2", list, valid_for) }
    }

    #[test]
    fn it_is_read_however_it_was_saved_and_refused_in_words() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node2.invite");
        let valid = invitation(Duration::from_secs(60));
        assert!(!format!("{valid:?}").contains("s3cret"));
        let text = serde_json::to_string_pretty(&valid).unwrap();
        let utf16: Vec<u8> =
            std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        for saved in
            [text.clone().into_bytes(), utf16, format!("\u{feff}{}", text.replace('\n', "\r\n")).into()]
        {
            std::fs::write(&path, saved).unwrap();
            assert_eq!(Invitation::read(&path).unwrap(), valid);
        }
        let expired = serde_json::to_string(&invitation(Duration::ZERO)).unwrap();
        let half = &text[..text.len() / 2];
        let cases = [
            (expired.as_str(), "expired at"),
            (half, "not a complete invitation"),
            ("{}", "is not an invitation"),
            ("", "is empty"),
            ("{\"pgfo_invitation\": 2}", "newer release"),
            ("{\"pgfo_invitation\": 1}", "missing field"),
        ];
        for (saved, says) in cases {
            std::fs::write(&path, saved).unwrap();
            let why = Invitation::read(&path).unwrap_err();
            assert!(why.contains(says) && !why.contains("s3cret"), "{saved}: {why}");
        }
    }
}
