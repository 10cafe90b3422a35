//! Changes to a bucket's settings, versioning state and object lock configuration.

use std::sync::Arc;

use quorate_base::types::BucketId;
use quorate_cluster::membership::Feature;
use quorate_cluster::tables::{Level, TableId};
use quorate_macros::boxed;

use super::entries::EntryKey;
use super::error::RegistryError;
use super::lock_rule::LockRule;
use super::messages::RegistryRequest;
use super::rate_limits::check_rate_limits;
use super::records::{BucketName, BucketRecord, OwnerId, Versioning};
use super::replicated_tables::Propagation;
use super::rows::BucketRow;
use super::service::Registry;
use super::settings::{BucketSettings, Ownership, SettingsChange};

/// The number of attempts for an edit that conflicts with changes on other nodes.
const ATTEMPTS_MAX: usize = 8;

/// A function that returns the next settings of a bucket with this owner, if they differ.
type SettingsEdit<'a> = dyn Fn(&BucketSettings, &OwnerId) -> Option<BucketSettings> + Sync + 'a;

impl Registry {
    /// Applies a change to `bucket` and returns the updated bucket.
    #[boxed]
    pub(super) async fn change_bucket(
        &self,
        change: RegistryRequest,
        bucket: &BucketRecord,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        // Erasure codes are local to a site, and the write that adds one must not need the principal.
        if !matches!(
            change,
            RegistryRequest::ChangeSettings { change: SettingsChange::Code(_), .. }
        ) {
            self.refresh_entry(&EntryKey::Bucket(bucket.name.clone())).await?;
        }
        self.change(change).await?;
        self.bucket(bucket.name.as_str()).ok_or(RegistryError::NoSuchBucket)
    }

    /// Changes one setting of a bucket.
    ///
    /// When this returns, every member that is up has stored the setting durably and applies it to
    /// new requests. A request that started earlier may still use the old setting.
    ///
    /// # Errors
    /// Returns [`RegistryError::NoSuchBucket`] if the bucket does not exist. Returns
    /// [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn change_settings(
        &self,
        bucket: &BucketRecord,
        change: SettingsChange,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        if let SettingsChange::RateLimits(limits) = &change {
            check_rate_limits(*limits)?;
        }
        if let SettingsChange::Encryption(rule) = &change {
            self.check_encryption_rule(bucket.settings.encryption.as_ref(), rule.as_ref())?;
        }
        let (name, id) = (bucket.name.clone(), bucket.id);
        self.change_bucket(RegistryRequest::ChangeSettings { name, id, change }, bucket).await
    }

    pub(super) async fn apply_settings(
        &self,
        name: &BucketName,
        id: BucketId,
        change: SettingsChange,
    ) -> Result<(), RegistryError> {
        let _row_lock = self.lock_row(TableId::Buckets, name.as_str()).await;
        let current = self.active_bucket_row(name, id)?;
        let restores_default = change == SettingsChange::Ownership(None);
        let mut settings = current.settings.changed(change);
        settings.object_acls_opt_in |= restores_default && self.can_turn_off_object_acls().is_ok();
        for (account, rights) in &current.settings.grants {
            if rights.owner && !settings.rights_of(account).owner && *account != current.owner {
                self.end_ownership(&mut settings, account, &current.owner);
            }
        }
        let row = BucketRow { settings: Arc::new(settings), ..current.clone() };
        self.replace(Some(&current), &row, Propagation::Quorum).await.map(drop)
    }

    /// Applies `edit` to the current settings of a bucket, unless the bucket has been deleted.
    #[boxed]
    pub(super) async fn edit_settings(
        &self,
        bucket: &BucketRecord,
        edit: &SettingsEdit<'_>,
    ) -> Result<(), RegistryError> {
        let _row_lock = self.lock_row(TableId::Buckets, bucket.name.as_str()).await;
        for _ in 0..ATTEMPTS_MAX {
            let current = match self.active_bucket_row(&bucket.name, bucket.id) {
                Err(RegistryError::NoSuchBucket) => return Ok(()),
                current => current?,
            };
            let Some(settings) = edit(&current.settings, &current.owner) else { return Ok(()) };
            let row = BucketRow { settings: Arc::new(settings), ..current.clone() };
            match self.replace(Some(&current), &row, Propagation::Quorum).await {
                Err(RegistryError::Superseded | RegistryError::Overtaken) => {}
                result => return result.map(drop),
            }
        }
        Err(RegistryError::BucketChanging)
    }

    pub(super) fn can_turn_off_object_acls(&self) -> Result<(), RegistryError> {
        self.require(Feature::SafeDefaults, "buckets that ignore object ACLs")
    }

    /// Turns the object ACLs of a bucket on, unless they are on.
    ///
    /// # Errors
    /// Returns the errors of [`Registry::change_settings`].
    #[boxed]
    pub async fn enable_object_acls(
        &self,
        bucket: &BucketRecord,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        let bucket = self.bucket_at_principal(bucket).await?;
        if bucket.settings.heeds_object_acls() {
            return Ok(bucket);
        }
        let ownership = Some(Ownership::BucketOwnerPreferred);
        self.change_settings(&bucket, SettingsChange::Ownership(ownership)).await
    }

    /// Turns the object ACLs of a bucket off. `BucketOwnerEnforced` stays, because it is stricter.
    ///
    /// # Errors
    /// Also returns [`RegistryError::Unavailable`] during an upgrade.
    #[boxed]
    pub async fn disable_object_acls(
        &self,
        bucket: &BucketRecord,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        let bucket = self.bucket_at_principal(bucket).await?;
        let ownership =
            bucket.settings.ownership.filter(|it| *it == Ownership::BucketOwnerEnforced);
        if ownership.is_none() {
            self.can_turn_off_object_acls()?;
        }
        self.change_settings(&bucket, SettingsChange::Ownership(ownership)).await
    }

    /// Enables or suspends versioning. When this returns, no write that started before the change
    /// can be acknowledged.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unversionable`] if the bucket's level is not `strong`, and
    /// [`RegistryError::NoSuchBucket`] if the bucket does not exist. Returns
    /// [`RegistryError::Unavailable`] if so many members are down that some key may lack a quorum.
    #[boxed]
    pub async fn set_versioning(
        &self,
        bucket: &BucketRecord,
        versioning: Versioning,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        let (name, id) = (bucket.name.clone(), bucket.id);
        // An unversioned write sorts below every version, even an earlier one. No site may therefore
        // keep accepting such writes, as it would after a failover that this site has not seen.
        let link = self.site_link()?.filter(|_| !bucket.is_versioned());
        if let Some(link) = &link {
            link.await_copies(bucket).await?;
        }
        let changed = self
            .change_bucket(RegistryRequest::SetVersioning { name, id, versioning }, bucket)
            .await?;
        if let Some(link) = &link {
            link.await_copies(&changed).await.map_err(RegistryError::with_unknown_outcome)?;
        }
        Ok(changed)
    }

    /// Returns the epoch at which versioning was last enabled, or zero if that is not recorded.
    #[must_use]
    pub fn versioned_since(&self, bucket: &BucketRecord) -> u64 {
        self.cache.bucket_row(bucket.name.as_str()).and_then(|row| row.versioned_since).unwrap_or(0)
    }

    /// Returns `row` with this versioning state. The caller starts the next epoch if it differs.
    pub(super) fn with_versioning(&self, row: &BucketRow, versioning: Versioning) -> BucketRow {
        let enables = versioning == Versioning::Enabled && row.versioning != versioning;
        let versioned_since = enables.then(|| row.epoch.saturating_add(1)).or(row.versioned_since);
        BucketRow { versioning, versioned_since, ..row.clone() }
    }

    pub(super) async fn apply_versioning(
        &self,
        name: &BucketName,
        id: BucketId,
        versioning: Versioning,
    ) -> Result<(), RegistryError> {
        let change = |row: &BucketRow| match row.level {
            _ if row.lock.is_some() && versioning != Versioning::Enabled => {
                let reason = "An Object Lock configuration is present on this bucket, so the \
                              versioning state cannot be changed.";
                Err(RegistryError::Lockless { reason: reason.to_owned() })
            }
            _ if versioning == Versioning::Suspended && row.settings.subscriptions.has_copies() => {
                let reason = "Versioning cannot be suspended while the bucket has a replication \
                              configuration or a copy at another site.";
                Err(RegistryError::Lockless { reason: reason.to_owned() })
            }
            Level::Strong if versioning.is_never() => {
                let reason =
                    "versioning cannot be disabled once it was enabled; suspend it instead"
                        .to_owned();
                Err(RegistryError::Refused { reason })
            }
            _ if versioning == Versioning::Suspended && row.settings.is_active_active() => {
                let reason = "versioning cannot be suspended in an active-active bucket; first \
                              run 'quorate bucket set NAME --mode follow'";
                Err(RegistryError::Refused { reason: reason.to_owned() })
            }
            Level::Strong => Ok(self.with_versioning(row, versioning)),
            level => Err(RegistryError::Unversionable { level }),
        };
        // An unchanged row is written again, because an earlier attempt may have reached too few
        // members. Its epoch stays the same, so writes in flight are not rejected as stale.
        let change = |row: BucketRow| {
            let next = change(&row)?;
            let epoch = row.epoch.saturating_add(u64::from(next != row));
            Ok(BucketRow { epoch, ..next })
        };
        self.apply_fenced(name, id, Box::new(change)).await
    }

    /// Permanently enables object lock on a versioned bucket and sets the default retention for new
    /// versions.
    ///
    /// # Errors
    /// Returns [`RegistryError::Lockless`] if versioning is not enabled, and
    /// [`RegistryError::NoSuchBucket`] if the bucket does not exist. Returns
    /// [`RegistryError::Unavailable`] if so many members are down that some key may lack a quorum.
    pub async fn set_lock(
        &self,
        bucket: &BucketRecord,
        rule: LockRule,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        let (name, id) = (bucket.name.clone(), bucket.id);
        self.change_bucket(RegistryRequest::SetLock { name, id, rule }, bucket).await
    }

    pub(super) async fn apply_lock_rule(
        &self,
        name: &BucketName,
        id: BucketId,
        rule: LockRule,
    ) -> Result<(), RegistryError> {
        let change = |row: BucketRow| {
            if row.versioning != Versioning::Enabled {
                let reason = "Versioning must be 'Enabled' on the bucket to apply an Object Lock \
                              configuration";
                return Err(RegistryError::Lockless { reason: reason.to_owned() });
            }
            Ok(BucketRow { lock: Some(rule), ..row })
        };
        self.apply_with_new_epoch(name, id, Box::new(change)).await
    }
}
