//! Authorization of the operations that act on an account instead of an existing bucket, which are
//! ListBuckets, CreateBucket and ListenNotification. Only the caller's own policies decide them.

use std::sync::Arc;

use crate::s3::error::S3Error;
use crate::s3::operation::Operation;
use crate::s3::request::Request;
use quorate_access::audit;
use quorate_registry::settings::Tags;
use quorate_registry::settings::policy::{
    ConditionContext, ConditionKey, EvaluationStage, LOCATION_KEY, PolicyDecision, PolicyQuery,
    S3_ARN_PREFIX,
};
use quorate_registry::{BucketRecord, Principal};

use super::attributes::{ConditionKeyValues, ObjectView, RequestAttributes};
use super::caller::Caller;
use super::context::shares_access;

const LIST_ACTION: &str = "s3:ListAllMyBuckets";
const LISTEN_ACTION: &str = "s3:ListenNotification";

/// Returns the actions that CreateBucket needs. A header that sets up the new bucket needs the same
/// permission as the operation that changes that setting.
fn creation_actions(request: &Request) -> Vec<&'static str> {
    let mut actions = vec!["s3:CreateBucket"];
    if shares_access(request) {
        actions.push("s3:PutBucketAcl");
    }
    if request.header("x-amz-object-ownership").is_some() {
        actions.push("s3:PutBucketOwnershipControls");
    }
    let lock = request.header("x-amz-bucket-object-lock-enabled");
    if lock.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        actions.extend(["s3:PutBucketObjectLockConfiguration", "s3:PutBucketVersioning"]);
    }
    actions
}

/// The part of a request that conditions can test in addition to its headers.
#[derive(Clone, Copy)]
enum Detail<'a> {
    Nothing,
    /// The document of CreateBucket has not been read yet.
    Unread,
    /// The location and the tags of a new bucket.
    NewBucket(Option<&'a str>, &'a Tags),
    /// The request stands for a listing of the top level of a bucket.
    TopLevel,
}

/// The values of condition keys for an operation on the account.
struct Facts<'a>(ConditionKeyValues<'a>, Detail<'a>);

impl ConditionContext for Facts<'_> {
    fn values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        let name = match key {
            ConditionKey::Named(name) => name.as_str(),
            ConditionKey::Parameter(name) => *name,
            _ => "",
        };
        let tag = name.strip_prefix("aws:requesttag/");
        let values: Vec<&str> = match (self.1, name, tag) {
            (Detail::TopLevel, "prefix", _) => vec![""],
            (Detail::TopLevel, "delimiter", _) => vec!["/"],
            (Detail::Unread, LOCATION_KEY | "aws:tagkeys", _) | (Detail::Unread, _, Some(_)) => {
                return None;
            }
            (Detail::NewBucket(location, _), LOCATION_KEY, _) => location.into_iter().collect(),
            (Detail::NewBucket(_, tags), "aws:tagkeys", _) => {
                tags.iter().map(|(key, _)| key).collect()
            }
            (Detail::NewBucket(_, tags), _, Some(tag)) => tags
                .iter()
                .filter(|(key, _)| key.eq_ignore_ascii_case(tag))
                .map(|(_, it)| it)
                .collect(),
            _ => return self.0.values(key),
        };
        Some(values.into_iter().map(str::to_owned).collect())
    }

    fn minio_values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        match key {
            // MinIO accepts this key, but gives it no value in a signed request.
            ConditionKey::Named(name) if name == LOCATION_KEY => Some(Vec::new()),
            ConditionKey::Named(_) | ConditionKey::Parameter(_) => self.values(key),
            _ => self.0.minio_values(key),
        }
    }
}

/// Permission for an operation on the account that is subject to further checks.
pub(super) struct AccountPermit {
    caller: Caller,
    attributes: RequestAttributes,
}

impl AccountPermit {
    /// Returns whether a caller that may not list all buckets sees this one, as it would in MinIO.
    pub(super) fn shows(&self, bucket: &BucketRecord) -> bool {
        let allows = |action: &str| self.allows(action, bucket.name.as_str(), Detail::TopLevel);
        self.caller.owner() == Some(&bucket.owner)
            && (allows("s3:ListBucket") || allows("s3:GetBucketLocation"))
    }

    pub(super) fn check_new_bucket(
        &self,
        location: Option<&str>,
        tags: &Tags,
    ) -> Result<(), S3Error> {
        self.check_creation(Detail::NewBucket(location, tags))
    }

    fn check_creation(&self, detail: Detail<'_>) -> Result<(), S3Error> {
        let request = &self.attributes.request;
        let bucket = request.bucket()?;
        match creation_actions(request).iter().all(|action| self.allows(action, bucket, detail)) {
            true => Ok(()),
            false => Err(self.caller.denial()),
        }
    }

    fn shows_any(&self, buckets: impl FnOnce() -> Vec<Arc<BucketRecord>>) -> bool {
        self.test((LIST_ACTION, "*"), Detail::Nothing, Principal::is_decided_by_minio_policies)
            && buckets().iter().any(|bucket| self.shows(bucket))
    }

    fn allows(&self, action: &str, bucket: &str, detail: Detail<'_>) -> bool {
        let is_optional = matches!(detail, Detail::TopLevel);
        self.test((action, bucket), detail, |principal, query| {
            let is_allowed = principal.decide(query) == PolicyDecision::Allowed;
            if !is_allowed && !is_optional {
                audit::explain(|| principal.explain(query, None));
            }
            is_allowed
        })
    }

    /// Describes the request to `test`, unless the caller has all rights of its account.
    fn test(
        &self,
        (action, bucket): (&str, &str),
        detail: Detail<'_>,
        test: impl FnOnce(&Principal, &PolicyQuery<'_>) -> bool,
    ) -> bool {
        let Some(principal) = self.caller.limited() else { return true };
        let values = ConditionKeyValues {
            attributes: &self.attributes,
            caller: &self.caller,
            bucket_owner: &principal.account().0,
            author: principal.account(),
            object_view: ObjectView::Irrelevant,
            version: None,
            etag: None,
            upload: None,
        };
        let stage = match detail {
            Detail::Unread => EvaluationStage::Early,
            _ => EvaluationStage::Final,
        };
        let (resource, facts) = ([S3_ARN_PREFIX, bucket].concat(), Facts(values, detail));
        let requester = principal.requester();
        test(
            principal,
            &PolicyQuery { requester, action, resource: Some(&resource), facts: &facts, stage },
        )
    }
}

/// Checks the caller's own policies, and returns a permit if further checks remain.
///
/// # Errors
/// Returns `AccessDenied` if they do not allow the operation.
pub(super) fn check(
    buckets: impl FnOnce() -> Vec<Arc<BucketRecord>>,
    caller: &Caller,
    operation: &Operation,
    attributes: RequestAttributes,
) -> Result<Option<Arc<AccountPermit>>, S3Error> {
    if caller.limited().is_none() {
        return Ok(None);
    }
    let permit = AccountPermit { caller: caller.clone(), attributes };
    let allows = |action: &str| permit.allows(action, "*", Detail::Nothing);
    match operation {
        Operation::ListenNotification(_) if allows(LISTEN_ACTION) => return Ok(None),
        Operation::ListBuckets(_) if allows(LIST_ACTION) => return Ok(None),
        Operation::ListBuckets(_) if permit.shows_any(buckets) => {}
        Operation::CreateBucket(_) => permit.check_creation(Detail::Unread)?,
        _ => return Err(caller.denial()),
    }
    Ok(Some(Arc::new(permit)))
}

/// Returns whether the caller's own policies let it listen to all buckets of its account.
pub(super) fn may_listen(caller: &Caller, attributes: &RequestAttributes) -> bool {
    let permit = AccountPermit { caller: caller.clone(), attributes: attributes.clone() };
    permit.allows(LISTEN_ACTION, "*", Detail::Nothing)
}
