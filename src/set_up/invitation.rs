//! The invitation for one new member: a single file with everything that its host needs. The file contains a private key, so
//! only its owner may read it.

use super::access::Access;
use super::migration::FormerCluster;
use super::role;
use pgfo_events::MemberList;
use pgfo_system::text::decode;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// The version of the file format. A reader rejects a newer version with an error. Version 2 splits long strings, version 3
/// is for a cluster with `[access]`, and version 4 is for a migration.
const VERSION: u32 = 4;
/// A terminal cuts a pasted line after 1,023 bytes on some systems, and mail allows 998. A string that needs more bytes than
/// this is written as an object with the key [`PARTS`].
const STRING_BYTES_MAX: usize = 900;
const PARTS: &str = "pgfo_parts";
const PART_CHARS: usize = 72;
/// Maximum file size. It is larger than an invitation for 250 members.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// How a witness that is already configured gets a WAL store.
pub const ADD_WAL_STORE: &str =
    "add the line `[wal_store]` at the end of its pgfo.toml, and restart its daemon";

/// `Debug` omits the secrets, in case an invitation is printed by mistake.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("invitation of {member} to {cluster}")]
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
    /// The CA certificate, the member's certificate and the member's key, in PEM format. They are empty, as is the
    /// password, if the member had already joined.
    pub ca: String,
    pub certificate: String,
    pub key: String,
    /// The password of the new member's database role.
    pub password: String,
    /// The password with which the daemon of a data member logs in to its local instance, if it needs one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_password: Option<String>,
    /// The `pg_hba.conf` of the inviting host, for a data member that cannot read the primary's. It is empty in version 3.
    pub clients: String,
    /// Whether the new member is a witness with a WAL store.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_wal: bool,
    /// The cluster of another failover manager to which the new member belongs now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<FormerCluster>,
    /// Whether the new member only runs a shadow beside that manager.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shadow: bool,
    /// The members of which the new one demands TLS and channel binding from its first login on.
    #[serde(default, skip_serializing_if = "pgfo_config::Protected::is_empty")]
    pub protected: pgfo_config::Protected,
    #[serde(flatten)]
    pub access: Access,
}

impl Invitation {
    /// Creates an invitation without secrets. An earlier release can read it unless `access` is restricted.
    pub fn new(
        cluster: &str,
        member: &str,
        members: MemberList,
        access: Access,
        valid_for: Duration,
    ) -> Self {
        let expires = SystemTime::now() + valid_for;
        Self {
            pgfo_invitation: if access.is_restricted { 3 } else { 2 },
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
            keep_wal: false,
            local_password: None,
            former: None,
            is_shadow: false,
            protected: pgfo_config::Protected::default(),
            access,
        }
    }

    /// Returns the invitation for a member of another manager's cluster, which no earlier release may accept.
    #[must_use]
    pub fn migrating(self, former: FormerCluster, is_shadow: bool) -> Self {
        Self { pgfo_invitation: VERSION, former: Some(former), is_shadow, ..self }
    }

    /// Returns the database role of the new member.
    pub fn role(&self) -> String {
        let is_witness =
            self.members.members.iter().any(|it| it.name == self.member && it.conninfo.is_none());
        if is_witness && self.access.is_restricted {
            role::of_witness(&self.member)
        } else {
            role::ROLE.to_owned()
        }
    }

    /// Returns the text of the file, with `more` as additional keys. No line is too long to be pasted into a terminal.
    pub fn text(&self, more: &impl Serialize) -> serde_json::Result<String> {
        let mut value = serde_json::to_value(self)?;
        if let (Value::Object(keys), Value::Object(more)) = (&mut value, serde_json::to_value(more)?) {
            keys.extend(more);
        }
        split_strings(&mut value);
        serde_json::to_string_pretty(&value)
    }

    /// Checks that the invitation has not expired.
    ///
    /// # Errors
    /// Returns a message that includes the remedy.
    pub fn require_current(&self) -> Result<(), String> {
        let Self { member, expires, .. } = self;
        let again = format!("create a new one with `pgfo invite {member}`");
        let end = humantime::parse_rfc3339_weak(expires)
            .map_err(|e| format!("the invitation has the invalid expiry time {expires:?}: {e}; {again}"))?;
        match SystemTime::now() < end {
            true => Ok(()),
            false => Err(format!("the invitation for {member} expired at {expires}: {again}")),
        }
    }

    /// Reads an invitation, which may have expired.
    ///
    /// # Errors
    /// Returns a message that includes the remedy.
    pub fn read(path: &Path) -> Result<Self, String> {
        let file = path.display();
        let again = "create a new invitation with `pgfo invite`, and copy the whole file";
        let bytes = pgfo_system::limited::read_argument(path, FILE_BYTES_MAX).map_err(|e| {
            format!("could not read {file}: {e}; specify the file that `pgfo invite` printed")
        })?;
        if bytes.trim_ascii().is_empty() {
            return Err(format!(
                "{file} is empty, which means that `pgfo invite` failed: see its error message; {again}"
            ));
        }
        let text = decode(&bytes).map_err(|why| format!("{file} is not an invitation: {why}"))?;
        // Mail and chat programs also indent with spaces that JSON does not allow.
        let text = text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
        let mut value: Value = serde_json::from_str(&text)
            .map_err(|e| format!("{file} is not a complete invitation: {e}; {again}"))?;
        match value["pgfo_invitation"].as_u64() {
            Some(version) if (1..=u64::from(VERSION)).contains(&version) => join_strings(&mut value),
            Some(_) => {
                return Err(format!(
                    "{file} was created by a newer release of pgfo: install that release on this host"
                ));
            }
            None => return Err(format!("{file} is not an invitation; {again}")),
        }
        let invitation: Self = serde_json::from_value(value)
            .map_err(|e| format!("{file} is not a complete invitation: {e}; {again}"))?;
        if !invitation.members.members.iter().any(|m| m.name == invitation.member && !m.removed) {
            return Err(format!(
                "{file}: {} is not in the invitation's member list; {again}",
                invitation.member
            ));
        }
        Ok(invitation)
    }
}

fn split_strings(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(split_strings),
        Value::Object(keys) => keys.values_mut().for_each(split_strings),
        Value::String(text) if Value::from(text.as_str()).to_string().len() > STRING_BYTES_MAX => {
            let lines: Vec<Vec<char>> =
                text.split_inclusive('\n').map(|line| line.chars().collect()).collect();
            let parts: Vec<String> =
                lines.iter().flat_map(|line| line.chunks(PART_CHARS)).map(String::from_iter).collect();
            *value = serde_json::json!({ PARTS: parts });
        }
        _ => {}
    }
}

fn join_strings(value: &mut Value) {
    let parts = value.get(PARTS).and_then(Value::as_array);
    if let Some(text) = parts.and_then(|parts| parts.iter().map(Value::as_str).collect::<Option<String>>()) {
        *value = text.into();
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(join_strings),
        Value::Object(keys) => keys.values_mut().for_each(join_strings),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_events::ListedMember;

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
            extensions: pgfo_events::ListExtensions::default(),
        };
        let clients = format!("# {}\r\n{}", "é\t\"".repeat(2000), "host all all ::1/128 md5\n".repeat(200));
        Invitation {
            key: "s3cret".to_owned(),
            clients,
            ..Invitation::new("main", "node2", list, Access::default(), valid_for)
        }
    }

    /// The files are the output of `pgfo invite`, with placeholders for the key and the password.
    #[test]
    fn recorded_invitations_of_every_format_are_read() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/invitations");
        for version in 1..=VERSION {
            let read = Invitation::read(&dir.join(format!("format-{version}.invite"))).unwrap();
            assert_eq!(
                (read.pgfo_invitation, read.cluster.as_str()),
                (version, if version < 4 { "main" } else { "shop" })
            );
            assert_eq!(read.former.as_ref().map(|it| it.slots.len()), (version == 4).then_some(3));
            assert_eq!(read.access == Access::default(), version < 3);
            assert_eq!(read.role(), if version == 3 { "pgfo_w_witness1" } else { "pgfo" });
            assert!(read.ca.starts_with("-----BEGIN CERTIFICATE-----\n") && read.password == "PASSWORD");
        }
    }

    #[test]
    fn it_is_read_however_it_was_saved_and_refused_in_words() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node2.invite");
        let valid = invitation(Duration::from_secs(60));
        assert!(!format!("{valid:?}").contains("s3cret"));
        let text = valid.text(&()).unwrap();
        assert!(text.lines().all(|line| line.len() < 998));
        let indented = text.replace('\n', " \n\t\u{a0} ").into_bytes();
        let utf16: Vec<u8> =
            std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        for saved in [
            text.clone().into_bytes(),
            indented,
            utf16,
            format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
        ] {
            std::fs::write(&path, saved).unwrap();
            assert_eq!(Invitation::read(&path).unwrap(), valid);
        }
        assert_eq!(valid.require_current(), Ok(()));
        assert!(invitation(Duration::ZERO).require_current().unwrap_err().contains("expired at"));
        let half = &text[..text.find("\"member\"").unwrap()];
        let cases = [
            (half, "not a complete invitation"),
            ("{}", "is not an invitation"),
            ("", "is empty"),
            ("{\"pgfo_invitation\": 5}", "newer release"),
            ("{\"pgfo_invitation\": 1}", "missing field"),
        ];
        for (saved, says) in cases {
            std::fs::write(&path, saved).unwrap();
            let why = Invitation::read(&path).unwrap_err();
            assert!(why.contains(says) && !why.contains("s3cret"), "{saved}: {why}");
        }
    }
}
