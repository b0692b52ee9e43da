//! The HeartbeatProber probes the local PostgreSQL instance and the primary at every heartbeat, and performs heart massages
//! over new connections. It reports the results without judging them.
//!
//! - **It receives** `Beat` from the Clock, `Massage` on the EscalationTracker's order, `ProbeLocal` from the controller, and `WatchPrimary` after an election.
//! - **It emits** the observations `ProbeCompleted` and `ReceiverSeen`, and those of the `watches` that it drives.
//! - **Its rule** is the choice of the primary to probe, which is `pgfo_core::Watch`. The EscalationTracker judges the results.

mod heartbeat;

use super::controller::ProbeLocal;
use super::controller::identity::IdentityWatch;
use super::role_shell::Ping;
use crate::support::complaint::Complaint;
use crate::support::observer::Observer;
use crate::watches::checkpoints::CheckpointWatch;
use crate::watches::commits::CommitWatch;
use crate::watches::receiver::ReceiverWatch;
use crate::watches::service::{ServiceLimits, ServiceWatch};
use crate::watches::sessionless::SessionlessWatch;
use actix::prelude::*;
use heartbeat::{Heartbeat, LocalWatches};
use pgfo_core::{Nanos, Watch};
use pgfo_events::{Announcement, MemberId, Observation, ProbeFailure, ProbeKind, ProbeReport, SignOfLife};
use pgfo_postgres::{Connector, Probe, ProbeOutcome, Prober, Step};
use pgfo_system::finding::Findings;
use slog::{Logger, o};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The maximum number of concurrent massages. The configuration allows fewer attempts than this.
const MASSAGES_MAX: usize = 64;

/// How to connect to each member's PostgreSQL instance, and the timeouts to use.
#[derive(Clone)]
pub struct ProbeTargets {
    pub me: MemberId,
    /// The connectors by member. This member's entry is the local connector.
    pub connectors: BTreeMap<MemberId, Connector>,
    pub interval: Duration,
    pub timeout: Duration,
    pub massage_timeout: Duration,
    /// The age at which the persistent connection is renewed.
    pub renew_after: Duration,
    /// The time limits for the local PostgreSQL instance while it is the primary; `None` on a witness.
    pub service: Option<ServiceLimits>,
}

impl ProbeTargets {
    fn others(&self) -> Vec<Connector> {
        self.connectors.iter().filter(|(member, _)| **member != self.me).map(|(_, it)| it.clone()).collect()
    }
}

/// Requests a heart massage.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Massage {
    pub target: MemberId,
    /// The number of the attempt, starting at 1.
    pub attempt: u8,
}

/// Announces an election winner. The newest winner is the primary to probe from now on.
#[derive(Message)]
#[rtype(result = "()")]
pub struct WatchPrimary(pub Announcement);

/// New timing after a configuration reload.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Retime(pub ProbeTargets);

/// The connectors after a change of the member list. The sessions to unchanged members stay open.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ChangeTargets(pub BTreeMap<MemberId, Connector>);

/// A heartbeat is due, so the probes should run.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Beat;

#[derive(Message)]
#[rtype(result = "()")]
struct Distrust(MemberId);

struct Target {
    prober: Arc<Mutex<Prober>>,
    /// A probe over a new connection failed, so responses over the persistent connection are not trusted.
    distrusted: bool,
}

impl Target {
    /// Drops a distrusted connection. While a probe holds it, that is left to the next heartbeat.
    fn drop_distrusted(&mut self) {
        if self.distrusted
            && let Ok(mut prober) = self.prober.try_lock()
        {
            prober.disconnect();
            self.distrusted = false;
        }
    }
}

/// The actor that probes PostgreSQL instances.
pub struct HeartbeatProber {
    targets: Rc<ProbeTargets>,
    observer: Observer,
    watch: Watch,
    kept: BTreeMap<MemberId, Target>,
    massages: usize,
    due: Instant,
    local: LocalWatches,
    /// `None` if there is no local PostgreSQL instance.
    identities: Option<Rc<IdentityWatch>>,
    commits: CommitWatch,
    findings: Findings,
    logger: Logger,
    /// For each member, why it could not be probed.
    complaints: BTreeMap<MemberId, Rc<Complaint>>,
}

impl HeartbeatProber {
    /// Starts the prober. It passes each WAL receiver that it finds to `receivers`, and has `identities` identify each
    /// PostgreSQL instance that answers locally.
    pub fn start(
        targets: ProbeTargets,
        winner: Option<Announcement>,
        observer: Observer,
        receivers: Option<Rc<ReceiverWatch>>,
        identities: Option<Rc<IdentityWatch>>,
        (commits, findings): (CommitWatch, Findings),
        logger: Logger,
    ) -> Addr<Self> {
        Supervisor::start(move |_| Self {
            local: LocalWatches {
                receivers,
                service: service_of(&targets, &observer, &findings, &logger),
                sessionless: Rc::new(SessionlessWatch::new(observer.clone(), logger.clone())),
                checkpoints: CheckpointWatch::new(findings.clone(), logger.clone()),
                reported_sender: Rc::default(),
            },
            findings,
            targets: Rc::new(targets),
            observer,
            watch: Watch::new(winner),
            kept: BTreeMap::new(),
            massages: 0,
            due: Instant::now(),
            identities,
            commits,
            logger,
            complaints: BTreeMap::new(),
        })
    }

    fn complaint(&mut self, target: MemberId) -> Rc<Complaint> {
        let new = || Rc::new(Complaint::new(self.logger.new(o!("member" => target.0))));
        self.complaints.entry(target).or_insert_with(new).clone()
    }

    fn heartbeat(&mut self, target: MemberId, stalled: Nanos, ctx: &mut Context<Self>) {
        let Some(connector) = self.targets.connectors.get(&target).cloned() else { return };
        let is_local = target == self.targets.me;
        let kept = self.kept.entry(target).or_insert_with(|| {
            let prober = Prober::new(connector.clone(), self.targets.renew_after);
            Target {
                prober: Arc::new(Mutex::new(if is_local { prober.needed() } else { prober })),
                distrusted: false,
            }
        });
        kept.drop_distrusted();
        let heartbeat = Heartbeat {
            target,
            connector,
            prober: kept.prober.clone(),
            deadline: Instant::now() + self.targets.timeout,
            stalled,
            targets: self.targets.clone(),
            observer: self.observer.clone(),
            complaint: self.complaint(target),
            actor: ctx.address(),
            identities: self.identities.clone(),
            local: is_local.then(|| self.local.clone()),
            downstream: if is_local { None } else { self.local.receivers.clone() },
            commits: (self.watch.primary() == Some(target)).then(|| self.commits.clone()),
        };
        heartbeat.start();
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
        // D4: a prober that is late by a whole interval reports the stall.
        let stalled = if late >= self.targets.interval { late } else { Duration::ZERO };
        let stalled = Nanos(u64::try_from(stalled.as_nanos()).unwrap_or(u64::MAX));
        let me = self.targets.me;
        // Any member may be the primary at a time when no name server responds.
        self.targets.connectors.values().for_each(Connector::remember_names);
        self.heartbeat(me, stalled, ctx);
        if let Some(primary) = self.watch.primary().filter(|p| *p != me) {
            self.heartbeat(primary, stalled, ctx);
        }
        self.due = now + self.targets.interval;
    }
}

impl Handler<ProbeLocal> for HeartbeatProber {
    type Result = ();

    fn handle(&mut self, _: ProbeLocal, ctx: &mut Context<Self>) {
        self.heartbeat(self.targets.me, Nanos(0), ctx);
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
        let is_local = target == self.targets.me;
        let identities = if is_local { self.identities.clone() } else { None };
        let service = if is_local { self.local.service.clone() } else { None };
        let begun = Instant::now();
        let probing = async move {
            let asked = connector.clone();
            let mut prober = Prober::new(connector, Duration::MAX);
            let probe = prober.probe(true, deadline).await;
            if let (Some(identities), ProbeOutcome::Answered(answer)) = (identities, &probe.outcome) {
                identities.identify_instance(&mut prober, answer).await;
            }
            let report = reported(&probe, &asked, service.as_deref(), &complaint);
            if is_evidence(&report) {
                let _ = me.try_send(Distrust(target));
            }
            let late = Instant::now().saturating_duration_since(deadline + Duration::from_millis(500));
            let took = Nanos(u64::try_from(begun.elapsed().as_nanos()).unwrap_or(u64::MAX));
            let stalled = Nanos(u64::try_from(late.as_nanos()).unwrap_or(u64::MAX));
            let kind = ProbeKind::Massage(attempt);
            observer.report(Observation::ProbeCompleted { target, kind, report, took, stalled }).await;
        };
        ctx.spawn(probing.into_actor(self).map(|(), this, _| this.massages -= 1));
    }
}

impl Handler<Distrust> for HeartbeatProber {
    type Result = ();

    fn handle(&mut self, Distrust(target): Distrust, _: &mut Context<Self>) {
        if let Some(kept) = self.kept.get_mut(&target) {
            kept.distrusted = true;
            kept.drop_distrusted();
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
        let earlier = std::mem::replace(
            &mut self.local.service,
            service_of(&targets, &self.observer, &self.findings, &self.logger),
        );
        if let Some((new, earlier)) = self.local.service.as_ref().zip(earlier) {
            new.continue_from(&earlier);
        }
        self.targets = Rc::new(targets);
        self.kept.clear();
    }
}

impl Handler<ChangeTargets> for HeartbeatProber {
    type Result = ();

    fn handle(&mut self, ChangeTargets(new): ChangeTargets, _: &mut Context<Self>) {
        let old = &self.targets.connectors;
        self.kept
            .retain(|id, _| old.get(id).map(Connector::conninfo) == new.get(id).map(Connector::conninfo));
        Rc::make_mut(&mut self.targets).connectors = new;
        self.local.service.iter().for_each(|service| service.shared.set_others(self.targets.others()));
    }
}

impl Handler<Ping> for HeartbeatProber {
    type Result = ();

    fn handle(&mut self, _: Ping, _: &mut Context<Self>) {}
}

fn service_of(
    targets: &ProbeTargets,
    observer: &Observer,
    findings: &Findings,
    logger: &Logger,
) -> Option<Rc<ServiceWatch>> {
    let (limits, local) = (targets.service.clone()?, targets.connectors.get(&targets.me)?.clone());
    let service = ServiceWatch::new(limits, local, observer.clone(), findings.clone(), logger.clone());
    service.shared.set_others(targets.others());
    Some(service)
}

/// Whether a report is a reason to distrust the persistent connection.
const fn is_evidence(report: &ProbeReport) -> bool {
    matches!(report, ProbeReport::Failed(failure) if !matches!(failure, ProbeFailure::NotAsked))
}

/// Returns the report for a probe. Also logs a warning if the probe could not be made, or if a password file can no longer be
/// read.
fn reported(
    probe: &Probe,
    asked: &Connector,
    local: Option<&ServiceWatch>,
    complaint: &Complaint,
) -> ProbeReport {
    let report = match probe.outcome {
        // D5: an old connection also times out if the host is lost.
        ProbeOutcome::TimedOut { step }
            if local.map_or(probe.fresh && step != Step::Connect, ServiceWatch::can_postmaster_run) =>
        {
            ProbeReport::Failed(ProbeFailure::Unanswered)
        }
        _ => report_of(&probe.outcome),
    };
    match (&report, asked.password_trouble()) {
        (ProbeReport::Failed(ProbeFailure::NotAsked), _) => {
            complaint
                .say("could not probe a member's PostgreSQL", &probe.detail.as_deref().unwrap_or_default());
        }
        (_, Some(why)) => {
            complaint.say("could not read the password file; using the last password that was read", &why)
        }
        // Nothing changes until the operator fixes a rule, a password or a certificate, and only this message shows which one.
        (
            ProbeReport::Alive(
                SignOfLife::AuthenticationFailed | SignOfLife::TlsFailed | SignOfLife::ServerError(_),
            ),
            _,
        ) => complaint.say(
            "a member's PostgreSQL is running but rejects connections from this daemon",
            &probe.detail.as_deref().unwrap_or_default(),
        ),
        _ => complaint.clear(),
    }
    report
}

/// Converts a probe outcome from the PostgreSQL module into the type used in events.
fn report_of(outcome: &ProbeOutcome) -> ProbeReport {
    match outcome {
        ProbeOutcome::NotAsked => ProbeReport::Failed(ProbeFailure::NotAsked),
        ProbeOutcome::Answered(answer) => ProbeReport::Answered(crate::support::answer::answer_of(answer)),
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
