//! Counting of the stored hints for each target replica. All functions block.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::tables::replica::table::TableId;
use quorate_base::types::NodeId;
use quorate_store::{Family, KeyRange, MetaStore, StoreError, Visit, next_prefix};

use crate::tables::replica::hint::{HintKey, HintRow};
use crate::tables::replica::hint_ledger::HintStats;

/// Counts the hints for `target`, or for all replicas if it is `None`. `corrupt` holds the keys of
/// hints whose rows are corrupt. Sizes are taken from the hints, because reading the rows could
/// mean reading a gibibyte.
pub(super) fn count(
    meta: &dyn MetaStore,
    target: Option<NodeId>,
    corrupt: &BTreeSet<Bytes>,
) -> Result<BTreeMap<NodeId, HintStats>, StoreError> {
    let mut counted: BTreeMap<NodeId, HintStats> = BTreeMap::new();
    let mut unsized_hints = Vec::new();
    let range = KeyRange::prefix(target.map_or(Vec::new(), |target| target.as_bytes().to_vec()));
    meta.scan(Family::Hints, &range, &mut |key, value| {
        let Some(hint_key) = HintKey::parse(key) else { return Visit::Next };
        let hint = HintRow::decode(value).ok();
        let size = hint.and_then(|hint| hint.bytes);
        // A hint that cannot be decoded counts as corrupt, like a hint whose row is corrupt.
        let intact = hint.filter(|_| !corrupt.contains(key));
        let stats = HintStats {
            rows: 1,
            bytes: key.len() as u64 + u64::from(size.unwrap_or(0)),
            oldest: intact.map(|hint| hint.since),
            damaged: u64::from(intact.is_none()),
        };
        counted.entry(hint_key.target).or_default().add(&stats);
        if size.is_none() {
            unsized_hints.push(hint_key);
        }
        Visit::Next
    })?;
    for hint_key in unsized_hints {
        counted.entry(hint_key.target).or_default().bytes += read_row_size(meta, &hint_key);
    }
    Ok(counted)
}

/// Reads the size of a hinted row. This is needed for hints from earlier releases, which do not
/// store the size.
fn read_row_size(meta: &dyn MetaStore, hint_key: &HintKey) -> u64 {
    let key = hint_key.row.stored(hint_key.partition);
    let length = |family| {
        // An unreadable row counts as zero bytes, so that it does not abort the count.
        let value = meta.get(family, &key).ok().flatten();
        value.map_or(0, |value| value.len() as u64)
    };
    let inline_size =
        if hint_key.row.table == TableId::Objects { length(Family::Inline) } else { 0 };
    length(hint_key.row.table.family()) + inline_size
}

/// Returns statistics based on only the first hint of each target. Until a full count has run,
/// these statistics show which replicas have hints.
pub(super) fn first_of_each(
    meta: &dyn MetaStore,
) -> Result<BTreeMap<NodeId, HintStats>, StoreError> {
    let mut found = BTreeMap::new();
    let everything = KeyRange { start: Vec::new(), end: None };
    meta.scan(Family::Hints, &everything, &mut |key, value| {
        let Some(target_id) = key.first_chunk::<16>() else { return Visit::Next };
        let oldest = HintRow::decode(value).ok().map(|hint| hint.since);
        let stats = HintStats { rows: 1, bytes: key.len() as u64, oldest, damaged: 0 };
        found.insert(NodeId::from_bytes(*target_id), stats);
        next_prefix(target_id).map_or(Visit::Stop, Visit::Seek)
    })?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;

    use super::count;
    use crate::tables::replica::hint::{HintKey, HintRow};
    use crate::tables::replica::hint_ledger::HintStats;
    use crate::tables::replica::row_key::RowKey;
    use crate::tables::replica::table::TableId;
    use quorate_base::causality::HybridTime;
    use quorate_base::codec::encode_format;
    use quorate_base::ring::Partition;
    use quorate_base::types::NodeId;
    use quorate_store::{Family, ReadOnlyMeta, StoreError};

    const TARGET: NodeId = NodeId::from_bytes([1; 16]);
    const PARTITION: Partition = Partition(3);

    fn row(sort: &'static str) -> RowKey {
        let routing = Bytes::from_static(&[7; 18]);
        RowKey { table: TableId::Objects, routing, sort: sort.into() }
    }

    /// Returns the key of the hint for the row with this sort key.
    fn key(sort: &'static str) -> Bytes {
        HintKey { target: TARGET, partition: PARTITION, row: row(sort) }.key()
    }

    fn hint(since: u64, bytes: Option<u32>) -> Bytes {
        let hint = HintRow { n: 3, since: HybridTime(since), bytes };
        encode_format(&hint).unwrap().into()
    }

    /// Returns a store that holds these hints but not their rows.
    fn store<const N: usize>(hints: [(Bytes, Bytes); N]) -> ReadOnlyMeta {
        ReadOnlyMeta(hints.map(|(key, hint)| ((Family::Hints, key), Ok(hint))).into())
    }

    fn counted(store: &ReadOnlyMeta, corrupt: &[Bytes]) -> HintStats {
        let corrupt: BTreeSet<Bytes> = corrupt.iter().cloned().collect();
        count(store, None, &corrupt).unwrap()[&TARGET]
    }

    #[test]
    fn hints_are_counted_without_reading_their_rows() {
        let store = store([(key("a"), hint(5, Some(1_000))), (key("b"), hint(6, Some(200)))]);

        let bytes = 1_200 + 2 * key("a").len() as u64;
        let expected = HintStats { rows: 2, bytes, oldest: Some(HybridTime(5)), damaged: 0 };
        assert_eq!(counted(&store, &[]), expected);
    }

    #[test]
    fn row_is_read_if_its_hint_has_no_size() {
        let mut store = store([(key("a"), hint(5, None))]);
        for (family, length) in [(Family::Objects, 30), (Family::Inline, 170)] {
            store.0.insert((family, row("a").stored(PARTITION)), Ok(vec![0; length].into()));
        }

        // The size includes both the record and its inline bytes.
        assert_eq!(counted(&store, &[]).bytes, 200 + key("a").len() as u64);
    }

    #[test]
    fn corrupt_hint_is_counted_but_does_not_affect_the_oldest_time() {
        let unreadable = (key("c"), Bytes::from_static(b"no hint"));
        let hints = [(key("a"), hint(1, Some(0))), (key("b"), hint(6, Some(0))), unreadable];
        let mut store = store(hints);
        store.0.insert((Family::Objects, row("c").stored(PARTITION)), Err(StoreError::Stopping));

        let stats = counted(&store, &[key("a")]);

        assert_eq!((stats.rows, stats.damaged, stats.oldest), (3, 2, Some(HybridTime(6))));
    }
}
