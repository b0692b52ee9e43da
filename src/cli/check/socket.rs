//! Finds a daemon's check socket, and reads its answer within the timeout.

use pgfo_api::assessment::Level;
use pgfo_api::check::{CheckReport, maintenance_file};
use pgfo_api::plans::time;
use pgfo_system::wait::Wait;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

/// How long to wait for a daemon that is restarting, as it does during a package upgrade.
const RESTART_WAIT_MAX: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const ANSWER_BYTES_MAX: u64 = 1024 * 1024;

/// The daemon gave no assessment.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) level: Level,
    pub(super) why: String,
}

impl Failure {
    pub(super) const fn unknown(why: String) -> Self {
        Self { level: Level::Unknown, why }
    }
}

/// Returns the socket of the only cluster on this host. With several, choosing one could hide the faults of another.
pub(super) fn only_one_in(directory: &Path) -> Result<PathBuf, Failure> {
    let listed = std::fs::read_dir(directory).and_then(|entries| entries.map(|it| Ok(it?.path())).collect());
    let mut sockets: Vec<PathBuf> = pgfo_system::os::if_there(listed)
        .map_err(|why| Failure::unknown(format!("could not read {}: {why}", directory.display())))?
        .unwrap_or_default();
    sockets.retain(|path| path.extension().is_some_and(|extension| extension == "sock"));
    sockets.sort();
    let directory = directory.display();
    match sockets.as_slice() {
        [only] => Ok(only.clone()),
        [] => Err(Failure::unknown(format!(
            "no daemon has created a socket in {directory}: start pgfo, or name its check socket with --socket"
        ))),
        several => {
            let names: Vec<_> =
                several.iter().filter_map(|path| Some(path.file_stem()?.to_string_lossy())).collect();
            Err(Failure::unknown(format!(
                "this host has several clusters ({}): choose one with --cluster, or remove the socket of a former cluster from \
                 {directory}",
                names.join(", ")
            )))
        }
    }
}

/// Returns the owner of the socket's directory, if that is another user than root and the daemon's. Beside a run directory in a
/// place such as `/dev/shm`, any user can create that directory first. The daemon then does not use it.
fn foreign_owner(socket: &Path) -> Option<u32> {
    let directory = socket.parent()?;
    let run_directory = directory.to_str()?.strip_suffix("-check")?;
    let is_public = std::fs::metadata(directory.parent()?).ok()?.mode() & 0o002 != 0;
    let owner = std::fs::symlink_metadata(directory).ok()?.uid();
    let daemon = std::fs::metadata(run_directory).ok()?.uid();
    (is_public && owner != 0 && owner != daemon).then_some(owner)
}

pub(super) fn ask(path: &Path, timeout: Duration) -> Result<CheckReport, Failure> {
    if let Some(owner) = foreign_owner(path) {
        return Err(Failure::unknown(format!(
            "the directory of {} belongs to user {owner}, who does not run the daemon: remove it, and restart pgfo",
            path.display()
        )));
    }
    let (sender, answer) = mpsc::channel();
    let (socket, mut wait) =
        (path.to_owned(), Wait::within(RESTART_WAIT_MAX.min(timeout / 2), RETRY_INTERVAL));
    // Even the connection blocks if the daemon is suspended and its backlog is full.
    let reading = std::thread::Builder::new().spawn(move || {
        loop {
            match read_line(&socket) {
                Err(why) if is_stopped(&why) && wait.pause().is_ok() => {}
                read => return sender.send(read),
            }
        }
    });
    reading.map_err(|why| Failure::unknown(format!("could not start a thread: {why}")))?;
    let (socket, path) = (path, path.display());
    match answer.recv_timeout(timeout) {
        Ok(Err(why))
            if is_stopped(&why)
                && let Some(until) = end_of_maintenance(socket) =>
        {
            Err(Failure {
                level: Level::Ok,
                why: format!(
                    "this member is in maintenance until {}, and its daemon is stopped",
                    time(until)
                ),
            })
        }
        Ok(Ok(line)) => serde_json::from_slice(&line).map_err(|why| {
            Failure::unknown(format!(
                "the answer on {path} is invalid ({why}): use the release of pgfo that the daemon runs"
            ))
        }),
        Ok(Err(why)) if is_stopped(&why) && why.kind() != ErrorKind::NotFound => Err(Failure {
            level: Level::Critical,
            why: format!(
                "the daemon is not running ({path}), so this member cannot take part in a failover: start pgfo"
            ),
        }),
        Ok(Err(why)) if why.kind() == ErrorKind::PermissionDenied => Err(Failure::unknown(format!(
            "this user may not connect to {path}: check the permissions of the directories above it"
        ))),
        Ok(Err(why)) => Err(Failure::unknown(format!(
            "could not connect to {path}: {why}; start pgfo, or correct the name"
        ))),
        Err(_) => Err(Failure::unknown(format!(
            "the daemon did not answer on {path} within {}: it may be suspended or overloaded",
            humantime::format_duration(timeout)
        ))),
    }
}

/// A file that cannot be read excuses no stopped daemon.
fn end_of_maintenance(socket: &Path) -> Option<i64> {
    let text = pgfo_system::limited::read_to_string(maintenance_file(&socket.canonicalize().ok()?)).ok()?;
    text.parse().ok().filter(|until| *until > pgfo_peer::unix_now())
}

fn is_stopped(error: &io::Error) -> bool {
    use ErrorKind::{ConnectionRefused, ConnectionReset, NotFound, UnexpectedEof};
    matches!(error.kind(), ConnectionRefused | ConnectionReset | UnexpectedEof | NotFound)
}

fn read_line(path: &Path) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    BufReader::new(UnixStream::connect(path)?.take(ANSWER_BYTES_MAX)).read_until(b'\n', &mut line)?;
    if line.is_empty() { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(line) }
}
