//! Tests for members that have missed a voter change or have lost their vote.

use std::sync::Arc;

use bytes::Bytes;
use quorate_base::causality::HybridTime;
use quorate_base::codec::encode_message;
use quorate_base::ring::{Epoch, LayoutAssignment, LayoutVersion, Reassignment};
use quorate_catalog::WriteCondition;
use quorate_cluster::tables::{
    Level, REPAIR_SERVICE, ReadDetail, RowContents, RowKey, RowWrite, TableId, WritePurpose,
};
use quorate_network::net::Message;
use quorate_registry::{CreateBucket, OwnerId, routing_of};
use serde::Serialize;

use super::{
    DETECTION, PARTITION, REPLICAS, create_bucket, install, replace_third_replica, with_members,
};
use crate::strong::harness::{TestCluster, id, key};

/// The wire form of a row key: its table, routing key and sort key.
#[derive(Serialize)]
struct WireRowKey {
    t: TableId,
    r: Bytes,
    s: Bytes,
}

/// The wire form of a write to a replica.
#[derive(Serialize)]
enum ReplicaRequest {
    Write { layout: u64, row: WireRowKey, n: u8, purpose: WritePurpose, record: Bytes },
}

async fn local_row(harness: &TestCluster, number: u8, row: &RowKey) -> RowContents {
    let node = harness.node(number);
    let replica = node.coordinator.replica();
    Box::pin(replica.fetch(row, PARTITION, ReadDetail::RecordAndBytes)).await.unwrap()
}

/// Passes node 1's copy of a registry row to node 3, with a voter epoch that node 3 does not know.
async fn deliver_from_next_epoch(harness: &TestCluster, row: &RowKey, purpose: WritePurpose) {
    let record = local_row(harness, 1, row).await.record.unwrap();
    let node = harness.node(3);
    let version = LayoutVersion(node.coordinator.layout().unwrap().version().0 + 1);
    let layout = Epoch::of(version, 1).0;
    let row = WireRowKey { t: row.table, r: row.routing.clone(), s: row.sort.clone() };
    let request = ReplicaRequest::Write { layout, row, n: 0, purpose, record };
    let message = Message::from(encode_message(&request).unwrap());
    Box::pin(node.coordinator.serve_replica(message)).await.unwrap();
}

#[test]
fn member_at_an_older_voter_epoch_accepts_only_decided_rows() {
    with_members(3, Level::Strong, |harness| async move {
        harness.cut_off(&[3]).await;
        Box::pin(create_bucket(&harness.cluster, 1, "later", Level::Strong)).await;
        let sort = Bytes::from_static(b"later");
        let row = RowKey { table: TableId::Buckets, routing: Bytes::new(), sort };

        let undecided = WritePurpose::Exchange { floor: HybridTime::default() };
        deliver_from_next_epoch(&harness, &row, undecided).await;
        assert_eq!(local_row(&harness, 3, &row).await.record, None);
        deliver_from_next_epoch(&harness, &row, WritePurpose::Repair).await;

        let bucket = harness.node(3).registry().bucket("later");
        assert!(bucket.is_some(), "the member lacks the acknowledged bucket");
    });
}

async fn wait_until(harness: &TestCluster, what: &str, condition: impl Fn() -> bool) {
    for _ in 0..120 {
        if condition() {
            return;
        }
        harness.sleep(1).await;
    }
    panic!("timed out until {what}");
}

/// Makes one node accept the value of the object `model` for the key `delayed`, as a delayed `Accept`
/// would. Returns the row of that key.
async fn accept_on(harness: &TestCluster, number: u8, model: &str) -> RowKey {
    let [model, row] = [model, "delayed"].map(key).map(|name| RowKey {
        table: TableId::Objects,
        routing: routing_of(&harness.bucket, &name),
        sort: name.to_bytes(),
    });
    let RowContents { record, inline } = local_row(harness, number, &model).await;
    let (node, record) = (harness.node(number), record.unwrap());
    let write = RowWrite {
        row: &row,
        partition: PARTITION,
        n: harness.bucket.n,
        purpose: WritePurpose::Repair,
        record: &record,
        inline: &inline,
        epoch: None,
    };
    Box::pin(node.coordinator.replica().write(write)).await.unwrap();
    row
}

/// Node 2 alone holds a value, and node 3 has promised a later ballot. The joining node 4 may merge
/// them only after a rewrite, for which node 1 is missing.
#[test]
fn interrupted_writes_do_not_block_a_join_beside_a_failure() {
    with_members(4, Level::Strong, |narrow| async move {
        let plain = CreateBucket::new("wide".parse().unwrap(), OwnerId("o".into()), Level::Strong);
        let (node, request) = (narrow.node(2), CreateBucket { n: Some(4), ..plain });
        let bucket = Box::pin(node.registry().create_bucket(request)).await.unwrap();
        let harness = TestCluster { cluster: Arc::clone(&narrow.cluster), bucket };
        harness.put(2, "model", "text", WriteCondition::Always).await.unwrap();
        harness.cut_off(&[3]).await;
        harness.assert_unavailable(harness.put(3, "delayed", "lost", WriteCondition::Absent)).await;
        harness.take_down(&[1]).await;
        accept_on(&harness, 2, "model").await;

        install(&harness.cluster, &[2, 3, 4], |draft, epoch| {
            let before = REPLICAS.map(|it| LayoutAssignment { node: id(it), since: Epoch::FIRST });
            let assignments = vec![LayoutAssignment { node: id(4), since: epoch }];
            let joined =
                Reassignment { epoch, assignments, before: before.into(), ..<_>::default() };
            draft.rebalance.reassignments.insert(PARTITION, joined);
        });
        harness.reconnect();

        let joiner = harness.node(4);
        let catch_up = &joiner.coordinator.replica().local_status().catch_up;
        assert!(catch_up.joining(PARTITION).is_some());
        wait_until(&harness, "the join ends", || catch_up.joining(PARTITION).is_none()).await;
        assert_eq!(harness.text(4, "delayed").await.as_deref(), Some("text"));
        harness.put(4, "later", "text", WriteCondition::Absent).await.unwrap();
    });
}

/// Node 4 replaces node 3, so node 2 is the only replica of the new epoch that can vote.
#[test]
fn interrupted_writes_do_not_block_a_move_beside_a_failure() {
    for (holder, promiser) in [(2, 3), (3, 2)] {
        with_members(4, Level::Strong, |harness| async move {
            harness.put(2, "model", "text", WriteCondition::Always).await.unwrap();
            harness.cut_off(&[promiser]).await;
            let interrupted = harness.put(promiser, "delayed", "lost", WriteCondition::Absent);
            harness.assert_unavailable(interrupted).await;
            harness.take_down(&[1]).await;
            accept_on(&harness, holder, "model").await;

            install(&harness.cluster, &[2, 3, 4], replace_third_replica);
            harness.reconnect();

            let joiner = harness.node(4);
            let catch_up = &joiner.coordinator.replica().local_status().catch_up;
            assert!(catch_up.joining(PARTITION).is_some());
            wait_until(&harness, "the join ends", || catch_up.joining(PARTITION).is_none()).await;
            assert_eq!(harness.text(4, "delayed").await.as_deref(), Some("text"));
            harness.put(4, "later", "text", WriteCondition::Absent).await.unwrap();
        });
    }
}

#[test]
fn wiped_replica_regains_its_vote_although_its_partition_moves_away() {
    with_members(5, Level::Strong, |harness| async move {
        let network = harness.cluster.world().network();
        network.set_deaf(id(5), 1_000);
        harness.cluster.wipe(id(3)).unwrap();
        harness.start(3).await;
        let wiped = harness.node(3);
        let status = wiped.coordinator.replica().local_status();
        wait_until(&harness, "the rebuild has ended", || !status.rebuilt.is_under_way()).await;
        network.block_service(Some(REPAIR_SERVICE));
        network.set_deaf(id(5), 0);
        harness.sleep(DETECTION).await;
        assert!(!status.voter_state.has_vote(), "vote recovery was not delayed");

        install(&harness.cluster, &[1, 2, 3, 4, 5], |draft, epoch| {
            draft.lists[0] = [1, 2, 4, 5, 3].map(id).into();
            draft
                .rebalance
                .reassignments
                .insert(PARTITION, Reassignment { epoch, ..<_>::default() });
        });
        network.block_service(None);

        wait_until(&harness, "the replica votes", || status.voter_state.has_vote()).await;
    });
}

/// A value on the leaving replica alone may have had a majority with the lost vote.
#[test]
fn wiped_replica_reads_the_leaving_replica_before_it_votes() {
    with_members(5, Level::Strong, |harness| async move {
        let network = harness.cluster.world().network();
        // Vote recovery needs a response from every member, but the rebuild does not.
        network.set_deaf(id(5), 1_000);
        harness.cluster.wipe(id(1)).unwrap();
        harness.start(1).await;
        let (wiped, joining) = (harness.node(1), harness.node(4));
        let status = wiped.coordinator.replica().local_status();
        wait_until(&harness, "the rebuild has ended", || !status.rebuilt.is_under_way()).await;
        Box::pin(harness.put(2, "model", "text", WriteCondition::Always)).await.unwrap();
        // The joining replica reaches only one of the two sources that it needs.
        for source in [2, 3] {
            network.cut(id(4), id(source));
            network.cut(id(source), id(4));
        }
        install(&harness.cluster, &[1, 2, 3, 4, 5], replace_third_replica);
        harness.sleep(5).await;
        let row = accept_on(&harness, 3, "model").await;
        harness.sleep(DETECTION).await;
        assert!(!status.voter_state.has_vote(), "vote recovery was not delayed");
        assert_eq!(local_row(&harness, 1, &row).await.record, None, "repair has spread the value");

        network.set_deaf(id(5), 0);
        wait_until(&harness, "the replica votes", || status.voter_state.has_vote()).await;

        let join = joining.coordinator.replica().local_status().catch_up.joining(PARTITION);
        assert!(join.is_some(), "the joining replica counts");
        let record = local_row(&harness, 1, &row).await.record;
        assert!(record.is_some(), "the replica votes without the value of the leaving replica");
    });
}
