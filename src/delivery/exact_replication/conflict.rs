//! The detection of writes that lose to a write of another term. This module performs no I/O.
//!
//! The site that has the losing write sets it aside when its delivery is answered with a conflict.
//! Until that delivery, the site therefore rejects the winner, and the sender retries. Only the
//! loser's site waits, so two sites cannot wait for each other.
//!
//! A state records the last stamp of an earlier term that it replaced, so a duplicate is not a
//! conflict. A `null` version conflicts with a later `null` version of any other term.

use quorate_registry::settings::EventKind;

use super::change::ReplicaOutcome;
use super::merge::Incoming;
use quorate_catalog::CatalogError;
use quorate_catalog::stored::{ChangeStamp, ObjectRow, OutboxRow, Stamps, VersionState};

/// Returns the term in which the newest `null` version of a key was written, if it is known.
pub(super) fn null_term_of(record: &ObjectRow) -> Option<u64> {
    let unversioned = record.object.as_ref().filter(|_| record.version_state.is_none());
    record
        .outbox()
        .and_then(|outbox| outbox.null_term)
        .or_else(|| Some(unversioned?.stamps.as_ref()?.data.term))
}

fn unsaved() -> CatalogError {
    let reason = "the receiving site must first deliver its own conflicting write of this key";
    CatalogError::SlowDown { reason: reason.to_owned() }
}

impl Incoming {
    /// Returns the outcome of an unversioned write that lost to the state with the stamps `winner`.
    pub(super) fn lost_to(&self, winner: &Stamps) -> ReplicaOutcome {
        let loser = &self.change.stamps;
        // A backfill can send a state from any earlier term that was replaced long ago.
        let is_write = self.change.kind != EventKind::Existing
            || winner.base.is_some_and(|base| base < loser.data);
        match self.is_from_site()
            && is_write
            && !loser.is_expiry
            && winner.conflicts_with(loser.data)
        {
            true => ReplicaOutcome::Conflict,
            false => ReplicaOutcome::Ignored,
        }
    }

    /// Returns the outcome of a `null` version that a later one in `record` has superseded.
    pub(super) fn lost_to_null(&self, record: Option<&ObjectRow>) -> ReplicaOutcome {
        let is_write = !matches!(self.change.kind, EventKind::Existing | EventKind::ExpireMarker);
        match self.is_from_site()
            && is_write
            && self.change.null_term.is_some()
            && self.crosses_terms(record)
        {
            true => ReplicaOutcome::Conflict,
            false => ReplicaOutcome::Ignored,
        }
    }

    fn crosses_terms(&self, record: Option<&ObjectRow>) -> bool {
        let received = self.change.null_term.unwrap_or(self.term);
        record.and_then(null_term_of).is_some_and(|term| term != received)
    }

    /// Returns whether the sender may lack the unversioned state or the `null` version of `record`.
    fn has_undelivered(&self, record: Option<&ObjectRow>) -> bool {
        let outbox = record.and_then(OutboxRow::outbox);
        outbox.zip(self.to_sender).is_some_and(|(outbox, id)| outbox.is_pending(id, None))
    }

    /// Checks that the change may replace the unversioned state with the stamp `replaced`.
    pub(super) fn check_saved(
        &self,
        record: Option<&ObjectRow>,
        replaced: ChangeStamp,
    ) -> Result<(), CatalogError> {
        let is_conflict = !replaced.is_zero() && self.change.stamps.conflicts_with(replaced);
        if is_conflict && self.has_undelivered(record) { Err(unsaved()) } else { Ok(()) }
    }

    /// Checks that the change may replace an older `null` version of `record`.
    pub(super) fn check_null_saved(&self, record: Option<&ObjectRow>) -> Result<(), CatalogError> {
        let null = record.and_then(VersionState::of).and_then(|state| state.null());
        let replaces = self.change.is_null && null.is_some_and(|null| null < self.change.name);
        if replaces && self.crosses_terms(record) && self.has_undelivered(record) {
            Err(unsaved())
        } else {
            Ok(())
        }
    }
}
