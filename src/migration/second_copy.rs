//! The second copy of the settings and identities that MinIO has changed since the takeover. It replaces
//! only the changed ones, and the root user's service accounts that MinIO has disabled.

use std::mem::discriminant;
use std::sync::Arc;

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
    BUCKET_SUBJECT, CONFIG_SUBJECT, Fingerprints, begin_copy, changed, identity_of, subject_of,
};
use super::inventory::Inventory;
use super::namesakes::{
    Name, conflicts_of, copies_in, is_builtin, own_dependents, release, skip_conflicts, strays_in,
};
use super::start::{Migrator, identity_error, owner_of};
use super::unrecorded::{keep_copies, note_copies};

/// Limits `plan` to those of `subjects` that can be stored without touching the own identities of `account`.
/// Returns the earlier copies that must first lose their rights.
fn narrow(
    plan: &mut IamPlan,
    migration: &Migration,
    account: &Account,
    subjects: &[String],
) -> Vec<Name> {
    let copies = copies_in(account, migration, &plan.request);
    let mut selected = Vec::from_iter(subjects.iter().filter_map(|it| identity_of(it)));
    let (mut outdated, new): (Vec<_>, Vec<_>) =
        selected.iter().cloned().partition(|it| copies.contains(it));
    plan.report_orphans(&new, account);
    let conflicts = conflicts_of(&mut plan.request, account, &copies);
    // A change cannot reach a namesake, so the copies that depend on it would keep revoked rights.
    let known = plan.skipped.len();
    skip_conflicts(plan, &new.into_iter().filter(|it| conflicts.contains(it)).collect());
    let dependents = plan.skipped.iter().skip(known).map(|it| (it.kind, it.name.clone()));
    outdated.extend(dependents.filter(|it| copies.contains(it) && !selected.contains(it)));
    // This precedes the selection, because a changed identity may depend on an unchanged namesake.
    skip_conflicts(plan, &conflicts);
    // The holders would otherwise get the built-in policy in place of the source's.
    let missing = plan.request.policies.iter().filter(|it| is_builtin(account, &it.name));
    selected.extend(missing.map(|it| (ImportedKind::Policy, it.name.clone())));
    plan.select(&selected, account);
    outdated
}

/// Removes the conflicts of `subjects` that a comparison has listed, and that the operator has since resolved.
fn forget_conflicts(migration: &mut Migration, plan: &IamPlan, subjects: &[String]) {
    for subject in subjects {
        let Some((kind, name)) = identity_of(subject) else { continue };
        if plan.skipped.iter().all(|it| it.kind != kind || it.name != name) {
            let label = format!("{subject}: ");
            migration.not_kept.retain(|loss| !loss.starts_with(&label));
        }
    }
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
        // An unreadable account proves no copy, and must not block the acceptance.
        let (account, mut known) = (self.owner_account().ok(), migration.clone());
        let differing = account
            .as_ref()
            .zip(inventory.identities.as_ref())
            .map(|(account, plan)| note_copies(&mut known, account, &plan.request));
        differing.into_iter().flatten().for_each(|it| inventory.lose(LossKind::Access, it));
        let begin = |it: &mut Migration| {
            keep_copies(it, &known);
            begin_copy(it, subjects);
        };
        self.importer.edit_migration(Stage::Running, &begin).await?;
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
        let (now, Some(plan)) = (&inventory.fingerprints, &mut inventory.identities) else {
            return Ok(());
        };
        let mut pending = changed(migration, Some(now));
        let has_identities =
            |subjects: &[String]| subjects.iter().any(|it| identity_of(it).is_some());
        let outdated = match &account {
            _ if has_new_config || has_identities(subjects) => {
                self.copy_identities(&known, plan, (subjects, now)).await?
            }
            // The operator sees the losses before accepting them.
            Some(account) if subjects.is_empty() && has_identities(&pending) => {
                narrow(plan, &known, account, &pending)
            }
            _ => Vec::new(),
        };
        let Some(account) = account else { return Ok(()) };
        pending.extend(outdated.iter().map(|it| subject_of(it.0, &it.1)));
        let mut losses = strays_in(&account, &known, now);
        losses.extend(own_dependents(&account, &known, &plan.request, &pending, now));
        losses.into_iter().for_each(|it| inventory.lose(LossKind::Access, it));
        Ok(())
    }

    fn owner_account(&self) -> Result<Arc<Account>, ImportError> {
        let credential = owner_of(self.registry(), None)?;
        self.registry().account(&credential.owner).map_err(identity_error)
    }

    /// Returns the identities that it has replaced or withdrawn.
    async fn copy_identities(
        &self,
        migration: &Migration,
        plan: &mut IamPlan,
        (subjects, now): (&[String], &Fingerprints),
    ) -> Result<Vec<Name>, ImportError> {
        let account = self.owner_account()?;
        let outdated = narrow(plan, migration, &account, subjects);
        self.check_identities(plan, account.owner(), &outdated).await?;
        let record = |it: &mut Migration| forget_conflicts(it, plan, subjects);
        self.importer.edit_migration(Stage::Running, &record).await?;
        // The holders of a policy that can no longer be kept must not get a built-in one in its place.
        let (mut lost, mut holders) = (plan.skipped.clone(), Vec::new());
        lost.retain(|it| {
            it.kind == ImportedKind::Policy && outdated.contains(&(it.kind, it.name.clone()))
        });
        for policy in lost.iter().filter_map(|it| account.policy_by_name(&it.name).ok()) {
            holders.extend(account.holders_of(policy).filter_map(|it| match it.kind {
                IdentityKind::User => Some((ImportedKind::User, it.name.clone())),
                IdentityKind::Group => Some((ImportedKind::Group, it.name.clone())),
                IdentityKind::Role => None,
            }));
        }
        self.store_identities(&plan.request, account.owner(), (&outdated, &holders)).await?;
        self.importer
            .edit_migration(Stage::Running, &|it| release(it, &plan.request, &outdated, now))
            .await?;
        Ok([outdated, holders].concat())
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

    use quorate_admin::admin_api::ImportedKind::{AccessKey, Group, Policy, User};
    use quorate_admin::admin_api::{IamPlan, ImportedKind};
    use quorate_base::env::{OsEntropy, UnixMillis};
    use quorate_minio::iam_export::Export;
    use quorate_registry::identities::{
        Account, AccountEdit, IdentityKind, NewAccessKey, PolicyId, Secret,
    };
    use quorate_registry::settings::policy::IdentityPolicy;
    use quorate_sync::bucket_import::migration::{
        DirectorySpec, Migration, SourceSpec, Stage, UNRECORDED,
    };

    use super::{conflicts_of, copies_in, keep_copies, narrow, note_copies};
    use crate::changed_settings::subject_of;
    use crate::namesakes::{check_copies, own_dependents, release, strays_in, unused_time};

    /// The creation times of copies, and of the cluster's own identities.
    const COPIED: UnixMillis = UnixMillis(5);
    const LOCAL: UnixMillis = UnixMillis(9);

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

    fn allow(action: &str) -> Value {
        let rule = json!({"Effect": "Allow", "Action": [action], "Resource": ["arn:aws:s3:::*"]});
        json!({"Version": "2012-10-17", "Statement": [rule]})
    }

    /// Returns the plan for a source whose user `bob` holds the policy `name`, which allows `action`.
    fn plan_with_holder(name: &str, action: &str) -> IamPlan {
        plan_of(&json!({
            "policies.json": {name: allow(action)},
            "users.json": {"bob": source_user("source-secret")},
            "user_mappings.json": {"bob": {"policy": name}},
        }))
    }

    fn add_policy(edit: &mut AccountEdit<'_>, name: &str, action: &str) {
        let document = IdentityPolicy::parse_minio(&allow(action).to_string()).unwrap();
        edit.put_policy(name, document).unwrap();
    }

    fn account_with(fill: impl FnOnce(&mut AccountEdit<'_>)) -> Account {
        let entropy = OsEntropy::new();
        let mut edit = AccountEdit::trial(LOCAL, &entropy);
        fill(&mut edit);
        Account::clone(&edit)
    }

    fn copy(edit: &mut AccountEdit<'_>, add: impl FnOnce(&mut AccountEdit<'_>)) {
        edit.set_time(COPIED);
        add(edit);
        edit.set_time(LOCAL);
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

    /// Returns a running migration that has the digests of `known`.
    fn migration_of(known: &[(ImportedKind, &str)]) -> Migration {
        let source = SourceSpec::Directory(DirectorySpec::default());
        let mut migration = Migration::new(source, UnixMillis(1));
        (migration.stage, migration.copy_times) = (Stage::Running, vec![COPIED]);
        migration.fingerprints = known.iter().map(|it| (subject_of(it.0, it.1), 1)).collect();
        migration
    }

    fn skipped(plan: &IamPlan) -> Vec<&str> {
        plan.skipped.iter().map(|it| it.name.as_str()).collect()
    }

    #[test]
    fn copy_loses_revoked_rights_but_a_user_who_has_replaced_a_copy_is_a_conflict() {
        let account = account_with(|edit| {
            copy(edit, |edit| add_user(edit, "ada", "former-secret"));
            add_user(edit, "bob", "source-secret");
        });
        let user = source_user("source-secret");
        let mut plan = plan_of(&json!({"users.json": {"ada": user, "bob": user}}));
        let migration = migration_of(&[(User, "ada"), (User, "bob")]);
        let subjects = ["ada", "bob"].map(|it| subject_of(User, it));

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
        let migration = migration_of(&[(User, "ada"), (Group, "staff")]);
        let subjects = [subject_of(User, "bob"), subject_of(AccessKey, "robot")];

        let outdated = narrow(&mut plan, &migration, &account, &subjects);

        assert!(outdated.is_empty());
        assert_eq!(skipped(&plan), ["staff", "ada", "bob", "robot"]);
    }

    #[test]
    fn service_account_replaces_only_its_own_copy() {
        let account = account_with(|edit| {
            copy(edit, |edit| add_key(edit, None, "copied", "former-secret"));
            add_key(edit, None, "robot", "local-secret");
        });
        let key = source_key("minioadmin");
        let mut plan = plan_of(&json!({"svcaccts.json": {"copied": key, "robot": key}}));
        let subjects = ["copied", "robot"].map(|it| subject_of(AccessKey, it));

        narrow(
            &mut plan,
            &migration_of(&[(AccessKey, "copied"), (AccessKey, "robot")]),
            &account,
            &subjects,
        );

        assert_eq!(skipped(&plan), ["robot"]);
    }

    #[test]
    fn identity_that_appears_after_the_plan_stops_the_copy() {
        let account = account_with(|edit| {
            copy(edit, |edit| add_user(edit, "ada", "source-secret"));
            add_user(edit, "bob", "source-secret");
        });
        let passes = |name: &str| {
            let plan = plan_of(&json!({"users.json": {name: source_user("source-secret")}}));
            check_copies(&account, &[COPIED], &plan.request, &[]).is_ok()
        };

        assert_eq!(["ada", "new", "bob", "Ada"].map(passes), [true, true, false, false]);
        let removed = [(User, "bob".to_owned())];
        assert!(check_copies(&account, &[COPIED], &<_>::default(), &removed).is_err());
    }

    #[test]
    fn copy_that_the_source_has_deleted_belongs_to_the_cluster() {
        let account = account_with(|edit| copy(edit, |edit| add_user(edit, "bob", "local-secret")));
        let (mut migration, bob) = (migration_of(&[(User, "bob")]), [(User, "bob".to_owned())]);
        let plan = plan_of(&json!({"users.json": {"bob": source_user("source-secret")}}));

        release(&mut migration, &<_>::default(), &bob, &<_>::default());
        assert!(copies_in(&account, &migration, &plan.request).into_iter().next().is_none());
        release(&mut migration, &plan.request, &[], &<_>::default());

        assert_eq!(Vec::from_iter(copies_in(&account, &migration, &plan.request)), bob);
    }

    #[test]
    fn renamed_copies_and_own_holders_of_a_deleted_policy_are_listed() {
        let account = account_with(|edit| {
            copy(edit, |edit| {
                add_policy(edit, "team", "s3:*");
                add_user(edit, "bob", "source-secret");
                add_user(edit, "renamed", "source-secret");
            });
            add_user(edit, "own", "local-secret");
            for name in ["bob", "own"] {
                edit.attach_policy(IdentityKind::User, name, &PolicyId::Custom("team".to_owned()))
                    .unwrap();
            }
        });
        let migration = migration_of(&[(Policy, "team"), (User, "bob"), (User, "ada")]);

        let strays = strays_in(&account, &migration, &<_>::default());
        let holders = own_dependents(
            &account,
            &migration,
            &<_>::default(),
            &[subject_of(Policy, "team")],
            &<_>::default(),
        );

        assert!(matches!(&strays[..], [it] if it.starts_with("the user 'renamed'")), "{strays:?}");
        assert_eq!(
            Vec::from_iter(holders.iter().map(|it| &it[..14])),
            ["the user 'bob'", "the user 'own'"]
        );
        let unused = UnixMillis(7);
        assert_eq!(
            [&[COPIED][..], &[COPIED, unused]].map(|it| unused_time(&account, it)),
            [None, Some(unused)]
        );
    }

    #[test]
    fn own_members_and_holders_of_a_built_in_policy_are_listed() {
        let account = account_with(|edit| {
            copy(edit, |edit| drop(edit.create_like_minio(IdentityKind::Group, "staff")));
            add_user(edit, "own", "local-secret");
            edit.add_member("staff", "own").unwrap();
        });
        let names = [(Group, "staff"), (Policy, "readwrite"), (Policy, "ReadWrite")];
        let (migration, plan) =
            (migration_of(&names), plan_with_holder("readwrite", "s3:GetObject"));

        let listed = names.map(|it| {
            own_dependents(
                &account,
                &migration,
                &plan.request,
                &[subject_of(it.0, it.1)],
                &<_>::default(),
            )
            .len()
        });

        assert_eq!(listed, [1, 1, 0]);
    }

    #[test]
    fn own_groups_policies_and_keys_of_a_changed_user_are_listed() {
        let account = account_with(|edit| {
            copy(edit, |edit| add_user(edit, "bob", "former-secret"));
            add_writer(edit, IdentityKind::Group, "own");
            add_policy(edit, "local", "s3:GetObject");
            edit.add_member("own", "bob").unwrap();
            edit.attach_policy(IdentityKind::User, "bob", &PolicyId::Custom("local".to_owned()))
                .unwrap();
            add_key(edit, Some("bob"), "robot", "local-secret");
        });
        let (migration, subjects) = (migration_of(&[(User, "bob")]), [subject_of(User, "bob")]);
        let listed = |users| {
            let lines = own_dependents(
                &account,
                &migration,
                &plan_of(&json!({"users.json": users})).request,
                &subjects,
                &<_>::default(),
            );
            Vec::from_iter(lines.iter().map(|it| it.split('\'').nth(1).unwrap().to_owned()))
        };

        assert_eq!(listed(json!({"bob": source_user("source-secret")})), ["own", "local"]);
        assert_eq!(listed(json!({})), ["own", "local", "robot"]);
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
        let (migration, subjects) =
            (migration_of(&[(Group, "staff")]), [subject_of(Group, "staff")]);

        narrow(&mut plan, &migration, &account, &subjects);

        assert_eq!(skipped(&plan), ["staff"]);
    }

    #[test]
    fn policy_that_hides_a_built_in_one_is_not_attached() {
        let account = account_with(|edit| add_policy(edit, "writeonly", "s3:*"));
        let mut plan = plan_with_holder("writeonly", "s3:PutObject");

        narrow(&mut plan, &migration_of(&[]), &account, &[subject_of(User, "bob")]);

        assert_eq!(skipped(&plan), ["bob"]);
    }

    #[test]
    fn built_in_policy_follows_the_source_unless_the_cluster_hides_it() {
        let readwrite = [(Policy, "readwrite".to_owned())];
        let (migration, subjects) =
            (migration_of(&[(Policy, "readwrite")]), [subject_of(Policy, "readwrite")]);
        let outdated_in = |account: &Account| {
            let mut plan = plan_with_holder("readwrite", "s3:GetObject");
            narrow(&mut plan, &migration, account, &subjects)
        };

        let hiding = account_with(|edit| add_policy(edit, "readwrite", "s3:PutObject"));

        assert!(outdated_in(&hiding).is_empty());
        assert_eq!(outdated_in(&account_with(|_| ())), readwrite);
    }

    #[test]
    fn built_in_policy_does_not_stand_in_for_a_narrower_one() {
        let mut plan = plan_with_holder("readwrite", "s3:GetObject");
        let migration = migration_of(&[(Policy, "readwrite")]);

        narrow(&mut plan, &migration, &account_with(|_| ()), &[subject_of(User, "bob")]);

        assert!(matches!(&plan.request.policies[..], [it] if it.name == "readwrite"));
    }

    #[test]
    fn identical_policy_is_shared_until_the_source_changes_it() {
        let mut account = account_with(|edit| add_policy(edit, "team", "s3:*"));
        let subjects = [subject_of(Policy, "team"), subject_of(User, "bob")];
        let mut plan = plan_with_holder("team", "s3:*");
        narrow(&mut plan, &migration_of(&[]), &account, &subjects);
        assert!(plan.skipped.is_empty() && plan.request.policies.is_empty());
        let migration = migration_of(&[(Policy, "team"), (User, "bob")]);
        account = account_with(|edit| {
            add_policy(edit, "team", "s3:*");
            copy(edit, |edit| add_user(edit, "bob", "source-secret"));
        });

        plan = plan_with_holder("team", "s3:GetObject");
        let outdated = narrow(&mut plan, &migration, &account, &subjects[..1]);

        assert_eq!(outdated, [(User, "bob".to_owned())]);
        assert_eq!(skipped(&plan), ["team", "bob"]);
    }

    #[test]
    fn identical_group_and_user_are_not_adopted() {
        let account = account_with(|edit| {
            edit.create_like_minio(IdentityKind::Group, "staff").unwrap();
            add_user(edit, "ada", "source-secret");
        });
        let mut plan = plan_of(&json!({
            "users.json": {"ada": source_user("source-secret")},
            "groups.json": {"staff": {"status": "enabled"}},
        }));
        let migration = migration_of(&[(User, "ada")]);
        let subjects = [subject_of(Group, "staff"), subject_of(User, "ada")];

        let outdated = narrow(&mut plan, &migration, &account, &subjects);

        assert!(outdated.is_empty());
        assert_eq!(skipped(&plan), ["staff", "ada"]);
    }

    #[test]
    fn repeated_start_does_not_adopt_a_matching_identity() {
        let account = account_with(|edit| {
            copy(edit, |edit| add_policy(edit, "team", "s3:*"));
            add_user(edit, "bob", "source-secret");
        });
        let mut plan = plan_with_holder("team", "s3:*");
        let known = migration_of(&[(Policy, "team"), (User, "bob")]);
        let migration = Migration { stage: Stage::Preparing, ..known };

        let copies = copies_in(&account, &migration, &plan.request);
        let conflicts = conflicts_of(&mut plan.request, &account, &copies);

        assert_eq!(Vec::from_iter(copies), [(Policy, "team".to_owned())]);
        assert_eq!(Vec::from_iter(conflicts), [(User, "bob".to_owned())]);
    }

    #[test]
    fn record_without_digests_claims_each_matching_change_and_lists_every_difference() {
        let account = account_with(|edit| {
            edit.set_time(UnixMillis(2));
            add_user(edit, "older", "source-secret");
            copy(edit, |edit| {
                add_user(edit, "changed", "former-secret");
                add_user(edit, "detached", "source-secret");
                add_user(edit, "same", "source-secret");
            });
            edit.set_time(UnixMillis(7));
            add_key(edit, None, "restarted", "source-secret");
            add_key(edit, None, "revoked", "source-secret");
            edit.set_time(LOCAL);
            add_user(edit, "own", "local-secret");
            add_user(edit, "unknown", "local-secret");
        });
        let (user, key) = (source_user("source-secret"), source_key("minioadmin"));
        let (writer, mut revoked) = (json!({"policy": "readwrite"}), key.clone());
        revoked["status"] = json!("off");
        let plan = plan_of(&json!({
            "users.json": {"older": user, "same": user, "changed": user, "detached": user, "own": user},
            "policies.json": {"readwrite": allow("s3:*")},
            "user_mappings.json": {"older": writer, "same": writer, "changed": writer},
            "svcaccts.json": {"restarted": key, "revoked": revoked},
        }));
        let mut stored =
            Migration { started_unix_ms: 3, copy_times: Vec::new(), ..migration_of(&[]) };
        stored.fingerprints.insert(UNRECORDED.to_owned(), 0);
        let mut known = stored.clone();

        stored.not_kept = note_copies(&mut known, &account, &plan.request);

        let listed = stored.not_kept.iter().map(|it| it.split('\'').nth(1).unwrap());
        assert_eq!(Vec::from_iter(listed), ["changed", "detached", "own", "unknown", "revoked"]);
        keep_copies(&mut stored, &known);
        assert!(stored.not_kept.is_empty());
        let copies = copies_in(&account, &stored, &plan.request).into_iter().map(|it| it.1);
        assert_eq!(Vec::from_iter(copies), ["changed", "detached", "same", "restarted", "revoked"]);
    }
}
