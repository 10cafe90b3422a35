//! Revisions, which are background changes to a last-write-wins record that never override a
//! client's write.
//!
//! A revision keeps the timestamp of the write that it revises and sorts directly after it
//! ([`Version::revised`](crate::tables::Version::revised)). Every later write or deletion
//! therefore wins over the revision, whichever of the two reaches a replica first.
//!
//! # Invariants
//! 1. A revision is sent as a repair, so it cannot recreate a record whose tombstone was purged.
//! 2. A revision is durable on one replica before that replica's fence passes the time at which
//!    work on the revision began. The fence is the time below which a replica rejects client
//!    writes. Garbage collection relies on this invariant when it checks whether a revision's new
//!    extents are orphaned.
//! 3. Two concurrent revisions of one write have the same sort position, and all replicas keep the
//!    same one. A caller that depends on its revision must read the record again.

use bytes::Bytes;
use futures_util::future::join_all;

use quorate_macros::boxed;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::merge::encode_record;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::Record;
use quorate_base::causality::HybridTime;

use super::QuorumCoordinator;
use super::level::Level;
use super::plan::ReplicaPlan;

impl QuorumCoordinator {
    /// Stores `record` as a revision of the original write. `record` is a changed copy of a record
    /// that was just read. This node must be one of the `n` replicas of `row`, and the record must
    /// have no inline bytes. `begun` must precede the first byte of any extent that the revision
    /// introduces.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Moved`] or [`ReplicationError::TooLate`] if nothing was stored.
    /// Returns [`ReplicationError::Unavailable`] if a replica failed, in which case repair spreads
    /// the revision from the other replicas.
    pub async fn revise<R: Record>(
        &self,
        row: &RowKey,
        n: usize,
        mut record: R,
        begun: HybridTime,
    ) -> Result<(), ReplicationError> {
        record.set_version(record.version().revised());
        self.store_revision(row, n, encode_record(&record)?, begun).await
    }

    #[boxed]
    async fn store_revision(
        &self,
        row: &RowKey,
        n: usize,
        record: Bytes,
        begun: HybridTime,
    ) -> Result<(), ReplicationError> {
        let layout = self.layout()?;
        super::plan::check_sole_holders(&layout, row.table, row.partition(&layout), n)?;
        let plan = ReplicaPlan::for_partition(&layout, row.partition(&layout), n, Level::All)?;
        let me = self.context.node;
        if !plan.is_owner(me) {
            return Err(ReplicationError::Moved);
        }
        if begun <= self.replica.local_status().watermarks.of(plan.partition).fence {
            let reason = "the revision started before the partition's write fence";
            return Err(ReplicationError::TooLate(reason.to_owned()));
        }
        self.replicate(me, row, plan.n, record.clone()).await?;
        let lost = &layout.rebalance().lost;
        let others = plan.owners.iter().filter(|node| **node != me && !lost.contains(node));
        let sent = others.map(|node| self.replicate(*node, row, plan.n, record.clone()));
        join_all(sent).await.into_iter().collect()
    }
}
