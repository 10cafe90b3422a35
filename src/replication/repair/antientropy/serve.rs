//! The responder's side of anti-entropy, which handles requests from peers.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};

use crate::causality::HybridTime;
use crate::codec::{decode_message, encode_message};
use crate::env::mutation::{Mutation, is_planted};
use crate::merkle::LeafSet;
use crate::net::{HandlerError, Message};
use crate::replication::copy::companion::{Purpose, RowWrite};
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::keepers::Keepers;
use crate::replication::copy::message::{HandedRow, ReplicaStanding, RowName, Want};
use crate::replication::copy::table::{RowKey, TableId};
use crate::ring::{Epoch, Partition};
use crate::store::has_unflagged_missing_extents;
use crate::types::NodeId;

use super::inventory::{Known, KnownPartition};
use super::local;
use super::message::{Ask, Command, RepairReply, RepairRequest, TreeName, TreeRoot};
use super::pair::{BATCH_BYTES, BATCH_ROWS, differing};
use super::service::{Paused, Repair, Scope};

/// A received row with its inline bytes.
pub(super) struct Unpacked {
    pub(super) row: RowKey,
    pub(super) n: u8,
    pub(super) record: Bytes,
    pub(super) inline: Bytes,
}

/// Splits the attachment into the inline bytes of each row. Returns an error if a row belongs to
/// another partition.
pub(super) fn unpack(
    scope: &Scope,
    rows: Vec<HandedRow>,
    mut bytes: Bytes,
) -> Result<Vec<Unpacked>, String> {
    let unpacked = rows.into_iter().map(|handed| {
        let HandedRow { row, n, record, inline_length } = handed;
        let length = usize::try_from(inline_length).unwrap_or(usize::MAX);
        if length > bytes.len() {
            return Err("the attachment is shorter than the rows' inline data".to_owned());
        }
        let row = row.key();
        if row.table.is_full_copy() || row.partition(&scope.layout) != scope.partition {
            return Err("a row does not belong to the requested partition".to_owned());
        }
        Ok(Unpacked { row, n, record, inline: bytes.split_to(length) })
    });
    unpacked.collect()
}

/// The sender of a request, with its purge watermark and quorum status.
#[derive(Clone, Copy)]
struct Sender {
    node: NodeId,
    floor: HybridTime,
    standing: ReplicaStanding,
}

/// Whether an exchange transferred everything.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Completed {
    Yes,
    No,
}

type Answer = Result<(RepairReply, Bytes), ReplicationError>;

fn plain(reply: RepairReply) -> Answer {
    Ok((reply, Bytes::new()))
}

impl Repair {
    /// Handles an anti-entropy request from a peer.
    ///
    /// # Errors
    /// Returns [`HandlerError`] if the message cannot be decoded.
    pub async fn serve(
        self: &Arc<Self>,
        peer: NodeId,
        message: Message,
    ) -> Result<Message, HandlerError> {
        let Message { body, attachment } = message;
        let request = decode_message::<RepairRequest>(&body)
            .map_err(|error| HandlerError::Refused(error.to_string()))?;
        let repairs = !matches!(request.ask, Ask::Inventory | Ask::Control { .. });
        let answered = self.answer(peer, request, attachment).await;
        let (reply, attachment) = answered.unwrap_or_else(|error| {
            (RepairReply::Refused { reason: error.to_string() }, Bytes::new())
        });
        let body =
            encode_message(&reply).map_err(|error| HandlerError::Failed(error.to_string()))?;
        if repairs {
            self.count_sent(body.len() + attachment.len());
        }
        Ok(Message { body: body.into(), attachment })
    }

    async fn answer(
        self: &Arc<Self>,
        peer: NodeId,
        request: RepairRequest,
        attachment: Bytes,
    ) -> Answer {
        let scope = self.scope(request.partition)?;
        let epoch = scope.epoch();
        let is_of_rows =
            !matches!(request.ask, Ask::Returned | Ask::Inventory | Ask::Control { .. });
        if is_of_rows && Epoch(request.layout) != epoch {
            self.coordinator.hear_of(Epoch(request.layout));
            return plain(RepairReply::StaleLayout { version: epoch.0 });
        }
        if is_of_rows && !self.standings().tenures.is_settled(epoch) {
            let reason =
                "the replica is still committing writes from before the partition was reassigned"
                    .to_owned();
            return plain(RepairReply::Refused { reason });
        }
        if scope.layout.member(peer).is_none() {
            return plain(RepairReply::Refused {
                reason: "the sender is not a cluster member".to_owned(),
            });
        }
        let floor = request.floor;
        let sender = Sender { node: peer, floor, standing: request.standing };
        match request.ask {
            Ask::Compare { roots, exchange } => {
                self.compare(&scope, sender, exchange, &roots).await
            }
            Ask::Leaves { tree } => self.leaves(&scope, tree).await,
            Ask::Keys { tree, leaves, from } => self.keys(&scope, tree, &leaves, from).await,
            Ask::Records { tree, keys } => self.records(&scope, tree, &keys).await,
            Ask::Push { rows } => self.take(&scope, floor, rows, attachment).await,
            Ask::Outlived { tree, rows } => {
                let rows = rows.into_iter().map(|(key, digest)| (key, digest.into_array()));
                self.outlived(&scope, floor, tree, rows.collect()).await
            }
            Ask::Recount { tree } => {
                self.check(scope.partition, tree.table).await?;
                plain(RepairReply::Done)
            }
            Ask::Finish { complete, exchange } => {
                let complete = if complete { Completed::Yes } else { Completed::No };
                self.finished(&scope, sender, exchange, complete).await
            }
            Ask::Promises { from } => {
                let told = self.coordinator.replica().promises(scope.partition, from).await?;
                let standing = self.coordinator.standing(scope.partition);
                plain(RepairReply::Promises { told, standing })
            }
            Ask::Meet { peer } => {
                let report = self.exchange(&scope, peer).await?;
                plain(RepairReply::Met { report })
            }
            other => self.answer_driver(&scope, peer, other).await,
        }
    }

    /// Handles a request from the driver of a repair round or from a node that relays an operator
    /// command.
    async fn answer_driver(self: &Arc<Self>, scope: &Scope, peer: NodeId, ask: Ask) -> Answer {
        match ask {
            Ask::Proven { proof } => {
                self.proofs.note(scope.partition, proof).await?;
                plain(RepairReply::Done)
            }
            Ask::Fence { fence } => {
                if self.coordinator.is_rebuilding(scope.partition) {
                    return plain(RepairReply::Rebuilding);
                }
                let oldest = self.fence(scope.partition, fence).await?;
                let mut fenced = self.fenced.lock();
                let latest = fenced.entry(scope.partition).or_default();
                *latest = fence.max(*latest);
                plain(RepairReply::Fenced { oldest })
            }
            Ask::Purge { purge } => {
                // If this node has restarted since the fence, the exchanges may have compared a
                // different disk.
                let fenced = self.fenced.lock().get(&scope.partition).copied();
                if fenced < Some(purge) && !is_planted(Mutation::PurgeUnseen) {
                    let reason = "this node has restarted since the repair round raised its fence"
                        .to_owned();
                    return plain(RepairReply::Refused { reason });
                }
                let rows = self.purge(scope.partition, purge).await?;
                plain(RepairReply::Erased { rows })
            }
            Ask::Hurry => {
                self.hurry_one(scope.partition);
                plain(RepairReply::Done)
            }
            Ask::Returned => {
                self.hurry_with(peer);
                plain(RepairReply::Done)
            }
            Ask::Control { command } => {
                self.obey(command).await?;
                plain(RepairReply::Inventory { known: self.known().await? })
            }
            _ => plain(RepairReply::Inventory { known: self.known().await? }),
        }
    }

    async fn compare(
        &self,
        scope: &Scope,
        sender: Sender,
        exchange: HybridTime,
        roots: &[TreeRoot],
    ) -> Answer {
        let Sender { node: peer, floor, standing } = sender;
        if !self.built.load(Ordering::Acquire) {
            let reason = "the replica is still building its Merkle trees".to_owned();
            return plain(RepairReply::Refused { reason });
        }
        let Some(least) = self.shared_from(scope, peer) else {
            return plain(RepairReply::Refused {
                reason: "the two nodes share no rows in this partition".to_owned(),
            });
        };
        let partition = scope.partition;
        let trees = self.rows().scan_with(move |meta| local::read_trees(meta, partition)).await?;
        let my_floor = self.purged(partition);
        let mine = self.roots.of(partition, &trees.sums);
        let differing = differing(&mine, roots, least);
        if differing.is_empty() && my_floor == floor {
            self.note_exchange(partition, peer, standing);
        } else {
            self.begun.lock().note((partition, peer), exchange, floor);
        }
        let standing = self.coordinator.standing(partition);
        let (floor, missing) = (my_floor, self.hints.referenced(partition, trees.missing));
        plain(RepairReply::Compared { floor, missing, differing, standing })
    }

    async fn leaves(&self, scope: &Scope, tree: TreeName) -> Answer {
        let partition = scope.partition;
        let trees = self.rows().scan_with(move |meta| local::read_trees(meta, partition)).await?;
        let sums = trees.sums.get(&tree).map(|sums| sums.encode().into());
        Ok((RepairReply::Leaves, sums.unwrap_or_default()))
    }

    async fn keys(&self, scope: &Scope, tree: TreeName, leaves: &[u8], from: Bytes) -> Answer {
        let Some(leaves) = LeafSet::decode(leaves) else {
            return plain(RepairReply::Refused {
                reason: "the request contains a malformed leaf set".to_owned(),
            });
        };
        let Ok(_place) = self.scans.acquire().await else {
            return plain(RepairReply::Refused { reason: "this node is shutting down".to_owned() });
        };
        let partition = scope.partition;
        let page = self.rows().scan_with(move |meta| {
            let unflagged = tree.table == TableId::Extents && has_unflagged_missing_extents(meta)?;
            Ok((local::read_page(meta, partition, tree, &leaves, &from)?, unflagged))
        });
        let (page, unflagged) = page.await?;
        let rows = page.encode();
        Ok((RepairReply::Keys { next: page.next, unflagged }, rows))
    }

    async fn records(&self, scope: &Scope, tree: TreeName, keys: &[Bytes]) -> Answer {
        let mut rows = Vec::new();
        let mut bytes = BytesMut::new();
        let (mut looked, mut damaged, mut weight) = (0, 0, 0);
        for key in keys.iter().take(BATCH_ROWS) {
            looked += 1;
            let Some(row) = RowKey::parse(tree.table, key) else { continue };
            let replica = self.coordinator.replica();
            let held = match replica.fetch(&row, scope.partition, Want::RecordAndBytes).await {
                Ok(held) => held,
                Err(error) => {
                    tracing::error!(
                        %error,
                        "skipped a row that a peer needs because the local copy is corrupt"
                    );
                    damaged += 1;
                    continue;
                }
            };
            let Some(record) = held.record else { continue };
            weight += key.len() + record.len() + held.inline.len();
            bytes.extend_from_slice(&held.inline);
            let inline_length = u32::try_from(held.inline.len()).unwrap_or(u32::MAX);
            rows.push(HandedRow { row: RowName::of(&row), n: tree.n, record, inline_length });
            if weight >= BATCH_BYTES {
                break;
            }
        }
        self.tallies.pushed.fetch_add(rows.len() as u64, Ordering::Relaxed);
        Ok((RepairReply::Records { rows, looked, damaged }, bytes.freeze()))
    }

    /// Merges rows pushed by another replica.
    async fn take(
        &self,
        scope: &Scope,
        floor: HybridTime,
        rows: Vec<HandedRow>,
        bytes: Bytes,
    ) -> Answer {
        let rows = match unpack(scope, rows, bytes) {
            Ok(rows) => rows,
            Err(reason) => return plain(RepairReply::Refused { reason }),
        };
        let replica = self.coordinator.replica();
        let (partition, purpose) = (scope.partition, Purpose::Exchange { floor });
        let writes = rows.iter().map(|handed| {
            let (row, record, inline, n) = (&handed.row, &handed.record, &handed.inline, handed.n);
            replica.write(RowWrite { row, partition, n, purpose, record, inline, epoch: None })
        });
        // Write the rows concurrently, so that they share one sync.
        let written = futures_util::future::join_all(writes).await;
        for error in written.iter().filter_map(|written| written.as_ref().err()) {
            tracing::debug!(%partition, %error, "failed to merge a row pushed by a peer");
        }
        let durable: Vec<bool> = written.iter().map(Result::is_ok).collect();
        let taken = durable.iter().filter(|durable| **durable).count() as u64;
        self.tallies.pulled.fetch_add(taken, Ordering::Relaxed);
        plain(RepairReply::Pushed { durable, pause_millis: replica.pause_millis() })
    }

    /// Erases rows that the sender has purged. `floor` is the sender's purge watermark.
    async fn outlived(
        &self,
        scope: &Scope,
        floor: HybridTime,
        tree: TreeName,
        keys: Vec<(Bytes, [u8; 16])>,
    ) -> Answer {
        let (replica, partition) = (self.coordinator.replica(), scope.partition);
        let mut erased = 0;
        for (key, digest) in keys {
            let Some(row) = RowKey::parse(tree.table, &key) else { continue };
            let held = replica.fetch(&row, partition, Want::Record).await?;
            let Some(record) = held.record else { continue };
            if replica.stamp_of(tree.table, &record)?.time <= floor {
                erased += u64::from(replica.erase(&row, partition, Some(digest)).await?);
            }
        }
        plain(RepairReply::Erased { rows: erased })
    }

    /// Handles the end of an exchange. After a complete exchange, each side has everything that the
    /// other had.
    async fn finished(
        &self,
        scope: &Scope,
        sender: Sender,
        exchange: HybridTime,
        complete: Completed,
    ) -> Answer {
        let Sender { node: peer, floor: floor_now, standing } = sender;
        let partition = scope.partition;
        // Ignore an exchange that started before this node restarted, because the disk may have
        // been rolled back since.
        let begun = self.begun.lock().end((partition, peer), exchange);
        let unseen = is_planted(Mutation::PurgeUnseen).then_some(floor_now);
        if let (Completed::Yes, Some(floor)) = (complete, begun.or(unseen))
            && floor > self.purged(partition)
            && self.shares_all(scope, self.me(), peer)
        {
            self.purge(partition, floor).await?;
        }
        let missing = self.missing_rows(partition).await?;
        if let (Completed::Yes, Some(_)) = (complete, begun) {
            self.note_exchange(partition, peer, standing);
        }
        plain(RepairReply::Finished { missing })
    }

    /// Builds this node's report on all partitions.
    pub(super) async fn known(&self) -> Result<Known, ReplicationError> {
        let layout = self.coordinator.layout()?;
        let copies = self.most_copies();
        let owned: Vec<Partition> = Keepers::partitions_of(&layout, self.me(), copies).collect();
        let lacking = self.rows().scan_with(move |meta| {
            let lacking = owned
                .iter()
                .map(|partition| Ok((*partition, local::read_missing(meta, *partition)?)));
            lacking.collect::<Result<std::collections::BTreeMap<_, _>, _>>()
        });
        let lacking = lacking.await?;
        let proofs = self.proofs.all();
        let short = |count: usize| u8::try_from(count).unwrap_or(u8::MAX);
        let partitions = layout.partitions().iter().filter_map(|partition| {
            let missing =
                lacking.get(&partition).map(|rows| self.hints.referenced(partition, *rows));
            // A verification of a former replica set does not apply to the current one.
            let keepers = Keepers::of(&layout, partition);
            let proven =
                proofs.get(&partition).filter(|it| it.last.is_about(keepers.owners(copies)));
            let known = match (proven, missing) {
                (Some(proven), missing) => KnownPartition(
                    partition,
                    proven.last.at,
                    proven.full,
                    (short(proven.last.copies.len()), short(proven.last.owners.len())),
                    proven.last.missing,
                    missing.unwrap_or(0),
                ),
                (None, Some(missing)) if missing > 0 => {
                    KnownPartition(partition, Default::default(), None, (0, 0), 0, missing)
                }
                (None, _) => return None,
            };
            Some(known)
        });
        Ok(Known { partitions: partitions.collect(), repair: self.progress() })
    }

    /// Applies an operator command.
    pub(super) async fn obey(&self, command: Command) -> Result<(), ReplicationError> {
        match command {
            Command::Pause => self.set_paused(Paused::Yes).await,
            Command::Resume => self.set_paused(Paused::No).await,
            Command::Start { partition, since } => {
                self.hurry(partition, since)?;
                self.set_paused(Paused::No).await
            }
            Command::Tell => Ok(()),
        }
    }
}
