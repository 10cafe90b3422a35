//! Authorization for the key-value API.
//!
//! The caller's account must own the bucket or have an operator grant. A user, a role or a narrowed key
//! also needs an allow for a `kv:` action in its own policies. Bucket policies, ACLs and `s3:` actions
//! apply only to S3 objects, and grant no access to this API.

use std::sync::Arc;

use quorate_access::audit;
use quorate_catalog::CatalogError;
use quorate_network::signature::RequestParts;
use quorate_registry::identities::CallContext;
use quorate_registry::settings::Right;
use quorate_registry::settings::policy::S3_ARN_PREFIX;
use quorate_registry::{BucketRecord, Principal, Registry};

use super::error::{Kind, KvError};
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
    match operation {
        // Each operation of a batch is authorized separately.
        Operation::Batch if allows(Right::Read) || allows(Right::Write) => {}
        Operation::Batch => return Err(no_grant()),
        Operation::Scan | Operation::DeletePrefix => {
            if !allows(Right::Read) || !allows(operation.right()) {
                return Err(no_grant());
            }
            if !caller.has_all_rights() {
                check_listing(
                    caller,
                    &route.bucket,
                    request,
                    call().with_resource_account(&bucket.owner.0),
                )?;
            }
        }
        _ => authorize_key(caller, &bucket, (operation, &route.key), call)?,
    }
    Ok(bucket)
}

/// Checks that the caller may perform an operation on one key.
///
/// # Errors
/// Returns `access_denied`.
pub(super) fn authorize_key(
    caller: &Principal,
    bucket: &BucketRecord,
    (operation, key): (Operation, &str),
    call: impl FnOnce() -> CallContext,
) -> Result<(), KvError> {
    if !bucket.allows(caller.account(), operation.right()) {
        return Err(no_grant());
    }
    if caller.has_all_rights() {
        return Ok(());
    }
    require(
        caller,
        operation.action(),
        &format!("{}/{key}", bucket.name),
        &call().with_resource_account(&bucket.owner.0),
    )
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

fn check_listing(
    caller: &Principal,
    bucket: &str,
    request: &RequestParts,
    mut call: CallContext,
) -> Result<(), KvError> {
    for (parameter, key) in [("prefix", "s3:prefix"), ("delimiter", "s3:delimiter")] {
        if let Some(value) = request.query.get(parameter) {
            call = call.with(key, value);
        }
    }
    require(caller, Operation::Scan.action(), bucket, &call)?;
    if request.query.get("values").is_none_or(|values| values == "false") {
        return Ok(());
    }
    require(caller, SCAN_VALUES, bucket, &call)?;
    // Waiting readers share their pages, so the whole range is authorized instead of each entry.
    let prefix = request.query.get("prefix").unwrap_or_default();
    let range = format!("{S3_ARN_PREFIX}{bucket}/{prefix}");
    let is_withheld = |action: &&str| caller.withholds_under(action, &range, &call);
    let Some(action) = [Operation::Get.action(), SCAN_VALUES].into_iter().find(is_withheld) else {
        return Ok(());
    };
    let message = format!(
        "access denied: the policies of {} withhold {action} on some keys that start with \
         '{prefix}'; use another prefix, or scan without values and read the keys in a batch",
        caller.arn()
    );
    Err(KvError::new(Kind::AccessDenied, message))
}
