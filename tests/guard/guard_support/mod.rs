//! A bed for tests of the guard: a throw-away PostgreSQL and a guard process beside it, both ended
//! with the bed.
#![allow(dead_code, reason = "each test binary uses a part of it")]
#![allow(unreachable_pub, reason = "shared by test binaries, exported by none")]

use pgfo_core::Nanos;
use pgfo_events::{Incarnation, Term};
use pgfo_lab::testbed::{PortBlock, PostgresBin, release_shared_memory};
use pgfo_postgres::guard::procs::{self, DataDir};
use pgfo_postgres::guard::protocol::{Notice, ProcessId, Reply, Request, Status};
use pgfo_postgres::guard::{GuardClient, GuardError, GuardEvent, GuardEvents, LOCK_FILE, spawn};
use pgfo_replay::BootNanos;
use pgfo_system::os::boot_now;
use rustix::process::{Pid, Signal};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::LazyLock;
use std::time::Duration;
use tokio::task::JoinHandle;

/// The reserve of every guard in these tests.
pub const RESERVE: Nanos = Nanos::from_millis(600);
/// Longest wait for anything at all.
const PATIENCE: Duration = Duration::from_secs(80);
static POSTGRES: LazyLock<PostgresBin> = LazyLock::new(|| PostgresBin::find(None).unwrap());
/// PostgreSQL refuses to run as root.
const USER: &str = "postgres";

pub fn now() -> BootNanos {
    boot_now()
}

pub struct Bed {
    root: tempfile::TempDir,
    port: u16,
    _ports: PortBlock,
}

impl Bed {
    /// A data directory without a server.
    pub fn without_postgres() -> Self {
        let root = tempfile::Builder::new().prefix("guard").tempdir().unwrap();
        // The server's user must reach its directories through this one.
        std::fs::set_permissions(root.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
        let mut ports = PortBlock::take().unwrap();
        let bed = Self { root, port: ports.next().unwrap(), _ports: ports };
        std::fs::create_dir(bed.data_dir()).unwrap();
        bed
    }

    /// A running server that flushes, with one database.
    pub fn with_postgres() -> Self {
        Self::with_connections(100)
    }

    /// Like [`Self::with_postgres`], with this `max_connections`.
    pub fn with_connections(connections: usize) -> Self {
        let bed = Self::without_postgres();
        bed.give(&bed.data_dir());
        crate::once::data_directory("guard-tests", &bed.data_dir(), |data| {
            done(bed.server_command("initdb").args(["-A", "trust", "-N", "-D"]).arg(data));
        });
        let conf = format!(
            "port={}\nlisten_addresses='127.0.0.1'\nunix_socket_directories=''\nshared_buffers='16MB'\nmax_connections={connections}\n",
            bed.port
        );
        let path = bed.data_dir().join("postgresql.auto.conf");
        std::fs::write(path, conf).unwrap();
        bed.start_postgres();
        bed
    }

    pub fn data_dir(&self) -> PathBuf {
        self.root.path().join("data")
    }

    pub fn run_dir(&self) -> PathBuf {
        self.root.path().join("run")
    }

    pub fn other_run_dir(&self) -> PathBuf {
        self.root.path().join("other")
    }

    pub fn exe() -> PathBuf {
        env!("CARGO_BIN_EXE_pgfo").into()
    }

    /// Returns the arguments with which a systemd unit starts the guard, and writes the configuration file that they name.
    pub fn unit_args(&self, run_dir: &Path) -> Vec<PathBuf> {
        let (path, log_dir, data_dir) =
            (run_dir.with_extension("toml"), self.root.path().join("log"), self.data_dir());
        let conninfo = format!("host=127.0.0.1 port={} user={USER}", self.port);
        let text = format!(
            "[cluster]\nname = \"guarded\"\n[node]\nname = \"one\"\nrun_directory = {run_dir:?}\n[log]\ndirectory = {log_dir:?}\n\
             [postgres]\nconninfo = {conninfo:?}\ndata_directory = {data_dir:?}\nbin_directory = {bin:?}\n\
             [fencing]\nreserve = \"{}ms\"\n\
             [[member]]\nname = \"one\"\naddress = \"127.0.0.1:1\"\nconninfo = {conninfo:?}\n",
            RESERVE.as_millis(),
            bin = POSTGRES.dir()
        );
        // A running guard may be reading the file.
        if !path.exists() {
            pgfo_system::os::write_whole_for(None, &path, text.as_bytes(), 0o644).unwrap();
        }
        vec!["guard".into(), "--config".into(), path, "--serve".into()]
    }

    /// Returns the arguments with which a daemon starts the guard.
    pub fn guard_args(&self, run_dir: &Path) -> Vec<PathBuf> {
        [self.unit_args(run_dir), vec!["--detach".into()]].concat()
    }

    fn server_command(&self, program: &str) -> Command {
        let mut command = Command::new("setpriv");
        command
            .args(Self::as_server_user())
            .arg(POSTGRES.program(program))
            .current_dir("/")
            .stdin(Stdio::null());
        command
    }

    /// Arguments of `setpriv` in front of a program.
    pub fn as_server_user() -> [&'static str; 5] {
        ["--reuid", USER, "--regid", USER, "--clear-groups"]
    }

    /// Gives a directory to the server's user, making it if it is missing.
    pub fn give(&self, dir: &Path) {
        std::fs::create_dir_all(dir).unwrap();
        done(Command::new("chown").arg(USER).arg(dir));
    }

    pub fn start_postgres(&self) {
        if let Ok(lock) = std::fs::read_to_string(self.data_dir().join("postmaster.pid")) {
            self.wait_until_gone(ProcessId(lock.lines().next().unwrap().parse().unwrap()));
        }
        let log = self.data_dir().join("server.log");
        done(
            self.server_command("pg_ctl")
                .args(["start", "-w", "-t", "20", "-s", "-D"])
                .arg(self.data_dir())
                .arg("-l")
                .arg(log),
        );
    }

    /// `pg_ctl` returns once `postmaster.pid` is gone, which is before the postmaster exits.
    pub fn stop_postgres(&self) {
        let postmaster = pgfo_postgres::Postmaster::open(&self.data_dir()).unwrap();
        done(
            self.server_command("pg_ctl").args(["stop", "-w", "-m", "fast", "-s", "-D"]).arg(self.data_dir()),
        );
        let mut exit = [rustix::event::PollFd::new(&postmaster, rustix::event::PollFlags::IN)];
        rustix::io::retry_on_intr(|| rustix::event::poll(&mut exit, None)).unwrap();
    }

    pub fn sql(&self, text: &str) -> String {
        self.try_sql(text).unwrap()
    }

    pub fn try_sql(&self, text: &str) -> Result<String, String> {
        let Output { status, stdout, stderr } = Command::new(POSTGRES.program("psql"))
            .args(["-XAtq", "-h", "127.0.0.1", "-U", USER, "-d", "postgres", "-c", text])
            .args(["-p", &self.port.to_string()])
            .output()
            .unwrap();
        let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
        if status.success() { Ok(text(&stdout)) } else { Err(text(&stderr)) }
    }

    pub fn processes(&self) -> Vec<ProcessId> {
        procs::scan(&DataDir::resolve(&self.data_dir()).unwrap()).found
    }

    /// Waits for what outlives a killed postmaster, and for its reaping, without which its lock file
    /// looks alive to the next one. Neither is a child of this process, so neither can be awaited.
    pub fn wait_until_gone(&self, postmaster: ProcessId) {
        let until = now().plus_nanos(20_000_000_000);
        while !self.processes().is_empty() || Path::new(&format!("/proc/{postmaster}")).exists() {
            assert!(now() < until, "processes stay");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    pub fn kill(&self, pid: ProcessId, signal: Signal) {
        rustix::process::kill_process(Pid::from_raw(pid.0).unwrap(), signal).unwrap();
    }

    /// The process that holds the lock of the run directory, which is the guard.
    pub fn guard_pid(&self) -> ProcessId {
        self.find_guard().expect("a guard serves")
    }

    fn find_guard(&self) -> Option<ProcessId> {
        let lock = self.run_dir().join(LOCK_FILE);
        let locks = std::fs::read_to_string("/proc/locks").unwrap();
        let inode = std::os::unix::fs::MetadataExt::ino(&std::fs::metadata(lock).ok()?);
        locks.lines().find_map(|line| {
            let fields: Vec<_> = line.split_ascii_whitespace().collect();
            let is_it = fields.get(1) == Some(&"FLOCK") && fields.get(5)?.ends_with(&format!(":{inode}"));
            is_it.then(|| ProcessId(fields[4].parse().unwrap()))
        })
    }

    pub fn wait_for_guard_end(&self) {
        let until = now().plus_nanos(20_000_000_000);
        while self.find_guard().is_some() {
            assert!(now() < until, "the guard stays");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    pub fn guard_private_kib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.guard_pid())).unwrap();
        let line = status.lines().find(|l| l.starts_with("RssAnon:")).unwrap();
        line.split_ascii_whitespace().nth(1).unwrap().parse().unwrap()
    }

    /// Connects, without being a daemon, and subscribes.
    pub async fn watch(&self) -> (GuardClient, GuardEvents) {
        let (client, events) = GuardClient::connect(&self.run_dir()).await.unwrap();
        assert!(matches!(ask(&client, Request::Watch).await, Ok(Reply::Status(_))));
        (client, events)
    }

    /// Runs this test binary's `daemon_process` test as a process of its own, until it has armed.
    pub fn start_daemon_process(&self, lease_ms: u64) -> Child {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["guard_hostile::daemon_process", "--exact", "--ignored", "--nocapture"])
            .env("GUARD_TEST_RUN_DIR", self.run_dir())
            .env("GUARD_TEST_ARGS", std::env::join_paths(self.guard_args(&self.run_dir())).unwrap())
            .env("GUARD_TEST_LEASE_MS", lease_ms.to_string())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = std::io::BufRead::lines(std::io::BufReader::new(child.stdout.take().unwrap()));
        assert!(
            lines.map_while(Result::ok).any(|l| l.contains("armed")),
            "the daemon process armed the guard"
        );
        child
    }

    pub async fn connect(&self) -> tokio_postgres::Client {
        let dsn = format!("host=127.0.0.1 port={} user={USER} dbname=postgres", self.port);
        let (client, connection) = tokio_postgres::connect(&dsn, tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(async move { connection.await.ok() });
        client
    }

    /// Sessions that insert one row after another, each until its connection ends; each returns how
    /// many were acknowledged, and when the last was.
    pub async fn start_writers(&self, count: usize) -> Vec<JoinHandle<(u64, Option<BootNanos>)>> {
        let mut writers = Vec::new();
        for _ in 0..count {
            let client = self.connect().await;
            writers.push(tokio::spawn(async move {
                let (mut acknowledged, mut last) = (0, None);
                while client.execute("insert into load values (1)", &[]).await.is_ok() {
                    acknowledged += 1;
                    last = Some(now());
                }
                (acknowledged, last)
            }));
        }
        writers
    }
}

impl Drop for Bed {
    fn drop(&mut self) {
        if let Some(guard) = self.find_guard() {
            self.kill(guard, Signal::KILL);
        }
        if let Ok(dir) = DataDir::resolve(&self.data_dir()) {
            // Ends a server that is left; the bed goes in any case.
            let _ = pgfo_postgres::guard::fence::fence_directly(&dir, None);
        }
        release_shared_memory(self.root.path()).unwrap();
    }
}

/// One daemon's connection to the guard.
pub struct Daemon {
    pub client: GuardClient,
    pub incarnation: Incarnation,
}

impl Daemon {
    /// Starts the guard if there is none, connects, says hello.
    pub async fn start(bed: &Bed, incarnation: u64) -> (Self, GuardEvents) {
        let run_dir = bed.run_dir();
        let (client, events) = match GuardClient::connect(&run_dir).await {
            Ok(serves) => serves,
            Err(_) => spawn(&Bed::exe(), bed.guard_args(&run_dir), &run_dir, PATIENCE).await.unwrap(),
        };
        (Self::over(client, incarnation).await, events)
    }

    pub async fn over(client: GuardClient, incarnation: u64) -> Self {
        let daemon = Self { client, incarnation: Incarnation(incarnation) };
        daemon.hello().await;
        daemon
    }

    pub async fn hello(&self) {
        let hello = Request::Hello { incarnation: self.incarnation };
        assert_eq!(ask(&self.client, hello).await.unwrap(), Reply::Ok);
    }

    pub fn arm_request(&self, term: u64, deadline: BootNanos) -> Request {
        Request::Arm { term: Term(term), deadline, incarnation: self.incarnation }
    }

    pub async fn arm(&self, term: u64, deadline: BootNanos) -> Reply {
        ask(&self.client, self.arm_request(term, deadline)).await.unwrap()
    }

    pub async fn stand_down(&self) {
        let request = Request::StandDown { why: "end of test".into() };
        assert_eq!(ask(&self.client, request).await.unwrap(), Reply::Ok);
    }
}

pub async fn ask(client: &GuardClient, request: Request) -> Result<Reply, GuardError> {
    client.request(request, PATIENCE).await
}

pub async fn status(client: &GuardClient) -> Status {
    match ask(client, Request::Status).await.unwrap() {
        Reply::Status(status) => status,
        other => panic!("{other:?}"),
    }
}

/// Waits for the first notice that is wanted; others are passed over.
pub async fn expect_notice(events: &mut GuardEvents, wanted: impl Fn(&Notice) -> bool) -> Notice {
    let search = async {
        loop {
            match events.recv().await {
                Some(GuardEvent::Notice(notice)) if wanted(&notice) => return notice,
                Some(GuardEvent::Notice(_)) => {}
                other => panic!("instead of a notice: {other:?}"),
            }
        }
    };
    tokio::time::timeout(PATIENCE, search).await.expect("a notice in time")
}

fn done(command: &mut Command) {
    // A server inherits what it is started with; a pipe here would be held open by it.
    let status = command.stdout(Stdio::null()).status().unwrap();
    assert!(status.success(), "{command:?}: {status}");
}
