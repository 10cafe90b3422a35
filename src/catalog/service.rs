//! The [`Catalog`] type, and the row reads, writes and Paxos updates that its operations share.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;

use quorate_base::causality::HybridTime;
use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::{Monotonic, deadline_in, probe};
use quorate_base::ring::Partition;
use quorate_base::types::ByteCount;
use quorate_blob::Blobs;
use quorate_cluster::tables::{
    ChangeOutcome, Coordinator, HeldBy, Level, NewRow, NewWrite, ReadDetail, Record,
    ReplicationError, RowKey, RowLocks, RowToChange, ServiceLevel, TableId, WriteReceipt,
};
use quorate_registry::{BucketRecord, Registry};

use super::body::limiter::BodyLimiter;
use super::changes::outbox_state::OutboxState;
use super::changes::write_context::WriteContext;
use super::classes::StorageClasses;
use super::classes::pack_state::PackState;
use super::classes::reencode_backlog::ReencodeBacklog;
use super::encryption::key_generation::KeyFences;
use super::encryption::kms_keys::{KeyManagementService, KmsClient, KmsKeyCache};
use super::error::CatalogError;
use super::jobs::marks::Marks;
use super::jobs::{Assignment, JobIndex};
use super::lost_writes::LostWrites;
use super::origin::Origin;
use super::usage::UsageCache;
use super::usage::known_damage::KnownDamage;
use super::usage::quota_ledger::QuotaLedgers;

/// The longest random backoff, in milliseconds, before an operation that lost a race is retried.
const BACKOFF_MILLIS_MAX: u64 = 40;

/// The size thresholds for body placement, and the limit on concurrent bodies.
#[derive(Clone, Copy, Debug)]
pub struct CatalogLimits {
    /// The largest body that is stored inline with the object record. The default is 16 KiB.
    pub inline_max: ByteCount,
    /// The largest body that is sent to the object record's replicas in one message. The default is
    /// 1 MiB.
    pub attached_max: ByteCount,
    /// The maximum number of streamed request bodies in flight. A buffered body counts as a fraction.
    /// Further requests get 503 SlowDown. The default is 256.
    pub bodies_max: usize,
}

impl Default for CatalogLimits {
    fn default() -> Self {
        Self { inline_max: ByteCount::kib(16), attached_max: ByteCount::mib(1), bodies_max: 256 }
    }
}

/// The cluster-wide catalog of objects, uploads and values. It is cheap to clone.
#[derive(Clone)]
pub struct Catalog {
    pub(super) coordinator: Coordinator,
    pub(super) registry: Registry,
    pub(super) blobs: Blobs,
    pub(super) limits: CatalogLimits,
    pub(super) bodies: Arc<BodyLimiter>,
    pub(super) lost_writes: Arc<LostWrites>,
    pub(super) key_locks: Arc<RowLocks>,
    pub(super) classes: Arc<StorageClasses>,
    pub(super) backlog: Arc<ReencodeBacklog>,
    pub(super) jobs: Arc<JobIndex>,
    pub(super) marks: Arc<Marks>,
    pub(super) assignment: Arc<parking_lot::Mutex<Option<Arc<Assignment>>>>,
    pub(super) known_damage: Arc<parking_lot::Mutex<KnownDamage>>,
    pub(super) packing: Arc<PackState>,
    pub(super) usage_cache: Arc<UsageCache>,
    pub(super) quotas: Arc<QuotaLedgers>,
    pub(super) kms_keys: Arc<KmsKeyCache>,
    pub(super) key_fences: Arc<KeyFences>,
    pub(super) outbox: Arc<OutboxState>,
    /// The access to the origins of imports.
    pub(super) origin: Arc<OnceLock<Weak<dyn Origin>>>,
    /// The circumstances of the writes through this handle, if the caller has described them.
    pub(super) context: Option<Arc<WriteContext>>,
}

/// The replication factor and the consistency level of a row operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationParams {
    /// The replication factor.
    pub n: usize,
    /// The consistency level.
    pub level: Level,
}

impl ReplicationParams {
    /// Returns the settings of a bucket.
    pub fn of(bucket: &BucketRecord) -> Self {
        Self { n: usize::from(bucket.n), level: bucket.level }
    }
}

/// The result of reading a row.
#[derive(Debug)]
pub struct RowRead<R> {
    /// The record, which may be a tombstone.
    pub row: Option<R>,
    /// The inline data, if it was requested.
    pub inline: Bytes,
    /// Whether a quorum of replicas holds the record.
    pub held_by: HeldBy,
    /// The consistency level that the read achieved.
    pub served: ServiceLevel,
}

/// Reads and decodes a row.
///
/// # Errors
/// Returns [`CatalogError::Unavailable`] if too few replicas respond. A row is reported as missing
/// only if a quorum confirms it.
pub async fn read_row<R: Record>(
    coordinator: &Coordinator,
    row: &RowKey,
    replication: ReplicationParams,
    want: ReadDetail,
) -> Result<RowRead<R>, CatalogError> {
    let receipt = coordinator.read(row, replication.n, replication.level, want).await?;
    let row = receipt.record.as_ref().map(|record| decode_format(record)).transpose()?;
    let (inline, held_by, served) = (receipt.inline, receipt.held_by, receipt.served);
    Ok(RowRead { row, inline, held_by, served })
}

impl Catalog {
    /// Calls [`read_row`] with this catalog's coordinator.
    pub fn read<'a, R: Record>(
        &'a self,
        row: &'a RowKey,
        replication: ReplicationParams,
        want: ReadDetail,
    ) -> impl Future<Output = Result<RowRead<R>, CatalogError>> + 'a {
        read_row(&self.coordinator, row, replication, want)
    }

    /// Writes the record that `build` returns for the bucket, together with its inline data. If the
    /// replicas reject the write because the bucket record is outdated, the write is retried once
    /// with the current bucket record.
    ///
    /// # Errors
    /// Returns [`CatalogError::Unavailable`] if too few replicas respond. Returns
    /// [`CatalogError::BucketChanging`], without changing anything, if the row is an object record
    /// and the bucket has changed its versioning state or gained a subscription.
    pub(super) async fn write_current<R: Record>(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
        build: impl Fn(&BucketRecord) -> R + Send + Sync,
        inline: &Bytes,
        started_at: HybridTime,
    ) -> Result<WriteReceipt, CatalogError> {
        let write = |bucket: &BucketRecord| {
            let record = encode_format(&build(bucket))?.into();
            let (n, level, inline) = (usize::from(bucket.n), bucket.level, inline.clone());
            Ok::<_, CatalogError>(NewWrite { record, inline, n, level, begun: started_at })
        };
        match self.coordinator.write(row, write(bucket)?).await {
            Err(ReplicationError::StaleBucket) => {
                probe::sometimes("a write finds that the bucket changed");
                let fresh = self.registry.refresh_bucket(bucket).await?;
                let is_subscribed = fresh.settings.records_changes();
                if row.table == TableId::Objects
                    && (fresh.versioning != bucket.versioning || is_subscribed)
                {
                    return Err(CatalogError::BucketChanging);
                }
                if row.table == TableId::Uploads {
                    super::site_access::check_client_write(&fresh)?;
                }
                Ok(self.coordinator.write(row, write(&fresh)?).await?)
            }
            written => Ok(written?),
        }
    }

    /// Replaces a row with the result of `build` in a Paxos round. See [`Coordinator::change_row`].
    ///
    /// # Errors
    /// Returns the error that `build` produced for the row's current value, or an error if too few
    /// replicas respond.
    pub async fn update_row<R: Record>(
        &self,
        subject: RowToChange<'_, R>,
        build: impl Fn(Option<&R>, &Bytes) -> Result<NewRow<R>, CatalogError> + Send + Sync + 'static,
    ) -> Result<WriteReceipt, CatalogError> {
        match self.coordinator.change_row(subject, build).await? {
            ChangeOutcome::Written { record, served } => Ok(WriteReceipt { record, served }),
            ChangeOutcome::Refused { why, .. } => Err(why),
        }
    }

    /// Returns the deadline for retrying an operation that loses races.
    pub fn retry_deadline(&self) -> Monotonic {
        deadline_in(&*self.coordinator.context().clock, self.coordinator.timeouts().answer)
    }

    /// Sleeps for a short random time, so that competing requests can finish.
    pub async fn back_off(&self) {
        let context = self.coordinator.context();
        let pause = Duration::from_millis(1 + context.entropy.below(BACKOFF_MILLIS_MAX));
        context.clock.sleep(pause).await;
    }

    /// Returns the maximum number of request bodies in flight, counting both objects and values.
    #[must_use]
    pub fn bodies_max(&self) -> usize {
        self.limits.bodies_max
    }

    /// Returns the memory in KiB that an object body of the declared `length` reserves.
    #[must_use]
    pub fn body_kib(&self, length: Option<u64>) -> usize {
        self.bodies.kib_of(length)
    }

    /// Returns the local purge watermark of a partition's records, or zero if it is unknown. Writes
    /// that started at or before the watermark are rejected, and any such write that was already
    /// accepted has reached all replicas.
    ///
    /// The caller's layout has `bounds_changes`. The result is zero if this node has seen later
    /// splits, because the watermark does not cover keys that were split off.
    pub fn purge_watermark_as_of(&self, partition: Partition, bounds_changes: u64) -> HybridTime {
        // The caller waits for the watermark, which does not rise by itself in an unused partition.
        self.coordinator.replica().request_purge(partition);
        let watermark = self.coordinator.replica().local_status().of(partition).ground.purged;
        let layout = self.coordinator.layout();
        let is_covered = layout.is_ok_and(|layout| layout.splits().changes <= bounds_changes);
        if is_covered { watermark } else { HybridTime::default() }
    }

    /// Returns a client for the keys that the external KMS protects.
    pub fn kms(&self) -> KmsClient<'_> {
        KmsClient { coordinator: &self.coordinator, kms_keys: &self.kms_keys }
    }

    /// Sets the external KMS, which is used for key names that the cluster does not have. Only the
    /// first call has an effect.
    pub fn set_kms(&self, kms: Arc<dyn KeyManagementService>) {
        self.kms_keys.set_kms(kms);
    }

    /// Returns the registry of buckets and credentials.
    #[must_use]
    pub const fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Returns the extent store.
    #[must_use]
    pub const fn blobs(&self) -> &Blobs {
        &self.blobs
    }

    /// Returns the coordinator of replicated rows.
    #[must_use]
    pub fn coordinator(&self) -> &Coordinator {
        &self.coordinator
    }

    /// Returns the size thresholds.
    #[must_use]
    pub const fn limits(&self) -> &CatalogLimits {
        &self.limits
    }

    /// Returns the limit on request bodies in flight.
    #[must_use]
    pub const fn body_limiter(&self) -> &Arc<BodyLimiter> {
        &self.bodies
    }

    /// Returns the members' storage class settings.
    #[must_use]
    pub const fn classes(&self) -> &Arc<StorageClasses> {
        &self.classes
    }

    /// Returns this node's backlog of re-encoding.
    #[must_use]
    pub const fn reencode_backlog(&self) -> &Arc<ReencodeBacklog> {
        &self.backlog
    }

    /// Returns the index from which the background jobs take their work.
    #[must_use]
    pub const fn job_index(&self) -> &Arc<JobIndex> {
        &self.jobs
    }

    /// Returns the state that the packer and the pack collector share.
    #[must_use]
    pub const fn pack_state(&self) -> &Arc<PackState> {
        &self.packing
    }

    /// Returns the fences of the key generations that are being retired.
    #[must_use]
    pub const fn key_fences(&self) -> &Arc<KeyFences> {
        &self.key_fences
    }

    /// Returns the state of this node's outboxes.
    #[must_use]
    pub const fn outbox_state(&self) -> &Arc<OutboxState> {
        &self.outbox
    }

    /// Returns this node's intermediate keys.
    #[must_use]
    pub const fn kms_keys(&self) -> &Arc<KmsKeyCache> {
        &self.kms_keys
    }

    /// Returns the circumstances of the writes through this handle.
    #[must_use]
    pub const fn write_context(&self) -> &Option<Arc<WriteContext>> {
        &self.context
    }
}
