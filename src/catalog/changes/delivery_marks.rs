//! Delivery marks, which are the outbox of a key with siblings. This module performs no I/O.
//!
//! No Paxos round orders the writes of such a key, so its row cannot hold a queue. Instead, a mark
//! names the state that a subscription has received, and the row is pending while it has any other
//! state. A merge can therefore cause a needless delivery, but it cannot hide a change.

use serde::{Deserialize, Serialize};

use quorate_base::causality::{Dot, HybridTime, VersionVector};
use quorate_base::codec::{decode_message, murmur128};
use quorate_base::env::UnixMillis;
use quorate_base::types::SortedMap;
use quorate_cluster::tables::Version;
use quorate_registry::settings::{EventKind, SubscriptionId};

use crate::rows::{ChangeSummary, Outbox};

/// A hash of the version vector and the dots of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StateDigest([u8; 16]);

impl StateDigest {
    pub(crate) fn of(seen: &VersionVector, dots: impl Iterator<Item = Dot>) -> Self {
        let mut input = (seen.len() as u64).to_le_bytes().to_vec();
        for (actor, counter) in seen.iter().chain(dots.map(|dot| (dot.actor, dot.counter))) {
            input.extend_from_slice(actor.node.as_bytes());
            input.extend(
                [actor.boot.into(), actor.stint, counter].into_iter().flat_map(u64::to_le_bytes),
            );
        }
        Self(murmur128(&input).to_le_bytes())
    }
}

/// The progress of one subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Mark {
    /// The subscription needs nothing while the row has this state.
    Delivered(StateDigest),
    /// The subscription needs the row, whatever its state.
    Queued,
    /// The subscription was removed.
    Closed,
}

/// The marks of one row, each with the time from which changes may be undelivered. The later mark
/// wins a merge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryMarks(SortedMap<SubscriptionId, (HybridTime, Mark)>);

impl DeliveryMarks {
    /// Returns whether no subscription has a mark.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn times(&self) -> impl Iterator<Item = (SubscriptionId, HybridTime)> {
        self.0.iter().map(|(id, it)| (*id, it.0))
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (id, theirs) in &other.0 {
            let own = self.0.entry(*id).or_insert(*theirs);
            *own = (*own).max(*theirs);
        }
    }

    /// Replaces the mark of a subscription.
    pub fn set(&mut self, id: SubscriptionId, time: HybridTime, mark: Mark) {
        let floor = self.0.get(&id).map_or(0, |(time, _)| time.0.saturating_add(1));
        self.0.insert(id, (time.max(HybridTime(floor)), mark));
    }

    /// Makes a row with this state pending. A row that is already pending keeps its age.
    pub fn queue(&mut self, id: SubscriptionId, state: StateDigest, time: HybridTime) {
        if !self.is_pending(id, state) {
            self.set(id, time, Mark::Queued);
        }
    }

    /// Returns whether the subscription `id` has yet to receive `state`.
    pub fn is_pending(&self, id: SubscriptionId, state: StateDigest) -> bool {
        match self.0.get(&id) {
            Some((_, Mark::Delivered(it))) => *it != state,
            Some((_, Mark::Queued)) => true,
            Some((_, Mark::Closed)) | None => false,
        }
    }

    /// Returns whether a delivery of this state started at or after `time`.
    pub fn is_delivered_since(
        &self,
        id: SubscriptionId,
        state: StateDigest,
        time: UnixMillis,
    ) -> bool {
        self.0.get(&id).is_some_and(|it| it.0.millis() >= time.0 && it.1 == Mark::Delivered(state))
    }

    /// Returns the equivalent outbox of a row that was last written at `written`.
    pub fn to_outbox(&self, state: StateDigest, written: HybridTime) -> Outbox {
        let mut outbox = Outbox::default();
        for (id, (time, _)) in self.0.iter().filter(|(id, _)| self.is_pending(**id, state)) {
            let summary = ChangeSummary::bare(EventKind::Put, None);
            outbox.push((written, UnixMillis(time.millis())), vec![*id], summary);
        }
        outbox.entries.iter_mut().for_each(|entry| entry.sequencer = written.0);
        Outbox { sequencer: written.0, ..outbox }
    }
}

/// The fields of a row with siblings from which its outbox follows.
#[derive(Deserialize)]
struct MarkedRow {
    #[serde(rename = "v")]
    version: Version,
    #[serde(rename = "b")]
    siblings: Vec<SiblingDot>,
    #[serde(rename = "m")]
    marks: DeliveryMarks,
}

#[derive(Deserialize)]
struct SiblingDot {
    #[serde(rename = "d")]
    dot: Dot,
}

/// Returns the outbox of an encoded row with siblings, without decoding its values.
pub(crate) fn outbox_of_siblings(payload: &[u8]) -> Option<Box<Outbox>> {
    let MarkedRow { version, siblings, marks } = decode_message(payload).ok()?;
    let state = StateDigest::of(&version.seen, siblings.iter().map(|sibling| sibling.dot));
    Some(Box::new(marks.to_outbox(state, version.stamp.time)))
}
