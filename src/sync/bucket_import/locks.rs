//! The retention periods and legal holds of an origin's objects.

use http::{HeaderMap, Method};

use quorate_macros::boxed;
use quorate_network::client::s3::{ObjectPage, RemoteError, S3Request};

use super::error::ImportError;
use super::remote::RemoteOrigin;

/// Returns whether an error says that a lock, or the whole feature, does not exist.
fn is_absent(error: &RemoteError) -> bool {
    matches!(error.status(), Some(400 | 404 | 405 | 501))
}

impl RemoteOrigin {
    /// Returns whether the origin says that its objects can have locks of their own, or `None` if it denies
    /// both that answer and the lock of the `first` object.
    pub(super) async fn has_object_lock(
        &self,
        first: &ObjectPage,
    ) -> Result<Option<bool>, ImportError> {
        let request = S3Request::bucket(Method::GET).query("object-lock", "");
        match self.0.document(request, "ObjectLockConfiguration").await {
            _ if self.0.is_archive() => Ok(Some(false)),
            Ok((_, it)) => Ok(Some(it.text_of("ObjectLockEnabled") == Some("Enabled"))),
            Err(error) if error.status() == Some(403) => {
                let Some(object) = first.objects.first() else {
                    return Ok(first.next.is_none().then_some(false));
                };
                match self.confirm_lock(&object.key, &HeaderMap::new()).await {
                    Err(ImportError::Invalid(_)) => Ok(None),
                    confirmed => confirmed.map(|()| Some(false)),
                }
            }
            // A store without the operation may answer with a listing.
            Err(RemoteError::Malformed(_)) => Ok(Some(false)),
            Err(error) if is_absent(&error) => Ok(Some(false)),
            Err(error) => Err(error.into()),
        }
    }

    /// Fails if the origin may have withheld a lock from `head`. S3 omits the headers that a caller may
    /// not read.
    #[boxed]
    pub(super) async fn confirm_lock(
        &self,
        key: &str,
        head: &HeaderMap,
    ) -> Result<(), ImportError> {
        for (header, resource, action) in [
            ("x-amz-object-lock-mode", "retention", "GetObjectRetention"),
            ("x-amz-object-lock-legal-hold", "legal-hold", "GetObjectLegalHold"),
        ] {
            if head.contains_key(header) {
                continue;
            }
            let request = S3Request::new(Method::GET, key).query(resource, "");
            match self.0.execute(request).await {
                Err(error) if error.status() == Some(403) => {
                    let reason = format!("the target's access key needs s3:{action}");
                    return Err(ImportError::Invalid(reason));
                }
                Err(error) if !is_absent(&error) => {
                    return Err(error.into());
                }
                _ => {}
            }
        }
        Ok(())
    }
}
