//! Buffered HTTP responses, and the errors for requests that get no response.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use quorate_macros::boxed;

/// Maximum size in bytes of a buffered response body.
pub(super) const MAX_BODY_BYTES: usize = 64 << 20;

/// Reason why a request got no complete response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// The request is invalid and was not sent.
    #[error("invalid request: {0}")]
    Odd(String),
    /// The connection could not be established.
    #[error("cannot connect: {0}")]
    Unreached(String),
    /// The connection failed before the response headers arrived.
    #[error("connection lost before the response: {0}")]
    BrokenOff(String),
    /// The response body was cut off or exceeded the size limit.
    #[error("incomplete response: {0}")]
    CutShort(String),
    /// The response did not arrive within the timeout.
    #[error("no response within {0:?}")]
    TooLate(Duration),
}

impl TransportError {
    /// Returns whether the request certainly did not reach the server.
    #[must_use]
    pub const fn is_unsent(&self) -> bool {
        matches!(self, Self::Odd(_) | Self::Unreached(_))
    }
}

/// Complete HTTP response with any status.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    /// HTTP status code.
    pub status: StatusCode,
    /// Response headers.
    pub headers: HeaderMap,
    /// Complete response body.
    pub body: Bytes,
}

impl HttpResponse {
    /// Reads the body of `response` to its end.
    ///
    /// # Errors
    /// Returns [`TransportError::CutShort`] if the body is cut off or too long.
    #[boxed]
    pub async fn of(response: Response<Incoming>) -> Result<Self, TransportError> {
        let (parts, body) = response.into_parts();
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await;
        let body = body.map_err(|error| TransportError::CutShort(root_cause(&*error)))?;
        Ok(Self { status: parts.status, headers: parts.headers, body: body.to_bytes() })
    }

    /// Returns the value of a header, if it is present and is valid text.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<String> {
        self.headers.get(name)?.to_str().ok().map(str::to_owned)
    }

    /// Returns the text of every XML element called `name` in the body.
    #[must_use]
    pub fn elements(&self, name: &str) -> Vec<String> {
        elements(&String::from_utf8_lossy(&self.body), name)
    }

    /// Returns the status followed by the S3 error code, if any, such as `412 PreconditionFailed`.
    #[must_use]
    pub fn kind(&self) -> String {
        let status = self.status.as_u16();
        match self.elements("Code").first() {
            Some(code) => format!("{status} {code}"),
            None => status.to_string(),
        }
    }
}

/// Returns the text of every XML element called `name`. Entities are not decoded, so this is
/// suitable only for error codes and for names without escaped characters.
#[must_use]
pub fn elements(xml: &str, name: &str) -> Vec<String> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let parts = xml.split(open.as_str()).skip(1);
    parts
        .filter_map(|part| part.split_once(close.as_str()))
        .map(|(text, _)| text.to_owned())
        .collect()
}

/// Returns the message of the innermost error, because "Connection refused" is more useful than
/// "client error".
pub(super) fn root_cause(error: &dyn Error) -> String {
    let mut cause = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use super::elements;

    #[test]
    fn keys_are_extracted_from_a_listing() {
        let page =
            "<a><Contents><Key>c1/k1</Key></Contents><Contents><Key>c1/k2</Key></Contents></a>";

        assert_eq!(elements(page, "Key"), ["c1/k1", "c1/k2"]);
        assert!(elements(page, "NextContinuationToken").is_empty());
    }
}
