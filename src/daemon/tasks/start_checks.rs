//! Tracks the restart notices of all members (M8). It runs the configuration checks that are requested from this member, passes
//! the results to the waiting command, and records which members' PostgreSQL failed to start.

use actix::Addr;
use pgfo_actors::{GetView, Observer, Sequencer};
use pgfo_config::Config;
use pgfo_events::{Decision, Event, MemberId, Message, Observation, Record, RestartNotice, StartCheck};
use pgfo_postgres::{START_CHECK_MAX, check_start};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::watch;
use tokio::time::timeout;

const WAITING_MAX: usize = 16;
/// The time allowed for delivering the result, in addition to the check's own timeout.
const TRANSPORT_MAX: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) struct StartChecks {
    notices: broadcast::Sender<Arc<RestartNotice>>,
    failures: Rc<RefCell<BTreeMap<MemberId, String>>>,
}

impl StartChecks {
    pub(crate) fn new() -> Self {
        Self { notices: broadcast::Sender::new(WAITING_MAX), failures: Rc::default() }
    }

    /// Processes a record from the event log of the member `me`.
    pub(crate) fn see(&self, record: &Record, me: MemberId) {
        let (member, heartbeat) = match &record.event {
            Event::Observed(Observation::RestartNoticed(notice)) => return self.note(me, notice),
            Event::Observed(Observation::MessageReceived { from, message, .. }) => match message {
                Message::RestartNotice(notice) => return self.note(*from, notice),
                Message::Heartbeat(heartbeat) => (*from, heartbeat),
                _ => return,
            },
            Event::Decided(Decision::HeartbeatSent(heartbeat)) => (me, heartbeat),
            _ => return,
        };
        if heartbeat.postgres.is_some_and(|postgres| postgres.in_recovery.is_some()) {
            self.failures.borrow_mut().remove(&member);
        }
    }

    fn note(&self, from: MemberId, notice: &Arc<RestartNotice>) {
        if let RestartNotice::StartFailed { why } = &**notice {
            self.failures.borrow_mut().insert(from, why.clone());
        }
        // A witness has no receiver unless a command waits.
        let _ignored = self.notices.send(Arc::clone(notice));
    }

    /// Returns why each member's PostgreSQL last failed to start. An entry is removed when that instance answers again.
    pub(crate) fn failures(&self) -> BTreeMap<MemberId, String> {
        self.failures.borrow().clone()
    }

    /// Asks a member, which may be this one, to check its configuration, and waits for the result.
    pub(crate) async fn request(&self, member: MemberId, daemon: &Observer) -> StartCheck {
        let (asked, mut notices) = (rand::random(), self.notices.subscribe());
        let notice = RestartNotice::CheckRequested { member, request: asked };
        daemon.report(Observation::RestartNoticed(Arc::new(notice))).await;
        let answered = async {
            loop {
                match notices.recv().await.as_deref() {
                    Ok(RestartNotice::Checked { request, result }) if *request == asked => {
                        return Some(result.clone());
                    }
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return None,
                }
            }
        };
        let result = timeout(START_CHECK_MAX + TRANSPORT_MAX, answered).await.ok().flatten();
        result.unwrap_or_else(|| StartCheck::Unknown("its daemon did not answer in time".to_owned()))
    }

    /// Answers the requests for this member, one at a time, for as long as the daemon runs.
    pub(crate) async fn serve(
        self,
        config: watch::Receiver<Config>,
        sequencer: Addr<Sequencer>,
        daemon: Observer,
    ) {
        let mut notices = self.notices.subscribe();
        loop {
            let request = match notices.recv().await.as_deref() {
                Ok(RestartNotice::CheckRequested { member, request }) if *member == config.borrow().me() => {
                    *request
                }
                Ok(_) | Err(RecvError::Lagged(_)) => continue,
                Err(RecvError::Closed) => return,
            };
            let Ok(view) = sequencer.send(GetView).await else { return };
            let Some(postgres) = config.borrow().postgres.clone() else { continue };
            let same_command_line = postgres.start_command.is_some() || view.instance.unit.is_some();
            let checking = tokio::task::spawn_blocking(move || {
                check_start(&postgres.bin_directory, &postgres.data_directory, same_command_line)
            });
            let result = checking.await.unwrap_or_else(|why| StartCheck::Unknown(why.to_string()));
            let notice = RestartNotice::Checked { request, result }.bounded();
            daemon.report(Observation::RestartNoticed(Arc::new(notice))).await;
        }
    }
}
