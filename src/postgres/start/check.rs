//! Checks whether a PostgreSQL instance would start with its current configuration files (M8), while it runs or after it failed
//! to start.
//!
//! `postgres -C` parses the settings. It loads no library and reads neither `pg_hba.conf` nor the TLS key, so a trial
//! postmaster is started with the real configuration in a scratch directory. That directory has no data and no WAL: the trial
//! ends as soon as the postmaster has launched its startup process. It never accepts a session, and never writes to the real
//! data directory.

use super::errors::{start_error, without_content};
use super::options::StartOptions;
use crate::format::control_data::{STANDBY_MINIMUMS, field};
use crate::format::files::AUTO_CONF;
use crate::format::setting_change::{SettingChange, auto_conf_after};
use crate::format::version::data_major;
use crate::format::version_table::{Feature, Version};
use crate::start::listening::Reach;
use pgfo_events::StartCheck;
use pgfo_system::os::{as_user, if_there};
use pgfo_system::proc;
use pgfo_system::program::{Limit, Run as _};
use rustix::fs::{Access, access};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The whole check normally takes a few hundred milliseconds.
pub const START_CHECK_MAX: Duration = Duration::from_secs(20);
/// The time for cleaning up after a trial postmaster that did not exit by itself.
const RELEASE_MAX: Duration = Duration::from_secs(1);
/// The postmaster logs this once it has accepted all of its configuration and its startup process has found no WAL.
pub(crate) const REACHED_RECOVERY: &str = "startup process";

/// The offsets of a replication slot's database and persistency in its state file (`ReplicationSlotOnDisk`).
const SLOT_DATABASE: std::ops::Range<usize> = 80..84;
const SLOT_PERSISTENCY: std::ops::Range<usize> = 84..88;

/// Returns whether the PostgreSQL in `data_dir` would start. Blocks for at most [`START_CHECK_MAX`], unless a disk hangs.
///
/// `same_command_line`: a unit or a configured command starts it, presumably with all options of its last start.
pub fn check_start(bin_dir: &Path, data_dir: &Path, same_command_line: bool) -> StartCheck {
    check_start_with(bin_dir, data_dir, same_command_line, &[])
}

/// Like [`check_start`], as if `ALTER SYSTEM` had made the changes. A change may lower a limit below the running primary's,
/// because `pgfo restart --all` then restarts the primary first.
pub fn check_start_with(
    bin_dir: &Path,
    data_dir: &Path,
    same_command_line: bool,
    changes: &[SettingChange],
) -> StartCheck {
    let is_checked = changes.is_empty() && data_dir.join("standby.signal").exists();
    run_trial(bin_dir, data_dir, same_command_line, changes, |trial| {
        if is_checked { trial.check_standby() } else { Ok(()) }
    })
}

/// Returns whether the running instance would come back as a standby, as it has to after a failover or a switchover.
pub async fn check_next_start(bin_dir: PathBuf, data_dir: PathBuf) -> StartCheck {
    let trial = tokio::task::spawn_blocking(move || {
        run_trial(&bin_dir, &data_dir, true, &[], |trial| {
            trial.check_address().and_then(|()| trial.check_standby())
        })
    });
    match tokio::time::timeout(START_CHECK_MAX + RELEASE_MAX, trial).await {
        Ok(ended) => ended.unwrap_or_else(|why| StartCheck::Unknown(why.to_string())),
        Err(_) => StartCheck::Unknown("the data directory does not respond".to_owned()),
    }
}

/// Returns the value that a setting would have at the next start, or PostgreSQL's reason for rejecting its configuration.
pub fn setting_at_start(bin_dir: &Path, data_dir: &Path, name: &str) -> io::Result<Result<String, String>> {
    value_or_reason(Trial::new(bin_dir, data_dir, true)?.setting(name))
}

/// Like [`setting_at_start`], as if `postgresql.auto.conf` were empty.
pub(crate) fn setting_without_auto_conf(
    bin_dir: &Path,
    data_dir: &Path,
    name: &str,
) -> io::Result<Result<String, String>> {
    let mut trial = Trial::new(bin_dir, data_dir, true)?;
    trial.options.extend(["-c".into(), format!("data_directory={}", trial.scratch.display()).into()]);
    value_or_reason(trial.setting(name))
}

/// Returns the value that a standby needs for each limit that the configuration lowers. The start itself reports an invalid file.
pub(super) fn lowered_limits(bin_dir: &Path, data_dir: &Path) -> io::Result<Vec<(&'static str, u64)>> {
    let lowered = value_or_reason(Trial::new(bin_dir, data_dir, true)?.lowered_limits())?;
    Ok(lowered.unwrap_or_default().into_iter().map(|(name, _, least)| (name, least)).collect())
}

/// Returns the output of `pg_controldata`.
pub(crate) fn control_data(bin_dir: &Path, data_dir: &Path) -> io::Result<String> {
    let output =
        Trial::new(bin_dir, data_dir, true)?.run("pg_controldata", vec!["-D".into(), data_dir.into()])?;
    if output.success { Ok(output.stdout) } else { Err(io::Error::other(output.stderr)) }
}

fn value_or_reason<T>(asked: Result<T, Stop>) -> io::Result<Result<T, String>> {
    match asked {
        Ok(value) => Ok(Ok(value)),
        Err(Stop::WouldFail(why) | Stop::BelowPrimary(why)) => Ok(Err(why)),
        Err(Stop::Unknown(why)) => Err(why),
    }
}

fn run_trial(
    bin_dir: &Path,
    data_dir: &Path,
    same_command_line: bool,
    changes: &[SettingChange],
    check_role: impl FnOnce(&Trial<'_>) -> Result<(), Stop>,
) -> StartCheck {
    let checked =
        Trial::new(bin_dir, data_dir, same_command_line).map_err(Stop::from).and_then(|mut trial| {
            crate::start::data_directory::start_obstacle(data_dir)?
                .map_or(Ok(()), |why| Err(Stop::WouldFail(why)))?;
            trial.make_data_directory(changes)?;
            trial.start_postmaster(changes)?;
            trial.check_log_directory()?;
            trial.check_memory()?;
            trial.check_slots()?;
            // This check comes last, so that `BelowPrimary` means that everything else is in order.
            check_role(&trial)
        });
    match checked {
        Ok(()) => StartCheck::Passed,
        Err(Stop::WouldFail(why)) => {
            StartCheck::Failed(changes.iter().fold(why, |why, change| change.hidden_in(&why)))
        }
        Err(Stop::BelowPrimary(why)) => StartCheck::BelowPrimary(why),
        Err(Stop::Unknown(why)) => StartCheck::Unknown(why.to_string()),
    }
}

/// Why the check ends early.
enum Stop {
    WouldFail(String),
    BelowPrimary(String),
    Unknown(io::Error),
}

impl From<io::Error> for Stop {
    fn from(why: io::Error) -> Self {
        Self::Unknown(why)
    }
}

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), Stop> {
    if holds { Ok(()) } else { Err(Stop::WouldFail(otherwise())) }
}

/// The output of a program.
struct Output {
    success: bool,
    stdout: String,
    stderr: String,
}

struct Trial<'a> {
    bin_dir: &'a Path,
    data_dir: &'a Path,
    /// The options of the real start.
    options: Vec<OsString>,
    /// The owner of the data, if this process runs as root. PostgreSQL refuses to run as root.
    owner: Option<(u32, u32)>,
    /// The port in the lock file.
    running_port: Option<u16>,
    scratch: PathBuf,
    deadline: Instant,
}

impl Drop for Trial<'_> {
    fn drop(&mut self) {
        self.release_shared_memory();
        // A directory that stays behind is readable only by the owner of the data.
        let _left = fs::remove_dir_all(&self.scratch);
    }
}

impl<'a> Trial<'a> {
    fn new(bin_dir: &'a Path, data_dir: &'a Path, same_command_line: bool) -> io::Result<Self> {
        let data = fs::metadata(data_dir)?;
        let lock = if_there(pgfo_system::limited::read_to_string(data_dir.join("postmaster.pid")))?;
        let scratch = std::env::temp_dir().join(format!("pgfo-check-{:016x}", rand::random::<u64>()));
        let made = fs::DirBuilder::new().mode(0o700).create(&scratch);
        made.map_err(|e| io::Error::new(e.kind(), format!("cannot create {}: {e}", scratch.display())))?;
        Ok(Self {
            bin_dir,
            data_dir,
            options: StartOptions::arguments_of_last_start(data_dir, same_command_line),
            owner: rustix::process::geteuid().is_root().then(|| (data.uid(), data.gid())),
            running_port: lock.and_then(|it| it.lines().nth(3)?.trim().parse().ok()),
            scratch,
            deadline: Instant::now() + START_CHECK_MAX,
        })
    }

    /// Returns the value that a setting would have after a restart.
    fn setting(&self, name: &str) -> Result<String, Stop> {
        let arguments = ["-C".into(), name.into()].into_iter().chain(self.options.iter().cloned());
        let output = self.run("postgres", arguments.collect())?;
        require(output.success, || self.reason(&output.stderr))?;
        Ok(output.stdout.trim_end_matches('\n').to_owned())
    }

    fn number(&self, name: &str) -> Result<u64, Stop> {
        let value = self.setting(name)?;
        Ok(value
            .parse()
            .map_err(|_| io::Error::other(format!("{name} is {value:?}, which is not a number")))?)
    }

    fn has(&self, feature: Feature) -> bool {
        data_major(self.data_dir).is_ok_and(|major| feature.is_in(major))
    }

    fn start_postmaster(&self, changes: &[SettingChange]) -> Result<(), Stop> {
        let scratch = self.scratch.join("data");
        let mut overrides = vec![
            format!("hba_file={}", self.setting("hba_file")?),
            format!("ident_file={}", self.setting("ident_file")?),
            format!("port={}", self.trial_port()?),
            format!("data_directory={}", scratch.display()),
            format!("external_pid_file={}", scratch.join("external.pid").display()),
        ];
        if self.has(Feature::HostsFile) {
            overrides.push(format!("hosts_file={}", self.setting("hosts_file")?));
        }
        // PostgreSQL still validates the values in its files that these override.
        let quiet =
            ["logging_collector=off", "log_destination=stderr", "log_min_messages=warning", "lc_messages=C"];
        let small =
            ["shared_buffers=1MB", "wal_buffers=-1", "max_worker_processes=0", "log_error_verbosity=default"];
        overrides.extend(quiet.into_iter().chain(small).map(str::to_owned));
        // The running server may hold the huge pages. If the host has none, `huge_pages = on` fails as it would at a restart.
        if proc::memory()?.hugepages_total.is_some_and(|pages| pages > 0) {
            overrides.push("huge_pages=off".to_owned());
        }
        let overrides = overrides.into_iter().flat_map(|setting| ["-c".into(), setting.into()]);
        let output = self.run("postgres", self.options.iter().cloned().chain(overrides).collect())?;
        require(output.stderr.contains(REACHED_RECOVERY), || self.reason(&output.stderr))?;
        // A library only warns about an invalid value or a misspelled name of one of its settings, and then ignores it.
        let is_changed = |warning: &&str| {
            let warning = warning.to_ascii_lowercase();
            changes.iter().any(|it| it.name.contains('.') && warning.contains(&format!("\"{}\"", it.name)))
        };
        let mut warnings = output.stderr.lines().filter_map(|line| Some(line.split_once("WARNING:  ")?.1));
        warnings.find(is_changed).map_or(Ok(()), |warning| Err(Stop::WouldFail(without_content(warning))))
    }

    /// A trial postmaster that was killed or crashed leaves its lock file and its shared memory. PostgreSQL removes that memory only
    /// when it starts in the same directory, which its check mode does without reading any data.
    fn release_shared_memory(&mut self) {
        let data = self.scratch.join("data");
        if !data.join("postmaster.pid").exists() {
            return;
        }
        let Ok(Version { check_mode: mode, .. }) = Version::of_data(&data) else { return };
        let options = format!("{mode} -c config_file=/dev/null -c shared_buffers=1MB -D");
        self.deadline = Instant::now() + RELEASE_MAX;
        // If this fails too, a few kilobytes stay allocated until the host reboots.
        let _left = self.run("postgres", options.split(' ').map(Into::into).chain([data.into()]).collect());
    }

    /// The running server holds its port, so the trial takes a free one. A port that was changed in the files is tried itself.
    fn trial_port(&self) -> Result<String, Stop> {
        let configured = self.setting("port")?;
        if self.running_port.is_some_and(|port| port.to_string() != configured) {
            return Ok(configured);
        }
        Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port().to_string())
    }

    /// PostgreSQL's own directories are empty here. Other entries are links: settings may name them by a relative path.
    fn make_data_directory(&mut self, changes: &[SettingChange]) -> io::Result<()> {
        let scratch = &self.scratch.join("data");
        let give = |path: &Path| self.owner.map_or(Ok(()), |(uid, gid)| chown(path, Some(uid), Some(gid)));
        let make = |path: &Path| fs::DirBuilder::new().mode(0o700).create(path).and_then(|()| give(path));
        make(scratch)?;
        for entry in fs::read_dir(self.data_dir)? {
            let entry = entry?;
            let (name, inside) =
                (entry.file_name().to_string_lossy().into_owned(), scratch.join(entry.file_name()));
            if name == "pg_wal" || name.starts_with("postmaster.") || name.ends_with(".signal") {
                continue;
            }
            match name == "base" || name == "global" || name.starts_with("pg_") && entry.path().is_dir() {
                true => make(&inside)?,
                false => symlink(entry.path(), &inside)?,
            }
        }
        let control = scratch.join("global/pg_control");
        let mut original = File::open(self.data_dir.join("global/pg_control"))?;
        // Root must not follow a link to a file that the owner could not read.
        if original.metadata()?.uid() != fs::metadata(self.data_dir)?.uid() {
            return Err(io::Error::other(
                "global/pg_control does not belong to the owner of the data directory",
            ));
        }
        io::copy(&mut original, &mut File::create(&control)?)?;
        give(&control)?;
        if !changes.is_empty() {
            // Unlike options, a file keeps secrets out of the process list, and yields to the real command line.
            let before = if_there(pgfo_system::limited::read(self.data_dir.join(AUTO_CONF)))?;
            let proposed = scratch.join(AUTO_CONF);
            if_there(fs::remove_file(&proposed))?;
            fs::write(&proposed, auto_conf_after(&before.unwrap_or_default(), changes))?;
            give(&proposed)?;
            self.options.extend(["-c".into(), format!("data_directory={}", scratch.display()).into()]);
        }
        // Last, so that the owner cannot replace a path while root still works below it.
        give(&self.scratch)
    }

    /// The trial runs without the logging collector, whose failure to open its file ends a start.
    fn check_log_directory(&self) -> Result<(), Stop> {
        if self.setting("logging_collector")? != "on" {
            return Ok(());
        }
        let directory = self.data_dir.join(self.setting("log_directory")?);
        // PostgreSQL creates the directory, but not its parent.
        let needed = if directory.exists() { &directory } else { directory.parent().unwrap_or(&directory) };
        require(self.is_writable(needed)?, || {
            format!("PostgreSQL cannot write to log_directory \"{}\"", directory.display())
        })?;
        // A rotation by another program may have left a file to root. The next start opens the current one again, unless its name has
        // the time of day.
        let pattern = self.setting("log_filename")?;
        let current = if_there(pgfo_system::limited::read_to_string(self.data_dir.join("current_logfiles")))?;
        let current = current
            .filter(|_| !["%M", "%S", "%s", "%T"].iter().any(|it| pattern.contains(it)))
            .unwrap_or_default();
        let current = current.lines().filter_map(|line| Some(self.data_dir.join(line.split_once(' ')?.1)));
        for file in current
            .chain([directory.join(pattern)])
            .filter(|file| file.starts_with(&directory) && file.exists())
        {
            require(self.is_writable(&file)?, || {
                format!("PostgreSQL cannot write to its log file \"{}\"", file.display())
            })?;
        }
        Ok(())
    }

    fn is_writable(&self, path: &Path) -> io::Result<bool> {
        Ok(match self.owner {
            Some((uid, gid)) => {
                as_user(uid, gid, Path::new("test")).arg("-w").arg(path).run_attached(Limit::BRIEF)?.success()
            }
            None => access(path, Access::WRITE_OK).is_ok(),
        })
    }

    /// The trial allocates little shared memory, because the running server still holds its own.
    fn check_memory(&self) -> Result<(), Stop> {
        let buffers_mb = (self.number("shared_buffers")? * self.number("block_size")?) >> 20;
        let memory = proc::memory()?;
        let host_mb = (memory.mem_total + memory.swap_total) >> 20;
        require(buffers_mb <= host_mb, || {
            format!(
                "shared_buffers is {buffers_mb} MB, but the host has only {host_mb} MB of memory and swap"
            )
        })
    }

    /// The startup process refuses replication slots that the settings do not allow.
    fn check_slots(&self) -> Result<(), Stop> {
        let (mut slots, mut logical) = (0, None);
        for entry in fs::read_dir(self.data_dir.join("pg_replslot"))? {
            let entry = entry?;
            if !entry.path().is_dir() {
                continue;
            }
            let state = if_there(pgfo_system::limited::read(entry.path().join("state")))?.unwrap_or_default();
            if state.get(SLOT_PERSISTENCY) == Some(&[0; 4]) {
                slots += 1;
                logical = logical.or((state[SLOT_DATABASE] != [0; 4]).then(|| entry.file_name()));
            }
        }
        let allowed = self.number("max_replication_slots")?;
        require(slots <= allowed, || {
            format!("max_replication_slots is {allowed}, but {slots} replication slots exist")
        })?;
        let level = self.setting("wal_level")?;
        require(slots == 0 || level != "minimal", || {
            "wal_level is minimal, but replication slots exist".to_owned()
        })?;
        logical.map_or(Ok(()), |slot| {
            require(level == "logical" || self.has(Feature::DecodingOnDemand), || {
                format!("wal_level is {level}, but the logical replication slot {slot:?} exists")
            })
        })
    }

    /// A standby's startup process refuses limits below those that its primary last logged.
    fn check_standby(&self) -> Result<(), Stop> {
        require(self.setting("hot_standby")? == "on", || {
            "hot_standby is off, so this instance would accept no connections as a standby".to_owned()
        })?;
        self.lowered_limits()?.first().map_or(Ok(()), |(name, value, least)| {
            Err(Stop::BelowPrimary(format!(
                "{name} is {value}, but a standby needs at least the primary's value of {least}, until it has replayed the primary's restart with a lower one"
            )))
        })
    }

    /// Returns the name, the configured value and the logged value of each such limit.
    fn lowered_limits(&self) -> Result<Vec<(&'static str, u64, u64)>, Stop> {
        let (control, mut lowered) =
            (self.run("pg_controldata", vec!["-D".into(), self.data_dir.into()])?, Vec::new());
        for (name, label) in STANDBY_MINIMUMS {
            let logged = field(&control.stdout, label);
            let unread =
                || io::Error::other(format!("pg_controldata does not show {name}: {}", control.stderr));
            let (least, value): (u64, u64) = (logged.ok_or_else(unread)?, self.number(name)?);
            lowered.extend((value < least).then_some((name, value, least)));
        }
        Ok(lowered)
    }

    /// The other members expect the instance where it listens now.
    fn check_address(&self) -> Result<(), Stop> {
        let Some(now) = self.running_port else { return Ok(()) };
        let (port, addresses) = (self.number("port")?, self.setting("listen_addresses")?);
        require(port == u64::from(now), || format!("it would listen on port {port} instead of {now}"))?;
        let needed = Reach::of_port(now)?;
        require(addresses.split(',').any(|it| Reach::of_address(it) >= needed), || {
            format!("listen_addresses would be '{addresses}', where the other members cannot connect")
        })
    }

    /// Returns PostgreSQL's error with the real paths in place of the scratch directory.
    fn reason(&self, stderr: &str) -> String {
        let reason = start_error(stderr).unwrap_or_else(|| without_content(stderr.trim()));
        reason.replace(&*self.scratch.join("data").to_string_lossy(), &self.data_dir.to_string_lossy())
    }

    /// Runs one of PostgreSQL's programs until the deadline.
    fn run(&self, program: &str, arguments: Vec<OsString>) -> io::Result<Output> {
        let path = self.bin_dir.join(program);
        let mut command =
            self.owner.map_or_else(|| Command::new(&path), |(uid, gid)| as_user(uid, gid, &path));
        // A postmaster reports its state to the service manager that NOTIFY_SOCKET names, which is the daemon's.
        command.args(arguments).current_dir("/").env("LC_ALL", "C").env_remove("NOTIFY_SOCKET");
        // If no file sets the port, the environment of the unit does.
        command.envs(self.running_port.map(|port| ("PGPORT", port.to_string())));
        let ended = command.run(Limit::Within(self.deadline.saturating_duration_since(Instant::now())));
        let std::process::Output { status, stdout, stderr } =
            ended.map_err(|e| io::Error::new(e.kind(), format!("cannot run {}: {e}", path.display())))?;
        let [stdout, mut stderr] = [stdout, stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        if !status.success() && stderr.trim().is_empty() {
            stderr = format!("{program} ended with {status}");
        }
        Ok(Output { success: status.success(), stdout, stderr })
    }
}
