//! Routes each effect to the actor that performs it. The dispatcher performs no effects itself and never reorders them.

use crate::controller::{Perform, PostgresController};
use crate::heartbeat_prober::{HeartbeatProber, Massage, WatchPrimary};
use crate::peers::Envelope;
use crate::support::emergency::end_at_once;
use actix::Addr;
use pgfo_core::{Effect, RejoinJob, WalStoreOrder};
use pgfo_events::{ListedRoster, for_peer, rejoin};
use pgfo_peer::{PeerHandle, SendOutcome};
use pgfo_replay::Seq;
use slog::{Logger, debug};
use std::sync::Arc;
use tokio::sync::mpsc;

/// An effect that the daemon itself has to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DaemonOrder {
    Stop,
    StayRunning,
    /// Restart with a new incarnation.
    RestartWithNewLog,
    /// Connect to these members from now on (M6).
    ChangeMembers(Option<Arc<ListedRoster>>),
}

/// The I/O actors of one member.
#[derive(Clone)]
pub struct EffectDispatcher {
    pub peers: PeerHandle<Envelope>,
    pub prober: Addr<HeartbeatProber>,
    /// The controller of the local PostgreSQL instance; `None` on a witness.
    pub operator: Option<Addr<PostgresController>>,
    pub daemon: mpsc::Sender<DaemonOrder>,
    /// The task that runs `pgfo rejoin`.
    pub rejoins: mpsc::Sender<rejoin::RejoinRequest>,
    /// The task that runs the jobs of automatic rejoins.
    pub rejoin_jobs: mpsc::Sender<RejoinJob>,
    /// The task of a witness's WAL store. Its queue has no limit, because a hung disk must not stop the witness from voting.
    pub wal_store: mpsc::UnboundedSender<WalStoreOrder>,
    pub logger: Logger,
}

impl EffectDispatcher {
    /// Passes an effect to its actor without waiting. An actor that cannot keep up is a bug, and the process exits. Messages to
    /// peers are the exception, because losing them is normal.
    pub fn perform(&self, effect: Effect, sent_by: Seq) {
        crate::halt_if_requested(&effect);
        let taken = match effect {
            Effect::Send { to, message } => {
                let message = for_peer(message, self.peers.capabilities(to));
                let why = match self.peers.send(to, &Envelope { sent_by, message }) {
                    SendOutcome::Queued | SendOutcome::NotConnected => return,
                    SendOutcome::QueueFull => "the member is not accepting data",
                    SendOutcome::NotEncodable => "the message is too large or cannot be encoded",
                    SendOutcome::NoSuchMember => "there is no such member",
                };
                debug!(self.logger, "a message was dropped"; "to" => to.0, "why" => why);
                true
            }
            Effect::Massage { target, attempt } => self.prober.try_send(Massage { target, attempt }).is_ok(),
            Effect::WatchPrimary(winner) => {
                let reported = self.prober.try_send(WatchPrimary(winner)).is_ok();
                reported && self.operate(Effect::WatchPrimary(winner))
            }
            Effect::Stop => self.daemon.try_send(DaemonOrder::Stop).is_ok(),
            Effect::RestartWithNewLog => self.daemon.try_send(DaemonOrder::RestartWithNewLog).is_ok(),
            Effect::ChangeMembers(listed) => self.daemon.try_send(DaemonOrder::ChangeMembers(listed)).is_ok(),
            Effect::Rejoin(request) => {
                // This is treated like a lost message: the operator gets no confirmation that the rejoin started.
                if let Err(why) = self.rejoins.try_send(request) {
                    debug!(self.logger, "a rejoin request was dropped"; "why" => %why);
                }
                true
            }
            Effect::WalStore(order) => {
                // The recovered settings may still have a store that this process no longer runs.
                if self.wal_store.send(order).is_err() {
                    debug!(self.logger, "an order for the WAL store was dropped, because there is none");
                }
                true
            }
            Effect::RunRejoinJob(job) => self.rejoin_jobs.try_send(job).is_ok(),
            // The rejoin that waits for the verdict reads it from the stream of durable records.
            Effect::AnswerRejoin { .. } => true,
            Effect::StayRunning => self.daemon.try_send(DaemonOrder::StayRunning).is_ok(),
            other => self.operate(other),
        };
        if !taken {
            end_at_once(
                &self.logger,
                "an internal actor cannot keep up",
                &"its queue is full, or it has stopped",
            );
        }
    }

    fn operate(&self, effect: Effect) -> bool {
        self.operator.as_ref().is_none_or(|operator| operator.try_send(Perform(effect)).is_ok())
    }
}
