//! Tests of hint deliveries that overlap a layout change.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use quorate_base::env::Workers;
use quorate_base::types::NodeId;
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{ExtentPusher, Hints, Level, RowKey};
use quorate_node::Node;
use quorate_registry::{CreateBucket, OwnerId};
use quorate_topology::StagedChange;
use tokio::sync::Semaphore;

use super::{id, with_cluster};

/// A transfer of extent data that lasts until the semaphore has a permit.
struct StalledPusher(Arc<Semaphore>);

impl ExtentPusher for StalledPusher {
    fn push(&self, _: NodeId, _: RowKey, _: Bytes) -> BoxFuture<'static, Result<(), String>> {
        let gate = Arc::clone(&self.0);
        Box::pin(async move { gate.acquire().await.map(drop).map_err(|it| it.to_string()) })
    }
}

/// Starts a delivery as soon as `target` is up, before the node's own worker deletes the hints.
async fn start_stalled_delivery(node: Arc<Node>, target: NodeId, gate: &Arc<Semaphore>) {
    let environment = node.environment();
    while node.coordinator.peers().liveness(target) != Liveness::Up {
        environment.clock.sleep(Duration::from_millis(1)).await;
    }
    let hints = Hints::new(node.coordinator.clone(), Arc::new(StalledPusher(Arc::clone(gate))));
    let workers = Workers::new(Arc::clone(&environment.clock), Arc::clone(&environment.tasks));
    workers.start([hints.worker()]);
    environment.clock.sleep(Duration::from_secs(5)).await;
}

#[test]
fn slow_hint_delivery_leaves_no_row_on_a_former_replica() {
    with_cluster(4, None, async |harness| {
        // Several buckets spread the object records over the partitions.
        let names: Vec<_> = (0..12).map(|number| format!("eventual-{number}")).collect();
        for name in &names {
            let owner = OwnerId("o".into());
            let request = CreateBucket::new(name.parse().unwrap(), owner, Level::Eventual);
            harness.node(1).registry().create_bucket(request).await.unwrap();
        }
        harness.sleep(1).await;
        // The writes follow at once, because new extents avoid a node that is known to be down.
        harness.cluster.crash(id(4));
        join_all(names.iter().map(|name| harness.put_into(name, 1..4))).await;
        harness.sleep(8).await;
        let gate = Arc::new(Semaphore::new(0));
        harness.cluster.start(id(4));
        join_all([1, 2, 3].map(|it| start_stalled_delivery(harness.node(it), id(4), &gate))).await;
        assert!(Arc::strong_count(&gate) > 1, "no delivery is stalled");
        let before = harness.records(4);
        harness.start(5).await;
        harness.sleep(5).await;
        harness.change(vec![StagedChange::Add { node: id(5).to_string() }]).await;
        harness.sleep(30).await;
        let owned = harness.records(4);
        assert!(owned < before, "the target has kept all of its rows");

        gate.add_permits(1);
        harness.sleep(5).await;

        assert_eq!(harness.records(4), owned);
    });
}
