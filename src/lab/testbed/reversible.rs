//! A change to the machine that must not outlive this process, such as a frozen file system. A shell makes the change, and undoes it
//! when its standard input closes, so that it is undone even if this process is killed.

use super::error::{DemoError, Result};
use super::processes;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A change that is in effect. Dropping this value undoes it.
#[derive(Debug)]
pub struct Reversible {
    shell: Option<Child>,
    doing: &'static str,
    path: PathBuf,
}

impl Reversible {
    /// Runs the script `change`, which must print nothing. Both scripts find `path` in `$PGFO_PATH`, so that the shell's command
    /// line does not make it one of a sandbox's processes.
    pub(super) fn apply(doing: &'static str, path: &Path, change: &str, undo: &str) -> Result<Self> {
        let script = format!("trap '' PIPE\n{change}\necho && read -r _ignored || :\n{undo}");
        let mut command = Command::new("/bin/sh");
        command.args(["-ec", &script]).env("PGFO_PATH", path).current_dir("/");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut shell = processes::spawn_claimed(&mut command).map_err(DemoError::io(doing, path))?;
        let is_applied = shell.stdout.as_mut().is_some_and(|ready| ready.read_exact(&mut [0]).is_ok());
        let mut change = Self { shell: Some(shell), doing, path: path.to_path_buf() };
        if !is_applied {
            change.undo()?;
        }
        Ok(change)
    }

    /// Undoes the change, unless that has been done.
    pub fn undo(&mut self) -> Result<()> {
        let Some(shell) = self.shell.take() else { return Ok(()) };
        let (pid, output) = (shell.id(), shell.wait_with_output());
        processes::release(pid);
        match output.map_err(DemoError::io(self.doing, &self.path))? {
            output if output.status.success() => Ok(()),
            output => Err(DemoError::Program {
                program: format!("the script to {} {}", self.doing, self.path.display()),
                status: output.status,
                output: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            }),
        }
    }
}

impl Drop for Reversible {
    fn drop(&mut self) {
        if let Err(error) = self.undo() {
            anstream::eprintln!("pgfo: {error}");
        }
    }
}
