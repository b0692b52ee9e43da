//! How a client of the API waits for the progress and the outcome of one request.

use pgfo_api::requests::{Outcome, Progress};
use std::collections::VecDeque;
use tokio::sync::watch;

/// What a client can learn about a request.
#[derive(Default)]
pub(super) struct Published {
    /// The latest progress reports, each with its number, which starts at 1.
    pub(super) progress: VecDeque<(u64, Progress)>,
    pub(super) outcome: Option<Outcome>,
}

/// What happened next to a request.
pub(crate) enum Update {
    Progress(Progress),
    Ended(Outcome),
}

/// A client's subscription to one request. The daemon repeats a request only while it has one.
pub(crate) struct Awaited {
    /// `None` if the daemon does not know the request.
    published: Option<watch::Receiver<Published>>,
    /// The number of the last progress report that was returned.
    seen: u64,
}

impl Awaited {
    pub(super) const fn new(published: Option<watch::Receiver<Published>>) -> Self {
        Self { published, seen: 0 }
    }

    /// Waits for the next progress report, or for the outcome. The wait may be cancelled and started again.
    pub(crate) async fn next(&mut self) -> Update {
        while let Some(receiver) = &mut self.published {
            {
                let published = receiver.borrow_and_update();
                if let Some((number, progress)) =
                    published.progress.iter().find(|(number, _)| *number > self.seen)
                {
                    self.seen = *number;
                    return Update::Progress(progress.clone());
                }
                if let Some(outcome) = &published.outcome {
                    return Update::Ended(outcome.clone());
                }
            }
            if receiver.changed().await.is_err() {
                break;
            }
        }
        let why = "the daemon no longer knows this request, so its outcome is unknown; see `pgfo status`";
        Update::Ended(Outcome::Unknown(why.to_owned()))
    }
}
