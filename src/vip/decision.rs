//! Decides whether this member holds the virtual address, and until when (L13). The decision reads no clock and changes nothing.

use pgfo_core::BootNanos;
use pgfo_core::routing::LeaseEnd;

const SECOND: u64 = 1_000_000_000;
/// The lifetime of the address during a pause, when there is no lease. It covers a restart of this process.
const PAUSED_LIFETIME: u64 = 5 * SECOND;

/// Everything that the decision depends on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    pub(super) now: BootNanos,
    /// Whether clients may be routed to this member as the primary.
    pub(super) is_primary: bool,
    pub(super) lease: Option<LeaseEnd>,
    /// Whether the postmaster exists. It may be suspended.
    pub(super) is_running: bool,
    /// Whether the daemon is connected and has published the role recently.
    pub(super) is_role_current: bool,
    /// Whether the running PostgreSQL has answered that it is in recovery.
    pub(super) is_read_only: bool,
    /// Whether this member has the address, and has not found another host that answers for it.
    pub(super) is_sole_holder: bool,
    /// Whether this process has just started, and has yet to learn the role or which postmaster it refers to.
    pub(super) is_starting: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Add or renew the address, and announce it.
    Serve {
        until: BootNanos,
    },
    /// Renew the address without announcing it, while PostgreSQL restarts during a pause.
    Keep {
        until: BootNanos,
    },
    /// Leave the address to its lifetime, which the previous process derived from the lease.
    Wait,
    /// Remove the address but keep its connections, because a suspended primary may resume (L14).
    Withdraw,
    Remove,
}

/// A pause does not prove that no other member is promoted once the postmaster has exited: the other members may confirm the exit,
/// or the operator may adopt one of them. The address therefore outlives the postmaster only while the daemon can report the end of
/// the pause. The daemon may be cut off from the other members, so the address also goes as soon as another host answers for it.
pub(super) fn decide(facts: &Facts) -> Decision {
    let paused_until = BootNanos(facts.now.0 + PAUSED_LIFETIME);
    match facts.lease {
        Some(LeaseEnd::At(until)) if facts.is_primary && facts.now < until => Decision::Serve { until },
        Some(LeaseEnd::Open) if facts.is_primary => Decision::Serve { until: paused_until },
        Some(LeaseEnd::Open) if facts.is_role_current && facts.is_sole_holder && !facts.is_read_only => {
            Decision::Keep { until: paused_until }
        }
        _ if facts.is_starting => Decision::Wait,
        Some(LeaseEnd::At(_)) if facts.is_running => Decision::Withdraw,
        _ => Decision::Remove,
    }
}

/// Returns the kernel lifetime in seconds. It is rounded up, so that the kernel never removes the address during the lease.
pub(super) fn lifetime(now: BootNanos, until: BootNanos) -> u64 {
    until.0.saturating_sub(now.0).div_ceil(SECOND).max(1)
}

/// Returns when to renew a lifetime that is set at `now`.
pub(super) fn renewal(now: BootNanos, until: BootNanos) -> BootNanos {
    BootNanos(now.0 + (until.0.saturating_sub(now.0) / 3).clamp(SECOND / 5, SECOND))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> BootNanos {
        BootNanos(millis * 1_000_000)
    }

    const PRIMARY: Facts = Facts {
        now: at(1000),
        is_primary: true,
        lease: Some(LeaseEnd::At(at(4500))),
        is_running: true,
        is_role_current: true,
        is_read_only: false,
        is_sole_holder: true,
        is_starting: false,
    };

    #[test]
    fn the_address_follows_the_lease_and_the_postmaster() {
        let serve = Decision::Serve { until: at(4500) };
        assert_eq!(decide(&PRIMARY), serve);
        assert_eq!(decide(&Facts { is_role_current: false, is_sole_holder: false, ..PRIMARY }), serve);
        assert_eq!(decide(&Facts { now: at(4500), ..PRIMARY }), Decision::Withdraw);
        assert_eq!(decide(&Facts { is_primary: false, is_running: false, ..PRIMARY }), Decision::Remove);
        assert_eq!(decide(&Facts { is_primary: false, lease: None, ..PRIMARY }), Decision::Remove);
        assert_eq!(decide(&Facts { is_primary: false, is_starting: true, ..PRIMARY }), Decision::Wait);
    }

    #[test]
    fn a_pause_keeps_the_address_unless_another_member_may_have_taken_over() {
        let paused = Facts { lease: Some(LeaseEnd::Open), ..PRIMARY };
        assert_eq!(decide(&Facts { is_role_current: false, ..paused }), Decision::Serve { until: at(6000) });
        let restarting = Facts { is_primary: false, ..paused };
        assert_eq!(decide(&restarting), Decision::Keep { until: at(6000) });
        assert_eq!(decide(&Facts { is_role_current: false, ..restarting }), Decision::Remove);
        assert_eq!(decide(&Facts { is_sole_holder: false, ..restarting }), Decision::Remove);
        assert_eq!(decide(&Facts { is_read_only: true, ..restarting }), Decision::Remove);
    }

    #[test]
    fn the_lifetime_is_rounded_up_and_renewed_early() {
        assert_eq!([900, 1001, 2000, 4500].map(|until| lifetime(at(1000), at(until))), [1, 1, 1, 4]);
        assert_eq!(
            [1000, 2500, 60_000].map(|until| renewal(at(1000), at(until))),
            [1200, 1500, 2000].map(at)
        );
    }
}
