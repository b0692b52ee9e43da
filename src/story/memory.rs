//! Remembers the lines that were already produced, so that records without new information can be omitted. The size is bounded
//! by the number of members and event kinds.

use pgfo_events::{
    CandidacyKind, Decision, Event, Lsn, MemberId, Message, Observation, ProbeReport, ProcessStart, Record,
    Settings, SyncDecision, Term, Verdict,
};
use std::collections::BTreeMap;
use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};

const WINNERS_MAX: usize = 16;

/// The memory of the lines that were produced so far from one member's log.
#[derive(Clone, Debug, Default)]
pub struct StoryMemory {
    all: bool,
    primary: Option<(MemberId, Term)>,
    /// The most recent election winners. A late message may refer to an earlier winner.
    winners: BTreeMap<Term, MemberId>,
    evidence: Option<ProbeReport>,
    asked: Option<(MemberId, Term, CandidacyKind)>,
    /// Each member's verdict about the primary in its last pre-vote response.
    pre_vote_verdicts: BTreeMap<MemberId, Verdict>,
    settings: Option<Settings>,
    /// A digest of the last line, by event kind and by the member that the line was about.
    last_logged: BTreeMap<(&'static str, MemberId), u64>,
    /// The last term in which this member proved that it has every acknowledged commit.
    proven: Option<Term>,
    /// The position with which this member last requested votes.
    candidacy: Option<(Term, Lsn)>,
    folded: Folded,
}

/// Why a record is omitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Noise {
    Heartbeat,
    Renewal,
    Probe,
    /// An intermediate step whose result another record shows.
    Step,
    /// A repetition of an earlier line.
    Repeat,
}

/// The number of omitted records, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Folded {
    pub heartbeats: u64,
    /// Requests, grants and extensions of a valid lease.
    pub renewals: u64,
    /// Probes with an unchanged result, and orders to probe.
    pub probes: u64,
    /// Deadlines, and messages whose response is shown instead.
    pub steps: u64,
    /// Records that repeat an earlier line.
    pub repeats: u64,
}

impl Folded {
    pub const fn total(&self) -> u64 {
        self.heartbeats + self.renewals + self.probes + self.steps + self.repeats
    }
}

impl std::fmt::Display for Folded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kinds = [
            (self.heartbeats, "heartbeat"),
            (self.renewals, "lease renewal"),
            (self.probes, "probe"),
            (self.steps, "intermediate step"),
            (self.repeats, "repetition"),
        ];
        let mut before = "";
        for (count, name) in kinds.into_iter().filter(|(count, _)| *count > 0) {
            let s = if count == 1 { "" } else { "s" };
            write!(f, "{before}{} {name}{s}", super::grouped(count))?;
            before = ", ";
        }
        if before.is_empty() { f.write_str("nothing omitted") } else { f.write_str(" omitted") }
    }
}

impl StoryMemory {
    /// Creates a memory that omits records without new information.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a memory that keeps all records. Records without new information get the level debug.
    pub fn keeping_all() -> Self {
        Self { all: true, ..Self::default() }
    }

    /// Starts in the middle of a log, with the given settings and primary.
    pub fn resume(&mut self, settings: &Settings, primary: Option<(MemberId, Term)>) {
        self.settings = Some(settings.clone());
        self.primary = primary;
        primary.into_iter().for_each(|(member, term)| self.learn(term, member));
    }

    fn learn(&mut self, term: Term, winner: MemberId) {
        self.winners.insert(term, winner);
        if self.winners.len() > WINNERS_MAX {
            self.winners.pop_first();
        }
    }

    /// Returns the winner of a term, if an earlier record named it.
    pub(super) fn winner_of(&self, term: Term) -> Option<MemberId> {
        self.winners.get(&term).copied()
    }

    /// Returns how many records were omitted since the previous call.
    pub fn take_folded(&mut self) -> Folded {
        std::mem::take(&mut self.folded)
    }

    pub(super) const fn keeps_all(&self) -> bool {
        self.all
    }

    pub(super) fn primary(&self) -> Option<MemberId> {
        self.primary.map(|(member, _)| member)
    }

    /// Returns the last probe result of the primary that is reported as down.
    pub(super) const fn evidence(&self) -> Option<&ProbeReport> {
        self.evidence.as_ref()
    }

    /// Returns why a candidate runs for election in a term, if an earlier record stated it.
    pub(super) fn kind_of(&self, candidate: MemberId, term: Term) -> Option<CandidacyKind> {
        self.asked.filter(|(c, t, _)| *c == candidate && *t == term).map(|(_, _, kind)| kind)
    }

    /// Returns the verdict in a member's last pre-vote response.
    pub(super) fn pre_vote_verdict(&self, member: MemberId) -> Option<Verdict> {
        self.pre_vote_verdicts.get(&member).copied()
    }

    /// Returns whether this member has proved for this term that it has every acknowledged commit.
    pub(super) fn has_proven(&self, term: Term) -> bool {
        self.proven == Some(term)
    }

    /// Returns the position with which this member ran for election in a term.
    pub(super) fn position_in(&self, term: Term) -> Option<Lsn> {
        self.candidacy.filter(|(asked, _)| *asked == term).map(|(_, at)| at)
    }

    /// Returns the most recently recorded settings.
    pub(super) const fn settings(&self) -> Option<&Settings> {
        self.settings.as_ref()
    }

    /// Returns whether `what` equals the last value for this kind and member, and stores it as the new last value.
    pub(super) fn repeats(&mut self, kind: &'static str, member: MemberId, what: impl Hash) -> bool {
        let mut hasher = DefaultHasher::new();
        what.hash(&mut hasher);
        let digest = hasher.finish();
        self.last_logged.insert((kind, member), digest) == Some(digest)
    }

    /// Counts an omitted record.
    pub(super) const fn count_omitted(&mut self, noise: Noise) {
        let count = match noise {
            Noise::Heartbeat => &mut self.folded.heartbeats,
            Noise::Renewal => &mut self.folded.renewals,
            Noise::Probe => &mut self.folded.probes,
            Noise::Step => &mut self.folded.steps,
            Noise::Repeat => &mut self.folded.repeats,
        };
        *count += 1;
    }

    /// Stores the facts of a record that later lines refer to.
    pub(super) fn remember(&mut self, record: &Record) {
        if let Event::Decided(Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a)) =
            &record.event
        {
            self.learn(a.term, a.primary);
        }
        match &record.event {
            Event::Observed(Observation::ProcessStarted(start)) => self.restart(start),
            Event::Observed(Observation::SettingsChanged { settings, .. }) => {
                self.settings = Some((**settings).clone());
            }
            Event::Observed(Observation::MessageReceived {
                from,
                message: Message::VoteRequested(ask),
                ..
            }) => self.asked = Some((*from, ask.ask.term, ask.kind)),
            Event::Observed(Observation::MessageReceived {
                from,
                message: Message::PreVoteAnswered(t),
                ..
            }) => {
                self.pre_vote_verdicts.insert(*from, t.verdict);
            }
            Event::Decided(Decision::VoteRequested(ask)) => {
                let me = self.settings.as_ref().map(|s| s.me);
                self.asked = me.map(|me| (me, ask.ask.term, ask.kind));
                self.candidacy = ask.position.map(|at| (ask.ask.term, at.lsn));
            }
            Event::Decided(Decision::QuorumCommit(SyncDecision::Proven(proof))) => {
                self.proven = Some(proof.term)
            }
            Event::Decided(Decision::SuspicionRaised { evidence, .. }) => self.evidence = Some(*evidence),
            Event::Decided(Decision::VerdictChanged { evidence, .. }) => {
                self.evidence = *evidence;
                self.forget_repeats();
            }
            Event::Decided(Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a))
                if self.primary.is_none_or(|(_, term)| term < a.term) =>
            {
                self.primary = Some((a.primary, a.term));
                self.evidence = None;
                self.forget_repeats();
            }
            Event::Observed(_) | Event::Decided(_) => {}
        }
    }

    fn restart(&mut self, start: &ProcessStart) {
        self.settings = Some(start.settings.clone());
        self.evidence = None;
        self.asked = None;
        self.last_logged.clear();
    }

    /// Lets refusals and abandoned elections be shown again after the verdict or the primary has changed.
    fn forget_repeats(&mut self) {
        self.last_logged
            .retain(|(kind, _), _| matches!(*kind, "probe" | "heartbeat" | "postmaster" | "guard"));
    }
}
