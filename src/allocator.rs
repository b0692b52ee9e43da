//! Returns memory that a long-running process does not use to the operating system. This is the only place with `unsafe`,
//! because these calls have no safe wrappers.

use anyhow::Context as _;
use std::ops::Range;

/// Makes glibc allocate every large buffer as a separate mapping from now on, and returns whether that succeeded. Call this
/// function before any thread starts.
///
/// After a large buffer has been freed, glibc allocates later ones from its heaps and keeps that memory when they are freed.
/// sled's buffers are aligned and never fit the hole that the previous buffer left, so a daemon would keep megabytes that it
/// does not use.
#[cfg(target_env = "gnu")]
#[allow(unsafe_code)]
pub fn return_large_buffers() -> bool {
    /// glibc's initial threshold. Once the threshold is set explicitly, glibc no longer raises it.
    const LARGE_BYTES: libc::c_int = 128 * 1024;
    // SAFETY: `mallopt` takes two integers and sets a parameter under the allocator's lock.
    unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE_BYTES) == 1 }
}

/// Does nothing, because musl always returns large buffers to the operating system.
#[cfg(not(target_env = "gnu"))]
pub const fn return_large_buffers() -> bool {
    true
}

/// Returns the free pages within glibc's heaps. musl does that by itself.
#[allow(unsafe_code)]
pub fn release_free_heap() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` takes an integer, and changes only free memory under the allocator's locks.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Unmaps the pages of the executable that the process has used so far. Most of them are needed only at the start, to relocate
/// the program and to parse the command line and the configuration. The pages stay in the kernel's page cache, and a page that
/// is used again is mapped again.
///
/// # Errors
/// Returns an error if the mappings cannot be read or the kernel refuses. The process is not affected by that.
#[allow(unsafe_code)]
pub fn release_code_pages() -> anyhow::Result<()> {
    let maps = std::fs::read("/proc/self/maps").context("could not read /proc/self/maps")?;
    let own_code = (release_code_pages as *const ()).addr();
    for range in unmodified_mappings(&String::from_utf8_lossy(&maps), own_code) {
        let start = std::ptr::with_exposed_provenance_mut(range.start);
        // SAFETY: the range is a read-only mapping of a file that was never written to, so it reads the same afterwards.
        unsafe { rustix::mm::madvise(start, range.len(), rustix::mm::Advice::LinuxDontNeed) }
            .context("could not release the pages of the executable")?;
    }
    Ok(())
}

/// Returns the code and the first segment of the file that is mapped at `address`. Its later read-only segments are omitted,
/// because the dynamic linker has written to them.
fn unmodified_mappings(maps: &str, address: usize) -> Vec<Range<usize>> {
    let parse = |line: &str| {
        let [range, permissions, offset, device, inode] = *line.split(' ').take(5).collect::<Vec<_>>() else {
            return None;
        };
        let number = |text| usize::from_str_radix(text, 16).ok();
        let (start, end) = range.split_once('-')?;
        let unmodified =
            inode != "0" && (permissions == "r-xp" || permissions == "r--p" && number(offset)? == 0);
        Some((number(start)?..number(end)?, format!("{device} {inode}"))).filter(|_| unmodified)
    };
    let mappings: Vec<(Range<usize>, String)> = maps.lines().filter_map(parse).collect();
    let own = mappings.iter().find(|(range, _)| range.contains(&address)).map(|(_, file)| file);
    mappings.iter().filter(|(_, file)| Some(file) == own).map(|(range, _)| range.clone()).collect()
}

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    use std::hint::black_box;

    #[test]
    fn only_unmodified_pages_of_the_executable_are_released() {
        let maps = "1000-2000 r--p 00000000 fe:00 7 /usr/bin/pgfo\n\
                    2000-5000 r-xp 00001000 fe:00 7 /usr/bin/pgfo\n\
                    5000-6000 r--p 00004000 fe:00 7 /usr/bin/pgfo\n\
                    6000-7000 rw-p 00005000 fe:00 7 /usr/bin/pgfo\n\
                    8000-9000 r-xp 00001000 fe:00 9 /usr/lib/libc.so.6\n\
                    a000-b000 r-xp 00000000 00:00 0 \n";
        assert_eq!(super::unmodified_mappings(maps, 0x3000), [0x1000..0x2000, 0x2000..0x5000]);
        assert_eq!(super::unmodified_mappings(maps, 0xa100), [], "anonymous code would be lost");
        super::release_code_pages().unwrap();
    }

    #[test]
    fn a_large_buffer_is_a_mapping_of_its_own_after_a_larger_was_freed() {
        assert!(super::return_large_buffers());
        drop(black_box(Vec::<u8>::with_capacity(16 << 20)));
        let buffer = black_box(Vec::<u8>::with_capacity(8 << 20));
        // glibc puts a header of two words before the buffer.
        assert_eq!(buffer.as_ptr().addr() % 4096, 2 * size_of::<usize>());
    }
}
