//! Answers requests on the daemon's control socket, and writes event log records to the text log.

use super::adoption::adopt;
use super::forced_adoption::force;
use super::membership::{change, members, withdraw};
use super::pause;
use super::restart::{check_start, restart};
use super::status::status;
use super::switchover::{SwitchoverRequest, switch_over};
use crate::actors::{GetLog, GetView, GuardSeen, Observer, PoolersSeen, RecordLogger, Sequencer};
use crate::config::Config;
use crate::control::{ControlError, Incoming, Replier, Request};
use crate::core::{MemberView, Nanos};
use crate::daemon::certificate::{self, Peers};
use crate::daemon::health::components::unguarded;
use crate::daemon::health::local_status::Beside;
use crate::daemon::health::obstacles::Obstacles;
use crate::daemon::health::rejoin::{Asked, Rejoins, rejoin_there};
use crate::daemon::health::{ahead, losses};
use crate::daemon::listen::Listening;
use crate::daemon::tasks::start_checks::StartChecks;
use crate::events::rejoin::RejoinReport;
use crate::events::{Observation, PauseRequest};
use crate::guard::identity::stale_lock;
use crate::rejoin::{RejoinState, rejoin_state};
use crate::story::{Level, StoryMemory, describe_record};
use actix::Addr;
use serde_json::json;
use slog::Logger;
use std::io::{self, Write};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};

/// Timeout for reading from the data directory or the log directory.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// How often a start that waits for the peers checks whether their heartbeats have arrived.
const PEERS_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the callback that writes records to the text log, in the same words as `pgfo replay`. The callback also passes the
/// records to commands that wait for a rejoin or a configuration check.
pub(crate) fn new_record_logger(logger: Logger, rejoins: Rejoins, start_checks: StartChecks) -> RecordLogger {
    let mut memory = StoryMemory::new();
    Box::new(move |record, settings| {
        rejoins.see(record, settings.me);
        start_checks.see(record, settings.me);
        let Some(line) = describe_record(record, settings, &mut memory) else { return };
        let term = line.term.map(|t| t.0);
        let values = slog::o!(
            "kind" => line.subject, "record" => record.seq.0, "cause" => record.cause.map(|c| c.0), "term" => term
        );
        let logger = logger.new(values);
        match line.level {
            Level::Debug => slog::debug!(logger, "{}", line.text),
            Level::Info => slog::info!(logger, "{}", line.text),
            Level::Warning => slog::warn!(logger, "{}", line.text),
            Level::Critical => slog::crit!(logger, "{}", line.text),
        }
    })
}

/// The sources of status information other than the view.
pub(crate) struct Around {
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) peers: Peers,
    pub(crate) obstacles: Obstacles,
    pub(crate) listening: Listening,
    pub(crate) guard: watch::Receiver<GuardSeen>,
    pub(crate) rejoins: Rejoins,
    pub(crate) start_checks: StartChecks,
    pub(crate) poolers: watch::Receiver<PoolersSeen>,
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
    check_now: Arc<Notify>,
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
                // Rerun the readiness checks for the next status request: an operator who fixes something asks again.
                check_now.notify_one();
                let around = around.clone();
                // The status queries the standbys, and one of them may hang. Other requests must not wait for that.
                actix::spawn(async move {
                    end(reply, status_json(&sequencer, &around).await);
                });
            }
            Request::MayStart if around.config().shadow => {
                let why = "this daemon runs in shadow mode and makes no changes";
                end(reply, Ok(json!({ "unsealed": true, "by": "pause", "why": why })));
            }
            Request::MayStart => {
                // The answer may wait for the peers. Other requests must not wait for that.
                actix::spawn(async move {
                    end(reply, view_for_start(&sequencer).await.map(|view| may_start(&view)));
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
                            force(&asked, &view, config, peers, &daemon).await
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
                    let Around { peers, start_checks, .. } = &*around;
                    let answer = match view(&sequencer).await {
                        Ok(view) => {
                            check_start(&name, &view, &around.config(), peers, start_checks, &daemon).await
                        }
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
                    end(reply, losses::judge(found, limit, &around.rejoins, &daemon).await)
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
                    Ok(view) => {
                        change(*member, edition, &view, &around.config(), &around.peers, &daemon).await
                    }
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
                    let mut out = Chunks(&reply);
                    let done = log.export_to(from, to, None, &mut out);
                    let answer = match done {
                        Ok(exported) => Ok(json!({ "first": exported.first.0, "last": exported.last.0 })),
                        Err(why) => {
                            Err(ControlError::new("export-failed", why.to_string(), "see the daemon's log"))
                        }
                    };
                    end(reply, answer);
                });
            }
        }
    }
}

async fn status_json(
    sequencer: &Addr<Sequencer>,
    around: &Around,
) -> Result<serde_json::Value, ControlError> {
    let config = &around.config();
    let Around { peers, obstacles, listening, guard, rejoins, poolers, .. } = around;
    let before = view(sequencer).await?;
    let (seen, ahead) =
        tokio::join!(obstacles.check(&before), ahead::standbys(&before, obstacles.connectors()));
    // Read the view again, because the queries above may have taken some time.
    let view = view(sequencer).await?;
    let stale_lock = match (&config.postgres, view.local.runs) {
        (Some(postgres), Some(false)) => {
            let data = postgres.data_directory.clone();
            // The disk may hang. If the check times out, nothing is reported.
            let check_task = tokio::task::spawn_blocking(move || stale_lock(&data));
            tokio::time::timeout(READ_TIMEOUT, check_task).await.ok().and_then(Result::ok).flatten()
        }
        _ => None,
    };
    let rejoin = {
        let state_dir = config.log.directory.clone();
        // If the check fails, nothing is reported here. The next start of PostgreSQL reports the problem.
        let check_task = tokio::task::spawn_blocking(move || rejoin_state(&state_dir));
        let found = tokio::time::timeout(READ_TIMEOUT, check_task).await.ok().and_then(Result::ok);
        found.and_then(Result::ok).filter(|state| *state != RejoinState::Free)
    };
    let unconnected = |m| Some((m, peers.status(m)?.last_error?));
    let beside = Beside {
        certificate: certificate::complaint(peers),
        unguarded: unguarded(&guard.borrow(), config),
        unconnected: view.settings.others().filter_map(unconnected).collect(),
        obstacles: seen,
        ahead,
        notes: obstacles.notes(),
        listening: Some(listening.clone()),
        stale_lock,
        pending_change: members(&view, config).pending_with_remedy(),
        start_failures: around.start_checks.failures(),
        rejoin,
        rejoins: rejoins.seen(tokio::time::Instant::now()),
        poolers: poolers.borrow().clone(),
    };
    serde_json::to_value(status(&view, config, &beside)).map_err(|why| {
        ControlError::new("internal", format!("could not serialize the status: {why}"), "report it as a bug")
    })
}

struct Chunks<'a>(&'a Replier);

impl Write for Chunks<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_bytes(bytes).map_err(|e| io::Error::new(io::ErrorKind::BrokenPipe, e))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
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

/// M7: returns the view once the peers have had time to report a rollback of the event log.
async fn view_for_start(sequencer: &Addr<Sequencer>) -> Result<MemberView, ControlError> {
    loop {
        let view = view(sequencer).await?;
        if !view.start_awaits_peers() {
            return Ok(view);
        }
        tokio::time::sleep(PEERS_POLL_INTERVAL).await;
    }
}

/// L9: a former primary may start unsealed only with a valid lease from this boot. The key `by` names what allows the start.
/// `pgfo guard` itself checks whether a guard is armed for the end of that lease, and whether the data was guarded before.
fn may_start(view: &MemberView) -> serde_json::Value {
    let allowed = |by: &str, why: &str| json!({ "unsealed": true, "by": by, "why": why });
    let refused = |why: String| json!({ "unsealed": false, "why": why });
    if view.no_member_knows_a_primary() {
        allowed("nobody", "all members agree that the cluster has never had a primary")
    } else if view.knows_no_primary() {
        refused("this member knows of no primary, but some other members are unreachable".to_owned())
    } else if view.health.duplicate {
        refused("another process runs under this member's name, so this host is a clone".to_owned())
    } else if view.is_copy() {
        refused(
            "this member's event log was rolled back, so its data may lack committed transactions".to_owned(),
        )
    } else if view.pause_allows_start() {
        // Check the pause before the lease: a lease from before the pause may still be valid, but its guard is disarmed.
        allowed("pause", "the cluster is paused for this primary")
    } else if view.pause_protects() && view.leadership.tenure.is_some() {
        refused(
            "the cluster is paused, but too few members are reachable to rule out a restored snapshot"
                .to_owned(),
        )
    } else if view.lease_is_valid() {
        allowed("lease", "this member holds a valid lease")
    } else {
        let term = view.announced_term();
        let primary = view.primary().map_or("no member", |p| view.settings.name(p));
        refused(format!("this member holds no lease; {primary} is the primary of term {term}"))
    }
}
