//! The adapter for the control socket. It passes each request to the daemon's API or to its handler, and sends the reply.

use super::adoption::adopt;
use super::export::export;
use super::forced_adoption::force;
use super::may_start::may_start;
use super::membership::{change, members, withdraw};
use super::pause;
use super::restart::{check_start, restart};
use super::switchover::{SwitchoverRequest, switch_over};
use crate::actors::{GetLog, GetView, Observer, Sequencer};
use crate::config::Config;
use crate::control::{ControlError, Incoming, Replier, Request};
use crate::core::{MemberView, Nanos};
use crate::daemon::api::handle::Daemon;
use crate::daemon::certificate::Peers;
use crate::daemon::health::losses;
use crate::daemon::health::rejoin::{Asked, Rejoins, rejoin_there};
use crate::daemon::tasks::start_checks::StartChecks;
use crate::events::rejoin::RejoinReport;
use crate::events::{Observation, PauseRequest};
use actix::Addr;
use serde_json::json;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// What the handlers of the requests need.
pub(crate) struct Around {
    pub(crate) api: Daemon,
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) peers: Peers,
    pub(crate) rejoins: Rejoins,
    pub(crate) start_checks: StartChecks,
}

impl Around {
    /// Returns the current configuration.
    fn config(&self) -> Config {
        self.config.borrow().clone()
    }
}

/// Answers requests until the socket is closed.
pub(crate) async fn answer(
    mut asked: mpsc::Receiver<Incoming>,
    sequencer: Addr<Sequencer>,
    daemon: Observer,
    around: Around,
) {
    let around = Rc::new(around);
    while let Some(Incoming { request, reply, .. }) = asked.recv().await {
        let sequencer = sequencer.clone();
        let changes = !matches!(
            request,
            Request::Version
                | Request::Status
                | Request::MayStart
                | Request::Members
                | Request::Export { .. }
        );
        if changes && around.config().shadow {
            let remedy = "a trial needs no changes; to let pgfo take control, see \"Try pgfo beside repmgr or Patroni\" in the manual";
            end(
                reply,
                Err(ControlError::new(
                    "shadow",
                    "this daemon runs in shadow mode and makes no changes",
                    remedy,
                )),
            );
            continue;
        }
        match request {
            Request::Version => end(reply, Ok(json!({ "version": env!("CARGO_PKG_VERSION") }))),
            Request::Status => {
                let api = around.api.clone();
                // The refresh queries the standbys, and one of them may hang. Other requests must not wait for that.
                actix::spawn(async move {
                    api.refresh_status().await;
                    end(reply, Ok(json!(api.status())));
                });
            }
            Request::MayStart if around.config().shadow => {
                let why = "this daemon runs in shadow mode and makes no changes";
                end(reply, Ok(json!({ "unsealed": true, "by": "pause", "why": why })));
            }
            Request::MayStart => {
                // The answer may wait for the peers. Other requests must not wait for that.
                actix::spawn(async move {
                    end(reply, may_start(async || view(&sequencer).await).await);
                });
            }
            Request::Adopt { name, confirmed } => {
                let answer = match view(&sequencer).await {
                    Ok(view) => {
                        adopt(&name, confirmed, &view, &around.config(), &around.peers, Some(&daemon)).await
                    }
                    Err(why) => Err(why),
                };
                end(reply, answer);
            }
            Request::Adoption(asked) => {
                let (around, daemon) = (around.clone(), daemon.clone());
                // Every member's PostgreSQL is queried, and a lost host does not answer.
                actix::spawn(async move {
                    let (config, peers) = (&around.config(), &around.peers);
                    let answer = match view(&sequencer).await {
                        Ok(view) if asked.others_gone || asked.replace_history => {
                            force(&asked, &view, config, &daemon).await
                        }
                        Ok(view) => {
                            let daemon = Some(&daemon).filter(|_| !asked.dry_run);
                            adopt(&asked.name, asked.confirmed, &view, config, peers, daemon).await
                        }
                        Err(why) => Err(why),
                    };
                    end(reply, answer);
                });
            }
            Request::Switchover { to, drain_ms, dry_run } => {
                let (sequencer, around, daemon) = (sequencer.clone(), around.clone(), daemon.clone());
                let requested = SwitchoverRequest { to, drain: Nanos::from_millis(drain_ms), dry_run };
                // The checks query the primary, which may hang.
                actix::spawn(async move {
                    let known = async || view(&sequencer).await;
                    end(reply, switch_over(requested, known, &around.config(), &daemon).await);
                });
            }
            Request::Pause { lasts_ms, by, reason } => {
                let requested = PauseRequest { lasts: Nanos::from_millis(lasts_ms), by, why: reason };
                let answer = match view(&sequencer).await {
                    Ok(view) => pause::pause(requested, &view, &daemon).await,
                    Err(why) => Err(why),
                };
                end(reply, answer);
            }
            Request::Resume { confirmed } => {
                let daemon = daemon.clone();
                // The request may wait for the first answer of a PostgreSQL instance that has just started.
                actix::spawn(async move {
                    end(reply, pause::resume(confirmed, async || view(&sequencer).await, &daemon).await);
                });
            }
            Request::Restart { name, dry_run } => {
                let (sequencer, around, daemon) = (sequencer.clone(), around.clone(), daemon.clone());
                // The request queries that member's PostgreSQL, which may hang.
                actix::spawn(async move {
                    end(
                        reply,
                        match view(&sequencer).await {
                            Ok(view) => {
                                restart(
                                    &name,
                                    dry_run,
                                    &view,
                                    &around.config(),
                                    &around.start_checks,
                                    &daemon,
                                )
                                .await
                            }
                            Err(why) => Err(why),
                        },
                    );
                });
            }
            Request::CheckStart { name } => {
                let (around, daemon) = (around.clone(), daemon.clone());
                actix::spawn(async move {
                    let start_checks = &around.start_checks;
                    let answer = match view(&sequencer).await {
                        Ok(view) => check_start(&name, &view, &around.config(), start_checks, &daemon).await,
                        Err(why) => Err(why),
                    };
                    end(reply, answer);
                });
            }
            Request::Rejoin { name, dry_run, rebuild, timeout_ms } => {
                let (sequencer, around, daemon) = (sequencer.clone(), around.clone(), daemon.clone());
                let asked = Asked { name, dry_run, rebuild, timeout: Nanos::from_millis(timeout_ms) };
                actix::spawn(async move {
                    let answer = match view(&sequencer).await {
                        Ok(view) => {
                            rejoin_there(asked, &view, &around.config(), &around.rejoins, &daemon, &reply)
                                .await
                        }
                        Err(why) => Err(why),
                    };
                    end(reply, answer);
                });
            }
            Request::RejoinReport { report } => {
                daemon
                    .report(Observation::RejoinReported(Arc::new(RejoinReport::new(report.run, report.news))))
                    .await;
                end(reply, Ok(serde_json::Value::Null));
            }
            Request::Divergence { found, limit } => {
                let (around, daemon) = (around.clone(), daemon.clone());
                // The verdict waits for a flush of the event log.
                actix::spawn(async move {
                    end(reply, losses::judge(found, limit, around.api.records(), &daemon).await)
                });
            }
            Request::AcknowledgeLosses { dry_run } => {
                let answer = match view(&sequencer).await {
                    Ok(view) => Ok(losses::acknowledge(dry_run, &view, &daemon).await),
                    Err(why) => Err(why),
                };
                end(reply, answer);
            }
            Request::Members => {
                let members = view(&sequencer).await.map(|view| members(&view, &around.config()));
                end(reply, members.map(|members| json!(members)));
            }
            Request::ChangeMember { member, edition } => {
                let answer = match view(&sequencer).await {
                    Ok(view) => change(*member, edition, &view, &around.config(), &daemon).await,
                    Err(why) => Err(why),
                };
                end(reply, answer);
            }
            Request::WithdrawChange => {
                let answer = match view(&sequencer).await {
                    Ok(view) => withdraw(&view, &around.config(), &daemon).await,
                    Err(why) => Err(why),
                };
                end(reply, answer);
            }
            Request::Export { from, to } => {
                let Ok(log) = sequencer.send(GetLog).await else { continue };
                // A long export blocks when its client is slow, so it runs on a separate thread.
                tokio::task::spawn_blocking(move || {
                    let answer = export(&log, from, to, &reply);
                    end(reply, answer);
                });
            }
        }
    }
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
