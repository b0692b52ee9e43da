//! Runs a maintenance task in rounds. The runner owns the pause between the rounds and the task's connections, and reports a task
//! that keeps failing or hangs. Each task has its own runner, so no task waits for another.

use crate::settings;
use anyhow::Context as _;
use pgfo_actors::sleep_about;
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_postgres::{Connector, Link};
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Finding, Findings};
use pgfo_system::{limited, os};
use serde::Serialize;
use serde::de::DeserializeOwned;
use slog::{Logger, warn};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The server cancels a statement after this long, so that abandoned statements do not pile up.
pub(super) const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) trait Task {
    const NAME: &'static str;
    /// A failure is reported once it has lasted this long. A restart or a failover causes shorter ones.
    const REPORTED_AFTER: Duration = Duration::from_secs(20);
    /// A round that takes longer is reported. It is not cancelled, because its effects would be unknown.
    const HANGS_AFTER: Duration = Duration::from_secs(60);
    /// The pause grows up to this length while the task fails, because each failure may be an error in PostgreSQL's log.
    const RETRY_MAX: Duration = Duration::from_secs(15);
    /// How long a connection stays open although no round uses it.
    const IDLE_MAX: Duration = Duration::ZERO;

    /// Returns the pause before the next round. A change of the configuration ends the pause.
    fn interval(&self) -> Duration;

    /// Ends the pause early by returning.
    async fn woken(&mut self) {
        std::future::pending().await
    }

    /// Returns the finding for a task that keeps failing or hangs.
    fn failed(why: &str) -> Finding;

    /// Returns what is wrong now. After a failure, the findings of the last successful round stay, and the next round must repeat
    /// the failed step.
    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>>;
}

/// What every task gets.
pub(crate) struct Context {
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) view: watch::Receiver<MemberView>,
    pub(crate) findings: Findings,
    pub(crate) logger: Logger,
    /// The open connections, and when each was last used.
    pub(crate) links: RefCell<BTreeMap<MemberId, (Rc<Link>, Instant)>>,
    pub(crate) local: RefCell<Option<Connector>>,
}

impl Context {
    /// Returns the connector of the local PostgreSQL. It is built again after a failed round or a change of the configuration.
    pub(crate) fn local(&self) -> anyhow::Result<Connector> {
        let mut known = self.local.borrow_mut();
        if known.is_none() {
            *known = settings::local(&self.config.borrow())?;
        }
        known.clone().context("the member has no PostgreSQL")
    }

    /// Returns a connection to a member's PostgreSQL that stays open for the next rounds, unless a round fails.
    pub(crate) async fn link(&self, member: MemberId) -> anyhow::Result<Rc<Link>> {
        let open = self.links.borrow_mut().remove(&member).filter(|(link, _)| !link.is_closed());
        let link = match open {
            Some((link, _)) => link,
            None => Rc::new(self.connect(member).await?),
        };
        self.links.borrow_mut().insert(member, (Rc::clone(&link), Instant::now()));
        Ok(link)
    }

    /// Opens a connection that belongs to the caller.
    pub(crate) async fn connect(&self, member: MemberId) -> anyhow::Result<Link> {
        let connector = settings::targets(&self.config.borrow())?.connectors.remove(&member);
        Ok(connector.context("the member has no conninfo")?.open(Some(STATEMENT_TIMEOUT), deadline()).await?)
    }

    /// Runs a task for as long as the daemon does.
    pub(crate) async fn run<T: Task>(self, mut task: T) {
        let (mut config, mut found, mut failure) = (self.config.clone(), Vec::new(), None);
        let (mut failing_since, mut protected) = (None::<Instant>, pgfo_config::Protected::default());
        let mut report = |found: &[Finding], why: Option<String>| {
            if let Some(why) = why.as_ref().filter(|_| why != failure) {
                warn!(self.logger, "a maintenance task fails"; "task" => T::NAME, "why" => why);
            }
            self.findings.set(T::NAME, found.iter().cloned().chain(why.as_deref().map(T::failed)).collect());
            failure = why;
        };
        loop {
            if config.has_changed().unwrap_or(false) || failing_since.is_some() {
                self.local.take();
            }
            // A connection that began without TLS must not last.
            let now = config.borrow_and_update().membership.protected.clone();
            if std::mem::replace(&mut protected, now) != protected {
                self.links.borrow_mut().clear();
            }
            let began = Instant::now();
            let outcome = {
                let mut round = pin!(task.round(&self));
                if let Ok(outcome) = timeout(T::HANGS_AFTER, &mut round).await {
                    outcome
                } else {
                    let seconds = T::HANGS_AFTER.as_secs();
                    report(&found, Some(format!("a disk or a command has not responded for {seconds} s")));
                    round.await
                }
            };
            let mut pause = task.interval();
            match outcome {
                Ok(now) => {
                    (found, failing_since) = (now, None);
                    self.links.borrow_mut().retain(|_, (_, used)| *used + T::IDLE_MAX >= began);
                    report(&found, None);
                }
                Err(why) => {
                    let lasted = failing_since.get_or_insert(began).elapsed();
                    self.links.borrow_mut().clear();
                    report(&found, (lasted >= T::REPORTED_AFTER).then(|| format!("{why:#}")));
                    pause = pause.max(lasted / 3).min(T::RETRY_MAX);
                }
            }
            tokio::select! {
                Ok(()) = config.changed() => config.mark_changed(),
                () = task.woken() => {}
                () = sleep_about(pause) => {}
            }
        }
    }
}

/// Returns the deadline for a query that begins now.
pub(super) fn deadline() -> Instant {
    Instant::now() + QUERY_TIMEOUT
}

/// The part of a task's state that outlasts the daemon, in a JSON file in the log directory.
pub(crate) struct Stored<T> {
    file: PathBuf,
    written: T,
}

impl<T: Clone + Default + PartialEq + Serialize + DeserializeOwned> Stored<T> {
    /// Returns the file and its content. A file that cannot be read counts as empty.
    pub(crate) fn load(context: &Context, name: &str) -> (Self, T) {
        let file = context.config.borrow().log.directory.join(name);
        let read = || -> anyhow::Result<Option<T>> {
            Ok(os::if_there(limited::read(&file))?.map(|bytes| serde_json::from_slice(&bytes)).transpose()?)
        };
        let written = read().unwrap_or_else(|why| {
            warn!(context.logger, "could not read a file, and starts without its content"; "file" => name, "why" => %why);
            None
        });
        let written = written.unwrap_or_default();
        (Self { file, written: written.clone() }, written)
    }

    /// Writes the file if `value` has changed.
    pub(crate) async fn save(&mut self, value: &T) -> anyhow::Result<()> {
        if *value != self.written {
            let (file, bytes) = (self.file.clone(), serde_json::to_vec(value)?);
            let written = blocking(move || os::write_whole(&file, &bytes, 0o600)).await;
            written.with_context(|| format!("could not write {}", self.file.display()))?;
            self.written = value.clone();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_system::finding::Check;
    use tokio::sync::mpsc;

    /// Each round ends with the next outcome that the test sends.
    struct Scripted(mpsc::UnboundedReceiver<anyhow::Result<Vec<Finding>>>);

    impl Task for Scripted {
        const NAME: &'static str = "scripted";
        const REPORTED_AFTER: Duration = Duration::from_millis(20);
        const HANGS_AFTER: Duration = Duration::from_millis(100);

        fn interval(&self) -> Duration {
            Duration::from_millis(5)
        }

        fn failed(why: &str) -> Finding {
            Finding::new(Check::Upkeep, why, "")
        }

        async fn round(&mut self, _: &Context) -> anyhow::Result<Vec<Finding>> {
            self.0.recv().await.unwrap()
        }
    }

    #[tokio::test]
    async fn a_task_that_hangs_or_keeps_failing_is_reported_beside_its_last_findings() {
        let text = "[cluster]\nname = 'c'\n[node]\nname = 'n'\n[postgres]\nconninfo = 'host=h'\ndata_directory = '/d'\n\
            bin_directory = '/b'\n[[member]]\nname = 'n'\naddress = '127.0.0.1:1'\nconninfo = 'host=h'\n";
        let config = Config::parse("pgfo.toml".as_ref(), text).unwrap().0;
        let (view, config) = (watch::channel(MemberView::new(config.settings())).1, watch::channel(config).1);
        let (findings, logger) = (Findings::default(), Logger::root(slog::Discard, slog::o!()));
        let (mut seen, (outcomes, script)) = (findings.subscribe(), mpsc::unbounded_channel());
        let mut await_findings = async |expected: &[&str]| {
            let holds = |found: &Vec<Finding>| found.iter().map(|it| &it.what).eq(expected);
            seen.wait_for(|all| all.get(Scripted::NAME).is_some_and(holds)).await.unwrap();
        };
        let steps = async {
            outcomes.send(Ok(vec![Scripted::failed("found")])).unwrap();
            await_findings(&["found", "a disk or a command has not responded for 0 s"]).await;
            outcomes.send(Err(anyhow::anyhow!("refused"))).unwrap();
            await_findings(&["found", "refused"]).await;
            outcomes.send(Ok(Vec::new())).unwrap();
            await_findings(&[]).await;
        };
        tokio::select! {
            () = Context { config, view, findings, logger, links: RefCell::default(), local: RefCell::default() }.run(Scripted(script)) => unreachable!(),
            done = timeout(Duration::from_secs(30), steps) => done.unwrap(),
        }
    }
}
