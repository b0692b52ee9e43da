//! What the log says about the local data, and every way in which that changes (E3, E16, Q5, R3).

use crate::{BootNanos, Plant, Shape, planted};
use pgfo_events::prelude::*;
use pgfo_events::{ElectedTimeline, HistoryFork, Lineage, Lsn, Position, Term, Timeline, TimelineMark};
use serde::{Deserialize, Serialize};

/// A member remembers this many of the timelines that it has opened.
const OPENED_MAX: usize = 8;

/// What the log says about the local data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct DataState {
    /// The timeline history on which the data was last confirmed.
    pub(super) lineage: Option<Lineage>,
    /// The data was seen to have diverged from the announced history, whatever its timeline number.
    pub(super) strayed: bool,
    /// Why the data belongs to another history, as a comparison with the primary's WAL found.
    pub(super) foreign_history: Option<String>,
    /// The term of a promotion that may have taken effect. During a promotion, it is the term of that one.
    pub(super) promotion_ordered: Option<Term>,
    /// The last term in which this member proved that it has every acknowledged commit, and its position then.
    pub(super) proven: Option<(Term, Position)>,
    /// A position that the data is known to have had on disk.
    pub(super) high_water: Option<Position>,
    /// Set while the data may lack WAL that it has confirmed.
    pub(super) gone_back: Option<GoneBack>,
    /// The replay position at which the primary no longer had the WAL for this standby.
    pub(super) removed_after: Option<Lsn>,
    pub(super) unannounced: Option<Unannounced>,
    pub(super) written: Option<Written>,
    pub(super) stream: Option<Stream>,
    pub(super) rewind: Option<Rewind>,
    /// Whether a rejoin may have moved the data from `lineage` to another history, whose timeline may have the same ID.
    pub(super) rewound: bool,
    /// The timeline on which the data was last read.
    pub(super) mark: Option<TimelineMark>,
    /// A standby may have followed these promotions, so they are remembered after the local data was replaced.
    pub(super) opened_timelines: Vec<ElectedTimeline>,
}

/// The promotions since the data was last on an announced timeline, except those that certainly did not happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Unannounced {
    pub(super) first: Term,
    pub(super) count: u32,
    /// The start time of the postmaster that the last order named.
    pub(super) postmaster: i64,
    /// The position with which the first of them was won, and which replay had reached before it.
    pub(super) claimed: Option<Lsn>,
    /// What the history file said when it was last read.
    pub(super) read: Option<HistoryFork>,
    /// Whether one of them has reported a fork before its winning position (E18).
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(super) is_short: bool,
}

/// An automatic rewind after which the data was not yet seen on an announced timeline (R4).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Rewind {
    /// The timeline of its first source. It may have continued with any later primary.
    pub(super) onto: Lineage,
    pub(super) is_running: bool,
}

/// The last standby that was seen streaming a winner's WAL. While it stays in recovery, it writes no WAL of its own (R4).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Stream {
    /// The start time of its postmaster, unless that may have been started on data that was promoted by hand.
    pub(super) postmaster: Option<i64>,
    pub(super) timeline: Timeline,
}

/// The WAL that this member wrote as the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Written {
    /// The last position that was seen to be flushed. It may lie within a record.
    pub(super) flushed: Position,
    /// Whether commits waited for a standby then. During a pause, the synchronous state does not show that.
    pub(super) is_replicated: bool,
    /// Whether the host has rebooted since, so that only some of the later pages may have reached the disk.
    pub(super) may_be_torn: bool,
}

/// The progress of data that may have gone back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct GoneBack {
    pub(super) since: BootNanos,
    /// The primary's position at a later time. The data counts again once it has reached this position.
    pub(super) until: Option<Position>,
}

/// A change of what is known about the local data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transition {
    /// The standby was seen on this announced history.
    Confirmed(Lineage),
    /// This member was announced as the primary, so its data is the cluster's data.
    Announced(Lineage),
    /// The data has left the announced history in a way that no election explains.
    Strayed,
    /// A promotion has forked before the position with which its term was won.
    ForkedShort,
    /// A comparison with the primary found another history.
    FoundForeign { why: String },
    /// A rewind or a base backup has replaced the data. Its history is learned again, as with a new log.
    Replaced,
    /// The standby streams this timeline from a winner, which may not have announced it yet.
    Streamed { postmaster: Option<i64>, timeline: Timeline },
    /// A rewind may copy the WAL of this timeline from now on.
    RewindBegun { onto: Lineage },
    /// A rejoin has begun to copy a history that does not contain the confirmed timeline.
    Rewound,
    /// The rewind has completed, failed or lost its daemon.
    RewindEnded,
    /// The primary has removed the WAL after this position.
    WalRemoved { after: Lsn },
    /// The history up to this position has every acknowledged commit.
    Proven { term: Term, at: Position },
    /// PostgreSQL may open a timeline from now on.
    PromotionOrdered { term: Term, claimed: Option<Lsn>, postmaster: i64 },
    /// The same in a log of release 0.4.0 or earlier, which remembers only the last order.
    LastOrderReplaced { term: Term },
    /// Such a log does not show what the data has written, streamed or copied in a rewind.
    Untracked,
    /// The history file shows where the data left its confirmed timeline.
    ForkRead(HistoryFork),
    /// The WAL shows which timeline the data is on.
    MarkRead(TimelineMark),
    /// A promotion of this member has opened this timeline, and its tenure has ended.
    Opened(ElectedTimeline),
    /// A synchronous state is in force that makes the data up to this position the cluster's data.
    Elected(Position),
    /// The promotion of this term certainly did not happen.
    PromotionUndone { term: Term },
    /// This primary has flushed its WAL up to here.
    Flushed { at: Position, is_replicated: bool },
    /// A session has shown the exact start time of a postmaster (E21).
    PostmasterRenamed { from: i64, to: i64 },
    /// The host has lost whatever was not flushed.
    Rebooted,
    /// The data has this position after any restart.
    Durable(Position),
    /// The whole WAL was seen to end here. It is `None` for an empty WAL store.
    EndSeen { end: Option<Position>, durable: Option<Position>, now: BootNanos },
    /// The data may have lost WAL that it has confirmed.
    Doubted { now: BootNanos },
    /// A probe that began after the doubt found the primary at this position.
    TargetFound(Position),
}

impl DataState {
    pub fn apply(&mut self, transition: Transition) {
        match transition {
            Transition::Confirmed(lineage) => {
                (self.lineage, self.strayed, self.promotion_ordered) = (Some(lineage), false, None);
                (self.unannounced, self.rewind, self.rewound) = (None, None, false);
            }
            Transition::Announced(lineage) => {
                (self.lineage, self.strayed, self.unannounced) = (Some(lineage), false, None);
                (self.foreign_history, self.gone_back, self.rewind) = (None, None, None);
                self.rewound = false;
            }
            Transition::Strayed => self.strayed = true,
            Transition::ForkedShort => {
                self.strayed = true;
                self.unannounced = self.unannounced.map(|own| Unannounced { is_short: true, ..own });
            }
            Transition::FoundForeign { why } => self.foreign_history = Some(why),
            Transition::Replaced => {
                (self.lineage, self.strayed, self.promotion_ordered) = (None, false, None);
                (self.foreign_history, self.unannounced, self.mark) = (None, None, None);
                self.rewound = false;
            }
            Transition::Rewound => self.rewound = true,
            Transition::RewindBegun { onto } => {
                self.rewind.get_or_insert(Rewind { onto, is_running: true }).is_running = true
            }
            Transition::Streamed { postmaster, timeline } => {
                self.stream = Some(Stream { postmaster, timeline })
            }
            Transition::RewindEnded => self.rewind = self.rewind.map(|it| Rewind { is_running: false, ..it }),
            Transition::WalRemoved { after } => self.removed_after = Some(after),
            Transition::Proven { term, at } => self.proven = Some((term, at)),
            Transition::PromotionOrdered { term, claimed, postmaster } => {
                self.order_promotion(term, claimed, postmaster)
            }
            Transition::LastOrderReplaced { term } => self.promotion_ordered = Some(term),
            Transition::Untracked => (self.written, self.stream, self.rewind) = (None, None, None),
            Transition::ForkRead(fork) => {
                if let Some(own) = &mut self.unannounced
                    && self.lineage == Some(fork.left.lineage)
                {
                    own.read = Some(fork);
                }
            }
            // A later election does not extend the lease on that timeline.
            Transition::Opened(opened) if self.opened_timelines.iter().any(|it| it.mark == opened.mark) => {}
            Transition::Opened(opened) => {
                self.opened_timelines.insert(0, opened);
                self.opened_timelines.truncate(OPENED_MAX);
            }
            Transition::MarkRead(mark) => self.mark = Some(mark),
            Transition::Elected(at) => (self.gone_back, self.high_water) = (None, Some(at)),
            Transition::PromotionUndone { term } => self.undo_promotion(term),
            Transition::Flushed { at, is_replicated } => {
                self.written = Some(Written { flushed: at, is_replicated, may_be_torn: false })
            }
            Transition::PostmasterRenamed { from, to } => {
                let promoted = self.unannounced.as_mut().map(|it| &mut it.postmaster);
                let streaming = self.stream.as_mut().and_then(|it| it.postmaster.as_mut());
                promoted
                    .into_iter()
                    .chain(streaming)
                    .filter(|name| **name == from)
                    .for_each(|name| *name = to);
            }
            Transition::Rebooted => self.written = self.written.map(|it| Written { may_be_torn: true, ..it }),
            Transition::Durable(at) => self.high_water = self.high_water.max(Some(at)),
            Transition::EndSeen { end, now, .. } if end < self.high_water => {
                self.apply(Transition::Doubted { now })
            }
            Transition::EndSeen { end, durable, .. } => {
                self.high_water = self.high_water.max(durable);
                self.gone_back.take_if(|gone| gone.until.is_some() && end >= gone.until);
            }
            Transition::Doubted { now } => {
                (self.gone_back, self.high_water) = (Some(GoneBack { since: now, until: None }), None);
            }
            Transition::TargetFound(at) => {
                if let Some(gone) = &mut self.gone_back {
                    gone.until = Some(at);
                }
            }
        }
    }

    fn order_promotion(&mut self, term: Term, claimed: Option<Lsn>, postmaster: i64) {
        let is_new = self.promotion_ordered.replace(term) != Some(term);
        match &mut self.unannounced {
            Some(own) => {
                (own.count, own.postmaster) = (own.count.saturating_add(u32::from(is_new)), postmaster)
            }
            None => {
                self.unannounced = Some(Unannounced {
                    first: term,
                    count: 1,
                    postmaster,
                    claimed,
                    read: None,
                    is_short: false,
                })
            }
        }
    }

    /// The failure of one promotion says nothing about the earlier ones.
    fn undo_promotion(&mut self, term: Term) {
        if self.promotion_ordered != Some(term) {
            return;
        }
        self.unannounced = match self.unannounced {
            Some(own) if own.count > 1 && !planted(Plant::FailedPromotionErasesEarlier) => {
                Some(Unannounced { count: own.count - 1, ..own })
            }
            _ => None,
        };
        self.promotion_ordered = self.unannounced.map(|own| own.first);
    }

    /// Adds the state to the model checker's shape.
    pub(crate) fn project(&self, s: &mut Shape<'_>) {
        s.put("lineage", (self.lineage, self.strayed || self.rewound || self.foreign_history.is_some()));
        s.put("promotion_ordered", (self.promotion_ordered, self.unannounced));
        s.put("sync_evidence", (self.proven, self.high_water, self.gone_back.map(|gone| gone.until)));
    }
}
