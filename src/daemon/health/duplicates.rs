//! Reports duplicate processes that use a member's name (I5). The findings are sent to all members, so the original member also
//! shows them.

use crate::daemon::certificate::Peers;
use crate::events::ReadinessFinding;
use crate::peer::Duplicate;

/// The name of the check in `pgfo status --json`.
pub(crate) const CHECK: &str = "duplicate-member";

/// Returns a finding for each process that this member refuses.
pub(crate) fn findings(peers: &Peers) -> Vec<ReadinessFinding> {
    let unstored = peers.origins_error().map(|error| ReadinessFinding {
        hint: true,
        check: "peer-origins".to_owned(),
        what: format!("after a restart, this daemon may not recognize a clone of another member: {error}"),
        remedy: "check that file system".to_owned(),
    });
    peers.duplicates().into_iter().map(finding).chain(unstored).collect()
}

fn finding(Duplicate { member, address, source, original_runs }: Duplicate) -> ReadinessFinding {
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
    ReadinessFinding { hint: false, check: CHECK.to_owned(), what, remedy }
}
