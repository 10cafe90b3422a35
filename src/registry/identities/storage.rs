//! Storage of accounts.
//!
//! An account is the encrypted secret of a row in the credentials table, like a named key. It is
//! therefore committed with Paxos, replicated to every member, and rewrapped when the cluster secret is
//! rotated. The ID of the row is not a valid access key ID.
//!
//! # Failure handling
//! - *Two nodes change an account at the same time.* One compare-and-swap fails, and that node repeats
//!   its change on the new value.
//! - *The row cannot be decrypted, or a later release wrote it.* The keys and sessions of the account's
//!   identities are rejected, and the row is never overwritten. An operator can delete a row that cannot
//!   be decrypted.

mod older_releases;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cache::RegistryCache;
use crate::error::RegistryError;
use crate::records::OwnerId;
use crate::replicated_tables::Propagation;
use crate::root::ROOT_OWNER_ID;
use crate::rows::CredentialRow;
use crate::service::Registry;
use crate::settings::policy::AccountNumber;
use quorate_base::env::log;
use quorate_cluster::membership::facts::IDENTITY_REVISION;
use quorate_cluster::tables::{Outcome, TableId};

use super::account::Account;
use super::edit::AccountEdit;
use super::error::IamError;
use super::limits::ACCOUNT_BYTES_MAX;

/// The prefix of the ID of an account's row. The owner ID follows it.
const ROW_PREFIX: &str = "key:#account:";

/// The format number of a stored account. Raise it for any field that an older release must not drop.
const FORMAT: u32 = 1;

/// The number of attempts for a change that conflicts with changes on other nodes.
const ATTEMPTS_MAX: u64 = 16;

/// The growth up to which a change may exceed the size limit of an account.
const SMALL_CHANGE_BYTES: usize = 32;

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
    fn open_account(
        &self,
        owner: &OwnerId,
        row: Option<&CredentialRow>,
    ) -> Result<Account, RegistryError> {
        let Some(row) = row.filter(|row| !row.deleted) else {
            return Ok(Account::new(owner.clone()));
        };
        let text = self.secrets().open(&row.access_key_id, &row.sealed_secret);
        text.map_err(|error| error.to_string()).and_then(|text| decode(&text)).map_err(|cause| {
            let reason = format!("cannot read the identities in {}: {cause}", row.access_key_id);
            RegistryError::Internal { reason }
        })
    }

    /// Updates the decoded accounts if `row` stores one.
    pub(crate) fn apply_account(&self, row: &CredentialRow) {
        let Some(owner) = row.access_key_id.strip_prefix(ROW_PREFIX) else { return };
        let owner = OwnerId(owner.to_owned());
        let account = self.open_account(&owner, Some(row)).inspect_err(|error| {
            log::error!(%error, "the users and roles of an account cannot authenticate");
        });
        self.identities().apply(owner, row.version.clone(), account.ok().map(Arc::new));
    }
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

    /// Rejects the use of `feature` until every member supports identities.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] with the name of a member that must be upgraded.
    pub fn require_identity_support(&self, feature: &str) -> Result<(), RegistryError> {
        let Some(older) = self.coordinator.member_below(IDENTITY_REVISION)? else { return Ok(()) };
        let reason = format!(
            "node {older} runs a release that does not support {feature}; upgrade it first"
        );
        Err(RegistryError::Unavailable { outcome: Outcome::None, reason })
    }

    /// Changes the identities of an account atomically, and returns the result of `change`. Nothing is
    /// stored if `change` fails. It is called again if another node changed the account first.
    ///
    /// When this returns, every member that is up applies the change to new requests.
    ///
    /// # Errors
    /// Returns the error of `change`, [`IamError::LimitExceeded`] if the account would be too large, and
    /// [`IamError::Registry`] if the metadata voters have no quorum or a member must be upgraded first.
    pub async fn change_account<T: Send>(
        &self,
        owner: &OwnerId,
        mut change: impl FnMut(&mut AccountEdit<'_>) -> Result<T, IamError> + Send,
    ) -> Result<T, IamError> {
        self.require_identity_support("users, groups and roles")?;
        let (id, context) = (row_id(owner), self.coordinator.context());
        let _row_lock = self.lock_row(TableId::Credentials, &id).await;
        for attempt in 1..=ATTEMPTS_MAX {
            let existing = self.cache.credential_row(&id);
            let (row, result) = self.edited_row(owner, existing.as_ref(), &mut change)?;
            match self.replace(existing.as_ref(), &row, Propagation::Quorum).await {
                Ok(_) => return Ok(result),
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

    /// Applies `change` to the account in `existing`, which is the row that the swap will expect.
    fn edited_row<T>(
        &self,
        owner: &OwnerId,
        existing: Option<&CredentialRow>,
        change: &mut dyn FnMut(&mut AccountEdit<'_>) -> Result<T, IamError>,
    ) -> Result<(CredentialRow, T), IamError> {
        let root = self.credential_of(owner).ok_or_else(|| missing_account(owner))?;
        let mut account = self.cache.open_account(owner, existing)?;
        account.revision += 1;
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
        };
        let result = change(&mut edit)?;
        // Only an added policy is rejected, so that a revocation always works.
        if let Err(error) = self.require_revision_5_actions()
            && edit.revision_5_policies()
                > self.cache.open_account(owner, existing)?.revision_5_policies()
        {
            return Err(error.into());
        }
        let may_be_older = self.may_have_older_readers();
        if may_be_older {
            self.check_for_older_readers(
                &root,
                &self.cache.open_account(owner, existing)?,
                &edit.account,
            )?;
        }
        let mut text = encode(&edit.account, entropy.next_id())?;
        if text.len() > ACCOUNT_BYTES_MAX && !may_be_older {
            edit.account.drop_fallbacks();
            text = encode(&edit.account, entropy.next_id())?;
        }
        // Disabling a key or revoking a session adds a few bytes, and must work in a full account.
        let is_small =
            existing.is_some_and(|row| text.len() <= row.sealed_secret.len() + SMALL_CHANGE_BYTES);
        if text.len() > ACCOUNT_BYTES_MAX + if is_small { ACCOUNT_BYTES_MAX / 4 } else { 0 } {
            return Err(IamError::LimitExceeded(format!(
                "The identities and policies of the account would exceed {} MiB. Delete some, or \
                 replace inline policies with managed policies.",
                ACCOUNT_BYTES_MAX >> 20
            )));
        }
        let row = self.new_credential(&row_id(owner), &text)?;
        Ok((CredentialRow { name: format!("identities of {}", root.name), ..row }, result))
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
