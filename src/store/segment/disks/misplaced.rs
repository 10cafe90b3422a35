//! The index of *misplaced* extents, which are stored on a disk of the wrong medium.
//!
//! The index only schedules moves, and no read depends on it. A spilled write, a move and a
//! deletion each note their extent in memory. One worker compares the noted extents with the chunk
//! index, and stores the differences together with the new totals. A write to the right medium
//! therefore costs no row.
//!
//! # Failure handling
//! - *The fast disks are configured differently, or the node has run without this index.* A
//!   *survey* compares the whole chunk index with this index, and resumes after a restart.
//! - *A crash loses the latest notes.* The survey is repeated once per scrub interval.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use quorate_macros::boxed;

use super::Disks;
use crate::error::StoreError;
use crate::meta::{Batch, Durability, Family, KeyRange, MetaStore, Visit};
use crate::segment::index::{extent_key, parse_extent_key, sealed_runs};
use crate::segment::locations::{Location, Locations};
use crate::segment::{FragmentKey, StoredExtent};
use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::env::UnixMillis;
use quorate_base::types::{DiskId, ExtentId, Medium, SortedMap, SortedSet};

/// The key of the [`Summary`] in `Family::Local`.
const SUMMARY_KEY: &[u8] = b"media|summary";

/// Maximum number of noted extents. The next survey finds any further ones.
const NOTED_MAX: usize = 1 << 18;

/// Number of rows that one step of a survey reads from each index.
const SURVEY_PAGE_ROWS: usize = 1024;

/// Returns the key prefix in `Family::Local` of the extents that belong on `medium`. It is followed
/// by the extent's key, and the value is the extent's length.
const fn prefix(medium: Medium) -> &'static [u8] {
    match medium {
        Medium::Fast => b"media|fast|",
        Medium::Regular => b"media|regular|",
    }
}

fn decode_length(value: &[u8]) -> u64 {
    value.try_into().map_or(0, u64::from_le_bytes)
}

/// The totals of the index, and the conditions under which the index was built.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Summary {
    fast_directories: SortedSet<String>,
    /// The last boot that maintained the index.
    boot: u64,
    /// The bytes that belong on each medium and are stored on the other one.
    bytes: [u64; Medium::ALL.len()],
    /// The extent at which the running survey continues.
    survey_from: Option<ExtentId>,
    /// The end of the last survey, in milliseconds since the Unix epoch.
    surveyed_at: Option<u64>,
    #[serde(skip)]
    is_stored: bool,
}

impl Format for Summary {
    const NAME: &'static str = "summary of misplaced extents";
    const NUMBER: u16 = 1;
}

/// The in-memory state of the index.
pub(super) struct MisplacedIndex {
    summary: Mutex<Summary>,
    noted: Mutex<BTreeSet<FragmentKey>>,
}

impl MisplacedIndex {
    pub(super) fn open(
        meta: &dyn MetaStore,
        fast_directories: &SortedSet<String>,
        boot: u64,
    ) -> Self {
        // An unreadable summary must not prevent startup, because it only schedules work.
        let stored = meta.get(Family::Local, SUMMARY_KEY).ok().flatten();
        let mut summary: Summary =
            stored.and_then(|row| decode_format(&row).ok()).unwrap_or_default();
        if summary.fast_directories != *fast_directories || summary.boot.saturating_add(1) != boot {
            (summary.survey_from, summary.surveyed_at) = (None, None);
        }
        (summary.fast_directories, summary.boot) = (fast_directories.clone(), boot);
        Self { summary: Mutex::new(summary), noted: Mutex::default() }
    }

    fn note(&self, key: FragmentKey) {
        let mut noted = self.noted.lock();
        if noted.len() < NOTED_MAX {
            noted.insert(key);
        }
    }
}

/// A guard that notes an extent once the batch that deletes it has been written.
struct DeletionGuard(Arc<MisplacedIndex>, FragmentKey);

impl Drop for DeletionGuard {
    fn drop(&mut self) {
        self.0.note(self.1);
    }
}

/// The medium of each online disk. An extent on an offline disk is fetched instead of moved.
type DiskMedia = SortedMap<DiskId, Medium>;

impl Disks {
    /// Notes that an extent was sealed on `disk`, if that can change the index.
    pub(super) fn note_sealed(&self, key: FragmentKey, disk: DiskId) {
        let (Some(index), medium) = (self.misplaced_index(), Medium::of(key.extent)) else {
            return;
        };
        if self.medium_of(disk) != medium || self.misplaced_bytes(medium) > 0 {
            index.note(key);
        }
    }

    /// Notes that `batch` deletes an extent.
    pub(super) fn note_deleted(&self, key: FragmentKey, batch: &mut Batch) {
        if let Some(index) = self.misplaced_index() {
            batch.attach_guard(Arc::new(DeletionGuard(Arc::clone(index), key)));
        }
    }

    /// Returns the bytes that belong on `medium` and are stored on the other medium.
    #[must_use]
    pub fn misplaced_bytes(&self, medium: Medium) -> u64 {
        self.misplaced_index().map_or(0, |index| index.summary.lock().bytes[medium as usize])
    }

    /// Returns whether the first survey is unfinished, so that more bytes may be misplaced.
    #[must_use]
    pub fn is_counting_misplaced(&self) -> bool {
        self.misplaced_index().is_some_and(|index| index.summary.lock().surveyed_at.is_none())
    }

    /// Reads up to `max` entries for `medium`, starting at `from`. Returns the extents that are
    /// still misplaced, and the start of the next page.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    #[boxed]
    pub async fn misplaced(
        &self,
        medium: Medium,
        from: Option<ExtentId>,
        max: usize,
    ) -> Result<(Vec<StoredExtent>, Option<ExtentId>), StoreError> {
        let Some(index) = self.misplaced_index().cloned() else { return Ok((Vec::new(), None)) };
        self.blocking(move |disks| {
            let (keys, next) = list_entries(disks.meta(), medium, from, max)?;
            let (media, mut found) = (disks.disk_media(), Vec::new());
            for key in keys {
                let FragmentKey { extent, fragment } = key;
                match misplaced_length(&disks.index().locations, &media, key)? {
                    None => index.note(key),
                    length => found.push(StoredExtent { extent, fragment, length }),
                }
            }
            Ok((found, next))
        })
        .await
    }

    /// Applies the notes to the index, and advances a survey that is due. Returns whether that
    /// survey has more pages. An `interval` of zero disables repeated surveys. Only one task may
    /// call this method.
    ///
    /// # Errors
    /// Returns an error if the metadata store fails.
    #[boxed]
    pub async fn update_misplaced(
        &self,
        now: UnixMillis,
        interval: Duration,
    ) -> Result<bool, StoreError> {
        let Some(index) = self.misplaced_index().cloned() else { return Ok(false) };
        let mut summary = index.summary.lock().clone();
        let mut keys = std::mem::take(&mut *index.noted.lock());
        let is_survey_due = summary.surveyed_at.is_none_or(|at| {
            !interval.is_zero() && Duration::from_millis(now.0.abs_diff(at)) >= interval
        });
        if keys.is_empty() && !is_survey_due && summary.is_stored {
            return Ok(false);
        }
        self.blocking(move |disks| {
            let (meta, media) = (disks.meta(), disks.disk_media());
            if is_survey_due {
                summary.survey_from = survey_page(meta, &media, summary.survey_from, &mut keys)?;
                if summary.survey_from.is_none() {
                    summary.surveyed_at = Some(now.0);
                }
            }
            store_differences(&disks.index().locations, &media, keys, &mut summary)?;
            let has_more = is_survey_due && summary.survey_from.is_some();
            *index.summary.lock() = Summary { is_stored: true, ..summary };
            Ok(has_more)
        })
        .await
    }

    fn disk_media(&self) -> DiskMedia {
        self.online_logs().iter().map(|log| (log.disk(), self.medium_of(log.disk()))).collect()
    }
}

fn is_misplaced<Row>(media: &DiskMedia, location: &Location<Row>) -> bool {
    media.get(&location.disk).is_some_and(|medium| *medium != Medium::of(location.key.extent))
}

/// Returns the length of an extent if the chunk index shows that the extent is misplaced.
fn misplaced_length(
    locations: &Locations,
    media: &DiskMedia,
    key: FragmentKey,
) -> Result<Option<u64>, StoreError> {
    let misplaced = locations.find(key)?.filter(|location| is_misplaced(media, location));
    Ok(misplaced.and_then(|location| sealed_runs(&location.row)).map(|runs| runs.length()))
}

/// Returns the keys with `prefix` whose extent is `from` or a later one.
fn range_from(prefix: &[u8], from: Option<ExtentId>) -> KeyRange {
    let mut range = KeyRange::prefix(prefix);
    range.start.extend(from.iter().flat_map(ExtentId::as_bytes));
    range
}

/// Returns up to `max` entries of the index, and the start of the next page.
fn list_entries(
    meta: &dyn MetaStore,
    medium: Medium,
    from: Option<ExtentId>,
    max: usize,
) -> Result<(Vec<FragmentKey>, Option<ExtentId>), StoreError> {
    let mut keys = Vec::new();
    meta.scan(Family::Local, &range_from(prefix(medium), from), &mut |key, _| {
        keys.extend(key.strip_prefix(prefix(medium)).and_then(parse_extent_key));
        if keys.len() > max { Visit::Stop } else { Visit::Next }
    })?;
    let next = keys.get(max).map(|key| key.extent);
    keys.truncate(max);
    Ok((keys, next))
}

/// Adds the extents of one page that either index shows as misplaced to `keys`. Returns the start
/// of the next page.
fn survey_page(
    meta: &dyn MetaStore,
    media: &DiskMedia,
    from: Option<ExtentId>,
    keys: &mut BTreeSet<FragmentKey>,
) -> Result<Option<ExtentId>, StoreError> {
    let mut rows = Vec::new();
    meta.scan(Family::Chunks, &range_from(&[], from), &mut |key, value| {
        rows.extend(Location::parse(key, value).map(|it| (it.key, is_misplaced(media, &it))));
        if rows.len() > SURVEY_PAGE_ROWS { Visit::Stop } else { Visit::Next }
    })?;
    let mut next = rows.get(SURVEY_PAGE_ROWS).map(|(key, _)| key.extent);
    let mut found: Vec<_> =
        rows.into_iter().filter_map(|(key, is_misplaced)| is_misplaced.then_some(key)).collect();
    for medium in Medium::ALL {
        let (listed, after) = list_entries(meta, medium, from, SURVEY_PAGE_ROWS)?;
        found.extend(listed);
        next = next.into_iter().chain(after).min();
    }
    keys.extend(found.into_iter().filter(|key| next.is_none_or(|next| key.extent < next)));
    Ok(next)
}

/// Corrects the entries of `keys` and the totals in one write.
fn store_differences(
    locations: &Locations,
    media: &DiskMedia,
    keys: BTreeSet<FragmentKey>,
    summary: &mut Summary,
) -> Result<(), StoreError> {
    let (meta, mut batch) = (&locations.meta, Batch::new());
    for key in keys {
        let medium = Medium::of(key.extent);
        let entry = [prefix(medium), &extent_key(key)[..]].concat();
        let before = meta.get(Family::Local, &entry)?.map(|value| decode_length(&value));
        let after = misplaced_length(locations, media, key)?;
        match after {
            _ if after == before => continue,
            Some(length) => batch.put(Family::Local, entry, length.to_le_bytes().to_vec()),
            None => batch.delete(Family::Local, entry),
        }
        let total = &mut summary.bytes[medium as usize];
        *total = total.saturating_sub(before.unwrap_or(0)).saturating_add(after.unwrap_or(0));
    }
    let encoded = encode_format(&*summary).map_err(|error| StoreError::Damaged {
        path: Family::Local.name().into(),
        reason: error.to_string(),
    })?;
    batch.put(Family::Local, SUMMARY_KEY, encoded);
    meta.write(&[batch], Durability::Derived)
}
