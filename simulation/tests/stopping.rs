//! Tests that stopping a set of nodes that `ok-to-stop` approved leaves every object readable.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use quorate_base::types::{Key, NodeId, Zone};
use quorate_catalog::{CatalogError, NewObject, WriteCondition};
use quorate_cluster::tables::{Level, OperatorCommand};
use quorate_node::Node;
use quorate_registry::{CreateBucket, OwnerId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_topology::{DangerPolicy, StageRequest, StagedChange};

const BUCKET: &str = "data";
const ZONES: [[u8; 2]; 3] = [[1, 2], [3, 4], [5, 6]];

/// The sizes of an inline, a small, a streamed and an erasure-coded body.
const SIZES: [usize; 4] = [100, 2_000, 20_000, 1 << 20];

struct Harness {
    cluster: Arc<Cluster>,
    /// The size of each acknowledged object. Its position is its key.
    objects: Vec<usize>,
}

fn ids(numbers: &[u8]) -> BTreeSet<NodeId> {
    numbers.iter().copied().map(World::node_id).collect()
}

impl Harness {
    /// Starts six nodes in three zones, with one empty bucket.
    async fn new(seed: u64, level: Level) -> Self {
        let world = World::new(Seed(seed), WorldOptions::default());
        let code = Some("4+2".parse().unwrap());
        let options = ClusterOptions { nodes: 6, partitions: 16, code, ..<_>::default() };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        cluster.founders().iter().for_each(|node| cluster.start(*node));
        cluster.init().await.unwrap();
        let harness = Self { cluster, objects: Vec::new() };
        harness.sleep(5_000).await;
        let set_zone = |number: u8| StagedChange::Set {
            node: World::node_id(number).to_string(),
            capacity: None,
            zone: Some(Zone::new(format!("z{}", number.div_ceil(2)))),
        };
        let first = harness.node(1);
        first
            .topology
            .stage(&StageRequest { wishes: (1..=6).map(set_zone).collect() })
            .await
            .unwrap();
        first.topology.commit(DangerPolicy::Accepted).await.unwrap();
        assert!(harness.obstacles(1, &[6]).await.contains(&"REBALANCING".to_owned()));
        for _ in 0..300 {
            if harness.obstacles(1, &[6]).await.is_empty() {
                break;
            }
            harness.sleep(1_000).await;
        }
        let request = CreateBucket::new(BUCKET.parse().unwrap(), OwnerId("o".into()), level);
        first.registry().create_bucket(request).await.unwrap();
        harness.sleep(2_000).await;
        harness
    }

    async fn sleep(&self, millis: u64) {
        self.cluster.world().time().sleep(Duration::from_millis(millis)).await;
    }

    fn node(&self, number: u8) -> Arc<Node> {
        self.cluster.node(World::node_id(number)).unwrap()
    }

    async fn obstacles(&self, via: u8, numbers: &[u8]) -> Vec<String> {
        let report = self.node(via).ok_to_stop(&ids(numbers), &[]).await.unwrap();
        assert_eq!(report.is_ok, report.obstacles.is_empty());
        report.obstacles.into_iter().map(|it| it.code).collect()
    }

    async fn put(&mut self, via: u8, size: usize) -> Result<(), CatalogError> {
        let (node, mut body) = (self.node(via), ReadyBody::new(vec![7; size]));
        let bucket = node.registry().bucket(BUCKET).unwrap();
        let key = Key::new(self.objects.len().to_string()).unwrap();
        node.catalog
            .put_object(&bucket, key, NewObject::default(), WriteCondition::Always, &mut body)
            .await?;
        self.objects.push(size);
        Ok(())
    }

    /// Keeps writing until the first moment at which `numbers` may stop.
    async fn await_approval(&mut self, via: u8, numbers: &[u8]) {
        for attempt in 0..400 {
            self.put(via, SIZES[attempt % 3]).await.unwrap();
            if self.obstacles(via, numbers).await.is_empty() {
                return;
            }
            self.sleep(300).await;
        }
        panic!("{:#?}", self.node(via).ok_to_stop(&ids(numbers), &[]).await);
    }

    /// Stops the nodes, reads every object and writes more, and starts the nodes again.
    async fn restart(&mut self, via: u8, numbers: &[u8]) {
        println!("restarting {numbers:?} at {:?}", self.cluster.world().time().elapsed());
        ids(numbers).into_iter().for_each(|node| self.cluster.crash(node));
        self.sleep(8_000).await;
        let node = self.node(via);
        let bucket = node.registry().bucket(BUCKET).unwrap();
        for (number, size) in self.objects.iter().enumerate() {
            let key = Key::new(number.to_string()).unwrap();
            let reader = node.catalog.get_object(&bucket, &key, None).await.unwrap();
            let chunks: Vec<_> = reader.read(0..u64::MAX).try_collect().await.unwrap();
            assert!(chunks.concat() == vec![7_u8; *size], "object {number}");
        }
        for size in SIZES {
            self.put(via, size).await.unwrap();
        }
        ids(numbers).into_iter().for_each(|node| self.cluster.start(node));
    }
}

#[test]
fn stopping_an_approved_set_leaves_every_acknowledged_object_readable() {
    for (seed, level) in (1..).zip([Level::Strong, Level::Quorum, Level::Eventual]) {
        println!("level {level}");
        simulate(Box::pin(async move {
            let mut harness = Harness::new(seed, level).await;
            harness.put(1, SIZES[3]).await.unwrap();
            // Each zone asks while the previous zone is still starting.
            for (zone, via) in ZONES.into_iter().zip([3, 5, 1]) {
                harness.await_approval(via, &zone).await;
                harness.restart(via, &zone).await;
            }
            for across_zones in [&[2, 3][..], &[4, 6], &[2, 4, 5]] {
                harness.await_approval(1, &across_zones[..1]).await;
                if harness.obstacles(1, across_zones).await.is_empty() {
                    harness.restart(1, across_zones).await;
                }
            }
        }))
        .unwrap();
    }
}

#[test]
fn zone_that_was_cut_off_must_be_repaired_before_another_zone_stops() {
    simulate(Box::pin(async {
        let mut harness = Harness::new(4, Level::Strong).await;
        harness.await_approval(5, &ZONES[0]).await;
        harness.node(5).repair.inventory(OperatorCommand::Pause).await.unwrap();
        let world = Arc::clone(harness.cluster.world());
        let pairs =
            (1..=2).flat_map(|one| (3..=6).flat_map(move |other| [[one, other], [other, one]]));
        let links: Vec<_> = pairs.map(|pair| pair.map(World::node_id)).collect();
        links.iter().for_each(|[from, to]| world.network().cut(*from, *to));
        harness.sleep(15_000).await;
        harness.put(5, SIZES[2]).await.unwrap();

        assert!(harness.obstacles(5, &ZONES[1]).await.contains(&"BUCKETS_UNAVAILABLE".to_owned()));
        for (via, advice) in [(1, "check whether this node is cut off"), (5, "start ")] {
            let next = harness.node(via).status(Level::Strong).await.next.unwrap();
            assert!(next.starts_with(advice), "{next}");
        }

        links.iter().for_each(|[from, to]| world.network().heal(*from, *to));
        harness.sleep(20_000).await;
        assert_eq!(harness.obstacles(5, &ZONES[1]).await, ["NOT_VERIFIED"]);
        harness.node(5).repair.inventory(OperatorCommand::Resume).await.unwrap();
        harness.await_approval(5, &ZONES[1]).await;
    }))
    .unwrap();
}

#[test]
fn replicas_that_cannot_vote_are_named_in_errors_and_counted_in_the_status() {
    simulate(Box::pin(async {
        let mut harness = Harness::new(5, Level::Strong).await;
        // A rebuilt node regains its vote only once it reaches every member.
        for [neighbor, wiped] in [ZONES[1], ZONES[2]].map(|zone| zone.map(World::node_id)) {
            harness.cluster.wipe(wiped).unwrap();
            harness.cluster.world().network().cut(wiped, neighbor);
            harness.cluster.start(wiped);
        }
        harness.sleep(60_000).await;

        let status = harness.node(1).status(Level::Strong).await;
        let failing = status.without_quorum.strong.partitions.len();
        assert!(failing > status.without_quorum.writes.partitions.len(), "{:#?}", status.health);
        assert!(
            status.health.summary.contains(&format!(" {}/16 partitions readable", 16 - failing))
        );

        // The first failing write skips the prepare phase, so its outcome can be unknown.
        let mut errors = Vec::new();
        while errors.len() < 2 {
            assert!(harness.objects.len() < 200, "no write failed");
            errors.extend(harness.put(1, SIZES[0]).await.err().map(|it| format!("{it:?}")));
        }
        assert!(errors.iter().all(|it| it.contains("cannot vote")), "{errors:#?}");
    }))
    .unwrap();
}
