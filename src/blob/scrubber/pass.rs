//! The durable cursor and the pacing of one pass of a scrub round. The time of the next step is
//! stored with the cursor, so a restart neither repeats work nor brings it forward.

use std::time::Duration;

use quorate_base::env::{Idleness, Monotonic};
use quorate_cluster::tables::ReplicationError;
use quorate_store::{Batch, Family, KeyRange, MetaStore, StoreError, Visit};

use crate::context::BlobContext;

/// The prefix of the cursors in [`Family::Local`].
const PREFIX: &[u8] = b"scrub|";

/// The name of the pass that stands for the whole round. It is due when the next round begins.
const ROUND: &[u8] = b"round";

/// Minimum pause between two steps of a pass that is behind its schedule.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// A pass over one disk or table.
pub(super) struct Pass<'a> {
    context: &'a BlobContext,
    key: Vec<u8>,
    /// The time of the next step.
    due: Monotonic,
    /// The position of the next step, which is empty at first and `None` after the last step.
    cursor: Option<Vec<u8>>,
    /// The time by which a step may be late because it waits for the maintenance window.
    postponement: Duration,
    /// The share of the round's time that the last step had.
    last_share: Duration,
}

impl<'a> Pass<'a> {
    /// Loads the pass called `name`. Its pause is at most `interval`, even if the clock was set back.
    pub(super) fn resume(
        context: &'a BlobContext,
        name: &[u8],
        interval: Duration,
    ) -> Result<Self, StoreError> {
        let (key, clock) = ([PREFIX, name].concat(), context.clock());
        let row =
            context.coordinator.replica().rows().get(Family::Local, &key)?.unwrap_or_default();
        let (due, cursor) = match row.split_first_chunk::<8>() {
            Some((due, rest)) => (u64::from_le_bytes(*due), rest.get(1..).map(<[u8]>::to_vec)),
            None => (0, Some(Vec::new())),
        };
        let pause = Duration::from_millis(due.saturating_sub(clock.wall().0)).min(interval);
        let (due, postponement) = (clock.monotonic() + pause, Idleness::postponement_max(interval));
        Ok(Self { context, key, due, cursor, postponement, last_share: Duration::ZERO })
    }

    /// Returns the round in progress, or waits for the next round and begins it.
    pub(super) async fn begin_round(
        context: &'a BlobContext,
        interval: Duration,
    ) -> Result<Self, ReplicationError> {
        let mut round = Self::resume(context, ROUND, interval)?;
        if round.cursor.is_some() {
            round.next().await;
            round.advance(None, interval).await?;
        }
        Ok(round)
    }

    /// Resets all passes of this round, and returns the time until the next round.
    pub(super) async fn end_round(mut self) -> Result<Duration, ReplicationError> {
        let resets = self.context.coordinator.replica().rows().scan_with(reset_all).await?;
        self.cursor = Some(Vec::new());
        self.save(resets).await?;
        Ok(self.time_left())
    }

    pub(super) fn time_left(&self) -> Duration {
        self.due.since(self.context.clock().monotonic())
    }

    /// Waits for the next step and returns its position, or returns `None` if the pass has ended.
    pub(super) async fn next(&self) -> Option<Vec<u8>> {
        let cursor = self.cursor.clone()?;
        let pause = self.time_left().max(self.context.pause_after(0, 1)).max(PAUSE_MIN);
        let (clock, idleness) =
            (self.context.clock(), self.context.coordinator.context().idleness());
        let deadline = self.due + self.postponement;
        // A client that wakes the node must not compete with all the postponed steps at once.
        let slack = deadline.since(clock.monotonic()).min(idleness.until_window());
        clock.sleep(pause.max(slack.min(self.last_share / 2))).await;
        idleness.await_maintenance(deadline).await;
        Some(cursor)
    }

    /// Records a step, which was entitled to `share` of the round's time.
    pub(super) async fn advance(
        &mut self,
        cursor: Option<Vec<u8>>,
        share: Duration,
    ) -> Result<(), ReplicationError> {
        (self.cursor, self.due, self.last_share) = (cursor, self.due + share, share);
        self.save(Batch::new()).await
    }

    async fn save(&self, mut batch: Batch) -> Result<(), ReplicationError> {
        let pause = u64::try_from(self.time_left().as_millis()).unwrap_or(u64::MAX);
        let mut row = self.context.clock().wall().0.saturating_add(pause).to_le_bytes().to_vec();
        if let Some(cursor) = &self.cursor {
            row.push(1);
            row.extend_from_slice(cursor);
        }
        batch.put(Family::Local, self.key.clone(), row);
        Ok(self.context.coordinator.replica().rows().commit(batch).await?)
    }
}

fn reset_all(meta: &dyn MetaStore) -> Result<Batch, StoreError> {
    let mut batch = Batch::new();
    meta.scan(Family::Local, &KeyRange::prefix(PREFIX), &mut |key, _| {
        batch.delete(Family::Local, key.to_vec());
        Visit::Next
    })?;
    Ok(batch)
}
