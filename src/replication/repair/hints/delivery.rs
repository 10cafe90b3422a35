//! Brings what is kept for owners to them.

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
use crate::env::{Next, Step, Worker, metrics, probe};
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

/// Rows of one message, and their bytes.
const BATCH_ROWS: usize = 64;
const BATCH_BYTES: usize = 1 << 20;
/// How often hints are looked through.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// How often they are counted.
const COUNT_AGAIN: u32 = 30;
/// The shortest pause between two batches for one owner.
const PAUSE_MIN: Duration = Duration::from_millis(5);

static DELIVERED: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter("quorate_hints_delivered_total", "Rows that were brought to their owners.")
});

/// Brings the bytes of an extent to a peer that owns it.
pub trait BytesPusher: Send + Sync {
    /// Resolves once the peer has the bytes that `record`, a row of [`TableId::Extents`], names on
    /// stable storage, or once it is clear that there are none to bring.
    fn push(
        &self,
        owner: NodeId,
        row: RowKey,
        record: Bytes,
    ) -> BoxFuture<'static, Result<(), String>>;

    /// The number of a partition's rows that lack their bytes on this node, and that no object refers to.
    fn unreferenced_rows(&self, _partition: Partition) -> u64 {
        0
    }
}

/// One hint with its row, on its way.
struct Parcel {
    name: HintName,
    hint: HintRow,
    record: Bytes,
    inline: Bytes,
}

/// What one message brings of a page of hints.
struct Load {
    parcels: Vec<Parcel>,
    /// The last hint of it, if the message was full before the page was through.
    full_at: Option<Bytes>,
    /// Hints that were left out because their rows cannot be read.
    damaged: Vec<(HintName, HintRow)>,
}

/// What this node keeps for others.
pub struct Hints {
    coordinator: Coordinator,
    ledger: Arc<HintLedger>,
    pusher: Arc<dyn BytesPusher>,
    /// When which owner is given its rows.
    pace: Mutex<Pace>,
    /// Hints whose rows cannot be read.
    damaged: Mutex<DamagedHints>,
    /// One count at a time: the ledger tells what came during one, not during which.
    counting: tokio::sync::Mutex<()>,
}

impl Hints {
    /// The hints of this node's replica; [`Hints::worker`] delivers them, and `pusher` the bytes of extents.
    #[must_use]
    pub fn new(coordinator: Coordinator, pusher: Arc<dyn BytesPusher>) -> Arc<Self> {
        let ledger = Arc::clone(coordinator.kept());
        let rows = coordinator.replica().rows();
        let found = first_of_each(&**rows.meta()).unwrap_or_else(|error| {
            tracing::error!(%error, "hints cannot be looked through");
            // Until they are counted, whoever asks whether there are any is not told that none are.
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

    /// Delivers hints, as long as there is this.
    pub fn worker(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, u32)> = |(hints, round)| {
            async move {
                let hints = hints.upgrade()?;
                let mut counted = Ok(());
                if round.is_multiple_of(COUNT_AGAIN) {
                    counted = hints.count(None).await;
                }
                if let Err(error) = &counted {
                    tracing::error!(%error, "hints cannot be counted");
                }
                hints.look();
                *round = round.wrapping_add(1);
                Some(Next::after(LOOK_AGAIN).telling(&counted))
            }
            .boxed()
        };
        Worker::new("hints", Next::now(), (Arc::downgrade(self), 0), step)
            .counting("rows", || DELIVERED.get())
    }

    /// What is kept for each owner, near enough; never nothing while there is a hint.
    #[must_use]
    pub fn figures(&self) -> BTreeMap<NodeId, HintFigures> {
        self.ledger.figures()
    }

    /// When the oldest write began that is kept for any owner of `partition`; `None` if nothing
    /// is. Exact: it is what a purge of tombstones relies on.
    ///
    /// # Errors
    /// If storage fails or a hint is damaged.
    pub async fn oldest(
        &self,
        partition: Partition,
    ) -> Result<Option<HybridTime>, ReplicationError> {
        // What was decided before this call is seen by the scan.
        self.coordinator.replica().rows().barrier().await?;
        let mut oldest = None;
        let mut damaged = None;
        let found = self.coordinator.replica().rows().scan_with(move |meta| {
            let everything = KeyRange { start: Vec::new(), end: None };
            meta.scan(Family::Hints, &everything, &mut |key, value| {
                let (name, hint) = match (HintName::parse(key), HintRow::decode(value)) {
                    (Some(name), Ok(hint)) => (name, hint),
                    _ => {
                        damaged = Some("a hint cannot be read".to_owned());
                        return Visit::Next;
                    }
                };
                // Each owner's hints are in the order of their partitions.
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

    /// Counts what is kept for an owner, or for all.
    async fn count(&self, of: Option<NodeId>) -> Result<(), ReplicationError> {
        let _one_at_a_time = self.counting.lock().await;
        let rows = self.coordinator.replica().rows();
        self.ledger.begin_count();
        // What was noted before that is seen by the scan.
        rows.barrier().await?;
        let damaged = self.damaged.lock().keys();
        let counted = rows.scan_with(move |meta| count(meta, of, &damaged));
        self.ledger.end_count(of, counted.await?);
        Ok(())
    }

    /// Begins to deliver to every owner that is there and is owed something.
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
            // What cannot be read is no reason to look through the others again and again.
            let is_owed = figures.rows > figures.damaged
                || (figures.damaged > 0 && self.damaged.lock().is_due(owner, now));
            if !is_due || !is_owed || !self.pace.lock().begin(owner, now) {
                continue;
            }
            let (hints, clock) = (Arc::clone(self), Arc::clone(clock));
            let work = async move {
                let pass = hints.deliver(owner).await.unwrap_or_else(|error| {
                    tracing::debug!(%owner, %error, "hints wait to be delivered");
                    Pass::LeftUndone
                });
                hints.pace.lock().ended(owner, clock.monotonic(), pass);
            };
            let tasks = &self.coordinator.site().tasks;
            tasks.spawn("hint delivery", work.boxed()).detach();
        }
    }

    /// Brings an owner all that is kept for it, batch by batch.
    async fn deliver(&self, owner: NodeId) -> Result<Pass, ReplicationError> {
        let clock = Arc::clone(&self.coordinator.site().clock);
        let mut from = owner.as_bytes().to_vec();
        let mut pass = Pass::Complete;
        // What came before the disk stopped, and behind this pass, is owed still.
        let had_stopped = self.has_stopped();
        loop {
            let (names, more) = self.page(owner, from).await?;
            let Some(last) = names.last().map(|(name, _)| name.key()) else { break };
            let Load { parcels, full_at, damaged } = self.pack(names).await?;
            let up = self.coordinator.peers().liveness(owner) == Liveness::Up;
            // What was kept for a node that is no owner any more is for those who are.
            let (own, others): (Vec<_>, Vec<_>) =
                parcels.into_iter().partition(|parcel| up && self.is_owed(parcel));
            let (mut taken, pause) = self.hand_over(owner, own).await?;
            taken &= self.hand_to_others(others).await?;
            if !taken {
                pass = Pass::LeftUndone;
            }
            // One that cannot be asked cannot say what it holds.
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
            tracing::warn!(%owner, "all that was kept for a node and can be read is handed on; the hints stay");
            return Ok(Pass::Stuck);
        }
        // What was left is owed still, and so is what came meanwhile.
        self.count(Some(owner)).await?;
        Ok(pass)
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.coordinator.layout().is_ok_and(|layout| layout.member(node).is_some())
    }

    /// Whether the node for which a row is kept owns it still.
    fn is_owed(&self, parcel: &Parcel) -> bool {
        let (partition, n) = (parcel.name.partition, usize::from(parcel.hint.n));
        let layout = self.coordinator.layout();
        layout.is_ok_and(|layout| Keepers::of(&layout, partition).is_owner(parcel.name.owner, n))
    }

    /// The next hints for `owner`, and whether there are more behind them.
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
                        tracing::error!("a hint cannot be read: its owner is left to anti-entropy")
                    }
                }
                Visit::Next
            })?;
            Ok::<_, StoreError>((names, more))
        });
        Ok(page.await?)
    }

    /// Reads the rows of these hints, as many as one message holds.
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

    /// The row of a hint; `None` if it is damaged, which is noted.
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
                tracing::error!(owner = %name.owner, %error, "a row kept for an owner is damaged");
                let now = self.coordinator.site().clock.monotonic();
                self.damaged.lock().note(key, now);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// A row that cannot be read cannot be delivered. Its hint goes only if the owner is known to hold
    /// what was kept for it, or what came after; it stays otherwise, and is looked at again later.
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

    /// A damaged row as it lies here, if its owner holds all that it held.
    async fn made_good(
        &self,
        name: HintName,
        hint: HintRow,
    ) -> Result<Option<Parcel>, ReplicationError> {
        let replica = self.coordinator.replica();
        // Where the owner has such a row, it may yet have to fetch the bytes, perhaps from here.
        if name.row.table == TableId::Extents {
            return Ok(None);
        }
        // Read so, its checksums are not looked at. What it says of its writes may be whole.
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

    /// A hint whose row was purged or erased since stands for nothing.
    async fn drop_empty(&self, name: &HintName) -> Result<(), ReplicationError> {
        let mut batch = Batch::new();
        batch.delete(Family::Hints, name.key());
        let replica = self.coordinator.replica();
        replica.erase_with(&name.row, name.partition, None, |_| Ok(batch)).await.map(drop)
    }

    /// Gives rows to their owner; tells whether it took all, and how long to pause.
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
                Err(reason) => tracing::debug!(%owner, reason, "bytes wait to be delivered"),
            }
        }
        let (durable, pause) = match self.send(owner, &ready).await {
            Err(_) if is_planted(Mutation::HintStruckEarly) => (vec![true; ready.len()], PAUSE_MIN),
            sent => sent?,
        };
        probe::crash_point("hints delivered, not struck off");
        let mut taken = durable.iter().filter(|durable| **durable).count() == all;
        let delivered = ready.iter().zip(durable).filter(|(_, durable)| *durable);
        // All at once, so that they share synced writes.
        for struck in join_all(delivered.map(|(parcel, _)| self.retire(parcel))).await {
            match struck {
                Ok(true) => {
                    DELIVERED.inc();
                    probe::sometimes("a hint is delivered");
                }
                // Its row has changed since, and is delivered again.
                Ok(false) => {}
                // The owner gets what lies behind this one all the same.
                Err(error) => {
                    tracing::debug!(%owner, %error, "a hint that was delivered stays");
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

    /// Of the `missing` rows of a partition that lack their bytes on this node, those that objects may refer to.
    pub(in crate::replication) fn referenced(&self, partition: Partition, missing: u64) -> u64 {
        missing.saturating_sub(self.pusher.unreferenced_rows(partition))
    }

    /// Brings the bytes of an extent to an owner; see [`BytesPusher::push`].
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

    /// Sends rows of partitions that are in one epoch.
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

    /// What is kept for an owner that has been away for too long is brought to the others: all of
    /// them together are proof enough, and bring it to the last when it is back.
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
            // All others: how many acknowledged the write is not known here.
            let is_other = |owner: &&NodeId| **owner != parcel.name.owner;
            let others = plan.owners.iter().filter(is_other).count().max(1);
            probe::sometimes("an aged hint is settled with the other owners");
            // What lies behind one that cannot be struck off is brought all the same.
            let is_settled =
                |struck: Result<bool, _>| struck.unwrap_or_else(|_| self.has_stopped());
            all &= holding >= others && is_settled(self.retire(&parcel).await);
        }
        Ok(all)
    }

    /// Whether this node's disk takes no deletions any more: hints stay that were delivered.
    fn has_stopped(&self) -> bool {
        self.coordinator.replica().rows().stopped().is_some()
    }

    /// Deletes a hint whose row was delivered, and the row if this node has no other reason to
    /// keep it; not if the row has changed since.
    async fn retire(&self, parcel: &Parcel) -> Result<bool, ReplicationError> {
        let layout = self.coordinator.layout()?;
        let keepers = Keepers::of(&layout, parcel.name.partition);
        let owners = keepers.owners(usize::from(parcel.hint.n));
        // Some may be owners no more, and are owed it all the same: those who took their place get it then.
        let owed = self.figures().into_keys().chain(owners.iter().copied());
        let others: Vec<NodeId> = owed.filter(|owner| *owner != parcel.name.owner).collect();
        let guest = Guest { of: &others, epoch: keepers.epoch() };
        let is_guest = !owners.contains(&self.coordinator.site().node);
        let replica = self.coordinator.replica();
        let digest = digest_of(&parcel.record);
        replica.retire_hint(&parcel.name, digest, is_guest.then_some(guest)).await
    }
}

/// An owner did not say that it has what it was given.
fn unheard(reason: String) -> ReplicationError {
    ReplicationError::Unavailable { answered: 0, needed: 1, outcome: Outcome::Unknown, reason }
}
