//! Handoff of non-owned rows. A node sends the rows to their replicas and then deletes them
//! locally. A non-owned row belongs to a partition that the node does not replicate. The node has
//! either left that partition, or copied it for a rebalance plan that has since changed.
//!
//! # Failure handling
//! - *A replica is down.* The row stays until all replicas have the row and its bytes.
//! - *A replica has just lost a disk.* Until the replica has flagged all extents of that disk as
//!   missing, it may hold a row without holding the row's bytes.
//! - *The row also has a hint for a replica that was down.* The row is deleted together with its
//!   last hint.
//! - *The replicas purged the row long ago.* They acknowledge the row without storing it.
//! - *The replicas have purged since this node left.* They hold every acknowledged write below their
//!   watermark, so an older row is deleted without being sent. It could be an unacknowledged write
//!   whose body was freed. The bytes of an extent that is still live are sent at any age.
//! - *The node crashes during the handoff.* The remaining rows are compared again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use quorate_base::causality::HybridTime;
use quorate_macros::boxed;
use serde_bytes::ByteBuf;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::message::{HandoffRow, ReadDetail, WireRowKey};
use crate::tables::replica::non_owned::NonOwnedRow;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::TableId;
use quorate_base::env::{log, probe};
use quorate_base::merkle::LeafSet;
use quorate_base::reconfiguration::{ReplicaAssignments, may_drop_replica};
use quorate_base::ring::{Partition, Reassignment};
use quorate_base::types::NodeId;

use super::diff::{RowDigest, RowPage};
use super::local;
use super::message::{RepairOperation, RepairReply, TreeId};
use super::service::{PartitionScope, Repair, unavailable, unexpected};

/// The number of rows per push request. Each row may carry up to 16 KiB of inline data.
const ROWS_PER_PUSH: usize = 32;

/// What one replica holds in the key range of a page.
struct ReplicaPage {
    rows: BTreeMap<Bytes, RowDigest>,
    /// The purge watermark of the table.
    purged: HybridTime,
}

impl Repair {
    /// Hands off this node's non-owned rows of a partition and deletes them locally. Returns the
    /// number of rows that remain.
    ///
    /// # Errors
    /// Returns an error if a replica does not respond or local storage fails.
    #[boxed]
    pub async fn hand_off(&self, partition: Partition) -> Result<usize, ReplicationError> {
        let (scope, me) = (self.scope(partition)?, self.me());
        let trees = self.read_trees(&scope).await?;
        let mut remaining = 0;
        for &tree in trees.roots.keys() {
            if !scope.replica_set().is_owner(me, usize::from(tree.n)) {
                remaining += self.hand_off_tree(&scope, tree).await?;
            }
        }
        Ok(remaining)
    }

    async fn hand_off_tree(
        &self,
        scope: &PartitionScope,
        tree: TreeId,
    ) -> Result<usize, ReplicationError> {
        let (partition, mut remaining) = (scope.partition, 0);
        let hint_targets: Vec<NodeId> = self.hints.stats().into_keys().collect();
        let non_owned = NonOwnedRow { hint_targets: &hint_targets, epoch: scope.epoch() };
        let assignments = ReplicaAssignments::of(&scope.layout, partition, usize::from(tree.n));
        let mut from = Some(Bytes::new());
        while let Some(start) = from {
            let (first, keys) = (start.clone(), scope.keys(tree.table));
            let page = self.rows().scan_with(move |meta| {
                local::read_page(meta, &keys, tree, &LeafSet::all(), &first)
            });
            let page = page.await?;
            let lacking = self.push_to_replicas(scope, tree, &start, &page).await?;
            probe::crash_point("rows handed off but not deleted");
            let deletes = page.rows.iter().map(|row| async {
                let may_drop = may_drop_row(&assignments, self.me(), lacking.get(&row.key));
                let replica = self.coordinator.replica();
                match RowKey::parse(tree.table, &row.key).filter(|_| may_drop) {
                    Some(key) => {
                        replica.remove_non_owned(&key, partition, row.digest, non_owned).await
                    }
                    None => Ok(false),
                }
            });
            // Run the deletes concurrently so that they share one fsync.
            for deleted in join_all(deletes).await {
                remaining += usize::from(!deleted?);
            }
            from = page.next;
            self.pause_for(Duration::ZERO).await;
        }
        if remaining == 0 {
            probe::sometimes("a node dropped its non-owned rows");
        }
        Ok(remaining)
    }

    /// Sends a page of rows to all replicas. Returns the replicas that still lack each row,
    /// omitting rows that all replicas have.
    async fn push_to_replicas(
        &self,
        scope: &PartitionScope,
        tree: TreeId,
        start: &Bytes,
        page: &RowPage,
    ) -> Result<BTreeMap<Bytes, BTreeSet<NodeId>>, ReplicationError> {
        let mut lacking: BTreeMap<Bytes, BTreeSet<NodeId>> = BTreeMap::new();
        let mut replicas = Vec::new();
        for &target in scope.replica_set().owners(usize::from(tree.n)) {
            replicas
                .push((target, self.fetch_row_digests(scope, target, tree, start, page).await?));
        }
        // A replica that is joining or rebuilding has no watermark with which to reject a row.
        let purged = replicas.iter().map(|(_, remote)| remote.purged).max().unwrap_or_default();
        for (target, remote) in replicas {
            let remote_page = ReplicaPage { purged, ..remote };
            let has = |row: &&RowDigest| {
                let remote = remote_page.rows.get(&row.key);
                remote.is_some_and(|remote| remote.digest == row.digest && !remote.missing)
            };
            let wanted: Vec<&RowDigest> = page.rows.iter().filter(|row| !has(row)).collect();
            for batch in wanted.chunks(ROWS_PER_PUSH) {
                for key in self.push_rows(scope, target, tree, batch, &remote_page).await? {
                    lacking.entry(key).or_default().insert(target);
                }
            }
        }
        Ok(lacking)
    }

    /// Fetches a replica's row digests for the key range of a page.
    async fn fetch_row_digests(
        &self,
        scope: &PartitionScope,
        target: NodeId,
        tree: TreeId,
        start: &Bytes,
        page: &RowPage,
    ) -> Result<ReplicaPage, ReplicationError> {
        let mut watermark = HybridTime::default();
        let (mut rows, mut from) = (BTreeMap::new(), Some(start.clone()));
        let last = page.rows.last().map(|row| row.key.clone());
        while let Some(first) = from.filter(|first| last.as_ref().is_some_and(|last| first <= last))
        {
            let leaves = ByteBuf::from(LeafSet::all().encode());
            let request = RepairOperation::Keys { tree, leaves, from: first.clone() };
            let (reply, bytes) = self.call(scope, target, request, Bytes::new()).await?;
            let RepairReply::Keys { next, unflagged, purged } = reply else {
                return Err(unexpected(&reply));
            };
            watermark = purged;
            let is_forward = next.as_ref().is_none_or(|next| *next > first);
            let remote_rows = RowPage::decode(bytes, next).filter(|_| is_forward);
            let remote_rows = remote_rows.ok_or_else(|| {
                unavailable("the replica sent an invalid page of row digests".to_owned())
            })?;
            for mut row in remote_rows.rows {
                // If the replica may have lost bytes that it has not flagged yet, treat them as
                // missing so that they are checked.
                row.missing |= unflagged;
                rows.insert(row.key.clone(), row);
            }
            from = remote_rows.next;
        }
        Ok(ReplicaPage { rows, purged: watermark })
    }

    /// Sends rows to one replica, with extent bytes before their rows. Returns the keys of the rows
    /// that the replica still lacks.
    async fn push_rows(
        &self,
        scope: &PartitionScope,
        target: NodeId,
        tree: TreeId,
        rows: &[&RowDigest],
        remote_page: &ReplicaPage,
    ) -> Result<Vec<Bytes>, ReplicationError> {
        let (replica, partition) = (self.coordinator.replica(), scope.partition);
        let (mut lacking, mut sent_keys) = (Vec::new(), Vec::new());
        let (mut pushed_rows, mut bytes) = (Vec::new(), BytesMut::new());
        // A replica for a higher replication factor has the current watermark, although no deletion
        // has reached the rows that it copied for a cancelled plan.
        let is_outdated = scope.layout.reassignment(partition).is_none_or(Reassignment::is_over)
            || self.purge_watermarks(partition).of(tree.table) < remote_page.purged;
        // The timestamp of a key with siblings describes only one of them.
        let has_missed_purge = tree.table != TableId::Kv && is_outdated;
        for digest in rows {
            let Some(row) = RowKey::parse(tree.table, &digest.key) else { continue };
            let contents = replica.fetch(&row, partition, ReadDetail::RecordAndBytes).await?;
            let Some(record) = contents.record else { continue };
            let remote = remote_page.rows.get(&digest.key);
            if has_missed_purge
                && remote.is_none_or(|remote| remote.digest != digest.digest)
                && replica.stamp_of(tree.table, &record)?.time <= remote_page.purged
            {
                continue;
            }
            // An extent row is either live or deleted, so a different digest means that one side
            // has deleted the extent.
            let is_deleted = remote.is_some_and(|remote| remote.digest != digest.digest);
            if tree.table == TableId::Extents
                && !is_deleted
                && let Err(reason) = self.hints.push_extent(target, &row, &record).await
            {
                log::debug!(%partition, %target, reason, "failed to hand off extent bytes; will retry");
                lacking.push(digest.key.clone());
                if remote.is_some() {
                    continue;
                }
                // Send the row anyway. A replica that has the row fetches its share of the bytes
                // itself.
            }
            bytes.extend_from_slice(&contents.inline);
            let inline_length = u32::try_from(contents.inline.len()).unwrap_or(u32::MAX);
            pushed_rows.push(HandoffRow {
                row: WireRowKey::of(&row),
                n: tree.n,
                record,
                inline_length,
            });
            sent_keys.push(digest.key.clone());
        }
        if pushed_rows.is_empty() {
            return Ok(lacking);
        }
        let request = RepairOperation::Push { rows: pushed_rows };
        let (reply, _) = self.call(scope, target, request, bytes.freeze()).await?;
        let RepairReply::Pushed { durable, pause_millis } = reply else {
            return Err(unexpected(&reply));
        };
        let rejected = sent_keys.into_iter().zip(durable).filter(|(_, durable)| !durable);
        lacking.extend(rejected.map(|(key, _)| key));
        self.pause_for(Duration::from_millis(u64::from(pause_millis))).await;
        Ok(lacking)
    }
}

/// Returns whether `node` may delete a row that it has sent to all replicas. `lacking` are the
/// replicas that still lack the row or its bytes, if there are any.
fn may_drop_row(
    assignments: &ReplicaAssignments,
    node: NodeId,
    lacking: Option<&BTreeSet<NodeId>>,
) -> bool {
    let replicas: BTreeSet<NodeId> =
        assignments.owners.iter().map(|assignment| assignment.node).collect();
    let merged_by = lacking.map_or_else(|| replicas.clone(), |lacking| &replicas - lacking);
    // A joining replica is known to count only once the layout no longer lists it as joining.
    let joining: BTreeSet<NodeId> = assignments.newcomers().map(|it| it.node).collect();
    let counting = &(&replicas - &joining);
    // This check is stricter than the model checker's: all replicas must have the row, not only a
    // majority.
    may_drop_replica(assignments, node, counting, &merged_by) && merged_by == replicas
}
