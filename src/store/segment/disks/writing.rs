//! The write path of the disk set. It selects the disk for each new extent.
//!
//! Each disk receives extents in proportion to its free space. All disks therefore share the load
//! and fill up at the same time, regardless of their size or when they were added.

use bytes::Bytes;

use super::roster::Role;
use super::{Disks, Spread};
use crate::codec::Crc32c;
use crate::store::error::StoreError;
use crate::store::meta::Batch;
use crate::store::segment::{FragmentKey, SegmentLog, refused, widened};
use crate::types::{DiskId, ExtentId};

/// Maximum number of extents that are being written concurrently.
const ROUTES_MAX: usize = 16_384;

/// The destination of an extent's chunks, from its first chunk until its seal.
#[derive(Clone)]
pub(super) enum Route {
    To(DiskId),
    /// The chunks are discarded and the seal returns this error, which is also how a full log
    /// behaves.
    Refused(StoreError),
    /// The extent is being moved. Other writers are rejected, because their chunks would be mixed
    /// into the copy.
    Moving,
}

/// Returns a stable, uniformly distributed hash of an extent id.
pub(super) fn lot_of(extent: ExtentId) -> u32 {
    Crc32c::of(extent.as_bytes()).0
}

/// Maps the hash `lot` to an index of `rooms`, with a probability proportional to each entry's free
/// space.
fn drawn(rooms: &[u64], lot: u32) -> usize {
    let all: u128 = rooms.iter().map(|room| u128::from(*room)).sum();
    let (point, mut passed) = ((all * u128::from(lot)) >> u32::BITS, 0);
    let reaches = |room: &u64| {
        passed += u128::from(*room);
        passed > point
    };
    rooms.iter().position(reaches).unwrap_or(0)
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
        let key = FragmentKey { extent, fragment };
        match self.route(key)? {
            Route::Refused(_) => Ok(()),
            route => {
                self.inner.limit.add(widened(payload.len()));
                self.log_of(key, route)?.append(extent, fragment, chunk, crc, payload).await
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
        let route = self.end_route(key).map_or_else(|| self.new_route(key), Ok)?;
        let sealed = self.log_of(key, route)?.seal(extent, fragment, chunks, record).await;
        sealed.inspect_err(|error| self.note_failure(error))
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
            return Err(being_moved(key));
        }
        self.inner.limit.check(self.source)?;
        self.inner.limit.add(chunks.iter().map(|(_, payload)| widened(payload.len())).sum());
        if let Spread::One(log) = &self.inner.spread {
            return log.writing_for(self.source).put_whole(extent, fragment, chunks, record).await;
        }
        let first = self.choose(lot_of(extent), None)?;
        match first.put_whole(extent, fragment, chunks.clone(), record.clone()).await {
            // These errors are not caused by the disk, so another disk would not help.
            done @ (Ok(()) | Err(StoreError::Damaged { .. } | StoreError::Stopping)) => done,
            Err(error) => {
                self.note_failure(&error);
                let other = self.choose(lot_of(extent), Some(first.disk())).map_err(|_| error)?;
                other.put_whole(extent, fragment, chunks, record).await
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
        let neighbours = match &self.inner.spread {
            Spread::One(log) => return log.forget(extent, fragment, batch),
            Spread::Several(neighbours) => neighbours,
        };
        // Delete the extent from every disk, because it may move before the batch is written.
        let slots = self.inner.slots.read();
        for slot in slots.iter().filter(|slot| slot.entry.role != Role::Retired) {
            neighbours.evict(FragmentKey { extent, fragment }, slot.id, batch);
        }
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
        let neighbours = match &self.inner.spread {
            Spread::One(log) => return log.forget_unsealed(extent, fragment).await,
            Spread::Several(neighbours) => neighbours.clone(),
        };
        self.blocking(move |_| neighbours.forget_unsealed(FragmentKey { extent, fragment })).await
    }

    /// Selects a log for the hash `lot`, excluding the disk `besides`. If all disks are full,
    /// returns a log that will report that error.
    pub(super) fn choose(
        &self,
        lot: u32,
        besides: Option<DiskId>,
    ) -> Result<SegmentLog, StoreError> {
        if let Spread::One(log) = &self.inner.spread {
            return Ok(log.writing_for(self.source));
        }
        let mut logs = self.takers();
        logs.retain(|log| Some(log.disk()) != besides);
        let rooms: Vec<u64> = logs.iter().map(|log| log.inner.headroom.room(self.source)).collect();
        logs.into_iter().nth(drawn(&rooms, lot)).ok_or_else(|| self.no_disk())
    }

    /// Returns the route of an extent, and creates it for the first chunk.
    fn route(&self, key: FragmentKey) -> Result<Route, StoreError> {
        if let Some(route) = self.inner.routes.lock().get(&key) {
            return Ok(route.clone());
        }
        let new = self.new_route(key)?;
        let mut routes = self.inner.routes.lock();
        if routes.len() >= ROUTES_MAX {
            return Err(refused("append", key, "too many extents are being written"));
        }
        Ok(routes.entry(key).or_insert(new).clone())
    }

    fn new_route(&self, key: FragmentKey) -> Result<Route, StoreError> {
        Ok(match self.inner.limit.check(self.source) {
            Ok(()) => Route::To(self.choose(lot_of(key.extent), None)?.disk()),
            Err(error) => Route::Refused(error),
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
                let log = self.look(disk, |slot| Some(slot.log.as_ref()?.writing_for(self.source)));
                log.flatten().ok_or_else(|| refused("write", key, "the extent's disk is offline"))
            }
            Route::Refused(error) => Err(error),
            Route::Moving => Err(being_moved(key)),
        }
    }

    /// Triggers a probe after an I/O error, because a failure to create a file does not stop the
    /// log by itself.
    fn note_failure(&self, error: &StoreError) {
        if matches!(error, StoreError::Io { .. }) {
            self.inner.troubled.notify_one();
        }
    }
}

fn being_moved(key: FragmentKey) -> StoreError {
    refused("write", key, "the extent is already stored here and is being moved to another disk")
}

#[cfg(test)]
mod tests {
    use super::{ExtentId, drawn, lot_of};

    #[test]
    fn each_disk_gets_extents_as_it_has_room() {
        let mut got = [0_u32; 4];
        for number in 0..8_000_u128 {
            let lot = lot_of(ExtentId::from_bytes(number.to_le_bytes()));
            got[drawn(&[1 << 40, 0, 3 << 40, 4 << 40], lot)] += 1;
        }

        assert_eq!(got[1], 0);
        for (got, due) in got.into_iter().zip([1_000, 0, 3_000, 4_000]) {
            assert!(got.abs_diff(due) <= 150, "got {got} extents, expected about {due}");
        }
    }

    #[test]
    fn a_disk_is_drawn_whatever_the_room() {
        assert_eq!(drawn(&[0, 0], 77), 0);
        assert_eq!(drawn(&[u64::MAX, u64::MAX], u32::MAX), 1);
        assert_eq!(drawn(&[0, 1], 0), 1);
    }
}
