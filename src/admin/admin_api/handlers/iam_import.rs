//! The handlers for the import of users, groups, policies and service accounts with MinIO's
//! semantics.

use crate::admin_api::dispatch::Routes;
use crate::admin_api::endpoints;

/// Maximum size of a request body, in bytes. It is well above the size limit of an account.
const BODY_BYTES_MAX: usize = 8 << 20;

pub(super) fn routes() -> Routes {
    Routes::new()
        .serve(endpoints::IMPORT_IAM, async |call| call.control.import_iam(call.input?).await)
        .body_limit(BODY_BYTES_MAX)
}
