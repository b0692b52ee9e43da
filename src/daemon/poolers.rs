//! Asks other members whether they could redirect the poolers, before a switchover.

use super::calls::Calls;
use pgfo_actors::{POOLER_FILE_REMEDY, Poolers};
use pgfo_api::call::{Access, Call};
use pgfo_api::switchover::{Check, POOLER_CHECK};
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_postgres::pooler::{Pooler, Trouble, prove};
use pgfo_system::advice::for_hosts;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

const PROOF_MAX: Duration = Duration::from_secs(3);
const REPLY_MAX: Duration = Duration::from_secs(4);
const ADD_SECTION: &str = "copy the section into its pgfo.toml, and run `pgfo reload` there";

/// Returns the poolers that a member is configured for, by address.
#[derive(Serialize, Deserialize)]
pub(super) struct ListPoolers {
    /// Whether the member also proves that it can use each console.
    prove: bool,
}

impl Call for ListPoolers {
    const NAME: &'static str = "list-poolers";
    const ACCESS: Access = Access::Open;
    type Reply = BTreeMap<String, Listed>;
}

/// What a member knows about one pooler.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Listed {
    /// Why the proof failed, with the remedy.
    trouble: Option<String>,
    /// Whether the proof failed because the pooler did not respond.
    is_down: bool,
    /// The problem with each member's file that the pooler did not load correctly.
    wrong_files: BTreeMap<String, String>,
}

/// Serves [`ListPoolers`].
pub(super) fn serve(calls: &Calls, configured: watch::Receiver<Vec<Pooler>>, poolers: Poolers) {
    calls.serve(move |_, call: ListPoolers| {
        let check = |pooler: &Pooler| {
            let (pooler, proves) = (pooler.clone(), call.prove);
            (
                pooler.address.clone(),
                actix::spawn(async move { if proves { trouble_of(&pooler).await } else { None } }),
            )
        };
        let (checks, poolers): (Vec<_>, _) =
            (configured.borrow().iter().map(check).collect(), poolers.clone());
        async move {
            let mut listed = BTreeMap::new();
            for (address, check) in checks {
                let trouble = check.await.unwrap_or_else(|why| Some(Trouble::Unknown(why.to_string())));
                let one = Listed {
                    is_down: trouble.as_ref().is_some_and(Trouble::is_down),
                    trouble: trouble.map(|trouble| format!("{trouble}; {}", trouble.remedy())),
                    wrong_files: poolers.wrong_files(&address),
                };
                listed.insert(address, one);
            }
            Ok(listed)
        }
    });
}

async fn trouble_of(pooler: &Pooler) -> Option<Trouble> {
    let late = |_| Some(Trouble::TimedOut("the admin console did not respond".to_owned()));
    timeout(PROOF_MAX, prove(pooler)).await.map_or_else(late, Result::err)
}

fn lacks(member: &str, address: &str) -> String {
    format!(
        "{member} has no [[pooler]] section for PgBouncer {address}, so it could not redirect it as the primary"
    )
}

/// Returns the checks for a switchover from `primary` to `to`. There is none if neither has a pooler.
pub(super) async fn switchover_checks(
    calls: &Calls,
    view: &MemberView,
    (primary, to): (MemberId, MemberId),
    dry_run: bool,
) -> Vec<Check> {
    let call = ListPoolers { prove: true };
    let (old, new) = tokio::join!(calls.ask(primary, &call, REPLY_MAX), calls.ask(to, &call, REPLY_MAX));
    let (name, old) = (view.settings.name(to), old.unwrap_or_default());
    match new {
        Ok(new) => judge(&old, &new, name, dry_run),
        Err(_) if old.is_empty() => Vec::new(),
        Err(why) => {
            let text = format!("could not check whether {name} can redirect the poolers: {why}");
            vec![Check::forbids(POOLER_CHECK, text)]
        }
    }
}

fn judge(
    old: &BTreeMap<String, Listed>,
    new: &BTreeMap<String, Listed>,
    to: &str,
    dry_run: bool,
) -> Vec<Check> {
    let lacking = old.keys().filter(|address| !new.contains_key(*address));
    let lacking = lacking.map(|address| {
        Check::forbids(POOLER_CHECK, for_hosts(&format!("{}; {ADD_SECTION}", lacks(to, address)), to))
    });
    let check = |(address, theirs): (&String, &Listed)| {
        let own = old.get(address);
        let (text, forbids) = match (&theirs.trouble, own.and_then(|own| own.wrong_files.get(to))) {
            // The clients of a pooler that is down are cut off with or without a switchover.
            (Some(why), _) => (
                format!("{to} cannot redirect PgBouncer {address}: {why}"),
                !(theirs.is_down && own.is_none_or(|own| own.is_down)),
            ),
            // The file may have been corrected. The switchover tries it again before it stops PostgreSQL.
            (None, Some(why)) => (format!("{why}; {POOLER_FILE_REMEDY}"), dry_run),
            (None, None) => {
                return Check::fine(POOLER_CHECK, format!("{to} can control PgBouncer {address}"));
            }
        };
        if forbids { Check::forbids(POOLER_CHECK, text) } else { Check::note(POOLER_CHECK, text) }
    };
    lacking.chain(new.iter().map(check)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switchover_is_refused_if_it_would_cut_off_working_clients() {
        let forbids = |old: &Listed, new: Option<&Listed>, dry_run| {
            let of =
                |one: Option<&Listed>| one.map(|one| ("a:1".to_owned(), one.clone())).into_iter().collect();
            judge(&of(Some(old)), &of(new), "b", dry_run).iter().any(|check| check.forbids)
        };
        let fine = Listed::default();
        let refused = Listed { trouble: Some("why".to_owned()), ..Listed::default() };
        let down = Listed { is_down: true, ..refused.clone() };
        let no_file =
            Listed { wrong_files: [("b".to_owned(), "why".to_owned())].into(), ..Listed::default() };
        assert!(!forbids(&fine, Some(&fine), false) && !forbids(&down, Some(&down), false));
        assert!(forbids(&fine, None, false) && forbids(&fine, Some(&down), false));
        assert!(forbids(&refused, Some(&refused), false));
        assert!(forbids(&no_file, Some(&fine), true) && !forbids(&no_file, Some(&fine), false));
    }
}
