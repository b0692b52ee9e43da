//! A daemon and a guard that don't see the PostgreSQL which answers them: they run in another container, or their
//! configuration names another data directory (I1, I2). It decides nothing.

use super::fact::Fact;
use super::faults::RESTART;
use super::queue::Happening;
use super::world::World;
use crate::core::Nanos;
use crate::events::{Actor, FenceOutcome, MemberId, Observation, PostgresIdentity, ProbeReport};

/// Where daemon and guard look for their PostgreSQL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Sight {
    #[default]
    Whole,
    /// In another data directory; its processes can be seen.
    Elsewhere,
    /// Where none of its processes can be seen.
    Hidden,
    /// At the port of another cluster's primary.
    OtherCluster,
}

impl World {
    /// Daemon and guard are started anew, and look there from then on. `alone`: PostgreSQL goes on, as it does where no service
    /// manager ties it to its guard.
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

    /// The prober looks who answers, before it tells the answer. What would say nothing new is left out here.
    pub(super) fn tell_identity(&mut self, id: MemberId, report: &ProbeReport) {
        let ProbeReport::Answered(answer) = report else { return };
        let now = self.now();
        let node = self.node_mut(id);
        let (sight, unknown) = (node.sight, now < node.unidentified_until);
        let Some(daemon) = node.daemon.as_mut() else { return };
        let new = daemon.sight_told.replace(sight) != Some(sight);
        let told = &daemon.roles.view().stranger;
        let is_news = match sight {
            _ if unknown != matches!(told, Some(PostgresIdentity::Unknown { .. })) => true,
            Sight::Whole => new && told.is_some(),
            _ => new,
        };
        if !is_news {
            return;
        }
        let identity = match sight {
            _ if unknown => PostgresIdentity::Unknown { why: "postmaster.pid can't be read".to_owned() },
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

    /// Whether a fence finds nothing of the PostgreSQL that runs. One that works elsewhere is found by a daemon that it has
    /// answered.
    pub(super) fn fences_blindly(&self, id: MemberId) -> bool {
        let node = self.node(id);
        match node.sight {
            Sight::Whole | Sight::OtherCluster => false,
            Sight::Elsewhere => node.daemon.as_ref().is_none_or(|d| d.sight_told != Some(Sight::Elsewhere)),
            Sight::Hidden => true,
        }
    }

    /// L7, where nothing is found: what is left of PostgreSQL is told by whether anybody listens for it still, which says
    /// nothing of a backend that outlived its postmaster.
    pub(super) fn fence_blindly(&mut self, id: MemberId) {
        self.fact(Fact::FenceBegan { member: id, by_guard: false, was_writable: false });
        self.tell(|_| format!("m{} FENCE finds nothing", id.0));
        let took = Nanos(3_000_000);
        let node = self.node_mut(id);
        node.guard.begin_fence();
        node.guard.fencing = false;
        let sight = node.sight;
        let Some(p) = node.postgres.as_mut() else { return };
        // Another container's data directory is the same volume; another directory is sealed in vain.
        p.signal |= sight == Sight::Hidden;
        let nothing_left = !p.lives();
        let trouble = (!nothing_left).then(|| "it answers still".to_owned());
        let outcome = FenceOutcome { sealed: true, nothing_left, killed: 0, took, trouble };
        self.for_daemon(id, took, Happening::FenceEnded(Box::new(outcome)));
    }
}
