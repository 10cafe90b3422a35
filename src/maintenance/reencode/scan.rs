//! The paged scan of one index shard for object bodies whose replication or erasure code does not
//! match their storage class.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::handles::Reencoding;
use quorate_base::codec::decode_format;
use quorate_base::ring::{Reassignment, ScanRange};
use quorate_base::types::{ByteCount, Key, Medium, UploadId};
use quorate_blob::{Availability, ExtentRef, RoutedExtent, Share};
use quorate_catalog::index::{EncodingPolicy, ExtentForm, Mismatch, RowForm};
use quorate_catalog::operations::ReplicationParams;
use quorate_catalog::stored::{
    BodyLocation, ObjectRow, StoredObject, UploadKind, UploadRow, UploadState, VersionRow,
    VersionState, object_row, parse_upload_or_part_key, parse_version_key, upload_row,
};
use quorate_catalog::{CatalogError, VersionId};
use quorate_cluster::tables::{
    Level, ReadDetail, RowKey, ScanEntry, ScanQuery, ScanVisibility, TableId,
};
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageClass;

/// The number of records per page.
const PAGE_ROWS: usize = 256;

/// The position of a pass over a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    table: TableId,
    /// The first sort key that has not been handled.
    from: Bytes,
}

impl Cursor {
    pub(super) const fn start() -> Self {
        Self { table: TableId::Uploads, from: Bytes::new() }
    }

    /// Returns the start of the next table. Tables are visited in the order in which bodies move
    /// between them.
    fn next_table(&self, bucket: &BucketRecord) -> Option<Self> {
        let table = match self.table {
            TableId::Uploads => TableId::Objects,
            TableId::Objects if bucket.is_versioned() => TableId::Versions,
            _ => return None,
        };
        Some(Self { table, from: Bytes::new() })
    }
}

/// The record that references a body.
#[derive(Clone, Debug)]
pub(super) enum BodyRecord {
    /// An object or one of its versions.
    Object(VersionId),
    /// The part in this row.
    Part(RowKey),
    /// An upload that is being completed. Its body is rewritten after it has become an object.
    Completion,
}

/// A body that a scan found.
#[derive(Clone, Debug)]
pub(super) struct ScannedBody {
    /// The position of the body's record.
    pub(super) cursor: Cursor,
    pub(super) key: Key,
    pub(super) holder: BodyRecord,
    pub(super) class: StorageClass,
    pub(super) location: BodyLocation,
    /// Whether the body is replicated in every class, so that its code cannot differ.
    is_small: bool,
}

impl ScannedBody {
    /// Returns the form of one of the body's `count` extents.
    pub(super) fn form_of(&self, extent: &ExtentRef, count: usize) -> ExtentForm {
        match self.is_small || matches!(self.location, BodyLocation::Attached(_)) {
            true => ExtentForm::small(extent),
            false => ExtentForm::in_body(extent, count),
        }
    }
}

/// One index shard and the parameters for reading it.
#[derive(Clone, Copy)]
pub(super) struct Shard<'a> {
    pub(super) bucket: &'a BucketRecord,
    pub(super) routing: &'a Bytes,
    /// The keys of the shard that a pass covers.
    pub(super) scan_range: &'a ScanRange,
    pub(super) policy: &'a EncodingPolicy,
    pub(super) level: Level,
    /// The forms to look up in the job index, or `None` to scan all records.
    pub(super) forms: Option<&'a [RowForm]>,
}

impl Shard<'_> {
    pub(super) fn replication(&self) -> ReplicationParams {
        ReplicationParams { level: self.level, ..ReplicationParams::of(self.bucket) }
    }

    /// Returns whether a body may differ from its class, without reading its manifest.
    fn may_differ(&self, body: &ScannedBody) -> bool {
        let has_codes =
            !self.bucket.settings.codes.is_empty() || self.policy.code(body.class).is_some();
        match body.location {
            BodyLocation::Inline { .. } => false,
            _ if self.policy.needs_wide_extents() => true,
            BodyLocation::Attached(_) => false,
            _ => (has_codes && !body.is_small) || self.policy.medium(body.class).is_some(),
        }
    }
}

/// The upload whose parts are being listed, with its class if the parts are still needed.
type KnownUpload = Option<(UploadId, Option<StorageClass>)>;

fn key_of(sort: Bytes) -> Result<Key, CatalogError> {
    Key::new(sort).map_err(|error| CatalogError::Internal { reason: error.to_string() })
}

fn malformed(table: &str) -> CatalogError {
    CatalogError::Internal { reason: format!("a key in the {table} table is malformed") }
}

fn body_of_object(
    cursor: Cursor,
    record: &[u8],
    small_max: ByteCount,
) -> Result<Option<ScannedBody>, CatalogError> {
    let row = decode_format::<ObjectRow>(record)?;
    let (Some(version_state), Some(object)) = (VersionState::of(&row), row.object) else {
        return Ok(None);
    };
    let is_small = object.has_small_body(small_max);
    let (key, holder) = (key_of(cursor.from.clone())?, BodyRecord::Object(version_state.id()));
    Ok(Some(ScannedBody {
        cursor,
        key,
        holder,
        class: object.class,
        location: object.body,
        is_small,
    }))
}

fn body_of_version(
    cursor: Cursor,
    record: &[u8],
    small_max: ByteCount,
) -> Result<Option<ScannedBody>, CatalogError> {
    let Some(stored) = decode_format::<VersionRow>(record)?.stored else { return Ok(None) };
    let Some(object) = stored.object else { return Ok(None) };
    let is_small = object.has_small_body(small_max);
    let (key, name) = parse_version_key(&cursor.from).ok_or_else(|| malformed("versions"))?;
    let id = if stored.is_null { VersionId::Null } else { VersionId::Named(name) };
    let (key, holder) = (key_of(key)?, BodyRecord::Object(id));
    Ok(Some(ScannedBody {
        cursor,
        key,
        holder,
        class: object.class,
        location: object.body,
        is_small,
    }))
}

impl Reencoding<'_> {
    /// Returns the bodies in the page at `cursor` that may differ from their class, and the
    /// position of the next page.
    pub(super) async fn bodies_at(
        self,
        shard: Shard<'_>,
        cursor: &Cursor,
    ) -> Result<(Vec<ScannedBody>, Option<Cursor>), CatalogError> {
        let table = cursor.table;
        let (entries, next) = self.records_at(shard, cursor).await?;
        let (mut bodies, mut upload) = (Vec::new(), None);
        let small_max = self.catalog.limits().attached_max;
        for entry in entries {
            let ScanEntry::Row { sort, record } = entry else { continue };
            let at = Cursor { table, from: sort };
            let body = match table {
                TableId::Uploads => self.body_of_upload(shard, at, &record, &mut upload).await?,
                TableId::Versions => body_of_version(at, &record, small_max)?,
                _ => body_of_object(at, &record, small_max)?,
            };
            bodies.extend(body.filter(|body| shard.may_differ(body)));
        }
        let next = next.map(|from| Cursor { table, from });
        Ok((bodies, next.or_else(|| cursor.next_table(shard.bucket))))
    }

    /// Returns the records in the page at `cursor`, and the sort key of the next page.
    async fn records_at(
        self,
        shard: Shard<'_>,
        cursor: &Cursor,
    ) -> Result<(Vec<ScanEntry>, Option<Bytes>), CatalogError> {
        let table = cursor.table;
        let Some(forms) = shard.forms else {
            let query = ScanQuery {
                table,
                slices: vec![shard.routing.clone()],
                prefix: Bytes::new(),
                delimiter: None,
                from: cursor.from.clone(),
                max: PAGE_ROWS,
                n: usize::from(shard.bucket.n),
                level: shard.level,
                shown: ScanVisibility::Ordinary,
            };
            let page =
                self.catalog.coordinator().scan_within(&query, Some(shard.scan_range)).await?;
            return Ok((page.entries, page.next));
        };
        let (bodies, next) =
            self.catalog.indexed_bodies(shard.scan_range, forms, (table, &cursor.from)).await?;
        let mut entries = Vec::new();
        for body in bodies {
            let record = self.catalog.indexed_record(&body.row, &body.entry).await?;
            entries.extend(record.map(|record| ScanEntry::Row { sort: body.row.sort, record }));
        }
        Ok((entries, next))
    }

    async fn body_of_upload(
        self,
        shard: Shard<'_>,
        cursor: Cursor,
        record: &[u8],
        known: &mut KnownUpload,
    ) -> Result<Option<ScannedBody>, CatalogError> {
        let (key, upload) =
            parse_upload_or_part_key(&cursor.from).ok_or_else(|| malformed("uploads"))?;
        let key = key_of(key)?;
        let location = match decode_format::<UploadRow>(record)?.kind {
            UploadKind::Upload { state: UploadState::Completing { metadata, .. }, .. } => {
                let (holder, class, location) =
                    (BodyRecord::Completion, metadata.class, metadata.body);
                return Ok(Some(ScannedBody {
                    cursor,
                    key,
                    holder,
                    class,
                    location,
                    is_small: false,
                }));
            }
            UploadKind::Upload { .. } | UploadKind::Tombstone => return Ok(None),
            UploadKind::Part { body, .. } => body,
        };
        if known.is_none_or(|(id, _)| id != upload) {
            *known = Some((upload, self.class_of_parts(shard, &key, upload).await?));
        }
        let (routing, sort) = (shard.routing.clone(), cursor.from.clone());
        let holder = BodyRecord::Part(RowKey { table: TableId::Uploads, routing, sort });
        let class = known.and_then(|(_, class)| class);
        Ok(class.map(|class| ScannedBody { cursor, key, holder, class, location, is_small: false }))
    }

    /// Returns the class of an upload, or `None` if the upload is closed and its parts are garbage.
    async fn class_of_parts(
        self,
        shard: Shard<'_>,
        key: &Key,
        upload: UploadId,
    ) -> Result<Option<StorageClass>, CatalogError> {
        let row = upload_row(shard.bucket, key, upload);
        let read =
            self.catalog.read::<UploadRow>(&row, shard.replication(), ReadDetail::Record).await?;
        Ok(match read.row.map(|row| row.kind) {
            Some(UploadKind::Upload {
                object,
                state: UploadState::Open | UploadState::Completing { .. },
                ..
            }) => Some(object.class.unwrap_or_default()),
            _ => None,
        })
    }

    /// Rereads the record of `body`. Returns `None` if the object or part no longer exists.
    pub(super) async fn reread(
        self,
        shard: Shard<'_>,
        body: &ScannedBody,
    ) -> Result<Option<ScannedBody>, CatalogError> {
        let (bucket, key) = (shard.bucket, &body.key);
        let body_of = |object: StoredObject| {
            Some((
                object.has_small_body(self.catalog.limits().attached_max),
                object.class,
                object.body,
            ))
        };
        let found = match &body.holder {
            BodyRecord::Completion => Some((false, body.class, body.location.clone())),
            BodyRecord::Part(row) => {
                let read = self
                    .catalog
                    .read::<UploadRow>(row, shard.replication(), ReadDetail::Record)
                    .await?;
                match read.row.map(|row| row.kind) {
                    Some(UploadKind::Part { body: location, .. }) => {
                        Some((false, body.class, location))
                    }
                    _ => None,
                }
            }
            BodyRecord::Object(id) if bucket.is_versioned() => {
                match self.catalog.find_version(bucket, key, Some(*id), ReadDetail::Record).await {
                    Ok(found) => body_of(found.object),
                    Err(CatalogError::NoSuchVersion | CatalogError::DeleteMarker { .. }) => None,
                    Err(error) => return Err(error),
                }
            }
            BodyRecord::Object(_) => {
                let row = object_row(bucket, key);
                let read = self
                    .catalog
                    .read::<ObjectRow>(&row, shard.replication(), ReadDetail::Record)
                    .await?;
                read.row.and_then(|row| row.object).and_then(body_of)
            }
        };
        Ok(found.map(|(is_small, class, location)| ScannedBody {
            class,
            location,
            is_small,
            ..body.clone()
        }))
    }

    /// Returns the extents of `body` that differ from its class.
    pub(super) async fn mismatches(
        self,
        shard: Shard<'_>,
        body: &ScannedBody,
    ) -> Result<Vec<(Mismatch, ExtentRef)>, CatalogError> {
        let found = self.classify_extents(shard, body).await;
        let is_fine = found.as_ref().is_ok_and(Vec::is_empty);
        if is_fine || body.cursor.table != TableId::Versions {
            return found;
        }
        // An interrupted PUT leaves a stale copy of the current version in this table, and rewrites
        // never update that copy.
        match self.reread(shard, body).await? {
            Some(body) => self.classify_extents(shard, &body).await,
            None => Ok(Vec::new()),
        }
    }

    pub(super) async fn classify_extents(
        self,
        shard: Shard<'_>,
        body: &ScannedBody,
    ) -> Result<Vec<(Mismatch, ExtentRef)>, CatalogError> {
        if !shard.may_differ(body) {
            return Ok(Vec::new());
        }
        let extents = self.catalog.extents_of(shard.bucket, &body.location).await?;
        // A lifecycle transition encodes a large object in several commits, and changes its class
        // with the last one.
        let may_be_in_transition = extents.len() > 1;
        let form_of = |extent: &ExtentRef| body.form_of(extent, extents.len());
        // A transition works from the first extent to the last.
        let is_on_medium =
            |it: &ExtentRef| Some(Medium::of(it.id)) == shard.policy.medium(body.class);
        let is_half_moved =
            !extents.first().is_some_and(is_on_medium) && extents.last().is_some_and(is_on_medium);
        let is_transitioned = |extent: &ExtentRef| {
            let rules = shard.bucket.settings.lifecycle.iter();
            let mut targets = rules.flat_map(|rule| {
                let noncurrent = rule.noncurrent_transitions.iter().map(|it| it.class);
                rule.transitions.iter().map(|it| it.class).chain(noncurrent)
            });
            let is_recoded = extent.code.is_some() && extent.code != shard.policy.code(body.class);
            may_be_in_transition
                && (is_recoded || is_half_moved)
                && targets.any(|class| shard.policy.classify(class, form_of(extent)).is_none())
        };
        let classify = |extent: ExtentRef| {
            let mismatch = shard.policy.classify(body.class, form_of(&extent))?;
            (mismatch != Mismatch::Outdated || !is_transitioned(&extent))
                .then_some((mismatch, extent))
        };
        let mut found: Vec<_> = extents.iter().copied().filter_map(classify).collect();
        if let BodyLocation::Manifest(manifest) = &body.location {
            let classify =
                |it: &ExtentRef| Some((shard.policy.classify_manifest(it, &extents)?, *it));
            found.extend(manifest.iter().filter_map(classify));
        }
        Ok(found)
    }

    /// Returns whether too few fragments of `extent` exist. Every node must confirm this, except
    /// nodes that are declared lost.
    pub(super) async fn is_unrecoverable(
        self,
        bucket: &BucketRecord,
        extent: ExtentRef,
    ) -> Result<bool, CatalogError> {
        let Some(code) = extent.code else { return Ok(false) };
        let layout = self.catalog.coordinator().layout()?;
        let routing = Bytes::copy_from_slice(extent.id.as_bytes());
        let partition = layout.partition_of(&routing);
        // While a partition moves, a former replica may hold a fragment.
        if !layout.reassignment(partition).is_none_or(Reassignment::is_over) {
            return Ok(false);
        }
        let mut fragments = BTreeSet::new();
        for (node, share) in
            self.catalog.blobs().prober().shares(extent, &routing, usize::from(bucket.n)).await?
        {
            match share {
                Share::Fragment(number) => drop(fragments.insert(number)),
                Share::Nothing => {}
                Share::Unknown(_) if layout.rebalance().lost.contains(&node) => {}
                Share::Unknown(_) | Share::Copy => return Ok(false),
            }
        }
        if fragments.len() >= code.data() {
            return Ok(false);
        }
        // A node also reports no fragment if it cannot read the disk that stores the fragment. The
        // probe distinguishes the two cases.
        let probed = [RoutedExtent { extent, routing }];
        let health = self
            .catalog
            .blobs()
            .prober()
            .reported_health(&probed, usize::from(bucket.n), Level::Strict)
            .await?;
        let has_moved =
            self.catalog.coordinator().layout()?.epoch(partition) != layout.epoch(partition);
        Ok(!has_moved && health.iter().all(|it| it.availability == Availability::Lost))
    }
}
