//! Tests that a node detects a rollback of its data directory, regardless of how often a supervisor
//! restarts the node.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::types::NodeId;
use quorate_node::Node;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};

/// An initialized three-node cluster.
struct TestCluster {
    cluster: Arc<Cluster>,
}

fn id(number: u8) -> NodeId {
    World::node_id(number)
}

impl TestCluster {
    async fn new(seed: u64) -> Self {
        let world = World::new(Seed(seed), WorldOptions::default());
        let cluster = Cluster::new(&world, ClusterOptions::default(), Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        cluster.init().await.unwrap();
        Self { cluster }
    }

    async fn sleep(&self, seconds: u64) {
        self.cluster.world().time().sleep(Duration::from_secs(seconds)).await;
    }

    async fn start(&self, number: u8) -> Arc<Node> {
        self.cluster.start(id(number));
        let started = self.cluster.these_up(&[id(number)], Duration::from_secs(30)).await;
        started.unwrap().remove(0)
    }

    /// Waits for `seconds`, crashes all nodes, and rolls one node's rows back to their state before
    /// the wait.
    async fn crash_all_and_roll_back(&self, number: u8, seconds: u64) {
        let old = self.cluster.rows(id(number));
        self.sleep(seconds).await;
        (1..=3).for_each(|node| self.cluster.crash(id(node)));
        self.cluster.put_back(id(number), old);
    }

    /// Waits until a node learns from its peers that its data directory is outdated.
    async fn wait_for_rollback_detection(&self, node: &Node) {
        for _ in 0..60 {
            if node.membership.verdict().borrow().is_some() {
                return;
            }
            self.sleep(1).await;
        }
        panic!("the rolled-back data directory was not detected");
    }

    fn shut_down(self) {
        let world = Arc::clone(self.cluster.world());
        world.shut_down();
        assert_eq!(world.panics(), Vec::<String>::new());
        self.cluster.clear();
    }
}

#[test]
fn rollback_is_detected_after_ten_restarts_without_peers() {
    simulate(async {
        let harness = TestCluster::new(1).await;
        harness.sleep(30).await;
        harness.crash_all_and_roll_back(3, 45).await;
        for _ in 0..10 {
            let alone = harness.start(3).await;
            harness.sleep(4).await;
            assert_eq!(
                *alone.membership.verdict().borrow(),
                None,
                "no peer is running that could detect the rollback"
            );
        }

        let old = harness.cluster.node(id(3)).unwrap();
        harness.start(1).await;
        harness.start(2).await;

        harness.wait_for_rollback_detection(&old).await;
        drop(old);
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn node_does_not_restart_after_a_detected_rollback() {
    simulate(async {
        let harness = TestCluster::new(2).await;
        harness.sleep(30).await;
        harness.crash_all_and_roll_back(3, 45).await;
        harness.start(1).await;
        harness.start(2).await;
        let old = harness.start(3).await;
        harness.wait_for_rollback_detection(&old).await;
        drop(old);

        for start in 1..=2 {
            harness.cluster.start(id(3));
            harness.sleep(5).await;

            assert!(harness.cluster.node(id(3)).is_none(), "start {start}");
            let failures = harness.cluster.failures();
            assert_eq!(failures.len(), start, "{failures:?}");
            assert!(
                failures.iter().all(|failure| failure.contains("with --rebuild")),
                "{failures:?}"
            );
        }
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn full_cluster_restart_confirms_all_data_directories() {
    simulate(async {
        let harness = TestCluster::new(3).await;
        harness.sleep(30).await;
        for _ in 0..2 {
            (1..=3).for_each(|node| harness.cluster.crash(id(node)));
            (1..=3).for_each(|node| harness.cluster.start(id(node)));
            harness.sleep(10).await;
        }

        for node in harness.cluster.all_up(Duration::from_secs(5)).await.unwrap() {
            assert!(*node.membership.confirmed().borrow());
            assert_eq!(*node.membership.verdict().borrow(), None);
        }
        assert_eq!(harness.cluster.failures(), Vec::<String>::new());
        harness.shut_down();
    })
    .unwrap();
}
