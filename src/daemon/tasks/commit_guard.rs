//! Makes `postgresql.conf` include pgfo's files in quorum mode, and keeps the commit guard in force (Q16).

use super::edits::Edits;
use super::runner::{Context, Task, deadline};
use anyhow::{Context as _, bail};
use pgfo_postgres::commit_guard::server::{self, Server, State};
use pgfo_postgres::commit_guard::{CommitGuard, PRELOAD, without_library};
use pgfo_postgres::included::{self, QUORUM_COMMIT};
use pgfo_postgres::{Connector, Link, LinkError, Postmaster, Sessionless, SyncMarker};
use pgfo_set_up::{conf_file, files};
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding};
use pgfo_system::wait::Wait;
use rustix::process::Signal;
use slog::{info, warn};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const INTERVAL: Duration = Duration::from_secs(3);
const INTERVAL_MIN: Duration = Duration::from_millis(200);
const RELOAD_POLL_INTERVAL: Duration = Duration::from_millis(5);
const OR_SWITCH_OFF: &str = "or accept that with `pgfo set failover.commit_guard=false`";
const CONSEQUENCE: &str = "a commit whose wait is cancelled can succeed without a copy";

pub(crate) struct CommitGuardTask {
    host: Host,
    link: Option<Link>,
    /// The conditions for which `outcome` was established.
    settled: Option<Conditions>,
    /// Since when sessions load the library, for as long as older ones may be open, or why they do not.
    outcome: Result<Option<SystemTime>, Finding>,
    /// Why a login has failed with the library. It is not tried again before PostgreSQL or the daemon restarts.
    refusal: Option<Finding>,
    /// Whether the library was withdrawn since the last successful login.
    has_withdrawn: bool,
    /// Whether files were written without a reload. The operator's next reload may have come before that write. No open session can
    /// tell, because it reads the files only when it gets a statement, so that reload is repeated.
    owes_reload: bool,
    config_file: Option<PathBuf>,
}

#[derive(Clone)]
struct Host {
    pgfo_toml: PathBuf,
    data_dir: PathBuf,
    places: [CommitGuard; 2],
    edits: Edits,
}

#[derive(Clone, PartialEq)]
struct Conditions {
    is_quorum: bool,
    is_wanted: bool,
    files: Files,
    loaded: String,
}

#[derive(Clone, PartialEq)]
struct Files {
    has_marker: bool,
    installed: Option<CommitGuard>,
    /// When `postgresql.conf` was last changed.
    edited: Option<SystemTime>,
}

impl Conditions {
    /// Returns whether at most `postgresql.conf` has changed.
    fn is_like(&self, other: &Self) -> bool {
        Self { files: Files { edited: other.files.edited, ..self.files.clone() }, ..self.clone() } == *other
    }
}

impl Task for CommitGuardTask {
    const NAME: &'static str = "commit guard";
    const RETRY_MAX: Duration = INTERVAL;

    fn interval(&self) -> Duration {
        let is_watched = self.settled.as_ref().is_some_and(|it| it.is_quorum && it.files.edited.is_some());
        if is_watched && !self.owes_reload { INTERVAL } else { INTERVAL_MIN }
    }

    /// A tool that rewrites `postgresql.conf` reloads it soon afterwards, and pgfo's lines must be back by then.
    async fn woken(&mut self) {
        self.host.edits.next().await;
    }

    fn failed(why: &str) -> Finding {
        let what = format!("pgfo could not check the commit guard and its included files: {why}");
        Finding::new(Check::CommitGuard, what, "see the daemon's log").hint_if(true)
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let (host, config_file) = (self.host.clone(), self.config_file.clone());
        let files = blocking(move || host.inspect(config_file.as_deref())).await?;
        let mut view = context.view.clone();
        let is_in_force = |it: &pgfo_core::MemberView| it.sync_state().is_some() && !it.has_left(it.me());
        let is_quorum = files.has_marker || is_in_force(&view.borrow());
        if !is_quorum && files.installed.is_none() && self.link.is_none() {
            let _still_off = tokio::time::timeout(INTERVAL * 5, view.wait_for(is_in_force)).await;
            return Ok(Vec::new());
        }
        let is_wanted = is_quorum && context.config.borrow().failover.commit_guard;
        let is_missing = is_wanted && files.installed.is_none();
        let checked =
            self.check(context, Conditions { is_quorum, is_wanted, files, loaded: String::new() }).await;
        if checked.is_err() || !is_quorum {
            (self.link, self.settled) = (None, None);
        }
        match checked {
            // Other findings report an instance that is down.
            Err(_) if view.borrow().answer().is_none() => Ok(Vec::new()),
            Err(why) if is_missing => Ok(vec![not_in_force(format!("{why:#}"), "correct that")]),
            other => other,
        }
    }
}

impl CommitGuardTask {
    pub(crate) fn new(pgfo_toml: &Path, data_dir: &Path, log_dir: &Path) -> Self {
        let places = CommitGuard::places(data_dir, log_dir);
        let host = Host {
            pgfo_toml: pgfo_toml.to_owned(),
            data_dir: data_dir.to_owned(),
            places,
            edits: Edits::new(),
        };
        Self {
            host,
            link: None,
            settled: None,
            outcome: Ok(None),
            refusal: None,
            has_withdrawn: false,
            owes_reload: false,
            config_file: None,
        }
    }

    async fn check(&mut self, context: &Context, mut now: Conditions) -> anyhow::Result<Vec<Finding>> {
        if Sessionless::of(&self.host.data_dir).is_some() {
            return Ok(Vec::new());
        }
        let connector = context.local()?;
        let link = match self.link.take().filter(|link| !link.is_closed()) {
            Some(link) => link,
            None => self.log_in(context, &connector).await?,
        };
        let state = State::read(&link, deadline()).await?;
        now.loaded = state.loaded;
        match self.settled.take() {
            Some(before) if before == now => {}
            // The operator decides when an edit takes effect, so no reload follows.
            Some(before) if before.is_like(&now) && self.outcome.is_ok() => {
                let (host, server, now) =
                    (self.host.clone(), Server::read(&link, deadline()).await?, now.clone());
                let (has_changed, included) =
                    blocking(move || host.write(&server, now.is_quorum, now.files.installed.as_ref()))
                        .await?;
                self.owes_reload |= has_changed;
                self.outcome = included.and(self.outcome.clone());
            }
            _ => self.outcome = self.settle(context, (&link, &connector), &now).await?,
        }
        let mut found = Vec::new();
        match self.outcome.clone() {
            _ if !now.is_quorum => {}
            Err(finding) if now.is_wanted => found.push(finding),
            _ if !now.is_wanted => {
                let what = format!("the commit guard is switched off, so {CONSEQUENCE}");
                found.push(
                    Finding::new(Check::CommitGuard, what, "run `pgfo set failover.commit_guard=true`")
                        .hint_if(true),
                );
            }
            Err(_) | Ok(None) => {}
            Ok(Some(since)) => match server::sessions_before(&link, since, deadline()).await? {
                0 => self.outcome = Ok(None),
                count => found.push(old_sessions(count, since)),
            },
        }
        found.extend(state.resets.filter(|_| now.is_wanted).map(|resets| {
            let remedy =
                format!("add those libraries to the server's list, and run `{resets}` on the primary");
            not_in_force(format!("roles or databases have their own {PRELOAD}"), &remedy)
        }));
        (self.link, self.settled) = (Some(link), Some(now));
        Ok(found)
    }

    /// Opens a session. If the library may be what keeps PostgreSQL from granting one, it is withdrawn.
    async fn log_in(&mut self, context: &Context, connector: &Connector) -> anyhow::Result<Link> {
        let opened = connector.open(None, deadline()).await;
        match &opened {
            Ok(_) => (self.refusal, self.has_withdrawn) = (None, false),
            Err(why) if may_concern_library(why) && !std::mem::replace(&mut self.has_withdrawn, true) => {
                warn!(context.logger, "logins fail, so the commit guard is withdrawn until they work"; "why" => %why);
                let host = self.host.clone();
                blocking(move || {
                    host.withdraw(None)?;
                    anyhow::Ok(Postmaster::open(&host.data_dir)?.signal(Signal::HUP)?)
                })
                .await?;
            }
            Err(_) => {}
        }
        Ok(opened?)
    }

    /// Brings the files and the server into the wanted state, and returns the outcome.
    async fn settle(
        &mut self,
        context: &Context,
        (link, connector): (&Link, &Connector),
        now: &Conditions,
    ) -> anyhow::Result<Result<Option<SystemTime>, Finding>> {
        let mut server = Server::read(link, deadline()).await?;
        if server.is_altered && now.is_wanted {
            server = in_new_session(connector).await?;
        }
        self.config_file = Some(server.config_file.clone());
        let usable = if now.is_wanted { self.prepare(link, &server).await?.map(Some) } else { Ok(None) };
        let guard = usable.clone().unwrap_or_default();
        let (host, is_quorum, chosen) = (self.host.clone(), now.is_quorum, guard.clone());
        let (moved, preloads) = (guard.is_some() && server.movable.is_some(), server.preloads);
        let (mut has_changed, included) =
            blocking(move || host.write(&server, is_quorum, chosen.as_ref())).await?;
        if moved && included.is_ok() {
            link.rows(&format!("ALTER SYSTEM RESET {PRELOAD}"), deadline()).await?;
            info!(
                context.logger,
                "moved session_preload_libraries from postgresql.auto.conf to postgresql.conf"
            );
            has_changed = true;
        }
        has_changed |= self.owes_reload;
        if has_changed || guard.is_some() && included.is_ok() && !preloads {
            reload(link).await?;
            self.owes_reload = false;
        }
        let Some(guard) = guard.filter(|_| included.is_ok()) else {
            return Ok(usable.and(included).map(|()| None));
        };
        // Only a new session shows that logins work.
        let works = match has_changed || !preloads {
            true => in_new_session(connector).await.map(|it| it.preloads),
            false => Ok(true),
        };
        match works {
            Ok(true) => Ok(Ok(Some(blocking(move || guard.since()).await?))),
            Ok(false) => Ok(Err(not_in_force(
                format!("PostgreSQL has not applied {}", guard.settings().display()),
                "let it read that file",
            ))),
            Err(why) if may_concern_library(&why) => {
                blocking(move || guard.withdraw()).await?;
                reload(link).await?;
                // A login that still fails has another cause, such as one of the operator's libraries.
                connector.open(None, deadline()).await.context("logins fail without it too")?;
                Ok(Err(self.refusal.insert(cannot_load(&why.detail)).clone()))
            }
            Err(why) => Err(why.into()),
        }
    }

    /// Writes the library and returns its place, or says why the server could not use it.
    async fn prepare(&self, link: &Link, server: &Server) -> anyhow::Result<Result<CommitGuard, Finding>> {
        if let Some(what) = &server.unsupported {
            return Ok(Err(not_in_force(format!("it does not support {what}"), "use a supported version")));
        }
        if server.is_fixed {
            return Ok(Err(not_in_force(
                format!("PostgreSQL's command line sets {PRELOAD}"),
                "move that to postgresql.conf and restart PostgreSQL",
            )));
        }
        if server.is_altered && !server.is_superuser {
            return Ok(Err(not_in_force(
                format!("ALTER SYSTEM has set {PRELOAD}"),
                "move that to postgresql.conf and reload PostgreSQL",
            )));
        }
        if let Some(why) = &self.refusal {
            return Ok(Err(why.clone()));
        }
        let host = self.host.clone();
        let Some(guard) = blocking(move || host.install()).await? else {
            return Ok(Err(not_in_force(
                "the data directory and the parent of log.directory are mounted with noexec",
                "remount one of them with exec",
            )));
        };
        match server.is_superuser && !server.preloads {
            true => match server::load(link, &guard.library(), deadline()).await {
                Err(why) if may_concern_library(&why) => Ok(Err(cannot_load(&why.detail))),
                loaded => Ok(loaded.map(|()| Ok(guard))?),
            },
            false => Ok(Ok(guard)),
        }
    }
}

impl Host {
    /// Returns the state of the files, after it has repaired or withdrawn a library that could block logins.
    fn inspect(&self, config_file: Option<&Path>) -> anyhow::Result<Files> {
        let mut installed = self.places.iter().find(|it| it.settings().exists()).cloned();
        match &installed {
            Some(guard) if guard.allows_libraries()? => drop(guard.write_library()?),
            Some(_) => installed = self.withdraw(None).map(|_| None)?,
            None => {}
        }
        config_file.inspect(|file| self.edits.watch(file));
        let edited = config_file.and_then(|file| file.metadata().ok()?.modified().ok());
        Ok(Files { has_marker: SyncMarker::exists(&self.data_dir), installed, edited })
    }

    fn install(&self) -> std::io::Result<Option<CommitGuard>> {
        for guard in &self.places {
            if guard.allows_libraries()? {
                return guard.write_library().map(|_| Some(guard.clone()));
            }
        }
        Ok(None)
    }

    /// Ends the preloading from every other place than `kept`, and returns whether there was any. The library stays for the logins
    /// before the next reload.
    fn withdraw(&self, kept: Option<&CommitGuard>) -> std::io::Result<bool> {
        self.places.iter().filter(|it| Some(*it) != kept).try_fold(false, |any, it| Ok(it.withdraw()? || any))
    }

    /// Writes the settings and the directives. Returns whether a reload is due, and why the directives could not be written.
    fn write(
        &self,
        server: &Server,
        is_quorum: bool,
        guard: Option<&CommitGuard>,
    ) -> anyhow::Result<(bool, Result<(), Finding>)> {
        let operators = without_library(server.movable.as_ref().unwrap_or(&server.in_files));
        let mut has_changed = self.withdraw(guard)?;
        if let Some(guard) = guard {
            has_changed |= guard.preload(&operators)?;
            if !server.preloads {
                guard.forget_since()?;
            }
        }
        let anchor = included::anchor(&self.pgfo_toml)?;
        let files = is_quorum
            .then(|| self.data_dir.join(QUORUM_COMMIT))
            .into_iter()
            .chain(guard.map(CommitGuard::settings));
        let directives: Vec<String> = files.map(|file| included::directive(&anchor, &file)).collect();
        // `postgresql.auto.conf` is read last, and a list with the library must not be in it: a restored backup would refuse logins.
        let moved = (guard.is_some() && server.movable.is_some() && operators != server.in_files)
            .then(|| conf_file::line(PRELOAD, &operators));
        let edit = |text: &[u8]| {
            let text =
                if moved.is_some() { included::with_moved(text, moved.as_deref()) } else { text.to_vec() };
            included::with_directives(&text, &directives, server.is_overridden || moved.is_some())
        };
        let before = conf_file::read_if_there(&server.config_file)?.unwrap_or_default();
        if edit(&before) == before {
            return Ok((has_changed, Ok(())));
        }
        Ok(match files::change(&server.config_file, edit) {
            Ok(()) => (true, Ok(())),
            Err(why)
                if why.downcast_ref().map(std::io::Error::kind) == Some(std::io::ErrorKind::ResourceBusy) =>
            {
                return Err(why);
            }
            Err(why) => {
                let lines = directives.iter().map(|it| it.trim()).collect::<Vec<_>>().join("` and `");
                (
                    has_changed,
                    Err(not_in_force(
                        format!("pgfo {why:#}"),
                        &format!("end that file with the lines `{lines}` and reload PostgreSQL"),
                    )),
                )
            }
        })
    }
}

async fn in_new_session(connector: &Connector) -> Result<Server, LinkError> {
    Server::read(&connector.open(None, deadline()).await?, deadline()).await
}

/// Reloads the configuration, and waits until this session has done so, which the postmaster has before.
async fn reload(link: &Link) -> anyhow::Result<()> {
    let (before, end) = (State::read(link, deadline()).await?.loaded, deadline());
    link.rows("SELECT pg_reload_conf()", end).await?;
    while State::read(link, end).await?.loaded == before {
        if Wait::until(end, RELOAD_POLL_INTERVAL).pause_async().await.is_err() {
            bail!("PostgreSQL has not reloaded its configuration yet");
        }
    }
    Ok(())
}

/// PostgreSQL derives the SQLSTATE for a library that it cannot load from `errno`.
fn may_concern_library(why: &LinkError) -> bool {
    why.server_failure().is_some() || why.is_denied()
}

fn cannot_load(why: &str) -> Finding {
    not_in_force(format!("PostgreSQL cannot load it ({why})"), "correct that and restart the daemon")
}

fn not_in_force(why: impl std::fmt::Display, remedy: &str) -> Finding {
    let what = format!("the commit guard is not in force, so {CONSEQUENCE}: {why}");
    Finding::new(Check::CommitGuard, what, format!("{remedy}, {OR_SWITCH_OFF}"))
}

fn old_sessions(count: usize, since: SystemTime) -> Finding {
    let since = humantime::format_rfc3339_seconds(since);
    let what = format!(
        "sessions that began before {since} lack the commit guard (open: {count}), so in them {CONSEQUENCE}"
    );
    Finding::new(Check::CommitGuard, what, "let those clients reconnect").hint_if(true)
}
