//! The availability check for the objects in one index shard, which runs one page at a time.
//!
//! The check starts from object metadata, so unreferenced data is never reported. It reads the rows
//! of a single replica and writes nothing. That replica may be stale and reference freed data, so
//! an object is reported as unreadable only after a quorum read confirms its metadata.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::error::CatalogError;
use crate::rows::{
    BodyLocation, ObjectRow, StoredObject, VersionId, VersionLocation, VersionRow, VersionState,
    parse_version_key, versions_of_key, versions_prefix,
};
use crate::service::Catalog;
use quorate_base::causality::HybridTime;
use quorate_base::codec::decode_format;
use quorate_base::ring::{Layout, Partition, ScanRange};
use quorate_base::types::NodeId;
use quorate_blob::{Availability, ExtentHealth, ExtentRef, ObjectName, RoutedExtent};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{
    Level, ReadDetail, Record, ReplicaPlan, RowKey, ScanEntry, ScanQuery, ScanVisibility, TableId,
};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::get::load_manifest;

/// The number of objects per page.
const PAGE_OBJECTS: usize = 256;

/// The common prefix of the sort keys in a page, and the number of rows in the page.
type PageBounds = (Bytes, usize);

const ANY_KEYS: PageBounds = (Bytes::new(), PAGE_OBJECTS);

/// The number of concurrent quorum reads.
const CONFIRM_CONCURRENCY: usize = 16;

/// The time after a write during which missing data on a replica is not reported. A PUT is
/// acknowledged before its last replica has the data.
const WRITE_GRACE_MILLIS: u64 = 15_000;

/// A position in an index shard. Current versions come before noncurrent versions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardCursor {
    /// Whether the position is among the noncurrent versions.
    pub is_noncurrent: bool,
    /// The first sort key that was not examined.
    pub from: Bytes,
}

impl ShardCursor {
    /// Returns the start of the noncurrent versions, or `None` if none follow this position.
    fn next_table(&self, bucket: &BucketRecord) -> Option<Self> {
        let has_versions_left = !self.is_noncurrent && !bucket.versioning.is_never();
        has_versions_left.then(|| Self { is_noncurrent: true, from: Bytes::new() })
    }

    /// Returns the position in the shard that follows `scan_range`, which contains this position.
    pub fn after(&self, bucket: &BucketRecord, scan_range: &ScanRange) -> Option<Self> {
        let next_scan_range = scan_range.end.clone().map(|from| Self { from, ..self.clone() });
        next_scan_range.or_else(|| self.next_table(bucket))
    }
}

/// The part of an object that has the least redundancy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WeakestPart {
    /// The replicas of the object record, which also hold the data of a small object.
    Metadata,
    /// The replicas of one extent, or of a corrupt inline body.
    Replicas,
    /// The fragments of one erasure-coded extent.
    Fragments,
}

/// The availability of one part of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartHealth {
    /// The part that this entry describes.
    pub part: WeakestPart,
    /// The availability of the part.
    pub availability: Availability,
    /// The number of reachable replicas or fragments.
    pub available: usize,
    /// The number of replicas or fragments that should exist.
    pub wanted: usize,
}

impl PartHealth {
    /// Returns the availability of the rows in `partition` that are read at this replication factor
    /// and level. `is_up` tells whether a node counts toward a quorum.
    ///
    /// # Errors
    /// Returns an error if no node has capacity.
    pub fn of_rows(
        layout: &Layout,
        partition: Partition,
        (n, level): (u8, Level),
        is_up: &dyn Fn(NodeId) -> bool,
    ) -> Result<Self, CatalogError> {
        let plan = ReplicaPlan::for_partition(layout, partition, n.into(), level)?;
        let count_up = |nodes: &[NodeId]| nodes.iter().filter(|node| is_up(**node)).count();
        let (available, wanted) = (count_up(&plan.owners), plan.owners.len());
        let availability = if available == wanted {
            Availability::Complete
        } else if available + count_up(&plan.fallbacks) >= plan.level.reads_in(layout, wanted) {
            Availability::Degraded
        } else {
            Availability::Unreadable
        };
        Ok(Self { part: WeakestPart::Metadata, availability, available, wanted })
    }
}

/// An object version that is not at full redundancy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectAtRisk {
    /// The object key.
    pub key: String,
    /// The version ID, if the bucket is versioned.
    pub version: Option<VersionId>,
    /// The size, in bytes.
    pub size: u64,
    /// The health of the weakest part.
    pub health: PartHealth,
}

/// The result of one page.
#[derive(Clone, Debug, Default)]
pub struct InspectedPage {
    /// The number of object versions examined.
    pub examined: u64,
    /// The versions that are not at full redundancy.
    pub at_risk: Vec<ObjectAtRisk>,
    /// The partition of each extent that would be incomplete even with every node up.
    pub incomplete_partitions: Vec<Partition>,
    /// The next position, or `None` at the end of the shard.
    pub next: Option<ShardCursor>,
}

/// An error in inspecting a page.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// Every replica of the shard, or of one of its ranges, is down.
    #[error("every replica of the index shard is down")]
    NoReplica,
    /// A read failed.
    #[error(transparent)]
    Read(#[from] CatalogError),
}

/// One stored version of an object.
struct StoredVersion {
    row: RowKey,
    key: Bytes,
    version: Option<VersionId>,
    written: HybridTime,
    object: StoredObject,
}

impl StoredVersion {
    /// Decodes a row. Returns `None` for rows without data of their own: delete markers, and object
    /// records that point to a version row.
    fn decode(row: RowKey, record: &[u8]) -> Result<Option<Self>, CatalogError> {
        if row.table == TableId::Objects {
            let object_row = decode_format::<ObjectRow>(record)?;
            let version = object_row.version_state.as_ref().map(|version_state| version_state.id());
            let (written, key) = (object_row.written(), row.sort.clone());
            let object = object_row.brings_bytes().then_some(object_row.object).flatten();
            return Ok(object.map(|object| Self { row, key, version, written, object }));
        }
        let stored_version = decode_format::<VersionRow>(record)?.stored;
        let (Some(stored_version), Some((key, name))) =
            (stored_version, parse_version_key(&row.sort))
        else {
            return Ok(None);
        };
        let version =
            Some(if stored_version.is_null { VersionId::Null } else { VersionId::Named(name) });
        Ok(stored_version.object.map(|object| Self {
            row,
            key,
            version,
            written: stored_version.written,
            object,
        }))
    }

    /// Returns the extents that the metadata references directly.
    fn extents(&self) -> Vec<RoutedExtent> {
        match &self.object.body {
            BodyLocation::Inline { .. } => Vec::new(),
            BodyLocation::Attached(extent) => {
                vec![RoutedExtent { extent: *extent, routing: self.row.routing.clone() }]
            }
            BodyLocation::Packed(packed) => vec![by_id(&packed.pack)],
            BodyLocation::Extents(all) | BodyLocation::Manifest(all) => {
                all.iter().map(by_id).collect()
            }
        }
    }
}

fn by_id(extent: &ExtentRef) -> RoutedExtent {
    RoutedExtent { extent: *extent, routing: Bytes::copy_from_slice(extent.id.as_bytes()) }
}

/// An object version and the health of its extents.
struct Inspected {
    stored: StoredVersion,
    extents: Vec<(RoutedExtent, ExtentHealth)>,
}

impl Inspected {
    /// Drops the extents that are complete, or that may still be on their way to a replica.
    fn retain_extents_at_risk(&mut self, now: u64) {
        let is_new = now.abs_diff(self.stored.written.millis()) < WRITE_GRACE_MILLIS;
        self.extents.retain(|(_, health)| match health.availability {
            Availability::Complete => false,
            Availability::Degraded => !(is_new && health.has_missing_bytes),
            Availability::Unreadable | Availability::Lost => true,
        });
    }

    fn is_readable(&self) -> bool {
        self.extents.iter().all(|(_, health)| health.availability < Availability::Unreadable)
    }

    /// Returns the least healthy of the extents and the metadata. An extent wins a tie, because its
    /// counts are more informative.
    fn weakest_part(&self, metadata: PartHealth) -> PartHealth {
        let extents = self.extents.iter().map(|(routed, health)| PartHealth {
            part: routed.extent.code.map_or(WeakestPart::Replicas, |_| WeakestPart::Fragments),
            availability: health.availability,
            available: health.available,
            wanted: health.wanted,
        });
        let severity = |it: &PartHealth| (it.availability, it.wanted.saturating_sub(it.available));
        std::iter::once(metadata).chain(extents).max_by_key(severity).unwrap_or(metadata)
    }
}

impl Catalog {
    /// Checks one page of the objects in the index shard that has the routing key `routing`.
    ///
    /// # Errors
    /// Returns an [`InspectError`] if no replica of the shard can be listed.
    #[boxed]
    pub async fn inspect_shard(
        &self,
        bucket: &BucketRecord,
        routing: &Bytes,
        cursor: &ShardCursor,
    ) -> Result<InspectedPage, InspectError> {
        let layout = self.coordinator.layout().map_err(CatalogError::from)?;
        let scan_range = layout.scan_range_of_key(routing, &cursor.from);
        let page = self.inspect_page(bucket, &scan_range, cursor, ANY_KEYS).await?;
        Ok(InspectedPage { next: page.next.or_else(|| cursor.after(bucket, &scan_range)), ..page })
    }

    /// Works like [`Catalog::inspect_shard`] for one scan range of an index shard.
    pub async fn inspect_scan_range(
        &self,
        bucket: &BucketRecord,
        scan_range: &ScanRange,
        cursor: &ShardCursor,
    ) -> Result<InspectedPage, InspectError> {
        let page = self.inspect_page(bucket, scan_range, cursor, ANY_KEYS).await?;
        Ok(InspectedPage { next: page.next.or_else(|| cursor.next_table(bucket)), ..page })
    }

    /// Checks the versions of one key, or the first objects in the key range of a pack. The result
    /// has a next position if some of them may have been left out.
    #[boxed]
    pub async fn inspect_object(
        &self,
        bucket: &BucketRecord,
        scan_range: &ScanRange,
        name: &ObjectName,
    ) -> Result<InspectedPage, InspectError> {
        let separator = name.sort.iter().position(|byte| *byte == ObjectName::PACK_SEPARATOR);
        let first = name.sort.slice(..separator.unwrap_or(name.sort.len()));
        let (current, noncurrent) = match separator {
            Some(_) => (ANY_KEYS, ANY_KEYS),
            None => ((first.clone(), 1), (versions_of_key(&first), PAGE_OBJECTS)),
        };
        let cursor = ShardCursor { is_noncurrent: false, from: first.clone() };
        let mut page = self.inspect_page(bucket, scan_range, &cursor, current).await?;
        page.next.take_if(|_| separator.is_none());
        if bucket.is_versioned() {
            let cursor = ShardCursor { is_noncurrent: true, from: versions_prefix(&first) };
            let older = self.inspect_page(bucket, scan_range, &cursor, noncurrent).await?;
            page.examined += older.examined;
            page.at_risk.extend(older.at_risk);
            page.incomplete_partitions.extend(older.incomplete_partitions);
            page.next = page.next.or(older.next);
        }
        Ok(page)
    }

    /// Returns the availability that the metadata of all objects in `scan_range` shares.
    pub fn metadata_availability(
        &self,
        bucket: &BucketRecord,
        scan_range: &ScanRange,
    ) -> Result<Availability, CatalogError> {
        Ok(self.metadata_health(bucket, &scan_range.routing, &scan_range.start)?.availability)
    }

    /// Returns those of `records` whose data is unreadable or is not on a majority of its replicas,
    /// each with whether the data is readable.
    pub(super) async fn bodies_below_majority(
        &self,
        bucket: &BucketRecord,
        records: Vec<(RowKey, Bytes)>,
    ) -> Result<BTreeMap<RowKey, bool>, CatalogError> {
        let mut stored = Vec::with_capacity(records.len());
        for (row, record) in records {
            stored.extend(StoredVersion::decode(row, &record)?);
        }
        let mut found = BTreeMap::new();
        for version in self.probe_versions(bucket, stored).await? {
            // No consistency level lowers the write quorum of fragments.
            let mut replicated = version.extents.iter().filter(|(it, _)| it.extent.code.is_none());
            let has_majority = replicated.all(|(_, it)| it.available > it.wanted / 2);
            let is_readable = version.is_readable();
            if !has_majority || !is_readable {
                found.insert(version.stored.row, is_readable);
            }
        }
        Ok(found)
    }

    /// Checks one page. The page has no next position if the scan range ends in the cursor's table.
    #[boxed]
    async fn inspect_page(
        &self,
        bucket: &BucketRecord,
        scan_range: &ScanRange,
        cursor: &ShardCursor,
        bounds: PageBounds,
    ) -> Result<InspectedPage, InspectError> {
        let first = (&cursor.from).max(&scan_range.start);
        let metadata = self.metadata_health(bucket, &scan_range.routing, first)?;
        if metadata.available == 0 {
            return Err(InspectError::NoReplica);
        }
        let (stored, next) = self.list_one_replica(bucket, scan_range, cursor, bounds).await?;
        let mut page = InspectedPage { examined: stored.len() as u64, next, ..<_>::default() };
        let mut inspected = self.probe_versions(bucket, stored).await?;
        let now = self.coordinator.context().time_of_day().0;
        inspected.iter_mut().for_each(|version| version.retain_extents_at_risk(now));
        let layout = self.coordinator.layout().map_err(CatalogError::from)?;
        for version in self.without_stale(bucket, inspected).await {
            let inline = Box::pin(self.inline_health(bucket, &version.stored, metadata)).await;
            let health = inline.unwrap_or_else(|| version.weakest_part(metadata));
            if health.availability != Availability::Complete {
                let incomplete = version.extents.iter().filter(|(_, it)| it.has_missing_bytes);
                let partitions = incomplete.map(|(routed, _)| layout.partition_of(&routed.routing));
                page.incomplete_partitions.extend(partitions);
                let StoredVersion { key, version, object, .. } = version.stored;
                let key = String::from_utf8_lossy(&key).into_owned();
                page.at_risk.push(ObjectAtRisk { key, version, size: object.size, health });
            }
        }
        Ok(page)
    }

    /// Returns the objects whose rows are known to be corrupt on this node.
    pub fn corrupt_objects(&self) -> impl Iterator<Item = ObjectName> + use<> {
        let rows = self.coordinator.replica().corrupt_rows().all();
        rows.into_iter().filter_map(|(row, _)| {
            let sort = match row.table {
                TableId::Objects => row.sort,
                TableId::Versions => parse_version_key(&row.sort)?.0,
                _ => return None,
            };
            Some(ObjectName { routing: row.routing, sort })
        })
    }

    /// Returns the health of an inline body that is corrupt on a replica.
    async fn inline_health(
        &self,
        bucket: &BucketRecord,
        stored: &StoredVersion,
        metadata: PartHealth,
    ) -> Option<PartHealth> {
        if !matches!(stored.object.body, BodyLocation::Inline { .. }) {
            return None;
        }
        let copies = self.coordinator.copies_if_corrupt(&stored.row, bucket.n.into()).await?;
        if self.is_superseded(bucket, stored).await || self.is_unused_row(bucket, stored).await {
            return None;
        }
        let decode = |record: &Bytes| StoredVersion::decode(stored.row.clone(), record).ok()?;
        let intact = copies.intact.iter().filter_map(decode);
        let available = intact.filter(|copy| copy.written >= stored.written).count();
        let availability = match (available, copies.unknown) {
            (0, 0) => Availability::Lost,
            (0, _) => Availability::Unreadable,
            _ => Availability::Degraded.max(metadata.availability),
        };
        Some(PartHealth { part: WeakestPart::Replicas, availability, available, ..metadata })
    }

    /// Returns the availability of the metadata of `key`, at the bucket's consistency level.
    fn metadata_health(
        &self,
        bucket: &BucketRecord,
        routing: &Bytes,
        key: &[u8],
    ) -> Result<PartHealth, CatalogError> {
        let layout = self.coordinator.layout()?;
        let (me, peers) = (self.coordinator.context().node, self.coordinator.peers());
        let is_up = |node| node == me || peers.liveness(node) == Liveness::Up;
        let partition = layout.partition_of_key(routing, key);
        PartHealth::of_rows(&layout, partition, (bucket.n, bucket.level), &is_up)
    }

    async fn list_one_replica(
        &self,
        bucket: &BucketRecord,
        scan_range: &ScanRange,
        cursor: &ShardCursor,
        (prefix, max): PageBounds,
    ) -> Result<(Vec<StoredVersion>, Option<ShardCursor>), CatalogError> {
        let routing = &scan_range.routing;
        let table = if cursor.is_noncurrent { TableId::Versions } else { TableId::Objects };
        let query = ScanQuery {
            table,
            slices: vec![routing.clone()],
            prefix,
            delimiter: None,
            from: cursor.from.clone(),
            max,
            n: usize::from(bucket.n),
            level: Level::Eventual,
            shown: ScanVisibility::Ordinary,
        };
        let page = self.coordinator.scan_within(&query, Some(scan_range)).await?;
        let mut stored = Vec::with_capacity(page.entries.len());
        for entry in page.entries {
            if let ScanEntry::Row { sort, record } = entry {
                let row = RowKey { table, routing: routing.clone(), sort };
                stored.extend(StoredVersion::decode(row, &record)?);
            }
        }
        Ok((stored, page.next.map(|from| ShardCursor { from, ..cursor.clone() })))
    }

    /// Probes the directly referenced extents of all versions in one batch, and then the extents of
    /// each manifest.
    async fn probe_versions(
        &self,
        bucket: &BucketRecord,
        stored: Vec<StoredVersion>,
    ) -> Result<Vec<Inspected>, CatalogError> {
        let (n, level) = (usize::from(bucket.n), bucket.level);
        let routed: Vec<Vec<RoutedExtent>> = stored.iter().map(StoredVersion::extents).collect();
        let mut health =
            self.blobs.prober().reported_health(&routed.concat(), n, level).await?.into_iter();
        let mut all = Vec::with_capacity(stored.len());
        for (stored, routed) in stored.into_iter().zip(routed) {
            let extents = routed.into_iter().zip(health.by_ref()).collect();
            let mut version = Inspected { stored, extents };
            if let (BodyLocation::Manifest(list), true) =
                (&version.stored.object.body, version.is_readable())
            {
                let listed = load_manifest(&self.blobs, list, n).await?;
                let listed: Vec<RoutedExtent> = listed.iter().map(by_id).collect();
                let health = self.blobs.prober().reported_health(&listed, n, level).await?;
                version.extents.extend(listed.into_iter().zip(health));
            }
            all.push(version);
        }
        Ok(all)
    }

    /// Drops two kinds of stale results. The first is an unreadable version that was overwritten or
    /// deleted, according to a quorum. The second is an unused version row whose data is
    /// incomplete.
    async fn without_stale(&self, bucket: &BucketRecord, all: Vec<Inspected>) -> Vec<Inspected> {
        let mut is_stale = Vec::with_capacity(all.len());
        for batch in all.chunks(CONFIRM_CONCURRENCY) {
            let reads = batch.iter().map(|version| async {
                let is_unreadable = !version.is_readable();
                let lacks_bytes =
                    is_unreadable || version.extents.iter().any(|(_, it)| it.has_missing_bytes);
                (is_unreadable && self.is_superseded(bucket, &version.stored).await)
                    || (lacks_bytes && self.is_unused_row(bucket, &version.stored).await)
            });
            is_stale.extend(join_all(reads).await);
        }
        all.into_iter().zip(is_stale).filter(|(_, is_stale)| !is_stale).map(|(it, _)| it).collect()
    }

    /// Returns whether `stored` is a version row that no GET reads. Without a quorum, the row
    /// counts as used.
    ///
    /// An unused row is either a replaced `null` version, or a copy of the current version that an
    /// interrupted PUT left behind. Re-encoding does not update such a copy.
    async fn is_unused_row(&self, bucket: &BucketRecord, stored: &StoredVersion) -> bool {
        if stored.row.table != TableId::Versions {
            return false;
        }
        let Some((sort, name)) = parse_version_key(&stored.row.sort) else { return false };
        let row = RowKey { table: TableId::Objects, routing: stored.row.routing.clone(), sort };
        let n = usize::from(bucket.n);
        let Ok(read) = self.coordinator.read(&row, n, Level::Strict, ReadDetail::Record).await
        else {
            return false;
        };
        let object_row = read.record.and_then(|record| decode_format::<ObjectRow>(&record).ok());
        object_row.as_ref().and_then(VersionState::of).is_some_and(|version_state| {
            let is_copy = version_state.location == VersionLocation::ObjectRecord
                && version_state.name == name;
            is_copy
                || (stored.version == Some(VersionId::Null) && version_state.null() != Some(name))
        })
    }

    /// Returns whether a quorum has different metadata than `stored`. Without a quorum, the listed
    /// replica is trusted.
    async fn is_superseded(&self, bucket: &BucketRecord, stored: &StoredVersion) -> bool {
        let n = usize::from(bucket.n);
        let Ok(read) =
            self.coordinator.read(&stored.row, n, Level::Strict, ReadDetail::Record).await
        else {
            return false;
        };
        match read.record.map(|record| StoredVersion::decode(stored.row.clone(), &record)) {
            Some(Ok(Some(current))) => current.object.body != stored.object.body,
            Some(Ok(None)) | None => true,
            Some(Err(_)) => false,
        }
    }
}
