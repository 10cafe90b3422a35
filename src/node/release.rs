//! The end of a node in a process that continues to run other nodes.
//!
//! # Invariants
//! 1. Once its tasks are cancelled and [`Node::release`] has been called, nothing in a node refers
//!    back to it. Dropping the last outside reference then frees its stores and its sockets.
//! 2. No method blocks, because the node's disk may hang.

use quorate_admin::admin_api::DiskState;
use quorate_cluster::membership::facts;
use quorate_network::net::refuse_requests;
use quorate_store::StoreError;

use super::monitoring::metrics;
use super::start::Node;

impl Node {
    /// Stops serving peers. The transport otherwise keeps all components alive, because they refer
    /// to the transport and its handler refers to them. Call this in the node's slot.
    pub fn release(&self) {
        refuse_requests(&**self.coordinator.transport());
        metrics::stop_reporting_memory();
    }

    /// Stops all writes to the node's directory as after a failed sync. The node can still
    /// coordinate requests through the other replicas.
    pub fn abandon_disk(&self, reason: &str) {
        let environment = self.environment();
        let (path, rows) = (environment.disk.location(), self.coordinator.replica().rows());
        rows.stop(StoreError::Stopped { path, reason: reason.to_owned() });
        self.blobs.segments().stop(reason);
        // Probes, checkpoints and the identity file bypass both queues.
        environment.meta.stop_writes(reason);
        environment.disk.stop_writes(reason);
        self.membership.gossip().publish(facts::DISK, DiskState::Stopped.name().to_owned());
    }
}
