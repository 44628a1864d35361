//! Panics that a node survives: those of a request, of a job and of replay (`safety.md` 25).
//!
//! Every other panic exits the process. The panic hook of the server tells them apart with
//! [`is_caught`], so code that survives a panic must use this module instead of `catch_unwind`.

use std::{
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind},
};

thread_local! {
    static IS_CAUGHT: Cell<bool> = const { Cell::new(false) };
}

/// The work has panicked. The panic hook has reported where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Panicked;

/// Runs `work`, and turns its panic into an error.
pub fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    let outer = IS_CAUGHT.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_CAUGHT.set(outer);
    result.map_err(|_| Panicked)
}

/// Whether this thread is inside [`catch`].
pub fn is_caught() -> bool {
    IS_CAUGHT.get()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_is_marked_only_inside_catch() {
        assert!(!is_caught());
        let nested = catch(|| (catch(|| panic!("a bug")).is_err(), is_caught()));
        assert_eq!(nested, Ok((true, true)));
        assert!(!is_caught());
    }
}
