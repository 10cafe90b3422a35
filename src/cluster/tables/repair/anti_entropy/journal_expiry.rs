//! The expiry of the journal entries that no exchange needs anymore.
//!
//! An entry expires once all replicas were verified after its change. While a replica is down,
//! entries expire by age instead, and the replica's return then costs a scan. Exchanges ignore an
//! expired entry until the store drops it.

use std::sync::Arc;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::journal::JournalCutoffs;
use crate::tables::replica::node_context::CLOCK_DRIFT_MAX;
use crate::tables::replica::replica_set::ReplicaSet;
use quorate_base::env::UnixMillis;
use quorate_base::ring::{Layout, Partition};

use super::service::Repair;

/// The number of repair intervals for which an unverified entry is retained, which is 12 hours by
/// default.
const RETENTION_INTERVALS: u32 = 72;

impl Repair {
    /// Advances the cutoffs of all partitions. This reads and writes no entry.
    pub(super) async fn expire_journal(
        &self,
        layout: &Arc<Layout>,
    ) -> Result<(), ReplicationError> {
        let retention = self.settings.interval.saturating_mul(RETENTION_INTERVALS);
        let retention = u64::try_from(retention.as_millis()).unwrap_or(u64::MAX);
        let by_age = UnixMillis(self.context().confirmed_time().get().0.saturating_sub(retention));
        let owned = ReplicaSet::partitions_of(layout, self.me(), self.max_replication_factor())
            .map(|partition| (partition, self.verified_until(partition).max(by_age)))
            .collect();
        let others = self.context().clock.wall();
        let cutoffs = Arc::new(JournalCutoffs { layout: Arc::clone(layout), owned, others });
        *self.journal_cutoffs.lock() = Some(Arc::clone(&cutoffs));
        Ok(self.rows().scan_with(move |meta| meta.expire_rows(cutoffs)).await?)
    }

    /// Returns the time before which exchanges ignore the entries of a partition.
    pub(super) fn journal_cutoff(&self, partition: Partition) -> UnixMillis {
        let cutoffs = self.journal_cutoffs.lock();
        cutoffs.as_ref().and_then(|it| it.owned.get(&partition)).copied().unwrap_or_default()
    }

    /// Returns the time on this node's clock before which all replicas have every change.
    fn verified_until(&self, partition: Partition) -> UnixMillis {
        let verified = self.verifications.inspect(partition, |state| state?.full);
        // A purge also verifies the rows, even if object data is lost.
        let verified = verified.unwrap_or_default().max(self.purged(partition));
        UnixMillis(verified.millis().saturating_sub(CLOCK_DRIFT_MAX.as_secs() * 1_000))
    }
}
