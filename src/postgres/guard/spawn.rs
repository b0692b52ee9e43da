//! Starts the guard process in such a way that it outlives the daemon. This module decides nothing.

use super::client::{GuardClient, GuardEvents};
use super::error::GuardError;
use super::serve::{READY_LINE, REFUSED_PREFIX};
use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::Command;

/// Longest line expected from a starting guard, in bytes.
const LINE_BYTES_MAX: u64 = 4096;

/// Starts `exe args…`, which must call [`super::serve()`] with `detach` and `announce` set. Waits until the guard's socket
/// accepts connections, and connects. The guard keeps running when the caller exits.
///
/// # Errors
/// Returns [`GuardError::NotStarted`] with the process's own message, or [`GuardError::Unknown`] if the process printed nothing
/// before the timeout. In the latter case the guard may still start later.
pub async fn spawn<S: AsRef<OsStr>>(
    exe: &Path,
    args: impl IntoIterator<Item = S>,
    run_dir: &Path,
    within: Duration,
) -> Result<(GuardClient, GuardEvents), GuardError> {
    let start = async {
        let mut child = Command::new(exe)
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(false)
            .spawn()
            .map_err(GuardError::system(format!("start {}", exe.display())))?;
        let mut line = String::new();
        if let Some(stdout) = child.stdout.take() {
            BufReader::new(stdout.take(LINE_BYTES_MAX))
                .read_line(&mut line)
                .await
                .map_err(GuardError::system("read the output of the guard process"))?;
        }
        match line.trim_end() {
            READY_LINE => GuardClient::connect(run_dir).await,
            "" => Err(GuardError::NotStarted {
                why: "it exited without a message; see its standard error".into(),
            }),
            said => {
                let why = said.strip_prefix(REFUSED_PREFIX).unwrap_or(said).to_owned();
                Err(GuardError::NotStarted { why })
            }
        }
    };
    tokio::time::timeout(within, start).await.unwrap_or(Err(GuardError::Unknown { within }))
}
