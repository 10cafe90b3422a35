//! The costs of a sole server, which must not depend on the number of its disks.

use std::cmp::Reverse;
use std::time::Duration;

use http::Method;
use quorate_network::client::s3::S3Request;
use quorate_simulation::cluster::server::{BUCKET, ServerOptions, Servers};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_simulation::{costs, io_counters, work_counters};
use quorate_store::Family;

/// Runs `test` on a server that has had a minute to settle.
fn on_server<T>(disks: u8, test: impl AsyncFnOnce(&Servers) -> T) -> T {
    simulate(Box::pin(async {
        let world = World::new(Seed(1), WorldOptions::default());
        let options = ServerOptions { servers: 1, disks, blocking_max: Duration::ZERO };
        let servers = Servers::start(&world, options).await.unwrap();
        sleep(&servers, 65_000).await;
        let result = Box::pin(test(&servers)).await;
        assert_eq!(servers.shut_down(), [""; 0]);
        result
    }))
    .unwrap()
}

async fn sleep(servers: &Servers, millis: u64) {
    servers.cluster.world().time().sleep(Duration::from_millis(millis)).await;
}

fn put(number: u8, bytes: usize) -> S3Request {
    S3Request::new(Method::PUT, &format!("object-{number}")).bytes(vec![number; bytes])
}

/// Returns the requests between nodes and the syncs of a PUT of 4 KiB and of 64 KiB. Each is the
/// median of several PUTs, which excludes background work.
async fn cost_of_small_puts(servers: &Servers) -> Vec<[u64; 2]> {
    let mut medians = Vec::new();
    for (first, bytes) in [(0, 4 << 10), (100, 64 << 10)] {
        let mut samples = [Vec::new(), Vec::new()];
        for number in first..first + 41 {
            let _before = (work_counters::take_by_task(), io_counters::take());
            servers.all[0].client().s3_ok(BUCKET, put(number, bytes)).await.unwrap();
            sleep(servers, 5).await;
            let tasks = work_counters::take_by_task();
            let spawns = |name: &str| tasks.get(name).map_or(0, |task| task.spawns);
            samples[0].push(spawns("local request") + spawns("local stream"));
            samples[1].push(io_counters::take().syncs);
        }
        medians.push(samples.map(|mut counts| *counts.select_nth_unstable(20).1));
    }
    medians
}

#[test]
fn small_put_reaches_only_the_disks_that_its_protection_needs() {
    let [three, four, twelve] = [3, 4, 12].map(|disks| on_server(disks, cost_of_small_puts));

    // The gateway is one of the 3, 4 or 9 replicas of the row.
    assert_eq!([three[0], four[0], twelve[0]], [[2, 3], [3, 4], [8, 9]]);
    // An extent has 3, 3 or 5 replicas of its own, which on twelve disks usually exclude the gateway.
    assert_eq!([three[1], four[1], twelve[1]], [[4, 6], [5, 7], [13, 14]]);
}

#[test]
fn every_conditional_write_to_three_replicas_uses_an_offer() {
    on_server(3, async |servers| {
        let client = servers.all[0].client();
        let offers =
            || servers.cluster.coverage().passed().get("an offer decides a write").copied();
        for number in 0..20 {
            let created = client.s3_ok(BUCKET, put(number, 10)).await.unwrap();
            sleep(servers, 50).await;
            let before = offers().unwrap_or(0);

            let swap = put(number, 20).header("if-match", &created.headers["etag"]);
            client.s3_ok(BUCKET, swap).await.unwrap();

            assert_eq!(offers(), Some(before + 1), "key {number}");
        }
    });
}

/// Returns the syncs of `request`, as the minimum of several runs, which excludes background work.
async fn syncs_of(servers: &Servers, request: impl Fn(u8) -> S3Request) -> u64 {
    let mut least = u64::MAX;
    for number in 0..9 {
        let _before = io_counters::take();
        servers.all[0].client().s3_ok(BUCKET, request(number)).await.unwrap();
        sleep(servers, 50).await;
        least = least.min(io_counters::take().syncs);
    }
    least
}

fn tagging(key: &str, number: u8) -> S3Request {
    let tag = format!("<Tag><Key>a</Key><Value>{number}</Value></Tag>");
    let body = format!("<Tagging><TagSet>{tag}</TagSet></Tagging>");
    S3Request::new(Method::PUT, key).query("tagging", "").bytes(body.into_bytes())
}

#[test]
fn bucket_change_takes_one_round_and_no_barrier() {
    let syncs = on_server(4, async |servers| syncs_of(servers, |it| tagging("", it)).await);

    // Each disk stores a promise, the acceptance and the decision. The gateway first probes its disk.
    assert!(syncs <= 4 * 3 + 1, "{syncs} syncs");
}

#[test]
fn new_tags_do_not_rewrite_an_inline_body() {
    on_server(4, async |servers| {
        servers.all[0].client().s3_ok(BUCKET, put(1, 4 << 10)).await.unwrap();
        sleep(servers, 50).await;
        let _before = costs::take();

        syncs_of(servers, |it| tagging("object-1", it)).await;

        let by_family = costs::take().by_family;
        let writes = |family| by_family.get(&family).map_or(0, |it| it.writes);
        assert_eq!([Family::Objects, Family::Inline].map(writes), [9 * 4, 0]);
    });
}

#[test]
fn disks_rest_between_a_deletion_and_its_purge() {
    on_server(4, async |servers| {
        let client = servers.all[0].client();
        client.s3_ok(BUCKET, put(1, 100)).await.unwrap();
        client.s3_ok(BUCKET, S3Request::new(Method::DELETE, "object-1")).await.unwrap();
        let (mut syncs, mut rows) = (Vec::new(), Vec::new());

        for minutes in [20, 35, 25] {
            let _before = (io_counters::take(), costs::take());
            sleep(servers, minutes * 60_000).await;
            syncs.push(io_counters::take().syncs);
            rows.push(costs::take().of("row committer").rows_written);
        }

        // The tombstone is due after an hour. A purge of all partitions would write two rows on each replica.
        assert!(syncs[1] == 0 && rows[2] > 0, "{syncs:?} syncs, {rows:?} rows");
        assert!(rows.iter().all(|it| *it < 32 * 4 * 2), "{rows:?} rows");
    });
}

/// Measures an hour before the maintenance window, on a server that has stored a few objects.
async fn assert_silent(servers: &Servers) {
    for (number, bytes) in [(0, 100), (1, 64 << 10), (2, 2 << 20)] {
        servers.all[0].client().s3_ok(BUCKET, put(number, bytes)).await.unwrap();
    }
    // The purge after a write lags by an hour, and the orphan check follows it.
    sleep(servers, 3 * 3_600_000).await;
    let _before = (work_counters::take_by_task(), io_counters::take(), costs::take());

    sleep(servers, 3_600_000).await;

    let mut tasks: Vec<_> = work_counters::take_by_task().into_iter().collect();
    tasks.sort_by_key(|(_, task)| Reverse(task.polls));
    let wakeups: u64 = tasks.iter().map(|(_, task)| task.polls).sum();
    let (syncs, costs) = (io_counters::take().syncs, costs::take());
    let total = costs.total;
    let operations = [syncs, total.rows_written, total.disk_seeks, total.file_bytes_read];
    assert!(
        operations == [0; 4] && wakeups < 20 * 3_600,
        "syncs, rows written, seeks and bytes read: {operations:?}, by {:?}\n\
         {wakeups} wakeups, by {tasks:?}",
        costs.by_task
    );
    println!("{wakeups} wakeups, by {tasks:?}");
}

#[test]
fn idle_server_with_four_disks_is_silent() {
    on_server(4, assert_silent);
}

#[test]
#[ignore = "too slow for continuous integration"]
fn idle_server_with_twelve_disks_is_silent() {
    on_server(12, assert_silent);
}
