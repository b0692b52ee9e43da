//! Inter-process locks: blocks of loopback ports, and slots that limit how many clusters run at once. Each lock is held through
//! an open file, so the kernel releases it however the holder exits.

use super::error::{DemoError, Result};
use super::wait::Deadline;
use procfs_core::{FromRead as _, Uptime};
use std::fs::{File, OpenOptions, TryLockError};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// This is below Linux's ephemeral ports (32768 and up), so an outgoing connection cannot take one of these ports.
const PORT_FIRST: u16 = 20_000;
/// Enough for eight members, each with a PostgreSQL port, a daemon port, an HTTP port and a spare port.
const BLOCK_PORTS: u16 = 32;
/// The last block ends below the ephemeral ports.
const BLOCKS: u16 = 390;
/// A slot is held for seconds, so polling more often gains nothing.
const SLOT_POLL: Duration = Duration::from_millis(100);
/// A further cluster starts once a quarter of a processor has been idle for this long.
const IDLE_WINDOW: Duration = Duration::from_millis(500);
/// Other programs may keep the processors busy indefinitely.
const IDLE_WAIT_MAX: Duration = Duration::from_secs(120);

/// A block of free loopback ports, reserved until it is dropped.
#[derive(Debug)]
pub struct PortBlock {
    next: u16,
    end: u16,
    _lock: File,
}

impl PortBlock {
    /// Reserves a block that no other sandbox holds and in which no port is in use.
    pub fn take() -> Result<Self> {
        // Each process starts at a different block, so that processes do not compete for the same blocks.
        let start = u16::try_from(std::process::id() % u32::from(BLOCKS)).unwrap_or(0);
        for offset in 0..BLOCKS {
            let block = (start + offset) % BLOCKS;
            let first = PORT_FIRST + block * BLOCK_PORTS;
            let lock = open(&format!("ports-{first}"))?;
            if lock.try_lock().is_err() {
                continue;
            }
            let free =
                (first..first + BLOCK_PORTS).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok());
            if free {
                return Ok(Self { next: first, end: first + BLOCK_PORTS, _lock: lock });
            }
        }
        let to = PORT_FIRST + BLOCKS * BLOCK_PORTS - 1;
        Err(DemoError::NoPorts { ports: BLOCK_PORTS, from: PORT_FIRST, to })
    }

    /// Returns the next port of the block.
    #[allow(
        clippy::should_implement_trait,
        reason = "running out of ports is an error, not the end of an iteration"
    )]
    pub fn next(&mut self) -> Result<u16> {
        if self.next == self.end {
            return Err(DemoError::State(format!("a sandbox has {BLOCK_PORTS} ports; use fewer members")));
        }
        self.next += 1;
        Ok(self.next - 1)
    }
}

/// Waits for one of `slots` slots in which to run a cluster. The slot is held until the file is dropped.
///
/// # Errors
/// Returns an error if the lock directory is not writable.
///
/// # Panics
/// Panics if `slots` is 0.
pub fn take_slot(slots: u16) -> Result<File> {
    assert!(slots > 0, "a cluster needs a slot to run in");
    loop {
        if let Some(slot) = (0..slots).find_map(|number| try_slot(number).transpose()) {
            return slot;
        }
        std::thread::sleep(SLOT_POLL);
    }
}

/// Waits until the processors have time for a further cluster. Heartbeats and probes cost the same on a slow machine, so clusters
/// beyond its capacity gain no throughput, and cause timeouts in each other. Two clusters may always run.
///
/// # Errors
/// Returns an error if the lock directory is not writable, or if `/proc/uptime` cannot be read.
pub fn await_idle_processor(slots: u16) -> Result<()> {
    let deadline = Deadline::after(IDLE_WAIT_MAX);
    // The waiting processes take turns, so that one idle moment does not start all of them.
    let turn = open("turn")?;
    turn.lock().map_err(DemoError::io("lock", &dir()))?;
    while !deadline.has_passed() && slots_taken(slots)? >= 2 {
        let before = idle_time()?;
        std::thread::sleep(IDLE_WINDOW);
        if idle_time()?.saturating_sub(before) >= IDLE_WINDOW / 4 {
            break;
        }
    }
    Ok(())
}

/// Returns how long the processors have been idle in total.
fn idle_time() -> Result<Duration> {
    let path = Path::new("/proc/uptime");
    let uptime =
        Uptime::from_file(path).map_err(std::io::Error::other).map_err(DemoError::io("read", path))?;
    Ok(uptime.idle_duration())
}

fn slots_taken(slots: u16) -> Result<usize> {
    (0..slots).map(|number| Ok(usize::from(try_slot(number)?.is_none()))).sum()
}

fn try_slot(number: u16) -> Result<Option<File>> {
    let file = open(&format!("slot-{number}"))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(source)) => Err(DemoError::Io { doing: "lock", path: dir(), source }),
    }
}

/// Each user has a separate directory, because another user's files could not be opened for writing.
fn dir() -> PathBuf {
    std::env::temp_dir().join(format!("pgfo-locks-{}", rustix::process::geteuid().as_raw()))
}

fn open(name: &str) -> Result<File> {
    let dir = dir();
    std::fs::create_dir_all(&dir).map_err(DemoError::io("create", &dir))?;
    let path = dir.join(name);
    let opened = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
    opened.map_err(DemoError::io("open", &path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_blocks_never_overlap() {
        let (mut a, mut b) = (PortBlock::take().unwrap(), PortBlock::take().unwrap());
        assert!(a.next().unwrap().abs_diff(b.next().unwrap()) >= BLOCK_PORTS);
    }
}
