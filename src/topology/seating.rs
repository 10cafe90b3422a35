//! How this node takes the seats that it was given: its copies count once they are whole for them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use crate::env::{Next, Step, Worker, probe};
use crate::replication::{EVERYBODY, ReplicationError};
use crate::ring::{Epoch, Layout, Partition, Shift};
use crate::seats::{Seats, has_merged_enough};

use super::service::Topology;

/// Before a partition is tried again whose owners could not tell all.
const AGAIN: Duration = Duration::from_millis(100);

/// Between two looks if nothing is known to be left.
const IDLE: Duration = Duration::from_secs(5);

/// Partitions that are made whole at once.
const AT_ONCE: usize = 8;

impl Topology {
    pub(super) fn seater(&self) -> Worker {
        let step: Step<Self> = |topology| topology.take_seats().map(Some).boxed();
        Worker::new("seats", Next::now(), self.clone(), step)
    }

    async fn take_seats(&self) -> Next {
        let next = Next::called(&self.news[0]);
        let _copying = self.copying.read().await;
        let Ok(layout) = self.coordinator.layout() else { return next.within(IDLE) };
        let taken = self.take_seats_of(&layout).await;
        if let Err(error) = &taken {
            tracing::warn!(%error, "this node's seats wait");
        }
        let is_done = matches!(taken, Ok(true));
        next.within(if is_done { IDLE } else { AGAIN }).telling(&taken)
    }

    /// Whether all seats that this node has in `layout` count.
    async fn take_seats_of(&self, layout: &Arc<Layout>) -> Result<bool, ReplicationError> {
        let standings = Arc::clone(self.coordinator.replica().standings());
        if standings.rebuilt.is_under_way() {
            standings.tenures.note_return(layout.version()).await?;
        }
        if self.membership.has_arrived_late() {
            // It was not asked to close the past of any partition. All others have.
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

    /// Lets whatever was taken in before this layout be told.
    async fn settle(&self, layout: &Layout) -> Result<(), ReplicationError> {
        let standings = self.coordinator.replica().standings();
        if standings.tenures.has_settled(layout.version()) {
            return Ok(());
        }
        self.coordinator.replica().rows().barrier().await?;
        // Bytes that were sealed for the owners before have rows by then.
        self.blobs.register_now().await?;
        standings.tenures.note_settled(layout.version());
        Ok(())
    }

    /// Makes this node's copy of a partition whole for the seat that it has; whether it is.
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
            probe::crash_point("owners merged, copy does not count yet");
            tenures.note(partition, since).await?;
            probe::crash_point("copy counts, nobody told");
            probe::sometimes("a newcomer's copy counts");
        }
        self.way.lock().settled.insert(partition, epoch);
        // The member that steps may go on at once.
        Ok(true)
    }

    /// Whether this node succeeds replicas that were all removed while they were down, so that their rows are lost.
    fn were_all_abandoned(&self, layout: &Layout, seats: &Seats) -> bool {
        let is_abandoned = |node| layout.course().lost.contains(&node) && !self.is_up(node);
        seats.seat(self.me()).is_some()
            && !seats.before.is_empty()
            && seats.before.iter().all(|seat| is_abandoned(seat.node))
    }

    /// Gets this node its vote on what every member keeps, if it is to decide; whether it has it.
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
        tracing::info!("this node decides with others what every member keeps");
        Ok(true)
    }
}

/// Whether partitions of this layout are on their way.
pub(super) fn is_under_way(layout: &Layout) -> bool {
    let course = layout.course();
    course.goal.is_some()
        || !course.shifts.values().all(Shift::is_over)
        || !layout.deciders().shift.is_over()
}
