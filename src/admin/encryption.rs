//! What the admin API is asked about encryption at rest, and what it tells.

use serde::{Deserialize, Serialize};

use crate::catalog::{Dependents, KeyGeneration};
use crate::directory::KeyName;

/// A change: `POST /v1/encryption`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EncryptionChange {
    /// Encrypt everything new, or only what writers and buckets ask for.
    EncryptAll(bool),
    /// Make a key.
    Create {
        /// Its name.
        name: KeyName,
    },
    /// Make another generation of a key.
    Rotate {
        /// Its name.
        name: KeyName,
    },
    /// Delete a generation that nothing depends on. `POST /v1/encryption/retire` can also force it.
    Retire {
        /// Its name.
        name: KeyName,
        /// The generation.
        generation: u32,
    },
}

/// How the cluster encrypts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionReport {
    /// Whether everything new is encrypted.
    pub encrypts_all: bool,
    /// The keys, without their secrets.
    pub keys: Vec<EncryptionKeyInfo>,
}

/// One generation of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionKeyInfo {
    /// The key's name.
    pub name: KeyName,
    /// Its place among those of its name, from 1.
    pub generation: u32,
    /// When it was made: milliseconds since 1970 UTC.
    pub created_unix_ms: u64,
    /// Whether new objects take it.
    pub is_newest: bool,
}

/// Rewraps a page of a bucket's objects, versions, open uploads and values: `POST /v1/encryption/rewrap`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewrapRequest {
    /// The bucket.
    pub bucket: String,
    /// Where to go on: [`RewrapReport::next`] of the answer before.
    #[serde(default)]
    pub after: Option<(String, Option<String>)>,
}

/// What became of a page of a bucket's objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewrapReport {
    /// Records that were checked.
    pub seen: u64,
    /// Records that were rewrapped. A client may have changed one meanwhile, so repeat until a pass rewraps none.
    pub rewrapped: u64,
    /// Records that keep an old generation and nodes that were not checked, each with the reason.
    pub left: Vec<String>,
    /// Where to go on; absent at the end.
    pub next: Option<(String, Option<String>)>,
}

/// The query of `GET /v1/encryption/usage`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyUsageQuery {
    /// Stop counting after this many seconds. By default the count runs to its end.
    #[serde(default)]
    pub seconds: Option<u32>,
}

/// The records that depend on key generations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyUsageReport {
    /// One entry for each generation and bucket that has such records.
    pub in_use: Vec<KeyUsage>,
    /// Why the count is incomplete; empty if every member was counted.
    pub gaps: Vec<String>,
}

/// The records of one bucket that depend on one key generation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyUsage {
    /// The generation.
    #[serde(flatten)]
    pub key: KeyGeneration,
    /// The bucket's name.
    pub bucket: String,
    /// The counts.
    #[serde(flatten)]
    pub dependents: Dependents,
}

impl KeyUsage {
    /// The bucket and its counts for a message, such as `photos: 3 objects, 1 open upload`.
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

/// Deletes a generation of a key permanently: `POST /v1/encryption/retire`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetireRequest {
    /// The key's name.
    pub name: KeyName,
    /// The generation. It must not be the current one.
    pub generation: u32,
    /// Retire it even if records depend on it or cannot all be counted. Those records are lost.
    #[serde(default)]
    pub force: bool,
}

/// The result of a retirement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetireReport {
    /// The remaining keys.
    #[serde(flatten)]
    pub encryption: EncryptionReport,
    /// The records that became unreadable; empty unless the retirement was forced.
    pub lost: KeyUsageReport,
}
