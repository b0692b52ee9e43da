//! The adapter for the control socket. It passes each request to the daemon's API or to its handler, and sends the reply.

use super::export::export;
use super::may_start::may_start;
use super::membership::members;
use super::restart::check_start;
use super::socket;
use crate::calls::Calls;
use crate::details::Collector;
use crate::event_feed::serve::{EventServer, Query};
use crate::handle::Daemon;
use crate::health::losses;
use crate::incidents::Incidents;
use crate::routing::Publisher;
use crate::tasks::start_checks::StartChecks;
use actix::Addr;
use pgfo_actors::{GetLog, GetView, Observer, Sequencer};
use pgfo_api::call::Call as _;
use pgfo_api::details::PendingValue;
use pgfo_api::incidents::ReadIncident;
use pgfo_api::monitoring::Monitoring;
use pgfo_api::reload::ReloadRequest;
use pgfo_api::timelines::GetTimelineHistory;
use pgfo_config::Config;
use pgfo_core::{MemberView, Nanos};
use pgfo_events::Observation;
use pgfo_events::rejoin::RejoinReport;
use pgfo_peer::KeyList;
use pgfo_system::control::{Command, ControlError, Incoming, Replier, Request, Subscriber};
use serde_json::{Value, json};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// What the handlers of the requests need.
pub(crate) struct Around {
    pub(crate) api: Daemon,
    pub(crate) calls: Calls,
    pub(crate) incidents: Incidents,
    pub(crate) publisher: Publisher,
    pub(crate) details: Collector,
    pub(crate) events: EventServer,
    pub(crate) keys: watch::Receiver<KeyList>,
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) start_checks: StartChecks,
    pub(crate) reloads: mpsc::Sender<ReloadRequest>,
}

impl Around {
    /// Returns the current configuration.
    fn config(&self) -> Config {
        self.config.borrow().clone()
    }

    async fn reload(&self) -> Result<Value, ControlError> {
        let (request, result) = oneshot::channel();
        let stopping =
            || ControlError::new("stopping", "the daemon is stopping", "it reads the file at its next start");
        self.reloads.send(request).await.map_err(|_| stopping())?;
        result.await.map_err(|_| stopping())?.map(|reloaded| json!(reloaded))
    }

    async fn relay(
        &self,
        member: &str,
        name: String,
        body: Value,
        within: Duration,
    ) -> Result<Value, ControlError> {
        let id = self.config.borrow().membership.id_of(member).ok_or_else(|| {
            ControlError::new("no-such-member", format!("{member} is not a member"), "see `pgfo member list`")
        })?;
        Ok(json!(self.calls.relay(id, name, body, within).await))
    }
}

/// Returns whether the HTTP server needs a request. None of them changes the cluster, or returns configuration.
pub(crate) fn is_for_http(request: &Request) -> bool {
    match request {
        Request::Monitoring => true,
        Request::Routing { subscriber } | Request::SubscriberReport { subscriber, .. } => {
            *subscriber == Subscriber::Http
        }
        Request::Call { name, .. } => [GetTimelineHistory::NAME, ReadIncident::NAME].contains(&name.as_str()),
        _ => false,
    }
}

/// Answers requests until the socket is closed. The loop awaits nothing but the next request, so that the status is answered
/// while the sequencer hangs.
pub(crate) async fn answer(
    mut asked: mpsc::Receiver<Incoming>,
    admits: fn(&Request) -> bool,
    sequencer: Addr<Sequencer>,
    daemon: Observer,
    around: Rc<Around>,
) {
    while let Some(Incoming { request, reply, .. }) = asked.recv().await {
        if !admits(&request) {
            end(
                reply,
                Err(ControlError::new(
                    "forbidden",
                    "this socket is only for the HTTP server",
                    "run the command as root",
                )),
            );
            continue;
        }
        if around.config.borrow().shadow
            && let Some(answer) = crate::shadow::answer(&request)
        {
            end(reply, answer);
            continue;
        }
        let sequencer = sequencer.clone();
        match request {
            Request::Status => {
                let api = around.api.clone();
                // The refresh queries the standbys, and one of them may hang. Other requests must not wait for that.
                actix::spawn(async move {
                    api.refresh_status().await;
                    end(reply, Ok(json!(api.status())));
                });
            }
            Request::MayStart => {
                // The answer may wait for the peers. Other requests must not wait for that.
                actix::spawn(async move {
                    end(reply, may_start(async || view(&sequencer).await).await);
                });
            }
            Request::Submit { command, timeout_ms } => {
                let api = around.api.clone();
                // The checks of a command may query PostgreSQL, which may hang.
                actix::spawn(async move {
                    let submitted = api.submit(command, Nanos(timeout_ms.saturating_mul(1_000_000))).await;
                    end(reply, submitted.map(|submitted| json!(submitted)));
                });
            }
            Request::Outcome { id } => {
                let api = around.api.clone();
                actix::spawn(async move {
                    let outcome = socket::outcome(id, &api, &reply).await;
                    end(reply, Ok(json!(outcome)));
                });
            }
            Request::Adoption(asked) => send_receipt(Command::Adopt(asked), around.api.clone(), reply),
            Request::Restart { name, dry_run } => {
                send_receipt(Command::Restart { name, dry_run }, around.api.clone(), reply);
            }
            Request::CheckStart { name } => {
                let (around, daemon) = (around.clone(), daemon.clone());
                actix::spawn(async move {
                    let start_checks = &around.start_checks;
                    let answer = match view(&sequencer).await {
                        Ok(view) => check_start(&name, &view, &around.config(), start_checks, &daemon).await,
                        Err(why) => Err(why),
                    };
                    // The command of release 0.6.0 requires this key.
                    end(reply, answer.map(|()| json!({ "checked": true })));
                });
            }
            Request::RejoinReport { report } => {
                let daemon = daemon.clone();
                actix::spawn(async move {
                    daemon
                        .report(Observation::RejoinReported(Arc::new(RejoinReport::new(
                            report.run,
                            report.news,
                        ))))
                        .await;
                    end(reply, Ok(serde_json::Value::Null));
                });
            }
            Request::Divergence { found, limit, gap, start } => {
                let (around, daemon) = (around.clone(), daemon.clone());
                // The verdict waits for a flush of the event log.
                actix::spawn(async move {
                    end(reply, losses::judge(found, limit, gap, start, around.api.records(), &daemon).await)
                });
            }
            Request::Call { member, name, body, timeout_ms } => {
                let around = around.clone();
                actix::spawn(async move {
                    end(reply, around.relay(&member, name, body, Duration::from_millis(timeout_ms)).await);
                });
            }
            Request::Reload => {
                let around = around.clone();
                actix::spawn(async move { end(reply, around.reload().await) });
            }
            Request::Routing { subscriber } => {
                let around = around.clone();
                actix::spawn(async move { around.publisher.serve(subscriber, &reply).await });
            }
            Request::SubscriberReport { subscriber, problems, access } => {
                around.publisher.report(subscriber, problems, access);
                end(reply, Ok(Value::Null));
            }
            Request::Monitoring => {
                let around = around.clone();
                actix::spawn(async move {
                    let incidents = around.incidents.history().await;
                    let is_public =
                        around.config.borrow().http.as_ref().is_some_and(|http| !http.has_authentication());
                    let (status, assessment) = around.api.assessed_status(is_public);
                    let mut members = around.details.members();
                    let pending = members.iter_mut().flat_map(|member| member.pending_restart.values_mut());
                    pending.filter(|_| is_public).for_each(|value| *value = PendingValue::hidden());
                    end(reply, Ok(json!(Monitoring { status, assessment, incidents, members })));
                });
            }
            Request::Events { count, since_ms, follow } => {
                let around = around.clone();
                actix::spawn(async move {
                    let (query, settings) = (Query { count, since_ms, follow }, around.config().settings());
                    let answer = around.events.serve(query, around.api.records(), settings, &reply).await;
                    end(reply, answer);
                });
            }
            Request::Members => {
                let around = around.clone();
                actix::spawn(async move {
                    let members = view(&sequencer)
                        .await
                        .map(|view| members(&view, &around.config()).with_keys(&around.keys.borrow()));
                    end(reply, members.map(|members| json!(members)));
                });
            }
            Request::Export { from, to } => {
                actix::spawn(async move {
                    let Ok(log) = sequencer.send(GetLog).await else { return };
                    // A long export blocks when its client is slow, so it runs on a separate thread.
                    tokio::task::spawn_blocking(move || {
                        let answer = export(&log, from, to, &reply);
                        end(reply, answer);
                    });
                });
            }
        }
    }
}

/// Submits a command, and replies only with its receipt.
fn send_receipt(command: Command, api: Daemon, reply: Replier) {
    actix::spawn(async move {
        end(reply, api.submit(command, Nanos(0)).await.map(|submitted| json!(submitted.receipt)));
    });
}

fn end(reply: Replier, answer: Result<serde_json::Value, ControlError>) {
    // A client that has disconnected needs no answer.
    let _ = match answer {
        Ok(value) => reply.done(value),
        Err(error) => reply.error(error),
    };
}

async fn view(sequencer: &Addr<Sequencer>) -> Result<MemberView, ControlError> {
    sequencer.send(GetView).await.map_err(|e| {
        ControlError::new("internal", format!("the sequencer has stopped: {e}"), "see the daemon's log")
    })
}
