//! The reduction of a group of batches to its net change of each row.
//!
//! The writes of a group share rows, such as totals, tombstone counters and the clock. A group is
//! atomic, so no reader needs the intermediate values. Each omitted operation saves a memtable
//! insertion, and later scans have fewer merge operands to add.

use super::meta::{Batch, Family, Operation};

/// A borrowed [`Operation`] without its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowChange<'a> {
    Put(&'a [u8]),
    Delete,
    Add(u128),
}

/// The column family and the key of a row.
type Row<'a> = (Family, &'a [u8]);

/// Returns changes with the same effect as `batches`, ordered by row.
pub(super) fn net_changes(batches: &[Batch]) -> Vec<(Row<'_>, RowChange<'_>)> {
    let mut changes = Vec::with_capacity(batches.iter().map(|it| it.operations().len()).sum());
    changes.extend(batches.iter().flat_map(Batch::operations).map(|operation| match operation {
        Operation::Put { family, key, value } => ((*family, &key[..]), RowChange::Put(value)),
        Operation::Delete { family, key } => ((*family, &key[..]), RowChange::Delete),
        Operation::Add { family, key, amount } => ((*family, &key[..]), RowChange::Add(*amount)),
    }));
    // The sort must be stable, so that the changes of one row keep their order.
    changes.sort_by_key(|(row, _)| *row);
    changes.dedup_by(|later, earlier| {
        earlier.1 = match (earlier.1, later.1) {
            _ if earlier.0 != later.0 => return false,
            (RowChange::Add(sum), RowChange::Add(more)) => RowChange::Add(sum.wrapping_add(more)),
            (_, RowChange::Add(_)) => return false,
            (_, replacement) => replacement,
        };
        true
    });
    changes
}

#[cfg(test)]
mod tests {
    use crate::{
        Batch, Durability, Family, MetaOptions, MetaStore, RocksMeta, decode_sum, encode_sum,
    };

    #[test]
    fn every_sequence_of_four_operations_keeps_its_effect() {
        let directory = tempfile::tempdir().unwrap();
        let meta = RocksMeta::open(directory.path(), MetaOptions::default()).unwrap();
        let (mut batches, mut expected) = (vec![Batch::new(); 4], [None::<u128>; 81]);
        // The digits of a key in base 3 select its operations.
        for (key, sum) in (0_u8..).zip(&mut expected) {
            for (step, batch) in (0..).zip(&mut batches) {
                let (digit, amount) = (key / 3_u8.pow(step) % 3, u128::MAX << step);
                match digit {
                    0 => batch.delete(Family::Leaves, vec![key]),
                    1 => batch.put(Family::Leaves, vec![key], encode_sum(amount).to_vec()),
                    _ => batch.add(Family::Leaves, vec![key], amount),
                }
                let base = sum.filter(|_| digit == 2).unwrap_or(0);
                *sum = (digit != 0).then_some(base.wrapping_add(amount));
            }
        }

        meta.write(&batches, Durability::Derived).unwrap();

        for (key, sum) in (0_u8..).zip(expected) {
            let found = meta.get(Family::Leaves, &[key]).unwrap();
            assert_eq!(found.as_deref().map(decode_sum), sum, "key {key}");
        }
    }

    #[test]
    fn group_writes_each_shared_row_once() {
        let directory = tempfile::tempdir().unwrap();
        let meta = RocksMeta::open(directory.path(), MetaOptions::default()).unwrap();
        let mut batch = Batch::new();
        batch.add(Family::Leaves, "shared", 1);
        batch.put(Family::Local, "shared", "value");

        meta.write(&vec![batch; 50], Durability::Derived).unwrap();

        assert_eq!(meta.database.latest_sequence_number(), 2);
    }
}
