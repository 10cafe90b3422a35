//! Directed tests of a backup to which several sites deliver their changes.

use std::time::Duration;

use futures_util::future::{join, join_all};
use http::{Method, StatusCode};

use quorate_base::types::Key;
use quorate_network::client::s3::S3Request;
use quorate_registry::identities::Secret;
use quorate_registry::settings::{PlacementMode, Purpose};
use quorate_registry::{RemoteBucket, Target};
use quorate_simulation::sites::{ACCESS_KEY, REGION, SECRET_KEY, Site};

use crate::site_merge::{
    BUCKET, VERSIONED, configure, enable_locks, object, put, send, set_lifecycle, with_sites,
};

/// Adds the target `backup` for the bucket `replica` at `url`.
async fn add_backup(site: &Site, url: &str) {
    let s3 = RemoteBucket {
        bucket: "replica".to_owned(),
        region: REGION.to_owned(),
        access_key_id: ACCESS_KEY.to_owned(),
        secret_access_key: Secret(SECRET_KEY.to_owned()),
    };
    let target =
        Target { s3: Some(s3), ..Target::new("backup", url.parse().unwrap()).open_to_all() };
    site.command(|node| async move { node.registry().add_target(target).await }).await.unwrap();
}

/// Replicates all objects and deletions to an unversioned bucket at `east`.
async fn back_up(east: &Site) {
    east.client(0).s3_ok("replica", S3Request::bucket(Method::PUT)).await.unwrap();
    replicate_all(east, "https://east-1").await;
}

/// The configuration that replicates all objects and deletions to the target `backup`.
pub(crate) const REPLICATE_ALL: &str = "<ReplicationConfiguration>\
    <Rule><Status>Enabled</Status><Priority>1</Priority><Filter></Filter>\
    <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
    <Destination><Bucket>arn:aws:s3:::backup</Bucket></Destination></Rule>\
    </ReplicationConfiguration>";

pub(crate) async fn replicate_all(east: &Site, url: &str) {
    add_backup(east, url).await;
    configure(east, "replication", REPLICATE_ALL).await;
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
        services.replicator().unwrap().start_resync(BUCKET, &<_>::default()).await.unwrap();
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
            placements.replication_report(replicator, None).await.unwrap().replications[0].caught_up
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
    replicator.start_resync(BUCKET, &<_>::default()).await.unwrap();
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
fn version_that_arrives_below_a_marker_does_not_revive_a_plain_backup() {
    assert_late_versions_stay_hidden(1);
}

#[test]
fn versions_that_overflow_the_outbox_do_not_revive_a_plain_backup() {
    assert_late_versions_stay_hidden(40);
}

fn assert_late_versions_stay_hidden(count: usize) {
    with_sites(&["east", "west", "backup"], PlacementMode::Active, async |sites, all| {
        configure(&all[0], "versioning", VERSIONED).await;
        let backup = all[2].client(0);
        backup.s3_ok("replica", S3Request::bucket(Method::PUT)).await.unwrap();
        replicate_all(&all[0], "https://backup-1").await;
        sites.sleep(3).await;
        sites.0.internet.cut("west", "east");
        sites.0.internet.cut("west", "backup");
        for _ in 0..count {
            put(&all[1], "deleted").await;
        }
        sites.sleep(1).await;
        send(&all[0], object(Method::DELETE)).await;
        sites.sleep(3).await;

        sites.0.internet.heal();
        sites.0.internet.cut("west", "backup");

        for _ in 0..300 {
            sites.0.time.sleep(Duration::from_millis(100)).await;
            let replica = backup.s3("replica", object(Method::GET)).await.unwrap();
            assert_eq!(replica.status, StatusCode::NOT_FOUND);
        }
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
fn backfill_of_a_known_version_leaves_a_plain_backup_alone() {
    with_sites(&["east", "west", "backup"], PlacementMode::Active, async |sites, all| {
        start_plain_backup(all).await;
        sites.sleep(3).await;
        let old = put(&all[1], "old").await;
        put(&all[1], "new").await;
        sites.sleep(15).await;
        sites.0.internet.cut("east", "backup");

        // A new copy does this for the versions that it has received so far.
        let (west, key) = (all[1].node().unwrap(), Key::new("key".to_owned()).unwrap());
        let (bucket, versions) = (west.registry().bucket(BUCKET).unwrap(), [old.parse().ok()]);
        let east = bucket.settings.subscriptions.find(Purpose::Site, "east").unwrap().id;
        Box::pin(west.catalog.queue_existing(&bucket, &key, east, &versions)).await.unwrap();
        sites.sleep(5).await;

        assert_eq!(backup_state(&all[0]).await["pending"], 0, "an old version is sent again");
    });
}

async fn backup_state(site: &Site) -> serde_json::Value {
    let services = site.services().unwrap();
    let (placements, replicator) = (services.node().placements(), services.replicator().unwrap());
    let report = placements.replication_report(replicator, None).await.unwrap();
    serde_json::to_value(&report.replications[0]).unwrap()
}

#[test]
fn differences_that_a_failback_resolves_are_no_longer_reported() {
    with_sites(&["east", "west", "backup"], PlacementMode::Follow, async |sites, all| {
        all[2].client(0).s3_ok("replica", S3Request::bucket(Method::PUT)).await.unwrap();
        replicate_all(&all[0], "https://backup-1").await;
        put(&all[0], "shared").await;
        sites.sleep(3).await;
        sites.fail_over().await;
        put(&all[0], "only at east").await;
        sites.sleep(3).await;
        let replicator = all[1].services().unwrap().replicator().cloned().unwrap();
        replicator.verify_replicas(BUCKET, <_>::default()).unwrap();
        sites.sleep(60).await;
        let finding = backup_state(&all[1]).await["last_error"].to_string();
        assert!(finding.contains("found 1 difference"), "{finding}");

        sites.heal().await;
        sites.sleep(90).await;

        assert_eq!(backup_state(&all[1]).await["condition"], "caught_up");
    });
}
