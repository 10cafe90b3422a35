//! The actions on groups and their members.

use crate::iam_api::call::Call;
use crate::iam_api::operation::Outcome;
use crate::iam_api::xml::Xml;
use quorate_registry::identities::IdentityKind::{Group, User};
use quorate_registry::identities::{Account, AccountEdit};

use super::identities;

/// Handles CreateGroup.
pub(in crate::iam_api) fn create(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let group = edit.create_group(call.name(Group)?, call.path())?;
    Ok(identities::element(edit, &group))
}

/// Handles GetGroup, which also lists the members.
pub(in crate::iam_api) fn get(account: &Account, call: &Call<'_>) -> Outcome {
    let group = call.identity(account, Group)?;
    let members = identities::page(account, call, User, account.members(group))?;
    Ok(members.element("Group", identities::describe(account, group)))
}

/// Handles AddUserToGroup.
pub(in crate::iam_api) fn add_user(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    edit.add_member(call.name(Group)?, call.name(User)?)?;
    Ok(Xml::new())
}

/// Handles RemoveUserFromGroup.
pub(in crate::iam_api) fn remove_user(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    edit.remove_member(call.name(Group)?, call.name(User)?)?;
    Ok(Xml::new())
}

/// Handles ListGroupsForUser.
pub(in crate::iam_api) fn list_for_user(account: &Account, call: &Call<'_>) -> Outcome {
    identities::page(account, call, Group, account.groups_of(call.identity(account, User)?))
}
