//! The configuration of the connections to the other members.

use crate::{member_list, settings};
use pgfo_config::Config;
use pgfo_events::{Capabilities, Incarnation, ProcessIdentity};
use pgfo_peer::{
    Hello, HelloExtensions, KeyList, LinkConfig, LinkTiming, PeerMember, ProcessNonce, Security, TlsPaths,
};
use std::net::SocketAddr;

/// The file in the log directory that records the addresses from which the other members last connected.
const ORIGINS_NAME: &str = "origins.json";

/// Returns the configuration of the peer link, which listens on `listen`.
pub(crate) fn link_config(config: &Config, process: &ProcessIdentity, listen: SocketAddr) -> LinkConfig {
    let me = config.this_member();
    let security = match &config.tls {
        None => Security::PlainLoopback,
        Some(tls) => Security::Tls(TlsPaths {
            ca: tls.ca.clone(),
            certificate: tls.certificate.clone(),
            key: tls.key.clone(),
        }),
    };
    let members = config.membership.members().iter();
    // The links outlive a change of the preset, which the members do not apply at the same instant.
    let idle = settings::length(config.longest_heartbeat_interval()) * 3;
    LinkConfig {
        hello: Hello {
            cluster: config.cluster.name.clone(),
            membership: config.membership_digest(),
            member: me.name.clone(),
            incarnation: Incarnation(process.incarnation.0),
            boot: process.boot_id,
            process: ProcessNonce(process.nonce),
            software: concat!("pgfo ", env!("CARGO_PKG_VERSION")).to_owned(),
            extensions: HelloExtensions {
                capabilities: Capabilities::CURRENT,
                shadow: config.shadow,
                members: Some(member_list::known(&config.membership)),
                changes_members_live: true,
                ..HelloExtensions::default()
            },
        },
        me: config.me(),
        members: members
            .map(|m| PeerMember { name: m.name.clone(), address: m.address.to_string(), removed: m.removed })
            .collect(),
        listen,
        security,
        timing: LinkTiming { idle_timeout: idle, ..LinkTiming::default() },
        origins: Some(config.log.directory.join(ORIGINS_NAME)),
        keys: KeyList::default(),
    }
}
