//! What clients ask here of services that stand beside the S3 API elsewhere: MinIO's administration and
//! notifications, AWS's STS and IAM. The answer names what is used instead, in the form that each client
//! shows to its user. It is given before anybody says who it is, and is the same for all.

use http::{Method, StatusCode};

use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply, RequestIds};
use crate::s3::request::Request;
use crate::s3::xml::DECLARATION;

const ADMINISTRATION: &str = "This store is not MinIO: 'mc admin' does not administer it. Keys are made \
    with 'quorate key create NAME', shared buckets with 'quorate key grant', and 'quorate status' shows \
    the cluster; 'mc ls', 'cp', 'mirror' and the like work.";
const SESSIONS: &str = "Sessions (STS) and users (IAM) are not served: make a key for each program with \
    'quorate key create NAME', and share buckets with 'quorate key grant' or bucket policies.";
const EVENTS: &str = "Notifications are not served: nobody can watch a bucket here. List it again instead, \
    for instance with 'mc mirror' from time to time.";

/// The answer to `request` if it asks for such a service.
pub(crate) fn answer(
    request: &Request,
    is_bucket: impl FnOnce(&str) -> bool,
    ids: &RequestIds,
) -> Option<Reply> {
    if request.host_bucket.is_some() {
        return None;
    }
    if request.path.starts_with("/minio/admin/") && !is_bucket("minio") {
        return Some(json(ADMINISTRATION, ids));
    }
    let form = "application/x-www-form-urlencoded";
    let is_form = request.header("content-type").is_some_and(|kind| kind.starts_with(form));
    let is_action = is_form || request.query.has("Action");
    if request.method == Method::POST && request.bucket.is_none() && is_action {
        return Some(of_aws(SESSIONS, ids));
    }
    None
}

/// Refuses to tell of changes, which MinIO's clients ask for with `?events=`.
///
/// # Errors
/// InvalidRequest: `mc watch` shows no message of a NotImplemented.
pub(crate) fn refuse_events(request: &Request) -> Result<(), S3Error> {
    match request.method == Method::GET && request.key.is_none() && request.query.has("events") {
        true => Err(S3Error::with(Code::InvalidRequest, EVENTS)),
        false => Ok(()),
    }
}

/// As MinIO's library for administrators reads errors.
fn json(message: &str, ids: &RequestIds) -> Reply {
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

/// As AWS's query protocol, which STS and IAM speak, writes errors.
fn of_aws(message: &str, ids: &RequestIds) -> Reply {
    // None of this text is a client's.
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

    use super::{answer, refuse_events};
    use crate::s3::reply::RequestIds;
    use crate::s3::request::Request;

    fn request(line: &str, kind: &str) -> Request {
        let (method, uri) = line.split_once(' ').unwrap();
        let request = http::Request::builder().method(method).uri(uri).header("host", "h");
        let request = request.header("content-type", kind).body(()).unwrap();
        Request::parse(request.into_parts().0, &[]).unwrap()
    }

    async fn told(line: &str, kind: &str, bucket: &str) -> Option<String> {
        let ids = RequestIds { request: "R".into(), host: "H".into() };
        let reply = answer(&request(line, kind), |name| name == bucket, &ids)?;
        assert_eq!(reply.status(), 501);
        let body = reply.into_body().collect().await.unwrap().to_bytes();
        Some(String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn services_that_are_not_there_name_what_is() {
        let form = "application/x-www-form-urlencoded; charset=utf-8";

        let admin = told("GET /minio/admin/v3/info", "", "").await.unwrap();
        let sts = told("POST /", form, "").await.unwrap();
        let queried = told("POST /?Action=AssumeRoleWithWebIdentity", "", "").await;

        let admin: serde_json::Value = serde_json::from_str(&admin).unwrap();
        assert!(admin["Message"].as_str().unwrap().contains("quorate key create"), "{admin}");
        assert!(
            sts.contains("<ErrorResponse xmlns=") && sts.contains("quorate key create"),
            "{sts}"
        );
        assert_eq!(queried.as_deref(), Some(sts.as_str()));
    }

    #[tokio::test]
    async fn objects_are_asked_for_as_ever() {
        assert!(told("GET /minio/admin/v3/info", "", "minio").await.is_none());
        assert!(told("POST /photos", "application/x-www-form-urlencoded", "").await.is_none());
        assert!(refuse_events(&request("GET /photos/a?events=1", "")).is_ok());
        assert!(refuse_events(&request("GET /photos?events=s3:ObjectCreated:*", "")).is_err());
        assert!(refuse_events(&request("GET /?events=s3:ObjectCreated:*", "")).is_err());
    }
}
