//! The PeerLink actor, which converts the link's events into observations.

pub(crate) mod orders;
pub(crate) mod removed;

use crate::support::observer::Observer;
use pgfo_core::MemberView;
use pgfo_events::{BootId, Incarnation, MemberId, Message, Observation, ProcessIdentity};
use pgfo_peer::{CallFrame, DisconnectReason, Hello, PeerEvent, Refusal, RefusedReason};
use pgfo_replay::Seq;
use serde::{Deserialize, Serialize};
use slog::{Logger, info, warn};
use std::sync::Arc;
use tokio::sync::{Notify, mpsc, watch};

/// A message together with the number of the sender's record that sent it. The number allows several event logs to be ordered
/// causally.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The last record of the batch that sent it.
    pub sent_by: Seq,
    pub message: Message,
}

/// Converts a handshake into the process identity that decisions use.
fn identity(hello: &Hello) -> ProcessIdentity {
    ProcessIdentity {
        incarnation: Incarnation(hello.incarnation.0),
        boot_id: BootId(hello.boot.0),
        nonce: hello.process.0,
    }
}

/// Reports the connections and messages of peers for as long as the link runs. The frames of calls go to `on_call`.
/// `check_now` is notified when a peer's PostgreSQL has restarted or reloaded, since it may no longer be where it was.
pub async fn listen_to_peers(
    mut events: mpsc::Receiver<PeerEvent<Envelope>>,
    observer: Observer,
    logger: Logger,
    view: watch::Receiver<MemberView>,
    check_now: Arc<Notify>,
    on_connection: impl Fn(MemberId),
    on_call: impl Fn(MemberId, CallFrame),
) {
    let name = |m: MemberId| view.borrow().settings.name(m).to_owned();
    while let Some(event) = events.recv().await {
        match event {
            PeerEvent::Connected { member, hello } => {
                observer
                    .report(Observation::PeerCapabilities {
                        member,
                        capabilities: hello.extensions.capabilities,
                    })
                    .await;
                observer.report(Observation::PeerConnected { member, process: identity(&hello) }).await;
                on_connection(member);
            }
            PeerEvent::Disconnected { member, why } => {
                if let DisconnectReason::Frame(_) = why {
                    warn!(logger, "closed the connection to a peer that sent an invalid message; it may run a different pgfo release";
                        "peer" => name(member), "why" => %why);
                } else {
                    info!(logger, "lost the connection to a peer"; "peer" => name(member), "why" => %why);
                }
                observer.report(Observation::PeerDisconnected { member, refused: false }).await;
            }
            PeerEvent::Received { member, message } => {
                let Envelope { sent_by, message } = message;
                let admitted = removed::admitted(&view.borrow(), member, message);
                if let Some(message) =
                    admitted.filter(|it| orders::admits(&view.borrow(), member, it, &logger))
                {
                    if let Message::ReadinessChecked(new) = &message
                        && new.loaded != 0
                        && view.borrow().readiness_of(member).is_none_or(|old| old.loaded != new.loaded)
                    {
                        check_now.notify_one();
                    }
                    observer.report(Observation::MessageReceived { from: member, sent_by, message }).await;
                }
            }
            PeerEvent::Call { member, frame } => on_call(member, frame),
            PeerEvent::Refused { remote, reason, suppressed } => {
                warn!(logger, "a connection was refused"; "remote" => %remote, "why" => %reason,
                    "untold" => suppressed);
                if let RefusedReason::ByPeer(Refusal::Duplicate { address, .. }) = reason {
                    observer.report(Observation::RefusedAsDuplicate { original: address }).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_events::Term;
    use pgfo_events::{Event, Record, Roster};
    use pgfo_log::{Durability, EventLog, LogOptions};
    use pgfo_peer::frame::{self, FRAME_BYTES_MAX};
    use pgfo_replay::{BootNanos, WallNanos};

    #[test]
    fn the_longest_report_of_a_rejoin_fits_into_a_frame() {
        use pgfo_events::rejoin::{Loss, News, Outcome, RejoinReport, RunId, TABLES_REPORTED_MAX, Table};
        let (long, most) = (|| "ü".repeat(9000), u64::MAX);
        let table = Table { database: long(), name: long(), inserted: most, updated: most, deleted: most };
        let loss = Loss {
            from: long(),
            to: long(),
            first_commit: Some(long()),
            last_commit: Some(long()),
            missing: Some(long()),
            tables: vec![table; TABLES_REPORTED_MAX + 5],
            ..Loss::default()
        };
        let end = Outcome {
            member: long(),
            primary: Some(long()),
            loss: Some(loss),
            kept: Some(long()),
            open_by: Some(long()),
            why: Some(long()),
            ..Outcome::default()
        };
        let report = RejoinReport::new(RunId(most), News::Result(end));
        assert!(
            matches!(&report.news, News::Result(Outcome { loss: Some(loss), .. }) if loss.tables_left_out == 5)
        );
        let said = Envelope { sent_by: Seq(most), message: Message::RejoinReported(report.into()) };
        frame::encode(&said, FRAME_BYTES_MAX).unwrap();
    }

    /// An oversized message must not crash its receivers, which record every message that they receive.
    #[test]
    fn the_log_takes_the_largest_message_that_a_peer_can_send() {
        let said = |members: usize| {
            let roster =
                Roster { number: 1, incarnations: vec![None; members], vote_floor: vec![Term(0); 3] };
            Envelope { sent_by: Seq(u64::MAX), message: Message::RosterCommitted(roster) }
        };
        let fits = |members: &usize| frame::encode(&said(*members), FRAME_BYTES_MAX).is_ok();
        let largest = (1..=FRAME_BYTES_MAX).rev().find(fits).unwrap();
        assert!(largest + 64 > FRAME_BYTES_MAX, "{largest}");
        let Envelope { sent_by, message } = said(largest);
        let heard = Observation::MessageReceived { from: MemberId(1), sent_by, message };
        let record = Record {
            seq: Seq(1),
            boot: BootNanos(u64::MAX),
            wall: WallNanos(i64::MIN),
            actor: 0,
            cause: None,
            event: Event::Observed(heard),
        };
        let dir = tempfile::tempdir().unwrap();
        let log = EventLog::<Event>::open(dir.path(), LogOptions::default()).unwrap().log;
        assert_eq!(log.append(vec![record], Durability::Flushed).unwrap().wait(), Ok(Seq(1)));
        log.close().unwrap();
    }
}
