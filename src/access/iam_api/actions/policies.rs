//! The actions on managed policies and their versions.

use std::collections::BTreeMap;

use crate::iam_api::call::Call;
use crate::iam_api::operation::Outcome;
use crate::iam_api::page::Page;
use crate::iam_api::xml::Xml;
use quorate_registry::identities::{
    Account, AccountEdit, IamError, IdentityKind, ManagedPolicy, PolicyId, PolicyVersion,
    builtin_policies,
};

use super::tags;

/// Handles CreatePolicy.
pub(in crate::iam_api) fn create(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let name = call.params.required("PolicyName")?;
    let description = call.params.get("Description").unwrap_or_default();
    let id = edit.create_policy(name, call.path(), description, call.document()?)?.reference();
    edit.set_policy_tags(&id, call.params.tags("Tags")?)?;
    let account: &Account = edit;
    Ok(element(account, account.policy(&id)?))
}

/// Handles GetPolicy.
pub(in crate::iam_api) fn get(account: &Account, call: &Call<'_>) -> Outcome {
    Ok(element(account, call.policy(account)?))
}

/// Handles DeletePolicy.
pub(in crate::iam_api) fn delete(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let id = call.policy(edit)?.reference();
    edit.delete_policy(&id)?;
    Ok(Xml::new())
}

/// Handles ListPolicies.
pub(in crate::iam_api) fn list(account: &Account, call: &Call<'_>) -> Outcome {
    check_usage_filter(call)?;
    let scope = call.params.choice("Scope", &["All", "AWS", "Local"])?;
    let only_attached = call.params.flag("OnlyAttached")?;
    let mut counts: BTreeMap<&PolicyId, usize> = BTreeMap::new();
    let holders = IdentityKind::ALL.into_iter().flat_map(|kind| account.identities(kind));
    for id in holders.flat_map(|holder| &holder.attached) {
        *counts.entry(id).or_default() += 1;
    }
    let count = |policy: &ManagedPolicy| counts.get(&policy.reference()).copied().unwrap_or(0);
    let custom = account.custom_policies().filter(|_| scope != Some("AWS"));
    let builtin = builtin_policies().iter().filter(|_| scope != Some("Local"));
    let policies = custom
        .chain(builtin)
        .filter(|policy| call.lists_path(&policy.path) && (!only_attached || count(policy) > 0))
        .map(|policy| (format!("{} {}", policy.name.to_ascii_lowercase(), policy.id), policy));
    let page = Page::select(call.params, policies)?;
    Ok(page.members("Policies", |policy| describe(account, policy, count(policy))))
}

/// Handles CreatePolicyVersion.
pub(in crate::iam_api) fn create_version(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let id = call.policy(edit)?.reference();
    let document = edit.policy(&id)?.document().edited(call.params.required("PolicyDocument")?)?;
    let version = edit.create_policy_version(&id, document)?;
    if call.params.flag("SetAsDefault")? {
        edit.set_default_version(&id, version.number)?;
    }
    Ok(Xml::new().element("PolicyVersion", describe_version(edit.policy(&id)?, &version)))
}

/// Handles GetPolicyVersion.
pub(in crate::iam_api) fn get_version(account: &Account, call: &Call<'_>) -> Outcome {
    let policy = call.policy(account)?;
    let version = policy.version(version_number(call)?)?;
    let xml = describe_version(policy, version).document("Document", version.document.text());
    Ok(Xml::new().element("PolicyVersion", xml))
}

/// Handles SetDefaultPolicyVersion.
pub(in crate::iam_api) fn set_default_version(
    edit: &mut AccountEdit<'_>,
    call: &Call<'_>,
) -> Outcome {
    let id = call.policy(edit)?.reference();
    edit.set_default_version(&id, version_number(call)?)?;
    Ok(Xml::new())
}

/// Handles DeletePolicyVersion.
pub(in crate::iam_api) fn delete_version(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let id = call.policy(edit)?.reference();
    edit.delete_policy_version(&id, version_number(call)?)?;
    Ok(Xml::new())
}

/// Handles ListPolicyVersions, which lists the newest version first.
pub(in crate::iam_api) fn list_versions(account: &Account, call: &Call<'_>) -> Outcome {
    let policy = call.policy(account)?;
    let versions = policy.versions.iter().map(|it| (format!("{:010}", u32::MAX - it.number), it));
    let page = Page::select(call.params, versions)?;
    Ok(page.members("Versions", |version| describe_version(policy, version)))
}

/// Rejects a listing of permissions boundaries, which are not supported.
pub(super) fn check_usage_filter(call: &Call<'_>) -> Result<(), IamError> {
    call.params.choice("PolicyUsageFilter", &["PermissionsPolicy"]).map(drop)
}

fn version_number(call: &Call<'_>) -> Result<u32, IamError> {
    let digits = call.params.required("VersionId")?.strip_prefix('v');
    digits.and_then(|digits| digits.parse().ok()).ok_or_else(|| {
        IamError::ValidationError("The VersionId must have the form v1, v2 and so on.".to_owned())
    })
}

fn element(account: &Account, policy: &ManagedPolicy) -> Xml {
    let xml = describe(account, policy, account.holders_of(policy).count())
        .optional("Description", Some(&policy.description).filter(|text| !text.is_empty()));
    Xml::new().element("Policy", tags::append(xml, &policy.tags))
}

fn describe(account: &Account, policy: &ManagedPolicy, attachments: usize) -> Xml {
    Xml::new()
        .text("PolicyName", &policy.name)
        .text("PolicyId", &policy.id)
        .text("Arn", account.policy_arn(policy))
        .text("Path", &policy.path)
        .text("DefaultVersionId", format!("v{}", policy.default_version))
        .text("AttachmentCount", attachments)
        .text("PermissionsBoundaryUsageCount", 0)
        .text("IsAttachable", true)
        .date("CreateDate", policy.created)
        .date("UpdateDate", policy.updated())
}

fn describe_version(policy: &ManagedPolicy, version: &PolicyVersion) -> Xml {
    Xml::new()
        .text("VersionId", format!("v{}", version.number))
        .text("IsDefaultVersion", version.number == policy.default_version)
        .date("CreateDate", version.created)
}
