//! The rejection of S3 Control, which is the account-level API that accompanies S3.
//!
//! Terraform's AWS provider reads and writes bucket tags through S3 Control. It falls back to the
//! tagging operations of S3 if it receives the code `MethodNotAllowed` in S3 Control's error format.

use axum::body::Body;
use http::{Request, Response};

use crate::audit;

use super::error::{Code, QueryError};
use super::xml;

const NAMESPACE: &str = "http://awss3control.amazonaws.com/doc/2018-08-20/";
const MESSAGE: &str = "Quorate does not support the S3 Control API. Use GetBucketTagging and \
    PutBucketTagging for the tags of a bucket.";

/// Returns the error response if `request` is for S3 Control. No S3 request has the header
/// `x-amz-account-id`, so a bucket with the name `v20180820` is not affected.
pub fn reject_s3_control<B>(request: &Request<B>) -> Option<Response<Body>> {
    if !request.uri().path().starts_with("/v20180820/")
        || !request.headers().contains_key("x-amz-account-id")
    {
        return None;
    }
    let error = QueryError::new(Code::MethodNotAllowed, MESSAGE);
    audit::error(error.code.text());
    Some(xml::response(error.code.status(), "ErrorResponse", NAMESPACE, error.to_xml("-")))
}

#[cfg(test)]
mod tests {
    use super::reject_s3_control;

    #[test]
    fn only_requests_with_an_account_header_are_rejected() {
        let status = |header: &str| {
            let request = http::Request::get("/v20180820/tags/arn").header(header, "1");
            reject_s3_control(&request.body(()).unwrap()).map(|it| it.status().as_u16())
        };

        assert_eq!(status("x-amz-account-id"), Some(405));
        assert_eq!(status("x-amz-expected-bucket-owner"), None);
    }
}
