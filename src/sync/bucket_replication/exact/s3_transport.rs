//! The transport of bucket replication, which sends signed POST requests to the peer's S3 port.

use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Response};

use quorate_macros::boxed;

use crate::bucket_replication::plain::is_invalid_request;
use quorate_network::client::outbound::{full_body, read_body, stream_body};
use quorate_network::client::s3::{RemoteError, S3Client, S3Request};

use super::frame::is_response;
use super::peer::{ExactError, ExactPeer, ExactRequest, ExactTransport, RESPONSE_BYTES_MAX};

/// The query parameter that selects the protocol. Its value is the request's token.
pub const QUERY_PARAMETER: &str = "quorate-replication";

/// The header by which an S3 error shows that its server supports the protocol.
pub const SUPPORT_HEADER: &str = "x-quorate-replication";

impl ExactPeer {
    /// Creates a handle on the bucket that `client` addresses.
    #[must_use]
    pub fn over_s3(client: S3Client) -> Self {
        Self::new(Arc::new(S3Transport(client)))
    }
}

struct S3Transport(S3Client);

fn retry(error: impl ToString) -> ExactError {
    ExactError::Retry(error.to_string())
}

impl S3Transport {
    /// Decides whether `rejection` shows that the destination lacks the protocol. A proxy's denial must
    /// not cause inexact copies, so an unclear response counts only if another product answers a listing.
    async fn classify(&self, rejection: RemoteError) -> ExactError {
        // Amazon S3 takes the request for a malformed form upload.
        if is_invalid_request(&rejection)
            || matches!(rejection.code(), "PreconditionFailed" | "RequestIsNotMultiPartContent")
        {
            return ExactError::Unsupported;
        }
        let request = S3Request::bucket(Method::GET).query("list-type", "2").query("max-keys", "1");
        match self.0.document(request, "ListBucketResult").await {
            Ok((headers, _)) if headers.keys().any(|it| it.as_str().starts_with("x-quorate-")) => {
                retry(format!("a proxy may block POST requests to the destination: {rejection}"))
            }
            Ok(_) => ExactError::Unsupported,
            // Credentials can be limited to a prefix. A Quorate cluster would have marked its rejection.
            Err(error) if error.code() == "AccessDenied" && !rejection.code().is_empty() => {
                ExactError::Unsupported
            }
            Err(error) if is_invalid_request(&error) => ExactError::Unsupported,
            Err(error) => retry(error),
        }
    }
}

#[boxed]
impl ExactTransport for S3Transport {
    async fn exchange(&self, request: ExactRequest) -> Result<Bytes, ExactError> {
        let ExactRequest { token, key, length, body } = request;
        let request = S3Request::new(Method::POST, key.as_ref().map_or("", |key| key.as_str()))
            .query(QUERY_PARAMETER, &token.to_string())
            .body(stream_body(body), length);
        let (parts, body) = self.0.send_unchecked(request).await.map_err(retry)?.into_parts();
        let body = read_body(body, RESPONSE_BYTES_MAX).await.map_err(retry)?;
        if is_response(&body) {
            return Ok(body);
        }
        // Other servers reject the unknown request in many ways. An error of a Quorate cluster, such
        // as a missing permission, must not make the caller fall back to inexact copies.
        let is_supported = parts.headers.contains_key(SUPPORT_HEADER);
        let rejection = self.0.rejection(Response::from_parts(parts, full_body(body))).await;
        match rejection.status() {
            Some(200..=299 | 400..=407 | 409..=428 | 501) if !is_supported => {
                Err(Box::pin(self.classify(rejection)).await)
            }
            _ => Err(retry(rejection)),
        }
    }

    fn is_confidential(&self) -> bool {
        self.0.is_confidential()
    }
}
