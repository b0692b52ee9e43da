//! Limits how long a promotion may wait for the WAL archive. This module never kills a process that PostgreSQL itself started.

use crate::processes::process;
use pgfo_system::proc;
use pgfo_system::restore_command::MARK_RUNNING;
pub(crate) use pgfo_system::restore_command::{
    end_asking, frozen, hides_other, is_of_other_file, is_pgfos, is_untied, limited_to, only_of, original,
};
use rustix::process::{PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use std::io;
use std::path::Path;
use std::time::Duration;

/// The time that the archive gets to report whether one timeline exists, while the cluster accepts no writes.
pub(crate) const PATIENCE: Duration = Duration::from_secs(2);

/// Kills the child processes of an archive lookup that has taken too long, so that the timeline counts as absent. The enclosing
/// shell keeps running, because PostgreSQL shuts down if a signal terminates its command. Returns how many processes were
/// killed.
pub(crate) fn end_question(data_dir: &Path) -> io::Result<usize> {
    let mut ended = 0;
    for shell in process::scan(data_dir).map_err(io::Error::other)? {
        if !proc::title(shell.pid)?.contains(MARK_RUNNING) || process::age(shell.pid)? < PATIENCE {
            continue;
        }
        let mut below = process::children(shell.pid)?;
        let mut at = 0;
        while let Some(pid) = below.get(at).copied() {
            below.extend(process::children(pid)?);
            at += 1;
        }
        for pid in below {
            let Some(raw) = rustix::process::Pid::from_raw(pid) else { continue };
            let sent = pidfd_open(raw, PidfdFlags::empty())
                .and_then(|process| pidfd_send_signal(&process, Signal::KILL));
            ended += usize::from(sent.is_ok());
        }
    }
    Ok(ended)
}
