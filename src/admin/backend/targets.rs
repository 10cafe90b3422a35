//! The reports on targets, their tests and their removal.

use std::sync::Arc;

use crate::admin_api::{AdminError, DeleteQuery, ErrorKind, TargetInfo, TargetTest, TargetUse};
use quorate_base::types::counted;
use quorate_delivery::{BacklogReport, ChangeDelivery};
use quorate_registry::backup::backup_label;
use quorate_registry::settings::{BucketSettings, Purpose};
use quorate_registry::{BucketRecord, RegistryError, Target, TargetError};
use quorate_sync::bucket_replication::describe_rejections;

use super::control::AdminBackend;

/// The maximum number of buckets that a refused removal lists.
const LISTED_USES_MAX: usize = 20;

impl AdminBackend {
    async fn backlog_report(&self) -> Result<BacklogReport, AdminError> {
        if !self.node.registry.has_subscriptions() {
            return Ok(BacklogReport::default());
        }
        self.node.catalog.outboxes().backlogs(None).await.map_err(|error| self.catalog_error(error))
    }

    /// Returns the subscriptions of `buckets` to a target, with their backlogs.
    fn uses_of(
        &self,
        name: &str,
        buckets: &[Arc<BucketRecord>],
        report: &BacklogReport,
    ) -> Vec<TargetUse> {
        let (now, mut uses) = (self.node.clock.wall(), Vec::new());
        for bucket in buckets {
            let subscriptions = bucket.settings.subscriptions.iter();
            for own in subscriptions.filter(|it| it.target == name && it.purpose() != Purpose::Site)
            {
                // The changes that an import retains are never delivered, so they are no backlog.
                let mut backlogs =
                    report.backlogs.iter().filter(|_| own.purpose() != Purpose::Import);
                let backlog =
                    backlogs.find(|it| (it.bucket, it.subscription) == (bucket.id, own.id));
                let oldest = backlog.and_then(|it| it.oldest).unwrap_or(now);
                uses.push(TargetUse {
                    bucket: bucket.name.to_string(),
                    purpose: own.purpose(),
                    pending: backlog.map_or(0, |it| it.pending),
                    lag_seconds: now.0.saturating_sub(oldest.0) / 1000,
                    last_error: backlog
                        .and_then(|it| it.error.clone())
                        .or_else(|| describe_rejections(&self.node.registry, bucket, own)),
                });
            }
        }
        uses
    }

    /// Removes a bucket's notification and replication rules for a target.
    async fn unsubscribe(&self, bucket: &BucketRecord, name: &str) -> Result<(), AdminError> {
        let edit = |settings: &mut BucketSettings| {
            for purpose in [Purpose::Notification, Purpose::Replication] {
                let others = settings.subscriptions.of(purpose).filter(|it| it.target != name);
                let others = others.map(|it| (it.target.clone(), it.rules.clone())).collect();
                settings.subscriptions.replace(purpose, others);
            }
            Ok(())
        };
        match Box::pin(self.node.registry.change_settings_fenced(bucket, edit)).await {
            Ok(_) | Err(RegistryError::NoSuchBucket) => Ok(()),
            Err(error) => Err(self.registry_error(error)),
        }
    }
}

/// Returns the error that shows what the removal of a target would lose.
fn still_in_use(name: &str, uses: &[TargetUse]) -> AdminError {
    let pending = counted(uses.iter().map(|it| it.pending).sum(), "pending change");
    let mut message = format!(
        "cannot remove the target '{name}': its removal would discard {pending} and delete the \
         rules of these buckets:"
    );
    for TargetUse { bucket, purpose, pending, .. } in uses.iter().take(LISTED_USES_MAX) {
        message += &format!(" {bucket} ({}, {pending} pending)", purpose.name());
    }
    if uses.len() > LISTED_USES_MAX {
        message += &format!(" and {} more", uses.len() - LISTED_USES_MAX);
    }
    AdminError::new(ErrorKind::Dangerous, message).next(format!(
        "to keep the backlog, change the address with 'quorate target set {name} --url URL'; to \
         discard it, run 'quorate target remove {name} --force'"
    ))
}

impl AdminBackend {
    /// Returns the reports on these targets.
    pub(super) async fn describe_targets(
        &self,
        targets: &[Arc<Target>],
    ) -> Result<Vec<TargetInfo>, AdminError> {
        let (report, mut buckets) = (self.backlog_report().await?, self.node.registry.buckets());
        buckets.retain(|bucket| !bucket.settings.subscriptions.is_empty());
        let peers = self.node.coordinator.peers();
        let silent: Vec<String> = report.unresponsive.iter().map(|it| peers.name_of(*it)).collect();
        let describe = |target: &Arc<Target>| {
            TargetInfo::new(
                target,
                &self.node.registry,
                self.uses_of(&target.name, &buckets, &report),
                silent.clone(),
            )
        };
        Ok(targets.iter().map(describe).collect())
    }

    /// Tests a target from this node.
    pub(super) async fn test_target(&self, target: &Arc<Target>) -> Result<TargetTest, AdminError> {
        let not_started = || AdminError::new(ErrorKind::Unavailable, "the node is still starting");
        let notifier = self.node.notifier().ok_or_else(not_started)?;
        let replicator = self.node.replicator().ok_or_else(not_started)?;
        let started = self.node.clock.monotonic();
        let error = match notifier.test(target).await {
            Ok(()) => replicator.test_uploads(target).await.err(),
            Err(error) => Some(error),
        };
        let duration = self.node.clock.monotonic().since(started);
        Ok(TargetTest {
            name: target.name.clone(),
            node: self.node.name.clone(),
            ok: error.is_none(),
            duration_ms: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
            error,
        })
    }

    /// Removes a target. With `query.force`, it also removes the rules that use the target.
    pub(super) async fn remove_target(
        &self,
        name: &str,
        query: DeleteQuery,
    ) -> Result<(), AdminError> {
        let buckets = self.node.registry.buckets_using_target(name);
        let plan = self.node.registry.backup_plan();
        if plan.is_some_and(|plan| plan.copies.keys().any(|it| backup_label(it) == name)) {
            let message = format!("cannot remove the target '{name}': it belongs to the backup");
            return Err(AdminError::new(ErrorKind::Conflict, message).next("quorate backup stop"));
        }
        let uses = self.uses_of(name, &buckets, &self.backlog_report().await?);
        // Without its origin, an importing bucket would report objects as missing.
        if let Some(TargetUse { bucket, .. }) = uses.iter().find(|it| it.purpose == Purpose::Import)
        {
            let message =
                format!("cannot remove the target '{name}': the bucket {bucket} imports from it");
            let next =
                format!("finish or cancel the import: quorate bucket import status {bucket}");
            return Err(AdminError::new(ErrorKind::Conflict, message).next(next));
        }
        if !uses.is_empty() && !query.force {
            return Err(still_in_use(name, &uses));
        }
        for bucket in &buckets {
            self.unsubscribe(bucket, name).await?;
        }
        let removed = self.node.registry.remove_target(name).await;
        removed.map_err(|error| self.target_error(error))
    }

    /// Converts an error of the registry.
    pub(super) fn target_error(&self, error: TargetError) -> AdminError {
        let (kind, next) = match &error {
            TargetError::NoSuchTarget(_) => (ErrorKind::NotFound, "quorate target list".to_owned()),
            TargetError::Exists(name) => {
                (ErrorKind::Conflict, format!("change it with 'quorate target set {name}'"))
            }
            TargetError::Invalid(_) => (ErrorKind::Invalid, String::new()),
            TargetError::Registry(error) => return self.registry_error(error.clone()),
        };
        AdminError::new(kind, error.to_string()).next(next)
    }
}
