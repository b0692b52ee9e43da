//! C3: finds the directories that would be lost with their container.

use anyhow::Context as _;
use rustix::fs::{Mode, OFlags, open};
use std::os::fd::AsRawFd as _;
use std::path::Path;

/// Returns the kind of storage that holds `directory`, if it ends with the container. The directory need not exist yet.
pub(super) fn temporary_storage(directory: &Path) -> anyhow::Result<Option<&'static str>> {
    let existing = directory.ancestors().find(|it| it.exists()).unwrap_or(directory);
    let id = mount_id(existing).with_context(|| format!("could not examine {}", existing.display()))?;
    let mounts = std::fs::read("/proc/self/mountinfo").context("could not read the list of mounts")?;
    let (mounts, start) = (String::from_utf8_lossy(&mounts), format!("{id} "));
    Ok(mounts.lines().find(|line| line.starts_with(&start)).and_then(kind_of))
}

/// Returns the ID of the mount that holds `path`. `statx` reports it only since Linux 5.8.
fn mount_id(path: &Path) -> anyhow::Result<u64> {
    let file = open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let details = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd()))?;
    let id = details.lines().find_map(|line| line.strip_prefix("mnt_id:"));
    Ok(id
        .context("the kernel does not name its mount; set PGFO_REQUIRE_VOLUME=false to omit this check")?
        .trim()
        .parse()?)
}

/// Classifies a line of `mountinfo`. An engine names an anonymous volume with 64 hexadecimal digits.
fn kind_of(line: &str) -> Option<&'static str> {
    let (mount, source) = line.split_once(" - ")?;
    let mut fields = mount.split(' ').skip(3);
    let (root, point) = (fields.next()?, fields.next()?);
    let is_generated = |name: &str| name.len() == 64 && name.bytes().all(|it| it.is_ascii_hexdigit());
    match root.rsplit('/').collect::<Vec<_>>()[..] {
        _ if point == "/" => Some("the container's own file system"),
        _ if source.starts_with("tmpfs ") => Some("a tmpfs"),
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
        let kind = |root: &str, point: &str, kind: &str| {
            kind_of(&format!("70 60 8:1 {root} {point} rw,relatime master:1 - {kind} /dev/sda1 rw"))
        };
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
