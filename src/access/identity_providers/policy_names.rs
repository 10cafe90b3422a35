//! The selection of a session's policies by the names from an identity provider.
//!
//! Only an exact name grants a policy, because `ConsoleAdmin` or `a,consoleAdmin` can be an unrelated
//! group at the provider. If the provider may have meant a policy with a `Deny`, the sign-in fails.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use quorate_registry::identities::Account;
use quorate_registry::settings::policy::IdentityPolicy;

use super::error::FederationError;
use super::oidc::{TokenError, is_structured, texts};

/// Returns the distinct policies that a claim names, as a list or in one string with commas. Other
/// names are skipped, because a claim often lists groups that have nothing to do with storage.
pub(super) fn claimed(account: &Account, claim: &Value) -> Result<Vec<String>, FederationError> {
    if is_structured(claim) {
        return Err(TokenError::PolicyClaim.into());
    }
    let items = texts(claim);
    let names: BTreeSet<&str> = match claim {
        Value::String(names) => names.split(',').map(str::trim).collect(),
        _ => items.iter().map(String::as_str).collect(),
    };
    let is_exact = |name: &&str| account.policy_by_name(name).is_ok_and(|it| it.name == *name);
    let policies: Vec<String> = names.into_iter().filter(is_exact).map(str::to_owned).collect();
    let unclear = items.iter().filter(|item| !policies.contains(item));
    let possible = unclear.flat_map(|item| possible_names(account, item));
    if let Some(name) = omitted_restriction(account, &policies, possible) {
        return Err(FederationError::Denied(format!(
            "the token seems to name the policy '{name}', which restricts access; make the issuer \
             send that name as a separate item, in the same letter case"
        )));
    }
    Ok(policies)
}

/// Returns the names that an item could stand for. MinIO splits every item at its commas, and
/// Keycloak can send a group as a path.
fn possible_names<'a>(account: &Account, item: &'a str) -> Vec<&'a str> {
    let mut names = vec![item];
    for part in item.split([',', ';']) {
        let part = part.trim_matches(|c: char| c.is_whitespace() || "/[]\"'".contains(c));
        let part = part.rsplit('/').next().unwrap_or(part);
        // A group such as `Finance Team` is not a list of policies.
        if part.split_whitespace().all(|word| account.policy_by_name(word).is_ok()) {
            names.extend(part.split_whitespace());
        }
    }
    names
}

/// Returns a policy with a `Deny` that is among `possible`, in any letter case, but not in `applied`.
pub(super) fn omitted_restriction<'a>(
    account: &Account,
    applied: &[String],
    possible: impl Iterator<Item = &'a str>,
) -> Option<String> {
    let names: BTreeSet<String> = possible.map(str::to_ascii_lowercase).collect();
    let omitted =
        names.iter().filter(|name| !applied.iter().any(|it| it.eq_ignore_ascii_case(name)));
    let mut policies = omitted.filter_map(|name| account.policy_by_name(name).ok());
    policies.find(|policy| has_denial(&policy.document())).map(|policy| policy.name.clone())
}

/// Returns the names that `mappings` gives a policy with a `Deny`.
pub(super) fn restricted(
    account: &Account,
    mappings: &BTreeMap<String, Vec<String>>,
) -> Vec<String> {
    let mut denying: BTreeSet<&String> = mappings.values().flatten().collect();
    denying.retain(|name| account.policy_by_name(name).is_ok_and(|it| has_denial(&it.document())));
    let restricted =
        mappings.iter().filter(|(_, names)| names.iter().any(|it| denying.contains(&it)));
    restricted.map(|(name, _)| name.clone()).collect()
}

fn has_denial(policy: &IdentityPolicy) -> bool {
    // Serializing the document again removes its white space and escapes.
    let document = serde_json::from_str::<Value>(policy.text());
    document.map_or(true, |it| it.to_string().to_lowercase().contains(r#""effect":"deny""#))
}
