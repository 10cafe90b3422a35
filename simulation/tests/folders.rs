//! Tests that a data directory that was rolled back is detected, regardless of how often a
//! supervisor restarts the node.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::sync::Arc;
use std::time::Duration;

use quorate::node::Node;
use quorate::types::NodeId;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};

/// An initialized three-node cluster.
struct Lab {
    cluster: Arc<Cluster>,
}

fn id(number: u8) -> NodeId {
    World::node_id(number)
}

impl Lab {
    async fn new(seed: u64) -> Self {
        let world = World::new(Seed(seed), WorldOptions::default());
        let cluster = Cluster::new(&world, ClusterOptions::default(), Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        cluster.init().await.unwrap();
        Self { cluster }
    }

    async fn pause(&self, seconds: u64) {
        self.cluster.world().time().sleep(Duration::from_secs(seconds)).await;
    }

    async fn start(&self, number: u8) -> Arc<Node> {
        self.cluster.start(id(number));
        let started = self.cluster.these_up(&[id(number)], Duration::from_secs(30)).await;
        started.unwrap().remove(0)
    }

    /// Waits for `seconds`, crashes all nodes, and rolls one node's rows back to their state before
    /// the wait.
    async fn end_all_and_put_back(&self, number: u8, seconds: u64) {
        let old = self.cluster.rows(id(number));
        self.pause(seconds).await;
        (1..=3).for_each(|node| self.cluster.crash(id(node)));
        self.cluster.put_back(id(number), old);
    }

    /// Waits until a node learns from its peers that its data directory is outdated.
    async fn until_accused(&self, node: &Node) {
        for _ in 0..60 {
            if node.membership.verdict().borrow().is_some() {
                return;
            }
            self.pause(1).await;
        }
        panic!("the rolled-back data directory was not detected");
    }

    fn end(self) {
        let world = Arc::clone(self.cluster.world());
        world.shut_down();
        assert_eq!(world.panics(), Vec::<String>::new());
        self.cluster.clear();
    }
}

#[test]
fn an_old_folder_is_found_out_after_ten_starts_alone() {
    simulate(async {
        let lab = Lab::new(1).await;
        lab.pause(30).await;
        lab.end_all_and_put_back(3, 45).await;
        for _ in 0..10 {
            let alone = lab.start(3).await;
            lab.pause(4).await;
            assert_eq!(
                *alone.membership.verdict().borrow(),
                None,
                "no peer is running that could detect the rollback"
            );
        }

        let old = lab.cluster.node(id(3)).unwrap();
        lab.start(1).await;
        lab.start(2).await;

        lab.until_accused(&old).await;
        drop(old);
        lab.end();
    })
    .unwrap();
}

#[test]
fn an_old_folder_that_was_found_out_is_not_started_again() {
    simulate(async {
        let lab = Lab::new(2).await;
        lab.pause(30).await;
        lab.end_all_and_put_back(3, 45).await;
        lab.start(1).await;
        lab.start(2).await;
        let old = lab.start(3).await;
        lab.until_accused(&old).await;
        drop(old);

        for start in 1..=2 {
            lab.cluster.start(id(3));
            lab.pause(5).await;

            assert!(lab.cluster.node(id(3)).is_none(), "start {start}");
            let refusals = lab.cluster.failures();
            assert_eq!(refusals.len(), start, "{refusals:?}");
            assert!(refusals.iter().all(|told| told.contains("with --rebuild")), "{refusals:?}");
        }
        lab.end();
    })
    .unwrap();
}

#[test]
fn a_whole_cluster_that_starts_at_once_confirms_its_folders() {
    simulate(async {
        let lab = Lab::new(3).await;
        lab.pause(30).await;
        for _ in 0..2 {
            (1..=3).for_each(|node| lab.cluster.crash(id(node)));
            (1..=3).for_each(|node| lab.cluster.start(id(node)));
            lab.pause(10).await;
        }

        for node in lab.cluster.all_up(Duration::from_secs(5)).await.unwrap() {
            assert!(*node.membership.confirmed().borrow());
            assert_eq!(*node.membership.verdict().borrow(), None);
        }
        assert_eq!(lab.cluster.failures(), Vec::<String>::new());
        lab.end();
    })
    .unwrap();
}
