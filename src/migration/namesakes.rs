//! The separation of a source's identities from their *namesakes*, which are the cluster's own identities
//! with the same names.
//!
//! # Invariants
//! 1. A migration changes only its own copies, and the built-in policies that stand in for the source's.
//! 2. It attaches no namesake to a copy, except a policy that is identical to the source's.

use quorate_admin::admin_api::ImportedKind::{AccessKey, Group, Policy, User};
use quorate_admin::admin_api::{
    IamImportRequest, IamPlan, ImportedGroup, ImportedKind, ImportedPolicy, RejectedEntity,
};
use quorate_base::env::UnixMillis;
use quorate_base::types::SortedSet;
use quorate_registry::identities::{Account, IdentityKind};
use quorate_sync::bucket_import::migration::{Migration, Stage, UNRECORDED};

use super::changed_settings::{identity_of, subject_of, was_copied};
use super::inventory::digest;

/// The kind and the name of an identity.
pub(super) type Name = (ImportedKind, String);

/// Returns the identities of `request`, each with the names of its policies.
fn entities(request: &IamImportRequest) -> Vec<(Name, &[String])> {
    let IamImportRequest { policies, groups, users, access_keys, .. } = request;
    let none: &[String] = &[];
    let mut all = Vec::from_iter(policies.iter().map(|it| ((Policy, it.name.clone()), none)));
    all.extend(groups.iter().map(|it| ((Group, it.name.clone()), it.policies.as_slice())));
    all.extend(users.iter().map(|it| ((User, it.name.clone()), it.policies.as_slice())));
    all.extend(access_keys.iter().map(|it| ((AccessKey, it.access_key_id.clone()), none)));
    all
}

/// Returns the subjects of the identities that `request` stores.
pub(super) fn subjects_in(request: &IamImportRequest) -> SortedSet<String> {
    entities(request).iter().map(|((kind, name), _)| subject_of(*kind, name)).collect()
}

/// Returns the creation time of the identity that has this name in `account`. A built-in policy has none.
fn created(account: &Account, (kind, name): &Name) -> Option<UnixMillis> {
    match kind {
        Policy => {
            account.policy_by_name(name).ok().filter(|it| !it.is_builtin).map(|it| it.created)
        }
        Group => account.identity(IdentityKind::Group, name).ok().map(|it| it.created),
        User => account.identity(IdentityKind::User, name).ok().map(|it| it.created),
        AccessKey => account.key(name).ok().map(|it| it.created),
    }
}

/// Returns whether `name` stands for a built-in policy, which `account` does not hide.
pub(super) fn is_builtin(account: &Account, name: &str) -> bool {
    account.policy_by_name(name).is_ok_and(|it| it.is_builtin)
}

fn has_policy(account: &Account, policy: &ImportedPolicy) -> bool {
    account.policy_by_name(&policy.name).is_ok_and(|it| {
        let document = it.document();
        it.name == policy.name
            && document.is_minio()
            && digest(document.text().as_bytes()) == digest(policy.document.as_bytes())
    })
}

fn has_group(account: &Account, group: &ImportedGroup) -> bool {
    account.identity(IdentityKind::Group, &group.name).is_ok_and(|it| {
        let attached = SortedSet::from_iter(account.attached_to(it).map(|policy| &policy.name));
        it.name == group.name
            && it.inline.is_empty()
            && attached == SortedSet::from_iter(&group.policies)
    })
}

/// Returns the identities of `request` that `account` has with the same document, policies or secret.
fn matching(request: &IamImportRequest, account: &Account) -> Vec<Name> {
    let has_key = |id: &str, secret: &str| account.key(id).is_ok_and(|it| it.secret.0 == secret);
    let IamImportRequest { policies, groups, users, access_keys, .. } = request;
    let policies = policies.iter().filter(|it| has_policy(account, it));
    let groups = groups.iter().filter(|it| has_group(account, it));
    let users = users.iter().filter(|it| has_key(&it.name, &it.secret_access_key));
    let keys = access_keys.iter().filter(|it| has_key(&it.access_key_id, &it.secret_access_key));
    let mut found = Vec::from_iter(policies.map(|it| (Policy, it.name.clone())));
    found.extend(groups.map(|it| (Group, it.name.clone())));
    found.extend(users.map(|it| (User, it.name.clone())));
    found.extend(keys.map(|it| (AccessKey, it.access_key_id.clone())));
    found
}

/// Returns the identities of `account` that `migration` may replace. If its record does not show that a copy
/// has ended, only an identity that matches `request` can be that copy.
pub(super) fn copies_in(
    account: &Account,
    migration: &Migration,
    request: &IamImportRequest,
) -> SortedSet<Name> {
    let (known, mut copies) = (&migration.fingerprints, matching(request, account));
    copies.retain(|it| {
        let subject = subject_of(it.0, &it.1);
        let is_recent = created(account, it).is_some_and(|at| at.0 >= migration.started_unix_ms);
        let is_begun =
            known.contains_key(&subject) || (known.contains_key(UNRECORDED) && is_recent);
        is_begun && !migration.namesakes.contains(&subject)
    });
    for subject in known.keys().filter(|_| migration.stage == Stage::Running) {
        let stands_in = |it: &Name| it.0 == Policy && is_builtin(account, &it.1);
        let identity = identity_of(subject);
        copies.extend(identity.filter(|it| was_copied(migration, subject) || stands_in(it)));
    }
    copies.into_iter().collect()
}

/// Returns the namesakes that `request` would change or attach. A policy that `account` has with the same
/// document needs no copy, so it only leaves `request`.
pub(super) fn conflicts_of(
    request: &mut IamImportRequest,
    account: &Account,
    copies: &SortedSet<Name>,
) -> SortedSet<Name> {
    let mut used = Vec::new();
    for (identity, policies) in entities(request) {
        used.push(identity);
        used.extend(policies.iter().map(|name| (Policy, name.clone())));
    }
    used.retain(|it| created(account, it).is_some() && !copies.contains(it));
    let mut conflicts: SortedSet<Name> = used.into_iter().collect();
    request.policies.retain(|it| {
        let is_shared = has_policy(account, it) && conflicts.remove(&(Policy, it.name.clone()));
        !is_shared
    });
    conflicts
}

/// Skips the identities that are among the `conflicts`, or depend on one.
pub(super) fn skip_conflicts(plan: &mut IamPlan, conflicts: &SortedSet<Name>) {
    let mut rejected = Vec::new();
    for (identity, policies) in entities(&plan.request) {
        // The plan has no entry for a built-in policy, so it does not know the holders as dependents.
        let hidden = policies.iter().find(|it| conflicts.contains(&(Policy, (*it).clone())));
        let other = match hidden {
            _ if conflicts.contains(&identity) => "one with this name".to_owned(),
            Some(policy) => format!("policy with the name '{policy}'"),
            None => continue,
        };
        let reason = format!("the cluster has another {other}; rename one of them");
        rejected.push(RejectedEntity { kind: identity.0, name: identity.1, reason });
    }
    plan.skip(rejected);
}

/// Returns the identities among `subjects` that are neither `copies` nor `stored`.
pub(super) fn uncopied<'a>(
    subjects: impl Iterator<Item = &'a String>,
    copies: &SortedSet<Name>,
    stored: &SortedSet<String>,
) -> Vec<Name> {
    let left = subjects.filter(|it| !stored.contains(it.as_str()));
    left.filter_map(|it| identity_of(it)).filter(|it| !copies.contains(it)).collect()
}
