//! The disk roster: the list of a node's disks, stored in its metadata store.

use serde::{Deserialize, Serialize};

use crate::error::StoreError;
use crate::meta::{Batch, Family, KeyRange, MetaStore, Visit};
use crate::offline_meta::OfflineMeta;
use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::types::{DiskId, SortedMap};

/// The key prefix in `Family::Local`. It is followed by the disk id.
const PREFIX: &[u8] = b"disk|";

/// All disks by id. The data directory has an entry only if an operator has started to retire it.
pub(super) type Roster = SortedMap<DiskId, Entry>;

/// The roster entry of one disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The directory in which the disk was last found.
    #[serde(rename = "f")]
    pub(super) directory: String,
    #[serde(rename = "r")]
    pub(super) role: Role,
}

impl Format for Entry {
    const NAME: &'static str = "disk";
    const NUMBER: u16 = 1;
}

/// The lifecycle state of a disk, as set by operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Role {
    InUse,
    /// The disk accepts no new extents, and its extents are being moved to the other disks.
    Retiring,
    /// The disk is empty. Its entry remains while its directory is configured, because the
    /// directory would otherwise be mistaken for a new disk after this disk is unmounted.
    Retired,
}

fn key(disk: DiskId) -> Vec<u8> {
    [PREFIX, disk.as_bytes()].concat()
}

fn corruption_error(reason: String) -> StoreError {
    StoreError::Damaged { path: Family::Local.name().into(), reason }
}

/// Reads all entries. The roster is small, so async code may call this directly.
pub(super) fn read(meta: &dyn MetaStore) -> Result<Roster, StoreError> {
    let mut rows = Vec::new();
    meta.scan(Family::Local, &KeyRange::prefix(PREFIX), &mut |key, value| {
        let id = key.last_chunk().map(|id| DiskId::from_bytes(*id));
        rows.extend(id.map(|id| decode_format(value).map(|entry| (id, entry))));
        Visit::Next
    })?;
    rows.into_iter().collect::<Result<_, _>>().map_err(|error| corruption_error(error.to_string()))
}

impl OfflineMeta {
    /// Returns the directories of the node's further disks, except for those that are retired.
    ///
    /// # Errors
    /// Returns [`StoreError::Damaged`] if the roster is unreadable.
    pub fn data_disks(&self) -> Result<Vec<String>, StoreError> {
        // The roster is much smaller than a page.
        let page = self.page(Family::Local, PREFIX);
        if page.gap.as_ref().is_some_and(|gap| gap.start.starts_with(PREFIX)) {
            return Err(corruption_error("the list of disks is unreadable".to_owned()));
        }
        let mut directories = Vec::new();
        for (_, value) in page.rows.iter().take_while(|(key, _)| key.starts_with(PREFIX)) {
            let entry = decode_format::<Entry>(value)
                .map_err(|error| corruption_error(error.to_string()))?;
            if entry.role != Role::Retired {
                directories.push(entry.directory);
            }
        }
        Ok(directories)
    }
}

/// Adds a write of the disk's entry to `batch`.
pub(super) fn put(disk: DiskId, entry: &Entry, batch: &mut Batch) -> Result<(), StoreError> {
    let value = encode_format(entry).map_err(|error| corruption_error(error.to_string()))?;
    batch.put(Family::Local, key(disk), value);
    Ok(())
}

/// Adds the removal of the disk's entry to `batch`.
pub(super) fn remove(disk: DiskId, batch: &mut Batch) {
    batch.delete(Family::Local, key(disk));
}
