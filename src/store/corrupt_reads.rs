//! The record of a read that hit a corrupt block of the metadata store. Repeating the read shows
//! whether the corruption still exists.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::error::StoreError;
use super::meta::{Family, KeyRange, MetaStore, Visit};

/// A read that failed because the metadata store is corrupt.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CorruptRead {
    family: String,
    keys: Keys,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Keys {
    Row(Bytes),
    Range { start: Bytes, end: Option<Bytes> },
}

impl CorruptRead {
    /// The maximum number of reads that are remembered. One is enough to report the store.
    pub const COUNT_MAX: usize = 16;

    pub(super) fn of_row(family: Family, key: &[u8]) -> Self {
        Self { family: family.name().to_owned(), keys: Keys::Row(Bytes::copy_from_slice(key)) }
    }

    pub(super) fn of_range(family: Family, range: &KeyRange) -> Self {
        let KeyRange { start, end } = range.clone();
        let keys = Keys::Range { start: start.into(), end: end.map(Bytes::from) };
        Self { family: family.name().to_owned(), keys }
    }

    /// Repeats the read. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns an error if the rows are still unreadable.
    pub fn repeat(&self, meta: &dyn MetaStore) -> Result<(), StoreError> {
        let family = Family::ALL.into_iter().find(|family| family.name() == self.family);
        match (family, &self.keys) {
            (None, _) => Ok(()),
            (Some(family), Keys::Row(key)) => meta.get(family, key).map(drop),
            (Some(family), Keys::Range { start, end }) => {
                let end = end.as_deref().map(<[u8]>::to_vec);
                meta.scan(family, &KeyRange { start: start.to_vec(), end }, &mut |_, _| Visit::Next)
            }
        }
    }
}
