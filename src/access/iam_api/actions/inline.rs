//! The actions on the inline policies of users, groups and roles.

use crate::iam_api::call::{Call, WireNames};
use crate::iam_api::error::excerpt;
use crate::iam_api::operation::Outcome;
use crate::iam_api::page::Page;
use crate::iam_api::xml::Xml;
use quorate_registry::identities::{Account, AccountEdit, IamError, IdentityKind};

/// Handles PutUserPolicy, PutGroupPolicy and PutRolePolicy.
pub(in crate::iam_api) fn put(
    edit: &mut AccountEdit<'_>,
    call: &Call<'_>,
    kind: IdentityKind,
) -> Outcome {
    let name = call.params.required("PolicyName")?;
    edit.put_inline_policy(kind, call.name(kind)?, name, call.document()?)?;
    Ok(Xml::new())
}

/// Handles GetUserPolicy, GetGroupPolicy and GetRolePolicy.
pub(in crate::iam_api) fn get(account: &Account, call: &Call<'_>, kind: IdentityKind) -> Outcome {
    let (holder, name) = (call.identity(account, kind)?, call.params.required("PolicyName")?);
    let policy = holder.inline.get(&name.to_ascii_lowercase()).ok_or_else(|| {
        let (noun, name) = (kind.noun(), excerpt(name));
        IamError::NoSuchEntity(format!("The {noun} {} has no inline policy {name}.", holder.name))
    })?;
    Ok(Xml::new()
        .text(WireNames::of(kind).name, &holder.name)
        .text("PolicyName", &policy.name)
        .document("PolicyDocument", policy.document.text()))
}

/// Handles DeleteUserPolicy, DeleteGroupPolicy and DeleteRolePolicy.
pub(in crate::iam_api) fn delete(
    edit: &mut AccountEdit<'_>,
    call: &Call<'_>,
    kind: IdentityKind,
) -> Outcome {
    edit.delete_inline_policy(kind, call.name(kind)?, call.params.required("PolicyName")?)?;
    Ok(Xml::new())
}

/// Handles ListUserPolicies, ListGroupPolicies and ListRolePolicies.
pub(in crate::iam_api) fn list(account: &Account, call: &Call<'_>, kind: IdentityKind) -> Outcome {
    let policies = call.identity(account, kind)?.inline.iter();
    let page = Page::select(call.params, policies.map(|(key, it)| (key.clone(), &it.name)))?;
    Ok(page.xml.strings("PolicyNames", page.items))
}
