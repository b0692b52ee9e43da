//! The actions applied to a cluster while clients write: faults and operator commands.

use crate::testbed::{Cluster, Deadline, Node};
use anyhow::ensure;
use std::time::{Duration, Instant};

/// The timeout for an operator command. Commands that wait for the cluster need less time than this.
const ORDERED_WITHIN: Duration = Duration::from_secs(120);
/// How long to wait until a switchover is possible. The primary decides from the heartbeats that it has received, and a member
/// that has just started has reported little about itself.
const READY_WITHIN_SECS: u64 = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Act {
    Postmaster,
    Host,
    Daemon,
    FrozenPostmaster,
    FrozenDaemon,
    FrozenHost,
    Isolated,
    Switchover,
    Restart,
    RestartAll,
    Pause,
}

impl Act {
    pub(super) const ALL: [Self; 11] = [
        Self::Postmaster,
        Self::Host,
        Self::Daemon,
        Self::FrozenPostmaster,
        Self::FrozenDaemon,
        Self::FrozenHost,
        Self::Switchover,
        Self::Restart,
        Self::RestartAll,
        Self::Pause,
        // This must be the last entry: it needs network namespaces, which are not available everywhere.
        Self::Isolated,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Postmaster => "postmaster killed",
            Self::Host => "host killed",
            Self::Daemon => "daemon killed",
            Self::FrozenPostmaster => "postmaster frozen",
            Self::FrozenDaemon => "daemon frozen",
            Self::FrozenHost => "host frozen",
            Self::Isolated => "isolated",
            Self::Switchover => "switchover",
            Self::Restart => "restart",
            Self::RestartAll => "restart --all",
            Self::Pause => "pause, resume",
        }
    }

    /// Returns how many takeovers the action requests, or `None` if it is not an operator command.
    pub(super) const fn ordered(self) -> Option<u64> {
        match self {
            Self::Switchover | Self::RestartAll => Some(1),
            Self::Restart | Self::Pause => Some(0),
            _ => None,
        }
    }

    /// Returns true if the action kills the daemon or the guard.
    pub(super) const fn ends_processes(self) -> bool {
        matches!(self, Self::Host | Self::Daemon)
    }

    /// Returns true if a takeover may begin just as the action ends. Until then, the other members wait for a lease that is
    /// about to expire.
    pub(super) const fn acts_late(self) -> bool {
        matches!(self, Self::FrozenPostmaster | Self::FrozenDaemon | Self::FrozenHost | Self::Isolated)
    }

    /// Applies the action to `node`. An action that has a duration takes `lasts`. For a frozen host, returns the time at which
    /// the host resumed.
    pub(super) fn perform(
        self,
        cluster: &Cluster,
        node: &Node,
        lasts: Duration,
    ) -> anyhow::Result<Option<Instant>> {
        let wait = || std::thread::sleep(lasts);
        match self {
            Self::Postmaster => node.kill_postmaster()?,
            Self::Host => {
                node.kill_node()?;
                wait();
                node.start_daemon()?;
            }
            Self::Daemon => {
                node.kill_daemon()?;
                wait();
                node.start_daemon()?;
            }
            Self::FrozenPostmaster => {
                node.freeze_postmaster()?;
                wait();
                // The postmaster may have been fenced and not yet restarted.
                let _gone = node.thaw_postmaster();
            }
            Self::FrozenDaemon => {
                node.freeze_daemon()?;
                wait();
                node.thaw_daemon()?;
            }
            Self::FrozenHost => {
                node.freeze_node()?;
                wait();
                let thawed = Instant::now();
                node.thaw_node()?;
                return Ok(Some(thawed));
            }
            Self::Isolated => {
                cluster.isolate(node.name())?;
                wait();
                cluster.reconnect(node.name())?;
            }
            Self::Switchover => {
                cluster.wait_until(
                    "a switchover to be possible",
                    Deadline::secs(READY_WITHIN_SECS),
                    || order(node, &["switchover", "--dry-run"]).map_err(|why| why.to_string()),
                )?;
                order(node, &["switchover"])?;
            }
            Self::Restart => order(node, &["restart"])?,
            Self::RestartAll => order(node, &["restart", "--all"])?,
            Self::Pause => {
                order(node, &["pause"])?;
                wait();
                order(node, &["resume"])?;
            }
        }
        Ok(None)
    }
}

fn order(asked: &Node, what: &[&str]) -> anyhow::Result<()> {
    let config = asked.config_file().to_string_lossy().into_owned();
    let output = asked.pgfo(&[what, &["--config", &config]].concat(), ORDERED_WITHIN)?;
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    ensure!(output.status.success(), "pgfo {} failed with {}:\n{said}", what.join(" "), output.status);
    Ok(())
}
