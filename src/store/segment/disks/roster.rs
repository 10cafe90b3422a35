//! Which disks a node has, as its tables know.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::codec::{Format, decode_format, encode_format};
use crate::store::error::StoreError;
use crate::store::meta::{Batch, Family, KeyRange, MetaStore, Visit};
use crate::types::DiskId;

/// In `Family::Local`, before a disk's id.
const PREFIX: &[u8] = b"disk|";

/// Every disk by its id. The data folder's is among them only if it was to be retired.
pub(super) type Roster = BTreeMap<DiskId, Entry>;

/// What is known of one disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// Where it was found last.
    #[serde(rename = "f")]
    pub(super) folder: String,
    #[serde(rename = "r")]
    pub(super) role: Role,
}

impl Format for Entry {
    const NAME: &'static str = "disk";
    const NUMBER: u16 = 1;
}

/// What operators want of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Role {
    InUse,
    /// It takes no new bytes, and those that it has are to go to the others.
    Retiring,
    /// Nothing lies on it. It is remembered while its folder is named, which is an empty one once it is unmounted.
    Retired,
}

fn key(disk: DiskId) -> Vec<u8> {
    [PREFIX, disk.as_bytes()].concat()
}

fn damaged(reason: String) -> StoreError {
    StoreError::Damaged { path: Family::Local.name().into(), reason }
}

/// All entries. There are few, so async code may ask.
pub(super) fn read(meta: &dyn MetaStore) -> Result<Roster, StoreError> {
    let mut rows = Vec::new();
    meta.scan(Family::Local, &KeyRange::prefix(PREFIX), &mut |key, value| {
        let id = key.last_chunk().map(|id| DiskId::from_bytes(*id));
        rows.extend(id.map(|id| decode_format(value).map(|entry| (id, entry))));
        Visit::Next
    })?;
    rows.into_iter().collect::<Result<_, _>>().map_err(|error| damaged(error.to_string()))
}

/// Adds to `batch` what sets the entry of a disk.
pub(super) fn put(disk: DiskId, entry: &Entry, batch: &mut Batch) -> Result<(), StoreError> {
    let value = encode_format(entry).map_err(|error| damaged(error.to_string()))?;
    batch.put(Family::Local, key(disk), value);
    Ok(())
}

/// Adds to `batch` what forgets a disk.
pub(super) fn strike(disk: DiskId, batch: &mut Batch) {
    batch.delete(Family::Local, key(disk));
}
