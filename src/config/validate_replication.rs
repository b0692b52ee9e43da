//! Checks that the members and the timing suit the replication mode.

use super::finding::{ConfigFault, Findings};
use super::keys::{Member, Replication};
use super::replication::check_synchronous_name;
use super::schema::Config;
use super::units::duration_text;
use pgfo_replay::Nanos;

/// The primary needs up to this many heartbeats to notice a lost standby and to stop waiting for it.
const HEARTBEATS_PER_LEASE_MIN: u64 = 4;

pub(super) fn validate(config: &Config, members: &[Member], findings: &mut Findings<'_>) {
    let replication = config.replication;
    if !replication.is_quorum() {
        if config.file.replication == replication
            && replication != Replication::ASYNCHRONOUS
            && findings.are_sound(&["replication.mode"])
        {
            let problem = "replication.standbys and replication.policy have no effect in asynchronous mode";
            findings
                .warn("replication.mode", ConfigFault::new(problem, "set it to \"quorum\", or remove them"));
        }
        return;
    }
    for (index, member) in members.iter().enumerate() {
        if let Err(fault) = check_synchronous_name(&member.name) {
            findings.error(&format!("member[{}].name", index + 1), fault);
        }
    }
    // A new cluster has one member, and gets the others through `pgfo invite`.
    let others = members.iter().filter(|member| member.votes).count().saturating_sub(1);
    if members.len() > 1 && usize::from(replication.standbys) > others {
        let problem = format!(
            "{} standbys cannot confirm a commit, because only {others} members besides the primary have a vote",
            replication.standbys
        );
        // The key names a member, so that the warning is dropped once commands maintain the member list.
        findings.warn("member[1]", ConfigFault::new(problem, "lower replication.standbys, or add members"));
    }
    let least = Nanos(config.heartbeat.interval.0.saturating_mul(HEARTBEATS_PER_LEASE_MIN));
    if config.lease.duration < least && findings.are_sound(&["lease.duration", "heartbeat.interval"]) {
        let problem = format!(
            "the lease is shorter than {HEARTBEATS_PER_LEASE_MIN} heartbeats, so commits may wait longer than the lease when a \
             standby is lost"
        );
        let remedy = format!("raise it to \"{}\" or more, or lower heartbeat.interval", duration_text(least));
        findings.warn("lease.duration", ConfigFault::new(problem, remedy));
    }
}
