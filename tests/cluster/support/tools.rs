//! Finds the third-party programs that `make setup` installs.

use std::path::PathBuf;

/// Returns the directory into which `make setup` installs what Debian does not package.
pub(crate) fn cache() -> PathBuf {
    if rustix::process::geteuid().is_root() {
        return PathBuf::from("/var/cache/pgfo");
    }
    let home = || std::env::home_dir().unwrap().join(".cache");
    std::env::var_os("XDG_CACHE_HOME").map_or_else(home, PathBuf::from).join("pgfo")
}

/// Returns a program from a Debian package, such as `prometheus`, `promtool`, `chromium` or `eslint`.
pub(crate) fn program(name: &str) -> PathBuf {
    pgfo_lab::testbed::find_program(name).unwrap_or_else(|_| panic!("{name} is missing: run `make setup`"))
}

/// Returns `check_patroni`. The cluster's user may be unable to run it, because it uses the current user's Python.
pub(crate) fn check_patroni() -> PathBuf {
    let path = cache().join("check_patroni/bin/check_patroni");
    assert!(path.exists(), "{} is missing: run `make setup`", path.display());
    path
}
