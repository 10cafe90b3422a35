//! The identity operations of `docs/openapi-admin.json`.

use crate::admin_api::{
    AccessKeyCreated, AccessKeyInfo, AccountInfo, CreateAccessKeyRequest, CreateGroupRequest,
    CreatePolicyRequest, CreateProviderRequest, CreateRoleRequest, CreateUserRequest, DeleteQuery,
    GroupInfo, PolicyInfo, ProviderInfo, RoleInfo, SetAccessKeyRequest, SetGroupRequest,
    SetPolicyRequest, SetProviderRequest, SetRoleRequest, SetUserRequest, UserInfo,
};

use super::{Operation, op};

/// Returns the operations below `/v1/accounts`.
pub(super) fn operations() -> Vec<Operation> {
    let accounts =
        op("get /v1/accounts", "listAccounts", "List all accounts.").returns::<Vec<AccountInfo>>();
    let groups = [users(), groups(), roles(), policies(), providers(), access_keys()];
    [accounts].into_iter().chain(groups.into_iter().flatten()).collect()
}

fn users() -> Vec<Operation> {
    vec![
        op("get /v1/accounts/{account}/users", "listUsers", "List the users of an account.")
            .returns::<Vec<UserInfo>>(),
        op("post /v1/accounts/{account}/users", "createUser", "Create a user.")
            .body::<CreateUserRequest>()
            .creates::<UserInfo>(),
        op("get /v1/accounts/{account}/users/{name}", "getUser", "Get a user.")
            .returns::<UserInfo>(),
        op(
            "patch /v1/accounts/{account}/users/{name}",
            "setUser",
            "Enable or disable a user, or change its policies.",
        )
        .body::<SetUserRequest>()
        .returns::<UserInfo>(),
        op(
            "delete /v1/accounts/{account}/users/{name}",
            "deleteUser",
            "Delete a user. Without `force`, the request fails with `DANGEROUS` if the user \
             has access keys or inline policies, or if a policy names the user.",
        )
        .query::<DeleteQuery>(),
        op(
            "post /v1/accounts/{account}/users/{name}/revoke-sessions",
            "revokeUserSessions",
            "Invalidate all existing temporary credentials of a user.",
        )
        .returns::<UserInfo>(),
    ]
}

fn groups() -> Vec<Operation> {
    vec![
        op("get /v1/accounts/{account}/groups", "listGroups", "List the groups of an account.")
            .returns::<Vec<GroupInfo>>(),
        op("post /v1/accounts/{account}/groups", "createGroup", "Create a group.")
            .body::<CreateGroupRequest>()
            .creates::<GroupInfo>(),
        op("get /v1/accounts/{account}/groups/{name}", "getGroup", "Get a group.")
            .returns::<GroupInfo>(),
        op(
            "patch /v1/accounts/{account}/groups/{name}",
            "setGroup",
            "Enable or disable a group, or change its members or policies.",
        )
        .body::<SetGroupRequest>()
        .returns::<GroupInfo>(),
        op(
            "delete /v1/accounts/{account}/groups/{name}",
            "deleteGroup",
            "Delete a group. Without `force`, the request fails with `DANGEROUS` if the group \
             has members or inline policies.",
        )
        .query::<DeleteQuery>(),
    ]
}

fn roles() -> Vec<Operation> {
    vec![
        op("get /v1/accounts/{account}/roles", "listRoles", "List the roles of an account.")
            .returns::<Vec<RoleInfo>>(),
        op("post /v1/accounts/{account}/roles", "createRole", "Create a role.")
            .body::<CreateRoleRequest>()
            .creates::<RoleInfo>(),
        op("get /v1/accounts/{account}/roles/{name}", "getRole", "Get a role.")
            .returns::<RoleInfo>(),
        op(
            "patch /v1/accounts/{account}/roles/{name}",
            "setRole",
            "Change the settings or policies of a role.",
        )
        .body::<SetRoleRequest>()
        .returns::<RoleInfo>(),
        op(
            "delete /v1/accounts/{account}/roles/{name}",
            "deleteRole",
            "Delete a role. Without `force`, the request fails with `DANGEROUS` if the role \
             has inline policies, or if a policy names the role.",
        )
        .query::<DeleteQuery>(),
        op(
            "post /v1/accounts/{account}/roles/{name}/revoke-sessions",
            "revokeRoleSessions",
            "Invalidate all existing temporary credentials of a role.",
        )
        .returns::<RoleInfo>(),
    ]
}

fn policies() -> Vec<Operation> {
    vec![
        op(
            "get /v1/accounts/{account}/policies",
            "listPolicies",
            "List the custom and built-in policies of an account.",
        )
        .returns::<Vec<PolicyInfo>>(),
        op("post /v1/accounts/{account}/policies", "createPolicy", "Create a managed policy.")
            .body::<CreatePolicyRequest>()
            .creates::<PolicyInfo>(),
        op("get /v1/accounts/{account}/policies/{name}", "getPolicy", "Get a managed policy.")
            .returns::<PolicyInfo>(),
        op(
            "patch /v1/accounts/{account}/policies/{name}",
            "setPolicy",
            "Add, select or delete a version of a managed policy.",
        )
        .body::<SetPolicyRequest>()
        .returns::<PolicyInfo>(),
        op(
            "delete /v1/accounts/{account}/policies/{name}",
            "deletePolicy",
            "Delete a managed policy. Without `force`, the request fails with `DANGEROUS` if \
             the policy is attached.",
        )
        .query::<DeleteQuery>(),
    ]
}

fn providers() -> Vec<Operation> {
    vec![
        op(
            "get /v1/accounts/{account}/oidc-providers",
            "listProviders",
            "List the OpenID Connect providers of an account.",
        )
        .returns::<Vec<ProviderInfo>>(),
        op(
            "post /v1/accounts/{account}/oidc-providers",
            "createProvider",
            "Create an OpenID Connect provider.",
        )
        .body::<CreateProviderRequest>()
        .creates::<ProviderInfo>(),
        op(
            "get /v1/accounts/{account}/oidc-providers/{name}",
            "getProvider",
            "Get an OpenID Connect provider.",
        )
        .returns::<ProviderInfo>(),
        op(
            "patch /v1/accounts/{account}/oidc-providers/{name}",
            "setProvider",
            "Change the audiences of an OpenID Connect provider.",
        )
        .body::<SetProviderRequest>()
        .returns::<ProviderInfo>(),
        op(
            "delete /v1/accounts/{account}/oidc-providers/{name}",
            "deleteProvider",
            "Delete an OpenID Connect provider. Without `force`, the request fails with \
             `DANGEROUS` if a role trusts the provider.",
        )
        .query::<DeleteQuery>(),
    ]
}

fn access_keys() -> Vec<Operation> {
    vec![
        op(
            "get /v1/accounts/{account}/access-keys",
            "listAccessKeys",
            "List the additional access keys of an account.",
        )
        .returns::<Vec<AccessKeyInfo>>(),
        op("post /v1/accounts/{account}/access-keys", "createAccessKey", "Create an access key.")
            .body::<CreateAccessKeyRequest>()
            .creates::<AccessKeyCreated>(),
        op("get /v1/accounts/{account}/access-keys/{name}", "getAccessKey", "Get an access key.")
            .returns::<AccessKeyInfo>(),
        op(
            "patch /v1/accounts/{account}/access-keys/{name}",
            "setAccessKey",
            "Enable, disable, expire or narrow an access key.",
        )
        .body::<SetAccessKeyRequest>()
        .returns::<AccessKeyInfo>(),
        op(
            "delete /v1/accounts/{account}/access-keys/{name}",
            "deleteAccessKey",
            "Delete an access key.",
        ),
    ]
}
