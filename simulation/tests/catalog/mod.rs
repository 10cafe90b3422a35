//! Catalog tests on a simulated cluster: consistency levels, bucket changes, write conflicts, clock
//! skew, lost data directories and slow disks.

mod cluster_time;
mod eventual_uploads;
mod forwarding;
mod identities;
mod last_node;
mod overwrites;
mod ranges;
mod request_costs;
mod slow_replicas;
mod small_bodies;
mod wide_buckets;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate_base::env::metrics;
use quorate_base::ring::{Partition, PartitionCount};
use quorate_base::types::{Key, NodeId, UploadId};
use quorate_blob::{EXTENT_BYTES_MAX, STALL_MAX};
use quorate_catalog::{
    BodyError, BodyMd5, BodySource, CatalogError, CompletedPart, DeletionRequest, ListObjects,
    ListVersions, LostWrite, NewObject, ObjectSettings, PutReceipt, VerifiedBody, VersionId,
    WriteCondition,
};
use quorate_cluster::tables::{Level, OperatorCommand, Outcome, RepairSettings};
use quorate_macros::boxed;
use quorate_maintenance::GcSettings;
use quorate_node::Node;
use quorate_registry::settings::Tags;
use quorate_registry::{
    BucketRecord, CreateBucket, LockRule, OwnerId, RegistryError, RootChange, Versioning,
};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions, StartCallback};
use quorate_simulation::coverage::ArmedCrash;
use quorate_simulation::entropy::Seed;
use quorate_simulation::tasks::SimTasks;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_store::Family;
use quorate_values::{KvBase, KvListed, KvScan, Values};

/// A running cluster and the task schedulers of its nodes.
struct TestCluster {
    cluster: Arc<Cluster>,
    tasks: Arc<Mutex<BTreeMap<NodeId, Arc<SimTasks>>>>,
}

impl TestCluster {
    fn world(&self) -> &Arc<World> {
        self.cluster.world()
    }

    async fn sleep(&self, seconds: u64) {
        self.world().time().sleep(Duration::from_secs(seconds)).await;
    }

    fn node(&self, number: u8) -> Arc<Node> {
        self.cluster.node(World::node_id(number)).unwrap()
    }

    fn crash(&self, number: u8) {
        self.cluster.crash(World::node_id(number));
    }

    async fn start(&self, number: u8) {
        self.cluster.start(World::node_id(number));
        while self.cluster.node(World::node_id(number)).is_none() {
            self.world().time().sleep(Duration::from_millis(50)).await;
        }
    }

    /// Stops repair, which would raise the write fences to the current time.
    async fn pause_repair(&self) {
        self.node(1).repair.inventory(OperatorCommand::Pause).await.unwrap();
    }

    fn slow_down(&self, number: u8, by: Duration) {
        self.tasks.lock().get(&World::node_id(number)).unwrap().slow_down(by);
    }

    /// Partitions two groups of nodes from each other.
    fn partition(&self, some: &[u8], others: &[u8]) {
        self.links(some, others, |from, to| self.world().network().cut(from, to));
    }

    fn heal(&self, some: &[u8], others: &[u8]) {
        self.links(some, others, |from, to| self.world().network().heal(from, to));
    }

    fn links(&self, some: &[u8], others: &[u8], act: impl Fn(NodeId, NodeId)) {
        for one in some {
            for other in others {
                act(World::node_id(*one), World::node_id(*other));
                act(World::node_id(*other), World::node_id(*one));
            }
        }
    }

    async fn bucket(&self, level: Level) -> Arc<BucketRecord> {
        let (name, owner) = ("tests".parse().unwrap(), OwnerId("o".to_owned()));
        let request = CreateBucket::new(name, owner, level);
        let first = self.node(1);
        for _ in 0..100 {
            if let Ok(bucket) = first.registry().create_bucket(request.clone()).await {
                return bucket;
            }
            self.world().time().sleep(Duration::from_millis(100)).await;
        }
        panic!("cannot create the bucket");
    }
}

async fn put(node: &Node, bucket: &BucketRecord, key: &str, bytes: usize) -> Put {
    let mut body = ReadyBody::new(vec![7; bytes]);
    let key = Key::new(key.as_bytes().to_vec()).unwrap();
    node.catalog
        .put_object(bucket, key, NewObject::default(), WriteCondition::Always, &mut body)
        .await
}

type Put = Result<PutReceipt, CatalogError>;

/// Runs `test` on an initialized cluster of `nodes` nodes.
fn with_cluster<F: Future<Output = ()>>(
    nodes: u8,
    seed: u64,
    test: impl FnOnce(Arc<TestCluster>) -> F,
) {
    with_options(ClusterOptions { nodes, ..ClusterOptions::default() }, seed, test);
}

fn with_options<F: Future<Output = ()>>(
    options: ClusterOptions,
    seed: u64,
    test: impl FnOnce(Arc<TestCluster>) -> F,
) {
    let run = async move {
        let world = World::new(Seed(seed), WorldOptions::default());
        let tasks: Arc<Mutex<BTreeMap<NodeId, Arc<SimTasks>>>> = Arc::default();
        let known = Arc::clone(&tasks);
        let started: StartCallback =
            Box::new(move |_, sim| drop(known.lock().insert(sim.node, Arc::clone(&sim.tasks))));
        let cluster = Cluster::new(&world, options, started).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        cluster.init().await.unwrap();
        let harness = Arc::new(TestCluster { cluster: Arc::clone(&cluster), tasks });
        harness.sleep(3).await;
        test(harness).await;
        world.shut_down();
        assert_eq!(world.panics(), Vec::<String>::new());
        assert_eq!(cluster.failures(), Vec::<String>::new());
        cluster.clear();
    };
    simulate(Box::pin(run)).unwrap();
}

#[test]
fn cluster_too_large_for_gossip_is_rejected_immediately() {
    simulate(async {
        let world = World::new(Seed(1), WorldOptions::default());
        let cluster = Cluster::new(&world, ClusterOptions::default(), Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        let nodes = cluster.all_up(Duration::from_secs(10)).await.unwrap();
        let partitions = PartitionCount::new(16).unwrap();

        let rejected = nodes[0].membership.init(441, partitions, Duration::from_secs(60)).await;

        let reason = rejected.unwrap_err().to_string();
        assert_eq!(
            reason,
            "a cluster of 441 nodes is too large: gossip supports at most 440 members"
        );
        world.shut_down();
        cluster.clear();
    })
    .unwrap();
}

const SIZES: [usize; 3] = [100, 2_000, 30_000];

async fn put_objects(harness: &TestCluster, bucket: &BucketRecord, prefix: &str) {
    for number in 0..12 {
        let key = format!("{prefix}-{number}");
        put(&harness.node(1), bucket, &key, SIZES[number % 3]).await.unwrap();
    }
}

/// Reads all objects that [`put_objects`] wrote and checks their sizes.
async fn read_objects(node: &Node, bucket: &BucketRecord, prefix: &str) {
    for number in 0..12 {
        let key = Key::new(format!("{prefix}-{number}").into_bytes()).unwrap();
        assert_object_size(node, bucket, &key, SIZES[number % 3]).await;
    }
}

async fn assert_object_size(node: &Node, bucket: &BucketRecord, key: &Key, size: usize) {
    let reader = node.catalog.get_object(bucket, key, None).await.unwrap();
    let bytes: Vec<_> = reader.read(0..reader.head.size).collect().await;
    let bytes: usize = bytes.into_iter().map(|piece| piece.unwrap().len()).sum();
    assert_eq!(bytes, size, "{key:?}");
}

#[test]
fn wiped_member_does_not_count_toward_quorums_until_rebuilt() {
    with_cluster(3, 1, |harness| async move {
        let bucket = harness.bucket(Level::Quorum).await;
        put_objects(&harness, &bucket, "before").await;
        let before = harness.node(3).membership.identity();

        harness.crash(2);
        harness.cluster.wipe(World::node_id(3)).unwrap();
        harness.start(3).await;
        harness.sleep(30).await;

        let wiped = harness.node(3);
        let now = wiped.membership.identity();
        assert_eq!((now.node, now.cluster), (before.node, before.cluster));
        assert!(now.disk != before.disk && now.boot > before.boot + 1_000 && now.rebuilding);
        assert!(
            wiped.registry().bucket("tests").is_some(),
            "the node must have restored the registry"
        );
        // Two of three replicas accept the write, but one of them is rebuilding and does not count.
        let rejected = put(&harness.node(1), &bucket, "meanwhile", 100).await;
        assert!(matches!(rejected, Err(CatalogError::Unavailable { .. })), "{rejected:?}");

        harness.start(2).await;
        put_objects(&harness, &bucket, "after").await;
        harness.sleep(120).await;
        assert!(!wiped.membership.identity().rebuilding, "the node must be rebuilt");

        harness.crash(3);
        harness.start(3).await;
        assert!(
            !harness.node(3).membership.identity().rebuilding,
            "the completed rebuild must survive a restart"
        );
        assert_eq!(*harness.node(3).membership.verdict().borrow(), None);
        harness.crash(1);
        harness.crash(2);
        harness.sleep(6).await;
        let alone = bucket.at_level(Some(Level::Eventual)).unwrap();
        read_objects(&harness.node(3), &alone, "before").await;
        read_objects(&harness.node(3), &alone, "after").await;
    });
}

#[test]
fn skewed_node_timestamps_sloppy_writes_with_cluster_time() {
    with_cluster(3, 2, |harness| async move {
        let bucket = harness.bucket(Level::Eventual).await;
        harness.world().wall(World::node_id(1)).unwrap().jump(20_000);
        harness.sleep(8).await;

        let true_time = harness.node(2).environment().clock.wall().0;
        let timestamp = put(&harness.node(1), &bucket, "k", 100).await.unwrap().head.modified.0;
        assert!(timestamp.abs_diff(true_time) < 5_000, "{timestamp} is not near {true_time}");

        harness.crash(2);
        harness.crash(3);
        harness.sleep(6).await;
        let alone = put(&harness.node(1), &bucket, "k", 100).await.unwrap();
        harness.assert_is_now(alone.head.modified.0);

        harness.start(2).await;
        harness.start(3).await;
        harness.world().wall(World::node_id(1)).unwrap().set_right();
        harness.sleep(8).await;
        put(&harness.node(1), &bucket, "k", 100).await.unwrap();
    });
}

#[test]
fn corrected_clock_does_not_block_writes_to_a_single_replica() {
    with_cluster(3, 6, |harness| async move {
        let name = "alone".parse().unwrap();
        let owner = OwnerId("o".to_owned());
        let request = CreateBucket { n: Some(1), ..CreateBucket::new(name, owner, Level::Strict) };
        let registry = harness.node(1).registry().clone();
        let bucket = loop {
            match registry.create_bucket(request.clone()).await {
                Ok(bucket) => break bucket,
                Err(_) => harness.sleep(1).await,
            }
        };
        for number in [1, 2, 3] {
            harness.force_jump(number, 600_000);
            drop(put(&harness.node(number), &bucket, "stamped", 100).await);
            harness.world().wall(World::node_id(number)).unwrap().set_right();
        }
        harness.sleep(8).await;

        for key in 0..20 {
            put(&harness.node(1), &bucket, &format!("key {key}"), 100).await.unwrap();
        }
    });
}

#[test]
fn node_with_a_slow_clock_dates_writes_correctly() {
    with_cluster(3, 5, |harness| async move {
        let eventual = harness.bucket(Level::Eventual).await;
        let strict = eventual.at_level(Some(Level::Strict)).unwrap();
        harness.world().wall(World::node_id(1)).unwrap().jump(-60_000);
        harness.sleep(8).await;

        let true_time = harness.node(2).environment().clock.wall().0;
        for bucket in [&strict, &eventual] {
            for key in ["a", "b", "c"] {
                let put = put(&harness.node(1), bucket, key, 100).await.unwrap();
                assert!(put.head.modified.0.abs_diff(true_time) < 5_000, "{key}");
            }
        }
    });
}

#[test]
fn corrected_clock_does_not_block_writes() {
    with_cluster(3, 4, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        for jumped in [vec![1], vec![1, 2, 3]] {
            for number in &jumped {
                harness.force_jump(*number, 600_000);
            }
            // The coordinator generates a timestamp whether or not the write succeeds.
            drop(put(&harness.node(1), &bucket, "stamped", 100).await);
            for number in &jumped {
                harness.world().wall(World::node_id(*number)).unwrap().set_right();
            }
            harness.sleep(8).await;

            for number in 1..=3 {
                for key in ["a", "b", "c"] {
                    let key = format!("{key} of {number} after {}", jumped.len());
                    put(&harness.node(number), &bucket, &key, 100).await.unwrap();
                }
            }
        }
    });
}

#[test]
fn restarted_nodes_assign_timestamps_above_the_replaced_version() {
    with_cluster(3, 24, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        harness.pause_repair().await;
        (1..=3).for_each(|number| harness.force_jump(number, 3_600_000));
        put(&harness.node(1), &bucket, "k", 100).await.unwrap();
        for number in 1..=3 {
            harness.crash(number);
            harness.world().wall(World::node_id(number)).unwrap().set_right();
        }
        for number in 1..=3 {
            harness.start(number).await;
        }
        harness.sleep(8).await;

        let later = put(&harness.node(2), &bucket, "k", 200).await.unwrap().head.modified;

        harness.assert_is_now(later.0);
        let key = Key::new(b"k".to_vec()).unwrap();
        assert_eq!(
            harness.node(3).catalog.head_object(&bucket, &key, None).await.unwrap().0.size,
            200
        );
    });
}

#[test]
fn write_with_stale_bucket_settings_is_retried_with_the_new_settings() {
    with_cluster(3, 4, |harness| async move {
        let old = harness.bucket(Level::Eventual).await;
        put(&harness.node(2), &old, "k", 100).await.unwrap();

        let new = harness.node(3).registry().set_level(&old, Level::Strict).await.unwrap();
        let receipt = put(&harness.node(2), &old, "k", 200).await.unwrap();

        assert_eq!((new.epoch, new.level), (old.epoch + 1, Level::Strict));
        assert_eq!(receipt.served.level, Level::Strict);
        // A request that explicitly asks for a level that the bucket no longer allows is rejected.
        let explicit = old.at_level(Some(Level::Eventual)).unwrap();
        let rejected = put(&harness.node(2), &explicit, "k", 300).await.unwrap_err();
        assert!(matches!(rejected, CatalogError::Refused { .. }), "{rejected}");
        assert!(new.at_level(Some(Level::Quorum)).is_err());
        assert!(new.at_level(Some(Level::All)).is_ok());
    });
}

#[test]
fn sloppy_level_change_needs_all_members_and_names_the_missing_one() {
    with_cluster(3, 5, |harness| async move {
        let bucket = harness.bucket(Level::Quorum).await;
        harness.crash(3);
        harness.sleep(4).await;

        let rejected = harness.node(1).registry().set_level(&bucket, Level::All).await.unwrap_err();

        let RegistryError::Unavailable { outcome, reason } = rejected else { panic!("{rejected}") };
        assert_eq!(outcome, Outcome::None);
        let name = harness.node(1).coordinator.peers().name_of(World::node_id(3));
        assert!(reason.contains(&name), "{reason}");
    });
}

/// Sets a bucket's level, and retries until that succeeds.
async fn set_level(
    harness: &TestCluster,
    bucket: &BucketRecord,
    level: Level,
) -> Arc<BucketRecord> {
    let registry = harness.node(1).registry().clone();
    loop {
        match registry.set_level(bucket, level).await {
            Ok(bucket) => return bucket,
            Err(_) => harness.sleep(1).await,
        }
    }
}

#[test]
fn bucket_counts_as_sloppy_until_all_members_know_its_new_level() {
    with_cluster(3, 30, |harness| async move {
        let bucket = harness.bucket(Level::Eventual).await;
        let registry = harness.node(1).registry().clone();
        harness.partition(&[3], &[1, 2]);
        let first = registry.set_level(&bucket, Level::Strict).await.unwrap_err();
        assert!(
            matches!(first, RegistryError::Unavailable { outcome: Outcome::Unknown, .. }),
            "{first}"
        );
        assert_eq!(registry.bucket("tests").unwrap().level, Level::Strict);
        // A node that missed the change keeps accepting sloppy writes.
        put(&harness.node(3), &bucket, "k", 100).await.unwrap();

        let again = registry.set_level(&bucket, Level::Strict).await;

        assert!(matches!(again, Err(RegistryError::Unavailable { .. })), "{again:?}");
        harness.heal(&[3], &[1, 2]);
        set_level(&harness, &bucket, Level::Strict).await;
        let late = put(&harness.node(3), &bucket, "k", 200).await.unwrap();
        assert_eq!(late.served.level, Level::Strict);
    });
}

#[test]
fn majority_cannot_prove_a_recently_sloppy_bucket_empty() {
    with_cluster(3, 29, |harness| async move {
        let bucket = harness.bucket(Level::Eventual).await;
        harness.node(1).repair.inventory(OperatorCommand::Pause).await.unwrap();
        harness.partition(&[3], &[1, 2]);
        harness.sleep(6).await;
        put(&harness.node(3), &bucket, "k", 100).await.unwrap();
        // Waits until the node has stopped trying to replicate the write.
        harness.sleep(30).await;
        harness.heal(&[3], &[1, 2]);
        let strict = set_level(&harness, &bucket, Level::Strict).await;
        harness.partition(&[3], &[1, 2]);
        harness.sleep(6).await;
        let registry = harness.node(1).registry().clone();

        let early = registry.delete_bucket(&strict).await;

        assert!(matches!(early, Err(RegistryError::Unavailable { .. })), "{early:?}");
        harness.heal(&[3], &[1, 2]);
        let late = loop {
            match registry.delete_bucket(&strict).await {
                Err(RegistryError::Unavailable { .. } | RegistryError::BucketChanging) => {
                    harness.sleep(1).await;
                }
                late => break late,
            }
        };
        assert!(matches!(late, Err(RegistryError::BucketNotEmpty)), "{late:?}");
    });
}

#[test]
fn repaired_formerly_sloppy_bucket_can_be_deleted_with_a_member_down() {
    with_cluster(3, 31, |harness| async move {
        let bucket = harness.bucket(Level::Quorum).await;
        let strict = set_level(&harness, &bucket, Level::Strict).await;
        let node = harness.node(1);
        let since = node.coordinator.context().now();
        node.repair.inventory(OperatorCommand::Start { partition: None, since }).await.unwrap();
        harness.sleep(300).await;
        harness.crash(3);
        harness.sleep(6).await;

        node.registry().delete_bucket(&strict).await.unwrap();
    });
}

#[test]
fn deleted_bucket_is_collected_after_name_reuse_and_restart() {
    with_cluster(3, 32, |harness| async move {
        let old = harness.bucket(Level::Strict).await;
        let (catalog, key) = (harness.node(1).catalog.clone(), Key::new(UPLOADED).unwrap());
        let started = catalog.uploads().create(&old, key.clone(), NewObject::default()).await;
        let upload = started.unwrap().0;
        let mut body = ReadyBody::new(vec![7; 30_000]);
        catalog.uploads().put_part(&old, &key, upload, 1, &mut body).await.unwrap();
        catalog.uploads().abort(&old, &key, upload).await.unwrap();
        catalog.registry().delete_bucket(&old).await.unwrap();
        let new = harness.bucket(Level::Strict).await;
        assert_ne!(old.id, new.id);
        (1..=3).for_each(|number| harness.crash(number));
        for number in 1..=3 {
            harness.start(number).await;
        }

        harness.sleep(600).await;

        for node in harness.world().nodes() {
            let rows = harness.cluster.rows(node);
            let queued = rows.keys().filter(|(family, _)| *family == Family::Unrefs).count();
            assert_eq!(
                queued, 0,
                "{node} still has the upload's parts in its garbage collection queue"
            );
        }
    });
}

#[test]
fn changes_to_a_deleted_bucket_do_not_affect_its_successor() {
    with_cluster(3, 25, |harness| async move {
        let old = harness.bucket(Level::Strong).await;
        let node = harness.node(2);
        let registry = node.registry();
        registry.delete_bucket(&old).await.unwrap();
        let new = harness.bucket(Level::Strong).await;
        assert_ne!(old.id, new.id);

        let rejected = [
            registry.set_versioning(&old, Versioning::Enabled).await.map(drop),
            registry.set_lock(&old, LockRule::default()).await.map(drop),
            registry.set_level(&old, Level::Strict).await.map(drop),
            registry.delete_bucket(&old).await,
        ];

        for rejected in rejected {
            assert!(matches!(rejected, Err(RegistryError::NoSuchBucket)), "{rejected:?}");
        }
        assert_eq!(registry.bucket("tests").unwrap(), new);
    });
}

#[test]
fn sloppy_bucket_must_become_strict_before_strong() {
    with_cluster(3, 6, |harness| async move {
        let bucket = harness.bucket(Level::Quorum).await;
        let node = harness.node(1);
        let registry = node.registry();

        let rejected = registry.set_level(&bucket, Level::Strong).await.unwrap_err();
        assert!(
            matches!(&rejected, RegistryError::Refused { reason } if reason.contains("strict"))
        );

        registry.set_level(&bucket, Level::Strict).await.unwrap();
        let early = registry.set_level(&bucket, Level::Strong).await.unwrap_err();
        assert!(matches!(&early, RegistryError::Refused { reason } if reason.contains("repair")));

        let since = node.coordinator.context().now();
        node.repair.inventory(OperatorCommand::Start { partition: None, since }).await.unwrap();
        let strong = loop {
            match registry.set_level(&bucket, Level::Strong).await {
                Ok(strong) => break strong,
                Err(RegistryError::Refused { .. }) => harness.sleep(1).await,
                Err(other) => panic!("{other}"),
            }
        };
        assert_eq!(strong.level, Level::Strong);
    });
}

const UPLOADED: &str = "made/of parts";

/// Starts a multipart completion and disconnects after `timeout`.
async fn complete_and_disconnect(
    node: &Node,
    bucket: &BucketRecord,
    timeout: Duration,
) -> UploadId {
    let key = Key::new(UPLOADED.as_bytes().to_vec()).unwrap();
    let catalog = &node.catalog;
    let started = catalog.uploads().create(bucket, key.clone(), NewObject::default()).await;
    let upload = started.unwrap().0;
    let mut body = ReadyBody::new(vec![7; 30_000]);
    let part = catalog.uploads().put_part(bucket, &key, upload, 1, &mut body).await.unwrap();
    let named = vec![CompletedPart { number: 1, etag: part.head.etag, checksums: Vec::new() }];
    let completing = std::pin::pin!(catalog.uploads().complete(bucket, &key, upload, named.into()));
    let sleep = node.environment().clock.sleep(timeout);
    drop(futures_util::future::select(completing, sleep).await);
    upload
}

#[test]
fn interrupted_completion_is_atomic() {
    for level in [Level::Strict, Level::Eventual] {
        let interrupted = Arc::new(Mutex::new(0));
        let count = Arc::clone(&interrupted);
        with_cluster(3, 17, |harness| async move {
            let bucket = harness.bucket(level).await;
            let key = Key::new(UPLOADED.as_bytes().to_vec()).unwrap();
            for step in 0..40 {
                let (node, timeout) = (harness.node(1), Duration::from_millis(step));
                let upload = complete_and_disconnect(&node, &bucket, timeout).await;
                harness.sleep(1).await;
                let open = node.catalog.uploads().get(&bucket, &key, upload).await.is_ok();
                let created = node.catalog.head_object(&bucket, &key, None).await.is_ok();
                *count.lock() += u64::from(!open && !created);

                harness.sleep(if open { 1 } else { 120 }).await;

                let created = node.catalog.head_object(&bucket, &key, None).await.is_ok();
                assert_eq!(created, !open, "{level} after {timeout:?}");
                if open {
                    node.catalog.uploads().abort(&bucket, &key, upload).await.unwrap();
                } else {
                    assert_object_size(&node, &bucket, &key, 30_000).await;
                    node.catalog
                        .delete_object(&bucket, &key, DeletionRequest::default())
                        .await
                        .unwrap();
                }
            }
        });
        // At a sloppy level, the steps of a completion follow each other without waiting for
        // another node. A disconnect therefore need not interrupt any completion.
        let interrupted_count = *interrupted.lock();
        assert!(
            interrupted_count > 0 || level == Level::Eventual,
            "{level}: no completion was interrupted between its steps"
        );
    }
}

#[test]
fn abort_finishes_an_interrupted_completion() {
    let interrupted = Arc::new(Mutex::new(0));
    let count = Arc::clone(&interrupted);
    with_cluster(3, 18, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        let key = Key::new(UPLOADED.as_bytes().to_vec()).unwrap();
        for millis in 0..60 {
            if *count.lock() == 4 {
                break;
            }
            let node = harness.node(1);
            let upload =
                complete_and_disconnect(&node, &bucket, Duration::from_millis(millis)).await;
            harness.sleep(1).await;
            let open = node.catalog.uploads().get(&bucket, &key, upload).await.is_ok();
            let created = node.catalog.head_object(&bucket, &key, None).await.is_ok();
            *count.lock() += u64::from(!open && !created);

            let aborted = node.catalog.uploads().abort(&bucket, &key, upload).await;

            assert_eq!(aborted.is_ok(), open, "after {millis} ms: {aborted:?}");
            assert_eq!(node.catalog.head_object(&bucket, &key, None).await.is_ok(), !open);
            if !open {
                node.catalog
                    .delete_object(&bucket, &key, DeletionRequest::default())
                    .await
                    .unwrap();
            }
        }
    });
    assert!(*interrupted.lock() > 0, "no completion was interrupted between its steps");
}

fn conflicts_counted() -> u64 {
    let line = metrics::exposition();
    let line = line.lines().find(|line| line.starts_with("quorate_lww_conflicts_total "));
    line.and_then(|line| line.split(' ').nth(1)?.parse().ok()).unwrap_or_default()
}

#[test]
fn partitioned_writes_keep_one_winner_and_report_one_conflict() {
    (6..14).for_each(both_sides_write);
}

/// Writes the same keys several times on both sides of a network partition. Each key must report
/// exactly one lost write.
fn both_sides_write(seed: u64) {
    with_cluster(5, seed, |harness| async move {
        let bucket = harness.bucket(Level::Eventual).await;
        let (some, others) = ([1, 2], [3, 4, 5]);
        put(&harness.node(1), &bucket, "seen-by-both", 50).await.unwrap();
        harness.sleep(2).await;
        harness.partition(&some, &others);
        harness.sleep(5).await;
        for key in ["seen-by-both", "new"] {
            for size in [99, 100, 101] {
                put(&harness.node(1), &bucket, key, size).await.unwrap();
                harness.sleep(1).await;
            }
            for size in [102, 103, 104] {
                put(&harness.node(4), &bucket, key, size).await.unwrap();
            }
        }
        let before = conflicts_counted();
        harness.heal(&some, &others);
        harness.sleep(90).await;

        for key in ["seen-by-both", "new"] {
            let key = Key::new(key.as_bytes().to_vec()).unwrap();
            let all = bucket.at_level(Some(Level::All)).unwrap();
            harness.node(2).catalog.get_object(&all, &key, None).await.unwrap();
            harness.sleep(60).await;
            let history = harness.node(5).catalog.history(&bucket, &key).await.unwrap();
            let lost: Vec<Option<u64>> = history.lost.iter().map(|lost| lost.size).collect();
            assert_eq!(lost, [Some(101)], "{key:?} with seed {seed}");
            assert_eq!(history.current.unwrap().object.unwrap().0, 104);
            let LostWrite { lost_to, stamp, .. } = &history.lost[0];
            assert!(lost_to > stamp);
        }
        assert_eq!(conflicts_counted() - before, 2);
    });
}

#[test]
fn a_slow_disk_stalls_no_request_whose_quorum_does_not_need_it() {
    with_cluster(3, 7, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        let key = Key::new(b"large-0".to_vec()).unwrap();
        harness.slow_down(3, Duration::from_secs(2));
        let started = harness.world().time().elapsed();

        for number in 0..20 {
            put(&harness.node(1), &bucket, &format!("small-{number}"), 100).await.unwrap();
            put(&harness.node(2), &bucket, &format!("attached-{number}"), 2_000).await.unwrap();
            put(&harness.node(1), &bucket, &format!("large-{number}"), 30_000).await.unwrap();
            harness.node(1).catalog.get_object(&bucket, &key, None).await.unwrap();
        }
        let page = ListObjects { max: 1_000, ..ListObjects::default() };
        for number in 1..=2 {
            let listed = harness.node(number).catalog.list_objects(&bucket, &page).await.unwrap();
            assert_eq!(listed.entries.len(), 60);
        }

        let elapsed = harness.world().time().elapsed() - started;
        assert!(elapsed < Duration::from_secs(4), "80 requests took {elapsed:?}");
    });
}

#[test]
fn unresponsive_replica_delays_large_writes_only_briefly() {
    with_cluster(3, 31, |harness| async move {
        let bucket = harness.bucket(Level::Strong).await;
        put(&harness.node(1), &bucket, "before", 4 << 20).await.unwrap();
        harness.partition(&[1, 2], &[3]);

        for number in 0..3 {
            let started = harness.world().time().elapsed();
            put(&harness.node(1), &bucket, &format!("large-{number}"), 4 << 20).await.unwrap();
            let elapsed = harness.world().time().elapsed() - started;
            assert!(elapsed < Duration::from_secs(2), "put {number} took {elapsed:?}");
        }
    });
}

#[test]
fn stalled_readers_do_not_block_other_readers() {
    let options = ClusterOptions { nodes: 4, gateways: 1, ..ClusterOptions::default() };
    with_options(options, 25, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        let (key, size) = (Key::new(b"large".to_vec()).unwrap(), 5 << 20);
        put(&harness.node(1), &bucket, "large", size).await.unwrap();
        // The gateway stores no data, so it reads everything from the nearest replica.
        let gateway = harness.node(4);
        let mut stalled = Vec::new();
        for _ in 0..40 {
            let reader = gateway.catalog.get_object(&bucket, &key, None).await.unwrap();
            let mut body = reader.read(0..reader.head.size);
            body.next().await.unwrap().unwrap();
            stalled.push(body);
        }
        harness.sleep(1).await;
        let started = harness.world().time().elapsed();

        assert_object_size(&gateway, &bucket, &key, size).await;

        let elapsed = harness.world().time().elapsed() - started;
        assert!(
            elapsed < STALL_MAX,
            "the read took {elapsed:?} with {} stalled readers",
            stalled.len()
        );
    });
}

#[test]
fn writes_that_overload_a_disk_are_rejected_immediately() {
    with_cluster(1, 8, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        harness.slow_down(1, Duration::from_secs(3));
        let node = harness.node(1);
        let started = harness.world().time().elapsed();
        let deletes = (0..7_000).map(|number| {
            let key = Key::new(format!("k-{number}").into_bytes()).unwrap();
            let (node, bucket, harness) =
                (Arc::clone(&node), Arc::clone(&bucket), Arc::clone(&harness));
            async move {
                let deleted =
                    node.catalog.delete_object(&bucket, &key, DeletionRequest::default()).await;
                (deleted, harness.world().time().elapsed() - started)
            }
        });

        let responses = futures_util::future::join_all(deletes).await;

        let rejected: Vec<Duration> = responses
            .iter()
            .filter(|(deleted, _)| matches!(deleted, Err(CatalogError::SlowDown { .. })))
            .map(|(_, at)| *at)
            .collect();
        assert!(rejected.len() > 500, "only {} requests were rejected", rejected.len());
        assert!(
            rejected.iter().all(|at| *at < Duration::from_millis(100)),
            "a request was rejected too late"
        );
        assert!(responses.iter().filter(|(deleted, _)| deleted.is_ok()).count() > 5_000);
    });
}

#[test]
fn minority_of_replicas_cannot_report_a_key_as_absent() {
    with_cluster(3, 19, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        harness.crash(1);
        put(&harness.node(2), &bucket, "written", 100).await.unwrap();
        harness.start(1).await;
        harness.crash(2);
        harness.crash(3);
        harness.sleep(6).await;

        for key in ["written", "never written"] {
            let key = Key::new(key.as_bytes().to_vec()).unwrap();
            let read = harness.node(1).catalog.head_object(&bucket, &key, None).await.map(drop);
            assert!(matches!(read, Err(CatalogError::Unavailable { .. })), "{key:?}: {read:?}");
        }
    });
}

#[test]
fn strict_bucket_uses_no_fallback_nodes() {
    with_cluster(5, 20, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        harness.crash(4);
        harness.crash(5);
        harness.sleep(6).await;
        let (mut accepted, mut rejected) = (0, 0);

        for number in 0..30 {
            match put(&harness.node(1), &bucket, &format!("k-{number}"), 100).await {
                Ok(_) => accepted += 1,
                Err(CatalogError::Unavailable { .. }) => rejected += 1,
                Err(other) => panic!("{other}"),
            }
        }

        // Three of the ten possible replica sets contain both nodes that are down.
        assert!(accepted > 0 && rejected > 0, "{accepted} accepted, {rejected} rejected");
    });
}

#[test]
fn write_through_a_slow_clock_supersedes_earlier_writes() {
    with_cluster(3, 21, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        harness.world().wall(World::node_id(1)).unwrap().jump(-3_000);
        harness.sleep(8).await;
        for number in 0..20 {
            let name = format!("k-{number}");
            harness.partition(&[1], &[2, 3]);
            harness.sleep(1).await;
            put(&harness.node(2), &bucket, &name, 100).await.unwrap();
            harness.heal(&[1], &[2, 3]);
            harness.node(1).coordinator.context().time().accept_system_clock();

            put(&harness.node(1), &bucket, &name, 200).await.unwrap();

            let key = Key::new(name.into_bytes()).unwrap();
            for via in 1..=3 {
                let head =
                    harness.node(via).catalog.head_object(&bucket, &key, None).await.unwrap();
                assert_eq!(head.0.size, 200, "{key:?} via {via}");
            }
        }
        let again = "a write is versioned again above a newer write";
        let passed = harness.cluster.coverage().passed();
        assert!(
            passed.get(again).is_some_and(|times| *times > 0),
            "no write conflicted with a newer version"
        );
    });
}

#[test]
fn late_completion_does_not_overwrite_a_newer_write() {
    with_cluster(3, 22, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        let key = Key::new(UPLOADED.as_bytes().to_vec()).unwrap();
        let mut overwritten = 0;
        for millis in 10..80 {
            let node = harness.node(1);
            let upload =
                complete_and_disconnect(&node, &bucket, Duration::from_millis(millis)).await;
            let closed = node.catalog.uploads().get(&bucket, &key, upload).await.is_err();
            if closed && node.catalog.head_object(&bucket, &key, None).await.is_ok() {
                overwritten += 1;
                put(&node, &bucket, UPLOADED, 50).await.unwrap();
                harness.sleep(120).await;
                assert_object_size(&node, &bucket, &key, 50).await;
            }
            if overwritten == 8 {
                break;
            }
            drop(node.catalog.uploads().abort(&bucket, &key, upload).await);
            drop(node.catalog.delete_object(&bucket, &key, DeletionRequest::default()).await);
        }
        assert!(overwritten > 0, "no completion was interrupted after creating its object");
    });
}

/// Crashes node 1 during a multipart completion, and then restarts the node. At the time of the
/// crash, the object exists but the upload is not yet marked as completed.
async fn crash_before_marking_upload(
    harness: &TestCluster,
    bucket: &Arc<BucketRecord>,
) -> (UploadId, Vec<CompletedPart>) {
    crash_completion_at(harness, bucket, "object created, upload not marked").await
}

/// Crashes node 1 at `point` during a multipart completion, and then restarts the node.
async fn crash_completion_at(
    harness: &TestCluster,
    bucket: &Arc<BucketRecord>,
    point: &'static str,
) -> (UploadId, Vec<CompletedPart>) {
    let key = Key::new(UPLOADED).unwrap();
    let (node, catalog) = (World::node_id(1), harness.node(1).catalog.clone());
    let started = catalog.uploads().create(bucket, key.clone(), NewObject::default()).await;
    let upload = started.unwrap().0;
    let mut body = ReadyBody::new(vec![7; 30_000]);
    let part = catalog.uploads().put_part(bucket, &key, upload, 1, &mut body).await.unwrap();
    let named = vec![CompletedPart { number: 1, etag: part.head.etag, checksums: Vec::new() }];
    harness.cluster.coverage().arm(ArmedCrash { node, point });
    let (bucket, parts) = (Arc::clone(bucket), named.clone());
    let work = async move {
        drop(catalog.uploads().complete(&bucket, &key, upload, parts.into()).await);
    };
    harness.node(1).environment().tasks.spawn("completion", Box::pin(work)).detach();
    while harness.cluster.node(node).is_some() {
        harness.world().time().sleep(Duration::from_millis(10)).await;
    }
    harness.start(1).await;
    (upload, named)
}

#[test]
fn repeated_completion_does_not_overwrite_newer_writes_on_diverged_replicas() {
    with_cluster(3, 23, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        let key = Key::new(UPLOADED).unwrap();
        let (upload, named) = crash_before_marking_upload(&harness, &bucket).await;
        put(&harness.node(2), &bucket, UPLOADED, 50).await.unwrap();
        harness.partition(&[3], &[1, 2]);
        put(&harness.node(3), &bucket, UPLOADED, 60).await.unwrap_err();
        harness.heal(&[3], &[1, 2]);

        let catalog = &harness.node(3).catalog;
        while catalog.uploads().complete(&bucket, &key, upload, named.clone().into()).await.is_err()
        {
            harness.world().time().sleep(Duration::from_millis(10)).await;
        }

        assert_object_size(&harness.node(2), &bucket, &key, 60).await;
    });
}

#[test]
fn a_repeated_completion_replaces_no_later_version() {
    for versioning in [Versioning::Suspended, Versioning::Enabled] {
        with_cluster(3, 25, |harness| async move {
            let bucket = harness.bucket(Level::Strong).await;
            let key = Key::new(UPLOADED).unwrap();
            let (upload, named) = crash_before_marking_upload(&harness, &bucket).await;
            let catalog = harness.node(2).catalog.clone();
            let bucket = loop {
                match catalog.registry().set_versioning(&bucket, versioning).await {
                    Ok(bucket) => break bucket,
                    Err(_) => harness.sleep(1).await,
                }
            };
            put(&harness.node(2), &bucket, UPLOADED, 50).await.unwrap();

            drop(catalog.uploads().complete(&bucket, &key, upload, named.into()).await);

            assert_object_size(&harness.node(3), &bucket, &key, 50).await;
        });
    }
}

#[test]
fn interrupted_completion_succeeds_after_the_old_object_is_retagged() {
    for level in [Level::Strict, Level::Eventual, Level::Strong] {
        with_cluster(3, 27, |harness| async move {
            let bucket = harness.bucket(level).await;
            let key = Key::new(UPLOADED).unwrap();
            put(&harness.node(1), &bucket, UPLOADED, 50).await.unwrap();
            harness.sleep(2).await;
            let point = "completion recorded, object not created";
            let (upload, named) = crash_completion_at(&harness, &bucket, point).await;
            let catalog = harness.node(2).catalog.clone();
            let tags = Tags::new([("a".into(), "b".into())], 10).unwrap();
            let tag = Arc::new(move |old: &ObjectSettings| {
                Ok(ObjectSettings { tags: tags.clone(), ..old.clone() })
            });
            catalog.change_object_settings(&bucket, &key, None, tag).await.unwrap();
            if catalog.may_share_bytes(&bucket) {
                let same = Arc::new(|old: &ObjectSettings| Ok(old.clone()));
                catalog.replace_headers(&bucket, &key, Vec::new(), same).await.unwrap();
            }
            harness.sleep(5).await;

            let catalog = harness.node(1).catalog.clone();
            catalog.uploads().complete(&bucket, &key, upload, named.into()).await.unwrap();

            assert_object_size(&harness.node(1), &bucket, &key, 30_000).await;
        });
    }
}

#[test]
fn undecidable_completion_returns_an_unknown_outcome() {
    for aborts_first in [false, true] {
        with_cluster(3, 28, |harness| async move {
            let bucket = harness.bucket(Level::Strong).await;
            let key = Key::new(UPLOADED).unwrap();
            let (upload, named) = crash_before_marking_upload(&harness, &bucket).await;
            let catalog = harness.node(2).catalog.clone();
            put(&harness.node(2), &bucket, UPLOADED, 50).await.unwrap();
            if aborts_first {
                let aborted = catalog.uploads().abort(&bucket, &key, upload).await;
                assert!(matches!(aborted, Err(CatalogError::NoSuchUpload)), "{aborted:?}");
            }

            for _ in 0..2 {
                let again = catalog.uploads().complete(&bucket, &key, upload, named.clone().into());
                let again = again.await.unwrap_err();
                let CatalogError::Unavailable { outcome, reason } = again else {
                    panic!("{again}")
                };
                assert_eq!(outcome, Outcome::Unknown);
                assert!(reason.contains("cannot determine whether"), "{reason}");
            }
            assert_object_size(&harness.node(3), &bucket, &key, 50).await;
        });
    }
}

#[test]
fn completion_replaces_an_object_with_a_future_timestamp() {
    with_cluster(3, 26, |harness| async move {
        let bucket = harness.bucket(Level::Eventual).await;
        let key = Key::new(UPLOADED).unwrap();
        harness.force_jump(1, 600_000);
        put(&harness.node(1), &bucket, UPLOADED, 50).await.unwrap();
        harness.world().wall(World::node_id(1)).unwrap().set_right();
        harness.sleep(30).await;
        let catalog = harness.node(2).catalog.clone();
        let upload = catalog.uploads().create(&bucket, key.clone(), NewObject::default()).await;
        let upload = upload.unwrap().0;
        let mut body = ReadyBody::new(vec![7; 30_000]);
        let part = catalog.uploads().put_part(&bucket, &key, upload, 1, &mut body).await.unwrap();

        let named = vec![CompletedPart { number: 1, etag: part.head.etag, checksums: Vec::new() }];
        catalog.uploads().complete(&bucket, &key, upload, named.into()).await.unwrap();

        assert_object_size(&harness.node(2), &bucket, &key, 30_000).await;
    });
}

#[test]
fn repeated_completion_does_not_resurrect_a_purged_object() {
    let repair =
        RepairSettings { interval: Duration::from_secs(5), purge_lag: Duration::from_secs(15) };
    for level in [Level::Strict, Level::Eventual, Level::Strong] {
        let options = ClusterOptions { repair, ..ClusterOptions::default() };
        with_options(options, 24, |harness| async move {
            let bucket = harness.bucket(level).await;
            let key = Key::new(UPLOADED).unwrap();
            let (upload, named) = crash_before_marking_upload(&harness, &bucket).await;
            harness
                .node(2)
                .catalog
                .delete_object(&bucket, &key, DeletionRequest::default())
                .await
                .unwrap();
            let holds = |node| {
                let rows = harness.cluster.rows(node);
                rows.keys().any(|(family, _)| *family == Family::Objects)
            };
            while harness.world().nodes().into_iter().any(holds) {
                harness.sleep(1).await;
            }

            let catalog = &harness.node(2).catalog;
            let again = catalog.uploads().complete(&bucket, &key, upload, named.into()).await;

            let unknown =
                matches!(again, Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }));
            assert!(unknown, "{level}: {again:?}");
            let found = catalog.head_object(&bucket, &key, None).await;
            assert!(matches!(found, Err(CatalogError::NoSuchKey)), "{level}: {found:?}");
        });
    }
}

/// A body of zeros that pauses once, when `pause_at` bytes remain.
struct SlowBody {
    left: u64,
    pause_at: u64,
    world: Arc<World>,
    sleep: Duration,
}

#[boxed]
impl BodySource for SlowBody {
    fn length(&self) -> Option<u64> {
        None
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        if self.left == self.pause_at {
            self.world.time().sleep(self.sleep).await;
        }
        let piece = self.left.min(256 << 10);
        self.left -= piece;
        Ok((piece > 0).then(|| vec![0; usize::try_from(piece).unwrap()].into()))
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        Ok(VerifiedBody { md5: BodyMd5::Known([7; 16]), checksums: Vec::new() })
    }
}

#[test]
fn extents_of_a_slow_upload_are_not_collected_as_orphans() {
    with_cluster(3, 23, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        let node = harness.node(1);
        let key = Key::new(b"slow".to_vec()).unwrap();
        // The first extent is already sealed when the pause starts.
        let (left, pause_at) = (EXTENT_BYTES_MAX + (1 << 20), 1 << 19);
        let (world, sleep) = (Arc::clone(harness.world()), Duration::from_secs(200));
        let mut body = SlowBody { left, pause_at, world, sleep };

        node.catalog
            .put_object(
                &bucket,
                key.clone(),
                NewObject::default(),
                WriteCondition::Always,
                &mut body,
            )
            .await
            .unwrap();

        harness.sleep(200).await;
        assert_object_size(&node, &bucket, &key, usize::try_from(left).unwrap()).await;
    });
}

/// A body whose client disconnects after the given number of bytes.
struct DisconnectingBody(u64);

#[boxed]
impl BodySource for DisconnectingBody {
    fn length(&self) -> Option<u64> {
        None
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let piece = self.0.min(256 << 10);
        self.0 -= piece;
        match piece {
            0 => Err(BodyError::Broken { reason: "the client disconnected".to_owned() }),
            piece => Ok(Some(vec![0; usize::try_from(piece).unwrap()].into())),
        }
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        Ok(VerifiedBody { md5: BodyMd5::Known([7; 16]), checksums: Vec::new() })
    }
}

#[test]
fn aborted_upload_is_freed_while_a_replica_is_down() {
    with_cluster(3, 41, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        harness.crash(3);
        harness.sleep(10).await;
        let node = harness.node(1);
        let key = Key::new("k").unwrap();

        // The first extent is sealed before the client disconnects.
        let mut body = DisconnectingBody(EXTENT_BYTES_MAX + (1 << 20));
        let put = node
            .catalog
            .put_object(&bucket, key, NewObject::default(), WriteCondition::Always, &mut body)
            .await;

        assert!(matches!(put, Err(CatalogError::Body(_))), "{put:?}");
        harness.sleep(20).await;
        for number in [1, 2] {
            let rows = harness.cluster.rows(World::node_id(number));
            let held = rows.keys().filter(|(family, _)| *family == Family::Extents).count();
            assert_eq!(held, 0, "on node {number}");
        }
    });
}

#[test]
fn overwritten_object_is_freed_on_time_after_the_clocks_were_ahead() {
    with_cluster(3, 43, |harness| async move {
        let bucket = harness.bucket(Level::Strong).await;
        let wall = |number| harness.world().wall(World::node_id(number)).unwrap();
        let extents = || {
            let rows = harness.cluster.rows(World::node_id(1));
            rows.keys().filter(|(family, _)| *family == Family::Extents).count()
        };
        put(&harness.node(1), &bucket, "k", 30_000).await.unwrap();
        (1..=3).for_each(|number| harness.force_jump(number, 3 * 3_600_000));
        // A fence keeps the HLC ahead after the correction. No row belongs to its partition.
        for node in [1, 2, 3].map(|number| harness.node(number)) {
            let fences = &node.coordinator.replica().local_status().watermarks;
            fences.raise_fence(Partition(9_999), node.coordinator.context().now()).await.unwrap();
        }
        put(&harness.node(1), &bucket, "stamped", 10).await.unwrap();
        (1..=3).for_each(|number| wall(number).set_right());
        harness.sleep(8).await;
        assert!(extents() > 0);

        put(&harness.node(1), &bucket, "k", 10).await.unwrap();

        harness.sleep(300).await;
        assert_eq!(extents(), 0);
    });
}

#[test]
fn reader_of_an_overwritten_object_gets_the_full_grace_period() {
    let defaults = ClusterOptions::default();
    let hours = |hours: u64| Duration::from_secs(hours * 3_600);
    let collection = GcSettings { read_grace: hours(6), ..defaults.collection };
    with_options(ClusterOptions { collection, ..defaults }, 42, |harness| async move {
        let bucket = harness.bucket(Level::Strong).await;
        put(&harness.node(1), &bucket, "k", 30_000).await.unwrap();
        let key = Key::new("k").unwrap();
        let reader = harness.node(2).catalog.get_object(&bucket, &key, None).await.unwrap();
        put(&harness.node(1), &bucket, "k", 10).await.unwrap();

        // After this wait, each replica's fence (the timestamp below which it rejects writes) is
        // past the first write.
        harness.sleep(hours(4).as_secs()).await;

        let pieces: Vec<_> = reader.read(0..reader.head.size).collect().await;
        let size: usize = pieces.into_iter().map(|piece| piece.unwrap().len()).sum();
        assert_eq!(size, 30_000);
    });
}

#[test]
fn versioning_is_acknowledged_only_when_no_quorum_can_write_without_it() {
    with_cluster(5, 31, |harness| async move {
        let bucket = harness.bucket(Level::Strong).await;
        let registry = harness.node(1).registry().clone();
        harness.partition(&[4, 5], &[1, 2, 3]);

        for _ in 0..3 {
            let rejected = registry.set_versioning(&bucket, Versioning::Enabled).await;
            assert!(matches!(rejected, Err(RegistryError::Unavailable { .. })), "{rejected:?}");
        }

        harness.heal(&[4, 5], &[1, 2, 3]);
        harness.sleep(5).await;
        let bucket = registry.set_versioning(&bucket, Versioning::Enabled).await.unwrap();
        assert!(bucket.is_versioned());
    });
}

#[test]
fn null_version_is_deleted_permanently_after_versioning_is_enabled() {
    with_cluster(3, 32, |harness| async move {
        let before = harness.bucket(Level::Strong).await;
        put(&harness.node(1), &before, "k", 100).await.unwrap();
        let (catalog, key) = (harness.node(2).catalog.clone(), Key::new("k").unwrap());
        let bucket = catalog.registry().set_versioning(&before, Versioning::Enabled).await.unwrap();

        // This request uses the bucket settings from before versioning was enabled.
        let deletion =
            DeletionRequest { version: Some(VersionId::Null), ..DeletionRequest::default() };
        catalog.delete_object(&before, &key, deletion).await.unwrap();

        let left =
            catalog.list_versions(&bucket, &ListVersions { max: 10, ..<_>::default() }).await;
        assert!(left.unwrap().entries.is_empty());
    });
}

#[test]
fn scan_returns_each_prefix_once_and_fills_its_pages() {
    with_cluster(3, 33, |harness| async move {
        let bucket = harness.bucket(Level::Quorum).await;
        let node = harness.node(1);
        let name = |number: usize| format!("{:03}/{}", number % 200, number / 200);
        let keys: Vec<Key> = (0..2_000).map(|number| Key::new(name(number)).unwrap()).collect();
        for some in keys.chunks(100) {
            let how = || (Level::Quorum, KvBase::Anything);
            let put_objects =
                some.iter().map(|key| node.catalog.kv().put(&bucket, key, how(), "v".into()));
            for put in futures_util::future::join_all(put_objects).await {
                put.unwrap();
            }
        }
        harness.sleep(2).await;

        let (mut listed, mut sizes, mut from) = (Vec::new(), Vec::new(), Some(Bytes::new()));
        while let Some(start) = from {
            let delimiter = Some("/".into());
            let scan = KvScan { delimiter, from: start, max: 180, ..KvScan::default() };
            let page = node.catalog.kv().list(&bucket, Level::Quorum, scan.into()).await.unwrap();
            sizes.push(page.entries.len());
            listed.extend(page.entries.into_iter().map(|entry| match entry {
                KvListed::Prefix(prefix) => prefix,
                KvListed::Key(key, ..) => panic!("{key:?} is listed without its prefix"),
            }));
            from = page.next;
        }

        let prefix = |number: usize| Bytes::from(format!("{number:03}/"));
        assert_eq!(listed, (0..200).map(prefix).collect::<Vec<_>>());
        assert_eq!(sizes, [180, 20]);
    });
}

#[test]
fn slow_clock_does_not_backdate_the_end_of_sloppy_writes() {
    with_cluster(3, 6, |harness| async move {
        let bucket = harness.bucket(Level::Quorum).await;
        harness.world().wall(World::node_id(1)).unwrap().jump(-60_000);
        // This verification would count if the slow clock dated the end.
        let (node, partition) = (harness.node(2), None);
        let since = node.coordinator.context().now();
        node.repair.inventory(OperatorCommand::Start { partition, since }).await.unwrap();
        harness.sleep(30).await;
        node.registry().set_level(&bucket, Level::Strict).await.unwrap();

        let rejected = node.registry().set_level(&bucket, Level::Strong).await.unwrap_err();

        assert!(rejected.to_string().contains("have not been verified"), "{rejected}");
    });
}

#[test]
fn concurrent_init_on_all_nodes_creates_one_cluster() {
    simulate(async {
        let world = World::new(Seed(2), WorldOptions::default());
        let cluster = Cluster::new(&world, ClusterOptions::default(), Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        let nodes = cluster.all_up(Duration::from_secs(10)).await.unwrap();
        let partitions = PartitionCount::new(16).unwrap();
        let timeout = Duration::from_secs(30);

        let inits = nodes.iter().map(|node| node.membership.init(nodes.len(), partitions, timeout));
        let layouts = join_all(inits).await;

        let clusters: BTreeSet<_> =
            layouts.into_iter().map(|layout| layout.unwrap().cluster()).collect();
        assert!(nodes.len() > 1 && clusters.len() == 1, "{clusters:?}");
        world.shut_down();
        cluster.clear();
    })
    .unwrap();
}

#[test]
fn root_credential_is_created_once_and_keeps_its_owner_id_when_rotated() {
    with_cluster(3, 2, |harness| async move {
        let nodes = [1, 2, 3].map(|number| harness.node(number));
        let creations = nodes.iter().map(|node| node.registry().keep_root("ada", "12345678"));
        for created in join_all(creations).await {
            created.unwrap();
        }
        let registry = &nodes[0].registry();
        let owner = registry.credential("ada").unwrap().owner.clone();

        assert_eq!(registry.keep_root("ada", "12345678").await.unwrap(), RootChange::None);
        assert_eq!(registry.keep_root("ada", "87654321").await.unwrap(), RootChange::Secret);
        assert_eq!(registry.credential("ada").unwrap().owner, owner);
        assert_eq!(registry.keep_root("bob", "12345678").await.unwrap(), RootChange::Created);
        assert_eq!(registry.end_former_roots("bob", None).await.unwrap(), ["ada"]);

        for node in &nodes {
            assert!(node.registry().credential("ada").is_none());
            assert_eq!(node.registry().credential_of(&owner).unwrap().access_key_id, "bob");
        }
    });
}
