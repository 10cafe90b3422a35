//! Tests of a replica that stores keys with siblings.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::service::Catalog;
use crate::value_rows::{KvRow, KvValue};
use quorate_base::causality::{Actor, CausalContext, HybridTime, Stamp};
use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::{Clock, OsClock, OsEntropy, TokioTasks};
use quorate_base::ring::Partition;
use quorate_base::types::{BucketId, NodeId};
use quorate_cluster::membership::{DataDirectoryState, LayoutHolder};
use quorate_cluster::tables::{
    Guard, LocalStatus, NodeContext, ReadDetail, Record, Replica, ReplicaParts, ReplicationError,
    RowKey, RowWrite, TableId, Version, WritePurpose,
};
use quorate_store::{Batch, CommitLimits, Family, MetaOptions, RocksMeta, Rows};

const PARTITION: Partition = Partition(3);
const WATERMARK: HybridTime = HybridTime(50);
const CLIENT: WritePurpose = WritePurpose::Client { begun: HybridTime(100) };

/// Returns the row that a replica creates for a blind write.
fn written(time: u64, stored: Option<&KvRow>, value: &'static str) -> KvRow {
    let value = Some(KvValue::new(Bytes::from_static(value.as_bytes())));
    let bucket = (BucketId::from_bytes([9; 16]), 1);
    let request = KvRow::from_request(bucket, CausalContext::default(), value);
    request.minted(stored, &mut |current| {
        let node = NodeId::from_bytes([1; 16]);
        let stamp = Stamp { time: HybridTime(time), node };
        Version::succeed(current, Actor { node, boot: 1, stint: time }, stamp, 0)
    })
}

/// A replica that receives rows whose versions another replica assigned.
struct TestReplica {
    replica: Arc<Replica>,
    status: Arc<LocalStatus>,
    row: RowKey,
    _directory: tempfile::TempDir,
}

impl TestReplica {
    async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let meta = RocksMeta::open(directory.path(), MetaOptions::default()).unwrap();
        let tasks = Arc::new(TokioTasks::current());
        let rows = Rows::start(Arc::new(meta), tasks.clone(), CommitLimits::default());
        let clock: Arc<dyn Clock> = Arc::new(OsClock::new());
        let environment = (clock, Arc::new(OsEntropy::new()) as _, tasks as _);
        let context =
            NodeContext::new(NodeId::from_bytes([2; 16]), 1, HybridTime::default(), environment);
        let layout = LayoutHolder::open(Arc::clone(rows.meta())).unwrap();
        let status =
            LocalStatus::open(&rows, &context, DataDirectoryState::Whole, &layout).await.unwrap();
        let replica = Replica::new(ReplicaParts {
            rows,
            tables: Catalog::tables(),
            context,
            guards: vec![Arc::clone(&status) as Arc<dyn Guard>],
            write_hooks: BTreeMap::new(),
            watchers: BTreeMap::new(),
            local_status: Arc::clone(&status),
        });
        let routing = Bytes::from_static(&[7; 18]);
        let row = RowKey { table: TableId::Kv, routing, sort: Bytes::from_static(b"key") };
        Self { replica, status, row, _directory: directory }
    }

    async fn receive(&self, purpose: WritePurpose, record: &KvRow) -> Result<(), ReplicationError> {
        let record = Bytes::from(encode_format(record).unwrap());
        let (row, partition, inline) = (&self.row, PARTITION, Bytes::new());
        let write = RowWrite {
            row,
            partition,
            n: 3,
            purpose,
            record: &record,
            inline: &inline,
            epoch: None,
        };
        self.replica.write(write).await.map(drop)
    }

    /// Returns the values that a read from this replica yields.
    async fn read_values(&self) -> Result<Vec<Bytes>, ReplicationError> {
        let stored = self.replica.fetch_verified(&self.row, PARTITION, ReadDetail::Record).await?;
        let row = decode_format::<KvRow>(&stored.record.unwrap()).unwrap();
        Ok(row.values().filter_map(|(_, value)| value.bytes.clone()).collect())
    }

    /// Flips one bit of the stored value.
    async fn corrupt_value(&self) {
        let (key, rows) = (self.row.stored(PARTITION), self.replica.rows());
        let mut row = rows.get(Family::Kv, &key).unwrap().unwrap().to_vec();
        // The value is at the end of the row.
        *row.last_mut().unwrap() ^= 1;
        let mut batch = Batch::new();
        batch.put(Family::Kv, key, row);
        rows.commit(batch).await.unwrap();
    }
}

#[tokio::test]
async fn write_from_a_stale_replica_does_not_resurrect_purged_values() {
    let node = TestReplica::new().await;
    node.status.watermarks.raise_purged(PARTITION, WATERMARK).await.unwrap();
    let purged = written(10, None, "deleted and purged since");

    node.receive(CLIENT, &written(100, Some(&purged), "new")).await.unwrap();

    assert_eq!(node.read_values().await.unwrap(), ["new"]);
}

#[tokio::test]
async fn undeleted_old_value_remains_as_a_sibling() {
    let node = TestReplica::new().await;
    let old = written(10, None, "old");
    node.receive(WritePurpose::Repair, &old).await.unwrap();
    node.status.watermarks.raise_purged(PARTITION, WATERMARK).await.unwrap();

    node.receive(CLIENT, &written(100, Some(&old), "new")).await.unwrap();

    assert_eq!(node.read_values().await.unwrap(), ["old", "new"]);
}

#[tokio::test]
async fn corrupt_value_is_not_served_and_is_repaired_at_any_age() {
    let node = TestReplica::new().await;
    let old = written(10, None, "old");
    node.receive(WritePurpose::Repair, &old).await.unwrap();
    node.status.watermarks.raise_purged(PARTITION, WATERMARK).await.unwrap();
    node.corrupt_value().await;

    let read_values = node.read_values().await;

    assert!(matches!(read_values, Err(ReplicationError::Damaged(_))), "{read_values:?}");
    assert_eq!(node.replica.corrupt_rows().count(), 1, "the row must be queued for repair");
    node.receive(WritePurpose::Repair, &old).await.unwrap();
    assert_eq!(node.read_values().await.unwrap(), ["old"]);
}

#[tokio::test]
async fn repair_of_a_corrupt_row_rejects_purged_values() {
    let node = TestReplica::new().await;
    node.status.watermarks.raise_purged(PARTITION, WATERMARK).await.unwrap();
    let rewritten = written(100, None, "anew");
    node.receive(WritePurpose::Repair, &rewritten).await.unwrap();
    node.corrupt_value().await;
    let purged = written(10, None, "deleted and purged since");

    let result = node.receive(WritePurpose::Repair, &purged.merge(rewritten.clone())).await;

    assert!(matches!(result, Err(ReplicationError::Damaged(_))), "{result:?}");
    node.receive(WritePurpose::Repair, &rewritten).await.unwrap();
    assert_eq!(node.read_values().await.unwrap(), ["anew"]);
}
