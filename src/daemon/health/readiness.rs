//! Collects the readiness findings of all members. Each member sends its findings to the others, so the status of any member
//! shows them all.

use super::components::{COMMAND, GUARD, POOLER};
use super::replication::faults::{NAME_CHECK, SETTING_CHECK};
use super::{duplicates, vip};
use crate::actors::{
    COMMITS_WAIT, LOCAL_UNREACHED, POOLER_AHEAD, WRONG_INSTANCE, WRONG_UPSTREAM, misses_postgres_of,
};
use crate::api::credentials;
use crate::api::reload::REFUSED_RELOAD;
use crate::api::status::{HealthFault, MemberFinding};
use crate::core::MemberView;
use crate::daemon::certificate;
use crate::events::{MemberId, ReadinessFinding};
use crate::host::unit::monitor;
use crate::postgres::REPLAY_DELAYED;
use crate::runbook::Heading;

/// Returns every finding with the member that reported it.
fn all(view: &MemberView) -> impl Iterator<Item = (MemberId, &ReadinessFinding)> {
    let of = |m: MemberId| {
        view.readiness_of(m).into_iter().flat_map(move |f| f.found.iter().map(move |one| (m, one)))
    };
    view.settings.ids().flat_map(of)
}

/// Returns whether the local daemon has newer information than the finding that it last sent to the others.
fn is_known_better(view: &MemberView, member: MemberId, one: &ReadinessFinding) -> bool {
    member == view.me() && [GUARD, certificate::CHECK].contains(&one.check.as_str())
}

pub(crate) fn faults(view: &MemberView) -> Vec<HealthFault> {
    let reported = described_findings(view, false).into_iter();
    reported.map(|(one, text)| HealthFault::new(heading(one), text)).collect()
}

/// Returns the findings that are only informational.
pub(crate) fn hints(view: &MemberView) -> Vec<String> {
    described_findings(view, true).into_iter().map(|(_, text)| text).collect()
}

/// Returns the findings, each with a sentence that names the affected members. A finding that several members share, such as a
/// missing privilege, appears once.
fn described_findings(view: &MemberView, hints: bool) -> Vec<(&ReadinessFinding, String)> {
    let mut said: Vec<(Vec<&str>, &ReadinessFinding)> = Vec::new();
    let reports =
        |(m, one): &(MemberId, &ReadinessFinding)| one.hint == hints && !is_known_better(view, *m, one);
    for (member, one) in all(view).filter(reports) {
        let name = view.settings.name(member);
        match said.iter_mut().find(|(_, other)| *other == one) {
            Some((names, _)) => names.push(name),
            None => said.push((vec![name], one)),
        }
    }
    said.into_iter().map(|(names, one)| (one, format!("{}: {one}", names.join(", ")))).collect()
}

/// Returns the runbook heading for a finding. Another release may have checks that this release does not know. They are all
/// readiness checks, so they get the general heading.
fn heading(finding: &ReadinessFinding) -> Heading {
    match finding.check.as_str() {
        GUARD | monitor::CHECK => Heading::Unguarded,
        COMMAND => Heading::CommandFails,
        crate::api::hooks::CHECK => Heading::HookFails,
        "http" => Heading::HttpFails,
        vip::CHECK => Heading::VipFails,
        REFUSED_RELOAD => Heading::ReloadRefused,
        duplicates::CHECK => Heading::DuplicateMember,
        credentials::CHECK => Heading::RotationUnfinished,
        POOLER | POOLER_AHEAD => Heading::PoolerLost,
        certificate::CHECK | "server-certificate" | "client-certificate" => Heading::CertificateExpires,
        "upkeep" | "role" => Heading::DaemonTrouble,
        "login" if finding.what.starts_with(LOCAL_UNREACHED) => Heading::FailoverWouldFail,
        "other-cluster" | WRONG_INSTANCE => Heading::FailoverWouldFail,
        "login" | "login-elsewhere" | "replication" => Heading::LoginRefused,
        WRONG_UPSTREAM => Heading::NotStreaming,
        "synchronous" if finding.what.starts_with(COMMITS_WAIT) => Heading::CommitsWait,
        SETTING_CHECK => Heading::SyncSettingFails,
        NAME_CHECK => Heading::GuaranteeAtRisk,
        "disk-full" => Heading::DiskFull,
        "wal-store" => Heading::WalStoreFails,
        "archive" => Heading::ArchiveFails,
        _ => Heading::FailoverWouldFail,
    }
}

/// Returns the findings for the JSON output.
pub(crate) fn details(view: &MemberView) -> Vec<MemberFinding> {
    let one = |(member, one): (MemberId, &ReadinessFinding)| MemberFinding {
        member: view.settings.name(member).to_owned(),
        check: one.check.clone(),
        hint: one.hint,
        what: one.what.clone(),
        remedy: one.remedy.clone(),
    };
    all(view).map(one).collect()
}

/// Returns whether a member's own PostgreSQL rejects pgfo's login. That finding makes a fault about the member's state
/// redundant.
pub(crate) fn refuses_pgfo(view: &MemberView, member: MemberId) -> bool {
    all(view).any(|(m, one)| m == member && one.check == "login")
}

/// Returns whether a standby's WAL receiver is connected to a server other than the primary or its configured upstream.
pub(crate) fn has_wrong_upstream(view: &MemberView, member: MemberId) -> bool {
    all(view).any(|(m, one)| m == member && one.check == WRONG_UPSTREAM && !one.hint)
}

/// Returns whether a standby has no WAL receiver because it waits for `recovery_min_apply_delay`.
pub(crate) fn awaits_its_delay(view: &MemberView, member: MemberId) -> bool {
    all(view).any(|(m, one)| m == member && one.check == REPLAY_DELAYED)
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
    let needed = |one: &ReadinessFinding, any: &[&str]| any.iter().any(|part| one.what.contains(part));
    let why = |one: &ReadinessFinding| match one.check.as_str() {
        GUARD => Some("its guard is missing"),
        WRONG_UPSTREAM => Some("it does not stream from the primary"),
        COMMAND if needed(one, &["promote_command", "validation_command"]) => {
            Some("a configured command is missing")
        }
        "superuser" | "alter-system" => Some("a privilege is missing"),
        "functions" if needed(one, &["pg_promote", "pg_reload_conf"]) => Some("a privilege is missing"),
        "allow-alter-system" | "auto-conf-mounted" | "command-line" => {
            Some("pgfo cannot change its PostgreSQL settings")
        }
        _ => None,
    };
    all(view).filter(|(m, one)| *m == member && !one.hint).find_map(|(_, one)| why(one))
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

    #[test]
    fn a_failed_connection_is_not_a_rejected_login() {
        assert_eq!(heading(&finding("unreached", "")), Heading::FailoverWouldFail);
        assert_eq!(heading(&finding("login", LOCAL_UNREACHED)), Heading::FailoverWouldFail);
        assert_eq!(heading(&finding("login", "pgfo cannot log in")), Heading::LoginRefused);
    }
}
