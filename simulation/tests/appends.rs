//! Tests of appends: races between appends, crashes, garbage collection, packing and re-encoding.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::{join, join_all};
use quorate_base::types::Key;
use quorate_catalog::{
    AppendError, AppendTarget, CatalogError, CatalogLimits, DeletionRequest, NewObject,
    ObjectReader, PackSettings, WriteCondition,
};
use quorate_cluster::tables::{Level, Outcome, RepairSettings};
use quorate_maintenance::GcSettings;
use quorate_node::Node;
use quorate_registry::{BucketRecord, CreateBucket, OwnerId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::scenario::packs::keys_of_one_shard;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_store::{Batch, Family};
use tokio::sync::oneshot;

const GRACE_SECONDS: u64 = 60;
/// Record lengths that are stored inline, merged, in one extent of their own, and streamed.
const LENGTHS: [usize; 6] = [96, 96, 700, 96, 4_096, 9_000];

/// A cluster of three nodes with one strong bucket.
struct TestCluster {
    cluster: Arc<Cluster>,
    bucket: Arc<BucketRecord>,
    key: Key,
}

/// The result of an append, as its client sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Appended,
    Rejected,
    Unknown,
}

impl Verdict {
    fn of(result: &Result<(), AppendError>) -> Self {
        match result {
            Ok(()) => Self::Appended,
            Err(AppendError::Catalog(CatalogError::Unavailable {
                outcome: Outcome::Unknown,
                ..
            })) => Self::Unknown,
            Err(_) => Self::Rejected,
        }
    }
}

/// Returns a line of `length` bytes that differs from every line with another `name`.
fn record(name: &str, length: usize) -> Bytes {
    let filler = name.bytes().cycle().take(length - name.len() - 2);
    name.bytes().chain([b' ']).chain(filler).chain([b'\n']).collect()
}

async fn contents(reader: &ObjectReader) -> Vec<u8> {
    let pieces: Vec<Bytes> = reader.read(0..u64::MAX).try_collect().await.unwrap();
    pieces.concat()
}

/// Appends `data` at the size that `target` had when it was read.
async fn append_to(
    node: &Node,
    bucket: &BucketRecord,
    target: AppendTarget,
    data: Bytes,
) -> Result<(), AppendError> {
    let (offset, condition) = (target.head.size, WriteCondition::Always);
    let mut body = ReadyBody::new(data);
    let append = node.catalog.append_object(bucket, target, offset, &condition, &mut body);
    Box::pin(append).await.map(drop)
}

fn run(seed: u64, options: ClusterOptions, test: impl AsyncFnOnce(&TestCluster)) {
    simulate(Box::pin(async {
        let harness = Box::pin(TestCluster::start(seed, options)).await;
        Box::pin(test(&harness)).await;
        let world = Arc::clone(harness.cluster.world());
        world.shut_down();
        assert_eq!(world.panics(), Vec::<String>::new());
        assert_eq!(harness.cluster.failures(), Vec::<String>::new());
        harness.cluster.clear();
    }))
    .unwrap();
}

impl TestCluster {
    async fn start(seed: u64, options: ClusterOptions) -> Self {
        let grace = Duration::from_secs(GRACE_SECONDS);
        let options = ClusterOptions {
            partitions: 8,
            repair: RepairSettings { interval: Duration::from_secs(10), purge_lag: grace },
            collection: GcSettings { read_grace: grace, read_grace_min: grace, ..<_>::default() },
            ..options
        };
        let world = World::new(Seed(seed), WorldOptions::default());
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        cluster.founders().iter().for_each(|node| cluster.start(*node));
        cluster.init().await.unwrap();
        world.time().sleep(Duration::from_secs(5)).await;
        let request =
            CreateBucket::new("logs".parse().unwrap(), OwnerId("o".into()), Level::Strong);
        let node = cluster.node(World::node_id(1)).unwrap();
        let bucket = node.registry().create_bucket(request).await.unwrap();
        let harness = Self { cluster, bucket, key: keys_of_one_shard(1).remove(0) };
        harness.put(&harness.key, Bytes::new()).await;
        harness
    }

    fn node(&self, number: u8) -> Arc<Node> {
        self.cluster.node(World::node_id(number)).unwrap()
    }

    async fn sleep(&self, duration: Duration) {
        self.cluster.world().time().sleep(duration).await;
    }

    async fn sleep_seconds(&self, seconds: u64) {
        self.sleep(Duration::from_secs(seconds)).await;
    }

    async fn put(&self, key: &Key, data: Bytes) {
        let (node, mut body) = (self.node(1), ReadyBody::new(data));
        let (object, condition) = (NewObject::default(), WriteCondition::Always);
        let put = node.catalog.put_object(&self.bucket, key.clone(), object, condition, &mut body);
        Box::pin(put).await.unwrap();
    }

    async fn target(&self, via: u8) -> AppendTarget {
        self.node(via).catalog.append_target(&self.bucket, &self.key).await.unwrap().unwrap()
    }

    async fn append(&self, data: Bytes) {
        append_to(&self.node(1), &self.bucket, self.target(1).await, data).await.unwrap();
    }

    /// Appends in a task of a node, so that a crash of the node interrupts the append.
    async fn append_on(&self, via: u8, data: Bytes) -> Verdict {
        let Some(node) = self.cluster.node(World::node_id(via)) else { return Verdict::Rejected };
        let (tasks, (sender, receiver)) =
            (Arc::clone(&node.environment().tasks), oneshot::channel());
        let (bucket, key) = (Arc::clone(&self.bucket), self.key.clone());
        let append = async move {
            let verdict = match node.catalog.append_target(&bucket, &key).await {
                Ok(target) => Verdict::of(&append_to(&node, &bucket, target.unwrap(), data).await),
                Err(_) => Verdict::Rejected,
            };
            sender.send(verdict).unwrap();
        };
        tasks.spawn("append", Box::pin(append)).detach();
        receiver.await.unwrap_or(Verdict::Unknown)
    }

    async fn open(&self, via: u8) -> ObjectReader {
        self.node(via).catalog.get_object(&self.bucket, &self.key, None).await.unwrap()
    }

    async fn extents(&self) -> usize {
        self.node(1).catalog.body_placement(&self.bucket, &self.key).await.unwrap().extents_count
    }

    /// Appends until the object has a manifest, and returns the object's contents.
    async fn grow_manifest(&self) -> Vec<u8> {
        let mut expected = Vec::new();
        for number in 0..76 {
            let data = record(&number.to_string(), if number < 70 { 4_096 } else { 100 });
            expected.extend_from_slice(&data);
            self.append(data).await;
        }
        assert!(self.extents().await > 64);
        expected
    }

    async fn delete(&self) {
        let (node, request) = (self.node(1), DeletionRequest::default());
        node.catalog.delete_object(&self.bucket, &self.key, request).await.unwrap();
    }

    async fn wait_until_all_space_is_freed(&self) {
        let stored = |number| self.node(number).blobs.segments().stats().live_bytes;
        for _ in 0..900 {
            if (1..=3).map(stored).sum::<u64>() == 0 {
                return;
            }
            self.sleep_seconds(1).await;
        }
        panic!("the nodes still store {:?} bytes", [1, 2, 3].map(stored));
    }
}

#[test]
fn only_one_append_succeeds_at_each_offset() {
    run(1, ClusterOptions::default(), async |harness| {
        let mut expected = Vec::new();
        for (round, length) in LENGTHS.into_iter().cycle().take(24).enumerate() {
            let data = |via: u8| record(&format!("{round}.{via}"), length);
            let mut appends = Vec::new();
            for via in 1..=3 {
                let (node, target, data) =
                    (harness.node(via), harness.target(via).await, data(via));
                appends.push(async move { append_to(&node, &harness.bucket, target, data).await });
            }

            let verdicts: Vec<Verdict> = join_all(appends).await.iter().map(Verdict::of).collect();

            let found = contents(&harness.open(1).await).await;
            let added = found.strip_prefix(&expected[..]).unwrap();
            let winner = (1..=3).find(|via| data(*via) == added);
            assert!(winner.is_some() || added.is_empty(), "round {round} added foreign data");
            for (via, verdict) in (1..=3).zip(verdicts) {
                let fact = if winner == Some(via) { Verdict::Appended } else { Verdict::Rejected };
                assert!(
                    verdict == fact || verdict == Verdict::Unknown,
                    "{round}.{via}: {verdict:?}"
                );
            }
            expected = found;
        }
        assert!(!expected.is_empty());
    });
}

#[test]
fn an_append_does_not_extend_an_object_that_replaced_its_target() {
    run(1, ClusterOptions::default(), async |harness| {
        harness.put(&harness.key, record("old", 2_000)).await;
        let target = harness.target(2).await;
        harness.put(&harness.key, record("new", 2_000)).await;

        let result = append_to(&harness.node(2), &harness.bucket, target, record("late", 96)).await;

        assert!(matches!(result, Err(AppendError::Catalog(CatalogError::Overtaken))), "{result:?}");
        assert!(contents(&harness.open(3).await).await == record("new", 2_000));
    });
}

#[test]
fn extents_that_both_manifests_list_are_retained() {
    run(1, ClusterOptions::default(), async |harness| {
        let expected = harness.grow_manifest().await;

        harness.sleep_seconds(5 * GRACE_SECONDS).await;

        assert!(harness.cluster.coverage().passed().contains_key("an extent is freed"));
        assert!(contents(&harness.open(2).await).await == expected);
        harness.delete().await;
        harness.wait_until_all_space_is_freed().await;
    });
}

#[test]
fn the_read_grace_period_starts_when_the_last_manifest_is_dropped() {
    run(1, ClusterOptions::default(), async |harness| {
        let expected = harness.grow_manifest().await;
        harness.sleep_seconds(GRACE_SECONDS * 2 / 3).await;
        let reader = harness.open(2).await;
        harness.delete().await;

        // The earlier manifests are now due, but the last one is not.
        harness.sleep_seconds(GRACE_SECONDS * 3 / 4).await;

        assert!(contents(&reader).await == expected);
        harness.wait_until_all_space_is_freed().await;
    });
}

#[test]
fn a_late_replica_drops_the_entry_of_a_manifest_whose_tombstone_is_purged() {
    run(1, ClusterOptions::default(), async |harness| {
        let (cluster, late, mut entries) = (&harness.cluster, World::node_id(1), Batch::new());
        let count = |family: Family| cluster.rows(late).keys().filter(|it| it.0 == family).count();
        harness.grow_manifest().await;
        harness.delete().await;
        harness.sleep_seconds(1).await;
        for ((family, key), value) in
            cluster.rows(late).iter().filter(|it| it.0.0 == Family::Unrefs)
        {
            entries.put(*family, key.to_vec(), value.to_vec());
        }
        harness.sleep_seconds(5 * GRACE_SECONDS).await;
        assert_eq!([Family::Unrefs, Family::ExtentRows].map(count), [0, 0]);

        harness.node(1).coordinator.replica().rows().commit(entries).await.unwrap();
        assert!(count(Family::Unrefs) > 0);
        cluster.crash(late);
        cluster.start(late);
        harness.sleep_seconds(2 * GRACE_SECONDS).await;

        assert_eq!(count(Family::Unrefs), 0);
    });
}

/// Crashes a node in every fourth round, and starts it again two rounds later.
async fn inject_fault(harness: &TestCluster, round: u8) {
    // Each crash interrupts the appends at a different step.
    harness.sleep(Duration::from_micros(u64::from(round) * 1_500)).await;
    let victim = World::node_id(round / 4 % 3 + 1);
    match round % 4 {
        0 => harness.cluster.crash(victim),
        2 => harness.cluster.start(victim),
        _ => {}
    }
}

#[test]
fn concurrent_appends_survive_crashes_and_garbage_collection() {
    for seed in 1..=3 {
        run(seed, ClusterOptions::default(), async |harness| {
            harness.grow_manifest().await;
            let start = usize::try_from(harness.target(1).await.head.size).unwrap();
            let mut verdicts = BTreeMap::new();
            for (round, length) in (0..36_u8).zip(LENGTHS.into_iter().cycle()) {
                let data = [1, 2, 3].map(|via| (via, record(&format!("{round}.{via}"), length)));
                let appends = data.clone().map(|(via, data)| harness.append_on(via, data));
                let fault = inject_fault(harness, round);
                let (results, ()) = join(join_all(appends), fault).await;
                verdicts.extend(data.into_iter().map(|(_, data)| data).zip(results));
                harness.sleep_seconds(8).await;
            }
            harness.sleep_seconds(5 * GRACE_SECONDS).await;

            let found = contents(&harness.open(2).await).await;

            assert!(verdicts.values().any(|verdict| *verdict == Verdict::Appended));
            for line in found[start..].split_inclusive(|byte| *byte == b'\n') {
                let verdict = verdicts.remove(line);
                let is_allowed = matches!(verdict, Some(Verdict::Appended | Verdict::Unknown));
                assert!(
                    is_allowed,
                    "seed {seed}: a rejected, repeated or corrupt record is stored"
                );
            }
            let is_lost = verdicts.values().any(|verdict| *verdict == Verdict::Appended);
            assert!(!is_lost, "seed {seed}: an acknowledged append is lost");
            harness.delete().await;
            harness.wait_until_all_space_is_freed().await;
        });
    }
}

#[test]
fn an_append_follows_a_body_that_is_packed_and_reencoded() {
    let (code, limits) = (Some("2+1".parse().unwrap()), CatalogLimits::default());
    run(1, ClusterOptions { code, limits, ..ClusterOptions::default() }, async |harness| {
        let keys = keys_of_one_shard(16);
        for (number, key) in keys.iter().enumerate() {
            harness.put(key, record(&number.to_string(), 64 << 10)).await;
        }
        let unpacked = harness.target(2).await;
        harness.sleep_seconds(1).await;
        let settings = PackSettings { age: Duration::ZERO, ..PackSettings::default() };
        (1..=3).for_each(|number| harness.node(number).start_packing(settings));
        harness.sleep_seconds(5).await;
        let packed =
            harness.node(1).catalog.body_placement(&harness.bucket, &harness.key).await.unwrap();
        assert!(packed.extents[0].extent.length > packed.size);

        let mut expected = [record("0", 64 << 10), record("first", 96)].concat();
        append_to(&harness.node(2), &harness.bucket, unpacked, record("first", 96)).await.unwrap();
        for length in [700 << 10, 96, 2 << 20, 96] {
            expected.extend_from_slice(&record("next", length));
            harness.append(record("next", length)).await;
            harness.sleep_seconds(2 * GRACE_SECONDS).await;
        }

        assert!(contents(&harness.open(3).await).await == expected);
        let neighbour = harness.node(3).catalog.get_object(&harness.bucket, &keys[1], None).await;
        assert!(contents(&neighbour.unwrap()).await == record("1", 64 << 10));
    });
}

#[test]
fn append_outlasts_a_change_of_the_bucket() {
    run(40, ClusterOptions::default(), async |harness| {
        let (node, stale) = (harness.cluster.node(World::node_id(1)).unwrap(), &harness.bucket);
        let (key, mut body) = (Key::new("changed".to_owned()).unwrap(), ReadyBody::new("first "));
        let (new, always) = (NewObject::default(), WriteCondition::Always);
        node.catalog.put_object(stale, key.clone(), new, always, &mut body).await.unwrap();
        let target = node.catalog.append_target(stale, &key).await.unwrap().unwrap();
        let strict = node.registry().set_level(stale, Level::Strict).await.unwrap();
        let fresh = node.registry().set_level(&strict, Level::Strong).await.unwrap();

        append_to(&node, stale, target, "second".into()).await.unwrap();

        let reader = node.catalog.get_object(&fresh, &key, None).await.unwrap();
        assert_eq!(contents(&reader).await, b"first second");
    });
}
