//! The rules for when the notes about a pack make its review due. This module performs no I/O.

use std::time::Duration;

use bytes::Bytes;

use quorate_base::causality::HybridTime;
use quorate_catalog::PackSettings;
use quorate_catalog::index::{NoteState, PackNote};

/// The number of grace periods for which notes are gathered before a review, unless they already
/// show that the pack is sparse. By default this is one day.
const GATHER_GRACE_PERIODS: u32 = 24;
/// The number of grace periods by which each replica follows the previous one. The previous replica
/// needs two periods to free a pack.
const STAGGER_GRACE_PERIODS: u32 = 3;

/// The inputs that decide when this node reviews a pack.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReviewDelays {
    /// The current time, in milliseconds since the Unix epoch.
    pub(crate) now: u64,
    pub(crate) grace: Duration,
    pub(crate) settings: PackSettings,
    /// Whether this node may currently write packs.
    pub(crate) may_repack: bool,
}

impl ReviewDelays {
    fn has_passed(&self, time: HybridTime, delay: Duration) -> bool {
        Duration::from_millis(self.now.saturating_sub(time.millis())) >= delay
    }

    /// Returns whether a pack with `dead` of `total` bytes should be repacked.
    pub(crate) fn is_wasteful(&self, dead: u64, total: u64, since: HybridTime) -> bool {
        // The segment logs need half of the period to erase a freed pack, and the reviews and grace
        // periods need some of the rest.
        let after = self.settings.repack_after / 5 * 2;
        self.is_sparse(dead, total)
            || (dead > 0 && !after.is_zero() && self.has_passed(since, after))
    }

    fn is_sparse(&self, dead: u64, total: u64) -> bool {
        total.saturating_sub(dead).saturating_mul(100)
            < total.saturating_mul(u64::from(self.settings.repack_below))
    }
}

/// All of this node's notes about one pack.
#[derive(Clone, Debug)]
pub(crate) struct PackNotes {
    /// The combination of the notes, with the time of the newest one.
    pub(crate) summary: PackNote,
    pub(crate) keys: Vec<Bytes>,
    /// The time of the oldest note that no review has covered.
    unreviewed_since: Option<HybridTime>,
}

impl PackNotes {
    pub(crate) fn new(note: PackNote) -> Self {
        let unreviewed_since = (note.state == NoteState::Dropped).then_some(note.written);
        Self { keys: vec![note.key()], summary: note, unreviewed_since }
    }

    /// Adds a note that is newer than the previous ones. The newest note determines the state, so
    /// any dropped reference restarts the read grace period.
    pub(crate) fn add(&mut self, note: PackNote) {
        self.keys.push(note.key());
        if note.state == NoteState::Dropped {
            self.unreviewed_since.get_or_insert(note.written);
        }
        self.summary = PackNote {
            dead: self.summary.dead.saturating_add(note.dead).min(note.pack.length),
            dead_since: self.summary.dead_since.min(note.dead_since),
            ..note
        };
    }

    /// Returns whether the pack is due for a review on a node that has `rank` live replicas before
    /// it.
    pub(crate) fn is_due(&self, delays: &ReviewDelays, rank: u32) -> bool {
        let PackNote { pack, state, dead, dead_since, written, .. } = self.summary;
        if state == NoteState::Unreferenced {
            return delays.has_passed(written, delays.grace);
        }
        let stagger = delays.grace * STAGGER_GRACE_PERIODS * rank;
        let gather = delays.grace * GATHER_GRACE_PERIODS + stagger;
        if self.unreviewed_since.is_some_and(|since| delays.has_passed(since, gather)) {
            return true;
        }
        // Wait for a pause in the deletions, so that a bulk deletion does not repack members that
        // it is about to delete.
        delays.has_passed(written, delays.grace + stagger)
            && delays.is_wasteful(dead, pack.length, dead_since)
            && (delays.may_repack || self.unreviewed_since.is_some())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;

    use super::{NoteState, PackNote, PackNotes, ReviewDelays};
    use quorate_base::causality::HybridTime;
    use quorate_base::types::ExtentId;
    use quorate_blob::{ExtentRef, ObjectName};
    use quorate_catalog::PackSettings;

    const HOUR: u64 = 3_600_000;

    fn note(state: NoteState, dead: u64, hour: u64) -> PackNote {
        let pack = ExtentRef { id: ExtentId::from_bytes([1; 16]), length: 100, code: None };
        let object = ObjectName { routing: Bytes::new(), sort: Bytes::new() };
        let time = HybridTime::from_millis(hour * HOUR);
        PackNote { state, ..PackNote::dropped(pack, (object, 3), dead, time) }
    }

    /// Returns the first hour at which the notes are due.
    fn due_hour(notes: &[PackNote], rank: u32) -> Option<u64> {
        let mut all = PackNotes::new(notes[0].clone());
        notes[1..].iter().for_each(|note| all.add(note.clone()));
        let (grace, settings) = (Duration::from_millis(HOUR), PackSettings::default());
        (0..1_000).find(|hour| {
            all.is_due(&ReviewDelays { now: hour * HOUR, grace, settings, may_repack: true }, rank)
        })
    }

    #[test]
    fn few_deletions_are_gathered_for_a_day() {
        let notes = [note(NoteState::Dropped, 5, 0), note(NoteState::Dropped, 10, 5)];
        assert_eq!(due_hour(&notes, 0), Some(24));
    }

    #[test]
    fn sparse_pack_is_reviewed_after_a_pause_by_one_replica_at_a_time() {
        let notes = [note(NoteState::Reviewed, 10, 0), note(NoteState::Dropped, 6, 5)];
        assert_eq!([0, 1].map(|rank| due_hour(&notes, rank)), [Some(6), Some(9)]);
    }

    #[test]
    fn one_deletion_leads_to_a_repack_after_twelve_days() {
        assert_eq!(due_hour(&[note(NoteState::Reviewed, 1, 0)], 0), Some(12 * 24));
    }

    #[test]
    fn dropped_reference_cancels_the_verdict_that_a_pack_is_unreferenced() {
        let mut notes = PackNotes::new(note(NoteState::Unreferenced, 100, 0));
        notes.add(note(NoteState::Dropped, 1, 1));
        assert_eq!(notes.summary.state, NoteState::Dropped);
    }
}
