//! C2: keeps a volume to one member. A process ID means nothing in another container, so only a lock shows that a volume is in use.

use super::mounts::temporary_storage;
use super::note::note;
use super::options::variable;
use super::server::{Server, entries, exists, version_in};
use super::settings;
use super::supervisor::{LOG_PIPE, Supervisor, UNFINISHED};
use anyhow::Context as _;
use pgfo_host::exit::Refusal;
use pgfo_host::http_lock::is_contended;
use pgfo_postgres::{Postmaster, SUPERVISOR_SETTINGS};
use pgfo_set_up::files::{self, Owner};
use pgfo_system::finding::Check;
use pgfo_system::os::if_there;
use pgfo_system::proc;
use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Pid, Signal, getpid, kill_process};
use std::fs::{self, DirBuilder, File, Permissions};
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
        let temporary = check(supervisor)?;
        create_private(state).map_err(|why| {
            let Owner { uid, gid } = Owner::of_process();
            format!("the user {uid} cannot use {volume}: {why:#}; run `chown -R {uid}:{gid}` on the directory that is mounted there")
        })?;
        let open = |name| {
            let path = state.join(name);
            let opened = File::options().create(true).append(true).open(&path);
            opened.with_context(|| format!("could not open {}", path.display()))
        };
        let locked = Self { _supervisor: open("supervisor.lock")?, users: open("volume.lock")? };
        let failed = || format!("could not lock {volume}");
        if is_contended(locked._supervisor.try_lock()).with_context(failed)? {
            note(format!(
                "another supervisor uses {volume}: waiting until it stops; each member needs a volume of its own"
            ));
            locked._supervisor.lock().with_context(failed)?;
        }
        let mut is_noted = false;
        while is_contended(locked.users.try_lock()).with_context(failed)? {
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
        let remedy = "give one member after the other a named volume at /var/lib/postgresql, and do not run `docker compose down` until then";
        let archive = variable("PGFO_ARCHIVE")?.filter(|_| supervisor.given.is_some());
        let archive = archive.map(|it| loss_of(supervisor, Path::new(&it))).transpose()?.flatten();
        let archive =
            archive.map(|what| (what, "mount a volume for the WAL archive that all data members share"));
        supervisor.report(Check::Volume, temporary.map(|what| (what, remedy)).into_iter().chain(archive))?;
        // The image keeps the temporary files of pgfo's commands here.
        files::remove(&state.join("tmp"))?;
        create_private(&state.join("tmp"))?;
        if let Some(server) = supervisor.server()? {
            prepare(supervisor, &server)?;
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
        let files = |pid: &Pid| entries(Path::new(&format!("/proc/{pid}/fd"))).into_iter().flatten();
        let holds = |pid: &Pid| files(pid).any(is_lock);
        let is_supervisor = |pid: &Pid| {
            let links = files(pid).filter_map(|link| fs::read_link(link).ok());
            *pid == getpid() || links.into_iter().any(|target| target.ends_with("supervisor.lock"))
        };
        let pids = proc::processes()?.into_iter().filter_map(|stat| Pid::from_raw(stat.pid));
        for pid in pids.filter(|pid| holds(pid) && !is_supervisor(pid)) {
            if_there(kill_process(pid, Signal::KILL).map_err(io::Error::from))
                .with_context(|| format!("could not kill process {pid}"))?;
        }
        Ok(())
    }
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

/// Returns why a directory would be lost with the container.
fn loss_of(supervisor: &Supervisor, place: &Path) -> anyhow::Result<Option<String>> {
    let kind = if supervisor.args.require_volume { temporary_storage(place)? } else { None };
    Ok(kind.map(|kind| format!("{} is on {kind}, and would be lost with the container", place.display())))
}

/// Refuses a new member before it writes anything. Returns what an existing member would lose with its container (C3).
fn check(supervisor: &Supervisor) -> Result<Option<String>, Refusal> {
    let (args, is_member) = (&supervisor.args, exists(&supervisor.home.config)?);
    let volume = &args.volume;
    let server = if is_member { supervisor.server()? } else { supervisor.given.clone() };
    let mut places = vec![volume.clone()];
    if let Some(Server { data_dir, .. }) = &server {
        let new_wal = variable("POSTGRES_INITDB_WALDIR")?.filter(|_| !is_member).map(PathBuf::from);
        places.extend([data_dir.clone(), data_dir.join("pg_wal")].into_iter().chain(new_wal));
    }
    let temporary = places.iter().find_map(|place| loss_of(supervisor, place).transpose()).transpose()?;
    if is_member {
        return Ok(temporary);
    }
    let remedy =
        format!("mount a named volume at {0} itself, not at {0}/data, and unset PGDATA", volume.display());
    if let Some(what) = temporary {
        return Err(Refusal::refused(format!(
            "{what}: {remedy}; for a disposable cluster, set PGFO_REQUIRE_VOLUME=false"
        )));
    }
    args.mistakes().next().map_or(Ok(()), Err)?;
    let Some(server) = server else { return Ok(None) };
    let data_dir = &server.data_dir;
    if data_dir == volume || !data_dir.starts_with(volume) || data_dir.starts_with(&supervisor.home.state) {
        return Err(format!(
            "PGDATA must be a subdirectory of the volume other than pgfo, which holds the event log: {remedy}"
        )
        .into());
    }
    settings::wanted(supervisor, &server.of_data(volume)?)?;
    Ok(None)
}

fn prepare(supervisor: &Supervisor, server: &Server) -> Result<(), Refusal> {
    let (data_dir, run) = (&server.data_dir, &supervisor.run_directory);
    // An unfinished upgrade needs both versions, and has one of its directories in use.
    let upgrade = supervisor.upgrade()?.map(|record| [record.old, record.new]);
    let versions =
        upgrade.iter().flatten().filter(|it| it.data.join("global/pg_control").exists()).map(|it| it.major);
    for major in version_in(data_dir).into_iter().chain(versions) {
        supervisor
            .given
            .iter()
            .try_for_each(|given| given.of_major(&supervisor.args.volume, major).map(drop))?;
    }
    if version_in(data_dir).is_some_and(|major| server.major() != Some(major)) {
        return Err(Refusal::refused(format!(
            "{} has no PostgreSQL for the data in {}: correct bin_directory in {}",
            server.bin_dir.display(),
            data_dir.display(),
            supervisor.home.config.display()
        )));
    }
    let pid_file = data_dir.join("postmaster.pid");
    // A server that no supervisor has started holds no lock.
    let is_ours = exists(&supervisor.home.config)?
        || exists(&supervisor.home.state.join(UNFINISHED))?
        || exists(&data_dir.join(SUPERVISOR_SETTINGS))?;
    if Postmaster::open(data_dir).is_ok() || !is_ours && exists(&pid_file)? {
        return Err(Refusal::refused(format!(
            "a PostgreSQL server that pgfo did not start may be using {}: stop it cleanly, or remove {} if no server runs",
            data_dir.display(),
            pid_file.display()
        )));
    }
    for directory in upgrade.iter().flatten().map(|it| &it.data).chain([data_dir]) {
        // PostgreSQL would not start if another process had the ID that this file names.
        files::remove(&directory.join("postmaster.pid"))?;
        restrict(directory, 0o700)?;
    }
    files::remove(&run.join(format!(".s.PGSQL.{}.lock", server.port)))?;
    relay_log(&run.join(LOG_PIPE)).context("could not create the pipe for PostgreSQL's log")?;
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
