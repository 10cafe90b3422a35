//! The requests between idle servers, and the guarantees that must hold while their nodes rest.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use http::Method;
use quorate_base::types::NodeId;
use quorate_network::client::s3::S3Request;
use quorate_node::Node;
use quorate_simulation::cluster::server::{ServerOptions, Servers};
use quorate_simulation::costs::{self, Costs};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};

const SERVERS: u8 = 3;
/// The measured period in seconds, which is a multiple of all intervals.
const PERIOD: u64 = 48;
const NEW_BUCKET: &str = "missed";

/// Runs `test` on servers that have become idle.
fn on_idle_servers(disks: u8, test: impl AsyncFnOnce(&Servers)) {
    simulate(Box::pin(async {
        let world = World::new(Seed(1), WorldOptions::default());
        let options = ServerOptions { servers: SERVERS, disks, blocking_max: Duration::ZERO };
        let servers = Servers::start(&world, options).await.unwrap();
        await_condition(&servers, 1_800, || are_idle(&servers)).await;
        Box::pin(test(&servers)).await;
        assert_eq!(servers.shut_down(), [""; 0]);
    }))
    .unwrap();
}

async fn sleep(servers: &Servers, seconds: u64) {
    servers.cluster.world().time().sleep(Duration::from_secs(seconds)).await;
}

/// Waits until `condition` holds, and fails if that takes more than `seconds`.
async fn await_condition(servers: &Servers, seconds: u64, condition: impl Fn() -> bool) {
    for _ in 0..seconds {
        if condition() {
            return;
        }
        sleep(servers, 1).await;
    }
    assert!(condition(), "the condition did not hold within {seconds} s");
}

fn are_idle(servers: &Servers) -> bool {
    let mut nodes = servers.all.iter().flat_map(|server| server.gateway_nodes());
    nodes.all(|node| node.coordinator.context().idleness().is_idle())
}

fn count(nodes: &[Arc<Node>], condition: fn(&Node) -> bool) -> usize {
    nodes.iter().filter(|node| condition(node)).count()
}

fn has_bucket(node: &Node) -> bool {
    node.registry().bucket(NEW_BUCKET).is_some()
}

fn has_confirmed_time(node: &Node) -> bool {
    node.coordinator.context().time().confirmed().is_ok()
}

async fn create_bucket(servers: &Servers) {
    servers.all[0].client().s3_ok(NEW_BUCKET, S3Request::bucket(Method::PUT)).await.unwrap();
}

/// Returns both directions of all links between the last server and the others.
fn links_of_last_server(servers: &Servers, disks: usize) -> Vec<(NodeId, NodeId)> {
    let nodes = servers.cluster.world().nodes();
    let (others, last) = nodes.split_at(nodes.len() - disks);
    let pairs = others.iter().flat_map(|one| last.iter().map(move |other| (*one, *other)));
    pairs.flat_map(|(one, other)| [(one, other), (other, one)]).collect()
}

/// Returns the costs of the first period in which no node has any activity.
async fn idle_costs(servers: &Servers) -> Costs {
    for _ in 0..10 {
        let _before = costs::take();
        sleep(servers, PERIOD).await;
        if are_idle(servers) {
            return costs::take();
        }
        await_condition(servers, 600, || are_idle(servers)).await;
    }
    panic!("the servers did not stay idle");
}

fn assert_few_calls(disks: u8) {
    on_idle_servers(disks, async |servers| {
        let costs = idle_costs(servers).await;

        let calls = costs.by_task.iter().map(|(task, cost)| (task, cost.calls));
        let calls: Vec<_> = calls.filter(|(_, calls)| *calls > 0).collect();
        println!("{disks} disks: {calls:?}");
        let [registry, clocks, repair] =
            ["full copy exchange", "membership rounds", "repair"].map(|it| costs.of(it).calls);
        let (servers_count, nodes) = (u64::from(SERVERS), u64::from(SERVERS * disks));
        // Every 2 s, a server compares two or three tables with one in seven voters, and two with another node.
        let voters = servers.all[0].gateway_nodes()[0].topology.layout().unwrap().voters().nodes;
        let most = 3 * voters.len().div_ceil(7) as u64 + 2;
        let turns = servers_count * PERIOD / 2;
        assert!((2 * turns..=most * turns).contains(&registry), "{calls:?}");
        // Every 12 s, a node reads one clock of each other server.
        let readings = nodes * (servers_count - 1);
        assert!((3 * readings..=4 * readings).contains(&clocks), "{calls:?}");
        assert_eq!(costs.total.calls, registry + clocks + repair, "{calls:?}");
        for server in &servers.all {
            assert_eq!(count(&server.gateway_nodes(), has_confirmed_time), usize::from(disks));
        }
    });
}

#[test]
fn idle_servers_with_two_disks_exchange_few_calls() {
    assert_few_calls(2);
}

#[test]
fn idle_servers_with_four_disks_exchange_few_calls() {
    assert_few_calls(4);
}

#[test]
fn change_that_a_connected_server_misses_reaches_all_its_resting_nodes() {
    on_idle_servers(3, async |servers| {
        let [first, last] = [0, 2].map(|it| servers.all[it].gateway_nodes());
        for disk in 1..=3 {
            servers.cluster.world().network().set_deaf(servers.all[2].node_of(disk), 1_000);
        }

        let spread = async {
            await_condition(servers, 30, || count(&first, has_bucket) > 0).await;
            await_condition(servers, 4, || count(&last, has_bucket) == 3).await;
        };
        join(create_bucket(servers), spread).await;
    });
}

#[test]
fn cut_off_server_loses_its_time_confirmation_and_later_fetches_a_missed_change() {
    on_idle_servers(2, async |servers| {
        let [first, last] = [0, 2].map(|it| servers.all[it].gateway_nodes());
        let (network, links) =
            (servers.cluster.world().network(), links_of_last_server(servers, 2));
        assert_eq!(count(&last, has_confirmed_time), 2);

        for (from, to) in &links {
            network.cut(*from, *to);
        }
        await_condition(servers, 31, || count(&last, has_confirmed_time) == 0).await;
        create_bucket(servers).await;
        sleep(servers, 120).await;
        assert_eq!([&first, &last].map(|it| count(it, has_confirmed_time)), [2, 0]);
        assert_eq!(count(&last, has_bucket), 0);

        for (from, to) in &links {
            network.heal(*from, *to);
        }
        await_condition(servers, 8, || count(&last, has_bucket) == 2).await;
        await_condition(servers, 8, || count(&last, has_confirmed_time) == 2).await;
    });
}

/// Each node records its initial buckets, and every member stores each record.
#[test]
fn first_start_grows_with_the_square_of_the_nodes() {
    let events = |disks| {
        let start = async {
            let world = World::new(Seed(1), WorldOptions::default());
            let options = ServerOptions { servers: SERVERS, disks, blocking_max: Duration::ZERO };
            let servers = Servers::start(&world, options).await.unwrap();
            let events = world.trace().summary().events;
            assert_eq!(servers.shut_down(), [""; 0]);
            events
        };
        simulate(Box::pin(start)).unwrap()
    };

    let (few, many) = (events(4), events(8));

    assert!(many < 5 * few, "{few} events for 12 nodes, and {many} for 24");
}
