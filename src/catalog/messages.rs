//! Peer requests about objects, and their responses. The same service also carries requests about
//! buckets and credentials.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_base::types::{BucketId, ExtentId};
use quorate_blob::ObjectName;
use quorate_cluster::tables::TableId;
use quorate_registry::RegistryError;
use quorate_registry::settings::StorageAmount;

use super::changes::outbox_index::LaneId;
use super::changes::outbox_state::SubscriptionBacklog;
use super::classes::pack_state::PackingStatus;
use super::error::CatalogError;
use super::lost_writes::LostWrite;
use super::usage::{CountResult, CountedKeys, ShardUsage};

/// A peer request about objects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum CatalogRequest {
    /// Return the purge watermark of this partition. `bounds_changes` is the sender's
    /// [`Splits::changes`](quorate_base::ring::Splits::changes).
    PurgeFloor {
        partition: u32,
        #[serde(default)]
        bounds_changes: u64,
    },
    /// Return the lost writes that this node has recorded for an object.
    Lost { routing: Bytes, sort: Bytes },
    /// Works like `CountSegments` for whole index shards. Version 0.4.0 sends it to a peer whose
    /// revision it has not heard yet.
    Count { shards: Vec<Bytes>, age_max_millis: u64 },
    /// Return the local usage of these scan ranges, from counts not much older than
    /// `age_max_millis`.
    CountSegments { segments: Vec<CountedKeys>, age_max_millis: u64 },
    /// Record a lost write. The receiver is the first replica of the object.
    TakeLost { key: Bytes, lost: Bytes },
    /// Return how much of this bucket the node has yet to re-encode.
    Reencoding { bucket: BucketId },
    /// Return the packing status of this bucket's rows that the node is responsible for.
    Packing { bucket: BucketId },
    /// Return the queried extents that the local replicas of the object records reference.
    References { queries: Vec<ReferenceQuery> },
    /// Returns the last local keys of a range of the key-value API.
    LastKeys(super::values::LastKeysQuery),
    /// Returns the backlogs for which the node is responsible, in one bucket or in all buckets.
    Backlogs { bucket: Option<BucketId> },
    /// Returns the time of the oldest change of each lane in the node's outbox index.
    OldestPending,
    /// Returns up to `max` of the oldest keys in the node's outbox index.
    PendingKeys { lane: LaneId, max: usize },
    /// Reports rows with overdue changes, by table, routing key and sort key.
    OverdueRows { lane: LaneId, rows: Vec<(TableId, Bytes, Bytes)> },
}

/// The extents to look for in the record of one object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ReferenceQuery {
    pub(super) object: ObjectName,
    /// The replication factor of the object record.
    pub(super) n: usize,
    pub(super) extents: Vec<ExtentId>,
}

/// The response to a [`CatalogRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum CatalogReply {
    Done,
    PurgeFloor {
        floor: HybridTime,
    },
    Lost {
        lost: Vec<LostWrite>,
    },
    Counted {
        counted: Vec<ShardUsage>,
    },
    CountedSegments {
        counted: Vec<CountResult>,
    },
    Failed {
        error: RegistryError,
    },
    Reencoding {
        left: StorageAmount,
    },
    Packing {
        status: PackingStatus,
    },
    References {
        extents: Vec<ExtentId>,
    },
    /// The response to [`CatalogRequest::LastKeys`].
    LastKeys(quorate_cluster::tables::LastKeys),
    /// The response to [`CatalogRequest::OldestPending`].
    OldestPending {
        lanes: Vec<(LaneId, UnixMillis)>,
    },
    /// The response to [`CatalogRequest::Backlogs`].
    Backlogs {
        backlogs: Vec<SubscriptionBacklog>,
    },
    /// The response to [`CatalogRequest::PendingKeys`], with the time of each key's oldest change.
    PendingKeys {
        keys: Vec<(UnixMillis, Bytes)>,
    },
}

impl CatalogReply {
    pub(super) fn failed(error: CatalogError) -> Self {
        let error = match error {
            CatalogError::Unavailable { outcome, reason } => {
                RegistryError::Unavailable { outcome, reason }
            }
            other => RegistryError::Internal { reason: other.to_string() },
        };
        Self::Failed { error }
    }
}
