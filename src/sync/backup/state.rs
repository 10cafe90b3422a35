//! The registry document with the head of the archive and the writer's progress. It outlasts a stop, so that
//! a later setup continues the archive.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_base::types::{BucketId, SortedMap};
use quorate_macros::boxed;
use quorate_registry::backup::BackupPlan;
use quorate_registry::{ExportKey, Registry};

use crate::archive::ArchiveError;

const DOCUMENT: &str = "local/archive";

/// The part of a bucket that the head lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct BucketProgress {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_scanning: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) queued: u64,
    /// The earliest possible time of the queued changes, which is 0 if a scan has found one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) since: Option<UnixMillis>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) problem: Option<String>,
}

const fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ArchiveState {
    /// The place and the key to which everything else applies.
    pub(super) place: String,
    pub(super) salt: String,
    pub(super) key_check: String,
    pub(super) lineage: String,
    /// The retention, which a setup after a stop must not shorten by accident.
    pub(super) retention_days: Option<u32>,
    /// The path of the last commit.
    pub(super) head: Option<String>,
    /// The digest of the head's manifest, and the last time at which it was known to be current.
    pub(super) settings: (String, UnixMillis),
    /// The first setting that the manifest lacks.
    pub(super) omitted: Option<String>,
    /// The archived buckets, by the text of their IDs.
    pub(super) buckets: SortedMap<String, BucketProgress>,
    /// The last requested save that is complete.
    pub(super) saves: u64,
    /// The last request for a comparison that has been started.
    pub(super) compared_save: u64,
    /// The reason that the last round failed.
    pub(super) problem: Option<String>,
    /// The way in which the cluster's key can erase the archive.
    pub(super) erasable: Option<String>,
    /// The length of the provider's locks in days, if they are what protects the archive.
    pub(super) lock_days: Option<u32>,
    /// The last renewal of those locks.
    pub(super) locked: UnixMillis,
    pub(super) cleaned: UnixMillis,
    /// The sequence number of the oldest commit that the last cleaning has retained.
    pub(super) floor: u64,
    /// The number of swaps. The registry checks a change against other nodes only if it alters the document.
    pub(super) swaps: u64,
}

fn place_of(plan: &BackupPlan) -> String {
    format!("{} {}", plan.id, plan.archive_target().s3.map(|it| it.bucket).unwrap_or_default())
}

fn check_of(key: &ExportKey) -> String {
    hex::encode(&key.subkey("quorate archive check 1")[..16])
}

impl ArchiveState {
    pub(super) fn stored(registry: &Registry) -> Option<Arc<Self>> {
        registry.document(DOCUMENT).ok().flatten()
    }

    /// Returns the state of the archive that `plan` describes, if it was started.
    pub(super) fn of(registry: &Registry, plan: &BackupPlan) -> Option<Arc<Self>> {
        Self::stored(registry).filter(|it| it.belongs_to(plan))
    }

    /// Returns the identity of the backup.
    pub(super) fn id(&self) -> &str {
        self.place.rsplit_once(' ').map_or("", |it| it.0)
    }

    pub(super) fn has_key(&self, key: &ExportKey) -> bool {
        self.key_check == check_of(key)
    }

    fn belongs_to(&self, plan: &BackupPlan) -> bool {
        self.place == place_of(plan) && self.has_key(&plan.export_key)
    }

    pub(super) fn bucket(&self, id: BucketId) -> Option<&BucketProgress> {
        self.buckets.get(&id.to_string())
    }

    /// Starts a new lineage, unless `plan` has one.
    #[boxed]
    pub(super) async fn start(
        registry: &Registry,
        plan: &BackupPlan,
        now: UnixMillis,
    ) -> Result<(), ArchiveError> {
        let (salt, key_check) = (plan.export_key.salt().to_owned(), check_of(&plan.export_key));
        let lineage = format!("{:013}-{salt}", now.0);
        let (place, retention_days) = (place_of(plan), plan.retention_days);
        let new = Self { place, salt, key_check, lineage, retention_days, ..Self::default() };
        let start = |stored: &mut Option<Self>| {
            if stored.as_ref().is_none_or(|it| !it.belongs_to(plan)) {
                *stored = Some(new.clone());
            }
            Ok(())
        };
        registry.change_document(DOCUMENT, start).await
    }

    /// Stores `next`, unless another writer has replaced the head of this state.
    #[boxed]
    pub(super) async fn replace(
        &self,
        registry: &Registry,
        next: &Self,
    ) -> Result<(), ArchiveError> {
        if next == self {
            return Ok(());
        }
        self.swap(registry, Some(next)).await
    }

    /// Fails if another writer has replaced the head of this state, and otherwise stores `next`.
    #[boxed]
    pub(super) async fn swap(
        &self,
        registry: &Registry,
        next: Option<&Self>,
    ) -> Result<(), ArchiveError> {
        let swap = |stored: &mut Option<Self>| {
            let own =
                stored.as_mut().filter(|it| it.lineage == self.lineage && it.head == self.head);
            let taken = || ArchiveError::Other("another node has taken the backup over".to_owned());
            let own = own.ok_or_else(taken)?;
            *own = Self { swaps: own.swaps + 1, ..next.unwrap_or(own).clone() };
            Ok(())
        };
        registry.change_document(DOCUMENT, swap).await
    }
}
