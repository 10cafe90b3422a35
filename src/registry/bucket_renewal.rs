//! The replacement of a bucket's local ID, with which a site forgets a copy that it has deleted.

use quorate_base::types::BucketId;
use quorate_macros::boxed;

use super::error::RegistryError;
use super::records::BucketRecord;
use super::replicated_tables::Propagation;
use super::rows::BucketRow;
use super::service::Registry;
use super::settings::SiteAccess;
use super::shards::new_bucket_id;

impl Registry {
    /// Gives a bucket that this site does not store a new ID, and returns that ID. The former ID
    /// counts as a deleted bucket, so none of its rows can affect a later copy. Other sites are not
    /// affected, because bucket IDs are local.
    ///
    /// # Errors
    /// Returns [`RegistryError::BucketChanging`] if this site stores the bucket, and
    /// [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn renew_bucket_id(&self, bucket: &BucketRecord) -> Result<BucketId, RegistryError> {
        let row = self.active_bucket_row(&bucket.name, bucket.id)?;
        if row.settings.site_access != SiteAccess::Absent {
            return Err(RegistryError::BucketChanging);
        }
        let renewed = BucketRow {
            id: new_bucket_id(&self.coordinator, row.n),
            epoch: row.epoch.saturating_add(1),
            former: row.predecessors_including_self(),
            last_checksum: row.entry_checksum(),
            ..row.clone()
        };
        match self.replace_locally(Some(&row), &renewed, Propagation::Quorum).await {
            Ok(_) => Ok(renewed.id),
            Err(RegistryError::Superseded | RegistryError::Overtaken) => {
                Err(RegistryError::BucketChanging)
            }
            Err(error) => Err(error),
        }
    }
}
