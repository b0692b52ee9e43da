//! The guard inside the daemon (L10, `fencing = "daemon"`). It runs the same loop on a thread and communicates over a socket
//! pair. It dies with the daemon, which leaves PostgreSQL unguarded.

use super::client::{GuardClient, GuardEvents};
use super::error::GuardError;
use super::log::Log;
use super::procs::DataDir;
use super::run::{Loop, Sources};
use pgfo_replay::Nanos;
use std::os::unix::net::UnixStream;
use std::path::Path;

/// Starts the guard's loop on a thread of this process, and returns its only client. The thread exits when the client has been
/// dropped and nothing is guarded; until then, a deadline that was set remains in force. Call this within a tokio runtime. The
/// daemon's own working directory must not be the data directory.
pub fn start(
    data_dir: &Path,
    fence_reserve: Nanos,
    log: Log,
) -> Result<(GuardClient, GuardEvents), GuardError> {
    let dir = DataDir::resolve(data_dir)
        .map_err(GuardError::system(format!("resolve the data directory {}", data_dir.display())))?;
    let (near, far) = UnixStream::pair().map_err(GuardError::system("create a socket pair"))?;
    let sources = Sources { listener: None, signals: None, only_client: Some(far.into()) };
    let ready = Loop::new(dir, fence_reserve, sources, log)
        .map_err(GuardError::system("set up the guard's event loop"))?;
    std::thread::Builder::new()
        .name("guard".into())
        .spawn(move || ready.run())
        .map_err(GuardError::system("start the guard's thread"))?;
    near.set_nonblocking(true).map_err(GuardError::system("set up the socket pair"))?;
    let stream =
        tokio::net::UnixStream::from_std(near).map_err(GuardError::system("set up the socket pair"))?;
    Ok(GuardClient::over(stream))
}
