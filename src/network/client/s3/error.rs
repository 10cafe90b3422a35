//! Errors of requests to a remote S3 endpoint, and their classification for retries.

use crate::client::TransportError;

use super::xml::XmlElement;

/// Maximum number of characters that an error keeps of a remote endpoint's text.
const TEXT_CHARS_MAX: usize = 200;

/// Error codes that reject one particular object, so that repeating the request cannot succeed.
const PERMANENT_CODES: &[&str] = &[
    "EntityTooLarge",
    "EntityTooSmall",
    "InvalidArgument",
    "InvalidObjectName",
    "InvalidRedirectLocation",
    "InvalidTag",
    "InvalidURI",
    "KeyTooLongError",
    "MetadataTooLarge",
    "RequestHeaderSectionTooLarge",
    "XMinioInvalidObjectName",
    "XMinioInvalidResourceName",
    "XMinioObjectExistsAsDirectory",
];

/// Reason why a request to a remote S3 endpoint failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    /// No complete response arrived.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The endpoint responded with an error status.
    #[error("the endpoint responded with {}", describe(*.status, .code, .message))]
    Rejected {
        /// HTTP status code.
        status: u16,
        /// S3 error code. It is empty if the response had no error document, as for HEAD.
        code: String,
        /// Shortened message of the error document, without control characters.
        message: String,
    },
    /// The response is not a valid S3 response.
    #[error("the endpoint sent an invalid response: {0}")]
    Malformed(String),
}

fn describe(status: u16, code: &str, message: &str) -> String {
    match (code, message) {
        ("", _) => format!("status {status}"),
        (_, "") => format!("{status} {code}"),
        _ => format!("{status} {code} ({message})"),
    }
}

impl RemoteError {
    pub(super) fn rejected(status: u16, document: Option<&XmlElement>) -> Self {
        let text = |name: &str| -> String {
            let text = document.and_then(|document| document.text_of(name)).unwrap_or_default();
            text.chars().filter(|c| !c.is_control()).take(TEXT_CHARS_MAX).collect()
        };
        Self::Rejected { status, code: text("Code"), message: text("Message") }
    }

    pub(super) fn malformed(problem: &str) -> Self {
        Self::Malformed(problem.to_owned())
    }

    /// Returns the error for a 2xx response that no S3 server would send.
    pub(super) fn foreign() -> Self {
        Self::malformed("it is not an S3 response, so a proxy may have sent it")
    }

    /// Returns the HTTP status, if the endpoint rejected the request.
    #[must_use]
    pub const fn status(&self) -> Option<u16> {
        match self {
            Self::Rejected { status, .. } => Some(*status),
            Self::Transport(_) | Self::Malformed(_) => None,
        }
    }

    /// Returns the S3 error code, or an empty string if there is none.
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::Rejected { code, .. } => code,
            Self::Transport(_) | Self::Malformed(_) => "",
        }
    }

    /// Returns whether the endpoint reported that the key or version does not exist. A missing
    /// bucket does not count.
    #[must_use]
    pub fn is_missing_object(&self) -> bool {
        self.status() == Some(404) && matches!(self.code(), "NoSuchKey" | "NoSuchVersion")
    }

    /// Returns whether the same request may succeed later.
    ///
    /// Outages are retryable. So is everything that an operator can correct, such as wrong
    /// credentials, a missing bucket or a full disk. Only a rejection of the object itself, such as
    /// an unsupported key or size, is permanent.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Transport(error) => !matches!(error, TransportError::Odd(_)),
            Self::Malformed(_) => true,
            // Without an error document, the limit is that of a proxy, which an operator can raise.
            Self::Rejected { status: 413 | 414 | 431, code, .. } => code.is_empty(),
            Self::Rejected { status, code, .. } => {
                *status != 400 || !PERMANENT_CODES.contains(&code.as_str())
            }
        }
    }
}
