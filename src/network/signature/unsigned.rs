//! Detection of anonymous requests and of the framing of their bodies.

use http::header;

use super::authenticated::Payload;
use super::error::{AuthCode, AuthError};
use super::request_parts::RequestParts;

/// Query parameters that belong to a Version 2 or Version 4 signature.
const SIGNATURE_PARAMETERS: [&str; 7] = [
    "AWSAccessKeyId",
    "Signature",
    "X-Amz-Algorithm",
    "X-Amz-Credential",
    "X-Amz-Security-Token",
    "X-Amz-Signature",
    "X-Amz-SignedHeaders",
];

/// Returns the payload framing of an anonymous request. Returns `None` if the request carries any
/// part of a signature, whether valid or not.
///
/// # Errors
/// Returns `InvalidRequest` if an anonymous request declares signed chunks.
pub fn unsigned_payload(request: &RequestParts) -> Result<Option<Payload>, AuthError> {
    let is_signed = request.headers.contains_key(header::AUTHORIZATION)
        || request.has_nonempty_header("x-amz-security-token")
        || SIGNATURE_PARAMETERS.iter().any(|name| request.query.has(name));
    if is_signed {
        return Ok(None);
    }
    unsigned_framing(request).map(Some)
}

/// Returns the payload framing of a request that has no key for chunk signatures.
pub(super) fn unsigned_framing(request: &RequestParts) -> Result<Payload, AuthError> {
    // SDKs omit `x-amz-content-sha256` from anonymous requests, so only `Content-Encoding` reveals
    // the framing.
    let framed = request.header("content-encoding").is_some_and(|codings| {
        codings.split(',').any(|coding| coding.trim().eq_ignore_ascii_case("aws-chunked"))
    });
    match request.header("x-amz-content-sha256") {
        None if framed => Ok(Payload::Chunked { signer: None, trailers: true }),
        None | Some("UNSIGNED-PAYLOAD") => Ok(Payload::Unsigned),
        Some("STREAMING-UNSIGNED-PAYLOAD-TRAILER") => {
            Ok(Payload::Chunked { signer: None, trailers: true })
        }
        Some(hash) => {
            let mut sum = [0; 32];
            let message = "A request without a Version 4 signature cannot have a signed body.";
            hex::decode_to_slice(hash, &mut sum)
                .map_err(|_| AuthError::with(AuthCode::InvalidRequest, message))?;
            Ok(Payload::Signed(sum))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Payload, unsigned_payload};
    use crate::signature::RequestParts;

    fn payload(uri: &str, headers: &[(&str, &str)]) -> Result<Option<Payload>, &'static str> {
        let mut request = http::Request::put(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let parts =
            RequestParts::parse(request.body(()).unwrap().into_parts().0, |_| None).unwrap();
        unsigned_payload(&parts).map_err(|error| error.code.text())
    }

    #[test]
    fn a_request_with_any_signature_field_is_not_anonymous() {
        for (uri, headers) in [
            ("/b/k", &[("authorization", "")][..]),
            ("/b/k", &[("authorization", "AWS4-HMAC-SHA256 nonsense")]),
            ("/b/k", &[("x-amz-security-token", "t")]),
            ("/b/k?X-Amz-Signature=0", &[]),
            ("/b/k?Signature=0", &[]),
            ("/b/k?AWSAccessKeyId=a", &[]),
        ] {
            assert!(matches!(payload(uri, headers), Ok(None)), "{uri} {headers:?}");
        }
    }

    #[test]
    fn a_request_with_an_empty_token_is_anonymous() {
        assert!(matches!(payload("/b/k", &[("x-amz-security-token", "")]), Ok(Some(_))));
    }

    #[test]
    fn anonymous_bodies_may_be_plain_or_chunked_but_not_signed() {
        let of = |headers: &[(&str, &str)]| payload("/b/k?x-id=PutObject", headers);

        assert!(matches!(of(&[]), Ok(Some(Payload::Unsigned))));
        let framed = of(&[("content-encoding", "gzip, aws-chunked")]);
        assert!(matches!(framed, Ok(Some(Payload::Chunked { signer: None, trailers: true }))));
        let hashed = of(&[("x-amz-content-sha256", &"0".repeat(64))]);
        assert!(matches!(hashed, Ok(Some(Payload::Signed(_)))));
        let signed = of(&[("x-amz-content-sha256", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD")]);
        assert!(matches!(signed, Err("InvalidRequest")));
    }
}
