//! Uncounted replicas: replicas on live nodes that do not count toward quorums.
//!
//! A joining replica counts once it has merged the rows of the previous replicas, and a rebuilding
//! replica counts once its data is restored. Only the node itself knows when that has happened.
//! This module therefore runs a *survey*, which queries the nodes that are joining or rebuilding
//! according to the layout or gossip. The survey sends nothing in a stable cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;

use quorate_base::ring::{Layout, Partition, Reassignment};
use quorate_base::types::NodeId;
use quorate_macros::boxed;

use super::service::Topology;

/// Requests retry for about this long while a replica joins, so clients do not notice a shorter
/// join.
const JOIN_GRACE: Duration = Duration::from_millis(2_500);

/// For each node, the partitions in which its replica does not count toward quorums.
pub type UncountedReplicas = BTreeMap<NodeId, BTreeSet<Partition>>;

/// Iterates over the unfinished joins, yielding the partition, its reassignment and the joining
/// node.
pub(super) fn joins(layout: &Layout) -> impl Iterator<Item = (Partition, &Reassignment, NodeId)> {
    let open = layout
        .rebalance()
        .reassignments
        .iter()
        .filter(|(_, reassignment)| !reassignment.before.is_empty());
    open.flat_map(|(partition, reassignment)| {
        let joining = reassignment
            .assignments
            .iter()
            .filter(|assignment| assignment.since == reassignment.epoch);
        joining.map(move |assignment| (*partition, reassignment, assignment.node))
    })
}

impl Topology {
    fn lacks_a_source(&self, reassignment: &Reassignment) -> bool {
        reassignment.before.iter().any(|assignment| !self.is_up(assignment.node))
    }

    /// Returns the partitions in which this node's replica does not count, excluding joins that are
    /// about to finish.
    pub(super) fn own_uncounted(&self, layout: &Layout) -> BTreeSet<Partition> {
        let (me, now) = (self.me(), self.coordinator.context().clock.monotonic());
        let status = self.coordinator.replica().local_status();
        let mut uncounted: BTreeSet<Partition> =
            layout.all_partitions().filter(|it| !status.rebuilt.has(*it)).collect();
        let mut state = self.state.lock();
        let known = std::mem::take(&mut state.joining_since);
        for (partition, reassignment, node) in joins(layout) {
            if node != me || status.catch_up.joining(partition).is_none() {
                continue;
            }
            let since = known.get(&(partition, reassignment.epoch)).copied().unwrap_or(now);
            state.joining_since.insert((partition, reassignment.epoch), since);
            if now.since(since) >= JOIN_GRACE || self.lacks_a_source(reassignment) {
                uncounted.insert(partition);
            }
        }
        uncounted
    }

    /// Estimates the uncounted replicas of each joining or rebuilding node. The estimate is used
    /// for nodes that do not respond to the survey.
    fn estimate_uncounted(&self, layout: &Layout) -> UncountedReplicas {
        let mut estimate = UncountedReplicas::new();
        for (partition, reassignment, node) in joins(layout) {
            let partitions = estimate.entry(node).or_default();
            partitions.extend(self.lacks_a_source(reassignment).then_some(partition));
        }
        for node in self.rebuilding_nodes() {
            estimate.insert(node, layout.all_partitions().collect());
        }
        estimate.retain(|node, _| self.is_up(*node) && layout.member(*node).is_some());
        estimate
    }

    /// Queries the nodes that are joining or rebuilding, and caches their responses for
    /// [`Topology::uncounted`].
    #[boxed]
    pub async fn survey_uncounted(&self, layout: &Layout) {
        let nodes = self.estimate_uncounted(layout).into_keys();
        let queries = nodes
            .map(|node| async move { Some((node, self.query_uncounted(node, layout).await?)) });
        let responses = join_all(queries).await.into_iter().flatten().collect();
        self.state.lock().uncounted = responses;
    }

    /// Returns the uncounted replicas as of the last survey, without sending requests.
    #[must_use]
    pub fn uncounted(&self, layout: &Layout) -> UncountedReplicas {
        let mut uncounted = self.estimate_uncounted(layout);
        let state = self.state.lock();
        for (node, partitions) in &mut uncounted {
            if let Some(reported) = state.uncounted.get(node) {
                partitions.clone_from(reported);
            }
        }
        uncounted
    }
}
