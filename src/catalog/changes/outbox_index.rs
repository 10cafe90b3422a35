//! The outbox index, which lists the local rows that have pending changes, by subscription and age.
//!
//! The write hook derives the index from each row, in the row's own batch. Repair, rebuilds and
//! membership changes therefore move the index together with the rows. The index only schedules
//! deliveries: it may list a change that was never decided.

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use quorate_base::codec::{decode_format, decode_message};
use quorate_base::env::UnixMillis;
use quorate_base::types::{BucketId, SortedMap};
use quorate_cluster::tables::{RowKey, TableId};
use quorate_macros::boxed;
use quorate_registry::bucket_of;
use quorate_registry::settings::SubscriptionId;
use quorate_store::{Batch, Family, KeyRange, Rows, StoreError, Visit};

use super::delivery_marks::outbox_of_siblings;
use crate::rows::{OUTBOX_FORMAT, ObjectRow, Outbox, VersionRow};

/// The key prefix of the index in [`Family::Local`].
const PREFIX: &[u8] = b"outbox/";

/// One subscription of one bucket. The dispatcher serves each lane independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LaneId {
    /// The bucket.
    pub bucket: BucketId,
    /// The subscription.
    pub subscription: SubscriptionId,
}

impl LaneId {
    /// Returns the range of the lane's index entries.
    pub fn range(self) -> KeyRange {
        KeyRange::prefix(
            [PREFIX, self.bucket.as_bytes(), &self.subscription.0.to_be_bytes()].concat(),
        )
    }
}

/// Returns the range of the whole index.
pub fn whole_index() -> KeyRange {
    KeyRange::prefix(PREFIX)
}

/// An entry of the index: one row with pending changes for one lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    /// The lane that has pending changes in the row.
    pub lane: LaneId,
    /// The time of the row's oldest pending change.
    pub oldest: UnixMillis,
    /// The row.
    pub row: RowKey,
    /// The number of pending changes in the row itself.
    pub count: u8,
}

impl IndexEntry {
    /// Encodes the key: the prefix, the lane, the time, the table and the row key.
    pub fn key(&self) -> Bytes {
        let mut key = BytesMut::from(&self.lane.range().start[..]);
        key.put_u64(self.oldest.0);
        key.put_u8(self.row.table.number());
        key.put_slice(&self.row.routing);
        key.put_slice(&self.row.sort);
        key.freeze()
    }

    fn parse(key: &[u8], value: &[u8]) -> Option<Self> {
        let (bucket, rest) = key.strip_prefix(PREFIX)?.split_first_chunk::<16>()?;
        let (subscription, rest) = rest.split_first_chunk::<8>()?;
        let (oldest, rest) = rest.split_first_chunk::<8>()?;
        let (table, rest) = rest.split_first()?;
        let subscription = SubscriptionId(u64::from_be_bytes(*subscription));
        Some(Self {
            lane: LaneId { bucket: BucketId::from_bytes(*bucket), subscription },
            oldest: UnixMillis(u64::from_be_bytes(*oldest)),
            row: RowKey::parse(TableId::from_number(*table)?, &Bytes::copy_from_slice(rest))?,
            count: *value.first()?,
        })
    }
}

/// The only field of a register that the index needs.
#[derive(Deserialize)]
struct RegisterOutbox {
    #[serde(rename = "o", default)]
    outbox: Option<Box<Outbox>>,
}

/// Returns the outbox of an encoded record. Records of other formats are not decoded, so rows
/// without an outbox cost nothing here.
pub fn outbox_in(table: TableId, record: &[u8]) -> Option<Box<Outbox>> {
    if u16::from_le_bytes(*record.first_chunk()?) < OUTBOX_FORMAT {
        return None;
    }
    match table {
        TableId::Objects => decode_format::<ObjectRow>(record).ok()?.outbox,
        TableId::Versions => decode_format::<VersionRow>(record).ok()?.outbox,
        TableId::Registers => decode_message::<RegisterOutbox>(record.get(2..)?).ok()?.outbox,
        TableId::Kv => outbox_of_siblings(record.get(2..)?),
        _ => None,
    }
}

/// Returns the index entries of a row with this outbox.
pub fn entries_of(row: &RowKey, outbox: Option<&Outbox>) -> Vec<IndexEntry> {
    let (Some(outbox), Some(bucket)) = (outbox, bucket_of(&row.routing)) else { return Vec::new() };
    let mut by_subscription = SortedMap::new();
    for entry in &outbox.entries {
        for &subscription in &entry.pending {
            let indexed = by_subscription.entry(subscription).or_insert_with(|| IndexEntry {
                lane: LaneId { bucket, subscription },
                oldest: entry.time,
                row: row.clone(),
                count: 0,
            });
            indexed.count = indexed.count.saturating_add(entry.summary.is_some().into());
        }
    }
    by_subscription.into_values().collect()
}

/// Adds the writes to `batch` that replace the index entries `before` with `after`.
pub(crate) fn replace_entries(before: &[IndexEntry], after: &[IndexEntry], batch: &mut Batch) {
    let after: SortedMap<Bytes, u8> =
        after.iter().map(|entry| (entry.key(), entry.count)).collect();
    for key in before.iter().map(IndexEntry::key).filter(|key| !after.contains_key(key)) {
        batch.delete(Family::Local, key);
    }
    for (key, count) in after {
        batch.put(Family::Local, key, vec![count]);
    }
}

/// Reads up to `max` entries of `range`. Also returns the rest of the range, if there is any.
#[boxed]
pub async fn read_page(
    rows: &Rows,
    range: KeyRange,
    max: usize,
) -> Result<(Vec<IndexEntry>, Option<KeyRange>), StoreError> {
    rows.scan_with(move |meta| {
        let (mut entries, mut next) = (Vec::new(), None);
        meta.scan(Family::Local, &range, &mut |key, value| {
            if entries.len() >= max {
                next = Some(key.to_vec());
                return Visit::Stop;
            }
            entries.extend(IndexEntry::parse(key, value));
            Visit::Next
        })?;
        Ok((entries, next.map(|start| KeyRange { start, end: range.end })))
    })
    .await
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::{BucketId, IndexEntry, LaneId, RowKey, SubscriptionId, TableId, UnixMillis};

    proptest! {
        #[test]
        fn key_round_trips(id in any::<u64>(), time in any::<u64>(), sort in any::<Vec<u8>>()) {
            let bucket = BucketId::from_bytes([7; 16]);
            let entry = IndexEntry {
                lane: LaneId { bucket, subscription: SubscriptionId(id) },
                oldest: UnixMillis(time),
                row: RowKey { table: TableId::Versions, routing: vec![7; 18].into(), sort: sort.into() },
                count: 3,
            };
            prop_assert_eq!(IndexEntry::parse(&entry.key(), &[3]), Some(entry));
        }
    }
}
