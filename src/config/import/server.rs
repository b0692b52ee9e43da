//! Prepares connection strings for a configuration file by removing passwords and the parameters that pgfo does not support.

use crate::Conninfo;
use pgfo_postgres::{ConnInfo, ConnInfoError};

/// The note that tells the operator where to put a password.
pub(super) const PASSWORD: &str = "the password was not copied: add it to the ~/.pgpass file (mode 0600) of the daemon's user on every host";

/// How to connect to a PostgreSQL instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Server {
    pub(super) conninfo: String,
    /// The host in the connection string, unless it is a Unix socket that other hosts cannot reach.
    pub(super) host: Option<String>,
    pub(super) dbname: Option<String>,
    pub(super) user: Option<String>,
    /// One note for each removed parameter, with the reason.
    pub(super) left_out: Vec<String>,
}

impl Server {
    /// Parses a connection string by libpq's rules.
    ///
    /// # Errors
    /// Returns an error if libpq would also reject the string.
    pub(super) fn of(text: &str) -> Result<Self, String> {
        let wrong = |error: ConnInfoError| format!("{error}; {}", error.remedy());
        let mut parameters = ConnInfo::parameters_of(text).map_err(wrong)?;
        let mut text = text.to_owned();
        let mut left_out = Vec::new();
        while let Err(error) = ConnInfo::check(&text) {
            // The loop terminates, because each error names a parameter that is then removed.
            let ConnInfoError::Unsupported { key, remedy } = &error else { return Err(wrong(error)) };
            if parameters.remove(key).is_none() {
                return Err(wrong(error));
            }
            left_out.push(format!("{key} was not copied because pgfo does not support it: {remedy}"));
            text = ConnInfo::of_parameters(&parameters);
        }
        let conninfo = Conninfo::new(&text).map_err(|error| error.to_string())?;
        if conninfo.has_secret() {
            left_out.push(PASSWORD.to_owned());
        }
        let named = |key: &str| parameters.get(key).filter(|value| !value.is_empty()).cloned();
        let first = |hosts: String| hosts.split(',').next().map(str::to_owned);
        Ok(Self {
            conninfo: conninfo.without_secrets(),
            host: named("host")
                .or_else(|| named("hostaddr"))
                .and_then(first)
                .filter(|h| !h.starts_with(['/', '@'])),
            dbname: named("dbname"),
            user: named("user"),
            left_out,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_loses_its_password_and_nothing_else() {
        let server =
            Server::of("host=node1 user=repmgr dbname=repmgr password='s3 cret' connect_timeout=2").unwrap();
        assert_eq!(server.conninfo, "host=node1 user=repmgr dbname=repmgr connect_timeout=2");
        assert_eq!((server.host.as_deref(), server.left_out), (Some("node1"), vec![PASSWORD.to_owned()]));
        let server = Server::of("postgresql://u:s3cret@[::1]:5433/d").unwrap();
        assert_eq!(
            (server.conninfo.as_str(), server.host.as_deref()),
            ("postgresql://u@[::1]:5433/d", Some("::1"))
        );
        assert_eq!(Server::of("host=/tmp user=a").unwrap().host, None);
        assert_eq!(Server::of("hostaddr=10.0.0.1,10.0.0.2").unwrap().host.as_deref(), Some("10.0.0.1"));
    }

    #[test]
    fn what_pgfo_refuses_is_left_out_and_reported() {
        let server = Server::of("host=a sslpassword=s3cret requirepeer=postgres user='a b'").unwrap();
        assert_eq!(server.conninfo, "host=a user='a b'");
        assert_eq!(server.left_out.len(), 2, "{:?}", server.left_out);
        assert!(!server.left_out.concat().contains("s3cret"));
        for (text, why) in [("hots=a", "write host"), ("host", "key=value"), ("port=x", "65535")] {
            let said = Server::of(text).unwrap_err();
            assert!(said.contains(why), "{text}: {said}");
        }
    }
}
