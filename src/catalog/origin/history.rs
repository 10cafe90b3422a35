//! The versions of a key in the source of a migration.
//!
//! A copy stores the noncurrent versions first, and the object record last. The key is vacant until
//! then, so clients see its whole history either in the source or in the bucket.

use std::collections::BTreeMap;

use bytes::Bytes;

use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_registry::BucketRecord;

use super::{OriginObject, OriginPage, OriginReader, import_of};
use crate::rows::{VersionId, VersionLocation, VersionName, VersionState};

/// The target of the imports that belong to a migration. No real target can have this name.
pub const MIGRATION_TARGET: &str = "(migration)";

/// Returns whether a migration is importing the bucket.
#[must_use]
pub fn is_migrating(bucket: &BucketRecord) -> bool {
    import_of(bucket).is_some_and(|import| import.target == MIGRATION_TARGET)
}

/// The identity of a version in the origin.
#[derive(Clone, Copy, Debug)]
pub struct OriginVersion {
    /// The name that the copy gets.
    pub name: VersionName,
    /// Whether the version has the ID `null`.
    pub is_null: bool,
    /// The modification time.
    pub modified: UnixMillis,
}

impl OriginVersion {
    /// Returns the only version of a key in an origin without history.
    #[must_use]
    pub const fn only(modified: UnixMillis) -> Self {
        Self { name: VersionName::FIRST, is_null: true, modified }
    }

    /// Returns the version ID.
    #[must_use]
    pub const fn id(self) -> VersionId {
        if self.is_null { VersionId::Null } else { VersionId::Named(self.name) }
    }

    /// Returns whether a request for `id` means this version.
    #[must_use]
    pub fn has_id(self, id: VersionId) -> bool {
        if self.is_null { id == VersionId::Null } else { id.selects(self.name) }
    }

    pub(crate) const fn written(self) -> HybridTime {
        HybridTime::from_millis(self.modified.0)
    }
}

/// The result of looking a version up in the origin.
pub enum VersionRead {
    /// The origin does not have the version.
    Absent,
    /// The key is no longer vacant, or the import has ended.
    Copied,
    /// The version is a delete marker.
    Marker(OriginVersion),
    /// The version is an object. It has a reader if its data was requested.
    Object(OriginVersion, Box<OriginObject>, Option<OriginReader>),
}

/// The versions of keys, newest first. A delete marker has no object.
pub type Histories = BTreeMap<Bytes, Vec<(OriginVersion, Option<OriginObject>)>>;

/// A page of the origin's keys with all their versions.
#[derive(Default)]
pub struct HistoryPage {
    /// The keys and common prefixes.
    pub page: OriginPage,
    /// The versions of those keys. A key without an entry has only a `null` version.
    pub histories: Histories,
}

/// The place of a copy among the versions of its key.
#[derive(Clone, Copy, Debug)]
pub enum ImportPlace {
    /// The key has only this object, as in a bucket without versioning.
    Only,
    /// The version is stored in its own row.
    Noncurrent(OriginVersion),
    /// The version is the newest, and completes the copy of its key.
    Current {
        /// The version.
        version: OriginVersion,
        /// The name of an older version with the ID `null`.
        noncurrent_null: Option<VersionName>,
    },
}

impl ImportPlace {
    /// Returns the versioning state that the object record gets.
    pub(crate) fn version_state(self) -> Option<VersionState> {
        let Self::Current { version, noncurrent_null } = self else { return None };
        let (OriginVersion { name, is_null, .. }, location) =
            (version, VersionLocation::ObjectRecord);
        Some(VersionState {
            name,
            is_null,
            location,
            noncurrent_null,
            replaced: None,
            has_others: true,
        })
    }
}
