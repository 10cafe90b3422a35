//! The operations of the key-value API: get, put, delete and ordered scan.
//!
//! A bucket's [`KvMode`] is fixed at creation. [`siblings`](super::siblings) implements buckets with
//! siblings, and [`registers`](super::registers) implements buckets with one value per key.

use bytes::Bytes;

use super::handle::{KeyInBucket, KvStore};
use super::state::KvState;
use quorate_base::causality::{CausalContext, Dot, Stamp};
use quorate_base::codec::Crc32c;
use quorate_base::env::UnixMillis;
use quorate_base::types::{ByteCount, Key};
use quorate_catalog::CatalogError;
use quorate_catalog::stored::KeyRecord;
use quorate_cluster::tables::{Level, ServiceLevel};
use quorate_network::http::admission::Permit;
use quorate_registry::BucketRecord;
use quorate_registry::settings::KvMode;
use quorate_store::next_prefix;

use super::write::{KvChange, KvWrite};

/// The maximum size of a value.
pub const KV_VALUE_MAX: ByteCount = ByteCount::kib(256);

/// The state of a key that a write expects to replace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvBase {
    /// No known state (a blind write). It overwrites a register, and otherwise adds a sibling.
    Anything,
    /// The causal context of an earlier read. The write replaces only the values that this read
    /// returned.
    Seen(CausalContext),
    /// The key must not exist. This is supported only for registers.
    Nothing,
}

impl From<Option<CausalContext>> for KvBase {
    fn from(context: Option<CausalContext>) -> Self {
        context.map_or(Self::Anything, Self::Seen)
    }
}

/// One value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvValueRead {
    /// The dot that identifies the write.
    pub dot: Dot,
    /// The HLC timestamp of the write.
    pub stamp: Stamp,
    /// The checksum of the value.
    pub crc: Crc32c,
    /// The bytes of the value.
    pub value: Bytes,
}

/// The result of reading a key.
#[derive(Clone, Debug)]
pub struct KvRead {
    /// The values. The list is empty if the key does not exist, and has several entries after
    /// concurrent writes.
    pub values: Vec<KvValueRead>,
    /// The number of siblings that are tombstones.
    pub deletions: usize,
    /// The causal context of the read, or `None` if the key has neither a value nor a tombstone.
    pub context: Option<CausalContext>,
    /// The consistency level that the read achieved.
    pub served: ServiceLevel,
}

/// The result of an acknowledged write.
#[derive(Clone, Debug)]
pub struct KvWriteReceipt {
    /// The number of siblings, including tombstones, on the replica that assigned the version.
    pub siblings: usize,
    /// The causal context after the write. It is `None` if other values exist, which the client
    /// must read first.
    pub context: Option<CausalContext>,
    /// The consistency level that the write achieved.
    pub served: ServiceLevel,
}

impl KvWriteReceipt {
    /// Returns the receipt for a write that left `own_items` items of its own in `state`.
    pub fn of(state: &KvState, own_items: usize) -> Self {
        // If all other siblings are tombstones, the writer has nothing to read before its next write.
        let has_seen_all = state.items.len() <= own_items && state.undecryptable.is_none();
        Self {
            siblings: state.items.len() + state.deletions,
            context: state.context.clone().filter(|_| has_seen_all),
            served: state.served,
        }
    }
}

/// A request for one page of keys.
#[derive(Clone, Debug, Default)]
pub struct KvScan {
    /// The prefix that listed keys must have.
    pub prefix: Bytes,
    /// The delimiter that groups keys into common prefixes. It must not be empty.
    pub delimiter: Option<Bytes>,
    /// The key at which the scan starts, inclusive.
    pub from: Bytes,
    /// The maximum number of entries.
    pub max: usize,
}

/// Returns the scope that binds a causal context to its bucket and key.
#[must_use]
pub fn kv_context_scope(bucket: &BucketRecord, key: &Key) -> Vec<u8> {
    [&bucket.id.as_bytes()[..], key.as_bytes()].concat()
}

/// Returns the first key after all keys that start with `prefix`, or `None` if there is no such
/// key.
#[must_use]
pub fn kv_after_prefix(prefix: &[u8]) -> Option<Bytes> {
    next_prefix(prefix).map(Bytes::from)
}

impl KvStore<'_> {
    /// Reads a key.
    ///
    /// # Errors
    /// Returns [`CatalogError::Unavailable`] if too few replicas respond; the key is never reported
    /// as absent in that case. Returns [`CatalogError::Encryption`] if any value cannot be
    /// decrypted.
    pub async fn get(
        self,
        bucket: &BucketRecord,
        key: &Key,
        level: Level,
    ) -> Result<KvRead, CatalogError> {
        let KvState { items, deletions, context, undecryptable, served, .. } =
            self.read(bucket, key, level).await?;
        let values = items.into_iter().map(|item| item.read).collect();
        let read = KvRead { values, deletions, context, served };
        undecryptable.map_or(Ok(read), |error| Err(error.into()))
    }

    /// Reads a key like [`Self::get`], but also returns types, expiry times and the entity tag. The
    /// result has the readable values and the context even if some values are undecryptable, so that
    /// a client can recover the key.
    ///
    /// # Errors
    /// Returns [`CatalogError::Unavailable`] if too few replicas respond, or if the key has expired
    /// and its tombstone cannot be written.
    pub async fn read(
        self,
        bucket: &BucketRecord,
        key: &Key,
        level: Level,
    ) -> Result<KvState, CatalogError> {
        let (record, circumstances) = self.read_record((bucket, key), level).await?;
        self.state_of((bucket, key), &record, circumstances)
    }

    /// Reads the record of a key, which is a tombstone if the key has expired at the returned time.
    pub(crate) async fn read_record(
        self,
        name: KeyInBucket<'_>,
        level: Level,
    ) -> Result<(KeyRecord, (UnixMillis, ServiceLevel)), CatalogError> {
        if name.0.settings.kv == KvMode::Strong {
            let (row, served, now) = self.read_register(name).await?;
            return Ok((row.map_or(KeyRecord::Missing, KeyRecord::Register), (now, served)));
        }
        let (row, served, now) = self.read_siblings(name, level).await?;
        Ok((row.map_or(KeyRecord::Missing, KeyRecord::Siblings), (now, served)))
    }

    /// Writes a value that supersedes the state described by `base`.
    ///
    /// # Errors
    /// - [`CatalogError::Refused`] if the key would have too many siblings. Nothing is changed, and
    ///   the key stays readable.
    /// - [`CatalogError::ConditionFailed`] if a register does not match `base`.
    /// - [`CatalogError::Unconditional`] if `base` is [`KvBase::Nothing`] in a bucket with
    ///   siblings.
    pub async fn put(
        self,
        bucket: &BucketRecord,
        key: &Key,
        (level, base): (Level, KvBase),
        value: Bytes,
    ) -> Result<KvWriteReceipt, CatalogError> {
        let write = KvWrite::new(KvChange::Put { value, content_type: None }, level);
        Ok(KvWriteReceipt::of(&self.write(bucket, key, KvWrite { base, ..write }).await?, 1))
    }

    /// Deletes the state described by `base`. For [`KvBase::Anything`], it deletes the values that
    /// a read at `level` finds. In a bucket with siblings, a concurrently written value survives.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::put`].
    pub async fn delete(
        self,
        bucket: &BucketRecord,
        key: &Key,
        (level, base): (Level, KvBase),
    ) -> Result<KvWriteReceipt, CatalogError> {
        let write = KvWrite { base, ..KvWrite::new(KvChange::Delete, level) };
        Ok(KvWriteReceipt::of(&self.write(bucket, key, write).await?, 0))
    }

    /// Acquires a permit for one request body. Hold it while writing the value, but not while
    /// waiting for the client to send it.
    ///
    /// # Errors
    /// Returns [`CatalogError::SlowDown`] if no permit is available.
    pub fn reserve_body(self) -> Result<Permit<()>, CatalogError> {
        self.catalog.body_limiter().try_acquire()
    }
}
