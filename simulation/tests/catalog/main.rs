//! Catalog tests on a simulated cluster: consistency levels, bucket changes, write conflicts, clock
//! skew, lost data directories and slow disks.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate::blob::{EXTENT_BYTES_MAX, STALL_MAX};
use quorate::catalog::{
    BodyError, BodyMd5, BodySource, CatalogError, CompletedPart, DeletionRequest, GcSettings,
    KvBase, KvEntry, KvScan, ListObjects, ListVersions, LostWrite, NewObject, ObjectSettings,
    PutReceipt, VerifiedBody, VersionId, WriteCondition,
};
use quorate::env::metrics;
use quorate::node::Node;
use quorate::registry::settings::Tags;
use quorate::registry::{
    BucketRecord, CreateBucket, LockRule, OwnerId, RegistryError, RootChange, Versioning,
};
use quorate::replication::{Level, OperatorCommand, Outcome, RepairSettings};
use quorate::ring::PartitionCount;
use quorate::store::Family;
use quorate::types::{Key, NodeId, UploadId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions, Started};
use quorate_simulation::coverage::Armed;
use quorate_simulation::entropy::Seed;
use quorate_simulation::tasks::SimTasks;
use quorate_simulation::world::{World, WorldOptions, simulate};

/// A running cluster and the task schedulers of its nodes.
struct Rig {
    cluster: Arc<Cluster>,
    tasks: Arc<Mutex<BTreeMap<NodeId, Arc<SimTasks>>>>,
}

impl Rig {
    fn world(&self) -> &Arc<World> {
        self.cluster.world()
    }

    async fn pause(&self, seconds: u64) {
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

    fn slow_down(&self, number: u8, by: Duration) {
        self.tasks.lock().get(&World::node_id(number)).unwrap().slow_down(by);
    }

    /// Partitions two groups of nodes from each other.
    fn split(&self, some: &[u8], others: &[u8]) {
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
            if let Ok(bucket) = first.directory.create_bucket(request.clone()).await {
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
fn with_cluster<F: Future<Output = ()>>(nodes: u8, seed: u64, test: impl FnOnce(Arc<Rig>) -> F) {
    with_options(ClusterOptions { nodes, ..ClusterOptions::default() }, seed, test);
}

fn with_options<F: Future<Output = ()>>(
    options: ClusterOptions,
    seed: u64,
    test: impl FnOnce(Arc<Rig>) -> F,
) {
    let run = async move {
        let world = World::new(Seed(seed), WorldOptions::default());
        let tasks: Arc<Mutex<BTreeMap<NodeId, Arc<SimTasks>>>> = Arc::default();
        let known = Arc::clone(&tasks);
        let started: Started =
            Box::new(move |_, sim| drop(known.lock().insert(sim.node, Arc::clone(&sim.tasks))));
        let cluster = Cluster::new(&world, options, started).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        cluster.init().await.unwrap();
        let rig = Arc::new(Rig { cluster: Arc::clone(&cluster), tasks });
        rig.pause(3).await;
        test(rig).await;
        world.shut_down();
        assert_eq!(world.panics(), Vec::<String>::new());
        assert_eq!(cluster.failures(), Vec::<String>::new());
        cluster.clear();
    };
    simulate(Box::pin(run)).unwrap();
}

#[test]
fn a_cluster_of_more_members_than_gossip_carries_is_refused_at_once() {
    simulate(async {
        let world = World::new(Seed(1), WorldOptions::default());
        let cluster = Cluster::new(&world, ClusterOptions::default(), Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        let nodes = cluster.all_up(Duration::from_secs(10)).await.unwrap();
        let partitions = PartitionCount::new(16).unwrap();

        let refused = nodes[0].membership.init(441, partitions, Duration::from_secs(60)).await;

        let reason = refused.unwrap_err().to_string();
        assert_eq!(reason, "a cluster of 441 nodes is too large: gossip carries 440 members");
        world.shut_down();
        cluster.clear();
    })
    .unwrap();
}

const SIZES: [usize; 3] = [100, 2_000, 30_000];

async fn puts(rig: &Rig, bucket: &BucketRecord, word: &str) {
    for number in 0..12 {
        let key = format!("{word}-{number}");
        put(&rig.node(1), bucket, &key, SIZES[number % 3]).await.unwrap();
    }
}

/// Reads all objects that [`puts`] wrote and checks their sizes.
async fn gets(node: &Node, bucket: &BucketRecord, word: &str) {
    for number in 0..12 {
        let key = Key::new(format!("{word}-{number}").into_bytes()).unwrap();
        gets_all(node, bucket, &key, SIZES[number % 3]).await;
    }
}

async fn gets_all(node: &Node, bucket: &BucketRecord, key: &Key, size: usize) {
    let reader = node.catalog.get_object(bucket, key, None).await.unwrap();
    let bytes: Vec<_> = reader.read(0..reader.head.size).collect().await;
    let bytes: usize = bytes.into_iter().map(|piece| piece.unwrap().len()).sum();
    assert_eq!(bytes, size, "{key:?}");
}

#[test]
fn an_emptied_member_takes_writes_and_counts_for_none_until_it_is_rebuilt() {
    with_cluster(3, 1, |rig| async move {
        let bucket = rig.bucket(Level::Quorum).await;
        puts(&rig, &bucket, "before").await;
        let was = rig.node(3).membership.identity();

        rig.crash(2);
        rig.cluster.wipe(World::node_id(3)).unwrap();
        rig.start(3).await;
        rig.pause(30).await;

        let emptied = rig.node(3);
        let now = emptied.membership.identity();
        assert_eq!((now.node, now.cluster), (was.node, was.cluster));
        assert!(now.disk != was.disk && now.boot > was.boot + 1_000 && now.rebuilding);
        assert!(
            emptied.directory.bucket("tests").is_some(),
            "the node must have restored the registry"
        );
        // Two of three replicas accept the write, but one of them is rebuilding and does not count.
        let refused = put(&rig.node(1), &bucket, "meanwhile", 100).await;
        assert!(matches!(refused, Err(CatalogError::Unavailable { .. })), "{refused:?}");

        rig.start(2).await;
        puts(&rig, &bucket, "after").await;
        rig.pause(120).await;
        assert!(!emptied.membership.identity().rebuilding, "the node must be rebuilt");

        rig.crash(3);
        rig.start(3).await;
        assert!(
            !rig.node(3).membership.identity().rebuilding,
            "the completed rebuild must survive a restart"
        );
        assert_eq!(*rig.node(3).membership.verdict().borrow(), None);
        rig.crash(1);
        rig.crash(2);
        rig.pause(6).await;
        let alone = bucket.at_level(Some(Level::Eventual)).unwrap();
        gets(&rig.node(3), &alone, "before").await;
        gets(&rig.node(3), &alone, "after").await;
    });
}

#[test]
fn a_node_with_a_wrong_clock_stamps_no_sloppy_write() {
    with_cluster(3, 2, |rig| async move {
        let bucket = rig.bucket(Level::Eventual).await;
        rig.world().wall(World::node_id(1)).unwrap().jump(20_000);
        rig.pause(8).await;

        let honest = rig.node(2).seams.clock.wall().0;
        let stamped = put(&rig.node(1), &bucket, "k", 100).await.unwrap().head.modified.0;
        assert!(stamped.abs_diff(honest) < 5_000, "{stamped} is not near {honest}");

        rig.crash(2);
        rig.crash(3);
        rig.pause(6).await;
        let alone = put(&rig.node(1), &bucket, "k", 100).await.unwrap_err().to_string();
        assert!(alone.contains("CLOCK_SKEW"), "{alone}");

        rig.start(2).await;
        rig.start(3).await;
        rig.world().wall(World::node_id(1)).unwrap().set_right();
        rig.pause(8).await;
        put(&rig.node(1), &bucket, "k", 100).await.unwrap();
    });
}

#[test]
fn a_clock_that_was_ahead_keeps_nobody_from_writing_to_an_only_owner() {
    with_cluster(3, 6, |rig| async move {
        let name = "alone".parse().unwrap();
        let owner = OwnerId("o".to_owned());
        let request = CreateBucket { n: Some(1), ..CreateBucket::new(name, owner, Level::Strict) };
        let directory = rig.node(1).directory.clone();
        let bucket = loop {
            match directory.create_bucket(request.clone()).await {
                Ok(bucket) => break bucket,
                Err(_) => rig.pause(1).await,
            }
        };
        for number in [1, 2, 3] {
            rig.world().wall(World::node_id(number)).unwrap().jump(600_000);
            drop(put(&rig.node(number), &bucket, "stamped", 100).await);
            rig.world().wall(World::node_id(number)).unwrap().set_right();
        }
        rig.pause(8).await;

        for key in 0..20 {
            put(&rig.node(1), &bucket, &format!("key {key}"), 100).await.unwrap();
        }
    });
}

#[test]
fn a_node_with_a_slow_clock_passes_writes_on() {
    with_cluster(3, 5, |rig| async move {
        let eventual = rig.bucket(Level::Eventual).await;
        let strict = eventual.at_level(Some(Level::Strict)).unwrap();
        rig.world().wall(World::node_id(1)).unwrap().jump(-60_000);
        rig.pause(8).await;

        let honest = rig.node(2).seams.clock.wall().0;
        for bucket in [&strict, &eventual] {
            for key in ["a", "b", "c"] {
                let put = put(&rig.node(1), bucket, key, 100).await.unwrap();
                assert!(put.head.modified.0.abs_diff(honest) < 5_000, "{key}");
            }
        }
    });
}

#[test]
fn keys_that_a_wrong_clock_stamped_can_be_written_when_it_is_right_again() {
    with_cluster(3, 3, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        for number in 1..=3 {
            rig.world().wall(World::node_id(number)).unwrap().jump(3_600_000);
        }
        let early = put(&rig.node(1), &bucket, "k", 100).await.unwrap().head.modified;
        for number in 1..=3 {
            rig.world().wall(World::node_id(number)).unwrap().set_right();
        }
        rig.pause(8).await;

        let later = put(&rig.node(2), &bucket, "k", 200).await.unwrap().head.modified;

        assert!(later >= early, "{later:?} must not be earlier than {early:?}");
    });
}

#[test]
fn a_clock_that_was_ahead_and_was_set_right_keeps_nobody_from_writing() {
    with_cluster(3, 4, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        for jumped in [vec![1], vec![1, 2, 3]] {
            for number in &jumped {
                rig.world().wall(World::node_id(*number)).unwrap().jump(600_000);
            }
            // The coordinator generates a timestamp whether or not the write succeeds.
            drop(put(&rig.node(1), &bucket, "stamped", 100).await);
            for number in &jumped {
                rig.world().wall(World::node_id(*number)).unwrap().set_right();
            }
            rig.pause(8).await;

            for number in 1..=3 {
                for key in ["a", "b", "c"] {
                    let key = format!("{key} of {number} after {}", jumped.len());
                    put(&rig.node(number), &bucket, &key, 100).await.unwrap();
                }
            }
        }
    });
}

#[test]
fn nodes_that_stamped_nothing_since_they_began_stamp_above_what_they_replace() {
    with_cluster(3, 24, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        let wrong = |millis| {
            let wall = |number| rig.world().wall(World::node_id(number)).unwrap();
            (1..=3).for_each(|number| wall(number).jump(millis));
        };
        wrong(3_600_000);
        let early = put(&rig.node(1), &bucket, "k", 100).await.unwrap().head.modified;
        (1..=3).for_each(|number| rig.crash(number));
        wrong(-3_600_000);
        for number in 1..=3 {
            rig.start(number).await;
        }
        rig.pause(8).await;

        let later = put(&rig.node(2), &bucket, "k", 200).await.unwrap().head.modified;

        assert!(later >= early, "{later:?} must not be earlier than {early:?}");
        let key = Key::new(b"k".to_vec()).unwrap();
        assert_eq!(rig.node(3).catalog.head_object(&bucket, &key, None).await.unwrap().0.size, 200);
    });
}

#[test]
fn a_write_begun_before_its_bucket_was_changed_is_begun_again_as_the_bucket_is_now() {
    with_cluster(3, 4, |rig| async move {
        let old = rig.bucket(Level::Eventual).await;
        put(&rig.node(2), &old, "k", 100).await.unwrap();

        let new = rig.node(3).directory.set_level(&old, Level::Strict).await.unwrap();
        let receipt = put(&rig.node(2), &old, "k", 200).await.unwrap();

        assert_eq!((new.epoch, new.level), (old.epoch + 1, Level::Strict));
        assert_eq!(receipt.served.level, Level::Strict);
        // A request that explicitly asks for a level that the bucket no longer allows is rejected.
        let insists = old.at_level(Some(Level::Eventual)).unwrap();
        let refused = put(&rig.node(2), &insists, "k", 300).await.unwrap_err();
        assert!(matches!(refused, CatalogError::Refused { .. }), "{refused}");
        assert!(new.at_level(Some(Level::Quorum)).is_err());
        assert!(new.at_level(Some(Level::All)).is_ok());
    });
}

#[test]
fn a_sloppy_bucket_changes_its_level_with_all_members_only_and_says_who_is_missing() {
    with_cluster(3, 5, |rig| async move {
        let bucket = rig.bucket(Level::Quorum).await;
        rig.crash(3);
        rig.pause(4).await;

        let refused = rig.node(1).directory.set_level(&bucket, Level::All).await.unwrap_err();

        let RegistryError::Unavailable { outcome, reason } = refused else { panic!("{refused}") };
        assert_eq!(outcome, Outcome::None);
        let name = rig.node(1).coordinator.peers().name_of(World::node_id(3));
        assert!(reason.contains(&name), "{reason}");
    });
}

/// Sets a bucket's level, and retries until that succeeds.
async fn set_level(rig: &Rig, bucket: &BucketRecord, level: Level) -> Arc<BucketRecord> {
    let directory = rig.node(1).directory.clone();
    loop {
        match directory.set_level(bucket, level).await {
            Ok(bucket) => return bucket,
            Err(_) => rig.pause(1).await,
        }
    }
}

#[test]
fn a_bucket_counts_as_sloppy_until_every_member_has_heard_that_it_is_not() {
    with_cluster(3, 30, |rig| async move {
        let bucket = rig.bucket(Level::Eventual).await;
        let directory = rig.node(1).directory.clone();
        rig.split(&[3], &[1, 2]);
        let first = directory.set_level(&bucket, Level::Strict).await.unwrap_err();
        assert!(
            matches!(first, RegistryError::Unavailable { outcome: Outcome::Unknown, .. }),
            "{first}"
        );
        assert_eq!(directory.bucket("tests").unwrap().level, Level::Strict);
        // A node that missed the change keeps accepting sloppy writes.
        put(&rig.node(3), &bucket, "k", 100).await.unwrap();

        let again = directory.set_level(&bucket, Level::Strict).await;

        assert!(matches!(again, Err(RegistryError::Unavailable { .. })), "{again:?}");
        rig.heal(&[3], &[1, 2]);
        set_level(&rig, &bucket, Level::Strict).await;
        let late = put(&rig.node(3), &bucket, "k", 200).await.unwrap();
        assert_eq!(late.served.level, Level::Strict);
    });
}

#[test]
fn a_bucket_that_just_left_a_sloppy_level_is_not_empty_because_a_majority_says_so() {
    with_cluster(3, 29, |rig| async move {
        let bucket = rig.bucket(Level::Eventual).await;
        rig.node(1).repair.inventory(OperatorCommand::Pause).await.unwrap();
        rig.split(&[3], &[1, 2]);
        rig.pause(6).await;
        put(&rig.node(3), &bucket, "k", 100).await.unwrap();
        // Waits until the node has stopped trying to replicate the write.
        rig.pause(30).await;
        rig.heal(&[3], &[1, 2]);
        let strict = set_level(&rig, &bucket, Level::Strict).await;
        rig.split(&[3], &[1, 2]);
        rig.pause(6).await;
        let directory = rig.node(1).directory.clone();

        let early = directory.delete_bucket(&strict).await;

        assert!(matches!(early, Err(RegistryError::Unavailable { .. })), "{early:?}");
        rig.heal(&[3], &[1, 2]);
        let late = loop {
            match directory.delete_bucket(&strict).await {
                Err(RegistryError::Unavailable { .. } | RegistryError::BucketChanging) => {
                    rig.pause(1).await;
                }
                late => break late,
            }
        };
        assert!(matches!(late, Err(RegistryError::BucketNotEmpty)), "{late:?}");
    });
}

#[test]
fn a_bucket_that_was_sloppy_once_can_be_deleted_while_a_member_is_away() {
    with_cluster(3, 31, |rig| async move {
        let bucket = rig.bucket(Level::Quorum).await;
        let strict = set_level(&rig, &bucket, Level::Strict).await;
        let node = rig.node(1);
        let since = node.coordinator.site().now();
        node.repair.inventory(OperatorCommand::Start { partition: None, since }).await.unwrap();
        rig.pause(300).await;
        rig.crash(3);
        rig.pause(6).await;

        node.directory.delete_bucket(&strict).await.unwrap();
    });
}

#[test]
fn a_deleted_bucket_is_known_to_be_gone_after_its_name_was_taken_again_and_all_nodes_restarted() {
    with_cluster(3, 32, |rig| async move {
        let old = rig.bucket(Level::Strict).await;
        let (catalog, key) = (rig.node(1).catalog.clone(), Key::new(UPLOADED).unwrap());
        let started = catalog.uploads().create(&old, key.clone(), NewObject::default()).await;
        let upload = started.unwrap().0;
        let mut body = ReadyBody::new(vec![7; 30_000]);
        catalog.uploads().put_part(&old, &key, upload, 1, &mut body).await.unwrap();
        catalog.uploads().abort(&old, &key, upload).await.unwrap();
        catalog.directory().delete_bucket(&old).await.unwrap();
        let new = rig.bucket(Level::Strict).await;
        assert_ne!(old.id, new.id);
        (1..=3).for_each(|number| rig.crash(number));
        for number in 1..=3 {
            rig.start(number).await;
        }

        rig.pause(600).await;

        for node in rig.world().nodes() {
            let rows = rig.cluster.rows(node);
            let noted = rows.keys().filter(|(family, _)| *family == Family::Unrefs).count();
            assert_eq!(
                noted, 0,
                "{node} still has the upload's parts in its garbage collection queue"
            );
        }
    });
}

#[test]
fn what_was_meant_for_a_bucket_that_is_gone_is_not_done_to_its_successor() {
    with_cluster(3, 25, |rig| async move {
        let old = rig.bucket(Level::Strong).await;
        let node = rig.node(2);
        let directory = &node.directory;
        directory.delete_bucket(&old).await.unwrap();
        let new = rig.bucket(Level::Strong).await;
        assert_ne!(old.id, new.id);

        let refused = [
            directory.set_versioning(&old, Versioning::Enabled).await.map(drop),
            directory.set_lock(&old, LockRule::default()).await.map(drop),
            directory.set_level(&old, Level::Strict).await.map(drop),
            directory.delete_bucket(&old).await,
        ];

        for refused in refused {
            assert!(matches!(refused, Err(RegistryError::NoSuchBucket)), "{refused:?}");
        }
        assert_eq!(directory.bucket("tests").unwrap(), new);
    });
}

#[test]
fn a_sloppy_bucket_becomes_strong_by_way_of_strict_only() {
    with_cluster(3, 6, |rig| async move {
        let bucket = rig.bucket(Level::Quorum).await;
        let node = rig.node(1);
        let directory = &node.directory;

        let refused = directory.set_level(&bucket, Level::Strong).await.unwrap_err();
        assert!(matches!(&refused, RegistryError::Refused { reason } if reason.contains("strict")));

        directory.set_level(&bucket, Level::Strict).await.unwrap();
        let early = directory.set_level(&bucket, Level::Strong).await.unwrap_err();
        assert!(matches!(&early, RegistryError::Refused { reason } if reason.contains("repair")));

        let since = node.coordinator.site().now();
        node.repair.inventory(OperatorCommand::Start { partition: None, since }).await.unwrap();
        let strong = loop {
            match directory.set_level(&bucket, Level::Strong).await {
                Ok(strong) => break strong,
                Err(RegistryError::Refused { .. }) => rig.pause(1).await,
                Err(other) => panic!("{other}"),
            }
        };
        assert_eq!(strong.level, Level::Strong);
    });
}

const UPLOADED: &str = "made/of parts";

/// Starts a multipart completion and disconnects after `patience`.
async fn cut_off(node: &Node, bucket: &BucketRecord, patience: Duration) -> UploadId {
    let key = Key::new(UPLOADED.as_bytes().to_vec()).unwrap();
    let catalog = &node.catalog;
    let started = catalog.uploads().create(bucket, key.clone(), NewObject::default()).await;
    let upload = started.unwrap().0;
    let mut body = ReadyBody::new(vec![7; 30_000]);
    let part = catalog.uploads().put_part(bucket, &key, upload, 1, &mut body).await.unwrap();
    let named = vec![CompletedPart { number: 1, etag: part.head.etag, checksums: Vec::new() }];
    let completing = std::pin::pin!(catalog.uploads().complete(bucket, &key, upload, named.into()));
    let pause = node.seams.clock.sleep(patience);
    drop(futures_util::future::select(completing, pause).await);
    upload
}

#[test]
fn a_completion_that_was_broken_off_is_done_or_was_never_begun() {
    for level in [Level::Strict, Level::Eventual] {
        let left_half_done = Arc::new(Mutex::new(0));
        let count = Arc::clone(&left_half_done);
        with_cluster(3, 17, |rig| async move {
            let bucket = rig.bucket(level).await;
            let key = Key::new(UPLOADED.as_bytes().to_vec()).unwrap();
            for step in 0..40 {
                let (node, patience) = (rig.node(1), Duration::from_millis(step));
                let upload = cut_off(&node, &bucket, patience).await;
                rig.pause(1).await;
                let open = node.catalog.uploads().get(&bucket, &key, upload).await.is_ok();
                let made = node.catalog.head_object(&bucket, &key, None).await.is_ok();
                *count.lock() += u64::from(!open && !made);

                rig.pause(if open { 1 } else { 120 }).await;

                let made = node.catalog.head_object(&bucket, &key, None).await.is_ok();
                assert_eq!(made, !open, "{level} after {patience:?}");
                if open {
                    node.catalog.uploads().abort(&bucket, &key, upload).await.unwrap();
                } else {
                    gets_all(&node, &bucket, &key, 30_000).await;
                    node.catalog
                        .delete_object(&bucket, &key, DeletionRequest::default())
                        .await
                        .unwrap();
                }
            }
        });
        // At a sloppy level, the two steps follow each other without waiting for another node.
        let halves = *left_half_done.lock();
        assert!(
            halves > 0 || level == Level::Eventual,
            "{level}: no completion was interrupted between its steps"
        );
    }
}

#[test]
fn an_abort_of_what_was_to_be_completed_completes_it() {
    let met = Arc::new(Mutex::new(0));
    let count = Arc::clone(&met);
    with_cluster(3, 18, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        let key = Key::new(UPLOADED.as_bytes().to_vec()).unwrap();
        for millis in 0..60 {
            if *count.lock() == 4 {
                break;
            }
            let node = rig.node(1);
            let upload = cut_off(&node, &bucket, Duration::from_millis(millis)).await;
            rig.pause(1).await;
            let open = node.catalog.uploads().get(&bucket, &key, upload).await.is_ok();
            let made = node.catalog.head_object(&bucket, &key, None).await.is_ok();
            *count.lock() += u64::from(!open && !made);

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
    assert!(*met.lock() > 0, "no completion was interrupted between its steps");
}

fn conflicts_counted() -> u64 {
    let line = metrics::exposition();
    let line = line.lines().find(|line| line.starts_with("quorate_lww_conflicts_total "));
    line.and_then(|line| line.split(' ').nth(1)?.parse().ok()).unwrap_or_default()
}

#[test]
fn what_both_sides_of_a_split_wrote_is_kept_once_and_listed_once() {
    (6..14).for_each(both_sides_write);
}

/// Writes the same keys several times on both sides of a network partition. Each key must report
/// exactly one lost write.
fn both_sides_write(seed: u64) {
    with_cluster(5, seed, |rig| async move {
        let bucket = rig.bucket(Level::Eventual).await;
        let (some, others) = ([1, 2], [3, 4, 5]);
        put(&rig.node(1), &bucket, "seen-by-both", 50).await.unwrap();
        rig.pause(2).await;
        rig.split(&some, &others);
        rig.pause(5).await;
        for key in ["seen-by-both", "new"] {
            for size in [99, 100, 101] {
                put(&rig.node(1), &bucket, key, size).await.unwrap();
                rig.pause(1).await;
            }
            for size in [102, 103, 104] {
                put(&rig.node(4), &bucket, key, size).await.unwrap();
            }
        }
        let before = conflicts_counted();
        rig.heal(&some, &others);
        rig.pause(90).await;

        for key in ["seen-by-both", "new"] {
            let key = Key::new(key.as_bytes().to_vec()).unwrap();
            let all = bucket.at_level(Some(Level::All)).unwrap();
            rig.node(2).catalog.get_object(&all, &key, None).await.unwrap();
            rig.pause(60).await;
            let history = rig.node(5).catalog.history(&bucket, &key).await.unwrap();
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
    with_cluster(3, 7, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        let key = Key::new(b"large-0".to_vec()).unwrap();
        rig.slow_down(3, Duration::from_secs(2));
        let began = rig.world().time().elapsed();

        for number in 0..20 {
            put(&rig.node(1), &bucket, &format!("small-{number}"), 100).await.unwrap();
            put(&rig.node(2), &bucket, &format!("attached-{number}"), 2_000).await.unwrap();
            put(&rig.node(1), &bucket, &format!("large-{number}"), 30_000).await.unwrap();
            rig.node(1).catalog.get_object(&bucket, &key, None).await.unwrap();
        }
        let page = ListObjects { max: 1_000, ..ListObjects::default() };
        for number in 1..=2 {
            let listed = rig.node(number).catalog.list_objects(&bucket, &page).await.unwrap();
            assert_eq!(listed.entries.len(), 60);
        }

        let took = rig.world().time().elapsed() - began;
        assert!(took < Duration::from_secs(4), "80 requests took {took:?}");
    });
}

#[test]
fn an_owner_that_falls_silent_holds_back_long_writes_for_a_moment_only() {
    with_cluster(3, 31, |rig| async move {
        let bucket = rig.bucket(Level::Strong).await;
        put(&rig.node(1), &bucket, "before", 4 << 20).await.unwrap();
        rig.split(&[1, 2], &[3]);

        for number in 0..3 {
            let began = rig.world().time().elapsed();
            put(&rig.node(1), &bucket, &format!("large-{number}"), 4 << 20).await.unwrap();
            let took = rig.world().time().elapsed() - began;
            assert!(took < Duration::from_secs(2), "put {number} took {took:?}");
        }
    });
}

#[test]
fn clients_that_stop_reading_keep_no_other_waiting() {
    let options = ClusterOptions { nodes: 4, gateways: 1, ..ClusterOptions::default() };
    with_options(options, 25, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        let (key, size) = (Key::new(b"large".to_vec()).unwrap(), 5 << 20);
        put(&rig.node(1), &bucket, "large", size).await.unwrap();
        // The gateway stores no data, so it reads everything from the nearest replica.
        let gateway = rig.node(4);
        let mut stalled = Vec::new();
        for _ in 0..40 {
            let reader = gateway.catalog.get_object(&bucket, &key, None).await.unwrap();
            let mut body = reader.read(0..reader.head.size);
            body.next().await.unwrap().unwrap();
            stalled.push(body);
        }
        rig.pause(1).await;
        let began = rig.world().time().elapsed();

        gets_all(&gateway, &bucket, &key, size).await;

        let took = rig.world().time().elapsed() - began;
        assert!(took < STALL_MAX, "the read took {took:?} with {} stalled readers", stalled.len());
    });
}

#[test]
fn writes_beyond_what_a_disk_takes_are_refused_at_once() {
    with_cluster(1, 8, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        rig.slow_down(1, Duration::from_secs(3));
        let node = rig.node(1);
        let began = rig.world().time().elapsed();
        let deletes = (0..7_000).map(|number| {
            let key = Key::new(format!("k-{number}").into_bytes()).unwrap();
            let (node, bucket, rig) = (Arc::clone(&node), Arc::clone(&bucket), Arc::clone(&rig));
            async move {
                let deleted =
                    node.catalog.delete_object(&bucket, &key, DeletionRequest::default()).await;
                (deleted, rig.world().time().elapsed() - began)
            }
        });

        let answers = futures_util::future::join_all(deletes).await;

        let refused: Vec<Duration> = answers
            .iter()
            .filter(|(deleted, _)| matches!(deleted, Err(CatalogError::SlowDown { .. })))
            .map(|(_, at)| *at)
            .collect();
        assert!(refused.len() > 500, "only {} requests were rejected", refused.len());
        assert!(
            refused.iter().all(|at| *at < Duration::from_millis(100)),
            "a request was rejected too late"
        );
        assert!(answers.iter().filter(|(deleted, _)| deleted.is_ok()).count() > 5_000);
    });
}

#[test]
fn too_few_owners_cannot_say_that_there_is_nothing() {
    with_cluster(3, 19, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        rig.crash(1);
        put(&rig.node(2), &bucket, "written", 100).await.unwrap();
        rig.start(1).await;
        rig.crash(2);
        rig.crash(3);
        rig.pause(6).await;

        for key in ["written", "never written"] {
            let key = Key::new(key.as_bytes().to_vec()).unwrap();
            let read = rig.node(1).catalog.head_object(&bucket, &key, None).await.map(drop);
            assert!(matches!(read, Err(CatalogError::Unavailable { .. })), "{key:?}: {read:?}");
        }
    });
}

#[test]
fn nobody_stands_in_for_the_owners_of_a_strict_bucket() {
    with_cluster(5, 20, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        rig.crash(4);
        rig.crash(5);
        rig.pause(6).await;
        let (mut taken, mut refused) = (0, 0);

        for number in 0..30 {
            match put(&rig.node(1), &bucket, &format!("k-{number}"), 100).await {
                Ok(_) => taken += 1,
                Err(CatalogError::Unavailable { .. }) => refused += 1,
                Err(other) => panic!("{other}"),
            }
        }

        // Three of the ten possible replica sets contain both nodes that are down.
        assert!(taken > 0 && refused > 0, "{taken} accepted, {refused} rejected");
    });
}

#[test]
fn a_write_through_a_slow_clock_stands_above_those_that_were_acknowledged_before() {
    with_cluster(3, 21, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        rig.world().wall(World::node_id(1)).unwrap().jump(-3_000);
        rig.pause(8).await;
        for number in 0..20 {
            let name = format!("k-{number}");
            rig.split(&[1], &[2, 3]);
            rig.pause(1).await;
            put(&rig.node(2), &bucket, &name, 100).await.unwrap();
            rig.heal(&[1], &[2, 3]);

            put(&rig.node(1), &bucket, &name, 200).await.unwrap();

            let key = Key::new(name.into_bytes()).unwrap();
            for via in 1..=3 {
                let head = rig.node(via).catalog.head_object(&bucket, &key, None).await.unwrap();
                assert_eq!(head.0.size, 200, "{key:?} via {via}");
            }
        }
        let again = "a write is versioned again above a newer write";
        let passed = rig.cluster.coverage().passed();
        assert!(
            passed.get(again).is_some_and(|times| *times > 0),
            "no write conflicted with a newer version"
        );
    });
}

#[test]
fn a_completion_that_is_ended_late_does_not_undo_what_was_written_since() {
    with_cluster(3, 22, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        let key = Key::new(UPLOADED.as_bytes().to_vec()).unwrap();
        let mut overwritten = 0;
        for millis in 20..80 {
            let node = rig.node(1);
            let upload = cut_off(&node, &bucket, Duration::from_millis(millis)).await;
            let closed = node.catalog.uploads().get(&bucket, &key, upload).await.is_err();
            if closed && node.catalog.head_object(&bucket, &key, None).await.is_ok() {
                overwritten += 1;
                put(&node, &bucket, UPLOADED, 50).await.unwrap();
                rig.pause(120).await;
                gets_all(&node, &bucket, &key, 50).await;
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

/// Crashes node 1 after a completion has created its object but before it marks the upload, and
/// then restarts the node.
async fn left_unmarked(rig: &Rig, bucket: &Arc<BucketRecord>) -> (UploadId, Vec<CompletedPart>) {
    left_at(rig, bucket, "object created, upload not marked").await
}

/// Crashes node 1 at `point` during a multipart completion, and then restarts the node.
async fn left_at(
    rig: &Rig,
    bucket: &Arc<BucketRecord>,
    point: &'static str,
) -> (UploadId, Vec<CompletedPart>) {
    let key = Key::new(UPLOADED).unwrap();
    let (node, catalog) = (World::node_id(1), rig.node(1).catalog.clone());
    let started = catalog.uploads().create(bucket, key.clone(), NewObject::default()).await;
    let upload = started.unwrap().0;
    let mut body = ReadyBody::new(vec![7; 30_000]);
    let part = catalog.uploads().put_part(bucket, &key, upload, 1, &mut body).await.unwrap();
    let named = vec![CompletedPart { number: 1, etag: part.head.etag, checksums: Vec::new() }];
    rig.cluster.coverage().arm(Armed { node, point });
    let (bucket, parts) = (Arc::clone(bucket), named.clone());
    let work = async move {
        drop(catalog.uploads().complete(&bucket, &key, upload, parts.into()).await);
    };
    rig.node(1).seams.tasks.spawn("completion", Box::pin(work)).detach();
    while rig.cluster.node(node).is_some() {
        rig.world().time().sleep(Duration::from_millis(10)).await;
    }
    rig.start(1).await;
    (upload, named)
}

#[test]
fn a_repeated_completion_does_not_undo_what_was_written_since_though_its_owners_differ() {
    with_cluster(3, 23, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        let key = Key::new(UPLOADED).unwrap();
        let (upload, named) = left_unmarked(&rig, &bucket).await;
        put(&rig.node(2), &bucket, UPLOADED, 50).await.unwrap();
        rig.split(&[3], &[1, 2]);
        put(&rig.node(3), &bucket, UPLOADED, 60).await.unwrap_err();
        rig.heal(&[3], &[1, 2]);

        let catalog = &rig.node(3).catalog;
        while catalog.uploads().complete(&bucket, &key, upload, named.clone().into()).await.is_err()
        {
            rig.world().time().sleep(Duration::from_millis(10)).await;
        }

        gets_all(&rig.node(2), &bucket, &key, 60).await;
    });
}

#[test]
fn a_repeated_completion_replaces_no_later_version() {
    for versioning in [Versioning::Suspended, Versioning::Enabled] {
        with_cluster(3, 25, |rig| async move {
            let bucket = rig.bucket(Level::Strong).await;
            let key = Key::new(UPLOADED).unwrap();
            let (upload, named) = left_unmarked(&rig, &bucket).await;
            let catalog = rig.node(2).catalog.clone();
            let bucket = loop {
                match catalog.directory().set_versioning(&bucket, versioning).await {
                    Ok(bucket) => break bucket,
                    Err(_) => rig.pause(1).await,
                }
            };
            put(&rig.node(2), &bucket, UPLOADED, 50).await.unwrap();

            drop(catalog.uploads().complete(&bucket, &key, upload, named.into()).await);

            gets_all(&rig.node(3), &bucket, &key, 50).await;
        });
    }
}

#[test]
fn a_completion_that_was_broken_off_is_made_though_what_stood_before_has_other_tags_since() {
    for level in [Level::Strict, Level::Eventual, Level::Strong] {
        with_cluster(3, 27, |rig| async move {
            let bucket = rig.bucket(level).await;
            let key = Key::new(UPLOADED).unwrap();
            put(&rig.node(1), &bucket, UPLOADED, 50).await.unwrap();
            rig.pause(2).await;
            let point = "completion recorded, object not created";
            let (upload, named) = left_at(&rig, &bucket, point).await;
            let catalog = rig.node(2).catalog.clone();
            let tags = Tags::new([("a".into(), "b".into())], 10).unwrap();
            let tag = Arc::new(move |old: &ObjectSettings| {
                Ok(ObjectSettings { tags: tags.clone(), ..old.clone() })
            });
            catalog.change_object_settings(&bucket, &key, None, tag).await.unwrap();
            if catalog.may_share_bytes(&bucket) {
                let same = Arc::new(|old: &ObjectSettings| Ok(old.clone()));
                catalog.replace_headers(&bucket, &key, Vec::new(), same).await.unwrap();
            }
            rig.pause(5).await;

            let catalog = rig.node(1).catalog.clone();
            catalog.uploads().complete(&bucket, &key, upload, named.into()).await.unwrap();

            gets_all(&rig.node(1), &bucket, &key, 30_000).await;
        });
    }
}

#[test]
fn a_completion_of_which_nobody_can_tell_whether_it_was_made_is_answered_as_unknown() {
    for aborts_first in [false, true] {
        with_cluster(3, 28, |rig| async move {
            let bucket = rig.bucket(Level::Strong).await;
            let key = Key::new(UPLOADED).unwrap();
            let (upload, named) = left_unmarked(&rig, &bucket).await;
            let catalog = rig.node(2).catalog.clone();
            put(&rig.node(2), &bucket, UPLOADED, 50).await.unwrap();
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
                assert!(reason.contains("none can tell"), "{reason}");
            }
            gets_all(&rig.node(3), &bucket, &key, 50).await;
        });
    }
}

#[test]
fn a_completion_replaces_what_a_clock_that_was_ahead_has_stamped() {
    with_cluster(3, 26, |rig| async move {
        let bucket = rig.bucket(Level::Eventual).await;
        let key = Key::new(UPLOADED).unwrap();
        rig.world().wall(World::node_id(1)).unwrap().jump(600_000);
        put(&rig.node(1), &bucket, UPLOADED, 50).await.unwrap();
        rig.world().wall(World::node_id(1)).unwrap().set_right();
        rig.pause(30).await;
        let catalog = rig.node(2).catalog.clone();
        let upload = catalog.uploads().create(&bucket, key.clone(), NewObject::default()).await;
        let upload = upload.unwrap().0;
        let mut body = ReadyBody::new(vec![7; 30_000]);
        let part = catalog.uploads().put_part(&bucket, &key, upload, 1, &mut body).await.unwrap();

        let named = vec![CompletedPart { number: 1, etag: part.head.etag, checksums: Vec::new() }];
        catalog.uploads().complete(&bucket, &key, upload, named.into()).await.unwrap();

        gets_all(&rig.node(2), &bucket, &key, 30_000).await;
    });
}

#[test]
fn a_repeated_completion_does_not_bring_back_what_was_deleted_and_purged() {
    let repair =
        RepairSettings { interval: Duration::from_secs(5), purge_lag: Duration::from_secs(15) };
    for level in [Level::Strict, Level::Eventual, Level::Strong] {
        let options = ClusterOptions { repair, ..ClusterOptions::default() };
        with_options(options, 24, |rig| async move {
            let bucket = rig.bucket(level).await;
            let key = Key::new(UPLOADED).unwrap();
            let (upload, named) = left_unmarked(&rig, &bucket).await;
            rig.node(2)
                .catalog
                .delete_object(&bucket, &key, DeletionRequest::default())
                .await
                .unwrap();
            let holds = |node| {
                let rows = rig.cluster.rows(node);
                rows.keys().any(|(family, _)| *family == Family::Objects)
            };
            while rig.world().nodes().into_iter().any(holds) {
                rig.pause(1).await;
            }

            let catalog = &rig.node(2).catalog;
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
struct Slow {
    left: u64,
    pause_at: u64,
    world: Arc<World>,
    pause: Duration,
}

#[async_trait]
impl BodySource for Slow {
    fn length(&self) -> Option<u64> {
        None
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        if self.left == self.pause_at {
            self.world.time().sleep(self.pause).await;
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
fn the_bytes_of_a_body_that_comes_slowly_are_no_orphans() {
    with_cluster(3, 23, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        let node = rig.node(1);
        let key = Key::new(b"slow".to_vec()).unwrap();
        // The first extent is already sealed when the pause starts.
        let (left, pause_at) = (EXTENT_BYTES_MAX + (1 << 20), 1 << 19);
        let (world, pause) = (Arc::clone(rig.world()), Duration::from_secs(200));
        let mut body = Slow { left, pause_at, world, pause };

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

        rig.pause(200).await;
        gets_all(&node, &bucket, &key, usize::try_from(left).unwrap()).await;
    });
}

/// A body whose client disconnects after the given number of bytes.
struct HangsUp(u64);

#[async_trait]
impl BodySource for HangsUp {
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
fn what_a_client_sent_before_it_hung_up_is_freed_though_an_owner_is_away() {
    with_cluster(3, 41, |rig| async move {
        let bucket = rig.bucket(Level::Strict).await;
        rig.crash(3);
        rig.pause(10).await;
        let node = rig.node(1);
        let key = Key::new("k").unwrap();

        // The first extent is sealed before the client disconnects.
        let mut body = HangsUp(EXTENT_BYTES_MAX + (1 << 20));
        let put = node
            .catalog
            .put_object(&bucket, key, NewObject::default(), WriteCondition::Always, &mut body)
            .await;

        assert!(matches!(put, Err(CatalogError::Body(_))), "{put:?}");
        rig.pause(20).await;
        for number in [1, 2] {
            let rows = rig.cluster.rows(World::node_id(number));
            let held = rows.keys().filter(|(family, _)| *family == Family::Extents).count();
            assert_eq!(held, 0, "on node {number}");
        }
    });
}

#[test]
fn who_reads_what_is_overwritten_has_the_whole_read_grace() {
    let usual = ClusterOptions::default();
    let hours = |hours: u64| Duration::from_secs(hours * 3_600);
    let collection = GcSettings { read_grace: hours(6), ..usual.collection };
    with_options(ClusterOptions { collection, ..usual }, 42, |rig| async move {
        let bucket = rig.bucket(Level::Strong).await;
        put(&rig.node(1), &bucket, "k", 30_000).await.unwrap();
        let key = Key::new("k").unwrap();
        let reader = rig.node(2).catalog.get_object(&bucket, &key, None).await.unwrap();
        put(&rig.node(1), &bucket, "k", 10).await.unwrap();

        // After this wait, the replicas' fences are past the first write.
        rig.pause(hours(4).as_secs()).await;

        let pieces: Vec<_> = reader.read(0..reader.head.size).collect().await;
        let size: usize = pieces.into_iter().map(|piece| piece.unwrap().len()).sum();
        assert_eq!(size, 30_000);
    });
}

#[test]
fn versioning_is_acknowledged_only_when_no_owners_are_left_to_write_without_it() {
    with_cluster(5, 31, |rig| async move {
        let bucket = rig.bucket(Level::Strong).await;
        let directory = rig.node(1).directory.clone();
        rig.split(&[4, 5], &[1, 2, 3]);

        for _ in 0..3 {
            let refused = directory.set_versioning(&bucket, Versioning::Enabled).await;
            assert!(matches!(refused, Err(RegistryError::Unavailable { .. })), "{refused:?}");
        }

        rig.heal(&[4, 5], &[1, 2, 3]);
        rig.pause(5).await;
        let bucket = directory.set_versioning(&bucket, Versioning::Enabled).await.unwrap();
        assert!(bucket.is_versioned());
    });
}

#[test]
fn what_is_called_null_is_deleted_for_good_though_the_bucket_keeps_versions_since() {
    with_cluster(3, 32, |rig| async move {
        let before = rig.bucket(Level::Strong).await;
        put(&rig.node(1), &before, "k", 100).await.unwrap();
        let (catalog, key) = (rig.node(2).catalog.clone(), Key::new("k").unwrap());
        let bucket =
            catalog.directory().set_versioning(&before, Versioning::Enabled).await.unwrap();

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
fn a_scan_shows_each_folder_once_and_fills_its_pages() {
    with_cluster(3, 33, |rig| async move {
        let bucket = rig.bucket(Level::Quorum).await;
        let node = rig.node(1);
        let name = |number: usize| format!("{:03}/{}", number % 200, number / 200);
        let keys: Vec<Key> = (0..2_000).map(|number| Key::new(name(number)).unwrap()).collect();
        for some in keys.chunks(100) {
            let how = || (Level::Quorum, KvBase::Anything);
            let puts =
                some.iter().map(|key| node.catalog.kv().put(&bucket, key, how(), "v".into()));
            for put in futures_util::future::join_all(puts).await {
                put.unwrap();
            }
        }
        rig.pause(2).await;

        let (mut shown, mut sizes, mut from) = (Vec::new(), Vec::new(), Some(Bytes::new()));
        while let Some(start) = from {
            let delimiter = Some("/".into());
            let scan = KvScan { delimiter, from: start, max: 180, ..KvScan::default() };
            let page = node.catalog.kv().scan(&bucket, Level::Quorum, &scan).await.unwrap();
            sizes.push(page.entries.len());
            shown.extend(page.entries);
            from = page.next;
        }

        let folder = |number: usize| KvEntry::Prefix(format!("{number:03}/").into());
        assert_eq!(shown, (0..200).map(folder).collect::<Vec<_>>());
        assert_eq!(sizes, [180, 20]);
    });
}

#[test]
fn a_slow_clock_does_not_date_the_end_of_a_sloppy_level() {
    with_cluster(3, 6, |rig| async move {
        let bucket = rig.bucket(Level::Quorum).await;
        rig.world().wall(World::node_id(1)).unwrap().jump(-60_000);
        rig.pause(8).await;
        let directory = rig.node(2).directory.clone();
        directory.set_level(&bucket, Level::Strict).await.unwrap();

        let refused = directory.set_level(&bucket, Level::Strong).await.unwrap_err();

        assert!(refused.to_string().contains("CLOCK_SKEW"), "{refused}");
    });
}

#[test]
fn all_nodes_may_found_a_cluster_at_once_and_get_the_same() {
    simulate(async {
        let world = World::new(Seed(2), WorldOptions::default());
        let cluster = Cluster::new(&world, ClusterOptions::default(), Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        let nodes = cluster.all_up(Duration::from_secs(10)).await.unwrap();
        let partitions = PartitionCount::new(16).unwrap();
        let patience = Duration::from_secs(30);

        let founding =
            nodes.iter().map(|node| node.membership.init(nodes.len(), partitions, patience));
        let founded = join_all(founding).await;

        let clusters: BTreeSet<_> =
            founded.into_iter().map(|layout| layout.unwrap().cluster()).collect();
        assert!(nodes.len() > 1 && clusters.len() == 1, "{clusters:?}");
        world.shut_down();
        cluster.clear();
    })
    .unwrap();
}

#[test]
fn a_root_credential_is_made_once_and_what_it_owns_outlives_its_secret_and_its_name() {
    with_cluster(3, 2, |rig| async move {
        let nodes = [1, 2, 3].map(|number| rig.node(number));
        let making = nodes.iter().map(|node| node.directory.keep_root("ada", "12345678"));
        for made in join_all(making).await {
            made.unwrap();
        }
        let directory = &nodes[0].directory;
        let owner = directory.credential("ada").unwrap().owner.clone();

        assert_eq!(directory.keep_root("ada", "12345678").await.unwrap(), RootChange::None);
        assert_eq!(directory.keep_root("ada", "87654321").await.unwrap(), RootChange::Secret);
        assert_eq!(directory.credential("ada").unwrap().owner, owner);
        assert_eq!(directory.keep_root("bob", "12345678").await.unwrap(), RootChange::Created);
        assert_eq!(directory.end_former_roots("bob").await.unwrap(), ["ada"]);

        for node in &nodes {
            assert!(node.directory.credential("ada").is_none());
            assert_eq!(node.directory.credential_of(&owner).unwrap().access_key_id, "bob");
        }
    });
}
