//! The manifest, which has the settings and describes the exact copies. Each commit refers to one. Version
//! 0.4.0 stored it as an object, with a version for each change.

use serde::{Deserialize, Serialize};

use quorate_base::types::SortedMap;
use quorate_registry::ExportFile;
use quorate_registry::backup::Gaps;
use quorate_registry::settings::KvMode;
use quorate_registry::settings::lifecycle::LifecycleRule;

use super::commit::Commit;
use super::error::ArchiveError;
use super::provider::Provider;

/// The backup of one bucket, and the properties that a restore must give it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ManifestBucket {
    /// The name of the bucket at the backup.
    pub copy: String,
    /// Whether the copy has exact replicas. Otherwise it is an archive of version 0.4.0.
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
    /// The second, in Unix time, by which a working source of version 0.4.0 has written another manifest.
    pub renewed_by: Option<u64>,
}

impl Manifest {
    /// Reads the manifest of a commit.
    ///
    /// # Errors
    /// Returns an error if its file cannot be read.
    pub async fn read(provider: &Provider, commit: &Commit) -> Result<Self, ArchiveError> {
        let json = provider.read(commit.manifest.as_ref().ok_or(ArchiveError::Format)?).await?;
        serde_json::from_slice(&json).map_err(|_| ArchiveError::Format)
    }
}
