//! The GetAccountSummary action, which reports the numbers of entities and their limits.

use crate::iam_api::call::Call;
use crate::iam_api::operation::Outcome;
use crate::iam_api::xml::Xml;
use quorate_registry::identities::{Account, IdentityKind, limits};

/// Handles GetAccountSummary.
pub(in crate::iam_api) fn get(account: &Account, _call: &Call<'_>) -> Outcome {
    let entries = [
        ("Users", account.identities(IdentityKind::User).count()),
        ("UsersQuota", limits::USERS_MAX),
        ("Groups", account.identities(IdentityKind::Group).count()),
        ("GroupsQuota", limits::GROUPS_MAX),
        ("Roles", account.identities(IdentityKind::Role).count()),
        ("RolesQuota", limits::ROLES_MAX),
        ("Policies", account.custom_policies().count()),
        ("PoliciesQuota", limits::POLICIES_MAX),
        ("Providers", account.providers().count()),
        ("AccessKeysPerUserQuota", limits::KEYS_PER_HOLDER_MAX),
        ("GroupsPerUserQuota", limits::GROUPS_PER_USER_MAX),
        ("AttachedPoliciesPerUserQuota", limits::POLICIES_PER_IDENTITY_MAX),
        ("AttachedPoliciesPerGroupQuota", limits::POLICIES_PER_IDENTITY_MAX),
        ("AttachedPoliciesPerRoleQuota", limits::POLICIES_PER_IDENTITY_MAX),
        ("VersionsPerPolicyQuota", limits::POLICY_VERSIONS_MAX),
    ];
    let map = entries.into_iter().fold(Xml::new(), |map, (key, value)| {
        map.element("entry", Xml::new().text("key", key).text("value", value))
    });
    Ok(Xml::new().element("SummaryMap", map))
}
