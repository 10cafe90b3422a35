//! Tests of the rules that a node follows when partitions are split and ranges move.
//!
//! Most tests install a layout directly instead of proposing it. The metadata voters then reject the
//! range planner's proposals, so the new ranges stay on the replicas of their parent.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::causality::HybridTime;
use quorate_base::codec::murmur128;
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::{ByteCount, Key};
use quorate_catalog::{ListEntry, ListObjects, NewObject, WriteCondition};
use quorate_cluster::tables::{QuorumStatus, ReadDetail, RowKey, TableId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::entropy::Seed;
use quorate_simulation::scenario::{RunOptions, find, key_in_first_shards};
use quorate_simulation::trace::TextLog;
use quorate_simulation::world::{World, simulate};
use quorate_store::Family;
use quorate_topology::StagedChange;

use super::split_rules::{changed, doubled};
use super::{STACK_BYTES, TestCluster, id};

const BUCKET: &str = "strong";

/// The number of keys, all of which are in the first index shard.
const KEYS: u32 = 40;

/// The added latency of a slow disk.
const DISK_LATENCY: Duration = Duration::from_millis(20);

fn key(number: u32) -> Key {
    key_in_first_shards(&format!("key/{number:03}"), 1).unwrap()
}

/// Runs `test` on a cluster in which the first `members` machines are members.
fn run(machines: u8, members: u8, test: impl AsyncFnOnce(&TestCluster)) {
    simulate(Box::pin(async {
        let harness = TestCluster::initialized(1, machines, members).await;
        harness.sleep(10_000).await;
        test(&harness).await;
        harness.shut_down();
    }))
    .unwrap();
}

impl TestCluster {
    fn layout(&self, via: u8) -> Arc<Layout> {
        self.node(via).topology.layout().unwrap()
    }

    async fn row(&self, number: u32) -> RowKey {
        let routing = [&self.bucket(1, BUCKET).await.id.as_bytes()[..], &[0, 0][..]].concat();
        RowKey { table: TableId::Objects, routing: routing.into(), sort: key(number).to_bytes() }
    }

    async fn put_in_first_shard(&self, numbers: std::ops::Range<u32>) {
        let (catalog, bucket) = (self.node(1).catalog.clone(), self.bucket(1, BUCKET).await);
        for number in numbers {
            let (mut body, always) = (ReadyBody::new(Bytes::from("body")), WriteCondition::Always);
            let put =
                catalog.put_object(&bucket, key(number), NewObject::default(), always, &mut body);
            put.await.unwrap();
        }
        self.sleep(1_000).await;
    }

    /// Returns the successor of `layout` in which every key has its own range.
    async fn split_at_every_key(&self, layout: &Layout) -> Layout {
        let boundaries: Vec<Bytes> = (1..KEYS).map(|number| key(number).to_bytes()).collect();
        let routing = self.row(0).await.routing;
        changed(layout, |builder| builder.split(&routing, 3, &boundaries)).unwrap()
    }

    /// Activates `layout` on a node, which sends it to the other members.
    async fn install(&self, via: u8, layout: &Layout) {
        self.node(via).membership.follow(Arc::new(layout.clone())).await.unwrap();
    }

    fn counts(&self, number: u8, partition: Partition) -> bool {
        let status = self.node(number).coordinator.replica().local_status().of(partition);
        status.counts == QuorumStatus::Counted
    }

    fn stores(&self, number: u8, row: &RowKey) -> bool {
        let stored = row.stored(row.partition(&self.layout(number)));
        self.cluster.rows(World::node_id(number)).contains_key(&(Family::Objects, stored))
    }

    /// Erases a row from one node as a purge of `partition` would. Returns whether it was erased.
    async fn erase(&self, number: u8, row: &RowKey, partition: Partition) -> bool {
        let replica = Arc::clone(self.node(number).coordinator.replica());
        let current = row.partition(&self.layout(number));
        let record = replica.read(row, current, ReadDetail::Record).unwrap().record.unwrap();
        replica.erase(row, partition, Some(murmur128(&record).to_le_bytes())).await.unwrap()
    }

    /// Lets the cluster split the first shard and place its ranges, and calls `meanwhile` repeatedly.
    async fn split_and_place(&self, meanwhile: impl AsyncFn()) {
        self.cluster.set_split_size(ByteCount(1_000));
        for _ in 0..600 {
            let layout = self.layout(1);
            if layout.range_count() >= 8 {
                self.cluster.set_split_size(ByteCount(0));
                if !layout.splits().needs_placement && layout.rebalance().goal.is_none() {
                    return self.cluster.settle(Duration::from_secs(60)).await.unwrap();
                }
            }
            meanwhile().await;
            self.sleep(200).await;
        }
        panic!("the ranges are not placed: {:?}", self.layout(1).splits());
    }

    /// Removes the row of the last key from node 3, and then splits the shard. The disks are slow, so
    /// the leaves of that key's range stay stale for seconds.
    async fn split_while_node_3_lacks_a_row(&self) -> RowKey {
        let (world, row) = (self.cluster.world(), self.row(KEYS - 1).await);
        self.put_in_first_shard(KEYS - 1..KEYS).await;
        self.sleep(60_000).await;
        assert!(self.erase(3, &row, row.partition(&self.layout(3))).await);
        world.nodes().into_iter().for_each(|it| world.slow_disk(it, DISK_LATENCY));
        self.install(1, &self.split_at_every_key(&self.layout(1)).await).await;
        row
    }

    /// Checks that the first complete exchange with node 1 gives node 3 the row that it lacks.
    async fn assert_exchange_delivers(&self, row: &RowKey) {
        assert!(self.stores(1, row) && !self.stores(3, row));
        let partition = row.partition(&self.layout(1));
        for _ in 0..600 {
            if let Ok(Some(_)) = self.node(3).repair.meet(partition, World::node_id(1)).await {
                return assert!(self.stores(3, row), "the exchange overlooked the row");
            }
            self.sleep(100).await;
        }
        panic!("no exchange completes");
    }
}

/// Regression test for the seed 2555847836 of the scenario `available`.
#[test]
fn broken_link_to_the_first_peer_does_not_delay_the_fetch_of_a_layout() {
    run(3, 3, async |harness| {
        let next = doubled(&harness.layout(1)).unwrap();
        for (from, to) in [(1, 2), (2, 1)] {
            harness.cluster.world().network().cut(World::node_id(from), World::node_id(to));
        }

        let fetch = async {
            harness.sleep(200).await;
            // A rejected request reports the version in this way.
            harness.node(2).membership.holder().hear(next.version());
            harness.sleep(1_000).await;
            assert!(harness.layout(2).version() >= next.version());
        };
        futures_util::future::join(Box::pin(harness.install(1, &next)), fetch).await;
    });
}

#[test]
fn new_partitions_inherit_the_watermarks_even_if_a_node_skips_layouts() {
    run(3, 3, async |harness| {
        let (first, status) =
            (harness.layout(1), || harness.node(1).coordinator.replica().local_status().clone());
        let now = harness.node(1).coordinator.context().now();
        for partition in first.all_partitions() {
            // Each partition has its own times, so that a wrong parent is detected.
            let fence = HybridTime(now.0 - 1 - u64::from(partition.0));
            status().watermarks.raise_fence(partition, fence).await.unwrap();
            status().watermarks.raise_purged(partition, HybridTime(fence.0 - 100)).await.unwrap();
        }
        let expected: Vec<_> =
            first.all_partitions().map(|it| status().watermarks.of(it)).collect();
        let last = harness.split_at_every_key(&doubled(&first).unwrap()).await;
        let last = doubled(&last).unwrap();
        let assert_inherited = || {
            for partition in last.all_partitions() {
                assert_eq!(
                    status().watermarks.of(partition),
                    expected[partition.home().0 as usize]
                );
            }
        };

        harness.install(1, &last).await;

        assert_inherited();
        harness.start(1).await;
        assert_inherited();
    });
}

#[test]
fn replica_that_has_caught_up_counts_for_new_partitions() {
    run(3, 2, async |harness| {
        harness.start(3).await;
        harness.change(1, vec![StagedChange::Add { node: id(3) }]).await;
        harness.cluster.settle(Duration::from_secs(60)).await.unwrap();
        let next = harness.split_at_every_key(&doubled(&harness.layout(3)).unwrap()).await;
        // Without the other replicas, node 3 cannot catch up again.
        [1, 2].into_iter().for_each(|number| harness.cluster.crash(World::node_id(number)));

        harness.install(3, &next).await;

        assert!(next.all_partitions().all(|partition| harness.counts(3, partition)));
        harness.start(3).await;
        assert!(next.all_partitions().all(|partition| harness.counts(3, partition)));
    });
}

#[test]
fn wiped_node_counts_only_for_the_parts_of_rebuilt_partitions() {
    run(3, 3, async |harness| {
        let (first, rebuilt) = (harness.layout(1), Partition(5));
        let next = doubled(&first).unwrap();
        [1, 2].into_iter().for_each(|number| harness.cluster.crash(World::node_id(number)));
        harness.cluster.wipe(World::node_id(3)).unwrap();
        harness.start(3).await;
        harness.install(3, &first).await;
        harness.node(3).coordinator.replica().local_status().rebuilt.note(rebuilt).await.unwrap();
        let counted = || -> Vec<Partition> {
            next.all_partitions().filter(|partition| harness.counts(3, *partition)).collect()
        };

        harness.install(3, &next).await;

        let halves = [rebuilt, Partition::in_home(rebuilt, 1)];
        assert_eq!(counted(), halves);
        harness.start(3).await;
        assert_eq!(counted(), halves);
    });
}

#[test]
fn exchange_after_a_split_does_not_overlook_a_missing_row() {
    run(3, 3, async |harness| {
        let row = harness.split_while_node_3_lacks_a_row().await;

        harness.assert_exchange_delivers(&row).await;
    });
}

#[test]
fn exchange_after_a_split_and_a_restart_does_not_overlook_a_missing_row() {
    run(3, 3, async |harness| {
        let row = harness.split_while_node_3_lacks_a_row().await;

        harness.cluster.crash(World::node_id(2));
        let restarted = [1, 3].map(World::node_id);
        for node in restarted {
            harness.cluster.start(node);
            harness.cluster.world().slow_disk(node, DISK_LATENCY);
        }
        harness.cluster.these_up(&restarted, Duration::from_secs(30)).await.unwrap();

        harness.assert_exchange_delivers(&row).await;
    });
}

#[test]
fn erasure_skips_a_row_that_was_split_off() {
    run(3, 3, async |harness| {
        harness.put_in_first_shard(1..2).await;
        let (row, first) = (harness.row(1).await, harness.layout(1));
        let next = harness.split_at_every_key(&first).await;

        harness.install(1, &next).await;

        assert!(!harness.erase(1, &row, row.partition(&first)).await && harness.stores(1, &row));
        assert!(harness.erase(1, &row, row.partition(&next)).await);
    });
}

#[test]
fn listing_is_complete_and_ordered_while_ranges_move() {
    run(6, 6, async |harness| {
        harness.put_in_first_shard(0..KEYS).await;
        let (node, bucket) = (harness.node(2), harness.bucket(2, BUCKET).await);
        let expected: Vec<Key> = (0..KEYS).map(key).collect();
        let assert_listed = async || {
            let request = ListObjects { max: 1_000, ..ListObjects::default() };
            let page = node.catalog.list_objects(&bucket, &request).await.unwrap();
            let listed = page.entries.into_iter().filter_map(|entry| match entry {
                ListEntry::Object(record) => Some(record.key.clone()),
                ListEntry::CommonPrefix(_) => None,
            });
            assert_eq!(listed.collect::<Vec<_>>(), expected);
        };

        harness.split_and_place(&assert_listed).await;

        assert_listed().await;
    });
}

#[test]
fn handoff_of_a_range_leaves_the_other_ranges_in_place() {
    run(6, 6, async |harness| {
        harness.put_in_first_shard(0..KEYS).await;
        let mut rows = Vec::new();
        for number in 0..KEYS {
            rows.push(harness.row(number).await);
        }
        let holders = |row: &RowKey| -> BTreeSet<_> {
            (1..=6).filter(|number| harness.stores(*number, row)).map(World::node_id).collect()
        };

        harness.split_and_place(async || ()).await;

        let layout = harness.layout(1);
        for row in &rows {
            let replicas = layout.range(row.partition(&layout)).unwrap().replica_nodes();
            assert_eq!(holders(row), replicas.iter().copied().collect(), "{row:?}");
        }
        assert!(rows.iter().any(|row| holders(row) != holders(&rows[0])), "no range has moved");
    });
}

#[test]
fn splits_are_safe_under_faults() {
    let run_all = || {
        let options = RunOptions { span: Duration::from_secs(20), text: TextLog::Off };
        let mut reached = BTreeSet::new();
        for seed in 1..=3 {
            let report = find("ranges").unwrap().run_seed(Seed(seed), options).unwrap();
            let command =
                format!("quorate-simulation --scenario ranges --seed {seed} --seconds 20");
            assert!(report.violations.is_empty(), "{command}\n{}", report.violations.join("\n"));
            reached.extend(report.passed.into_keys());
        }
        assert!(reached.contains("an index shard is split"));
    };
    let runs = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(run_all);
    runs.unwrap().join().unwrap();
}
