//! Peer requests about objects, and their responses. The same service also carries requests about
//! buckets and credentials.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::codec::encode_message;
use quorate_base::env::UnixMillis;
use quorate_network::net::{HandlerError, Message};
use quorate_registry::RegistryError;

use super::changes::outbox_index::LaneId;
use super::error::CatalogError;
use super::lost_writes::LostWrite;
use super::usage::{CountResult, CountedKeys, ShardUsage};

/// A peer request about objects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum CatalogRequest {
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
    /// Returns the time of the oldest change of each lane in the node's outbox index.
    OldestPending,
}

/// The response to a [`CatalogRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum CatalogReply {
    Done,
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
    /// The response to [`CatalogRequest::OldestPending`].
    OldestPending {
        lanes: Vec<(LaneId, UnixMillis)>,
    },
}

/// Encodes the response to a request of the registry's service. Every kind of request reports an
/// error in the same form.
///
/// # Errors
/// Returns a [`HandlerError`] if the response cannot be encoded.
pub fn encode_reply<R: Serialize>(reply: Result<R, CatalogError>) -> Result<Message, HandlerError> {
    let failed = |error| encode_message(&CatalogReply::Failed { error });
    let encoded = match reply {
        Ok(reply) => encode_message(&reply),
        Err(CatalogError::Unavailable { outcome, reason }) => {
            failed(RegistryError::Unavailable { outcome, reason })
        }
        Err(other) => failed(RegistryError::Internal { reason: other.to_string() }),
    };
    encoded.map(Message::from).map_err(|error| HandlerError::Failed(error.to_string()))
}
