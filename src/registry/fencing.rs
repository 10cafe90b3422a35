//! The rule that lets a bucket change fence earlier writes while many members are down.
//!
//! The change must reach a majority of the replicas of each of the bucket's partitions, because
//! every write needs one of them. It must also reach a majority of the metadata voters, because the
//! members that missed the change find out by synchronizing with the voters. The rule does not
//! apply to a sloppy bucket, whose writes need no replica.
//!
//! # Failure handling
//! - *A partition is being reassigned.* The previous replicas may still acknowledge a write, so the
//!   change needs a majority of them too.
//! - *A replica joins after the change.* It merges the buckets of the previous replicas together
//!   with their rows. Those replicas intersect every majority, so the joining replica has the
//!   change before it counts, and the members that have the change remain a majority.
//! - *The coordinator's layout is outdated.* A replica may then have joined before its sources had
//!   the change. Each member therefore reports its layout version after it has stored the change,
//!   and counts only if the coordinator's layout is at least as new.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;

use quorate_base::consensus::majority;
use quorate_base::env::deadline_in;
use quorate_base::reconfiguration::ReplicaAssignments;
use quorate_base::ring::{Layout, LayoutVersion};
use quorate_base::types::{NodeId, SortedMap};
use quorate_cluster::tables::ReplicaSet;

use super::buckets::CHANGE_POLL_INTERVAL;
use super::changes::call_peer;
use super::error::RegistryError;
use super::messages::{RegistryReply, RegistryRequest};
use super::rows::BucketRow;
use super::service::Registry;
use super::shards::partitions_of_bucket;

/// Maximum time that the coordinator waits for a newer layout that a member has reported.
const LAYOUT_TIMEOUT: Duration = Duration::from_secs(1);

/// Describes a group of nodes in which `reached` has no majority, or returns `None` if `reached` is
/// enough to fence the writes to `bucket`.
pub(super) fn missing_majority(
    layout: &Layout,
    bucket: &BucketRow,
    reached: &BTreeSet<NodeId>,
) -> Option<String> {
    let lacks_majority = |nodes: &[NodeId]| {
        let count = nodes.iter().filter(|node| reached.contains(node)).count();
        !nodes.is_empty() && count < majority(nodes.len())
    };
    let voters = layout.voters();
    let previous_voters: Vec<NodeId> = voters.shift.before.iter().map(|it| it.node).collect();
    if lacks_majority(&voters.nodes) || lacks_majority(&previous_voters) {
        return Some("a majority of the metadata voters".to_owned());
    }
    let n = usize::from(bucket.n);
    let partition =
        partitions_of_bucket(layout, &bucket.record()).into_iter().find(|partition| {
            let before = ReplicaAssignments::of(layout, *partition, n).before;
            let previous: Vec<NodeId> = before.iter().map(|assignment| assignment.node).collect();
            lacks_majority(ReplicaSet::of(layout, *partition).owners(n))
                || lacks_majority(&previous)
        })?;
    Some(format!("a majority of the replicas of partition {}", partition.as_u32()))
}

impl Registry {
    /// Works like [`missing_majority`] for the members that have stored the change, but
    /// uses a layout that is at least as new as theirs.
    pub(super) async fn confirmed_fence_shortfall(
        &self,
        bucket: &BucketRow,
        reached: &BTreeSet<NodeId>,
    ) -> Result<Option<String>, RegistryError> {
        let shortfall = missing_majority(&*self.coordinator.layout()?, bucket, reached);
        if shortfall.is_some() {
            return Ok(shortfall);
        }
        let versions = join_all(reached.iter().map(|node| self.layout_version_of(*node))).await;
        let versions: SortedMap<NodeId, LayoutVersion> = versions.into_iter().flatten().collect();
        let clock = &self.coordinator.context().clock;
        let deadline = deadline_in(&**clock, LAYOUT_TIMEOUT);
        loop {
            // Members push each new layout to their peers, so a newer layout arrives by itself.
            let layout = self.coordinator.layout()?;
            let not_ahead = versions.iter().filter(|(_, version)| **version <= layout.version());
            let counted: BTreeSet<NodeId> = not_ahead.map(|(node, _)| *node).collect();
            let shortfall = missing_majority(&layout, bucket, &counted);
            if shortfall.is_none() || counted.len() == versions.len() {
                return Ok(shortfall);
            }
            if clock.monotonic() >= deadline {
                return Ok(Some("a newer layout, which has not reached this node yet".to_owned()));
            }
            clock.sleep(CHANGE_POLL_INTERVAL).await;
        }
    }

    /// Returns `node` with its layout version, or `None` if it does not respond.
    async fn layout_version_of(&self, node: NodeId) -> Option<(NodeId, LayoutVersion)> {
        if node == self.coordinator.context().node {
            return Some((node, self.coordinator.layout().ok()?.version()));
        }
        match call_peer(&self.coordinator, node, &RegistryRequest::LayoutVersion).await {
            Ok(RegistryReply::LayoutVersion { version }) => Some((node, version)),
            _ => None,
        }
    }
}
