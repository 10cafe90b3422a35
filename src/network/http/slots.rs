//! A counter of concurrent work whose limit can change while the node runs.
//!
//! A semaphore cannot take back the permits that are in use. Here a lower limit interrupts nothing,
//! and rejects new work until the count has fallen below it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A pool of slots. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Slots(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    limit: AtomicUsize,
    used: AtomicUsize,
}

/// One slot, which is released when it is dropped.
#[derive(Debug)]
pub struct Slot(Arc<Counts>);

impl Slots {
    /// Sets the number of slots, which is initially zero.
    pub fn set_limit(&self, limit: usize) {
        self.0.limit.store(limit, Ordering::Relaxed);
    }

    /// Takes a slot, or returns `None` if none is free.
    #[must_use]
    pub fn try_acquire(&self) -> Option<Slot> {
        let limit = self.0.limit.load(Ordering::Relaxed);
        let take = |used: usize| (used < limit).then(|| used + 1);
        self.0.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).ok()?;
        Some(Slot(Arc::clone(&self.0)))
    }
}

impl Slot {
    /// Returns the number of free slots in this slot's pool.
    pub(super) fn free_in_pool(&self) -> usize {
        self.0.limit.load(Ordering::Relaxed).saturating_sub(self.0.used.load(Ordering::Relaxed))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.used.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::Slots;

    #[test]
    fn slots_in_use_count_against_a_lowered_limit() {
        let slots = Slots::default();
        slots.set_limit(2);
        let (first, second) = (slots.try_acquire().unwrap(), slots.try_acquire().unwrap());

        slots.set_limit(1);

        assert_eq!(first.free_in_pool(), 0);
        drop(first);
        assert!(slots.try_acquire().is_none());
        drop(second);
        assert!(slots.try_acquire().is_some());
    }
}
