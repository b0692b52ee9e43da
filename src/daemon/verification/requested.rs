//! Performs the comparisons that `pgfo verify` requests, one after the other.

use super::{RETRY_MIN, Verifier, pause_for_rate};
use crate::calls::Calls;
use crate::tasks::runner::Context;
use pgfo_api::verify::{Outcome, Verification, Verify};
use pgfo_peer::unix_now;
use pgfo_verify::{Impossible, Pass, Reading, Scope};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

/// A call returns the progress after this time, unless the comparison ends sooner.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// A comparison whose command has not asked for this long is abandoned.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A comparison outlasts a failover or a restart of this length.
const FAILURE_MAX: Duration = Duration::from_secs(15);

struct Request {
    asked_at: Instant,
    rate_max: Option<u64>,
    state: Verification,
}

#[derive(Clone, Default)]
pub(super) struct Requests {
    all: watch::Sender<BTreeMap<u64, Request>>,
    arrival: Rc<Notify>,
}

/// The comparison that is running.
pub(super) struct Requested {
    id: u64,
    rate_max: Option<u64>,
    pass: Pass,
    changing_pages: u64,
    failing_since: Option<Instant>,
    pub(super) due: Instant,
}

impl Requests {
    pub(super) fn serve(calls: &Calls) -> Self {
        let requests = Self::default();
        let Self { all, arrival } = requests.clone();
        calls.serve(move |_, Verify { id, rate_max }| {
            all.send_modify(|all| {
                let new = || {
                    arrival.notify_one();
                    Request { asked_at: Instant::now(), rate_max, state: Verification::default() }
                };
                all.entry(id).or_insert_with(new).asked_at = Instant::now();
            });
            let mut changes = all.subscribe();
            async move {
                let has_ended =
                    |all: &BTreeMap<u64, Request>| all.get(&id).is_none_or(|it| it.state.result.is_some());
                drop(timeout(PROGRESS_INTERVAL, changes.wait_for(has_ended)).await);
                Ok(changes.borrow().get(&id).map(|it| it.state.clone()).unwrap_or_default())
            }
        });
        requests
    }

    pub(super) async fn arrived(&self) {
        self.arrival.notified().await;
    }

    /// Returns the comparison to work on: `current` if it is still wanted, or the next one.
    fn next(&self, current: Option<Requested>) -> Option<Requested> {
        self.all.send_modify(|all| all.retain(|_, it| it.asked_at.elapsed() < SILENCE_MAX));
        let all = self.all.borrow();
        current.filter(|it| all.get(&it.id).is_some_and(|it| it.state.result.is_none())).or_else(|| {
            let (id, request) = all.iter().find(|(_, it)| it.state.result.is_none())?;
            let pass = Pass::new(Scope::All, unix_now());
            Some(Requested {
                id: *id,
                rate_max: request.rate_max,
                pass,
                changing_pages: 0,
                failing_since: None,
                due: Instant::now(),
            })
        })
    }
}

impl Verifier {
    pub(super) async fn step_requested(&mut self, context: &Context) {
        self.requested = self.requests.next(self.requested.take());
        let Some(began) = self.requested.as_ref().map(|it| it.due).filter(|due| *due <= Instant::now())
        else {
            return;
        };
        let outcome = self.advance_requested(context).await;
        let Some(requested) = &mut self.requested else { return };
        let mut incomplete_because = None;
        match outcome {
            Ok(bytes) => {
                let pause = pause_for_rate(bytes, requested.rate_max.unwrap_or(u64::MAX), began.elapsed());
                (requested.failing_since, requested.due) = (None, Instant::now() + pause);
            }
            Err(why) => {
                let has_lasted = requested.failing_since.get_or_insert(began).elapsed() >= FAILURE_MAX;
                incomplete_because = (has_lasted || why.is::<Impossible>()).then(|| format!("{why:#}"));
                requested.due = Instant::now() + RETRY_MIN;
            }
        }
        let Requested { id, pass, changing_pages, .. } = requested;
        let (compared_bytes, total_bytes) = (pass.done_bytes, pass.total_bytes);
        let mut state = Verification {
            compared_bytes,
            total_bytes,
            changing_pages: *changing_pages,
            ..Verification::default()
        };
        if pass.is_complete() {
            self.saved.note_complete(pass, unix_now());
        }
        let id = *id;
        if pass.is_complete() || incomplete_because.is_some() {
            state.differences.clone_from(&self.saved.differences);
            state.result = Some(match (state.differences.is_empty(), &incomplete_because) {
                (false, _) => Outcome::Differs,
                (true, None) => Outcome::Equal,
                (true, Some(_)) => Outcome::Unknown,
            });
            state.origins =
                if state.differences.is_empty() { Vec::new() } else { self.saved.origins.clone() };
            state.incomplete_because = incomplete_because;
            // The status has to agree with the command's result.
            self.report(context).await;
        }
        self.requests.all.send_modify(|all| _ = all.entry(id).and_modify(|request| request.state = state));
    }

    /// Returns the number of bytes that the step has compared.
    async fn advance_requested(&mut self, context: &Context) -> anyhow::Result<u64> {
        let comparison = self.comparison(context, Reading::CacheFirst)?;
        if self.requested.as_ref().is_some_and(|it| it.pass.done_bytes == 0) {
            // A pass does not reach a known difference in a file that has been removed since.
            let term = context.view.borrow().announced_term();
            self.recheck(context, &comparison, term).await?;
        }
        let Some(Requested { pass, rate_max, changing_pages, .. }) = &mut self.requested else {
            return Ok(0);
        };
        let done_before = pass.done_bytes;
        let examined = pass.step(&comparison, rate_max.map_or(u64::MAX, |rate| rate / 4)).await?;
        *changing_pages += examined.changing_pages;
        let (bytes, obstacle) = (pass.done_bytes - done_before, pass.obstacle().map(str::to_owned));
        self.note(context, &comparison, examined).await;
        obstacle.map_or(Ok(bytes), |why| Err(anyhow::Error::msg(why)))
    }
}
