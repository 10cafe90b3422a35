//! Rotation of the cluster secret: which secret seals new rows, what still depends on the previous one, and the
//! rewrap of credentials and named keys.
//!
//! # Invariants
//! 1. A row is sealed only under a secret that every member has. A node with two secrets keeps sealing under the one
//!    that the cluster already uses, until a rewrap has confirmed that all members have the new one.
//! 2. The switch is durable and replicated: a rewrap first writes a marker row, and nodes seal under whichever secret
//!    opens the marker. Swapping the two secrets therefore reverses a rotation at any stage.
//! 3. A rewrap replaces each row by compare-and-swap, so it never undoes a concurrent change or deletion.

use serde::{Deserialize, Serialize};

use crate::replication::TableId;
use crate::types::NodeId;

use super::changes::{DirectoryReply, DirectoryRequest, ask};
use super::error::DirectoryError;
use super::full_copy::Reach;
use super::rows::CredentialRow;
use super::secret_box::{CannotOpen, SecretRole};
use super::service::Directory;

/// The id of the marker row. It has the prefix of named keys, so no release accepts it as an access key id.
pub(super) const MARKER: &str = "key:#secret";
/// The most rows that one call rewraps, which keeps an admin request short.
const REWRAP_BATCH: usize = 100;
/// The most ids in each list of a [`SecretState`].
const IDS_MAX: usize = 100;
/// How often a row is retried after a concurrent change.
const TRIES_MAX: usize = 8;

/// One node's secrets, and the rows of its own replica that need attention. Sent between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretState {
    /// The fingerprint of `cluster.secret`.
    pub current: String,
    /// The fingerprint of `cluster.previous_secret`, if it is set.
    pub previous: Option<String>,
    /// Whether the node still seals new credentials and keys under the previous secret.
    pub seals_under_previous: bool,
    /// Credentials and keys that only the previous secret opens.
    pub under_previous: SealedRows,
    /// Credentials and keys that neither secret opens.
    pub unreadable: SealedRows,
}

/// A set of credentials and encryption keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedRows {
    /// The size of the set.
    pub count: u64,
    /// The first 100 ids: access key ids, and `key:NAME:GENERATION` for encryption keys.
    pub ids: Vec<String>,
}

impl SealedRows {
    fn add(&mut self, id: String) {
        self.count += 1;
        if self.ids.len() < IDS_MAX {
            self.ids.push(id);
        }
    }
}

fn internal(error: CannotOpen) -> DirectoryError {
    DirectoryError::Internal { reason: error.to_string() }
}

impl Directory {
    fn role_of(&self, row: &CredentialRow) -> Option<SecretRole> {
        self.copy.secrets().role_of(&row.access_key_id, &row.sealed_secret)
    }

    /// The secret under which this node seals new rows.
    pub(super) fn sealing_role(&self) -> SecretRole {
        if self.copy.secrets().fingerprint(SecretRole::Previous).is_none() {
            return SecretRole::Current;
        }
        let of_marker = self.copy.credential_row(MARKER).and_then(|row| self.role_of(&row));
        let of_rows = || self.copy.live_rows().iter().find_map(|row| self.role_of(row));
        // Without any row, peers may still have only the previous secret. If rows exist and neither secret opens
        // one, the previous secret is not the cluster's, and nothing may come to depend on it.
        let fallback = if self.is_locked() { SecretRole::Current } else { SecretRole::Previous };
        of_marker.or_else(of_rows).unwrap_or(fallback)
    }

    /// This node's secrets, and what depends on them.
    #[must_use]
    pub fn secret_state(&self) -> SecretState {
        let secrets = self.copy.secrets();
        let mut state = SecretState {
            current: secrets.fingerprint(SecretRole::Current).unwrap_or_default(),
            previous: secrets.fingerprint(SecretRole::Previous),
            seals_under_previous: self.sealing_role() == SecretRole::Previous,
            ..SecretState::default()
        };
        for row in self.copy.live_rows() {
            match self.role_of(&row) {
                Some(SecretRole::Current) => {}
                Some(SecretRole::Previous) => state.under_previous.add(row.access_key_id),
                None => state.unreadable.add(row.access_key_id),
            }
        }
        state
    }

    /// The same for any node.
    ///
    /// # Errors
    /// [`DirectoryError::Unavailable`] if the node is unreachable, or runs a release without secret rotation.
    pub async fn secret_state_of(&self, node: NodeId) -> Result<SecretState, DirectoryError> {
        if node == self.coordinator.site().node {
            return Ok(self.secret_state());
        }
        match ask(&self.coordinator, node, &DirectoryRequest::SecretState).await? {
            DirectoryReply::SecretState { state } => Ok(state),
            DirectoryReply::Failed { error } => Err(error),
            other => Err(DirectoryError::Internal { reason: format!("unexpected {other:?}") }),
        }
    }

    /// Makes the current secret the sealing secret, and rewraps a batch of rows under it. Returns how many it
    /// rewrapped. The caller must have confirmed that every member has the current secret.
    ///
    /// # Errors
    /// Unavailable without a majority of the members. The call can be repeated.
    pub async fn rewrap_secrets(&self) -> Result<u64, DirectoryError> {
        self.rewrap_row(MARKER).await?;
        let mut rows = self.copy.live_rows();
        rows.retain(|row| self.role_of(row) == Some(SecretRole::Previous));
        rows.truncate(REWRAP_BATCH);
        for row in &rows {
            self.rewrap_row(&row.access_key_id).await?;
        }
        Ok(rows.len() as u64)
    }

    async fn rewrap_row(&self, id: &str) -> Result<(), DirectoryError> {
        let _one_at_a_time = self.change_alone(TableId::Credentials, id).await;
        let mut tries = 1;
        loop {
            let known = self.copy.credential_row(id);
            let Some(next) = self.rewrapped(id, known.as_ref())? else { return Ok(()) };
            match self.replace(known.as_ref(), &next, Reach::Decided).await {
                Err(DirectoryError::Superseded | DirectoryError::Overtaken)
                    if tries < TRIES_MAX =>
                {
                    tries += 1
                }
                outcome => return outcome.map(drop),
            }
        }
    }

    /// The row sealed under the current secret; `None` if it needs no change.
    fn rewrapped(
        &self,
        id: &str,
        known: Option<&CredentialRow>,
    ) -> Result<Option<CredentialRow>, DirectoryError> {
        let (secrets, entropy) = (self.copy.secrets(), &*self.coordinator.site().entropy);
        let (row, plaintext) = match known.map(|row| (row, self.role_of(row))) {
            Some((_, Some(SecretRole::Current))) => return Ok(None),
            Some((row, Some(SecretRole::Previous))) => {
                (row.clone(), secrets.open(id, &row.sealed_secret).map_err(internal)?)
            }
            _ if id == MARKER => {
                let plaintext = hex::encode(entropy.next_id());
                (self.new_credential(id, &plaintext)?, plaintext)
            }
            _ => return Ok(None),
        };
        let sealed_secret = secrets.seal(id, &plaintext, entropy).map_err(internal)?;
        Ok(Some(CredentialRow { sealed_secret, ..row }))
    }
}
