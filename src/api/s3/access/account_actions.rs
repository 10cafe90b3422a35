//! Authorization of the operations that act on an account instead of an existing bucket, which are
//! ListBuckets, CreateBucket and ListenNotification. Only the caller's own policies decide them.

use crate::s3::error::{Code, S3Error};
use crate::s3::operation::Operation;
use crate::s3::request::Request;
use quorate_registry::settings::policy::{
    EvaluationStage, PolicyDecision, PolicyQuery, S3_ARN_PREFIX,
};

use super::attributes::{ConditionKeyValues, ObjectView, RequestAttributes};
use super::caller::Caller;
use super::context::shares_access;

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

/// Checks the caller's own policies.
///
/// # Errors
/// Returns `AccessDenied` if they do not allow the operation.
pub(super) fn check(
    caller: &Caller,
    operation: &Operation,
    attributes: &RequestAttributes,
) -> Result<(), S3Error> {
    if caller.limited().is_none() {
        return Ok(());
    }
    let request = &attributes.request;
    let (actions, bucket) = match operation {
        Operation::ListBuckets(_) => (vec!["s3:ListAllMyBuckets"], "*"),
        Operation::CreateBucket(_) => (creation_actions(request), request.bucket()?),
        Operation::ListenNotification(_) => (vec![LISTEN_ACTION], "*"),
        _ => return Err(Code::AccessDenied.into()),
    };
    if allows(caller, &actions, bucket, attributes) {
        Ok(())
    } else {
        Err(Code::AccessDenied.into())
    }
}

/// Returns whether the caller's own policies let it listen to all buckets of its account.
pub(super) fn may_listen(caller: &Caller, attributes: &RequestAttributes) -> bool {
    allows(caller, &[LISTEN_ACTION], "*", attributes)
}

fn allows(caller: &Caller, actions: &[&str], bucket: &str, attributes: &RequestAttributes) -> bool {
    let Some(principal) = caller.limited() else { return true };
    let facts = ConditionKeyValues {
        attributes,
        caller,
        bucket_owner: &principal.account().0,
        author: principal.account(),
        object_view: ObjectView::Irrelevant,
        version: None,
        etag: None,
        upload: None,
    };
    let resource = [S3_ARN_PREFIX, bucket].concat();
    let is_allowed = |action: &&str| {
        let (requester, stage) = (principal.requester(), EvaluationStage::Final);
        let query =
            PolicyQuery { requester, action, resource: Some(&resource), facts: &facts, stage };
        principal.decide(&query) == PolicyDecision::Allowed
    };
    actions.iter().all(is_allowed)
}
