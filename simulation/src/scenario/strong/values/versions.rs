//! The history of version writes and deletions, and the checker for version listings.

use std::collections::BTreeMap;

use quorate::catalog::VersionId;
use quorate::types::Key;

use crate::scenario::strong::history::Ending;

/// A version in a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Listed {
    /// The number of the PUT that created the version.
    pub(super) number: u64,
    pub(super) id: VersionId,
    /// Whether the listing marks this version as current.
    pub(super) is_latest: bool,
}

/// The record of one PUT.
#[derive(Clone, Debug)]
struct Put {
    key: Key,
    begins: u64,
    /// The completion time, or `u64::MAX` if the PUT was not acknowledged.
    ends: u64,
    id: Option<VersionId>,
    /// Whether the PUT was reported as definitely failed.
    never: bool,
    /// The number of deletions of this version that may have taken effect or still may.
    in_doubt: usize,
    deleted: bool,
}

impl Put {
    /// Returns whether the version must exist.
    const fn stands(&self) -> bool {
        self.ends != u64::MAX && !self.deleted && self.in_doubt == 0
    }
}

/// All PUTs by number, starting at 1.
#[derive(Default)]
pub(super) struct VersionLedger {
    lines: u64,
    puts: BTreeMap<u64, Put>,
}

impl VersionLedger {
    /// Advances the logical clock and returns its new value.
    fn line(&mut self) -> u64 {
        self.lines += 1;
        self.lines
    }

    /// Records the start of a PUT and returns its number.
    pub(super) fn begin(&mut self, key: &Key) -> u64 {
        let (number, begins) = (self.puts.len() as u64 + 1, self.line());
        let (key, ends, id) = (key.clone(), u64::MAX, None);
        let put = Put { key, begins, ends, id, never: false, in_doubt: 0, deleted: false };
        self.puts.insert(number, put);
        number
    }

    /// Records the outcome and version ID of a PUT.
    pub(super) fn end(&mut self, number: u64, ending: Ending, id: Option<VersionId>) {
        let line = self.line();
        let Some(put) = self.puts.get_mut(&number) else { return };
        match ending {
            Ending::Done => (put.ends, put.id) = (line, id),
            Ending::Unknown => {}
            Ending::Missed | Ending::Absent | Ending::Never => put.never = true,
        }
    }

    /// Selects a version that may exist, records the start of its deletion, and returns its number
    /// and ID.
    pub(super) fn begin_deletion(&mut self, key: &Key, draw: u64) -> Option<(u64, VersionId)> {
        let there = self.puts.iter_mut().filter(|(_, put)| put.key == *key && !put.deleted);
        let mut there: Vec<(u64, VersionId, &mut Put)> =
            there.filter_map(|(number, put)| Some((*number, put.id?, put))).collect();
        let place = usize::try_from(draw % there.len().max(1) as u64).ok()?;
        let (number, id, put) = there.get_mut(place)?;
        put.in_doubt += 1;
        Some((*number, *id))
    }

    /// Records the outcome of a deletion.
    pub(super) fn end_deletion(&mut self, number: u64, ending: Ending) {
        let Some(put) = self.puts.get_mut(&number) else { return };
        match ending {
            Ending::Done => put.deleted = true,
            Ending::Unknown => {}
            Ending::Missed | Ending::Absent | Ending::Never => put.in_doubt -= 1,
        }
    }

    /// Returns the violations if `listed` is the complete version list of `key`, newest first.
    pub(super) fn faults(&self, key: &Key, listed: &[Listed]) -> Vec<String> {
        let mut faults = Vec::new();
        for (place, one) in listed.iter().enumerate() {
            let (number, above) = (one.number, &listed[..place]);
            let put = match self.puts.get(&number) {
                Some(put) if put.key == *key && !put.never => put,
                other => {
                    faults.push(format!(
                        "I9: '{key}' lists {one:?}, which was not successfully written: {other:?}"
                    ));
                    continue;
                }
            };
            if put.deleted {
                faults.push(format!(
                    "I4: version {number} of '{key}' was deleted but is still listed"
                ));
            }
            let is_other = put.id.is_some_and(|id| id != one.id);
            if is_other || above.iter().any(|other| other.number == number) {
                faults.push(format!("I2: PUT {number} of '{key}' created two versions"));
            }
            let ended = |above: &Listed| self.puts.get(&above.number).map(|above| above.ends);
            if above.iter().filter_map(ended).any(|ended| ended < put.begins) {
                faults.push(format!(
                    "I2: version {number} of '{key}' is listed after an older version"
                ));
            }
            if one.is_latest != (place == 0) {
                faults.push(format!(
                    "I2: '{key}' lists {one:?} at position {place} with the wrong is_latest flag"
                ));
            }
        }
        for (number, _) in self.puts.iter().filter(|(_, put)| put.key == *key && put.stands()) {
            if !listed.iter().any(|one| one.number == *number) {
                faults.push(format!(
                    "I2: version {number} of '{key}' is missing but was not deleted"
                ));
            }
        }
        faults
    }
}

#[cfg(test)]
mod tests {
    use quorate::catalog::VersionId;
    use quorate::types::Key;

    use super::{Listed, VersionLedger};
    use crate::scenario::strong::history::Ending;

    fn key() -> Key {
        Key::new("k").unwrap()
    }

    fn id(number: u64) -> VersionId {
        format!("{number:032x}").parse().unwrap()
    }

    /// Returns a ledger with two sequentially written versions.
    fn ledger() -> VersionLedger {
        let mut ledger = VersionLedger::default();
        for expected in 1..=2 {
            let number = ledger.begin(&key());
            assert_eq!(number, expected);
            ledger.end(number, Ending::Done, Some(id(number)));
        }
        ledger
    }

    /// Returns the violations for a listing of these versions.
    fn faults(ledger: &VersionLedger, numbers: &[u64]) -> Vec<String> {
        let listed = numbers.iter().enumerate().map(|(place, number)| Listed {
            number: *number,
            id: id(*number),
            is_latest: place == 0,
        });
        ledger.faults(&key(), &listed.collect::<Vec<_>>())
    }

    #[test]
    fn versions_stay_in_their_order_until_they_are_deleted_and_do_not_come_back() {
        let mut ledger = ledger();
        assert_eq!(faults(&ledger, &[2, 1]), Vec::<String>::new());
        assert!(faults(&ledger, &[1, 2])[0].contains("after an older version"));
        assert!(faults(&ledger, &[2])[0].contains("is missing"));

        let (deleted, _) = ledger.begin_deletion(&key(), 0).unwrap();
        for listed in [&[2, 1][..], &[2][..]] {
            assert_eq!(
                faults(&ledger, listed),
                Vec::<String>::new(),
                "the outcome of the deletion is unknown"
            );
        }
        ledger.end_deletion(deleted, Ending::Done);
        assert_eq!(faults(&ledger, &[2]), Vec::<String>::new());
        assert!(faults(&ledger, &[2, 1])[0].contains("I4"));
    }

    #[test]
    fn a_put_makes_one_version_at_most_and_none_if_it_was_refused() {
        let mut ledger = ledger();
        let refused = ledger.begin(&key());
        ledger.end(refused, Ending::Never, None);
        assert!(faults(&ledger, &[refused, 2, 1])[0].contains("I9"));

        let in_doubt = ledger.begin(&key());
        assert_eq!(faults(&ledger, &[in_doubt, 2, 1]), Vec::<String>::new());
        assert!(faults(&ledger, &[in_doubt, in_doubt, 2, 1])[0].contains("two versions"));
    }
}
