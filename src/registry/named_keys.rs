//! Named encryption keys, which wrap the data keys of encrypted objects. Like credentials, they are
//! stored on every node.
//!
//! Each name has one or more *generations*. New objects use the newest generation. Until an older
//! generation is retired, it can still unwrap the data keys that it wrapped.
//!
//! Each generation is stored as a row in the credentials table, so it is committed with Paxos,
//! replicated to every member and encrypted with the cluster secret. A generation cannot be used to
//! sign requests, because its ID starts with [`KEY_ID_PREFIX`], which is invalid in an access key
//! ID.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use quorate_base::cipher::WrappingKey;
use quorate_base::env::UnixMillis;
use quorate_base::types::{NodeId, SortSmall};
use quorate_cluster::membership::Feature;
use quorate_macros::boxed;

use super::error::RegistryError;
use super::messages::RegistryRequest;
use super::records::Credential;
use super::rows::CredentialRow;
use super::secret_box::SecretBox;
use super::service::Registry;
use super::settings::SecretOnDisks;

/// Prefix of the row IDs of named keys.
const KEY_ID_PREFIX: &str = "key:";

/// ID of the marker row that turns on encryption for all new data. It is stored with the keys,
/// under a name that no key can have.
pub(super) const ENCRYPT_ALL_MARKER: &str = "key:*";

/// Name of the document that has the effect of [`ENCRYPT_ALL_MARKER`] at all sites. The marker itself
/// applies only to its own cluster.
const ENCRYPT_ALL_DOCUMENT: &str = "encrypt-all";
/// ID of the row of [`ENCRYPT_ALL_DOCUMENT`].
const ENCRYPT_ALL_DOCUMENT_ID: &str = "key:#document:encrypt-all";

/// Maximum length of a key name, in bytes.
const MAX_NAME_LEN: usize = 128;

/// Name of a key, which has up to 128 ASCII letters, digits, dots, hyphens and underscores.
///
/// A slash between two segments is read as a dot, so the AWS alias `hr/data` is the key `hr.data`.
/// AWS aliases cannot contain dots, so distinct aliases stay distinct. The dotted name is also
/// valid for Vault.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct KeyName(String);

/// Error for a string that is not a valid key name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "'{0}' is not a valid key name; use up to {MAX_NAME_LEN} letters, digits, dots, hyphens and \
     underscores"
)]
pub struct InvalidKeyName(String);

impl KeyName {
    /// Returns the name of the default key, which is used when a request does not name a key.
    #[must_use]
    pub fn default_key() -> Self {
        Self("default".to_owned())
    }

    /// Returns the name as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for KeyName {
    type Err = InvalidKeyName;

    fn from_str(name: &str) -> Result<Self, InvalidKeyName> {
        let is_valid_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        let is_segment = |segment: &str| !segment.is_empty() && segment.chars().all(is_valid_char);
        match name.len() <= MAX_NAME_LEN && name.split('/').all(is_segment) {
            true => Ok(Self(name.replace('/', "."))),
            false => Err(InvalidKeyName(name.to_owned())),
        }
    }
}

impl TryFrom<String> for KeyName {
    type Error = InvalidKeyName;

    fn try_from(name: String) -> Result<Self, InvalidKeyName> {
        name.parse()
    }
}

impl From<KeyName> for String {
    fn from(name: KeyName) -> Self {
        name.0
    }
}

impl fmt::Display for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One generation of a named key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedKey {
    /// Name of the key.
    pub name: KeyName,
    /// Generation number, starting at 1.
    pub generation: u32,
    /// Creation time.
    pub created: UnixMillis,
    /// Key material.
    pub secret: WrappingKey,
}

/// Returns whether `id` identifies a named key rather than a credential.
pub fn is_named_key_id(id: &str) -> bool {
    id.starts_with(KEY_ID_PREFIX)
}

pub(super) fn id_of(name: &KeyName, generation: u32) -> String {
    format!("{KEY_ID_PREFIX}{name}:{generation}")
}

/// Splits a row ID into the key name and generation.
pub(super) fn parse_id(id: &str) -> Option<(KeyName, u32)> {
    let (name, generation) = id.strip_prefix(KEY_ID_PREFIX)?.rsplit_once(':')?;
    Some((name.parse().ok()?, generation.parse().ok()?))
}

impl NamedKey {
    fn from_credential(stored: &Credential) -> Option<Self> {
        Self::parse(&stored.access_key_id, &stored.secret_access_key, stored.created)
    }

    fn parse(id: &str, secret: &str, created: UnixMillis) -> Option<Self> {
        let (name, generation) = parse_id(id)?;
        let secret = WrappingKey::new(hex::decode(secret).ok()?.try_into().ok()?);
        Some(Self { name, generation, created, secret })
    }
}

impl CredentialRow {
    /// Returns the key in this row, if the row holds one and `secrets` decrypts it.
    #[must_use]
    pub fn named_key(&self, secrets: &SecretBox) -> Option<NamedKey> {
        let secret = secrets.open(&self.access_key_id, &self.sealed_secret).ok()?;
        NamedKey::parse(&self.access_key_id, &secret, self.created)
    }
}

impl Registry {
    /// Returns whether all new data is encrypted, regardless of request headers and bucket
    /// settings.
    #[must_use]
    pub fn encrypts_all(&self) -> bool {
        self.has_row(ENCRYPT_ALL_MARKER) || self.has_row(ENCRYPT_ALL_DOCUMENT_ID)
    }

    /// Returns whether a row exists. It counts even if it cannot be decrypted, because a missing
    /// secret must not turn encryption off.
    fn has_row(&self, id: &str) -> bool {
        self.cache.credential_row(id).is_some_and(|row| !row.deleted)
    }

    /// Extends the encryption of all new data to the other sites, if it is on only at this site.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] during an upgrade, or if the principal is unreachable.
    #[boxed]
    pub async fn share_encrypt_all(&self) -> Result<(), RegistryError> {
        if !self.has_sites() || !self.has_row(ENCRYPT_ALL_MARKER) {
            return Ok(());
        }
        self.require(Feature::SafeDefaults, "encryption of all new data at other sites")?;
        let store = |document: &mut Option<bool>| {
            *document = Some(true);
            Ok::<(), RegistryError>(())
        };
        self.change_document(ENCRYPT_ALL_DOCUMENT, store).await?;
        self.remove_encrypt_all_marker().await
    }

    async fn remove_encrypt_all_marker(&self) -> Result<(), RegistryError> {
        match self.delete_credential_row(ENCRYPT_ALL_MARKER).await {
            Err(RegistryError::NoSuchCredential) => Ok(()),
            result => result,
        }
    }

    /// Turns on encryption for all new data of this cluster.
    ///
    /// # Errors
    /// Returns [`RegistryError::Refused`] if the data disks store the cluster secret, and
    /// [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn encrypt_all(&self) -> Result<(), RegistryError> {
        // A starting node must not store plaintext while it waits for the rewrap, which rotates the key.
        if !self.encrypts_all() && self.secret_on_disks() == SecretOnDisks::Current {
            SecretOnDisks::Current.forbid("turn on encryption")?;
        }
        let supplied = Some((ENCRYPT_ALL_MARKER.to_owned(), self.generate_secret()));
        let name = "everything is encrypted".to_owned();
        match self.change(RegistryRequest::CreateCredential { name, given: supplied }).await {
            Ok(_) | Err(RegistryError::CredentialExists) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Limits encryption of new data to the cases in which the request or the bucket's settings
    /// require it.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn encrypt_as_asked(&self) -> Result<(), RegistryError> {
        self.remove_encrypt_all_marker().await?;
        self.remove_document(ENCRYPT_ALL_DOCUMENT).await.map(drop)
    }

    /// Generates a random secret. The secret is never revealed, so it cannot be used to sign
    /// requests.
    fn generate_secret(&self) -> String {
        let entropy = &self.coordinator.context().entropy;
        hex::encode([entropy.next_id(), entropy.next_id()].concat())
    }

    /// Returns all key generations that are not retired, sorted by name and generation.
    #[must_use]
    pub fn named_keys(&self) -> Vec<NamedKey> {
        let stored = self.cache.entries_with_prefix(KEY_ID_PREFIX);
        let mut keys: Vec<_> =
            stored.iter().filter_map(|stored| NamedKey::from_credential(stored)).collect();
        keys.sort_small_by(|a, b| (&a.name, a.generation).cmp(&(&b.name, b.generation)));
        keys
    }

    /// Returns one generation of a key, unless it was retired.
    #[must_use]
    pub fn named_key(&self, name: &KeyName, generation: u32) -> Option<NamedKey> {
        self.cache
            .entry(&id_of(name, generation))
            .and_then(|stored| NamedKey::from_credential(&stored))
    }

    /// Returns the newest generation of a key that has not been retired.
    #[must_use]
    pub fn newest_key(&self, name: &KeyName) -> Option<NamedKey> {
        let stored = self.cache.entries_with_prefix(&format!("{KEY_ID_PREFIX}{name}:"));
        stored
            .iter()
            .filter_map(|stored| NamedKey::from_credential(stored))
            .max_by_key(|key| key.generation)
    }

    /// Returns the newest generation of the default key, and creates the key on first use.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the key must be created and the metadata voters
    /// have no quorum.
    #[boxed]
    pub async fn default_key(&self) -> Result<NamedKey, RegistryError> {
        let name = KeyName::default_key();
        if let Some(key) = self.newest_key(&name) {
            return Ok(key);
        }
        match self.create_generation(&name).await {
            // Another node created the key first.
            Err(RegistryError::CredentialExists) => {}
            result => return result,
        }
        self.newest_key(&name).ok_or(RegistryError::NoSuchCredential)
    }

    /// Creates a named key.
    ///
    /// # Errors
    /// Returns [`RegistryError::CredentialExists`] if the key already exists, and
    /// [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn create_key(&self, name: &KeyName) -> Result<NamedKey, RegistryError> {
        match self.newest_key(name) {
            Some(_) => Err(RegistryError::CredentialExists),
            None => self.create_generation(name).await,
        }
    }

    /// Creates a new generation of a key, which new objects use from then on.
    ///
    /// # Errors
    /// Returns [`RegistryError::NoSuchCredential`] if the key does not exist, and
    /// [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn rotate_key(&self, name: &KeyName) -> Result<NamedKey, RegistryError> {
        match self.newest_key(name) {
            Some(_) => self.create_generation(name).await,
            None => Err(RegistryError::NoSuchCredential),
        }
    }

    async fn create_generation(&self, name: &KeyName) -> Result<NamedKey, RegistryError> {
        self.check_new_key()?;
        // Generation numbers are never reused. Otherwise, data that was wrapped with a retired
        // generation would be mistaken for corrupt data.
        let ids = self.cache.ids_with_prefix(&format!("{KEY_ID_PREFIX}{name}:"));
        let last = ids.iter().filter_map(|id| parse_id(id)).map(|(_, generation)| generation).max();
        let generation = last.unwrap_or(0).saturating_add(1);
        let (label, id) = (format!("key {name}"), id_of(name, generation));
        let supplied = Some((id, self.generate_secret()));
        self.change(RegistryRequest::CreateCredential { name: label, given: supplied }).await?;
        self.named_key(name, generation).ok_or(RegistryError::NoSuchCredential)
    }

    /// Returns whether this node knows that the generation was retired. An unknown generation does
    /// not count as retired.
    #[must_use]
    pub fn is_key_retired(&self, name: &KeyName, generation: u32) -> bool {
        self.cache.credential_row(&id_of(name, generation)).is_some_and(|row| row.deleted)
    }

    /// Fetches and merges the keys, credentials and buckets from `peer`.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the peer does not respond.
    #[boxed]
    pub async fn fetch_keys_from(&self, peer: NodeId) -> Result<(), RegistryError> {
        if peer != self.coordinator.context().node {
            self.exchange_all(peer).await?;
        }
        Ok(())
    }

    /// Checks that a generation exists and that new writes use a later generation.
    ///
    /// # Errors
    /// Returns [`RegistryError::NoSuchCredential`] if the generation does not exist, and
    /// [`RegistryError::Refused`] if it is the current generation.
    pub fn check_retirable(&self, name: &KeyName, generation: u32) -> Result<(), RegistryError> {
        // If the cluster secret that encrypted a generation is lost, no write can use that
        // generation. Retirement is the only way to remove such a generation.
        if !self.is_locked() && self.sealed_credentials().contains(&id_of(name, generation)) {
            return Ok(());
        }
        self.named_key(name, generation).ok_or(RegistryError::NoSuchCredential)?;
        if self.newest_key(name).is_some_and(|newest| newest.generation > generation) {
            return Ok(());
        }
        let reason = format!(
            "cannot retire generation {generation} of key '{name}': it is the current generation, which new writes use"
        );
        Err(RegistryError::Refused { reason })
    }

    /// Deletes a generation permanently, without checking whether data depends on it.
    /// `Catalog::retire_generation` makes that check first.
    ///
    /// # Errors
    /// Returns the errors of [`Registry::check_retirable`], or [`RegistryError::Unavailable`] if
    /// the metadata voters have no quorum.
    pub async fn retire_key(&self, name: &KeyName, generation: u32) -> Result<(), RegistryError> {
        self.check_retirable(name, generation)?;
        self.delete_credential_row(&id_of(name, generation)).await
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyName, id_of, parse_id};
    use crate::check_credential;

    #[test]
    fn key_id_round_trips_and_is_not_a_valid_access_key_id() {
        let name: KeyName = "team.a_1-x".parse().unwrap();

        let id = id_of(&name, 12);

        assert_eq!(parse_id(&id), Some((name, 12)));
        assert!(check_credential(&id, "long enough").is_err());
    }

    #[test]
    fn invalid_key_names_are_rejected() {
        for name in ["", "a:b", "/a", "a/", "a//b", "a b", "ä", &"a".repeat(129)] {
            assert!(name.parse::<KeyName>().is_err(), "{name}");
        }
    }
}
