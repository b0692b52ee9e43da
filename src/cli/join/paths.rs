//! Tests the network between this host and the voters, before `pgfo join` changes anything.

use crate::cli::report::Report;
use crate::config::PeerAddress;
use crate::exit::{Exit, Refusal};
use crate::set_up::invitation::Invitation;
use crate::set_up::{network, systemd};
use anyhow::Context as _;

/// Refuses if a port is blocked. A host that shows no sign of life only causes a warning, as long as a majority responds.
pub(super) fn require_open(
    invitation: &Invitation,
    own: &PeerAddress,
    report: &mut Report,
) -> Result<(), Refusal> {
    let listener = match network::listen(own) {
        Ok(listener) => Some(listener),
        // An interrupted run has started the daemon.
        Err(_) if systemd::run(&["is-active", "pgfo.service"]).is_ok() => None,
        Err(why) => {
            return Err(Refusal::refused(format!(
                "pgfo cannot listen on {own}: {why}; free that port, or invite this host with --address {}:PORT",
                own.host()
            )));
        }
    };
    // A member without a vote may not have joined yet.
    let members = invitation.members.members.iter();
    let voters: Vec<_> = members.filter(|m| m.votes && !m.removed && m.name != invitation.member).collect();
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
