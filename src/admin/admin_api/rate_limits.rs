//! The routes that change rate limits, and the handlers that add the limits to the reports on
//! buckets and credentials.

use std::sync::Arc;

use async_trait::async_trait;
use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::routing::patch;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use quorate_registry::settings::policy::AccountNumber;
use quorate_registry::settings::{AccessLogging, RateLimits, RateLimitsChange, Website};

use super::api::{BucketInfo, KeyInfo};
use super::control::ClusterControl;
use super::error::{AdminError, ErrorKind};
use super::ranges::BucketDetails;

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

/// A bucket with its settings, usage, redundancy and rate limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketReport {
    /// The bucket with its settings, usage and redundancy.
    #[serde(flatten)]
    pub details: BucketDetails,
    /// The bucket's rate limits.
    #[serde(default)]
    pub rate_limits: RateLimits,
    /// The destination of the bucket's server access logs; `null` if logging is disabled.
    #[serde(default)]
    pub logging: Option<AccessLogging>,
    /// The bucket's static website configuration; `null` if the bucket is not a website.
    #[serde(default)]
    pub website: Option<Website>,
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

impl KeyReport {
    pub(super) fn new(control: &dyn ClusterControl, key: KeyInfo) -> Self {
        let limits = control.rate_limits().map(|limits| limits.account_limits(&key.owner_id));
        let account_number = AccountNumber::of(&key.owner_id).to_string();
        Self { key, account_number, rate_limits: limits.unwrap_or_default() }
    }
}

impl BucketSummary {
    pub(super) fn new(control: &dyn ClusterControl, bucket: BucketInfo) -> Self {
        Self { rate_limits: bucket_limits(control, &bucket.name), bucket }
    }
}

impl BucketReport {
    pub(super) fn new(control: &dyn ClusterControl, details: BucketDetails) -> Self {
        let name = &details.bucket.name;
        let (rate_limits, logging) = (bucket_limits(control, name), control.bucket_logging(name));
        let website = control.bucket_website(name);
        Self { details, rate_limits, logging, website }
    }
}

fn bucket_limits(control: &dyn ClusterControl, name: &str) -> RateLimits {
    control.rate_limits().map(|limits| limits.bucket_limits(name)).unwrap_or_default()
}

pub(super) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new()
        .route("/v1/buckets/{name}/rate-limits", patch(change_bucket_limits))
        .route("/v1/keys/{id}/rate-limits", patch(change_account_limits))
}

type ChangeBody = Result<Json<RateLimitsChange>, JsonRejection>;

/// Returns the rate limit operations of `control`, and the change in the request body.
fn prepare(
    control: &dyn ClusterControl,
    body: ChangeBody,
) -> Result<(&dyn RateLimitControl, RateLimitsChange), AdminError> {
    let Json(change) =
        body.map_err(|rejection| AdminError::new(ErrorKind::Invalid, rejection.body_text()))?;
    let unsupported =
        || AdminError::new(ErrorKind::NotFound, "this node does not support rate limits");
    Ok((control.rate_limits().ok_or_else(unsupported)?, change))
}

async fn change_bucket_limits(
    State(control): State<Arc<dyn ClusterControl>>,
    Path(name): Path<String>,
    body: ChangeBody,
) -> Result<Json<BucketSummary>, AdminError> {
    let (limits, change) = prepare(&*control, body)?;
    let bucket = limits.change_bucket_limits(&name, change).await?;
    Ok(Json(BucketSummary::new(&*control, bucket)))
}

async fn change_account_limits(
    State(control): State<Arc<dyn ClusterControl>>,
    Path(id): Path<String>,
    body: ChangeBody,
) -> Result<Json<KeyReport>, AdminError> {
    let (limits, change) = prepare(&*control, body)?;
    let key = control.key(&id).await?;
    limits.change_account_limits(&key.owner_id, change).await?;
    Ok(Json(KeyReport::new(&*control, key)))
}
