//! The incident reports that the live page links to. A child process with a low priority renders each, one at a time, so that
//! neither its time nor its memory affects the health checks.

use super::assets::{HTML, with_policy};
use crate::response::{self, Response};
use hyper::StatusCode;
use hyper::body::Bytes;
use hyper::http::request::Parts;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// How long a request may take, including its wait for other reports.
const RENDER_TIMEOUT: Duration = Duration::from_secs(25);
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; frame-ancestors 'self'";

/// The requests that are rendered or wait for their turn.
static ADMITTED: Semaphore = Semaphore::const_new(4);
static RENDERING: Semaphore = Semaphore::const_new(1);

/// Serves `/ui/report?began=MILLISECONDS&term=N`.
pub(super) async fn respond(socket: &Path, request: &Parts) -> Response {
    let query = request.uri.query().unwrap_or_default();
    let number = |key: &str| {
        let mut pairs = form_urlencoded::parse(query.as_bytes());
        pairs.find(|(name, _)| name == key).map(|(_, value)| value.parse::<u64>()).transpose()
    };
    let (Ok(Some(began_ms)), Ok(term)) = (number("began"), number("term")) else {
        return response::text(
            StatusCode::BAD_REQUEST,
            "This link is incomplete. Open the report from the live page.",
        );
    };
    let Ok(_admitted) = ADMITTED.try_acquire() else {
        return response::text(
            StatusCode::SERVICE_UNAVAILABLE,
            "Other reports are being rendered. Try again in a moment.",
        );
    };
    let rendered = timeout(RENDER_TIMEOUT, render(socket.to_owned(), began_ms, term)).await;
    match rendered.unwrap_or_else(|_| Err(anyhow::anyhow!("it took longer than {RENDER_TIMEOUT:?}"))) {
        Ok(html) => document(html.into()),
        Err(why) => response::text(
            StatusCode::SERVICE_UNAVAILABLE,
            &format!(
                "The report is unavailable: {why:#}.\n`pgfo explain --html FILE` writes it from a member's event log."
            ),
        ),
    }
}

pub(super) fn document(html: Bytes) -> Response {
    with_policy(response::complete(StatusCode::OK, HTML, html), POLICY)
}

async fn render(socket: PathBuf, began_ms: u64, term: Option<u64>) -> anyhow::Result<Vec<u8>> {
    let _rendering = RENDERING.acquire().await?;
    // This path leads to the running program, even after an upgrade has replaced its file.
    let mut command = Command::new("/proc/self/exe");
    command.arg0("pgfo").args(["incident", "report", "--socket"]).arg(socket);
    command.arg(format!("--began-ms={began_ms}")).args(term.map(|term| format!("--term={term}")));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    // Starting a program waits for the disk.
    let child = tokio::task::spawn_blocking(move || command.spawn()).await??;
    let output = child.wait_with_output().await?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{}", complaint.trim().trim_start_matches("pgfo: "));
    Ok(output.stdout)
}
