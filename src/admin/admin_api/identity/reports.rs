//! Response types of the identity routes. Only [`AccessKeyCreated`] contains a secret.

use std::fmt;

use serde::{Deserialize, Serialize};

/// An account, which owns buckets and contains identities.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountInfo {
    /// The twelve-digit number that identifies the account in ARNs.
    pub number: String,
    /// The ID of the account as a bucket owner.
    pub owner_id: String,
    /// The name of the account's credential.
    pub name: String,
    /// The access key ID of the account's credential, which is its root key.
    pub access_key_id: String,
    /// Whether the account belongs to the cluster's root credential.
    pub is_default: bool,
}

/// A policy that is embedded in one user, group or role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InlinePolicy {
    /// The policy name.
    pub name: String,
    /// The JSON text of the policy.
    pub document: String,
}

/// The policies of a user, group or role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoliciesInfo {
    /// The ARNs of the attached managed policies.
    pub attached: Vec<String>,
    /// The inline policies.
    pub inline: Vec<InlinePolicy>,
}

/// A user of an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserInfo {
    /// The user name.
    pub name: String,
    /// The user's ARN.
    pub arn: String,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_unix_ms: u64,
    /// Whether the user's access keys and sessions are accepted.
    pub enabled: bool,
    /// The names of the user's groups.
    pub groups: Vec<String>,
    /// The user's own policies. The policies of its groups apply in addition.
    pub policies: PoliciesInfo,
    /// The user's access keys.
    pub access_keys: Vec<AccessKeyInfo>,
}

/// A group of users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupInfo {
    /// The group name.
    pub name: String,
    /// The group's ARN.
    pub arn: String,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_unix_ms: u64,
    /// Whether the group's policies apply to its members.
    pub enabled: bool,
    /// The names of the members.
    pub members: Vec<String>,
    /// The group's policies.
    pub policies: PoliciesInfo,
}

/// A role, which callers assume to obtain temporary credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleInfo {
    /// The role name.
    pub name: String,
    /// The role's ARN.
    pub arn: String,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_unix_ms: u64,
    /// The description; empty if there is none.
    pub description: String,
    /// The JSON text of the trust policy, which specifies who may assume the role.
    pub trust_policy: String,
    /// The maximum duration of a session, in seconds.
    pub max_session_seconds: u32,
    /// The role's policies.
    pub policies: PoliciesInfo,
}

/// A managed policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyInfo {
    /// The policy name.
    pub name: String,
    /// The policy's ARN.
    pub arn: String,
    /// Whether the policy is built in, in which case it cannot be changed or deleted.
    pub built_in: bool,
    /// The description; empty if there is none.
    pub description: String,
    /// The ID of the version that is in effect, such as `v2`.
    pub default_version: String,
    /// The stored versions, oldest first.
    pub versions: Vec<PolicyVersionInfo>,
    /// The identities that the policy is attached to, as `user/NAME`, `group/NAME` or `role/NAME`.
    pub attached_to: Vec<String>,
}

/// One version of a managed policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyVersionInfo {
    /// The version ID, such as `v2`.
    pub id: String,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_unix_ms: u64,
    /// The JSON text of the policy.
    pub document: String,
}

/// An OpenID Connect provider whose tokens can be exchanged for role sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderInfo {
    /// The issuer URL.
    pub url: String,
    /// The provider's ARN, which trust policies use as a `Federated` principal.
    pub arn: String,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_unix_ms: u64,
    /// The accepted audiences.
    pub client_ids: Vec<String>,
    /// The names of the roles whose trust policies refer to the provider.
    pub roles: Vec<String>,
}

/// The state of an access key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessKeyStatus {
    /// The key is enabled and has not expired.
    Active,
    /// The key is disabled.
    Disabled,
    /// The key is enabled, but its expiry time has passed.
    Expired,
}

/// An access key of a user, or an additional access key of the account itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyInfo {
    /// The access key ID.
    pub access_key_id: String,
    /// The name of the key's user; `null` if the key belongs to the account itself.
    pub user: Option<String>,
    /// The key's state.
    pub status: AccessKeyStatus,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_unix_ms: u64,
    /// The expiry time, in milliseconds since the Unix epoch; `null` if the key never expires.
    pub expires_unix_ms: Option<u64>,
    /// The JSON text of the policy that narrows the key's permissions; `null` if there is none.
    pub policy: Option<String>,
    /// The key's name; empty if there is none.
    pub name: String,
    /// The description; empty if there is none.
    pub description: String,
}

/// An access key that was just created. No other response contains its secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyCreated {
    /// The access key.
    #[serde(flatten)]
    pub key: AccessKeyInfo,
    /// The secret access key.
    pub secret_access_key: String,
}

impl fmt::Debug for AccessKeyCreated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AccessKeyCreated({})", self.key.access_key_id)
    }
}

/// The scope of a completed revocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionsRevoked {
    /// The number of the account.
    pub account: String,
    /// The person whose sessions were revoked, or `null` for all sessions of the account.
    pub person: Option<String>,
}
