//! Gateway-local locks that serialize multi-step operations on a row. Correctness does not depend
//! on them, because Paxos orders the operations of different gateways. They only avoid retries
//! between operations on the same gateway.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::tables::RowKey;
use quorate_base::env::{Clock, Monotonic, timeout_at};

/// The number of lock stripes. Rows that share a stripe wait for each other, which is harmless.
const LOCK_STRIPES: usize = 1_024;

/// A striped set of row locks.
pub struct RowLocks(Vec<Arc<Mutex<()>>>);

impl Default for RowLocks {
    fn default() -> Self {
        Self(std::iter::repeat_with(Arc::default).take(LOCK_STRIPES).collect())
    }
}

impl RowLocks {
    /// Acquires the lock for a row, without a timeout.
    pub async fn wait(&self, row: &RowKey) -> OwnedMutexGuard<()> {
        self.stripe(row).lock_owned().await
    }

    /// Acquires the lock for a row, or returns `None` if the deadline `until` passes first.
    pub async fn wait_until(
        &self,
        row: &RowKey,
        clock: &dyn Clock,
        until: Monotonic,
    ) -> Option<OwnedMutexGuard<()>> {
        timeout_at(clock, until, self.wait(row)).await
    }

    /// Returns whether the lock for a row is currently held.
    #[must_use]
    pub fn is_taken(&self, row: &RowKey) -> bool {
        self.stripe(row).try_lock().is_err()
    }

    fn stripe(&self, row: &RowKey) -> Arc<Mutex<()>> {
        let key = [&row.routing[..], &row.sort[..]].concat();
        // Reading from a slice cannot fail.
        let hash = murmur3::murmur3_32(&mut &key[..], 0).unwrap_or_default();
        let index = usize::try_from(hash).unwrap_or_default() % LOCK_STRIPES;
        self.0.get(index).map(Arc::clone).unwrap_or_default()
    }
}
