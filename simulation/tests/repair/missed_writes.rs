//! Replicas find a missed write by comparing their state, without its coordinator and without a
//! routine round.

use std::time::Duration;

use bytes::Bytes;
use quorate_catalog::{NewObject, WriteCondition};
use quorate_cluster::membership::facts;
use quorate_cluster::tables::{Level, OperatorCommand, RepairSettings};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::coverage::ArmedCrash;
use quorate_simulation::faults::{self, FaultTarget};
use quorate_simulation::world::simulate;
use quorate_store::Family;

use super::{Rows, TestCluster, key};

/// The sizes of an inline, a small and a streamed body.
const SIZES: [usize; 3] = [100, 2_000, 20_000];

/// The time within which replicas must converge, in seconds.
const CONVERGENCE: u64 = 90;

/// The node that is a member, but no replica.
const GATEWAY: u8 = 4;

/// Runs `test` on three replicas and `gateways` other members. No routine round is due meanwhile.
fn run(seed: u64, level: Level, gateways: u8, test: impl AsyncFnOnce(&TestCluster)) {
    simulate(Box::pin(async {
        let repair = RepairSettings { interval: Duration::from_secs(86_400), ..<_>::default() };
        let options = ClusterOptions { nodes: 3 + gateways, gateways, repair, ..<_>::default() };
        let harness = TestCluster::with_options(seed, level, options).await;
        harness.wait_until_in_sync(60).await;
        harness.sleep(30).await;
        Box::pin(test(&harness)).await;
        harness.shut_down();
    }))
    .unwrap();
}

/// Returns the replicated rows of a machine. An extent's row differs while its data is missing.
fn replicated(harness: &TestCluster, number: u8) -> Rows {
    let mut rows = harness.cluster.rows(TestCluster::id(number));
    rows.retain(|(family, _), _| {
        matches!(family, Family::Objects | Family::Inline | Family::ExtentRows)
    });
    rows
}

async fn await_convergence(harness: &TestCluster, replicas: &[u8]) {
    let are_equal =
        || replicas.iter().all(|it| replicated(harness, *it) == replicated(harness, replicas[0]));
    harness.wait_until(CONVERGENCE, "the replicas are identical", are_equal).await;
}

/// Writes each size while node 3 misses the write, and crashes `coordinator` at the acknowledgement.
/// The replicas must converge while it is down.
async fn crash_after_each_write(harness: &TestCluster, coordinator: u8, replicas: &[u8]) {
    let network = harness.cluster.world().network();
    let [from, to] = [coordinator, 3].map(TestCluster::id);
    for (number, size) in (0..).zip(SIZES) {
        network.set_deaf(to, 1_000);
        network.cut(from, to);
        harness.put_bytes(coordinator, number, Bytes::from(vec![7; size])).await;
        harness.cluster.crash(from);
        assert_ne!(harness.objects(3), harness.objects(2), "node 3 must miss the write");

        await_convergence(harness, replicas).await;

        network.set_deaf(to, 0);
        network.heal(from, to);
        harness.cluster.start(from);
        // The rounds that follow a restart must not repair the next write.
        harness.sleep(60).await;
    }
}

/// Regression test for the seeds 76031421 and 950521709 of the scenario `strong`.
#[test]
fn replicas_converge_after_a_gateway_crashes_at_each_acknowledgement() {
    for (seed, level) in [(90, Level::Strong), (91, Level::Quorum)] {
        run(seed, level, 1, async |it| crash_after_each_write(it, GATEWAY, &[1, 2, 3]).await);
    }
}

#[test]
fn replicas_converge_while_the_replica_that_coordinated_stays_down() {
    for (seed, level) in [(92, Level::Strong), (93, Level::Quorum)] {
        run(seed, level, 0, async |it| crash_after_each_write(it, 1, &[2, 3]).await);
    }
}

#[test]
fn replicas_converge_without_digests_while_they_announce_the_previous_release() {
    run(94, Level::Strong, 1, async |harness| {
        for number in 1..=3 {
            let revision = facts::PREVIOUS_REVISION.to_string();
            harness.node(number).membership.gossip().publish(facts::REVISION, revision);
        }
        harness.sleep(10).await;

        crash_after_each_write(harness, GATEWAY, &[1, 2, 3]).await;
    });
}

/// Regression test for the seed 2555847837 of the scenario `sloppy`. The registrar created the row
/// after the rounds that follow a restart.
#[test]
fn extent_that_is_registered_after_a_restart_reaches_all_replicas() {
    run(95, Level::Quorum, 0, async |harness| {
        let (world, node) = (harness.cluster.world(), TestCluster::id(1));
        let point = "segment synced but rows not yet derived";
        harness.cluster.coverage().arm(ArmedCrash { node, point });
        faults::isolate_nodes(world, &[node]);
        let (catalog, bucket) = (harness.node(1).catalog.clone(), harness.bucket(1));
        let put = async move {
            let (object, mut body) = (NewObject::default(), ReadyBody::new(vec![7; SIZES[1]]));
            let always = WriteCondition::Always;
            drop(catalog.put_object(&bucket, key(0), object, always, &mut body).await);
        };
        harness.node(1).environment().tasks.spawn("put", Box::pin(put)).detach();
        harness.poll_until("node 1 has crashed", || harness.cluster.node(node).is_none()).await;

        world.nodes().into_iter().for_each(|it| harness.cluster.crash(it));
        let machines: &dyn FaultTarget = &harness.cluster;
        faults::heal(world, &world.nodes(), machines);

        harness.wait_until(10, "the row exists", || !replicated(harness, 1).is_empty()).await;
        await_convergence(harness, &[1, 2, 3]).await;
    });
}

#[test]
fn write_that_is_missed_while_repair_is_paused_is_repaired_afterwards() {
    run(96, Level::Strong, 0, async |harness| {
        harness.inventory(OperatorCommand::Pause).await;
        harness.cluster.world().network().set_deaf(TestCluster::id(3), 1_000);
        harness.put(1, 0).await;
        harness.sleep(120).await;
        assert_eq!(harness.objects(3), Rows::new());

        harness.inventory(OperatorCommand::Resume).await;

        await_convergence(harness, &[1, 2, 3]).await;
    });
}
