//! Tests that membership changes during reads and writes lose no acknowledged data.

mod balance;
mod split_rules;
mod splits;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::ring::{Partition, PartitionCount};
use quorate_base::types::{ByteCount, Key, NodeId};
use quorate_blob::BlobRepairSettings;
use quorate_catalog::{CatalogError, NewObject, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_node::Node;
use quorate_registry::{BucketRecord, CreateBucket, OwnerId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::scenario::{RunOptions, find};
use quorate_simulation::trace::TextLog;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_store::Family;
use quorate_topology::{DangerPolicy, StageRequest, StagedChange};

const PARTITIONS: u32 = 16;

/// The seeds for the `members` scenario. Each takes a few seconds.
const SEEDS: std::ops::RangeInclusive<u64> = 43..=47;

/// A set of machines, the first of which initialize a cluster.
struct TestCluster {
    cluster: Arc<Cluster>,
    levels: [(&'static str, Level); 2],
}

impl TestCluster {
    async fn initialized(seed: u64, machines: u8, initial_members: u8) -> Self {
        Self::with_options(
            seed,
            ClusterOptions { nodes: machines, ..ClusterOptions::default() },
            initial_members,
        )
        .await
    }

    async fn with_options(seed: u64, options: ClusterOptions, initial_members: u8) -> Self {
        let world = World::new(Seed(seed), WorldOptions::default());
        let options = ClusterOptions { partitions: PARTITIONS, ..options };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        let initial: Vec<NodeId> = (1..=initial_members).map(World::node_id).collect();
        initial.iter().for_each(|node| cluster.start(*node));
        let timeout = Duration::from_secs(30);
        let nodes = cluster.these_up(&initial, timeout).await.unwrap();
        let partitions = PartitionCount::new(PARTITIONS).unwrap();
        nodes[0].membership.init(nodes.len(), partitions, timeout).await.unwrap();
        let harness =
            Self { cluster, levels: [("strict", Level::Strict), ("strong", Level::Strong)] };
        for (name, level) in harness.levels {
            let request = CreateBucket::new(name.parse().unwrap(), OwnerId("o".to_owned()), level);
            let registry = harness.node(1).registry().clone();
            while registry.create_bucket(request.clone()).await.is_err()
                && registry.bucket(name).is_none()
            {
                harness.sleep(1_000).await;
            }
        }
        harness
    }

    async fn sleep(&self, millis: u64) {
        self.cluster.world().time().sleep(Duration::from_millis(millis)).await;
    }

    fn node(&self, number: u8) -> Arc<Node> {
        self.cluster.node(World::node_id(number)).unwrap()
    }

    async fn start(&self, number: u8) {
        let node = World::node_id(number);
        self.cluster.start(node);
        self.cluster.these_up(&[node], Duration::from_secs(30)).await.unwrap();
    }

    async fn bucket(&self, via: u8, name: &str) -> Arc<BucketRecord> {
        for _ in 0..60 {
            if let Some(bucket) = self.node(via).registry().bucket(name) {
                return bucket;
            }
            self.sleep(1_000).await;
        }
        panic!("node {via} does not know bucket {name}");
    }

    async fn put(&self, via: u8, number: u32) {
        for (name, _) in self.levels {
            let (catalog, bucket) = (self.node(via).catalog.clone(), self.bucket(via, name).await);
            let mut failures = Vec::new();
            loop {
                let mut body = ReadyBody::new(bytes_of(number));
                let (object, always) = (NewObject::default(), WriteCondition::Always);
                let put = catalog.put_object(&bucket, key(number), object, always, &mut body);
                match put.await {
                    Ok(_) => break,
                    Err(error) => failures.push(error.to_string()),
                }
                assert!(failures.len() < 30, "{name}/{} via {via}: {failures:?}", key(number));
                self.sleep(500).await;
            }
        }
    }

    async fn assert_exists(&self, via: u8, number: u32) {
        for (name, _) in self.levels {
            let (catalog, bucket) = (self.node(via).catalog.clone(), self.bucket(via, name).await);
            let mut failures = Vec::new();
            loop {
                match catalog.head_object(&bucket, &key(number), None).await {
                    Ok(_) => break,
                    Err(CatalogError::NoSuchKey) => {
                        panic!("{name}/{} was not found via {via}", key(number))
                    }
                    Err(error) => failures.push(error.to_string()),
                }
                assert!(failures.len() < 30, "{name}/{} via {via}: {failures:?}", key(number));
                self.sleep(500).await;
            }
        }
    }

    /// Stages and commits membership changes, and returns the duration of the rebalance in seconds.
    async fn change(&self, via: u8, changes: Vec<StagedChange>) -> u64 {
        let topology = self.node(via).topology.clone();
        let request = StageRequest { wishes: changes };
        for attempt in 0.. {
            match topology.stage(&request).await {
                Ok(_) => break,
                Err(error) => assert!(attempt < 20, "{error}"),
            }
            self.sleep(1_000).await;
        }
        topology.commit(DangerPolicy::Accepted).await.unwrap();
        for second in 0..300 {
            if !topology.layout().is_ok_and(|layout| layout.rebalance().goal.is_some()) {
                return second;
            }
            self.sleep(1_000).await;
        }
        let layout = topology.layout().unwrap();
        panic!("{:#?}", topology.transfers(&layout).await);
    }

    fn members(&self, via: u8) -> BTreeSet<NodeId> {
        let layout = self.node(via).topology.layout().unwrap();
        layout.members().iter().map(|member| member.node).collect()
    }

    /// Returns the number of object records on a machine.
    fn record_count(&self, number: u8) -> usize {
        self.rows_in(number, Family::Objects)
    }

    fn rows_in(&self, number: u8, table: Family) -> usize {
        let rows = self.cluster.rows(World::node_id(number));
        rows.keys().filter(|(family, _)| *family == table).count()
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

fn bytes_of(number: u32) -> Bytes {
    let length = if number.is_multiple_of(5) { 9_000 } else { 20 };
    Bytes::from(format!("{number:08}").repeat(length / 8 + 1))
}

fn id(number: u8) -> String {
    World::node_id(number).to_string()
}

#[test]
fn added_node_receives_its_share_of_partitions() {
    simulate(async {
        let harness = TestCluster::initialized(1, 4, 3).await;
        for number in 0..40 {
            harness.put(1, number).await;
        }
        harness.start(4).await;

        let seconds = harness.change(1, vec![StagedChange::Add { node: id(4) }]).await;

        assert!(seconds < 60, "{seconds} s");
        assert_eq!(harness.members(4).len(), 4);
        for number in 0..40 {
            harness.assert_exists(4, number).await;
            harness.assert_exists(1, number).await;
        }
        let layout = harness.node(4).topology.layout().unwrap();
        let owned = (0..PARTITIONS).filter(|partition| {
            layout.preference_list(Partition(*partition)).owners(3).contains(&World::node_id(4))
        });
        assert!(owned.count() >= 8);
        assert!(harness.record_count(4) > 20, "{}", harness.record_count(4));
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn a_cluster_of_one_grows_to_three() {
    simulate(async {
        let harness = TestCluster::initialized(2, 3, 1).await;
        for number in 0..20 {
            harness.put(1, number).await;
        }
        harness.start(2).await;
        harness.change(1, vec![StagedChange::Add { node: id(2) }]).await;
        harness.put(2, 20).await;
        harness.start(3).await;
        harness.change(1, vec![StagedChange::Add { node: id(3) }]).await;
        harness.put(3, 21).await;

        harness.cluster.crash(World::node_id(1));

        for number in 0..22 {
            harness.assert_exists(3, number).await;
        }
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn rebalance_waits_until_the_joining_replica_has_all_extents() {
    simulate(async {
        // With this rate limit, fetching extents takes longer than copying the rows.
        let upkeep = BlobRepairSettings {
            fetch_rate: Some(ByteCount::kib(4)),
            ..BlobRepairSettings::default()
        };
        let harness =
            TestCluster::with_options(5, ClusterOptions { nodes: 2, upkeep, ..<_>::default() }, 1)
                .await;
        for number in 0..40 {
            harness.put(1, number).await;
        }
        harness.start(2).await;
        for number in [1, 2] {
            harness.node(number).membership.gossip().publish("traffic", ["0"; 21].join(" "));
        }

        let seconds = harness.change(1, vec![StagedChange::Add { node: id(2) }]).await;

        assert!(
            seconds > 20,
            "the rebalance took {seconds} s, but the rate limit must also apply without client \
             traffic"
        );
        let extents = |number| harness.rows_in(number, Family::Extents);
        assert!(extents(1) > 0);
        assert_eq!((extents(2), harness.rows_in(2, Family::Fetches)), (extents(1), 0));
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn joining_replica_drops_its_data_when_the_rebalance_is_cancelled() {
    for cancelled_after in (0..2_400).step_by(300) {
        simulate(async {
            let harness = TestCluster::initialized(6, 2, 1).await;
            for number in 0..10 {
                harness.put(1, number).await;
            }
            harness.start(2).await;
            let (network, topology) =
                (harness.cluster.world().network(), harness.node(1).topology.clone());
            let slow = network.usual_quality().slow(Duration::from_millis(100));
            network.set_quality(World::node_id(2), World::node_id(1), slow);
            let request = StageRequest { wishes: vec![StagedChange::Add { node: id(2) }] };
            topology.stage(&request).await.unwrap();
            topology.commit(DangerPolicy::Accepted).await.unwrap();

            harness.sleep(cancelled_after).await;
            topology.cancel(DangerPolicy::Refused).await.unwrap();

            harness.cluster.settle(Duration::from_secs(300)).await.unwrap();
            let remaining =
                [Family::Objects, Family::Extents].map(|table| harness.rows_in(2, table));
            assert_eq!(
                (harness.members(1).len(), remaining),
                (1, [0, 0]),
                "after {cancelled_after} ms"
            );
            harness.shut_down();
        })
        .unwrap();
    }
}

#[test]
fn replica_of_a_wide_bucket_drops_the_other_rows_when_the_rebalance_is_cancelled() {
    simulate(Box::pin(async {
        // The rate limit keeps the copies incomplete until the plan is cancelled.
        let upkeep = BlobRepairSettings { fetch_rate: Some(ByteCount::kib(4)), ..<_>::default() };
        let options = ClusterOptions { nodes: 4, upkeep, ..<_>::default() };
        let harness = TestCluster::with_options(8, options, 4).await;
        let first = harness.node(1);
        // This bucket makes every node a replica of every partition.
        let wide = CreateBucket::new("wide".parse().unwrap(), OwnerId("o".into()), Level::Strict);
        first.registry().create_bucket(CreateBucket { n: Some(4), ..wide }).await.unwrap();
        for number in 0..20 {
            harness.put(1, 5 * number).await;
        }
        harness.sleep(10_000).await;
        let count = |table| (1..=4).map(|node| harness.rows_in(node, table)).sum::<usize>();
        let (tables, owned) = ([Family::Objects, Family::ExtentRows, Family::Extents], 3 * 40);
        assert_eq!(tables.map(count), [owned; 3]);
        let request = StageRequest { wishes: vec![StagedChange::Remove { node: id(4) }] };
        first.topology.stage(&request).await.unwrap();
        first.topology.commit(DangerPolicy::Accepted).await.unwrap();
        let mut polls = 0..500;
        while count(Family::ExtentRows) == owned {
            assert!(polls.next().is_some(), "no extent row was copied");
            harness.sleep(20).await;
        }

        first.topology.cancel(DangerPolicy::Accepted).await.unwrap();

        harness.sleep(5_000).await;
        assert!(count(Family::ExtentRows) > owned, "no copy is left for the sweep");
        harness.cluster.settle(Duration::from_secs(300)).await.unwrap();
        harness.sleep(60_000).await;
        assert_eq!(tables.map(count), [owned; 3]);
        harness.shut_down();
    }))
    .unwrap();
}

#[test]
fn node_that_dies_while_joining_is_removed_despite_several_replication_factors() {
    simulate(Box::pin(async {
        let harness = TestCluster::initialized(7, 4, 3).await;
        let (first, joining) = (harness.node(1), World::node_id(4));
        let wide = CreateBucket::new("wide".parse().unwrap(), OwnerId("o".into()), Level::Strict);
        first.registry().create_bucket(CreateBucket { n: Some(5), ..wide }).await.unwrap();
        for number in 0..10 {
            harness.put(1, number).await;
        }
        harness.start(4).await;
        let request = StageRequest { wishes: vec![StagedChange::Add { node: id(4) }] };
        first.topology.stage(&request).await.unwrap();
        first.topology.commit(DangerPolicy::Accepted).await.unwrap();
        let is_assigned = || {
            let layout = first.topology.layout().unwrap();
            (0..PARTITIONS).any(|it| layout.preference_list(Partition(it)).is_owner(joining, 3))
        };
        while !is_assigned() {
            harness.sleep(5).await;
        }
        harness.cluster.crash(joining);
        harness.sleep(20_000).await;

        harness.change(1, vec![StagedChange::Remove { node: id(4) }]).await;

        assert_eq!(harness.members(1).len(), 3);
        for number in 0..10 {
            harness.assert_exists(2, number).await;
        }
        harness.shut_down();
    }))
    .unwrap();
}

#[test]
fn a_killed_node_is_replaced() {
    simulate(async {
        let harness = TestCluster::initialized(3, 4, 3).await;
        for number in 0..40 {
            harness.put(1, number).await;
        }
        harness.cluster.crash(World::node_id(2));
        harness.start(4).await;
        harness.sleep(20_000).await;

        harness.change(1, vec![StagedChange::Replace { node: id(2), by: id(4) }]).await;
        harness.cluster.crash(World::node_id(1));

        assert_eq!(harness.members(4), [1, 3, 4].map(World::node_id).into());
        for number in 0..40 {
            harness.assert_exists(4, number).await;
        }
        harness.put(4, 40).await;
        harness.shut_down();
    })
    .unwrap();
}

#[test]
fn cluster_survives_removal_of_all_initial_members() {
    simulate(async {
        let harness = TestCluster::initialized(4, 6, 3).await;
        for number in 0..40 {
            harness.put(1, number).await;
        }
        for number in 4..=6 {
            harness.start(number).await;
        }
        let all = (4..=6).map(|number| StagedChange::Add { node: id(number) });
        harness.change(1, all.collect()).await;
        harness.put(5, 40).await;

        let initial_members = (1..=3).map(|number| StagedChange::Remove { node: id(number) });
        harness.change(4, initial_members.collect()).await;
        for number in 1..=3 {
            assert_eq!(harness.record_count(number), 0, "rows on {number}");
            harness.cluster.crash(World::node_id(number));
        }

        assert_eq!(harness.members(4), [4, 5, 6].map(World::node_id).into());
        for number in 0..41 {
            harness.assert_exists(4, number).await;
        }
        harness.put(6, 41).await;
        harness.shut_down();
    })
    .unwrap();
}

/// The thread stack size, which is enough for the deeply nested futures of a seven-node cluster.
const STACK_BYTES: usize = 16 << 20;

#[test]
fn membership_changes_are_safe_under_faults() {
    let run_all = || {
        let options = RunOptions { span: Duration::from_secs(20), text: TextLog::Off };
        for seed in SEEDS {
            let report = find("members").unwrap().run_seed(Seed(seed), options).unwrap();
            let command = format!(
                "to reproduce: quorate-simulation --scenario members --seed {seed} --seconds \
                     20"
            );
            assert!(report.violations.is_empty(), "{command}\n{}", report.violations.join("\n"));
        }
    };
    let runs = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(run_all);
    runs.unwrap().join().unwrap();
}
