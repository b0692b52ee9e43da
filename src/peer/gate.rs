//! Applies the rules of [`pgfo_core::admission`] to incoming connections, and keeps track of refused claims for `pgfo status`.

use crate::claimant::{Claimant, FORGOTTEN_AFTER};
use crate::dial::{self, Context};
use crate::directory::Directory;
use crate::handshake::{Hello, Refusal};
use crate::hub::PeerState;
use pgfo_core::admission::{Admission, Claim, Objection};
use pgfo_events::MemberId;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The number of refused sources that are remembered for each member.
const CLAIMANTS_MAX: usize = 8;

/// Decides whether the process that connected from `source` is `member` (I5). Returns whether its session may replace others.
pub(crate) async fn admit<M>(
    context: &Context<M>,
    directory: &Directory,
    member: MemberId,
    hello: &Hello,
    source: IpAddr,
) -> Result<bool, Refusal> {
    let claim = Claim { process: hello.process, boot: hello.boot, source };
    let index = usize::from(member.0);
    let at_once = context.shared.peers()[index].known().judge_at_once(&claim);
    let admission = match at_once {
        Some(admission) => admission,
        None => {
            let (found, answer) = dial::check_address(context, directory, member).await;
            let admission = context.shared.peers()[index].known().judge(&claim, found);
            // On a slow network this handshake may time out. The next one then needs no check.
            if let Some((hello, reached)) = answer {
                context.shared.note_origin(member, &hello, |origin| origin.reached = Some(reached));
            }
            admission
        }
    };
    let peer = &mut context.shared.peers()[index];
    let idle = context.timing.idle_timeout;
    if let Admission::Refuse(objection) = admission {
        let lasted = note_refusal(peer, source, objection, idle);
        if objection.lapses_after().is_none_or(|timeouts| lasted <= idle * timeouts) {
            let (name, address) = (hello.member.clone(), directory.members[index].address.clone());
            return Err(match objection {
                Objection::OtherProcess => Refusal::Duplicate { name, address },
                // A dead connection would have timed out by now.
                Objection::ConnectedFromAddress if lasted > idle => Refusal::Duplicate { name, address },
                Objection::ConnectedFromAddress | Objection::Connected | Objection::NewSource => {
                    Refusal::AlreadyConnected { name, address }
                }
                Objection::NotListening | Objection::NotAtAddress => Refusal::NotAtAddress { name, address },
            });
        }
    }
    peer.claimants.retain(|claimant| claimant.source != source);
    Ok(admission == Admission::Replace)
}

/// Records a refusal, and returns how long `source` has been refused for the same reason.
fn note_refusal(peer: &mut PeerState, source: IpAddr, objection: Objection, idle: Duration) -> Duration {
    let (now, situation) = (Instant::now(), (objection, peer.accepted_session()));
    peer.claimants.retain(|claimant| now.duration_since(claimant.last_attempt) < FORGOTTEN_AFTER);
    let Some(claimant) = peer.claimants.iter_mut().find(|claimant| claimant.source == source) else {
        if peer.claimants.len() < CLAIMANTS_MAX {
            peer.claimants.push(Claimant {
                source,
                situation,
                since: now,
                last_attempt: now,
                is_reported: false,
            });
        }
        return Duration::ZERO;
    };
    if claimant.situation != situation {
        (claimant.situation, claimant.since) = (situation, now);
    }
    claimant.last_attempt = now;
    let lasted = now.duration_since(claimant.since);
    claimant.is_reported |= objection == Objection::OtherProcess || lasted > idle;
    lasted
}
