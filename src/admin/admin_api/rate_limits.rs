//! API types for the rate limits of buckets and credentials.

use serde::{Deserialize, Serialize};

use quorate_registry::settings::RateLimits;

use super::api::{BucketInfo, KeyInfo};

/// A credential with the number and the rate limits of its account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyReport {
    /// The credential.
    #[serde(flatten)]
    pub key: KeyInfo,
    /// The twelve-digit number that identifies the credential's account in ARNs.
    pub account_number: String,
    /// The rate limits of the credential's account.
    pub rate_limits: RateLimits,
}

/// A bucket with its settings and rate limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketSummary {
    /// The bucket and its settings.
    #[serde(flatten)]
    pub bucket: BucketInfo,
    /// The bucket's rate limits.
    pub rate_limits: RateLimits,
}
