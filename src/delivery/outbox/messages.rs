//! The peer requests about outboxes, and their responses.

use bytes::Bytes;
use quorate_base::env::UnixMillis;
use quorate_base::types::BucketId;
use quorate_catalog::SubscriptionBacklog;
use quorate_catalog::recording::LaneId;
use quorate_cluster::tables::TableId;
use serde::{Deserialize, Serialize};

/// A peer request about the outbox index.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum OutboxRequest {
    /// Returns the backlogs for which the node is responsible, in one bucket or in all buckets.
    Backlogs { bucket: Option<BucketId> },
    /// Returns up to `max` of the oldest keys in the node's outbox index.
    PendingKeys { lane: LaneId, max: usize },
    /// Reports rows with overdue changes, by table, routing key and sort key.
    OverdueRows { lane: LaneId, rows: Vec<(TableId, Bytes, Bytes)> },
}

/// The response to a [`OutboxRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum OutboxReply {
    Done,
    /// The response to [`OutboxRequest::Backlogs`].
    Backlogs {
        backlogs: Vec<SubscriptionBacklog>,
    },
    /// The response to [`OutboxRequest::PendingKeys`], with the time of each key's oldest change.
    PendingKeys {
        keys: Vec<(UnixMillis, Bytes)>,
    },
}
