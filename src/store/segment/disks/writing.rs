//! Which disk an extent goes to.
//!
//! Each gets a part of the extents that is its part of the free room. So all disks work at once, and are full at the
//! same time however large they are and whenever they came.

use bytes::Bytes;

use super::roster::Role;
use super::{Disks, Spread};
use crate::codec::Crc32c;
use crate::store::error::StoreError;
use crate::store::meta::Batch;
use crate::store::segment::{FragmentKey, SegmentLog, refused, widened};
use crate::types::{DiskId, ExtentId};

/// Extents that may be written at once.
const ROUTES_MAX: usize = 16_384;

/// Where the chunks of an extent go, from the first until its seal.
#[derive(Clone)]
pub(super) enum Route {
    To(DiskId),
    /// Nowhere; its seal says why, as that of a full log does.
    Refused(StoreError),
    /// It is being moved, and chunks of another writer would be mixed into it.
    Moving,
}

/// A number that is the same for an extent, and evenly spread over all.
pub(super) fn lot_of(extent: ExtentId) -> u32 {
    Crc32c::of(extent.as_bytes()).0
}

/// The place in `rooms` that `lot` falls on, if each takes as many lots as it has room.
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
    /// Queues one chunk of an extent, as [`SegmentLog::append`] does.
    ///
    /// # Errors
    /// As there, and if the extent is just being moved.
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

    /// Makes an extent durable, as [`SegmentLog::seal`] does. What another disk had of it is dead.
    ///
    /// # Errors
    /// As there; [`StoreError::Full`] also if the node holds what it may.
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

    /// Writes a small extent at once; to another disk if the first fails.
    ///
    /// # Errors
    /// As for [`Disks::append`] and [`Disks::seal`].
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
            // The fault is with the bytes, or with no disk.
            done @ (Ok(()) | Err(StoreError::Damaged { .. } | StoreError::Stopping)) => done,
            Err(error) => {
                self.note_failure(&error);
                let other = self.choose(lot_of(extent), Some(first.disk())).map_err(|_| error)?;
                other.put_whole(extent, fragment, chunks, record).await
            }
        }
    }

    /// Forgets an extent that was appended to and not sealed: its writer went away.
    pub fn abandon(&self, extent: ExtentId, fragment: u8) {
        let key = FragmentKey { extent, fragment };
        if let Some(Ok(log)) = self.end_route(key).map(|route| self.log_of(key, route)) {
            log.abandon(extent, fragment);
        }
    }

    /// Adds to `batch` what forgets a sealed extent, as [`SegmentLog::forget`] does.
    pub fn forget(&self, extent: ExtentId, fragment: u8, batch: &mut Batch) {
        let neighbours = match &self.inner.spread {
            Spread::One(log) => return log.forget(extent, fragment, batch),
            Spread::Several(neighbours) => neighbours,
        };
        // On every disk: it may lie on another one by the time that the batch is written.
        let slots = self.inner.slots.read();
        for slot in slots.iter().filter(|slot| slot.entry.role != Role::Retired) {
            neighbours.evict(FragmentKey { extent, fragment }, slot.id, batch);
        }
    }

    /// As [`SegmentLog::forget_unsealed`].
    ///
    /// # Errors
    /// If rows cannot be read or written.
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

    /// The log that `lot` falls on, but not that of the disk `besides`. If none has room it is one that says so.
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

    /// The route of an extent; a new one for its first chunk.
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

    /// Takes the route of an extent away, unless it is a move's.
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
                log.flatten().ok_or_else(|| refused("write", key, "its disk is out of use"))
            }
            Route::Refused(error) => Err(error),
            Route::Moving => Err(being_moved(key)),
        }
    }

    /// A folder that takes no new file stops no log by itself.
    fn note_failure(&self, error: &StoreError) {
        if matches!(error, StoreError::Io { .. }) {
            self.inner.troubled.notify_one();
        }
    }
}

fn being_moved(key: FragmentKey) -> StoreError {
    refused("write", key, "it is here, and is being moved to another disk")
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
            assert!(got.abs_diff(due) <= 150, "{got} for {due}");
        }
    }

    #[test]
    fn a_disk_is_drawn_whatever_the_room() {
        assert_eq!(drawn(&[0, 0], 77), 0);
        assert_eq!(drawn(&[u64::MAX, u64::MAX], u32::MAX), 1);
        assert_eq!(drawn(&[0, 1], 0), 1);
    }
}
