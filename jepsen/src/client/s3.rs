//! S3 operations.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{Method, StatusCode};
use quorate_network::client::{ClientRequest, Condition, HttpResponse, TransportError, target};

use super::{Client, Outcome, classify_write, classify_write_with_prefix, describe};
use crate::history::{CONDITION, RACE};

/// The header that selects a consistency level.
const LEVEL: &str = "x-quorate-level";

/// The header that carries a version ID.
pub(super) const VERSION: &str = "x-amz-version-id";

/// Maximum number of pages in one listing. No test produces this many pages.
pub(super) const PAGES_MAX: usize = 1_000;

/// An object that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The body.
    pub bytes: Bytes,
    /// The ETag, without quotes.
    pub etag: Option<String>,
    /// The consistency level at which the read was served.
    pub level: Option<String>,
    /// The version ID, if the bucket is versioned.
    pub version: Option<String>,
}

impl Client {
    /// Creates a bucket with consistency level `level`, or with the cluster default if `level` is
    /// `None`. Its key-value entries have siblings.
    pub async fn create_bucket(
        &self,
        node: SocketAddr,
        bucket: &str,
        level: Option<&str>,
    ) -> Outcome<()> {
        let path = format!("/{bucket}");
        let (mode, level) = (("x-quorate-kv", "siblings"), level.map(|level| (LEVEL, level)));
        let headers = level.into_iter().chain([mode]).map(|it| (it.0, it.1.to_owned())).collect();
        let request = ClientRequest {
            method: Method::PUT,
            target: target(&path, &[]),
            headers,
            ..ClientRequest::default()
        };
        classify_write(self.send(node, request).await).map(|_| ())
    }

    /// Stores an object and returns its ETag.
    pub async fn put(&self, node: SocketAddr, path: &str, body: Bytes) -> Outcome<Option<String>> {
        self.put_if(node, path, body, Condition::None).await
    }

    /// Stores an object if the precondition is met, and returns its ETag.
    pub async fn put_if(
        &self,
        node: SocketAddr,
        path: &str,
        body: Bytes,
        condition: Condition<'_>,
    ) -> Outcome<Option<String>> {
        let headers = condition.header().into_iter().collect();
        let request = ClientRequest {
            method: Method::PUT,
            target: target(path, &[]),
            headers,
            body: body.into(),
        };
        classify_conditional(self.send(node, request).await).map(|reply| etag(&reply))
    }

    /// Deletes an object.
    pub async fn delete(&self, node: SocketAddr, path: &str) -> Outcome<()> {
        self.delete_if(node, path, Condition::None).await
    }

    /// Deletes an object if the precondition is met.
    pub async fn delete_if(
        &self,
        node: SocketAddr,
        path: &str,
        condition: Condition<'_>,
    ) -> Outcome<()> {
        let headers = condition.header().into_iter().collect();
        let request = ClientRequest {
            method: Method::DELETE,
            target: target(path, &[]),
            headers,
            ..ClientRequest::default()
        };
        classify_conditional(self.send(node, request).await).map(|_| ())
    }

    /// Reads an object, or returns `None` if it does not exist. A read has no effect, so its
    /// outcome is never [`Outcome::Info`].
    pub async fn get(&self, node: SocketAddr, path: &str) -> Outcome<Option<Bytes>> {
        self.get_at(node, path, None).await.map(|found| found.map(|object| object.bytes))
    }

    /// Reads an object at `level`, or at the bucket's consistency level if `level` is `None`.
    pub async fn get_at(
        &self,
        node: SocketAddr,
        path: &str,
        level: Option<&str>,
    ) -> Outcome<Option<Object>> {
        let headers = level.map(|level| (LEVEL, level.to_owned())).into_iter().collect();
        let request =
            ClientRequest { target: target(path, &[]), headers, ..ClientRequest::default() };
        classify_read(self.send(node, request).await).map(|reply| {
            reply.map(|reply| Object {
                etag: etag(&reply),
                level: reply.header(LEVEL),
                version: reply.header(VERSION),
                bytes: reply.body,
            })
        })
    }

    /// Starts a multipart upload and returns its ID.
    pub async fn create_upload(&self, node: SocketAddr, path: &str) -> Outcome<String> {
        let query = [("uploads", "")];
        let request = ClientRequest {
            method: Method::POST,
            target: target(path, &query),
            ..ClientRequest::default()
        };
        match classify_write(self.send(node, request).await) {
            Outcome::Ok(reply) => match reply.elements("UploadId").pop() {
                Some(id) => Outcome::Ok(id),
                None => Outcome::Info("the response has no upload ID".to_owned()),
            },
            Outcome::Fail(reason) => Outcome::Fail(reason),
            Outcome::Info(reason) => Outcome::Info(reason),
        }
    }

    /// Uploads a part and returns its ETag.
    pub async fn upload_part(
        &self,
        node: SocketAddr,
        (path, upload, number): (&str, &str, usize),
        body: Bytes,
    ) -> Outcome<String> {
        let number = number.to_string();
        let query = [("partNumber", number.as_str()), ("uploadId", upload)];
        let request = ClientRequest {
            method: Method::PUT,
            target: target(path, &query),
            body: body.into(),
            ..ClientRequest::default()
        };
        classify_write(self.send(node, request).await).map(|reply| etag(&reply).unwrap_or_default())
    }

    /// Completes a multipart upload from the parts with these ETags, and returns the object's ETag.
    pub async fn complete_upload(
        &self,
        node: SocketAddr,
        (path, upload): (&str, &str),
        etags: &[String],
    ) -> Outcome<Option<String>> {
        let parts = (1..).zip(etags).map(|(number, etag): (usize, _)| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
        });
        let body = format!(
            "<CompleteMultipartUpload>{}</CompleteMultipartUpload>",
            parts.collect::<String>()
        );
        let query = [("uploadId", upload)];
        let request = ClientRequest {
            method: Method::POST,
            target: target(path, &query),
            body: body.into(),
            ..ClientRequest::default()
        };
        match classify_write(self.send(node, request).await) {
            // A slow completion sends status 200 before its result is known, so check the body.
            Outcome::Ok(reply) => match reply.elements("ETag").pop() {
                Some(etag) => Outcome::Ok(Some(etag.replace("&quot;", "").replace('"', ""))),
                None => Outcome::Info(describe(&reply)),
            },
            Outcome::Fail(reason) => Outcome::Fail(reason),
            Outcome::Info(reason) => Outcome::Info(reason),
        }
    }

    /// Aborts a multipart upload.
    pub async fn abort_upload(
        &self,
        node: SocketAddr,
        (path, upload): (&str, &str),
    ) -> Outcome<()> {
        let query = [("uploadId", upload)];
        let request = ClientRequest {
            method: Method::DELETE,
            target: target(path, &query),
            ..ClientRequest::default()
        };
        classify_write(self.send(node, request).await).map(|_| ())
    }

    /// Lists all keys that start with `prefix`, following pagination.
    pub async fn list(&self, node: SocketAddr, bucket: &str, prefix: &str) -> Outcome<Vec<String>> {
        let path = format!("/{bucket}");
        let mut keys = Vec::new();
        let mut token = String::new();
        for _ in 0..PAGES_MAX {
            let mut query = vec![("list-type", "2"), ("prefix", prefix)];
            if !token.is_empty() {
                query.push(("continuation-token", &token));
            }
            let request =
                ClientRequest { target: target(&path, &query), ..ClientRequest::default() };
            let page = match classify_read(self.send(node, request).await) {
                Outcome::Ok(Some(page)) => page,
                Outcome::Ok(None) => return Outcome::Fail("the bucket does not exist".to_owned()),
                Outcome::Fail(reason) | Outcome::Info(reason) => return Outcome::Fail(reason),
            };
            keys.extend(page.elements("Key"));
            match page.elements("NextContinuationToken").pop() {
                Some(next) => token = next,
                None => return Outcome::Ok(keys),
            }
        }
        Outcome::Fail(format!("the listing has more than {PAGES_MAX} pages"))
    }
}

fn etag(reply: &HttpResponse) -> Option<String> {
    reply.header("etag").map(|etag| etag.trim_matches('"').to_owned())
}

/// Classifies a response like [`classify_write`], and also identifies failed preconditions and lost
/// races.
fn classify_conditional(reply: Result<HttpResponse, TransportError>) -> Outcome<HttpResponse> {
    let prefix = match &reply {
        // A missing object cannot match an ETag, so it counts as a failed precondition.
        Ok(reply) if reply.status == StatusCode::PRECONDITION_FAILED || is_no_such_key(reply) => {
            CONDITION
        }
        Ok(reply) if reply.status == StatusCode::CONFLICT => RACE,
        _ => return classify_write(reply),
    };
    classify_write_with_prefix(prefix, reply)
}

pub(super) fn classify_read(
    reply: Result<HttpResponse, TransportError>,
) -> Outcome<Option<HttpResponse>> {
    match reply {
        Ok(reply) if reply.status.is_success() => Outcome::Ok(Some(reply)),
        Ok(reply) if is_no_such_key(&reply) => Outcome::Ok(None),
        Ok(reply) => Outcome::Fail(describe(&reply)),
        Err(error) => Outcome::Fail(error.to_string()),
    }
}

/// Returns whether the response is `NoSuchKey`. `NoSuchBucket` does not count, because all test
/// buckets exist.
fn is_no_such_key(reply: &HttpResponse) -> bool {
    let code = reply.elements("Code").pop();
    reply.status == StatusCode::NOT_FOUND && code.as_deref() == Some("NoSuchKey")
}

#[cfg(test)]
mod tests {
    use super::super::tests::reply;
    use super::{Outcome, classify_conditional, classify_read};
    use crate::history::{CONDITION, RACE};

    #[test]
    fn only_no_such_key_counts_as_absent() {
        let absent = reply(404, None, "<Error><Code>NoSuchKey</Code></Error>");
        let bucket = reply(404, None, "<Error><Code>NoSuchBucket</Code></Error>");

        assert!(matches!(classify_read(absent), Outcome::Ok(None)));
        assert!(matches!(classify_read(bucket), Outcome::Fail(_)));
        assert!(matches!(classify_read(reply(503, None, "")), Outcome::Fail(_)));
    }

    #[test]
    fn failed_precondition_lost_race_and_rejection_are_distinguished() {
        let absent = "<Error><Code>NoSuchKey</Code></Error>";
        let cases = [
            (reply(412, None, ""), CONDITION),
            (reply(404, None, absent), CONDITION),
            (reply(409, None, ""), RACE),
            (reply(403, None, ""), "403"),
        ];
        for (reply, prefix) in cases {
            let Outcome::Fail(reason) = classify_conditional(reply) else { panic!("{prefix}") };
            assert!(reason.starts_with(prefix), "{reason}");
        }
    }
}
