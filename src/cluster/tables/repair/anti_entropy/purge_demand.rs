//! The demand for purges in a partition that has no tombstones.
//!
//! A purge also frees orphaned extents, promises and the rows of deleted buckets. Each replica
//! tells the driver in every exchange whether it waits for one of those. If none does, the
//! partition is *settled*, and its fence stays where it is. Omitting a purge is always safe.
//!
//! # Failure handling
//! - *A replica restarts and forgets a request.* The orphan scanner repeats the request in each
//!   pass.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::purge_index::PurgeIndex;
use crate::tables::replica::table::TableId;
use quorate_base::env::Monotonic;
use quorate_base::ring::Partition;
use quorate_base::types::NodeId;
use quorate_store::{Family, FamilyVersion};

use super::index_check::Selection;
use super::service::{PartitionScope, Repair};

/// The time for which a partition counts as in use after a change. The orphan scanner may need that
/// long to request a purge for the new extents. With a longer purge lag, no purge can pass them before that.
const IN_USE_PERIOD: Duration = Duration::from_secs(600);

/// The evidence that partitions are settled.
#[derive(Default)]
pub(super) struct PurgeDemand {
    /// Each partition's change count, and the time at which that count was first seen.
    changes: BTreeMap<Partition, (u64, Monotonic)>,
    /// The version of the votes at which each partition had no promise without a record.
    without_promises: BTreeMap<Partition, FamilyVersion>,
    /// The other replicas that were not settled in their last exchange.
    unsettled: BTreeSet<(Partition, NodeId)>,
}

impl PurgeDemand {
    fn is_in_use(&mut self, partition: Partition, changes: u64, now: Monotonic) -> bool {
        let seen = self.changes.entry(partition).or_insert((changes, now));
        if seen.0 != changes {
            *seen = (changes, now);
        }
        now.since(seen.1) < IN_USE_PERIOD
    }

    /// Records whether a replica reported that it is settled.
    pub(super) fn record(&mut self, replica: (Partition, NodeId), is_settled: Option<bool>) {
        match is_settled {
            Some(true) => self.unsettled.remove(&replica),
            _ => self.unsettled.insert(replica),
        };
    }
}

impl Repair {
    /// Returns whether no replica waits for a purge, as far as this node knows.
    pub(super) async fn are_all_settled(
        &self,
        scope: &PartitionScope,
    ) -> Result<bool, ReplicationError> {
        let partition = scope.partition;
        // If object data is lost, only a purge shows that the rows are in sync.
        let is_verified =
            self.verifications.inspect(partition, |it| it.is_some_and(|it| it.last.is_full()));
        let is_settled =
            |it: &NodeId| !self.purge_demand.lock().unsettled.contains(&(partition, *it));
        Ok(self.is_settled(scope).await?
            && is_verified
            && self.replicas(scope).iter().all(is_settled))
    }

    /// Returns whether the local replica has nothing but tombstones for a purge to free.
    pub(super) async fn is_settled(
        &self,
        scope: &PartitionScope,
    ) -> Result<bool, ReplicationError> {
        let (partition, replica) = (scope.partition, self.coordinator.replica());
        let (changes, now) = (replica.change_count(partition), self.context().clock.monotonic());
        if self.settings.purge_lag < IN_USE_PERIOD
            && self.purge_demand.lock().is_in_use(partition, changes, now)
        {
            return Ok(false);
        }
        self.request_sweeps()?;
        if !replica.activity.is_purge_requested(partition) {
            Box::pin(self.look_for_deleted_buckets(partition)).await;
        }
        Ok(!replica.activity.awaits_purge(partition) && !self.has_promises(scope).await?)
    }

    /// Makes a sweep that only reads, and requests a purge if it finds a row or fails. Every partition awaits a sweep
    /// after a start, and a purge would cost two syncs on each of its replicas.
    async fn look_for_deleted_buckets(&self, partition: Partition) {
        let replica = self.coordinator.replica();
        if !replica.activity.begin_sweep(partition) {
            return;
        }
        for table in TableId::SHARDED.into_iter().filter(|table| table.is_index()) {
            let page =
                self.select((partition, table), Selection::DeletedBuckets, Bytes::new()).await;
            if !page.is_ok_and(|it| it.rows.is_empty() && it.next.is_none()) {
                replica.activity.request_sweep(partition);
                replica.request_purge(partition);
                return;
            }
        }
    }

    /// Returns whether the partition may have promises without a record.
    async fn has_promises(&self, scope: &PartitionScope) -> Result<bool, ReplicationError> {
        let Some(version) = self.rows().edition(Family::Votes) else { return Ok(true) };
        if self.purge_demand.lock().without_promises.get(&scope.partition) == Some(&version) {
            return Ok(false);
        }
        let tables = TableId::SHARDED.into_iter().filter(|table| table.has_rounds());
        let ranges: Vec<_> = tables
            .flat_map(|table| PurgeIndex::Promises.ranges(&scope.keys(table), table))
            .collect();
        let search = self.rows().scan_with(move |meta| {
            let mut is_found = false;
            for range in &ranges {
                meta.first_key(Family::Local, range, &mut |_| is_found = true)?;
            }
            Ok(is_found)
        });
        let is_found = search.await?;
        if !is_found {
            self.purge_demand.lock().without_promises.insert(scope.partition, version);
        }
        Ok(is_found)
    }
}
