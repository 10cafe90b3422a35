//! The backend of `quorate import-iam`, which applies the same changes as `mc admin` in one
//! compare-and-swap.

use crate::admin_api::{
    AdminError, ErrorKind, IamImportReport, IamImportRequest, ImportedGroup, ImportedKey,
    ImportedKind, ImportedPolicy, ImportedUser, RejectedEntity,
};
use crate::minio_admin::changes::{self, Status};
use crate::minio_admin::{ApiError, parse_policy};
use quorate_base::env::{Entropy, UnixMillis};
use quorate_macros::boxed;
use quorate_minio::iam_export::BUILT_IN;
use quorate_registry::identities::limits::ACCOUNT_BYTES_MAX;
use quorate_registry::identities::{AccountEdit, IamError, IdentityKind, NewAccessKey, Secret};
use quorate_registry::{OwnerId, Registry};

use super::control::AdminBackend;

/// Maximum number of entities in one import. An entity needs more than 100 bytes of an account.
const ENTITIES_MAX: usize = ACCOUNT_BYTES_MAX / 100;

/// Stores all entities of `request`, or stores nothing and reports those that are invalid.
pub(super) async fn run(
    backend: &AdminBackend,
    request: IamImportRequest,
) -> Result<IamImportReport, AdminError> {
    let (registry, _) = backend.identity_registry()?;
    let owner = registry.account_by_number(&request.account).ok_or_else(|| {
        let message = format!("account '{}' does not exist", request.account);
        AdminError::new(ErrorKind::NotFound, message).next("quorate key list")
    })?;
    match import_identities(&registry, &owner, &request, &[], &|_| Ok(())).await {
        Ok(rejected) => Ok(IamImportReport { rejected }),
        Err(IamError::Registry(error)) => Err(backend.registry_error(error)),
        Err(IamError::ValidationError(message)) => {
            Err(AdminError::new(ErrorKind::Invalid, message))
        }
        Err(error) => Err(AdminError::new(ErrorKind::Conflict, error.to_string())),
    }
}

/// Stores all entities of `request` in the account `owner`, or stores nothing and returns those that
/// are invalid. After `prepare`, the `outdated` entities of an earlier import first lose their rights.
///
/// # Errors
/// Returns an error if the account cannot hold the entities, or if the registry is unavailable.
#[boxed]
pub async fn import_identities(
    registry: &Registry,
    owner: &OwnerId,
    request: &IamImportRequest,
    outdated: &[(ImportedKind, String)],
    prepare: &(dyn Fn(&mut AccountEdit<'_>) -> Result<(), IamError> + Sync),
) -> Result<Vec<RejectedEntity>, IamError> {
    let IamImportRequest { policies, groups, users, access_keys, .. } = request;
    if policies.len() + groups.len() + users.len() + access_keys.len() > ENTITIES_MAX {
        let message = format!("cannot import more than {ENTITIES_MAX} entities into one account");
        return Err(IamError::ValidationError(message));
    }
    let mut discarded = None;
    let changed = Box::pin(registry.change_account(owner, |edit| {
        prepare(edit)?;
        withdraw(edit, request, outdated)?;
        let rejected = apply(edit, request);
        if rejected.is_empty() && !request.dry_run {
            discarded = None;
            return Ok(());
        }
        discarded = Some(rejected);
        Err(IamError::ValidationError("the import was discarded".to_owned()))
    }))
    .await;
    discarded.map_or_else(|| changed.map(|()| Vec::new()), Ok)
}

/// Disables those of the entities that exist, and detaches their policies and groups.
fn withdraw(
    edit: &mut AccountEdit<'_>,
    request: &IamImportRequest,
    outdated: &[(ImportedKind, String)],
) -> Result<(), IamError> {
    for (kind, name) in outdated {
        match kind {
            ImportedKind::User => withdraw_identity(edit, IdentityKind::User, name)?,
            ImportedKind::Group => withdraw_identity(edit, IdentityKind::Group, name)?,
            ImportedKind::AccessKey if edit.key(name).is_ok() => {
                edit.update_key(name, |key| key.is_disabled = true)?;
            }
            ImportedKind::AccessKey => {}
            ImportedKind::Policy => {
                withdraw_policy(edit, name, request.policies.iter().find(|it| it.name == *name))?;
            }
        }
    }
    Ok(())
}

/// Moves the holders of a built-in policy to its `replacement`. Any other policy without one is deleted. Its
/// holders get the built-in policy that it hid, or else are disabled, because it may have restricted them.
fn withdraw_policy(
    edit: &mut AccountEdit<'_>,
    name: &str,
    replacement: Option<&ImportedPolicy>,
) -> Result<(), IamError> {
    let document = replacement.and_then(|it| parse_policy(&it.document).ok());
    let policy = edit.policy_by_name(name).ok().filter(|it| it.is_builtin == document.is_some());
    let Some(policy) = policy.cloned() else { return Ok(()) };
    let holders = Vec::from_iter(edit.holders_of(&policy).cloned());
    holders.iter().try_for_each(|it| edit.detach_policy(it.kind, &it.name, &policy.reference()))?;
    match document {
        Some(document) => edit.put_policy(name, document)?,
        None => edit.delete_policy(&policy.reference())?,
    }
    // The holders must not gain a built-in policy that MinIO does not have.
    let is_known = replacement.is_some() || BUILT_IN.iter().any(|it| it.0 == name);
    let new = edit.policy_by_name(name).ok().filter(|_| is_known).map(|it| it.reference());
    holders.iter().try_for_each(|it| match &new {
        // MinIO has no roles, so it does not say that one may have the built-in policy.
        Some(new) if replacement.is_some() || it.kind != IdentityKind::Role => {
            edit.attach_policy(it.kind, &it.name, new)
        }
        _ => edit.disable(it.kind, &it.name),
    })
}

fn withdraw_identity(
    edit: &mut AccountEdit<'_>,
    kind: IdentityKind,
    name: &str,
) -> Result<(), IamError> {
    let Ok(holder) = edit.identity(kind, name).cloned() else { return Ok(()) };
    for policy in Vec::from_iter(edit.attached_to(&holder).map(|it| it.reference())) {
        edit.detach_policy(kind, name, &policy)?;
    }
    for group in Vec::from_iter(edit.groups_of(&holder).cloned()) {
        edit.remove_member(&group.name, name)?;
    }
    edit.disable(kind, name)
}

/// Returns the entities that even an empty account would reject.
#[must_use]
pub fn rejected_identities(
    request: &IamImportRequest,
    now: UnixMillis,
    entropy: &dyn Entropy,
) -> Vec<RejectedEntity> {
    apply(&mut AccountEdit::trial(now, entropy), request)
}

/// Applies every entity, and returns those that failed. The edit is incomplete after a failure.
fn apply(edit: &mut AccountEdit<'_>, request: &IamImportRequest) -> Vec<RejectedEntity> {
    let mut rejected = Vec::new();
    let mut check = |kind: ImportedKind, name: &str, result: Result<(), ApiError>| {
        if let Err(error) = result {
            rejected.push(RejectedEntity {
                kind,
                name: name.to_owned(),
                reason: error.to_string(),
            });
        }
    };
    for policy in &request.policies {
        let result = parse_policy(&policy.document)
            .and_then(|document| changes::put_policy(edit, &policy.name, document));
        check(ImportedKind::Policy, &policy.name, result);
    }
    for group in &request.groups {
        check(ImportedKind::Group, &group.name, apply_group(edit, group));
    }
    for user in &request.users {
        check(ImportedKind::User, &user.name, apply_user(edit, user));
    }
    for key in &request.access_keys {
        check(ImportedKind::AccessKey, &key.access_key_id, apply_key(edit, key));
    }
    rejected
}

fn apply_group(edit: &mut AccountEdit<'_>, group: &ImportedGroup) -> Result<(), ApiError> {
    let (kind, name) = (IdentityKind::Group, group.name.as_str());
    let status = if group.enabled { Status::Enabled } else { Status::Disabled };
    changes::ensure(edit, kind, name)?;
    changes::set_status(edit, kind, name, status)?;
    group.policies.iter().try_for_each(|policy| changes::attach(edit, kind, name, policy))
}

fn apply_user(edit: &mut AccountEdit<'_>, user: &ImportedUser) -> Result<(), ApiError> {
    let (kind, name) = (IdentityKind::User, user.name.as_str());
    let status = if user.enabled { Status::Enabled } else { Status::Disabled };
    changes::put_user(edit, name, &user.secret_access_key)?;
    changes::set_status(edit, kind, name, status)?;
    for group in &user.groups {
        edit.add_member(group, name)?;
    }
    user.policies.iter().try_for_each(|policy| changes::attach(edit, kind, name, policy))
}

fn apply_key(edit: &mut AccountEdit<'_>, key: &ImportedKey) -> Result<(), ApiError> {
    let user = key.user.as_deref().map(str::to_ascii_lowercase);
    // A repeated import replaces the key. `create_service_key` rejects the key of another holder.
    let created =
        edit.key(&key.access_key_id).ok().filter(|it| it.user == user).map(|it| it.created);
    if created.is_some() {
        edit.delete_key(&key.access_key_id)?;
    }
    let new = NewAccessKey {
        user,
        id: Some(key.access_key_id.clone()),
        secret: Some(Secret(key.secret_access_key.clone())),
        expires: key.expires_unix_ms.map(UnixMillis),
        policy: key.policy.as_deref().map(parse_policy).transpose()?,
        name: key.name.clone(),
        description: key.description.clone(),
    };
    let status = if key.enabled { Status::Enabled } else { Status::Disabled };
    // A migration recognizes its copies by their creation times.
    let now = edit.now();
    edit.set_time(created.unwrap_or(now));
    let result = changes::create_service_key(edit, new, status);
    edit.set_time(now);
    result.map(drop)
}
