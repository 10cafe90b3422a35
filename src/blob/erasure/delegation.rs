//! Delegated decoding. A node that must rebuild a fragment asks a peer to decode it, and receives
//! only the finished fragment. The k reads for each fragment of a failed disk then spread over all
//! peers, instead of passing through one node's network link and fetch rate.
//!
//! # Invariants
//!
//! 1. The peer sends a data chunk only if it matches its checksum in the seals, and a parity chunk
//!    only if all data chunks of its stripe do.
//! 2. The receiver verifies each chunk's length and, after a network transfer, its checksum. It also
//!    compares the checksum of a data chunk with its own extent row.
//! 3. The peer's reads count toward the peer's fetch rate, and the peer stores nothing.
//!
//! # Failure handling
//!
//! - *The peer is busy, fails or sends a wrong chunk.* The rebuild resumes at the same chunk with
//!   another peer, and finally decodes locally. Only the local attempt can declare an extent lost.

use std::time::Duration;

use crate::context::BlobContext;
use crate::extent::{ErasureCoding, ExtentRef};
use crate::replica_stream::Link;
use crate::sink::PlacedExtent;
use crate::wire::{BLOB_SERVICE, BlobRequest, DecodeRequest, PieceHeader, STALL_MAX};
use quorate_base::codec::encode_message;
use quorate_base::env::{PerNode, deadline_in, metrics, timeout_at};
use quorate_base::types::{ByteCount, NodeId, SortedSet};
use quorate_network::net::{BulkStream, HandlerError};

use super::read::ErasureReader;
use super::source::{FragmentSource, VerifiedChunk};
use super::stripes::Stripes;
use super::windows::rebuild_windows;

/// The longest time that a request waits for the fetch rate and for memory. It leaves time to send
/// the first chunk within [`STALL_MAX`].
const QUEUE_TIME_MAX: Duration = Duration::from_secs(2);

static DECODED_BYTES: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_fragments_decoded_for_peers_bytes_total",
        "Bytes of fragments that this node decoded and sent to rebuilding peers.",
    )
});

fn failed(reason: impl ToString) -> HandlerError {
    HandlerError::Failed(reason.to_string())
}

impl FragmentSource {
    /// Decodes a fragment of an extent of which this node stores another, and sends it to a peer.
    pub(crate) async fn serve_decoded(
        &self,
        request: DecodeRequest,
        mut stream: BulkStream,
    ) -> Result<(), HandlerError> {
        let DecodeRequest { extent: id, fragment, first, holders } = request;
        let (context, clock) = (&self.context, &*self.context.coordinator.context().clock);
        let (record, coded) =
            context.local_fragment_record(id).await.ok_or_else(|| failed("fragment not found"))?;
        let stripes = Stripes::new(coded.code, record.length);
        if !stripes.fragments().any(|number| number == fragment) {
            return Err(HandlerError::Refused(format!(
                "the code {} has no fragment {fragment}",
                coded.code
            )));
        }
        let busy = || HandlerError::Refused("the node is too busy to decode a fragment".to_owned());
        let deadline = deadline_in(clock, QUEUE_TIME_MAX);
        let cost = context.fetch_throttle().min_duration(ByteCount(record.length));
        let start =
            context.fetch_pacer.reserve(clock.monotonic()..deadline, cost).ok_or_else(busy)?;
        clock.sleep_until(start).await;
        let _permit =
            timeout_at(clock, deadline, context.decoders.acquire()).await.ok_or_else(busy)?;

        let extent = ExtentRef { id, length: record.length, code: Some(coded.code) };
        let placed = PlacedExtent { extent, routing: record.routing.into() };
        let reader =
            ErasureReader::for_rebuild(self.clone(), &placed, coded.code).map_err(failed)?;
        reader.prefer(&holders);
        let wanted = SortedSet::from([fragment]);
        for window in rebuild_windows(first..stripes.chunks(fragment)) {
            let mut found = reader.fetch(window.clone(), &wanted).await.map_err(failed)?;
            for (number, (crc, chunk)) in window.zip(found.remove(&fragment).unwrap_or_default()) {
                DECODED_BYTES.inc_by(chunk.len() as u64);
                let sent =
                    stream.sender.send_both(PieceHeader::Chunk { number, crc }.encode(), chunk);
                let sent = timeout_at(clock, deadline_in(clock, STALL_MAX * 2), sent).await;
                sent.ok_or_else(|| failed("timed out sending the fragment"))?.map_err(failed)?;
            }
        }
        stream.sender.finish().await.map_err(failed)
    }
}

/// A fragment that a peer is decoding for this node.
pub(super) struct DelegatedFragment<'a> {
    context: &'a BlobContext,
    stream: BulkStream,
    link: Link,
    fragment: u8,
}

impl<'a> DelegatedFragment<'a> {
    /// Sends `request` to `peer`.
    pub(super) async fn open(
        context: &'a BlobContext,
        peer: NodeId,
        request: DecodeRequest,
    ) -> Result<Self, String> {
        let (fragment, transport) = (request.fragment, context.coordinator.transport());
        let header =
            encode_message(&BlobRequest::Decode(request)).map_err(|error| error.to_string())?;
        let deadline = deadline_in(&*context.clock(), STALL_MAX);
        let opened = transport.open(peer, BLOB_SERVICE, header.into(), deadline).await;
        let stream = opened.map_err(|error| error.to_string())?;
        Ok(Self { context, stream, link: Link::to(context, peer), fragment })
    }

    /// Receives and verifies the chunk of the next stripe.
    pub(super) async fn next(
        &mut self,
        stripe: u32,
        stripes: Stripes,
        coded: &ErasureCoding,
    ) -> Result<VerifiedChunk, String> {
        let clock = self.context.clock();
        let chunk = self.link.receive_chunk(&*clock, &mut *self.stream.receiver, stripe).await;
        let chunk = chunk.map_err(|error| error.to_string())?;
        match matches_row(&chunk, (stripe, self.fragment), stripes, coded) {
            true => Ok(chunk),
            false => Err(format!("the chunk of stripe {stripe} does not match the extent's row")),
        }
    }
}

/// Returns whether a chunk has the length and the checksum that its position requires. The row has
/// no checksums of parity chunks.
fn matches_row(
    (crc, payload): &VerifiedChunk,
    (stripe, fragment): (u32, u8),
    stripes: Stripes,
    coded: &ErasureCoding,
) -> bool {
    payload.len() == stripes.chunk_length(stripe, fragment)
        && stripes.chunk(stripe, fragment).is_none_or(|chunk| coded.checksum(chunk) == Some(*crc))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{ErasureCoding, Stripes, matches_row};
    use quorate_base::codec::Crc32c;

    #[test]
    fn chunk_with_a_valid_checksum_of_other_bytes_is_rejected() {
        let coded = ErasureCoding::new("2+1".parse().unwrap(), &[Crc32c::of(b"right")]);
        let matches = |payload: &'static [u8], fragment| {
            let chunk = (Crc32c::of(payload), Bytes::from_static(payload));
            matches_row(&chunk, (0, fragment), Stripes::new(coded.code, 5), &coded)
        };

        assert!(matches(b"right", 1));
        assert!(!matches(b"wrong", 1));
        assert!(!matches(b"too long", 3));
    }
}
