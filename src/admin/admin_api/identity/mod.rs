//! Request and response types of the endpoints below `/v1/accounts`.

mod reports;
mod requests;

pub use reports::{
    AccessKeyCreated, AccessKeyInfo, AccessKeyStatus, AccountInfo, GroupInfo, InlinePolicy,
    PoliciesInfo, PolicyInfo, PolicyVersionInfo, ProviderInfo, RoleInfo, SessionsRevoked, UserInfo,
};
pub use requests::{
    CreateAccessKeyRequest, CreateGroupRequest, CreatePolicyRequest, CreateProviderRequest,
    CreateRoleRequest, CreateUserRequest, DeleteQuery, PolicyChanges, RevokeSessionsRequest,
    SetAccessKeyRequest, SetGroupRequest, SetPolicyRequest, SetProviderRequest, SetRoleRequest,
    SetUserRequest,
};

/// The value of the path parameter `account` that selects the root credential's account.
pub const DEFAULT_ACCOUNT: &str = "-";
