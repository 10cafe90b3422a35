//! Tests of healing in a cluster in which an erasure code needs every node.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_base::types::Code;
use quorate_blob::{ExtentRef, Share};
use quorate_catalog::{CatalogError, DeletionRequest, NewObject, WriteCondition};
use quorate_registry::settings::StorageClass;
use quorate_simulation::body::ReadyBody;
use quorate_topology::StagedChange;

use super::{BUCKET, KEYS, TestCluster, id, key, with_cluster};

const COLD: &str = "cold";

fn cold_body() -> Vec<u8> {
    vec![7; 1_200_000]
}

impl TestCluster {
    /// Creates a bucket with one object in the default code.
    async fn fill_cold_bucket(&self, name: &str) {
        self.create_bucket(name, 3).await;
        let (catalog, mut body) = (self.node(1).catalog.clone(), ReadyBody::new(cold_body()));
        let object = NewObject { class: Some(StorageClass::StandardIa), ..NewObject::default() };
        let (bucket, always) = (self.named(name), WriteCondition::Always);
        catalog.put_object(&bucket, key(0), object, always, &mut body).await.unwrap();
        self.sleep(10).await;
        self.until("the metadata is wide", || !self.is_moving()).await;
    }

    /// Returns the first extent of a bucket's first object, and its number of reachable fragments.
    async fn fragments(&self, name: &str) -> (ExtentRef, usize) {
        let node = self.node(1);
        let body = node.catalog.body_placement(&self.named(name), &key(0)).await.unwrap();
        let extent = body.extents[0].extent;
        let routing = bytes::Bytes::copy_from_slice(extent.id.as_bytes());
        let shares = node.blobs.prober().shares(extent, &routing, 3).await.unwrap();
        let numbers = shares.into_iter().filter_map(|(_, share)| match share {
            Share::Fragment(number) => Some(number),
            _ => None,
        });
        (extent, numbers.collect::<BTreeSet<u8>>().len())
    }
}

#[test]
fn other_buckets_heal_and_the_member_returns_with_its_fragments() {
    with_cluster(6, None, async |harness| {
        harness.fill_cold_bucket(COLD).await;
        let (extent, _) = harness.fragments(COLD).await;
        assert_eq!(extent.code, Code::new(4, 2));
        harness.cluster.set_rebuild_after(Duration::from_secs(1));

        harness.lose(6).await;

        assert_eq!(harness.layout().owned_by(id(6), 5).count(), 0);
        harness.fill_cold_bucket("later").await;
        assert_eq!(harness.layout().range_count(), 32);
        for number in 0..8 {
            let (catalog, request) = (harness.node(1).catalog.clone(), DeletionRequest::default());
            catalog.delete_object(&harness.bucket(), &key(number), request).await.unwrap();
        }
        assert_eq!(harness.fragments(COLD).await, (extent, 5));
        assert!(harness.member(6).explanation.unwrap().contains("lack a fragment"));

        harness.lose(5).await;
        harness.assert_readable(8..16).await;
        assert!(harness.get_from(COLD, 0).await.unwrap() == cold_body());
        assert!(harness.layout().absences().written_off.is_empty());

        harness.start(5).await;
        harness.start(6).await;
        let is_healed = || harness.layout().rebalance().healing.is_empty() && !harness.is_moving();
        harness.until("the members are in", is_healed).await;
        assert_eq!(harness.fragments(COLD).await, (extent, 6));
        assert_eq!(harness.fragments("later").await.1, 6);
        harness.assert_readable(8..16).await;
        for number in 0..8 {
            assert!(matches!(harness.get(number).await, Err(CatalogError::NoSuchKey)));
        }
    });
}

#[test]
fn returned_member_hands_off_its_replicas_but_keeps_its_fragments() {
    with_cluster(4, Some("2+2"), async |harness| {
        harness.create_bucket("single", 1).await;
        harness.put_into("single", 1..8).await;
        let (extent, _) = harness.fragments(BUCKET).await;
        harness.lose(4).await;
        let period = Duration::from_secs(3_600);
        harness.node(1).topology.set_maintenance(&id(4).to_string(), period).await.unwrap();

        harness.start(4).await;

        harness.until("the handoff has finished", || !harness.is_former_replica(4)).await;
        harness.sleep(20).await;
        assert_eq!((harness.is_out(4), harness.records(4)), (true, 0));
        assert_eq!(harness.fragments(BUCKET).await, (extent, 4));
        harness.assert_readable_in("single", 1..8).await;
    });
}

#[test]
fn new_node_takes_over_the_reserved_slot() {
    with_cluster(4, Some("2+2"), async |harness| {
        let (extent, _) = harness.fragments(BUCKET).await;
        harness.lose(4).await;
        harness.start(5).await;

        harness.change(vec![StagedChange::Add { node: id(5).to_string() }]).await;

        assert!(!harness.layout().has_reserved_slot(id(4)));
        assert_eq!(harness.fragments(BUCKET).await, (extent, 4));
        harness.assert_readable(KEYS).await;
    });
}

#[test]
fn removal_of_the_member_re_encodes_the_objects() {
    with_cluster(4, Some("2+2"), async |harness| {
        harness.lose(4).await;

        harness.change(vec![StagedChange::Remove { node: id(4).to_string() }]).await;

        assert_eq!(harness.fragments(BUCKET).await.0.code, None);
        harness.assert_readable(KEYS).await;
    });
}
