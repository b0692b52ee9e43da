//! Messages for a member that cannot reach a quorum: its last known state, how long the others have been unreachable, and where
//! to check. They must never state as a fact what only the unreachable members can know.

use super::instances::seers;
use pgfo_core::{MemberView, Nanos};
use pgfo_events::MemberId;

/// Returns how long a member has sent no heartbeat. Returns `None` if the member is reachable, or has sent none since this
/// daemon started.
pub(crate) fn silent_for(view: &MemberView, member: MemberId) -> Option<Nanos> {
    let heard_at = view.peer(member)?.heard_at;
    let is_silent = member != view.me() && view.heartbeat(member).is_none();
    (is_silent && heard_at >= view.started_at && heard_at.0 > 0)
        .then(|| Nanos(view.now.nanos_since(heard_at)))
}

/// Describes the last state that an isolated member knew, and where to find the current one.
pub(crate) fn last_known(view: &MemberView) -> String {
    let name = |m: MemberId| view.settings.name(m);
    let me = name(view.me());
    let silent = view.settings.others().filter(|m| view.heartbeat(*m).is_none() && !view.has_left(*m));
    let silent: Vec<String> = silent
        .map(|m| match silent_for(view, m) {
            Some(length) => format!("{} unreachable for {length}", name(m)),
            None => format!("{} unreachable since this daemon started", name(m)),
        })
        .collect();
    if view.awaits_voters() && view.hands_off() {
        return format!(
            "{me} cannot reach a quorum ({}), but stays the primary, because it paused the cluster before the last voter \
             stopped; start the daemons of those members",
            silent.join(", ")
        );
    }
    let knew = match view.announced() {
        Some(a) if a.primary == view.me() => {
            format!("at the last contact it was itself the primary of term {}", a.term)
        }
        Some(a) => format!("at the last contact {} was the primary of term {}", name(a.primary), a.term),
        None => "it knew of no primary".to_owned(),
    };
    format!(
        "{me} cannot reach a quorum and does not know the current primary ({}): {knew}, and another member may have \
         taken over since; run `pgfo status` on the other members; if their daemons are down, start them; if their \
         addresses have changed, run `pgfo member move`",
        silent.join(", ")
    )
}

/// Reports that this member cannot reach the primary although other members can.
pub(crate) fn alone_with_its_verdict(view: &MemberView) -> Option<String> {
    let primary = view.primary().filter(|p| *p != view.me() && view.primary_status.verdict.is_down())?;
    let names: Vec<&str> = seers(view).into_iter().map(|m| view.settings.name(m)).collect();
    let (me, primary) = (view.settings.name(view.me()), view.settings.name(primary));
    (!names.is_empty()).then(|| {
        format!(
            "{me} cannot reach PostgreSQL on the primary {primary}, which is up according to {}: check the network \
             and pg_hba.conf between {me} and {primary}",
            names.join(" and ")
        )
    })
}
