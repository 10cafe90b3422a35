//! S3's storage classes (S3 user guide, "Understanding and managing Amazon S3 storage classes").

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Storage class of an object. Lifecycle rules can move an object only to a class that comes later
/// in this order.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum StorageClass {
    /// The default class.
    #[default]
    Standard,
    /// On AWS, this class has fewer replicas. Quorate uses the normal replication factor.
    ReducedRedundancy,
    /// Class for infrequently accessed data.
    StandardIa,
    /// On AWS, objects move between tiers according to access frequency. Quorate does not move
    /// them.
    IntelligentTiering,
    /// On AWS, this class is stored in a single zone.
    OnezoneIa,
    /// Archive class that can be read immediately.
    GlacierIr,
    /// Archive class. AWS requires a restore before a read, but Quorate does not.
    Glacier,
    /// Colder archive class, which also needs no restore in Quorate.
    DeepArchive,
}

/// Error for a string that is not the name of a storage class.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is not a valid storage class; use one of {}", names())]
pub struct InvalidStorageClass {
    /// The rejected string.
    pub text: String,
}

fn names() -> String {
    StorageClass::ALL.map(StorageClass::name).join(", ")
}

impl StorageClass {
    /// All classes, from warmest to coldest.
    pub const ALL: [Self; 8] = [
        Self::Standard,
        Self::ReducedRedundancy,
        Self::StandardIa,
        Self::IntelligentTiering,
        Self::OnezoneIa,
        Self::GlacierIr,
        Self::Glacier,
        Self::DeepArchive,
    ];

    /// Returns the S3 name of the class.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Standard => "STANDARD",
            Self::ReducedRedundancy => "REDUCED_REDUNDANCY",
            Self::StandardIa => "STANDARD_IA",
            Self::IntelligentTiering => "INTELLIGENT_TIERING",
            Self::OnezoneIa => "ONEZONE_IA",
            Self::GlacierIr => "GLACIER_IR",
            Self::Glacier => "GLACIER",
            Self::DeepArchive => "DEEP_ARCHIVE",
        }
    }

    /// Returns the class to report to clients. Archive classes are reported as `GLACIER_IR`,
    /// because some clients (`aws s3 cp`, s5cmd) skip objects that appear to need a restore.
    #[must_use]
    pub const fn reported(self) -> Self {
        match self {
            Self::Glacier | Self::DeepArchive => Self::GlacierIr,
            other => other,
        }
    }

    /// Returns whether the class is intended for infrequently accessed data.
    #[must_use]
    pub const fn is_cold(self) -> bool {
        !matches!(self, Self::Standard | Self::ReducedRedundancy | Self::IntelligentTiering)
    }

    /// Returns whether this is the default class.
    #[must_use]
    pub fn is_standard(&self) -> bool {
        *self == Self::Standard
    }
}

impl fmt::Display for StorageClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for StorageClass {
    type Err = InvalidStorageClass;

    fn from_str(text: &str) -> Result<Self, InvalidStorageClass> {
        let named = Self::ALL.into_iter().find(|class| class.name().eq_ignore_ascii_case(text));
        named.ok_or_else(|| InvalidStorageClass { text: text.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::StorageClass;

    #[test]
    fn classes_round_trip_through_their_s3_names() {
        for class in StorageClass::ALL {
            assert_eq!(class.name().parse(), Ok(class));
            assert_eq!(serde_json::to_value(class).unwrap(), class.name());
        }
        assert!("OUTPOSTS".parse::<StorageClass>().is_err());
    }

    #[test]
    fn reported_classes_never_need_a_restore() {
        for class in StorageClass::ALL {
            assert!(!["GLACIER", "DEEP_ARCHIVE"].contains(&class.reported().name()));
        }
    }
}
