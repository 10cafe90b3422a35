//! S3 errors: codes, HTTP statuses and messages (S3 API reference, "Error responses").

use std::borrow::Cow;
use std::fmt;

use http::StatusCode;

use quorate_base::env::log;
use quorate_catalog::{BodyError, CatalogError};
use quorate_cluster::tables::Outcome;
use quorate_network::signature::{AuthCode, AuthError};
use quorate_registry::settings::InvalidSetting;
use quorate_registry::{BucketRecord, RegistryError};

use super::error_details;
use super::ops::version;

macro_rules! codes {
    ($($name:ident $text:literal $status:literal $message:literal;)*) => {
        /// An S3 error code, with its HTTP status and default message.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Code {
            $(#[doc = $message] $name,)*
        }

        impl Code {
            /// Returns the code as it appears in the `Code` element of an error body.
            pub(crate) const fn text(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            /// Returns the code with this text.
            pub(crate) fn from_text(text: &str) -> Option<Self> {
                [$(Self::$name,)*].into_iter().find(|code| code.text() == text)
            }

            /// Returns the HTTP status code.
            pub(crate) const fn status_number(self) -> u16 {
                match self { $(Self::$name => $status,)* }
            }

            /// Returns the default message for the code.
            pub(crate) const fn message(self) -> &'static str {
                match self { $(Self::$name => $message,)* }
            }
        }
    };
}

codes! {
    AccessDenied "AccessDenied" 403 "Access Denied";
    AclNotSupported "AccessControlListNotSupported" 400 "The bucket does not allow ACLs";
    AccessForbidden "AccessForbidden" 403 "CORSResponse: CORS is not enabled for this bucket.";
    AuthorizationHeaderMalformed "AuthorizationHeaderMalformed" 400
        "The authorization header is malformed.";
    AuthorizationQueryParametersError "AuthorizationQueryParametersError" 400
        "The authorization query parameters are malformed.";
    BadDigest "BadDigest" 400 "The Content-MD5 you specified did not match what we received.";
    BadRequest "BadRequest" 400 "The request is malformed.";
    BucketAlreadyExists "BucketAlreadyExists" 409
        "The requested bucket name is not available. Choose another name.";
    BucketAlreadyOwnedByYou "BucketAlreadyOwnedByYou" 409
        "Your previous request to create the named bucket succeeded and you already own it.";
    OperationAborted "OperationAborted" 409
        "A conflicting conditional operation is currently in progress against this resource. Try again.";
    BucketNotEmpty "BucketNotEmpty" 409 "The bucket you tried to delete is not empty.";
    EncryptionTypeMismatch "EncryptionTypeMismatch" 400
        "The existing object was created with a different encryption type.";
    EntityTooLarge "EntityTooLarge" 400
        "Your proposed upload exceeds the maximum allowed object size.";
    EntityTooSmall "EntityTooSmall" 400
        "Your proposed upload is smaller than the minimum allowed object size.";
    ExpiredToken "ExpiredToken" 400 "The provided token has expired.";
    IncompleteBody "IncompleteBody" 400
        "You did not provide the number of bytes specified by the Content-Length HTTP header.";
    IllegalVersioning "IllegalVersioningConfigurationException" 400
        "The versioning configuration specified in the request is invalid.";
    InsufficientStorage "InsufficientStorage" 507
        "The object's replicas do not have enough free disk space. Nothing was stored.";
    InternalError "InternalError" 500 "We encountered an internal error. Please try again.";
    InvalidAccessKeyId "InvalidAccessKeyId" 403
        "The access key id you provided does not exist in our records.";
    InvalidAclWithOwnership "InvalidBucketAclWithObjectOwnership" 400
        "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting";
    InvalidArgument "InvalidArgument" 400 "Invalid argument.";
    InvalidBucketName "InvalidBucketName" 400 "The specified bucket is not valid.";
    InvalidBucketState "InvalidBucketState" 409
        "The request is not valid for the current state of the bucket.";
    InvalidDigest "InvalidDigest" 400 "The Content-MD5 you specified is not valid.";
    InvalidEncryptionAlgorithm "InvalidEncryptionAlgorithmError" 400
        "The encryption request you specified is not valid. The valid value is AES256.";
    InvalidLocationConstraint "InvalidLocationConstraint" 400
        "The specified location constraint is not valid.";
    InvalidObjectState "InvalidObjectState" 403
        "Restore is not allowed for the object's current storage class.";
    InvalidPart "InvalidPart" 400
        "One or more of the specified parts could not be found. The part may not have been \
         uploaded, or the specified entity tag may not match the part's entity tag.";
    InvalidPartNumber "InvalidPartNumber" 416 "The requested partnumber is not satisfiable.";
    InvalidPartOrder "InvalidPartOrder" 400
        "The list of parts was not in ascending order. Parts must be ordered by part number.";
    InvalidRange "InvalidRange" 416 "The requested range is not satisfiable.";
    InvalidRedirectLocation "InvalidRedirectLocation" 400
        "The website redirect location must have a prefix of 'http://' or 'https://' or '/'.";
    InvalidRequest "InvalidRequest" 400 "Invalid request.";
    InvalidRetentionPeriod "InvalidRetentionPeriod" 400
        "Default retention period must be a positive integer value.";
    InvalidLoggingTarget "InvalidTargetBucketForLogging" 400
        "The target bucket for logging does not exist, or is not owned by the owner of the source bucket.";
    InvalidStorageClass "InvalidStorageClass" 400 "The storage class you specified is not valid";
    InvalidTag "InvalidTag" 400 "The tag provided was not a valid tag.";
    InvalidToken "InvalidToken" 400 "The provided token is malformed or otherwise invalid.";
    InvalidUri "InvalidURI" 400 "Couldn't parse the specified URI.";
    InvalidWriteOffset "InvalidWriteOffset" 400
        "The write offset value that you specified does not match the current object size.";
    InvalidPolicyDocument "InvalidPolicyDocument" 400
        "The content of the form does not meet the conditions specified in the policy document.";
    KeyTooLong "KeyTooLongError" 400 "Your key is too long.";
    KmsAccessDenied "KMS.AccessDeniedException" 403 "The KMS denied access to the key.";
    KmsDisabled "KMS.DisabledException" 400 "The KMS cannot use the key.";
    KmsSealed "KMS.KeyUnavailableException" 503 "The KMS is sealed.";
    KmsTokenRejected "KMS.UnrecognizedClientException" 403 "The KMS rejected the token.";
    KmsUnreachable "KMS.DependencyTimeoutException" 503 "The KMS is unreachable.";
    KmsNotFound "KMS.NotFoundException" 400 "The specified KMS key does not exist.";
    MalformedPolicy "MalformedPolicy" 400 "Invalid policy syntax.";
    MalformedPost "MalformedPOSTRequest" 400
        "The body of your POST request is not well-formed multipart/form-data.";
    MalformedTrailer "MalformedTrailerError" 400
        "The request contained trailing data that was not well-formed or did not conform to our \
         published schema.";
    MalformedXml "MalformedXML" 400
        "The XML you provided was not well-formed or did not validate against our published \
         schema.";
    MaxMessageLengthExceeded "MaxMessageLengthExceeded" 400 "Your request was too big.";
    MaxPostPreDataLengthExceeded "MaxPostPreDataLengthExceededError" 400
        "Your POST request fields preceding the upload file were too large.";
    MetadataTooLarge "MetadataTooLarge" 400
        "Your metadata headers exceed the maximum allowed metadata size.";
    MethodNotAllowed "MethodNotAllowed" 405
        "The specified method is not allowed against this resource.";
    MissingContentLength "MissingContentLength" 411
        "You must provide the Content-Length HTTP header.";
    MissingSecurityHeader "MissingSecurityHeader" 400
        "Your request was missing a required header.";
    NoSuchBucket "NoSuchBucket" 404 "The specified bucket does not exist.";
    NoSuchBucketPolicy "NoSuchBucketPolicy" 404 "The bucket policy does not exist.";
    NoSuchConfiguration "NoSuchConfiguration" 404 "The specified configuration does not exist.";
    NoSuchCorsConfiguration "NoSuchCORSConfiguration" 404
        "The CORS configuration does not exist.";
    NoSuchKey "NoSuchKey" 404 "The specified key does not exist.";
    NoSuchLifecycleConfiguration "NoSuchLifecycleConfiguration" 404
        "The lifecycle configuration does not exist.";
    NoSuchObjectLock "NoSuchObjectLockConfiguration" 404
        "The specified object does not have a ObjectLock configuration.";
    NoSuchPublicAccessBlock "NoSuchPublicAccessBlockConfiguration" 404
        "The public access block configuration was not found.";
    NoSuchTagSet "NoSuchTagSet" 404 "The TagSet does not exist.";
    NoSuchUpload "NoSuchUpload" 404
        "The specified multipart upload does not exist. The upload id may be invalid, or the \
         upload may have been aborted or completed.";
    NoSuchVersion "NoSuchVersion" 404 "The specified version does not exist.";
    NoSuchWebsiteConfiguration "NoSuchWebsiteConfiguration" 404
        "The specified bucket does not have a website configuration.";
    NotImplemented "NotImplemented" 501
        "A header or query you provided implies functionality that is not implemented.";
    ObjectLockNotFound "ObjectLockConfigurationNotFoundError" 404
        "Object Lock configuration does not exist for this bucket.";
    OwnershipControlsNotFound "OwnershipControlsNotFoundError" 404
        "The bucket ownership controls were not found.";
    PreconditionFailed "PreconditionFailed" 412
        "At least one of the pre-conditions you specified did not hold.";
    QuotaExceeded "QuotaExceeded" 403 "The quota of the bucket or of its owner has been reached.";
    ReplicationNotFound "ReplicationConfigurationNotFoundError" 404
        "The replication configuration was not found.";
    RequestTimeTooSkewed "RequestTimeTooSkewed" 403
        "The difference between the request time and the server's time is too large.";
    RequestTimeout "RequestTimeout" 400
        "Your socket connection to the server was not read from or written to within the \
         timeout period.";
    ServerSideEncryptionNotFound "ServerSideEncryptionConfigurationNotFoundError" 404
        "The server side encryption configuration was not found.";
    ServiceUnavailable "ServiceUnavailable" 503
        "Not enough replicas responded. Please try again.";
    SignatureDoesNotMatch "SignatureDoesNotMatch" 403
        "The request signature we calculated does not match the signature you provided. Check \
         your key and signing method.";
    SlowDown "SlowDown" 503 "Please reduce your request rate.";
    TooManyParts "TooManyParts" 400
        "You have attempted to add more parts than the maximum of 10000 for this object.";
    UnresolvableEmail "UnresolvableGrantByEmailAddress" 400
        "The e-mail address you provided does not match any account on record. Specify the \
         grantee by owner ID.";
    ConditionalRequestConflict "ConditionalRequestConflict" 409
        "A conflicting operation was in progress on this object. Nothing was changed. Try again.";
    ContentSha256Mismatch "XAmzContentSHA256Mismatch" 400
        "The provided 'x-amz-content-sha256' header does not match what was computed.";
}

/// An error to be returned to an S3 client.
#[derive(Clone, Debug)]
pub(crate) struct S3Error {
    /// The error code.
    pub(crate) code: Code,
    /// The human-readable message.
    pub(crate) message: Cow<'static, str>,
    /// Additional elements of the error body, matching those that AWS sends (such as `Region` and
    /// `BucketName`).
    pub(crate) details: Vec<(&'static str, String)>,
    /// Whether a failed write may still have taken effect, for errors where this matters (I9).
    pub(crate) outcome: Option<Outcome>,
    /// Additional response headers.
    pub(crate) headers: Vec<(&'static str, String)>,
    /// Whether the error is an `AccessDenied` whose message gives no reason.
    pub(crate) is_plain_denial: bool,
}

impl S3Error {
    /// Creates an error with the default message for `code`.
    pub(crate) fn new(code: Code) -> Self {
        let message = Cow::Borrowed(code.message());
        let (details, headers) = (Vec::new(), Vec::new());
        let is_plain_denial = code == Code::AccessDenied;
        Self { code, message, details, outcome: None, headers, is_plain_denial }
    }

    /// Creates an error with a custom message.
    pub(crate) fn with(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self { message: message.into(), is_plain_denial: false, ..Self::new(code) }
    }

    /// Adapts the error to the request's method. A read can lose a race while it settles a contested
    /// row. S3 reports conflicts only to writes, so no client would retry that read.
    pub(crate) fn for_method(self, method: &http::Method) -> Self {
        match self.code {
            Code::ConditionalRequestConflict if method.is_safe() => {
                CatalogError::SlowDown { reason: CatalogError::Overtaken.to_string() }.into()
            }
            _ => self,
        }
    }

    /// Adds an element to the error body.
    pub(crate) fn detail(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.details.push((name, value.into()));
        self
    }

    /// Adds a header to the response.
    pub(crate) fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// Creates an error that names `bucket` in its body.
    pub(crate) fn for_bucket(code: Code, bucket: &BucketRecord) -> Self {
        Self::new(code).detail("BucketName", bucket.name.as_str())
    }

    /// Creates a 400 `InvalidArgument` error that reports the argument's name and value.
    pub(crate) fn argument(name: &str, value: &str, message: impl Into<Cow<'static, str>>) -> Self {
        Self::with(Code::InvalidArgument, message)
            .detail("ArgumentName", name)
            .detail("ArgumentValue", value)
    }

    /// Creates a 501 error for an unsupported header.
    pub(crate) fn unsupported_header(name: &str) -> Self {
        Self::with(
            Code::NotImplemented,
            format!("The header {name} implies functionality that is not implemented."),
        )
        .detail("Header", name)
    }

    /// Creates a 501 error for a conditional header that the operation does not support.
    pub(crate) fn unsupported_condition(name: &str) -> Self {
        let message =
            format!("This operation does not support the condition {name}. Nothing was changed.");
        Self::with(Code::NotImplemented, message).detail("Header", name)
    }

    /// Creates a 501 error for a feature that requires the `strong` consistency level.
    pub(crate) fn needs_strong(message: &str) -> Self {
        let hint = "To change the level, run 'quorate bucket set NAME --level strong'. Nothing was \
             changed.";
        Self::with(Code::NotImplemented, format!("{message}. {hint}"))
    }

    /// Returns the HTTP status of the response.
    pub(crate) fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.code.status_number()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// Wraps this error in a [`BodyError`], so that it passes through the catalog unchanged.
    pub(crate) fn into_body_error(self) -> BodyError {
        BodyError::Rejected(Box::new(self))
    }
}

impl From<Code> for S3Error {
    fn from(code: Code) -> Self {
        Self::new(code)
    }
}

impl fmt::Display for S3Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code.text(), self.message)
    }
}

impl std::error::Error for S3Error {}

impl From<AuthError> for S3Error {
    fn from(error: AuthError) -> Self {
        let code = match error.code {
            AuthCode::AccessDenied => Code::AccessDenied,
            AuthCode::AuthorizationHeaderMalformed => Code::AuthorizationHeaderMalformed,
            AuthCode::AuthorizationQueryParametersError => Code::AuthorizationQueryParametersError,
            AuthCode::ExpiredToken => Code::ExpiredToken,
            AuthCode::ServiceUnavailable => Code::ServiceUnavailable,
            AuthCode::InvalidAccessKeyId => Code::InvalidAccessKeyId,
            AuthCode::InvalidArgument => Code::InvalidArgument,
            AuthCode::InvalidRequest => Code::InvalidRequest,
            AuthCode::InvalidToken => Code::InvalidToken,
            AuthCode::InvalidUri => Code::InvalidUri,
            AuthCode::NotImplemented => Code::NotImplemented,
            AuthCode::RequestTimeTooSkewed => Code::RequestTimeTooSkewed,
            AuthCode::SignatureDoesNotMatch => Code::SignatureDoesNotMatch,
        };
        Self {
            details: error_details::of_authentication(error.details),
            ..Self::with(code, error.message)
        }
    }
}

impl From<BodyError> for S3Error {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::Broken { reason } => Self::with(Code::IncompleteBody, reason),
            BodyError::Rejected(inner) => match inner.downcast::<Self>() {
                Ok(own) => *own,
                Err(other) => Self::with(Code::InvalidRequest, other.to_string()),
            },
        }
    }
}

impl From<InvalidSetting> for S3Error {
    fn from(error: InvalidSetting) -> Self {
        match error {
            InvalidSetting::OutsideSchema(_) => Self::new(Code::MalformedXml),
            InvalidSetting::Malformed(reason) => super::xml::malformed(reason),
            InvalidSetting::Argument { name, value, message } => {
                Self::with(Code::InvalidArgument, message)
                    .detail("ArgumentName", name)
                    .or_detail("ArgumentValue", value.as_deref())
            }
            InvalidSetting::OutOfRange(message) => Self::with(Code::InvalidArgument, message),
            InvalidSetting::Rejected(message) => Self::with(Code::InvalidRequest, message),
            InvalidSetting::Unsupported(message) => Self::with(Code::NotImplemented, message),
            InvalidSetting::RetentionPeriod => Self::new(Code::InvalidRetentionPeriod),
        }
    }
}

impl From<RegistryError> for S3Error {
    fn from(error: RegistryError) -> Self {
        let message = error.to_string();
        match error {
            RegistryError::BucketTaken => Self::new(Code::BucketAlreadyExists),
            RegistryError::BucketOwned => Self::new(Code::BucketAlreadyOwnedByYou),
            RegistryError::BucketNotEmpty => Self::new(Code::BucketNotEmpty),
            RegistryError::Lockless { .. } => Self::with(Code::InvalidBucketState, message),
            RegistryError::Unversionable { .. } => Self::needs_strong(&message),
            other => CatalogError::from(other).into(),
        }
    }
}

impl From<CatalogError> for S3Error {
    fn from(error: CatalogError) -> Self {
        let message = error.to_string();
        let code = match error {
            CatalogError::NoSuchBucket => Code::NoSuchBucket,
            CatalogError::BucketChanging => {
                let aborted = Self::new(Code::OperationAborted);
                return Self { outcome: Some(Outcome::None), ..aborted };
            }
            CatalogError::NoSuchKey => Code::NoSuchKey,
            CatalogError::NoSuchVersion => Code::NoSuchVersion,
            CatalogError::DeleteMarker { version, modified, asked } => {
                return version::delete_marker_error(version, modified, asked);
            }
            CatalogError::ConditionFailed => Code::PreconditionFailed,
            CatalogError::Overtaken => {
                let conflict = Self::new(Code::ConditionalRequestConflict);
                return Self { outcome: Some(Outcome::None), ..conflict };
            }
            CatalogError::Locked => {
                let message = "Access Denied because object protected by object lock.";
                return Self::with(Code::AccessDenied, message);
            }
            CatalogError::Unconditional { .. } => return Self::needs_strong(&message),
            CatalogError::NoSuchUpload => Code::NoSuchUpload,
            CatalogError::InvalidPart { part } => {
                return Self::new(Code::InvalidPart).detail("PartNumber", part.to_string());
            }
            CatalogError::InvalidPartOrder => Code::InvalidPartOrder,
            CatalogError::ChecksumMismatch { .. } => return Self::with(Code::BadDigest, message),
            CatalogError::PartTooSmall { part, size } => {
                return Self::with(Code::EntityTooSmall, message)
                    .detail("PartNumber", part.to_string())
                    .detail("ProposedSize", size.to_string())
                    .detail("MinSizeAllowed", "5242880");
            }
            CatalogError::Body(body) => return body.into(),
            CatalogError::Encryption(error) => return error.into(),
            CatalogError::Unavailable { outcome, .. } => {
                let unavailable = Self::with(Code::ServiceUnavailable, message);
                return Self { outcome: Some(outcome), ..unavailable };
            }
            CatalogError::BytesUnavailable { .. } => {
                return Self::with(Code::ServiceUnavailable, message);
            }
            CatalogError::SlowDown { .. } => {
                let busy = Self::with(Code::SlowDown, message);
                return Self { outcome: Some(Outcome::None), ..busy };
            }
            // S3 has no code for full disks. Status 507 comes from WebDAV, and SDKs do not retry it
            // automatically.
            CatalogError::Full { .. } => {
                let full = Self::with(Code::InsufficientStorage, message);
                return Self { outcome: Some(Outcome::None), ..full };
            }
            CatalogError::QuotaExceeded { .. } => return Self::with(Code::QuotaExceeded, message),
            CatalogError::Class(_) => return Self::with(Code::InvalidStorageClass, message),
            CatalogError::Refused { .. } => return Self::with(Code::InvalidRequest, message),
            CatalogError::TooSlow { .. } => return Self::with(Code::RequestTimeout, message),
            CatalogError::Superseded | CatalogError::Internal { .. } => {
                log::error!(%message, "catalog operation failed");
                Code::InternalError
            }
        };
        Self::new(code)
    }
}

#[cfg(test)]
mod tests {
    use super::{Code, S3Error};
    use http::Method;
    use quorate_catalog::CatalogError;

    #[test]
    fn a_lost_race_is_a_conflict_only_for_a_write() {
        let code = |method| S3Error::from(CatalogError::Overtaken).for_method(&method).code;

        assert_eq!([Method::GET, Method::HEAD].map(code), [Code::SlowDown; 2]);
        assert_eq!([Method::PUT, Method::POST].map(code), [Code::ConditionalRequestConflict; 2]);
    }

    #[test]
    fn a_denial_is_plain_only_without_a_message_of_its_own() {
        assert!(S3Error::from(Code::AccessDenied).is_plain_denial);
        assert!(S3Error::denied("no grant").is_plain_denial);
        assert!(!S3Error::with(Code::AccessDenied, "Request has expired").is_plain_denial);
        assert!(!S3Error::with(Code::InvalidRequest, "Access Denied").is_plain_denial);
        assert!(!S3Error::from(Code::NoSuchKey).is_plain_denial);
    }

    #[test]
    fn a_body_validation_error_passes_through_the_catalog_unchanged() {
        let body_error = S3Error::with(Code::BadDigest, "mine").into_body_error();

        let recovered = S3Error::from(CatalogError::Body(body_error));

        assert_eq!((recovered.code, &*recovered.message), (Code::BadDigest, "mine"));
    }
}
