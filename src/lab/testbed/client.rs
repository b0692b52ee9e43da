//! A client that writes continuously, like an application with a list of hosts, and records which commits were acknowledged. It
//! never retries an id, because a statement without a response may have committed.

use super::client_shared::{ClientOptions, ClientShared};
use super::cluster::Cluster;
use super::error::{DemoError, Result};
use super::ledger::{Ack, AckKey, Ledger, Outage};
use super::node::{Access, Node};
use super::prober;
use super::session::Session;
use super::wait::{Deadline, poll};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The timeout for reading back every row of a run.
const READ_BACK_WITHIN: Duration = Duration::from_secs(30);
/// The minimum pause between two rounds over all hosts, as in an application's connection pool.
const ROUND_PAUSE: Duration = Duration::from_millis(20);

/// The time between two INSERTs of an additional client.
const THINKS: Duration = Duration::from_millis(100);

/// One writer that uses all hosts, and one prober per node. Dropping the client stops its threads.
#[derive(Debug)]
pub struct Client {
    shared: Arc<ClientShared>,
    threads: Vec<JoinHandle<()>>,
}

impl Client {
    /// Creates the table on the primary and starts writing.
    pub fn start(cluster: &Cluster, options: ClientOptions) -> Result<Self> {
        let none = || DemoError::State("no node of the cluster accepts writes".into());
        let primary = cluster.writable_nodes().first().copied().ok_or_else(none)?;
        primary.query(
            "CREATE TABLE IF NOT EXISTS pgfo_demo_writes (writer int, id bigint, PRIMARY KEY (writer, id))",
        )?;
        let shared = Arc::new(ClientShared {
            options,
            stop: AtomicBool::new(false),
            ledger: Mutex::default(),
            last_error: Mutex::default(),
        });
        let hosts: Vec<Access> =
            cluster.data_nodes().filter_map(|node| node.postgres().map(|p| p.access.clone())).collect();
        let mut client = Self { shared, threads: Vec::new() };
        for (index, access) in hosts.iter().enumerate() {
            let (shared, access) = (Arc::clone(&client.shared), access.clone());
            let writer =
                u16::try_from(index + 1).map_err(|_| DemoError::State("too many nodes to probe".into()))?;
            client.spawn(&format!("prober-{writer}"), move || prober::run(&shared, &access, writer))?;
        }
        let first_more = hosts.len() as u16 + 1;
        let more = (first_more..first_more + options.more).map(|writer| (writer, THINKS));
        for (writer, interval) in std::iter::once((0, options.interval)).chain(more) {
            let (shared, hosts) = (Arc::clone(&client.shared), hosts.clone());
            client.spawn("writer", move || write_all_the_while(&shared, &hosts, writer, interval))?;
        }
        Ok(client)
    }

    /// Returns a copy of the commits acknowledged so far.
    pub fn ledger(&self) -> Ledger {
        self.shared.ledger().clone()
    }

    /// Returns how many commits were acknowledged to the main client so far.
    pub fn acked(&self) -> usize {
        self.shared.ledger().acked()
    }

    /// Returns the longest time without an acknowledged commit since `fault`.
    pub fn outage(&self, fault: Instant) -> Outage {
        self.shared.ledger().outage(fault, Instant::now())
    }

    /// Waits until `more` further commits have been acknowledged to the main client.
    ///
    /// # Errors
    /// Returns an error if the deadline passes. The error quotes the client's last error.
    pub fn wait_acks(&self, more: usize, deadline: Deadline) -> Result<()> {
        let wanted = self.acked() + more;
        let reached = poll(deadline, || match self.acked() {
            count if count >= wanted => Ok(()),
            count => Err(format!("{} are missing", wanted - count)),
        });
        reached.map_err(|seen| {
            let met = self.shared.last_error.lock().unwrap_or_else(PoisonError::into_inner).clone();
            DemoError::timed_out(format!("{more} further commits of the client"), deadline, seen, met)
        })
    }

    /// Returns the commits that were acknowledged until now and are not on `primary`.
    pub fn lost(&self, primary: &Node) -> Result<Vec<AckKey>> {
        // Copy the ledger before reading the table, so that a commit in between cannot appear lost.
        let ledger = self.ledger();
        Ok(ledger.lost(&read_back(primary, &BTreeMap::new())?))
    }

    /// Returns the commits acknowledged since the last call, and those of them that are not on `primary`. The client then
    /// forgets these commits.
    pub fn settle(&self, primary: &Node) -> Result<(Ledger, Vec<AckKey>)> {
        let ledger = std::mem::take(&mut *self.shared.ledger());
        let lost = ledger.lost(&read_back(primary, &ledger.firsts())?);
        Ok((ledger, lost))
    }

    /// Returns the commits that other nodes acknowledged after `primary` had acknowledged its first.
    pub fn split_brain(&self, primary: &Node) -> Result<Vec<Ack>> {
        Ok(self.shared.ledger().split_brain(primary.postgres_port()?))
    }

    /// Stops writing and returns the acknowledged commits.
    #[must_use]
    pub fn stop(mut self) -> Ledger {
        self.join();
        self.ledger()
    }

    fn spawn(&mut self, name: &str, body: impl FnOnce() + Send + 'static) -> Result<()> {
        let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(body);
        self.threads.push(spawned.map_err(|e| DemoError::State(format!("could not start a thread: {e}")))?);
        Ok(())
    }

    fn join(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            if thread.join().is_err() && !std::thread::panicking() {
                panic!("a client thread panicked; the client's measurements are invalid");
            }
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.join();
    }
}

/// Returns the rows on `primary`. For each writer in `firsts`, these are the rows from the given id on. If `firsts` is empty,
/// all rows are returned.
pub fn read_back(primary: &Node, firsts: &BTreeMap<u16, u64>) -> Result<BTreeSet<AckKey>> {
    let which = firsts.iter().map(|(writer, id)| format!("writer = {writer} AND id >= {id}"));
    let which = which.collect::<Vec<_>>().join(" OR ");
    let which = if which.is_empty() { "true" } else { &which };
    let sql = format!("SELECT writer, id FROM pgfo_demo_writes WHERE {which}");
    let rows = primary.session()?.query(&sql, READ_BACK_WITHIN)?;
    let present: Option<BTreeSet<AckKey>> = rows.iter().map(|row| key(row)).collect();
    present.ok_or_else(|| DemoError::State("table pgfo_demo_writes contains unexpected rows".into()))
}

fn key(row: &[Option<String>]) -> Option<AckKey> {
    let [Some(writer), Some(id)] = row else { return None };
    Some(AckKey { writer: writer.parse().ok()?, id: id.parse().ok()? })
}

/// Runs one client: a single connection to the host of the list that accepts writes.
fn write_all_the_while(shared: &ClientShared, hosts: &[Access], writer: u16, interval: Duration) {
    let mut id = 0;
    while !shared.stopped() {
        let Some((mut session, port)) = connect(shared, hosts) else {
            // A client that writes ten times per second also reconnects ten times per second. A hundred clients that retry
            // without a pause would only measure the machine.
            std::thread::sleep(interval.max(ROUND_PAUSE));
            continue;
        };
        while !shared.stopped() {
            let started = Instant::now();
            id += 1;
            if let Err(error) = shared.insert(&mut session, AckKey { writer, id }, port) {
                shared.note(&error);
                break;
            }
            std::thread::sleep(interval.saturating_sub(started.elapsed()));
        }
    }
}

/// Tries each host of the list in order, as libpq does with `target_session_attrs=read-write`. Each host has its own deadline,
/// so an unresponsive first host costs only one timeout.
fn connect(shared: &ClientShared, hosts: &[Access]) -> Option<(Session, u16)> {
    for access in hosts.iter().take_while(|_| !shared.stopped()) {
        let within = shared.options.connect_within;
        let started = Instant::now();
        let opened =
            Session::open("client", &access.superuser("pgfo_client"), within).and_then(|mut session| {
                let rest = within.saturating_sub(started.elapsed());
                let rows = session.query("SHOW transaction_read_only", rest)?;
                Ok((session, rows))
            });
        match opened {
            Ok((session, rows)) if rows.first().is_some_and(|row| row[0].as_deref() == Some("off")) => {
                return Some((session, access.port));
            }
            Ok(_read_only) => {}
            Err(error) => shared.note(&error),
        }
    }
    None
}
