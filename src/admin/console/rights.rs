//! The summary of a signed-in principal's permissions on a bucket.
//!
//! The summary decides which buckets and buttons the console shows, and whether it shows a bucket's
//! usage. It never grants access to objects, because the S3 API authorizes every request.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_registry::settings::policy::{
    ConditionContext, ConditionKey, EvaluationStage, PolicyDecision, PolicyQuery, ResourceDecision,
    S3_ARN_PREFIX,
};
use quorate_registry::settings::{Right, Rights};
use quorate_registry::{BucketRecord, OwnerId, Principal};

const LIST_ACTION: &str = "s3:ListBucket";
const LIST_KEYS_ACTION: &str = "kv:ListKeys";

/// Returns the permissions that an account has on `bucket`, as its owner or through a grant.
pub(super) fn account_rights(bucket: &BucketRecord, account: &OwnerId) -> Vec<Right> {
    let all_rights = Rights::all().list().into_iter();
    all_rights.filter(|right| bucket.allows(account, *right)).collect()
}

/// The permissions of one principal.
pub(super) struct Permissions {
    principal: Arc<Principal>,
    /// The bucket and key patterns in the principal's policies.
    named_objects: BTreeSet<(String, String)>,
}

/// Only the condition keys that describe the principal are known before a request is made.
impl ConditionContext for Permissions {
    fn values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        Some(self.principal.condition_values(key)).filter(|values| !values.is_empty())
    }
}

impl Permissions {
    pub(super) fn of(principal: Arc<Principal>) -> Self {
        Self { named_objects: principal.named_objects(), principal }
    }

    /// Returns the name of the principal.
    pub(super) fn name(&self) -> &str {
        self.principal.name()
    }

    /// Returns the permissions that the principal has on at least a part of `bucket`. They never
    /// exceed the permissions of its account.
    pub(super) fn rights(&self, bucket: &BucketRecord) -> Vec<Right> {
        let mut rights = account_rights(bucket, self.principal.account());
        if self.principal.has_all_rights() {
            return rights;
        }
        let name = bucket.name.as_str();
        let may = |action, path: &str| self.allows(bucket, action, path, EvaluationStage::Early);
        let paths = self.example_paths(name);
        rights.retain(|right| match right {
            Right::Read => may(LIST_ACTION, name),
            Right::Write => paths.iter().any(|path| may("s3:PutObject", path)),
            Right::Owner => may("s3:PutBucketPolicy", name),
        });
        rights
    }

    /// Works like [`Self::rights`] for the key-value entries of `bucket`.
    pub(super) fn value_rights(&self, bucket: &BucketRecord) -> Vec<Right> {
        let name = bucket.name.as_str();
        let may = |action: &str, path: &str| {
            self.allows_values(bucket, action, path, EvaluationStage::Early)
        };
        let paths = self.example_paths(name);
        let mut rights = account_rights(bucket, self.principal.account());
        rights.retain(|right| match right {
            Right::Read => may(LIST_KEYS_ACTION, name),
            Right::Write => paths.iter().any(|path| may("kv:PutValue", path)),
            Right::Owner => false,
        });
        rights
    }

    /// Returns the patterns in the principal's policies that may apply to a bucket, as `bucket/key`.
    /// A pattern matches its own text, so it serves as an example of the keys that it covers.
    fn example_paths(&self, name: &str) -> BTreeSet<String> {
        let named = self.named_objects.iter().filter(|(it, _)| it == name || it.contains('*'));
        named.map(|(_, key)| key.as_str()).chain(["*"]).map(|key| format!("{name}/{key}")).collect()
    }

    /// Works like [`Self::may_see_usage`] for the key-value entries of `bucket`.
    pub(super) fn may_see_value_usage(&self, bucket: &BucketRecord) -> bool {
        bucket.allows(self.principal.account(), Right::Read)
            && self.allows_values(
                bucket,
                LIST_KEYS_ACTION,
                bucket.name.as_str(),
                EvaluationStage::Final,
            )
    }

    /// Evaluates a `kv:` action, which the bucket policy can deny but not allow.
    fn allows_values(
        &self,
        bucket: &BucketRecord,
        action: &str,
        path: &str,
        stage: EvaluationStage,
    ) -> bool {
        let (requester, arn) = (self.principal.requester(), format!("{S3_ARN_PREFIX}{path}"));
        let query = PolicyQuery { requester, action, resource: Some(&arn), facts: self, stage };
        self.principal.decide(&query) == PolicyDecision::Allowed
            && self.principal.entry_denial(bucket, &query).is_none()
    }

    /// Returns whether the principal may list all of `bucket`. A bucket's usage reveals what other
    /// clients wrote, so no other principal sees it.
    pub(super) fn may_see_usage(&self, bucket: &BucketRecord) -> bool {
        bucket.allows(self.principal.account(), Right::Read)
            && (self.principal.has_all_rights()
                || self.allows(bucket, LIST_ACTION, bucket.name.as_str(), EvaluationStage::Final))
    }

    /// Evaluates the principal's policies and the bucket policy for `path`, which is `bucket` or
    /// `bucket/key`. Conditions on the request count as met in the early stage, but not in the
    /// final stage.
    fn allows(
        &self,
        bucket: &BucketRecord,
        action: &str,
        path: &str,
        stage: EvaluationStage,
    ) -> bool {
        let (requester, arn) = (self.principal.requester(), format!("{S3_ARN_PREFIX}{path}"));
        let query = PolicyQuery { requester, action, resource: Some(&arn), facts: self, stage };
        let policy = bucket.settings.policy.as_ref();
        let of_bucket = policy.map_or(ResourceDecision::Silent, |policy| policy.evaluate(&query));
        match (self.principal.decide(&query), of_bucket) {
            (PolicyDecision::Denied, _) | (_, ResourceDecision::Denied) => false,
            (PolicyDecision::Allowed, _) => true,
            (PolicyDecision::Silent, _) => {
                of_bucket == ResourceDecision::AllowedForCaller
                    && bucket.owner == *self.principal.account()
            }
        }
    }
}
