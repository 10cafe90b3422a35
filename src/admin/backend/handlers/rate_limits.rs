//! The handlers for the rate limits of buckets and credentials.

use quorate_registry::settings::RateLimitsChange;
use quorate_registry::settings::policy::AccountNumber;

use crate::admin_api::{ApiResult, BucketInfo, BucketSummary, KeyInfo, KeyReport, endpoints};
use crate::backend::AdminBackend;
use crate::backend::dispatch::{Call, Routes};

impl KeyReport {
    pub(super) fn new(control: &AdminBackend, key: KeyInfo) -> Self {
        let rate_limits = control.account_limits(&key.owner_id);
        let account_number = AccountNumber::of(&key.owner_id).to_string();
        Self { key, account_number, rate_limits }
    }
}

impl BucketSummary {
    pub(super) fn new(control: &AdminBackend, bucket: BucketInfo) -> Self {
        let rate_limits = control.bucket_limits(&bucket.name);
        Self { bucket, rate_limits }
    }
}

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::SET_BUCKET_RATE_LIMITS, change_bucket_limits)
        .serve(endpoints::SET_KEY_RATE_LIMITS, change_account_limits)
}

async fn change_bucket_limits(
    Call { control, path: [name], input }: Call<1, RateLimitsChange>,
) -> ApiResult<BucketSummary> {
    let change = input?;
    let bucket = control.change_bucket_limits(&name, change).await?;
    Ok(BucketSummary::new(&control, bucket))
}

async fn change_account_limits(
    Call { control, path: [id], input }: Call<1, RateLimitsChange>,
) -> ApiResult<KeyReport> {
    let change = input?;
    let key = control.key(&id)?;
    control.change_account_limits(&key.owner_id, change).await?;
    Ok(KeyReport::new(&control, key))
}
