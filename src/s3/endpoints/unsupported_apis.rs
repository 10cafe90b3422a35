//! Error responses for APIs that other stores offer alongside S3: MinIO administration and
//! notifications. Each response names the Quorate alternative, in a format
//! that the client displays to its user. The responses are sent before authentication and are the
//! same for every caller.

use http::{Method, StatusCode};

use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply, RequestIds};
use crate::s3::request::Request;

const MINIO_ADMIN_MESSAGE: &str = "This server is Quorate and does not support 'mc admin'. Use 'quorate \
    key create NAME' to create keys, 'quorate key grant' to share buckets, and 'quorate status' \
    to inspect the cluster. Data commands such as 'mc ls', 'mc cp' and 'mc mirror' are \
    supported.";
const NOTIFICATIONS_MESSAGE: &str = "Bucket notifications are not supported. List the bucket periodically \
    instead, for example with 'mc mirror'.";

/// Returns the error response if `request` is for the MinIO admin API.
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
        let admin = response_body("GET /minio/admin/v3/info", "", "").await.unwrap();

        let admin: serde_json::Value = serde_json::from_str(&admin).unwrap();
        assert!(admin["Message"].as_str().unwrap().contains("quorate key create"), "{admin}");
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
