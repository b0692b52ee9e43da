//! Replaces the running server with a newly installed program, without failing a health check. The process keeps its ID. The listening
//! socket becomes the new program's standard input, so the kernel queues new connections meanwhile, and the role is passed in the
//! environment.

use super::connection::Shared;
use super::listener::Listener;
use super::origin::Origin;
use anyhow::Context as _;
use pgfo_host::subscription::LocalRole;
use pgfo_system::journal::{self, Priority};
use pgfo_system::os::REPLACED;
use pgfo_system::program::{Limit, Run as _};
use std::convert::Infallible;
use std::io;
use std::net::TcpListener;
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// The variable that holds the role as JSON. The previous program may belong to an earlier release.
const ROLE_VARIABLE: &str = "PGFO_HTTP_ROLE";
/// How long accepted connections get to finish. New ones wait meanwhile, and a health check usually has a second.
const DRAIN_MAX: Duration = Duration::from_millis(300);

/// What the previous program has handed over.
pub(super) struct Inherited {
    pub(super) listener: Option<TcpListener>,
    pub(super) role: LocalRole,
}

impl Inherited {
    /// Returns `None` if this program is the first in its process.
    pub(super) fn take() -> io::Result<Option<Self>> {
        let Ok(role) = std::env::var(ROLE_VARIABLE) else { return Ok(None) };
        let role = serde_json::from_str(&role).unwrap_or_else(|why| {
            journal::report(
                Priority::Warning,
                format_args!("pgfo: the previous server's role is unreadable: {why}"),
            );
            LocalRole::default()
        });
        let input = io::stdin();
        let is_listening = rustix::net::sockopt::socket_acceptconn(&input) == Ok(true);
        let listener = is_listening.then(|| input.as_fd().try_clone_to_owned()).transpose()?;
        Ok(Some(Self { listener: listener.map(TcpListener::from), role }))
    }
}

/// Returns the path of this program if another file has taken its place.
fn replacement() -> Option<PathBuf> {
    std::env::current_exe().ok()?.to_str()?.strip_suffix(REPLACED).map(PathBuf::from)
}

pub(super) fn is_replaced() -> bool {
    replacement().is_some()
}

/// Executes the new program. Returns only on failure, and the caller then starts the listener again.
pub(super) async fn execute(
    shared: &Shared,
    listener: Option<&mut Listener>,
    origin: &Origin,
    detached: bool,
) -> anyhow::Result<Infallible> {
    let program = replacement().context("the program was not replaced")?;
    let command = || {
        let mut command = Command::new(&program);
        command.arg("http").args(origin.arguments());
        command
    };
    // The trial also loads the program from the disk while this one still answers.
    let mut trial = command();
    let tried = spawn_blocking(move || trial.arg("--check").run(Limit::BRIEF)).await?;
    let tried = tried.with_context(|| format!("could not run {}", program.display()))?;
    let output = [tried.stdout, tried.stderr].concat();
    anyhow::ensure!(
        tried.status.success(),
        "{}: {}",
        program.display(),
        String::from_utf8_lossy(&output).trim()
    );

    journal::report(
        Priority::Info,
        format_args!("pgfo: the HTTP server executes the new {}", program.display()),
    );
    let socket = listener.map(Listener::stop).transpose().context("could not duplicate the socket")?;
    // Slow clients are disconnected.
    drop(timeout(DRAIN_MAX, shared.connections.drained()).await);
    let role = serde_json::to_string(&*shared.source.role.borrow())?;
    let mut next = command();
    next.args(detached.then_some("--detach")).env(ROLE_VARIABLE, role);
    let why = next.stdin(socket.map_or_else(Stdio::null, Stdio::from)).exec();
    Err(why).with_context(|| format!("could not execute {}", program.display()))
}
