//! Application of creation and change requests to an account.

use serde::Serialize;
use serde::de::DeserializeOwned;

use quorate_base::env::UnixMillis;
use quorate_registry::identities::limits::{POLICY_VERSIONS_MAX, ROLE_SESSION_SECONDS_DEFAULT};
use quorate_registry::identities::{
    AccountEdit, IamError, IdentityKind, NewAccessKey, RoleSettings, Secret,
};
use quorate_registry::settings::policy::{IdentityPolicy, TrustPolicy};

use super::view::{Resource, View, find_policy, find_provider};
use crate::admin_api::{
    AccessKeyCreated, AccessKeyInfo, CreateAccessKeyRequest, CreateGroupRequest,
    CreatePolicyRequest, CreateProviderRequest, CreateRoleRequest, CreateUserRequest, GroupInfo,
    PolicyChanges, PolicyInfo, ProviderInfo, RoleInfo, SetAccessKeyRequest, SetGroupRequest,
    SetPolicyRequest, SetProviderRequest, SetRoleRequest, SetUserRequest, UserInfo,
};

/// The path of a resource whose request specifies none.
const DEFAULT_PATH: &str = "/";
/// The latest expiry of a key, in Unix milliseconds. It is the end of the year 9999.
const EXPIRY_MAX: u64 = 253_402_300_799_999;

/// A request that creates a resource.
pub(super) trait Creation: DeserializeOwned + Send + Sync + 'static {
    /// The response type.
    type Created: Serialize + Send + 'static;

    /// Returns the name under which the audit log records the request.
    fn subject(&self) -> &str;

    /// Creates the resource and describes it.
    fn apply(&self, edit: &mut AccountEdit<'_>) -> Result<Self::Created, IamError>;
}

/// A request that changes a resource.
pub(super) trait Change: DeserializeOwned + Send + Sync + 'static {
    /// The type of the resource.
    type Changed: Resource;

    /// Changes the resource with this name.
    fn apply(&self, edit: &mut AccountEdit<'_>, name: &str) -> Result<(), IamError>;
}

/// Describes a resource, including the changes that `edit` has made so far.
pub(super) fn describe<R: Resource>(edit: &AccountEdit<'_>, name: &str) -> Result<R, IamError> {
    R::get(&View::new(edit, edit.now()), name)
}

fn invalid(reason: &str) -> IamError {
    IamError::ValidationError(reason.to_owned())
}

fn attach(
    edit: &mut AccountEdit<'_>,
    kind: IdentityKind,
    holder: &str,
    policies: &[String],
) -> Result<(), IamError> {
    for name in policies {
        let policy = find_policy(edit, name)?.reference();
        edit.attach_policy(kind, holder, &policy)?;
    }
    Ok(())
}

fn change_policies(
    edit: &mut AccountEdit<'_>,
    kind: IdentityKind,
    holder: &str,
    changes: &PolicyChanges,
) -> Result<(), IamError> {
    for name in &changes.detach {
        let policy = find_policy(edit, name)?.reference();
        edit.detach_policy(kind, holder, &policy)?;
    }
    for name in &changes.delete_inline {
        edit.delete_inline_policy(kind, holder, name)?;
    }
    for policy in &changes.put_inline {
        let document = IdentityPolicy::parse(&policy.document)?;
        edit.put_inline_policy(kind, holder, &policy.name, document)?;
    }
    attach(edit, kind, holder, &changes.attach)
}

fn set_enabled(
    edit: &mut AccountEdit<'_>,
    kind: IdentityKind,
    name: &str,
    enabled: Option<bool>,
) -> Result<(), IamError> {
    match enabled {
        Some(true) => edit.enable(kind, name),
        Some(false) => edit.disable(kind, name),
        None => Ok(()),
    }
}

impl Creation for CreateUserRequest {
    type Created = UserInfo;

    fn subject(&self) -> &str {
        &self.name
    }

    fn apply(&self, edit: &mut AccountEdit<'_>) -> Result<UserInfo, IamError> {
        edit.create_user(&self.name, self.path.as_deref().unwrap_or(DEFAULT_PATH))?;
        for group in &self.groups {
            edit.add_member(group, &self.name)?;
        }
        attach(edit, IdentityKind::User, &self.name, &self.policies)?;
        describe(edit, &self.name)
    }
}

impl Change for SetUserRequest {
    type Changed = UserInfo;

    fn apply(&self, edit: &mut AccountEdit<'_>, name: &str) -> Result<(), IamError> {
        set_enabled(edit, IdentityKind::User, name, self.enabled)?;
        change_policies(edit, IdentityKind::User, name, &self.policies)
    }
}

impl Creation for CreateGroupRequest {
    type Created = GroupInfo;

    fn subject(&self) -> &str {
        &self.name
    }

    fn apply(&self, edit: &mut AccountEdit<'_>) -> Result<GroupInfo, IamError> {
        edit.create_group(&self.name, self.path.as_deref().unwrap_or(DEFAULT_PATH))?;
        for user in &self.members {
            edit.add_member(&self.name, user)?;
        }
        attach(edit, IdentityKind::Group, &self.name, &self.policies)?;
        describe(edit, &self.name)
    }
}

impl Change for SetGroupRequest {
    type Changed = GroupInfo;

    fn apply(&self, edit: &mut AccountEdit<'_>, name: &str) -> Result<(), IamError> {
        set_enabled(edit, IdentityKind::Group, name, self.enabled)?;
        for user in &self.remove_members {
            edit.remove_member(name, user)?;
        }
        for user in &self.add_members {
            edit.add_member(name, user)?;
        }
        change_policies(edit, IdentityKind::Group, name, &self.policies)
    }
}

impl Creation for CreateRoleRequest {
    type Created = RoleInfo;

    fn subject(&self) -> &str {
        &self.name
    }

    fn apply(&self, edit: &mut AccountEdit<'_>) -> Result<RoleInfo, IamError> {
        let settings = RoleSettings {
            trust: TrustPolicy::parse(&self.trust_policy)?,
            description: self.description.clone().unwrap_or_default(),
            max_session_seconds: self.max_session_seconds.unwrap_or(ROLE_SESSION_SECONDS_DEFAULT),
        };
        edit.create_role(&self.name, self.path.as_deref().unwrap_or(DEFAULT_PATH), settings)?;
        attach(edit, IdentityKind::Role, &self.name, &self.policies)?;
        describe(edit, &self.name)
    }
}

impl Change for SetRoleRequest {
    type Changed = RoleInfo;

    fn apply(&self, edit: &mut AccountEdit<'_>, name: &str) -> Result<(), IamError> {
        let stored = edit.identity(IdentityKind::Role, name)?.role.clone();
        let old = stored.ok_or_else(|| invalid("the role has no trust policy; create it again"))?;
        let trust = self.trust_policy.as_deref().map(TrustPolicy::parse).transpose()?;
        let settings = RoleSettings {
            trust: trust.unwrap_or(old.trust),
            description: self.description.clone().unwrap_or(old.description),
            max_session_seconds: self.max_session_seconds.unwrap_or(old.max_session_seconds),
        };
        edit.set_role_settings(name, settings)?;
        change_policies(edit, IdentityKind::Role, name, &self.policies)
    }
}

impl Creation for CreatePolicyRequest {
    type Created = PolicyInfo;

    fn subject(&self) -> &str {
        &self.name
    }

    fn apply(&self, edit: &mut AccountEdit<'_>) -> Result<PolicyInfo, IamError> {
        let path = self.path.as_deref().unwrap_or(DEFAULT_PATH);
        let description = self.description.as_deref().unwrap_or_default();
        edit.create_policy(&self.name, path, description, IdentityPolicy::parse(&self.document)?)?;
        describe(edit, &self.name)
    }
}

/// Parses a policy version ID such as `v2`.
pub(super) fn version_number(id: &str) -> Result<u32, IamError> {
    let digits = id.strip_prefix('v').filter(|it| it.bytes().all(|byte| byte.is_ascii_digit()));
    let number = digits.and_then(|digits| digits.parse().ok());
    number.ok_or_else(|| invalid("invalid policy version: use an ID such as v2"))
}

impl Change for SetPolicyRequest {
    type Changed = PolicyInfo;

    fn apply(&self, edit: &mut AccountEdit<'_>, name: &str) -> Result<(), IamError> {
        let policy = find_policy(edit, name)?.reference();
        if let Some(id) = &self.default_version {
            edit.set_default_version(&policy, version_number(id)?)?;
        }
        if let Some(id) = &self.delete_version {
            edit.delete_policy_version(&policy, version_number(id)?)?;
        }
        let Some(text) = &self.document else { return Ok(()) };
        let document = edit.policy(&policy)?.document().edited(text)?;
        if edit.policy(&policy)?.versions.len() >= POLICY_VERSIONS_MAX {
            return Err(IamError::LimitExceeded(format!(
                "cannot update policy '{name}', because it already has {POLICY_VERSIONS_MAX} \
                 versions; delete an old version first, or pass --delete-version"
            )));
        }
        let version = edit.create_policy_version(&policy, document)?;
        edit.set_default_version(&policy, version.number)
    }
}

impl Creation for CreateProviderRequest {
    type Created = ProviderInfo;

    fn subject(&self) -> &str {
        &self.url
    }

    fn apply(&self, edit: &mut AccountEdit<'_>) -> Result<ProviderInfo, IamError> {
        edit.create_provider(&self.url, self.client_ids.clone(), Vec::new())?;
        describe(edit, &self.url)
    }
}

impl Change for SetProviderRequest {
    type Changed = ProviderInfo;

    fn apply(&self, edit: &mut AccountEdit<'_>, name: &str) -> Result<(), IamError> {
        let provider = find_provider(edit, name)?.clone();
        let mut client_ids = provider.client_ids.clone();
        for id in &self.remove_client_ids {
            let position = client_ids.iter().position(|it| it == id).ok_or_else(|| {
                IamError::NoSuchEntity(format!("provider '{name}' has no client ID '{id}'"))
            })?;
            client_ids.remove(position);
        }
        client_ids.extend(self.add_client_ids.iter().cloned());
        client_ids.sort();
        client_ids.dedup();
        edit.update_provider(provider.name(), |provider| provider.client_ids = client_ids)
    }
}

impl Creation for CreateAccessKeyRequest {
    type Created = AccessKeyCreated;

    fn subject(&self) -> &str {
        self.user.as_deref().unwrap_or("root")
    }

    fn apply(&self, edit: &mut AccountEdit<'_>) -> Result<AccessKeyCreated, IamError> {
        // A missing user must never yield a key with all permissions of the account.
        if self.user.is_some() == self.for_account {
            return Err(invalid("cannot create an access key: set either user or for_account"));
        }
        if self.access_key_id.is_some() != self.secret_access_key.is_some() {
            return Err(invalid("access_key_id and secret_access_key must be set together"));
        }
        let key = edit.create_key(NewAccessKey {
            user: self.user.clone(),
            id: self.access_key_id.clone(),
            secret: self.secret_access_key.clone().map(Secret),
            ..NewAccessKey::default()
        })?;
        Change::apply(&self.settings, edit, &key.id)?;
        Ok(AccessKeyCreated {
            key: describe(edit, &key.id)?,
            secret_access_key: key.secret.0.clone(),
        })
    }
}

impl Change for SetAccessKeyRequest {
    type Changed = AccessKeyInfo;

    fn apply(&self, edit: &mut AccountEdit<'_>, name: &str) -> Result<(), IamError> {
        if self.remove_policy && self.policy.is_some() {
            return Err(invalid("policy and remove_policy cannot be set together"));
        }
        if self.expires_unix_ms.is_some_and(|unix_ms| unix_ms > EXPIRY_MAX) {
            return Err(invalid("the expiry of an access key must be before the year 10000"));
        }
        let policy = match (self.policy.as_deref(), &edit.key(name)?.policy) {
            (Some(text), Some(old)) => Some(old.edited(text)?),
            (text, _) => text.map(IdentityPolicy::parse).transpose()?,
        };
        let updated = edit.update_key(name, |key| {
            if let Some(enabled) = self.enabled {
                key.is_disabled = !enabled;
            }
            if let Some(unix_ms) = self.expires_unix_ms {
                key.expires = (unix_ms > 0).then_some(UnixMillis(unix_ms));
            }
            if policy.is_some() || self.remove_policy {
                key.policy = policy;
            }
            if let Some(name) = &self.name {
                key.name.clone_from(name);
            }
            if let Some(description) = &self.description {
                key.description.clone_from(description);
            }
        });
        updated.map(drop)
    }
}
