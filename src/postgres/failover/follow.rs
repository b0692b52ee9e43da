//! Makes the local standby follow another primary. The state "streaming" alone is not success, because a standby that is past
//! the fork reports it forever. This module only reports signs of divergence and must never decide what to do about them.

use super::archive;
use super::freeze::{NO_SLOT, RETRY_INTERVAL};
use super::promotion::lines_to;
use super::settings::{UpstreamSettings, restoring};
use crate::connection::answer::{StartupWait, WalReceiver};
use crate::connection::outcome::{OperationError, Outcome};
use crate::format::setting_change::SettingChange;
use crate::session::{Session, StandbyState, alter_set, pause, since};
use pgfo_events::{Lsn, Timeline};
use pgfo_replay::Nanos;
use std::time::Duration;
use tokio::time::Instant;

/// If this many successive WAL receivers stream and no byte is replayed, the standby is not making progress.
const RECEIVERS_MAX: u32 = 5;
const RECEIVER_LASTS: Duration = Duration::from_secs(1);

/// A primary that has the WAL streams it within this time. After that, the archive may have the WAL.
const ARCHIVE_AFTER: Duration = Duration::from_secs(3);

const FIXED_UPSTREAM: &str = "primary_conninfo is set on PostgreSQL's command line and does not point to a server on the new timeline: start \
     PostgreSQL without that option";

/// The polling interval. A standby that is far behind is polled for a long time.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The polling interval while the standby waits for `recovery_min_apply_delay`, which may be hours.
const DELAYED_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The server to follow. The type cannot be printed, because it may contain a password.
pub struct FollowTarget {
    /// The value for `primary_conninfo`, from [`crate::ConnInfo::to_libpq_string`]. It can contain a password.
    pub primary_conninfo: String,
    /// The timeline that the new primary writes, if it is known.
    pub timeline: Option<Timeline>,
    /// Whether the target has no replication slot for this standby, so that `primary_slot_name` must be cleared.
    pub without_slot: bool,
    /// Whether the standby only streams the WAL that it lacks and is then frozen again (E7). The archive is not used in that
    /// case.
    pub in_passing: bool,
}

/// Signs that a standby is past the fork, or has a different timeline history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum DivergenceHint {
    /// The standby keeps streaming on this older timeline.
    #[display("the standby stays on timeline {_0}")]
    OldTimeline(Timeline),
    /// WAL receivers start and exit repeatedly, and nothing is replayed.
    #[display("the WAL receiver exits repeatedly and no WAL is replayed")]
    ReceiverFlaps,
}

/// The result of following a new primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Followed {
    /// The WAL receiver streams on the expected timeline, and replay has advanced or caught up.
    Streaming {
        /// The timeline that is being received.
        timeline: Timeline,
        /// The end of the received WAL.
        receive: Option<Lsn>,
        /// The end of the replayed WAL.
        replay: Option<Lsn>,
        /// The time from the call to this observation.
        took: Nanos,
    },
    /// The standby makes no progress and shows these signs. It probably needs a rewind.
    Diverged(DivergenceHint),
}

impl Session {
    /// Points the standby at `target`, waits until it follows, and restores the settings that a freeze changed to `old`. The
    /// operation is idempotent. Without `old`, `wal_retrieve_retry_interval` returns to the configuration file's value, and
    /// `restore_command` returns to the command that the freeze wrapped. Until the standby follows, the archive supplies only
    /// WAL of the target's timeline history, because a winner that died may have archived other WAL.
    pub async fn follow(
        &mut self,
        target: &FollowTarget,
        old: Option<&UpstreamSettings>,
        deadline: Instant,
    ) -> Outcome<Followed> {
        let started = Instant::now();
        self.open(deadline).await?;
        let before = self.query_state(deadline).await?;
        if !before.in_recovery {
            return Err(OperationError::Failed(
                "PostgreSQL is not in recovery: a primary cannot follow another server".to_owned(),
            ));
        }
        let mut settled = self.read_upstream_settings(deadline).await?;
        settled.keep_where_untied(old.unwrap_or(&UpstreamSettings::default()));
        let [restore_command, retry_interval] = restoring(&settled);
        let mut changes = vec![alter_set("primary_conninfo", &target.primary_conninfo)];
        // Until the standby follows, it retries as fast as during a freeze, because the new primary may not be ready yet.
        if before.retry_interval != RETRY_INTERVAL {
            changes.insert(0, alter_set("wal_retrieve_retry_interval", RETRY_INTERVAL));
        }
        if !archive::is_untied(&before.restore_command) {
            changes.insert(0, alter_set("restore_command", &archive::frozen(&before.restore_command)));
        }
        if target.without_slot {
            changes.insert(0, alter_set("primary_slot_name", ""));
        } else if before.slot == NO_SLOT {
            changes.insert(0, settled.slot_restoring());
        }
        self.alter(&changes, deadline).await?;
        // A fixed `primary_conninfo` may name several hosts, or a host that follows the target by now.
        let fixed = !target.in_passing && self.upstream_is_fixed(deadline).await?;
        let followed = match self.watch(target, fixed, &before, &retry_interval, started, deadline).await {
            Ok(followed @ Followed::Streaming { .. }) => followed,
            Ok(Followed::Diverged(_)) | Err(_) if fixed => {
                return Err(OperationError::Failed(FIXED_UPSTREAM.to_owned()));
            }
            other => other?,
        };
        if matches!(followed, Followed::Streaming { .. }) && !target.in_passing {
            self.alter(&[restore_command, retry_interval], deadline).await?;
        }
        Ok(followed)
    }

    /// Restores `wal_retrieve_retry_interval` after [`Self::follow`] has ended without a stream.
    pub async fn end_fast_retries(
        &mut self,
        old: Option<&UpstreamSettings>,
        deadline: Instant,
    ) -> Outcome<()> {
        let mut settled = self.read_upstream_settings(deadline).await?;
        settled.keep_where_untied(old.unwrap_or(&UpstreamSettings::default()));
        let [_, retry_interval] = restoring(&settled);
        self.alter(&[retry_interval], deadline).await
    }

    /// `own_retries` restores `wal_retrieve_retry_interval`.
    async fn watch(
        &mut self,
        target: &FollowTarget,
        fixed: bool,
        before: &StandbyState,
        own_retries: &SettingChange,
        started: Instant,
        deadline: Instant,
    ) -> Outcome<Followed> {
        let (mut receivers, mut last_pid, mut old_timeline, mut moved) =
            (0, before.receiver_pid, None, false);
        let (mut asked_archive, mut interval, mut receiver_since) = (false, POLL_INTERVAL, started);
        loop {
            let state = async {
                pause(deadline, interval, "the WAL receiver to stream on the new timeline").await?;
                self.open(deadline).await?;
                self.query_state(deadline).await
            };
            let state = match state.await {
                Ok(state) => state,
                // A server that was stopped meanwhile is no evidence about its data.
                Err(stop) if Instant::now() < deadline => return Err(stop),
                Err(stop) => {
                    // An old timeline is normal for a standby that has to catch up first, but not for a standby whose replay
                    // has stalled.
                    let hint = old_timeline.filter(|_| !moved).map(DivergenceHint::OldTimeline);
                    return hint.map(Followed::Diverged).ok_or(stop);
                }
            };
            moved |= state.replay > before.replay;
            // PostgreSQL starts no WAL receiver until the delay has passed, so fast retries gain nothing.
            let is_delayed = state.startup_wait == StartupWait::ApplyDelay && state.receiver.is_none();
            if is_delayed && !target.in_passing && interval == POLL_INTERVAL {
                interval = DELAYED_POLL_INTERVAL;
                self.alter(std::slice::from_ref(own_retries), deadline).await?;
            }
            if !asked_archive && started.elapsed() >= ARCHIVE_AFTER && !target.in_passing {
                asked_archive = true;
                self.ask_archive(target, &state, deadline).await?;
            }
            let in_effect = fixed || state.primary_conninfo == target.primary_conninfo;
            // The WAL receiver that was connected to the old upstream proves nothing, unless the target is that same upstream.
            let new_receiver = fixed
                || state.receiver_pid != before.receiver_pid
                || before.primary_conninfo == target.primary_conninfo;
            // A WAL receiver that never gets this far shows only that the upstream is not ready.
            let Some(timeline) = state.wanted_tli().filter(|_| in_effect && new_receiver) else { continue };
            // E21: the sender's position is unknown, but PostgreSQL soon ends a receiver whose WAL it cannot replay.
            let lasts = state.receiver_pid == last_pid && receiver_since.elapsed() >= RECEIVER_LASTS;
            if target.timeline.is_some_and(|expected| expected != timeline) {
                old_timeline = Some(timeline);
            } else if state.receiver.as_ref().is_some_and(WalReceiver::streams)
                && (moved || caught_up(&state) && (self.sessionless.is_none() || lasts))
            {
                let (receive, replay) = (state.receive, state.replay);
                return Ok(Followed::Streaming { timeline, receive, replay, took: since(started) });
            }
            if state.receiver_pid != last_pid {
                (last_pid, receiver_since) = (state.receiver_pid, Instant::now());
                receivers += 1;
            }
            if receivers >= RECEIVERS_MAX && !moved {
                // The missing WAL may have been removed on the primary, and may be in the archive.
                let may_ask = !asked_archive && !target.in_passing;
                if !may_ask || !self.ask_archive(target, &state, deadline).await? {
                    return Ok(Followed::Diverged(DivergenceHint::ReceiverFlaps));
                }
                (asked_archive, receivers) = (true, 0);
            }
        }
    }
}

impl Session {
    /// Lets the standby restore WAL that the new primary no longer has from the archive, limited to the timelines in the new
    /// primary's history. Returns whether there is an archive to use. The WAL receiver has already fetched the history file
    /// that lists these timelines.
    async fn ask_archive(
        &mut self,
        target: &FollowTarget,
        state: &StandbyState,
        deadline: Instant,
    ) -> Outcome<bool> {
        let lines = target.timeline.and_then(|timeline| lines_to(self.data_dir(), timeline));
        let own = match archive::hides_other(&state.restore_command) {
            true => self.command_of_files(deadline).await?,
            false => archive::original(&state.restore_command),
        };
        let (Some(lines), Some(own)) = (lines, own) else { return Ok(false) };
        let restore_command = archive::only_of(&lines, &own);
        self.alter(&[alter_set("restore_command", &restore_command)], deadline).await.map(|()| true)
    }
}

/// Returns whether all received WAL is replayed, and all WAL that the sender has announced is received.
fn caught_up(state: &StandbyState) -> bool {
    let sent = state.receiver.as_ref().and_then(|r| r.sender_lsn);
    state.replay.is_some() && state.replay >= state.receive && state.replay >= sent
}
