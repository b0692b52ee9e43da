//! Shares expensive files between the test processes of one `scripts/test` run.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Returns a directory that `make` has filled, in this process or in another. Returns `None` outside `scripts/test`.
pub(crate) fn made_once(name: &str, make: impl FnOnce(&Path)) -> Option<PathBuf> {
    let dir = Path::new(&std::env::var_os("PGFO_CLUSTER_TEMPLATES")?).join(name);
    std::fs::create_dir_all(&dir).unwrap();
    let lock = std::fs::File::create(dir.join("lock")).unwrap();
    lock.lock().unwrap();
    if !dir.join("made").exists() {
        // The user that runs PostgreSQL writes here too.
        std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o777)).unwrap();
        make(&dir);
        std::fs::write(dir.join("made"), "").unwrap();
    }
    Some(dir)
}

/// Creates the data directory `data` with `initdb`. The first one of each process is a copy, so that the data directories of
/// one test still have different system identifiers.
#[allow(dead_code, reason = "the tests on hosts run no initdb themselves")]
pub(crate) fn data_directory(name: &str, data: &Path, initdb: impl Fn(&Path)) {
    static COPIED: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);
    let is_first = !COPIED.swap(true, std::sync::atomic::Ordering::Relaxed);
    let Some(dir) = is_first.then(|| made_once(name, |dir| initdb(&dir.join("data")))).flatten() else {
        return initdb(data);
    };
    assert!(
        std::process::Command::new("cp")
            .arg("-aT")
            .arg(dir.join("data"))
            .arg(data)
            .status()
            .unwrap()
            .success()
    );
}
