//! Counting of the stored hints for each target replica. All functions block.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::replication::copy::table::TableId;
use crate::store::{Family, KeyRange, MetaStore, StoreError, Visit, next_prefix};
use crate::types::NodeId;

use crate::replication::copy::hint::{HintName, HintRow};
use crate::replication::copy::hint_ledger::HintFigures;

/// Counts the hints for the replica `of`, or for all replicas if it is `None`. `damaged` holds the
/// keys of hints whose rows are corrupt. Sizes are taken from the hints, because reading the rows
/// could mean reading a gibibyte.
pub(super) fn count(
    meta: &dyn MetaStore,
    of: Option<NodeId>,
    damaged: &BTreeSet<Bytes>,
) -> Result<BTreeMap<NodeId, HintFigures>, StoreError> {
    let mut counted: BTreeMap<NodeId, HintFigures> = BTreeMap::new();
    let mut unweighed = Vec::new();
    let range = KeyRange::prefix(of.map_or(Vec::new(), |of| of.as_bytes().to_vec()));
    meta.scan(Family::Hints, &range, &mut |key, value| {
        let Some(name) = HintName::parse(key) else { return Visit::Next };
        let hint = HintRow::decode(value).ok();
        let weight = hint.and_then(|hint| hint.bytes);
        // A hint that cannot be decoded counts as corrupt, like a hint whose row is corrupt.
        let whole = hint.filter(|_| !damaged.contains(key));
        let figures = HintFigures {
            rows: 1,
            bytes: key.len() as u64 + u64::from(weight.unwrap_or(0)),
            oldest: whole.map(|hint| hint.since),
            damaged: u64::from(whole.is_none()),
        };
        counted.entry(name.owner).or_default().add(&figures);
        if weight.is_none() {
            unweighed.push(name);
        }
        Visit::Next
    })?;
    for name in unweighed {
        counted.entry(name.owner).or_default().bytes += weighed(meta, &name);
    }
    Ok(counted)
}

/// Reads the size of a hinted row. This is needed for hints from earlier releases, which do not
/// store the size.
fn weighed(meta: &dyn MetaStore, name: &HintName) -> u64 {
    let key = name.row.stored(name.partition);
    let length = |family| {
        // An unreadable row counts as zero bytes, so that it does not abort the count.
        let value = meta.get(family, &key).ok().flatten();
        value.map_or(0, |value| value.len() as u64)
    };
    let beside = if name.row.table == TableId::Objects { length(Family::Inline) } else { 0 };
    length(name.row.table.family()) + beside
}

/// Returns statistics based on only the first hint of each target. They show which replicas have
/// hints until a full count has run.
pub(super) fn first_of_each(
    meta: &dyn MetaStore,
) -> Result<BTreeMap<NodeId, HintFigures>, StoreError> {
    let mut found = BTreeMap::new();
    let everything = KeyRange { start: Vec::new(), end: None };
    meta.scan(Family::Hints, &everything, &mut |key, value| {
        let Some(owner) = key.first_chunk::<16>() else { return Visit::Next };
        let oldest = HintRow::decode(value).ok().map(|hint| hint.since);
        let figures = HintFigures { rows: 1, bytes: key.len() as u64, oldest, damaged: 0 };
        found.insert(NodeId::from_bytes(*owner), figures);
        next_prefix(owner).map_or(Visit::Stop, Visit::Seek)
    })?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;

    use super::count;
    use crate::causality::HybridTime;
    use crate::codec::encode_format;
    use crate::replication::copy::hint::{HintName, HintRow};
    use crate::replication::copy::hint_ledger::HintFigures;
    use crate::replication::copy::table::{RowKey, TableId};
    use crate::ring::Partition;
    use crate::store::{Family, ReadOnlyMeta, StoreError};
    use crate::types::NodeId;

    const OWNER: NodeId = NodeId::from_bytes([1; 16]);
    const PARTITION: Partition = Partition(3);

    fn row(sort: &'static str) -> RowKey {
        let routing = Bytes::from_static(&[7; 18]);
        RowKey { table: TableId::Objects, routing, sort: sort.into() }
    }

    /// Returns the key of the hint for the row with this sort key.
    fn key(sort: &'static str) -> Bytes {
        HintName { owner: OWNER, partition: PARTITION, row: row(sort) }.key()
    }

    fn hint(since: u64, bytes: Option<u32>) -> Bytes {
        let hint = HintRow { n: 3, since: HybridTime(since), bytes };
        encode_format(&hint).unwrap().into()
    }

    /// Returns a store that holds these hints but not their rows.
    fn kept<const N: usize>(hints: [(Bytes, Bytes); N]) -> ReadOnlyMeta {
        ReadOnlyMeta(hints.map(|(key, hint)| ((Family::Hints, key), Ok(hint))).into())
    }

    fn counted(kept: &ReadOnlyMeta, damaged: &[Bytes]) -> HintFigures {
        let damaged: BTreeSet<Bytes> = damaged.iter().cloned().collect();
        count(kept, None, &damaged).unwrap()[&OWNER]
    }

    #[test]
    fn hints_are_counted_without_reading_the_rows_that_they_stand_for() {
        let kept = kept([(key("a"), hint(5, Some(1_000))), (key("b"), hint(6, Some(200)))]);

        let bytes = 1_200 + 2 * key("a").len() as u64;
        let expected = HintFigures { rows: 2, bytes, oldest: Some(HybridTime(5)), damaged: 0 };
        assert_eq!(counted(&kept, &[]), expected);
    }

    #[test]
    fn the_row_of_a_hint_that_does_not_say_its_length_is_looked_at() {
        let mut kept = kept([(key("a"), hint(5, None))]);
        for (family, length) in [(Family::Objects, 30), (Family::Inline, 170)] {
            kept.0.insert((family, row("a").stored(PARTITION)), Ok(vec![0; length].into()));
        }

        // The size includes both the record and its inline bytes.
        assert_eq!(counted(&kept, &[]).bytes, 200 + key("a").len() as u64);
    }

    #[test]
    fn a_hint_that_cannot_be_delivered_counts_and_makes_no_owner_s_hints_old() {
        let unreadable = (key("c"), Bytes::from_static(b"no hint"));
        let hints = [(key("a"), hint(1, Some(0))), (key("b"), hint(6, Some(0))), unreadable];
        let mut kept = kept(hints);
        kept.0.insert((Family::Objects, row("c").stored(PARTITION)), Err(StoreError::Stopping));

        let told = counted(&kept, &[key("a")]);

        assert_eq!((told.rows, told.damaged, told.oldest), (3, 2, Some(HybridTime(6))));
    }
}
