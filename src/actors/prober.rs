//! The HeartbeatProber: probes the local PostgreSQL and the primary's with every heartbeat, and makes
//! heart massages over fresh connections. It has no opinion about what it sees.

use super::complaint::Complaint;
use super::identity::IdentityWatch;
use super::observer::Observer;
use super::receiver::ReceiverWatch;
use super::role_shell::Ping;
use super::service::{ServiceLimits, ServiceWatch};
use crate::core::{Nanos, Watch};
use crate::events::{Announcement, MemberId, Observation, ProbeFailure, ProbeKind, ProbeReport, SignOfLife};
use crate::postgres::{Connector, Probe, ProbeOutcome, Prober};
use actix::prelude::*;
use slog::{Logger, o};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Massages that may be under way at once; the configuration allows fewer attempts.
const MASSAGES_MAX: usize = 64;

/// How each member's PostgreSQL is reached, and how patiently.
#[derive(Clone)]
pub struct ProbeTargets {
    pub me: MemberId,
    /// Connectors by member; the local one for this member.
    pub connectors: BTreeMap<MemberId, Connector>,
    pub interval: Duration,
    pub timeout: Duration,
    pub massage_timeout: Duration,
    /// Age at which the kept connection is renewed.
    pub renew_after: Duration,
    /// What the local PostgreSQL may take as a primary; `None` on a witness.
    pub service: Option<ServiceLimits>,
}

/// A heart massage is wanted.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Massage {
    pub target: MemberId,
    /// Number, from 1.
    pub attempt: u8,
}

/// This winner was announced: the newest is the primary to probe from now on.
#[derive(Message)]
#[rtype(result = "()")]
pub struct WatchPrimary(pub Announcement);

/// New timing, from a reload.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Retime(pub ProbeTargets);

/// A heartbeat is due: probe.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Beat;

#[derive(Message)]
#[rtype(result = "()")]
struct Distrust(MemberId);

/// Whom the local WAL receiver streams from, in which run of its postmaster, and its process number.
type Sender = (i64, i32, Option<MemberId>);

struct Target {
    prober: Arc<Mutex<Prober>>,
    /// A probe over a fresh connection failed: what a kept one says is not believed.
    distrusted: bool,
}

/// The actor.
pub struct HeartbeatProber {
    targets: ProbeTargets,
    observer: Observer,
    watch: Watch,
    kept: BTreeMap<MemberId, Target>,
    massages: usize,
    due: Instant,
    /// What was told last.
    sender_told: Rc<Cell<Option<Sender>>>,
    /// None where there is no local PostgreSQL.
    receivers: Option<Rc<ReceiverWatch>>,
    service: Option<Rc<ServiceWatch>>,
    /// None where there is no local PostgreSQL.
    identities: Option<Rc<IdentityWatch>>,
    logger: Logger,
    /// Why a member could not be asked.
    complaints: BTreeMap<MemberId, Rc<Complaint>>,
}

impl HeartbeatProber {
    /// Starts the prober, which hands each WAL receiver that it finds to `receivers`, and has `identities` look at each
    /// PostgreSQL that answers here.
    pub fn start(
        targets: ProbeTargets,
        winner: Option<Announcement>,
        observer: Observer,
        receivers: Option<Rc<ReceiverWatch>>,
        identities: Option<Rc<IdentityWatch>>,
        logger: Logger,
    ) -> Addr<Self> {
        Supervisor::start(move |_| Self {
            service: service_of(&targets, &observer, &logger),
            targets,
            observer,
            watch: Watch::new(winner),
            kept: BTreeMap::new(),
            massages: 0,
            due: Instant::now(),
            sender_told: Rc::default(),
            receivers,
            identities,
            logger,
            complaints: BTreeMap::new(),
        })
    }

    /// Whose PostgreSQL the local WAL receiver is connected to, if there is one; told once for each change, and for each
    /// receiver: what one that ended streamed says nothing of the next.
    fn sender_of(targets: &ProbeTargets, outcome: &ProbeOutcome) -> Option<Sender> {
        let ProbeOutcome::Answered(answer) = outcome else { return None };
        let receiver = answer.receiver.as_ref()?;
        let (host, port) = (receiver.sender_host.as_deref()?, receiver.sender_port?);
        let mut members = targets.connectors.iter();
        let found = members.find(|(m, c)| **m != targets.me && c.conninfo().has_server(host, port));
        Some((answer.postmaster_start.0, receiver.pid, found.map(|(member, _)| *member)))
    }

    fn complaint(&mut self, target: MemberId) -> Rc<Complaint> {
        let new = || Rc::new(Complaint::new(self.logger.new(o!("member" => target.0))));
        self.complaints.entry(target).or_insert_with(new).clone()
    }

    fn heartbeat(&mut self, target: MemberId, stalled: Nanos, ctx: &mut Context<Self>) {
        let Some(connector) = self.targets.connectors.get(&target).cloned() else { return };
        let renew_after = self.targets.renew_after;
        let asked = connector.clone();
        let kept = self.kept.entry(target).or_insert_with(|| Target {
            prober: Arc::new(Mutex::new(Prober::new(connector, renew_after))),
            distrusted: false,
        });
        let fresh = kept.distrusted;
        let prober = kept.prober.clone();
        let deadline = Instant::now() + self.targets.timeout;
        let observer = self.observer.clone();
        let complaint = self.complaint(target);
        let me = ctx.address();
        let own = target == self.targets.me;
        let local = own.then(|| (self.targets.clone(), self.sender_told.clone()));
        let receivers = self.receivers.clone().filter(|_| own);
        let service = self.service.clone().filter(|_| own);
        let held = prober.clone();
        let identities = self.identities.clone();
        // One outstanding probe a target: while one is under way, this heartbeat is left out.
        let Ok(mut prober) = prober.try_lock_owned() else { return };
        actix::spawn(async move {
            let mut probe = prober.probe(fresh, deadline).await;
            if let (ProbeOutcome::Answered(a), Some(receivers)) = (&mut probe.outcome, &receivers) {
                a.receive_lsn = receivers.records.of(a.replay_lsn, a.receive_lsn, deadline).await;
                a.timeline = receivers.timeline_of(a, deadline).await;
            }
            let report = reported(&probe, &asked, &complaint);
            if is_evidence(&report) {
                prober.disconnect();
                // Lost when the prober is gone, and with it the trust.
                let _ = me.try_send(Distrust(target));
            }
            // I1: before its answer is told, while the session stands whose process is looked at.
            if let (Some(identities), ProbeOutcome::Answered(answer)) = (&identities, &probe.outcome) {
                match own {
                    true => identities.look(&mut prober, answer).await,
                    false => identities.heard(target, answer),
                }
            }
            if let Some(identities) = identities.filter(|_| own) {
                identities.asked();
            }
            drop(prober);
            if let Some((targets, told)) = local
                && let Some(sender @ (.., from)) = Self::sender_of(&targets, &probe.outcome)
                && told.replace(Some(sender)) != Some(sender)
            {
                observer.tell(Observation::ReceiverSeen { from }).await;
            }
            let took = probe.latency;
            let kind = ProbeKind::Heartbeat;
            observer.tell(Observation::ProbeCompleted { target, kind, report, took, stalled }).await;
            if let Some(service) = service {
                service.seen(&probe, &held);
            }
            // Its end is told after what this probe saw of it.
            if let (Some(receivers), Some(pid)) = (receivers, receiver_of(&probe.outcome)) {
                receivers.found(pid);
            }
        });
    }
}

impl Actor for HeartbeatProber {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        // A member that missed many failovers learns of all their winners at once.
        ctx.set_mailbox_capacity(256);
        self.due = Instant::now();
    }
}

impl Supervised for HeartbeatProber {}

impl Handler<Beat> for HeartbeatProber {
    type Result = ();

    fn handle(&mut self, _: Beat, ctx: &mut Context<Self>) {
        let now = Instant::now();
        let late = now.saturating_duration_since(self.due);
        // D4: a prober that ran late by a whole interval says so.
        let stalled = if late >= self.targets.interval { late } else { Duration::ZERO };
        let stalled = Nanos(u64::try_from(stalled.as_nanos()).unwrap_or(u64::MAX));
        let me = self.targets.me;
        // Any of them may be the primary when no name server answers.
        self.targets.connectors.values().for_each(Connector::remember_names);
        self.heartbeat(me, stalled, ctx);
        if let Some(primary) = self.watch.primary().filter(|p| *p != me) {
            self.heartbeat(primary, stalled, ctx);
        }
        self.due = now + self.targets.interval;
    }
}

impl Handler<Massage> for HeartbeatProber {
    type Result = ();

    fn handle(&mut self, Massage { target, attempt }: Massage, ctx: &mut Context<Self>) {
        let Some(connector) = self.targets.connectors.get(&target).cloned() else { return };
        if self.massages >= MASSAGES_MAX {
            return;
        }
        self.massages += 1;
        let deadline = Instant::now() + self.targets.massage_timeout;
        let observer = self.observer.clone();
        let complaint = self.complaint(target);
        let me = ctx.address();
        let identities = self.identities.clone().filter(|_| target == self.targets.me);
        let begun = Instant::now();
        let probing = async move {
            let asked = connector.clone();
            let mut prober = Prober::new(connector, Duration::MAX);
            let probe = prober.probe(true, deadline).await;
            if let (Some(identities), ProbeOutcome::Answered(answer)) = (identities, &probe.outcome) {
                identities.look(&mut prober, answer).await;
            }
            let report = reported(&probe, &asked, &complaint);
            if is_evidence(&report) {
                let _ = me.try_send(Distrust(target));
            }
            let late = Instant::now().saturating_duration_since(deadline + Duration::from_millis(500));
            let took = Nanos(u64::try_from(begun.elapsed().as_nanos()).unwrap_or(u64::MAX));
            let stalled = Nanos(u64::try_from(late.as_nanos()).unwrap_or(u64::MAX));
            let kind = ProbeKind::Massage(attempt);
            observer.tell(Observation::ProbeCompleted { target, kind, report, took, stalled }).await;
        };
        ctx.spawn(probing.into_actor(self).map(|(), this, _| this.massages -= 1));
    }
}

impl Handler<Distrust> for HeartbeatProber {
    type Result = ();

    fn handle(&mut self, Distrust(target): Distrust, _: &mut Context<Self>) {
        if let Some(kept) = self.kept.get_mut(&target) {
            kept.distrusted = true;
            if let Ok(mut prober) = kept.prober.try_lock() {
                prober.disconnect();
                // The next one is fresh by itself, and what it says is believed.
                kept.distrusted = false;
            }
        }
    }
}

impl Handler<WatchPrimary> for HeartbeatProber {
    type Result = ();

    fn handle(&mut self, WatchPrimary(winner): WatchPrimary, _: &mut Context<Self>) {
        if !self.watch.turn_to(winner) {
            return;
        }
        let primary = winner.primary;
        let me = self.targets.me;
        self.kept.retain(|member, _| *member == me || *member == primary);
    }
}

impl Handler<Retime> for HeartbeatProber {
    type Result = ();

    fn handle(&mut self, Retime(targets): Retime, _: &mut Context<Self>) {
        self.service = service_of(&targets, &self.observer, &self.logger);
        self.targets = targets;
        self.kept.clear();
    }
}

impl Handler<Ping> for HeartbeatProber {
    type Result = ();

    fn handle(&mut self, _: Ping, _: &mut Context<Self>) {}
}

fn service_of(targets: &ProbeTargets, observer: &Observer, logger: &Logger) -> Option<Rc<ServiceWatch>> {
    let (limits, local) = (targets.service.clone()?, targets.connectors.get(&targets.me)?.clone());
    Some(ServiceWatch::new(limits, local, observer.clone(), logger.clone()))
}

/// Returns the process number of the WAL receiver that a probe saw.
fn receiver_of(outcome: &ProbeOutcome) -> Option<i32> {
    match outcome {
        ProbeOutcome::Answered(answer) => answer.receiver.as_ref().map(|r| r.pid),
        _ => None,
    }
}

/// Whether a report speaks against what a kept connection says.
const fn is_evidence(report: &ProbeReport) -> bool {
    matches!(report, ProbeReport::Failed(failure) if !matches!(failure, ProbeFailure::NotAsked))
}

/// Returns what a probe is reported as. That one could not be made, and that a password file can't be read any more, is said
/// to people.
fn reported(probe: &Probe, asked: &Connector, complaint: &Complaint) -> ProbeReport {
    let report = report_of(&probe.outcome);
    match (&report, asked.password_trouble()) {
        (ProbeReport::Failed(ProbeFailure::NotAsked), _) => {
            complaint
                .say("a member's PostgreSQL can't be asked", &probe.detail.as_deref().unwrap_or_default());
        }
        (_, Some(why)) => complaint.say("the last password that was read is used", &why),
        // Nothing changes until somebody mends a rule, a password or a certificate, and only these words tell which.
        (
            ProbeReport::Alive(
                SignOfLife::AuthenticationFailed | SignOfLife::TlsFailed | SignOfLife::ServerError(_),
            ),
            _,
        ) => complaint.say(
            "a member's PostgreSQL lives, and does not let this daemon in",
            &probe.detail.as_deref().unwrap_or_default(),
        ),
        _ => complaint.clear(),
    }
    report
}

/// Turns what the PostgreSQL module saw into the vocabulary of events.
fn report_of(outcome: &ProbeOutcome) -> ProbeReport {
    match outcome {
        ProbeOutcome::NotAsked => ProbeReport::Failed(ProbeFailure::NotAsked),
        ProbeOutcome::Answered(answer) => ProbeReport::Answered(super::answer::answer_of(answer)),
        ProbeOutcome::Refused => ProbeReport::Failed(ProbeFailure::Refused),
        ProbeOutcome::Reset | ProbeOutcome::Closed => ProbeReport::Failed(ProbeFailure::Reset),
        ProbeOutcome::TimedOut { .. } => ProbeReport::Failed(ProbeFailure::TimedOut),
        ProbeOutcome::Unreachable => ProbeReport::Failed(ProbeFailure::Unreachable),
        ProbeOutcome::TooManyClients => ProbeReport::Alive(SignOfLife::TooManyClients),
        ProbeOutcome::AuthenticationFailed => ProbeReport::Alive(SignOfLife::AuthenticationFailed),
        ProbeOutcome::StartingUp => ProbeReport::Alive(SignOfLife::StartingUp),
        ProbeOutcome::ShuttingDown => ProbeReport::Alive(SignOfLife::ShuttingDown),
        ProbeOutcome::TlsFailed => ProbeReport::Alive(SignOfLife::TlsFailed),
        ProbeOutcome::OtherServerError(state) => ProbeReport::Alive(SignOfLife::ServerError(state.0)),
    }
}
