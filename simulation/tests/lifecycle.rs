//! Tests for features that depend on wall-clock time. A skewed clock must not expire anything
//! early, and an object that cannot be expired must not block other objects.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use quorate_base::codec::murmur128;
use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, NodeId};
use quorate_catalog::{
    Catalog, CatalogError, CompletedPart, DeletionRequest, ListObjects, ListUploads, NewObject,
    ObjectLock, ObjectRecord, VersionId, WriteCondition,
};
use quorate_cluster::tables::Level;
use quorate_maintenance::GcSettings;
use quorate_registry::settings::lifecycle::{
    Expiration, LifecycleFilter, Transition, TransitionTime,
};
use quorate_registry::settings::{
    LifecycleRule, Quota, SettingsChange, SmallObjectRule, StorageClass,
};
use quorate_registry::{BucketRecord, CreateBucket, OwnerId, Retention, RetentionMode, Versioning};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};

/// The length of a day in lifecycle rules. A clock that is one hour ahead therefore sees one-day
/// rules as due.
const DAY: Duration = Duration::from_secs(3_200);
/// The time from node start to the first lifecycle scan, in seconds. Later scans run every 800
/// seconds.
const FIRST_SCAN_SECONDS: u64 = 200;
const HOUR_MILLIS: i64 = 3_600_000;

/// The number of objects, which is enough for every node to be responsible for at least one object.
const KEYS: usize = 60;

/// A freshly started cluster with a strong bucket.
struct TestCluster {
    cluster: Arc<Cluster>,
    bucket: Arc<BucketRecord>,
}

impl TestCluster {
    fn id(number: u8) -> NodeId {
        World::node_id(number)
    }

    fn catalog(&self, number: u8) -> Catalog {
        self.cluster.node(Self::id(number)).unwrap().catalog.clone()
    }

    /// Waits until the simulation has run for `time`.
    async fn sleep_until(&self, time: Duration) {
        let world = self.cluster.world().time();
        world.sleep(time.saturating_sub(world.elapsed())).await;
    }

    /// Waits until garbage collection has checked the extents that exist now, which it does once the
    /// purge watermarks have passed them.
    async fn await_orphan_checks(&self) {
        let world = self.cluster.world();
        let nodes: Vec<_> =
            world.nodes().into_iter().filter_map(|id| self.cluster.node(id)).collect();
        let now = nodes[0].coordinator.context().now();
        let has_passed = |partition| {
            // The watermark of a partition without unchecked extents rises only on request.
            nodes.iter().for_each(|it| it.coordinator.replica().request_purge(partition));
            nodes.iter().any(|it| {
                it.coordinator.replica().local_status().watermarks.of(partition).purged > now
            })
        };
        let deadline = world.time().elapsed() + Duration::from_secs(6 * 3_600);
        while nodes[0]
            .topology
            .layout()
            .unwrap()
            .all_partitions()
            .filter(|it| !has_passed(*it))
            .count()
            > 0
        {
            assert!(world.time().elapsed() < deadline, "the purge watermarks do not advance");
            world.time().sleep(Duration::from_secs(60)).await;
        }
        // This covers another repair round, the orphan scan and the read grace period.
        world.time().sleep(Duration::from_secs(1_200)).await;
    }

    fn advance_clock(&self, number: u8) {
        self.cluster.world().wall(Self::id(number)).unwrap().jump(HOUR_MILLIS);
    }

    async fn set_rules(&self, rules: Vec<LifecycleRule>) {
        let change = SettingsChange::Lifecycle(rules, SmallObjectRule::default());
        self.catalog(2).registry().change_settings(&self.bucket, change).await.unwrap();
    }

    async fn put(&self, name: &str, object: NewObject) {
        let mut body = ReadyBody::new("body");
        let catalog = self.catalog(2);
        let put =
            catalog.put_object(&self.bucket, key(name), object, WriteCondition::Always, &mut body);
        Box::pin(put).await.unwrap();
    }

    async fn put_all(&self) {
        for number in 0..KEYS {
            self.put(&format!("{number:02}"), NewObject::default()).await;
        }
    }

    /// Enables versioning and writes one version with a 30-minute retention period.
    async fn with_retained(self, name: &str) -> (Self, Option<VersionId>) {
        let versioned =
            self.catalog(2).registry().set_versioning(&self.bucket, Versioning::Enabled).await;
        let harness = Self { bucket: versioned.unwrap(), ..self };
        let now = harness.cluster.world().wall(Self::id(2)).unwrap().now();
        let sleep_until = UnixMillis(now.0 + 1_800_000);
        let retention = Some(Retention { mode: RetentionMode::Compliance, until: sleep_until });
        let lock = ObjectLock { retention, hold: None };
        harness.put(name, NewObject { lock, ..NewObject::default() }).await;
        let (record, _) =
            harness.catalog(2).head_object(&harness.bucket, &key(name), None).await.unwrap();
        (harness, record.version)
    }

    async fn count(&self) -> usize {
        let request = ListObjects { max: 2 * KEYS, ..ListObjects::default() };
        self.catalog(2).list_objects(&self.bucket, &request).await.unwrap().entries.len()
    }
}

fn key(name: &str) -> Key {
    Key::new(name.as_bytes().to_vec()).unwrap()
}

/// Returns an enabled rule that matches all keys and has no actions.
fn rule() -> LifecycleRule {
    LifecycleRule { id: "a".into(), enabled: true, ..LifecycleRule::default() }
}

fn expiring(expiration: Expiration) -> Vec<LifecycleRule> {
    vec![LifecycleRule { expiration: Some(expiration), ..rule() }]
}

fn with_bucket<F: Future<Output = ()>>(seed: u64, nodes: u8, test: impl FnOnce(TestCluster) -> F) {
    let run = async move {
        let world = World::new(Seed(seed), WorldOptions::default());
        let defaults = ClusterOptions::default();
        let collection = GcSettings { lifecycle_day: DAY, ..defaults.collection };
        let options = ClusterOptions { nodes, collection, ..defaults };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        cluster.init().await.unwrap();
        let catalog = cluster.node(TestCluster::id(1)).unwrap().catalog.clone();
        let (name, owner) = ("tests".parse().unwrap(), OwnerId("o".to_owned()));
        let request = CreateBucket::new(name, owner, Level::Strong);
        while catalog.registry().create_bucket(request.clone()).await.is_err() {
            world.time().sleep(Duration::from_millis(200)).await;
        }
        let bucket = catalog.registry().bucket(request.name.as_str()).unwrap();
        drop(catalog);
        test(TestCluster { cluster: Arc::clone(&cluster), bucket }).await;
        world.shut_down();
        assert_eq!(world.panics(), Vec::<String>::new());
        assert_eq!(cluster.failures(), Vec::<String>::new());
        cluster.clear();
    };
    simulate(Box::pin(run)).unwrap();
}

#[test]
fn node_with_a_fast_clock_expires_objects_by_peer_time() {
    with_bucket(1, 3, |harness| async move {
        harness.put_all().await;
        harness.set_rules(expiring(Expiration::Days(1))).await;

        harness.advance_clock(1);

        harness.sleep_until(DAY - Duration::from_secs(100)).await;
        assert_eq!(harness.count().await, KEYS);
        harness.sleep_until(DAY + Duration::from_secs(500)).await;
        assert_eq!(harness.count().await, 0);
    });
}

#[test]
fn clock_jump_just_before_a_scan_expires_nothing() {
    // Peer clocks are sampled every three seconds, so the jump goes unnoticed until the next
    // sample.
    for early in [50, 900, 1_700] {
        with_bucket(2, 3, |harness| async move {
            harness.put_all().await;
            harness.set_rules(expiring(Expiration::Days(1))).await;
            harness
                .sleep_until(Duration::from_secs(FIRST_SCAN_SECONDS) - Duration::from_millis(early))
                .await;

            harness.advance_clock(1);

            harness.sleep_until(Duration::from_secs(FIRST_SCAN_SECONDS + 30)).await;
            assert_eq!(harness.count().await, KEYS, "the clock jumped {early} ms before the scan");
        });
    }
}

#[test]
fn fast_clock_does_not_end_retention_early() {
    with_bucket(3, 3, |harness| async move {
        let (harness, version) = harness.with_retained("k").await;

        harness.advance_clock(1);
        harness.sleep_until(Duration::from_secs(100)).await;

        let deletion = DeletionRequest { version, ..DeletionRequest::default() };
        let ahead =
            harness.catalog(1).delete_object(&harness.bucket, &key("k"), deletion.clone()).await;
        let correct = harness.catalog(2).delete_object(&harness.bucket, &key("k"), deletion).await;
        assert!(matches!(ahead, Err(CatalogError::Locked)), "{ahead:?}");
        assert!(matches!(correct, Err(CatalogError::Locked)), "{correct:?}");
    });
}

#[test]
fn fast_clock_at_startup_does_not_end_retention_early() {
    with_bucket(8, 3, |harness| async move {
        let (harness, version) = harness.with_retained("k").await;
        let deletion = DeletionRequest { version, ..DeletionRequest::default() };

        harness.cluster.crash(TestCluster::id(1));
        harness.advance_clock(1);
        harness.cluster.start(TestCluster::id(1));

        // The request arrives before the node has sampled any peer's clock.
        let ahead = loop {
            if let Some(node) = harness.cluster.node(TestCluster::id(1)) {
                let removed =
                    node.catalog.delete_object(&harness.bucket, &key("k"), deletion.clone()).await;
                if !matches!(removed, Err(CatalogError::Unavailable { .. })) {
                    break removed;
                }
            }
            harness.cluster.world().time().sleep(Duration::from_millis(1)).await;
        };
        assert!(matches!(ahead, Err(CatalogError::Locked)), "{ahead:?}");
    });
}

#[test]
fn skewed_node_uses_peer_time_for_upload_ids_and_parts() {
    with_bucket(6, 3, |harness| async move {
        harness.advance_clock(1);
        harness.sleep_until(Duration::from_secs(30)).await;

        let (ahead, bucket) = (harness.catalog(1), Arc::clone(&harness.bucket));
        let created =
            ahead.uploads().create(&bucket, key("k"), NewObject::default()).await.unwrap();

        let upload = created.0;
        let now = harness.cluster.world().wall(TestCluster::id(2)).unwrap().now();
        let named =
            upload.as_bytes().iter().take(6).fold(0, |named, byte| named << 8 | u64::from(*byte));
        assert!(named <= now.0 + 1_000, "{named} at {now:?}");
        let mut body = ReadyBody::new("part");
        let part = ahead.uploads().put_part(&bucket, &key("k"), upload, 1, &mut body).await;
        assert!(part.unwrap().head.modified.0.abs_diff(now.0) < 1_000);
    });
}

#[test]
fn version_keeps_parts_uploaded_through_a_previously_skewed_node() {
    with_bucket(7, 3, |harness| async move {
        let versioned = harness
            .catalog(2)
            .registry()
            .set_versioning(&harness.bucket, Versioning::Enabled)
            .await;
        let harness = TestCluster { bucket: versioned.unwrap(), ..harness };
        let (bucket, once_ahead, correct) =
            (&harness.bucket, harness.catalog(1), harness.catalog(2));
        let clock = harness.cluster.world().wall(TestCluster::id(1)).unwrap();
        clock.jump(3 * HOUR_MILLIS);
        once_ahead.coordinator().context().time().accept_system_clock();
        // This request generates a timestamp while the clock is ahead.
        drop(once_ahead.uploads().create(bucket, key("other"), NewObject::default()).await);
        clock.set_right();
        harness.sleep_until(Duration::from_secs(60)).await;

        let (upload, _) =
            correct.uploads().create(bucket, key("k"), NewObject::default()).await.unwrap();
        let mut body = ReadyBody::new(vec![7; 30_000]);
        let part =
            once_ahead.uploads().put_part(bucket, &key("k"), upload, 1, &mut body).await.unwrap();
        let named = vec![CompletedPart { number: 1, etag: part.head.etag, checksums: Vec::new() }];
        let completed =
            correct.uploads().complete(bucket, &key("k"), upload, named.into()).await.unwrap();
        harness.put("k", NewObject::default()).await;
        // A replica rejects writes with a timestamp below its fence, which trails the clock by one
        // hour. After this wait, all timestamps are below the fence and unreferenced extents have
        // been freed.
        harness.sleep_until(Duration::from_secs(5 * 3_600)).await;

        let first = correct.get_object(bucket, &key("k"), completed.head.version).await.unwrap();
        let pieces: Vec<_> = first.read(0..first.head.size).collect().await;
        let size: usize = pieces.into_iter().map(|piece| piece.unwrap().len()).sum();
        assert_eq!(size, 30_000);
    });
}

#[test]
fn unavailable_shards_do_not_block_the_scan_of_other_shards() {
    with_bucket(4, 5, |harness| async move {
        harness.put_all().await;
        harness.set_rules(expiring(Expiration::Date(UnixMillis(0)))).await;
        harness.sleep_until(Duration::from_secs(FIRST_SCAN_SECONDS - 50)).await;

        harness.cluster.crash(TestCluster::id(4));
        harness.cluster.crash(TestCluster::id(5));

        // Stops before the next scan.
        harness.sleep_until(Duration::from_secs(FIRST_SCAN_SECONDS + 500)).await;
        let (mut expired, mut unknown) = (0, 0);
        for number in 0..KEYS {
            let name = format!("{number:02}");
            match harness.catalog(2).head_object(&harness.bucket, &key(&name), None).await {
                Err(CatalogError::NoSuchKey) => expired += 1,
                Err(CatalogError::Unavailable { .. }) => unknown += 1,
                other => panic!("{name} should have expired or be unavailable: {other:?}"),
            }
        }
        assert!(expired > 0 && unknown > 0, "expired: {expired}, unavailable: {unknown}");
    });
}

#[test]
fn removed_rule_does_not_abort_uploads_on_later_pages() {
    with_bucket(5, 3, |harness| async move {
        harness.set_rules(vec![LifecycleRule { abort_uploads: Some(1), ..rule() }]).await;
        let catalog = harness.catalog(2);
        let mut created = Vec::new();
        // All keys are in the first shard, so that one node aborts them in order.
        let name = |hundred: u32, number: u32| {
            let mut names = (0..1_000).map(|suffix| format!("{hundred:02}-{number:02}-{suffix}"));
            names.find(|name| murmur128(name.as_bytes()).is_multiple_of(16)).unwrap()
        };
        for hundred in 0..11 {
            let begin = |number| {
                let name = name(hundred, number);
                let (catalog, bucket) = (catalog.clone(), Arc::clone(&harness.bucket));
                async move { catalog.uploads().create(&bucket, key(&name), NewObject::default()).await }
            };
            let some = join_all((0..100).map(begin)).await;
            created.extend(some.into_iter().map(|created| created.unwrap().0));
        }
        // Waits for the first scan after the uploads have expired.
        harness.sleep_until(DAY + Duration::from_secs(FIRST_SCAN_SECONDS - 5)).await;
        while catalog.uploads().get(&harness.bucket, &key(&name(0, 0)), created[0]).await.is_ok() {
            harness.cluster.world().time().sleep(Duration::from_millis(10)).await;
        }

        harness.set_rules(Vec::new()).await;

        harness.sleep_until(DAY + Duration::from_secs(FIRST_SCAN_SECONDS + 300)).await;
        let request = ListUploads { max: created.len(), ..ListUploads::default() };
        let left = catalog.uploads().list(&harness.bucket, &request).await.unwrap().uploads;
        // The rules are read again for each key.
        assert!((1_090..1_100).contains(&left.len()), "{} uploads remain", left.len());
    });
}

/// An object size that is large enough for erasure coding with the nodes' chunk size.
const LARGE: usize = 3 << 20;

/// Returns a rule that immediately transitions all non-empty objects.
fn transition_rules() -> Vec<LifecycleRule> {
    let to = |class| vec![Transition { after: TransitionTime::Days(0), class }];
    let filter = LifecycleFilter { larger_than: Some(0), ..LifecycleFilter::default() };
    vec![LifecycleRule { transitions: to(StorageClass::GlacierIr), filter, ..rule() }]
}

fn large() -> Vec<u8> {
    (0..LARGE).map(|at| u8::try_from(at % 251).unwrap()).collect()
}

impl TestCluster {
    async fn put_large(&self) -> ObjectRecord {
        let (catalog, mut body) = (self.catalog(2), ReadyBody::new(large()));
        let (new, always) = (NewObject::default(), WriteCondition::Always);
        let put = catalog.put_object(&self.bucket, key("large"), new, always, &mut body);
        Box::pin(put).await.unwrap().head
    }

    async fn read_large(&self, version: Option<VersionId>) -> ObjectRecord {
        let reader =
            self.catalog(2).get_object(&self.bucket, &key("large"), version).await.unwrap();
        let pieces: Vec<_> = reader.read(0..reader.head.size).collect().await;
        let read: Vec<u8> = pieces.into_iter().flat_map(|piece| piece.unwrap()).collect();
        assert!(read == large(), "{} bytes", read.len());
        reader.head
    }
}

#[test]
fn objects_transition_and_stay_readable_despite_a_crash() {
    with_bucket(9, 6, |harness| async move {
        harness.put_all().await;
        let modified = harness.put_large().await.modified;
        harness.set_rules(transition_rules()).await;
        harness.sleep_until(Duration::from_secs(FIRST_SCAN_SECONDS)).await;
        harness.cluster.crash(TestCluster::id(1));
        harness.sleep_until(Duration::from_secs(FIRST_SCAN_SECONDS + 60)).await;
        harness.cluster.start(TestCluster::id(1));

        for scan in 0..5 {
            harness.sleep_until(Duration::from_secs(FIRST_SCAN_SECONDS + 100 + scan * 800)).await;
            assert_eq!(harness.read_large(None).await.modified, modified);
        }
        for name in (0..KEYS).map(|number| format!("{number:02}")).chain(["large".to_owned()]) {
            let (record, _) =
                harness.catalog(2).head_object(&harness.bucket, &key(&name), None).await.unwrap();
            assert_eq!(record.class, StorageClass::GlacierIr, "{name}");
        }
    });
}

#[test]
fn noncurrent_version_keeps_data_rewritten_by_a_late_transition() {
    with_bucket(11, 6, |harness| async move {
        let versioned = harness
            .catalog(2)
            .registry()
            .set_versioning(&harness.bucket, Versioning::Enabled)
            .await;
        let harness = TestCluster { bucket: versioned.unwrap(), ..harness };
        let version = harness.put_large().await.version;
        harness.sleep_until(Duration::from_secs(3 * 3_600)).await;
        harness.set_rules(transition_rules()).await;
        while harness.read_large(version).await.class == StorageClass::Standard {
            harness.cluster.world().time().sleep(Duration::from_secs(10)).await;
        }
        harness.put("large", NewObject::default()).await;

        harness.await_orphan_checks().await;
        assert_eq!(harness.read_large(version).await.class, StorageClass::GlacierIr);
    });
}

#[test]
fn quota_rejects_writes_on_all_nodes_until_an_object_is_deleted() {
    with_bucket(10, 3, |harness| async move {
        harness.put_all().await;
        let limit = KEYS as u64;
        let quota = SettingsChange::Quota(Quota { bytes: None, objects: Some(limit) });
        harness.catalog(2).registry().change_settings(&harness.bucket, quota).await.unwrap();
        harness.sleep_until(Duration::from_secs(60)).await;
        let put = |node| {
            let catalog = harness.catalog(node);
            let bucket = catalog.registry().bucket("tests").unwrap();
            async move {
                let mut body = ReadyBody::new("body");
                let (new, always) = (NewObject::default(), WriteCondition::Always);
                let put = catalog.put_object(&bucket, key("more"), new, always, &mut body);
                Box::pin(put).await.map(drop)
            }
        };

        for node in 1..=3 {
            let rejected = put(node).await;
            assert!(matches!(rejected, Err(CatalogError::QuotaExceeded { .. })), "{rejected:?}");
        }
        let expired = harness
            .catalog(1)
            .delete_object(&harness.bucket, &key("00"), DeletionRequest::default())
            .await;
        expired.unwrap();
        put(3).await.unwrap();
        assert!(put(2).await.is_err());
    });
}

#[test]
fn default_expiry_aborts_only_old_uploads_without_a_rule() {
    with_bucket(11, 3, |harness| async move {
        let (catalog, bucket) = (harness.catalog(1), &harness.bucket);
        let filter = LifecycleFilter { prefix: Some("ruled".into()), ..LifecycleFilter::default() };
        let rules = vec![LifecycleRule { abort_uploads: Some(9), filter, ..rule() }];
        let change = SettingsChange::Lifecycle(rules, SmallObjectRule::default());
        catalog.registry().change_settings(bucket, change).await.unwrap();
        for node in 1..=3 {
            harness.catalog(node).abort_uploads_after(Duration::from_secs(400));
        }

        // The passes run after 200 and 1,000 seconds.
        for (name, second) in [("existing", 0), ("ruled", 0), ("later", 300), ("young", 900)] {
            harness.sleep_until(Duration::from_secs(second)).await;
            catalog.uploads().create(bucket, key(name), NewObject::default()).await.unwrap();
        }
        harness.sleep_until(Duration::from_secs(1_100)).await;

        let request = ListUploads { max: 10, ..ListUploads::default() };
        let page = catalog.uploads().list(bucket, &request).await.unwrap();
        let open: Vec<&str> = page.uploads.iter().map(|it| it.key.as_str()).collect();
        assert_eq!(open, ["ruled", "young"], "the wrong uploads were aborted");
    });
}
