//! Tests for internal rules of the Paxos path. Clients would not notice immediately if one of these
//! rules were broken. Each test detects a one-line planted bug.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::causality::HybridTime;
use quorate_base::ring::Partition;
use quorate_catalog::{NewObject, ObjectSettingsChange, WriteCondition};
use quorate_cluster::tables::{
    CLOCK_DRIFT_MAX, Level, ReplicationError, RowKey, RowWrite, TableId, WritePurpose,
};
use quorate_network::net::FrameMetadata;
use quorate_registry::{CreateBucket, OwnerId};
use quorate_simulation::coverage::ArmedCrash;
use quorate_store::Family;

use crate::strong::harness::{TestCluster, TextBody, id, key, with_cluster};

/// Returns the raw object records of a node.
fn records(harness: &TestCluster, number: u8) -> BTreeMap<(Family, Bytes), Bytes> {
    let mut rows = harness.cluster.rows(id(number));
    rows.retain(|(family, _), _| *family == Family::Objects);
    rows
}

/// The only object of a test, as stored on one node.
struct StoredObject {
    row: RowKey,
    partition: Partition,
    record: Bytes,
    inline: Bytes,
}

impl StoredObject {
    fn read_from(harness: &TestCluster, number: u8) -> Self {
        let (name, value) = records(harness, number).pop_first().unwrap();
        let inline = harness.cluster.rows(id(number)).remove(&(Family::Inline, name.1.clone()));
        let (partition, rest) = name.1.split_first_chunk::<4>().unwrap();
        let row = RowKey::parse(TableId::Objects, &Bytes::copy_from_slice(rest)).unwrap();
        let partition = Partition(u32::from_be_bytes(*partition));
        // The record follows a one-byte flags field.
        Self { row, partition, record: value.slice(1..), inline: inline.unwrap() }
    }

    /// Writes the object directly to a replica, without a coordinator.
    async fn write_to(
        &self,
        harness: &TestCluster,
        number: u8,
        purpose: WritePurpose,
    ) -> Result<(), ReplicationError> {
        let replica = Arc::clone(harness.node(number).coordinator.replica());
        let Self { row, record, inline, .. } = self;
        let write =
            RowWrite { row, partition: self.partition, n: 3, purpose, record, inline, epoch: None };
        replica.write(write).await.map(drop)
    }
}

#[test]
fn quorum_write_is_rejected_on_a_row_written_by_paxos() {
    with_cluster(50, Level::Strict, |harness| async move {
        harness.put(1, "k", "plain", WriteCondition::Always).await.unwrap();
        harness.sleep(5).await;
        let plain = StoredObject::read_from(&harness, 3);
        // Node 3 is partitioned until it is considered down, so it misses the change to the strong
        // level.
        harness.isolate(3);
        harness.sleep(20).await;
        let catalog = harness.node(1).catalog.clone();
        let bucket = catalog.registry().set_level(&harness.bucket, Level::Strong).await.unwrap();
        let (object, mut body) = (NewObject::default(), TextBody::new("decided"));
        catalog
            .put_object(&bucket, key("k"), object, WriteCondition::Always, &mut body)
            .await
            .unwrap();
        StoredObject::read_from(&harness, 2)
            .write_to(&harness, 3, WritePurpose::Repair)
            .await
            .unwrap();

        let begun = harness.node(3).coordinator.context().now();
        let rejected = plain.write_to(&harness, 3, WritePurpose::Client { begun }).await;

        assert!(matches!(rejected, Err(ReplicationError::StaleBucket)), "{rejected:?}");
    });
}

/// A coordinator gives up after [`ReplicationError::StaleBucket`], although the other replicas
/// would accept the write.
#[test]
fn replica_that_lacks_a_bucket_does_not_report_it_as_changed() {
    with_cluster(49, Level::Strong, |harness| async move {
        harness.isolate(3);
        harness.sleep(20).await;
        let catalog = harness.node(1).catalog.clone();
        let (name, owner) = ("later".parse().unwrap(), OwnerId("o".to_owned()));
        let request = CreateBucket::new(name, owner, Level::Strong);
        let bucket = catalog.registry().create_bucket(request).await.unwrap();
        let (object, mut body) = (NewObject::default(), TextBody::new("data"));
        let put = catalog.put_object(&bucket, key("k"), object, WriteCondition::Always, &mut body);
        Box::pin(put).await.unwrap();
        let stored = StoredObject::read_from(&harness, 2);

        let begun = harness.node(3).coordinator.context().now();
        let rejected = stored.write_to(&harness, 3, WritePurpose::Round { begun }).await;

        let Err(ReplicationError::Busy(reason)) = &rejected else { panic!("{rejected:?}") };
        assert_eq!(reason, "the replica does not know the bucket");
    });
}

#[test]
fn record_is_written_only_after_its_data_reaches_a_majority() {
    with_cluster(51, Level::Strong, |harness| async move {
        let (node, point) = (id(1), "body stored, object record not written");
        harness.cluster.coverage().arm(ArmedCrash { node, point });
        let (catalog, bucket) = (harness.node(1).catalog.clone(), Arc::clone(&harness.bucket));
        let put = async move {
            // The body is too large to be stored inline, but small enough to be sent to all
            // replicas at once.
            let (object, mut body) = (NewObject::default(), TextBody::new(&"x".repeat(3_000)));
            drop(
                catalog
                    .put_object(&bucket, key("k"), object, WriteCondition::Always, &mut body)
                    .await,
            );
        };
        harness.node(1).environment().tasks.spawn("put", Box::pin(put)).detach();
        while harness.cluster.node(node).is_some() {
            harness.cluster.world().time().sleep(Duration::from_millis(10)).await;
        }
        harness.sleep(5).await;

        // The gateway is also a replica, so one more replica makes a majority.
        let holds_bytes = |number: u8| {
            let rows = harness.cluster.rows(id(number));
            rows.keys().any(|(family, _)| *family == Family::Extents)
        };
        assert!(holds_bytes(2) || holds_bytes(3));
    });
}

#[test]
fn paxos_round_repairs_a_row_blocked_by_a_promise() {
    with_cluster(52, Level::Strong, |harness| async move {
        harness.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        harness.sleep(5).await;
        harness.isolate(3);
        harness.put(2, "k", "new", WriteCondition::Always).await.unwrap();
        // Node 3 promises its own ballot, which reaches no other node.
        let catalog = harness.node(3).catalog.clone();
        let keep: ObjectSettingsChange = Arc::new(|settings| Ok(settings.clone()));
        let name = key("k");
        let change = catalog.replace_headers(&harness.bucket, &name, Vec::new(), keep);
        harness.assert_unavailable(change).await;
        assert_ne!(records(&harness, 3), records(&harness, 2));

        harness.heal(1, 3);
        harness.heal(2, 3);
        // No client reads the key here, because a read would also repair it.
        harness.sleep(120).await;

        assert_eq!(records(&harness, 3), records(&harness, 2));
        assert_eq!(records(&harness, 1), records(&harness, 2));
    });
}

#[test]
fn fast_clock_does_not_advance_other_clocks() {
    with_cluster(53, Level::Strong, |harness| async move {
        harness.cluster.world().with_wall(id(1), |wall| wall.jump(540_000));
        harness.node(1).coordinator.context().time().accept_system_clock();
        harness.put(1, "k", "of later", WriteCondition::Always).await.unwrap();

        for number in 2..=3 {
            let node = harness.node(number);
            // Taking a new timestamp would first set back an HLC that is ahead.
            let timestamp = HybridTime(node.coordinator.context().outgoing().1).millis();
            let ahead = timestamp.saturating_sub(node.environment().clock.wall().0);
            assert!(u128::from(ahead) <= CLOCK_DRIFT_MAX.as_millis(), "{ahead} ms");
        }
    });
}
