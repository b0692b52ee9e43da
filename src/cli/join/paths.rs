//! Tests the network between this host and the other members, for `pgfo join`.

use crate::call::call_all;
use crate::member;
use crate::report::Report;
use anyhow::Context as _;
use pgfo_api::trial::TryConninfo;
use pgfo_config::{Config, PeerAddress};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_set_up::invitation::Invitation;
use pgfo_set_up::{network, systemd};
use std::time::Duration;

/// The timeout for a member's reply. Its own attempt ends earlier.
const REPLY_MAX: Duration = Duration::from_secs(8);

/// Refuses if a port is blocked. A host that shows no sign of life only causes a warning, as long as a majority responds.
pub(super) fn require_open(
    invitation: &Invitation,
    own: &PeerAddress,
    unit: &str,
    report: &mut Report,
) -> Result<(), Refusal> {
    let listener = match network::listen(own) {
        Ok(listener) => Some(listener),
        // An interrupted run has started the daemon, or this one replaces a daemon.
        Err(_) if systemd::is_active(unit)? => None,
        Err(why) => {
            return Err(Refusal::refused(format!(
                "pgfo cannot listen on {own}: {why}; free that port, or invite this host with --address {}:PORT",
                own.host()
            )));
        }
    };
    // A member without a vote may not have joined yet.
    let members = invitation.members.members.iter();
    let voters: Vec<_> =
        members.filter(|m| invitation.members.has_vote(m) && m.name != invitation.member).collect();
    let paths = network::paths(&voters, listener.as_ref()).context("could not test the network")?;
    let responding = paths.iter().filter(|paths| !paths.is_silent()).count();
    let mut problems = Vec::new();
    for paths in &paths {
        if paths.is_silent() && responding * 2 > voters.len() {
            report.warn(format!("{} may be down: {}", paths.member, paths.problems(own).join("; ")));
        } else {
            problems.extend(paths.problems(own));
        }
    }
    if problems.is_empty() {
        return Ok(());
    }
    let why = format!(
        "the network test failed, and nothing was changed:\n    {}\nOpen these ports in the firewalls, and run this command \
         again. If they are open, check with `pgfo status` on a member that pgfo and PostgreSQL run there and that {} is still \
         invited. --skip-network-test joins without this test.",
        problems.join("\n    "),
        invitation.member
    );
    Err(Refusal { exit: if responding == 0 { Exit::Unreachable } else { Exit::Refused }, why })
}

/// Warns of each member that cannot connect to the new standby. No member can be asked before this host's daemon runs.
pub(super) fn test_own_postgres(config: &Config, report: &mut Report) -> Result<(), Refusal> {
    let (me, members) = (&config.node.name, member::members(config).map_err(|why| Refusal::from(&why))?);
    let Some(conninfo) = members.find(me).and_then(|own| own.member.conninfo.clone()) else { return Ok(()) };
    let Some((host, port)) = network::server_of(&conninfo) else { return Ok(()) };
    let trial = TryConninfo { conninfo };
    let others = members.members.iter().filter(|m| m.heard && !m.member.removed && m.member.name != *me);
    let others: Vec<_> = others.map(|m| m.member.name.as_str()).collect();
    for (name, reply) in call_all(config, &others, &trial, REPLY_MAX)? {
        // The readiness checks of a member that does not reply report the same problem in `pgfo status`.
        if let Ok(Err(why)) = reply {
            let why = pgfo_events::printable(why);
            report.warn(format!(
                "{name} cannot connect to this host at {host}, port {port} (PostgreSQL): {why}"
            ));
        }
    }
    Ok(())
}
