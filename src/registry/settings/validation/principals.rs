//! The validation of the principals that a bucket policy names.

use crate::settings::SettingsChange;
use crate::settings::policy::{MalformedPolicy, Policy, PrincipalRef};
use crate::{OwnerId, Registry};

impl Registry {
    /// Returns the change that gives a bucket of `owner` the policy that was parsed from `text`.
    ///
    /// # Errors
    /// Returns an error if the policy names an unknown principal.
    pub fn policy_change(
        &self,
        policy: Policy,
        text: &str,
        owner: &OwnerId,
    ) -> Result<SettingsChange, MalformedPolicy> {
        Ok(match policy.with_owner_ids(&|principal| resolve_principal(principal, owner, self))? {
            Some(resolved) => SettingsChange::PolicyAsGiven(resolved, text.to_owned()),
            None => SettingsChange::Policy(Some(policy)),
        })
    }
}

/// Resolves a policy principal, given as an owner ID, an account number or an access key ID, to a
/// permanent ID. Returns `None` if it is unknown.
fn resolve_principal(
    principal: PrincipalRef<'_>,
    bucket_owner: &OwnerId,
    registry: &Registry,
) -> Option<String> {
    // An account number stays in the policy. The user or role that it names need not exist yet.
    if let Some(owner) = registry.account_by_number(principal.id) {
        let exists = owner == *bucket_owner || registry.credential_of(&owner).is_some();
        return exists.then(|| principal.id.to_owned());
    }
    let owner = OwnerId(principal.id.to_owned());
    let credential = registry.credential_of(&owner).or_else(|| registry.credential(principal.id));
    match principal.name {
        // The bucket owner remains a valid principal even if its credential has been deleted.
        None if owner == *bucket_owner => Some(owner.0),
        name => credential
            .filter(|credential| name.is_none_or(|name| credential.name == name))
            .map(|credential| credential.owner.0.clone()),
    }
}
