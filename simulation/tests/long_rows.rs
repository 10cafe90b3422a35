//! Tests for key-value rows that exceed the frame size because partitioned replicas accumulated
//! siblings.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::types::Key;
use quorate_catalog::CatalogError;
use quorate_cluster::tables::{Level, RepairSettings};
use quorate_node::Node;
use quorate_registry::{BucketRecord, CreateBucket, OwnerId};
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::faults;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_store::Family;
use quorate_values::{KvBase, KvRead, KvWriteReceipt, Values};

const BUCKET: &str = "grown";
/// The number of replicas. The cluster has one more node, which is a gateway.
const REPLICAS: u8 = 5;
/// The number of maximum-size siblings that one replica accepts.
const VALUES: u8 = 4;

/// A cluster in which every storage node is a replica of every row.
struct TestCluster {
    cluster: Arc<Cluster>,
    bucket: Arc<BucketRecord>,
    key: Key,
}

impl TestCluster {
    async fn new(seed: u64) -> Self {
        let world = World::new(Seed(seed), WorldOptions::default());
        let interval = Duration::from_secs(10);
        let repair = RepairSettings { interval, ..RepairSettings::default() };
        let (nodes, partitions) = (REPLICAS + 1, 16);
        let options =
            ClusterOptions { nodes, gateways: 1, partitions, repair, ..ClusterOptions::default() };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        cluster.init().await.unwrap();
        let registry = cluster.node(World::node_id(1)).unwrap().registry().clone();
        let (name, owner) = (BUCKET.parse().unwrap(), OwnerId("o".to_owned()));
        let request =
            CreateBucket { n: Some(REPLICAS), ..CreateBucket::new(name, owner, Level::Eventual) };
        while registry.create_bucket(request.clone()).await.is_err()
            && registry.bucket(BUCKET).is_none()
        {
            world.time().sleep(Duration::from_secs(1)).await;
        }
        // Waits until all members know the bucket.
        world.time().sleep(Duration::from_secs(5)).await;
        let bucket = registry.bucket(BUCKET).unwrap();
        Self { cluster, bucket, key: Key::new("key").unwrap() }
    }

    async fn sleep(&self, seconds: u64) {
        self.cluster.world().time().sleep(Duration::from_secs(seconds)).await;
    }

    fn node(&self, number: u8) -> Arc<Node> {
        self.cluster.node(World::node_id(number)).unwrap()
    }

    async fn put(
        &self,
        via: u8,
        (level, base): (Level, KvBase),
        value: Bytes,
    ) -> Result<KvWriteReceipt, CatalogError> {
        self.node(via).catalog.kv().put(&self.bucket, &self.key, (level, base), value).await
    }

    async fn get(&self, via: u8) -> Result<KvRead, CatalogError> {
        self.node(via).catalog.kv().get(&self.bucket, &self.key, Level::Quorum).await
    }

    /// Returns the distinct states of the row across all replicas.
    fn replica_states(&self) -> BTreeSet<Option<Bytes>> {
        let row_of = |number| {
            let rows = self.cluster.rows(World::node_id(number));
            rows.into_iter().find(|((family, _), _)| *family == Family::Kv).map(|(_, row)| row)
        };
        (1..=REPLICAS).map(row_of).collect()
    }

    async fn wait_for_convergence(&self) {
        for _ in 0..180 {
            if self.replica_states().len() == 1 {
                return;
            }
            self.sleep(1).await;
        }
        let lengths =
            self.replica_states().into_iter().map(|row_of| row_of.map_or(0, |row_of| row_of.len()));
        panic!(
            "the replicas did not converge; their row sizes are {:?} bytes",
            lengths.collect::<Vec<_>>()
        );
    }

    /// Isolates all replicas, writes the maximum number of siblings to each, and heals the network.
    async fn grow(&self) {
        let world = self.cluster.world();
        faults::isolate_nodes(world, &world.nodes());
        for owner in 1..=REPLICAS {
            for number in 0..VALUES {
                let value = vec![owner * VALUES + number; 256 << 10].into();
                self.put(owner, (Level::Eventual, KvBase::Anything), value).await.unwrap();
            }
        }
        // Waits until the in-flight replication requests have timed out.
        self.sleep(30).await;
        for one in world.nodes() {
            for other in world.nodes() {
                world.network().heal(one, other);
            }
        }
    }

    fn shut_down(self) {
        let world = Arc::clone(self.cluster.world());
        world.shut_down();
        assert_eq!(world.panics(), Vec::<String>::new());
        assert_eq!(self.cluster.failures(), Vec::<String>::new());
        self.cluster.clear();
    }
}

#[test]
fn row_larger_than_a_frame_converges_and_can_be_read_and_resolved() {
    simulate(async {
        let harness = TestCluster::new(1).await;
        harness.grow().await;

        harness.wait_for_convergence().await;

        let gateway = REPLICAS + 1;
        let read = harness.get(gateway).await.unwrap();
        let bytes: usize = read.values.iter().map(|value| value.value.len()).sum();
        assert_eq!(read.values.len(), usize::from(REPLICAS * VALUES), "no sibling may be lost");
        assert!(bytes > 4 << 20, "the row must exceed the frame size but has only {bytes} bytes");
        let value = || Bytes::from_static(b"resolved");
        let blind = harness.put(gateway, (Level::Quorum, KvBase::Anything), value()).await;
        assert!(matches!(blind, Err(CatalogError::Refused { .. })), "{blind:?}");
        let seen = KvBase::Seen(read.context.unwrap());
        harness.put(gateway, (Level::Quorum, seen), value()).await.unwrap();
        harness.wait_for_convergence().await;
        assert_eq!(harness.get(2).await.unwrap().values.len(), 1);
        harness.shut_down();
    })
    .unwrap();
}
