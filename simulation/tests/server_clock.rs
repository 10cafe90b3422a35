//! Tests of a server's clock, which all of its disks share (I20).

use std::time::Duration;

use http::Method;
use quorate_network::client::s3::S3Request;
use quorate_simulation::clock::WallClock;
use quorate_simulation::cluster::server::{BUCKET, Mount, Server, ServerOptions, Servers};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};

const HOUR: i64 = 3_600_000;
const DECADE: i64 = 3_650 * 24 * HOUR;

fn run(servers: u8, disks: u8, test: impl AsyncFnOnce(&Servers)) {
    simulate(Box::pin(async {
        let world = World::new(Seed(1), WorldOptions::default());
        let options = ServerOptions { servers, disks, blocking_max: Duration::ZERO };
        let servers = Servers::start(&world, options).await.unwrap();
        world.time().sleep(Duration::from_secs(15)).await;
        Box::pin(test(&servers)).await;
        assert_eq!(servers.shut_down(), [""; 0]);
    }))
    .unwrap();
}

/// Returns, for each node, how many hours its confirmed time is ahead of the true time.
fn confirmed_hours(servers: &Servers, server: &Server) -> Vec<Option<i64>> {
    let now = WallClock::new(servers.cluster.world().time()).now().0.cast_signed();
    let nodes = server.gateway_nodes();
    let times = nodes.iter().map(|node| node.coordinator.context().time().confirmed().ok());
    times
        .map(|time| time.map(|time| (time.get().0.cast_signed() - now + HOUR / 2) / HOUR))
        .collect()
}

/// Lets `seconds` pass, during which no node may confirm a wrong time.
async fn watch(servers: &Servers, seconds: u64) {
    for _ in 0..seconds * 20 {
        servers.cluster.world().time().sleep(Duration::from_millis(50)).await;
        for hours in servers.all.iter().map(|server| confirmed_hours(servers, server)) {
            assert!(hours.iter().flatten().all(|it| *it == 0), "{hours:?}");
        }
    }
}

#[test]
fn disks_of_a_sole_server_never_confirm_a_jump_of_their_clock() {
    run(1, 4, async |servers| {
        let server = &servers.all[0];
        server.jump_clock(DECADE);
        assert!(server.gateway_nodes().iter().all(|node| node.registry().unready().is_none()));
        watch(servers, 45).await;
        server.stop().await;
        server.start().unwrap();
        watch(servers, 20).await;
        assert_eq!(confirmed_hours(servers, server), [None; 4]);

        server.jump_clock(-DECADE);
        watch(servers, 20).await;

        assert_eq!(confirmed_hours(servers, server), [Some(0); 4]);
    });
}

#[test]
fn returning_and_new_disks_learn_of_a_jump_that_they_missed() {
    run(1, 4, async |servers| {
        let server = &servers.all[0];
        server.set_mount(1, Mount::Renamed);
        watch(servers, 15).await;
        // The returning disk alone would take this jump for downtime.
        server.jump_clock(12 * HOUR);
        watch(servers, 15).await;
        server.set_mount(1, Mount::Healthy);
        watch(servers, 20).await;
        server.erase(2).unwrap();
        watch(servers, 15).await;
        server.replace(2).await.unwrap();
        watch(servers, 60).await;
        servers.recover().await.unwrap();
        assert_eq!(confirmed_hours(servers, server), [None; 4]);

        server.confirm_time().await.unwrap();
        servers.cluster.world().time().sleep(Duration::from_secs(30)).await;

        assert_eq!(confirmed_hours(servers, server), [Some(12); 4]);
    });
}

#[test]
fn disk_that_was_absent_for_days_does_not_stop_the_time() {
    run(1, 4, async |servers| {
        let (server, time) = (&servers.all[0], servers.cluster.world().time());
        server.set_mount(4, Mount::Renamed);
        watch(servers, 15).await;
        server.jump_clock(48 * HOUR);
        server.confirm_time().await.unwrap();
        time.sleep(Duration::from_secs(15)).await;
        server.stop().await;

        // The stale disk and one other disk are the first to start.
        server.set_mount(4, Mount::Healthy);
        (2..=3).for_each(|disk| server.set_mount(disk, Mount::Renamed));
        server.start().unwrap();
        for disk in 2..=3 {
            time.sleep(Duration::from_secs(20)).await;
            server.set_mount(disk, Mount::Healthy);
        }
        time.sleep(Duration::from_secs(40)).await;

        assert_eq!(confirmed_hours(servers, server), [Some(48); 4]);
    });
}

#[test]
fn one_of_two_servers_cannot_change_the_time() {
    run(2, 3, async |servers| {
        servers.all[1].stop().await;
        servers.all[0].jump_clock(DECADE);

        watch(servers, 60).await;

        let hours = confirmed_hours(servers, &servers.all[0]);
        assert!(!hours.is_empty() && hours.iter().all(Option::is_some), "{hours:?}");
    });
}

#[test]
fn busy_node_asks_only_one_sibling_in_each_round() {
    const DISKS: u8 = 6;
    run(1, DISKS, async |servers| {
        let (server, time) = (&servers.all[0], servers.cluster.world().time());
        let responses = || servers.cluster.coverage().passed()["a sibling responds with its time"];
        let before = responses();

        for number in 0..30 {
            let put = S3Request::new(Method::PUT, &format!("object-{number}")).bytes(vec![7; 10]);
            server.client().s3_ok(BUCKET, put).await.unwrap();
            time.sleep(Duration::from_secs(1)).await;
        }

        // A round takes three seconds.
        let asked = responses() - before;
        assert!((1..=12 * u64::from(DISKS)).contains(&asked), "{asked} requests");
        assert_eq!(confirmed_hours(servers, server), [Some(0); DISKS as usize]);
    });
}
