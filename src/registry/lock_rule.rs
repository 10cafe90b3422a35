//! Object lock rules for new versions in a bucket (S3 user guide, "Locking objects with Object
//! Lock"). This module performs no I/O.

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;

/// Strictness with which a version is protected from deletion during its retention period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionMode {
    /// Callers with the bypass permission may delete the version if they request the bypass
    /// explicitly.
    #[serde(rename = "g")]
    Governance,
    /// No caller may delete the version.
    #[serde(rename = "c")]
    Compliance,
}

/// Retention period of one version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Retention mode.
    #[serde(rename = "m")]
    pub mode: RetentionMode,
    /// Time from which the version is no longer protected.
    #[serde(rename = "u")]
    pub until: UnixMillis,
}

/// Object lock state of a new bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectLocking {
    /// Object lock is disabled, and can be enabled later.
    #[default]
    #[serde(rename = "0")]
    Off,
    /// Object lock is permanently enabled.
    #[serde(rename = "1")]
    On,
}

/// Default retention period for new versions in a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionPeriod {
    /// Period in days.
    #[serde(rename = "d")]
    Days(u32),
    /// Period in years of 365 days.
    #[serde(rename = "y")]
    Years(u32),
}

/// Object lock configuration of a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRule {
    /// Retention for versions that are written without an explicit retention.
    #[serde(rename = "d", default, skip_serializing_if = "Option::is_none")]
    pub default: Option<(RetentionMode, RetentionPeriod)>,
}

const DAY_MILLIS: u64 = 24 * 3_600 * 1_000;

impl RetentionPeriod {
    const fn millis(self) -> u64 {
        let days = match self {
            Self::Days(days) => days as u64,
            Self::Years(years) => years as u64 * 365,
        };
        days * DAY_MILLIS
    }
}

impl LockRule {
    /// Returns the default retention for a version written at `now`.
    #[must_use]
    pub fn retention(&self, now: UnixMillis) -> Option<Retention> {
        let (mode, period) = self.default?;
        Some(Retention { mode, until: UnixMillis(now.0.saturating_add(period.millis())) })
    }
}
