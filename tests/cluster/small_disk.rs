//! A small file system that a test can fill.

use pgfo_lab::testbed::Sandbox;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A separate file system for a directory, unmounted when dropped.
pub(crate) struct SmallDisk<'a>(&'a Path);

impl<'a> SmallDisk<'a> {
    pub(crate) fn mount(sandbox: &Sandbox, path: &'a Path, size: &str) -> Self {
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={size},mode=0700"), "tmpfs"]).arg(path);
        assert!(mount.status().unwrap().success(), "this test mounts a tmpfs: run it as root");
        sandbox.user().own(path).unwrap();
        Self(path)
    }

    /// Takes all free space, and returns the file that holds it.
    pub(crate) fn fill(&self) -> PathBuf {
        let filler = self.0.join("filler");
        let full =
            std::io::copy(&mut std::io::repeat(7), &mut std::fs::File::create(&filler).unwrap()).unwrap_err();
        assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
        filler
    }
}

impl Drop for SmallDisk<'_> {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg("--lazy").arg(self.0).status();
        assert!(std::thread::panicking() || unmounted.is_ok_and(|s| s.success()));
    }
}
