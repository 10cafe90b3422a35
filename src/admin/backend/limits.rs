//! Changes to the quotas and rate limits of accounts and buckets.

use std::sync::Arc;

use crate::admin_api::{AdminError, BucketInfo, SetBucketRequest, SetKeyRequest};
use quorate_registry::settings::{Quota, RateLimits, RateLimitsChange, SettingsChange};
use quorate_registry::{BucketRecord, Credential, EntryKey, OwnerId, RegistryError};

use super::control::AdminBackend;

/// Returns `quota` with the given limits applied. `None` leaves a limit unchanged, and 0 removes
/// it.
fn updated_quota(quota: Quota, max_bytes: Option<u64>, max_objects: Option<u64>) -> Quota {
    let limit = |requested: Option<u64>, current: Option<u64>| match requested {
        Some(0) => None,
        requested => requested.or(current),
    };
    Quota { bytes: limit(max_bytes, quota.bytes), objects: limit(max_objects, quota.objects) }
}

impl AdminBackend {
    pub(super) async fn change_bucket_quota(
        &self,
        bucket: &BucketRecord,
        request: &SetBucketRequest,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        let registry = &self.node.registry;
        let bucket = registry.bucket_at_principal(bucket).await?;
        let quota = updated_quota(bucket.settings.quota, request.max_bytes, request.max_objects);
        registry.change_settings(&bucket, SettingsChange::Quota(quota)).await
    }

    pub(super) async fn change_account_quota(
        &self,
        Credential { access_key_id, owner, .. }: &Credential,
        request: &SetKeyRequest,
    ) -> Result<(), RegistryError> {
        let registry = &self.node.registry;
        registry.refresh_entry(&EntryKey::Credential(access_key_id.clone())).await?;
        let current = registry.quota_of(owner).unwrap_or_default().1;
        let quota = updated_quota(current, request.max_bytes, request.max_objects);
        registry.set_quota(access_key_id, quota).await
    }

    /// Returns the rate limits of the account with this owner ID.
    pub(super) fn account_limits(&self, owner_id: &str) -> RateLimits {
        self.node.registry.rate_limits_of(&OwnerId(owner_id.to_owned()))
    }

    /// Returns the rate limits of the bucket with this name.
    pub(super) fn bucket_limits(&self, name: &str) -> RateLimits {
        let bucket = self.node.registry.bucket(name);
        bucket.map(|bucket| bucket.settings.rate_limits).unwrap_or_default()
    }

    /// Changes the rate limits of the account with this owner ID.
    pub(super) async fn change_account_limits(
        &self,
        owner_id: &str,
        change: RateLimitsChange,
    ) -> Result<(), AdminError> {
        let owner = OwnerId(owner_id.to_owned());
        let changed = self.node.registry.change_rate_limits(&owner, change).await;
        changed.map_err(|error| self.registry_error(error))
    }

    /// Changes the rate limits of the bucket with this name, and returns the bucket.
    pub(super) async fn change_bucket_limits(
        &self,
        name: &str,
        change: RateLimitsChange,
    ) -> Result<BucketInfo, AdminError> {
        let (bucket, change) = (self.bucket_record(name)?, SettingsChange::RateLimits(change));
        let changed = self.node.registry.change_settings(&bucket, change).await;
        changed.map(|bucket| self.bucket_info(&bucket)).map_err(|error| self.registry_error(error))
    }
}
