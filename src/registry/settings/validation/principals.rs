//! The validation of the principals that a bucket policy names.

use crate::settings::policy::{
    Beneficiary, Edit, MalformedPolicy, Policy, PrincipalRef, edit_beneficiaries,
};
use crate::settings::{BucketSettings, SettingsChange};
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

    /// Returns the text of a bucket's policy as it was given. If an access key ID in it has passed to
    /// another account, the text has owner IDs, so that storing it again grants that account nothing.
    #[must_use]
    pub fn policy_text<'a>(&self, settings: &'a BucketSettings) -> Option<&'a str> {
        let stored = settings.policy.as_ref()?.text();
        let mark_reused = |it: Beneficiary<'_>| match self.credential(it.account()) {
            Some(key) if it.key.is_none() && !stored.contains(&key.owner.0) => {
                Edit::Replace(String::new())
            }
            _ => Edit::Keep,
        };
        let given = settings.policy_as_given.as_deref();
        Some(given.filter(|it| edit_beneficiaries(it, &mark_reused).is_none()).unwrap_or(stored))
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
