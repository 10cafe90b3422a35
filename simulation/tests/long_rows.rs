//! Tests for key-value rows that exceed the frame size because partitioned replicas accumulated
//! siblings.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate::catalog::{CatalogError, KvBase, KvRead, KvWriteReceipt};
use quorate::node::Node;
use quorate::registry::{BucketRecord, CreateBucket, OwnerId};
use quorate::replication::{Level, RepairSettings};
use quorate::store::Family;
use quorate::types::Key;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::faults;
use quorate_simulation::world::{World, WorldOptions, simulate};

const BUCKET: &str = "grown";
/// The number of replicas. The cluster has one more node, which is a gateway.
const OWNERS: u8 = 5;
/// The number of maximum-size siblings that one replica accepts.
const VALUES: u8 = 4;

/// A cluster in which every storage node is a replica of every row.
struct Lab {
    cluster: Arc<Cluster>,
    bucket: Arc<BucketRecord>,
    key: Key,
}

impl Lab {
    async fn new(seed: u64) -> Self {
        let world = World::new(Seed(seed), WorldOptions::default());
        let interval = Duration::from_secs(10);
        let repair = RepairSettings { interval, ..RepairSettings::default() };
        let (nodes, partitions) = (OWNERS + 1, 16);
        let options =
            ClusterOptions { nodes, gateways: 1, partitions, repair, ..ClusterOptions::default() };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        cluster.init().await.unwrap();
        let directory = cluster.node(World::node_id(1)).unwrap().directory.clone();
        let (name, owner) = (BUCKET.parse().unwrap(), OwnerId("o".to_owned()));
        let request =
            CreateBucket { n: Some(OWNERS), ..CreateBucket::new(name, owner, Level::Eventual) };
        while directory.create_bucket(request.clone()).await.is_err()
            && directory.bucket(BUCKET).is_none()
        {
            world.time().sleep(Duration::from_secs(1)).await;
        }
        // Waits until all members know the bucket.
        world.time().sleep(Duration::from_secs(5)).await;
        let bucket = directory.bucket(BUCKET).unwrap();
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
    fn copies(&self) -> BTreeSet<Option<Bytes>> {
        let copy = |number| {
            let rows = self.cluster.rows(World::node_id(number));
            rows.into_iter().find(|((family, _), _)| *family == Family::Kv).map(|(_, row)| row)
        };
        (1..=OWNERS).map(copy).collect()
    }

    async fn until_copies_agree(&self) {
        for _ in 0..180 {
            if self.copies().len() == 1 {
                return;
            }
            self.sleep(1).await;
        }
        let lengths = self.copies().into_iter().map(|copy| copy.map_or(0, |copy| copy.len()));
        panic!(
            "the replicas did not converge; their row sizes are {:?} bytes",
            lengths.collect::<Vec<_>>()
        );
    }

    /// Isolates all replicas, writes the maximum number of siblings to each, and heals the network.
    async fn grow(&self) {
        let world = self.cluster.world();
        faults::cut_off(world, &world.nodes());
        for owner in 1..=OWNERS {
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

    fn end(self) {
        let world = Arc::clone(self.cluster.world());
        world.shut_down();
        assert_eq!(world.panics(), Vec::<String>::new());
        assert_eq!(self.cluster.failures(), Vec::<String>::new());
        self.cluster.clear();
    }
}

#[test]
fn a_key_that_grew_beyond_any_frame_comes_to_all_its_owners_and_can_be_read_and_resolved() {
    simulate(async {
        let lab = Lab::new(1).await;
        lab.grow().await;

        lab.until_copies_agree().await;

        let gateway = OWNERS + 1;
        let read = lab.get(gateway).await.unwrap();
        let bytes: usize = read.values.iter().map(|value| value.value.len()).sum();
        assert_eq!(read.values.len(), usize::from(OWNERS * VALUES), "no sibling may be lost");
        assert!(bytes > 4 << 20, "the row must exceed the frame size but has only {bytes} bytes");
        let value = || Bytes::from_static(b"resolved");
        let blind = lab.put(gateway, (Level::Quorum, KvBase::Anything), value()).await;
        assert!(matches!(blind, Err(CatalogError::Refused { .. })), "{blind:?}");
        let seen = KvBase::Seen(read.context.unwrap());
        lab.put(gateway, (Level::Quorum, seen), value()).await.unwrap();
        lab.until_copies_agree().await;
        assert_eq!(lab.get(2).await.unwrap().values.len(), 1);
        lab.end();
    })
    .unwrap();
}
