//! How the console refuses: in the form of the admin API, so that the page reads one kind of error.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde_json::json;

/// Why a request was not passed on.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("there is no such session: it has ended, or the node was started again")]
    NoSession,
    #[error("the admin token is wrong")]
    WrongToken,
    #[error("the access key id or its secret is wrong")]
    WrongCredential,
    #[error("this is for operators only")]
    NoOperator,
    #[error("there is no bucket '{0}' that you may use")]
    NoBucket(String),
    #[error("no credential may use the bucket '{0}', so its objects cannot be reached")]
    NoCredential(String),
    #[error("{0}")]
    Invalid(String),
    #[error("the console has no {0}")]
    NoPath(String),
    #[error("{0}")]
    Unavailable(String),
}

impl Refusal {
    const fn status(&self) -> StatusCode {
        match self {
            Self::NoSession | Self::WrongToken | Self::WrongCredential => StatusCode::UNAUTHORIZED,
            Self::NoOperator => StatusCode::FORBIDDEN,
            Self::NoBucket(_) | Self::NoPath(_) => StatusCode::NOT_FOUND,
            Self::NoCredential(_) => StatusCode::CONFLICT,
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    const fn code(&self) -> &'static str {
        match self {
            Self::NoSession | Self::WrongToken | Self::WrongCredential => "UNAUTHORIZED",
            Self::NoOperator => "FORBIDDEN",
            Self::NoBucket(_) | Self::NoPath(_) => "NOT_FOUND",
            Self::NoCredential(_) => "CONFLICT",
            Self::Invalid(_) => "INVALID",
            Self::Unavailable(_) => "UNAVAILABLE",
        }
    }

    fn next(&self) -> String {
        match self {
            Self::NoSession => "sign in again".to_owned(),
            Self::NoOperator => "sign in with the admin token".to_owned(),
            Self::NoCredential(bucket) => format!("quorate key grant KEYID {bucket} --owner"),
            Self::Unavailable(_) => "quorate status".to_owned(),
            _ => String::new(),
        }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let body = json!({ "code": self.code(), "message": self.to_string(), "next": self.next() });
        (self.status(), Json(body)).into_response()
    }
}
