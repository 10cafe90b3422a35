//! The handler for extent requests from peers.

use std::sync::Arc;

use bytes::Bytes;

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::types::ExtentId;
use quorate_macros::boxed;
use quorate_network::net::{BulkStream, HandlerError, Message};
use quorate_store::StoreError;

use super::context::BlobContext;
use super::erasure::{FragmentRebuilder, FragmentSource};
use super::extent::{CHUNK_BYTES, LOCAL_SLOT, READ_BATCH_CHUNKS};
use super::flow_control::wait_for_credit;
use super::lane::{LaneError, check_may_acknowledge, exclude_other_writers, lane_reply};
use super::probe::ExtentProber;
use super::registrar::ExtentRegistrar;
use super::small_body::store_small_body;
use super::wire::{BlobReply, BlobRequest, PROBE_EXTENTS_MAX, PieceHeader};

/// The way in which the chunks of a write arrive.
#[derive(Clone, Copy)]
enum ChunkPath {
    /// The chunks are copies, so their checksums must be verified.
    Network,
    /// The chunks are the buffers from which the sender computed their checksums.
    Memory,
}

/// The component that serves extent reads, writes and queries from peers.
pub struct BlobServer {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
    fragments: FragmentSource,
    rebuilder: FragmentRebuilder,
}

impl BlobServer {
    pub(super) fn new(
        context: &Arc<BlobContext>,
        registrar: &ExtentRegistrar,
        fragments: &FragmentSource,
        rebuilder: &FragmentRebuilder,
    ) -> Self {
        Self {
            context: Arc::clone(context),
            registrar: registrar.clone(),
            fragments: fragments.clone(),
            rebuilder: rebuilder.clone(),
        }
    }

    /// Handles a peer's unary request, which is either the write of a small extent or a query.
    ///
    /// # Errors
    /// Returns an error if the request is malformed or needs a stream, or if the node is shutting
    /// down.
    #[boxed]
    pub async fn serve_call(&self, request: Message) -> Result<Message, HandlerError> {
        let rejected = |reason: String| HandlerError::Refused(reason);
        let decoded = decode_message(&request.body).map_err(|error| rejected(error.to_string()))?;
        let reply = match decoded {
            BlobRequest::PutWhole { extent, checksums, record } => {
                let body = request.attachment;
                let chunks = body.len().div_ceil(CHUNK_BYTES);
                if checksums.len() != chunks {
                    return Err(rejected(format!(
                        "the number of checksums ({}) does not match the number of chunks \
                         ({chunks})",
                        checksums.len()
                    )));
                }
                lane_reply(store_small_body(&self.context, extent, &checksums, &body, record).await)
            }
            BlobRequest::Holds { extent } => match self.context.has_extent(extent) {
                true => BlobReply::Held,
                false => BlobReply::NotHeld,
            },
            BlobRequest::Which { extent, rival } => {
                match self.rebuilder.report_fragment(extent, rival).await {
                    Some(fragment) => BlobReply::Keeps { fragment },
                    None => BlobReply::NotHeld,
                }
            }
            BlobRequest::Probe { extents } if extents.len() > PROBE_EXTENTS_MAX => {
                return Err(rejected(format!("a probe has more than {PROBE_EXTENTS_MAX} extents")));
            }
            BlobRequest::Probe { extents } => {
                let states = ExtentProber::new(&self.context).local_states(extents).await;
                let stopping = || HandlerError::Failed("the node is shutting down".to_owned());
                BlobReply::Probed { states: states.ok_or_else(stopping)? }
            }
            BlobRequest::Put { .. }
            | BlobRequest::PutInMemory { .. }
            | BlobRequest::Get { .. }
            | BlobRequest::Fragment { .. }
            | BlobRequest::Decode(_) => {
                return Err(rejected("this request must be sent on a bulk stream".into()));
            }
        };
        encode_message(&reply)
            .map(Message::from)
            .map_err(|error| HandlerError::Failed(error.to_string()))
    }

    /// Handles a peer's bulk transfer.
    ///
    /// # Errors
    /// Returns an error if the request is malformed or the transfer fails. The error aborts the
    /// stream.
    #[boxed]
    pub async fn serve_bulk(&self, header: Bytes, stream: BulkStream) -> Result<(), HandlerError> {
        let request =
            decode_message(&header).map_err(|error| HandlerError::Refused(error.to_string()))?;
        match request {
            BlobRequest::Put { extent } => self.serve_put(extent, ChunkPath::Network, stream).await,
            BlobRequest::PutInMemory { extent } => {
                self.serve_put(extent, ChunkPath::Memory, stream).await
            }
            BlobRequest::Get { extent, first, last, room: credit, routing } => {
                self.serve_get((extent, routing), (first, last), credit, stream).await
            }
            BlobRequest::Fragment { extent, stripes: (first, end), credit } => {
                self.fragments
                    .serve_fragment(extent, first..end, credit.unwrap_or(end), stream)
                    .await
            }
            BlobRequest::Decode(request) => {
                Box::pin(self.fragments.serve_decoded(request, stream)).await
            }
            BlobRequest::PutWhole { .. }
            | BlobRequest::Holds { .. }
            | BlobRequest::Probe { .. }
            | BlobRequest::Which { .. } => {
                Err(HandlerError::Refused("this request must be sent as a unary call".into()))
            }
        }
    }

    async fn serve_put(
        &self,
        extent: ExtentId,
        path: ChunkPath,
        mut stream: BulkStream,
    ) -> Result<(), HandlerError> {
        let failed = |reason: String| HandlerError::Failed(reason);
        let received = match exclude_other_writers(&self.context, extent).await {
            Ok(_write_guard) => {
                let received = self.receive_pieces(extent, path, &mut stream).await;
                received.inspect_err(|_| self.context.segments.abandon(extent, LOCAL_SLOT))
            }
            Err(error) => Err(error),
        };
        let body =
            encode_message(&lane_reply(received)).map_err(|error| failed(error.to_string()))?;
        stream.sender.send(body.into()).await.map_err(|error| failed(error.to_string()))?;
        stream.sender.finish().await.map_err(|error| failed(error.to_string()))
    }

    async fn receive_pieces(
        &self,
        extent: ExtentId,
        path: ChunkPath,
        stream: &mut BulkStream,
    ) -> Result<(), LaneError> {
        let broken = |error: quorate_network::net::PeerError| LaneError::Failed(error.to_string());
        let ended = || LaneError::Failed("the stream ended without a seal".into());
        loop {
            let header = stream.receiver.next().await.map_err(broken)?.ok_or_else(ended)?;
            let payload = stream.receiver.next().await.map_err(broken)?.ok_or_else(ended)?;
            check_may_acknowledge(&self.context)?;
            match PieceHeader::decode(&header) {
                Some(PieceHeader::Chunk { number, crc }) if payload.len() <= CHUNK_BYTES => {
                    let disks = &self.context.segments;
                    match path {
                        ChunkPath::Network => {
                            disks.append(extent, LOCAL_SLOT, number, crc, payload).await?
                        }
                        ChunkPath::Memory => {
                            disks.append_checked(extent, LOCAL_SLOT, number, (crc, payload)).await?
                        }
                    }
                }
                Some(PieceHeader::Seal { chunks }) => {
                    return Ok(self
                        .context
                        .segments
                        .seal(extent, LOCAL_SLOT, chunks, payload)
                        .await?);
                }
                _ => return Err(LaneError::Failed("malformed chunk or seal".into())),
            }
        }
    }

    async fn serve_get(
        &self,
        (extent, routing): (ExtentId, Bytes),
        (first, last): (u32, u32),
        mut credit: u32,
        mut stream: BulkStream,
    ) -> Result<(), HandlerError> {
        let failed =
            |error: quorate_network::net::PeerError| HandlerError::Failed(error.to_string());
        if self.context.local_fragment_record(extent).await.is_some() {
            // The reader expects a full replica and would mistake this fragment for the whole
            // extent.
            let missing = PieceHeader::Missing.encode();
            stream.sender.send(missing).await.map_err(failed)?;
            return stream.sender.finish().await.map_err(failed);
        }
        let mut number = first;
        while number <= last {
            if number >= credit {
                credit = wait_for_credit(number, &mut *stream.receiver).await?;
            }
            let until =
                last.saturating_add(1).min(number.saturating_add(READ_BATCH_CHUNKS)).min(credit);
            let chunks = self.context.read_chunks(extent, number..until).await;
            if chunks.is_empty() {
                self.registrar.report_missing(extent, &routing);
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
                        self.registrar.report_read_error(extent, number, &error);
                        stream.sender.send(error_header(&error)?).await.map_err(failed)?;
                        return stream.sender.finish().await.map_err(failed);
                    }
                }
            }
        }
        stream.sender.finish().await.map_err(failed)
    }
}

/// Returns the header to send instead of an unreadable chunk. An error other than corruption aborts
/// the transfer, because the chunk may be intact.
fn error_header(error: &StoreError) -> Result<Bytes, HandlerError> {
    match error {
        StoreError::Damaged { .. } => Ok(PieceHeader::Damaged.encode()),
        error => Err(HandlerError::Failed(error.to_string())),
    }
}
