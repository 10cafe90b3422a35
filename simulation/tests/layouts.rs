//! Tests that layouts travel as deltas, and that layouts larger than a frame can be decided and
//! distributed.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::codec::{
    apply_delta, decode_message, encode_delta, encode_format, encode_message, murmur128,
};
use quorate_base::env::metrics;
use quorate_base::reconfiguration::{MoveProgress, StepInput, advance};
use quorate_base::ring::{
    Capacity, CommittedPlan, Epoch, LIST_LENGTH_MAX, Layout, LayoutAssignment, Member,
    PartitionCount, Reassignment,
};
use quorate_base::types::{ByteCount, ClusterId, NodeId, Zone};
use quorate_cluster::membership::LAYOUT_BYTES_MAX;
use quorate_cluster::tables::{ChangeOutcome, NewRow, RowKey, RowToChange, TableId, Version};
use quorate_node::Node;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_store::Family;
use quorate_topology::{DangerPolicy, LayoutRow, StageRequest, StagedChange, TopologyError};
use serde::Serialize;

/// A lock that lets only one cluster run at a time, because metrics are global to the process.
static METRICS: Mutex<()> = Mutex::new(());

const TIMEOUT: Duration = Duration::from_secs(30);

struct TestCluster {
    cluster: Arc<Cluster>,
}

impl TestCluster {
    /// Runs `test` on a cluster that the first `members` of its machines have initialized.
    fn run(machines: u8, members: u8, test: impl AsyncFnOnce(&Self)) {
        let _metrics = METRICS.lock();
        let run = async {
            let world = World::new(Seed(1), WorldOptions::default());
            let options = ClusterOptions { nodes: machines, ..ClusterOptions::default() };
            let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
            let initial: Vec<NodeId> = (1..=members).map(World::node_id).collect();
            initial.iter().for_each(|node| cluster.start(*node));
            let nodes = cluster.these_up(&initial, TIMEOUT).await.unwrap();
            let partitions = PartitionCount::new(2).unwrap();
            nodes[0].membership.init(nodes.len(), partitions, TIMEOUT).await.unwrap();
            let harness = Self { cluster };
            harness.sleep(5).await;
            test(&harness).await;
            world.shut_down();
            assert_eq!(world.panics(), Vec::<String>::new());
            assert_eq!(harness.cluster.failures(), Vec::<String>::new());
            harness.cluster.clear();
        };
        simulate(run).unwrap();
    }

    async fn sleep(&self, seconds: u64) {
        self.cluster.world().time().sleep(Duration::from_secs(seconds)).await;
    }

    fn node(&self, number: u8) -> Arc<Node> {
        self.cluster.node(World::node_id(number)).unwrap()
    }

    fn layout(&self, number: u8) -> Arc<Layout> {
        self.node(number).topology.layout().unwrap()
    }

    async fn start(&self, number: u8) {
        let node = World::node_id(number);
        self.cluster.start(node);
        self.cluster.these_up(&[node], TIMEOUT).await.unwrap();
        self.sleep(5).await;
    }

    async fn stage(&self, change: StagedChange) -> Result<(), TopologyError> {
        self.node(1).topology.stage(&StageRequest { wishes: vec![change] }).await.map(drop)
    }

    /// Decides one new layout version.
    async fn stage_capacity(&self, gibibytes: u64) -> Result<(), TopologyError> {
        let (node, capacity) = (World::node_id(1).to_string(), Some(ByteCount(gibibytes << 30)));
        self.stage(StagedChange::Set { node, capacity, zone: None }).await
    }

    /// Decides and distributes layout 2, which a history entry pads by `padding` bytes. A cluster
    /// with enough partitions for that size would take too long to simulate.
    async fn decide_padded_layout(&self, padding: usize) {
        let (node, first) = (self.node(1), self.layout(1));
        let mut draft = first.successor();
        let what = vec!["x".repeat(padding)];
        draft.rebalance.history.push(CommittedPlan { version: first.version(), at: 0, what });
        let layout = first.succeeded(draft).unwrap();
        let record = layout_row(2, encode_format(&layout).unwrap());
        let row = RowKey { table: TableId::Layouts, routing: Bytes::new(), sort: "layout".into() };
        let target = RowToChange {
            row: &row,
            n: 0,
            era: 1,
            begun: node.coordinator.context().now(),
            tombstone: layout_row(0, Vec::new()),
            keeps_base: false,
        };
        let update = move |_: Option<&LayoutRow>, _: &Bytes| {
            Ok::<_, ()>(NewRow { record: record.clone(), inline: Bytes::new() })
        };
        let outcome = node.coordinator.change_row(target, update).await.unwrap();
        assert!(matches!(outcome, ChangeOutcome::Written { .. }));
        node.membership.follow(Arc::new(layout)).await.unwrap();
    }
}

/// Builds a [`LayoutRow`], whose constructor is private, from its stored fields.
fn layout_row(number: u64, layout: Vec<u8>) -> LayoutRow {
    #[derive(Serialize)]
    struct Fields {
        v: Version,
        n: u64,
        l: Bytes,
    }
    let fields = Fields { v: Version::unminted(), n: number, l: layout.into() };
    decode_message(&encode_message(&fields).unwrap()).unwrap()
}

/// Returns the bytes that all nodes have transferred, as deltas and as whole layouts.
fn transferred(direction: &str) -> (u64, u64) {
    let text = metrics::exposition();
    let bytes = |kind: &str| {
        let labels = format!("direction=\"{direction}\",kind=\"{kind}\"");
        let series = format!("quorate_layout_transfer_bytes_total{{{labels}}} ");
        let value = text.lines().find_map(|line| line.strip_prefix(&series));
        value.map_or(0, |value| value.parse().unwrap())
    };
    (bytes("delta"), bytes("whole"))
}

/// Runs `work`, and returns whether deltas and whole layouts were transferred in the meantime.
async fn kinds_during(direction: &str, work: impl Future<Output = ()>) -> (bool, bool) {
    let before = transferred(direction);
    work.await;
    let after = transferred(direction);
    (after.0 > before.0, after.1 > before.1)
}

#[test]
fn whole_layout_is_sent_only_to_a_member_that_is_several_versions_behind() {
    TestCluster::run(3, 3, async |harness| {
        let stage = async { harness.stage_capacity(1).await.unwrap() };
        assert_eq!(kinds_during("push", stage).await, (true, false));
        assert_eq!(harness.layout(3), harness.layout(1));

        for (missed, expected) in [(2..3, (true, false)), (3..5, (false, true))] {
            harness.cluster.crash(World::node_id(3));
            harness.sleep(20).await;
            for gibibytes in missed {
                harness.stage_capacity(gibibytes).await.unwrap();
            }

            assert_eq!(kinds_during("fetch", harness.start(3)).await, expected);
            assert_eq!(harness.layout(3), harness.layout(1));
        }
    });
}

#[test]
fn member_that_lacks_the_base_of_a_push_receives_the_whole_layout() {
    TestCluster::run(3, 3, async |harness| {
        // Installing a layout directly does not announce it, so the other members stay behind.
        let (node, first) = (harness.node(1), harness.layout(1));
        let second = Arc::new(first.succeeded(first.successor()).unwrap());
        let third = Arc::new(second.succeeded(second.successor()).unwrap());
        node.membership.holder().install(second).unwrap();

        let push = async { node.membership.follow(Arc::clone(&third)).await.unwrap() };

        assert_eq!(kinds_during("push", push).await, (true, true));
        assert_eq!(harness.layout(2), third);
    });
}

#[test]
fn only_voters_store_the_layout_row() {
    TestCluster::run(8, 8, async |harness| {
        harness.stage_capacity(1).await.unwrap();
        // Every member compares its registry with all other members in this time.
        harness.sleep(20).await;

        let voters = harness.layout(1).voters().nodes;
        assert_eq!(voters.len(), 7);
        for node in (1..=8).map(World::node_id) {
            let has_row = harness.cluster.rows(node).keys().any(|key| key.0 == Family::Layouts);
            assert_eq!(has_row, voters.contains(&node), "{node}");
        }
    });
}

#[test]
fn node_becomes_a_voter_when_the_layout_exceeds_the_frame_size() {
    TestCluster::run(3, 2, async |harness| {
        harness.decide_padded_layout(4_200_000).await;
        harness.start(3).await;

        harness.stage(StagedChange::Add { node: World::node_id(3).to_string() }).await.unwrap();
        harness.node(1).topology.commit(DangerPolicy::Accepted).await.unwrap();
        for _ in 0..120 {
            if harness.layout(1).rebalance().goal.is_some() {
                harness.sleep(1).await;
            }
        }

        let layout = harness.layout(3);
        assert!(layout.rebalance().goal.is_none());
        assert_eq!(layout.voters().nodes.len(), 3);
        assert!(encode_format(&*layout).unwrap().len() > 4 << 20);
    });
}

#[test]
fn layout_can_reach_the_size_limit_but_not_exceed_it() {
    TestCluster::run(2, 2, async |harness| {
        let unpadded = encode_format(&*harness.layout(1)).unwrap().len();
        harness.decide_padded_layout(LAYOUT_BYTES_MAX - unpadded - 400).await;

        harness.stage_capacity(1).await.unwrap();
        let (node, zone) = (World::node_id(2).to_string(), Some(Zone::new("z".repeat(255))));
        let error = harness.stage(StagedChange::Set { node, capacity: None, zone }).await;

        assert_eq!(harness.layout(2).version().0, 3);
        let error = error.unwrap_err().to_string();
        assert!(error.contains(&format!("the limit is {LAYOUT_BYTES_MAX}")), "{error}");
    });
}

/// Returns members in four zones, with IDs that look random.
fn members(count: u32) -> Vec<Member> {
    let member = |number: u32| Member {
        node: NodeId::from_bytes(murmur128(&number.to_le_bytes()).to_le_bytes()),
        zone: Zone::new(format!("zone {}", number % 4)),
        capacity: Capacity(100),
        tags: Vec::new(),
    };
    (0..count).map(member).collect()
}

fn first_layout(partitions: u32, members: Vec<Member>) -> Layout {
    let partitions = PartitionCount::new(partitions).unwrap();
    Layout::first(ClusterId::from_bytes([7; 16]), partitions, members).unwrap()
}

/// Runs the planner through the addition of one node to 40. Every node reports all of its work as
/// done, so each step is as large as the planner allows.
#[test]
fn deltas_of_a_rebalance_are_a_small_fraction_of_its_layouts() {
    let first = first_layout(4_096, members(40));
    let mut draft = first.successor();
    draft.members = members(41);
    draft.rebalance.goal = Some(Box::new(first.next(members(41)).unwrap()));
    let mut layout = first.succeeded(draft).unwrap();
    let all: BTreeSet<_> = layout.partitions().iter().collect();
    let done = MoveProgress {
        learned: all.clone(),
        counting: all.clone(),
        settled: all.clone(),
        emptied: all,
        decides: true,
        is_idle: true,
    };
    let told: BTreeMap<_, _> = members(41).iter().map(|it| (it.node, done.clone())).collect();
    let (copies, mut whole_bytes, mut delta_bytes) = (BTreeSet::from([3]), 0, 0);

    for nonce in 1.. {
        let input = StepInput { told: &told, copies: &copies, nonce: u32::MAX - nonce };
        let Some(draft) = advance(&layout, &input) else { break };
        let next = layout.succeeded(draft).unwrap();
        let [base, target] = [&layout, &next].map(|layout| encode_format(layout).unwrap());
        let delta = encode_delta(&base, &target);
        println!("step {nonce}: {} of {} bytes", delta.len(), target.len());
        assert!(apply_delta(&base, &delta, LAYOUT_BYTES_MAX).unwrap() == target);
        assert!(delta.len() * 4 < target.len(), "step {nonce}");
        (whole_bytes, delta_bytes) = (whole_bytes + target.len(), delta_bytes + delta.len());
        layout = next;
    }

    assert!(layout.rebalance().goal.is_none() && layout.rebalance().reassignments.len() > 200);
    assert!(delta_bytes * 10 < whole_bytes, "{delta_bytes} of {whole_bytes} bytes");
}

/// Measures 1,024 partitions and scales the result, which slightly overestimates the size.
#[test]
fn largest_rebalance_leaves_room_for_all_ranges() {
    const REPLICATION_FACTOR: usize = 8;
    const RANGE_BYTES: usize = 2 * 32_768 * 350;
    let first = first_layout(1_024, members(LIST_LENGTH_MAX as u32));
    let since = Epoch(u64::MAX);
    let mut draft = first.successor();
    for partition in first.partitions().iter() {
        let list = first.preference_list(partition);
        let assignment = |node: &NodeId| LayoutAssignment { node: *node, since };
        let assignments: Vec<_> = list.owners(REPLICATION_FACTOR).iter().map(assignment).collect();
        let (before, leaving) = (assignments.clone(), BTreeSet::from([assignments[0].node]));
        let reassignment = Reassignment { epoch: since, assignments, before, leaving };
        draft.rebalance.reassignments.insert(partition, reassignment);
    }
    draft.rebalance.goal = Some(Box::new(first.clone()));

    let ring_bytes = encode_format(&first.succeeded(draft).unwrap()).unwrap().len() * 64;

    println!("{ring_bytes} bytes for the ring");
    assert!(ring_bytes + RANGE_BYTES <= LAYOUT_BYTES_MAX, "{ring_bytes}");
}
