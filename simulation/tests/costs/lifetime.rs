//! The keys and lookups of an object on one replica, from its PUT to the purge of its tombstones.

use futures_util::TryStreamExt;
use quorate_base::types::ByteCount;
use quorate_cluster::tables::Level;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::costs::Costs;
use quorate_store::Family;

use super::{TestCluster, cost_of, key, options, run};

const OBJECTS: u32 = 100;

/// The column families that locate the bytes of extents.
const LOCATIONS: [Family; 3] = [Family::Chunks, Family::Extents, Family::Fresh];
/// The other column families that have rows for each object.
const RECORDS: [Family; 4] = [Family::Objects, Family::Inline, Family::ExtentRows, Family::Unrefs];

async fn until_purged(harness: &TestCluster) {
    for _ in 0..100 {
        harness.sleep(5).await;
        let rows = harness.cluster.rows(harness.cluster.founders()[0]);
        if !rows.keys().any(|(family, _)| LOCATIONS.contains(family) || RECORDS.contains(family)) {
            return;
        }
    }
    panic!("rows of the deleted objects remain");
}

/// Returns the costs of writing, reading, deleting, collecting and purging [`OBJECTS`] objects.
fn lifetime(bytes: usize, bays: u8) -> Costs {
    // No segment fills up, because the work of compaction depends on the neighbors of an extent.
    let mut options =
        ClusterOptions { nodes: 1, bays, segment_size: ByteCount::mib(64), ..options() };
    options.limits.inline_max = ByteCount::kib(16);
    options.limits.attached_max = ByteCount::mib(1);
    options.upkeep.scrub_interval = std::time::Duration::ZERO;
    run(options, async |harness| {
        let (bucket, node) = (harness.bucket("lifetime", Level::Strong).await, harness.node(0));
        assert_eq!(node.blobs.segments().writable_disks().len(), usize::from(bays.max(1)));
        let life = async {
            // Concurrent seals would share the keys of their disk's log position.
            for number in 0..OBJECTS {
                harness.put(&bucket, number..number + 1, bytes).await;
                let reader = node.catalog.get_object(&bucket, &key(number), None).await;
                let pieces: Vec<_> = reader.unwrap().read(0..u64::MAX).try_collect().await.unwrap();
                assert_eq!(pieces.concat().len(), bytes);
            }
            harness.sleep(60).await;
            harness.delete(&bucket, 0..OBJECTS).await;
            until_purged(harness).await;
        };
        cost_of(Box::pin(life)).await
    })
}

/// The limits for one object.
struct Limits {
    keys: u64,
    location_keys: u64,
    location_lookups: u64,
}

fn assert_lifetime(bytes: usize, limits: &Limits) {
    let (one, many, objects) = (lifetime(bytes, 0), lifetime(bytes, 24), u64::from(OBJECTS));
    let of = |costs: &Costs, family| costs.by_family.get(&family).copied().unwrap_or_default();
    let keys = [one.total.rows_written, many.total.rows_written];
    println!("{bytes} bytes, {keys:?} keys\n1: {:?}\n24: {:?}", one.by_family, many.by_family);

    let locations = LOCATIONS.map(|family| of(&many, family));
    assert_eq!(LOCATIONS.map(|family| of(&one, family)), locations);
    assert_eq!(RECORDS.map(|it| of(&one, it).writes), RECORDS.map(|it| of(&many, it).writes));
    assert_eq!(locations.map(|it| it.scans), [0; 3]);
    assert!(locations.iter().map(|it| it.writes).sum::<u64>() <= limits.location_keys * objects);
    assert!(
        locations.iter().map(|it| it.lookups).sum::<u64>() <= limits.location_lookups * objects
    );
    // The totals include periodic work, such as the checkpoint of each disk.
    assert!(keys[0].abs_diff(keys[1]) < objects, "24 disks cost another key per object");
    assert!(keys[0].max(keys[1]) <= limits.keys * objects);
}

#[test]
fn inline_object_costs_the_same_with_1_and_24_disks() {
    assert_lifetime(4 << 10, &Limits { keys: 25, location_keys: 0, location_lookups: 0 });
}

#[test]
fn extent_costs_the_same_with_1_and_24_disks() {
    assert_lifetime(64 << 10, &Limits { keys: 61, location_keys: 7, location_lookups: 13 });
}
