//! The error type of the admin API and its mapping to HTTP responses.

use std::fmt;

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use serde::{Deserialize, Serialize};

/// The result of a handler.
pub type ApiResult<T> = Result<T, AdminError>;

/// The category of an error. Each category has a fixed HTTP status and calls for a different
/// reaction from the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ErrorKind {
    /// The admin token is missing or invalid (401), or the read-only token does not allow the
    /// request (403).
    Unauthorized,
    /// The request is malformed or has an invalid value (400).
    Invalid,
    /// The requested resource does not exist (404).
    NotFound,
    /// The request conflicts with the current state (409).
    Conflict,
    /// The operation is dangerous and the request did not set `force` (409).
    Dangerous,
    /// The cluster has not been initialized (409).
    NotInitialized,
    /// The cluster is already initialized (409).
    AlreadyInitialized,
    /// Too few nodes responded, and the request can be retried (503).
    Unavailable,
    /// The server encountered an internal error (500).
    Internal,
    /// A code that this release of the CLI does not recognize. Servers never send it.
    #[serde(other)]
    Other,
}

impl ErrorKind {
    const fn status(self) -> StatusCode {
        match self {
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::Invalid => StatusCode::BAD_REQUEST,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Conflict | Self::Dangerous | Self::NotInitialized | Self::AlreadyInitialized => {
                StatusCode::CONFLICT
            }
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Internal | Self::Other => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// The JSON body of every error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminError {
    /// The machine-readable error code.
    pub code: ErrorKind,
    /// A description of the failure.
    pub message: String,
    /// The recommended action or command; empty if there is none.
    pub next: String,
}

impl AdminError {
    /// Creates an error without a recommended action.
    pub fn new(code: ErrorKind, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), next: String::new() }
    }

    /// Sets the recommended action or command.
    #[must_use]
    pub fn next(mut self, next: impl Into<String>) -> Self {
        self.next = next.into();
        self
    }
}

/// Returns the error for a request that is malformed or has an invalid value.
pub(crate) fn invalid(reason: &str) -> AdminError {
    AdminError::new(ErrorKind::Invalid, reason)
}

impl fmt::Display for AdminError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for AdminError {}

impl IntoResponse for AdminError {
    fn into_response(self) -> Response {
        if let Ok(serde_json::Value::String(code)) = serde_json::to_value(self.code) {
            quorate_access::audit::error(code);
        }
        let status = self.code.status();
        let mut response = (status, Json(self)).into_response();
        if status == StatusCode::UNAUTHORIZED {
            let scheme = header::HeaderValue::from_static("Bearer");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, scheme);
        }
        response
    }
}
