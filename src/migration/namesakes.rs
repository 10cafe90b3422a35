//! The separation of a source's identities from their *namesakes*, which are the cluster's own identities
//! with the same names.
//!
//! # Invariants
//! 1. A migration changes only its own copies, and the built-in policies that stand in for the source's. It
//!    records a time before each copy, and creates the identities with that time, so their names prove nothing.
//! 2. It attaches no namesake to a copy, except a policy that is identical to the source's.

use std::sync::Arc;

use quorate_admin::admin_api::ImportedKind::{AccessKey, Group, Policy, User};
use quorate_admin::admin_api::{
    IamImportRequest, IamPlan, ImportedKind, ImportedPolicy, RejectedEntity,
};
use quorate_base::env::UnixMillis;
use quorate_base::types::SortedSet;
use quorate_registry::identities::{Account, IamError, Identity, IdentityKind};
use quorate_sync::bucket_import::migration::{Migration, Stage, UNRECORDED};

use super::changed_settings::{Fingerprints, identity_of, subject_of};
use super::inventory::digest;

/// The kind and the name of an identity.
pub(super) type Name = (ImportedKind, String);

/// Returns the identities of `request`, each with the names of its policies.
pub(super) fn entities(request: &IamImportRequest) -> Vec<(Name, &[String])> {
    let IamImportRequest { policies, groups, users, access_keys, .. } = request;
    let none: &[String] = &[];
    let mut all = Vec::from_iter(policies.iter().map(|it| ((Policy, it.name.clone()), none)));
    all.extend(groups.iter().map(|it| ((Group, it.name.clone()), it.policies.as_slice())));
    all.extend(users.iter().map(|it| ((User, it.name.clone()), it.policies.as_slice())));
    all.extend(access_keys.iter().map(|it| ((AccessKey, it.access_key_id.clone()), none)));
    all
}

/// Returns the exact name and the creation time of the identity that `account` finds by this name. A built-in
/// policy has none.
pub(super) fn find<'a>(
    account: &'a Account,
    (kind, name): &Name,
) -> Option<(&'a String, UnixMillis)> {
    let identity = |kind| account.identity(kind, name).ok().map(|it| (&it.name, it.created));
    match kind {
        Policy => {
            let policy = account.policy_by_name(name).ok().filter(|it| !it.is_builtin);
            policy.map(|it| (&it.name, it.created))
        }
        Group => identity(IdentityKind::Group),
        User => identity(IdentityKind::User),
        AccessKey => account.key(name).ok().map(|it| (&it.id, it.created)),
    }
}

pub(super) fn is_copy(account: &Account, times: &[UnixMillis], identity: &Name) -> bool {
    find(account, identity).is_some_and(|(name, time)| *name == identity.1 && times.contains(&time))
}

/// Returns whether `name` stands for a built-in policy, which `account` does not hide.
pub(super) fn is_builtin(account: &Account, name: &str) -> bool {
    account.policy_by_name(name).is_ok_and(|it| it.is_builtin && it.name == name)
}

pub(super) fn has_policy(account: &Account, policy: &ImportedPolicy) -> bool {
    account.policy_by_name(&policy.name).is_ok_and(|it| {
        let document = it.document();
        it.name == policy.name
            && document.is_minio()
            && digest(document.text().as_bytes()) == digest(policy.document.as_bytes())
    })
}

/// Returns the identities of `account` that `migration` may replace.
pub(super) fn copies_in(
    account: &Account,
    migration: &Migration,
    request: &IamImportRequest,
) -> SortedSet<Name> {
    let known = &migration.fingerprints;
    let unrecorded = entities(request).into_iter().filter(|_| known.contains_key(UNRECORDED));
    let names = known.keys().filter_map(|it| identity_of(it)).chain(unrecorded.map(|it| it.0));
    let stands_in = |(kind, name): &Name| {
        migration.stage == Stage::Running && *kind == Policy && is_builtin(account, name)
    };
    let is_kept = |it: &Name| !migration.released.contains(&subject_of(it.0, &it.1));
    names
        .filter(|it| (is_copy(account, &migration.copy_times, it) && is_kept(it)) || stands_in(it))
        .collect()
}

/// Records that `request` has new copies, and that the source, whose subjects are `now`, has deleted some of the
/// `outdated` ones.
pub(super) fn release(
    migration: &mut Migration,
    request: &IamImportRequest,
    outdated: &[Name],
    now: &Fingerprints,
) {
    let subjects = outdated.iter().map(|it| subject_of(it.0, &it.1));
    migration.released.extend(subjects.filter(|it| !now.contains_key(it)));
    let stored: SortedSet<Name> = entities(request).into_iter().map(|it| it.0).collect();
    migration.released.retain(|it| identity_of(it).is_none_or(|it| !stored.contains(&it)));
}

/// Returns the users, groups, service accounts and policies of `account`, each with its creation time.
pub(super) fn identities_in(account: &Account) -> Vec<(Name, UnixMillis)> {
    let mut all = Vec::new();
    for (kind, table) in [(User, IdentityKind::User), (Group, IdentityKind::Group)] {
        all.extend(account.identities(table).map(|it| ((kind, it.name.clone()), it.created)));
    }
    let keys = account
        .keys()
        .filter(|it| it.user.as_ref().is_none_or(|user| !user.eq_ignore_ascii_case(&it.id)));
    all.extend(keys.map(|it| ((AccessKey, it.id.clone()), it.created)));
    all.extend(account.custom_policies().map(|it| ((Policy, it.name.clone()), it.created)));
    all
}

/// Returns the last of `times` if no copy has it, so that the attempts of a failing copy share one time.
pub(super) fn unused_time(account: &Account, times: &[UnixMillis]) -> Option<UnixMillis> {
    let mut used = identities_in(account).into_iter().map(|it| it.1);
    times.last().copied().filter(|last| used.all(|it| it != *last))
}

/// Describes the identities that no change of the source, whose subjects are `now`, can reach: renamed copies, and
/// those whose originals were deleted before the record had digests.
pub(super) fn strays_in(
    account: &Account,
    migration: &Migration,
    now: &Fingerprints,
) -> Vec<String> {
    let copies =
        identities_in(account).into_iter().filter(|it| migration.copy_times.contains(&it.1));
    let is_known = |it: &String| {
        now.contains_key(it)
            || migration.fingerprints.contains_key(it)
            || migration.released.contains(it)
    };
    let strays = copies.map(|((kind, name), _)| subject_of(kind, &name)).filter(|it| !is_known(it));
    strays
        .map(|it| {
            format!("{it}: it is a copy under a name that the source lacks; check its rights")
        })
        .collect()
}

/// Returns the identities whose rights or members change if `request` replaces or withdraws the copy `changed`.
fn dependents_of<'a>(
    account: &'a Account,
    request: &IamImportRequest,
    (kind, name): &Name,
) -> Vec<(&'static str, &'a String, UnixMillis)> {
    let (mut holders, mut others) = (Vec::<&Arc<Identity>>::new(), Vec::new());
    match kind {
        Policy
            if is_builtin(account, name) || request.policies.iter().all(|it| it.name != *name) =>
        {
            holders.extend(
                account.policy_by_name(name).into_iter().flat_map(|it| account.holders_of(it)),
            );
        }
        Group | User => {
            let table = if *kind == Group { IdentityKind::Group } else { IdentityKind::User };
            let Ok(copy) = account.identity(table, name) else { return others };
            // The copy gets the source's groups and policies in place of all that it has.
            others.extend(account.groups_of(copy).map(|it| (Group.noun(), &it.name, it.created)));
            let attached = account.attached_to(copy).filter(|it| !it.is_builtin);
            others.extend(attached.map(|it| (Policy.noun(), &it.name, it.created)));
            if *kind == Group && !request.groups.iter().any(|it| it.name == *name && it.enabled) {
                holders.extend(account.members(copy));
            } else if *kind == User
                && !request.users.iter().any(|it| it.name == *name && it.enabled)
            {
                let keys = account.keys_of(Some(name)).filter(|it| it.id != *name);
                others.extend(keys.map(|it| (AccessKey.noun(), &it.id, it.created)));
            }
        }
        Policy | AccessKey => {}
    }
    // A disabled group denies everything to its members.
    let groups =
        Vec::from_iter(holders.iter().copied().filter(|it| it.kind == IdentityKind::Group));
    holders.extend(groups.into_iter().flat_map(|it| account.members(it)));
    others.extend(holders.into_iter().map(|it| (it.kind.noun(), &it.name, it.created)));
    others
}

/// Describes the cluster's own identities that are tied to a copy among `subjects`. The source has those in `now`.
pub(super) fn own_dependents(
    account: &Account,
    migration: &Migration,
    request: &IamImportRequest,
    subjects: &[String],
    now: &Fingerprints,
) -> Vec<String> {
    let (copies, mut found) = (copies_in(account, migration, request), Vec::new());
    for changed in subjects.iter().filter_map(|it| identity_of(it)).filter(|it| copies.contains(it))
    {
        let copy = subject_of(changed.0, &changed.1);
        let is_gone = matches!(changed.0, Policy | Group) && !now.contains_key(&copy);
        for (noun, name, created) in dependents_of(account, request, &changed) {
            let own = format!("the {noun} '{name}'");
            // The source has changed its own holders too, so any other copy was tied to it here.
            let is_tied_here = is_gone && noun != Policy.noun() && !subjects.contains(&own);
            if !migration.copy_times.contains(&created)
                || migration.released.contains(&own)
                || is_tied_here
            {
                found.push(format!("{own}: it is tied to {copy}, which the source has changed, so it may lose rights or be disabled; check both"));
            }
        }
    }
    found
}

/// Fails if one of `changed`, or an identity of `request`, has become a namesake since the plan was made.
pub(super) fn check_copies(
    account: &Account,
    times: &[UnixMillis],
    request: &IamImportRequest,
    changed: &[Name],
) -> Result<(), IamError> {
    let mut names = entities(request).into_iter().map(|it| it.0).chain(changed.iter().cloned());
    let namesake = names.find(|it| find(account, it).is_some() && !is_copy(account, times, it));
    namesake.map_or(Ok(()), |(kind, name)| {
        let message =
            format!("the {} '{name}' was created here meanwhile; repeat the command", kind.noun());
        Err(IamError::ValidationError(message))
    })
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
    used.retain(|it| find(account, it).is_some() && !copies.contains(it));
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
