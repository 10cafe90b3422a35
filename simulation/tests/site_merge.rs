//! Directed tests of the merge rules between whole sites, for cases that random runs rarely reach.

use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::{join, join_all};
use http::{Method, StatusCode};
use quorate_base::cipher::WrappingKey;
use quorate_base::types::Key;

use quorate_network::client::HttpResponse;
use quorate_network::client::s3::S3Request;
use quorate_node::config::Config;
use quorate_registry::identities::Secret;
use quorate_registry::settings::PlacementMode;
use quorate_registry::{RemoteBucket, Target};
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::{ACCESS_KEY, Deployment, REGION, SECRET_KEY, Site};
use quorate_simulation::world::{WorldOptions, simulate};
use quorate_sync::sites::{
    ConflictAction, FailoverRequest, SetPlacementRequest, SwitchKind, SwitchRequest,
};

pub(crate) const BUCKET: &str = "data";
pub(crate) const VERSIONED: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

/// Sites that all store [`BUCKET`], whose home is the first one. A day lasts four seconds.
/// A last cluster with the name `backup` is not a site.
pub(crate) struct Sites(pub(crate) Deployment);

pub(crate) fn with_sites(
    names: &[&'static str],
    mode: PlacementMode,
    test: impl AsyncFnOnce(&Sites, &[Site]),
) {
    simulate(Box::pin(async {
        let sites = Box::pin(Sites::start(names, mode)).await;
        Box::pin(test(&sites, &sites.0.clusters)).await;
        assert_eq!(sites.0.shut_down(), Vec::<String>::new());
    }))
    .unwrap();
}

impl Sites {
    async fn start(names: &[&'static str], mode: PlacementMode) -> Self {
        let mut options = ClusterOptions { nodes: 1, partitions: 8, ..ClusterOptions::default() };
        options.collection.lifecycle_day = Duration::from_secs(4);
        let clusters: Vec<_> = names.iter().map(|name| (*name, options)).collect();
        let world =
            WorldOptions { blocking_max: Duration::from_millis(4), ..WorldOptions::default() };
        let sites =
            Self(Deployment::start(Seed(1), &clusters, (&Config::default(), world)).await.unwrap());
        let names = names.strip_suffix(&["backup"]).unwrap_or(names);
        sites.0.join(names.len()).await.unwrap();
        let home = &sites.0.clusters[0];
        send(home, S3Request::bucket(Method::PUT)).await;
        if names.len() > 1 {
            let copies = Some(names[1..].iter().map(ToString::to_string).collect());
            let request = SetPlacementRequest { copies, mode: Some(mode), stale_reads: Some(true) };
            home.command(|node| async move {
                node.placements().configure_placement(BUCKET, request).await
            })
            .await
            .unwrap();
            sites.sleep(8).await;
        }
        sites
    }

    pub(crate) async fn sleep(&self, seconds: u64) {
        self.0.time.sleep(Duration::from_secs(seconds)).await;
    }

    /// Cuts `east` off, and makes `west` the home.
    pub(crate) async fn fail_over(&self) {
        self.0.internet.cut("east", "west");
        self.0.internet.cut("west", "east");
        let request = FailoverRequest { site: "east".to_owned(), force: true, ..<_>::default() };
        self.0.clusters[1]
            .command(|node| async move { node.placements().fail_over(request).await })
            .await
            .unwrap();
        self.sleep(3).await;
    }

    pub(crate) async fn heal(&self) {
        self.0.internet.heal();
        self.sleep(10).await;
    }

    pub(crate) async fn assert_everywhere(&self, data: &str) {
        for site in &self.0.clusters {
            let response = send(site, object(Method::GET)).await;
            assert_eq!(
                response.header("x-quorate-served-by"),
                None,
                "{} has not rejoined",
                site.name
            );
            assert_eq!(response.body, data, "at {}", site.name);
        }
    }
}

pub(crate) fn object(method: Method) -> S3Request {
    S3Request::new(method, "key")
}

pub(crate) async fn send(site: &Site, request: S3Request) -> HttpResponse {
    Box::pin(site.client(0).s3_ok(BUCKET, request)).await.unwrap()
}

pub(crate) async fn configure(site: &Site, name: &str, xml: &str) {
    send(site, S3Request::bucket(Method::PUT).query(name, "").bytes(xml.to_owned())).await;
}

pub(crate) async fn enable_locks(site: &Site) {
    configure(site, "versioning", VERSIONED).await;
    let lock = "<ObjectLockEnabled>Enabled</ObjectLockEnabled>";
    configure(
        site,
        "object-lock",
        &format!("<ObjectLockConfiguration>{lock}</ObjectLockConfiguration>"),
    )
    .await;
}

pub(crate) async fn set_lifecycle(site: &Site, action: &str) {
    let rule = format!("<Rule><Status>Enabled</Status><Filter></Filter>{action}</Rule>");
    configure(
        site,
        "lifecycle",
        &format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>"),
    )
    .await;
}

/// Writes the key, and returns the version ID.
pub(crate) async fn put(site: &Site, data: &'static str) -> String {
    send(site, object(Method::PUT).bytes(data)).await.header("x-amz-version-id").unwrap_or_default()
}

#[test]
fn expiry_does_not_affect_a_write_that_it_has_not_seen() {
    for is_versioned in [false, true] {
        with_sites(&["east", "west"], PlacementMode::Active, async |sites, all| {
            if is_versioned {
                configure(&all[0], "versioning", VERSIONED).await;
            }
            set_lifecycle(&all[0], "<Expiration><Days>10</Days></Expiration>").await;
            put(&all[0], "old").await;
            sites.sleep(35).await;
            sites.0.internet.cut("west", "east");
            put(&all[1], "new").await;
            sites.sleep(15).await;
            let expired = all[0].client(0).s3(BUCKET, object(Method::GET)).await.unwrap();
            assert_eq!(expired.status, StatusCode::NOT_FOUND);

            sites.heal().await;

            sites.assert_everywhere("new").await;
        });
    }
}

#[test]
fn replaced_home_does_not_expire_a_version_that_is_current_again() {
    with_sites(&["east", "west"], PlacementMode::Follow, async |sites, all| {
        configure(&all[0], "versioning", VERSIONED).await;
        let action = "<NoncurrentVersionExpiration><NoncurrentDays>5</NoncurrentDays>\
                      </NoncurrentVersionExpiration>";
        set_lifecycle(&all[0], action).await;
        put(&all[0], "good").await;
        let mistake = put(&all[0], "bad").await;
        sites.sleep(1).await;
        sites.fail_over().await;
        send(&all[1], object(Method::DELETE).query("versionId", &mistake)).await;
        sites.sleep(30).await;

        sites.heal().await;

        sites.assert_everywhere("good").await;
    });
}

#[test]
fn transitions_run_at_a_copy() {
    for is_versioned in [false, true] {
        with_sites(&["east", "west"], PlacementMode::Follow, async |sites, all| {
            if is_versioned {
                configure(&all[0], "versioning", VERSIONED).await;
            }
            let class = "<StorageClass>STANDARD_IA</StorageClass>";
            let data = "cold".repeat(33_000);
            send(&all[0], object(Method::PUT).bytes(data.clone())).await;
            sites.sleep(3).await;

            set_lifecycle(&all[0], &format!("<Transition><Days>1</Days>{class}</Transition>"))
                .await;
            sites.sleep(15).await;

            sites.assert_everywhere(&data).await;
            for site in all {
                let head = send(site, object(Method::HEAD)).await.header("x-amz-storage-class");
                assert_eq!(head.as_deref(), Some("STANDARD_IA"), "at {}", site.name);
                let listing = send(site, S3Request::bucket(Method::GET)).await.body;
                assert!(String::from_utf8_lossy(&listing).contains(class), "{listing:?}");
            }
        });
    }
}

#[test]
fn write_reaches_a_third_site_although_its_home_cannot() {
    with_sites(&["east", "west", "north"], PlacementMode::Follow, async |sites, all| {
        sites.0.internet.cut("east", "north");
        put(&all[0], "relayed").await;
        sites.sleep(3).await;

        sites.assert_everywhere("relayed").await;
    });
}

#[test]
fn concurrent_hold_voids_a_deletion_until_it_is_released() {
    with_sites(&["east", "west"], PlacementMode::Follow, async |sites, all| {
        enable_locks(&all[0]).await;
        let version = put(&all[0], "evidence").await;
        let delete = || object(Method::DELETE).query("versionId", &version);
        let hold = |status| {
            object(Method::PUT)
                .query("legal-hold", "")
                .bytes(format!("<LegalHold><Status>{status}</Status></LegalHold>"))
        };
        sites.sleep(1).await;
        sites.fail_over().await;
        send(&all[0], delete()).await;
        send(&all[1], hold("ON")).await;

        sites.heal().await;
        sites.assert_everywhere("evidence").await;

        send(&all[1], hold("OFF")).await;
        send(&all[1], delete()).await;
        sites.sleep(3).await;
        for site in all {
            let response = site.client(0).s3(BUCKET, object(Method::GET)).await.unwrap();
            assert_eq!(response.status, StatusCode::NOT_FOUND, "at {}", site.name);
        }
    });
}

#[test]
fn concurrent_retentions_merge_into_the_stricter_mode_and_the_later_date() {
    with_sites(&["east", "west"], PlacementMode::Follow, async |sites, all| {
        enable_locks(&all[0]).await;
        put(&all[0], "evidence").await;
        sites.sleep(1).await;
        sites.fail_over().await;
        for (site, mode, year) in [(&all[0], "COMPLIANCE", 2080), (&all[1], "GOVERNANCE", 2090)] {
            let date = format!("<RetainUntilDate>{year}-01-01T00:00:00Z</RetainUntilDate>");
            send(
                site,
                object(Method::PUT)
                    .query("retention", "")
                    .bytes(format!("<Retention><Mode>{mode}</Mode>{date}</Retention>")),
            )
            .await;
        }

        sites.heal().await;

        for site in all {
            let head = send(site, object(Method::HEAD)).await;
            assert_eq!(head.header("x-amz-object-lock-mode").unwrap(), "COMPLIANCE");
            assert!(
                head.header("x-amz-object-lock-retain-until-date").unwrap().starts_with("2090")
            );
        }
    });
}

#[test]
fn losing_write_is_saved_although_the_winner_arrives_first() {
    with_sites(&["east", "west"], PlacementMode::Active, async |sites, all| {
        sites.fail_over().await;
        put(&all[1], "winner").await;
        put(&all[0], "loser").await;
        // East learns the new term, but cannot deliver its own write.
        sites.0.internet.heal();
        sites.0.internet.block_path("east", "/.quorate/data/replica");
        sites.sleep(10).await;

        sites.heal().await;

        sites.assert_everywhere("winner").await;
        let report = all[0]
            .command(|node| async move { node.placements().conflicts(ConflictAction::List).await })
            .await
            .unwrap();
        assert_eq!(report.conflicts.iter().map(|it| it.size).collect::<Vec<_>>(), [5]);
    });
}

/// Adds the target `backup` for the bucket `replica` at `url`.
async fn add_backup(site: &Site, url: &str) {
    let s3 = RemoteBucket {
        bucket: "replica".to_owned(),
        region: REGION.to_owned(),
        access_key_id: ACCESS_KEY.to_owned(),
        secret_access_key: Secret(SECRET_KEY.to_owned()),
    };
    let target = Target { s3: Some(s3), ..Target::new("backup", url.parse().unwrap()) };
    site.command(|node| async move { node.registry().add_target(target).await }).await.unwrap();
}

/// Replicates all objects and deletions to an unversioned bucket at `east`.
async fn back_up(east: &Site) {
    east.client(0).s3_ok("replica", S3Request::bucket(Method::PUT)).await.unwrap();
    replicate_all(east, "https://east-1").await;
}

pub(crate) async fn replicate_all(east: &Site, url: &str) {
    add_backup(east, url).await;
    let rule = "<Rule><Status>Enabled</Status><Priority>1</Priority><Filter></Filter>\
                <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
                <Destination><Bucket>arn:aws:s3:::backup</Bucket></Destination></Rule>";
    configure(
        east,
        "replication",
        &format!("<ReplicationConfiguration>{rule}</ReplicationConfiguration>"),
    )
    .await;
}

#[test]
fn resync_keeps_an_expired_object_in_a_plain_backup() {
    with_sites(&["east"], PlacementMode::Follow, async |sites, all| {
        configure(&all[0], "versioning", VERSIONED).await;
        set_lifecycle(&all[0], "<Expiration><Days>1</Days></Expiration>").await;
        back_up(&all[0]).await;
        put(&all[0], "kept").await;
        sites.sleep(15).await;
        send(&all[0], S3Request::bucket(Method::DELETE).query("lifecycle", "")).await;

        let services = all[0].services().unwrap();
        Box::pin(services.replicator().unwrap().start_resync(BUCKET, &<_>::default()))
            .await
            .unwrap();
        sites.sleep(5).await;

        assert_eq!(all[0].client(0).s3("replica", object(Method::GET)).await.unwrap().body, "kept");
    });
}

#[test]
fn deleting_an_old_version_keeps_the_plain_backup_of_an_expired_object() {
    with_sites(&["east"], PlacementMode::Follow, async |sites, all| {
        let east = &all[0];
        configure(east, "versioning", VERSIONED).await;
        back_up(east).await;
        let rules = "<ReplicationConfiguration>\
                     <Rule><Status>Enabled</Status><Priority>1</Priority><Filter></Filter>\
                     <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
                     <DeleteReplication><Status>Enabled</Status></DeleteReplication>\
                     <Destination><Bucket>arn:aws:s3:::backup</Bucket></Destination></Rule>\
                     </ReplicationConfiguration>";
        configure(east, "replication", rules).await;
        let (old, expired) = (put(east, "old").await, put(east, "kept").await);
        set_lifecycle(east, "<Expiration><Days>1</Days></Expiration>").await;
        sites.sleep(15).await;
        let source = east.client(0).s3(BUCKET, object(Method::GET)).await.unwrap();
        assert_eq!(source.status, StatusCode::NOT_FOUND);

        for (version, status) in [(old, StatusCode::OK), (expired, StatusCode::NOT_FOUND)] {
            send(east, object(Method::DELETE).query("versionId", version.as_str())).await;
            sites.sleep(15).await;

            let backup = east.client(0).s3("replica", object(Method::GET)).await.unwrap();
            assert_eq!(backup.status, status);
        }
    });
}

/// Tags an object at the last site and lets it expire. The tags reach the backup only after the
/// lifecycle rule has been removed.
fn assert_tagging_keeps_expired_backup(names: &[&'static str]) {
    with_sites(names, PlacementMode::Active, async |sites, all| {
        let last = all.last().unwrap();
        configure(&all[0], "versioning", VERSIONED).await;
        back_up(&all[0]).await;
        let version = put(&all[0], "kept").await;
        sites.sleep(5).await;
        sites.0.internet.block_path(last.name, "/replica/key");
        let tags = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
        let tagging = || object(Method::PUT).query("tagging", "").bytes(tags.to_owned());
        // Only the expiry of another site can overtake a pending change.
        if all.len() > 1 {
            send(last, tagging()).await;
        }
        set_lifecycle(&all[0], "<Expiration><Days>1</Days></Expiration>").await;
        sites.sleep(15).await;
        send(&all[0], S3Request::bucket(Method::DELETE).query("lifecycle", "")).await;
        let expired = last.client(0).s3(BUCKET, object(Method::GET)).await.unwrap();
        assert_eq!(expired.status, StatusCode::NOT_FOUND);
        if all.len() == 1 {
            send(last, tagging().query("versionId", version.as_str())).await;
        }

        sites.heal().await;
        sites.sleep(60).await;

        let backup = all[0].client(0).s3("replica", object(Method::GET)).await.unwrap();
        assert_eq!(backup.body, "kept");
        assert_eq!(backup.header("x-amz-tagging-count").as_deref(), Some("1"));
    });
}

#[test]
fn tagging_an_expired_version_keeps_its_backup_after_the_rule_was_removed() {
    assert_tagging_keeps_expired_backup(&["east"]);
}

#[test]
fn pending_change_keeps_a_backup_that_another_site_expired_with_a_removed_rule() {
    assert_tagging_keeps_expired_backup(&["east", "west"]);
}

#[test]
fn backup_has_not_caught_up_while_a_writing_site_is_silent() {
    with_sites(&["east", "west"], PlacementMode::Active, async |sites, all| {
        back_up(&all[0]).await;
        let services = all[0].services().unwrap();
        let has_caught_up = async || {
            sites.sleep(5).await;
            let (placements, replicator) =
                (services.node().placements(), services.replicator().unwrap());
            Box::pin(placements.replication_report(replicator, None)).await.unwrap().replications[0]
                .caught_up
        };
        assert!(has_caught_up().await);

        sites.0.internet.cut("east", "west");

        assert!(!has_caught_up().await);
    });
}

/// Replicates the keys with the prefixes `0/` to `last/` to the target `backup`.
async fn replicate_prefixes(site: &Site, last: u32) {
    let rules: Vec<String> = (0..=last)
        .map(|it| {
            format!(
                "<Rule><Status>Enabled</Status><Prefix>{it}/</Prefix>\
                 <Destination><Bucket>arn:aws:s3:::backup</Bucket></Destination></Rule>"
            )
        })
        .collect();
    configure(
        site,
        "replication",
        &format!("<ReplicationConfiguration>{}</ReplicationConfiguration>", rules.concat()),
    )
    .await;
}

#[test]
fn write_that_overlaps_with_a_new_rule_is_not_falsely_completed() {
    with_sites(&["east", "west"], PlacementMode::Active, async |sites, all| {
        // The target does not exist, so no write can be complete.
        add_backup(&all[0], "https://nowhere").await;
        for prefix in 0..3 {
            let write = async |number: u64| {
                sites.0.time.sleep(Duration::from_millis(number * 10)).await;
                let key = format!("{prefix}/{number}");
                all[1]
                    .client(0)
                    .s3_ok(BUCKET, S3Request::new(Method::PUT, &key).bytes("data"))
                    .await
                    .map(|_| key)
            };
            let ((), keys) =
                join(replicate_prefixes(&all[0], prefix), join_all((0..20).map(write))).await;
            sites.sleep(2).await;
            let mut statuses = Vec::new();
            for key in keys.into_iter().flatten().chain([write(99).await.unwrap()]) {
                statuses.extend(
                    send(&all[1], S3Request::new(Method::HEAD, &key))
                        .await
                        .header("x-amz-replication-status"),
                );
            }
            statuses.dedup();
            assert_eq!(statuses, ["PENDING"], "for rule {prefix}");
        }
    });
}

/// Replicates the versioned bucket to an unversioned one, which cannot store exact replicas.
async fn start_plain_backup(all: &[Site]) {
    configure(&all[0], "versioning", VERSIONED).await;
    all[2].client(0).s3_ok("replica", S3Request::bucket(Method::PUT)).await.unwrap();
    replicate_all(&all[0], "https://backup-1").await;
}

#[test]
fn delayed_write_does_not_replace_a_later_one_in_a_plain_backup() {
    assert_later_write_stays(object(Method::PUT).bytes("earlier"));
}

#[test]
fn delayed_deletion_does_not_hide_a_later_write_in_a_plain_backup() {
    assert_later_write_stays(object(Method::DELETE));
}

#[test]
fn delayed_tagging_does_not_replace_a_later_write_in_a_plain_backup() {
    let tags = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
    assert_later_write_stays(object(Method::PUT).query("tagging", "").bytes(tags));
}

/// West delivers `earlier` after east has delivered a later write, which west lacks.
fn assert_later_write_stays(earlier: S3Request) {
    with_sites(&["east", "west", "backup"], PlacementMode::Active, async |sites, all| {
        let (backup, internet) = (all[2].client(0), &sites.0.internet);
        start_plain_backup(all).await;
        put(&all[0], "first").await;
        sites.sleep(3).await;
        internet.cut("east", "west");
        internet.cut("west", "backup");
        send(&all[1], earlier).await;
        sites.sleep(1).await;
        put(&all[0], "later").await;
        sites.sleep(3).await;
        assert_eq!(backup.s3("replica", object(Method::GET)).await.unwrap().body, "later");

        internet.heal();
        internet.cut("east", "west");

        // West waits until the later write is ten seconds old.
        for _ in 0..6 {
            sites.sleep(1).await;
            let replica = backup.s3("replica", object(Method::GET)).await.unwrap();
            assert_eq!(replica.body, "later", "the earlier write is current");
        }
        sites.heal().await;
        sites.sleep(20).await;
        assert_eq!(backup.s3("replica", object(Method::GET)).await.unwrap().body, "later");
    });
}

async fn resync(site: &Site) {
    let replicator = site.services().unwrap().replicator().cloned().unwrap();
    Box::pin(replicator.start_resync(BUCKET, &<_>::default())).await.unwrap();
}

#[test]
fn resync_at_a_failed_home_does_not_overwrite_a_plain_backup() {
    with_sites(&["east", "west", "backup"], PlacementMode::Follow, async |sites, all| {
        let backup = all[2].client(0);
        start_plain_backup(all).await;
        put(&all[0], "old").await;
        sites.sleep(30).await;
        sites.fail_over().await;
        put(&all[1], "new").await;
        sites.sleep(3).await;

        resync(&all[0]).await;

        for second in 0..80 {
            if second == 40 {
                sites.0.internet.heal();
            }
            sites.sleep(1).await;
            let replica = backup.s3("replica", object(Method::GET)).await.unwrap();
            assert_eq!(replica.body, "new", "the resync replaces a newer replica");
        }
    });
}

#[test]
fn resync_replaces_a_plain_replica_of_a_term_that_no_site_knows() {
    with_sites(&["east", "west", "backup"], PlacementMode::Follow, async |sites, all| {
        let backup = all[2].client(0);
        start_plain_backup(all).await;
        let created = all[0].node().unwrap().registry().bucket(BUCKET).unwrap().created.0;
        let lost =
            object(Method::PUT).header("x-amz-meta-quorate-source-term", format!("{created}-9"));
        backup.s3_ok("replica", lost.bytes("lost")).await.unwrap();
        put(&all[0], "restored").await;
        sites.sleep(30).await;
        assert_eq!(backup.s3("replica", object(Method::GET)).await.unwrap().body, "lost");

        resync(&all[0]).await;
        sites.sleep(90).await;

        assert_eq!(backup.s3("replica", object(Method::GET)).await.unwrap().body, "restored");
    });
}

#[test]
fn failed_home_does_not_overwrite_a_plain_backup() {
    with_sites(&["east", "west", "backup"], PlacementMode::Follow, async |sites, all| {
        let backup = all[2].client(0);
        start_plain_backup(all).await;
        sites.sleep(3).await;
        sites.fail_over().await;
        for (site, data) in [(&all[1], "west"), (&all[0], "east")] {
            put(site, data).await;
            sites.sleep(3).await;
        }
        assert_eq!(backup.s3("replica", object(Method::GET)).await.unwrap().body, "west");
        sites.heal().await;
        sites.sleep(30).await;
        assert_eq!(backup.s3("replica", object(Method::GET)).await.unwrap().body, "east");
    });
}

#[test]
fn interrupted_move_thaws_after_the_former_home_has_left() {
    with_sites(&["east", "west"], PlacementMode::Follow, async |sites, all| {
        let placement = || {
            let bucket = all[0].node().unwrap().registry().bucket(BUCKET).unwrap();
            bucket.settings.placement.clone().unwrap()
        };
        let request = SwitchRequest {
            to: "west".to_owned(),
            timeout_seconds: Some(40),
            abort_uploads: true,
            compare_first: false,
        };
        let moving = all[1].command(|node| async move {
            node.placements().switch_home(BUCKET, SwitchKind::Move, request).await
        });
        let crash = async {
            while placement().home != "west" {
                sites.0.time.sleep(Duration::from_millis(1)).await;
            }
            all[1].kill();
        };
        assert!(join(moving, crash).await.0.is_err());
        all[1].start();
        sites.sleep(25).await;
        assert!(placement().copies.is_empty() && placement().frozen.is_some());

        sites.sleep(25).await;

        put(&all[1], "thawed").await;
    });
}

#[test]
fn version_that_arrives_below_a_marker_does_not_revive_a_plain_backup() {
    with_sites(&["east", "west", "backup"], PlacementMode::Active, async |sites, all| {
        configure(&all[0], "versioning", VERSIONED).await;
        let backup = all[2].client(0);
        backup.s3_ok("replica", S3Request::bucket(Method::PUT)).await.unwrap();
        replicate_all(&all[0], "https://backup-1").await;
        sites.sleep(3).await;
        sites.0.internet.cut("west", "east");
        sites.0.internet.cut("west", "backup");
        put(&all[1], "deleted").await;
        sites.sleep(1).await;
        send(&all[0], object(Method::DELETE)).await;
        sites.sleep(3).await;

        sites.0.internet.heal();
        sites.0.internet.cut("west", "backup");
        sites.sleep(30).await;

        let replica = backup.s3("replica", object(Method::GET)).await.unwrap();
        assert_eq!(replica.status, StatusCode::NOT_FOUND);
    });
}

#[test]
fn backup_receives_the_hold_of_a_failed_home() {
    with_sites(&["east", "west", "backup"], PlacementMode::Follow, async |sites, all| {
        enable_locks(&all[0]).await;
        let backup = all[2].client(0);
        let create =
            S3Request::bucket(Method::PUT).header("x-amz-bucket-object-lock-enabled", "true");
        backup.s3_ok("replica", create).await.unwrap();
        replicate_all(&all[0], "https://backup-1").await;
        put(&all[0], "evidence").await;
        sites.sleep(3).await;
        sites.fail_over().await;
        let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
        let hold = "<LegalHold><Status>ON</Status></LegalHold>";
        for (site, name, xml) in [(&all[1], "tagging", tags), (&all[0], "legal-hold", hold)] {
            send(site, object(Method::PUT).query(name, "").bytes(xml)).await;
            sites.sleep(3).await;
        }
        let head = backup.s3_ok("replica", object(Method::HEAD)).await.unwrap();
        assert_eq!(head.header("x-amz-object-lock-legal-hold").as_deref(), Some("ON"));
    });
}

#[test]
fn losing_write_with_a_customer_key_is_saved() {
    let with_key = |request: S3Request| {
        let key = "a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=";
        request
            .header("x-amz-server-side-encryption-customer-algorithm", "AES256")
            .header("x-amz-server-side-encryption-customer-key", key)
            .header("x-amz-server-side-encryption-customer-key-md5", "mT2HRsMGJ5IX5C+0rreZ8Q==")
    };
    with_sites(&["east", "west"], PlacementMode::Follow, async |sites, all| {
        sites.fail_over().await;
        let data = "secret".repeat(20_000);
        send(&all[0], with_key(object(Method::PUT).bytes(data.clone()))).await;
        put(&all[1], "winner").await;
        sites.heal().await;
        sites.assert_everywhere("winner").await;
        let list = all[0]
            .command(|node| async move { node.placements().conflicts(ConflictAction::List).await });
        let saved = list.await.unwrap().conflicts.remove(0);
        let node = all[0].node().unwrap();
        let (store, key) = (
            node.registry().bucket(&saved.saved_bucket).unwrap(),
            Key::new(saved.saved_key).unwrap(),
        );
        let mut reader = Box::pin(node.catalog.get_object(&store, &key, None)).await.unwrap();
        let secret = WrappingKey::new([b'k'; 32]);
        node.catalog
            .open_key(&store, &key, &mut reader.head.encryption, Some(&secret))
            .await
            .unwrap();
        let pieces: Vec<_> = reader.read(0..reader.head.size).try_collect().await.unwrap();
        assert_eq!(pieces.concat(), data.as_bytes());
    });
}

#[test]
fn isolated_home_cannot_hide_a_later_write_below_a_version() {
    with_sites(&["east", "west"], PlacementMode::Follow, async |sites, all| {
        sites.fail_over().await;
        let enable = S3Request::bucket(Method::PUT).query("versioning", "").bytes(VERSIONED);
        let response = all[0].client(0).s3(BUCKET, enable).await.unwrap();
        put(&all[0], "earlier").await;
        put(&all[1], "later").await;
        sites.heal().await;
        sites.assert_everywhere("later").await;
        assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE);
    });
}
