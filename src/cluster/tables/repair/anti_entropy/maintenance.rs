//! The worker that maintains the state that repair derives from the rows. It builds the Merkle
//! leaves if necessary, expires the journal, and checks the leaves and indexes against the rows.
//!
//! The check is the only routine scan of anti-entropy. It visits one partition at a time and
//! stores its position, so a restart neither repeats nor postpones it. Without clients, it waits for
//! the maintenance window and catches up there.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::table::TableId;
use quorate_base::env::{Idleness, NextStep, Step, UnixMillis, Worker, log};
use quorate_base::ring::{Layout, Partition};
use quorate_store::{Batch, Family};

use super::metrics;
use super::service::Repair;

/// The node-local key that stores the [`CheckCursor`].
const CURSOR_KEY: &[u8] = b"leaves|checked";
/// The time in which the check visits all partitions.
const CHECK_CYCLE: Duration = Duration::from_secs(14 * 24 * 3600);
/// The minimum and maximum pause between two runs of the worker.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The position of the check.
#[derive(Clone, Copy, Debug)]
struct CheckCursor {
    /// The lowest partition that the current cycle has not visited.
    next: Partition,
    /// The time at which the check of the previous partition was due.
    time: UnixMillis,
}

impl CheckCursor {
    fn encode(self) -> Vec<u8> {
        [&self.next.to_be_bytes()[..], &self.time.0.to_le_bytes()].concat()
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (next, time) = value.split_first_chunk::<4>()?;
        let time = UnixMillis(u64::from_le_bytes(time.try_into().ok()?));
        Some(Self { next: Partition::from_be_bytes(*next), time })
    }
}

impl Repair {
    /// Returns the worker, which stops when this service is dropped.
    pub(super) fn maintenance_worker(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, Option<CheckCursor>)> = |(repair, cursor)| {
            async move {
                let repair = repair.upgrade()?;
                let result = repair.maintain(cursor).await;
                let pause = result.as_ref().copied().unwrap_or_else(|error| {
                    log::warn!(%error, "failed to maintain the Merkle leaves and indexes; will retry");
                    PAUSE_MAX
                });
                let next = NextStep::after(pause.clamp(PAUSE_MIN, PAUSE_MAX));
                Some(repair.context().idleness().rest_for(next, pause).with_error_of(&result))
            }.boxed()
        };
        Worker::new("count of leaves", NextStep::now(), (Arc::downgrade(self), None), step)
            .counting("partitions", || metrics::PARTITIONS_CHECKED.get())
    }

    /// Does the work that is due, and returns the pause before the next run.
    async fn maintain(
        &self,
        cursor: &mut Option<CheckCursor>,
    ) -> Result<Duration, ReplicationError> {
        self.build_leaves().await?;
        let pause = self.settings.interval / 4;
        let Ok(layout) = self.coordinator.layout() else { return Ok(pause) };
        let expired = self.expire_journal(&layout).await;
        if self.paused.load(Ordering::Acquire) {
            return expired.map(|()| pause);
        }
        let until_check = self.check_if_due(&layout, cursor).await?;
        expired.map(|()| pause.min(until_check))
    }

    /// Checks the next partition if its turn has come. Otherwise returns the time until then.
    async fn check_if_due(
        &self,
        layout: &Layout,
        cursor: &mut Option<CheckCursor>,
    ) -> Result<Duration, ReplicationError> {
        let now = self.context().clock.wall();
        if cursor.is_none() {
            let stored = self.rows().scan_with(|meta| meta.get(Family::Local, CURSOR_KEY)).await?;
            *cursor = stored.and_then(|stored| CheckCursor::decode(&stored));
        }
        let (mut advanced, mut checked) = (CheckCursor { next: Partition(0), time: now }, Ok(()));
        if let Some(CheckCursor { next, time }) = *cursor {
            let partitions = u32::try_from(layout.all_partitions().count()).unwrap_or(u32::MAX);
            // A time in the future comes from a clock that was ahead, and must not stall the check.
            let elapsed = Duration::from_millis(now.0.abs_diff(time.0));
            let share = CHECK_CYCLE / partitions.max(1);
            if let Some(remaining) = share.checked_sub(elapsed) {
                return Ok(remaining);
            }
            let postponement = self.context().idleness().until_maintenance();
            if !postponement.is_zero() {
                return Ok(postponement);
            }
            if time < now && elapsed <= share + Idleness::postponement_max(CHECK_CYCLE) {
                advanced.time.0 = time.0.saturating_add(share.as_secs() * 1_000);
            }
            let partition = layout.all_partitions().find(|it| *it >= next).unwrap_or(Partition(0));
            // Advance even after a failure, so that one unreadable block does not stop the cycle.
            checked = self.check_partition(partition).await;
            advanced.next = Partition(partition.as_u32().wrapping_add(1));
        }
        *cursor = Some(advanced);
        let mut batch = Batch::new();
        batch.put(Family::Local, CURSOR_KEY, advanced.encode());
        self.rows().commit(batch).await?;
        checked.map(|()| Duration::ZERO)
    }

    async fn check_partition(&self, partition: Partition) -> Result<(), ReplicationError> {
        for table in TableId::SHARDED {
            self.check_leaves(partition, table).await?;
            self.check_indexes(partition, table).await?;
        }
        let replica = self.coordinator.replica();
        let promises = replica.purge_unindexed_promises(partition, self.purged(partition)).await?;
        metrics::INDEX_CORRECTIONS.inc_by(promises);
        metrics::PARTITIONS_CHECKED.inc();
        Ok(())
    }
}
