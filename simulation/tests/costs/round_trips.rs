//! The sequential round trips between nodes that each S3 operation takes. All links have the same
//! latency and disks take no time, so the simulated duration of a request gives the count.
//! `round_trips.txt` has the requests and their baseline.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use http::{Method, StatusCode};
use quorate_network::client::HttpResponse;
use quorate_network::client::s3::{S3Request, XmlElement};
use quorate_node::config::Config;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::{Client, Deployment};
use quorate_simulation::world::{WorldOptions, simulate};

use super::cost_of;

/// The duration of one round trip. It is below the shortest hedge delay.
const ROUND_TRIP: Duration = Duration::from_millis(40);

/// Runs `test` on three nodes with the bucket `plain`.
fn run(test: impl AsyncFnOnce(&Deployment, &Client)) {
    simulate(Box::pin(async {
        let mut world = WorldOptions::default();
        world.network.quality.latency_min = ROUND_TRIP / 2;
        world.network.quality.latency_max = ROUND_TRIP / 2;
        let (repair, collection) = (<_>::default(), <_>::default());
        let clusters = [("costs", ClusterOptions { repair, collection, ..super::options() })];
        let settings = (&Config::default(), world);
        let deployment = Box::pin(Deployment::start(Seed(1), &clusters, settings)).await.unwrap();
        Box::pin(deployment.join(1)).await.unwrap();
        let client = deployment.clusters[0].client(0);
        send(&client, S3Request::bucket(Method::PUT)).await;
        deployment.time.sleep(Duration::from_secs(20)).await;
        Box::pin(test(&deployment, &client)).await;
        assert_eq!(deployment.shut_down(), Vec::<String>::new());
    }))
    .unwrap();
}

async fn send(client: &Client, request: S3Request) -> HttpResponse {
    let response = Box::pin(client.s3_ok("plain", request)).await.unwrap();
    assert!(!has_error(&response), "{:?}", response.body);
    response
}

fn has_error(response: &HttpResponse) -> bool {
    !response.status.is_success() || String::from_utf8_lossy(&response.body).contains("<Error>")
}

/// Returns the round trips and the result of `work`, which starts once the replicas agree.
async fn count<T>(deployment: &Deployment, work: impl Future<Output = T>) -> (u128, T) {
    deployment.time.sleep(ROUND_TRIP * 10).await;
    let started = deployment.time.elapsed();
    let result = work.await;
    let taken = deployment.time.elapsed() - started + ROUND_TRIP / 2;
    (taken.as_millis() / ROUND_TRIP.as_millis(), result)
}

fn deletion_of(keys: Range<u32>) -> String {
    let objects: Vec<_> = keys.map(|key| format!("<Object><Key>{key}</Key></Object>")).collect();
    format!("<Delete>{}</Delete>", objects.concat())
}

/// Parses a request of the baseline into its bucket and the rest.
fn parse_request(text: &str) -> (&str, S3Request) {
    let (head, body) = text.split_once(" | ").unwrap_or((text, ""));
    let words: Vec<&str> = head.split_whitespace().collect();
    let (path, query) = words[1].split_once('?').unwrap_or((words[1], ""));
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    let mut request = S3Request::new(words[0].parse().unwrap(), key);
    for parameter in query.split_terminator('&') {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        request = request.query(name, value);
    }
    for header in &words[2..] {
        let (name, value) = header.split_once(':').unwrap();
        request = request.header(name, value);
    }
    (bucket, if body.is_empty() { request } else { request.bytes(body.to_owned()) })
}

#[test]
fn round_trips_stay_within_the_baseline() {
    let directory = std::env::var("CARGO_MANIFEST_DIR");
    let directory = Path::new(directory.as_deref().unwrap_or(env!("CARGO_MANIFEST_DIR")));
    let baseline = std::fs::read_to_string(directory.join("tests/costs/round_trips.txt")).unwrap();
    run(async |deployment, client| {
        let mut values = BTreeMap::from([
            ("$SMALL", "s".repeat(2_000)),
            ("$LARGE", "l".repeat(30_000)),
            ("$KEYS", deletion_of(0..1_000)),
        ]);
        let mut failures = Vec::new();
        for line in baseline.lines().filter(|it| !it.is_empty() && !it.starts_with('#')) {
            let fields: Vec<&str> = line.splitn(3, " | ").map(str::trim).collect();
            let (limit, name) = (fields[0].parse::<u128>().unwrap(), fields[1]);
            let text =
                values.iter().fold(fields[2].to_owned(), |text, it| text.replace(*it.0, it.1));
            let (bucket, request) = parse_request(&text);

            let (trips, response) = count(deployment, Box::pin(client.s3(bucket, request))).await;

            println!("{trips:>2} | {name}");
            let response = response.unwrap();
            if has_error(&response) {
                failures.push(format!("{name}: {} {:?}", response.status, response.body));
            } else if trips > limit {
                failures.push(format!("{name}: round trips grew from {limit} to {trips}"));
            }
            let document = XmlElement::parse(&response.body).ok();
            let upload = document.and_then(|it| it.text_of("UploadId").map(str::to_owned));
            values.extend(upload.map(|it| ("$UPLOAD", it)));
            values.extend(response.header("etag").map(|it| ("$ETAG", it)));
            values.extend(response.header("x-amz-version-id").map(|it| ("$VERSION", it)));
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    });
}

#[test]
fn concurrent_batch_deletions_share_slots_and_do_not_delay_a_small_one() {
    run(async |deployment, client| {
        let delete = |keys: Range<u32>| {
            let request = S3Request::bucket(Method::POST).query("delete", "");
            Box::pin(send(client, request.bytes(deletion_of(keys))))
        };
        let large = join_all((1..=10).map(|it| delete(it * 150..(it + 1) * 150)));
        let small = async {
            deployment.time.sleep(ROUND_TRIP / 2).await;
            count(deployment, delete(0..1)).await
        };

        let ((large, _), (small, _)) = futures_util::join!(count(deployment, large), small);

        // The ten requests have 266 slots for 1,500 keys. A key may also wait for its lock stripe.
        assert!((6..=8).contains(&large) && small <= 2, "{large} and {small} round trips");
    });
}

fn self_copy(condition: &str, etag: &str) -> S3Request {
    S3Request::new(Method::PUT, "k")
        .header("x-amz-copy-source", "plain/k")
        .header("x-amz-metadata-directive", "REPLACE")
        .header("x-amz-meta-note", condition)
        .header(condition, etag)
}

#[test]
fn conditional_self_copy_keeps_the_body_and_is_atomic() {
    const BYTES: usize = 200_000;
    run(async |deployment, client| {
        let put = |bytes: usize| S3Request::new(Method::PUT, "k").bytes(vec![7_u8; bytes]);
        for condition in ["if-match", "x-amz-copy-source-if-match"] {
            let etag = send(client, put(BYTES)).await.header("etag").unwrap();
            deployment.time.sleep(Duration::from_secs(2)).await;

            let sent = cost_of(send(client, self_copy(condition, &etag))).await.total.bytes_sent;

            assert!(sent < BYTES as u64 / 4, "{condition}: {sent} bytes were sent");
            let read = send(client, S3Request::new(Method::GET, "k")).await;
            assert_eq!(read.header("x-amz-meta-note").as_deref(), Some(condition));
            assert!(read.body == vec![7_u8; BYTES]);

            // The overwrite follows the copy's read on every replica, and precedes its write.
            let overwrite = async {
                deployment.time.sleep(ROUND_TRIP / 4).await;
                send(client, put(1)).await
            };
            let copy = Box::pin(client.s3("plain", self_copy(condition, &etag)));
            let status = futures_util::join!(copy, overwrite).0.unwrap().status;
            assert_eq!(status, StatusCode::PRECONDITION_FAILED, "a copy changed another object");
        }
    });
}
