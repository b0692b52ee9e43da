//! Enumerates all small elections, and plays each one with the functions of `choice`. The truth is kept apart from them, as sets of
//! WAL records: a winner has every acknowledged record, the voters accept it, and some member wins if a complete copy is provable.

use crate::member_support::quorum::{ALONE, any, state};
use crate::member_support::{A, B, C, announcement, lineage};
use pgfo_core::choice::{
    Attempt, Bid, Criterion, Evidence, History, Merit, Relation, ReplayState, Stake, Step, WalCopy, choose,
};
use pgfo_events::{
    Announcement, DataVerdict, Lsn, MemberId, Position, SyncRule, SyncState, Term, Unelectable,
};

const D: MemberId = MemberId(3);
/// Timeline 2 forks from timeline 1 at position 2, and timeline 3 forks from timeline 2 at position 3.
const PLACES: [(u32, u64); 6] = [(1, 1), (1, 2), (1, 3), (2, 3), (2, 4), (3, 4)];

/// A set of WAL records. Each timeline has eight bits.
type Records = u32;

fn at(timeline: u32, lsn: u64) -> Position {
    Position { lineage: lineage(timeline.into(), timeline), lsn: Lsn(lsn) }
}

/// Returns the position before the last record of a history.
fn previous(end: Position) -> Position {
    let (timeline, lsn) = (end.lineage.timeline.0, end.lsn.0 - 1);
    at(if timeline > 1 && lsn == u64::from(timeline) { timeline - 1 } else { timeline }, lsn)
}

fn last_record(end: Position) -> Records {
    1 << (8 * end.lineage.timeline.0 + end.lsn.0 as u32)
}

fn records(end: Position) -> Records {
    if end.lsn == Lsn(0) { 0 } else { last_record(end) | records(previous(end)) }
}

fn contains(all: Records, part: Records) -> bool {
    all & part == part
}

fn winners(primaries: &[MemberId]) -> Vec<Announcement> {
    let won = |(timeline, primary): (u32, &MemberId)| Announcement {
        forked: (timeline > 1).then(|| (at(timeline - 1, 0).lineage, Lsn(timeline.into()))),
        ..announcement(timeline.into(), *primary, at(timeline, 0).lineage)
    };
    (1..).zip(primaries).map(won).collect()
}

/// One member's WAL.
#[derive(Clone, Copy, Debug)]
struct Wal {
    /// The records that the member had, and may have confirmed.
    confirmed: Records,
    end: Position,
    /// The end of the one record that cannot be read.
    damaged: Option<Position>,
    is_reachable: bool,
    delivers: bool,
    is_trusted: bool,
}

impl Wal {
    /// Returns the intact copy, followed by every way in which that copy can be impaired.
    fn variants(end: Position) -> Vec<Self> {
        let intact = Self {
            confirmed: records(end),
            end,
            damaged: None,
            is_reachable: true,
            delivers: true,
            is_trusted: true,
        };
        let mut all =
            vec![intact, Self { is_reachable: false, ..intact }, Self { delivers: false, ..intact }];
        if end.lsn > Lsn(1) {
            all.push(Self { end: previous(end), is_trusted: false, ..intact });
            // Only replay switches to another timeline, so the damage lies on the timeline that replay has reached.
            let damaged = [end, previous(end)]
                .into_iter()
                .filter(|it| it.lsn > Lsn(1) && previous(*it).lineage == end.lineage);
            all.extend(damaged.map(|record| Self { damaged: Some(record), ..intact }));
        }
        all
    }

    fn replayed(&self) -> Position {
        self.damaged.map_or(self.end, previous)
    }

    fn is_impaired(&self) -> bool {
        self.damaged.is_some()
            || !(self.is_reachable && self.delivers && self.is_trusted)
            || records(self.end) != self.confirmed
    }

    /// Returns this copy after it has fetched what it can from `source`.
    fn after_fetch(self, source: &Self) -> Self {
        let own = records(self.replayed());
        let end = if source.damaged.is_some_and(|it| contains(own, last_record(it))) {
            source.end
        } else {
            source.replayed()
        };
        if !source.is_reachable || !source.delivers || !contains(records(end), own) || records(end) == own {
            return self;
        }
        Self { end: end.max(self.end), damaged: None, ..self }
    }
}

/// The kind of the last member.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Standby,
    PriorityZero,
    Store,
}

/// An election after the failure of `A`.
#[derive(Clone, Debug)]
struct Case<'a> {
    history: History<'a>,
    wals: Vec<Wal>,
    last: Kind,
    merits: [Merit; 4],
}

impl Case<'_> {
    fn kind(&self, index: usize) -> Kind {
        if index + 1 == self.wals.len() { self.last } else { Kind::Standby }
    }

    fn reachable(&self) -> impl Iterator<Item = (usize, &Wal)> + Clone {
        self.wals.iter().enumerate().filter(|(_, wal)| wal.is_reachable)
    }

    fn candidates(&self) -> impl Iterator<Item = usize> {
        let may_run = |(index, wal): &(usize, &Wal)| {
            self.kind(*index) == Kind::Standby && !self.history.is_superseded(wal.end.lineage)
        };
        self.reachable().filter(may_run).map(|(index, _)| index)
    }

    /// Returns the records that the state counts as acknowledged, if each member has confirmed the given ones.
    fn acknowledged(&self, confirmed: impl Fn(usize) -> Records) -> Records {
        let Some(state) = self.history.state else { return 0 };
        let has_copies = |record: &Records| {
            let copies = state.rule.standbys().iter().filter(|it| contains(confirmed(it.0.into()), *record));
            state.rule != SyncRule::Blocked
                && contains(confirmed(0), *record)
                && copies.count() >= state.rule.count().into()
        };
        (0..32).map(|bit| 1 << bit).filter(has_copies).sum::<Records>() | state.floor.map_or(0, records)
    }

    /// Returns whether a reachable copy shows that `A` has lost WAL of its own timeline.
    fn exposes_primary(&self) -> bool {
        let end = self.wals[0].end;
        self.reachable().any(|(_, wal)| wal.end.lineage == end.lineage && wal.end > end)
    }

    /// Returns whether a candidate can get every record that may have been acknowledged, as far as the reachable members can tell.
    fn is_provable(&self) -> bool {
        let newest = self.history.winners.last().unwrap().lineage;
        let written = records(Position { lineage: newest, lsn: Lsn(7) });
        let possible = |end: Position| {
            self.acknowledged(|index| {
                let wal = &self.wals[index];
                let is_known = wal.is_reachable && wal.is_trusted && (index > 0 || !self.exposes_primary());
                // WAL past a fork is set aside only for a candidate on the later timeline, because a timeline ID can be outdated.
                let is_comparable = end.lineage > wal.end.lineage || contains(records(end), records(wal.end));
                if is_known && is_comparable { records(wal.end) & written } else { written }
            })
        };
        self.candidates().any(|index| {
            let mut ends = self.wals.iter().map(|source| self.wals[index].after_fetch(source).replayed());
            ends.any(|end| {
                contains(records(end), possible(end))
                    && (self.history.state.is_some() || end.lineage == newest)
            })
        })
    }

    fn evidence(&self, me: usize, attempt: Attempt, tried: &[usize]) -> Evidence<'_> {
        let newest = Position { lineage: self.history.winners.last().unwrap().lineage, lsn: Lsn(7) };
        let offers_newest = contains(records(newest), records(self.wals[me].replayed()));
        let copy = |(index, wal): (usize, &Wal)| WalCopy {
            member: MemberId(index as u8),
            position: (self.kind(index) != Kind::Store || !wal.is_trusted).then(|| wal.replayed()),
            bound: (wal.is_trusted && self.history.state.is_some()).then_some(wal.end),
            heard: None,
            is_electable: self.kind(index) == Kind::Standby,
            is_source: true,
            offers_newest,
            is_tried: tried.contains(&index),
            merit: self.merits[index],
        };
        Evidence { history: self.history, copies: self.reachable().map(copy).collect(), attempt }
    }

    /// Plays the election from the candidacy of `me` on. Returns whether it has a winner.
    fn play(mut self, mut me: usize) -> Result<bool, &'static str> {
        let acknowledged = self.acknowledged(|index| self.wals[index].confirmed);
        let (mut yields, mut tried, mut was_yielded_to) = ([0; 4], Vec::new(), false);
        for _ in 0..64 {
            let attempt =
                Attempt { yields: yields[me], was_yielded_to, can_spare_primary: true, ..Attempt::default() };
            let (evidence, own) = (self.evidence(me, attempt, &tried), self.wals[me].replayed());
            match choose(&evidence, MemberId(me as u8), own) {
                Step::Wait => return Err("the candidate waits although all members have responded"),
                Step::GiveUp(_) => return Ok(false),
                Step::Yield { to, .. } => {
                    yields[me] += 1;
                    (me, was_yielded_to, tried) = (to.0.into(), true, Vec::new());
                }
                Step::Fetch { from, until } => {
                    tried.push(from.0.into());
                    // Q5: a primary that has to fetch more WAL than it had has gone back.
                    self.wals[me].is_trusted &= me > 0 || until <= self.wals[me].end.lsn;
                    self.wals[me] = self.wals[me].after_fetch(&self.wals[usize::from(from.0)]);
                }
                Step::RequestVotes { .. } if !contains(records(own), acknowledged) => {
                    return Err("the winner lacks an acknowledged commit");
                }
                Step::RequestVotes { skips_timeline } => {
                    let accepts_loss = self.history.state.is_some() || !tried.is_empty();
                    return self.vote(
                        me,
                        &Bid { position: own, accepts_loss, skips_timeline, proof: Some(&evidence.bounds()) },
                    );
                }
            }
        }
        Err("the election does not end")
    }

    fn vote(&self, candidate: usize, bid: &Bid<'_>) -> Result<bool, &'static str> {
        if self.history.missed_timeline(bid).is_some() {
            return if self.history.state.is_some() {
                Err("the voters refuse a proven candidate's timeline")
            } else {
                Ok(false)
            };
        }
        let accepts = |(index, wal): (usize, &Wal)| {
            let electable =
                if self.kind(index) == Kind::Standby { Ok(()) } else { Err(Unelectable::PriorityZero) };
            let has_failed = self.merits[index].failed_in > self.merits[candidate].failed_in;
            let stake =
                Stake { member: MemberId(index as u8), position: wal.replayed(), electable, has_failed };
            self.history.conceded_bytes(bid, &stake).is_some()
        };
        if self.reachable().all(accepts) { Ok(true) } else { Err("a voter refuses the candidate") }
    }

    /// Lets each candidate begin. Returns the number of these elections that have a winner.
    fn check(&self) -> Result<usize, String> {
        let is_provable = self.is_provable();
        self.candidates().try_fold(0, |won, first| match self.clone().play(first) {
            Ok(false) if is_provable => Err(format!("no member wins if {first} begins: {self:?}")),
            Ok(has_winner) => Ok(won + usize::from(has_winner)),
            Err(why) => Err(format!("{why} if {first} begins: {self:?}")),
        })
    }
}

/// Returns every assignment of copies to the members, if `A` had written up to `written`.
fn assignments(members: usize, written: Position, places: &[Position]) -> Vec<Vec<Wal>> {
    let mut primaries = Wal::variants(written);
    // The primary's log need not notice that its data was restored.
    primaries.push(Wal { end: previous(written), ..primaries[0] });
    let others: Vec<Wal> = places.iter().flat_map(|end| Wal::variants(*end)).collect();
    (1..members).fold(primaries.into_iter().map(|wal| vec![wal]).collect(), |all: Vec<Vec<Wal>>, _| {
        let longer = all.iter().flat_map(|wals| others.iter().map(|wal| [&wals[..], &[*wal]].concat()));
        longer
            .filter(|wals| members < 4 || wals.iter().filter(|wal| wal.is_impaired()).count() <= 2)
            .collect()
    })
}

/// Checks all cases with this many members, and returns the number of elections that have a winner.
fn enumerate(
    members: usize,
    rules: &[Option<SyncRule>],
    kinds: &[Kind],
    merits: &[[Merit; 4]],
) -> Result<usize, String> {
    let mut won = 0;
    // `A` was the first primary, was promoted once, or has skipped two timelines and failed in its promotion.
    let pasts = [
        (&[A][..], 1, None, at(1, 3)),
        (&[B, A], 2, Some(at(1, 2)), at(2, 4)),
        (&[B, B, C], 4, Some(at(1, 3)), at(1, 3)),
    ];
    for (primaries, term, floor, written) in pasts {
        let winners = winners(primaries);
        let places: Vec<Position> =
            PLACES.iter().filter(|it| it.0 as usize <= winners.len()).map(|it| at(it.0, it.1)).collect();
        let is_possible = |rule: &&Option<SyncRule>| {
            if **rule == Some(SyncRule::Blocked) { floor.is_some() } else { term < 4 }
        };
        for rule in rules.iter().filter(is_possible) {
            let state = rule.clone().map(|rule| SyncState { floor, ..state(term, 1, A, rule) });
            let history = History { winners: &winners, state: state.as_ref() };
            for wals in assignments(members, written, &places) {
                let mut case = Case { history, wals, last: Kind::Standby, merits: merits[0] };
                let primary = case.wals[0];
                if primary.is_trusted && primary.end < written && !case.exposes_primary() {
                    continue;
                }
                // A WAL store exists only with quorum commit, and reports only the records that it has verified.
                let may_store = state.is_some() && case.wals[members - 1].damaged.is_none();
                for last in kinds.iter().filter(|kind| **kind != Kind::Store || may_store) {
                    for merits in merits {
                        (case.last, case.merits) = (*last, *merits);
                        won += case.check()?;
                    }
                }
            }
        }
    }
    Ok(won)
}

/// Returns equal merits, and merits that put a member last or first.
fn merits() -> [[Merit; 4]; 3] {
    let mut all = [[Merit::default(); 4]; 3];
    all[1][0].failed_in = Term(1);
    all[2][1].preference.location_rank = 1;
    all
}

fn three_members() -> Result<usize, String> {
    let rules = [
        Some(SyncRule::Blocked),
        Some(any(1, &[B, C])),
        Some(any(2, &[B, C])),
        Some(any(1, &[B])),
        Some(ALONE),
        None,
    ];
    enumerate(3, &rules, &[Kind::Standby, Kind::PriorityZero, Kind::Store], &merits())
}

#[test]
fn every_election_among_three_members_is_safe_and_proceeds() {
    let won = three_members().unwrap();
    assert!(won > 100_000, "only {won} elections had a winner");
}

#[test]
fn every_election_among_four_members_with_two_impaired_copies_is_safe_and_proceeds() {
    let rules = [Some(any(1, &[B, C, D])), Some(any(2, &[B, C, D]))];
    let won = enumerate(4, &rules, &[Kind::Standby, Kind::Store], &merits()[1..2]).unwrap();
    assert!(won > 50_000, "only {won} elections had a winner");
}

#[test]
fn the_enumeration_finds_planted_bugs() {
    use pgfo_core::{Plant, Planting};
    for plant in [Plant::OnePositionTooFew, Plant::PrimaryNeverBehind, Plant::FloorIgnored] {
        let _planting = Planting::of(Some(plant));
        assert!(three_members().is_err(), "{plant:?}");
    }
}

#[test]
fn the_relation_agrees_with_the_records() {
    let winners = winners(&[A, B, C]);
    let history = History { winners: &winners, state: None };
    for (one, other) in PLACES.iter().flat_map(|a| PLACES.map(|b| (at(a.0, a.1), at(b.0, b.1)))) {
        let expected = match (contains(records(one), records(other)), contains(records(other), records(one)))
        {
            (true, true) => Relation::Same,
            (true, false) => Relation::Contains,
            (false, true) => Relation::Behind,
            (false, false) => Relation::Forked,
        };
        assert_eq!(history.relation(one, other), expected, "{one:?} and {other:?}");
    }
    assert_eq!(History { winners: &winners[2..], ..history }.relation(at(3, 4), at(1, 1)), Relation::Unknown);
}

#[test]
fn each_preference_outweighs_all_later_ones() {
    type Handicap = fn(&mut WalCopy);
    let replay = ReplayState { timeline: None, replayed: Lsn(2), backlog_bytes: 0, is_late: false };
    let list: [(Criterion, Handicap); 12] = [
        (Criterion::Serves, |it| (it.merit.failed_as_successor, it.merit.failed_in) = (true, Term(2))),
        (Criterion::SoundData, |it| it.merit.data = DataVerdict::Differs),
        (Criterion::CheckedData, |it| it.merit.data = it.merit.data.max(DataVerdict::Unchecked)),
        (Criterion::Serves, |it| it.merit.failed_in = Term(1)),
        (Criterion::Stays, |it| it.merit.is_in_maintenance = true),
        (Criterion::Reachable, |it| it.merit.is_hard_to_reach = true),
        (Criterion::Location, |it| it.merit.preference.location_rank = 0),
        (Criterion::LogicalSlots, |it| it.merit.missing_slots = 1),
        (Criterion::Replay, |it| {
            it.merit.replay = it.merit.replay.map(|it| ReplayState { replayed: Lsn(1), is_late: true, ..it })
        }),
        (Criterion::NeededWal, |it| it.position = Some(at(1, 4))),
        (Criterion::Priority, |it| it.merit.preference.priority = 1),
        (Criterion::OtherWal, |it| it.position = it.position.min(Some(at(1, 5)))),
    ];
    // `D` is the only synchronous standby, so no WAL after position 5 was acknowledged.
    let (winners, state) = (winners(&[A]), state(1, 1, A, any(1, &[D])));
    let history = History { winners: &winners, state: Some(&state) };
    let evidence =
        Evidence::new(history, vec![WalCopy { member: D, bound: Some(at(1, 5)), ..WalCopy::default() }]);
    let merit =
        Merit { preference: pgfo_events::Preference::new(100, 1), replay: Some(replay), ..Merit::default() };
    for (index, (criterion, handicap)) in list.iter().enumerate() {
        let [mut worse, mut better] =
            [B, C].map(|member| WalCopy { member, position: Some(at(1, 6)), merit, ..WalCopy::default() });
        handicap(&mut worse);
        list[index + 1..].iter().for_each(|(_, later)| later(&mut better));
        assert_eq!(
            (evidence.advantage(&better, &worse), evidence.advantage(&worse, &better)),
            (Some(*criterion), None)
        );
    }
}
