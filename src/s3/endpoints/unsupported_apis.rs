//! Error responses for APIs that other stores offer alongside S3: MinIO administration and
//! notifications, and AWS STS and IAM. Each response names the Quorate alternative, in a format
//! that the client displays to its user. The responses are sent before authentication and are the
//! same for every caller.

use http::{Method, StatusCode};

use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply, RequestIds};
use crate::s3::request::Request;
use crate::s3::xml::DECLARATION;

const MINIO_ADMIN_MESSAGE: &str = "This server is Quorate and does not support 'mc admin'. Use 'quorate \
    key create NAME' to create keys, 'quorate key grant' to share buckets, and 'quorate status' \
    to inspect the cluster. Data commands such as 'mc ls', 'mc cp' and 'mc mirror' are \
    supported.";
const STS_MESSAGE: &str = "STS and IAM are not supported. Create a key for each application \
    with 'quorate key create NAME', and share buckets with 'quorate key grant' or bucket \
    policies.";
const NOTIFICATIONS_MESSAGE: &str = "Bucket notifications are not supported. List the bucket periodically \
    instead, for example with 'mc mirror'.";

/// Returns the error response if `request` is for the MinIO admin API, STS or IAM.
pub(crate) fn respond(
    request: &Request,
    is_bucket: impl FnOnce(&str) -> bool,
    ids: &RequestIds,
) -> Option<Reply> {
    if request.host_bucket.is_some() {
        return None;
    }
    if request.path.starts_with("/minio/admin/") && !is_bucket("minio") {
        return Some(minio_error(MINIO_ADMIN_MESSAGE, ids));
    }
    let form = "application/x-www-form-urlencoded";
    let is_form = request.header("content-type").is_some_and(|kind| kind.starts_with(form));
    let is_action = is_form || request.query.has("Action");
    if request.method == Method::POST && request.bucket.is_none() && is_action {
        return Some(query_protocol_error(STS_MESSAGE, ids));
    }
    None
}

/// Rejects a subscription to bucket notifications, which MinIO clients request with `?events=`.
///
/// # Errors
/// Returns `InvalidRequest`, because `mc watch` does not display the message of a `NotImplemented`
/// error.
pub(crate) fn reject_event_subscription(request: &Request) -> Result<(), S3Error> {
    match request.method == Method::GET && request.key.is_none() && request.query.has("events") {
        true => Err(S3Error::with(Code::InvalidRequest, NOTIFICATIONS_MESSAGE)),
        false => Ok(()),
    }
}

/// Builds an error in the JSON format of the MinIO admin API.
fn minio_error(message: &str, ids: &RequestIds) -> Reply {
    let error = serde_json::json!({
        "Code": Code::NotImplemented.text(),
        "Message": message,
        "RequestId": ids.request,
        "HostId": ids.host,
    });
    let mut reply = reply::json(error.to_string());
    *reply.status_mut() = StatusCode::NOT_IMPLEMENTED;
    reply
}

/// Builds an error in the format of the AWS query protocol, which STS and IAM use.
fn query_protocol_error(message: &str, ids: &RequestIds) -> Reply {
    // No escaping is needed, because none of this text comes from the client.
    let text = format!(
        "{DECLARATION}<ErrorResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><Error>\
         <Type>Sender</Type><Code>{}</Code><Message>{message}</Message></Error>\
         <RequestId>{}</RequestId></ErrorResponse>",
        Code::NotImplemented.text(),
        ids.request
    );
    reply::xml_text(StatusCode::NOT_IMPLEMENTED, text)
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::{reject_event_subscription, respond};
    use crate::s3::reply::RequestIds;
    use crate::s3::request::Request;

    fn request(line: &str, kind: &str) -> Request {
        let (method, uri) = line.split_once(' ').unwrap();
        let request = http::Request::builder().method(method).uri(uri).header("host", "h");
        let request = request.header("content-type", kind).body(()).unwrap();
        Request::parse(request.into_parts().0, &[]).unwrap()
    }

    async fn response_body(line: &str, kind: &str, bucket: &str) -> Option<String> {
        let ids = RequestIds { request: "R".into(), host: "H".into() };
        let reply = respond(&request(line, kind), |name| name == bucket, &ids)?;
        assert_eq!(reply.status(), 501);
        let body = reply.into_body().collect().await.unwrap().to_bytes();
        Some(String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn unsupported_apis_name_an_alternative() {
        let form = "application/x-www-form-urlencoded; charset=utf-8";

        let admin = response_body("GET /minio/admin/v3/info", "", "").await.unwrap();
        let sts = response_body("POST /", form, "").await.unwrap();
        let queried = response_body("POST /?Action=AssumeRoleWithWebIdentity", "", "").await;

        let admin: serde_json::Value = serde_json::from_str(&admin).unwrap();
        assert!(admin["Message"].as_str().unwrap().contains("quorate key create"), "{admin}");
        assert!(
            sts.contains("<ErrorResponse xmlns=") && sts.contains("quorate key create"),
            "{sts}"
        );
        assert_eq!(queried.as_deref(), Some(sts.as_str()));
    }

    #[tokio::test]
    async fn ordinary_s3_requests_are_not_intercepted() {
        assert!(response_body("GET /minio/admin/v3/info", "", "minio").await.is_none());
        assert!(
            response_body("POST /photos", "application/x-www-form-urlencoded", "").await.is_none()
        );
        assert!(reject_event_subscription(&request("GET /photos/a?events=1", "")).is_ok());
        assert!(
            reject_event_subscription(&request("GET /photos?events=s3:ObjectCreated:*", ""))
                .is_err()
        );
        assert!(
            reject_event_subscription(&request("GET /?events=s3:ObjectCreated:*", "")).is_err()
        );
    }
}
