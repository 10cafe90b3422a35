//! The anti-entropy service of a node: its settings, its shared state, and its requests to peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::causality::HybridTime;
use crate::codec::{decode_message, encode_message};
use crate::env::{Monotonic, deadline_in};
use crate::membership::Liveness;
use crate::net::{Message, PeerError, call_large};
use crate::replication::ballots::Coordinator;
use crate::replication::copy::error::{Outcome as RequestOutcome, ReplicationError};
use crate::replication::copy::keepers::Keepers;
use crate::replication::copy::message::ReplicaStanding;
use crate::replication::copy::site::Site;
use crate::replication::copy::standing::OwnStandings;
use crate::replication::copy::tenures::EVERYBODY;
use crate::replication::repair::hints::Hints;
use crate::ring::{Epoch, Layout, Partition};
use crate::store::{Batch, Family, Rows};
use crate::types::NodeId;

use super::agenda::Agenda;
use super::begun::Begun;
use super::figures;
use super::inventory::NodeRepair;
use super::message::{Ask, REPAIR_SERVICE, RepairReply, RepairRequest};
use super::proof::Proofs;
use super::roots::Roots;

/// The node-local key that is present while repair is paused.
const PAUSED_KEY: &[u8] = b"repair|paused";

/// The timeout for every request except a delegated exchange.
pub(super) const ANSWER: Duration = Duration::from_secs(10);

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
pub struct CopiesInUse {
    /// The lowest replication factor.
    pub least: usize,
    /// The highest replication factor.
    pub most: usize,
}

/// Counters since the node started.
#[derive(Default)]
pub(super) struct Tallies {
    pub(super) pulled: AtomicU64,
    pub(super) pushed: AtomicU64,
    pub(super) purged: AtomicU64,
    pub(super) corrected: AtomicU64,
    pub(super) sent: AtomicU64,
    pub(super) under_way: AtomicU64,
}

/// The anti-entropy service. It compares partitions with other replicas, transfers differences,
/// records verifications and purges tombstones.
pub struct Repair {
    pub(super) coordinator: Coordinator,
    pub(super) hints: Arc<Hints>,
    pub(super) settings: RepairSettings,
    pub(super) proofs: Proofs,
    pub(super) roots: Roots,
    pub(super) agenda: Mutex<Agenda>,
    pub(super) wake: Arc<Notify>,
    pub(super) scans: Semaphore,
    pub(super) paused: AtomicBool,
    /// Whether the Merkle leaves have been built.
    pub(super) built: AtomicBool,
    /// Serializes leaf recomputation, because two concurrent runs would both add the same
    /// correction.
    pub(super) counting: tokio::sync::Mutex<()>,
    pub(super) tallies: Tallies,
    /// The time at which this node started.
    awake_since: HybridTime,
    pub(super) started: Mutex<Option<HybridTime>>,
    pub(super) blocked: Mutex<Option<String>>,
    /// Returns the replication factors in use.
    copies: Box<dyn Fn() -> CopiesInUse + Send + Sync>,
    /// The quorum status of each peer at the last complete exchange of a partition.
    exchanged: Mutex<BTreeMap<(Partition, NodeId), ReplicaStanding>>,
    /// The open exchanges that peers have started.
    pub(super) begun: Mutex<Begun>,
    /// The fences that repair rounds have raised on this node since it started.
    pub(super) fenced: Mutex<BTreeMap<Partition, HybridTime>>,
}

/// A partition and the layout that is pinned for one repair operation.
#[derive(Clone)]
pub(super) struct Scope {
    pub(super) layout: Arc<Layout>,
    pub(super) partition: Partition,
}

impl Scope {
    /// Returns the replica set, including incoming and outgoing replicas.
    pub(super) fn keepers(&self) -> Keepers {
        Keepers::with_guests(&self.layout, self.partition)
    }

    /// Returns the epoch of the replica set.
    pub(super) fn epoch(&self) -> Epoch {
        match self.partition {
            EVERYBODY => self.layout.deciders().shift.epoch,
            partition => self.layout.epoch(partition),
        }
    }
}

/// An outgoing request and its options.
pub(super) struct Asking {
    pub(super) ask: Ask,
    pub(super) attachment: Bytes,
    /// The partition's purge watermark at the time when the attached rows were read.
    pub(super) floor: HybridTime,
    /// The response timeout.
    pub(super) patience: Duration,
}

impl Repair {
    /// Opens the anti-entropy service. [`Repair::workers`] returns the workers that run it.
    /// `copies` returns the replication factors in use.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    pub fn open(
        coordinator: Coordinator,
        hints: Arc<Hints>,
        settings: RepairSettings,
        copies: Box<dyn Fn() -> CopiesInUse + Send + Sync>,
    ) -> Result<Arc<Self>, ReplicationError> {
        let rows = coordinator.replica().rows().clone();
        let paused = rows.get(Family::Local, PAUSED_KEY)?.is_some();
        let built = super::recount::is_built(&rows)?;
        Ok(Arc::new(Self {
            awake_since: coordinator.site().now(),
            coordinator,
            hints,
            settings,
            proofs: Proofs::open(rows)?,
            roots: Roots::default(),
            agenda: Mutex::default(),
            wake: Arc::default(),
            scans: Semaphore::new(SCANS_MAX),
            paused: AtomicBool::new(paused),
            built: AtomicBool::new(built),
            counting: tokio::sync::Mutex::new(()),
            tallies: Tallies::default(),
            started: Mutex::new(None),
            blocked: Mutex::new(None),
            copies,
            exchanged: Mutex::default(),
            begun: Mutex::default(),
            fenced: Mutex::default(),
        }))
    }

    /// Returns the settings.
    #[must_use]
    pub fn settings(&self) -> RepairSettings {
        self.settings
    }

    /// Returns the status of the local partitions.
    pub(super) fn standings(&self) -> &OwnStandings {
        self.coordinator.replica().standings()
    }

    /// Returns the local purge watermark of a partition.
    #[must_use]
    pub fn purged(&self, partition: Partition) -> HybridTime {
        self.standings().of(partition).ground.purged
    }

    /// Returns the replicas with which this node has completed an exchange of a partition since it
    /// started. Each entry has the replica's quorum status at the last such exchange.
    #[must_use]
    pub fn exchanged(&self, partition: Partition) -> BTreeMap<NodeId, ReplicaStanding> {
        let low = NodeId::from_bytes([0; 16]);
        let high = NodeId::from_bytes([0xff; 16]);
        let exchanged = self.exchanged.lock();
        let of = exchanged.range((partition, low)..=(partition, high));
        of.map(|((_, peer), standing)| (*peer, *standing)).collect()
    }

    pub(super) fn note_exchange(
        &self,
        partition: Partition,
        peer: NodeId,
        standing: ReplicaStanding,
    ) {
        self.exchanged.lock().insert((partition, peer), standing);
    }

    pub(super) fn site(&self) -> &Arc<Site> {
        self.coordinator.site()
    }

    pub(super) fn me(&self) -> NodeId {
        self.site().node
    }

    pub(super) fn rows(&self) -> &Rows {
        self.coordinator.replica().rows()
    }

    /// Returns the number of rows in a partition whose data is missing on this node, excluding rows
    /// that no object refers to.
    pub(super) async fn missing_rows(&self, partition: Partition) -> Result<u64, ReplicationError> {
        let missing =
            self.rows().scan_with(move |meta| super::local::read_missing(meta, partition));
        Ok(self.hints.referenced(partition, missing.await?))
    }

    pub(super) fn scope(&self, partition: Partition) -> Result<Scope, ReplicationError> {
        Ok(Scope { layout: self.coordinator.layout()?, partition })
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        node == self.me() || self.coordinator.peers().liveness(node) == Liveness::Up
    }

    /// Returns the replicas of a partition at the highest replication factor in use.
    pub(super) fn owners(&self, scope: &Scope) -> Vec<NodeId> {
        scope.keepers().owners(self.most_copies()).to_vec()
    }

    /// Returns the highest replication factor in use.
    pub(super) fn most_copies(&self) -> usize {
        (self.copies)().most.max(1)
    }

    /// Returns the lowest replication factor at which both this node and `peer` are replicas, or
    /// `None` if there is none.
    pub(super) fn shared_from(&self, scope: &Scope, peer: NodeId) -> Option<u8> {
        u8::try_from(scope.keepers().shared_from(self.me(), peer)?).ok()
    }

    /// Returns whether an exchange with `other` covers every row that `adopter` replicates. Only
    /// then may `adopter` take over the purge watermark of `other`. Otherwise it would treat rows
    /// that it never received as purged.
    pub(super) fn shares_all(&self, scope: &Scope, adopter: NodeId, other: NodeId) -> bool {
        scope.keepers().owns_all_of(other, adopter, (self.copies)().least.max(1))
    }

    /// Returns the pause before the next step that protects client latency.
    pub(super) fn strain(&self) -> Duration {
        Duration::from_millis(u64::from(self.coordinator.replica().pause_millis()))
    }

    pub(super) async fn pause_for(&self, least: Duration) {
        let pause = least.max(self.strain());
        if !pause.is_zero() {
            self.site().clock.sleep(pause).await;
        }
    }

    pub(super) async fn ask(
        &self,
        scope: &Scope,
        peer: NodeId,
        ask: Ask,
        attachment: Bytes,
    ) -> Result<(RepairReply, Bytes), ReplicationError> {
        self.ask_for(scope, peer, ask, attachment, ANSWER).await
    }

    pub(super) async fn ask_for(
        &self,
        scope: &Scope,
        peer: NodeId,
        ask: Ask,
        attachment: Bytes,
        patience: Duration,
    ) -> Result<(RepairReply, Bytes), ReplicationError> {
        let floor = self.purged(scope.partition);
        self.ask_as_of(scope, peer, Asking { ask, attachment, floor, patience }).await
    }

    /// Sends a request like [`Repair::ask_for`], but with an explicit purge watermark.
    pub(super) async fn ask_as_of(
        &self,
        scope: &Scope,
        peer: NodeId,
        asking: Asking,
    ) -> Result<(RepairReply, Bytes), ReplicationError> {
        let Asking { ask, attachment, floor, patience } = asking;
        let request = RepairRequest {
            layout: scope.epoch().0,
            partition: scope.partition,
            floor,
            standing: self.coordinator.standing(scope.partition),
            ask,
        };
        let body = encode_message(&request)
            .map_err(|error| ReplicationError::Damaged(error.to_string()))?;
        self.count_sent(body.len() + attachment.len());
        let message = Message { body: body.into(), attachment };
        let (transport, clock) = (&**self.coordinator.transport(), &*self.site().clock);
        let deadline = deadline_in(clock, patience);
        let failed = |error: PeerError| {
            unavailable(format!("{}: {error}", self.coordinator.peers().name_of(peer)))
        };
        let service = (peer, REPAIR_SERVICE);
        let answer = call_large(transport, clock, service, message, deadline).await;
        let answer = answer.map_err(failed)?;
        match decode_message::<RepairReply>(&answer.body) {
            Ok(RepairReply::Refused { reason }) => Err(unavailable(reason)),
            Ok(RepairReply::Rebuilding) => {
                Err(unavailable("the replica is joining or being rebuilt".to_owned()))
            }
            Ok(RepairReply::StaleLayout { version }) => Err(unavailable(format!(
                "the replica uses layout version {}",
                Epoch(version).version().0
            ))),
            Ok(reply) => Ok((reply, answer.attachment)),
            Err(error) => Err(ReplicationError::Damaged(error.to_string())),
        }
    }

    pub(super) fn count_sent(&self, bytes: usize) {
        figures::BYTES_SENT.inc_by(bytes as u64);
        self.tallies.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Returns this node's start time. The time is recomputed if the wall clock was ahead at the
    /// start and has since been corrected.
    fn awake_since(&self) -> HybridTime {
        if !self.is_to_come(self.awake_since) {
            return self.awake_since;
        }
        // The monotonic clock starts at zero when the node starts.
        let clock = &self.site().clock;
        let Monotonic(awake) = clock.monotonic();
        let awake = u64::try_from(awake.as_millis()).unwrap_or(u64::MAX);
        HybridTime::from_millis(clock.wall().0.saturating_sub(awake))
    }

    /// Returns this node's repair status.
    #[must_use]
    pub fn progress(&self) -> NodeRepair {
        let read = |tally: &AtomicU64| tally.load(Ordering::Relaxed);
        NodeRepair {
            awake_since: self.awake_since(),
            paused: self.paused.load(Ordering::Acquire),
            building: !self.built.load(Ordering::Acquire),
            started: *self.started.lock(),
            rounds_under_way: read(&self.tallies.under_way),
            rows_pulled: read(&self.tallies.pulled),
            rows_pushed: read(&self.tallies.pushed),
            tombstones_purged: read(&self.tallies.purged),
            leaves_corrected: read(&self.tallies.corrected),
            bytes_sent: read(&self.tallies.sent),
            purge_blocked: self.blocked.lock().clone(),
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
