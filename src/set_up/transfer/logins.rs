//! The logins that pgfo and replication need on a member, and the `pg_hba.conf` rule that decides each of them.

use crate::network;
use pgfo_config::Config;
use pgfo_postgres::format::auth_file::{Rule, unquoted};
use pgfo_postgres::{ConnInfo, Environment};
use std::net::{IpAddr, ToSocketAddrs as _};

/// A connection to this member's PostgreSQL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The client's address, or `None` for the Unix socket.
    pub address: Option<IpAddr>,
    /// The database, or `None` for physical replication.
    pub database: Option<String>,
    pub user: String,
}

/// Returns the logins of this member's daemon and of the other members. A host name that does not resolve is skipped.
pub fn needed_logins(config: &Config) -> Vec<Login> {
    let parsed = |text: &str| ConnInfo::parse(text, &Environment::of_process()).ok();
    let addresses = |host: &str| (host, 0).to_socket_addrs().into_iter().flatten().map(|at| Some(at.ip()));
    let login = |info: &ConnInfo, address, replication: bool| Login {
        address,
        database: (!replication).then(|| info.dbname().to_owned()),
        user: info.user().to_owned(),
    };
    let mut logins = Vec::new();
    if let Some(info) = config.postgres.as_ref().and_then(|postgres| parsed(postgres.conninfo.expose())) {
        match info.hosts().first().filter(|host| !host.is_socket()) {
            Some(host) => logins.extend(addresses(&host.name).take(1).map(|at| login(&info, at, false))),
            None => logins.push(login(&info, None, false)),
        }
    }
    let Some(info) = config.this_member().conninfo.as_ref().and_then(|own| parsed(own.expose())) else {
        return logins;
    };
    // With `[access]`, the daemon itself keeps the rules for the roles of the witnesses.
    let members =
        config.membership.members().iter().filter(|m| m.conninfo.is_some() || config.access.is_none());
    for member in members.filter(|m| !m.removed && m.name != config.node.name) {
        for address in addresses(member.address.host()) {
            logins.push(login(&info, address, false));
            logins.extend(member.conninfo.is_some().then(|| login(&info, address, true)));
        }
    }
    logins
}

impl Login {
    /// Returns the authentication method of this login, or `None` if the rules certainly reject it. `tls` is the value of `ssl`.
    pub(super) fn method(&self, rules: &[Rule], tls: bool) -> Option<String> {
        let with = |encrypted| {
            let decides = |rule: &Rule| {
                let (is_certain, method) = self.matches(rule, encrypted)?;
                (is_certain || method != "reject").then_some(method)
            };
            rules.iter().find_map(decides).filter(|method| method != "reject")
        };
        // A client tries TLS first, and then a plain connection.
        tls.then(|| with(true)).flatten().or_else(|| with(false))
    }

    /// Returns whether the match is certain, and the rule's method, unless the rule certainly does not match.
    fn matches(&self, rule: &Rule, encrypted: bool) -> Option<(bool, String)> {
        let word = |at: usize| rule.get(at).map(|field| unquoted(&field[0]));
        let applies = match (word(0)?, self.address) {
            ("local", None) | ("host" | "hostnogssenc", Some(_)) => true,
            ("hostssl", Some(_)) => encrypted,
            ("hostnossl", Some(_)) => !encrypted,
            _ => false,
        };
        let database = any(rule.get(1).filter(|_| applies)?, |token| match (token, &self.database) {
            ("replication", database) => database.is_none().then_some(true),
            (_, None) => None,
            ("all", _) => Some(true),
            ("sameuser", Some(name)) => (*name == self.user).then_some(true),
            ("samerole" | "samegroup", _) => Some(false),
            (_, Some(name)) => names(token, name),
        })?;
        let user = any(rule.get(2)?, |token| match token {
            "all" => Some(true),
            _ if token.starts_with('+') => Some(false),
            _ => names(token, &self.user),
        })?;
        let Some(client) = self.address else { return Some((database && user, word(3)?.to_owned())) };
        let address = word(3)?;
        let is_inside = match address.split('/').next()?.parse::<IpAddr>() {
            Ok(_) => network::contains(address, client).then_some(true)?,
            // Host names, `samehost` and `samenet` depend on the state of the network.
            Err(_) => address == "all",
        };
        Some((database && user && is_inside, word(4)?.to_owned()))
    }

    /// Returns a rule that admits this login.
    pub(super) fn rule(&self, method: &str) -> String {
        let (database, user) = (self.database.as_deref().unwrap_or("replication"), &self.user);
        match self.address {
            None => format!("local {database} {user} {method}"),
            Some(ip) => format!("host {database} {user} {} {method}", network::single(ip)),
        }
    }
}

/// Returns the best match among the tokens: certain, possible (`false`), or none.
fn any(tokens: &[String], matches: impl Fn(&str) -> Option<bool>) -> Option<bool> {
    tokens.iter().filter_map(|token| matches(token)).max()
}

fn names(token: &str, name: &str) -> Option<bool> {
    let token = unquoted(token);
    // A regular expression may match.
    if token.starts_with('/') { Some(false) } else { (token == name).then_some(true) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_postgres::format::auth_file::AuthFile;

    #[test]
    fn the_first_matching_rule_decides() {
        let login = Login { address: "10.0.0.2".parse().ok(), database: None, user: "pgfo".to_owned() };
        for (text, tls, method) in [
            ("host all all all md5", true, None),
            ("host replication all 10.0.0.0/31 md5\nhost replication all ::/0 md5", true, None),
            ("host replication pgfo 10.0.0.0 255.255.255.0 md5", true, Some("md5")),
            ("host replication all 0.0.0.0/0 reject\nhost replication all all md5", true, None),
            ("host replication +banned all reject\nhost replication all samenet md5", true, Some("md5")),
            ("hostssl replication all all cert", true, Some("cert")),
            ("hostssl replication all all cert", false, None),
            ("local replication all peer", true, None),
            (&login.rule("trust"), false, Some("trust")),
        ] {
            let rules = AuthFile::of_text(text).unwrap().rules();
            assert_eq!(login.method(&rules, tls).as_deref(), method, "{text}");
        }
    }
}
