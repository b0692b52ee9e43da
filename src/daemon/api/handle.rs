//! The daemon's typed API. The control socket is one adapter for it. An adapter only translates requests and responses.

use super::status::StatusReport;
use crate::actors::{DurableRecords, RecordStream};
use std::pin::Pin;
use std::rc::Rc;

/// A handle to the running daemon. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Daemon {
    pub(in crate::daemon) status: Rc<dyn StatusSource>,
    pub(in crate::daemon) records: DurableRecords,
}

/// Provides the status. The code that evaluates the cluster's health imports this module's response types, so the handle
/// cannot import that code.
pub(crate) trait StatusSource {
    fn read(&self) -> StatusReport;
    fn refresh(&self) -> Pin<Box<dyn Future<Output = ()> + '_>>;
}

impl Daemon {
    /// Returns the status from memory, evaluated against the current time. The call queries neither the sequencer, nor
    /// PostgreSQL, nor a disk, and triggers nothing, so it also works while those hang.
    pub(crate) fn status(&self) -> StatusReport {
        self.status.read()
    }

    /// Runs the checks that an idle daemon omits, so that the next [`Self::status`] includes their results, and starts a round
    /// of readiness checks. The call returns within three seconds, even if a check hangs.
    pub(crate) async fn refresh_status(&self) {
        self.status.refresh().await;
    }

    /// Subscribes to the records that are appended from now on. Each is delivered once it is on disk.
    pub(crate) fn records(&self) -> RecordStream {
        self.records.subscribe()
    }
}
