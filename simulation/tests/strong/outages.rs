//! Tests for tombstone purges and bucket changes while members are down or cut off.
//!
//! Every partition has the preference list 1, 2, 3, 4 and so on. Nodes 1 to 3 are therefore the
//! replicas of every key, and the other nodes are fallback nodes.

mod slow_writes;
mod voter_changes;

use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::env::probe::{self, Listener};
use quorate_base::ring::{
    Epoch, LayoutAssignment, LayoutDraft, LayoutVersion, Partition, Reassignment,
};
use quorate_catalog::{DeletionRequest, WriteCondition};
use quorate_cluster::tables::{Level, Outcome, RepairSettings};
use quorate_registry::{
    BucketRecord, CreateBucket, OwnerId, REGISTRY_SERVICE, RegistryError, Versioning,
};
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_store::Family;
use quorate_values::{KvBase, KvWriteReceipt, Values};

use crate::strong::harness::{TestCluster, id, key};

/// The only partition.
const PARTITION: Partition = Partition(0);
const REPLICAS: [u8; 3] = [1, 2, 3];
/// The time after which the other nodes consider a node down, in seconds.
const DETECTION: u64 = 20;
/// The purge lag plus three repair intervals, in seconds.
const PURGE: u64 = 90;

/// Runs `test` with `nodes` nodes and a bucket at `level`.
fn with_members<F: Future<Output = ()>>(
    nodes: u8,
    level: Level,
    test: impl FnOnce(Arc<TestCluster>) -> F,
) {
    let run = async move {
        let world = World::new(Seed(1), WorldOptions::default());
        let (interval, purge_lag) = (Duration::from_secs(10), Duration::from_secs(60));
        let repair = RepairSettings { interval, purge_lag };
        let options = ClusterOptions { nodes, repair, partitions: 1, ..ClusterOptions::default() };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        cluster.init().await.unwrap();
        let all: Vec<u8> = (1..=nodes).collect();
        install(&cluster, &all, |draft, _| draft.lists[0] = all.iter().copied().map(id).collect());
        world.time().sleep(Duration::from_secs(10)).await;
        let bucket = create_bucket(&cluster, 1, "tests", level).await;
        test(Arc::new(TestCluster { cluster: Arc::clone(&cluster), bucket })).await;
        world.shut_down();
        assert_eq!(world.panics(), Vec::<String>::new());
        assert_eq!(cluster.failures(), Vec::<String>::new());
        cluster.clear();
    };
    simulate(Box::pin(run)).unwrap();
}

async fn create_bucket(cluster: &Cluster, via: u8, name: &str, level: Level) -> Arc<BucketRecord> {
    let request = CreateBucket::new(name.parse().unwrap(), OwnerId("o".to_owned()), level);
    cluster.node(id(via)).unwrap().registry().create_bucket(request).await.unwrap()
}

/// Installs the next layout on `nodes`. `edit` receives the draft and the epoch that it may start.
fn install(cluster: &Cluster, nodes: &[u8], edit: impl FnOnce(&mut LayoutDraft, Epoch)) {
    let layout = cluster.node(id(nodes[0])).unwrap().coordinator.layout().unwrap();
    let mut draft = layout.successor();
    edit(&mut draft, Epoch::of(LayoutVersion(layout.version().0 + 1), 0));
    let next = Arc::new(layout.succeeded(draft).unwrap());
    for node in nodes {
        cluster.node(id(*node)).unwrap().membership.holder().install(Arc::clone(&next)).unwrap();
    }
}

/// Starts a reassignment in which node 4 replaces node 3.
fn replace_third_replica(draft: &mut LayoutDraft, epoch: Epoch) {
    draft.lists[0].swap(2, 3);
    let before = REPLICAS.map(|node| LayoutAssignment { node: id(node), since: Epoch::FIRST });
    let assignments = vec![LayoutAssignment { node: id(4), since: epoch }];
    let reassignment = Reassignment { epoch, assignments, before: before.into(), ..<_>::default() };
    draft.rebalance.reassignments.insert(PARTITION, reassignment);
}

impl TestCluster {
    /// Cuts `group` off from the other nodes, and waits until both sides have noticed.
    async fn cut_off(&self, group: &[u8]) {
        let (world, group) = (self.cluster.world(), group.iter().copied().map(id));
        for other in world.nodes() {
            if group.clone().all(|node| node != other) {
                group.clone().for_each(|node| world.network().cut(node, other));
                group.clone().for_each(|node| world.network().cut(other, node));
            }
        }
        self.sleep(DETECTION).await;
    }

    fn reconnect(&self) {
        let world = self.cluster.world();
        for from in world.nodes() {
            world.nodes().into_iter().for_each(|to| world.network().heal(from, to));
        }
    }

    /// Crashes `nodes`, and waits until the other nodes have noticed.
    async fn take_down(&self, nodes: &[u8]) {
        nodes.iter().for_each(|node| self.cluster.crash(id(*node)));
        self.sleep(DETECTION).await;
    }

    /// Returns the number of rows of a table on each replica, including tombstones.
    fn row_counts(&self, table: Family) -> [usize; 3] {
        REPLICAS.map(|node| {
            self.cluster.rows(id(node)).keys().filter(|(family, _)| *family == table).count()
        })
    }

    fn purge_blocked(&self) -> Option<String> {
        REPLICAS.into_iter().find_map(|node| self.node(node).repair.progress().purge_blocked)
    }

    async fn delete_object(&self, name: &str) {
        let (node, key) = (self.node(1), key(name));
        node.catalog.delete_object(&self.bucket, &key, DeletionRequest::default()).await.unwrap();
    }

    async fn put_value(&self, via: u8, name: &str) -> KvWriteReceipt {
        let (node, options) = (self.node(via), (Level::Eventual, KvBase::Anything));
        let value = Bytes::from_static(b"value");
        node.catalog.kv().put(&self.bucket, &key(name), options, value).await.unwrap()
    }

    async fn delete_value(&self, name: &str, written: KvWriteReceipt) {
        let (node, options) = (self.node(1), (Level::All, KvBase::Seen(written.context.unwrap())));
        node.catalog.kv().delete(&self.bucket, &key(name), options).await.unwrap();
    }

    async fn value_count(&self, name: &str) -> usize {
        let node = self.node(1);
        node.catalog.kv().get(&self.bucket, &key(name), Level::All).await.unwrap().values.len()
    }

    async fn enable_versioning(&self) -> Result<Arc<BucketRecord>, RegistryError> {
        self.node(1).registry().set_versioning(&self.bucket, Versioning::Enabled).await
    }
}

#[test]
fn objects_are_purged_while_all_fallback_nodes_are_down() {
    with_members(5, Level::Strong, |harness| async move {
        harness.take_down(&[4, 5]).await;
        harness.put(1, "deleted", &"large".repeat(200), WriteCondition::Always).await.unwrap();
        harness.delete_object("deleted").await;
        assert_ne!(harness.row_counts(Family::Objects), [0; 3]);

        harness.sleep(PURGE).await;

        assert_eq!(harness.row_counts(Family::Objects), [0; 3]);
        assert_eq!(harness.purge_blocked(), None);
        harness.start(4).await;
        harness.sleep(DETECTION).await;
        assert_eq!(harness.text(4, "deleted").await, None);
    });
}

#[test]
fn hinted_values_on_a_returning_node_are_neither_lost_nor_resurrected() {
    with_members(5, Level::Strong, |harness| async move {
        assert!(harness.node(5).registry().await_sloppy_values(&harness.bucket).await);
        harness.cut_off(&[5]).await;
        harness.put_value(5, "kept").await;
        let written = harness.put_value(5, "deleted").await;
        harness.cluster.crash(id(5));
        harness.reconnect();
        harness.delete_value("deleted", written).await;
        let deleted_at = harness.node(1).repair.present();
        harness.sleep(PURGE).await;
        assert!(harness.node(1).repair.purged(PARTITION) > deleted_at, "objects must be purged");

        harness.start(5).await;
        harness.sleep(PURGE).await;

        assert_eq!(harness.value_count("kept").await, 1, "an acknowledged value was lost");
        assert_eq!(harness.value_count("deleted").await, 0, "a deleted value reappeared");
        assert_eq!(harness.row_counts(Family::Kv), [1; 3], "the tombstone must be purged");
    });
}

#[test]
fn hinted_objects_on_a_returning_node_are_neither_lost_nor_resurrected() {
    with_members(5, Level::Eventual, |harness| async move {
        let body = "stored in an extent ".repeat(50);
        harness.cut_off(&[5]).await;
        harness.put(5, "kept", &body, WriteCondition::Always).await.unwrap();
        harness.put(5, "deleted", "text", WriteCondition::Always).await.unwrap();
        harness.cluster.crash(id(5));
        harness.reconnect();
        harness.sleep(1).await;
        harness.delete_object("deleted").await;
        harness.sleep(PURGE).await;

        harness.start(5).await;
        harness.sleep(PURGE).await;

        assert_eq!(harness.text(1, "kept").await, Some(body), "an acknowledged object was lost");
        assert_eq!(harness.text(1, "deleted").await, None, "a deleted object reappeared");
        assert_eq!(harness.row_counts(Family::Objects), [1; 3], "the tombstone must be purged");
    });
}

#[test]
fn values_are_purged_although_the_members_are_never_all_up() {
    with_members(5, Level::Quorum, |harness| async move {
        harness.take_down(&[4]).await;
        let written = harness.put_value(1, "deleted").await;
        harness.delete_value("deleted", written).await;
        harness.sleep(PURGE).await;
        assert_eq!(harness.row_counts(Family::Kv), [1; 3], "node 4 may hold a hint");
        assert!(harness.purge_blocked().unwrap().contains("may hold hints"));

        harness.take_down(&[5]).await;
        harness.start(4).await;
        harness.sleep(2 * DETECTION).await;

        assert_eq!(harness.row_counts(Family::Kv), [0; 3]);
        assert_eq!(harness.purge_blocked(), None);
    });
}

#[test]
fn replicas_that_are_cut_off_allow_for_a_sloppy_bucket_that_they_do_not_know() {
    with_members(7, Level::Strong, |harness| async move {
        harness.cut_off(&REPLICAS).await;
        let bucket = create_bucket(&harness.cluster, 4, "sloppy", Level::Quorum).await;
        let sloppy = TestCluster { cluster: Arc::clone(&harness.cluster), bucket };
        sloppy.put(4, "kept", "text", WriteCondition::Always).await.unwrap();
        // Without tombstones, a purge is due only once per purge lag.
        harness.sleep(PURGE + 60).await;

        harness.reconnect();
        harness.sleep(2 * DETECTION).await;

        assert_eq!(sloppy.text(1, "kept").await.as_deref(), Some("text"));
    });
}

/// Starts a new epoch of the partition in each repair round, just before the purge.
struct EpochBeforePurge {
    cluster: Arc<Cluster>,
    rounds: Cell<u32>,
}

impl Listener for EpochBeforePurge {
    fn crash_point(&self, name: &'static str) {
        if name == "partition verified, tombstones not purged yet" {
            self.rounds.set(self.rounds.get() + 1);
            install(&self.cluster, &REPLICAS, |draft, epoch| {
                draft
                    .rebalance
                    .reassignments
                    .insert(PARTITION, Reassignment { epoch, ..<_>::default() });
            });
        }
    }

    fn sometimes(&self, _name: &'static str) {}
}

#[test]
fn no_replica_purges_if_the_epoch_changes_during_the_round() {
    with_members(3, Level::Strong, |harness| async move {
        harness.put(1, "deleted", "text", WriteCondition::Always).await.unwrap();
        harness.delete_object("deleted").await;
        let cluster = Arc::clone(&harness.cluster);
        let listener = Rc::new(EpochBeforePurge { cluster, rounds: Cell::new(0) });
        probe::listen(Some(Rc::clone(&listener) as Rc<dyn Listener>));

        harness.sleep(PURGE).await;

        probe::listen(None);
        assert!(listener.rounds.get() > 6, "a round must run after the purge lag");
        assert_eq!(harness.row_counts(Family::Objects), [1; 3]);
        harness.sleep(2 * DETECTION).await;
        assert_eq!(harness.row_counts(Family::Objects), [0; 3]);
    });
}

#[test]
fn bucket_is_changed_and_deleted_while_two_members_are_down() {
    with_members(5, Level::Strict, |harness| async move {
        harness.take_down(&[3, 5]).await;
        let registry = harness.node(1).registry().clone();

        registry.set_level(&harness.bucket, Level::Strong).await.unwrap();
        let versioned = harness.enable_versioning().await.unwrap();
        registry.delete_bucket(&versioned).await.unwrap();

        harness.start(3).await;
        harness.sleep(DETECTION).await;
        assert!(harness.node(3).registry().is_deleted(harness.bucket.id));
    });
}

#[test]
fn first_value_of_a_bucket_needs_a_majority() {
    with_members(5, Level::Strong, |harness| async move {
        harness.sleep(5).await;
        harness.cut_off(&[4, 5]).await;
        let (node, options) = (harness.node(4), (Level::Quorum, KvBase::Anything));

        let put = node.catalog.kv().put(&harness.bucket, &key("k"), options, "v".into()).await;

        harness.node(1).registry().delete_bucket(&harness.bucket).await.unwrap();
        assert!(put.is_err(), "I2: the bucket was deleted with an acknowledged value");
    });
}

#[test]
fn bucket_is_not_deleted_while_only_fallback_nodes_hold_a_value() {
    assert_stranded_value_prevents_deletion(&[4, 5], Level::Quorum);
}

#[test]
fn bucket_is_not_deleted_while_only_one_node_holds_a_value() {
    assert_stranded_value_prevents_deletion(&[4], Level::Eventual);
}

fn assert_stranded_value_prevents_deletion(isolated: &[u8], level: Level) {
    with_members(5, Level::Strong, |harness| async move {
        harness.delete_value("first", harness.put_value(1, "first").await).await;
        harness.sleep(5).await;
        harness.cut_off(isolated).await;
        let (fallback, options) = (harness.node(4), (level, KvBase::Anything));
        fallback.catalog.kv().put(&harness.bucket, &key("k"), options, "v".into()).await.unwrap();

        let early = harness.node(1).registry().delete_bucket(&harness.bucket).await;

        assert!(matches!(early, Err(RegistryError::Unavailable { .. })), "I2: {early:?}");
        harness.reconnect();
        harness.sleep(2 * DETECTION).await;
        let late = harness.node(1).registry().delete_bucket(&harness.bucket).await;
        assert_eq!(late, Err(RegistryError::BucketNotEmpty));
    });
}

#[test]
fn value_on_a_reachable_fallback_node_prevents_the_deletion_until_it_is_deleted() {
    with_members(4, Level::Strong, |harness| async move {
        assert!(harness.node(1).registry().await_sloppy_values(&harness.bucket).await);
        harness.sleep(5).await;
        harness.cut_off(&[4]).await;
        let written = harness.put_value(4, "k").await;
        // Without its hints, the node retains the value as it does before their delivery.
        let mut rows = harness.cluster.rows(id(4));
        rows.retain(|(family, _), _| *family != Family::Hints);
        harness.cluster.put_back(id(4), rows);
        harness.reconnect();
        harness.start(4).await;
        harness.sleep(5).await;
        let registry = harness.node(1).registry().clone();

        let early = registry.delete_bucket(&harness.bucket).await;

        assert!(format!("{early:?}").contains("that their replicas lack"), "I2: {early:?}");
        harness.delete_value("k", written).await;
        registry.delete_bucket(&harness.bucket).await.unwrap();
    });
}

#[test]
fn replica_whose_join_was_passed_over_needs_two_sources() {
    with_members(5, Level::Strong, |harness| async move {
        harness.take_down(&[2, 3]).await;
        install(&harness.cluster, &[1, 4, 5], replace_third_replica);
        install(&harness.cluster, &[1, 4, 5], |draft, epoch| {
            draft.lists[0].swap(1, 4);
            let next = draft.rebalance.reassignments.get_mut(&PARTITION).unwrap();
            next.before[2] = LayoutAssignment { node: id(4), since: next.epoch };
            next.assignments.push(LayoutAssignment { node: id(5), since: epoch });
            next.epoch = epoch;
        });
        let is_joining = || {
            harness
                .node(4)
                .coordinator
                .replica()
                .local_status()
                .catch_up
                .joining(PARTITION)
                .is_some()
        };

        harness.sleep(DETECTION).await;

        assert!(is_joining(), "I6: node 4 counts without the values of nodes 2 and 3");
        harness.start(2).await;
        harness.sleep(DETECTION).await;
        assert!(
            harness
                .node(5)
                .coordinator
                .replica()
                .local_status()
                .catch_up
                .joining(PARTITION)
                .is_none()
        );
    });
}

/// Asserts that a change was rejected without effect for lack of replicas.
fn assert_lacks_replicas<T: std::fmt::Debug>(result: Result<T, RegistryError>) {
    let Err(RegistryError::Unavailable { outcome: Outcome::None, reason }) = result else {
        panic!("the change was not rejected: {result:?}");
    };
    assert!(reason.contains("a majority of the replicas of partition 0"), "{reason}");
}

#[test]
fn bucket_change_needs_a_majority_of_the_replicas() {
    with_members(5, Level::Strong, |harness| async move {
        harness.take_down(&[2, 3]).await;

        assert_lacks_replicas(harness.enable_versioning().await);
        assert_lacks_replicas(harness.node(1).registry().delete_bucket(&harness.bucket).await);
    });
}

#[test]
fn change_of_a_sloppy_bucket_needs_all_members() {
    with_members(5, Level::Quorum, |harness| async move {
        harness.take_down(&[5]).await;

        let rejected = harness.node(1).registry().set_level(&harness.bucket, Level::Strict).await;

        assert!(rejected.unwrap_err().to_string().contains("needs all members"));
    });
}

#[test]
fn bucket_change_needs_a_majority_of_the_previous_replicas() {
    with_members(5, Level::Strong, |harness| async move {
        harness.take_down(&[2, 3]).await;
        install(&harness.cluster, &[1, 4, 5], replace_third_replica);

        assert_lacks_replicas(harness.enable_versioning().await);
    });
}

#[test]
fn bucket_change_does_not_count_replicas_of_an_outdated_layout() {
    with_members(5, Level::Strong, |harness| async move {
        harness.take_down(&[4, 5]).await;
        // Node 1 coordinates the change, and does not know yet that nodes 4 and 5 are replicas.
        install(&harness.cluster, &[2, 3], |draft, epoch| {
            draft.lists[0] = [1, 4, 5, 2, 3].map(id).into();
            draft
                .rebalance
                .reassignments
                .insert(PARTITION, Reassignment { epoch, ..<_>::default() });
        });

        let rejected = harness.enable_versioning().await.unwrap_err();

        // The reason depends on whether the new layout reaches node 1 while it waits.
        let reasons = ["needs a newer layout", "needs a majority of the replicas"];
        assert!(reasons.iter().any(|reason| rejected.to_string().contains(reason)), "{rejected}");
    });
}

#[test]
fn joining_replica_has_the_bucket_epoch_before_it_counts() {
    with_members(5, Level::Strong, |harness| async move {
        harness.cut_off(&[4, 5]).await;
        let changed = harness.enable_versioning().await.unwrap();
        install(&harness.cluster, &[1, 2, 3, 4, 5], replace_third_replica);
        harness.sleep(DETECTION).await;
        let joining = harness.node(4);
        let is_joining =
            || joining.coordinator.replica().local_status().catch_up.joining(PARTITION).is_some();
        assert!(is_joining());

        // The periodic exchange of the registry must not deliver the epoch by chance.
        let network = Arc::clone(harness.cluster.world().network());
        network.block_service(Some(REGISTRY_SERVICE));
        harness.reconnect();
        for millisecond in 0.. {
            assert!(millisecond < 90_000, "the joining replica never counts");
            if millisecond == 20_000 {
                network.block_service(None);
            }
            if !is_joining() {
                break;
            }
            harness.cluster.world().time().sleep(Duration::from_millis(1)).await;
        }

        assert_eq!(joining.registry().bucket("tests").unwrap().epoch, changed.epoch);
    });
}

#[test]
fn members_that_missed_a_change_together_store_no_write() {
    with_members(5, Level::Strong, |harness| async move {
        harness.cut_off(&[3, 5]).await;
        harness.enable_versioning().await.unwrap();

        // Node 3 still synchronizes its registry with node 5, which has missed the change too.
        harness.assert_unavailable(harness.put(3, "k", "stale", WriteCondition::Always)).await;

        assert_eq!(harness.row_counts(Family::Objects), [0; 3]);
    });
}

#[test]
fn failed_write_counts_the_replica_that_responded() {
    with_members(3, Level::Strong, |harness| async move {
        harness.take_down(&[2, 3]).await;

        let failed = harness.put(1, "k", "text", WriteCondition::Always).await.unwrap_err();

        assert!(failed.to_string().contains("1 of 2 required replicas responded"), "{failed}");
    });
}
