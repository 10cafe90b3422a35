//! Request types of the identity routes. A request is applied completely or not at all, and the
//! fields that a `PATCH` request omits keep their values.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::reports::InlinePolicy;

/// The query parameters of a deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeleteQuery {
    /// Whether to delete the resource although other resources depend on it.
    pub force: bool,
}

/// Changes to the policies of a user, group or role. Removals are applied first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PolicyChanges {
    /// The names or ARNs of the managed policies to attach.
    pub attach: Vec<String>,
    /// The names or ARNs of the managed policies to detach.
    pub detach: Vec<String>,
    /// The inline policies to add or replace.
    pub put_inline: Vec<InlinePolicy>,
    /// The names of the inline policies to delete.
    pub delete_inline: Vec<String>,
}

/// The body of a request that creates a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateUserRequest {
    /// The user name.
    pub name: String,
    /// The path in the user's ARN. The default is `/`.
    #[serde(default)]
    pub path: Option<String>,
    /// The names of the groups to join.
    #[serde(default)]
    pub groups: Vec<String>,
    /// The names or ARNs of the managed policies to attach.
    #[serde(default)]
    pub policies: Vec<String>,
}

/// The body of a request that changes a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SetUserRequest {
    /// Whether the user's access keys and sessions are accepted.
    pub enabled: Option<bool>,
    /// The changes to the user's policies.
    pub policies: PolicyChanges,
}

/// The body of a request that creates a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateGroupRequest {
    /// The group name.
    pub name: String,
    /// The path in the group's ARN. The default is `/`.
    #[serde(default)]
    pub path: Option<String>,
    /// The names of the initial members.
    #[serde(default)]
    pub members: Vec<String>,
    /// The names or ARNs of the managed policies to attach.
    #[serde(default)]
    pub policies: Vec<String>,
}

/// The body of a request that changes a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SetGroupRequest {
    /// Whether the group's policies apply to its members.
    pub enabled: Option<bool>,
    /// The names of the users to add.
    pub add_members: Vec<String>,
    /// The names of the users to remove.
    pub remove_members: Vec<String>,
    /// The changes to the group's policies.
    pub policies: PolicyChanges,
}

/// The body of a request that creates a role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateRoleRequest {
    /// The role name.
    pub name: String,
    /// The JSON text of the trust policy, which specifies who may assume the role.
    pub trust_policy: String,
    /// The path in the role's ARN. The default is `/`.
    #[serde(default)]
    pub path: Option<String>,
    /// The description.
    #[serde(default)]
    pub description: Option<String>,
    /// The maximum duration of a session, from 3,600 to 43,200 seconds. The default is 3,600.
    #[serde(default)]
    pub max_session_seconds: Option<u32>,
    /// The names or ARNs of the managed policies to attach.
    #[serde(default)]
    pub policies: Vec<String>,
}

/// The body of a request that changes a role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SetRoleRequest {
    /// The JSON text of the new trust policy.
    pub trust_policy: Option<String>,
    /// The new description.
    pub description: Option<String>,
    /// The new maximum duration of a session, from 3,600 to 43,200 seconds.
    pub max_session_seconds: Option<u32>,
    /// The changes to the role's policies.
    pub policies: PolicyChanges,
}

/// The body of a request that creates a managed policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreatePolicyRequest {
    /// The policy name.
    pub name: String,
    /// The JSON text of the policy.
    pub document: String,
    /// The path in the policy's ARN. The default is `/`.
    #[serde(default)]
    pub path: Option<String>,
    /// The description.
    #[serde(default)]
    pub description: Option<String>,
}

/// The body of a request that changes a managed policy. The fields are applied in the order
/// `default_version`, `delete_version`, `document`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SetPolicyRequest {
    /// The ID of the stored version to put into effect.
    pub default_version: Option<String>,
    /// The ID of a version to delete, which must not be in effect.
    pub delete_version: Option<String>,
    /// The JSON text of a new version, which takes effect immediately. A policy stores at most five
    /// versions.
    pub document: Option<String>,
}

/// The body of a request that registers an OpenID Connect provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateProviderRequest {
    /// The issuer URL, exactly as it appears in the `iss` claim.
    pub url: String,
    /// The accepted audiences.
    pub client_ids: Vec<String>,
}

/// The body of a request that changes an OpenID Connect provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SetProviderRequest {
    /// The audiences to accept in addition.
    pub add_client_ids: Vec<String>,
    /// The audiences to stop accepting.
    pub remove_client_ids: Vec<String>,
}

/// The body of a request that creates an access key.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateAccessKeyRequest {
    /// The name of the key's user. Set either this field or `for_account`.
    #[serde(default)]
    pub user: Option<String>,
    /// Whether the key belongs to the account itself, and therefore has all of its permissions.
    #[serde(default)]
    pub for_account: bool,
    /// The access key ID, which is generated if omitted. Set both this field and
    /// `secret_access_key`, or neither.
    #[serde(default)]
    pub access_key_id: Option<String>,
    /// The secret access key, which is generated if omitted.
    #[serde(default)]
    pub secret_access_key: Option<String>,
    /// The key's initial settings.
    #[serde(default)]
    pub settings: SetAccessKeyRequest,
}

impl fmt::Debug for CreateAccessKeyRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CreateAccessKeyRequest({:?}, {:?})", self.user, self.access_key_id)
    }
}

/// Changes to the settings of an access key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SetAccessKeyRequest {
    /// Whether the key is accepted.
    pub enabled: Option<bool>,
    /// The expiry time, in milliseconds since the Unix epoch. 0 removes the expiry.
    pub expires_unix_ms: Option<u64>,
    /// The JSON text of a policy that must also allow each request of the key.
    pub policy: Option<String>,
    /// Whether to remove the key's policy. It cannot be combined with `policy`.
    pub remove_policy: bool,
    /// The key's name.
    pub name: Option<String>,
    /// The description.
    pub description: Option<String>,
}

/// The sessions to revoke. Set exactly one of the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RevokeSessionsRequest {
    /// A person who signed in through an identity provider: an LDAP user name or distinguished name,
    /// or the value of the claim `sub`, `preferred_username` or `email`.
    pub person: Option<String>,
    /// Whether to revoke all sessions of the account.
    pub all: bool,
}
