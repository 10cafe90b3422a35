//! The streams and disk reads of erasure-coded downloads, and faults in the middle of a stream.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{FutureExt, TryStreamExt};
use quorate_base::types::ByteCount;
use quorate_catalog::{NewObject, ObjectReader, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::costs::Cost;

use super::reads::disks;
use super::{TestCluster, cost_of, key, options, run};

const CHUNK: u64 = 256 << 10;

/// Six nodes store the code 5+1, and this one stores no data.
const GATEWAY: usize = 6;

/// The size of an object. Its fragments have 4 MiB, except for the short last stripe.
const BYTES: u64 = 78 * CHUNK + 5;

struct Object {
    reader: ObjectReader,
    content: Bytes,
}

impl Object {
    /// Downloads and checks `range`. `interruption` runs after the first chunk.
    async fn download(&self, range: Range<u64>, interruption: impl Future<Output = ()>) {
        let mut expected = self.content.slice(range.start as usize..range.end as usize);
        let (mut body, mut interruption) = (self.reader.read(range), Some(interruption));
        while let Some(chunk) = body.try_next().await.unwrap() {
            assert!(chunk == expected.split_to(chunk.len()), "wrong bytes");
            if let Some(interruption) = interruption.take() {
                interruption.await;
            }
        }
        assert!(expected.is_empty(), "the body ended early");
    }
}

/// Runs `test` on `count` objects that were uploaded concurrently and are in no cache.
fn with_objects(count: u32, test: impl AsyncFnOnce(&TestCluster, &[Object])) {
    let (code, segment_size) = ("5+1".parse().ok(), ByteCount::mib(64));
    run(
        ClusterOptions { nodes: 7, gateways: 1, code, segment_size, ..options() },
        async |harness| {
            let (bucket, node) =
                (harness.bucket("objects", Level::Strong).await, harness.node(GATEWAY));
            node.blobs.reader().set_cache_size(ByteCount(0));
            harness.sleep(2).await;
            // The period is prime, so that all chunks differ.
            let period: Vec<u8> = (0..251).collect();
            let content =
                Bytes::from(period.repeat(BYTES as usize / 251 + 1)).slice(..BYTES as usize);
            let upload = async |number| {
                let (new, mut body) = (NewObject::default(), ReadyBody::new(content.clone()));
                let (catalog, always) = (&node.catalog, WriteCondition::Always);
                catalog.put_object(&bucket, key(number), new, always, &mut body).await.unwrap();
                let reader = catalog.get_object(&bucket, &key(number), None).await.unwrap();
                Object { reader, content: content.clone() }
            };
            let objects = join_all((0..count).map(upload)).await;
            harness.sleep(2).await;
            (0..GATEWAY).flat_map(|node| disks(harness, node)).for_each(|disk| disk.drop_cache());
            Box::pin(test(harness, &objects)).await;
        },
    );
}

/// Returns what the storage nodes spend on `download`, with the number of streams that it opens.
async fn served(download: impl Future) -> Cost {
    let costs = cost_of(download).await;
    let mut cost = costs.of("peer transfer");
    cost.streams = costs.of("stripes").streams + costs.of("extent reader").streams;
    println!("{cost:?}");
    cost
}

#[test]
fn download_opens_one_stream_per_fragment_and_seeks_once_per_two_mebibytes() {
    with_objects(3, async |_, objects| {
        // The downloads compete for the disks, so a smaller read would also need a seek.
        let all = served(join_all(objects.iter().map(|it| it.download(0..BYTES, async {})))).await;
        assert_eq!(all.streams, 3 * 5);
        assert!((3 * 5..=3 * 5 * 2).contains(&all.disk_seeks), "{all:?}");

        for (first, count) in [(7, 1), (4, 2), (3, 9), (13, 44), (61, 17)] {
            let range = first * CHUNK + 9..(first + count) * CHUNK - 9;
            let cost = served(objects[0].download(range, async {})).await;
            assert_eq!((cost.streams, cost.file_bytes_read / CHUNK), (count.min(5), count));
        }
    });
}

#[test]
fn downloads_that_saturate_all_disks_read_little_more_than_their_size() {
    with_objects(6, async |harness, objects| {
        let all = (0..GATEWAY).flat_map(|node| disks(harness, node));
        all.for_each(|disk| disk.set_seek_time(Duration::from_millis(10)));

        let cost = served(join_all(objects.iter().map(|it| it.download(0..BYTES, async {})))).await;

        assert!(cost.file_bytes_read < 6 * BYTES * 105 / 100, "{cost:?}");
    });
}

#[test]
fn each_window_has_its_own_streams_while_many_downloads_keep_theirs_open() {
    with_objects(1, async |harness, objects| {
        let mut stalled: Vec<_> = (0..256).map(|_| objects[0].reader.read(0..BYTES)).collect();
        stalled.iter_mut().for_each(|body| drop(body.try_next().now_or_never()));
        harness.sleep(2).await;

        let cost = served(objects[0].download(0..BYTES, async {})).await;

        assert!(cost.streams >= 5 * 5, "{cost:?}");
    });
}

#[test]
fn download_continues_past_a_node_that_hangs_or_crashes_in_the_middle() {
    with_objects(1, async |harness, objects| {
        let (world, object) = (harness.cluster.world(), &objects[0]);
        // At least one of two nodes has a data fragment.
        for node in [0, 1] {
            let (id, started) = (harness.cluster.founders()[node], world.time().elapsed());
            let hang = async { world.slow_disk(id, Duration::from_secs(8)) };
            let cost = served(object.download(0..BYTES, hang)).await;
            let took = world.time().elapsed() - started;
            assert!(took < Duration::from_secs(1), "{took:?}");
            // Both windows in flight may ask the hung node again, and then the node with the parity.
            assert!(cost.streams <= 5 + 2 * 2, "{cost:?}");
            world.slow_disk(id, Duration::ZERO);
            harness.sleep(20).await;

            Box::pin(object.download(0..BYTES, async { harness.crash(node) })).await;
            harness.start(node).await;
            harness.sleep(15).await;
        }
    });
}

#[test]
fn download_continues_past_a_paused_client_and_corrupt_chunks() {
    with_objects(1, async |harness, objects| {
        Box::pin(objects[0].download(0..BYTES, harness.sleep(12))).await;

        // One window has both chunks, but each of its stripes can be decoded.
        for (node, stripe) in [(0, 2), (1, 3)] {
            let disk = disks(harness, node).remove(0);
            let files = quorate_store::Disk::list(&disk).unwrap();
            let segment = files.iter().find(|name| name.ends_with(".seg")).unwrap();
            disk.flip_bit(segment, (stripe * CHUNK + CHUNK / 2) as usize, 0);
        }
        let cost = served(objects[0].download(0..BYTES, async {})).await;
        assert!(cost.streams > 5, "the download found no corrupt chunk");
    });
}
