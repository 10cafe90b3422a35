//! Per-caller admission control for the API frontends.
//!
//! A [`PermitPool`] limits how much of a shared resource, such as upload slots or buffer memory, is
//! in use. It enforces one limit per caller and one for all callers together, so a slow caller
//! cannot starve the others. A request that would exceed a limit is rejected immediately.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use quorate_base::types::invariant;

/// A pool of resource units that are accounted by caller. `K` identifies a caller.
pub struct PermitPool<K> {
    per_caller_max: AtomicUsize,
    total_max: AtomicUsize,
    in_use: Mutex<Usage<K>>,
}

/// The units that are in use.
struct Usage<K> {
    /// Units by caller. A caller that holds no permit has no entry.
    by_caller: BTreeMap<K, usize>,
    total: usize,
}

/// A reservation of units in a [`PermitPool`]. Dropping the permit releases them.
pub struct Permit<K: Ord> {
    pool: Arc<PermitPool<K>>,
    caller: K,
    units: usize,
}

/// The usage of a [`PermitPool`] at the time when it rejected a request.
#[derive(Debug)]
pub struct PoolExhausted {
    /// Units in use by the rejected caller.
    pub caller_usage: usize,
    /// Units in use by all callers.
    pub total_usage: usize,
    /// Whether the request exceeded the per-caller limit. If not, it exceeded the total limit.
    pub is_caller_limit: bool,
}

impl<K: Ord + Clone> PermitPool<K> {
    /// Creates a pool that grants at most `per_caller_max` units to one caller and at most
    /// `total_max` units in total.
    pub fn new(per_caller_max: usize, total_max: usize) -> Arc<Self> {
        let (per_caller_max, total_max) = (per_caller_max.into(), total_max.into());
        let in_use = Mutex::new(Usage { by_caller: BTreeMap::new(), total: 0 });
        Arc::new(Self { per_caller_max, total_max, in_use })
    }

    /// Changes both limits. Existing permits stay valid, and count against the new limits.
    pub fn set_limits(&self, per_caller_max: usize, total_max: usize) {
        self.per_caller_max.store(per_caller_max, Ordering::Relaxed);
        self.total_max.store(total_max, Ordering::Relaxed);
    }

    /// Reserves `units` for `caller` without waiting.
    ///
    /// # Errors
    /// Returns an error if the reservation would exceed either limit.
    pub fn try_acquire(
        self: &Arc<Self>,
        caller: K,
        units: usize,
    ) -> Result<Permit<K>, PoolExhausted> {
        let Usage { by_caller, total } = &mut *self.in_use.lock();
        let (caller_usage, total_usage) =
            (by_caller.get(&caller).copied().unwrap_or_default(), *total);
        let is_caller_limit = caller_usage + units > self.per_caller_max.load(Ordering::Relaxed);
        if is_caller_limit || total_usage + units > self.total_max.load(Ordering::Relaxed) {
            return Err(PoolExhausted { caller_usage, total_usage, is_caller_limit });
        }
        by_caller.insert(caller.clone(), caller_usage + units);
        *total += units;
        Ok(Permit { pool: Arc::clone(self), caller, units })
    }
}

impl<K: Ord> Drop for Permit<K> {
    fn drop(&mut self) {
        let Usage { by_caller, total } = &mut *self.pool.in_use.lock();
        invariant!(*total >= self.units, "a permit releases more units than are in use");
        *total = total.saturating_sub(self.units);
        if let Some(usage) = by_caller.get_mut(&self.caller) {
            *usage = usage.saturating_sub(self.units);
            if *usage == 0 {
                by_caller.remove(&self.caller);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PermitPool;

    #[test]
    fn a_rejection_reports_the_exceeded_limit_and_the_usage() {
        let pool = PermitPool::new(3, 4);
        let _permits = [pool.try_acquire("a", 3).unwrap(), pool.try_acquire("b", 1).unwrap()];
        let rejection = |caller| {
            let error = pool.try_acquire(caller, 1).err().unwrap();
            (error.is_caller_limit, error.caller_usage, error.total_usage)
        };

        assert_eq!(rejection("a"), (true, 3, 4));
        assert_eq!(rejection("b"), (false, 1, 4));
    }

    #[test]
    fn dropping_the_last_permit_of_a_caller_removes_its_entry() {
        let pool = PermitPool::new(3, 4);
        let first = pool.try_acquire("a", 2).unwrap();
        let second = pool.try_acquire("a", 1).unwrap();

        drop(first);
        assert_eq!(pool.in_use.lock().by_caller.get("a"), Some(&1));
        assert!(pool.try_acquire("b", 3).is_ok());
        drop(second);
        assert!(pool.in_use.lock().by_caller.is_empty());
    }
}
