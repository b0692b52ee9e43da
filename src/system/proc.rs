//! Reads the kernel's files in `/proc`. Where a function takes a `process`, that is a PID or `self`.
//!
//! `procfs_core` parses the files, but this module reads them. The readers of `procfs` fail on bytes that are not UTF-8, which any
//! name or path may contain, and they drop the error number that distinguishes a process that has ended from a failed check.

use crate::os::if_there;
use crate::raw_text;
use procfs_core::net::TcpNetEntries;
use procfs_core::process::{Io, MountInfos, Schedstat};
use procfs_core::{ExplicitSystemInfo, FromBufReadSI as _, FromRead, ProcessCGroups};
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::net::IpAddr;
use std::path::Path;

pub use procfs_core::Meminfo;
pub use procfs_core::net::{TcpNetEntry, TcpState};
pub use procfs_core::process::{MountInfo, Stat, Status};

/// The unit of the times in [`Stat`]: a hundredth of a second on x86 and ARM.
pub const TICK_NANOS: u64 = 10_000_000;

/// These files report no size, so `fs::read` would ask for it in vain, and then read in steps of 32 bytes.
fn read(process: impl Display, file: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(1024);
    File::open(format!("/proc/{process}/{file}"))?.take(u64::MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn parse<T: FromRead>(bytes: &[u8]) -> io::Result<T> {
    T::from_read(String::from_utf8_lossy(bytes).as_bytes()).map_err(io::Error::other)
}

/// Returns `None` if the process is gone. After an error, it may still be running.
fn parse_file<T: FromRead>(process: impl Display, file: &str) -> io::Result<Option<T>> {
    if_there(read(process, file))?.map(|bytes| parse(&bytes)).transpose()
}

/// Returns the PIDs of all processes. After an error, the list may be incomplete.
pub fn pids() -> io::Result<impl Iterator<Item = io::Result<i32>>> {
    let pid_of = |entry: fs::DirEntry| entry.file_name().to_str()?.parse().ok();
    Ok(fs::read_dir("/proc")?.filter_map(move |entry| entry.map(pid_of).transpose()))
}

/// Returns all visible processes, including zombies.
pub fn processes() -> io::Result<Vec<Stat>> {
    let mut all = Vec::new();
    for pid in pids()? {
        match stat(pid?) {
            // With `hidepid`, the processes of other users cannot be read.
            Err(why) if why.kind() == io::ErrorKind::PermissionDenied => {}
            read => all.extend(read?),
        }
    }
    Ok(all)
}

/// Returns `None` if the process is gone. After an error, it may still be running.
pub fn stat(process: impl Display) -> io::Result<Option<Stat>> {
    parse_file(process, "stat")
}

/// Like [`stat`], but also returns `None` for a zombie, which holds no socket and acknowledges nothing.
pub fn live_stat(process: impl Display) -> io::Result<Option<Stat>> {
    Ok(stat(process)?.filter(|stat| !matches!(stat.state, 'Z' | 'X' | 'x')))
}

/// Returns whether a process is live, and stopped by neither a signal nor a debugger.
pub fn can_run(pid: i32) -> io::Result<bool> {
    Ok(live_stat(pid)?.is_some_and(|stat| !matches!(stat.state, 'T' | 't')))
}

/// Returns the clock ticks that a process has spent in user mode and in kernel mode.
pub const fn cpu_ticks(stat: &Stat) -> u64 {
    stat.utime + stat.stime
}

/// Returns `None` if the process or thread is gone.
pub fn status(process: impl Display) -> io::Result<Option<Status>> {
    parse_file(process, "status")
}

/// Returns `None` if the process is gone, or if the kernel was built without these counters.
pub fn io_counters(pid: i32) -> io::Result<Option<Io>> {
    parse_file(pid, "io")
}

/// Returns `None` if the kernel was built without these counters.
pub fn own_scheduler_counters() -> io::Result<Option<Schedstat>> {
    parse_file("self", "schedstat")
}

/// Returns the name of a process's program, which the kernel cuts off after 15 bytes.
pub fn name(process: impl Display) -> io::Result<String> {
    Ok(String::from_utf8_lossy(read(process, "comm")?.trim_ascii_end()).into_owned())
}

/// Returns a process's command line or title, or an empty string if the process has exited.
pub fn title(pid: i32) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&if_there(read(pid, "cmdline"))?.unwrap_or_default()).into_owned())
}

/// Returns the words of a process's command line, as [`raw_text`].
pub fn arguments(pid: i32) -> io::Result<Vec<String>> {
    Ok(raw_text::decode(&read(pid, "cmdline")?).split_terminator('\0').map(str::to_owned).collect())
}

/// Returns the variables with which a process was started, as [`raw_text`].
pub fn environment(pid: i32) -> io::Result<Vec<(String, String)>> {
    let text = raw_text::decode(&read(pid, "environ")?);
    let variables = text.split('\0').filter_map(|entry| entry.split_once('='));
    let named = variables.filter(|(name, _)| !name.is_empty());
    Ok(named.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

/// Returns the controllers and the path of each control group of a process (cgroups(7)). Version 2 has no controllers here.
pub fn control_groups(process: impl Display) -> io::Result<Vec<(String, String)>> {
    let ProcessCGroups(groups) = parse(&read(process, "cgroup")?)?;
    Ok(groups.into_iter().map(|group| (group.controllers.join(","), group.pathname)).collect())
}

/// Returns the mounts that a process sees. Their mount points have their exact bytes.
pub fn mounts(process: impl Display) -> io::Result<Vec<MountInfo>> {
    // The library leaves the kernel's escapes in place. The backslash comes last, so that it begins no further escape.
    const ESCAPES: [(&str, &str); 4] = [(r"\040", " "), (r"\011", "\t"), (r"\012", "\n"), (r"\134", r"\")];
    let MountInfos(mut mounts) = parse(raw_text::decode(&read(process, "mountinfo")?).as_bytes())?;
    for mount in &mut mounts {
        let escaped = mount.mount_point.to_string_lossy().into_owned();
        let point = ESCAPES.iter().fold(escaped, |text, (escape, plain)| text.replace(escape, plain));
        mount.mount_point = raw_text::os_string(&point).into();
    }
    Ok(mounts)
}

/// Returns whether a process sees a mount at the canonical `path`.
pub fn is_mount_point(process: impl Display, path: &Path) -> io::Result<bool> {
    Ok(mounts(process)?.iter().any(|mount| mount.mount_point == path))
}

pub fn memory() -> io::Result<Meminfo> {
    parse(&fs::read("/proc/meminfo")?)
}

/// The tables of TCP sockets for IPv4 and for IPv6. A kernel without IPv6 lacks the second.
pub const TCP_TABLES: [&str; 2] = ["tcp", "tcp6"];

/// Returns the sockets in one of the [`TCP_TABLES`] of a process's network namespace. The listening sockets come first. The table
/// is read only as far as the caller needs, because a busy server has thousands of other sockets.
pub fn tcp_sockets(
    process: impl Display,
    table: &str,
) -> io::Result<impl Iterator<Item = io::Result<TcpNetEntry>>> {
    let file = if_there(File::open(format!("/proc/{process}/net/{table}")))?;
    let lines = file.into_iter().flat_map(|file| BufReader::new(file).lines().skip(1));
    Ok(lines.map(|line| tcp_socket(&line?)))
}

fn tcp_socket(line: &str) -> io::Result<TcpNetEntry> {
    // The library needs only the byte order, and skips the first line as the table's header.
    let is_little_endian = cfg!(target_endian = "little");
    let host = ExplicitSystemInfo { is_little_endian, boot_time_secs: 0, ticks_per_second: 0, page_size: 0 };
    let parsed = TcpNetEntries::from_buf_read(format!("\n{line}").as_bytes(), &host);
    parsed.map_err(io::Error::other)?.0.pop().ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Returns the addresses on which a process listens on a TCP port.
pub fn listeners(port: u16) -> io::Result<Vec<IpAddr>> {
    let mut addresses = Vec::new();
    for table in TCP_TABLES {
        for socket in tcp_sockets("self", table)? {
            let TcpNetEntry { state: TcpState::Listen, local_address, .. } = socket? else { break };
            if local_address.port() == port {
                addresses.push(local_address.ip());
            }
        }
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::ffi::OsStrExt as _;
    use std::process::{Child, Command, Stdio};

    /// Starts a shell script that prints one byte when it is ready, and ends when its standard input is closed.
    fn started(command: &mut Command) -> (Child, i32) {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let pid = child.id().cast_signed();
        (child, pid)
    }

    #[test]
    fn a_process_is_read_whatever_bytes_it_has() {
        // The kernel cuts a long name off after 15 bytes, also in the middle of a character.
        let script = r"printf 'a) R (b:\n\377xxxx\303\266' > /proc/$$/comm; echo; read line";
        let latin1 = OsStr::from_bytes(b"n\xf6del=");
        let (mut child, pid) =
            started(Command::new("sh").args(["-c", script, ""]).arg(latin1).env("PLACE", latin1));
        let own = std::process::id().cast_signed();
        let found = processes().unwrap().into_iter().find(|stat| stat.pid == pid).unwrap();
        assert_eq!((found.comm.as_str(), found.ppid), ("a) R (b:\n\u{fffd}xxxx\u{fffd}", own));
        assert_eq!(name(pid).unwrap(), found.comm);
        assert_eq!(status(pid).unwrap().unwrap().ppid, own);
        assert!(can_run(pid).unwrap() && title(pid).unwrap().ends_with("n\u{fffd}del=\0"));
        let words: Vec<_> = arguments(pid).unwrap().iter().map(|word| raw_text::os_string(word)).collect();
        assert_eq!(words[3..], [OsStr::new(""), latin1]);
        let (_, place) = environment(pid).unwrap().into_iter().find(|(name, _)| name == "PLACE").unwrap();
        assert_eq!(raw_text::os_string(&place), latin1);
        assert_eq!(control_groups(pid).unwrap(), control_groups("self").unwrap());

        child.kill().unwrap();
        let options = rustix::process::WaitIdOptions::EXITED | rustix::process::WaitIdOptions::NOWAIT;
        let zombie = rustix::process::WaitId::Pid(rustix::process::Pid::from_child(&child));
        rustix::process::waitid(zombie, options).unwrap();
        assert!(stat(pid).unwrap().is_some() && status(pid).unwrap().is_some());
        assert!(live_stat(pid).unwrap().is_none() && !can_run(pid).unwrap());
        child.wait().unwrap();
        assert!(stat(pid).unwrap().is_none() && status(pid).unwrap().is_none());
        assert_eq!(title(pid).unwrap(), "");
    }

    /// The mount has an empty source, as those of pasta do.
    #[test]
    #[ignore = "needs root: run `make verify`"]
    fn as_root_a_mount_point_keeps_its_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let point = dir.path().canonicalize().unwrap().join(OsStr::from_bytes(b"a b\t\n\\040 - \xf6"));
        fs::create_dir(&point).unwrap();
        let script = "mount -t tmpfs '' \"$0\" && echo && read line";
        let (mut child, pid) =
            started(Command::new("unshare").args(["--mount", "sh", "-c", script]).arg(&point));
        let mount = mounts(pid).unwrap().into_iter().find(|mount| mount.mount_point == point);
        assert_eq!(mount.unwrap().fs_type, "tmpfs");
        assert!(is_mount_point(pid, &point).unwrap() && !is_mount_point("self", &point).unwrap());
        child.wait().unwrap();
    }

    #[test]
    fn a_connection_is_no_listener() {
        let listener = TcpListener::bind("127.0.0.2:0").unwrap();
        let address = listener.local_addr().unwrap();
        let _connection = (TcpStream::connect(address).unwrap(), listener.accept().unwrap());
        assert_eq!(listeners(address.port()).unwrap(), [address.ip()]);
    }
}
