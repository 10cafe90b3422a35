//! Peer transport: request/response RPC and bulk transfers between nodes over QUIC. Large writes
//! use a separate TCP connection when one is available. The nodes of one server talk in memory,
//! and share one endpoint for other servers (`local/`).
//!
//! # Invariants
//! 1. Both ends of a connection have proved that they know the cluster secret. A peer's node id is
//!    taken from its certificate.
//! 2. The transport never retries silently. Every error tells the caller whether the request may
//!    have reached the peer.
//! 3. Frames, streams and bytes in flight are bounded. An oversized frame closes its connection,
//!    and the reason is logged. Data that does not fit in a frame is sent as a bulk transfer.
//!
//! This module treats messages as opaque bytes.
//!
//! # Failure cases
//! - *Unauthenticated traffic.* Any host can send bytes to the port. QUIC drops invalid packets. A
//!   handshake without a certificate of the cluster fails, is counted, and is logged at most once a
//!   minute.
//! - *A peer sends false lengths.* Lengths are checked before any allocation. Large requests count
//!   against a budget of 64 MiB per peer. A request that exceeds the budget is rejected, never
//!   queued.
//! - *A slow bulk reader.* All streams of a connection share its flow control window, so a stalled
//!   transfer would block control traffic. Bulk and control traffic therefore use separate
//!   connections.
//! - *A peer crashes.* Its connections close after 5 s of silence, and calls made before then time
//!   out. Callers that can proceed without the peer detect the failure earlier with
//!   `Transport::is_silent`. After a restart, the peer sends stateless resets for its old
//!   connections, so callers do not have to wait for the idle timeout. This works because the reset
//!   key is derived from the cluster secret and therefore survives a restart.
//! - *Two nodes dial each other at the same time.* Both connections stay open and are served. Each
//!   side sends on its newest connection.
//! - *A call is cancelled.* A stream is reset unless it was explicitly finished, because quinn (the
//!   QUIC library) would otherwise end it as if all data had been sent.
//! - *A dead peer slows down its callers.* All waiting callers share one dial. After a failed dial,
//!   calls fail immediately until the backoff (0.1 to 2 s, with jitter) expires.

mod transport;

mod frame;
mod stream;

mod error;
mod identity;
mod secret;
mod verify;

mod endpoint;
mod metrics;
mod purpose;
mod runtime;

mod accept;
mod bulk;
mod call_group;
mod connection;
mod connection_manager;
mod lane_writer;
mod large_call;
mod local;
mod peer;
mod pending_calls;
mod quic;
mod server;
mod shared_attachment;
mod silence;
mod tcp;
mod timed_stream;

#[cfg(test)]
mod batching_tests;
#[cfg(test)]
mod protocol_violation_tests;

pub use bulk::PIECE_BYTES_MAX;
pub use connection_manager::GossipPacket;
pub use endpoint::{PortClaim, QuicLimits};
pub use error::NetError;
pub use identity::PeerIdentity;
pub use large_call::{
    LARGE_CALL_BYTES_MAX, LargeCallResponder, LargeCallServer, call_in_bulk, call_large,
    inline_response,
};
pub use local::{
    GossipPath, LocalNetwork, LocalNode, LocalTransport, RemoteNode, ServerEndpoint,
    refuse_requests,
};
pub use quic::{QuicConfig, QuicTransport, TransportEnvironment};
pub use secret::{ClusterSecret, SECRET_BYTES_MIN, WeakSecret};
pub use silence::{SILENCE_POLL_INTERVAL, SilenceDetector};
pub use transport::{
    BulkReceiver, BulkSender, BulkStream, FrameMetadata, Handler, HandlerError, LinkStats, Message,
    PeerError, RequestContext, ServiceId, Transport,
};

#[cfg(test)]
#[path = "../../../tests/fuzz/net.rs"]
mod fuzz;
