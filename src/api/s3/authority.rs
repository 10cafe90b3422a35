//! The check that this node's buckets and credentials are current enough to authorize a request.

use http::Method;

use quorate_catalog::CatalogError;
use quorate_cluster::tables::Outcome;

use super::error::S3Error;
use super::frontend::S3Frontend;
use super::percent;
use super::request::Request;

const COPY_SOURCE: &str = "x-amz-copy-source";

impl S3Frontend {
    /// Waits until this node knows every revocation, unless all buckets of `request` are sloppy.
    ///
    /// # Errors
    /// Returns `ServiceUnavailable` if the registry is not loaded, or may be stale.
    pub(super) async fn confirm_authority(&self, request: &Request) -> Result<(), S3Error> {
        let registry = self.shared.catalog.registry();
        if let Some(reason) = registry.unready() {
            // A lookup could wrongly report a bucket as missing.
            return Err(CatalogError::Unavailable { outcome: Outcome::None, reason }.into());
        }
        let is_sloppy_source = |source: &str| {
            let source = percent::decode(source).unwrap_or_default();
            source.split('/').find(|it| !it.is_empty()).is_some_and(|it| registry.is_sloppy(it))
        };
        // A change of the bucket's settings could make revoked access permanent.
        let is_setting =
            request.key.is_none() && matches!(request.method, Method::PUT | Method::DELETE);
        let is_sloppy = || {
            if is_setting {
                return false;
            }
            // A presigned URL carries headers in its query.
            let in_query =
                request.query.pairs.iter().filter(|it| it.0.eq_ignore_ascii_case(COPY_SOURCE));
            let mut sources =
                in_query.filter_map(|it| it.1.as_deref()).chain(request.header(COPY_SOURCE));
            request.bucket.as_deref().is_some_and(|it| registry.is_sloppy(it))
                && sources.all(is_sloppy_source)
        };
        Ok(registry.confirm_current_unless(is_sloppy).await.map_err(CatalogError::from)?)
    }
}
