//! Explanations of denials, for request traces. They are for operators, and never reach the caller.

use crate::identities::account::{Account, Identity};
use crate::identities::builtin_policies;
use crate::identities::context::{CallContext, PrincipalCall};
use crate::settings::policy::{
    IdentityPolicy, PolicyDecision, PolicyQuery, ResourceDecision, minio_action,
};

use super::Principal;
use super::minio_facts::MinioFacts;

impl PolicyQuery<'_> {
    /// Returns the sentence that gives `cause` as the reason for denying this request.
    #[must_use]
    pub fn denied_because(&self, cause: &str) -> String {
        format!("{} on {}: {cause}", self.action, self.resource.unwrap_or("any resource"))
    }
}

impl Principal {
    /// Explains why the principal's own policies do not allow a request. `name` is the action that
    /// MinIO checks, if that depends on the operation.
    #[must_use]
    pub fn explain(&self, query: &PolicyQuery<'_>, name: Option<&str>) -> String {
        query.denied_because(&self.cause(query, name.unwrap_or_else(|| minio_action(query.action))))
    }

    /// Explains why [`Principal::allows_iam`] returned false.
    #[must_use]
    pub fn explain_iam(&self, action: &str, resource: &str, call: &CallContext) -> String {
        let facts = PrincipalCall { principal: self, call };
        self.explain(&self.query(action, resource, &facts), call.minio_action)
    }

    /// Explains why [`Principal::may_assume`] returned false.
    #[must_use]
    pub fn explain_role(
        &self,
        account: &Account,
        role: &Identity,
        action: &str,
        call: &CallContext,
    ) -> String {
        let call = &call.clone().with_resource_account(&account.owner().0);
        let (arn, facts) = (account.identity_arn(role), PrincipalCall { principal: self, call });
        let query = self.query(action, &arn, &facts);
        let Some(settings) = role.role.as_ref().filter(|_| !role.is_disabled) else {
            return query.denied_because("the role is disabled");
        };
        let former = self.former_requesters().map(|requester| PolicyQuery { requester, ..query });
        let mut queries = former.filter(|it| settings.trust.denies_by_name(it)).chain([query]);
        match queries.find_map(|it| settings.trust.denying_statement(&it)) {
            Some(statement) => {
                query.denied_because(&format!("denied by {statement} of the trust policy"))
            }
            None if settings.trust.evaluate(&query) == ResourceDecision::Silent => {
                query.denied_because("not allowed by the trust policy")
            }
            None => self.explain(&query, None),
        }
    }

    fn cause(&self, query: &PolicyQuery<'_>, name: &str) -> String {
        if self.has_too_many_policies() {
            return "the caller's policies exceed the size limit".to_owned();
        }
        if let Some(cause) = self.explicit_denial(query, name) {
            return cause;
        }
        if !self.is_within_boundaries(query, name) {
            let is_silent =
                |it: &&IdentityPolicy| self.evaluate(it, query, name) != PolicyDecision::Allowed;
            let boundary = self.boundaries.iter().find(is_silent).and_then(|it| self.describe(it));
            let boundary = boundary.as_deref().unwrap_or("the session policy in MinIO's dialect");
            return format!("not allowed by {boundary}");
        }
        // In MinIO's dialect, the denial of an action extends to versions.
        if self.decide_as(query, name) == PolicyDecision::Denied
            && let Some(cause) = self.explicit_denial(&PolicyQuery { action: name, ..*query }, name)
        {
            return cause;
        }
        let names: Vec<String> = self.policies.iter().filter_map(|it| self.describe(it)).collect();
        match names.is_empty() {
            true => "not allowed, because the caller has no policy".to_owned(),
            false => format!("not allowed by {}", names.join(" or ")),
        }
    }

    fn explicit_denial(&self, query: &PolicyQuery<'_>, name: &str) -> Option<String> {
        let mut all = self.boundaries.iter().chain(&self.policies);
        let policy = all.find(|it| self.evaluate(it, query, name) == PolicyDecision::Denied)?;
        let facts = MinioFacts { principal: self, request: query.facts };
        let statement = match policy.is_minio() {
            true => policy.denying_statement(&PolicyQuery { facts: &facts, ..*query }, name),
            false => policy.denying_statement(query, name),
        };
        Some(match (self.describe(policy), statement) {
            (Some(policy), Some(statement)) => format!("denied by {statement} of {policy}"),
            (Some(policy), None) => format!("denied, because this release cannot parse {policy}"),
            (None, _) => {
                "denied, because the caller has a disabled group or a deleted policy".to_owned()
            }
        })
    }

    /// Returns the name of one of the principal's policies, unless that policy is a placeholder.
    fn describe(&self, policy: &IdentityPolicy) -> Option<String> {
        if self.session_policies().iter().any(|it| it.is_clone_of(policy)) {
            return Some("the session policy".to_owned());
        }
        if self.boundaries.iter().any(|it| it.is_clone_of(policy)) {
            return Some("the policy of the access key".to_owned());
        }
        let account = self.identities.as_ref()?;
        let Some(identity) = self.identity() else {
            let mut managed = account.custom_policies().chain(builtin_policies());
            return managed
                .find(|it| it.document().is_clone_of(policy))
                .map(|it| format!("policy {}", it.name));
        };
        std::iter::once(identity).chain(account.groups_of(identity)).find_map(|holder| {
            let inline = holder.inline.values().find(|it| it.document.is_clone_of(policy));
            let (kind, name) = match inline {
                Some(inline) => ("inline policy", &inline.name),
                None => (
                    "policy",
                    &account.attached_to(holder).find(|it| it.document().is_clone_of(policy))?.name,
                ),
            };
            Some(format!("{kind} {name} of {} {}", holder.kind.noun(), holder.name))
        })
    }
}
