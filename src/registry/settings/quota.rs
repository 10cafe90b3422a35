//! Quotas and usage of buckets and accounts.

use std::fmt;
use std::ops::{Add, AddAssign, Sub};

use serde::{Deserialize, Serialize};

use quorate_base::types::{ByteCount, counted};

/// Object count and total size. Each version counts as an object. Replicas and fragments do not add
/// to the size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageAmount {
    /// Total size in bytes.
    pub bytes: u64,
    /// Number of objects.
    pub objects: u64,
}

impl StorageAmount {
    /// Returns the amount for one object of `bytes` bytes.
    #[must_use]
    pub const fn one(bytes: u64) -> Self {
        Self { bytes, objects: 1 }
    }
}

impl Add for StorageAmount {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_add(other.bytes),
            objects: self.objects.saturating_add(other.objects),
        }
    }
}

impl AddAssign for StorageAmount {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Sub for StorageAmount {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_sub(other.bytes),
            objects: self.objects.saturating_sub(other.objects),
        }
    }
}

impl std::iter::Sum for StorageAmount {
    fn sum<I: Iterator<Item = Self>>(amounts: I) -> Self {
        amounts.fold(Self::default(), Add::add)
    }
}

/// The multipart uploads that are neither completed nor aborted. Their bytes count towards quotas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenUploads {
    /// The number of uploads.
    pub uploads: u64,
    /// The number of parts that they have stored.
    pub parts: u64,
    /// The total size of those parts, in bytes.
    pub bytes: u64,
}

/// The contents of a bucket, or of one of its index shards, as quotas count them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The objects, including their noncurrent versions.
    pub objects: StorageAmount,
    /// The open multipart uploads.
    pub open_uploads: OpenUploads,
}

impl Usage {
    /// Returns the amount that is compared with a quota. An open upload adds its bytes, but does
    /// not count as an object.
    #[must_use]
    pub fn charged(self) -> StorageAmount {
        self.objects + StorageAmount { bytes: self.open_uploads.bytes, objects: 0 }
    }
}

impl std::iter::Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(usages: I) -> Self {
        usages.fold(Self::default(), |sum, Self { objects, open_uploads: other }| Self {
            objects: sum.objects + objects,
            open_uploads: OpenUploads {
                uploads: sum.open_uploads.uploads.saturating_add(other.uploads),
                parts: sum.open_uploads.parts.saturating_add(other.parts),
                bytes: sum.open_uploads.bytes.saturating_add(other.bytes),
            },
        })
    }
}

/// Storage limits for a bucket, or for all buckets of an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Quota {
    /// Maximum total size in bytes, or `None` for no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Maximum number of objects, or `None` for no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objects: Option<u64>,
}

impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.bytes, self.objects) {
            (None, None) => f.write_str("no limit"),
            (Some(bytes), None) => write!(f, "{}", ByteCount(bytes)),
            (None, Some(objects)) => f.write_str(&counted(objects, "object")),
            (Some(bytes), Some(objects)) => {
                write!(f, "{} and {}", ByteCount(bytes), counted(objects, "object"))
            }
        }
    }
}

impl Quota {
    /// Returns whether the quota has no limits.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether `amount` is within the limits.
    #[must_use]
    pub fn allows(&self, amount: StorageAmount) -> bool {
        self.bytes.is_none_or(|limit| amount.bytes <= limit)
            && self.objects.is_none_or(|limit| amount.objects <= limit)
    }
}

#[cfg(test)]
mod tests {
    use super::{Quota, StorageAmount};

    #[test]
    fn quota_limits_are_inclusive() {
        let quota = Quota { bytes: Some(10), objects: Some(2) };

        assert!(quota.allows(StorageAmount::one(4) + StorageAmount::one(6)));
        assert!(!quota.allows(StorageAmount::one(11)));
        assert!(!quota.allows([StorageAmount::one(0); 3].into_iter().sum()));
        assert!(Quota::default().allows(StorageAmount { bytes: u64::MAX, objects: u64::MAX }));
    }
}
