//! The history of version writes and deletions, and the checker for version listings.

use std::collections::BTreeMap;

use quorate_base::types::Key;
use quorate_catalog::VersionId;

use crate::scenario::strong::history::CallOutcome;

/// A version in a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ListedVersion {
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
    failed: bool,
    /// The number of deletions of this version that may have taken effect or still may.
    uncertain: usize,
    deleted: bool,
}

impl Put {
    /// Returns whether the version must exist.
    const fn must_exist(&self) -> bool {
        self.ends != u64::MAX && !self.deleted && self.uncertain == 0
    }
}

/// All PUTs by number, starting at 1.
#[derive(Default)]
pub(super) struct VersionLedger {
    clock: u64,
    puts: BTreeMap<u64, Put>,
}

impl VersionLedger {
    /// Advances the logical clock and returns its new value.
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Records the start of a PUT and returns its number.
    pub(super) fn begin(&mut self, key: &Key) -> u64 {
        let (number, begins) = (self.puts.len() as u64 + 1, self.tick());
        let (key, ends, id) = (key.clone(), u64::MAX, None);
        let put = Put { key, begins, ends, id, failed: false, uncertain: 0, deleted: false };
        self.puts.insert(number, put);
        number
    }

    /// Records the outcome and version ID of a PUT.
    pub(super) fn end(&mut self, number: u64, outcome: CallOutcome, id: Option<VersionId>) {
        let tick = self.tick();
        let Some(put) = self.puts.get_mut(&number) else { return };
        match outcome {
            CallOutcome::Done => (put.ends, put.id) = (tick, id),
            CallOutcome::Unknown => {}
            CallOutcome::PreconditionFailed | CallOutcome::Absent | CallOutcome::Failed => {
                put.failed = true
            }
        }
    }

    /// Selects a version that may exist, records the start of its deletion, and returns its number
    /// and ID.
    pub(super) fn begin_deletion(&mut self, key: &Key, random: u64) -> Option<(u64, VersionId)> {
        let candidates = self.puts.iter_mut().filter(|(_, put)| put.key == *key && !put.deleted);
        let mut candidates: Vec<(u64, VersionId, &mut Put)> =
            candidates.filter_map(|(number, put)| Some((*number, put.id?, put))).collect();
        let index = usize::try_from(random % candidates.len().max(1) as u64).ok()?;
        let (number, id, put) = candidates.get_mut(index)?;
        put.uncertain += 1;
        Some((*number, *id))
    }

    /// Records the outcome of a deletion.
    pub(super) fn end_deletion(&mut self, number: u64, outcome: CallOutcome) {
        let Some(put) = self.puts.get_mut(&number) else { return };
        match outcome {
            CallOutcome::Done => put.deleted = true,
            CallOutcome::Unknown => {}
            CallOutcome::PreconditionFailed | CallOutcome::Absent | CallOutcome::Failed => {
                put.uncertain -= 1
            }
        }
    }

    /// Returns the violations if `listed` is the complete version list of `key`, newest first.
    pub(super) fn violations(&self, key: &Key, listed: &[ListedVersion]) -> Vec<String> {
        let mut violations = Vec::new();
        for (index, one) in listed.iter().enumerate() {
            let (number, above) = (one.number, &listed[..index]);
            let put = match self.puts.get(&number) {
                Some(put) if put.key == *key && !put.failed => put,
                other => {
                    violations.push(format!(
                        "I9: '{key}' lists {one:?}, which was not successfully written: {other:?}"
                    ));
                    continue;
                }
            };
            if put.deleted {
                violations.push(format!(
                    "I4: version {number} of '{key}' was deleted but is still listed"
                ));
            }
            let is_other = put.id.is_some_and(|id| id != one.id);
            if is_other || above.iter().any(|other| other.number == number) {
                violations.push(format!("I2: PUT {number} of '{key}' created two versions"));
            }
            let ended =
                |above: &ListedVersion| self.puts.get(&above.number).map(|above| above.ends);
            if above.iter().filter_map(ended).any(|ended| ended < put.begins) {
                violations.push(format!(
                    "I2: version {number} of '{key}' is listed after an older version"
                ));
            }
            if one.is_latest != (index == 0) {
                violations.push(format!(
                    "I2: '{key}' lists {one:?} at position {index} with the wrong is_latest flag"
                ));
            }
        }
        for (number, _) in self.puts.iter().filter(|(_, put)| put.key == *key && put.must_exist()) {
            if !listed.iter().any(|one| one.number == *number) {
                violations.push(format!(
                    "I2: version {number} of '{key}' is missing but was not deleted"
                ));
            }
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::types::Key;
    use quorate_catalog::VersionId;

    use super::{ListedVersion, VersionLedger};
    use crate::scenario::strong::history::CallOutcome;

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
            ledger.end(number, CallOutcome::Done, Some(id(number)));
        }
        ledger
    }

    /// Returns the violations for a listing of these versions.
    fn violations(ledger: &VersionLedger, numbers: &[u64]) -> Vec<String> {
        let listed = numbers.iter().enumerate().map(|(index, number)| ListedVersion {
            number: *number,
            id: id(*number),
            is_latest: index == 0,
        });
        ledger.violations(&key(), &listed.collect::<Vec<_>>())
    }

    #[test]
    fn versions_keep_their_order_and_stay_deleted() {
        let mut ledger = ledger();
        assert_eq!(violations(&ledger, &[2, 1]), Vec::<String>::new());
        assert!(violations(&ledger, &[1, 2])[0].contains("after an older version"));
        assert!(violations(&ledger, &[2])[0].contains("is missing"));

        let (deleted, _) = ledger.begin_deletion(&key(), 0).unwrap();
        for listed in [&[2, 1][..], &[2][..]] {
            assert_eq!(
                violations(&ledger, listed),
                Vec::<String>::new(),
                "the outcome of the deletion is unknown"
            );
        }
        ledger.end_deletion(deleted, CallOutcome::Done);
        assert_eq!(violations(&ledger, &[2]), Vec::<String>::new());
        assert!(violations(&ledger, &[2, 1])[0].contains("I4"));
    }

    #[test]
    fn put_creates_at_most_one_version_and_none_if_rejected() {
        let mut ledger = ledger();
        let rejected = ledger.begin(&key());
        ledger.end(rejected, CallOutcome::Failed, None);
        assert!(violations(&ledger, &[rejected, 2, 1])[0].contains("I9"));

        let uncertain = ledger.begin(&key());
        assert_eq!(violations(&ledger, &[uncertain, 2, 1]), Vec::<String>::new());
        assert!(violations(&ledger, &[uncertain, uncertain, 2, 1])[0].contains("two versions"));
    }
}
