//! Write lanes. A lane consists of a bounded queue and a task. It streams one extent to one node:
//! first the chunks, and then the seal that commits them. Dropping a lane cancels the transfer
//! and frees its chunks, even if the node hangs.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use tokio::sync::{mpsc, oneshot};

use quorate_base::codec::{Crc32c, decode_message, encode_message};
use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::types::{ExtentId, FailureCause, NodeId, ReplicaFailures};
use quorate_cluster::tables::ReplicaPlan;
use quorate_store::StoreError;

use super::context::{BlobContext, WriteGuard};
use super::error::BlobError;
use super::extent::LOCAL_SLOT;
use super::patience::patiently;
use super::stragglers::{LaneDelay, LatePermits};
use super::wire::{BLOB_SERVICE, BlobReply, BlobRequest, PieceHeader, STALL_MAX};

/// How long to wait for a replica's error reply after it has stopped accepting data.
const ERROR_REPLY_TIMEOUT: Duration = Duration::from_millis(100);

/// Interval at which a lane checks whether another writer of its extent has finished.
const WRITER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Queue depth of a lane, in chunks. With n = 3, an upload holds at most 3 × 4 references to the
/// same few chunks.
pub(super) const LANE_CHUNKS: usize = 4;

/// Queue depth of a lane that carries a fragment. It is smaller because such lanes do not share
/// chunks.
const FRAGMENT_CHUNKS: usize = 1;

/// The reason why a node did not store an extent.
#[derive(Debug, Clone)]
pub(super) enum LaneError {
    /// The node has no free space.
    Full(String),
    /// The write failed, or its outcome is unknown.
    Failed(String),
}

impl From<LaneError> for FailureCause {
    fn from(error: LaneError) -> Self {
        match error {
            LaneError::Full(reason) => Self::DiskFull(reason),
            LaneError::Failed(reason) => Self::Failed(reason),
        }
    }
}

impl From<StoreError> for LaneError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Full { path } => Self::Full(path.display().to_string()),
            error => Self::Failed(error.to_string()),
        }
    }
}

/// Decodes a peer's reply into the result of a lane.
pub(super) fn lane_result(reply: &[u8]) -> Result<(), LaneError> {
    match decode_message(reply) {
        Ok(BlobReply::Sealed) => Ok(()),
        Ok(BlobReply::Full { reason }) => Err(LaneError::Full(reason)),
        Ok(BlobReply::Failed { reason }) => Err(LaneError::Failed(reason)),
        Ok(other) => Err(LaneError::Failed(format!("unexpected response {other:?}"))),
        Err(error) => Err(LaneError::Failed(error.to_string())),
    }
}

/// Converts the result of a lane into a reply.
pub(super) fn lane_reply(result: Result<(), LaneError>) -> BlobReply {
    match result {
        Ok(()) => BlobReply::Sealed,
        Err(LaneError::Full(reason)) => BlobReply::Full { reason },
        Err(LaneError::Failed(reason)) => BlobReply::Failed { reason },
    }
}

/// A message on a lane.
#[derive(Clone)]
pub(super) enum Piece {
    Chunk { number: u32, crc: Crc32c, payload: Bytes },
    Seal { chunks: u32, record: Bytes },
}

/// The stream of an extent to one node.
pub(super) struct Lane {
    pub(super) node: NodeId,
    /// The replica that the node substitutes for, if it is a fallback node.
    pub(super) hinted_for: Option<NodeId>,
    /// The fragment that the node stores, or 0 for a full replica.
    pub(super) fragment: u8,
    pub(super) queue: mpsc::Sender<Piece>,
    pub(super) outcome: oneshot::Receiver<Result<(), LaneError>>,
    pub(super) delay: LaneDelay,
    /// Held from the quorum of the extent until the lane ends.
    pub(super) late_permits: Option<LatePermits>,
    /// The place of the seal in the queue, so that a full lane never delays the other seals.
    seal_slot: Option<mpsc::OwnedPermit<Piece>>,
}

type OutcomeSender = oneshot::Sender<Result<(), LaneError>>;

impl Lane {
    /// Opens a lane to `node`.
    pub(super) fn open(
        context: &Arc<BlobContext>,
        extent: ExtentId,
        node: NodeId,
        hinted_for: Option<NodeId>,
        fragment: u8,
    ) -> Self {
        let depth = if fragment == 0 { LANE_CHUNKS } else { FRAGMENT_CHUNKS };
        let (queue, pieces) = mpsc::channel(depth + 1);
        let seal_slot = queue.clone().try_reserve_owned().ok();
        let (mut outcome_sender, outcome) = oneshot::channel();
        let task_context = Arc::clone(context);
        let task = async move {
            let result = if node == task_context.local_node() {
                local_lane(&task_context, extent, pieces, &mut outcome_sender).await
            } else {
                let transfer = Box::pin(remote_lane(&task_context, node, extent, pieces));
                unless_dropped(&mut outcome_sender, transfer).await
            };
            // The send fails if the writer was dropped. The lane ends in either case.
            drop(outcome_sender.send(result));
        };
        context.coordinator.context().tasks.spawn_bulk("extent lane", task.boxed()).detach();
        let delay = LaneDelay::new(context.clock().monotonic());
        Self { node, hinted_for, fragment, queue, outcome, delay, late_permits: None, seal_slot }
    }

    /// Queues a piece if the lane is open and has capacity, which it always has for the seal.
    pub(super) fn try_send(
        &mut self,
        piece: Piece,
    ) -> Result<(), mpsc::error::TrySendError<Piece>> {
        if matches!(piece, Piece::Seal { .. }) {
            self.seal_slot = None;
        }
        self.queue.try_send(piece)
    }

    /// Returns the number of pieces that the lane's task has not taken yet.
    pub(super) fn queued(&self) -> usize {
        self.queue.max_capacity() - self.queue.capacity() - usize::from(self.seal_slot.is_some())
    }

    /// Returns the replica that this lane writes to or substitutes for.
    pub(super) fn replica(&self) -> NodeId {
        self.hinted_for.unwrap_or(self.node)
    }

    /// Returns the error of a lane that no longer accepts pieces.
    pub(super) fn failure(&mut self) -> LaneError {
        match self.outcome.try_recv() {
            Ok(Err(error)) => error,
            Ok(Ok(())) | Err(_) => LaneError::Failed("the transfer stalled or was aborted".into()),
        }
    }
}

/// Runs `work` until it finishes or the lane is dropped.
async fn unless_dropped<E: Into<LaneError>>(
    outcome: &mut OutcomeSender,
    work: impl Future<Output = Result<(), E>>,
) -> Result<(), LaneError> {
    match select(pin!(work), pin!(outcome.closed())).await {
        Either::Left((result, _)) => result.map_err(Into::into),
        Either::Right(_) => Err(LaneError::Failed("the writer aborted the extent".into())),
    }
}

/// Marks an extent as being written, after a fetch or a handoff of the same extent has ended.
pub(super) async fn exclude_other_writers(
    context: &BlobContext,
    extent: ExtentId,
) -> Result<WriteGuard, LaneError> {
    let clock = &*context.coordinator.context().clock;
    let deadline = deadline_in(clock, STALL_MAX);
    loop {
        if let Some(guard) = context.begin_write(extent) {
            return Ok(guard);
        }
        if clock.monotonic() >= deadline {
            return Err(LaneError::Failed("another transfer is still writing the extent".into()));
        }
        clock.sleep(WRITER_POLL_INTERVAL).await;
    }
}

/// Fails on a clone or a rolled-back node, whose copy must neither count toward a quorum nor replace
/// the copy of a fallback node. Such a node can still fetch extents, because no sender relies on that.
pub(super) fn check_may_acknowledge(context: &BlobContext) -> Result<(), LaneError> {
    let checked = context.coordinator.replica().voter_state().check_copies_count();
    checked.map_err(|error| LaneError::Failed(error.to_string()))
}

/// Writes an extent's pieces to this node's disks.
async fn local_lane(
    context: &BlobContext,
    extent: ExtentId,
    mut pieces: mpsc::Receiver<Piece>,
    outcome: &mut OutcomeSender,
) -> Result<(), LaneError> {
    let _write_guard = exclude_other_writers(context, extent).await?;
    let result = async {
        while let Some(piece) = pieces.recv().await {
            check_may_acknowledge(context)?;
            match piece {
                Piece::Chunk { number, crc, payload } => {
                    let append =
                        context.segments.append_checked(extent, LOCAL_SLOT, number, (crc, payload));
                    unless_dropped(outcome, append).await?;
                    context.stragglers.count_chunk(context.local_node());
                }
                Piece::Seal { chunks, record } => {
                    return Ok(context.segments.seal(extent, LOCAL_SLOT, chunks, record).await?);
                }
            }
        }
        Err(LaneError::Failed("the writer aborted the extent".into()))
    }
    .await;
    if result.is_err() {
        context.segments.abandon(extent, LOCAL_SLOT);
    }
    result
}

/// Sends an extent's pieces to another node on a dedicated stream.
async fn remote_lane(
    context: &BlobContext,
    node: NodeId,
    extent: ExtentId,
    mut pieces: mpsc::Receiver<Piece>,
) -> Result<(), LaneError> {
    let failed = |error: &dyn std::fmt::Display| LaneError::Failed(error.to_string());
    let transport = context.coordinator.transport();
    let request = match transport.is_local(node) {
        true => BlobRequest::PutInMemory { extent },
        false => BlobRequest::Put { extent },
    };
    let header = encode_message(&request).map_err(|error| failed(&error))?;
    let site = context.coordinator.context();
    let deadline = deadline_in(&*site.clock, STALL_MAX);
    let mut stream = transport
        .open(node, BLOB_SERVICE, header.into(), deadline)
        .await
        .map_err(|error| failed(&error))?;
    while let Some(piece) = pieces.recv().await {
        let (header, payload, last) = match piece {
            Piece::Chunk { number, crc, payload } => {
                (PieceHeader::Chunk { number, crc }, payload, false)
            }
            Piece::Seal { chunks, record } => (PieceHeader::Seal { chunks }, record, true),
        };
        // This timeout also ends a lane for which the writer waits because the node is busy.
        let sent = stream.sender.send_both(header.encode(), payload);
        match patiently(&*site.clock, STALL_MAX * 2, sent).await {
            Some(Ok(())) => context.stragglers.count_chunk(node),
            Some(Err(error)) => {
                // Before a node stops reading, it sends the reason, such as a full disk.
                let until = deadline_in(&*site.clock, ERROR_REPLY_TIMEOUT);
                let reply = timeout_at(&*site.clock, until, stream.receiver.next()).await;
                let reason = reply.and_then(|reply| lane_result(&reply.ok()??).err());
                return Err(reason.unwrap_or_else(|| failed(&error)));
            }
            None => return Err(LaneError::Failed("the transfer stalled".into())),
        }
        if last {
            stream.sender.finish().await.map_err(|error| failed(&error))?;
            let reply = patiently(&*site.clock, STALL_MAX * 6, stream.receiver.next()).await;
            return match reply {
                Some(Ok(Some(reply))) => lane_result(&reply),
                Some(Ok(None)) => {
                    Err(LaneError::Failed("the stream ended without a response to the seal".into()))
                }
                Some(Err(error)) => Err(failed(&error)),
                None => {
                    Err(LaneError::Failed("timed out waiting for the extent to be sealed".into()))
                }
            };
        }
    }
    // Dropping the unfinished stream tells the node to discard the extent.
    Err(LaneError::Failed("the writer aborted the extent".into()))
}

/// Builds the error for a write that did not reach its quorum.
pub(super) fn quorum_error(
    context: &BlobContext,
    plan: &ReplicaPlan,
    needed: usize,
    errors: Vec<(NodeId, FailureCause)>,
) -> BlobError {
    let mut failures = ReplicaFailures::default();
    let answered = plan.owners.len().saturating_sub(errors.len());
    let full =
        errors.iter().filter(|(_, cause)| matches!(cause, FailureCause::DiskFull(_))).count();
    for (node, cause) in errors {
        match cause {
            // The full disks alone make a quorum impossible, so a retry would not help.
            FailureCause::DiskFull(reason) if plan.owners.len().saturating_sub(full) < needed => {
                return BlobError::Full(reason);
            }
            cause => failures.push(node, cause),
        }
    }
    let reason = failures.render(&context.coordinator.peers().names());
    BlobError::Unavailable { answered, needed, reason }
}
