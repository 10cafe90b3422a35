//! The second copy of the settings and identities that MinIO has changed after a return to it. Nobody keeps
//! access that MinIO has withdrawn, and whatever it has not changed stays as the cluster has it.

use std::mem::discriminant;

use quorate_macros::boxed;
use quorate_registry::settings::SettingsChange;
use quorate_registry::{BucketRecord, RegistryError};
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::{LossKind, Migration};

use super::bucket_plan::BucketPlan;
use super::changed_settings::{BUCKET_SUBJECT, CONFIG_SUBJECT, identity_of};
use super::inventory::Inventory;
use super::start::{Migrator, owner_of};

impl Migrator<'_> {
    /// Gives `subjects` their state in `inventory`. It can be repeated.
    #[boxed]
    pub(super) async fn copy_again(
        &self,
        migration: &Migration,
        inventory: &mut Inventory,
        subjects: &[String],
    ) -> Result<(), ImportError> {
        let registry = self.registry();
        for name in &migration.buckets {
            let is_changed = subjects.contains(&format!("{BUCKET_SUBJECT} '{name}'"));
            let Some(bucket) = registry.bucket(name).filter(|_| is_changed) else { continue };
            let bucket = registry.change_settings(&bucket, SettingsChange::Policy(None)).await?;
            let Some(plan) = inventory.buckets.iter_mut().find(|it| it.name == bucket.name) else {
                continue;
            };
            plan.require_targets(&self.event_targets());
            match self.reconfigure(&bucket, plan).await {
                Err(RegistryError::Refused { reason } | RegistryError::Lockless { reason }) => {
                    plan.drop_setting(LossKind::Access, "changed settings", &reason);
                }
                result => result?,
            }
        }
        let has_new_config = subjects.iter().any(|it| it == CONFIG_SUBJECT);
        // MinIO's variables, which may restrict the origins, are unknown here.
        if has_new_config && inventory.config.restricts_origins() {
            inventory.config.apply(registry).await?;
        }
        let outdated: Vec<_> = subjects.iter().filter_map(|it| identity_of(it)).collect();
        let identities = inventory.identities.as_mut();
        let Some(plan) = identities.filter(|_| has_new_config || !outdated.is_empty()) else {
            return Ok(());
        };
        plan.select(&outdated);
        let owner = &owner_of(registry, None)?.owner;
        self.check_identities(plan, owner, &outdated).await?;
        self.store_identities(&plan.request, owner, &outdated).await
    }

    async fn reconfigure(
        &self,
        bucket: &BucketRecord,
        plan: &BucketPlan,
    ) -> Result<(), RegistryError> {
        let mut bucket = self.subscribe_migrated(bucket, &plan.notifications).await?;
        for removal in [
            SettingsChange::Tags(<_>::default()),
            SettingsChange::Lifecycle(Vec::new(), <_>::default()),
            SettingsChange::Encryption(None),
            SettingsChange::Quota(<_>::default()),
        ] {
            if plan.changes.iter().all(|it| discriminant(it) != discriminant(&removal)) {
                bucket = self.registry().change_settings(&bucket, removal).await?;
            }
        }
        self.configure(bucket, plan).await.map(drop)
    }
}
