//! Simulates a daemon and a guard that cannot see the PostgreSQL instance that answers them, because they run in another
//! container or their configuration names another data directory (I1, I2). This module makes no decisions.

use super::fact::Fact;
use super::faults::RESTART;
use super::queue::Happening;
use super::transcript::HostEvent;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::{Actor, FenceOutcome, MemberId, Observation, PostgresIdentity, ProbeReport};

/// Where the daemon and the guard expect to find their PostgreSQL instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Sight {
    #[default]
    Whole,
    /// In another data directory. The processes of the instance are visible.
    Elsewhere,
    /// In an environment where no process of the instance is visible.
    Hidden,
    /// At the port of another cluster's primary.
    OtherCluster,
}

impl World {
    /// Restarts the daemon and the guard with a different `sight`. With `alone`, PostgreSQL keeps running, as it does if no
    /// service manager binds it to its guard.
    pub(super) fn turn_sight(&mut self, id: MemberId, sight: Sight, alone: bool) {
        self.crash_daemon(id);
        if alone {
            let fresh = self.fresh();
            self.node_mut(id).guard.restart(fresh);
        } else {
            self.kill_bound_guard(id);
        }
        self.node_mut(id).sight = sight;
        self.daemon_returns(id, self.now().plus(RESTART));
    }

    /// Reports the identity of the instance that answered, as the prober does before it reports the response. The simulator
    /// omits reports that contain nothing new.
    pub(super) fn report_identity(&mut self, id: MemberId, report: &ProbeReport) {
        let ProbeReport::Answered(answer) = report else { return };
        let now = self.now();
        let node = self.node_mut(id);
        let (sight, unknown) = (node.sight, now < node.unidentified_until);
        let Some(daemon) = node.daemon.as_mut() else { return };
        let new = daemon.reported_sight.replace(sight) != Some(sight);
        let reported = &daemon.roles.view().instance.unidentified;
        let is_news = match sight {
            _ if unknown != matches!(reported, Some(PostgresIdentity::Unknown { .. })) => true,
            Sight::Whole => new && reported.is_some(),
            _ => new,
        };
        if !is_news {
            return;
        }
        let identity = match sight {
            _ if unknown => PostgresIdentity::Unknown { why: "could not read postmaster.pid".to_owned() },
            Sight::Whole => PostgresIdentity::Own,
            Sight::Elsewhere | Sight::OtherCluster => {
                PostgresIdentity::Elsewhere { directory: "/data/moved".to_owned() }
            }
            Sight::Hidden => PostgresIdentity::OutOfSight { why: "no such process".to_owned() },
        };
        let postmaster_started = answer.postmaster_started;
        let seen = Observation::PostgresIdentified { postmaster_started, identity };
        self.observe(id, Actor::HeartbeatProber, seen);
    }

    /// Returns whether a fence would find no process of the running PostgreSQL instance. An instance in another data directory
    /// is found only by a daemon that has received a response from it.
    pub(super) fn fences_blindly(&self, id: MemberId) -> bool {
        let node = self.node(id);
        match node.sight {
            Sight::Whole | Sight::OtherCluster => false,
            Sight::Elsewhere => {
                node.daemon.as_ref().is_none_or(|d| d.reported_sight != Some(Sight::Elsewhere))
            }
            Sight::Hidden => true,
        }
    }

    /// Performs a fence that finds no process (L7). The outcome depends on whether the instance still listens for connections,
    /// which does not reveal a backend that outlived its postmaster.
    pub(super) fn fence_blindly(&mut self, id: MemberId) {
        self.fact(Fact::FenceBegan { member: id, by_guard: false, was_writable: false });
        self.transcribe_host(id, HostEvent::FenceBegan { by_guard: false });
        self.log_line(|_| format!("m{} FENCE finds no PostgreSQL process", id.0));
        let took = Nanos(3_000_000);
        let node = self.node_mut(id);
        node.guard.begin_fence();
        node.guard.fencing = false;
        let sight = node.sight;
        let Some(p) = node.postgres.as_mut() else { return };
        // The data directory in another container is the same volume. Sealing a different directory has no effect.
        p.signal |= sight == Sight::Hidden;
        let nothing_left = !p.lives();
        let trouble = (!nothing_left).then(|| "PostgreSQL still responds".to_owned());
        let outcome = FenceOutcome { sealed: true, nothing_left, killed: 0, took, trouble };
        self.for_daemon(id, took, Happening::FenceEnded(Box::new(outcome)));
    }
}
