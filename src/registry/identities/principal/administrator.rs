//! The rule for the principals that the console may accept as operators.
//!
//! An operator is not subject to policies. The rule therefore names two built-in policies instead of
//! evaluating an action, which a wildcard would match, and it excludes every restricted principal.

use crate::Registry;
use crate::identities::account::PolicyId;
use crate::settings::policy::IdentityPolicy;

use super::{Principal, Subject};

/// The lowercase names of the built-in policies that make a user an administrator.
const POLICIES: [&str; 2] = ["administratoraccess", "consoleadmin"];

impl Principal {
    /// Returns whether the principal is an unrestricted long-term key of the root account, and
    /// belongs to the account itself or to a user with an administrator's policy and no `Deny`.
    #[must_use]
    pub fn is_cluster_administrator(&self) -> bool {
        if *self.account() != Registry::root_account() || self.is_restricted() {
            return false;
        }
        match (&self.subject, &self.identities) {
            (Subject::Root, _) => true,
            (Subject::User(user), Some(account)) => {
                let holders = account.groups_of(user).chain([user]);
                let is_attached = holders.flat_map(|holder| &holder.attached).any(
                    |policy| matches!(policy, PolicyId::Builtin(name) if POLICIES.contains(&&**name)),
                );
                is_attached
                    && !self.has_too_many_policies()
                    && !self.policies.iter().any(IdentityPolicy::may_deny)
            }
            _ => false,
        }
    }
}
