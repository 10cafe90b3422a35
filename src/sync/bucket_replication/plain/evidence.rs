//! The interpretation of a destination's negative responses.
//!
//! A proxy or a load balancer can send any status, and a response to HEAD has no error document. A
//! delivery therefore omits work only after an S3 error code has given the reason.

use http::{HeaderMap, Method};
use http_body_util::BodyExt as _;

use quorate_network::client::s3::{RemoteError, RemoteHead, S3Client, S3Request};

use super::PlainError;

/// Returns whether the endpoint itself has reported that it lacks an operation.
pub(crate) fn is_unsupported(error: &RemoteError) -> bool {
    error.code() == "NotImplemented"
        || (matches!(error.status(), Some(405 | 501)) && !error.code().is_empty())
}

/// Returns whether the endpoint has rejected the request itself, and not its credentials.
pub(in crate::bucket_replication) fn is_invalid_request(error: &RemoteError) -> bool {
    is_unsupported(error)
        || !error.is_retryable()
        || matches!(error.code(), "BadRequest" | "InvalidRequest")
}

/// Returns whether valid credentials lack a permission.
pub(super) fn is_denied(error: &RemoteError) -> bool {
    error.code() == "AccessDenied"
}

/// Checks that the key or its object caused the status 400 of a HEAD. An expired token has the same
/// status.
pub(super) async fn confirm_unreadable(client: &S3Client, key: &str) -> Result<(), PlainError> {
    match client.send(S3Request::new(Method::GET, key)).await {
        Err(error) if is_invalid_request(&error) => Ok(()),
        // This is the code of Google Cloud Storage for SSE-C.
        Err(error) if error.code() == "ResourceIsEncryptedWithCustomerEncryptionKey" => Ok(()),
        Err(error) => Err(error.into()),
        Ok(_) => Err(PlainError::Changed),
    }
}

/// Checks that a missing object caused the status 404 of a HEAD. A missing bucket and a proxy without
/// a route have the same status.
pub(super) async fn confirm_absence(
    client: &S3Client,
    key: &str,
    version: Option<&str>,
) -> Result<(), PlainError> {
    let request = S3Request::new(Method::GET, key).optional_query("versionId", version);
    let head = match client.send(request).await {
        Err(error) if error.is_missing_object() => return Ok(()),
        response => RemoteHead::of(response?.into_parts().0.headers)?,
    };
    // SeaweedFS can answer a GET of a directory with an empty body.
    let is_directory =
        head.size == 0 && head.header("server").is_some_and(|it| it.starts_with("SeaweedFS"));
    if is_directory { Ok(()) } else { Err(PlainError::Changed) }
}

/// Returns the metadata of an object or version, or `None` if the destination confirms its absence.
pub(super) async fn confirmed_head(
    client: &S3Client,
    key: &str,
    version: Option<&str>,
) -> Result<Option<RemoteHead>, PlainError> {
    let head = client.head_object(key, version).await?;
    if head.is_none() {
        confirm_absence(client, key, version).await?;
    }
    Ok(head)
}

/// Reads an object of a destination that reports lost data, and returns whether the read fails. A
/// transient failure only causes a needless upload.
pub(super) async fn lacks_data(client: &S3Client, key: &str) -> bool {
    let mut body = match client.get_object(key, None, HeaderMap::new()).await {
        Ok(Some((_, body))) => body,
        Ok(None) | Err(_) => return true,
    };
    while let Some(frame) = body.frame().await {
        if frame.is_err() {
            return true;
        }
    }
    false
}
