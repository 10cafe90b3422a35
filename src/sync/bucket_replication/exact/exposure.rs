//! The ways in which the holder of a target's access key could erase the history of a destination.

use serde::{Deserialize, Serialize};

/// The most serious gap in the protection of a destination from its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exposure {
    /// The destination has no versions.
    Unversioned,
    /// The sender may delete versions.
    Versions,
    /// The sender may change the settings that retain versions.
    Settings,
    /// The sender may change key-value entries without leaving a history.
    Entries,
    /// A gap that a later release reports.
    #[serde(other)]
    Other,
}

impl Exposure {
    /// Returns the cause and the remedy, for operators.
    pub(crate) const fn describe(self) -> &'static str {
        match self {
            Self::Unversioned => "it has no versions; enable versioning on both sides",
            Self::Versions => "its versions can be deleted; deny s3:DeleteObjectVersion there",
            Self::Settings => {
                "the target's key may change its lifecycle rules, versioning or policy; restrict it"
            }
            Self::Entries => {
                "its key-value entries are unprotected; give it a history, and allow the target's \
                 key kv:Replicate instead of kv:PutValue and kv:DeleteValue"
            }
            Self::Other => "it reports a cause that this release does not know",
        }
    }
}
