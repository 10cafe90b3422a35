//! API types for the import of users, groups, policies and service accounts with MinIO's semantics.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The body of an import. Existing entities with the same names are updated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IamImportRequest {
    /// The twelve-digit number of the account that receives the entities.
    pub account: String,
    /// Whether to check the entities without storing them.
    pub dry_run: bool,
    /// The managed policies.
    pub policies: Vec<ImportedPolicy>,
    /// The groups.
    pub groups: Vec<ImportedGroup>,
    /// The users.
    pub users: Vec<ImportedUser>,
    /// The access keys that MinIO calls service accounts.
    pub access_keys: Vec<ImportedKey>,
}

/// A managed policy to import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedPolicy {
    /// The policy name.
    pub name: String,
    /// The JSON text of the policy, in MinIO's dialect.
    pub document: String,
}

/// A group to import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedGroup {
    /// The group name.
    pub name: String,
    /// Whether the group's policies apply to its members.
    pub enabled: bool,
    /// The names of the policies to attach.
    pub policies: Vec<String>,
}

/// A user to import.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedUser {
    /// The user name, which is also the ID of the user's access key.
    pub name: String,
    /// The secret of that access key.
    pub secret_access_key: String,
    /// Whether the user's access keys are accepted.
    pub enabled: bool,
    /// The names of the policies to attach.
    pub policies: Vec<String>,
    /// The names of the groups to join.
    pub groups: Vec<String>,
}

impl fmt::Debug for ImportedUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ImportedUser").field("name", &self.name).finish_non_exhaustive()
    }
}

/// An access key to import.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedKey {
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The name of the key's user; `null` for a root key of the account.
    pub user: Option<String>,
    /// Whether the key is accepted.
    pub enabled: bool,
    /// The JSON text of a policy that narrows the key's rights; `null` if there is none.
    pub policy: Option<String>,
    /// The expiry in milliseconds since the Unix epoch; `null` if the key never expires.
    pub expires_unix_ms: Option<u64>,
    /// A descriptive name.
    pub name: String,
    /// A description.
    pub description: String,
}

impl fmt::Debug for ImportedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("ImportedKey");
        fields.field("access_key_id", &self.access_key_id).finish_non_exhaustive()
    }
}

/// The result of an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IamImportReport {
    /// The entities that cannot be imported. Nothing was stored unless the list is empty.
    pub rejected: Vec<RejectedEntity>,
}

/// An entity that cannot be imported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedEntity {
    /// The kind of entity.
    pub kind: ImportedKind,
    /// The entity's name or access key ID.
    pub name: String,
    /// The reason for the rejection.
    pub reason: String,
}

/// The kind of an imported entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImportedKind {
    /// A managed policy.
    Policy,
    /// A group.
    Group,
    /// A user.
    User,
    /// An access key.
    AccessKey,
}
