//! The entries and the total that the job index derives from one record. All entries are stored in
//! [`Family::Local`]. This module performs no I/O.

use bytes::Bytes;

use crate::rows::{
    BodyLocation, ObjectRow, StoredObject, UploadKind, UploadRow, UploadState, VersionRow,
};
use quorate_base::causality::HybridTime;
use quorate_base::codec::{FormatError, decode_format, murmur128};
use quorate_base::types::ByteCount;
use quorate_blob::{ExtentRow, ExtentState};
use quorate_cluster::tables::{Record, RowKey, TableId};
use quorate_registry::settings::StorageClass;
use quorate_store::{Batch, Family};

use super::form::{RowForm, RowKind};

/// The bodies in extents, keyed by form, shard, table and sort key. The value is the time of the
/// write.
pub(super) const BODIES: &[u8] = b"jobs/body/";
/// The open uploads, keyed by row. The prefix sorts between [`BODIES`] and [`CHECKED_EXTENTS`], where
/// the indexer looks for stale entries.
pub(super) const OPEN_UPLOADS: &[u8] = b"jobs/current-upload/";
/// The rows whose manifest has not been read, keyed by table and row. The value identifies the
/// manifest.
pub const UNCHECKED_MANIFESTS: &[u8] = b"jobs/manifest/";
/// The extents that await their orphan check, keyed by the object's shard, the start time and the
/// extent's row. The value is the object's replication factor and routing key.
pub const UNCHECKED_EXTENTS: &[u8] = b"jobs/new-extent/";
/// The other live extents, keyed by bucket and row.
pub const CHECKED_EXTENTS: &[u8] = b"jobs/extent/";
/// The changes in buckets with lifecycle rules, keyed by shard, key stem, a zero byte and time.
pub const CHANGED_KEYS: &[u8] = b"jobs/changed/";

/// The length of the routing key of an index shard.
pub const SHARD_BYTES: usize = 18;

/// Returns the *stem* of a row's object key, which ends before the first zero byte. A stem has the
/// same encoding in all tables, and no range boundary divides its keys.
pub fn key_stem(table: TableId, sort: &[u8]) -> &[u8] {
    let key = sort.get(usize::from(table == TableId::Uploads)..).unwrap_or_default();
    key.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// Returns the key prefix of the bodies of one form in one table of a shard.
pub(super) fn bodies_prefix(form: RowForm, shard: &[u8], table: TableId) -> Vec<u8> {
    [BODIES, &form.to_bytes(), shard, &[table.number()]].concat()
}

fn body_key(form: RowForm, row: &RowKey) -> Bytes {
    [BODIES, &form.to_bytes(), &row.routing, &[row.table.number()], &row.sort].concat().into()
}

/// Returns the row that a key under `BODIES`, `OPEN_UPLOADS` or [`CHECKED_EXTENTS`] names.
pub fn row_of_entry(key: &[u8]) -> Option<RowKey> {
    if let Some(rest) = key.strip_prefix(CHECKED_EXTENTS) {
        return RowKey::parse(TableId::Extents, &Bytes::copy_from_slice(rest.get(16..)?));
    }
    if let Some(rest) = key.strip_prefix(OPEN_UPLOADS) {
        return RowKey::parse(TableId::Uploads, &Bytes::copy_from_slice(rest));
    }
    let rest = key.strip_prefix(BODIES)?.get(RowForm::BYTES..)?;
    let (shard, rest) = rest.split_at_checked(SHARD_BYTES)?;
    let (table, sort) = rest.split_first()?;
    RowKey::parse(TableId::from_number(*table)?, &[shard, sort].concat().into())
}

/// Returns the key prefix of the mixed manifests.
pub fn mixed_manifests() -> Vec<u8> {
    [BODIES, &RowForm::bare(RowKind::MixedManifest).to_bytes()].concat()
}

/// An entry that belongs to a record.
#[derive(Debug, PartialEq, Eq)]
pub struct DerivedEntry {
    /// The key in the index.
    pub key: Bytes,
    /// The stored value.
    pub value: Bytes,
    /// The key to which a job may move the entry after its check.
    pub successor: Option<Bytes>,
}

impl DerivedEntry {
    pub(super) fn has_key(&self, key: &Bytes) -> bool {
        self.key == *key || self.successor.as_ref() == Some(key)
    }
}

/// Returns the size of the values in a key-value row, whose format belongs to a higher layer.
pub(crate) type ValueSize = fn(TableId, &[u8]) -> Result<Option<u64>, FormatError>;

/// Everything that the index derives from a record.
#[derive(Debug, Default)]
pub(super) struct Derived {
    pub(super) entries: Vec<DerivedEntry>,
    /// The total that counts the row, and the row's size in bytes.
    pub(super) total: Option<(RowForm, u64)>,
    /// The second total of a compressed object, with the bytes that `total` omits.
    pub(super) saved: Option<(RowForm, u64)>,
    /// Whether lifecycle rules evaluate the row.
    pub(super) has_lifecycle: bool,
}

impl Derived {
    pub(super) fn of(
        row: &RowKey,
        record: Option<&[u8]>,
        small_max: ByteCount,
        value_size: ValueSize,
    ) -> Self {
        let mut derived = Self::default();
        if record
            .is_some_and(|record| derived.add_record(row, record, small_max, value_size).is_err())
        {
            derived.total = row.table.is_index().then_some((RowForm::bare(RowKind::Corrupt), 0));
        }
        derived
    }

    pub(super) fn of_object(row: &RowKey, stored: &ObjectRow, small_max: ByteCount) -> Self {
        let mut derived = Self { has_lifecycle: !stored.is_tombstone(), ..Self::default() };
        derived.add_object(row, stored.own_object(), stored.written(), small_max);
        derived
    }

    fn add_record(
        &mut self,
        row: &RowKey,
        record: &[u8],
        small_max: ByteCount,
        value_size: ValueSize,
    ) -> Result<(), FormatError> {
        match row.table {
            TableId::Objects => *self = Self::of_object(row, &decode_format(record)?, small_max),
            TableId::Versions => {
                if let Some(stored) = decode_format::<VersionRow>(record)?.stored {
                    self.has_lifecycle = true;
                    self.add_object(row, stored.object.as_ref(), stored.written, small_max);
                }
            }
            TableId::Uploads => self.add_upload(row, &decode_format(record)?),
            TableId::Kv | TableId::Registers => {
                let size = value_size(row.table, record)?;
                self.total = size.map(|size| (RowForm::bare(RowKind::Value), size));
            }
            TableId::Extents => self.add_extent(row, decode_format(record)?),
            TableId::Buckets | TableId::Credentials | TableId::Layouts => {}
        }
        Ok(())
    }

    fn add_body(&mut self, row: &RowKey, form: RowForm, written: HybridTime) {
        let value = Bytes::copy_from_slice(&written.millis().to_be_bytes());
        self.entries.push(DerivedEntry { key: body_key(form, row), value, successor: None });
    }

    fn add_object(
        &mut self,
        row: &RowKey,
        object: Option<&StoredObject>,
        written: HybridTime,
        small_max: ByteCount,
    ) {
        let Some(object) = object else { return };
        let forms = RowForm::of_object(object, small_max);
        let saved = object.size.saturating_sub(object.compressed_size());
        self.total = forms.first().map(|form| (*form, object.size - saved));
        let saving = RowForm { class: object.class, ..RowForm::bare(RowKind::Saved) };
        self.saved = (saved > 0).then_some((saving, saved));
        let has_extents = |form: &RowForm| !matches!(form.kind, RowKind::Inline | RowKind::Empty);
        for form in forms.into_iter().filter(has_extents) {
            self.add_body(row, form, written);
        }
        if let BodyLocation::Manifest(manifest) = &object.body {
            self.entries.push(DerivedEntry {
                key: [UNCHECKED_MANIFESTS, &[row.table.number()], &row.routing, &row.sort]
                    .concat()
                    .into(),
                value: manifest.iter().flat_map(|extent| *extent.id.as_bytes()).collect(),
                successor: Some(body_key(RowForm::bare(RowKind::MixedManifest), row)),
            });
        }
    }

    fn add_upload(&mut self, row: &RowKey, upload: &UploadRow) {
        if upload.is_open() {
            let key = [OPEN_UPLOADS, &row.routing, &row.sort].concat().into();
            self.entries.push(DerivedEntry { key, value: Bytes::new(), successor: None });
        }
        // A hash takes the place of the size, so that the totals also reveal a replaced row.
        let hash = u64::from(murmur128(&upload.version.stamp.time.0.to_be_bytes()) as u32);
        match &upload.kind {
            UploadKind::Upload {
                state: UploadState::Open | UploadState::Completing { .. },
                ..
            } => {
                self.has_lifecycle = true;

                self.total = Some((RowForm::bare(RowKind::OpenUpload), hash));
            }
            UploadKind::Part { body, .. } => {
                self.total = Some((RowForm::bare(RowKind::Part), hash));
                let (BodyLocation::Extents(list) | BodyLocation::Manifest(list)) = body else {
                    return;
                };
                let forms = RowForm::of_extents(RowKind::Part, StorageClass::Standard, list);
                for form in forms.into_iter().filter(|form| form.extent.code.is_some()) {
                    self.add_body(row, form, HybridTime::default());
                }
            }
            UploadKind::Upload { .. } | UploadKind::Tombstone => {}
        }
    }

    fn add_extent(&mut self, row: &RowKey, extent: ExtentRow) {
        let (ExtentState::Live, Some(object)) = (extent.state, extent.object) else { return };
        let mut shard = object.routing.to_vec();
        shard.resize(SHARD_BYTES, 0);
        let begun = extent.begun.0.to_be_bytes();
        self.entries.push(DerivedEntry {
            key: [UNCHECKED_EXTENTS, &shard, &begun, &row.routing, &row.sort].concat().into(),
            value: [&[extent.n][..], &object.routing].concat().into(),
            successor: Some(
                [CHECKED_EXTENTS, &shard[..16], &row.routing, &row.sort].concat().into(),
            ),
        });
    }

    /// Adds the writes to `batch` that replace these entries with those of `after`.
    pub(super) fn replace_entries(&self, after: &Self, batch: &mut Batch) {
        for old in self.entries.iter().filter(|old| !after.entries.contains(old)) {
            if after.entries.iter().all(|new| new.key != old.key) {
                batch.delete(Family::Local, old.key.clone());
            }
            if let Some(successor) = &old.successor {
                batch.delete(Family::Local, successor.clone());
            }
        }
        for new in after.entries.iter().filter(|new| !self.entries.contains(new)) {
            batch.put(Family::Local, new.key.clone(), new.value.clone());
        }
    }
}
