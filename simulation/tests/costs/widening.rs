//! The cost of erasure-coded buckets whose metadata has been widened.

use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_catalog::{NewObject, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_registry::settings::SettingsChange;
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::costs::Costs;

use super::{TestCluster, assert_flat, cost_of, key, options, run};

/// Adds coded buckets, and returns the cost of idling and of one status once they are wide.
async fn idle_after(harness: &TestCluster, numbers: std::ops::Range<u32>) -> Costs {
    let node = harness.node(0);
    for number in numbers {
        let bucket = harness.bucket(&format!("coded-{number}"), Level::Strong).await;
        let change = SettingsChange::Code("3+2".parse().unwrap());
        node.registry().change_settings(&bucket, change).await.unwrap();
    }
    harness.cluster.settle(Duration::from_secs(600)).await.unwrap();
    harness.sleep(120).await;
    cost_of(async {
        harness.sleep(120).await;
        let findings = node.status(Level::Strong).await.health.findings;
        assert!(findings.iter().all(|it| it.code != "METADATA_NARROW"), "{findings:?}");
    })
    .await
}

#[test]
fn idling_does_not_depend_on_the_number_of_wide_buckets() {
    run(ClusterOptions { nodes: 5, ..options() }, async |harness| {
        (0..5).for_each(|it| harness.node(it).topology.set_sharing_threshold(16));
        let (few, many) = (idle_after(harness, 0..5).await, idle_after(harness, 5..50).await);

        assert_flat("idling with wide buckets", &few, &many);
    });
}

#[test]
fn no_put_fails_while_its_bucket_is_widened() {
    run(ClusterOptions { nodes: 6, gateways: 1, ..options() }, async |harness| {
        let (cluster, bucket) = (&harness.cluster, harness.bucket("data", Level::Strong).await);
        harness.sleep(5).await;
        // Node 4 receives each layout late, and the gateway always has requests in flight.
        let (nodes, network) = (cluster.founders(), cluster.world().network());
        let slow = |millis| network.usual_quality().slow(Duration::from_millis(millis));
        nodes[..4].iter().for_each(|from| network.set_quality(*from, nodes[4], slow(300)));
        nodes[..5].iter().for_each(|to| network.set_quality(nodes[5], *to, slow(40)));
        let is_wide = || {
            let layout = harness.node(0).topology.layout().unwrap();
            layout.range_count() > 0
                && !layout.splits().needs_placement
                && layout.rebalance().goal.is_none()
        };
        let write = async |writer: u32| {
            let (node, mut failures) = (harness.node(5), Vec::new());
            for number in (0..5_000).take_while(|_| !is_wide()) {
                let (key, mut body) = (key(writer * 5_000 + number), ReadyBody::new(vec![7; 10]));
                let put = node.catalog.put_object(
                    &bucket,
                    key,
                    NewObject::default(),
                    WriteCondition::Always,
                    &mut body,
                );
                failures.extend(Box::pin(put).await.err().map(|error| error.to_string()));
            }
            failures
        };
        let (node, change) = (harness.node(0), SettingsChange::Code("3+2".parse().unwrap()));
        let widen = Box::pin(node.registry().change_settings(&bucket, change));

        let (failures, widened) = join(join_all((0..6).map(write)), widen).await;

        assert!(widened.is_ok() && is_wide());
        assert_eq!(failures.concat(), Vec::<String>::new());
    });
}
