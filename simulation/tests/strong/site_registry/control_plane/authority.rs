//! Tests that a stale or removed site, a quota or a skewed clock does not overrule the other sites.

use anyhow::Result;
use http::Method;

use quorate_base::types::Key;
use quorate_catalog::DeliveryRequest;
use quorate_network::client::s3::S3Request;
use quorate_registry::identities::IdentityKind::User;
use quorate_registry::identities::{AccountEdit, IamError, NewAccessKey, Secret};
use quorate_registry::settings::{PlacementMode, Purpose, Quota, SettingsChange};
use quorate_registry::{
    Entry, EntryDigest, EntryKey, OnConflict, RegistryError, RemoteBucket, Target,
};
use quorate_simulation::sites::{ACCESS_KEY, Deployment, REGION, SECRET_KEY, Site};
use quorate_sync::sites::{
    PlacementError, Removal, SetPlacementRequest, SiteError, SwitchKind, SwitchRequest,
};

use super::{
    BUCKET, REVOKED_KEY, delete, fail_over, get, isolate, put, settle, sleep, with_copies,
};

const EXPIRY: &str = "<LifecycleConfiguration><Rule><ID>old</ID><Status>Enabled</Status>\
                      <Filter></Filter><Expiration><Days>9</Days></Expiration></Rule>\
                      </LifecycleConfiguration>";
const REPLICATION: &str = "<ReplicationConfiguration>\
    <Rule><Status>Enabled</Status><Priority>1</Priority><Filter></Filter>\
    <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
    <Destination><Bucket>arn:aws:s3:::backup</Bucket></Destination></Rule>\
    </ReplicationConfiguration>";

async fn configure(site: &Site, setting: &str, xml: &'static str) -> Result<()> {
    let method = if xml.is_empty() { Method::DELETE } else { Method::PUT };
    let request = S3Request::bucket(method).query(setting, "").bytes(xml);
    site.client(0).s3_ok(BUCKET, request).await.map(drop)
}

/// Returns whether each lifecycle rule is enabled.
fn rules(site: &Site) -> Vec<bool> {
    let bucket = site.node().unwrap().registry().bucket(BUCKET).unwrap();
    bucket.settings.lifecycle.iter().map(|rule| rule.enabled).collect()
}

fn accepts(site: &Site, key: &str) -> bool {
    site.node().unwrap().registry().principal(key, None).is_ok()
}

fn skew(site: &Site, seconds: i64) {
    let world = site.cluster.world();
    world.with_wall(world.nodes()[0], |wall| wall.jump(seconds * 1_000));
}

async fn revoke(site: &Site) -> Result<()> {
    site.command(|node| async move { node.registry().delete_credential(REVOKED_KEY).await }).await
}

/// Adds an access key to the account of [`ACCESS_KEY`], or deletes the key if it exists.
async fn toggle_key(site: &Site, id: &str) -> Result<()> {
    let registry = site.node()?.registry().clone();
    let owner = registry.credential(ACCESS_KEY).unwrap().owner.clone();
    let change = registry.change_account(&owner, |edit| {
        let new = NewAccessKey { id: Some(id.to_owned()), ..<_>::default() };
        edit.delete_key(id).or_else(|_| edit.create_key(new).map(drop))
    });
    Box::pin(change).await?;
    Ok(())
}

async fn promote(site: &Site) -> Result<()> {
    let name = site.name;
    site.command(|node| async move { node.sites().force_promote(name).await }).await
}

#[test]
fn stale_site_catches_up_before_it_takes_over() {
    with_copies(async |all, [east, west, north]| {
        skew(north, 120);
        sleep(all, 5).await;
        east.create_key(REVOKED_KEY).await?;
        configure(east, "lifecycle", EXPIRY).await?;
        north.kill();
        configure(east, "lifecycle", "").await?;
        revoke(east).await?;
        east.create_key("LATER").await?;
        east.kill();
        west.kill();
        west.start();
        north.start();
        sleep(all, 8).await;
        let registry = north.node()?.registry().clone();
        let bucket = registry.bucket(BUCKET).unwrap();
        Box::pin(registry.change_settings_fenced(&bucket, |_| Ok(()))).await?;

        fail_over(east, north).await?;

        for site in [north, west] {
            let state = (rules(site), accepts(site, REVOKED_KEY), accepts(site, "LATER"));
            assert_eq!(state, (vec![], false, true), "a stale entry wins at {}", site.name);
            sleep(all, 5).await;
        }
        Ok(())
    });
}

#[test]
fn returning_site_keeps_its_revocations_and_spares_new_keys() {
    with_copies(async |all, [east, west]| {
        east.create_key(REVOKED_KEY).await?;
        east.create_key("ROTATED").await?;
        for key in ["FIRST", "SECOND", "KEPT"] {
            toggle_key(east, key).await?;
        }
        isolate(all, east);
        revoke(east).await?;
        toggle_key(east, "FIRST").await?;
        toggle_key(east, "SECOND").await?;
        let registry = east.node()?.registry().clone();
        let leaked = registry.credential("ROTATED").unwrap();
        let rotated = registry.rotate_secret(&leaked).await?;
        promote(west).await?;
        toggle_key(west, "NEW").await?;

        settle(all).await?;

        for site in [east, west] {
            let valid = [REVOKED_KEY, "FIRST", "KEPT", "NEW"].map(|key| accepts(site, key));
            assert_eq!(valid, [false, false, true, true], "the wrong keys work at {}", site.name);
            let current = site.node()?.registry().credential("ROTATED").unwrap();
            assert_eq!(current.secret_access_key, rotated.secret_access_key);
        }
        Ok(())
    });
}

#[test]
fn deleted_key_stays_revoked_if_both_principals_created_it() {
    with_copies(async |all, [east, west]| {
        toggle_key(east, "REUSED").await?;
        toggle_key(east, "REUSED").await?;
        sleep(all, 3).await;
        isolate(all, east);
        toggle_key(east, "REPEATED").await?;
        promote(west).await?;
        toggle_key(west, "REPEATED").await?;
        toggle_key(west, "REUSED").await?;
        toggle_key(east, "REPEATED").await?;

        settle(all).await?;

        for site in [east, west] {
            let valid = ["REPEATED", "REUSED"].map(|key| accepts(site, key));
            assert_eq!(valid, [false, true], "the wrong keys work at {}", site.name);
        }
        Ok(())
    });
}

#[test]
fn import_revives_no_secret_that_the_site_never_had() {
    with_copies(async |all, [east, west]| {
        east.create_key("ROTATED").await?;
        sleep(all, 3).await;
        isolate(all, west);
        east.create_key(REVOKED_KEY).await?;
        let registry = east.node()?.registry().clone();
        registry.rotate_secret(&registry.credential("ROTATED").unwrap()).await?;
        let (mut export, mut revoked) = (Vec::new(), Vec::new());
        for id in [REVOKED_KEY, "ROTATED"] {
            export.extend(registry.entry(&EntryKey::Credential(id.to_owned())).entry);
            revoked.push((id, registry.credential(id).unwrap()));
            registry.delete_credential(id).await?;
        }
        sleep(all, 10).await;
        settle(all).await?;
        sleep(all, 10).await;
        east.kill();
        promote(west).await?;

        let registry = west.node()?.registry().clone();
        let plan = registry.plan_restore(export, OnConflict::Refuse);
        registry.restore(&plan).await?;

        for (id, old) in revoked {
            let new = registry.credential(id).unwrap();
            assert_ne!(
                new.secret_access_key, old.secret_access_key,
                "a revoked secret returns: {id}"
            );
        }
        Ok(())
    });
}

async fn import(site: &Site, entry: &Entry) -> Result<()> {
    let (node, entries) = (site.node()?, vec![entry.clone()]);
    let plan = node.sites().plan_import(entries, OnConflict::Refuse).await?;
    node.registry().restore(&plan).await?;
    Ok(())
}

#[test]
fn import_writes_no_credential_while_the_deletions_of_a_site_are_unknown() {
    with_copies(async |all, [east, west]| {
        isolate(all, west);
        east.create_key(REVOKED_KEY).await?;
        let node = east.node()?;
        let [revoked, unchanged] = [REVOKED_KEY, ACCESS_KEY]
            .map(|id| node.registry().entry(&EntryKey::Credential(id.to_owned())).entry.unwrap());
        revoke(east).await?;
        node.sites().add_route("deleted-credentials", |_, _, _: EntryDigest| {
            std::future::ready(Err::<(), _>(SiteError::Refused("the listing failed".to_owned())))
        });
        promote(west).await?;

        import(west, &unchanged).await?;
        for cause in ["site 'east' is unreachable", "the listing failed"] {
            let outcome = format!("{:?}", import(west, &revoked).await);
            assert!(!accepts(west, REVOKED_KEY), "a revoked secret returns although {cause}");
            assert!(outcome.contains(cause), "{outcome}");
            settle(all).await?;
        }
        Ok(())
    });
}

#[test]
fn import_at_the_principal_revives_no_secret_that_only_another_site_knew() {
    with_copies(async |all, [east, west]| {
        isolate(all, west);
        east.create_key(REVOKED_KEY).await?;
        let registry = east.node()?.registry().clone();
        let old = registry.credential(REVOKED_KEY).unwrap();
        let exported = registry.entry(&EntryKey::Credential(REVOKED_KEY.to_owned())).entry.unwrap();
        revoke(east).await?;
        promote(west).await?;
        settle(all).await?;

        import(west, &exported).await?;

        let new = west.node()?.registry().credential(REVOKED_KEY).unwrap();
        assert_ne!(new.secret_access_key, old.secret_access_key, "a revoked secret returns");
        Ok(())
    });
}

type AccountChange = fn(&mut AccountEdit<'_>) -> Result<(), IamError>;

async fn change_account(site: &Site, change: AccountChange) -> Result<()> {
    let registry = site.node()?.registry().clone();
    let owner = registry.credential(ACCESS_KEY).unwrap().owner.clone();
    Ok(Box::pin(registry.change_account(&owner, change)).await?)
}

#[test]
fn revocation_at_a_new_principal_enables_nothing() {
    const USERS: [&str; 3] = ["DISMISSED", "LEAKED", "RETURNED"];
    with_copies(async |all, [east, west]| {
        change_account(east, |edit| {
            for name in USERS {
                edit.create_user(name, "/")?;
                let id = Some(name.to_owned());
                edit.create_key(NewAccessKey { user: id.clone(), id, ..<_>::default() })?;
            }
            edit.disable(User, "RETURNED")
        })
        .await?;
        sleep(all, 3).await;
        isolate(all, east);
        change_account(east, |edit| {
            edit.update_key("LEAKED", |key| key.is_disabled = true)?;
            edit.disable(User, "DISMISSED")
        })
        .await?;
        promote(west).await?;
        change_account(west, |edit| {
            for name in USERS {
                edit.revoke_sessions(User, name)?;
                edit.update_key(name, |key| key.secret = Secret(SECRET_KEY.to_owned()))?;
            }
            edit.enable(User, "RETURNED")
        })
        .await?;

        settle(all).await?;

        for site in [east, west] {
            let valid = USERS.map(|key| accepts(site, key));
            assert_eq!(valid, [false, false, true], "the wrong users work at {}", site.name);
        }
        Ok(())
    });
}

#[test]
fn deleted_expiry_rule_does_not_return_with_a_stale_principal() {
    for (is_failed_over, expected) in [(false, vec![]), (true, vec![false])] {
        with_copies(async |all, [east, west]| {
            skew(west, 120);
            sleep(all, 5).await;
            configure(east, "lifecycle", EXPIRY).await?;
            isolate(all, east);
            configure(east, "lifecycle", "").await?;
            promote(west).await?;
            if is_failed_over {
                fail_over(east, west).await?;
            }

            all.internet.heal();
            sleep(all, 15).await;

            for site in [east, west] {
                assert_eq!(rules(site), expected, "the rule returns at {}", site.name);
            }
            let lost = east.node()?.sites().report().sites.remove(0).lost_changes;
            assert_eq!(lost.iter().any(|it| it.contains("disabled")), is_failed_over, "{lost:?}");
            Ok(())
        });
    }
}

async fn remove(site: &Site, at: &Site) -> Result<()> {
    let name = site.name;
    at.command(|node| async move { node.sites().remove(name, Removal::DropCopies).await }).await
}

/// Turns the site `north` into a separate cluster with a backup of the bucket.
async fn back_up(all: &Deployment, home: &Site, north: &Site) -> Result<()> {
    remove(north, home).await?;
    sleep(all, 5).await;
    north.client(0).s3_ok("replica", S3Request::bucket(Method::PUT)).await?;
    let s3 = RemoteBucket {
        bucket: "replica".to_owned(),
        region: REGION.to_owned(),
        access_key_id: ACCESS_KEY.to_owned(),
        secret_access_key: Secret(SECRET_KEY.to_owned()),
    };
    let url = "https://north-1".parse().unwrap();
    let target = Target { s3: Some(s3), ..Target::new("backup", url).open_to_all() };
    home.command(|node| async move { node.registry().add_target(target).await }).await?;
    configure(home, "replication", REPLICATION).await
}

#[test]
fn removed_site_does_not_empty_the_backup() {
    with_copies(async |all, [east, west, north]| {
        Box::pin(back_up(all, east, north)).await?;
        configure(east, "lifecycle", EXPIRY).await?;
        let active = SetPlacementRequest { mode: Some(PlacementMode::Active), ..<_>::default() };
        east.command(
            |node| async move { node.placements().configure_placement(BUCKET, active).await },
        )
        .await?;
        let keys = ["unaware", "aware"];
        for key in keys {
            put(east, key, "kept").await?;
        }
        sleep(all, 5).await;
        all.internet.cut("east", "west");
        all.internet.cut("west", "east");
        // The backup must not pass the removal on.
        all.internet.cut("east", "north");
        remove(west, east).await?;
        sleep(all, 5).await;

        for key in keys {
            delete(west, key).await?;
            sleep(all, 5).await;
            all.internet.heal();
            sleep(all, 10).await;

            let backup = north.client(0).s3("replica", S3Request::new(Method::GET, key)).await?;
            assert_eq!(backup.body, "kept", "the backup loses an object: {key}");
        }
        assert_eq!((rules(east), rules(west)), (vec![true], vec![false]));
        Ok(())
    });
}

/// Returns whether the backup has each key.
async fn backed_up<const N: usize>(north: &Site, keys: [&str; N]) -> Result<[bool; N]> {
    let mut found = [false; N];
    for (found, key) in found.iter_mut().zip(keys) {
        let response = north.client(0).s3("replica", S3Request::new(Method::GET, key)).await?;
        *found = response.status.is_success();
    }
    Ok(found)
}

#[test]
fn removed_principal_spares_the_backup() {
    with_copies(async |all, [east, west, north]| {
        Box::pin(back_up(all, east, north)).await?;
        // A backup with another versioning state receives plain requests.
        let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        let versioning = S3Request::bucket(Method::PUT).query("versioning", "").bytes(enabled);
        north.client(0).s3_ok("replica", versioning).await?;
        let keys = ["emptied", "rewritten", "unwanted"];
        for key in keys {
            put(east, key, "kept").await?;
        }
        sleep(all, 10).await;
        isolate(all, east);
        fail_over(east, west).await?;
        delete(west, "unwanted").await?;
        sleep(all, 10).await;
        assert_eq!(backed_up(north, keys).await?, [true, true, false], "after the failover");
        remove(east, west).await?;

        put(east, "rewritten", "pending").await?;
        let (node, key) = (east.node()?, &Key::new("rewritten".to_owned())?);
        let bucket = &*node.registry().bucket(BUCKET).unwrap();
        let subscription =
            bucket.settings.subscriptions.find(Purpose::Replication, "backup").unwrap();
        let pending = Box::pin(node.catalog.pending_changes(bucket, key, subscription.id)).await?;
        let change = &pending.unwrap().remove(0);
        for key in keys {
            delete(east, key).await?;
        }
        let late = DeliveryRequest { bucket, subscription, key, change, version_row: None };
        let screened = node.placements().withholds(late).await;
        assert!(screened.is_err(), "the backup loses an object to a late put: {screened:?}");
        all.internet.heal();
        all.internet.cut("east", "west");
        all.internet.cut("west", "east");
        sleep(all, 30).await;

        let found = backed_up(north, keys).await?;
        assert_eq!(found, [true, true, false], "the backup loses an object");
        Ok(())
    });
}

#[test]
fn site_outage_postpones_only_deletions_at_the_backup() {
    with_copies(async |all, [east, west, north]| {
        Box::pin(back_up(all, east, north)).await?;
        put(east, "old", "kept").await?;
        isolate(all, west);
        sleep(all, 10).await;

        delete(east, "old").await?;
        put(east, "new", "kept").await?;
        sleep(all, 10).await;
        assert_eq!(backed_up(north, ["old", "new"]).await?, [true, true]);

        all.internet.heal();
        sleep(all, 30).await;
        assert_eq!(backed_up(north, ["old", "new"]).await?, [false, true]);
        Ok(())
    });
}

/// Waits for the pending deliveries, and returns the backup's text of the object `key`.
async fn await_backup(all: &Deployment, north: &Site) -> Result<String> {
    sleep(all, 15).await;
    let response = north.client(0).s3("replica", S3Request::new(Method::GET, "key")).await?;
    Ok(String::from_utf8(response.body.to_vec())?)
}

#[test]
fn backup_stops_a_removed_home() {
    with_copies(async |all, [east, west, north]| {
        Box::pin(back_up(all, east, north)).await?;
        put(east, "key", "kept").await?;
        sleep(all, 10).await;
        all.internet.cut("east", "west");
        all.internet.cut("west", "east");
        fail_over(east, west).await?;
        remove(east, west).await?;
        sleep(all, 10).await;

        put(east, "key", "junk").await?;
        assert_eq!(await_backup(all, north).await?, "kept", "a removed site overwrites the backup");
        for site in [east, north] {
            site.kill();
            site.start();
        }
        assert_eq!(await_backup(all, north).await?, "kept", "a restart loses the notice");

        put(west, "key", "new").await?;
        assert_eq!(await_backup(all, north).await?, "new", "the remaining site is stopped");
        Ok(())
    });
}

#[test]
fn repair_replaces_a_removed_homes_write() {
    with_copies(async |all, [east, west, north]| {
        Box::pin(back_up(all, east, north)).await?;
        put(east, "key", "kept").await?;
        sleep(all, 10).await;
        all.internet.cut("east", "west");
        all.internet.cut("west", "east");
        fail_over(east, west).await?;
        put(east, "key", "unseen").await?;
        sleep(all, 10).await;

        let (node, key) = (west.node()?, Key::new("key".to_owned())?);
        let bucket = node.registry().bucket(BUCKET).unwrap();
        let id = bucket.settings.subscriptions.find(Purpose::Replication, "backup").unwrap().id;
        Box::pin(node.catalog.queue_repair(&bucket, &key, id, &[None])).await?;
        assert_eq!(await_backup(all, north).await?, "unseen", "the failed home can still return");

        remove(east, west).await?;
        let bucket = node.registry().bucket(BUCKET).unwrap();
        Box::pin(node.catalog.queue_existing(&bucket, &key, id, &[None])).await?;
        assert_eq!(await_backup(all, north).await?, "unseen", "a backfill replaces the only copy");

        Box::pin(node.catalog.queue_repair(&bucket, &key, id, &[None])).await?;
        assert_eq!(await_backup(all, north).await?, "kept", "the backup has the wrong object");
        Ok(())
    });
}

#[test]
fn repair_replaces_a_removed_homes_tags() {
    const TAGS: &str =
        "<Tagging><TagSet><Tag><Key>unseen</Key><Value>1</Value></Tag></TagSet></Tagging>";
    with_copies(async |all, [east, west, north]| {
        let tagging = |method| S3Request::new(method, "key").query("tagging", "");
        let has_tag_after_repair = async || -> Result<bool> {
            let (node, key) = (west.node()?, Key::new("key".to_owned())?);
            let bucket = node.registry().bucket(BUCKET).unwrap();
            let id = bucket.settings.subscriptions.find(Purpose::Replication, "backup").unwrap().id;
            Box::pin(node.catalog.queue_repair(&bucket, &key, id, &[None])).await?;
            sleep(all, 15).await;
            let response = north.client(0).s3_ok("replica", tagging(Method::GET)).await?;
            Ok(String::from_utf8_lossy(&response.body).contains("unseen"))
        };
        Box::pin(back_up(all, east, north)).await?;
        put(east, "key", "kept").await?;
        sleep(all, 10).await;
        all.internet.cut("east", "west");
        all.internet.cut("west", "east");
        fail_over(east, west).await?;
        east.client(0).s3_ok(BUCKET, tagging(Method::PUT).bytes(TAGS)).await?;
        sleep(all, 10).await;
        assert!(has_tag_after_repair().await?, "the failed home can still return");

        remove(east, west).await?;

        assert!(!has_tag_after_repair().await?, "the backup has the wrong tags");
        Ok(())
    });
}

#[test]
fn quota_does_not_block_a_failback() {
    with_copies(async |all, [east, west]| {
        let registry = east.node()?.registry().clone();
        let quota = SettingsChange::Quota(Quota { bytes: None, objects: Some(3) });
        registry.change_settings(&registry.bucket(BUCKET).unwrap(), quota).await?;
        isolate(all, east);
        fail_over(east, west).await?;
        for site in [east, west] {
            put(site, site.name, "last").await?;
        }

        assert!(settle(all).await.is_ok(), "the failed home never rejoins");

        assert_eq!([get(east, "west").await?, get(west, "east").await?], ["last"; 2]);
        assert!(put(west, "more", "rejected").await.is_err());
        Ok(())
    });
}

#[test]
fn switches_succeed_with_the_permitted_clock_skew() {
    with_copies(async |all, [east, west]| {
        skew(west, 240);
        sleep(all, 5).await;
        for (at, to) in [(east, west), (east, east), (west, west), (west, east)].repeat(2) {
            let request = SwitchRequest { to: to.name.to_owned(), ..<_>::default() };
            let switch = at.command(|node| async move {
                let (placements, kind) = (node.placements(), SwitchKind::Switch);
                while !placements.switch_home(BUCKET, kind, request.clone()).await?.finished {}
                Ok::<_, PlacementError>(())
            });
            let result = switch.await;
            assert!(result.is_ok(), "a switch fails: {result:?}");

            put(to, "changed", to.name).await?;
            sleep(all, 2).await;
            assert_eq!([get(east, "changed").await?, get(west, "changed").await?], [to.name; 2]);
        }
        Ok(())
    });
}

#[test]
fn stale_site_does_not_take_a_removal_for_needless() {
    with_copies(async |all, [east, west]| {
        isolate(all, west);
        configure(east, "lifecycle", EXPIRY).await?;
        east.create_key(REVOKED_KEY).await?;
        toggle_key(east, "SERVICE").await?;
        let registry = west.node()?.registry().clone();
        let bucket = registry.bucket(BUCKET).unwrap();
        let delete_rule =
            || {
                Box::pin(registry.change_settings(
                    &bucket,
                    SettingsChange::Lifecycle(Vec::new(), <_>::default()),
                ))
            };
        let delete_key = || registry.delete_credential(REVOKED_KEY);
        let delete_service_key =
            || Box::pin(registry.change_account(&bucket.owner, |edit| edit.delete_key("SERVICE")));

        assert!(delete_rule().await.is_err(), "a removal without effect is acknowledged");
        assert!(matches!(delete_key().await, Err(RegistryError::Unavailable { .. })));
        assert!(matches!(delete_service_key().await, Err(IamError::Registry(_))));
        all.internet.heal();
        delete_rule().await?;
        delete_key().await?;
        delete_service_key().await?;

        let state = (rules(east), accepts(east, REVOKED_KEY), accepts(east, "SERVICE"));
        assert_eq!(state, (vec![], false, false));
        Ok(())
    });
}
