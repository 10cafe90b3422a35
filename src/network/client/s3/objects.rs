//! Object, multipart upload and tagging operations on a remote bucket.

use std::ops::Range;
use std::time::Duration;

use http::{HeaderMap, Method, Response, StatusCode};

use quorate_macros::boxed;

use crate::client::outbound::OutboundBody;
use crate::signature::dates;
use crate::xml::Xml;
use quorate_base::env::UnixMillis;

use super::error::RemoteError;
use super::listing::is_truncated;
use super::{REQUEST_ID, S3Client, S3Request};

/// Stall timeout of CompleteMultipartUpload, during which some endpoints send nothing.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Maximum number of parts in a multipart upload.
const PARTS_MAX: usize = 10_000;

/// Response headers of HeadObject or GetObject.
#[derive(Clone, Debug)]
pub struct RemoteHead {
    /// Size of the whole object in bytes, also in the response to a ranged request.
    pub size: u64,
    /// ETag without quotes.
    pub etag: String,
    /// Modification time, to the second.
    pub last_modified: Option<UnixMillis>,
    /// Version ID, if the bucket is versioned.
    pub version_id: Option<String>,
    /// All response headers, including user metadata.
    pub headers: HeaderMap,
}

impl RemoteHead {
    /// Interprets the headers of a successful HeadObject or GetObject response.
    ///
    /// # Errors
    /// Returns [`RemoteError::Malformed`] if the headers do not state the object's size.
    pub fn of(headers: HeaderMap) -> Result<Self, RemoteError> {
        let size = match text(&headers, "content-range") {
            Some(range) => range.rsplit('/').next(),
            None => text(&headers, "content-length")
                .or_else(|| text(&headers, "x-goog-stored-content-length")),
        };
        let size = size.and_then(|size| size.parse().ok());
        let size = size.ok_or_else(|| RemoteError::malformed("the object's size is missing"))?;
        let seconds = text(&headers, "last-modified").and_then(dates::parse_http);
        let seconds = seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let last_modified = seconds.map(|seconds| UnixMillis(seconds.saturating_mul(1000)));
        let Written { etag, version_id } = Written::of(&headers);
        Ok(Self { size, etag, last_modified, version_id, headers })
    }

    /// Returns the value of a header, if it is present and is ASCII.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        text(&self.headers, name)
    }
}

/// Result of a write to the remote bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// ETag without quotes. It is empty for a deletion.
    pub etag: String,
    /// ID of the new version or delete marker, if the bucket is versioned.
    pub version_id: Option<String>,
}

impl Written {
    /// Interprets the headers of a successful write.
    #[must_use]
    pub fn of(headers: &HeaderMap) -> Self {
        Self {
            etag: unquote(text(headers, "etag").unwrap_or_default()),
            version_id: text(headers, "x-amz-version-id").map(str::to_owned),
        }
    }
}

/// Uploaded part of a remote multipart upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemotePart {
    /// Part number, from 1 to 10,000.
    pub number: u32,
    /// ETag without quotes.
    pub etag: String,
    /// Size in bytes.
    pub size: u64,
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

pub(super) fn unquote(etag: &str) -> String {
    etag.trim().trim_matches('"').to_owned()
}

/// Returns whether Google Cloud Storage has decompressed an object that it stores with gzip.
fn is_decompressed(headers: &HeaderMap) -> bool {
    text(headers, "x-goog-stored-content-encoding") == Some("gzip")
        && !headers.contains_key("content-encoding")
}

/// Checks that a successful response about an object's data comes from an S3 server.
fn check_origin(headers: &HeaderMap) -> Result<&HeaderMap, RemoteError> {
    let is_from_s3 = headers.contains_key("etag") || headers.contains_key(REQUEST_ID);
    is_from_s3.then_some(headers).ok_or_else(RemoteError::foreign)
}

impl S3Client {
    /// Sends a GetObject or HeadObject request, and returns the response for the stored bytes.
    ///
    /// Some services decompress an object unless the request accepts gzip. Only a second request does
    /// so, because a reverse proxy would otherwise compress objects that are stored uncompressed.
    ///
    /// # Errors
    /// Returns an error unless the status is 2xx, or if the endpoint only serves decompressed data.
    #[boxed]
    pub async fn read_stored(
        &self,
        request: S3Request,
    ) -> Result<Response<OutboundBody>, RemoteError> {
        let mut again =
            S3Request::new(request.method.clone(), &request.key).headers(request.headers.clone());
        again.query.clone_from(&request.query);
        let has_body = request.method == Method::GET;
        let response = self.send(request).await?;
        let is_transformed =
            text(response.headers(), "etag").is_some_and(|it| it.starts_with("W/"));
        if !is_transformed && !is_decompressed(response.headers()) {
            check_origin(response.headers())?;
            return Ok(response);
        }
        drop(response);
        let response = self.send(again.header("accept-encoding", "gzip")).await?;
        check_origin(response.headers())?;
        match has_body && is_decompressed(response.headers()) {
            true => Err(RemoteError::malformed("the object is only served decompressed")),
            false => Ok(response),
        }
    }

    /// Checks that the bucket exists and that the credentials may access it, and returns the
    /// response headers.
    ///
    /// # Errors
    /// Returns an error if HeadBucket fails.
    pub async fn head_bucket(&self) -> Result<HeaderMap, RemoteError> {
        self.execute(S3Request::bucket(Method::HEAD)).await
    }

    /// Returns the metadata of an object or of one version, or `None` if the status is 404.
    ///
    /// A response to HEAD has no error code, so `None` can also mean that the bucket is missing.
    ///
    /// # Errors
    /// Returns an error for any other failure.
    #[boxed]
    pub async fn head_object(
        &self,
        key: &str,
        version_id: Option<&str>,
    ) -> Result<Option<RemoteHead>, RemoteError> {
        let request = S3Request::new(Method::HEAD, key).optional_query("versionId", version_id);
        match self.read_stored(request).await {
            Ok(response) => RemoteHead::of(response.into_parts().0.headers).map(Some),
            Err(error) if error.status() == Some(404) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Downloads an object or a non-empty `range` of it, or returns `None` if the key does not
    /// exist. `headers` can add conditions such as `If-Match`.
    ///
    /// # Errors
    /// Returns an error if the request fails, if the bucket is missing, or if the endpoint returns
    /// another range than the requested one.
    #[boxed]
    pub async fn get_object(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        headers: HeaderMap,
    ) -> Result<Option<(RemoteHead, OutboundBody)>, RemoteError> {
        let mut request = S3Request::new(Method::GET, key).headers(headers);
        if let Some(Range { start, end }) = range {
            request = request.header("range", format!("bytes={start}-{}", end.saturating_sub(1)));
        }
        let (parts, body) = match self.read_stored(request).await {
            Ok(response) => response.into_parts(),
            Err(error) if error.is_missing_object() => return Ok(None),
            Err(error) => return Err(error),
        };
        let head = RemoteHead::of(parts.headers)?;
        let as_requested = range.is_none_or(|Range { start, end }| match parts.status {
            StatusCode::PARTIAL_CONTENT => {
                let last = end.min(head.size).saturating_sub(1);
                head.header("content-range") == Some(&format!("bytes {start}-{last}/{}", head.size))
            }
            _ => start == 0 && end >= head.size,
        });
        match as_requested {
            true => Ok(Some((head, body))),
            false => Err(RemoteError::malformed("the response has another range than requested")),
        }
    }

    /// Uploads an object whose `body` has exactly `length` bytes.
    ///
    /// # Errors
    /// Returns an error if the request fails.
    pub async fn put_object(
        &self,
        key: &str,
        headers: HeaderMap,
        body: OutboundBody,
        length: u64,
    ) -> Result<Written, RemoteError> {
        let request = S3Request::new(Method::PUT, key).headers(headers).body(body, length);
        Ok(Written::of(check_origin(&self.execute(request).await?)?))
    }

    /// Deletes an object or one version. Deleting a key that does not exist succeeds.
    ///
    /// # Errors
    /// Returns an error if the request fails.
    #[boxed]
    pub async fn delete_object(
        &self,
        key: &str,
        version_id: Option<&str>,
    ) -> Result<Written, RemoteError> {
        let request = S3Request::new(Method::DELETE, key).optional_query("versionId", version_id);
        match self.exchange(request).await {
            Ok(it)
                if it.status == StatusCode::NO_CONTENT || it.headers.contains_key(REQUEST_ID) =>
            {
                Ok(Written::of(&it.headers))
            }
            Ok(_) => Err(RemoteError::foreign()),
            Err(error) if error.is_missing_object() => Ok(Written::default()),
            Err(error) => Err(error),
        }
    }

    /// Starts a multipart upload and returns its ID.
    ///
    /// # Errors
    /// Returns an error if the request fails.
    pub async fn create_upload(
        &self,
        key: &str,
        headers: HeaderMap,
    ) -> Result<String, RemoteError> {
        let request = S3Request::new(Method::POST, key).query("uploads", "").headers(headers);
        let (_, result) = self.document(request, "InitiateMultipartUploadResult").await?;
        Ok(result.required("UploadId")?.to_owned())
    }

    /// Uploads the part `number`, whose `body` has exactly `length` bytes.
    ///
    /// # Errors
    /// Returns an error if the request fails.
    #[boxed]
    pub async fn upload_part(
        &self,
        key: &str,
        (upload_id, number): (&str, u32),
        headers: HeaderMap,
        body: OutboundBody,
        length: u64,
    ) -> Result<RemotePart, RemoteError> {
        let request = S3Request::new(Method::PUT, key)
            .query("partNumber", &number.to_string())
            .query("uploadId", upload_id)
            .headers(headers)
            .body(body, length);
        let etag = Written::of(check_origin(&self.execute(request).await?)?).etag;
        Ok(RemotePart { number, etag, size: length })
    }

    /// Returns all parts that a multipart upload has received.
    ///
    /// # Errors
    /// Returns an error if a request fails. The code is `NoSuchUpload` if the upload has ended.
    #[boxed]
    pub async fn list_parts(
        &self,
        key: &str,
        upload_id: &str,
    ) -> Result<Vec<RemotePart>, RemoteError> {
        let invalid = || RemoteError::malformed("the list of parts is invalid");
        let mut parts: Vec<RemotePart> = Vec::new();
        loop {
            let marker = parts.last().map(|part| part.number.to_string());
            let request = S3Request::new(Method::GET, key)
                .query("uploadId", upload_id)
                .optional_query("part-number-marker", marker.as_deref());
            let (_, page) = self.document(request, "ListPartsResult").await?;
            let before = parts.len();
            for part in page.all("Part") {
                parts.push(RemotePart {
                    number: part.required("PartNumber")?.parse().map_err(|_| invalid())?,
                    etag: unquote(part.required("ETag")?).chars().take(128).collect(),
                    size: part.required("Size")?.parse().map_err(|_| invalid())?,
                });
            }
            if !is_truncated(&page)? {
                return Ok(parts);
            }
            if parts.len() == before || parts.len() > PARTS_MAX {
                return Err(invalid());
            }
        }
    }

    /// Completes a multipart upload from `parts`, which must be in ascending order.
    ///
    /// # Errors
    /// Returns an error if the request fails.
    #[boxed]
    pub async fn complete_upload(
        &self,
        key: &str,
        upload_id: &str,
        parts: &[RemotePart],
        headers: HeaderMap,
    ) -> Result<Written, RemoteError> {
        let mut document = Xml::default();
        document.open("CompleteMultipartUpload");
        for RemotePart { number, etag, .. } in parts {
            document.open("Part").value("PartNumber", number).etag(etag).close();
        }
        let request = S3Request::new(Method::POST, key)
            .query("uploadId", upload_id)
            .headers(headers)
            .stall_timeout(COMPLETION_TIMEOUT)
            .bytes(document.into_bytes());
        let (headers, result) = self.document(request, "CompleteMultipartUploadResult").await?;
        Ok(Written { etag: unquote(result.required("ETag")?), ..Written::of(&headers) })
    }

    /// Aborts a multipart upload. Aborting an upload that has ended succeeds.
    ///
    /// # Errors
    /// Returns an error if the request fails.
    #[boxed]
    pub async fn abort_upload(&self, key: &str, upload_id: &str) -> Result<(), RemoteError> {
        match self.execute(S3Request::new(Method::DELETE, key).query("uploadId", upload_id)).await {
            Err(error) if error.code() != "NoSuchUpload" => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the tags of an object or of one version.
    ///
    /// # Errors
    /// Returns an error if the request fails.
    #[boxed]
    pub async fn get_tags(
        &self,
        key: &str,
        version_id: Option<&str>,
    ) -> Result<Vec<(String, String)>, RemoteError> {
        let request = S3Request::new(Method::GET, key)
            .query("tagging", "")
            .optional_query("versionId", version_id);
        let (_, tagging) = self.document(request, "Tagging").await?;
        let tags = tagging.all("TagSet").flat_map(|set| set.all("Tag"));
        tags.map(|tag| {
            let value = tag.text_of("Value").unwrap_or_default();
            Ok((tag.required("Key")?.to_owned(), value.to_owned()))
        })
        .collect()
    }

    /// Replaces the tags of an object or of one version. An empty list removes all tags.
    ///
    /// # Errors
    /// Returns an error if the request fails.
    #[boxed]
    pub async fn put_tags(
        &self,
        key: &str,
        version_id: Option<&str>,
        tags: &[(String, String)],
    ) -> Result<(), RemoteError> {
        let mut document = Xml::default();
        document.open("Tagging").open("TagSet");
        for (name, value) in tags {
            document.open("Tag").text("Key", name).text("Value", value).close();
        }
        let request = match tags.is_empty() {
            true => S3Request::new(Method::DELETE, key),
            false => S3Request::new(Method::PUT, key).bytes(document.into_bytes()),
        };
        let request = request.query("tagging", "").optional_query("versionId", version_id);
        self.execute(request).await.map(drop)
    }
}
