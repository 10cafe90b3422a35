//! The initiator's side of an exchange with one other replica. It compares Merkle roots, then
//! leaves, then row digests, and finally transfers the records that differ.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde_bytes::{ByteArray, ByteBuf};

use crate::causality::HybridTime;
use crate::env::probe;
use crate::merkle::{LeafSet, LeafSums, Root};
use crate::replication::copy::companion::{Purpose, RowWrite};
use crate::replication::copy::digest::digest_of;
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::message::{HandedRow, ReplicaStanding, RowName, Want};
use crate::replication::copy::table::RowKey;
use crate::ring::Partition;
use crate::types::NodeId;

use super::exchange::{Differences, RowPage};
use super::message::{Ask, Met, PairReport, RepairReply, TreeName, TreeRoot};
use super::service::{ANSWER, Asking, Repair, Scope, unavailable, unexpected};
use super::{figures, local};

/// The maximum number of rows in one message. The next constant limits their size in bytes.
pub(super) const BATCH_ROWS: usize = 256;
pub(super) const BATCH_BYTES: usize = 1 << 20;

/// The minimum pause between two batches.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// An exchange in progress.
struct Meeting<'a> {
    repair: &'a Repair,
    scope: Scope,
    peer: NodeId,
    /// The exchange ID, which is unique on this node.
    exchange: HybridTime,
    /// The local purge watermark at the start of the exchange. The next field is the peer's.
    my_floor: HybridTime,
    their_floor: HybridTime,
    report: PairReport,
}

impl Repair {
    /// Runs an exchange of a partition with another replica.
    ///
    /// # Errors
    /// Returns an error if the peer does not respond or storage fails. Rows that were already
    /// transferred are retained.
    pub(super) async fn exchange(
        &self,
        scope: &Scope,
        peer: NodeId,
    ) -> Result<PairReport, ReplicationError> {
        self.drive(scope, peer).await.map(|(report, _)| report)
    }

    /// Runs an exchange of a partition with `peer`. On success, this node has everything that
    /// `peer` held when the call started. An exchange that `peer` initiates gives no such
    /// guarantee, because `peer` reads its leaves before it sends its first request. Returns `None`
    /// if the exchange was incomplete.
    ///
    /// # Errors
    /// Returns an error if the peer does not respond or storage fails.
    pub async fn meet(
        &self,
        partition: Partition,
        peer: NodeId,
    ) -> Result<Option<Met>, ReplicationError> {
        let scope = self.scope(partition)?;
        let (report, standing) = self.drive(&scope, peer).await?;
        self.pause_for(Duration::ZERO).await;
        Ok(report.complete.then_some(Met { standing, pulled: report.pulled }))
    }

    async fn drive(
        &self,
        scope: &Scope,
        peer: NodeId,
    ) -> Result<(PairReport, ReplicaStanding), ReplicationError> {
        let done = self.exchange_all(scope, peer).await;
        let outcome = match &done {
            Ok((report, _)) if report.complete => "complete",
            Ok(_) => "incomplete",
            Err(_) => "failed",
        };
        figures::EXCHANGES.with_label_values(&[outcome]).inc();
        tracing::trace!(partition = %scope.partition, %peer, ?done, "exchange ended");
        done
    }

    async fn exchange_all(
        &self,
        scope: &Scope,
        peer: NodeId,
    ) -> Result<(PairReport, ReplicaStanding), ReplicationError> {
        if !self.built.load(Ordering::Acquire) {
            return Err(unavailable("this node is still building its Merkle trees".to_owned()));
        }
        let least = self.shared_from(scope, peer);
        let least = least.ok_or_else(|| {
            unavailable("the two nodes share no rows in this partition".to_owned())
        })?;
        let exchange = self.site().now();
        let my_floor = self.purged(scope.partition);
        let partition = scope.partition;
        let trees = self.rows().scan_with(move |meta| local::read_trees(meta, partition)).await?;
        let roots = self.roots.of(partition, &trees.sums).into_iter();
        let shared = roots.filter(|(tree, _)| tree.n >= least);
        let roots = shared.map(|(tree, root)| TreeRoot { tree, root }).collect();
        let ask = Ask::Compare { roots, exchange };
        let (reply, _) = self.ask(scope, peer, ask, Bytes::new()).await?;
        let RepairReply::Compared { floor, missing, differing, standing } = reply else {
            return Err(unexpected(&reply));
        };
        if self.purged(partition) != my_floor {
            // The watermark sent to the peer no longer matches the roots that it compared.
            return Err(unavailable(
                "this node purged the partition during the exchange".to_owned(),
            ));
        }
        let mut meeting = Meeting {
            repair: self,
            scope: scope.clone(),
            peer,
            exchange,
            my_floor,
            their_floor: floor,
            report: PairReport {
                complete: true,
                missing_here: self.hints.referenced(partition, trees.missing),
                missing_there: missing,
                ..PairReport::default()
            },
        };
        let in_sync = differing.is_empty() && my_floor == floor;
        if !in_sync {
            for tree in differing.into_iter().filter(|tree| tree.n >= least) {
                let mine = trees.sums.get(&tree).cloned().unwrap_or_default();
                meeting.tree(tree, &mine).await?;
            }
            meeting.finish().await?;
        }
        if meeting.report.complete {
            self.note_exchange(partition, peer, standing);
        }
        Ok((meeting.report, standing))
    }
}

impl Meeting<'_> {
    async fn ask(
        &self,
        ask: Ask,
        attachment: Bytes,
    ) -> Result<(RepairReply, Bytes), ReplicationError> {
        // Always send the watermark from the start of the exchange. A later watermark would make
        // the peer trust rows that were read before a purge.
        let asking = Asking { ask, attachment, floor: self.my_floor, patience: ANSWER };
        self.repair.ask_as_of(&self.scope, self.peer, asking).await
    }

    /// Synchronizes the rows of one tree.
    async fn tree(&mut self, tree: TreeName, mine: &LeafSums) -> Result<(), ReplicationError> {
        let theirs = self.leaves(tree).await?;
        let leaves = mine.differing(&theirs);
        let mut explained = leaves.is_empty();
        let mut from = Some(Bytes::new());
        while let Some(start) = from {
            let (mine, theirs) = self.pages(tree, &leaves, start).await?;
            let found = Differences::between(&mine, &theirs);
            explained |= !found.is_empty() || found.half_missing > 0;
            if !found.is_empty() {
                self.pull(tree, found.wanted()).await?;
                self.push(tree, &found).await?;
            }
            from = found.next;
        }
        if !explained && self.are_sums_wrong(tree, &leaves, (mine, &theirs)).await? {
            probe::sometimes("Merkle leaves are recomputed");
            self.ask(Ask::Recount { tree }, Bytes::new()).await?;
            self.repair.check(self.scope.partition, tree.table).await?;
            self.report.complete = false;
        }
        Ok(())
    }

    /// Fetches the peer's leaves of a tree.
    async fn leaves(&self, tree: TreeName) -> Result<LeafSums, ReplicationError> {
        let (reply, bytes) = self.ask(Ask::Leaves { tree }, Bytes::new()).await?;
        let RepairReply::Leaves = reply else { return Err(unexpected(&reply)) };
        LeafSums::decode(&bytes)
            .ok_or_else(|| unavailable("the peer sent malformed Merkle leaves".to_owned()))
    }

    /// Returns whether one side's sums are wrong, given that these leaves differed but their rows
    /// did not. A leaf that has changed since is no evidence, because the two sides may have read
    /// it before and after the same write.
    async fn are_sums_wrong(
        &self,
        tree: TreeName,
        leaves: &LeafSet,
        (mine, theirs): (&LeafSums, &LeafSums),
    ) -> Result<bool, ReplicationError> {
        let partition = self.scope.partition;
        let trees = self.repair.rows().scan_with(move |meta| local::read_trees(meta, partition));
        let mine_now = trees.await?.sums.remove(&tree).unwrap_or_default();
        let theirs_now = self.leaves(tree).await?;
        let is_untouched =
            |leaf| mine_now.of(leaf) == mine.of(leaf) && theirs_now.of(leaf) == theirs.of(leaf);
        Ok(leaves.iter().any(is_untouched))
    }

    async fn pages(
        &self,
        tree: TreeName,
        leaves: &LeafSet,
        from: Bytes,
    ) -> Result<(RowPage, RowPage), ReplicationError> {
        let partition = self.scope.partition;
        let (set, start) = (leaves.clone(), from.clone());
        let mine = self
            .repair
            .rows()
            .scan_with(move |meta| local::read_page(meta, partition, tree, &set, &start));
        let mine = mine.await?;
        let ask = Ask::Keys { tree, leaves: ByteBuf::from(leaves.encode()), from: from.clone() };
        let (reply, bytes) = self.ask(ask, Bytes::new()).await?;
        let RepairReply::Keys { next, .. } = reply else { return Err(unexpected(&reply)) };
        // Reject a page that makes no progress, because it would be requested forever.
        let forward = next.as_ref().is_none_or(|next| *next > from);
        let theirs = RowPage::decode(bytes, next).filter(|_| forward);
        Ok((
            mine,
            theirs
                .ok_or_else(|| unavailable("the peer sent a malformed page of rows".to_owned()))?,
        ))
    }

    /// Fetches and merges the peer's records for these keys.
    async fn pull(&mut self, tree: TreeName, keys: Vec<Bytes>) -> Result<(), ReplicationError> {
        let mut rest = &keys[..];
        while !rest.is_empty() {
            let ask = Ask::Records { tree, keys: rest[..rest.len().min(BATCH_ROWS)].to_vec() };
            let (reply, bytes) = self.ask(ask, Bytes::new()).await?;
            let RepairReply::Records { rows, looked, damaged } = reply else {
                return Err(unexpected(&reply));
            };
            let looked = usize::try_from(looked).unwrap_or(0).min(rest.len());
            if looked == 0 {
                return Err(unavailable("the peer returned none of the requested rows".to_owned()));
            }
            rest = &rest[looked..];
            self.report.complete &= damaged == 0;
            self.merge(tree, rows, bytes).await?;
            self.repair.pause_for(PAUSE_MIN).await;
        }
        Ok(())
    }

    async fn merge(
        &mut self,
        tree: TreeName,
        rows: Vec<HandedRow>,
        bytes: Bytes,
    ) -> Result<(), ReplicationError> {
        let replica = self.repair.coordinator.replica();
        let rows = super::serve::unpack(&self.scope, rows, bytes).map_err(unavailable)?;
        let mut outlived = Vec::new();
        let mut merging = Vec::new();
        for handed in rows {
            let stamp = replica.stamp_of(tree.table, &handed.record)?.time;
            let purged = stamp <= self.my_floor && self.their_floor < self.my_floor;
            let held = replica.fetch(&handed.row, self.scope.partition, Want::Digest).await?;
            if purged && held.record.is_none() {
                let key = handed.row.stored(self.scope.partition).slice(4..);
                outlived.push((key, ByteArray::new(digest_of(&handed.record))));
                continue;
            }
            merging.push(handed);
        }
        let partition = self.scope.partition;
        let purpose = Purpose::Exchange { floor: self.their_floor };
        let writes = merging.iter().map(|handed| {
            let (row, record, inline, n) = (&handed.row, &handed.record, &handed.inline, handed.n);
            replica.write(RowWrite { row, partition, n, purpose, record, inline, epoch: None })
        });
        for written in futures_util::future::join_all(writes).await {
            match written {
                Ok(_) => self.report.pulled += 1,
                Err(error) => {
                    tracing::debug!(%error, "failed to merge a row pulled from a peer");
                    self.report.complete = false;
                }
            }
        }
        if !outlived.is_empty() {
            let ask = Ask::Outlived { tree, rows: outlived };
            let (reply, _) = self.ask(ask, Bytes::new()).await?;
            let RepairReply::Erased { rows } = reply else { return Err(unexpected(&reply)) };
            self.report.erased += rows;
        }
        Ok(())
    }

    /// Sends the rows that the peer lacks or holds in an older state. The peer's records must
    /// already be merged locally.
    async fn push(&mut self, tree: TreeName, found: &Differences) -> Result<(), ReplicationError> {
        let unseen = found.mine.iter().map(|row| (&row.key, None));
        let older = found.both.iter().map(|conflict| (&conflict.key, Some(conflict.theirs)));
        let (mut batch, mut bytes) = (Vec::new(), BytesMut::new());
        let mut weight = 0;
        for (key, theirs) in unseen.chain(older) {
            let Some(row) = RowKey::parse(tree.table, key) else { continue };
            let Some(handed) = self.handed(tree, row, theirs, &mut bytes).await? else {
                continue;
            };
            weight += key.len() + handed.record.len() + handed.inline_length as usize;
            batch.push(handed);
            if batch.len() >= BATCH_ROWS || weight >= BATCH_BYTES {
                self.send(std::mem::take(&mut batch), std::mem::take(&mut bytes)).await?;
                weight = 0;
            }
        }
        self.send(batch, bytes).await
    }

    /// Reads a row for a push. Returns `None` if the peer does not need the row or must not receive
    /// it.
    async fn handed(
        &mut self,
        tree: TreeName,
        row: RowKey,
        theirs: Option<[u8; 16]>,
        bytes: &mut BytesMut,
    ) -> Result<Option<HandedRow>, ReplicationError> {
        let (replica, partition) = (self.repair.coordinator.replica(), self.scope.partition);
        let held = match replica.fetch(&row, partition, Want::RecordAndBytes).await {
            Ok(held) => held,
            Err(error) => {
                tracing::error!(
                    %error,
                    "skipped a row that a peer needs because the local copy is corrupt"
                );
                self.report.complete = false;
                return Ok(None);
            }
        };
        let Some(record) = held.record else { return Ok(None) };
        let digest = digest_of(&record);
        if theirs == Some(digest) {
            return Ok(None);
        }
        let stamp = replica.stamp_of(tree.table, &record)?.time;
        let lower = self.my_floor < self.their_floor;
        if lower && theirs.is_none() && stamp <= self.their_floor {
            // The peer once held this row and has purged it, after all replicas agreed that it was
            // deleted.
            let erased = replica.erase(&row, partition, Some(digest)).await?;
            self.report.erased += u64::from(erased);
            probe::sometimes("an exchange erases a row that the peer purged");
            return Ok(None);
        }
        bytes.extend_from_slice(&held.inline);
        let inline_length = u32::try_from(held.inline.len()).unwrap_or(u32::MAX);
        Ok(Some(HandedRow { row: RowName::of(&row), n: tree.n, record, inline_length }))
    }

    async fn send(
        &mut self,
        rows: Vec<HandedRow>,
        bytes: BytesMut,
    ) -> Result<(), ReplicationError> {
        if rows.is_empty() {
            return Ok(());
        }
        let sent = rows.len();
        let (reply, _) = self.ask(Ask::Push { rows }, bytes.freeze()).await?;
        let RepairReply::Pushed { durable, pause_millis } = reply else {
            return Err(unexpected(&reply));
        };
        let taken = durable.iter().filter(|durable| **durable).count();
        self.report.pushed += taken as u64;
        self.report.complete &= taken == sent;
        let pause = Duration::from_millis(u64::from(pause_millis));
        self.repair.pause_for(pause.max(PAUSE_MIN)).await;
        Ok(())
    }

    /// Reports the result to the peer. If the exchange is complete, the side with the lower purge
    /// watermark adopts the higher one.
    async fn finish(&mut self) -> Result<(), ReplicationError> {
        let (repair, partition) = (self.repair, self.scope.partition);
        let ask = Ask::Finish { complete: self.report.complete, exchange: self.exchange };
        let (reply, _) = self.ask(ask, Bytes::new()).await?;
        let RepairReply::Finished { missing } = reply else { return Err(unexpected(&reply)) };
        self.report.missing_there = missing;
        let whole = repair.shares_all(&self.scope, repair.me(), self.peer);
        if self.report.complete && self.their_floor > self.my_floor && whole {
            self.report.erased += repair.purge(partition, self.their_floor).await?;
        }
        self.report.missing_here = repair.missing_rows(partition).await?;
        let count = |how: &str, rows| figures::ROWS.with_label_values(&[how]).inc_by(rows);
        count("pulled", self.report.pulled);
        count("pushed", self.report.pushed);
        count("erased", self.report.erased);
        repair.tallies.pulled.fetch_add(self.report.pulled, Ordering::Relaxed);
        repair.tallies.pushed.fetch_add(self.report.pushed, Ordering::Relaxed);
        Ok(())
    }
}

/// Returns the trees whose local root differs from the peer's, including trees that exist on only
/// one side. Trees with a replication factor below `least` are skipped, because the two nodes do
/// not share them.
pub(super) fn differing(
    mine: &std::collections::BTreeMap<TreeName, Root>,
    told: &[TreeRoot],
    least: u8,
) -> Vec<TreeName> {
    let theirs = |tree: &TreeName| {
        told.iter().find(|told| told.tree == *tree).map_or(Root::EMPTY, |told| told.root)
    };
    let unknown = told.iter().map(|told| told.tree).filter(|tree| !mine.contains_key(tree));
    let mut trees: Vec<TreeName> = mine.keys().copied().chain(unknown).collect();
    trees.retain(|tree| {
        let root = mine.get(tree).copied().unwrap_or(Root::EMPTY);
        tree.n >= least && root != theirs(tree)
    });
    trees
}
