//! Transport interface between nodes. QUIC and the simulated network both implement it.

use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use quorate_base::env::Monotonic;
use quorate_base::types::{ByteCount, FailureCause, NodeId};

/// Identifier of the service that handles a request. The values are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceId(pub u8);

/// A request or response: a small encoded body and an optional raw attachment, which is sent
/// without copying.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// The encoded request or response.
    pub body: Bytes,
    /// Raw bytes, up to a few MiB. Most messages have no attachment.
    pub attachment: Bytes,
}

impl From<Vec<u8>> for Message {
    fn from(body: Vec<u8>) -> Self {
        Self { body: body.into(), attachment: Bytes::new() }
    }
}

/// Error from a request to a peer. The message does not identify the peer, so that the caller can
/// add the peer's name as a prefix.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PeerError {
    /// The request was never sent, so it had no effect.
    #[error("the node is unreachable: {reason}")]
    Unreachable {
        /// The destination of the request.
        peer: NodeId,
        /// The cause of the failure.
        reason: String,
    },
    /// No response arrived before the deadline. The request may have taken effect.
    #[error("the request timed out")]
    TimedOut {
        /// The destination of the request.
        peer: NodeId,
    },
    /// The connection or stream failed after the request was sent. The request may have taken
    /// effect.
    #[error("the connection was lost: {reason}")]
    Lost {
        /// The destination of the request.
        peer: NodeId,
        /// The cause of the failure.
        reason: String,
    },
    /// The peer rejected the request, so it had no effect.
    #[error("the request was rejected: {reason}")]
    Refused {
        /// The destination of the request.
        peer: NodeId,
        /// The error message from the peer.
        reason: String,
    },
    /// The peer's handler failed. The request may have taken effect.
    #[error("the request failed: {reason}")]
    Failed {
        /// The destination of the request.
        peer: NodeId,
        /// The error message from the peer.
        reason: String,
    },
}

impl PeerError {
    /// Returns whether the request is guaranteed to have had no effect on the peer.
    #[must_use]
    pub const fn certainly_not_done(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Refused { .. })
    }
}

impl From<PeerError> for FailureCause {
    fn from(error: PeerError) -> Self {
        match error {
            PeerError::Unreachable { reason, .. } => Self::Unreachable(reason),
            PeerError::TimedOut { .. } => Self::TimedOut,
            PeerError::Refused { .. } => Self::Rejected(error.to_string()),
            PeerError::Lost { .. } | PeerError::Failed { .. } => Self::Failed(error.to_string()),
        }
    }
}

/// Error returned by a request handler.
#[derive(Debug, Clone, thiserror::Error)]
pub enum HandlerError {
    /// The request was rejected and had no effect.
    #[error("{0}")]
    Refused(String),
    /// The request failed and may have had an effect.
    #[error("{0}")]
    Failed(String),
}

impl HandlerError {
    /// Returns the rejection of a request for a service that this node lacks.
    #[must_use]
    pub fn unknown_service(service: ServiceId) -> Self {
        Self::Refused(format!("unknown service {}", service.0))
    }
}

/// Metadata of an incoming request.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext {
    /// The authenticated sender.
    pub peer: NodeId,
    /// The sender's deadline, converted to this node's clock.
    pub deadline: Monotonic,
}

/// Sending half of a bulk transfer. Pieces are delivered intact, in order, and at most once.
#[async_trait]
pub trait BulkSender: Send {
    /// Sends one piece of at most 1 MiB, and waits while the peer's window is full.
    async fn send(&mut self, piece: Bytes) -> Result<(), PeerError>;

    /// Sends two pieces together, so that they can share packets.
    async fn send_both(&mut self, first: Bytes, second: Bytes) -> Result<(), PeerError> {
        self.send(first).await?;
        self.send(second).await
    }

    /// Ends the transfer cleanly. Dropping the sender without calling this method aborts the
    /// transfer.
    async fn finish(&mut self) -> Result<(), PeerError>;
}

/// Receiving half of a bulk transfer.
#[async_trait]
pub trait BulkReceiver: Send {
    /// Returns the next piece, `None` if the peer finished the transfer, or an error if the
    /// transfer was aborted.
    async fn next(&mut self) -> Result<Option<Bytes>, PeerError>;
}

/// A bidirectional stream dedicated to one bulk transfer.
pub struct BulkStream {
    /// The half that sends to the peer.
    pub sender: Box<dyn BulkSender>,
    /// The half that receives from the peer.
    pub receiver: Box<dyn BulkReceiver>,
}

/// Handler for incoming peer requests.
#[async_trait]
pub trait Handler: Send + Sync + 'static {
    /// Handles a request that fits in one frame.
    async fn call(
        &self,
        context: RequestContext,
        service: ServiceId,
        request: Message,
    ) -> Result<Message, HandlerError>;

    /// Handles a bulk transfer that was opened with `header`. Returning an error aborts the stream.
    async fn bulk(
        &self,
        context: RequestContext,
        service: ServiceId,
        header: Bytes,
        stream: BulkStream,
    ) -> Result<(), HandlerError>;
}

/// Source and sink of the metadata in every frame header. It lets nodes synchronize their hybrid
/// logical clocks (HLC) and layout versions without extra messages. A higher layer implements it.
pub trait FrameMetadata: Send + Sync + 'static {
    /// Returns this node's layout version and HLC timestamp for an outgoing frame.
    fn outgoing(&self) -> (u64, u64);

    /// Processes a peer's layout version and HLC timestamp from an incoming frame.
    fn incoming(&self, peer: NodeId, layout_version: u64, hybrid_time: u64);
}

/// Counters of the traffic with one peer. They can restart from zero with a new connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkStats {
    /// The current round-trip time, including the time in queues.
    pub round_trip: std::time::Duration,
    /// The number of control packets sent to the peer.
    pub packets_sent: u64,
    /// The number of those packets that were lost.
    pub packets_lost: u64,
    /// The number of connection attempts from the peer's address. They are not authenticated, so
    /// this number may only be used to describe a link that is known to be broken.
    pub inbound_attempts: u64,
}

/// Client and server interface for communication with peers.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// Sends `request` to `peer` and waits for the response until `deadline`.
    async fn call(
        &self,
        peer: NodeId,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> Result<Message, PeerError>;

    /// Opens a bulk transfer to `peer`. `deadline` applies only to opening the transfer.
    async fn open(
        &self,
        peer: NodeId,
        service: ServiceId,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError>;

    /// Opens a transfer of a known size, like [`Transport::open`]. A small transfer may use the
    /// control connection to avoid queueing behind bulk data.
    async fn open_for(
        &self,
        _bytes: ByteCount,
        peer: NodeId,
        service: ServiceId,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        self.open(peer, service, header, deadline).await
    }

    /// Connects to `address` and returns the authenticated id of the node there.
    async fn identify(&self, address: SocketAddr, deadline: Monotonic)
    -> Result<NodeId, PeerError>;

    /// Records the address of `peer`.
    fn learn(&self, peer: NodeId, address: SocketAddr);

    /// Returns the round-trip time to `peer`, if it has been measured. Reads use it to try the
    /// nearest replica first.
    fn round_trip(&self, peer: NodeId) -> Option<std::time::Duration>;

    /// Returns whether `peer` has stopped acknowledging packets, for example because of a crash, a
    /// hang or a network partition. Waiting callers must poll every
    /// [`SILENCE_POLL_INTERVAL`](super::SILENCE_POLL_INTERVAL).
    fn is_silent(&self, peer: NodeId) -> bool;

    /// Returns the addresses to which a recent connection attempt failed because the two nodes have
    /// no cluster secret in common.
    fn secret_mismatches(&self) -> Vec<SocketAddr> {
        Vec::new()
    }

    /// Returns whether `peer` runs in this process, so that messages reach it in memory.
    fn is_local(&self, _peer: NodeId) -> bool {
        false
    }

    /// Returns the counters of the link to `peer`.
    fn link_stats(&self, _peer: NodeId) -> LinkStats {
        LinkStats::default()
    }

    /// Returns whether this node is configured to use a TCP port for bulk data.
    fn uses_bulk_port(&self) -> bool {
        false
    }

    /// Probes the TCP port of `peer`. Returns false if this node would not use that port anyway.
    async fn is_bulk_port_blocked(&self, _peer: NodeId) -> bool {
        false
    }

    /// Installs `handler` for all subsequent peer requests.
    fn serve(&self, handler: Arc<dyn Handler>);
}
