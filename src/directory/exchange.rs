//! How members that were away, or missed a change, get the tables that every member keeps whole; and how
//! a change is ended whose maker is gone.
//!
//! Members compare their copies in pairs, one pair every two seconds. They give each other their votes too, so
//! that no decided change is lost with the one member that knew of it, but act only on what is decided.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::causality::HybridTime;
use crate::codec::murmur128;
use crate::env::{Next, Step, Worker, blocking, probe};
use crate::membership::Liveness;
use crate::replication::{
    FullCopyRows, Outcome, Purpose, ReplicationError, Resolution, RowKey, TableId, Undecided, Want,
};
use crate::ring::Partition;
use crate::store::{Edition, StoreError};
use crate::types::NodeId;

use super::changes::{DirectoryReply, DirectoryRequest, ask};
use super::error::DirectoryError;
use super::full_copy::{TABLES, full_copy_write, reading, tables_in};
use super::service::Directory;

/// How often a node compares its full copies with a peer's.
const EXCHANGE_EVERY: Duration = Duration::from_secs(2);
/// The same while it does not have them yet.
const FIRST_EXCHANGE: Duration = Duration::from_millis(100);
/// Bytes of rows in one message: well below what a message may hold.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// Some rows of a full-copy table, by sort key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct TableRows {
    pub(super) rows: Vec<(Bytes, Bytes)>,
    /// Those of them that are not known to be decided.
    #[serde(default, skip_serializing_if = "Undecided::is_empty")]
    pub(super) undecided: Undecided,
}

/// All that a member holds of a full-copy table.
pub(super) struct FullTable(FullCopyRows);

impl FullTable {
    /// A short name for all of it.
    fn digest(&self) -> u128 {
        let rows = self.0.rows.iter().map(|(sort, record)| [&sort[..], &[0], &record[..]].concat());
        let noted = self.0.undecided.iter();
        let noted = noted.map(|(sort, known)| [&sort[..], &[1], &known[..]].concat());
        // Addition makes the sum independent of order.
        rows.chain(noted).map(|bytes| murmur128(&bytes)).fold(0, u128::wrapping_add)
    }

    /// The rows after `after` that fit one message, at least one if there is one.
    pub(super) fn page(mut self, after: &Bytes) -> TableRows {
        let mut bytes = 0;
        let mut page = TableRows::default();
        let rows = self.0.rows.into_iter().filter(|(sort, _)| after.is_empty() || sort > after);
        for (sort, record) in rows {
            if bytes >= PAGE_BYTES_MAX {
                break;
            }
            bytes += sort.len() + record.len();
            if let Some(known) = self.0.undecided.remove(&sort) {
                bytes += known.len();
                page.undecided.insert(sort.clone(), known);
            }
            page.rows.push((sort, record));
        }
        page
    }

    /// Whether a row of a peer tells nothing new.
    fn has(&self, (sort, record): &(Bytes, Bytes), theirs: &Undecided) -> bool {
        self.0.rows.get(sort) == Some(record) && self.0.undecided.get(sort) == theirs.get(sort)
    }
}

/// What members compare of a table, so that it is read whole only after it has changed.
#[derive(Clone, Debug)]
pub(super) struct TableSum {
    pub(super) digest: u128,
    /// The sort keys of rows that are not known to be decided.
    undecided: Vec<Bytes>,
}

/// The sum of each table, and the state that it is of.
pub(super) type TableSums = Mutex<BTreeMap<TableId, (Edition, TableSum)>>;

/// Where the exchange stands.
#[derive(Default)]
struct Progress {
    /// Counts exchanges, so that each peer has its turn.
    turn: usize,
    /// Rows that were not decided at the last one.
    waiting: BTreeSet<(TableId, Bytes)>,
}

/// The error of an exchange with a peer that could not look into its own copy.
fn no_answer(peer: NodeId) -> DirectoryError {
    let reason = format!("node {} cannot read its full copy", peer.short());
    DirectoryError::Unavailable { outcome: Outcome::None, reason }
}

impl Directory {
    /// What `view` makes of a table, off the async threads: it has rows of all buckets or credentials that ever
    /// were.
    pub(super) async fn full_table<T: Send + 'static>(
        &self,
        table: TableId,
        view: impl FnOnce(FullTable) -> T + Send + 'static,
    ) -> Result<T, ReplicationError> {
        let replica = Arc::clone(self.coordinator.replica());
        probe::sometimes("a full copy is read whole");
        let work = move || replica.full_copy(table).map(|rows| view(FullTable(rows)));
        let viewed = blocking(&self.coordinator.site().tasks, work).await;
        viewed.unwrap_or_else(|| Err(StoreError::Stopping.into()))
    }

    /// What this member holds of one row of a table.
    pub(super) async fn one_row(
        &self,
        table: TableId,
        sort: String,
    ) -> Result<FullTable, ReplicationError> {
        let rows = self.coordinator.replica().rows().clone();
        let work = move || FullCopyRows::read_one(&rows, table, sort.as_bytes()).map(FullTable);
        let read = blocking(&self.coordinator.site().tasks, work).await;
        read.unwrap_or_else(|| Err(StoreError::Stopping.into()))
    }

    /// The sum of a table as it is now.
    pub(super) async fn sum_of(&self, table: TableId) -> Result<TableSum, ReplicationError> {
        let edition = self.coordinator.replica().rows().edition(table.family());
        let known = self.sums.lock().get(&table).cloned();
        if let Some((_, sum)) = known.filter(|(of, _)| Some(*of) == edition) {
            return Ok(sum);
        }
        let sum = self.full_table(table, |own| TableSum {
            digest: own.digest(),
            undecided: own.0.undecided.into_keys().collect(),
        });
        let sum = sum.await?;
        self.sums.lock().extend(edition.map(|edition| (table, (edition, sum.clone()))));
        Ok(sum)
    }

    /// Compares the full copies with one peer after another, and merges what differs.
    pub(super) fn exchanger(&self) -> Worker {
        let step: Step<(Self, Progress)> = |(directory, progress)| {
            async move {
                directory.exchange_next(progress).await;
                Some(directory.next_exchange())
            }
            .boxed()
        };
        let state = (self.clone(), Progress::default());
        Worker::new("full copy exchange", self.next_exchange(), state, step)
    }

    fn next_exchange(&self) -> Next {
        Next::after(if self.freshness.is_known() { EXCHANGE_EVERY } else { FIRST_EXCHANGE })
    }

    async fn exchange_next(&self, progress: &mut Progress) {
        let Ok(layout) = self.coordinator.layout() else { return };
        let site = self.coordinator.site();
        let me = site.node;
        let members: Vec<NodeId> = layout.members().iter().map(|member| member.node).collect();
        let is_up = |node: &NodeId| self.coordinator.peers().liveness(*node) == Liveness::Up;
        let peers: Vec<NodeId> =
            members.iter().copied().filter(|node| *node != me && is_up(node)).collect();
        progress.turn = progress.turn.wrapping_add(1);
        if let Some(peer) = peers.get(progress.turn % peers.len().max(1)) {
            self.compare_with(*peer).await;
        }
        progress.waiting = self.end_undecided(std::mem::take(&mut progress.waiting)).await;
        if peers.is_empty() && members.len() > 1 {
            return;
        }
        if !self.freshness.is_known() && !progress.waiting.is_empty() {
            // A bucket that was created a moment ago is here as a vote only, and its writes would be refused.
            probe::sometimes("a newcomer waits until the changes under way are decided");
            return;
        }
        let (freshness, now) = (Arc::clone(&self.freshness), site.clock.wall());
        let circle = layout.deciders();
        let before: Vec<NodeId> = circle.shift.before.iter().map(|tenure| tenure.node).collect();
        // Those that are to decide from now on may not know anything yet.
        let deciders = if before.is_empty() { circle.nodes } else { before };
        let settled = blocking(&site.tasks, move || freshness.settle(&deciders, me, now)).await;
        if let Some(Err(error)) = settled {
            tracing::warn!(%error, "the age of the full copies was not stored");
        }
    }

    /// Merges what `peer` holds of both tables; whether this node knows all then that `peer` knew to be decided.
    pub(super) async fn exchange_all(&self, peer: NodeId) -> Result<bool, DirectoryError> {
        let mut merged = true;
        for table in tables_in(&*self.coordinator.layout()?) {
            merged &= self.exchange(peer, table).await?;
        }
        Ok(merged)
    }

    async fn exchange(&self, peer: NodeId, table: TableId) -> Result<bool, DirectoryError> {
        if self.agrees(peer, table).await? {
            return Ok(true);
        }
        let own = self.full_table(table, |own| own).await?;
        let (mut after, mut merged) = (Bytes::new(), true);
        loop {
            let request = DirectoryRequest::Rows { table, after: after.clone() };
            let reply = ask(&self.coordinator, peer, &request).await?;
            let DirectoryReply::Rows { mut rows } = reply else {
                return Err(no_answer(peer));
            };
            let Some((last, _)) = rows.rows.last() else {
                return Ok(merged);
            };
            after = last.clone();
            // What is here already would be synced all the same.
            rows.rows.retain(|row| !own.has(row, &rows.undecided));
            merged &= self.merge_rows(peer, table, rows).await?;
        }
    }

    /// As [`Directory::exchange_all`], of one row.
    pub(super) async fn exchange_row(
        &self,
        peer: NodeId,
        table: TableId,
        sort: String,
    ) -> Result<bool, DirectoryError> {
        let request = DirectoryRequest::Row { table, sort: sort.clone() };
        let DirectoryReply::Rows { mut rows } = ask(&self.coordinator, peer, &request).await?
        else {
            return Err(no_answer(peer));
        };
        let own = self.one_row(table, sort).await?;
        rows.rows.retain(|row| !own.has(row, &rows.undecided));
        self.merge_rows(peer, table, rows).await
    }

    /// Whether `peer` holds the same of a table.
    async fn agrees(&self, peer: NodeId, table: TableId) -> Result<bool, DirectoryError> {
        let own = self.sum_of(table).await?.digest;
        let reply = ask(&self.coordinator, peer, &DirectoryRequest::Digest { table }).await?;
        let DirectoryReply::Digest { digest } = reply else { return Err(no_answer(peer)) };
        let digest = digest.try_into().map_err(|_| no_answer(peer))?;
        Ok(u128::from_le_bytes(digest) == own)
    }

    async fn merge_rows(
        &self,
        peer: NodeId,
        table: TableId,
        TableRows { rows, undecided }: TableRows,
    ) -> Result<bool, DirectoryError> {
        let replica = self.coordinator.replica();
        let mut merged = true;
        for (sort, record) in rows {
            let known = undecided.get(&sort);
            let row = RowKey { table, routing: Bytes::new(), sort };
            let mut decided = Some(&record);
            if let Some(known) = known {
                decided = Some(known).filter(|known| !known.is_empty());
                // As a vote only. If a promise keeps it out, a later round has seen it, or will.
                let purpose = Purpose::Exchange { floor: HybridTime::default() };
                let write = full_copy_write(&row, purpose, &record);
                if let Err(error) = replica.write(write).await {
                    tracing::debug!(%peer, ?table, %error, "a peer's vote was not taken over");
                }
            }
            let Some(decided) = decided else { continue };
            let write = full_copy_write(&row, Purpose::Repair, decided);
            match replica.write(write).await {
                Ok(_) => {}
                // A disk that takes nothing leaves this node as old as it is.
                Err(error @ ReplicationError::Store(_)) => return Err(error.into()),
                // One row that cannot be merged must not keep the others out.
                Err(error) => {
                    tracing::warn!(%peer, ?table, %error, "a row of a peer's full copy was not merged");
                    merged = false;
                }
            }
        }
        Ok(merged)
    }

    async fn compare_with(&self, peer: NodeId) {
        let clock = &self.coordinator.site().clock;
        let (begun, at) = (clock.monotonic(), clock.wall());
        match self.exchange_all(peer).await {
            Ok(merged) => {
                // A row that was not merged may be the change that this node would miss.
                if merged {
                    self.coordinator.note_compared(peer, begun);
                }
                self.freshness.compared(peer, at);
            }
            Err(error) => tracing::debug!(%peer, %error, "full copies were not compared"),
        }
    }

    /// Finds out what became of changes on which this node voted and of which it has heard no more since the
    /// last time, when they were `waiting`: the node that made them may be gone. Returns those that wait now.
    async fn end_undecided(
        &self,
        waiting: BTreeSet<(TableId, Bytes)>,
    ) -> BTreeSet<(TableId, Bytes)> {
        let mut left = BTreeSet::new();
        for table in TABLES {
            match self.sum_of(table).await {
                Ok(sum) => left.extend(sum.undecided.into_iter().map(|sort| (table, sort))),
                Err(error) => tracing::warn!(?table, %error, "votes cannot be read"),
            }
        }
        for (table, sort) in waiting.intersection(&left) {
            if let Err(error) = self.end_change(*table, sort).await {
                tracing::debug!(?table, %error, "a change waits to be ended");
                // Without a majority each would wait as long.
                break;
            }
        }
        left
    }

    /// Lets a round tell what stands in a row, and acts on it.
    async fn end_change(&self, table: TableId, sort: &Bytes) -> Result<(), DirectoryError> {
        let coordinator = &self.coordinator;
        let row = RowKey { table, routing: Bytes::new(), sort: sort.clone() };
        let held = coordinator.replica().fetch(&row, Partition(0), Want::Record).await?;
        let Some(record) = held.record else { return Ok(()) };
        let tombstone = coordinator.replica().tombstone_of(table, &record)?;
        let question = reading(coordinator.site(), tombstone);
        if let Resolution::Read(stands) = coordinator.resolve(&row, question).await?.resolution
            && let Some(record) = stands.record
        {
            probe::sometimes("a member ends a change that it voted for");
            coordinator.replica().write(full_copy_write(&row, Purpose::Repair, &record)).await?;
        }
        Ok(())
    }

    /// Merges the buckets and credentials that `peer` holds; whether both nodes hold the same then.
    ///
    /// # Errors
    /// If the peer does not answer, or storage fails.
    pub async fn agrees_with(&self, peer: NodeId) -> Result<bool, DirectoryError> {
        self.exchange_all(peer).await?;
        for table in tables_in(&*self.coordinator.layout()?) {
            if !self.agrees(peer, table).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
