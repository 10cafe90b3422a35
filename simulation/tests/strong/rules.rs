//! Tests for rules of the Paxos path whose violation clients would not notice immediately. Each
//! test detects a one-line planted bug.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate::catalog::{NewObject, ObjectSettingsChange, WriteCondition};
use quorate::replication::{
    CLOCK_DRIFT_MAX, Level, ReplicationError, RowKey, RowWrite, TableId, WritePurpose,
};
use quorate::ring::Partition;
use quorate::store::Family;
use quorate_simulation::coverage::Armed;

use crate::lab::{Lab, Text, id, key, with_lab};

/// Returns the raw object records of a node.
fn heads(lab: &Lab, number: u8) -> BTreeMap<(Family, Bytes), Bytes> {
    let mut rows = lab.cluster.rows(id(number));
    rows.retain(|(family, _), _| *family == Family::Objects);
    rows
}

/// The only object of a test, as stored on one node.
struct Held {
    row: RowKey,
    partition: Partition,
    record: Bytes,
    inline: Bytes,
}

impl Held {
    fn by(lab: &Lab, number: u8) -> Self {
        let (name, value) = heads(lab, number).pop_first().unwrap();
        let inline = lab.cluster.rows(id(number)).remove(&(Family::Inline, name.1.clone()));
        let (partition, rest) = name.1.split_first_chunk::<4>().unwrap();
        let row = RowKey::parse(TableId::Objects, &Bytes::copy_from_slice(rest)).unwrap();
        let partition = Partition(u32::from_be_bytes(*partition));
        // The record follows a one-byte flags field.
        Self { row, partition, record: value.slice(1..), inline: inline.unwrap() }
    }

    /// Writes the object directly to a replica, without a coordinator.
    async fn bring_to(
        &self,
        lab: &Lab,
        number: u8,
        purpose: WritePurpose,
    ) -> Result<(), ReplicationError> {
        let replica = Arc::clone(lab.node(number).coordinator.replica());
        let Self { row, record, inline, .. } = self;
        let write =
            RowWrite { row, partition: self.partition, n: 3, purpose, record, inline, epoch: None };
        replica.write(write).await.map(drop)
    }
}

#[test]
fn a_plain_write_is_refused_where_a_round_decided_what_stands() {
    with_lab(50, Level::Strict, |lab| async move {
        lab.put(1, "k", "plain", WriteCondition::Always).await.unwrap();
        lab.pause(5).await;
        let plain = Held::by(&lab, 3);
        // Node 3 is partitioned until it is considered down, so it misses the change to the strong
        // level.
        lab.cut(3);
        lab.pause(20).await;
        let catalog = lab.node(1).catalog.clone();
        let bucket = catalog.directory().set_level(&lab.bucket, Level::Strong).await.unwrap();
        let (object, mut body) = (NewObject::default(), Text::new("decided"));
        catalog
            .put_object(&bucket, key("k"), object, WriteCondition::Always, &mut body)
            .await
            .unwrap();
        Held::by(&lab, 2).bring_to(&lab, 3, WritePurpose::Repair).await.unwrap();

        let begun = lab.node(3).coordinator.site().now();
        let refused = plain.bring_to(&lab, 3, WritePurpose::Client { begun }).await;

        assert!(matches!(refused, Err(ReplicationError::StaleBucket)), "{refused:?}");
    });
}

#[test]
fn no_head_is_written_before_its_bytes_are_at_a_majority() {
    with_lab(51, Level::Strong, |lab| async move {
        let (node, point) = (id(1), "body stored, object record not written");
        lab.cluster.coverage().arm(Armed { node, point });
        let (catalog, bucket) = (lab.node(1).catalog.clone(), Arc::clone(&lab.bucket));
        let put = async move {
            // The body is too large to be stored inline, but small enough to be sent to all
            // replicas at once.
            let (object, mut body) = (NewObject::default(), Text::new(&"x".repeat(3_000)));
            drop(
                catalog
                    .put_object(&bucket, key("k"), object, WriteCondition::Always, &mut body)
                    .await,
            );
        };
        lab.node(1).seams.tasks.spawn("put", Box::pin(put)).detach();
        while lab.cluster.node(node).is_some() {
            lab.cluster.world().time().sleep(Duration::from_millis(10)).await;
        }
        lab.pause(5).await;

        // The gateway is also a replica, so one more replica makes a majority.
        let holds_bytes = |number: u8| {
            let rows = lab.cluster.rows(id(number));
            rows.keys().any(|(family, _)| *family == Family::Extents)
        };
        assert!(holds_bytes(2) || holds_bytes(3));
    });
}

#[test]
fn a_round_settles_what_a_promise_kept_out() {
    with_lab(52, Level::Strong, |lab| async move {
        lab.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        lab.pause(5).await;
        lab.cut(3);
        lab.put(2, "k", "new", WriteCondition::Always).await.unwrap();
        // Node 3 promises its own ballot, which reaches no other node.
        let catalog = lab.node(3).catalog.clone();
        let keep: ObjectSettingsChange = Arc::new(|settings| Ok(settings.clone()));
        let name = key("k");
        let change = catalog.replace_headers(&lab.bucket, &name, Vec::new(), keep);
        lab.assert_unavailable(change).await;
        assert_ne!(heads(&lab, 3), heads(&lab, 2));

        lab.heal(1, 3);
        lab.heal(2, 3);
        // No client reads the key here, because a read would also repair it.
        lab.pause(120).await;

        assert_eq!(heads(&lab, 3), heads(&lab, 2));
        assert_eq!(heads(&lab, 1), heads(&lab, 2));
    });
}

#[test]
fn a_clock_that_is_ahead_drags_no_other_along() {
    with_lab(53, Level::Strong, |lab| async move {
        lab.cluster.world().with_wall(id(1), |wall| wall.jump(540_000));
        lab.put(1, "k", "of later", WriteCondition::Always).await.unwrap();
        lab.pause(5).await;

        for number in 2..=3 {
            let node = lab.node(number);
            let stamped = node.coordinator.site().now().millis();
            let ahead = stamped.saturating_sub(node.seams.clock.wall().0);
            assert!(u128::from(ahead) <= CLOCK_DRIFT_MAX.as_millis(), "{ahead} ms");
        }
    });
}
