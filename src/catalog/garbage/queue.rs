//! The garbage collection queue. When a write drops a reference to an extent, the same batch queues
//! that extent. The collector later frees the extent, unless another row of the same key references
//! it.
//!
//! An extent can be referenced by its object record, by a noncurrent version, by a part that has
//! not been deleted, or by an upload that is being completed. An extent belongs to one key and was
//! committed by one write, so normally only one version references it. There are three
//! complications:
//!
//! - A version's internal name, which orders the versions of a key, may differ from the name in a
//!   replica's object record. A write that loses a race is retried with a higher name, and a
//!   replica that accepted the first attempt is not notified.
//! - Several versions may reference the extents of a part. A client may complete an upload again
//!   with different parts before the first completion is acknowledged. The upload then produces two
//!   objects.
//! - A version may reference extents that are newer than itself, if it was moved to another storage
//!   class or is a replica.
//!
//! A pack is the exception: it belongs to many keys. A dropped reference to a pack therefore stores
//! a [`PackNote`] for the pack collector instead of a queue entry.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::garbage::PackNote;
use crate::model::row_keys::parse_upload_or_part_key;
use crate::rows::{
    BodyLocation, ObjectRow, UploadKind, UploadRow, UploadState, VersionName, VersionRow,
    VersionState, parse_version_key,
};
use crate::versions::earliest_version_time;
use quorate_base::causality::HybridTime;
use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::env::mutation::has_bug;
use quorate_base::ring::Partition;
use quorate_base::types::{Code, ExtentId, UploadId};
use quorate_blob::{ExtentRef, ObjectName};
use quorate_cluster::tables::{Change, ReplicationError, TableId};
use quorate_store::{Batch, Family};

/// The role of an extent in the body that references it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ExtentRole {
    /// A piece of the body, placed by its own ID.
    #[serde(rename = "o")]
    Standalone,
    /// The entire body, stored on the replicas of the object record.
    #[serde(rename = "a")]
    Attached,
    /// A piece of the manifest, which lists the body's extents.
    #[serde(rename = "m")]
    Manifest,
    /// A pack, of which the body occupies this many bytes. A queue entry never has this role.
    #[serde(rename = "p")]
    Pack(u64),
}

/// The properties of a referenced extent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReferencedExtent {
    /// The length, in bytes.
    pub length: u64,
    /// The erasure code, or `None` for replication.
    pub code: Option<Code>,
    /// The role of the extent in its body.
    pub role: ExtentRole,
}

/// Referenced extents by ID.
pub(crate) type ReferencedExtents = BTreeMap<ExtentId, ReferencedExtent>;

/// The object versions that may reference an extent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Referrers {
    /// Only this version.
    #[serde(rename = "v")]
    One(VersionName),
    /// Only versions written at or after this time.
    #[serde(rename = "s")]
    Since(HybridTime),
}

/// The kind of a queue entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GcEntryKind {
    /// A row dropped its reference to an extent.
    #[serde(rename = "x")]
    Extent {
        /// The length of the extent, in bytes.
        #[serde(rename = "l")]
        length: u64,
        /// The role of the extent in its body.
        #[serde(rename = "h")]
        role: ExtentRole,
        /// The erasure code, if any. An erasure-coded extent has a different replica set than the
        /// row that referenced it.
        #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
        code: Option<Code>,
    },
    /// An upload was completed or aborted, so its parts must be deleted.
    #[serde(rename = "u")]
    Parts,
    /// A completion was started. The collector finishes it if it is still unfinished when the entry
    /// is due.
    #[serde(rename = "c")]
    Completing,
    /// The parts of a closed upload were deleted, so the upload's own row is next.
    #[serde(rename = "g")]
    Upload,
    /// A `null` version was replaced, and its row still exists.
    #[serde(rename = "n")]
    Version,
}

/// A queue entry, stored in [`Family::Unrefs`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GcEntry {
    /// The kind of the entry.
    #[serde(rename = "w")]
    pub kind: GcEntryKind,
    /// The replication factor of the row that held the reference.
    #[serde(rename = "n")]
    pub n: u8,
    /// The time at which the entry was queued.
    #[serde(rename = "s")]
    pub since: HybridTime,
    /// The versions that may reference the extent. `None` means any version.
    #[serde(rename = "v", default, skip_serializing_if = "Option::is_none")]
    pub referrers: Option<Referrers>,
}

impl Format for GcEntry {
    const NAME: &'static str = "unref";
    const NUMBER: u16 = 1;
}

/// The key of a [`GcEntry`]. The entries of one object are adjacent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GcEntryKey {
    /// The partition.
    pub partition: Partition,
    /// The object that held the reference.
    pub object: ObjectName,
    /// The ID of the extent, upload or version.
    pub id: [u8; 16],
}

impl GcEntryKey {
    /// Encodes the key: the partition, the length-prefixed routing key, the length-prefixed object
    /// key, and the ID.
    pub fn key(&self) -> Bytes {
        let ObjectName { routing, sort } = &self.object;
        let mut key = BytesMut::with_capacity(24 + routing.len() + sort.len());
        key.put_u32(self.partition.home().as_u32());
        key.put_u16(u16::try_from(routing.len()).unwrap_or(u16::MAX));
        key.put_slice(routing);
        key.put_u16(u16::try_from(sort.len()).unwrap_or(u16::MAX));
        key.put_slice(sort);
        key.put_slice(&self.id);
        key.freeze()
    }

    /// Decodes a key of the queue.
    pub fn parse(key: &[u8]) -> Option<Self> {
        let (partition, rest) = key.split_first_chunk::<4>()?;
        let (length, rest) = rest.split_first_chunk::<2>()?;
        let (routing, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        let (length, rest) = rest.split_first_chunk::<2>()?;
        let (sort, id) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        let object = ObjectName {
            routing: Bytes::copy_from_slice(routing),
            sort: Bytes::copy_from_slice(sort),
        };
        let partition = Partition::home_from_be_bytes(*partition)?;
        Some(Self { partition, object, id: id.try_into().ok()? })
    }
}

/// Returns the extents that a body references.
pub fn extents_of_body(body: &BodyLocation) -> ReferencedExtents {
    let with_role = |extents: &[ExtentRef], role| {
        let with_role = |extent: &ExtentRef| {
            let ExtentRef { id, length, code } = *extent;
            (id, ReferencedExtent { length, code, role })
        };
        extents.iter().map(with_role).collect()
    };
    match body {
        BodyLocation::Inline { .. } => ReferencedExtents::new(),
        BodyLocation::Attached(extent) => with_role(&[*extent], ExtentRole::Attached),
        BodyLocation::Extents(extents) => with_role(extents, ExtentRole::Standalone),
        BodyLocation::Manifest(list) => with_role(list, ExtentRole::Manifest),
        BodyLocation::Packed(packed) => with_role(&[packed.pack], ExtentRole::Pack(packed.length)),
    }
}

/// Returns the extents that an object record references.
pub fn extents_of_object(row: &ObjectRow) -> ReferencedExtents {
    row.object.as_ref().map(|object| extents_of_body(&object.body)).unwrap_or_default()
}

/// Returns the body that a row of the uploads table references.
pub fn body_of_upload_row(row: &UploadRow) -> Option<&BodyLocation> {
    match &row.kind {
        UploadKind::Part { body, .. } => Some(body),
        UploadKind::Upload { state: UploadState::Completing { metadata, .. }, .. } => {
            Some(&metadata.body)
        }
        // After completion, the object record holds the references.
        UploadKind::Upload { .. } | UploadKind::Tombstone => None,
    }
}

/// Returns the extents that a version row references.
pub fn extents_of_version(row: &VersionRow) -> ReferencedExtents {
    let object = row.stored.as_ref().and_then(|version| version.object.as_ref());
    object.map(|object| extents_of_body(&object.body)).unwrap_or_default()
}

/// Returns the extents that a row of the uploads table references.
pub fn extents_of_upload(row: &UploadRow) -> ReferencedExtents {
    body_of_upload_row(row).map(extents_of_body).unwrap_or_default()
}

/// Returns the extents that the previous or the incoming record references, but the merged record
/// does not.
pub(crate) fn dropped_references(
    before: ReferencedExtents,
    incoming: ReferencedExtents,
    after: &ReferencedExtents,
) -> ReferencedExtents {
    let mut dropped = before;
    dropped.extend(incoming);
    dropped.retain(|id, _| !after.contains_key(id));
    dropped
}

fn decode_change<T: Format>(
    change: &Change<'_>,
    extents_of: impl Fn(&T) -> ReferencedExtents,
) -> Result<(Option<T>, T, ReferencedExtents), ReplicationError> {
    // If the previous record is corrupt on this node, the other replicas queue its extents.
    let before = change.before.and_then(|before| decode_format::<T>(before).ok());
    let after = decode_format::<T>(change.after)?;
    let incoming = if change.incoming == change.after {
        ReferencedExtents::new()
    } else {
        extents_of(&decode_format::<T>(change.incoming)?)
    };
    let previous = before.as_ref().map(&extents_of).unwrap_or_default();
    let unreferenced = dropped_references(previous, incoming, &extents_of(&after));
    Ok((before, after, unreferenced))
}

/// Returns a lower bound on the time of any version that references the extents of these records.
/// The bound holds for whichever name was committed, because a retried write never uses a lower
/// name.
fn earliest_referrer_time(before: Option<&ObjectRow>, incoming: &ObjectRow) -> HybridTime {
    let since = |row: &ObjectRow| {
        let name = HybridTime(VersionState::of(row)?.name.not_before());
        // Any node may complete an upload, and each node picks its own version name. The bound must
        // therefore cover every version that the upload can produce.
        let upload = row.object.as_ref()?.upload;
        Some(upload.map_or(name, |upload| name.min(earliest_version_time(upload))))
    };
    before.and_then(since).into_iter().chain(since(incoming)).min().unwrap_or_default()
}

fn is_completing(row: &UploadRow) -> bool {
    matches!(&row.kind, UploadKind::Upload { state: UploadState::Completing { .. }, .. })
}

fn is_closed(row: &UploadRow) -> bool {
    let UploadKind::Upload { state, .. } = &row.kind else { return false };
    matches!(state, UploadState::Aborted | UploadState::Completed { .. })
}

/// Adds a queue entry to `batch` for everything that a change of an upload or of a version leaves
/// unreferenced or closes.
///
/// # Errors
/// Returns an error if a record cannot be decoded.
pub(crate) fn queue_garbage(
    change: &Change<'_>,
    now: HybridTime,
    batch: &mut Batch,
) -> Result<(), ReplicationError> {
    if change.before.is_none() && change.incoming == change.after && !is_upload(change) {
        return Ok(());
    }

    let routing = change.row.routing.clone();
    let (object, unreferenced, referrers) = if is_upload(change) {
        let (before, after, unreferenced) = decode_change::<UploadRow>(change, extents_of_upload)?;
        let Some((sort, upload)) = parse_upload_or_part_key(&change.row.sort) else {
            return Err(ReplicationError::Damaged("invalid row key in the uploads table".into()));
        };
        let object = ObjectName { routing, sort };
        if is_closed(&after) && !before.as_ref().is_some_and(is_closed) {
            queue_entry(change, (&object, *upload.as_bytes()), GcEntryKind::Parts, now, batch)?;
        } else if is_completing(&after) && !before.as_ref().is_some_and(is_completing) {
            queue_entry(
                change,
                (&object, *upload.as_bytes()),
                GcEntryKind::Completing,
                now,
                batch,
            )?;
        }
        // No version completed from the upload is older than the upload.
        (object, unreferenced, Referrers::Since(earliest_version_time(upload)))
    } else {
        let (before, _, unreferenced) = decode_change::<VersionRow>(change, extents_of_version)?;
        let Some((sort, name)) = parse_version_key(&change.row.sort) else {
            return Err(ReplicationError::Damaged("invalid row key in the versions table".into()));
        };
        let incoming = match unreferenced.is_empty() {
            true => None,
            false => Some(decode_format::<VersionRow>(change.incoming)?),
        };
        let uploads = before.iter().chain(&incoming).filter_map(VersionRow::upload);
        let referrers =
            uploads.map(earliest_version_time).min().map_or(Referrers::One(name), Referrers::Since);
        (ObjectName { routing, sort }, unreferenced, referrers)
    };
    queue_extents(change, (&object, referrers), unreferenced, now, batch)
}

/// Behaves like [`queue_garbage`] for a change of an object, whose records the caller has decoded.
/// `before` is `None` if the previous record is corrupt, and the other replicas then queue its extents.
///
/// # Errors
/// Returns an error if an entry cannot be encoded.
pub(crate) fn queue_object_garbage(
    change: &Change<'_>,
    (before, incoming, after): (Option<&ObjectRow>, &ObjectRow, &ObjectRow),
    now: HybridTime,
    batch: &mut Batch,
) -> Result<(), ReplicationError> {
    if change.before.is_none() && change.incoming == change.after {
        return Ok(());
    }
    let previous = before.map(extents_of_object).unwrap_or_default();
    let unreferenced =
        dropped_references(previous, extents_of_object(incoming), &extents_of_object(after));
    let object = ObjectName { routing: change.row.routing.clone(), sort: change.row.sort.clone() };
    let has_versions = after.version_state.is_some();
    let since = earliest_referrer_time(before, incoming);
    let (before, after) = (before.and_then(VersionState::of), VersionState::of(after));
    let replaced_null = before.and_then(|before| before.null_dropped_by(after.as_ref()));
    if let Some(name) = replaced_null.filter(|_| has_versions) {
        queue_entry(change, (&object, name.to_bytes()), GcEntryKind::Version, now, batch)?;
    }
    // If the previous version was moved to its own row, that row now holds the references.
    if before.is_some_and(|before| after.is_some_and(|after| after.replaced == Some(before.name))) {
        return Ok(());
    }
    let referrers = match before {
        Some(before) if has_bug("ask-old-name") => Referrers::One(before.name),
        _ => Referrers::Since(since),
    };
    queue_extents(change, (&object, referrers), unreferenced, now, batch)
}

/// Adds a queue entry for the upload or the version `id` of `object` to `batch`.
fn queue_entry(
    change: &Change<'_>,
    (object, id): (&ObjectName, [u8; 16]),
    kind: GcEntryKind,
    now: HybridTime,
    batch: &mut Batch,
) -> Result<(), ReplicationError> {
    let key = GcEntryKey { partition: change.partition, object: object.clone(), id }.key();
    let entry = GcEntry { kind, n: change.n, since: now, referrers: None };
    batch.put(Family::Unrefs, key, encode_format(&entry).map_err(|it| corrupt_error(&it))?);
    Ok(())
}

/// Adds a queue entry or a pack note to `batch` for each extent that `object` no longer references.
fn queue_extents(
    change: &Change<'_>,
    (object, referrers): (&ObjectName, Referrers),
    unreferenced: ReferencedExtents,
    now: HybridTime,
    batch: &mut Batch,
) -> Result<(), ReplicationError> {
    for (id, ReferencedExtent { length, code, role }) in unreferenced {
        if let ExtentRole::Pack(dead) = role {
            let pack = ExtentRef { id, length, code };
            let note = PackNote::dropped(pack, (object.clone(), change.n), dead, now);
            note.store(batch).map_err(|error| corrupt_error(&error))?;
            continue;
        }
        let (partition, kind) = (change.partition, GcEntryKind::Extent { length, role, code });
        let key = GcEntryKey { partition, object: object.clone(), id: *id.as_bytes() }.key();
        let entry = GcEntry { kind, n: change.n, since: now, referrers: Some(referrers) };
        batch.put(Family::Unrefs, key, encode_format(&entry).map_err(|it| corrupt_error(&it))?);
    }
    Ok(())
}

fn is_upload(change: &Change<'_>) -> bool {
    change.row.table == TableId::Uploads
}

fn corrupt_error(error: &dyn std::fmt::Display) -> ReplicationError {
    ReplicationError::Damaged(error.to_string())
}

/// Converts the ID in a [`GcEntryKey`] to an upload ID.
pub fn upload_id(id: [u8; 16]) -> UploadId {
    UploadId::from_bytes(id)
}

#[cfg(test)]
#[path = "queue_tests.rs"]
mod tests;
