//! The copy, the target and the replication rule of one bucket. Each step can be repeated.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::Method;

use quorate_macros::boxed;
use quorate_network::client::s3::S3Request;
use quorate_registry::backup::{BackupCopy, BackupPlan, TargetRole, backup_label};
use quorate_registry::identities::Secret;
use quorate_registry::settings::{
    KvMode, Purpose, ReplicationRule, ReplicationRuleForm, Subscription,
};
use quorate_registry::{BucketRecord, Registry, Target};

use crate::bucket_replication::{Replicator, describe_differences};
use crate::target_clients::s3_client;

use super::setup::BackupError;

const RULE_ID: &str = "quorate-backup";

pub(super) fn subscription_of(bucket: &BucketRecord) -> Option<&Subscription> {
    bucket.settings.subscriptions.find(Purpose::Replication, &backup_label(bucket.name.as_str()))
}

fn rule(target: &Target, position: usize) -> ReplicationRule {
    let (delete_markers, existing_objects) = (Some(true), Some(true));
    let form = ReplicationRuleForm { has_filter: true, has_priority: true, ..<_>::default() };
    ReplicationRule {
        id: RULE_ID.to_owned(),
        arn: target.arn(),
        enabled: true,
        priority: 1,
        delete_markers: true,
        existing_objects: true,
        form: ReplicationRuleForm { position, delete_markers, existing_objects, ..form },
        ..ReplicationRule::default()
    }
}

/// Removes the rule and the target for the bucket with this name.
#[boxed]
pub(super) async fn withdraw(registry: &Registry, name: &str) -> Result<(), BackupError> {
    let target = backup_label(name);
    if let Some(bucket) = registry.bucket(name).filter(|it| subscription_of(it).is_some()) {
        registry.edit_replication(&bucket, &|rules| drop(rules.remove(&target))).await?;
    }
    if registry.target(&target).is_some() {
        registry.remove_target(&target).await?;
    }
    Ok(())
}

pub(super) struct Enrollment<'a> {
    pub(super) replicator: &'a Replicator,
    pub(super) plan: &'a BackupPlan,
    pub(super) bucket: &'a BucketRecord,
    pub(super) copy: &'a BackupCopy,
}

impl Enrollment<'_> {
    fn registry(&self) -> &Registry {
        self.replicator.catalog.registry()
    }

    fn target(&self) -> Target {
        let name = backup_label(self.bucket.name.as_str());
        let mut target = Target { name, ..self.plan.destination.clone() }.reserved_for(self.bucket);
        target.connection.role = Some(TargetRole::ExactBackup);
        if let Some(remote) = &mut target.s3 {
            remote.bucket.clone_from(&self.copy.bucket);
            if self.registry().site_name().is_none() {
                Target::NO_KEY.clone_into(&mut remote.access_key_id);
                remote.secret_access_key = Secret(Target::NO_KEY.to_owned());
            }
        }
        target
    }

    fn has_rule(&self) -> bool {
        let wanted = rule(&self.plan.destination, 0);
        let effect = |it: &ReplicationRule| {
            let options = (it.storage_class, it.kms_key.is_some(), it.form.replica_modifications);
            (
                it.covers(&wanted),
                it.delete_markers,
                it.version_deletions,
                it.existing_objects,
                options,
            )
        };
        let rules = subscription_of(self.bucket).map(Subscription::replication_rules);
        matches!(rules, Some([only]) if effect(only) == effect(&wanted))
    }

    /// Returns whether every change of the bucket goes to its copy.
    pub(super) fn is_in_force(&self) -> bool {
        let wanted = self.target();
        // The rule keeps its target when the bucket gets another owner.
        let is_equal = |it: Arc<Target>| {
            *it == Target { created: it.created, owners: it.owners.clone(), ..wanted.clone() }
        };
        self.has_rule() && self.registry().target(&wanted.name).is_some_and(is_equal)
    }

    /// Creates the copy unless it exists, and returns whether it is new. Object lock keeps its versioning
    /// enabled, whatever the source's key may do.
    async fn create_copy(&self, target: &Target) -> Result<bool, BackupError> {
        let Replicator { catalog, connector, .. } = self.replicator;
        let client = s3_client(
            &self.plan.connect(target),
            connector,
            &catalog.coordinator().context().clock,
        );
        let client = client.map_err(BackupError::other)?;
        let is_missing = match client.head_bucket().await {
            Err(error) if error.status() == Some(404) => true,
            found => found.map(|_| false)?,
        };
        if is_missing {
            let kv = if self.bucket.settings.kv == KvMode::Strong { "strong" } else { "siblings" };
            let request = S3Request::bucket(Method::PUT)
                .header("x-amz-bucket-object-lock-enabled", "true")
                .header("x-quorate-level", "strong")
                .header("x-quorate-kv", kv);
            client.execute(request).await?;
        }
        Ok(is_missing)
    }

    /// Returns whether the copy is still complete. Otherwise, a backfill has been started.
    #[boxed]
    pub(super) async fn establish(&self) -> Result<bool, BackupError> {
        let (registry, target) = (self.registry(), self.target());
        let is_created = self.create_copy(&target).await?;
        let stored = registry.target(&target.name);
        let replace = |it: &mut Target| {
            *it = Target { created: it.created, ..target.clone() };
            Ok(())
        };
        match stored {
            Some(_) => registry.update_target(&target.name, replace).await?,
            None => registry.add_target(target.clone()).await?,
        };
        let Some(subscription) = subscription_of(self.bucket).filter(|_| self.has_rule()) else {
            let add = |rules: &mut BTreeMap<String, Vec<ReplicationRule>>| {
                rules.remove(&target.name);
                let last = rules.values().flatten().map(|it| it.form.position + 1).max();
                rules.insert(target.name.clone(), vec![rule(&target, last.unwrap_or(0))]);
            };
            return Ok(registry.edit_replication(self.bucket, &add).await.map(|_| false)?);
        };
        let differences = describe_differences(&self.replicator.catalog, self.bucket, subscription);
        let is_complete = self.copy.is_complete && !is_created && differences.is_none();
        if !is_complete {
            registry.request_resync(self.bucket, &[subscription.id]).await?;
        }
        Ok(is_complete)
    }
}
