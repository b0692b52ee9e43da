//! Inter-process locks: blocks of loopback ports, and slots that limit how many clusters run at once. Each lock is held through
//! an open file, so the kernel releases it however the holder exits.

use super::error::{DemoError, Result};
use std::fs::{File, OpenOptions, TryLockError};
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;

/// This is below Linux's ephemeral ports (32768 and up), so an outgoing connection cannot take one of these ports.
const PORT_FIRST: u16 = 20_000;
/// Enough for eight members, each with a PostgreSQL port, a daemon port, an HTTP port and a spare port.
const BLOCK_PORTS: u16 = 32;
/// The last block ends below the ephemeral ports.
const BLOCKS: u16 = 390;
/// A slot is held for seconds, so polling more often gains nothing.
const SLOT_POLL: Duration = Duration::from_millis(100);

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
        for number in 0..slots {
            let file = open(&format!("slot-{number}"))?;
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::WouldBlock) => {}
                Err(TryLockError::Error(source)) => {
                    return Err(DemoError::Io { doing: "lock", path: dir(), source });
                }
            }
        }
        std::thread::sleep(SLOT_POLL);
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
