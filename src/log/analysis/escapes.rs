//! Names the ways in which a primary may have acknowledged commits that no standby had confirmed. An election proves nothing about
//! such commits. Only the primary's recorded readiness findings can rule them out.

use pgfo_core::MemberView;
use pgfo_events::{Capability, Fencing, MemberId, Readiness};
use pgfo_system::finding::Check;
use serde::Serialize;
use std::collections::BTreeSet;

/// The major and the minor version of the first release that has the commit guard.
const GUARDED_SINCE: [u32; 2] = [0, 7];

/// A way in which a commit can be acknowledged without the confirmation of the standbys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Escape {
    /// No complete findings of the primary are recorded.
    Unchecked,
    /// `synchronous_commit` is lowered for the server, a database, a role or a function.
    Lowered,
    Subscription,
    /// The commit guard is not in force, or the primary's release has none.
    Unguarded,
    Unfenced,
    /// The primary's own log shows that its settings of quorum commit were changed outside pgfo.
    Bypassed,
}

/// Returns whether a peer's daemon is known to be of a release that loads the commit guard and checks it.
pub fn checks_commit_guard(view: &MemberView, peer: MemberId) -> bool {
    view.peer(peer).and_then(|peer| peer.capabilities).is_some_and(|it| it.has(Capability::CommitGuard))
}

/// Returns the same for the daemon that has written a log, which does not record its own capabilities.
pub(super) fn has_commit_guard(version: &str) -> bool {
    version.split('.').map_while(|number| number.parse::<u32>().ok()).ge(GUARDED_SINCE)
}

impl Escape {
    /// Returns the escapes that a primary's reports leave open. Each report comes with [`checks_commit_guard`] at its time.
    pub fn all<'a>(
        fencing: Fencing,
        reports: impl IntoIterator<Item = (&'a Readiness, bool)>,
    ) -> BTreeSet<Self> {
        let (mut all, mut is_checked) = (BTreeSet::new(), false);
        for (report, checks_guard) in reports {
            is_checked |= report.is_complete();
            all.extend((!checks_guard).then_some(Self::Unguarded));
            all.extend(report.found.iter().filter_map(|one| match Check::of(one) {
                Check::SynchronousCommit | Check::SynchronousCommitLowered => Some(Self::Lowered),
                Check::SubscriptionCommit => Some(Self::Subscription),
                Check::CommitGuard => Some(Self::Unguarded),
                _ => None,
            }));
        }
        all.extend((!is_checked).then_some(Self::Unchecked));
        all.extend((fencing == Fencing::Off).then_some(Self::Unfenced));
        all
    }

    /// Returns a clause about the former primary `old`.
    pub(super) fn words(self, old: &str) -> String {
        match self {
            Self::Unchecked => format!("these logs have no check of the settings of {old}"),
            Self::Lowered => format!("synchronous_commit was lowered on {old}"),
            Self::Subscription => format!("a subscription on {old} did not wait for a standby"),
            Self::Unguarded => format!(
                "the commit guard was not in force on {old}, so a cancelled wait counted as a success"
            ),
            Self::Bypassed => format!("the settings of quorum commit on {old} were changed outside pgfo"),
            Self::Unfenced => format!("fencing was off, so {old} may have continued"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Escape::{Lowered, Subscription, Unchecked, Unfenced, Unguarded};
    use super::*;
    use pgfo_events::ReadinessFinding;

    fn report(loaded: i64, checks: &[&str]) -> Readiness {
        let finding = |check: &&str| ReadinessFinding {
            hint: true,
            check: (*check).to_owned(),
            what: String::new(),
            remedy: String::new(),
        };
        Readiness::new(loaded, "", checks.iter().map(finding).collect())
    }

    #[test]
    fn releases_are_compared_by_their_numbers() {
        let versions = ["", "0.6.0", "0.7.0", "0.10.1", "1.0.0"];
        assert_eq!(versions.map(has_commit_guard), [false, false, true, true, true]);
    }

    #[test]
    fn only_a_complete_report_without_such_findings_rules_out_every_escape() {
        let of = |fencing, reports: &[(Readiness, bool)]| {
            Vec::from_iter(Escape::all(fencing, reports.iter().map(|(report, checks)| (report, *checks))))
        };
        let fenced = |reports: &[_]| of(Fencing::Guard, reports);
        assert_eq!(fenced(&[(report(1, &["rewind"]), true)]), []);
        assert_eq!(of(Fencing::Off, &[(report(1, &[]), true)]), [Unfenced]);
        assert_eq!(fenced(&[]), [Unchecked]);
        assert_eq!(fenced(&[(report(0, &[]), true)]), [Unchecked], "PostgreSQL was not queried");
        assert_eq!(fenced(&[(report(1, &[]), false)]), [Unguarded], "an earlier release");
        for (check, escape) in [
            ("synchronous-commit", Lowered),
            ("synchronous-commit-lowered", Lowered),
            ("subscription-commit", Subscription),
            ("commit-guard", Unguarded),
        ] {
            assert_eq!(fenced(&[(report(1, &[check]), true), (report(1, &[]), true)]), [escape]);
        }
    }
}
