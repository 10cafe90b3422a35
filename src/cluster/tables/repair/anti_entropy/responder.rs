//! The responder's side of anti-entropy, which handles requests from peers.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};

use quorate_macros::boxed;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::hooks::{RowWrite, WritePurpose};
use crate::tables::replica::message::{HandoffRow, QuorumStatus, ReadDetail, WireRowKey};
use crate::tables::replica::purge_watermarks::PurgeWatermarks;
use crate::tables::replica::replica_set::ReplicaSet;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::TableId;
use quorate_base::causality::HybridTime;
use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::log;
use quorate_base::merkle::LeafSet;
use quorate_base::ring::{Epoch, Partition};
use quorate_base::types::NodeId;
use quorate_network::net::{HandlerError, Message};
use quorate_store::has_unflagged_missing_extents;

use super::initiator::{BATCH_BYTES, BATCH_ROWS, differing_trees};
use super::inventory::{NodeReport, PartitionReport};
use super::local;
use super::message::{
    OperatorCommand, RepairOperation, RepairReply, RepairRequest, TreeId, TreeRoot,
};
use super::service::{PartitionScope, Paused, Repair, unavailable};

/// A received row with its inline bytes.
pub(super) struct ReceivedRow {
    pub(super) row: RowKey,
    pub(super) n: u8,
    pub(super) record: Bytes,
    pub(super) inline: Bytes,
}

/// Splits the attachment into the inline bytes of each row. Returns an error if a row belongs to
/// another partition.
pub(super) fn unpack(
    scope: &PartitionScope,
    rows: Vec<HandoffRow>,
    mut bytes: Bytes,
) -> Result<Vec<ReceivedRow>, String> {
    let unpacked = rows.into_iter().map(|received| {
        let HandoffRow { row, n, record, inline_length } = received;
        let length = usize::try_from(inline_length).unwrap_or(usize::MAX);
        if length > bytes.len() {
            return Err("the attachment is shorter than the rows' inline data".to_owned());
        }
        let row = row.key();
        if row.table.is_full_copy() || row.partition(&scope.layout) != scope.partition {
            return Err("a row does not belong to the requested partition".to_owned());
        }
        Ok(ReceivedRow { row, n, record, inline: bytes.split_to(length) })
    });
    unpacked.collect()
}

/// The sender of a request, with its purge watermark and quorum status.
#[derive(Clone, Copy)]
struct Sender {
    node: NodeId,
    watermark: PurgeWatermarks,
    quorum_status: QuorumStatus,
}

/// Whether an exchange transferred everything.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Completion {
    Yes,
    No,
}

type ResponseResult = Result<(RepairReply, Bytes), ReplicationError>;

fn without_attachment(reply: RepairReply) -> ResponseResult {
    Ok((reply, Bytes::new()))
}

impl Repair {
    /// Handles an anti-entropy request from a peer.
    ///
    /// # Errors
    /// Returns [`HandlerError`] if the message cannot be decoded.
    #[boxed]
    pub async fn serve(
        self: &Arc<Self>,
        peer: NodeId,
        message: Message,
    ) -> Result<Message, HandlerError> {
        let Message { body, attachment } = message;
        let request = decode_message::<RepairRequest>(&body)
            .map_err(|error| HandlerError::Refused(error.to_string()))?;
        let is_repair_traffic = !matches!(
            request.operation,
            RepairOperation::Inventory | RepairOperation::Control { .. }
        );
        let result = self.handle_request(peer, request, attachment).await;
        let (reply, attachment) = result.unwrap_or_else(|error| {
            (RepairReply::Refused { reason: error.to_string() }, Bytes::new())
        });
        let body =
            encode_message(&reply).map_err(|error| HandlerError::Failed(error.to_string()))?;
        if is_repair_traffic {
            self.count_sent(body.len() + attachment.len());
        }
        Ok(Message { body: body.into(), attachment })
    }

    async fn handle_request(
        self: &Arc<Self>,
        peer: NodeId,
        request: RepairRequest,
        attachment: Bytes,
    ) -> ResponseResult {
        let scope = self.scope(request.partition)?;
        let epoch = scope.epoch();
        let concerns_rows = !matches!(
            request.operation,
            RepairOperation::Restarted
                | RepairOperation::Digests { .. }
                | RepairOperation::Inventory
                | RepairOperation::Control { .. }
        );
        if concerns_rows && Epoch(request.layout) != epoch {
            self.coordinator.observe_epoch(Epoch(request.layout));
            return without_attachment(RepairReply::StaleLayout { version: epoch.0 });
        }
        if concerns_rows && !self.local_status().catch_up.is_settled(epoch) {
            let reason =
                "the replica is still committing writes from before the partition was reassigned"
                    .to_owned();
            return without_attachment(RepairReply::Refused { reason });
        }
        if scope.layout.member(peer).is_none() {
            return without_attachment(RepairReply::Refused {
                reason: "the sender is not a cluster member".to_owned(),
            });
        }
        let watermark = request.watermark;
        let sender = Sender { node: peer, watermark, quorum_status: request.quorum_status };
        match request.operation {
            RepairOperation::Compare { roots, exchange } => {
                self.compare(&scope, sender, exchange, &roots).await
            }
            read @ (RepairOperation::Leaves { .. }
            | RepairOperation::Keys { .. }
            | RepairOperation::Journal { .. }
            | RepairOperation::Sample { .. }) => self.read_tree(&scope, read).await,
            RepairOperation::Records { tree, keys } => self.records(&scope, tree, &keys).await,
            RepairOperation::Push { rows } => {
                self.merge_pushed(&scope, watermark, rows, attachment).await
            }
            RepairOperation::ErasePurged { tree, rows } => {
                let rows = rows.into_iter().map(|(key, digest)| (key, digest.into_array()));
                self.erase_purged(&scope, watermark, tree, rows.collect()).await
            }
            RepairOperation::Recount { tree } => {
                self.check_leaves(scope.partition, tree.table).await?;
                without_attachment(RepairReply::Done)
            }
            RepairOperation::Finish { complete, exchange } => {
                let complete = if complete { Completion::Yes } else { Completion::No };
                self.finish_exchange(&scope, sender, exchange, complete).await
            }
            RepairOperation::Promises { from } => {
                let page = self.coordinator.replica().promises(scope.partition, from).await?;
                self.check_scope(&scope)?;
                let quorum_status = self.coordinator.quorum_status(scope.partition);
                without_attachment(RepairReply::Promises { page, quorum_status })
            }
            RepairOperation::ExchangeWith { peer } => {
                let report = self.exchange(&scope, peer).await?;
                without_attachment(RepairReply::ExchangeSummary { report })
            }
            other => self.handle_driver_request(&scope, peer, other).await,
        }
    }

    /// Handles a request that is not part of an exchange.
    async fn handle_driver_request(
        self: &Arc<Self>,
        scope: &PartitionScope,
        peer: NodeId,
        operation: RepairOperation,
    ) -> ResponseResult {
        match operation {
            RepairOperation::RecordVerification { verification } => {
                let changes = self.coordinator.replica().change_count(scope.partition);
                self.verifications.record(scope.partition, verification, changes).await?;
                without_attachment(RepairReply::Done)
            }
            RepairOperation::Fence { fence } => {
                if self.coordinator.is_rebuilding(scope.partition) {
                    return without_attachment(RepairReply::Rebuilding);
                }
                let oldest = self.fence(scope.partition, fence).await?;
                // A part that was split off in the meantime does not have the fence.
                self.check_scope(scope)?;
                let mut fenced = self.fenced.lock();
                let latest = fenced.entry(scope.partition).or_default();
                *latest = fence.max(*latest);
                without_attachment(RepairReply::Fenced { oldest })
            }
            RepairOperation::Purge { purge } => {
                // If this node has restarted since it raised the fence, the exchanges may have
                // compared a different disk.
                let fenced = self.fenced.lock().get(&scope.partition).copied();
                if fenced < Some(purge.records) {
                    let reason = "this node has restarted since the repair round raised its fence"
                        .to_owned();
                    return without_attachment(RepairReply::Refused { reason });
                }
                let rows = self.purge(scope.partition, purge).await?;
                without_attachment(RepairReply::Erased { rows })
            }
            RepairOperation::Digests { cutoff, queries } => {
                without_attachment(self.report_digests(&scope.layout, cutoff, &queries))
            }
            RepairOperation::Expedite => {
                self.expedite_partition(scope.partition);
                without_attachment(RepairReply::Done)
            }
            RepairOperation::Restarted => {
                self.expedite_shared_with(peer);
                without_attachment(RepairReply::Done)
            }
            RepairOperation::Control { command } => {
                self.apply_command(command).await?;
                without_attachment(RepairReply::Inventory { report: self.build_report().await? })
            }
            _ => without_attachment(RepairReply::Inventory { report: self.build_report().await? }),
        }
    }

    async fn compare(
        &self,
        scope: &PartitionScope,
        sender: Sender,
        exchange: HybridTime,
        roots: &[TreeRoot],
    ) -> ResponseResult {
        let Sender { node: peer, watermark, quorum_status } = sender;
        if !self.built.load(Ordering::Acquire) {
            let reason = "the replica is still building its Merkle trees".to_owned();
            return without_attachment(RepairReply::Refused { reason });
        }
        let Some(min_factor) = self.min_shared_factor(scope, peer) else {
            return without_attachment(RepairReply::Refused {
                reason: "the two nodes share no rows in this partition".to_owned(),
            });
        };
        let partition = scope.partition;
        let state = self.replica_state(partition, scope.epoch());
        let is_settled = self.is_settled(scope).await?.then_some(true);
        let missing = self.missing_rows(partition).await?;
        let trees = self.read_trees(scope).await?;
        let local_watermark = self.purge_watermarks(partition);
        let differing = differing_trees(&trees.roots, roots, min_factor);
        if differing.is_empty() && local_watermark == watermark {
            self.record_exchange(partition, peer, quorum_status, Some(state));
        } else {
            self.open_exchanges.lock().start((partition, peer), exchange, watermark);
        }
        let quorum_status = self.coordinator.quorum_status(partition);
        without_attachment(RepairReply::Compared {
            watermark: local_watermark,
            missing,
            differing,
            has_journal: true,
            is_settled,
            quorum_status,
        })
    }

    /// Handles the requests with which the initiator searches a tree for differing rows.
    async fn read_tree(&self, scope: &PartitionScope, read: RepairOperation) -> ResponseResult {
        let decode = |leaves: &[u8]| {
            LeafSet::decode(leaves)
                .ok_or_else(|| unavailable("the request contains a malformed leaf set".to_owned()))
        };
        match read {
            RepairOperation::Leaves { tree } => {
                Ok((RepairReply::Leaves, self.read_leaves(scope, tree).await?.encode().into()))
            }
            RepairOperation::Keys { tree, leaves, from } => {
                self.keys(scope, tree, decode(&leaves)?, from).await
            }
            RepairOperation::Journal { tree, leaves, from } => {
                let page = self.journal_page(scope, tree, decode(&leaves)?, from).await?;
                let entries = page.encode();
                Ok((
                    RepairReply::Keys {
                        next: page.next,
                        unflagged: false,
                        purged: HybridTime::default(),
                    },
                    entries,
                ))
            }
            RepairOperation::Sample { tree, leaves, keys } => {
                let sample = self.sample(scope, tree, decode(&leaves)?, keys).await?;
                let remainders = sample.remainders.encode().into();
                Ok((RepairReply::Sample { remainders }, sample.rows.encode()))
            }
            _ => Err(unavailable("the request does not read a tree".to_owned())),
        }
    }

    async fn keys(
        &self,
        scope: &PartitionScope,
        tree: TreeId,
        leaves: LeafSet,
        from: Bytes,
    ) -> ResponseResult {
        let Ok(_permit) = self.scans.acquire().await else {
            return without_attachment(RepairReply::Refused {
                reason: "this node is shutting down".to_owned(),
            });
        };
        let keys = scope.keys(tree.table);
        let page = self.rows().scan_with(move |meta| {
            let unflagged = tree.table == TableId::Extents && has_unflagged_missing_extents(meta)?;
            Ok((local::read_page(meta, &keys, tree, &leaves, &from)?, unflagged))
        });
        let (page, unflagged) = page.await?;
        let rows = page.encode();
        let purged = self.purge_watermarks(scope.partition).of(tree.table);
        Ok((RepairReply::Keys { next: page.next, unflagged, purged }, rows))
    }

    async fn records(
        &self,
        scope: &PartitionScope,
        tree: TreeId,
        keys: &[Bytes],
    ) -> ResponseResult {
        let mut rows = Vec::new();
        let mut bytes = BytesMut::new();
        let (mut examined, mut corrupt, mut batch_bytes) = (0, 0, 0);
        for key in keys.iter().take(BATCH_ROWS) {
            examined += 1;
            let Some(row) = RowKey::parse(tree.table, key) else { continue };
            let replica = self.coordinator.replica();
            let contents =
                match replica.fetch(&row, scope.partition, ReadDetail::RecordAndBytes).await {
                    Ok(contents) => contents,
                    Err(error) => {
                        log::error!(
                            %error,
                            "skipped a row that a peer needs because the local copy is corrupt"
                        );
                        corrupt += 1;
                        continue;
                    }
                };
            let Some(record) = contents.record else { continue };
            batch_bytes += key.len() + record.len() + contents.inline.len();
            bytes.extend_from_slice(&contents.inline);
            let inline_length = u32::try_from(contents.inline.len()).unwrap_or(u32::MAX);
            rows.push(HandoffRow { row: WireRowKey::of(&row), n: tree.n, record, inline_length });
            if batch_bytes >= BATCH_BYTES {
                break;
            }
        }
        self.counters.pushed.fetch_add(rows.len() as u64, Ordering::Relaxed);
        Ok((RepairReply::Records { rows, examined, corrupt }, bytes.freeze()))
    }

    /// Merges rows pushed by another replica.
    async fn merge_pushed(
        &self,
        scope: &PartitionScope,
        watermark: PurgeWatermarks,
        rows: Vec<HandoffRow>,
        bytes: Bytes,
    ) -> ResponseResult {
        let rows = match unpack(scope, rows, bytes) {
            Ok(rows) => rows,
            Err(reason) => return without_attachment(RepairReply::Refused { reason }),
        };
        let replica = self.coordinator.replica();
        let partition = scope.partition;
        let writes = rows.iter().map(|received| {
            let (row, record, inline, n) =
                (&received.row, &received.record, &received.inline, received.n);
            let purpose = WritePurpose::Exchange { floor: watermark.of(row.table) };
            replica.write(RowWrite { row, partition, n, purpose, record, inline, epoch: None })
        });
        // Write the rows concurrently, so that they share one sync.
        let written = futures_util::future::join_all(writes).await;
        for error in written.iter().filter_map(|written| written.as_ref().err()) {
            log::debug!(%partition, %error, "failed to merge a row pushed by a peer");
        }
        let durable: Vec<bool> = written.iter().map(Result::is_ok).collect();
        let accepted = durable.iter().filter(|durable| **durable).count() as u64;
        self.counters.pulled.fetch_add(accepted, Ordering::Relaxed);
        without_attachment(RepairReply::Pushed { durable, pause_millis: replica.pause_millis() })
    }

    /// Erases rows that the sender has purged. `watermark` is the sender's purge watermark.
    async fn erase_purged(
        &self,
        scope: &PartitionScope,
        watermark: PurgeWatermarks,
        tree: TreeId,
        keys: Vec<(Bytes, [u8; 16])>,
    ) -> ResponseResult {
        let (replica, partition) = (self.coordinator.replica(), scope.partition);
        let mut erased = 0;
        for (key, digest) in keys {
            let Some(row) = RowKey::parse(tree.table, &key) else { continue };
            let contents = replica.fetch(&row, partition, ReadDetail::Record).await?;
            let Some(record) = contents.record else { continue };
            if replica.stamp_of(tree.table, &record)?.time <= watermark.of(tree.table) {
                erased += u64::from(replica.erase(&row, partition, Some(digest)).await?);
            }
        }
        without_attachment(RepairReply::Erased { rows: erased })
    }

    /// Handles the end of an exchange. After a complete exchange, each side has everything that the
    /// other had.
    async fn finish_exchange(
        &self,
        scope: &PartitionScope,
        sender: Sender,
        exchange: HybridTime,
        complete: Completion,
    ) -> ResponseResult {
        let Sender { node: peer, quorum_status, .. } = sender;
        let partition = scope.partition;
        // Ignore an exchange that started before this node restarted, because the disk may have
        // been rolled back since.
        let start_watermark = self.open_exchanges.lock().end((partition, peer), exchange);
        if let (Completion::Yes, Some(watermark)) = (complete, start_watermark)
            && self.purge_watermarks(partition).is_behind(watermark)
            && self.shares_all(scope, self.me(), peer)
        {
            self.purge(partition, watermark).await?;
        }
        let missing = self.missing_rows(partition).await?;
        if let (Completion::Yes, Some(_)) = (complete, start_watermark) {
            self.record_exchange(partition, peer, quorum_status, None);
        }
        without_attachment(RepairReply::Finished { missing })
    }

    /// Builds this node's report on all partitions.
    pub(super) async fn build_report(&self) -> Result<NodeReport, ReplicationError> {
        let layout = self.coordinator.layout()?;
        let replication_factor = self.max_replication_factor();
        let owned: Vec<Partition> =
            ReplicaSet::partitions_of(&layout, self.me(), replication_factor).collect();
        let mut lacking = self.missing_rows_of(owned).await?;
        self.coordinator.replica().count_damage(&layout, &mut lacking);
        let verifications = self.verifications.all();
        let to_u8 = |count: usize| u8::try_from(count).unwrap_or(u8::MAX);
        let partitions = layout.all_partitions().filter_map(|partition| {
            let missing = lacking.get(&partition).copied();
            // A verification of a former replica set does not apply to the current one.
            let replica_set = ReplicaSet::of(&layout, partition);
            let state = verifications
                .get(&partition)
                .filter(|it| it.last.matches_replicas(replica_set.owners(replication_factor)));
            let report = match (state, missing) {
                (Some(state), missing) => PartitionReport(
                    partition,
                    state.last.at,
                    state.full,
                    (to_u8(state.last.copies.len()), to_u8(state.last.owners.len())),
                    state.last.missing,
                    missing.unwrap_or(0),
                ),
                (None, Some(missing)) if missing > 0 => {
                    PartitionReport(partition, Default::default(), None, (0, 0), 0, missing)
                }
                (None, _) => return None,
            };
            Some(report)
        });
        Ok(NodeReport {
            partitions: partitions.collect(),
            repair: self.progress(),
            outages: self.outage_report(&layout),
        })
    }

    /// Applies an operator command.
    pub(super) async fn apply_command(
        &self,
        command: OperatorCommand,
    ) -> Result<(), ReplicationError> {
        match command {
            OperatorCommand::Pause => self.set_paused(Paused::Yes).await,
            OperatorCommand::Resume => self.set_paused(Paused::No).await,
            OperatorCommand::Start { partition, since } => {
                // An operator expects the stored leaves to be compared.
                self.summaries.lock().clear();
                self.expedite(partition, since)?;
                self.set_paused(Paused::No).await
            }
            OperatorCommand::Tell => Ok(()),
        }
    }
}
