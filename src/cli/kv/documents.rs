//! The documents that the key-value API returns and that `quorate kv` prints with `-o json`.

use serde::{Deserialize, Serialize};
use serde_json::Map;

/// A document together with the entity tag of its response.
#[derive(Serialize)]
pub(super) struct Tagged<'a, T> {
    #[serde(flatten)]
    pub(super) document: &'a T,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) etag: Option<String>,
}

/// Values of a key.
#[derive(Serialize, Deserialize)]
pub(super) struct Values {
    pub(super) context: Option<String>,
    pub(super) siblings: Vec<Value>,
    pub(super) deletions: usize,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Value {
    pub(super) value: String,
    pub(super) bytes: u64,
    pub(super) crc32c: String,
    pub(super) dot: String,
    pub(super) stamp: String,
    /// The optional fields, such as the content type and the expiry time.
    #[serde(flatten)]
    pub(super) attributes: Map<String, serde_json::Value>,
}

/// Result of a write.
#[derive(Serialize)]
pub(super) struct WriteResult {
    pub(super) siblings: u64,
    pub(super) context: Option<String>,
    pub(super) etag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expires: Option<u64>,
    pub(super) level: Option<String>,
    pub(super) degraded: bool,
}

/// One page of keys.
#[derive(Serialize, Deserialize)]
pub(super) struct Page {
    pub(super) bucket: String,
    pub(super) entries: Vec<Entry>,
    pub(super) next: Option<String>,
    /// Whether keys may be missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) partial: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Entry {
    Key {
        key: String,
        siblings: u64,
        bytes: u64,
        stamp: String,
        /// The optional fields, such as the entity tag and the type.
        #[serde(flatten)]
        attributes: Map<String, serde_json::Value>,
    },
    Prefix {
        prefix: String,
    },
}

impl Entry {
    /// Returns the key or the common prefix.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Key { key, .. } => key,
            Self::Prefix { prefix } => prefix,
        }
    }
}
