//! The peer requests of the background jobs, and their responses.

use quorate_base::causality::HybridTime;
use quorate_base::types::{BucketId, ExtentId};
use quorate_blob::ObjectName;
use quorate_catalog::PackingStatus;
use quorate_registry::settings::StorageAmount;
use serde::{Deserialize, Serialize};

/// A peer request about a background job.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum JobRequest {
    /// Return the purge watermark of this partition. `bounds_changes` is the sender's
    /// [`Splits::changes`](quorate_base::ring::Splits::changes).
    PurgeFloor {
        partition: u32,
        #[serde(default)]
        bounds_changes: u64,
    },
    /// Return how much of this bucket the node has yet to re-encode.
    Reencoding { bucket: BucketId },
    /// Return the packing status of this bucket's rows that the node is responsible for.
    Packing { bucket: BucketId },
    /// Return the queried extents that the local replicas of the object records reference.
    References { queries: Vec<ReferenceQuery> },
}

/// The response to a [`JobRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum JobReply {
    PurgeFloor { floor: HybridTime },
    Reencoding { left: StorageAmount },
    Packing { status: PackingStatus },
    References { extents: Vec<ExtentId> },
}

/// The extents to look for in the record of one object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ReferenceQuery {
    pub(crate) object: ObjectName,
    /// The replication factor of the object record.
    pub(crate) n: usize,
    pub(crate) extents: Vec<ExtentId>,
}
