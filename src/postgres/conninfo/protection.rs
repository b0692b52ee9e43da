//! The parameters that pgfo adds to a member's connection string, so that the server must use TLS and prove its identity. With SCRAM's
//! channel binding, the server proves that it knows the role's secret and that it holds the key of the TLS connection, so any
//! certificate suffices. This module must never weaken the operator's parameters.

use super::{ConnInfo, Environment, syntax};
use std::collections::BTreeMap;

/// A value of `sslrootcert` that cannot exist. libpq would otherwise verify the server against a `~/.postgresql/root.crt` that is
/// meant for other servers. The value also shows that pgfo has chosen the parameters.
pub(crate) const NO_ROOT: &str = "/dev/null/pgfo";

type Parameters = BTreeMap<String, String>;

/// What a login demands of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// The server may lack TLS, but pgfo's own connections give a password only to SCRAM, which does not reveal it.
    Scram,
    /// The server must use TLS and SCRAM with channel binding.
    Binding,
}

impl Protection {
    /// Returns the connection string with this protection. Returns `None` if the string is invalid, or if the operator has chosen to
    /// verify the server or to do without that. The choice may be in a service or in the environment.
    pub fn of(self, text: &str) -> Option<String> {
        let mut given = syntax::parse(text).ok()?;
        remove(&mut given);
        let effective = ConnInfo::parse(&ConnInfo::of_parameters(&given), &Environment::of_process()).ok()?;
        let is_local = effective.hosts.iter().any(super::Host::is_socket);
        (!is_local && self.add(&effective.parameters, &mut given)).then(|| ConnInfo::of_parameters(&given))
    }

    /// Adds the parameters to `given`, unless the `effective` ones leave no choice.
    fn add(self, effective: &Parameters, given: &mut Parameters) -> bool {
        let is = |key: &str, any: &[&str]| effective.get(key).is_some_and(|it| any.contains(&it.as_str()));
        if is("sslmode", &["disable", "verify-ca", "verify-full"])
            || is("channel_binding", &["disable", "require"])
            || is("sslrootcert", &["system"])
        {
            return false;
        }
        let mut set = |key: &str, value: &str| given.insert(key.to_owned(), value.to_owned());
        // With `require`, the operator's root certificate is enforced.
        if !is("sslmode", &["require"]) {
            set("sslrootcert", NO_ROOT);
        }
        if self == Self::Binding {
            set("sslmode", "require");
            set("channel_binding", "require");
        }
        true
    }
}

/// Removes the parameters that pgfo has chosen, and returns whether they demanded channel binding.
pub(super) fn remove(parameters: &mut Parameters) -> bool {
    if parameters.get("sslrootcert").is_none_or(|file| file != NO_ROOT) {
        return false;
    }
    parameters.remove("sslrootcert");
    let binds = parameters.get("channel_binding").is_some_and(|mode| mode == "require");
    parameters.retain(|key, value| {
        !(binds && value == "require" && ["sslmode", "channel_binding"].contains(&key.as_str()))
    });
    binds
}

/// Demands channel binding in a WAL receiver's parameters. Only a member's connection string can decline it.
pub(super) fn bind(parameters: &mut Parameters) {
    parameters
        .retain(|key, value| value != "disable" || !["sslmode", "channel_binding"].contains(&key.as_str()));
    Protection::Binding.add(&parameters.clone(), parameters);
}

impl ConnInfo {
    /// Returns whether pgfo's own connections must not answer a request for a plain or an MD5 password.
    pub(crate) fn needs_scram(&self) -> bool {
        self.get("sslrootcert") == Some(NO_ROOT)
    }

    /// Returns `primary_conninfo` with or without the demand for channel binding, or `None` if that changes nothing.
    pub fn receiver_with_binding(primary_conninfo: &str, binds: bool) -> Option<String> {
        let before = syntax::parse(primary_conninfo).ok()?;
        let mut after = before.clone();
        remove(&mut after);
        if binds && !after.contains_key("service") {
            bind(&mut after);
        }
        (after != before).then(|| Self::of_parameters(&after))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUND: &str = "channel_binding=require host=a sslmode=require sslrootcert=/dev/null/pgfo";

    fn parameters(text: &str) -> Parameters {
        let mut all = syntax::parse(text).unwrap();
        all.retain(|key, _| key == "host" || key.starts_with("ssl") || key == "channel_binding");
        all
    }

    #[test]
    fn the_choices_of_the_operator_stay() {
        let bound = |text: &str| Protection::Binding.of(text).map(|it| parameters(&it));
        for text in ["host=a", "postgresql://a?sslmode=prefer&channel_binding=prefer", BOUND] {
            assert_eq!(bound(text), Some(parameters(BOUND)), "{text}");
        }
        let own = "host=a sslmode=require sslrootcert=/ca";
        assert_eq!(bound(own), Some(parameters(&format!("{own} channel_binding=require"))));
        for own in ["sslmode=verify-full", "sslmode=disable", "channel_binding=disable", "host=/tmp"] {
            assert_eq!(bound(&format!("host=a {own}")), None, "{own}");
        }
    }

    #[test]
    fn a_standby_demands_binding_only_of_an_upstream_that_offers_it() {
        for (upstream, former, expected) in [
            (BOUND, "host=b sslmode=disable", BOUND),
            (BOUND, "host=b sslmode=verify-ca sslrootcert=/ca", "host=a sslmode=verify-ca sslrootcert=/ca"),
            ("host=a", BOUND, "host=a"),
            ("host=a sslrootcert=/dev/null/pgfo", BOUND, "host=a"),
            ("host=a sslmode=verify-full", BOUND, "host=a sslmode=verify-full"),
        ] {
            let upstream = ConnInfo::parse(upstream, &Environment::of("u", None, &[])).unwrap();
            assert_eq!(
                parameters(&upstream.to_primary_conninfo(former, "n")),
                parameters(expected),
                "{former}"
            );
        }
    }
}
