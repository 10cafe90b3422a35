//! This node's extents, and the way to those of its peers.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::codec::{decode_message, encode_format, encode_message};
use crate::membership::Liveness;
use crate::net::{BulkStream, HandlerError, Message, ServiceId};
use crate::replication::{Coordinator, Level, NewWrite, ReplicaPlan, ReplicationError, RowKey};
use crate::store::{Disks, StoreError};
use crate::types::{ByteCount, ExtentId, NodeId};

use super::extent::{CHUNK_BYTES, ExtentRecord, ExtentRef, NewBytes, ObjectName, Origin};
use super::extent_row::ExtentRow;
use super::hot::HotRanges;
use super::lane::{LaneError, reply_of};
use super::outbox::ReadAhead;
use super::pace::room_for;
use super::probe::PROBE_EXTENTS_MAX;
use super::upkeep::{Upkeep, UpkeepSettings};
use super::wanted::ExtentCompanion;
use super::wire::{BlobReply, BlobRequest, PieceHeader};
use super::writer::BlobWriter;

/// Requests about extents.
pub const BLOB_SERVICE: ServiceId = ServiceId(4);

/// Chunks read from the disk in one hop.
pub(super) const HOP_CHUNKS: u32 = 4;

/// Acknowledged attached bodies, of up to 1 MiB, whose last owner is still waited for.
const LATE_BODIES_MAX: usize = 48;

/// The number under which the log keeps what this node has of an extent: a copy, or the one fragment that its record
/// names.
pub(super) const SHARE: u8 = 0;

/// Why bytes were not written or read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum BlobError {
    /// Too few owners took the bytes; no head names them, so nothing was done.
    #[error("{answered} of {needed} needed owners took the bytes: {reason}")]
    Unavailable {
        /// How many did.
        answered: usize,
        /// How many must.
        needed: usize,
        /// What the others said.
        reason: String,
    },
    /// Too few owners have room.
    #[error("no room: {0}")]
    Full(String),
    /// No owner has an undamaged copy within reach.
    #[error("extent {extent}: no owner has an undamaged copy within reach: {reason}")]
    Unreadable {
        /// The extent.
        extent: ExtentId,
        /// What the owners said.
        reason: String,
    },
    /// Nobody has it whole: each node that may have a copy was asked, and has none, or one of which the
    /// same chunk is damaged everywhere.
    #[error("extent {extent}: nobody has a good copy: {reason}")]
    Nowhere {
        /// The extent.
        extent: ExtentId,
        /// What the nodes said.
        reason: String,
    },
    /// Bytes could not be cut into fragments; no head names them, so nothing was done.
    #[error("bytes were not coded: {reason}")]
    Uncoded {
        /// Why.
        reason: String,
    },
    /// There is no layout, or a message was malformed.
    #[error(transparent)]
    Replication(#[from] ReplicationError),
}

/// Extents of this node and its peers. Cheap to clone.
#[derive(Clone)]
pub struct Blobs {
    pub(super) coordinator: Coordinator,
    pub(super) segments: Disks,
    pub(super) companion: Arc<ExtentCompanion>,
    pub(super) upkeep: Arc<Upkeep>,
    pub(super) settings: UpkeepSettings,
    /// Places for attached bodies whose last owners are still waited for.
    pub(super) late: Arc<Semaphore>,
    pub(super) read_ahead: Arc<ReadAhead>,
    pub(super) hot: Arc<HotRanges>,
}

impl Blobs {
    /// Extents over `segments`, placed by `coordinator`'s layout; `companion` goes with the changes of their
    /// rows there. All downloads together read no more than `read_ahead` before their clients ask for it, and half as
    /// much is kept of what many ask for.
    #[must_use]
    pub fn new(
        coordinator: Coordinator,
        segments: Disks,
        companion: Arc<ExtentCompanion>,
        settings: UpkeepSettings,
        read_ahead: ByteCount,
    ) -> Self {
        let chunks = u32::try_from(read_ahead.0 / CHUNK_BYTES as u64).unwrap_or(u32::MAX);
        let hot = Arc::new(HotRanges::new(ByteCount(read_ahead.0 / 2)));
        let read_ahead = ReadAhead::new(chunks);
        let late = Arc::new(Semaphore::new(LATE_BODIES_MAX));
        Self {
            coordinator,
            segments,
            companion,
            upkeep: Arc::default(),
            settings,
            late,
            read_ahead,
            hot,
        }
    }

    /// The way to the owners of rows.
    #[must_use]
    pub const fn coordinator(&self) -> &Coordinator {
        &self.coordinator
    }

    /// This node's disks.
    #[must_use]
    pub fn segments(&self) -> &Disks {
        &self.segments
    }

    /// Begins writing bytes of unknown length.
    #[must_use]
    pub fn writer(&self, bytes: NewBytes) -> BlobWriter {
        BlobWriter::new(self.clone(), bytes)
    }

    /// Says for ever that an extent of `object`, whose own rows have `n` copies, should not exist; `row` is where that
    /// is said.
    ///
    /// # Errors
    /// If it does not get to a quorum of the owners of that row.
    pub(crate) async fn free(
        &self,
        row: &RowKey,
        extent: ExtentRef,
        (object, n): (&ObjectName, usize),
    ) -> Result<(), ReplicationError> {
        let copies = u8::try_from(n).unwrap_or(u8::MAX);
        let gone = ExtentRow::gone(extent.length, copies, Some(object.clone()));
        let record =
            encode_format(&gone).map_err(|error| ReplicationError::Damaged(error.to_string()))?;
        let begun = self.coordinator.site().now();
        let (record, inline, n) = (record.into(), Bytes::new(), extent.owners(n));
        let write = NewWrite { record, inline, n, level: Level::Strict, begun };
        self.coordinator.write(row, write).await.map(drop)
    }

    /// Whether an extent is here, as far as is known.
    pub(super) fn holds(&self, extent: ExtentId) -> bool {
        let is_here = matches!(self.segments.find(extent, SHARE), Ok(Some(_)));
        is_here && !self.companion.is_doubted(extent)
    }

    pub(super) fn me(&self) -> NodeId {
        self.coordinator.site().node
    }

    pub(super) fn plan(&self, routing: &[u8], n: usize) -> Result<ReplicaPlan, BlobError> {
        self.plan_at(routing, n, Level::Strict)
    }

    pub(super) fn plan_at(
        &self,
        routing: &[u8],
        n: usize,
        level: Level,
    ) -> Result<ReplicaPlan, BlobError> {
        let layout = self.coordinator.layout()?;
        let partition = layout.partition_of(routing);
        Ok(ReplicaPlan::for_partition(&layout, partition, n, level)?)
    }

    /// Those of `nodes` that seem alive, in order.
    pub(super) fn living(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let peers = self.coordinator.peers();
        let up = |node: &NodeId| *node == self.me() || peers.liveness(*node) == Liveness::Up;
        nodes.iter().copied().filter(up).collect()
    }

    /// The record to seal a copy of an extent with.
    pub(super) fn record(&self, length: u64, routing: &[u8], bytes: &NewBytes) -> ExtentRecord {
        ExtentRecord {
            length,
            routing: routing.to_vec(),
            n: u8::try_from(bytes.n).unwrap_or(u8::MAX),
            begun: bytes.begun,
            origin: Some(Origin { writer: self.me(), object: bytes.object.clone() }),
            hinted_for: None,
            coded: None,
            fragment: 0,
        }
    }

    /// Answers a peer that sends a whole small extent.
    ///
    /// # Errors
    /// [`HandlerError`] for messages that cannot be read.
    pub async fn serve_call(&self, request: Message) -> Result<Message, HandlerError> {
        let refused = |reason: String| HandlerError::Refused(reason);
        let decoded = decode_message(&request.body).map_err(|error| refused(error.to_string()))?;
        let reply = match decoded {
            BlobRequest::PutWhole { extent, checksums, record } => {
                let body = request.attachment;
                let chunks = body.len().div_ceil(CHUNK_BYTES);
                if checksums.len() != chunks {
                    return Err(refused(format!("{} checksums, {chunks} chunks", checksums.len())));
                }
                reply_of(self.keep_whole(extent, &checksums, &body, record).await)
            }
            BlobRequest::Holds { extent } => match self.holds(extent) {
                true => BlobReply::Held,
                false => BlobReply::NotHeld,
            },
            BlobRequest::Which { extent, rival } => match self.tell_which(extent, rival) {
                Some(fragment) => BlobReply::Keeps { fragment },
                None => BlobReply::NotHeld,
            },
            BlobRequest::Probe { extents } if extents.len() > PROBE_EXTENTS_MAX => {
                return Err(refused(format!("a probe has more than {PROBE_EXTENTS_MAX} extents")));
            }
            BlobRequest::Probe { extents } => {
                let states = self.local_states(extents).await;
                let stopping = || HandlerError::Failed("the node is shutting down".to_owned());
                BlobReply::Probed { states: states.ok_or_else(stopping)? }
            }
            BlobRequest::Put { .. } | BlobRequest::Get { .. } | BlobRequest::Fragment { .. } => {
                return Err(refused("this request needs a stream of its own".into()));
            }
        };
        encode_message(&reply)
            .map(Message::from)
            .map_err(|error| HandlerError::Failed(error.to_string()))
    }

    /// Serves a peer's bulk transfer.
    ///
    /// # Errors
    /// [`HandlerError`] breaks the stream off.
    pub async fn serve_bulk(&self, header: Bytes, stream: BulkStream) -> Result<(), HandlerError> {
        let request =
            decode_message(&header).map_err(|error| HandlerError::Refused(error.to_string()))?;
        match request {
            BlobRequest::Put { extent } => self.serve_put(extent, stream).await,
            BlobRequest::Get { extent, first, last, room, routing } => {
                self.serve_get((extent, routing), (first, last), room, stream).await
            }
            BlobRequest::Fragment { extent, stripes } => {
                self.serve_fragment(extent, stripes, stream).await
            }
            BlobRequest::PutWhole { .. }
            | BlobRequest::Holds { .. }
            | BlobRequest::Probe { .. }
            | BlobRequest::Which { .. } => {
                Err(HandlerError::Refused("this request is sent by a call".into()))
            }
        }
    }

    async fn serve_put(
        &self,
        extent: ExtentId,
        mut stream: BulkStream,
    ) -> Result<(), HandlerError> {
        let failed = |reason: String| HandlerError::Failed(reason);
        let arriving = self.upkeep.arrive(extent);
        let taken = self.take_pieces(extent, &mut stream).await;
        drop(arriving);
        if taken.is_err() {
            self.segments.abandon(extent, SHARE);
        }
        let body = encode_message(&reply_of(taken)).map_err(|error| failed(error.to_string()))?;
        stream.sender.send(body.into()).await.map_err(|error| failed(error.to_string()))?;
        stream.sender.finish().await.map_err(|error| failed(error.to_string()))
    }

    async fn take_pieces(
        &self,
        extent: ExtentId,
        stream: &mut BulkStream,
    ) -> Result<(), LaneError> {
        let broken = |error: crate::net::PeerError| LaneError::Failed(error.to_string());
        let ended = || LaneError::Failed("the stream ended without a seal".into());
        loop {
            let header = stream.receiver.next().await.map_err(broken)?.ok_or_else(ended)?;
            let payload = stream.receiver.next().await.map_err(broken)?.ok_or_else(ended)?;
            match PieceHeader::decode(&header) {
                Some(PieceHeader::Chunk { number, crc }) if payload.len() <= CHUNK_BYTES => {
                    self.segments.append(extent, SHARE, number, crc, payload).await?;
                }
                Some(PieceHeader::Seal { chunks }) => {
                    return Ok(self.segments.seal(extent, SHARE, chunks, payload).await?);
                }
                _ => return Err(LaneError::Failed("malformed piece".into())),
            }
        }
    }

    async fn serve_get(
        &self,
        (extent, routing): (ExtentId, Bytes),
        (first, last): (u32, u32),
        mut room: u32,
        mut stream: BulkStream,
    ) -> Result<(), HandlerError> {
        let failed = |error: crate::net::PeerError| HandlerError::Failed(error.to_string());
        if self.own_coded(extent).is_some() {
            // Whoever takes it for a copy would take a fragment for the whole.
            let missing = PieceHeader::Missing.encode();
            stream.sender.send(missing).await.map_err(failed)?;
            return stream.sender.finish().await.map_err(failed);
        }
        let mut number = first;
        while number <= last {
            if number >= room {
                room = room_for(number, &mut *stream.receiver).await?;
            }
            let until = last.saturating_add(1).min(number.saturating_add(HOP_CHUNKS)).min(room);
            let chunks = match self.segments.read_many(extent, SHARE, number..until).await {
                Ok(Some(chunks)) if !chunks.is_empty() => chunks,
                Ok(_) => vec![],
                Err(error) => vec![Err(error)],
            };
            if chunks.is_empty() {
                self.missed(extent, &routing);
                let missing = PieceHeader::Missing.encode();
                stream.sender.send(missing).await.map_err(failed)?;
                break;
            }
            for chunk in chunks {
                match chunk {
                    Ok((crc, payload)) => {
                        let header = PieceHeader::Chunk { number, crc };
                        stream.sender.send_both(header.encode(), payload).await.map_err(failed)?;
                        number += 1;
                    }
                    Err(error) => {
                        self.note_unserved(extent, number, &error);
                        stream.sender.send(in_place_of(&error)?).await.map_err(failed)?;
                        return stream.sender.finish().await.map_err(failed);
                    }
                }
            }
        }
        stream.sender.finish().await.map_err(failed)
    }

    /// A chunk cannot be served; if it is damaged, the extent is fetched anew.
    pub(super) fn note_unserved(&self, extent: ExtentId, chunk: u32, error: &StoreError) {
        tracing::warn!(%extent, chunk, %error, "a chunk is not served");
        if matches!(error, StoreError::Damaged { .. }) {
            self.doubt(extent);
        }
    }
}

/// What is sent in the place of a chunk that cannot be read. One that could not be looked at may be
/// good, so it breaks the transfer off.
fn in_place_of(error: &StoreError) -> Result<Bytes, HandlerError> {
    match error {
        StoreError::Damaged { .. } => Ok(PieceHeader::Damaged.encode()),
        error => Err(HandlerError::Failed(error.to_string())),
    }
}

/// The error for a write that too few owners took.
pub(super) fn too_few(plan: &ReplicaPlan, needed: usize, errors: Vec<LaneError>) -> BlobError {
    let mut reasons = Vec::new();
    let answered = plan.owners.len().saturating_sub(errors.len());
    let full = errors.iter().filter(|error| matches!(error, LaneError::Full(_))).count();
    for error in errors {
        match error {
            // Only full disks stand in the way: trying again would not help.
            LaneError::Full(reason) if plan.owners.len().saturating_sub(full) < needed => {
                return BlobError::Full(reason);
            }
            LaneError::Full(reason) => reasons.push(format!("no room: {reason}")),
            LaneError::Failed(reason) => reasons.push(reason),
        }
    }
    BlobError::Unavailable { answered, needed, reason: reasons.join("; ") }
}
