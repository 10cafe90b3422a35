//! Storage of accounts.
//!
//! An account is the encrypted secret of a row in the credentials table, like a named key. It is
//! therefore committed with Paxos, replicated to every member, and rewrapped when the cluster secret is
//! rotated. The ID of the row is not a valid access key ID. The row of a large account contains only
//! its latest changes, and refers to a [log](delta_log) for the rest.
//!
//! The row is named `key:#account:OWNER`, and `tests/fixtures/account.json` is an example of its
//! document. The row `key:#account-log:OWNER/0` holds the checkpoint of the log, and up to 255
//! further rows hold its deltas.
//!
//! # Failure handling
//! - *Two nodes change an account at the same time.* One compare-and-swap fails, and that node repeats
//!   its change on the new value.
//! - *The row cannot be decrypted, or a later release wrote it.* The keys and sessions of the account's
//!   identities are rejected, and the row is never overwritten. An operator can delete a row that cannot
//!   be decrypted.

mod delta_log;
mod log_rows;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::types::invariant;
use quorate_macros::boxed;

use crate::cache::RegistryCache;
use crate::entries::EntryKey;
use crate::error::RegistryError;
use crate::records::OwnerId;
use crate::replicated_tables::Propagation;
use crate::root::ROOT_OWNER_ID;
use crate::rows::CredentialRow;
use crate::service::Registry;
use crate::settings::policy::AccountNumber;
use quorate_base::env::log;
use quorate_cluster::tables::{Outcome, TableId};

use super::account::Account;
use super::edit::AccountEdit;
use super::error::IamError;
use super::freed_names::FreedNames;
use super::limits::ACCOUNT_BYTES_MAX;

pub(super) use delta_log::AccountText;
pub(crate) use log_rows::is_account_log_row;

/// The prefix of the ID of an account's row. The owner ID follows it.
const ROW_PREFIX: &str = "key:#account:";

/// The format number of a stored account. Raise it for any field that an older release must not drop.
/// Number 2 is taken by the links of the log.
const FORMAT: u32 = 1;

/// The number of attempts for a change that conflicts with changes on other nodes.
const ATTEMPTS_MAX: u64 = 16;

/// The growth up to which a change may exceed the size limit of an account.
const SMALL_CHANGE_BYTES: usize = 64;

/// The plaintext of an account's row, which is JSON.
#[derive(Serialize, Deserialize)]
struct StoredAccount<A> {
    format: u32,
    /// Random text. The first release would treat the plaintext as a secret access key, so it must not
    /// be guessable.
    nonce: String,
    account: A,
}

/// Returns whether a row of the credentials table stores an account.
pub(crate) fn is_account_row(id: &str) -> bool {
    id.starts_with(ROW_PREFIX)
}

fn owner_of_row(id: &str) -> Option<OwnerId> {
    id.strip_prefix(ROW_PREFIX).map(|owner| OwnerId(owner.to_owned()))
}

/// Returns the account whose identities or whose log a row of the credentials table stores.
pub(crate) fn account_of_row(id: &str) -> Option<OwnerId> {
    owner_of_row(id).or_else(|| log_rows::owner_of_slot(id))
}

fn row_id(owner: &OwnerId) -> String {
    format!("{ROW_PREFIX}{}", owner.0)
}

pub(super) fn encode(account: &Account, nonce: [u8; 16]) -> Result<String, RegistryError> {
    let stored = StoredAccount { format: FORMAT, nonce: hex::encode(nonce), account };
    serde_json::to_string(&stored)
        .map_err(|error| RegistryError::Internal { reason: error.to_string() })
}

/// Decodes the plaintext of a row. An error never quotes the text, which contains secrets.
pub(super) fn decode(text: &str) -> Result<Account, String> {
    match serde_json::from_str::<StoredAccount<Account>>(text) {
        Ok(stored) if stored.format == FORMAT => Ok(stored.account),
        Ok(stored) => Err(format!("it has the unknown format {}", stored.format)),
        Err(error) => Err(format!("it is invalid at byte {}", error.column())),
    }
}

impl RegistryCache {
    /// Returns the account in `row`, and the size of its text in bytes.
    fn open_account(
        &self,
        owner: &OwnerId,
        row: Option<&CredentialRow>,
    ) -> Result<(Account, usize), RegistryError> {
        let Some(row) = row.filter(|row| !row.deleted) else {
            return Ok((Account::new(owner.clone()), 0));
        };
        let unreadable = |cause: String| {
            let reason = format!("cannot read the identities in {}: {cause}", row.access_key_id);
            RegistryError::Internal { reason }
        };
        let plaintext = self.secrets().open(&row.access_key_id, &row.sealed_secret);
        let plaintext = plaintext.map_err(|error| unreadable(error.to_string()))?;
        let resolved =
            self.resolve_account(owner, &plaintext).ok_or_else(|| incomplete_log(owner))?;
        let opened = (decode(&resolved.text.json).map_err(unreadable)?, resolved.text.json.len());
        self.identities().set_bases(owner, resolved.into_bases());
        Ok(opened)
    }

    /// Decodes an account after its row or its log has changed.
    pub(crate) fn load_account(&self, owner: OwnerId) {
        let Some(row) = self.credential_row(&row_id(&owner)) else { return };
        if row.deleted {
            self.identities().set_bases(&owner, Vec::new());
        }
        match self.open_account(&owner, Some(&row)) {
            Ok((account, _)) => {
                self.identities().apply(owner, row.version, Some(Arc::new(account)))
            }
            Err(RegistryError::Unavailable { .. }) => {
                self.identities().await_log(owner, row.version)
            }
            Err(error) => {
                log::error!(%error, "the users and roles of an account cannot authenticate");
                self.identities().apply(owner, row.version, None);
            }
        }
    }
}

fn incomplete_log(owner: &OwnerId) -> RegistryError {
    let reason = format!(
        "cannot read the identities in {}: this node lacks a part of their log; retry",
        row_id(owner)
    );
    RegistryError::Unavailable { outcome: Outcome::None, reason }
}

fn missing_account(owner: &OwnerId) -> IamError {
    IamError::NoSuchEntity(format!("The account {} does not exist.", AccountNumber::of(&owner.0)))
}

impl Registry {
    /// Returns the owner ID of the account of the cluster's root credential.
    #[must_use]
    pub fn root_account() -> OwnerId {
        OwnerId(ROOT_OWNER_ID.to_owned())
    }

    /// Returns the identities of an account.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if the account does not exist, and [`IamError::Registry`] if
    /// its row is unreadable.
    pub fn account(&self, owner: &OwnerId) -> Result<Arc<Account>, IamError> {
        match (self.cache.account(owner), self.credential_of(owner)) {
            (Some((_, account)), _) => Ok(account),
            (None, None) => Err(missing_account(owner)),
            (None, Some(_)) => {
                let reason = format!("cannot read the identities in {}", row_id(owner));
                Err(RegistryError::Internal { reason }.into())
            }
        }
    }

    /// Returns the owner ID of the account with this twelve-digit number.
    #[must_use]
    pub fn account_by_number(&self, number: &str) -> Option<OwnerId> {
        self.cache.owner_by_number(AccountNumber::parse(number)?)
    }

    /// Changes the identities of an account atomically, and returns the result of `change`. Nothing is
    /// stored if `change` fails. It is called again if another node changed the account first.
    ///
    /// When this returns, every member that is up applies the change to new requests.
    ///
    /// # Errors
    /// Returns the error of `change`, [`IamError::LimitExceeded`] if the account would be too large, and
    /// [`IamError::Registry`] if the metadata voters have no quorum.
    pub async fn change_account<T: Send>(
        &self,
        owner: &OwnerId,
        mut change: impl FnMut(&mut AccountEdit<'_>) -> Result<T, IamError> + Send,
    ) -> Result<T, IamError> {
        let mut result = None;
        let mut edit = |account: &mut AccountEdit<'_>| {
            result = Some(change(account)?);
            Ok(())
        };
        self.swap_account(owner, &mut edit).await?;
        result.ok_or_else(|| RegistryError::change_not_applied().into())
    }

    /// Stores the account that `change` produces, and calls `change` again after a conflict.
    #[boxed]
    pub(super) async fn swap_account(
        &self,
        owner: &OwnerId,
        change: &mut (dyn FnMut(&mut AccountEdit<'_>) -> Result<(), IamError> + Send),
    ) -> Result<(), IamError> {
        let (id, context) = (row_id(owner), self.coordinator.context());
        let mut row_lock = self.lock_row(TableId::Credentials, &id).await;
        let mut pinned = None;
        for attempt in 1..=ATTEMPTS_MAX {
            self.complete_account_log(&id).await?;
            let existing = self.cache.credential_row(&id);
            let (text, freed) = match self.edited_text(owner, existing.as_ref(), change) {
                // Clients take "no such key" for a completed revocation, so it must not come from
                // a stale copy of the account.
                Err(_) if attempt == 1 && self.has_sites() => {
                    self.refresh_entry(&EntryKey::Credential(id.clone())).await?;
                    continue;
                }
                edited => edited?,
            };
            if !freed.is_within(pinned.as_ref()) {
                drop(row_lock);
                self.pin_policies(&freed).await?;
                pinned = Some(freed);
                row_lock = self.lock_row(TableId::Credentials, &id).await;
                continue;
            }
            match self.store_account(owner, existing.as_ref(), &text).await {
                Ok(()) => return Ok(()),
                Err(RegistryError::Superseded | RegistryError::Overtaken) => {
                    let pause = Duration::from_millis(context.entropy.below(10 * attempt));
                    context.clock.sleep(pause).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
        let reason =
            "the change repeatedly conflicted with other changes to the account".to_owned();
        Err(RegistryError::Unavailable { outcome: Outcome::None, reason }.into())
    }

    async fn store_account(
        &self,
        owner: &OwnerId,
        existing: Option<&CredentialRow>,
        text: &str,
    ) -> Result<(), RegistryError> {
        let name = self.credential_of(owner).map(|root| format!("identities of {}", root.name));
        let row = self.successor_row(&row_id(owner), existing, text).await?;
        let row = CredentialRow { name: name.unwrap_or_default(), ..row };
        self.replace(existing, &row, Propagation::Quorum).await.map(drop)
    }

    /// Applies `change` to the account in `existing`, which is the row that the swap will expect.
    /// Returns the new text, and the names that the change frees.
    fn edited_text(
        &self,
        owner: &OwnerId,
        existing: Option<&CredentialRow>,
        change: &mut dyn FnMut(&mut AccountEdit<'_>) -> Result<(), IamError>,
    ) -> Result<(String, FreedNames), IamError> {
        let root = self.credential_of(owner).ok_or_else(|| missing_account(owner))?;
        let (old, old_bytes) = self.cache.open_account(owner, existing)?;
        let account = self.with_next_revision(&old);
        let is_key_taken = |id: &str| {
            self.credential(id).is_some()
                || self.cache.accounts_with_key(id).iter().any(|(root, _)| root.owner != *owner)
        };
        let context = self.coordinator.context();
        let (now, entropy) = (context.clock.wall(), &*context.entropy);
        let mut edit = AccountEdit {
            account,
            now,
            entropy,
            root_name: &root.name,
            is_key_taken: &is_key_taken,
            is_withdrawal: false,
        };
        change(&mut edit)?;
        invariant!(edit.account.revision >= old.revision, "a change lowered an account's revision");
        self.record_deleted_keys(&old, &mut edit.account);
        let text = encode(&edit.account, entropy.next_id())?;
        // Disabling a key or revoking a session adds a few bytes, and must work in a full account.
        let is_small = edit.is_withdrawal || text.len() <= old_bytes + SMALL_CHANGE_BYTES;
        if text.len() > ACCOUNT_BYTES_MAX + if is_small { ACCOUNT_BYTES_MAX / 4 } else { 0 } {
            return Err(IamError::LimitExceeded(format!(
                "The identities and policies of the account would exceed {} MiB. Delete some, or \
                 replace inline policies with managed policies.",
                ACCOUNT_BYTES_MAX >> 20
            )));
        }
        Ok((text, FreedNames::between(&old, &edit.account)))
    }

    /// Deletes the identities of an account whose credential was deleted. The root account keeps them,
    /// because a later root credential takes over that account.
    pub(crate) async fn delete_identities(&self, owner: &OwnerId) {
        let id = row_id(owner);
        if owner.0 == ROOT_OWNER_ID || self.cache.credential_row(&id).is_none_or(|row| row.deleted)
        {
            return;
        }
        // The identities cannot authenticate without the credential, so a failure only wastes space.
        if let Err(error) = self.delete_credential_row(&id).await {
            log::warn!(%error, "failed to delete the identities of a deleted account");
        }
    }
}
