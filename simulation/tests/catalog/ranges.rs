//! Tests of the catalog on split shards: listings, usage, lifecycle rules, object health and
//! re-encoding.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_admin::object_health::{Evidence, ListCursor, ListQuery};
use quorate_base::codec::murmur128;
use quorate_base::types::{ByteCount, Key, NodeId};
use quorate_blob::Availability;
use quorate_catalog::{
    CatalogError, DeletionRequest, ListEntry, ListObjects, ListUploads, ListVersions, NewObject,
};
use quorate_cluster::tables::{Level, ReplicaSet};
use quorate_maintenance::GcSettings;
use quorate_registry::settings::lifecycle::Expiration;
use quorate_registry::settings::{LifecycleRule, Quota, SettingsChange, SmallObjectRule};
use quorate_registry::{BucketRecord, RegistryError, Versioning};
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::world::World;
use quorate_topology::{DangerPolicy, StageRequest, StagedChange};

use super::{Arc, TestCluster, assert_object_size, put, with_options};

const NODES: u8 = 6;
const KEYS: usize = 120;

/// Returns a key in the first index shard, so that few objects give that shard many ranges.
fn name(number: usize) -> String {
    let mut names = (0..1_000).map(|suffix| format!("{}/{number:03}-{suffix}", number / 40));
    names.find(|name| murmur128(name.as_bytes()).is_multiple_of(16)).unwrap()
}

fn key(number: usize) -> Key {
    Key::new(name(number)).unwrap()
}

fn options() -> ClusterOptions {
    ClusterOptions { nodes: NODES, partitions: 16, ..ClusterOptions::default() }
}

async fn filled_bucket(harness: &TestCluster, keys: usize, bytes: usize) -> Arc<BucketRecord> {
    let (bucket, node) = (harness.bucket(Level::Strong).await, harness.node(1));
    harness.sleep(10).await;
    for number in 0..keys {
        put(&node, &bucket, &name(number), bytes).await.unwrap();
    }
    harness.sleep(2).await;
    bucket
}

/// Splits the shard into at least `ranges` ranges and waits until they are placed. Calls `meanwhile`
/// repeatedly while they are split and moved.
async fn split(harness: &TestCluster, ranges: usize, meanwhile: impl AsyncFn()) {
    let set_size = |bytes| {
        (1..=NODES).for_each(|it| harness.node(it).topology.set_split_size(ByteCount(bytes)));
    };
    set_size(1_000);
    for step in 0.. {
        let layout = harness.node(1).topology.layout().unwrap();
        if layout.splits().shards.iter().any(|shard| shard.ranges.len() >= ranges) {
            set_size(0);
            if !layout.splits().needs_placement && layout.rebalance().goal.is_none() {
                break;
            }
        }
        assert!(step < 3_000, "{} ranges after ten minutes", layout.range_count());
        meanwhile().await;
        harness.world().time().sleep(Duration::from_millis(200)).await;
    }
    // The former replicas delete their rows.
    harness.sleep(30).await;
}

async fn list(harness: &TestCluster, bucket: &BucketRecord, delimiter: &'static str) -> Vec<Bytes> {
    let delimiter = (!delimiter.is_empty()).then(|| delimiter.into());
    let request = ListObjects { delimiter, max: 1_000, ..ListObjects::default() };
    let page = harness.node(2).catalog.list_objects(bucket, &request).await.unwrap();
    assert_eq!(page.next, None, "one page must hold the whole listing");
    let position = |entry| match entry {
        ListEntry::Object(record) => record.key.to_bytes(),
        ListEntry::CommonPrefix(prefix) => prefix,
    };
    page.entries.into_iter().map(position).collect()
}

#[test]
fn usage_quotas_and_listings_cover_ranges_that_split_and_move() {
    with_options(options(), 1, |harness| async move {
        let (bucket, node) = (filled_bucket(&harness, KEYS, 100).await, harness.node(1));
        for number in [0, KEYS / 2, KEYS - 1] {
            node.catalog.uploads().create(&bucket, key(number), <_>::default()).await.unwrap();
        }
        harness.sleep(1).await;
        let is_counted_exactly = async || {
            let usage = node.catalog.usage_of(&bucket).await;
            let counts = (usage.objects.objects, usage.objects.bytes, usage.open_uploads.uploads);
            assert_eq!(counts, (KEYS as u64, 100 * KEYS as u64, 3));
        };

        split(&harness, 20, &is_counted_exactly).await;

        is_counted_exactly().await;
        // A wiped node is the first replica of some ranges, and must leave them to the others.
        let layout = node.topology.layout().unwrap();
        let led_ranges = |number: &u8| {
            let firsts = layout.splits().ranges().map(|range| range.replica_nodes()[0]);
            firsts.filter(|first| *first == World::node_id(*number)).count()
        };
        let wiped = (3..=NODES).max_by_key(led_ranges).unwrap();
        let network = harness.world().network();
        let set_links = |quality| {
            let others: Vec<u8> = (1..=NODES).filter(|number| *number != wiped).collect();
            harness.links(&[wiped], &others, |from, to| network.set_quality(from, to, quality));
        };
        // Slow links delay the rebuild.
        set_links(network.usual_quality().slow(Duration::from_millis(300)));
        harness.cluster.wipe(World::node_id(wiped)).unwrap();
        harness.start(wiped).await;
        let mut counts = 0;
        while harness.node(wiped).membership.identity().rebuilding {
            if harness.node(wiped).topology.layout().is_ok() {
                is_counted_exactly().await;
                counts += 1;
            }
            harness.world().time().sleep(Duration::from_millis(200)).await;
        }
        assert!(counts > 1, "the rebuild ended before the usage was counted");
        set_links(network.usual_quality());
        harness.sleep(30).await;
        assert_eq!(list(&harness, &bucket, "").await, (0..KEYS).map(name).collect::<Vec<_>>());
        assert_eq!(list(&harness, &bucket, "/").await, ["0/", "1/", "2/"]);
        let quota = SettingsChange::Quota(Quota { bytes: None, objects: Some(KEYS as u64 + 1) });
        let bucket = node.registry().change_settings(&bucket, quota).await.unwrap();
        put(&node, &bucket, &name(KEYS), 100).await.unwrap();
        let rejected = put(&node, &bucket, "too many", 100).await;
        assert!(matches!(rejected, Err(CatalogError::QuotaExceeded { .. })), "{rejected:?}");

        for number in 0..KEYS {
            let deletion = DeletionRequest::default();
            node.catalog.delete_object(&bucket, &key(number), deletion).await.unwrap();
        }
        assert_eq!(list(&harness, &bucket, "/").await, ["3/"]);
        let deleted = node.registry().delete_bucket(&bucket).await;
        assert!(matches!(deleted, Err(RegistryError::BucketNotEmpty)), "{deleted:?}");
    });
}

#[test]
fn lifecycle_rules_reach_the_versions_and_uploads_of_every_range() {
    let collection = GcSettings { lifecycle_day: Duration::from_secs(40), ..options().collection };
    with_options(ClusterOptions { collection, ..options() }, 2, |harness| async move {
        let (bucket, node) = (filled_bucket(&harness, 60, 100).await, harness.node(1));
        let bucket = node.registry().set_versioning(&bucket, Versioning::Enabled).await.unwrap();
        let uploads = node.catalog.uploads();
        for number in 0..60 {
            put(&node, &bucket, &name(number), 100).await.unwrap();
            uploads.create(&bucket, key(number), NewObject::default()).await.unwrap();
        }
        split(&harness, 20, async || ()).await;
        let counts = async || {
            let versions = ListVersions { max: 1_000, ..ListVersions::default() };
            let versions = node.catalog.list_versions(&bucket, &versions).await.unwrap();
            let open = ListUploads { max: 1_000, ..ListUploads::default() };
            let open = uploads.list(&bucket, &open).await.unwrap();
            (list(&harness, &bucket, "").await.len(), versions.entries.len(), open.uploads.len())
        };
        assert_eq!(counts().await, (60, 120, 60));

        let rule = LifecycleRule {
            id: "all".into(),
            enabled: true,
            expiration: Some(Expiration::Days(1)),
            abort_uploads: Some(1),
            ..LifecycleRule::default()
        };
        let rules = SettingsChange::Lifecycle(vec![rule], SmallObjectRule::default());
        node.registry().change_settings(&bucket, rules).await.unwrap();
        harness.sleep(100).await;

        assert_eq!(counts().await, (0, 180, 0), "each key gets exactly one delete marker");
    });
}

#[test]
fn object_health_sums_the_ranges_of_a_shard() {
    with_options(options(), 3, |harness| async move {
        let (bucket, node) = (filled_bucket(&harness, KEYS, 100).await, harness.node(1));
        split(&harness, 20, async || ()).await;
        let tally = node.object_monitor.gather(Evidence::None).await.unwrap().tally;
        assert_eq!((tally.examined, tally.degraded, tally.is_partial), (KEYS as u64, 0, false));
        let (layout, mut replicas) = (node.topology.layout().unwrap(), Vec::new());
        for number in 0..KEYS {
            let partition = node.catalog.locate(&bucket, &key(number)).await.unwrap().partition;
            replicas.push(ReplicaSet::of(&layout, partition).owners(3).to_vec());
        }
        // For each key that loses its quorum, the remaining replica reports it.
        let reporters = |down: [u8; 2]| -> Vec<NodeId> {
            let down = down.map(World::node_id);
            let affected = replicas.iter().filter(|it| down.iter().all(|node| it.contains(node)));
            affected.flatten().copied().filter(|node| !down.contains(node)).collect()
        };
        let mut pairs = (2..=NODES).flat_map(|one| (2..one).map(move |other| [one, other]));
        let down = pairs.find(|it| BTreeSet::from_iter(reporters(*it)).len() > 1).unwrap();
        let unreadable = reporters(down).len() as u64;

        down.into_iter().for_each(|number| harness.crash(number));
        harness.sleep(30).await;

        let tally = node.object_monitor.gather(Evidence::None).await.unwrap().tally;
        assert_eq!((tally.examined, tally.unreadable()), (KEYS as u64, unreadable));
        let (mut listed, mut next) = (0, Some(ListCursor::default()));
        while let Some(cursor) = next {
            let (buckets, at_least) = (vec![Arc::clone(&bucket)], Availability::Unreadable);
            let page = node.object_monitor.list(ListQuery { buckets, at_least, cursor }).await;
            (listed, next) = (listed + page.objects.len() as u64, page.next);
        }
        assert_eq!(listed, unreadable);
    });
}

#[test]
fn a_shrinking_plan_waits_for_the_reencoding_of_every_range() {
    const BYTES: usize = 1_100_000;
    let options = ClusterOptions { code: "4+2".parse().ok(), ..options() };
    with_options(options, 4, |harness| async move {
        let (bucket, node) = (filled_bucket(&harness, 16, BYTES).await, harness.node(1));
        split(&harness, 3, async || ()).await;
        let is_coded = async |number| {
            let body = node.catalog.body_placement(&bucket, &key(number)).await.unwrap();
            body.extents.iter().any(|placed| placed.extent.code.is_some())
        };
        assert!(is_coded(0).await && is_coded(15).await);

        let wishes = vec![StagedChange::Remove { node: World::node_id(6).to_string() }];
        node.topology.stage(&StageRequest { wishes }).await.unwrap();
        node.topology.commit(DangerPolicy::Refused).await.unwrap();
        for second in 0.. {
            if node.topology.layout().unwrap().storage_nodes() < 6 {
                break;
            }
            assert!(second < 900, "the plan does not finish");
            harness.sleep(1).await;
        }

        for number in 0..16 {
            assert!(!is_coded(number).await, "{number}");
            assert_object_size(&node, &bucket, &key(number), BYTES).await;
        }
    });
}
