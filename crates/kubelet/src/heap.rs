//! Tuning of glibc's allocator, which by default retains much unused memory.

#![expect(unsafe_code, reason = "glibc's allocator has only a C interface")]

use std::time::Duration;

use nix::libc;

/// Makes all threads share one arena. With 100 Pods, this saves a fifth of the kubelet's memory.
pub(super) fn use_one_arena() {
    // SAFETY: no other thread runs yet, and a failure changes nothing.
    unsafe { libc::mallopt(libc::M_ARENA_MAX, 1) };
}

/// Returns free memory to the kernel every ten seconds.
pub(super) fn trim_periodically() {
    let thread = std::thread::Builder::new().name("heap".to_owned()).stack_size(32 << 10);
    let started = thread.spawn(|| {
        loop {
            std::thread::sleep(Duration::from_secs(10));
            // SAFETY: it takes the heap's own locks.
            unsafe { libc::malloc_trim(0) };
        }
    });
    // Without it the kubelet is larger, and as good.
    drop(started);
}
