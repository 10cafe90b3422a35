//! The gate that keeps a [`Feature`] off until the nodes that would encounter it allow it.
//!
//! A member that is down or out counts with the revision that it last reported, and at least with that
//! of the previous release. Before `cluster init`, every feature is off.

use quorate_base::types::NodeId;

use super::QuorumCoordinator;
use crate::membership::Feature;
use crate::tables::replica::error::ReplicationError;

impl QuorumCoordinator {
    /// Returns whether every member allows `feature`.
    #[must_use]
    pub fn supports(&self, feature: Feature) -> bool {
        matches!(self.first_below(feature.revision()), Ok(None))
    }

    /// Returns the name of the first member for which `feature` must wait.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`.
    pub fn member_without(&self, feature: Feature) -> Result<Option<String>, ReplicationError> {
        self.member_below(feature.revision())
    }

    /// Returns whether `node` allows `feature`, which is enough for a message to that node.
    #[must_use]
    pub fn peer_supports(&self, node: NodeId, feature: Feature) -> bool {
        self.peers.revision(node) >= feature.revision()
    }

    /// Returns the name of the first member whose [feature
    /// revision](crate::membership::facts::REVISION) is below `revision`.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`.
    pub fn member_below(&self, revision: u32) -> Result<Option<String>, ReplicationError> {
        Ok(self.first_below(revision)?.map(|node| self.peers.name_of(node)))
    }

    fn first_below(&self, revision: u32) -> Result<Option<NodeId>, ReplicationError> {
        let layout = self.layout()?;
        let mut members = layout.members().iter().map(|member| member.node);
        Ok(members.find(|node| self.peers.revision(*node) < revision))
    }
}
