//! The stored keys of a partition. All partitions of a home share one key prefix, so a scan of a
//! partition must visit only the partition's own intervals within that prefix.

use bytes::Bytes;

use quorate_base::ring::{Layout, Partition, PartitionBounds, ScanRange};
use quorate_base::types::SortSmall;
use quorate_store::{Family, KeyRange, MetaStore, StoreError, Visit, next_prefix};

use super::table::TableId;

/// The first bytes of the sort keys in [`TableId::Uploads`], which mark uploads and parts.
const UPLOAD_KINDS: [&[u8]; 2] = [&[0], &[1]];

/// Returns the possible bytes that precede the object key in the sort keys of `table`.
fn sort_prefixes(table: TableId) -> &'static [&'static [u8]] {
    if table == TableId::Uploads { &UPLOAD_KINDS } else { &[&[]] }
}

/// Divides a sort key of an index table into the bytes before the object key and the rest. The rest
/// compares with a range boundary exactly as the object key does.
pub(super) fn split_sort_key(table: TableId, sort: &[u8]) -> (&[u8], &[u8]) {
    sort.split_at(usize::from(table == TableId::Uploads).min(sort.len()))
}

/// Returns the first sort key after `from` that belongs to another partition, or `None` if the
/// partition of `from` stores the rest of the shard.
pub(in crate::tables) fn end_of_scan_range(
    layout: &Layout,
    table: TableId,
    routing: &Bytes,
    from: &[u8],
) -> Option<Bytes> {
    if !table.is_index() || layout.splits().shard(routing)?.ranges.len() == 1 {
        return None;
    }
    let (kind, key) = split_sort_key(table, from);
    // An empty sort key of an upload precedes the first kind.
    let kind = if kind.is_empty() { sort_prefixes(table)[0] } else { kind };
    match layout.scan_range_of_key(routing, key).end {
        Some(end) => Some([kind, &end].concat().into()),
        None => sort_prefixes(table).iter().find(|next| **next > kind).map(|it| Bytes::from(*it)),
    }
}

/// Returns the intervals of sort keys that a scan range covers in an index table, in order. Each
/// has its first key and the first key after it.
pub(in crate::tables) fn sort_intervals(
    scan_range: &ScanRange,
    table: TableId,
) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + '_ {
    sort_prefixes(table).iter().map(|kind| {
        let end = scan_range.end.as_ref().map(|end| [*kind, &end[..]].concat());
        let end = end.or_else(|| next_prefix(kind));
        ([*kind, &scan_range.start[..]].concat().into(), end.map(Bytes::from))
    })
}

/// The sorted, disjoint intervals of keys that a partition stores in one table. The keys consist of
/// the routing key and the sort key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyIntervals {
    home: Partition,
    intervals: Vec<KeyRange>,
}

impl KeyIntervals {
    /// Returns the intervals of a partition. They are empty if `layout` has no such partition.
    #[must_use]
    pub fn of(layout: &Layout, partition: Partition, table: TableId) -> Self {
        let bounds = match table.is_index() {
            true => layout.index_bounds(partition),
            false => layout.bounds(partition).filter(|_| !partition.is_range()),
        };
        let intervals = match bounds {
            Some(PartitionBounds::Range(scan_range)) => {
                return Self::of_scan_range(&scan_range, table);
            }
            Some(PartitionBounds::Ring { mut start, end, split_shards }) => {
                let mut intervals = Vec::new();
                for routing in split_shards.iter().filter(|_| table.is_index()) {
                    intervals.push(KeyRange { start, end: Some(routing.to_vec()) });
                    let Some(after) = next_prefix(routing) else {
                        return Self { home: partition.home(), intervals };
                    };
                    start = after;
                }
                intervals.push(KeyRange { start, end });
                intervals
            }
            None => Vec::new(),
        };
        Self { home: partition.home(), intervals }
    }

    /// Returns the intervals of a scan range of an index shard.
    #[must_use]
    pub fn of_scan_range(scan_range: &ScanRange, table: TableId) -> Self {
        let interval = |kind: &&[u8]| {
            let base = [&scan_range.routing[..], kind].concat();
            let end = scan_range.end.as_ref().map(|end| [&base[..], end].concat());
            let end = end.or_else(|| next_prefix(&base));
            KeyRange { start: [&base[..], &scan_range.start].concat(), end }
        };
        let kinds = sort_prefixes(table).iter().filter(|_| table.is_index());
        Self { home: scan_range.partition.home(), intervals: kinds.map(interval).collect() }
    }

    /// Returns the stored keys of the table's rows, starting at the key `from`.
    #[must_use]
    pub fn stored_ranges(&self, from: &[u8]) -> Vec<KeyRange> {
        self.under(&self.home.to_be_bytes(), from)
    }

    /// Returns the home of the partition.
    pub(in crate::tables) const fn home(&self) -> Partition {
        self.home
    }

    /// Returns whether the partition stores `key`.
    pub(in crate::tables) fn contains(&self, key: &[u8]) -> bool {
        self.first_from(key) == Some(key)
    }

    /// Returns `key` if it is in an interval, and otherwise the start of the next interval.
    pub(super) fn first_from<'a>(&'a self, key: &'a [u8]) -> Option<&'a [u8]> {
        let is_before = |interval: &KeyRange| interval.end.as_deref().is_some_and(|end| end <= key);
        let interval = self.intervals.get(self.intervals.partition_point(is_before))?;
        Some(key.max(interval.start.as_slice()))
    }

    /// Visits the partition's keys under `prefix`, starting at the key `from`. The keys that
    /// `visit` receives and seeks omit the prefix. Intervals without rows cost no seek.
    pub(in crate::tables) fn scan_under(
        &self,
        meta: &dyn MetaStore,
        (family, prefix): (Family, &[u8]),
        from: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
    ) -> Result<(), StoreError> {
        let ranges = self.under(prefix, from);
        let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else { return Ok(()) };
        let span = KeyRange { start: first.start.clone(), end: last.end.clone() };
        meta.scan(family, &span, &mut |key, value| {
            let key = key.get(prefix.len()..).unwrap_or_default();
            let next = match self.first_from(key) {
                Some(first) if first == key => visit(key, value),
                Some(first) => Visit::Seek(first.to_vec()),
                None => Visit::Stop,
            };
            match next {
                Visit::Seek(key) => Visit::Seek([prefix, &key].concat()),
                next => next,
            }
        })
    }

    /// Returns the intervals from the key `from` on, with `prefix` before each key. Empty intervals
    /// are omitted.
    pub(super) fn under(&self, prefix: &[u8], from: &[u8]) -> Vec<KeyRange> {
        let prefixed = |interval: &KeyRange| {
            let start = from.max(&interval.start);
            let end = match &interval.end {
                Some(end) if &end[..] <= start => return None,
                Some(end) => Some([prefix, end].concat()),
                None => next_prefix(prefix),
            };
            Some(KeyRange { start: [prefix, start].concat(), end })
        };
        self.intervals.iter().filter_map(prefixed).collect()
    }
}

/// Scans sorted ranges one after the other, until `visit` returns [`Visit::Stop`].
///
/// # Errors
/// Returns an error if the rows cannot be read.
pub fn scan_ranges(
    meta: &dyn MetaStore,
    family: Family,
    ranges: &[KeyRange],
    visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
) -> Result<(), StoreError> {
    for range in ranges {
        let mut is_stopped = false;
        meta.scan(family, range, &mut |key, value| {
            let next = visit(key, value);
            is_stopped = next == Visit::Stop;
            next
        })?;
        if is_stopped {
            break;
        }
    }
    Ok(())
}

/// Returns the keys of a partition's acceptor state in [`Family::Votes`], starting at the stored
/// key `from`.
pub(super) fn vote_ranges(layout: &Layout, partition: Partition, from: &[u8]) -> Vec<KeyRange> {
    let mut tables: Vec<TableId> =
        TableId::SHARDED.into_iter().filter(|table| table.has_rounds()).collect();
    tables.sort_small_by_key(|table| table.number());
    let ranges = tables.into_iter().flat_map(|table| {
        let prefix = [&partition.home().to_be_bytes()[..], &[table.number()]].concat();
        KeyIntervals::of(layout, partition, table).under(&prefix, b"")
    });
    let remaining = ranges.filter(|range| range.end.as_ref().is_none_or(|end| from < &end[..]));
    remaining
        .map(|KeyRange { start, end }| KeyRange { start: start.max(from.to_vec()), end })
        .collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::collection::vec;
    use proptest::prelude::{ProptestConfig, Strategy, proptest};
    use proptest::sample::select;

    use super::KeyIntervals;
    use crate::tables::replica::row_key::RowKey;
    use crate::tables::replica::table::TableId;
    use quorate_base::reconfiguration::SplitBuilder;
    use quorate_base::ring::{Capacity, Layout, Member, Partition, PartitionCount, SharedPool};
    use quorate_base::types::{ClusterId, NodeId, Zone};

    /// Generates the routing keys of few shards, including the first and the last possible one.
    fn routing_keys() -> impl Strategy<Value = Bytes> {
        select(&[0_u16, 0x3f3f, 0x4040, 0x8080, 0xff00, 0xff01, 0xff02, 0xff03, 0xffff][..])
            .prop_map(|bits| bits.to_be_bytes().repeat(9).into())
    }

    /// Generates short keys, so that keys and boundaries are often equal or share a prefix.
    fn object_keys() -> impl Strategy<Value = Bytes> {
        vec(select(&[1_u8, b'a', 0xff][..]), 1..4).prop_map(Bytes::from)
    }

    /// Returns a layout after the changes. `None` doubles the ring, and `Some` splits a shard.
    /// The first pools get their shared ranges instead of the changes with the indexes `shared_at`.
    fn layout_after(changes: Vec<Option<(Bytes, Bytes)>>, shared_at: &[usize]) -> Layout {
        let node = NodeId::from_bytes([1; 16]);
        let member = Member { node, zone: Zone::new("a"), capacity: Capacity(1), tags: Vec::new() };
        let partitions = PartitionCount::new(2).unwrap();
        let first = Layout::first(ClusterId::from_bytes([7; 16]), partitions, vec![member]);
        changes.into_iter().enumerate().fold(first.unwrap(), |layout, (index, change)| {
            let mut builder = SplitBuilder::new(&layout, 1).unwrap();
            let pools = SharedPool::all().zip(shared_at).filter(|(_, at)| **at == index);
            let shared = pools.flat_map(|(pool, _)| {
                layout.unshared_partitions(pool).map(move |ring| (ring, pool))
            });
            let shared: Vec<(Partition, SharedPool)> = shared.collect();
            let next = match change {
                _ if !shared.is_empty() => {
                    shared
                        .into_iter()
                        .for_each(|(ring, pool)| builder.share(ring, pool, 5).unwrap());
                    builder.finish()
                }
                None => Some(builder.double_ring().unwrap()),
                Some((routing, boundary)) => {
                    builder.split(&routing, 1, &[boundary]).unwrap();
                    builder.finish()
                }
            };
            next.map(|next| layout.succeeded(next).unwrap()).unwrap_or(layout)
        })
    }

    fn partitions_that_scan(layout: &Layout, row: &RowKey) -> Vec<Partition> {
        let stored = row.stored(row.partition(layout)).to_vec();
        let scans = |partition: &Partition| {
            let ranges = KeyIntervals::of(layout, *partition, row.table).stored_ranges(b"");
            ranges.iter().any(|it| it.start <= stored && it.end.iter().all(|end| stored < *end))
        };
        layout.all_partitions().filter(scans).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn every_row_is_scanned_by_its_own_partition_and_by_no_other(
            changes in vec(proptest::option::weighted(0.8, (routing_keys(), object_keys())), 0..10),
            rows in vec((routing_keys(), object_keys()), 16),
            shared_at in vec(0..10_usize, 3),
        ) {
            let layout = layout_after(changes, &shared_at);
            for (routing, key) in rows {
                let sort_keys = [
                    (TableId::Objects, key.to_vec()),
                    (TableId::Versions, [&key[..], &[0, 0, 0xff]].concat()),
                    (TableId::Uploads, [&[0], &key[..], &[0, 0, 0xff]].concat()),
                    (TableId::Uploads, [&[1], &key[..], &[0, 0, 0xff]].concat()),
                    (TableId::Extents, vec![0xff; 16]),
                ];
                for (table, sort) in sort_keys {
                    let row = RowKey { table, routing: routing.clone(), sort: sort.into() };
                    let partition = row.partition(&layout);
                    assert_eq!(partitions_that_scan(&layout, &row), [partition], "{row:?}");
                    if table.is_index() {
                        assert_eq!(partition, layout.partition_of_key(&routing, &key), "{row:?}");
                    }
                }
            }
        }
    }
}
