//! Tests of a node that ends while its process continues: it finishes its requests without its disk,
//! and then frees everything.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, join4};
use http::{Method, StatusCode};
use quorate_base::env::deadline_in;
use quorate_base::types::NodeId;
use quorate_cluster::membership::MEMBERSHIP_SERVICE;
use quorate_network::client::s3::S3Request;
use quorate_network::net::PeerError;
use quorate_node::Services;
use quorate_node::config::Config;
use quorate_registry::Target;
use quorate_simulation::cluster::{Cluster, ClusterOptions, Speed, Volume};
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::{Client, Deployment, Site, WEBHOOK};
use quorate_simulation::world::{WorldOptions, simulate};

const BUCKET: &str = "data";
/// The sizes of an inline, a small, a streamed and an erasure-coded body.
const SIZES: [usize; 4] = [100, 2_000, 20_000, 600 << 10];
/// The keys for which conditional writers compete. The failing node stores some of them.
const COUNTERS: [&str; 4] = ["a", "b", "c", "d"];

/// Starts one site for each name, with the bucket [`BUCKET`] at the first.
async fn start(seed: u64, code: &str, names: &[&'static str]) -> Deployment {
    let code = Some(code.parse().unwrap());
    let options = ClusterOptions { nodes: 4, partitions: 16, code, ..<_>::default() };
    let clusters: Vec<_> = names.iter().map(|name| (*name, options)).collect();
    let settings = (&Config::default(), WorldOptions::default());
    let deployment = Box::pin(Deployment::start(Seed(seed), &clusters, settings)).await.unwrap();
    Box::pin(deployment.join(names.len())).await.unwrap();
    deployment.time.sleep(Duration::from_secs(10)).await;
    deployment.clusters[0].client(0).s3_ok(BUCKET, S3Request::bucket(Method::PUT)).await.unwrap();
    deployment.time.sleep(Duration::from_secs(5)).await;
    deployment
}

async fn get(client: &Client, key: &str) -> Bytes {
    client.s3_ok(BUCKET, S3Request::new(Method::GET, key)).await.unwrap().body
}

async fn put_and_get(client: &Client, round: u8) {
    for size in SIZES {
        let (key, body) = (format!("object-{size}"), vec![round; size]);
        client.s3_ok(BUCKET, S3Request::new(Method::PUT, &key).bytes(body.clone())).await.unwrap();
        assert!(get(client, &key).await == body);
    }
}

async fn upload_and_get(client: &Client, round: u8) {
    let (request, body) = (|method| S3Request::new(method, "upload"), vec![round; SIZES[3]]);
    let created = client.s3_ok(BUCKET, request(Method::POST).query("uploads", "")).await.unwrap();
    let created = String::from_utf8_lossy(&created.body).into_owned();
    let id = created.split_once("<UploadId>").unwrap().1.split_once('<').unwrap().0;
    let part = request(Method::PUT).query("partNumber", "1").query("uploadId", id);
    let part = client.s3_ok(BUCKET, part.bytes(body.clone())).await.unwrap();
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>\
         </CompleteMultipartUpload>",
        part.headers["etag"].to_str().unwrap()
    );
    client.s3_ok(BUCKET, request(Method::POST).query("uploadId", id).bytes(parts)).await.unwrap();
    assert!(get(client, "upload").await == body);
}

/// Appends one byte to `key` by compare-and-swap, and returns the number of bytes that it has added.
async fn increment(client: &Client, key: &str) -> usize {
    let old = client.s3_ok(BUCKET, S3Request::new(Method::GET, key)).await.unwrap();
    let put = S3Request::new(Method::PUT, key).header("if-match", &old.headers["etag"]);
    let response = client.s3(BUCKET, put.bytes(vec![1; old.body.len() + 1])).await.unwrap();
    match response.status {
        StatusCode::OK => 1,
        StatusCode::PRECONDITION_FAILED | StatusCode::CONFLICT => 0,
        status => panic!("{status}: {:?}", response.body),
    }
}

/// Runs all kinds of requests through the first node, and calls `fail` while they are in flight. Every
/// request must have a definite result.
async fn serve_during(deployment: &Deployment, delay: Duration, fail: impl FnOnce()) {
    let (site, time) = (&deployment.clusters[0], deployment.time);
    let client = &site.client(0);
    for key in COUNTERS {
        client.s3_ok(BUCKET, S3Request::new(Method::PUT, key).bytes("")).await.unwrap();
    }
    // A node that misses the registration of the erasure code authorizes no further request.
    put_and_get(client, 0).await;
    let failed_at = time.elapsed() + delay;
    // Each client continues until it has begun two rounds after the failure.
    let rounds = || {
        let mut late = 0;
        (0..u8::MAX).take_while(move |_| {
            late += u8::from(time.elapsed() > failed_at);
            late <= 2
        })
    };
    let writer = async |key: &str, member: u64| {
        let mut added = 0;
        for _ in rounds() {
            added += increment(&site.client(member), key).await;
        }
        added
    };
    let counter = async |key: &str| {
        let added: usize = join_all([0, 0, 1].map(|it| writer(key, it))).await.into_iter().sum();
        assert!(added > 0 && get(client, key).await.len() == added, "{key} lacks {added} writes");
    };
    let objects = async {
        for round in rounds() {
            put_and_get(client, round).await;
        }
    };
    let uploads = async {
        for round in rounds() {
            upload_and_get(client, round).await;
        }
    };
    let fault = async {
        time.sleep(delay).await;
        fail();
    };
    let counters = join_all(COUNTERS.map(|key| Box::pin(counter(key))));
    join4(counters, Box::pin(objects), Box::pin(uploads), fault).await;
}

/// Returns the contents of a machine's segment files.
fn segments(cluster: &Cluster, node: NodeId) -> BTreeMap<String, Vec<u8>> {
    let files = cluster.segment_files(node).into_iter();
    files.map(|(disk, name)| (name.clone(), disk.bytes(&name))).collect()
}

fn hang_first_node(site: &Site) {
    let id = site.node().unwrap().coordinator.context().node;
    for volume in [Volume::Metadata, Volume::Segments] {
        site.cluster.set_speed(id, volume, Speed::Hung);
    }
}

/// Runs `test` on several clusters, each with another delay until the failure. The first erasure-coded
/// write widens the bucket, so the layout changes several times after the failure.
fn at_several_moments(test: impl AsyncFn(&Deployment, Duration)) {
    for seed in 1..=4 {
        simulate(Box::pin(async {
            let deployment = start(seed, "2+2", &["one"]).await;
            Box::pin(test(&deployment, Duration::from_millis(37 * seed))).await;
            assert_eq!(deployment.shut_down(), [""; 0]);
        }))
        .unwrap();
    }
}

#[test]
fn node_without_its_disk_finishes_all_requests_and_writes_nothing() {
    at_several_moments(async |deployment, delay| {
        let site = &deployment.clusters[0];
        let (node, cluster) = (site.node().unwrap(), &site.cluster);
        let (id, mut stored) = (node.coordinator.context().node, None);

        let abandon = || {
            node.abandon_disk("the disk has vanished");
            stored = Some((cluster.rows(id), segments(cluster, id)));
        };
        serve_during(deployment, delay, abandon).await;
        deployment.time.sleep(Duration::from_secs(70)).await;

        let (rows, files) = stored.unwrap();
        // Rows may still expire, which takes no write.
        assert!(cluster.rows(id).iter().all(|(key, value)| rows.get(key) == Some(value)));
        assert!(segments(cluster, id) == files);
        Box::pin(put_and_get(&site.client(0), 0)).await;
    });
}

#[test]
fn node_with_a_hung_disk_finishes_all_requests() {
    at_several_moments(async |deployment, delay| {
        serve_during(deployment, delay, || hang_first_node(&deployment.clusters[0])).await;
    });
}

#[test]
fn upload_succeeds_if_a_hung_disk_cannot_record_its_erasure_code() {
    simulate(Box::pin(async {
        let deployment = start(1, "2+1", &["one"]).await;
        let (site, body) = (&deployment.clusters[0], vec![1; SIZES[3]]);
        hang_first_node(site);

        let request = S3Request::new(Method::PUT, "first").bytes(body.clone());
        site.client(0).s3_ok(BUCKET, request).await.unwrap();

        // The first node has missed a change of the registry, so it authorizes no further request.
        assert!(get(&site.client(1), "first").await == body);
        assert_eq!(deployment.shut_down(), [""; 0]);
    }))
    .unwrap();
}

/// A function that returns the number of strong references to a component.
type References = Box<dyn Fn() -> usize>;

fn references<T: ?Sized + 'static>(component: &Arc<T>) -> References {
    let weak = Arc::downgrade(component);
    Box::new(move || weak.strong_count())
}

fn components(services: &Services) -> Vec<(&'static str, References)> {
    let (node, environment) = (services.node(), services.node().environment());
    vec![
        ("node", references(node)),
        ("metadata store", references(&environment.meta)),
        ("data directory", references(&environment.disk)),
        ("segment directory", references(&environment.segments)),
        ("context", references(node.coordinator.context())),
        ("replica", references(node.coordinator.replica())),
        ("transport", references(node.coordinator.transport())),
        ("membership", references(&node.membership)),
        ("gossip", references(node.membership.gossip())),
        ("layout", references(node.membership.holder())),
        ("hints", references(&node.hints)),
        ("repair", references(&node.repair)),
        ("object monitor", references(&node.object_monitor)),
        ("placements", references(node.placements())),
        ("replicator", references(services.replicator().unwrap())),
        ("importer", references(services.importer().unwrap())),
    ]
}

/// Uses the notifications, objects, uploads and values of the first node.
async fn use_all_frontends(site: &Site) {
    let client = site.client(0);
    let target = Target::new("hook", format!("https://{WEBHOOK}/").parse().unwrap()).open_to_all();
    let added = site.command(|node| async move { node.registry().add_target(target).await });
    let rules = format!(
        "<NotificationConfiguration><QueueConfiguration><Queue>{}</Queue>\
         <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>",
        Box::pin(added).await.unwrap().arn()
    );
    let request = S3Request::bucket(Method::PUT).query("notification", "").bytes(rules);
    client.s3_ok(BUCKET, request).await.unwrap();
    Box::pin(put_and_get(&client, 1)).await;
    Box::pin(upload_and_get(&client, 1)).await;
    for (path, body) in [("values?kv=strong", ""), ("values/key", "value")] {
        let response = client.kv((Method::PUT, path), &[], body).await.unwrap();
        assert!(response.status.is_success(), "{}: {:?}", response.status, response.body);
    }
}

#[test]
fn released_node_is_freed_and_its_disk_opens_again() {
    simulate(Box::pin(async {
        let deployment = start(1, "2+2", &["one", "two"]).await;
        let site = &deployment.clusters[0];
        Box::pin(use_all_frontends(site)).await;
        deployment.time.sleep(Duration::from_secs(70)).await;
        let (node, watched) = (site.node().unwrap(), components(&site.services().unwrap()));
        let id = node.coordinator.context().node;

        node.release();

        // The simulated network drops the handler at a crash, but a real transport keeps it.
        let peer = site.cluster.node(site.cluster.members()[1]).unwrap();
        let deadline = deadline_in(&*peer.environment().clock, Duration::from_secs(5));
        let transport = peer.coordinator.transport();
        let response = transport.call(id, MEMBERSHIP_SERVICE, Vec::new().into(), deadline).await;
        let Err(PeerError::Refused { reason, .. }) = response else { panic!("{response:?}") };
        assert_eq!(reason, "the node has stopped serving");
        drop(node);
        site.cluster.start(id);
        deployment.time.sleep(Duration::from_secs(30)).await;

        let counts = watched.iter().map(|(name, references)| (*name, references()));
        assert_eq!(counts.filter(|it| it.1 > 0).collect::<Vec<_>>(), [], "still referenced");
        Box::pin(put_and_get(&site.client(0), 2)).await;
        assert_eq!(deployment.shut_down(), [""; 0]);
    }))
    .unwrap();
}
