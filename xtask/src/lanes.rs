//! Runs work that mostly waits side by side.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
};

/// Starts the items in order, and each as soon as one of the `lanes` is free.
pub fn run<T: Sync>(items: &[T], lanes: usize, run: impl Fn(&T) + Sync) {
    let next = AtomicUsize::new(0);
    thread::scope(|scope| {
        for _ in 0..lanes {
            scope.spawn(|| {
                while let Some(item) = items.get(next.fetch_add(1, Relaxed)) {
                    run(item);
                }
            });
        }
    });
}
