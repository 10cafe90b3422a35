//! The retention periods and legal holds of an origin's objects.

use http::Method;

use quorate_base::types::Key;
use quorate_catalog::ObjectLock;
use quorate_macros::boxed;
use quorate_network::client::s3::{RemoteHead, S3Request};
use quorate_registry::BucketRecord;

use super::error::ImportError;
use super::remote::{RemoteOrigin, malformed};

const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const HOLD: &str = "x-amz-object-lock-legal-hold";

impl RemoteOrigin {
    /// Returns the lock headers of `head`, or nothing if `bucket` cannot store locks.
    ///
    /// # Errors
    /// Returns an error if the lock is malformed, or if the origin may have withheld it.
    #[boxed]
    pub(super) async fn lock_headers(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        head: &RemoteHead,
    ) -> Result<Vec<(String, String)>, ImportError> {
        if bucket.lock.is_none() {
            return Ok(Vec::new());
        }
        // S3 omits the headers that a caller may not read, so their absence proves nothing.
        for (header, resource, action) in
            [(MODE, "retention", "GetObjectRetention"), (HOLD, "legal-hold", "GetObjectLegalHold")]
        {
            if head.header(header).is_some() {
                continue;
            }
            let request = S3Request::new(Method::GET, key.as_str()).query(resource, "");
            match self.0.execute(request).await {
                Err(error) if error.status() == Some(403) => {
                    let reason = format!("the target's access key needs s3:{action}");
                    return Err(ImportError::Invalid(reason));
                }
                Err(error) if !matches!(error.status(), Some(400 | 404 | 405 | 501)) => {
                    return Err(error.into());
                }
                _ => {}
            }
        }
        let header = |name: &str| Some((name.to_owned(), head.header(name)?.to_owned()));
        let headers: Vec<_> = [MODE, UNTIL, HOLD].into_iter().filter_map(header).collect();
        ObjectLock::of_headers(&headers)
            .ok_or_else(|| malformed("the object lock is malformed"))?;
        Ok(headers)
    }
}
