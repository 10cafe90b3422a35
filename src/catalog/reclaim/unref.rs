//! Bytes that lost their name: what a replaced head, part or upload no longer names is noted in
//! the batch that replaces it. The collector looks later whether anything else of the
//! same key names it, and frees it if not.
//!
//! What names an extent: the head of its object, a version of it that is a row, a part that was not
//! taken back, and an upload that is being completed. An extent belongs to one key and was named by
//! one write of it, so also by one version only. That one need not have the name that a head gives
//! it: a write that was overtaken begins again with a higher one, and an owner that took in the
//! first is not told. The bytes of parts may be named by several versions: an upload that was
//! completed twice, with other parts before anybody was told of the first, is two objects. A version may name bytes
//! that are younger than itself, if they were stored anew in another storage class.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::blob::{ExtentRef, ObjectName};
use crate::catalog::keys::upload_part_of;
use crate::catalog::rows::{
    BodyPlace, Lineup, ObjectRow, UploadKind, UploadRow, UploadState, VersionName, VersionRow,
    version_of,
};
use crate::catalog::versions::started;
use crate::causality::HybridTime;
use crate::codec::{Format, decode_format, encode_format};
use crate::env::mutation::{Mutation, is_planted};
use crate::replication::{Change, ReplicationError, TableId};
use crate::ring::Partition;
use crate::store::{Batch, Family};
use crate::types::{Code, ExtentId, UploadId};

/// How a head names an extent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::catalog) enum Holding {
    /// As a piece of its body, placed by its own id.
    #[serde(rename = "o")]
    Own,
    /// As its whole body, placed with the object.
    #[serde(rename = "a")]
    Attached,
    /// As a piece of the list of its extents.
    #[serde(rename = "m")]
    Manifest,
}

/// An extent that something names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::catalog) struct Named {
    pub(in crate::catalog) length: u64,
    pub(in crate::catalog) code: Option<Code>,
    pub(in crate::catalog) holding: Holding,
}

/// Extents by id, and how they are named.
pub(in crate::catalog) type Names = BTreeMap<ExtentId, Named>;

/// Which versions of its key may name an extent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::catalog) enum Namers {
    /// Only this one.
    #[serde(rename = "v")]
    One(VersionName),
    /// Only those that were written since.
    #[serde(rename = "s")]
    Since(HybridTime),
}

/// A thing that lost its name, or is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::catalog) enum Unreferenced {
    /// An extent is no longer named by a row.
    #[serde(rename = "x")]
    Extent {
        #[serde(rename = "l")]
        length: u64,
        #[serde(rename = "h")]
        holding: Holding,
        /// It has other owners than the row that named it.
        #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
        code: Option<Code>,
    },
    /// An upload was completed or aborted: its parts are to be taken back.
    #[serde(rename = "u")]
    Parts,
    /// A completion was begun: if it is not done by then, it is done.
    #[serde(rename = "c")]
    Completing,
    /// The parts of a closed upload were taken back: at last it goes itself.
    #[serde(rename = "g")]
    Upload,
    /// A version without an id was replaced, and its row is there still.
    #[serde(rename = "n")]
    Version,
}

/// A row of [`Family::Unrefs`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::catalog) struct UnrefRow {
    /// The thing that it is about.
    #[serde(rename = "w")]
    pub(in crate::catalog) what: Unreferenced,
    /// Copies of the row that named it.
    #[serde(rename = "n")]
    pub(in crate::catalog) n: u8,
    /// When that changed.
    #[serde(rename = "s")]
    pub(in crate::catalog) since: HybridTime,
    /// Which versions may name an extent; any, if it is not said.
    #[serde(rename = "v", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::catalog) namers: Option<Namers>,
}

impl Format for UnrefRow {
    const NAME: &'static str = "unref";
    const NUMBER: u16 = 1;
}

/// The key of an [`UnrefRow`]: all of one object lie together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::catalog) struct UnrefName {
    pub(in crate::catalog) partition: Partition,
    pub(in crate::catalog) object: ObjectName,
    /// The extent's, upload's or version's id.
    pub(in crate::catalog) id: [u8; 16],
}

impl UnrefName {
    /// Partition, routing key and object key with their lengths, id.
    pub(in crate::catalog) fn key(&self) -> Bytes {
        let ObjectName { routing, sort } = &self.object;
        let mut key = BytesMut::with_capacity(24 + routing.len() + sort.len());
        key.put_u32(self.partition.as_u32());
        key.put_u16(u16::try_from(routing.len()).unwrap_or(u16::MAX));
        key.put_slice(routing);
        key.put_u16(u16::try_from(sort.len()).unwrap_or(u16::MAX));
        key.put_slice(sort);
        key.put_slice(&self.id);
        key.freeze()
    }

    pub(in crate::catalog) fn parse(key: &[u8]) -> Option<Self> {
        let (partition, rest) = key.split_first_chunk::<4>()?;
        let (length, rest) = rest.split_first_chunk::<2>()?;
        let (routing, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        let (length, rest) = rest.split_first_chunk::<2>()?;
        let (sort, id) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        let object = ObjectName {
            routing: Bytes::copy_from_slice(routing),
            sort: Bytes::copy_from_slice(sort),
        };
        let partition = Partition::from_be_bytes(*partition);
        Some(Self { partition, object, id: id.try_into().ok()? })
    }
}

/// The extents that a body names.
pub(super) fn names_of_place(place: &BodyPlace) -> Names {
    let named = |extents: &[ExtentRef], holding| {
        let named = |extent: &ExtentRef| {
            let ExtentRef { id, length, code } = *extent;
            (id, Named { length, code, holding })
        };
        extents.iter().map(named).collect()
    };
    match place {
        BodyPlace::Inline { .. } => Names::new(),
        BodyPlace::Attached(extent) => named(&[*extent], Holding::Attached),
        BodyPlace::Extents(extents) => named(extents, Holding::Own),
        BodyPlace::Manifest(list) => named(list, Holding::Manifest),
    }
}

/// The extents that a head names.
pub(in crate::catalog) fn names_of_head(row: &ObjectRow) -> Names {
    row.object.as_ref().map(|object| names_of_place(&object.body)).unwrap_or_default()
}

/// The body that a row of the uploads table names.
pub(super) fn place_of_upload(row: &UploadRow) -> Option<&BodyPlace> {
    match &row.kind {
        UploadKind::Part { body, .. } => Some(body),
        UploadKind::Upload { state: UploadState::Completing { head, .. }, .. } => Some(&head.body),
        // A completed upload's object has a head of its own, or had.
        UploadKind::Upload { .. } | UploadKind::Gone => None,
    }
}

/// The extents that a version names which is a row.
pub(in crate::catalog) fn names_of_version(row: &VersionRow) -> Names {
    let object = row.kept.as_ref().and_then(|kept| kept.object.as_ref());
    object.map(|object| names_of_place(&object.body)).unwrap_or_default()
}

/// The extents that a row of the uploads table names.
pub(in crate::catalog) fn names_of_upload(row: &UploadRow) -> Names {
    place_of_upload(row).map(names_of_place).unwrap_or_default()
}

/// The extents that a change takes the name of: named before, or by the incoming record, and not after.
pub(in crate::catalog) fn dropped(before: Names, incoming: Names, after: &Names) -> Names {
    let mut dropped = before;
    dropped.extend(incoming);
    dropped.retain(|id, _| !after.contains_key(id));
    dropped
}

fn decoded<T: Format>(
    change: &Change<'_>,
    names: impl Fn(&T) -> Names,
) -> Result<(Option<T>, T, Names), ReplicationError> {
    // What a record named that rotted here is noted by the other owners.
    let before = change.before.and_then(|before| decode_format::<T>(before).ok());
    let after = decode_format::<T>(change.after)?;
    let incoming = if change.incoming == change.after {
        Names::new()
    } else {
        names(&decode_format::<T>(change.incoming)?)
    };
    let known = before.as_ref().map(&names).unwrap_or_default();
    let lost = dropped(known, incoming, &names(&after));
    Ok((before, after, lost))
}

/// No version is older than this that names bytes of these heads, whatever it was called when it was
/// decided: no write tries a name that is lower than one it tried before.
fn named_since(before: Option<&ObjectRow>, incoming: &ObjectRow) -> HybridTime {
    let since = |row: &ObjectRow| {
        let name = HybridTime(Lineup::of(row)?.name.not_before());
        // An upload is completed by whoever comes to it: each begins with a name of its own.
        let upload = row.object.as_ref()?.upload;
        Some(upload.map_or(name, |upload| name.min(started(upload))))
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

/// Adds to the batch of a change what loses its name by it.
///
/// # Errors
/// If a record cannot be read.
pub(in crate::catalog) fn note_unrefs(
    change: &Change<'_>,
    now: HybridTime,
    batch: &mut Batch,
) -> Result<(), ReplicationError> {
    if change.before.is_none() && change.incoming == change.after && !is_upload(change) {
        return Ok(());
    }
    let mut put = |object: &ObjectName, id: [u8; 16], (what, namers)| {
        let name = UnrefName { partition: change.partition, object: object.clone(), id };
        let row = UnrefRow { what, n: change.n, since: now, namers };
        let row = encode_format(&row).map_err(|error| damaged(&error))?;
        batch.put(Family::Unrefs, name.key(), row);
        Ok::<_, ReplicationError>(())
    };
    let routing = change.row.routing.clone();
    let (object, lost, namers) = if is_upload(change) {
        let (before, after, lost) = decoded::<UploadRow>(change, names_of_upload)?;
        let Some((sort, upload)) = upload_part_of(&change.row.sort) else {
            return Err(ReplicationError::Damaged("no upload's key".into()));
        };
        let object = ObjectName { routing, sort };
        if is_closed(&after) && !before.as_ref().is_some_and(is_closed) {
            put(&object, *upload.as_bytes(), (Unreferenced::Parts, None))?;
        } else if is_completing(&after) && !before.as_ref().is_some_and(is_completing) {
            put(&object, *upload.as_bytes(), (Unreferenced::Completing, None))?;
        }
        // No version that was made of it is older.
        (object, lost, Namers::Since(started(upload)))
    } else if change.row.table == TableId::Versions {
        let (before, _, lost) = decoded::<VersionRow>(change, names_of_version)?;
        let Some((sort, name)) = version_of(&change.row.sort) else {
            return Err(ReplicationError::Damaged("no version's key".into()));
        };
        let incoming = match lost.is_empty() {
            true => None,
            false => Some(decode_format::<VersionRow>(change.incoming)?),
        };
        let uploads = before.iter().chain(&incoming).filter_map(VersionRow::upload);
        let namers = uploads.map(started).min().map_or(Namers::One(name), Namers::Since);
        (ObjectName { routing, sort }, lost, namers)
    } else {
        let (before, after, lost) = decoded::<ObjectRow>(change, names_of_head)?;
        let object = ObjectName { routing, sort: change.row.sort.clone() };
        let has_versions = after.lineup.is_some();
        let since = match lost.is_empty() {
            true => HybridTime::default(),
            false => named_since(before.as_ref(), &decode_format::<ObjectRow>(change.incoming)?),
        };
        let before = before.as_ref().and_then(Lineup::of);
        let after = Lineup::of(&after);
        let forgotten = before.and_then(|before| before.forgotten_by(after.as_ref()));
        if let Some(name) = forgotten.filter(|_| has_versions) {
            put(&object, name.to_bytes(), (Unreferenced::Version, None))?;
        }
        // A version that became a row names its bytes there.
        let is_kept =
            before.is_some_and(|before| after.is_some_and(|after| after.kept == Some(before.name)));
        let namers = match before {
            Some(before) if is_planted(Mutation::AskOldName) => Namers::One(before.name),
            _ => Namers::Since(since),
        };
        (object, if is_kept { Names::new() } else { lost }, namers)
    };
    for (id, Named { length, code, holding }) in lost {
        let what = Unreferenced::Extent { length, holding, code };
        put(&object, *id.as_bytes(), (what, Some(namers)))?;
    }
    Ok(())
}

fn is_upload(change: &Change<'_>) -> bool {
    change.row.table == TableId::Uploads
}

fn damaged(error: &dyn std::fmt::Display) -> ReplicationError {
    ReplicationError::Damaged(error.to_string())
}

/// The upload that an id of an [`UnrefName`] names.
pub(in crate::catalog) fn upload_id(id: [u8; 16]) -> UploadId {
    UploadId::from_bytes(id)
}

#[cfg(test)]
#[path = "unref_tests.rs"]
mod tests;
