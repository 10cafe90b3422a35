//! Pack notes, which record that a pack may contain dead data.
//!
//! Notes are stored at the end of the garbage collection queue, ordered by pack. They only schedule
//! reviews: a wrong or duplicate note never causes a deletion.

use bytes::Bytes;
use quorate_base::causality::HybridTime;
use quorate_base::codec::{EncodeError, Format, encode_format};
use quorate_base::types::ExtentId;
use quorate_blob::{ExtentRef, ObjectName};
use quorate_store::{Batch, Family};
use serde::{Deserialize, Serialize};

/// The key prefix of all notes. Other queue entries begin with a lower partition number.
pub(crate) const NOTES_PREFIX: [u8; 4] = [0xff; 4];

/// The event that a note records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoteState {
    /// References may have been dropped since the last review.
    #[serde(rename = "d")]
    Dropped,
    /// A review found both live and dead members.
    #[serde(rename = "r")]
    Reviewed,
    /// A review found that nothing references the pack, or ever will.
    #[serde(rename = "u")]
    Unreferenced,
}

/// A note about a pack, stored in [`Family::Unrefs`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackNote {
    /// The extent of the pack.
    #[serde(rename = "p")]
    pub pack: ExtentRef,
    /// A member or the name of the pack. Its replicas take turns in reviewing the pack.
    #[serde(rename = "o")]
    pub object: ObjectName,
    /// The replication factor of the members' rows.
    #[serde(rename = "n")]
    pub n: u8,
    /// The event.
    #[serde(rename = "e")]
    pub state: NoteState,
    /// The estimated number of dead bytes that this note accounts for.
    #[serde(rename = "d")]
    pub dead: u64,
    /// The time at which the first of these bytes became dead.
    #[serde(rename = "f")]
    pub dead_since: HybridTime,
    /// The time at which the note was written.
    #[serde(rename = "t")]
    pub written: HybridTime,
}

impl Format for PackNote {
    const NAME: &'static str = "pack note";
    /// The other entries of the queue have format 1.
    const NUMBER: u16 = 2;
}

impl PackNote {
    /// Creates a note that `dead` bytes of `pack` may have lost their reference at `now`.
    pub fn dropped(
        pack: ExtentRef,
        (object, n): (ObjectName, u8),
        dead: u64,
        now: HybridTime,
    ) -> Self {
        Self { pack, object, n, state: NoteState::Dropped, dead, dead_since: now, written: now }
    }

    /// Returns the key prefix of the notes about `pack`.
    pub fn prefix(pack: ExtentId) -> Vec<u8> {
        [&NOTES_PREFIX[..], pack.as_bytes()].concat()
    }

    /// Returns the key of this note. A later note has another key, so a review that deletes the
    /// notes that it has read cannot delete a note that arrived meanwhile.
    pub fn key(&self) -> Bytes {
        [&Self::prefix(self.pack.id)[..], &self.written.0.to_be_bytes()].concat().into()
    }

    /// Adds this note to `batch`.
    pub fn store(&self, batch: &mut Batch) -> Result<(), EncodeError> {
        batch.put(Family::Unrefs, self.key(), encode_format(self)?);
        Ok(())
    }
}
