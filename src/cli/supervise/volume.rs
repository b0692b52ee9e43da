//! C2: keeps a volume to one member. A process ID means nothing in another container, so only a lock shows that a volume is in use.

use super::note::note;
use super::supervisor::{LOG_PIPE, SETTINGS, Server, Supervisor, UNFINISHED, exists};
use anyhow::Context as _;
use pgfo_host::exit::Refusal;
use pgfo_postgres::Postmaster;
use pgfo_set_up::files::{self, Owner};
use pgfo_system::os::if_there;
use rustix::fs::{AtFlags, CWD, FileType, Mode, StatxFlags, mknodat, statx};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Pid, Signal, getpid, kill_process};
use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The interval at which processes are killed again, until none is left.
const KILL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Volume {
    /// Only the supervisor holds this lock.
    _supervisor: File,
    /// Every process of the member inherits this lock, so it outlasts a supervisor that was killed.
    users: File,
}

impl Volume {
    /// Waits until no other process uses the volume, and then removes what an earlier start has left.
    pub(super) fn lock(supervisor: &Supervisor) -> Result<Self, Refusal> {
        let (state, volume) = (&supervisor.home.state, supervisor.args.volume.display());
        create_private(state).map_err(|why| {
            let Owner { uid, .. } = Owner::of_process();
            format!("the user {uid} cannot use {volume}: {why:#}; mount a volume there that this user owns or may write to")
        })?;
        let open = |name| {
            let path = state.join(name);
            let opened = File::options().create(true).append(true).open(&path);
            opened.with_context(|| format!("could not open {}", path.display()))
        };
        let locked = Self { _supervisor: open("supervisor.lock")?, users: open("volume.lock")? };
        let failed = || format!("could not lock {volume}");
        if !is_taken(&locked._supervisor).with_context(failed)? {
            note(format!(
                "another supervisor uses {volume}: waiting until it stops; each member needs a volume of its own"
            ));
            locked._supervisor.lock().with_context(failed)?;
        }
        let mut is_noted = false;
        while !is_taken(&locked.users).with_context(failed)? {
            if !std::mem::replace(&mut is_noted, true) {
                note(format!(
                    "processes of an earlier supervisor still use {volume}: ending them, or waiting until they end"
                ));
            }
            locked.kill_users()?;
            std::thread::sleep(KILL_INTERVAL);
        }
        fcntl_setfd(&locked.users, FdFlags::empty()).with_context(failed)?;
        // Kubernetes gives the group access to every file of a volume.
        restrict(&supervisor.home.passwords, 0o600)?;
        create_private(&supervisor.run_directory)?;
        if let Some(server) = &supervisor.server {
            prepare(supervisor, server)?;
        }
        Ok(locked)
    }

    /// Kills the other visible processes that have inherited the lock, as the end of a container would.
    pub(super) fn kill_users(&self) -> anyhow::Result<()> {
        let lock = self.users.metadata().context("could not examine the lock of the volume")?;
        let is_lock = |link: PathBuf| {
            // The name is compared first, because another file may be on a file system that hangs.
            fs::read_link(&link).is_ok_and(|target| target.ends_with("volume.lock"))
                && fs::metadata(link).is_ok_and(|file| (file.dev(), file.ino()) == (lock.dev(), lock.ino()))
        };
        // Processes of other users cannot be examined, and a process may exit during the search.
        let holds = |pid: &Pid| entries(Path::new(&format!("/proc/{pid}/fd"))).any(is_lock);
        let is_supervisor = |pid: &Pid| {
            let links =
                entries(Path::new(&format!("/proc/{pid}/fd"))).filter_map(|link| fs::read_link(link).ok());
            *pid == getpid() || links.into_iter().any(|target| target.ends_with("supervisor.lock"))
        };
        let pids = entries(Path::new("/proc"))
            .filter_map(|it| Pid::from_raw(it.file_name()?.to_str()?.parse().ok()?));
        for pid in pids.filter(|pid| holds(pid) && !is_supervisor(pid)) {
            if_there(kill_process(pid, Signal::KILL).map_err(io::Error::from))
                .with_context(|| format!("could not kill process {pid}"))?;
        }
        Ok(())
    }
}

fn is_taken(lock: &File) -> io::Result<bool> {
    match lock.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(why)) => Err(why),
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Creates a directory that only this user can use. An existing one must belong to this user, because its parent may be public.
pub(super) fn create_private(directory: &Path) -> anyhow::Result<()> {
    let name = directory.display();
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .with_context(|| format!("could not create {name}"))?;
    let owner = fs::symlink_metadata(directory).with_context(|| format!("could not examine {name}"))?.uid();
    anyhow::ensure!(owner == Owner::of_process().uid, "{name} belongs to the user {owner}");
    restrict(directory, 0o700)
}

fn restrict(path: &Path, mode: u32) -> anyhow::Result<()> {
    if_there(fs::set_permissions(path, Permissions::from_mode(mode)))
        .map(drop)
        .with_context(|| format!("could not change the mode of {}", path.display()))
}

fn prepare(supervisor: &Supervisor, server: &Server) -> Result<(), Refusal> {
    let (data_dir, run) = (&server.data_dir, &supervisor.run_directory);
    require_own_version(&supervisor.args.volume, server)?;
    check_mount(&supervisor.args.volume, server)?;
    let pid_file = data_dir.join("postmaster.pid");
    // A server that no supervisor has started holds no lock.
    let is_ours = exists(&supervisor.home.config)?
        || exists(&supervisor.home.state.join(UNFINISHED))?
        || exists(&data_dir.join(SETTINGS))?;
    if Postmaster::open(data_dir).is_ok() || !is_ours && exists(&pid_file)? {
        return Err(Refusal::refused(format!(
            "a PostgreSQL server that pgfo did not start may be using {}: stop it cleanly, or remove {} if no server runs",
            data_dir.display(),
            pid_file.display()
        )));
    }
    // PostgreSQL would not start if another process had the ID that one of these files names.
    files::remove(&pid_file)?;
    files::remove(&run.join(format!(".s.PGSQL.{}.lock", supervisor.args.port)))?;
    restrict(data_dir, 0o700)?;
    relay_log(&run.join(LOG_PIPE)).context("could not create the pipe for PostgreSQL's log")?;
    Ok(())
}

/// Refuses a volume whose data this PostgreSQL cannot use, or that is in another place. An empty cluster would hide that data.
fn require_own_version(volume: &Path, server: &Server) -> Result<(), Refusal> {
    let version_in = |dir: &Path| {
        Some(pgfo_system::limited::read_to_string(dir.join("PG_VERSION")).ok()?.trim().to_owned())
    };
    let usual = entries(volume).flat_map(|dir| [dir.join("docker"), dir]).chain([volume.to_owned()]);
    let found =
        std::iter::once(server.data_dir.clone()).chain(usual).find_map(|dir| Some((version_in(&dir)?, dir)));
    let (major, own) = (server.major, server.data_dir.display());
    match found {
        Some((version, dir)) if version != major.to_string() => Err(Refusal::refused(format!(
            "{} has the data of PostgreSQL {version}, but this is version {major}: use an image of version {version}",
            dir.display()
        ))),
        Some((_, dir)) if dir != server.data_dir => Err(Refusal::refused(format!(
            "the volume has data in {}, but PGDATA is {own}: move the data there",
            dir.display()
        ))),
        _ => Ok(()),
    }
}

/// Looks for a volume at the place that the official images up to version 17 use. They always have one there.
fn check_mount(volume: &Path, server: &Server) -> Result<(), Refusal> {
    let former = volume.join("data");
    let mount_of =
        |path: &Path| statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).map(|it| it.stx_mnt_id);
    if server.data_dir.starts_with(&former)
        || server.has_data()?
        || mount_of(&former).ok().is_none_or(|id| Ok(id) == mount_of(volume))
    {
        return Ok(());
    }
    let why = format!(
        "the volume at {} would stay empty: mount your volume at {}",
        former.display(),
        volume.display()
    );
    if server.major >= 18 {
        return Err(Refusal::refused(why));
    }
    note(why);
    Ok(())
}

/// Creates a named pipe, and copies its lines to standard error from now on.
fn relay_log(pipe: &Path) -> anyhow::Result<()> {
    files::remove(pipe)?;
    mknodat(CWD, pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
    // With a writer of its own, the pipe has no end while PostgreSQL is stopped.
    let mut reader = BufReader::new(File::options().read(true).write(true).open(pipe)?);
    std::thread::spawn(move || {
        let mut line = Vec::new();
        while reader.read_until(b'\n', &mut line).is_ok_and(|length| length > 0) {
            // PostgreSQL would block if this thread stopped reading.
            let _unwritable = io::stderr().write_all(&std::mem::take(&mut line));
        }
    });
    Ok(())
}
