//! The second copy of the settings and identities that MinIO has changed since the takeover. It replaces
//! only the changed ones, and the root user's service accounts that MinIO has disabled.

use std::mem::discriminant;

use quorate_admin::admin_api::{IamPlan, ImportedKind};
use quorate_catalog::MIGRATION_TARGET;
use quorate_macros::boxed;
use quorate_registry::identities::IdentityKind;
use quorate_registry::settings::SettingsChange;
use quorate_registry::{BucketRecord, RegistryError};
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::{LossKind, Migration, Stage};

use super::bucket_plan::BucketPlan;
use super::changed_settings::{
    BUCKET_SUBJECT, CONFIG_SUBJECT, begin_copy, identity_of, note_namesakes, was_begun, was_copied,
};
use super::inventory::Inventory;
use super::start::{Migrator, identity_error, owner_of};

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
        let known: Vec<_> = subjects.iter().filter(|it| was_copied(migration, it)).collect();
        self.importer.edit_migration(Stage::Running, &|it| begin_copy(it, &known)).await?;
        for name in &migration.buckets {
            let is_changed = subjects.contains(&format!("{BUCKET_SUBJECT} '{name}'"));
            let plan = inventory.buckets.iter_mut().find(|it| it.name.as_str() == name);
            let is_due = is_changed && !plan.as_ref().is_some_and(|it| it.is_unreadable);
            // A client may have deleted the bucket, and created another with its name.
            let is_copy = |it: &BucketRecord| {
                self.importer.status(it).is_some_and(|it| it.target == MIGRATION_TARGET)
            };
            let bucket = registry.bucket(name).filter(|it| is_due && is_copy(it));
            let Some(bucket) = bucket else { continue };
            let bucket = registry.change_settings(&bucket, SettingsChange::Policy(None)).await?;
            let Some(plan) = plan else { continue };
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
        match &mut inventory.identities {
            Some(plan) if has_new_config || subjects.iter().any(|it| identity_of(it).is_some()) => {
                self.copy_identities(migration, plan, subjects).await
            }
            _ => Ok(()),
        }
    }

    async fn copy_identities(
        &self,
        migration: &Migration,
        plan: &mut IamPlan,
        subjects: &[String],
    ) -> Result<(), ImportError> {
        let owner = &owner_of(self.registry(), None)?.owner;
        let account = self.registry().account(owner).map_err(identity_error)?;
        let known = subjects.iter().filter(|it| was_copied(migration, it));
        let mut outdated: Vec<_> = known.filter_map(|it| identity_of(it)).collect();
        // The secret identifies a user from an interrupted copy, whose rights the source may have revoked since.
        let begun =
            subjects.iter().filter(|it| was_begun(migration, it)).filter_map(|it| identity_of(it));
        outdated.extend(
            begun.filter(|it| it.0 == ImportedKind::User && plan.has_copy_of_user(&account, &it.1)),
        );
        let mut selected = Vec::from_iter(subjects.iter().filter_map(|it| identity_of(it)));
        plan.select(&selected, &account);
        selected.retain(|it| !outdated.contains(it));
        plan.report_orphans(&selected, &account);
        let namesakes = plan.skip_namesakes(&account, &outdated);
        self.check_identities(plan, owner, &outdated).await?;
        // The holders of a policy that can no longer be kept must not get a built-in one in its place.
        let mut lost = plan.skipped.clone();
        lost.retain(|it| {
            it.kind == ImportedKind::Policy && outdated.contains(&(it.kind, it.name.clone()))
        });
        for policy in lost.iter().filter_map(|it| account.policy_by_name(&it.name).ok()) {
            outdated.extend(account.holders_of(policy).filter_map(|it| match it.kind {
                IdentityKind::User => Some((ImportedKind::User, it.name.clone())),
                IdentityKind::Group => Some((ImportedKind::Group, it.name.clone())),
                IdentityKind::Role => None,
            }));
        }
        let is_stored = |(kind, name): (ImportedKind, String)| {
            plan.skipped.iter().all(|it| (it.kind, &it.name) != (kind, &name))
        };
        let stored: Vec<_> =
            subjects.iter().filter(|it| identity_of(it).is_some_and(is_stored)).collect();
        let record = |it: &mut Migration| {
            note_namesakes(it, &namesakes);
            begin_copy(it, &stored);
        };
        self.importer.edit_migration(Stage::Running, &record).await?;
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
