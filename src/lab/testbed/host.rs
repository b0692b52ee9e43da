//! A member's own host: a disk that loses unflushed writes in a power cut, a boot ID, boot-time clocks and shared memory.
//! Requires root and a loop device.
//!
//! The disk is an ext4 image. It is mounted only in the host's mount namespace, which an idle process keeps alive. That process
//! exits when this one does, and the kernel then releases the mount and the loop device with the member's last process.

use super::error::{DemoError, Result};
use super::processes;
use super::reversible::Reversible;
use super::sandbox::{Sandbox, SandboxOptions, run_to_end};
use super::service::find_program;
use super::wait::{Deadline, poll};
use rustix::ioctl::{Opcode, Setter, opcode};
use rustix::time::{ClockId, clock_gettime};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The directory below the member's directory at which the disk is mounted.
pub(super) const DISK: &str = "disk";
/// The image is sparse, so it takes only the space that is written.
const DISK_BYTES: u64 = 32 << 30;
/// The time that a host's clocks show after its boot.
const UPTIME_SECS: i64 = 5;
/// The kernel releases a loop device moments after the last process that used it has exited.
const RELEASED_WITHIN_SECS: u64 = 60;

/// The script of the idle process. The directory is passed in the environment, so that the process does not count as one of the
/// member's, which faults freeze and kill. The disk has no barriers: a write that has reached the image survives a power cut, so
/// the real disk need not flush it. A new `/dev/shm` would hide a member's directory that lies there.
const BOOT: &str = r#"
case "$PGFO_HOST" in /dev/shm/*) ;; *) mount -n -t tmpfs tmpfs /dev/shm ;; esac
cat /proc/sys/kernel/random/uuid > "$PGFO_HOST/boot_id"
chmod 644 "$PGFO_HOST/boot_id"
mount -n --bind "$PGFO_HOST/boot_id" /proc/sys/kernel/random/boot_id
mount -n -o loop,noatime,noinit_itable,barrier=0 "$PGFO_HOST/disk.img" "$PGFO_HOST/disk"
echo
read -r _ignored
"#;

/// The host of the member whose directory is `dir`.
#[derive(Debug)]
pub(super) struct Host {
    dir: PathBuf,
    /// The current boot, or `None` without power.
    boot: Mutex<Option<Boot>>,
}

/// The namespaces of one boot.
#[derive(Debug)]
struct Boot {
    idle: Child,
    has_clocks: bool,
}

impl Host {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_path_buf(), boot: Mutex::new(None) }
    }

    /// Creates the disk from the contents of its mount point, and boots the host.
    pub(super) fn install(&self) -> Result<()> {
        let (disk, image) = (self.disk(), self.image());
        let owner = std::fs::metadata(&disk).map_err(DemoError::io("inspect", &disk))?;
        let created = File::create(&image).and_then(|file| file.set_len(DISK_BYTES));
        created.map_err(DemoError::io("create", &image))?;
        let options =
            format!("lazy_itable_init,lazy_journal_init,root_owner={}:{}", owner.uid(), owner.gid());
        run("mkfs.ext4", |mkfs| {
            mkfs.args(["-q", "-F", "-m", "0", "-J", "size=32", "-E", &options, "-d"]).args([&disk, &image]);
        })?;
        let emptied = std::fs::remove_dir_all(&disk).and_then(|()| std::fs::create_dir(&disk));
        emptied.map_err(DemoError::io("empty", &disk))?;
        self.power_on()
    }

    /// Boots the host, unless it has power. It starts no service.
    pub(super) fn power_on(&self) -> Result<()> {
        if self.current().is_some() {
            return Ok(());
        }
        // `mount` would reuse the loop device, and with it the file system that was shut down.
        let deadline = Deadline::secs(RELEASED_WITHIN_SECS);
        let released = poll(deadline, || match run("losetup", |list| _ = list.arg("-j").arg(self.image())) {
            Ok(devices) if !devices.is_empty() => Err(devices),
            listed => Ok(listed),
        });
        released.map_err(|seen| DemoError::timed_out("a free disk", deadline, seen, String::new()))??;
        // Time namespaces need Linux 5.6 and util-linux 2.36.
        *self.current() = Some(Boot::start(&self.dir, true).or_else(|_| Boot::start(&self.dir, false))?);
        Ok(())
    }

    /// Drops every write that has not reached the disk, and ends the boot. The caller kills the member's processes.
    pub(super) fn power_off(&self) -> Result<()> {
        let disk = self.reach(&self.disk())?;
        File::open(&disk).and_then(|root| shut_down(&root)).map_err(DemoError::io("shut down", &disk))?;
        *self.current() = None;
        Ok(())
    }

    /// Replaces the image with a plain copy of its files. None of the member's processes may be running.
    pub(super) fn unpack(&self) -> Result<()> {
        self.power_on()?;
        let files = self.reach(&self.disk())?;
        run("cp", |copy| _ = copy.arg("-aT").args([files, self.disk()]))?;
        *self.current() = None;
        std::fs::remove_file(self.image()).map_err(DemoError::io("remove", &self.image()))
    }

    /// Flushes all writes to the disk.
    pub(super) fn flush(&self) -> Result<()> {
        let disk = self.reach(&self.disk())?;
        let flushed = File::open(&disk).and_then(|root| Ok(rustix::fs::syncfs(root)?));
        flushed.map_err(DemoError::io("flush", &disk))
    }

    /// Makes every write to the disk wait.
    pub(super) fn stall(&self) -> Result<Reversible> {
        // The descriptor still reaches the disk after the idle process has exited. The comparison protects the machine's own disk.
        let freeze = r#"exec 3< "$PGFO_PATH"
            [ "$(stat -Lc %d /proc/self/fd/3)" != "$(stat -Lc %d "$PGFO_PATH/..")" ]
            fsfreeze --freeze /proc/self/fd/3"#;
        Reversible::apply("freeze", &self.reach(&self.disk())?, freeze, "fsfreeze --unfreeze /proc/self/fd/3")
    }

    /// Creates a file that takes all but `free` bytes of the disk. With `None`, removes that file.
    pub(super) fn fill(&self, free: Option<u64>) -> Result<()> {
        let path = self.reach(&self.disk().join("ballast"))?;
        let Some(free) = free else {
            return std::fs::remove_file(&path).map_err(DemoError::io("remove", &path));
        };
        let filled = File::create(&path).and_then(|file| {
            let disk = rustix::fs::fstatvfs(&file)?;
            let bytes = (disk.f_bavail * disk.f_frsize).saturating_sub(free);
            rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes)?;
            file.sync_all()
        });
        filled.map_err(DemoError::io("allocate", &path))
    }

    /// Returns the options with which `nsenter` runs a program on this host.
    pub(super) fn nsenter_options(&self) -> Result<Vec<String>> {
        self.with_power(|boot| {
            let clocks = boot.has_clocks.then_some(("time", "time_for_children"));
            let kinds = [("mount", "mnt"), ("ipc", "ipc")].into_iter().chain(clocks);
            kinds.map(|(option, file)| format!("--{option}=/proc/{}/ns/{file}", boot.idle.id())).collect()
        })
    }

    /// Returns the path by which this process reaches the host's `path`.
    pub(super) fn reach(&self, path: &Path) -> Result<PathBuf> {
        self.with_power(|boot| format!("/proc/{}/root{}", boot.idle.id(), path.display()).into())
    }

    fn with_power<T>(&self, read: impl FnOnce(&Boot) -> T) -> Result<T> {
        let off = || DemoError::State(format!("the host of {} has no power", self.dir.display()));
        self.current().as_ref().map(read).ok_or_else(off)
    }

    fn current(&self) -> MutexGuard<'_, Option<Boot>> {
        self.boot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn disk(&self) -> PathBuf {
        self.dir.join(DISK)
    }

    fn image(&self) -> PathBuf {
        self.dir.join("disk.img")
    }
}

impl Boot {
    fn start(dir: &Path, has_clocks: bool) -> Result<Self> {
        let program = Path::new("unshare");
        let mut command = Command::new(program);
        command.args(["--mount", "--ipc", "--propagation", "slave"]);
        if has_clocks {
            let offset = UPTIME_SECS - clock_gettime(ClockId::Monotonic).tv_sec;
            command
                .arg("--time")
                .args(["--monotonic", "--boottime"].map(|clock| format!("{clock}={offset}")));
        }
        command.args(["/bin/sh", "-ec", BOOT]).env("PGFO_HOST", dir).current_dir("/");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let idle = processes::spawn_claimed(&mut command).map_err(DemoError::io("run", program))?;
        let mut boot = Self { idle, has_clocks };
        if boot.idle.stdout.take().is_some_and(|mut ready| ready.read_exact(&mut [0]).is_ok()) {
            return Ok(boot);
        }
        let said = boot.idle.stderr.take().map(std::io::read_to_string).transpose();
        let said = said.map_err(DemoError::io("read the output of", program))?.unwrap_or_default();
        Err(DemoError::State(format!("could not mount a disk: {}", said.trim())))
    }
}

impl Drop for Boot {
    fn drop(&mut self) {
        // It does not matter if the process has already exited.
        let _ended = self.idle.kill();
        let _reaped = self.idle.wait();
        processes::release(self.idle.id());
    }
}

/// Checks that members can have their own hosts on this machine, by cutting the power of an empty one.
///
/// # Errors
/// Returns the reason why they cannot, or why their disks would not behave like real ones.
pub fn check_hosts(options: &SandboxOptions) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Err(DemoError::State("only root can mount a disk".into()));
    }
    let sandbox = Sandbox::new(&SandboxOptions { keep: false, ..options.clone() })?;
    let (disk, host) = (sandbox.directory(DISK)?, Host::new(sandbox.root()));
    host.install()?;
    let path = disk.join("probe");
    let written = File::create(host.reach(&path)?).and_then(|mut file| {
        file.write_all(b"flushed")?;
        file.sync_all()?;
        file.write_all(b" and not flushed")
    });
    written.map_err(DemoError::io("write", &path))?;
    host.power_off()?;
    host.power_on()?;
    match pgfo_system::limited::read_to_string(host.reach(&path)?)
        .map_err(DemoError::io("read", &path))?
        .as_str()
    {
        "flushed" => Ok(()),
        kept => Err(DemoError::State(format!("a power cut left {kept:?} instead of the flushed writes"))),
    }
}

/// Stops an ext4 file system at once, without writing its journal or its dirty pages.
#[allow(unsafe_code)]
fn shut_down(root: &File) -> std::io::Result<()> {
    const EXT4_IOC_SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
    const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;
    // SAFETY: the kernel only reads one `u32` through the pointer, which is valid for the duration of the call.
    Ok(unsafe {
        rustix::ioctl::ioctl(root, Setter::<EXT4_IOC_SHUTDOWN, u32>::new(EXT4_GOING_FLAGS_NOLOGFLUSH))
    }?)
}

/// Runs a system program as the current user, and returns its standard output.
pub(super) fn run(name: &str, adjust: impl FnOnce(&mut Command)) -> Result<String> {
    let program = find_program(name)?;
    let mut command = Command::new(&program);
    adjust(command.current_dir("/"));
    run_to_end(name, &program, &mut command)
}
