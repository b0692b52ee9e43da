//! The daemon's typed API. The control socket is one adapter for it. An adapter only translates requests and responses.

use super::awaited::Awaited;
use pgfo_actors::{DurableRecords, RecordStream};
use pgfo_api::assessment::Assessment;
use pgfo_api::requests::Submitted;
use pgfo_api::status::StatusReport;
use pgfo_core::Nanos;
use pgfo_events::RequestId;
use pgfo_system::control::{Command, ControlError};
use std::pin::Pin;
use std::rc::Rc;

/// A handle to the running daemon. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Daemon {
    pub(super) status: Rc<dyn StatusSource>,
    pub(super) records: DurableRecords,
    pub(super) requests: Rc<dyn RequestSink>,
}

/// Provides the status. The code that evaluates the cluster's health imports this module's response types, so the handle
/// cannot import that code.
pub(crate) trait StatusSource {
    fn read(&self) -> StatusReport;
    fn read_assessed(&self, is_public: bool) -> (StatusReport, Assessment);
    fn keep_checking(&self);
    fn refresh(&self) -> Pin<Box<dyn Future<Output = ()> + '_>>;
    fn refresh_for_check(&self) -> Pin<Box<dyn Future<Output = ()> + '_>>;
}

/// The future reply to a command.
pub(crate) type Reply<'a, T> = Pin<Box<dyn Future<Output = Result<T, ControlError>> + 'a>>;

/// Takes commands. It is a trait for the same reason as [`StatusSource`].
pub(crate) trait RequestSink {
    fn submit(&self, command: Command, timeout: Nanos) -> Reply<'_, Submitted>;
    fn outcome(&self, id: RequestId) -> Awaited;
}

impl Daemon {
    /// Returns the status from memory, evaluated against the current time. The call queries neither the sequencer, nor
    /// PostgreSQL, nor a disk, and triggers nothing, so it also works while those hang.
    pub(crate) fn status(&self) -> StatusReport {
        self.status.read()
    }

    /// Like [`Self::status`], with the judgement for monitors. While monitors call this, the daemon repeats the checks of a
    /// refresh in the background, at a rate that does not depend on the number of calls. A status that `is_public` quotes no
    /// configuration.
    pub(crate) fn assessed_status(&self, is_public: bool) -> (StatusReport, Assessment) {
        self.status.keep_checking();
        self.status.read_assessed(is_public)
    }

    /// Like [`Self::assessed_status`], for `pgfo check`. It starts no background checks, because that command causes a refresh.
    pub(crate) fn assessed_status_for_check(&self) -> (StatusReport, Assessment) {
        self.status.read_assessed(false)
    }

    /// Like [`Self::refresh_status`], for `pgfo check`, which every local user may run. It reuses the last search of the databases.
    pub(crate) async fn refresh_for_check(&self) {
        self.status.refresh_for_check().await;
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

    /// Checks a command, passes it to the core, and returns its ID. Its outcome is unknown if there is none after `timeout`.
    ///
    /// # Errors
    /// Returns the refusal if the command fails the checks. Nothing was changed then.
    pub(crate) async fn submit(&self, command: Command, timeout: Nanos) -> Result<Submitted, ControlError> {
        self.requests.submit(command, timeout).await
    }

    /// Subscribes to the progress and the outcome of a request.
    pub(crate) fn outcome(&self, id: RequestId) -> Awaited {
        self.requests.outcome(id)
    }
}
