//! Tracks the progress of a copy from the output of PostgreSQL's programs.

use pgfo_events::rejoin::{Progress, Step};
use std::time::{Duration, Instant};

const RATE_KNOWN_AFTER_MS: u64 = 100;

/// Measures one copy. PostgreSQL's programs report kilobytes in lines such as `1234/56789 kB (2%) copied`.
pub(super) struct Meter {
    step: Step,
    /// When the program began to copy.
    begun: Option<Instant>,
    rest: Vec<u8>,
}

impl Meter {
    pub(super) fn new(step: Step) -> Self {
        Self { step, begun: None, rest: Vec::new() }
    }

    /// Consumes a chunk of a program's output, and returns the progress if the chunk reports any.
    pub(super) fn read(&mut self, bytes: &[u8]) -> Option<Progress> {
        self.rest.extend_from_slice(bytes);
        let end = self.rest.iter().rposition(|byte| matches!(byte, b'\n' | b'\r'))?;
        let lines: Vec<u8> = self.rest.drain(..=end).collect();
        let text = String::from_utf8_lossy(&lines);
        let (done, total) = text.split(['\n', '\r']).rev().find_map(kilobytes)?;
        Some(self.progress(done * 1024, total * 1024))
    }

    pub(super) fn progress(&mut self, done_bytes: u64, total_bytes: u64) -> Progress {
        let took = self.begun.get_or_insert_with(Instant::now).elapsed();
        self.at(done_bytes, total_bytes, took)
    }

    fn at(&self, done: u64, total: u64, took: Duration) -> Progress {
        let millis = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        let bytes_per_s = if millis < RATE_KNOWN_AFTER_MS { 0 } else { done.saturating_mul(1000) / millis };
        let left_s = total.saturating_sub(done).checked_div(bytes_per_s);
        Progress { step: self.step, done_bytes: done, total_bytes: total.max(done), bytes_per_s, left_s }
    }
}

fn kilobytes(line: &str) -> Option<(u64, u64)> {
    let (numbers, _) = line.split_once(" kB")?;
    let (done, total) = numbers.trim().rsplit(' ').next()?.split_once('/')?;
    Some((done.parse().ok()?, total.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_programs_report_is_read_however_it_is_cut() {
        let mut meter = Meter::new(Step::Rewind);
        assert_eq!(
            meter.read(b"pg_rewind: servers diverged at WAL location 0/3000000 on timeline 1\n 10"),
            None
        );
        let half = meter.read(b"24/2048 kB (50%) copied\n").unwrap();
        assert_eq!((half.done_bytes, half.total_bytes), (1 << 20, 2 << 20));
        let mut meter = Meter::new(Step::BaseBackup);
        let reported =
            meter.read(b"    7/9 kB (77%), 0/1 tablespace\r    8/9 kB (88%), 0/1 tablespace\r").unwrap();
        assert_eq!(reported.done_bytes, 8192);
        let later = meter.at(1000, 5000, Duration::from_secs(2));
        assert_eq!((later.bytes_per_s, later.left_s), (500, Some(8)));
        assert_eq!(meter.at(0, 5000, Duration::from_secs(2)).left_s, None);
    }
}
