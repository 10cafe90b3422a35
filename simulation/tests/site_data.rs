//! Lost data at a site or in a backup: its report, its healing, and the copies that must outlive it.

mod compression;
mod verification;

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use quorate_blob::BlobRepairSettings;
use quorate_catalog::CatalogLimits;
use quorate_delivery::{
    ChangeDelivery, CheckDepth, DamagedBody, DataCursor, DataQuery, DigestScope, ReplicaData,
    ReplicaRights, ReplicaSender,
};
use quorate_network::client::HttpResponse;
use quorate_network::client::s3::S3Request;
use quorate_node::config::Config;
use quorate_registry::identities::Secret;
use quorate_registry::{RemoteBucket, Target};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::entropy::Seed;
use quorate_simulation::scenario::packs::keys_of_one_shard;
use quorate_simulation::sites::{ACCESS_KEY, Deployment, REGION, SECRET_KEY, Site};
use quorate_simulation::world::{WorldOptions, simulate};
use quorate_store::Family;
use quorate_sync::bucket_replication::recorded_damage;
use quorate_sync::sites::{
    CopyComparison, CopyCondition, CopyStatus, PlacementProblem, Removal, SetPlacementRequest,
    SiteError, SwitchKind, SwitchRequest, VerifyCopiesRequest,
};

const BUCKET: &str = "data";
const TIMEOUT: Duration = Duration::from_secs(120);
/// Sizes that are stored inline, as one small extent and as a streamed extent.
const SIZES: [usize; 3] = [100, 2_000, 9_000];
const DEEP: VerifyCopiesRequest = VerifyCopiesRequest { repair: false, deep: true };
const REPAIR: VerifyCopiesRequest = VerifyCopiesRequest { repair: true, deep: false };

/// The clusters `east` and `west`, and the versions that were written to `east`.
struct Pair {
    all: Deployment,
    /// The key, the data and the response to a HEAD of each version.
    versions: Vec<(String, Bytes, HttpResponse)>,
}

fn one_node() -> ClusterOptions {
    let upkeep = BlobRepairSettings { scrub_interval: Duration::ZERO, ..<_>::default() };
    ClusterOptions { nodes: 1, partitions: 8, upkeep, ..ClusterOptions::default() }
}

fn with_pair(west: ClusterOptions, test: impl AsyncFnOnce(&mut Pair, [&Site; 2]) -> Result<()>) {
    let run = async move {
        let (clusters, mut config) = ([("east", one_node()), ("west", west)], Config::default());
        config.packing.age = Duration::from_secs(4);
        let all = Deployment::start(Seed(1), &clusters, (&config, WorldOptions::default())).await?;
        let (sites, mut pair) = (all.clusters.clone(), Pair { all, versions: Vec::new() });
        let result = Box::pin(test(&mut pair, [&sites[0], &sites[1]])).await;
        assert_eq!(pair.all.shut_down(), Vec::<String>::new());
        result
    };
    simulate(Box::pin(run)).unwrap().unwrap();
}

async fn send(site: &Site, request: S3Request) -> Result<HttpResponse> {
    Box::pin(site.client(0).s3_ok(BUCKET, request)).await
}

fn locked_bucket() -> S3Request {
    S3Request::bucket(Method::PUT).header("x-amz-bucket-object-lock-enabled", "true")
}

/// Returns a request with the encryption that the start of the key names.
fn request(method: Method, key: &str) -> S3Request {
    let (is_put, request) = (method == Method::PUT, S3Request::new(method, key));
    let name = "x-amz-server-side-encryption";
    match key.split('/').next() {
        Some(algorithm @ ("AES256" | "aws:kms")) if is_put => request.header(name, algorithm),
        Some("customer") => request
            .header(&format!("{name}-customer-algorithm"), "AES256")
            .header(&format!("{name}-customer-key"), "a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=")
            .header(&format!("{name}-customer-key-md5"), "mT2HRsMGJ5IX5C+0rreZ8Q=="),
        _ => request,
    }
}

fn keys_of_all_kinds() -> Vec<(String, usize)> {
    let kinds = ["plain", "AES256", "aws:kms", "customer"];
    kinds.iter().flat_map(|kind| SIZES.map(|size| (format!("{kind}/{size}"), size))).collect()
}

async fn set_copies(site: &Site, copies: &[&str]) -> Result<()> {
    let copies = Some(copies.iter().map(ToString::to_string).collect());
    let request = SetPlacementRequest { copies, mode: None, stale_reads: Some(true) };
    site.node()?.placements().configure_placement(BUCKET, request).await?;
    Ok(())
}

async fn copy_status(site: &Site) -> Result<Option<CopyStatus>> {
    Ok(Box::pin(site.node()?.placements().show_placement(BUCKET)).await?.copies.pop())
}

async fn verify(site: &Site, request: VerifyCopiesRequest) -> Result<CopyComparison> {
    loop {
        let mut report = site.node()?.placements().verify_copies(BUCKET, request).await?;
        if let Some(comparison) = report.copies.pop() {
            return Ok(comparison);
        }
    }
}

impl Pair {
    async fn sleep(&self, seconds: u64) {
        self.all.time.sleep(Duration::from_secs(seconds)).await;
    }

    async fn create_copy(&self, bucket: S3Request) -> Result<()> {
        Box::pin(self.all.join(2)).await?;
        send(&self.all.clusters[0], bucket).await?;
        set_copies(&self.all.clusters[0], &["west"]).await?;
        self.await_copy(Some(CopyCondition::Ready)).await
    }

    async fn create_backup(&self) -> Result<()> {
        Box::pin(self.create_backup_in(locked_bucket())).await
    }

    async fn create_backup_in(&self, destination: S3Request) -> Result<()> {
        Box::pin(self.all.join(1)).await?;
        send(&self.all.clusters[0], locked_bucket()).await?;
        send(&self.all.clusters[1], destination).await?;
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
        let east = &self.all.clusters[0];
        east.command(|node| async move { node.registry().add_target(target).await }).await?;
        let rules = "<ReplicationConfiguration><Rule><Status>Enabled</Status><Priority>1</Priority>\
                     <Filter></Filter><DeleteMarkerReplication><Status>Enabled</Status>\
                     </DeleteMarkerReplication><Destination><Bucket>arn:aws:s3:::backup</Bucket>\
                     </Destination></Rule></ReplicationConfiguration>";
        send(east, S3Request::bucket(Method::PUT).query("replication", "").bytes(rules)).await?;
        Ok(())
    }

    async fn await_copy(&self, expected: Option<CopyCondition>) -> Result<()> {
        let check = async || {
            let status = copy_status(&self.all.clusters[0]).await?;
            ensure!(status.as_ref().map(|it| it.condition) == expected, "{expected:?}: {status:?}");
            Ok(())
        };
        self.all.eventually(TIMEOUT, check).await
    }

    async fn remember(&mut self, key: &str, data: Bytes) -> Result<()> {
        let head = send(&self.all.clusters[0], request(Method::HEAD, key)).await?;
        self.versions.push((key.to_owned(), data, head));
        Ok(())
    }

    /// Writes a version with a legal hold.
    async fn put(&mut self, key: &str, size: usize) -> Result<()> {
        let data = Bytes::from(format!("<{:02}>", self.versions.len()).repeat(size / 4));
        let put = request(Method::PUT, key).header("x-amz-object-lock-legal-hold", "ON");
        send(&self.all.clusters[0], put.bytes(data.clone())).await?;
        self.remember(key, data).await
    }

    /// Writes a noncurrent and a current version of each kind.
    async fn put_all_kinds(&mut self) -> Result<()> {
        for (key, size) in [keys_of_all_kinds(), keys_of_all_kinds()].concat() {
            self.put(&key, size).await?;
        }
        self.sleep(5).await;
        Ok(())
    }

    /// Checks that `site` itself serves every version as it was written.
    async fn check(&self, site: &Site) -> Result<()> {
        for (key, data, head) in &self.versions {
            let version = head.header("x-amz-version-id");
            let get = request(Method::GET, key).optional_query("versionId", version.as_deref());
            let read = send(site, get).await;
            let problem = read.as_ref().err().map(ToString::to_string);
            let is_intact = read.as_ref().is_ok_and(|it| it.body == *data);
            ensure!(is_intact, "a version is lost at {}: {key}: {problem:?}", site.name);
            let read = read?;
            for name in [
                "etag",
                "last-modified",
                "x-amz-object-lock-legal-hold",
                "x-amz-server-side-encryption",
                "x-quorate-served-by",
            ] {
                assert_eq!(read.header(name), head.header(name), "{name} of {key}");
            }
        }
        Ok(())
    }

    async fn lose_segments(&self, site: &Site) {
        let members = site.cluster.members();
        site.kill();
        for node in members {
            site.cluster.segment_files(node).iter().for_each(|(disk, name)| disk.lose(name));
        }
        site.start();
        self.sleep(8).await;
    }

    /// Replaces or removes each row of a family on a site's only node.
    async fn edit_rows(&self, site: &Site, family: Family, value: Option<&'static [u8]>) {
        let node = site.cluster.members()[0];
        let rows = site.cluster.rows(node).into_iter().filter_map(|(key, stored)| {
            let stored = if key.0 == family { Bytes::from_static(value?) } else { stored };
            Some((key, stored))
        });
        site.cluster.put_back(node, rows.collect());
        site.start();
        self.sleep(8).await;
    }
}

/// Corrupts the first version that was written, which no node notices before it reads it.
fn rot(site: &Site) {
    let mut is_stored = false;
    for (disk, name) in
        site.cluster.members().into_iter().flat_map(|it| site.cluster.segment_files(it))
    {
        let bytes = disk.bytes(&name);
        for position in (0..bytes.len()).filter(|it| bytes[*it..].starts_with(b"<00><00>")) {
            disk.flip_bit(&name, position, 0);
            is_stored = true;
        }
    }
    assert!(is_stored, "{} does not store the version", site.name);
}

/// Flips a bit in every row that embeds the first version, and restarts the site.
fn rot_version_rows(site: &Site) {
    for node in site.cluster.members() {
        let mut rows = site.cluster.rows(node);
        for (_, row) in rows.iter_mut().filter(|(key, _)| key.0 == Family::Versions) {
            if let Some(position) = row.windows(8).position(|it| it == b"<00><00>") {
                let mut corrupt = row.to_vec();
                corrupt[position] ^= 1;
                *row = corrupt.into();
            }
        }
        site.cluster.put_back(node, rows);
    }
    site.start();
}

#[test]
fn sites_report_lost_data_and_heal_each_other() {
    with_pair(one_node(), async |pair, [east, west]| {
        pair.create_copy(locked_bucket()).await?;
        pair.put_all_kinds().await?;

        pair.lose_segments(west).await;
        pair.await_copy(Some(CopyCondition::Damaged)).await?;
        assert!(east.node()?.placements().problems().contains_key(&PlacementProblem::Differs));
        pair.await_copy(Some(CopyCondition::Ready)).await?;
        pair.check(west).await?;

        pair.lose_segments(east).await;
        assert_eq!(verify(west, VerifyCopiesRequest::default()).await?.differing_keys, 16);
        let repaired = verify(west, REPAIR).await?;
        assert_eq!(repaired.differing_keys, 0, "{repaired:?}");
        pair.check(east).await
    });
}

#[test]
fn source_and_backup_heal_each_other() {
    with_pair(one_node(), async |pair, [east, west]| {
        pair.create_backup().await?;
        pair.put_all_kinds().await?;

        for site in [west, east] {
            pair.lose_segments(site).await;
            assert!(pair.check(site).await.is_err());
            pair.all.eventually(TIMEOUT, async || pair.check(site).await).await?;
        }
        Ok(())
    });
}

#[test]
fn repair_resends_only_the_lost_objects_of_a_plain_backup() {
    with_pair(one_node(), async |pair, [east, west]| {
        pair.create_backup_in(S3Request::bucket(Method::PUT)).await?;
        for size in SIZES {
            send(east, request(Method::PUT, &size.to_string()).bytes("a".repeat(size))).await?;
        }
        pair.sleep(5).await;
        let (services, registry) = (east.services()?, east.node()?.registry().clone());
        let (replicator, bucket) =
            (services.replicator().unwrap(), registry.bucket(BUCKET).unwrap());
        let subscription = bucket.settings.subscriptions.iter().next().unwrap();
        let reports = async |expected: u64| {
            let count = recorded_damage(&registry, &bucket, subscription);
            ensure!(count == expected, "the health reports {count} lost versions, not {expected}");
            Ok(())
        };
        pair.lose_segments(west).await;
        pair.all.eventually(TIMEOUT, async || reports(2).await).await?;

        replicator.verify_replicas(BUCKET, serde_json::from_value(json!({"repair": true}))?)?;
        pair.sleep(30).await;

        let report = replicator.latest_verification(BUCKET)?;
        assert!(!report.in_sync, "a damaged backup is in sync");
        assert_eq!(report.targets.first().map(|it| it.queued), Some(2), "{report:?}");
        for size in SIZES {
            let read = send(west, request(Method::GET, &size.to_string())).await?;
            assert_eq!(read.body, "a".repeat(size));
        }
        pair.all.eventually(TIMEOUT, async || reports(0).await).await
    });
}

#[test]
fn appended_and_inline_bodies_are_healed() {
    with_pair(one_node(), async |pair, [east, west]| {
        pair.create_copy(S3Request::bucket(Method::PUT)).await?;
        for (key, size) in keys_of_all_kinds() {
            let (first, second) = ("a".repeat(size), "b".repeat(size));
            send(east, request(Method::PUT, &key).bytes(first.clone())).await?;
            let append =
                request(Method::PUT, &key).header("x-amz-write-offset-bytes", size.to_string());
            send(east, append.bytes(second.clone())).await?;
            pair.remember(&key, (first + &second).into()).await?;
        }
        pair.sleep(5).await;

        for site in [east, west] {
            pair.lose_segments(site).await;
            pair.edit_rows(site, Family::Inline, Some(b"rotten")).await;
            if site.name == east.name {
                // The refusal must not depend on object health having counted the loss.
                east.node()?.catalog.set_known_damage(<_>::default());
                let append =
                    request(Method::PUT, "plain/9000").header("x-amz-write-offset-bytes", "18000");
                let refusal = send(east, append.bytes("c".repeat(9_000))).await.map(|it| it.status);
                assert!(format!("{refusal:?}").contains("503"), "{refusal:?}");
            }
            let data = verify(east, VerifyCopiesRequest { deep: true, ..REPAIR }).await?.data;

            assert_eq!(data.as_ref().map(|it| (it.healed, it.damaged)), Some((12, 0)), "{data:?}");
            pair.check(site).await?;
        }
        Ok(())
    });
}

#[test]
fn noncurrent_inline_version_is_healed_on_all_replicas() {
    with_pair(ClusterOptions { nodes: 3, ..one_node() }, async |pair, [east, west]| {
        pair.create_copy(locked_bucket()).await?;
        pair.put("key", 100).await?;
        pair.put("key", 100).await?;
        pair.sleep(5).await;

        for site in [east, west] {
            rot_version_rows(site);
            pair.sleep(8).await;
            if site.name == west.name {
                // Once their own repair has failed, the replicas serve the record without its data.
                verify(east, VerifyCopiesRequest { deep: true, ..<_>::default() }).await?;
                pair.sleep(15).await;
            }
            let data = verify(east, VerifyCopiesRequest { deep: true, ..REPAIR }).await?.data;

            let counts = data.as_ref().map(|it| (it.healed, it.damaged));
            assert_eq!(counts, Some((1, 0)), "{}: {data:?}", site.name);
            pair.check(site).await?;
        }
        Ok(())
    });
}

#[test]
fn body_with_a_manifest_is_healed() {
    with_pair(one_node(), async |pair, [east, _]| {
        pair.create_copy(S3Request::bucket(Method::PUT)).await?;
        // Each append adds an extent, and a record lists at most 64.
        let mut data = String::new();
        for number in 0..66 {
            let piece = format!("<{number:02}>").repeat(1_100);
            let append = request(Method::PUT, "log")
                .header("x-amz-write-offset-bytes", data.len().to_string());
            data += &piece;
            send(east, append.bytes(piece)).await?;
        }
        pair.remember("log", data.into()).await?;
        pair.sleep(5).await;

        rot(east);
        let data = verify(east, VerifyCopiesRequest { deep: true, ..REPAIR }).await?.data;

        assert_eq!(data.as_ref().map(|it| (it.healed, it.damaged)), Some((1, 0)), "{data:?}");
        pair.check(east).await
    });
}

#[test]
fn packed_and_erasure_coded_bodies_are_healed() {
    let (code, limits) = ("2+1".parse().ok(), CatalogLimits::default());
    with_pair(
        ClusterOptions { nodes: 3, code, limits, ..one_node() },
        async |pair, [east, west]| {
            pair.create_copy(locked_bucket()).await?;
            let keys = keys_of_one_shard(17);
            for (index, key) in keys.iter().enumerate() {
                pair.put(key.as_str(), if index == 0 { 2_200_000 } else { 64 << 10 }).await?;
            }
            let are_coded = async || {
                let node = west.node()?;
                let bucket = node.registry().bucket(BUCKET).unwrap();
                for key in &keys[..2] {
                    let body = Box::pin(node.catalog.body_placement(&bucket, key)).await?;
                    ensure!(body.extents[0].extent.code.is_some(), "{key:?} is not erasure-coded");
                }
                Ok(())
            };
            pair.all.eventually(TIMEOUT, are_coded).await?;

            for site in [east, west] {
                pair.lose_segments(site).await;
                let data = verify(east, REPAIR).await?.data;

                assert_eq!(
                    data.as_ref().map(|it| (it.healed, it.damaged)),
                    Some((17, 0)),
                    "{data:?}"
                );
                pair.check(site).await?;
            }
            Ok(())
        },
    );
}

#[test]
fn only_a_deep_verification_finds_unnoticed_corruption() {
    with_pair(one_node(), async |pair, [east, west]| {
        pair.create_copy(locked_bucket()).await?;
        pair.put("key", 9_000).await?;
        pair.sleep(3).await;
        rot(west);

        assert_eq!(verify(east, VerifyCopiesRequest::default()).await?.differing_keys, 0);
        let found: Value = serde_json::to_value(verify(east, DEEP).await?.data)?;

        let version = pair.versions[0].2.header("x-amz-version-id");
        let expected = json!([{"key": "key", "version_id": version, "side": "destination"}]);
        assert_eq!(found["versions"], expected);
        Ok(())
    });
}

#[test]
fn move_deletes_nothing_that_the_new_home_has_not_read() {
    with_pair(one_node(), async |pair, [east, west]| {
        pair.create_copy(locked_bucket()).await?;
        pair.put("key", 9_000).await?;
        pair.sleep(3).await;
        rot(west);

        let (node, to) = (east.node()?, SwitchRequest { to: "west".to_owned(), ..<_>::default() });
        let start = || node.placements().switch_home(BUCKET, SwitchKind::Move, to.clone());
        while !Box::pin(start()).await?.finished {}
        pair.await_copy(None).await?;

        pair.check(west).await
    });
}

#[test]
fn copy_stays_until_the_home_has_its_versions() {
    with_pair(one_node(), async |pair, [east, _]| {
        pair.create_copy(S3Request::bucket(Method::PUT)).await?;
        send(east, request(Method::PUT, "key").bytes("data")).await?;
        pair.remember("key", "data".into()).await?;
        pair.sleep(3).await;
        pair.edit_rows(east, Family::Objects, None).await;

        set_copies(east, &[]).await?;
        pair.sleep(20).await;
        let differences = copy_status(east).await?.map(|it| it.differences);
        assert_eq!(differences, Some(1), "the only copy is deleted");

        verify(east, REPAIR).await?;
        pair.await_copy(None).await?;
        pair.check(east).await
    });
}

#[test]
fn copy_that_cannot_heal_the_home_stays_until_the_version_is_deleted() {
    with_pair(one_node(), async |pair, [east, west]| {
        pair.create_copy(S3Request::bucket(Method::PUT)).await?;
        send(east, request(Method::PUT, "key").bytes("a".repeat(9_000))).await?;
        pair.sleep(3).await;
        pair.lose_segments(west).await;
        pair.lose_segments(east).await;

        set_copies(east, &[]).await?;
        pair.sleep(20).await;
        let status = copy_status(east).await?;
        assert_eq!(status.as_ref().map(|it| it.differences), Some(1), "{status:?}");

        send(east, request(Method::DELETE, "key")).await?;
        pair.await_copy(None).await
    });
}

#[test]
fn copy_without_a_record_of_the_lost_version_leaves() {
    with_pair(one_node(), async |pair, [east, west]| {
        pair.create_copy(S3Request::bucket(Method::PUT)).await?;
        send(east, request(Method::PUT, "key").bytes("a".repeat(9_000))).await?;
        pair.sleep(3).await;
        pair.lose_segments(east).await;
        pair.edit_rows(west, Family::Objects, None).await;

        set_copies(east, &[]).await?;

        pair.await_copy(None).await
    });
}

#[test]
fn former_home_does_not_inherit_healed_damage() {
    with_pair(one_node(), async |pair, [east, west]| {
        pair.create_copy(locked_bucket()).await?;
        pair.put("key", 9_000).await?;
        pair.sleep(3).await;
        pair.lose_segments(west).await;
        assert_eq!(verify(east, VerifyCopiesRequest::default()).await?.differing_keys, 1);

        let (node, to) = (east.node()?, SwitchRequest { to: "west".to_owned(), ..<_>::default() });
        let start = || node.placements().switch_home(BUCKET, SwitchKind::Switch, to.clone());
        while !Box::pin(start()).await?.finished {}

        assert_eq!(copy_status(east).await?.map(|it| it.differences), Some(0));
        Ok(())
    });
}

#[test]
fn no_bucket_switches_without_a_check() {
    with_pair(one_node(), async |pair, [east, west]| {
        pair.create_copy(locked_bucket()).await?;
        let (home, node) = (east.node()?, west.node()?);
        home.sites().add_route("placement-check-data", |_, _, _: Value| {
            std::future::ready(Err::<(), _>(SiteError::Refused("the check failed".to_owned())))
        });
        for kind in [SwitchKind::Switch, SwitchKind::Move] {
            let to = SwitchRequest { to: "west".to_owned(), ..<_>::default() };
            let start = || node.placements().switch_home(BUCKET, kind, to.clone());
            let mut result = start().await;
            while result.as_ref().is_ok_and(|it| !it.finished) {
                result = start().await;
            }

            let outcome = format!("{result:?}");
            assert!(result.is_err() && outcome.contains("the check failed"), "{outcome}");
        }
        Ok(())
    });
}

#[test]
fn site_is_not_removed_while_the_home_needs_its_data() {
    with_pair(one_node(), async |pair, [east, _]| {
        pair.create_copy(locked_bucket()).await?;
        pair.put("key", 9_000).await?;
        pair.sleep(3).await;
        pair.lose_segments(east).await;
        let node = east.node()?;

        let refusal = node.sites().remove("west", Removal::DropCopies).await;
        assert!(
            format!("{refusal:?}").contains("has lost data"),
            "the copy is dropped: {refusal:?}"
        );

        verify(east, REPAIR).await?;
        node.sites().remove("west", Removal::DropCopies).await?;
        pair.check(east).await
    });
}

#[test]
fn client_cannot_change_a_locked_version_by_healing_it() {
    with_pair(one_node(), async |pair, [_, west]| {
        pair.create_backup().await?;
        pair.put("key", 2_000).await?;
        pair.sleep(3).await;
        heal_with_wrong_and_right_data(pair, west).await
    });
}

#[test]
fn client_cannot_replace_data_that_a_stopped_node_may_have() {
    with_pair(ClusterOptions { nodes: 3, ..one_node() }, async |pair, [east, west]| {
        pair.create_backup().await?;
        let data = "<00>".repeat(500);
        send(east, request(Method::PUT, "key").bytes(data.clone())).await?;
        pair.remember("key", data.into()).await?;
        pair.sleep(3).await;
        west.cluster.crash(west.cluster.members()[2]);
        pair.sleep(20).await;
        heal_with_wrong_and_right_data(pair, west).await
    });
}

async fn heal_with_wrong_and_right_data(pair: &Pair, west: &Site) -> Result<()> {
    rot(west);
    let node = west.node()?;
    let bucket = node.registry().bucket(BUCKET).unwrap();
    let scope = DigestScope { prefix: String::new(), rules: None };
    let (mut damaged, mut next) = (Vec::<DamagedBody>::new(), Some(DataCursor::default()));
    while let Some(cursor) = next {
        let query = DataQuery { scope: scope.clone(), depth: CheckDepth::Bytes, cursor };
        let page = node.catalog.exact_replication().find_damaged_bodies(&bucket, &query).await?;
        damaged.extend(page.damaged);
        next = page.next;
    }
    assert_eq!(damaged.len(), 1, "{damaged:?}");
    let (body, key) = (&damaged[0], Some(damaged[0].key.clone()));
    let sender = ReplicaSender::Bucket(ReplicaRights { key, ..<_>::default() });
    let receiver = node.catalog.exact_replication().replica_receiver(&bucket, &sender)?;
    let heal = async |data: Bytes| {
        let mut source = ReadyBody::new(data);
        receiver.heal_body(body, ReplicaData::Attached(&mut source)).await
    };
    let forged = Bytes::from(vec![b'x'; 2_000]);

    assert!(heal(forged.clone()).await.is_err(), "a protected version has other data");
    heal(pair.versions[0].1.clone()).await?;
    heal(forged).await?;

    pair.check(west).await
}
