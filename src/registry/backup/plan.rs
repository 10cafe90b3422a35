//! The backup plan, which says where a cluster is backed up and how far that has come.
//!
//! # Invariant
//! The plan is local to its cluster, and its targets have no key. Neither an export nor the admin API
//! therefore reveals the key for the backup. Sites are an exception, because each of them needs it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::codec::Md5;
use quorate_base::env::UnixMillis;
use quorate_base::types::{BucketId, Cut, SortedMap};
use quorate_macros::boxed;

use super::gaps::Gaps;
use crate::error::RegistryError;
use crate::export::ExportKey;
use crate::records::BucketRecord;
use crate::service::Registry;
use crate::settings::Subscription;
use crate::targets::{RemoteBucket, Target};

const DOCUMENT: &str = "local/backup";

/// The bucket in which a backup describes itself.
pub const INVENTORY_BUCKET: &str = "quorate-backup";
/// The bucket that receives the earlier key-value entries of a backup's exact copies.
pub const HISTORY_BUCKET: &str = "quorate-history";
/// The prefix of the names of the buckets that a source may create at its backup.
pub const COPY_PREFIX: &str = "quorate-backup-";
/// The prefix of those among them that accept only exact replicas.
pub const EXACT_PREFIX: &str = "quorate-backup-exact-";
/// The bucket of the archive, unless the operator names one. A key of version 0.4.0 may create it.
pub const ARCHIVE_BUCKET: &str = "quorate-backup-plain-archive";

/// The part that a target has in a backup or a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetRole {
    /// It receives exact replicas, and learns of every deletion of a version.
    ExactBackup,
    /// It is an archive of version 0.4.0, which receives nothing, and is about to be removed.
    Archive,
    /// It receives the versions that a backup had in this state.
    Restore(Cut),
    /// It is an archive that is imported as it was at the end of this second.
    PastArchive(u64),
}

/// The progress of the backup of one bucket since the last setup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyStage {
    /// The copy, the target or the rule must be created.
    #[default]
    New,
    /// The existing objects are being copied or compared.
    Copying,
    /// A comparison has found all objects at the backup.
    Verified,
}

/// The backup of one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupCopy {
    /// The local bucket. A new bucket with the same name gets another copy.
    pub source: BucketId,
    /// The name of the bucket at the backup.
    pub bucket: String,
    /// Whether the copy has exact replicas. Otherwise it is an archive of version 0.4.0.
    pub is_exact: bool,
    /// The progress.
    pub stage: CopyStage,
    /// Whether the copy was verified, and has been subscribed to all changes since.
    pub is_complete: bool,
    /// The reason that the copy does not advance.
    pub problem: Option<String>,
    /// The latest times in which the copy lagged.
    pub gaps: Gaps,
}

/// The result of `quorate backup test`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTest {
    /// The end of the test, in Unix milliseconds.
    pub finished_unix_ms: u64,
    /// Whether all data was read, instead of a sample.
    pub is_full: bool,
    /// The number of versions and entries that were read.
    pub items: u64,
    /// Their size, in bytes.
    pub bytes: u64,
    /// The first fault; `null` if the test passed.
    pub failure: Option<String>,
}

/// The backup of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPlan {
    /// The identity of the backup, which a new one at the same address does not have.
    pub id: String,
    /// A number that each setup changes, so that it discards the work in progress.
    pub generation: u64,
    /// The time of the first setup.
    pub created: UnixMillis,
    /// The address and the key of the backup, with its inventory as the bucket.
    pub destination: Target,
    /// Whether versioned buckets also get exact copies.
    pub accepts_exact: bool,
    /// The key that protects the archive.
    pub export_key: ExportKey,
    /// The names of the buckets to back up, or `None` for all.
    pub chosen: Option<Vec<String>>,
    /// The exact copies, by the name of their source.
    pub copies: SortedMap<String, BackupCopy>,
    /// The bucket of the archive, unless it is [`ARCHIVE_BUCKET`].
    #[serde(default)]
    pub archive_bucket: Option<String>,
    /// The number of days for which the archive keeps a past state. Without it, nothing is deleted.
    #[serde(default)]
    pub retention_days: Option<u32>,
    /// The limit of the uploads to the archive, in bytes per second.
    #[serde(default)]
    pub bandwidth: Option<u64>,
    /// The number of saves that operators have requested.
    #[serde(default)]
    pub saves: u64,
    /// The number of the last such request that also asks for a comparison with the cluster.
    #[serde(default)]
    pub compared_save: u64,
    /// The files of the archive that the last test could not read.
    #[serde(default)]
    pub damaged: Vec<String>,
    /// The last test.
    pub last_test: Option<BackupTest>,
    /// The end of the last test that passed.
    pub last_pass: Option<UnixMillis>,
}

/// Returns a name for a target, a user or an access key that belongs to the backup of `bucket`. It has
/// at most 32 characters.
#[must_use]
pub fn backup_label(bucket: &str) -> String {
    let start: String = bucket.chars().filter(char::is_ascii_alphanumeric).take(14).collect();
    format!("backup-{start}-{}", hex::encode(&Md5::of(bucket.as_bytes())[..5]))
}

impl BackupPlan {
    /// Returns whether this cluster backs `bucket` up. Among sites, that is the task of its home.
    #[must_use]
    pub fn covers(&self, bucket: &BucketRecord) -> bool {
        let is_chosen = |names: &Vec<String>| names.iter().any(|it| it == bucket.name.as_str());
        bucket.settings.is_home() && self.chosen.as_ref().is_none_or(is_chosen)
    }

    /// Returns whether `bucket` gets an exact copy. That lacks owners, ACLs and old versions, so the archive
    /// holds the bucket too.
    #[must_use]
    pub fn copies_exactly(&self, bucket: &BucketRecord) -> bool {
        self.accepts_exact && bucket.is_versioned()
    }

    /// Returns the address and the key of the archive.
    #[must_use]
    pub fn archive_target(&self) -> Target {
        let (mut target, bucket) = (self.destination.clone(), self.archive_bucket.as_deref());
        target
            .s3
            .iter_mut()
            .for_each(|it| bucket.unwrap_or(ARCHIVE_BUCKET).clone_into(&mut it.bucket));
        target
    }

    /// Returns the exact copy of `bucket`, if it has one.
    #[must_use]
    pub fn copy_of(&self, bucket: &BucketRecord) -> Option<&BackupCopy> {
        self.copies.get(bucket.name.as_str()).filter(|it| it.source == bucket.id && it.is_exact)
    }

    /// Returns a copy in a bucket that no other source or mode uses.
    #[must_use]
    pub fn new_copy(bucket: &BucketRecord) -> BackupCopy {
        let start: String = bucket.name.as_str().replace('.', "-").chars().take(31).collect();
        let unique = hex::encode(&Md5::of(bucket.id.to_string().as_bytes())[..5]);
        BackupCopy {
            source: bucket.id,
            bucket: format!("{EXACT_PREFIX}{start}-{unique}"),
            is_exact: true,
            stage: CopyStage::New,
            is_complete: false,
            problem: None,
            gaps: Gaps::default(),
        }
    }

    /// Returns `target` with the address and the key of the backup.
    #[must_use]
    pub fn connect(&self, target: &Target) -> Target {
        let mut connected = Target { name: target.name.clone(), ..self.destination.clone() };
        let buckets = connected.s3.take().zip(target.s3.as_ref());
        connected.s3 = buckets.map(|(own, it)| RemoteBucket { bucket: it.bucket.clone(), ..own });
        connected.allow.clone_from(&target.allow);
        connected.owners.clone_from(&target.owners);
        connected.connection.role = target.connection.role;
        connected
    }
}

impl TargetRole {
    /// Returns whether the target is the backup of its bucket.
    #[must_use]
    pub const fn is_backup(self) -> bool {
        matches!(self, Self::ExactBackup | Self::Archive)
    }
}

impl Registry {
    /// Returns whether the cluster manages the target `name` itself, for a backup or a restore.
    #[must_use]
    pub fn is_internal_target(&self, name: &str) -> bool {
        let is_of_backup = name.starts_with("backup-")
            && self
                .backup_plan()
                .is_some_and(|it| it.copies.keys().any(|it| backup_label(it) == name));
        is_of_backup || self.target(name).is_some_and(|it| it.connection.role.is_some())
    }

    /// Returns the backup plan, if the cluster has a readable one.
    #[must_use]
    pub fn backup_plan(&self) -> Option<Arc<BackupPlan>> {
        self.document(DOCUMENT).ok().flatten()
    }

    /// Creates, changes or deletes the backup plan. A change without effect is not written.
    ///
    /// # Errors
    /// Returns an error if the metadata voters have no quorum.
    #[boxed]
    pub async fn change_backup_plan(
        &self,
        edit: &(dyn Fn(&mut Option<BackupPlan>) + Sync),
    ) -> Result<(), RegistryError> {
        let change = |stored: &mut Option<BackupPlan>| {
            let before = stored.clone();
            edit(stored);
            if *stored == before { Err(None::<RegistryError>) } else { Ok(()) }
        };
        self.change_document(DOCUMENT, change).await.or_else(|error| error.map_or(Ok(()), Err))
    }

    /// Returns `target` in the form in which a node connects to it.
    #[must_use]
    pub fn connected_target(&self, target: Arc<Target>) -> Arc<Target> {
        let is_backup = target.connection.role.is_some_and(TargetRole::is_backup);
        let has_key = target.s3.as_ref().is_some_and(|it| it.access_key_id != Target::NO_KEY);
        let plan = (is_backup && !has_key).then(|| self.backup_plan()).flatten();
        plan.map_or_else(|| Arc::clone(&target), |plan| Arc::new(plan.connect(&target)))
    }

    /// Returns the role of the target of `subscription`, if it has one.
    #[must_use]
    pub fn target_role(&self, subscription: &Subscription) -> Option<TargetRole> {
        subscription.replication_rules().first()?;
        self.target(&subscription.target)?.connection.role
    }
}

impl Target {
    /// The access key ID and the secret of a target whose key is in the backup plan.
    pub const NO_KEY: &str = "(backup)";
}
