//! Keeps work that may block on a disk or a program away from the actor thread.

use anyhow::Context as _;

/// Runs work on a thread that the daemon does not wait for when it exits or restarts. Changes that an exit must not interrupt use
/// `pgfo_host::credential_files::off_thread` instead.
pub async fn blocking<T: Send + 'static, E: ToString>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> anyhow::Result<T> {
    let (sender, result) = tokio::sync::oneshot::channel();
    // The caller may have stopped waiting.
    std::thread::Builder::new().spawn(move || _ = sender.send(work().map_err(|why| why.to_string())))?;
    result.await.context("a thread of the daemon panicked")?.map_err(anyhow::Error::msg)
}
