//! The node identity, which is stored as a file in the data directory.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::codec::TextSyntax;
use quorate_base::env::{Entropy, blocking};
use quorate_base::types::{ClusterId, DiskId, NodeId};
use quorate_macros::boxed;
use quorate_store::{Create, Disk, StoreError};

use super::bootstrap::Membership;
use super::incarnations::DataDirectoryState;
use super::rejoin::{BOOT_COUNTER_GAP, FormerMember};

/// The name of the identity file in the data directory.
pub const IDENTITY_FILE: &str = "identity.json";

/// A node's identity. It is stored as JSON so that operators can read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The format of the data directory: 1, or the feature revision that a release needs to open it.
    pub format: u16,
    /// The cluster that the node joined, or `None` before `cluster init`.
    pub cluster: Option<ClusterId>,
    /// The node ID. A wiped data directory gets a new ID unless the node rejoins as an existing
    /// member.
    pub node: NodeId,
    /// The ID of this data directory.
    pub disk: DiskId,
    /// The number of times the node has started, including this start. The counter is part of every
    /// dot (write identifier) that the node generates, so dots stay unique across restarts.
    pub boot: u32,
    /// Whether the node rejoined under its old ID with an empty data directory and has not
    /// recovered all of its data yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rebuilding: bool,
    /// Whether peers detected that this data directory was rolled back. If set, the node refuses to
    /// start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
}

/// An error from loading the node identity.
#[derive(Debug, Clone, thiserror::Error)]
pub enum IdentityError {
    /// The data directory was rolled back to an earlier state.
    #[error(
        "the data directory was rolled back to an earlier state than its peers have seen, so it \
         may have lost acknowledged writes; if other nodes hold replicas, start this node once \
         with --rebuild on an empty data directory; otherwise keep the directory and run 'quorate \
         salvage'"
    )]
    Outdated,
    /// The identity file is invalid, or disk I/O failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The format of a data directory that every release may open.
const OLDEST_FORMAT: u16 = 1;
/// The format of a data directory that only this release and the previous one may open.
const FORMAT: u16 = super::facts::PREVIOUS_REVISION as u16;
/// The format once all members have announced the revision of this release.
const NEWEST_FORMAT: u16 = super::facts::CURRENT_REVISION as u16;
const TEMPORARY_FILE: &str = "identity.json.new";
/// The maximum number of bytes read from the file, which is far more than an identity needs.
const LENGTH_MAX: u64 = 64 * 1024;

impl Identity {
    /// Loads or creates the identity, increments the boot counter, and stores the result durably.
    /// Blocks the calling thread.
    ///
    /// # Errors
    /// Returns [`IdentityError::Outdated`] if an earlier run detected a rollback. Returns
    /// [`StoreError::Damaged`] if the file is invalid, because a node must never guess its
    /// identity.
    pub fn start(disk: &Arc<dyn Disk>, entropy: &dyn Entropy) -> Result<Self, IdentityError> {
        let mut identity = match Self::peek(disk)? {
            Some(identity) => identity,
            None => Self {
                format: FORMAT,
                cluster: None,
                node: NodeId::from_bytes(entropy.next_id()),
                disk: DiskId::from_bytes(entropy.next_id()),
                boot: 0,
                rebuilding: false,
                outdated: false,
            },
        };
        if identity.outdated {
            return Err(IdentityError::Outdated);
        }
        identity.boot = identity
            .boot
            .checked_add(1)
            .ok_or_else(|| corrupt_identity("the boot counter is exhausted".to_owned()))?;
        identity.save(disk)?;
        Ok(identity)
    }

    /// Reads the identity, if there is one, without changing it. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns [`StoreError::Damaged`] if the file is invalid.
    pub fn peek(disk: &Arc<dyn Disk>) -> Result<Option<Self>, StoreError> {
        let exists = disk.list()?.iter().any(|name| name == IDENTITY_FILE);
        exists.then(|| Self::read(disk)).transpose()
    }

    /// Returns the identity for a member that rejoins with a wiped data directory. The identity has
    /// the old node ID, a new disk ID, and a boot counter far above any that the peers have seen.
    #[must_use]
    pub fn rejoining(member: &FormerMember, disk: DiskId) -> Self {
        Self {
            format: FORMAT,
            cluster: Some(member.cluster),
            node: member.node,
            disk,
            boot: member.boot.saturating_add(BOOT_COUNTER_GAP),
            rebuilding: true,
            outdated: false,
        }
    }

    /// Returns this identity with a format that the releases before the previous one refuse, or
    /// `None` if they already refuse it.
    #[must_use]
    pub fn barring_older_releases(&self) -> Option<Self> {
        (self.format < FORMAT).then(|| Self { format: FORMAT, ..self.clone() })
    }

    /// Returns whether the data directory is intact or being rebuilt.
    #[must_use]
    pub const fn directory_state(&self) -> DataDirectoryState {
        if self.rebuilding { DataDirectoryState::Rebuilding } else { DataDirectoryState::Whole }
    }

    fn read(disk: &Arc<dyn Disk>) -> Result<Self, StoreError> {
        let file = disk.open(IDENTITY_FILE, Create::MustExist)?;
        let length = file.length()?.min(LENGTH_MAX);
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
        let read = file.read_at(0, &mut bytes)?;
        bytes.truncate(read);
        let damaged = |cause: &dyn std::fmt::Display| {
            corrupt_identity(format!(
                "{cause}; put the intact file back. Otherwise, run 'quorate salvage' on a sole node, \
                 or rebuild the node, or replace the disk of a server"
            ))
        };
        TextSyntax::Json.verify(&bytes).map_err(|error| damaged(&error))?;
        let identity: Self = serde_json::from_slice(&bytes).map_err(|error| damaged(&error))?;
        if !(OLDEST_FORMAT..=NEWEST_FORMAT).contains(&identity.format) {
            return Err(corrupt_identity(format!(
                "unsupported format version {} (this release reads up to {NEWEST_FORMAT}); a newer \
                 release has written this data directory, so upgrade this node",
                identity.format
            )));
        }
        Ok(identity)
    }

    /// Writes the identity file atomically and durably. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns an error if disk I/O fails.
    pub fn save(&self, disk: &Arc<dyn Disk>) -> Result<(), StoreError> {
        let text = serde_json::to_string_pretty(self);
        let text = text.map_err(|error| corrupt_identity(error.to_string()))? + "\n";
        let text = TextSyntax::Json.add_checksum(&text);
        let file = disk.open(TEMPORARY_FILE, Create::IfMissing)?;
        file.truncate(0)?;
        file.write_at(0, &[text.as_bytes()])?;
        file.sync()?;
        disk.rename(TEMPORARY_FILE, IDENTITY_FILE)?;
        disk.sync_folder()
    }
}

impl Membership {
    /// Makes all earlier releases refuse this data directory. Each of them checks the format of the
    /// identity file when it starts.
    ///
    /// # Errors
    /// Returns an error if the write fails.
    #[boxed]
    pub async fn bar_earlier_releases(&self) -> Result<(), StoreError> {
        if self.identity().format == NEWEST_FORMAT {
            return Ok(());
        }
        self.change_identity(|identity| identity.format = NEWEST_FORMAT).await
    }

    /// Applies `change` to the identity, first on disk and then in memory.
    ///
    /// # Errors
    /// Returns an error if the write fails, in which case the in-memory identity is unchanged.
    pub(super) async fn change_identity(
        &self,
        change: impl FnOnce(&mut Identity),
    ) -> Result<(), StoreError> {
        let _guard = self.install_lock.lock().await;
        let mut identity = self.identity();
        change(&mut identity);
        let (disk, changed) = (Arc::clone(&self.env.disk), identity.clone());
        let saved = blocking(&self.env.tasks, move || changed.save(&disk));
        saved.await.unwrap_or(Err(StoreError::Stopping))?;
        *self.identity.lock() = identity;
        Ok(())
    }
}

fn corrupt_identity(reason: String) -> StoreError {
    StoreError::Damaged { path: IDENTITY_FILE.into(), reason }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::Identity;
    use quorate_base::env::OsEntropy;
    use quorate_store::{Disk, OsDisk};

    #[test]
    fn damaged_file_never_yields_another_identity() {
        let directory = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(OsDisk::open(directory.path()).unwrap());
        let identity = Identity::start(&disk, &OsEntropy::new()).unwrap();
        let path = directory.path().join(super::IDENTITY_FILE);

        for damaged in quorate_fuzz::damaged_copies(&std::fs::read(&path).unwrap()) {
            std::fs::write(&path, &damaged).unwrap();
            match Identity::peek(&disk) {
                Ok(read) => assert_eq!(read.as_ref(), Some(&identity)),
                Err(error) => assert!(error.to_string().contains("identity.json"), "{error}"),
            }
        }
    }

    #[test]
    fn rolled_back_directory_is_rejected_at_every_start() {
        let directory = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(OsDisk::open(directory.path()).unwrap());
        let entropy = OsEntropy::new();
        let identity = Identity::start(&disk, &entropy).unwrap();
        Identity { outdated: true, ..identity }.save(&disk).unwrap();

        for _ in 0..2 {
            let error = Identity::start(&disk, &entropy).unwrap_err().to_string();
            assert!(error.contains("once with --rebuild"), "{error}");
        }
    }
}
