//! A third-party server that runs next to a cluster, such as a proxy or a monitor.

use super::error::{DemoError, Result};
use super::processes::{self, NODE_MARK};
use super::sandbox::tail;
use super::wait::{Deadline, poll};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Returns the path of an installed program. Servers are often in a directory that is only on root's `PATH`.
pub fn find_program(name: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(["/usr/local/sbin", "/usr/sbin"].map(PathBuf::from));
    let found = directories.map(|directory| directory.join(name)).find(|program| program.is_file());
    found.ok_or_else(|| DemoError::State(format!("could not find the program {name}; install its package")))
}

/// A running server. Dropping it kills the process.
#[derive(Debug)]
pub struct Service {
    child: Child,
    log: PathBuf,
}

impl Service {
    /// Starts `command` in `dir`, a directory of the sandbox, which therefore also ends the server's children.
    pub fn start(command: &mut Command, dir: &Path) -> Result<Self> {
        let log = dir.join("output.log");
        let open =
            || File::options().create(true).append(true).open(&log).map_err(DemoError::io("open", &log));
        command.current_dir(dir).env(NODE_MARK, dir).stdin(Stdio::null()).stdout(open()?).stderr(open()?);
        let program = PathBuf::from(command.get_program());
        let child = processes::spawn_claimed(command).map_err(DemoError::io("start", &program))?;
        Ok(Self { child, log })
    }

    /// Returns the last lines of the server's output.
    pub fn output(&self) -> String {
        tail(&pgfo_system::limited::read_to_string(&self.log).unwrap_or_default()).to_owned()
    }

    /// Waits until `check` returns `Ok`. After the deadline, the error quotes the server's output.
    pub fn wait_until<T>(
        &self,
        what: &str,
        deadline: Deadline,
        check: impl FnMut() -> Result<T, String>,
    ) -> Result<T> {
        poll(deadline, check).map_err(|seen| DemoError::timed_out(what, deadline, seen, self.output()))
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // It does not matter if the server has already exited.
        let _ended = self.child.kill();
        let _reaped = self.child.wait();
        processes::release(self.child.id());
    }
}
