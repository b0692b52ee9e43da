//! Runs the old PostgreSQL instance once more, in isolation. An instance that was killed goes through crash recovery and is
//! then shut down cleanly, which `pg_rewind` requires. The instance also provides the names of its tables. It stays sealed
//! throughout, which is not possible in the single-user mode that `pg_rewind` would use. Only the current user can connect to
//! it.

use super::controldata::ControlData;
use super::error::{RejoinError, at};
use super::state::{RejoinState, rejoin_state};
use super::tools::{STALL_MAX, Tools, last_words, succeeded};
use super::{Job, copy};
use crate::probing::service::recovery_work;
use crate::stall::Stall;
use crate::{
    ALONE, CommandEnd, CommandReport, ConnInfo, Connector, Environment, Postmaster, PostmasterError,
    StartOptions, keep_last_start, restore_last_start, shell_quote,
};
use pgfo_system::os::if_there;
use pgfo_system::wait::Wait;
use pgfo_system::{proc, raw_text};
use rustix::process::Signal;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;
use tokio::time::Instant;

const ASK_MAX: Duration = Duration::from_secs(10);
const REPLAY_POLL: Duration = Duration::from_millis(50);
/// Crash recovery takes minutes, in the worst case hours.
const RECOVERY_MAX_S: &str = "86400";
const LOG: &str = "rejoin.postgres.log";
/// Lists the WAL files that recovery asks for. At the end of the WAL, it asks for the same file again and again.
const REQUESTS: &str = "rejoin.requests";
const REQUESTS_AT_END: usize = 15;
const PORT: &str = "5432";

/// A postmaster that a rejoin has started for itself.
#[derive(Debug)]
pub struct PrivateInstance {
    postmaster: Postmaster,
    state_dir: PathBuf,
}

impl PrivateInstance {
    /// Recognizes the instance by the `hba_file` on its command line, which is in the rejoin's state directory.
    pub fn find(data_dir: &Path) -> io::Result<Option<Self>> {
        let postmaster = match Postmaster::open(data_dir) {
            Err(PostmasterError::NotRunning { .. }) => return Ok(None),
            opened => opened.map_err(io::Error::other)?,
        };
        let arguments = proc::arguments(postmaster.pid())?;
        let file = arguments.iter().find_map(|word| word.strip_prefix("hba_file="));
        let file =
            file.map(|file| PathBuf::from(raw_text::os_string(file))).filter(|file| file.ends_with(ALONE));
        Ok(file.as_deref().and_then(Path::parent).map(|dir| Self { postmaster, state_dir: dir.to_owned() }))
    }

    /// Requests a fast shutdown if the rejoin has ended, and returns whether it did.
    pub fn stop_if_abandoned(&self) -> io::Result<bool> {
        if rejoin_state(&self.state_dir)? == RejoinState::UnderWay {
            return Ok(false);
        }
        self.postmaster.signal(Signal::INT).map(|()| true)
    }
}

/// Starts PostgreSQL on the job's sealed data, calls `ask`, and shuts it down cleanly. Its socket and its log are in the state
/// directory. `ask` is not called if PostgreSQL accepts no connections at the end of its WAL.
pub(super) fn run_alone(tools: &Tools, job: &Job, ask: impl FnOnce(&Connector)) -> Result<(), RejoinError> {
    let (data_dir, state_dir) = (&job.data_dir, &job.state_dir);
    let control = ControlData::read(tools, data_dir)?;
    let found =
        tools.wait(async { StartOptions::find(tools.bin_dir(), data_dir, Instant::now() + ASK_MAX).await });
    let mut options = found.map_err(|e| RejoinError::Failed(e.to_string()))?.for_pg_ctl();
    let (sockets, clients) = (state_dir.display().to_string(), state_dir.join(ALONE));
    copy::write(&clients, b"local all all trust\n").map_err(at("could not write", &clients))?;
    let clients = clients.display().to_string();
    let alone = [
        ("listen_addresses", ""),
        ("port", PORT),
        ("unix_socket_directories", &sockets),
        ("unix_socket_permissions", "0700"),
        ("hba_file", &clients),
        ("hot_standby", "on"),
        ("primary_conninfo", ""),
        ("primary_slot_name", ""),
        ("restore_command", r#"echo %f >> "$PGFO_REQUESTS"; exit 1"#),
        ("wal_retrieve_retry_interval", "100ms"),
        // The latest timeline may be the new primary's, which this data cannot follow.
        ("recovery_target_timeline", "current"),
        ("logging_collector", "off"),
        // A restartpoint must not remove the WAL that the rewind reads.
        ("wal_keep_size", "2147483647"),
    ];
    let sizes = control.sizes.iter().map(|(name, value)| (*name, value.as_str()));
    for (name, value) in alone.into_iter().chain(sizes) {
        options.push_str(&format!(" -c {}", shell_quote(&format!("{name}={value}"))));
    }
    let (data, log) = (data_dir.display().to_string(), state_dir.join(LOG));
    let log_name = log.display().to_string();
    let start = ["start", "-D", &data, "-w", "-t", RECOVERY_MAX_S, "-s", "-l", &log_name, "-o", &options];
    keep_last_start(data_dir).map_err(at("could not save the last start options in", data_dir))?;
    let requests = state_dir.join(REQUESTS);
    copy::remove_file(&requests).map_err(at("could not remove", &requests))?;
    let (started, was_stopped) = std::thread::scope(|scope| {
        let ((starting, has_started), requests) = (channel(), &requests);
        let watch = scope.spawn(move || stop_at_end(data_dir, requests, &has_started));
        let name = requests.display().to_string();
        let started = pg_ctl(tools, data_dir, &start, &[("PGFO_REQUESTS", &name)]);
        drop(starting);
        (started, watch.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    let restored =
        || restore_last_start(data_dir).map_err(at("could not restore the last start options in", data_dir));
    let words = || last_words(&pgfo_system::limited::read_to_string(&log).unwrap_or_default());
    let is_settled = || {
        copy::remove_file(&requests).map_err(at("could not remove", &requests))?;
        let control = ControlData::read(tools, data_dir)?;
        let why = || format!("PostgreSQL did not shut down cleanly on the old data: {}", words());
        if control.is_settled() { Ok(control) } else { Err(RejoinError::Failed(why())) }
    };
    if !matches!(was_stopped, Ok(false)) {
        restored()?;
        was_stopped.map_err(at("could not monitor the recovery of", data_dir))?;
        let control = is_settled()?;
        let end = crate::end_of_wal(data_dir, control.checkpoint)
            .map_err(at("could not read the WAL in", data_dir))?;
        let why = format!("the WAL of the old data ends before that data is consistent; see {log_name}");
        return if end >= Some(control.replayed) { Ok(()) } else { Err(RejoinError::Failed(why)) };
    }
    if !started.as_ref().is_ok_and(|started| started.end == CommandEnd::Exited(0)) {
        restored()?;
        started?;
        if Postmaster::open(data_dir).is_ok() {
            let why = "another program has started PostgreSQL in the meantime: run the command again";
            return Err(RejoinError::Refused(why.to_owned()));
        }
        let why = format!("recovery of the old data failed: {}; see {log_name}", words());
        return Err(RejoinError::Failed(why));
    }
    let (user, database) = (quoted(job.local.conninfo().user()), quoted(job.local.conninfo().dbname()));
    let text = format!("host={} port={PORT} user={user} dbname={database} sslmode=disable", quoted(&sockets));
    let connector = ConnInfo::parse(&text, &Environment::default()).and_then(Connector::new);
    let asked = connector.map(|connector| ask(&connector));
    let stop = ["stop", "-D", &data, "-w", "-t", RECOVERY_MAX_S, "-s", "-m", "fast"];
    let stopped = pg_ctl(tools, data_dir, &stop, &[]);
    restored()?;
    succeeded("pg_ctl stop", &stopped?)?;
    asked.map_err(|why| RejoinError::Failed(why.to_string()))?;
    is_settled().map(drop)
}

/// Runs `pg_ctl` for as long as the recovery or the shutdown makes progress. Otherwise PostgreSQL is stopped immediately.
pub(super) fn pg_ctl(
    tools: &Tools,
    data_dir: &Path,
    arguments: &[&str],
    env: &[(&str, &str)],
) -> Result<CommandReport, RejoinError> {
    let stall = Stall { max: STALL_MAX, work: &|_| recovery_work(data_dir).map_err(io::Error::other) };
    let report = tools.run(stall, "pg_ctl", arguments, env, &mut |_| {}, &mut |_| {});
    if report.end != CommandEnd::TimedOut {
        return Ok(report);
    }
    tools.text("pg_ctl", &["stop", "-D", &data_dir.display().to_string(), "-s", "-m", "immediate"])?;
    Err(RejoinError::Failed("PostgreSQL was stopped, because it made no progress on the old data".to_owned()))
}

/// Shuts PostgreSQL down if it has replayed all WAL and is still starting, and returns whether it did. It would wait forever,
/// because a standby accepts no connections while a transaction with more than 64 subtransactions is open at its checkpoint.
fn stop_at_end(data_dir: &Path, requests: &Path, has_started: &Receiver<()>) -> io::Result<bool> {
    while has_started.recv_timeout(REPLAY_POLL) == Err(RecvTimeoutError::Timeout) {
        let text = if_there(pgfo_system::limited::read_to_string(requests))?.unwrap_or_default();
        let last = text.lines().next_back();
        if text.lines().filter(|line| Some(*line) == last).count() >= REQUESTS_AT_END {
            let postmaster = Postmaster::open(data_dir).map_err(io::Error::other)?;
            postmaster.signal(Signal::INT)?;
            let mut wait = Wait::while_progressing(STALL_MAX, REPLAY_POLL);
            while !postmaster.has_died()? {
                wait.note_work(recovery_work(data_dir).ok());
                wait.pause()?;
            }
            return Ok(true);
        }
    }
    Ok(false)
}

/// Quotes a value for a connection string.
fn quoted(value: &str) -> String {
    format!("'{}'", value.replace('\\', r"\\").replace('\'', r"\'"))
}
