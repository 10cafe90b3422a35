//! The operations of `mc admin user`.

use serde::Deserialize;
use serde_json::{Value, json};

use quorate_network::signature::dates;
use quorate_registry::identities::IdentityKind::User;
use quorate_registry::identities::{Account, Identity};

use super::call::Call;
use super::changes::{self, Status, find, policy_names};
use super::error::ApiError;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct AddUser {
    secret_key: String,
    status: String,
}

/// Creates a user, or replaces the secret and the status of an existing user.
pub(super) async fn add(call: &Call<'_>) -> Result<(), ApiError> {
    let name = call.subject("accessKey")?;
    let request: AddUser = call.document()?;
    let status = Status::parse(&request.status)?;
    call.change(|edit| {
        let target = call.target(edit, User, name);
        target.require_or_own("CreateUser")?;
        // Setting a secret gives the caller the user's rights, exactly as creating a key does.
        call.target(edit, User, name)
            .with_minio_action("admin:CreateUser")
            .require_or_own("CreateAccessKey")?;
        if edit.identity(User, name).is_ok_and(|user| Status::of(user) != status) {
            target.require("SetUserStatus")?;
            reject_own_user(call, name)?;
        }
        changes::put_user(edit, name, &request.secret_key)?;
        changes::set_status(edit, User, name, status)
    })
    .await
}

/// Returns all users by name.
pub(super) fn list(call: &Call<'_>) -> Result<Value, ApiError> {
    let account = call.account()?;
    call.require("ListUsers", &account.arn("user/"))?;
    let users = account.identities(User).map(|user| (user.name.clone(), describe(&account, user)));
    Ok(Value::Object(users.collect()))
}

/// Returns one user.
pub(super) fn info(call: &Call<'_>) -> Result<Value, ApiError> {
    let (name, account) = (call.subject("accessKey")?, call.account()?);
    call.target(&account, User, name).require_or_own("GetUser")?;
    Ok(describe(&account, find(&account, User, name)?))
}

/// Enables or disables a user.
pub(super) async fn set_status(call: &Call<'_>) -> Result<(), ApiError> {
    let (name, status) = (call.subject("accessKey")?, Status::parse(call.parameter("status")?)?);
    call.change(|edit| {
        call.target(edit, User, name).require("SetUserStatus")?;
        reject_own_user(call, name)?;
        changes::set_status(edit, User, name, status)
    })
    .await
}

/// Deletes a user with its keys, memberships and attachments.
pub(super) async fn remove(call: &Call<'_>) -> Result<(), ApiError> {
    let name = call.subject("accessKey")?;
    call.change(|edit| {
        call.target(edit, User, name).require("DeleteUser")?;
        reject_own_user(call, name)?;
        find(edit, User, name)?;
        Ok(edit.delete_identity_and_dependents(User, name)?)
    })
    .await
}

fn reject_own_user(call: &Call<'_>, name: &str) -> Result<(), ApiError> {
    let message = "a user cannot remove itself or change its own status; use another user's key";
    if call.is_caller(name) { Err(ApiError::invalid(message)) } else { Ok(()) }
}

fn describe(account: &Account, user: &Identity) -> Value {
    let groups: Vec<&str> = account.groups_of(user).map(|group| group.name.as_str()).collect();
    json!({
        "status": Status::of(user).text(),
        "policyName": policy_names(account, user).join(","),
        "memberOf": groups,
        // An account records no modification times.
        "updatedAt": dates::iso(user.created),
    })
}
