//! Reads whole files up to a size limit. A path may name anything, such as a huge file, `/dev/zero` or a FIFO, and reading it
//! must neither exhaust the memory nor block forever.

use crate::links::{self, Purpose};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, fcntl_setfl};
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

const MB: u64 = 1024 * 1024;
/// The limit for configuration files, certificates, password files and state files.
pub const BYTES_MAX: u64 = 16 * MB;
/// How long a FIFO may be without a writer.
const WRITER_WAIT_MAX: Timespec = Timespec { tv_sec: 2, tv_nsec: 0 };

/// Reads a regular file of at most [`BYTES_MAX`] bytes. It replaces `std::fs::read`.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_at_most(path, BYTES_MAX)
}

/// Like [`read`], for UTF-8 text. It replaces `std::fs::read_to_string`.
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    String::from_utf8(read(path)?)
        .map_err(|_| io::Error::new(ErrorKind::InvalidData, "the file is not valid UTF-8"))
}

/// Like [`read`], with another limit. `/dev/null` counts as an empty file.
pub fn read_at_most(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<Vec<u8>> {
    let (file, metadata) = open(path.as_ref())?;
    let kind = metadata.file_type();
    let is_null = kind.is_char_device() && metadata.rdev() == rustix::fs::makedev(1, 3);
    // Reading a directory fails with the system's own error.
    if !kind.is_file() && !kind.is_dir() && !is_null {
        return Err(io::Error::new(ErrorKind::InvalidInput, "it is not a regular file"));
    }
    to_end(&file, &metadata, Vec::new(), bytes_max)
}

/// Like [`read_at_most`], for a file that the operator names on the command line. It may also be a pipe or a terminal, such as
/// `/dev/stdin`, and is then read for as long as it has a writer.
pub fn read_argument(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<Vec<u8>> {
    let (mut file, metadata) = open_with(path.as_ref(), OFlags::empty())?;
    let mut first = Vec::new();
    if metadata.file_type().is_fifo() {
        let mut fds = [PollFd::new(&file, PollFlags::IN)];
        let is_silent = rustix::io::retry_on_intr(|| poll(&mut fds, Some(&WRITER_WAIT_MAX)))? == 0;
        let mut byte = [0];
        match file.read(&mut byte) {
            Ok(0) if is_silent => {
                return Err(io::Error::new(
                    ErrorKind::InvalidInput,
                    "it is a FIFO that no process writes to",
                ));
            }
            Ok(count) => first.extend(&byte[..count]),
            // The writer is slow, for example because it prompts for a password.
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    fcntl_setfl(&file, OFlags::empty())?;
    to_end(&file, &metadata, first, bytes_max)
}

/// Opens a file for reading. Unlike `File::open`, it does not wait for the writer of a FIFO.
pub fn open(path: &Path) -> io::Result<(File, Metadata)> {
    let resolved = links::resolve(path, Purpose::Read)?;
    open_with(&resolved.held, resolved.flags())
}

fn open_with(path: &Path, flags: OFlags) -> io::Result<(File, Metadata)> {
    let flags = (flags | OFlags::NONBLOCK | OFlags::NOCTTY).bits().cast_signed();
    let file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
    let metadata = file.metadata()?;
    Ok((file, metadata))
}

fn to_end(file: &File, metadata: &Metadata, mut bytes: Vec<u8>, bytes_max: u64) -> io::Result<Vec<u8>> {
    // Devices, pipes and the files in /proc report no size, and a file may grow.
    let is_too_large = metadata.is_file() && metadata.len() > bytes_max || {
        file.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
        bytes.len() as u64 > bytes_max
    };
    if !is_too_large {
        return Ok(bytes);
    }
    let limit = if bytes_max >= MB { format!("{} MB", bytes_max / MB) } else { format!("{bytes_max} bytes") };
    Err(io::Error::new(ErrorKind::FileTooLarge, format!("the file is larger than the limit of {limit}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;
    use std::os::fd::AsRawFd as _;

    #[test]
    fn a_file_is_read_up_to_its_limit() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        assert_eq!(read(&path).unwrap_err().kind(), ErrorKind::NotFound);
        std::fs::write(&path, "four").unwrap();
        assert_eq!(read_at_most(&path, 4).unwrap(), b"four");
        assert_eq!(read_at_most(&path, 3).unwrap_err().kind(), ErrorKind::FileTooLarge);
        File::create(&path).unwrap().set_len(1 << 36).unwrap();
        assert_eq!(read(&path).unwrap_err().to_string(), "the file is larger than the limit of 16 MB");
        assert_eq!(read(dir.path()).unwrap_err().kind(), ErrorKind::IsADirectory);
        assert_eq!(read_to_string("/dev/null").unwrap(), "");
    }

    #[test]
    fn devices_and_fifos_neither_block_nor_fill_the_memory() {
        let dir = tempfile::tempdir().unwrap();
        let fifo = dir.path().join("fifo");
        rustix::fs::mkfifoat(rustix::fs::CWD, &fifo, rustix::fs::Mode::RWXU).unwrap();
        assert_eq!(read(&fifo).unwrap_err().to_string(), "it is not a regular file");
        assert_eq!(read("/dev/zero").unwrap_err().to_string(), "it is not a regular file");
        assert!(read_argument(&fifo, MB).unwrap_err().to_string().contains("no process writes"));
        assert_eq!(read_argument("/dev/zero", MB).unwrap_err().kind(), ErrorKind::FileTooLarge);

        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(b"piped").unwrap();
        drop(writer);
        assert_eq!(read_argument(format!("/dev/fd/{}", reader.as_raw_fd()), MB).unwrap(), b"piped");
    }
}
