//! The costs of the catalog's background jobs, the rebuild of their index, and the space of packs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_admin::backend::LocalNode;
use quorate_base::codec::{decode_message, encode_message};
use quorate_base::types::{ByteCount, Key};
use quorate_catalog::{CatalogLimits, DeletionRequest, ListUploads, NewObject, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_maintenance::{GcSettings, Maintenance};
use quorate_node::config::Config;
use quorate_registry::BucketRecord;
use quorate_registry::settings::lifecycle::{Expiration, LifecycleFilter, LifecycleRule};
use quorate_registry::settings::{SettingsChange, StorageAmount};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::costs::Costs;
use quorate_simulation::scenario::packs::keys_of_one_shard;
use quorate_store::{Batch, Disk, Family};
use quorate_values::{KvChange, KvWrite, Values};
use serde::{Deserialize, Serialize};

use super::{TestCluster, cost_of, key, options, run_configured};

const JOBS: [&str; 10] = [
    "collector",
    "count objects",
    "job index",
    "kv-expiry",
    "lifecycle",
    "orphans",
    "outbox-census",
    "pack collector",
    "packer",
    "reencoding",
];
const BODY_BYTES: usize = 64 << 10;
const REPACK_AFTER: u64 = 600;
/// The time in which the purge watermarks pass a write and the jobs finish with it, in seconds.
const SETTLE: u64 = 120;

/// Returns the options of a cluster whose `STANDARD` class has `code`. A day lasts 20 seconds.
fn coded(nodes: u8, code: &str) -> ClusterOptions {
    let (grace, lifecycle_day) = (Duration::from_secs(5), Duration::from_secs(20));
    let collection =
        GcSettings { read_grace: grace, read_grace_min: grace, lifecycle_day, ..<_>::default() };
    let limits = CatalogLimits { inline_max: ByteCount(512), ..<_>::default() };
    ClusterOptions { nodes, code: code.parse().ok(), collection, limits, ..options() }
}

fn run<T>(options: ClusterOptions, test: impl AsyncFnOnce(&TestCluster) -> T) -> T {
    let mut config = Config::default();
    config.packing.age = Duration::from_secs(20);
    config.packing.repack_after = Duration::from_secs(REPACK_AFTER);
    run_configured(options, &config, test)
}

/// Returns the rows that each job has read, omitting the jobs that have read none.
fn rows_read(costs: &Costs) -> BTreeMap<&'static str, u64> {
    JOBS.map(|job| (job, costs.of(job).rows_read)).into_iter().filter(|it| it.1 > 0).collect()
}

#[track_caller]
fn assert_jobs_flat(what: &str, small: &Costs, large: &Costs) {
    for job in JOBS {
        let (small, large) = (small.of(job), large.of(job));
        let [before, after] = [small, large].map(|it| it.rows_read + it.index_seeks + it.messages);
        assert!(after <= before + before / 4 + 20, "{job} grows in {what}: {small:?} to {large:?}");
    }
}

async fn expire(harness: &TestCluster, bucket: &BucketRecord, rules: &[(&str, u32)]) {
    let rule = |&(prefix, days): &(&str, u32)| LifecycleRule {
        enabled: true,
        filter: LifecycleFilter { prefix: Some(prefix.to_owned()), ..<_>::default() },
        expiration: Some(Expiration::Days(days)),
        ..<_>::default()
    };
    let change = SettingsChange::Lifecycle(rules.iter().map(rule).collect(), <_>::default());
    harness.node(0).registry().change_settings(bucket, change).await.unwrap();
}

async fn usage(harness: &TestCluster, bucket: &Arc<BucketRecord>) -> StorageAmount {
    harness.node(0).catalog.amount_in(bucket).await
}

/// Writes objects that are large enough for a pack, each filled with its own [`marker`].
async fn put_packable(harness: &TestCluster, bucket: &BucketRecord, count: usize) -> Vec<Key> {
    let (node, keys) = (harness.node(0), keys_of_one_shard(count));
    for (number, key) in keys.iter().enumerate() {
        let mut body = ReadyBody::new(marker(number).repeat(BODY_BYTES / 16));
        let put = node.catalog.put_object(
            bucket,
            key.clone(),
            NewObject::default(),
            WriteCondition::Always,
            &mut body,
        );
        Box::pin(put).await.unwrap();
    }
    keys
}

fn marker(number: usize) -> Vec<u8> {
    format!("<contents {number:05}>").into_bytes()
}

async fn delete_keys(harness: &TestCluster, bucket: &BucketRecord, keys: &[Key]) {
    for key in keys {
        harness
            .node(0)
            .catalog
            .delete_object(bucket, key, DeletionRequest::default())
            .await
            .unwrap();
    }
}

#[test]
fn jobs_read_nothing_while_idle_and_only_the_changes_otherwise() {
    let [small, large] = [60, 600].map(|objects| {
        run(coded(3, "2+1"), async |harness| {
            let bucket = harness.bucket("data", Level::Strong).await;
            harness.put(&bucket, 0..objects, 600).await;
            put_packable(harness, &bucket, 16).await;
            expire(harness, &bucket, &[("", 1_000), ("object/9", 1)]).await;
            harness.sleep(SETTLE).await;
            assert_eq!(
                harness.node(0).catalog.packs().packing_status(&bucket).await.pending.bytes >> 19,
                0
            );
            assert_eq!(rows_read(&cost_of(harness.sleep(30)).await), BTreeMap::new());

            let reboot = cost_of(async {
                harness.crash(1);
                harness.sleep(20).await;
                harness.start(1).await;
                harness.sleep(20).await;
            });
            let reboot = reboot.await;
            let trickle = cost_of(async {
                harness.put(&bucket, 900_000..900_004, 600).await;
                harness.sleep(1).await;
                assert_eq!(usage(harness, &bucket).await.objects, u64::from(objects) + 20);
                harness.sleep(SETTLE).await;
                assert_eq!(usage(harness, &bucket).await.objects, u64::from(objects) + 16);
            });
            (reboot, trickle.await)
        })
    });
    assert_jobs_flat("a reboot", &small.0, &large.0);
    assert_jobs_flat("a trickle of writes", &small.1, &large.1);
}

/// Returns the number of steps of each job on all nodes.
fn steps(harness: &TestCluster) -> BTreeMap<&'static str, u64> {
    let mut steps = BTreeMap::new();
    for index in 0..harness.cluster.founders().len() {
        for state in LocalNode::workers(&*harness.node(index)).states() {
            if JOBS.contains(&state.name) {
                *steps.entry(state.name).or_default() += state.steps;
            }
        }
    }
    steps
}

/// Asserts that no job runs from second 1,000 to second 1,200 of this call. Purges continue for ten
/// minutes after the last write.
async fn assert_jobs_rest(harness: &TestCluster) {
    harness.sleep(1_000).await;
    let before = steps(harness);
    assert!(before["collector"] > 0);
    harness.sleep(200).await;
    assert_eq!(steps(harness), before);
}

#[test]
fn a_resting_node_deletes_a_value_when_it_expires() {
    super::run(ClusterOptions { nodes: 1, ..options() }, async |harness| {
        let (node, bucket) = (harness.node(0), harness.bucket("data", Level::Quorum).await);
        let put = KvChange::Put { value: Bytes::from_static(b"v"), content_type: None };
        let mut write = KvWrite::new(put, Level::Quorum);
        write.ttl = Some(Duration::from_secs(1_300));
        Box::pin(node.catalog.kv().write(&bucket, &key(0), write)).await.unwrap();
        let entries = || {
            let rows = harness.cluster.rows(harness.cluster.founders()[0]);
            rows.keys().filter(|(_, key)| key.starts_with(b"kv-expiry/")).count()
        };

        assert_jobs_rest(harness).await;
        assert_eq!(entries(), 1);
        harness.sleep(110).await;
        assert_eq!(entries(), 0);
    });
}

#[test]
fn a_resting_node_expires_objects_and_aborts_uploads() {
    let mut options = ClusterOptions { nodes: 1, ..options() };
    options.collection.lifecycle_day = Duration::from_secs(100);
    super::run(options, async |harness| {
        let (catalog, bucket) =
            (&harness.node(0).catalog, harness.bucket("data", Level::Strong).await);
        catalog.abort_uploads_after(Duration::from_secs(1_300));
        expire(harness, &bucket, &[("", 16)]).await;
        harness.put(&bucket, 0..1, 2_000).await;
        catalog.uploads().create(&bucket, key(1), NewObject::default()).await.unwrap();
        let left = async || {
            let request = ListUploads { max: 10, ..ListUploads::default() };
            let uploads = catalog.uploads().list(&bucket, &request).await.unwrap().uploads;
            (usage(harness, &bucket).await.objects, uploads.len())
        };

        assert_jobs_rest(harness).await;
        harness.sleep(150).await;
        assert_eq!(left().await, (1, 0));
        harness.sleep(600).await;
        assert_eq!(left().await, (0, 0));
        let rows = harness.cluster.rows(harness.cluster.founders()[0]);
        assert!(!rows.keys().any(|(family, _)| *family == Family::Extents), "the body remains");
    });
}

#[test]
fn resting_nodes_pack_objects_when_they_come_of_age() {
    let mut config = Config::default();
    config.packing.age = Duration::from_secs(1_300);
    run_configured(coded(3, "2+1"), &config, async |harness| {
        let bucket = harness.bucket("data", Level::Strong).await;
        put_packable(harness, &bucket, 16).await;

        assert_jobs_rest(harness).await;
        // The first round finds only the oldest object of age. The next follows 325 seconds later.
        harness.sleep(480).await;
        assert!(harness.node(0).catalog.packs().packing_status(&bucket).await.packed.objects > 0);
    });
}

#[test]
fn idle_jobs_do_not_visit_the_buckets() {
    let [small, large] = [4, 40].map(|buckets| {
        run(coded(3, "2+1"), async |harness| {
            for number in 0..buckets {
                let bucket = harness.bucket(&format!("bucket-{number}"), Level::Strong).await;
                harness.put(&bucket, 0..1, 600).await;
                expire(harness, &bucket, &[("", 1_000)]).await;
            }
            harness.sleep(SETTLE).await;
            cost_of(harness.sleep(30)).await
        })
    });
    assert_eq!(rows_read(&large), BTreeMap::new());
    assert_jobs_flat("an idle cluster", &small, &large);
}

#[test]
fn queued_garbage_is_not_read_again_before_it_is_due() {
    run(ClusterOptions { collection: GcSettings::default(), ..coded(3, "2+1") }, async |harness| {
        let bucket = harness.bucket("data", Level::Strong).await;
        let keys = put_packable(harness, &bucket, 16).await;
        harness.sleep(40).await;
        let queuing = cost_of(async {
            delete_keys(harness, &bucket, &keys[..1]).await;
            harness.sleep(70).await;
        });
        assert!(queuing.await.of("pack collector").rows_read > 0);
        assert_eq!(rows_read(&cost_of(harness.sleep(70)).await), BTreeMap::new());
    });
}

#[test]
fn rows_that_an_earlier_release_wrote_are_counted_packed_and_expired() {
    run(coded(3, "2+1"), async |harness| {
        let (cluster, nodes) = (&harness.cluster, harness.cluster.founders());
        let bucket = harness.bucket("data", Level::Strong).await;
        expire(harness, &bucket, &[("object/9", 2)]).await;
        harness.put(&bucket, 0..20, 600).await;
        harness.sleep(10).await;
        let before: Vec<_> = nodes.iter().map(|node| cluster.rows(*node)).collect();
        for index in 0..3 {
            harness.crash(index);
            harness.start(index).await;
        }
        harness.sleep(5).await;
        harness.delete(&bucket, 0..20).await;
        harness.put(&bucket, 900_000..900_005, 100).await;
        put_packable(harness, &bucket, 16).await;
        harness.sleep(1).await;

        // An earlier release would have left the index as it found it.
        for (node, before) in nodes.iter().zip(before) {
            let mut rows = cluster.rows(*node);
            rows.retain(|(_, key), _| !key.starts_with(b"jobs/"));
            rows.extend(before.into_iter().filter(|((_, key), _)| key.starts_with(b"jobs/")));
            cluster.put_back(*node, rows);
        }
        nodes.iter().for_each(|node| cluster.start(*node));
        harness.sleep(90).await;

        let expected = StorageAmount { objects: 16, bytes: 16 * BODY_BYTES as u64 };
        assert_eq!(usage(harness, &bucket).await, expected);
        assert_eq!(harness.node(0).catalog.packs().packing_status(&bucket).await.packed, expected);
        assert!(harness.node(0).catalog.head_object(&bucket, &key(900_000), None).await.is_err());
        for node in &nodes {
            let rows = cluster.rows(*node).into_keys();
            assert_eq!(rows.filter(|(_, key)| key.starts_with(b"jobs/body/")).count(), 16);
        }
    });
}

#[test]
fn totals_stay_exact_while_shards_split_under_writes() {
    run(coded(3, "2+1"), async |harness| {
        let bucket = harness.bucket("data", Level::Strong).await;
        harness.cluster.set_split_size(ByteCount(4_000));
        for round in 0..8 {
            harness.put(&bucket, round * 40..round * 40 + 50, 100).await;
            harness.delete(&bucket, round * 40..round * 40 + 5).await;
            harness.sleep(5).await;
        }
        harness.cluster.set_split_size(ByteCount(0));
        harness.crash(1);
        harness.start(1).await;
        harness.sleep(60).await;
        let layout = harness.node(0).topology.layout().unwrap();
        assert!(layout.splits().shards.iter().any(|shard| shard.ranges.len() > 1));

        let expected = StorageAmount { objects: 290, bytes: 29_000 };
        let costs = cost_of(async { assert_eq!(usage(harness, &bucket).await, expected) }).await;
        let ranges = 16 + layout.range_count() as u64;
        assert!(costs.of("count objects").index_seeks <= ranges, "{ranges}: {costs:?}");
    });
}

/// Returns the contents of all segment files.
fn segment_files(harness: &TestCluster) -> Vec<Vec<u8>> {
    let disks =
        harness.cluster.founders().into_iter().flat_map(|it| harness.cluster.segment_disks(it));
    disks
        .flat_map(|disk| disk.list().unwrap().into_iter().map(move |name| disk.bytes(&name)))
        .collect()
}

fn is_on_disk(harness: &TestCluster, number: usize) -> bool {
    let marker = marker(number);
    // A body repeats its marker, so samples that are closer than half a body cannot miss it.
    let has_marker = |block: &[u8]| block.windows(16).take(16).any(|window| window == marker);
    segment_files(harness).iter().any(|file| file.chunks(1_024).any(has_marker))
}

#[test]
fn deleted_members_of_packs_release_their_space_and_leave_the_disks() {
    run(coded(6, "4+2"), async |harness| {
        let bucket = harness.bucket("data", Level::Strong).await;
        let keys = put_packable(harness, &bucket, 128).await;
        harness.sleep(40).await;

        delete_keys(harness, &bucket, &keys[..32]).await;
        harness.sleep(220).await;
        let stored: usize = segment_files(harness).iter().map(Vec::len).sum();
        let percent = 100 * stored / (96 * BODY_BYTES);
        assert!(percent <= 180, "the disks hold {percent}% of the live bytes");

        delete_keys(harness, &bucket, &keys[32..33]).await;
        assert!(is_on_disk(harness, 32));
        harness.sleep(REPACK_AFTER).await;
        assert_eq!([0, 32, 33].map(|number| is_on_disk(harness, number)), [false, false, true]);
    });
}

/// The stored state of a job index in which no pass is running.
#[derive(Serialize, Deserialize)]
struct IndexState {
    boot: u32,
    generation: u32,
    small_max: u64,
    is_complete: bool,
    pass_started: u64,
    position: Option<u8>,
}

#[test]
fn periodic_verification_restores_entries_and_totals() {
    const STATE: &[u8] = b"jobs/state";
    super::run(options(), async |harness| {
        let bucket = harness.bucket("data", Level::Strong).await;
        harness.put(&bucket, 0..20, 2_000).await;
        harness.sleep(5).await;
        let rows = || harness.cluster.rows(harness.cluster.founders()[0]);
        let state = || {
            let stored = rows().remove(&(Family::Local, Bytes::from_static(STATE))).unwrap();
            decode_message::<IndexState>(&stored).unwrap()
        };
        let (mut right, mut batch, generation) = (rows(), Batch::new(), state().generation);
        right.retain(|(_, key), _| {
            key.starts_with(b"jobs/body/") || key.starts_with(b"jobs/total/")
        });
        assert!(right.len() > 20, "{right:?}");
        for (family, key) in right.keys().cloned() {
            match family {
                Family::Leaves => batch.add(family, key, 1 << 64),
                _ => batch.delete(family, key),
            }
        }
        let overdue = IndexState { pass_started: 0, ..state() };
        batch.put(Family::Local, STATE, encode_message(&overdue).unwrap());
        harness.node(0).coordinator.replica().rows().commit(batch).await.unwrap();

        harness.crash(0);
        harness.start(0).await;
        harness.sleep(40).await;

        let mut found = rows();
        found.retain(|key, _| right.contains_key(key));
        assert_eq!(found, right);
        assert_eq!(state().generation, generation, "the index was rebuilt instead");
        assert!(state().pass_started > 0);
    });
}

#[test]
fn idle_node_verifies_its_job_index_in_the_maintenance_window() {
    const STATE: &[u8] = b"jobs/state";
    const DUE_AFTER_MILLIS: u64 = (30 * 24 * 60 - 20) * 60_000;
    super::run(ClusterOptions { nodes: 1, ..options() }, async |harness| {
        let state = || {
            let mut rows = harness.cluster.rows(harness.cluster.founders()[0]);
            let stored = rows.remove(&(Family::Local, Bytes::from_static(STATE))).unwrap();
            decode_message::<IndexState>(&stored).unwrap()
        };
        // The run starts at midnight, so the pass is due at 00:20 and the window opens at 02:00.
        let pass_started = harness.node(0).environment().clock.wall().0 - DUE_AFTER_MILLIS;
        let (mut batch, due) = (Batch::new(), IndexState { pass_started, ..state() });
        batch.put(Family::Local, STATE, encode_message(&due).unwrap());
        harness.node(0).coordinator.replica().rows().commit(batch).await.unwrap();
        harness.crash(0);
        harness.start(0).await;

        harness.sleep(110 * 60).await;
        assert_eq!(state().pass_started, pass_started);
        harness.sleep(15 * 60).await;
        assert!(state().pass_started > pass_started);
    });
}
