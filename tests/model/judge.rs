//! The invariants that must hold in every state, named as in docs/protocol.md, and the marks that a model must reach to be
//! meaningful. The predicates are those of the simulator's invariants, applied to a state instead of a run.

use super::member::Mind;
use super::state::{Cast, Host, State, Task};
use super::steps::ClusterModel;
use pgfo_core::{Effect, Quorum};
use pgfo_events::{CandidacyKind, Decision, MemberId, Message, SyncRule, Term};
use std::sync::atomic::Ordering;

/// The name and the statement of each invariant.
pub const INVARIANTS: [(&str, &str); 19] = [
    ("S1", "at most one member wins the election of a term"),
    ("S2", "two PostgreSQL instances never accept writes at the same time (no split brain)"),
    ("S3", "the terms in which a member votes never decrease, even across crashes"),
    ("S4", "a member votes at most once per term, even across crashes and lost event logs"),
    ("S5", "the first grant of a term is on disk before it is sent"),
    ("S6", "the promoted standby has at least as much WAL as every voter that elected it"),
    ("S7", "no member is promoted without the votes of a quorum of registered voters"),
    (
        "S8",
        "a member whose event log was lost or rolled back neither votes nor grants a lease until it is registered again",
    ),
    (
        "L1",
        "a member that granted a lease or a vote makes no promise to another member while the holder relies on it",
    ),
    (
        "L3",
        "a member that voted for another member in a later term, or knows another winner, grants no lease",
    ),
    (
        "L8",
        "a lease is released only when the instance can no longer accept writes, and is not used afterwards",
    ),
    ("L14", "a suspended primary is not resumed after another member has won a later term"),
    ("E1", "a member that does not consider the primary down votes for no other member"),
    ("E2", "a member that promised to stop replication follows no older primary"),
    ("E11", "a promotion is ordered only under grants that the same process requested"),
    ("R1", "no rejoin is ordered on a member that accepts writes under a lease"),
    ("H1", "no member gives up a valid lease"),
    ("Q3", "with quorum commit, no acknowledged commit is lost"),
    ("Q8", "with quorum commit, no commit that was read on a writable primary disappears"),
];

/// Returns the named invariants as a bit mask over their indexes. An empty list selects all invariants.
pub(super) fn judged(names: &[&str]) -> u32 {
    let bit = |(at, i): (usize, &(&str, &str))| u32::from(names.is_empty() || names.contains(&i.0)) << at;
    INVARIANTS.iter().enumerate().map(bit).sum()
}

impl State {
    /// Returns the invariant that was violated on the way to this state, and a description of the violation.
    pub fn broken(&self) -> Option<(&'static str, &str)> {
        let (at, how) = self.ghosts.broken.as_ref()?;
        INVARIANTS.get(usize::from(*at)).map(|i| (i.0, how.as_str()))
    }

    pub(super) fn break_it(&mut self, name: &str, how: String) {
        let at = INVARIANTS.iter().position(|i| i.0 == name).unwrap_or_default();
        if self.ghosts.broken.is_none() && self.ghosts.judged >> at & 1 == 1 {
            self.ghosts.broken = Some((u8::try_from(at).unwrap_or_default(), how));
        }
    }

    /// Checks S2 after an action is complete.
    pub(super) fn judge_writers(&mut self) {
        let writes = |s: &Self, i: usize| s.hosts[i].postgres.is_some_and(|p| p.writes());
        let writers: Vec<usize> = (0..self.hosts.len()).filter(|i| writes(self, *i)).collect();
        if writers.len() > 1 {
            self.break_it("S2", format!("members {writers:?} accept writes at the same time"));
        }
    }

    /// Checks S3 against the term that a starting process remembers.
    pub(super) fn judge_memory(&mut self, id: MemberId) {
        let host = &self.hosts[usize::from(id.0)];
        let voted = self.ghosts.votes.iter().filter(|v| v.voter == id).map(|v| v.term).max();
        let seen = host.mind.view().term_seen();
        if let Some(voted) = voted.filter(|v| seen < *v) {
            self.break_it(
                "S3",
                format!("member {} restarted with term {seen}, but had voted in term {voted}", id.0),
            );
        }
    }
}

impl ClusterModel {
    pub(super) fn judge_decision(&self, s: &mut State, id: MemberId, decision: &Decision) {
        match decision {
            Decision::VoteGranted { candidate, ask, own, loss_bytes, verdict, .. } => {
                let counts = own.is_some() && *loss_bytes == 0;
                let nonce = ask.process.nonce;
                let cast = Cast { voter: id, term: ask.term, candidate: *candidate, nonce, counts };
                let before = s.ghosts.votes.iter().find(|v| v.voter == id && v.term == ask.term).copied();
                match before {
                    Some(v) if (v.candidate, v.nonce) != (*candidate, nonce) => {
                        s.break_it("S4", format!("member {} voted twice in term {}", id.0, ask.term));
                    }
                    Some(_) => {}
                    None => {
                        let highest = s.ghosts.votes.iter().filter(|v| v.voter == id).map(|v| v.term).max();
                        if let Some(h) = highest.filter(|h| ask.term < *h) {
                            s.break_it(
                                "S3",
                                format!(
                                    "member {} voted in term {} after it had voted in term {h}",
                                    id.0, ask.term
                                ),
                            );
                        }
                        // E9: a vote for the current primary in a higher term is allowed.
                        let led = s.hosts[usize::from(id.0)].mind.view().primary();
                        if !verdict.is_down() && led != Some(*candidate) {
                            let how = format!(
                                "member {} can reach the primary, but voted for member {}",
                                id.0, candidate.0
                            );
                            s.break_it("E1", how);
                        }
                        s.ghosts.votes.push(cast);
                        s.ghosts.votes.sort_by_key(|v| (v.voter, v.term));
                    }
                }
            }
            Decision::ElectionWon { term, voters, kind, .. } => {
                self.judge_winner(s, id, *term);
                if *kind == CandidacyKind::Failover {
                    Self::judge_position(s, id, *term, voters);
                }
            }
            Decision::PrimaryAnnounced(a) => self.judge_winner(s, id, a.term),
            Decision::LeaseGranted { to, ask, .. } => Self::judge_grant(s, id, *to, ask.term),
            Decision::LeaseReleased { term, .. } => {
                let host = &s.hosts[usize::from(id.0)];
                if host.postgres.is_some_and(|p| !p.in_recovery && !p.sealed || p.suspended) {
                    s.break_it(
                        "L8",
                        format!(
                            "member {} released its lease for term {term}, but may still accept writes",
                            id.0
                        ),
                    );
                } else if host.mind.view().leadership.tenure == Some(*term) {
                    s.break_it(
                        "L8",
                        format!(
                            "member {} released its lease for term {term}, but continues to use it",
                            id.0
                        ),
                    );
                }
            }
            Decision::FollowOrdered { term, primary } => {
                let promised = s.hosts[usize::from(id.0)].mind.view().voting.term_frozen;
                if *term < promised {
                    let how = format!(
                        "member {} promised to stop replication for term {promised}, but follows member {}",
                        id.0, primary.0
                    );
                    s.break_it("E2", how);
                }
            }
            Decision::LeaseExpired { term, at } if *at > self.boot(s, id) => {
                s.break_it(
                    "H1",
                    format!("member {} gave up its lease for term {term} before it expired", id.0),
                );
            }
            Decision::RejoinOrdered(request) => {
                let host = &s.hosts[usize::from(id.0)];
                if host.postgres.is_some_and(|p| p.writes()) && host.guard.armed().is_some() {
                    s.break_it(
                        "R1",
                        format!(
                            "member {} is the primary, but was ordered to rejoin the primary of term {}",
                            id.0, request.term
                        ),
                    );
                }
            }
            Decision::RosterCommitted(roster) => {
                for member in self.bounds.ids() {
                    let reported = roster.incarnations.get(usize::from(member.0)).copied().flatten();
                    let is = s.hosts[usize::from(member.0)].mind.view().process.incarnation;
                    if reported == Some(is) {
                        s.ghosts.forgot &= !(1 << member.0);
                    }
                }
            }
            _ => {}
        }
    }

    fn judge_winner(&self, s: &mut State, id: MemberId, term: Term) {
        match s.ghosts.winners.iter().find(|w| w.0 == term) {
            Some((_, first)) if *first == id => {}
            Some((_, first)) => {
                let how = format!("term {term} was won by both member {} and member {}", first.0, id.0);
                s.break_it("S1", how);
            }
            None => {
                s.ghosts.winners.push((term, id));
                s.ghosts.winners.sort_unstable();
            }
        }
    }

    /// Checks L3 against the voter's own decisions and knowledge.
    fn judge_grant(s: &mut State, id: MemberId, to: MemberId, term: Term) {
        let later = |v: &&Cast| v.voter == id && v.term > term && v.candidate != to;
        if let Some(v) = s.ghosts.votes.iter().find(later).copied() {
            let how = format!(
                "member {} granted member {} a lease for term {term}, but had voted for member {} in term {}",
                id.0, to.0, v.candidate.0, v.term
            );
            s.break_it("L3", how);
        }
        let history = &s.hosts[usize::from(id.0)].mind.view().winners.history;
        if let Some(a) = history.iter().find(|a| a.term >= term && a.primary != to).copied() {
            let how = format!(
                "member {} granted member {} a lease for term {term}, but knows that member {} won term {}",
                id.0, to.0, a.primary.0, a.term
            );
            s.break_it("L3", how);
        }
    }

    /// Checks S6. The check skips a voter that had no position to compare or recorded a loss (E7).
    fn judge_position(s: &mut State, id: MemberId, term: Term, voters: &[MemberId]) {
        let Some(winner) = s.hosts[usize::from(id.0)].postgres else { return };
        for voter in voters.iter().filter(|v| **v != id) {
            let counts = s.ghosts.votes.iter().any(|v| v.voter == *voter && v.term == term && v.counts);
            let Some(p) = s.hosts[usize::from(voter.0)].postgres.filter(|_| counts) else { continue };
            if p.line == winner.line && p.lsn > winner.lsn {
                let how = format!(
                    "member {} won at position {}, but its voter, member {}, is at {}",
                    id.0, winner.lsn, voter.0, p.lsn
                );
                return s.break_it("S6", how);
            }
        }
    }

    /// Checks an effect of a member. `on_disk` is the state of that member that would survive a crash.
    pub(super) fn judge_effect(&self, s: &mut State, id: MemberId, effect: &Effect, on_disk: &Mind) {
        self.judge_promise(s, id, effect, on_disk);
        match effect {
            Effect::Promote { term, .. } => {
                let of_term = || s.ghosts.votes.iter().filter(|v| v.term == *term && v.candidate == id);
                let view = s.hosts[usize::from(id.0)].mind.view();
                let votes = of_term().filter(|v| view.settings.votes(v.voter)).count();
                // M6: during a change of voters, the previous voters count as well.
                let before = view.listed_before();
                let of_before = of_term().filter(|v| before.contains(&v.voter)).count();
                let too_few = !before.is_empty() && of_before <= before.len() / 2;
                if votes < Quorum::of(&view.settings).needed() || too_few {
                    s.break_it(
                        "S7",
                        format!("member {} started a promotion in term {term} with only {votes} votes", id.0),
                    );
                }
                let (of, members) = s.hosts[usize::from(id.0)].granted;
                let granted = if of == *term { members.count_ones() as usize } else { 0 };
                if granted < Self::needs_grants(s, id) {
                    let how = format!(
                        "member {} started a promotion in term {term} with only {granted} grants that its process requested",
                        id.0
                    );
                    s.break_it("E11", how);
                }
            }
            Effect::Send { message: Message::VoteGranted(_) | Message::LeaseGranted(_), .. }
                if s.ghosts.forgot >> id.0 & 1 == 1 =>
            {
                s.break_it("S8", format!("member {} lost its event log, but sent a vote or a grant", id.0));
            }
            _ => {}
        }
    }
}

/// A mark that is visible in no state, because a refusal changes nothing that matters later.
pub const REFUSED: &str = "a request to vote, to stop replication or to grant a lease was refused";
/// Like `REFUSED`, for a refusal because a log is not registered.
pub const UNREGISTERED: &str = "a member with an unregistered event log refused or was refused";
/// A voter's process exited after it had voted.
pub const RESTARTED: &str = "a voter restarted after its vote";
/// A crash discarded unflushed records, and that changed the state.
pub const LOST: &str = "a member restarted without its unflushed records";
/// The guard has ended a suspension (L14).
pub const RESUMED: &str = "a suspended primary was resumed";

/// The marks that are visible in no state.
pub const PASSING: [&str; 5] = [REFUSED, UNREGISTERED, RESTARTED, LOST, RESUMED];

impl ClusterModel {
    /// Returns whether a mark that is visible in no state has been reached so far.
    pub fn passed(&self, mark: &str) -> bool {
        let at = PASSING.iter().position(|m| *m == mark);
        at.is_some_and(|at| self.passing[at].load(Ordering::Relaxed))
    }

    pub(super) fn pass(&self, mark: &str) {
        if let Some(at) = PASSING.iter().position(|m| *m == mark) {
            self.passing[at].store(true, Ordering::Relaxed);
        }
    }
}

/// The states that a model should reach. A model that reaches none of them proves nothing.
#[derive(Clone, Copy, Debug)]
pub struct Marks;

/// A state that is worth reaching.
type Mark = (&'static str, fn(&State) -> bool);

impl Marks {
    /// All marks.
    pub const ALL: [Mark; 20] = [
        ("a standby was elected", |s| s.ghosts.winners.len() > 1),
        ("two elections were won", |s| s.ghosts.winners.len() > 2),
        ("a standby was promoted", |s| s.hosts[1..].iter().any(|h| h.postgres.is_some_and(|p| p.writes()))),
        ("two members ran for election in the same term", |s| {
            let asks = || {
                s.network.iter().filter_map(|e| match &e.message {
                    Message::VoteRequested(ask) => Some((ask.ask.term, e.from)),
                    _ => None,
                })
            };
            asks().any(|(t, m)| asks().any(|(t2, m2)| t == t2 && m != m2))
        }),
        ("the guard fenced when the lease expired", |s| {
            s.spent.deaths == 0
                && s.spent.ticks > 0
                && s.hosts[0].postgres.is_some_and(|p| p.sealed && !p.up)
                && s.hosts[0].tasks.contains(&Task::ReportGone)
        }),
        ("a lease was released", |s| {
            s.network.iter().any(|e| matches!(e.message, Message::LeaseReleased { .. }))
        }),
        ("a change of voters was settled", |s| {
            let settled = |h: &Host| {
                h.mind.view().membership.listed.is_some() && h.mind.view().listed_before().is_empty()
            };
            s.hosts.iter().any(settled)
        }),
        ("the outcome of a promotion was unknown", |s| s.spent.promotion_faults > 0),
        ("a standby followed the winner", |s| {
            s.hosts.iter().any(|h| h.postgres.is_some_and(|p| p.in_recovery && p.line.0 > 0))
        }),
        ("a candidate streamed its missing WAL", |s| {
            s.hosts.iter().any(|h| h.tasks.iter().any(|task| matches!(task, Task::CatchUp(..))))
        }),
        ("the primary was stopped for a switchover", |s| {
            s.hosts[0].mind.view().successor().is_some() && s.hosts[0].postgres.is_some_and(|p| !p.up)
        }),
        ("the guard stood down for a pause", |s| s.hosts[0].mind.view().hands_off()),
        ("a pause was ended under a new lease", |s| {
            s.hosts[0].mind.view().pauses.resumed.is_some() && s.hosts[0].guard.armed().is_some()
        }),
        ("the former primary was rewound", |s| s.hosts[0].postgres.is_some_and(|p| p.up && p.line.0 > 0)),
        ("the former primary was promoted after its rewind", |s| {
            let left_own = |line| s.lines.get(line).parent.is_some_and(|(from, _)| from.0 > 0);
            s.hosts[0].postgres.is_some_and(|p| p.writes() && left_own(p.line))
        }),
        ("a new primary acknowledged a commit", |s| {
            s.ghosts.clients.acknowledged.is_some_and(|c| c.line.0 > 0)
        }),
        ("a commit was read that was never acknowledged", |s| {
            s.ghosts.clients.read != s.ghosts.clients.acknowledged
        }),
        ("a primary went on alone", |s| {
            s.hosts.iter().any(|h| h.mind.view().quorum_commit.applied() == Some(&SyncRule::ALONE))
        }),
        ("a standby became synchronous again", |s| {
            let rule = s.hosts[0].mind.view().sync_state().map(|state| state.rule.count());
            s.ghosts.clients.acknowledged.is_some_and(|c| c.lsn > 10)
                && s.spent.exclusions > 1
                && rule > Some(0)
        }),
        ("a candidate fetched WAL from a witness", |s| {
            let from_store = |task: &Task| matches!(task, Task::CatchUp(_, from) if s.hosts[usize::from(from.0)].store().is_some());
            s.hosts.iter().any(|h| h.tasks.iter().any(from_store))
        }),
    ];

    pub fn named(name: &str) -> Option<Mark> {
        Self::ALL.into_iter().find(|m| m.0 == name)
    }
}
