//! Gives the daemon's tasks access to the store's files without blocking the actors' thread.

use pgfo_postgres::WalFiles;
use std::io;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The store's files. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct SharedFiles(Arc<Mutex<WalFiles>>);

impl SharedFiles {
    pub(crate) fn new(files: WalFiles) -> Self {
        Self(Arc::new(Mutex::new(files)))
    }

    /// Runs `work` on another thread after all earlier work, including work whose caller has stopped waiting.
    pub(super) async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut WalFiles) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let mut files = Arc::clone(&self.0).lock_owned().await;
        tokio::task::spawn_blocking(move || work(&mut files)).await?
    }
}
