//! Deletion of identities, and the search for the resources that depend on them.

use crate::admin_api::{
    AccessKeyInfo, AdminError, ErrorKind, GroupInfo, PolicyInfo, ProviderInfo, RoleInfo, UserInfo,
};
use crate::backend::AdminBackend;
use quorate_registry::Registry;
use quorate_registry::identities::{Account, AccountEdit, IamError, IdentityKind};

use super::view::{Resource, find_policy, find_provider, label, mentions, trusting_roles};

/// The number of dependents that an error message names.
const LISTED_MAX: usize = 20;

/// A resource that can be deleted.
pub(super) trait Deletable: Resource {
    /// Deletes a resource regardless of its dependents, and returns a description of each
    /// dependent. The caller discards the edit if the deletion is not forced.
    fn delete(
        registry: &Registry,
        edit: &mut AccountEdit<'_>,
        name: &str,
    ) -> Result<Vec<String>, IamError>;
}

/// Returns the message for the deletion of `subject`, which was rejected because of `dependents`.
pub(super) fn conflict_message(subject: &str, dependents: &[String]) -> String {
    let listed: Vec<&str> = dependents.iter().take(LISTED_MAX).map(String::as_str).collect();
    let rest = match dependents.len() - listed.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    format!("cannot delete {subject}, because these depend on it: {}{rest}", listed.join(", "))
}

/// Returns the error for a deletion that has dependents and was not forced.
pub(super) fn needs_force(message: String) -> AdminError {
    AdminError::new(ErrorKind::Dangerous, message)
        .next("remove the dependents first, or repeat the deletion with --force")
}

/// Describes the trust policies in the account, and the bucket policies, that contain `arn`.
fn referring_policies(registry: &Registry, account: &Account, arn: &str) -> Vec<String> {
    let roles = trusting_roles(account, arn).into_iter();
    let mut found: Vec<String> = roles.map(|role| format!("trust policy of role/{role}")).collect();
    for bucket in registry.buckets() {
        if bucket.settings.policy.as_ref().is_some_and(|it| mentions(it.text(), account, arn)) {
            found.push(format!("policy of bucket {}", bucket.name));
        }
    }
    found
}

/// Deletes a user, group or role. Its attachments and a user's memberships do not count as
/// dependents, because the policies and groups remain intact.
fn delete_identity(
    registry: &Registry,
    edit: &mut AccountEdit<'_>,
    kind: IdentityKind,
    name: &str,
) -> Result<Vec<String>, IamError> {
    let identity = edit.identity(kind, name)?.clone();
    let mut dependents: Vec<String> = match kind {
        IdentityKind::User => {
            edit.keys_of(Some(name)).map(|key| format!("access key {}", key.id)).collect()
        }
        IdentityKind::Group => edit.members(&identity).map(|user| label(user)).collect(),
        IdentityKind::Role => Vec::new(),
    };
    dependents.extend(identity.inline.values().map(|it| format!("inline policy {}", it.name)));
    let arn = edit.identity_arn(&identity);
    edit.delete_identity_and_dependents(kind, name)?;
    // The deletion pins the ARN to the unique ID, and then calls this function again.
    for arn in [format!("{arn}#{}", identity.id), arn] {
        dependents.extend(referring_policies(registry, edit, &arn));
    }
    Ok(dependents)
}

impl Deletable for UserInfo {
    fn delete(
        registry: &Registry,
        edit: &mut AccountEdit<'_>,
        name: &str,
    ) -> Result<Vec<String>, IamError> {
        delete_identity(registry, edit, IdentityKind::User, name)
    }
}

impl Deletable for GroupInfo {
    fn delete(
        registry: &Registry,
        edit: &mut AccountEdit<'_>,
        name: &str,
    ) -> Result<Vec<String>, IamError> {
        delete_identity(registry, edit, IdentityKind::Group, name)
    }
}

impl Deletable for RoleInfo {
    fn delete(
        registry: &Registry,
        edit: &mut AccountEdit<'_>,
        name: &str,
    ) -> Result<Vec<String>, IamError> {
        delete_identity(registry, edit, IdentityKind::Role, name)
    }
}

impl Deletable for PolicyInfo {
    fn delete(
        _registry: &Registry,
        edit: &mut AccountEdit<'_>,
        name: &str,
    ) -> Result<Vec<String>, IamError> {
        let policy = find_policy(edit, name)?.clone();
        let (reference, holders) =
            (policy.reference(), edit.holders_of(&policy).cloned().collect::<Vec<_>>());
        for holder in &holders {
            edit.detach_policy(holder.kind, &holder.name, &reference)?;
        }
        edit.delete_policy(&reference)?;
        Ok(holders.iter().map(|holder| label(holder)).collect())
    }
}

impl Deletable for ProviderInfo {
    fn delete(
        registry: &Registry,
        edit: &mut AccountEdit<'_>,
        name: &str,
    ) -> Result<Vec<String>, IamError> {
        let provider = find_provider(edit, name)?.clone();
        let arn = edit.provider_arn(&provider);
        edit.delete_provider(provider.name())?;
        Ok(referring_policies(registry, edit, &arn))
    }
}

impl Deletable for AccessKeyInfo {
    fn delete(
        _registry: &Registry,
        edit: &mut AccountEdit<'_>,
        name: &str,
    ) -> Result<Vec<String>, IamError> {
        edit.delete_key(name).map(|()| Vec::new())
    }
}

/// Rejects the deletion of a credential whose account has identities, because they would be deleted
/// with the credential. The root account is exempt, because it keeps its identities.
pub(in crate::backend) fn check_credential_deletion(
    control: &AdminBackend,
    access_key_id: &str,
) -> Result<(), AdminError> {
    // In these cases, the deletion itself either fails or affects no identities.
    let Ok((registry, _)) = control.identity_registry() else { return Ok(()) };
    let credential = registry.credential(access_key_id);
    let Some(credential) = credential.filter(|it| it.owner != Registry::root_account()) else {
        return Ok(());
    };
    let account = registry.account(&credential.owner).map_err(|error| {
        needs_force(format!("cannot check the dependents of credential '{access_key_id}': {error}"))
    })?;
    let mut dependents = Vec::new();
    for kind in IdentityKind::ALL {
        dependents.extend(account.identities(kind).map(|identity| label(identity)));
    }
    dependents.extend(account.custom_policies().map(|it| format!("policy/{}", it.name)));
    dependents.extend(account.providers().map(|it| format!("provider {}", it.url)));
    dependents.extend(account.keys_of(None).map(|it| format!("access key {}", it.id)));
    if dependents.is_empty() {
        return Ok(());
    }
    let subject = format!("credential '{access_key_id}' and its account");
    Err(needs_force(conflict_message(&subject, &dependents)))
}
