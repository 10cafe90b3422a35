//! The parts of a node that exist only in a server, whose nodes share one process.
//!
//! # Invariants
//! 1. A connection belongs to the server. Each of its requests is given to one node, the request's
//!    gateway, so the end of a node closes no connection.
//! 2. A node whose disk is gone stops acting as a replica at once, but finishes its requests with the
//!    other replicas.
//! 3. The choice of a gateway affects only the cost of a request. Every node can serve every request.

mod gateway;
mod lifecycle;
mod router;
mod shared;

pub use crate::cluster::peer_ports::EndpointPlan;
pub use gateway::Gateway;
pub use lifecycle::serve_opened_disk;
pub use router::Router;
pub use shared::SharedResources;
