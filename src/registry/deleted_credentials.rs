//! The tombstones of credentials and accounts, in a form that another site can store.
//!
//! A manifest lists only live entries. A site that joined after a deletion, or that missed the last
//! secret before it, needs these tombstones to keep an export from making that secret valid again.

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_macros::boxed;

use super::entries::{EntryDigest, has_writer};
use super::error::RegistryError;
use super::identities::is_account_row;
use super::named_keys::is_named_key_id;
use super::records::OwnerId;
use super::replicated_tables::{FullyReplicated, Propagation};
use super::rows::CredentialRow;
use super::service::Registry;

#[derive(Serialize, Deserialize)]
struct Tombstone {
    id: String,
    owner: OwnerId,
    /// The creation time of the last secret. That secret and all earlier ones are revoked.
    created: UnixMillis,
}

/// The credentials and accounts that one cluster has deleted.
#[derive(Serialize, Deserialize)]
pub struct DeletedCredentials {
    tombstones: Vec<Tombstone>,
}

impl DeletedCredentials {
    /// Returns the digest, with which a site avoids fetching an unchanged list.
    #[must_use]
    pub fn digest(&self) -> EntryDigest {
        EntryDigest::of(self)
    }
}

/// Returns false for encryption keys and documents, which share the table.
pub(super) fn grants_access(id: &str) -> bool {
    is_account_row(id) || !is_named_key_id(id)
}

impl Registry {
    /// Returns the tombstones in this node's replica.
    #[must_use]
    pub fn deleted_credentials(&self) -> DeletedCredentials {
        let rows = self.cache.rows_where(|row| row.deleted).into_iter();
        let tombstones = rows
            .filter(|row| has_writer(row) && grants_access(&row.access_key_id))
            .map(|row| Tombstone { id: row.access_key_id, owner: row.owner, created: row.created });
        DeletedCredentials { tombstones: tombstones.collect() }
    }

    /// Stores up to `writes_max` missing tombstones, and returns whether none is missing now. A
    /// live row stays, because its ID may have been used again since `deleted` was read.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn store_deleted_credentials(
        &self,
        deleted: DeletedCredentials,
        writes_max: usize,
    ) -> Result<bool, RegistryError> {
        let (mut has_all, mut writes) = (true, 0);
        for Tombstone { id, owner, created } in deleted.tombstones {
            let existing = self.cache.credential_row(&id);
            let is_known = |row: &CredentialRow| has_writer(row) && row.created >= created;
            if !grants_access(&id) || existing.as_ref().is_some_and(is_known) {
                continue;
            }
            if writes >= writes_max || existing.as_ref().is_some_and(|row| !row.deleted) {
                has_all = false;
                continue;
            }
            writes += 1;
            let next =
                CredentialRow { owner, created, ..self.new_credential(&id, "")? }.to_tombstone();
            match self.replace_locally(existing.as_ref(), &next, Propagation::Quorum).await {
                Ok(_) => {}
                Err(RegistryError::Superseded | RegistryError::Overtaken) => has_all = false,
                Err(error) => return Err(error),
            }
        }
        Ok(has_all)
    }
}
