//! A sandbox is a temporary directory, a block of ports, and every process below that directory. When the sandbox is dropped,
//! or its process ends in any way, the processes are killed, and their shared memory and the directory are removed. The
//! sandbox knows nothing about primaries and standbys.

use super::error::{DemoError, Result};
use super::locks::PortBlock;
use super::postgres_bin::PostgresBin;
use super::processes;
use super::shared_memory::{RELEASE, release_shared_memory};
use super::user::RunAs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};

/// The path of a Unix socket has at most 107 bytes, and must have room for `/<node>/run/.s.PGSQL.<port>.lock`.
const ROOT_BYTES_MAX: usize = 60;
/// How much of a failed program's output an error quotes.
const OUTPUT_BYTES_MAX: usize = 2_000;
/// If this file exists in the root, the directory is not removed.
const KEEP: &str = "keep";

/// The script that cleans up if this process exits without doing so. It reads from a pipe that only this process holds open.
/// The root is passed in the environment, so that the script's own command line does not name it.
const JANITOR: &str = r#"
read -r _ignored
{
  find /proc/[0-9]*/cwd -maxdepth 0 -lname "$PGFO_SANDBOX/*"
  grep -lsaF "$PGFO_SANDBOX/" /proc/[0-9]*/cmdline
  grep -lsaF "PGFO_DEMO_NODE=$PGFO_SANDBOX/" /proc/[0-9]*/environ
} 2>/dev/null | cut -d/ -f3 | sort -u | while read -r p; do kill -9 "$p" 2>/dev/null; done
ip netns list 2>/dev/null | cut -d' ' -f1 | grep "^${PGFO_SANDBOX##*/}-" | while read -r n; do ip netns del "$n"; done
"#;

/// The options for creating a sandbox.
#[derive(Clone, Debug, Default)]
pub struct SandboxOptions {
    /// Keep the directory afterwards. The processes are still killed.
    pub keep: bool,
    /// The directory of PostgreSQL's programs. If it is not given, it is searched for.
    pub postgres_bin: Option<PathBuf>,
    /// The user to run as when the current user is root. The default is `postgres`.
    pub user: Option<String>,
}

/// A temporary directory with the ports and processes that belong to it.
#[derive(Debug)]
pub struct Sandbox {
    root: PathBuf,
    postgres: PostgresBin,
    user: RunAs,
    ports: Mutex<PortBlock>,
    janitor: Option<Child>,
}

/// The roots of all sandboxes of this process. The signal handler uses this list to clean up.
static ROOTS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

impl Sandbox {
    /// Creates an empty sandbox in the temporary directory.
    ///
    /// # Errors
    /// Returns an error if PostgreSQL, a free block of ports or the user to run as is missing, or if the path of the temporary
    /// directory is too long for a socket.
    pub fn new(options: &SandboxOptions) -> Result<Self> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let postgres = PostgresBin::find(options.postgres_bin.as_deref())?;
        let user = RunAs::resolve(options.user.as_deref())?;
        processes::adopt_orphans()?;
        let ports = Mutex::new(PortBlock::take()?);
        let temp = std::env::temp_dir();
        let temp = temp.canonicalize().map_err(DemoError::io("resolve", &temp))?;
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let root = temp.join(format!("pgfo-{}-{number}", std::process::id()));
        let bytes = root.as_os_str().len();
        if bytes > ROOT_BYTES_MAX {
            return Err(DemoError::PathTooLong { path: root, bytes, bytes_max: ROOT_BYTES_MAX });
        }
        std::fs::create_dir(&root).map_err(DemoError::io("create", &root))?;
        roots().push(root.clone());
        let mut sandbox = Self { root, postgres, user, ports, janitor: None };
        // From here on a failure drops the sandbox, which removes the directory.
        sandbox.janitor = Some(sandbox.spawn_janitor()?);
        sandbox.own_private(&sandbox.root)?;
        if options.keep {
            sandbox.keep()?;
        }
        Ok(sandbox)
    }

    /// Keeps the directory when the sandbox ends. The processes are still killed.
    pub fn keep(&self) -> Result<()> {
        self.write(&self.root.join(KEEP), "")
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn postgres(&self) -> &PostgresBin {
        &self.postgres
    }

    /// Returns the user that the cluster's processes run as.
    pub fn user(&self) -> &RunAs {
        &self.user
    }

    /// Returns a free loopback port that is reserved for the caller.
    pub fn port(&self) -> Result<u16> {
        self.ports.lock().unwrap_or_else(PoisonError::into_inner).next()
    }

    /// Creates a directory below the root that only the cluster's user can read.
    pub fn directory(&self, relative: &str) -> Result<PathBuf> {
        let path = self.root.join(relative);
        std::fs::create_dir_all(&path).map_err(DemoError::io("create", &path))?;
        self.own_private(&path)?;
        Ok(path)
    }

    /// Writes a file below the root that only the cluster's user can read.
    pub fn write(&self, path: &Path, text: &str) -> Result<()> {
        std::fs::write(path, text).map_err(DemoError::io("write", path))?;
        let private = std::fs::Permissions::from_mode(0o600);
        std::fs::set_permissions(path, private).map_err(DemoError::io("set the mode of", path))?;
        self.user.own(path)
    }

    /// Returns a command that runs `program` as the cluster's user, in the sandbox's directory and in the network
    /// `namespace` if one is given. PostgreSQL's environment variables are removed.
    pub(super) fn command(&self, namespace: Option<&Path>, program: &Path) -> Command {
        self.command_on(Vec::new(), namespace, program)
    }

    /// Like [`Self::command`], on the host that these options of `nsenter` name.
    pub(super) fn command_on(
        &self,
        mut host: Vec<String>,
        namespace: Option<&Path>,
        program: &Path,
    ) -> Command {
        host.extend(namespace.map(|namespace| format!("--net={}", namespace.display())));
        let mut command = match host.is_empty() {
            false => self.user.command_in(&host, program),
            true => {
                let mut command = Command::new(program);
                self.user.apply(&mut command);
                command
            }
        };
        let foreign =
            std::env::vars_os().map(|(name, _)| name).filter(|n| n.to_string_lossy().starts_with("PG"));
        for name in foreign.filter(|name| !name.to_string_lossy().starts_with("PGFO_")) {
            command.env_remove(name);
        }
        command.current_dir(&self.root).stdin(Stdio::null());
        command
    }

    /// Runs one of PostgreSQL's programs to completion, as the cluster's user and in `namespace` if one is given. If the
    /// program fails, the error quotes the end of its output.
    pub fn run(
        &self,
        namespace: Option<&Path>,
        program: &str,
        adjust: impl FnOnce(&mut Command),
    ) -> Result<String> {
        let path = self.postgres.program(program);
        let mut command = self.command(namespace, &path);
        adjust(&mut command);
        run_to_end(program, &path, &mut command)
    }

    fn own_private(&self, path: &Path) -> Result<()> {
        let private = std::fs::Permissions::from_mode(0o700);
        std::fs::set_permissions(path, private).map_err(DemoError::io("set the mode of", path))?;
        self.user.own(path)
    }

    fn spawn_janitor(&self) -> Result<Child> {
        let shell = Path::new("/bin/sh");
        let mut command = Command::new(shell);
        let script = format!(r#"{JANITOR}{RELEASE}[ -e "$PGFO_SANDBOX/{KEEP}" ] || rm -rf "$PGFO_SANDBOX""#);
        command.args(["-c", &script]).current_dir("/");
        command.env("PGFO_SANDBOX", &self.root);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        processes::spawn_claimed(&mut command).map_err(DemoError::io("run", shell))
    }
}

/// Runs `command` to completion and returns its standard output.
pub(crate) fn run_to_end(name: &str, path: &Path, command: &mut Command) -> Result<String> {
    let output = command.output().map_err(DemoError::io("run", path))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(text);
    }
    let all = text + &String::from_utf8_lossy(&output.stderr);
    Err(DemoError::Program { program: name.to_owned(), status: output.status, output: tail(&all).to_owned() })
}

/// Returns the last part of `text`, starting at the beginning of a line.
pub(crate) fn tail(text: &str) -> &str {
    let text = text.trim_end();
    let from = text.len().saturating_sub(OUTPUT_BYTES_MAX);
    match (from..text.len()).find(|at| *at == 0 || text.as_bytes()[at - 1] == b'\n') {
        Some(at) => &text[at..],
        None => text,
    }
}

fn roots() -> std::sync::MutexGuard<'static, Vec<PathBuf>> {
    ROOTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Kills the processes of `root` and removes the directory. Failures are printed, because there is no caller to return them to.
fn clean_up(root: &Path) {
    if let Err(error) = processes::kill_below(root).and_then(|()| release_shared_memory(root)) {
        anstream::eprintln!("pgfo: {error}");
    }
    if !root.join(KEEP).exists()
        && let Err(error) = std::fs::remove_dir_all(root)
    {
        anstream::eprintln!("pgfo: could not remove {}: {error}", root.display());
    }
}

/// Kills and removes every sandbox of this process immediately, before the process exits on a signal.
pub(crate) fn clean_up_all() {
    for root in roots().drain(..) {
        clean_up(&root);
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        roots().retain(|root| *root != self.root);
        clean_up(&self.root);
        if let Some(mut janitor) = self.janitor.take() {
            // The janitor exits when its pipe is closed. `wait` closes the pipe and then waits.
            let _ended = janitor.wait();
            processes::release(janitor.id());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::tail;

    #[test]
    fn a_tail_starts_at_a_line() {
        let text = format!("first {}\nlast\n", "x".repeat(3_000));
        assert_eq!(tail(&text), "last");
        assert_eq!(tail("short\n"), "short");
    }
}
