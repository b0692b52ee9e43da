//! Takes the cluster's claim for a long operation, and renews it while the operation runs. A member that does not answer is left to the
//! operation, so a claim needs no quorum.

use crate::client::call::{call, call_all, concurrently};
use crate::client::wait::{Progress, poll};
use pgfo_api::operation::{Claim, ClaimState, Kind, ListClaims, Operation, SetClaim};
use pgfo_config::Config;
use pgfo_events::printable;
use pgfo_host::exit::{Exit, Refusal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

const REPLY_WITHIN: Duration = Duration::from_secs(1);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

fn members(config: &Config) -> Vec<&str> {
    config.membership.members().iter().filter(|it| !it.removed).map(|it| it.name.as_str()).collect()
}

fn list(config: &Config) -> Result<Vec<Claim>, Refusal> {
    let replies = call_all(config, &members(config), &ListClaims {}, REPLY_WITHIN)?;
    Ok(replies.into_iter().filter_map(|(_, reply)| reply.ok()).flatten().collect())
}

/// Returns the claim that excludes an operation. An operation may always continue what it has left unfinished.
fn obstacle(claims: &[Claim], wanted: Kind) -> Option<&Claim> {
    let continues =
        claims.iter().any(|it| it.operation.kind() == wanted && it.state == ClaimState::Unfinished);
    let excluding =
        claims.iter().filter(|it| it.excludes(wanted) && (!continues || it.state == ClaimState::Running));
    excluding.min_by_key(|it| it.rank())
}

fn refusal(claim: &Claim, wanted: Kind) -> Refusal {
    let seen = claim.seen();
    Refusal::refused(printable(match claim.state {
        ClaimState::Running => {
            let another = if claim.operation.kind() == wanted { "another " } else { "" };
            format!(
                "{another}`pgfo {}` is running on {} ({}): wait for its end",
                seen.name, seen.member, seen.step
            )
        }
        _ => format!("{}: run that command first", seen.sentence()),
    }))
}

/// Refuses if a claim excludes an operation of this kind.
pub fn require_free(config: &Config, wanted: Kind) -> Result<(), Refusal> {
    obstacle(&list(config)?, wanted).map_or(Ok(()), |claim| Err(refusal(claim, wanted)))
}

/// The claim of this process.
pub(crate) struct Held {
    /// Sends each step to the thread that renews the claim. A dry run has none.
    steps: Option<Sender<String>>,
    is_lost: Arc<AtomicBool>,
}

impl Held {
    /// Shows the current step to all members.
    pub(crate) fn show(&self, step: &str) {
        // The thread ends only after this value.
        self.steps.iter().for_each(|steps| _ = steps.send(step.to_owned()));
    }

    /// Refuses if another operation has taken the claim, for example while this process was suspended.
    pub(crate) fn require(&self) -> Result<(), Refusal> {
        if self.is_lost.load(Ordering::Relaxed) {
            let why = "another operation has begun while this command was silent: see `pgfo status`";
            return Err(Refusal { exit: Exit::Unknown, why: why.to_owned() });
        }
        Ok(())
    }
}

/// An error of an operation.
pub(crate) trait Failure: From<Refusal> {
    fn exit(&self) -> Exit;
}

impl Failure for Refusal {
    fn exit(&self) -> Exit {
        self.exit
    }
}

/// Runs `work` without a claim.
pub(crate) fn without<T>(work: impl FnOnce(&Held) -> T) -> T {
    work(&Held { steps: None, is_lost: Arc::default() })
}

/// Runs `work` under the cluster's claim. A dry run only asks whether it would get the claim.
pub(crate) fn hold<T, E: Failure>(
    config: &Config,
    operation: Operation,
    is_dry_run: bool,
    work: impl FnOnce(&Held) -> Result<T, E>,
) -> Result<T, E> {
    let unless_recovery = |taken: Result<(), Refusal>| if operation.is_recovery() { Ok(()) } else { taken };
    if is_dry_run {
        unless_recovery(require_free(config, operation.kind()))?;
        return without(work);
    }
    let step = "checking".to_owned();
    let mut claim = SetClaim { id: rand::random(), releases: false, operation, step, is_interrupted: false };
    let done = unless_recovery(take(config, &claim)).map_err(E::from).and_then(|()| {
        let ((steps, shown), is_lost) = (channel(), Arc::<AtomicBool>::default());
        let renewing = keep_renewing(config.clone(), claim.clone(), shown, Arc::clone(&is_lost));
        let done = work(&Held { steps: Some(steps), is_lost });
        // A renewal must not overtake the release.
        claim = renewing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        done
    });
    (claim.releases, claim.is_interrupted) =
        (true, done.as_ref().is_err_and(|it| it.exit() == Exit::Unknown));
    send_to_all(config, &claim);
    done
}

/// Returns `false` only if the member says that another command has the claim.
fn send(config: &Config, member: &str, claim: &SetClaim) -> bool {
    !matches!(call(config, member, claim, REPLY_WITHIN), Ok(Ok(false)))
}

fn send_to_all(config: &Config, claim: &SetClaim) -> bool {
    concurrently(&members(config), |member| send(config, member, claim)).into_iter().all(|is_own| is_own)
}

fn take(config: &Config, claim: &SetClaim) -> Result<(), Refusal> {
    let wanted = claim.operation.kind();
    let patience =
        if claim.operation.is_recovery() { Duration::ZERO } else { SetClaim::LASTS + REPLY_WITHIN };
    // The claim of a command that was killed expires. In a fixed order, one of two commands gets all members.
    let taken = poll(patience, || {
        let is_own = members(config).iter().all(|member| send(config, member, claim));
        Ok(if is_own { Progress::Done(()) } else { Progress::Pending(String::new()) })
    });
    let mut claims = list(config)?;
    claims.retain(|it| taken.is_err() || it.state != ClaimState::Running);
    match obstacle(&claims, wanted) {
        Some(claim) => Err(refusal(claim, wanted)),
        None => taken.map_err(|_| Refusal::refused("another operation is running: wait for its end")),
    }
}

fn keep_renewing(
    config: Config,
    mut claim: SetClaim,
    steps: Receiver<String>,
    is_lost: Arc<AtomicBool>,
) -> JoinHandle<SetClaim> {
    std::thread::spawn(move || {
        loop {
            match steps.recv_timeout(RENEWAL_INTERVAL) {
                Ok(step) => claim.step = steps.try_iter().last().unwrap_or(step),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return claim,
            }
            // A command that is refused may hold another member for a moment, but not the one on which this command runs.
            let kept = concurrently(&members(&config), |member| {
                send(&config, member, &claim) || member != config.node.name
            });
            is_lost.fetch_or(kept.contains(&false), Ordering::Relaxed);
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_unfinished_operations_do_not_lock_each_other_out() {
        let claim = |operation, state| Claim {
            operation,
            state,
            member: "a".to_owned(),
            step: String::new(),
            lag_bytes: None,
        };
        let mut claims = vec![claim(Operation::AbortUpgrade, ClaimState::Unfinished)];
        assert!(
            obstacle(&claims, Kind::Authority).is_some() && obstacle(&claims, Kind::Certificate).is_none()
        );
        claims.push(claim(Operation::RotateAuthority, ClaimState::Unfinished));
        assert!(obstacle(&claims, Kind::Authority).is_none() && obstacle(&claims, Kind::Upgrade).is_none());
        claims.push(claim(Operation::RestartAll, ClaimState::Running));
        assert_eq!(obstacle(&claims, Kind::Upgrade).unwrap().operation, Operation::RestartAll);
    }
}
