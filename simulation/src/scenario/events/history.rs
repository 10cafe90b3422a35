//! The history of writes and received events, and the checks that compare them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_base::types::Key;
use quorate_catalog::{PendingChange, VersionId};
use quorate_registry::settings::EventKind;

/// The result of a write, as its client saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    /// The write may or may not have taken effect.
    Unknown,
    /// The write certainly had no effect.
    Rejected,
    /// The write was acknowledged at this time.
    Acknowledged(Duration),
}

/// One write. Its position in the history is its request ID.
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) key: Key,
    /// The version that the write permanently deletes, if it is such a deletion.
    pub(super) deletes: Option<VersionId>,
    pub(super) started: Duration,
    pub(super) outcome: WriteOutcome,
}

/// The events that one target has received, in the order of their first arrival.
#[derive(Default)]
pub(super) struct Received {
    events: Vec<(Key, PendingChange)>,
    seen: BTreeSet<(Key, u64, String)>,
}

/// The objects that remain: the request ID of each, by key and version ID.
pub(super) type Contents = BTreeMap<(Key, String), usize>;

/// Returns the request ID of the write that caused an event.
fn request_of(change: &PendingChange) -> Option<usize> {
    change.summary.requester.as_ref()?.request_id.parse().ok()
}

/// Returns the name under which [`Contents`] lists a version.
pub(super) fn version_name(version: Option<VersionId>) -> String {
    version.unwrap_or(VersionId::Null).to_string()
}

/// Returns whether the object record recorded an event. Only those events are ordered among all
/// versions of a key.
fn changes_current(change: &PendingChange) -> bool {
    let (kind, version) = (change.summary.kind, change.summary.version);
    version.is_none() || kind.is_creation() || kind == EventKind::DeleteMarker
}

impl Received {
    /// Records an event, unless it is a duplicate.
    pub(super) fn record(&mut self, key: &Key, change: &PendingChange) {
        if self.seen.insert((key.clone(), change.sequencer, version_name(change.summary.version))) {
            self.events.push((key.clone(), change.clone()));
        }
    }

    /// Returns the violations in the events, given all writes and the final contents.
    pub(super) fn check(&self, writes: &[Write], contents: &Contents) -> Vec<String> {
        let mut found = self.check_completeness(writes);
        found.extend(self.check_order(writes));
        let replayed = self.replay();
        if replayed != *contents {
            let only = |one: &Contents, other: &Contents| {
                one.iter()
                    .find(|(name, id)| other.get(*name) != Some(id))
                    .map(|it| format!("{it:?}"))
            };
            let (events, bucket) = (only(&replayed, contents), only(contents, &replayed));
            found.push(format!(
                "the events do not describe the bucket: only in the events {events:?}, only in the \
                 bucket {bucket:?}"
            ));
        }
        found
    }

    fn check_completeness(&self, writes: &[Write]) -> Vec<String> {
        let mut counts: BTreeMap<Option<usize>, usize> = BTreeMap::new();
        let mut deleted = BTreeSet::new();
        for (_, change) in &self.events {
            *counts.entry(request_of(change)).or_default() += 1;
            if change.summary.kind == EventKind::Delete {
                deleted.insert(version_name(change.summary.version));
            }
        }
        let check = |(id, write): (usize, &Write)| {
            let count = counts.get(&Some(id)).copied().unwrap_or(0);
            let problem = match (write.outcome, write.deletes) {
                // Another request may have deleted the same version first.
                (WriteOutcome::Acknowledged(_), Some(version)) => {
                    (!deleted.contains(&version.to_string())).then_some("has no event")?
                }
                (_, Some(_)) => return None,
                (WriteOutcome::Acknowledged(_), None) if count == 0 => "has no event",
                (WriteOutcome::Rejected, None) if count > 0 => "had no effect, but has an event",
                _ if count > 1 => "has several events",
                _ => return None,
            };
            Some(format!("write {id} {problem}: {write:?}"))
        };
        let mut found: Vec<String> = writes.iter().enumerate().filter_map(check).collect();
        found.extend(counts.get(&None).map(|count| format!("{count} events belong to no write")));
        found
    }

    /// Checks that events arrive in sequencer order, and that this order agrees with real time.
    fn check_order(&self, writes: &[Write]) -> Vec<String> {
        let (mut latest, mut found) = (BTreeMap::<&Key, (u64, Duration)>::new(), Vec::new());
        for (key, change) in self.events.iter().filter(|(_, change)| changes_current(change)) {
            let Some(write) = request_of(change).and_then(|id| writes.get(id)) else { continue };
            let (sequencer, started) = latest.get(key).copied().unwrap_or_default();
            if write.key != *key || change.sequencer <= sequencer {
                found.push(format!("an event arrived after a later event of its key: {write:?}"));
            }
            if matches!(write.outcome, WriteOutcome::Acknowledged(at) if at < started) {
                found
                    .push(format!("a write has a greater sequencer than a later write: {write:?}"));
            }
            latest.insert(key, (change.sequencer, started.max(write.started)));
        }
        found
    }

    /// Returns the contents of a bucket to which the events are applied in sequencer order.
    fn replay(&self) -> Contents {
        let mut events: Vec<_> = self.events.iter().collect();
        events.sort_by_key(|(_, change)| change.sequencer);
        let mut contents = Contents::new();
        for (key, change) in events {
            let name = (key.clone(), version_name(change.summary.version));
            match (change.summary.kind, request_of(change)) {
                (EventKind::Delete, _) => contents.retain(|other, _| *other != name),
                (kind, Some(id)) if kind.is_creation() => contents.extend([(name, id)]),
                _ => {}
            }
        }
        contents
    }
}
