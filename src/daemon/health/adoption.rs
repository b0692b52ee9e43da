//! Words the core's advice on which member to adopt if none takes over automatically.

use pgfo_api::status::Member;
use pgfo_core::MemberView;
use pgfo_core::instances::postgres_of;

/// Returns the `pgfo adopt` command that keeps the most commits. `is_unproven` says that elections fail for lack of a proof.
pub(super) fn advised_command(view: &MemberView, is_unproven: bool) -> String {
    let advice = view.adoptable(is_unproven);
    let name = advice.map_or("NAME", |it| view.settings.name(it.member));
    let loss = if advice.map_or(view.is_quorum_mode(), |it| it.may_lose_commits) {
        " --accept-data-loss"
    } else {
        ""
    };
    let command = match advice.is_some_and(|it| it.replaces_history) {
        true => format!("`pgfo adopt {name} --replace-history{loss}` on {name}"),
        false if advice.is_some_and(|it| it.ends_pause) => format!(
            "`pgfo adopt {name} --paused-primary-is-gone{loss}` (once no process of the paused primary remains)"
        ),
        false => format!("`pgfo adopt {name}{loss}`"),
    };
    match advice.is_some_and(|it| it.is_unverified) {
        true => format!(
            "{command} (once you have checked that {name} has the latest commits, because the event logs do not explain every timeline)"
        ),
        false => command,
    }
}

/// Describes an asynchronous cluster whose primary was lost before any electable standby had followed it (E3).
pub(super) fn newest_timeline_awaited(view: &MemberView, members: &[Member]) -> Option<String> {
    let winner = view.announced().filter(|_| view.binding_sync_state().is_none())?;
    let (name, newest) = (view.settings.name(winner.primary), winner.lineage.timeline);
    let is_behind = |id| postgres_of(view, id).and_then(|it| it.timeline).is_some_and(|own| own < newest);
    let mut electable = view.settings.ids().zip(members).filter(|(_, m)| m.electable == Some(true));
    electable.all(|(id, _)| is_behind(id)).then(|| {
        format!(
            "no standby takes over, because none that can be promoted has followed {name} to timeline {newest}; bring {name} \
             back, or run {}, which gives up the commits that the adopted member lacks",
            advised_command(view, false)
        )
    })
}
