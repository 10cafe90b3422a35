//! The stream of verified chunks from one replica of an extent, which is this node or a peer.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use quorate_base::codec::encode_message;
use quorate_base::env::{Clock, deadline_in, timeout_at};
use quorate_base::types::NodeId;
use quorate_network::net::{BulkReceiver, BulkStream};
use quorate_store::{CheckedChunk, StoreError};

use super::context::BlobContext;
use super::extent::READ_BATCH_CHUNKS;
use super::flow_control::{CreditSender, credit_limit};
use super::registrar::ExtentRegistrar;
use super::sink::{PlacedExtent, ReadProgress, Sink};
use super::wire::{BLOB_SERVICE, BlobRequest, PieceHeader, STALL_MAX};

/// How long a read waits for a node in the same process. That node cannot be unreachable, so it is
/// either waiting for a processor or for its disk, which may hold the last copy.
const SIBLING_STALL_MAX: Duration = Duration::from_secs(30);

/// The path on which a node's chunks reach this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Link {
    /// The node runs in this process, and passes on the very buffers that it has verified.
    Memory,
    Network,
}

/// The reason why a node did not deliver a chunk.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    /// The node has no copy.
    #[error("extent not found")]
    Absent,
    /// The node's copy of the chunk is corrupt.
    #[error("{0}")]
    Damaged(String),
    /// The node may have an intact copy.
    #[error("{0}")]
    Failed(String),
}

pub(super) fn failed(reason: impl ToString) -> SourceError {
    SourceError::Failed(reason.to_string())
}

/// An extent, and the components that reading it requires.
#[derive(Clone, Copy)]
pub(super) struct ReplicaSource<'a> {
    pub(super) context: &'a BlobContext,
    pub(super) registrar: &'a ExtentRegistrar,
    pub(super) placed: &'a PlacedExtent,
}

/// A read from one node. It makes no request before the first call of [`ReplicaStream::next`].
pub(super) struct ReplicaStream {
    pub(super) node: NodeId,
    /// The first chunk that a new disk read or a new transfer must not include.
    limit: u32,
    /// The rest of the last read from a local disk.
    buffered: VecDeque<Result<CheckedChunk, StoreError>>,
    transfer: Option<Transfer>,
}

struct Transfer {
    receiver: Box<dyn BulkReceiver>,
    credits: CreditSender,
    has_unsent_credit: bool,
}

impl ReplicaStream {
    pub(super) const fn new(node: NodeId, limit: u32) -> Self {
        Self { node, limit, buffered: VecDeque::new(), transfer: None }
    }

    /// Waits until `sink` can accept the first of `chunks`. This is separate from
    /// [`ReplicaStream::next`], so that a slow client is not mistaken for a slow replica.
    pub(super) async fn wait_for_sink(&mut self, chunks: Range<u32>, sink: &Sink<'_>) {
        if let Some(transfer) = &mut self.transfer {
            transfer.has_unsent_credit = transfer.credits.extend_credit(chunks.start, sink).await;
        } else if self.buffered.is_empty() {
            self.limit = credit_limit(chunks.start, &chunks, sink).await;
        }
    }

    /// Returns the chunk at the position of `progress`.
    pub(super) async fn next(
        &mut self,
        source: ReplicaSource<'_>,
        progress: &ReadProgress,
    ) -> Result<CheckedChunk, SourceError> {
        let number = progress.chunks().start;
        let chunk = match self.node == source.context.local_node() {
            true => self.next_local(source, number).await?,
            false => self.next_remote(source, progress).await?,
        };
        progress.check_length(&chunk.1).map_err(failed)?;
        Ok(chunk)
    }

    async fn next_local(
        &mut self,
        source: ReplicaSource<'_>,
        number: u32,
    ) -> Result<CheckedChunk, SourceError> {
        let extent = source.placed.extent.id;
        if self.buffered.is_empty() {
            // Each disk read fetches only a few chunks, which bounds memory use.
            let until = self.limit.min(number.saturating_add(READ_BATCH_CHUNKS));
            self.buffered = source.context.read_chunks(extent, number..until).await.into();
        }
        match self.buffered.pop_front() {
            Some(Ok(chunk)) => Ok(chunk),
            Some(Err(error @ StoreError::Damaged { .. })) => {
                source.registrar.report_corrupt(extent);
                Err(SourceError::Damaged(error.to_string()))
            }
            Some(Err(error)) => Err(failed(error)),
            None => {
                source.registrar.report_missing(extent, &source.placed.routing);
                Err(SourceError::Absent)
            }
        }
    }

    async fn next_remote(
        &mut self,
        source: ReplicaSource<'_>,
        progress: &ReadProgress,
    ) -> Result<CheckedChunk, SourceError> {
        let clock = &*source.context.coordinator.context().clock;
        let transfer = match self.transfer.take() {
            Some(transfer) => transfer,
            None => Transfer::open(source, self.node, progress, self.limit).await?,
        };
        let transfer = self.transfer.insert(transfer);
        if std::mem::take(&mut transfer.has_unsent_credit) {
            let sent =
                timeout_at(clock, deadline_in(clock, STALL_MAX), transfer.credits.send_credit());
            sent.await.ok_or_else(|| failed("timed out sending flow control credit"))?;
        }
        let link = Link::to(source.context, self.node);
        link.receive_chunk(clock, &mut *transfer.receiver, progress.chunks().start).await
    }
}

impl Transfer {
    async fn open(
        source: ReplicaSource<'_>,
        peer: NodeId,
        progress: &ReadProgress,
        credit: u32,
    ) -> Result<Self, SourceError> {
        let (extent, routing) = (source.placed.extent.id, source.placed.routing.clone());
        let (chunks, coordinator) = (progress.chunks(), &source.context.coordinator);
        let request = BlobRequest::Get {
            extent,
            first: chunks.start,
            last: progress.last,
            room: credit,
            routing,
        };
        let header = encode_message(&request).map_err(failed)?;
        let deadline = deadline_in(&*coordinator.context().clock, STALL_MAX);
        let (transport, bytes) = (coordinator.transport(), progress.remaining_bytes());
        let opened = transport.open_for(bytes, peer, BLOB_SERVICE, header.into(), deadline).await;
        let BulkStream { sender, receiver } = opened.map_err(failed)?;
        let credits = CreditSender::new(sender, credit..chunks.end).await;
        Ok(Self { receiver, credits, has_unsent_credit: false })
    }
}

impl Link {
    pub(super) fn to(context: &BlobContext, node: NodeId) -> Self {
        match node == context.local_node() || context.coordinator.transport().is_local(node) {
            true => Self::Memory,
            false => Self::Network,
        }
    }

    /// Receives the chunk with the number `expected`, and verifies it if it has crossed a network.
    pub(super) async fn receive_chunk(
        self,
        clock: &dyn Clock,
        receiver: &mut dyn BulkReceiver,
        expected: u32,
    ) -> Result<CheckedChunk, SourceError> {
        let crc = match PieceHeader::decode(&self.receive_piece(clock, receiver).await?) {
            Some(PieceHeader::Chunk { number, crc }) if number == expected => crc,
            Some(PieceHeader::Missing) => return Err(SourceError::Absent),
            Some(PieceHeader::Damaged) => {
                return Err(SourceError::Damaged("corrupt chunk".to_owned()));
            }
            _ => return Err(failed("unexpected chunk header")),
        };
        let payload = self.receive_piece(clock, receiver).await?;
        let is_intact = self == Self::Memory || crc.matches(&payload);
        is_intact.then_some((crc, payload)).ok_or_else(|| failed("chunk checksum mismatch"))
    }

    pub(super) async fn receive_piece(
        self,
        clock: &dyn Clock,
        receiver: &mut dyn BulkReceiver,
    ) -> Result<bytes::Bytes, SourceError> {
        let patience = if self == Self::Memory { SIBLING_STALL_MAX } else { STALL_MAX };
        let piece = timeout_at(clock, deadline_in(clock, patience), receiver.next()).await;
        let piece = piece.ok_or_else(|| failed("timed out waiting for data"))?;
        piece.map_err(failed)?.ok_or_else(|| failed("the stream ended early"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use bytes::Bytes;

    use quorate_macros::boxed;

    use super::{BulkReceiver, Link, PieceHeader};
    use quorate_base::codec::Crc32c;
    use quorate_base::env::OsClock;
    use quorate_network::net::PeerError;

    struct Pieces(VecDeque<Bytes>);

    #[boxed]
    impl BulkReceiver for Pieces {
        async fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
            Ok(self.0.pop_front())
        }
    }

    #[tokio::test]
    async fn only_a_chunk_that_crossed_a_network_is_verified_again() {
        let accepts = async |link: Link, payload: &'static str| {
            let header = PieceHeader::Chunk { number: 3, crc: Crc32c::of(b"right") }.encode();
            let mut pieces = Pieces([header, Bytes::from(payload)].into());
            link.receive_chunk(&OsClock::new(), &mut pieces, 3).await.is_ok()
        };

        assert!(accepts(Link::Network, "right").await);
        assert!(!accepts(Link::Network, "wrong").await);
        assert!(accepts(Link::Memory, "wrong").await);
    }
}
