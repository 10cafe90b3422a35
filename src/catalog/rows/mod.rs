//! The stored records of objects, versions and uploads, and their merge rules. This module performs
//! no I/O.

mod field_stamps;
mod object;
mod outbox;
mod stamps;
mod upload;
mod version;
mod version_state;
mod withdrawal;

pub(super) use super::model::version_name::{
    VersionId, VersionName, parse_version_key, version_row_of, versions_of_key, versions_prefix,
};
pub use field_stamps::LockVector;
pub use object::{
    BodyLocation, ObjectRow, PackedBody, StoredObject, VersionLocation, VersionState,
};
pub(super) use outbox::OUTBOX_FORMAT;
pub use outbox::{ChangeSummary, Entry, Failure, Outbox, OutboxRow, PendingChange};
pub use stamps::{ChangeStamp, SourceStamps, Stamps};
pub(super) use upload::AttemptProgress;
pub use upload::{UploadKind, UploadRow, UploadState};
pub use version::{VersionContents, VersionRow};
pub(super) use version_state::PendingVersion;
pub use version_state::without_data;
pub use withdrawal::{Succession, Withdrawal};

#[cfg(test)]
mod tests;
