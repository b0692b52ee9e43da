//! Compiled into the mutated core. Selects the active mutant, and records which mutants would change a value.

use std::io::Write;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The number of mutants.
pub const COUNT: usize = include!("count");
const UNREAD: u32 = u32::MAX;
/// A memory limit that no correct run reaches.
const PAGES_MAX: u64 = 400_000;

/// The active mutant, or 0 for none.
static ON: AtomicU32 = AtomicU32::new(UNREAD);
/// The mutants that would have changed a value.
static SEEN: [AtomicBool; COUNT] = [const { AtomicBool::new(false) }; COUNT];
/// The mutants whose code was reached, whether or not they would have changed a value.
static REACHED: [AtomicBool; COUNT] = [const { AtomicBool::new(false) }; COUNT];
static SEEN_FILE: Mutex<Option<std::fs::File>> = Mutex::new(None);
/// The number of completed steps. A run whose step takes too long is in an endless loop.
static STEPS: AtomicU64 = AtomicU64::new(0);

/// Returns whether mutant `n`, which would change a value here, is active.
#[inline]
pub fn differs(n: u32) -> bool {
    let on = ON.load(Relaxed);
    if on == n {
        return true;
    }
    if on != UNREAD && (on != 0 || SEEN[n as usize].load(Relaxed)) {
        return false;
    }
    first(n)
}

#[cold]
fn first(n: u32) -> bool {
    if ON.load(Relaxed) == UNREAD {
        begin();
    }
    if ON.load(Relaxed) == 0 && !SEEN[n as usize].swap(true, Relaxed) {
        if let Some(file) = &mut *SEEN_FILE.lock().unwrap() {
            writeln!(file, "{n}").unwrap();
        }
    }
    ON.load(Relaxed) == n
}

/// Reads which mutant is active.
pub fn begin() {
    let mut file = SEEN_FILE.lock().unwrap();
    if ON.load(Relaxed) != UNREAD {
        return;
    }
    if let Ok(path) = std::env::var("MUTANTS_SEEN") {
        *file = Some(std::fs::OpenOptions::new().create(true).append(true).open(path).unwrap());
    }
    if let Ok(seconds) = std::env::var("MUTANTS_STEP_SECONDS") {
        let limit = Duration::from_secs(seconds.parse().unwrap());
        std::thread::spawn(move || watch(limit));
    }
    ON.store(std::env::var("MUTANTS_ON").map_or(0, |n| n.parse().unwrap()), Relaxed);
}

/// Counts a completed run or test.
pub fn step() {
    STEPS.fetch_add(1, Relaxed);
}

fn watch(limit: Duration) {
    let (mut steps, mut since) = (0, Instant::now());
    loop {
        std::thread::sleep(Duration::from_millis(100));
        let now = STEPS.load(Relaxed);
        if now != steps {
            (steps, since) = (now, Instant::now());
        }
        let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
        let pages: u64 = statm.split(' ').nth(1).and_then(|p| p.parse().ok()).unwrap_or(0);
        if since.elapsed() > limit || pages > PAGES_MAX {
            eprintln!("\nCAUGHT endless: {} s, {pages} pages of memory", since.elapsed().as_secs());
            std::process::exit(86);
        }
    }
}

/// Returns the mutants that would have changed a value since the last call.
pub fn take_seen() -> Vec<usize> {
    (0..COUNT).filter(|n| SEEN[*n].swap(false, Relaxed)).collect()
}

/// Returns the mutants whose code was reached.
pub fn reached() -> Vec<usize> {
    (0..COUNT).filter(|n| REACHED[*n].load(Relaxed)).collect()
}

#[inline]
fn reach(n: u32) {
    REACHED[n as usize].store(true, Relaxed);
}

/// The mutant is always true.
#[inline]
pub fn yes(n: u32, x: bool) -> bool {
    reach(n);
    x || differs(n)
}

/// The mutant is always false.
#[inline]
pub fn no(n: u32, x: bool) -> bool {
    reach(n);
    x && !differs(n)
}

/// The mutant omits the code.
#[inline]
pub fn runs(n: u32) -> bool {
    reach(n);
    !differs(n)
}

#[inline]
fn other(n: u32, is: bool, changed: bool) -> bool {
    reach(n);
    if is != changed && differs(n) { changed } else { is }
}

/// The mutant uses `<=`.
#[inline]
pub fn lt<A: PartialOrd<B>, B>(n: u32, a: &A, b: &B) -> bool {
    other(n, a < b, a <= b)
}

/// The mutant uses `<`.
#[inline]
pub fn le<A: PartialOrd<B>, B>(n: u32, a: &A, b: &B) -> bool {
    other(n, a <= b, a < b)
}

/// The mutant uses `>=`.
#[inline]
pub fn gt<A: PartialOrd<B>, B>(n: u32, a: &A, b: &B) -> bool {
    other(n, a > b, a >= b)
}

/// The mutant uses `>`.
#[inline]
pub fn ge<A: PartialOrd<B>, B>(n: u32, a: &A, b: &B) -> bool {
    other(n, a >= b, a > b)
}

/// The mutant returns `None`.
#[inline]
pub fn some<T>(n: u32, x: T) -> Option<T> {
    reach(n);
    if differs(n) { None } else { Some(x) }
}

/// The mutant returns the smaller value.
#[inline]
pub fn max<T: Ord>(n: u32, a: T, b: T) -> T {
    reach(n);
    if a != b && differs(n) { a.min(b) } else { a.max(b) }
}

/// The mutant returns the larger value.
#[inline]
pub fn min<T: Ord>(n: u32, a: T, b: T) -> T {
    reach(n);
    if a != b && differs(n) { a.max(b) } else { a.min(b) }
}

/// The mutant returns the other value.
#[inline]
pub fn pick<T>(n: u32, a: T, b: T) -> T {
    reach(n);
    if differs(n) { b } else { a }
}
