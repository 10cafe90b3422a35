//! The locks of single extents. A holder may wait for the disk, so waiters leave the runtime.

use std::collections::BTreeSet;

use parking_lot::{Condvar, Mutex};

use super::FragmentKey;
use quorate_base::env::leave_runtime;

/// The set of locked extents.
#[derive(Default)]
pub(super) struct ExtentLocks {
    locked: Mutex<BTreeSet<FragmentKey>>,
    unlocked: Condvar,
}

/// A guard that holds the locks of some extents.
pub(super) struct LockedExtents<'a> {
    locks: &'a ExtentLocks,
    keys: &'a [FragmentKey],
}

impl ExtentLocks {
    /// Locks all of `keys`, or returns `None` if one of them is locked.
    pub(super) fn try_lock<'a>(&'a self, keys: &'a [FragmentKey]) -> Option<LockedExtents<'a>> {
        insert_all(&mut self.locked.lock(), keys).then(|| LockedExtents { locks: self, keys })
    }

    /// Locks all of `keys` at once, so that two callers cannot deadlock.
    pub(super) fn lock<'a>(&'a self, keys: &'a [FragmentKey]) -> LockedExtents<'a> {
        let wait = || {
            let mut locked = self.locked.lock();
            while !insert_all(&mut locked, keys) {
                self.unlocked.wait(&mut locked);
            }
            LockedExtents { locks: self, keys }
        };
        self.try_lock(keys).unwrap_or_else(|| leave_runtime(wait))
    }
}

fn insert_all(locked: &mut BTreeSet<FragmentKey>, keys: &[FragmentKey]) -> bool {
    let are_free = !keys.iter().any(|key| locked.contains(key));
    if are_free {
        locked.extend(keys);
    }
    are_free
}

impl Drop for LockedExtents<'_> {
    fn drop(&mut self) {
        let mut locked = self.locks.locked.lock();
        for key in self.keys {
            locked.remove(key);
        }
        self.locks.unlocked.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::{ExtentLocks, FragmentKey};
    use quorate_base::types::ExtentId;

    #[test]
    fn lock_excludes_only_its_own_extents() {
        let key = |number| FragmentKey { extent: ExtentId::from_bytes([number; 16]), fragment: 0 };
        let (locks, keys) = (ExtentLocks::default(), [key(1), key(2), key(3)]);
        let held = locks.lock(&keys[..2]);

        assert!(locks.try_lock(&keys[1..]).is_none());
        assert!(locks.try_lock(&keys[2..]).is_some());
        std::thread::scope(|scope| {
            scope.spawn(|| drop(locks.lock(&keys)));
            drop(held);
        });
        assert!(locks.try_lock(&keys).is_some());
    }
}
