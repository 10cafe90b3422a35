//! Named keys, under which those of encrypted objects are wrapped. Every node has them, as it has credentials.
//!
//! A name has one or several *generations*. New objects take the newest; older ones open what was wrapped under them
//! until they are retired.
//!
//! Each generation is kept as a credential: decided by rounds, on every member, its secret sealed under the cluster's.
//! Its id begins with [`PREFIX`], which no access key id may, so nobody can sign with it.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::cipher::WrappingKey;
use crate::env::UnixMillis;
use crate::replication::Outcome;
use crate::types::NodeId;

use super::changes::DirectoryRequest;
use super::error::DirectoryError;
use super::records::Credential;
use super::service::Directory;

/// How the ids of their rows begin.
const PREFIX: &str = "key:";

/// The mark that everything new is encrypted: kept beside the keys, under a name that none can have.
const ENCRYPTS_ALL: &str = "key:*";

/// The longest name.
const NAME_MAX: usize = 128;

/// The name of a key: up to 128 ASCII letters, digits, dots, hyphens and underscores.
///
/// A slash between two segments is read as a dot, so the AWS alias `hr/data` is the key `hr.data`. AWS aliases cannot
/// contain dots, so distinct aliases stay distinct, and the name remains valid for Vault and for older releases.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct KeyName(String);

/// A text that names no key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "'{0}' is no name of a key: it has up to {NAME_MAX} letters, digits, dots, hyphens and underscores"
)]
pub struct InvalidKeyName(String);

impl KeyName {
    /// The key of objects whose writer names none.
    #[must_use]
    pub fn usual() -> Self {
        Self("default".to_owned())
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for KeyName {
    type Err = InvalidKeyName;

    fn from_str(name: &str) -> Result<Self, InvalidKeyName> {
        let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        let is_segment = |segment: &str| !segment.is_empty() && segment.chars().all(legal);
        match name.len() <= NAME_MAX && name.split('/').all(is_segment) {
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
    /// Its name.
    pub name: KeyName,
    /// Its place among those of its name, from 1.
    pub generation: u32,
    /// When it was made.
    pub created: UnixMillis,
    /// The key itself.
    pub secret: WrappingKey,
}

/// Whether an id is that of a key, and not an access key id.
pub(crate) fn is_key(id: &str) -> bool {
    id.starts_with(PREFIX)
}

fn id_of(name: &KeyName, generation: u32) -> String {
    format!("{PREFIX}{name}:{generation}")
}

/// The name and generation that an id stands for.
fn parse_id(id: &str) -> Option<(KeyName, u32)> {
    let (name, generation) = id.strip_prefix(PREFIX)?.rsplit_once(':')?;
    Some((name.parse().ok()?, generation.parse().ok()?))
}

impl NamedKey {
    fn of(kept: &Credential) -> Option<Self> {
        let (name, generation) = parse_id(&kept.access_key_id)?;
        let secret = hex::decode(&kept.secret_access_key).ok()?.try_into().ok()?;
        let secret = WrappingKey::new(secret);
        Some(Self { name, generation, created: kept.created, secret })
    }
}

impl Directory {
    /// Whether everything new is encrypted, whatever its writers and buckets say.
    #[must_use]
    pub fn encrypts_all(&self) -> bool {
        // The row counts even if it cannot be opened: a missing secret must not turn encryption off.
        self.copy.credential_row(ENCRYPTS_ALL).is_some_and(|row| !row.deleted)
    }

    /// Has everything new encrypted from now on.
    ///
    /// # Errors
    /// Unavailable without a majority of the members, or as long as one does not know encryption.
    pub async fn encrypt_all(&self) -> Result<(), DirectoryError> {
        self.refuse_old_members()?;
        let given = Some((ENCRYPTS_ALL.to_owned(), self.draw_secret()));
        let name = "everything is encrypted".to_owned();
        match self.change(DirectoryRequest::CreateCredential { name, given }).await {
            Ok(_) | Err(DirectoryError::CredentialExists) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Has only that encrypted from now on for which its writer or bucket asks.
    ///
    /// # Errors
    /// Unavailable without a majority of the members.
    pub async fn encrypt_as_asked(&self) -> Result<(), DirectoryError> {
        match self.forget_secret(ENCRYPTS_ALL).await {
            Err(DirectoryError::NoSuchCredential) => Ok(()),
            changed => changed,
        }
    }

    /// Nobody knows it, so nobody signs with it, at a node of an earlier release neither.
    fn draw_secret(&self) -> String {
        let entropy = &self.coordinator.site().entropy;
        hex::encode([entropy.next_id(), entropy.next_id()].concat())
    }

    /// Members of earlier releases would take keys for credentials.
    fn refuse_old_members(&self) -> Result<(), DirectoryError> {
        let Some(name) = self.coordinator.member_behind()? else { return Ok(()) };
        let reason = format!("{name} is of a release that cannot encrypt: upgrade it first");
        Err(DirectoryError::Unavailable { outcome: Outcome::None, reason })
    }

    /// All keys that were not retired, by name and generation.
    #[must_use]
    pub fn named_keys(&self) -> Vec<NamedKey> {
        let kept = self.copy.kept_under(PREFIX);
        let mut keys: Vec<_> = kept.iter().filter_map(|kept| NamedKey::of(kept)).collect();
        keys.sort_by(|a, b| (&a.name, a.generation).cmp(&(&b.name, b.generation)));
        keys
    }

    /// That generation of a key, unless it was retired.
    #[must_use]
    pub fn named_key(&self, name: &KeyName, generation: u32) -> Option<NamedKey> {
        self.copy.kept(&id_of(name, generation)).and_then(|kept| NamedKey::of(&kept))
    }

    /// The newest generation of a key, unless it was retired.
    #[must_use]
    pub fn newest_key(&self, name: &KeyName) -> Option<NamedKey> {
        let kept = self.copy.kept_under(&format!("{PREFIX}{name}:"));
        kept.iter().filter_map(|kept| NamedKey::of(kept)).max_by_key(|key| key.generation)
    }

    /// The newest generation of the key that is taken where none is named; the first one is made when it is needed.
    ///
    /// # Errors
    /// Unavailable without a majority of the members, if there is none yet.
    pub async fn usual_key(&self) -> Result<NamedKey, DirectoryError> {
        let name = KeyName::usual();
        if let Some(key) = self.newest_key(&name) {
            return Ok(key);
        }
        match self.make_generation(&name).await {
            // Another node was first.
            Err(DirectoryError::CredentialExists) => {}
            made => return made,
        }
        self.newest_key(&name).ok_or(DirectoryError::NoSuchCredential)
    }

    /// Makes a key of that name.
    ///
    /// # Errors
    /// [`DirectoryError::CredentialExists`], or unavailable without a majority of the members.
    pub async fn create_key(&self, name: &KeyName) -> Result<NamedKey, DirectoryError> {
        match self.newest_key(name) {
            Some(_) => Err(DirectoryError::CredentialExists),
            None => self.make_generation(name).await,
        }
    }

    /// Makes another generation of a key, which new objects take from now on.
    ///
    /// # Errors
    /// [`DirectoryError::NoSuchCredential`], or unavailable without a majority of the members.
    pub async fn rotate_key(&self, name: &KeyName) -> Result<NamedKey, DirectoryError> {
        match self.newest_key(name) {
            Some(_) => self.make_generation(name).await,
            None => Err(DirectoryError::NoSuchCredential),
        }
    }

    async fn make_generation(&self, name: &KeyName) -> Result<NamedKey, DirectoryError> {
        self.refuse_old_members()?;
        // A number is not given again: what was wrapped under a retired generation is not taken for damage.
        let ids = self.copy.ids_under(&format!("{PREFIX}{name}:"));
        let last = ids.iter().filter_map(|id| parse_id(id)).map(|(_, generation)| generation).max();
        let generation = last.unwrap_or(0).saturating_add(1);
        let (label, id) = (format!("key {name}"), id_of(name, generation));
        let given = Some((id, self.draw_secret()));
        self.change(DirectoryRequest::CreateCredential { name: label, given }).await?;
        self.named_key(name, generation).ok_or(DirectoryError::NoSuchCredential)
    }

    /// Whether this node knows that the generation was retired. A generation that it has never seen is not retired.
    #[must_use]
    pub fn is_key_retired(&self, name: &KeyName, generation: u32) -> bool {
        self.copy.credential_row(&id_of(name, generation)).is_some_and(|row| row.deleted)
    }

    /// Merges the keys, credentials and buckets that `peer` knows.
    ///
    /// # Errors
    /// Unavailable if the peer does not respond.
    pub(crate) async fn fetch_keys_from(&self, peer: NodeId) -> Result<(), DirectoryError> {
        if peer != self.coordinator.site().node {
            self.exchange_all(peer).await?;
        }
        Ok(())
    }

    /// Checks that a generation exists and that new writes use a later one.
    ///
    /// # Errors
    /// [`DirectoryError::NoSuchCredential`], or [`DirectoryError::Refused`] for the current generation.
    pub fn check_retirable(&self, name: &KeyName, generation: u32) -> Result<(), DirectoryError> {
        // A generation whose cluster secret is lost serves no write, and retiring it is the only way to remove it.
        if !self.is_locked() && self.sealed_credentials().contains(&id_of(name, generation)) {
            return Ok(());
        }
        self.named_key(name, generation).ok_or(DirectoryError::NoSuchCredential)?;
        if self.newest_key(name).is_some_and(|newest| newest.generation > generation) {
            return Ok(());
        }
        let reason = format!(
            "cannot retire generation {generation} of key '{name}': it is the current generation, which new writes use"
        );
        Err(DirectoryError::Refused { reason })
    }

    /// Deletes a generation permanently, without checking whether data depends on it.
    /// `Catalog::retire_generation` checks first.
    ///
    /// # Errors
    /// Those of [`Directory::check_retirable`], or unavailable without a majority of the members.
    pub async fn retire_key(&self, name: &KeyName, generation: u32) -> Result<(), DirectoryError> {
        self.check_retirable(name, generation)?;
        self.forget_secret(&id_of(name, generation)).await
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyName, id_of, parse_id};
    use crate::directory::check_credential;

    #[test]
    fn the_id_of_a_key_names_it_and_is_no_access_key_id() {
        let name: KeyName = "team.a_1-x".parse().unwrap();

        let id = id_of(&name, 12);

        assert_eq!(parse_id(&id), Some((name, 12)));
        assert!(check_credential(&id, "long enough").is_err());
    }

    #[test]
    fn names_that_could_be_taken_for_more_are_refused() {
        for name in ["", "a:b", "/a", "a/", "a//b", "a b", "ä", &"a".repeat(129)] {
            assert!(name.parse::<KeyName>().is_err(), "{name}");
        }
    }
}
