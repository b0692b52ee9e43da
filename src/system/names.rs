//! A cache of the last successful resolution of each host name. Connections use the cached addresses while the name server
//! fails or does not respond (I3). The cache must never delay a connection to a name that was resolved before.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// A healthy name server responds within this time, so the new address of a host that has moved is used immediately.
const GRACE: Duration = Duration::from_millis(50);
/// A name that no connection uses is resolved again after this time, because it may be needed when no name server responds.
const OLD: Duration = Duration::from_secs(60);
/// A lookup can hang for a minute while the name does not exist, as while its container is created again. A later lookup then finds
/// the new address, so one begins after this time.
const OVERTAKEN_AFTER: Duration = Duration::from_secs(1);
/// The most lookups of one name at a time. Each occupies a thread until the name server responds.
const LOOKUPS_MAX: usize = 64;

static NAMES: Names = Names::new(|name| Ok((name, 0).to_socket_addrs()?.map(|a| a.ip()).collect()));

/// Returns the current addresses of `name`, or the cached addresses if it cannot be resolved now.
pub async fn addresses(name: &str, deadline: Instant) -> Result<Vec<IpAddr>, String> {
    NAMES.addresses(name, deadline).await
}

/// Resolves `name` in the background, unless it was resolved recently.
pub fn remember(name: &str) {
    NAMES.remember(name);
}

/// Loads the cached addresses from `file`, and stores new results there from now on. After a power failure the daemons may be
/// up long before a name server is. `trouble` is called with the error if the file cannot be read or written.
pub fn keep_in(file: PathBuf, trouble: impl Fn(&io::Error) + Send + Sync + 'static) {
    NAMES.keep_in(file, Box::new(trouble));
}

type Outcome = Option<Result<(), String>>;
type Trouble = Box<dyn Fn(&io::Error) + Send + Sync>;

/// The file that keeps the addresses across restarts of the process.
struct Kept {
    file: PathBuf,
    trouble: Trouble,
    writing: Mutex<()>,
}

struct Names {
    entries: Mutex<BTreeMap<String, Entry>>,
    lookup: fn(&str) -> io::Result<Vec<IpAddr>>,
    kept: OnceLock<Kept>,
}

#[derive(Default)]
struct Entry {
    known: Vec<IpAddr>,
    /// When the lookup that found them began.
    found_at: Option<Instant>,
    /// The lookups in progress, each with its beginning, the oldest first.
    under_way: Vec<(Instant, watch::Receiver<Outcome>)>,
}

impl Names {
    const fn new(lookup: fn(&str) -> io::Result<Vec<IpAddr>>) -> Self {
        Self { entries: Mutex::new(BTreeMap::new()), lookup, kept: OnceLock::new() }
    }

    async fn addresses(&'static self, name: &str, deadline: Instant) -> Result<Vec<IpAddr>, String> {
        let known = !self.known(name).is_empty();
        let patience = if known { deadline.min(Instant::now() + GRACE) } else { deadline };
        let mut outcome = self.begin(name).map_err(|e| e.to_string());
        let found = match &mut outcome {
            Ok(under_way) => match timeout_at(patience, under_way.wait_for(Option::is_some)).await {
                Ok(Ok(outcome)) => outcome.clone().unwrap_or(Ok(())),
                Ok(Err(_)) => Err("the host name lookup ended without a result".to_owned()),
                Err(_) => Err("the name server did not respond".to_owned()),
            },
            Err(why) => Err(why.clone()),
        };
        match (self.known(name), found) {
            (known, _) if !known.is_empty() => Ok(known),
            (_, Err(why)) => Err(why),
            (_, Ok(())) => Err("the host name has no address".to_owned()),
        }
    }

    fn remember(&'static self, name: &str) {
        let lately = |e: &Entry| e.found_at.is_some_and(|at| at.elapsed() < OLD);
        if !self.entries.lock().unwrap_or_else(PoisonError::into_inner).get(name).is_some_and(lately) {
            // A lookup error is reported later, to the caller that connects.
            let _under_way = self.begin(name);
        }
    }

    fn known(&self, name: &str) -> Vec<IpAddr> {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.get(name).map(|e| e.known.clone()).unwrap_or_default()
    }

    /// Starts a lookup, or joins a recent one that is in progress.
    fn begin(&'static self, name: &str) -> io::Result<watch::Receiver<Outcome>> {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = entries.entry(name.to_owned()).or_default();
        let (begun, is_full) = (Instant::now(), entry.under_way.len() >= LOOKUPS_MAX);
        if let Some((_, under_way)) =
            entry.under_way.last().filter(|(at, _)| is_full || begun - *at < OVERTAKEN_AFTER)
        {
            return Ok(under_way.clone());
        }
        let (done, under_way) = watch::channel(None);
        let name = name.to_owned();
        // This is not a runtime's thread, because a runtime that shuts down would wait for the name server.
        std::thread::Builder::new().name("names".to_owned()).spawn(move || {
            let found = (self.lookup)(&name);
            if self.end(&name, begun, found, &done) {
                self.save();
            }
        })?;
        entry.under_way.push((begun, under_way.clone()));
        Ok(under_way)
    }

    /// Records the result of a lookup, and returns whether the name's addresses have changed.
    fn end(
        &self,
        name: &str,
        begun: Instant,
        found: io::Result<Vec<IpAddr>>,
        done: &watch::Sender<Outcome>,
    ) -> bool {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = entries.entry(name.to_owned()).or_default();
        entry.under_way.retain(|(at, _)| *at != begun);
        let mut is_new = false;
        let outcome = found.map_err(|e| e.to_string()).map(|addresses| {
            if !addresses.is_empty() && entry.found_at <= Some(begun) {
                // Name servers rotate the order of the addresses.
                is_new = addresses.len() != entry.known.len()
                    || addresses.iter().any(|a| !entry.known.contains(a));
                entry.known = addresses;
                entry.found_at = Some(begun);
            }
        });
        done.send_replace(Some(outcome));
        is_new
    }

    fn keep_in(&self, file: PathBuf, trouble: Trouble) {
        match crate::limited::read_to_string(&file) {
            Ok(text) => {
                let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
                for (name, addresses) in text.lines().filter_map(|line| line.split_once(' ')) {
                    let entry = entries.entry(name.to_owned()).or_default();
                    if entry.known.is_empty() {
                        entry.known = addresses.split(' ').filter_map(|a| a.parse().ok()).collect();
                    }
                }
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => trouble(&e),
        }
        // Only the first call has an effect, because a process runs only one daemon.
        let _kept = self.kept.set(Kept { file, trouble, writing: Mutex::new(()) });
    }

    fn save(&self) {
        let Some(kept) = self.kept.get() else { return };
        let _one_at_a_time = kept.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut text = String::new();
        for (name, entry) in self.entries.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            if !entry.known.is_empty() {
                let addresses: Vec<String> = entry.known.iter().map(ToString::to_string).collect();
                text.push_str(&format!("{name} {}\n", addresses.join(" ")));
            }
        }
        if let Err(why) = replace(&kept.file, &text) {
            (kept.trouble)(&why);
        }
    }
}

/// Replaces a file atomically: a crash leaves either the old text or the new text.
fn replace(file: &Path, text: &str) -> io::Result<()> {
    let draft = file.with_extension("new");
    std::fs::write(&draft, text)?;
    std::fs::rename(&draft, file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU8, Ordering};

    /// The name server's behavior: 0 returns one address, 1 another address, 2 reports an unknown name, and 3 hangs.
    static SERVER: AtomicU8 = AtomicU8::new(0);

    fn asked(_: &str) -> io::Result<Vec<IpAddr>> {
        match SERVER.load(Ordering::Relaxed) {
            2 => Err(io::Error::other("Name or service not known")),
            3 => loop {
                std::thread::park();
            },
            n => Ok(vec![IpAddr::from([127, 0, 0, 1 + n])]),
        }
    }

    #[tokio::test]
    async fn what_was_known_is_used_while_no_name_server_answers() {
        static NAMES: Names = Names::new(asked);
        let ask = async |name: &str, millis: u64| {
            NAMES.addresses(name, Instant::now() + Duration::from_millis(millis)).await
        };
        let (first, second) = (vec![IpAddr::from([127, 0, 0, 1])], vec![IpAddr::from([127, 0, 0, 2])]);
        assert_eq!(ask("db1", 10_000).await, Ok(first));
        SERVER.store(1, Ordering::Relaxed);
        // The answer for a host that has moved may take longer than the grace period.
        while ask("db1", 10_000).await != Ok(second.clone()) {}
        SERVER.store(2, Ordering::Relaxed);
        assert_eq!(ask("db1", 10_000).await, Ok(second.clone()));
        assert!(ask("db2", 10_000).await.unwrap_err().contains("not known"));
        SERVER.store(3, Ordering::Relaxed);
        let begun = Instant::now();
        for _ in 0..10 {
            assert_eq!(ask("db1", 3_600_000).await, Ok(second.clone()));
        }
        let lookups = NAMES.entries.lock().unwrap()["db1"].under_way.len();
        assert!(lookups as u64 <= 2 + begun.elapsed().as_secs(), "a recent lookup is shared");
        assert!(ask("db3", 100).await.unwrap_err().contains("did not respond"));
    }

    /// Podman's name server does not answer for a container that is being created again.
    #[tokio::test]
    async fn a_lookup_that_hangs_is_overtaken() {
        static BEGUN: AtomicU8 = AtomicU8::new(0);
        static NAMES: Names = Names::new(|_| {
            if BEGUN.fetch_add(1, Ordering::Relaxed) == 0 {
                loop {
                    std::thread::park();
                }
            }
            Ok(vec![IpAddr::from([10, 0, 0, 2])])
        });
        while NAMES.addresses("db1", Instant::now() + GRACE).await.is_err() {}
        assert_eq!(NAMES.known("db1"), [IpAddr::from([10, 0, 0, 2])]);
    }

    /// After a power failure, a name server may come up long after the daemons.
    #[tokio::test]
    async fn what_was_known_outlives_the_process() {
        static BEFORE: Names =
            Names::new(|_| Ok(vec![IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2])]));
        static AFTER: Names = Names::new(|_| Err(io::Error::other("Temporary failure in name resolution")));
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("addresses");
        let soon = || Instant::now() + Duration::from_secs(10);
        BEFORE.keep_in(file.clone(), Box::new(|why| panic!("{why}")));
        let found = BEFORE.addresses("db1", soon()).await.unwrap();
        while !file.exists() {
            tokio::task::yield_now().await;
        }
        AFTER.keep_in(file, Box::new(|why| panic!("{why}")));
        assert_eq!(AFTER.addresses("db1", soon()).await, Ok(found));
        assert!(AFTER.addresses("db2", soon()).await.unwrap_err().contains("Temporary"));
    }
}
