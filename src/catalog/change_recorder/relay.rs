//! The recording of a change that another site sent. The sender may fail before it has reached the
//! remaining sites and the replication targets, so the receiver queues the change for them too.

use quorate_registry::settings::{
    ChangeSource, EventKind, ObjectChange, Purpose, ReplicationRule, Subscription,
};

use super::{ChangeRecorder, Draft};
use crate::error::CatalogError;
use crate::rows::{Entry, ObjectRow, Outbox, StoredObject};

/// The subscribers that receive a change of another site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Relay {
    /// The replication targets, and all sites except the sender.
    #[default]
    Onward,
    /// Only the replication targets, because the change fills or repairs this site's copy.
    Backfill,
    /// Only the other sites, because no client of this bucket may have made the change.
    Sites,
    /// The sender too, because the merged state differs from the state that it sent.
    Echo,
    /// The notification targets too, because their latest event describes the replaced state.
    Correction,
}

impl ChangeRecorder {
    /// Returns the site whose change is being applied.
    pub(super) fn sending_site(&self) -> Option<&str> {
        match &self.context.source {
            ChangeSource::Site(name) => Some(name),
            _ => None,
        }
    }

    /// Returns whether `subscription` must receive a change.
    pub(super) fn is_selected(
        &self,
        subscription: &Subscription,
        change: &ObjectChange<'_>,
        draft: &Draft<'_>,
    ) -> bool {
        let Some(sender) = self.sending_site() else { return subscription.selects(change) };
        let selects_original =
            || subscription.selects(&ObjectChange { source: &ChangeSource::Client, ..*change });
        match subscription.purpose() {
            Purpose::Site if draft.relay == Relay::Echo => true,
            // A copy that is being removed must eventually have nothing left to deliver.
            _ if self.settings.is_leaving() => false,
            Purpose::Site if !matches!(draft.kind, EventKind::Delete | EventKind::Expire) => {
                subscription.target != sender && draft.relay != Relay::Backfill
            }
            Purpose::Site | Purpose::Import => subscription.selects(change),
            Purpose::Replication => {
                selects_original() && is_replicated_at_origin(subscription, change, draft)
            }
            Purpose::Notification => draft.relay == Relay::Correction && selects_original(),
        }
    }

    /// Adds the entry for a change of the object record `current`, so that the event with the
    /// greatest sequencer of any site describes the final state of an unversioned key. Returns the
    /// sequencer that the stamps of the new state must record.
    pub(super) fn add_in_event_order(
        &self,
        outbox: &mut Outbox,
        current: Option<&ObjectRow>,
        mut draft: Draft<'_>,
    ) -> Result<Option<u64>, CatalogError> {
        let has = |purpose| self.settings.subscriptions.of(purpose).next().is_some();
        let replaces = !self.is_versioned && (draft.kind.is_creation() || draft.kind.is_deletion());
        if !(replaces && has(Purpose::Site) && has(Purpose::Notification)) {
            return self.add(outbox, &draft).map(|()| None);
        }
        let previous =
            event_of(draft.before, current.and_then(|row| row.outbox.as_deref())).unwrap_or(0);
        let received =
            event_of(draft.after, Some(outbox)).filter(|_| self.sending_site().is_some());
        let known = previous.max(received.unwrap_or(0));
        if previous > 0 && received.is_some_and(|it| it <= previous) {
            draft.relay = Relay::Correction;
        }
        outbox.sequencer = outbox.sequencer.max(known);
        self.add(outbox, &draft)?;
        let is_announced = draft.after.or(draft.before).is_some()
            && (self.sending_site().is_none() || draft.relay == Relay::Correction);
        Ok(Some(if is_announced { outbox.sequencer } else { known }))
    }
}

/// Returns the sequencer in the stamps of an object, or else of the key's deletion.
fn event_of(object: Option<&StoredObject>, outbox: Option<&Outbox>) -> Option<u64> {
    match object {
        Some(object) => object.stamps.as_ref()?.event,
        None => outbox?.deleted.as_ref()?.event,
    }
}

/// Returns whether the site that accepted a change queued it for a target whose rules match it.
fn is_replicated_at_origin(
    subscription: &Subscription,
    change: &ObjectChange<'_>,
    draft: &Draft<'_>,
) -> bool {
    let rules = subscription.replication_rules();
    let covers = |rule: &ReplicationRule, object: &StoredObject| {
        rule.matches(change.key, change.tags)
            && (rule.backfills()
                || rule.since == ReplicationRule::NOT_YET
                || object.settings.written >= Some(rule.since))
    };
    match (draft.kind, draft.after) {
        _ if draft.relay == Relay::Sites => false,
        (EventKind::Expire | EventKind::ExpireMarker, _) => false,
        // A backfill does not tell whether a lifecycle rule created the marker.
        (EventKind::DeleteMarker, _) => draft.relay != Relay::Backfill,
        (kind, Some(object)) if kind.is_creation() => {
            !object.is_replica() && rules.iter().any(|rule| covers(rule, object))
        }
        _ => true,
    }
}

/// Bounds the outbox of a version's row. A relayed change of metadata sends the current state, so the
/// newest such entry takes over the subscribers of the one before it.
pub(super) fn fold_relayed_changes(outbox: &mut Outbox) {
    let is_relayed = |entry: &Entry| {
        entry
            .summary
            .as_ref()
            .is_some_and(|it| it.relayed_from().is_some() && it.kind.is_metadata_change())
    };
    if outbox.is_full()
        && let [.., earlier, newest] = &mut outbox.entries[..]
        && is_relayed(earlier)
        && is_relayed(newest)
    {
        earlier.pending.retain(|id| !newest.pending.contains(id));
        newest.pending.append(&mut earlier.pending);
        newest.time = earlier.time;
        outbox.entries.retain(|entry| !entry.pending.is_empty());
    }
}
