//! Describes the events of quorum commit.

use super::memory::{Noise, StoryMemory};
use super::wording::{listed, position};
use super::{Description, Level, Scene, description};
use pgfo_events::{
    MemberId, Position, Settings, SyncDecision, SyncMessage, SyncObservation, SyncObstacle, SyncProof,
    SyncReport, SyncRule, SyncState, SyncVersion, WalStoreReport,
};
use pgfo_replay::Nanos;

/// The key for what concerns no particular member.
const LOCAL: MemberId = MemberId(u8::MAX);

fn names(settings: &Settings, members: &[MemberId]) -> String {
    listed(&members.iter().map(|member| settings.name(*member)).collect::<Vec<_>>())
}

/// Returns a clause that says what a commit waits for under this rule.
pub fn sync_rule(settings: &Settings, rule: &SyncRule) -> String {
    match rule {
        SyncRule::Unmanaged => "pgfo does not manage synchronous_standby_names".to_owned(),
        SyncRule::Blocked => "no commit is acknowledged before a promotion has been announced".to_owned(),
        SyncRule::Any { count: 0, .. } => "a commit waits for no standby".to_owned(),
        SyncRule::Any { .. } if rule.lacks_standbys() => {
            "a commit waits until enough standbys are known to be on the primary's timeline".to_owned()
        }
        SyncRule::Any { count, standbys } if usize::from(*count) == standbys.len() => {
            format!("a commit waits for {}", names(settings, standbys))
        }
        SyncRule::Any { count, standbys } => {
            format!("a commit waits for any {count} of {}", names(settings, standbys))
        }
    }
}

/// Returns a clause that says where the acknowledged commits are.
pub fn sync_state(settings: &Settings, state: &SyncState) -> String {
    let primary = settings.name(state.primary);
    let before_floor = || match &state.floor {
        Some(floor) => format!("every confirmed commit lies before {}", position(floor)),
        None => "no commit has been acknowledged".to_owned(),
    };
    match &state.rule {
        SyncRule::Unmanaged => "replication is asynchronous".to_owned(),
        SyncRule::Blocked => before_floor(),
        SyncRule::Any { .. } if state.rule.lacks_standbys() => before_floor(),
        SyncRule::Any { count: 0, .. } => {
            format!("only {primary} is certain to have every acknowledged commit")
        }
        SyncRule::Any { count, standbys } if usize::from(*count) == standbys.len() => {
            format!("every confirmed commit is on {primary} and on {}", names(settings, standbys))
        }
        SyncRule::Any { count, standbys } => {
            format!(
                "every confirmed commit is on {primary} and on at least {count} of {}",
                names(settings, standbys)
            )
        }
    }
}

/// Returns why a member cannot confirm commits, as a clause whose subject is that member.
pub const fn sync_obstacle(why: SyncObstacle) -> &'static str {
    match why {
        SyncObstacle::KeepsNoWal => "it is a witness that keeps no WAL",
        SyncObstacle::OptedOut => "it has the tag nosync",
        SyncObstacle::FsyncOff => "its PostgreSQL runs with fsync = off",
        SyncObstacle::Delayed => "it is a delayed standby",
        SyncObstacle::Cascades => "it streams from another standby",
        SyncObstacle::Diverged => "its data has diverged from the primary's",
        SyncObstacle::StoreFails => "its WAL store takes no more WAL",
        SyncObstacle::MayHaveGoneBack => {
            "its data or event log was replaced, and it has not caught up with the primary since"
        }
    }
}

/// Returns why a candidate had every acknowledged commit.
pub fn sync_proof(settings: &Settings, candidate: MemberId, proof: &SyncProof) -> String {
    let covered: Vec<MemberId> = proof
        .positions
        .iter()
        .filter(|(by, at)| *by != candidate && *at <= proof.own)
        .map(|(by, _)| *by)
        .collect();
    let others = match covered.is_empty() {
        true => String::new(),
        false => format!(", which includes all WAL of {}", names(settings, &covered)),
    };
    let (state, own) = (sync_state(settings, &proof.state), position(&proof.own));
    format!("{state}, and {} has WAL up to {own}{others}", settings.name(candidate))
}

fn version(version: SyncVersion) -> String {
    format!("synchronous state {} of term {}", version.number, version.term)
}

fn reported(who: &str, at: Option<&Position>) -> Description {
    let text = match at {
        Some(at) => format!("{who} has confirmed no commit beyond {}", position(at)),
        None => format!("{who} cannot say which acknowledged commits it has"),
    };
    description(Level::Info, "synchronous position", text)
}

pub(super) fn exclusion(scene: &Scene<'_>, who: &str, member: MemberId, lasts: Nanos) -> Description {
    let member = scene.words.name(member);
    let text = match lasts {
        Nanos(0) => format!("{who} allows {member} to be a synchronous standby again"),
        _ => format!(
            "{who} excludes {member} from the synchronous standbys for {lasts}, because work is planned on it"
        ),
    };
    description(Level::Info, "synchronous standby excluded", text)
}

pub(super) fn adoption_with_loss(scene: &Scene<'_>, member: MemberId) -> Description {
    let name = scene.words.name(member);
    let text = format!(
        "the operator asked to make {name} the primary, and accepted the loss of acknowledged commits"
    );
    description(Level::Warning, "operator request", text)
}

pub(super) fn decided(scene: &Scene<'_>, decision: &SyncDecision) -> Description {
    let (me, settings) = (scene.me(), scene.words.settings);
    let name = |member: &MemberId| settings.name(*member);
    match decision {
        SyncDecision::Proposed { state, .. } => {
            let text = format!("{me} records {}: {}", version(state.version), sync_state(settings, state));
            description(Level::Info, "synchronous state recorded", text)
        }
        SyncDecision::Adopted(state) => {
            let text = format!("{me} learned of {}: {}", version(state.version), sync_state(settings, state));
            description(Level::Info, "synchronous state adopted", text)
        }
        SyncDecision::Accepted { to, version: of } => {
            let text = format!("{me} accepts {} from {}", version(*of), name(to));
            description(Level::Debug, "synchronous state accepted", text)
        }
        SyncDecision::Shared { to, state } => {
            let text = format!("{me} sends {} to {}", version(state.version), name(to));
            description(Level::Debug, "synchronous state shared", text)
        }
        SyncDecision::Ordered(order) => match &order.change {
            Some(rule) => {
                let text = format!("{me} changes its settings so that {}", sync_rule(settings, rule));
                description(Level::Info, "synchronous standbys changed", text)
            }
            None => description(
                Level::Debug,
                "synchronous check ordered",
                format!("{me} checks synchronous_standby_names"),
            ),
        },
        SyncDecision::PositionReported { position, .. } => reported(me, position.as_ref()),
        SyncDecision::Proven(proof) => {
            let text =
                format!("{me} has every confirmed commit: {}", sync_proof(settings, settings.me, proof));
            description(Level::Info, "candidate complete", text)
        }
        SyncDecision::Excluded { member, lasts } => exclusion(scene, me, *member, *lasts),
        SyncDecision::ReceivingOrdered(winner) => {
            let text = format!(
                "{me} receives WAL from {} on timeline {}",
                name(&winner.primary),
                winner.lineage.timeline
            );
            description(Level::Info, "WAL store receives", text)
        }
        SyncDecision::DiscardOrdered => {
            let text = format!("{me} empties its WAL store, because the cluster no longer uses it");
            description(Level::Info, "WAL store emptied", text)
        }
    }
}

pub(super) fn heard(scene: &Scene<'_>, from: MemberId, message: &SyncMessage) -> Description {
    let peer = scene.words.name(from);
    let text = match message {
        SyncMessage::Proposed { state, .. } => format!("{peer} proposes {}", version(state.version)),
        SyncMessage::Accepted(of) => format!("{peer} accepted {}", version(*of)),
        SyncMessage::Shared(state) => format!("{peer} sent {}", version(state.version)),
        SyncMessage::PositionReported { position, .. } => return reported(peer, position.as_ref()),
    };
    description(Level::Debug, "synchronous state heard", text)
}

pub(super) fn observed(scene: &Scene<'_>, observation: &SyncObservation) -> Description {
    let me = scene.me();
    match observation {
        SyncObservation::Checked { outcome: Ok(report), .. } => checked(scene, report),
        SyncObservation::Checked { outcome: Err(why), .. } => {
            let text = format!("{me} could not check or change synchronous_standby_names: {why}");
            description(Level::Warning, "synchronous check failed", text)
        }
        SyncObservation::WalStoreChanged(store) => stored(me, store),
    }
}

fn checked(scene: &Scene<'_>, report: &SyncReport) -> Description {
    let (me, settings) = (scene.me(), scene.words.settings);
    let senders: Vec<MemberId> = report.senders.iter().map(|sender| sender.member).collect();
    let streaming = match (report.in_recovery, senders.len()) {
        (true, _) => String::new(),
        (false, 0) => ", and no member streams from it".to_owned(),
        (false, 1) => format!(", and {} streams from it", names(settings, &senders)),
        (false, _) => format!(", and {} stream from it", names(settings, &senders)),
    };
    let text = format!("on {me}, {}{streaming}", sync_rule(settings, &report.setting));
    description(Level::Info, "synchronous standbys checked", text)
}

fn stored(me: &str, store: &WalStoreReport) -> Description {
    let contents = match &store.range {
        Some((begin, end)) => format!("the WAL store of {me} has the WAL from {begin} to {}", position(end)),
        None => format!("the WAL store of {me} is empty"),
    };
    match (&store.failure, store.stopped_for) {
        (Some(why), _) => {
            description(Level::Warning, "WAL store failed", format!("{contents}, and takes no more: {why}"))
        }
        (None, Some(term)) => description(
            Level::Info,
            "WAL store stopped",
            format!("{contents}, and has stopped receiving for term {term}"),
        ),
        (None, None) => description(Level::Info, "WAL store", contents),
    }
}

/// Checks and progress are shown only if more than a position has changed.
pub(super) fn noise_observed(observation: &SyncObservation, memory: &mut StoryMemory) -> Option<Noise> {
    let repeats = match observation {
        SyncObservation::Checked { outcome, .. } => {
            let senders = |report: &SyncReport| {
                report.senders.iter().map(|s| (s.member, s.is_ambiguous)).collect::<Vec<_>>()
            };
            let key = outcome.as_ref().map(|report| (&report.setting, report.in_recovery, senders(report)));
            memory.repeats("synchronous check", LOCAL, key)
        }
        SyncObservation::WalStoreChanged(store) => {
            let lineage = store.range.map(|(_, end)| end.lineage);
            memory.repeats("WAL store", LOCAL, (lineage, store.stopped_for, &store.failure))
        }
    };
    repeats.then_some(Noise::Probe)
}

pub(super) fn noise_decided(decision: &SyncDecision, memory: &mut StoryMemory) -> Option<Noise> {
    match decision {
        SyncDecision::Proposed { state, .. } => {
            memory.repeats("synchronous state", LOCAL, state.version).then_some(Noise::Repeat)
        }
        SyncDecision::Ordered(order) if order.change.is_none() => Some(Noise::Probe),
        SyncDecision::Ordered(order) => {
            memory.repeats("synchronous order", LOCAL, &order.change).then_some(Noise::Repeat)
        }
        SyncDecision::Accepted { .. } | SyncDecision::Shared { .. } => Some(Noise::Step),
        _ => None,
    }
}
