//! The state of a key as clients see it. Expired values are omitted, identical values are merged,
//! and the siblings of a counter or a set are combined into one item.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::handle::KvStore;
use quorate_base::causality::CausalContext;
use quorate_base::codec::Crc32c;
use quorate_base::env::UnixMillis;
use quorate_base::types::{BucketId, Key};
use quorate_catalog::keys::cluster_key;
use quorate_catalog::stored::{KeyRecord, LiveValue, later, tag_of};
use quorate_catalog::{CatalogError, EncryptionError, KvTag, KvType};
use quorate_cluster::tables::{Outcome, ServiceLevel};
use quorate_registry::{BucketRecord, KeyName};

use super::data_types::{decode_amount, decode_members, encode_members, member_of};
use super::encryption::{KeyLookup, decrypt};
use super::kv::KvValueRead;

/// The value of a counter or a set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvData {
    /// The sum of all increments. It saturates if concurrent increments exceed the range.
    Counter(i64),
    /// The members.
    Set(BTreeSet<String>),
}

impl KvData {
    /// Returns the type of the value.
    #[must_use]
    pub const fn kind(&self) -> KvType {
        match self {
            Self::Counter(_) => KvType::Counter,
            Self::Set(_) => KvType::Set,
        }
    }
}

/// One opaque value, counter or set under a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvItem {
    /// The bytes and the latest write. The bytes of a counter or a set are its value as JSON.
    pub read: KvValueRead,
    /// The value, if the item is a counter or a set.
    pub data: Option<KvData>,
    /// The content type that the writer specified.
    pub content_type: Option<String>,
    /// The time at which the item expires.
    pub expires: Option<UnixMillis>,
}

impl KvItem {
    /// Returns an opaque value without a content type or an expiry time.
    #[must_use]
    pub const fn opaque(read: KvValueRead) -> Self {
        Self { read, data: None, content_type: None, expires: None }
    }
}

/// The state of a key after a read or a write.
#[derive(Clone, Debug)]
pub struct KvState {
    /// The readable items. The list is empty if the key does not exist.
    pub items: Vec<KvItem>,
    /// The number of siblings that are tombstones.
    pub deletions: usize,
    /// The causal context, or `None` if the key has neither a value nor a tombstone with a context.
    /// It also covers undecryptable values.
    pub context: Option<CausalContext>,
    /// The entity tag, or `None` if the key does not exist.
    pub tag: Option<KvTag>,
    /// The reason why at least one value is missing from `items`.
    pub undecryptable: Option<EncryptionError>,
    /// The consistency level that the operation achieved.
    pub served: ServiceLevel,
}

impl KvState {
    /// Returns the counter or set of this type, if the key has one.
    #[must_use]
    pub fn data(&self, kind: KvType) -> Option<&KvData> {
        self.items.iter().filter_map(|item| item.data.as_ref()).find(|data| data.kind() == kind)
    }
}

/// A value with its checksum and plaintext.
type Decrypted<'a> = (LiveValue<'a>, Crc32c, Bytes);

impl KvStore<'_> {
    /// Returns the state of a key after a write. The write's own value is included even if its TTL
    /// has already passed, because the response must not reveal an expiry without a tombstone.
    pub(crate) fn written_state(
        &self,
        name: (&BucketRecord, &Key),
        record: &KeyRecord,
        served: ServiceLevel,
    ) -> Result<KvState, CatalogError> {
        let latest = record.live(UnixMillis(0)).into_iter().max_by_key(|live| live.stamp);
        let before_expiry = latest.and_then(|it| it.expires).map(|it| it.0.saturating_sub(1));
        let now = UnixMillis(self.expiry_time().0.min(before_expiry.unwrap_or(u64::MAX)));
        self.state_of(name, record, (now, served)).map_err(|error| CatalogError::Unavailable {
            outcome: Outcome::Unknown,
            reason: format!("the write succeeded, but its result cannot be read: {error}"),
        })
    }

    /// Returns the state of a key at `now`.
    ///
    /// # Errors
    /// Returns an error if decryption fails transiently, or if a counter or a set is malformed.
    pub(crate) fn state_of(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        record: &KeyRecord,
        (now, served): (UnixMillis, ServiceLevel),
    ) -> Result<KvState, CatalogError> {
        let keys = |name: &KeyName, generation| cluster_key(self.registry, name, generation);
        decrypted_state(record, (bucket.id, key), (now, served), &keys)
    }
}

/// Returns the state of the key `name` at `now`, with the values that `keys` can decrypt.
pub fn decrypted_state(
    record: &KeyRecord,
    name: (BucketId, &Key),
    (now, served): (UnixMillis, ServiceLevel),
    keys: KeyLookup<'_>,
) -> Result<KvState, CatalogError> {
    let live = record.live(now);
    let (mut items, mut undecryptable) = (Vec::new(), None);
    let (mut counter, mut set) = (Vec::new(), Vec::new());
    for &one in &live {
        match (decrypt(name, one.value, keys), one.value.kind()) {
            (Ok((crc, bytes)), KvType::Bytes) => add_opaque(&mut items, (one, crc, bytes)),
            (Ok((crc, bytes)), KvType::Counter) => counter.push((one, crc, bytes)),
            (Ok((crc, bytes)), KvType::Set) => set.push((one, crc, bytes)),
            (Err(CatalogError::Encryption(error)), _) if !error.is_transient() => {
                undecryptable = Some(error);
            }
            (Err(error), _) => return Err(error),
        }
    }
    // A partial sum or set would look like a valid value.
    if undecryptable.is_none() {
        items.extend(combine(record, &counter)?);
        items.extend(combine(record, &set)?);
    }
    let (deletions, context, tag) = (record.deletions(), record.context(), tag_of(&live));
    Ok(KvState { items, deletions, context, tag, undecryptable, served })
}

/// Adds an opaque value to `items`, or merges it with an identical one.
fn add_opaque(items: &mut Vec<KvItem>, (live, crc, value): Decrypted<'_>) {
    let read = KvValueRead { dot: live.dot, stamp: live.stamp, crc, value };
    let content_type = live.value.content_type();
    let is_identical = |item: &&mut KvItem| {
        item.read.value == read.value && item.content_type.as_deref() == content_type
    };
    if let Some(item) = items.iter_mut().find(is_identical) {
        item.expires = later(item.expires, live.expires);
        if read.stamp > item.read.stamp {
            item.read = read;
        }
        return;
    }
    let content_type = content_type.map(str::to_owned);
    items.push(KvItem { read, data: None, content_type, expires: live.expires });
}

/// Combines the values of one counter or one set into an item.
fn combine(record: &KeyRecord, parts: &[Decrypted<'_>]) -> Result<Option<KvItem>, CatalogError> {
    let newest = parts.iter().max_by_key(|(live, ..)| (live.stamp, live.dot));
    let Some((live, _, bytes)) = newest else { return Ok(None) };
    let mut plaintexts = parts.iter().map(|(.., bytes)| bytes);
    let (value, data) = if live.value.kind() == KvType::Counter {
        let add = |sum: i128, part: &Bytes| decode_amount(part).map(|it| sum.saturating_add(it));
        let sum = plaintexts.try_fold(0, add)?;
        let sum = i64::try_from(sum).unwrap_or(if sum < 0 { i64::MIN } else { i64::MAX });
        (sum.to_string().into(), KvData::Counter(sum))
    } else {
        let members = match record {
            KeyRecord::Register(_) => decode_members(bytes)?,
            _ => plaintexts.filter_map(|it| member_of(it)).map(str::to_owned).collect(),
        };
        (encode_members(&members)?, KvData::Set(members))
    };
    let read = KvValueRead { dot: live.dot, stamp: live.stamp, crc: Crc32c::of(&value), value };
    let content_type = Some("application/json".to_owned());
    Ok(Some(KvItem { read, data: Some(data), content_type, expires: live.expires }))
}
