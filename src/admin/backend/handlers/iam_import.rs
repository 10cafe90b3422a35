//! The handlers for the import of users, groups, policies and service accounts with MinIO's
//! semantics.

use crate::admin_api::endpoints;
use crate::backend::dispatch::Routes;
use crate::backend::iam_import;

/// Maximum size of a request body, in bytes. It is well above the size limit of an account.
const BODY_BYTES_MAX: usize = 8 << 20;

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::IMPORT_IAM, async |call| {
            iam_import::run(&call.control, call.input?).await
        })
        .body_limit(BODY_BYTES_MAX)
}
