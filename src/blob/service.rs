//! The blob service. It creates the blob components of a node and is the entry point for writes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::{Notify, Semaphore};

use quorate_base::causality::HybridTime;
use quorate_base::env::Worker;
use quorate_base::ring::Partition;
use quorate_base::types::{ByteCount, ExtentId, NodeId};
use quorate_cluster::tables::{Coordinator, ExtentPusher, ReplicationError, RowKey};
use quorate_store::{Disks, Family, StoreError};

use super::compaction::{Compactor, node_used_percent};
use super::context::BlobContext;
use super::disk_recovery::DiskRecovery;
use super::erasure::{FragmentRebuilder, FragmentSource};
use super::error::BlobError;
use super::extent::{BlobWriteParams, ExtentRef, ObjectName};
use super::fetch_queue::{ExtentWriteHook, record_key};
use super::fetcher::ExtentFetcher;
use super::media_mover::MediaMover;
use super::probe::ExtentProber;
use super::reader::BlobReader;
use super::registrar::ExtentRegistrar;
use super::release::{discard_extents, free_extent};
use super::scrubber::Scrubber;
use super::segment_check::SegmentCheck;
use super::server::BlobServer;
use super::small_body::put_small_body;
use super::stranded::{BlockedOperation, Reference, StrandedExtent, StrandedSet};
use super::writer::BlobWriter;

/// Maximum number of small bodies (up to 1 MiB each) that are still being sent to a slow replica
/// after their write was acknowledged.
const LATE_BODIES_MAX: usize = 48;

/// Settings for background scrubbing and repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlobRepairSettings {
    /// The period in which the scrubber verifies every extent once. Zero disables scrubbing.
    /// Default: 14 days.
    pub scrub_interval: Duration,
    /// Maximum total fetch rate in bytes per second. Default: 256 MiB/s while the cluster is
    /// serving clients, and unlimited otherwise.
    pub fetch_rate: Option<ByteCount>,
}

impl Default for BlobRepairSettings {
    fn default() -> Self {
        Self { scrub_interval: Duration::from_secs(14 * 24 * 3600), fetch_rate: None }
    }
}

/// The blob service of one node. Cloning is cheap.
#[derive(Clone)]
pub struct Blobs {
    coordinator: Coordinator,
    inner: Arc<Components>,
}

struct Components {
    context: Arc<BlobContext>,
    reader: BlobReader,
    server: BlobServer,
    prober: ExtentProber,
    registrar: ExtentRegistrar,
    fetcher: ExtentFetcher,
    rebuilder: FragmentRebuilder,
    scrub_interval: Duration,
    /// Permits for acknowledged small bodies that are still being sent to their slowest replicas.
    late_bodies: Arc<Semaphore>,
}

impl Blobs {
    /// Creates the service. Extents are stored in `segments` and placed by the layout of
    /// `coordinator`. `hook` is the write hook of the extent table. All downloads together buffer
    /// at most `read_ahead` bytes. Disk reads of fragments and, initially, the read cache each get
    /// an additional half of that amount.
    #[must_use]
    pub fn new(
        coordinator: Coordinator,
        segments: Disks,
        hook: Arc<ExtentWriteHook>,
        settings: BlobRepairSettings,
        read_ahead: ByteCount,
    ) -> Self {
        let context =
            Arc::new(BlobContext::new(coordinator.clone(), segments, hook, settings.fetch_rate));
        let registrar = ExtentRegistrar::new(&context);
        let fragments = FragmentSource::new(&context, &registrar, ByteCount(read_ahead.0 / 2));
        let reader = BlobReader::new(&context, &registrar, &fragments, read_ahead);
        let rebuilder = FragmentRebuilder::new(&context, &fragments);
        let components = Components {
            server: BlobServer::new(&context, &registrar, &fragments, &rebuilder),
            prober: ExtentProber::new(&context),
            fetcher: ExtentFetcher::new(&context, &registrar, &reader, &rebuilder),
            scrub_interval: settings.scrub_interval,
            late_bodies: Arc::new(Semaphore::new(LATE_BODIES_MAX)),
            context,
            reader,
            registrar,
            rebuilder,
        };
        Self { coordinator, inner: Arc::new(components) }
    }

    /// Replaces the limit on fetched bytes per second. Pauses that have begun are not shortened.
    pub fn set_fetch_rate(&self, rate: Option<ByteCount>) {
        *self.inner.context.fetch_rate.lock() = rate;
    }

    /// Returns the coordinator for replicated rows.
    #[must_use]
    pub const fn coordinator(&self) -> &Coordinator {
        &self.coordinator
    }

    /// Returns this node's disks.
    #[must_use]
    pub fn segments(&self) -> &Disks {
        &self.inner.context.segments
    }

    /// Returns the reader for object bodies.
    #[must_use]
    pub fn reader(&self) -> &BlobReader {
        &self.inner.reader
    }

    /// Returns the handler for requests from peers.
    #[must_use]
    pub fn server(&self) -> &BlobServer {
        &self.inner.server
    }

    /// Returns the prober, which reports where extents are stored.
    #[must_use]
    pub fn prober(&self) -> &ExtentProber {
        &self.inner.prober
    }

    /// Returns the registrar, which maintains this node's extent rows.
    #[must_use]
    pub fn registrar(&self) -> &ExtentRegistrar {
        &self.inner.registrar
    }

    /// Returns the fetcher, which repairs missing and corrupt extents.
    #[must_use]
    pub fn fetcher(&self) -> &ExtentFetcher {
        &self.inner.fetcher
    }

    /// Returns the background workers for registration, repair, compaction, scrubbing and disk
    /// recovery.
    #[must_use]
    pub fn workers(&self) -> Vec<Worker> {
        let Components { context, registrar, fetcher, rebuilder, scrub_interval, .. } =
            &*self.inner;
        let mut workers =
            vec![registrar.worker(), fetcher.worker(), Compactor::new(context, registrar).worker()];
        workers.push(SegmentCheck::worker(context, registrar));
        if !scrub_interval.is_zero() {
            workers.push(Scrubber::new(context, registrar, rebuilder).worker(*scrub_interval));
        }
        if context.segments.are_several() {
            workers.push(DiskRecovery::new(context, registrar).worker());
            workers.extend(MediaMover::worker(context, registrar, *scrub_interval));
        }
        workers
    }

    /// Returns the number of corrupt extents that await repair and that an object may refer to.
    #[must_use]
    pub fn corrupt_extents(&self) -> usize {
        self.inner.context.hook.referenced_suspects()
    }

    /// Returns whether every segment file has been measured since startup.
    #[must_use]
    pub fn are_files_checked(&self) -> bool {
        self.inner.context.are_files_checked.load(std::sync::atomic::Ordering::Acquire)
    }

    /// Starts writing a body of unknown length.
    #[must_use]
    pub fn writer(&self, params: BlobWriteParams) -> BlobWriter {
        BlobWriter::new(&self.inner.context, &self.inner.reader, params)
    }

    /// Writes a small body in one message to each replica, as an extent whose own id selects its
    /// replicas.
    ///
    /// # Errors
    /// Returns an error if fewer replicas stored the body than the consistency level requires.
    pub async fn put_small(
        &self,
        params: BlobWriteParams,
        body: Bytes,
    ) -> Result<ExtentRef, BlobError> {
        let Components { context, late_bodies, .. } = &*self.inner;
        put_small_body(context, late_bodies, params, body).await
    }

    /// Permanently marks an extent as deleted by writing a tombstone to `row`. `object` is the
    /// object's name and replication factor.
    ///
    /// # Errors
    /// Returns an error if the write does not reach a quorum.
    pub async fn free(
        &self,
        row: &RowKey,
        extent: ExtentRef,
        object: (&ObjectName, usize),
    ) -> Result<(), ReplicationError> {
        free_extent(&self.inner.context, row, extent, object).await
    }

    /// Frees, in the background, extents that were written with the parameters `params` and were
    /// never referenced.
    pub fn discard(&self, extents: Vec<ExtentRef>, params: &BlobWriteParams) {
        discard_extents(&self.inner.context, extents, params);
    }

    /// Returns the used percentage of the disks or of the node's capacity limit, whichever is
    /// higher.
    ///
    /// # Errors
    /// Returns an error if the free space cannot be measured.
    pub async fn used_percent(&self) -> Result<u64, StoreError> {
        node_used_percent(&self.inner.context).await
    }

    /// Returns a signal that is notified when an extent becomes stranded, which means that this
    /// node could not fetch it or hand it off.
    #[must_use]
    pub fn on_stranded(&self) -> &Arc<Notify> {
        &self.stranded().added
    }

    /// Returns all stranded extents, each with the result of its last reference check.
    #[must_use]
    pub fn stranded_extents(&self) -> Vec<(StrandedExtent, Option<Reference>)> {
        self.stranded().list()
    }

    /// Returns the number of referenced extents that this node failed to fetch.
    #[must_use]
    pub fn unfetchable_extents(&self) -> usize {
        self.stranded().unfetchable_count()
    }

    /// Records the result of a reference check for a stranded extent.
    pub fn record_reference(&self, extent: ExtentId, reference: Reference) {
        let now = self.coordinator.context().clock.monotonic();
        self.stranded().record_reference(extent, reference, now, |blocked, row, partition| {
            match blocked {
                BlockedOperation::Fetch => {
                    let rows = self.coordinator.replica().rows();
                    matches!(rows.newest(Family::Fetches, &row.stored(partition)), Ok(Some(_)))
                }
                BlockedOperation::Handoff => {
                    let rows = self.coordinator.replica().rows();
                    matches!(rows.get(Family::Extents, &record_key(extent)), Ok(Some(_)))
                }
            }
        });
    }

    fn stranded(&self) -> &StrandedSet {
        &self.inner.context.hook.stranded
    }
}

impl ExtentPusher for Blobs {
    fn push(
        &self,
        replica: NodeId,
        row: RowKey,
        record: Bytes,
    ) -> BoxFuture<'static, Result<(), String>> {
        let registrar = self.registrar().clone();
        async move { registrar.push_extent(replica, &row, &record).await }.boxed()
    }

    fn register_until(
        &self,
        partition: Partition,
        until: HybridTime,
    ) -> BoxFuture<'static, Result<(), String>> {
        let registrar = self.registrar().clone();
        async move {
            let registered = registrar.register_until(partition, until).await;
            registered.map_err(|error| format!("cannot register a sealed extent: {error}"))
        }
        .boxed()
    }

    fn unreferenced_rows(&self, partition: Partition) -> u64 {
        self.stranded().unreferenced_in(partition)
    }
}
