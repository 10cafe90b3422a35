//! The merge of a version or a delete marker. The replica is stored in its own row, and then linked
//! by a round on the object record.

use std::sync::Arc;

use bytes::Bytes;

use quorate_base::causality::HybridTime;
use quorate_base::env::probe;
use quorate_catalog::operations::{
    OutgoingVersion, RecordUpdate, ReplicationParams, RowRead, VersionUpdate, version_row,
};
use quorate_catalog::recording::{Effect, Relay, ReplicaEffect, VersionNote};
use quorate_catalog::stored::{
    ObjectRow, OutboxRow, VersionContents, VersionLocation, VersionRow, VersionState, object_row,
    without_data,
};
use quorate_catalog::{CatalogError, VersionName};
use quorate_cluster::tables::{NewRow, ReadDetail, RowToChange, VersionOrder, era_of};
use quorate_registry::settings::EventKind;

use super::change::ReplicaOutcome;
use super::merge::{Decision, Incoming};
use super::pending_link::pending_link;
use super::receiver::{ReplicaReceiver, SkipReason, Step};
use super::unversioned::merge_in_record;

/// Returns whether an object record holds the data of the version `name`.
pub(super) fn holds_version(record: Option<&ObjectRow>, name: VersionName) -> bool {
    let state = record.and_then(VersionState::of);
    state.is_some_and(|it| it.name == name && it.location == VersionLocation::ObjectRecord)
}

/// An update of a version's row, with its meaning for subscribers.
pub(super) type RowUpdate = (VersionUpdate, ReplicaEffect);

/// A function that returns the meaning of a link, given the key's state and the linked row.
pub(super) type LinkEffect<'a> =
    dyn Fn(Option<VersionState>, &VersionRow) -> ReplicaEffect + Sync + 'a;

/// A function that decides how a received change updates a version row.
type RowStepFn = dyn Fn(Option<&VersionRow>) -> Result<Step<RowUpdate>, CatalogError> + Send + Sync;

impl ReplicaReceiver<'_> {
    /// Merges a version or a delete marker.
    pub(super) async fn merge_version(
        &self,
        incoming: &Arc<Incoming>,
        begun: HybridTime,
    ) -> Result<ReplicaOutcome, CatalogError> {
        let (key, name) = (&incoming.change.key, incoming.change.name);
        let record = self.catalog.read_object_row(self.bucket, key).await?.row;
        // Expiry is not replicated. The receiver decides, because the sender may no longer have the
        // expired version, by which the marker is recognized.
        let state = record.as_ref().and_then(VersionState::of);
        if state.is_some_and(|it| incoming.change.is_resynced_expiry_of(it.name)) {
            return Ok(ReplicaOutcome::Ignored);
        }
        let shared = Arc::clone(incoming);
        if holds_version(record.as_ref(), name) {
            let step = move |current: Option<&ObjectRow>, inline: &Bytes| {
                if !holds_version(current, name) {
                    return Err(CatalogError::Overtaken);
                }
                merge_in_record(&shared, current, inline)
            };
            return self.update_record(key, begun, Box::new(step)).await;
        }
        if incoming.is_superseded_null(record.as_ref()) {
            return Box::pin(self.discard_null(incoming))
                .await
                .map(|()| incoming.lost_to_null(record.as_ref()));
        }
        check_null_replacement(incoming, record.as_ref())?;
        // The sender has the version, so the version cannot enter the object record anymore.
        let seen = record.clone();
        let step = move |row: Option<&VersionRow>| merge_in_row(&shared, seen.as_ref(), row);
        let stored = self.update_row_of(incoming, (name, record.as_ref()), begun, Box::new(step));
        let outcome = Box::pin(stored).await?;
        if outcome == ReplicaOutcome::NeedsData {
            return Ok(outcome);
        }
        probe::crash_point("replica stored, not linked");
        // An earlier attempt may have stopped at any step, so a duplicate repeats all of them.
        let effect = |before: Option<VersionState>, row: &VersionRow| {
            link_effect(incoming, (before, outcome), row)
        };
        Box::pin(self.link(incoming, begun, &effect)).await?;
        Ok(outcome)
    }

    /// Runs a Paxos round on the row of the version `name`. `record` is the key's object record.
    pub(super) async fn update_row_of(
        &self,
        incoming: &Incoming,
        (name, record): (VersionName, Option<&ObjectRow>),
        begun: HybridTime,
        step: Box<RowStepFn>,
    ) -> Result<ReplicaOutcome, CatalogError> {
        let (bucket, key) = (self.bucket, &incoming.change.key);
        let latest = record.and_then(OutboxRow::outbox).map_or(0, |outbox| outbox.sequencer);
        let floor =
            self.catalog.coordinator().context().now().max(HybridTime(latest.saturating_add(1)));
        let recorder = self.catalog.change_recorder(bucket, key, floor);
        let (blank, reason) = (VersionRow::blank(bucket), SkipReason::new());
        let subject = RowToChange {
            row: &version_row(bucket, key, name),
            n: usize::from(bucket.n),
            era: era_of(bucket.epoch),
            begun,
            tombstone: blank.clone(),
            keeps_base: true,
        };
        let (shared, counter) = (reason.clone(), Arc::clone(&recorder));
        let update = move |current: Option<&VersionRow>, _: &Bytes| {
            let (VersionUpdate { source, stored }, effect) =
                shared.unless_skipped(step(current)?)?;
            let mut record = VersionRow { source, stored, ..blank.clone() };
            record.outbox = recorder.for_received_version((current, &record), &effect)?.stored();
            Ok(NewRow { record, inline: Bytes::new() })
        };
        let outcome = reason.outcome_of(self.catalog.update_row(subject, update).await)?;
        if outcome == ReplicaOutcome::Applied {
            counter.count_dropped();
        }
        Ok(outcome)
    }

    /// Runs the steps that follow the storing of a version's row.
    pub(super) async fn link(
        &self,
        incoming: &Arc<Incoming>,
        ticket: HybridTime,
        effect: &LinkEffect<'_>,
    ) -> Result<(), CatalogError> {
        let (key, name) = (&incoming.change.key, incoming.change.name);
        let linked = Box::pin(self.link_row(incoming, ticket, effect)).await?;
        Box::pin(self.catalog.finish_current_deletion(self.bucket, key)).await?;
        let Some(row) = linked else { return Ok(()) };
        Box::pin(self.clear_link((key, name), &row)).await
    }

    /// Makes the object record account for the row of the incoming version. The round changes the
    /// record's write even if the version is not the newest, which overtakes a concurrent search for
    /// the newest remaining version. Returns the row.
    async fn link_row(
        &self,
        incoming: &Arc<Incoming>,
        ticket: HybridTime,
        effect: &LinkEffect<'_>,
    ) -> Result<Option<VersionRow>, CatalogError> {
        let (catalog, bucket) = (&self.catalog, self.bucket);
        let (key, name) = (&incoming.change.key, incoming.change.name);
        let (row, replication) = (object_row(bucket, key), ReplicationParams::of(bucket));
        let begun = catalog.coordinator().context().now();
        let RowRead { row: record, inline, .. } =
            catalog.read::<ObjectRow>(&row, replication, ReadDetail::RecordAndBytes).await?;
        if incoming.is_superseded_null(record.as_ref()) {
            // The next attempt discards the row, and finds out whether this is a conflict.
            return Err(CatalogError::Overtaken);
        }
        check_null_replacement(incoming, record.as_ref())?;
        let row = catalog.read_row_of_version(bucket, &version_row(bucket, key, name)).await?;
        let contents = row.as_ref().and_then(|row| row.stored.clone());
        let contents = contents.filter(|it| it.is_null == incoming.change.is_null);
        let Some((linked, contents)) = row.as_ref().zip(contents) else { return Ok(row) };
        let withdrawal = incoming.merged_withdrawal(row.as_ref(), ticket);
        if withdrawal != row.as_ref().and_then(VersionRow::withdrawal) {
            Box::pin(self.merge_mark(incoming, record.as_ref(), ticket)).await?;
        }
        // A `null` version must replace an older one, and is demoted afterwards.
        let stays_below = withdrawal.is_some() && !contents.is_null;
        let before = record.as_ref().and_then(VersionState::of);
        let update = match (&record, before) {
            (Some(_), Some(before)) if before.name > name || stays_below => {
                let null = if contents.is_null { Some(name) } else { before.noncurrent_null };
                Link::Below(VersionState { noncurrent_null: null, has_others: true, ..before })
            }
            (Some(record), Some(version_state))
                if version_state.location == VersionLocation::ObjectRecord
                    && !(contents.is_null && version_state.is_null) =>
            {
                let outgoing = OutgoingVersion { record, version_state: &version_state, inline };
                let retained = catalog.store_version_row(bucket, key, outgoing, begun).await?;
                Link::Current(current_state(name, &contents, before, retained))
            }
            _ => Link::Current(current_state(name, &contents, before, None)),
        };
        let effect = effect(before, linked);
        let expected = record.map(|record| record.version.first_order());
        let step = move |current: Option<&ObjectRow>, inline: &Bytes| {
            if current.map(|row| row.version.first_order()) != expected {
                return Err(CatalogError::Overtaken);
            }
            let effect = Effect::Replica(Box::new(effect.clone()));
            Ok(Step::Write(RecordUpdate { effect, ..update.of(current, inline, &contents) }))
        };
        self.update_record(key, begun, Box::new(step)).await.map(|_| row)
    }

    /// Deletes the row of a superseded `null` version, which an earlier attempt may have stored.
    pub(super) async fn discard_null(&self, incoming: &Incoming) -> Result<(), CatalogError> {
        let update = |row: Option<&VersionRow>| {
            let row = row.filter(|row| row.stored.as_ref().is_some_and(|it| it.is_null));
            let source = row.ok_or(CatalogError::Superseded)?.source;
            Ok(VersionUpdate { source, stored: None })
        };
        let row = version_row(self.bucket, &incoming.change.key, incoming.change.name);
        let begun = self.catalog.coordinator().context().now();
        match self.catalog.update_version_row(self.bucket, &row, begun, update).await {
            Err(CatalogError::Superseded) => Ok(()),
            result => result,
        }
    }
}

/// The new versioning state of a key that has received a version.
enum Link {
    /// The received version becomes current.
    Current(VersionState),
    /// The current version stays.
    Below(VersionState),
}

impl Link {
    fn of(
        &self,
        current: Option<&ObjectRow>,
        inline: &Bytes,
        received: &VersionContents,
    ) -> RecordUpdate {
        match *self {
            Self::Current(state) => RecordUpdate {
                object: received.object.as_ref().map(without_data),
                written: Some(received.written),
                version_state: Some(state),
                ..RecordUpdate::default()
            },
            Self::Below(state) => RecordUpdate {
                version_state: Some(state),
                ..RecordUpdate::unchanged(current, inline)
            },
        }
    }
}

/// Returns the meaning of a link for subscribers. `stored` is the result of storing the version's row.
fn link_effect(
    incoming: &Incoming,
    (before, stored): (Option<VersionState>, ReplicaOutcome),
    row: &VersionRow,
) -> ReplicaEffect {
    // A change of the metadata has its event in the version's row, unless it brought the data.
    let is_new = incoming.body.is_some() || !incoming.change.kind.is_metadata_change();
    let is_duplicate = stored != ReplicaOutcome::Applied
        && before.is_some_and(|before| before.name >= incoming.change.name);
    // A new copy sends back the versions with which it is being filled. A plain target would take them
    // for new writes.
    let is_known = is_duplicate
        && incoming.is_from_site()
        && incoming.change.kind == EventKind::Existing
        && pending_link(row).is_none();
    // A duplicate may follow an interrupted attempt, but must not circulate between sites forever.
    let relay = match is_duplicate && incoming.change.is_relayed {
        true => incoming.is_from_site().then_some(Relay::Backfill),
        false => Some(incoming.relay(None)),
    }
    .filter(|_| is_new && !is_known);
    ReplicaEffect {
        kind: relay.map(|_| incoming.event_kind()),
        null_term: incoming.change.null_term.filter(|_| incoming.is_from_site()),
        relay: relay.unwrap_or_default(),
        version: Some(incoming.change.id()),
        object: row.object().cloned(),
        ..ReplicaEffect::default()
    }
}

fn current_state(
    name: VersionName,
    contents: &VersionContents,
    before: Option<VersionState>,
    retained: Option<VersionName>,
) -> VersionState {
    VersionState {
        name,
        is_null: contents.is_null,
        location: VersionLocation::OwnRow,
        noncurrent_null: before.and_then(|before| before.null()).filter(|_| !contents.is_null),
        replaced: retained,
        has_others: true,
    }
}

/// Prevents bucket replication from replacing a `null` version that may be locked. The lock is in
/// another row, so no single round could check it.
fn check_null_replacement(
    incoming: &Incoming,
    record: Option<&ObjectRow>,
) -> Result<(), CatalogError> {
    let null = record.and_then(VersionState::of).and_then(|state| state.null());
    let replaces = incoming.change.is_null && null.is_some_and(|it| it != incoming.change.name);
    let is_protected = incoming.lock_rule.is_some() || incoming.retains_versions;
    match replaces && is_protected && !incoming.is_from_site() {
        true => Err(CatalogError::Locked),
        false => incoming.check_null_saved(record),
    }
}

/// Returns the update of a version's row. `record` is the key's object record.
pub(super) fn merge_in_row(
    incoming: &Incoming,
    record: Option<&ObjectRow>,
    row: Option<&VersionRow>,
) -> Result<Step<RowUpdate>, CatalogError> {
    let mut effect =
        ReplicaEffect { version: Some(incoming.change.id()), ..ReplicaEffect::default() };
    let stored = match incoming.against_row(row)? {
        Decision::Keep(outcome) => return Ok(Step::Skip(outcome)),
        Decision::Amend(object) => {
            effect.changes_metadata = true;
            effect.relay = incoming.relay(Some(&object));
            let local = row.and_then(|row| row.stored.clone()).ok_or(CatalogError::Overtaken)?;
            incoming.amended(local, *object)
        }
        Decision::Replace(replaced) => {
            effect.null_term = incoming.change.null_term.filter(|_| incoming.is_from_site());
            effect.note = Some(VersionNote::PendingLink(match incoming.change.kind {
                // A backfill does not tell whether a lifecycle rule created the marker.
                EventKind::Existing if incoming.change.is_deletion() => EventKind::ExpireMarker,
                _ => incoming.event_kind(),
            }));
            match incoming.check_saved(record, replaced).map(|()| incoming.contents(replaced))? {
                Some(contents) => contents,
                None => return Ok(Step::Skip(ReplicaOutcome::NeedsData)),
            }
        }
    };
    let update = VersionUpdate { source: source_after(row), stored: Some(stored) };
    Ok(Step::Write((update, effect)))
}

/// Returns the source of a row that a received change replaces. Keeping the source of a copied row
/// makes the replicas reject a delayed copy of the same write.
pub(super) fn source_after(row: Option<&VersionRow>) -> VersionOrder {
    VersionRow::source_of(row).max(VersionRow::received_source())
}
