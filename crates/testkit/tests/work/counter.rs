//! Counts allocated bytes and comparisons of strings, in all code of this program.
//!
//! Rust compares strings with `memcmp`, so every search by name and every access to a JSON field counts.

#![expect(unsafe_code, reason = "replaces the allocator and two functions of the C library")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::{c_int, c_void};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::{Mutex, MutexGuard};

/// How much more work ten times the input may take: linear work takes 10, quadratic work 100, and
/// B-trees, whose nodes are searched linearly, about 20 at these sizes.
const MAX_GROWTH: usize = 25;
/// Work that only the larger input may cause, such as one error about its length.
const SLACK: Work = Work { comparisons: 20_000, bytes: 1 << 20 };

static COMPARISONS: AtomicUsize = AtomicUsize::new(0);
static BYTES: AtomicUsize = AtomicUsize::new(0);

/// Counted work.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Work {
    comparisons: usize,
    bytes: usize,
}

impl Work {
    /// Whether this, the work for ten times the input of `small`, has grown faster than n log n.
    pub(crate) const fn outgrows(self, small: Self) -> bool {
        self.comparisons > MAX_GROWTH * small.comparisons + SLACK.comparisons
            || self.bytes > MAX_GROWTH * small.bytes + SLACK.bytes
    }
}

/// The counters are shared by all threads, so each test holds this from its first line.
pub(crate) fn exclusive() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock()
}

/// Runs `work` and counts it.
pub(crate) fn count<T>(work: impl FnOnce() -> T) -> (T, Work) {
    let (comparisons, bytes) = (COMPARISONS.load(Relaxed), BYTES.load(Relaxed));
    let outcome = std::hint::black_box(work());
    (
        outcome,
        Work { comparisons: COMPARISONS.load(Relaxed) - comparisons, bytes: BYTES.load(Relaxed) - bytes },
    )
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: both calls go unchanged to the system's allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        BYTES.fetch_add(layout.size(), Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn memcmp(left: *const c_void, right: *const c_void, length: usize) -> c_int {
    COMPARISONS.fetch_add(1, Relaxed);
    let (left, right) = (left as *const u8, right as *const u8);
    let mut index = 0;
    while index < length {
        // SAFETY: the caller passes `length` readable bytes on each side.
        let difference = unsafe { *left.add(index) as c_int - *right.add(index) as c_int };
        if difference != 0 {
            return difference;
        }
        index += 1;
    }
    0
}

/// Optimised code calls this to test for equality.
#[unsafe(no_mangle)]
unsafe extern "C" fn bcmp(left: *const c_void, right: *const c_void, length: usize) -> c_int {
    // SAFETY: both have the same contract.
    unsafe { memcmp(left, right, length) }
}

#[test]
fn quadratic_searches_and_copies_are_detected() {
    let _turn = exclusive();
    let is_detected = |work: fn(&[String]) -> usize| {
        let [small, large] = [100, 1000].map(|length| {
            let names: Vec<String> = (0..length).map(|index| format!("{index:05}")).collect();
            count(|| work(&names)).1
        });
        large.outgrows(small)
    };
    assert!(is_detected(|names| names.iter().filter(|name| names.contains(name)).count()));
    assert!(is_detected(|names| names.iter().map(|_| std::hint::black_box(names.concat()).len()).sum()));
    assert!(!is_detected(|names| names.iter().collect::<std::collections::HashSet<_>>().len()));
}
