//! The errors of the key-value API. Each error has a stable code, an HTTP status and, where
//! relevant, the outcome of the operation.

use std::borrow::Cow;

use http::StatusCode;

use quorate_base::env::log;
use quorate_base::types::Key;
use quorate_catalog::{CatalogError, EncryptionError};
use quorate_cluster::tables::Outcome;
use quorate_network::signature::{AuthCode, AuthError};
use quorate_values::{KV_VALUE_MAX, KvItem, KvWriteError};

macro_rules! kinds {
    ($($name:ident $text:literal $status:literal $doc:literal;)*) => {
        /// The category of an error, which clients can match on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Kind {
            $(#[doc = $doc] $name,)*
        }

        impl Kind {
            /// Returns the error code for the response body. Codes never change.
            pub(crate) const fn text(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            /// Returns the HTTP status.
            pub(crate) fn status(self) -> StatusCode {
                let number = match self { $(Self::$name => $status,)* };
                StatusCode::from_u16(number).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
            }

            /// Returns the description for the OpenAPI document.
            #[cfg(test)]
            pub(super) const fn description(self) -> &'static str {
                match self { $(Self::$name => $doc,)* }
            }

            /// Every kind.
            #[cfg(test)]
            pub(super) const ALL: &'static [Self] = &[$(Self::$name),*];
        }
    };
}

kinds! {
    InvalidRequest "invalid_request" 400 "The request is malformed.";
    InvalidKey "invalid_key" 400 "The key is not valid.";
    InvalidContext "invalid_context" 400 "The causal context is corrupt or belongs to another key.";
    InvalidLevel "invalid_level" 400 "The consistency level is unknown or is not allowed for this bucket.";
    Unauthenticated "unauthenticated" 401 "The request has no credentials.";
    AccessDenied "access_denied" 403 "The credentials are invalid or do not permit the operation.";
    QuotaExceeded "quota_exceeded" 403 "The write would exceed the quota of the bucket or of its owner.";
    NoSuchBucket "no_such_bucket" 404 "The bucket does not exist.";
    NoSuchKey "no_such_key" 404 "The key does not exist.";
    NoSuchPath "no_such_path" 404 "The path is not part of the API.";
    MethodNotAllowed "method_not_allowed" 405 "The path does not support the HTTP method.";
    RequestTimeout "request_timeout" 408 "The request body did not arrive in time.";
    TooManySiblings "too_many_siblings" 409 "The key has too many concurrent values.";
    BucketChanging "bucket_changing" 409 "The bucket is being changed or deleted.";
    WrongType "wrong_type" 409 "The key holds another type than the update requires.";
    LimitExceeded "limit_exceeded" 409 "The counter or set would exceed a limit.";
    BucketExists "bucket_exists" 409 "The bucket name belongs to another account, or to a bucket of another mode.";
    ConditionFailed "condition_failed" 412 "The key's current value does not satisfy the request's precondition.";
    ValueTooLarge "value_too_large" 413 "The value exceeds the size limit.";
    BatchTooLarge "batch_too_large" 413 "The batch or its response exceeds a limit.";
    InternalError "internal_error" 500 "The server encountered an internal error.";
    Undecryptable "undecryptable" 500 "The key has a value that cannot be decrypted.";
    NotImplemented "not_implemented" 501 "The request uses an unsupported feature.";
    Unavailable "unavailable" 503 "Too few replicas responded.";
    SlowDown "slow_down" 503 "Too many requests are in progress, or a rate limit was exceeded.";
    InsufficientStorage "insufficient_storage" 507 "The replicas' disks are full.";
}

/// An error to be returned to a client.
#[derive(Clone, Debug)]
pub(crate) struct KvError {
    /// The category, which determines the error code and HTTP status.
    pub(crate) kind: Kind,
    /// The human-readable description.
    pub(crate) message: Cow<'static, str>,
    /// Whether the failed operation may have taken effect (I9). It is `None` for errors where this
    /// does not matter.
    pub(crate) outcome: Option<Outcome>,
    /// The causal context of the key. It is set if the key has only tombstones or has undecryptable
    /// values.
    pub(crate) context: Option<String>,
    /// The readable values of a key that also has undecryptable ones.
    pub(crate) readable: Box<[KvItem]>,
    /// The name of the rate limit that rejected the request, if any.
    pub(crate) rate_limit: Option<Box<str>>,
}

impl KvError {
    /// Creates an error without a context or values. It has an outcome only if its kind implies one.
    pub(crate) fn new(kind: Kind, message: impl Into<Cow<'static, str>>) -> Self {
        // These statuses reject a request before it changes anything.
        let is_rejection =
            matches!(kind.status().as_u16(), 400 | 401 | 403 | 405 | 408 | 413 | 501);
        Self {
            kind,
            message: message.into(),
            outcome: is_rejection.then_some(Outcome::None),
            context: None,
            readable: Box::default(),
            rate_limit: None,
        }
    }

    /// Creates the error for a malformed request.
    pub(crate) fn invalid(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Kind::InvalidRequest, message)
    }

    /// Creates the error for a value that exceeds the size limit.
    pub(crate) fn value_too_large() -> Self {
        let message = format!(
            "the value exceeds the limit of {KV_VALUE_MAX}; store larger data as an object through \
             the S3 API"
        );
        Self::new(Kind::ValueTooLarge, message)
    }

    /// Creates the error for a read of a key that has a permanently undecryptable value.
    pub(crate) fn undecryptable(key: &Key, cause: &EncryptionError) -> Self {
        Self::new(
            Kind::Undecryptable,
            format!("cannot decrypt a value of '{}': {cause}", key.as_str()),
        )
    }

    /// Sets the outcome of the failed operation.
    pub(crate) fn outcome(self, outcome: Outcome) -> Self {
        Self { outcome: Some(outcome), ..self }
    }
}

impl From<AuthError> for KvError {
    fn from(error: AuthError) -> Self {
        quorate_access::audit::auth_error(&error);
        let kind = match error.code {
            AuthCode::InvalidAccessKeyId
            | AuthCode::SignatureDoesNotMatch
            | AuthCode::RequestTimeTooSkewed
            | AuthCode::ExpiredToken
            | AuthCode::AccessDenied => Kind::AccessDenied,
            AuthCode::ServiceUnavailable => Kind::Unavailable,
            AuthCode::NotImplemented => Kind::NotImplemented,
            AuthCode::AuthorizationHeaderMalformed
            | AuthCode::AuthorizationQueryParametersError
            | AuthCode::InvalidArgument
            | AuthCode::InvalidRequest
            | AuthCode::InvalidToken
            | AuthCode::InvalidUri => Kind::InvalidRequest,
        };
        let details: String =
            error.details.iter().map(|(name, value)| format!("; {name}: {value}")).collect();
        Self::new(kind, format!("{}{details}", error.message))
    }
}

impl From<KvWriteError> for KvError {
    fn from(error: KvWriteError) -> Self {
        let kind = match error {
            KvWriteError::Catalog(error) => return error.into(),
            KvWriteError::WrongType { .. } => Kind::WrongType,
            KvWriteError::LimitExceeded { .. } => Kind::LimitExceeded,
        };
        Self::new(kind, error.to_string()).outcome(Outcome::None)
    }
}

impl From<CatalogError> for KvError {
    fn from(error: CatalogError) -> Self {
        let message = error.to_string();
        match error {
            CatalogError::NoSuchBucket => Self::new(Kind::NoSuchBucket, message),
            CatalogError::NoSuchKey => Self::new(Kind::NoSuchKey, message),
            CatalogError::BucketChanging => {
                Self::new(Kind::BucketChanging, message).outcome(Outcome::None)
            }
            CatalogError::ConditionFailed => {
                let message = "precondition failed, and this request changed nothing; read the key, \
                     because an earlier attempt may have taken effect";
                Self::new(Kind::ConditionFailed, message).outcome(Outcome::None)
            }
            CatalogError::Unavailable { outcome, .. } => {
                Self::new(Kind::Unavailable, message).outcome(outcome)
            }
            CatalogError::SlowDown { .. } | CatalogError::TooSlow { .. } => {
                Self::new(Kind::SlowDown, message).outcome(Outcome::None)
            }
            CatalogError::Full { .. } => {
                Self::new(Kind::InsufficientStorage, message).outcome(Outcome::None)
            }
            CatalogError::Refused { .. } => {
                Self::new(Kind::TooManySiblings, message).outcome(Outcome::None)
            }
            CatalogError::QuotaExceeded { .. } => {
                Self::new(Kind::QuotaExceeded, message).outcome(Outcome::None)
            }
            CatalogError::Unconditional { .. } => {
                let message = "a bucket with siblings cannot enforce if-match or if-none-match on a \
                     write; send the causal context of a read (x-quorate-context) and merge the \
                     siblings, or use a bucket that was created with --kv strong";
                Self::new(Kind::NotImplemented, message).outcome(Outcome::None)
            }
            CatalogError::BytesUnavailable { .. } => Self::new(Kind::Unavailable, message),
            CatalogError::Encryption(cause) if cause.is_transient() => {
                Self::new(Kind::Unavailable, message).outcome(Outcome::None)
            }
            CatalogError::Encryption(_) => Self::new(Kind::Undecryptable, message),
            other => {
                log::error!(error = %other, "catalog operation failed");
                Self::new(Kind::InternalError, message)
            }
        }
    }
}
