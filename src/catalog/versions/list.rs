//! Listings of object versions. The object records supply the keys and the current versions, and
//! the version rows supply the older versions.

use bytes::Bytes;

use crate::error::CatalogError;
use crate::jobs::scan_ranges::slices_of;
use crate::model::condition::WriteCondition;
use crate::model::pagination::page_start;
use crate::model::records::ObjectRecord;
use crate::origin::history::{HistoryPage, OriginVersion};
use crate::origin::{OriginEntry, OriginQuery, import_of};
use crate::rows::{
    ObjectRow, VersionContents, VersionId, VersionLocation, VersionName, VersionRow, VersionState,
    Withdrawal, versions_of_key,
};
use crate::service::Catalog;
use quorate_base::codec::decode_format;
use quorate_base::env::UnixMillis;
use quorate_base::ring::ScanRange;
use quorate_base::types::Lifetime;
use quorate_base::types::{Key, SortSmall};
use quorate_cluster::tables::{
    ScanEntry, ScanQuery, ScanVisibility, ServiceLevel, TableId, Version, VersionOrder,
};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::lifecycle::VersionPosition;

use super::cursor::VersionCursor;
use super::remove::DeletionRequest;

/// A request for one page of versions.
#[derive(Clone, Debug, Default)]
pub struct ListVersions {
    /// The prefix that listed keys must have.
    pub prefix: Bytes,
    /// The delimiter that groups keys, as in [`ListObjects`](crate::ListObjects).
    pub delimiter: Option<Bytes>,
    /// The key or common prefix after which the listing starts.
    pub after_key: Bytes,
    /// If set, the listing also includes the versions of `after_key` that are older than this
    /// version.
    pub after_version: Option<VersionId>,
    /// The maximum number of entries.
    pub max: usize,
}

/// One version in a listing.
#[derive(Clone, Debug)]
pub struct ListedVersion {
    /// The object's metadata. For a delete marker, only the key and the modification time are set.
    pub head: ObjectRecord,
    /// The version ID that clients use.
    pub id: VersionId,
    /// Whether this is the current version.
    pub is_latest: bool,
    /// Whether this version is a delete marker.
    pub is_marker: bool,
    /// The write of the object record that was listed. It is set only for the current version.
    pub(crate) record_write: Option<VersionOrder>,
    /// The internal name, after which the next page can start.
    pub name: VersionName,
    /// The mark of a withdrawn version that is not current.
    pub withdrawal: Option<Withdrawal>,
    /// Whether the version is newer than the current one, which only a withdrawn version can be.
    pub is_above_current: bool,
    /// The time from which the version makes older ones age.
    pub effective: UnixMillis,
    pub(crate) lifetime: Lifetime,
}

impl ListedVersion {
    fn noncurrent(
        key: &Key,
        name: VersionName,
        stored: VersionContents,
        withdrawal: Option<Withdrawal>,
    ) -> Self {
        let modified = UnixMillis(stored.written.millis());
        let marker =
            || ObjectRecord { modified, ..ObjectRecord::of_deleted(key, &Version::unminted()) };
        Self {
            id: if stored.is_null { VersionId::Null } else { VersionId::Named(name) },
            is_latest: false,
            is_marker: stored.object.is_none(),
            record_write: None,
            name,
            withdrawal,
            effective: stored.effective(),
            lifetime: stored.lifetime(withdrawal),
            is_above_current: false,
            head: stored.object.map_or_else(marker, |object| object.to_record(key, modified)),
        }
    }

    /// Returns the times at which the version was created and deleted at the source of a backup.
    #[must_use]
    pub const fn lifetime(&self) -> Lifetime {
        self.lifetime
    }

    /// Returns a deletion that expires this version only if it is unchanged and still has the
    /// position `rank`. Returns `None` if `rank` is `Current` but a concurrent update prevented the
    /// listing from identifying the current write.
    #[must_use]
    pub fn expiry(&self, rank: VersionPosition) -> Option<DeletionRequest> {
        match rank {
            // Add a delete marker only if the listed write is still current.
            VersionPosition::Current => {
                let condition = WriteCondition::Same(self.record_write?);
                Some(DeletionRequest { condition, ..DeletionRequest::default() })
            }
            VersionPosition::LoneMarker | VersionPosition::Noncurrent { .. } => {
                let seen = Some((self.name, rank));
                Some(DeletionRequest { version: Some(self.id), seen, ..DeletionRequest::default() })
            }
        }
    }
}

/// One entry of a version listing.
#[derive(Clone, Debug)]
pub enum VersionEntry {
    /// An object version or a delete marker.
    Version(Box<ListedVersion>),
    /// A common prefix, including the delimiter.
    CommonPrefix(Bytes),
}

impl VersionEntry {
    fn position(&self) -> &[u8] {
        match self {
            Self::Version(version) => version.head.key.as_bytes(),
            Self::CommonPrefix(prefix) => prefix,
        }
    }
}

/// One page of versions, ordered by key and then newest first.
#[derive(Clone, Debug)]
pub struct VersionsPage {
    /// The versions and common prefixes, in order.
    pub entries: Vec<VersionEntry>,
    /// The [`ListVersions::after_key`] and [`ListVersions::after_version`] of the next page, or
    /// `None` on the last page.
    pub next: Option<(Bytes, Option<VersionId>)>,
    /// The consistency level that the read achieved.
    pub served: ServiceLevel,
}

/// A page under construction.
struct PageBuilder {
    page: VersionsPage,
    max: usize,
    /// The cursor over the version rows.
    rows: VersionCursor,
    /// The key and version after which the page starts.
    after: Option<(Bytes, VersionId)>,
}

/// The state of the key that is being listed, taken from its object record.
struct ListedKey<'a> {
    key: &'a Key,
    version_state: VersionState,
    /// The write that stored the object record.
    record_write: VersionOrder,
}

impl Catalog {
    /// Lists one page of versions.
    ///
    /// # Errors
    /// Returns [`CatalogError::Unavailable`] if an index shard has no quorum.
    #[boxed]
    pub async fn list_versions(
        &self,
        bucket: &BucketRecord,
        request: &ListVersions,
    ) -> Result<VersionsPage, CatalogError> {
        if import_of(bucket).is_some() {
            return Box::pin(self.list_versions_with_origin(bucket, request)).await;
        }
        self.list_own_versions(bucket, request).await
    }

    /// Works like [`Catalog::list_versions`] without the origin of an import.
    ///
    /// # Errors
    /// Returns [`CatalogError::Unavailable`] if an index shard has no quorum.
    #[boxed]
    pub async fn list_own_versions(
        &self,
        bucket: &BucketRecord,
        request: &ListVersions,
    ) -> Result<VersionsPage, CatalogError> {
        let mut request = request.clone();
        if let Some(id) = request.after_version.filter(|id| id.is_unresolved())
            && let Ok(key) = Key::new(request.after_key.clone())
        {
            request.after_version = Some(self.resolve_foreign((bucket, &key), id).await?);
        }
        self.list_versions_in(bucket, None, &request).await
    }

    /// Lists one page that includes the versions which an import has not copied yet.
    async fn list_versions_with_origin(
        &self,
        bucket: &BucketRecord,
        request: &ListVersions,
    ) -> Result<VersionsPage, CatalogError> {
        let ListVersions { prefix, delimiter, after_key: after, max, .. } = request.clone();
        let query = OriginQuery { prefix, delimiter, after, max };
        let listed = self.origin()?.list_histories(bucket, &query, request.after_version).await?;
        let HistoryPage { page, mut histories } = listed;
        let origin = self.unimported_entries(bucket, &query, page).await?;
        let mut page = self.list_own_versions(bucket, request).await?;
        let is_new = |entry: &OriginEntry| {
            page.entries.binary_search_by(|own| own.position().cmp(&entry.position[..])).is_err()
        };
        let mut added = Vec::new();
        for OriginEntry { position, object } in origin.entries.into_iter().filter(is_new) {
            let Some(object) = object else {
                added.push(VersionEntry::CommonPrefix(position));
                continue;
            };
            let only = || vec![(OriginVersion::only(object.modified), Some(object))];
            let versions = histories.remove(&position).unwrap_or_else(only);
            let is_continued = position == query.after;
            let Ok(key) = Key::new(position) else { continue };
            for (index, (version, object)) in versions.into_iter().enumerate() {
                let object = object.map(|it| it.into_stored(bucket.settings.class));
                let (is_null, written, inline) = (version.is_null, version.written(), Bytes::new());
                let stored =
                    VersionContents { object, is_null, written, inline, arrival: None, tail: None };
                let listed = ListedVersion::noncurrent(&key, version.name, stored, None);
                let is_latest = index == 0 && !is_continued;
                added.push(VersionEntry::Version(Box::new(ListedVersion { is_latest, ..listed })));
            }
        }
        page.entries.extend(added);
        // The sort is stable, so the versions of a key stay in order.
        page.entries.sort_small_by(|one, other| one.position().cmp(other.position()));
        if let Some(end) = origin.end {
            page.entries.retain(|entry| entry.position() <= &end[..]);
            if page.next.as_ref().is_none_or(|(key, _)| *key > end) {
                page.next = Some((end, None));
            }
        }
        Ok(if page.entries.len() > max { page.truncated(max) } else { page })
    }

    /// Works like [`Catalog::list_versions`], but only for `scan_range` if one is given.
    #[boxed]
    pub async fn list_versions_in(
        &self,
        bucket: &BucketRecord,
        scan_range: Option<&ScanRange>,
        request: &ListVersions,
    ) -> Result<VersionsPage, CatalogError> {
        let after = request.after_version.map(|version| (request.after_key.clone(), version));
        let start = page_start(&request.prefix, request.delimiter.as_ref(), &request.after_key);
        let mut from = if after.is_some() { request.after_key.clone() } else { start };
        let rows = || VersionCursor::of_keys(bucket, scan_range, &request.prefix, request.max);
        let served = ServiceLevel { level: bucket.level, degraded: false };
        let page = VersionsPage { entries: Vec::new(), next: None, served };
        let mut builder = PageBuilder { page, max: request.max, rows: rows(), after };
        loop {
            let query = ScanQuery {
                table: TableId::Objects,
                slices: slices_of(bucket, scan_range),
                prefix: request.prefix.clone(),
                delimiter: request.delimiter.clone(),
                from,
                max: request.max + 1 - builder.page.entries.len().min(request.max),
                n: usize::from(bucket.n),
                level: bucket.level,
                shown: ScanVisibility::All,
            };
            let mut object_rows = self.coordinator.scan_within(&query, scan_range).await?;
            // No client sees the listing of a scan range.
            if scan_range.is_none()
                && Box::pin(self.fence_scanned(bucket, &object_rows.entries)).await?
            {
                object_rows = self.coordinator.scan(&query).await?;
            }
            // Restart the cursor. Version rows that were read before these object records may lack
            // the versions that became noncurrent between the two reads.
            builder.rows = rows();
            builder.page.served.degraded |= object_rows.served.degraded;
            for entry in object_rows.entries {
                self.add_entry(bucket, entry, &mut builder).await?;
                if builder.is_full() {
                    return Ok(builder.page.truncated(request.max));
                }
            }
            match object_rows.next {
                Some(next) => from = next,
                None => return Ok(builder.page),
            }
        }
    }

    /// Adds a common prefix or the versions of one key to the page, up to one entry beyond the
    /// limit.
    async fn add_entry(
        &self,
        bucket: &BucketRecord,
        entry: ScanEntry,
        builder: &mut PageBuilder,
    ) -> Result<(), CatalogError> {
        let (key, record) = match entry {
            ScanEntry::Prefix(prefix) => {
                builder.page.entries.push(VersionEntry::CommonPrefix(prefix));
                return Ok(());
            }
            ScanEntry::Row { sort, record } => {
                let key = Key::new(sort);
                let key = key.map_err(|error| CatalogError::Internal { reason: error.to_string() });
                (key?, record)
            }
        };
        let object_row = decode_format::<ObjectRow>(&record)?;
        let Some(version_state) = VersionState::of(&object_row) else { return Ok(()) };
        let listed =
            ListedKey { key: &key, version_state, record_write: object_row.version.first_order() };
        let after = builder.after.as_ref().filter(|(after, _)| *after == *key.as_bytes());
        // If the `null` version no longer exists, continue after the current version.
        let after = after.map(|(_, id)| match id {
            VersionId::Named(name) => *name,
            VersionId::Null => version_state.null().unwrap_or(version_state.name),
        });
        let is_held = version_state.location == VersionLocation::ObjectRecord
            && after.is_none_or(|after| version_state.name < after);
        let held = is_held.then(|| VersionContents::of(&object_row, &version_state, Bytes::new()));
        self.add_versions(bucket, listed, held, after, builder).await
    }

    /// Adds the version rows of one key to the page, and the version `held` by its object record.
    async fn add_versions(
        &self,
        bucket: &BucketRecord,
        mut listed: ListedKey<'_>,
        mut held: Option<VersionContents>,
        after: Option<VersionName>,
        builder: &mut PageBuilder,
    ) -> Result<(), CatalogError> {
        let key = listed.key;
        let mut start = versions_of_key(key.as_bytes()).to_vec();
        if let Some(after) = after {
            start.extend_from_slice(&after.to_bytes());
            start.push(0);
        }
        let start = Bytes::from(start);
        let is_current = |name, version_state: &VersionState| {
            version_state.location == VersionLocation::OwnRow && name == version_state.name
        };
        let mut is_certain =
            listed.version_state.location == VersionLocation::ObjectRecord || after.is_some();
        while (listed.version_state.has_others || !is_certain) && !builder.is_full() {
            let row = builder.rows.next_from(&self.coordinator, key.as_bytes(), &start).await?;
            let is_above = row.as_ref().is_some_and(|(name, _)| *name > listed.version_state.name);
            let is_withdrawn = row.as_ref().is_some_and(|(_, row)| row.withdrawal().is_some());
            if let Some(current) = held.take_if(|_| !is_above) {
                builder.page.push(&listed, listed.version_state.name, current, None);
            }
            let precedes_current = is_above && is_withdrawn;
            let is_first = |(name, _): &(VersionName, _)| is_current(*name, &listed.version_state);
            if !is_certain && !precedes_current && !row.as_ref().is_some_and(is_first) {
                // The object record points to a version that is being deleted. Finish the deletion
                // before any client observes it.
                self.finish_current_deletion(bucket, key).await?;
                let Some(now) = self.read_object_row(bucket, key).await?.row else { return Ok(()) };
                let Some(version_state) = VersionState::of(&now) else { return Ok(()) };
                listed = ListedKey { key, version_state, record_write: now.version.first_order() };
            }
            is_certain |= !precedes_current;
            let Some((name, row)) = row else { break };
            builder.page.push_row(&listed, name, row);
        }
        if let Some(current) = held {
            builder.page.push(&listed, listed.version_state.name, current, None);
        }
        builder.page.served.degraded |= builder.rows.is_degraded;
        Ok(())
    }
}

impl PageBuilder {
    /// Returns whether the page has more entries than its limit.
    fn is_full(&self) -> bool {
        self.page.entries.len() > self.max
    }
}

impl VersionsPage {
    /// Adds a row, unless it is not linked or is only a copy of the version in the object record.
    fn push_row(&mut self, listed_key: &ListedKey<'_>, name: VersionName, row: VersionRow) {
        let state = &listed_key.version_state;
        let withdrawal = row.withdrawal();
        let is_shown = name < state.name
            || (withdrawal.is_some() && name != state.name)
            || (name == state.name && state.location == VersionLocation::OwnRow);
        if let Some(stored) = row.stored.filter(|it| is_shown && state.is_valid_row(name, it)) {
            self.push(listed_key, name, stored, withdrawal);
        }
    }

    fn push(
        &mut self,
        listed_key: &ListedKey<'_>,
        name: VersionName,
        stored: VersionContents,
        withdrawal: Option<Withdrawal>,
    ) {
        let is_latest = name == listed_key.version_state.name;
        let listed = ListedVersion {
            is_latest,
            record_write: is_latest.then_some(listed_key.record_write),
            withdrawal: withdrawal.filter(|_| !is_latest),
            is_above_current: name > listed_key.version_state.name,
            ..ListedVersion::noncurrent(listed_key.key, name, stored, withdrawal)
        };
        self.entries.push(VersionEntry::Version(Box::new(listed)));
    }

    /// Truncates the page to `max` entries and sets the start of the next page.
    fn truncated(mut self, max: usize) -> Self {
        self.entries.truncate(max);
        self.next = self.entries.last().map(|last| match last {
            VersionEntry::CommonPrefix(prefix) => (prefix.clone(), None),
            VersionEntry::Version(version) => {
                (version.head.key.to_bytes(), Some(VersionId::Named(version.name)))
            }
        });
        self
    }
}
