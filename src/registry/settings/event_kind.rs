//! The kinds of change that an object can undergo, and their S3 event names (S3 user guide, "Event
//! notification types and destinations").

use serde::{Deserialize, Serialize};

/// The kind of a change to an object. The variant names are part of the disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EventKind {
    /// PutObject created or appended to the object.
    Put,
    /// A browser form created the object.
    Post,
    /// CopyObject created the object or replaced its headers.
    Copy,
    /// A multipart upload created the object.
    Complete,
    /// A client permanently deleted the object or one of its versions.
    Delete,
    /// A client added a delete marker.
    DeleteMarker,
    /// A lifecycle rule permanently deleted the object or one of its versions.
    Expire,
    /// A lifecycle rule added a delete marker.
    ExpireMarker,
    /// The object moved to another storage class.
    Transition,
    /// The tags were replaced.
    PutTagging,
    /// The tags were removed.
    DeleteTagging,
    /// The access control list was replaced.
    PutAcl,
    /// The retention period was changed.
    PutRetention,
    /// The legal hold was changed.
    PutLegalHold,
    /// Nothing changed, but a backfill or a resync queued the object for a destination.
    Existing,
}

impl EventKind {
    /// Returns the S3 event name, or `None` for a kind that causes no notification.
    #[must_use]
    pub const fn name(self) -> Option<&'static str> {
        Some(match self {
            Self::Put => "s3:ObjectCreated:Put",
            Self::Post => "s3:ObjectCreated:Post",
            Self::Copy => "s3:ObjectCreated:Copy",
            Self::Complete => "s3:ObjectCreated:CompleteMultipartUpload",
            Self::Delete => "s3:ObjectRemoved:Delete",
            Self::DeleteMarker => "s3:ObjectRemoved:DeleteMarkerCreated",
            Self::Expire => "s3:LifecycleExpiration:Delete",
            Self::ExpireMarker => "s3:LifecycleExpiration:DeleteMarkerCreated",
            Self::Transition => "s3:LifecycleTransition",
            Self::PutTagging => "s3:ObjectTagging:Put",
            Self::DeleteTagging => "s3:ObjectTagging:Delete",
            Self::PutAcl => "s3:ObjectAcl:Put",
            Self::PutRetention => "s3:ObjectRetention:Put",
            Self::PutLegalHold => "s3:ObjectLegalHold:Put",
            Self::Existing => return None,
        })
    }

    /// Returns whether an event name from a configuration selects this kind. The name may end with
    /// `*`.
    #[must_use]
    pub fn is_selected_by(self, pattern: &str) -> bool {
        self.name().is_some_and(|name| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == pattern,
        })
    }

    /// Returns whether the change stored a new object.
    #[must_use]
    pub const fn is_creation(self) -> bool {
        matches!(self, Self::Put | Self::Post | Self::Copy | Self::Complete)
    }

    /// Returns whether the change deleted an object or a version, or added a delete marker.
    #[must_use]
    pub const fn is_deletion(self) -> bool {
        matches!(self, Self::Delete | Self::DeleteMarker | Self::Expire | Self::ExpireMarker)
    }

    /// Returns whether the change affected only the tags, the access control list or the locks.
    #[must_use]
    pub const fn is_metadata_change(self) -> bool {
        matches!(
            self,
            Self::PutTagging
                | Self::DeleteTagging
                | Self::PutAcl
                | Self::PutRetention
                | Self::PutLegalHold
        )
    }
}
