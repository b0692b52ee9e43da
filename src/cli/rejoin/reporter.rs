//! Tells the daemon beside a rejoin how far that is: for the log, for `pgfo status`, and for an operator at another member. It must
//! never hold the rejoin up: a daemon that is away misses some news, and gets the next.

use crate::cli::CONTROL_SOCKET;
use crate::config::Config;
use crate::control::{Client, Request};
use crate::events::rejoin::{News, Report, RunId};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

/// A run that lives says so at least this often.
const BUSY_INTERVAL: Duration = Duration::from_secs(4);
/// One that was silent for so long is gone, or not heard any more.
pub(in crate::cli) const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Every member records each report.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// For the daemon to take one report, and at the end all that are left.
const TAKEN_WITHIN: Duration = Duration::from_secs(3);

pub(super) struct Reporter {
    news: Sender<News>,
    /// Closed once everything was told.
    done: Receiver<()>,
}

impl Reporter {
    pub(super) fn start(config: &Config, run: RunId) -> Self {
        let socket = config.node.run_directory.join(CONTROL_SOCKET);
        let ((news, queue), (working, done)) = (channel(), channel());
        std::thread::spawn(move || {
            report(&socket, run, &queue);
            drop(working);
        });
        Self { news, done }
    }

    pub(super) fn tell(&self, news: &News) {
        // The thread ends only once this sender is gone.
        let _queued = self.news.send(news.clone());
    }

    /// Waits a moment until the daemon has everything.
    pub(super) fn finish(self) {
        drop(self.news);
        let _closed_or_late = self.done.recv_timeout(TAKEN_WITHIN);
    }
}

fn report(socket: &Path, run: RunId, queue: &Receiver<News>) {
    let (mut news, mut step, mut progress_at) = (News::Busy(None), None, None::<Instant>);
    loop {
        let is_due = match &news {
            News::Step(next) => {
                (step, progress_at) = (Some(*next), None);
                true
            }
            News::Progress(_) if progress_at.is_some_and(|at| at.elapsed() < PROGRESS_INTERVAL) => false,
            News::Progress(_) => {
                progress_at = Some(Instant::now());
                true
            }
            _ => true,
        };
        if is_due {
            let request = Request::RejoinReport { report: Box::new(Report::new(run, news)) };
            let _missed = Client::connect_with(socket, TAKEN_WITHIN).and_then(|mut c| c.call(&request));
        }
        news = match queue.recv_timeout(BUSY_INTERVAL) {
            Ok(news) => news,
            Err(RecvTimeoutError::Timeout) => News::Busy(step),
            Err(RecvTimeoutError::Disconnected) => return,
        };
    }
}
