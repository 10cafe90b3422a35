//! API types for imports of buckets.

use serde::{Deserialize, Serialize};

use quorate_sync::bucket_import::ImportStatus;

/// The body of `POST /v1/buckets/{name}/import`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StartImportRequest {
    /// The name of the S3 target to import from.
    pub from: String,
    /// The access key ID of the credential whose account owns the bucket, if it must be created.
    #[serde(default)]
    pub owner: Option<String>,
    /// The limit on the background copy in bytes per second; `null` for no limit.
    #[serde(default)]
    pub bandwidth: Option<u64>,
    /// Whether the import waits for the operator instead of ending after a clean comparison.
    #[serde(default)]
    pub manual_finish: bool,
    /// Whether to import although an earlier import from the same target has ended.
    #[serde(default)]
    pub again: bool,
    /// Whether to import although the origin does not reveal its object locks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_unsupported: bool,
}

/// The state of a bucket's import, with the limits of its comparison.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ImportStatus")]
pub struct BucketImportReport {
    /// The state of the import.
    #[serde(flatten)]
    pub status: ImportStatus,
    /// The kinds of objects that the bucket may lack even in the state `finished`.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// An import that has just been started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartImportReport {
    /// The state of the import.
    #[serde(flatten)]
    pub status: ImportStatus,
    /// Whether the request created the bucket.
    pub created: bool,
    /// The access key ID of the credential that owns the bucket; `null` if it has no owner.
    pub owner: Option<String>,
    /// The properties of the origin that the import does not preserve.
    pub warnings: Vec<String>,
}

/// The body of `POST /v1/buckets/{name}/import/cancel`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CancelImportRequest {
    /// Whether to end the import even if objects have not been copied.
    pub force: bool,
}

/// The query of `POST /v1/buckets/{name}/import/finish`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FinishImportQuery {
    /// The reported losses to accept, separated by commas: `attributes`, `versions` or `changes`.
    pub accept: Option<String>,
}
