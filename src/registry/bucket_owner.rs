//! Transfer of a bucket to another account.

use std::sync::Arc;
use std::time::Duration;

use quorate_cluster::tables::Outcome;
use quorate_macros::boxed;

use super::entries::EntryKey;
use super::error::RegistryError;
use super::records::{BucketRecord, OwnerId};
use super::rows::BucketRow;
use super::service::Registry;
use super::settings::{BucketSettings, Grantee};

/// The number of attempts for a transfer that conflicts with changes on other nodes.
const ATTEMPTS_MAX: u64 = 8;

/// Returns `row` with a new owner. The previous owner's entries in the bucket ACL pass to the new
/// owner, and the new owner's grant is dropped, so neither retains access after it loses the bucket.
fn transferred(row: BucketRow, owner: &OwnerId) -> BucketRow {
    if row.owner == *owner {
        return row;
    }
    let mut settings = BucketSettings::clone(&row.settings);
    settings.grants.remove(owner);
    settings.grants.remove(&row.owner);
    let entries = settings.acl.iter_mut().flat_map(|acl| &mut acl.0);
    for (grantee, _) in
        entries.filter(|(it, _)| matches!(it, Grantee::User(id) if *id == row.owner))
    {
        *grantee = Grantee::User(owner.clone());
    }
    let (epoch, settings) = (row.epoch.saturating_add(1), Arc::new(settings));
    BucketRow { owner: owner.clone(), epoch, settings, ..row }
}

impl Registry {
    /// Makes `owner` the owner of `bucket` and of the objects that belong to the bucket's owner.
    /// When this returns, every member that is up authorizes new requests accordingly.
    ///
    /// # Errors
    /// Returns [`RegistryError::NoSuchBucket`] if the bucket does not exist, and
    /// [`RegistryError::Unavailable`] if too many members are down.
    #[boxed]
    pub async fn set_owner(
        &self,
        bucket: &BucketRecord,
        owner: &OwnerId,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        self.refresh_entry(&EntryKey::Bucket(bucket.name.clone())).await?;
        let context = self.coordinator.context();
        for attempt in 1..=ATTEMPTS_MAX {
            let change = |row: BucketRow| Ok(transferred(row, owner));
            match self.apply_fenced(&bucket.name, bucket.id, Box::new(change)).await {
                Ok(()) => return self.bucket_by_id(bucket.id).ok_or(RegistryError::NoSuchBucket),
                Err(RegistryError::Superseded | RegistryError::Overtaken) => {
                    let pause = Duration::from_millis(context.entropy.below(10 * attempt));
                    context.clock.sleep(pause).await;
                }
                Err(error) => return Err(error),
            }
        }
        let reason = "the change repeatedly conflicted with other changes to the bucket".to_owned();
        Err(RegistryError::Unavailable { outcome: Outcome::None, reason })
    }
}
