//! Containers of plain namespaces that run `pgfo supervise`, and a client that remembers every acknowledged commit.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const CONTAINER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/hosts/container");
const CONFIG: &str = "/var/lib/postgresql/pgfo/pgfo.toml";
const PATH: &str = "/mnt:/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const WITHIN: Duration = Duration::from_secs(150);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct Containers {
    /// The process that keeps the network namespace of the bridge.
    network: Child,
    running: BTreeMap<String, Child>,
    /// What the name server says.
    names: BTreeMap<String, u8>,
    /// The variables of the containers that start from now on.
    pub(crate) variables: BTreeMap<&'static str, String>,
    dir: tempfile::TempDir,
}

impl Containers {
    pub(crate) fn new(members: &str, witnesses: &str) -> Self {
        let dir = tempfile::Builder::new().prefix("pgfo-containers-").tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        fs::copy(env!("CARGO_BIN_EXE_pgfo"), dir.path().join("pgfo")).unwrap();
        fs::create_dir(dir.path().join("scripts")).unwrap();
        fs::write(dir.path().join("scripts/1.sql"), "CREATE TABLE acknowledged (id int PRIMARY KEY);")
            .unwrap();
        fs::write(dir.path().join("secret"), "correct horse battery staple\r\n").unwrap();
        let bridge = "ip link add br0 address 02:00:00:00:00:fe type bridge && ip address add 10.0.0.254/24 dev br0 \
                      && ip link set br0 up && echo && read -r _";
        let mut network = Command::new("unshare");
        let network =
            network.args(["--net", "sh", "-c", bridge]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut network = network.spawn().unwrap();
        assert_eq!(BufReader::new(network.stdout.take().unwrap()).read_line(&mut String::new()).unwrap(), 1);
        let variables = [
            ("PGFO_MEMBERS", members),
            ("PGFO_WITNESSES", witnesses),
            ("PGFO_SECRET_FILE", "/mnt/secret"),
            ("PGFO_INIT_SCRIPTS", "/mnt/scripts"),
            ("PGFO_STOP_TIMEOUT", "60s"),
            ("POSTGRES_USER", "app"),
            ("POSTGRES_PASSWORD", "it's a password"),
            ("POSTGRES_INITDB_ARGS", "--no-sync --auth-local=scram-sha-256"),
            ("PGPASSFILE", "/var/lib/postgresql/pgfo/pgpass"),
            ("PATH", PATH),
        ];
        let variables = variables.map(|(name, value)| (name, value.to_owned())).into();
        Self { network, running: BTreeMap::new(), names: BTreeMap::new(), variables, dir }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns a command that runs on the bridge's host.
    fn outside(&self, program: &str) -> Command {
        outside(self.network.id(), program)
    }

    /// Lets the name server answer with 10.0.0.`address`.
    pub(crate) fn publish(&mut self, name: &str, address: u8) {
        self.names.insert(name.to_owned(), address);
        let lines = self.names.iter().map(|(name, address)| format!("10.0.0.{address:<3} {name}\n"));
        // The file is mounted, and a reader must never find it empty.
        let mut file =
            File::options().create(true).truncate(false).write(true).open(self.path("hosts")).unwrap();
        file.write_all(lines.collect::<String>().as_bytes()).unwrap();
    }

    /// Starts the member `name` with its own volume, and publishes its address.
    pub(crate) fn start(&mut self, name: &str, address: u8) {
        self.publish(name, address);
        self.launch(name, name, address, &["pgfo", "supervise"]);
    }

    pub(crate) fn launch(&mut self, name: &str, volume: &str, address: u8, command: &[&str]) {
        fs::create_dir_all(self.path(volume)).unwrap();
        fs::set_permissions(self.path(volume), fs::Permissions::from_mode(0o1777)).unwrap();
        let log = File::options().create(true).append(true).open(self.path(&format!("{name}.log"))).unwrap();
        log.set_len(0).unwrap();
        let mut container = self.outside(CONTAINER);
        container.arg(self.dir.path()).args([name, volume, &format!("10.0.0.{address}")]).args(command);
        container
            .env_clear()
            .envs(&self.variables)
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        assert!(
            self.running.insert(name.to_owned(), container.spawn().unwrap()).is_none(),
            "{name} is running"
        );
    }

    fn first_process(&self, name: &str) -> Pid {
        let parent = self.running[name].id();
        self.until(&format!("the first process of {name}"), || {
            let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap();
            children.trim().parse().ok().and_then(Pid::from_raw).ok_or(children)
        })
    }

    pub(crate) fn signal(&self, name: &str, signal: Signal) {
        kill_process(self.first_process(name), signal).unwrap();
    }

    /// Waits for the end of a container, and returns its exit code.
    pub(crate) fn wait(&mut self, name: &str) -> Option<i32> {
        let mut container = self.running.remove(name).unwrap();
        self.until(&format!("the end of {name}"), || {
            container.try_wait().unwrap().ok_or_else(|| self.log(name))
        })
        .code()
    }

    pub(crate) fn stop(&mut self, name: &str) {
        self.signal(name, Signal::TERM);
        assert_eq!(self.wait(name), Some(0), "{}", self.log(name));
    }

    pub(crate) fn kill(&mut self, name: &str) {
        self.signal(name, Signal::KILL);
        self.wait(name);
    }

    pub(crate) fn log(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.path(&format!("{name}.log"))).unwrap()).into_owned()
    }

    pub(crate) fn await_log(&self, name: &str, words: &str) {
        self.until(&format!("{name} to log {words:?}"), || {
            self.log(name).contains(words).then_some(()).ok_or_else(String::new)
        });
    }

    /// Runs a shell script in a container, as its user.
    pub(crate) fn exec(&self, name: &str, script: &str) -> Output {
        let mut command = Command::new("nsenter");
        command.args(["--all", "--target", &self.first_process(name).to_string()]);
        command.args([
            "setpriv",
            "--reuid=postgres",
            "--regid=postgres",
            "--clear-groups",
            "sh",
            "-ec",
            script,
        ]);
        command.env_clear().envs(&self.variables).env("CONFIG", CONFIG).output().unwrap()
    }

    pub(crate) fn json(&self, name: &str, arguments: &str) -> Value {
        serde_json::from_slice(&self.exec(name, &format!("pgfo {arguments} --json -c $CONFIG")).stdout)
            .unwrap_or_default()
    }

    /// Returns the answer of the readiness probe at 10.0.0.`address`.
    pub(crate) fn redundancy(&self, address: u8) -> Result<(), String> {
        let url = format!("http://10.0.0.{address}:8008/redundancy");
        let answer = self
            .outside("curl")
            .args(["--fail-with-body", "-sSm3", "--noproxy", "*", &url])
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&[answer.stdout, answer.stderr].concat()).into_owned();
        if answer.status.success() { Ok(()) } else { Err(said) }
    }

    /// Waits until these members are ready and healthy, and returns the primary and its term.
    pub(crate) fn await_ready(&self, names: &[&str]) -> (String, u64) {
        self.until("all members to be ready", || {
            names.iter().try_for_each(|name| {
                self.redundancy(self.names[*name]).map_err(|why| format!("{name}: {why}"))
            })?;
            let status = self.json(names[0], "status");
            match (status["primary"].as_str(), status["term"].as_u64()) {
                (Some(primary), Some(term))
                    if status["health"] == "healthy" && status["voters"] == names.len() =>
                {
                    Ok((primary.to_owned(), term))
                }
                _ => Err(status["complaints"].to_string()),
            }
        })
    }

    pub(crate) fn until<T>(&self, what: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
        let end = Instant::now() + WITHIN;
        loop {
            match check() {
                Ok(found) => return found,
                Err(seen) => assert!(Instant::now() < end, "timed out waiting for {what}: {seen}"),
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Starts a client that writes to the primary among the members that the name server knows.
    pub(crate) fn client(&self) -> Client {
        let (network, hosts) = (self.network.id(), self.path("hosts"));
        let (acknowledged, ends) = (Arc::<Mutex<BTreeSet<u32>>>::default(), Arc::<AtomicBool>::default());
        let (noted, is_ended, file) = (Arc::clone(&acknowledged), Arc::clone(&ends), hosts.clone());
        let writer = std::thread::spawn(move || {
            for id in (0..).take_while(|_| !is_ended.load(Ordering::Relaxed)) {
                let output = psql(network, &file, &format!("INSERT INTO acknowledged VALUES ({id})"));
                // A warning means that the wait for a standby was cancelled.
                if output.status.success() && output.stderr.is_empty() {
                    noted.lock().unwrap().insert(id);
                }
                std::thread::sleep(POLL_INTERVAL);
            }
        });
        Client { network, hosts, acknowledged, ends, writer: Some(writer) }
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        for container in self.running.values_mut().chain([&mut self.network]) {
            container.kill().and_then(|()| container.wait()).unwrap();
        }
        for name in self.names.keys().filter(|_| std::thread::panicking()) {
            let log = fs::read(self.path(&format!("{name}.log"))).unwrap_or_default();
            eprintln!("--- {name}\n{}", String::from_utf8_lossy(&log[log.len().saturating_sub(12_000)..]));
        }
    }
}

fn outside(network: u32, program: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/proc/{network}/ns/net")).arg(program);
    command
}

fn psql(network: u32, hosts: &Path, sql: &str) -> Output {
    let hosts = fs::read_to_string(hosts).unwrap();
    let addresses: Vec<&str> = hosts.lines().filter_map(|line| line.split(' ').next()).collect();
    let server =
        format!("host={} user=app connect_timeout=2 target_session_attrs=read-write", addresses.join(","));
    let mut psql = outside(network, "timeout");
    psql.args(["20", "psql", "-XAtq", &server, "-c", sql])
        .env("PATH", PATH)
        .env("PGPASSWORD", "it's a password");
    psql.output().unwrap()
}

pub(crate) struct Client {
    network: u32,
    hosts: PathBuf,
    acknowledged: Arc<Mutex<BTreeSet<u32>>>,
    ends: Arc<AtomicBool>,
    writer: Option<JoinHandle<()>>,
}

impl Client {
    /// Waits for a new commit, and checks that the primary has every acknowledged one.
    pub(crate) fn check(&self, containers: &Containers) {
        let count = || self.acknowledged.lock().unwrap().len();
        let before = count();
        containers.until("a commit", || (count() > before + 1).then_some(()).ok_or_else(String::new));
        let acknowledged = self.acknowledged.lock().unwrap().clone();
        let stored: BTreeSet<u32> = containers.until("the rows", || {
            let output = psql(self.network, &self.hosts, "TABLE acknowledged");
            let rows =
                String::from_utf8_lossy(&output.stdout).lines().map(|id| id.parse().unwrap()).collect();
            if output.status.success() { Ok(rows) } else { Err(format!("{output:?}")) }
        });
        assert!(acknowledged.is_subset(&stored), "lost: {:?}", acknowledged.difference(&stored));
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        self.writer.take().map(JoinHandle::join).transpose().unwrap();
    }
}
