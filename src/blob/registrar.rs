//! The registrar: makes replicated rows of what was sealed on this node.
//!
//! A seal makes bytes durable and answers the writer; that the extent *should* exist is said by
//! its replicated row, which every owner derives from its own seal, so that it costs no message.
//!
//! # What can go wrong, and what answers it
//! - *A crash between seal and row.* What waits to be registered is a row of its own
//!   ([`Family::Fresh`](crate::store::Family)), derived from the seal; it is taken up again.
//! - *The row is there already*, brought by an exchange before the bytes came, or says that the
//!   extent is gone. It is looked at again: a flag is taken away, or the bytes are forgotten.
//! - *This node stands in for an owner.* The seal says for whom; the row is written as a guest
//!   with a hint. If there are too many hints, the extent waits here: its bytes are durable. If it
//!   waited for so long that its partition is closed to it, it is brought to its owner at once.
//! - *The row was purged.* What comes so late belongs to a write that failed long ago, or whose
//!   object is gone: it is kept aside, and collected once nothing names it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;

use crate::codec::{decode_format, encode_format};
use crate::env::{Next, Step, Worker, metrics, probe};
use crate::replication::{Outcome, Purpose, ReplicationError, RowKey, RowWrite, Want};
use crate::ring::Partition;
use crate::store::{Batch, Family, FreshExtent, StoreError};
use crate::types::{ExtentId, NodeId};

use super::context::BlobContext;
use super::extent::{ExtentRecord, SHARE, extent_of, extent_row};
use super::extent_row::{ExtentRow, ExtentState};
use super::push::ExtentPusher;
use super::wanted::forget;

static REGISTERED: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter("quorate_extents_registered_total", "Sealed extents made replicated rows of.")
});

/// Extents registered at once: they share commits.
const BATCH: usize = 64;

/// A pause in which more extents gather, so that their rows share a commit.
const GATHER: Duration = Duration::from_millis(200);

/// After an extent could not be registered.
const TRY_AGAIN: Duration = Duration::from_secs(1);

/// Extents that may fail in one pass before the pass is broken off.
const FAILED_MAX: usize = 4096;

/// Extents kept aside because their rows were purged; more wait until some of these are collected.
const OUTLIVED_MAX: usize = 10_000;

/// Rows that reads asked to be looked at, at once.
const LOOKING_MAX: usize = 64;

/// The registrar's in-memory state. Losing it does not affect correctness.
#[derive(Default)]
struct RegistrarState {
    /// Extents whose rows were purged before their bytes were registered here.
    outlived: Mutex<BTreeMap<ExtentId, ExtentRecord>>,
    /// Extents whose rows are being looked at.
    looking: Mutex<BTreeSet<ExtentId>>,
}

/// What became of one extent.
enum Registered {
    /// It has a row, or its bytes are forgotten.
    Settled,
    /// Its row was purged.
    Outlived,
}

/// Keeps this node's extent rows consistent with the bytes on its disks.
#[derive(Clone)]
pub struct ExtentRegistrar {
    context: Arc<BlobContext>,
    state: Arc<RegistrarState>,
}

impl ExtentRegistrar {
    pub(super) fn new(context: &Arc<BlobContext>) -> Self {
        Self { context: Arc::clone(context), state: Arc::default() }
    }

    /// Registers what is sealed here.
    pub(super) fn worker(&self) -> Worker {
        let step: Step<Self> = |registrar| registrar.register_sealed_here().map(Some).boxed();
        Worker::new("extent registrar", self.once_something_is_sealed(), self.clone(), step)
            .counting("extents", || REGISTERED.get())
    }

    fn once_something_is_sealed(&self) -> Next {
        Next::called(&self.context.segments.freshened()).gathering(GATHER)
    }

    async fn register_sealed_here(&self) -> Next {
        let registered = self.register_pending().await;
        if let Err(error) = &registered {
            tracing::debug!(%error, "extents wait to be registered");
            return Next::after(TRY_AGAIN).telling(&registered);
        }
        self.once_something_is_sealed()
    }

    /// Registers everything that waits for it. What cannot be registered does not stop the rest.
    ///
    /// # Errors
    /// If something could not be registered; it is tried again later.
    pub async fn register_pending(&self) -> Result<(), ReplicationError> {
        let mut failed = BTreeSet::new();
        let mut first_error = None;
        loop {
            let aside = self.state.outlived.lock().len() + failed.len();
            let mut fresh = self.context.segments.fresh(BATCH + aside).await?;
            {
                let outlived = self.state.outlived.lock();
                fresh.retain(|fresh| {
                    !outlived.contains_key(&fresh.extent) && !failed.contains(&fresh.extent)
                });
            }
            if fresh.is_empty() || failed.len() >= FAILED_MAX {
                return first_error.map_or(Ok(()), Err);
            }
            let mut under_way: FuturesUnordered<_> =
                fresh.into_iter().map(|fresh| self.register_noting(fresh)).collect();
            while let Some((extent, result)) = under_way.next().await {
                if let Err(error) = result {
                    failed.insert(extent);
                    first_error.get_or_insert(error);
                }
            }
        }
    }

    async fn register_noting(
        &self,
        fresh: FreshExtent,
    ) -> (ExtentId, Result<(), ReplicationError>) {
        (fresh.extent, self.register_one(fresh).await)
    }

    async fn register_one(&self, fresh: FreshExtent) -> Result<(), ReplicationError> {
        let FreshExtent { extent, fragment, record } = fresh;
        let mut batch = Batch::new();
        match decode_format::<ExtentRecord>(&record) {
            Ok(sealed) if fragment == SHARE => match self.register(extent, &sealed).await? {
                Registered::Settled => REGISTERED.inc(),
                Registered::Outlived => {
                    let mut outlived = self.state.outlived.lock();
                    if outlived.len() >= OUTLIVED_MAX {
                        // It stays noted as fresh, until some of those were collected.
                        let reason = format!("{OUTLIVED_MAX} extents wait to be collected already");
                        return Err(ReplicationError::Busy(reason));
                    }
                    outlived.insert(extent, sealed);
                    return Ok(());
                }
            },
            Ok(_) => tracing::error!(%extent, fragment, "a fragment of an unknown kind was sealed"),
            Err(error) => tracing::error!(%extent, %error, "a sealed extent's record is damaged"),
        }
        probe::crash_point("extent registered, not noted");
        self.context.segments.registered(extent, fragment, &mut batch);
        Ok(self.context.coordinator.replica().rows().commit(batch).await?)
    }

    /// Makes the row of an extent that is sealed here, or looks at it again if it is there.
    async fn register(
        &self,
        extent: ExtentId,
        record: &ExtentRecord,
    ) -> Result<Registered, ReplicationError> {
        let row = extent_row(record.routing.clone().into(), extent);
        let partition = row.partition(&*self.context.coordinator.layout()?);
        let replica = self.context.coordinator.replica();
        let held = replica.fetch(&row, partition, Want::Record).await?.record.is_some();
        if !held || record.hinted_for.is_some() {
            let settled = self.write_row(&row, partition, record).await?;
            if let Some(settled) = settled {
                return Ok(settled);
            }
        }
        if held {
            replica.refresh(&row, partition).await?;
            return Ok(Registered::Settled);
        }
        let stands = replica.fetch(&row, partition, Want::Record).await?.record.is_some();
        Ok(if stands { Registered::Settled } else { Registered::Outlived })
    }

    /// Writes the row here; tells if the extent was brought to its owner instead.
    async fn write_row(
        &self,
        row: &RowKey,
        partition: Partition,
        record: &ExtentRecord,
    ) -> Result<Option<Registered>, ReplicationError> {
        let live = encode_format(&ExtentRow::live(record))
            .map_err(|error| ReplicationError::Damaged(error.to_string()))?;
        let purpose = match record.hinted_for {
            Some(owner) => Purpose::Hinted { owner, begun: record.begun },
            // Its bytes were acknowledged already: no fence keeps them out.
            None => Purpose::Repair,
        };
        let (live, n, inline) = (Bytes::from(live), record.owners(), Bytes::new());
        let write =
            RowWrite { row, partition, n, purpose, record: &live, inline: &inline, epoch: None };
        match (self.context.coordinator.replica().write(write).await, record.hinted_for) {
            (Err(ReplicationError::TooLate(_)), Some(owner)) => {
                self.hand_over(owner, row, n, live).await?;
                Ok(Some(Registered::Settled))
            }
            (written, _) => written.map(|_| None),
        }
    }

    /// Brings an extent that came too late for a hint to its owner at once, and forgets it here.
    async fn hand_over(
        &self,
        owner: NodeId,
        row: &RowKey,
        n: u8,
        live: Bytes,
    ) -> Result<(), ReplicationError> {
        let pushed = self.push_extent(owner, row, &live).await;
        pushed.map_err(|reason| ReplicationError::Unavailable {
            answered: 0,
            needed: 1,
            outcome: Outcome::Unknown,
            reason,
        })?;
        self.context.coordinator.replicate(owner, row, n, live).await?;
        let mut batch = Batch::new();
        if let Some(extent) = extent_of(row) {
            forget(&self.context.segments, extent, &mut batch);
        }
        Ok(self.context.coordinator.replica().rows().commit(batch).await?)
    }

    /// Registers an extent that is sealed here and has no row, as those of the first release.
    pub(super) async fn register_sealed(&self, extent: ExtentId) -> Result<(), ReplicationError> {
        let Some(record) = self.context.sealed_record(extent)? else { return Ok(()) };
        self.register(extent, &record).await.map(drop)
    }

    /// Extents on this disk whose rows were purged: to be forgotten once nothing names them.
    #[must_use]
    pub fn purged_extents(&self) -> BTreeMap<ExtentId, ExtentRecord> {
        self.state.outlived.lock().clone()
    }

    /// Forgets the bytes of an outlived extent that nothing names.
    ///
    /// # Errors
    /// If storage fails.
    pub async fn delete_purged(&self, extent: ExtentId) -> Result<(), ReplicationError> {
        let mut batch = Batch::new();
        forget(&self.context.segments, extent, &mut batch);
        self.context.coordinator.replica().rows().commit(batch).await?;
        self.state.outlived.lock().remove(&extent);
        Ok(())
    }

    /// Sends an extent to `replica`, and queues its repair if a local chunk turns out to be corrupt.
    pub(super) async fn push_extent(
        &self,
        replica: NodeId,
        row: &RowKey,
        record: &[u8],
    ) -> Result<(), String> {
        let on_read_error = |extent: ExtentId, chunk: u32, error: &StoreError| {
            self.note_unserved(extent, chunk, error)
        };
        ExtentPusher::new(&self.context, &on_read_error).push_extent(replica, row, record).await
    }

    /// A read did not find an extent here. If a row says that it should be here, its bytes are
    /// fetched.
    pub(super) fn missed(&self, extent: ExtentId, routing: &Bytes) {
        {
            let mut looking = self.state.looking.lock();
            let one_more = !routing.is_empty() && looking.len() < LOOKING_MAX;
            if !one_more || !looking.insert(extent) {
                return;
            }
        }
        let (registrar, routing) = (self.clone(), routing.clone());
        let work = async move {
            if let Err(error) = registrar.look_for(extent, routing).await {
                tracing::warn!(%extent, %error, "a missing extent could not be queued");
            }
            registrar.state.looking.lock().remove(&extent);
        };
        self.context.coordinator.site().tasks.spawn("missing extent", work.boxed()).detach();
    }

    /// Queues an extent whose row says that it should be here, if it is not queued.
    pub(super) async fn look_for(
        &self,
        extent: ExtentId,
        routing: Bytes,
    ) -> Result<(), ReplicationError> {
        let row = extent_row(routing.clone(), extent);
        let partition = row.partition(&*self.context.coordinator.layout()?);
        let replica = self.context.coordinator.replica();
        let Some(record) = replica.fetch(&row, partition, Want::Record).await?.record else {
            return Ok(());
        };
        let live = decode_format::<ExtentRow>(&record)?.state == ExtentState::Live;
        let queued = replica.rows().get(Family::Fetches, &row.stored(partition))?.is_some();
        if live && !queued { replica.refresh(&row, partition).await } else { Ok(()) }
    }

    /// A chunk cannot be served; if it is damaged, the extent is fetched anew.
    pub(super) fn note_unserved(&self, extent: ExtentId, chunk: u32, error: &StoreError) {
        tracing::warn!(%extent, chunk, %error, "a chunk is not served");
        if matches!(error, StoreError::Damaged { .. }) {
            self.doubt(extent);
        }
    }

    /// Doubts an extent of which a chunk failed its check here, so that it is fetched anew.
    pub(super) fn doubt(&self, extent: ExtentId) {
        if !self.context.companion.doubt(extent) {
            return;
        }
        let registrar = self.clone();
        let work = async move {
            if let Err(error) = registrar.queue_doubted(extent).await {
                // The next read or scrub finds it again.
                tracing::warn!(%extent, %error, "a damaged extent could not be queued");
                registrar.context.companion.trust(extent);
            }
        };
        self.context.coordinator.site().tasks.spawn("doubted extent", Box::pin(work)).detach();
    }

    async fn queue_doubted(&self, extent: ExtentId) -> Result<(), ReplicationError> {
        match self.context.sealed_record(extent)? {
            Some(record) => self.look_again(extent, record.routing.into()).await,
            None => {
                self.context.companion.trust(extent);
                Ok(())
            }
        }
    }

    /// Looks again whether the bytes of a row of this node are here; makes the row if there is
    /// none and there are bytes.
    pub(super) async fn look_again(
        &self,
        extent: ExtentId,
        routing: Bytes,
    ) -> Result<(), ReplicationError> {
        let row = extent_row(routing, extent);
        let partition = row.partition(&*self.context.coordinator.layout()?);
        let replica = self.context.coordinator.replica();
        if replica.fetch(&row, partition, Want::Record).await?.record.is_none() {
            self.register_sealed(extent).await?;
        }
        replica.refresh(&row, partition).await
    }
}
