//! Limits the processor time or the memory of a node with a control group, so that its overload does not reach the rest of the
//! machine. Requires root.

use super::error::{DemoError, Result};
use super::node::Node;
use super::reversible::Reversible;
use rustix::io::Errno;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

const MOUNT: &str = "/sys/fs/cgroup";
/// Moves the processes to the shell's own group, and removes the group. Processes may start and exit meanwhile.
const REMOVE: &str = r#"
own=$PGFO_PATH/..
[ -e "$own/tasks" ] || own=$own$(sed -n 's/^0:://p' /proc/self/cgroup)
for _attempt in $(seq 100); do
  for p in $(cat "$PGFO_PATH/cgroup.procs"); do echo "$p" > "$own/cgroup.procs" || :; done
  rmdir "$PGFO_PATH" && exit
  sleep 0.1
done 2>/dev/null
rmdir "$PGFO_PATH"
"#;

/// What the processes of a control group may use together.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// A percentage of one core.
    Cpu(u32),
    /// Megabytes, including the page cache. Memory that a process had before it joined the group does not count.
    Memory(u32),
}

/// A temporary control group. Dropping it releases its processes.
#[derive(Debug)]
pub struct ControlGroup {
    dir: PathBuf,
    creation: Reversible,
}

impl ControlGroup {
    /// Creates an empty group.
    pub fn new(limit: Limit) -> Result<Self> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        // The default period of the quota is 100,000 microseconds.
        let (controller, file_v1, file_v2, value) = match limit {
            Limit::Cpu(percent) => ("cpu", "cpu.cfs_quota_us", "cpu.max", u64::from(percent) * 1_000),
            Limit::Memory(megabytes) => {
                ("memory", "memory.limit_in_bytes", "memory.max", u64::from(megabytes) << 20)
            }
        };
        // In version 2, a group that has processes cannot limit its children, unless it is the root.
        let (parent, file) = own_group_v1(controller)?.map_or((MOUNT.into(), file_v2), |own| (own, file_v1));
        let dir =
            parent.join(format!("pgfo-{}-{}", std::process::id(), NUMBER.fetch_add(1, Ordering::Relaxed)));
        let create = r#"ls "${PGFO_PATH%/*}/cgroup.procs" > /dev/null; mkdir "$PGFO_PATH""#;
        let creation = Reversible::apply("create", &dir, create, REMOVE)?;
        let file = dir.join(file);
        std::fs::write(&file, value.to_string()).map_err(DemoError::io("write", &file))?;
        Ok(Self { dir, creation })
    }

    /// Moves all processes of `node` into the group, including the daemon and the guard. They stay until the result is undone.
    pub fn confine(self, node: &Node) -> Result<Reversible> {
        let file = self.dir.join("cgroup.procs");
        for process in node.processes() {
            match std::fs::write(&file, process.to_string()) {
                Err(error) if Errno::from_io_error(&error) == Some(Errno::SRCH) => {}
                moved => moved.map_err(DemoError::io("write", &file))?,
            }
        }
        Ok(self.creation)
    }
}

/// Returns this process's group, if `controller` has a hierarchy of version 1.
fn own_group_v1(controller: &str) -> Result<Option<PathBuf>> {
    let path = Path::new("/proc/self/cgroup");
    let groups = pgfo_system::limited::read_to_string(path).map_err(DemoError::io("read", path))?;
    Ok(groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        controllers
            .split(',')
            .any(|name| name == controller)
            .then(|| format!("{MOUNT}/{controller}{group}").into())
    }))
}
