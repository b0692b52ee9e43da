//! Handles Ctrl-C and SIGTERM: cleans up, then exits with the status that a shell expects. No process may be left behind.

use super::error::{DemoError, Result};
use super::sandbox::clean_up_all;
use tokio::signal::unix::{SignalKind, signal};

/// The exit status that shells give to a process ended by signal N is 128 + N.
const EXIT_BASE: i32 = 128;

/// Installs handlers for SIGINT and SIGTERM that remove every sandbox of this process and exit.
pub fn clean_up_on_interrupt() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|e| DemoError::State(format!("could not install signal handlers: {e}")))?;
    let (mut interrupt, mut terminate) = {
        let _inside = runtime.enter();
        let watch = |kind| {
            signal(kind).map_err(|e| DemoError::State(format!("could not install signal handlers: {e}")))
        };
        (watch(SignalKind::interrupt())?, watch(SignalKind::terminate())?)
    };
    let spawned = std::thread::Builder::new().name("interrupt".into()).spawn(move || {
        let number = runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => 2,
                _ = terminate.recv() => 15,
            }
        });
        anstream::eprintln!("\npgfo: interrupted, cleaning up");
        clean_up_all();
        std::process::exit(EXIT_BASE + number);
    });
    spawned.map(drop).map_err(|e| DemoError::State(format!("could not install signal handlers: {e}")))
}
