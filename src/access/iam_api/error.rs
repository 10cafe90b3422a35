//! The errors of the IAM and STS APIs, with the codes and statuses that AWS uses for them.

use http::StatusCode;

use quorate_network::signature::{AuthCode, AuthError};
use quorate_registry::RegistryError;
use quorate_registry::identities::IamError;

use super::xml::Xml;

/// Maximum number of characters of a client's text that an error message repeats.
const EXCERPT_CHARACTERS_MAX: usize = 128;

macro_rules! codes {
    ($($name:ident $status:ident,)*) => {
        /// An error code. The name of each variant is the code that the client receives.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum Code {
            $($name,)*
        }

        impl Code {
            /// Returns the code as AWS spells it.
            pub(super) const fn text(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }

            /// Returns the HTTP status of the code.
            pub(super) const fn status(self) -> StatusCode {
                match self { $(Self::$name => StatusCode::$status,)* }
            }
        }
    };
}

codes! {
    AccessDenied FORBIDDEN,
    DeleteConflict CONFLICT,
    EntityAlreadyExists CONFLICT,
    ExpiredToken FORBIDDEN,
    ExpiredTokenException BAD_REQUEST,
    IDPCommunicationError BAD_REQUEST,
    IncompleteSignature BAD_REQUEST,
    InvalidAction BAD_REQUEST,
    InvalidClientTokenId FORBIDDEN,
    InvalidIdentityToken BAD_REQUEST,
    LimitExceeded CONFLICT,
    MalformedPolicyDocument BAD_REQUEST,
    MalformedQueryString BAD_REQUEST,
    MethodNotAllowed METHOD_NOT_ALLOWED,
    MissingAction BAD_REQUEST,
    MissingAuthenticationToken FORBIDDEN,
    NoSuchEntity NOT_FOUND,
    PackedPolicyTooLarge BAD_REQUEST,
    RequestEntityTooLarge PAYLOAD_TOO_LARGE,
    RequestExpired BAD_REQUEST,
    RequestTimeout BAD_REQUEST,
    ServiceFailure INTERNAL_SERVER_ERROR,
    ServiceUnavailable SERVICE_UNAVAILABLE,
    SignatureDoesNotMatch FORBIDDEN,
    Throttling BAD_REQUEST,
    ValidationError BAD_REQUEST,
}

/// The error response to an IAM or STS request.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}: {message}", .code.text())]
pub(super) struct QueryError {
    /// The error code.
    pub(super) code: Code,
    /// The human-readable message.
    pub(super) message: String,
}

impl QueryError {
    /// Creates an error with a message.
    pub(super) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Creates the error for a parameter that is missing, malformed or unsupported.
    pub(super) fn validation(message: impl Into<String>) -> Self {
        Self::new(Code::ValidationError, message)
    }

    /// Returns the contents of the `ErrorResponse` element.
    pub(super) fn to_xml(&self, request_id: &str) -> Xml {
        let party = if self.code.status().is_server_error() { "Receiver" } else { "Sender" };
        let error = Xml::new()
            .text("Type", party)
            .text("Code", self.code.text())
            .text("Message", &self.message);
        Xml::new().element("Error", error).text("RequestId", request_id)
    }
}

/// Returns the start of a client's text in quotes, for use in an error message.
pub(super) fn excerpt(text: &str) -> String {
    format!("'{}'", text.chars().take(EXCERPT_CHARACTERS_MAX).collect::<String>())
}

impl From<AuthError> for QueryError {
    fn from(error: AuthError) -> Self {
        let code = match error.code {
            AuthCode::AccessDenied => Code::AccessDenied,
            AuthCode::InvalidAccessKeyId | AuthCode::InvalidToken => Code::InvalidClientTokenId,
            AuthCode::ExpiredToken => Code::ExpiredToken,
            AuthCode::ServiceUnavailable => Code::ServiceUnavailable,
            AuthCode::InvalidUri => Code::MalformedQueryString,
            AuthCode::RequestTimeTooSkewed => Code::RequestExpired,
            AuthCode::SignatureDoesNotMatch => Code::SignatureDoesNotMatch,
            _ => Code::IncompleteSignature,
        };
        Self::new(code, error.message)
    }
}

impl From<IamError> for QueryError {
    fn from(error: IamError) -> Self {
        let code = match &error {
            IamError::NoSuchEntity(_) => Code::NoSuchEntity,
            IamError::EntityAlreadyExists(_) => Code::EntityAlreadyExists,
            IamError::DeleteConflict(_) => Code::DeleteConflict,
            IamError::LimitExceeded(_) => Code::LimitExceeded,
            IamError::MalformedPolicyDocument(_) => Code::MalformedPolicyDocument,
            IamError::ValidationError(_) => Code::ValidationError,
            IamError::PackedPolicyTooLarge(_) => Code::PackedPolicyTooLarge,
            IamError::AccessDenied(_) => Code::AccessDenied,
            IamError::Registry(RegistryError::Internal { .. }) => Code::ServiceFailure,
            IamError::Registry(_) => Code::ServiceUnavailable,
        };
        Self::new(code, error.to_string())
    }
}
