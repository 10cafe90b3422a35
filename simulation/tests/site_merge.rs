//! Directed tests of the merge rules between whole sites, for cases that random runs rarely reach.

use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::join;
use http::{Method, StatusCode};
use quorate_base::cipher::WrappingKey;
use quorate_base::types::Key;

use quorate_network::client::HttpResponse;
use quorate_network::client::s3::S3Request;
use quorate_node::config::Config;
use quorate_registry::settings::PlacementMode;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::{Deployment, Site};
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
        let mut reader = node.catalog.get_object(&store, &key, None).await.unwrap();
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
