//! Request and response types for encryption at rest.

use serde::{Deserialize, Serialize};

use quorate_catalog::{Dependents, KeyGeneration};
use quorate_registry::KeyName;

/// The body of `POST /v1/encryption`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EncryptionChange {
    /// Sets whether all new data is encrypted. If `false`, data is encrypted only when the request
    /// or the bucket requires it.
    EncryptAll(bool),
    /// Creates a key.
    Create {
        /// The key name.
        name: KeyName,
    },
    /// Creates a new generation of a key.
    Rotate {
        /// The key name.
        name: KeyName,
    },
    /// Deletes a key generation that no record depends on. Use `POST /v1/encryption/retire` to
    /// force the deletion.
    Retire {
        /// The key name.
        name: KeyName,
        /// The generation number.
        generation: u32,
    },
}

/// The cluster's encryption settings and keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionReport {
    /// Whether all new data is encrypted.
    pub encrypts_all: bool,
    /// The key generations, without their key material.
    pub keys: Vec<EncryptionKeyInfo>,
}

/// One generation of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionKeyInfo {
    /// The key name.
    pub name: KeyName,
    /// The generation number, starting at 1.
    pub generation: u32,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_unix_ms: u64,
    /// Whether this is the newest generation, which encrypts new objects.
    pub is_newest: bool,
}

/// The body of `POST /v1/encryption/rewrap`, which rewraps data keys under the newest key
/// generations. Each request processes one page of a bucket's objects, versions, open uploads and
/// values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewrapRequest {
    /// The bucket name.
    pub bucket: String,
    /// The `next` value of the previous response. Omit it for the first page.
    #[serde(default)]
    pub after: Option<(String, Option<String>)>,
}

/// The result of rewrapping one page of a bucket's records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewrapReport {
    /// The number of records that were checked.
    pub seen: u64,
    /// The number of records that were rewrapped. Clients can change records concurrently, so
    /// repeat the pass over the bucket until a full pass rewraps no record.
    pub rewrapped: u64,
    /// The records that still use an old generation and the nodes that were not checked, each with
    /// the reason.
    pub left: Vec<String>,
    /// The cursor of the next page; `null` after the last page.
    pub next: Option<(String, Option<String>)>,
}

/// The query parameters of `GET /v1/encryption/usage`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyUsageQuery {
    /// The time limit for counting, in seconds. By default there is no limit.
    #[serde(default)]
    pub seconds: Option<u32>,
}

/// The records that depend on key generations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyUsageReport {
    /// One entry for each generation and bucket that has such records.
    pub in_use: Vec<KeyUsage>,
    /// The reasons why the count is incomplete; empty if every member was counted.
    pub gaps: Vec<String>,
}

/// The records of one bucket that depend on one key generation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyUsage {
    /// The key generation.
    #[serde(flatten)]
    pub key: KeyGeneration,
    /// The bucket name.
    pub bucket: String,
    /// The number of dependent records of each kind.
    #[serde(flatten)]
    pub dependents: Dependents,
}

impl KeyUsage {
    /// Formats the bucket and its counts for a message, such as `photos: 3 objects, 1 open upload`.
    #[must_use]
    pub fn summary(&self) -> String {
        let Dependents { objects, versions, uploads, values } = self.dependents;
        let kinds = [
            (objects, "object"),
            (versions, "noncurrent version"),
            (uploads, "open upload"),
            (values, "value"),
        ];
        let counted = kinds.into_iter().filter(|(count, _)| *count > 0);
        let phrase = |(count, kind)| format!("{count} {kind}{}", if count == 1 { "" } else { "s" });
        format!("{}: {}", self.bucket, counted.map(phrase).collect::<Vec<_>>().join(", "))
    }
}

/// The body of `POST /v1/encryption/retire`, which permanently deletes a key generation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetireRequest {
    /// The key name.
    pub name: KeyName,
    /// The generation number. The newest generation cannot be retired.
    pub generation: u32,
    /// Whether to retire the generation even if records depend on it or the count of those records
    /// is incomplete. Dependent records become permanently unreadable. The default is `false`.
    #[serde(default)]
    pub force: bool,
}

/// The result of retiring a key generation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetireReport {
    /// The remaining keys.
    #[serde(flatten)]
    pub encryption: EncryptionReport,
    /// The records that became unreadable; empty unless the retirement was forced.
    pub lost: KeyUsageReport,
}
