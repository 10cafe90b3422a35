//! Fragment transfer. This module reads a fragment from the local disks or from a peer, and serves
//! the local fragment to peers.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::context::BlobContext;
use crate::extent::ExtentRef;
use crate::registrar::ExtentRegistrar;
use crate::wire::{BLOB_SERVICE, BlobRequest, FragmentHeader, PieceHeader, STALL_MAX};
use quorate_base::codec::{Crc32c, decode_message, encode_message};
use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::types::{ExtentId, NodeId};
use quorate_network::net::{BulkStream, HandlerError};
use quorate_store::StoreError;

use super::stripes::Stripes;

/// Maximum number of stripes served per request.
const STRIPES_MAX: u32 = 64;

/// A chunk that matches its checksum.
pub(super) type VerifiedChunk = (Crc32c, Bytes);

/// One node's fragment number and its chunks for a range of stripes.
pub(super) struct FragmentChunks {
    pub(super) fragment: u8,
    /// The checksums of all data chunks in these stripes.
    pub(super) checksums: Vec<Crc32c>,
    pub(super) chunks: Vec<VerifiedChunk>,
}

/// The reason why a node returned no chunks.
pub(super) enum FragmentError {
    /// The node has no fragment.
    Absent,
    /// A chunk of the node's fragment is corrupt.
    Damaged,
    /// The request failed, and the node may still have a fragment.
    Failed(String),
}

impl From<String> for FragmentError {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}

/// The component that reads the chunks of a fragment from the local disks or from a peer.
#[derive(Clone)]
pub(crate) struct FragmentSource {
    pub(super) context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
}

impl FragmentSource {
    pub(crate) fn new(context: &Arc<BlobContext>, registrar: &ExtentRegistrar) -> Self {
        Self { context: Arc::clone(context), registrar: registrar.clone() }
    }

    /// Reads this node's fragment for a range of stripes.
    pub(super) async fn read_local(
        &self,
        extent: ExtentId,
        stripes: Range<u32>,
    ) -> Result<FragmentChunks, FragmentError> {
        let Some((record, coded)) = self.context.local_fragment_record(extent) else {
            self.registrar.report_missing(extent, &Bytes::copy_from_slice(extent.as_bytes()));
            return Err(FragmentError::Absent);
        };
        let geometry = Stripes::new(coded.code, record.length);
        let end = stripes.end.min(stripes.start.saturating_add(STRIPES_MAX));
        let end = end.min(geometry.chunks(record.fragment));
        let mut chunks = Vec::new();
        let mut next = stripes.start;
        while next < end {
            let read = self.context.read_chunks(extent, next..end).await;
            if read.is_empty() {
                return Err(FragmentError::Absent);
            }
            for chunk in read {
                let chunk = chunk.map_err(|error| self.local_read_error(extent, next, &error))?;
                chunks.push(chunk);
                next += 1;
            }
        }
        let data = u32::try_from(coded.code.data()).unwrap_or(u32::MAX);
        let data_chunks = stripes.start.saturating_mul(data)..stripes.end.saturating_mul(data);
        let checksums = data_chunks.map_while(|chunk| coded.checksum(chunk)).collect();
        Ok(FragmentChunks { fragment: record.fragment, checksums, chunks })
    }

    fn local_read_error(&self, extent: ExtentId, chunk: u32, error: &StoreError) -> FragmentError {
        self.registrar.report_read_error(extent, chunk, error);
        match error {
            StoreError::Damaged { .. } => FragmentError::Damaged,
            error => FragmentError::Failed(error.to_string()),
        }
    }

    /// Sends this node's fragment for a range of stripes to a peer.
    pub(crate) async fn serve_fragment(
        &self,
        extent: ExtentId,
        (first, end): (u32, u32),
        mut stream: BulkStream,
    ) -> Result<(), HandlerError> {
        let failed = |error: &dyn std::fmt::Display| HandlerError::Failed(error.to_string());
        let response = match self.read_local(extent, first..end).await {
            Ok(response) => response,
            Err(FragmentError::Absent) => {
                FragmentChunks { fragment: 0, checksums: Vec::new(), chunks: Vec::new() }
            }
            Err(FragmentError::Damaged) => {
                let damaged = PieceHeader::Damaged.encode();
                stream.sender.send(damaged).await.map_err(|error| failed(&error))?;
                return stream.sender.finish().await.map_err(|error| failed(&error));
            }
            Err(FragmentError::Failed(reason)) => return Err(HandlerError::Failed(reason)),
        };
        let FragmentChunks { fragment, checksums, chunks } = response;
        let header = encode_message(&FragmentHeader { fragment, checksums });
        let header = header.map_err(|error| failed(&error))?;
        stream.sender.send(header.into()).await.map_err(|error| failed(&error))?;
        for (number, (crc, chunk)) in (first..).zip(chunks) {
            let header = PieceHeader::Chunk { number, crc }.encode();
            stream.sender.send_both(header, chunk).await.map_err(|error| failed(&error))?;
        }
        stream.sender.finish().await.map_err(|error| failed(&error))
    }

    /// Reads the fragment on `node` for a range of stripes.
    pub(super) async fn read_from(
        &self,
        node: NodeId,
        extent: ExtentRef,
        stripes: Range<u32>,
    ) -> Result<FragmentChunks, FragmentError> {
        if node == self.context.local_node() {
            return self.read_local(extent.id, stripes).await;
        }
        let failed = |error: &dyn std::fmt::Display| FragmentError::Failed(error.to_string());
        let request =
            BlobRequest::Fragment { extent: extent.id, stripes: (stripes.start, stripes.end) };
        let request = encode_message(&request).map_err(|error| failed(&error))?;
        let clock = &*self.context.coordinator.context().clock;
        let deadline = deadline_in(clock, STALL_MAX);
        let transport = self.context.coordinator.transport();
        let opened = transport.open(node, BLOB_SERVICE, request.into(), deadline).await;
        let mut stream = opened.map_err(|error| failed(&error))?;
        let mut next = async || {
            let deadline = deadline_in(clock, STALL_MAX);
            let piece = timeout_at(clock, deadline, stream.receiver.next()).await;
            let piece = piece.ok_or_else(|| "timed out waiting for data".to_owned())?;
            piece.map_err(|error| error.to_string())
        };
        let header =
            next().await?.ok_or_else(|| "the stream ended without a response".to_owned())?;
        if PieceHeader::decode(&header) == Some(PieceHeader::Damaged) {
            return Err(FragmentError::Damaged);
        }
        let FragmentHeader { fragment, checksums } =
            decode_message(&header).map_err(|error| failed(&error))?;
        if fragment == 0 {
            return Err(FragmentError::Absent);
        }
        let mut chunks = Vec::new();
        while let Some(header) = next().await? {
            let Some(PieceHeader::Chunk { crc, .. }) = PieceHeader::decode(&header) else {
                return Err("corrupt chunk".to_owned().into());
            };
            let chunk = next().await?.ok_or_else(|| "a chunk payload is missing".to_owned())?;
            if !crc.matches(&chunk) || chunks.len() >= stripes.len() {
                return Err("chunk checksum mismatch".to_owned().into());
            }
            chunks.push((crc, chunk));
        }
        Ok(FragmentChunks { fragment, checksums, chunks })
    }
}
