//! The record of a key in either kind of bucket, and the properties that need no decryption.

use super::kv_row::KvRow;
use super::register_row::RegisterRow;
use super::value::{KvType, KvValue};
use quorate_base::causality::{CausalContext, Dot, Stamp};
use quorate_base::codec::{FormatError, decode_format, murmur128};
use quorate_base::env::UnixMillis;
use quorate_cluster::tables::TableId;

/// An entity tag, which identifies the writes that make up a key's current state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KvTag(pub u128);

/// The properties of an existing key that need no decryption.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvSummary {
    /// The number of items.
    pub items: usize,
    /// The total size of the items, in bytes.
    pub bytes: u64,
    /// The timestamp of the latest write.
    pub stamp: Stamp,
    /// The entity tag.
    pub tag: KvTag,
    /// The type, or [`KvType::Bytes`] if the key has items of several types.
    pub kind: KvType,
    /// The time at which the last item expires.
    pub expires: Option<UnixMillis>,
    /// The time at which the first item expires, which changes the tag.
    pub next_expiry: Option<UnixMillis>,
}

/// A stored value that has not expired.
#[derive(Clone, Copy)]
pub struct LiveValue<'a> {
    /// The write that stored the value.
    pub dot: Dot,
    /// The timestamp of that write.
    pub stamp: Stamp,
    /// The value.
    pub value: &'a KvValue,
    /// The expiry time, which all siblings of a counter or a set share.
    pub expires: Option<UnixMillis>,
}

/// The record of a key in either kind of bucket.
#[derive(Clone, Debug)]
pub enum KeyRecord {
    /// The key has no row.
    Missing,
    /// A key with siblings.
    Siblings(KvRow),
    /// A register.
    Register(RegisterRow),
}

/// Returns the size of the values in a row, or `None` if it has none. An expired value counts until
/// it is removed.
pub(crate) fn stored_size(table: TableId, row: &[u8]) -> Result<Option<u64>, FormatError> {
    Ok(KeyRecord::decode(table, row)?.summary(UnixMillis(0)).map(|summary| summary.bytes))
}

impl KeyRecord {
    /// Decodes a record of `table`.
    pub fn decode(table: TableId, record: &[u8]) -> Result<Self, FormatError> {
        match table {
            TableId::Registers => decode_format(record).map(Self::Register),
            _ => decode_format(record).map(Self::Siblings),
        }
    }

    /// Returns the values that have not expired at `now`.
    pub fn live(&self, now: UnixMillis) -> Vec<LiveValue<'_>> {
        match self {
            Self::Missing => Vec::new(),
            Self::Siblings(row) => row.live(now).collect(),
            Self::Register(row) => row.live(now).into_iter().collect(),
        }
    }

    /// Returns the earliest expiry time of any stored value.
    pub(super) fn next_expiry(&self) -> Option<UnixMillis> {
        self.live(UnixMillis(0)).iter().filter_map(|live| live.expires).min()
    }

    /// Returns the summary of the key, or `None` if it does not exist at `now`.
    pub fn summary(&self, now: UnixMillis) -> Option<KvSummary> {
        let live = self.live(now);
        let (mut distinct, mut bytes): (Vec<&KvValue>, u64) = (Vec::new(), 0);
        for LiveValue { value, .. } in &live {
            let is_typed = value.kind() != KvType::Bytes;
            let is_new = !distinct.iter().any(|known| {
                known.is_identical(value) || (is_typed && known.kind() == value.kind())
            });
            distinct.extend(is_new.then_some(*value));
            bytes += if is_new || is_typed { u64::from(value.plaintext_length()) } else { 0 };
        }
        let expiries = || live.iter().map(|live| live.expires);
        Some(KvSummary {
            items: distinct.len(),
            bytes,
            stamp: live.iter().map(|live| live.stamp).max()?,
            tag: tag_of(&live)?,
            kind: if let [only] = distinct[..] { only.kind() } else { KvType::Bytes },
            expires: expiries().reduce(later)?,
            next_expiry: expiries().flatten().min(),
        })
    }

    /// Returns the causal context of the key.
    pub fn context(&self) -> Option<CausalContext> {
        match self {
            Self::Missing => None,
            Self::Siblings(row) => Some(row.context()),
            Self::Register(row) => row.context(),
        }
    }

    /// Returns the number of siblings that are tombstones.
    pub fn deletions(&self) -> usize {
        match self {
            Self::Siblings(row) => row.siblings.iter().filter(|it| it.value.is_none()).count(),
            Self::Missing | Self::Register(_) => 0,
        }
    }
}

/// Returns the later of two expiry times, where `None` means never.
pub fn later(one: Option<UnixMillis>, other: Option<UnixMillis>) -> Option<UnixMillis> {
    Some(one?.max(other?))
}

/// Returns the entity tag of a key with these values, or `None` if it has none.
pub fn tag_of(live: &[LiveValue<'_>]) -> Option<KvTag> {
    let mut input = Vec::with_capacity(live.len() * 44);
    for LiveValue { dot, stamp, .. } in live {
        input.extend_from_slice(dot.actor.node.as_bytes());
        input.extend_from_slice(&dot.actor.boot.to_le_bytes());
        for number in [dot.actor.stint, dot.counter, stamp.time.0] {
            input.extend_from_slice(&number.to_le_bytes());
        }
    }
    (!live.is_empty()).then(|| KvTag(murmur128(&input)))
}
