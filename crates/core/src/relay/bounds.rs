//! Lets the simulation shrink the relay's size thresholds, so that small scenarios cross them.

use std::cell::Cell;

thread_local! {
    static CEILING: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Lowers every threshold of this thread's relays. Has no effect without debug assertions.
#[doc(hidden)]
pub fn set_bounds_ceiling(ceiling: usize) {
    CEILING.set(ceiling);
}

pub(super) fn bound(threshold: usize) -> usize {
    if cfg!(debug_assertions) { threshold.min(CEILING.get()) } else { threshold }
}
