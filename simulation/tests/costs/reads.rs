//! The cost and latency of reading bodies from slow disks, and of downloading popular objects.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::{join, join_all, select};
use http::Method;
use quorate_base::types::ByteCount;
use quorate_blob::SharedReadCache;
use quorate_catalog::{NewObject, ObjectReader, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_network::client::s3::S3Request;
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::cluster::server::{BUCKET, ServerOptions, Servers};
use quorate_simulation::disk::SimDisk;
use quorate_simulation::entropy::Seed;
use quorate_simulation::work_counters;
use quorate_simulation::world::{World, WorldOptions, simulate};

use super::{TestCluster, cost_of, key, options, run};

const MIB: u64 = 1 << 20;

/// The node that stores no data.
const GATEWAY: usize = 3;

fn with_gateway() -> ClusterOptions {
    ClusterOptions { nodes: 4, gateways: 1, ..options() }
}

/// An object that was opened on one node, with its expected content.
pub(super) struct Object {
    reader: ObjectReader,
    content: Bytes,
}

/// Stores `count` objects, opens them on `node`, and empties all page caches.
pub(super) async fn objects(
    harness: &TestCluster,
    node: usize,
    count: u32,
    bytes: u64,
) -> Vec<Object> {
    let bucket = harness.bucket("objects", Level::Strong).await;
    harness.sleep(2).await;
    // The period is prime, so that all chunks differ.
    let period: Vec<u8> = (0..251).collect();
    let content = Bytes::from(period.repeat(bytes as usize / 251 + 1)).slice(..bytes as usize);
    let (catalog, mut objects) = (&harness.node(node).catalog, Vec::new());
    for number in 0..count {
        let (new, mut body) = (NewObject::default(), ReadyBody::new(content.clone()));
        let put = catalog.put_object(&bucket, key(number), new, WriteCondition::Always, &mut body);
        Box::pin(put).await.unwrap();
        let reader = catalog.get_object(&bucket, &key(number), None).await.unwrap();
        objects.push(Object { reader, content: content.clone() });
    }
    harness.sleep(2).await;
    let nodes = 0..harness.cluster.founders().len();
    nodes.flat_map(|node| disks(harness, node)).for_each(|disk| disk.drop_cache());
    objects
}

pub(super) fn disks(harness: &TestCluster, node: usize) -> Vec<SimDisk> {
    harness.cluster.segment_disks(harness.cluster.founders()[node])
}

impl Object {
    /// Downloads and checks `range`, and pauses after each chunk. Returns the milliseconds taken.
    async fn download(&self, harness: &TestCluster, range: Range<u64>, pause_millis: u64) -> u128 {
        let time = harness.cluster.world().time();
        let mut expected = self.content.slice(range.start as usize..range.end as usize);
        let (started, mut body) = (time.elapsed(), self.reader.read(range));
        while let Some(chunk) = body.try_next().await.unwrap() {
            assert!(chunk == expected.split_to(chunk.len()), "wrong bytes");
            time.sleep(Duration::from_millis(pause_millis)).await;
        }
        assert!(expected.is_empty(), "the body ended early");
        (time.elapsed() - started).as_millis()
    }

    /// Opens the first of the [`objects`], which this is, on another node.
    async fn on(&self, harness: &TestCluster, node: usize) -> Self {
        let node = harness.node(node);
        let bucket = node.registry().bucket("objects").unwrap();
        let reader = node.catalog.get_object(&bucket, &key(0), None).await.unwrap();
        Self { reader, content: self.content.clone() }
    }

    pub(super) async fn read(&self, harness: &TestCluster) -> u128 {
        self.download(harness, 0..self.content.len() as u64, 0).await
    }
}

/// Reads the objects one at a time in reverse order, so that each needs a seek. Returns the sorted
/// latencies.
async fn latencies(harness: &TestCluster, objects: &[Object]) -> Vec<u128> {
    let mut latencies = Vec::new();
    for object in objects.iter().rev() {
        latencies.push(object.read(harness).await);
    }
    latencies.sort_unstable();
    latencies
}

#[test]
fn one_slow_disk_delays_no_read_for_long() {
    for (node, bays, count, bytes) in
        [(0, 0, 3, 2 * MIB), (GATEWAY, 0, 3, 2 * MIB), (0, 2, 200, 2_000), (GATEWAY, 2, 40, 2_000)]
    {
        run(ClusterOptions { bays, ..with_gateway() }, async |harness| {
            let objects = objects(harness, node, count, bytes).await;
            for slow in 0..3 {
                disks(harness, slow)[0].set_seek_time(Duration::from_secs(2));
                let worst = latencies(harness, &objects).await.pop().unwrap();
                assert!(worst < 150, "{worst} ms on node {node} with {bays} bays; {slow} is slow");
                disks(harness, slow)[0].set_seek_time(Duration::ZERO);
                // The disk completes the abandoned reads.
                harness
                    .sleep(if slow == 0 || node == GATEWAY { 10 + u64::from(count) } else { 0 })
                    .await;
            }
        });
    }
}

#[test]
fn node_that_is_always_slow_is_asked_last() {
    run(options(), async |harness| {
        let objects = objects(harness, 0, 50, 2_000).await;
        harness.cluster.world().slow_disk(harness.cluster.founders()[0], Duration::from_secs(2));

        let latencies = latencies(harness, &objects).await;

        assert_eq!(latencies.iter().filter(|it| **it >= 50).count(), 3, "{latencies:?}");
    });
}

#[test]
fn download_leaves_a_disk_that_becomes_slow() {
    run(options(), async |harness| {
        let object = objects(harness, 0, 1, 8 * MIB).await.remove(0);
        let world = harness.cluster.world();
        let slow_down = async {
            world.time().sleep(Duration::from_millis(100)).await;
            world.slow_disk(harness.cluster.founders()[0], Duration::from_secs(2));
        };

        let (millis, ()) = join(object.download(harness, 0..8 * MIB, 10), slow_down).await;

        assert!(millis < 700, "{millis} ms");
    });
}

#[test]
fn hedges_add_little_load_when_all_disks_are_slow() {
    run(options(), async |harness| {
        let objects = objects(harness, 0, 100, 4_000).await;
        let plain = cost_of(latencies(harness, &objects)).await.total.file_bytes_read;
        (0..3).for_each(|node| disks(harness, node)[0].set_seek_time(Duration::from_millis(400)));
        // This uses up the budget for bursts.
        latencies(harness, &objects).await;

        let hedged = cost_of(latencies(harness, &objects)).await.total.file_bytes_read;

        assert!(hedged > plain && hedged < plain * 115 / 100, "{hedged} instead of {plain} bytes");
    });
}

#[test]
fn slow_client_causes_no_hedge() {
    run(with_gateway(), async |harness| {
        let object = objects(harness, GATEWAY, 1, 4 * MIB).await.remove(0);

        let read = cost_of(object.download(harness, 0..4 * MIB, 400)).await.total.file_bytes_read;

        assert!(read < 4 * MIB + MIB / 8, "{read}");
    });
}

#[test]
fn lack_of_processor_time_causes_no_hedge() {
    for code in [None, "2+1".parse().ok()] {
        run(ClusterOptions { code, ..with_gateway() }, async |harness| {
            let objects = objects(harness, GATEWAY, 4, 8 * MIB).await;
            let (world, nodes) = (harness.cluster.world(), harness.cluster.founders());
            // A container with a quarter of a core is throttled like this.
            let throttle = async {
                loop {
                    world.time().sleep(Duration::from_millis(25)).await;
                    nodes.iter().for_each(|node| world.pause(*node));
                    world.time().sleep(Duration::from_millis(75)).await;
                    nodes.iter().for_each(|node| world.resume(*node));
                }
            };

            let downloads = select(Box::pin(latencies(harness, &objects)), Box::pin(throttle));
            let read = cost_of(downloads).await.total.file_bytes_read;

            nodes.iter().for_each(|node| world.resume(*node));
            assert!(read < 32 * MIB * 101 / 100, "{read} bytes for {code:?}");
        });
    }
}

#[test]
fn node_with_any_fragment_of_two_plus_two_receives_half_of_an_object() {
    run(ClusterOptions { nodes: 4, code: "2+2".parse().ok(), ..options() }, async |harness| {
        let stored = objects(harness, 0, 1, 8 * MIB).await.remove(0);
        for node in 0..4 {
            let object = stored.on(harness, node).await;

            let cost = cost_of(object.read(harness)).await.total;

            assert!((4 * MIB..4 * MIB + MIB / 4).contains(&cost.bytes_sent), "{node}: {cost:?}");
            assert_eq!(cost.file_bytes_read / (MIB / 4), 32, "{node}: {cost:?}");
            // The range begins and ends in the middle of a stripe.
            let cost = cost_of(object.download(harness, MIB / 4..7 * MIB + 5, 0)).await.total;
            assert!(cost.bytes_sent < 4 * MIB + MIB / 4, "{node}: {cost:?}");
        }
    });
}

/// Downloads and checks an object. Returns the number of reader tasks that this needs.
async fn get_from_server(servers: &Servers, key: &str, content: &[u8]) -> u64 {
    let _before = work_counters::take_by_task();
    let get = async {
        let request = S3Request::new(Method::GET, key);
        let response = servers.all[0].client().s3_ok(BUCKET, request).await.unwrap();
        assert!(response.body == content, "wrong bytes");
    };
    let read = cost_of(get).await.total.file_bytes_read;
    assert_eq!(read / (MIB / 4), content.len() as u64 / (MIB / 4), "{key}: {read} bytes");
    work_counters::take_by_task().get("extent reader").map_or(0, |task| task.spawns)
}

#[test]
fn server_reads_only_data_fragments_and_needs_no_task_for_cached_ones() {
    for disks in [4, 12] {
        simulate(Box::pin(async {
            let world = World::new(Seed(1), WorldOptions::default());
            let options = ServerOptions { servers: 1, disks, blocking_max: Duration::ZERO };
            let servers = Servers::start(&world, options).await.unwrap();
            world.time().sleep(Duration::from_secs(60)).await;
            let content = (0..251).collect::<Vec<u8>>().repeat(20_000);
            let objects = [("coded", &content[..]), ("replicated", &content[..300_000])];
            for (key, content) in objects {
                let put = S3Request::new(Method::PUT, key).bytes(content.to_vec());
                servers.all[0].client().s3_ok(BUCKET, put).await.unwrap();
            }
            world.time().sleep(Duration::from_secs(2)).await;

            for (key, content) in objects {
                assert_eq!(
                    get_from_server(&servers, key, content).await,
                    0,
                    "{key}, {disks} disks"
                );
            }
            let all = world.nodes().into_iter().flat_map(|it| servers.cluster.segment_disks(it));
            all.for_each(|disk| disk.drop_cache());
            for (key, content) in objects {
                assert_eq!(
                    get_from_server(&servers, key, content).await,
                    1,
                    "{key}, {disks} disks"
                );
            }

            let probes = servers.cluster.coverage().passed();
            assert!(!probes.contains_key("a fragment is decoded from other fragments"));
            assert_eq!(servers.shut_down(), [""; 0]);
        }))
        .unwrap();
    }
}

#[test]
fn disk_is_reported_only_while_it_is_persistently_slow() {
    run(options(), async |harness| {
        let objects = objects(harness, 0, 1, 2_000).await;
        let findings_after = async |seconds, delay| {
            harness
                .cluster
                .world()
                .slow_disk(harness.cluster.founders()[0], Duration::from_millis(delay));
            for _ in 0..seconds {
                objects[0].read(harness).await;
                harness.sleep(1).await;
            }
            let mut findings = harness.node(1).status(Level::Strong).await.health.findings;
            findings.retain(|finding| finding.code == "DISK_SLOW");
            findings
        };

        assert_eq!(findings_after(30, 300).await.len(), 0);
        let findings = findings_after(50, 300).await;
        assert_eq!(findings.len(), 1, "{:?}", harness.node(0).blobs.reader().disk_latencies());
        let expected = format!("disk /data of node {}", harness.node(0).settings.name);
        assert!(findings[0].summary.contains(&expected), "{findings:?}");
        assert_eq!(findings_after(50, 0).await.len(), 0);
    });
}

#[test]
fn only_the_slow_one_of_several_disks_is_reported() {
    run(ClusterOptions { nodes: 1, bays: 3, ..options() }, async |harness| {
        let objects = objects(harness, 0, 30, 2_000).await;
        for (disk, millis) in disks(harness, 0).iter().zip([0, 10, 200, 10]) {
            disk.set_seek_time(Duration::from_millis(millis));
        }
        for _ in 0..15 {
            latencies(harness, &objects).await;
            harness.sleep(5).await;
        }

        let findings = harness.node(0).status(Level::Strong).await.health.findings;

        let slow = findings.iter().find(|finding| finding.code == "DISK_SLOW");
        assert!(
            slow.is_some_and(|it| it.summary.contains("/bay/1") && it.summary.ends_with("slow")),
            "{findings:?}"
        );
    });
}

/// The size of the buffers that hold the 80 chunks of a large object, each with its record header.
const CACHED_OBJECT_BYTES: u64 = 80 * (292 << 10);

/// Runs `test` with an object of 20 MiB on a gateway whose cache has `cache_mib`.
fn with_large_object(
    code: Option<&str>,
    cache_mib: u64,
    test: impl AsyncFnOnce(&TestCluster, &Object),
) {
    let code = code.map(|code| code.parse().unwrap());
    run(ClusterOptions { code, ..with_gateway() }, async |harness| {
        harness.node(GATEWAY).blobs.reader().set_cache_size(ByteCount::mib(cache_mib));
        let object = objects(harness, GATEWAY, 1, 20 * MIB).await.remove(0);
        Box::pin(test(harness, &object)).await;
    });
}

fn cached_bytes(harness: &TestCluster) -> u64 {
    harness.node(GATEWAY).blobs.reader().cached_bytes().0
}

#[test]
fn popular_object_is_read_once_for_any_clients_and_ranges() {
    for code in [None, Some("2+1")] {
        with_large_object(code, 32, async |harness, object| {
            object.read(harness).await;
            assert_eq!(cached_bytes(harness), 0, "a plain download must bypass the cache");
            for clients in [4, 40] {
                harness.sleep(31).await;
                assert_eq!(cached_bytes(harness), 0, "unused blocks must expire");
                let client = |number: u64| async move {
                    harness.cluster.world().time().sleep(Duration::from_millis(number * 7)).await;
                    let range = number * 300_007..20 * MIB - number * 170_003;
                    object.download(harness, range, number % 3).await
                };
                let read = cost_of(join_all((0..clients).map(client))).await.total.file_bytes_read;
                assert!(read < 25 * MIB, "{read} bytes for {clients} clients and {code:?}");
            }
        });
    }
}

#[test]
fn object_that_exceeds_the_cache_is_shared_and_a_slow_client_delays_no_other() {
    with_large_object(None, 8, async |harness, object| {
        let alone = object.read(harness).await;
        let client = |number| async move {
            let millis =
                object.download(harness, 0..20 * MIB, if number == 0 { 300 } else { 0 }).await;
            assert!(number == 0 || millis < 2 * alone, "{millis} ms instead of {alone} ms");
            assert!(cached_bytes(harness) <= 8 * MIB);
        };

        let read = cost_of(join_all((0..20).map(client))).await.total.file_bytes_read;

        assert!(read < 45 * MIB, "{read} bytes are more than one pass for each pace");
    });
}

#[test]
fn failed_read_of_a_popular_object_is_not_cached() {
    with_large_object(None, 32, async |harness, object| {
        (0..3).for_each(|node| harness.crash(node));
        let downloads = (0..3).map(|_| object.reader.read(0..20 * MIB).try_collect::<Vec<_>>());
        assert!(join_all(downloads).await.iter().all(Result::is_err));

        join_all((0..3).map(|node| harness.start(node))).await;
        harness.sleep(10).await;

        join_all((0..3).map(|_| object.read(harness))).await;
        assert_eq!(cached_bytes(harness), CACHED_OBJECT_BYTES);
    });
}

/// Runs `test` with the same object on the gateway and on node 0, which share a cache.
fn with_shared_cache(test: impl AsyncFnOnce(&TestCluster, &Object, &Object)) {
    with_large_object(None, 0, async |harness, object| {
        let cache = SharedReadCache::new(ByteCount::mib(32));
        for node in [GATEWAY, 0] {
            harness.node(node).blobs.reader().share_cache(&cache);
        }
        let other = object.on(harness, 0).await;
        Box::pin(test(harness, object, &other)).await;
    });
}

#[test]
fn nodes_that_share_a_cache_read_a_popular_object_once() {
    with_shared_cache(async |harness, one, other| {
        let downloads = join_all([one, other, one, other].map(|it| it.read(harness)));

        let read = cost_of(downloads).await.total.file_bytes_read;

        assert!(read < 25 * MIB, "{read}");
        assert_eq!(cached_bytes(harness), CACHED_OBJECT_BYTES);
        assert_eq!(harness.node(0).blobs.reader().cached_bytes().0, CACHED_OBJECT_BYTES);
    });
}

#[test]
fn download_does_not_wait_for_the_cached_blocks_of_a_stopped_node() {
    with_shared_cache(async |harness, surviving, stopping| {
        harness.cluster.world().pause(harness.cluster.founders()[0]);
        // The second download is popular, so the paused node begins to read the first blocks.
        let mut stalled = [(); 2].map(|()| stopping.reader.read(0..20 * MIB));
        for body in &mut stalled {
            assert!(futures_util::poll!(body.try_next()).is_pending());
        }
        assert!(cached_bytes(harness) > 0);
        let stop = async {
            harness.sleep(1).await;
            harness.crash(0);
        };

        let (millis, ()) = join(surviving.read(harness), stop).await;

        assert!(millis >= 1_000, "the download did not use the other node's block");
    });
}
