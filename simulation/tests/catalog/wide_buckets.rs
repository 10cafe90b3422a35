//! Tests that every piece of an erasure-coded bucket survives as many failures as its code.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use quorate_base::types::{ByteCount, Code, ExtentId, Key, UploadId};
use quorate_blob::{BlobRepairSettings, CHUNK_BYTES};
use quorate_catalog::{CatalogLimits, CompletedPart, ListObjects, NewObject};
use quorate_cluster::tables::Level;
use quorate_node::Node;
use quorate_registry::BucketRecord;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::world::World;

use super::{Arc, ReadyBody, TestCluster, assert_object_size, put, with_options};

const PART_BYTES: usize = 5 << 20;
const TAIL: &[u8] = b"the last part is shorter than one chunk";

fn options(code: Code) -> ClusterOptions {
    ClusterOptions {
        nodes: code.fragments() as u8,
        partitions: 32,
        code: Some(code),
        limits: CatalogLimits::default(),
        segment_size: ByteCount::mib(16),
        upkeep: BlobRepairSettings {
            scrub_interval: Duration::from_secs(86_400),
            ..<_>::default()
        },
        ..ClusterOptions::default()
    }
}

fn key(name: &str) -> Key {
    Key::new(name.to_owned()).unwrap()
}

/// Uploads `long` parts of the minimum size, followed by [`TAIL`].
async fn upload(
    node: &Node,
    bucket: &BucketRecord,
    name: &str,
    long: u16,
) -> (UploadId, Vec<CompletedPart>) {
    let (uploads, key) = (node.catalog.uploads(), key(name));
    let upload = uploads.create(bucket, key.clone(), NewObject::default()).await.unwrap().0;
    let (data, mut parts) = (Bytes::from(vec![7; PART_BYTES]), Vec::new());
    for number in 1..=long + 1 {
        let mut body = ReadyBody::new(if number <= long { data.clone() } else { TAIL.into() });
        let part = uploads.put_part(bucket, &key, upload, number, &mut body).await.unwrap();
        parts.push(CompletedPart { number, etag: part.head.etag, checksums: Vec::new() });
    }
    (upload, parts)
}

async fn assert_tail(node: &Node, bucket: &BucketRecord, name: &str) {
    let reader = node.catalog.get_object(bucket, &key(name), None).await.unwrap();
    let range = reader.head.size - TAIL.len() as u64..reader.head.size;
    let pieces: Vec<Bytes> = reader.read(range).try_collect().await.unwrap();
    assert_eq!(pieces.concat(), TAIL);
}

/// Stores an erasure-coded object, and waits until the bucket has its additional metadata replicas.
async fn widened_bucket(harness: &TestCluster, code: Code) -> Arc<BucketRecord> {
    let (bucket, node) = (harness.bucket(Level::Strong).await, harness.node(1));
    harness.sleep(10).await;
    put(&node, &bucket, "coded", (code.data() + 1) * CHUNK_BYTES).await.unwrap();
    for second in 0.. {
        let layout = node.topology.layout().unwrap();
        let wide =
            layout.splits().ranges().filter(|it| usize::from(it.replicas) > 2 * code.parity());
        if wide.count() == 16 && layout.rebalance().goal.is_none() {
            break;
        }
        assert!(second < 900, "the bucket is not widened");
        harness.sleep(1).await;
    }
    node.registry().bucket("tests").unwrap()
}

/// Returns the number of nodes that store each extent.
async fn holders(harness: &TestCluster, nodes: u8) -> BTreeMap<ExtentId, usize> {
    let mut holders = BTreeMap::new();
    for number in 1..=nodes {
        for stored in harness.node(number).blobs.segments().held(None, 1_000).await.unwrap() {
            *holders.entry(stored.extent).or_default() += 1;
        }
    }
    holders
}

/// Stops as many nodes as `code` has parity fragments, including as many metadata voters as
/// possible. Then reads, lists and writes objects of all sizes.
fn serves_with_parity_many_nodes_down(code: &str) {
    let code: Code = code.parse().unwrap();
    with_options(options(code), 1, |harness| async move {
        let bucket = widened_bucket(&harness, code).await;
        let voters = harness.node(1).topology.layout().unwrap().voters().nodes;
        let mut numbers: Vec<u8> = (1..=code.fragments() as u8).collect();
        numbers.sort_by_key(|number| !voters.contains(&World::node_id(*number)));
        let (down, up) = numbers.split_at(code.parity());
        let node = harness.node(up[0]);
        let complete = async |name| {
            let (id, parts) = upload(&node, &bucket, name, 1).await;
            node.catalog.uploads().complete(&bucket, &key(name), id, parts.into()).await.unwrap();
        };
        complete("earlier parts").await;
        let placed =
            node.catalog.body_placement(&bucket, &key("earlier parts")).await.unwrap().extents;
        assert_eq!(placed.iter().map(|it| it.extent.code).collect::<Vec<_>>(), [Some(code); 2]);
        for (size, extents) in [(4 << 10, 0), ((4 << 10) + 1, 1)] {
            put(&node, &bucket, "limit", size).await.unwrap();
            let body = node.catalog.body_placement(&bucket, &key("limit")).await.unwrap();
            assert_eq!(body.extents_count, extents, "{size} bytes");
        }
        harness.sleep(2).await;

        down.iter().for_each(|number| harness.crash(*number));
        harness.sleep(60).await;

        let other = harness.node(up[1]);
        assert_object_size(&other, &bucket, &key("coded"), (code.data() + 1) * CHUNK_BYTES).await;
        assert_tail(&other, &bucket, "earlier parts").await;
        let sizes = [0, 100, 10_000, 100_000].repeat(12).into_iter().chain([1_200_000, 3 << 20]);
        for (number, size) in sizes.enumerate() {
            put(&node, &bucket, &number.to_string(), size).await.unwrap();
            assert_object_size(&other, &bucket, &key(&number.to_string()), size).await;
        }
        complete("later parts").await;
        assert_tail(&other, &bucket, "later parts").await;
        let request = ListObjects { max: 1_000, ..ListObjects::default() };
        assert_eq!(other.catalog.list_objects(&bucket, &request).await.unwrap().entries.len(), 54);
    });
}

#[test]
fn a_bucket_with_4_plus_2_is_fully_available_with_two_of_six_nodes_down() {
    serves_with_parity_many_nodes_down("4+2");
}

#[test]
fn a_bucket_with_10_plus_4_is_fully_available_with_four_of_fourteen_nodes_down() {
    serves_with_parity_many_nodes_down("10+4");
}

#[test]
fn a_manifest_and_a_short_part_from_an_outage_are_erasure_coded_afterwards() {
    let code: Code = "4+2".parse().unwrap();
    with_options(options(code), 2, |harness| async move {
        let (bucket, node) = (widened_bucket(&harness, code).await, harness.node(1));
        let (id, parts) = upload(&node, &bucket, "long", 64).await;
        let (short_id, short_parts) = upload(&node, &bucket, "short", 1).await;
        [5, 6].into_iter().for_each(|number| harness.crash(number));
        harness.sleep(15).await;
        let uploads = node.catalog.uploads();
        uploads.complete(&bucket, &key("long"), id, parts.into()).await.unwrap();
        let mut tail = ReadyBody::new(Bytes::from(TAIL));
        uploads.put_part(&bucket, &key("short"), short_id, 2, &mut tail).await.unwrap();
        uploads.complete(&bucket, &key("short"), short_id, short_parts.into()).await.unwrap();
        harness.sleep(1).await;
        let replicated = holders(&harness, 4).await.into_values().filter(|nodes| *nodes < 4);
        assert_eq!(replicated.count(), 2, "the manifest and the part cannot be coded now");

        harness.start(5).await;
        harness.start(6).await;
        harness.sleep(200).await;

        // There are 65 parts and their manifest, two more parts, and the first object.
        assert_eq!(holders(&harness, 6).await.into_values().collect::<Vec<_>>(), [6; 69]);
        // A rebuilt node also restores its empty fragments.
        harness.cluster.wipe(World::node_id(2)).unwrap();
        harness.start(2).await;
        for second in 0.. {
            if holders(&harness, 6).await.values().all(|nodes| *nodes == 6) {
                break;
            }
            assert!(second < 600, "the wiped node is not rebuilt");
            harness.sleep(1).await;
        }
        harness.sleep(60).await;
        [3, 4].into_iter().for_each(|number| harness.crash(number));
        harness.sleep(15).await;
        assert_tail(&node, &bucket, "long").await;
        assert_tail(&node, &bucket, "short").await;
    });
}
