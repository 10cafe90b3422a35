//! API types for the rate limits of buckets and credentials.

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use quorate_registry::settings::{RateLimits, RateLimitsChange};

use super::api::{BucketInfo, KeyInfo};
use super::error::AdminError;

/// A credential with the number and the rate limits of its account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyReport {
    /// The credential.
    #[serde(flatten)]
    pub key: KeyInfo,
    /// The twelve-digit number that identifies the credential's account in ARNs.
    #[serde(default)]
    pub account_number: String,
    /// The rate limits of the credential's account.
    #[serde(default)]
    pub rate_limits: RateLimits,
}

/// A bucket with its settings and rate limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketSummary {
    /// The bucket and its settings.
    #[serde(flatten)]
    pub bucket: BucketInfo,
    /// The bucket's rate limits.
    #[serde(default)]
    pub rate_limits: RateLimits,
}

/// The operations on rate limits. The node implements this trait.
#[async_trait]
pub trait RateLimitControl: Send + Sync {
    /// Returns the rate limits of the account with this owner ID.
    fn account_limits(&self, owner_id: &str) -> RateLimits;

    /// Returns the rate limits of the bucket with this name.
    fn bucket_limits(&self, name: &str) -> RateLimits;

    /// Changes the rate limits of the account with this owner ID.
    async fn change_account_limits(
        &self,
        owner_id: &str,
        change: RateLimitsChange,
    ) -> Result<(), AdminError>;

    /// Changes the rate limits of the bucket with this name, and returns the bucket.
    async fn change_bucket_limits(
        &self,
        name: &str,
        change: RateLimitsChange,
    ) -> Result<BucketInfo, AdminError>;
}
