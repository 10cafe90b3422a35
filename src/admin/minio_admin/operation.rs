//! The table of operations: their paths, their parameters, their encryption, and the actions of
//! which a caller needs one before the body is read.

use http::Method;

use quorate_network::signature::RequestParts;

use super::error::{ApiError, Code};

/// The path prefix of all versions of the API.
pub(super) const PATH_PREFIX: &str = "/minio/admin/";

const UNSUPPORTED: &str = "This server is Quorate, which supports only 'mc admin user', 'group', \
    'policy', 'accesskey', 'info' and 'trace', and 'mc quota'. \
    Use the 'quorate' command for other tasks, \
    for example 'quorate status' to inspect the cluster.";

/// The handler of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handler {
    AddUser,
    ListUsers,
    UserInfo,
    SetUserStatus,
    RemoveUser,
    UpdateGroupMembers,
    GroupInfo,
    ListGroups,
    SetGroupStatus,
    AddPolicy,
    PolicyInfo,
    ListPolicies,
    RemovePolicy,
    AttachPolicies,
    DetachPolicies,
    SetPolicies,
    PolicyEntities,
    AddKey,
    UpdateKey,
    KeyInfo,
    ListKeys,
    ListKeysOfUsers,
    DeleteKey,
    ClusterInfo,
    Trace,
    DataUsage,
    GetQuota,
    SetQuota,
}

/// The bodies of an operation that are encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encrypted {
    Neither,
    Request,
    Response,
    Both,
}

impl Encrypted {
    pub(super) const fn request(self) -> bool {
        matches!(self, Self::Request | Self::Both)
    }

    pub(super) const fn response(self) -> bool {
        matches!(self, Self::Response | Self::Both)
    }
}

/// One operation of the API.
#[derive(Debug)]
pub(super) struct Operation {
    /// The path below `/minio/admin/v3/`, which is also the name in metrics and in the audit log.
    pub(super) name: &'static str,
    pub(super) handler: Handler,
    method: &'static str,
    /// The query parameters that the operation accepts.
    parameters: &'static [&'static str],
    pub(super) encrypted: Encrypted,
    /// The IAM actions of which the caller needs at least one, without their prefix.
    pub(super) actions: &'static [&'static str],
}

macro_rules! operations {
    ($($method:ident $name:literal $handler:ident $parameters:tt $encrypted:ident $actions:tt;)*) => {
        /// All operations.
        pub(super) const OPERATIONS: &[Operation] = &[$(Operation {
            name: $name,
            handler: Handler::$handler,
            method: stringify!($method),
            parameters: &$parameters,
            encrypted: Encrypted::$encrypted,
            actions: &$actions,
        },)*];
    };
}

operations! {
    PUT "add-user" AddUser ["accessKey"] Request ["CreateUser"];
    GET "list-users" ListUsers [] Response ["ListUsers"];
    GET "user-info" UserInfo ["accessKey"] Neither ["GetUser"];
    PUT "set-user-status" SetUserStatus ["accessKey", "status"] Neither ["SetUserStatus"];
    DELETE "remove-user" RemoveUser ["accessKey"] Neither ["DeleteUser"];
    PUT "update-group-members" UpdateGroupMembers [] Neither
        ["AddUserToGroup", "CreateGroup", "DeleteGroup", "RemoveUserFromGroup"];
    GET "group" GroupInfo ["group"] Neither ["GetGroup"];
    GET "groups" ListGroups [] Neither ["ListGroups"];
    PUT "set-group-status" SetGroupStatus ["group", "status"] Neither ["SetGroupStatus"];
    PUT "add-canned-policy" AddPolicy ["name"] Neither ["CreatePolicy", "CreatePolicyVersion"];
    GET "info-canned-policy" PolicyInfo ["name", "v"] Neither ["GetPolicy"];
    GET "list-canned-policies" ListPolicies [] Neither ["ListPolicies"];
    DELETE "remove-canned-policy" RemovePolicy ["name"] Neither ["DeletePolicy"];
    POST "idp/builtin/policy/attach" AttachPolicies [] Both
        ["AttachUserPolicy", "AttachGroupPolicy"];
    POST "idp/builtin/policy/detach" DetachPolicies [] Both
        ["DetachUserPolicy", "DetachGroupPolicy"];
    PUT "set-user-or-group-policy" SetPolicies ["policyName", "userOrGroup", "isGroup"] Neither
        ["AttachUserPolicy", "AttachGroupPolicy", "DetachUserPolicy", "DetachGroupPolicy"];
    GET "idp/builtin/policy-entities" PolicyEntities ["user", "group", "policy"] Response
        ["ListEntitiesForPolicy"];
    PUT "add-service-account" AddKey [] Both ["CreateAccessKey"];
    POST "update-service-account" UpdateKey ["accessKey"] Request ["UpdateAccessKey"];
    GET "info-service-account" KeyInfo ["accessKey"] Response ["ListAccessKeys"];
    GET "info-access-key" KeyInfo ["accessKey"] Response ["ListAccessKeys"];
    GET "list-service-accounts" ListKeys ["user"] Response ["ListAccessKeys"];
    GET "list-access-keys-bulk" ListKeysOfUsers ["users", "all", "listType"] Response
        ["ListAccessKeys"];
    DELETE "delete-service-account" DeleteKey ["accessKey"] Neither ["DeleteAccessKey"];
    GET "info" ClusterInfo ["metrics", "no-cache"] Neither ["GetAccountSummary"];
    GET "trace" Trace [] Neither ["GetAccountSummary"];
    GET "datausageinfo" DataUsage ["capacity"] Neither ["GetDataUsage"];
    GET "get-bucket-quota" GetQuota ["bucket"] Neither ["GetBucketQuota"];
    PUT "set-bucket-quota" SetQuota ["bucket"] Neither ["SetBucketQuota"];
}

/// Returns the error for an unknown operation, with the alternative if it changes a setting.
fn unsupported(name: &str) -> ApiError {
    let remedy = match name {
        "set-remote-target" | "list-remote-targets" | "remove-remote-target" => {
            "replicate with 'quorate target add' and 'aws s3api put-bucket-replication'; "
        }
        "tier" => "transition objects to a storage class such as GLACIER instead of a tier; ",
        "config" | "set-config-kv" | "get-config-kv" | "del-config-kv" => {
            "change settings in quorate.toml, and add event targets with 'quorate target add'; "
        }
        _ => "",
    };
    ApiError::new(Code::NotImplemented, format!("{remedy}{UNSUPPORTED}"))
}

impl Operation {
    /// Returns the operation that a request names.
    ///
    /// # Errors
    /// Returns an error if the version, the path or a query parameter is not supported.
    pub(super) fn find(request: &RequestParts) -> Result<&'static Self, ApiError> {
        let path = request.path.strip_prefix(PATH_PREFIX).unwrap_or_default();
        let Some(name) = path.strip_prefix("v3/") else {
            // Clients of version 4 respond to this error by repeating the request with version 3.
            let message = "this server supports only version 3 of the MinIO admin API";
            return Err(ApiError::new(Code::VersionMismatch, message));
        };
        let operation = OPERATIONS.iter().find(|it| it.name == name && request.method == it.method);
        let operation = operation.ok_or_else(|| unsupported(name))?;
        let mut given = request.query.pairs.iter().map(|(parameter, _)| parameter.as_str());
        match given.find(|parameter| !operation.parameters.contains(parameter)) {
            None => Ok(operation),
            // Each release of `mc` adds parameters that select further types of internal calls.
            Some(_) if operation.handler == Handler::Trace => Ok(operation),
            Some(other) => {
                Err(ApiError::invalid(format!("{name} does not support the parameter {other:?}")))
            }
        }
    }

    /// Returns whether the operation may change the account.
    pub(super) fn is_change(&self) -> bool {
        self.method != Method::GET.as_str()
    }

    /// Returns whether a user key may perform the operation on its own user without a policy.
    pub(super) const fn is_self_service(&self) -> bool {
        matches!(
            self.handler,
            Handler::AddUser
                | Handler::UserInfo
                | Handler::AddKey
                | Handler::UpdateKey
                | Handler::KeyInfo
                | Handler::ListKeys
                | Handler::ListKeysOfUsers
                | Handler::DeleteKey
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{Code, Operation};
    use quorate_network::signature::RequestParts;

    fn find(method: &str, target: &str) -> Result<&'static str, Code> {
        let request = http::Request::builder().method(method).uri(format!("/minio/admin/{target}"));
        let parts = request.body(()).unwrap().into_parts().0;
        let found = Operation::find(&RequestParts::parse(parts, |_| None).unwrap());
        found.map(|operation| operation.name).map_err(|error| error.code)
    }

    #[test]
    fn unsupported_versions_paths_methods_and_parameters_are_rejected() {
        assert_eq!(find("GET", "v3/group?group=a"), Ok("group"));
        assert_eq!(find("GET", "v4/group?group=a"), Err(Code::VersionMismatch));
        assert_eq!(find("GET", "v3/heal"), Err(Code::NotImplemented));
        assert_eq!(find("GET", "v3/remove-user?accessKey=a"), Err(Code::NotImplemented));
        assert_eq!(find("GET", "v3/list-users?bucket=a"), Err(Code::InvalidArgument));
    }
}
