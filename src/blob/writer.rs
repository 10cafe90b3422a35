//! The blob writer. It streams the chunks of each extent to all its replicas in parallel, with
//! bounded memory.
//!
//! # Failure handling
//! - *A replica is known to be down.* An extent's id determines its replicas, so the writer
//!   generates new ids until it finds one whose replicas all appear to be up. If it finds none, the
//!   consistency level decides what happens to the replica's lane (its stream of chunks). With a
//!   sloppy quorum, the next live node in the preference list takes the lane and later hands the
//!   extent off. With a strict quorum, the lane is omitted, provided that a quorum remains.
//! - *A lane fails early.* With a sloppy quorum, a fallback node takes over, provided that the
//!   first chunks are still buffered.
//! - *A replica is slow or silent.* Its lane is abandoned quickly if enough other lanes remain.
//! - *The gateway lacks CPU time, or a needed replica is busy with other writes.* The write waits.
//! - *A lane fails later.* The write continues while enough lanes remain. Repair soon informs the
//!   replica, which then fetches the extent.
//! - *A replica leaves the partition during the write.* Its seal (its commit of the extent) does
//!   not count toward the quorum, because the replica may already have finished its handoff.
//! - *An erasure-coded extent lacks a fragment that it needs for its quorum or to survive the loss
//!   of a zone, or a layout change leaves too few nodes for its code.* The extent is rewritten as a
//!   replicated extent before the write finishes.
//! - *An extent on servers misses a working disk.* It is rewritten as replicas on other disks, so
//!   that it survives the promised number of failures from its acknowledgement on (I21).
//! - *The client disconnects after the first extents.* No record refers to those extents, so they
//!   are freed immediately.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::StreamExt;

use quorate_base::types::SortedMap;
use quorate_base::types::{ExtentId, Regrouper};
use quorate_cluster::tables::ReplicationError;
use quorate_macros::boxed;

use super::context::BlobContext;
use super::erasure::StripeEncoder;
use super::error::BlobError;
use super::extent::{BlobWriteParams, CHUNK_BYTES, EXTENT_BYTES_MAX, ExtentRef};
use super::extent_write::{ExtentWrite, WrittenExtent};
use super::reader::BlobReader;
use super::release::discard_extents;

/// Maximum number of extents that are waiting for their seals while the next extent is written.
const SEALING_MAX: usize = 2;
/// Maximum number of times that one extent is rewritten. Only the first rewrite leaves slow nodes behind.
const REWRITES_MAX: u32 = 4;
/// The pause before the second rewrite, which grows with each further one. A disk that has just failed
/// is wanted until it is reported as failed.
const REWRITE_PAUSE: Duration = Duration::from_millis(400);

/// A writer that stores a body as extents. Dropping it before `finish` abandons the unsealed
/// extents and frees the sealed ones.
pub struct BlobWriter {
    context: Arc<BlobContext>,
    /// The reader that is used when an erasure-coded extent must be rewritten as a replicated
    /// extent.
    reader: BlobReader,
    params: BlobWriteParams,
    pending: Regrouper,
    /// The first chunks of the next extent, buffered until it is known whether they fill a stripe.
    first_chunks: Vec<Bytes>,
    /// Whether an extent is erasure-coded even if it does not fill a stripe.
    codes_short_extents: bool,
    current: Option<ExtentWrite>,
    sealing: Vec<ExtentWrite>,
    written: Vec<ExtentRef>,
    /// The written extents that have too few durable fragments or replicas, each with the reason.
    incomplete: SortedMap<ExtentId, BlobError>,
    /// The number of earlier attempts to write the same data.
    rewrites: u32,
}

impl BlobWriter {
    pub(super) fn new(
        context: &Arc<BlobContext>,
        reader: &BlobReader,
        params: BlobWriteParams,
    ) -> Self {
        let mut pending = Regrouper::new(CHUNK_BYTES);
        pending.set_stripe_chunks(params.code.map_or(1, |code| code.data()));
        Self {
            context: Arc::clone(context),
            reader: reader.clone(),
            params,
            pending,
            first_chunks: Vec::new(),
            codes_short_extents: false,
            current: None,
            sealing: Vec::new(),
            written: Vec::new(),
            incomplete: SortedMap::new(),
            rewrites: 0,
        }
    }

    /// Makes the writer erasure-code data that does not fill a stripe. Use this for a piece of a
    /// larger body, which would otherwise survive fewer failures than the rest. Some fragments of
    /// such an extent are empty.
    #[must_use]
    pub const fn coding_short_extents(mut self) -> Self {
        self.codes_short_extents = true;
        self
    }

    /// Appends data to the body, and waits while the replicas' queues are full.
    ///
    /// # Errors
    /// Returns an error if fewer than a quorum of replicas remain.
    #[boxed]
    pub async fn push(&mut self, bytes: Bytes) -> Result<(), BlobError> {
        self.pending.push(bytes);
        while let Some(chunk) = self.pending.pop() {
            self.push_chunk(chunk).await?;
        }
        Ok(())
    }

    /// Seals the remaining data and returns the extents. Each extent is then durable on as many
    /// nodes as the consistency level requires.
    ///
    /// # Errors
    /// Returns an error if any extent did not reach its quorum.
    #[boxed]
    pub async fn finish(mut self) -> Result<Vec<ExtentRef>, BlobError> {
        self.seal_all().await?;
        while let Some(at) = self.written.iter().position(|extent| self.is_at_risk(extent)) {
            let weak = self.written[at];
            if self.rewrites == REWRITES_MAX
                && let Some(error) = self.incomplete.remove(&weak.id)
            {
                return Err(error);
            }
            if self.rewrites > 0 {
                self.context.clock().sleep(REWRITE_PAUSE * self.rewrites).await;
            }
            self.written[at] = Box::pin(self.copy_to_replicas(weak)).await?;
            discard_extents(&self.context, vec![weak], &self.params);
        }
        Ok(std::mem::take(&mut self.written))
    }

    /// Copies the bytes of `extent` into a new, replicated extent.
    async fn copy_to_replicas(&mut self, extent: ExtentRef) -> Result<ExtentRef, BlobError> {
        let params = BlobWriteParams { code: None, ..self.params.clone() };
        let mut writer = Self::new(&self.context, &self.reader, params);
        writer.rewrites = self.rewrites + 1;
        let mut pieces = self.reader.read(&[extent], self.params.n, 0..extent.length);
        while let Some(piece) = pieces.next().await {
            writer.push(piece?).await?;
        }
        let copy = writer.finish().await?.pop_if(|copy| copy.length == extent.length);
        let reason = "the copy of an extent has a different length than the original";
        copy.ok_or_else(|| ReplicationError::Damaged(reason.to_owned()).into())
    }

    fn is_at_risk(&self, extent: &ExtentRef) -> bool {
        self.incomplete.contains_key(&extent.id)
            || extent.code.is_some_and(|code| !self.context.fits_target(code))
    }

    async fn await_oldest(&mut self) -> Result<(), BlobError> {
        let WrittenExtent { extent, shortfall } = self.sealing.remove(0).wait_for_seals().await?;
        self.written.push(extent);
        if let Some(error) = shortfall {
            self.incomplete.insert(extent.id, error);
        }
        Ok(())
    }

    async fn seal_all(&mut self) -> Result<(), BlobError> {
        if let Some(chunk) = self.pending.flush() {
            self.push_chunk(chunk).await?;
        }
        if !self.first_chunks.is_empty() {
            self.begin_extent().await?;
        }
        self.seal_current().await?;
        while !self.sealing.is_empty() {
            self.await_oldest().await?;
        }
        Ok(())
    }

    async fn push_chunk(&mut self, chunk: Bytes) -> Result<(), BlobError> {
        let full = |write: &ExtentWrite| write.length + chunk.len() as u64 > EXTENT_BYTES_MAX;
        if self.current.as_ref().is_some_and(full) {
            self.seal_current().await?;
        }
        if let Some(write) = &mut self.current {
            return write.send_chunk(chunk).await;
        }
        self.first_chunks.push(chunk);
        if StripeEncoder::has_enough_chunks(&self.params, self.first_chunks.len()) {
            self.begin_extent().await?;
        }
        Ok(())
    }

    /// Starts an extent with the buffered chunks.
    async fn begin_extent(&mut self) -> Result<(), BlobError> {
        let first_chunks = std::mem::take(&mut self.first_chunks);
        let fills_stripe = StripeEncoder::has_enough_chunks(&self.params, first_chunks.len());
        let code = self.params.code.filter(|_| fills_stripe || self.codes_short_extents);
        // The last extent of a long body must survive as many failures as the others.
        self.codes_short_extents = true;
        let write = self.current.insert(ExtentWrite::open(&self.context, &self.params, code)?);
        if self.rewrites > 1 {
            write.wait_for_slow_lanes();
        }
        for chunk in first_chunks {
            write.send_chunk(chunk).await?;
        }
        Ok(())
    }

    async fn seal_current(&mut self) -> Result<(), BlobError> {
        let Some(mut write) = self.current.take() else {
            return Ok(());
        };
        write.send_seal(&self.params).await?;
        self.sealing.push(write);
        if self.sealing.len() > SEALING_MAX {
            self.await_oldest().await?;
        }
        Ok(())
    }
}

impl Drop for BlobWriter {
    /// Frees the written extents. After a successful `finish`, none are left here.
    fn drop(&mut self) {
        let sealing = self.sealing.iter();
        let sealing = sealing.map(ExtentWrite::extent);
        let unreferenced: Vec<ExtentRef> = self.written.iter().copied().chain(sealing).collect();
        discard_extents(&self.context, unreferenced, &self.params);
    }
}
