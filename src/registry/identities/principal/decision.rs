//! The combination of a principal's policies, each of which is read in its own dialect.
//!
//! A stored policy records its dialect. A session policy arrives through STS, which both AWS and MinIO
//! have. It must allow a request in AWS's dialect. If the session has no role and its caller may have
//! come from MinIO, it must allow the request in MinIO's dialect too.

use crate::identities::builtin;
use crate::identities::context::{CallContext, PrincipalCall};
use crate::identities::sessions::StoredSubject;
use crate::settings::policy::{
    ConditionContext, ConditionKey, IdentityPolicy, PolicyDecision, PolicyQuery, minio_action,
};

use super::minio_facts::MinioFacts;
use super::{Principal, PrincipalKind};

/// The values of condition keys for a decision about all resources with a prefix.
struct ForPrefix<'a>(&'a dyn ConditionContext);

impl ConditionContext for ForPrefix<'_> {
    fn values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        self.0.values(key)
    }

    fn is_for_prefix(&self) -> bool {
        true
    }
}

impl Principal {
    /// Returns the decision of the principal's own policies. `Silent` means that the policy of the
    /// resource may still allow the request.
    #[must_use]
    pub fn decide(&self, query: &PolicyQuery<'_>) -> PolicyDecision {
        let may_need_name = self.has_minio_policies() || self.is_session();
        let name = if may_need_name { minio_action(query.action) } else { query.action };
        let decision = self.decide_as(query, name);
        // MinIO accepts either action for a listing of versions.
        if query.action == "s3:ListBucketVersions" && decision != PolicyDecision::Allowed {
            return self.decide_as(query, query.action);
        }
        decision
    }

    /// Works like [`Principal::decide`] for a request for which MinIO checks the action `name`.
    #[must_use]
    pub fn decide_as(&self, query: &PolicyQuery<'_>, name: &str) -> PolicyDecision {
        if self.has_too_many_policies() || !self.is_within_boundaries(query, name) {
            return PolicyDecision::Denied;
        }
        if self.kind() == PrincipalKind::Root {
            return PolicyDecision::Allowed;
        }
        let mut decision = PolicyDecision::Silent;
        for policy in &self.policies {
            match self.evaluate(policy, query, name) {
                PolicyDecision::Denied => return PolicyDecision::Denied,
                PolicyDecision::Allowed => decision = PolicyDecision::Allowed,
                PolicyDecision::Silent => {}
            }
        }
        // MinIO's Allow of an action includes versions, so a Deny in the other dialect must too.
        let extends_to_versions = name != query.action
            && self.has_minio_policies()
            && query.action.contains("Version")
            && !query.action.ends_with("Acl");
        match extends_to_versions && self.is_denied_in_aws(&PolicyQuery { action: name, ..*query })
        {
            true => PolicyDecision::Denied,
            false => decision,
        }
    }

    /// Returns whether a `Deny` statement applies. A boundary that only lacks an `Allow` does not count.
    #[must_use]
    pub fn has_deny_for(&self, query: &PolicyQuery<'_>) -> bool {
        let name = minio_action(query.action);
        let mut policies = self.policies.iter().chain(&self.boundaries);
        policies.any(|it| self.evaluate(it, query, name) == PolicyDecision::Denied)
    }

    /// Returns whether any of the principal's policies is in MinIO's dialect.
    #[must_use]
    pub fn has_minio_policies(&self) -> bool {
        self.policies.iter().chain(&self.boundaries).any(IdentityPolicy::is_minio)
    }

    /// Returns whether only policies in MinIO's dialect stand against a request.
    #[must_use]
    pub fn is_decided_by_minio_policies(&self, query: &PolicyQuery<'_>) -> bool {
        let allows =
            |it: &IdentityPolicy| it.is_minio() || it.evaluate(query) == PolicyDecision::Allowed;

        self.has_minio_policies()
            && !self.has_too_many_policies()
            && !self.is_denied_in_aws(query)
            && self.boundaries.iter().all(allows)
    }

    /// Returns whether a policy withholds `action` on some resource whose ARN starts with `prefix`, by a
    /// `Deny` or by an exception to an `Allow`. The mere lack of an `Allow` does not count.
    #[must_use]
    pub fn withholds_under(&self, action: &str, prefix: &str, call: &CallContext) -> bool {
        let facts = PrincipalCall { principal: self, call };
        let for_prefix = ForPrefix(&facts);
        let query = PolicyQuery { facts: &for_prefix, ..self.query(action, prefix, &facts) };
        let withholds = |policy: &IdentityPolicy| {
            policy.excepts(action, prefix)
                || self.evaluate(policy, &query, action) == PolicyDecision::Denied
        };
        let denies_as_minio = |policy: &IdentityPolicy| {
            self.evaluate_as_minio(policy, &query, action) == PolicyDecision::Denied
        };
        self.decide(&query) != PolicyDecision::Allowed
            && (self.policies.iter().chain(&self.boundaries).any(withholds)
                || (self.may_come_from_minio()
                    && self.session_policies().iter().any(denies_as_minio)))
    }

    fn is_denied_in_aws(&self, query: &PolicyQuery<'_>) -> bool {
        self.policies
            .iter()
            .any(|it| !it.is_minio() && it.evaluate(query) == PolicyDecision::Denied)
    }

    /// Returns the boundaries other than the policy of the key.
    pub(super) fn session_policies(&self) -> &[IdentityPolicy] {
        self.session.as_ref().map(|session| session.boundaries.as_slice()).unwrap_or_default()
    }

    pub(super) fn is_within_boundaries(&self, query: &PolicyQuery<'_>, name: &str) -> bool {
        let allows =
            |policy: &IdentityPolicy| self.evaluate(policy, query, name) == PolicyDecision::Allowed;
        let passes_as_minio =
            |policy: &IdentityPolicy| match self.evaluate_as_minio(policy, query, name) {
                PolicyDecision::Allowed => true,
                PolicyDecision::Denied => false,
                // A role follows AWS's rules, but must not lift a restriction of the earlier session.
                PolicyDecision::Silent => {
                    self.kind() == PrincipalKind::Role
                        && !policy.excepts(name, query.resource.unwrap_or_default())
                }
            };
        let of_session = self.session_policies();
        self.boundaries.iter().all(allows)
            && (of_session.is_empty()
                || !self.may_come_from_minio()
                || of_session.iter().all(passes_as_minio))
    }

    /// Returns whether the session policies may have been written for MinIO.
    fn may_come_from_minio(&self) -> bool {
        match self.kind() {
            PrincipalKind::Root => true,
            PrincipalKind::Role => self.began_without_role(),
            PrincipalKind::User | PrincipalKind::External => {
                self.has_minio_policies() || self.policies.iter().any(builtin::has_minio_name)
            }
        }
    }

    fn began_without_role(&self) -> bool {
        let first = self.session.as_ref().and_then(|session| session.chain.first());
        first.is_some_and(|earlier| !matches!(earlier.2, StoredSubject::Role { .. }))
    }

    pub(super) fn evaluate(
        &self,
        policy: &IdentityPolicy,
        query: &PolicyQuery<'_>,
        name: &str,
    ) -> PolicyDecision {
        match policy.is_minio() {
            true => self.evaluate_as_minio(policy, query, name),
            false => policy.evaluate(query),
        }
    }

    fn evaluate_as_minio(
        &self,
        policy: &IdentityPolicy,
        query: &PolicyQuery<'_>,
        name: &str,
    ) -> PolicyDecision {
        let facts = MinioFacts { principal: self, request: query.facts };
        policy.evaluate_as_minio(&PolicyQuery { facts: &facts, ..*query }, name)
    }
}
