//! The catalogue itself: what it stands on, and how all its rooms read rows and let rounds decide them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::blob::Blobs;
use crate::causality::HybridTime;
use crate::codec::{decode_format, encode_format};
use crate::directory::{BucketRecord, Directory};
use crate::env::{Monotonic, deadline_in, probe};
use crate::membership::Liveness;
use crate::replication::{
    Changed, Coordinator, HeldBy, Level, NewRow, NewWrite, Record, ReplicaPlan, ReplicationError,
    RowKey, RowToChange, Served, TableId, Turns, Want, WriteReceipt,
};
use crate::ring::Partition;
use crate::types::{ByteCount, NodeId, with_names};

use super::backlog::Backlog;
use super::classes::Classes;
use super::counting::Counts;
use super::error::CatalogError;
use super::key_generation::KeyFences;
use super::lost_writes::LostWrites;
use super::outer_keys::{KmsClient, OuterKeeper, OuterKeys};
use super::quota_ledger::Quotas;

/// The longest pause before an operation that was overtaken begins again.
const PAUSE_MILLIS_MAX: u64 = 40;

/// Sizes at which bodies change their place, and bounds.
#[derive(Clone, Copy, Debug)]
pub struct CatalogLimits {
    /// Bodies up to this lie beside their head.
    pub inline_max: ByteCount,
    /// Bodies up to this go to the object's owners in one message.
    pub attached_max: ByteCount,
    /// Bodies that may be on their way in at once; beyond it 503 SlowDown.
    pub bodies_max: usize,
}

impl Default for CatalogLimits {
    fn default() -> Self {
        Self { inline_max: ByteCount::kib(16), attached_max: ByteCount::mib(1), bodies_max: 256 }
    }
}

/// The limit on request bodies that this node receives concurrently.
pub(super) struct BodyLimiter {
    permits: Semaphore,
    max: usize,
}

impl BodyLimiter {
    pub(super) fn new(max: usize) -> Self {
        Self { permits: Semaphore::new(max), max }
    }

    /// A place among the bodies that may be on their way in.
    ///
    /// # Errors
    /// [`CatalogError::SlowDown`] if there is none.
    pub(super) fn try_acquire(&self) -> Result<SemaphorePermit<'_>, CatalogError> {
        self.permits.try_acquire().map_err(|_| CatalogError::SlowDown {
            reason: format!("{} bodies are on their way in", self.max),
        })
    }
}

/// Objects, uploads and values, over the whole cluster. Cheap to clone.
#[derive(Clone)]
pub struct Catalog {
    pub(super) coordinator: Coordinator,
    pub(super) directory: Directory,
    pub(super) blobs: Blobs,
    pub(super) limits: CatalogLimits,
    pub(super) bodies: Arc<BodyLimiter>,
    pub(super) lost_writes: Arc<LostWrites>,
    pub(super) turns: Arc<Turns>,
    pub(super) classes: Arc<Classes>,
    pub(super) backlog: Arc<Backlog>,
    pub(super) counts: Arc<Counts>,
    pub(super) quotas: Arc<Quotas>,
    pub(super) outer_keys: Arc<OuterKeys>,
    pub(super) key_fences: Arc<KeyFences>,
}

/// How many copies a row has, and what is asked of its owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Copies {
    pub(super) n: usize,
    pub(super) level: Level,
}

impl Copies {
    /// Those of a bucket's rows.
    pub(super) fn of(bucket: &BucketRecord) -> Self {
        Self { n: usize::from(bucket.n), level: bucket.level }
    }
}

/// A row as it was read.
#[derive(Debug)]
pub(super) struct ReadRow<R> {
    /// Its record, tombstones included.
    pub(super) row: Option<R>,
    /// The bytes beside it, if they were asked for.
    pub(super) inline: Bytes,
    /// Whether that stands at a quorum of its owners.
    pub(super) held_by: HeldBy,
    /// How the read was served.
    pub(super) served: Served,
}

/// Reads a row.
///
/// # Errors
/// [`CatalogError::Unavailable`] if too few of its owners answer: that there is nothing is said by a quorum only.
pub(super) async fn read_row<R: Record>(
    coordinator: &Coordinator,
    row: &RowKey,
    copies: Copies,
    want: Want,
) -> Result<ReadRow<R>, CatalogError> {
    let receipt = coordinator.read(row, copies.n, copies.level, want).await?;
    let row = receipt.record.as_ref().map(|record| decode_format(record)).transpose()?;
    let (inline, held_by, served) = (receipt.inline, receipt.held_by, receipt.served);
    Ok(ReadRow { row, inline, held_by, served })
}

impl Catalog {
    /// Calls [`read_row`] with this catalog's coordinator.
    pub(super) fn read<'a, R: Record>(
        &'a self,
        row: &'a RowKey,
        copies: Copies,
        want: Want,
    ) -> impl Future<Output = Result<ReadRow<R>, CatalogError>> + 'a {
        read_row(&self.coordinator, row, copies, want)
    }

    /// Writes the record that `make` makes for the bucket, with the bytes beside it. Owners refuse a write that was
    /// begun before the bucket was changed: it begins again, once, with the bucket as it is now.
    ///
    /// # Errors
    /// [`CatalogError::Unavailable`] with what is known of the outcome; [`CatalogError::BucketChanging`] if it is a
    /// head, and the bucket does something else with versions now: nothing was done.
    pub(super) async fn write_current<R: Record>(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
        make: impl Fn(&BucketRecord) -> R + Send + Sync,
        inline: &Bytes,
        begun: HybridTime,
    ) -> Result<WriteReceipt, CatalogError> {
        let write = |bucket: &BucketRecord| {
            let record = encode_format(&make(bucket))?.into();
            let (n, level, inline) = (usize::from(bucket.n), bucket.level, inline.clone());
            Ok::<_, CatalogError>(NewWrite { record, inline, n, level, begun })
        };
        match self.coordinator.write(row, write(bucket)?).await {
            Err(ReplicationError::StaleBucket) => {
                probe::sometimes("a write meets a bucket that was changed");
                let fresh = self.directory.refreshed(bucket).await?;
                if row.table == TableId::Objects && fresh.versioning != bucket.versioning {
                    return Err(CatalogError::BucketChanging);
                }
                Ok(self.coordinator.write(row, write(&fresh)?).await?)
            }
            written => Ok(written?),
        }
    }

    /// Lets a round replace a row by what `make` makes of it: see [`Coordinator::change_row`].
    ///
    /// # Errors
    /// Those of `make`, of what stood when the round decided; or unavailable.
    pub(super) async fn decide<R: Record>(
        &self,
        subject: RowToChange<'_, R>,
        make: impl Fn(Option<&R>, &Bytes) -> Result<NewRow<R>, CatalogError> + Send + Sync + 'static,
    ) -> Result<WriteReceipt, CatalogError> {
        match self.coordinator.change_row(subject, make).await? {
            Changed::Written { record, served } => Ok(WriteReceipt { record, served }),
            Changed::Refused { why, .. } => Err(why),
        }
    }

    /// Until when an operation that others overtake is begun again.
    pub(super) fn patience_ends(&self) -> Monotonic {
        deadline_in(&*self.coordinator.site().clock, self.coordinator.patience().answer)
    }

    /// Lets those who were ahead come to their end.
    pub(super) async fn pause_after_overtaking(&self) {
        let site = self.coordinator.site();
        let pause = Duration::from_millis(1 + site.entropy.below(PAUSE_MILLIS_MAX));
        site.clock.sleep(pause).await;
    }

    /// How many bodies may be on their way in at once, those of objects included.
    #[must_use]
    pub fn bodies_max(&self) -> usize {
        self.limits.bodies_max
    }

    /// The purge floor of a partition as this node knows it: no write that began up to it is taken in any more, and
    /// all that were are at all owners. Zero if this node does not know.
    pub(super) fn own_floor(&self, partition: Partition) -> HybridTime {
        self.coordinator.replica().standings().of(partition).ground.purged
    }

    /// Returns a client for the keys that the external KMS protects.
    pub(super) fn kms(&self) -> KmsClient<'_> {
        KmsClient { coordinator: &self.coordinator, outer_keys: &self.outer_keys }
    }

    /// A text that people read, with the names of nodes in place of their ids.
    #[must_use]
    pub fn with_names(&self, text: &str) -> String {
        with_names(text, &self.coordinator.peers().names())
    }

    /// Asks that keeper for the keys that clients name and the cluster has not. The first call counts.
    pub fn rely_on_keeper(&self, keeper: Arc<dyn OuterKeeper>) {
        self.outer_keys.rely_on(keeper);
    }

    /// Its buckets and credentials.
    #[must_use]
    pub const fn directory(&self) -> &Directory {
        &self.directory
    }

    /// The store of extents below.
    #[must_use]
    pub const fn blobs(&self) -> &Blobs {
        &self.blobs
    }

    /// The coordinator below.
    #[must_use]
    pub fn coordinator(&self) -> &Coordinator {
        &self.coordinator
    }

    /// The owner that looks after an index shard of a bucket now; `None` if all its owners seem to be away.
    pub(in crate::catalog) fn first_living_owner(
        &self,
        bucket: &BucketRecord,
        shard: &Bytes,
    ) -> Result<Option<NodeId>, CatalogError> {
        let layout = self.coordinator.layout()?;
        let partition = layout.partition_of(shard);
        let plan =
            ReplicaPlan::for_partition(&layout, partition, usize::from(bucket.n), bucket.level)?;
        let me = self.coordinator.site().node;
        let peers = self.coordinator.peers();
        let is_up = |node: &&_| **node == me || peers.liveness(**node) == Liveness::Up;
        Ok(plan.owners.iter().find(is_up).copied())
    }
}
