//! The transport between the nodes of one server, which run in one process and are called siblings.
//! Messages stay encoded, but are passed in memory. Siblings reach the nodes of other servers through
//! one shared endpoint (`endpoint.rs`), and all other nodes through their own ports.
//!
//! # Invariants
//! 1. A handler runs as a task of the called node, and continues if its caller gives up.
//! 2. A sibling is never dialled. One that does not serve is unreachable at once.
//! 3. The requests, streams and bytes that wait for one node are bounded, even if that node hangs.
//! 4. A detached node leaves no reference to its handler or to its sockets behind.

mod directory;
mod endpoint;
mod envelope;
mod intake;
mod pipe;
mod relay;
mod sibling;
mod transport;

#[cfg(test)]
mod endpoint_tests;
#[cfg(test)]
mod tests;

pub use directory::LocalNetwork;
pub use endpoint::{GossipPath, RemoteNode, ServerEndpoint};
pub use sibling::LocalNode;
pub use transport::{LocalTransport, refuse_requests};
