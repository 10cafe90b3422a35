//! Tests for whole sites after a restore or a network partition, through the production frontends.

mod authority;

use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::join;
use http::Method;

use quorate_network::client::s3::S3Request;
use quorate_node::config::Config;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::{ACCESS_KEY, Deployment, Site};
use quorate_simulation::world::{WorldOptions, simulate};
use quorate_sync::sites::{
    BucketPlacement, ConflictAction, CopyState, FailoverRequest, PlacementError,
    SetPlacementRequest, SwitchKind, SwitchRequest, VerifyCopiesRequest,
};

const NAMES: [&str; 3] = ["east", "west", "north"];
const BUCKET: &str = "data";
const REVOKED_KEY: &str = "SIMULATIONREVOKED000";
const TIMEOUT: Duration = Duration::from_secs(180);

/// Runs `test` with `N` sites. The first one is the principal and the home of [`BUCKET`], and the
/// others have copies that serve reads.
fn with_copies<const N: usize>(test: impl AsyncFnOnce(&Deployment, [&Site; N]) -> Result<()>) {
    let run = async move {
        let options = ClusterOptions { nodes: 1, partitions: 8, ..ClusterOptions::default() };
        let (clusters, config) = (NAMES.map(|name| (name, options)), Config::default());
        let all =
            Deployment::start(Seed(1), &clusters[..N], (&config, WorldOptions::default())).await?;
        all.join(N).await?;
        let sites: [&Site; N] = std::array::from_fn(|index| &all.clusters[index]);
        sites[0].client(0).s3_ok(BUCKET, S3Request::bucket(Method::PUT)).await?;
        set_copies(sites[0], &NAMES[1..N]).await?;
        for key in ["changed", "deleted"] {
            put(sites[0], key, "old").await?;
        }
        settle(&all).await?;
        let result = Box::pin(test(&all, sites)).await;
        assert_eq!(all.shut_down(), Vec::<String>::new());
        result
    };
    simulate(Box::pin(run)).unwrap().unwrap();
}

async fn sleep(all: &Deployment, seconds: u64) {
    all.time.sleep(Duration::from_secs(seconds)).await;
}

fn isolate(all: &Deployment, site: &Site) {
    for other in NAMES {
        all.internet.cut(site.name, other);
        all.internet.cut(other, site.name);
    }
}

async fn put(site: &Site, key: &str, text: &'static str) -> Result<()> {
    site.client(0).s3_ok(BUCKET, S3Request::new(Method::PUT, key).bytes(text)).await.map(drop)
}

async fn delete(site: &Site, key: &str) -> Result<()> {
    site.client(0).s3_ok(BUCKET, S3Request::new(Method::DELETE, key)).await.map(drop)
}

/// Returns the text of an object, or else the status of the response.
async fn get(site: &Site, key: &str) -> Result<String> {
    let response = site.client(0).s3(BUCKET, S3Request::new(Method::GET, key)).await?;
    Ok(match response.status.is_success() {
        true => String::from_utf8(response.body.to_vec())?,
        false => response.status.as_str().to_owned(),
    })
}

async fn overwrite_and_delete(site: &Site) -> Result<()> {
    put(site, "changed", "new").await?;
    delete(site, "deleted").await
}

/// Checks that every site has the effects of [`overwrite_and_delete`], and these further results.
async fn expect_everywhere(all: &Deployment, more: &[(&str, &str)]) -> Result<()> {
    for site in &all.clusters {
        for (key, expected) in [("changed", "new"), ("deleted", "404")].iter().chain(more) {
            assert_eq!(get(site, key).await?, *expected, "{key} at {}", site.name);
        }
    }
    Ok(())
}

async fn show(site: &Site) -> Result<BucketPlacement> {
    site.command(|node| async move { node.placements().show_placement(BUCKET).await }).await
}

async fn set_copies(site: &Site, copies: &[&str]) -> Result<()> {
    let copies = Some(copies.iter().map(ToString::to_string).collect());
    let request = SetPlacementRequest { copies, mode: None, stale_reads: Some(true) };
    site.command(|node| async move {
        node.placements().configure_placement(BUCKET, request).await.map(drop)
    })
    .await
}

async fn fail_over(failed: &Site, at: &Site) -> Result<()> {
    let request = FailoverRequest { site: failed.name.to_owned(), force: true, ..<_>::default() };
    at.command(|node| async move {
        while !node.placements().fail_over(request.clone()).await?.finished {}
        Ok::<_, PlacementError>(())
    })
    .await
}

async fn move_to(site: &Site) -> Result<()> {
    let request = SwitchRequest { to: site.name.to_owned(), ..<_>::default() };
    site.command(|node| async move {
        while !node
            .placements()
            .switch_home(BUCKET, SwitchKind::Move, request.clone())
            .await?
            .finished
        {}
        Ok::<_, PlacementError>(())
    })
    .await
}

async fn conflicting_keys(site: &Site) -> Result<Vec<String>> {
    let report =
        site.command(|node| async move { node.placements().conflicts(ConflictAction::List).await });
    Ok(report.await?.conflicts.into_iter().map(|it| it.key).collect())
}

/// Heals the network, and waits until all sites report one placement that has caught up.
async fn settle(all: &Deployment) -> Result<BucketPlacement> {
    all.internet.heal();
    sleep(all, 5).await;
    all.eventually(TIMEOUT, async || {
        let first = show(&all.clusters[0]).await?;
        for site in &all.clusters {
            let (view, restore) = (show(site).await?, site.node()?.sites().restore_state());
            let is_ready = view
                .copies
                .iter()
                .all(|it| it.state == CopyState::Ready && it.lag_ms.is_some_and(|lag| lag < 1_000));
            let agrees = (&view.home, view.term, view.copies.len())
                == (&first.home, first.term, first.copies.len());
            ensure!(
                is_ready && agrees && restore.is_none(),
                "{}: {view:?}, {restore:?}",
                site.name
            );
        }
        Ok(first)
    })
    .await
}

#[test]
fn restored_site_never_serves_its_old_state() {
    for restored in [0, 1] {
        with_copies::<3>(async |all, sites| {
            let site = sites[restored];
            site.create_key(REVOKED_KEY).await?;
            let backup = site.cluster.cold_copy();
            site.start();
            assert_eq!(settle(all).await?.term, 1, "a restart was taken for a restore");
            overwrite_and_delete(site).await?;
            settle(all).await?;
            // Only one of the surviving sites learns of the revocation.
            isolate(all, sites[2]);
            sleep(all, 2).await;
            site.command(
                |node| async move { node.registry().delete_credential(REVOKED_KEY).await },
            )
            .await?;

            site.cluster.restore(backup);
            all.internet.heal();
            site.start();

            for _ in 0..300 {
                let revoked = site.client(0).with_key(REVOKED_KEY);
                let response = revoked.s3("missing", S3Request::bucket(Method::GET)).await;
                assert!(!response.is_ok_and(|it| it.status == 404), "the revoked key works");
                assert!(!get(site, "changed").await.is_ok_and(|it| it == "old" || it == "404"));
                all.time.sleep(Duration::from_millis(20)).await;
            }
            assert_eq!(settle(all).await?.copies.len(), 2);
            expect_everywhere(all, &[]).await
        });
    }
}

#[test]
fn restored_site_delivers_its_new_writes_and_sets_its_old_ones_aside() {
    with_copies(async |all, [east, _]| {
        isolate(all, east);
        put(east, "deleted", "pending in the backup").await?;
        let backup = east.cluster.cold_copy();
        east.start();
        settle(all).await?;
        overwrite_and_delete(east).await?;
        settle(all).await?;

        isolate(all, east);
        east.cluster.restore(backup);
        east.start();
        all.eventually(TIMEOUT, async || put(east, "late", "late").await).await?;

        settle(all).await?;
        assert_eq!(conflicting_keys(east).await?, ["deleted"]);
        expect_everywhere(all, &[("late", "late")]).await
    });
}

#[test]
fn restored_site_deletes_a_bucket_that_had_moved_away() {
    with_copies(async |all, [east, west]| {
        let backup = east.cluster.cold_copy();
        east.start();
        settle(all).await?;
        move_to(west).await?;
        overwrite_and_delete(west).await?;
        settle(all).await?;

        east.cluster.restore(backup);
        east.start();

        assert_eq!(settle(all).await?.copies, []);
        move_to(east).await?;
        expect_everywhere(all, &[]).await
    });
}

#[test]
fn restored_site_does_not_revive_a_deleted_bucket() {
    with_copies(async |all, [east, _]| {
        let backup = east.cluster.cold_copy();
        east.start();
        settle(all).await?;
        delete(east, "changed").await?;
        delete(east, "deleted").await?;
        east.client(0).s3_ok(BUCKET, S3Request::bucket(Method::DELETE)).await?;

        east.cluster.restore(backup);
        east.start();
        sleep(all, 20).await;

        assert_eq!(get(east, "deleted").await?, "404");
        Ok(())
    });
}

#[test]
fn restored_site_can_be_promoted_when_its_peers_are_lost() {
    with_copies(async |all, [east, west, north]| {
        let backup = east.cluster.cold_copy();
        east.start();
        settle(all).await?;
        north.kill();
        east.cluster.restore(backup);
        east.start();
        sleep(all, 10).await;
        let promote =
            || east.command(|node| async move { node.sites().force_promote("east").await });
        assert!(promote().await.is_err());
        assert_eq!(get(east, "changed").await?, "503");

        west.kill();
        promote().await?;

        assert_eq!(get(east, "changed").await?, "old");
        Ok(())
    });
}

#[test]
fn rival_homes_converge_and_save_the_losing_write() {
    with_copies(async |all, [east, west, north]| {
        for site in [west, north] {
            isolate(all, site);
            fail_over(east, site).await?;
            put(site, site.name, "own").await?;
            put(site, "both", site.name).await?;
        }
        overwrite_and_delete(east).await?;
        let highest = show(west).await?.term.max(show(north).await?.term);

        let placement = settle(all).await?;

        assert!(placement.term >= highest && placement.copies.len() == 2, "{placement:?}");
        assert!(conflicting_keys(east).await?.contains(&"both".to_owned()));
        expect_everywhere(all, &[("west", "own"), ("north", "own"), ("both", &placement.home)])
            .await
    });
}

#[test]
fn copy_that_is_dropped_during_its_failover_receives_the_later_changes() {
    for east_stays_principal in [false, true] {
        with_copies(async |all, [east, west]| {
            if east_stays_principal {
                east.command(|node| async move { node.sites().promote("west").await }).await?;
            }
            isolate(all, east);
            fail_over(west, east).await?;
            fail_over(east, west).await?;
            set_copies(east, &[]).await?;
            overwrite_and_delete(east).await?;
            put(west, "west", "own").await?;

            let placement = settle(all).await?;

            assert_eq!((placement.home.as_str(), placement.copies.len()), ("west", 1));
            expect_everywhere(all, &[("west", "own")]).await
        });
    }
}

#[test]
fn move_during_a_failover_leaves_no_empty_copy() {
    with_copies(async |all, [east, west, north]| {
        isolate(all, west);
        fail_over(east, west).await?;
        move_to(north).await?;
        overwrite_and_delete(north).await?;
        put(west, "west", "own").await?;
        sleep(all, 10).await;

        settle(all).await?;

        expect_everywhere(all, &[("west", "own")]).await
    });
}

#[test]
fn verification_fails_while_the_sites_disagree_about_the_home() {
    with_copies(async |all, [east, west]| {
        isolate(all, east);
        fail_over(east, west).await?;

        all.internet.heal();
        let verified = east.command(|node| async move {
            node.placements().verify_copies(BUCKET, VerifyCopiesRequest::default()).await
        });

        assert!(verified.await.is_err_and(|it| it.to_string().contains("another placement")));
        Ok(())
    });
}

#[test]
fn lag_grows_on_both_sides_of_a_network_partition() {
    with_copies(async |all, [east, west]| {
        isolate(all, east);
        put(east, "late", "late").await?;
        let written = all.clock.wall().0;
        sleep(all, 30).await;

        for site in [east, west] {
            let copy = show(site).await?.copies.remove(0);
            assert!(copy.lag_ms >= Some(30_000) && copy.error.is_some(), "{copy:?}");
        }
        let request = FailoverRequest { site: "east".to_owned(), ..<_>::default() };
        let plan =
            west.command(|node| async move { node.placements().fail_over(request).await }).await?;
        assert!(plan.buckets[0].replicated_until_unix_ms.is_some_and(|it| it < written));
        Ok(())
    });
}

#[test]
fn failover_ends_a_handover_from_the_failed_site() {
    for survivor in [1, 2] {
        with_copies::<3>(async |all, sites| {
            let (east, survivor) = (sites[0], sites[survivor]);
            let handover = |site: &Site| site.node().ok()?.sites().list()?.handover_from.clone();
            // West learns of its promotion, but cannot copy the registry afterwards.
            let interrupt = async {
                for _ in (0..10_000).take_while(|_| handover(east).is_none()) {
                    all.time.sleep(Duration::from_millis(1)).await;
                }
                all.internet.block_path("west", "/.quorate/site/v1/manifest");
            };
            let promote = east.command(|node| async move { node.sites().promote("west").await });
            let (promoted, ()) = join(Box::pin(promote), interrupt).await;
            assert!(promoted.is_err());
            east.kill();
            all.internet.heal();
            sleep(all, 10).await;
            assert_eq!(handover(survivor).as_deref(), Some("east"));

            fail_over(east, survivor).await?;

            assert_eq!(handover(survivor), None);
            assert_eq!(show(survivor).await?.home, survivor.name);
            put(survivor, "changed", "new").await
        });
    }
}

#[test]
fn disabled_key_is_not_forwarded() {
    with_copies(async |_, [east, west]| {
        west.command(|node| async move { node.registry().disable_key_here(ACCESS_KEY).await })
            .await?;

        assert!(put(west, "changed", "new").await.is_err());
        assert_eq!(get(east, "changed").await?, "old");
        Ok(())
    });
}

#[test]
fn copy_that_was_deleted_during_a_failover_is_not_served_empty() {
    with_copies(async |all, [east, west, north]| {
        isolate(all, west);
        fail_over(east, west).await?;
        set_copies(east, &["west"]).await?;
        sleep(all, 20).await;
        assert_eq!(show(north).await?.copies.len(), 1);
        east.kill();

        all.internet.heal();

        for _ in 0..500 {
            assert_ne!(get(north, "changed").await?, "404");
            all.time.sleep(Duration::from_millis(20)).await;
        }
        assert!(
            show(north)
                .await?
                .copies
                .iter()
                .any(|it| it.site == "north" && it.state == CopyState::Ready)
        );
        Ok(())
    });
}

#[test]
fn two_sites_recover_from_backups_of_different_ages() {
    with_copies(async |all, [east, west, north]| {
        let mut backups = Vec::new();
        for site in [east, west] {
            backups.push((site, site.cluster.cold_copy()));
            site.start();
            settle(all).await?;
        }
        overwrite_and_delete(north).await?;
        settle(all).await?;

        for (site, backup) in backups {
            site.cluster.restore(backup);
            site.start();
        }

        assert_eq!(settle(all).await?.home, "north");
        expect_everywhere(all, &[]).await
    });
}
