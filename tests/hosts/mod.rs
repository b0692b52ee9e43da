//! Hosts with systemd, PostgreSQL and pgfo's package, in namespaces of this machine: see `world`.

mod layout;

pub(crate) use layout::Layout;

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Output, Stdio};
use std::time::{Duration, Instant};

const WORLD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/hosts/world");
/// The directory on every host to which the package is copied.
const HOME: &str = "/root";
/// The timeout of one command on a host, in seconds.
const COMMAND_MAX: &str = "240";

fn address(host: &str) -> String {
    format!("10.0.0.{}", host.strip_prefix("node").unwrap_or(if host == "app" { "20" } else { "9" }))
}

pub(crate) struct Hosts {
    world: Child,
    commands: Option<ChildStdin>,
    answers: BufReader<ChildStdout>,
    hosts: Vec<(String, String)>,
    layouts: Vec<(String, Layout)>,
    _dir: tempfile::TempDir,
    _slot: File,
}

impl Hosts {
    /// Boots hosts with `package` in root's home directory. `node1` has the address 10.0.0.1, and so on, and has PostgreSQL as
    /// `apt` installs it. `witness1` has the address 10.0.0.9, `app` has 10.0.0.20, and neither has a PostgreSQL cluster.
    pub(crate) fn boot(names: &[&str], package: &Path) -> Self {
        let hosts: Vec<_> = names.iter().map(|name| (*name, Layout::Debian, package)).collect();
        Self::boot_layouts(&hosts)
    }

    /// Boots hosts like [`Self::boot`], each with its own layout and package.
    pub(crate) fn boot_layouts(wanted: &[(&str, Layout, &Path)]) -> Self {
        let slot = pgfo_lab::testbed::take_slot(crate::slots::clusters_max()).unwrap();
        let dir = tempfile::Builder::new().prefix("pgfo-hosts-").tempdir().unwrap();
        let mut world =
            Command::new(WORLD).arg(dir.path()).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let answers = BufReader::new(world.stdout.take().unwrap());
        let commands = world.stdin.take();
        let layouts = wanted.iter().map(|(host, layout, _)| ((*host).to_owned(), *layout)).collect();
        let mut hosts = Self { world, commands, answers, hosts: Vec::new(), layouts, _dir: dir, _slot: slot };
        for (host, ..) in wanted {
            hosts.boot_one(host);
        }
        for (host, layout, package) in wanted {
            hosts.copy(package, host, &format!("{HOME}/{}", package.file_name().unwrap().display()));
            match (layout, host.starts_with("node")) {
                (Layout::Debian, true) => _ = hosts.run(host, "pg_createcluster --start 15 main"),
                (Layout::Debian, false) => {}
                (Layout::Rpm, true) => hosts.run_file(host, "rpm-layout", "server"),
                (Layout::Rpm, false) => hosts.run_file(host, "rpm-layout", ""),
            }
        }
        hosts
    }

    pub(crate) fn layout(&self, host: &str) -> Layout {
        self.layouts.iter().find(|(name, _)| name == host).unwrap().1
    }

    /// Runs the script `name` of this directory on the host.
    pub(crate) fn run_file(&self, host: &str, name: &str, arguments: &str) {
        self.copy(&Path::new(WORLD).with_file_name(name), host, &format!("/tmp/{name}"));
        self.run(host, &format!("bash /tmp/{name} {arguments}"));
    }

    /// Boots a host. A host that was killed keeps only its disk.
    pub(crate) fn boot_one(&mut self, host: &str) {
        let process = self.send_command(&format!("boot {host} {}", address(host)));
        self.hosts.retain(|(name, _)| name != host);
        self.hosts.push((host.to_owned(), process));
        // The command fails at once until systemd listens, and the boot empties /tmp after that.
        self.run(
            host,
            "until systemctl is-system-running --wait | grep -Eqx 'running|degraded'; do sleep 0.05; done",
        );
    }

    pub(crate) fn kill(&mut self, host: &str) {
        self.send_command(&format!("kill {host}"));
    }

    /// Kills a host, and boots it with a new disk.
    pub(crate) fn replace(&mut self, host: &str) {
        self.send_command(&format!("wipe {host}"));
        self.boot_one(host);
    }

    /// Returns the name, the address and the process ID of the systemd of each host.
    pub(crate) fn processes(&self) -> impl Iterator<Item = (&str, String, &str)> {
        self.hosts.iter().map(|(host, process)| (host.as_str(), address(host), process.as_str()))
    }

    pub(crate) fn cut(&mut self, host: &str) {
        self.send_command(&format!("cut {host}"));
    }

    pub(crate) fn join(&mut self, host: &str) {
        self.send_command(&format!("join {host}"));
    }

    fn send_command(&mut self, command: &str) -> String {
        writeln!(self.commands.as_mut().unwrap(), "{command}").unwrap();
        let mut answer = String::new();
        self.answers.read_line(&mut answer).unwrap();
        assert!(!answer.is_empty(), "the hosts ended at `{command}`; why is said above");
        answer.trim().to_owned()
    }

    /// Runs a script in a root shell on the host.
    pub(crate) fn try_run(&self, host: &str, script: &str) -> Output {
        let (_, process) = self.hosts.iter().find(|(name, _)| name == host).unwrap();
        Command::new("nsenter")
            .args(["--all", "--target", process, "--", "timeout", "--kill-after=5", COMMAND_MAX])
            .args(["env", "-i", "HOME=/root", "LANG=C.UTF-8", "DEBIAN_FRONTEND=noninteractive"])
            .args(["PATH=/usr/sbin:/usr/bin:/sbin:/bin", "bash", "-ec"])
            .arg(format!("cd {HOME}\n{script}"))
            .stdin(Stdio::null())
            .output()
            .unwrap()
    }

    /// Runs a script that must succeed, and returns its output.
    pub(crate) fn run(&self, host: &str, script: &str) -> String {
        let output = self.try_run(host, script);
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(
            output.status.success(),
            "{host}: {script}\n{}\n{out}{err}{}",
            output.status,
            // A command may have failed because of another host.
            self.hosts.iter().map(|(name, _)| self.journal(name)).collect::<String>()
        );
        out.trim().to_owned()
    }

    /// Runs a script that must succeed on several hosts at once.
    pub(crate) fn run_on_each(&self, hosts: &[&str], script: &str) {
        std::thread::scope(|scope| {
            for host in hosts {
                scope.spawn(move || self.run(host, script));
            }
        });
    }

    /// Returns the command that runs `psql` as the superuser. Only Debian's `psql` finds the port by itself.
    pub(crate) fn psql(&self, host: &str) -> String {
        let port = match self.layout(host) {
            Layout::Debian => String::new(),
            Layout::Rpm => format!(" -p \"$(sed -n 4p {}/postmaster.pid)\"", Layout::Rpm.data_directory()),
        };
        format!("runuser -u postgres -- timeout 5 psql{port}")
    }

    pub(crate) fn sql(&self, host: &str, sql: &str) -> Option<String> {
        let script = format!("{} -XAtq -v ON_ERROR_STOP=1 -c \"{sql}\"", self.psql(host));
        let output = self.try_run(host, &script);
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap().trim().to_owned())
    }

    /// Waits until a script succeeds on a host. On a timeout, the panic message includes the last output.
    pub(crate) fn await_run(&self, host: &str, what: &str, script: &str, within: Duration) {
        let begun = Instant::now();
        loop {
            let tried = Instant::now();
            let output = self.try_run(host, script);
            if output.status.success() {
                println!("{host}: {what} after {:.1} s", begun.elapsed().as_secs_f32());
                return;
            }
            let said = [output.stdout, output.stderr].concat();
            let said = String::from_utf8_lossy(&said);
            assert!(
                begun.elapsed() < within,
                "{host}: not {what} within {within:?}:\n{said}{}",
                self.journal(host)
            );
            // Each attempt starts several processes, which must leave the processor to the hosts.
            std::thread::sleep(
                (tried.elapsed() * 3).clamp(Duration::from_millis(200), Duration::from_millis(800)),
            );
        }
    }

    /// Each attempt of a wait logs a session, and those lines would displace all others.
    fn journal(&self, host: &str) -> String {
        let output =
            self.try_run(host, "journalctl --no-pager -b | grep -v pam_unix | tail -n 60; pgfo status");
        format!("\n{host}'s journal:\n{}", String::from_utf8_lossy(&output.stdout))
    }

    /// Copies a file of this machine to a host.
    pub(crate) fn copy(&self, from: &Path, host: &str, to: &str) {
        let (_, process) = self.hosts.iter().find(|(name, _)| name == host).unwrap();
        let status = Command::new("nsenter")
            .args(["--all", "--target", process, "--", "dd", "status=none", &format!("of={to}")])
            .stdin(File::open(from).unwrap())
            .status();
        assert!(status.unwrap().success());
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        // The hosts shut down when the standard input of `world` is closed.
        self.commands.take();
        self.world.wait().ok();
    }
}

/// Builds the Debian package from the program under test, as version `version` if given.
pub(crate) fn package(dir: &Path, version: Option<&str>) -> PathBuf {
    Layout::Debian.package(dir, version)
}
