//! Tests that the reported health matches what clients experience (I11) under permanent faults.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use quorate_admin::admin_api::{ClusterStatus, HealthLevel};
use quorate_admin::object_health::{Evidence, ListCursor, ListQuery};
use quorate_base::types::{Key, NodeId};
use quorate_blob::Availability;
use quorate_catalog::{CatalogError, NewObject, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_maintenance::GcSettings;
use quorate_node::Node;
use quorate_registry::settings::KvMode;
use quorate_registry::{BucketRecord, CreateBucket, OwnerId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_topology::{DangerPolicy, StageRequest, StagedChange};
use quorate_values::{KvBase, Values};

const BUCKET: &str = "health";

/// The number of small objects, which is enough to populate all 16 index shards.
const SMALL_OBJECTS: usize = 160;
const LARGE_OBJECTS: usize = 8;
const ENTRIES: u64 = 60;

/// The health codes about quorums. They are critical even if the only requests that would fail are
/// writes or reads of nonexistent keys.
const QUORUM_CODES: [&str; 2] = ["PARTITION_UNAVAILABLE", "NO_STRONG_QUORUM"];

/// The configuration of a cluster and its bucket.
#[derive(Clone, Copy, Debug)]
struct Setup {
    nodes: u8,
    n: u8,
    level: Level,
    code: Option<&'static str>,
}

/// The keys whose GET fails.
#[derive(Debug, Default)]
struct Failures {
    not_found: BTreeSet<String>,
    errors: BTreeSet<String>,
}

impl Failures {
    fn is_empty(&self) -> bool {
        self.not_found.is_empty() && self.errors.is_empty()
    }
}

struct TestCluster {
    cluster: Arc<Cluster>,
    /// Each acknowledged object's key and size.
    objects: Vec<(String, usize)>,
}

fn key(name: &str) -> Key {
    Key::new(name.to_owned()).unwrap()
}

fn summary_of<'a>(status: &'a ClusterStatus, code: &str) -> &'a str {
    let finding = status.health.findings.iter().find(|finding| finding.code == code);
    finding.map_or("", |finding| &finding.summary)
}

fn codes(status: &ClusterStatus) -> BTreeSet<&str> {
    status.health.findings.iter().map(|finding| finding.code.as_str()).collect()
}

/// Returns whether the status reports lost partitions. Lost objects also raise `DATA_LOST`, but
/// they do not explain a 404.
fn reports_lost_partitions(status: &ClusterStatus) -> bool {
    let mut losses = status.health.findings.iter().filter(|finding| finding.code == "DATA_LOST");
    losses.any(|finding| finding.summary.contains("lost all replicas"))
}

impl TestCluster {
    async fn new(seed: u64, setup: Setup) -> Self {
        let world = World::new(Seed(seed), WorldOptions::default());
        let options = ClusterOptions {
            nodes: setup.nodes,
            spares: 1,
            partitions: 16,
            code: setup.code.map(|code| code.parse().unwrap()),
            // Unreferenced extents remain for the whole test, as they do for hours in production.
            collection: GcSettings::default(),
            ..ClusterOptions::default()
        };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        cluster.founders().iter().for_each(|node| cluster.start(*node));
        cluster.init().await.unwrap();
        let mut harness = Self { cluster, objects: Vec::new() };
        harness.sleep(5).await;
        let request = CreateBucket::new(BUCKET.parse().unwrap(), OwnerId("o".into()), setup.level);
        let request = CreateBucket { n: Some(setup.n), ..request };
        harness.node(1).registry().create_bucket(request).await.unwrap();
        let large = options.code.map_or(20_000, |code| code.data() << 18);
        harness.objects.extend((0..SMALL_OBJECTS).map(|it| (format!("small/{it}"), 1 + it * 20)));
        harness.objects.extend((0..LARGE_OBJECTS).map(|it| (format!("large/{it}"), large)));
        for (name, size) in &harness.objects {
            harness.put(name, *size).await;
        }
        harness.sleep(30).await;
        assert_eq!(harness.status().await.health.findings, []);
        harness
    }

    async fn sleep(&self, seconds: u64) {
        self.cluster.world().time().sleep(Duration::from_secs(seconds)).await;
    }

    fn node(&self, number: u8) -> Arc<Node> {
        self.cluster.node(World::node_id(number)).unwrap()
    }

    fn bucket(&self) -> Arc<BucketRecord> {
        self.node(1).registry().bucket(BUCKET).unwrap()
    }

    async fn put(&self, name: &str, size: usize) {
        let (catalog, mut body) = (self.node(1).catalog.clone(), ReadyBody::new(vec![7; size]));
        let (bucket, object) = (self.bucket(), NewObject::default());
        let put = catalog.put_object(&bucket, key(name), object, WriteCondition::Always, &mut body);
        put.await.unwrap();
    }

    async fn get(&self, name: &str) -> Result<(), CatalogError> {
        let reader = self.node(1).catalog.get_object(&self.bucket(), &key(name), None).await?;
        reader.read(0..u64::MAX).try_for_each(|_| async { Ok(()) }).await
    }

    /// Creates a bucket that has only [`ENTRIES`] key-value entries.
    async fn fill_with_entries(&self, name: &str, n: u8, mode: KvMode) {
        let mut request =
            CreateBucket::new(name.parse().unwrap(), OwnerId("o".into()), Level::Strong);
        (request.n, Arc::make_mut(&mut request.settings).kv) = (Some(n), mode);
        let node = self.node(1);
        let bucket = node.registry().create_bucket(request).await.unwrap();
        for number in 0..ENTRIES {
            let (key, value) = (key(&number.to_string()), Bytes::from_static(b"value"));
            let write = (mode.default_level(bucket.level), KvBase::Anything);
            Box::pin(node.catalog.kv().put(&bucket, &key, write, value)).await.unwrap();
        }
        self.sleep(30).await;
    }

    /// Returns the number of a bucket's entries whose read fails.
    async fn failing_entries(&self, name: &str) -> u64 {
        let (node, mut failing) = (self.node(1), 0);
        let bucket = node.registry().bucket(name).unwrap();
        let level = bucket.settings.kv.default_level(bucket.level);
        for number in 0..ENTRIES {
            let key = key(&number.to_string());
            let read = Box::pin(node.catalog.kv().get(&bucket, &key, level)).await;
            failing += u64::from(read.is_err());
        }
        failing
    }

    async fn failures(&self) -> Failures {
        let mut failures = Failures::default();
        for (name, _) in &self.objects {
            match self.get(name).await {
                Ok(()) => {}
                Err(CatalogError::NoSuchKey) => drop(failures.not_found.insert(name.clone())),
                Err(_) => drop(failures.errors.insert(name.clone())),
            }
        }
        failures
    }

    async fn status(&self) -> ClusterStatus {
        self.node(1).status(Level::Strong).await
    }

    /// Returns the keys that `quorate object list` reports, and whether it examined every shard.
    async fn listed(&self, at_least: Availability) -> (BTreeSet<String>, bool) {
        let (mut keys, mut is_complete) = (BTreeSet::new(), true);
        let mut next = Some(ListCursor::default());
        while let Some(cursor) = next {
            let query = ListQuery { buckets: vec![self.bucket()], at_least, cursor };
            let page = self.node(1).object_monitor.list(query).await;
            keys.extend(page.objects.into_iter().map(|(_, object)| object.key));
            is_complete &= page.skipped.is_empty();
            next = page.next;
        }
        (keys, is_complete)
    }

    /// Wipes these nodes simultaneously and waits for them to rebuild.
    async fn wipe(&self, numbers: &[u8]) {
        let nodes: Vec<NodeId> = numbers.iter().copied().map(World::node_id).collect();
        nodes.iter().for_each(|node| self.cluster.wipe(*node).unwrap());
        nodes.iter().for_each(|node| self.cluster.start(*node));
        self.sleep(120).await;
    }

    async fn stop(&self, numbers: &[u8]) {
        numbers.iter().for_each(|number| self.cluster.crash(World::node_id(*number)));
        self.sleep(30).await;
    }

    /// Commits a membership change and waits up to two minutes for it to complete.
    async fn change_members(&self, change: StagedChange) {
        let topology = self.node(1).topology.clone();
        topology.stage(&StageRequest { wishes: vec![change] }).await.unwrap();
        topology.commit(DangerPolicy::Accepted).await.unwrap();
        for _ in 0..120 {
            if topology.layout().unwrap().rebalance().goal.is_none() {
                return;
            }
            self.sleep(1).await;
        }
        panic!(
            "the rebalance did not complete: {:#?}",
            topology.transfers(&topology.layout().unwrap()).await
        );
    }

    async fn acknowledge(&self) {
        let monitor = Arc::clone(&self.node(1).object_monitor);
        monitor.acknowledge(&monitor.gather(Evidence::None).await.unwrap()).await.unwrap();
    }

    /// Checks invariant I11 and returns the failed GETs and the status.
    async fn check(&self, context: &str) -> (Failures, ClusterStatus) {
        // The status is read first, so that read repair triggered by the GETs cannot affect it.
        let status = self.status().await;
        let failures = self.failures().await;
        let context = format!("{context}: {failures:?} {:#?}", status.health);
        let critical = status.health.findings.iter().filter(|it| it.level == HealthLevel::Critical);
        let critical: Vec<&str> = critical.map(|finding| finding.code.as_str()).collect();
        if failures.is_empty() {
            assert!(
                critical.iter().all(|code| QUORUM_CODES.contains(code)),
                "false alarm: {context}"
            );
        } else {
            assert_eq!(
                status.health.level,
                HealthLevel::Critical,
                "the status is not critical although reads fail: {context}"
            );
        }
        assert!(
            failures.not_found.is_empty() || reports_lost_partitions(&status),
            "objects return 404 but no lost partition is reported: {context}"
        );
        let (listed, is_complete) = self.listed(Availability::Unreadable).await;
        assert!(
            listed.is_subset(&failures.errors),
            "{listed:?} are listed as unreadable, but not all of them fail: {context}"
        );
        assert!(
            !is_complete || listed == failures.errors,
            "some unreadable objects are missing from {listed:?}: {context}"
        );
        (failures, status)
    }

    fn shut_down(self) {
        let world = Arc::clone(self.cluster.world());
        world.shut_down();
        assert_eq!(world.panics(), Vec::<String>::new());
        self.cluster.clear();
    }
}

const SETUPS: [Setup; 6] = [
    Setup { nodes: 3, n: 1, level: Level::Strong, code: None },
    Setup { nodes: 4, n: 2, level: Level::Strict, code: None },
    Setup { nodes: 5, n: 3, level: Level::Strong, code: Some("2+2") },
    Setup { nodes: 5, n: 3, level: Level::Quorum, code: None },
    Setup { nodes: 4, n: 3, level: Level::All, code: None },
    Setup { nodes: 6, n: 5, level: Level::Strict, code: Some("4+1") },
];

#[test]
fn status_is_critical_exactly_when_an_acknowledged_object_cannot_be_read() {
    let mut outcomes = BTreeSet::new();
    for (seed, setup) in (0..12).zip(SETUPS.into_iter().cycle()) {
        let run = async move {
            let harness = TestCluster::new(seed, setup).await;
            // Node 1 is the client's gateway, so no fault affects it.
            let pick = |purpose: &str, permille| {
                let is_hit =
                    |node: &u8| Seed(seed).of(purpose).with(u64::from(*node)).happens(permille);
                (2..=setup.nodes).filter(is_hit).collect::<Vec<u8>>()
            };
            let (wiped, stopped) = (pick("wiped", 300), pick("stopped", 350));
            harness.wipe(&wiped).await;
            let (after_wipe, _) = harness.check(&format!("{setup:?}, wiped {wiped:?}")).await;
            harness.stop(&stopped).await;
            let context = format!("{setup:?}, wiped {wiped:?}, stopped {stopped:?}");
            let (after_stop, _) = harness.check(&context).await;
            harness.shut_down();
            (after_wipe.is_empty(), after_stop.is_empty())
        };
        outcomes.insert(simulate(Box::pin(run)).unwrap());
    }
    // The seeds must cover every outcome: no impact, an outage, and data loss.
    assert!(
        outcomes.is_superset(&[(true, true), (true, false), (false, false)].into()),
        "{outcomes:?}"
    );
}

#[test]
fn a_loss_is_reported_across_restarts_until_it_is_acknowledged() {
    simulate(Box::pin(async {
        let harness = TestCluster::new(1, SETUPS[0]).await;
        harness.wipe(&[2]).await;
        let (failures, _) = harness.check("wiped").await;
        assert!(!failures.not_found.is_empty() && !failures.errors.is_empty(), "{failures:?}");
        assert_eq!(harness.listed(Availability::Lost).await.0, failures.errors);

        // The node that detected the loss is down, and the others were restarted.
        harness.stop(&[1, 2, 3]).await;
        [1, 3].into_iter().for_each(|number| harness.cluster.start(World::node_id(number)));
        harness.sleep(30).await;
        assert!(reports_lost_partitions(&harness.status().await));
        harness.cluster.start(World::node_id(2));
        harness.sleep(30).await;

        harness.acknowledge().await;
        let status = harness.node(3).status(Level::Strong).await;
        assert!(!codes(&status).contains("DATA_LOST"), "{:#?}", status.health);
        assert!(codes(&status).contains("OBJECTS_LOST"), "{:#?}", status.health);

        for (name, size) in
            harness.objects.iter().filter(|(name, _)| failures.errors.contains(name))
        {
            harness.put(name, *size).await;
        }
        harness.sleep(150).await;
        assert_eq!(harness.status().await.health.findings, []);

        harness.wipe(&[2]).await;
        assert!(
            reports_lost_partitions(&harness.status().await),
            "a second loss must be reported after the first was acknowledged"
        );
        harness.shut_down();
    }))
    .unwrap();
}

#[test]
fn removing_the_only_replica_while_it_is_down_is_reported_as_a_loss() {
    simulate(Box::pin(async {
        let harness = TestCluster::new(2, Setup { nodes: 4, ..SETUPS[0] }).await;
        harness.stop(&[4]).await;
        assert!(!codes(&harness.status().await).contains("DATA_LOST"));

        harness.change_members(StagedChange::Remove { node: World::node_id(4).to_string() }).await;
        harness.sleep(30).await;

        let (failures, _) = harness.check("removed").await;
        assert!(!failures.not_found.is_empty());
        harness.shut_down();
    }))
    .unwrap();
}

#[test]
fn unreferenced_fragments_raise_no_alarm_and_do_not_delay_a_rebalance() {
    simulate(Box::pin(async {
        let mut harness =
            TestCluster::new(3, Setup { nodes: 5, n: 3, level: Level::Strict, code: Some("4+1") })
                .await;
        for (name, size) in harness.objects.iter_mut().skip(SMALL_OBJECTS) {
            *size = 1;
            assert!(name.starts_with("large/"));
        }
        for (name, size) in &harness.objects[SMALL_OBJECTS..] {
            harness.put(name, *size).await;
        }

        // Three fragments of each overwritten object are left, as after a PUT that failed.
        harness.wipe(&[2, 3]).await;

        assert_eq!(harness.node(2).blobs.stranded_extents().len(), LARGE_OBJECTS);
        assert_eq!(codes(&harness.status().await), ["WRITES_POSSIBLY_LOST"].into());
        harness.acknowledge().await;
        assert_eq!(harness.status().await.health.findings, []);
        harness.cluster.start(World::node_id(6));
        harness.sleep(10).await;
        harness.change_members(StagedChange::Add { node: World::node_id(6).to_string() }).await;
        assert!(harness.check("grown").await.0.is_empty());
        harness.shut_down();
    }))
    .unwrap();
}

#[test]
fn writes_that_are_lost_with_a_majority_are_reported() {
    simulate(Box::pin(async {
        let harness = TestCluster::new(4, Setup { n: 3, ..SETUPS[0] }).await;
        harness.stop(&[3]).await;
        harness.put("late", 1).await;
        harness.stop(&[1, 2]).await;
        harness.cluster.start(World::node_id(3));

        harness.wipe(&[1, 2]).await;

        assert!(matches!(harness.get("late").await, Err(CatalogError::NoSuchKey)));
        assert_eq!(codes(&harness.status().await), ["WRITES_POSSIBLY_LOST"].into(), "I11");
        harness.acknowledge().await;
        harness.wipe(&[2]).await;
        assert_eq!(harness.status().await.health.findings, []);
        harness.shut_down();
    }))
    .unwrap();
}

#[test]
fn removing_a_majority_of_replicas_while_they_are_down_is_reported() {
    simulate(Box::pin(async {
        let harness = TestCluster::new(3, Setup { nodes: 5, n: 3, ..SETUPS[0] }).await;
        harness.stop(&[4, 5]).await;
        let remove = |number| StagedChange::Remove { node: World::node_id(number).to_string() };

        harness.node(1).topology.stage(&StageRequest { wishes: vec![remove(4)] }).await.unwrap();
        harness.change_members(remove(5)).await;

        let status = harness.status().await;
        assert!(codes(&status).contains("WRITES_POSSIBLY_LOST"), "{:#?}", status.health);
        harness.shut_down();
    }))
    .unwrap();
}

#[test]
fn new_cluster_has_time_for_its_first_verification_although_a_report_is_late() {
    simulate(Box::pin(async {
        let world = World::new(Seed(5), WorldOptions::default());
        let options = ClusterOptions { nodes: 3, partitions: 256, ..ClusterOptions::default() };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        cluster.founders().iter().for_each(|node| cluster.start(*node));
        cluster.init().await.unwrap();
        let harness = TestCluster { cluster, objects: Vec::new() };

        world.network().cut(World::node_id(3), World::node_id(1));

        let early = harness.status().await;
        assert!(!codes(&early).contains("NOT_PROVEN"), "{:#?}", early.health);
        harness.sleep(120).await;
        let overdue = harness.status().await;
        assert!(codes(&overdue).contains("NOT_PROVEN"), "{:#?}", overdue.health);
        harness.shut_down();
    }))
    .unwrap();
}

#[test]
fn unreadable_entries_are_counted_and_their_buckets_are_named() {
    simulate(Box::pin(async {
        // With five replicas, the bucket of the objects survives the outage.
        let setup = Setup { nodes: 5, n: 5, level: Level::Strong, code: None };
        let harness = TestCluster::new(1, setup).await;
        harness.fill_with_entries("leases", 3, KvMode::Strong).await;
        harness.fill_with_entries("carts", 3, KvMode::Siblings).await;

        harness.stop(&[2, 3]).await;

        let (status, failing) = (harness.status().await, harness.failing_entries("leases").await);
        assert!((2..ENTRIES).contains(&failing), "{failing} reads fail");
        assert_eq!(harness.failing_entries("carts").await, 0, "fallback nodes complete the quorum");
        assert_eq!(status.objects.unwrap().unreadable_entries, failing);
        let unreadable = summary_of(&status, "OBJECTS_UNREADABLE");
        let expected = format!("{failing} key-value entries in leases cannot be read");
        assert!(unreadable.contains(&expected), "{:#?}", status.health);
        let (_, buckets) =
            summary_of(&status, "PARTITION_UNAVAILABLE").split_once("affected buckets: ").unwrap();
        assert!(buckets.contains("leases") && !buckets.contains(BUCKET), "{buckets}");

        for number in [2, 3] {
            harness.cluster.start(World::node_id(number));
        }
        harness.sleep(60).await;
        assert_eq!(harness.status().await.objects.unwrap().unreadable_entries, 0);
        harness.shut_down();
    }))
    .unwrap();
}

#[test]
fn entries_without_any_running_replica_have_an_unknown_number() {
    simulate(Box::pin(async {
        let setup = Setup { nodes: 3, n: 3, level: Level::Strong, code: None };
        let harness = TestCluster::new(1, setup).await;
        harness.fill_with_entries("leases", 1, KvMode::Strong).await;

        harness.stop(&[3]).await;

        let status = harness.status().await;
        assert!(harness.failing_entries("leases").await > 0);
        let unreadable = summary_of(&status, "OBJECTS_UNREADABLE");
        assert!(unreadable.starts_with("an unknown number of keys"), "{:#?}", status.health);
        assert!(summary_of(&status, "PARTITION_UNAVAILABLE").ends_with("affected buckets: leases"));
        harness.shut_down();
    }))
    .unwrap();
}
