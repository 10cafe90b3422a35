//! Verification of Signature Version 4 for AWS services other than S3, such as IAM and STS.
//!
//! These services hash the body instead of declaring its hash in a header, and they accept any region.
//! The service is part of the signing key, so a signature for one service is invalid for every other.

use std::sync::Arc;

use ring::digest::{SHA256, digest};

use super::canonical;
use super::credential_scope::{ALGORITHM, SignatureFields};
use super::error::{AuthCode, AuthError};
use super::lookup::{KeyLookup, TOKEN_NAME};
use super::request_parts::RequestParts;
use super::verify::{Authenticator, check_expiry, check_skew, header_date, unsupported};

impl Authenticator {
    /// Verifies the signature of `request`, whose whole body is `body`, for `service` at time `now`
    /// (Unix seconds).
    ///
    /// # Errors
    /// Returns the S3 error code for the failure, or `AccessDenied` if the request is not signed.
    pub fn authenticate_service<L: KeyLookup>(
        &self,
        request: &RequestParts,
        (service, body): (&str, &[u8]),
        now: i64,
        keys: L,
    ) -> Result<Arc<L::Credential>, AuthError> {
        let (fields, date) = match request.header("authorization") {
            Some(value) if !value.starts_with(ALGORITHM) => return Err(unsupported(value)),
            Some(value) => {
                let fields = SignatureFields::from_header(value, service)?;
                let (date, seconds) = header_date(request)?;
                check_skew(seconds, now)?;
                (fields, date)
            }
            None if request.query.has("X-Amz-Signature") => {
                let fields = SignatureFields::from_query(request, service)?;
                let date = request.query.get("X-Amz-Date").unwrap_or_default();
                check_expiry(request, &fields, date, now)?;
                (fields, date.to_owned())
            }
            None => {
                return Err(AuthError::with(AuthCode::AccessDenied, "The request is not signed."));
            }
        };
        if !date.starts_with(fields.scope.day) {
            let message = "The credential date does not match the request date.";
            return Err(AuthError::with(AuthCode::AuthorizationHeaderMalformed, message));
        }
        // Only the token's own secret verifies the signature, so the token need not be signed.
        canonical::require_signed(request, &fields.signed, TOKEN_NAME)?;
        let hash = hex::encode(digest(&SHA256, body));
        self.verify_signature(request, &fields, &date, &hash, keys)
            .map(|(credential, _)| credential)
    }
}
