//! Multipart uploads: creation, parts, listing, completion and abort.

mod abort;
mod assembly;
mod completion;
mod conditional_completion;
mod current_record;
mod expiry;
mod handle;
mod import;
mod late_encryption;
mod list;
mod lookup;
mod object_checksum;
mod parts;
mod preparation;
mod staging;
mod transition;

pub use assembly::CompletionRequest;
pub use expiry::abort_time;
pub use handle::Uploads;
pub use import::is_import_upload;
pub use list::{ListParts, ListUploads, PartsPage, UploadsPage};
pub use object_checksum::ExpectedChecksum;
pub use parts::{CompletedPart, NewPart};
pub use preparation::PreparedCompletion;
pub use staging::{CHUNKS_MAX, StagedBody};
