//! The stored state of a job's comparison: the size of the source, the keys that are verified or given up,
//! and the evidence that the source has changed.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::codec::{Crc32c, murmur128};
use quorate_base::env::UnixMillis;
use quorate_base::types::{SortedMap, SortedSet};
use quorate_catalog::ImportState;

use super::PassCounts;
use super::directory::Leftovers;
use super::error::LossKind;
use super::pass::Examined;
use super::source::History;
use super::verify::Tally;

/// The maximum number of hashes in a set. A key whose versions cannot be copied has two.
const FAILED_KEYS_MAX: usize = 10_000;
/// The number of bytes whose copy takes about as long as the fixed work for one key.
const KEY_COST_BYTES: u128 = 256 << 10;

/// A number of keys, and the size of all their versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Amount {
    pub(super) keys: u64,
    pub(super) bytes: u64,
}

/// A bounded set of keys, by their hashes. A set that has overflowed contains every key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeySet {
    hashes: SortedSet<u32>,
    has_overflowed: bool,
}

impl KeySet {
    fn contains(&self, key: &[u8]) -> bool {
        self.has_overflowed || self.hashes.contains(&Crc32c::of(key).0)
    }

    fn insert(&mut self, key: &[u8]) {
        self.has_overflowed |= self.hashes.len() >= FAILED_KEYS_MAX;
        if !self.has_overflowed {
            self.hashes.insert(Crc32c::of(key).0);
        }
    }
}

/// A digest of the versions that are dated before the start, for each of 256 cells of keys.
///
/// A version that only the source has was either deleted here, or added there with an earlier date. The
/// second is possible only if its cell has changed since the count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint(SortedMap<u8, u32>);

/// Returns the name under which a set has a key with this loss. An operator who gives up an attribute of
/// a key must not lose its bytes to a later error.
fn name_of(key: &[u8], loss: Option<LossKind>) -> Vec<u8> {
    [key, if loss == Some(LossKind::Versions) { b"\0versions" } else { b"" }].concat()
}

fn cell_of(key: &[u8]) -> u8 {
    murmur128(key) as u8
}

impl Fingerprint {
    pub(super) fn add(&mut self, key: &[u8], history: &History, start: UnixMillis) {
        for version in
            history.versions.iter().filter(|it| it.modified < start && !history.is_hidden)
        {
            let etag = version.object.as_ref().map_or("", |it| &it.0.etag);
            let name = format!("\0{}\0{}\0{etag}", version.id, version.modified.0 / 1_000);
            let sum = self.0.entry(cell_of(key)).or_default();
            *sum = sum.wrapping_add(murmur128(&[key, name.as_bytes()].concat()) as u32);
        }
    }
}

/// The state of one bucket's comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Verification {
    /// Whether the source has versions that the job takes.
    pub(super) is_versioned: bool,
    /// Whether the old files of each verified key are removed.
    pub(super) frees: bool,
    /// Whether the source must be counted again before its first file is freed. Afterward, a count would
    /// no longer show its changes.
    pub(super) awaits_recount: bool,
    /// Whether the source lacked copied versions at that count.
    pub(super) has_deleted: bool,
    /// Whether the operator keeps those copies.
    pub(super) keeps_deleted: bool,
    /// Whether a thorough pass reads every copy again, because the old files may be removed after it.
    pub(super) rereads: bool,
    /// The contents of the source, once they are counted.
    pub(super) total: Option<Amount>,
    /// The most that the first pass has reached, including the copies in flight.
    pub(super) done: Amount,
    /// The number of drives that the weakest version survives, once they are counted.
    pub(super) spare: Option<u8>,
    /// The duration of the first pass so far, in milliseconds.
    pub(super) active_ms: u64,
    pub(super) tally: Tally,
    /// Whether a pass has found no key that it could not copy.
    pub(super) has_copied_all: bool,
    /// Whether the current pass compares every key.
    pub(super) is_thorough: bool,
    /// Whether the latest complete pass did, and knew every change of the source.
    pub(super) was_thorough: bool,
    /// The source at the count, and as far as the current pass has seen it.
    pub(super) original: Option<Fingerprint>,
    pub(super) seen: Fingerprint,
    /// The cells in which a thorough pass has found those two to differ.
    changed: SortedSet<u8>,
    /// The files that the latest thorough pass could not account for.
    pub(super) leftovers: Leftovers,
    /// The keys that the latest complete pass could not verify, or `None` before the first one.
    pub(super) unverified: Option<KeySet>,
    /// The keys that the current pass could not verify.
    failed: KeySet,
    /// The keys of which the operator has accepted losses.
    pub(super) abandoned: Option<KeySet>,
    /// The kinds of those losses. Version 0.4.0 accepts all kinds, and stores none.
    accepted: SortedSet<LossKind>,
}

impl Verification {
    pub(super) fn count(&mut self, total: Amount, original: Fingerprint, spare: u8) {
        if !self.frees || self.awaits_recount {
            let differs = |cell: &u8| match &self.original {
                Some(earlier) => earlier.0.get(cell) != original.0.get(cell),
                // Version 0.4.0 counted only the total.
                None => self.total.is_some_and(|it| it != total),
            };
            self.changed.extend((0..=u8::MAX).filter(differs));
        }
        self.total.get_or_insert(total);
        (self.original, self.spare) = (Some(original), Some(spare));
    }

    pub(super) fn advance(&mut self, Amount { keys, bytes }: Amount) {
        if let Some(total) = self.total.filter(|_| self.unverified.is_none()) {
            self.done.keys = self.done.keys.max(keys.min(total.keys));
            self.done.bytes = self.done.bytes.max(bytes.min(total.bytes));
        }
    }

    /// Returns the part of the total that the first pass has reached.
    pub(super) fn reached(&self) -> Amount {
        self.total.filter(|_| self.unverified.is_some()).unwrap_or(self.done)
    }

    pub(super) fn is_abandoned(&self, key: &[u8]) -> bool {
        self.abandoned.as_ref().is_some_and(|keys| keys.contains(key))
    }

    pub(super) fn accepts(&self, key: &[u8], loss: Option<LossKind>) -> bool {
        match loss {
            Some(_) if self.accepted.is_empty() => self.is_abandoned(key),
            Some(kind) => self.accepted.contains(&kind) && self.is_abandoned(&name_of(key, loss)),
            None => false,
        }
    }

    /// Returns whether the current pass has reached a key, and found only losses that are accepted.
    pub(super) fn is_given_up(&self, key: &[u8]) -> bool {
        self.is_abandoned(key) && !self.failed.contains(key)
    }

    /// Accepts these losses for the keys that are known to have failed. An overflow never extends that
    /// to other keys.
    pub(super) fn accept(&mut self, kinds: &[LossKind]) {
        let failed = self.unverified.clone().unwrap_or_default();
        self.abandoned.get_or_insert_default().hashes.extend(failed.hashes);
        self.accepted.extend(kinds.iter().copied());
    }

    pub(super) fn is_unverified(&self, key: &[u8]) -> bool {
        self.unverified.as_ref().is_none_or(|keys| keys.contains(key))
    }

    /// Returns whether a pass must copy a key or read it back.
    pub(super) fn needs_bytes(&self, it: &Examined, start: UnixMillis) -> bool {
        self.frees
            || (self.rereads && self.is_thorough)
            || it.state == ImportState::Missing
            || self.is_unverified(&it.key)
            || it.history.versions.iter().any(|version| version.modified >= start)
    }

    /// Notes that a key has failed in the current pass, and returns whether that is new.
    pub(super) fn note_failure(&mut self, key: &[u8], loss: Option<LossKind>) -> bool {
        let is_new = !self.failed.hashes.contains(&Crc32c::of(key).0);
        self.failed.insert(key);
        self.failed.insert(&name_of(key, loss));
        is_new
    }

    /// Returns whether the source may have gained or lost an old version of the key.
    pub(super) fn has_changed(&self, key: &[u8]) -> bool {
        self.changed.contains(&cell_of(key))
    }

    pub(super) fn has_any_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(super) fn note_change(&mut self, key: &[u8]) {
        self.changed.insert(cell_of(key));
    }

    /// Compares a thorough pass that has seen every key with the count, and returns whether any cell
    /// has changed. The pass has misjudged the keys of a cell that it finds, so another one must follow.
    pub(super) fn note_changes(&mut self) -> bool {
        if let Some(original) = self.original.as_ref().filter(|_| self.is_thorough && !self.frees) {
            for cell in (0..=u8::MAX).filter(|it| original.0.get(it) != self.seen.0.get(it)) {
                self.is_thorough &= !self.changed.insert(cell);
            }
        }
        !self.frees && !self.changed.is_empty()
    }

    /// Prepares a pass that verifies every key.
    pub(super) fn restart(&mut self) {
        (self.unverified, self.tally, self.done) = <_>::default();
    }

    /// Notes that the current pass cannot reach the remaining keys.
    pub(super) const fn abort_pass(&mut self) {
        self.failed.has_overflowed = true;
    }

    pub(super) fn end_pass(&mut self, pass: &PassCounts) {
        (self.has_copied_all, self.was_thorough) = (pass.failed == 0, self.is_thorough);
        self.unverified = Some(std::mem::take(&mut self.failed));
    }

    /// Adds the time since the last checkpoint to the duration of the first pass.
    pub(super) fn add_time(&mut self, time: Duration) {
        if self.total.is_some() && self.unverified.is_none() {
            self.active_ms = self.active_ms.saturating_add(time.as_millis() as u64);
        }
    }
}

/// Estimates the seconds until the first passes of jobs that run together have ended.
pub(super) fn remaining_seconds(jobs: &[&Verification]) -> Option<u64> {
    let work = |it: Amount| u128::from(it.keys) * KEY_COST_BYTES + u128::from(it.bytes);
    let total: u128 = jobs.iter().map(|it| it.total.map(work)).sum::<Option<_>>()?;
    let done: u128 = jobs.iter().map(|it| work(it.reached())).sum();
    let elapsed = jobs.iter().map(|it| it.active_ms).max().filter(|it| *it > 0)?;
    let left = Some(total.saturating_sub(done)).filter(|it| *it > 0)?;
    left.saturating_mul(elapsed.into()).checked_div(done)?.div_ceil(1_000).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::{LossKind, PassCounts, Verification};

    #[test]
    fn accepted_attribute_does_not_give_up_the_bytes_of_its_key() {
        let mut state = Verification::default();
        state.note_failure(b"tagged", Some(LossKind::Attributes));
        state.note_failure(b"rotten", Some(LossKind::Versions));
        state.end_pass(&PassCounts::default());

        state.accept(&[LossKind::Attributes, LossKind::Versions]);

        assert!(state.accepts(b"tagged", Some(LossKind::Attributes)));
        assert!(!state.accepts(b"tagged", Some(LossKind::Versions)));
        assert!(state.accepts(b"rotten", Some(LossKind::Versions)));
    }

    #[test]
    fn freed_keys_are_not_taken_for_deletions_at_the_source() {
        let mut state = Verification::default();
        state.changed.insert(7);
        assert!(state.note_changes());

        state.frees = true;

        assert!(!state.note_changes());
    }
}
