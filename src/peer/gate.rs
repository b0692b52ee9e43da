//! Applies the rules of [`crate::core::admission`] to incoming connections, and keeps track of refused claims for `pgfo status`.

use crate::core::admission::{Admission, Claim, Objection};
use crate::events::MemberId;
use crate::peer::dial::{self, Context};
use crate::peer::handshake::{Hello, Refusal};
use crate::peer::hub::PeerState;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// A process that has not tried to connect for this long is gone. A refused daemon tries about once a second.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(6);

/// The number of refused sources that are remembered for each member.
const CLAIMANTS_MAX: usize = 8;

/// A second process that uses a member's name and is being refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Duplicate {
    pub member: String,
    /// The member's configured address.
    pub address: String,
    /// The address that the refused process connects from.
    pub source: IpAddr,
    /// Whether the original is known to be running. If not, the member may have moved to `source`.
    pub original_runs: bool,
}

/// The refused attempts from one source.
#[derive(Debug)]
pub(crate) struct Claimant {
    source: IpAddr,
    /// The objection, and the number of the incoming session that was open then.
    situation: (Objection, Option<u64>),
    /// When that situation began.
    since: Instant,
    last_attempt: Instant,
    /// Whether the attempts have lasted too long to be a daemon that restarts or reconnects.
    is_reported: bool,
}

impl Claimant {
    /// Returns the report about this claimant, if there is one.
    pub(crate) fn duplicate(&self, member: &str, address: &str) -> Option<Duplicate> {
        (self.is_reported && self.last_attempt.elapsed() < FORGOTTEN_AFTER).then(|| Duplicate {
            member: member.to_owned(),
            address: address.to_owned(),
            source: self.source,
            original_runs: !matches!(self.situation.0, Objection::NotAtAddress | Objection::NotListening),
        })
    }
}

/// Decides whether the process that connected from `source` is `member` (I5). Returns whether its session may replace others.
pub(crate) async fn admit<M>(
    context: &Context<M>,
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
            let (found, answer) = dial::check_address(context, member).await;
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
            let (name, address) = (hello.member.clone(), context.members[index].address.clone());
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
