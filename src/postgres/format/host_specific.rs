//! Classifies PostgreSQL's settings: which ones the members share, which ones belong to one host or to pgfo, and which ones
//! can hold a secret. docs/settings.md lists the same names.

/// Whether a setting is the same on all members. The text is the reason why it is not, as a clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingScope {
    /// The setting is copied to other members and compared.
    Shared,
    /// The setting is copied to other members, but they can use another value.
    Adaptable(&'static str),
    /// The setting belongs to one host. It is neither copied nor compared.
    Host(&'static str),
    /// pgfo writes the setting on each member. It is neither copied nor compared.
    Managed(&'static str),
}

use SettingScope::{Adaptable, Host, Managed, Shared};

/// The end of the name of the file in which pgfo switches `ssl` on. Its settings are not copied.
pub const SSL_FILE: &str = "pgfo-ssl.conf";

/// The settings that are not [`Shared`].
pub const UNSHARED_SETTINGS: [(SettingScope, &[&str]); 11] = [
    (
        Host("it locates this host's files"),
        &[
            "data_directory",
            "config_file",
            "hba_file",
            "ident_file",
            "hosts_file",
            "external_pid_file",
            "stats_temp_directory",
        ],
    ),
    (
        Host("it is part of this host's address"),
        &["listen_addresses", "port", "unix_socket_directories", "unix_socket_group", "bonjour_name"],
    ),
    (Host("it names this instance"), &["cluster_name"]),
    (
        Host("it depends on this host's operating system"),
        &["dynamic_shared_memory_type", "shared_memory_type"],
    ),
    (Host("it makes one standby a delayed standby"), &["recovery_min_apply_delay"]),
    (Managed("pgfo points each standby at the primary"), &["primary_conninfo", "primary_slot_name"]),
    (
        Managed("pgfo decides when recovery ends"),
        &[
            "promote_trigger_file",
            "recovery_target",
            "recovery_target_action",
            "recovery_target_inclusive",
            "recovery_target_lsn",
            "recovery_target_name",
            "recovery_target_time",
            "recovery_target_timeline",
            "recovery_target_xid",
        ],
    ),
    (
        Adaptable("each host can keep the file in another place"),
        &[
            "ssl_cert_file",
            "ssl_key_file",
            "ssl_ca_file",
            "ssl_crl_file",
            "ssl_crl_dir",
            "ssl_dh_params_file",
            "krb_server_keyfile",
            "log_directory",
            "dynamic_library_path",
            "extension_control_path",
        ],
    ),
    (Adaptable("it unlocks this host's key"), &["ssl_passphrase_command"]),
    (Adaptable("it depends on the size of this host's disk"), &["max_slot_wal_keep_size"]),
    (Adaptable("it names other members"), &["synchronized_standby_slots"]),
];

impl SettingScope {
    /// Returns the scope of a setting. As in PostgreSQL, the case of the name does not matter.
    pub fn of(name: &str) -> Self {
        let lists = |names: &[&str]| names.iter().any(|listed| listed.eq_ignore_ascii_case(name));
        UNSHARED_SETTINGS.iter().find(|(_, names)| lists(names)).map_or(Shared, |(scope, _)| *scope)
    }

    /// Returns whether the primary's value is right for another member.
    pub const fn is_copied(self) -> bool {
        matches!(self, Shared | Adaptable(_))
    }

    /// Returns why the setting can differ between members.
    pub const fn reason(self) -> Option<&'static str> {
        match self {
            Shared => None,
            Adaptable(reason) | Host(reason) | Managed(reason) => Some(reason),
        }
    }
}

/// Returns whether the value of a setting can hold a secret, so that it must never be shown or logged.
///
/// Shell commands and connection strings often contain credentials. So can any setting of an extension or an application, whose name
/// contains a dot.
pub fn is_secret_setting(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name.contains('.') || name.ends_with("_command") || name.ends_with("conninfo")
}

/// Returns whether an option of a `pg_hba.conf` rule, such as `ldapbindpasswd`, can hold a secret.
pub fn is_secret_hba_option(name: &str) -> bool {
    ["ldapbindpasswd", "ldapurl", "radiussecret", "radiussecrets"]
        .iter()
        .any(|it| it.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_classified_whatever_their_case() {
        assert_eq!(SettingScope::of("DateStyle"), Shared);
        assert!(!SettingScope::of("PORT").is_copied() && !SettingScope::of("primary_conninfo").is_copied());
        let certificate = SettingScope::of("ssl_cert_file");
        assert!(certificate.is_copied() && certificate.reason().is_some());
    }

    #[test]
    fn commands_and_credentials_are_secret() {
        for name in [
            "archive_command",
            "primary_conninfo",
            "app.settings.JWT_secret",
            "app.webhook",
            "Secrets.payments",
            "api_keys.a.b",
        ] {
            assert!(is_secret_setting(name), "{name}");
        }
        for name in ["password_encryption", "ssl_key_file", "log_replication_commands"] {
            assert!(!is_secret_setting(name), "{name}");
        }
    }
}
