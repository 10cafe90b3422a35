//! Authorization for the key-value API.
//!
//! The caller's account must own the bucket or have an operator grant. A user, a role or a narrowed key
//! also needs an allow for a `kv:` action in its own policies. Bucket policies, ACLs and `s3:` actions
//! grant no access to this API, but their denials apply (`restrictions`).

use std::sync::Arc;

use quorate_access::audit;
use quorate_catalog::CatalogError;
use quorate_network::signature::RequestParts;
use quorate_registry::identities::CallContext;
use quorate_registry::settings::Right;
use quorate_registry::settings::policy::S3_ARN_PREFIX;
use quorate_registry::{BucketRecord, Principal, Registry};

use super::error::{Kind, KvError};
use super::headers::TTL;
use super::restrictions::{ConditionTexts, Requester, Target};
use super::route::{Operation, Route};

const SCAN_VALUES: &str = "kv:ScanValues";

/// Returns the bucket if the caller may perform the operation of `route`.
///
/// # Errors
/// Returns `no_such_bucket` or `access_denied`.
pub(super) fn authorize(
    registry: &Registry,
    caller: &Principal,
    (route, request): (&Route, &RequestParts),
    call: impl FnOnce() -> CallContext,
) -> Result<Arc<BucketRecord>, KvError> {
    let bucket = registry.bucket(&route.bucket).ok_or(CatalogError::NoSuchBucket)?;
    let operation = route.operation;
    let allows = |right| bucket.allows(caller.account(), right);
    let requester = Requester { registry, principal: caller, bucket: &bucket, request };
    match operation {
        // Each operation of a batch is authorized separately.
        Operation::Batch if allows(Right::Read) || allows(Right::Write) => {}
        Operation::Batch => return Err(no_grant()),
        Operation::Scan | Operation::DeletePrefix => {
            if !allows(Right::Read) || !allows(operation.right()) {
                return Err(no_grant());
            }
            if !requester.is_unrestricted() {
                check_listing(requester, call().with_resource_account(&bucket.owner.0))?;
            }
        }
        _ => {
            let (if_match, if_none_match) =
                (request.header("if-match"), request.header("if-none-match"));
            let has_ttl = request.headers.contains_key(TTL);
            let conditions = ConditionTexts { if_match, if_none_match, has_ttl };
            authorize_key(requester, (operation, &route.key), conditions, call)?;
        }
    }
    Ok(bucket)
}

/// Checks that the caller may perform an operation on one key.
///
/// # Errors
/// Returns `access_denied`.
pub(super) fn authorize_key(
    requester: Requester<'_>,
    (operation, key): (Operation, &str),
    conditions: ConditionTexts<'_>,
    call: impl FnOnce() -> CallContext,
) -> Result<(), KvError> {
    let Requester { principal, bucket, .. } = requester;
    if !bucket.allows(principal.account(), operation.right()) {
        return Err(no_grant());
    }
    if requester.is_unrestricted() {
        return Ok(());
    }
    let call = call().with_resource_account(&bucket.owner.0);
    require(principal, operation.action(), &format!("{}/{key}", bucket.name), &call)?;
    if conditions.has_ttl {
        requester.check_denials(Operation::Delete, Target::Key(key, conditions), &call)?;
    }
    requester.check_denials(operation, Target::Key(key, conditions), &call)
}

/// Checks that the caller's policies allow `action` on a bucket or on `BUCKET/KEY`.
///
/// # Errors
/// Returns `access_denied`.
pub(super) fn require(
    caller: &Principal,
    action: &str,
    resource: &str,
    call: &CallContext,
) -> Result<(), KvError> {
    let resource = format!("{S3_ARN_PREFIX}{resource}");
    if caller.has_all_rights() || caller.allows_iam(action, &resource, call) {
        return Ok(());
    }
    audit::explain(|| caller.explain_iam(action, &resource, call));
    let caller = caller.arn();
    let message =
        format!("access denied: the policies of {caller} do not allow {action} on {resource}");
    Err(KvError::new(Kind::AccessDenied, message))
}

fn no_grant() -> KvError {
    let message = "access denied: the bucket belongs to another account, and this credential has no \
                   grant for the operation";
    KvError::new(Kind::AccessDenied, message)
}

fn check_listing(requester: Requester<'_>, mut call: CallContext) -> Result<(), KvError> {
    let Requester { principal: caller, request, .. } = requester;
    let bucket = requester.bucket.name.as_str();
    for (parameter, key) in [("prefix", "s3:prefix"), ("delimiter", "s3:delimiter")] {
        if let Some(value) = request.query.get(parameter) {
            call = call.with(key, value);
        }
    }
    require(caller, Operation::Scan.action(), bucket, &call)?;
    requester.check_denials(Operation::Scan, Target::Bucket, &call)?;
    if request.query.get("values").is_none_or(|values| values == "false") {
        return Ok(());
    }
    require(caller, SCAN_VALUES, bucket, &call)?;
    // Waiting readers share their pages, so the whole range is authorized instead of each entry.
    let prefix = request.query.get("prefix").unwrap_or_default();
    let range = format!("{S3_ARN_PREFIX}{bucket}/{prefix}");
    let is_withheld = |action: &&str| caller.withholds_under(action, &range, &call);
    let Some(action) = [Operation::Get.action(), SCAN_VALUES].into_iter().find(is_withheld) else {
        return requester.check_denials(Operation::Get, Target::Prefix(prefix), &call);
    };
    let message = format!(
        "access denied: the policies of {} withhold {action} on some keys that start with \
         '{prefix}'; use another prefix, or scan without values and read the keys in a batch",
        caller.arn()
    );
    Err(KvError::new(Kind::AccessDenied, message))
}
