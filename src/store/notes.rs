//! An in-memory cache of scan results. Each entry summarizes a range of rows, so that a later scan
//! can skip that range.
//!
//! # Invariants
//! 1. An entry is returned only if no row in its range was pending when the scan that created it
//!    began, or has been written since. The same condition holds for the scan that looks the entry
//!    up. The entry therefore matches the rows that this scan would read itself.
//! 2. The ranges of entries do not overlap.
//! 3. Memory use is bounded. Dropping or rejecting an entry makes a scan slower but never changes
//!    its result.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::meta::{Family, KeyRange};

/// Maximum bytes of all entries and their keys. Exceeding it clears the cache.
const BYTES_MAX: usize = 4 << 20;
/// Memory overhead of an entry in bytes, excluding its keys and summary.
const NOTE_BYTES: usize = 256;
/// Maximum number of concurrent writes to a scan's range. Beyond it, the scan neither reads nor
/// inserts entries.
const WRITTEN_MAX: usize = 256;

/// A scan's summary of a range of rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The key of the last row in the range.
    pub last: Bytes,
    /// The summary, in a format that the scan defines.
    pub text: Bytes,
}

/// One scan's view of the scan cache of a column family.
pub trait NoteKeeper {
    /// Returns the entry for the range that starts at the row `first`, provided that no row in the
    /// range has changed.
    fn find(&self, first: &[u8]) -> Option<Note>;

    /// Inserts this scan's summary of the range that starts at the row `first`.
    fn leave(&self, first: Bytes, note: Note);
}

/// The identifier of a scan in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ScanNumber(u64);

struct Scan {
    family: Family,
    range: KeyRange,
    /// Keys in the range for which the scan may have read a stale value, or `None` if there are too
    /// many to track.
    written: Option<Vec<Bytes>>,
}

impl Scan {
    /// Returns whether the scan sees the current values of the rows from `first` to `last`.
    fn sees_present(&self, first: &[u8], last: &[u8]) -> bool {
        let is_within = |key: &Bytes| (first..=last).contains(&&key[..]);
        self.written.as_ref().is_some_and(|written| !written.iter().any(is_within))
    }

    fn hear_of(&mut self, key: &Bytes) {
        let is_within = key[..] >= self.range.start[..]
            && self.range.end.as_ref().is_none_or(|end| key[..] < end[..]);
        if is_within {
            self.written.take_if(|written| written.len() >= WRITTEN_MAX);
            self.written.iter_mut().for_each(|written| written.push(key.clone()));
        }
    }
}

/// One node's cached scan results, and the scans in progress that may add to them.
#[derive(Default)]
pub(super) struct Notes {
    /// The entries of each column family, keyed by their first row.
    notes: BTreeMap<Family, BTreeMap<Bytes, Note>>,
    bytes: usize,
    scans: BTreeMap<ScanNumber, Scan>,
    begun: u64,
}

impl Notes {
    /// Registers a scan of `range`. `pending` yields, in order from the start of the range, the
    /// keys whose writes are not yet in the metadata store.
    pub(super) fn begin<'a>(
        &mut self,
        family: Family,
        range: KeyRange,
        pending: impl Iterator<Item = &'a Bytes>,
    ) -> ScanNumber {
        let mut scan = Scan { family, range, written: Some(Vec::new()) };
        pending.take(WRITTEN_MAX + 1).for_each(|key| scan.hear_of(key));
        self.begun += 1;
        self.scans.insert(ScanNumber(self.begun), scan);
        ScanNumber(self.begun)
    }

    pub(super) fn end(&mut self, scan: ScanNumber) {
        self.scans.remove(&scan);
    }

    /// Invalidates cached results for a row that is about to be written or deleted.
    pub(super) fn hear_of(&mut self, family: Family, key: &Bytes) {
        let scans = self.scans.values_mut().filter(|scan| scan.family == family);
        scans.for_each(|scan| scan.hear_of(key));
        self.drop_between(family, key, key);
    }

    /// Returns the entry that starts at `first`, if it is valid for `scan`.
    pub(super) fn find(&self, scan: ScanNumber, first: &[u8]) -> Option<Note> {
        let scan = self.scans.get(&scan)?;
        let note = self.notes.get(&scan.family)?.get(first)?;
        scan.sees_present(first, &note.last).then(|| note.clone())
    }

    /// Inserts the entry of `scan` that starts at `first`, unless it may be stale.
    pub(super) fn leave(&mut self, scan: ScanNumber, first: Bytes, note: Note) {
        let Some(scan) = self.scans.get(&scan).filter(|it| it.sees_present(&first, &note.last))
        else {
            return;
        };
        let (family, bytes) = (scan.family, bytes_of(&first, &note));
        self.drop_between(family, &first, &note.last);
        if self.bytes + bytes > BYTES_MAX {
            (self.notes, self.bytes) = (BTreeMap::new(), 0);
        }
        self.bytes += bytes;
        self.notes.entry(family).or_default().insert(first, note);
    }

    /// Drops the entries that overlap the keys from `first` to `last`.
    fn drop_between(&mut self, family: Family, first: &Bytes, last: &Bytes) {
        let Some(notes) = self.notes.get_mut(&family) else { return };
        while let Some((begin, note)) = notes.range::<Bytes, _>(..=last).next_back()
            && note.last >= *first
        {
            self.bytes -= bytes_of(begin, note);
            notes.remove(&begin.clone());
        }
    }
}

fn bytes_of(first: &Bytes, note: &Note) -> usize {
    first.len() + note.last.len() + note.text.len() + NOTE_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAMILY: Family = Family::Objects;

    fn key(number: u16) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    fn begin(notes: &mut Notes, pending: &[Bytes]) -> ScanNumber {
        notes.begin(FAMILY, KeyRange::prefix(Vec::new()), pending.iter())
    }

    fn leave(notes: &mut Notes, scan: ScanNumber, first: u16, last: u16) {
        notes.leave(scan, key(first), Note { last: key(last), text: Bytes::new() });
    }

    fn firsts(notes: &mut Notes) -> Vec<u16> {
        let scan = begin(notes, &[]);
        (0..=u16::MAX).filter(|first| notes.find(scan, &key(*first)).is_some()).collect()
    }

    #[test]
    fn a_write_takes_the_note_of_its_stretch_whenever_it_comes() {
        let cases = [(9, &[10, 21][..]), (10, &[21]), (15, &[21]), (20, &[21]), (21, &[10])];
        for (written, left) in cases {
            for moment in ["before the scan", "during the scan", "after the scan"] {
                let mut notes = Notes::default();
                let pending = Vec::from_iter((moment == "before the scan").then(|| key(written)));
                let scan = begin(&mut notes, &pending);
                let family = |now| [Family::Votes, FAMILY][usize::from(moment == now)];

                notes.hear_of(family("during the scan"), &key(written));
                leave(&mut notes, scan, 10, 20);
                leave(&mut notes, scan, 21, 30);
                notes.end(scan);
                notes.hear_of(family("after the scan"), &key(written));

                assert_eq!(firsts(&mut notes), left, "{written} {moment}");
            }
        }
    }

    #[test]
    fn a_scan_finds_no_note_about_what_came_after_it() {
        let mut notes = Notes::default();
        let earlier = begin(&mut notes, &[]);
        notes.hear_of(FAMILY, &key(15));
        let later = begin(&mut notes, &[]);

        leave(&mut notes, later, 10, 20);

        assert!(notes.find(earlier, &key(10)).is_none() && notes.find(later, &key(10)).is_some());
    }

    #[test]
    fn a_note_replaces_all_that_it_overlaps() {
        let mut notes = Notes::default();
        let scan = begin(&mut notes, &[]);
        for first in [0, 10, 20, 30, 40] {
            leave(&mut notes, scan, first, first + 9);
        }

        leave(&mut notes, scan, 19, 30);

        assert_eq!(firsts(&mut notes), [0, 19, 40]);
        assert_eq!(notes.bytes, 3 * (NOTE_BYTES + 4));
    }

    #[test]
    fn a_scan_beside_very_many_writes_leaves_no_note() {
        let mut notes = Notes::default();
        let pending: Vec<Bytes> = (0..1_000).map(key).collect();
        let scan = begin(&mut notes, &pending);

        leave(&mut notes, scan, 900, 910);

        assert_eq!(firsts(&mut notes), [0_u16; 0]);
    }

    #[test]
    fn notes_take_no_more_than_their_memory() {
        let mut notes = Notes::default();
        let scan = begin(&mut notes, &[]);

        (0..=u16::MAX).for_each(|first| leave(&mut notes, scan, first, first));

        let firsts = firsts(&mut notes);
        assert!(firsts.len() <= BYTES_MAX / NOTE_BYTES && firsts.contains(&u16::MAX));
    }
}
