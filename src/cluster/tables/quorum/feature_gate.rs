//! The gate that keeps a [`Feature`] off until the nodes that would encounter it allow it.
//!
//! A member that is down counts with the revision that it last reported, and one that this node has
//! never heard of counts as the oldest release. Before `cluster init`, every feature is off.

use std::sync::Arc;

use quorate_base::types::NodeId;

use super::QuorumCoordinator;
use crate::membership::Feature;
use crate::tables::replica::error::ReplicationError;

impl QuorumCoordinator {
    /// Returns whether every member allows `feature`.
    #[must_use]
    pub fn supports(&self, feature: Feature) -> bool {
        matches!(self.first_without(feature), Ok(None))
    }

    /// Returns the name of the first member for which `feature` must wait.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`.
    pub fn member_without(&self, feature: Feature) -> Result<Option<String>, ReplicationError> {
        Ok(self.first_without(feature)?.map(|node| self.peers.name_of(node)))
    }

    /// Returns whether `node` allows `feature`, which is enough for a message to that node.
    #[must_use]
    pub fn peer_supports(&self, node: NodeId, feature: Feature) -> bool {
        match feature {
            Feature::StorageClasses => self.peers.knows_kept(node),
            _ => self.peers.revision(node) >= feature.revision(),
        }
    }

    fn first_without(&self, feature: Feature) -> Result<Option<NodeId>, ReplicationError> {
        let layout = self.layout()?;
        let is_ignored = |node: NodeId| {
            layout.rebalance().is_out(node) && feature.ignores_out_member(self.peers.revision(node))
        };
        let mut members = layout.members().iter().map(|member| member.node);
        Ok(members.find(|node| !self.peer_supports(*node, feature) && !is_ignored(*node)))
    }

    /// Returns the other sites that reported that they lack `feature`. An unlisted site may lack it
    /// too: that site may not have responded, and sites report only [`Feature::EntryReplication`].
    #[must_use]
    pub fn sites_without(&self, feature: Feature) -> Vec<String> {
        let missing = self.missing_at_sites.load();
        missing.iter().filter(|(_, it)| *it == feature).map(|(site, _)| site.clone()).collect()
    }

    /// Replaces the list of the features that other sites lack.
    pub fn set_missing_at_sites(&self, missing: Vec<(String, Feature)>) {
        self.missing_at_sites.store(Arc::new(missing));
    }

    /// Returns the name of the first member whose [feature
    /// revision](crate::membership::facts::REVISION) is below `revision`. This compares whole
    /// releases, as in the admission of a new member.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`.
    pub fn member_below(&self, revision: u32) -> Result<Option<String>, ReplicationError> {
        let layout = self.layout()?;
        let is_ignored = |node: NodeId| {
            layout.rebalance().is_out(node) && revision <= Feature::SelfHealing.revision()
        };
        let mut members = layout.members().iter().map(|member| member.node);
        let older =
            members.find(|node| self.peers.revision(*node) < revision && !is_ignored(*node));
        Ok(older.map(|node| self.peers.name_of(node)))
    }
}
