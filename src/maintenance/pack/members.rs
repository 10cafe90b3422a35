//! Lookup of the live members of a pack. Each member is read by its own row key, so the members of
//! one pack may be stored in different partitions.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::future::try_join_all;

use crate::handles::Packs;
use quorate_base::codec::decode_format;
use quorate_base::env::probe;
use quorate_base::types::Key;
use quorate_blob::{BlobError, CHUNK_BYTES, ExtentRef, ObjectName};
use quorate_catalog::operations::ReplicationParams;
use quorate_catalog::stored::{
    BodyLocation, ObjectRow, StoredObject, VersionLocation, VersionRow, VersionState,
    object_row_of, parse_version_key, version_row_of, versions_prefix,
};
use quorate_catalog::{CatalogError, VersionId};
use quorate_cluster::tables::{
    HeldBy, Outcome, ReadDetail, Record, RowKey, ScanEntry, ScanQuery, ScanVisibility, TableId,
};
use quorate_registry::settings::StorageClass;

use super::index::{IndexEntry, PackIndex, is_beyond, key_bounds};

/// The number of members that are read or updated concurrently.
pub(super) const CONCURRENT_MEMBERS: usize = 64;
/// The number of members that are tried first, because their result may make the others needless.
pub(super) const SAMPLED_MEMBERS: usize = 8;
/// The number of rows requested per scan.
const PAGE_ROWS: usize = 1_024;

/// Divides the members of a pack into a small sample, followed by full groups.
pub(super) fn sample_first<T>(members: &[T]) -> Vec<&[T]> {
    let (sample, rest) = members.split_at(members.len().min(SAMPLED_MEMBERS));
    std::iter::once(sample).chain(rest.chunks(CONCURRENT_MEMBERS)).collect()
}

/// An object version and the body that it referenced when it was read.
#[derive(Clone, Debug)]
pub(crate) struct PackMember {
    pub(crate) key: Key,
    pub(crate) version: VersionId,
    pub(crate) class: StorageClass,
    pub(crate) body: BodyLocation,
}

impl PackMember {
    /// Returns the stored length of the body in bytes. It is zero for a form that is never packed.
    pub(crate) fn length(&self) -> u64 {
        match &self.body {
            BodyLocation::Attached(extent) => extent.length,
            BodyLocation::Extents(extents) => extents.iter().map(|extent| extent.length).sum(),
            BodyLocation::Packed(packed) => packed.length,
            BodyLocation::Inline { .. } | BodyLocation::Manifest(_) => 0,
        }
    }
}

/// A pack and the parameters for reading the rows of its members.
#[derive(Clone, Copy)]
pub(crate) struct PackRef<'a> {
    pub(crate) extent: ExtentRef,
    /// The routing key of the members' index shard.
    pub(crate) shard: &'a Bytes,
    pub(crate) replication: ReplicationParams,
}

impl PackRef<'_> {
    fn holds(&self, body: &BodyLocation) -> bool {
        matches!(body, BodyLocation::Packed(packed) if packed.pack.id == self.extent.id)
    }
}

/// An object version as one row stores it.
pub(crate) struct RowVersion {
    pub(super) key: Key,
    pub(super) version: VersionId,
    pub(crate) object: StoredObject,
}

impl RowVersion {
    /// Decodes a row of the objects or versions table. Returns `None` if it holds no object.
    pub(crate) fn decode(
        table: TableId,
        sort: &Bytes,
        record: &[u8],
    ) -> Result<Option<Self>, CatalogError> {
        let found = |key: Bytes, version, object: Option<StoredObject>| {
            Some(Self { key: Key::new(key).ok()?, version, object: object? })
        };
        if table == TableId::Objects {
            let row = decode_format::<ObjectRow>(record)?;
            let Some(state) = VersionState::of(&row) else { return Ok(None) };
            return Ok(found(sort.clone(), state.id(), row.object));
        }
        let stored = decode_format::<VersionRow>(record)?.stored;
        Ok(stored.zip(parse_version_key(sort)).and_then(|(stored, (key, name))| {
            let version = if stored.is_null { VersionId::Null } else { VersionId::Named(name) };
            found(key, version, stored.object)
        }))
    }
}

impl Packs<'_> {
    /// Reads a byte range of an extent that is placed by its own ID.
    pub(super) async fn read_range(
        self,
        extent: ExtentRef,
        n: usize,
        range: Range<u64>,
    ) -> Result<Bytes, BlobError> {
        let length = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or_default();
        let mut bytes = BytesMut::with_capacity(length);
        let mut pieces = self.catalog.blobs().reader().read(&[extent], n, range);
        while let Some(piece) = pieces.next().await {
            bytes.extend_from_slice(&piece?);
        }
        Ok(bytes.freeze())
    }

    /// Reads the index of a pack. Returns `None` if no node has an intact copy of it.
    pub(crate) async fn read_pack_index(
        self,
        pack: PackRef<'_>,
    ) -> Result<Option<PackIndex>, CatalogError> {
        let (extent, n) = (pack.extent, pack.replication.n);
        let mut start = self.read_range(extent, n, 0..extent.length.min(CHUNK_BYTES as u64)).await;
        if let Ok(bytes) = &start
            && let Some(length) = PackIndex::header_length(bytes)
            && length > bytes.len() as u64
        {
            start = self.read_range(extent, n, 0..length.min(extent.length)).await;
        }
        match start {
            Ok(start) => Ok(PackIndex::parse(&start)),
            Err(BlobError::Nowhere { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the members among `entries` that are live.
    pub(crate) async fn live_members(
        self,
        pack: PackRef<'_>,
        entries: &[IndexEntry],
    ) -> Result<Vec<PackMember>, CatalogError> {
        let mut live = Vec::new();
        for entries in entries.chunks(CONCURRENT_MEMBERS) {
            let reads: Vec<_> = entries.iter().map(|entry| self.live_member(pack, entry)).collect();
            live.extend(try_join_all(reads).await?.into_iter().flatten());
        }
        Ok(live)
    }

    /// Returns whether any object references the pack with this name. The result does not justify
    /// freeing the pack, because the pack may still be in the process of being written.
    pub(crate) async fn is_pack_referenced(
        self,
        pack: PackRef<'_>,
        name: &ObjectName,
    ) -> Result<bool, CatalogError> {
        let Ok(Some(index)) = self.read_pack_index(pack).await else {
            return Ok(!self.scan_for_members(pack, name, 1).await?.entries.is_empty());
        };
        for entries in sample_first(&index.entries) {
            if !self.live_members(pack, entries).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Finds the rows that reference a pack without reading its index. The scan ends early once it
    /// has found `enough` rows.
    pub(crate) async fn scan_for_members(
        self,
        pack: PackRef<'_>,
        name: &ObjectName,
        enough: usize,
    ) -> Result<PackIndex, CatalogError> {
        probe::sometimes("a scan replaces the index of a pack");
        let ([first, last], mut entries) = (key_bounds(name), Vec::new());
        // Versions move from the first table to the second, and never back.
        for (table, start) in
            [(TableId::Objects, first.clone()), (TableId::Versions, versions_prefix(&first))]
        {
            let mut next = Some(start);
            while let Some(from) = next.take().filter(|_| entries.len() < enough) {
                let query = ScanQuery {
                    table,
                    slices: vec![pack.shard.clone()],
                    prefix: Bytes::new(),
                    delimiter: None,
                    from,
                    max: PAGE_ROWS,
                    n: pack.replication.n,
                    level: pack.replication.level,
                    shown: ScanVisibility::Ordinary,
                };
                let page = self.catalog.coordinator().scan(&query).await?;
                let mut rows = decode_rows(table, page.entries)?;
                let scanned = rows.len();
                rows.retain(|row| !is_beyond(row.key.as_bytes(), &last));
                next = page.next.filter(|_| rows.len() == scanned);
                entries.extend(rows.iter().filter_map(|row| index_entry(pack, row)));
                self.catalog.yield_to_clients().await;
            }
        }
        Ok(PackIndex { entries })
    }

    async fn live_member(
        self,
        pack: PackRef<'_>,
        entry: &IndexEntry,
    ) -> Result<Option<PackMember>, CatalogError> {
        let key = Key::new(entry.key.clone()).map_err(|error| CatalogError::Internal {
            reason: format!("the index of pack {} has an invalid key: {error}", pack.extent.id),
        })?;
        let member = self.read_member(pack.shard, key, entry.version(), pack.replication).await?;
        Ok(member.filter(|member| pack.holds(&member.body)))
    }

    /// Reads the body that a GET of a version would read. Returns `None` if the version does not
    /// exist.
    pub(super) async fn read_member(
        self,
        shard: &Bytes,
        key: Key,
        version: VersionId,
        replication: ReplicationParams,
    ) -> Result<Option<PackMember>, CatalogError> {
        let name = ObjectName { routing: shard.clone(), sort: key.to_bytes() };
        let row = self.read_settled::<ObjectRow>(&object_row_of(&name), replication).await?;
        let Some((state, row)) = row.and_then(|row| Some((VersionState::of(&row)?, row))) else {
            return Ok(None);
        };
        let object = match state.resolve(version) {
            Some(it) if it == state.name && state.location == VersionLocation::ObjectRecord => {
                row.object
            }
            Some(it) => {
                let row = version_row_of(&name, it);
                let row = self.read_settled::<VersionRow>(&row, replication).await?;
                row.and_then(|row| row.stored?.object)
            }
            _ => None,
        };
        Ok(object.map(|object| PackMember { key, version, class: object.class, body: object.body }))
    }

    /// Reads a row, and fails unless a quorum of its replicas holds the result.
    async fn read_settled<R: Record>(
        self,
        row: &RowKey,
        replication: ReplicationParams,
    ) -> Result<Option<R>, CatalogError> {
        let read = Box::pin(self.catalog.read::<R>(row, replication, ReadDetail::Record)).await?;
        if read.held_by != HeldBy::Quorum {
            let reason = "the record of a packed object is not yet on a quorum of replicas".into();
            return Err(CatalogError::Unavailable { outcome: Outcome::None, reason });
        }
        Ok(read.row)
    }
}

/// Decodes the object versions on one page of a scan.
fn decode_rows(table: TableId, entries: Vec<ScanEntry>) -> Result<Vec<RowVersion>, CatalogError> {
    let mut rows = Vec::new();
    for entry in entries {
        if let ScanEntry::Row { sort, record } = entry {
            rows.extend(RowVersion::decode(table, &sort, &record)?);
        }
    }
    Ok(rows)
}

/// Returns the index entry of a row whose body is in `pack`.
fn index_entry(pack: PackRef<'_>, row: &RowVersion) -> Option<IndexEntry> {
    let BodyLocation::Packed(packed) = &row.object.body else { return None };
    pack.holds(&row.object.body).then(|| IndexEntry::new(&row.key, row.version, packed.length))
}
