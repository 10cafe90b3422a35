//! Tests a cluster that shrinks below the width of its erasure code. Meanwhile, nodes crash and a
//! client overwrites and deletes objects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use quorate_base::types::{ByteCount, Key};
use quorate_blob::BlobRepairSettings;
use quorate_catalog::{CatalogError, DeletionRequest, NewObject, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_node::Node;
use quorate_registry::{BucketRecord, CreateBucket, OwnerId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions, Speed, Volume};
use quorate_simulation::costs;
use quorate_simulation::coverage::ArmedCrash;
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_topology::{DangerPolicy, StageRequest, StagedChange};

const NODES: u8 = 5;
const KEYS: u32 = 12;
const LEVELS: [Level; 3] = [Level::Strong, Level::Strict, Level::Eventual];
const CRASH_POINT: &str = "body re-encoded, record not changed";

/// A cluster whose first node never crashes, and the last acknowledged content of each object.
struct TestCluster {
    cluster: Arc<Cluster>,
    expected: BTreeMap<(Level, u32), Option<Bytes>>,
}

fn key(number: u32) -> Key {
    Key::new(format!("key/{number}")).unwrap()
}

/// Returns content that is slightly larger than one stripe of a 2+2 code.
fn content(number: u32, generation: u32) -> Bytes {
    Bytes::from(format!("{number:04}{generation:04}").repeat(70_000))
}

impl TestCluster {
    async fn start(seed: u64, code: &str) -> Self {
        let world = World::new(Seed(seed), WorldOptions::default());
        // The rate limit leaves several seconds between copying an extent and updating its record.
        let upkeep = BlobRepairSettings { fetch_rate: Some(ByteCount::kib(256)), ..<_>::default() };
        let code = code.parse().ok();
        let options =
            ClusterOptions { nodes: NODES, partitions: 16, code, upkeep, ..<_>::default() };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        (1..=NODES).for_each(|number| cluster.start(World::node_id(number)));
        cluster.init().await.unwrap();
        let harness = Self { cluster, expected: BTreeMap::new() };
        for level in LEVELS {
            let name = level.to_string();
            let request = CreateBucket::new(name.parse().unwrap(), OwnerId("o".to_owned()), level);
            let registry = harness.node().registry().clone();
            while registry.create_bucket(request.clone()).await.is_err()
                && registry.bucket(&name).is_none()
            {
                harness.sleep(1_000).await;
            }
        }
        harness.sleep(10_000).await;
        harness
    }

    fn node(&self) -> Arc<Node> {
        self.cluster.node(World::node_id(1)).unwrap()
    }

    fn bucket(&self, level: Level) -> Arc<BucketRecord> {
        self.node().registry().bucket(&level.to_string()).unwrap()
    }

    /// Sleeps, and then restarts the nodes that have crashed.
    async fn sleep(&self, millis: u64) {
        let world = self.cluster.world();
        world.time().sleep(Duration::from_millis(millis)).await;
        let crashed = (1..=NODES).map(World::node_id).filter(|node| !world.is_up(*node));
        crashed.for_each(|node| self.cluster.start(node));
    }

    /// Stores `content`, or deletes the object, and retries until that is acknowledged.
    async fn write(&mut self, level: Level, number: u32, content: Option<Bytes>) {
        for attempt in 0.. {
            let (catalog, bucket) = (self.node().catalog.clone(), self.bucket(level));
            let written = match content.clone().map(ReadyBody::new) {
                Some(mut body) => {
                    let (object, always) = (NewObject::default(), WriteCondition::Always);
                    let put = catalog.put_object(&bucket, key(number), object, always, &mut body);
                    Box::pin(put).await.map(drop)
                }
                None => catalog
                    .delete_object(&bucket, &key(number), DeletionRequest::default())
                    .await
                    .map(drop),
            };
            let Err(error) = written else { break };
            assert!(attempt < 60, "{level}/{number}: {error}");
            self.sleep(1_000).await;
        }
        self.expected.insert((level, number), content);
    }

    async fn read(&self, level: Level, number: u32) -> Option<Bytes> {
        match self.node().catalog.get_object(&self.bucket(level), &key(number), None).await {
            Err(CatalogError::NoSuchKey) => None,
            found => {
                let pieces: Vec<Bytes> =
                    found.unwrap().read(0..u64::MAX).try_collect().await.unwrap();
                Some(pieces.concat().into())
            }
        }
    }

    async fn codes(&self, level: Level, number: u32) -> Vec<Option<String>> {
        let body =
            self.node().catalog.body_placement(&self.bucket(level), &key(number)).await.unwrap();
        body.extents.iter().map(|stored| stored.extent.code.map(|code| code.to_string())).collect()
    }

    async fn wait_for_rebalance(&self) {
        let topology = self.node().topology.clone();
        for second in 0.. {
            let layout = topology.layout().unwrap();
            if layout.rebalance().goal.is_none() {
                return;
            }
            assert!(second < 900, "{:#?}", topology.transfers(&layout).await);
            self.sleep(1_000).await;
        }
    }
}

async fn shrink_under_load(seed: u64) {
    let mut harness = TestCluster::start(seed, "2+2").await;
    let objects = || (0..KEYS).flat_map(|number| LEVELS.map(|level| (level, number)));
    for (level, number) in objects() {
        harness.write(level, number, Some(content(number, 0))).await;
    }
    harness.sleep(2_000).await;
    for (level, number) in objects() {
        assert_eq!(harness.codes(level, number).await, [Some("2+2".to_owned())]);
    }
    for node in [2, 4].map(World::node_id) {
        harness.cluster.coverage().arm(ArmedCrash { node, point: CRASH_POINT });
    }
    let topology = harness.node().topology.clone();
    let changes =
        [4, 5].map(|number| StagedChange::Remove { node: World::node_id(number).to_string() });
    topology.stage(&StageRequest { wishes: changes.into() }).await.unwrap();
    topology.commit(DangerPolicy::Refused).await.unwrap();

    // Each object is written at most once here. If a re-encoding undid a write, a second write
    // would hide that bug.
    for (level, number) in objects().filter(|(_, number)| number % 3 != 0) {
        harness.sleep(400).await;
        harness.write(level, number, (number % 3 == 1).then(|| content(number, 1))).await;
    }
    harness.wait_for_rebalance().await;
    // Waits for garbage collection of the replaced extents.
    harness.sleep(120_000).await;
    [4, 5].map(World::node_id).into_iter().for_each(|node| harness.cluster.crash(node));

    for (&(level, number), expected) in &harness.expected {
        assert!(harness.read(level, number).await == *expected, "seed {seed}: {level}/{number}");
        if expected.is_some() {
            assert_eq!(harness.codes(level, number).await, [None], "seed {seed}: {level}/{number}");
        }
    }
    assert!(harness.cluster.coverage().died().contains_key(CRASH_POINT), "seed {seed}");
    let world = Arc::clone(harness.cluster.world());
    world.shut_down();
    assert_eq!(world.panics(), Vec::<String>::new());
    assert_eq!(harness.cluster.failures(), Vec::<String>::new());
    harness.cluster.clear();
}

#[test]
fn shrinking_below_the_width_of_a_code_neither_loses_nor_resurrects_objects() {
    for seed in 1..=3 {
        simulate(Box::pin(shrink_under_load(seed))).unwrap();
    }
}

#[test]
fn replicated_objects_are_coded_only_after_a_hung_disk_responds_again() {
    simulate(Box::pin(async {
        // The code must span all nodes, or some objects would not need the hung disk.
        let (mut harness, level) = (TestCluster::start(1, "3+2").await, Level::Eventual);
        let cluster = Arc::clone(&harness.cluster);
        let set_speed = |speed| cluster.set_speed(World::node_id(5), Volume::Segments, speed);
        set_speed(Speed::Hung);
        harness.sleep(30_000).await;
        [3, 4].map(World::node_id).into_iter().for_each(|node| cluster.crash(node));
        cluster.world().time().sleep(Duration::from_secs(10)).await;
        for number in 0..4 {
            harness.write(level, number, Some(content(number, 0))).await;
        }

        for (speed, code) in [(Speed::Hung, None), (Speed::Normal, Some("3+2".to_owned()))] {
            set_speed(speed);
            harness.sleep(0).await;
            let _before = costs::take();
            harness.sleep(120_000).await;
            let cost = costs::take().of("reencoding");
            assert_eq!(cost.calls > 0, code.is_some(), "{cost:?}");
            for number in 0..4 {
                assert_eq!(harness.codes(level, number).await, std::slice::from_ref(&code));
            }
        }
        cluster.world().shut_down();
        cluster.clear();
    }))
    .unwrap();
}
