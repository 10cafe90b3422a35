//! Delivery of the changes in the row of one version.

use crate::handles::ChangeDelivery;
use quorate_catalog::stored::{Entry, VersionRow, parse_version_key};
use quorate_catalog::{CatalogError, PendingChange, VersionName};
use quorate_cluster::tables::RowKey;
use quorate_registry::backup::TargetRole;
use quorate_registry::settings::{EventKind, Purpose, Subscription};

use super::drain::{DrainError, KeyDrain};

impl KeyDrain {
    /// Delivers and acknowledges the changes in the row of a version.
    pub(super) async fn drain_version(&mut self, row: &RowKey) -> Result<(), DrainError> {
        let Some((_, name)) = parse_version_key(&row.sort) else { return Ok(()) };
        let outbox = self.read_outbox::<VersionRow>(row).await?;
        self.observed = outbox.sequencer;
        let changes: Vec<_> =
            outbox.pending(self.lane.subscription).filter_map(Entry::change).collect();
        for change in changes {
            if change.summary.is_pending_link() {
                if self.catalog.exact_replication().is_link_overdue(&change) {
                    Box::pin(self.catalog.exact_replication().finish_link(
                        &self.bucket,
                        &self.key,
                        name,
                    ))
                    .await?;
                }
                // The acknowledgement of a later change would remove the link, so it waits for a sweep.
                return Ok(());
            }
            let kind = change.summary.kind;
            let is_deletion = kind.is_deletion()
                || (kind == EventKind::Existing && self.backup_target().is_some());
            if !is_deletion {
                self.deliver(&change, Some(name)).await?;
            } else if self.is_version_deleted(name).await? {
                Box::pin(self.deliver_deletion(change.clone(), name)).await?;
            }
            self.acknowledge::<VersionRow>(row, change.sequencer, None).await?;
        }
        Ok(())
    }

    /// Returns the lane's subscription, if it belongs to a replication target.
    fn backup_target(&self) -> Option<&Subscription> {
        let subscription = self.bucket.settings.subscriptions.get(self.lane.subscription);
        subscription.filter(|it| it.purpose() == Purpose::Replication)
    }

    /// Returns whether the deletion in a version's row took effect. A concurrent change of the
    /// current version, such as a legal hold, makes the deletion void.
    async fn is_version_deleted(&self, name: VersionName) -> Result<bool, CatalogError> {
        Box::pin(self.catalog.finish_current_deletion(&self.bucket, &self.key)).await?;
        Ok(!Box::pin(self.catalog.still_exists(&self.bucket, &self.key, name)).await?)
    }

    /// Delivers the deletion or the withdrawal of a version, so that a replication target ends up with
    /// the same current version.
    async fn deliver_deletion(
        &mut self,
        mut change: PendingChange,
        name: VersionName,
    ) -> Result<(), DrainError> {
        // A target also retains a version that it has locked.
        let is_retained = change.summary.kind == EventKind::Existing
            || !self.try_deliver(&change, Some(name)).await?;
        let Some(target) = self.backup_target() else { return Ok(()) };
        let (rules, role) =
            (target.replication_rules(), self.catalog.registry().target_role(target));
        let survivor = self
            .catalog
            .exact_replication()
            .read_survivor(&self.bucket, (&self.key, name), rules)
            .await?;
        change.summary.kind = EventKind::Existing;
        if is_retained && (survivor.is_some() || role.is_some_and(TargetRole::is_backup)) {
            self.try_deliver(&change, Some(name)).await?;
        }
        // The target may have expired this version while it was hidden.
        if let Some(survivor) = survivor.filter(|it| it.was_hidden && it.selected.is_some()) {
            change.summary.version = survivor.selected;
            if !self.try_deliver(&change, None).await? {
                self.record_failure(&change, Some(name)).await?;
            }
        }
        Ok(())
    }
}
