//! The rate limits of buckets and accounts, as they are stored and changed.

use std::fmt;

use serde::{Deserialize, Serialize};

use quorate_base::types::{ByteCount, counted};

/// The lowest limit on bytes per second. At lower rates, clients would time out between the pieces
/// of a transfer.
const BYTES_PER_SECOND_MIN: u64 = 1 << 10;

/// A quantity whose rate can be limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RateKind {
    /// Requests that change nothing.
    Reads,
    /// Requests that write or delete.
    Writes,
    /// Requests that list buckets, keys, versions, uploads or parts.
    Lists,
    /// Bytes of objects and values that are read.
    ReadBytes,
    /// Bytes of objects and values that are written.
    WriteBytes,
}

impl RateKind {
    /// Every kind, in display order.
    pub const ALL: [Self; 5] =
        [Self::Reads, Self::Writes, Self::Lists, Self::ReadBytes, Self::WriteBytes];

    /// Returns the name that JSON fields and metric labels use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Reads => "reads",
            Self::Writes => "writes",
            Self::Lists => "lists",
            Self::ReadBytes => "read_bytes",
            Self::WriteBytes => "write_bytes",
        }
    }

    /// Describes a limit of `rate` per second, such as `100 reads/s`.
    #[must_use]
    pub fn describe(self, rate: u64) -> String {
        match self {
            Self::Reads => format!("{}/s", counted(rate, "read")),
            Self::Writes => format!("{}/s", counted(rate, "write")),
            Self::Lists => format!("{}/s", counted(rate, "listing")),
            Self::ReadBytes => format!("{}/s read", ByteCount(rate)),
            Self::WriteBytes => format!("{}/s written", ByteCount(rate)),
        }
    }
}

/// The rate limits of a bucket or an account. Each node applies them to the requests that it
/// receives. An omitted field means that there is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RateLimits {
    /// The maximum number of read requests per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reads: Option<u64>,
    /// The maximum number of write and delete requests per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes: Option<u64>,
    /// The maximum number of listing requests per second. Without this limit, listings count as
    /// reads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lists: Option<u64>,
    /// The maximum number of bytes read per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_bytes: Option<u64>,
    /// The maximum number of bytes written per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_bytes: Option<u64>,
}

/// A change to rate limits. An omitted field keeps its current value, and 0 removes the limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RateLimitsChange {
    /// The new limit on read requests per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reads: Option<u64>,
    /// The new limit on write and delete requests per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes: Option<u64>,
    /// The new limit on listing requests per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lists: Option<u64>,
    /// The new limit on bytes read per second, which must be at least 1024.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_bytes: Option<u64>,
    /// The new limit on bytes written per second, which must be at least 1024.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_bytes: Option<u64>,
}

/// The error for a limit on bytes per second that is too low.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot set a rate limit of {}: the minimum is {}/s; use a higher limit",
    self.kind.describe(self.rate),
    ByteCount(BYTES_PER_SECOND_MIN)
)]
pub struct RateTooLow {
    kind: RateKind,
    rate: u64,
}

impl RateLimits {
    /// Returns whether no limit is set.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the limit on `kind` per second, or `None` if there is no limit.
    #[must_use]
    pub const fn get(&self, kind: RateKind) -> Option<u64> {
        match kind {
            RateKind::Reads => self.reads,
            RateKind::Writes => self.writes,
            RateKind::Lists => self.lists,
            RateKind::ReadBytes => self.read_bytes,
            RateKind::WriteBytes => self.write_bytes,
        }
    }

    /// Returns these limits with `change` applied.
    #[must_use]
    pub fn changed(self, change: RateLimitsChange) -> Self {
        let merge = |new: Option<u64>, old: Option<u64>| new.or(old).filter(|rate| *rate > 0);
        Self {
            reads: merge(change.reads, self.reads),
            writes: merge(change.writes, self.writes),
            lists: merge(change.lists, self.lists),
            read_bytes: merge(change.read_bytes, self.read_bytes),
            write_bytes: merge(change.write_bytes, self.write_bytes),
        }
    }
}

impl fmt::Display for RateLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |kind: RateKind| self.get(kind).map(|rate| kind.describe(rate));
        let limits: Vec<String> = RateKind::ALL.into_iter().filter_map(describe).collect();
        if limits.is_empty() { f.write_str("no limit") } else { f.write_str(&limits.join(", ")) }
    }
}

impl RateLimitsChange {
    /// Returns whether the change has no effect on any limits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the limits that the change sets, without those that it removes.
    #[must_use]
    pub fn new_limits(self) -> RateLimits {
        RateLimits::default().changed(self)
    }

    /// Validates the limits that the change sets.
    ///
    /// # Errors
    /// Returns an error if a limit on bytes per second is below 1 KiB/s.
    pub fn validate(self) -> Result<(), RateTooLow> {
        for kind in [RateKind::ReadBytes, RateKind::WriteBytes] {
            if let Some(rate) = self.new_limits().get(kind)
                && rate < BYTES_PER_SECOND_MIN
            {
                return Err(RateTooLow { kind, rate });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{RateLimits, RateLimitsChange};

    #[test]
    fn a_change_sets_keeps_and_removes_limits() {
        let before = RateLimits { reads: Some(5), writes: Some(6), ..RateLimits::default() };
        let change = RateLimitsChange { writes: Some(0), lists: Some(1), ..Default::default() };

        let after = before.changed(change);

        assert_eq!(after, RateLimits { reads: Some(5), lists: Some(1), ..RateLimits::default() });
        assert_eq!(after.to_string(), "5 reads/s, 1 listing/s");
    }

    #[test]
    fn byte_rates_below_the_minimum_are_rejected() {
        let validate =
            |rate| RateLimitsChange { write_bytes: Some(rate), ..Default::default() }.validate();

        assert!(validate(0).is_ok() && validate(1024).is_ok());
        assert_eq!(
            validate(1023).unwrap_err().to_string(),
            "cannot set a rate limit of 1023 B/s written: the minimum is 1 KiB/s; use a higher limit"
        );
    }

    #[test]
    fn a_change_with_an_unknown_field_is_rejected() {
        assert!(serde_json::from_str::<RateLimitsChange>(r#"{"requests": 5}"#).is_err());
    }
}
