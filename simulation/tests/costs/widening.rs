//! The cost of erasure-coded buckets whose metadata has been widened.

use std::time::Duration;

use quorate_cluster::tables::Level;
use quorate_registry::settings::SettingsChange;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::costs::Costs;

use super::{TestCluster, assert_flat, cost_of, options, run};

/// Adds coded buckets, and returns the cost of idling and of one status once they are wide.
async fn idle_after(harness: &TestCluster, numbers: std::ops::Range<u32>) -> Costs {
    let node = harness.node(0);
    for number in numbers {
        let bucket = harness.bucket(&format!("coded-{number}"), Level::Strong).await;
        let change = SettingsChange::Code("3+2".parse().unwrap());
        Box::pin(node.registry().change_settings(&bucket, change)).await.unwrap();
    }
    harness.cluster.settle(Duration::from_secs(600)).await.unwrap();
    harness.sleep(120).await;
    cost_of(async {
        harness.sleep(120).await;
        let findings = Box::pin(node.status(Level::Strong)).await.health.findings;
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
