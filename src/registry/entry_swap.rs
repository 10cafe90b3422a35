//! Application of an entry from another cluster to this cluster's registry.
//!
//! # Invariants
//! 1. A change that writes must obey starts a new local bucket epoch, exactly like a local change.
//! 2. A bucket is deleted or replaced only if it is empty.
//! 3. A generation of an encryption key is never replaced, deleted or restored after its retirement,
//!    because only the cluster that stores data knows whether the data depends on it.

use std::sync::Arc;

use quorate_base::env::UnixMillis;
use quorate_cluster::tables::{Level, Record};
use quorate_macros::boxed;

use super::buckets::CreateBucket;
use super::entries::{BucketEntry, CredentialEntry, Entry, EntryKey, RowVersion, combine_settings};
use super::error::RegistryError;
use super::records::{BucketName, OwnerId, check_level};
use super::replicated_tables::{FullyReplicated, Propagation};
use super::rows::{BucketRow, BucketState, CredentialRow};
use super::service::Registry;
use super::settings::{BucketSettings, Purpose};
use super::subscriptions::check_subscriptions;

impl Registry {
    /// Sets an entry to `wanted`, or deletes it, provided that its row still has the version `base`.
    ///
    /// # Errors
    /// Returns [`RegistryError::Superseded`] if the row has another version, and
    /// [`RegistryError::BucketNotEmpty`] if a bucket with data would have to be deleted.
    #[boxed]
    pub async fn swap_entry(
        &self,
        key: &EntryKey,
        base: RowVersion,
        wanted: Option<&Entry>,
    ) -> Result<(), RegistryError> {
        if key.is_encryption_key() && base.was_written() {
            return Ok(());
        }
        let result = match (key, wanted) {
            (EntryKey::Credential(id), None) => self.swap_credential(id, base, None).await,
            (EntryKey::Credential(id), Some(Entry::Credential(entry))) if entry.id == *id => {
                self.swap_credential(id, base, Some(entry)).await
            }
            (EntryKey::Bucket(name), None) => Box::pin(self.swap_bucket(name, base, None)).await,
            (EntryKey::Bucket(name), Some(Entry::Bucket(entry))) if entry.name == *name => {
                Box::pin(self.swap_bucket(name, base, Some(entry))).await
            }
            _ => {
                Err(RegistryError::Internal { reason: format!("received a wrong value for {key}") })
            }
        };
        result.map_err(|error| match error {
            RegistryError::Overtaken => RegistryError::Superseded,
            other => other,
        })
    }

    async fn swap_credential(
        &self,
        id: &str,
        base: RowVersion,
        wanted: Option<&CredentialEntry>,
    ) -> Result<(), RegistryError> {
        let existing = self.cache.credential_row(id);
        if RowVersion::of(existing.as_ref()) != base {
            return Err(RegistryError::Superseded);
        }
        let next = match (wanted, &existing) {
            (Some(wanted), _) => CredentialRow {
                owner: wanted.owner.clone(),
                name: wanted.name.clone(),
                created: wanted.created,
                quota: wanted.quota,
                rate_limits: wanted.rate_limits,
                ..Box::pin(self.successor_row(id, existing.as_ref(), &wanted.secret)).await?
            },
            (None, Some(existing)) if !existing.deleted => existing.to_tombstone(),
            (None, _) => return Ok(()),
        };
        self.replace(existing.as_ref(), &next, Propagation::Quorum).await?;
        Box::pin(self.discard_account_log(id)).await;
        Ok(())
    }

    async fn swap_bucket(
        &self,
        name: &BucketName,
        base: RowVersion,
        wanted: Option<&BucketEntry>,
    ) -> Result<(), RegistryError> {
        let existing = self.cache.bucket_row(name.as_str());
        if RowVersion::of(existing.as_ref()) != base {
            return Err(RegistryError::Superseded);
        }
        if let Some(live) = existing.filter(|row| !row.is_tombstone()) {
            if let Some(wanted) = wanted.filter(|wanted| wanted.created == live.created) {
                return Box::pin(self.update_bucket(live, wanted)).await;
            }
            // This check avoids a new epoch for each attempt to delete a bucket that has data.
            if !self.is_empty(&live).await? {
                return Err(RegistryError::BucketNotEmpty);
            }
            match Box::pin(self.apply_delete_bucket(name, live.id)).await {
                Ok(()) | Err(RegistryError::NoSuchBucket) => {}
                Err(error) => return Err(error),
            }
        }
        let Some(wanted) = wanted else { return Ok(()) };
        Box::pin(self.insert_bucket(wanted)).await
    }

    /// Returns the row of a new bucket without an owner or settings.
    pub(super) fn blank_bucket_row(&self, name: &BucketName) -> BucketRow {
        let owner = OwnerId(String::new());
        CreateBucket::new(name.clone(), owner, Level::Strong).row(&self.coordinator)
    }

    async fn insert_bucket(&self, wanted: &BucketEntry) -> Result<(), RegistryError> {
        let mut params = CreateBucket::new(wanted.name.clone(), wanted.owner.clone(), wanted.level);
        params.n = Some(wanted.n);
        params.validate()?;
        let mut row = BucketRow { created: wanted.created, ..params.row(&self.coordinator) };
        let existing = self.cache.bucket_row(wanted.name.as_str());
        if let Some(existing) = &existing {
            if !existing.is_tombstone() {
                return Err(RegistryError::Superseded);
            }
            row.follow(existing);
            // The settings of a tombstone are the erasure codes of the data that may remain.
            row.settings = Arc::clone(&existing.settings);
        }
        let row = self.with_entry(&row, wanted)?;
        self.replace(existing.as_ref(), &row, Propagation::Quorum).await.map(drop)
    }

    async fn update_bucket(
        &self,
        mut row: BucketRow,
        wanted: &BucketEntry,
    ) -> Result<(), RegistryError> {
        if row.state == BucketState::Deleting {
            return Err(RegistryError::BucketChanging);
        }
        if row.level != wanted.level {
            row = Box::pin(self.move_to_level(row, wanted)).await?;
        }
        let next = self.with_entry(&row, wanted)?;
        if next == row {
            return Ok(());
        }
        if next.epoch == row.epoch {
            return self.replace(Some(&row), &next, Propagation::Quorum).await.map(drop);
        }
        let base = RowVersion::of(Some(&row));
        let change = move |current: BucketRow| match RowVersion::of(Some(&current)) == base {
            true => Ok(next),
            false => Err(RegistryError::Superseded),
        };
        self.apply_fenced(&row.name, row.id, Box::new(change)).await
    }

    /// Changes the level of a bucket under the rules for local changes, and returns the new row.
    async fn move_to_level(
        &self,
        row: BucketRow,
        wanted: &BucketEntry,
    ) -> Result<BucketRow, RegistryError> {
        let (name, id) = (&row.name, row.id);
        if wanted.level != Level::Strong && !row.settings.subscriptions.is_empty() {
            // The subscriptions must go first. The caller then applies the level in a second pass.
            let step = BucketEntry { level: row.level, ..wanted.clone() };
            let next = self.with_entry(&row, &step)?;
            if next != row {
                self.replace(Some(&row), &next, Propagation::fence(&row)).await?;
                return Err(RegistryError::Superseded);
            }
        }
        if wanted.level == Level::Strong && row.level.is_sloppy() {
            self.apply_level(name, id, Level::Strict).await?;
        }
        self.apply_level(name, id, wanted.level).await?;
        let changed = self.active_bucket_row(name, id)?;
        match changed.to_entry() == (BucketEntry { level: wanted.level, ..row.to_entry() }) {
            true => Ok(changed),
            false => Err(RegistryError::Superseded),
        }
    }

    /// Returns `row` with everything from `wanted` except the level. The result has a new epoch if
    /// writes in flight must be fenced.
    fn with_entry(
        &self,
        row: &BucketRow,
        wanted: &BucketEntry,
    ) -> Result<BucketRow, RegistryError> {
        let mut settings = combine_settings(&wanted.settings, &row.settings);
        settings.apply_placement(&self.site_name().unwrap_or_default());
        restart_backfills(&row.settings, &mut settings, self.coordinator.context().clock.wall());
        // Objects may have versions and retention periods, so neither feature is ever turned off.
        let lock = wanted.lock.or(row.lock);
        let keeps_versioning =
            wanted.versioning.is_never() || (wanted.lock.is_none() && lock.is_some());
        let versioning = if keeps_versioning { row.versioning } else { wanted.versioning };
        let needs_fence = (versioning, lock) != (row.versioning, row.lock)
            || wanted.owner != row.owner
            || settings.site_access != row.settings.site_access
            || settings.subscriptions != row.settings.subscriptions
            || settings.placement != row.settings.placement;
        let epoch = row.epoch.saturating_add(u64::from(needs_fence));
        settings.subscriptions.assign_ids(epoch, self.coordinator.context().clock.wall());
        check_level(row.level, row.n)?;
        check_subscriptions(&settings.subscriptions, row.level)?;
        if !versioning.is_never() && row.level != Level::Strong {
            return Err(RegistryError::Unversionable { level: row.level });
        }
        let (owner, settings) = (wanted.owner.clone(), Arc::new(settings));
        Ok(BucketRow { owner, epoch, lock, settings, ..self.with_versioning(row, versioning) })
    }
}

/// Restarts the backfill of each site that was already subscribed when it started to fill. Such a
/// site has deleted its copy without this site's knowledge.
fn restart_backfills(before: &BucketSettings, after: &mut BucketSettings, now: UnixMillis) {
    let (Some(old), Some(new)) = (&before.placement, &after.placement) else { return };
    for site in new.filling.difference(&old.filling) {
        let id = before.subscriptions.find(Purpose::Site, site).map(|it| it.id);
        if let Some(subscription) = id.and_then(|id| after.subscriptions.get_mut(id)) {
            subscription.covers_since = now;
        }
    }
}
