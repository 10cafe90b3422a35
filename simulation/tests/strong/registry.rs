//! Registry tests: the cost of buckets and credentials while nothing changes, and the data that
//! remains after they are deleted.

use std::time::Duration;

use quorate_cluster::tables::Level;
use quorate_registry::settings::{Quota, Right, Rights, SettingsChange};
use quorate_registry::{CreateBucket, OwnerId, RegistryError};
use quorate_store::Family;

use crate::strong::harness::{TestCluster, id, with_cluster};

fn full_table_reads(harness: &TestCluster) -> u64 {
    harness
        .cluster
        .coverage()
        .passed()
        .get("a fully replicated table is read in full")
        .copied()
        .unwrap_or(0)
}

/// Returns whether any row of a family on the node contains these bytes.
fn stores(harness: &TestCluster, number: u8, of: Family, wanted: &[u8]) -> bool {
    let mut rows =
        harness.cluster.rows(id(number)).into_iter().filter(|((family, _), _)| *family == of);
    rows.any(|(_, row)| row.windows(wanted.len()).any(|bytes| bytes == wanted))
}

#[test]
fn members_detect_bucket_changes_without_full_table_reads() {
    with_cluster(50, Level::Strong, |harness| async move {
        harness.sleep(20).await;
        let before = full_table_reads(&harness);

        harness.sleep(60).await;

        assert!(before > 0);
        assert_eq!(full_table_reads(&harness), before);
        harness.isolate(3);
        let wanted =
            CreateBucket::new("later".parse().unwrap(), OwnerId("o".into()), Level::Strong);
        harness.node(1).registry().create_bucket(wanted).await.unwrap();
        harness.sleep(30).await;
        assert!(harness.node(3).registry().bucket("later").is_none());
        harness.heal(3, 1);
        harness.heal(3, 2);
        harness.sleep(20).await;
        assert!(harness.node(3).registry().bucket("later").is_some());
    });
}

#[test]
fn a_deleted_bucket_leaves_no_setting_and_a_deleted_credential_no_secret() {
    with_cluster(51, Level::Strong, |harness| async move {
        let registry = harness.node(1).registry().clone();
        let grant = SettingsChange::Grant(OwnerId("a guest".into()), Rights::only(Right::Read));
        let bucket = registry.change_settings(&harness.bucket, grant).await.unwrap();
        let credential = registry.create_credential("app", None).await.unwrap();
        // The MessagePack field name followed by an empty byte string.
        let no_secret = b"sealed_secret\xc4\x00";
        assert!(stores(&harness, 2, Family::Buckets, b"a guest"));
        assert!(!stores(&harness, 2, Family::Credentials, no_secret));

        registry.delete_bucket(&bucket).await.unwrap();
        registry.delete_credential(&credential.access_key_id).await.unwrap();

        for number in 1..=3 {
            assert!(!stores(&harness, number, Family::Buckets, b"a guest"), "node {number}");
            assert!(stores(&harness, number, Family::Credentials, no_secret), "node {number}");
        }
    });
}

#[test]
fn quota_cannot_be_set_on_a_named_key() {
    with_cluster(52, Level::Strong, |harness| async move {
        let registry = harness.node(1).registry().clone();
        harness.sleep(5).await;
        registry.create_key(&"photos".parse().unwrap()).await.unwrap();
        assert!(stores(&harness, 1, Family::Credentials, b"key:photos:1"));

        let rejected = registry.set_quota("key:photos:1", Quota::default()).await;

        assert_eq!(rejected, Err(RegistryError::NoSuchCredential));
    });
}

#[test]
fn restarted_node_is_not_ready_before_it_knows_of_a_revocation() {
    with_cluster(53, Level::Strong, |harness| async move {
        let registry = harness.node(1).registry().clone();
        let key = registry.create_credential("app", None).await.unwrap().access_key_id.clone();
        harness.sleep(5).await;
        harness.cluster.crash(id(3));
        harness.sleep(15).await;
        registry.delete_credential(&key).await.unwrap();

        harness.start(3).await;

        let restarted = harness.node(3).registry().clone();
        for _ in 0..250 {
            let is_accepted = restarted.unready().is_none() && restarted.credential(&key).is_some();
            assert!(!is_accepted, "the revoked key works");
            harness.cluster.world().time().sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(restarted.unready(), None);
    });
}

#[test]
fn default_key_is_created_although_the_change_coordinator_has_just_died() {
    with_cluster(55, Level::Strong, |harness| async move {
        harness.sleep(5).await;
        assert!(harness.node(1).registry().is_change_coordinator());
        let registry = harness.node(2).registry().clone();
        harness.isolate(1);

        let key = registry.default_key().await;

        assert_eq!(key.map(|it| it.generation), Ok(1), "the first encrypted write fails");
    });
}

#[test]
fn bucket_is_created_although_the_change_coordinator_has_just_restarted() {
    for seed in 56..62 {
        with_cluster(seed, Level::Strong, |harness| async move {
            harness.sleep(5).await;
            let (registry, owner) = (harness.node(2).registry().clone(), &harness.bucket.owner);
            let bucket = CreateBucket::new("new".parse().unwrap(), owner.clone(), Level::Strong);
            harness.cluster.start(id(1));

            let created = registry.create_bucket(bucket).await;

            assert_eq!(created.err(), None, "seed {seed}");
        });
    }
}

#[test]
fn bucket_is_created_although_the_change_coordinator_is_cut_off_at_any_moment() {
    for millis in (2..40).step_by(6) {
        with_cluster(66, Level::Strong, |harness| async move {
            harness.sleep(5).await;
            let (registry, owner) = (harness.node(2).registry().clone(), &harness.bucket.owner);
            let bucket = CreateBucket::new("new".parse().unwrap(), owner.clone(), Level::Strong);
            let failure = async {
                harness.cluster.world().time().sleep(Duration::from_millis(millis)).await;
                harness.isolate(1);
            };

            let (created, ()) =
                futures_util::future::join(registry.create_bucket(bucket), failure).await;

            assert_eq!(created.err(), None, "after {millis} ms");
        });
    }
}

#[test]
fn concurrent_changes_through_all_nodes_succeed() {
    with_cluster(67, Level::Strong, |harness| async move {
        harness.sleep(5).await;
        let change = async |number: u8| {
            let grant =
                SettingsChange::Grant(OwnerId(number.to_string()), Rights::only(Right::Read));
            harness.node(number % 3 + 1).registry().change_settings(&harness.bucket, grant).await
        };

        let results = futures_util::future::join_all((0..24).map(change)).await;

        assert_eq!(results.into_iter().filter_map(Result::err).collect::<Vec<_>>(), []);
    });
}

#[test]
fn concurrent_deletions_through_all_nodes_have_one_winner() {
    for seed in 68..74 {
        with_cluster(seed, Level::Strong, |harness| async move {
            harness.sleep(5).await;
            let delete = async |number: u8| {
                let time = harness.cluster.world().time();
                time.sleep(Duration::from_millis(7) * number.into()).await;
                harness.node(number % 3 + 1).registry().delete_bucket(&harness.bucket).await.err()
            };

            let errors = futures_util::future::join_all((0..6).map(delete)).await;

            let losers: Vec<_> = errors.into_iter().flatten().collect();
            assert_eq!(losers, vec![RegistryError::NoSuchBucket; 5], "seed {seed}");
        });
    }
}

#[test]
fn credential_is_created_although_the_change_coordinator_has_just_restarted_or_died() {
    for (seed, restarts) in (62..66).flat_map(|seed| [(seed, true), (seed, false)]) {
        with_cluster(seed, Level::Strong, |harness| async move {
            harness.sleep(5).await;
            let registry = harness.node(2).registry().clone();
            if restarts {
                harness.cluster.start(id(1))
            } else {
                harness.isolate(1)
            }

            let created = registry.create_credential("new", None).await;

            assert_eq!(created.err(), None, "seed {seed}, restart: {restarts}");
        });
    }
}

#[test]
fn restarted_node_without_peers_becomes_ready() {
    with_cluster(54, Level::Strong, |harness| async move {
        harness.sleep(5).await;
        harness.cluster.crash(id(3));
        harness.isolate(3);
        harness.sleep(15).await;

        harness.start(3).await;
        harness.sleep(4).await;

        assert_eq!(harness.node(3).registry().unready(), None);
    });
}

#[test]
fn revocation_outlasts_the_lease_of_a_member_that_only_its_coordinator_cannot_reach() {
    with_cluster(54, Level::Strong, |harness| async move {
        let (registry, cut_off) = (harness.node(1).registry().clone(), harness.node(3));
        let mut keys = Vec::new();
        for _ in 0..5 {
            keys.push(registry.create_credential("app", None).await.unwrap().access_key_id.clone());
        }
        harness.isolate(3);
        harness.heal(3, 2);
        harness.sleep(30).await;

        for key in keys {
            cut_off.registry().confirm_current().await.unwrap();
            registry.delete_credential(&key).await.unwrap();

            cut_off.registry().confirm_current().await.unwrap();
            assert!(cut_off.registry().credential(&key).is_none(), "the revoked key works");
        }
    });
}

#[test]
fn revocation_does_not_wait_for_a_member_that_has_long_been_down() {
    with_cluster(55, Level::Strong, |harness| async move {
        let node = harness.node(1);
        let key = node.registry().create_credential("app", None).await.unwrap();
        harness.cluster.crash(id(3));
        harness.sleep(30).await;
        let started = node.environment().clock.monotonic();

        node.registry().delete_credential(&key.access_key_id).await.unwrap();

        assert!(node.environment().clock.monotonic().since(started) < Duration::from_secs(1));
    });
}
