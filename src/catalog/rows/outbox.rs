//! The outbox of a row: the changes of the row that some subscription has not received yet.
//!
//! The Paxos round that decides a write also decides its outbox entry, and later writes carry the
//! entry forward until it is acknowledged. An entry that a strong read returns has therefore
//! happened.
//!
//! # Invariants
//! 1. Entries are ordered by sequencer, and a new sequencer exceeds all earlier ones of the row.
//! 2. Every entry has at least one pending subscription.
//! 3. Only the first entry can be an overflow marker. The marker stands for all entries up to its
//!    sequencer, which were moved to overflow rows.

use serde::{Deserialize, Serialize};

use crate::changes::write_context::Requester;
use crate::model::version_name::VersionId;
use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_base::types::{SortSmall, invariant};
use quorate_cluster::tables::Record;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{EventKind, SubscriptionId};

use super::VersionName;
use super::Withdrawal;
use super::stamps::Stamps;

/// The format number of a row that has an outbox.
pub(crate) const OUTBOX_FORMAT: u16 = 4;
/// The number of entries at which a writer must first move them to an overflow row.
const ENTRIES_MAX: usize = 16;
/// The number of permanent failures that a row remembers.
const FAILURES_MAX: usize = 16;

/// The prefix of the principal of a change that another site sent. The site's name follows it.
const SITE_PRINCIPAL: &str = "site:";
/// The principal of the changes that a verification has queued.
const REPAIR_PRINCIPAL: &str = "repair";

/// The description of one change to an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSummary {
    /// The kind of the change.
    #[serde(rename = "k")]
    pub kind: EventKind,
    /// The version that was created, changed or deleted, if the bucket is versioned.
    #[serde(rename = "v", default, skip_serializing_if = "Option::is_none")]
    pub version: Option<VersionId>,
    /// The object's size in bytes, or zero for a deletion.
    #[serde(rename = "z")]
    pub size: u64,
    /// The object's ETag without quotes, or an empty string for a deletion.
    #[serde(rename = "e")]
    pub etag: String,
    /// The content type and the user metadata. They are recorded only for notifications.
    #[serde(rename = "h", default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, String)>,
    /// The request that made the change. It is recorded only for notifications, and for a change
    /// that another site sent.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub requester: Option<Requester>,
}

impl ChangeSummary {
    /// Returns the requester that distinguishes an operator's repair from a backfill.
    pub fn repairer() -> Requester {
        Requester { principal: REPAIR_PRINCIPAL.to_owned(), ..Requester::default() }
    }

    /// Returns whether an operator's repair has queued the change.
    pub fn is_repair(&self) -> bool {
        self.kind == EventKind::Existing
            && self.requester.as_ref().is_some_and(|it| it.principal == REPAIR_PRINCIPAL)
    }

    /// Records that the change was received from `site`.
    pub(crate) fn set_relayed_from(&mut self, site: &str) {
        self.requester = Some(Requester {
            principal: format!("{SITE_PRINCIPAL}{site}"),
            ..Requester::default()
        });
    }

    /// Returns the site from which the change was received, unless it was made here.
    #[must_use]
    pub fn relayed_from(&self) -> Option<&str> {
        self.requester
            .as_ref()
            .filter(|it| it.request_id.is_empty())?
            .principal
            .strip_prefix(SITE_PRINCIPAL)
    }

    /// Returns whether this change, which is in a version's row, records that the version was received
    /// but may not be linked. All other new versions are recorded in the object record.
    pub const fn is_pending_link(&self) -> bool {
        self.kind.is_creation()
            || matches!(self.kind, EventKind::DeleteMarker | EventKind::ExpireMarker)
    }

    /// Returns a summary without object metadata.
    pub const fn bare(kind: EventKind, version: Option<VersionId>) -> Self {
        Self { kind, version, size: 0, etag: String::new(), headers: Vec::new(), requester: None }
    }
}

/// A change that a subscription has not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingChange {
    /// The position among the changes of the key. A later change has a greater sequencer.
    pub sequencer: u64,
    /// The time of the change.
    pub time: UnixMillis,
    /// The description of the change.
    pub summary: ChangeSummary,
}

/// One entry of an outbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The position of the change among those of its key.
    #[serde(rename = "s")]
    pub sequencer: u64,
    /// The time of the change. For an overflow marker, it is the time of the oldest change.
    #[serde(rename = "t")]
    pub time: UnixMillis,
    /// The subscriptions that have not acknowledged the entry.
    #[serde(rename = "p")]
    pub pending: Vec<SubscriptionId>,
    /// The change, or `None` for an overflow marker.
    #[serde(rename = "c")]
    pub summary: Option<ChangeSummary>,
}

impl Entry {
    /// Returns the change, or `None` for an overflow marker.
    pub fn change(&self) -> Option<PendingChange> {
        let summary = self.summary.clone()?;
        Some(PendingChange { sequencer: self.sequencer, time: self.time, summary })
    }
}

/// A version that a target permanently rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The subscription.
    #[serde(rename = "p")]
    pub subscription: SubscriptionId,
    /// The version that was not delivered.
    #[serde(rename = "v")]
    pub version: Option<VersionId>,
}

/// The pending changes of one row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outbox {
    /// The latest sequencer. It outlives the entries, so that sequencers never depend on clocks.
    #[serde(rename = "s")]
    pub sequencer: u64,
    /// The pending changes.
    #[serde(rename = "e", default, skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<Entry>,
    /// The changes that a target has rejected.
    #[serde(rename = "f", default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<Failure>,
    /// The stamps of the latest deletion of the unversioned object or of this version, if the
    /// bucket exchanges replicas.
    #[serde(rename = "d", default, skip_serializing_if = "Option::is_none")]
    pub deleted: Option<Box<Stamps>>,
    /// The newest `null` version that was deleted or replaced, if the bucket exchanges replicas.
    #[serde(rename = "n", default, skip_serializing_if = "Option::is_none")]
    pub null_floor: Option<VersionName>,
    /// The term in which the newest `null` version was written, if the bucket exchanges replicas.
    #[serde(rename = "m", default, skip_serializing_if = "Option::is_none")]
    pub null_term: Option<u64>,
    /// The mark of a version that the source of this backup has deleted. It may precede the version.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub withdrawal: Option<Box<Withdrawal>>,
}

impl Outbox {
    /// Returns whether an optional outbox has entries. Such a row must not be purged.
    pub(crate) fn has_entries(outbox: Option<&Self>) -> bool {
        outbox.is_some_and(|outbox| !outbox.entries.is_empty())
    }

    /// Returns the form in which the outbox is stored, which is `None` if it was never used.
    pub fn stored(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }

    /// Returns whether the entries must move to an overflow row before another is added.
    pub(crate) fn is_full(&self) -> bool {
        self.entries.len() >= ENTRIES_MAX
    }

    /// Iterates over the entries that `subscription` has not acknowledged, oldest first.
    pub fn pending(&self, subscription: SubscriptionId) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| entry.pending.contains(&subscription))
    }

    /// Returns whether a change of `version` may be pending for `subscription`.
    pub fn is_pending(&self, subscription: SubscriptionId, version: Option<VersionId>) -> bool {
        // An object that was queued before versioning was enabled is the `null` version.
        let name = |version: Option<VersionId>| version.unwrap_or(VersionId::Null);
        self.pending(subscription)
            .any(|entry| entry.summary.as_ref().is_none_or(|it| name(it.version) == name(version)))
    }

    /// Adds a change for the subscriptions in `pending`. `floor` is a lower bound for its
    /// sequencer: the start time of the request, which exceeds the sequencers of any purged row.
    pub fn push(
        &mut self,
        (floor, time): (HybridTime, UnixMillis),
        pending: Vec<SubscriptionId>,
        summary: ChangeSummary,
    ) {
        invariant!(!pending.is_empty(), "an outbox entry has no pending subscription");
        self.sequencer = self.sequencer.saturating_add(1).max(floor.0);
        self.failures.retain(|failure| {
            failure.version != summary.version || !pending.contains(&failure.subscription)
        });
        let (sequencer, summary) = (self.sequencer, Some(summary));
        self.entries.push(Entry { sequencer, time, pending, summary });
    }

    /// Withdraws the unversioned changes of a subscription that needs only the latest state, except
    /// for the oldest one, which preserves the lag.
    pub fn coalesce(&mut self, subscription: SubscriptionId) {
        let is_unversioned = |entry: &&mut Entry| {
            entry.pending.contains(&subscription)
                && entry.summary.as_ref().is_some_and(|summary| summary.version.is_none())
        };
        for entry in self.entries.iter_mut().filter(is_unversioned).skip(1) {
            entry.pending.retain(|id| *id != subscription);
        }
        self.entries.retain(|entry| !entry.pending.is_empty());
    }

    /// Removes `subscription` from the entries up to the sequencer `through`. Returns whether
    /// anything changed.
    pub fn acknowledge(&mut self, subscription: SubscriptionId, through: u64) -> bool {
        let is_pending = self.pending(subscription).any(|entry| entry.sequencer <= through);
        for entry in self.entries.iter_mut().filter(|entry| entry.sequencer <= through) {
            entry.pending.retain(|id| *id != subscription);
        }
        self.entries.retain(|entry| !entry.pending.is_empty());
        is_pending
    }

    /// Records a permanent failure, unless a later change of the same version is pending. An overflow
    /// marker does not count, because it may stand only for other versions.
    pub fn record_failure(&mut self, failure: Failure) {
        let name = |version: Option<VersionId>| version.unwrap_or(VersionId::Null);
        let is_superseded = self.pending(failure.subscription).any(|it| {
            it.summary.as_ref().is_some_and(|it| name(it.version) == name(failure.version))
        });
        if !is_superseded && !self.failures.contains(&failure) {
            self.failures.push(failure);
            self.failures.drain(..self.failures.len().saturating_sub(FAILURES_MAX));
        }
    }

    /// Replaces the entries up to the sequencer `through`, which overflow rows hold, with a marker.
    /// Returns whether anything changed.
    pub(crate) fn mark_overflow(&mut self, through: u64) -> bool {
        let count = self.entries.iter().take_while(|entry| entry.sequencer <= through).count();
        if self.entries[..count].iter().all(|entry| entry.summary.is_none()) {
            return false;
        }
        let moved: Vec<Entry> = self.entries.drain(..count).collect();
        let time = moved.iter().map(|entry| entry.time).min().unwrap_or(UnixMillis(0));
        let mut pending: Vec<_> = moved.into_iter().flat_map(|entry| entry.pending).collect();
        pending.sort_small();
        pending.dedup();
        self.entries.insert(0, Entry { sequencer: through, time, pending, summary: None });
        true
    }
}

/// A row that can have an outbox.
pub trait OutboxRow: Record {
    /// Returns a tombstone in the current epoch of `bucket`.
    fn blank(bucket: &BucketRecord) -> Self;

    /// Returns the outbox.
    fn outbox(&self) -> Option<&Outbox>;

    /// Returns this row with another outbox, as written in the bucket epoch `epoch`.
    fn with_outbox(self, outbox: Outbox, epoch: u64) -> Self;
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::{
        ChangeSummary, EventKind, Failure, HybridTime, Outbox, SubscriptionId, UnixMillis,
    };

    const A: SubscriptionId = SubscriptionId(1);
    const B: SubscriptionId = SubscriptionId(2);

    fn push(outbox: &mut Outbox, floor: u64) -> u64 {
        let summary = ChangeSummary::bare(EventKind::Put, None);
        outbox.push((HybridTime(floor), UnixMillis(floor)), vec![A, B], summary);
        outbox.sequencer
    }

    fn pending(outbox: &Outbox, id: SubscriptionId) -> Vec<u64> {
        outbox.pending(id).map(|entry| entry.sequencer).collect()
    }

    #[test]
    fn acknowledgement_removes_only_what_was_delivered() {
        let mut outbox = Outbox::default();
        let (first, second) = (push(&mut outbox, 10), push(&mut outbox, 20));

        assert!(outbox.acknowledge(A, first));
        assert!(!outbox.acknowledge(A, first));
        assert_eq!((pending(&outbox, A), pending(&outbox, B)), (vec![second], vec![first, second]));
    }

    #[test]
    fn marker_keeps_the_subscriptions_and_the_age_of_moved_entries() {
        let mut outbox = Outbox::default();
        for floor in [10, 20, 30] {
            push(&mut outbox, floor);
        }
        outbox.acknowledge(A, 20);

        assert!(outbox.mark_overflow(20));
        assert!(!outbox.mark_overflow(20));
        assert_eq!((pending(&outbox, A), pending(&outbox, B)), (vec![30], vec![20, 30]));
        assert_eq!(outbox.entries[0].time, UnixMillis(10));
        assert!(outbox.entries[0].summary.is_none());
    }

    #[test]
    fn only_a_change_of_the_same_version_supersedes_a_failure() {
        let (mut outbox, failure) = (Outbox::default(), Failure { subscription: A, version: None });
        push(&mut outbox, 10);
        outbox.record_failure(failure);
        assert!(outbox.failures.is_empty());

        outbox.mark_overflow(10);
        outbox.record_failure(failure);

        assert_eq!(outbox.failures, [failure]);
    }

    #[test]
    fn slow_clock_does_not_lower_the_sequencer() {
        let mut outbox = Outbox::default();

        assert_eq!(
            [push(&mut outbox, 50), push(&mut outbox, 10), push(&mut outbox, 70)],
            [50, 51, 70]
        );
    }

    #[test]
    fn coalescing_keeps_the_oldest_change() {
        let mut outbox = Outbox::default();
        for floor in [10, 20, 30] {
            outbox.coalesce(A);
            push(&mut outbox, floor);
        }

        assert_eq!((pending(&outbox, A), pending(&outbox, B)), (vec![10, 30], vec![10, 20, 30]));
    }

    proptest! {
        #[test]
        fn sequencers_rise_whatever_the_clocks_show(floors in any::<Vec<u32>>()) {
            let (mut outbox, mut previous) = (Outbox::default(), 0);
            for floor in floors {
                let sequencer = push(&mut outbox, floor.into());
                prop_assert!(sequencer > previous && sequencer >= floor.into());
                outbox.acknowledge(A, sequencer);
                outbox.acknowledge(B, sequencer);
                prop_assert_eq!(outbox.entries.len(), 0);
                previous = sequencer;
            }
        }
    }
}
