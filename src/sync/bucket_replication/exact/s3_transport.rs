//! The transport of bucket replication, which sends signed POST requests to the peer's S3 port.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use http::{Method, Response};

use quorate_network::client::outbound::{full_body, read_body, stream_body};
use quorate_network::client::s3::{S3Client, S3Request};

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

#[async_trait]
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
        match parts.status.as_u16() {
            200..=299 | 400..=407 | 409..=428 | 501 if !is_supported => {
                Err(ExactError::Unsupported)
            }
            _ => Err(retry(self.0.rejection(Response::from_parts(parts, full_body(body))).await)),
        }
    }

    fn is_confidential(&self) -> bool {
        self.0.is_confidential()
    }
}
