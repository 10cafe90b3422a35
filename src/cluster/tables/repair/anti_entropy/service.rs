//! The anti-entropy service of a node: its settings, its shared state, and its requests to peers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::tables::paxos::Coordinator;
use crate::tables::repair::hints::Hints;
use crate::tables::replica::catch_up::METADATA_PARTITION;
use crate::tables::replica::error::{Outcome as RequestOutcome, ReplicationError};
use crate::tables::replica::journal::JournalCutoffs;
use crate::tables::replica::key_intervals::KeyIntervals;
use crate::tables::replica::message::QuorumStatus;
use crate::tables::replica::node_context::NodeContext;
use crate::tables::replica::purge_watermarks::PurgeWatermarks;
use crate::tables::replica::replica_set::ReplicaSet;
use crate::tables::replica::status::LocalStatus;
use crate::tables::replica::table::TableId;
use quorate_base::causality::HybridTime;
use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{Backlog, Monotonic, deadline_in};
use quorate_base::ring::{Epoch, Layout, Partition};
use quorate_base::types::NodeId;
use quorate_network::net::{Message, PeerError, call_large};
use quorate_store::{Batch, Family, Rows};

use super::bucket_view::BucketView;
use super::debts::{Debts, ReplicaState};
use super::fence::FenceState;
use super::inventory::NodeRepairStatus;
use super::message::{REPAIR_SERVICE, RepairOperation, RepairReply, RepairRequest};
use super::metrics;
use super::open_exchanges::OpenExchanges;
use super::priority::RepairSchedule;
use super::purge_demand::PurgeDemand;
use super::recovery::Recovery;
use super::root_cache::RootCache;
use super::tree_summary::TreeSummary;
use super::verification::VerificationStore;

/// The node-local key that is present while repair is paused.
const PAUSED_KEY: &[u8] = b"repair|paused";

/// The timeout for every request except a delegated exchange.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of concurrent scans on behalf of peers.
const SCANS_MAX: usize = 2;

/// Settings for anti-entropy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RepairSettings {
    /// The interval at which each partition is verified. The default is 10 minutes.
    pub interval: Duration,
    /// The minimum age of a tombstone before it is purged. No request may take longer than this.
    /// The default is 1 hour.
    pub purge_lag: Duration,
}

impl Default for RepairSettings {
    fn default() -> Self {
        Self { interval: Duration::from_secs(600), purge_lag: Duration::from_secs(3600) }
    }
}

impl RepairSettings {
    /// Returns the maximum age of a partition's last verification for the cluster to count as
    /// healthy.
    #[must_use]
    pub const fn fresh(&self) -> Duration {
        self.interval.saturating_mul(3)
    }
}

/// The range of replication factors among existing buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationFactorRange {
    /// The lowest replication factor.
    pub least: usize,
    /// The highest replication factor.
    pub most: usize,
}

/// Counters since the node started.
#[derive(Default)]
pub(super) struct RepairCounters {
    pub(super) pulled: AtomicU64,
    pub(super) pushed: AtomicU64,
    pub(super) purged: AtomicU64,
    pub(super) corrected: AtomicU64,
    pub(super) sent: AtomicU64,
    pub(super) rounds_in_progress: AtomicU64,
}

/// The anti-entropy service. It compares partitions with other replicas, transfers differences,
/// records verifications and purges tombstones.
pub struct Repair {
    /// This service, for work that may outlast its caller.
    pub(super) this: Weak<Self>,
    /// The token of which each group of merges that has outlasted its caller holds a clone.
    pub(super) late_merges: Arc<()>,
    pub(super) coordinator: Coordinator,
    pub(super) hints: Arc<Hints>,
    pub(super) settings: RepairSettings,
    pub(super) verifications: VerificationStore,
    pub(super) roots: RootCache,
    /// The last summary of each partition, which may be outdated.
    pub(super) summaries: Mutex<BTreeMap<Partition, Arc<TreeSummary>>>,
    /// An activity count at which no missing extent was unflagged.
    pub(super) all_flagged_at: Mutex<Option<u64>>,
    pub(super) journal_cutoffs: Mutex<Option<Arc<JournalCutoffs>>>,
    pub(super) schedule: Mutex<RepairSchedule>,
    pub(super) debts: Mutex<Debts>,
    pub(super) wake: Arc<Notify>,
    pub(super) scans: Semaphore,
    pub(super) paused: AtomicBool,
    /// Whether the Merkle leaves have been built.
    pub(super) built: AtomicBool,
    /// Serializes leaf recomputation, because two concurrent runs would both add the same
    /// correction.
    pub(super) leaf_lock: tokio::sync::Mutex<()>,
    pub(super) counters: RepairCounters,
    /// The time at which this node started.
    started_at: HybridTime,
    pub(super) recovery: Mutex<Recovery>,
    pub(super) requested_at: Mutex<Option<HybridTime>>,
    pub(super) fence_state: Mutex<FenceState>,
    pub(super) purge_demand: Mutex<PurgeDemand>,
    /// The registry, which is connected after this service is opened.
    pub(super) buckets: OnceLock<Arc<dyn BucketView>>,
    /// Returns the replication factors in use.
    replication_factors: Box<dyn Fn() -> ReplicationFactorRange + Send + Sync>,
    /// The quorum status of each peer at the last complete exchange of a partition.
    exchanged: Mutex<BTreeMap<(Partition, NodeId), QuorumStatus>>,
    /// The open exchanges that peers have started.
    pub(super) open_exchanges: Mutex<OpenExchanges>,
    /// The fences that repair rounds have raised on this node since it started.
    pub(super) fenced: Mutex<BTreeMap<Partition, HybridTime>>,
}

/// A partition and the layout that is pinned for one repair operation.
#[derive(Clone)]
pub(super) struct PartitionScope {
    pub(super) layout: Arc<Layout>,
    pub(super) partition: Partition,
}

impl PartitionScope {
    /// Returns the replica set, including incoming and outgoing replicas.
    pub(super) fn replica_set(&self) -> ReplicaSet {
        ReplicaSet::with_moving_replicas(&self.layout, self.partition)
    }

    /// Returns the partition's keys in `table`.
    pub(super) fn keys(&self, table: TableId) -> KeyIntervals {
        KeyIntervals::of(&self.layout, self.partition, table)
    }

    /// Returns the epoch of the replica set.
    pub(super) fn epoch(&self) -> Epoch {
        match self.partition {
            METADATA_PARTITION => self.layout.voters().shift.epoch,
            partition => self.layout.epoch(partition),
        }
    }
}

/// An outgoing request and its options.
pub(super) struct OutgoingRequest {
    pub(super) call: RepairOperation,
    pub(super) attachment: Bytes,
    /// The partition's purge watermark at the time when the attached rows were read.
    pub(super) watermark: PurgeWatermarks,
    /// The response timeout.
    pub(super) timeout: Duration,
}

impl Repair {
    /// Opens the anti-entropy service. [`Repair::workers`] returns the workers that run it.
    /// `replication_factors` returns the replication factors in use.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    pub fn open(
        coordinator: Coordinator,
        hints: Arc<Hints>,
        settings: RepairSettings,
        replication_factors: Box<dyn Fn() -> ReplicationFactorRange + Send + Sync>,
    ) -> Result<Arc<Self>, ReplicationError> {
        let rows = coordinator.replica().rows().clone();
        let paused = rows.get(Family::Local, PAUSED_KEY)?.is_some();
        let built = super::rebuild_leaves::is_built(&rows)?;
        let verifications = VerificationStore::open(rows)?;
        Ok(Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            late_merges: Arc::default(),
            started_at: coordinator.context().now(),
            coordinator,
            hints,
            settings,
            verifications,
            roots: RootCache::default(),
            summaries: Mutex::default(),
            all_flagged_at: Mutex::default(),
            journal_cutoffs: Mutex::default(),
            schedule: Mutex::default(),
            debts: Mutex::default(),
            wake: Arc::default(),
            scans: Semaphore::new(SCANS_MAX),
            paused: AtomicBool::new(paused),
            built: AtomicBool::new(built),
            leaf_lock: tokio::sync::Mutex::new(()),
            counters: RepairCounters::default(),
            recovery: Mutex::default(),
            requested_at: Mutex::new(None),
            fence_state: Mutex::default(),
            purge_demand: Mutex::default(),
            buckets: OnceLock::new(),
            replication_factors,
            exchanged: Mutex::default(),
            open_exchanges: Mutex::default(),
            fenced: Mutex::default(),
        }))
    }

    /// Returns the settings.
    #[must_use]
    pub fn settings(&self) -> RepairSettings {
        self.settings
    }

    /// Returns the status of the local partitions.
    pub(super) fn local_status(&self) -> &LocalStatus {
        self.coordinator.replica().local_status()
    }

    /// Returns the local purge watermarks of all tables of a partition.
    pub(super) fn purge_watermarks(&self, partition: Partition) -> PurgeWatermarks {
        self.local_status().watermarks.of(partition).watermarks()
    }

    /// Returns the local purge watermark of a partition's object records.
    #[must_use]
    pub fn purged(&self, partition: Partition) -> HybridTime {
        self.local_status().of(partition).ground.purged
    }

    /// Returns the replicas with which this node has completed an exchange of a partition since it
    /// started. Each entry has the replica's quorum status at the last such exchange.
    #[must_use]
    pub fn exchanged(&self, partition: Partition) -> BTreeMap<NodeId, QuorumStatus> {
        let low = NodeId::from_bytes([0; 16]);
        let high = NodeId::from_bytes([0xff; 16]);
        let exchanged = self.exchanged.lock();
        let of = exchanged.range((partition, low)..=(partition, high));
        of.map(|((_, peer), quorum_status)| (*peer, *quorum_status)).collect()
    }

    /// Records a complete exchange. `state` is the local state before it, if that is known.
    pub(super) fn record_exchange(
        &self,
        partition: Partition,
        peer: NodeId,
        quorum_status: QuorumStatus,
        state: Option<ReplicaState>,
    ) {
        self.debts.lock().record_exchange((partition, peer), state);
        self.exchanged.lock().insert((partition, peer), quorum_status);
    }

    pub(super) fn context(&self) -> &Arc<NodeContext> {
        self.coordinator.context()
    }

    pub(super) fn me(&self) -> NodeId {
        self.context().node
    }

    pub(super) fn rows(&self) -> &Rows {
        self.coordinator.replica().rows()
    }

    pub(super) fn scope(&self, partition: Partition) -> Result<PartitionScope, ReplicationError> {
        Ok(PartitionScope { layout: self.coordinator.layout()?, partition })
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.coordinator.is_live(node)
    }

    /// Returns the replicas of a partition at the highest replication factor in use.
    pub(super) fn replicas(&self, scope: &PartitionScope) -> Vec<NodeId> {
        scope.replica_set().owners(self.max_replication_factor()).to_vec()
    }

    /// Returns the highest replication factor in use.
    pub(super) fn max_replication_factor(&self) -> usize {
        (self.replication_factors)().most.max(1)
    }

    /// Returns the lowest replication factor at which both this node and `peer` are replicas, or
    /// `None` if there is none.
    pub(super) fn min_shared_factor(&self, scope: &PartitionScope, peer: NodeId) -> Option<u8> {
        u8::try_from(scope.replica_set().shared_from(self.me(), peer)?).ok()
    }

    /// Returns whether an exchange with `other` covers every row that `adopter` replicates. Only
    /// then may `adopter` take over the purge watermark of `other`. Otherwise `adopter` would treat
    /// rows that it never received as purged.
    pub(super) fn shares_all(
        &self,
        scope: &PartitionScope,
        adopter: NodeId,
        other: NodeId,
    ) -> bool {
        scope.replica_set().owns_all_of(other, adopter, (self.replication_factors)().least.max(1))
    }

    /// Returns how long repair should pause before its next step to protect client latency.
    pub(super) fn backpressure(&self) -> Duration {
        Duration::from_millis(u64::from(self.coordinator.replica().pause_millis()))
    }

    pub(super) async fn pause_for(&self, minimum: Duration) {
        self.sleep(minimum.max(self.backpressure())).await;
    }

    /// Returns the pause between the steps that lead to a purge. It shrinks as tombstones age.
    pub(super) fn round_pause(&self) -> Duration {
        self.coordinator.replica().pacer().pause_for(Backlog::Tombstones)
    }

    pub(super) async fn sleep(&self, pause: Duration) {
        if !pause.is_zero() {
            self.context().clock.sleep(pause).await;
        }
    }

    pub(super) async fn call(
        &self,
        scope: &PartitionScope,
        peer: NodeId,
        operation: RepairOperation,
        attachment: Bytes,
    ) -> Result<(RepairReply, Bytes), ReplicationError> {
        self.call_with_timeout(scope, peer, operation, attachment, REQUEST_TIMEOUT).await
    }

    pub(super) async fn call_with_timeout(
        &self,
        scope: &PartitionScope,
        peer: NodeId,
        operation: RepairOperation,
        attachment: Bytes,
        timeout: Duration,
    ) -> Result<(RepairReply, Bytes), ReplicationError> {
        let watermark = self.purge_watermarks(scope.partition);
        self.call_with_watermark(
            scope,
            peer,
            OutgoingRequest { call: operation, attachment, watermark, timeout },
        )
        .await
    }

    /// Sends a request like [`Repair::call_with_timeout`], but with an explicit purge watermark.
    pub(super) async fn call_with_watermark(
        &self,
        scope: &PartitionScope,
        peer: NodeId,
        outgoing: OutgoingRequest,
    ) -> Result<(RepairReply, Bytes), ReplicationError> {
        let OutgoingRequest { call: operation, attachment, watermark, timeout } = outgoing;
        let request = RepairRequest {
            layout: scope.epoch().0,
            partition: scope.partition,
            watermark,
            quorum_status: self.coordinator.quorum_status(scope.partition),
            operation,
        };
        let body = encode_message(&request)
            .map_err(|error| ReplicationError::Damaged(error.to_string()))?;
        self.count_sent(body.len() + attachment.len());
        let message = Message { body: body.into(), attachment };
        let (transport, clock) = (&**self.coordinator.transport(), &*self.context().clock);
        let deadline = deadline_in(clock, timeout);
        let failed = |error: PeerError| {
            unavailable(format!("{}: {error}", self.coordinator.peers().name_of(peer)))
        };
        let service = (peer, REPAIR_SERVICE);
        let response = call_large(transport, clock, service, message, deadline).await;
        let response = response.map_err(failed)?;
        match decode_message::<RepairReply>(&response.body) {
            Ok(RepairReply::Refused { reason }) => Err(unavailable(reason)),
            Ok(RepairReply::Rebuilding) => {
                Err(unavailable("the replica is joining or being rebuilt".to_owned()))
            }
            Ok(RepairReply::StaleLayout { version }) => Err(unavailable(format!(
                "the replica uses layout version {}",
                Epoch(version).version().0
            ))),
            Ok(reply) => Ok((reply, response.attachment)),
            Err(error) => Err(ReplicationError::Damaged(error.to_string())),
        }
    }

    pub(super) fn count_sent(&self, bytes: usize) {
        metrics::BYTES_SENT.inc_by(bytes as u64);
        self.counters.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Returns this node's start time. The time is recomputed if the wall clock was ahead at the
    /// start and has since been corrected.
    pub(super) fn started_at(&self) -> HybridTime {
        if !self.is_in_future(self.started_at) {
            return self.started_at;
        }
        // The monotonic clock starts at zero when the node starts.
        let clock = &self.context().clock;
        let Monotonic(uptime) = clock.monotonic();
        let uptime = u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX);
        HybridTime::from_millis(clock.wall().0.saturating_sub(uptime))
    }

    /// Returns this node's repair status.
    #[must_use]
    pub fn progress(&self) -> NodeRepairStatus {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        NodeRepairStatus {
            awake_since: self.started_at(),
            paused: self.paused.load(Ordering::Acquire),
            building: !self.built.load(Ordering::Acquire),
            started: *self.requested_at.lock(),
            rounds_under_way: read(&self.counters.rounds_in_progress),
            rows_pulled: read(&self.counters.pulled),
            rows_pushed: read(&self.counters.pushed),
            tombstones_purged: read(&self.counters.purged),
            leaves_corrected: read(&self.counters.corrected),
            bytes_sent: read(&self.counters.sent),
            purge_blocked: self.purge_obstacle(),
        }
    }

    /// Pauses or resumes the repair rounds that this node drives. The setting persists across
    /// restarts.
    pub(super) async fn set_paused(&self, paused: Paused) -> Result<(), ReplicationError> {
        let mut batch = Batch::new();
        match paused {
            Paused::Yes => batch.put(Family::Local, PAUSED_KEY, vec![1]),
            Paused::No => batch.delete(Family::Local, PAUSED_KEY),
        }
        self.rows().commit(batch).await?;
        self.paused.store(paused == Paused::Yes, Ordering::Release);
        self.wake.notify_one();
        Ok(())
    }
}

/// Whether repair rounds are paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Paused {
    Yes,
    No,
}

/// Returns the error for a required peer that failed.
pub(super) fn unavailable(reason: String) -> ReplicationError {
    ReplicationError::Unavailable {
        answered: 0,
        needed: 1,
        outcome: RequestOutcome::Unknown,
        reason,
    }
}

/// Returns the error for a response that does not match its request.
pub(super) fn unexpected(reply: &RepairReply) -> ReplicationError {
    unavailable(format!("unexpected response from the peer: {reply:?}"))
}
