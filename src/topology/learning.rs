//! The pre-copy worker, which copies the partitions that this node will gain while the current
//! replicas still serve them. When the node is assigned, it lacks only the most recent writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use crate::env::{NextStep, Step, Worker};
use crate::replication::{Keepers, ReplicationError};
use crate::ring::{Layout, Partition};
use crate::types::NodeId;

use super::service::Topology;

/// The number of partitions that are copied concurrently.
pub(super) const AT_ONCE: usize = 4;

/// The time after which a completed copy is refreshed.
const FRESH: Duration = Duration::from_secs(5);

/// The maximum number of rows that a pass may pull for the copy to count as complete. The node
/// merges the remaining rows once it is assigned.
const FEW_ROWS: u64 = 1_000;

/// The maximum number of extents whose bytes may still be missing after the first pass. These are
/// recent writes, or extents with no available source. A leaving replica keeps them until they have
/// arrived.
const FEW_EXTENTS: usize = 4;

const AGAIN: Duration = Duration::from_millis(200);
const IDLE: Duration = Duration::from_secs(10);

/// The result of one copy pass over a partition.
enum Learned {
    Yes,
    /// Rows or bytes are still missing, for the given reason.
    NotYet(String),
}

impl Topology {
    pub(super) fn learner(&self) -> Worker {
        let step: Step<Self> = |topology| topology.learn().map(Some).boxed();
        Worker::new("copies to come", NextStep::now(), self.clone(), step)
    }

    async fn learn(&self) -> NextStep {
        let next = NextStep::called(&self.news[1]);
        let _copying = self.copying.read().await;
        let Ok(layout) = self.coordinator.layout() else { return next.within(IDLE) };
        let wanted: BTreeMap<Partition, Option<NodeId>> = self.to_learn(&layout).collect();
        self.way.lock().learned.retain(|partition, _| wanted.contains_key(partition));
        self.way.lock().met.retain(|partition| wanted.contains_key(partition));
        if wanted.is_empty() || self.repair.progress().paused {
            return next.within(IDLE);
        }
        if self.directory.unready().is_some() {
            // Wait for the registry, because a replica rejects writes to unknown buckets.
            return next.within(AGAIN);
        }
        let now = self.coordinator.site().clock.monotonic();
        let is_due = |partition: &Partition| {
            let since = self.way.lock().learned.get(partition).copied();
            since.is_none_or(|since| now.since(since) >= FRESH)
        };
        let due = wanted.into_iter().filter(|(partition, _)| is_due(partition));
        let due: Vec<(Partition, Option<NodeId>)> = due.collect();
        for some in due.chunks(AT_ONCE) {
            let learning = some.iter().map(|(partition, from)| self.learn_one(*partition, *from));
            let learned = join_all(learning).await;
            for ((partition, _), learned) in some.iter().zip(learned) {
                self.note_learned(*partition, learned);
            }
            if self.coordinator.layout().is_ok_and(|now| !Arc::ptr_eq(&now, &layout)) {
                // The layout changed, so some of these partitions may now be assigned.
                return NextStep::now();
            }
        }
        next.within(AGAIN)
    }

    fn note_learned(&self, partition: Partition, learned: Result<Learned, ReplicationError>) {
        let now = self.coordinator.site().clock.monotonic();
        let mut way = self.way.lock();
        let waits = match learned {
            Ok(Learned::Yes) => {
                way.learned.insert(partition, now);
                way.waits.remove(&partition);
                return;
            }
            Ok(Learned::NotYet(what)) => what,
            Err(error) => error.to_string(),
        };
        way.waits.insert(partition, waits);
    }

    /// Returns the partitions in which this node will gain rows, each with a live replica to copy
    /// from. The source is `None` if the plan has abandoned all replicas of those rows.
    pub(super) fn to_learn<'a>(
        &'a self,
        layout: &'a Layout,
    ) -> impl Iterator<Item = (Partition, Option<NodeId>)> + 'a {
        let (me, copies) = (self.me(), self.copies());
        let goal = layout.course().goal.as_deref();
        goal.into_iter()
            .flat_map(|goal| goal.partitions().iter().map(move |it| (goal, it)))
            .filter_map(move |(goal, partition)| {
                let (now, then) = (Keepers::of(layout, partition), Keepers::of(goal, partition));
                let gains = |n: &&usize| then.is_owner(me, **n) && !now.is_owner(me, **n);
                // Rows whose replicas were all abandoned have no source.
                let lost = &layout.course().lost;
                let is_left = |node: &&NodeId| !lost.contains(node) || self.is_up(**node);
                let left = |n: &usize| now.owners(*n).iter().filter(is_left).copied().collect();
                let mut left = copies.iter().filter(gains).map(left).peekable();
                left.peek()?;
                let Some(mut owners) = left.find(|owners: &Vec<NodeId>| !owners.is_empty()) else {
                    return Some((partition, None));
                };
                owners.retain(|node| self.is_up(*node));
                // Vary the source by partition to spread the load over the replicas.
                let place = partition.as_u32() as usize % owners.len().max(1);
                Some((partition, Some(*owners.get(place)?)))
            })
    }

    async fn learn_one(
        &self,
        partition: Partition,
        from: Option<NodeId>,
    ) -> Result<Learned, ReplicationError> {
        // The operator has accepted the loss. Waiting for a source would block the plan and these keys forever.
        let Some(from) = from else { return Ok(Learned::Yes) };
        let bytes_are_coming =
            || Ok(Learned::NotYet("waiting for extent data to be fetched".to_owned()));
        if self.blobs.fetcher().has_untried_fetches(partition).await? {
            return bytes_are_coming();
        }
        let standings = Arc::clone(self.coordinator.replica().standings());
        standings.floors.forget_purged(partition).await?;
        let Some(met) = self.repair.meet(partition, from).await? else {
            return Ok(Learned::NotYet("some rows could not be copied yet".to_owned()));
        };
        // Allow no missing extents on the first pass, because a few extents per partition may be
        // the entire data set.
        let is_first = self.way.lock().met.insert(partition);
        if self
            .blobs
            .fetcher()
            .recoverable_backlog_exceeds(partition, if is_first { 0 } else { FEW_EXTENTS })
            .await?
        {
            return bytes_are_coming();
        }
        if met.pulled > FEW_ROWS {
            return Ok(Learned::NotYet("catching up with recent writes".to_owned()));
        }
        Ok(Learned::Yes)
    }
}
