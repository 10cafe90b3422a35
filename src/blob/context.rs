//! The node-local state and placement lookups that all blob components share.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use quorate_base::codec::decode_format;
use quorate_base::env::Clock;
use quorate_base::types::{ByteCount, Code, ExtentId, NodeId, SortedSet};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{Coordinator, Level, ReplicaPlan, ReplicationError};
use quorate_store::{CheckedChunk, Disks, Family, StoreError};

use super::disk_latency::LatencyMonitor;
use super::error::BlobError;
use super::extent::{BlobWriteParams, ErasureCoding, ExtentRecord, LOCAL_SLOT, Origin};
use super::fetch_queue::{ExtentWriteHook, record_key};
use super::fetch_throttle::{FetchPacer, FetchThrottle};
use super::stragglers::Stragglers;

/// Maximum number of fragments that are decoded concurrently, for this node and for its peers. Each
/// needs about 1 MiB for each fragment of its code.
const DECODERS_MAX: usize = 8;

/// The dependencies and shared state of the blob components on one node.
pub(super) struct BlobContext {
    pub(super) coordinator: Coordinator,
    pub(super) segments: Disks,
    pub(super) hook: Arc<ExtentWriteHook>,
    pub(super) latency: Arc<LatencyMonitor>,
    /// The operator's limit on fetched bytes per second, if any.
    pub(super) fetch_rate: Mutex<Option<ByteCount>>,
    pub(super) fetch_pacer: FetchPacer,
    pub(super) decoders: Semaphore,
    pub(super) stragglers: Stragglers,
    /// Whether all segment files have been measured since startup, and their damage is queued.
    pub(super) are_files_checked: AtomicBool,
    /// Queued extents whose last fetch failed, with the reason.
    pub(super) fetch_failures: Mutex<BTreeMap<ExtentId, FetchFailure>>,
    /// Extents that are being streamed to this node's disks. The segment log cannot distinguish two
    /// writers of one extent, so the first to seal or abandon it would take the other's chunks.
    writes_in_progress: Arc<Mutex<BTreeSet<ExtentId>>>,
}

/// The reason why a fetch failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FetchFailure {
    /// No reachable node had an intact copy.
    Failed,
    /// Every candidate node responded, and none has an intact copy.
    NoIntactCopy,
}

/// A guard that marks an extent as being written on this node.
pub(super) struct WriteGuard {
    extent: ExtentId,
    writes_in_progress: Arc<Mutex<BTreeSet<ExtentId>>>,
}

impl Drop for WriteGuard {
    fn drop(&mut self) {
        self.writes_in_progress.lock().remove(&self.extent);
    }
}

impl BlobContext {
    pub(super) fn new(
        coordinator: Coordinator,
        segments: Disks,
        hook: Arc<ExtentWriteHook>,
        fetch_rate: Option<ByteCount>,
    ) -> Self {
        Self {
            latency: LatencyMonitor::new(Arc::clone(&coordinator.context().clock)),
            fetch_rate: Mutex::new(fetch_rate),
            fetch_pacer: FetchPacer::default(),
            decoders: Semaphore::new(DECODERS_MAX),
            are_files_checked: AtomicBool::new(false),
            stragglers: Stragglers::default(),
            coordinator,
            segments,
            hook,
            fetch_failures: Mutex::default(),
            writes_in_progress: Arc::default(),
        }
    }

    pub(super) fn local_node(&self) -> NodeId {
        self.coordinator.context().node
    }

    pub(super) fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.coordinator.context().clock)
    }

    pub(super) fn plan(&self, routing: &[u8], n: usize) -> Result<ReplicaPlan, BlobError> {
        self.plan_at(routing, n, Level::Strict)
    }

    pub(super) fn plan_at(
        &self,
        routing: &[u8],
        n: usize,
        level: Level,
    ) -> Result<ReplicaPlan, BlobError> {
        let layout = self.coordinator.request_layout()?;
        let partition = layout.partition_of(routing);
        Ok(ReplicaPlan::for_partition(&layout, partition, n, level)?)
    }

    /// Returns the members of `nodes` that appear to be up, in their original order.
    pub(super) fn live_nodes(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let peers = self.coordinator.peers();
        let up =
            |node: &NodeId| *node == self.local_node() || peers.liveness(*node) == Liveness::Up;
        nodes.iter().copied().filter(up).collect()
    }

    /// Returns the live fallback nodes and former replicas of an extent that has `n` replicas.
    pub(super) fn secondary_sources(&self, plan: &ReplicaPlan, n: usize) -> Vec<NodeId> {
        let mut list = plan.replica_set.fallbacks(n).to_vec();
        // A former replica may hold extents that it has not yet handed off.
        let layout = self.coordinator.request_layout().ok();
        let reassignment = layout.as_deref().and_then(|layout| layout.reassignment(plan.partition));
        let former = reassignment.iter().flat_map(|reassignment| &reassignment.leaving).copied();
        // The layout does not record the former partitions of a member that is written off.
        let written_off = layout.iter().flat_map(|layout| &layout.absences().written_off).copied();
        let former: SortedSet<NodeId> = former
            .chain(written_off)
            .filter(|node| !plan.replica_set.all().contains(node))
            .collect();
        list.extend(former);
        self.live_nodes(&list)
    }

    /// Returns whether the target layout has enough storage nodes for all fragments of `code`.
    pub(super) fn fits_target(&self, code: Code) -> bool {
        let layout = self.coordinator.layout();
        layout.is_ok_and(|layout| code.fragments() <= layout.target().slots())
    }

    /// Returns whether this node stores the extent and does not suspect it of corruption.
    pub(super) fn has_extent(&self, extent: ExtentId) -> bool {
        let is_here = matches!(self.segments.find(extent, LOCAL_SLOT), Ok(Some(_)));
        is_here && !self.hook.is_suspect(extent)
    }

    /// Reads the first of `chunks`, and possibly more, from a local disk, and times that read. The
    /// result is empty if this node does not store the extent.
    pub(super) async fn read_chunks(
        &self,
        extent: ExtentId,
        chunks: Range<u32>,
    ) -> Vec<Result<CheckedChunk, StoreError>> {
        let read = self.segments.read_guarded(extent, LOCAL_SLOT, chunks, |disk, wait| {
            self.latency.begin(disk, wait.clone())
        });
        read.await.map_or_else(|error| vec![Err(error)], Option::unwrap_or_default)
    }

    /// Returns the throttle that currently applies to fetches.
    pub(super) fn fetch_throttle(&self) -> FetchThrottle {
        let limit = *self.fetch_rate.lock();
        FetchThrottle { limit, has_clients: !self.coordinator.peers().are_idle() }
    }

    /// Builds the record for sealing a full replica of a new extent.
    pub(super) fn record(
        &self,
        length: u64,
        routing: &[u8],
        params: &BlobWriteParams,
    ) -> ExtentRecord {
        ExtentRecord {
            length,
            routing: routing.to_vec(),
            n: u8::try_from(params.n).unwrap_or(u8::MAX),
            begun: params.begun,
            origin: Some(Origin { writer: self.local_node(), object: params.object.clone() }),
            hinted_for: None,
            coded: None,
            fragment: 0,
        }
    }

    /// Returns the record with which the extent was sealed on this node, if any.
    pub(super) async fn sealed_record(
        &self,
        extent: ExtentId,
    ) -> Result<Option<ExtentRecord>, ReplicationError> {
        let rows = self.coordinator.replica().rows();
        let record = rows.fetch(Family::Extents, &record_key(extent).into()).await?;
        Ok(record.map(|record| decode_format(&record)).transpose()?)
    }

    /// Returns the record and coding parameters of this node's fragment of an erasure-coded extent.
    pub(super) async fn local_fragment_record(
        &self,
        extent: ExtentId,
    ) -> Option<(ExtentRecord, ErasureCoding)> {
        let record = self.sealed_record(extent).await.ok()??;
        let coded = record.coded.clone()?;
        Some((record, coded))
    }

    /// Marks an extent as being written. Returns `None` if it is already marked.
    pub(super) fn begin_write(&self, extent: ExtentId) -> Option<WriteGuard> {
        let is_first = self.writes_in_progress.lock().insert(extent);
        is_first.then(|| WriteGuard {
            extent,
            writes_in_progress: Arc::clone(&self.writes_in_progress),
        })
    }

    /// Returns the pause after background work on `bytes`. The pause enforces the given rate and
    /// grows with client load.
    pub(super) fn pause_after(&self, bytes: u64, bytes_per_second: u64) -> Duration {
        let busy = u64::from(self.coordinator.replica().pause_millis());
        Duration::from_millis(busy + bytes.saturating_mul(1000) / bytes_per_second.max(1))
    }
}
