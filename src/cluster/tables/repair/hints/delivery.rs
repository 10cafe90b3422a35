//! Delivery of hinted rows to their target replicas.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::join_all;
use parking_lot::Mutex;

use crate::membership::Liveness;
use crate::tables::paxos::Coordinator;
use crate::tables::quorum::level::Level;
use crate::tables::quorum::plan::ReplicaPlan;
use crate::tables::replica::digest::digest_of;
use crate::tables::replica::error::{Outcome, ReplicationError};
use crate::tables::replica::hint::{HintKey, HintRow};
use crate::tables::replica::hint_ledger::{HintLedger, HintStats};
use crate::tables::replica::message::{
    HandoffRow, ReadDetail, ReplicaReply, ReplicaRequest, WireRowKey,
};
use crate::tables::replica::non_owned::NonOwnedRow;
use crate::tables::replica::read::RowContents;
use crate::tables::replica::replica_set::ReplicaSet;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::TableId;
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{NextStep, PerNode, Step, Worker, log, metrics, probe};
use quorate_base::ring::{Epoch, Layout, Partition};
use quorate_base::types::NodeId;
use quorate_store::{Batch, Family, FamilyVersion, KeyRange, StoreError, Visit, next_prefix};

use super::backoff::{DeliveryBackoff, PassOutcome};
use super::corrupt::{CorruptHints, reconstruct_hint};
use super::count::{count, first_of_each};
use super::pusher::ExtentPusher;

/// The maximum number of rows in one message.
const BATCH_ROWS: usize = 64;
/// The size in bytes at which a message is full.
const BATCH_BYTES: usize = 1 << 20;
/// The interval at which the worker checks for deliverable hints.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum number of checks between two full counts of the hints.
const POLLS_PER_COUNT: u64 = 30;
/// The number of hints for which a full count is postponed by one more check.
const ROWS_PER_POLL: u64 = 100;

/// The schedule of the full counts, which correct the ledger's estimates.
#[derive(Default)]
struct CountSchedule {
    /// The number of checks since the last count.
    polls: u64,
    /// The version of the stored hints and the number of corrupt hints at the last count.
    counted: Option<(Option<FamilyVersion>, usize)>,
}
/// The minimum pause between two batches to the same replica.
const PAUSE_MIN: Duration = Duration::from_millis(5);

static DELIVERED: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_hints_delivered_total",
        "Number of hinted rows delivered to their target replicas.",
    )
});

/// A hint and its row, ready for delivery.
pub(super) struct HintDelivery {
    pub(super) hint_key: HintKey,
    pub(super) hint: HintRow,
    pub(super) record: Bytes,
    pub(super) inline: Bytes,
}

impl HintDelivery {
    /// Returns whether the target of the hint is a replica of its row in `layout`.
    fn is_target_a_replica(&self, layout: &Layout) -> bool {
        let partition = self.hint_key.row.partition_near(layout, self.hint_key.partition);
        ReplicaSet::of(layout, partition).is_owner(self.hint_key.target, usize::from(self.hint.n))
    }
}

/// The part of a page of hints that fits in one message.
struct HintBatch {
    deliveries: Vec<HintDelivery>,
    /// The key of the last included hint, if the message filled up before the end of the page.
    full_at: Option<Bytes>,
    /// The hints that were skipped because their rows are corrupt.
    corrupt: Vec<(HintKey, HintRow)>,
}

/// The hinted handoff service of a node.
pub struct Hints {
    pub(super) coordinator: Coordinator,
    ledger: Arc<HintLedger>,
    pub(in crate::tables) pusher: Arc<dyn ExtentPusher>,
    /// The delivery backoff for each target replica.
    backoff: Mutex<DeliveryBackoff>,
    /// The hints whose rows are corrupt.
    pub(super) corrupt: Mutex<CorruptHints>,
    /// Serializes counts, because the ledger can track the additions during only one count.
    count_lock: tokio::sync::Mutex<()>,
}

impl Hints {
    /// Creates the service. [`Hints::worker`] returns the worker that delivers hints, and `pusher`
    /// transfers the data of extents.
    #[must_use]
    pub fn new(coordinator: Coordinator, pusher: Arc<dyn ExtentPusher>) -> Arc<Self> {
        let ledger = Arc::clone(coordinator.hint_ledger());
        let rows = coordinator.replica().rows();
        let found = first_of_each(&**rows.meta()).unwrap_or_else(|error| {
            log::error!(%error, "failed to scan the stored hints");
            // Report a placeholder hint until the first count, so that the total is not zero.
            let unknown = HintStats { rows: 1, ..HintStats::default() };
            BTreeMap::from([(coordinator.context().node, unknown)])
        });
        ledger.end_count(None, found);
        Arc::new(Self {
            coordinator,
            ledger,
            pusher,
            backoff: Mutex::default(),
            corrupt: Mutex::default(),
            count_lock: tokio::sync::Mutex::default(),
        })
    }

    /// Returns the worker that delivers hints. It stops when this service is dropped.
    pub fn worker(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, CountSchedule)> = |(hints, schedule)| {
            async move {
                let hints = hints.upgrade()?;
                let counted = hints.count_if_due(schedule).await;
                if let Err(error) = &counted {
                    log::error!(%error, "failed to count the stored hints");
                }
                hints.start_deliveries();
                let next = NextStep::after(POLL_INTERVAL).with_error_of(&counted);
                let idleness = hints.coordinator.context().idleness();
                Some(if hints.stats().is_empty() { idleness.rest(next) } else { next })
            }
            .boxed()
        };
        Worker::new(
            "hints",
            NextStep::now(),
            (Arc::downgrade(self), CountSchedule::default()),
            step,
        )
        .counting("rows", || DELIVERED.get())
    }

    /// Returns approximate statistics per target replica. The result is never empty while a hint
    /// exists.
    #[must_use]
    pub fn stats(&self) -> BTreeMap<NodeId, HintStats> {
        self.ledger.stats()
    }

    /// Counts all hints after a start, and then at a bounded rate for as long as they change.
    async fn count_if_due(&self, schedule: &mut CountSchedule) -> Result<(), ReplicationError> {
        let rows: u64 = self.stats().values().map(|stats| stats.rows).sum();
        schedule.polls += 1;
        if schedule.counted.is_some() && schedule.polls < POLLS_PER_COUNT + rows / ROWS_PER_POLL {
            return Ok(());
        }
        schedule.polls = 0;
        let version = self.coordinator.replica().rows().edition(Family::Hints);
        let corrupt = self.corrupt.lock().keys().len();
        let is_unchanged = version.is_some() && schedule.counted == Some((version, corrupt));
        if is_unchanged && !self.ledger.has_estimates() {
            return Ok(());
        }
        let counted = self.count(None).await;
        schedule.counted = Some((version.filter(|_| counted.is_ok()), corrupt));
        counted
    }

    /// Counts the hints for the replica `of`, or for all replicas if it is `None`.
    async fn count(&self, of: Option<NodeId>) -> Result<(), ReplicationError> {
        let _one_at_a_time = self.count_lock.lock().await;
        let rows = self.coordinator.replica().rows();
        self.ledger.begin_count();
        // Wait for pending commits, so that the scan sees every hint added so far.
        rows.barrier().await?;
        let corrupt = self.corrupt.lock().keys();
        let counted = rows.scan_with(move |meta| count(meta, of, &corrupt));
        self.ledger.end_count(of, counted.await?);
        Ok(())
    }

    /// Starts a delivery for every target that has hints due.
    fn start_deliveries(self: &Arc<Self>) {
        let clock = &self.coordinator.context().clock;
        for (target, stats) in self.ledger.stats() {
            let liveness = self.coordinator.peers().liveness(target);
            if self.backoff.lock().observe_liveness(target, liveness) {
                self.corrupt.lock().wake(target);
            }
            let now = clock.monotonic();
            let is_over_limit = self.ledger.is_expired(target) || self.ledger.is_full();
            let is_due = liveness == Liveness::Up || is_over_limit || !self.is_member(target);
            // If only corrupt hints remain, do not scan them again until one is due.
            let known_corrupt = self.corrupt.lock().count(target);
            let has_deliverable = stats.rows > stats.damaged.min(known_corrupt)
                || (stats.damaged > 0 && self.corrupt.lock().is_due(target, now));
            if !is_due || !has_deliverable || !self.backoff.lock().try_start(target, now) {
                continue;
            }
            let (hints, clock) = (Arc::clone(self), Arc::clone(clock));
            let work = async move {
                let pass = hints.deliver(target).await.unwrap_or_else(|error| {
                    log::debug!(%target, %error, "deferred hint delivery");
                    PassOutcome::Incomplete
                });
                hints.backoff.lock().record_outcome(target, clock.monotonic(), pass);
            };
            let tasks = &self.coordinator.context().tasks;
            tasks.spawn("hint delivery", work.boxed()).detach();
        }
    }

    /// Delivers all hints for a replica in batches.
    async fn deliver(&self, target: NodeId) -> Result<PassOutcome, ReplicationError> {
        let clock = Arc::clone(&self.coordinator.context().clock);
        let mut from = target.as_bytes().to_vec();
        let mut pass = PassOutcome::Complete;
        // Check first, because a pass during which the disk stops may miss some hints.
        let had_stopped = self.has_stopped();
        loop {
            let (hint_page, more) = self.page(target, from).await?;
            let Some(last) = hint_page.last().map(|(hint_key, _)| hint_key.key()) else { break };
            let HintBatch { deliveries, full_at, corrupt } = self.build_batch(hint_page).await?;
            let up = self.coordinator.peers().liveness(target) == Liveness::Up;
            let layout = self.coordinator.layout()?;
            // If the target is down or is no longer a replica, its hints go to the other replicas.
            let (own, others): (Vec<_>, Vec<_>) = deliveries
                .into_iter()
                .partition(|delivery| up && delivery.is_target_a_replica(&layout));
            let (mut all_accepted, pause) = self.deliver_to_target(&layout, target, own).await?;
            all_accepted &= self.deliver_to_other_replicas(others).await?;
            if !all_accepted {
                pass = PassOutcome::Incomplete;
            }
            self.handle_corrupt(corrupt).await?;
            let is_finished = !more && full_at.is_none();
            from = full_at.unwrap_or(last).to_vec();
            from.push(0);
            clock.sleep(pause.max(PAUSE_MIN)).await;
            if is_finished {
                break;
            }
        }
        if pass == PassOutcome::Complete && had_stopped {
            log::warn!(
                %target,
                "delivered all readable hints for a node, but could not delete them because the \
                 local disk has stopped"
            );
            return Ok(PassOutcome::DiskStopped);
        }
        // Recount, to include both the undelivered hints and those added during the pass.
        self.count(Some(target)).await?;
        Ok(pass)
    }

    /// Returns whether `node` is a member that is not marked out, so that its hints wait for it.
    pub(super) fn is_member(&self, node: NodeId) -> bool {
        let layout = self.coordinator.layout();
        layout.is_ok_and(|layout| layout.member(node).is_some() && !layout.rebalance().is_out(node))
    }

    /// Returns the next page of hints for `target`, and whether more follow.
    async fn page(
        &self,
        target: NodeId,
        from: Vec<u8>,
    ) -> Result<(Vec<(HintKey, HintRow)>, bool), ReplicationError> {
        let range = KeyRange { start: from, end: next_prefix(target.as_bytes()) };
        let layout = self.coordinator.layout()?;
        let page = self.coordinator.replica().rows().scan_with(move |meta| {
            let mut hint_page = Vec::new();
            let mut more = false;
            meta.scan(Family::Hints, &range, &mut |key, value| {
                if hint_page.len() >= BATCH_ROWS {
                    more = true;
                    return Visit::Stop;
                }
                let hint = HintRow::decode(value).ok();
                hint_page.extend(HintKey::parse(key).map(|it| (it.locate(&layout), hint)));
                Visit::Next
            })?;
            let mut complete = Vec::with_capacity(hint_page.len());
            for (hint_key, hint) in hint_page {
                let hint = hint.map_or_else(|| reconstruct_hint(meta, &hint_key), Ok)?;
                complete.push((hint_key, hint));
            }
            Ok::<_, StoreError>((complete, more))
        });
        Ok(page.await?)
    }

    /// Reads the rows of these hints until one message is full.
    async fn build_batch(
        &self,
        hint_page: Vec<(HintKey, HintRow)>,
    ) -> Result<HintBatch, ReplicationError> {
        let mut batch = HintBatch { deliveries: Vec::new(), full_at: None, corrupt: Vec::new() };
        let mut bytes = 0;
        let count = hint_page.len();
        for (index, (hint_key, hint)) in hint_page.into_iter().enumerate() {
            let key = hint_key.key();
            let now = self.coordinator.context().clock.monotonic();
            if self.corrupt.lock().is_backing_off(&key, now) {
                continue;
            }
            let Some(contents) = self.read(&hint_key).await? else {
                batch.corrupt.push((hint_key, hint));
                continue;
            };
            match contents.record {
                Some(record) => {
                    bytes += record.len() + contents.inline.len() + key.len();
                    batch.deliveries.push(HintDelivery {
                        hint_key,
                        hint,
                        record,
                        inline: contents.inline,
                    });
                }
                None => self.delete_dangling_hint(&hint_key).await?,
            }
            if bytes >= BATCH_BYTES && index + 1 < count {
                batch.full_at = Some(key);
                break;
            }
        }
        Ok(batch)
    }

    /// Reads the row of a hint. If the row is corrupt, records the failure and returns `None`.
    async fn read(&self, hint_key: &HintKey) -> Result<Option<RowContents>, ReplicationError> {
        let (replica, key) = (self.coordinator.replica(), hint_key.key());
        match replica.fetch(&hint_key.row, hint_key.partition, ReadDetail::RecordAndBytes).await {
            Ok(contents) => {
                self.corrupt.lock().forget(&key);
                Ok(Some(contents))
            }
            Err(
                error @ (ReplicationError::Damaged(_)
                | ReplicationError::Store(
                    StoreError::Damaged { .. } | StoreError::Io { .. },
                )),
            ) => {
                log::error!(owner = %hint_key.target, %error, "found a corrupt hinted row");
                let now = self.coordinator.context().clock.monotonic();
                self.corrupt.lock().record_failure(key, now);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Deletes a hint whose row has been purged or erased.
    async fn delete_dangling_hint(&self, hint_key: &HintKey) -> Result<(), ReplicationError> {
        let mut batch = Batch::new();
        batch.delete(Family::Hints, hint_key.key());
        let replica = self.coordinator.replica();
        replica.erase_with(&hint_key.row, hint_key.partition, None, |_| Ok(batch)).await.map(drop)
    }

    /// Delivers rows to their target. Returns whether all were accepted, and the next pause.
    async fn deliver_to_target(
        &self,
        layout: &Layout,
        target: NodeId,
        deliveries: Vec<HintDelivery>,
    ) -> Result<(bool, Duration), ReplicationError> {
        let all = deliveries.len();
        let mut ready = Vec::with_capacity(all);
        for delivery in deliveries {
            match self.push_bytes(target, &delivery).await {
                Ok(()) => ready.push(delivery),
                Err(reason) => {
                    log::debug!(%target, reason, "deferred the delivery of extent data")
                }
            }
        }
        let (durable, pause) = match self.send(layout, target, &ready).await {
            Err(_) if has_bug("hint-struck-early") => (vec![true; ready.len()], PAUSE_MIN),
            sent => sent?,
        };
        probe::crash_point("hints delivered, not deleted yet");
        let mut all_accepted = durable.iter().filter(|durable| **durable).count() == all;
        let delivered = ready.iter().zip(durable).filter(|(_, durable)| *durable);
        // Delete the hints concurrently, so that they share syncs.
        for deleted in
            join_all(delivered.map(|(delivery, _)| self.delete_delivered_hint(delivery))).await
        {
            match deleted {
                Ok(true) => {
                    DELIVERED.inc();
                    probe::sometimes("a hint is delivered");
                }
                // The row has changed since it was read, so it will be delivered again.
                Ok(false) => {}
                // Continue, so that the target still receives the remaining hints.
                Err(error) => {
                    log::debug!(%target, %error, "failed to delete a delivered hint");
                    all_accepted &= self.has_stopped();
                }
            }
        }
        Ok((all_accepted, pause))
    }

    async fn push_bytes(&self, target: NodeId, delivery: &HintDelivery) -> Result<(), String> {
        if delivery.hint_key.row.table != TableId::Extents {
            return Ok(());
        }
        self.push_extent(target, &delivery.hint_key.row, &delivery.record).await
    }

    /// Subtracts the unreferenced rows from `missing`, a count of rows that lack their data.
    pub(in crate::tables) fn referenced(&self, partition: Partition, missing: u64) -> u64 {
        missing.saturating_sub(self.pusher.unreferenced_rows(partition))
    }

    /// Sends the data of an extent to a replica (see [`ExtentPusher::push`]).
    pub(in crate::tables) async fn push_extent(
        &self,
        target: NodeId,
        row: &RowKey,
        record: &Bytes,
    ) -> Result<(), String> {
        self.pusher.push(target, row.clone(), record.clone()).await
    }

    /// Sends rows to a replica. `layout` must be the layout in which `to` was chosen, because a
    /// former replica would accept the rows under a newer epoch as a fallback node.
    async fn send(
        &self,
        layout: &Layout,
        to: NodeId,
        deliveries: &[HintDelivery],
    ) -> Result<(Vec<bool>, Duration), ReplicationError> {
        if deliveries.is_empty() {
            return Ok((Vec::new(), PAUSE_MIN));
        }
        let epoch = |delivery: &HintDelivery| layout.epoch(delivery.hint_key.row.partition(layout));
        let (mut durable, mut pause) = (Vec::with_capacity(deliveries.len()), PAUSE_MIN);
        for same_epoch in deliveries.chunk_by(|one, other| epoch(one) == epoch(other)) {
            let (batch_durable, requested_pause) =
                self.send_batch(to, same_epoch, epoch(&same_epoch[0])).await?;
            durable.extend(batch_durable);
            pause = pause.max(requested_pause);
        }
        Ok((durable, pause))
    }

    /// Sends rows whose partitions all have the same epoch.
    async fn send_batch(
        &self,
        to: NodeId,
        deliveries: &[HintDelivery],
        Epoch(layout): Epoch,
    ) -> Result<(Vec<bool>, Duration), ReplicationError> {
        let mut inline = BytesMut::new();
        let rows = deliveries.iter().map(|delivery| {
            inline.extend_from_slice(&delivery.inline);
            HandoffRow {
                row: WireRowKey::of(&delivery.hint_key.row),
                n: delivery.hint.n,
                record: delivery.record.clone(),
                inline_length: u32::try_from(delivery.inline.len()).unwrap_or(u32::MAX),
            }
        });
        let rows = rows.collect();
        let request = ReplicaRequest::Take { layout, rows };
        match self.coordinator.call_replica(to, &request, inline.freeze()).await {
            Ok((ReplicaReply::Taken { durable, pause_millis }, _)) => {
                Ok((durable, Duration::from_millis(u64::from(pause_millis))))
            }
            Ok((other, _)) => Err(unacknowledged(format!("{other:?}"))),
            Err(error) => Err(unacknowledged(error.to_string())),
        }
    }

    /// Delivers a long-unreachable replica's hints to the other replicas. Once they all hold a row,
    /// its hint is deleted, because they will repair the target when it returns.
    async fn deliver_to_other_replicas(
        &self,
        deliveries: Vec<HintDelivery>,
    ) -> Result<bool, ReplicationError> {
        let mut all = true;
        for delivery in deliveries {
            let layout = self.coordinator.layout()?;
            let (partition, n) =
                (delivery.hint_key.row.partition(&layout), usize::from(delivery.hint.n));
            let plan = ReplicaPlan::for_partition(&layout, partition, n, Level::Strict)?;
            let mut holding = 0;
            for &target in plan.owners.iter().filter(|target| **target != delivery.hint_key.target)
            {
                if target == self.coordinator.context().node {
                    holding += 1;
                    continue;
                }
                if self.push_bytes(target, &delivery).await.is_err() {
                    continue;
                }
                let sent = self.send(&layout, target, std::slice::from_ref(&delivery)).await;
                holding += usize::from(sent.is_ok_and(|(durable, _)| durable == [true]));
            }
            // Require all other replicas, because the write's original quorum size is unknown.
            let is_other = |target: &&NodeId| **target != delivery.hint_key.target;
            let others = plan.owners.iter().filter(is_other).count().max(1);
            probe::sometimes("an expired hint is delivered to the other replicas");
            // Continue with the remaining hints even if this one cannot be deleted.
            let is_done = |deleted: Result<bool, _>| deleted.unwrap_or_else(|_| self.has_stopped());
            all &= holding >= others && is_done(self.delete_delivered_hint(&delivery).await);
        }
        Ok(all)
    }

    /// Returns whether the local disk has stopped, so that delivered hints cannot be deleted.
    fn has_stopped(&self) -> bool {
        self.coordinator.replica().rows().stopped().is_some()
    }

    /// Deletes a delivered hint, and also its row if this node has no other reason to store it.
    /// Does nothing if the row has changed since it was read.
    pub(super) async fn delete_delivered_hint(
        &self,
        delivery: &HintDelivery,
    ) -> Result<bool, ReplicationError> {
        let layout = self.coordinator.layout()?;
        let hint_key = delivery.hint_key.clone().locate(&layout);
        let replica_set = ReplicaSet::of(&layout, hint_key.partition);
        let replicas = replica_set.owners(usize::from(delivery.hint.n));
        // Include former replicas, whose hints still need the row for their successors.
        let targets = self.stats().into_keys().chain(replicas.iter().copied());
        let others: Vec<NodeId> =
            targets.filter(|target| *target != delivery.hint_key.target).collect();
        let non_owned = NonOwnedRow { hint_targets: &others, epoch: replica_set.epoch() };
        let is_non_owned = !replicas.contains(&self.coordinator.context().node);
        let replica = self.coordinator.replica();
        let digest = digest_of(&delivery.record);
        replica.retire_hint(&hint_key, digest, is_non_owned.then_some(non_owned)).await
    }
}

/// Returns the error for a replica that did not acknowledge a request.
pub(super) fn unacknowledged(reason: String) -> ReplicationError {
    ReplicationError::Unavailable { answered: 0, needed: 1, outcome: Outcome::Unknown, reason }
}
