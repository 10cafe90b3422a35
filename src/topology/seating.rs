//! The catch-up worker, which merges the previous replicas into this node's newly assigned replicas
//! until they count toward quorums.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use crate::env::{NextStep, Step, Worker, probe};
use crate::replication::{EVERYBODY, ReplicationError};
use crate::ring::{Epoch, Layout, Partition, Reassignment};
use crate::seats::{Seats, has_merged_enough};

use super::service::Topology;

/// The delay before retrying a partition whose merge was incomplete.
const AGAIN: Duration = Duration::from_millis(100);

/// The polling interval while all replicas are caught up.
const IDLE: Duration = Duration::from_secs(5);

/// The number of partitions that catch up concurrently.
const AT_ONCE: usize = 8;

impl Topology {
    pub(super) fn seater(&self) -> Worker {
        let step: Step<Self> = |topology| topology.take_seats().map(Some).boxed();
        Worker::new("seats", NextStep::now(), self.clone(), step)
    }

    async fn take_seats(&self) -> NextStep {
        let next = NextStep::called(&self.news[0]);
        let _copying = self.copying.read().await;
        let Ok(layout) = self.coordinator.layout() else { return next.within(IDLE) };
        let taken = self.take_seats_of(&layout).await;
        if let Err(error) = &taken {
            tracing::warn!(%error, "failed to catch up newly assigned replicas; will retry");
        }
        let is_done = matches!(taken, Ok(true));
        next.within(if is_done { IDLE } else { AGAIN }).telling(&taken)
    }

    /// Catches up all of this node's assignments in `layout`. Returns whether all of them are
    /// complete.
    async fn take_seats_of(&self, layout: &Arc<Layout>) -> Result<bool, ReplicationError> {
        let standings = Arc::clone(self.coordinator.replica().standings());
        if standings.rebuilt.is_under_way() {
            standings.tenures.note_return(layout.version()).await?;
        }
        if self.membership.has_arrived_late() {
            // This node joined after the other members raised their fences, so it must raise its
            // own.
            standings.floors.begin_anew().await?;
            self.membership.forget_arrival();
        }
        self.settle(layout).await?;
        let mut is_done = self.take_vote(layout).await?;
        let me = self.me();
        let shifts = layout.course().shifts.iter();
        let open = shifts.filter(|(_, shift)| !shift.before.is_empty());
        let open: Vec<(Partition, Epoch)> =
            open.map(|(partition, shift)| (*partition, shift.epoch)).collect();
        let copies = self.copies();
        let mine: Vec<(Partition, Epoch)> = open
            .into_iter()
            .filter(|(partition, _)| {
                let owns = |n: &usize| Seats::of(layout, *partition, *n).seat(me).is_some();
                copies.iter().any(owns)
            })
            .collect();
        for some in mine.chunks(AT_ONCE) {
            let taking = some.iter().map(|open| self.take_seat(layout, *open, &copies));
            for taken in join_all(taking).await {
                is_done &= taken?;
            }
        }
        Ok(is_done)
    }

    /// Waits until writes accepted under earlier layouts are committed, so that joining replicas
    /// can fetch them.
    async fn settle(&self, layout: &Layout) -> Result<(), ReplicationError> {
        let standings = self.coordinator.replica().standings();
        if standings.tenures.has_settled(layout.version()) {
            return Ok(());
        }
        self.coordinator.replica().rows().barrier().await?;
        // Create the rows for extents that were sealed under the previous assignments.
        self.blobs.registrar().register_pending().await?;
        standings.tenures.note_settled(layout.version());
        Ok(())
    }

    /// Catches up the local replica of one partition. Returns whether it is caught up.
    async fn take_seat(
        &self,
        layout: &Layout,
        (partition, epoch): (Partition, Epoch),
        copies: &BTreeSet<usize>,
    ) -> Result<bool, ReplicationError> {
        let standings = Arc::clone(self.coordinator.replica().standings());
        let tenures = &standings.tenures;
        let since = tenures.joining(partition);
        let needs_settling =
            || copies.iter().any(|n| Seats::of(layout, partition, *n).needs_settling());
        let is_settled = self.way.lock().settled.get(&partition) == Some(&epoch);
        if since.is_none() && (is_settled || !needs_settling()) {
            return Ok(true);
        }
        if since.is_some() {
            standings.floors.forget_purged(partition).await?;
        }
        if !self.repair.merge_owners(layout, partition, copies).await? {
            return Ok(false);
        }
        if let Some(since) = since {
            let is_lost = |n| self.were_all_abandoned(layout, &Seats::of(layout, partition, n));
            self.directory.record_lost_partition(layout, partition, is_lost).await?;
            probe::crash_point("previous replicas merged, catch-up not recorded");
            tenures.note(partition, since).await?;
            probe::crash_point("catch-up recorded but not reported");
            probe::sometimes("a joining replica caught up");
        }
        self.way.lock().settled.insert(partition, epoch);
        // The rebalance driver may now take the next step.
        Ok(true)
    }

    /// Returns whether this node replaces replicas that were all abandoned, which means that their
    /// rows are lost.
    fn were_all_abandoned(&self, layout: &Layout, seats: &Seats) -> bool {
        let is_abandoned = |node| layout.course().lost.contains(&node) && !self.is_up(node);
        seats.seat(self.me()).is_some()
            && !seats.before.is_empty()
            && seats.before.iter().all(|seat| is_abandoned(seat.node))
    }

    /// Catches up this node as a metadata voter if it is joining the voter set. Returns false if
    /// the catch-up is still incomplete.
    async fn take_vote(&self, layout: &Layout) -> Result<bool, ReplicationError> {
        let tenures = &self.coordinator.replica().standings().tenures;
        let Some(since) = tenures.joining(EVERYBODY) else { return Ok(true) };
        let circle = layout.deciders();
        let (seats, mut merged) = (Seats::of_deciders(&circle), BTreeSet::new());
        for source in circle.shift.before.iter().map(|tenure| tenure.node) {
            if source == self.me() || has_merged_enough(&seats, &merged, None) {
                continue;
            }
            if self.directory.agrees_with(source).await.unwrap_or(false)
                && self.repair.take_promises(EVERYBODY, source).await.unwrap_or(false)
            {
                merged.insert(source);
            }
        }
        if !has_merged_enough(&seats, &merged, None) {
            return Ok(false);
        }
        tenures.note(EVERYBODY, since).await?;
        tracing::info!("this node became a metadata voter");
        Ok(true)
    }
}

/// Returns whether a rebalance or any reassignment is in progress.
pub(super) fn is_under_way(layout: &Layout) -> bool {
    let course = layout.course();
    course.goal.is_some()
        || !course.shifts.values().all(Reassignment::is_over)
        || !layout.deciders().shift.is_over()
}
