//! Wakes a task when a file is saved or replaced. This is only a hint: if inotify is unavailable, the task's next round finds the change.

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::unix::AsyncFd;
use tokio::time::timeout;

/// A script may write a file in many steps.
const QUIET: Duration = Duration::from_millis(20);
const STEPS_MAX: usize = 1000;

#[derive(Clone)]
pub(super) struct Edits(Option<Arc<AsyncFd<OwnedFd>>>);

impl Edits {
    #[allow(deprecated, reason = "the replacement is unsafe, and an owned descriptor is sound")]
    pub(super) fn new() -> Self {
        let created = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
        Self(created.and_then(|fd| AsyncFd::new(fd).ok()).map(Arc::new))
    }

    /// Watches the file that has this name now. The call blocks while its disk hangs.
    pub(super) fn watch(&self, file: &Path) {
        let flags = WatchFlags::CLOSE_WRITE | WatchFlags::ATTRIB | WatchFlags::MOVE_SELF;
        let _next_round_finds_it = self.0.as_ref().map(|fd| inotify::add_watch(fd.get_ref(), file, flags));
    }

    /// Returns once a watched file has changed, and no further change follows at once.
    pub(super) async fn next(&self) {
        self.event().await;
        for _ in 0..STEPS_MAX {
            if timeout(QUIET, self.event()).await.is_err() {
                return;
            }
        }
    }

    async fn event(&self) {
        while let Some(fd) = &self.0
            && let Ok(mut ready) = fd.readable().await
        {
            if ready.try_io(|fd| Ok(rustix::io::read(fd.get_ref(), &mut [0_u8; 4096])?)).is_ok() {
                return;
            }
        }
        std::future::pending().await
    }
}
