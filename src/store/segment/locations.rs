//! The location rows in `Family::Chunks`, which name the disk and the chunks of each extent.
//!
//! A key consists of the extent, the fragment and a disk id. An extent's *fixed key* has the id of
//! the data directory, so one point lookup finds the row. If the extent is on another disk, the value
//! names that disk. Older releases wrote *disk keys*, which have the id of the extent's disk.
//! The two forms are identical for the data directory, so a node with one disk converts nothing.
//!
//! # Invariants
//! 1. Only disk keys are written until the conversion starts, and only fixed keys afterwards.
//! 2. Lookups ignore disk keys only after the conversion has passed every row.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::FragmentKey;
use super::index::{IndexRow, Runs, extent_key, parse_extent_key, sealed_runs};
use crate::error::StoreError;
use crate::meta::{Batch, Cached, Family, KeyRange, MetaStore};
use quorate_base::types::DiskId;

/// The format number of a value that has a disk id before its index row.
const DISK_FORMAT: [u8; 2] = 2_u16.to_le_bytes();

/// Maximum number of times that a read follows an extent to another disk.
pub(super) const MOVES_FOLLOWED_MAX: u32 = 8;

/// A parsed row of `Family::Chunks`.
#[derive(Clone)]
pub(super) struct Location<Row = Bytes> {
    pub(super) key: FragmentKey,
    /// The disk that stores the extent.
    pub(super) disk: DiskId,
    /// The encoded index row.
    pub(super) row: Row,
    /// The disk id in the row's key.
    key_disk: DiskId,
}

impl<'a> Location<&'a [u8]> {
    /// Parses a row with either form of key.
    pub(super) fn parse(key: &[u8], value: &'a [u8]) -> Option<Self> {
        let (key, key_disk) = key.split_last_chunk()?;
        Some(Self::of(parse_extent_key(key)?, DiskId::from_bytes(*key_disk), value))
    }

    fn of(key: FragmentKey, key_disk: DiskId, value: &'a [u8]) -> Self {
        match value.strip_prefix(&DISK_FORMAT).and_then(|rest| rest.split_first_chunk()) {
            Some((disk, row)) => Self { key, disk: DiskId::from_bytes(*disk), row, key_disk },
            None => Self { key, disk: key_disk, row: value, key_disk },
        }
    }
}

impl Location {
    fn owning(key: FragmentKey, key_disk: DiskId, value: &Bytes) -> Self {
        let Location { disk, row, .. } = Location::of(key, key_disk, value);
        Self { key, disk, row: value.slice_ref(row), key_disk }
    }

    /// Returns the runs that the totals include. An undecodable row has none.
    pub(super) fn runs(&self) -> Runs {
        sealed_runs(&self.row).unwrap_or_default()
    }
}

/// The lookups and changes of the location rows of one node.
pub(super) struct Locations {
    pub(super) meta: Arc<dyn MetaStore>,
    /// The disk id of the data directory.
    home: DiskId,
    pub(super) writes_fixed_keys: AtomicBool,
    pub(super) has_disk_keys: AtomicBool,
}

impl Locations {
    /// Returns the rows of a node whose keys are all fixed.
    pub(super) fn new(meta: Arc<dyn MetaStore>, home: DiskId) -> Self {
        Self { meta, home, writes_fixed_keys: true.into(), has_disk_keys: false.into() }
    }

    pub(super) fn is_converted(&self) -> bool {
        !self.has_disk_keys.load(Ordering::SeqCst)
    }

    pub(super) fn fixed_key(&self, key: FragmentKey) -> Vec<u8> {
        stored_key(key, self.home)
    }

    pub(super) fn has_fixed_key<Row>(&self, location: &Location<Row>) -> bool {
        location.key_disk == self.home
    }

    /// Returns whether a row may point to `disk`. An undecodable value may name any disk.
    pub(super) fn may_be_on(&self, location: &Location<impl AsRef<[u8]>>, disk: DiskId) -> bool {
        location.disk == disk
            || (location.disk == self.home && IndexRow::decode(location.row.as_ref()).is_none())
    }

    /// Returns the row whose key has the id `key_disk`.
    pub(super) fn get(
        &self,
        key: FragmentKey,
        key_disk: DiskId,
    ) -> Result<Option<Location>, StoreError> {
        let value = self.meta.get(Family::Chunks, &stored_key(key, key_disk))?;
        Ok(value.map(|value| Location::owning(key, key_disk, &value)))
    }

    /// Returns the location of an extent. A concurrent move cannot hide the extent.
    pub(super) fn find(&self, key: FragmentKey) -> Result<Option<Location>, StoreError> {
        if self.is_converted() {
            return self.get(key, self.home);
        }
        for _ in 0..MOVES_FOLLOWED_MAX {
            let (mut key_disk, range) = (None, KeyRange::prefix(extent_key(key)));
            self.meta.first_key(Family::Chunks, &range, &mut |found| {
                key_disk = found.last_chunk().copied().map(DiskId::from_bytes);
            })?;
            let Some(key_disk) = key_disk else { return Ok(None) };
            if let Some(location) = self.get(key, key_disk)? {
                return Ok(Some(location));
            }
        }
        Err(too_many_moves_error(key))
    }

    /// Returns the result of [`Locations::find`] if one cached row determines it.
    pub(super) fn find_cached(&self, key: FragmentKey) -> Option<Option<Location>> {
        let is_converted = self.is_converted();
        match self.meta.get_cached(Family::Chunks, &self.fixed_key(key)).ok()? {
            Cached::Known(Some(value)) => Some(Some(Location::owning(key, self.home, &value))),
            Cached::Known(None) => is_converted.then_some(None),
            Cached::Unknown => None,
        }
    }

    /// Returns the index row of an extent, unless the extent is absent from `disk`.
    pub(super) fn row_on(
        &self,
        key: FragmentKey,
        disk: DiskId,
    ) -> Result<Option<Bytes>, StoreError> {
        // The conversion replaces the disk key with the fixed key, so this order misses no row.
        if !self.is_converted()
            && disk != self.home
            && let Some(location) = self.get(key, disk)?
        {
            return Ok(Some(location.row));
        }
        Ok(self.get(key, self.home)?.filter(|it| self.may_be_on(it, disk)).map(|it| it.row))
    }

    /// Adds the replacement of `previous` with the index row `row` on `disk` to `batch`.
    pub(super) fn put(
        &self,
        key: FragmentKey,
        previous: Option<&Location>,
        disk: DiskId,
        row: Bytes,
        batch: &mut Batch,
    ) {
        let key_disk = if self.writes_fixed_keys.load(Ordering::SeqCst) { self.home } else { disk };
        if let Some(previous) = previous.filter(|previous| previous.key_disk != key_disk) {
            batch.delete(Family::Chunks, stored_key(key, previous.key_disk));
        }
        let value = match key_disk == disk {
            true => row,
            false => [&DISK_FORMAT[..], &disk.as_bytes()[..], &row[..]].concat().into(),
        };
        batch.put(Family::Chunks, stored_key(key, key_disk), value);
    }

    /// Adds the deletion of an extent's fixed key, and of its keys for `disks`, to `batch`.
    pub(super) fn delete(
        &self,
        key: FragmentKey,
        disks: impl IntoIterator<Item = DiskId>,
        batch: &mut Batch,
    ) {
        for disk in disks.into_iter().filter(|disk| *disk != self.home).chain([self.home]) {
            batch.delete(Family::Chunks, stored_key(key, disk));
        }
    }
}

fn stored_key(key: FragmentKey, disk: DiskId) -> Vec<u8> {
    [&key.extent.as_bytes()[..], &[key.fragment], &disk.as_bytes()[..]].concat()
}

pub(super) fn too_many_moves_error(key: FragmentKey) -> StoreError {
    let reason = "the extent was moved between disks too many times during the read".to_owned();
    StoreError::Damaged { path: format!("extent {}", key.extent).into(), reason }
}
