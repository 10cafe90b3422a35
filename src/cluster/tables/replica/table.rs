//! Replicated tables, and the traits that the engine uses to store, order and merge records.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::causality::{HybridTime, Stamp};
use quorate_base::codec::{Crc32c, Format, FormatError, decode_format};
use quorate_base::consensus::{Ballot, Lineage};
use quorate_base::env::mutation::has_bug;
use quorate_store::Family;

use super::error::ReplicationError;
use super::merge::{
    EncodedRecord, assign_version, encode_preserving, encode_record, merge_copies,
    supersedes_corrupt, version_of, with_version,
};
use super::version::Version;

/// A replicated table. The table numbers are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TableId {
    /// The records of current objects, with the inline bytes of small objects.
    Objects,
    /// Multipart uploads and their parts.
    Uploads,
    /// Buckets. Every member stores the full table.
    Buckets,
    /// Credentials. Every member stores the full table.
    Credentials,
    /// Keys and values of the key-value API.
    Kv,
    /// The extents that should exist.
    Extents,
    /// Noncurrent object versions.
    Versions,
    /// Single-value keys of the key-value API, which are decided by Paxos.
    Registers,
    /// The latest decided layout, unless it is the initial one. The metadata voters store it.
    Layouts,
}

impl TableId {
    /// Returns the column family that stores the table.
    #[must_use]
    pub const fn family(self) -> Family {
        match self {
            Self::Objects => Family::Objects,
            Self::Uploads => Family::Uploads,
            Self::Buckets => Family::Buckets,
            Self::Credentials => Family::Credentials,
            Self::Kv => Family::Kv,
            Self::Extents => Family::ExtentRows,
            Self::Versions => Family::Versions,
            Self::Registers => Family::Registers,
            Self::Layouts => Family::Layouts,
        }
    }

    /// Returns the table's number in stored keys, which is part of the disk format.
    #[must_use]
    pub const fn number(self) -> u8 {
        match self {
            Self::Objects => 1,
            Self::Uploads => 2,
            Self::Buckets => 3,
            Self::Credentials => 4,
            Self::Kv => 5,
            Self::Extents => 6,
            Self::Versions => 7,
            Self::Registers => 8,
            Self::Layouts => 9,
        }
    }

    /// Returns the length of the routing key in a stored key of `length` bytes (excluding the
    /// partition), or `None` if `length` is invalid. The lengths are part of the disk format.
    #[must_use]
    pub fn routing_length(self, length: usize) -> Option<usize> {
        match self {
            // The routing key is a bucket ID and an index shard.
            Self::Objects | Self::Uploads | Self::Kv | Self::Versions | Self::Registers => {
                (length >= 18).then_some(18)
            }
            Self::Buckets | Self::Credentials | Self::Layouts => Some(0),
            // The key ends with the extent ID.
            Self::Extents => length.checked_sub(16),
        }
    }

    /// Returns the table with this number.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|table| table.number() == number)
    }

    /// All tables.
    pub const ALL: [Self; 9] = [
        Self::Objects,
        Self::Uploads,
        Self::Buckets,
        Self::Credentials,
        Self::Kv,
        Self::Extents,
        Self::Versions,
        Self::Registers,
        Self::Layouts,
    ];

    /// The partitioned tables. Merkle trees, hints and purge watermarks apply only to these.
    pub const SHARDED: [Self; 6] =
        [Self::Objects, Self::Uploads, Self::Kv, Self::Extents, Self::Versions, Self::Registers];

    /// Returns whether Paxos can decide the table's rows. Objects and object versions use Paxos
    /// only in `strong` buckets, and the other such tables always use it.
    #[must_use]
    pub const fn has_rounds(self) -> bool {
        match self {
            Self::Objects
            | Self::Versions
            | Self::Registers
            | Self::Buckets
            | Self::Credentials
            | Self::Layouts => true,
            Self::Uploads | Self::Kv | Self::Extents => false,
        }
    }

    /// Returns whether the rows belong to the index of a bucket, which ranges divide by object key.
    #[must_use]
    pub const fn is_index(self) -> bool {
        matches!(self, Self::Objects | Self::Uploads | Self::Kv | Self::Versions | Self::Registers)
    }

    /// Returns whether records embed client data. If that data is corrupt, the record is
    /// unreadable.
    #[must_use]
    pub const fn has_bytes_within(self) -> bool {
        matches!(self, Self::Kv | Self::Registers | Self::Versions)
    }

    /// Returns whether every member stores the full table (partition 0, empty routing key).
    #[must_use]
    pub const fn is_full_copy(self) -> bool {
        matches!(self, Self::Buckets | Self::Credentials | Self::Layouts)
    }
}

/// The length and checksum of the inline bytes that are stored in the same batch as a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InlineInfo {
    /// The length in bytes.
    pub length: u32,
    /// The checksum.
    pub crc: Crc32c,
}

/// A record of a replicated table.
pub trait Record: Format + Clone + PartialEq + Send + Sync + 'static {
    /// The table that stores this record type.
    const TABLE: TableId;

    /// Returns the version, which must be serialized as the field `v`.
    fn version(&self) -> &Version;

    /// Sets the version.
    fn set_version(&mut self, version: Version);

    /// Returns the revision number, which orders the copies of one write. It rises when
    /// maintenance, such as a key rewrap, changes the record in place. The copy with the highest
    /// revision wins a merge. All revisions of a write must look the same to clients.
    fn revision(&self) -> u32 {
        0
    }

    /// Merges two copies. The merge must be commutative, associative and idempotent, so that
    /// replicas that have seen the same writes in any order hold the same record. If both are
    /// copies of the same write, `self` wins, because `other` may have lost fields.
    ///
    /// By default, the record with the greater version wins and the version vectors are merged.
    #[must_use]
    fn merge(self, other: Self) -> Self {
        let version = self.version().clone().merge(other.version().clone());
        let greater = self.version().order() >= other.version().order();
        let greater = greater != has_bug("older-wins");
        let mut winner = if greater { self } else { other };
        winner.set_version(version);
        winner
    }

    /// Returns a client's record with its version assigned. `mint` computes the new version from
    /// the version that it supersedes. A replica calls this under the row lock.
    #[must_use]
    fn minted(
        mut self,
        current: Option<&Self>,
        mint: &mut dyn FnMut(Option<&Version>) -> Version,
    ) -> Self {
        assign_version(&mut self, mint(current.map(Self::version)));
        self
    }

    /// Records the date of a write whose version lies in the future.
    fn set_date(&mut self, _date: HybridTime) {}

    /// Returns the reason, if any, to reject this client write, given the record it replaces.
    fn refusal(&self, _current: Option<&Self>) -> Option<String> {
        None
    }

    /// Whether scans return an abridged form of the record.
    const LISTED_ABRIDGED: bool = false;

    /// Returns the form of the record that scans return.
    #[must_use]
    fn abridged(self) -> Self {
        self
    }

    /// Returns whether this write loses to a newer write on another replica and must then be
    /// assigned a higher version. Records that keep concurrent writes as siblings never lose.
    fn can_lose(&self) -> bool {
        true
    }

    /// Returns the length and checksum of the record's inline bytes, if it has any.
    fn inline(&self) -> Option<InlineInfo> {
        None
    }

    /// Returns whether the embedded client data matches its checksum. A corrupt record is still
    /// listed, but it is neither served nor replicated.
    fn is_intact(&self) -> bool {
        true
    }

    /// Returns the record with its embedded client data replaced by data of the same length.
    fn refilled(self, _data: &Bytes) -> Option<Self> {
        None
    }

    /// Returns whether the record references extents that must live as long as it does.
    fn names_extents(&self) -> bool {
        false
    }

    /// Returns whether the record carries client data, such as object bytes or a value. Records
    /// that only change a key's state carry no client data, so deletes succeed even when the disk
    /// is full.
    fn brings_bytes(&self) -> bool {
        !self.is_tombstone()
    }

    /// Returns the bucket epoch at the time of the write, if the record belongs to a bucket.
    fn bucket_epoch(&self) -> Option<u64> {
        None
    }

    /// Whether the record keeps concurrent values as siblings.
    const HAS_SIBLINGS: bool = false;

    /// Returns the timestamp of the oldest sibling.
    fn oldest(&self) -> HybridTime {
        self.version().stamp.time
    }

    /// Drops the siblings that are timestamped at or below the purge watermark and are absent from
    /// the local record. Such siblings were superseded and purged.
    #[must_use]
    fn above(self, _local: Option<&Self>, _watermark: HybridTime) -> Self {
        self
    }

    /// Returns whether a corrupt stored record also contained those siblings of this record that
    /// are at or below the purge watermark. Only the readable parts of the corrupt record count as
    /// evidence.
    fn stood_in(&self, _corrupt: &[u8], _watermark: HybridTime) -> bool {
        false
    }

    /// Returns whether the record is a tombstone.
    fn is_tombstone(&self) -> bool;

    /// Returns the tombstone for this record's key, or `None` if the table does not use Paxos.
    #[must_use]
    fn emptied(&self) -> Option<Self> {
        None
    }

    /// Returns whether ordinary scans skip this live record, as they skip an S3 delete marker.
    fn is_hidden(&self) -> bool {
        false
    }
}

/// Type-erased operations on the encoded records of any table.
pub trait Schema: Send + Sync {
    /// Merges `incoming` into `current`.
    fn merge(&self, current: Option<&[u8]>, incoming: &[u8]) -> Result<MergeOutcome, FormatError>;

    /// Versions a client's `record` with `mint` and merges it, or returns why it is rejected.
    fn mint(
        &self,
        current: Option<&[u8]>,
        record: &[u8],
        mint: &mut dyn FnMut(Option<&Version>) -> Version,
    ) -> Result<VersionedRecord, ReplicationError>;

    /// Returns `incoming` without its purged siblings (see [`Record::above`]), or `None` if none
    /// are dropped. A corrupt local record causes an error rather than a dropped sibling.
    fn above(
        &self,
        local: Option<&[u8]>,
        incoming: &[u8],
        watermark: HybridTime,
    ) -> Result<Option<Bytes>, FormatError>;

    /// Returns whether `local` contains or supersedes everything in `other_record`, which may be
    /// corrupt. Corruption alone never makes the result true.
    fn covers(&self, local: &[u8], other_record: &[u8]) -> bool;

    /// Merges like [`Schema::merge`], but replaces a corrupt local record if the incoming record
    /// contains or supersedes everything in it.
    fn merge_or_replace(
        &self,
        local: Option<&[u8]>,
        incoming: &[u8],
    ) -> Result<MergeOutcome, FormatError> {
        match (self.merge(local, incoming), local) {
            (Err(_), Some(corrupt)) if self.covers(incoming, corrupt) => self.merge(None, incoming),
            (outcome, _) => outcome,
        }
    }

    /// Returns the form of `record` for scans, or `None` if abridging it fails.
    fn listed<'a>(&self, record: &'a [u8]) -> Option<Cow<'a, [u8]>>;

    /// Decodes only the version of a record, which works even if the other fields are corrupt.
    fn version_of(&self, record: &[u8]) -> Option<Version>;

    /// Returns `record` with its version replaced. The other fields are not validated.
    fn versioned(&self, record: &[u8], version: Version) -> Result<Bytes, FormatError>;

    /// Returns the tombstone for `record`, or empty bytes if the table does not use Paxos.
    fn emptied(&self, record: &[u8]) -> Result<Bytes, FormatError>;

    /// Re-encodes `record` in this release's format.
    fn upgraded(&self, record: &[u8]) -> Result<Bytes, FormatError>;

    /// Decodes the properties of `record` that the engine needs.
    fn record_info(&self, record: &[u8]) -> Result<RecordInfo, FormatError>;

    /// Returns the original bytes of a record whose embedded data is corrupt, if `data` restores them.
    fn refilled(&self, _record: &[u8], _data: &Bytes) -> Option<Bytes> {
        None
    }
}

/// The outcome of a merge.
#[derive(Debug)]
pub struct MergeOutcome {
    /// The change that the replica must store.
    pub(crate) merged: MergeEffect,
    /// The version of the stored record, if the incoming write lost to it.
    pub(crate) newer: Option<Version>,
}

/// The effect of a merge on the stored row.
#[derive(Debug)]
pub(crate) enum MergeEffect {
    /// The stored record already covers the incoming one.
    Unchanged,
    /// The record changed. `bytes` specifies what happens to the inline bytes.
    Changed { record: Bytes, bytes: InlineSource, presence: Presence },
}

/// The state of a key according to its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The key exists.
    Live,
    /// The key exists, but ordinary scans skip it.
    Hidden,
    /// The key is deleted.
    Deleted,
}

impl Presence {
    pub(in crate::tables) fn of(record: &impl Record) -> Self {
        match (record.is_tombstone(), record.is_hidden()) {
            (true, _) => Self::Deleted,
            (false, true) => Self::Hidden,
            (false, false) => Self::Live,
        }
    }
}

/// The source of the inline bytes of a merged record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InlineSource {
    /// The bytes that arrived with the incoming record.
    Incoming(InlineInfo),
    /// The merged record has no inline bytes.
    Deleted,
    /// The bytes that are already stored, if there are any.
    Existing,
}

/// A newly versioned record, and its effect on the replica that assigned the version.
#[derive(Debug)]
pub struct VersionedRecord {
    /// The record to send to the other replicas.
    pub record: Bytes,
    /// The change that the local replica stores.
    pub(crate) merged: MergeEffect,
}

/// The properties of an encoded record that the engine needs.
#[derive(Clone, Debug)]
pub struct RecordInfo {
    pub inline: Option<InlineInfo>,
    pub(crate) presence: Presence,
    pub stamp: Stamp,
    /// See [`Record::oldest`].
    pub oldest: HybridTime,
    pub(crate) names_extents: bool,
    /// See [`Record::brings_bytes`].
    pub brings_bytes: bool,
    pub bucket_epoch: Option<u64>,
    /// The ballot that decided the record, or the equivalent ballot for a last-write-wins record.
    pub(crate) ballot: Ballot,
    /// The ballot of the write that first stored these contents.
    pub origin: Ballot,
    /// The operations that produced the record, if Paxos decided it.
    pub(crate) lineage: Option<Lineage>,
}

impl RecordInfo {
    /// Returns the time of the write or rewrite, on which all replicas agree.
    pub(super) fn written_at(&self) -> HybridTime {
        self.stamp.time.max(self.ballot.time)
    }
}

/// The [`Schema`] implementation for the record type `R`.
pub(crate) struct SchemaOf<R>(std::marker::PhantomData<fn() -> R>);

impl<R: Record> SchemaOf<R> {
    pub(crate) const fn new() -> Self {
        Self(std::marker::PhantomData)
    }
}

impl<R: Record> Schema for SchemaOf<R> {
    fn merge(&self, current: Option<&[u8]>, incoming: &[u8]) -> Result<MergeOutcome, FormatError> {
        let current = current.map(EncodedRecord::<R>::read).transpose()?;
        merge_copies(current.as_ref(), &EncodedRecord::read(incoming)?)
    }

    fn mint(
        &self,
        current: Option<&[u8]>,
        record: &[u8],
        mint: &mut dyn FnMut(Option<&Version>) -> Version,
    ) -> Result<VersionedRecord, ReplicationError> {
        let current = current.map(EncodedRecord::<R>::read).transpose()?;
        let requested = EncodedRecord::<R>::read(record)?;
        let existing = current.as_ref().map(|current| &current.record);
        let minted = requested.record.clone().minted(existing, mint);
        if let Some(reason) = minted.refusal(existing) {
            return Err(ReplicationError::Rejected(reason));
        }
        let record = encode_preserving(&minted, &[&requested])?;
        let outcome =
            merge_copies(current.as_ref(), &EncodedRecord { record: minted, bytes: &record })?;
        Ok(VersionedRecord { record, merged: outcome.merged })
    }

    fn above(
        &self,
        local: Option<&[u8]>,
        incoming: &[u8],
        watermark: HybridTime,
    ) -> Result<Option<Bytes>, FormatError> {
        if !R::HAS_SIBLINGS {
            return Ok(None);
        }
        let unfiltered = decode_format::<R>(incoming)?;
        let local = match local.map(|local| (local, decode_format::<R>(local))) {
            Some((corrupt, Err(_))) if unfiltered.stood_in(corrupt, watermark) => return Ok(None),
            local => local.map(|(_, local)| local).transpose()?,
        };
        let filtered = unfiltered.clone().above(local.as_ref(), watermark);
        if filtered == unfiltered { Ok(None) } else { encode_record(&filtered).map(Some) }
    }

    fn covers(&self, local: &[u8], other_record: &[u8]) -> bool {
        match self.merge(Some(local), other_record) {
            Ok(outcome) => matches!(outcome.merged, MergeEffect::Unchanged),
            Err(_) => R::HAS_SIBLINGS && supersedes_corrupt::<R>(local, other_record),
        }
    }

    fn listed<'a>(&self, record: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        if !R::LISTED_ABRIDGED {
            return Some(Cow::Borrowed(record));
        }
        let abridged = decode_format::<R>(record).ok()?.abridged();
        encode_record(&abridged).ok().map(|record| Cow::Owned(record.into()))
    }

    fn version_of(&self, record: &[u8]) -> Option<Version> {
        version_of::<R>(record)
    }

    fn versioned(&self, record: &[u8], version: Version) -> Result<Bytes, FormatError> {
        with_version::<R>(record, version)
    }

    fn emptied(&self, record: &[u8]) -> Result<Bytes, FormatError> {
        let emptied = decode_format::<R>(record)?.emptied();
        emptied.as_ref().map_or_else(|| Ok(Bytes::new()), encode_record)
    }

    fn upgraded(&self, record: &[u8]) -> Result<Bytes, FormatError> {
        encode_record(&decode_format::<R>(record)?)
    }

    fn refilled(&self, record: &[u8], data: &Bytes) -> Option<Bytes> {
        let corrupt = decode_format::<R>(record).ok().filter(|it| !it.is_intact())?;
        // Any other change of the encoding would contradict the Merkle tree.
        let is_canonical = encode_record(&corrupt).is_ok_and(|it| it == record);
        encode_record(&corrupt.refilled(data).filter(|it| is_canonical && it.is_intact())?).ok()
    }

    fn record_info(&self, record: &[u8]) -> Result<RecordInfo, FormatError> {
        let record = decode_format::<R>(record)?;
        if !record.is_intact() {
            return Err(FormatError::Rotten { name: R::NAME });
        }
        Ok(RecordInfo {
            inline: record.inline(),
            presence: Presence::of(&record),
            stamp: record.version().stamp,
            oldest: record.oldest(),
            names_extents: record.names_extents(),
            brings_bytes: record.brings_bytes(),
            bucket_epoch: record.bucket_epoch(),
            ballot: record.version().ballot(),
            origin: record.version().origin(),
            lineage: record.version().lineage.clone(),
        })
    }
}

/// The tables that a node serves.
#[derive(Clone, Default)]
pub struct Tables {
    schemas: std::collections::BTreeMap<TableId, Arc<dyn Schema>>,
}

impl Tables {
    /// Adds the table of the record type `R`.
    #[must_use]
    pub fn with<R: Record>(mut self) -> Self {
        self.schemas.insert(R::TABLE, Arc::new(SchemaOf::<R>::new()));
        self
    }

    /// Re-encodes a stored record in this release's format. Returns `None` for an unknown table.
    ///
    /// # Errors
    /// Returns [`FormatError`] if the record is corrupt or was written by a newer release.
    pub fn upgraded(&self, table: TableId, record: &[u8]) -> Option<Result<Bytes, FormatError>> {
        Some(self.schema(table)?.upgraded(record))
    }

    /// Returns the schema of `table`, or `None` if the table is not registered.
    pub fn schema(&self, table: TableId) -> Option<&Arc<dyn Schema>> {
        self.schemas.get(&table)
    }
}
