//! Progress of the background job that re-encodes stored objects.

use serde::{Deserialize, Serialize};

/// Re-encoding progress of one node. Each object version and each part of an open upload counts as
/// one object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReencodingProgress {
    /// Objects that remain to be re-encoded, in the index shards that have been checked.
    pub objects_left: u64,
    /// Bytes of these objects that remain to be re-encoded.
    pub bytes_left: u64,
    /// Objects that were re-encoded since the node started.
    pub objects_done: u64,
    /// Bytes that were re-encoded since the node started.
    pub bytes_done: u64,
    /// Index shards that have not been checked since the layout or the storage classes changed.
    pub shards_unchecked: u64,
    /// Whether the running plan must wait for this node before it removes the leaving nodes.
    pub blocks_plan: bool,
    /// Reasons why work is postponed or has failed, each with its remedy.
    pub waits: Vec<String>,
}
