//! A read-only, in-memory metadata store for tests.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    Batch, Durability, Family, FamilyVisitor, KeyRange, MetaStats, MetaStore, StoreError, Visit,
};

/// An immutable set of rows in memory. Reading a row whose value is an error returns that error.
pub struct ReadOnlyMeta(pub BTreeMap<(Family, Bytes), Result<Bytes, StoreError>>);

impl MetaStore for ReadOnlyMeta {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.0.get(&(family, Bytes::copy_from_slice(key))).cloned().transpose()
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
    ) -> Result<(), StoreError> {
        let mut from = range.start.clone();
        for ((row_family, key), value) in &self.0 {
            let is_past = range.end.as_ref().is_some_and(|end| key[..] >= end[..]);
            if *row_family != family || key[..] < from[..] || is_past {
                continue;
            }
            match visit(key, &value.clone()?) {
                Visit::Next => {}
                Visit::Seek(next) => from = next,
                Visit::Stop => break,
            }
        }
        Ok(())
    }

    fn scan_together(
        &self,
        ranges: &[(Family, KeyRange)],
        visit: &mut FamilyVisitor<'_>,
    ) -> Result<(), StoreError> {
        for (family, range) in ranges {
            self.scan(*family, range, &mut |key, value| visit(*family, key, value))?;
        }
        Ok(())
    }

    fn write(&self, _batches: &[Batch], _durability: Durability) -> Result<(), StoreError> {
        Err(StoreError::Stopping)
    }

    fn sync(&self) -> Result<(), StoreError> {
        Err(StoreError::Stopping)
    }

    fn figures(&self) -> MetaStats {
        MetaStats::default()
    }
}
