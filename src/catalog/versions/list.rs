//! Listings of object versions. The object records supply the keys and the current versions, and
//! the version rows supply the older versions.

use bytes::Bytes;

use crate::catalog::condition::WriteCondition;
use crate::catalog::error::CatalogError;
use crate::catalog::pages::page_start;
use crate::catalog::records::ObjectHead;
use crate::catalog::rows::{
    KeptVersion, Lineup, ObjectRow, Place, VersionId, VersionName, versions_of_key,
};
use crate::catalog::service::Catalog;
use crate::codec::decode_format;
use crate::directory::settings::lifecycle::Rank;
use crate::directory::{BucketRecord, shards};
use crate::env::UnixMillis;
use crate::replication::{
    ScanEntry, ScanQuery, ScanVisibility, ServiceLevel, TableId, Version, VersionOrder,
};
use crate::types::Key;

use super::cursor::VersionCursor;
use super::remove::Deletion;

/// A request for one page of versions.
#[derive(Clone, Debug, Default)]
pub struct ListVersions {
    /// The prefix that listed keys must have.
    pub prefix: Bytes,
    /// The delimiter that groups keys, as in [`ListObjects`](crate::catalog::ListObjects).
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
    pub head: ObjectHead,
    /// The version ID that clients use.
    pub id: VersionId,
    /// Whether this is the current version.
    pub is_latest: bool,
    /// Whether this version is a delete marker.
    pub is_marker: bool,
    /// The write of the object record that was listed. It is set only for the current version.
    pub(in crate::catalog) seen: Option<VersionOrder>,
    /// The internal name, after which the next page can start.
    name: VersionName,
}

impl ListedVersion {
    /// Returns a deletion that expires this version only if it is unchanged and still has `rank`.
    /// Returns `None` if `rank` is `Current` but a concurrent update prevented the listing from
    /// identifying the current write.
    #[must_use]
    pub fn expiry(&self, rank: Rank) -> Option<Deletion> {
        match rank {
            // Add a delete marker only if the listed write is still current.
            Rank::Current => {
                let condition = WriteCondition::Same(self.seen?);
                Some(Deletion { condition, ..Deletion::default() })
            }
            Rank::LoneMarker | Rank::Noncurrent { .. } => {
                let seen = Some((self.name, rank));
                Some(Deletion { version: Some(self.id), seen, ..Deletion::default() })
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
struct Filling {
    page: VersionsPage,
    max: usize,
    /// The cursor over the version rows.
    rows: VersionCursor,
    /// The key and version after which the page starts.
    after: Option<(Bytes, VersionId)>,
}

/// The state of the key that is being listed, taken from its object record.
struct Listed<'a> {
    key: &'a Key,
    lineup: Lineup,
    /// The write that stored the object record.
    seen: VersionOrder,
}

impl Catalog {
    /// Lists one page of versions.
    ///
    /// # Errors
    /// Returns [`CatalogError::Unavailable`] if an index shard has no quorum.
    pub async fn list_versions(
        &self,
        bucket: &BucketRecord,
        request: &ListVersions,
    ) -> Result<VersionsPage, CatalogError> {
        self.list_versions_in(bucket, shards(bucket), request).await
    }

    /// Works like [`Catalog::list_versions`], but only for the given index shards.
    pub(in crate::catalog) async fn list_versions_in(
        &self,
        bucket: &BucketRecord,
        slices: Vec<Bytes>,
        request: &ListVersions,
    ) -> Result<VersionsPage, CatalogError> {
        let after = request.after_version.map(|version| (request.after_key.clone(), version));
        let start = page_start(&request.prefix, request.delimiter.as_ref(), &request.after_key);
        let mut from = if after.is_some() { request.after_key.clone() } else { start };
        let rows =
            || VersionCursor::of_slices(bucket, slices.clone(), &request.prefix, request.max);
        let served = ServiceLevel { level: bucket.level, degraded: false };
        let page = VersionsPage { entries: Vec::new(), next: None, served };
        let mut filling = Filling { page, max: request.max, rows: rows(), after };
        loop {
            let query = ScanQuery {
                table: TableId::Objects,
                slices: slices.clone(),
                prefix: request.prefix.clone(),
                delimiter: request.delimiter.clone(),
                from,
                max: request.max + 1 - filling.page.entries.len().min(request.max),
                n: usize::from(bucket.n),
                level: bucket.level,
                shown: ScanVisibility::All,
            };
            let heads = self.coordinator.scan(&query).await?;
            // Restart the cursor. Rows read before these object records may lack versions that
            // became noncurrent since.
            filling.rows = rows();
            filling.page.served.degraded |= heads.served.degraded;
            for entry in heads.entries {
                self.take_entry(bucket, entry, &mut filling).await?;
                if filling.is_full() {
                    return Ok(filling.page.cut(request.max));
                }
            }
            match heads.next {
                Some(next) => from = next,
                None => return Ok(filling.page),
            }
        }
    }

    /// Adds a common prefix or the versions of one key to the page, up to one entry beyond the
    /// limit.
    async fn take_entry(
        &self,
        bucket: &BucketRecord,
        entry: ScanEntry,
        filling: &mut Filling,
    ) -> Result<(), CatalogError> {
        let (key, record) = match entry {
            ScanEntry::Prefix(prefix) => {
                filling.page.entries.push(VersionEntry::CommonPrefix(prefix));
                return Ok(());
            }
            ScanEntry::Row { sort, record } => {
                let key = Key::new(sort);
                let key = key.map_err(|error| CatalogError::Internal { reason: error.to_string() });
                (key?, record)
            }
        };
        let head = decode_format::<ObjectRow>(&record)?;
        let Some(lineup) = Lineup::of(&head) else { return Ok(()) };
        let listed = Listed { key: &key, lineup, seen: head.version.first_order() };
        let after = filling.after.as_ref().filter(|(after, _)| *after == *key.as_bytes());
        // If the `null` version no longer exists, continue after the current version.
        let after = after.map(|(_, id)| match id {
            VersionId::Named(name) => *name,
            VersionId::Null => lineup.null().unwrap_or(lineup.name),
        });
        if lineup.place == Place::Head && after.is_none_or(|after| lineup.name < after) {
            let current = KeptVersion::of(&head, &lineup, Bytes::new());
            filling.page.push(&listed, lineup.name, current);
        }
        self.take_rows(bucket, listed, after, filling).await
    }

    /// Adds the version rows of one key to the page.
    async fn take_rows(
        &self,
        bucket: &BucketRecord,
        mut listed: Listed<'_>,
        after: Option<VersionName>,
        filling: &mut Filling,
    ) -> Result<(), CatalogError> {
        let key = listed.key;
        let mut start = versions_of_key(key.as_bytes()).to_vec();
        if let Some(after) = after {
            start.extend_from_slice(&after.to_bytes());
            start.push(0);
        }
        let start = Bytes::from(start);
        let is_current = |name, lineup: &Lineup| lineup.place == Place::Row && name == lineup.name;
        let mut is_certain = listed.lineup.place == Place::Head || after.is_some();
        while (listed.lineup.has_others || !is_certain) && !filling.is_full() {
            let row = filling.rows.next_from(&self.coordinator, key.as_bytes(), &start).await?;
            let is_first = |(name, _): &(VersionName, _)| is_current(*name, &listed.lineup);
            if !is_certain && !row.as_ref().is_some_and(is_first) {
                // The object record points to a version that is being deleted. Finish the deletion
                // before any client observes it.
                self.end_deletion_of_current(bucket, key).await?;
                let Some(now) = self.read_head(bucket, key).await?.row else { return Ok(()) };
                let Some(lineup) = Lineup::of(&now) else { return Ok(()) };
                listed = Listed { key, lineup, seen: now.version.first_order() };
            }
            is_certain = true;
            let Some((name, row)) = row else { break };
            // Skip a row that is only a copy of the version in the object record.
            let lineup = &listed.lineup;
            let is_shown = |kept: &KeptVersion| {
                lineup.has(name, kept) && (name < lineup.name || is_current(name, lineup))
            };
            if let Some(kept) = row.kept.filter(is_shown) {
                filling.page.push(&listed, name, kept);
            }
        }
        filling.page.served.degraded |= filling.rows.is_degraded;
        Ok(())
    }
}

impl Filling {
    /// Returns whether the page has more entries than its limit.
    fn is_full(&self) -> bool {
        self.page.entries.len() > self.max
    }
}

impl VersionsPage {
    fn push(&mut self, of: &Listed<'_>, name: VersionName, kept: KeptVersion) {
        let key = of.key;
        let id = if kept.is_null { VersionId::Null } else { VersionId::Named(name) };
        let modified = UnixMillis(kept.written.millis());
        let is_marker = kept.object.is_none();
        let marker = || ObjectHead { modified, ..ObjectHead::nothing(key, &Version::unminted()) };
        let head = kept.object.map_or_else(marker, |object| object.head(key, modified));
        let is_latest = name == of.lineup.name;
        let seen = is_latest.then_some(of.seen);
        let listed = ListedVersion { head, id, is_latest, is_marker, seen, name };
        self.entries.push(VersionEntry::Version(Box::new(listed)));
    }

    /// Truncates the page to `max` entries and sets the start of the next page.
    fn cut(mut self, max: usize) -> Self {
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
