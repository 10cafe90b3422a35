//! The initiator's side of an exchange with one other replica. It compares Merkle roots, then
//! leaves, then row digests, and finally transfers the records that differ.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde_bytes::{ByteArray, ByteBuf};

use quorate_macros::boxed;

use crate::tables::replica::digest::digest_of;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::hooks::{RowWrite, WritePurpose};
use crate::tables::replica::message::{HandoffRow, QuorumStatus, ReadDetail, WireRowKey};
use crate::tables::replica::purge_watermarks::PurgeWatermarks;
use crate::tables::replica::row_key::RowKey;
use quorate_base::causality::HybridTime;
use quorate_base::env::{log, probe};
use quorate_base::merkle::{LeafSet, LeafSums, Root};
use quorate_base::ring::Partition;
use quorate_base::types::NodeId;

use super::diff::{Differences, RowPage};
use super::message::{
    ExchangeReport, ExchangeSummary, RepairOperation, RepairReply, TreeId, TreeRoot,
};
use super::service::{
    OutgoingRequest, PartitionScope, REQUEST_TIMEOUT, Repair, unavailable, unexpected,
};
use super::{local, metrics};

/// The maximum number of rows in one message.
pub(super) const BATCH_ROWS: usize = 256;
/// The size in bytes at which a message is full.
pub(super) const BATCH_BYTES: usize = 1 << 20;

/// The minimum pause between two batches.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// Returns the share of a full pause that follows these rows. Under load, each exchange
/// transfers a few writes that were in flight, and a full pause for each would stall the round.
fn pause_share(rows: &[HandoffRow]) -> f64 {
    let bytes: usize = rows.iter().map(|row| row.record.len() + row.inline_length as usize).sum();
    let filled = rows.len().max(bytes / (BATCH_BYTES / BATCH_ROWS)).min(BATCH_ROWS);
    filled as f64 / BATCH_ROWS as f64
}

/// An exchange in progress.
pub(super) struct ExchangeSession<'a> {
    pub(super) repair: &'a Repair,
    pub(super) scope: PartitionScope,
    peer: NodeId,
    /// The exchange ID, which is unique on this node.
    exchange: HybridTime,
    /// The local purge watermark at the start of the exchange.
    local_watermark: PurgeWatermarks,
    /// The peer's purge watermark at the start of the exchange.
    remote_watermark: PurgeWatermarks,
    report: ExchangeReport,
}

impl Repair {
    /// Runs an exchange of a partition with another replica.
    ///
    /// # Errors
    /// Returns an error if the peer does not respond or storage fails. Rows that were already
    /// transferred are retained.
    pub(super) async fn exchange(
        &self,
        scope: &PartitionScope,
        peer: NodeId,
    ) -> Result<ExchangeReport, ReplicationError> {
        self.run_exchange(scope, peer).await.map(|(report, _)| report)
    }

    /// Runs an exchange of a partition with `peer`. On success, this node has everything that
    /// `peer` held when the call started. An exchange that `peer` initiates gives no such
    /// guarantee, because `peer` reads its leaves before it sends its first request. Returns `None`
    /// if the exchange was incomplete.
    ///
    /// # Errors
    /// Returns an error if the peer does not respond or storage fails.
    #[boxed]
    pub async fn meet(
        &self,
        partition: Partition,
        peer: NodeId,
    ) -> Result<Option<ExchangeSummary>, ReplicationError> {
        let scope = self.scope(partition)?;
        let (report, quorum_status) = self.run_exchange(&scope, peer).await?;
        self.pause_for(Duration::ZERO).await;
        Ok(report
            .complete
            .then_some(ExchangeSummary { standing: quorum_status, pulled: report.pulled }))
    }

    /// Works like [`Repair::exchange`], and also returns whether the peer counts toward quorums.
    pub(super) async fn run_exchange(
        &self,
        scope: &PartitionScope,
        peer: NodeId,
    ) -> Result<(ExchangeReport, QuorumStatus), ReplicationError> {
        let result = Box::pin(self.exchange_all(scope, peer)).await;
        let outcome = match &result {
            Ok((report, _)) if report.complete => "complete",
            Ok(_) => "incomplete",
            Err(_) => "failed",
        };
        metrics::EXCHANGES.with_label_values(&[outcome]).inc();
        log::trace!(partition = %scope.partition, %peer, ?result, "exchange ended");
        result
    }

    async fn exchange_all(
        &self,
        scope: &PartitionScope,
        peer: NodeId,
    ) -> Result<(ExchangeReport, QuorumStatus), ReplicationError> {
        if !self.built.load(Ordering::Acquire) {
            return Err(unavailable("this node is still building its Merkle trees".to_owned()));
        }
        let min_factor = self.min_shared_factor(scope, peer);
        let min_factor = min_factor.ok_or_else(|| {
            unavailable("the two nodes share no rows in this partition".to_owned())
        })?;
        let exchange = self.context().now();
        let local_watermark = self.purge_watermarks(scope.partition);
        let (partition, state) =
            (scope.partition, self.replica_state(scope.partition, scope.epoch()));
        let trees = self.read_trees(scope).await?;
        let shared = trees.roots.iter().filter(|(tree, _)| tree.n >= min_factor);
        let roots = shared.map(|(&tree, &root)| TreeRoot { tree, root }).collect();
        let operation = RepairOperation::Compare { roots, exchange };
        let (reply, _) = self.call(scope, peer, operation, Bytes::new()).await?;
        let RepairReply::Compared {
            watermark: peer_watermark,
            missing,
            differing: differing_trees,
            has_journal: _,
            is_settled,
            quorum_status,
        } = reply
        else {
            return Err(unexpected(&reply));
        };
        self.purge_demand.lock().record((partition, peer), is_settled);
        if self.purge_watermarks(partition) != local_watermark {
            // The watermark sent to the peer no longer matches the roots that the peer compared.
            return Err(unavailable(
                "this node purged the partition during the exchange".to_owned(),
            ));
        }
        let mut session = ExchangeSession {
            repair: self,
            scope: scope.clone(),
            peer,
            exchange,
            local_watermark,
            remote_watermark: peer_watermark,
            report: ExchangeReport {
                complete: true,
                missing_local: self.missing_rows(partition).await?,
                missing_remote: missing,
                had_equal_watermarks: local_watermark == peer_watermark,
                ..ExchangeReport::default()
            },
        };
        let in_sync = differing_trees.is_empty() && local_watermark == peer_watermark;
        if !in_sync {
            for tree in differing_trees.into_iter().filter(|tree| tree.n >= min_factor) {
                session.sync_tree(tree).await?;
            }
            session.finish().await?;
        }
        if session.report.complete {
            self.record_exchange(partition, peer, quorum_status, Some(state));
        }
        Ok((session.report, quorum_status))
    }
}

impl ExchangeSession<'_> {
    /// Returns the local and the remote purge watermark for the rows of a tree.
    const fn watermarks_of(&self, tree: TreeId) -> (HybridTime, HybridTime) {
        (self.local_watermark.of(tree.table), self.remote_watermark.of(tree.table))
    }

    pub(super) async fn send_request(
        &self,
        operation: RepairOperation,
        attachment: Bytes,
    ) -> Result<(RepairReply, Bytes), ReplicationError> {
        // After a split, the local rows may cover only a part of what the peer compares.
        self.repair.check_scope(&self.scope)?;
        // Always send the watermark from the start of the exchange. A later watermark would make
        // the peer trust rows that were read before a purge.
        let request = OutgoingRequest {
            call: operation,
            attachment,
            watermark: self.local_watermark,
            timeout: REQUEST_TIMEOUT,
        };
        self.repair.call_with_watermark(&self.scope, self.peer, request).await
    }

    /// Synchronizes the rows of one tree.
    async fn sync_tree(&mut self, tree: TreeId) -> Result<(), ReplicationError> {
        let local = &self.repair.read_leaves(&self.scope, tree).await?;
        let remote = self.leaves(tree).await?;
        let mut leaves = local.differing(&remote);
        // If one side is empty, a scan reads nothing but differences.
        if !leaves.is_empty() && !local.is_empty() && !remote.is_empty() {
            leaves = Box::pin(self.search_journals(tree, (local, &remote))).await?;
        }
        if leaves.is_empty() {
            return Ok(());
        }
        probe::sometimes("an exchange scans a partition");
        metrics::DIFFERING_LEAVES.with_label_values(&["scan"]).inc_by(leaves.len() as u64);
        let mut explained = false;
        let mut from = Some(Bytes::new());
        while let Some(start) = from {
            let (local, remote) = self.pages(tree, &leaves, start).await?;
            let differences = Differences::between(&local, &remote);
            explained |= !differences.is_empty() || differences.missing_on_one_side > 0;
            self.transfer(tree, &differences).await?;
            from = differences.next;
        }
        if !explained && self.are_sums_wrong(tree, &leaves, (local, &remote)).await? {
            probe::sometimes("Merkle leaves are recomputed");
            self.send_request(RepairOperation::Recount { tree }, Bytes::new()).await?;
            self.repair.check_leaves(self.scope.partition, tree.table).await?;
            self.report.complete = false;
        }
        Ok(())
    }

    /// Transfers the differing rows in both directions.
    pub(super) async fn transfer(
        &mut self,
        tree: TreeId,
        differences: &Differences,
    ) -> Result<(), ReplicationError> {
        self.pull(tree, differences.keys_to_pull()).await?;
        self.push(tree, differences).await
    }

    /// Fetches the peer's leaves of a tree.
    async fn leaves(&self, tree: TreeId) -> Result<LeafSums, ReplicationError> {
        let (reply, bytes) =
            self.send_request(RepairOperation::Leaves { tree }, Bytes::new()).await?;
        let RepairReply::Leaves = reply else { return Err(unexpected(&reply)) };
        LeafSums::decode(&bytes)
            .ok_or_else(|| unavailable("the peer sent malformed Merkle leaves".to_owned()))
    }

    /// Returns whether one side's Merkle leaf sums are wrong, given that these leaves differed but
    /// their rows did not. A leaf that has changed since the comparison proves nothing, because the
    /// two sides may have read it before and after the same write.
    async fn are_sums_wrong(
        &self,
        tree: TreeId,
        leaves: &LeafSet,
        (local, remote): (&LeafSums, &LeafSums),
    ) -> Result<bool, ReplicationError> {
        let local_now = self.repair.read_leaves(&self.scope, tree).await?;
        let remote_now = self.leaves(tree).await?;
        let is_untouched =
            |leaf| local_now.of(leaf) == local.of(leaf) && remote_now.of(leaf) == remote.of(leaf);
        Ok(leaves.iter().any(is_untouched))
    }

    async fn pages(
        &self,
        tree: TreeId,
        leaves: &LeafSet,
        from: Bytes,
    ) -> Result<(RowPage, RowPage), ReplicationError> {
        let keys = self.scope.keys(tree.table);
        let (set, start) = (leaves.clone(), from.clone());
        let local = self
            .repair
            .rows()
            .scan_with(move |meta| local::read_page(meta, &keys, tree, &set, &start));
        let local = local.await?;
        let operation = RepairOperation::Keys {
            tree,
            leaves: ByteBuf::from(leaves.encode()),
            from: from.clone(),
        };
        Ok((local, self.request_page(operation, &from).await?))
    }

    /// Requests the page of row digests or journal entries that starts at `from`.
    pub(super) async fn request_page(
        &self,
        operation: RepairOperation,
        from: &Bytes,
    ) -> Result<RowPage, ReplicationError> {
        let (reply, bytes) = self.send_request(operation, Bytes::new()).await?;
        let RepairReply::Keys { next, .. } = reply else { return Err(unexpected(&reply)) };
        // Reject a page that makes no progress, because it would be requested forever.
        let forward = next.as_ref().is_none_or(|next| next > from);
        let remote = RowPage::decode(bytes, next).filter(|_| forward);
        remote.ok_or_else(|| unavailable("the peer sent a malformed page of rows".to_owned()))
    }

    /// Fetches and merges the peer's records for these keys.
    async fn pull(&mut self, tree: TreeId, keys: Vec<Bytes>) -> Result<(), ReplicationError> {
        let mut rest = &keys[..];
        while !rest.is_empty() {
            let operation = RepairOperation::Records {
                tree,
                keys: rest[..rest.len().min(BATCH_ROWS)].to_vec(),
            };
            let (reply, bytes) = self.send_request(operation, Bytes::new()).await?;
            let RepairReply::Records { rows, examined, corrupt: corrupt_rows } = reply else {
                return Err(unexpected(&reply));
            };
            let examined = usize::try_from(examined).unwrap_or(0).min(rest.len());
            if examined == 0 {
                return Err(unavailable("the peer returned none of the requested rows".to_owned()));
            }
            rest = &rest[examined..];
            self.report.complete &= corrupt_rows == 0;
            let share = pause_share(&rows);
            self.merge(tree, rows, bytes).await?;
            self.repair.sleep(self.repair.backpressure().mul_f64(share).max(PAUSE_MIN)).await;
        }
        Ok(())
    }

    async fn merge(
        &mut self,
        tree: TreeId,
        rows: Vec<HandoffRow>,
        bytes: Bytes,
    ) -> Result<(), ReplicationError> {
        let replica = self.repair.coordinator.replica();
        let rows = super::responder::unpack(&self.scope, rows, bytes).map_err(unavailable)?;
        let mut already_purged = Vec::new();
        let mut to_merge = Vec::new();
        let (local, remote) = self.watermarks_of(tree);
        for handoff_row in rows {
            let timestamp = replica.stamp_of(tree.table, &handoff_row.record)?.time;
            let purged = timestamp <= local && remote < local;
            let contents =
                replica.fetch(&handoff_row.row, self.scope.partition, ReadDetail::Digest).await?;
            if purged && contents.record.is_none() {
                let key = handoff_row.row.stored(self.scope.partition).slice(4..);
                already_purged.push((key, ByteArray::new(digest_of(&handoff_row.record))));
                continue;
            }
            to_merge.push(handoff_row);
        }
        let partition = self.scope.partition;
        let purpose = WritePurpose::Exchange { floor: remote };
        let writes = to_merge.iter().map(|handoff_row| {
            let (row, record, inline, n) =
                (&handoff_row.row, &handoff_row.record, &handoff_row.inline, handoff_row.n);
            replica.write(RowWrite { row, partition, n, purpose, record, inline, epoch: None })
        });
        for written in futures_util::future::join_all(writes).await {
            match written {
                Ok(_) => self.report.pulled += 1,
                Err(error) => {
                    log::debug!(%error, "failed to merge a row pulled from a peer");
                    self.report.complete = false;
                }
            }
        }
        if !already_purged.is_empty() {
            let operation = RepairOperation::ErasePurged { tree, rows: already_purged };
            let (reply, _) = self.send_request(operation, Bytes::new()).await?;
            let RepairReply::Erased { rows } = reply else { return Err(unexpected(&reply)) };
            self.report.erased += rows;
        }
        Ok(())
    }

    /// Sends the rows that the peer lacks or holds in an older state. The peer's records must
    /// already be merged locally.
    async fn push(
        &mut self,
        tree: TreeId,
        differences: &Differences,
    ) -> Result<(), ReplicationError> {
        let absent = differences.local.iter().map(|row| (&row.key, None));
        let older =
            differences.conflicts.iter().map(|conflict| (&conflict.key, Some(conflict.remote)));
        let (mut batch, mut bytes) = (Vec::new(), BytesMut::new());
        let mut batch_bytes = 0;
        for (key, remote) in absent.chain(older) {
            let Some(row) = RowKey::parse(tree.table, key) else { continue };
            let Some(handoff_row) = self.handoff_row(tree, row, remote, &mut bytes).await? else {
                continue;
            };
            batch_bytes +=
                key.len() + handoff_row.record.len() + handoff_row.inline_length as usize;
            batch.push(handoff_row);
            if batch.len() >= BATCH_ROWS || batch_bytes >= BATCH_BYTES {
                self.send(std::mem::take(&mut batch), std::mem::take(&mut bytes)).await?;
                batch_bytes = 0;
            }
        }
        self.send(batch, bytes).await
    }

    /// Reads a row for a push. Returns `None` if the peer does not need the row or must not receive
    /// it.
    async fn handoff_row(
        &mut self,
        tree: TreeId,
        row: RowKey,
        remote: Option<[u8; 16]>,
        bytes: &mut BytesMut,
    ) -> Result<Option<HandoffRow>, ReplicationError> {
        let (replica, partition) = (self.repair.coordinator.replica(), self.scope.partition);
        let contents = match replica.fetch(&row, partition, ReadDetail::RecordAndBytes).await {
            Ok(contents) => contents,
            Err(error) => {
                log::error!(
                    %error,
                    "skipped a row that a peer needs because the local copy is corrupt"
                );
                self.report.complete = false;
                return Ok(None);
            }
        };
        let Some(record) = contents.record else { return Ok(None) };
        let digest = digest_of(&record);
        if remote == Some(digest) {
            return Ok(None);
        }
        let timestamp = replica.stamp_of(tree.table, &record)?.time;
        let (local_watermark, remote_watermark) = self.watermarks_of(tree);
        if local_watermark < remote_watermark && remote.is_none() && timestamp <= remote_watermark {
            // The peer once held this row and has purged it, after all replicas agreed that it was
            // deleted.
            let erased = replica.erase(&row, partition, Some(digest)).await?;
            self.report.erased += u64::from(erased);
            probe::sometimes("an exchange erases a row that the peer purged");
            return Ok(None);
        }
        bytes.extend_from_slice(&contents.inline);
        let inline_length = u32::try_from(contents.inline.len()).unwrap_or(u32::MAX);
        Ok(Some(HandoffRow { row: WireRowKey::of(&row), n: tree.n, record, inline_length }))
    }

    async fn send(
        &mut self,
        rows: Vec<HandoffRow>,
        bytes: BytesMut,
    ) -> Result<(), ReplicationError> {
        if rows.is_empty() {
            return Ok(());
        }
        let (sent, share) = (rows.len(), pause_share(&rows));
        let (reply, _) = self.send_request(RepairOperation::Push { rows }, bytes.freeze()).await?;
        let RepairReply::Pushed { durable, pause_millis } = reply else {
            return Err(unexpected(&reply));
        };
        let accepted = durable.iter().filter(|durable| **durable).count();
        self.report.pushed += accepted as u64;
        self.report.complete &= accepted == sent;
        let pause = Duration::from_millis(u64::from(pause_millis)).max(self.repair.backpressure());
        self.repair.sleep(pause.mul_f64(share).max(PAUSE_MIN)).await;
        Ok(())
    }

    /// Reports the result to the peer. If the exchange is complete, the side with the lower purge
    /// watermark adopts the higher one.
    async fn finish(&mut self) -> Result<(), ReplicationError> {
        let (repair, partition) = (self.repair, self.scope.partition);
        let operation =
            RepairOperation::Finish { complete: self.report.complete, exchange: self.exchange };
        let (reply, _) = self.send_request(operation, Bytes::new()).await?;
        let RepairReply::Finished { missing } = reply else { return Err(unexpected(&reply)) };
        self.report.missing_remote = missing;
        let covers_all_rows = repair.shares_all(&self.scope, repair.me(), self.peer);
        if self.report.complete
            && self.local_watermark.is_behind(self.remote_watermark)
            && covers_all_rows
        {
            self.report.erased += repair.purge(partition, self.remote_watermark).await?;
        }
        self.report.missing_local = repair.missing_rows(partition).await?;
        let count = |how: &str, rows| metrics::ROWS.with_label_values(&[how]).inc_by(rows);
        count("pulled", self.report.pulled);
        count("pushed", self.report.pushed);
        count("erased", self.report.erased);
        repair.counters.pulled.fetch_add(self.report.pulled, Ordering::Relaxed);
        repair.counters.pushed.fetch_add(self.report.pushed, Ordering::Relaxed);
        Ok(())
    }
}

/// Returns the trees whose local root differs from the peer's, including trees that exist on only
/// one side. Trees with a replication factor below `min_factor` are skipped, because the two nodes
/// do not share them.
pub(super) fn differing_trees(
    local: &std::collections::BTreeMap<TreeId, Root>,
    peer_roots: &[TreeRoot],
    min_factor: u8,
) -> Vec<TreeId> {
    let remote = |tree: &TreeId| {
        peer_roots
            .iter()
            .find(|peer_root| peer_root.tree == *tree)
            .map_or(Root::EMPTY, |peer_root| peer_root.root)
    };
    let unknown =
        peer_roots.iter().map(|peer_root| peer_root.tree).filter(|tree| !local.contains_key(tree));
    let mut trees: Vec<TreeId> = local.keys().copied().chain(unknown).collect();
    trees.retain(|tree| {
        let root = local.get(tree).copied().unwrap_or(Root::EMPTY);
        tree.n >= min_factor && root != remote(tree)
    });
    trees
}
