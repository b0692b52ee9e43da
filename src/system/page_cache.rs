//! Asks the kernel which parts of a file are in its page cache. The question neither loads a page nor counts as an access.

use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};
use std::fs::File;
use std::io;

/// Returns whether each of the file's first `blocks` blocks is completely cached. Only the file's owner gets a true answer.
#[expect(unsafe_code, reason = "only mincore answers this question, and it needs a mapping")]
pub fn cached_blocks(file: &File, blocks: usize, block_bytes: usize) -> io::Result<Vec<bool>> {
    let (length, page_bytes) = (blocks * block_bytes, rustix::param::page_size());
    if length == 0 {
        return Ok(Vec::new());
    }
    let mut pages = vec![0_u8; length.div_ceil(page_bytes)];
    // SAFETY: The mapping is new, is never accessed, and is removed here. `pages` has one byte for each of its pages.
    unsafe {
        let mapping = mmap(std::ptr::null_mut(), length, ProtFlags::empty(), MapFlags::SHARED, file, 0)?;
        let failure =
            (libc::mincore(mapping, length, pages.as_mut_ptr()) != 0).then(io::Error::last_os_error);
        munmap(mapping, length)?;
        failure.map_or(Ok(()), Err)?;
    }
    let pages_of = |block: usize| {
        &pages[block * block_bytes / page_bytes..((block + 1) * block_bytes).div_ceil(page_bytes)]
    };
    Ok((0..blocks).map(|block| pages_of(block).iter().all(|page| page & 1 == 1)).collect())
}
