//! The repair of one node: what its parts share.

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
use crate::net::{Message, PeerError, call_at_length};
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

/// The row of this node's own facts that says that repair is paused.
const PAUSED_KEY: &[u8] = b"repair|paused";

/// How long a peer may take to answer anything but an exchange.
pub(super) const ANSWER: Duration = Duration::from_secs(10);

/// Scans for peers under way at once.
const SCANS_MAX: usize = 2;

/// How repair goes about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RepairSettings {
    /// How often each partition is proven. Default 10 min.
    pub interval: Duration,
    /// How old a tombstone must be before it is purged; no request may take longer. Default 1 h.
    pub purge_lag: Duration,
}

impl Default for RepairSettings {
    fn default() -> Self {
        Self { interval: Duration::from_secs(600), purge_lag: Duration::from_secs(3600) }
    }
}

impl RepairSettings {
    /// How old the last proof of a partition may be for the cluster to be called healthy.
    #[must_use]
    pub const fn fresh(&self) -> Duration {
        self.interval.saturating_mul(3)
    }
}

/// How many copies the rows of the buckets in use are to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopiesInUse {
    /// Of the bucket with the fewest.
    pub least: usize,
    /// Of the bucket with the most.
    pub most: usize,
}

/// Counters since the start.
#[derive(Default)]
pub(super) struct Tallies {
    pub(super) pulled: AtomicU64,
    pub(super) pushed: AtomicU64,
    pub(super) purged: AtomicU64,
    pub(super) corrected: AtomicU64,
    pub(super) sent: AtomicU64,
    pub(super) under_way: AtomicU64,
}

/// Compares, exchanges, proves and purges, with the other owners.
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
    /// Whether leaves can be relied on.
    pub(super) built: AtomicBool,
    /// One count of leaves at a time: two would both add the difference.
    pub(super) counting: tokio::sync::Mutex<()>,
    pub(super) tallies: Tallies,
    /// When this node was started.
    awake_since: HybridTime,
    pub(super) started: Mutex<Option<HybridTime>>,
    pub(super) blocked: Mutex<Option<String>>,
    /// How many copies rows are to have.
    copies: Box<dyn Fn() -> CopiesInUse + Send + Sync>,
    /// Whether the other's copy counted at the last complete exchange, or was itself being rebuilt.
    exchanged: Mutex<BTreeMap<(Partition, NodeId), ReplicaStanding>>,
    /// Exchanges that peers began and have not finished.
    pub(super) begun: Mutex<Begun>,
    /// The fences that drivers of tours raised here since this start.
    pub(super) fenced: Mutex<BTreeMap<Partition, HybridTime>>,
}

/// A partition in the layout in force, for one piece of work.
#[derive(Clone)]
pub(super) struct Scope {
    pub(super) layout: Arc<Layout>,
    pub(super) partition: Partition,
}

impl Scope {
    /// Who keeps the partition.
    pub(super) fn keepers(&self) -> Keepers {
        Keepers::with_guests(&self.layout, self.partition)
    }

    /// The epoch that they are in.
    pub(super) fn epoch(&self) -> Epoch {
        match self.partition {
            EVERYBODY => self.layout.deciders().shift.epoch,
            partition => self.layout.epoch(partition),
        }
    }
}

/// What a peer is asked.
pub(super) struct Asking {
    pub(super) ask: Ask,
    pub(super) attachment: Bytes,
    /// The partition's purge floor when the attached rows were read.
    pub(super) floor: HybridTime,
    /// How long the answer may take.
    pub(super) patience: Duration,
}

impl Repair {
    /// The repair of this node's copies; [`Repair::workers`] do it. `copies` tells how
    /// many copies the buckets' rows are to have.
    ///
    /// # Errors
    /// If storage fails.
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

    /// What it was told.
    #[must_use]
    pub fn settings(&self) -> RepairSettings {
        self.settings
    }

    /// What this node's copies are worth.
    pub(super) fn standings(&self) -> &OwnStandings {
        self.coordinator.replica().standings()
    }

    /// Up to where this node has purged a partition.
    #[must_use]
    pub fn purged(&self, partition: Partition) -> HybridTime {
        self.standings().of(partition).ground.purged
    }

    /// The other owners with which a partition was completely exchanged since this start, and whether
    /// their copies counted the last time, or were themselves being rebuilt.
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

    /// The number of a partition's rows that lack their bytes here, without those that no object refers to.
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

    /// The owners of a partition, for the rows with the most copies.
    pub(super) fn owners(&self, scope: &Scope) -> Vec<NodeId> {
        scope.keepers().owners(self.most_copies()).to_vec()
    }

    /// The most copies that any row is to have.
    pub(super) fn most_copies(&self) -> usize {
        (self.copies)().most.max(1)
    }

    /// The fewest copies of rows that `peer` and this node own; `None` if one of them owns none.
    pub(super) fn shared_from(&self, scope: &Scope, peer: NodeId) -> Option<u8> {
        u8::try_from(scope.keepers().shared_from(self.me(), peer)?).ok()
    }

    /// Whether an exchange with `other` shows `adopter` all rows that it owns. One that did not may not take the
    /// other's purge floor: it would call rows purged that it has just not been brought.
    pub(super) fn shares_all(&self, scope: &Scope, adopter: NodeId, other: NodeId) -> bool {
        scope.keepers().owns_all_of(other, adopter, (self.copies)().least.max(1))
    }

    /// How long to pause so that clients do not feel the next step.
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

    /// As [`Repair::ask_for`], with all that is told of it.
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
        let failed = |error: PeerError| unavailable(error.to_string());
        let service = (peer, REPAIR_SERVICE);
        let answer = call_at_length(transport, clock, service, message, deadline).await;
        let answer = answer.map_err(failed)?;
        match decode_message::<RepairReply>(&answer.body) {
            Ok(RepairReply::Refused { reason }) => Err(unavailable(reason)),
            Ok(RepairReply::Rebuilding) => {
                Err(unavailable("it is joining or being rebuilt".to_owned()))
            }
            Ok(RepairReply::StaleLayout { version }) => {
                Err(unavailable(format!("it uses layout v{}", Epoch(version).version().0)))
            }
            Ok(reply) => Ok((reply, answer.attachment)),
            Err(error) => Err(ReplicationError::Damaged(error.to_string())),
        }
    }

    pub(super) fn count_sent(&self, bytes: usize) {
        figures::BYTES_SENT.inc_by(bytes as u64);
        self.tallies.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// When this node was started, by the clock that it has now: it may have been set right since.
    fn awake_since(&self) -> HybridTime {
        if !self.is_to_come(self.awake_since) {
            return self.awake_since;
        }
        // A node's monotonic clock begins with it.
        let clock = &self.site().clock;
        let Monotonic(awake) = clock.monotonic();
        let awake = u64::try_from(awake.as_millis()).unwrap_or(u64::MAX);
        HybridTime::from_millis(clock.wall().0.saturating_sub(awake))
    }

    /// How repair goes on this node.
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

    /// Pauses or resumes the tours that this node drives, across starts.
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

/// Whether tours are begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Paused {
    Yes,
    No,
}

/// A peer that was needed did not do its part.
pub(super) fn unavailable(reason: String) -> ReplicationError {
    ReplicationError::Unavailable {
        answered: 0,
        needed: 1,
        outcome: RequestOutcome::Unknown,
        reason,
    }
}

/// A peer answered something else than it was asked.
pub(super) fn unexpected(reply: &RepairReply) -> ReplicationError {
    unavailable(format!("an answer to another question: {reply:?}"))
}
