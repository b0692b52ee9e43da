//! Reports a rejoin's progress to the local daemon, for the event log, for `pgfo status`, and for an operator on another
//! member. It must never delay the rejoin: a daemon that is down misses some reports and receives the later ones.

use pgfo_config::Config;
use pgfo_events::rejoin::{News, RejoinReport, RunId};
use pgfo_system::control::{CONTROL_SOCKET, Client, Request};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

/// A running rejoin sends a report at least this often.
const BUSY_INTERVAL: Duration = Duration::from_secs(4);
/// Limits the rate of progress reports, because every member records each one.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for delivering one report, and for delivering all remaining reports at the end.
const TAKEN_WITHIN: Duration = Duration::from_secs(3);

pub(super) struct Reporter {
    news: Sender<News>,
    /// Closed once all reports are sent.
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

    pub(super) fn report(&self, news: &News) {
        // The thread ends only once this sender is gone.
        let _queued = self.news.send(news.clone());
    }

    /// Waits briefly until the daemon has received all reports.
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
            let request = Request::RejoinReport { report: Box::new(RejoinReport::new(run, news)) };
            let _missed = Client::connect_with(socket, TAKEN_WITHIN).and_then(|mut c| c.call(&request));
        }
        news = match queue.recv_timeout(BUSY_INTERVAL) {
            Ok(news) => news,
            Err(RecvTimeoutError::Timeout) => News::Busy(step),
            Err(RecvTimeoutError::Disconnected) => return,
        };
    }
}
