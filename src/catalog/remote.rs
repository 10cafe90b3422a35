//! What nodes ask each other about objects. The same service carries requests about buckets and credentials.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::causality::HybridTime;
use crate::directory::DirectoryError;
use crate::directory::settings::Amount;
use crate::types::BucketId;

use super::counting::Counted;
use super::error::CatalogError;
use super::lost_writes::LostWrite;

/// A question about objects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum CatalogRequest {
    /// How far the past of this partition is closed.
    PurgeFloor { partition: u32 },
    /// What this node knows of writes of an object that lost to concurrent ones.
    Lost { routing: Bytes, sort: Bytes },
    /// How much this node holds of these index shards, counted not much longer ago than that.
    Count { shards: Vec<Bytes>, age_max_millis: u64 },
    /// Take note of a lost write, as the first owner of its object.
    TakeLost { key: Bytes, lost: Bytes },
    /// How much of this bucket the node has yet to re-encode.
    Reencoding { bucket: BucketId },
}

/// The answer.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum CatalogReply {
    Done,
    PurgeFloor { floor: HybridTime },
    Lost { lost: Vec<LostWrite> },
    Counted { counted: Vec<Counted> },
    Failed { error: DirectoryError },
    Reencoding { left: Amount },
}

impl CatalogReply {
    pub(super) fn failed(error: CatalogError) -> Self {
        let error = match error {
            CatalogError::Unavailable { outcome, reason } => {
                DirectoryError::Unavailable { outcome, reason }
            }
            other => DirectoryError::Internal { reason: other.to_string() },
        };
        Self::Failed { error }
    }
}
