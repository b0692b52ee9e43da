//! The `pgfo` program that a node runs, and its running process.

use super::error::{DemoError, Result};
use super::processes;
use super::sandbox::Sandbox;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus};

/// The program that runs as the daemon, with its environment and arguments.
#[derive(Clone, Debug)]
pub(crate) struct Pgfo {
    pub(super) program: PathBuf,
    pub(super) environment: Vec<(String, String)>,
    /// The arguments of `pgfo daemon` in addition to its configuration file.
    pub(super) arguments: Vec<String>,
}

impl Pgfo {
    /// Ensures that the cluster's user can run `program`. A program below root's home directory is copied.
    pub(crate) fn prepare(
        sandbox: &Sandbox,
        program: &Path,
        environment: Vec<(String, String)>,
        arguments: Vec<String>,
    ) -> Result<Self> {
        let real = program.canonicalize().map_err(DemoError::io("find", program))?;
        if !sandbox.user().is_other() || real.ancestors().all(is_open_to_all) {
            return Ok(Self { program: real, environment, arguments });
        }
        let copy = sandbox.root().join("pgfo");
        std::fs::copy(&real, &copy).map_err(DemoError::io("copy the program to", &copy))?;
        sandbox.user().own(&copy)?;
        Ok(Self { program: copy, environment, arguments })
    }

    /// Copies the program for one member.
    pub(crate) fn copy_for(&self, sandbox: &Sandbox, member: &str) -> Result<Self> {
        let program = own_program(sandbox, member);
        install(sandbox, &self.program, &program)?;
        Ok(Self { program, ..self.clone() })
    }
}

pub(super) fn own_program(sandbox: &Sandbox, member: &str) -> PathBuf {
    sandbox.root().join(format!("pgfo-{member}"))
}

/// Replaces `target` by renaming a copy, so that running processes keep their executable.
pub(super) fn install(sandbox: &Sandbox, program: &Path, target: &Path) -> Result<()> {
    let copy = target.with_extension("new");
    std::fs::copy(program, &copy).map_err(DemoError::io("copy the program to", &copy))?;
    sandbox.user().own(&copy)?;
    std::fs::rename(&copy, target).map_err(DemoError::io("replace", target))
}

fn is_open_to_all(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o001 != 0)
}

/// A daemon that was started here.
#[derive(Debug)]
pub(crate) struct RunningDaemon {
    pub(super) child: Child,
}

impl RunningDaemon {
    pub(super) fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        let path = PathBuf::from(format!("/proc/{}", self.child.id()));
        self.child.try_wait().map_err(DemoError::io("wait for", &path))
    }
}

impl Drop for RunningDaemon {
    fn drop(&mut self) {
        // It does not matter if the daemon has already exited.
        let _ended = self.child.kill();
        let _reaped = self.child.wait();
        processes::release(self.child.id());
    }
}
