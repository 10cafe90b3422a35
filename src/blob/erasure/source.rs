//! The local side of fragment transfers. It reads this node's fragment, and serves it to peers.
//!
//! A reader grants credit for only a few chunks of each fragment at a time. The disk is therefore
//! read ahead of that credit, as far as a node-wide budget allows. No read waits for the budget.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::context::BlobContext;
use crate::extent::{READ_BATCH_CHUNKS, chunk_at};
use crate::flow_control::wait_for_credit;
use crate::registrar::ExtentRegistrar;
use crate::replica_stream::SourceError;
use crate::wire::{FragmentHeader, PieceHeader, STALL_MAX};
use quorate_base::codec::{Crc32c, encode_message};
use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::types::{ByteCount, ExtentId};
use quorate_network::net::{BulkStream, HandlerError};
use quorate_store::StoreError;

use super::stripes::Stripes;

/// Number of chunks in one disk read. A hard disk needs about as long for 2 MiB as for a seek.
const DISK_READ_CHUNKS: u32 = 8;

/// Maximum number of downloads that keep their streams open between windows. It is half the number
/// of transfers that a peer accepts from this node, which leaves room for uploads.
const STREAMED_DOWNLOADS_MAX: usize = 256;

/// A chunk that matches its checksum.
pub(super) type VerifiedChunk = (Crc32c, Bytes);

/// The dependencies and budgets of this node's fragment transfers.
#[derive(Clone)]
pub(crate) struct FragmentSource {
    pub(super) context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
    /// One permit for each chunk that may be read ahead.
    read_ahead: Arc<Semaphore>,
    pub(super) streamed_downloads: Arc<Semaphore>,
}

/// A sequential read of this node's fragment.
pub(super) struct LocalFragment {
    source: FragmentSource,
    extent: ExtentId,
    /// The chunks that have not been returned yet.
    remaining: Range<u32>,
    buffered: VecDeque<Result<VerifiedChunk, StoreError>>,
    loan: Option<OwnedSemaphorePermit>,
}

fn failed(reason: impl ToString) -> HandlerError {
    HandlerError::Failed(reason.to_string())
}

impl FragmentSource {
    /// Creates a source that reads up to `read_ahead` bytes ahead, and at least two disk reads.
    pub(crate) fn new(
        context: &Arc<BlobContext>,
        registrar: &ExtentRegistrar,
        read_ahead: ByteCount,
    ) -> Self {
        let chunks = chunk_at(read_ahead.0).max(2 * DISK_READ_CHUNKS);
        Self {
            context: Arc::clone(context),
            registrar: registrar.clone(),
            read_ahead: Arc::new(Semaphore::new(chunks as usize)),
            streamed_downloads: Arc::new(Semaphore::new(STREAMED_DOWNLOADS_MAX)),
        }
    }

    /// Starts a read of `stripes`. Returns `None` if this node has no fragment of the extent.
    pub(super) async fn open_local(
        &self,
        extent: ExtentId,
        stripes: Range<u32>,
        credit: u32,
    ) -> Option<(FragmentHeader, LocalFragment)> {
        let Some((record, coded)) = self.context.local_fragment_record(extent).await else {
            self.registrar.report_missing(extent, &Bytes::copy_from_slice(extent.as_bytes()));
            return None;
        };
        let end = stripes.end.min(Stripes::new(coded.code, record.length).chunks(record.fragment));
        let mut local = LocalFragment {
            source: self.clone(),
            extent,
            remaining: stripes.start..end,
            buffered: VecDeque::new(),
            loan: None,
        };
        if !local.remaining.is_empty() {
            local.read_disk(credit).await;
            if local.buffered.is_empty() {
                return None;
            }
        }
        let data = u32::try_from(coded.code.data()).unwrap_or(u32::MAX);
        let data_chunks = stripes.start.saturating_mul(data)..stripes.end.saturating_mul(data);
        let checksums = data_chunks.map_while(|chunk| coded.checksum(chunk)).collect();
        Some((FragmentHeader { fragment: record.fragment, checksums }, local))
    }

    /// Sends `stripes` of this node's fragment to a peer, which has room for those below `credit`.
    pub(crate) async fn serve_fragment(
        &self,
        extent: ExtentId,
        stripes: Range<u32>,
        credit: u32,
        mut stream: BulkStream,
    ) -> Result<(), HandlerError> {
        let (header, local) = self.open_local(extent, stripes, credit).await.unzip();
        // A corrupt first chunk is reported in place of the header.
        if !local.as_ref().is_some_and(|it| matches!(it.buffered.front(), Some(Err(_)))) {
            let header = header.unwrap_or(FragmentHeader { fragment: 0, checksums: Vec::new() });
            let header = encode_message(&header).map_err(failed)?;
            stream.sender.send(header.into()).await.map_err(failed)?;
        }
        if let Some(local) = local {
            local.send(credit, &mut stream).await?;
        }
        stream.sender.finish().await.map_err(failed)
    }
}

impl LocalFragment {
    /// Returns the next chunk. The reader has room for the chunks below `credit`.
    pub(super) async fn next(&mut self, credit: u32) -> Result<VerifiedChunk, SourceError> {
        if self.buffered.is_empty() {
            self.read_disk(credit).await;
        }
        let chunk = self.buffered.pop_front().ok_or(SourceError::Absent)?;
        self.remaining.start += 1;
        if let Some(loan) = &mut self.loan {
            drop(loan.split(loan.num_permits().saturating_sub(self.buffered.len())));
        }
        chunk.map_err(|error| match error {
            StoreError::Damaged { .. } => SourceError::Damaged(error.to_string()),
            error => SourceError::Failed(error.to_string()),
        })
    }

    async fn read_disk(&mut self, credit: u32) {
        let Range { start, end } = self.remaining;
        let desired = end.saturating_sub(start).min(DISK_READ_CHUNKS);
        let granted = credit.saturating_sub(start).clamp(1, READ_BATCH_CHUNKS).min(desired);
        let budget = Arc::clone(&self.source.read_ahead);
        self.loan = budget.try_acquire_many_owned(desired - granted).ok();
        let count = if self.loan.is_some() { desired } else { granted };
        let read = self.source.context.read_chunks(self.extent, start..start + count).await;
        // The reader may leave before it reaches a corrupt chunk.
        for (number, chunk) in (start..end).zip(&read) {
            if let Err(error) = chunk {
                self.source.registrar.report_read_error(self.extent, number, error);
            }
        }
        self.buffered = read.into();
    }

    async fn send(mut self, mut credit: u32, stream: &mut BulkStream) -> Result<(), HandlerError> {
        let clock = self.source.context.clock();
        for number in self.remaining.clone() {
            if number >= credit {
                let granted = wait_for_credit(number, &mut *stream.receiver);
                match timeout_at(&*clock, deadline_in(&*clock, STALL_MAX * 2), granted).await {
                    Some(Ok(until)) => credit = until,
                    // The reader has left or hangs. A clean end keeps the TCP connection reusable.
                    Some(Err(_)) | None => break,
                }
            }
            let failure = match self.next(credit).await {
                Ok((crc, chunk)) => {
                    let header = PieceHeader::Chunk { number, crc }.encode();
                    stream.sender.send_both(header, chunk).await.map_err(failed)?;
                    continue;
                }
                Err(SourceError::Absent) => PieceHeader::Missing,
                Err(SourceError::Damaged(_)) => PieceHeader::Damaged,
                Err(SourceError::Failed(reason)) => return Err(HandlerError::Failed(reason)),
            };
            return stream.sender.send(failure.encode()).await.map_err(failed);
        }
        Ok(())
    }
}
