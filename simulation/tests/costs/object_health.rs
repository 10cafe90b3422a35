//! The cost of object health, and its results in clusters that are too large for a status request
//! to examine every object.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_admin::object_health::{Evidence, Tally};
use quorate_base::types::ByteCount;
use quorate_blob::BlobRepairSettings;
use quorate_catalog::{NewObject, WriteCondition};
use quorate_cluster::tables::{Level, ReplicaSet, RowKey, RowWrite, TableId, WritePurpose};
use quorate_node::config::Config;
use quorate_registry::{BucketRecord, CreateBucket, OwnerId, routing_of};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{ClusterOptions, Speed, Volume};
use quorate_simulation::costs::Costs;
use quorate_store::Family;

use super::{TestCluster, cost_of, key, options, run, run_configured};

/// The size of a body that is stored as an extent.
const EXTENT_BYTES: usize = 2_000;

async fn tally(harness: &TestCluster) -> Tally {
    harness.node(0).object_monitor.gather(Evidence::None).await.unwrap().tally
}

/// Creates a bucket whose writes cannot avoid a node that is down.
async fn bucket_on_all_nodes(harness: &TestCluster) -> Arc<BucketRecord> {
    let request = CreateBucket::new("wide".parse().unwrap(), OwnerId("o".into()), Level::Strong);
    let request =
        CreateBucket { n: u8::try_from(harness.cluster.founders().len()).ok(), ..request };
    harness.node(0).registry().create_bucket(request).await.unwrap()
}

fn work(costs: &Costs) -> u64 {
    let cost = costs.of("object health");
    cost.rows_read + cost.index_seeks
}

#[test]
fn a_reboot_examines_only_what_the_node_missed() {
    assert_reboot_is_flat(Level::Strong);
}

#[test]
fn a_reboot_does_not_search_a_quorum_bucket() {
    assert_reboot_is_flat(Level::Quorum);
}

fn assert_reboot_is_flat(level: Level) {
    let [small, large] = [40, 400].map(|objects| {
        run(options(), async |harness| {
            let bucket = harness.bucket("stored", level).await;
            harness.put(&bucket, 0..objects, EXTENT_BYTES).await;
            harness.sleep(30).await;
            let costs = cost_of(async {
                harness.crash(2);
                harness.sleep(20).await;
                harness.put(&bucket, 1_000..1_005, EXTENT_BYTES).await;
                harness.start(2).await;
                harness.sleep(60).await;
            })
            .await;
            let examined = u64::from(objects) + 5;
            assert_eq!(tally(harness).await, Tally { examined, ..Tally::default() });
            work(&costs)
        })
    });
    assert!(small > 0 && large <= small * 5 / 4 + 60, "the work grows from {small} to {large}");
}

#[test]
fn totals_and_fetch_queues_count_the_objects_at_risk() {
    const OBJECTS: u32 = 2_600;
    // A returning node stalls after its first fetches.
    let upkeep =
        BlobRepairSettings { scrub_interval: Duration::ZERO, fetch_rate: Some(ByteCount(1)) };
    run(ClusterOptions { nodes: 4, upkeep, ..options() }, async |harness| {
        let bucket = harness.bucket("stored", Level::Strong).await;
        let wide = bucket_on_all_nodes(harness).await;
        harness.put(&bucket, 0..OBJECTS, 1).await;
        harness.sleep(20).await;
        let (layout, victim) =
            (harness.node(0).coordinator.layout().unwrap(), harness.cluster.founders()[3]);
        let on_victim = (0..OBJECTS).map(key).filter(|key| {
            let partition = layout.partition_of_key(&routing_of(&bucket, key), key.as_bytes());
            ReplicaSet::of(&layout, partition).is_owner(victim, 3)
        });

        harness.crash(3);
        harness.sleep(20).await;
        let outage = tally(harness).await;
        assert_eq!(
            (outage.examined, outage.degraded, outage.unreadable()),
            (u64::from(OBJECTS), on_victim.count() as u64, 0)
        );
        assert!(outage.is_partial, "the data of the other objects was not examined");

        harness.put(&wide, 0..30, EXTENT_BYTES).await;
        // Until the writes to the node have timed out, they would still reach it.
        harness.sleep(60).await;
        harness.start(3).await;
        harness.sleep(90).await;
        let (queued, _) = harness.node(3).blobs.prober().queued_objects(200).await.unwrap();
        let returned = tally(harness).await;
        assert!(!queued.is_empty());
        assert_eq!((returned.degraded, returned.is_partial), (queued.len() as u64, false));
    });
}

#[test]
fn member_that_is_out_keeps_no_restored_object_degraded() {
    let mut config = Config::default();
    config.repair.out_after = Duration::from_secs(10);
    run_configured(ClusterOptions { nodes: 4, ..options() }, &config, async |harness| {
        let (bucket, nodes) =
            (harness.bucket("stored", Level::Strong).await, harness.cluster.founders());
        harness.crash(3);
        harness.sleep(120).await;
        let layout = harness.node(0).coordinator.layout().unwrap();
        assert!(layout.rebalance().is_out(nodes[3]) && layout.rebalance().goal.is_none());

        harness.cluster.set_speed(nodes[2], Volume::Segments, Speed::Hung);
        harness.put(&bucket, 0..16, EXTENT_BYTES).await;
        assert!(tally(harness).await.degraded > 0);
        harness.cluster.set_speed(nodes[2], Volume::Segments, Speed::Normal);
        harness.sleep(60).await;

        let restored = tally(harness).await;
        assert_eq!((restored.examined, restored.degraded), (16, 0));
    });
}

#[test]
fn unreadable_data_is_found_without_a_request_although_all_metadata_has_a_quorum() {
    run(ClusterOptions { nodes: 5, code: "4+1".parse().ok(), ..options() }, async |harness| {
        let bucket = bucket_on_all_nodes(harness).await;
        harness.put(&bucket, 0..1, 1 << 20).await;
        harness.put(&bucket, 1..400, 1).await;
        harness.sleep(30).await;

        [3, 4].into_iter().for_each(|index| harness.crash(index));
        let search = cost_of(harness.sleep(20)).await;

        assert!(search.of("object health").rows_read > 100, "no search ran: {search:?}");
        let found = tally(harness).await;
        assert_eq!((found.degraded, found.unreadable(), found.lost()), (399, 1, 0));
    });
}

/// Writes an object whose body reaches only node 2, and crashes that node.
async fn strand_body(harness: &TestCluster, bucket: &BucketRecord, number: u32) {
    let (nodes, network) = (harness.cluster.founders(), harness.cluster.world().network());
    let links =
        [(0, 2), (1, 2), (2, 0), (2, 1)].map(|(from, to): (usize, usize)| (nodes[from], nodes[to]));
    links.into_iter().for_each(|(from, to)| network.cut(from, to));
    harness.sleep(12).await;
    let lowered = BucketRecord { level: Level::Eventual, ..BucketRecord::clone(bucket) };
    let (catalog, mut body) =
        (harness.node(2).catalog.clone(), ReadyBody::new(vec![7; EXTENT_BYTES]));
    let (name, object) = (key(number), NewObject::default());
    let put = catalog.put_object(&lowered, key(number), object, WriteCondition::Always, &mut body);
    Box::pin(put).await.unwrap();
    let mut rows = harness.cluster.rows(nodes[2]).into_iter();
    let found =
        rows.find(|((family, it), _)| *family == Family::Objects && it.ends_with(name.as_bytes()));
    harness.crash(2);
    harness.sleep(10).await;
    links.into_iter().for_each(|(from, to)| network.heal(from, to));

    // Only the record reaches the other replicas. It follows a one-byte flags field.
    let ((_, stored), value) = found.unwrap();
    let row = &RowKey::parse(TableId::Objects, &stored.slice(4..)).unwrap();
    let (record, inline) = (&value.slice(1..), &Bytes::new());
    for node in [harness.node(0), harness.node(1)] {
        let (partition, purpose) =
            (row.partition(&node.coordinator.layout().unwrap()), WritePurpose::Repair);
        let write = RowWrite { row, partition, n: 3, purpose, record, inline, epoch: None };
        Box::pin(node.coordinator.replica().write(write)).await.unwrap();
    }
}

#[test]
fn a_write_below_the_level_of_its_bucket_is_unreadable_in_a_tolerable_outage() {
    run(options(), async |harness| {
        let bucket = harness.bucket("lowered", Level::Quorum).await;
        let bucket = BucketRecord { index_shards: 1, ..BucketRecord::clone(&bucket) };
        // The shard has more objects than a status request examines.
        harness.put(&bucket, 0..510, 1).await;
        harness.sleep(20).await;

        Box::pin(strand_body(harness, &bucket, 1_000)).await;
        harness.sleep(40).await;
        let outage = tally(harness).await;
        assert_eq!((outage.unreadable(), outage.lost()), (1, 0), "{outage:?}");

        harness.start(2).await;
        harness.sleep(90).await;
        let unregistered = harness.node(2).blobs.registrar().purged_extents();
        assert!(unregistered.is_empty(), "a purge overtook the registration of the body");
        assert_eq!(tally(harness).await, Tally { examined: 511, ..Tally::default() });
        for node in harness.cluster.founders() {
            let mut keys = harness.cluster.rows(node).into_keys();
            assert_eq!(keys.find(|(_, it)| it.starts_with(b"health/sloppy/")), None);
        }
    });
}
