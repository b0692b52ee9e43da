//! Releases the shared memory that a killed postmaster leaves behind: a System V segment, and files in `/dev/shm`. Only the next
//! start in the same data directory removes them, so they would outlive a temporary directory until the machine reboots.

use super::error::{DemoError, Result};
use std::path::Path;
use std::process::{Command, Stdio};

/// The script that releases the memory of every data directory below `$PGFO_SANDBOX` that still has a lock file.
///
/// PostgreSQL itself finds its old segments by the inode of the data directory, so no other instance's memory is touched. Its
/// check mode does only that, and changes no data. The lock file is removed first, because it may name a zombie. The check is
/// repeated, because it fails while a dying process is still attached.
pub(super) const RELEASE: &str = r#"
find "$PGFO_SANDBOX" -maxdepth 4 -name postmaster.pid -type f 2>/dev/null | while read -r lock; do
  data=${lock%/*}
  postgres=$(sed -n '1s/ ".*//p' "$data/postmaster.opts" 2>/dev/null)
  [ -x "$postgres" ] || continue
  case $(cat "$data/PG_VERSION") in 14) mode='--boot -x0' ;; *) mode=--check ;; esac
  owner=
  [ "$(id -u)" != 0 ] || owner=$(stat -c 'setpriv --reuid=%u --regid=%g --clear-groups' "$data")
  rm -f "$lock"
  for pause in 0 0.1 0.5; do
    sleep $pause
    $owner "$postgres" $mode -D "$data" -c config_file=/dev/null -c shared_buffers=1MB </dev/null && break
  done
done
"#;

/// Releases the shared memory of the killed postmasters whose data directories are below `dir`. None of their processes may be
/// running.
pub fn release_shared_memory(dir: &Path) -> Result<()> {
    let shell = Path::new("/bin/sh");
    let mut command = Command::new(shell);
    command.args(["-c", RELEASE]).current_dir("/").env("PGFO_SANDBOX", dir);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().map(drop).map_err(DemoError::io("run", shell))
}
