//! Allocator settings. A full sync briefly needs far more memory than the steady state, and glibc
//! would keep it for good.

#![allow(unsafe_code, reason = "glibc's allocator has no safe interface")]

/// Lets the sync loop reuse what the informers' threads free. Call it before any thread starts.
pub fn share_one_arena() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `mallopt` takes two integers, and locks the allocator itself.
    unsafe {
        nix::libc::mallopt(nix::libc::M_ARENA_MAX, 1);
    }
}

/// Returns free pages to the kernel.
pub(crate) fn release_unused() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` is thread-safe, and touches only free memory.
    unsafe {
        nix::libc::malloc_trim(0);
    }
}
