//! The maintenance of the job index by the write hook, and the in-memory signals that tell the jobs
//! which parts of the index have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

use crate::error::CatalogError;
use crate::rows::ObjectRow;
use crate::service::Catalog;
use quorate_base::codec::decode_message;
use quorate_base::env::{BacklogReport, log};
use quorate_base::types::{BucketId, ByteCount};
use quorate_cluster::tables::{Change, NodeContext, ReplicationError, RowKey, TableId};
use quorate_macros::boxed;
use quorate_registry::bucket_of;
use quorate_store::{Agenda, Batch, Family, KeyRange, MetaStore, Operation, StoreError, Visit};

use super::cursor::RowCursor;
use super::entries::{
    BODIES, CHANGED_KEYS, Derived, DerivedEntry, SHARD_BYTES, UNCHECKED_MANIFESTS, ValueSize,
    key_stem,
};
use super::form::RowForm;
use super::indexer::IndexState;
use super::totals::Cells;

/// The key prefix of the [`WatchedRules`] of each bucket.
pub const RULES: &[u8] = b"jobs/rules/";

/// The lifecycle rules for which the keys of a bucket are scheduled.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct WatchedRules {
    /// The hash of everything that determines the due times.
    pub fingerprint: Bytes,
    /// The prefix of all key stems that the rules can select.
    pub prefix: Bytes,
    /// Whether the uploads outside `prefix` expire too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_all_uploads: bool,
    /// The position from which existing keys have yet to be scheduled.
    pub unscheduled: Option<RowCursor>,
}

/// A job that follows the bodies in the index.
#[derive(Clone, Copy)]
pub enum Follower {
    /// The job that packs small objects.
    Packer,
    /// The job that re-encodes bodies.
    Reencoder,
}

/// The forms and shards whose bodies have changed.
type ChangedBodies = BTreeSet<(RowForm, [u8; SHARD_BYTES])>;

/// The in-memory part of one node's job index.
pub struct JobIndex {
    /// The value of `store.attached_max`. The write hook exists before the catalog supplies it.
    small_max: OnceLock<ByteCount>,
    value_size: ValueSize,
    pub(super) state: Mutex<IndexState>,
    pub(super) cells: Cells,
    /// The changes that each [`Follower`] has not collected yet.
    pub(super) changed_bodies: Mutex<[ChangedBodies; 2]>,
    /// Whether a manifest may be unchecked.
    pub has_manifests: AtomicBool,
    /// The buckets whose changes are recorded for the lifecycle worker.
    pub rules: RwLock<BTreeMap<BucketId, WatchedRules>>,
    /// The age at which an upload is aborted if no lifecycle rule selects it.
    pub(crate) upload_expiry: OnceLock<std::time::Duration>,
    /// The last report of each [`Schedule`](super::Schedule).
    pub(super) due_keys: Mutex<[BacklogReport; 2]>,
    /// The due times in the garbage collection queue.
    pub garbage: Agenda,
    /// The due times of the pack notes.
    pub pack_notes: Agenda,
}

impl JobIndex {
    /// Creates the index. The pack notes follow the garbage collection queue from `first_note` on.
    pub(crate) fn new(first_note: &[u8], value_size: ValueSize) -> Self {
        Self {
            small_max: OnceLock::new(),
            value_size,
            state: Mutex::default(),
            cells: Cells::default(),
            changed_bodies: Mutex::default(),
            has_manifests: AtomicBool::new(true),
            rules: RwLock::default(),
            upload_expiry: OnceLock::new(),
            due_keys: Mutex::default(),
            garbage: Agenda::new(KeyRange { start: Vec::new(), end: Some(first_note.to_vec()) }),
            pack_notes: Agenda::new(KeyRange { start: first_note.to_vec(), end: None }),
        }
    }

    /// Loads the stored state. Call this before the node accepts rows of buckets.
    pub(crate) fn open(&self, meta: &dyn MetaStore, context: &NodeContext, small_max: ByteCount) {
        self.small_max.get_or_init(|| small_max);
        let rebuild = IndexState::rebuilding(context, small_max);
        let loaded = self.cells.load(meta).and_then(|()| self.load_rules(meta));
        let state = loaded.and_then(|()| rebuild.clone().or_stored(meta));
        *self.state.lock() = state.unwrap_or_else(|error| {
            log::warn!(%error, "failed to read the job index; rebuilding it in the background");
            rebuild
        });
    }

    fn load_rules(&self, meta: &dyn MetaStore) -> Result<(), StoreError> {
        meta.scan(Family::Local, &KeyRange::prefix(RULES), &mut |key, value| {
            if let Some(bucket) = key.strip_prefix(RULES).and_then(bucket_of) {
                // The default matches no rules, so a corrupt record schedules the bucket again.
                self.rules.write().insert(bucket, decode_message(value).unwrap_or_default());
            }
            Visit::Next
        })
    }

    fn small_max(&self) -> ByteCount {
        self.small_max.get().copied().unwrap_or(ByteCount(0))
    }

    pub(super) fn derive(&self, row: &RowKey, record: Option<&[u8]>) -> Derived {
        Derived::of(row, record, self.small_max(), self.value_size)
    }

    /// Adds the index writes for a changed or removed row to `batch`, and announces the batch.
    pub(crate) fn index_change(
        &self,
        context: &NodeContext,
        row: &RowKey,
        [before, after]: [Option<&[u8]>; 2],
        batch: &mut Batch,
    ) {
        if before != after {
            self.replace(context, row, [self.derive(row, before), self.derive(row, after)], batch);
        }
        self.announce(batch);
    }

    /// Behaves like [`JobIndex::index_change`] for decoded object records. `before` is `None` if the
    /// previous record is absent or corrupt.
    pub(crate) fn index_object(
        &self,
        context: &NodeContext,
        change: &Change<'_>,
        (before, after): (Option<&ObjectRow>, &ObjectRow),
        batch: &mut Batch,
    ) {
        if change.before != Some(change.after) {
            let derive =
                |record: &ObjectRow| Derived::of_object(change.row, record, self.small_max());
            let before = before.map_or_else(|| self.derive(change.row, change.before), derive);
            self.replace(context, change.row, [before, derive(after)], batch);
        }
        self.announce(batch);
    }

    fn replace(
        &self,
        context: &NodeContext,
        row: &RowKey,
        [before, after]: [Derived; 2],
        batch: &mut Batch,
    ) {
        before.replace_entries(&after, batch);
        self.cells.replace_total(row, before.total, after.total, batch);
        self.cells.replace_total(row, before.saved, after.saved, batch);
        if (before.has_lifecycle || after.has_lifecycle) && self.has_rules_for(row) {
            // The time makes the key unique, so the worker cannot delete an unread change.
            let (stem, time) = (key_stem(row.table, &row.sort), context.now().0.to_be_bytes());
            let key = [CHANGED_KEYS, &row.routing, stem, &[0], &time].concat();
            batch.put(Family::Local, key, Bytes::new());
        }
    }

    /// Returns whether a lifecycle rule may select `row`.
    pub fn has_rules_for(&self, row: &RowKey) -> bool {
        let rules = self.rules.read();
        let watched = bucket_of(&row.routing).and_then(|bucket| rules.get(&bucket));
        watched.is_some_and(|it| {
            (it.has_all_uploads && row.table == TableId::Uploads)
                || key_stem(row.table, &row.sort).starts_with(&it.prefix)
        })
    }

    /// Signals the changes in `batch`, which must be durable or be queued under a row lock.
    fn announce(&self, batch: &Batch) {
        for operation in batch.operations() {
            let (Operation::Put { family, key, .. } | Operation::Delete { family, key }) =
                operation
            else {
                continue;
            };
            match family {
                Family::Unrefs => {
                    let is_put = matches!(operation, Operation::Put { .. });
                    self.garbage.count_change(key, if is_put { 1 } else { -1 });
                    self.pack_notes.record_change(key);
                }
                Family::Local if key.starts_with(UNCHECKED_MANIFESTS) => {
                    self.has_manifests.store(true, Ordering::Release);
                }
                Family::Local => self.announce_body(key),
                _ => {}
            }
        }
    }

    fn announce_body(&self, key: &[u8]) {
        let parts = key.strip_prefix(BODIES).and_then(|key| key.split_at_checked(RowForm::BYTES));
        let Some((form, rest)) = parts else { return };
        let changed = RowForm::parse(form).zip(rest.first_chunk::<SHARD_BYTES>().copied());
        self.changed_bodies.lock().iter_mut().for_each(|all| all.extend(changed));
    }
}

impl Catalog {
    /// Commits changes of the job index or of the garbage collection queue, and announces them.
    #[boxed]
    pub async fn commit_for_jobs(&self, batch: Batch) -> Result<(), CatalogError> {
        let committed = self.coordinator.replica().rows().commit(batch.clone()).await;
        self.jobs.announce(&batch);
        Ok(committed.map_err(ReplicationError::from)?)
    }

    /// Waits until every announced change is visible or has failed.
    #[boxed]
    pub async fn await_announced(&self) {
        // A failed barrier has also waited, and the jobs that free space must run on a full disk.
        drop(self.coordinator.replica().flush().await);
    }

    /// Commits the batch that `edit` builds under the row lock from the row's current entries.
    #[boxed]
    pub async fn edit_entries(
        &self,
        row: &RowKey,
        edit: &(dyn Fn(&[DerivedEntry], &mut Batch) + Sync),
    ) -> Result<(), CatalogError> {
        let partition = row.partition(&*self.coordinator.layout()?);
        let derive = |record: Option<&[u8]>| {
            let mut batch = Batch::new();
            edit(&self.jobs.derive(row, record).entries, &mut batch);
            self.jobs.announce(&batch);
            batch
        };
        Ok(self.coordinator.replica().write_derived(row, partition, derive).await?)
    }
}
