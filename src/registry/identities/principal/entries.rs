//! The restrictions that statements about objects place on the key-value entries of the same bucket.
//!
//! A `Deny` of an S3 action also denies its counterpart in the key-value API. An `Allow` of an S3
//! action grants nothing there.

use crate::records::BucketRecord;
use crate::settings::policy::{
    ConditionContext, ConditionKey, EntryDenial, PolicyQuery, ResourceDecision,
};

use super::Principal;
use super::minio_facts::MinioFacts;

/// Returns the S3 action that does to an object what `action` does to an entry.
fn object_action(action: &str) -> Option<&'static str> {
    match action {
        "kv:GetValue" => Some("s3:GetObject"),
        "kv:PutValue" => Some("s3:PutObject"),
        "kv:DeleteValue" => Some("s3:DeleteObject"),
        "kv:ListKeys" => Some("s3:ListBucket"),
        _ => None,
    }
}

/// The values of a request, with those of its caller as one policy sees them.
struct CallerFacts<'a> {
    principal: &'a Principal,
    /// Whether another account wrote the policy.
    is_foreign: bool,
    request: &'a dyn ConditionContext,
}

impl ConditionContext for CallerFacts<'_> {
    fn values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        if self.principal.has_unknown_value(key) {
            return None;
        }
        let own = match self.is_foreign {
            true => self.principal.foreign_condition_values(key),
            false => self.principal.condition_values(key),
        };
        if own.is_empty() { self.request.values(key) } else { Some(own) }
    }

    fn is_for_prefix(&self) -> bool {
        self.request.is_for_prefix()
    }
}

impl Principal {
    /// Returns the denial that applies to `query`, which has a `kv:` action, through the corresponding
    /// S3 action. The facts of the query need not describe the caller.
    #[must_use]
    pub fn entry_denial(
        &self,
        bucket: &BucketRecord,
        query: &PolicyQuery<'_>,
    ) -> Option<EntryDenial> {
        // An entry has no versions, so its deletion is permanent even where an object's is not.
        let deletion = Some("kv:DeleteValue").filter(|it| *it == query.action);
        let permanent = deletion.and(bucket.is_versioned().then_some("s3:DeleteObjectVersion"));
        let mut actions = object_action(query.action).into_iter().chain(permanent);
        let denial = actions.find_map(|action| self.denial_of(action, bucket, query));
        // A TTL needs no permission to delete, but obeys a denial of it.
        denial.or_else(|| self.own_denial(deletion?, query))
    }

    fn denial_of(
        &self,
        action: &'static str,
        bucket: &BucketRecord,
        query: &PolicyQuery<'_>,
    ) -> Option<EntryDenial> {
        if let Some(policy) = &bucket.settings.policy {
            let is_foreign = bucket.owner != *self.account();
            let facts = CallerFacts { principal: self, is_foreign, request: query.facts };
            let query = PolicyQuery { action, facts: &facts, ..*query };
            let is_named = |requester| policy.denies_by_name(&PolicyQuery { requester, ..query });
            if policy.evaluate(&query) == ResourceDecision::Denied
                || self.former_requesters().any(is_named)
            {
                return Some(EntryDenial::Bucket(action));
            }
        }
        self.own_denial(action, query)
    }

    fn own_denial(&self, action: &'static str, query: &PolicyQuery<'_>) -> Option<EntryDenial> {
        let own = CallerFacts { principal: self, is_foreign: false, request: query.facts };
        let as_minio = MinioFacts { principal: self, request: &own };
        let is_denied = self.policies.iter().chain(&self.boundaries).any(|policy| {
            let facts: &dyn ConditionContext = if policy.is_minio() { &as_minio } else { &own };
            policy.lists_denial(&PolicyQuery { action, facts, ..*query })
        });
        is_denied.then_some(EntryDenial::Identity(action))
    }
}
