//! Tests of the spread of metadata voters over zones.

use std::time::Duration;

use quorate_base::types::Zone;
use quorate_cluster::tables::Level;
use quorate_registry::{CreateBucket, OwnerId};
use quorate_topology::StagedChange;

use super::{KEYS, TestCluster, id, with_cluster};

/// Puts each node into the zone with its letter.
async fn set_zones(harness: &TestCluster, zones: &str) {
    let set = |(number, zone): (u8, char)| StagedChange::Set {
        node: id(number).to_string(),
        capacity: None,
        zone: Some(Zone::new(zone.to_string())),
    };
    harness.change((1..).zip(zones.chars()).map(set).collect()).await;
}

/// Stops zone `a` once the voters are stable.
async fn lose_largest_zone(harness: &TestCluster, zones: &str) {
    set_zones(harness, zones).await;
    let version = harness.layout().version();
    harness.sleep(30).await;
    assert_eq!(harness.layout().version(), version, "the voters keep changing");

    for (number, _) in (1..).zip(zones.chars()).filter(|(_, zone)| *zone == 'a') {
        harness.cluster.crash(id(number));
    }
    harness.sleep(15).await;

    let codes = harness.health_codes().await;
    assert!(!codes.iter().any(|it| it == "NO_METADATA_QUORUM"), "the voters lost their majority");
    harness.create_bucket("later", 3).await;
    harness.assert_readable(KEYS).await;
}

#[test]
fn voters_survive_the_larger_zone_of_four_nodes() {
    with_cluster(4, None, async |harness| lose_largest_zone(harness, "bcaa").await);
}

#[test]
fn seven_voters_shrink_to_three_if_two_zones_have_one_node() {
    with_cluster(7, None, async |harness| {
        lose_largest_zone(harness, "bcaaaaa").await;
        assert_eq!(harness.layout().voters().nodes.len(), 3);
    });
}

#[test]
fn bucket_created_during_a_voter_change_is_on_every_member() {
    with_cluster(7, None, async |harness| {
        let has_changed =
            |number| harness.node(number).topology.layout().unwrap().voters().nodes.len() == 3;
        let create_buckets = async {
            let mut created = 0;
            while !(1..=7).all(has_changed) {
                let name = format!("new-{created}");
                let request =
                    CreateBucket::new(name.parse().unwrap(), OwnerId("o".into()), Level::Strong);
                created += 1;
                assert!(created < 5_000, "the voters never changed");
                // A round that spans the change may have an unknown outcome.
                if harness.node(1).registry().create_bucket(request).await.is_ok() {
                    let has_it = |number| harness.node(number).registry().bucket(&name).is_some();
                    assert!((1..=7).all(has_it), "a member lacks the acknowledged bucket {name}");
                }
            }
        };
        futures_util::future::join(set_zones(harness, "bcaaaaa"), create_buckets).await;
    });
}

#[test]
fn voter_moves_to_a_zone_that_has_too_few() {
    with_cluster(8, None, async |harness| {
        lose_largest_zone(harness, "bbaaaacc").await;
        assert_eq!(harness.layout().voters().nodes.len(), 7);
    });
}

#[test]
fn voters_shrink_for_their_zones_and_grow_for_a_wide_bucket() {
    with_cluster(5, None, async |harness| {
        let has_voters =
            |count| harness.layout().voters().nodes.len() == count && !harness.is_moving();
        let warns =
            async || harness.health_codes().await.iter().any(|it| it == "VOTERS_ZONE_UNSAFE");
        set_zones(harness, "bcaaa").await;
        harness.until("the voters are spread", || has_voters(3)).await;
        assert!(!warns().await);

        harness.create_bucket("wide", 5).await;
        for _ in 0..2_000 {
            if harness.layout().rebalance().goal.is_none() {
                harness.cluster.world().time().sleep(Duration::from_millis(5)).await;
            }
        }
        let refusal = harness.node(1).topology.preview_cancellation(&harness.layout()).unwrap_err();
        assert!(refusal.to_string().contains("only places"), "{refusal}");
        harness.until("the voters survive two failures", || has_voters(5)).await;
        assert!(warns().await);
    });
}
