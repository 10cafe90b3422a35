//! How this node copies what it is to own, while others own it: when it gets the seat only the last writes are missing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use crate::env::{Next, Step, Worker};
use crate::replication::{Keepers, ReplicationError};
use crate::ring::{Layout, Partition};
use crate::types::NodeId;

use super::service::Topology;

/// Partitions that are copied at once.
pub(super) const AT_ONCE: usize = 4;

/// A copy that was complete so long ago is compared once more.
const FRESH: Duration = Duration::from_secs(5);

/// Rows that a pass may bring, if the rest can wait until the node has its seat: it merges all owners then.
const FEW_ROWS: u64 = 1_000;

/// Extents whose bytes may come later, of those that were written since the first pass, or that nobody can send now:
/// whoever leaves keeps them until they are here.
const FEW_EXTENTS: usize = 4;

const AGAIN: Duration = Duration::from_millis(200);
const IDLE: Duration = Duration::from_secs(10);

/// What became of copying one partition.
enum Learned {
    Yes,
    /// Somebody has rows or bytes that are not here yet.
    NotYet(String),
}

impl Topology {
    pub(super) fn learner(&self) -> Worker {
        let step: Step<Self> = |topology| topology.learn().map(Some).boxed();
        Worker::new("copies to come", Next::now(), self.clone(), step)
    }

    async fn learn(&self) -> Next {
        let next = Next::called(&self.news[1]);
        let _copying = self.copying.read().await;
        let Ok(layout) = self.coordinator.layout() else { return next.within(IDLE) };
        let wanted: BTreeMap<Partition, Option<NodeId>> = self.to_learn(&layout).collect();
        self.way.lock().learned.retain(|partition, _| wanted.contains_key(partition));
        self.way.lock().met.retain(|partition| wanted.contains_key(partition));
        if wanted.is_empty() || self.repair.progress().paused {
            return next.within(IDLE);
        }
        if self.directory.unready().is_some() {
            // An owner refuses writes to buckets that it does not know.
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
                // Some may have got their seats.
                return Next::now();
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

    /// Partitions that this node is to own for rows that it does not own yet, each with an owner that has all of
    /// these. There is no source if the plan has given up all of those owners.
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
                // Of rows whose owners were all given up nobody has anything.
                let lost = &layout.course().lost;
                let is_left = |node: &&NodeId| !lost.contains(node) || self.is_up(**node);
                let left = |n: &usize| now.owners(*n).iter().filter(is_left).copied().collect();
                let mut left = copies.iter().filter(gains).map(left).peekable();
                left.peek()?;
                let Some(mut owners) = left.find(|owners: &Vec<NodeId>| !owners.is_empty()) else {
                    return Some((partition, None));
                };
                owners.retain(|node| self.is_up(*node));
                // Another one for each partition, so that all give their part.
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
        let bytes_are_coming = || Ok(Learned::NotYet("bytes are on their way".to_owned()));
        if self.blobs.has_yet_to_fetch(partition).await? {
            return bytes_are_coming();
        }
        let standings = Arc::clone(self.coordinator.replica().standings());
        standings.floors.forget_purged(partition).await?;
        let Some(met) = self.repair.meet(partition, from).await? else {
            return Ok(Learned::NotYet("some rows were not taken in".to_owned()));
        };
        // A few in each of a thousand partitions may be all that there is.
        let is_first = self.way.lock().met.insert(partition);
        if self.blobs.lacks_more_than(partition, if is_first { 0 } else { FEW_EXTENTS }).await? {
            return bytes_are_coming();
        }
        if met.pulled > FEW_ROWS {
            return Ok(Learned::NotYet("much was written meanwhile".to_owned()));
        }
        Ok(Learned::Yes)
    }
}
