//! Lets root run a command as the owner of the data directory, as the daemon does. That user can read fewer files and has its
//! own passwords.

use anyhow::Context as _;
use pgfo_system::os::as_user;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

/// Returns a command that runs this program as the owner of a data directory, and that owner's uid. Returns `None` if no change
/// of user is needed or the directory does not exist.
pub(crate) fn this_program(data_dir: &Path) -> anyhow::Result<Option<(Command, u32)>> {
    let data = match pgfo_system::links::real_path(data_dir) {
        Err(why) if why.kind() == ErrorKind::PermissionDenied && rustix::process::geteuid().is_root() => {
            return Err(why.into());
        }
        real => real.and_then(std::fs::metadata).ok(),
    };
    let Some(data) = data.filter(|data| rustix::process::geteuid().is_root() && data.uid() != 0) else {
        return Ok(None);
    };
    let program = std::env::current_exe().context("could not determine the path of this program")?;
    Ok(Some((as_user(data.uid(), data.gid(), &program), data.uid())))
}

/// Replaces this process with the same command as the owner of the data directory, if it is root's. The command then follows that
/// owner's links with that owner's rights.
pub(crate) fn continue_as_owner<'a>(
    data_dir: &Path,
    config: &Path,
    name: &str,
    arguments: impl IntoIterator<Item = &'a str>,
) -> anyhow::Result<()> {
    let Some((mut command, _)) = this_program(data_dir)? else { return Ok(()) };
    command.arg(name).args(arguments).arg("--config").arg(std::path::absolute(config)?).current_dir("/");
    Err(command.exec()).context("could not run this command as the owner of the data directory with setpriv")
}
