//! Tests of a server that runs the nodes of all its disks in one process.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use http::Method;
use quorate_admin::admin_api::{ServerDiskState, StorageReport};
use quorate_base::ring::Partition;
use quorate_base::types::{Key, NodeId};
use quorate_blob::{BlobWriteParams, ObjectName};
use quorate_cluster::membership::{Feature, facts};
use quorate_cluster::tables::{Level, OperatorCommand, ReplicaSet};
use quorate_network::client::s3::S3Request;
use quorate_node::Node;
use quorate_registry::routing_of;
use quorate_simulation::cluster::server::{BUCKET, Mount, ServerOptions, Servers, Workload};
use quorate_simulation::entropy::Seed;
use quorate_simulation::io_counters;
use quorate_simulation::scenario::{self, RunOptions};
use quorate_simulation::trace::TextLog;
use quorate_simulation::world::{World, WorldOptions, simulate};

const SOLE: ServerOptions =
    ServerOptions { servers: 1, disks: 4, blocking_max: Duration::from_millis(3) };
/// Four disks whose buckets start with three metadata replicas, unlike those of other servers.
const PAIR: ServerOptions = ServerOptions { servers: 2, disks: 2, ..SOLE };
/// The time after which a request counts as stalled. It is half the time in which a node declares its
/// disk hung, so no request may wait for that.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// Runs `test`, and then checks that no request has failed and that nothing is lost.
fn run(options: ServerOptions, test: impl AsyncFnOnce(&Servers, &Workload<'_>)) {
    simulate(Box::pin(async {
        let world = World::new(Seed(1), WorldOptions::default());
        let servers = Servers::start(&world, options).await.unwrap();
        let workload = Workload::prepare(&servers).await.unwrap();
        Box::pin(test(&servers, &workload)).await;
        assert_eq!(workload.audit().await, [""; 0]);
        assert_eq!(servers.shut_down(), [""; 0]);
        let operations = workload.operations.take();
        assert!(operations["succeeded"] > 100 && operations["rejected"] > 0, "{operations:?}");
    }))
    .unwrap();
}

async fn sleep(servers: &Servers, millis: u64) {
    servers.cluster.world().time().sleep(Duration::from_millis(millis)).await;
}

fn state(servers: &Servers, disk: usize) -> ServerDiskState {
    servers.all[0].report().disks[disk - 1].state
}

#[test]
fn sole_server_sends_nothing_over_the_network() {
    let _before = io_counters::take();
    run(SOLE, async |servers, workload| {
        workload.during(sleep(servers, 3_000)).await;
        servers.all[0].stop().await;
        servers.all[0].start().unwrap();
        servers.recover().await.unwrap();

        let (counters, trace) = (io_counters::take(), servers.cluster.world().trace().summary());
        assert_eq!((counters.messages, counters.bytes_sent), (0, 0));
        let kinds = trace.counts.keys().filter(|(kind, _)| ["call", "gossip"].contains(kind));
        assert_eq!(kinds.count(), 0, "{:?}", trace.counts);
    });
}

/// Takes each disk away in turn, so that the gateway of every request fails once. A disk returns only
/// if its previous node has released all stores.
fn lose_each_disk(mount: Mount) {
    run(SOLE, async |servers, workload| {
        for disk in 1..=4 {
            let faults = async {
                sleep(servers, 700).await;
                servers.all[0].set_mount(disk, mount);
                sleep(servers, 2_000).await;
                assert_eq!(state(servers, disk), ServerDiskState::Missing);
                servers.all[0].set_mount(disk, Mount::Healthy);
                sleep(servers, 2_000).await;
            };
            workload.during(faults).await;
            servers.recover().await.unwrap();
        }
    });
}

#[test]
fn renamed_disk_is_invisible_to_clients_and_returns() {
    lose_each_disk(Mount::Renamed);
}

#[test]
fn unplugged_disk_is_invisible_to_clients_and_returns() {
    lose_each_disk(Mount::Unplugged);
}

#[test]
fn erased_disk_is_replaced_and_rebuilt() {
    run(SOLE, async |servers, workload| {
        let server = &servers.all[0];
        let stored = || {
            let files = servers.cluster.segment_files(server.node_of(2));
            files.iter().map(|(disk, name)| disk.bytes(name).len()).sum::<usize>()
        };
        workload.during(sleep(servers, 2_000)).await;
        let before = stored();

        server.erase(2).unwrap();
        workload.during(sleep(servers, 2_000)).await;
        assert_eq!((state(servers, 2), stored()), (ServerDiskState::Empty, 0));
        server.replace(2).await.unwrap();
        servers.recover().await.unwrap();
        sleep(servers, 60_000).await;

        assert!(before > 2 << 20 && stored() >= before, "{} of {before} bytes", stored());
        // The audit needs the rebuilt disk for its quorums.
        server.set_mount(3, Mount::Unplugged);
        server.await_gateways(3, Duration::from_secs(15)).await.unwrap();
    });
}

/// Three acknowledgements of four survive any two disks, but only once a returned disk is repaired.
#[test]
fn returned_disk_counts_for_a_replacement_only_after_its_repair() {
    run(SOLE, async |servers, workload| {
        let server = &servers.all[0];
        let node = || server.gateway_nodes().pop().unwrap();
        let losses = || {
            let others = [server.node_of(2), server.node_of(3)].into();
            node().topology.losses(&node().topology.layout().unwrap(), &others)
        };
        sleep(servers, 60_000).await;
        assert_eq!(losses(), [""; 0]);
        node().repair.inventory(OperatorCommand::Pause).await.unwrap();
        server.set_mount(1, Mount::Unplugged);
        workload.during(sleep(servers, 3_000)).await;

        server.set_mount(1, Mount::Healthy);
        servers.recover().await.unwrap();
        sleep(servers, 120_000).await;

        assert_ne!(losses(), [""; 0]);
        node().repair.inventory(OperatorCommand::Resume).await.unwrap();
        sleep(servers, 60_000).await;
        assert_eq!(losses(), [""; 0]);
    });
}

fn stall_one_disk(mount: Mount) {
    run(SOLE, async |servers, workload| {
        let (server, time) = (&servers.all[0], servers.cluster.world().time());
        let faults = async {
            sleep(servers, 700).await;
            server.set_mount(1, mount);
            sleep(servers, 14_000).await;
        };
        workload.during(faults).await;
        assert_eq!(state(servers, 1), ServerDiskState::Hung);

        let signalled = time.elapsed();
        server.stop().await;
        // The event loop abandons its nodes after 40 s.
        assert!(time.elapsed() - signalled < Duration::from_secs(25), "the stop was stalled");
        server.start().unwrap();
        server.await_gateways(3, Duration::from_secs(20)).await.unwrap();
        workload.during(sleep(servers, 1_000)).await;
        server.set_mount(1, Mount::Healthy);
        servers.recover().await.unwrap();

        let slowest = workload.slowest.take();
        assert!(slowest.0 < STALLED_AFTER, "{slowest:?} {:?}", workload.failures.take());
    });
}

#[test]
fn frozen_disk_stalls_no_request_and_neither_stop_nor_start() {
    stall_one_disk(Mount::Frozen);
}

#[test]
fn hung_directory_stalls_no_request_and_neither_stop_nor_start() {
    stall_one_disk(Mount::Hung);
}

/// A key that the workload's clients keep reading and writing.
const COUNTER: &str = "counter-0";

/// Returns the partition of [`COUNTER`] and its replicas in the layout of `node`. A joiner is the last.
fn counter_replicas(node: &Node) -> (Partition, Vec<NodeId>) {
    let (bucket, key) = (node.registry().bucket(BUCKET).unwrap(), Key::new(COUNTER).unwrap());
    let layout = node.topology.layout().unwrap();
    let partition = layout.partition_of_key(&routing_of(&bucket, &key), key.as_bytes());
    (partition, ReplicaSet::of(&layout, partition).owners(bucket.n.into()).to_vec())
}

fn all_nodes(servers: &Servers) -> Vec<Arc<Node>> {
    servers.all.iter().flat_map(|server| server.gateway_nodes()).collect()
}

/// Waits until `condition` holds on all nodes.
async fn await_all_nodes(servers: &Servers, condition: fn(&Node) -> bool) {
    for _ in 0..60_000 {
        if all_nodes(servers).iter().all(|node| condition(node)) {
            return;
        }
        sleep(servers, 1).await;
    }
    panic!("the widening is stuck");
}

fn is_counter_wide(node: &Node) -> bool {
    counter_replicas(node).1.len() == 4
}

/// Freezes the counter's replica at `position` once `moment` has completed. The first large object has
/// just started the widening of the bucket's metadata from three to four replicas.
fn freeze_during_widening(position: usize, moment: impl AsyncFnOnce(&Servers)) {
    run(PAIR, async |servers, workload| {
        let (server, time) = (&servers.all[0], servers.cluster.world().time());
        let send = async |request: S3Request| {
            let started = time.elapsed();
            server.client().s3_ok(BUCKET, request).await.unwrap();
            assert!(time.elapsed() - started < STALLED_AFTER, "a request was stalled");
        };
        // A listing scans, and the start of an upload is a quorum write without Paxos. The first replica
        // coordinates that write, so it must have a working disk.
        let other_requests = async {
            let upload = S3Request::new(Method::POST, COUNTER).query("uploads", "");
            let requests = [Some(S3Request::bucket(Method::GET)), (position > 0).then_some(upload)];
            join_all(requests.into_iter().flatten().map(&send)).await
        };
        let faults = async {
            moment(servers).await;
            let wide_nodes = || all_nodes(servers).iter().filter(|it| is_counter_wide(it)).count();
            let was_narrow = wide_nodes() == 0;
            let victim = counter_replicas(&server.gateway_nodes()[0]).1[position];
            let mut disks = servers.all.iter().flat_map(|server| [(server, 1), (server, 2)]);
            let (server, disk) =
                disks.find(|(server, disk)| server.node_of(*disk) == victim).unwrap();
            server.set_mount(disk, Mount::Frozen);
            join(sleep(servers, 6_000), other_requests).await;
            assert!(!was_narrow || wide_nodes() == 0, "a join began beside a frozen replica");
            server.set_mount(disk, Mount::Healthy);
        };
        workload.during(faults).await;

        let slowest = workload.slowest.take();
        assert!(slowest.0 < STALLED_AFTER, "{slowest:?} {:?}", workload.failures.take());
        servers.recover().await.unwrap();
        await_all_nodes(servers, is_counter_wide).await;
    });
}

/// Waits until all nodes have adopted the epoch in which the counter's fourth replica joins.
async fn await_join(servers: &Servers) {
    await_all_nodes(servers, is_counter_wide).await;
    let is_joining = |node: &Node| node.coordinator.is_rebuilding(counter_replicas(node).0);
    assert!(all_nodes(servers).iter().any(|it| is_joining(it)), "the join is over");
}

#[test]
fn replica_that_freezes_as_another_joins_stalls_no_request() {
    for position in 0..3 {
        freeze_during_widening(position, await_join);
    }
}

#[test]
fn replica_that_freezes_while_it_is_merged_stalls_no_request() {
    for (position, millis) in [(0, 15), (1, 40)] {
        freeze_during_widening(position, async |servers| {
            await_join(servers).await;
            sleep(servers, millis).await;
        });
    }
}

#[test]
fn no_replica_joins_while_another_is_frozen() {
    freeze_during_widening(1, async |servers| {
        let is_planned = |node: &Node| node.topology.layout().unwrap().rebalance().goal.is_some();
        await_all_nodes(servers, is_planned).await;
        assert!(!is_counter_wide(&servers.all[0].gateway_nodes()[0]), "the join has begun");
    });
}

/// Creates and uses buckets while a disk is frozen, but not yet declared hung.
fn create_buckets_without(disk: usize) {
    run(SOLE, async |servers, workload| {
        let (server, client) = (&servers.all[0], servers.all[0].client());
        workload.during(sleep(servers, 2_000)).await;
        server.set_mount(disk, Mount::Frozen);
        workload.during(sleep(servers, 1_500)).await;

        let create_and_use = async |number: u8| {
            let name = format!("new-{number}");
            client.s3_ok(&name, S3Request::bucket(Method::PUT)).await.unwrap();
            client.s3_ok(&name, S3Request::new(Method::PUT, "key").bytes("body")).await.unwrap();
        };
        join_all((0..12).map(create_and_use)).await;
    });
}

#[test]
fn bucket_that_a_frozen_disk_has_missed_is_usable_at_once() {
    create_buckets_without(2);
}

#[test]
fn bucket_is_created_although_the_change_coordinator_is_frozen() {
    create_buckets_without(1);
}

/// No commit has revealed the hang, and some of the names lead to the frozen node.
#[test]
fn buckets_are_created_although_an_idle_disk_has_frozen() {
    for disk in [1, 2] {
        run(SOLE, async |servers, workload| {
            workload.during(sleep(servers, 2_000)).await;
            sleep(servers, 5_000).await;
            servers.all[0].set_mount(disk, Mount::Frozen);
            let client = servers.all[0].client();
            let create = async |number: u8| {
                client
                    .s3_ok(&format!("new-{number}"), S3Request::bucket(Method::PUT))
                    .await
                    .unwrap();
            };
            join_all((0..12).map(create)).await;
        });
    }
}

#[test]
fn crash_of_the_server_loses_no_acknowledged_write() {
    run(SOLE, async |servers, workload| {
        for millis in [1_010, 1_130, 1_570] {
            let crash = async {
                sleep(servers, millis).await;
                servers.all[0].crash();
            };
            workload.during(crash).await;
            assert!(!workload.failures.take().is_empty(), "the crash interrupted no request");
            servers.all[0].start().unwrap();
            servers.recover().await.unwrap();
            assert_eq!(workload.audit().await, [""; 0]);
        }
    });
}

#[test]
fn one_of_three_servers_restarts_under_load() {
    run(ServerOptions { servers: 3, disks: 2, ..SOLE }, async |servers, workload| {
        let restart = async {
            sleep(servers, 700).await;
            servers.all[1].stop().await;
            sleep(servers, 3_000).await;
            servers.all[1].start().unwrap();
            servers.recover().await.unwrap();
            sleep(servers, 1_000).await;
        };
        workload.during(restart).await;
    });
}

async fn disks_survived(servers: &Servers) -> Option<u32> {
    let response = servers.all[0].client().admin((Method::GET, "/v1/storage"), "").await.unwrap();
    let report: StorageReport = serde_json::from_slice(&response.body).unwrap();
    report.summary.unwrap().now.unwrap().survives.map(|it| it.disks)
}

async fn await_disks_survived(servers: &Servers, disks: u32, seconds: u64) {
    for _ in 0..seconds / 5 {
        if disks_survived(servers).await == Some(disks) {
            return;
        }
        sleep(servers, 5_000).await;
    }
    let status = servers.all[0].client().admin((Method::GET, "/v1/status"), "").await.unwrap();
    panic!("{:?} instead of {disks}: {:?}", disks_survived(servers).await, status.body);
}

/// Some partitions have their first three replicas on the failed disks.
#[test]
fn servers_heal_three_failed_disks_at_once() {
    run(ServerOptions { servers: 3, disks: 5, ..SOLE }, async |servers, workload| {
        workload.during(sleep(servers, 3_000)).await;
        await_disks_survived(servers, 4, 60).await;

        servers.all.iter().for_each(|server| server.set_mount(2, Mount::Unplugged));

        await_disks_survived(servers, 1, 20).await;
        await_disks_survived(servers, 4, 3_600).await;
        for (server, disk) in [(0, 3), (1, 3), (2, 3), (2, 4)] {
            servers.all[server].set_mount(disk, Mount::Unplugged);
        }
        sleep(servers, 15_000).await;
    });
}

/// The code keeps a slot on each failed disk, but the replicas are restored on the others.
#[test]
fn twelve_disks_finish_healing_without_up_to_four() {
    for failed in [&[(0, 2), (1, 2)][..], &[(0, 2), (1, 2), (2, 2), (2, 3)]] {
        run(ServerOptions { servers: 3, disks: 4, ..SOLE }, async |servers, workload| {
            workload.during(sleep(servers, 3_000)).await;
            await_disks_survived(servers, 4, 60).await;

            failed.iter().for_each(|it| servers.all[it.0].set_mount(it.1, Mount::Unplugged));

            for _ in 0..360 {
                sleep(servers, 10_000).await;
                let layout = servers.all[0].gateway_nodes()[0].topology.layout().unwrap();
                let rebalance = layout.rebalance();
                if rebalance.healing.out.len() == failed.len() && rebalance.goal.is_none() {
                    return;
                }
            }
            await_disks_survived(servers, u32::MAX, 0).await;
        });
    }
}

#[test]
fn disk_is_rebuilt_although_two_others_stay_failed() {
    run(ServerOptions { servers: 3, disks: 4, ..SOLE }, async |servers, workload| {
        workload.during(sleep(servers, 3_000)).await;
        await_disks_survived(servers, 4, 60).await;
        servers.all[1..].iter().for_each(|server| server.set_mount(2, Mount::Unplugged));
        servers.all[0].erase(2).unwrap();
        await_disks_survived(servers, 1, 20).await;
        let node = servers.all[0].gateway_nodes().remove(0);
        let down = [1, 2].map(|it| servers.all[it].node_of(2)).into();
        let (layout, erased) = (node.topology.layout().unwrap(), servers.all[0].node_of(2));
        assert_eq!(node.topology.rebuild_losses(&layout, erased, &down), [""; 0]);
        drop(node);

        servers.all[0].replace(2).await.unwrap();

        sleep(servers, 120_000).await;
        let node = servers.all[0].gateway_nodes().remove(0);
        let (peers, rebuilt) = (node.membership.gossip().peers(), servers.all[0].node_of(2));
        let peer = peers.iter().find(|it| it.node == rebuilt).unwrap();
        let fact = |name: &str| peer.facts.get(name).map_or("", String::as_str);
        assert_eq!(fact(facts::REBUILDING), "");
        assert_eq!(fact(facts::VOTES), "no");
        assert_eq!(disks_survived(servers).await, Some(1), "the disk has no vote yet");
        drop(node);
        await_disks_survived(servers, 2, 3_600).await;
    });
}

#[test]
fn member_of_the_previous_release_suspends_the_promise_but_narrows_nothing() {
    simulate(Box::pin(async {
        let world = World::new(Seed(1), WorldOptions::default());
        let options = ServerOptions { servers: 3, disks: 4, ..SOLE };
        let servers = Servers::start(&world, options).await.unwrap();
        await_disks_survived(&servers, 4, 60).await;
        let node = servers.all[2].gateway_nodes().remove(0);

        node.membership.gossip().publish(facts::REVISION, facts::PREVIOUS_REVISION.to_string());
        sleep(&servers, 120_000).await;

        assert!(!node.coordinator.supports(Feature::UniformProtection));
        assert_eq!(node.topology.layout().unwrap().server_replicas(), Some(9));
        assert!(disks_survived(&servers).await < Some(4));
        drop(node);
        assert_eq!(servers.shut_down(), [""; 0]);
    }))
    .unwrap();
}

#[test]
fn rebuilt_disk_learns_the_revision_of_a_disk_that_gossip_has_forgotten() {
    run(ServerOptions { servers: 3, disks: 4, ..SOLE }, async |servers, workload| {
        workload.during(sleep(servers, 3_000)).await;
        servers.all[1].set_mount(2, Mount::Unplugged);
        servers.all[0].erase(1).unwrap();
        join_all(servers.all.iter().map(|server| server.stop())).await;
        servers.all.iter().for_each(|server| server.start().unwrap());
        sleep(servers, 60_000).await;

        servers.all[0].replace(1).await.unwrap();
        sleep(servers, 120_000).await;

        let nodes = servers.all[0].gateway_nodes();
        let rebuilt = servers.all[0].node_of(1);
        let node = nodes.iter().find(|it| it.coordinator.context().node == rebuilt).unwrap();
        assert!(node.coordinator.supports(Feature::UniformProtection));
    });
}

/// The gateway finds enough fallback nodes on its own server.
#[test]
fn server_that_is_cut_off_does_not_keep_all_copies_of_a_body() {
    simulate(Box::pin(async {
        let world = World::new(Seed(1), WorldOptions::default());
        let options = ServerOptions { servers: 3, disks: 6, ..SOLE };
        let servers = Servers::start(&world, options).await.unwrap();
        let (node, nodes) = (servers.all[0].gateway_nodes().remove(0), world.nodes());
        for (own, other) in
            nodes[..6].iter().flat_map(|it| nodes[6..].iter().map(move |o| (*it, *o)))
        {
            world.network().cut(own, other);
            world.network().cut(other, own);
        }
        sleep(&servers, 15_000).await;
        let store = async |level| {
            let object = ObjectName { routing: [1; 17].to_vec().into(), sort: "key".into() };
            let (begun, medium) = (node.coordinator.context().now(), <_>::default());
            let params = BlobWriteParams {
                object,
                begun,
                n: 3,
                level,
                code: None,
                medium,
                disks_survived: 4,
            };
            let small = node.blobs.put_small(params.clone(), vec![7; 20_000].into()).await;
            let mut writer = node.blobs.writer(params);
            let streamed = async {
                writer.push(vec![7; 1 << 20].into()).await?;
                writer.finish().await
            };
            [small.is_ok(), streamed.await.is_ok()]
        };

        assert_eq!(
            [store(Level::Strong).await, store(Level::Quorum).await],
            [[false; 2], [true; 2]]
        );
        drop(node);
        assert_eq!(servers.shut_down(), [""; 0]);
    }))
    .unwrap();
}

#[test]
fn same_seed_gives_the_same_trace() {
    let options = RunOptions { span: Duration::from_secs(20), text: TextLog::Off };
    let run = |seed| scenario::find("server").unwrap().run_seed(Seed(seed), options).unwrap();
    for seed in 1..=3 {
        let first = run(seed);

        assert_eq!(first.violations, [""; 0], "seed {seed}");
        assert!(first.trace.events > 100);
        assert_eq!(first.trace, run(seed).trace, "seed {seed}");
    }
}

fn assert_promises_hold(seeds: std::ops::Range<u64>) {
    let options = RunOptions { span: Duration::ZERO, text: TextLog::Off };
    for seed in seeds {
        let report = scenario::find("survival").unwrap().run_seed(Seed(seed), options).unwrap();

        assert_eq!(report.violations, [""; 0], "seed {seed}");
    }
}

#[test]
fn each_code_survives_the_disks_that_the_status_promises() {
    assert_promises_hold(0..10);
}

#[test]
#[ignore = "takes minutes; `make test-all` runs it"]
fn each_shape_survives_the_disks_that_the_status_promises() {
    assert_promises_hold(0..4 * scenario::survival::SHAPES.len() as u64);
    // No partition of this seed uses all four erased disks.
    assert_promises_hold(731_100_009..731_100_010);
}
