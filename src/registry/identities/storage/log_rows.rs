//! The rows that store the [delta log](super::delta_log) of an account. They belong to one cluster:
//! other sites and exports receive the complete text.
//!
//! # Failure handling
//! - *A delayed change writes a slot that has since been reused.* A writer reads the slot, confirms
//!   with a Paxos read that the account's row is current, and then swaps the slot. A later user of
//!   the slot therefore either makes that swap fail or overwrites it.
//! - *A node has the account's row, but missed a slot.* It uses the previous identities until the
//!   registry exchange delivers the slot, as if it had missed the row. If it has restarted
//!   meanwhile, it rejects the identities until then.

use quorate_macros::boxed;

use crate::cache::RegistryCache;
use crate::error::RegistryError;
use crate::records::OwnerId;
use crate::replicated_tables::{FullyReplicated, Propagation};
use crate::rows::CredentialRow;
use crate::service::Registry;
use quorate_base::env::log;

use super::delta_log::{Link, ResolvedRow};
use super::owner_of_row;

/// The prefix of the ID of a slot's row. The owner ID, a slash and the slot number follow it.
const SLOT_PREFIX: &str = "key:#account-log:";

/// Returns whether a row of the credentials table is a slot of an account's log.
pub(crate) fn is_account_log_row(id: &str) -> bool {
    id.starts_with(SLOT_PREFIX)
}

pub(super) fn owner_of_slot(id: &str) -> Option<OwnerId> {
    Some(OwnerId(id.strip_prefix(SLOT_PREFIX)?.rsplit_once('/')?.0.to_owned()))
}

fn slot_id(owner: &OwnerId, slot: u16) -> String {
    format!("{SLOT_PREFIX}{}/{slot}", owner.0)
}

impl RegistryCache {
    /// Returns the plaintext of a row, unless the row is deleted or cannot be decrypted.
    pub(super) fn plaintext(&self, row: &CredentialRow) -> Option<String> {
        self.secrets().open(&row.access_key_id, &row.sealed_secret).ok().filter(|_| !row.deleted)
    }

    pub(super) fn resolve_account(&self, owner: &OwnerId, plaintext: &str) -> Option<ResolvedRow> {
        let read = |slot| self.plaintext(&self.credential_row(&slot_id(owner, slot))?);
        ResolvedRow::of(plaintext, &self.identities().bases(owner), &read)
    }

    /// Returns the secret of any row. For an account, this is its complete text.
    pub(crate) fn complete_secret(&self, row: &CredentialRow) -> Option<String> {
        let plaintext = self.plaintext(row)?;
        match owner_of_row(&row.access_key_id) {
            Some(owner) => Some(self.resolve_account(&owner, &plaintext)?.text.json.to_string()),
            None => Some(plaintext),
        }
    }
}

impl Registry {
    /// Builds the row that replaces `existing` and has the complete secret `secret`. For a large
    /// account, this may first commit a slot of its log.
    ///
    /// # Errors
    /// Returns [`RegistryError::Superseded`] if `existing` or this node's copy of the slot is stale.
    pub(crate) async fn successor_row(
        &self,
        id: &str,
        existing: Option<&CredentialRow>,
        secret: &str,
    ) -> Result<CredentialRow, RegistryError> {
        let (Some(owner), Some(existing)) = (owner_of_row(id), existing) else {
            return self.new_credential(id, secret);
        };
        let plaintext = self.cache.plaintext(existing);
        let Some(current) = plaintext.and_then(|it| self.cache.resolve_account(&owner, &it)) else {
            return self.new_credential(id, secret);
        };
        let writes = current
            .change_to(secret)
            .map_err(|error| RegistryError::Internal { reason: error.to_string() })?;
        if let Some((slot, text)) = writes.slot {
            let next = self.new_credential(&slot_id(&owner, slot), &text)?;
            let previous = self.cache.credential_row(&next.access_key_id);
            Box::pin(self.require_current(existing)).await?;
            self.replace_locally(previous.as_ref(), &next, Propagation::Quorum).await?;
        }
        self.new_credential(id, &writes.row)
    }

    /// Fails with [`RegistryError::Superseded`] unless `row` is the committed value of its key.
    async fn require_current(&self, row: &CredentialRow) -> Result<(), RegistryError> {
        match self.refresh_row(row).await? {
            Some(current) if current.version.first_order() == row.version.first_order() => Ok(()),
            _ => Err(RegistryError::Superseded),
        }
    }

    /// Fetches the rows that this node lacks to read the account in the row `id`. Does nothing for
    /// any other row.
    #[boxed]
    pub(crate) async fn complete_account_log(&self, id: &str) -> Result<(), RegistryError> {
        let Some(owner) = owner_of_row(id) else { return Ok(()) };
        let unresolved = || {
            let plaintext = self.cache.plaintext(&self.cache.credential_row(id)?)?;
            Link::parse(&plaintext)
                .filter(|_| self.cache.resolve_account(&owner, &plaintext).is_none())
        };
        if unresolved().is_some() {
            self.refresh_row(&self.new_credential(id, "")?).await?;
        }
        for slot in (0..unresolved().map_or(0, |link| link.slot)).rev() {
            self.refresh_row(&self.new_credential(&slot_id(&owner, slot), "")?).await?;
            if unresolved().is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Deletes the log of the account in the row `id`, if that row is deleted.
    pub(crate) async fn discard_account_log(&self, id: &str) {
        // Nothing reads the log of a deleted account, so a failure only wastes space.
        if let Err(error) = self.delete_account_log(id).await {
            log::warn!(%error, "failed to delete the log of a deleted account");
        }
    }

    async fn delete_account_log(&self, id: &str) -> Result<(), RegistryError> {
        let Some(owner) = owner_of_row(id) else { return Ok(()) };
        let ids = self.cache.ids_with_prefix(&format!("{SLOT_PREFIX}{}/", owner.0));
        let mut slots: Vec<_> = ids.iter().filter_map(|id| self.cache.credential_row(id)).collect();
        slots.retain(|slot| !slot.deleted);
        let tombstone = self.cache.credential_row(id).filter(|row| row.deleted);
        let Some(tombstone) = tombstone.filter(|_| !slots.is_empty()) else { return Ok(()) };
        Box::pin(self.require_current(&tombstone)).await?;
        for slot in &slots {
            self.replace_locally(Some(slot), &slot.to_tombstone(), Propagation::Quorum).await?;
        }
        Ok(())
    }
}
