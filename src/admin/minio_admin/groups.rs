//! The operations of `mc admin group`.

use serde::Deserialize;
use serde_json::{Value, json};

use quorate_access::audit;
use quorate_network::signature::dates;
use quorate_registry::identities::AccountEdit;
use quorate_registry::identities::IdentityKind::{Group, User};

use super::call::Call;
use super::changes::{self, Status, find, policy_names};
use super::error::{ApiError, Code};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct UpdateMembers {
    group: String,
    members: Option<Vec<String>>,
    #[serde(default)]
    group_status: String,
    #[serde(default)]
    is_remove: bool,
}

/// Adds users to a group and creates the group if needed, removes users from a group, or deletes an
/// empty group.
pub(super) async fn update_members(call: &Call<'_>) -> Result<(), ApiError> {
    let request: UpdateMembers = call.document()?;
    let (name, members) = (request.group.as_str(), request.members.as_deref().unwrap_or_default());
    audit::resource(name);
    audit::parameter(if request.is_remove { "removed" } else { "added" }, &members.join(","));
    if !matches!(request.group_status.as_str(), "" | "enabled") {
        let message = "update-group-members cannot set a status; use set-group-status";
        return Err(ApiError::invalid(message));
    }
    call.change(|edit| match (request.is_remove, members.is_empty()) {
        (false, _) => add_members(call, edit, name, members),
        (true, false) => remove_members(call, edit, name, members),
        (true, true) => delete(call, edit, name),
    })
    .await
}

fn add_members(
    call: &Call<'_>,
    edit: &mut AccountEdit<'_>,
    name: &str,
    members: &[String],
) -> Result<(), ApiError> {
    let target = call.target(edit, Group, name);
    if members.is_empty() || edit.identity(Group, name).is_err() {
        target.require("CreateGroup")?;
    }
    if !members.is_empty() {
        target.require("AddUserToGroup")?;
    }
    changes::ensure(edit, Group, name)?;
    for member in members {
        find(edit, User, member)?;
        edit.add_member(name, member)?;
    }
    Ok(())
}

fn remove_members(
    call: &Call<'_>,
    edit: &mut AccountEdit<'_>,
    name: &str,
    members: &[String],
) -> Result<(), ApiError> {
    call.target(edit, Group, name).require("RemoveUserFromGroup")?;
    find(edit, Group, name)?;
    for member in members {
        find(edit, User, member)?;
        edit.remove_member(name, member)?;
    }
    Ok(())
}

fn delete(call: &Call<'_>, edit: &mut AccountEdit<'_>, name: &str) -> Result<(), ApiError> {
    call.target(edit, Group, name).require("DeleteGroup")?;
    if edit.members(find(edit, Group, name)?).next().is_some() {
        let message = "The specified group is not empty - cannot remove it. (Specified group is not \
                       empty - cannot remove it)";
        return Err(ApiError::new(Code::GroupNotEmpty, message));
    }
    Ok(edit.delete_identity_and_dependents(Group, name)?)
}

/// Returns one group.
pub(super) fn info(call: &Call<'_>) -> Result<Value, ApiError> {
    let (name, account) = (call.subject("group")?, call.account()?);
    call.target(&account, Group, name).require("GetGroup")?;
    let group = find(&account, Group, name)?;
    let members: Vec<&str> = account.members(group).map(|user| user.name.as_str()).collect();
    Ok(json!({
        "name": group.name,
        "status": Status::of(group).text(),
        "members": members,
        "policy": policy_names(&account, group).join(","),
        "updatedAt": dates::iso(group.created),
    }))
}

/// Returns the names of all groups.
pub(super) fn list(call: &Call<'_>) -> Result<Value, ApiError> {
    let account = call.account()?;
    call.require("ListGroups", &account.arn("group/"))?;
    Ok(account.identities(Group).map(|group| group.name.clone()).collect())
}

/// Enables or disables a group.
pub(super) async fn set_status(call: &Call<'_>) -> Result<(), ApiError> {
    let (name, status) = (call.subject("group")?, Status::parse(call.parameter("status")?)?);
    call.change(|edit| {
        call.target(edit, Group, name).require("SetGroupStatus")?;
        changes::set_status(edit, Group, name, status)
    })
    .await
}
