//! Loss assessment: the acknowledged data that a plan would lose by abandoning nodes that are down.
//! A plan (a membership change) *abandons* a node if it removes the node without waiting for the
//! node's data. This module performs no I/O.
//!
//! A node that is down cannot report its data, so the assessment uses placement alone. A write is
//! durable on the nodes that acknowledged it. If `k` nodes acknowledged a write, the write may be
//! lost as soon as `k` replicas of its partition are gone.

use std::collections::BTreeSet;

use super::survival::ClusterView;
use quorate_base::ring::{LIST_LENGTH_MAX, Layout, Partition};
use quorate_base::types::{Code, NodeId, SortedMap, counted};
use quorate_blob::fragment_write_quorum;
use quorate_cluster::tables::{Level, ReplicaSet};
use quorate_registry::settings::KvMode;
use quorate_registry::{BucketRecord, shards};

/// The maximum number of buckets that one message names.
const NAMED_MAX: usize = 100;

/// A redundancy scheme that a bucket uses for some of its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Scheme {
    Replicas {
        n: usize,
        level: Level,
    },
    Erasure(Code),
    /// The records in ranges, which have their own number of replicas.
    Ranges {
        n: usize,
        level: Level,
    },
}

/// The severity of a loss, in increasing order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// Writes that repair had not yet copied to the other replicas.
    RecentWrites,
    /// All data of the partition.
    Everything,
}

/// Nodes whose data is not available to the plan.
pub(super) struct UnavailableNodes<'a> {
    /// Nodes that the plan abandons.
    pub(super) abandoned: &'a BTreeSet<NodeId>,
    /// Nodes that lost their data directory earlier and are still being rebuilt.
    pub(super) rebuilding: &'a BTreeSet<NodeId>,
    /// The cluster without all these nodes.
    pub(super) view: Option<&'a ClusterView<'a>>,
}

impl Scheme {
    fn of(bucket: &BucketRecord) -> Vec<Self> {
        let n = usize::from(bucket.n);
        let mut schemes = vec![Self::Replicas { n, level: bucket.level }];
        if bucket.settings.kv == KvMode::Strong && bucket.level == Level::All {
            // Strong key-value writes are acknowledged by a majority, regardless of the bucket's
            // consistency level.
            schemes = vec![Self::Replicas { n, level: Level::Strong }];
        }
        schemes.extend(bucket.settings.codes.iter().copied().map(Self::Erasure));
        schemes
    }

    const fn width(self) -> usize {
        match self {
            Self::Replicas { n, .. } => n,
            Self::Erasure(code) => code.fragments(),
            Self::Ranges { .. } => LIST_LENGTH_MAX,
        }
    }

    /// Returns the loss if `gone` out of `replicas` nodes are unavailable.
    fn severity(self, replicas: usize, gone: usize) -> Option<Severity> {
        let (acknowledged, needed) = match self {
            Self::Replicas { level, .. } => (level.writes(replicas), 1),
            Self::Ranges { n, level } => (level.widened(n, replicas).writes(replicas), 1),
            Self::Erasure(code) => (fragment_write_quorum(code, Level::Strong), code.data()),
        };
        if replicas < needed {
            // A bucket lists every code that it ever used. No readable object uses a code that
            // needs more nodes than exist.
            return None;
        }
        if replicas < gone + needed {
            return Some(Severity::Everything);
        }
        (acknowledged < gone + needed).then_some(Severity::RecentWrites)
    }
}

impl UnavailableNodes<'_> {
    /// Returns how many of `nodes` are unavailable, or zero if the plan abandons none of them.
    fn count_among(&self, nodes: &BTreeSet<NodeId>) -> usize {
        let is_gone =
            |node: &&NodeId| self.abandoned.contains(node) || self.rebuilding.contains(node);
        if nodes.is_disjoint(self.abandoned) { 0 } else { nodes.iter().filter(is_gone).count() }
    }

    fn severity(&self, layout: &Layout, partition: Partition, scheme: Scheme) -> Option<Severity> {
        if matches!(scheme, Scheme::Replicas { n: 1, .. } | Scheme::Ranges { n: 1, .. })
            && layout.absences().sole_holders_of(partition).any(|it| self.abandoned.contains(&it))
        {
            return Some(Severity::Everything);
        }
        let replica_set = ReplicaSet::of(layout, partition);
        let replicas: BTreeSet<NodeId> =
            replica_set.owners(scheme.width()).iter().copied().collect();
        let current = scheme.severity(replicas.len(), self.count_among(&replicas));
        // The layout does not record the former partitions of a member that is written off.
        let written_off = self.abandoned.intersection(&layout.absences().written_off).count();
        let is_unfetched = matches!(scheme, Scheme::Replicas { level, .. } if level.is_sloppy() && level.writes(replicas.len()) <= written_off);
        let current = current.max(is_unfetched.then_some(Severity::RecentWrites));
        let Some(reassignment) = layout.reassignment(partition) else { return current };
        // During a reassignment, former replicas may store rows and bytes that the current replicas
        // have not fetched yet.
        let former = reassignment
            .before
            .iter()
            .take(scheme.width())
            .map(|assignment| assignment.node)
            .collect();
        let holders = replicas.union(&reassignment.leaving).copied().collect();
        let unfetched = [(BTreeSet::len(&former), former), (replicas.len(), holders)];
        let is_at_risk = unfetched.iter().any(|(count, nodes)| {
            let gone = self.count_among(nodes);
            gone > 0 && scheme.severity(*count, gone).is_some()
        });
        current.max(is_at_risk.then_some(Severity::RecentWrites))
    }

    /// Returns the schemes of a bucket that may lose data. On servers, bodies have more copies than
    /// their schemes say, and codes that were rewritten no longer count.
    fn schemes_at_risk(&self, layout: &Layout, bucket: &BucketRecord) -> Vec<Scheme> {
        let mut schemes = Scheme::of(bucket);
        let Some(view) = self.view.filter(|_| layout.server_replicas().is_some()) else {
            return schemes;
        };
        let mut parts = view.body_parts(bucket);
        parts.retain(|part| part.survives.recent_writes.is_none());
        schemes.retain(|scheme| match scheme {
            Scheme::Erasure(code) => parts.iter().any(|part| part.code == Some(*code)),
            // Records in ranges are assessed separately.
            _ => {
                parts.iter().any(|part| part.code.is_none())
                    || shards(bucket).iter().any(|it| layout.ranges_of_shard(it).is_none())
            }
        });
        schemes
    }

    /// Returns the worst loss for this scheme, and the number of ring partitions that would suffer it.
    fn worst(&self, layout: &Layout, scheme: Scheme) -> Option<(Severity, usize)> {
        self.worst_among(layout, layout.ring_partitions(), scheme)
    }

    fn worst_among(
        &self,
        layout: &Layout,
        partitions: impl Iterator<Item = Partition>,
        scheme: Scheme,
    ) -> Option<(Severity, usize)> {
        let mut counts: SortedMap<Severity, usize> = SortedMap::new();
        for partition in partitions {
            let replica_set = ReplicaSet::of(layout, partition);
            let is_affected =
                replica_set.owners(scheme.width()).iter().any(|it| self.abandoned.contains(it));
            if !is_affected
                && self.abandoned.is_disjoint(&layout.absences().written_off)
                && layout.reassignment(partition).is_none_or(|reassignment| reassignment.is_over())
            {
                continue;
            }
            if let Some(severity) = self.severity(layout, partition, scheme) {
                *counts.entry(severity).or_default() += 1;
            }
        }
        counts.pop_last()
    }

    /// Returns one message for each kind of loss, naming the affected buckets. `names` lists the
    /// abandoned nodes.
    pub(super) fn losses<'b>(
        &self,
        layout: &Layout,
        buckets: impl Iterator<Item = &'b BucketRecord>,
        names: &str,
    ) -> Vec<String> {
        if self.abandoned.is_empty() {
            return Vec::new();
        }
        let mut by_scheme: SortedMap<Scheme, Vec<&str>> = SortedMap::new();
        // For each kind of loss in ranges, the affected buckets and the number of ranges.
        let mut in_ranges: SortedMap<(Scheme, Severity), (Vec<&str>, usize)> = SortedMap::new();
        let mut at_risk = SortedMap::new();
        for bucket in buckets {
            if let Some((scheme, severity, count)) = self.range_loss(layout, bucket, &mut at_risk) {
                let (buckets, ranges) = in_ranges.entry((scheme, severity)).or_default();
                buckets.push(bucket.name.as_str());
                *ranges += count;
            }
            for scheme in self.schemes_at_risk(layout, bucket) {
                by_scheme.entry(scheme).or_default().push(bucket.name.as_str());
            }
        }
        let message = |(scheme, buckets): (Scheme, Vec<&str>)| {
            let (severity, count) = self.worst(layout, scheme)?;
            let location = format!("{count} of {} partitions", layout.ring_size().get());
            let loss = describe(scheme, severity, &bucket_list(&buckets), &location);
            Some(format!("abandoning {names} {loss}"))
        };
        let of_ranges = in_ranges.into_iter().map(|((scheme, severity), (buckets, count))| {
            let location = counted(count as u64, "range");
            let loss = describe(scheme, severity, &bucket_list(&buckets), &location);
            format!("abandoning {names} {loss}")
        });
        by_scheme.into_iter().filter_map(message).chain(of_ranges).collect()
    }

    /// Returns the worst loss among a bucket's ranges, and the number of ranges that would suffer it.
    /// `at_risk` caches whether a scheme loses anything in any range.
    fn range_loss(
        &self,
        layout: &Layout,
        bucket: &BucketRecord,
        at_risk: &mut SortedMap<Scheme, bool>,
    ) -> Option<(Scheme, Severity, usize)> {
        let Some(&Scheme::Replicas { n, level }) = Scheme::of(bucket).first() else { return None };
        let scheme = Scheme::Ranges { n, level };
        let ranges = layout.splits().ranges().map(|range| range.partition);
        if !*at_risk
            .entry(scheme)
            .or_insert_with(|| self.worst_among(layout, ranges, scheme).is_some())
        {
            return None;
        }
        let index = shards(bucket).into_iter().flat_map(|it| layout.partitions_of_shard(&it));
        let (severity, count) =
            self.worst_among(layout, index.filter(|it| it.is_range()), scheme)?;
        Some((scheme, severity, count))
    }
}

fn describe(scheme: Scheme, severity: Severity, buckets: &str, location: &str) -> String {
    match (scheme, severity) {
        (Scheme::Replicas { n, .. }, Severity::Everything) => format!(
            "loses every replica of {buckets} (n={n}) in {location}: the objects and values stored there \
             would be lost"
        ),
        (Scheme::Replicas { n, level }, Severity::RecentWrites) => format!(
            "may lose recent writes to {buckets} (n={n}, level {level}) in {location}: no remaining node is \
             certain to have them"
        ),
        (Scheme::Ranges { .. }, Severity::Everything) => format!(
            "loses every metadata replica of {buckets} in {location}: the objects and values recorded there \
             would be lost"
        ),
        (Scheme::Ranges { level, .. }, Severity::RecentWrites) => format!(
            "may lose recent writes to the metadata of {buckets} (level {level}) in {location}: no remaining \
             node is certain to have them"
        ),
        (Scheme::Erasure(code), Severity::Everything) => format!(
            "leaves fewer than {} fragments of the {code} objects of {buckets} in {location}: those objects \
             would be lost",
            code.data()
        ),
        (Scheme::Erasure(code), Severity::RecentWrites) => format!(
            "may lose recent writes to {buckets} in {location}: {code} objects that lack a fragment would be \
             unreadable"
        ),
    }
}

pub(super) fn bucket_list(names: &[&str]) -> String {
    let noun = if names.len() == 1 { "bucket" } else { "buckets" };
    let shown = names[..names.len().min(NAMED_MAX)].join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => format!("{noun} {shown}"),
        more => format!("{noun} {shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Scheme, Severity, UnavailableNodes};
    use quorate_base::ring::{Capacity, Layout, Member, Partition, PartitionCount, Reassignment};
    use quorate_base::types::{ClusterId, NodeId, Zone};
    use quorate_cluster::tables::{Level, ReplicaSet};

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    fn layout(nodes: u8) -> Layout {
        let member = |number| Member {
            node: node(number),
            zone: Zone::new("a"),
            capacity: Capacity(1),
            tags: Vec::new(),
        };
        let (partitions, members) = (PartitionCount::new(64).unwrap(), (1..=nodes).map(member));
        Layout::first(ClusterId::from_bytes([9; 16]), partitions, members.collect()).unwrap()
    }

    fn worst(nodes: u8, abandoned: &[u8], rebuilding: &[u8], scheme: Scheme) -> Option<Severity> {
        let set = |numbers: &[u8]| numbers.iter().copied().map(node).collect();
        let unavailable = UnavailableNodes {
            view: None,
            abandoned: &set(abandoned),
            rebuilding: &set(rebuilding),
        };
        unavailable.worst(&layout(nodes), scheme).map(|(severity, _)| severity)
    }

    const fn replicas(n: usize, level: Level) -> Scheme {
        Scheme::Replicas { n, level }
    }

    #[test]
    fn replicas_are_at_risk_once_as_many_nodes_are_gone_as_acknowledge_a_write() {
        let (recent, all) = (Some(Severity::RecentWrites), Some(Severity::Everything));

        assert_eq!(worst(3, &[1], &[], replicas(1, Level::Strong)), all);
        assert_eq!(worst(3, &[1], &[], replicas(2, Level::Strong)), None);
        assert_eq!(worst(2, &[1, 2], &[], replicas(2, Level::Strong)), all);
        assert_eq!(worst(3, &[1], &[], replicas(2, Level::Eventual)), recent);
        assert_eq!(worst(3, &[1], &[], replicas(3, Level::Strong)), None);
        assert_eq!(worst(3, &[1, 2], &[], replicas(3, Level::Strong)), recent);
        assert_eq!(worst(3, &[1, 2], &[], replicas(3, Level::All)), None);
    }

    #[test]
    fn rebuilding_node_is_not_a_remaining_replica() {
        let scheme = replicas(3, Level::Strong);

        assert_eq!(worst(3, &[1], &[2], scheme), Some(Severity::RecentWrites));
        assert_eq!(worst(3, &[], &[1, 2], scheme), None, "the plan abandons no node");
    }

    #[test]
    fn fragments_are_at_risk_at_the_parity_and_lost_beyond_it() {
        let scheme = Scheme::Erasure("4+2".parse().unwrap());

        assert_eq!(worst(6, &[1], &[], scheme), None);
        assert_eq!(worst(6, &[1, 2], &[], scheme), Some(Severity::RecentWrites));
        assert_eq!(worst(6, &[1, 2, 3], &[], scheme), Some(Severity::Everything));
    }

    #[test]
    fn a_code_from_before_the_cluster_shrank_is_not_at_risk() {
        assert_eq!(worst(3, &[1], &[], Scheme::Erasure("4+2".parse().unwrap())), None);
    }

    #[test]
    fn a_former_replica_that_has_not_finished_its_handoff_still_matters() {
        let (first, partition) = (layout(4), Partition(0));
        let former = ReplicaSet::of(&first, partition).all()[3];
        let mut next = first.successor();
        let reassignment =
            Reassignment { leaving: BTreeSet::from([former]), ..Reassignment::default() };
        next.rebalance.reassignments.insert(partition, reassignment);
        next.rebalance.nonce = 1;
        let moving = first.succeeded(next).unwrap();
        let abandoned = BTreeSet::from([former]);
        let unavailable =
            UnavailableNodes { view: None, abandoned: &abandoned, rebuilding: &BTreeSet::new() };
        let severity =
            |layout, n| unavailable.severity(layout, partition, replicas(n, Level::Strong));

        assert_eq!(severity(&first, 1), None);
        assert_eq!(severity(&moving, 1), Some(Severity::RecentWrites));
        assert_eq!(severity(&moving, 3), None);
    }
}
