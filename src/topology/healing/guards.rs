//! The guards of self-healing that examine the layout. Each returns the reason why members must not
//! be marked out, if there is one. This module performs no I/O.

use std::collections::BTreeSet;

use crate::service::DEFAULT_REPLICATION_FACTOR;
use quorate_base::consensus::tolerated_failures;
use quorate_base::reconfiguration::{ReplicaAssignments, SourceRule};
use quorate_base::ring::{DomainLevel, FailureDomain, Layout, Member, Partition};
use quorate_base::types::{Code, NodeId, SortedMap, SortedSet, Zone};
use quorate_cluster::tables::ReplicaSet;

use super::hold::Hold;

/// An outage is widespread if more than one server, and more than `1 / OUTAGE_DIVISOR` of the
/// servers, are down.
const OUTAGE_DIVISOR: usize = 10;

/// The share of a node's disk space that an automatic plan may fill, in percent.
const USED_PERCENT_MAX: u128 = 85;

/// The redundancy schemes of the stored data.
#[derive(Clone, Debug, Default)]
pub(super) struct Schemes {
    /// The sources that a joining replica needs.
    pub(super) sources: SourceRule,
    /// The highest replication factor of an existing bucket.
    pub(super) replicas_max: usize,
    /// The codes of existing buckets, without the codes that the cluster is already too small for.
    pub(super) codes: BTreeSet<Code>,
}

/// The disk space that a node reports.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskUsage {
    pub(super) used: u64,
    pub(super) free: u64,
    /// Whether the node reports that its disk is neither stopped nor nearly full.
    pub(super) is_healthy: bool,
}

/// Returns the storage nodes whose whole server is down. Any other node in `down` is a failed disk,
/// because a network partition does not divide a server.
pub(super) fn on_stopped_servers(layout: &Layout, down: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    if down.is_empty() {
        return BTreeSet::new();
    }
    let storage = layout.target().members().iter().filter(|member| member.capacity.owns());
    let running: SortedSet<FailureDomain<'_>> =
        storage.clone().filter(|it| !down.contains(&it.node)).map(Member::machine).collect();
    storage.filter(|it| !running.contains(&it.machine())).map(|it| it.node).collect()
}

/// Detects a zone outage or a network partition. Members that are out or leaving are ignored.
pub(super) fn widespread_outage(layout: &Layout, down: &BTreeSet<NodeId>) -> Option<Hold> {
    if down.len() < 2 {
        return None;
    }
    let mut zones: SortedMap<&Zone, (usize, usize)> = SortedMap::new();
    let (stopped, mut servers) = (on_stopped_servers(layout, down), SortedSet::new());
    let storage = layout.target().members().iter().filter(|member| member.capacity.owns());
    for member in storage.filter(|member| servers.insert(member.machine())) {
        let (failed, all) = zones.entry(&member.zone).or_default();
        *failed += usize::from(stopped.contains(&member.node));
        *all += 1;
    }
    let failed: usize = zones.values().map(|(failed, _)| failed).sum();
    let mut dark = zones.iter().filter(|(_, (failed, all))| *failed > 1 && failed * 2 > *all);
    match (dark.next(), dark.next()) {
        (Some(_), Some(_)) => return Some(Hold::ManyDown(stopped.len())),
        (Some((zone, _)), None) if zones.len() > 1 => {
            return Some(Hold::ZoneOutage((*zone).clone()));
        }
        _ => {}
    }
    let limit = (servers.len() / OUTAGE_DIVISOR).max(1);
    (failed > limit).then_some(Hold::ManyDown(stopped.len()))
}

/// Checks that `members` can spread three replicas over as many servers as `layout` does.
pub(super) fn lacks_spare_server(layout: &Layout, members: &[Member]) -> Option<Hold> {
    let remaining = DomainLevel::Server.loads(members.iter().filter(|it| it.capacity.owns())).len();
    let needed = layout.target().storage_servers().min(DEFAULT_REPLICATION_FACTOR);
    (layout.has_servers() && remaining < needed).then_some(Hold::NoSpareServer)
}

/// Checks that `remaining` storage nodes can hold three replicas and every fragment. A bucket with
/// more replicas than nodes keeps one replica on each node, which is all that it has now.
pub(super) fn lacks_spare_node(schemes: &Schemes, remaining: usize) -> Option<Hold> {
    let replicas = DEFAULT_REPLICATION_FACTOR;
    // Reserved slots make up for missing nodes. A node that moves up in a list joins again, so the
    // other remaining nodes must intersect every majority of the code's nodes.
    let can_reserve = |width| remaining > tolerated_failures(width) + 1;
    let code = schemes
        .codes
        .iter()
        .find(|code| code.fragments() > remaining && !can_reserve(code.fragments()));
    (remaining < replicas)
        .then_some(Hold::NoSpareNode(replicas))
        .or(code.copied().map(Hold::CodeTooWide))
}

/// Checks that each partition of `node` can be copied without the nodes in `unavailable`. Otherwise
/// a joining replica could never catch up, and the plan would never finish.
pub(super) fn lacks_sources(
    layout: &Layout,
    schemes: &Schemes,
    node: NodeId,
    unavailable: &BTreeSet<NodeId>,
) -> Option<Hold> {
    let live = |nodes: &[NodeId]| nodes.iter().filter(|it| !unavailable.contains(it)).count();
    // The live replicas must intersect every majority. A single replica becomes a sole holder.
    let is_short = |nodes: &[NodeId]| {
        nodes.contains(&node) && live(nodes) <= tolerated_failures(nodes.len()) && nodes.len() > 1
    };
    layout.all_partitions().find_map(|partition| {
        let replica_set = ReplicaSet::of(layout, partition);
        let all = replica_set.owners(schemes.sources.factors.last().copied().unwrap_or(0));
        let (unread, nodes) = (all.len() - live(all), replica_set.all().len());
        let factors = schemes.sources.factors_for(partition, unread, nodes);
        let factor = factors.iter().find(|n| {
            is_short(replica_set.owners(**n))
                || is_short(&previous_replicas(layout, partition, **n))
        });
        let code = schemes.codes.iter().find(|code| {
            let holders = replica_set.owners(code.fragments());
            // A range stores no fragments.
            layout.range(partition).is_none()
                && (factors == &schemes.sources.factors || factors.contains(&code.fragments()))
                && holders.contains(&node)
                && live(holders) < code.data()
        });
        factor.copied().map(Hold::TooFewReplicas).or(code.copied().map(Hold::TooFewFragments))
    })
}

/// Returns the replicas from which the joining replica of a partition still has to merge.
fn previous_replicas(layout: &Layout, partition: Partition, n: usize) -> Vec<NodeId> {
    let before = ReplicaAssignments::of(layout, partition, n).before;
    before.iter().map(|assignment| assignment.node).collect()
}

/// Returns whether the unfinished part of the running plan involves `node`.
pub(super) fn plan_involves(layout: &Layout, node: NodeId) -> bool {
    let voters = layout.voters();
    let involves = |partition: Partition| {
        let (current, target) =
            (ReplicaSet::of(layout, partition), ReplicaSet::of(layout.target(), partition));
        let reassignment =
            layout.reassignment(partition).filter(|it| layout.rebalance().waits_for(it));
        // A range can gain replicas without a change to its list of nodes.
        let is_moving = current.all() != target.all() || current.owners(1) != target.owners(1);
        (is_moving || reassignment.is_some())
            && (current.may_hold(node)
                || target.may_hold(node)
                || reassignment.is_some_and(|it| it.leaving.contains(&node)))
    };
    (!voters.shift.before.is_empty() && voters.nodes.contains(&node))
        || layout.all_partitions().any(involves)
}

/// Checks that `target` has a slot for every fragment. The plan would otherwise re-encode all objects
/// with the code.
pub(super) fn cuts_code(target: &Layout, schemes: &Schemes) -> Option<Hold> {
    let mut codes = schemes.codes.iter().copied();
    codes.find(|code| code.fragments() > target.slots()).map(Hold::CodeTooWide)
}

/// Checks that every live node has space for the partitions that it gains in `target`.
pub(super) fn overfills_disk(
    (layout, target): (&Layout, &Layout),
    schemes: &Schemes,
    disks: &SortedMap<NodeId, DiskUsage>,
    down: &BTreeSet<NodeId>,
) -> Option<Hold> {
    // Nodes do not report their usage for each scheme, so every scheme is assumed to hold all data.
    let widths = schemes.codes.iter().map(|code| code.fragments());
    let widths: BTreeSet<usize> =
        widths.chain([DEFAULT_REPLICATION_FACTOR, schemes.replicas_max]).collect();
    widths.into_iter().find_map(|width| {
        let (mut held, mut gained) = (0_u128, SortedMap::<NodeId, u128>::new());
        for partition in layout.ring_partitions() {
            let (current, future) =
                (ReplicaSet::of(layout, partition), ReplicaSet::of(target, partition));
            held +=
                current.owners(width).iter().filter(|it| disks.contains_key(it)).count() as u128;
            for node in future.owners(width).iter().filter(|it| !current.is_owner(**it, width)) {
                *gained.entry(*node).or_default() += 1;
            }
        }
        let stored: u128 = disks.values().map(|disk| u128::from(disk.used)).sum();
        let fits = |disk: &DiskUsage, count: u128| {
            let (used, free) = (u128::from(disk.used), u128::from(disk.free));
            let projected = used + stored * count / held.max(1);
            disk.is_healthy && projected * 100 <= (used + free) * USED_PERCENT_MAX
        };
        gained.retain(|node, _| !down.contains(node));
        let mut gains = gained.into_iter();
        let full = gains.find(|(node, count)| !disks.get(node).is_some_and(|it| fits(it, *count)));
        full.map(|(node, _)| Hold::DiskSpace(node))
    })
}
