//! API types for the compression of a bucket.

use serde::{Deserialize, Serialize};

use quorate_registry::CompressionMode;

/// A change of a bucket's compression. Existing objects stay as they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetCompressionRequest {
    /// The new objects to compress.
    pub mode: CompressionMode,
}

/// The compression of a bucket, and its saving at this site before replication or erasure coding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompressionReport {
    /// The new objects that are compressed.
    pub mode: CompressionMode,
    /// The reason why no new object is compressed although the mode is not `off`, if there is one.
    pub inactive_because: Option<String>,
    /// The size of all object versions as clients wrote them, in bytes.
    pub logical_bytes: u64,
    /// The part of `logical_bytes` that compression saves.
    pub saved_bytes: u64,
    /// The number of object versions that compression has made smaller.
    pub compressed_objects: u64,
    /// Whether every index shard was counted. Otherwise the amounts are lower bounds.
    pub complete: bool,
}
