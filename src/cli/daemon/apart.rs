//! Owns what a member says that is out of touch: what it last knew, since when it hears nobody, and where to ask. It must never
//! state as a fact what only those can know whom it does not hear.

use super::seen::seers;
use crate::core::{MemberView, Nanos};
use crate::events::MemberId;

/// Returns whether so few voters are heard here that the others may have decided anything since.
pub(super) fn is_apart(view: &MemberView) -> bool {
    let heard = |m: &MemberId| view.settings.votes(*m) && (*m == view.me() || view.heartbeat(*m).is_some());
    view.settings.ids().filter(heard).count() < view.quorum().needed()
}

/// Returns since when a member was not heard; `None`: it never was since this daemon started, or is heard.
pub(super) fn silent_for(view: &MemberView, member: MemberId) -> Option<Nanos> {
    let heard_at = view.peer(member)?.heard_at;
    let is_silent = member != view.me() && view.heartbeat(member).is_none();
    (is_silent && heard_at >= view.started_at && heard_at.0 > 0)
        .then(|| Nanos(view.now.nanos_since(heard_at)))
}

/// Says what a member that is apart last knew, and who knows more.
pub(super) fn last_known(view: &MemberView) -> String {
    let name = |m: MemberId| view.settings.name(m);
    let me = name(view.me());
    let silent = view.settings.others().filter(|m| view.heartbeat(*m).is_none());
    let silent: Vec<String> = silent
        .map(|m| match silent_for(view, m) {
            Some(length) => format!("{} for {length}", name(m)),
            None => format!("{} not since its daemon started", name(m)),
        })
        .collect();
    let knew = match view.announced() {
        Some(a) if a.primary == view.me() => format!("then it was itself the primary of term {}", a.term),
        Some(a) => format!("then {} was the primary of term {}", name(a.primary), a.term),
        None => "it knew of no primary".to_owned(),
    };
    let if_lost = match view.has_left(view.me()) {
        true => "",
        false => "; if they are lost permanently, run `pgfo adopt NAME --others-are-gone` on the survivor",
    };
    format!(
        "{me} hears too few members to know who leads now ({}): {knew}, and another may have taken over since; ask the \
         others, by `pgfo status` there; if their daemons are down, start them{if_lost}",
        silent.join(", ")
    )
}

/// Says that this member alone can't reach the primary, if others can.
pub(super) fn alone_with_its_verdict(view: &MemberView) -> Option<String> {
    let primary = view.primary().filter(|p| *p != view.me() && view.verdict.is_down())?;
    let names: Vec<&str> = seers(view).into_iter().map(|m| view.settings.name(m)).collect();
    let (me, primary) = (view.settings.name(view.me()), view.settings.name(primary));
    (!names.is_empty()).then(|| {
        format!(
            "{me} can't reach PostgreSQL on {primary}, the primary, which is up by the word of {}: look at the network and at \
             pg_hba.conf between {me} and {primary}",
            names.join(" and ")
        )
    })
}
