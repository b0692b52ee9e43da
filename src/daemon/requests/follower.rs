//! Follows one request from its submission to its outcome. It compares the goal with the view after each batch of records.

use super::commands::{Commands, Known, repeat_interval};
use super::feed::{Answered, RequestFeed};
use super::goal::{Delivery, Goal, Step};
use super::pending::{Pending, PendingFile};
use crate::awaited::Published;
use crate::health::rejoin::Rejoins;
use pgfo_actors::Observer;
use pgfo_api::adoption::TRANSIENT;
use pgfo_api::exclusion::STRICT_REMEDY;
use pgfo_api::requests::{Outcome, Progress, Receipt};
use pgfo_core::MemberView;
use pgfo_events::rejoin::{News, RejoinReport};
use pgfo_events::{Observation, OperatorRequest, RequestRefusal, Term};
use pgfo_story::request_refusal;
use pgfo_system::control::{Adoption, Command, ControlError};
use pgfo_system::os::boot_now;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::{self, error::TryRecvError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// How many progress reports are kept for a slow client.
const PROGRESS_MAX: usize = 64;
/// How often PostgreSQL is queried during a restart. Each query opens a connection.
const QUERY_INTERVAL: Duration = Duration::from_millis(200);

/// The parts of the daemon that all requests share.
pub(super) struct Shared {
    pub(super) commands: Commands,
    pub(super) daemon: Observer,
    pub(super) feed: RequestFeed,
    pub(super) rejoins: Rejoins,
    pub(super) file: PendingFile,
}

pub(super) struct Follower {
    shared: Rc<Shared>,
    request: Pending,
    published: watch::Sender<Published>,
    records: watch::Receiver<()>,
    answers: broadcast::Receiver<Answered>,
    reports: broadcast::Receiver<Arc<RejoinReport>>,
    report: Option<News>,
    /// When the request was last sent or prepared.
    sent_at: Instant,
    /// Whether the request may have been sent more than once. A refusal then does not prove that it has no effect.
    is_repeated: bool,
    /// Why the last attempt had no effect.
    pub(super) obstacle: Option<String>,
}

impl Follower {
    /// Subscribes to the records. `is_repeated` is set for a request of an earlier process.
    pub(super) fn new(
        shared: Rc<Shared>,
        request: Pending,
        published: watch::Sender<Published>,
        is_repeated: bool,
    ) -> Self {
        Self {
            records: shared.feed.records.subscribe(),
            answers: shared.feed.answers.subscribe(),
            reports: shared.rejoins.listen(),
            shared,
            request,
            published,
            report: None,
            sent_at: Instant::now(),
            is_repeated,
            obstacle: None,
        }
    }

    /// Stores the request, and then passes it to the core, which may restart the daemon. Waits until the roles have processed it.
    pub(super) async fn send(&self, requests: Vec<OperatorRequest>) {
        self.shared.file.store(&self.request);
        let id = self.request.id;
        for command in requests {
            let submitted = match self.request.command {
                Command::Adopt(Adoption { given_in: Some(term), .. }) => {
                    Observation::RequestSubmittedInTerm { id, command, term: Term(term) }
                }
                _ => Observation::RequestSubmitted { id, command },
            };
            self.shared.daemon.report(submitted).await;
        }
    }

    /// Runs until the request has an outcome, and publishes it.
    pub(super) async fn run(mut self) {
        // Without a sequencer this process is about to exit. The request stays pending for the next one.
        let Ok(outcome) = self.follow().await else { return };
        self.shared.file.remove(self.request.id);
        self.published.send_modify(|published| published.outcome = Some(outcome));
    }

    async fn follow(&mut self) -> Result<Outcome, ControlError> {
        loop {
            self.records.mark_unchanged();
            // The view must contain all records that precede the answers, so it is read after them.
            let answers = drain(&mut self.answers);
            let view = self.shared.commands.view().await?;
            if let Some(refused) = answers.into_iter().find_map(|answered| self.take_answer(answered, &view))
            {
                return Ok(refused);
            }
            self.take_reports();
            let Pending { goal, delivery, timeout: allowed, .. } = &mut self.request;
            let known = Known { delivery: *delivery, timeout: *allowed, report: self.report.as_ref() };
            let waiting = match self.shared.commands.step(goal, known, &view).await {
                Step::Ended(outcome) => return Ok(outcome),
                Step::Waiting(text) => text,
            };
            let left = Duration::from_nanos(self.request.until.nanos_since(boot_now()));
            if left.is_zero() {
                let obstacle = self.obstacle.as_ref().map_or_else(String::new, |why| format!(": {why}"));
                return Ok(Outcome::Unknown(format!("{waiting}{obstacle}")));
            }
            if let Some(refused) = self.repeat_if_due().await {
                return Ok(refused);
            }
            self.wait(left).await;
        }
    }

    /// Waits until the goal is worth comparing again, but at most for `left`.
    async fn wait(&mut self, left: Duration) {
        if matches!(self.request.goal, Goal::Restart(_)) {
            return sleep(left.min(QUERY_INTERVAL)).await;
        }
        // The heartbeat interval may be much longer than the interval between repetitions.
        let longest = repeat_interval(&self.request.command).map_or(left, |interval| left.min(interval));
        let _changed_or_late = timeout(longest, self.records.changed()).await;
    }

    /// Returns the outcome if the answer is a final refusal.
    fn take_answer(&mut self, Answered { id, by, answer }: Answered, view: &MemberView) -> Option<Outcome> {
        if id != self.request.id || self.request.delivery == Delivery::Accepted {
            return None;
        }
        let Err(why) = answer else {
            (self.request.delivery, self.obstacle) = (Delivery::Accepted, None);
            self.shared.file.store(&self.request);
            return None;
        };
        let mut text = request_refusal(&view.settings, by, &why);
        if matches!(
            (&why, &self.request.goal),
            (RequestRefusal::NeededForCommits { .. }, Goal::Exclusion { .. })
        ) {
            text = format!("{text}: {STRICT_REMEDY}");
        }
        let is_lasting = matches!(
            why,
            RequestRefusal::NoPostgres
                | RequestRefusal::InvalidMembers
                | RequestRefusal::NeededForCommits { .. }
        );
        if repeat_interval(&self.request.command).is_none() || is_lasting && !self.is_repeated {
            return Some(Outcome::Refused(text));
        }
        self.obstacle = Some(text);
        None
    }

    /// Publishes the reports of this request's rejoin. A rejoin may take hours, so each report restarts the timeout.
    fn take_reports(&mut self) {
        let Goal::Rejoin { run, .. } = self.request.goal else { return };
        for report in drain(&mut self.reports).into_iter().filter(|report| report.run == run) {
            self.request.until = boot_now().plus_nanos(self.request.timeout.0);
            self.publish(Progress::Rejoin(Box::new(report.news.clone())));
            self.report = Some(report.news.clone());
        }
    }

    /// Repeats the request, but only while a client awaits its outcome: an operator who interrupts a command does not want it
    /// any more. Returns the outcome if the command has become impossible.
    async fn repeat_if_due(&mut self) -> Option<Outcome> {
        let is_due =
            repeat_interval(&self.request.command).is_some_and(|interval| self.sent_at.elapsed() >= interval);
        if !is_due || self.published.is_closed() {
            return None;
        }
        let prepared = self.shared.commands.prepare_again(&self.request.command, &self.request.goal).await;
        (self.sent_at, self.is_repeated) = (Instant::now(), true);
        match prepared {
            Ok(prepared) => {
                if let Receipt::Adoption(answer) = prepared.receipt
                    && let Some(plan) = answer.plan
                    && self.published.borrow().progress.is_empty()
                {
                    self.publish(Progress::Plan(plan));
                }
                self.obstacle = None;
                self.send(prepared.requests).await;
            }
            Err(why)
                if matches!(self.request.goal, Goal::Adoption(_)) && !TRANSIENT.contains(&&*why.code) =>
            {
                return Some(Outcome::Refused(why.to_string()));
            }
            // This request itself may have changed the member list.
            Err(why) if why.code == "changed-meanwhile" => {}
            Err(why) => self.obstacle = Some(why.to_string()),
        }
        None
    }

    fn publish(&self, progress: Progress) {
        self.published.send_modify(|published| {
            let number = published.progress.back().map_or(1, |(last, _)| last + 1);
            if published.progress.len() == PROGRESS_MAX {
                published.progress.pop_front();
            }
            published.progress.push_back((number, progress));
        });
    }
}

/// Returns the queued values. A value that the queue has dropped is like a lost message.
fn drain<T: Clone>(receiver: &mut broadcast::Receiver<T>) -> Vec<T> {
    let mut values = Vec::new();
    loop {
        match receiver.try_recv() {
            Ok(value) => values.push(value),
            Err(TryRecvError::Lagged(_)) => {}
            Err(TryRecvError::Empty | TryRecvError::Closed) => return values,
        }
    }
}
