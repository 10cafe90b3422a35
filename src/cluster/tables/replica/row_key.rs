//! Row keys: how a row is routed to a partition, and the key under which it is stored.

use bytes::Bytes;

use quorate_base::ring::{Layout, Partition};

use super::key_intervals::split_sort_key;
use super::table::TableId;

/// The key of a replicated row, which determines its partition and its position in that partition.
///
/// The stored form is home (big-endian) | routing key | sort key, where the home is the row's
/// partition on the initial ring. A split therefore does not change any stored key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowKey {
    /// The table.
    pub table: TableId,
    /// The routing key, which is hashed to find the partition.
    pub routing: Bytes,
    /// The sort key, which orders rows with the same routing key.
    pub sort: Bytes,
}

impl RowKey {
    /// Returns the partition of this row under `layout`.
    #[must_use]
    pub fn partition(&self, layout: &Layout) -> Partition {
        partition_in(layout, self.table, &self.routing, &self.sort)
    }

    /// Returns the partition of this row under `layout`, given any partition with the same home.
    #[must_use]
    pub fn partition_near(&self, layout: &Layout, near: Partition) -> Partition {
        if self.table.is_full_copy() {
            return Partition(0);
        }
        range_in(layout, self.table, &self.routing, &self.sort)
            .unwrap_or_else(|| layout.ring_partition_in(near.home(), &self.routing))
    }

    /// Parses a stored key without its partition prefix. Returns `None` if the key is too short.
    #[must_use]
    pub fn parse(table: TableId, key: &Bytes) -> Option<Self> {
        let length = table.routing_length(key.len())?;
        let (routing, sort) = (key.get(..length)?.len(), key.slice(length..));
        Some(Self { table, routing: key.slice(..routing), sort })
    }

    /// Returns the stored key of this row.
    #[must_use]
    pub fn stored(&self, partition: Partition) -> Bytes {
        stored_key(partition, &self.routing, &self.sort)
    }
}

/// Returns the partition of the row with this key.
#[must_use]
pub(crate) fn partition_in(
    layout: &Layout,
    table: TableId,
    routing: &[u8],
    sort: &[u8],
) -> Partition {
    if table.is_full_copy() {
        return Partition(0);
    }
    range_in(layout, table, routing, sort).unwrap_or_else(|| layout.partition_of(routing))
}

/// Returns the range of the row with this key, or `None` if the row is in a ring partition.
fn range_in(layout: &Layout, table: TableId, routing: &[u8], sort: &[u8]) -> Option<Partition> {
    let (_, key) = split_sort_key(table, sort);
    table.is_index().then(|| layout.range_of_key(routing, key))?
}

/// Builds the stored key of a row.
#[must_use]
pub(crate) fn stored_key(partition: Partition, routing: &[u8], sort: &[u8]) -> Bytes {
    let mut key = Vec::with_capacity(4 + routing.len() + sort.len());
    key.extend_from_slice(&partition.home().to_be_bytes());
    key.extend_from_slice(routing);
    key.extend_from_slice(sort);
    key.into()
}
