//! Rotation of the cluster secret. This module selects the secret that encrypts new rows, reports
//! the rows that still depend on the previous secret, and rewraps (re-encrypts) credentials and
//! named keys.
//!
//! # Invariants
//! 1. A row is encrypted only with a secret that every member has. A node with two secrets keeps
//!    using the secret that the cluster already uses, until a rewrap has confirmed that all members
//!    have the new secret.
//! 2. The switch is durable and replicated. A rewrap first writes a marker row, and nodes encrypt
//!    with whichever secret decrypts the marker. Swapping the two secrets therefore reverses a
//!    rotation at any stage.
//! 3. A rewrap replaces each row by compare-and-swap, so it never undoes a concurrent change or
//!    deletion.
//! 4. While the data disks store the secret, a cluster starts no encryption: it creates no first key,
//!    and accepts no new rule that needs one. Encryption that is in use continues.

use serde::{Deserialize, Serialize};

use quorate_base::env::log;
use quorate_base::types::NodeId;
use quorate_cluster::tables::{ReplicationError, TableId};
use quorate_macros::boxed;
use quorate_store::{Batch, Durability, Family};

use super::changes::call_peer;
use super::error::RegistryError;
use super::messages::{RegistryReply, RegistryRequest};
use super::replicated_tables::Propagation;
use super::rows::CredentialRow;
use super::secret_box::{SecretDecryptionError, SecretRole};
use super::service::Registry;
use super::settings::{DefaultEncryption, DefaultKey, SecretOnDisks};

/// ID of the rotation marker row. The ID starts with the prefix of named keys, so no release
/// accepts it as an access key ID.
pub(super) const ROTATION_MARKER_ID: &str = "key:#secret";
/// Key of the local row with the Unix second of the last erasure after a rewrap.
const REWRAPPED_KEY: &[u8] = b"rewrapped";
/// Maximum number of rows that one call rewraps. The limit keeps admin requests short.
const REWRAP_BATCH: usize = 100;
/// Maximum number of IDs in each list of a [`SecretState`].
const MAX_LISTED_IDS: usize = 100;
/// Maximum number of attempts to rewrap a row that is changed concurrently.
const MAX_ATTEMPTS: usize = 8;

/// Rotation status of one node: its secrets, and the rows in its replica that need attention. This
/// type is sent between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretState {
    /// The fingerprint of `cluster.secret`.
    pub current: String,
    /// The fingerprint of `cluster.previous_secret`, if it is set.
    pub previous: Option<String>,
    /// Whether the node still encrypts new credentials and keys with the previous secret.
    pub seals_under_previous: bool,
    /// Whether the node's data directory stores the previous secret, which a configured one replaces.
    #[serde(default)]
    pub exposes_previous: bool,
    /// Credentials and keys that only the previous secret decrypts.
    pub under_previous: EncryptedRowSet,
    /// Credentials and keys that neither secret decrypts.
    pub unreadable: EncryptedRowSet,
}

/// A set of credentials and encryption keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptedRowSet {
    /// The size of the set.
    pub count: u64,
    /// The first 100 IDs. Credentials appear as access key IDs, and encryption keys as
    /// `key:NAME:GENERATION`.
    pub ids: Vec<String>,
}

impl EncryptedRowSet {
    fn add(&mut self, id: String) {
        self.count += 1;
        if self.ids.len() < MAX_LISTED_IDS {
            self.ids.push(id);
        }
    }
}

fn internal(error: SecretDecryptionError) -> RegistryError {
    RegistryError::Internal { reason: error.to_string() }
}

impl Registry {
    fn role_of(&self, row: &CredentialRow) -> Option<SecretRole> {
        self.cache.secrets().role_of(&row.access_key_id, &row.sealed_secret)
    }

    /// Returns the secret with which this node encrypts new rows.
    pub(super) fn active_secret(&self) -> SecretRole {
        if self.cache.secrets().fingerprint(SecretRole::Previous).is_none() {
            return SecretRole::Current;
        }
        let from_marker =
            self.cache.credential_row(ROTATION_MARKER_ID).and_then(|row| self.role_of(&row));
        let from_rows = || self.cache.live_rows().iter().find_map(|row| self.role_of(row));
        // If there are no rows, peers may still have only the previous secret. If rows exist and
        // neither secret decrypts any of them, the previous secret does not belong to this cluster
        // and must not be used.
        let fallback = if self.is_locked() { SecretRole::Current } else { SecretRole::Previous };
        from_marker.or_else(from_rows).unwrap_or(fallback)
    }

    /// Returns this node's secret fingerprints and the rows that depend on each secret.
    #[must_use]
    pub fn secret_state(&self) -> SecretState {
        let secrets = self.cache.secrets();
        let mut state = SecretState {
            current: secrets.fingerprint(SecretRole::Current).unwrap_or_default(),
            previous: secrets.fingerprint(SecretRole::Previous),
            seals_under_previous: self.active_secret() == SecretRole::Previous,
            exposes_previous: self.secret_on_disks() == SecretOnDisks::PreviousHere,
            ..SecretState::default()
        };
        for row in self.cache.live_rows() {
            match self.role_of(&row) {
                Some(SecretRole::Current) => {}
                Some(SecretRole::Previous) => state.under_previous.add(row.access_key_id),
                None => state.unreadable.add(row.access_key_id),
            }
        }
        state
    }

    /// Returns the [`SecretState`] of any node.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the node is unreachable or runs a release without
    /// secret rotation.
    #[boxed]
    pub async fn secret_state_of(&self, node: NodeId) -> Result<SecretState, RegistryError> {
        if node == self.coordinator.context().node {
            return Ok(self.secret_state());
        }
        match call_peer(&self.coordinator, node, &RegistryRequest::SecretState).await? {
            RegistryReply::SecretState { state } => Ok(state),
            RegistryReply::Failed { error } => Err(error),
            other => {
                Err(RegistryError::Internal { reason: format!("unexpected response {other:?}") })
            }
        }
    }

    /// Switches encryption of new rows to the current secret, and rewraps one batch of rows with
    /// it. Returns the number of rows rewrapped. The caller must have confirmed that every member
    /// has the current secret.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the metadata voters have no quorum. The call is
    /// safe to retry.
    #[boxed]
    pub async fn rewrap_secrets(&self) -> Result<u64, RegistryError> {
        self.rewrap_row(ROTATION_MARKER_ID).await?;
        let mut rows = self.cache.live_rows();
        rows.retain(|row| self.role_of(row) == Some(SecretRole::Previous));
        rows.truncate(REWRAP_BATCH);
        for row in &rows {
            self.rewrap_row(&row.access_key_id).await?;
        }
        Ok(rows.len() as u64)
    }

    async fn rewrap_row(&self, id: &str) -> Result<(), RegistryError> {
        let _row_lock = self.lock_row(TableId::Credentials, id).await;
        let mut attempts = 1;
        loop {
            let existing = self.cache.credential_row(id);
            let Some(next) = self.rewrapped(id, existing.as_ref())? else { return Ok(()) };
            match self.replace(existing.as_ref(), &next, Propagation::Quorum).await {
                Err(RegistryError::Superseded | RegistryError::Overtaken)
                    if attempts < MAX_ATTEMPTS =>
                {
                    attempts += 1
                }
                outcome => return outcome.map(drop),
            }
        }
    }

    /// Returns the row encrypted with the current secret, or `None` if it needs no change.
    fn rewrapped(
        &self,
        id: &str,
        existing: Option<&CredentialRow>,
    ) -> Result<Option<CredentialRow>, RegistryError> {
        let (secrets, entropy) = (self.cache.secrets(), &*self.coordinator.context().entropy);
        let (row, plaintext) = match existing.map(|row| (row, self.role_of(row))) {
            Some((_, Some(SecretRole::Current))) => return Ok(None),
            Some((row, Some(SecretRole::Previous))) => {
                (row.clone(), secrets.open(id, &row.sealed_secret).map_err(internal)?)
            }
            _ if id == ROTATION_MARKER_ID => {
                let plaintext = hex::encode(entropy.next_id());
                (self.new_credential(id, &plaintext)?, plaintext)
            }
            _ => return Ok(None),
        };
        let sealed_secret = secrets.seal(id, &plaintext, entropy).map_err(internal)?;
        Ok(Some(CredentialRow { sealed_secret, ..row }))
    }
}

impl SecretOnDisks {
    /// Returns the steps that take the secret off the disks.
    #[must_use]
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::Neither | Self::Previous | Self::PreviousHere => "run 'quorate secret rewrap'",
            Self::Current => {
                "save the output of 'openssl rand -hex 32' in a file outside the data disks, restart \
                 with QUORATE_CLUSTER__SECRET_FILE set to its path, and run 'quorate secret rewrap' \
                 with the same variable"
            }
        }
    }

    /// Rejects `action` unless the disks store neither secret.
    ///
    /// # Errors
    /// Returns [`RegistryError::Refused`] with the remedy.
    pub fn forbid(self, action: &str) -> Result<(), RegistryError> {
        if self == Self::Neither {
            return Ok(());
        }
        let reason = format!(
            "cannot {action}: the cluster secret is stored on the data disks, so one disk would \
             reveal the encryption keys; {}",
            self.remedy()
        );
        Err(RegistryError::Refused { reason })
    }
}

impl Registry {
    /// Returns the secret that the data disks store.
    #[must_use]
    pub fn secret_on_disks(&self) -> SecretOnDisks {
        *self.cache.secret_on_disks.lock()
    }

    /// Sets the secret that the data disks store. Call this before the node serves requests.
    pub fn set_secret_on_disks(&self, secret: SecretOnDisks) {
        *self.cache.secret_on_disks.lock() = secret;
    }

    /// Returns whether a rule names a key of this cluster, as opposed to one in Vault.
    fn needs_cluster_key(&self, rule: &DefaultEncryption) -> bool {
        let DefaultKey::Named(Some(id)) = &rule.under else { return true };
        let name = id.rsplit([':', '/']).next().unwrap_or_default();
        name == "default"
            || id.ends_with("alias/aws/s3")
            || self.named_keys().iter().any(|key| id.replace('/', ".").ends_with(key.name.as_str()))
    }

    /// Returns whether the cluster has an encryption key, or a setting that needs one.
    #[must_use]
    pub fn uses_cluster_keys(&self) -> bool {
        self.encrypts_all()
            || !self.named_keys().is_empty()
            || self.buckets().iter().any(|bucket| {
                bucket.settings.encryption.as_ref().is_some_and(|it| self.needs_cluster_key(it))
            })
    }

    /// Checks that the cluster may create an encryption key.
    ///
    /// # Errors
    /// Returns [`RegistryError::Refused`] if the disks would reveal the cluster's first key.
    pub fn check_new_key(&self) -> Result<(), RegistryError> {
        let check = self.secret_on_disks().forbid("encrypt data");
        check.or_else(|error| if self.uses_cluster_keys() { Ok(()) } else { Err(error) })
    }

    /// Checks that a bucket's encryption rule may change from `old` to `new`.
    ///
    /// # Errors
    /// Returns [`RegistryError::Refused`] if the bucket would start to use a key that the disks reveal.
    pub fn check_encryption_rule(
        &self,
        old: Option<&DefaultEncryption>,
        new: Option<&DefaultEncryption>,
    ) -> Result<(), RegistryError> {
        let [had_key, needs_key] =
            [old, new].map(|it| it.is_some_and(|it| self.needs_cluster_key(it)));
        match needs_key && !had_key && !self.encrypts_all() {
            true => self.secret_on_disks().forbid("encrypt the bucket"),
            false => Ok(()),
        }
    }

    /// Makes `node` erase the earlier versions of all credentials and keys from its files. Call this
    /// once no row depends on the previous secret.
    ///
    /// # Errors
    /// Returns an error if the node is unreachable, or cannot rewrite its files.
    #[boxed]
    pub async fn erase_old_secrets_of(&self, node: NodeId) -> Result<(), RegistryError> {
        if node == self.coordinator.context().node {
            return self.erase_old_secrets().await;
        }
        match call_peer(&self.coordinator, node, &RegistryRequest::EraseOldSecrets).await? {
            RegistryReply::Failed { error } => Err(error),
            _ => Ok(()),
        }
    }

    #[boxed]
    pub(super) async fn erase_old_secrets(&self) -> Result<(), RegistryError> {
        let (rows, clock) =
            (self.coordinator.replica().rows(), self.coordinator.context().clock.clone());
        let erased = rows.scan_with(move |meta| {
            meta.erase_family(Family::Credentials)?;
            let mut batch = Batch::new();
            batch.put(
                Family::Local,
                REWRAPPED_KEY,
                (clock.wall().0 / 1_000).to_be_bytes().to_vec(),
            );
            meta.write(&[batch], Durability::Synced)
        });
        erased.await.map_err(ReplicationError::from)?;
        log::info!("erased the credentials and keys that a previous cluster secret encrypted");
        let mut secret = self.cache.secret_on_disks.lock();
        if *secret != SecretOnDisks::Current {
            *secret = SecretOnDisks::Neither;
        }
        Ok(())
    }

    /// Returns the Unix second up to which a copy of this node's files may hold rows that a previous
    /// cluster secret encrypted, if the secret was ever rotated.
    #[must_use]
    pub fn old_secrets_erased_at(&self) -> Option<u64> {
        let row = self.coordinator.replica().rows().meta().get(Family::Local, REWRAPPED_KEY);
        row.ok()??.first_chunk().copied().map(u64::from_be_bytes)
    }
}
