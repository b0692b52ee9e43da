//! Keeps this member's part of the claim for long operations: the command that runs, and what the member's files say is unfinished.

use crate::calls::Calls;
use crate::calls::permission::not_from_witness;
use crate::certificate::Peers;
use crate::reports::Reports;
use pgfo_api::operation::{Claim, ClaimState, Kind, ListClaims, Operation, SetClaim};
use pgfo_api::upgrade::Record;
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::{MemberId, printable};
use pgfo_host::credential_files::off_thread;
use pgfo_host::upgrade;
use pgfo_system::control::ControlError;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// How long the status shows a command that has ended early, unless another command follows.
const INTERRUPTION_SHOWN_FOR: Duration = Duration::from_secs(3600);
const STEP_CHARS_MAX: usize = 200;

/// The claim of the last command.
#[derive(Default)]
struct Held(Option<(u64, Instant, Claim)>);

impl Held {
    fn claim(&self, now: Instant) -> Option<Claim> {
        let (_, renewed, claim) = self.0.as_ref()?;
        if claim.state == ClaimState::Running && now - *renewed <= SetClaim::LASTS {
            return Some(claim.clone());
        }
        // The records of an upgrade or a restore say better where it has stopped.
        let is_shown = !matches!(claim.operation.kind(), Kind::Upgrade | Kind::Restore)
            && now - *renewed < INTERRUPTION_SHOWN_FOR;
        is_shown.then(|| Claim { state: ClaimState::Interrupted, ..claim.clone() })
    }

    /// Returns whether the caller has, or had, the claim.
    fn set(&mut self, member: String, call: SetClaim, now: Instant) -> bool {
        let is_own = self.0.as_ref().is_some_and(|(id, ..)| *id == call.id);
        if !is_own && self.claim(now).is_some_and(|it| it.state == ClaimState::Running) {
            return false;
        }
        if is_own || !call.releases {
            let claim = Claim {
                operation: call.operation,
                state: if call.releases { ClaimState::Interrupted } else { ClaimState::Running },
                member,
                lag_bytes: None,
                step: printable(call.step.chars().take(STEP_CHARS_MAX).collect::<String>()),
            };
            self.0 = (!call.releases || call.is_interrupted).then_some((call.id, now, claim));
        }
        true
    }
}

/// A handle for the claims. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Claims(Rc<Inner>);

struct Inner {
    me: String,
    reports: Reports,
    peers: Peers,
    held: RefCell<Held>,
    of_upgrade: RefCell<Vec<Claim>>,
    of_restore: RefCell<Option<Claim>>,
}

impl Claims {
    /// Creates the claims, and serves their calls.
    pub(crate) fn new(config: &Config, calls: &Calls, reports: Reports, peers: Peers) -> Self {
        let (held, of_upgrade, of_restore) = Default::default();
        let this = Self(Rc::new(Inner {
            me: config.node.name.clone(),
            reports,
            peers,
            held,
            of_upgrade,
            of_restore,
        }));
        let (claims, callers) = (this.clone(), calls.clone());
        calls.serve(move |from, call: SetClaim| {
            // K5: a restart is the only long operation that a witness may run.
            if callers.is_other_witness(from) && call.operation != Operation::RestartAll {
                return std::future::ready(Err(not_from_witness()));
            }
            claims.publish();
            std::future::ready(Ok(claims.0.held.borrow_mut().set(
                callers.name_of(from),
                call,
                Instant::now(),
            )))
        });
        let (claims, log_dir) = (this.clone(), config.log.directory.clone());
        calls.serve(move |_, ListClaims {}| {
            let (claims, log_dir) = (claims.clone(), log_dir.clone());
            async move {
                let record = off_thread(move || upgrade::record(&log_dir)).await;
                let record = record
                    .map_err(|why| ControlError::new("upgrade", format!("{why:#}"), "see `pgfo status`"))?;
                claims.note_upgrade(record.as_ref());
                Ok(claims.own())
            }
        });
        this.publish();
        this
    }

    pub(crate) fn note_upgrade(&self, record: Option<&Record>) {
        let claims = record.into_iter().flat_map(|it| [it.claim(&self.0.me), it.claim_for_kept(&self.0.me)]);
        self.0.of_upgrade.replace(claims.flatten().collect());
        self.publish();
    }

    pub(crate) fn note_restore(&self, claim: Option<Claim>) {
        self.0.of_restore.replace(claim);
        self.publish();
    }

    /// Returns the claim of a restore that holds the cluster. The order of another member counts only during a pause, and while that
    /// member is reachable, because the restore may have ended without it.
    pub(crate) fn holding(&self, view: &MemberView) -> Option<Claim> {
        let is_held = |claim: &Claim| claim.state == ClaimState::Held;
        match &*self.0.of_restore.borrow() {
            Some(own) => Some(own.clone()).filter(is_held),
            None => view.pause_known().and_then(|_| {
                let reachable = view.settings.others().filter(|member| view.reaches(*member));
                self.reported_by(reachable).find(is_held)
            }),
        }
    }

    /// Returns how far each member is behind the outside cluster that it follows.
    pub(crate) fn lags(&self, view: &MemberView) -> BTreeMap<String, u64> {
        self.of_files()
            .into_iter()
            .chain(self.reported(view))
            .filter_map(|it| Some((it.member, it.lag_bytes?)))
            .collect()
    }

    fn reported(&self, view: &MemberView) -> impl Iterator<Item = Claim> {
        self.reported_by(view.settings.others().filter(|member| !view.has_left(*member)))
    }

    fn reported_by(&self, members: impl Iterator<Item = MemberId>) -> impl Iterator<Item = Claim> {
        members.filter_map(|member| Some(self.0.reports.of(member).claims.get()?.to_vec())).flatten()
    }

    fn of_files(&self) -> Vec<Claim> {
        let of_authority = self.0.peers.tls().filter(|tls| tls.is_replacing_authority()).map(|_| Claim {
            operation: Operation::RotateAuthority,
            state: ClaimState::Unfinished,
            member: self.0.me.clone(),
            step: "both authorities are trusted".to_owned(),
            lag_bytes: None,
        });
        self.0
            .of_upgrade
            .borrow()
            .iter()
            .cloned()
            .chain(of_authority)
            .chain(self.0.of_restore.borrow().clone())
            .collect()
    }

    fn publish(&self) {
        self.0.reports.publish(|report| &mut report.claims, self.of_files());
    }

    fn own(&self) -> Vec<Claim> {
        self.0.held.borrow().claim(Instant::now()).into_iter().chain(self.of_files()).collect()
    }

    /// Returns the claim that the status shows.
    pub(crate) fn most_urgent(&self, view: &MemberView) -> Option<Claim> {
        self.own().into_iter().chain(self.reported(view)).min_by_key(Claim::rank)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_excludes_another_until_it_expires_and_then_shows_the_interruption() {
        let (mut held, begun) = (Held::default(), Instant::now());
        let set = |held: &mut Held, id, releases, seconds| {
            let (operation, step) = (Operation::RestartAll, "restarting b".to_owned());
            let call = SetClaim { id, releases, operation, step, is_interrupted: false };
            held.set("a".to_owned(), call, begun + Duration::from_secs(seconds))
        };
        let state =
            |held: &Held, seconds| held.claim(begun + Duration::from_secs(seconds)).map(|it| it.state);
        assert!(set(&mut held, 1, false, 0) && !set(&mut held, 2, false, 3) && !set(&mut held, 2, true, 3));
        assert_eq!(
            [3, 5, 4000].map(|at| state(&held, at)),
            [Some(ClaimState::Running), Some(ClaimState::Interrupted), None]
        );
        assert!(set(&mut held, 2, false, 5) && !set(&mut held, 1, false, 6) && set(&mut held, 2, true, 6));
        assert_eq!(state(&held, 6), None);
    }
}
