//! The search for versions whose data this cluster cannot read.
//!
//! # Invariants
//! 1. A quorum lists the rows, and object records come before version rows. A version moves only in
//!    that direction, so the search misses no version that exists throughout.
//! 2. A version is reported only if it is still unreadable after its record was read again.

use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use futures_util::future::try_join_all;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::handles::ExactReplication;
use quorate_base::codec::{decode_format, encode_message};
use quorate_base::env::Monotonic;
use quorate_base::types::Key;
use quorate_blob::{Availability, ExtentRef, RoutedExtent};
use quorate_catalog::operations::{ReplicationParams, version_row};
use quorate_catalog::stored::{
    BodyLocation, ObjectRow, StoredObject, VersionRow, VersionState, object_row, parse_version_key,
    versions_prefix,
};
use quorate_catalog::{CatalogError, Encryption, MasterKeyRef, Pace, VersionId};
use quorate_cluster::tables::{
    ReadDetail, Record as _, RowKey, ScanEntry, ScanQuery, ScanVisibility, TableId,
};
use quorate_macros::boxed;
use quorate_registry::settings::ReplicationRule;
use quorate_registry::{BucketRecord, routing_of, shards};

use super::digests::DigestScope;
use super::healing::own_encryption;

/// The number of rows that one request lists.
const PAGE_ROWS: usize = 256;
/// The time after which a request returns its progress.
const PAGE_TIME: Duration = Duration::from_secs(1);
/// The size of one read, in bytes.
const PIECE_BYTES: u64 = 8 << 20;
/// The number of concurrent reads.
const CONCURRENT_PIECES: usize = 8;

/// The evidence that a search requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckDepth {
    /// The indexes of the nodes list enough replicas or fragments of every extent.
    Index,
    /// Every byte was also read, and matches its checksum. The data key can be unwrapped.
    Bytes,
}

/// A position in the search. Positions sort in the order in which they are reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DataCursor {
    is_noncurrent: bool,
    from: Bytes,
    /// The number of bytes of the row `from` that were read.
    offset: u64,
}

/// A request to search a bounded part of a bucket.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DataQuery {
    /// The versions to cover.
    pub scope: DigestScope,
    /// The required evidence.
    pub depth: CheckDepth,
    /// The start of the search.
    pub cursor: DataCursor,
}

/// The result of a [`DataQuery`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DataPage {
    /// The bodies that cannot be read.
    pub damaged: Vec<DamagedBody>,
    /// The start of the next search, or `None` at the end of the bucket.
    pub next: Option<DataCursor>,
}

/// The description by which another cluster finds its copy of an unreadable body.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DamagedBody {
    /// The object key.
    pub key: Key,
    /// The version ID, which is `null` in an unversioned bucket.
    pub version: VersionId,
    /// The number of bytes to transfer.
    pub length: u64,
    /// Whether those bytes are the plaintext of an encrypted object.
    pub is_decrypted: bool,
    /// A digest of the values that identify the data.
    identity: Bytes,
    /// The position of the stored piece that failed.
    pub(super) offset: u64,
}

/// Returns the encryption of an SSE-C object, whose ciphertext is the same in all clusters.
pub(super) fn customer_encryption(object: &StoredObject) -> Option<&Encryption> {
    object.encryption.as_deref().filter(|it| it.kept_by == MasterKeyRef::Client)
}

/// One version with data.
pub(super) struct LocalBody {
    pub(super) key: Key,
    pub(super) version: VersionId,
    pub(super) object: StoredObject,
    /// The version row that embeds the data, if any.
    pub(super) own_row: Option<RowKey>,
}

impl LocalBody {
    /// Decodes a row. Returns `None` for a row without data of its own.
    fn of_row(table: TableId, sort: &Bytes, record: &[u8]) -> Result<Option<Self>, CatalogError> {
        let invalid = || CatalogError::Internal { reason: "a row has an invalid key".to_owned() };
        let (key, version, object) = if table == TableId::Objects {
            let row = decode_format::<ObjectRow>(record)?;
            let version = row.version_state.map_or(VersionId::Null, |state| state.id());
            (sort.clone(), version, row.brings_bytes().then_some(row.object).flatten())
        } else {
            let Some(stored) = decode_format::<VersionRow>(record)?.stored else { return Ok(None) };
            let (key, name) = parse_version_key(sort).ok_or_else(invalid)?;
            let version = if stored.is_null { VersionId::Null } else { VersionId::Named(name) };
            (key, version, stored.object)
        };
        let key = Key::new(key).map_err(|_| invalid())?;
        Ok(object.filter(|it| it.size > 0).map(|object| Self {
            key,
            version,
            object,
            own_row: None,
        }))
    }

    fn damaged_at(&self, offset: u64) -> Result<DamagedBody, CatalogError> {
        let (object, customer) = (&self.object, customer_encryption(&self.object));
        let identity = encode_message(&(&object.etag, object.size, customer.map(|it| &it.salts)))?;
        Ok(DamagedBody {
            key: self.key.clone(),
            version: self.version,
            length: if customer.is_some() { object.stored_length() } else { object.size },
            is_decrypted: object.is_encrypted() && customer.is_none(),
            identity: Bytes::copy_from_slice(digest(&SHA256, &identity).as_ref()),
            offset,
        })
    }

    fn has_data_of(&self, wanted: &DamagedBody) -> bool {
        self.damaged_at(0)
            .is_ok_and(|it| it.identity == wanted.identity && it.length == wanted.length)
    }

    /// Returns the extents that the record names directly.
    fn direct_extents(&self, bucket: &BucketRecord) -> Vec<RoutedExtent> {
        match &self.object.body {
            BodyLocation::Inline { .. } => Vec::new(),
            BodyLocation::Attached(extent) => {
                vec![RoutedExtent { extent: *extent, routing: routing_of(bucket, &self.key) }]
            }
            BodyLocation::Packed(packed) => routed_by_id(&[packed.pack]),
            BodyLocation::Extents(all) | BodyLocation::Manifest(all) => routed_by_id(all),
        }
    }
}

fn routed_by_id(extents: &[ExtentRef]) -> Vec<RoutedExtent> {
    let routing = |extent: &ExtentRef| Bytes::copy_from_slice(extent.id.as_bytes());
    extents.iter().map(|it| RoutedExtent { extent: *it, routing: routing(it) }).collect()
}

/// Returns the query for the first page of the rows with a prefix.
fn scan_of(bucket: &BucketRecord, table: TableId, prefix: Bytes) -> ScanQuery {
    ScanQuery {
        table,
        slices: shards(bucket),
        from: prefix.clone(),
        prefix,
        delimiter: None,
        max: PAGE_ROWS,
        n: usize::from(bucket.n),
        level: bucket.level,
        shown: ScanVisibility::Ordinary,
    }
}

/// A listed version, with the position at which its search continues.
type Listed = (DataCursor, LocalBody);

impl<'a> ExactReplication<'a> {
    /// Searches for about a second, and then pauses for as long as it has worked.
    ///
    /// # Errors
    /// Returns an error if the records cannot be read.
    #[boxed('a)]
    pub async fn find_damaged_bodies(
        self,
        bucket: &BucketRecord,
        query: &DataQuery,
    ) -> Result<DataPage, CatalogError> {
        let started = self.catalog.monotonic();
        let (mut listed, next) = Box::pin(self.list_local_bodies(bucket, query)).await?;
        if query.depth == CheckDepth::Index {
            listed = Box::pin(self.doubtful_bodies(bucket, listed)).await?;
        }
        let deadline = self.catalog.monotonic() + PAGE_TIME;
        let page = Box::pin(self.examine_bodies(bucket, &listed, query.depth, deadline)).await?;
        self.catalog.rest(Pace::HALF, started).await;
        Ok(DataPage { next: page.next.or(next), ..page })
    }

    async fn list_local_bodies(
        self,
        bucket: &BucketRecord,
        DataQuery { scope, cursor, .. }: &DataQuery,
    ) -> Result<(Vec<Listed>, Option<DataCursor>), CatalogError> {
        let (table, prefix) = match cursor.is_noncurrent {
            true => (TableId::Versions, versions_prefix(scope.prefix.as_bytes())),
            false => (TableId::Objects, Bytes::from(scope.prefix.clone())),
        };
        let from = cursor.from.clone().max(prefix.clone());
        let query = ScanQuery { from, ..scan_of(bucket, table, prefix) };
        let page = self.catalog.coordinator().scan(&query).await?;
        let position = |from: Bytes| {
            let offset = if from == cursor.from { cursor.offset } else { 0 };
            DataCursor { is_noncurrent: cursor.is_noncurrent, from, offset }
        };
        let is_selected = |it: &LocalBody| {
            let (key, tags) = (it.key.as_str(), &it.object.settings.tags);
            let rules = scope.rules.as_deref();
            rules.is_none_or(|rules| ReplicationRule::applicable(rules, key, tags).is_some())
        };
        let mut listed = Vec::new();
        for entry in page.entries {
            let ScanEntry::Row { sort, record } = entry else { continue };
            let body = LocalBody::of_row(table, &sort, &record)?.filter(is_selected);
            listed.extend(body.map(|body| (position(sort), body)));
        }
        let versions = (!cursor.is_noncurrent && bucket.is_versioned())
            .then(|| DataCursor { is_noncurrent: true, ..DataCursor::default() });
        Ok((listed, page.next.map(position).or(versions)))
    }

    /// Returns the versions that one batched probe cannot prove readable.
    async fn doubtful_bodies(
        self,
        bucket: &BucketRecord,
        mut listed: Vec<Listed>,
    ) -> Result<Vec<Listed>, CatalogError> {
        let extents: Vec<_> = listed.iter().flat_map(|it| it.1.direct_extents(bucket)).collect();
        let mut states = self.extent_states(bucket, &extents).await?.into_iter();
        let has_damage = self.catalog.damaged_versions(bucket.id) > 0;
        listed.retain(|(_, body)| {
            let worst = states.by_ref().take(body.direct_extents(bucket).len()).max();
            match body.object.body {
                // No index covers inline data.
                BodyLocation::Inline { .. } => has_damage,
                BodyLocation::Manifest(_) => true,
                _ => worst >= Some(Availability::Unreadable),
            }
        });
        Ok(listed)
    }

    async fn extent_states(
        self,
        bucket: &BucketRecord,
        extents: &[RoutedExtent],
    ) -> Result<Vec<Availability>, CatalogError> {
        let (prober, n) = (self.catalog.blobs().prober(), usize::from(bucket.n));
        let health = prober.reported_health(extents, n, bucket.level).await?;
        // A corrupt replica counts as readable until its repair has failed, which is no evidence.
        let states = extents.iter().zip(health).map(|(routed, health)| {
            match health.available < routed.extent.code.map_or(1, |code| code.data()) {
                true => health.availability.max(Availability::Unreadable),
                false => health.availability,
            }
        });
        Ok(states.collect())
    }

    /// Examines pieces in order. The result has a next position only if the deadline has passed.
    async fn examine_bodies(
        self,
        bucket: &BucketRecord,
        listed: &[Listed],
        depth: CheckDepth,
        deadline: Monotonic,
    ) -> Result<DataPage, CatalogError> {
        let (mut index, mut offset) = (0, listed.first().map_or(0, |it| it.0.offset));
        let mut damaged = Vec::new();
        loop {
            let (mut owners, mut reads) = (Vec::new(), Vec::new());
            while let Some((_, body)) = listed.get(index)
                && reads.len() < CONCURRENT_PIECES
            {
                owners.push(index);
                reads.push(Box::pin(self.examine_piece(bucket, body, depth, offset)));
                offset = offset.saturating_add(PIECE_BYTES);
                if depth == CheckDepth::Index || offset >= body.object.stored_length() {
                    (index, offset) = (index + 1, 0);
                }
            }
            let results = try_join_all(reads).await?;
            let mut found: Vec<(usize, DamagedBody)> =
                owners.into_iter().zip(results).filter_map(|(at, it)| Some((at, it?))).collect();
            found.dedup_by_key(|it| it.0);
            if found.last().is_some_and(|it| it.0 == index) {
                (index, offset) = (index + 1, 0);
            }
            damaged.extend(found.into_iter().map(|it| it.1));
            let next = listed.get(index).map(|it| DataCursor { offset, ..it.0.clone() });
            if next.is_none() || self.catalog.monotonic() >= deadline {
                return Ok(DataPage { damaged, next });
            }
        }
    }

    async fn examine_piece(
        self,
        bucket: &BucketRecord,
        body: &LocalBody,
        depth: CheckDepth,
        offset: u64,
    ) -> Result<Option<DamagedBody>, CatalogError> {
        let is_inline = matches!(body.object.body, BodyLocation::Inline { .. });
        let is_intact = match depth == CheckDepth::Bytes || is_inline {
            true => Box::pin(self.read_stored_piece(bucket, body, offset)).await.is_ok(),
            false => self.indexed_state(bucket, body).await? < Availability::Unreadable,
        };
        let checks_key = depth == CheckDepth::Bytes && offset == 0;
        if is_intact && !(checks_key && self.has_lost_key(bucket, body).await?) {
            return Ok(None);
        }
        let damaged = body.damaged_at(offset)?;
        Ok(Box::pin(self.confirm_damage(bucket, &damaged)).await?.map(|_| damaged))
    }

    /// Returns the local version that has the data of `wanted`, and its inline data if requested.
    pub(super) async fn find_local_body(
        self,
        bucket: &BucketRecord,
        wanted: &DamagedBody,
        detail: ReadDetail,
    ) -> Result<Option<(LocalBody, Bytes)>, CatalogError> {
        let found = self.local_body(bucket, (&wanted.key, wanted.version), detail).await?;
        Ok(found.filter(|(body, _)| body.has_data_of(wanted)))
    }

    /// Returns a version with data, and its inline data if requested.
    pub(super) async fn local_body(
        self,
        bucket: &BucketRecord,
        (key, version): (&Key, VersionId),
        detail: ReadDetail,
    ) -> Result<Option<(LocalBody, Bytes)>, CatalogError> {
        let rows = self.read_version_rows(bucket, (key, version), detail).await?;
        let Some((name, contents)) = rows.found else { return Ok(None) };
        let own_row = rows.row.map(|_| version_row(bucket, key, name));
        let body = |object| LocalBody { key: key.clone(), version, object, own_row };
        Ok(contents.object.map(|object| (body(object), contents.inline)))
    }

    /// Returns whether this cluster has an object with the key and version ID of `body`, even with
    /// other or unreadable data.
    ///
    /// # Errors
    /// Returns an error if the records cannot be read.
    pub async fn has_record_of(
        self,
        bucket: &BucketRecord,
        body: &DamagedBody,
    ) -> Result<bool, CatalogError> {
        let version = (&body.key, body.version);
        let rows = self.read_version_rows(bucket, version, ReadDetail::Record).await?;
        Ok(rows.found.is_some_and(|(_, contents)| contents.object.is_some()))
    }

    /// Finds a version row with inline data in a listing, which works even if that data is corrupt.
    async fn find_embedded_body(
        self,
        bucket: &BucketRecord,
        wanted: &DamagedBody,
    ) -> Option<LocalBody> {
        let (row, replication) = (object_row(bucket, &wanted.key), ReplicationParams::of(bucket));
        let current =
            self.catalog.read::<ObjectRow>(&row, replication, ReadDetail::Record).await.ok()?;
        let name = VersionState::of(&current.row?)?.resolve(wanted.version)?;
        let row = version_row(bucket, &wanted.key, name);
        let query = ScanQuery {
            slices: vec![row.routing.clone()],
            ..scan_of(bucket, row.table, row.sort.clone())
        };
        let entry =
            self.catalog.coordinator().scan(&query).await.ok()?.entries.into_iter().next()?;
        let ScanEntry::Row { sort, record } = entry else { return None };
        let body = LocalBody::of_row(row.table, &sort, &record).ok()??;
        (matches!(body.object.body, BodyLocation::Inline { .. }) && body.has_data_of(wanted))
            .then_some(LocalBody { own_row: Some(row), ..body })
    }

    /// Returns the version that `damaged` describes, if it exists and is unreadable now.
    pub(super) async fn confirm_damage(
        self,
        bucket: &BucketRecord,
        damaged: &DamagedBody,
    ) -> Result<Option<LocalBody>, CatalogError> {
        let body = match self.find_local_body(bucket, damaged, ReadDetail::Record).await {
            Ok(Some((body, _))) => body,
            Ok(None) => return Ok(None),
            Err(error) => Box::pin(self.find_embedded_body(bucket, damaged)).await.ok_or(error)?,
        };
        let is_damaged = self.indexed_state(bucket, &body).await? >= Availability::Unreadable
            || Box::pin(self.read_stored_piece(bucket, &body, damaged.offset)).await.is_err()
            || self.has_lost_key(bucket, &body).await?;
        Ok(is_damaged.then_some(body))
    }

    /// Returns whether the data key cannot be unwrapped. An outage of the KMS is an error.
    async fn has_lost_key(
        self,
        bucket: &BucketRecord,
        body: &LocalBody,
    ) -> Result<bool, CatalogError> {
        let mut encryption = own_encryption(&body.object);
        match self.catalog.open_key(bucket, &body.key, &mut encryption, None).await {
            Err(CatalogError::Encryption(error)) if !error.is_transient() => Ok(true),
            result => result.map(|()| false),
        }
    }

    /// Returns the worst availability of the extents of a body.
    pub(super) async fn indexed_state(
        self,
        bucket: &BucketRecord,
        body: &LocalBody,
    ) -> Result<Availability, CatalogError> {
        let mut states = self.extent_states(bucket, &body.direct_extents(bucket)).await?;
        if matches!(body.object.body, BodyLocation::Manifest(_)) {
            match self.catalog.extents_of(bucket, &body.object.body).await {
                Ok(all) => states.extend(self.extent_states(bucket, &routed_by_id(&all)).await?),
                Err(_) => states.push(Availability::Unreadable),
            }
        }
        Ok(states.into_iter().max().unwrap_or(Availability::Complete))
    }

    /// Reads and discards one piece. The replicas and the blob reader verify the checksums.
    async fn read_stored_piece(
        self,
        bucket: &BucketRecord,
        body: &LocalBody,
        offset: u64,
    ) -> Result<(), CatalogError> {
        let (extents, base) = match &body.object.body {
            BodyLocation::Inline { .. } => {
                let (version, detail) = ((&body.key, body.version), ReadDetail::RecordAndBytes);
                let rows = self.read_version_rows(bucket, version, detail).await?;
                return match rows.found.and_then(|(_, contents)| contents.omitted_inline()) {
                    Some(_) => Err(CatalogError::BytesUnavailable { reason: "it is lost".into() }),
                    None => Ok(()),
                };
            }
            BodyLocation::Packed(packed) => (body.direct_extents(bucket), packed.offset),
            location @ BodyLocation::Manifest(_) => {
                (routed_by_id(&self.catalog.extents_of(bucket, location).await?), 0)
            }
            _ => (body.direct_extents(bucket), 0),
        };
        let end = offset.saturating_add(PIECE_BYTES).min(body.object.stored_length());
        if offset < end {
            let range = base + offset..base + end;
            let mut chunks =
                self.catalog.blobs().reader().read_uncached(extents, bucket.n.into(), range);
            while chunks.try_next().await?.is_some() {}
        }
        Ok(())
    }
}
