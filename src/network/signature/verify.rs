//! Signature verification, which runs before any other processing of a request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::header;

use super::authenticated::{Authenticated, Payload, SigningCredential};
use super::canonical::{self, HeaderTransit};
use super::credential_scope::{ALGORITHM, S3_SERVICE, Scope, SignatureFields};
use super::dates;
use super::error::{AuthCode, AuthError, expired};
use super::header_v2;
use super::key_cache::KeyCache;
use super::lookup::{KeyLookup, session_token};
use super::presigned_v2;
use super::request_parts::RequestParts;
use super::signing_key::{ChunkVerifier, SigningKey};

/// Maximum difference between the client's clock and the server's clock.
pub(super) const SKEW_SECONDS_MAX: i64 = 15 * 60;
/// Maximum lifetime of a presigned URL (one week).
pub(super) const EXPIRES_SECONDS_MAX: i64 = 7 * 86_400;

/// Signature verifier. The caller supplies the credential lookup with each request.
pub struct Authenticator {
    region: Option<String>,
    pub(super) keys: KeyCache,
    accepts_version_2_headers: AtomicBool,
}

impl Authenticator {
    /// Creates an authenticator that accepts signatures for `region`, or for any region if it is
    /// `None`.
    pub fn new(region: Option<&str>) -> Self {
        Self {
            region: region.map(str::to_owned),
            keys: KeyCache::default(),
            accepts_version_2_headers: AtomicBool::new(false),
        }
    }

    /// Accepts Signature Version 2 in the `Authorization` header from now on.
    pub fn accept_version_2_headers(&self) {
        self.accepts_version_2_headers.store(true, Ordering::Relaxed);
    }

    /// Verifies the signature of `request` at time `now` (Unix seconds). `find` looks up a
    /// credential by its access key ID and session token.
    ///
    /// # Errors
    /// Returns the AWS error code for the failure, or `AccessDenied` if the request is not signed.
    pub fn authenticate<L: KeyLookup>(
        &self,
        request: &RequestParts,
        now: i64,
        find: L,
    ) -> Result<Authenticated<L::Credential>, AuthError> {
        let header = request.headers.get_all(header::AUTHORIZATION);
        let in_query = ["X-Amz-Algorithm", "X-Amz-Signature", "X-Amz-Credential"]
            .iter()
            .any(|name| request.query.has(name));
        let in_query_v2 = request.query.has("AWSAccessKeyId") && request.query.has("Signature");
        let mut values = header.iter();
        match (values.next(), values.next()) {
            (Some(_), Some(_)) => Err(multiple_mechanisms()),
            (Some(_), None) if in_query || in_query_v2 => Err(multiple_mechanisms()),
            (Some(value), None) => {
                let value = value.to_str().map_err(|_| AuthCode::AuthorizationHeaderMalformed)?;
                self.authenticate_header(request, value, now, find)
            }
            (None, _) if in_query => self.authenticate_query(request, now, find),
            (None, _) if in_query_v2 => presigned_v2::authenticate(request, now, find),
            (None, _) => Err(AuthCode::AccessDenied.into()),
        }
    }

    fn authenticate_header<L: KeyLookup>(
        &self,
        request: &RequestParts,
        value: &str,
        now: i64,
        find: L,
    ) -> Result<Authenticated<L::Credential>, AuthError> {
        if !value.starts_with(ALGORITHM) {
            return match value.strip_prefix("AWS ") {
                Some(rest) if self.accepts_version_2_headers.load(Ordering::Relaxed) => {
                    header_v2::authenticate(request, rest, now, find)
                }
                _ => Err(unsupported(value)),
            };
        }
        let fields = SignatureFields::from_header(value, S3_SERVICE)?;
        self.check_region(request, &fields, AuthCode::AuthorizationHeaderMalformed)?;
        let (date, seconds) = header_date(request)?;
        if !date.starts_with(fields.scope.day) {
            let message = "The authorization header is malformed; the credential date does not match the \
                 request date.";
            return Err(AuthError::with(AuthCode::AuthorizationHeaderMalformed, message));
        }
        check_skew(seconds, now)?;
        canonical::require_signed(request, &fields.signed, "")?;
        let hash = request.header("x-amz-content-sha256").ok_or_else(|| {
            let message = "Missing required header for this request: x-amz-content-sha256";
            AuthError::with(AuthCode::InvalidRequest, message)
        })?;
        let (credential, key) = self.verify_signature(request, &fields, &date, hash, find)?;
        let payload =
            payload(hash, || ChunkVerifier::new(key, &date, fields.scope.text, fields.signature))?;
        Ok(Authenticated { credential, payload })
    }

    fn authenticate_query<L: KeyLookup>(
        &self,
        request: &RequestParts,
        now: i64,
        find: L,
    ) -> Result<Authenticated<L::Credential>, AuthError> {
        let fields = SignatureFields::from_query(request, S3_SERVICE)?;
        self.check_region(request, &fields, AuthCode::AuthorizationQueryParametersError)?;
        let date = request.query.get("X-Amz-Date").unwrap_or_default();
        check_expiry(request, &fields, date, now)?;
        // The payload hash may be in the query or in a header, and it must be signed. The one
        // exception is a header with the default value, `UNSIGNED-PAYLOAD`.
        let header = request.header("x-amz-content-sha256");
        let exempt = match header {
            Some("UNSIGNED-PAYLOAD") => "x-amz-content-sha256",
            _ => "",
        };
        canonical::require_signed(request, &fields.signed, exempt)?;
        let in_query = request.query.get("X-Amz-Content-Sha256");
        let hash = in_query.or(header).unwrap_or("UNSIGNED-PAYLOAD");
        let (credential, key) = self.verify_signature(request, &fields, date, hash, find)?;
        let payload =
            payload(hash, || ChunkVerifier::new(key, date, fields.scope.text, fields.signature))?;
        Ok(Authenticated { credential, payload })
    }

    pub(super) fn verify_signature<L: KeyLookup>(
        &self,
        request: &RequestParts,
        fields: &SignatureFields<'_>,
        date: &str,
        payload_hash: &str,
        find: L,
    ) -> Result<(Arc<L::Credential>, SigningKey), AuthError> {
        let scope = &fields.scope;
        let credential = find.find(scope.access_key_id, session_token(request)?)?;
        let is_cacheable = scope.service == S3_SERVICE;
        let cached =
            self.keys.cached(&*credential, scope.day, scope.region).filter(|_| is_cacheable);
        let must_cache = is_cacheable && cached.is_none();
        let key = cached.unwrap_or_else(|| {
            let secret = credential.secret_access_key();
            SigningKey::for_service(secret, scope.day, scope.region, scope.service)
        });
        let text = |transit| {
            let hash = canonical::hash(request, (&fields.signed, transit), payload_hash);
            canonical::string_to_sign(date, scope.text, &hash)
        };
        let verifies = |transit| key.verifies(&text(transit), fields.signature);
        let verified = verifies(HeaderTransit::Unmodified)
            || canonical::may_have_been_rewritten(request, &fields.signed)
                && verifies(HeaderTransit::Rewritten)
            || request.query.has("events") && verifies(HeaderTransit::UnsortedEvents);
        if !verified {
            let (text, signed) =
                (text(HeaderTransit::Unmodified), (&fields.signed[..], HeaderTransit::Unmodified));
            let canonical = canonical::text(request, signed, payload_hash);
            return Err(AuthError::new(AuthCode::SignatureDoesNotMatch)
                .detail("AWSAccessKeyId", scope.access_key_id)
                .detail("StringToSign", text)
                .detail("CanonicalRequest", canonical));
        }
        if must_cache {
            self.keys.insert(&*credential, scope.day, scope.region, &key);
        }
        Ok((credential, key))
    }

    fn check_region(
        &self,
        request: &RequestParts,
        fields: &SignatureFields<'_>,
        code: AuthCode,
    ) -> Result<(), AuthError> {
        // A client that calls GetBucketLocation does not know the region yet.
        match request.query.has("location") && fields.scope.region == "us-east-1" {
            true => Ok(()),
            false => self.expect_region(&fields.scope, code),
        }
    }

    /// Rejects a signature whose region differs from the configured region.
    pub(super) fn expect_region(&self, scope: &Scope<'_>, code: AuthCode) -> Result<(), AuthError> {
        let given = scope.region;
        let Some(expected) = self.region.as_ref().filter(|expected| *expected != given) else {
            return Ok(());
        };
        let start = match code {
            AuthCode::AuthorizationHeaderMalformed => "The authorization header is malformed",
            _ => "Error parsing the X-Amz-Credential parameter",
        };
        let message = format!("{start}; the region '{given}' is wrong; expecting '{expected}'");
        Err(AuthError::with(code, message).detail("Region", expected))
    }
}

fn multiple_mechanisms() -> AuthError {
    let message = "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, \
                   Signature query string parameter or the Authorization header should be \
                   specified";
    AuthError::with(AuthCode::InvalidArgument, message)
}

pub(super) fn unsupported(value: &str) -> AuthError {
    let message = "The authorization mechanism you have provided is not supported. Please use \
                   AWS4-HMAC-SHA256.";
    if value.starts_with("AWS ") {
        // Clients such as s3cmd compare the whole message before they switch to Version 4.
        let remedy = "To accept Signature Version 2 in the S3 API, set s3.signature_v2 = true.";
        return AuthError::with(AuthCode::InvalidRequest, message).detail("Remedy", remedy);
    }
    match value.starts_with("AWS4-") {
        true => AuthError::with(AuthCode::InvalidRequest, message),
        false => AuthError::argument("Authorization", "", "Unsupported Authorization Type"),
    }
}

pub(super) fn missing_date() -> AuthError {
    let message = "AWS authentication requires a valid Date or x-amz-date header";
    AuthError::with(AuthCode::AccessDenied, message)
}

/// Returns the request date in ISO 8601 basic format and in Unix seconds, from `x-amz-date` if
/// present and otherwise from `Date`.
pub(super) fn header_date(request: &RequestParts) -> Result<(String, i64), AuthError> {
    if let Some(date) = request.header("x-amz-date") {
        return Ok((date.to_owned(), dates::parse_basic(date).ok_or_else(missing_date)?));
    }
    let date = request.header("date").ok_or_else(missing_date)?;
    let seconds = dates::parse_http(date).or_else(|| dates::parse_basic(date));
    seconds.and_then(dates::basic).zip(seconds).ok_or_else(missing_date)
}

pub(super) fn check_skew(date: i64, now: i64) -> Result<(), AuthError> {
    if (now - date).abs() <= SKEW_SECONDS_MAX {
        return Ok(());
    }
    Err(AuthError::new(AuthCode::RequestTimeTooSkewed)
        .detail("RequestTime", dates::basic(date).unwrap_or_default())
        .detail("ServerTime", dates::basic(now).unwrap_or_default())
        .detail("MaxAllowedSkewMilliseconds", "900000"))
}

pub(super) fn check_expiry(
    request: &RequestParts,
    fields: &SignatureFields<'_>,
    date: &str,
    now: i64,
) -> Result<(), AuthError> {
    let malformed = |message: &'static str| {
        Err(AuthError::with(AuthCode::AuthorizationQueryParametersError, message))
    };
    let expires = request.query.get("X-Amz-Expires").unwrap_or_default();
    let Ok(expires) = expires.parse::<i64>() else {
        return malformed("X-Amz-Expires should be a number");
    };
    if expires < 0 {
        return malformed("X-Amz-Expires must be non-negative");
    }
    if expires > EXPIRES_SECONDS_MAX {
        return malformed(
            "X-Amz-Expires must be less than a week (in seconds); that is, the given X-Amz-Expires must be less than 604800 seconds",
        );
    }
    let Some(begin) = dates::parse_basic(date) else {
        return malformed("X-Amz-Date must be in the ISO8601 Long Format \"yyyyMMdd'T'HHmmss'Z'\"");
    };
    if !date.starts_with(fields.scope.day) {
        return malformed("Invalid credential date. Date is not the same as X-Amz-Date.");
    }
    if begin > now + SKEW_SECONDS_MAX {
        return Err(AuthError::with(AuthCode::AccessDenied, "Request is not yet valid"));
    }
    if now >= begin + expires {
        return Err(expired(begin + expires, now));
    }
    Ok(())
}

fn payload(hash: &str, signer: impl FnOnce() -> ChunkVerifier) -> Result<Payload, AuthError> {
    Ok(match hash {
        "UNSIGNED-PAYLOAD" => Payload::Unsigned,
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" => {
            Payload::Chunked { signer: Some(Box::new(signer())), trailers: false }
        }
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => {
            Payload::Chunked { signer: Some(Box::new(signer())), trailers: true }
        }
        "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => Payload::Chunked { signer: None, trailers: true },
        _ if hash.starts_with("STREAMING-AWS4-ECDSA") => {
            return Err(AuthError::unsupported_header("x-amz-content-sha256"));
        }
        _ => {
            let mut sum = [0; 32];
            hex::decode_to_slice(hash, &mut sum).map_err(|_| {
                let message = "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, \
                               STREAMING-UNSIGNED-PAYLOAD-TRAILER, \
                               STREAMING-AWS4-HMAC-SHA256-PAYLOAD, \
                               STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER or a valid sha256 \
                               value.";
                AuthError::argument("x-amz-content-sha256", hash, message)
            })?;
            Payload::Signed(sum)
        }
    })
}
