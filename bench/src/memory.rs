//! The allocator of the benchmarks: the server's, with a count of the bytes in use.

use mimalloc::MiMalloc;
use std::{
    alloc::{GlobalAlloc, Layout},
    sync::atomic::{AtomicBool, AtomicIsize, Ordering::Relaxed},
};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Off for measurements of a cluster: the threads of the load generator would contend for the count.
static IS_COUNTING: AtomicBool = AtomicBool::new(false);
/// Relative to the start of counting, so it can be negative.
static NOW: AtomicIsize = AtomicIsize::new(0);

struct Counting;

fn count(allocated: usize, freed: usize) {
    if IS_COUNTING.load(Relaxed) {
        NOW.fetch_add(allocated.cast_signed() - freed.cast_signed(), Relaxed);
    }
}

// SAFETY: every call is forwarded unchanged to mimalloc. Counting does not access the allocated
// memory.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        unsafe { MiMalloc.alloc(layout) }
    }
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }
    unsafe fn realloc(&self, at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size, layout.size());
        unsafe { MiMalloc.realloc(at, layout, size) }
    }
    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        count(0, layout.size());
        unsafe { MiMalloc.dealloc(at, layout) }
    }
}

/// Call this before [`growth_of`]. No other thread may run from then on.
pub fn start_counting() {
    IS_COUNTING.store(true, Relaxed);
}

/// Runs `run` and returns how many more bytes are in use afterwards.
pub fn growth_of(run: impl FnOnce()) -> usize {
    let before = NOW.load(Relaxed);
    run();
    usize::try_from(NOW.load(Relaxed) - before).unwrap_or(0)
}
