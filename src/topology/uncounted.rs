//! Uncounted replicas: replicas on nodes that are up, but that do not count towards a quorum.
//!
//! A joining replica counts once it has merged the former replicas, and a rebuilding replica once it has been refilled.
//! Only the node itself knows when that has happened. The survey queries only nodes that the layout or gossip shows to
//! be joining or rebuilding, so it sends nothing in a stable cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;

use crate::ring::{Layout, Partition, Shift};
use crate::types::NodeId;

use super::service::Topology;

/// Requests retry for about this long while a replica joins, so clients do not notice a shorter join.
const JOIN_GRACE: Duration = Duration::from_millis(2_500);

/// For each node, the partitions in which its replica does not count.
pub type Uncounted = BTreeMap<NodeId, BTreeSet<Partition>>;

/// The partitions in which a replica is still joining, each with the node that joins.
pub(super) fn joins(layout: &Layout) -> impl Iterator<Item = (Partition, &Shift, NodeId)> {
    let open = layout.course().shifts.iter().filter(|(_, shift)| !shift.before.is_empty());
    open.flat_map(|(partition, shift)| {
        let joining = shift.tenures.iter().filter(|tenure| tenure.since == shift.epoch);
        joining.map(move |tenure| (*partition, shift, tenure.node))
    })
}

impl Topology {
    fn lacks_a_source(&self, shift: &Shift) -> bool {
        shift.before.iter().any(|tenure| !self.is_up(tenure.node))
    }

    /// The partitions in which this node's replica does not count, apart from joins that are about to finish.
    pub(super) fn own_uncounted(&self, layout: &Layout) -> BTreeSet<Partition> {
        let (me, now) = (self.me(), self.coordinator.site().clock.monotonic());
        let standings = self.coordinator.replica().standings();
        let mut uncounted: BTreeSet<Partition> =
            layout.partitions().iter().filter(|it| !standings.rebuilt.has(*it)).collect();
        let mut way = self.way.lock();
        let known = std::mem::take(&mut way.joining_since);
        for (partition, shift, node) in joins(layout) {
            if node != me || standings.tenures.joining(partition).is_none() {
                continue;
            }
            let since = known.get(&(partition, shift.epoch)).copied().unwrap_or(now);
            way.joining_since.insert((partition, shift.epoch), since);
            if now.since(since) >= JOIN_GRACE || self.lacks_a_source(shift) {
                uncounted.insert(partition);
            }
        }
        uncounted
    }

    /// An estimate for each node that is joining or rebuilding. It applies to nodes that do not answer the survey,
    /// such as those of an earlier release.
    fn estimate_uncounted(&self, layout: &Layout) -> Uncounted {
        let mut estimate = Uncounted::new();
        for (partition, shift, node) in joins(layout) {
            let partitions = estimate.entry(node).or_default();
            partitions.extend(self.lacks_a_source(shift).then_some(partition));
        }
        for node in self.rebuilding_nodes() {
            estimate.insert(node, layout.partitions().iter().collect());
        }
        estimate.retain(|node, _| self.is_up(*node) && layout.member(*node).is_some());
        estimate
    }

    /// Queries the nodes that are joining or rebuilding, and caches their responses for [`Topology::uncounted`].
    pub async fn survey_uncounted(&self, layout: &Layout) {
        let nodes = self.estimate_uncounted(layout).into_keys();
        let queries = nodes
            .map(|node| async move { Some((node, self.query_uncounted(node, layout).await?)) });
        let responses = join_all(queries).await.into_iter().flatten().collect();
        self.way.lock().uncounted = responses;
    }

    /// The uncounted replicas as of the last survey. Sends nothing.
    #[must_use]
    pub fn uncounted(&self, layout: &Layout) -> Uncounted {
        let mut uncounted = self.estimate_uncounted(layout);
        let way = self.way.lock();
        for (node, partitions) in &mut uncounted {
            if let Some(reported) = way.uncounted.get(node) {
                partitions.clone_from(reported);
            }
        }
        uncounted
    }
}
