//! The stored records of objects, versions and uploads, and their merge rules. This module performs
//! no I/O.

mod lineup;
mod object;
mod upload;
mod version;

pub(super) use super::version_name::{
    VersionId, VersionName, version_of, version_row_of, versions_of_key, versions_prefix,
};
pub(super) use lineup::{Entry, repeated};
pub(super) use object::{BodyPlace, Lineup, LiveObject, ObjectRow, Place};
pub(super) use upload::{Progress, UploadKind, UploadRow, UploadState};
pub(super) use version::{KeptVersion, VersionRow};

#[cfg(test)]
mod tests;
