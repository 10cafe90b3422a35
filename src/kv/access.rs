//! Authorization for the key-value API.
//!
//! The caller's account must own the bucket or have an operator grant. A user, a role or a narrowed key
//! also needs an allow for a `kv:` action in its own policies. Bucket policies, ACLs and `s3:` actions
//! apply only to S3 objects, and grant no access to this API.

use std::sync::Arc;

use crate::auth::RequestParts;
use crate::catalog::CatalogError;
use crate::registry::iam::CallContext;
use crate::registry::settings::policy::S3_ARN_PREFIX;
use crate::registry::{BucketRecord, Principal, Registry};

use super::error::{Kind, KvError};
use super::route::{Operation, Route};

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
    if !bucket.lets(caller.account(), route.operation.right()) {
        let message = "access denied: the bucket belongs to another account, and this credential has \
                       no grant for the operation";
        return Err(KvError::new(Kind::AccessDenied, message));
    }
    if !caller.has_all_rights() {
        check_policies(caller, route, request, call())?;
    }
    Ok(bucket)
}

fn check_policies(
    caller: &Principal,
    route: &Route,
    request: &RequestParts,
    mut call: CallContext,
) -> Result<(), KvError> {
    let bucket = format!("{S3_ARN_PREFIX}{}", route.bucket);
    let mut needed = vec![(route.operation.action(), format!("{bucket}/{}", route.key))];
    if route.operation == Operation::Scan {
        needed = vec![(Operation::Scan.action(), bucket.clone())];
        if let Some(prefix) = request.query.get("prefix") {
            call = call.with("s3:prefix", prefix);
        }
        // A policy may deny single keys, so the values of a page need an action on the whole bucket.
        if request.query.get("values").is_some_and(|values| values != "false") {
            needed.push(("kv:ScanValues", bucket));
        }
    }
    match needed.iter().find(|(action, resource)| !caller.allows_iam(action, resource, &call)) {
        None => Ok(()),
        Some((action, resource)) => Err(KvError::new(
            Kind::AccessDenied,
            format!(
                "access denied: the policies of {} do not allow {action} on {resource}",
                caller.arn()
            ),
        )),
    }
}
