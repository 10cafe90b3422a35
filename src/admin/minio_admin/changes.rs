//! Lookups and changes with MinIO's semantics, which the handlers and the import of MinIO's IAM
//! export share. None of these functions authorizes the change.
//!
//! MinIO distinguishes names by case, and an account does not. A name that differs from an existing
//! name only in case is therefore rejected, because two of MinIO's entities would otherwise merge.

use std::sync::Arc;

use quorate_registry::identities::{
    AccessKey, Account, AccountEdit, Identity, IdentityKind, ManagedPolicy, NewAccessKey, Secret,
};
use quorate_registry::settings::policy::IdentityPolicy;

use super::error::{ApiError, Code};

/// The status of a user, a group or an access key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The entity is in effect.
    Enabled,
    /// The entity is stored, but has no effect.
    Disabled,
}

impl Status {
    pub(super) fn parse(text: &str) -> Result<Self, ApiError> {
        match text {
            "enabled" | "on" => Ok(Self::Enabled),
            "disabled" | "off" => Ok(Self::Disabled),
            _ => Err(ApiError::invalid("the status must be 'enabled' or 'disabled'")),
        }
    }

    pub(super) const fn of(identity: &Identity) -> Self {
        if identity.is_disabled { Self::Disabled } else { Self::Enabled }
    }

    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::Enabled => "enabled",
            Self::Disabled => "disabled",
        }
    }
}

/// Returns a user or a group, or the error that MinIO clients expect for a missing one.
pub(super) fn find<'a>(
    account: &'a Account,
    kind: IdentityKind,
    name: &str,
) -> Result<&'a Arc<Identity>, ApiError> {
    let code = if kind == IdentityKind::Group { Code::NoSuchGroup } else { Code::NoSuchUser };
    account.identity(kind, name).map_err(|_| {
        ApiError::new(
            code,
            format!(
                "The specified {0} does not exist. (Specified {0} does not exist)",
                kind.noun()
            ),
        )
    })
}

/// Returns a managed policy, or the error that MinIO clients expect for a missing one.
pub(super) fn find_policy<'a>(
    account: &'a Account,
    name: &str,
) -> Result<&'a Arc<ManagedPolicy>, ApiError> {
    account.policy_by_name(name).map_err(|_| {
        let message = "The canned policy does not exist. (Specified canned policy does not exist)";
        ApiError::new(Code::NoSuchPolicy, message)
    })
}

/// Returns the names of the managed policies of a user or a group.
pub(super) fn policy_names<'a>(account: &'a Account, holder: &'a Identity) -> Vec<&'a str> {
    let mut names: Vec<&str> = account.attached_to(holder).map(|it| it.name.as_str()).collect();
    names.sort_unstable();
    names
}

fn check_case(noun: &str, existing: &str, name: &str) -> Result<(), ApiError> {
    if existing == name {
        return Ok(());
    }
    let message = format!(
        "the {noun} '{existing}' exists, and names must differ in more than case; choose another name"
    );
    Err(ApiError::invalid(message))
}

/// Creates a user or a group, unless it exists.
pub fn ensure(edit: &mut AccountEdit<'_>, kind: IdentityKind, name: &str) -> Result<(), ApiError> {
    if let Ok(existing) = edit.identity(kind, name) {
        return check_case(kind.noun(), &existing.name, name);
    }
    Ok(edit.create_like_minio(kind, name)?)
}

/// Enables or disables a user or a group.
pub fn set_status(
    edit: &mut AccountEdit<'_>,
    kind: IdentityKind,
    name: &str,
    status: Status,
) -> Result<(), ApiError> {
    find(edit, kind, name)?;
    match status {
        Status::Enabled => edit.enable(kind, name)?,
        Status::Disabled => edit.disable(kind, name)?,
    }
    Ok(())
}

/// Creates a user with its user key, or replaces the secret of that key.
pub fn put_user(edit: &mut AccountEdit<'_>, name: &str, secret: &str) -> Result<(), ApiError> {
    ensure(edit, IdentityKind::User, name)?;
    let secret = Secret(secret.to_owned());
    // If the ID belongs to any other key, `create_key` rejects it.
    if edit.key(name).is_ok_and(|key| edit.is_user_key(key)) {
        edit.update_key(name, |key| key.secret = secret)?;
    } else {
        let (user, id) = (Some(name.to_owned()), Some(name.to_owned()));
        edit.create_key(NewAccessKey {
            user,
            id,
            secret: Some(secret),
            ..NewAccessKey::default()
        })?;
    }
    Ok(())
}

/// Creates an access key that MinIO would call a service account.
pub fn create_service_key(
    edit: &mut AccountEdit<'_>,
    new: NewAccessKey,
    status: Status,
) -> Result<Arc<AccessKey>, ApiError> {
    if let Some(user) = &new.user {
        find(edit, IdentityKind::User, user)?;
    }
    let key = edit.create_key(new)?;
    if edit.is_user_key(&key) {
        let message = "the access key of a service account must differ from the name of its user";
        return Err(ApiError::invalid(message));
    }
    Ok(edit.update_key(&key.id, |key| key.is_disabled = status == Status::Disabled)?)
}

/// Creates or replaces a managed policy. The policy may hide a built-in policy that is not attached.
pub fn put_policy(
    edit: &mut AccountEdit<'_>,
    name: &str,
    document: IdentityPolicy,
) -> Result<(), ApiError> {
    if name.contains(',') {
        return Err(ApiError::invalid("a policy name must not contain a comma"));
    }
    if let Ok(existing) = edit.policy_by_name(name) {
        check_case("policy", &existing.name, name)?;
        let is_same = match existing.is_builtin {
            true => existing.document().text() == document.text(),
            false => existing.document() == document,
        };
        if is_same {
            return Ok(());
        }
        // The holders would keep the built-in policy, although its name would show the new one.
        if existing.is_builtin && edit.holders_of(existing).next().is_some() {
            let message = format!(
                "cannot replace the built-in policy '{name}' while it is attached; detach it first, \
                 or choose another name"
            );
            return Err(ApiError::new(Code::PolicyInUse, message));
        }
    }
    Ok(edit.put_policy(name, document)?)
}

/// Attaches the managed policy with this name to a user or a group.
pub fn attach(
    edit: &mut AccountEdit<'_>,
    kind: IdentityKind,
    holder: &str,
    policy: &str,
) -> Result<(), ApiError> {
    let reference = edit.policy_by_name(policy)?.reference();
    Ok(edit.attach_policy(kind, holder, &reference)?)
}
