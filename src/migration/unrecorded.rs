//! The copies of a migration that version 0.4.0 began, whose record has neither digests nor creation times.
//!
//! Each start of that version stored identities in one change, and the operator repeats the source's later changes
//! by hand. Every change since the first start therefore counts as a copy if it has created an identity that the
//! source has too. Before the operator accepts the source's state, a comparison lists this cluster's identities that
//! differ from it.

use quorate_admin::admin_api::IamImportRequest;
use quorate_admin::admin_api::ImportedKind::{AccessKey, Group, Policy, User};
use quorate_base::env::UnixMillis;
use quorate_base::types::SortedSet;
use quorate_registry::identities::{Account, IdentityKind};
use quorate_sync::bucket_import::migration::{Migration, Stage, UNRECORDED};

use super::changed_settings::subject_of;
use super::inventory::digest;
use super::namesakes::{Name, entities, find, has_policy, identities_in, is_copy};

/// The end of each line that [`note_copies`] returns.
const ADVICE: &str = ", and version 0.4.0 did not record which side has changed; check its rights";

fn has_rights(
    account: &Account,
    (kind, name): (IdentityKind, &str),
    (is_enabled, policies, groups): (bool, &[String], &[String]),
) -> bool {
    account.identity(kind, name).is_ok_and(|it| {
        let attached = SortedSet::from_iter(account.attached_to(it).map(|policy| &policy.name));
        let joined = SortedSet::from_iter(account.groups_of(it).map(|group| &group.name));
        it.name == name
            && it.inline.is_empty()
            && it.is_disabled != is_enabled
            && attached == SortedSet::from_iter(policies)
            && joined == SortedSet::from_iter(groups)
    })
}

/// Returns the identities of `request` that `account` has with the same secret, or the same rights if they have
/// none. Each comes with whether its rights are the same.
fn matching(request: &IamImportRequest, account: &Account) -> Vec<(Name, bool)> {
    let key = |id: &str, secret: &str| account.key(id).ok().filter(|it| it.secret.0 == secret);
    let IamImportRequest { policies, groups, users, access_keys, .. } = request;
    let policies = policies.iter().filter(|it| has_policy(account, it));
    let mut found = Vec::from_iter(policies.map(|it| ((Policy, it.name.clone()), true)));
    for it in groups {
        if has_rights(account, (IdentityKind::Group, &it.name), (it.enabled, &it.policies, &[])) {
            found.push(((Group, it.name.clone()), true));
        }
    }
    for it in users.iter().filter(|it| key(&it.name, &it.secret_access_key).is_some()) {
        let rights = (it.enabled, &it.policies[..], &it.groups[..]);
        let is_equal = has_rights(account, (IdentityKind::User, &it.name), rights);
        found.push(((User, it.name.clone()), is_equal));
    }
    for it in access_keys {
        let Some(own) = key(&it.access_key_id, &it.secret_access_key) else { continue };
        let is_equal = own.is_disabled != it.enabled
            && own.user == it.user.as_deref().map(str::to_ascii_lowercase)
            && own.expires == it.expires_unix_ms.map(UnixMillis)
            && own.policy.as_ref().map(|it| digest(it.text().as_bytes()))
                == it.policy.as_ref().map(|it| digest(it.as_bytes()));
        found.push(((AccessKey, it.access_key_id.clone()), is_equal));
    }
    found
}

/// Adds the times of the copies to a record that lacks them, and describes the identities that differ from those of
/// the source.
pub(super) fn note_copies(
    migration: &mut Migration,
    account: &Account,
    request: &IamImportRequest,
) -> Vec<String> {
    if !migration.fingerprints.contains_key(UNRECORDED) {
        return Vec::new();
    }
    let (matches, started) = (matching(request, account), migration.started_unix_ms);
    for (_, time) in matches.iter().filter_map(|it| find(account, &it.0)) {
        if time.0 >= started && !migration.copy_times.contains(&time) {
            migration.copy_times.push(time);
        }
    }
    let equal = SortedSet::from_iter(matches.into_iter().filter(|it| it.1).map(|it| it.0));
    let names = SortedSet::from_iter(entities(request).into_iter().map(|it| it.0));
    let (is_running, mut lines) = (migration.stage == Stage::Running, Vec::new());
    for (it, time) in identities_in(account).into_iter().filter(|it| !equal.contains(&it.0)) {
        let difference = match (names.contains(&it), is_copy(account, &migration.copy_times, &it)) {
            (true, true) => "it differs from the source's, whose next change replaces it",
            // A start lists the namesakes as conflicts, and a comparison lists the other copies as strays.
            (true, false) if is_running => "it differs from the source's",
            (false, false) if is_running && time.0 >= started => "the source lacks it",
            _ => continue,
        };
        lines.push(format!("{}: {difference}{ADVICE}", subject_of(it.0, &it.1)));
    }
    lines
}

/// Takes the times from `known`, and removes the lines that [`note_copies`] renews if they still apply.
pub(super) fn keep_copies(migration: &mut Migration, known: &Migration) {
    if migration.fingerprints.contains_key(UNRECORDED) {
        let new = known.copy_times.iter().filter(|time| !migration.copy_times.contains(time));
        migration.copy_times.extend(Vec::from_iter(new));
        migration.not_kept.retain(|it| !it.contains(ADVICE));
    }
}
