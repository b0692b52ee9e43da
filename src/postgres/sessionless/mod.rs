//! Observes and controls a standby that grants no session, by its files and its processes (E21).
//!
//! PostgreSQL opens a standby only with `hot_standby = on`, and only once the WAL has shown all running transactions. A transaction
//! with more than 64 subtransactions prevents that until it ends. An open standby also holds the primary's exclusive locks, so a
//! locked catalog blocks every login. If the primary is gone, only a promotion ends either state.

mod logins;
mod processes;
mod progress;
mod settings;

pub use logins::terminate_waiting_logins;
pub(crate) use logins::waiting_logins;
pub use processes::recovering_segment;

use crate::connection::answer::{Answer, PostmasterStart, ProbeOutcome};
use crate::connection::outcome::{OperationError, Outcome};
use crate::conninfo::ConnInfo;
use crate::processes::process::{Postmaster, PostmasterError, Scheduling, lock_file_time, open_member};
use pgfo_system::os::{has_ended, if_there};
use pgfo_system::proc;
use processes::Children;
use progress::Progress;
use rustix::process::Signal;
use settings::Settings;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, Weak};
use std::{fs, io};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

/// The standbys that the prober has found to grant no session. Every session of this process has to know that in advance, because
/// a login that hangs would use up the time of its operation.
static PUBLISHED: std::sync::Mutex<Vec<Weak<Sessionless>>> = std::sync::Mutex::new(Vec::new());

/// One recovery of the postmaster in a data directory. `Debug` omits the settings, which can contain a password.
#[derive(derive_more::Debug)]
#[debug("Sessionless({})", data_dir.display())]
pub struct Sessionless {
    data_dir: PathBuf,
    postmaster: Postmaster,
    startup: (i32, OwnedFd),
    name: PostmasterStart,
    progress: Arc<Mutex<Progress>>,
    settings: Arc<Settings>,
    /// Held during each change of `postgresql.auto.conf`.
    writing: Arc<Mutex<()>>,
}

impl Sessionless {
    /// Opens the standby in `data_dir`, if it runs on the port of `local`. `answered` has the PID and the start time of the
    /// postmaster that last answered a query. The call blocks.
    pub fn open(
        (bin_dir, data_dir): (&Path, &Path),
        local: &ConnInfo,
        answered: Option<(i32, PostmasterStart)>,
    ) -> io::Result<Option<Arc<Self>>> {
        if !data_dir.join(crate::guard::seal::SEAL_FILE).exists() {
            return Ok(None);
        }
        let postmaster = match Postmaster::open(data_dir) {
            Err(PostmasterError::NotRunning { .. } | PostmasterError::Malformed { .. }) => return Ok(None),
            other => other.map_err(io::Error::other)?,
        };
        let lock = pgfo_system::limited::read_to_string(data_dir.join("postmaster.pid"))?;
        let port = lock.lines().nth(3).and_then(|line| line.trim().parse().ok());
        let is_asked = local.hosts().iter().any(|host| Some(host.port) == port);
        let startup = Children::of(postmaster.pid())?.find("startup").map(|(pid, _)| pid);
        let Some(startup) = startup.filter(|_| is_asked) else { return Ok(None) };
        let Some(pidfd) = open_member(data_dir, startup)? else { return Ok(None) };
        // Only SQL shows the exact start time. The clock ticks distinguish two starts within one second.
        let locked = lock_file_time(data_dir)?;
        let provisional = PostmasterStart(locked + (postmaster.start_ticks() % 1_000).cast_signed());
        let exact = answered.filter(|(pid, started)| *pid == postmaster.pid() && started.0 >= locked);
        Ok(Some(Arc::new(Self {
            data_dir: data_dir.to_owned(),
            postmaster,
            startup: (startup, pidfd),
            name: exact.map_or(provisional, |(_, started)| started),
            progress: Arc::default(),
            settings: Arc::new(Settings::new(bin_dir, data_dir)),
            writing: Arc::default(),
        })))
    }

    /// Returns the standby in `data_dir` if it is known to grant no session.
    pub fn of(data_dir: &Path) -> Option<Arc<Self>> {
        let published = PUBLISHED.lock().unwrap_or_else(PoisonError::into_inner);
        published.iter().filter_map(Weak::upgrade).find(|it| it.data_dir == data_dir && it.is_in_recovery())
    }

    /// Decides whether the sessions of this process use this object instead of SQL.
    pub fn publish(self: &Arc<Self>, is_sessionless: bool) {
        let mut published = PUBLISHED.lock().unwrap_or_else(PoisonError::into_inner);
        published.retain(|it| it.upgrade().is_some_and(|it| it.data_dir != self.data_dir));
        published.extend(is_sessionless.then(|| Arc::downgrade(self)));
    }

    /// Returns the start time by which the answers name the postmaster.
    pub const fn name(&self) -> PostmasterStart {
        self.name
    }

    /// Returns whether the startup process is known to run.
    pub fn is_in_recovery(&self) -> bool {
        matches!(has_ended(&self.startup.1), Ok(false))
    }

    /// Returns whether this answer is known to come from a session of the same postmaster. The session must still be open.
    pub fn has_given(&self, answer: &Answer) -> bool {
        matches!(proc::stat(answer.backend_pid), Ok(Some(backend)) if backend.ppid == self.postmaster.pid())
            && matches!(self.postmaster.has_died(), Ok(false))
    }

    /// Returns whether recovery can have caused this outcome of a probe. The other errors are `lock_not_available` and
    /// `query_canceled`, because the server's timeouts apply to a login.
    pub fn may_cause(outcome: &ProbeOutcome) -> bool {
        use ProbeOutcome::{OtherServerError, StartingUp, TimedOut, TooManyClients};
        matches!(outcome, StartingUp | TimedOut { .. } | TooManyClients)
            || matches!(outcome, OtherServerError(state) if [b"55P03", b"57014"].contains(&&state.0))
    }

    /// Returns whether the processes agree that recovery has caused such an outcome, and not an overload.
    pub fn explains(&self, outcome: &ProbeOutcome, local: &ConnInfo) -> io::Result<bool> {
        let children = Children::of(self.postmaster.pid())?;
        Ok(match outcome {
            _ if !children.show_activity() => true,
            ProbeOutcome::TimedOut { .. } => children.waiters(Some(local)).next().is_some(),
            ProbeOutcome::TooManyClients => children.waiters(None).next().is_some(),
            _ => true,
        })
    }

    /// Returns whether an earlier login still waits for a lock. It keeps its connection slot even if its client is gone.
    pub fn blocks_login(&self, local: &ConnInfo) -> io::Result<bool> {
        Ok(Children::of(self.postmaster.pid())?.waiting_logins(local).next().is_some())
    }

    /// Returns what a probe would find, with the startup process as its backend. Returns `None` until replay has come to rest with
    /// consistent data, and once the instance stops or leaves recovery. `was_open` says that the data is known to be consistent.
    pub async fn inspect(&self, was_open: bool, deadline: Instant) -> Outcome<Option<Answer>> {
        let busy = |_| OperationError::Unknown("timed out verifying the standby's WAL".to_owned());
        let mut progress = timeout_at(deadline, self.progress.clone().lock_owned()).await.map_err(busy)?;
        let (settings, pids, name) =
            (self.settings.clone(), (self.postmaster.pid(), self.startup.0), self.name);
        let answer = on_disk(deadline, move || progress.inspect(&settings, pids, name, was_open)).await;
        if self.is_in_recovery() { answer } else { Ok(None) }
    }

    pub(crate) async fn answer(&self, deadline: Instant) -> Outcome<Answer> {
        let ended = || OperationError::Unknown("PostgreSQL is stopping or leaving recovery".to_owned());
        self.inspect(false, deadline).await?.ok_or_else(ended)
    }

    /// Reads the configuration files and the command line.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        deadline: Instant,
        read: impl FnOnce(&Settings) -> io::Result<T> + Send + 'static,
    ) -> Outcome<T> {
        let settings = self.settings.clone();
        on_disk(deadline, move || read(&settings)).await
    }

    pub(crate) async fn values<const N: usize>(
        &self,
        names: [&'static str; N],
        deadline: Instant,
    ) -> Outcome<[String; N]> {
        self.read(deadline, move |settings| settings.values(names)).await
    }

    /// Does what `ALTER SYSTEM` and `pg_reload_conf()` do. It fails if PostgreSQL would not apply its files.
    pub(crate) async fn alter(&self, changes: &[crate::SettingChange], deadline: Instant) -> Outcome<()> {
        let busy = |_| OperationError::Failed("timed out waiting for postgresql.auto.conf".to_owned());
        let turn = timeout_at(deadline, self.writing.clone().lock_owned()).await.map_err(busy)?;
        let changes = changes.to_vec();
        self.read(deadline, move |settings| settings.write(&changes).map(|()| drop(turn))).await?;
        self.read(deadline, Settings::check).await?;
        self.postmaster.signal(Signal::HUP).map_err(unknown)
    }

    /// Returns whether the postmaster has reloaded, and has passed the signal on.
    pub(crate) fn has_reloaded(&self) -> bool {
        Scheduling::without_pending_reload(self.postmaster.pid()).is_some_and(|it| it.sleeps)
    }

    /// Does what `pg_promote()` does.
    pub(crate) async fn request_promotion(&self, deadline: Instant) -> Outcome<()> {
        let (file, startup) = (self.data_dir.join("promote"), self.startup.1.try_clone().map_err(unknown)?);
        let create = move || {
            fs::File::create(&file)?;
            // E8: a postmaster removes the file when it starts, so only one that has started already could take it.
            if !matches!(has_ended(&startup), Ok(false)) {
                if_there(fs::remove_file(&file))?;
            }
            Ok(())
        };
        on_disk(deadline, create).await?;
        self.postmaster.signal(Signal::USR1).map_err(unknown)
    }

    /// Returns the PID of an auxiliary process.
    pub(crate) fn process(&self, kind: &str) -> Outcome<Option<i32>> {
        Ok(Children::of(self.postmaster.pid()).map_err(unknown)?.find(kind).map(|(pid, _)| pid))
    }

    /// Returns all sessions. Only SQL could show which of them replay waits for.
    pub(crate) fn sessions(&self) -> Outcome<Vec<i32>> {
        Ok(Children::of(self.postmaster.pid()).map_err(unknown)?.sessions().collect())
    }
}

fn unknown(why: io::Error) -> OperationError {
    OperationError::Unknown(format!(
        "could not inspect or control the standby, which grants no session: {why}"
    ))
}

/// The data directory may be on a disk that hangs.
async fn on_disk<T: Send + 'static>(
    deadline: Instant,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Outcome<T> {
    let done = timeout_at(deadline, tokio::task::spawn_blocking(work)).await.map_err(io::Error::from);
    done.and_then(|joined| joined?).map_err(unknown)
}
