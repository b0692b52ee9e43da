//! Gives the daemon's tasks access to the store's files without blocking the actors' thread.

use pgfo_api::upgrade::Upgraded;
use pgfo_postgres::WalFiles;
use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The store's files. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct SharedFiles {
    files: Arc<Mutex<WalFiles>>,
    /// The last major upgrade. A daemon that was not told of it sets the old version's WAL aside.
    pub(super) upgraded: Rc<Cell<Option<Upgraded>>>,
}

impl SharedFiles {
    pub(crate) fn new(files: WalFiles) -> Self {
        Self { files: Arc::new(Mutex::new(files)), upgraded: Rc::default() }
    }

    /// Runs `work` on another thread after all earlier work, including work whose caller has stopped waiting.
    pub(super) async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut WalFiles) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let mut files = Arc::clone(&self.files).lock_owned().await;
        tokio::task::spawn_blocking(move || work(&mut files)).await?
    }
}
