//! The part of the process's environment that libpq reads. It is a snapshot, so that parsing depends only on its arguments.

use nix::unistd::{Uid, User};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Each environment variable and the connection parameter that it sets.
const VARIABLES: [(&str, &str); 31] = [
    ("PGHOST", "host"),
    ("PGHOSTADDR", "hostaddr"),
    ("PGPORT", "port"),
    ("PGDATABASE", "dbname"),
    ("PGUSER", "user"),
    ("PGPASSWORD", "password"),
    ("PGPASSFILE", "passfile"),
    ("PGCHANNELBINDING", "channel_binding"),
    ("PGOPTIONS", "options"),
    ("PGAPPNAME", "application_name"),
    ("PGSSLMODE", "sslmode"),
    ("PGSSLCERT", "sslcert"),
    ("PGSSLKEY", "sslkey"),
    ("PGSSLROOTCERT", "sslrootcert"),
    ("PGSSLCRL", "sslcrl"),
    ("PGSSLSNI", "sslsni"),
    ("PGREQUIREPEER", "requirepeer"),
    ("PGSERVICE", "service"),
    ("PGGSSENCMODE", "gssencmode"),
    ("PGCONNECT_TIMEOUT", "connect_timeout"),
    ("PGCLIENTENCODING", "client_encoding"),
    ("PGTARGETSESSIONATTRS", "target_session_attrs"),
    ("PGSSLCERTMODE", "sslcertmode"),
    ("PGSSLCRLDIR", "sslcrldir"),
    ("PGSSLNEGOTIATION", "sslnegotiation"),
    ("PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version"),
    ("PGSSLMAXPROTOCOLVERSION", "ssl_max_protocol_version"),
    ("PGREQUIREAUTH", "require_auth"),
    ("PGLOADBALANCEHOSTS", "load_balance_hosts"),
    ("PGMINPROTOCOLVERSION", "min_protocol_version"),
    ("PGMAXPROTOCOLVERSION", "max_protocol_version"),
];
/// The variables that locate the service files.
const PLACES: [&str; 2] = ["PGSERVICEFILE", "PGSYSCONFDIR"];
/// The name of a user that the system cannot name, as in a container with an arbitrary user ID.
const UNLISTED_USER: &str = "postgres";

/// The effective user, as libpq finds it. It is looked up only once, so that no failover waits for a directory server.
static OWN_USER: LazyLock<Option<User>> = LazyLock::new(|| User::from_uid(Uid::effective()).ok().flatten());

/// The `PG*` variables, the operating system user and the home directory. `Debug` omits the values, which include `PGPASSWORD`.
#[derive(Clone, Default, PartialEq, Eq, derive_more::Debug)]
#[debug("Environment({:?})", variables.keys())]
pub struct Environment {
    variables: BTreeMap<String, String>,
    os_user: String,
    home: Option<PathBuf>,
}

impl Environment {
    /// Returns the environment of this process.
    pub fn of_process() -> Self {
        let known =
            |key: &str| PLACES.contains(&key) || VARIABLES.iter().any(|(variable, _)| *variable == key);
        let home = std::env::var_os("HOME").filter(|home| !home.is_empty()).map(PathBuf::from);
        Self {
            variables: std::env::vars_os()
                .filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)))
                .filter(|(k, _)| known(k))
                .collect(),
            os_user: OWN_USER.as_ref().map_or(UNLISTED_USER, |user| &user.name).to_owned(),
            home: home.or_else(|| Some(OWN_USER.as_ref()?.dir.clone())),
        }
    }

    /// Returns an environment that has only these variables.
    pub fn of(os_user: &str, home: Option<&Path>, variables: &[(&str, &str)]) -> Self {
        Self {
            variables: variables.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect(),
            os_user: os_user.to_owned(),
            home: home.map(Path::to_path_buf),
        }
    }

    pub fn os_user(&self) -> &str {
        &self.os_user
    }

    pub(super) fn home(&self) -> Option<&Path> {
        self.home.as_deref()
    }

    /// Returns a variable that does not map to a connection parameter. An empty value counts as unset.
    pub(super) fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns the connection parameters that the variables set. Empty values count as unset.
    pub(super) fn parameters(&self) -> impl Iterator<Item = (&'static str, String)> + '_ {
        VARIABLES.iter().filter_map(|(variable, key)| {
            let value = self.variables.get(*variable).filter(|v| !v.is_empty())?;
            Some((*key, value.clone()))
        })
    }
}
