//! Authentication errors, with the error codes that AWS uses for them.

use std::borrow::Cow;
use std::fmt;

use super::dates;

macro_rules! codes {
    ($($name:ident $text:literal $message:literal;)*) => {
        /// The error code for a malformed request or an invalid signature.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum AuthCode {
            $(#[doc = $message] $name,)*
        }

        impl AuthCode {
            /// Returns the code as AWS spells it.
            pub const fn text(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            /// Returns the default message for the code.
            const fn message(self) -> &'static str {
                match self { $(Self::$name => $message,)* }
            }
        }
    };
}

codes! {
    AccessDenied "AccessDenied" "Access Denied";
    AuthorizationHeaderMalformed "AuthorizationHeaderMalformed"
        "The authorization header is malformed.";
    AuthorizationQueryParametersError "AuthorizationQueryParametersError"
        "The authorization query parameters are malformed.";
    ExpiredToken "ExpiredToken" "The provided token has expired.";
    InvalidAccessKeyId "InvalidAccessKeyId"
        "The access key id you provided does not exist in our records.";
    InvalidArgument "InvalidArgument" "Invalid argument.";
    InvalidRequest "InvalidRequest" "Invalid request.";
    InvalidToken "InvalidToken" "The provided token is malformed or otherwise invalid.";
    InvalidUri "InvalidURI" "Couldn't parse the specified URI.";
    NotImplemented "NotImplemented"
        "A header or query you provided implies functionality that is not implemented.";
    RequestTimeTooSkewed "RequestTimeTooSkewed"
        "The difference between the request time and the server's time is too large.";
    ServiceUnavailable "ServiceUnavailable" "The credentials cannot be verified yet.";
    SignatureDoesNotMatch "SignatureDoesNotMatch"
        "The request signature we calculated does not match the signature you provided. Check \
         your key and signing method.";
}

/// An authentication failure. Each frontend converts it to its own error format.
#[derive(Clone, Debug)]
pub struct AuthError {
    /// The error code.
    pub code: AuthCode,
    /// The human-readable message.
    pub message: Cow<'static, str>,
    /// Additional elements for the error body, as name and value. They match those that AWS sends.
    pub details: Vec<(&'static str, String)>,
}

impl AuthError {
    /// Creates an error with the default message for `code`.
    pub(crate) fn new(code: AuthCode) -> Self {
        Self { code, message: Cow::Borrowed(code.message()), details: Vec::new() }
    }

    /// Creates an error with a custom message.
    pub fn with(code: AuthCode, message: impl Into<Cow<'static, str>>) -> Self {
        Self { message: message.into(), ..Self::new(code) }
    }

    /// Adds an element to the error body.
    pub fn detail(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.details.push((name, value.into()));
        self
    }

    /// Creates an `InvalidArgument` error that reports the argument's name and value.
    pub(crate) fn argument(name: &str, value: &str, message: impl Into<Cow<'static, str>>) -> Self {
        Self::with(AuthCode::InvalidArgument, message)
            .detail("ArgumentName", name)
            .detail("ArgumentValue", value)
    }

    /// Creates the error for an access key ID that does not exist.
    pub fn unknown_key(id: &str) -> Self {
        Self::new(AuthCode::InvalidAccessKeyId).detail("AWSAccessKeyId", id)
    }

    /// Creates a `NotImplemented` error for an unsupported header.
    pub(crate) fn unsupported_header(name: &str) -> Self {
        Self::with(
            AuthCode::NotImplemented,
            format!("The header {name} implies functionality that is not implemented."),
        )
        .detail("Header", name)
    }
}

impl From<AuthCode> for AuthError {
    fn from(code: AuthCode) -> Self {
        Self::new(code)
    }
}

impl fmt::Display for AuthError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code.text(), self.message)
    }
}

impl std::error::Error for AuthError {}

/// Returns the `AccessDenied` error for an expired presigned URL.
pub(super) fn expired(end: i64, now: i64) -> AuthError {
    AuthError::with(AuthCode::AccessDenied, "Request has expired")
        .detail("Expires", dates::basic(end).unwrap_or_default())
        .detail("ServerTime", dates::basic(now).unwrap_or_default())
}
