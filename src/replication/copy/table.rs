//! Replicated tables: what the engine must know of a record to store, order and merge it.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::causality::{HybridTime, Stamp};
use crate::codec::{Crc32c, Format, FormatError, decode_format};
use crate::consensus::{Ballot, Lineage};
use crate::env::mutation::{Mutation, is_planted};
use crate::ring::{Layout, Partition};
use crate::store::Family;

use super::error::ReplicationError;
use super::merging::{AsCame, encoded, has_seen_all, merge_copies, version_of, written};
use super::version::Version;

/// A replicated table. The numbers are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TableId {
    /// Heads of current objects, with the bytes of inline ones beside them.
    Objects,
    /// Multipart uploads and their parts.
    Uploads,
    /// Buckets: a full copy on every member.
    Buckets,
    /// Credentials: a full copy on every member.
    Credentials,
    /// Keys and values of the key-value API.
    Kv,
    /// Which extents should exist.
    Extents,
    /// Versions of objects that are not the current ones.
    Versions,
    /// Keys of the key-value API that have one value each, which rounds decide.
    Registers,
    /// The layout that was decided last, if that is not the first: on those who decide.
    Layouts,
}

impl TableId {
    /// Where its rows are on a node.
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

    /// Its number in stored keys: part of the format of the tables.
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

    /// Bytes of the routing key in a stored key of `length` bytes, its partition left out: part
    /// of the format of the tables. `None` if no row of this table has such a key.
    #[must_use]
    pub fn routing_length(self, length: usize) -> Option<usize> {
        match self {
            // A bucket and its index shard.
            Self::Objects | Self::Uploads | Self::Kv | Self::Versions | Self::Registers => {
                (length >= 18).then_some(18)
            }
            Self::Buckets | Self::Credentials | Self::Layouts => Some(0),
            // An extent's id comes last.
            Self::Extents => length.checked_sub(16),
        }
    }

    /// The table of that number.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|table| table.number() == number)
    }

    /// Every table.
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

    /// The tables that are spread over the ring: those that trees, hints and floors are about.
    pub const SHARDED: [Self; 6] =
        [Self::Objects, Self::Uploads, Self::Kv, Self::Extents, Self::Versions, Self::Registers];

    /// Whether rounds of ballots decide its rows: those of objects and their versions in buckets of
    /// level `strong`, others always.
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

    /// Whether clients' bytes lie in its records, which then cannot be read if these rotted.
    #[must_use]
    pub const fn has_bytes_within(self) -> bool {
        matches!(self, Self::Kv | Self::Registers | Self::Versions)
    }

    /// Whether every member keeps all of it, in partition 0 under an empty routing key.
    #[must_use]
    pub const fn is_full_copy(self) -> bool {
        matches!(self, Self::Buckets | Self::Credentials | Self::Layouts)
    }
}

/// Bytes kept beside a record in the same batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InlineFacts {
    /// How many.
    pub length: u32,
    /// Their checksum.
    pub crc: Crc32c,
}

/// A record of a replicated table.
pub trait Record: Format + Clone + PartialEq + Send + Sync + 'static {
    /// Its table.
    const TABLE: TableId;

    /// Its write; stored as the field `v`.
    fn version(&self) -> &Version;

    /// Gives it a minted version.
    fn set_version(&mut self, version: Version);

    /// Orders copies of one write that maintenance has changed in place, such as a key rewrap. The copy with the
    /// highest revision wins a merge. All revisions of a write must look the same to clients.
    fn revision(&self) -> u32 {
        0
    }

    /// What two copies become. Commutative, associative and idempotent: replicas that have seen
    /// the same writes in any order hold the same record. Of two copies of one write `self` stands: the
    /// other may have lost fields.
    ///
    /// The record of the greater version wins whole, and vectors are merged, unless a table says otherwise.
    #[must_use]
    fn merge(self, other: Self) -> Self {
        let version = self.version().clone().merge(other.version().clone());
        let greater = self.version().order() >= other.version().order();
        let greater = greater != is_planted(Mutation::OlderWins);
        let mut winner = if greater { self } else { other };
        winner.set_version(version);
        winner
    }

    /// What an owner makes of a record that a client wrote, under the key's lock: the record with
    /// the version that `mint` makes of the one that is to be superseded.
    #[must_use]
    fn minted(
        mut self,
        current: Option<&Self>,
        mint: &mut dyn FnMut(Option<&Version>) -> Version,
    ) -> Self {
        self.set_version(mint(current.map(Self::version)));
        self
    }

    /// Why an owner must refuse a client's write, which was minted from `current` to this record.
    fn refusal(&self, _current: Option<&Self>) -> Option<String> {
        None
    }

    /// Whether scans show less of a record than it holds.
    const LISTED_ABRIDGED: bool = false;

    /// What scans show of it.
    #[must_use]
    fn abridged(self) -> Self {
        self
    }

    /// Whether a write that meets a newer one at another owner has lost, and must be minted
    /// again above it. Records that keep concurrent writes side by side lose none.
    fn can_lose(&self) -> bool {
        true
    }

    /// The bytes that belong beside it, if it has any.
    fn inline(&self) -> Option<InlineFacts> {
        None
    }

    /// Whether the bytes within it match their checksum. If not, it is still listed, and neither served nor spread.
    fn is_intact(&self) -> bool {
        true
    }

    /// Whether it names extents that live as long as it does.
    fn names_extents(&self) -> bool {
        false
    }

    /// Whether something that a client sent comes with it: the bytes of an object, a value. Not if it only
    /// says what became of a key: a deletion needs room also where there is none for more.
    fn brings_bytes(&self) -> bool {
        !self.is_tombstone()
    }

    /// The epoch of its bucket when it was written, if it belongs to one.
    fn bucket_epoch(&self) -> Option<u64> {
        None
    }

    /// Whether concurrent values stand side by side in it.
    const HAS_SIBLINGS: bool = false;

    /// When the oldest of its concurrent values was written.
    fn oldest(&self) -> HybridTime {
        self.version().stamp.time
    }

    /// It without those of its concurrent values that are stamped not above `floor` and that
    /// `held` has not: what is so old and not held was superseded and purged.
    #[must_use]
    fn above(self, _held: Option<&Self>, _floor: HybridTime) -> Self {
        self
    }

    /// Whether those of its concurrent values that are stamped not above `floor` stood in a stored record
    /// too that cannot be read any more, as far as that still names them.
    fn stood_in(&self, _damaged: &[u8], _floor: HybridTime) -> bool {
        false
    }

    /// Whether it says that the key is gone.
    fn is_tombstone(&self) -> bool;

    /// The record that says that its key is gone, as its bucket would write it; `None` in tables that no
    /// rounds decide, where nobody asks.
    #[must_use]
    fn emptied(&self) -> Option<Self> {
        None
    }

    /// Whether it is there and ordinary scans pass it by, as the delete marker of an object that has
    /// versions.
    fn is_hidden(&self) -> bool {
        false
    }
}

/// A record's merge, for an engine that handles encoded records of any table.
pub(crate) trait Schema: Send + Sync {
    /// Merges `incoming` into `current`.
    fn merge(&self, current: Option<&[u8]>, incoming: &[u8]) -> Result<Merging, FormatError>;

    /// Makes `record`, as a client wrote it, a write with the version that `mint` makes, and
    /// merges it; or says why it must be refused.
    fn mint(
        &self,
        current: Option<&[u8]>,
        record: &[u8],
        mint: &mut dyn FnMut(Option<&Version>) -> Version,
    ) -> Result<Minted, ReplicationError>;

    /// `incoming` without what is too old to enter; see [`Record::above`]. `None` if it is taken
    /// whole. If what is held is damaged, that is no reason to leave anything out: then it is an error.
    fn above(
        &self,
        held: Option<&[u8]>,
        incoming: &[u8],
        floor: HybridTime,
    ) -> Result<Option<Bytes>, FormatError>;

    /// Whether a replica that holds `held` has all that `kept` holds, or what came after it. `kept` may be
    /// damaged; that is no reason to say so.
    fn covers(&self, held: &[u8], kept: &[u8]) -> bool;

    /// As [`Schema::merge`], on a replica. If what it holds is damaged, a record that has all that was in
    /// that, or what came after it, takes its place.
    fn take_in(&self, held: Option<&[u8]>, incoming: &[u8]) -> Result<Merging, FormatError> {
        match (self.merge(held, incoming), held) {
            (Err(_), Some(damaged)) if self.covers(incoming, damaged) => self.merge(None, incoming),
            (merging, _) => merging,
        }
    }

    /// What scans show of `record`; `None` if that is less than all of it, and it cannot be read.
    fn listed<'a>(&self, record: &'a [u8]) -> Option<Cow<'a, [u8]>>;

    /// The version of a record of which the rest may be damaged.
    fn version_of(&self, record: &[u8]) -> Option<Version>;

    /// `record` as the write of that version.
    fn versioned(&self, record: &[u8], version: Version) -> Result<Bytes, FormatError>;

    /// The record that says that the key of `record` is gone; empty where nobody asks.
    fn emptied(&self, record: &[u8]) -> Result<Bytes, FormatError>;

    /// `record` in the format that this release writes.
    fn upgraded(&self, record: &[u8]) -> Result<Bytes, FormatError>;

    /// The facts of `record` that the engine needs.
    fn facts(&self, record: &[u8]) -> Result<RecordFacts, FormatError>;
}

/// What came of a merge.
#[derive(Debug)]
pub(crate) struct Merging {
    /// What the replica is to store.
    pub(crate) merged: Merged,
    /// The write that was held before, if the incoming one lost to it.
    pub(crate) newer: Option<Version>,
}

/// What a merge leaves on a replica.
#[derive(Debug)]
pub(crate) enum Merged {
    /// The stored record already covers the incoming one.
    Unchanged,
    /// A new record; the bytes beside it are the incoming ones, or stay as they are.
    Changed { record: Bytes, bytes: BytesBeside, presence: Presence },
}

/// What a record says of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// It is there.
    Live,
    /// It is there, and ordinary scans pass it by.
    Hidden,
    /// It is gone.
    Gone,
}

impl Presence {
    pub(in crate::replication) fn of(record: &impl Record) -> Self {
        match (record.is_tombstone(), record.is_hidden()) {
            (true, _) => Self::Gone,
            (false, true) => Self::Hidden,
            (false, false) => Self::Live,
        }
    }
}

/// Whose bytes stand beside a merged record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BytesBeside {
    /// Those that came with the incoming record.
    Incoming(InlineFacts),
    /// None: the merged record has no inline bytes.
    Gone,
    /// Those that are stored already.
    Kept,
}

/// A record with its new version, and what it left on the minting replica.
#[derive(Debug)]
pub(crate) struct Minted {
    /// The record to send to the other owners.
    pub(crate) record: Bytes,
    /// What the local replica stores.
    pub(crate) merged: Merged,
}

/// What the engine knows of an encoded record.
#[derive(Clone, Debug)]
pub(crate) struct RecordFacts {
    pub(crate) inline: Option<InlineFacts>,
    pub(crate) presence: Presence,
    pub(crate) stamp: Stamp,
    /// See [`Record::oldest`].
    pub(crate) oldest: HybridTime,
    pub(crate) names_extents: bool,
    /// See [`Record::brings_bytes`].
    pub(crate) brings_bytes: bool,
    pub(crate) bucket_epoch: Option<u64>,
    /// The round that decided it, or what stands for one.
    pub(crate) ballot: Ballot,
    /// The write that brought its contents.
    pub(crate) origin: Ballot,
    /// The operations that it is made of, if a round decided it.
    pub(crate) lineage: Option<Lineage>,
}

/// The schema of one record type.
pub(crate) struct SchemaOf<R>(std::marker::PhantomData<fn() -> R>);

impl<R: Record> SchemaOf<R> {
    pub(crate) const fn new() -> Self {
        Self(std::marker::PhantomData)
    }
}

impl<R: Record> Schema for SchemaOf<R> {
    fn merge(&self, current: Option<&[u8]>, incoming: &[u8]) -> Result<Merging, FormatError> {
        let current = current.map(AsCame::<R>::read).transpose()?;
        merge_copies(current.as_ref(), &AsCame::read(incoming)?)
    }

    fn mint(
        &self,
        current: Option<&[u8]>,
        record: &[u8],
        mint: &mut dyn FnMut(Option<&Version>) -> Version,
    ) -> Result<Minted, ReplicationError> {
        let current = current.map(AsCame::<R>::read).transpose()?;
        let asked = AsCame::<R>::read(record)?;
        let standing = current.as_ref().map(|current| &current.record);
        let minted = asked.record.clone().minted(standing, mint);
        if let Some(reason) = minted.refusal(standing) {
            return Err(ReplicationError::Rejected(reason));
        }
        let record = written(&minted, &[&asked])?;
        let merging = merge_copies(current.as_ref(), &AsCame { record: minted, bytes: &record })?;
        Ok(Minted { record, merged: merging.merged })
    }

    fn above(
        &self,
        held: Option<&[u8]>,
        incoming: &[u8],
        floor: HybridTime,
    ) -> Result<Option<Bytes>, FormatError> {
        if !R::HAS_SIBLINGS {
            return Ok(None);
        }
        let whole = decode_format::<R>(incoming)?;
        let held = match held.map(|held| (held, decode_format::<R>(held))) {
            Some((damaged, Err(_))) if whole.stood_in(damaged, floor) => return Ok(None),
            held => held.map(|(_, held)| held).transpose()?,
        };
        let entering = whole.clone().above(held.as_ref(), floor);
        if entering == whole { Ok(None) } else { encoded(&entering).map(Some) }
    }

    fn covers(&self, held: &[u8], kept: &[u8]) -> bool {
        match self.merge(Some(held), kept) {
            Ok(merging) => matches!(merging.merged, Merged::Unchanged),
            Err(_) => R::HAS_SIBLINGS && has_seen_all::<R>(held, kept),
        }
    }

    fn listed<'a>(&self, record: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        if !R::LISTED_ABRIDGED {
            return Some(Cow::Borrowed(record));
        }
        let abridged = decode_format::<R>(record).ok()?.abridged();
        encoded(&abridged).ok().map(|record| Cow::Owned(record.into()))
    }

    fn version_of(&self, record: &[u8]) -> Option<Version> {
        version_of::<R>(record)
    }

    fn versioned(&self, record: &[u8], version: Version) -> Result<Bytes, FormatError> {
        let standing = AsCame::<R>::read(record)?;
        let mut record = standing.record.clone();
        record.set_version(version);
        written(&record, &[&standing])
    }

    fn emptied(&self, record: &[u8]) -> Result<Bytes, FormatError> {
        let emptied = decode_format::<R>(record)?.emptied();
        emptied.as_ref().map_or_else(|| Ok(Bytes::new()), encoded)
    }

    fn upgraded(&self, record: &[u8]) -> Result<Bytes, FormatError> {
        encoded(&decode_format::<R>(record)?)
    }

    fn facts(&self, record: &[u8]) -> Result<RecordFacts, FormatError> {
        let record = decode_format::<R>(record)?;
        if !record.is_intact() {
            return Err(FormatError::Rotten { name: R::NAME });
        }
        Ok(RecordFacts {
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
    /// Adds the table of `R`.
    #[must_use]
    pub fn with<R: Record>(mut self) -> Self {
        self.schemas.insert(R::TABLE, Arc::new(SchemaOf::<R>::new()));
        self
    }

    /// A stored record in the format that this release writes; `None` for a table that is not
    /// among these.
    ///
    /// # Errors
    /// [`FormatError`] if the record is damaged or from a newer release.
    pub fn upgraded(&self, table: TableId, record: &[u8]) -> Option<Result<Bytes, FormatError>> {
        Some(self.schema(table)?.upgraded(record))
    }

    pub(crate) fn schema(&self, table: TableId) -> Option<&Arc<dyn Schema>> {
        self.schemas.get(&table)
    }
}

/// The key of a replicated row: which partition it belongs to, and where it sorts there.
///
/// Stored as partition (big-endian) | routing key | sort key, so that a partition, and within
/// it everything routed alike, is one contiguous range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowKey {
    /// The table.
    pub table: TableId,
    /// What is hashed to find the partition.
    pub routing: Bytes,
    /// The place among rows that are routed alike.
    pub sort: Bytes,
}

impl RowKey {
    /// The partition of this row under `layout`.
    #[must_use]
    pub fn partition(&self, layout: &Layout) -> Partition {
        partition_in(layout, self.table, &self.routing)
    }

    /// The row whose stored key, without its partition, this is; `None` if it is too short.
    #[must_use]
    pub fn parse(table: TableId, key: &Bytes) -> Option<Self> {
        let length = table.routing_length(key.len())?;
        let (routing, sort) = (key.get(..length)?.len(), key.slice(length..));
        Some(Self { table, routing: key.slice(..routing), sort })
    }

    /// The key of the stored row.
    #[must_use]
    pub fn stored(&self, partition: Partition) -> Bytes {
        stored_key(partition, &self.routing, &self.sort)
    }
}

/// The partition of rows of `table` that are routed so.
#[must_use]
pub(crate) fn partition_in(layout: &Layout, table: TableId, routing: &[u8]) -> Partition {
    if table.is_full_copy() { Partition(0) } else { layout.partition_of(routing) }
}

/// The key of a stored row.
#[must_use]
pub(crate) fn stored_key(partition: Partition, routing: &[u8], sort: &[u8]) -> Bytes {
    let mut key = Vec::with_capacity(4 + routing.len() + sort.len());
    key.extend_from_slice(&partition.as_u32().to_be_bytes());
    key.extend_from_slice(routing);
    key.extend_from_slice(sort);
    key.into()
}
