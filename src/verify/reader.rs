//! Reads files without adding them to the operating system's cache.

use crate::files::{PAGE_BYTES, PageBytes};
use pgfo_system::os::if_there;
use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl};
use rustix::io::{Errno, ReadWriteFlags, pread, preadv2};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::path::Path;

/// The pages of one read still fit into the processor's cache when they are hashed.
pub(crate) const READ_PAGES: u32 = 32;
const PAGE: usize = PAGE_BYTES as usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reading {
    /// Reads the disk, so that the cache does not even note an access.
    Direct,
    /// Takes from the cache what it already holds, which is faster. The kernel loads the pages of an attempt that fails, so the rest of
    /// that file is read directly.
    CacheFirst,
}

/// Memory with the alignment that direct I/O needs.
pub(crate) struct Buffer(Vec<u8>);

impl Buffer {
    pub(crate) fn new(pages: u32) -> Self {
        Self(vec![0; (pages as usize + 1) * PAGE])
    }

    pub(crate) fn pages(&mut self) -> &mut [PageBytes] {
        let (offset, length) = (self.0.as_ptr().align_offset(PAGE), self.0.len() - PAGE);
        self.0[offset..][..length].as_chunks_mut().0
    }
}

pub(crate) struct Reader {
    file: File,
    reading: Cell<Reading>,
}

impl Reader {
    /// Returns `None` if the file does not exist.
    pub(crate) fn open(path: &Path, reading: Reading) -> io::Result<Option<Self>> {
        let Some((file, _)) = if_there(pgfo_system::limited::open(path))? else { return Ok(None) };
        fadvise(&file, 0, None, Advice::Random)?;
        Ok(Some(Self { file, reading: reading.into() }))
    }

    /// Fills `pages` from the page `first` on. Returns the number of bytes that the file has there.
    pub(crate) fn read(&self, first: u32, pages: &mut [PageBytes]) -> io::Result<usize> {
        let (bytes, offset) = (pages.as_flattened_mut(), u64::from(first) * PAGE_BYTES);
        let mut done = 0;
        if self.reading.get() == Reading::CacheFirst {
            // If the cache lacks the pages or the file system lacks this flag, the direct read follows, and reports any real error.
            let cached = preadv2(&self.file, &mut [IoSliceMut::new(bytes)], offset, ReadWriteFlags::NOWAIT);
            done = cached.unwrap_or(0) / PAGE * PAGE;
            if done == bytes.len() {
                return Ok(done);
            }
        }
        self.reading.set(Reading::Direct);
        match fcntl_setfl(&self.file, OFlags::DIRECT) {
            // A file system without direct I/O keeps its files in memory, or has a cache of its own.
            Ok(()) | Err(Errno::INVAL) => {}
            Err(why) => return Err(why.into()),
        }
        while done < bytes.len() && done.is_multiple_of(PAGE) {
            match pread(&self.file, &mut bytes[done..], offset + done as u64)? {
                0 => break,
                read => done += read,
            }
        }
        Ok(done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn a_file_that_is_not_cached_stays_out_of_the_cache() {
        const READS: u32 = 16;
        let firsts = (0..READS).map(|read| read * READ_PAGES);
        for reading in [Reading::Direct, Reading::CacheFirst] {
            // The usual temporary directory may be in memory.
            let mut file = tempfile::NamedTempFile::new_in("/var/tmp").unwrap();
            file.write_all(&vec![7; (READS * READ_PAGES) as usize * PAGE]).unwrap();
            file.as_file().sync_all().unwrap();
            fadvise(file.as_file(), 0, None, Advice::DontNeed).unwrap();
            let (reader, mut buffer) =
                (Reader::open(file.path(), reading).unwrap().unwrap(), Buffer::new(READ_PAGES));
            for first in firsts.clone() {
                assert_eq!(reader.read(first, buffer.pages()).unwrap(), READ_PAGES as usize * PAGE);
                assert_eq!(buffer.pages()[1], [7; PAGE]);
            }
            fadvise(file.as_file(), 0, None, Advice::Random).unwrap();
            let is_cached = |first: &u32| {
                let offset = u64::from(*first) * PAGE_BYTES;
                preadv2(file.as_file(), &mut [IoSliceMut::new(&mut [0])], offset, ReadWriteFlags::NOWAIT)
                    .is_ok()
            };
            assert!(firsts.clone().filter(is_cached).count() < READS as usize / 2, "{reading:?}");
        }
    }
}
