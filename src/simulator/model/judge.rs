//! What must hold in every state, by its name in docs/protocol.md, and what must be reached for a model to be worth
//! anything. The predicates are those of the simulator's invariants, over a state instead of a run.

use super::mind::Mind;
use super::state::{Cast, Host, State, Task};
use super::steps::ClusterModel;
use crate::core::{Effect, Quorum};
use crate::events::{CandidacyKind, Decision, MemberId, Message, Term};
use std::sync::atomic::Ordering;

/// The invariants: name and what it says.
pub const INVARIANTS: [(&str, &str); 16] = [
    ("S1", "at most one member wins an election in a term"),
    ("S2", "never two PostgreSQL accept writes at one instant"),
    ("S3", "the terms a member voted in never fall, across crashes too"),
    ("S4", "one vote per term and member, across crashes, and lost logs too"),
    ("S5", "a term's first grant is on the disk before it is told"),
    ("S6", "the promoted position is at least that of every voter that elected it"),
    ("S7", "no promotion without the votes of a quorum of registered voters"),
    ("S8", "a member that may have forgotten neither votes nor grants until it is registered anew"),
    ("L1", "who granted a lease or a vote binds itself to nobody else while its holder counts on it"),
    ("L3", "who voted for another in a later term, or knows another winner, grants no lease"),
    ("L8", "a tenure is released only once nothing will write any more, and is over then"),
    ("E1", "who does not hold the primary down votes for no other"),
    ("E2", "who promised to freeze attaches to no older primary"),
    ("E11", "a promotion is ordered only under grants that the same process asked for"),
    ("R1", "no rejoin is ordered at a member that writes under a lease"),
    ("H1", "nobody gives up a lease that stands"),
];

/// Returns the invariants of these names as bits by their place; all, if none is named.
pub(super) fn judged(names: &[&str]) -> u16 {
    let bit = |(at, i): (usize, &(&str, &str))| u16::from(names.is_empty() || names.contains(&i.0)) << at;
    INVARIANTS.iter().enumerate().map(bit).sum()
}

impl State {
    /// Returns the invariant that was broken on the way here, and how.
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

    /// S2, once everything of an action is done.
    pub(super) fn judge_writers(&mut self) {
        let writes = |s: &Self, i: usize| s.hosts[i].postgres.is_some_and(|p| p.writes());
        let writers: Vec<usize> = (0..self.hosts.len()).filter(|i| writes(self, *i)).collect();
        if writers.len() > 1 {
            self.break_it("S2", format!("members {writers:?} accept writes"));
        }
    }

    /// S3: what a process that starts remembers.
    pub(super) fn judge_memory(&mut self, id: MemberId) {
        let host = &self.hosts[usize::from(id.0)];
        let voted = self.ghosts.votes.iter().filter(|v| v.voter == id).map(|v| v.term).max();
        let seen = host.mind.view().term_seen();
        if let Some(voted) = voted.filter(|v| seen < *v) {
            self.break_it(
                "S3",
                format!("member {} came back with term {seen}, having voted in {voted}", id.0),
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
                            s.break_it("S3", format!("member {} voted in {} after {h}", id.0, ask.term));
                        }
                        // E9: a primary that stands above another is in nobody's way.
                        let led = s.hosts[usize::from(id.0)].mind.view().primary();
                        if !verdict.is_down() && led != Some(*candidate) {
                            let how =
                                format!("member {} sees the primary, and votes for {}", id.0, candidate.0);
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
                if host.postgres.is_some_and(|p| !p.in_recovery && !p.sealed) {
                    s.break_it("L8", format!("member {} releases term {term}, and may accept writes", id.0));
                } else if host.mind.view().tenure == Some(*term) {
                    s.break_it("L8", format!("member {} released term {term}, and goes on with it", id.0));
                }
            }
            Decision::FollowOrdered { term, primary } => {
                let promised = s.hosts[usize::from(id.0)].mind.view().term_frozen;
                if *term < promised {
                    let how = format!(
                        "member {} is frozen for term {promised}, and attaches to {}",
                        id.0, primary.0
                    );
                    s.break_it("E2", how);
                }
            }
            Decision::LeaseExpired { term, at } if *at > self.boot(s, id) => {
                s.break_it("H1", format!("member {} gives up its lease of term {term} before its end", id.0));
            }
            Decision::RejoinOrdered(wish) => {
                let host = &s.hosts[usize::from(id.0)];
                if host.postgres.is_some_and(|p| p.writes()) && host.guard.armed().is_some() {
                    s.break_it(
                        "R1",
                        format!("member {} leads, and is to rejoin the primary of term {}", id.0, wish.term),
                    );
                }
            }
            Decision::RosterCommitted(roster) => {
                for member in self.bounds.ids() {
                    let told = roster.incarnations.get(usize::from(member.0)).copied().flatten();
                    let is = s.hosts[usize::from(member.0)].mind.view().process.incarnation;
                    if told == Some(is) {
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
                let how = format!("term {term} was won by member {} and by member {}", first.0, id.0);
                s.break_it("S1", how);
            }
            None => {
                s.ghosts.winners.push((term, id));
                s.ghosts.winners.sort_unstable();
            }
        }
    }

    /// L3: by what the voter decided and learned itself.
    fn judge_grant(s: &mut State, id: MemberId, to: MemberId, term: Term) {
        let later = |v: &&Cast| v.voter == id && v.term > term && v.candidate != to;
        if let Some(v) = s.ghosts.votes.iter().find(later).copied() {
            let how = format!(
                "member {} grants {} term {term}, but voted for {} in {}",
                id.0, to.0, v.candidate.0, v.term
            );
            s.break_it("L3", how);
        }
        let history = &s.hosts[usize::from(id.0)].mind.view().history;
        if let Some(a) = history.iter().find(|a| a.term >= term && a.primary != to).copied() {
            let how = format!(
                "member {} grants {} term {term}, but knows that {} won {}",
                id.0, to.0, a.primary.0, a.term
            );
            s.break_it("L3", how);
        }
    }

    /// S6: who had no position to compare, or recorded a loss (E7), is left out.
    fn judge_position(s: &mut State, id: MemberId, term: Term, voters: &[MemberId]) {
        let Some(winner) = s.hosts[usize::from(id.0)].postgres else { return };
        for voter in voters.iter().filter(|v| **v != id) {
            let counts = s.ghosts.votes.iter().any(|v| v.voter == *voter && v.term == term && v.counts);
            let Some(p) = s.hosts[usize::from(voter.0)].postgres.filter(|_| counts) else { continue };
            if p.line == winner.line && p.lsn > winner.lsn {
                let how =
                    format!("member {} won at {}, its voter {} is at {}", id.0, winner.lsn, voter.0, p.lsn);
                return s.break_it("S6", how);
            }
        }
    }

    /// Judges what leaves a member, of whom a crash would leave what is `on_disk`.
    pub(super) fn judge_effect(&self, s: &mut State, id: MemberId, effect: &Effect, on_disk: &Mind) {
        self.judge_promise(s, id, effect, on_disk);
        match effect {
            Effect::Promote { term, .. } => {
                let of_term = || s.ghosts.votes.iter().filter(|v| v.term == *term && v.candidate == id);
                let view = s.hosts[usize::from(id.0)].mind.view();
                let votes = of_term().filter(|v| view.settings.votes(v.voter)).count();
                // M6: while voters are changed, those before count as well.
                let before = view.listed_before();
                let of_before = of_term().filter(|v| before.contains(&v.voter)).count();
                let too_few = !before.is_empty() && of_before <= before.len() / 2;
                if votes < Quorum::of(&view.settings).needed() || too_few {
                    s.break_it("S7", format!("member {} promotes in term {term} with {votes} votes", id.0));
                }
                let (of, members) = s.hosts[usize::from(id.0)].granted;
                let granted = if of == *term { members.count_ones() as usize } else { 0 };
                if granted < Self::needs_grants(s, id) {
                    let how = format!(
                        "member {} promotes in term {term} under {granted} grants to this process",
                        id.0
                    );
                    s.break_it("E11", how);
                }
            }
            Effect::Send { message: Message::VoteGranted(_) | Message::LeaseGranted(_), .. }
                if s.ghosts.forgot >> id.0 & 1 == 1 =>
            {
                s.break_it("S8", format!("member {} lost its log, and binds itself", id.0));
            }
            _ => {}
        }
    }
}

/// A mark that no state shows, because what it is about changes nothing that counts later.
pub const REFUSED: &str = "a vote, a freeze or a lease was refused";
/// The same, for want of registration.
pub const UNREGISTERED: &str = "a forgetful member was refused or refused";
/// A voter's process ended after it had voted.
pub const RESTARTED: &str = "a voter restarted after its vote";
/// A crash took back what was not flushed, and that made a difference.
pub const LOST: &str = "a member came back without what it had not flushed";

/// The marks that no state shows.
pub const PASSING: [&str; 4] = [REFUSED, UNREGISTERED, RESTARTED, LOST];

impl ClusterModel {
    /// Returns whether a mark that no state shows was seen so far.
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

/// What a model should reach; a model that reaches nothing shows nothing.
#[derive(Clone, Copy, Debug)]
pub struct Marks;

/// A state that is worth reaching.
type Mark = (&'static str, fn(&State) -> bool);

impl Marks {
    /// All of them.
    pub const ALL: [Mark; 15] = [
        ("a standby was elected", |s| s.ghosts.winners.len() > 1),
        ("two elections were won", |s| s.ghosts.winners.len() > 2),
        ("a standby was promoted", |s| s.hosts[1..].iter().any(|h| h.postgres.is_some_and(|p| p.writes()))),
        ("two members stood in one term", |s| {
            let asks = || {
                s.network.iter().filter_map(|e| match &e.message {
                    Message::VoteRequested(ask) => Some((ask.ask.term, e.from)),
                    _ => None,
                })
            };
            asks().any(|(t, m)| asks().any(|(t2, m2)| t == t2 && m != m2))
        }),
        ("the guard fenced at the lease's end", |s| {
            s.spent.deaths == 0
                && s.spent.ticks > 0
                && s.hosts[0].postgres.is_some_and(|p| p.sealed && !p.up)
                && s.hosts[0].tasks.contains(&Task::TellItIsGone)
        }),
        ("a tenure was released", |s| {
            s.network.iter().any(|e| matches!(e.message, Message::LeaseReleased { .. }))
        }),
        ("other voters were settled", |s| {
            let settled =
                |h: &Host| h.mind.view().listed.is_some() && h.mind.view().listed_before().is_empty();
            s.hosts.iter().any(settled)
        }),
        ("a promotion's outcome was not known", |s| s.spent.promotion_faults > 0),
        ("a standby followed the winner", |s| {
            s.hosts.iter().any(|h| h.postgres.is_some_and(|p| p.in_recovery && p.line.0 > 0))
        }),
        ("a candidate streamed what it lacked", |s| {
            s.hosts.iter().any(|h| h.tasks.iter().any(|task| matches!(task, Task::CatchUp(..))))
        }),
        ("the primary was stopped to give over", |s| {
            s.hosts[0].mind.view().successor().is_some() && s.hosts[0].postgres.is_some_and(|p| !p.up)
        }),
        ("the guard stood down for a pause", |s| s.hosts[0].mind.view().hands_off()),
        ("a pause was ended under a new lease", |s| {
            s.hosts[0].mind.view().resumed.is_some() && s.hosts[0].guard.armed().is_some()
        }),
        ("the old primary was rewound", |s| s.hosts[0].postgres.is_some_and(|p| p.up && p.line.0 > 0)),
        ("the old primary was promoted after its rewind", |s| {
            let left_own = |line| s.lines.get(line).parent.is_some_and(|(from, _)| from.0 > 0);
            s.hosts[0].postgres.is_some_and(|p| p.writes() && left_own(p.line))
        }),
    ];

    pub fn named(name: &str) -> Option<Mark> {
        Self::ALL.into_iter().find(|m| m.0 == name)
    }
}
