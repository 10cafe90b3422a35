//! Directed tests of key-value entries in whole clusters: sloppy writes, backups and restores.

use std::time::Duration;

use http::{Method, StatusCode};
use serde_json::Value;

use quorate_base::types::{Key, NodeId};
use quorate_cluster::tables::{Level, RepairSettings};
use quorate_network::client::s3::S3Request;
use quorate_node::config::Config;
use quorate_registry::identities::Secret;
use quorate_registry::{RemoteBucket, Target};
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::{ACCESS_KEY, Deployment, REGION, SECRET_KEY, Site};
use quorate_simulation::world::{WorldOptions, simulate};
use quorate_sync::sites::SetPlacementRequest;
use quorate_values::{KvChange, KvWrite, Values};

const BUCKET: &str = "data";
const ENTRY: &str = "data/k";
const EVENTUAL: (&str, &str) = ("x-quorate-level", "eventual");
/// The number of seconds after which a tombstone has been purged.
const PURGE_SECONDS: u64 = 120;

/// The role of the cluster `west`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum West {
    Separate,
    Copy,
}

/// Two clusters that have [`BUCKET`].
struct Pair {
    deployment: Deployment,
    east: Site,
    west: Site,
}

fn with_pair(east_nodes: u8, role: West, test: impl AsyncFnOnce(&Pair)) {
    simulate(Box::pin(async {
        let pair = Box::pin(Pair::start(east_nodes, role)).await;
        Box::pin(test(&pair)).await;
        assert_eq!(pair.deployment.shut_down(), Vec::<String>::new());
    }))
    .unwrap();
}

impl Pair {
    async fn start(east_nodes: u8, role: West) -> Self {
        let repair = RepairSettings {
            interval: Duration::from_secs(10),
            purge_lag: Duration::from_secs(40),
        };
        let options =
            |nodes| ClusterOptions { nodes, repair, partitions: 8, ..ClusterOptions::default() };
        let clusters = [("east", options(east_nodes)), ("west", options(1))];
        let world =
            WorldOptions { blocking_max: Duration::from_millis(4), ..WorldOptions::default() };
        let deployment =
            Deployment::start(Seed(1), &clusters, (&Config::default(), world)).await.unwrap();
        deployment.join(if role == West::Copy { 2 } else { 1 }).await.unwrap();
        let (east, west) = (deployment.clusters[0].clone(), deployment.clusters[1].clone());
        let create = || S3Request::bucket(Method::PUT).header("x-quorate-kv", "siblings");
        send(&east, create()).await;
        if role == West::Copy {
            let request = SetPlacementRequest {
                copies: Some(["west".to_owned()].into()),
                mode: None,
                stale_reads: None,
            };
            east.command(|node| async move {
                node.placements().configure_placement(BUCKET, request).await
            })
            .await
            .unwrap();
        } else {
            send(&west, create()).await;
            let registry = east.cluster.node(east.cluster.members()[0]).unwrap().registry().clone();
            assert!(registry.await_sloppy_values(&registry.bucket(BUCKET).unwrap()).await);
        }
        deployment.time.sleep(Duration::from_secs(8)).await;
        Self { deployment, east, west }
    }

    async fn sleep(&self, seconds: u64) {
        self.deployment.time.sleep(Duration::from_secs(seconds)).await;
    }

    /// Replicates the bucket and its deletions to `west`.
    async fn back_up(&self) {
        let s3 = RemoteBucket {
            bucket: BUCKET.to_owned(),
            region: REGION.to_owned(),
            access_key_id: ACCESS_KEY.to_owned(),
            secret_access_key: Secret(SECRET_KEY.to_owned()),
        };
        let target = Target {
            s3: Some(s3),
            ..Target::new("backup", "https://west-1".parse().unwrap()).open_to_all()
        };
        self.east
            .command(|node| async move { node.registry().add_target(target).await })
            .await
            .unwrap();
        let xml = "<ReplicationConfiguration>\
                   <Rule><Status>Enabled</Status><Priority>1</Priority><Filter></Filter>\
                   <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
                   <Destination><Bucket>arn:aws:s3:::backup</Bucket></Destination></Rule>\
                   </ReplicationConfiguration>";
        send(&self.east, S3Request::bucket(Method::PUT).query("replication", "").bytes(xml)).await;
        self.sleep(5).await;
    }

    async fn has_caught_up(&self) -> bool {
        let services = self.east.services().unwrap();
        let report = Box::pin(services.replicator().unwrap().report(None)).await.unwrap();
        report.replications[0].caught_up
    }

    async fn assert_backup_becomes(&self, expected: &str) {
        self.sleep(45).await;
        assert!(self.has_caught_up().await);
        assert_eq!(read(&self.west).await, expected);
    }

    /// Adds `tea` with a long TTL on only one node of `east`, which then crashes.
    async fn strand_write_on(&self, node: NodeId) {
        let (members, network) = (self.east.cluster.members(), self.east.cluster.world().network());
        let others = members.iter().filter(|it| **it != node);
        let links: Vec<_> = others.flat_map(|it| [(node, *it), (*it, node)]).collect();
        for (from, to) in &links {
            network.cut(*from, *to);
        }
        self.sleep(15).await;
        // The frontend of an isolated node would reject the request once its lease has ended.
        let gateway = self.east.cluster.node(node).unwrap();
        let (bucket, key) = (gateway.registry().bucket(BUCKET).unwrap(), "k".to_owned());
        let change = KvChange::Members { add: ["tea".to_owned()].into(), remove: [].into() };
        let mut write = KvWrite::new(change, Level::Eventual);
        write.ttl = Some(Duration::from_secs(3_600));
        gateway.catalog.kv().write(&bucket, &Key::new(key).unwrap(), write).await.unwrap();
        drop(gateway);
        self.east.cluster.crash(node);
        for (from, to) in links {
            network.heal(from, to);
        }
    }

    /// Starts `east` from the disks that it has, and adds `tea` before it can reach `west`.
    async fn write_before_detection(&self) {
        self.deployment.internet.cut("east", "west");
        self.deployment.internet.cut("west", "east");
        self.east.start();
        self.sleep(20).await;
        add(&self.east, 0, &[], "tea").await;
        self.deployment.internet.heal();
        self.sleep(60).await;
    }
}

async fn send(site: &Site, request: S3Request) {
    Box::pin(site.client(0).s3_ok(BUCKET, request)).await.unwrap();
}

async fn enable_versioning(site: &Site) {
    let xml = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    send(site, S3Request::bucket(Method::PUT).query("versioning", "").bytes(xml)).await;
}

async fn add(site: &Site, node: u64, headers: &[(&str, &str)], member: &str) {
    let body = format!(r#"{{"add":["{member}"]}}"#);
    let response = site.client(node).kv((Method::POST, ENTRY), headers, &body).await.unwrap();
    assert!(response.status.is_success(), "{:?}", response.body);
}

async fn delete(site: &Site) {
    let response = site.client(0).kv((Method::DELETE, ENTRY), &[], "").await.unwrap();
    assert!(response.status.is_success(), "{:?}", response.body);
}

/// Returns the members of the set, separated by spaces.
async fn read(site: &Site) -> String {
    let response = site.client(0).kv((Method::GET, ENTRY), &[], "").await.unwrap();
    if response.status == StatusCode::NOT_FOUND {
        return String::new();
    }
    assert_eq!(response.status, StatusCode::OK, "{:?}", response.body);
    let body: Value = serde_json::from_slice(&response.body).unwrap();
    serde_json::from_value::<Vec<String>>(body["value"].clone()).unwrap().join(" ")
}

#[test]
fn expiry_waits_for_a_renewal_on_a_fallback_node() {
    with_pair(4, West::Separate, async |pair| {
        let node = pair.east.node().unwrap();
        let (bucket, key) =
            (node.registry().bucket(BUCKET).unwrap(), Key::new(bytes::Bytes::from("k")).unwrap());
        let fallback = node.catalog.locate(&bucket, &key).await.unwrap().fallbacks[0];
        drop(node);
        add(&pair.east, 0, &[("x-quorate-ttl", "30")], "milk").await;
        pair.strand_write_on(fallback).await;
        pair.sleep(25).await;

        pair.east.start();
        pair.sleep(30).await;

        assert_eq!(read(&pair.east).await, "milk tea");
    });
}

#[test]
fn backup_has_not_caught_up_while_a_node_with_the_only_entry_is_down() {
    with_pair(3, West::Separate, async |pair| {
        pair.back_up().await;
        add(&pair.east, 0, &[], "milk").await;
        delete(&pair.east).await;
        pair.sleep(5).await;
        assert!(pair.has_caught_up().await);

        pair.strand_write_on(pair.east.cluster.members()[2]).await;

        assert!(!pair.has_caught_up().await);
        pair.east.start();
        pair.assert_backup_becomes("tea").await;
    });
}

#[test]
fn first_entry_for_a_backup_needs_a_quorum() {
    with_pair(3, West::Separate, async |pair| {
        pair.back_up().await;
        let members = pair.east.cluster.members();
        pair.east.cluster.crash(members[2]);
        pair.sleep(15).await;
        assert!(pair.has_caught_up().await);
        pair.east.cluster.crash(members[1]);

        let client = pair.east.client(0);
        let response = client.kv((Method::POST, ENTRY), &[EVENTUAL], r#"{"add":["tea"]}"#).await;

        assert_eq!(response.unwrap().status, StatusCode::SERVICE_UNAVAILABLE);
    });
}

#[test]
fn backfill_copies_the_entry_of_a_node_that_was_down() {
    with_pair(3, West::Separate, async |pair| {
        pair.strand_write_on(pair.east.cluster.members()[2]).await;
        pair.back_up().await;
        assert!(!pair.has_caught_up().await);

        pair.east.start();

        pair.assert_backup_becomes("tea").await;
    });
}

#[test]
fn deletion_waits_for_a_target_that_has_stopped_receiving_entries() {
    with_pair(1, West::Separate, async |pair| {
        pair.back_up().await;
        add(&pair.east, 0, &[], "milk").await;
        pair.assert_backup_becomes("milk").await;
        // The target receives plain requests while the versioning states differ.
        enable_versioning(&pair.east).await;

        delete(&pair.east).await;
        pair.sleep(PURGE_SECONDS).await;

        assert!(!pair.has_caught_up().await);
        enable_versioning(&pair.west).await;
        pair.assert_backup_becomes("").await;
    });
}

#[test]
fn write_at_a_restored_site_revives_no_deleted_member() {
    with_pair(1, West::Copy, async |pair| {
        add(&pair.east, 0, &[], "milk").await;
        pair.sleep(5).await;
        let copy = pair.east.cluster.cold_copy();
        pair.east.start();
        pair.sleep(20).await;
        delete(&pair.east).await;
        pair.sleep(PURGE_SECONDS).await;

        pair.east.cluster.restore(copy);
        pair.write_before_detection().await;

        assert_eq!(read(&pair.west).await, "tea");
    });
}

#[test]
fn write_at_a_restored_site_joins_the_writes_from_before_and_after_the_backup() {
    with_pair(1, West::Copy, async |pair| {
        add(&pair.east, 0, &[], "milk").await;
        pair.sleep(5).await;
        let copy = pair.east.cluster.cold_copy();
        pair.east.start();
        pair.sleep(20).await;
        add(&pair.east, 0, &[], "rice").await;
        pair.sleep(5).await;

        pair.east.cluster.restore(copy);
        pair.write_before_detection().await;

        assert_eq!(read(&pair.west).await, "milk rice tea");
    });
}

#[test]
fn backup_has_caught_up_with_additional_members_but_not_with_missing_ones() {
    with_pair(1, West::Separate, async |pair| {
        pair.back_up().await;
        add(&pair.east, 0, &[], "milk").await;
        pair.sleep(5).await;
        let services = pair.east.services().unwrap();
        let replicator = services.replicator().unwrap();

        for (change, has_caught_up) in
            [(r#"{"add":["tea"]}"#, true), (r#"{"remove":["milk"]}"#, false)]
        {
            let response =
                pair.west.client(0).kv((Method::POST, ENTRY), &[], change).await.unwrap();
            assert!(response.status.is_success(), "{:?}", response.body);
            replicator.verify_replicas(BUCKET, serde_json::from_str("{}").unwrap()).unwrap();
            pair.sleep(5).await;

            assert_eq!(replicator.latest_verification(BUCKET).unwrap().targets[0].differing, 1);
            assert_eq!(pair.has_caught_up().await, has_caught_up, "after {change}");
        }
    });
}
