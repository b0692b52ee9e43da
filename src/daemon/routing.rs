//! Publishes this member's role to the HTTP server and to the process that holds the virtual address (L13). It costs nothing while
//! neither is subscribed.

use crate::health::vip::should_be_held_by_other;
use crate::member_state::StateReader;
use pgfo_api::routing::Routing;
use pgfo_api::vip::VipSettings;
use pgfo_config::Config;
use pgfo_core::routing::Route;
use pgfo_core::{BootNanos, MemberView};
use pgfo_events::ClientAccess;
use pgfo_postgres::guard::procs;
use pgfo_postgres::guard::protocol::{Postmaster, ProcessId};
use pgfo_system::control::{ClientGone, Replier, Subscriber, SubscriberProblem};
use pgfo_system::proc::TICK_NANOS;
use serde_json::json;
use slog::{Logger, debug};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The state of one kind of subscriber.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SubscriberState {
    /// The number of subscriptions. One whose process has exited counts until the next item cannot be sent.
    pub(crate) subscriptions: usize,
    pub(crate) problems: Vec<SubscriberProblem>,
    pub(crate) access: ClientAccess,
    /// When the subscriber last reported its problems.
    pub(crate) reported_at: Option<Instant>,
}

/// Serves the subscriptions.
#[derive(Clone)]
pub(crate) struct Publisher {
    pub(crate) view: watch::Receiver<MemberView>,
    pub(crate) config: watch::Receiver<Config>,
    /// Changes with each record.
    pub(crate) records: watch::Sender<()>,
    /// `None` on a witness.
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) subscribers: watch::Sender<BTreeMap<Subscriber, SubscriberState>>,
    /// The number of reloads of the configuration.
    pub(crate) reloads: watch::Sender<u64>,
    /// The last item that any subscriber received.
    pub(crate) last: watch::Sender<Option<Routing>>,
    pub(crate) member: StateReader,
    pub(crate) logger: Logger,
}

impl Publisher {
    /// Sends the role to one subscriber until it disconnects.
    pub(crate) async fn serve(&self, subscriber: Subscriber, reply: &Replier) {
        self.subscribers.send_modify(|all| all.entry(subscriber).or_default().subscriptions += 1);
        let Err(ClientGone) = self.publish(subscriber, reply).await;
        self.subscribers.send_modify(|all| all.entry(subscriber).or_default().subscriptions -= 1);
    }

    /// Replaces the report of a subscriber.
    pub(crate) fn report(
        &self,
        subscriber: Subscriber,
        problems: Vec<SubscriberProblem>,
        access: ClientAccess,
    ) {
        self.subscribers.send_modify(|all| {
            let state = all.entry(subscriber).or_default();
            (state.problems, state.access, state.reported_at) = (problems, access, Some(Instant::now()));
        });
    }

    /// Returns the role with which the daemon shuts down, or `None` if it never had a subscriber.
    pub(crate) fn last_role(&self) -> Option<Routing> {
        self.last.borrow().clone().map(|last| Routing { route: Route::of(&self.view.borrow()), ..last })
    }

    async fn publish(
        &self,
        subscriber: Subscriber,
        reply: &Replier,
    ) -> Result<std::convert::Infallible, ClientGone> {
        let mut records = self.records.subscribe();
        let mut reloads = self.reloads.subscribe();
        let mut config = self.config.clone();
        let mut vip = VipSettings::of(&config.borrow_and_update());
        let mut search = PostmasterSearch::default();
        let mut reader = (subscriber == Subscriber::Http).then(|| self.member.clone());
        let mut sent: Option<Routing> = None;
        loop {
            let (mut routing, interval) = {
                let view = self.view.borrow();
                let postmaster = self.data_dir.as_deref().and_then(|dir| search.postmaster(&view, dir));
                let routing = Routing {
                    route: Route::of(&view),
                    postmaster,
                    published_at: view.now,
                    reloads: *reloads.borrow(),
                    vip: vip.clone(),
                    expects_vip_answer: subscriber == Subscriber::Vip
                        && should_be_held_by_other(&view, &config.borrow()),
                    accepts_access: subscriber == Subscriber::Vip,
                    member: reader.as_mut().map(|reader| reader.read(&view)),
                };
                (routing, view.settings.heartbeat_interval)
            };
            let now = routing.published_at;
            if let Some(sent) =
                sent.as_ref().filter(|sent| now.nanos_since(sent.published_at) < interval.0 / 2)
            {
                routing.published_at = sent.published_at;
            }
            if sent.as_ref() != Some(&routing) {
                routing.published_at = now;
                reply.item(json!(routing)).await?;
                self.last.send_modify(|last| {
                    let member = routing.member.clone().or_else(|| last.take()?.member);
                    *last = Some(Routing { member, ..routing.clone() });
                });
                sent = Some(routing);
            }
            tokio::select! {
                // `self` holds the sender, so the channel stays open.
                _ = records.changed() => {}
                _ = reloads.changed() => {}
                Ok(()) = config.changed() => vip = VipSettings::of(&config.borrow()),
                found = search.finished() => if let Err(why) = found {
                    debug!(self.logger, "could not identify the postmaster for the health checks"; "why" => format!("{why:#}"));
                },
            }
        }
    }
}

/// Finds the process of the postmaster that answers the probes. The search reads `postmaster.pid` on another thread, once for each
/// postmaster, so neither a hung disk nor a promotion waits for it.
#[derive(Default)]
struct PostmasterSearch {
    /// The postmaster, and the start time that it reports to the probes.
    found: Option<(i64, Postmaster)>,
    running: Option<(i64, JoinHandle<anyhow::Result<Postmaster>>)>,
    /// The time of the answer that started the last search. A failed search is repeated after the next answer.
    searched_at: BootNanos,
}

impl PostmasterSearch {
    /// Returns the postmaster that gave the last answer, or starts the search for it.
    fn postmaster(&mut self, view: &MemberView, data_dir: &Path) -> Option<Postmaster> {
        // I2: the answer of an unidentified instance says nothing about the postmaster of the data directory.
        let answer = view.local.answer.filter(|_| !view.is_unidentified())?;
        let (started, answered_at) = (answer.postmaster_started, view.instance.answered_at);
        let found = self.found.filter(|(of, _)| *of == started).map(|(_, postmaster)| postmaster);
        if found.is_none() && self.running.is_none() && self.searched_at != answered_at {
            let data_dir = data_dir.to_owned();
            self.searched_at = answered_at;
            self.running = Some((started, tokio::task::spawn_blocking(move || find(&data_dir, answered_at))));
        }
        found
    }

    /// Waits for the end of the running search, or forever if there is none.
    async fn finished(&mut self) -> anyhow::Result<()> {
        let Some((started, search)) = &mut self.running else { return std::future::pending().await };
        let (started, found) = (*started, search.await);
        self.running = None;
        self.found = Some((started, found??));
        Ok(())
    }
}

/// Returns the postmaster of the data directory, if it was already running at `answered_at`. Only then did it give that answer.
fn find(data_dir: &Path, answered_at: BootNanos) -> anyhow::Result<Postmaster> {
    let pid = ProcessId(pgfo_postgres::Postmaster::open(data_dir)?.pid());
    let postmaster = procs::hold(pid)?.map(|watched| watched.postmaster);
    postmaster
        .filter(|postmaster| postmaster.start.0.saturating_mul(TICK_NANOS) <= answered_at.0)
        .ok_or_else(|| anyhow::anyhow!("PostgreSQL was restarted after its last answer"))
}
