//! The storage format of a hint, which records the replica that a row is intended for and the time
//! of the first write.

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::hooks::RowWrite;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::TableId;
use quorate_base::causality::HybridTime;
use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::NodeId;
use quorate_store::{Batch, Family, Rows};

/// The value of a stored hint. The target replica and the row are in the key. The record itself is
/// stored in its own table as a non-owned row, so later writes to the row need no additional hint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HintRow {
    /// The replication factor of the row.
    #[serde(rename = "n")]
    pub(crate) n: u8,
    /// The start time of the first write that the hint covers.
    #[serde(rename = "s")]
    pub(crate) since: HybridTime,
    /// The size of the most recent record and its inline bytes, in bytes. Hints from earlier
    /// releases omit it.
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    pub(crate) bytes: Option<u32>,
}

impl Format for HintRow {
    const NAME: &'static str = "hint";
    const NUMBER: u16 = 1;
}

/// The key of a hint: the target replica and the row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HintKey {
    pub(crate) target: NodeId,
    /// The row's partition. Only its home is stored, so a parsed key must be [located](Self::locate).
    pub(crate) partition: Partition,
    pub(crate) row: RowKey,
}

impl HintKey {
    /// Encodes the key as replica, partition, table, length-prefixed routing key and sort key.
    pub(crate) fn key(&self) -> Bytes {
        let (routing, sort) = (&self.row.routing, &self.row.sort);
        let mut key = BytesMut::with_capacity(23 + routing.len() + sort.len());
        key.put_slice(self.target.as_bytes());
        key.put_u32(self.partition.home().as_u32());
        key.put_u8(self.row.table.number());
        key.put_u16(u16::try_from(routing.len()).unwrap_or(u16::MAX));
        key.put_slice(routing);
        key.put_slice(sort);
        key.freeze()
    }

    /// Returns the key with the row's partition under `layout`.
    pub(crate) fn locate(self, layout: &Layout) -> Self {
        Self { partition: self.row.partition_near(layout, self.partition), ..self }
    }

    /// Decodes a stored key. Returns `None` if it is not a valid hint key.
    pub(crate) fn parse(key: &[u8]) -> Option<Self> {
        let (target, rest) = key.split_first_chunk::<16>()?;
        let (partition, rest) = rest.split_first_chunk::<4>()?;
        let (&table, rest) = rest.split_first()?;
        let (length, rest) = rest.split_first_chunk::<2>()?;
        let (routing, sort) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        Some(Self {
            target: NodeId::from_bytes(*target),
            partition: Partition::home_from_be_bytes(*partition)?,
            row: RowKey {
                table: TableId::from_number(table)?,
                routing: Bytes::copy_from_slice(routing),
                sort: Bytes::copy_from_slice(sort),
            },
        })
    }
}

impl HintRow {
    /// Creates the hint for a write that started at `begun` and stored `bytes` bytes.
    pub(crate) fn of(write: &RowWrite<'_>, begun: HybridTime, bytes: usize) -> Self {
        let bytes = Some(u32::try_from(bytes).unwrap_or(u32::MAX));
        Self { n: write.n, since: begun, bytes }
    }

    /// Decodes a stored hint.
    pub(crate) fn decode(value: &[u8]) -> Result<Self, ReplicationError> {
        Ok(decode_format::<Self>(value)?)
    }

    /// Adds the hint to the batch of its write. An existing hint keeps its earlier start time. The
    /// caller must hold the row lock.
    pub(crate) fn put(
        mut self,
        batch: &mut Batch,
        target: NodeId,
        write: &RowWrite<'_>,
        rows: &Rows,
    ) -> Result<(), ReplicationError> {
        let hint_key = HintKey { target, partition: write.partition, row: write.row.clone() };
        let key = hint_key.key();
        // Include uncommitted batches, because the first write may not be durable yet.
        if let Some(existing) = rows.newest(Family::Hints, &key)? {
            self.since = self.since.min(Self::decode(&existing)?.since);
        }
        let value =
            encode_format(&self).map_err(|error| ReplicationError::Damaged(error.to_string()))?;
        batch.put(Family::Hints, key, value);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{HintKey, HintRow};
    use crate::tables::replica::hooks::{RowWrite, WritePurpose};
    use crate::tables::replica::row_key::RowKey;
    use crate::tables::replica::table::TableId;
    use bytes::Bytes;
    use futures_util::FutureExt;
    use proptest::prelude::*;
    use quorate_base::causality::HybridTime;
    use quorate_base::codec::{Format, encode_format};
    use quorate_base::env::TokioTasks;
    use quorate_base::ring::Partition;
    use quorate_base::types::NodeId;
    use quorate_store::{Batch, CommitLimits, Family, MetaOptions, RocksMeta, Rows};
    use serde::{Deserialize, Serialize};

    /// The hint format of the first release.
    #[derive(Serialize, Deserialize)]
    struct FirstHintRow {
        n: u8,
        s: HybridTime,
    }

    impl Format for FirstHintRow {
        const NAME: &'static str = "hint";
        const NUMBER: u16 = 1;
    }

    #[test]
    fn hint_without_a_size_can_be_decoded() {
        let stored = encode_format(&FirstHintRow { n: 3, s: HybridTime(5) }).unwrap();

        let expected = HintRow { n: 3, since: HybridTime(5), bytes: None };
        assert_eq!(HintRow::decode(&stored).unwrap(), expected);
    }

    /// Returns the batch that stores the hint `hint_key` for a write that started at `begun`.
    fn hint_batch(rows: &Rows, hint_key: &HintKey, begun: HybridTime) -> Batch {
        let (target, empty) = (hint_key.target, Bytes::new());
        let write = RowWrite {
            row: &hint_key.row,
            partition: hint_key.partition,
            n: 3,
            purpose: WritePurpose::Hinted { owner: target, begun },
            record: &empty,
            inline: &empty,
            epoch: None,
        };
        let mut batch = Batch::new();
        HintRow::of(&write, begun, 0).put(&mut batch, target, &write, rows).unwrap();
        batch
    }

    #[tokio::test]
    async fn hint_keeps_the_time_of_an_uncommitted_first_write() {
        let directory = tempfile::tempdir().unwrap();
        let meta = RocksMeta::open(directory.path(), MetaOptions::default()).unwrap();
        let tasks = Arc::new(TokioTasks::current());
        let rows = Rows::start(Arc::new(meta), tasks, CommitLimits::default());
        let routing = Bytes::from_static(&[7; 18]);
        let row = RowKey { table: TableId::Kv, routing, sort: Bytes::from_static(b"key") };
        let target = NodeId::from_bytes([2; 16]);
        let hint_key = HintKey { target, partition: Partition(3), row };

        // This write is queued, but it is not committed until the test yields.
        let first = rows.commit(hint_batch(&rows, &hint_key, HybridTime(5))).now_or_never();
        assert!(first.is_none(), "{first:?}");
        rows.commit(hint_batch(&rows, &hint_key, HybridTime(9))).await.unwrap();

        let hint = rows.get(Family::Hints, &hint_key.key()).unwrap().unwrap();
        assert_eq!(HintRow::decode(&hint).unwrap().since, HybridTime(5));
    }

    proptest! {
        #[test]
        fn hint_key_round_trips(
            target: [u8; 16], partition: u16, table in 0..4_usize, routing: Vec<u8>, sort: Vec<u8>,
        ) {
            let hint_key = HintKey {
                target: NodeId::from_bytes(target),
                partition: Partition(partition.into()),
                row: RowKey {
                    table: TableId::SHARDED[table],
                    routing: routing.into(),
                    sort: sort.into(),
                },
            };

            prop_assert_eq!(HintKey::parse(&hint_key.key()), Some(hint_key));
        }

        #[test]
        fn parsing_arbitrary_keys_does_not_panic(key: Vec<u8>) {
            let _ = HintKey::parse(&key);
        }
    }
}
