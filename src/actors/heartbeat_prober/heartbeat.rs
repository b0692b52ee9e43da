//! One heartbeat probe of one target. Each stage consumes the result of the one before it, so the watches cannot run in another order.

use super::{Distrust, HeartbeatProber, ProbeTargets, is_evidence, reported};
use crate::controller::identity::IdentityWatch;
use crate::support::complaint::Complaint;
use crate::support::observer::Observer;
use crate::watches::checkpoints::CheckpointWatch;
use crate::watches::commits::CommitWatch;
use crate::watches::receiver::ReceiverWatch;
use crate::watches::service::ServiceWatch;
use crate::watches::sessionless::SessionlessWatch;
use actix::Addr;
use pgfo_core::Nanos;
use pgfo_events::{MemberId, Observation, ProbeKind, ProbeReport};
use pgfo_postgres::{Connector, Probe, ProbeOutcome, Prober, SeenCheckpoint};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;

/// The start time of the local postmaster, the PID of its WAL receiver, and the member from which that receiver streams.
type Sender = (i64, i32, Option<MemberId>);

/// The exclusive use of the persistent connection to a target.
type Session = OwnedMutexGuard<Prober>;

/// The watches of the local PostgreSQL instance. A witness has neither `receivers` nor `service`.
#[derive(Clone)]
pub(super) struct LocalWatches {
    pub(super) receivers: Option<Rc<ReceiverWatch>>,
    pub(super) service: Option<Rc<ServiceWatch>>,
    pub(super) sessionless: Rc<SessionlessWatch>,
    pub(super) checkpoints: Rc<CheckpointWatch>,
    pub(super) reported_sender: Rc<Cell<Option<Sender>>>,
}

pub(super) struct Heartbeat {
    pub(super) target: MemberId,
    pub(super) connector: Connector,
    pub(super) prober: Arc<Mutex<Prober>>,
    pub(super) deadline: Instant,
    pub(super) stalled: Nanos,
    pub(super) targets: Rc<ProbeTargets>,
    pub(super) observer: Observer,
    pub(super) complaint: Rc<Complaint>,
    pub(super) actor: Addr<HeartbeatProber>,
    pub(super) identities: Option<Rc<IdentityWatch>>,
    /// `None` unless the target is this member.
    pub(super) local: Option<LocalWatches>,
    /// The watch of the local WAL receiver, if the target is the other member that it should stream from.
    pub(super) downstream: Option<Rc<ReceiverWatch>>,
    /// `None` unless the target is the primary.
    pub(super) commits: Option<CommitWatch>,
}

/// What a probe has found.
struct Sighting {
    probe: Probe,
    /// Whether the answer comes from the files and processes of a standby that accepts no session.
    is_inspected: bool,
}

/// The answer is still as PostgreSQL gave it.
struct Probed(Sighting, Session);
/// The report is final. The session is still held, so the backend that answered still runs.
struct Measured(Sighting, ProbeReport, Session);
/// The instance that answered is identified, which I1 requires before its answer is reported. The session is released.
struct Identified(Sighting, ProbeReport);
/// The roles have the report, so whatever a watch observes from now on reaches them after it.
struct Reported(Sighting);

impl Heartbeat {
    /// Runs the probe in a task of its own. While another probe of the target is outstanding, this one is skipped.
    pub(super) fn start(self) {
        // A hung disk may keep the outstanding probe from ending.
        if let Some(service) = self.service() {
            service.report_storage();
        }
        let Ok(session) = self.prober.clone().try_lock_owned() else { return };
        actix::spawn(async move {
            let probed = self.probe(session).await;
            let measured = self.measure(probed).await;
            let identified = self.identify(measured).await;
            let reported = self.report(identified).await;
            self.follow_up(reported).await;
        });
    }

    fn service(&self) -> Option<&Rc<ServiceWatch>> {
        self.local.as_ref()?.service.as_ref()
    }

    fn receivers(&self) -> Option<&Rc<ReceiverWatch>> {
        self.local.as_ref()?.receivers.as_ref()
    }

    async fn probe(&self, mut session: Session) -> Probed {
        let deadline = self.deadline;
        let (Some(local), Some(limits)) = (&self.local, &self.targets.service) else {
            let probe = session.probe(false, deadline).await;
            return Probed(Sighting { probe, is_inspected: false }, session);
        };
        let login = (limits, self.connector.conninfo());
        let (probe, is_inspected) = local.sessionless.probe(&mut session, login, deadline).await;
        if let ProbeOutcome::Answered(answer) = &probe.outcome
            && let Some(seen) = SeenCheckpoint::of(answer, is_inspected)
        {
            local.checkpoints.clone().see(seen, limits);
        }
        Probed(Sighting { probe, is_inspected }, session)
    }

    /// Corrects a local standby's position from its files, and gives up a connection that has failed.
    async fn measure(&self, Probed(mut sighting, mut session): Probed) -> Measured {
        if let (ProbeOutcome::Answered(answer), Some(receivers)) =
            (&mut sighting.probe.outcome, self.receivers())
            && !sighting.is_inspected
        {
            answer.receive_lsn =
                receivers.records.of(answer.replay_lsn, answer.receive_lsn, self.deadline).await;
            answer.timeline = receivers.timeline_of(answer, self.deadline).await;
        }
        let report =
            reported(&sighting.probe, &self.connector, self.service().map(Rc::as_ref), &self.complaint);
        if is_evidence(&report) {
            session.disconnect();
            // The message is lost only if the prober has stopped, and its trust in the connection ends with it.
            let _ = self.actor.try_send(Distrust(self.target));
        }
        Measured(sighting, report, session)
    }

    async fn identify(&self, Measured(sighting, report, mut session): Measured) -> Identified {
        let Some(identities) = &self.identities else { return Identified(sighting, report) };
        let outcome = &sighting.probe.outcome;
        if self.local.is_some() {
            if let ProbeOutcome::Answered(answer) = outcome {
                identities.identify_instance(&mut session, answer).await;
            }
            identities.asked(outcome);
        } else if let ProbeOutcome::Answered(answer) = outcome {
            identities.heard(self.target, answer);
        }
        Identified(sighting, report)
    }

    async fn report(&self, Identified(sighting, report): Identified) -> Reported {
        if let Some(local) = &self.local
            && let Some(sender @ (.., from)) = self.sender_of(&sighting.probe.outcome)
            && local.reported_sender.replace(Some(sender)) != Some(sender)
        {
            self.observer.report(Observation::ReceiverSeen { from }).await;
        }
        let (target, kind, took, stalled) =
            (self.target, ProbeKind::Heartbeat, sighting.probe.latency, self.stalled);
        self.observer.report(Observation::ProbeCompleted { target, kind, report, took, stalled }).await;
        Reported(sighting)
    }

    /// Returns the member to which the local WAL receiver is connected, if there is a receiver. This is reported once for each
    /// change and once for each new receiver, because the upstream of an earlier receiver says nothing about the next one.
    fn sender_of(&self, outcome: &ProbeOutcome) -> Option<Sender> {
        let ProbeOutcome::Answered(answer) = outcome else { return None };
        let receiver = answer.receiver.as_ref()?;
        let (host, port) = (receiver.sender_host.as_deref()?, receiver.sender_port?);
        let mut others = self.targets.connectors.iter().filter(|(member, _)| **member != self.targets.me);
        let found = others.find(|(_, connector)| connector.conninfo().has_server(host, port));
        Some((answer.postmaster_start.0, receiver.pid, found.map(|(member, _)| *member)))
    }

    /// Runs the watches that need the connection again, or that report what happened after the probe, such as a receiver's exit.
    async fn follow_up(&self, Reported(Sighting { probe, is_inspected }): Reported) {
        if let Some(service) = self.service() {
            if is_inspected { service.see_standby() } else { service.seen(&probe, &self.prober) }
        }
        let ProbeOutcome::Answered(answer) = &probe.outcome else { return };
        if let (Some(receivers), Some(receiver)) = (self.receivers(), &answer.receiver) {
            receivers.found(receiver.pid);
        }
        if let Some(receivers) = &self.downstream
            && !answer.in_recovery
        {
            receivers.see_primary(self.target, answer);
        }
        if let Some(commits) = &self.commits
            && !answer.in_recovery
        {
            commits.check(self.target, answer, &self.prober, self.targets.interval).await;
        }
    }
}
