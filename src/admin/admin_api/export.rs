//! API types for the export and import of buckets, settings, identities and keys.

use serde::{Deserialize, Serialize};

use quorate_registry::{ExportFile, OnConflict, RestoredEntry};

/// A request for an export.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ExportRequest {
    /// The passphrase that protects the export; `null` to protect it with the cluster secret.
    pub passphrase: Option<String>,
}

/// A request to import an export.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// The export.
    pub file: ExportFile,
    /// A later export with the same protection. The keys that it has revoked stay unusable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub later: Option<ExportFile>,
    /// The passphrase of the export. For an export that another cluster's secret protects, it is
    /// that `cluster.secret`.
    #[serde(default)]
    pub passphrase: Option<String>,
    /// The treatment of entries that exist with another value.
    #[serde(default)]
    pub on_conflict: OnConflict,
    /// Whether to report the changes without making them.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReport {
    /// Whether the changes were only reported.
    pub dry_run: bool,
    /// The effect on each entry of the export.
    pub entries: Vec<RestoredEntry>,
    /// The keys and users that were revoked later, and stay unusable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withheld: Vec<String>,
    /// The policies, identities and buckets that were restricted later, and stay so.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub narrowed: Vec<String>,
}

/// The start of a restore from an archive.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StartedRestore {
    /// The effect on the settings.
    pub settings: RestoreReport,
    /// The reason that later revocations are unknown; `null` if they are known.
    pub doubt: Option<String>,
}
