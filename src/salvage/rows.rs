//! The merge of the copies that the stores have of one row, by the rules of a running replica.

use std::cmp::Reverse;

use bytes::Bytes;

use quorate_base::causality::HybridTime;
use quorate_base::codec::decode_format;
use quorate_cluster::tables::{Record, RowKey, TableId, record_in};

use super::buckets::Bucket;
use super::sources::{Source, Sources, Witness};

/// The length of the home partition, with which a stored key starts.
const HOME_BYTES: usize = 4;

/// What one store has under a key.
enum Slot {
    Value(Bytes),
    Absent,
    Unreadable,
}

/// One row in all stores.
pub(super) struct StoredRow {
    pub(super) key: RowKey,
    pub(super) stored_key: Bytes,
    /// One slot for each source.
    slots: Vec<Slot>,
}

/// The merged state of a row.
pub(super) struct MergedRow<R> {
    /// The record if there is one, or the reason why none of its copies can be decoded.
    pub(super) record: Result<Option<R>, String>,
    /// The reason why the record may be outdated.
    pub(super) doubt: Option<String>,
}

/// The decoded state of a row in one store.
struct Replica<R> {
    record: Option<R>,
    /// The purge watermark, which is zero unless the store is a witness.
    purged: HybridTime,
}

impl StoredRow {
    /// Iterates over the copies that can be decoded.
    pub(super) fn records<R: Record>(&self) -> impl Iterator<Item = R> {
        self.slots.iter().filter_map(|slot| match slot {
            Slot::Value(value) => decode_format(record_in(value)).ok(),
            Slot::Absent | Slot::Unreadable => None,
        })
    }
}

/// Merges records. Among the copies of one write, the first wins, so the best one goes first.
pub(super) fn merge_records<R: Record>(mut records: Vec<R>) -> Option<R> {
    records.sort_by_cached_key(|it| Reverse((it.version().order(), it.is_intact(), it.revision())));
    records.into_iter().reduce(R::merge)
}

/// Returns the record of `own` without the writes that another replica has deleted and purged.
fn unpurged<R: Record>(own: &Replica<R>, all: &[Replica<R>]) -> Option<R> {
    let mut ahead = all.iter().filter(|other| other.purged > own.purged);
    ahead.try_fold(own.record.clone()?, |record, other| {
        let is_purged = other.record.is_none() && record.version().stamp.time <= other.purged;
        (!is_purged).then(|| record.above(other.record.as_ref(), other.purged))
    })
}

impl Sources {
    /// Iterates over the rows that any store has of a table, in the order of their stored keys.
    pub(super) fn scan(&self, table: TableId) -> impl Iterator<Item = StoredRow> {
        let family = table.family();
        let mut cursors: Vec<_> =
            self.0.iter().map(|it| (it, it.rows(family).peekable())).collect();
        let rows = std::iter::from_fn(move || {
            let next =
                cursors.iter_mut().filter_map(|(_, rows)| Some(rows.peek()?.0.clone())).min()?;
            let slots =
                cursors.iter_mut().map(|(source, rows)| match rows.next_if(|it| it.0 == next) {
                    Some((_, value)) => Slot::Value(value),
                    None if source.has_gap_at(family, &next) => Slot::Unreadable,
                    None => Slot::Absent,
                });
            let slots: Vec<Slot> = slots.collect();
            Some((next, slots))
        });
        rows.filter_map(move |(stored_key, slots)| {
            let key = RowKey::parse(table, &stored_key.slice(HOME_BYTES.min(stored_key.len())..))?;
            Some(StoredRow { key, stored_key, slots })
        })
    }

    /// Reads the row `key`, which has the same routing key as `related`.
    pub(super) fn get(&self, key: RowKey, related: &StoredRow) -> StoredRow {
        let prefix = &related.stored_key[..related.stored_key.len() - related.key.sort.len()];
        let stored_key = Bytes::from([prefix, &key.sort[..]].concat());
        let slot = |source: &Source| match source.meta.get(key.table.family(), &stored_key) {
            Ok(value) => value.map_or(Slot::Absent, Slot::Value),
            Err(_) => Slot::Unreadable,
        };
        let slots = self.0.iter().map(slot).collect();
        StoredRow { key, stored_key, slots }
    }

    /// Merges the copies of a row of `bucket`.
    pub(super) fn merge<R: Record>(&self, bucket: &Bucket<'_>, row: &StoredRow) -> MergedRow<R> {
        let (mut replicas, mut witnesses, mut failure) = (Vec::new(), Vec::<Witness>::new(), None);
        let mut is_witnessed = false;
        for (source, slot) in self.0.iter().zip(&row.slots) {
            let decoded = match slot {
                Slot::Value(value) => decode_format::<R>(record_in(value)).map(Some),
                Slot::Absent => Ok(None),
                Slot::Unreadable => continue,
            };
            let Ok(record) = decoded.inspect_err(|error| failure = Some(error.to_string())) else {
                continue;
            };
            let witness = bucket.record.and_then(|it| source.witness(&row.key, it.n));
            is_witnessed |= witness.is_some() && record.is_some();
            replicas
                .push(Replica { record, purged: witness.map(|it| it.purged).unwrap_or_default() });
            witnesses.extend(witness);
        }
        let doubt = match bucket.record {
            Some(record) => self.doubt(record, &row.key, &witnesses, Source::has_all_keys),
            None => Some("the record of the bucket is missing".to_owned()),
        };
        let record =
            merge_records(replicas.iter().filter_map(|it| unpurged(it, &replicas)).collect());
        let is_live = record.as_ref().is_some_and(|it| !it.is_hidden());
        let failure = failure.filter(|_| doubt.is_some() && !is_live);
        let stray = (is_live && !is_witnessed).then(|| "no current replica has the key".to_owned());
        let doubt = doubt.or(stray);
        MergedRow { record: failure.map_or(Ok(record), Err), doubt }
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::causality::HybridTime;
    use quorate_base::codec::Format;
    use quorate_cluster::tables::{Record, TableId, Version};
    use serde::{Deserialize, Serialize};

    use super::{Replica, merge_records, unpurged};

    #[derive(Clone, PartialEq, Serialize, Deserialize)]
    struct Row(Version);

    impl Format for Row {
        const NAME: &'static str = "row";
        const NUMBER: u16 = 1;
    }

    impl Record for Row {
        const TABLE: TableId = TableId::Objects;

        fn version(&self) -> &Version {
            &self.0
        }

        fn set_version(&mut self, version: Version) {
            self.0 = version;
        }

        fn is_tombstone(&self) -> bool {
            false
        }
    }

    /// Merges replicas, each given by the time of its record and its purge watermark.
    fn winner(replicas: [(Option<u64>, u64); 2]) -> Option<u64> {
        let row = |time| {
            let mut version = Version::unminted();
            version.stamp.time = HybridTime(time);
            Row(version)
        };
        let all = replicas
            .map(|(time, purged)| Replica { record: time.map(row), purged: HybridTime(purged) });
        let merged = merge_records(all.iter().filter_map(|it| unpurged(it, &all)).collect());
        merged.map(|it| it.0.stamp.time.0)
    }

    #[test]
    fn only_a_purge_that_a_replica_missed_drops_its_record() {
        assert_eq!(winner([(Some(5), 0), (None, 5)]), None);
        assert_eq!(winner([(Some(6), 0), (None, 5)]), Some(6));
        assert_eq!(winner([(Some(5), 7), (None, 7)]), Some(5));
        assert_eq!(winner([(Some(5), 0), (Some(3), 7)]), Some(5));
    }
}
