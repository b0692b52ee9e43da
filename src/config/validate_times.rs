//! Checks the lease timing: one lost heartbeat must not cause a fence, and fencing must fit within the lease.

use super::finding::{ConfigFault, Findings};
use super::keys::Lease;
use super::schema::Config;
use super::units::duration_text;
use super::words::FencingMode;
use pgfo_replay::Nanos;

/// Remedies suggest durations in multiples of this step.
const STEP: Nanos = Nanos::from_millis(100);

/// The keys that the lease checks depend on.
const LEASE_KEYS: [&str; 5] =
    ["lease.duration", "fencing.mode", "fencing.reserve", "heartbeat.interval", "heartbeat.timeout"];
const ESCALATION_KEYS: [&str; 3] = ["escalation.attempts", "escalation.interval", "escalation.timeout"];

pub(super) fn validate(config: &Config, findings: &mut Findings<'_>) {
    validation(config, findings);
    if config.fencing.mode == FencingMode::Off || !findings.are_sound(&LEASE_KEYS) {
        return;
    }
    let times = LeaseTimes::of(config);
    if let Err(fault) = times.reserve_fits() {
        findings.error("fencing.reserve", fault);
        return;
    }
    if let Err(fault) = times.outlasts_one_lost_heartbeat() {
        findings.error("lease.duration", fault);
    }
    if let Err(fault) = config.survives_chosen_stall() {
        findings.warn("timing.preset", fault);
    }
    detection(config, findings);
}

/// A validation that hangs counts as a veto, after which the next member runs for election. If the promotion timed out first,
/// pgfo could not know that PostgreSQL never received the promote request, and would fence it.
fn validation(config: &Config, findings: &mut Findings<'_>) {
    let failover = &config.failover;
    let most = Nanos(failover.promote_timeout.0 / 2);
    if failover.validation_command.is_none()
        || !findings.are_sound(&["failover.promote_timeout", "failover.validation_timeout"])
        || failover.validation_timeout <= most
    {
        return;
    }
    let problem = format!(
        "the validation may take {}, which is more than half of failover.promote_timeout {}; that timeout includes \
         the validation",
        duration_text(failover.validation_timeout),
        duration_text(failover.promote_timeout),
    );
    let remedy =
        format!("lower it to \"{}\" or less, or raise failover.promote_timeout", duration_text(most));
    findings.error("failover.validation_timeout", ConfigFault::new(problem, remedy));
}

/// The durations that the lease checks use.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTimes {
    /// `lease.duration`.
    pub lease: Nanos,
    /// `fencing.reserve`.
    pub reserve: Nanos,
    /// `heartbeat.interval`.
    pub heartbeat: Nanos,
    /// `heartbeat.timeout`.
    pub timeout: Nanos,
}

impl Config {
    /// Adjusts this configuration for a reload over `running`. A change of the default lease duration would require a restart,
    /// so the current duration is kept if the preset is the same and the new timing settings fit within it.
    pub fn keeping_default_lease(mut self, running: &Self) -> Self {
        let times = LeaseTimes { lease: running.lease.duration, ..LeaseTimes::of(&self) };
        let fits = self.fencing.mode == FencingMode::Off || times.outlasts_one_lost_heartbeat().is_ok();
        let is_default = !self.file.sets("lease.duration") && !running.file.sets("lease.duration");
        if is_default && fits && self.timing == running.timing {
            self.lease.duration = times.lease;
        }
        self
    }

    /// Returns the longest `fencing.reserve` that the other timing settings allow, in whole milliseconds.
    pub fn longest_reserve(&self) -> Nanos {
        let times = LeaseTimes::of(self);
        let spare = self.lease.counted().0.saturating_sub(times.one_lost_heartbeat().0);
        let limit = Nanos(spare.min(times.lease.0 / 2).saturating_sub(1));
        Nanos::from_millis(limit.as_millis()).max(times.reserve)
    }
}

impl LeaseTimes {
    pub(super) const fn of(config: &Config) -> Self {
        Self {
            lease: config.lease.duration,
            reserve: config.fencing.reserve,
            heartbeat: config.heartbeat.interval,
            timeout: config.heartbeat.timeout,
        }
    }

    /// Checks that the time reserved for fencing is less than half of the lease.
    pub fn reserve_fits(self) -> Result<(), ConfigFault> {
        let Self { lease, reserve, .. } = self;
        if reserve.0.saturating_mul(2) < lease.0 {
            return Ok(());
        }
        let problem = format!(
            "the reserve {} is not less than half of lease.duration {}",
            duration_text(reserve),
            duration_text(lease)
        );
        let remedy = format!("lower it below {}, or raise lease.duration", duration_text(Nanos(lease.0 / 2)));
        Err(ConfigFault::new(problem, remedy))
    }

    const fn one_lost_heartbeat(self) -> Nanos {
        Nanos(self.heartbeat.0.saturating_mul(2).saturating_add(self.timeout.0))
    }

    /// Checks that the lease survives one lost heartbeat.
    pub fn outlasts_one_lost_heartbeat(self) -> Result<(), ConfigFault> {
        let Self { lease, reserve, heartbeat, timeout } = self;
        let counted = Lease { duration: lease }.counted();
        let usable = Nanos(counted.0.saturating_sub(reserve.0));
        let needed = self.one_lost_heartbeat();
        if usable > needed {
            return Ok(());
        }
        let problem = format!(
            "the primary can use {} of the lease ({} × 0.98 - fencing.reserve {}), but one lost heartbeat takes {} \
             (2 × heartbeat.interval {} + heartbeat.timeout {}), so one lost heartbeat would fence a healthy primary",
            duration_text(usable),
            duration_text(lease),
            duration_text(reserve),
            duration_text(needed),
            duration_text(heartbeat),
            duration_text(timeout),
        );
        let least = needed.0.saturating_add(reserve.0) / 98 * 100;
        let least = Nanos((least / STEP.0 + 1).saturating_mul(STEP.0));
        let remedy = format!(
            "raise it to \"{}\" or more, or lower heartbeat.interval or heartbeat.timeout",
            duration_text(least)
        );
        Err(ConfigFault::new(problem, remedy))
    }
}

/// Warns if failure detection is slower than the lease. That is safe, but detection then determines the failover time.
fn detection(config: &Config, findings: &mut Findings<'_>) {
    if !findings.are_sound(&ESCALATION_KEYS) {
        return;
    }
    let (heartbeat, escalation) = (&config.heartbeat, &config.escalation);
    let total = heartbeat.interval.0.saturating_add(heartbeat.timeout.0).saturating_add(escalation.total().0);
    if total <= config.lease.duration.0 {
        return;
    }
    let problem = format!(
        "detecting a failed host takes up to {} (heartbeat.interval {} + heartbeat.timeout {} + escalation {}), \
         which is longer than lease.duration {}",
        duration_text(Nanos(total)),
        duration_text(heartbeat.interval),
        duration_text(heartbeat.timeout),
        duration_text(escalation.total()),
        duration_text(config.lease.duration),
    );
    findings.warn(
        "escalation.attempts",
        ConfigFault::new(problem, "lower the attempts or the timeouts for a faster failover"),
    );
}
