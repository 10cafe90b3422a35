//! The handlers for the rate limits of buckets and credentials.

use quorate_registry::settings::RateLimitsChange;
use quorate_registry::settings::policy::AccountNumber;

use crate::admin_api::api::{BucketInfo, KeyInfo};
use crate::admin_api::control::ClusterControl;
use crate::admin_api::dispatch::{Call, Routes};
use crate::admin_api::endpoints;
use crate::admin_api::error::{AdminError, ApiResult, ErrorKind};
use crate::admin_api::rate_limits::{BucketSummary, KeyReport, RateLimitControl};

impl KeyReport {
    pub(super) fn new(control: &dyn ClusterControl, key: KeyInfo) -> Self {
        let limits = control.rate_limits().map(|limits| limits.account_limits(&key.owner_id));
        let account_number = AccountNumber::of(&key.owner_id).to_string();
        Self { key, account_number, rate_limits: limits.unwrap_or_default() }
    }
}

impl BucketSummary {
    pub(super) fn new(control: &dyn ClusterControl, bucket: BucketInfo) -> Self {
        let limits = control.rate_limits().map(|limits| limits.bucket_limits(&bucket.name));
        Self { bucket, rate_limits: limits.unwrap_or_default() }
    }
}

pub(super) fn routes() -> Routes {
    Routes::new()
        .serve(endpoints::SET_BUCKET_RATE_LIMITS, change_bucket_limits)
        .serve(endpoints::SET_KEY_RATE_LIMITS, change_account_limits)
}

/// Returns the rate limit operations of `control`, and the change in the request body.
fn prepare(
    control: &dyn ClusterControl,
    input: ApiResult<RateLimitsChange>,
) -> Result<(&dyn RateLimitControl, RateLimitsChange), AdminError> {
    let change = input?;
    let unsupported =
        || AdminError::new(ErrorKind::NotFound, "this node does not support rate limits");
    Ok((control.rate_limits().ok_or_else(unsupported)?, change))
}

async fn change_bucket_limits(
    Call { control, path: [name], input }: Call<1, RateLimitsChange>,
) -> ApiResult<BucketSummary> {
    let (limits, change) = prepare(&*control, input)?;
    let bucket = limits.change_bucket_limits(&name, change).await?;
    Ok(BucketSummary::new(&*control, bucket))
}

async fn change_account_limits(
    Call { control, path: [id], input }: Call<1, RateLimitsChange>,
) -> ApiResult<KeyReport> {
    let (limits, change) = prepare(&*control, input)?;
    let key = control.key(&id).await?;
    limits.change_account_limits(&key.owner_id, change).await?;
    Ok(KeyReport::new(&*control, key))
}
