//! Plan review, which checks a target layout for data loss, reduced redundancy, uneven load and
//! cluster size.

use std::collections::BTreeSet;

use quorate_base::ring::{DomainLevel, Layout, NodeReport};
use quorate_base::types::{NodeId, SortSmall};
use quorate_cluster::membership::facts;
use quorate_cluster::tables::ReplicaSet;
use quorate_registry::bucket_of;

use super::loss::{UnavailableNodes, bucket_list};
use super::proposal::TopologyError;
use super::service::{DEFAULT_REPLICATION_FACTOR, Topology};
use super::widening::{metadata_replicas_wanted, shared_pool};

/// A node is overloaded if it holds this multiple of the partitions that its capacity justifies.
const OVERLOAD_FACTOR: f64 = 1.25;

/// Rounding alone may give a node this many partitions more than its share.
const ROUNDING_PARTITIONS: f64 = 2.0;

impl Topology {
    /// Describes the acknowledged data that abandoning these nodes would lose, with one message for
    /// each kind of loss.
    #[must_use]
    pub fn losses(&self, layout: &Layout, abandoned: &BTreeSet<NodeId>) -> Vec<String> {
        self.losses_beside(layout, abandoned, &self.rebuilding_nodes())
    }

    /// Works like [`Topology::losses`] if the data of the `absent` nodes is gone too.
    fn losses_beside(
        &self,
        layout: &Layout,
        abandoned: &BTreeSet<NodeId>,
        absent: &BTreeSet<NodeId>,
    ) -> Vec<String> {
        let view = self.with_gaps(self.view_without(layout, abandoned | absent, <_>::default()));
        let unavailable = UnavailableNodes { abandoned, rebuilding: absent, view: Some(&view) };
        let buckets = self.registry.buckets();
        unavailable.losses(layout, buckets.iter().map(|it| &**it), &self.name_list(abandoned))
    }

    /// Describes the acknowledged data that is lost if `node` is rebuilt from an empty disk and the
    /// members in `down` do not return.
    #[must_use]
    pub fn rebuild_losses(
        &self,
        layout: &Layout,
        node: NodeId,
        down: &BTreeSet<NodeId>,
    ) -> Vec<String> {
        let mut absent = self.rebuilding_nodes();
        // Self-healing has already replaced the replicas of a member that is out and has no capacity.
        absent.extend(down.iter().filter(|other| {
            layout.member(**other).is_some_and(|it| it.capacity.owns())
                || layout.has_reserved_slot(**other)
        }));
        let mut losses = self.losses_beside(layout, &BTreeSet::from([node]), &absent);
        if !losses.is_empty() && !self.view(layout).unverified.is_empty() {
            let reason = "this is the worst case, because some working disks are not verified since \
                          a restart or a failure; retry once they are";
            losses.push(reason.to_owned());
        }
        losses
    }

    /// Returns the nodes that gossip reports as rebuilding.
    pub(super) fn rebuilding_nodes(&self) -> BTreeSet<NodeId> {
        let mut peers = self.membership.gossip().peers();
        peers.retain(|peer| peer.facts.get(facts::REBUILDING).is_some_and(|it| !it.is_empty()));
        peers.iter().map(|peer| peer.node).collect()
    }

    /// Returns the names of these nodes, sorted and separated by commas.
    pub(super) fn name_list(&self, nodes: &BTreeSet<NodeId>) -> String {
        let mut names: Vec<String> = nodes.iter().map(|node| self.name(*node)).collect();
        names.sort_small();
        names.join(", ")
    }

    /// Returns a warning if the target layout has too few nodes for the ranges of some buckets.
    pub(super) fn narrowing_warning(&self, layout: &Layout, target: &Layout) -> Option<String> {
        let nodes = target.storage_nodes();
        let narrowed = layout.splits().shards.iter().filter(|shard| {
            shard
                .ranges
                .iter()
                .any(|it| usize::from(it.replicas.min(shard.wanted_replicas)) > nodes)
        });
        let buckets = narrowed.filter_map(|it| self.registry.bucket_by_id(bucket_of(&it.routing)?));
        let mut names: BTreeSet<String> = buckets.map(|bucket| bucket.name.to_string()).collect();
        let mut shared = layout.splits().shared().iter().flat_map(|shard| &shard.ranges);
        if shared.any(|range| usize::from(range.replicas) > nodes) {
            let mut buckets = self.registry.buckets();
            buckets.retain(|it| {
                shared_pool(layout, it).is_some()
                    && usize::from(metadata_replicas_wanted(it)) > nodes
            });
            names.extend(buckets.iter().map(|bucket| bucket.name.to_string()));
        }
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        (!names.is_empty()).then(|| {
            format!(
                "the number of metadata replicas of {} would drop to {nodes}, so fewer nodes may \
                 be down at once",
                bucket_list(&names)
            )
        })
    }

    /// Returns warnings for nodes that gain partitions and end up with far more than their share by
    /// capacity.
    pub(super) fn overload_warnings(&self, layout: &Layout, target: &Layout) -> Vec<String> {
        let warning = |Overload { node, before, factor }: Overload| {
            format!(
                "{} would hold {} partitions instead of {before}, which is {factor:.1} times its \
                 share by capacity, and would fill up first. Replicas must be spread over nodes \
                 and zones, so add capacity to zone {}",
                self.name(node.node),
                node.partitions,
                node.zone
            )
        };
        overloads(layout, target).into_iter().map(warning).collect()
    }
}

/// Counts the range replicas that the target layout assigns to a node that does not have them.
pub(super) fn range_moves(layout: &Layout, target: &Layout) -> usize {
    let gains = target.splits().ranges().map(|range| {
        let current = ReplicaSet::of(layout, range.partition);
        range.replica_nodes().iter().filter(|node| !current.is_owner(**node, usize::MAX)).count()
    });
    gains.sum()
}

struct Overload {
    node: NodeReport,
    /// The number of partitions that the node holds now.
    before: usize,
    /// The node's partitions in the target layout, as a multiple of its share by capacity.
    factor: f64,
}

fn overloads(layout: &Layout, target: &Layout) -> Vec<Overload> {
    let (current, target) = (layout.report().nodes, target.report().nodes);
    let capacity: f64 = target.iter().map(|node| f64::from(node.capacity.0)).sum();
    let replicas: usize = target.iter().map(|node| node.partitions).sum();
    let overload = |node: NodeReport| {
        let before = current.iter().find(|it| it.node == node.node).map_or(0, |it| it.partitions);
        let share = replicas as f64 * f64::from(node.capacity.0) / capacity;
        let held = node.partitions as f64;
        let is_overloaded =
            held > share * OVERLOAD_FACTOR && held > share.max(before as f64) + ROUNDING_PARTITIONS;
        is_overloaded.then(|| Overload { node, before, factor: held / share })
    };
    target.into_iter().filter_map(overload).collect()
}

/// Describes each way in which the target layout has fewer replicas, servers or zones.
pub(super) fn reduced_redundancy(layout: &Layout, target: &Layout) -> Vec<String> {
    let mut reductions = Vec::new();
    let (before, after) = (layout.storage_nodes(), target.storage_nodes());
    if after < before && after < DEFAULT_REPLICATION_FACTOR {
        reductions.push(format!(
            "the number of storage nodes would drop to {after}, so the replica count of buckets \
             with replication factor {DEFAULT_REPLICATION_FACTOR} would drop to {after}"
        ));
    }
    let spread = |layout: &Layout| layout.copies_report(DEFAULT_REPLICATION_FACTOR).zone_spread;
    let (current_spread, target_spread) = (spread(layout), spread(target));
    if target_spread < current_spread {
        reductions.push(format!(
            "the minimum number of zones per partition would drop from {current_spread} to {target_spread}"
        ));
    }
    // A member that only now names its server has always been on it.
    let storage = layout.members().iter().filter(|it| it.capacity.owns());
    let servers = DomainLevel::Server.loads(storage.map(|it| target.member(it.node).unwrap_or(it)));
    let (before, after) = (servers.len(), target.storage_servers());
    if target.has_servers() && after < before.min(DEFAULT_REPLICATION_FACTOR) {
        reductions.push(format!(
            "the number of servers would drop from {before} to {after}, so requests would fail \
             while one server is down"
        ));
    }
    reductions
}

/// Rejects a target that newly puts the nodes of one server into different zones.
pub(super) fn check_nesting(layout: &Layout, target: &Layout) -> Result<(), TopologyError> {
    let divided = &target.servers_across_zones() - &layout.servers_across_zones();
    let Some(server) = divided.first() else { return Ok(()) };
    Err(TopologyError::Refused(format!(
        "the nodes of server {server} would be in different zones; give all of them the same zone, \
         or give different machines different names in node.server"
    )))
}

/// Returns whether a node may hold acknowledged data. A gateway does not, nor does a new node
/// before its first assignment.
pub(super) fn may_store_data(layout: &Layout, node: NodeId) -> bool {
    layout.all_partitions().any(|partition| {
        ReplicaSet::of(layout, partition).may_hold(node)
            || layout.reassignment(partition).is_some_and(|shift| shift.leaving.contains(&node))
    })
}

/// Rejects growth from `before` to `after` members beyond `limit`. A cluster above the limit may
/// still shrink.
pub(super) fn check_size(before: usize, after: usize, limit: usize) -> Result<(), TopologyError> {
    if after <= limit.max(before) {
        return Ok(());
    }
    Err(TopologyError::Refused(format!(
        "cannot grow the cluster to {after} members: gossip supports at most {limit}. Replace members with \
         larger nodes, or add disks to them"
    )))
}

#[cfg(test)]
mod tests {
    use super::{check_size, overloads};
    use quorate_base::ring::{Capacity, Layout, Member, PartitionCount};
    use quorate_base::types::{ClusterId, NodeId, Zone};
    use quorate_cluster::membership::MEMBERS_MAX;

    fn members(zones: &[(u8, &str)]) -> Vec<Member> {
        let member = |(number, zone): &(u8, &str)| Member {
            node: NodeId::from_bytes([*number; 16]),
            zone: Zone::new(*zone),
            capacity: Capacity(10),
            tags: Vec::new(),
        };
        zones.iter().map(member).collect()
    }

    #[test]
    fn replacement_in_another_zone_overloads_the_last_node_of_the_old_zone() {
        let staying = [(2, "a"), (3, "b"), (4, "b"), (5, "c"), (6, "c")];
        let with = |last| members(&[&staying[..], &[last]].concat());
        let (cluster, partitions) = (ClusterId::from_bytes([9; 16]), PartitionCount::new(256));
        let layout = Layout::first(cluster, partitions.unwrap(), with((1, "a"))).unwrap();

        let elsewhere = overloads(&layout, &layout.next(with((7, "b"))).unwrap());

        let found: Vec<_> = elsewhere.iter().map(|it| (it.node.node, it.factor)).collect();
        assert_eq!(found, [(NodeId::from_bytes([2; 16]), 2.0)]);
        assert!(overloads(&layout, &layout.next(with((7, "a"))).unwrap()).is_empty());
    }

    #[test]
    fn a_cluster_does_not_grow_beyond_the_member_limit() {
        assert!(check_size(439, 440, MEMBERS_MAX).is_ok());
        let error = check_size(440, 441, MEMBERS_MAX).unwrap_err().to_string();
        assert!(error.contains("441 members") && error.contains("at most 440"), "{error}");
        assert!(check_size(450, 450, MEMBERS_MAX).is_ok(), "a member can still be replaced");
    }
}
