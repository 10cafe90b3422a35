//! Delivery of hinted rows to their target replicas.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;

use crate::causality::HybridTime;
use crate::env::mutation::{Mutation, is_planted};
use crate::env::{NextStep, Step, Worker, metrics, probe};
use crate::membership::Liveness;
use crate::replication::ballots::Coordinator;
use crate::replication::copy::digest::digest_of;
use crate::replication::copy::error::{Outcome, ReplicationError};
use crate::replication::copy::guests::Guest;
use crate::replication::copy::held::HeldRow;
use crate::replication::copy::keepers::Keepers;
use crate::replication::copy::message::{HandedRow, ReplicaReply, ReplicaRequest, RowName, Want};
use crate::replication::copy::table::{RowKey, TableId};
use crate::replication::stamps::level::Level;
use crate::replication::stamps::plan::ReplicaPlan;
use crate::ring::{Epoch, Partition};
use crate::store::{Batch, Family, KeyRange, StoreError, Visit, next_prefix};
use crate::types::NodeId;

use super::count::{count, first_of_each};
use super::damaged::DamagedHints;
use super::pace::{Pace, Pass};
use crate::replication::copy::hint::{HintName, HintRow};
use crate::replication::copy::hint_ledger::{HintFigures, HintLedger};

/// The maximum number of rows in one message. The next constant limits their size in bytes.
const BATCH_ROWS: usize = 64;
const BATCH_BYTES: usize = 1 << 20;
/// The interval at which the worker checks for deliverable hints.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// The number of checks between two full counts of the hints.
const COUNT_AGAIN: u32 = 30;
/// The minimum pause between two batches to the same replica.
const PAUSE_MIN: Duration = Duration::from_millis(5);

static DELIVERED: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter(
        "quorate_hints_delivered_total",
        "Number of hinted rows delivered to their target replicas.",
    )
});

/// The transfer of an extent's data to a replica of that extent.
pub trait BytesPusher: Send + Sync {
    /// Sends the data that `record`, a row of [`TableId::Extents`], refers to. Completes when the
    /// data is on the peer's stable storage, or when it is clear that there is no data to send.
    fn push(
        &self,
        owner: NodeId,
        row: RowKey,
        record: Bytes,
    ) -> BoxFuture<'static, Result<(), String>>;

    /// Returns the number of unreferenced rows in a partition whose data is missing locally.
    fn unreferenced_rows(&self, _partition: Partition) -> u64 {
        0
    }
}

/// A hint and its row, ready for delivery.
struct Parcel {
    name: HintName,
    hint: HintRow,
    record: Bytes,
    inline: Bytes,
}

/// The part of a page of hints that fits in one message.
struct Load {
    parcels: Vec<Parcel>,
    /// The key of the last included hint, if the message filled up before the end of the page.
    full_at: Option<Bytes>,
    /// The hints that were skipped because their rows are corrupt.
    damaged: Vec<(HintName, HintRow)>,
}

/// The hinted handoff service of a node.
pub struct Hints {
    coordinator: Coordinator,
    ledger: Arc<HintLedger>,
    pusher: Arc<dyn BytesPusher>,
    /// The delivery backoff for each target replica.
    pace: Mutex<Pace>,
    /// The hints whose rows are corrupt.
    damaged: Mutex<DamagedHints>,
    /// Serializes counts, because the ledger can track the additions during only one count.
    counting: tokio::sync::Mutex<()>,
}

impl Hints {
    /// Creates the service. [`Hints::worker`] returns the worker that delivers hints, and `pusher`
    /// transfers the data of extents.
    #[must_use]
    pub fn new(coordinator: Coordinator, pusher: Arc<dyn BytesPusher>) -> Arc<Self> {
        let ledger = Arc::clone(coordinator.kept());
        let rows = coordinator.replica().rows();
        let found = first_of_each(&**rows.meta()).unwrap_or_else(|error| {
            tracing::error!(%error, "failed to scan the stored hints");
            // Report a placeholder hint until the first count, so that the total is not zero.
            let unknown = HintFigures { rows: 1, ..HintFigures::default() };
            BTreeMap::from([(coordinator.site().node, unknown)])
        });
        ledger.end_count(None, found);
        Arc::new(Self {
            coordinator,
            ledger,
            pusher,
            pace: Mutex::default(),
            damaged: Mutex::default(),
            counting: tokio::sync::Mutex::default(),
        })
    }

    /// Returns the worker that delivers hints. It stops when this service is dropped.
    pub fn worker(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, u32)> = |(hints, round)| {
            async move {
                let hints = hints.upgrade()?;
                let mut counted = Ok(());
                if round.is_multiple_of(COUNT_AGAIN) {
                    counted = hints.count(None).await;
                }
                if let Err(error) = &counted {
                    tracing::error!(%error, "failed to count the stored hints");
                }
                hints.look();
                *round = round.wrapping_add(1);
                Some(NextStep::after(LOOK_AGAIN).telling(&counted))
            }
            .boxed()
        };
        Worker::new("hints", NextStep::now(), (Arc::downgrade(self), 0), step)
            .counting("rows", || DELIVERED.get())
    }

    /// Returns approximate statistics per target replica, never empty while a hint exists.
    #[must_use]
    pub fn figures(&self) -> BTreeMap<NodeId, HintFigures> {
        self.ledger.figures()
    }

    /// Returns the start time of the oldest hinted write in `partition`, or `None` if there is
    /// none. The result is exact, because tombstone purging relies on it.
    ///
    /// # Errors
    /// Returns an error if storage fails or a hint is corrupt.
    pub async fn oldest(
        &self,
        partition: Partition,
    ) -> Result<Option<HybridTime>, ReplicationError> {
        // Wait for pending commits, so that the scan sees every write admitted before this call.
        self.coordinator.replica().rows().barrier().await?;
        let mut oldest = None;
        let mut damaged = None;
        let found = self.coordinator.replica().rows().scan_with(move |meta| {
            let everything = KeyRange { start: Vec::new(), end: None };
            meta.scan(Family::Hints, &everything, &mut |key, value| {
                let (name, hint) = match (HintName::parse(key), HintRow::decode(value)) {
                    (Some(name), Ok(hint)) => (name, hint),
                    _ => {
                        damaged = Some("a stored hint is corrupt".to_owned());
                        return Visit::Next;
                    }
                };
                // The hints of each target are sorted by partition.
                let owner = name.owner.as_bytes();
                match name.partition.cmp(&partition) {
                    Ordering::Less => Visit::Seek([&owner[..], &partition.to_be_bytes()].concat()),
                    Ordering::Greater => next_prefix(owner).map_or(Visit::Stop, Visit::Seek),
                    Ordering::Equal => {
                        let least =
                            oldest.map_or(hint.since, |oldest: HybridTime| oldest.min(hint.since));
                        oldest = Some(least);
                        Visit::Next
                    }
                }
            })?;
            Ok((oldest, damaged))
        });
        match found.await? {
            (_, Some(damaged)) => Err(ReplicationError::Damaged(damaged)),
            (oldest, None) => Ok(oldest),
        }
    }

    /// Counts the hints for the replica `of`, or for all replicas if it is `None`.
    async fn count(&self, of: Option<NodeId>) -> Result<(), ReplicationError> {
        let _one_at_a_time = self.counting.lock().await;
        let rows = self.coordinator.replica().rows();
        self.ledger.begin_count();
        // Wait for pending commits, so that the scan sees every hint added so far.
        rows.barrier().await?;
        let damaged = self.damaged.lock().keys();
        let counted = rows.scan_with(move |meta| count(meta, of, &damaged));
        self.ledger.end_count(of, counted.await?);
        Ok(())
    }

    /// Starts a delivery for every target that has hints due.
    fn look(self: &Arc<Self>) {
        let clock = &self.coordinator.site().clock;
        for (owner, figures) in self.ledger.figures() {
            let liveness = self.coordinator.peers().liveness(owner);
            if self.pace.lock().see(owner, liveness) {
                self.damaged.lock().wake(owner);
            }
            let now = clock.monotonic();
            let aged = self.ledger.is_aged(owner) || self.ledger.is_full();
            let is_due = liveness == Liveness::Up || aged || !self.is_member(owner);
            // If only corrupt hints remain, do not scan them again until one is due.
            let is_owed = figures.rows > figures.damaged
                || (figures.damaged > 0 && self.damaged.lock().is_due(owner, now));
            if !is_due || !is_owed || !self.pace.lock().begin(owner, now) {
                continue;
            }
            let (hints, clock) = (Arc::clone(self), Arc::clone(clock));
            let work = async move {
                let pass = hints.deliver(owner).await.unwrap_or_else(|error| {
                    tracing::debug!(%owner, %error, "deferred hint delivery");
                    Pass::LeftUndone
                });
                hints.pace.lock().ended(owner, clock.monotonic(), pass);
            };
            let tasks = &self.coordinator.site().tasks;
            tasks.spawn("hint delivery", work.boxed()).detach();
        }
    }

    /// Delivers all hints for a replica in batches.
    async fn deliver(&self, owner: NodeId) -> Result<Pass, ReplicationError> {
        let clock = Arc::clone(&self.coordinator.site().clock);
        let mut from = owner.as_bytes().to_vec();
        let mut pass = Pass::Complete;
        // Check first, because a pass during which the disk stops may miss some hints.
        let had_stopped = self.has_stopped();
        loop {
            let (names, more) = self.page(owner, from).await?;
            let Some(last) = names.last().map(|(name, _)| name.key()) else { break };
            let Load { parcels, full_at, damaged } = self.pack(names).await?;
            let up = self.coordinator.peers().liveness(owner) == Liveness::Up;
            // If the target is down or is no longer a replica, its hints go to the other replicas.
            let (own, others): (Vec<_>, Vec<_>) =
                parcels.into_iter().partition(|parcel| up && self.is_owed(parcel));
            let (mut taken, pause) = self.hand_over(owner, own).await?;
            taken &= self.hand_to_others(others).await?;
            if !taken {
                pass = Pass::LeftUndone;
            }
            // Corrupt hints can be resolved only by querying the target, so it must be up.
            if up {
                self.see_to_damaged(damaged).await?;
            }
            let through = !more && full_at.is_none();
            from = full_at.unwrap_or(last).to_vec();
            from.push(0);
            clock.sleep(pause.max(PAUSE_MIN)).await;
            if through {
                break;
            }
        }
        if pass == Pass::Complete && had_stopped {
            tracing::warn!(
                %owner,
                "delivered all readable hints for a node, but could not delete them because the \
                 local disk has stopped"
            );
            return Ok(Pass::Stuck);
        }
        // Recount, to include both the undelivered hints and those added during the pass.
        self.count(Some(owner)).await?;
        Ok(pass)
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.coordinator.layout().is_ok_and(|layout| layout.member(node).is_some())
    }

    /// Returns whether the target of a hint is still a replica of its row.
    fn is_owed(&self, parcel: &Parcel) -> bool {
        let (partition, n) = (parcel.name.partition, usize::from(parcel.hint.n));
        let layout = self.coordinator.layout();
        layout.is_ok_and(|layout| Keepers::of(&layout, partition).is_owner(parcel.name.owner, n))
    }

    /// Returns the next page of hints for `owner`, and whether more follow.
    async fn page(
        &self,
        owner: NodeId,
        from: Vec<u8>,
    ) -> Result<(Vec<(HintName, HintRow)>, bool), ReplicationError> {
        let range = KeyRange { start: from, end: next_prefix(owner.as_bytes()) };
        let page = self.coordinator.replica().rows().scan_with(move |meta| {
            let mut names = Vec::new();
            let mut more = false;
            meta.scan(Family::Hints, &range, &mut |key, value| {
                if names.len() >= BATCH_ROWS {
                    more = true;
                    return Visit::Stop;
                }
                match (HintName::parse(key), HintRow::decode(value)) {
                    (Some(name), Ok(hint)) => names.push((name, hint)),
                    _ => {
                        tracing::error!(
                            "skipped a corrupt hint; anti-entropy will repair its target replica"
                        )
                    }
                }
                Visit::Next
            })?;
            Ok::<_, StoreError>((names, more))
        });
        Ok(page.await?)
    }

    /// Reads the rows of these hints until one message is full.
    async fn pack(&self, names: Vec<(HintName, HintRow)>) -> Result<Load, ReplicationError> {
        let mut load = Load { parcels: Vec::new(), full_at: None, damaged: Vec::new() };
        let mut bytes = 0;
        let count = names.len();
        for (index, (name, hint)) in names.into_iter().enumerate() {
            let key = name.key();
            let now = self.coordinator.site().clock.monotonic();
            if self.damaged.lock().rests(&key, now) {
                continue;
            }
            let Some(held) = self.read(&name).await? else {
                load.damaged.push((name, hint));
                continue;
            };
            match held.record {
                Some(record) => {
                    bytes += record.len() + held.inline.len() + key.len();
                    load.parcels.push(Parcel { name, hint, record, inline: held.inline });
                }
                None => self.drop_empty(&name).await?,
            }
            if bytes >= BATCH_BYTES && index + 1 < count {
                load.full_at = Some(key);
                break;
            }
        }
        Ok(load)
    }

    /// Reads the row of a hint. If the row is corrupt, records the failure and returns `None`.
    async fn read(&self, name: &HintName) -> Result<Option<HeldRow>, ReplicationError> {
        let (replica, key) = (self.coordinator.replica(), name.key());
        match replica.fetch(&name.row, name.partition, Want::RecordAndBytes).await {
            Ok(held) => {
                self.damaged.lock().forget(&key);
                Ok(Some(held))
            }
            Err(
                error @ (ReplicationError::Damaged(_)
                | ReplicationError::Store(
                    StoreError::Damaged { .. } | StoreError::Io { .. },
                )),
            ) => {
                tracing::error!(owner = %name.owner, %error, "found a corrupt hinted row");
                let now = self.coordinator.site().clock.monotonic();
                self.damaged.lock().note(key, now);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Handles hints whose rows are corrupt and cannot be delivered. A hint is deleted only if its
    /// target already holds the write or a newer one. Otherwise it is retried later.
    async fn see_to_damaged(
        &self,
        damaged: Vec<(HintName, HintRow)>,
    ) -> Result<(), ReplicationError> {
        for (name, hint) in damaged {
            if let Some(parcel) = self.made_good(name, hint).await?
                && self.retire(&parcel).await?
            {
                self.damaged.lock().forget(&parcel.name.key());
            }
        }
        Ok(())
    }

    /// Returns the corrupt local row if its target already has every write in it.
    async fn made_good(
        &self,
        name: HintName,
        hint: HintRow,
    ) -> Result<Option<Parcel>, ReplicationError> {
        let replica = self.coordinator.replica();
        // The target may have an extent's row and still need the data from this node.
        if name.row.table == TableId::Extents {
            return Ok(None);
        }
        // This kind of read skips the checksums. The record's version may still be intact.
        let held = replica.fetch(&name.row, name.partition, Want::Record).await;
        let Some(record) = held.ok().and_then(|held| held.record) else { return Ok(None) };
        let Epoch(layout) = self.coordinator.layout()?.epoch(name.partition);
        let row = RowName::of(&name.row);
        let request = ReplicaRequest::Read { layout, row, want: Want::RecordAndBytes };
        let told = self.coordinator.ask(name.owner, &request, Bytes::new()).await;
        let (reply, _) = told.map_err(|error| unheard(error.to_string()))?;
        let ReplicaReply::Row { record: Some(theirs) } = reply else { return Ok(None) };
        let is_covered = replica.schema(name.row.table)?.covers(&theirs, &record);
        Ok(is_covered.then(|| Parcel { name, hint, record, inline: Bytes::new() }))
    }

    /// Deletes a hint whose row has been purged or erased.
    async fn drop_empty(&self, name: &HintName) -> Result<(), ReplicationError> {
        let mut batch = Batch::new();
        batch.delete(Family::Hints, name.key());
        let replica = self.coordinator.replica();
        replica.erase_with(&name.row, name.partition, None, |_| Ok(batch)).await.map(drop)
    }

    /// Delivers rows to their target. Returns whether all were accepted, and the next pause.
    async fn hand_over(
        &self,
        owner: NodeId,
        parcels: Vec<Parcel>,
    ) -> Result<(bool, Duration), ReplicationError> {
        let all = parcels.len();
        let mut ready = Vec::with_capacity(all);
        for parcel in parcels {
            match self.push_bytes(owner, &parcel).await {
                Ok(()) => ready.push(parcel),
                Err(reason) => {
                    tracing::debug!(%owner, reason, "deferred the delivery of extent data")
                }
            }
        }
        let (durable, pause) = match self.send(owner, &ready).await {
            Err(_) if is_planted(Mutation::HintStruckEarly) => (vec![true; ready.len()], PAUSE_MIN),
            sent => sent?,
        };
        probe::crash_point("hints delivered, not deleted yet");
        let mut taken = durable.iter().filter(|durable| **durable).count() == all;
        let delivered = ready.iter().zip(durable).filter(|(_, durable)| *durable);
        // Delete the hints concurrently, so that they share syncs.
        for struck in join_all(delivered.map(|(parcel, _)| self.retire(parcel))).await {
            match struck {
                Ok(true) => {
                    DELIVERED.inc();
                    probe::sometimes("a hint is delivered");
                }
                // The row has changed since it was read, so it will be delivered again.
                Ok(false) => {}
                // Continue, so that the target still receives the remaining hints.
                Err(error) => {
                    tracing::debug!(%owner, %error, "failed to delete a delivered hint");
                    taken &= self.has_stopped();
                }
            }
        }
        Ok((taken, pause))
    }

    async fn push_bytes(&self, owner: NodeId, parcel: &Parcel) -> Result<(), String> {
        if parcel.name.row.table != TableId::Extents {
            return Ok(());
        }
        self.bring_bytes(owner, &parcel.name.row, &parcel.record).await
    }

    /// Subtracts the unreferenced rows from `missing`, a count of rows that lack their data.
    pub(in crate::replication) fn referenced(&self, partition: Partition, missing: u64) -> u64 {
        missing.saturating_sub(self.pusher.unreferenced_rows(partition))
    }

    /// Sends the data of an extent to a replica (see [`BytesPusher::push`]).
    pub(in crate::replication) async fn bring_bytes(
        &self,
        owner: NodeId,
        row: &RowKey,
        record: &Bytes,
    ) -> Result<(), String> {
        self.pusher.push(owner, row.clone(), record.clone()).await
    }

    async fn send(
        &self,
        to: NodeId,
        parcels: &[Parcel],
    ) -> Result<(Vec<bool>, Duration), ReplicationError> {
        if parcels.is_empty() {
            return Ok((Vec::new(), PAUSE_MIN));
        }
        let layout = self.coordinator.layout()?;
        let epoch = |parcel: &Parcel| layout.epoch(parcel.name.partition);
        let (mut durable, mut pause) = (Vec::with_capacity(parcels.len()), PAUSE_MIN);
        for some in parcels.chunk_by(|one, other| epoch(one) == epoch(other)) {
            let (taken, asked) = self.send_some(to, some, epoch(&some[0])).await?;
            durable.extend(taken);
            pause = pause.max(asked);
        }
        Ok((durable, pause))
    }

    /// Sends rows whose partitions all have the same epoch.
    async fn send_some(
        &self,
        to: NodeId,
        parcels: &[Parcel],
        Epoch(layout): Epoch,
    ) -> Result<(Vec<bool>, Duration), ReplicationError> {
        let mut inline = BytesMut::new();
        let rows = parcels.iter().map(|parcel| {
            inline.extend_from_slice(&parcel.inline);
            HandedRow {
                row: RowName::of(&parcel.name.row),
                n: parcel.hint.n,
                record: parcel.record.clone(),
                inline_length: u32::try_from(parcel.inline.len()).unwrap_or(u32::MAX),
            }
        });
        let rows = rows.collect();
        let request = ReplicaRequest::Take { layout, rows };
        match self.coordinator.ask(to, &request, inline.freeze()).await {
            Ok((ReplicaReply::Taken { durable, pause_millis }, _)) => {
                Ok((durable, Duration::from_millis(u64::from(pause_millis))))
            }
            Ok((other, _)) => Err(unheard(format!("{other:?}"))),
            Err(error) => Err(unheard(error.to_string())),
        }
    }

    /// Delivers a long-unreachable replica's hints to the other replicas. Once they all hold a row,
    /// its hint is deleted, because they will repair the target when it returns.
    async fn hand_to_others(&self, parcels: Vec<Parcel>) -> Result<bool, ReplicationError> {
        let layout = self.coordinator.layout()?;
        let mut all = true;
        for parcel in parcels {
            let (partition, n) = (parcel.name.partition, usize::from(parcel.hint.n));
            let plan = ReplicaPlan::for_partition(&layout, partition, n, Level::Strict)?;
            let mut holding = 0;
            for &owner in plan.owners.iter().filter(|owner| **owner != parcel.name.owner) {
                if owner == self.coordinator.site().node {
                    holding += 1;
                    continue;
                }
                if self.push_bytes(owner, &parcel).await.is_err() {
                    continue;
                }
                let sent = self.send(owner, std::slice::from_ref(&parcel)).await;
                holding += usize::from(sent.is_ok_and(|(durable, _)| durable == [true]));
            }
            // Require all other replicas, because the write's original quorum size is unknown.
            let is_other = |owner: &&NodeId| **owner != parcel.name.owner;
            let others = plan.owners.iter().filter(is_other).count().max(1);
            probe::sometimes("an expired hint is delivered to the other replicas");
            // Continue with the remaining hints even if this one cannot be deleted.
            let is_settled =
                |struck: Result<bool, _>| struck.unwrap_or_else(|_| self.has_stopped());
            all &= holding >= others && is_settled(self.retire(&parcel).await);
        }
        Ok(all)
    }

    /// Returns whether the local disk has stopped, so that delivered hints cannot be deleted.
    fn has_stopped(&self) -> bool {
        self.coordinator.replica().rows().stopped().is_some()
    }

    /// Deletes a delivered hint, and also its row if this node has no other reason to store it.
    /// Does nothing if the row has changed since it was read.
    async fn retire(&self, parcel: &Parcel) -> Result<bool, ReplicationError> {
        let layout = self.coordinator.layout()?;
        let keepers = Keepers::of(&layout, parcel.name.partition);
        let owners = keepers.owners(usize::from(parcel.hint.n));
        // Include former replicas, whose hints still need the row for their successors.
        let owed = self.figures().into_keys().chain(owners.iter().copied());
        let others: Vec<NodeId> = owed.filter(|owner| *owner != parcel.name.owner).collect();
        let guest = Guest { of: &others, epoch: keepers.epoch() };
        let is_guest = !owners.contains(&self.coordinator.site().node);
        let replica = self.coordinator.replica();
        let digest = digest_of(&parcel.record);
        replica.retire_hint(&parcel.name, digest, is_guest.then_some(guest)).await
    }
}

/// Returns the error for a replica that did not acknowledge a request.
fn unheard(reason: String) -> ReplicationError {
    ReplicationError::Unavailable { answered: 0, needed: 1, outcome: Outcome::Unknown, reason }
}
