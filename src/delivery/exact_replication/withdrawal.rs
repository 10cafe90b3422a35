//! The withdrawal of a version. A backup retains a version that its source has deleted, but that
//! version must not hide the source's current version, which would expire as a noncurrent one.
//!
//! # Invariants
//! 1. A withdrawal deletes nothing, and marks no object that the destination wrote itself.
//! 2. A key that has no version left at the source keeps its last current version at the backup.
//! 3. A mark is removed only by a lock that voided its deletion, or by a repair that read the version
//!    after the mark was set.

use std::sync::Arc;

use crate::handles::ExactReplication;
use quorate_base::causality::HybridTime;
use quorate_base::types::{Cut, Key};
use quorate_catalog::operations::{VersionUpdate, version_row};
use quorate_catalog::recording::{ReplicaEffect, VersionNote, is_replicated};
use quorate_catalog::stored::{ObjectRow, Outbox, VersionRow, VersionState};
use quorate_catalog::{
    CatalogError, ChangeSummary, DeliveryRequest, LegalHold, VersionId, VersionName, Withdrawal,
};
use quorate_cluster::tables::ReadDetail;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::backup::TargetRole;
use quorate_registry::settings::{EventKind, Purpose, ReplicationRule, SubscriptionId};

use super::change::{ReplicaChange, ReplicaOutcome, SourceState};
use super::digests::{VersionCoordinate, VersionStatus};
use super::merge::Incoming;
use super::outgoing::{VersionRows, deleted_in};
use super::receiver::{ReplicaReceiver, Step};
use super::versioned::holds_version;

/// The current version of a key from which another version was deleted.
pub(crate) struct Survivor {
    /// The version, if it is an object that the replication rules select.
    pub(crate) selected: Option<VersionId>,
    /// Whether the deleted version may have hidden this one.
    pub(crate) was_hidden: bool,
}

impl VersionRows {
    /// Returns the mark of the version, unless the version is current.
    pub(super) fn noncurrent_withdrawal(&self) -> Option<Withdrawal> {
        let (current, (name, _)) = (VersionState::of(self.record.as_ref()?)?, self.found.as_ref()?);
        self.row.as_ref()?.withdrawal().filter(|_| current.name != *name)
    }

    /// Returns the version to the state `cut`, in which it may not exist.
    pub(super) fn rewind(&mut self, cut: Cut) {
        let withdrawal = self.row.take().and_then(|row| row.withdrawal());
        self.found.take_if(|(_, contents)| !cut.includes(contents.lifetime(withdrawal)));
        if let Some((_, contents)) = &mut self.found
            && let Some((object, arrival)) = contents.object.as_mut().zip(contents.arrival.as_ref())
            && let Some(earlier) = arrival.attributes_at(cut.time)
        {
            // Only an explicit release ends a later hold at the backup when it is resumed.
            let released = object.lock.hold.map(|_| LegalHold::Off);
            (object.settings.tags, object.lock) = earlier.clone();
            object.lock.hold = object.lock.hold.or(released);
        }
    }

    /// Returns the mark that a subscriber receives. A site has the same versions and derives the same
    /// current one, but a backup may have more.
    pub(super) fn withdrawal_for(&self, purpose: Purpose) -> Option<Withdrawal> {
        match purpose {
            Purpose::Site => self.row.as_ref()?.withdrawal(),
            _ => self.noncurrent_withdrawal(),
        }
    }
}

impl<'a> ExactReplication<'a> {
    /// Returns the version that is current after the version `deleted` was deleted, if any is left.
    #[boxed('a)]
    pub(crate) async fn read_survivor(
        self,
        bucket: &BucketRecord,
        (key, deleted): (&Key, VersionName),
        rules: &[ReplicationRule],
    ) -> Result<Option<Survivor>, CatalogError> {
        let record = self.catalog.read_object_row(bucket, key).await?.row;
        let Some(state) = record.as_ref().and_then(VersionState::of) else { return Ok(None) };
        let rows = self.read_version_rows(bucket, (key, state.id()), ReadDetail::Record).await?;
        let object = rows.found.and_then(|(_, contents)| contents.object);
        let rule = object
            .and_then(|it| ReplicationRule::applicable(rules, key.as_str(), &it.settings.tags));
        Ok(Some(Survivor {
            selected: rule.map(|_| state.id()),
            was_hidden: state.name < deleted
                || rows.row.is_some_and(|it| it.withdrawal().is_some()),
        }))
    }

    /// Returns whether `version` is newer than a current object that `rules` select.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub async fn would_hide_current(
        self,
        bucket: &BucketRecord,
        version: &VersionCoordinate,
        rules: &[ReplicationRule],
    ) -> Result<bool, CatalogError> {
        let survivor = self.read_survivor(bucket, (&version.key, version.name), rules).await?;
        Ok(survivor.is_some_and(|it| it.was_hidden && it.selected.is_some()))
    }

    /// Queues the withdrawal of a version that only a target has. It writes no tombstone, so the version
    /// can still be restored from that target.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed('a)]
    pub async fn queue_withdrawal(
        self,
        bucket: &BucketRecord,
        version: &VersionCoordinate,
        target: SubscriptionId,
    ) -> Result<(), CatalogError> {
        let context = self.catalog.coordinator().context();
        let (id, times) = (Some(version.id()), (context.now(), context.clock.wall()));
        let edit = move |outbox: &mut Outbox| {
            outbox.push(times, vec![target], ChangeSummary::bare(EventKind::Existing, id));
            true
        };
        let row = version_row(bucket, &version.key, version.name);
        self.catalog.edit_outbox::<VersionRow>(bucket, &row, Arc::new(edit)).await
    }

    /// Completes the deletion or the withdrawal of a version, unless there is nothing to send.
    pub(super) async fn read_version_deletion(
        self,
        request: DeliveryRequest<'_>,
        mut change: ReplicaChange,
    ) -> Result<Option<ReplicaChange>, CatalogError> {
        let DeliveryRequest { bucket, key, subscription, .. } = request;
        let row = self
            .catalog
            .read_row_of_version(bucket, &version_row(bucket, key, change.name))
            .await?;
        let Some(row) = row.filter(|row| row.stored.is_none()) else { return Ok(None) };
        change.stamps = deleted_in(&row).unwrap_or_default();
        let Some(name) = request.withdrawn_version() else { return Ok(Some(change)) };
        let survivor = self.read_survivor(bucket, (key, name), subscription.replication_rules());
        // Expiry is not replicated, so it must not demote the newest version that the backup has.
        let survivor =
            survivor.await?.filter(|it| !change.stamps.is_expiry || it.selected.is_some());
        // A restore must know that a key has lost all its versions.
        let is_backup =
            self.catalog.registry().target_role(subscription) == Some(TargetRole::ExactBackup);
        let alone = (is_backup && !change.stamps.is_expiry).then_some(false);
        let hides_current = survivor.map(|it| it.was_hidden).or(alone);
        let state = hides_current.map(|hides_current| SourceState::Withdrawn { hides_current });
        Ok(state.map(|state| ReplicaChange { state, ..change }))
    }
}

impl Incoming {
    /// Returns the mark that the version's row must have. The sender read its state after `ticket`.
    pub(super) fn merged_withdrawal(
        &self,
        row: Option<&VersionRow>,
        ticket: HybridTime,
    ) -> Option<Withdrawal> {
        let (object, received) = (row.and_then(VersionRow::object), self.change.withdrawal);
        let survived = object.and_then(|it| it.stamps.as_ref()?.survived);
        let survived =
            survived.into_iter().chain(self.change.stamps.survived).map(|it| it.time).max();
        let is_repair = self.overrides && received.is_none();
        let local = row.and_then(VersionRow::withdrawal);
        let local = local.filter(|it| !is_repair || it.received >= Some(ticket));
        let [local, received] = [local, received].map(|mark| {
            mark.filter(|it| survived < Some(it.deleted) && object.is_none_or(|it| it.is_replica()))
        });
        // A sender that may not delete versions must not move their deletions in time either.
        if self.retains_versions { local.or(received) } else { local.max(received) }
    }
}

impl ReplicaReceiver<'_> {
    /// Removes the digests of the withdrawn versions from `statuses`.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed]
    pub async fn omit_withdrawn(
        &self,
        versions: &[VersionCoordinate],
        statuses: &mut [VersionStatus],
    ) -> Result<(), CatalogError> {
        for (version, status) in versions.iter().zip(statuses) {
            let row = version_row(self.bucket, &version.key, version.name);
            let row = self.catalog.read_row_of_version(self.bucket, &row).await?;
            if row.is_some_and(|it| it.withdrawal().is_some()) {
                status.digest = None;
            }
        }
        Ok(())
    }

    /// Makes a version that its source sends again survive its expiry at this backup. The backup's own
    /// sites and targets have the tombstone too, so overriding it here would not suffice.
    pub(super) async fn void_expiry(&self, incoming: &mut Incoming) -> Result<(), CatalogError> {
        let (bucket, change) = (self.bucket, &incoming.change);
        let is_resent = change.kind == EventKind::Existing && !incoming.is_from_site();
        let is_live =
            change.is_versioned && change.object().is_some() && change.withdrawal.is_none();
        if is_resent && is_live && is_replicated(bucket) {
            let row = version_row(bucket, &change.key, change.name);
            let row = self.catalog.read_row_of_version(bucket, &row).await?;
            let expiry = row.as_ref().and_then(deleted_in).filter(|it| it.is_expiry);
            let stamps = &mut incoming.change.stamps;
            stamps.survived = expiry.map(|it| it.data).or(stamps.survived);
        }
        Ok(())
    }

    /// Marks a version as withdrawn, even if it has yet to arrive.
    pub(super) async fn withdraw(
        &self,
        incoming: &Incoming,
        ticket: HybridTime,
    ) -> Result<ReplicaOutcome, CatalogError> {
        let ReplicaChange { key, name, stamps, .. } = &incoming.change;
        let record = self.catalog.read_object_row(self.bucket, key).await?.row;
        // Such a version was written here, or has no older version to hide.
        if holds_version(record.as_ref(), *name) {
            return Ok(ReplicaOutcome::Ignored);
        }
        let is_dated = !stamps.is_expiry || self.retains_versions;
        let received = is_dated.then(|| self.catalog.coordinator().context().now());
        let mut marked = incoming.clone();
        marked.change.withdrawal = Some(Withdrawal { deleted: stamps.data.time, received });
        let outcome = Box::pin(self.merge_mark(&Arc::new(marked), record.as_ref(), ticket)).await?;
        Box::pin(self.catalog.finish_current_deletion(self.bucket, key)).await?;
        Ok(outcome)
    }

    /// Stores the result of [`Incoming::merged_withdrawal`], and queues it for the bucket's sites.
    pub(super) async fn merge_mark(
        &self,
        incoming: &Arc<Incoming>,
        record: Option<&ObjectRow>,
        ticket: HybridTime,
    ) -> Result<ReplicaOutcome, CatalogError> {
        let shared = Arc::clone(incoming);
        let step = move |row: Option<&VersionRow>| {
            let merged = shared.merged_withdrawal(row, ticket);
            if merged == row.and_then(VersionRow::withdrawal) {
                return Ok(Step::Skip(ReplicaOutcome::Ignored));
            }
            let mut stored = row.and_then(|row| row.stored.clone());
            let undone = row.and_then(VersionRow::withdrawal).filter(|_| merged.is_none());
            let arrival = stored.as_mut().and_then(|it| it.arrival.as_mut());
            if let Some((arrival, deleted)) = arrival.zip(undone.and_then(Withdrawal::dated)) {
                arrival.revive(deleted.arrived, shared.now);
            }
            let effect = ReplicaEffect {
                kind: stored.is_some().then_some(EventKind::Existing),
                version: Some(shared.change.id()),
                deleted: row.and_then(deleted_in),
                note: Some(VersionNote::Withdrawal(merged)),
                ..ReplicaEffect::default()
            };
            Ok(Step::Write((VersionUpdate { source: VersionRow::source_of(row), stored }, effect)))
        };
        self.update_row_of(incoming, (incoming.change.name, record), ticket, Box::new(step)).await
    }
}
