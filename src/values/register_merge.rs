//! The stamps and outbox entries of register writes, and the merge of a received register. The
//! recorder runs inside Paxos rounds and performs no I/O.
//!
//! # Invariants
//! 1. The state with the greatest stamp wins, as for an unversioned object.
//! 2. An expiry ranks directly above the value that expired, so it loses to every renewal (I13).
//! 3. A state of a later term does not replace a write that its sender has yet to receive. The
//!    delivery of that write finds the conflict first, and sets the write aside.

use super::handle::{KeyInBucket, KvStore};
use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_base::types::BucketId;
use quorate_catalog::recording::term_of;
use quorate_catalog::stored::{
    ChangeStamp, KvSibling, KvValue, OutboxRow as _, RegisterRow, RegisterStamp,
};
use quorate_catalog::{ChangeSummary, Requester};
use quorate_cluster::tables::{RowKey, RowToChange, era_of};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{ChangeSource, EventKind, SubscriptionId};

use super::incoming::EntryOutcome;
use super::outgoing::RegisterState;

pub(crate) fn register_to_change<'a>(
    bucket: &BucketRecord,
    row: &'a RowKey,
    begun: HybridTime,
) -> RowToChange<'a, RegisterRow> {
    let (n, era) = (usize::from(bucket.n), era_of(bucket.epoch));
    RowToChange { row, n, era, begun, tombstone: RegisterRow::blank(bucket), keeps_base: false }
}

/// The inputs from which one write derives its row.
pub(crate) struct RegisterRecorder {
    bucket: (BucketId, u64),
    pub(crate) subscribers: Vec<SubscriptionId>,
    pub(crate) requester: Option<Box<Requester>>,
    /// The stamp of a local write, unless the replaced state has a greater one.
    floor: ChangeStamp,
    now: UnixMillis,
    is_expiry: bool,
}

impl KvStore<'_> {
    pub(crate) fn register_recorder(
        self,
        name: KeyInBucket<'_>,
        source: &ChangeSource,
    ) -> RegisterRecorder {
        let (context, subscribers) =
            (self.coordinator.context(), self.entry_subscribers(name, source));
        let salt = if subscribers.is_empty() { 0 } else { context.entropy.below(u32::MAX.into()) };
        let salt = u32::try_from(salt).unwrap_or(0);
        RegisterRecorder {
            bucket: (name.0.id, name.0.epoch),
            subscribers,
            requester: None,
            floor: ChangeStamp { term: term_of(name.0), time: context.now(), salt },
            now: context.clock.wall(),
            is_expiry: *source == ChangeSource::Lifecycle,
        }
    }
}

impl RegisterRecorder {
    /// Returns the row after a write or an expiry in this cluster.
    pub(crate) fn record_local(
        &self,
        current: Option<&RegisterRow>,
        value: Option<KvValue>,
    ) -> RegisterRow {
        if self.subscribers.is_empty() && current.is_none_or(|row| row.stamped.is_none()) {
            return RegisterRow::from_request(self.bucket, value);
        }
        let previous = current.and_then(|row| row.stamp_in(self.floor.term)).unwrap_or_default();
        let stamp = match self.is_expiry {
            true => RegisterStamp { order: previous.order.successor(), ..previous },
            false => RegisterStamp {
                order: self.floor.above(previous.order),
                ..RegisterStamp::default()
            },
        };
        let kind = if self.is_expiry { EventKind::Expire } else { EventKind::Put };
        self.row_with(current, (value, stamp), kind)
    }

    /// Returns the row after a restore of `write`, which keeps its entity tag.
    pub(crate) fn record_restored(
        &self,
        current: Option<&RegisterRow>,
        write: Option<&KvSibling>,
    ) -> RegisterRow {
        let Some(write) = write else { return self.record_local(current, None) };
        let previous = current.and_then(|row| row.stamp_in(self.floor.term)).unwrap_or_default();
        let order = self.floor.above(previous.order);
        let stamp = RegisterStamp { order, write: Some((write.dot, write.stamp)), source: None };
        self.row_with(current, (write.value.clone(), stamp), EventKind::Put)
    }

    /// Returns `current` with an outbox entry, or `None` if it has no state or is already pending.
    pub(crate) fn record_existing(&self, current: &RegisterRow) -> Option<RegisterRow> {
        let is_pending = |id: &SubscriptionId| {
            current.outbox().is_some_and(|it| it.pending(*id).next().is_some())
        };
        let stamp = current
            .stamp_in(self.floor.term)
            .filter(|_| !self.subscribers.iter().all(is_pending))?;
        Some(self.row_with(Some(current), (current.value.clone(), stamp), EventKind::Existing))
    }

    /// Merges the state of the site to which the subscription `sender` leads.
    pub(crate) fn merge_from_site(
        &self,
        current: Option<&RegisterRow>,
        state: &RegisterState,
        sender: Option<SubscriptionId>,
    ) -> Result<RegisterRow, EntryOutcome> {
        let local = current.and_then(|row| row.stamp_in(0)).unwrap_or_default().order;
        let received = state.stamp.order;
        if received <= local {
            let is_conflict = local.term > received.term && state.kind == EventKind::Put;
            return Err(if is_conflict { EntryOutcome::Conflict } else { EntryOutcome::Ignored });
        }
        let is_unsent =
            current.zip(sender).is_some_and(|(row, id)| row.pending_write(id).is_some());
        if received.term > local.term && is_unsent {
            return Err(EntryOutcome::Deferred(
                "this site must first deliver its own write of the entry",
            ));
        }
        Ok(self.row_with(current, (state.value.clone(), state.stamp), state.kind))
    }

    /// Merges the state of another bucket, whose terms are comparable only with its own. If
    /// `overrides` is set, the state also replaces a later write that has another origin.
    pub(crate) fn merge_from_bucket(
        &self,
        current: Option<&RegisterRow>,
        (state, overrides): (&RegisterState, bool),
    ) -> Result<RegisterRow, EntryOutcome> {
        let local = current.and_then(|row| row.stamp_in(0)).unwrap_or_default();
        let received = state.stamp.order;
        let aligned = ChangeStamp { term: local.order.term, ..received };
        let wins = match local.source {
            Some((bucket, known)) if bucket == state.bucket_created => {
                // A later write of an earlier term comes from a failed home, or from a bucket that is no
                // longer placed at sites. It must not count as delivered unless it is stored.
                let is_outranked = received < known && received.time > known.time;
                if is_outranked && received.term > 0 {
                    return Err(EntryOutcome::Deferred(
                        "the replica was written after a failover that the source has not caught \
                         up with; if the source was restored, delete the replica",
                    ));
                }
                let is_abandoned =
                    received < known && state.settled_term.is_some_and(|term| known.term < term);
                received > known || is_outranked || (is_abandoned && overrides)
            }
            _ => aligned > local.order || overrides,
        };
        if !wins {
            return Err(EntryOutcome::Ignored);
        }
        let order = if aligned > local.order { aligned } else { aligned.above(local.order) };
        let order = ChangeStamp { term: order.term.max(self.floor.term), ..order };
        let stamp =
            RegisterStamp { order, source: Some((state.bucket_created, received)), ..state.stamp };
        Ok(self.row_with(current, (state.value.clone(), stamp), state.kind))
    }

    fn row_with(
        &self,
        current: Option<&RegisterRow>,
        (value, stamp): (Option<KvValue>, RegisterStamp),
        kind: EventKind,
    ) -> RegisterRow {
        let mut outbox = current.and_then(RegisterRow::outbox).cloned().unwrap_or_default();
        if !self.subscribers.is_empty() {
            self.subscribers.iter().for_each(|id| outbox.coalesce(*id));
            outbox.push(
                (self.floor.time, self.now),
                self.subscribers.clone(),
                ChangeSummary {
                    requester: self.requester.as_deref().cloned(),
                    ..ChangeSummary::bare(kind, None)
                },
            );
        }
        RegisterRow {
            stamped: Some(Box::new(stamp)),
            outbox: outbox.stored(),
            ..RegisterRow::from_request(self.bucket, value)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        BucketId, ChangeStamp, EventKind, HybridTime, KvValue, RegisterRecorder, RegisterStamp,
        RegisterState, UnixMillis,
    };

    #[test]
    fn repair_replaces_a_later_write_only_of_a_settled_term() {
        let recorder = RegisterRecorder {
            bucket: (BucketId::from_bytes([1; 16]), 1),
            subscribers: Vec::new(),
            requester: None,
            floor: ChangeStamp::default(),
            now: UnixMillis(0),
            is_expiry: false,
        };
        let state = |time, settled_term| RegisterState {
            value: Some(KvValue::new("value".into())),
            stamp: RegisterStamp {
                order: ChangeStamp { term: 1, time: HybridTime(time), salt: 0 },
                ..RegisterStamp::default()
            },
            kind: EventKind::Existing,
            bucket_created: UnixMillis(1),
            settled_term,
        };
        let later = recorder.merge_from_bucket(None, (&state(9, None), false)).unwrap();

        let wins = |term| recorder.merge_from_bucket(Some(&later), (&state(5, term), true)).is_ok();

        assert_eq!([None, Some(1), Some(2)].map(wins), [false, false, true]);
    }
}
