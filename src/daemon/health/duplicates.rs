//! Reports duplicate processes that use a member's name (I5). The findings are sent to all members, so the original member also
//! shows them.

use crate::certificate::Peers;
use pgfo_peer::Duplicate;
use pgfo_system::finding::{Check, Finding};

/// Returns a finding for each process that this member refuses.
pub(crate) fn findings(peers: &Peers) -> Vec<Finding> {
    let unstored = peers.origins_error().map(|error| {
        let what =
            format!("after a restart, this daemon may not recognize a clone of another member: {error}");
        let remedy = "check that file system";
        Finding::new(Check::PeerOrigins, what, remedy)
    });
    peers.duplicates().into_iter().map(finding).chain(unstored).collect()
}

fn finding(Duplicate { member, address, source, original_runs }: Duplicate) -> Finding {
    let (what, remedy) = if original_runs {
        (
            format!(
                "two processes use the name {member}: the member at {address}, and one at {source}, which is refused"
            ),
            format!("stop pgfo on {source}"),
        )
    } else {
        (
            format!(
                "a process at {source} uses the name {member} and is refused, because it does not answer at {address}"
            ),
            format!(
                "if it is a clone, stop pgfo on {source}; if {member} has moved, run `pgfo member set {member} address=HOST:PORT`"
            ),
        )
    };
    Finding::new(Check::DuplicateMember, what, remedy)
}
