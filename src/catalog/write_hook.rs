//! The catalog's write hook, which runs as part of every local change to an object, version, upload
//! or KV row.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use quorate_base::codec::decode_format;
use quorate_cluster::tables::{
    Change, DataPresence, NodeContext, ReplicationError, RowKey, TableId, WriteHook,
};
use quorate_registry::RegistryCache;
use quorate_store::{Batch, Family, Rows};

use super::changes::outbox_state::OutboxState;
use super::classes::reencode_backlog::ReencodeBacklog;
use super::encryption::key_generation::KeyFences;
use super::encryption::references::check_key_fences;
use super::garbage::{NOTES_PREFIX, queue_garbage, queue_object_garbage};
use super::jobs::JobIndex;
use super::jobs::marks::Marks;
use super::lost_writes::LostWrites;
use super::objects::queue_sloppy_body;
use super::rows::{ObjectRow, UploadKind, UploadRow};

/// The catalog's write hook. It queues unreferenced extents for garbage collection, records lost
/// writes, indexes pending changes, and rejects new references to a key generation that is being retired.
pub struct CatalogWriteHook {
    context: Arc<NodeContext>,
    registry: Arc<RegistryCache>,
    pub(super) lost_writes: Arc<LostWrites>,
    pub(super) key_fences: Arc<KeyFences>,
    pub(super) backlog: Arc<ReencodeBacklog>,
    pub(super) jobs: Arc<JobIndex>,
    pub(super) marks: Arc<Marks>,
    pub(super) outbox: Arc<OutboxState>,
}

impl CatalogWriteHook {
    /// Creates the hook for the local store `rows`. `local` supplies the consistency level of each
    /// bucket.
    #[must_use]
    pub fn new(rows: Rows, context: Arc<NodeContext>, local: Arc<RegistryCache>) -> Arc<Self> {
        let lost_writes = LostWrites::new(rows, Arc::clone(&context), Arc::clone(&local));
        Arc::new(Self {
            context,
            registry: local,
            lost_writes,
            key_fences: Arc::default(),
            backlog: Arc::default(),
            jobs: Arc::new(JobIndex::new(&NOTES_PREFIX, super::value_rows::stored_size)),
            marks: Arc::default(),
            outbox: Arc::default(),
        })
    }

    /// Returns a hook for the table of extents that runs `inner` and maintains the job index.
    #[must_use]
    pub fn around_extents(self: &Arc<Self>, inner: Arc<dyn WriteHook>) -> Arc<dyn WriteHook> {
        Arc::new(ExtentHook { catalog: Arc::clone(self), inner })
    }

    /// Adds the writes for a change of an object, and decodes each distinct record only once.
    fn accompany_object(
        &self,
        change: &Change<'_>,
        batch: &mut Batch,
    ) -> Result<(), ReplicationError> {
        let before = change.before.and_then(|record| decode_format::<ObjectRow>(record).ok());
        let (before, after) = (before.as_ref(), &decode_format::<ObjectRow>(change.after)?);
        let incoming = match change.incoming == change.after {
            true => after,
            false => &decode_format::<ObjectRow>(change.incoming)?,
        };
        queue_object_garbage(change, (before, incoming, after), self.context.date(), batch)?;
        if let Some(object) = &incoming.object {
            self.backlog.record_body(&change.row.routing, &object.body);
            queue_sloppy_body(&self.context, &self.registry, change, &object.body, batch);
        }
        self.lost_writes.record_conflict(change, (before, incoming), batch)?;
        if change.before != Some(change.after) {
            self.marks.mark_object(&self.context, change.row, (before, after), batch);
        }
        self.jobs.index_object(&self.context, change, (before, after), batch);
        Ok(())
    }

    fn index_for_jobs(&self, change: &Change<'_>, batch: &mut Batch) {
        self.jobs.index_change(
            &self.context,
            change.row,
            [change.before, Some(change.after)],
            batch,
        );
    }

    /// Returns this hook for each table to which it applies.
    #[must_use]
    pub fn by_table(self: &Arc<Self>) -> BTreeMap<TableId, Arc<dyn WriteHook>> {
        let hook = || Arc::clone(self) as Arc<dyn WriteHook>;
        [TableId::Objects, TableId::Uploads, TableId::Versions, TableId::Kv, TableId::Registers]
            .into_iter()
            .map(|table| (table, hook()))
            .collect()
    }
}

impl WriteHook for CatalogWriteHook {
    fn accompany(
        &self,
        change: &Change<'_>,
        batch: &mut Batch,
    ) -> Result<DataPresence, ReplicationError> {
        check_key_fences(&self.key_fences.fenced_keys(|| self.context.clock.monotonic()), change)?;
        self.outbox.index_change(change, batch);
        if matches!(change.row.table, TableId::Versions | TableId::Kv | TableId::Registers)
            && change.before != Some(change.after)
        {
            self.marks.mark_row(&self.context, change.row, batch);
        }
        if matches!(change.row.table, TableId::Kv | TableId::Registers) {
            super::value_rows::index_expiry(change, batch);
            self.index_for_jobs(change, batch);
            return Ok(DataPresence::All);
        }
        if change.row.table == TableId::Objects {
            self.accompany_object(change, batch)?;
            return Ok(DataPresence::All);
        }
        queue_garbage(change, self.context.date(), batch)?;
        if change.row.table == TableId::Uploads
            && let UploadKind::Part { body, .. } = decode_format::<UploadRow>(change.after)?.kind
        {
            self.backlog.record_body(&change.row.routing, &body);
        }
        self.index_for_jobs(change, batch);
        Ok(DataPresence::All)
    }

    fn discard(&self, row: &RowKey, record: &[u8], batch: &mut Batch) {
        self.outbox.unindex(row, record, batch);
        self.jobs.index_change(&self.context, row, [Some(record), None], batch);
    }

    fn is_indexed(&self, table: TableId, record: &[u8]) -> bool {
        // A corrupt record must not pass for a closed upload.
        table != TableId::Uploads
            || decode_format::<UploadRow>(record).ok().is_none_or(|it| it.is_open())
    }

    fn index_prefix(&self, table: TableId) -> Option<&'static [u8]> {
        self.jobs.open_uploads().filter(|_| table == TableId::Uploads)
    }
}

/// The write hook of the table of extents.
struct ExtentHook {
    catalog: Arc<CatalogWriteHook>,
    inner: Arc<dyn WriteHook>,
}

impl WriteHook for ExtentHook {
    fn accompany(
        &self,
        change: &Change<'_>,
        batch: &mut Batch,
    ) -> Result<DataPresence, ReplicationError> {
        self.catalog.index_for_jobs(change, batch);
        self.inner.accompany(change, batch)
    }

    fn rows_to_prefetch(
        &self,
        row: &RowKey,
        stored_key: &Bytes,
        incoming: Option<&[u8]>,
    ) -> Vec<(Family, Bytes)> {
        self.inner.rows_to_prefetch(row, stored_key, incoming)
    }

    fn discard(&self, row: &RowKey, record: &[u8], batch: &mut Batch) {
        self.catalog.discard(row, record, batch);
        self.inner.discard(row, record, batch);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::CatalogWriteHook;
    use crate::encryption::key_generation::KeyGeneration;
    use crate::value_rows::{KvValue, RegisterRow};
    use quorate_base::causality::HybridTime;
    use quorate_base::codec::encode_format;
    use quorate_base::env::{OsClock, OsEntropy, TokioTasks};
    use quorate_base::ring::Partition;
    use quorate_base::types::{BucketId, NodeId, OperationId};
    use quorate_cluster::tables::{Change, NodeContext, RowKey, TableId};
    use quorate_registry::{KeyName, RegistryCache, SecretBox};
    use quorate_store::{Batch, CommitLimits, MetaOptions, RocksMeta, Rows};

    #[tokio::test]
    async fn a_value_under_a_generation_is_rejected_while_that_generation_is_fenced() {
        let directory = tempfile::tempdir().unwrap();
        let meta = RocksMeta::open(directory.path(), MetaOptions::default()).unwrap();
        let tasks = Arc::new(TokioTasks::current());
        let rows = Rows::start(Arc::new(meta), tasks.clone(), CommitLimits::default());
        let environment =
            (Arc::new(OsClock::new()) as _, Arc::new(OsEntropy::new()) as _, tasks as _);
        let context =
            NodeContext::new(NodeId::from_bytes([1; 16]), 1, HybridTime::default(), environment);
        let local = RegistryCache::new(SecretBox::new(b"secret").unwrap());
        let write_hook = CatalogWriteHook::new(rows, Arc::clone(&context), local);
        let value = KvValue::encrypted(Bytes::from_static(b"ciphertext"), 1);
        let record = RegisterRow::from_request((BucketId::from_bytes([1; 16]), 1), Some(value));
        let after = &encode_format(&record).unwrap()[..];
        let row = &RowKey { table: TableId::Registers, routing: Bytes::new(), sort: Bytes::new() };
        let change =
            Change { row, partition: Partition(0), n: 3, before: None, incoming: after, after };
        let is_accepted =
            || write_hook.by_table()[&row.table].accompany(&change, &mut Batch::new()).is_ok();
        let (id, key) = (
            OperationId::from_bytes([1; 16]),
            KeyGeneration::of_cluster(KeyName::default_key(), 1),
        );

        write_hook.key_fences.set_fence(id, key, context.clock.monotonic());
        assert!(!is_accepted());
        write_hook.key_fences.lift_fence(id);
        assert!(is_accepted());
    }
}
