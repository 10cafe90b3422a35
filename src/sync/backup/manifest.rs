//! The manifest, which is an archived object in the backup's inventory. A restore reads the version that
//! was current at the chosen time, so the manifests of an attacker have no effect on it.

use http::Method;
use serde::{Deserialize, Serialize};

use quorate_base::codec::Md5;
use quorate_base::types::SortedMap;
use quorate_macros::boxed;
use quorate_network::client::s3::{ArchiveArea, S3Request};
use quorate_registry::backup::{BackupPlan, Gaps, SavedManifest};
use quorate_registry::settings::KvMode;
use quorate_registry::settings::lifecycle::LifecycleRule;
use quorate_registry::{BucketRecord, ExportFile};

use crate::bucket_replication::Replicator;
use crate::target_clients::s3_client;

use super::enrollment::subscription_of;
use super::setup::BackupError;

/// The key of the manifest.
pub const MANIFEST_KEY: &str = "manifest";
/// The key of the object that an archive gets first. Without it, the archive was replaced or emptied.
pub const START_KEY: &str = "start";

/// The age at which an unchanged manifest is written again, in milliseconds. An idle worker wakes hourly.
const RENEWAL_MILLIS: u64 = 3_000_000;
/// The age at which a manifest shows that its source has stopped, in seconds.
const VALID_SECONDS: u64 = 7_200;

/// The backup of one bucket, and the properties that a restore must give it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ManifestBucket {
    /// The name of the bucket at the backup.
    pub copy: String,
    /// Whether the copy has exact replicas. Otherwise it is an archive.
    pub is_exact: bool,
    /// Whether the copy was known to lack nothing but pending changes.
    pub is_complete: bool,
    /// The latest times in which it lagged.
    pub gaps: Gaps,
    /// The key-value mode.
    pub kv: KvMode,
    /// Whether versioning was enabled.
    pub is_versioned: bool,
    /// Whether object lock was enabled.
    pub has_lock: bool,
    /// The enabled lifecycle rules that delete, which a restore pauses.
    pub expiry: Vec<LifecycleRule>,
}

/// The description of a cluster at one time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Manifest {
    /// The settings, identities and keys.
    pub export: ExportFile,
    /// The buckets that have a copy, by name.
    pub buckets: SortedMap<String, ManifestBucket>,
    /// The second, in Unix time, by which a source that works has written another manifest.
    pub renewed_by: Option<u64>,
}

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
    digest: String,
}

impl Draft {
    /// Returns the draft, unless the backup has recently received these contents.
    pub(super) fn if_changed(replicator: &Replicator, plan: &BackupPlan) -> Option<Self> {
        let registry = replicator.catalog.registry();
        let entry =
            |it: &BucketRecord| Some((it.name.to_string(), describe(replicator, plan, it)?));
        let buckets: SortedMap<_, _> =
            registry.buckets().iter().filter_map(|it| entry(it)).collect();
        let contents =
            serde_json::to_vec(&(registry.export_digest(), &buckets)).unwrap_or_default();
        let digest = hex::encode(Md5::of(&contents));
        let now = replicator.catalog.coordinator().context().clock.wall();
        let is_due =
            |it: &SavedManifest| it.digest != digest || now.0.abs_diff(it.time.0) > RENEWAL_MILLIS;
        plan.saved.as_ref().is_none_or(is_due).then_some(Self { buckets, digest })
    }

    /// Stores the manifest. Also returns the entries that it lacks.
    #[boxed]
    pub(super) async fn upload(
        self,
        replicator: &Replicator,
        plan: &BackupPlan,
    ) -> Result<(SavedManifest, Vec<String>), BackupError> {
        let Replicator { catalog, connector, .. } = replicator;
        let (clock, export) = (&catalog.coordinator().context().clock, Some(&plan.export_key));
        let renewed_by = Some(clock.wall().0 / 1_000 + VALID_SECONDS);
        let export = catalog.registry().export_with(export)?;
        let manifest = Manifest { export, buckets: self.buckets, renewed_by };
        let json = serde_json::to_vec(&manifest).map_err(BackupError::other)?;
        let inventory =
            s3_client(&plan.destination, connector, clock).map_err(BackupError::other)?;
        let request = S3Request::new(Method::PUT, MANIFEST_KEY).bytes(json);
        inventory.archived(ArchiveArea::Metadata, None).execute(request).await?;
        Ok((SavedManifest { digest: self.digest, time: clock.wall() }, manifest.export.omitted))
    }
}
