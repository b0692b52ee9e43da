//! Describes elections: the candidates, the votes, the winner, and the reasons for a failed election.

use super::wording::{electable, grouped, left, lineage, position, report, unelectable};
use super::{Description, Level, Scene, description};
use pgfo_events::{
    CandidacyKind, DataVerdict, MemberId, NoElection, Placement, Position, Refusal, Term, Unelectable,
    Verdict,
};
use pgfo_replay::BootNanos;

/// Describes a vote: `node2 voted for node3 in term 4: the candidate's position ... is not behind node2's position ...; node2
/// reports ...`.
pub(super) fn voted(
    scene: &Scene<'_>,
    candidate: MemberId,
    term: Term,
    (theirs, own): (Option<&Position>, Option<&Position>),
    verdict: Verdict,
    loss_bytes: u64,
) -> Description {
    let (me, name) = (scene.me(), scene.words.name(candidate));
    let whose = if candidate == scene.words.settings.me { "itself" } else { name };
    let compared = match (theirs, own) {
        (_, Some(own)) if loss_bytes > 0 => {
            format!(
                "it accepts the loss of {} bytes of WAL, because {me} is at {} but cannot be promoted",
                grouped(loss_bytes),
                own.lsn
            )
        }
        (_, None) if loss_bytes > 0 => {
            format!(
                "it accepts the loss of {} bytes of WAL, which {me} had when its PostgreSQL last responded",
                grouped(loss_bytes)
            )
        }
        (Some(theirs), Some(own)) if candidate == scene.words.settings.me && theirs == own => {
            format!("it is at {}", position(own))
        }
        (Some(theirs), Some(own)) if theirs.lineage == own.lineage => {
            format!("the candidate's {} is not behind {me}'s position {}", position(theirs), own.lsn)
        }
        (Some(theirs), Some(own)) => {
            format!("the candidate's {} is newer than {me}'s {}", position(theirs), position(own))
        }
        (Some(theirs), None) => {
            format!("the candidate is at {}; {me} has no position to compare", position(theirs))
        }
        (None, _) => "WAL positions are not compared in this election".to_owned(),
    };
    let kind = scene.memory.kind_of(candidate, term);
    let down = match kind {
        Some(CandidacyKind::FirstAdoption) => "all members agree on the first primary".to_owned(),
        Some(CandidacyKind::OperatorAdoption) => format!("the operator chose {name} as the primary"),
        Some(CandidacyKind::NewHistory) => {
            format!("the operator declared the data of {name} to be the cluster's")
        }
        Some(CandidacyKind::OperatorConfirmed) => {
            format!(
                "the operator chose {name} as the primary, and confirmed that no process of the former primary is left"
            )
        }
        Some(CandidacyKind::Incumbent) => {
            format!("{name} holds the lease and must be re-elected because a later term was started")
        }
        Some(CandidacyKind::Failover) | None => held(scene, me, verdict),
    };
    let text = format!("{me} voted for {whose} in term {term}: {compared}; {down}");
    description(Level::Info, "vote granted", text)
}

fn held(scene: &Scene<'_>, me: &str, verdict: Verdict) -> String {
    let seen = match (verdict, scene.memory.evidence()) {
        (Verdict::Unreachable | Verdict::Suspect, Some(evidence)) => format!(" ({})", report(evidence)),
        _ => String::new(),
    };
    format!("{}{seen}", scene.words.holds(me, verdict))
}

pub(super) fn planned(
    scene: &Scene<'_>,
    at: BootNanos,
    free_at: BootNanos,
    rank: u8,
    holders: &[MemberId],
    placements: &[Placement],
) -> Description {
    let (me, w) = (scene.me(), &scene.words);
    let wait = left(scene.record, at);
    let promises = left(scene.record, free_at);
    let when = match (wait.0, promises.0) {
        (0, _) => "immediately".to_owned(),
        (_, 0) => format!("in {wait}, after the higher-ranked members"),
        _ => format!("in {wait}, because the former primary's lease may be valid for another {promises}"),
    };
    let text = format!(
        "{me} will run for election {when} (rank {rank}): {}; members compared: {}",
        w.hold_down(holders),
        placements_words(scene, placements)
    );
    description(Level::Warning, "election planned", text)
}

fn placements_words(scene: &Scene<'_>, placements: &[Placement]) -> String {
    let words: Vec<String> = placements
        .iter()
        .map(|p| {
            let at = p.position.as_ref().map_or("an unknown position".to_owned(), |at| {
                format!("{} on {}", at.lsn, lineage(&at.lineage))
            });
            let can = match &p.electable {
                Ok(()) => String::new(),
                can => format!(", {}", electable(can)),
            };
            let data = match p.extensions.data_verdict {
                DataVerdict::Unrefuted => "",
                DataVerdict::Unchecked => ", ranks lower because its data has not been compared yet",
                DataVerdict::Differs => ", ranks last because its data differs",
            };
            format!("{} at {at}, priority {}{data}{can}", scene.words.name(p.member), p.preference())
        })
        .collect();
    words.join("; ")
}

pub(super) fn abandoned(scene: &Scene<'_>, term: Option<Term>, why: &NoElection) -> Description {
    let (me, w) = (scene.me(), &scene.words);
    let what = match term {
        None => format!("{me} did not run for election"),
        Some(term) => format!("{me} abandoned the election in term {term}"),
    };
    let why = match why {
        NoElection::TooFewHoldItDown { holders, seers, silent, needed } => {
            too_few_hold_it_down(scene, holders, seers, silent, *needed)
        }
        NoElection::TooFewCanVote { unable, needed } => format!(
            "enough voters report {} as down, but fewer than the required {needed} can vote: {}",
            w.primary(),
            refusals(scene, unable)
        ),
        NoElection::PrimaryBack(verdict) => {
            format!("{} is no longer down: {}", w.primary(), w.holds(me, *verdict))
        }
        NoElection::NotElectable(why) => format!("it can no longer be promoted: {}", unelectable(why)),
        NoElection::BetterStarts { member, position } => format!(
            "{} has more WAL, up to {}, and its PostgreSQL is starting; the election waits for that member for up to \
             one lease duration",
            w.name(*member),
            position.lsn
        ),
        NoElection::NotAllBack { member } => format!(
            "the members have only just regained a quorum, and {} has not returned or has not checked its data yet; \
             the election waits for that member for up to two lease durations",
            w.name(*member)
        ),
        NoElection::MayLackCommits { needed } if needed.is_empty() => {
            "it lacks WAL that the last primary had at its promotion".to_owned()
        }
        NoElection::MayLackCommits { needed } => {
            format!("it may lack an acknowledged commit that is only on {}", w.names(needed))
        }
        NoElection::OldPrimaryRestarts { member, lacking_bytes } => format!(
            "it lacks {} bytes of the WAL of {}, more than 16 MB, and waits for that member's PostgreSQL to restart",
            super::grouped(*lacking_bytes),
            w.name(*member)
        ),
        NoElection::FaultFollowsPrimary { member } => format!(
            "the primary has crashed on several hosts, so it waits for PostgreSQL on {} to restart",
            w.name(*member)
        ),
        NoElection::SoundMemberAwaited { member } => format!(
            "a comparison has found a difference in its data, so it lets {} try first, for two lease durations and at least 10 s",
            w.name(*member)
        ),
        NoElection::NotFrozen => "it could not verify that its WAL receiver has stopped".to_owned(),
        NoElection::TooFewVotes { granted, refused, needed } => {
            let refused = match refused.as_slice() {
                [] => "no voter refused, but the other voters did not respond in time".to_owned(),
                some => refusals(scene, some),
            };
            format!(
                "only {} of {} voters voted for it ({}), and {needed} are needed; {refused}",
                granted.len(),
                w.voters(),
                w.names(granted)
            )
        }
    };
    description(Level::Warning, "election abandoned", format!("{what}: {why}"))
}

/// Returns a text such as `only 1 of 3 voters reports node1 as down (node2); witness1 can still reach it; 2 are needed`.
fn too_few_hold_it_down(
    scene: &Scene<'_>,
    holders: &[MemberId],
    seers: &[MemberId],
    silent: &[MemberId],
    needed: u8,
) -> String {
    let w = &scene.words;
    let mut text = format!("only {}", w.hold_down(holders));
    let has = |member: &MemberId, verdict| scene.memory.pre_vote_verdict(*member) == Some(verdict);
    let (suspecting, others): (Vec<MemberId>, Vec<MemberId>) =
        seers.iter().partition(|m| has(m, Verdict::Suspect));
    let (unsure, seeing): (Vec<MemberId>, Vec<MemberId>) =
        others.iter().partition(|m| has(m, Verdict::Unknown));
    let mut say = |who: &[MemberId], sees: &str, see: &str| {
        if !who.is_empty() {
            text.push_str(&format!("; {} {}", w.names(who), if who.len() == 1 { sees } else { see }));
        }
    };
    say(&seeing, "can still reach it", "can still reach it");
    say(&suspecting, "suspects a failure but is still retrying", "suspect a failure but are still retrying");
    say(&unsure, "has not probed it yet", "have not probed it yet");
    if !silent.is_empty() {
        text.push_str(&format!("; {} did not respond", w.names(silent)));
    }
    text.push_str(&format!("; {needed} are needed"));
    text
}

fn refusals(scene: &Scene<'_>, refused: &[(MemberId, Refusal)]) -> String {
    let words: Vec<String> =
        refused.iter().map(|(member, why)| scene.words.refusal(scene.words.name(*member), why)).collect();
    words.join("; ")
}

pub(super) fn withheld(scene: &Scene<'_>, why: &Unelectable, holders: &[MemberId], rank: u8) -> Description {
    let (me, w) = (scene.me(), &scene.words);
    let down = w.hold_down(holders);
    let text = match why {
        Unelectable::Manual => format!(
            "{me} would have run for election (rank {rank}) but mode is manual: {down}; promote it with `pgfo adopt \
             {me}`, or wait for the primary to return"
        ),
        why => format!("{me} does not run for election: {}; {down}", unelectable(why)),
    };
    description(Level::Warning, "candidacy withheld", text)
}

pub(super) fn won(
    scene: &Scene<'_>,
    term: Term,
    voters: &[MemberId],
    until: BootNanos,
    kind: CandidacyKind,
    loss_bytes_max: Option<u64>,
) -> Description {
    let (me, w) = (scene.me(), &scene.words);
    let loss = match (kind, loss_bytes_max) {
        _ if scene.memory.has_proven(term) => "; it has received every confirmed commit".to_owned(),
        (CandidacyKind::Failover, Some(0)) => {
            "; it has all WAL up to the last known position of the former primary".to_owned()
        }
        (CandidacyKind::Failover, Some(bytes)) => {
            format!(
                "; at least {} bytes of WAL are lost, based on the last known position of the former primary",
                grouped(bytes)
            )
        }
        (CandidacyKind::Failover, None) => {
            "; the last WAL position of the former primary is not known".to_owned()
        }
        (
            CandidacyKind::Incumbent
            | CandidacyKind::FirstAdoption
            | CandidacyKind::OperatorAdoption
            | CandidacyKind::OperatorConfirmed
            | CandidacyKind::NewHistory,
            _,
        ) => String::new(),
    };
    let text = format!(
        "{me} won the election in term {term}: {} of {} voters voted for it ({}); its lease is valid for {}{loss}",
        voters.len(),
        w.voters(),
        w.names(voters),
        left(scene.record, until)
    );
    let level = if kind == CandidacyKind::Failover { Level::Warning } else { Level::Info };
    description(level, "election won", text)
}
