//! The actions on users, and the actions that users, groups and roles have in common.

use std::sync::Arc;

use crate::iam_api::call::{Call, WireNames};
use crate::iam_api::operation::Outcome;
use crate::iam_api::page::Page;
use crate::iam_api::xml::Xml;
use quorate_registry::identities::{Account, AccountEdit, IamError, Identity, IdentityKind};

use super::tags;

/// Returns the elements that describe an identity in a listing.
pub(super) fn describe(account: &Account, identity: &Identity) -> Xml {
    let names = WireNames::of(identity.kind);
    let xml = Xml::new()
        .text("Path", &identity.path)
        .text(names.name, &identity.name)
        .text(names.id, &identity.id)
        .text("Arn", account.identity_arn(identity))
        .date("CreateDate", identity.created);
    let Some(role) = &identity.role else { return xml };
    xml.document("AssumeRolePolicyDocument", role.trust.text())
        .optional("Description", Some(&role.description).filter(|text| !text.is_empty()))
        .text("MaxSessionDuration", role.max_session_seconds)
}

/// Returns the `User`, `Group` or `Role` element of an identity, which includes its tags.
pub(super) fn element(account: &Account, identity: &Identity) -> Xml {
    let description = tags::append(describe(account, identity), &identity.tags);
    Xml::new().element(WireNames::of(identity.kind).element, description)
}

/// Returns the requested page of `identities`, which are all of one kind.
pub(super) fn page<'a>(
    account: &Account,
    call: &Call<'_>,
    kind: IdentityKind,
    identities: impl Iterator<Item = &'a Arc<Identity>>,
) -> Outcome {
    let page = Page::select(call.params, identities.map(|it| (it.name.to_ascii_lowercase(), it)))?;
    Ok(page.members(WireNames::of(kind).list, |identity| describe(account, identity)))
}

/// Handles CreateUser.
pub(in crate::iam_api) fn create_user(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let name = call.name(IdentityKind::User)?;
    edit.create_user(name, call.path())?;
    edit.set_tags(IdentityKind::User, name, call.params.tags("Tags")?)?;
    get_user(edit, call)
}

/// Handles GetUser. A root key without a `UserName` gets a description of the account.
pub(in crate::iam_api) fn get_user(account: &Account, call: &Call<'_>) -> Outcome {
    let Some(name) = call.user_or_caller()? else {
        let root = Xml::new().text("UserId", account.number()).text("Arn", account.arn("root"));
        return Ok(Xml::new().element("User", root));
    };
    Ok(element(account, account.identity(IdentityKind::User, name)?))
}

/// Handles UpdateUser and UpdateGroup.
pub(in crate::iam_api) fn rename(
    edit: &mut AccountEdit<'_>,
    call: &Call<'_>,
    kind: IdentityKind,
) -> Outcome {
    let (new_name, new_path) = call.renaming(kind);
    edit.rename(kind, call.name(kind)?, new_name, new_path)?;
    Ok(Xml::new())
}

/// Handles DeleteUser, DeleteGroup and DeleteRole.
pub(in crate::iam_api) fn delete(
    edit: &mut AccountEdit<'_>,
    call: &Call<'_>,
    kind: IdentityKind,
) -> Outcome {
    edit.delete_identity(kind, call.name(kind)?)?;
    Ok(Xml::new())
}

/// Handles ListUsers, ListGroups and ListRoles.
pub(in crate::iam_api) fn list(account: &Account, call: &Call<'_>, kind: IdentityKind) -> Outcome {
    page(account, call, kind, account.identities(kind).filter(|it| call.lists_path(&it.path)))
}

/// Returns the empty list `element`, for a kind of entity that cannot be created. The identity of
/// the kind `holder`, if any, must exist.
pub(in crate::iam_api) fn list_none(
    account: &Account,
    call: &Call<'_>,
    element: &'static str,
    holder: Option<IdentityKind>,
) -> Outcome {
    if let Some(kind) = holder {
        call.identity(account, kind)?;
    }
    Ok(Xml::new().text("IsTruncated", false).element(element, Xml::new()))
}

/// Handles GetLoginProfile and DeleteLoginProfile, which fail because no user has a password.
pub(in crate::iam_api) fn missing_login_profile(account: &Account, call: &Call<'_>) -> Outcome {
    let name = &call.identity(account, IdentityKind::User)?.name;
    Err(IamError::NoSuchEntity(format!("The user {name} has no login profile.")))
}
