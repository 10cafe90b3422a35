//! Root credential, which the operator configures for a cluster and which exists from the first
//! start.
//!
//! # Failure handling
//! - *All nodes have the same configuration and apply it concurrently.* One node creates the
//!   credential, and the others find that it already exists.
//! - *The operator changes the root access key ID.* The new credential keeps the buckets of the old
//!   one, because all root credentials in every cluster have the same owner ID.
//! - *The configured ID belongs to an existing ordinary credential.* That credential receives the
//!   configured secret and keeps its buckets.

use quorate_cluster::tables::TableId;
use quorate_macros::boxed;

use super::credentials::check_credential;
use super::error::RegistryError;
use super::identities::is_account_row;
use super::messages::RegistryRequest;
use super::named_keys::is_named_key_id;
use super::records::OwnerId;
use super::replicated_tables::Propagation;
use super::rows::CredentialRow;
use super::service::Registry;

/// Owner ID of all root credentials. It is "quorate root" in hexadecimal, padded to the 64 digits
/// of an S3 canonical user ID.
pub(super) const ROOT_OWNER_ID: &str =
    "71756f7261746520726f6f740000000000000000000000000000000000000000";

/// Change that was needed to bring the root credential up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RootChange {
    /// The credential was already up to date.
    None,
    /// The credential was created.
    Created,
    /// The credential's secret was replaced.
    Secret,
}

impl Registry {
    /// Ensures that a root credential with this ID and secret exists. If the credential already
    /// exists, no peer is contacted, so the call also succeeds on an isolated node.
    ///
    /// # Errors
    /// Returns [`RegistryError::Refused`] if the ID or secret is invalid, and
    /// [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn keep_root(
        &self,
        access_key_id: &str,
        secret: &str,
    ) -> Result<RootChange, RegistryError> {
        check_credential(access_key_id, secret)?;
        let existing = self.credential(access_key_id);
        let change = match &existing {
            Some(existing) if existing.secret_access_key == secret => return Ok(RootChange::None),
            Some(_) => RootChange::Secret,
            None => RootChange::Created,
        };
        let (access_key_id, secret) = (access_key_id.to_owned(), secret.to_owned());
        self.change(RegistryRequest::KeepRoot { access_key_id, secret }).await?;
        Ok(change)
    }

    /// Deletes every root credential except `access_key_id`, and returns the deleted IDs. A site deletes
    /// only `replaced`, because the others may be those of other sites.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn end_former_roots(
        &self,
        access_key_id: &str,
        replaced: Option<&str>,
    ) -> Result<Vec<String>, RegistryError> {
        let roots = self.credentials().into_iter().filter(|it| {
            it.owner.0 == ROOT_OWNER_ID
                && (!self.has_sites() || replaced == Some(it.access_key_id.as_str()))
        });
        let mut deleted = Vec::new();
        for previous in roots.filter(|existing| existing.access_key_id != access_key_id) {
            match self.delete_credential(&previous.access_key_id).await {
                // `NoSuchCredential` means that another node deleted the credential first.
                Ok(()) | Err(RegistryError::NoSuchCredential) => {
                    deleted.push(previous.access_key_id.clone());
                }
                Err(error) => return Err(error),
            }
        }
        Ok(deleted)
    }

    pub(super) async fn apply_root_credential(
        &self,
        access_key_id: String,
        secret: String,
    ) -> Result<(), RegistryError> {
        let _row_lock = self.lock_row(TableId::Credentials, &access_key_id).await;
        let existing = self.credential(&access_key_id);
        if existing.is_some_and(|existing| existing.secret_access_key == secret) {
            return Ok(());
        }
        let previous = self.cache.credential_row(&access_key_id);
        let new = self.new_credential(&access_key_id, &secret)?;
        let row = match previous.clone().filter(|existing| !existing.deleted) {
            Some(CredentialRow { owner, name, quota, rate_limits, administers, .. }) => {
                CredentialRow { owner, name, quota, rate_limits, administers, ..new }
            }
            None => {
                let (owner, name) = (OwnerId(ROOT_OWNER_ID.to_owned()), "root".to_owned());
                let administers = self.is_unused() || self.trusts_administrators();
                CredentialRow { owner, name, administers, ..new }
            }
        };
        self.replace(previous.as_ref(), &row, Propagation::Quorum).await.map(drop)
    }

    /// Returns whether the cluster has no bucket and no trace of a credential.
    fn is_unused(&self) -> bool {
        let is_credential = |row: &CredentialRow| {
            !is_named_key_id(&row.access_key_id) || is_account_row(&row.access_key_id)
        };
        self.cache.rows_where(is_credential).is_empty() && self.buckets().is_empty()
    }

    fn root_rows(&self) -> Vec<CredentialRow> {
        self.cache.rows_where(|row| !row.deleted && row.owner.0 == ROOT_OWNER_ID)
    }

    /// Returns whether the [administrators](crate::Principal::is_cluster_administrator) are
    /// operators unless the configuration says otherwise. That requires that no key of the root
    /// account was issued under the earlier rule, by this cluster or by another one.
    #[must_use]
    pub fn trusts_administrators(&self) -> bool {
        let roots = self.root_rows();
        !self.has_sites() && !roots.is_empty() && roots.iter().all(|row| row.administers)
    }

    /// Makes [`Self::trusts_administrators`] false permanently.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn distrust_administrators(&self) -> Result<(), RegistryError> {
        for existing in self.root_rows().into_iter().filter(|row| row.administers) {
            let row = CredentialRow { administers: false, ..existing.clone() };
            self.replace(Some(&existing), &row, Propagation::Quorum).await?;
        }
        Ok(())
    }
}
