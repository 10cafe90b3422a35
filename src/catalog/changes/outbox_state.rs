//! The in-memory state that the write hook, the writers and the dispatcher share. All of it can be
//! lost, because the outbox index schedules the same work again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use prometheus::IntCounterVec;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use quorate_base::env::{PerNode, UnixMillis, metrics};
use quorate_base::types::{BucketId, SortedMap};
use quorate_cluster::tables::{Change, RowKey};
use quorate_registry::settings::{Purpose, SubscriptionId};
use quorate_store::Batch;

use super::outbox_index::{LaneId, entries_of, outbox_in, replace_entries};

/// The maximum number of rows that wait in memory for one lane.
const QUEUED_ROWS_MAX: usize = 4096;

pub(crate) static DROPPED: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_outbox_dropped_total",
        "Events that were discarded because the target had reached its limit of pending events.",
        &["target"],
    )
});

pub use quorate_registry::OverflowPolicy;

/// The pending changes of one subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionBacklog {
    /// The bucket.
    pub bucket: BucketId,
    /// The subscription.
    pub subscription: SubscriptionId,
    /// The number of pending changes.
    pub pending: u64,
    /// The time of the oldest pending change.
    pub oldest: Option<UnixMillis>,
    /// The error of the latest delivery, if it failed.
    pub error: Option<String>,
}

/// The overdue changes of all subscriptions with one target and purpose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetBacklog {
    /// The name of the target or site.
    pub target: String,
    /// The purpose of the subscriptions.
    pub purpose: Purpose,
    /// The number of pending changes.
    pub pending: u64,
    /// The time of the oldest pending change.
    pub oldest: UnixMillis,
    /// The error of a recent delivery, if it failed.
    pub error: Option<String>,
}

/// A row that has just received a change.
#[derive(Clone, Debug)]
pub struct FreshRow {
    /// The row.
    pub row: RowKey,
    /// The sequencer of the change, which may not be decided yet.
    pub sequencer: u64,
}

/// The work that waits for one lane, and its latest result.
#[derive(Default)]
pub struct LaneInbox {
    /// The rows that were just written through this node.
    pub fresh: VecDeque<FreshRow>,
    /// The rows that other replicas reported as overdue.
    pub reported: Vec<RowKey>,
    /// Whether the index has overdue entries.
    pub needs_sweep: bool,
    /// Whether the lane has received work since the last census.
    pub is_active: bool,
    /// The reason why the last delivery failed.
    pub error: Option<String>,
}

/// The mailbox of a lane.
#[derive(Default)]
pub struct LaneMailbox {
    /// The rows that wait for the lane.
    pub inbox: Mutex<LaneInbox>,
    /// The signal that the inbox has changed.
    pub wake: Notify,
}

/// The shared state of this node's outboxes.
#[derive(Default)]
pub struct OutboxState {
    /// The mailbox of each lane.
    pub lanes: Mutex<BTreeMap<LaneId, Arc<LaneMailbox>>>,
    /// The signal that `lanes` has changed.
    pub lanes_changed: Arc<Notify>,
    /// Whether the outbox index has changed since the last census.
    pub is_index_changed: AtomicBool,
    /// The backlogs for which this node is responsible, as of the last census.
    pub local_backlogs: ArcSwap<Vec<SubscriptionBacklog>>,
    /// The overdue changes of the whole cluster, as of the last census.
    pub target_backlogs: ArcSwap<Vec<TargetBacklog>>,
    /// The targets whose backlog has reached its limit.
    pub overflowing: ArcSwap<SortedMap<String, OverflowPolicy>>,
}

impl OutboxState {
    /// Changes the inbox of a lane and wakes the lane, which is started if necessary.
    pub fn post(&self, lane: LaneId, change: impl FnOnce(&mut LaneInbox)) {
        let mailbox = Arc::clone(self.lanes.lock().entry(lane).or_insert_with(|| {
            self.lanes_changed.notify_one();
            Arc::default()
        }));
        let mut inbox = mailbox.inbox.lock();
        inbox.is_active = true;
        change(&mut inbox);
        mailbox.wake.notify_one();
    }

    /// Adds the removal of a row's index entries to `batch`.
    pub(crate) fn unindex(&self, row: &RowKey, record: &[u8], batch: &mut Batch) {
        if let Some(outbox) = outbox_in(row.table, record) {
            self.is_index_changed.store(true, Ordering::Release);
            replace_entries(&entries_of(row, Some(&outbox)), &[], batch);
        }
    }

    /// Adds the index writes for a changed row to `batch`, and announces a new pending change.
    pub(crate) fn index_change(&self, change: &Change<'_>, batch: &mut Batch) {
        let row = change.row;
        let before = change.before.and_then(|record| outbox_in(row.table, record));
        let after = outbox_in(row.table, change.after);
        if before.is_some() || after.is_some() {
            self.is_index_changed.store(true, Ordering::Release);
        }
        let entries = entries_of(row, after.as_deref());
        replace_entries(&entries_of(row, before.as_deref()), &entries, batch);
        let (Some(after), known) = (after, before.map_or(0, |outbox| outbox.sequencer)) else {
            return;
        };
        for entry in entries {
            let newest = after.pending(entry.lane.subscription).last().map(|it| it.sequencer);
            let Some(sequencer) = newest.filter(|sequencer| *sequencer > known) else { continue };
            self.post(entry.lane, |inbox| {
                if inbox.fresh.len() < QUEUED_ROWS_MAX {
                    inbox.fresh.push_back(FreshRow { row: entry.row, sequencer });
                }
            });
        }
    }
}
