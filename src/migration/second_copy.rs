//! The second copy of the settings and identities that MinIO has changed since the takeover. It replaces
//! only the changed ones, and the root user's service accounts that MinIO has disabled.

use std::mem::discriminant;

use quorate_admin::admin_api::{IamPlan, ImportedKind};
use quorate_catalog::MIGRATION_TARGET;
use quorate_macros::boxed;
use quorate_registry::identities::{Account, IdentityKind};
use quorate_registry::settings::SettingsChange;
use quorate_registry::{BucketRecord, RegistryError};
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::{LossKind, Migration, Stage};

use super::bucket_plan::BucketPlan;
use super::changed_settings::{
    BUCKET_SUBJECT, CONFIG_SUBJECT, begin_copy, changed, identity_of, note_namesakes, subject_of,
    was_copied,
};
use super::inventory::Inventory;
use super::start::{Migrator, identity_error, owner_of};

/// Limits `plan` to those of `subjects` that can be stored without touching the own identities of `account`.
/// Returns the earlier copies among `subjects`, which must first lose their rights.
fn narrow(
    plan: &mut IamPlan,
    migration: &Migration,
    account: &Account,
    subjects: &[String],
) -> Vec<(ImportedKind, String)> {
    let mut copies = Vec::new();
    for (subject, _) in migration.fingerprints.iter() {
        let Some((kind, name)) = identity_of(subject) else { continue };
        // The secret identifies a user from an interrupted copy, whose rights the source may have revoked since.
        if was_copied(migration, subject)
            || kind == ImportedKind::User && plan.has_copy_of_user(account, &name)
        {
            copies.push((kind, name));
        }
    }
    let selected = Vec::from_iter(subjects.iter().filter_map(|it| identity_of(it)));
    let (outdated, new): (Vec<_>, Vec<_>) =
        selected.iter().cloned().partition(|it| copies.contains(it));
    plan.report_orphans(&new, account);
    // This precedes the selection, because a changed identity may depend on an unchanged namesake.
    plan.skip_namesakes(account, &copies);
    plan.select(&selected, account);
    outdated
}

/// Returns those of `subjects` that have no `outdated` copy, and get no copy from `plan`.
fn uncopied(
    plan: &IamPlan,
    account: &Account,
    subjects: &[String],
    outdated: &[(ImportedKind, String)],
) -> Vec<(ImportedKind, String)> {
    let mut left_out = plan.left_out(account);
    left_out.retain(|it| subjects.contains(&subject_of(it.0, &it.1)) && !outdated.contains(it));
    left_out
}

impl Migrator<'_> {
    /// Gives `subjects` their state in `inventory`. It can be repeated. Without subjects, it only lists in
    /// `inventory` the changed identities that conflict with those of this cluster.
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
            Some(plan) if subjects.is_empty() => {
                let pending = changed(migration, Some(&inventory.fingerprints));
                self.list_conflicts(migration, plan, &pending);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Lets the operator see the losses before accepting them. A failure must not keep the comparison from
    /// recording the changes, and recurs in the acceptance.
    fn list_conflicts(&self, migration: &Migration, plan: &mut IamPlan, pending: &[String]) {
        if pending.iter().any(|it| identity_of(it).is_some())
            && let Ok(credential) = owner_of(self.registry(), None)
            && let Ok(account) = self.registry().account(&credential.owner)
        {
            narrow(plan, migration, &account, pending);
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
        let mut outdated = narrow(plan, migration, &account, subjects);
        self.check_identities(plan, owner, &outdated).await?;
        let namesakes = uncopied(plan, &account, subjects, &outdated);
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
        let labels = Vec::from_iter(stored.iter().map(|subject| format!("{subject}: ")));
        let record = |it: &mut Migration| {
            note_namesakes(it, &namesakes);
            begin_copy(it, &stored);
            // The operator may have resolved a conflict that a comparison has listed.
            it.not_kept.retain(|loss| labels.iter().all(|label| !loss.starts_with(label)));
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use quorate_admin::admin_api::ImportedKind::{AccessKey, Group, User};
    use quorate_admin::admin_api::{IamPlan, ImportedKind};
    use quorate_base::env::{OsEntropy, UnixMillis};
    use quorate_minio::iam_export::Export;
    use quorate_registry::identities::{
        Account, AccountEdit, IdentityKind, NewAccessKey, PolicyId, Secret,
    };
    use quorate_registry::settings::policy::IdentityPolicy;
    use quorate_sync::bucket_import::migration::{DirectorySpec, Migration, SourceSpec};

    use super::{begin_copy, narrow, note_namesakes, subject_of, uncopied};

    /// Returns the plan for an export that has these files, by name.
    fn plan_of(files: &Value) -> IamPlan {
        let export = Export::from_files(|name| {
            Ok(Some(files.get(name).map_or_else(|| "{}".to_owned(), Value::to_string).into_bytes()))
        });
        IamPlan::new(&export.unwrap(), "minioadmin")
    }

    fn source_user(secret: &str) -> Value {
        json!({"secretKey": secret, "status": "enabled"})
    }

    fn source_key(parent: &str) -> Value {
        json!({"parent": parent, "secretKey": "source-secret", "status": "on"})
    }

    fn account_with(fill: impl FnOnce(&mut AccountEdit<'_>)) -> Account {
        let entropy = OsEntropy::new();
        let mut edit = AccountEdit::trial(UnixMillis(1), &entropy);
        fill(&mut edit);
        Account::clone(&edit)
    }

    fn add_key(edit: &mut AccountEdit<'_>, user: Option<&str>, id: &str, secret: &str) {
        let (user, id) = (user.map(str::to_owned), Some(id.to_owned()));
        let secret = Some(Secret(secret.to_owned()));
        edit.create_key(NewAccessKey { user, id, secret, ..NewAccessKey::default() }).unwrap();
    }

    fn add_writer(edit: &mut AccountEdit<'_>, kind: IdentityKind, name: &str) {
        edit.create_like_minio(kind, name).unwrap();
        edit.attach_policy(kind, name, &PolicyId::Builtin("readwrite".to_owned())).unwrap();
    }

    fn add_user(edit: &mut AccountEdit<'_>, name: &str, secret: &str) {
        add_writer(edit, IdentityKind::User, name);
        add_key(edit, Some(name), name, secret);
    }

    /// Returns a migration that has the digests of `known`.
    fn migration_of(known: &[(ImportedKind, &str)]) -> Migration {
        let source = SourceSpec::Directory(DirectorySpec::default());
        let mut migration = Migration::new(source, UnixMillis(1));
        migration.fingerprints = known.iter().map(|it| (subject_of(it.0, it.1), 1)).collect();
        migration
    }

    fn skipped(plan: &IamPlan) -> Vec<&str> {
        plan.skipped.iter().map(|it| it.name.as_str()).collect()
    }

    #[test]
    fn half_copied_user_loses_the_rights_that_the_source_has_revoked() {
        let account = account_with(|edit| {
            add_user(edit, "ada", "source-secret");
            add_user(edit, "bob", "local-secret");
        });
        let user = source_user("source-secret");
        let mut plan = plan_of(&json!({"users.json": {"ada": user, "bob": user}}));
        let (mut migration, subjects) =
            (migration_of(&[]), ["ada", "bob"].map(|it| subject_of(User, it)));
        begin_copy(&mut migration, &Vec::from_iter(&subjects));

        let outdated = narrow(&mut plan, &migration, &account, &subjects);

        assert_eq!(outdated, [(User, "ada".to_owned())]);
        assert!(
            matches!(&plan.request.users[..], [it] if it.name == "ada" && it.policies.is_empty())
        );
        assert_eq!(skipped(&plan), ["bob"]);
    }

    #[test]
    fn changed_identities_do_not_get_the_rights_of_unchanged_namesakes() {
        let account = account_with(|edit| {
            add_user(edit, "ada", "local-secret");
            add_writer(edit, IdentityKind::Group, "staff");
        });
        let user = source_user("source-secret");
        let mut plan = plan_of(&json!({
            "users.json": {"ada": user, "bob": user},
            "groups.json": {"staff": {"status": "enabled", "members": ["bob"]}},
            "svcaccts.json": {"robot": source_key("ada")},
        }));
        let mut migration = migration_of(&[(User, "ada"), (Group, "staff")]);
        note_namesakes(&mut migration, &[(User, "ada".to_owned()), (Group, "staff".to_owned())]);
        let subjects = [subject_of(User, "bob"), subject_of(AccessKey, "robot")];

        let outdated = narrow(&mut plan, &migration, &account, &subjects);

        assert!(outdated.is_empty());
        assert_eq!(skipped(&plan), ["staff", "ada", "bob", "robot"]);
    }

    #[test]
    fn service_account_replaces_only_its_own_copy() {
        let account = account_with(|edit| {
            add_key(edit, None, "copied", "former-secret");
            add_key(edit, None, "robot", "local-secret");
        });
        let key = source_key("minioadmin");
        let mut plan = plan_of(&json!({"svcaccts.json": {"copied": key, "robot": key}}));
        let subjects = ["copied", "robot"].map(|it| subject_of(AccessKey, it));

        narrow(&mut plan, &migration_of(&[(AccessKey, "copied")]), &account, &subjects);

        assert_eq!(skipped(&plan), ["robot"]);
    }

    #[test]
    fn identity_that_was_left_out_does_not_claim_its_name() {
        let mut account = account_with(|edit| add_writer(edit, IdentityKind::Group, "staff"));
        let mut plan = plan_of(&json!({
            "users.json": {"bob": source_user("source-secret")},
            "groups.json": {"staff": {"status": "enabled", "members": ["bob"]}},
        }));
        let subjects = [subject_of(User, "bob"), subject_of(Group, "staff")];
        let outdated = narrow(&mut plan, &migration_of(&[]), &account, &subjects);
        let mut migration = migration_of(&[(User, "bob"), (Group, "staff")]);
        note_namesakes(&mut migration, &uncopied(&plan, &account, &subjects, &outdated));

        account = account_with(|edit| add_user(edit, "bob", "local-secret"));
        plan = plan_of(&json!({"users.json": {"bob": source_user("source-secret")}}));
        let outdated = narrow(&mut plan, &migration, &account, &subjects[..1]);

        assert!(outdated.is_empty());
        assert_eq!(skipped(&plan), ["bob"]);
    }

    #[test]
    fn members_do_not_get_the_inline_policies_of_a_namesake() {
        let allow = r#"{"Version": "2012-10-17",
            "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}"#;
        let account = account_with(|edit| {
            edit.create_like_minio(IdentityKind::Group, "staff").unwrap();
            let document = IdentityPolicy::parse(allow).unwrap();
            edit.put_inline_policy(IdentityKind::Group, "staff", "all", document).unwrap();
        });
        let mut plan = plan_of(&json!({"groups.json": {"staff": {"status": "enabled"}}}));

        plan.skip_namesakes(&account, &[]);

        assert_eq!(skipped(&plan), ["staff"]);
    }
}
