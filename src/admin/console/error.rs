//! Console errors. They use the JSON format of the admin API, so that the application handles only
//! one error format.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde_json::json;

use quorate_access::rate_limit::Throttled;

/// Reason why the console rejected a request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ConsoleError {
    #[error("the session has expired, or the node was restarted")]
    NoSession,
    #[error("invalid admin token")]
    WrongToken,
    #[error("invalid user name or password")]
    WrongCredential,
    #[error(transparent)]
    Throttled(#[from] Throttled),
    #[error("this action requires the admin token")]
    OperatorRequired,
    #[error("this node cannot verify access keys until it is ready again")]
    KeysUnverifiable,
    #[error("single sign-on failed: {0}")]
    SignOnDenied(String),
    #[error("bucket '{0}' does not exist, or you do not have access to it")]
    NoBucket(String),
    #[error(
        "cannot access the objects in bucket '{0}' because no access key has permissions on it"
    )]
    NoCredential(String),
    #[error("you do not have permission to list the folder '{0}'")]
    ListingDenied(String),
    #[error("this download link has expired or was already used; start the download again")]
    NoTicket,
    #[error("too many archives are being downloaded; wait until one of them has finished")]
    TooManyArchives,
    #[error("{0}")]
    Invalid(String),
    #[error("console path {0} not found")]
    PathNotFound(String),
    #[error("{0}")]
    Unavailable(String),
}

impl ConsoleError {
    const fn status(&self) -> StatusCode {
        match self {
            Self::NoSession | Self::WrongToken | Self::WrongCredential => StatusCode::UNAUTHORIZED,
            Self::OperatorRequired | Self::SignOnDenied(_) | Self::ListingDenied(_) => {
                StatusCode::FORBIDDEN
            }
            Self::NoBucket(_) | Self::PathNotFound(_) | Self::NoTicket => StatusCode::NOT_FOUND,
            Self::TooManyArchives | Self::Throttled(_) => StatusCode::TOO_MANY_REQUESTS,
            Self::NoCredential(_) => StatusCode::CONFLICT,
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Unavailable(_) | Self::KeysUnverifiable => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    const fn code(&self) -> &'static str {
        match self {
            Self::NoSession | Self::WrongToken | Self::WrongCredential => "UNAUTHORIZED",
            Self::OperatorRequired | Self::SignOnDenied(_) | Self::ListingDenied(_) => "FORBIDDEN",
            Self::NoBucket(_) | Self::PathNotFound(_) | Self::NoTicket => "NOT_FOUND",
            Self::TooManyArchives | Self::Throttled(_) => "BUSY",
            Self::NoCredential(_) => "CONFLICT",
            Self::Invalid(_) => "INVALID",
            Self::Unavailable(_) | Self::KeysUnverifiable => "UNAVAILABLE",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::NoSession => "sign in again".to_owned(),
            Self::OperatorRequired | Self::KeysUnverifiable => {
                "sign in with the admin token".to_owned()
            }
            Self::NoCredential(bucket) => format!("quorate key grant KEYID {bucket} --owner"),
            Self::Unavailable(_) => "quorate status".to_owned(),
            _ => String::new(),
        }
    }
}

impl IntoResponse for ConsoleError {
    fn into_response(self) -> Response {
        quorate_access::audit::error(self.code());
        let body =
            json!({ "code": self.code(), "message": self.to_string(), "next": self.remedy() });
        (self.status(), Json(body)).into_response()
    }
}
