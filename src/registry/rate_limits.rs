//! Storage of rate limits. An account's limits are on the row of its root credential, and a bucket's
//! limits are in its settings.

use quorate_cluster::tables::TableId;
use quorate_macros::boxed;

use super::entries::EntryKey;
use super::error::RegistryError;
use super::messages::RegistryRequest;
use super::named_keys::is_named_key_id;
use super::records::OwnerId;
use super::replicated_tables::Propagation;
use super::rows::CredentialRow;
use super::service::Registry;
use super::settings::{RateLimits, RateLimitsChange};

pub(super) fn check_rate_limits(change: RateLimitsChange) -> Result<(), RegistryError> {
    change.validate().map_err(|error| RegistryError::Refused { reason: error.to_string() })
}

impl Registry {
    /// Returns the rate limits of the account `owner`.
    #[must_use]
    pub fn rate_limits_of(&self, owner: &OwnerId) -> RateLimits {
        self.cache.rate_limits_of(owner)
    }

    /// Changes the rate limits of the account `owner`.
    ///
    /// # Errors
    /// Returns [`RegistryError::NoSuchCredential`] if the account has no root credential, and
    /// [`RegistryError::Refused`] if a limit is invalid. Returns [`RegistryError::Unavailable`] if
    /// the metadata voters have no quorum.
    #[boxed]
    pub async fn change_rate_limits(
        &self,
        owner: &OwnerId,
        change: RateLimitsChange,
    ) -> Result<(), RegistryError> {
        check_rate_limits(change)?;
        let credential = self.credential_of(owner).ok_or(RegistryError::NoSuchCredential)?;
        let access_key_id = credential.access_key_id.clone();
        self.refresh_entry(&EntryKey::Credential(access_key_id.clone())).await?;
        self.change(RegistryRequest::ChangeRateLimits { access_key_id, change }).await.map(drop)
    }

    pub(super) async fn apply_rate_limits(
        &self,
        access_key_id: &str,
        change: RateLimitsChange,
    ) -> Result<(), RegistryError> {
        let _row_lock = self.lock_row(TableId::Credentials, access_key_id).await;
        let existing = self.cache.credential_row(access_key_id);
        let existing = existing.filter(|row| !row.deleted && !is_named_key_id(access_key_id));
        let existing = existing.ok_or(RegistryError::NoSuchCredential)?;
        let rate_limits = existing.rate_limits.changed(change);
        let row = CredentialRow { rate_limits, ..existing.clone() };
        self.replace(Some(&existing), &row, Propagation::Quorum).await.map(drop)
    }
}
