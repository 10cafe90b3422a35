//! Parser for the fields of a Version 4 signature: the credential scope, the list of signed
//! headers, and the signature itself.

use crate::headers::HEADER_COUNT_MAX;

use super::error::{AuthCode, AuthError};
use super::request_parts::RequestParts;

/// The only supported algorithm of Signature Version 4.
pub(super) const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// The service in the scope of an S3 signature.
pub(super) const S3_SERVICE: &str = "s3";

/// Maximum length of a list of signed headers that is not strictly sorted. Each repetition of a name
/// copies its value, so this bounds the work that a malicious request can cause.
const UNSORTED_HEADERS_MAX: usize = 128;

/// A parsed credential scope, such as `AKID/20130524/us-east-1/s3/aws4_request`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Scope<'a> {
    /// The access key ID.
    pub(super) access_key_id: &'a str,
    /// The date in the form `YYYYMMDD`.
    pub(super) day: &'a str,
    /// The region that the client signed for.
    pub(super) region: &'a str,
    /// The service that the client signed for.
    pub(super) service: &'a str,
    /// The date, region, service and terminator, exactly as signed.
    pub(super) text: &'a str,
}

impl<'a> Scope<'a> {
    /// Parses the value of a `Credential` field. Returns `None` if it is malformed, or if it is not
    /// for the service `expected`.
    pub(super) fn parse(credential: &'a str, expected: &str) -> Option<Self> {
        // Split from the right, because only the access key ID may contain slashes.
        let mut parts = credential.rsplitn(5, '/');
        let (terminator, service) = (parts.next()?, parts.next()?);
        let (region, day, access_key_id) = (parts.next()?, parts.next()?, parts.next()?);
        let day_is_valid = day.len() == 8 && day.bytes().all(|byte| byte.is_ascii_digit());
        if terminator != "aws4_request" || service != expected || !day_is_valid {
            return None;
        }
        let text = credential.get(access_key_id.len() + 1..)?;
        Some(Self { access_key_id, day, region, service, text })
    }
}

/// The unverified signature fields of a request.
#[derive(Debug)]
pub(super) struct SignatureFields<'a> {
    /// The signer's access key ID and the scope of the signing key.
    pub(super) scope: Scope<'a>,
    /// Lower-case names of the signed headers, in the order in which they were signed.
    pub(super) signed: Vec<&'a str>,
    /// The signature, in hexadecimal.
    pub(super) signature: &'a str,
}

impl<'a> SignatureFields<'a> {
    /// Parses the value of an `Authorization` header.
    ///
    /// # Errors
    /// Returns `AuthorizationHeaderMalformed` if a field is missing or invalid.
    pub(super) fn from_header(value: &'a str, service: &str) -> Result<Self, AuthError> {
        let malformed = |reason: &str| {
            let message = format!("The authorization header is malformed; {reason}.");
            AuthError::with(AuthCode::AuthorizationHeaderMalformed, message)
        };
        let fields = value.strip_prefix(ALGORITHM).unwrap_or_default();
        let field = |name: &str| {
            let mut fields = fields.split(',').map(str::trim);
            fields.find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
        };
        let missing = |name: &str| malformed(&format!("{name} is missing"));
        let credential = field("Credential").ok_or_else(|| missing("the Credential"))?;
        let signed = field("SignedHeaders").ok_or_else(|| missing("the SignedHeaders list"))?;
        let signature = field("Signature").ok_or_else(|| missing("the Signature"))?;
        let scope = Scope::parse(credential, service).ok_or_else(|| {
            let expected = format!("<AKID>/YYYYMMDD/REGION/{service}/aws4_request");
            malformed(&format!("the Credential is mal-formed; expecting \"{expected}\""))
        })?;
        let signed = split_signed(signed).ok_or_else(|| malformed("too many signed headers"))?;
        Ok(Self { scope, signed, signature })
    }

    /// Parses the query parameters of a presigned URL.
    ///
    /// # Errors
    /// Returns `AuthorizationQueryParametersError` if a parameter is missing or invalid.
    pub(super) fn from_query(request: &'a RequestParts, service: &str) -> Result<Self, AuthError> {
        let malformed = |reason: &str| {
            AuthError::with(AuthCode::AuthorizationQueryParametersError, reason.to_owned())
        };
        let parameter = |name: &str| {
            request.query.get(name).filter(|value| !value.is_empty()).ok_or_else(|| {
                malformed(
                    "Query-string authentication version 4 requires the X-Amz-Algorithm, \
                     X-Amz-Credential, X-Amz-Signature, X-Amz-Date, X-Amz-SignedHeaders, and \
                     X-Amz-Expires parameters.",
                )
            })
        };
        if parameter("X-Amz-Algorithm")? != ALGORITHM {
            return Err(malformed("X-Amz-Algorithm only supports \"AWS4-HMAC-SHA256\""));
        }
        let scope = Scope::parse(parameter("X-Amz-Credential")?, service).ok_or_else(|| {
            malformed(&format!(
                "Error parsing the X-Amz-Credential parameter; the Credential is mal-formed; \
                 expecting \"<AKID>/YYYYMMDD/REGION/{service}/aws4_request\"."
            ))
        })?;
        let signed = split_signed(parameter("X-Amz-SignedHeaders")?)
            .ok_or_else(|| malformed("X-Amz-SignedHeaders lists too many headers"))?;
        Ok(Self { scope, signed, signature: parameter("X-Amz-Signature")? })
    }
}

/// Returns the region in the signature of `request`, or `None` if there is none. The value is
/// untrusted until the signature has been verified.
pub fn signed_region(request: &RequestParts) -> Option<&str> {
    let parsed = match request.header("authorization") {
        Some(value) => SignatureFields::from_header(value, S3_SERVICE),
        None => SignatureFields::from_query(request, S3_SERVICE),
    };
    Some(parsed.ok()?.scope.region)
}

fn split_signed(list: &str) -> Option<Vec<&str>> {
    let names: Vec<&str> = list.split(';').take(HEADER_COUNT_MAX + 1).collect();
    let is_bounded = names.len() <= UNSORTED_HEADERS_MAX
        || (names.len() <= HEADER_COUNT_MAX && names.is_sorted_by(|one, next| one < next));
    is_bounded.then_some(names)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::SignatureFields;

    #[test]
    fn spaces_after_the_commas_are_optional() {
        for gap in ["", " "] {
            let header = format!(
                "AWS4-HMAC-SHA256 Credential=AK/20130524/us-east-1/s3/aws4_request,{gap}\
                 SignedHeaders=host;range,{gap}Signature=abc"
            );

            let parsed = SignatureFields::from_header(&header, "s3").unwrap();

            assert_eq!((parsed.scope.access_key_id, parsed.scope.region), ("AK", "us-east-1"));
            assert_eq!(parsed.scope.text, "20130524/us-east-1/s3/aws4_request");
            assert_eq!((parsed.signed, parsed.signature), (vec!["host", "range"], "abc"));
        }
    }

    proptest! {
        #[test]
        fn the_parser_never_panics(rest: String) {
            drop(SignatureFields::from_header(&format!("AWS4-HMAC-SHA256 {rest}"), "s3"));
            drop(SignatureFields::from_header(&format!("AWS4-HMAC-SHA256 Credential={rest},SignedHeaders=,Signature="), "s3"));
        }
    }
}
