//! Tests of how a member that is out affects feature gates and erasure codes.

use quorate_base::types::{Code, Zone};
use quorate_catalog::{NewObject, WriteCondition};
use quorate_cluster::membership::facts;
use quorate_registry::settings::StorageClass;
use quorate_simulation::body::ReadyBody;
use quorate_topology::StagedChange;

use super::{KEYS, TestCluster, id, key, with_cluster};

const COLD: &str = "cold";

/// Returns the code of the first object in the bucket [`COLD`].
async fn stored_code(harness: &TestCluster) -> Option<Code> {
    let body = harness.node(1).catalog.body_placement(&harness.named(COLD), &key(0)).await.unwrap();
    body.extents[0].extent.code
}

#[test]
fn new_node_learns_the_revision_of_an_out_member_that_it_never_saw() {
    with_cluster(4, None, async |harness| {
        let revision = facts::CURRENT_REVISION + 1;
        let announce = |number, revision: u32| {
            harness.node(number).membership.gossip().publish(facts::REVISION, revision.to_string());
        };
        announce(4, revision);
        harness.sleep(20).await;
        harness.lose(4).await;
        // Simulated gossip forgets a dead node only if all other nodes stop.
        (1..=3).for_each(|it| harness.cluster.crash(id(it)));
        harness.sleep(10).await;
        (1..=3).for_each(|it| harness.cluster.start(id(it)));
        harness.sleep(30).await;

        harness.start(5).await;
        harness.sleep(5).await;
        harness.change(vec![StagedChange::Add { node: id(5).to_string() }]).await;

        let node = harness.node(5);
        assert!(node.coordinator.member_below(revision).unwrap().is_some());
        [1, 2, 3, 5].into_iter().for_each(|it| announce(it, revision + 1));
        harness.sleep(5).await;

        assert!(node.membership.gossip().peers().iter().all(|peer| peer.node != id(4)));
        assert_eq!(node.coordinator.member_below(revision).unwrap(), None);
        assert!(node.coordinator.member_below(revision + 1).unwrap().is_some());
    });
}

#[test]
fn code_that_needs_the_member_to_survive_a_zone_is_healed_and_kept() {
    with_cluster(7, None, async |harness| {
        let zone = |number: u8| Some(Zone::new(format!("zone-{}", number.div_ceil(2).min(3))));
        let set =
            |it| StagedChange::Set { node: id(it).to_string(), capacity: None, zone: zone(it) };
        harness.change((1..=7).map(set).collect()).await;
        harness.create_bucket(COLD, 3).await;
        let (content, code) = (vec![7_u8; 1_200_000], Code::new(4, 2));
        let (catalog, mut body) =
            (harness.node(1).catalog.clone(), ReadyBody::new(content.clone()));
        let object = NewObject { class: Some(StorageClass::StandardIa), ..NewObject::default() };
        let (bucket, always) = (harness.named(COLD), WriteCondition::Always);
        catalog.put_object(&bucket, key(0), object, always, &mut body).await.unwrap();
        harness.sleep(60).await;
        assert_eq!(stored_code(harness).await, code);

        harness.lose(2).await;
        harness.sleep(120).await;

        assert_eq!(stored_code(harness).await, code);
        let findings = harness.health_codes().await;
        assert!(findings.iter().any(|it| it == "OBJECTS_ZONE_UNSAFE"), "{findings:?}");
        [3, 4].into_iter().for_each(|it| harness.cluster.crash(id(it)));
        harness.sleep(10).await;
        harness.assert_readable(KEYS).await;
        assert!(harness.get_from(COLD, 0).await.unwrap() == content, "the object has changed");

        [3, 4].into_iter().for_each(|it| harness.cluster.start(id(it)));
        harness.sleep(30).await;
        harness.change(vec![StagedChange::Remove { node: id(2).to_string() }]).await;
        harness.sleep(120).await;
        assert_eq!(stored_code(harness).await, None);
    });
}
