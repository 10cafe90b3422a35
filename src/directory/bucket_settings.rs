//! Changes to a bucket's settings, versioning state and object lock configuration.

use std::sync::Arc;

use crate::replication::{Level, Outcome, TableId};
use crate::types::BucketId;

use super::changes::DirectoryRequest;
use super::error::DirectoryError;
use super::full_copy::Reach;
use super::lock_rule::LockRule;
use super::records::{BucketName, BucketRecord, Versioning};
use super::rows::BucketRow;
use super::service::Directory;
use super::settings::SettingsChange;

impl Directory {
    /// Applies a change to `bucket` and returns the updated bucket.
    pub(super) async fn change_bucket(
        &self,
        change: DirectoryRequest,
        bucket: &BucketRecord,
    ) -> Result<Arc<BucketRecord>, DirectoryError> {
        self.change(change).await?;
        self.bucket(bucket.name.as_str()).ok_or(DirectoryError::NoSuchBucket)
    }

    /// Changes one setting of a bucket.
    ///
    /// When this returns, every member that is up has stored the setting durably and applies it to
    /// new requests. A request that started earlier may still use the old setting.
    ///
    /// # Errors
    /// Returns [`DirectoryError::NoSuchBucket`] if the bucket does not exist. Returns
    /// [`DirectoryError::Unavailable`] if the metadata voters have no quorum, or if a member's
    /// release does not support the setting.
    pub async fn change_settings(
        &self,
        bucket: &BucketRecord,
        change: SettingsChange,
    ) -> Result<Arc<BucketRecord>, DirectoryError> {
        if change.is_new() {
            self.check_members_know()?;
        }
        if let Some(feature) = change.needs_upgraded_members() {
            self.require_upgraded_members(feature)?;
        }
        let (name, id) = (bucket.name.clone(), bucket.id);
        self.change_bucket(DirectoryRequest::ChangeSettings { name, id, change }, bucket).await
    }

    /// Rejects a newer setting if any member runs a release that would drop it while changing
    /// another setting.
    pub(super) fn check_members_know(&self) -> Result<(), DirectoryError> {
        let Some(behind) = self.coordinator.member_behind()? else { return Ok(()) };
        let reason = format!(
            "node {behind} runs a release that does not support this setting; upgrade it first"
        );
        Err(DirectoryError::Unavailable { outcome: Outcome::None, reason })
    }

    /// Rejects the use of `feature` until every member has feature revision 1 or later.
    ///
    /// # Errors
    /// Returns [`DirectoryError::Unavailable`] with the name of a member that must be upgraded.
    pub fn require_upgraded_members(&self, feature: &str) -> Result<(), DirectoryError> {
        let Some(older) = self.coordinator.member_below(1)? else { return Ok(()) };
        let reason = format!(
            "node {older} runs a release that does not support {feature}; upgrade it first"
        );
        Err(DirectoryError::Unavailable { outcome: Outcome::None, reason })
    }

    pub(super) async fn decide_settings(
        &self,
        name: &BucketName,
        id: BucketId,
        change: SettingsChange,
    ) -> Result<(), DirectoryError> {
        let _one_at_a_time = self.change_alone(TableId::Buckets, name.as_str()).await;
        let known = self.changeable(name, id)?;
        let settings = Arc::new(known.settings.changed(change));
        let row = BucketRow { settings, ..known.clone() };
        self.replace(Some(&known), &row, Reach::Decided).await.map(drop)
    }

    /// Enables or suspends versioning. When this returns, no write that started before the change
    /// can be acknowledged.
    ///
    /// # Errors
    /// Returns [`DirectoryError::Unversionable`] if the bucket's level is not `strong`, and
    /// [`DirectoryError::NoSuchBucket`] if the bucket does not exist. Returns
    /// [`DirectoryError::Unavailable`] if so many members are down that some key may lack a quorum.
    pub async fn set_versioning(
        &self,
        bucket: &BucketRecord,
        versioning: Versioning,
    ) -> Result<Arc<BucketRecord>, DirectoryError> {
        let (name, id) = (bucket.name.clone(), bucket.id);
        self.change_bucket(DirectoryRequest::SetVersioning { name, id, versioning }, bucket).await
    }

    pub(super) async fn decide_versioning(
        &self,
        name: &BucketName,
        id: BucketId,
        versioning: Versioning,
    ) -> Result<(), DirectoryError> {
        let change = |row: &BucketRow| match row.level {
            _ if row.lock.is_some() && versioning != Versioning::Enabled => {
                let reason = "An Object Lock configuration is present on this bucket, so the \
                              versioning state cannot be changed.";
                Err(DirectoryError::Lockless { reason: reason.to_owned() })
            }
            Level::Strong if versioning.is_never() => {
                let reason =
                    "versioning cannot be disabled once it was enabled; suspend it instead"
                        .to_owned();
                Err(DirectoryError::Refused { reason })
            }
            Level::Strong => Ok(BucketRow { versioning, ..row.clone() }),
            level => Err(DirectoryError::Unversionable { level }),
        };
        // An unchanged row is written again, because an earlier attempt may have reached too few
        // members. Its epoch stays the same, so writes in flight are not rejected as stale.
        let change = |row: BucketRow| {
            let next = change(&row)?;
            let epoch = row.epoch.saturating_add(u64::from(next != row));
            Ok(BucketRow { epoch, ..next })
        };
        self.decide_fenced(name, id, change).await
    }

    /// Permanently enables object lock on a versioned bucket and sets the default retention for new
    /// versions.
    ///
    /// # Errors
    /// Returns [`DirectoryError::Lockless`] if versioning is not enabled, and
    /// [`DirectoryError::NoSuchBucket`] if the bucket does not exist. Returns
    /// [`DirectoryError::Unavailable`] if so many members are down that some key may lack a quorum.
    pub async fn set_lock(
        &self,
        bucket: &BucketRecord,
        rule: LockRule,
    ) -> Result<Arc<BucketRecord>, DirectoryError> {
        let (name, id) = (bucket.name.clone(), bucket.id);
        self.change_bucket(DirectoryRequest::SetLock { name, id, rule }, bucket).await
    }

    pub(super) async fn decide_lock(
        &self,
        name: &BucketName,
        id: BucketId,
        rule: LockRule,
    ) -> Result<(), DirectoryError> {
        let change = |row: BucketRow| {
            if row.versioning != Versioning::Enabled {
                let reason = "Versioning must be 'Enabled' on the bucket to apply an Object Lock \
                              configuration";
                return Err(DirectoryError::Lockless { reason: reason.to_owned() });
            }
            Ok(BucketRow { lock: Some(rule), ..row })
        };
        self.decide_new_epoch(name, id, change).await
    }
}
