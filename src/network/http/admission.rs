//! Per-caller admission control for the API frontends.
//!
//! A [`PermitPool`] limits how much of a shared resource, such as upload slots or buffer memory, is
//! in use. It enforces one limit per caller and one for all callers together, so a slow caller
//! cannot starve the others. A request that would exceed a limit is either rejected immediately, or
//! waits in a bounded queue for as long as other requests finish.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use quorate_base::env::{Clock, deadline_in, timeout_at};
use quorate_base::types::invariant;

/// Maximum number of queued permits in one pool.
const QUEUED_MAX: usize = 256;
/// The interval at which a queued request checks that some permit has been released. Otherwise, slow
/// clients hold the pool, and waiting is futile.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(4);
/// The number of those intervals after which a queued request is rejected in any case.
const INTERVALS_MAX: usize = 5;

/// The pools and limits of the frontends, of which a process has one each, however many nodes it
/// runs. A pool is identified by its type. Clones share their state.
#[derive(Clone, Default)]
pub struct SharedPools(Arc<Mutex<Vec<Arc<dyn Any + Send + Sync>>>>);

impl SharedPools {
    /// Returns the pool of type `T`, which the first caller creates.
    pub fn get_or_create<T: Any + Send + Sync>(&self, create: impl FnOnce() -> T) -> Arc<T> {
        let mut pools = self.0.lock();
        let existing = pools.iter().find_map(|pool| Arc::clone(pool).downcast().ok());
        existing.unwrap_or_else(|| {
            let pool = Arc::new(create());
            pools.push(Arc::clone(&pool) as _);
            pool
        })
    }
}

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
    /// The permits that have no units yet, oldest first.
    queue: VecDeque<Queued<K>>,
    /// The number of permits that have released their units.
    releases: u64,
}

struct Queued<K> {
    caller: K,
    units: usize,
    /// The signal of the permit, which also identifies it.
    turn: Arc<Notify>,
}

impl<K: Ord> Usage<K> {
    fn add(&mut self, caller: K, units: usize) {
        *self.by_caller.entry(caller).or_default() += units;
        self.total += units;
    }

    fn position_of(&self, turn: Option<&Arc<Notify>>) -> Option<usize> {
        let turn = turn?;
        self.queue.iter().position(|queued| Arc::ptr_eq(&queued.turn, turn))
    }
}

/// A reservation of units in a [`PermitPool`], or a place in its queue. Dropping the permit releases
/// either.
pub struct Permit<K: Ord> {
    pool: Arc<PermitPool<K>>,
    caller: K,
    units: usize,
    /// The signal that the units were granted, if the permit had to queue.
    turn: Option<Arc<Notify>>,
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
        let (by_caller, queue) = (BTreeMap::new(), VecDeque::new());
        let in_use = Mutex::new(Usage { by_caller, total: 0, queue, releases: 0 });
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
        let mut usage = self.in_use.lock();
        self.check(&usage, &caller, units)?;
        usage.add(caller.clone(), units);
        Ok(Permit { pool: Arc::clone(self), caller, units, turn: None })
    }

    /// Reserves `units` for `caller`, or else a place in the queue. The caller must await
    /// [`Permit::wait_for_turn`] before it uses the units.
    ///
    /// # Errors
    /// Returns an error if the units are unavailable and the queue is full.
    pub fn enqueue(self: &Arc<Self>, caller: K, units: usize) -> Result<Permit<K>, PoolExhausted> {
        let mut usage = self.in_use.lock();
        let available = self.check(&usage, &caller, units);
        if usage.queue.is_empty() && available.is_ok() {
            usage.add(caller.clone(), units);
            return Ok(Permit { pool: Arc::clone(self), caller, units, turn: None });
        }
        let turn = Arc::new(Notify::new());
        usage.queue.push_back(Queued { caller: caller.clone(), units, turn: Arc::clone(&turn) });
        self.grant(&mut usage);
        if usage.queue.len() > QUEUED_MAX {
            usage.queue.pop_back();
            return Err(self.usage_for(&usage, &caller, units));
        }
        Ok(Permit { pool: Arc::clone(self), caller, units, turn: Some(turn) })
    }
}

impl<K: Ord> PermitPool<K> {
    fn usage_for(&self, usage: &Usage<K>, caller: &K, units: usize) -> PoolExhausted {
        let caller_usage = usage.by_caller.get(caller).copied().unwrap_or_default();
        let is_caller_limit = caller_usage + units > self.per_caller_max.load(Ordering::Relaxed);
        PoolExhausted { caller_usage, total_usage: usage.total, is_caller_limit }
    }

    fn check(&self, usage: &Usage<K>, caller: &K, units: usize) -> Result<(), PoolExhausted> {
        let found = self.usage_for(usage, caller, units);
        let is_over_total = usage.total + units > self.total_max.load(Ordering::Relaxed);
        if found.is_caller_limit || is_over_total { Err(found) } else { Ok(()) }
    }

    /// Grants units in the order of the queue. A caller at its own limit does not delay the others.
    fn grant(&self, usage: &mut Usage<K>) {
        let mut at = 0;
        while let Some(next) = usage.queue.get(at) {
            match self.check(usage, &next.caller, next.units) {
                Err(found) if !found.is_caller_limit => return,
                Ok(()) if usage.queue.range(..at).all(|it| it.caller != next.caller) => {
                    let Some(granted) = usage.queue.remove(at) else { return };
                    usage.add(granted.caller, granted.units);
                    granted.turn.notify_one();
                }
                _ => at += 1,
            }
        }
    }
}

impl<K: Ord> Permit<K> {
    /// Returns whether the permit is still waiting for its units.
    #[must_use]
    pub fn is_queued(&self) -> bool {
        self.turn.is_some() && self.pool.in_use.lock().position_of(self.turn.as_ref()).is_some()
    }

    /// Waits until the permit has its units.
    ///
    /// # Errors
    /// Returns an error if the pool makes no progress, or if the wait has become too long.
    pub async fn wait_for_turn(&self, clock: &dyn Clock) -> Result<(), PoolExhausted> {
        let Some(turn) = &self.turn else { return Ok(()) };
        let mut seen = None;
        for _ in 0..INTERVALS_MAX {
            let releases = Some(self.pool.in_use.lock().releases);
            if !self.is_queued() || std::mem::replace(&mut seen, releases) == releases {
                break;
            }
            timeout_at(clock, deadline_in(clock, PROGRESS_INTERVAL), turn.notified()).await;
        }
        let usage = self.pool.in_use.lock();
        match usage.position_of(Some(turn)) {
            Some(_) => Err(self.pool.usage_for(&usage, &self.caller, self.units)),
            None => Ok(()),
        }
    }
}

impl<K: Ord> std::fmt::Debug for Permit<K> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Permit").field("units", &self.units).finish_non_exhaustive()
    }
}

impl<K: Ord> Drop for Permit<K> {
    fn drop(&mut self) {
        let mut usage = self.pool.in_use.lock();
        if let Some(at) = usage.position_of(self.turn.as_ref()) {
            usage.queue.remove(at);
            return self.pool.grant(&mut usage);
        }
        let Usage { by_caller, total, releases, .. } = &mut *usage;
        *releases += 1;
        invariant!(*total >= self.units, "a permit releases more units than are in use");
        *total = total.saturating_sub(self.units);
        if let Some(usage) = by_caller.get_mut(&self.caller) {
            *usage = usage.saturating_sub(self.units);
            if *usage == 0 {
                by_caller.remove(&self.caller);
            }
        }
        self.pool.grant(&mut usage);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join;

    use super::{PROGRESS_INTERVAL, Permit, PermitPool, QUEUED_MAX};
    use quorate_base::env::{Clock as _, OsClock};

    #[test]
    fn queued_permits_are_granted_in_order_but_a_caller_at_its_limit_delays_no_other() {
        let pool = PermitPool::new(3, 5);
        let [held, large, small, other, late] = [("a", 2), ("a", 2), ("a", 1), ("b", 3), ("c", 1)]
            .map(|(caller, units)| pool.enqueue(caller, units).unwrap());
        assert_eq!(
            [&large, &small, &other, &late].map(Permit::is_queued),
            [true, true, false, true]
        );

        drop(held);
        assert_eq!([&large, &small, &late].map(Permit::is_queued), [false, true, true]);
        drop((small, other));

        assert!(!late.is_queued());
        assert_eq!(pool.in_use.lock().total, 3);
    }

    #[test]
    fn a_full_queue_rejects_only_requests_that_would_wait() {
        let pool = PermitPool::new(1, 2);

        let _permits: Vec<_> = (0..=QUEUED_MAX).map(|_| pool.enqueue("a", 1).unwrap()).collect();

        assert!(pool.enqueue("a", 1).unwrap_err().is_caller_limit);
        assert!(!pool.enqueue("b", 1).unwrap().is_queued());
    }

    #[tokio::test(start_paused = true)]
    async fn a_queued_request_waits_only_while_others_finish() {
        let (pool, clock) = (PermitPool::new(1, 1), OsClock::new());
        let [first, second, third, waiting] = [(); 4].map(|()| pool.enqueue((), 1).unwrap());
        assert!(waiting.wait_for_turn(&clock).await.is_err());
        let finish = async {
            for permit in [first, second, third] {
                clock.sleep(PROGRESS_INTERVAL * 3 / 4).await;
                drop(permit);
            }
        };

        assert!(join(waiting.wait_for_turn(&clock), finish).await.0.is_ok());
    }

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
