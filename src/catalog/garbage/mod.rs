//! The records of dropped references, which the write hook stores for the garbage collector.

mod pack_note;
mod queue;

pub(crate) use pack_note::NOTES_PREFIX;
pub use pack_note::{NoteState, PackNote};
pub use queue::{
    ExtentRole, GcEntry, GcEntryKey, GcEntryKind, Referrers, body_of_upload_row, extents_of_body,
    extents_of_object, extents_of_upload, extents_of_version, upload_id,
};
pub(crate) use queue::{queue_garbage, queue_object_garbage};
