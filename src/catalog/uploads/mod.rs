//! Multipart uploads: creation, parts, listing, completion and abort.

mod abort;
mod assembly;
mod completion;
mod composite;
mod conditional_completion;
mod handle;
mod late_encryption;
mod list;
mod parts;
mod standing;
mod whole_checksum;

pub use assembly::Completion;
pub use handle::Uploads;
pub use list::{ListParts, ListUploads, PartsPage, UploadsPage};
pub use parts::{NamedPart, NewPart};
pub use whole_checksum::WholeChecksum;
