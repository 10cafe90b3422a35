//! Tests of packing: each rule that protects packed objects, and the features that must keep
//! working with them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::join_all;
use quorate_admin::object_health::{ListCursor, ListQuery};
use quorate_base::env::Backlog;
use quorate_base::types::{ByteCount, Key, NodeId};
use quorate_blob::{Availability, BlobRepairSettings, CHUNK_BYTES, ExtentRef, Share};
use quorate_catalog::{
    CatalogError, CatalogLimits, DeletionRequest, NewObject, PackSettings, VersionId,
    WriteCondition,
};
use quorate_cluster::tables::{Level, RepairSettings};
use quorate_maintenance::{GcSettings, Maintenance};
use quorate_node::Node;
use quorate_registry::settings::StorageClass;
use quorate_registry::{BucketRecord, CreateBucket, OwnerId, Versioning};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions, Speed, Volume};
use quorate_simulation::coverage::ArmedCrash;
use quorate_simulation::entropy::Seed;
use quorate_simulation::io_counters;
use quorate_simulation::scenario::packs::keys_of_one_shard;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_store::Family;
use quorate_topology::{DangerPolicy, StageRequest, StagedChange};

const BUCKET: &str = "packed";
const BODY_BYTES: usize = 64 << 10;
const GRACE_SECONDS: u64 = 10;
const PACK_STORED: &str = "pack stored, records not changed";
const FOUND_UNREFERENCED: &str = "a pack is found unreferenced";
const FREED: &str = "a pack is freed";

#[derive(Clone, Copy)]
struct Setup {
    nodes: u8,
    /// The code of the `STANDARD` class. Without it, the objects are stored in `STANDARD_IA`.
    code: Option<&'static str>,
    level: Level,
    n: u8,
    objects: usize,
    purge_lag_seconds: u64,
    /// The rate that determines the pause between storing a pack and updating the records.
    fetch_rate: Option<ByteCount>,
}

const SMALL: Setup = Setup {
    nodes: 3,
    code: Some("2+1"),
    level: Level::Strong,
    n: 3,
    objects: 16,
    purge_lag_seconds: 15,
    fetch_rate: None,
};

/// A cluster with small objects in one shard, and the expected content of each version.
struct TestCluster {
    cluster: Arc<Cluster>,
    class: Option<StorageClass>,
    is_packing: Arc<AtomicBool>,
    keys: Vec<Key>,
    expected: BTreeMap<usize, Option<Bytes>>,
}

fn settings() -> PackSettings {
    PackSettings { age: Duration::ZERO, ..PackSettings::default() }
}

fn content(number: usize, generation: usize) -> Bytes {
    let words = (0..BODY_BYTES / 16).map(|word| format!("{number:04}{generation:04}{word:08}"));
    words.collect::<String>().into()
}

fn run(setup: Setup, test: impl AsyncFnOnce(&mut TestCluster)) {
    simulate(Box::pin(async {
        let mut harness = Box::pin(TestCluster::start(setup)).await;
        Box::pin(test(&mut harness)).await;
        let world = Arc::clone(harness.cluster.world());
        world.shut_down();
        assert_eq!(world.panics(), Vec::<String>::new());
        assert_eq!(harness.cluster.failures(), Vec::<String>::new());
        harness.cluster.clear();
    }))
    .unwrap();
}

impl TestCluster {
    async fn start(setup: Setup) -> Self {
        let grace = Duration::from_secs(GRACE_SECONDS);
        let purge_lag = Duration::from_secs(setup.purge_lag_seconds);
        let options = ClusterOptions {
            nodes: setup.nodes,
            partitions: 8,
            code: setup.code.map(|code| code.parse().unwrap()),
            limits: CatalogLimits::default(),
            repair: RepairSettings { interval: Duration::from_secs(10), purge_lag },
            upkeep: BlobRepairSettings { fetch_rate: setup.fetch_rate, ..<_>::default() },
            collection: GcSettings { read_grace: grace, read_grace_min: grace, ..<_>::default() },
            ..ClusterOptions::default()
        };
        let is_packing = Arc::new(AtomicBool::new(false));
        let is_on = Arc::clone(&is_packing);
        let started = move |node: &Arc<Node>, _: &_| {
            if is_on.load(Ordering::Relaxed) {
                node.start_packing(settings());
            }
        };
        let world = World::new(Seed(1), WorldOptions::default());
        let cluster = Cluster::new(&world, options, Box::new(started)).unwrap();
        cluster.founders().iter().for_each(|node| cluster.start(*node));
        cluster.init().await.unwrap();
        let class = setup.code.is_none().then_some(StorageClass::StandardIa);
        let keys = keys_of_one_shard(setup.objects);
        let mut harness = Self { cluster, class, is_packing, keys, expected: BTreeMap::new() };
        harness.sleep(5).await;
        let request = CreateBucket::new(BUCKET.parse().unwrap(), OwnerId("o".into()), setup.level);
        let request = CreateBucket { n: Some(setup.n), ..request };
        harness.node().registry().create_bucket(request).await.unwrap();
        for number in 0..setup.objects {
            harness.put(number, 0).await;
        }
        harness.sleep(1).await;
        harness
    }

    fn running(&self) -> Vec<Arc<Node>> {
        self.cluster.founders().into_iter().filter_map(|node| self.cluster.node(node)).collect()
    }

    fn node(&self) -> Arc<Node> {
        self.running().remove(0)
    }

    fn bucket(&self) -> Arc<BucketRecord> {
        self.node().registry().bucket(BUCKET).unwrap()
    }

    async fn sleep(&self, seconds: u64) {
        self.cluster.world().time().sleep(Duration::from_secs(seconds)).await;
    }

    fn start_packing(&self) {
        self.is_packing.store(true, Ordering::Relaxed);
        self.running().iter().for_each(|node| node.start_packing(settings()));
    }

    /// Packs all objects, and returns the pack.
    async fn pack(&self) -> ExtentRef {
        self.start_packing();
        self.sleep(5).await;
        let extents = self.extents().await;
        assert!(extents.iter().all(|it| *it == extents[0] && it.code.is_some()), "{extents:?}");
        extents[0]
    }

    fn count(&self, probe: &str) -> u64 {
        self.cluster.coverage().passed().get(probe).copied().unwrap_or(0)
    }

    async fn wait_until(&self, what: &str, condition: impl AsyncFn() -> bool) {
        for _ in 0..400 {
            if Box::pin(condition()).await {
                return;
            }
            self.sleep(1).await;
        }
        panic!("timed out waiting until {what}");
    }

    async fn wait_for(&self, probe: &str) {
        self.wait_until(probe, async || self.count(probe) > 0).await;
    }

    /// Waits until the nodes store at most `percent` of the bytes of `objects` objects.
    async fn wait_for_space(&self, objects: usize, percent: usize) {
        let stored = |node: &Arc<Node>| node.blobs.segments().stats().live_bytes;
        let limit = (objects * BODY_BYTES * percent / 100) as u64;
        let is_freed = async || self.running().iter().map(stored).sum::<u64>() <= limit;
        self.wait_until("the space is freed", is_freed).await;
    }

    async fn put(&mut self, number: usize, generation: usize) {
        let (node, bucket, key) = (self.node(), self.bucket(), self.keys[number].clone());
        let object = NewObject { class: self.class, ..NewObject::default() };
        let mut body = ReadyBody::new(content(number, generation));
        let put = node.catalog.put_object(&bucket, key, object, WriteCondition::Always, &mut body);
        Box::pin(put).await.unwrap();
        self.expected.insert(number, Some(content(number, generation)));
    }

    async fn delete(&mut self, numbers: Range<usize>) {
        for number in numbers {
            self.delete_version(number, None).await;
            self.expected.insert(number, None);
        }
    }

    async fn delete_version(&self, number: usize, version: Option<VersionId>) {
        let request = DeletionRequest { version, ..DeletionRequest::default() };
        let (node, bucket) = (self.node(), self.bucket());
        node.catalog.delete_object(&bucket, &self.keys[number], request).await.unwrap();
    }

    async fn read(
        &self,
        number: usize,
        version: Option<VersionId>,
        range: Range<u64>,
    ) -> Option<Bytes> {
        match self.node().catalog.get_object(&self.bucket(), &self.keys[number], version).await {
            Err(CatalogError::NoSuchKey | CatalogError::NoSuchVersion) => None,
            found => {
                let pieces: Vec<Bytes> = found.unwrap().read(range).try_collect().await.unwrap();
                Some(pieces.concat().into())
            }
        }
    }

    async fn assert_intact(&self) {
        for (number, expected) in &self.expected {
            assert!(self.read(*number, None, 0..u64::MAX).await == *expected, "object {number}");
        }
    }

    /// Returns the extent of each existing object.
    async fn extents(&self) -> Vec<ExtentRef> {
        let mut extents = Vec::new();
        for (number, _) in self.expected.iter().filter(|(_, content)| content.is_some()) {
            let body =
                self.node().catalog.body_placement(&self.bucket(), &self.keys[*number]).await;
            extents.push(body.unwrap().extents[0].extent);
        }
        extents
    }

    async fn assert_unpacked(&self) {
        assert!(self.extents().await.iter().all(|extent| extent.code.is_none()));
        self.assert_intact().await;
    }

    /// Splits the shard into at least `ranges` ranges of less than `bytes`, and waits until they are
    /// placed.
    async fn split(&self, ranges: usize, bytes: u64) {
        self.running().iter().for_each(|node| node.topology.set_split_size(ByteCount(bytes)));
        self.sleep(10).await;
        let is_placed = async || {
            let layout = self.node().topology.layout().unwrap();
            layout.splits().shards.iter().any(|shard| shard.ranges.len() >= ranges)
                && !layout.splits().needs_placement
                && layout.rebalance().goal.is_none()
        };
        self.wait_until("the ranges are placed", is_placed).await;
        self.running().iter().for_each(|node| node.topology.set_split_size(ByteCount(0)));
    }

    /// Returns the number of ranges that the members of each pack are in. No object may be deleted.
    async fn ranges_per_pack(&self) -> BTreeSet<usize> {
        let layout = self.node().topology.layout().unwrap();
        let shard = layout.splits().shards.iter().max_by_key(|shard| shard.ranges.len()).unwrap();
        let mut ranges: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (key, extent) in self.keys.iter().zip(self.extents().await) {
            if extent.code.is_some() {
                let range = layout.partition_of_key(&shard.routing, key.as_bytes());
                ranges.entry(extent.id).or_default().insert(range);
            }
        }
        ranges.values().map(BTreeSet::len).collect()
    }

    /// Returns the replicas of the object records. The first one packs the objects.
    async fn replicas(&self) -> Vec<NodeId> {
        let location = self.node().catalog.locate(&self.bucket(), &self.keys[0]).await.unwrap();
        location.owners.into_iter().map(|(node, _)| node).collect()
    }

    async fn wait_reason(&self) -> String {
        self.node()
            .catalog
            .packs()
            .packing_status(&self.bucket())
            .await
            .wait_reason
            .unwrap_or_default()
    }

    async fn findings(&self) -> BTreeSet<String> {
        let findings = self.node().status(Level::Strong).await.health.findings;
        findings.into_iter().map(|finding| finding.code).collect()
    }
}

#[test]
fn packed_objects_take_less_space_and_a_read_transfers_only_its_chunks() {
    run(Setup { nodes: 6, code: None, objects: 32, ..SMALL }, async |harness| {
        let before =
            harness.node().catalog.head_object(&harness.bucket(), &harness.keys[0], None).await;
        harness.pack().await;
        harness.wait_for_space(32, 160).await;
        harness.assert_intact().await;
        let after =
            harness.node().catalog.head_object(&harness.bucket(), &harness.keys[0], None).await;
        let (before, after) = (before.unwrap().0, after.unwrap().0);
        assert_eq!((before.modified, before.etag), (after.modified, after.etag));
        let status = harness.node().catalog.packs().packing_status(&harness.bucket()).await;
        assert_eq!((status.packed.objects, status.pending.objects), (32, 0));
        // Object 15 crosses the boundary between two stripes.
        for (number, chunks) in [(1, 1), (15, 2)] {
            let _ = io_counters::take();
            let tail = harness.read(number, None, 1_000..u64::MAX).await;
            assert!(tail == Some(content(number, 0).slice(1_000..)));
            let sent = io_counters::take().bytes_sent;
            assert!(sent < (chunks * CHUNK_BYTES + CHUNK_BYTES / 2) as u64, "{sent}");
        }
    });
}

#[test]
fn client_writes_during_packing_win() {
    run(Setup { fetch_rate: Some(ByteCount::kib(128)), ..SMALL }, async |harness| {
        harness.start_packing();
        harness.sleep(4).await;
        assert_eq!(harness.count(PACK_STORED), 0, "the packer must still be pausing");
        harness.put(3, 1).await;
        harness.delete(4..5).await;
        harness.wait_for(PACK_STORED).await;
        harness.sleep(2).await;
        harness.assert_intact().await;
        assert_eq!(harness.extents().await.iter().filter(|it| it.code.is_some()).count(), 14);
    });
}

#[test]
fn slow_peer_delays_packing_but_not_the_writers() {
    run(SMALL, async |harness| {
        let (replicas, bucket) = (harness.replicas().await, harness.bucket());
        let slow = Speed::Slow(Duration::from_millis(700));
        harness.cluster.set_speed(replicas[2], Volume::Segments, slow);
        let node = harness.cluster.node(replicas[0]).unwrap();
        node.start_packing(PackSettings { size: ByteCount::kib(512), ..settings() });
        let put = async |key: &Key| {
            let (object, mut body) = (NewObject::default(), ReadyBody::new(vec![7; BODY_BYTES]));
            let put = node.catalog.put_object(
                &bucket,
                key.clone(),
                object,
                WriteCondition::Always,
                &mut body,
            );
            Box::pin(put).await.unwrap();
        };
        let mut age = Duration::ZERO;
        for keys in keys_of_one_shard(640).chunks(16).skip(1) {
            join_all(keys.iter().map(&put)).await;
            harness.sleep(1).await;
            for status in
                node.catalog.pacer().backlogs().iter().filter(|it| it.backlog == Backlog::Packing)
            {
                assert_eq!(status.write_delay, Duration::ZERO, "{status:?}");
                age = age.max(status.age);
            }
        }
        let packs = harness.count(PACK_STORED);
        assert!(age > Duration::from_secs(15) && packs > 3, "{packs} packs, late by {age:?}");
    });
}

#[test]
fn only_strong_buckets_are_packed() {
    run(Setup { level: Level::Strict, ..SMALL }, async |harness| {
        harness.start_packing();
        harness.sleep(10).await;
        harness.assert_unpacked().await;
    });
}

#[test]
fn pack_without_all_fragments_is_never_referenced_and_raises_a_warning() {
    run(
        Setup { nodes: 4, code: Some("2+2"), purge_lag_seconds: 3_600, ..SMALL },
        async |harness| {
            let replicas = harness.replicas().await;
            let other = harness.cluster.founders().into_iter().find(|it| !replicas.contains(it));
            harness.cluster.leave_reserve(other.unwrap());
            harness.start_packing();
            harness.sleep(120).await;
            harness.assert_unpacked().await;
            let (findings, reason) = (harness.findings().await, harness.wait_reason().await);
            assert!(findings.contains("PACKING_STALLED"), "{findings:?}, {reason}");
        },
    );
}

#[test]
fn stalled_packer_cannot_reference_a_freed_pack() {
    run(Setup { fetch_rate: Some(ByteCount::kib(8)), ..SMALL }, async |harness| {
        harness.start_packing();
        harness.wait_for(PACK_STORED).await;
        assert!(harness.count(FREED) > 0, "the pack must be freed while the packer pauses");
        harness.sleep(15).await;
        harness.assert_unpacked().await;
    });
}

#[test]
fn pack_is_retained_while_its_writer_could_still_reference_it() {
    run(Setup { purge_lag_seconds: 100, ..SMALL }, async |harness| {
        harness.pack().await;
        harness.delete(0..16).await;
        harness.sleep(80).await;
        assert_eq!(harness.count(FOUND_UNREFERENCED), 0);
        harness.wait_for_space(0, 0).await;
    });
}

#[test]
fn deletions_spare_their_neighbours_and_a_sparse_pack_is_repacked() {
    run(Setup { objects: 32, ..SMALL }, async |harness| {
        let pack = harness.pack().await;
        harness.delete(0..16).await;
        harness.wait_for(FREED).await;
        harness.wait_for_space(16, 160).await;
        harness.assert_intact().await;
        assert!(harness.extents().await.iter().all(|it| it.id != pack.id && it.code.is_some()));
    });
}

#[test]
fn pack_with_few_deletions_is_left_alone() {
    run(SMALL, async |harness| {
        let pack = harness.pack().await;
        harness.delete(0..2).await;
        harness.sleep(30 * GRACE_SECONDS).await;
        assert_eq!(harness.extents().await, [pack; 14]);
        harness.assert_intact().await;
    });
}

#[test]
fn noncurrent_versions_keep_their_pack_alive_and_are_repacked() {
    run(SMALL, async |harness| {
        harness.pack().await;
        harness
            .node()
            .registry()
            .set_versioning(&harness.bucket(), Versioning::Enabled)
            .await
            .unwrap();
        harness.delete(0..16).await;
        for number in 0..8 {
            harness.delete_version(number, Some(VersionId::Null)).await;
        }
        harness.wait_for(FREED).await;
        harness.wait_for_space(8, 160).await;
        for number in 0..16 {
            let found = harness.read(number, Some(VersionId::Null), 0..u64::MAX).await;
            assert!(found == (number >= 8).then(|| content(number, 0)), "version {number}");
        }
    });
}

#[test]
fn pack_is_retained_while_a_replica_of_its_members_is_down() {
    run(SMALL, async |harness| {
        harness.pack().await;
        harness.sleep(60).await;
        let down = harness.replicas().await[2];
        harness.cluster.crash(down);
        harness.sleep(10).await;
        harness.delete(0..16).await;
        harness.sleep(100).await;
        assert_eq!(harness.count(FREED), 0);
        harness.cluster.start(down);
        harness.wait_for(FREED).await;
        harness.wait_for_space(0, 0).await;
    });
}

#[test]
fn download_continues_for_a_grace_period_after_its_pack_is_found_unreferenced() {
    run(SMALL, async |harness| {
        harness.pack().await;
        let reader =
            harness.node().catalog.get_object(&harness.bucket(), &harness.keys[5], None).await;
        harness.delete(0..16).await;
        harness.wait_for(FOUND_UNREFERENCED).await;
        harness.sleep(GRACE_SECONDS / 2).await;
        let pieces: Vec<Bytes> = reader.unwrap().read(0..u64::MAX).try_collect().await.unwrap();
        assert!(pieces.concat() == content(5, 0));
        harness.wait_for_space(0, 0).await;
    });
}

#[test]
fn packing_stops_when_the_disks_are_nearly_full() {
    run(SMALL, async |harness| {
        harness.cluster.leave_reserve(harness.replicas().await[0]);
        harness.start_packing();
        harness.sleep(10).await;
        assert!(harness.wait_reason().await.contains("nearly full: delete objects"));
        harness.assert_unpacked().await;
    });
}

#[test]
fn packs_of_a_crashed_packer_are_reclaimed() {
    for point in [PACK_STORED, "pack referenced by some of its members"] {
        run(Setup { objects: 32, ..SMALL }, async |harness| {
            let node = harness.replicas().await[0];
            harness.cluster.coverage().arm(ArmedCrash { node, point });
            harness.start_packing();
            harness.sleep(5).await;
            assert!(harness.cluster.coverage().died().contains_key(point));
            harness.cluster.start(node);
            harness.wait_for(FREED).await;
            harness.wait_for_space(32, 160).await;
            harness.assert_intact().await;
        });
    }
}

#[test]
fn shrinking_the_cluster_moves_packed_objects_to_a_narrower_pack() {
    run(Setup { nodes: 9, code: None, objects: 48, ..SMALL }, async |harness| {
        assert_eq!(harness.pack().await.code, "6+3".parse().ok());
        let (topology, leaving) = (harness.node().topology.clone(), World::node_id(9));
        let wishes = vec![StagedChange::Remove { node: leaving.to_string() }];
        topology.stage(&StageRequest { wishes }).await.unwrap();
        topology.commit(DangerPolicy::Refused).await.unwrap();
        let is_over = async || topology.layout().unwrap().rebalance().goal.is_none();
        harness.wait_until("the plan is complete", is_over).await;
        harness.cluster.crash(leaving);
        assert!(harness.extents().await.iter().all(|it| it.code == "4+2".parse().ok()));
        assert_eq!(harness.count("a body moves from a pack to its own extent"), 0);
        harness.assert_intact().await;
        harness.wait_for_space(48, 160).await;
    });
}

#[test]
fn packs_end_at_range_boundaries() {
    run(Setup { objects: 128, ..SMALL }, async |harness| {
        // With four ranges on three nodes, one node is responsible for several ranges.
        harness.split(4, 8_000).await;
        harness.start_packing();
        harness.sleep(20).await;
        assert_eq!(harness.ranges_per_pack().await, [1].into());
        harness.assert_intact().await;
    });
}

#[test]
fn pack_whose_members_were_split_apart_is_repacked_and_freed() {
    run(Setup { nodes: 5, objects: 32, ..SMALL }, async |harness| {
        harness.pack().await;
        harness.split(3, 2_000).await;
        harness.delete(0..20).await;
        harness.wait_for(FREED).await;
        harness.assert_intact().await;
        harness.delete(20..32).await;
        harness.wait_for_space(0, 0).await;
    });
}

#[test]
fn each_range_re_encodes_its_own_members_of_a_pack() {
    run(Setup { nodes: 9, code: None, objects: 96, ..SMALL }, async |harness| {
        assert_eq!(harness.pack().await.code, "6+3".parse().ok());
        harness.split(2, 16_000).await;
        let (topology, leaving) = (harness.node().topology.clone(), World::node_id(9));
        let wishes = vec![StagedChange::Remove { node: leaving.to_string() }];
        topology.stage(&StageRequest { wishes }).await.unwrap();
        topology.commit(DangerPolicy::Refused).await.unwrap();
        let is_over = async || topology.layout().unwrap().rebalance().goal.is_none();
        harness.wait_until("the plan is complete", is_over).await;
        harness.cluster.crash(leaving);
        assert_eq!(harness.ranges_per_pack().await, [1].into());
        harness.assert_intact().await;
    });
}

#[test]
fn bucket_that_is_no_longer_strong_is_unpacked_instead_of_repacked() {
    run(Setup { objects: 32, ..SMALL }, async |harness| {
        harness.pack().await;
        harness.node().registry().set_level(&harness.bucket(), Level::Quorum).await.unwrap();
        harness.delete(0..16).await;
        harness.wait_for(FREED).await;
        harness.assert_unpacked().await;
    });
}

#[test]
fn packs_of_a_deleted_bucket_are_freed() {
    run(Setup { purge_lag_seconds: 3_600, ..SMALL }, async |harness| {
        harness.pack().await;
        harness.delete(0..16).await;
        harness.node().registry().delete_bucket(&harness.bucket()).await.unwrap();
        harness.wait_for_space(0, 0).await;
        let is_empty =
            |node| harness.cluster.rows(node).keys().all(|(it, _)| *it != Family::Unrefs);
        let is_drained = async || harness.cluster.founders().into_iter().all(is_empty);
        harness.wait_until("the notes are removed", is_drained).await;
    });
}

#[test]
fn lost_pack_is_reported_by_its_objects_and_forgotten_with_them() {
    run(Setup { nodes: 5, n: 5, ..SMALL }, async |harness| {
        harness.pack().await;
        let body = harness.node().catalog.body_placement(&harness.bucket(), &harness.keys[0]).await;
        for (node, share) in &body.unwrap().extents[0].owners[..2] {
            assert!(matches!(share, Share::Fragment(_)));
            harness.cluster.wipe(*node).unwrap();
            harness.cluster.start(*node);
        }
        harness.sleep(60).await;
        harness.delete(0..1).await;
        let (mut lost, mut next) = (BTreeSet::new(), Some(ListCursor::default()));
        while let Some(cursor) = next {
            let query =
                ListQuery { buckets: vec![harness.bucket()], at_least: Availability::Lost, cursor };
            let page = harness.node().object_monitor.list(query).await;
            lost.extend(page.objects.into_iter().map(|(_, object)| object.key));
            next = page.next;
        }
        assert_eq!(lost, harness.keys[1..].iter().map(|key| key.as_str().to_owned()).collect());
        assert!(harness.findings().await.contains("DATA_LOST"));
        assert_eq!(harness.count(FREED), 0);
        harness.delete(1..16).await;
        harness
            .wait_until("the status is clean", async || harness.findings().await.is_empty())
            .await;
        harness.wait_for_space(0, 0).await;
    });
}
