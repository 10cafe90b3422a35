//! API types for migrations.

use serde::{Deserialize, Serialize};

use quorate_sync::bucket_import::migration::{LossKind, MigrationStatus};

/// The body of `POST /v1/migration`. Without a URL and directories, it continues the current migration.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StartMigrationRequest {
    /// The address of a running S3 server.
    pub url: Option<String>,
    /// The absolute paths, on the node, of MinIO's drives or of one export of salvaged data.
    pub directories: Vec<String>,
    /// The access key ID at the server, or the root user of the drives.
    pub access_key_id: Option<String>,
    /// The secret access key, or the root password.
    pub secret_access_key: Option<String>,
    /// The region for which requests to the server are signed.
    pub region: Option<String>,
    /// The PEM certificates to trust instead of the system's root certificates.
    pub ca_pem: Option<String>,
    /// The value of `MINIO_KMS_SECRET_KEY`, for drives.
    pub kms_key: Option<String>,
    /// MinIO's other variables as `NAME=VALUE`, for drives.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub variables: Vec<String>,
    /// The access key ID of the credential whose account receives the buckets and identities.
    pub owner: Option<String>,
    /// The limit on each bucket's background copy in bytes per second; `null` for no limit.
    pub bandwidth: Option<u64>,
    /// Whether to accept losses of the kind `settings`.
    pub skip_unsupported: bool,
    /// The kinds of losses to accept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accept: Vec<LossKind>,
    /// The only buckets to migrate, or nothing for all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub buckets: Vec<String>,
}

/// The buckets and identities of a migration's source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationPlan {
    /// Whether the migration is running.
    pub started: bool,
    /// The names of the buckets.
    pub buckets: Vec<String>,
    /// The number of users, groups, policies and service accounts.
    pub identities: u64,
    /// The parts that cannot be kept, each with the reason and the kind of loss.
    pub not_kept: Vec<String>,
    /// The kinds of those losses that prevent the start.
    #[serde(default)]
    pub unaccepted: Vec<LossKind>,
    /// The faults and limits of the source that need no decision.
    pub notes: Vec<String>,
}

/// The response of `GET /v1/migration`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatestMigration {
    /// The latest migration; `null` if none has been started.
    pub migration: Option<MigrationStatus>,
}

/// The body of `POST /v1/migration/compare`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CompareMigrationRequest {
    /// Whether to accept all losses that the last comparison reported.
    pub skip_failed: bool,
    /// The kinds of those losses to accept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accept: Vec<LossKind>,
}

/// The body of `POST /v1/migration/finish`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FinishMigrationRequest {
    /// Whether to finish although the source has buckets that were not migrated.
    pub force: bool,
}

/// The query of `GET /v1/buckets/{name}/migration/changes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ChangesQuery {
    /// The `next` field of the previous page.
    pub cursor: Option<String>,
}
