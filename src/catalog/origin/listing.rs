//! Listings of an import's origin, set against the bucket's own rows. Client listings and the
//! import's scan both use them.
//!
//! # Invariant
//! The origin is read before the bucket. An object that is copied in between is therefore seen on
//! at least one side.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use quorate_base::codec::decode_format;
use quorate_base::types::Key;
use quorate_cluster::tables::{ScanEntry, ScanQuery, ScanVisibility, TableId};
use quorate_macros::boxed;
use quorate_registry::settings::Subscription;
use quorate_registry::{BucketRecord, shards};

use crate::error::CatalogError;
use crate::model::pagination::scan_nonempty_page;
use crate::model::records::ObjectRecord;
use crate::origin::{OriginEntry, OriginObject, OriginPage, OriginQuery, import_of, is_vacant};
use crate::rows::ObjectRow;
use crate::service::Catalog;

/// The number of entries in a full page.
const PAGE_ENTRIES: usize = 1000;
/// The maximum number of pages that are searched for a key under one common prefix. If all of their
/// keys were deleted, the prefix is listed although it may be empty.
const PREFIX_PAGES_MAX: usize = 10;
/// The maximum number of pages without a visible entry that one listing skips.
pub(crate) const EMPTY_PAGES_MAX: usize = 10;

/// The state in the bucket of a key that the origin has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportState {
    /// The key has not been copied.
    Missing,
    /// The key was copied, or a client has written or deleted it.
    Settled,
    /// The origin has different and newer data than the bucket, and no client has written the key
    /// since the import began.
    NewerInOrigin,
}

/// The bucket's contents at the position of an origin's entry.
enum LocalEntry {
    Vacant,
    Row(Box<ObjectRow>),
    /// The common prefix has rows, which may all be deletions.
    Prefix,
}

/// A page of the origin with the bucket's contents at each position.
struct Window {
    entries: Vec<(OriginEntry, LocalEntry)>,
    end: Option<Bytes>,
}

/// Returns the earlier of two page ends, where `None` is the end of the bucket.
pub(crate) fn earlier_end(one: Option<Bytes>, other: Option<Bytes>) -> Option<Bytes> {
    one.into_iter().chain(other).min()
}

impl OriginEntry {
    /// Returns the listing record of an object, or `None` for a common prefix or an invalid key.
    pub(crate) fn to_record(&self, bucket: &BucketRecord) -> Option<ObjectRecord> {
        let (object, key) = (self.object.clone()?, Key::new(self.position.clone()).ok()?);
        let modified = object.modified;
        Some(object.into_stored(bucket.settings.class).to_record(&key, modified))
    }
}

fn state_of(origin: &OriginObject, local: &LocalEntry, import: &Subscription) -> ImportState {
    let LocalEntry::Row(row) = local else { return ImportState::Missing };
    let Some(object) = &row.object else { return ImportState::Settled };
    let written = row.written().millis();
    // Only an import sets the date without recording the write that stored the data.
    let is_copy = object.settings.written.is_some() && object.data_write.is_none();
    let differs = object.size != origin.size || object.etag != origin.etag;
    let is_older = written / 1000 <= origin.modified.0 / 1000;
    match differs && is_older && (is_copy || written < import.created.0) {
        true => ImportState::NewerInOrigin,
        false => ImportState::Settled,
    }
}

fn scan_query(bucket: &BucketRecord, query: &OriginQuery, from: &Bytes) -> ScanQuery {
    ScanQuery {
        table: TableId::Objects,
        slices: shards(bucket),
        prefix: query.prefix.clone(),
        delimiter: query.delimiter.clone(),
        // A common prefix can sort before the key after which a client starts its listing.
        from: from.clone().max(query.after.clone()),
        max: query.max.saturating_mul(2).clamp(16, PAGE_ENTRIES),
        n: usize::from(bucket.n),
        level: bucket.level,
        shown: ScanVisibility::All,
    }
}

impl Catalog {
    /// Returns the states of the first objects of a page of the origin, or
    /// `None` if the bucket's import has ended.
    ///
    /// # Errors
    /// Returns an error if the bucket cannot be listed.
    #[boxed]
    pub async fn compare_with_origin(
        &self,
        bucket: &BucketRecord,
        page: OriginPage,
    ) -> Result<Option<Vec<ImportState>>, CatalogError> {
        let query = OriginQuery { max: page.entries.len(), ..OriginQuery::default() };
        let window = self.window(bucket, &query, page).await?;
        let (Some(import), Some(window)) = (import_of(bucket), window) else { return Ok(None) };
        let states = window.entries.into_iter();
        Ok(Some(
            states.filter_map(|(it, local)| Some(state_of(&it.object?, &local, import))).collect(),
        ))
    }

    /// Returns the entries of the origin's `page` that a listing must add to the bucket's own entries.
    pub(crate) async fn unimported_entries(
        &self,
        bucket: &BucketRecord,
        query: &OriginQuery,
        page: OriginPage,
    ) -> Result<OriginPage, CatalogError> {
        let Some(window) = self.window(bucket, query, page).await? else {
            return Ok(OriginPage::default());
        };
        let shared = window.entries.iter().find(|(_, local)| matches!(local, LocalEntry::Prefix));
        let mut visible = BTreeSet::new();
        if let Some((first, _)) = shared {
            let all = scan_query(bucket, query, &first.position);
            let ordinary = ScanQuery { shown: ScanVisibility::Ordinary, ..all };
            let page = self.coordinator.scan(&ordinary).await?;
            visible.extend(page.entries.iter().map(|entry| entry.position().clone()));
        }
        let mut entries = Vec::new();
        for (entry, local) in window.entries {
            let is_listed = match local {
                LocalEntry::Vacant => true,
                LocalEntry::Row(_) => false,
                LocalEntry::Prefix => {
                    visible.contains(&entry.position)
                        || self.has_vacant_key(bucket, &entry.position).await?
                }
            };
            entries.extend(is_listed.then_some(entry));
        }
        Ok(OriginPage { entries, end: window.end })
    }

    /// Returns whether the origin may have a key under `prefix` that is vacant in the bucket.
    async fn has_vacant_key(
        &self,
        bucket: &BucketRecord,
        prefix: &Bytes,
    ) -> Result<bool, CatalogError> {
        let mut query =
            OriginQuery { prefix: prefix.clone(), max: PAGE_ENTRIES, ..OriginQuery::default() };
        for _ in 0..PREFIX_PAGES_MAX {
            let page = self.origin()?.list(bucket, &query).await?;
            let Some(window) = self.window(bucket, &query, page).await? else { return Ok(false) };
            if window.entries.iter().any(|(_, local)| matches!(local, LocalEntry::Vacant)) {
                return Ok(true);
            }
            let Some(end) = window.end else { return Ok(false) };
            query.after = end;
        }
        Ok(true)
    }

    /// Reads the bucket's rows at the positions of `page`, and shortens the page if one scan does
    /// not cover it. Returns `None` if the import has ended.
    async fn window(
        &self,
        bucket: &BucketRecord,
        query: &OriginQuery,
        page: OriginPage,
    ) -> Result<Option<Window>, CatalogError> {
        let Some(import) = import_of(bucket) else { return Ok(None) };
        let (mut local, mut end, mut epoch) = (BTreeMap::new(), page.end, 0);
        if let (Some(first), Some(last)) = (page.entries.first(), page.entries.last()) {
            let query = scan_query(bucket, query, &first.position);
            let rows = scan_nonempty_page(&self.coordinator, query, None).await?;
            let scanned = rows.next.and(rows.entries.last().map(|it| it.position().clone()));
            end = earlier_end(end, scanned.filter(|scanned| *scanned < last.position));
            for entry in rows.entries {
                match entry {
                    ScanEntry::Prefix(prefix) => drop(local.insert(prefix, LocalEntry::Prefix)),
                    ScanEntry::Row { sort, record } => {
                        let row = decode_format::<ObjectRow>(&record)?;
                        epoch = epoch.max(row.bucket_epoch);
                        let is_taken = !is_vacant(Some(&row), import.id);
                        local.extend(is_taken.then(|| (sort, LocalEntry::Row(Box::new(row)))));
                    }
                }
            }
        }
        if !self.is_import_running(bucket, epoch).await? {
            return Ok(None);
        }
        let is_covered =
            |entry: &OriginEntry| end.as_ref().is_none_or(|end| entry.position <= *end);
        let entries = page.entries.into_iter().filter(is_covered).map(|entry| {
            let local = local.remove(&entry.position).unwrap_or(LocalEntry::Vacant);
            (entry, local)
        });
        let entries = entries.collect();
        Ok(Some(Window { entries, end }))
    }
}
