//! Anti-entropy tests: replicas converge quickly, repair traffic is proportional to their
//! differences, and purged data never reappears.

mod missed_writes;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use quorate_base::causality::HybridTime;
use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::merkle::Leaf;
use quorate_base::ring::Partition;
use quorate_base::types::{Key, NodeId};
use quorate_catalog::{
    BodyError, BodySource, CatalogError, DeletionRequest, NewObject, VerifiedBody, WriteCondition,
};
use quorate_cluster::tables::{
    Inventory, Level, OperatorCommand, REPAIR_SERVICE, RedundancySummary, RepairSettings,
    ReplicationError, RowKey, RowWrite, TableId, WritePurpose, leaf_key,
};
use quorate_macros::boxed;
use quorate_node::Node;
use quorate_registry::{BucketRecord, CreateBucket, OwnerId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::faults::{self, Fault, FaultTarget, Kind};
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_store::{Batch, Family};
use quorate_values::{KvBase, KvScan, Values};

const BUCKET: &str = "repaired";
const PARTITIONS: u32 = 16;

type Rows = BTreeMap<(Family, Bytes), Bytes>;

/// A body that makes a node raise its own fence during the upload, as a node does before it resumes
/// voting. The fence is the timestamp below which the node rejects writes.
struct FencingBody {
    body: ReadyBody,
    fencing_node: Arc<Node>,
}

#[boxed]
impl BodySource for FencingBody {
    fn length(&self) -> Option<u64> {
        self.body.length()
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        self.fencing_node.environment().clock.sleep(Duration::from_millis(10)).await;
        let all: Vec<Partition> = (0..PARTITIONS).map(Partition).collect();
        let repair = &self.fencing_node.repair;
        repair.fence_own(&all, repair.present()).await.unwrap();
        self.body.next().await
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        self.body.verify()
    }
}

/// A cluster with one bucket.
struct TestCluster {
    cluster: Arc<Cluster>,
}

fn fast_repair() -> RepairSettings {
    RepairSettings { interval: Duration::from_secs(10), purge_lag: Duration::from_secs(60) }
}

impl TestCluster {
    async fn start(seed: u64, nodes: u8, level: Level, repair: RepairSettings) -> Self {
        let options = ClusterOptions { nodes, repair, ..ClusterOptions::default() };
        Self::with_options(seed, level, options).await
    }

    async fn with_options(seed: u64, level: Level, options: ClusterOptions) -> Self {
        let world = World::new(Seed(seed), WorldOptions::default());
        let options = ClusterOptions { partitions: PARTITIONS, ..options };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        cluster.init().await.unwrap();
        let harness = Self { cluster };
        harness.create_bucket(BUCKET, level).await;
        harness
    }

    async fn create_bucket(&self, name: &str, level: Level) {
        let (catalog, owner) = (self.node(1).catalog.clone(), OwnerId("o".to_owned()));
        let request = CreateBucket::new(name.parse().unwrap(), owner, level);
        while catalog.registry().create_bucket(request.clone()).await.is_err()
            && catalog.registry().bucket(name).is_none()
        {
            self.sleep(1).await;
        }
    }

    async fn sleep(&self, seconds: u64) {
        self.cluster.world().time().sleep(Duration::from_secs(seconds)).await;
    }

    fn id(number: u8) -> NodeId {
        World::node_id(number)
    }

    fn node(&self, number: u8) -> Arc<Node> {
        self.cluster.node(Self::id(number)).unwrap()
    }

    fn bucket(&self, number: u8) -> Arc<BucketRecord> {
        self.node(number).registry().bucket(BUCKET).unwrap()
    }

    async fn put(&self, via: u8, number: u32) {
        self.put_bytes(via, number, Bytes::from(format!("body of {number}"))).await;
    }

    async fn put_bytes(&self, via: u8, number: u32, bytes: Bytes) {
        let key = key(number);
        let (catalog, bucket) = (self.node(via).catalog.clone(), self.bucket(via));
        let object = NewObject::default;
        let mut body = ReadyBody::new(bytes.clone());
        while catalog
            .put_object(&bucket, key.clone(), object(), WriteCondition::Always, &mut body)
            .await
            .is_err()
        {
            self.sleep(1).await;
            body = ReadyBody::new(bytes.clone());
        }
    }

    async fn delete(&self, via: u8, number: u32) {
        let (catalog, bucket) = (self.node(via).catalog.clone(), self.bucket(via));
        while catalog
            .delete_object(&bucket, &key(number), DeletionRequest::default())
            .await
            .is_err()
        {
            self.sleep(1).await;
        }
    }

    async fn exists(&self, via: u8, number: u32) -> bool {
        let (catalog, bucket) = (self.node(via).catalog.clone(), self.bucket(via));
        for _ in 0..30 {
            match catalog.head_object(&bucket, &key(number), None).await {
                Ok(_) => return true,
                Err(CatalogError::NoSuchKey) => return false,
                Err(_) => self.sleep(1).await,
            }
        }
        panic!("reads of '{}' remained unavailable", key(number));
    }

    /// Returns the object records and inline data of a machine.
    fn objects(&self, number: u8) -> Rows {
        let mut rows = self.cluster.rows(Self::id(number));
        rows.retain(|(family, _), _| matches!(family, Family::Objects | Family::Inline));
        rows
    }

    fn tombstones(&self, number: u8) -> usize {
        let rows = self.objects(number);
        rows.iter()
            .filter(|((family, _), value)| *family == Family::Objects && value[0] & 1 != 0)
            .count()
    }

    async fn inventory(&self, command: OperatorCommand) -> Inventory {
        self.node(1).repair.inventory(command).await.unwrap()
    }

    async fn summary(&self) -> RedundancySummary {
        let node = self.node(1);
        let now = node.environment().clock.wall().0;
        self.inventory(OperatorCommand::Tell).await.summary(now, node.repair.settings().fresh())
    }

    /// Waits up to `seconds` simulated seconds for a condition.
    async fn wait_until(&self, seconds: u64, description: &str, condition: impl Fn() -> bool) {
        for _ in 0..seconds {
            if condition() {
                return;
            }
            self.sleep(1).await;
        }
        panic!("timed out after {seconds} s waiting until {description}");
    }

    /// Works like [`TestCluster::until`], but polls every millisecond for up to two minutes.
    async fn poll_until(&self, description: &str, condition: impl Fn() -> bool) {
        for _ in 0..120_000 {
            if condition() {
                return;
            }
            self.cluster.world().time().sleep(Duration::from_millis(1)).await;
        }
        panic!("timed out after two minutes waiting until {description}");
    }

    /// Returns whether a node is running and is not rebuilding.
    fn is_rebuilt(&self, number: u8) -> bool {
        let node = self.cluster.node(Self::id(number));
        node.is_some_and(|node| !node.membership.identity().rebuilding)
    }

    fn has_vote(&self, number: u8) -> bool {
        let node = self.cluster.node(Self::id(number));
        node.is_some_and(|node| node.coordinator.replica().voter_state().has_vote())
    }

    /// Returns each node's fence for a partition, in milliseconds.
    fn fences(&self, partition: Partition) -> Vec<u64> {
        let nodes = self.cluster.world().nodes().into_iter();
        let nodes = nodes.map(|node| self.cluster.node(node).unwrap());
        nodes
            .map(|node| {
                node.coordinator.replica().local_status().of(partition).ground.fence.millis()
            })
            .collect()
    }

    async fn wait_until_in_sync(&self, seconds: u64) {
        for _ in 0..seconds {
            if self.summary().await.proven == PARTITIONS {
                return;
            }
            self.sleep(1).await;
        }
        panic!("not all partitions are in sync after {seconds} s: {:?}", self.summary().await);
    }

    /// Repairs all partitions and returns the time until they were verified in sync, in seconds.
    async fn repair_all(&self) -> u64 {
        let now = self.node(1).coordinator.context().now();
        self.inventory(OperatorCommand::Start { partition: None, since: now }).await;
        for second in 0..120 {
            let inventory = self.inventory(OperatorCommand::Tell).await;
            if inventory.partitions.iter().all(|p| p.fully_proven_at.is_some_and(|at| at > now)) {
                return second;
            }
            self.sleep(1).await;
        }
        panic!("{:?}", self.inventory(OperatorCommand::Tell).await);
    }

    async fn bytes_sent(&self) -> u64 {
        self.inventory(OperatorCommand::Tell).await.nodes.values().map(|node| node.bytes_sent).sum()
    }

    /// Writes 20 objects, deletes the first 10, and waits until their tombstones are purged.
    async fn write_delete_and_purge(&self) {
        for number in 0..20 {
            self.put(1, number).await;
        }
        for number in 0..10 {
            self.delete(1, number).await;
        }
        self.wait_until(240, "tombstones were purged", || {
            (1..=3).all(|node| self.objects(node).len() == 20)
        })
        .await;
    }

    async fn assert_no_resurrection(&self) {
        for via in 1..=3 {
            for number in 0..20 {
                assert_eq!(self.exists(via, number).await, number >= 10, "{number} via {via}");
            }
        }
        for node in 1..=3 {
            assert_eq!(self.objects(node).len(), 20, "rows on {node}");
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

fn key(number: u32) -> Key {
    Key::new(format!("key/{number:05}")).unwrap()
}

#[test]
fn new_cluster_is_in_sync_within_seconds() {
    simulate(async {
        let harness = TestCluster::start(1, 3, Level::Strict, RepairSettings::default()).await;

        harness.wait_until_in_sync(10).await;

        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn single_node_cluster_is_reported_in_sync() {
    simulate(async {
        let harness = TestCluster::start(2, 1, Level::Strict, RepairSettings::default()).await;
        harness.put(1, 0).await;

        harness.wait_until_in_sync(10).await;

        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn repair_of_synced_replicas_sends_few_bytes_per_pair() {
    simulate(async {
        let harness = TestCluster::start(3, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..400 {
            harness.put(1, number).await;
        }
        harness.repair_all().await;
        let before = harness.bytes_sent().await;

        harness.repair_all().await;

        let sent = harness.bytes_sent().await - before;
        // The total includes the inventory requests of this test.
        let each = sent / u64::from(3 * PARTITIONS);
        assert!(each < 1_500, "{each} bytes per replica pair and partition");
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn restarted_replica_fetches_little_more_than_its_missed_writes() {
    simulate(async {
        let harness = TestCluster::start(4, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..300 {
            harness.put(1, number).await;
        }
        harness.repair_all().await;
        harness.cluster.crash(TestCluster::id(3));
        for number in 290..330 {
            harness.put(1, number).await;
        }
        for number in 0..10 {
            harness.delete(2, number).await;
        }
        harness.cluster.start(TestCluster::id(3));

        harness
            .wait_until(30, "all replicas are identical", || {
                harness.cluster.node(TestCluster::id(3)).is_some()
                    && harness.objects(1) == harness.objects(2)
                    && harness.objects(1) == harness.objects(3)
            })
            .await;

        let nodes = harness.inventory(OperatorCommand::Tell).await.nodes;
        let moved = nodes[&TestCluster::id(3)].rows_pulled;
        assert!((50..=75).contains(&moved), "{moved} rows were transferred for 50 missed writes");
        harness.wait_until_in_sync(30).await;
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn quick_restart_is_repaired_although_its_first_announcement_is_lost() {
    simulate(async {
        let harness = TestCluster::start(4, 3, Level::Strict, RepairSettings::default()).await;
        harness.repair_all().await;
        harness.sleep(30).await;
        let (network, restart) =
            (harness.cluster.world().network(), harness.node(1).repair.present());
        network.block_service(Some(REPAIR_SERVICE));
        harness.cluster.crash(TestCluster::id(3));
        harness.cluster.start(TestCluster::id(3));
        harness.sleep(15).await;
        network.block_service(None);

        // The next routine round would start after ten minutes.
        harness.sleep(90).await;

        assert!(harness.node(1).repair.is_proven_since(restart).await.unwrap());
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn running_replica_promptly_fetches_missed_extents() {
    simulate(async {
        let harness = TestCluster::start(14, 3, Level::Strict, RepairSettings::default()).await;
        harness.wait_until_in_sync(60).await;
        let full = Fault::at(Kind::DiskFull, TestCluster::id(3));
        harness.cluster.strike(full);
        for number in 0..5 {
            harness.put_bytes(1, number, Bytes::from(vec![number as u8; 300_000])).await;
        }
        let held = async |number| {
            let held = harness.node(number).blobs.segments().held(None, 100).await.unwrap();
            held.into_iter().map(|held| held.extent).collect::<Vec<_>>()
        };
        assert_eq!(held(1).await.len(), 5);
        assert_eq!(held(3).await, []);
        harness.cluster.relieve(full);

        // The next scheduled repair round would start after ten minutes.
        for _ in 0..60 {
            if held(3).await == held(1).await && harness.objects(3) == harness.objects(1) {
                return harness.shut_down();
            }
            harness.sleep(1).await;
        }
        panic!("node 3 stores {:?}, expected {:?}", held(3).await, held(1).await);
    })
    .unwrap();
}

/// One machine seals an extent for a failed PUT, announces it to its peers, and then loses its
/// disks.
#[test]
fn lost_orphan_extent_does_not_block_a_rebuild_and_is_freed() {
    simulate(async {
        let harness = TestCluster::start(15, 3, Level::Strict, fast_repair()).await;
        for number in 0..20 {
            harness.put(1, number).await;
        }
        harness.wait_until_in_sync(60).await;
        faults::isolate_nodes(harness.cluster.world(), &[TestCluster::id(1)]);
        let (catalog, bucket) = (harness.node(1).catalog.clone(), harness.bucket(1));
        let mut body = ReadyBody::new(vec![7; 300_000]);
        let object = NewObject::default();
        let put =
            catalog.put_object(&bucket, key(99), object, WriteCondition::Always, &mut body).await;
        assert!(put.is_err());
        assert_eq!(harness.node(1).blobs.segments().held(None, 9).await.unwrap().len(), 1);
        drop(catalog);

        let machines: &dyn FaultTarget = &harness.cluster;
        faults::heal(harness.cluster.world(), &harness.cluster.world().nodes(), machines);
        let wanted = |number| {
            let rows = harness.cluster.rows(TestCluster::id(number));
            rows.keys().filter(|(family, _)| *family == Family::Fetches).count()
        };
        for _ in 0..20_000 {
            if wanted(2) == 1 && wanted(3) == 1 {
                break;
            }
            harness.cluster.world().time().sleep(Duration::from_millis(1)).await;
        }
        harness.cluster.wipe(TestCluster::id(1)).unwrap();
        harness.cluster.start(TestCluster::id(1));
        harness.sleep(1).await;
        assert!(
            wanted(2) == 1 && wanted(3) == 1,
            "the extent must have existed only on the wiped node"
        );

        harness
            .wait_until(60, "the node is rebuilt", || {
                let node = harness.cluster.node(TestCluster::id(1));
                node.is_some_and(|node| !node.membership.identity().rebuilding)
            })
            .await;
        // The extent is detected as an orphan and freed after the read grace period.
        harness
            .wait_until(400, "all fetch queues are empty", || (1..=3).all(|node| wanted(node) == 0))
            .await;
        // After this many failures, the retry backoff is two minutes.
        harness.wait_until_in_sync(130).await;
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn fence_rejects_old_client_writes_but_accepts_repair_writes() {
    simulate(async {
        let harness = TestCluster::start(16, 3, Level::Strict, RepairSettings::default()).await;
        harness.put(1, 0).await;
        harness.delete(1, 0).await;
        let rows = harness.objects(2);
        let (key, value) = rows.iter().find(|((family, _), _)| *family == Family::Objects).unwrap();
        let (partition, key) = key.1.split_first_chunk::<4>().unwrap();
        let row = RowKey::parse(TableId::Objects, &Bytes::copy_from_slice(key)).unwrap();
        // The record follows a one-byte flags field.
        let (record, inline) = (value.slice(1..), Bytes::new());
        let partition = Partition(u32::from_be_bytes(*partition));
        let replica = Arc::clone(harness.node(2).coordinator.replica());
        let write = async |purpose| {
            let (row, record, inline) = (&row, &record, &inline);
            replica
                .write(RowWrite { row, partition, n: 3, purpose, record, inline, epoch: None })
                .await
        };
        let late = WritePurpose::Client { begun: HybridTime(1) };
        write(late).await.unwrap();

        // A node raises no fence until its peers have confirmed its time. The tombstone is too young to cause one.
        harness.sleep(10).await;
        (1..=3).for_each(|it| harness.node(it).coordinator.replica().request_purge(partition));
        harness.repair_all().await;

        let rejected = write(late).await;
        assert!(matches!(rejected, Err(ReplicationError::TooLate(_))), "{rejected:?}");
        write(WritePurpose::Repair).await.unwrap();
        harness.shut_down();
    })
    .unwrap();
}

/// This happens when a newer release writes a row and an older release drops a field from all
/// replicas except one.
#[test]
fn replicas_converge_on_the_record_with_all_fields() {
    for (seed, level) in [(80, Level::Strict), (81, Level::Strong)] {
        simulate(async move {
            let harness = TestCluster::start(seed, 3, level, fast_repair()).await;
            harness.put(1, 0).await;
            harness.sleep(5).await;
            let rows = harness.objects(2);
            let ((_, key), value) =
                rows.iter().find(|((family, _), _)| *family == Family::Objects).unwrap();
            let inline = &rows[&(Family::Inline, key.clone())];
            let (partition, name) = key.split_first_chunk::<4>().unwrap();
            let row = &RowKey::parse(TableId::Objects, &Bytes::copy_from_slice(name)).unwrap();
            let partition = Partition(u32::from_be_bytes(*partition));
            // The flags byte and the format number are followed by a small map of fields.
            let mut intact = value[1..].to_vec();
            intact[2] += 1;
            intact.extend_from_slice(b"\xa5later\x07");
            let record = &Bytes::from(intact);
            let replica = Arc::clone(harness.node(2).coordinator.replica());
            let purpose = WritePurpose::Repair;
            let write = RowWrite { row, partition, n: 3, purpose, record, inline, epoch: None };
            replica.write(write).await.unwrap();

            harness.repair_all().await;

            for number in 1..=3 {
                let rows = harness.objects(number);
                assert_eq!(rows[&(Family::Objects, key.clone())][1..], record[..], "{number}");
                assert_eq!(&rows[&(Family::Inline, key.clone())], inline, "{number}");
            }
            harness.shut_down();
        })
        .unwrap();
    }
}

#[test]
fn hint_is_retained_until_its_replica_acknowledges_the_row() {
    simulate(async {
        let harness = TestCluster::start(15, 5, Level::Eventual, RepairSettings::default()).await;
        harness.cluster.crash(TestCluster::id(3));
        harness.sleep(20).await;
        for number in 0..20 {
            harness.put(1, number).await;
        }
        harness.sleep(5).await;
        let hints = || -> usize {
            let of = |node: u8| harness.cluster.rows(TestCluster::id(node)).into_keys();
            let all = [1, 2, 4, 5].into_iter().flat_map(of);
            all.filter(|(family, _)| *family == Family::Hints).count()
        };
        let stored = hints();
        assert!(stored > 0, "no node stores a hint");
        // The node restarts and appears to be up, but all replica requests to it are dropped.
        harness.cluster.world().network().set_deaf(TestCluster::id(3), 1_000);
        harness.cluster.start(TestCluster::id(3));
        harness.sleep(40).await;

        assert_eq!(hints(), stored);

        harness.cluster.world().network().set_deaf(TestCluster::id(3), 0);
        harness.wait_until(60, "all hints are delivered", || hints() == 0).await;
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn tombstones_are_purged_once_all_replicas_have_them() {
    simulate(async {
        let harness = TestCluster::start(5, 3, Level::Strict, fast_repair()).await;

        harness.write_delete_and_purge().await;

        harness.assert_no_resurrection().await;
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn replica_that_missed_a_delete_resurrects_nothing() {
    simulate(async {
        let harness = TestCluster::start(6, 3, Level::Strict, fast_repair()).await;
        for number in 0..20 {
            harness.put(1, number).await;
        }
        harness.repair_all().await;
        harness.cluster.crash(TestCluster::id(3));
        for number in 0..10 {
            harness.delete(1, number).await;
        }
        harness.sleep(300).await;
        assert_eq!(
            (harness.tombstones(1), harness.tombstones(2)),
            (10, 10),
            "a down replica must block purging"
        );
        let blocked = harness.inventory(OperatorCommand::Tell).await.nodes;
        assert!(blocked.values().any(|node| node.purge_blocked.is_some()), "{blocked:?}");

        harness.cluster.start(TestCluster::id(3));

        harness
            .wait_until(240, "tombstones were purged", || {
                (1..=3)
                    .all(|node| harness.tombstones(node) == 0 && harness.objects(node).len() == 20)
            })
            .await;
        harness.assert_no_resurrection().await;
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn restored_old_disk_resurrects_nothing() {
    simulate(async {
        let harness = TestCluster::start(7, 3, Level::Strict, fast_repair()).await;
        for number in 0..20 {
            harness.put(1, number).await;
        }
        let old = harness.cluster.rows(TestCluster::id(3));
        harness.write_delete_and_purge().await;

        harness.cluster.put_back(TestCluster::id(3), old);
        assert_eq!(
            harness.objects(3).len(),
            40,
            "the old disk must still contain the deleted objects"
        );
        harness.cluster.start(TestCluster::id(3));

        harness
            .wait_until(120, "the restored node matches its peers", || {
                harness.cluster.node(TestCluster::id(3)).is_some()
                    && harness.objects(3) == harness.objects(1)
            })
            .await;
        harness.assert_no_resurrection().await;
        harness.wait_until_in_sync(60).await;
        harness.shut_down();
    })
    .unwrap();
}

/// Regression test from the `graves` scenario. A replica adopted a tombstone purge that had been
/// decided from the content of the replica's previous disk. The replica then sent deleted rows back
/// to its peers.
#[test]
fn old_disk_restored_during_a_repair_round_resurrects_nothing() {
    simulate(async {
        let second = Duration::from_secs(1);
        let repair = RepairSettings { interval: second * 5, purge_lag: second };
        let harness = TestCluster::start(8, 3, Level::Strict, repair).await;
        for number in 0..20 {
            harness.put(1, number).await;
        }
        let old = harness.cluster.rows(TestCluster::id(3));
        harness.write_delete_and_purge().await;

        for moment in (0..200).step_by(5) {
            harness.sleep(2).await;
            let since = harness.node(1).coordinator.context().now();
            harness.inventory(OperatorCommand::Start { partition: None, since }).await;
            harness.cluster.world().time().sleep(Duration::from_millis(moment)).await;
            harness.cluster.put_back(TestCluster::id(3), old.clone());
            harness.cluster.start(TestCluster::id(3));

            harness
                .wait_until(120, "the restored node matches its peers", || {
                    harness.cluster.node(TestCluster::id(3)).is_some()
                        && harness.objects(3) == harness.objects(1)
                })
                .await;
            assert_eq!(harness.objects(1).len(), 20, "restored {moment} ms into a repair round");
        }
        harness.assert_no_resurrection().await;
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn old_hint_resurrects_nothing() {
    simulate(async {
        let harness = TestCluster::start(8, 5, Level::Eventual, fast_repair()).await;
        let mut old = BTreeMap::new();
        harness.cluster.crash(TestCluster::id(3));
        harness.sleep(20).await;
        for number in 0..20 {
            harness.put(1, number).await;
        }
        for number in [1, 2, 4, 5] {
            let rows = harness.cluster.rows(TestCluster::id(number));
            let hints = rows.keys().filter(|(family, _)| *family == Family::Hints).count();
            if hints > 0 {
                old.insert(number, rows);
            }
        }
        assert!(!old.is_empty(), "no node stores a hint");
        harness.cluster.start(TestCluster::id(3));
        for number in 0..20 {
            harness.delete(2, number).await;
        }
        let gone = || (1..=5).all(|node| harness.objects(node).is_empty());
        harness.wait_until(400, "all rows are purged", gone).await;

        let (&fallback, rows) = old.iter().next().unwrap();
        harness.cluster.put_back(TestCluster::id(fallback), rows.clone());
        harness.cluster.start(TestCluster::id(fallback));

        harness
            .wait_until(240, "the old hints are discarded", || {
                harness.cluster.node(TestCluster::id(fallback)).is_some() && gone()
            })
            .await;
        for via in 1..=5 {
            for number in 0..20 {
                assert!(!harness.exists(via, number).await, "{number} via {via}");
            }
        }
        harness.shut_down();
    })
    .unwrap();
}

/// Crashes a node and corrupts all of its inline data.
fn corrupt_inline_data(harness: &TestCluster, number: u8) {
    let mut rows = harness.cluster.rows(TestCluster::id(number));
    for ((family, _), value) in &mut rows {
        if *family == Family::Inline {
            *value = value.iter().map(|byte| byte ^ 1).collect();
        }
    }
    harness.cluster.put_back(TestCluster::id(number), rows);
}

#[test]
fn corrupt_inline_data_is_repaired_in_the_background() {
    simulate(async {
        let harness = TestCluster::start(12, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..50 {
            harness.put(1, number).await;
        }
        harness.repair_all().await;
        let intact = harness.objects(2);

        corrupt_inline_data(&harness, 2);
        harness.cluster.start(TestCluster::id(2));

        assert_ne!(harness.objects(2), intact);
        harness
            .wait_until(90, "the corrupt data is repaired", || harness.objects(2) == intact)
            .await;
        assert_eq!(harness.objects(1), intact);
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn inline_data_is_scrubbed_despite_frequent_restarts() {
    simulate(async {
        let harness = TestCluster::start(41, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..50 {
            harness.put(1, number).await;
        }
        harness.repair_all().await;
        let intact = harness.objects(2);
        corrupt_inline_data(&harness, 2);

        // A scrub is due every 60 seconds.
        for _ in 0..3 {
            harness.cluster.start(TestCluster::id(2));
            harness.sleep(40).await;
        }

        assert!(harness.objects(2) == intact, "the corrupt data was not repaired");
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn corrupt_unreplicated_write_does_not_hide_a_readable_version() {
    simulate(async {
        let harness = TestCluster::start(13, 3, Level::Strict, RepairSettings::default()).await;
        harness.put(1, 7).await;
        harness.repair_all().await;
        let before = harness.objects(1);
        harness.cluster.crash(TestCluster::id(2));
        harness.cluster.crash(TestCluster::id(3));
        let (catalog, bucket) = (harness.node(1).catalog.clone(), harness.bucket(1));
        let mut body = ReadyBody::new("never acknowledged");
        let object = NewObject::default();
        let put =
            catalog.put_object(&bucket, key(7), object, WriteCondition::Always, &mut body).await;
        assert!(put.is_err());
        assert_ne!(harness.objects(1), before, "the write must have reached one disk");

        corrupt_inline_data(&harness, 1);
        (1..=3).for_each(|node| harness.cluster.start(TestCluster::id(node)));

        let others_row = || (1..=3).all(|node| harness.objects(node) == before);
        harness.wait_until(90, "all replicas hold the readable version", others_row).await;
        assert!(harness.exists(1, 7).await);
        harness.shut_down();
    })
    .unwrap();
}

/// Flips many bits in a machine's segments, which very likely corrupts every extent.
fn corrupt_segments(harness: &TestCluster, number: u8) {
    let machines: &dyn FaultTarget = &harness.cluster;
    for index in 0..200 {
        let amount = index * 7_368_787 * 16 + 1;
        machines.strike(Fault { amount, ..Fault::at(Kind::Rot, TestCluster::id(number)) });
    }
}

#[test]
fn wiped_member_rebuilds_even_if_the_remaining_replicas_are_corrupt() {
    simulate(async {
        let harness = TestCluster::start(16, 3, Level::Strict, fast_repair()).await;
        for number in 0..20 {
            harness.put(1, number).await;
        }
        harness.wait_until_in_sync(60).await;
        harness.cluster.crash(TestCluster::id(3));
        harness.put(1, 98).await;
        harness.put_bytes(1, 99, Bytes::from(vec![7; 300_000])).await;
        harness.cluster.wipe(TestCluster::id(2)).unwrap();
        corrupt_segments(&harness, 1);
        corrupt_inline_data(&harness, 1);

        (1..=3).for_each(|node| harness.cluster.start(TestCluster::id(node)));

        harness
            .wait_until(300, "the node is rebuilt", || {
                let node = harness.cluster.node(TestCluster::id(2));
                node.is_some_and(|node| !node.membership.identity().rebuilding)
            })
            .await;
        for number in 0..20 {
            assert!(harness.exists(2, number).await, "{number}");
        }
        assert!(!harness.exists(2, 98).await, "no replica has the object's data");
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn leaves_of_an_older_release_are_built_before_anything_is_compared() {
    simulate(async {
        let harness = TestCluster::start(9, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..100 {
            harness.put(1, number).await;
        }
        let mut rows = harness.cluster.rows(TestCluster::id(3));
        rows.retain(|(family, key), _| {
            *family != Family::Leaves && key.as_ref() != b"leaves|built"
        });

        harness.cluster.put_back(TestCluster::id(3), rows);
        harness.cluster.start(TestCluster::id(3));
        harness.sleep(5).await;

        harness.repair_all().await;
        let nodes = harness.inventory(OperatorCommand::Tell).await.nodes;
        let corrected: u64 = nodes.values().map(|node| node.leaves_corrected).sum();
        assert_eq!(corrected, 0, "rebuilt leaves must not need correction");
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn wrong_merkle_leaves_are_recomputed() {
    simulate(async {
        let harness = TestCluster::start(10, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..100 {
            harness.put(1, number).await;
        }
        harness.repair_all().await;
        let mut rows = harness.cluster.rows(TestCluster::id(3));
        for ((family, _), value) in &mut rows {
            if *family == Family::Leaves {
                *value = Bytes::from(vec![7; 16]);
            }
        }

        harness.cluster.put_back(TestCluster::id(3), rows);
        harness.cluster.start(TestCluster::id(3));
        harness.sleep(5).await;

        harness.repair_all().await;
        let nodes = harness.inventory(OperatorCommand::Tell).await.nodes;
        assert!(nodes[&TestCluster::id(3)].leaves_corrected > 0);
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn repair_stays_paused_across_a_restart() {
    simulate(async {
        let harness = TestCluster::start(11, 3, Level::Strict, fast_repair()).await;
        harness.wait_until_in_sync(10).await;
        harness.inventory(OperatorCommand::Pause).await;
        harness.cluster.crash(TestCluster::id(2));
        harness.cluster.start(TestCluster::id(2));
        harness.sleep(120).await;
        assert_eq!(harness.summary().await.proven, 0, "{:?}", harness.summary().await);

        harness.inventory(OperatorCommand::Resume).await;

        harness.wait_until_in_sync(30).await;
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn hint_metrics_stay_nonzero_until_the_last_hint_is_delivered() {
    simulate(async {
        let harness = TestCluster::start(17, 4, Level::Eventual, RepairSettings::default()).await;
        let fallbacks = [1, 2, 4];
        let hints = |number| {
            let rows = harness.cluster.rows(TestCluster::id(number));
            rows.keys().filter(|(family, _)| *family == Family::Hints).count()
        };
        harness.cluster.crash(TestCluster::id(3));
        harness.sleep(5).await;
        let (catalog, bucket) = (harness.node(1).catalog.clone(), harness.bucket(1));
        for number in 0..80 {
            let (level, value) = (Level::Eventual, Bytes::from(vec![7; 100_000]));
            let key = key(number);
            let put = catalog.kv().put(&bucket, &key, (level, KvBase::Anything), value);
            put.await.unwrap();
        }
        harness.sleep(2).await;
        assert!(
            fallbacks.iter().any(|number| hints(*number) > 11),
            "the hints must not fit in one message"
        );

        harness.cluster.start(TestCluster::id(3));

        for _ in 0..2_000 {
            let stored = fallbacks.map(hints);
            for (number, stored) in fallbacks.into_iter().zip(stored) {
                let reported = harness.node(number).hints.stats();
                let reported: u64 = reported.values().map(|metrics| metrics.rows).sum();
                assert!(
                    stored == 0 || reported > 0,
                    "node {number} reports no hints but stores {stored}"
                );
            }
            if stored == [0; 3] {
                return harness.shut_down();
            }
            harness.cluster.world().time().sleep(Duration::from_millis(10)).await;
        }
        panic!("hints remain after 20 s");
    })
    .unwrap();
}

#[test]
fn client_disconnects_do_not_grow_causal_contexts() {
    simulate(async {
        let harness = TestCluster::start(18, 3, Level::Strict, RepairSettings::default()).await;
        let (node, bucket) = (harness.node(1), harness.bucket(1));
        // Level `All` waits for every replica, including the slow one.
        let put = async |number: u32, base: KvBase| {
            let value = Bytes::from_static(b"value");
            node.catalog.kv().put(&bucket, &key(number), (Level::All, base), value).await
        };
        let context = async || {
            let read = node.catalog.kv().get(&bucket, &key(0), Level::All).await.unwrap();
            read.context.unwrap()
        };
        put(0, KvBase::Anything).await.unwrap();

        for number in 1..=5 {
            let (world, clock) = (harness.cluster.world(), &*node.environment().clock);
            world.slow_disk(TestCluster::id(1), Duration::from_millis(200));
            let disconnect_at = deadline_in(clock, Duration::from_millis(100));
            let response = timeout_at(clock, disconnect_at, put(number, KvBase::Anything)).await;
            assert!(response.is_none(), "{response:?}");
            world.slow_disk(TestCluster::id(1), Duration::ZERO);
            harness.sleep(1).await;
            put(0, KvBase::Seen(context().await)).await.unwrap();
        }

        assert_eq!(context().await.seen.len(), 1, "the node must keep using the same actor ID");
        harness.shut_down();
    })
    .unwrap();
}

/// Returns whether all partitions were verified in sync within the last 30 seconds, according to a
/// correct clock.
async fn recently_in_sync(harness: &TestCluster) -> bool {
    let partitions = harness.inventory(OperatorCommand::Tell).await.partitions;
    let now = harness.node(2).environment().clock.wall().0;
    let is_fresh = |at: HybridTime| at.millis().abs_diff(now) < 30_000;
    partitions.iter().all(|partition| partition.fully_proven_at.is_some_and(is_fresh))
}

#[test]
fn partitions_are_verified_after_a_fast_clock_is_corrected() {
    simulate(async {
        let harness = TestCluster::start(19, 3, Level::Strict, fast_repair()).await;
        let wall = harness.cluster.world().wall(TestCluster::id(1)).unwrap();
        wall.jump(3_600_000);
        harness.sleep(30).await;

        wall.set_right();
        harness.sleep(60).await;

        assert!(
            recently_in_sync(&harness).await,
            "{:?}",
            harness.inventory(OperatorCommand::Tell).await
        );
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn node_started_with_a_fast_clock_is_verified_after_correction() {
    simulate(async {
        let harness = TestCluster::start(20, 3, Level::Strict, fast_repair()).await;
        let wall = harness.cluster.world().wall(TestCluster::id(1)).unwrap();
        wall.jump(3_600_000);
        harness.cluster.start(TestCluster::id(1));
        harness.sleep(30).await;

        wall.set_right();
        harness.sleep(60).await;

        assert!(
            recently_in_sync(&harness).await,
            "{:?}",
            harness.inventory(OperatorCommand::Tell).await
        );
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn gateway_skips_a_replica_that_just_crashed() {
    simulate(async {
        let harness = TestCluster::start(21, 5, Level::Strict, RepairSettings::default()).await;
        harness.sleep(5).await;
        let (catalog, bucket) = (harness.node(1).catalog.clone(), harness.bucket(1));

        harness.cluster.crash(TestCluster::id(3));

        // Gossip still reports the node as up.
        for number in 0..40 {
            let mut body = ReadyBody::new("body");
            let object = NewObject::default();
            let put = catalog
                .put_object(&bucket, key(number), object, WriteCondition::Always, &mut body)
                .await;
            assert!(put.is_ok(), "{number}: {put:?}");
        }
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn busy_partition_is_verified_without_recomputing_leaves() {
    simulate(async {
        let harness = TestCluster::start(22, 3, Level::Strict, RepairSettings::default()).await;
        harness.wait_until_in_sync(60).await;
        let is_done = Cell::new(false);
        let writing = async {
            while !is_done.get() {
                harness.put(1, 0).await;
            }
        };
        let repairing = async {
            for _ in 0..10 {
                harness.repair_all().await;
            }
            is_done.set(true);
        };

        join(Box::pin(writing), Box::pin(repairing)).await;

        let passed = harness.cluster.coverage().passed();
        assert_eq!(passed.get("Merkle leaves are recomputed"), None);
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn repair_detects_a_wrong_leaf_sum() {
    simulate(async {
        let harness = TestCluster::start(28, 3, Level::Strict, RepairSettings::default()).await;
        harness.wait_until_in_sync(60).await;
        let leaf = leaf_key(TableId::Objects, 3, Partition(0), Leaf::new(7).unwrap());
        let mut batch = Batch::new();
        batch.add(Family::Leaves, leaf, 1);
        harness.node(3).coordinator.replica().rows().commit(batch).await.unwrap();

        harness.repair_all().await;

        let nodes = harness.inventory(OperatorCommand::Tell).await.nodes;
        assert_eq!(nodes[&TestCluster::id(3)].leaves_corrected, 1);
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn write_fenced_by_one_node_is_accepted_by_the_others() {
    simulate(async {
        let harness = TestCluster::start(23, 5, Level::Quorum, RepairSettings::default()).await;
        harness.sleep(5).await;
        let (catalog, bucket) = (harness.node(1).catalog.clone(), harness.bucket(1));

        for fencing_node in 1..=5 {
            for number in 0..8 {
                let body = ReadyBody::new("body");
                let mut body = FencingBody { body, fencing_node: harness.node(fencing_node) };
                let object = NewObject::default();
                let put = catalog
                    .put_object(&bucket, key(number), object, WriteCondition::Always, &mut body)
                    .await;
                assert!(
                    put.is_ok(),
                    "{number} while node {fencing_node} raises its fence: {put:?}"
                );
            }
        }

        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn wiped_gateway_rebuilds_and_does_not_block_purging() {
    simulate(async {
        let options = ClusterOptions {
            nodes: 4,
            gateways: 1,
            repair: fast_repair(),
            ..ClusterOptions::default()
        };
        let harness = TestCluster::with_options(24, Level::Strict, options).await;
        harness.cluster.wipe(TestCluster::id(4)).unwrap();
        harness.cluster.start(TestCluster::id(4));

        harness.wait_until(60, "the node is rebuilt", || harness.is_rebuilt(4)).await;
        harness.wait_until(60, "the node votes again", || harness.has_vote(4)).await;

        harness.write_delete_and_purge().await;
        harness.assert_no_resurrection().await;
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn wiped_gateway_does_not_vote_until_it_knows_all_buckets() {
    simulate(async {
        let options = ClusterOptions { nodes: 3, gateways: 1, ..ClusterOptions::default() };
        let harness = TestCluster::with_options(25, Level::Strict, options).await;
        for number in 0..6 {
            harness.sleep(5).await;
            let name = format!("bucket-{number}");
            harness.cluster.crash(TestCluster::id(2));
            // Nodes 1 and 3 commit the bucket. Then node 1 goes down and node 3 is wiped.
            harness.create_bucket(&name, Level::Strict).await;
            harness.cluster.crash(TestCluster::id(1));
            harness.cluster.wipe(TestCluster::id(3)).unwrap();
            harness.cluster.start(TestCluster::id(2));
            harness.cluster.start(TestCluster::id(3));
            harness.wait_until(60, "the node is rebuilt", || harness.is_rebuilt(3)).await;
            assert!(!harness.has_vote(3), "the node must not vote while a member is down");

            harness.cluster.start(TestCluster::id(1));
            harness.poll_until("the node votes again", || harness.has_vote(3)).await;

            assert!(harness.node(3).registry().bucket(&name).is_some(), "{name}");
        }
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn wiped_member_votes_again_while_repair_is_paused() {
    simulate(async {
        let harness = TestCluster::start(26, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..20 {
            harness.put(1, number).await;
        }
        harness.wait_until_in_sync(60).await;
        harness.cluster.wipe(TestCluster::id(3)).unwrap();
        harness.cluster.start(TestCluster::id(3));
        harness.poll_until("the node is rebuilt", || harness.is_rebuilt(3)).await;

        harness.inventory(OperatorCommand::Pause).await;

        harness.wait_until(60, "the node votes again", || harness.has_vote(3)).await;
        harness.shut_down();
    })
    .unwrap();
}

/// Otherwise the node with the fastest clock would set a fence in the future, on itself and on the
/// second-fastest node.
#[test]
fn slowest_clock_bounds_the_fence() {
    simulate(async {
        let second = Duration::from_secs(1);
        let repair = RepairSettings { interval: second * 5, purge_lag: second * 7 };
        let harness = TestCluster::start(27, 5, Level::Strict, repair).await;
        harness.wait_until_in_sync(60).await;
        let layout = harness.node(1).coordinator.layout().unwrap();
        let driver = |partition| layout.preference_list(partition).owners(3)[0];
        let fastest = driver(Partition(0));
        let mut others = harness.cluster.world().nodes();
        others.retain(|node| *node != fastest);
        let wall = |node| harness.cluster.world().wall(node).unwrap();
        let (fast, correct) = (wall(others[0]), wall(others[1]));
        harness.inventory(OperatorCommand::Pause).await;
        harness.sleep(2).await;
        wall(fastest).jump(10_000);
        fast.jump(6_000);
        // Both nodes keep using their system clocks, as an earlier release does.
        let sleep_skewed = async |millis: u32| {
            for _ in 0..millis {
                for node in [fastest, others[0]].map(|node| harness.cluster.node(node).unwrap()) {
                    node.coordinator.context().time().accept_system_clock();
                }
                harness.cluster.world().time().sleep(Duration::from_millis(1)).await;
            }
        };
        // Waits until all nodes have sampled each other's clocks.
        sleep_skewed(15_000).await;
        let resumed = correct.now().0;

        harness.inventory(OperatorCommand::Resume).await;

        for _ in 0..300 {
            let latest = (0..PARTITIONS).flat_map(|number| harness.fences(Partition(number))).max();
            assert!(latest <= Some(correct.now().0), "a fence is in the future");
            sleep_skewed(200).await;
        }
        let mut partitions = (0..PARTITIONS).map(Partition);
        let is_fenced = |partition| harness.fences(partition).iter().all(|fence| *fence > resumed);
        assert!(partitions.all(|partition| driver(partition) == fastest || is_fenced(partition)));
        harness.shut_down();
    })
    .unwrap();
}

/// Returns the number of hints on a machine.
fn hints(harness: &TestCluster, number: u8) -> usize {
    let rows = harness.cluster.rows(TestCluster::id(number));
    rows.keys().filter(|(family, _)| *family == Family::Hints).count()
}

/// Writes 20 key-value entries. Fallback nodes store them for any replica that is down.
async fn put_values(harness: &TestCluster, via: u8, level: Level, prefix: &str) {
    let (catalog, bucket) = (harness.node(via).catalog.clone(), harness.bucket(via));
    for number in 0..20 {
        let key = Key::new(format!("{prefix}/{number}")).unwrap();
        let value = Bytes::from_static(b"value");
        catalog.kv().put(&bucket, &key, (level, KvBase::Anything), value).await.unwrap();
    }
}

/// Crashes a node, corrupts its hinted values, and returns their number.
fn corrupt_hinted_values(harness: &TestCluster, number: u8) -> usize {
    let mut rows = harness.cluster.rows(TestCluster::id(number));
    let hints = rows.keys().filter(|(family, _)| *family == Family::Hints);
    // A hint key consists of the target replica, partition, table, routing key length and keys.
    let name = |hint: &Bytes| Bytes::from([&hint[16..20], &hint[23..]].concat());
    let stored: Vec<Bytes> = hints.map(|(_, hint)| name(hint)).collect();
    for key in &stored {
        let row = rows.get_mut(&(Family::Kv, key.clone())).unwrap();
        // The value is at the end of the row.
        let mut corrupt = row.to_vec();
        *corrupt.last_mut().unwrap() ^= 1;
        *row = corrupt.into();
    }
    harness.cluster.put_back(TestCluster::id(number), rows);
    stored.len()
}

/// Returns the key-value rows of a machine.
fn values(harness: &TestCluster, number: u8) -> Rows {
    let mut rows = harness.cluster.rows(TestCluster::id(number));
    rows.retain(|(family, _), _| *family == Family::Kv);
    rows
}

/// Crashes a node and corrupts all of its key-value rows.
fn corrupt_values(harness: &TestCluster, number: u8) {
    let mut rows = harness.cluster.rows(TestCluster::id(number));
    for (_, row) in rows.iter_mut().filter(|((family, _), _)| *family == Family::Kv) {
        // The value is at the end of the row.
        let mut corrupt = row.to_vec();
        *corrupt.last_mut().unwrap() ^= 1;
        *row = corrupt.into();
    }
    harness.cluster.put_back(TestCluster::id(number), rows);
}

#[test]
fn corrupt_values_are_repaired_from_other_replicas() {
    simulate(async {
        let harness = TestCluster::start(31, 3, Level::Quorum, fast_repair()).await;
        put_values(&harness, 1, Level::All, "mended").await;
        let intact = values(&harness, 1);
        corrupt_values(&harness, 2);
        assert_ne!(values(&harness, 2), intact);

        harness.cluster.start(TestCluster::id(2));

        harness
            .wait_until(120, "the corrupt values are repaired", || values(&harness, 2) == intact)
            .await;
        assert_eq!(values(&harness, 1), intact);
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn node_with_corrupt_values_still_serves_reads_and_writes() {
    simulate(async {
        let repair = RepairSettings { interval: Duration::from_secs(3600), ..fast_repair() };
        let harness = TestCluster::start(32, 3, Level::Quorum, repair).await;
        put_values(&harness, 1, Level::All, "kept").await;
        corrupt_values(&harness, 2);
        harness.cluster.start(TestCluster::id(2));
        let node = || harness.cluster.node(TestCluster::id(2));
        let serves = || node().is_some_and(|node| node.registry().unready().is_none());
        harness.wait_until(60, "the node serves clients", serves).await;

        let (catalog, bucket) = (harness.node(2).catalog.clone(), harness.bucket(2));
        let scan = KvScan { max: 100, ..KvScan::default() };
        let page = catalog.kv().list(&bucket, Level::Eventual, scan.into()).await.unwrap();
        assert_eq!(page.entries.len(), 20);
        for number in 0..20 {
            let (key, is_written) = (Key::new(format!("kept/{number}")).unwrap(), number % 2 == 0);
            if is_written {
                let (new_value, base) = (Bytes::from_static(b"anew"), KvBase::Anything);
                catalog.kv().put(&bucket, &key, (Level::Quorum, base), new_value).await.unwrap();
            }
            let read = catalog.kv().get(&bucket, &key, Level::Quorum).await.unwrap();
            assert_eq!(read.values.len(), 1 + usize::from(is_written), "{key:?}");
        }
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn corrupt_hint_is_dropped_once_its_replica_has_the_row() {
    simulate(async {
        let harness = TestCluster::start(29, 4, Level::Quorum, fast_repair()).await;
        harness.cluster.crash(TestCluster::id(3));
        harness.sleep(5).await;
        put_values(&harness, 1, Level::Quorum, "kept").await;
        harness.sleep(2).await;

        let corrupt: usize =
            [1, 2, 4].into_iter().map(|fallback| corrupt_hinted_values(&harness, fallback)).sum();
        assert!(corrupt > 0, "no node stores a hint");
        (1..=4).for_each(|node| harness.cluster.start(TestCluster::id(node)));

        let no_hints = || (1..=4).all(|node| hints(&harness, node) == 0);
        harness.wait_until(180, "no hints remain", no_hints).await;
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn unrecoverable_hint_is_reported_and_does_not_block_other_hints() {
    simulate(async {
        let harness = TestCluster::start(30, 4, Level::Eventual, fast_repair()).await;
        (1..=3).for_each(|owner| harness.cluster.crash(TestCluster::id(owner)));
        harness.sleep(5).await;
        put_values(&harness, 4, Level::Eventual, "only here").await;
        let corrupt = corrupt_hinted_values(&harness, 4);
        assert!(corrupt > 0, "the node stores no hints");
        (1..=4).for_each(|node| harness.cluster.start(TestCluster::id(node)));
        harness.sleep(60).await;

        let reported = harness.node(4).hints.stats();
        let damaged: u64 = reported.values().map(|metrics| metrics.damaged).sum();
        assert_eq!((hints(&harness, 4), damaged), (corrupt, corrupt as u64), "{reported:?}");

        harness.cluster.crash(TestCluster::id(3));
        harness.sleep(5).await;
        put_values(&harness, 1, Level::Eventual, "kept").await;
        harness.sleep(2).await;
        let stored = || (1..=4).map(|node| hints(&harness, node)).sum::<usize>();
        assert!(stored() > corrupt, "no node stores a new hint");
        harness.cluster.start(TestCluster::id(3));
        harness.wait_until(20, "the intact hints are delivered", || stored() == corrupt).await;

        harness.wait_until(900, "the corrupt hints are discarded", || stored() == 0).await;
        let findings = harness.node(1).status(Level::Strong).await.health.findings;
        assert!(findings.iter().any(|it| it.code == "WRITES_POSSIBLY_LOST"), "I11: {findings:?}");
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn undecodable_hint_is_delivered_from_its_row() {
    simulate(async {
        let harness = TestCluster::start(30, 4, Level::Eventual, fast_repair()).await;
        (1..=3).for_each(|owner| harness.cluster.crash(TestCluster::id(owner)));
        harness.sleep(5).await;
        put_values(&harness, 4, Level::Eventual, "only here").await;
        let mut rows = harness.cluster.rows(TestCluster::id(4));
        rows.iter_mut()
            .filter(|(key, _)| key.0 == Family::Hints)
            .for_each(|(_, it)| it.truncate(3));
        harness.cluster.put_back(TestCluster::id(4), rows);
        assert!(hints(&harness, 4) > 0);

        (1..=4).for_each(|node| harness.cluster.start(TestCluster::id(node)));

        let copies = || (1..=4).map(|node| values(&harness, node).len()).sum::<usize>();
        let is_delivered = || hints(&harness, 4) == 0 && copies() == 3 * 20;
        harness.wait_until(120, "every value is on its replicas", is_delivered).await;
        harness.shut_down();
    })
    .unwrap();
}
