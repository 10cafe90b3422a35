//! The actions that attach managed policies to users, groups and roles, and that list attachments.

use crate::iam_api::call::{Call, WireNames};
use crate::iam_api::operation::Outcome;
use crate::iam_api::page::Page;
use crate::iam_api::xml::Xml;
use quorate_registry::identities::{Account, AccountEdit, IdentityKind};

use super::policies::check_usage_filter;

/// The list of each kind of identity in the result of ListEntitiesForPolicy.
const ENTITY_LISTS: [(IdentityKind, &str); 3] = [
    (IdentityKind::User, "PolicyUsers"),
    (IdentityKind::Group, "PolicyGroups"),
    (IdentityKind::Role, "PolicyRoles"),
];

/// Handles AttachUserPolicy, AttachGroupPolicy and AttachRolePolicy.
pub(in crate::iam_api) fn attach(
    edit: &mut AccountEdit<'_>,
    call: &Call<'_>,
    kind: IdentityKind,
) -> Outcome {
    let policy = call.policy(edit)?.reference();
    edit.attach_policy(kind, call.name(kind)?, &policy)?;
    Ok(Xml::new())
}

/// Handles DetachUserPolicy, DetachGroupPolicy and DetachRolePolicy.
pub(in crate::iam_api) fn detach(
    edit: &mut AccountEdit<'_>,
    call: &Call<'_>,
    kind: IdentityKind,
) -> Outcome {
    let policy = call.policy(edit)?.reference();
    edit.detach_policy(kind, call.name(kind)?, &policy)?;
    Ok(Xml::new())
}

/// Handles ListAttachedUserPolicies, ListAttachedGroupPolicies and ListAttachedRolePolicies.
pub(in crate::iam_api) fn list(account: &Account, call: &Call<'_>, kind: IdentityKind) -> Outcome {
    let policies = account.attached_to(call.identity(account, kind)?);
    let policies = policies.filter(|policy| call.lists_path(&policy.path));
    let page = Page::select(call.params, policies.map(|it| (account.policy_arn(it), it)))?;
    Ok(page.members("AttachedPolicies", |policy| {
        Xml::new().text("PolicyName", &policy.name).text("PolicyArn", account.policy_arn(policy))
    }))
}

/// Handles ListEntitiesForPolicy.
pub(in crate::iam_api) fn list_entities(account: &Account, call: &Call<'_>) -> Outcome {
    check_usage_filter(call)?;
    let filter = call.params.choice("EntityFilter", &["User", "Group", "Role"])?;
    let holders = account.holders_of(call.policy(account)?).filter(|holder| {
        call.lists_path(&holder.path)
            && filter.is_none_or(|filter| filter == WireNames::of(holder.kind).element)
    });
    let Page { items, mut xml } =
        Page::select(call.params, holders.map(|it| (account.identity_arn(it), it)))?;
    for (kind, list) in ENTITY_LISTS {
        let names = WireNames::of(kind);
        let holders = items.iter().filter(|holder| holder.kind == kind);
        let members =
            holders.map(|it| Xml::new().text(names.name, &it.name).text(names.id, &it.id));
        xml = xml.members(list, members);
    }
    Ok(xml)
}
