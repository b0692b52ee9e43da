//! The events of quorum commit (Q1 to Q9). These types are part of the log's format, so new variants must be added at the end.

use super::extension::Field;
use super::facts::{Announcement, ElectedTimeline, Lineage, Position, TimelineMark};
use super::ids::{Lsn, MemberId, Term, Timeline};
use super::sync_policy::SyncPolicy;
use crate::planted::{Plant, planted};
use crate::prelude::*;
use alloc::sync::Arc;
use pgfo_replay::{Nanos, WallNanos};
use serde::{Deserialize, Serialize};

/// The confirmations that a commit waits for. Each variant corresponds to a value of `synchronous_standby_names`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SyncRule {
    /// The setting belongs to the operator, and pgfo promises nothing.
    Unmanaged,
    /// The setting names a standby that does not exist, so no commit is acknowledged. Every standby has this setting (Q2).
    Blocked,
    /// `ANY count (standbys)`. The standbys are sorted. The setting is empty if `count` is 0, and `standbys` is then empty too.
    /// With fewer standbys than `count`, no commit is acknowledged (Q10).
    Any { count: u8, standbys: Vec<MemberId> },
}

impl SyncRule {
    /// The rule under which the primary acknowledges commits without any standby.
    pub const ALONE: Self = Self::Any { count: 0, standbys: Vec::new() };

    /// Creates a rule in its normal form.
    pub fn any(count: u8, mut standbys: Vec<MemberId>) -> Self {
        standbys.sort_unstable();
        standbys.dedup();
        if count == 0 { Self::ALONE } else { Self::Any { count, standbys } }
    }

    /// Returns the number of standbys that have confirmed each acknowledged commit.
    pub const fn count(&self) -> u8 {
        match self {
            Self::Any { count, .. } => *count,
            Self::Unmanaged | Self::Blocked => 0,
        }
    }

    pub fn standbys(&self) -> &[MemberId] {
        match self {
            Self::Any { standbys, .. } => standbys,
            Self::Unmanaged | Self::Blocked => &[],
        }
    }

    /// Q10: returns whether the rule names too few standbys for any commit to be acknowledged.
    pub fn lacks_standbys(&self) -> bool {
        self.standbys().len() < usize::from(self.count())
    }

    /// Returns whether every commit that PostgreSQL acknowledges with `setting` also satisfies this rule.
    pub fn covers(&self, setting: &Self) -> bool {
        match (self, setting) {
            (Self::Unmanaged | Self::Any { count: 0, .. }, _) | (_, Self::Blocked) => true,
            (Self::Blocked, _) | (_, Self::Unmanaged) => false,
            (Self::Any { count, standbys }, Self::Any { count: waits_for, standbys: named }) => {
                let outside = named.iter().filter(|member| !standbys.contains(member)).count();
                usize::from(*waits_for) >= usize::from(*count) + outside
            }
        }
    }

    /// Q4: returns a rule that covers both this rule and `setting`.
    #[must_use]
    pub fn widened_for(&self, setting: &Self) -> Self {
        match self {
            Self::Blocked => setting.clone(),
            _ => Self::any(self.count().min(setting.count()), [self.standbys(), setting.standbys()].concat()),
        }
    }
}

/// Orders the synchronous states. Only the winner of a term creates states in that term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SyncVersion {
    pub term: Term,
    pub number: u64,
}

/// The synchronous state says where the acknowledged commits are (Q1). Each of them lies before `floor`, or is flushed on
/// `primary` and on the standbys that `rule` requires.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SyncState {
    pub version: SyncVersion,
    /// The member that recorded this state. It has every acknowledged commit.
    pub primary: MemberId,
    /// The policy in force. It is asynchronous exactly if `rule` is [`SyncRule::Unmanaged`].
    pub policy: SyncPolicy,
    pub rule: SyncRule,
    /// The position at which `primary` was promoted. Every later candidate needs at least this position.
    pub floor: Option<Position>,
    /// The highest number of confirmations that commits have had. A strict policy never goes below it (Q7).
    pub reached: u8,
    /// Every election after this term was proven. The promotion of `primary` may still have missed the floor.
    pub lossless_since: Term,
}

impl SyncState {
    /// Q3: returns whether a candidate at `own` has every acknowledged commit. `covered` says whether a member is known to have no
    /// acknowledged commit after `own`. The standbys that remain are too few to have confirmed a commit by themselves.
    pub fn is_satisfied(&self, own: Option<Position>, covered: impl Fn(MemberId) -> bool) -> bool {
        let has_floor = own >= self.floor || planted(Plant::FloorIgnored);
        let SyncRule::Any { count, standbys } = &self.rule else { return has_floor };
        let unknown = standbys.iter().filter(|member| !covered(**member)).count();
        let spared = usize::from(*count > 0 && planted(Plant::OnePositionTooFew));
        has_floor && (covered(self.primary) || unknown < usize::from(*count) + spared)
    }

    /// Returns the floor if a timeline that forked at `fork` lacks WAL before it. A proof is about received WAL, and PostgreSQL
    /// starts the new timeline where its replay ended.
    pub fn floor_after(&self, (parent, fork): (Lineage, Lsn)) -> Option<Lsn> {
        self.floor.filter(|floor| floor.lineage == parent && fork < floor.lsn).map(|floor| floor.lsn)
    }

    /// Returns the position with which `winner` proved its election, if it was promoted before that position.
    pub fn floor_missed_by(&self, winner: &Announcement) -> Option<Lsn> {
        let is_own = self.primary == winner.primary && winner.term <= self.version.term;
        self.floor_after(winner.fork().filter(|_| is_own)?)
    }

    /// Returns the members that may have an acknowledged commit alone, if the members in `covered` do not suffice.
    pub fn needed(&self, covered: impl Fn(MemberId) -> bool) -> Vec<MemberId> {
        let holders = core::iter::once(self.primary).chain(self.rule.standbys().iter().copied());
        holders.filter(|member| !covered(*member)).collect()
    }
}

/// Why a member cannot confirm commits, or why its position proves nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SyncObstacle {
    /// The member is a witness that keeps no WAL.
    KeepsNoWal,
    /// The member has the tag `nosync`.
    OptedOut,
    /// Its PostgreSQL runs with `fsync = off`.
    FsyncOff,
    /// Its PostgreSQL has a `recovery_min_apply_delay`.
    Delayed,
    /// Its configured upstream is a standby that it can stream from.
    Cascades,
    /// Its data is not on the primary's timeline history.
    Diverged,
    /// Its WAL store cannot take more WAL (Q9).
    StoreFails,
    /// Its data may have lost WAL that it confirmed, and has not caught up with the primary since (Q5).
    MayHaveGoneBack,
}

impl SyncObstacle {
    /// The variants in the order of their numbers in a heartbeat.
    const ALL: [Self; 8] = [
        Self::KeepsNoWal,
        Self::OptedOut,
        Self::FsyncOff,
        Self::Delayed,
        Self::Cascades,
        Self::Diverged,
        Self::StoreFails,
        Self::MayHaveGoneBack,
    ];
}

/// What a member reports about quorum commit in its heartbeats. It has its default value in a cluster that never used it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SyncStanding {
    /// The newest synchronous state that the member has flushed.
    pub version: SyncVersion,
    /// The policy in the member's own settings.
    pub policy: SyncPolicy,
    pub obstacle: Option<SyncObstacle>,
    /// The setting that was verified to be in effect on the member's PostgreSQL.
    pub applied: Option<SyncRule>,
    /// On the primary, the members that stream from it and keep up.
    pub confirming: Vec<MemberId>,
    /// On the primary, the number of sessions that wait for a confirmation.
    pub waiting: u32,
    /// On a witness, the first and the last position in its WAL store.
    pub stored: Option<(Lsn, Lsn)>,
}

/// An order to check the local PostgreSQL instance, after changing its setting if `change` is set.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SyncOrder {
    /// The report repeats this number.
    pub number: u64,
    pub change: Option<SyncRule>,
    /// Whether to write a WAL record first. On an idle primary, only new WAL reveals a standby that no longer confirms.
    pub writes_wal: bool,
}

/// The WAL senders that run under the name of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SyncSender {
    pub member: MemberId,
    /// The position that the receiver has confirmed as flushed, or as replayed while commits wait for its replay.
    pub flushed: Lsn,
    /// Whether its confirmations may be false: another receiver uses the name, or it has confirmed WAL that the primary lacks.
    pub is_ambiguous: bool,
}

/// The state of the local PostgreSQL instance after a [`SyncOrder`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SyncReport {
    /// The start time of the postmaster, in microseconds since 1970.
    pub postmaster_started: i64,
    pub in_recovery: bool,
    /// The current setting. A value that pgfo did not write is [`SyncRule::Unmanaged`].
    pub setting: SyncRule,
    /// Whether the order changed the setting, and the checkpointer and the WAL senders were seen to use the new value (Q4).
    pub verified: bool,
    /// On a primary, the end of the flushed WAL. It is read after the verification.
    pub wal_end: Lsn,
    pub senders: Vec<SyncSender>,
    /// The number of sessions that wait for a confirmation.
    pub waiting: u32,
    pub fsync: bool,
    /// Whether `recovery_min_apply_delay` is set.
    pub delayed: bool,
}

/// The state of a witness's WAL store (Q9).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WalStoreReport {
    /// The first position from which the store has all WAL, and the end of its last complete record. `None` if it is empty.
    pub range: Option<(Lsn, Position)>,
    /// Set if the store has stopped receiving for the election of this term, and `range` was read afterwards.
    pub stopped_for: Option<Term>,
    /// Why the store takes no more WAL, such as a full disk or its size limit. An unreachable primary is no such reason.
    pub failure: Option<String>,
}

/// An observation that concerns quorum commit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SyncObservation {
    /// An order ended, with a report or with the reason why there is none.
    Checked { number: u64, outcome: Result<Arc<SyncReport>, String> },
    /// The WAL store was started or stopped, or has changed. Progress is recorded at most once per heartbeat.
    WalStoreChanged(Arc<WalStoreReport>),
}

/// A message that concerns quorum commit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SyncMessage {
    /// The winner of a term asks the recipient to accept this state (Q2).
    Proposed { state: Arc<SyncState>, roster_number: u32 },
    /// The sender has flushed this state, and had not voted in a later term.
    Accepted(SyncVersion),
    /// A state that the recipient has missed.
    Shared(Arc<SyncState>),
    /// The sender has frozen, and has no acknowledged commit after `position`. `None` proves nothing (Q3).
    PositionReported { term: Term, nonce: u64, position: Option<Position> },
}

/// The evidence that a candidate has every acknowledged commit (Q3).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SyncProof {
    pub term: Term,
    pub state: Arc<SyncState>,
    /// The candidate's frozen position.
    pub own: Position,
    /// The positions that the members reported, including the candidate's.
    pub positions: Vec<(MemberId, Position)>,
}

/// A decision that concerns quorum commit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SyncDecision {
    /// This member records a state, or repeats it, and asks all voters to accept it (Q2).
    Proposed {
        state: Arc<SyncState>,
        roster_number: u32,
    },
    /// This member has learned of a newer state.
    Adopted(Arc<SyncState>),
    Accepted {
        to: MemberId,
        version: SyncVersion,
    },
    Shared {
        to: MemberId,
        state: Arc<SyncState>,
    },
    Ordered(SyncOrder),
    PositionReported {
        to: MemberId,
        term: Term,
        nonce: u64,
        position: Option<Position>,
    },
    /// This candidate has every acknowledged commit, and requests votes next.
    Proven(Arc<SyncProof>),
    /// Commits are not to depend on this member for this long, because work is planned on it. A length of 0 ends that (Q7).
    Excluded {
        member: MemberId,
        lasts: Nanos,
    },
    /// The WAL store receives from this winner from now on (Q9).
    ReceivingOrdered(Announcement),
    /// Quorum commit is off, so the WAL store stops receiving and removes its WAL.
    DiscardOrdered,
}

/// Implements [`Field`] for a struct, as the sequence of its fields.
macro_rules! struct_field {
    ($name:ident { $($field:tt),* }) => {
        impl Field for $name {
            fn put(&self, out: &mut Vec<u64>) {
                $(self.$field.put(out);)*
            }

            fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
                Some(Self { $($field: Field::take(numbers)?),* })
            }
        }
    };
}

struct_field!(MemberId { 0 });
struct_field!(Term { 0 });
struct_field!(Lsn { 0 });
struct_field!(Nanos { 0 });
struct_field!(Timeline { 0 });
struct_field!(Lineage { opened, timeline });
struct_field!(Position { lineage, lsn });
struct_field!(WallNanos { 0 });
struct_field!(TimelineMark { timeline, begin, checksum });
struct_field!(ElectedTimeline { mark, fork, elected_until });
struct_field!(SyncVersion { term, number });
struct_field!(SyncStanding { version, policy, obstacle, applied, confirming, waiting, stored });

impl<A: Field, B: Field> Field for (A, B) {
    fn put(&self, out: &mut Vec<u64>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        Some((Field::take(numbers)?, Field::take(numbers)?))
    }
}

impl Field for SyncObstacle {
    fn put(&self, out: &mut Vec<u64>) {
        out.push(*self as u64);
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        Self::ALL.get(usize::try_from(numbers.next()?).ok()?).copied()
    }
}

impl Field for SyncRule {
    fn put(&self, out: &mut Vec<u64>) {
        match self {
            Self::Unmanaged => out.push(0),
            Self::Blocked => out.push(1),
            Self::Any { count, standbys } => {
                out.push(2);
                count.put(out);
                standbys.put(out);
            }
        }
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        match numbers.next()? {
            0 => Some(Self::Unmanaged),
            1 => Some(Self::Blocked),
            2 => Some(Self::Any { count: Field::take(numbers)?, standbys: Field::take(numbers)? }),
            _ => None,
        }
    }
}
