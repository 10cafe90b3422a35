//! The write path of the disk set. It selects the disk for each new extent.
//!
//! Each disk receives extents in proportion to its free space. All disks therefore share the load
//! and fill up at the same time, regardless of their size or when they were added.
//! On a node with fast disks, this applies within the [medium](super::media) of the extent.

use bytes::Bytes;
use futures_util::future::select;

use super::Disks;
use crate::error::StoreError;
use crate::meta::Batch;
use crate::segment::{CheckedChunk, FragmentKey, SegmentLog, rejection_error, saturating_u64};
use quorate_base::codec::Crc32c;
use quorate_base::types::{DiskId, ExtentId, Medium};

/// Maximum number of extents that are being written concurrently.
const ROUTES_MAX: usize = 16_384;

/// The size that is assumed for a streamed extent, whose length is known only when it is sealed.
const STREAMED_BYTES_MAX: u64 = 64 << 20;

/// The destination of an extent's chunks, from its first chunk until its seal.
#[derive(Clone)]
pub(super) enum Route {
    To(DiskId),
    /// The chunks are discarded, and sealing the extent returns this error. A log on a full disk
    /// behaves in the same way.
    Rejected(StoreError),
    /// The extent is being moved. Other writers are rejected, because their chunks would be mixed
    /// into the copy.
    Moving,
}

/// Returns a stable, uniformly distributed hash of an extent id.
fn placement_hash(extent: ExtentId) -> u32 {
    Crc32c::of(extent.as_bytes()).0
}

/// Maps `hash` to an index into `free_bytes`. Each index is chosen with a probability proportional
/// to its free space.
fn weighted_index(free_bytes: &[u64], hash: u32) -> usize {
    let all: u128 = free_bytes.iter().map(|free| u128::from(*free)).sum();
    let (point, mut passed) = ((all * u128::from(hash)) >> u32::BITS, 0);
    let reaches = |free: &u64| {
        passed += u128::from(*free);
        passed > point
    };
    free_bytes.iter().position(reaches).unwrap_or(0)
}

impl Disks {
    /// Queues one chunk of an extent, like [`SegmentLog::append`].
    ///
    /// # Errors
    /// Returns the errors of [`SegmentLog::append`], or an error if the extent is being moved.
    pub async fn append(
        &self,
        extent: ExtentId,
        fragment: u8,
        chunk: u32,
        crc: Crc32c,
        payload: Bytes,
    ) -> Result<(), StoreError> {
        match self.log_for_chunk(FragmentKey { extent, fragment }, payload.len()).await? {
            Some(log) => log.append(extent, fragment, chunk, crc, payload).await,
            None => Ok(()),
        }
    }

    /// Behaves like [`Disks::append`] for a chunk whose checksum this process has computed from the
    /// same memory, so that computing it again could detect nothing.
    ///
    /// # Errors
    /// Returns the errors of [`Disks::append`], except for a checksum mismatch.
    pub async fn append_checked(
        &self,
        extent: ExtentId,
        fragment: u8,
        number: u32,
        chunk: CheckedChunk,
    ) -> Result<(), StoreError> {
        let key = FragmentKey { extent, fragment };
        match self.log_for_chunk(key, chunk.1.len()).await? {
            Some(log) => log.queue_chunk(key, number, chunk).await,
            None => Ok(()),
        }
    }

    /// Returns the log for a chunk of `bytes` bytes, or `None` if the chunk is to be discarded.
    async fn log_for_chunk(
        &self,
        key: FragmentKey,
        bytes: usize,
    ) -> Result<Option<SegmentLog>, StoreError> {
        match self.route(key).await? {
            Route::Rejected(_) => Ok(None),
            route => {
                self.inner.limit.add(saturating_u64(bytes));
                self.log_of(key, route).map(Some)
            }
        }
    }

    /// Makes an extent durable, like [`SegmentLog::seal`]. Any copy of the extent on another disk
    /// becomes dead.
    ///
    /// # Errors
    /// Returns the errors of [`SegmentLog::seal`], and [`StoreError::Full`] if the node is at its
    /// capacity.
    pub async fn seal(
        &self,
        extent: ExtentId,
        fragment: u8,
        chunks: u32,
        record: Bytes,
    ) -> Result<(), StoreError> {
        let key = FragmentKey { extent, fragment };
        let route = match self.end_route(key) {
            Some(route) => route,
            None => self.new_route(key).await?,
        };
        let log = self.log_of(key, route)?;
        let sealed = log.seal(extent, fragment, chunks, record).await;
        self.note_sealed(key, log.disk());
        sealed.inspect_err(|error| self.trigger_probe(error))
    }

    /// Writes a small extent with one request, and retries on another disk if the first disk fails.
    ///
    /// # Errors
    /// Returns the errors of [`Disks::append`] and [`Disks::seal`].
    pub async fn put_whole(
        &self,
        extent: ExtentId,
        fragment: u8,
        chunks: Vec<(Crc32c, Bytes)>,
        record: Bytes,
    ) -> Result<(), StoreError> {
        let key = FragmentKey { extent, fragment };
        if matches!(self.inner.routes.lock().get(&key), Some(Route::Moving)) {
            return Err(being_moved_error(key));
        }
        self.inner.limit.check(self.source)?;
        let bytes = chunks.iter().map(|(_, payload)| saturating_u64(payload.len())).sum();
        self.inner.limit.add(bytes);
        if let Some(log) = &self.inner.only_log {
            return log.with_source(self.source).put_whole(extent, fragment, chunks, record).await;
        }
        let first = self.choose_measured_log(extent, bytes).await?;
        let written = first.put_whole(extent, fragment, chunks.clone(), record.clone()).await;
        self.note_sealed(key, first.disk());
        match written {
            // These errors are not caused by the disk, so another disk would not help.
            done @ (Ok(()) | Err(StoreError::Damaged { .. } | StoreError::Stopping)) => done,
            Err(error) => {
                self.trigger_probe(&error);
                let other =
                    self.choose_log(extent, bytes, Some(first.disk())).map_err(|_| error)?;
                other.put_whole(extent, fragment, chunks, record).await?;
                self.note_sealed(key, other.disk());
                Ok(())
            }
        }
    }

    /// Discards an unsealed extent whose writer was cancelled.
    pub fn abandon(&self, extent: ExtentId, fragment: u8) {
        let key = FragmentKey { extent, fragment };
        if let Some(Ok(log)) = self.end_route(key).map(|route| self.log_of(key, route)) {
            log.abandon(extent, fragment);
        }
    }

    /// Adds the local deletion of a sealed extent to `batch`, like [`SegmentLog::forget`].
    pub fn forget(&self, extent: ExtentId, fragment: u8, batch: &mut Batch) {
        self.note_deleted(FragmentKey { extent, fragment }, batch);
        self.index().delete(FragmentKey { extent, fragment }, batch);
    }

    /// Behaves like [`SegmentLog::forget_unsealed`] for all disks.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read or written.
    pub async fn forget_unsealed(
        &self,
        extent: ExtentId,
        fragment: u8,
    ) -> Result<bool, StoreError> {
        self.blocking(move |disks| disks.index().delete_unsealed(FragmentKey { extent, fragment }))
            .await
    }

    /// Selects a log for up to `bytes` of `extent`, ignoring the disk `excluded`. If all disks are
    /// full, returns a log that will reject the write as full.
    pub(super) fn choose_log(
        &self,
        extent: ExtentId,
        bytes: u64,
        excluded: Option<DiskId>,
    ) -> Result<SegmentLog, StoreError> {
        if let Some(log) = &self.inner.only_log {
            return Ok(log.with_source(self.source));
        }
        let mut logs = self.writable_logs();
        logs.retain(|log| Some(log.disk()) != excluded);
        self.avoid_stalled(&mut logs);
        let logs = self.preferred_logs(logs, Medium::of(extent), bytes);
        let free_bytes: Vec<u64> =
            logs.iter().map(|log| log.inner.headroom.available(self.source)).collect();
        logs.into_iter()
            .nth(weighted_index(&free_bytes, placement_hash(extent)))
            .ok_or_else(|| self.no_usable_disk_error())
    }

    /// Works like [`Disks::choose_log`], but selects a fast disk only after measuring it. Other
    /// writers may have filled that disk, and the extent must then spill.
    async fn choose_measured_log(
        &self,
        extent: ExtentId,
        bytes: u64,
    ) -> Result<SegmentLog, StoreError> {
        let mut measured = Vec::new();
        loop {
            let log = self.choose_log(extent, bytes, None)?;
            let may_spill = self.has_both_media() && self.medium_of(log.disk()) == Medium::Fast;
            if !may_spill || measured.contains(&log.disk()) {
                return Ok(log);
            }
            let stall = Box::pin(self.inner.stall_signal.notified());
            select(Box::pin(log.inner.headroom.remeasure()), stall).await;
            measured.push(log.disk());
        }
    }

    /// Returns the route of an extent, and creates it for the first chunk.
    async fn route(&self, key: FragmentKey) -> Result<Route, StoreError> {
        if let Some(route) = self.inner.routes.lock().get(&key) {
            return Ok(route.clone());
        }
        let new = self.new_route(key).await?;
        let mut routes = self.inner.routes.lock();
        if routes.len() >= ROUTES_MAX {
            return Err(rejection_error("append", key, "too many extents are being written"));
        }
        Ok(routes.entry(key).or_insert(new).clone())
    }

    async fn new_route(&self, key: FragmentKey) -> Result<Route, StoreError> {
        // A streamed extent cannot change its disk, so all unfinished extents must fit on that disk.
        let bytes = saturating_u64(self.inner.routes.lock().len() + 1) * STREAMED_BYTES_MAX;
        Ok(match self.inner.limit.check(self.source) {
            Ok(()) => Route::To(self.choose_measured_log(key.extent, bytes).await?.disk()),
            Err(error) => Route::Rejected(error),
        })
    }

    /// Removes and returns the route of an extent. The route of a move is left in place.
    fn end_route(&self, key: FragmentKey) -> Option<Route> {
        let mut routes = self.inner.routes.lock();
        match routes.get(&key) {
            Some(Route::Moving) => Some(Route::Moving),
            _ => routes.remove(&key),
        }
    }

    fn log_of(&self, key: FragmentKey, route: Route) -> Result<SegmentLog, StoreError> {
        match route {
            Route::To(disk) => {
                let log =
                    self.with_slot(disk, |slot| Some(slot.log.as_ref()?.with_source(self.source)));
                log.flatten()
                    .ok_or_else(|| rejection_error("write", key, "the extent's disk is offline"))
            }
            Route::Rejected(error) => Err(error),
            Route::Moving => Err(being_moved_error(key)),
        }
    }

    /// Triggers a probe after an I/O error, because a failure to create a file does not stop the
    /// log by itself.
    fn trigger_probe(&self, error: &StoreError) {
        if matches!(error, StoreError::Io { .. }) {
            self.inner.troubled.notify_one();
        }
    }
}

fn being_moved_error(key: FragmentKey) -> StoreError {
    rejection_error(
        "write",
        key,
        "the extent is already stored here and is being moved to another disk",
    )
}

#[cfg(test)]
mod tests {
    use super::{ExtentId, placement_hash, weighted_index};

    #[test]
    fn disks_receive_extents_in_proportion_to_free_space() {
        let mut got = [0_u32; 4];
        for number in 0..8_000_u128 {
            let hash = placement_hash(ExtentId::from_bytes(number.to_le_bytes()));
            got[weighted_index(&[1 << 40, 0, 3 << 40, 4 << 40], hash)] += 1;
        }

        assert_eq!(got[1], 0);
        for (got, expected) in got.into_iter().zip([1_000, 0, 3_000, 4_000]) {
            assert!(got.abs_diff(expected) <= 150, "got {got} extents, expected about {expected}");
        }
    }

    #[test]
    fn disk_is_selected_for_any_free_space() {
        assert_eq!(weighted_index(&[0, 0], 77), 0);
        assert_eq!(weighted_index(&[u64::MAX, u64::MAX], u32::MAX), 1);
        assert_eq!(weighted_index(&[0, 1], 0), 1);
    }
}
