//! The keys of pgfo's configuration that should have the same value on all members.

use super::effective::{Entry, entries};
use super::hooks::Hook;
use super::peer_address::PeerAddress;
use super::schema::Config;
use super::table::Scope;
use pgfo_postgres::inventory::{Kind, Property, Value};

impl Config {
    /// Returns the cluster-wide keys that concern this member.
    pub fn cluster_wide(&self) -> Vec<Property> {
        let is_shared = |entry: &Entry| match entry.key.scope {
            Scope::AllMembers => true,
            Scope::DataMembers => self.postgres.is_some(),
            Scope::Copied | Scope::Own => false,
        };
        let property = |entry: Entry| {
            Property::new(Kind::Pgfo, entry.path, Value::plain(entry.value.shown.trim_matches('"')))
        };
        let shared = entries(self).into_iter().filter(is_shared).map(property);
        shared.chain(self.failover_choices()).chain(self.http_properties()).collect()
    }

    /// Returns what a load balancer needs on every member that can become the primary. Addresses and files may differ. TLS and
    /// authentication can be set for each server in a load balancer or monitor, so a difference in them is a hint.
    fn http_properties(&self) -> Vec<Property> {
        let Some(http) = self.http.as_ref().filter(|_| self.postgres.is_some()) else { return Vec::new() };
        let reach = if self.http_is_loopback_only() { "a loopback address" } else { "set" };
        let options =
            [("http.certificate", http.has_tls()), ("http.authentication", http.has_authentication())];
        let hints = options.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| Property {
            is_harmless: true,
            ..Property::new(Kind::Pgfo, name, Value::plain("set"))
        });
        hints
            .chain([Property::new(Kind::Pgfo, "http.listen", Value::plain(reach))])
            .chain(self.http_port())
            .collect()
    }

    /// Returns the port of the health checks, unless this member shares its host and so needs a port of its own.
    fn http_port(&self) -> Option<Property> {
        let (http, own) = (self.http.as_ref()?, &self.this_member().address);
        let on_host =
            self.membership.members().iter().filter(|it| !it.removed && it.address.host() == own.host());
        if own.is_loopback() || on_host.count() > 1 {
            return None;
        }
        let port = http.connect_address.as_ref().map_or(http.listen.port(), PeerAddress::port).to_string();
        // With the default, a member that lists no port does not count as different.
        Some(Property {
            is_harmless: true,
            default: Some(Value::plain(port.as_str())),
            ..Property::new(Kind::Pgfo, "http.port", Value::plain(port.as_str()))
        })
    }

    /// Returns the keys that an operator may set on purpose for one member only, so that a difference is a hint. A command can
    /// name its own host, so only its presence is compared.
    fn failover_choices(&self) -> Vec<Property> {
        if self.postgres.is_none() {
            return Vec::new();
        }
        let hint = |name: &str, text: &str| Property {
            is_harmless: true,
            ..Property::new(Kind::Pgfo, name, Value::plain(text))
        };
        let commands = [
            ("failover.promote_command", self.failover.promote_command.is_some()),
            ("failover.follow_command", self.failover.follow_command.is_some()),
            ("failover.validation_command", self.failover.validation_command.is_some()),
        ];
        let mode = entries(self).into_iter().find(|entry| entry.path == "failover.mode");
        let mode = mode.map(|entry| hint(&entry.path, entry.value.shown.trim_matches('"')));
        let present = commands.into_iter().filter(|(_, is_set)| *is_set);
        // Clients may depend on the hook that runs at a promotion. One member is enough for a notification.
        let hooks = self.hooks.commands.keys().filter_map(|hook| match hook {
            Hook::Promote | Hook::Repmgr => Some(Property::new(Kind::Pgfo, hook.path(), Value::plain("set"))),
            Hook::Health | Hook::All => None,
            Hook::Follow | Hook::Fence | Hook::Switchover | Hook::Rejoin | Hook::Incident => {
                Some(hint(hook.path(), "set"))
            }
        });
        present.map(|(name, _)| hint(name, "set")).chain(mode).chain(hooks).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_http_port_is_compared_only_between_hosts() {
        let port = |own, other| Config::example(own, other, "http.listen = '0.0.0.0:8009'").http_port();
        let compared = port("a:1", "b:1").unwrap();
        assert!(compared.is_harmless && compared.value.text == "8009");
        assert!(port("a:1", "a:2").is_none() && port("127.0.0.1:1", "127.0.0.2:1").is_none());
    }
}
