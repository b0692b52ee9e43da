//! Passes the records of the event log to the requests that await an outcome, and to the publisher of the role. It costs nothing
//! while neither listens.

use pgfo_events::{
    Decision, Event, MemberId, Message, NoElection, Observation, Record, RequestAnswer, RequestId,
};
use std::cell::RefCell;
use std::rc::Rc;
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;

/// How many answers are queued. Each request has one answer for each time that it was sent.
const ANSWERS_MAX: usize = 32;

/// An answer to a request of this member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Answered {
    pub(super) id: RequestId,
    pub(super) by: MemberId,
    pub(super) answer: RequestAnswer,
}

/// This member's latest elections, all of which ended because it may lack an acknowledged commit (Q3).
#[derive(Debug)]
pub(super) struct Unproven {
    pub(super) first: Instant,
    pub(super) last: Instant,
    /// The members whose WAL the last election needed.
    pub(super) needed: Vec<MemberId>,
}

#[derive(Clone)]
pub(crate) struct RequestFeed {
    /// Changes with each record.
    pub(crate) records: watch::Sender<()>,
    pub(super) answers: broadcast::Sender<Answered>,
    pub(super) unproven: Rc<RefCell<Option<Unproven>>>,
}

impl RequestFeed {
    pub(crate) fn new() -> Self {
        Self {
            records: watch::Sender::new(()),
            answers: broadcast::Sender::new(ANSWERS_MAX),
            unproven: Rc::default(),
        }
    }

    /// Processes a record from the event log of the member `me`.
    pub(crate) fn see(&self, record: &Record, me: MemberId) {
        if let Event::Decided(decision) = &record.event {
            self.see_election(decision);
        }
        if self.records.is_closed() {
            return;
        }
        self.records.send_replace(());
        let answered = match &record.event {
            Event::Decided(Decision::RequestAnswered { id, origin, answer }) if *origin == me => {
                Answered { id: *id, by: me, answer: *answer }
            }
            Event::Observed(Observation::MessageReceived {
                from,
                message: Message::RequestAnswered { id, answer },
                ..
            }) => Answered { id: *id, by: *from, answer: *answer },
            _ => return,
        };
        // The last request may just have ended.
        let _unawaited = self.answers.send(answered);
    }

    fn see_election(&self, decision: &Decision) {
        let mut unproven = self.unproven.borrow_mut();
        *unproven = match decision {
            Decision::ElectionAbandoned { term: Some(_), why: NoElection::MayLackCommits { needed } } => {
                let last = Instant::now();
                let first = unproven.as_ref().map_or(last, |earlier| earlier.first);
                Some(Unproven { first, last, needed: needed.clone() })
            }
            // In the pre-vote, a needed member is unreachable. It may report a position when it is back.
            Decision::ElectionAbandoned { why: NoElection::MayLackCommits { .. }, .. }
            | Decision::ElectionWon { .. }
            | Decision::AnnouncementAdopted(_) => None,
            _ => return,
        };
    }
}
