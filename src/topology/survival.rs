//! The one assessment of protection: how many more disks, servers or zones each kind of stored data
//! survives now. The status, `bucket info`, `ok-to-stop`, the loss check of plans, the metrics and the
//! console all use it.
//!
//! Every figure is the worst case over all partitions and over all choices of failing nodes. A node
//! that is down, and a replica that does not count toward quorums, has already failed. Whatever is not
//! known lowers a figure, and never raises it (I14).

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_base::consensus::majority;
use quorate_base::reconfiguration::{Reencoder, StoredBodies};
use quorate_base::ring::{FailuresSurvived, Layout, Partition};
use quorate_base::types::{Code, NodeId, SortedMap};
use quorate_blob::{fragment_write_quorum, protective_copies};
use quorate_cluster::membership::{Liveness, PeerState, facts};
use quorate_cluster::tables::{Level, METADATA_PARTITION, ReplicaSet};
use quorate_registry::settings::KvMode;
use quorate_registry::{BucketRecord, shards};

use super::service::Topology;
use super::uncounted::UncountedReplicas;

/// The name of the part that a bucket lists only if it is limited by it.
pub const VOTERS_PART: &str = "metadata voters";
const OLDER_PART: &str = "older replicated";

/// The further failures that some data survives, or `None` if it may have had too many.
pub type Margin = Option<FailuresSurvived>;

/// The further failures that leave some data in each of four states.
#[derive(Clone, Copy)]
pub struct Margins {
    /// Metadata stays readable and writable, and bodies stay readable.
    pub available: Margin,
    /// Data that has reached all its nodes is not lost.
    pub durable: Margin,
    /// No acknowledged write is lost.
    pub recent_writes: Margin,
    /// Every acknowledged write stays readable.
    pub readable: Margin,
}

/// One way in which a bucket stores data.
#[derive(Clone)]
pub struct Part {
    /// The name, such as `metadata` or `8+4 bodies`.
    pub name: String,
    /// The erasure code of coded bodies.
    pub code: Option<Code>,
    /// The failures that it survives.
    pub survives: Margins,
}

/// The settings on which the protection of bodies depends.
type BodyKind = (u8, Level, Vec<Code>);

/// A layout with the failures that have already happened.
pub struct ClusterView<'a> {
    layout: &'a Layout,
    reencoder: Option<&'a dyn Reencoder>,
    /// The nodes that have failed.
    pub down: BTreeSet<NodeId>,
    uncounted: UncountedReplicas,
    /// The other nodes that know of extents which they lack.
    fetching: BTreeSet<NodeId>,
    /// Those of them whose lack no move explains.
    damaged: BTreeSet<NodeId>,
    /// The rebuilt nodes that hold their data, but do not take part in consensus yet.
    voteless: BTreeSet<NodeId>,
    /// The other disks of servers that may not have made up for an earlier failure.
    pub unverified: BTreeSet<NodeId>,
    /// Most buckets have the same settings, so the ring is visited only a few times.
    bodies: RefCell<SortedMap<BodyKind, Vec<Part>>>,
    records: RefCell<std::collections::BTreeMap<(Partition, u8, Level), Margins>>,
}

/// Returns the failures that both margins survive.
#[must_use]
pub fn smaller(one: Margin, other: Margin) -> Margin {
    Some(one?.weaker(other?))
}

impl Margins {
    /// Returns the margins of data that any one copy can serve.
    #[must_use]
    pub fn of_copies(durable: Margin, recent_writes: Margin) -> Self {
        let recent_writes = smaller(durable, recent_writes);
        Self { available: durable, durable, recent_writes, readable: recent_writes }
    }

    /// Returns the failures that both `self` and `other` survive.
    #[must_use]
    pub fn weaker(self, other: Self) -> Self {
        Self {
            available: smaller(self.available, other.available),
            durable: smaller(self.durable, other.durable),
            recent_writes: smaller(self.recent_writes, other.recent_writes),
            readable: smaller(self.readable, other.readable),
        }
    }
}

impl Topology {
    /// Returns `layout` without the nodes in `down`, as if all others had their data.
    #[must_use]
    pub fn view_without<'a>(
        &'a self,
        layout: &'a Layout,
        down: BTreeSet<NodeId>,
        uncounted: UncountedReplicas,
    ) -> ClusterView<'a> {
        let reencoder = self.reencoder.get().map(|it| &**it);
        ClusterView { down, uncounted, ..ClusterView::intact(layout, reencoder) }
    }

    /// Adds the extents that the other nodes lack, or may lack.
    pub(super) fn with_gaps<'a>(&self, mut view: ClusterView<'a>) -> ClusterView<'a> {
        for peer in self.membership.gossip().peers() {
            let liveness = if self.is_up(peer.node) { Liveness::Up } else { Liveness::Down };
            view.note_gaps(&PeerState { liveness, ..peer });
        }
        view
    }

    /// Returns the cluster as it is now. Joining and rebuilding replicas are those of the last survey.
    #[must_use]
    pub fn view<'a>(&'a self, layout: &'a Layout) -> ClusterView<'a> {
        let mut full = self.membership.gossip().peers();
        full.retain(|peer| peer.facts.get(facts::DISK).is_some_and(|it| it == "full"));
        // A server keeps the nodes of failed disks running once half of them have failed.
        let has_failed = |node: &NodeId| {
            !self.is_up(*node)
                || (layout.has_servers()
                    && self.coordinator.has_failed(*node)
                    && !full.iter().any(|peer| peer.node == *node))
        };
        let down = layout.members().iter().map(|member| member.node).filter(has_failed).collect();
        self.with_gaps(self.view_without(layout, down, self.uncounted(layout)))
    }
}

impl<'a> ClusterView<'a> {
    fn intact(layout: &'a Layout, reencoder: Option<&'a dyn Reencoder>) -> Self {
        let (down, uncounted, fetching, damaged, voteless, unverified, bodies, records) =
            <_>::default();
        Self {
            layout,
            reencoder,
            down,
            uncounted,
            fetching,
            damaged,
            voteless,
            unverified,
            bodies,
            records,
        }
    }

    fn note_gaps(&mut self, PeerState { node, liveness, facts, .. }: &PeerState) {
        let (layout, node) = (self.layout, *node);
        // A returned member stores fragments in its reserved slots even while it is out.
        let stores = || {
            layout.member(node).is_some_and(|it| it.capacity.owns())
                || layout.has_reserved_slot(node)
        };
        if self.down.contains(&node) || !stores() {
            return;
        }
        let value = |fact: &str| facts.get(fact).map_or("", String::as_str);
        self.voteless.extend((value(facts::VOTES) == "no").then_some(node));
        // A rebuild shows as uncounted replicas.
        if !value(facts::REBUILDING).is_empty() {
            return;
        }
        self.fetching.extend((!value(facts::FETCHING).is_empty()).then_some(node));
        self.damaged.extend((value(facts::FETCHING) == facts::AFTER_DAMAGE).then_some(node));
        let is_verified = *liveness == Liveness::Up && !value(facts::HAS_ALL_EXTENTS).is_empty();
        self.unverified.extend((!is_verified && layout.is_of_servers()).then_some(node));
    }

    /// Returns the failures after which `needed` of `nodes` remain.
    fn tolerance(&self, partition: Partition, nodes: &[NodeId], needed: usize) -> Margin {
        let is_live = |node: &&NodeId| {
            !self.down.contains(node)
                && self.uncounted.get(node).is_none_or(|it| !it.contains(&partition))
        };
        let live = nodes.iter().filter(is_live).filter_map(|node| self.layout.member(*node));
        FailuresSurvived::of(&live.collect::<Vec<_>>(), needed)
    }

    fn voting(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        nodes.iter().copied().filter(|it| !self.voteless.contains(it)).collect()
    }

    /// Returns the first `count` replicas of the previous epoch, until a join has ended.
    fn previous(&self, partition: Partition, count: usize) -> Vec<NodeId> {
        let before = self.layout.reassignment(partition).into_iter().flat_map(|it| &it.before);
        before.take(count).map(|it| it.node).collect()
    }

    /// Returns the failures after which `needed` pieces of every extent remain, if each extent was
    /// written to all but `unwritten` of `nodes`. A piece that is moving is on its new or its former node.
    fn pieces(
        &self,
        partition: Partition,
        nodes: &[NodeId],
        (needed, unwritten): (usize, usize),
    ) -> Margin {
        let leaving = self.layout.reassignment(partition).into_iter().flat_map(|it| &it.leaving);
        let mut former: BTreeSet<NodeId> = leaving.copied().collect();
        let previous = self.previous(partition, nodes.len());
        former.extend(&previous);
        former.retain(|node| !nodes.contains(node));
        let (lost, former): (Vec<_>, Vec<_>) = former.iter().partition(|it| self.down.contains(it));
        let mut lacking = nodes.iter().filter(|it| self.fetching.contains(it)).count();
        let damaged = nodes.iter().filter(|it| self.damaged.contains(it)).count();
        // During a plan, most nodes fetch what other nodes still have. One may also have missed a write.
        let rebalance = self.layout.rebalance();
        if rebalance.goal.is_some() || !rebalance.healing.out.is_empty() {
            lacking = lacking.min(lost.len() + damaged + 1);
        }
        let added = if previous.len() >= needed { nodes.len() - previous.len() } else { 0 };
        let needed = needed + former.len() + lacking.max(damaged + unwritten).max(added);
        self.tolerance(partition, &[nodes, &former[..]].concat(), needed)
    }

    /// Returns one if a write to `nodes` may have left out a disk that has returned since, and else zero.
    /// A damaged disk already counts as lacking its piece.
    fn left_out(&self, nodes: &[NodeId]) -> usize {
        nodes.iter().any(|it| self.unverified.contains(it) && !self.damaged.contains(it)).into()
    }

    /// Evaluates data that `level` writes to `n` replicas, and that any one of them can serve.
    fn replicas(&self, partition: Partition, n: usize, level: Level) -> Margins {
        if n == 1 && self.layout.absences().sole_holders_of(partition).next().is_some() {
            return Margins::of_copies(None, None);
        }
        let set = ReplicaSet::of(self.layout, partition);
        let replicas = set.owners(n);
        let writers = if level.is_sloppy() { set.all() } else { replicas };
        let unwritten = writers.len().saturating_sub(level.writes(replicas.len()));
        let durable = self.tolerance(partition, replicas, 1);
        Margins::of_copies(durable, self.tolerance(partition, writers, unwritten + 1))
    }

    /// Evaluates new replicated bodies, for which servers promise `disks`.
    fn bodies(&self, partition: Partition, (n, level): (usize, Level), disks: usize) -> Margins {
        let set = ReplicaSet::of(self.layout, partition);
        let replicas = set.owners(n.max(disks + 1));
        let durable = self.pieces(partition, replicas, (1, 0));
        if disks == 0 || level.writes(n) == 1 {
            let plain = self.replicas(partition, n.max(disks + 1), level);
            return plain.weaker(Margins::of_copies(durable, durable));
        }
        let copies = protective_copies(disks, set.all().len()).max(level.writes(replicas.len()));
        let recent = self.pieces(partition, replicas, (1, replicas.len().saturating_sub(copies)));
        // Copies on fallback nodes span only two domains, or one at a sloppy level.
        let domains = match level {
            Level::All => usize::MAX,
            _ => usize::from(!level.is_sloppy()),
        };
        let spread = FailuresSurvived { disks: usize::MAX, servers: domains, zones: domains };
        Margins::of_copies(durable, smaller(recent, Some(spread)))
    }

    /// Evaluates the bodies that have only `n` replicas, although servers promise more.
    fn older_bodies(&self, partition: Partition, n: usize) -> Margins {
        let set = ReplicaSet::of(self.layout, partition);
        let pieces = |unwritten| self.pieces(partition, set.owners(n), (1, unwritten));
        Margins::of_copies(pieces(0), pieces(self.left_out(set.owners(n))))
    }

    /// Evaluates records, which also need their read and write quorums.
    fn records(&self, partition: Partition, n: usize, level: Level) -> Margins {
        let set = ReplicaSet::of(self.layout, partition);
        let count = set.owners(n).len();
        let level = level.widened(n, count);
        let serving = &match level {
            Level::Strong => self.voting(set.owners(n)),
            _ if level.is_sloppy() => set.all().to_vec(),
            _ => set.owners(n).to_vec(),
        };
        let quorum =
            self.tolerance(partition, serving, level.reads(count).max(level.writes(count)));
        let mut reads = self.tolerance(partition, serving, level.reads_in(self.layout, count));
        // A join needs a majority of the previous replicas.
        let previous = self.previous(partition, if partition.is_range() { usize::MAX } else { n });
        if previous.len() > 1 && !level.is_sloppy() {
            reads = smaller(reads, self.tolerance(partition, &previous, majority(previous.len())));
        }
        let stored = self.replicas(partition, n, level);
        let (available, readable) =
            (smaller(stored.available, quorum), smaller(stored.readable, reads));
        Margins { available, readable, ..stored }
    }

    /// Evaluates the bodies in `code`. Returns `None` if the partition has too few nodes for it.
    fn fragments(
        &self,
        (partition, code): (Partition, Code),
        (n, level): (usize, Level),
        disks: usize,
    ) -> Option<Margins> {
        let set = ReplicaSet::of(self.layout, partition);
        let nodes = set.all().get(..code.fragments())?;
        let spare = nodes.len() - fragment_write_quorum(code, level);
        let unwritten = if level.writes(n) == 1 {
            spare
        } else if self.layout.zone_load(partition, code) == code.parity() {
            // A write waits for all fragments if the loss of a zone would leave none to spare.
            0
        } else if code.parity() <= disks {
            spare.min(self.left_out(nodes))
        } else {
            spare
        };
        let pieces = |unwritten| self.pieces(partition, nodes, (code.data(), unwritten));
        Some(Margins::of_copies(pieces(0), pieces(unwritten)))
    }

    /// Evaluates the object records and the key-value entries of a bucket.
    fn metadata(&self, bucket: &BucketRecord) -> Option<Margins> {
        let (n, level, mut known) = (bucket.n, bucket.level, self.records.borrow_mut());
        let kv_level = if bucket.settings.kv == KvMode::Strong { Level::Strong } else { level };
        let mut evaluate = |partition, level| {
            let records = || self.records(partition, n.into(), level);
            *known.entry((partition, n, level)).or_insert_with(records)
        };
        let index = shards(bucket).into_iter().flat_map(|it| self.layout.partitions_of_shard(&it));
        index
            .flat_map(|it| [level, kv_level].map(|level| evaluate(it, level)))
            .reduce(Margins::weaker)
    }

    /// Returns the forms in which a bucket may store bodies.
    pub(super) fn stored_bodies(&self, bucket: &BucketRecord) -> StoredBodies {
        let codes: Vec<Code> = bucket.settings.codes.iter().copied().collect();
        match self.reencoder {
            Some(reencoder) => reencoder.stored_bodies(bucket.n, &codes),
            None => StoredBodies { codes, ..StoredBodies::default() },
        }
    }

    /// Evaluates each form of a bucket's bodies.
    pub(super) fn body_parts(&self, bucket: &BucketRecord) -> Vec<Part> {
        let evaluate = || {
            let StoredBodies { disks_survived, codes, older_replicas } = self.stored_bodies(bucket);
            let writes = (usize::from(bucket.n), bucket.level);
            let part = |name: &str, code, of: &dyn Fn(Partition) -> Option<Margins>| {
                let all = self.layout.ring_partitions().filter_map(of);
                let survives = all.reduce(Margins::weaker)?;
                Some(Part { name: format!("{name} bodies"), code, survives })
            };
            let replicated =
                part("replicated", None, &|it| Some(self.bodies(it, writes, disks_survived)));
            let older = part(OLDER_PART, None, &|it| Some(self.older_bodies(it, older_replicas?)));
            let coded = codes.into_iter().filter_map(|code| {
                part(&code.to_string(), Some(code), &|it| {
                    self.fragments((it, code), writes, disks_survived)
                })
            });
            replicated.into_iter().chain(older).chain(coded).collect()
        };
        let kind = (bucket.n, bucket.level, bucket.settings.codes.iter().copied().collect());
        self.bodies.borrow_mut().entry(kind).or_insert_with(evaluate).clone()
    }

    /// Returns whether a bucket's bodies can be read, and replicated ones can be written. A write falls
    /// back to replicas if too few nodes are up for its code.
    fn serves_bodies(&self, bucket: &BucketRecord) -> bool {
        let (n, level, stored) = (usize::from(bucket.n), bucket.level, self.stored_bodies(bucket));
        let (disks, needs_quorum) = (stored.disks_survived, level.writes(n) > 1);
        self.layout.ring_partitions().all(|partition| {
            let replicated = match disks > 0 && needs_quorum && level != Level::All {
                true => self.bodies(partition, (n, level), disks).recent_writes,
                false => self.records(partition, n, level).available,
            };
            let older = stored.older_replicas.map(|it| self.older_bodies(partition, it).durable);
            let coded = stored.codes.iter().map(|&code| {
                match self.fragments((partition, code), (n, level), disks) {
                    Some(margins) if needs_quorum => margins.recent_writes,
                    Some(margins) => margins.available,
                    None => {
                        let set = ReplicaSet::of(self.layout, partition);
                        self.tolerance(partition, set.all(), code.data())
                    }
                }
            });
            coded.chain(older).chain([replicated]).all(|it| it.is_some())
        })
    }

    /// Removes the buckets in which some requests fail, and returns their names.
    pub fn take_unavailable(&self, buckets: &mut Vec<Arc<BucketRecord>>) -> Vec<String> {
        let mut served = SortedMap::<BodyKind, bool>::new();
        let unavailable = buckets.extract_if(.., |bucket| {
            let kind = (bucket.n, bucket.level, bucket.settings.codes.iter().copied().collect());
            self.metadata(bucket).is_none_or(|it| it.available.is_none())
                || !*served.entry(kind).or_insert_with(|| self.serves_bodies(bucket))
        });
        unavailable.map(|bucket| bucket.name.to_string()).collect()
    }

    /// Evaluates the registry, without which nodes serve requests only for `cluster.auth_stale_max`.
    #[must_use]
    pub fn voters(&self) -> Margins {
        let voters = self.layout.voters();
        let previous: Vec<NodeId> = voters.shift.before.iter().map(|it| it.node).collect();
        let of = |nodes: &[NodeId]| {
            let keeping = |needed| self.tolerance(METADATA_PARTITION, nodes, needed);
            let (all, written) = (nodes.len(), majority(nodes.len()));
            let stored = Margins::of_copies(keeping(1), keeping(all + 1 - written));
            let readable = smaller(stored.readable, keeping(self.layout.read_quorum(all)));
            let available = self.tolerance(METADATA_PARTITION, &self.voting(nodes), written);
            Margins { available, readable, ..stored }
        };
        let current = of(&voters.nodes);
        if previous.is_empty() { current } else { current.weaker(of(&previous)) }
    }

    /// Evaluates the metadata of a bucket, and each form of its bodies.
    #[must_use]
    pub fn stored_parts(&self, bucket: &BucketRecord) -> Vec<Part> {
        let name = "metadata".to_owned();
        let metadata = self.metadata(bucket).map(|survives| Part { name, code: None, survives });
        metadata.into_iter().chain(self.body_parts(bucket)).collect()
    }

    /// Returns the number of nodes that can be destroyed right after a write whose class has `code`.
    #[must_use]
    pub fn new_write_survives(&self, bucket: &BucketRecord, code: Option<Code>) -> usize {
        let mut bucket = bucket.clone();
        Arc::make_mut(&mut bucket.settings).codes.extend(code);
        let mut parts = self.stored_parts(&bucket);
        parts.retain(|it| {
            (it.code.is_none() || it.code == code) && !it.name.starts_with(OLDER_PART)
        });
        let margins = parts.iter().map(|it| it.survives.recent_writes);
        margins.reduce(smaller).flatten().map_or(0, |it| it.disks)
    }

    /// Works like [`ClusterView::stored_parts`], but adds the voters if the bucket needs more of them.
    #[must_use]
    pub fn parts(&self, bucket: &BucketRecord) -> Vec<Part> {
        let mut parts = self.stored_parts(bucket);
        // Requests still succeed for a while after the majority is lost.
        let available = Some(self.voters().available.unwrap_or_default());
        if let Some(data) = parts.iter().map(|part| part.survives).reduce(Margins::weaker)
            && smaller(data.available, available) != data.available
        {
            let survives = Margins { available, ..data };
            parts.push(Part { name: VOTERS_PART.to_owned(), code: None, survives });
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::reconfiguration::{Protection, Reencoder, StoredBodies, VoterCandidates};
    use quorate_base::ring::{Capacity, Layout, Member, PartitionCount};
    use quorate_base::types::{ClusterId, Code, NodeId, ReencodingProgress, Zone};
    use quorate_cluster::membership::{Liveness, PeerState, facts};
    use quorate_registry::BucketRecord;

    use super::{ClusterView, Margins, Topology};

    /// The bodies of a cluster that has finished its re-encoding.
    struct Settled(Protection);

    impl Reencoder for Settled {
        fn progress(&self, _: &Layout) -> ReencodingProgress {
            <_>::default()
        }

        fn notes(&self, _: &Layout, _: &Layout) -> Vec<String> {
            Vec::new()
        }

        fn standard_parity(&self) -> usize {
            self.0.code.map_or(0, Code::parity)
        }

        fn is_standard_automatic(&self) -> bool {
            true
        }

        fn stored_bodies(&self, _: u8, _: &[Code]) -> StoredBodies {
            let disks_survived = if self.0.is_uniform { self.standard_parity() } else { 0 };
            StoredBodies {
                disks_survived,
                codes: Vec::from_iter(self.0.code),
                older_replicas: None,
            }
        }
    }

    fn servers(sizes: &[u8]) -> Layout {
        let disk = |server: u8, number: u8| {
            let node = NodeId::from_bytes([server * 20 + number + 1; 16]);
            Member { node, zone: Zone::new("a"), capacity: Capacity(1), tags: Vec::new() }
                .with_server(&server.to_string())
        };
        let all = (0..).zip(sizes).flat_map(|(it, size)| (0..*size).map(move |n| disk(it, n)));
        let (cluster, partitions) = (ClusterId::from_bytes([9; 16]), PartitionCount::new(256));
        Layout::first(cluster, partitions.unwrap(), all.collect()).unwrap()
    }

    /// Returns `layout` once it has its ranges, and its voters have stopped moving.
    fn settled(layout: Layout) -> Layout {
        let layout = layout.with_server_ranges().unwrap();
        let (candidates, mut voters) = (VoterCandidates::of(&layout, 3), layout.voters());
        while let Some(next) = candidates.step(&voters.nodes, |_| true) {
            voters.nodes = next;
        }
        let mut next = layout.successor();
        next.rebalance.voters = Some(voters);
        layout.succeeded(next).unwrap()
    }

    fn bucket(n: u8) -> BucketRecord {
        let coded = crate::widening::tests::bucket(0, n, "2+1");
        BucketRecord { settings: <_>::default(), ..BucketRecord::clone(&coded) }
    }

    fn assess(view: &ClusterView<'_>) -> Margins {
        view.parts(&bucket(3)).iter().map(|it| it.survives).reduce(Margins::weaker).unwrap()
    }

    fn uniform(layout: &Layout) -> Settled {
        Settled(
            Protection::of(layout, layout.fragment_placement().automatic_code(3), 3).made_uniform(),
        )
    }

    /// Returns the disks that stored data survives while `nodes` publish this value of `FETCHING`.
    fn disks_while(layout: &Layout, bodies: &Settled, nodes: &[Member], fetching: &str) -> usize {
        let mut view = ClusterView::intact(layout, Some(bodies));
        for member in nodes {
            let peer = PeerState {
                node: member.node,
                boot: 1,
                peer_address: ([127, 0, 0, 1], 1).into(),
                liveness: Liveness::Up,
                facts: <_>::from_iter([(facts::FETCHING.to_owned(), fetching.to_owned())]),
            };
            view.note_gaps(&peer);
        }
        let coded = view.body_parts(&bucket(3)).pop().unwrap();
        coded.survives.durable.unwrap().disks
    }

    #[test]
    fn every_damaged_disk_counts_during_a_plan() {
        let layout = settled(servers(&[4, 4, 4]));
        let (bodies, mut next) = (uniform(&layout), layout.successor());
        next.rebalance.goal = Some(Box::new(layout.clone()));
        let moving = layout.succeeded(next).unwrap();
        let three = &layout.members()[..3];

        assert_eq!(disks_while(&moving, &bodies, three, "yes"), 3);
        assert_eq!(disks_while(&moving, &bodies, three, facts::AFTER_DAMAGE), 1);
    }

    #[test]
    fn damage_adds_to_a_write_that_another_disk_may_have_missed() {
        let layout = settled(servers(&[12]));
        let (bodies, [one, other]) = (uniform(&layout), [0, 1].map(|it| layout.members()[it].node));
        let disks = |unverified: &[NodeId]| {
            let mut view = ClusterView::intact(&layout, Some(&bodies));
            (view.fetching, view.damaged) = ([one].into(), [one].into());
            view.unverified.extend(unverified);
            view.body_parts(&bucket(3)).pop().unwrap().survives.readable.unwrap().disks
        };

        assert_eq!((disks(&[one]), disks(&[one, other])), (3, 2));
    }

    #[test]
    fn returned_disk_that_is_still_out_counts_only_once_it_has_its_fragments() {
        let layout = servers(&[6]);
        let (bodies, mut members) = (uniform(&layout), layout.members().to_vec());
        members[5].capacity = Capacity::GATEWAY;
        let (out, target) = (members[5].node, layout.next(members).unwrap());
        let reserved = layout.reserve_slots(&target, 6, |it| it == out).unwrap();

        let disks = |value| disks_while(&reserved, &bodies, &reserved.members()[5..], value);

        assert_eq!(["", "yes"].map(disks), [2, 1]);
    }

    #[test]
    fn new_write_survives_no_more_than_its_fragments() {
        let node = |number: u8| Member {
            node: NodeId::from_bytes([number; 16]),
            zone: Zone::new(number.to_string()),
            capacity: Capacity(1),
            tags: Vec::new(),
        };
        let (cluster, partitions) = (ClusterId::from_bytes([9; 16]), PartitionCount::new(64));
        let layout =
            Layout::first(cluster, partitions.unwrap(), (1..=6).map(node).collect()).unwrap();
        let view = ClusterView::intact(&layout, None);

        let codes = [None, "4+2".parse().ok()];

        assert_eq!(codes.map(|code| view.new_write_survives(&bucket(5), code)), [2, 1]);
    }

    /// A plan describes a layout whose ranges do not exist yet, so it cannot be assessed directly.
    #[test]
    fn plan_predicts_the_assessment_of_its_result() {
        let equal = (1..=7).flat_map(|count| [1, 2, 3, 4, 12].map(|disks| vec![disks; count]));
        let unequal =
            [vec![12, 1, 1], vec![4, 4, 2], vec![8, 4, 4], vec![12, 4], vec![6, 4, 4, 2, 1]];
        let mut wrong = Vec::new();
        for sizes in equal.chain(unequal) {
            let target = servers(&sizes);
            let code = target.fragment_placement().automatic_code(3);
            let mut predicted = Protection::of(&target, code, 3);
            if target.can_be_uniform(code.map_or(0, Code::parity)) {
                predicted = predicted.made_uniform();
            }
            let requests = Topology::requests_survive(&target, &predicted);
            let stored = predicted.data.weaker(predicted.replicated);

            let actual = assess(&ClusterView::intact(&settled(target), Some(&Settled(predicted))));

            let (promised, found) =
                ([requests, stored].map(Some), [actual.available, actual.durable]);
            wrong
                .extend((promised != found).then(|| format!("{sizes:?}: {promised:?}, {found:?}")));
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}
