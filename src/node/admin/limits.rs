//! Changes to the quotas and rate limits of accounts and buckets.

use async_trait::async_trait;

use quorate_admin::admin_api::{AdminError, BucketInfo, RateLimitControl};
use quorate_registry::OwnerId;
use quorate_registry::settings::{Quota, RateLimits, RateLimitsChange, SettingsChange};

use super::control::AdminBackend;

/// Returns `quota` with the given limits applied. `None` leaves a limit unchanged, and 0 removes
/// it.
pub(super) fn updated_quota(
    quota: Quota,
    max_bytes: Option<u64>,
    max_objects: Option<u64>,
) -> Quota {
    let limit = |requested: Option<u64>, current: Option<u64>| match requested {
        Some(0) => None,
        requested => requested.or(current),
    };
    Quota { bytes: limit(max_bytes, quota.bytes), objects: limit(max_objects, quota.objects) }
}

#[async_trait]
impl RateLimitControl for AdminBackend {
    fn account_limits(&self, owner_id: &str) -> RateLimits {
        self.node.registry().rate_limits_of(&OwnerId(owner_id.to_owned()))
    }

    fn bucket_limits(&self, name: &str) -> RateLimits {
        let bucket = self.node.registry().bucket(name);
        bucket.map(|bucket| bucket.settings.rate_limits).unwrap_or_default()
    }

    async fn change_account_limits(
        &self,
        owner_id: &str,
        change: RateLimitsChange,
    ) -> Result<(), AdminError> {
        let owner = OwnerId(owner_id.to_owned());
        let changed = self.node.registry().change_rate_limits(&owner, change).await;
        changed.map_err(|error| self.registry_error(error))
    }

    async fn change_bucket_limits(
        &self,
        name: &str,
        change: RateLimitsChange,
    ) -> Result<BucketInfo, AdminError> {
        let (bucket, change) = (self.bucket_record(name)?, SettingsChange::RateLimits(change));
        let changed = self.node.registry().change_settings(&bucket, change).await;
        changed.map(|bucket| self.bucket_info(&bucket)).map_err(|error| self.registry_error(error))
    }
}
