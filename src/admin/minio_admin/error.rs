//! The errors of the MinIO admin API. Clients compare the codes, so they are spelt as MinIO's.

use http::StatusCode;

use quorate_network::signature::{AuthCode, AuthError};
use quorate_registry::RegistryError;
use quorate_registry::identities::IamError;

/// The cause of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    AccessDenied,
    Authentication(AuthCode),
    BodyTooLarge,
    Conflict,
    GroupNotEmpty,
    Internal,
    InvalidArgument,
    InvalidBody,
    MalformedPolicy,
    NoChange,
    NoSuchAccessKey,
    NoSuchBucket,
    NoSuchGroup,
    NoSuchPolicy,
    NoSuchUser,
    NotImplemented,
    PolicyInUse,
    RequestTimeout,
    SlowDown,
    Unavailable,
    VersionMismatch,
}

impl Code {
    /// Returns the code that the client receives, and the HTTP status.
    pub(super) const fn on_wire(self) -> (&'static str, StatusCode) {
        match self {
            Self::AccessDenied => ("AccessDenied", StatusCode::FORBIDDEN),
            Self::Authentication(code) => (code.text(), StatusCode::FORBIDDEN),
            Self::BodyTooLarge => ("XMinioAdminConfigTooLarge", StatusCode::BAD_REQUEST),
            Self::Conflict => ("XMinioInvalidIAMCredentials", StatusCode::FORBIDDEN),
            Self::GroupNotEmpty => ("XMinioAdminGroupNotEmpty", StatusCode::BAD_REQUEST),
            Self::Internal => ("InternalError", StatusCode::INTERNAL_SERVER_ERROR),
            Self::InvalidArgument => ("XMinioAdminInvalidArgument", StatusCode::BAD_REQUEST),
            Self::InvalidBody => ("XMinioAdminConfigBadJSON", StatusCode::BAD_REQUEST),
            Self::MalformedPolicy => ("XMinioMalformedIAMPolicy", StatusCode::BAD_REQUEST),
            Self::NoChange => ("XMinioAdminPolicyChangeAlreadyApplied", StatusCode::BAD_REQUEST),
            Self::NoSuchAccessKey => ("XMinioInvalidIAMCredentials", StatusCode::NOT_FOUND),
            Self::NoSuchBucket => ("NoSuchBucket", StatusCode::NOT_FOUND),
            Self::NoSuchGroup => ("XMinioAdminNoSuchGroup", StatusCode::NOT_FOUND),
            Self::NoSuchPolicy => ("XMinioAdminNoSuchPolicy", StatusCode::NOT_FOUND),
            Self::NoSuchUser => ("XMinioAdminNoSuchUser", StatusCode::NOT_FOUND),
            Self::NotImplemented => ("NotImplemented", StatusCode::NOT_IMPLEMENTED),
            Self::PolicyInUse => ("XMinioIAMPolicyInUse", StatusCode::BAD_REQUEST),
            Self::RequestTimeout => ("RequestTimeout", StatusCode::REQUEST_TIMEOUT),
            Self::SlowDown => ("SlowDown", StatusCode::SERVICE_UNAVAILABLE),
            Self::Unavailable => ("ServiceUnavailable", StatusCode::SERVICE_UNAVAILABLE),
            Self::VersionMismatch => ("XMinioAdminVersionMismatch", StatusCode::UPGRADE_REQUIRED),
        }
    }
}

/// The error response to a request.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub(super) code: Code,
    pub(super) message: String,
}

impl ApiError {
    pub(super) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Creates the error for a parameter or a field that is missing, invalid or unsupported.
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, message)
    }
}

impl From<AuthError> for ApiError {
    fn from(error: AuthError) -> Self {
        let code = match error.code {
            AuthCode::ServiceUnavailable => Code::Unavailable,
            other => Code::Authentication(other),
        };
        Self::new(code, error.message)
    }
}

impl From<IamError> for ApiError {
    fn from(error: IamError) -> Self {
        let code = match &error {
            IamError::EntityAlreadyExists(_) => Code::Conflict,
            // Users and groups are deleted together with their dependents.
            IamError::DeleteConflict(_) => Code::PolicyInUse,
            IamError::MalformedPolicyDocument(_) => Code::MalformedPolicy,
            IamError::AccessDenied(_) => Code::AccessDenied,
            IamError::Registry(RegistryError::Internal { .. }) => Code::Internal,
            IamError::Registry(_) => Code::Unavailable,
            _ => Code::InvalidArgument,
        };
        Self::new(code, error.to_string())
    }
}
