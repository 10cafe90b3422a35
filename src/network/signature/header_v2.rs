//! Verification of Signature Version 2 in the `Authorization` header, which NAS devices and older
//! backup tools send. The signature does not cover the body, so an operator must enable it.

use super::authenticated::Authenticated;
use super::dates;
use super::error::{AuthCode, AuthError};
use super::lookup::{KeyLookup, session_token};
use super::presigned_v2::{SignedFields, verify};
use super::request_parts::RequestParts;
use super::unsigned::unsigned_framing;
use super::verify::{check_skew, missing_date};

/// Verifies `value`, which is the part of the header after `AWS `.
pub(super) fn authenticate<L: KeyLookup>(
    request: &RequestParts,
    value: &str,
    now: i64,
    find: L,
) -> Result<Authenticated<L::Credential>, AuthError> {
    let (id, signature) = value.trim().rsplit_once(':').ok_or_else(|| {
        let message = "AWS authorization header is invalid. Expected AwsAccessKeyId:signature";
        AuthError::with(AuthCode::InvalidArgument, message)
    })?;
    // `x-amz-date` replaces `Date`, and is signed with the other `x-amz-*` headers.
    let amz_date = request.header("x-amz-date");
    let time = request.header("date").filter(|_| amz_date.is_none()).unwrap_or_default();
    let date = amz_date.unwrap_or(time);
    let seconds =
        dates::parse_http(&date.replace("UTC", "GMT")).or_else(|| dates::parse_basic(date));
    check_skew(seconds.ok_or_else(missing_date)?, now)?;
    let credential = find.find(id, session_token(request)?)?;
    let verify_for =
        |path: &str| verify(request, &*credential, &SignedFields { time, path, signature });
    let path = request.header_v2_path.as_deref().unwrap_or_default();
    let is_bucket =
        request.host_bucket.is_none() && request.path.rfind('/') == Some(0) && path != "/";
    // AWS's SDKs request `/bucket` and sign `/bucket/`.
    if !is_bucket || verify_for(&format!("{path}/")).is_err() {
        verify_for(path)?;
    }
    Ok(Authenticated { credential, payload: unsigned_framing(request)? })
}

#[cfg(test)]
mod tests {
    use crate::signature::aws_examples_tests::find;
    use crate::signature::{AuthCode, Authenticator, RequestParts};

    const DATE: &str = "Fri, 24 May 2013 00:00:00 +0000";
    const NOW: i64 = 1_369_353_600;
    const URI: &str = "/examplebucket/%c3%a9(1)?acl=";

    #[test]
    fn a_signature_needs_the_setting_and_covers_one_recent_request() {
        let authenticator = Authenticator::new(None);
        let error = |uri: &str, date_header: &str, now: i64| {
            let signature = "AWS AKIAIOSFODNN7EXAMPLE:uJr+EXky9InizFGJE8sOS2P2ed8=";
            let request = http::Request::get(uri).header("authorization", signature);
            let parts = request.header(date_header, DATE).body(()).unwrap().into_parts().0;
            let request = RequestParts::parse(parts, |_| None).unwrap();
            authenticator.authenticate(&request, now, find).err().map(|error| error.code)
        };
        assert_eq!(error(URI, "date", NOW), Some(AuthCode::InvalidRequest));

        authenticator.accept_version_2_headers();

        assert_eq!(error(URI, "date", NOW), None);
        assert_eq!(error(URI, "date", NOW + 901), Some(AuthCode::RequestTimeTooSkewed));
        assert_eq!(error(URI, "expires", NOW), Some(AuthCode::AccessDenied));
        let mismatch = Some(AuthCode::SignatureDoesNotMatch);
        assert_eq!(error(URI, "x-amz-date", NOW), mismatch);
        for added in ["versionId=null", "x-amz-acl=public-read"] {
            assert_eq!(error(&format!("{URI}&{added}"), "date", NOW), mismatch, "{added}");
        }
    }
}
