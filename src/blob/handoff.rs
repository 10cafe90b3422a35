//! Extent handoff. When this node has stored an extent on behalf of a replica, handoff sends the
//! extent to that replica.

use std::sync::Arc;

use bytes::Bytes;

use quorate_base::codec::{decode_format, encode_format, encode_message};
use quorate_base::env::{deadline_in, probe, timeout_at};
use quorate_base::types::{Code, ExtentId, NodeId};
use quorate_cluster::tables::{Level, RowKey};
use quorate_network::net::BulkStream;
use quorate_store::StoreError;

use super::availability::Availability;
use super::context::BlobContext;
use super::extent::{LOCAL_SLOT, READ_BATCH_CHUNKS, chunk_count, extent_of};
use super::extent_row::{ExtentRow, ExtentState};
use super::lane::{LaneError, lane_result};
use super::peer_query::{node_has_extent, query_fragment};
use super::probe::{ExtentProber, RoutedExtent};
use super::stranded::BlockedOperation;
use super::wire::{BLOB_SERVICE, BlobRequest, PieceHeader, STALL_MAX};

/// A callback for a local chunk that cannot be read. It receives the extent, the chunk number and
/// the error.
pub(super) type ReadErrorHandler<'a> = dyn Fn(ExtentId, u32, &StoreError) + Sync + 'a;

/// The component that hands extents off from this node to their replicas.
pub(super) struct ExtentHandoff<'a> {
    context: &'a Arc<BlobContext>,
    on_read_error: &'a ReadErrorHandler<'a>,
}

impl<'a> ExtentHandoff<'a> {
    pub(super) fn new(
        context: &'a Arc<BlobContext>,
        on_read_error: &'a ReadErrorHandler<'a>,
    ) -> Self {
        Self { context, on_read_error }
    }

    /// Sends an extent to `replica`, unless that replica already has it.
    pub(super) async fn push_extent(
        &self,
        replica: NodeId,
        row: &RowKey,
        record: &[u8],
    ) -> Result<(), String> {
        let extent = extent_of(row).ok_or("the row key does not contain an extent id")?;
        let row_value = decode_format::<ExtentRow>(record).map_err(|error| error.to_string())?;
        if row_value.state == ExtentState::Gone {
            return Ok(());
        }
        if let Some(coded) = &row_value.coded {
            // Only the replica can determine which fragment it needs, so a fragment is never
            // pushed.
            let is_done = node_has_extent(self.context, replica, extent).await?
                || self.is_fragment_redundant(extent, coded.code).await?
                || self.is_fragment_garbage(row, &row_value).await;
            return if is_done {
                Ok(())
            } else {
                Err("the replica has not fetched its fragment yet".into())
            };
        }
        let local = self.context.segments.find(extent, LOCAL_SLOT);
        if matches!(local, Ok(None)) || node_has_extent(self.context, replica, extent).await? {
            return Ok(());
        }
        local.map_err(|error| error.to_string())?;
        let sealed = encode_format(&row_value.record(&row.routing));
        let sealed = sealed.map_err(|error| error.to_string())?;
        let header = encode_message(&BlobRequest::Put { extent });
        let header = header.map_err(|error| error.to_string())?;
        let clock = &*self.context.coordinator.context().clock;
        let deadline = deadline_in(clock, STALL_MAX);
        let opened = self
            .context
            .coordinator
            .transport()
            .open(replica, BLOB_SERVICE, header.into(), deadline)
            .await;
        let mut stream = opened.map_err(|error| error.to_string())?;
        let chunks = chunk_count(row_value.length);
        self.push_chunks(extent, chunks, &mut stream).await?;
        self.push_piece(&mut stream, PieceHeader::Seal { chunks }, sealed.into()).await?;
        stream.sender.finish().await.map_err(|error| error.to_string())?;
        let deadline = deadline_in(clock, STALL_MAX * 6);
        let reply = timeout_at(clock, deadline, stream.receiver.next()).await;
        let reply = reply
            .ok_or("timed out waiting for the response to the seal")?
            .map_err(|error| error.to_string())?;
        lane_result(&reply.ok_or("the stream ended without a response to the seal")?).map_err(
            |error| match error {
                LaneError::Full(reason) => format!("no space left: {reason}"),
                LaneError::Failed(reason) => reason,
            },
        )
    }

    async fn push_chunks(
        &self,
        extent: ExtentId,
        chunks: u32,
        stream: &mut BulkStream,
    ) -> Result<(), String> {
        let mut number = 0;
        while number < chunks {
            let until = chunks.min(number.saturating_add(READ_BATCH_CHUNKS));
            let read = self.context.segments.read_many(extent, LOCAL_SLOT, number..until).await;
            let read = read.unwrap_or_else(|error| Some(vec![Err(error)]));
            let read = read
                .filter(|read| !read.is_empty())
                .ok_or("the extent was deleted during the transfer")?;
            for chunk in read {
                let (crc, payload) = chunk.map_err(|error| {
                    (self.on_read_error)(extent, number, &error);
                    error.to_string()
                })?;
                self.push_piece(stream, PieceHeader::Chunk { number, crc }, payload).await?;
                number += 1;
            }
        }
        Ok(())
    }

    /// Sends one piece. The replica sets the pace, subject to a timeout.
    async fn push_piece(
        &self,
        stream: &mut BulkStream,
        header: PieceHeader,
        payload: Bytes,
    ) -> Result<(), String> {
        let clock = &*self.context.coordinator.context().clock;
        let sent = stream.sender.send_both(header.encode(), payload);
        match timeout_at(clock, deadline_in(clock, STALL_MAX * 6), sent).await {
            Some(sent) => sent.map_err(|error| error.to_string()),
            None => Err("timed out sending to the replica".into()),
        }
    }

    /// Returns whether this node's fragment is redundant, which is the case if the node has no
    /// fragment or a replica has an intact copy of the same fragment. The check does not wait for
    /// every replica to have a fragment. If the writer crashed before enough fragments were sealed,
    /// the missing fragments can never be rebuilt.
    async fn is_fragment_redundant(&self, extent: ExtentId, code: Code) -> Result<bool, String> {
        let local = self.context.sealed_record(extent).await.map_err(|error| error.to_string())?;
        let Some(local) = local else { return Ok(true) };
        let plan = self
            .context
            .plan(&local.routing, code.fragments())
            .map_err(|error| error.to_string())?;
        for &replica in plan.owners.iter().filter(|replica| **replica != self.context.local_node())
        {
            let is_same = query_fragment(self.context, replica, extent, None).await
                == Ok(Some(local.fragment));
            if is_same && node_has_extent(self.context, replica, extent).await == Ok(true) {
                probe::sometimes("a fragment is dropped because a replica has the same one");
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether this node may drop its fragment of an extent that the replicas have not
    /// taken over.
    async fn is_fragment_garbage(&self, row: &RowKey, record: &ExtentRow) -> bool {
        let (Some(id), Ok(layout)) = (extent_of(row), self.context.coordinator.layout()) else {
            return false;
        };
        let extents = [RoutedExtent { extent: record.named(id), routing: row.routing.clone() }];
        let health = ExtentProber::new(self.context)
            .extent_health(&extents, usize::from(record.n), Level::Strict)
            .await;
        if !health.is_ok_and(|all| all.iter().all(|it| it.availability == Availability::Lost)) {
            return false;
        }
        self.context.hook.stranded.track(
            (row, row.partition(&layout)),
            record,
            BlockedOperation::Handoff,
        );
        let now = self.context.coordinator.context().clock.monotonic();
        self.context.hook.stranded.may_drop_fragment(id, now)
    }
}
