//! Has glibc give large buffers back to the system. This is the one place with `unsafe`: rustix does not offer the call.
//!
//! Once a large buffer was freed, glibc takes the next ones from its heaps, and keeps what they leave. sled's are aligned, and never fit
//! the hole of the one before: a daemon would keep megabytes that it does not use.

/// Makes every large buffer a mapping of its own, from now on; returns whether it does. Call it before any thread starts.
#[cfg(target_env = "gnu")]
#[allow(unsafe_code)]
pub fn return_large_buffers() -> bool {
    /// glibc's own bound at first: once it is set, glibc raises it no more.
    const LARGE_BYTES: libc::c_int = 128 * 1024;
    // SAFETY: it takes two integers, and sets a parameter under the allocator's lock.
    unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE_BYTES) == 1 }
}

/// musl does so anyway.
#[cfg(not(target_env = "gnu"))]
pub const fn return_large_buffers() -> bool {
    true
}

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    use std::hint::black_box;

    #[test]
    fn a_large_buffer_is_a_mapping_of_its_own_after_a_larger_was_freed() {
        assert!(super::return_large_buffers());
        drop(black_box(Vec::<u8>::with_capacity(16 << 20)));
        let buffer = black_box(Vec::<u8>::with_capacity(8 << 20));
        // glibc puts two words before it.
        assert_eq!(buffer.as_ptr().addr() % 4096, 2 * size_of::<usize>());
    }
}
