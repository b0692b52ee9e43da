//! What the upgrade and the ways back share: how far the cluster is, its pause, and the wait for its standbys.

use super::cluster::{Cluster, Records};
use crate::pause::operator;
use crate::request::submit;
use crate::wait::{Progress, poll};
use pgfo_api::status::{Role, State};
use pgfo_api::upgrade::{Phase, Record};
use pgfo_host::exit::Refusal;
use pgfo_system::control::Command;
use serde::de::IgnoredAny;
use std::time::Duration;

/// The reason by which an upgrade recognizes its own pause.
pub(super) const PAUSE_REASON: &str = "pgfo upgrade";
/// The longest pause that the cluster accepts. No member can start PostgreSQL after its end either (U1).
const PAUSE: Duration = Duration::from_secs(24 * 3600);
const AGREED_WITHIN: Duration = Duration::from_secs(30);
const STREAMING_WITHIN: Duration = Duration::from_secs(120);

/// U3: returns the record of an upgrade whose new version may have accepted writes. Only the primary's record decides that, unless
/// the primary has been removed, or the operator has made a standby the primary.
pub(super) fn opened<'r>(
    cluster: &Cluster<'_>,
    records: &'r Records<'_>,
) -> Result<Option<&'r Record>, Refusal> {
    let term = cluster.status()?.term;
    let all = records.iter().filter_map(|(name, record)| Some((*name, record.as_ref().ok()?.as_ref()?)));
    let is_open = |name: &str, it: &Record| match it.phase {
        Phase::Ready | Phase::Open if term > it.term => true,
        Phase::Open => name == it.plan.primary || !cluster.members.contains(&&*it.plan.primary),
        phase => phase == Phase::Complete,
    };
    let is_undone = all.clone().any(|(_, record)| record.discards_new);
    Ok(all.filter(|(name, record)| !is_undone && is_open(name, record)).map(|(_, record)| record).next())
}

pub(super) fn is_kept(name: &str, record: &Record) -> bool {
    record.plan.keep.as_deref() == Some(name)
}

pub(super) fn pause(cluster: &Cluster<'_>) -> Result<(), Refusal> {
    let lasts_ms = PAUSE.as_secs() * 1000;
    let command = Command::Pause { lasts_ms, by: operator(), reason: PAUSE_REASON.to_owned() };
    submit::<IgnoredAny>(cluster.config, command, AGREED_WITHIN)?.1.outcome().map(|IgnoredAny| ())
}

/// Waits until the standbys stream, except those that are `absent` or delayed, and returns the primary.
pub(super) fn await_standbys(cluster: &Cluster<'_>, absent: &[&str]) -> Result<String, Refusal> {
    poll(STREAMING_WITHIN, || {
        let status = cluster.status()?;
        let Some(primary) = status.primary.clone() else {
            return Ok(Progress::Pending("there is no primary".to_owned()));
        };
        let is_late = |it: &&pgfo_api::status::Member| {
            let streams =
                it.state == State::Streaming || it.priority == Some(0) && it.state == State::NotStreaming;
            let takes_part = matches!(it.role, Role::Primary | Role::Witness) || streams;
            !absent.contains(&it.name.as_str()) && !(takes_part && (!it.votes || it.able == Some(true)))
        };
        Ok(match status.members.iter().find(is_late) {
            Some(late) => {
                Progress::Pending(format!("{} does not stream or vote yet; see `pgfo status`", late.name))
            }
            None => Progress::Done(primary),
        })
    })
}
