//! C3: finds the directories that would be lost with their container.

use anyhow::Context as _;
use pgfo_system::proc;
use rustix::fs::{Mode, OFlags, open};
use std::os::fd::AsRawFd as _;
use std::path::Path;

/// Returns the kind of storage that holds `directory`, if it ends with the container. The directory need not exist yet.
pub(super) fn temporary_storage(directory: &Path) -> anyhow::Result<Option<&'static str>> {
    let existing = directory.ancestors().find(|it| it.exists()).unwrap_or(directory);
    let id = mount_id(existing).with_context(|| format!("could not examine {}", existing.display()))?;
    let mounts = proc::mounts("self").context("could not read the list of mounts")?;
    let mount = mounts.iter().find(|mount| mount.mnt_id == id);
    Ok(mount.and_then(|mount| kind_of(&mount.root, &mount.mount_point, &mount.fs_type)))
}

/// Returns the ID of the mount that holds `path`. `statx` reports it only since Linux 5.8.
fn mount_id(path: &Path) -> anyhow::Result<i32> {
    let file = open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let details = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd()))?;
    let id = details.lines().find_map(|line| line.strip_prefix("mnt_id:"));
    Ok(id
        .context("the kernel does not name its mount; set PGFO_REQUIRE_VOLUME=false to omit this check")?
        .trim()
        .parse()?)
}

/// Classifies a mount. An engine names an anonymous volume with 64 hexadecimal digits.
fn kind_of(root: &str, point: &Path, file_system: &str) -> Option<&'static str> {
    let is_generated = |name: &str| name.len() == 64 && name.bytes().all(|it| it.is_ascii_hexdigit());
    match root.rsplit('/').collect::<Vec<_>>()[..] {
        _ if point == Path::new("/") => Some("the container's own file system"),
        _ if file_system == "tmpfs" => Some("a tmpfs"),
        ["_data", name, ..] | [name, "volumes", ..] if is_generated(name) => Some("an anonymous volume"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_storage_that_ends_with_the_container_is_temporary() {
        let id = "0123456789abcdef".repeat(4);
        let kind = |root: &str, point: &str, file_system: &str| kind_of(root, Path::new(point), file_system);
        let of_volume = |root: &str| kind(root, "/var/lib/postgresql", "ext4");
        for root in
            [format!("/var/lib/docker/volumes/{id}/_data"), format!("/cri/containers/{id}/volumes/{id}")]
        {
            assert_eq!(of_volume(&root), Some("an anonymous volume"));
        }
        for root in
            ["/var/lib/docker/volumes/pgfo_node1/_data", "/", "/srv/db", &format!("/csi/{id}/globalmount")]
        {
            assert_eq!(of_volume(root), None);
        }
        assert_eq!(kind("/", "/", "overlay"), Some("the container's own file system"));
        assert_eq!(kind("/", "/var/lib/postgresql", "tmpfs"), Some("a tmpfs"));
    }
}
