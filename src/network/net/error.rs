//! Startup errors of the peer transport.

use std::io;
use std::net::SocketAddr;

/// Error from starting the peer transport.
#[derive(Debug, thiserror::Error)]
pub enum NetError {
    /// The listen address could not be bound.
    #[error(
        "cannot listen for peers on UDP address {address}: {source}; check whether another node \
         is using the port"
    )]
    Listen {
        /// The configured listen address.
        address: SocketAddr,
        /// The error from the operating system.
        #[source]
        source: io::Error,
    },
    /// The node's certificate could not be created or loaded.
    #[error("cannot create this node's peer certificate: {reason}")]
    Identity {
        /// The error message from the TLS or certificate library.
        reason: String,
    },
    /// A limit is outside the range that QUIC supports.
    #[error("peer transport limit {limit} is out of range: {reason}")]
    Limit {
        /// The name of the limit.
        limit: &'static str,
        /// The error message from the QUIC library.
        reason: String,
    },
}
