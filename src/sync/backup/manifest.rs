//! The current contents of the manifest.

use quorate_base::codec::Md5;
use quorate_base::types::SortedMap;
use quorate_registry::backup::BackupPlan;
use quorate_registry::{BucketRecord, Registry};

use crate::archive::{ArchiveError, Manifest, ManifestBucket};
use crate::bucket_replication::Replicator;

use super::enrollment::subscription_of;

fn describe(
    replicator: &Replicator,
    plan: &BackupPlan,
    bucket: &BucketRecord,
) -> Option<ManifestBucket> {
    let copy = plan.copy_of(bucket)?;
    let is_intact =
        subscription_of(bucket).is_some_and(|it| replicator.known_problems(bucket, it).is_empty());
    let rules = bucket.settings.lifecycle.iter().filter(|it| it.enabled);
    Some(ManifestBucket {
        copy: copy.bucket.clone(),
        is_exact: copy.is_exact,
        is_complete: copy.is_complete && is_intact,
        gaps: copy.gaps.clone(),
        kv: bucket.settings.kv,
        is_versioned: bucket.is_versioned(),
        has_lock: bucket.lock.is_some(),
        expiry: rules
            .filter(|it| it.expiration.is_some() || it.noncurrent.is_some())
            .cloned()
            .collect(),
    })
}

/// The current contents of the manifest, before their encryption.
pub(super) struct Draft {
    buckets: SortedMap<String, ManifestBucket>,
    pub(super) digest: String,
}

impl Draft {
    pub(super) fn of(replicator: &Replicator, plan: &BackupPlan) -> Self {
        let registry = replicator.catalog.registry();
        let entry =
            |it: &BucketRecord| Some((it.name.to_string(), describe(replicator, plan, it)?));
        let buckets: SortedMap<_, _> =
            registry.buckets().iter().filter_map(|it| entry(it)).collect();
        let contents =
            serde_json::to_vec(&(registry.export_digest(), &buckets)).unwrap_or_default();
        Self { digest: hex::encode(Md5::of(&contents)), buckets }
    }

    /// Returns the manifest, and the first entry that it lacks.
    pub(super) fn encode(
        self,
        registry: &Registry,
        plan: &BackupPlan,
    ) -> Result<(Vec<u8>, Option<String>), ArchiveError> {
        let failed = |error: &dyn std::fmt::Display| {
            ArchiveError::Other(format!("cannot export the settings: {error}"))
        };
        let export = registry.export_with(Some(&plan.export_key)).map_err(|it| failed(&it))?;
        let omitted = export.omitted.first().cloned();
        let manifest = Manifest { export, buckets: self.buckets, renewed_by: None };
        Ok((serde_json::to_vec(&manifest).map_err(|it| failed(&it))?, omitted))
    }
}
