//! Returns memory that a long-running process does not use to the operating system. These calls have no safe wrappers.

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

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    use std::hint::black_box;

    #[test]
    fn a_large_buffer_is_a_mapping_of_its_own_after_a_larger_was_freed() {
        assert!(super::return_large_buffers());
        drop(black_box(Vec::<u8>::with_capacity(16 << 20)));
        let buffer = black_box(Vec::<u8>::with_capacity(8 << 20));
        // glibc puts a header of two words before the buffer.
        assert_eq!(buffer.as_ptr().addr() % 4096, 2 * size_of::<usize>());
    }
}
