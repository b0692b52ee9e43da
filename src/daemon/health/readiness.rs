//! Collects the readiness findings of all members. Each member sends its findings to the others, so the status of any member
//! shows them all.

use pgfo_api::status::{HealthFault, MemberFinding};
use pgfo_core::MemberView;
use pgfo_core::instances::postgres_of;
use pgfo_events::{MemberId, ReadinessFinding};
use pgfo_operator::Facts;
use pgfo_operator::members::current;
use pgfo_system::advice::for_hosts;
use pgfo_system::finding::fixed_words::misses_postgres_of;
use pgfo_system::finding::{Check, Effect};

/// Returns every finding with the member that reported it.
fn all(view: &MemberView) -> impl Iterator<Item = (MemberId, &ReadinessFinding)> {
    let of = |m: MemberId| {
        view.readiness_of(m).into_iter().flat_map(move |f| f.found.iter().map(move |one| (m, one)))
    };
    view.settings.ids().flat_map(of)
}

/// Returns whether the local daemon has newer information than the finding that it last sent to the others.
fn is_known_better(view: &MemberView, member: MemberId, one: &ReadinessFinding) -> bool {
    member == view.me() && matches!(Check::of(one), Check::Guard | Check::Certificate)
}

/// Returns whether the heartbeats are newer than a finding, or the fault of a stopped instance includes it.
fn is_superseded(view: &MemberView, member: MemberId, one: &ReadinessFinding) -> bool {
    let streams = |other: MemberId| {
        view.settings.is_witness(other)
            || view.primary() == Some(other)
            || postgres_of(view, other).is_some_and(|it| it.streaming)
    };
    match Check::of(one) {
        Check::ClientLogins | Check::ClientWrites => !refuses_clients(view, member),
        Check::MemberSlotKeepsWal => current(view).all(streams),
        Check::StartFails | Check::RecoveryFails => true,
        _ => false,
    }
}

/// Returns whether a member is the primary, and reports that new clients cannot log in or write.
pub(crate) fn refuses_clients(view: &MemberView, member: MemberId) -> bool {
    view.primary() == Some(member)
        && postgres_of(view, member).is_some()
        && finding_of(view, member, &[Check::ClientLogins, Check::ClientWrites]).is_some()
}

/// Returns a member's first finding of these checks.
pub(crate) fn finding_of<'v>(
    view: &'v MemberView,
    member: MemberId,
    checks: &[Check],
) -> Option<&'v ReadinessFinding> {
    view.readiness_of(member)?.found.iter().find(|one| checks.contains(&Check::of(one)))
}

/// Returns whether a shadow's finding is about a part of PostgreSQL's setup that the migration replaces.
fn awaits_migration(view: &MemberView, one: &ReadinessFinding) -> bool {
    view.settings.is_shadow() && matches!(Check::of(one), Check::Replication | Check::Synchronous)
}

pub(crate) fn faults(view: &MemberView) -> Vec<HealthFault> {
    let fault = |(one, reporters, text): (_, Vec<&str>, _)| {
        let check = Check::of(one);
        let missed =
            view.settings.ids().map(|m| view.settings.name(m)).find(|name| misses_postgres_of(name, one));
        let subjects = missed.map_or(reporters, |name| vec![name]).into_iter().map(str::to_owned).collect();
        HealthFault { check: Some(check), subjects, ..HealthFault::new(check.heading(), text) }
    };
    described_findings(view, false).into_iter().map(fault).collect()
}

/// Returns the findings that are only informational.
pub(crate) fn hints(view: &MemberView) -> Vec<String> {
    let awaited = all(view).any(|(_, one)| awaits_migration(view, one)).then(|| {
        "replication is set up for the other manager, and the migration changes that; `pgfo status --json` lists the findings".to_owned()
    });
    described_findings(view, true).into_iter().map(|(.., text)| text).chain(awaited).collect()
}

/// Returns the hints of one check.
pub(crate) fn hints_of(view: &MemberView, check: Check) -> Vec<String> {
    described_findings(view, true)
        .into_iter()
        .filter_map(|(one, _, text)| (Check::of(one) == check).then_some(text))
        .collect()
}

/// Returns the findings, each with its members and a sentence that names them. A finding that several members share, such as a
/// missing privilege, appears once.
fn described_findings(view: &MemberView, hints: bool) -> Vec<(&ReadinessFinding, Vec<&str>, String)> {
    let mut said: Vec<(Vec<&str>, &ReadinessFinding)> = Vec::new();
    // The advice of a member that is down may be outdated, and cannot be followed.
    let is_current = |member| !hints || member == view.me() || view.heartbeat(member).is_some();
    let reports = |(m, one): &(MemberId, &ReadinessFinding)| {
        one.hint == hints
            && is_current(*m)
            && !is_known_better(view, *m, one)
            && !awaits_migration(view, one)
            && !is_superseded(view, *m, one)
    };
    for (member, one) in all(view).filter(reports) {
        let name = view.settings.name(member);
        match said.iter_mut().find(|(_, other)| *other == one) {
            Some((names, _)) => names.push(name),
            None => said.push((vec![name], one)),
        }
    }
    let sentence = |names: &[&str], one| for_hosts(&format!("{}: {one}", names.join(", ")), &names.join(","));
    said.into_iter().map(|(names, one)| (one, names.clone(), sentence(&names, one))).collect()
}

/// Returns the findings for the JSON output.
pub(crate) fn details(view: &MemberView) -> Vec<MemberFinding> {
    let one = |(member, one): (MemberId, &ReadinessFinding)| MemberFinding {
        member: view.settings.name(member).to_owned(),
        check: one.check.clone(),
        hint: one.hint,
        what: one.what.clone(),
        remedy: for_hosts(&one.remedy, view.settings.name(member)),
    };
    all(view).map(one).collect()
}

/// Returns whether a member's own PostgreSQL rejects pgfo's login. That finding makes a fault about the member's state
/// redundant.
pub(crate) fn refuses_pgfo(view: &MemberView, member: MemberId) -> bool {
    finding_of(view, member, &[Check::Login, Check::LocalUnreached]).is_some()
}

/// Returns the remedy for a refused login whose cause is the role, which the finding cannot know. `is_repaired` says whether the
/// primary repairs the roles.
pub(crate) fn role_hint(view: &MemberView, is_repaired: bool) -> Option<String> {
    let is_refusal =
        |one| matches!(Check::of(one), Check::Login | Check::LoginElsewhere | Check::Replication);
    all(view).find(|(_, one)| is_refusal(one) && !view.settings.is_shadow())?;
    let remedy = if is_repaired {
        "wait: the primary repairs them, and a refused login is tried again after a minute"
    } else {
        "restore the password, LOGIN, REPLICATION, CONNECT on the database and the grants in /usr/share/doc/pgfo/privileges.md"
    };
    Some(format!("if a restored dump or a script has changed pgfo's roles, {remedy}"))
}

/// Returns whether a finding says why a member gets no WAL from the primary, even if it has a connection at this moment.
pub(crate) fn cannot_stream(view: &MemberView, member: MemberId) -> bool {
    let is_cause = |one| matches!(Check::of(one), Check::WrongUpstream | Check::WalRemoved);
    all(view).any(|(m, one)| m == member && is_cause(one) && !one.hint)
}

/// Returns whether a standby has no WAL receiver because it waits for `recovery_min_apply_delay`.
pub(crate) fn awaits_its_delay(view: &MemberView, member: MemberId) -> bool {
    finding_of(view, member, &[Check::ReplayDelayed]).is_some()
}

/// Returns whether none of the other reachable members can connect to a member's PostgreSQL. The election does not know that:
/// the member would be elected, be found unreachable, and be elected again.
pub(crate) fn is_cut_off(view: &MemberView, member: MemberId) -> bool {
    let is_heard = |m: &MemberId| *m != member && (*m == view.me() || view.heartbeat(*m).is_some());
    let reports = view.settings.ids().filter(is_heard).filter_map(|m| view.readiness_of(m));
    all_miss(view.settings.name(member), reports.map(|report| report.found.as_slice()))
}

/// Returns whether there are reports, and each says that the PostgreSQL of the member `name` was not reached.
fn all_miss<'a>(name: &str, reports: impl Iterator<Item = &'a [ReadinessFinding]>) -> bool {
    let misses = reports.map(|found| found.iter().any(|one| misses_postgres_of(name, one)));
    misses.reduce(|a, b| a && b).unwrap_or(false)
}

/// Returns a short reason why a member's promotion would fail, based on its own findings. The fault has the full text.
pub(crate) fn bars_promotion(view: &MemberView, member: MemberId) -> Option<&'static str> {
    effects(view, member).find_map(|effect| match effect {
        Effect::NoPromotion(why) => Some(why),
        Effect::NoReconfiguration => Some("pgfo cannot change its PostgreSQL settings"),
        _ => None,
    })
}

/// E2: returns whether a running standby could not stop its WAL receiver, without which it neither votes nor reports a position.
pub(crate) fn cannot_freeze(view: &MemberView, member: MemberId) -> bool {
    view.primary() != Some(member)
        && postgres_of(view, member).is_some_and(|it| it.alive)
        && (effects(view, member).any(|effect| effect == Effect::NoReconfiguration)
            || finding_of(view, member, &[Check::Login]).is_some())
}

/// Returns a short reason why clients could not commit on a member as the primary.
pub(crate) fn bars_commits(view: &MemberView, member: MemberId) -> Option<&'static str> {
    effects(view, member)
        .find_map(|effect| if let Effect::NoCommits(why) = effect { Some(why) } else { None })
}

/// Returns the facts that the findings show.
pub(crate) fn of_findings(view: &MemberView) -> Facts {
    let all =
        |holds: &dyn Fn(MemberId) -> bool| view.settings.ids().filter(|member| holds(*member)).collect();
    Facts {
        unpromotable: all(&|member| bars_promotion(view, member).is_some()),
        unserving: all(&|member| is_cut_off(view, member) || bars_commits(view, member).is_some()),
        unfreezable: all(&|member| cannot_freeze(view, member)),
        stalled: all(&|member| cannot_stream(view, member)),
        ..Facts::default()
    }
}

/// Returns what the faults of a member prevent.
pub(crate) fn effects(view: &MemberView, member: MemberId) -> impl Iterator<Item = Effect> {
    all(view).filter(move |(m, one)| *m == member && !one.hint).map(|(_, one)| Check::of(one).effect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(check: &str, what: &str) -> ReadinessFinding {
        ReadinessFinding { hint: false, check: check.into(), what: what.into(), remedy: String::new() }
    }

    #[test]
    fn a_member_is_cut_off_only_if_all_others_miss_it() {
        let missed = [finding("unreached", "this member cannot query PostgreSQL on a: Connection refused")];
        let (missed, fine) = (&missed[..], &missed[..0]);
        assert!(all_miss("a", [missed, missed].into_iter()));
        assert!(!all_miss("a", [missed, fine].into_iter()));
        assert!(!all_miss("b", [missed, missed].into_iter()));
        assert!(!all_miss("a", std::iter::empty()));
    }
}
