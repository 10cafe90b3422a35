//! Cost tests of background work. They count rows, seeks and messages at one size and at ten times
//! that size, and fail if the counts grow (I16). `frontends` compares the costs of client requests
//! with a baseline instead.

mod anti_entropy;
pub(crate) mod baseline;
mod collection;
mod fetches;
mod fragments;
mod frontends;
mod idle;
mod idle_servers;
mod jobs;
mod lifetime;
mod media;
mod object_health;
mod reads;
mod registry;
mod round_trips;
mod saturation;
mod segments;
mod server;
mod sites;
mod tombstones;
mod uploads;
mod whole_cluster;
mod widening;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate_base::types::Key;
use quorate_catalog::{DeletionRequest, NewObject, WriteCondition};
use quorate_cluster::tables::{Level, RepairSettings};
use quorate_node::Node;
use quorate_node::config::Config;
use quorate_registry::{BucketRecord, CreateBucket, OwnerId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::costs::{self, Cost, Costs};
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::Deployment;
use quorate_simulation::world::{WorldOptions, simulate};

/// A running cluster with all background jobs. Its nodes are numbered from 0.
struct TestCluster {
    cluster: Arc<Cluster>,
}

/// Returns options with short repair rounds, and with the production pace of scrubbing. Bodies
/// above 512 bytes are extents.
fn options() -> ClusterOptions {
    let repair =
        RepairSettings { interval: Duration::from_secs(20), purge_lag: Duration::from_secs(30) };
    ClusterOptions { partitions: 8, repair, upkeep: <_>::default(), ..ClusterOptions::default() }
}

/// Runs `test` on an initialized cluster with the default configuration.
fn run<T>(options: ClusterOptions, test: impl AsyncFnOnce(&TestCluster) -> T) -> T {
    run_configured(options, &Config::default(), test)
}

/// Runs `test` on an initialized cluster. `config` applies to healing, splits and packing.
fn run_configured<T>(
    options: ClusterOptions,
    config: &Config,
    test: impl AsyncFnOnce(&TestCluster) -> T,
) -> T {
    simulate(Box::pin(async {
        let (clusters, settings) = ([("costs", options)], (config, WorldOptions::default()));
        let deployment = Box::pin(Deployment::start(Seed(1), &clusters, settings)).await.unwrap();
        let harness = TestCluster { cluster: Arc::clone(&deployment.clusters[0].cluster) };
        harness.sleep(2).await;
        let result = Box::pin(test(&harness)).await;
        assert_eq!(deployment.shut_down(), Vec::<String>::new());
        result
    }))
    .unwrap()
}

fn key(number: u32) -> Key {
    Key::new(format!("object/{number:06}").into_bytes()).unwrap()
}

impl TestCluster {
    fn node(&self, index: usize) -> Arc<Node> {
        self.cluster.node(self.cluster.founders()[index]).unwrap()
    }

    async fn sleep(&self, seconds: u64) {
        self.cluster.world().time().sleep(Duration::from_secs(seconds)).await;
    }

    fn crash(&self, index: usize) {
        self.cluster.crash(self.cluster.founders()[index]);
    }

    /// Starts a node, and waits until it serves requests.
    async fn start(&self, index: usize) {
        let node = self.cluster.founders()[index];
        self.cluster.start(node);
        self.cluster.these_up(&[node], Duration::from_secs(60)).await.unwrap();
    }

    async fn bucket(&self, name: &str, level: Level) -> Arc<BucketRecord> {
        let request = CreateBucket::new(name.parse().unwrap(), OwnerId("o".into()), level);
        self.node(0).registry().create_bucket(request).await.unwrap()
    }

    /// Writes an object of `bytes` bytes to the [`key`] of each number, through node 0.
    async fn put(&self, bucket: &BucketRecord, numbers: Range<u32>, bytes: usize) {
        let catalog = &self.node(0).catalog;
        let put = |number| async move {
            let (object, mut body) = (NewObject::default(), ReadyBody::new(vec![7; bytes]));
            let put =
                catalog.put_object(bucket, key(number), object, WriteCondition::Always, &mut body);
            Box::pin(put).await.unwrap();
        };
        stream::iter(numbers).for_each_concurrent(16, put).await;
    }

    async fn delete(&self, bucket: &BucketRecord, numbers: Range<u32>) {
        let catalog = &self.node(0).catalog;
        let delete = |number| async move {
            catalog.delete_object(bucket, &key(number), DeletionRequest::default()).await.unwrap();
        };
        stream::iter(numbers).for_each_concurrent(16, delete).await;
    }
}

/// Returns what all nodes spend while `work` runs.
async fn cost_of(work: impl Future) -> Costs {
    let _before = costs::take();
    Box::pin(work).await;
    costs::take()
}

/// Describes each count that is more than a quarter higher in `large`, with the tasks that cause it.
fn growth(small: &Costs, large: &Costs) -> Vec<String> {
    let counts = |cost: Cost| [cost.rows_read, cost.index_seeks, cost.disk_seeks, cost.messages];
    let describe = |(index, name): (usize, &str)| {
        let count = |cost: Cost| counts(cost)[index];
        let (before, after) = (count(small.total), count(large.total));
        let tasks =
            large.by_task.iter().map(|(task, cost)| (task, count(small.of(task)), count(*cost)));
        let tasks: Vec<_> = tasks.filter(|(_, before, after)| after > before).collect();
        (after > before + before / 4 + 20)
            .then(|| format!("{name}: {before} to {after}, in {tasks:?}"))
    };
    ["rows", "index seeks", "disk seeks", "messages"]
        .into_iter()
        .enumerate()
        .filter_map(describe)
        .collect()
}

/// Asserts that the rows, seeks and messages of `what` are about the same at both sizes.
#[track_caller]
fn assert_flat(what: &str, small: &Costs, large: &Costs) {
    let growth = growth(small, large);
    assert!(growth.is_empty(), "the cost of {what} grows with the size:\n{}", growth.join("\n"));
}
