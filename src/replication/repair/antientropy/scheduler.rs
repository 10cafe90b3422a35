//! The repair scheduler. It runs continuously, spreads repair rounds over the repair interval, and
//! yields to client traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;

use crate::causality::HybridTime;
use crate::env::{NextStep, Step, Worker};
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::keepers::Keepers;
use crate::ring::{Layout, LayoutVersion, Partition};
use crate::types::NodeId;

use super::agenda::{Due, Outcome, Redundancy};
use super::figures;
use super::inventory::{Inventory, Known, PartitionRedundancy};
use super::message::{Ask, Command, RepairReply};
use super::proof::Proof;
use super::service::{Repair, Scope, unexpected};

/// The maximum number of repair rounds that one node drives concurrently.
const TOURS_MAX: u64 = 4;

/// The interval at which the schedule is checked when nothing wakes the worker.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// The delay before a failed computation of the Merkle leaves is retried.
const COUNT_AGAIN: Duration = Duration::from_secs(30);

/// The maximum pause between two routine repair rounds.
const SPREAD_MAX: Duration = Duration::from_secs(2);

/// The time for which a diverged partition must receive no further marks before it is repaired.
const QUIET: Duration = Duration::from_secs(2);

/// The time for which a partial verification is accepted while all replicas are up.
const PARTIAL_PROOF_MAX_AGE: Duration = Duration::from_secs(10);

/// The timeout for a peer's inventory report.
const INVENTORY_PATIENCE: Duration = Duration::from_secs(1);

impl Repair {
    /// Returns two workers. One schedules repair rounds, and the other builds or checks the Merkle
    /// leaves. Both stop when this service is dropped.
    pub fn workers(self: &Arc<Self>) -> [Worker; 2] {
        let tours: Step<(Weak<Self>, Seen)> =
            |(repair, seen)| async move { Some(repair.upgrade()?.begin_what_is_due(seen)) }.boxed();
        let count: Step<Weak<Self>> = |repair| {
            async move {
                let counted = repair.upgrade()?.count_all().await;
                let error = counted.as_ref().err()?;
                tracing::error!(%error, "failed to compute the Merkle leaves");
                Some(NextStep::after(COUNT_AGAIN).telling(&counted))
            }
            .boxed()
        };
        let this = || Arc::downgrade(self);
        [
            Worker::new("repair", NextStep::now(), (this(), Seen::default()), tours)
                .counting("rounds", || figures::TOURS.with_label_values(&["proven"]).get()),
            Worker::new("count of leaves", NextStep::now(), this(), count),
        ]
    }

    fn begin_what_is_due(self: &Arc<Self>, seen: &mut Seen) -> NextStep {
        self.look_around(seen);
        if let Some(pause) = self.begin_next() {
            return NextStep::after(pause);
        }
        self.show();
        NextStep::called(&self.wake).within(LOOK_AGAIN)
    }

    /// Returns the partitions whose repair rounds this node drives, which are those where it is the
    /// first live replica.
    fn driven<'a>(&'a self, layout: &'a Layout) -> impl Iterator<Item = Partition> + 'a {
        let copies = self.most_copies();
        layout.partitions().iter().filter(move |partition| {
            let keepers = Keepers::of(layout, *partition);
            let first = keepers.owners(copies).iter().copied().find(|owner| self.is_up(*owner));
            first == Some(self.me())
        })
    }

    fn redundancy(&self, partition: Partition, now_millis: u64) -> Redundancy {
        let age = |at: HybridTime| Duration::from_millis(now_millis.saturating_sub(at.millis()));
        // Another replica may have run a round without a node that this node never saw go down. No
        // restart announcement reports that case.
        let is_outdated = |proof: &Proof| {
            !proof.is_full()
                && age(proof.at) >= PARTIAL_PROOF_MAX_AGE
                && proof.owners.iter().all(|replica| self.is_up(*replica))
        };
        self.proofs.look(partition, |proven| Redundancy {
            copies: proven.map_or(0, |proven| proven.last.copies.len()),
            age: proven.filter(|it| !is_outdated(&it.last)).map(|proven| age(proven.last.at)),
        })
    }

    /// Starts the next repair round if one is due. Returns the delay before another round may
    /// start.
    fn begin_next(self: &Arc<Self>) -> Option<Duration> {
        let paused = self.paused.load(Ordering::Acquire) || !self.built.load(Ordering::Acquire);
        if paused || self.tallies.under_way.load(Ordering::Acquire) >= TOURS_MAX {
            return None;
        }
        let layout = self.coordinator.layout().ok()?;
        let clock = &self.site().clock;
        let (now, wall) = (clock.monotonic(), clock.wall().0);
        let driven: Vec<Partition> = self.driven(&layout).collect();
        let states = driven.iter().map(|partition| (*partition, self.redundancy(*partition, wall)));
        let (partition, due) = self.agenda.lock().next(now, self.settings.interval, states)?;
        self.tallies.under_way.fetch_add(1, Ordering::AcqRel);
        let repair = Arc::downgrade(self);
        let tour = async move {
            let Some(repair) = repair.upgrade() else { return };
            let outcome = repair.prove(partition).await.unwrap_or_else(|error| {
                tracing::debug!(%partition, %error, "repair round failed");
                Outcome::LeftUndone
            });
            let now = repair.site().clock.monotonic();
            repair.agenda.lock().ended(partition, now, outcome);
            repair.tallies.under_way.fetch_sub(1, Ordering::AcqRel);
            repair.wake.notify_one();
        };
        self.site().tasks.spawn("repair round", tour.boxed()).detach();
        let tours = u32::try_from(driven.len()).unwrap_or(u32::MAX).max(1);
        let spread = (self.settings.interval / 2 / tours).min(SPREAD_MAX);
        Some(if due == Due::Routine { spread } else { Duration::ZERO }.max(self.strain()))
    }

    /// Schedules an early repair of all partitions shared with `peer`.
    pub(super) fn hurry_with(&self, peer: NodeId) {
        let Ok(layout) = self.coordinator.layout() else { return };
        let copies = self.most_copies();
        let shared = Keepers::partitions_of(&layout, peer, copies);
        let mut agenda = self.agenda.lock();
        for partition in shared {
            if Keepers::of(&layout, partition).is_owner(self.me(), copies) {
                agenda.hurry(partition);
            }
        }
        drop(agenda);
        self.wake.notify_one();
    }

    /// Schedules an early repair of one partition.
    pub(super) fn hurry_one(&self, partition: Partition) {
        self.agenda.lock().hurry(partition);
        self.wake.notify_one();
    }

    /// Schedules an early repair of the partitions that are marked as diverged.
    fn hurry_parted(self: &Arc<Self>, layout: &Arc<Layout>) {
        for partition in self.coordinator.parted.take_quiet(QUIET) {
            let keepers = Keepers::of(layout, partition);
            let owners = keepers.owners(self.most_copies());
            let Some(driver) = owners.iter().copied().find(|owner| self.is_up(*owner)) else {
                continue;
            };
            if driver == self.me() {
                self.hurry_one(partition);
                continue;
            }
            let (repair, layout) = (Arc::downgrade(self), Arc::clone(layout));
            let tell = async move {
                let Some(repair) = repair.upgrade() else { return };
                let scope = Scope { layout, partition };
                if repair.ask(&scope, driver, Ask::Hurry, Bytes::new()).await.is_err() {
                    // Mark the partition again, because another node may be the driver at the next
                    // attempt.
                    repair.coordinator.parted.note(partition);
                }
            };
            self.site().tasks.spawn("repair hurry", tell.boxed()).detach();
        }
    }

    /// Schedules an early repair of one partition, or of all partitions if `partition` is `None`.
    pub(super) fn hurry(
        &self,
        partition: Option<Partition>,
        since: HybridTime,
    ) -> Result<(), ReplicationError> {
        let layout = self.coordinator.layout()?;
        let mut agenda = self.agenda.lock();
        match partition {
            Some(partition) => agenda.hurry(partition),
            None => layout.partitions().iter().for_each(|partition| agenda.hurry(partition)),
        }
        *self.started.lock() = Some(since);
        drop(agenda);
        self.wake.notify_one();
        Ok(())
    }

    /// Raises the local fence of these partitions to `fence`, so that older client writes and Paxos
    /// rounds are rejected.
    ///
    /// # Errors
    /// Returns an error if the fence cannot be stored.
    pub async fn fence_own(
        &self,
        partitions: &[Partition],
        fence: HybridTime,
    ) -> Result<(), ReplicationError> {
        let floors = &self.standings().floors;
        let raised = partitions.iter().map(|partition| floors.raise_fence(*partition, fence));
        futures_util::future::try_join_all(raised).await.map(drop)
    }

    /// Notifies all other members that this node has started and may have missed writes.
    fn say_returned(self: &Arc<Self>, layout: &Arc<Layout>) {
        for member in layout.members().iter().filter(|member| member.node != self.me()) {
            let (repair, peer) = (Arc::downgrade(self), member.node);
            let scope = Scope { layout: Arc::clone(layout), partition: Partition(0) };
            let say = async move {
                let Some(repair) = repair.upgrade() else { return };
                if let Err(error) = repair.ask(&scope, peer, Ask::Returned, Bytes::new()).await {
                    tracing::debug!(
                        %peer,
                        %error,
                        "failed to announce this node's restart to a peer"
                    );
                }
            };
            self.site().tasks.spawn("repair hello", say.boxed()).detach();
        }
        self.hurry_with(self.me());
    }

    /// Updates the verification gauges for this node's partitions.
    fn show(&self) {
        let Ok(layout) = self.coordinator.layout() else { return };
        let copies = self.most_copies();
        let now = self.site().clock.wall().0;
        let fresh = u64::try_from(self.settings.fresh().as_millis()).unwrap_or(u64::MAX);
        let (mut proven, mut oldest) = (0, Some(0));
        for partition in Keepers::partitions_of(&layout, self.me(), copies) {
            let full = self.proofs.look(partition, |proven| proven.and_then(|proven| proven.full));
            let age = full.map(|at| now.saturating_sub(at.millis()));
            proven += i64::from(age.is_some_and(|age| age <= fresh));
            oldest = oldest.and_then(|oldest: u64| Some(oldest.max(age?)));
        }
        figures::PROVEN.set(proven);
        let seconds = oldest.map(|millis| i64::try_from(millis / 1_000).unwrap_or(i64::MAX));
        figures::OLDEST.set(seconds.unwrap_or(-1));
    }

    /// Replaces a future timestamp in a command with the current time. Peers must produce
    /// verifications later than that timestamp, and this node's HLC may be far ahead of its wall
    /// clock.
    fn dated(&self, command: Command) -> Command {
        match command {
            Command::Start { partition, since } if self.is_to_come(since) => {
                Command::Start { partition, since: self.present() }
            }
            command => command,
        }
    }

    /// Sends `command` to all live members and returns their combined inventory. Members that do
    /// not respond within one second are omitted.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`, or an error if local storage
    /// fails.
    pub async fn inventory(&self, command: Command) -> Result<Inventory, ReplicationError> {
        let layout = self.coordinator.layout()?;
        let command = self.dated(command);
        self.obey(command).await?;
        let scope = Scope { layout: Arc::clone(&layout), partition: Partition(0) };
        let others = layout.members().iter().map(|member| member.node);
        let others = others.filter(|node| *node != self.me() && self.is_up(*node));
        let asking = others.map(|peer| {
            let ask = match command {
                Command::Tell => Ask::Inventory,
                command => Ask::Control { command },
            };
            let scope = &scope;
            async move {
                let asked = self.ask_for(scope, peer, ask, Bytes::new(), INVENTORY_PATIENCE);
                let known: Result<Known, ReplicationError> = match asked.await? {
                    (RepairReply::Inventory { known }, _) => Ok(known),
                    (other, _) => Err(unexpected(&other)),
                };
                known.map(|known| (peer, known))
            }
        });
        let told = futures_util::future::join_all(asking).await;
        let mut told: BTreeMap<NodeId, Known> = told.into_iter().flatten().collect();
        told.insert(self.me(), self.known().await?);
        let copies = self.most_copies();
        let expected = layout.partitions().iter().map(|partition| {
            (partition, Keepers::of(&layout, partition).owners(copies).iter().copied().collect())
        });
        Ok(Inventory::assemble(expected, told))
    }

    /// Returns whether the replicas of every partition were verified to hold the same rows after
    /// `time`. The object data of some rows may still be lost.
    ///
    /// # Errors
    /// Returns the errors of [`Repair::inventory`].
    pub async fn is_proven_since(&self, time: HybridTime) -> Result<bool, ReplicationError> {
        let known = self.inventory(Command::Tell).await?;
        let is_proven = |partition: &PartitionRedundancy| {
            // A purge also verifies the rows up to its watermark, even if object data is lost.
            let purged = self.purged(partition.partition);
            partition.fully_proven_at.max(Some(purged)) > Some(time)
        };
        Ok(known.partitions.iter().all(is_proven))
    }
}

/// The cluster state that the scheduler observed on its previous run.
#[derive(Default)]
struct Seen {
    greeted: bool,
    up: BTreeMap<NodeId, bool>,
    /// The layout version and the highest replication factor for which the verifications were last
    /// checked.
    checked: Option<(LayoutVersion, usize)>,
    /// The partitions that were being reassigned in that layout version.
    moving: BTreeSet<Partition>,
}

impl Repair {
    /// Reacts to cluster events. Announces this node's start once, and schedules early repairs for
    /// diverged or reassigned partitions and for peers that have returned.
    fn look_around(self: &Arc<Self>, seen: &mut Seen) {
        self.forget_what_is_to_come();
        let Ok(layout) = self.coordinator.layout() else { return };
        if !std::mem::replace(&mut seen.greeted, true) {
            self.say_returned(&layout);
        }
        self.hurry_parted(&layout);
        self.hurry_reassigned(&layout, seen);
        for node in layout.members().iter().map(|member| member.node) {
            let now = self.is_up(node);
            if seen.up.insert(node, now) == Some(false) && now {
                self.hurry_with(node);
            }
        }
    }

    /// Schedules the partitions whose reassignment has just ended, or whose last verification is
    /// for a different replica set. They would otherwise stay unverified until the next routine
    /// round.
    fn hurry_reassigned(&self, layout: &Layout, seen: &mut Seen) {
        let copies = self.most_copies();
        if seen.checked.replace((layout.version(), copies)) == Some((layout.version(), copies)) {
            return;
        }
        let shifts = layout.course().shifts.iter().filter(|(_, shift)| !shift.is_over());
        let moving = shifts.map(|(partition, _)| *partition).collect();
        let moved = std::mem::replace(&mut seen.moving, moving);
        for partition in Keepers::partitions_of(layout, self.me(), copies) {
            let keepers = Keepers::of(layout, partition);
            let is_outdated = self.proofs.look(partition, |proven| {
                proven.is_some_and(|proven| !proven.last.is_about(keepers.owners(copies)))
            });
            if (is_outdated || moved.contains(&partition)) && !seen.moving.contains(&partition) {
                self.agenda.lock().hurry(partition);
            }
        }
    }

    /// Drops verifications and repair requests that are dated in the future by a clock that was
    /// ahead. They would otherwise count as the latest until that time arrives.
    fn forget_what_is_to_come(&self) {
        self.proofs.forget(|at| self.is_to_come(at));
        self.started.lock().take_if(|asked| self.is_to_come(*asked));
    }
}
