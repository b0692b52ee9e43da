//! V6: under the available policy, commits resume within the lease when one standby is lost. Only the first fault of a run is
//! checked, and only until the second one begins. A standby that stalls while its daemon responds is waited for one lease longer, and
//! at least 3 s (Q11).

use super::{Fact, Fault, Hearing, Invariant};
use pgfo_core::{Nanos, Quorum};

pub(super) fn invariant() -> Invariant {
    let (mut faults, mut applies, mut stalls) = (0, false, false);
    let says = "under the available policy, commits resume within the lease when one standby is lost";
    Invariant::new("V6", &[Hearing::Commit, Hearing::Rest], says, move |world, fact| {
        match fact {
            Fact::FaultBegan(timed) => {
                faults += u32::from(!matches!(timed.fault, Fault::LeftoverUpstream { .. }));
                stalls = matches!(timed.fault, Fault::FreezePostgres { .. } | Fault::LagStandby { .. });
                let is_loss = matches!(
                    timed.fault,
                    Fault::KillHost { .. }
                        | Fault::FreezeHost { .. }
                        | Fault::KillPostgres { .. }
                        | Fault::StopPostgres { .. }
                        | Fault::FreezePostgres { .. }
                        | Fault::LagStandby { .. }
                        | Fault::WalStoreFull { .. }
                );
                let primary = world.node(world.scenario.primary);
                // Some seeds give a member a shorter lease than a daemon accepts.
                let settings = &primary.settings;
                let is_accepted =
                    settings.lease_duration.0 > 2 * settings.heartbeat_interval.0 + settings.fence_reserve.0;
                applies = faults == 1
                    && is_accepted
                    && is_loss
                    && timed.fault.member() != Some(primary.id)
                    && Quorum::of(&primary.settings).voters > 2
                    && !world.scenario.replication.strict;
            }
            Fact::Acknowledged { commit, waited, .. } if applies => {
                let lease = world.node(commit.member).settings.lease_duration;
                if waited.0 > lease.0 + if stalls { lease.max(Nanos::from_millis(3_000)).0 } else { 0 } {
                    return Err(format!("a commit on m{} waited for {waited}", commit.member.0));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
