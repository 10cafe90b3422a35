//! Default encryption of a bucket, which applies when a write request specifies no encryption (S3
//! API reference, `ServerSideEncryptionRule`).

use serde::{Deserialize, Serialize};

/// The default encryption of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultEncryption {
    /// Key with which objects are encrypted.
    pub under: DefaultKey,
    /// The default of `BucketKeyEnabled` for new SSE-KMS objects. It is reported back to clients
    /// and has no other effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bucket_key: bool,
    /// The rule's `BlockedEncryptionTypes`, if it has that element.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked: Option<BlockedEncryption>,
}

impl DefaultEncryption {
    /// Returns whether the bucket rejects new objects that are encrypted with customer keys.
    #[must_use]
    pub fn blocks_customer_keys(&self) -> bool {
        self.blocked == Some(BlockedEncryption::CustomerKeys)
    }
}

/// The type of encryption that a bucket rejects for new objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlockedEncryption {
    /// `NONE`: the rule explicitly blocks no type.
    Nothing,
    /// `SSE-C`: the rule blocks encryption with customer keys.
    CustomerKeys,
}

/// The key of a bucket's default encryption.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DefaultKey {
    /// The cluster's own key (SSE-S3).
    Cluster,
    /// A named key (SSE-KMS), spelled as the bucket owner specified it. `None` selects the default
    /// key.
    Named(Option<String>),
}

/// The cluster secret that is stored on data disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SecretOnDisks {
    /// Neither secret is.
    #[default]
    Neither,
    /// Only the previous secret is, on another machine, and rows may still depend on it.
    Previous,
    /// Only the previous secret is, in this node's data directory.
    PreviousHere,
    /// The current secret is.
    Current,
}
