//! Changes of what owners set on their buckets.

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
    /// Makes a change of `bucket`, and returns the bucket as it is then.
    pub(super) async fn change_bucket(
        &self,
        change: DirectoryRequest,
        bucket: &BucketRecord,
    ) -> Result<Arc<BucketRecord>, DirectoryError> {
        self.change(change).await?;
        self.bucket(bucket.name.as_str()).ok_or(DirectoryError::NoSuchBucket)
    }

    /// Changes one setting of a bucket. All members that are up have it on stable storage when this returns, and
    /// judge by it at once; a request that began before may be judged by what held before.
    ///
    /// # Errors
    /// [`DirectoryError::NoSuchBucket`], or unavailable without a majority, and as long as a member does not know
    /// the setting.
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

    /// Refuses a setting that some member would forget when it changes another one.
    pub(super) fn check_members_know(&self) -> Result<(), DirectoryError> {
        let Some(behind) = self.coordinator.member_behind()? else { return Ok(()) };
        let reason =
            format!("node {behind} is of a release that does not know this setting: upgrade it");
        Err(DirectoryError::Unavailable { outcome: Outcome::None, reason })
    }

    /// Rejects the use of `feature` until every member has feature revision 1 or later.
    ///
    /// # Errors
    /// Unavailable, with the name of a member to upgrade.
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

    /// Lets a bucket keep versions, or keep no more. When this returns, no write that was begun before
    /// can be acknowledged any more.
    ///
    /// # Errors
    /// [`DirectoryError::Unversionable`], [`DirectoryError::NoSuchBucket`], or unavailable if more members
    /// are away than the owners of a key can do without.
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
                let reason = "a bucket that kept versions can only suspend that".to_owned();
                Err(DirectoryError::Refused { reason })
            }
            Level::Strong => Ok(BucketRow { versioning, ..row.clone() }),
            level => Err(DirectoryError::Unversionable { level }),
        };
        // Where it says so already it is written once more as it is: perhaps too few have heard of it yet.
        // Writes that are on their way are in no epoch of before then.
        let change = |row: BucketRow| {
            let next = change(&row)?;
            let epoch = row.epoch.saturating_add(u64::from(next != row));
            Ok(BucketRow { epoch, ..next })
        };
        self.decide_fenced(name, id, change).await
    }

    /// Turns object lock on in a bucket that keeps versions, for ever, and says what it does to new
    /// ones.
    ///
    /// # Errors
    /// [`DirectoryError::Lockless`], [`DirectoryError::NoSuchBucket`], or unavailable if more members are
    /// away than the owners of a key can do without.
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
