//! Quorum availability: computes which partitions lack a quorum, and which nodes those partitions
//! are waiting for.
//!
//! # Cases
//! - *A bucket has a replication factor of 2.* One replica failure then breaks the quorum, whereas
//!   a factor of 3 tolerates it. Each replication factor that needs a majority is therefore
//!   evaluated separately.
//! - *A bucket with a sloppy consistency level has a non-default replication factor.* Fallback
//!   nodes count toward its quorums, but a read needs at least one replica.
//! - *A bucket's consistency level needs more than a majority.* Each level in use is evaluated
//!   against its own read and write quorums.
//! - *A replica is up, but is joining or being rebuilt.* It does not count toward any quorum of
//!   that partition.
//! - *A bucket has ranges.* Each range is evaluated with its own replicas and its bucket's level. A
//!   bucket whose shards have all left the ring needs no quorum there for reads: any one replica
//!   serves a body, and the object health check reports the bodies that cannot be read. A new body
//!   avoids the ring partitions without a quorum, so those count only once they are half of the ring.

use std::collections::{BTreeMap, BTreeSet};

use crate::admin_api::{Finding, QuorumShortfall, WithoutQuorum};
use crate::backend::published::ability;
use crate::backend::{DEFAULT_REPLICATION_FACTOR, LocalNode};
use quorate_base::ring::SharedPool;
use quorate_base::ring::{Layout, Partition, SplitShard};
use quorate_base::types::{NodeId, counted};
use quorate_base::types::{SortedMap, invariant};
use quorate_cluster::membership::PeerState;
use quorate_cluster::tables::{Level, ReplicaSet};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::KvMode;
use quorate_topology::{UncountedReplicas, own_shards, shared_pool, unsplit_shards};

use super::codes::HealthCode;

/// Maximum number of partitions listed in a finding. `quorate status -o json` lists all of them.
const PARTITIONS_LISTED_MAX: usize = 8;

/// The operations that a node can perform for its partitions. Each variant includes the abilities
/// of the variants before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeAbility {
    /// The node is down.
    Down,
    /// The node is up, but its disk accepts no writes.
    ReadOnly,
    /// The node accepts writes, but cannot vote in Paxos rounds.
    NonVoting,
    /// The node reads, writes and votes.
    Up,
}

/// The partitions that lack one kind of quorum, and the nodes that are missing from those quorums.
#[derive(Default)]
pub struct PartitionShortfall {
    partitions: Vec<Partition>,
    waits_for: BTreeSet<NodeId>,
}

impl PartitionShortfall {
    /// Records `partition` if fewer than `needed` of `nodes` have at least the ability `required`.
    /// Callers must pass partitions in ascending order.
    fn evaluate(
        &mut self,
        partition: Partition,
        nodes: &[(NodeId, NodeAbility)],
        required: NodeAbility,
        needed: usize,
    ) {
        let missing = || nodes.iter().filter(|(_, ability)| *ability < required);
        if nodes.len() - missing().count() >= needed {
            return;
        }
        self.waits_for.extend(missing().map(|(node, _)| *node));
        if self.partitions.last() != Some(&partition) {
            self.partitions.push(partition);
        }
    }

    /// Returns the number of partitions.
    pub fn count(&self) -> usize {
        self.partitions.len()
    }

    pub(crate) fn range_count(&self) -> usize {
        self.partitions.iter().filter(|partition| partition.is_range()).count()
    }

    fn named(&self, name: &dyn Fn(NodeId) -> String) -> QuorumShortfall {
        QuorumShortfall {
            partitions: self.partitions.iter().map(|partition| partition.as_u32()).collect(),
            waits_for: self.waits_for.iter().map(|node| name(*node)).collect(),
        }
    }
}

/// The partitions that lack a read quorum, a write quorum or a Paxos majority.
#[derive(Default)]
pub struct QuorumAvailability {
    /// Partitions without a read quorum.
    pub unreadable: PartitionShortfall,
    /// Partitions without a write quorum, including the unreadable partitions.
    pub unwritable: PartitionShortfall,
    /// Partitions without a Paxos majority, including those in which running replicas cannot vote
    /// or cannot store a vote.
    pub without_paxos_majority: PartitionShortfall,
    /// Number of partitions with a replica that is down, whether or not they still have a quorum.
    under_replicated: usize,
    /// Highest number of replicas that are down in one partition.
    replicas_down_max: usize,
}

/// The quorums that the buckets need.
#[derive(Default)]
pub struct QuorumRequirements {
    /// Replication factors that need a majority of their replicas.
    pub majorities: BTreeSet<usize>,
    /// The replication factor and the consistency level of each bucket.
    pub levels: BTreeSet<(usize, Level)>,
    /// The same for the buckets that have only their bodies on the ring.
    pub bodies: BTreeSet<(usize, Level)>,
    /// The requirements of each range, which replace those of the ring. The ranges of deleted
    /// buckets have no entry.
    pub ranges: BTreeMap<Partition, Vec<RangeQuorum>>,
}

/// The quorums that one range needs.
#[derive(Clone, Copy)]
pub struct RangeQuorum {
    replicas: usize,
    level: Level,
    needs_majority: bool,
}

impl RangeQuorum {
    fn requirements(self) -> QuorumRequirements {
        QuorumRequirements {
            majorities: self.needs_majority.then_some(self.replicas).into_iter().collect(),
            levels: BTreeSet::from([(self.replicas, self.level)]),
            ..QuorumRequirements::default()
        }
    }
}

/// Returns the requirements of the buckets whose new bodies may find no partition with a write
/// quorum. A write tries 16 random partitions.
fn blocked_bodies(
    layout: &Layout,
    requirements: &QuorumRequirements,
    ability_of: &dyn Fn(&NodeId) -> NodeAbility,
) -> QuorumRequirements {
    let is_blocked = |&(n, level): &(usize, Level)| {
        let unwritable = layout.ring_partitions().filter(|partition| {
            let set = ReplicaSet::of(layout, *partition);
            let serving = if level.is_sloppy() { set.all() } else { set.owners(n) };
            let writable = serving.iter().filter(|it| ability_of(it) >= NodeAbility::NonVoting);
            writable.count() < level.writes(set.owners(n).len())
        });
        2 * unwritable.count() >= layout.ring_partitions().count()
    };
    // A sole server finds disks for a body as long as a set as wide as its ranges has a majority.
    let widen = |&(n, level): &(usize, Level)| match (layout.server_replicas(), level) {
        (Some(replicas), Level::Quorum | Level::Strict | Level::Strong)
            if n >= DEFAULT_REPLICATION_FACTOR =>
        {
            (n.max(replicas.into()), level)
        }
        _ => (n, level),
    };
    let levels = requirements.bodies.iter().map(widen).filter(is_blocked).collect();
    QuorumRequirements { levels, ..QuorumRequirements::default() }
}

/// Evaluates the quorums of every partition. `ability_of` returns the ability of a member.
pub fn availability(
    layout: &Layout,
    requirements: &QuorumRequirements,
    ability_of: &dyn Fn(NodeId) -> NodeAbility,
    uncounted: &UncountedReplicas,
) -> QuorumAvailability {
    let members = layout.members().iter();
    let members: SortedMap<NodeId, NodeAbility> =
        members.map(|member| (member.node, ability_of(member.node))).collect();
    let mut availability = QuorumAvailability::default();

    let of_member = |node: &NodeId| members.get(node).copied().unwrap_or(NodeAbility::Down);
    let largest_factor =
        requirements.majorities.last().copied().unwrap_or(DEFAULT_REPLICATION_FACTOR);
    let bodies = blocked_bodies(layout, requirements, &of_member);
    for partition in layout.all_partitions() {
        let replica_set = ReplicaSet::of(layout, partition);
        let of_replica = |node: &NodeId| {
            let counts = uncounted.get(node).is_none_or(|it| !it.contains(&partition));
            (*node, if counts { of_member(node) } else { NodeAbility::Down })
        };
        let nodes: Vec<(NodeId, NodeAbility)> = replica_set.all().iter().map(of_replica).collect();
        if !partition.is_range() {
            availability.evaluate(layout, partition, &nodes, requirements);

            availability.evaluate(layout, partition, &nodes, &bodies);
        }
        let quorums = requirements.ranges.get(&partition).map_or(&[][..], Vec::as_slice);
        for range in quorums {
            availability.evaluate(layout, partition, &nodes, &range.requirements());
        }
        let has_single_replicas = match partition.is_range() {
            true => !quorums.is_empty(),
            false => requirements.levels.iter().any(|(n, _)| *n == 1),
        };
        for holder in layout.absences().sole_holders_of(partition).filter(|_| has_single_replicas) {
            let only = RangeQuorum { replicas: 1, level: Level::Strict, needs_majority: true };
            availability.evaluate(
                layout,
                partition,
                &[(holder, NodeAbility::Down)],
                &only.requirements(),
            );
        }
        let replicas = replica_set.owners(largest_factor).iter();
        let down = replicas.filter(|it| of_member(it) == NodeAbility::Down).count();
        availability.under_replicated += usize::from(down > 0);
        availability.replicas_down_max = availability.replicas_down_max.max(down);
    }
    invariant!(
        availability.unreadable.count() <= availability.unwritable.count()
            && availability.unwritable.count() <= availability.without_paxos_majority.count(),
        "a partition lacks a weaker quorum but has a stronger one"
    );
    availability
}

impl QuorumAvailability {
    /// Evaluates one partition. `nodes` is its preference list: the replicas, followed by the
    /// fallback nodes.
    fn evaluate(
        &mut self,
        layout: &Layout,
        partition: Partition,
        nodes: &[(NodeId, NodeAbility)],
        requirements: &QuorumRequirements,
    ) {
        let replicas_for = |n: usize| &nodes[..n.min(nodes.len())];
        for &n in &requirements.majorities {
            let replicas = replicas_for(n);
            let majority = Level::Strict.writes(replicas.len());
            let readers = layout.read_quorum(replicas.len());
            self.unreadable.evaluate(partition, replicas, NodeAbility::ReadOnly, readers);
            self.unwritable.evaluate(partition, replicas, NodeAbility::NonVoting, majority);
            self.without_paxos_majority.evaluate(partition, replicas, NodeAbility::Up, majority);
        }
        for &(n, level) in &requirements.levels {
            let replicas = replicas_for(n);
            let serving = if level.is_sloppy() { nodes } else { replicas };
            // An unreadable partition is also unwritable, and an unwritable partition also lacks a
            // Paxos majority.
            for shortfall in
                [&mut self.unreadable, &mut self.unwritable, &mut self.without_paxos_majority]
            {
                shortfall.evaluate(partition, replicas, NodeAbility::ReadOnly, 1);
                shortfall.evaluate(
                    partition,
                    serving,
                    NodeAbility::ReadOnly,
                    level.reads_in(layout, replicas.len()),
                );
            }
            for shortfall in [&mut self.unwritable, &mut self.without_paxos_majority] {
                shortfall.evaluate(
                    partition,
                    serving,
                    NodeAbility::NonVoting,
                    level.writes(replicas.len()),
                );
            }
        }
    }
}

/// Returns the replication factors that need a majority of their replicas. Each item of `buckets`
/// holds a bucket's replication factor, consistency level and key-value mode.
fn majority_factors(buckets: impl Iterator<Item = (u8, Level, KvMode)>) -> BTreeSet<usize> {
    let needing_majority = buckets.filter(|(n, level, kv)| {
        usize::from(*n) == DEFAULT_REPLICATION_FACTOR || !level.is_sloppy() || *kv == KvMode::Strong
    });
    let mut factors: BTreeSet<usize> = needing_majority.map(|(n, ..)| usize::from(n)).collect();
    if factors.is_empty() {
        factors.insert(DEFAULT_REPLICATION_FACTOR);
    }
    factors
}

impl dyn LocalNode {
    /// Returns the partitions that lack a quorum. Joining and rebuilding replicas are known from
    /// the last call of `survey_replicas`.
    pub fn quorum_availability(&self, layout: &Layout, peers: &[PeerState]) -> QuorumAvailability {
        let stopped = self.stopped_disk().map(|_| self.coordinator.context().node);
        let ability_of =
            |node| if stopped == Some(node) { NodeAbility::ReadOnly } else { ability(peers, node) };
        let uncounted = self.topology.uncounted(layout);
        // A healthy cluster need not visit its buckets.
        if uncounted.is_empty()
            && layout.absences().sole_holders.is_empty()
            && layout.members().iter().all(|member| ability_of(member.node) == NodeAbility::Up)
        {
            return QuorumAvailability::default();
        }
        availability(layout, &self.quorum_requirements(layout), &ability_of, &uncounted)
    }

    /// Refreshes the list of joining and rebuilding replicas, which do not count toward quorums.
    #[boxed]
    pub async fn survey_replicas(&self) {
        if let Some(layout) = self.membership.holder().current() {
            self.topology.survey_uncounted(&layout).await;
        }
    }

    /// Returns the quorum requirements of all buckets, as input for [`availability`].
    pub(crate) fn quorum_requirements(&self, layout: &Layout) -> QuorumRequirements {
        let buckets = self.registry.buckets();
        let complete: BTreeSet<_> = layout.complete_pools().collect();
        let is_on_ring = |bucket: &&BucketRecord| {
            unsplit_shards(layout, bucket) > 0
                && shared_pool(layout, bucket).is_none_or(|pool| !complete.contains(&pool))
        };
        let on_ring: Vec<&BucketRecord> =
            buckets.iter().map(|it| &**it).filter(is_on_ring).collect();
        let mut requirements = QuorumRequirements::default();
        let is_new_server = buckets.is_empty() && layout.server_replicas().is_some();
        if !is_new_server && (buckets.is_empty() || !on_ring.is_empty()) {
            requirements.majorities =
                majority_factors(on_ring.iter().map(|it| (it.n, it.level, it.settings.kv)));
            requirements.levels = on_ring.iter().map(|it| (usize::from(it.n), it.level)).collect();
        }
        let levels: BTreeSet<_> = buckets.iter().map(|it| (usize::from(it.n), it.level)).collect();
        requirements.bodies = &levels - &requirements.levels;
        let needs = |it: &BucketRecord| {
            (it.n, it.level, !it.level.is_sloppy() || it.settings.kv == KvMode::Strong)
        };
        let mut require = |shards: &[SplitShard], (n, level, needs_majority): (u8, Level, bool)| {
            for range in shards.iter().flat_map(|shard| &shard.ranges) {
                let replicas = usize::from(range.replicas);
                let quorum = RangeQuorum {
                    replicas,
                    level: level.widened(n.into(), replicas),
                    needs_majority,
                };
                requirements.ranges.entry(range.partition).or_default().push(quorum);
            }
        };
        let mut shared = BTreeSet::new();
        if is_new_server {
            shared
                .insert((SharedPool::GENERAL, (SharedPool::GENERAL.factor(), Level::Strong, true)));
        }
        for bucket in &buckets {
            require(own_shards(layout, bucket), needs(bucket));
            shared.extend(shared_pool(layout, bucket).map(|pool| (pool, needs(bucket))));
        }
        shared
            .into_iter()
            .for_each(|(pool, needs)| require(layout.splits().shared_in(pool), needs));
        requirements
    }
}

impl QuorumAvailability {
    /// Converts the result into its API form, with partition numbers and node names.
    pub(crate) fn named(&self, name: &dyn Fn(NodeId) -> String) -> WithoutQuorum {
        WithoutQuorum {
            all: self.unreadable.named(name),
            writes: self.unwritable.named(name),
            strong: self.without_paxos_majority.named(name),
        }
    }

    /// Returns the findings about quorums. `named` must be the result of
    /// [`QuorumAvailability::named`].
    pub(crate) fn findings(&self, named: &WithoutQuorum) -> Vec<Finding> {
        let mut findings = Vec::new();
        let WithoutQuorum { all, writes, strong } = named;
        if self.unreadable.count() > 0 {
            let summary = format!(
                "too few replicas are available for a quorum in {} (joining and rebuilding \
                 replicas do not count), so requests for the keys stored there return 503: {}",
                counted(self.unreadable.count() as u64, "partition"),
                describe_partitions(all)
            );
            let next = "keep all nodes running until their replicas have caught up; 'quorate transfers' \
                 and 'quorate repair status' show the progress";
            findings.push(HealthCode::PartitionUnavailable.finding(summary, next));
        }
        if self.unwritable.count() > self.unreadable.count() {
            let summary = format!(
                "too few replicas have a writable disk to form a write quorum in {}, so writes \
                 to the keys stored there are rejected: {}",
                counted(self.unwritable.count() as u64, "partition"),
                describe_partitions(writes)
            );
            let next = "bring back or replace the disks that have failed, and free space on any that are full";
            findings.push(HealthCode::PartitionReadOnly.finding(summary, next));
        }
        if self.without_paxos_majority.count() > self.unwritable.count() {
            let summary = format!(
                "fewer than a majority of the replicas can vote in {}, so requests for the \
                 strong keys stored there return 503: {}",
                counted(self.without_paxos_majority.count() as u64, "partition"),
                describe_partitions(strong)
            );
            let next = "keep all nodes running; rebuilt and restarted nodes regain their votes \
                 automatically";
            findings.push(HealthCode::NoStrongQuorum.finding(summary, next));
        }
        if self.under_replicated > 0 {
            let partitions = counted(self.under_replicated as u64, "partition");
            let summary = match self.replicas_down_max {
                0 | 1 => format!(
                    "a replica is down in {partitions}; it will receive the writes that it missed \
                     when it returns"
                ),
                most => format!(
                    "up to {most} replicas are down in each of {partitions}; they will receive \
                     the writes that they missed when they return"
                ),
            };
            let next = "start the nodes that are down";
            findings.push(HealthCode::UnderReplicated.finding(summary, next));
        }
        findings
    }
}

/// Formats the first few partition numbers and the nodes that the partitions are waiting for.
fn describe_partitions(shortfall: &QuorumShortfall) -> String {
    let QuorumShortfall { partitions, waits_for } = shortfall;
    let first: Vec<String> =
        partitions.iter().take(PARTITIONS_LISTED_MAX).map(u32::to_string).collect();
    let more = match partitions.len().saturating_sub(PARTITIONS_LISTED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!("{}{more}, waiting for {}", first.join(", "), waits_for.join(", "))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{
        NodeAbility, QuorumAvailability, QuorumRequirements, availability, majority_factors,
    };
    use quorate_base::ring::{Capacity, Layout, Member, PartitionCount};
    use quorate_base::types::{ClusterId, NodeId, Zone};
    use quorate_cluster::tables::Level;
    use quorate_registry::settings::KvMode;
    use quorate_topology::UncountedReplicas;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    /// Evaluates a three-node cluster for the given replication factors, with the nodes in `down`
    /// unavailable.
    fn with_nodes_down(down: &[u8], factors: &[usize]) -> QuorumAvailability {
        let requirements =
            QuorumRequirements { majorities: factors.iter().copied().collect(), ..<_>::default() };
        evaluate_cluster(down, &requirements, &UncountedReplicas::new())
    }

    fn evaluate_cluster(
        down: &[u8],
        requirements: &QuorumRequirements,
        uncounted: &UncountedReplicas,
    ) -> QuorumAvailability {
        let member = |number| Member {
            node: node(number),
            zone: Zone::new("a"),
            capacity: Capacity(1),
            tags: Vec::new(),
        };
        let partitions = PartitionCount::new(16).unwrap();
        let members = (1..=3).map(member).collect();
        let layout = Layout::first(ClusterId::from_bytes([9; 16]), partitions, members).unwrap();
        let is_down = |id: NodeId| down.iter().any(|number| node(*number) == id);
        availability(
            &layout,
            requirements,
            &|id| if is_down(id) { NodeAbility::Down } else { NodeAbility::Up },
            uncounted,
        )
    }

    #[test]
    fn joining_replica_does_not_count_toward_a_quorum() {
        let requirements = QuorumRequirements { majorities: BTreeSet::from([3]), ..<_>::default() };
        let joining =
            UncountedReplicas::from([(node(2), [4, 9].map(quorate_base::ring::Partition).into())]);

        assert_eq!(evaluate_cluster(&[], &requirements, &joining).unreadable.count(), 0);
        let named = evaluate_cluster(&[1], &requirements, &joining)
            .named(&|id| id.as_bytes()[0].to_string());
        assert_eq!(named.all.partitions, [4, 9]);
        assert_eq!(named.all.waits_for, ["1", "2"]);
    }

    #[test]
    fn each_level_is_evaluated_against_its_own_quorums() {
        let shortfall = |n: usize, level| {
            let requirements = QuorumRequirements {
                majorities: BTreeSet::from([3]),
                levels: BTreeSet::from([(n, level)]),
                ..<_>::default()
            };
            let availability = evaluate_cluster(&[1], &requirements, &UncountedReplicas::new());
            (availability.unreadable.count(), availability.unwritable.count())
        };

        assert_eq!(shortfall(3, Level::All), (16, 16));
        assert_eq!(shortfall(3, Level::Numbers { r: 1, w: 3 }), (0, 16));
        assert_eq!(shortfall(2, Level::Quorum), (0, 0), "a fallback node completes the quorum");
        assert!((1..16).contains(&shortfall(1, Level::Eventual).0), "a read needs one replica");
    }

    #[test]
    fn one_failure_breaks_the_quorum_of_two_replicas_but_not_of_three() {
        let (three, two) = (with_nodes_down(&[1], &[3]), with_nodes_down(&[1], &[2, 3]));

        assert_eq!((three.unreadable.count(), three.without_paxos_majority.count()), (0, 0));
        // Only the partitions in which node 1 is one of the first two replicas are affected.
        assert!((1..16).contains(&two.unreadable.count()), "{}", two.unreadable.count());
        assert_eq!(two.without_paxos_majority.count(), two.unreadable.count());
        assert_eq!((three.under_replicated, two.under_replicated), (16, 16));
    }

    #[test]
    fn every_replication_factor_without_fallbacks_needs_a_majority() {
        let bucket = |n, level| (n, level, KvMode::Siblings);
        let majority_factors = |buckets: &[(u8, Level, KvMode)]| -> Vec<usize> {
            majority_factors(buckets.iter().copied()).into_iter().collect()
        };

        assert_eq!(majority_factors(&[]), [3]);
        assert_eq!(majority_factors(&[bucket(2, Level::Quorum), bucket(5, Level::Eventual)]), [3]);
        assert_eq!(majority_factors(&[bucket(2, Level::Strong), bucket(3, Level::Quorum)]), [2, 3]);
        assert_eq!(majority_factors(&[bucket(5, Level::Strict), bucket(1, Level::All)]), [1, 5]);
        assert_eq!(majority_factors(&[(2, Level::Quorum, KvMode::Strong)]), [2]);
    }

    #[test]
    fn finding_states_how_many_replicas_are_down() {
        let summary = |down: &[u8]| {
            let availability = with_nodes_down(down, &[3]);
            let named = availability.named(&|id| id.short());
            availability.findings(&named).pop().unwrap().summary
        };

        assert!(summary(&[1]).starts_with("a replica is down in 16 partitions"));
        assert!(summary(&[1, 3]).starts_with("up to 2 replicas are down in each of 16 partitions"));
    }

    #[test]
    fn finding_lists_partitions_and_missing_nodes() {
        let availability = with_nodes_down(&[1, 3], &[3]);

        let named = availability.named(&|id| format!("n{}", id.as_bytes()[0]));
        let findings = availability.findings(&named);

        assert_eq!(named.all.partitions, (0..16).collect::<Vec<u32>>());
        assert_eq!(named.all.waits_for, ["n1", "n3"]);
        assert_eq!(findings[0].code, "PARTITION_UNAVAILABLE");
        let summary = &findings[0].summary;
        assert!(
            summary.ends_with(": 0, 1, 2, 3, 4, 5, 6, 7 and 8 more, waiting for n1, n3"),
            "{summary}"
        );
    }

    #[test]
    fn bodies_need_ring_quorums_once_writes_cannot_avoid_the_failures() {
        let unwritable = |down: &[u8], n: usize, level| {
            let requirements =
                QuorumRequirements { bodies: BTreeSet::from([(n, level)]), ..<_>::default() };
            evaluate_cluster(down, &requirements, &UncountedReplicas::new()).unwritable.count()
        };

        assert_eq!(unwritable(&[1, 2], 3, Level::Strong), 16);
        assert_eq!(unwritable(&[1, 2], 3, Level::Eventual), 0);
        assert_eq!(unwritable(&[1], 1, Level::Strong), 8, "node 1 has half of the ring");
        assert_eq!(unwritable(&[2], 1, Level::Strong), 0, "most of the ring remains");
    }
}
