//! Management of credentials, which are the pairs of access key ID and secret that sign requests.

use std::sync::Arc;

use quorate_base::env::{Entropy, UnixMillis};
use quorate_cluster::tables::{TableId, Version};
use quorate_macros::boxed;

use super::documents::is_document_row;
use super::entries::EntryKey;
use super::error::RegistryError;
use super::identities::account_of_row;
use super::messages::{RegistryReply, RegistryRequest};
use super::named_keys::is_named_key_id;
use super::records::{Credential, OwnerId};
use super::replicated_tables::{FullyReplicated, Propagation};
use super::root::ROOT_OWNER_ID;
use super::rows::CredentialRow;
use super::service::Registry;
use super::settings::policy::AccountNumber;
use super::settings::{Quota, RateLimits};

/// Minimum length of a user-supplied access key ID.
const MIN_ACCESS_KEY_ID_LEN: usize = 3;
/// Maximum length of a user-supplied access key ID.
const MAX_ACCESS_KEY_ID_LEN: usize = 128;
/// Minimum length of a user-supplied secret, in bytes of UTF-8, which is how MinIO counts.
const MIN_SECRET_LEN: usize = 8;

impl Registry {
    /// Creates a credential. The access key ID and secret are taken from `supplied`, or generated
    /// if it is `None`.
    ///
    /// # Errors
    /// Returns [`RegistryError::CredentialExists`] if the ID is in use, [`RegistryError::Refused`]
    /// if the supplied values are invalid, and [`RegistryError::Unavailable`] if the metadata
    /// voters have no quorum.
    #[boxed]
    pub async fn create_credential(
        &self,
        name: &str,
        supplied: Option<(String, String)>,
    ) -> Result<Arc<Credential>, RegistryError> {
        if let Some((access_key_id, secret)) = &supplied {
            if self.credential(access_key_id).is_some()
                || !self.cache.accounts_with_key(access_key_id).is_empty()
            {
                return Err(RegistryError::CredentialExists);
            }
            check_credential(access_key_id, secret)?;
        }
        let request = RegistryRequest::CreateCredential { name: name.to_owned(), given: supplied };
        match self.change(request).await? {
            RegistryReply::Credential { access_key_id } => {
                self.credential(&access_key_id).ok_or(RegistryError::NoSuchCredential)
            }
            other => {
                Err(RegistryError::Internal { reason: format!("unexpected response {other:?}") })
            }
        }
    }

    pub(super) async fn apply_create_credential(
        &self,
        name: String,
        supplied: Option<(String, String)>,
    ) -> Result<String, RegistryError> {
        let (access_key_id, secret) =
            supplied.unwrap_or_else(|| generate_credential(&*self.coordinator.context().entropy));
        let _row_lock = self.lock_row(TableId::Credentials, &access_key_id).await;
        let existing = self.cache.credential_row(&access_key_id);
        if existing.as_ref().is_some_and(|existing| !existing.deleted) {
            return Err(RegistryError::CredentialExists);
        }
        let row = CredentialRow { name, ..self.new_credential(&access_key_id, &secret)? };
        self.replace(existing.as_ref(), &row, Propagation::Quorum).await?;
        Ok(access_key_id)
    }

    /// Builds the row for an unnamed credential with a new, unique owner ID.
    pub(super) fn new_credential(
        &self,
        access_key_id: &str,
        secret: &str,
    ) -> Result<CredentialRow, RegistryError> {
        let context = self.coordinator.context();
        let sealed = self.cache.secrets().encrypt_with(
            self.active_secret(),
            access_key_id,
            secret,
            &*context.entropy,
        );
        let sealed_secret =
            sealed.map_err(|error| RegistryError::Internal { reason: error.to_string() })?;
        let random_owner =
            || OwnerId([(); 2].map(|()| hex::encode(context.entropy.next_id())).concat());
        let mut owner = random_owner();
        // Policies name accounts by a number that is derived from the owner ID.
        while self.cache.owner_by_number(AccountNumber::of(&owner.0)).is_some() {
            owner = random_owner();
        }
        Ok(CredentialRow {
            version: Version::unminted(),
            access_key_id: access_key_id.to_owned(),
            sealed_secret,
            owner,
            name: String::new(),
            created: context.clock.wall(),
            deleted: false,
            quota: Quota::default(),
            rate_limits: RateLimits::default(),
            entry_changed: None,
            administers: false,
        })
    }

    /// Generates a new secret for a credential and returns the updated credential. Members that are
    /// down accept the old secret until they learn of the change.
    ///
    /// # Errors
    /// Returns [`RegistryError::NoSuchCredential`] if the credential does not exist,
    /// [`RegistryError::Refused`] for the root credential, and [`RegistryError::Unavailable`] if
    /// the metadata voters have no quorum.
    #[boxed]
    pub async fn rotate_secret(&self, existing: &Credential) -> Result<Credential, RegistryError> {
        if existing.owner.0 == ROOT_OWNER_ID {
            let reason = "cannot rotate the root credential, because its secret is set whenever \
                          a node starts; change QUORATE_ROOT_SECRET_ACCESS_KEY instead";
            return Err(RegistryError::Refused { reason: reason.to_owned() });
        }
        let (_, secret) = generate_credential(&*self.coordinator.context().entropy);
        let rotated = Credential { secret_access_key: secret.clone(), ..existing.clone() };
        let access_key_id = existing.access_key_id.clone();
        self.change(RegistryRequest::SetSecret { access_key_id, secret }).await?;
        Ok(rotated)
    }

    pub(super) async fn apply_secret(
        &self,
        access_key_id: &str,
        secret: &str,
    ) -> Result<(), RegistryError> {
        let _row_lock = self.lock_row(TableId::Credentials, access_key_id).await;
        let existing = self.cache.credential_row(access_key_id);
        let existing = existing.filter(|row| !row.deleted && !is_named_key_id(access_key_id));
        let existing = existing.ok_or(RegistryError::NoSuchCredential)?;
        let sealed_secret = self.new_credential(access_key_id, secret)?.sealed_secret;
        // Imports and sites order the secrets of a credential by this field, which every release keeps.
        let created = UnixMillis(existing.created.0.saturating_add(1));
        let row = CredentialRow { sealed_secret, created, ..existing.clone() };
        self.replace(Some(&existing), &row, Propagation::Quorum).await.map(drop)
    }

    /// Sets the combined quota for all buckets of a credential's owner.
    ///
    /// # Errors
    /// Returns [`RegistryError::NoSuchCredential`] if the credential does not exist. Returns
    /// [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn set_quota(&self, access_key_id: &str, quota: Quota) -> Result<(), RegistryError> {
        let access_key_id = access_key_id.to_owned();
        self.change(RegistryRequest::SetQuota { access_key_id, quota }).await.map(drop)
    }

    pub(super) async fn apply_quota(
        &self,
        access_key_id: &str,
        quota: Quota,
    ) -> Result<(), RegistryError> {
        let _row_lock = self.lock_row(TableId::Credentials, access_key_id).await;
        let existing = self.cache.credential_row(access_key_id);
        let existing = existing.filter(|row| !row.deleted && !is_named_key_id(access_key_id));
        let existing = existing.ok_or(RegistryError::NoSuchCredential)?;
        let row = CredentialRow { quota, ..existing.clone() };
        self.replace(Some(&existing), &row, Propagation::Quorum).await.map(drop)
    }

    /// Deletes a credential and the identities of its account. Members that are down accept the credential until they learn of the
    /// deletion.
    ///
    /// # Errors
    /// Returns [`RegistryError::NoSuchCredential`] if the credential does not exist, and
    /// [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn delete_credential(&self, access_key_id: &str) -> Result<(), RegistryError> {
        // An account whose row was encrypted with a lost secret could otherwise never have users again.
        // The same applies to the name of a document.
        self.complete_account_log(access_key_id).await?;
        let row = self.cache.credential_row(access_key_id);
        let is_lost = (account_of_row(access_key_id).is_some() || is_document_row(access_key_id))
            && row.is_none_or(|row| self.cache.complete_secret(&row).is_none());
        if is_named_key_id(access_key_id) && !is_lost {
            return Err(RegistryError::NoSuchCredential);
        }
        if self.cache.credential_row(access_key_id).is_none_or(|row| row.deleted) {
            self.refresh_entry(&EntryKey::Credential(access_key_id.to_owned())).await?;
        }
        self.delete_credential_row(access_key_id).await?;
        if let Some(row) = self.cache.credential_row(access_key_id).filter(|row| row.deleted) {
            self.delete_identities(&row.owner).await;
        }
        Ok(())
    }

    /// Deletes any row of the credentials table, including the rows of named keys.
    #[boxed]
    pub(super) async fn delete_credential_row(&self, id: &str) -> Result<(), RegistryError> {
        let access_key_id = id.to_owned();
        self.change(RegistryRequest::DeleteCredential { access_key_id }).await?;
        Box::pin(self.discard_account_log(id)).await;
        Ok(())
    }

    pub(super) async fn apply_delete_credential(
        &self,
        access_key_id: &str,
    ) -> Result<(), RegistryError> {
        let _row_lock = self.lock_row(TableId::Credentials, access_key_id).await;
        let row = self.cache.credential_row(access_key_id).filter(|row| !row.deleted);
        let row = row.ok_or(RegistryError::NoSuchCredential)?;
        self.replace(Some(&row), &row.to_tombstone(), Propagation::Quorum).await.map(drop)
    }
}

/// Generates a 20-character access key ID and a 40-character secret, the lengths that S3 clients
/// expect. Both are alphanumeric, so a command line cannot mistake them for flags.
pub(super) fn generate_credential(entropy: &dyn Entropy) -> (String, String) {
    const SECRET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    (random_id(entropy, "QK", 18), random_string(entropy, SECRET, 40))
}

/// Returns `prefix` followed by `length` random capital letters and digits.
pub(super) fn random_id(entropy: &dyn Entropy, prefix: &str, length: usize) -> String {
    format!("{prefix}{}", random_string(entropy, b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567", length))
}

fn random_string(entropy: &dyn Entropy, alphabet: &[u8], length: usize) -> String {
    let bound = alphabet.len() as u64;
    (0..length)
        .filter_map(|_| alphabet.get(usize::try_from(entropy.below(bound)).ok()?))
        .map(|&byte| char::from(byte))
        .collect()
}

/// Validates a user-supplied access key ID and secret.
///
/// The minimum lengths prevent an unset shell variable from creating an empty credential, which
/// anyone could use. An access key ID must also be valid in a URL path, because the admin API
/// addresses credentials by path.
///
/// # Errors
/// Returns [`RegistryError::Refused`] with the rule that was violated.
pub fn check_credential(access_key_id: &str, secret: &str) -> Result<(), RegistryError> {
    let is_allowed =
        |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'/' | b',' | b'=' | b':');
    let has_length = (MIN_ACCESS_KEY_ID_LEN..=MAX_ACCESS_KEY_ID_LEN).contains(&access_key_id.len());
    if !has_length || !access_key_id.bytes().all(is_allowed) {
        let reason = format!(
            "an access key ID must have {MIN_ACCESS_KEY_ID_LEN} to {MAX_ACCESS_KEY_ID_LEN} printable \
             ASCII characters and must not contain whitespace, '/', ',', '=' or ':'"
        );
        return Err(RegistryError::Refused { reason });
    }
    if secret.len() < MIN_SECRET_LEN {
        let reason = format!(
            "a secret access key must have at least {MIN_SECRET_LEN} characters, or \
             {MIN_SECRET_LEN} bytes in UTF-8"
        );
        return Err(RegistryError::Refused { reason });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{RegistryError, check_credential, generate_credential};
    use quorate_base::env::OsEntropy;

    #[test]
    fn generated_credentials_are_alphanumeric() {
        let entropy = OsEntropy::new();

        for _ in 0..50 {
            let (id, secret) = generate_credential(&entropy);
            assert_eq!((id.len(), secret.len()), (20, 40));
            assert!((id + &secret).bytes().all(|byte| byte.is_ascii_alphanumeric()), "{secret}");
        }
    }

    #[test]
    fn empty_or_malformed_credentials_are_rejected() {
        let long = "a".repeat(129);
        let invalid = [
            ("", ""),
            ("", "long enough"),
            ("QKAPP", ""),
            ("QKAPP", "7 chars"),
            ("..", "long enough"),
            ("a/b", "long enough"),
            ("a key", "long enough"),
            ("team:app", "long enough"),
            (long.as_str(), "long enough"),
        ];

        for (id, secret) in invalid {
            let result = check_credential(id, secret);
            assert!(matches!(result, Err(RegistryError::Refused { .. })), "{id:?} {secret:?}");
        }
    }

    #[test]
    fn credentials_from_other_stores_are_accepted() {
        for id in [
            "QKAPP",
            "AKIAIOSFODNN7EXAMPLE",
            "0555b35654ad1656d804",
            "some_app-1.prod",
            "app@example.org",
        ] {
            assert!(check_credential(id, "minioadmin").is_ok(), "{id}");
        }
    }
}
