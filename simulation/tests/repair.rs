//! Anti-entropy tests: replicas converge quickly, repair traffic is proportional to their
//! differences, and purged data never reappears.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join;
use quorate::catalog::{
    BodyError, BodySource, CatalogError, DeletionRequest, KvBase, KvScan, NewObject, VerifiedBody,
    WriteCondition,
};
use quorate::causality::HybridTime;
use quorate::env::{deadline_in, timeout_at};
use quorate::merkle::Leaf;
use quorate::node::Node;
use quorate::registry::{BucketRecord, CreateBucket, OwnerId};
use quorate::replication::{
    Inventory, Level, OperatorCommand, RedundancySummary, RepairSettings, ReplicationError, RowKey,
    RowWrite, TableId, WritePurpose, leaf_key,
};
use quorate::ring::Partition;
use quorate::store::{Batch, Family};
use quorate::types::{Key, NodeId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::faults::{self, Fault, Kind, Machines};
use quorate_simulation::world::{World, WorldOptions, simulate};

const BUCKET: &str = "repaired";
const PARTITIONS: u32 = 16;

type Rows = BTreeMap<(Family, Bytes), Bytes>;

/// A body that makes a node raise its own fence during the upload, as a node does before it resumes
/// voting.
struct Overtaken {
    body: ReadyBody,
    closing: Arc<Node>,
}

#[async_trait]
impl BodySource for Overtaken {
    fn length(&self) -> Option<u64> {
        self.body.length()
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        self.closing.seams.clock.sleep(Duration::from_millis(10)).await;
        let all: Vec<Partition> = (0..PARTITIONS).map(Partition).collect();
        let repair = &self.closing.repair;
        repair.fence_own(&all, repair.present()).await.unwrap();
        self.body.next().await
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        self.body.verify()
    }
}

/// A cluster with one bucket.
struct Lab {
    cluster: Arc<Cluster>,
}

fn quick() -> RepairSettings {
    RepairSettings { interval: Duration::from_secs(10), purge_lag: Duration::from_secs(60) }
}

impl Lab {
    async fn with(seed: u64, nodes: u8, level: Level, repair: RepairSettings) -> Self {
        let options = ClusterOptions { nodes, repair, ..ClusterOptions::default() };
        Self::with_options(seed, level, options).await
    }

    async fn with_options(seed: u64, level: Level, options: ClusterOptions) -> Self {
        let world = World::new(Seed(seed), WorldOptions::default());
        let options = ClusterOptions { partitions: PARTITIONS, ..options };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        cluster.init().await.unwrap();
        let lab = Self { cluster };
        lab.create_bucket(BUCKET, level).await;
        lab
    }

    async fn create_bucket(&self, name: &str, level: Level) {
        let (catalog, owner) = (self.node(1).catalog.clone(), OwnerId("o".to_owned()));
        let request = CreateBucket::new(name.parse().unwrap(), owner, level);
        while catalog.directory().create_bucket(request.clone()).await.is_err()
            && catalog.directory().bucket(name).is_none()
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
        self.node(number).directory.bucket(BUCKET).unwrap()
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

    async fn is_there(&self, via: u8, number: u32) -> bool {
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
        let now = node.seams.clock.wall().0;
        self.inventory(OperatorCommand::Tell).await.summary(now, node.repair.settings().fresh())
    }

    /// Waits up to `seconds` simulated seconds for a condition.
    async fn until(&self, seconds: u64, what: &str, so: impl Fn() -> bool) {
        for _ in 0..seconds {
            if so() {
                return;
            }
            self.sleep(1).await;
        }
        panic!("timed out after {seconds} s waiting until {what}");
    }

    /// Works like [`Lab::until`], but polls every millisecond for up to two minutes.
    async fn the_moment(&self, what: &str, so: impl Fn() -> bool) {
        for _ in 0..120_000 {
            if so() {
                return;
            }
            self.cluster.world().time().sleep(Duration::from_millis(1)).await;
        }
        panic!("timed out after two minutes waiting until {what}");
    }

    /// Returns whether a node is running and is not rebuilding.
    fn is_whole(&self, number: u8) -> bool {
        let node = self.cluster.node(Self::id(number));
        node.is_some_and(|node| !node.membership.identity().rebuilding)
    }

    fn has_vote(&self, number: u8) -> bool {
        let node = self.cluster.node(Self::id(number));
        node.is_some_and(|node| node.coordinator.replica().electorates().has_vote())
    }

    /// Returns each node's fence for a partition, in milliseconds.
    fn fences(&self, partition: Partition) -> Vec<u64> {
        let nodes = self.cluster.world().nodes().into_iter();
        let nodes = nodes.map(|node| self.cluster.node(node).unwrap());
        nodes
            .map(|node| node.coordinator.replica().standings().of(partition).ground.fence.millis())
            .collect()
    }

    async fn until_proven(&self, seconds: u64) {
        for _ in 0..seconds {
            if self.summary().await.proven == PARTITIONS {
                return;
            }
            self.sleep(1).await;
        }
        panic!("not all partitions are in sync after {seconds} s: {:?}", self.summary().await);
    }

    /// Repairs all partitions and returns the time until they were verified in sync, in seconds.
    async fn prove_again(&self) -> u64 {
        let now = self.node(1).coordinator.site().now();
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
    async fn purged(&self) {
        for number in 0..20 {
            self.put(1, number).await;
        }
        for number in 0..10 {
            self.delete(1, number).await;
        }
        self.until(240, "tombstones were purged", || {
            (1..=3).all(|node| self.objects(node).len() == 20)
        })
        .await;
    }

    async fn nothing_came_back(&self) {
        for via in 1..=3 {
            for number in 0..20 {
                assert_eq!(self.is_there(via, number).await, number >= 10, "{number} via {via}");
            }
        }
        for node in 1..=3 {
            assert_eq!(self.objects(node).len(), 20, "rows on {node}");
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

fn key(number: u32) -> Key {
    Key::new(format!("key/{number:05}")).unwrap()
}

#[test]
fn a_new_cluster_is_proven_within_seconds() {
    simulate(async {
        let lab = Lab::with(1, 3, Level::Strict, RepairSettings::default()).await;

        lab.until_proven(10).await;

        lab.end();
    })
    .unwrap();
}

#[test]
fn a_cluster_of_one_node_is_proven_too() {
    simulate(async {
        let lab = Lab::with(2, 1, Level::Strict, RepairSettings::default()).await;
        lab.put(1, 0).await;

        lab.until_proven(10).await;

        lab.end();
    })
    .unwrap();
}

#[test]
fn copies_in_sync_cost_a_few_hundred_bytes_for_each_pair_of_owners() {
    simulate(async {
        let lab = Lab::with(3, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..400 {
            lab.put(1, number).await;
        }
        lab.prove_again().await;
        let before = lab.bytes_sent().await;

        lab.prove_again().await;

        let sent = lab.bytes_sent().await - before;
        // The total includes the inventory requests of this test.
        let each = sent / u64::from(3 * PARTITIONS);
        assert!(each < 1_500, "{each} bytes per replica pair and partition");
        lab.end();
    })
    .unwrap();
}

#[test]
fn an_owner_that_missed_writes_gets_them_soon_and_little_else() {
    simulate(async {
        let lab = Lab::with(4, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..300 {
            lab.put(1, number).await;
        }
        lab.prove_again().await;
        lab.cluster.crash(Lab::id(3));
        for number in 290..330 {
            lab.put(1, number).await;
        }
        for number in 0..10 {
            lab.delete(2, number).await;
        }
        lab.cluster.start(Lab::id(3));

        lab.until(30, "all replicas are identical", || {
            lab.cluster.node(Lab::id(3)).is_some()
                && lab.objects(1) == lab.objects(2)
                && lab.objects(1) == lab.objects(3)
        })
        .await;

        let nodes = lab.inventory(OperatorCommand::Tell).await.nodes;
        let moved = nodes[&Lab::id(3)].rows_pulled;
        assert!((50..=75).contains(&moved), "{moved} rows were transferred for 50 missed writes");
        lab.until_proven(30).await;
        lab.end();
    })
    .unwrap();
}

#[test]
fn an_owner_that_was_there_and_missed_bytes_gets_them_soon() {
    simulate(async {
        let lab = Lab::with(14, 3, Level::Strict, RepairSettings::default()).await;
        lab.until_proven(60).await;
        let full = Fault::at(Kind::DiskFull, Lab::id(3));
        lab.cluster.strike(full);
        for number in 0..5 {
            lab.put_bytes(1, number, Bytes::from(vec![number as u8; 300_000])).await;
        }
        let held = async |number| {
            let held = lab.node(number).blobs.segments().held(None, 100).await.unwrap();
            held.into_iter().map(|held| held.extent).collect::<Vec<_>>()
        };
        assert_eq!(held(1).await.len(), 5);
        assert_eq!(held(3).await, []);
        lab.cluster.relieve(full);

        // The next scheduled repair round would start after ten minutes.
        for _ in 0..60 {
            if held(3).await == held(1).await && lab.objects(3) == lab.objects(1) {
                return lab.end();
            }
            lab.sleep(1).await;
        }
        panic!("node 3 stores {:?}, expected {:?}", held(3).await, held(1).await);
    })
    .unwrap();
}

/// One machine seals an extent for a failed PUT, announces it to its peers, and then loses its
/// disks.
#[test]
fn bytes_that_nobody_has_keep_no_emptied_member_from_counting_and_are_freed() {
    simulate(async {
        let lab = Lab::with(15, 3, Level::Strict, quick()).await;
        for number in 0..20 {
            lab.put(1, number).await;
        }
        lab.until_proven(60).await;
        faults::cut_off(lab.cluster.world(), &[Lab::id(1)]);
        let (catalog, bucket) = (lab.node(1).catalog.clone(), lab.bucket(1));
        let mut body = ReadyBody::new(vec![7; 300_000]);
        let object = NewObject::default();
        let put =
            catalog.put_object(&bucket, key(99), object, WriteCondition::Always, &mut body).await;
        assert!(put.is_err());
        assert_eq!(lab.node(1).blobs.segments().held(None, 9).await.unwrap().len(), 1);
        drop(catalog);

        let machines: &dyn Machines = &lab.cluster;
        faults::heal(lab.cluster.world(), &lab.cluster.world().nodes(), machines);
        let wanted = |number| {
            let rows = lab.cluster.rows(Lab::id(number));
            rows.keys().filter(|(family, _)| *family == Family::Fetches).count()
        };
        for _ in 0..20_000 {
            if wanted(2) == 1 && wanted(3) == 1 {
                break;
            }
            lab.cluster.world().time().sleep(Duration::from_millis(1)).await;
        }
        lab.cluster.wipe(Lab::id(1)).unwrap();
        lab.cluster.start(Lab::id(1));
        lab.sleep(1).await;
        assert!(
            wanted(2) == 1 && wanted(3) == 1,
            "the extent must have existed only on the wiped node"
        );

        lab.until(60, "the node is rebuilt", || {
            let node = lab.cluster.node(Lab::id(1));
            node.is_some_and(|node| !node.membership.identity().rebuilding)
        })
        .await;
        // The extent is detected as an orphan and freed after the read grace period.
        lab.until(400, "all fetch queues are empty", || (1..=3).all(|node| wanted(node) == 0))
            .await;
        // After this many failures, the retry backoff is two minutes.
        lab.until_proven(130).await;
        lab.end();
    })
    .unwrap();
}

#[test]
fn a_client_s_write_from_before_a_proof_is_refused_and_an_owner_s_is_taken() {
    simulate(async {
        let lab = Lab::with(16, 3, Level::Strict, RepairSettings::default()).await;
        lab.put(1, 0).await;
        lab.delete(1, 0).await;
        let rows = lab.objects(2);
        let (key, value) = rows.iter().find(|((family, _), _)| *family == Family::Objects).unwrap();
        let (partition, key) = key.1.split_first_chunk::<4>().unwrap();
        let row = RowKey::parse(TableId::Objects, &Bytes::copy_from_slice(key)).unwrap();
        // The record follows a one-byte flags field.
        let (record, inline) = (value.slice(1..), Bytes::new());
        let partition = Partition(u32::from_be_bytes(*partition));
        let replica = Arc::clone(lab.node(2).coordinator.replica());
        let write = async |purpose| {
            let (row, record, inline) = (&row, &record, &inline);
            replica
                .write(RowWrite { row, partition, n: 3, purpose, record, inline, epoch: None })
                .await
        };
        let late = WritePurpose::Client { begun: HybridTime(1) };
        write(late).await.unwrap();

        lab.prove_again().await;

        let refused = write(late).await;
        assert!(matches!(refused, Err(ReplicationError::TooLate(_))), "{refused:?}");
        write(WritePurpose::Repair).await.unwrap();
        lab.end();
    })
    .unwrap();
}

/// This happens when a newer release writes a row and an older release drops a field from all
/// replicas except one.
#[test]
fn owners_agree_on_the_copy_that_lost_no_field() {
    for (seed, level) in [(80, Level::Strict), (81, Level::Strong)] {
        simulate(async move {
            let lab = Lab::with(seed, 3, level, quick()).await;
            lab.put(1, 0).await;
            lab.sleep(5).await;
            let rows = lab.objects(2);
            let ((_, key), value) =
                rows.iter().find(|((family, _), _)| *family == Family::Objects).unwrap();
            let inline = &rows[&(Family::Inline, key.clone())];
            let (partition, name) = key.split_first_chunk::<4>().unwrap();
            let row = &RowKey::parse(TableId::Objects, &Bytes::copy_from_slice(name)).unwrap();
            let partition = Partition(u32::from_be_bytes(*partition));
            // The flags byte and the format number are followed by a small map of fields.
            let mut whole = value[1..].to_vec();
            whole[2] += 1;
            whole.extend_from_slice(b"\xa5later\x07");
            let record = &Bytes::from(whole);
            let replica = Arc::clone(lab.node(2).coordinator.replica());
            let purpose = WritePurpose::Repair;
            let write = RowWrite { row, partition, n: 3, purpose, record, inline, epoch: None };
            replica.write(write).await.unwrap();

            lab.prove_again().await;

            for number in 1..=3 {
                let rows = lab.objects(number);
                assert_eq!(rows[&(Family::Objects, key.clone())][1..], record[..], "{number}");
                assert_eq!(&rows[&(Family::Inline, key.clone())], inline, "{number}");
            }
            lab.end();
        })
        .unwrap();
    }
}

#[test]
fn a_hint_stays_until_its_owner_has_said_that_it_has_the_row() {
    simulate(async {
        let lab = Lab::with(15, 5, Level::Eventual, RepairSettings::default()).await;
        lab.cluster.crash(Lab::id(3));
        lab.sleep(20).await;
        for number in 0..20 {
            lab.put(1, number).await;
        }
        lab.sleep(5).await;
        let hints = || -> usize {
            let of = |node: u8| lab.cluster.rows(Lab::id(node)).into_keys();
            let all = [1, 2, 4, 5].into_iter().flat_map(of);
            all.filter(|(family, _)| *family == Family::Hints).count()
        };
        let kept = hints();
        assert!(kept > 0, "no node stores a hint");
        // The node restarts and appears to be up, but all replica requests to it are dropped.
        lab.cluster.world().network().set_deaf(Lab::id(3), 1_000);
        lab.cluster.start(Lab::id(3));
        lab.sleep(40).await;

        assert_eq!(hints(), kept);

        lab.cluster.world().network().set_deaf(Lab::id(3), 0);
        lab.until(60, "all hints are delivered", || hints() == 0).await;
        lab.end();
    })
    .unwrap();
}

#[test]
fn tombstones_go_once_all_owners_have_them() {
    simulate(async {
        let lab = Lab::with(5, 3, Level::Strict, quick()).await;

        lab.purged().await;

        lab.nothing_came_back().await;
        lab.end();
    })
    .unwrap();
}

#[test]
fn a_replica_that_was_dead_since_before_the_delete_brings_nothing_back() {
    simulate(async {
        let lab = Lab::with(6, 3, Level::Strict, quick()).await;
        for number in 0..20 {
            lab.put(1, number).await;
        }
        lab.prove_again().await;
        lab.cluster.crash(Lab::id(3));
        for number in 0..10 {
            lab.delete(1, number).await;
        }
        lab.sleep(300).await;
        assert_eq!(
            (lab.tombstones(1), lab.tombstones(2)),
            (10, 10),
            "a down replica must block purging"
        );
        let blocked = lab.inventory(OperatorCommand::Tell).await.nodes;
        assert!(blocked.values().any(|node| node.purge_blocked.is_some()), "{blocked:?}");

        lab.cluster.start(Lab::id(3));

        lab.until(240, "tombstones were purged", || {
            (1..=3).all(|node| lab.tombstones(node) == 0 && lab.objects(node).len() == 20)
        })
        .await;
        lab.nothing_came_back().await;
        lab.end();
    })
    .unwrap();
}

#[test]
fn an_old_disk_that_is_put_back_brings_nothing_back() {
    simulate(async {
        let lab = Lab::with(7, 3, Level::Strict, quick()).await;
        for number in 0..20 {
            lab.put(1, number).await;
        }
        let old = lab.cluster.rows(Lab::id(3));
        lab.purged().await;

        lab.cluster.put_back(Lab::id(3), old);
        assert_eq!(lab.objects(3).len(), 40, "the old disk must still contain the deleted objects");
        lab.cluster.start(Lab::id(3));

        lab.until(120, "the restored node matches its peers", || {
            lab.cluster.node(Lab::id(3)).is_some() && lab.objects(3) == lab.objects(1)
        })
        .await;
        lab.nothing_came_back().await;
        lab.until_proven(60).await;
        lab.end();
    })
    .unwrap();
}

/// Regression test from the `graves` scenario. The replica adopted a purge that was based on the
/// content of its previous disk, and then sent deleted rows back to its peers.
#[test]
fn an_old_disk_that_is_put_back_in_the_middle_of_a_round_brings_nothing_back() {
    simulate(async {
        let second = Duration::from_secs(1);
        let repair = RepairSettings { interval: second * 5, purge_lag: second };
        let lab = Lab::with(8, 3, Level::Strict, repair).await;
        for number in 0..20 {
            lab.put(1, number).await;
        }
        let old = lab.cluster.rows(Lab::id(3));
        lab.purged().await;

        for moment in (0..200).step_by(5) {
            lab.sleep(2).await;
            let since = lab.node(1).coordinator.site().now();
            lab.inventory(OperatorCommand::Start { partition: None, since }).await;
            lab.cluster.world().time().sleep(Duration::from_millis(moment)).await;
            lab.cluster.put_back(Lab::id(3), old.clone());
            lab.cluster.start(Lab::id(3));

            lab.until(120, "the restored node matches its peers", || {
                lab.cluster.node(Lab::id(3)).is_some() && lab.objects(3) == lab.objects(1)
            })
            .await;
            assert_eq!(lab.objects(1).len(), 20, "restored {moment} ms into a repair round");
        }
        lab.nothing_came_back().await;
        lab.end();
    })
    .unwrap();
}

#[test]
fn an_old_hint_brings_nothing_back() {
    simulate(async {
        let lab = Lab::with(8, 5, Level::Eventual, quick()).await;
        let mut old = BTreeMap::new();
        lab.cluster.crash(Lab::id(3));
        lab.sleep(20).await;
        for number in 0..20 {
            lab.put(1, number).await;
        }
        for number in [1, 2, 4, 5] {
            let rows = lab.cluster.rows(Lab::id(number));
            let hints = rows.keys().filter(|(family, _)| *family == Family::Hints).count();
            if hints > 0 {
                old.insert(number, rows);
            }
        }
        assert!(!old.is_empty(), "no node stores a hint");
        lab.cluster.start(Lab::id(3));
        for number in 0..20 {
            lab.delete(2, number).await;
        }
        let gone = || (1..=5).all(|node| lab.objects(node).is_empty());
        lab.until(400, "all rows are purged", gone).await;

        let (&keeper, rows) = old.iter().next().unwrap();
        lab.cluster.put_back(Lab::id(keeper), rows.clone());
        lab.cluster.start(Lab::id(keeper));

        lab.until(240, "the old hints are discarded", || {
            lab.cluster.node(Lab::id(keeper)).is_some() && gone()
        })
        .await;
        for via in 1..=5 {
            for number in 0..20 {
                assert!(!lab.is_there(via, number).await, "{number} via {via}");
            }
        }
        lab.end();
    })
    .unwrap();
}

/// Crashes a node and corrupts all of its inline data.
fn rot(lab: &Lab, number: u8) {
    let mut rows = lab.cluster.rows(Lab::id(number));
    for ((family, _), value) in &mut rows {
        if *family == Family::Inline {
            *value = value.iter().map(|byte| byte ^ 1).collect();
        }
    }
    lab.cluster.put_back(Lab::id(number), rows);
}

#[test]
fn rotten_inline_bytes_are_found_and_mended_before_the_other_copies_are_needed() {
    simulate(async {
        let lab = Lab::with(12, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..50 {
            lab.put(1, number).await;
        }
        lab.prove_again().await;
        let whole = lab.objects(2);

        rot(&lab, 2);
        lab.cluster.start(Lab::id(2));

        assert_ne!(lab.objects(2), whole);
        lab.until(90, "the corrupt data is repaired", || lab.objects(2) == whole).await;
        assert_eq!(lab.objects(1), whole);
        lab.end();
    })
    .unwrap();
}

#[test]
fn a_node_that_never_runs_for_a_whole_scrub_interval_mends_its_inline_bytes_all_the_same() {
    simulate(async {
        let lab = Lab::with(41, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..50 {
            lab.put(1, number).await;
        }
        lab.prove_again().await;
        let whole = lab.objects(2);
        rot(&lab, 2);

        // A scrub is due every 60 seconds.
        for _ in 0..3 {
            lab.cluster.start(Lab::id(2));
            lab.sleep(40).await;
        }

        assert!(lab.objects(2) == whole, "the corrupt data was not repaired");
        lab.end();
    })
    .unwrap();
}

#[test]
fn a_write_that_rotted_where_it_was_the_only_copy_does_not_stand_above_what_can_be_read() {
    simulate(async {
        let lab = Lab::with(13, 3, Level::Strict, RepairSettings::default()).await;
        lab.put(1, 7).await;
        lab.prove_again().await;
        let before = lab.objects(1);
        lab.cluster.crash(Lab::id(2));
        lab.cluster.crash(Lab::id(3));
        let (catalog, bucket) = (lab.node(1).catalog.clone(), lab.bucket(1));
        let mut body = ReadyBody::new("never acknowledged");
        let object = NewObject::default();
        let put =
            catalog.put_object(&bucket, key(7), object, WriteCondition::Always, &mut body).await;
        assert!(put.is_err());
        assert_ne!(lab.objects(1), before, "the write must have reached one disk");

        rot(&lab, 1);
        (1..=3).for_each(|node| lab.cluster.start(Lab::id(node)));

        let others_row = || (1..=3).all(|node| lab.objects(node) == before);
        lab.until(90, "all replicas hold the readable version", others_row).await;
        assert!(lab.is_there(1, 7).await);
        lab.end();
    })
    .unwrap();
}

/// Flips many bits in a machine's segments, which very likely corrupts every extent.
fn rot_segments(lab: &Lab, number: u8) {
    let machines: &dyn Machines = &lab.cluster;
    for place in 0..200 {
        let amount = place * 7_368_787 * 16 + 1;
        machines.strike(Fault { amount, ..Fault::at(Kind::Rot, Lab::id(number)) });
    }
}

#[test]
fn an_emptied_member_counts_again_though_the_only_other_copies_rotted() {
    simulate(async {
        let lab = Lab::with(16, 3, Level::Strict, quick()).await;
        for number in 0..20 {
            lab.put(1, number).await;
        }
        lab.until_proven(60).await;
        lab.cluster.crash(Lab::id(3));
        lab.put(1, 98).await;
        lab.put_bytes(1, 99, Bytes::from(vec![7; 300_000])).await;
        lab.cluster.wipe(Lab::id(2)).unwrap();
        rot_segments(&lab, 1);
        rot(&lab, 1);

        (1..=3).for_each(|node| lab.cluster.start(Lab::id(node)));

        lab.until(300, "the node is rebuilt", || {
            let node = lab.cluster.node(Lab::id(2));
            node.is_some_and(|node| !node.membership.identity().rebuilding)
        })
        .await;
        for number in 0..20 {
            assert!(lab.is_there(2, number).await, "{number}");
        }
        assert!(!lab.is_there(2, 98).await, "no replica has the object's data");
        lab.end();
    })
    .unwrap();
}

#[test]
fn leaves_of_an_older_release_are_built_before_anything_is_compared() {
    simulate(async {
        let lab = Lab::with(9, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..100 {
            lab.put(1, number).await;
        }
        let mut rows = lab.cluster.rows(Lab::id(3));
        rows.retain(|(family, key), _| {
            *family != Family::Leaves && key.as_ref() != b"leaves|built"
        });

        lab.cluster.put_back(Lab::id(3), rows);
        lab.cluster.start(Lab::id(3));
        lab.sleep(5).await;

        lab.prove_again().await;
        let nodes = lab.inventory(OperatorCommand::Tell).await.nodes;
        let corrected: u64 = nodes.values().map(|node| node.leaves_corrected).sum();
        assert_eq!(corrected, 0, "rebuilt leaves must not need correction");
        lab.end();
    })
    .unwrap();
}

#[test]
fn wrong_leaves_are_counted_again() {
    simulate(async {
        let lab = Lab::with(10, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..100 {
            lab.put(1, number).await;
        }
        lab.prove_again().await;
        let mut rows = lab.cluster.rows(Lab::id(3));
        for ((family, _), value) in &mut rows {
            if *family == Family::Leaves {
                *value = Bytes::from(vec![7; 16]);
            }
        }

        lab.cluster.put_back(Lab::id(3), rows);
        lab.cluster.start(Lab::id(3));
        lab.sleep(5).await;

        lab.prove_again().await;
        let nodes = lab.inventory(OperatorCommand::Tell).await.nodes;
        assert!(nodes[&Lab::id(3)].leaves_corrected > 0);
        lab.end();
    })
    .unwrap();
}

#[test]
fn a_paused_repair_does_nothing_until_it_is_resumed_even_across_a_start() {
    simulate(async {
        let lab = Lab::with(11, 3, Level::Strict, quick()).await;
        lab.until_proven(10).await;
        lab.inventory(OperatorCommand::Pause).await;
        lab.cluster.crash(Lab::id(2));
        lab.cluster.start(Lab::id(2));
        lab.sleep(120).await;
        assert_eq!(lab.summary().await.proven, 0, "{:?}", lab.summary().await);

        lab.inventory(OperatorCommand::Resume).await;

        lab.until_proven(30).await;
        lab.end();
    })
    .unwrap();
}

#[test]
fn whoever_keeps_hints_says_so_until_the_last_is_delivered() {
    simulate(async {
        let lab = Lab::with(17, 4, Level::Eventual, RepairSettings::default()).await;
        let keepers = [1, 2, 4];
        let hints = |number| {
            let rows = lab.cluster.rows(Lab::id(number));
            rows.keys().filter(|(family, _)| *family == Family::Hints).count()
        };
        lab.cluster.crash(Lab::id(3));
        lab.sleep(5).await;
        let (catalog, bucket) = (lab.node(1).catalog.clone(), lab.bucket(1));
        for number in 0..80 {
            let (level, value) = (Level::Eventual, Bytes::from(vec![7; 100_000]));
            let key = key(number);
            let put = catalog.kv().put(&bucket, &key, (level, KvBase::Anything), value);
            put.await.unwrap();
        }
        lab.sleep(2).await;
        assert!(
            keepers.iter().any(|number| hints(*number) > 11),
            "the hints must not fit in one message"
        );

        lab.cluster.start(Lab::id(3));

        for _ in 0..2_000 {
            let kept = keepers.map(hints);
            for (number, kept) in keepers.into_iter().zip(kept) {
                let told = lab.node(number).hints.figures();
                let told: u64 = told.values().map(|figures| figures.rows).sum();
                assert!(kept == 0 || told > 0, "node {number} reports no hints but stores {kept}");
            }
            if kept == [0; 3] {
                return lab.end();
            }
            lab.cluster.world().time().sleep(Duration::from_millis(10)).await;
        }
        panic!("hints remain after 20 s");
    })
    .unwrap();
}

#[test]
fn a_client_that_hangs_up_makes_no_key_s_history_longer() {
    simulate(async {
        let lab = Lab::with(18, 3, Level::Strict, RepairSettings::default()).await;
        let (node, bucket) = (lab.node(1), lab.bucket(1));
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
            let (world, clock) = (lab.cluster.world(), &*node.seams.clock);
            world.slow_disk(Lab::id(1), Duration::from_millis(200));
            let hangs_up = deadline_in(clock, Duration::from_millis(100));
            let answer = timeout_at(clock, hangs_up, put(number, KvBase::Anything)).await;
            assert!(answer.is_none(), "{answer:?}");
            world.slow_disk(Lab::id(1), Duration::ZERO);
            lab.sleep(1).await;
            put(0, KvBase::Seen(context().await)).await.unwrap();
        }

        assert_eq!(context().await.seen.len(), 1, "the node must keep using the same actor ID");
        lab.end();
    })
    .unwrap();
}

/// Returns whether all partitions were verified in sync within the last 30 seconds, according to a
/// correct clock.
async fn are_proven_lately(lab: &Lab) -> bool {
    let partitions = lab.inventory(OperatorCommand::Tell).await.partitions;
    let now = lab.node(2).seams.clock.wall().0;
    let is_fresh = |at: HybridTime| at.millis().abs_diff(now) < 30_000;
    partitions.iter().all(|partition| partition.fully_proven_at.is_some_and(is_fresh))
}

#[test]
fn a_clock_that_was_ahead_keeps_no_partition_from_being_proven_again() {
    simulate(async {
        let lab = Lab::with(19, 3, Level::Strict, quick()).await;
        let wall = lab.cluster.world().wall(Lab::id(1)).unwrap();
        wall.jump(3_600_000);
        lab.sleep(30).await;

        wall.set_right();
        lab.sleep(60).await;

        assert!(are_proven_lately(&lab).await, "{:?}", lab.inventory(OperatorCommand::Tell).await);
        lab.end();
    })
    .unwrap();
}

#[test]
fn a_node_that_was_started_with_its_clock_ahead_is_proven_once_that_is_right() {
    simulate(async {
        let lab = Lab::with(20, 3, Level::Strict, quick()).await;
        let wall = lab.cluster.world().wall(Lab::id(1)).unwrap();
        wall.jump(3_600_000);
        lab.cluster.start(Lab::id(1));
        lab.sleep(30).await;

        wall.set_right();
        lab.sleep(60).await;

        assert!(are_proven_lately(&lab).await, "{:?}", lab.inventory(OperatorCommand::Tell).await);
        lab.end();
    })
    .unwrap();
}

#[test]
fn a_gateway_passes_an_owner_by_that_has_just_died() {
    simulate(async {
        let lab = Lab::with(21, 5, Level::Strict, RepairSettings::default()).await;
        lab.sleep(5).await;
        let (catalog, bucket) = (lab.node(1).catalog.clone(), lab.bucket(1));

        lab.cluster.crash(Lab::id(3));

        // Gossip still reports the node as up.
        for number in 0..40 {
            let mut body = ReadyBody::new("body");
            let object = NewObject::default();
            let put = catalog
                .put_object(&bucket, key(number), object, WriteCondition::Always, &mut body)
                .await;
            assert!(put.is_ok(), "{number}: {put:?}");
        }
        lab.end();
    })
    .unwrap();
}

#[test]
fn a_partition_under_steady_writes_is_proven_and_its_leaves_are_not_counted_again() {
    simulate(async {
        let lab = Lab::with(22, 3, Level::Strict, RepairSettings::default()).await;
        lab.until_proven(60).await;
        let is_done = Cell::new(false);
        let writing = async {
            while !is_done.get() {
                lab.put(1, 0).await;
            }
        };
        let proving = async {
            for _ in 0..10 {
                lab.prove_again().await;
            }
            is_done.set(true);
        };

        join(Box::pin(writing), Box::pin(proving)).await;

        let passed = lab.cluster.coverage().passed();
        assert_eq!(passed.get("Merkle leaves are recomputed"), None);
        lab.end();
    })
    .unwrap();
}

#[test]
fn a_wrong_sum_is_found_when_copies_are_compared() {
    simulate(async {
        let lab = Lab::with(28, 3, Level::Strict, RepairSettings::default()).await;
        lab.until_proven(60).await;
        // Waits for the leaf recount that follows each start.
        lab.sleep(10).await;
        let leaf = leaf_key(TableId::Objects, 3, Partition(0), Leaf::new(7).unwrap());
        let mut batch = Batch::new();
        batch.add(Family::Leaves, leaf, 1);
        lab.node(3).coordinator.replica().rows().commit(batch).await.unwrap();

        lab.prove_again().await;

        let nodes = lab.inventory(OperatorCommand::Tell).await.nodes;
        assert_eq!(nodes[&Lab::id(3)].leaves_corrected, 1);
        lab.end();
    })
    .unwrap();
}

#[test]
fn what_began_before_one_node_closed_its_past_is_taken_by_the_others() {
    simulate(async {
        let lab = Lab::with(23, 5, Level::Quorum, RepairSettings::default()).await;
        lab.sleep(5).await;
        let (catalog, bucket) = (lab.node(1).catalog.clone(), lab.bucket(1));

        for closing in 1..=5 {
            for number in 0..8 {
                let body = ReadyBody::new("body");
                let mut body = Overtaken { body, closing: lab.node(closing) };
                let object = NewObject::default();
                let put = catalog
                    .put_object(&bucket, key(number), object, WriteCondition::Always, &mut body)
                    .await;
                assert!(put.is_ok(), "{number} while node {closing} raises its fence: {put:?}");
            }
        }

        lab.end();
    })
    .unwrap();
}

#[test]
fn an_emptied_gateway_counts_again_and_keeps_no_tombstone_from_being_purged() {
    simulate(async {
        let options =
            ClusterOptions { nodes: 4, gateways: 1, repair: quick(), ..ClusterOptions::default() };
        let lab = Lab::with_options(24, Level::Strict, options).await;
        lab.cluster.wipe(Lab::id(4)).unwrap();
        lab.cluster.start(Lab::id(4));

        lab.until(60, "the node is rebuilt", || lab.is_whole(4)).await;
        lab.until(60, "the node votes again", || lab.has_vote(4)).await;

        lab.purged().await;
        lab.nothing_came_back().await;
        lab.end();
    })
    .unwrap();
}

#[test]
fn an_emptied_gateway_does_not_vote_before_it_knows_all_buckets() {
    simulate(async {
        let options = ClusterOptions { nodes: 3, gateways: 1, ..ClusterOptions::default() };
        let lab = Lab::with_options(25, Level::Strict, options).await;
        for number in 0..6 {
            lab.sleep(5).await;
            let name = format!("bucket-{number}");
            lab.cluster.crash(Lab::id(2));
            // Nodes 1 and 3 commit the bucket. Then node 1 goes down and node 3 is wiped.
            lab.create_bucket(&name, Level::Strict).await;
            lab.cluster.crash(Lab::id(1));
            lab.cluster.wipe(Lab::id(3)).unwrap();
            lab.cluster.start(Lab::id(2));
            lab.cluster.start(Lab::id(3));
            lab.until(60, "the node is rebuilt", || lab.is_whole(3)).await;
            assert!(!lab.has_vote(3), "the node must not vote while a member is down");

            lab.cluster.start(Lab::id(1));
            lab.the_moment("the node votes again", || lab.has_vote(3)).await;

            assert!(lab.node(3).directory.bucket(&name).is_some(), "{name}");
        }
        lab.end();
    })
    .unwrap();
}

#[test]
fn an_emptied_member_votes_again_though_nobody_else_compares_copies_with_it() {
    simulate(async {
        let lab = Lab::with(26, 3, Level::Strict, RepairSettings::default()).await;
        for number in 0..20 {
            lab.put(1, number).await;
        }
        lab.until_proven(60).await;
        lab.cluster.wipe(Lab::id(3)).unwrap();
        lab.cluster.start(Lab::id(3));
        lab.the_moment("the node is rebuilt", || lab.is_whole(3)).await;

        lab.inventory(OperatorCommand::Pause).await;

        lab.until(60, "the node votes again", || lab.has_vote(3)).await;
        lab.end();
    })
    .unwrap();
}

/// Otherwise the node with the fastest clock would set a fence in the future, on itself and on the
/// second-fastest node.
#[test]
fn of_clocks_that_differ_the_slowest_says_how_far_the_past_is_closed() {
    simulate(async {
        let second = Duration::from_secs(1);
        let repair = RepairSettings { interval: second * 5, purge_lag: second * 7 };
        let lab = Lab::with(27, 5, Level::Strict, repair).await;
        lab.until_proven(60).await;
        let layout = lab.node(1).coordinator.layout().unwrap();
        let driver = |partition| layout.preference_list(partition).owners(3)[0];
        let fastest = driver(Partition(0));
        let mut others = lab.cluster.world().nodes();
        others.retain(|node| *node != fastest);
        let wall = |node| lab.cluster.world().wall(node).unwrap();
        let (fast, right) = (wall(others[0]), wall(others[1]));
        lab.inventory(OperatorCommand::Pause).await;
        lab.sleep(2).await;
        wall(fastest).jump(10_000);
        fast.jump(6_000);
        // Waits until all nodes have sampled each other's clocks.
        lab.sleep(15).await;
        let resumed = right.now().0;

        lab.inventory(OperatorCommand::Resume).await;

        for _ in 0..300 {
            let latest = (0..PARTITIONS).flat_map(|number| lab.fences(Partition(number))).max();
            assert!(latest <= Some(right.now().0), "a fence is in the future");
            lab.cluster.world().time().sleep(Duration::from_millis(200)).await;
        }
        let mut partitions = (0..PARTITIONS).map(Partition);
        let is_closed = |partition| lab.fences(partition).iter().all(|fence| *fence > resumed);
        assert!(partitions.all(|partition| driver(partition) == fastest || is_closed(partition)));
        lab.end();
    })
    .unwrap();
}

/// Returns the number of hints on a machine.
fn hints(lab: &Lab, number: u8) -> usize {
    let rows = lab.cluster.rows(Lab::id(number));
    rows.keys().filter(|(family, _)| *family == Family::Hints).count()
}

/// Writes 20 key-value entries. Fallback nodes store them for any replica that is down.
async fn put_values(lab: &Lab, via: u8, level: Level, word: &str) {
    let (catalog, bucket) = (lab.node(via).catalog.clone(), lab.bucket(via));
    for number in 0..20 {
        let key = Key::new(format!("{word}/{number}")).unwrap();
        let value = Bytes::from_static(b"value");
        catalog.kv().put(&bucket, &key, (level, KvBase::Anything), value).await.unwrap();
    }
}

/// Crashes a node, corrupts its hinted values, and returns their number.
fn rot_kept_values(lab: &Lab, number: u8) -> usize {
    let mut rows = lab.cluster.rows(Lab::id(number));
    let hints = rows.keys().filter(|(family, _)| *family == Family::Hints);
    // A hint key consists of the target replica, partition, table, routing key length and keys.
    let name = |hint: &Bytes| Bytes::from([&hint[16..20], &hint[23..]].concat());
    let kept: Vec<Bytes> = hints.map(|(_, hint)| name(hint)).collect();
    for key in &kept {
        let row = rows.get_mut(&(Family::Kv, key.clone())).unwrap();
        // The value is at the end of the row.
        let mut rotten = row.to_vec();
        *rotten.last_mut().unwrap() ^= 1;
        *row = rotten.into();
    }
    lab.cluster.put_back(Lab::id(number), rows);
    kept.len()
}

/// Returns the key-value rows of a machine.
fn values(lab: &Lab, number: u8) -> Rows {
    let mut rows = lab.cluster.rows(Lab::id(number));
    rows.retain(|(family, _), _| *family == Family::Kv);
    rows
}

/// Crashes a node and corrupts all of its key-value rows.
fn rot_values(lab: &Lab, number: u8) {
    let mut rows = lab.cluster.rows(Lab::id(number));
    for (_, row) in rows.iter_mut().filter(|((family, _), _)| *family == Family::Kv) {
        // The value is at the end of the row.
        let mut rotten = row.to_vec();
        *rotten.last_mut().unwrap() ^= 1;
        *row = rotten.into();
    }
    lab.cluster.put_back(Lab::id(number), rows);
}

#[test]
fn values_that_rotted_on_one_owner_are_replaced_by_those_of_the_others() {
    simulate(async {
        let lab = Lab::with(31, 3, Level::Quorum, quick()).await;
        put_values(&lab, 1, Level::All, "mended").await;
        let whole = values(&lab, 1);
        rot_values(&lab, 2);
        assert_ne!(values(&lab, 2), whole);

        lab.cluster.start(Lab::id(2));

        lab.until(120, "the corrupt values are repaired", || values(&lab, 2) == whole).await;
        assert_eq!(values(&lab, 1), whole);
        lab.end();
    })
    .unwrap();
}

#[test]
fn clients_of_a_node_whose_values_rotted_read_and_write_them_all_the_same() {
    simulate(async {
        let repair = RepairSettings { interval: Duration::from_secs(3600), ..quick() };
        let lab = Lab::with(32, 3, Level::Quorum, repair).await;
        put_values(&lab, 1, Level::All, "kept").await;
        rot_values(&lab, 2);
        lab.cluster.start(Lab::id(2));
        let node = || lab.cluster.node(Lab::id(2));
        let serves = || node().is_some_and(|node| node.directory.unready().is_none());
        lab.until(60, "the node serves clients", serves).await;

        let (catalog, bucket) = (lab.node(2).catalog.clone(), lab.bucket(2));
        let scan = KvScan { max: 100, ..KvScan::default() };
        let page = catalog.kv().scan(&bucket, Level::Eventual, &scan).await.unwrap();
        assert_eq!(page.entries.len(), 20);
        for number in 0..20 {
            let (key, is_written) = (Key::new(format!("kept/{number}")).unwrap(), number % 2 == 0);
            if is_written {
                let (anew, beside) = (Bytes::from_static(b"anew"), KvBase::Anything);
                catalog.kv().put(&bucket, &key, (Level::Quorum, beside), anew).await.unwrap();
            }
            let read = catalog.kv().get(&bucket, &key, Level::Quorum).await.unwrap();
            assert_eq!(read.values.len(), 1 + usize::from(is_written), "{key:?}");
        }
        lab.end();
    })
    .unwrap();
}

#[test]
fn the_hint_of_a_row_that_rotted_ends_once_its_owner_has_the_row_from_others() {
    simulate(async {
        let lab = Lab::with(29, 4, Level::Quorum, quick()).await;
        lab.cluster.crash(Lab::id(3));
        lab.sleep(5).await;
        put_values(&lab, 1, Level::Quorum, "kept").await;
        lab.sleep(2).await;

        let rotten: usize = [1, 2, 4].into_iter().map(|keeper| rot_kept_values(&lab, keeper)).sum();
        assert!(rotten > 0, "no node stores a hint");
        (1..=4).for_each(|node| lab.cluster.start(Lab::id(node)));

        let none_is_kept = || (1..=4).all(|node| hints(&lab, node) == 0);
        lab.until(180, "no hints remain", none_is_kept).await;
        lab.end();
    })
    .unwrap();
}

#[test]
fn a_hint_whose_only_copy_rotted_stays_is_told_of_as_damaged_and_keeps_no_other_waiting() {
    simulate(async {
        let lab = Lab::with(30, 4, Level::Eventual, quick()).await;
        (1..=3).for_each(|owner| lab.cluster.crash(Lab::id(owner)));
        lab.sleep(5).await;
        put_values(&lab, 4, Level::Eventual, "only here").await;
        let rotten = rot_kept_values(&lab, 4);
        assert!(rotten > 0, "the node stores no hints");
        (1..=4).for_each(|node| lab.cluster.start(Lab::id(node)));
        lab.sleep(60).await;

        let told = lab.node(4).hints.figures();
        let damaged: u64 = told.values().map(|figures| figures.damaged).sum();
        assert_eq!((hints(&lab, 4), damaged), (rotten, rotten as u64), "{told:?}");

        lab.cluster.crash(Lab::id(3));
        lab.sleep(5).await;
        put_values(&lab, 1, Level::Eventual, "kept").await;
        lab.sleep(2).await;
        let kept = || (1..=4).map(|node| hints(&lab, node)).sum::<usize>();
        assert!(kept() > rotten, "no node stores a new hint");
        lab.cluster.start(Lab::id(3));
        lab.until(20, "the intact hints are delivered", || kept() == rotten).await;
        lab.end();
    })
    .unwrap();
}
