//! Wire messages for forwarding a write to a node that can assign its version.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::tables::replica::error::Outcome;
use crate::tables::replica::message::WireRowKey;
use quorate_base::causality::HybridTime;
use quorate_network::net::ServiceId;

use super::level::{Level, ServiceLevel};

/// The service ID for forwarded writes.
pub const COORDINATE_SERVICE: ServiceId = ServiceId(3);

/// A write forwarded to one of its replicas for coordination. The attachment holds the inline
/// bytes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CoordinateRequest {
    pub(crate) layout: u64,
    pub(crate) row: WireRowKey,
    pub(crate) record: Bytes,
    pub(crate) n: u8,
    pub(crate) level: Level,
    /// The start time of the client request, on the gateway's HLC.
    pub(crate) begun: HybridTime,
    /// The time at which this message was sent, on the same clock.
    pub(crate) sent: HybridTime,
    /// The sender's timeout in milliseconds. A message that arrives after the timeout is rejected,
    /// because the client may have received a response and written again in the meantime.
    #[serde(rename = "patience_millis")]
    pub(crate) timeout_millis: u64,
}

/// The result of a forwarded write.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum CoordinateReply {
    /// The write is durable on a quorum. `record` includes its assigned version.
    Written {
        record: Bytes,
        served: ServiceLevel,
        /// Whether a majority of the replicas reported that they stored exactly `record`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        exact: bool,
    },
    /// The write did not reach its quorum.
    Unavailable { answered: usize, needed: usize, outcome: Outcome, reason: String },
    /// The bucket is being deleted or was changed. Nothing was written.
    StaleBucket,
    /// The node is out of disk space. Nothing was written.
    Full { reason: String },
    /// The node is overloaded. Nothing was written.
    Busy { reason: String },
    /// A clock is wrong. Nothing was written.
    ClockSkew { reason: String },
    /// The record is not acceptable. Nothing was written.
    Rejected { reason: String },
    /// The request started too long ago. Nothing was written.
    TooLate { reason: String },
    /// The node declined before it wrote anything. The sender should try another replica.
    Refused { reason: String },
    /// The node uses a different partition epoch, given by `version`. Nothing was written.
    StaleLayout { version: u64 },
}
