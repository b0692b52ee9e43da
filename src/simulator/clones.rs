//! Simulates clones of a host (I5, I6). A clone runs the real roles on a copy of the member's log, and the members check its
//! connections with the real admission rules. The clone's disk writes and fences take no time, and it has no running PostgreSQL
//! instance.

use super::fact::Fact;
use super::queue::{Event, Happening, Run};
use super::shared_view::Team;
use super::time::{HostClock, SimNanos};
use super::world::World;
use pgfo_core::admission::{Admission, AtAddress, Claim, Known, Origin, ProcessNonce};
use pgfo_core::{CORE_REVISION, Effect, Nanos, effects};
use pgfo_events::{
    Actor, BootId, Event as LogEvent, LogFound, MemberId, Observation, ProcessIdentity, ProcessStart,
};
use pgfo_replay::{Answers, Batch, Seq, WallNanos, step};
use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr};

const ORIGINAL_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const CLONE_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 50));
/// The network delay of a clone's messages.
const LATENCY: Nanos = Nanos::from_millis(1);

/// A running clone.
pub(super) struct ClonedHost {
    member: MemberId,
    /// Identifies the clone's connections. The number counts down from the maximum, so that a clone does not change the numbers
    /// of other runs.
    run: Run,
    process: ProcessIdentity,
    /// Where the members saw the original before it was cloned.
    origin: Origin,
    same_address: bool,
    roles: Team,
    next: Seq,
    clock: HostClock,
    has_probed: bool,
    until: SimNanos,
}

impl World {
    /// Copies the disk of `member`, or also its `memory`, and starts the copy.
    pub(super) fn clone_host(&mut self, member: MemberId, memory: bool, same_address: bool, until: SimNanos) {
        let (now, index) = (self.now(), self.clones.len());
        let run = Run::MAX - index as u64;
        let node = self.node(member);
        let Some(daemon) = &node.daemon else { return };
        let original = daemon.process;
        let rebooted = ProcessIdentity { boot_id: BootId(u128::from(run)), nonce: run, ..original };
        let address = Some(ORIGINAL_IP);
        let process = ProcessNonce(original.nonce);
        let clone = ClonedHost {
            member,
            run,
            process: if memory { original } else { rebooted },
            origin: Origin { process, boot: original.boot_id, reached: address, source: address },
            same_address,
            roles: daemon.roles.clone(),
            next: Seq(node.log.records.len() as u64 + 1),
            clock: if memory { node.clock } else { HostClock::new(now, 0) },
            has_probed: false,
            until,
        };
        let start = ProcessStart {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            core_revision: CORE_REVISION,
            settings: node.settings.clone(),
            configuration_digest: String::new(),
            process: rebooted,
            log: LogFound::Intact,
        };
        self.clones.push(clone);
        if !memory {
            self.clone_observes(index, Observation::ProcessStarted(Box::new(start)));
        }
        self.clone_beats(index);
    }

    /// With each heartbeat, a clone tries to connect to the members that it is not connected to.
    pub(super) fn clone_beats(&mut self, index: usize) {
        let ClonedHost { member, run, until, next, .. } = self.clones[index];
        let ended = self.now() >= until;
        for peer in self.scenario.ids().filter(|peer| *peer != member) {
            match (self.connection(peer, member) == Some(run), ended) {
                (true, true) => self.disconnected(peer, member, false),
                (false, false) => self.clone_connects(index, peer),
                (true, false) | (false, true) => {}
            }
        }
        if ended {
            return;
        }
        self.clone_observes(index, Observation::HeartbeatDue { flushed: Seq(next.0 - 1) });
        let settings = &self.node(member).settings;
        let (interval, has_postgres) = (settings.heartbeat_interval, settings.has_postgres());
        if has_postgres && !std::mem::replace(&mut self.clones[index].has_probed, true) {
            self.clone_observes(index, Observation::PostmasterGone { sealed: false });
        }
        self.queue.at(self.now().plus(interval).min(until), Event::CloneBeats(index));
    }

    fn connection(&self, at: MemberId, to: MemberId) -> Option<Run> {
        self.node(at).daemon.as_ref()?.connected[usize::from(to.0)]
    }

    fn clone_connects(&mut self, index: usize, peer: MemberId) {
        let now = self.now();
        let ClonedHost { member, run, process, origin, same_address, .. } = self.clones[index];
        let host = self.node(peer);
        let running = host.daemon.as_ref().filter(|_| now >= host.daemon_frozen_until());
        let Some(peer_process) = running.map(|daemon| daemon.process) else { return };
        let original = self.node(member);
        let reached = original.runs(now) && self.network.both_ways(peer, member);
        let nonce = original.daemon.as_ref().map(|daemon| ProcessNonce(daemon.process.nonce));
        let source = if same_address { ORIGINAL_IP } else { CLONE_IP };
        let claim = Claim { process: ProcessNonce(process.nonce), boot: process.boot_id, source };
        let found = match nonce {
            // A clone with the original's address answers at that address for the members that cannot reach the original.
            _ if !reached && same_address => AtAddress::Process(claim.process),
            _ if !reached => AtAddress::Unreachable,
            Some(_) if now < original.daemon_frozen_until() => AtAddress::Silent,
            Some(nonce) => AtAddress::Process(nonce),
            None => AtAddress::Closed,
        };
        let connected = nonce.filter(|_| self.connection(peer, member) == original.daemon_run());
        let known = Known { origin: Some(origin), connected, accepted_from: connected.map(|_| ORIGINAL_IP) };
        if let Admission::Refuse(objection) = known.judge(&claim, found) {
            return self.log_line(|_| format!("m{} refuses a clone of m{}: {objection:?}", peer.0, member.0));
        }
        self.log_line(|_| format!("m{} accepts a clone of m{}", peer.0, member.0));
        self.fact(Fact::CloneAccepted { member, by: peer, same_address });
        self.disconnected(peer, member, false);
        if let Some(daemon) = self.node_mut(peer).daemon.as_mut() {
            daemon.connected[usize::from(member.0)] = Some(run);
        }
        self.observe(peer, Actor::PeerLink, Observation::PeerConnected { member, process });
        self.clone_observes(index, Observation::PeerConnected { member: peer, process: peer_process });
    }

    /// Delivers a message that was sent to `run`, if that is a running clone.
    pub(super) fn deliver_to_clone(&mut self, run: Run, message: LogEvent) {
        let index = self.clones.iter().position(|clone| clone.run == run && self.now() < clone.until);
        if let (Some(index), LogEvent::Observed(observation)) = (index, message) {
            self.clone_observes(index, observation);
        }
    }

    fn clone_observes(&mut self, index: usize, observation: Observation) {
        let mut pending = VecDeque::from([observation]);
        while let Some(observation) = pending.pop_front() {
            for (sent_by, effect) in self.step_clone(index, observation) {
                let ClonedHost { member, run, .. } = self.clones[index];
                match effect {
                    Effect::Send { to, message } if self.connection(to, member) == Some(run) => {
                        let received =
                            Box::new(Observation::MessageReceived { from: member, sent_by, message });
                        self.for_daemon(to, LATENCY, Happening::Observed(Actor::PeerLink, received));
                    }
                    Effect::Fence { .. } => {
                        pending.push_back(Observation::FenceCompleted(Self::fenced(0, LATENCY)))
                    }
                    _ => {}
                }
            }
        }
    }

    fn step_clone(&mut self, index: usize, observation: Observation) -> Vec<(Seq, Effect)> {
        let now = self.now();
        let clone = &mut self.clones[index];
        let (boot, event) = (clone.clock.boot(now), LogEvent::Observed(observation));
        let batch = Batch::begin(clone.next, boot, WallNanos(0), Actor::Daemon.number(), event);
        let records = step(&mut clone.roles, &mut Answers::default(), batch);
        clone.next = Seq(clone.next.0 + records.len() as u64);
        let mut all = Vec::new();
        for record in &records {
            let mut out = Vec::new();
            effects(record, &clone.roles.view().settings, clone.process.nonce, &mut out);
            all.extend(out.into_iter().map(|effect| (record.seq, effect)));
        }
        all
    }
}
