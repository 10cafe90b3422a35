//! The requests that restore one key. Each write is conditional on the state in the listing.

use std::time::Duration;

use http::{HeaderMap, HeaderValue, Method};

use quorate_base::types::SortedMap;
use quorate_network::client::encode_component;
use quorate_network::client::s3::{RemoteError, RemotePart, RemoteVersion, S3Client, S3Request};

use super::history::History;

/// The metadata by which a second run recognizes a restored copy.
const MARK: &str = "x-amz-meta-quorate-restored";
const ENCRYPTION: &str = "x-amz-server-side-encryption";
const CLASS: &str = "x-amz-storage-class";
/// The header with an archive class, which [`CLASS`] reports as `GLACIER_IR`.
const ARCHIVE_CLASS: &str = "x-quorate-storage-class";
/// The prefixes of the headers that a copy takes from its source.
const PRESERVED: [&str; 10] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-meta-",
    "x-minio-meta-",
    ENCRYPTION,
    "x-amz-website-redirect-location",
];
const PARTS_MAX: u64 = 10_000;
const COPY_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Returns the value of [`MARK`]. It names the replaced version too, so it becomes invalid if a
/// client carries the metadata over to a later write.
fn mark(source: &RemoteVersion, replaced: &str) -> String {
    format!("{} over {replaced}", source.version_id)
}

fn read(method: Method, version: &RemoteVersion) -> S3Request {
    S3Request::new(method, &version.object.key).query("versionId", &version.version_id)
}

fn replace(method: Method, current: &RemoteVersion) -> S3Request {
    let request = S3Request::new(method, &current.object.key);
    match current.is_delete_marker {
        true => request.header("if-none-match", "*"),
        false => request.header("if-match", format!("\"{}\"", current.object.etag)),
    }
}

/// Returns the headers of a version, or `None` if reading it needs the client's key (SSE-C).
pub(super) async fn head(
    client: &S3Client,
    version: &RemoteVersion,
) -> Result<Option<HeaderMap>, RemoteError> {
    match client.execute(read(Method::HEAD, version)).await {
        Err(error) if error.status() == Some(400) => {
            // A response to HEAD has no error code, and an expired session or a deleted KMS key has
            // the same status.
            let probe = read(Method::GET, version).header("range", "bytes=0-0");
            match client.execute(probe).await {
                Err(cause) if cause.code() == "InvalidRequest" => Ok(None),
                Err(cause) => Err(cause),
                Ok(_) => Err(error),
            }
        }
        result => result.map(Some),
    }
}

/// Returns whether the current version is a copy of `source` from an earlier run.
pub(super) async fn is_restored(
    client: &S3Client,
    history: &History,
    source: &RemoteVersion,
) -> Result<bool, RemoteError> {
    let History { current, replaced: Some(replaced), .. } = history else { return Ok(false) };
    if current.is_delete_marker || current.object.size != source.object.size {
        return Ok(false);
    }
    let headers = head(client, current).await?.unwrap_or_default();
    let etags = [&current.object.etag, &source.object.etag];
    let are_digests = !headers.contains_key(ENCRYPTION) && etags.iter().all(|it| !it.contains('-'));
    let is_marked = headers.get(MARK).is_some_and(|it| *it == mark(source, replaced));
    Ok(is_marked && (!are_digests || etags[0] == etags[1]))
}

/// Hides `current` behind a delete marker.
pub(super) async fn add_delete_marker(
    client: &S3Client,
    current: &RemoteVersion,
) -> Result<(), RemoteError> {
    client.execute(replace(Method::DELETE, current)).await.map(drop)
}

/// A server-side copy of `source` on top of `current`.
pub(super) struct VersionCopy<'a> {
    pub(super) client: &'a S3Client,
    pub(super) source: &'a RemoteVersion,
    pub(super) current: &'a RemoteVersion,
    pub(super) part_size: u64,
}

impl VersionCopy<'_> {
    /// Makes the copy. `stored` has the headers of the source.
    pub(super) async fn run(&self, stored: &HeaderMap) -> Result<(), RemoteError> {
        let mut request = S3Request::bucket(Method::PUT);
        for (name, value) in stored {
            if PRESERVED.iter().any(|prefix| name.as_str().starts_with(prefix)) {
                request.headers.append(name, value.clone());
            }
        }
        // A response omits `STANDARD`, but a copy without a class gets the bucket's default class.
        let class = stored.get(ARCHIVE_CLASS).or_else(|| stored.get(CLASS)).cloned();
        request.headers.insert(CLASS, class.unwrap_or(HeaderValue::from_static("STANDARD")));
        for (name, grantees) in self.grants().await? {
            request = request.header(&name, grantees.join(","));
        }
        let mut headers = request.header(MARK, mark(self.source, &self.current.version_id)).headers;
        match self.write(headers.clone()).await {
            // Without the mark, a second run merely copies the version again.
            Err(error) if error.code() == "MetadataTooLarge" => {
                headers.remove(MARK);
                self.write(headers).await
            }
            result => result,
        }
    }

    /// Returns the grantees of the source by header, or nothing if it has the default ACL.
    async fn grants(&self) -> Result<SortedMap<String, Vec<String>>, RemoteError> {
        let request = read(Method::GET, self.source).query("acl", "");
        let (_, acl) = self.client.document(request, "AccessControlPolicy").await?;
        let owner = acl.all("Owner").find_map(|it| it.text_of("ID"));
        let (mut grants, mut is_private) = (SortedMap::<String, Vec<String>>::new(), true);
        for grant in acl.all("AccessControlList").flat_map(|it| it.all("Grant")) {
            let permission = grant.required("Permission")?.to_ascii_lowercase().replace('_', "-");
            for grantee in grant.all("Grantee") {
                is_private &= grantee.text_of("ID") == owner;
                let grantee = match grantee.text_of("ID") {
                    Some(id) => format!("id=\"{id}\""),
                    None => format!("uri=\"{}\"", grantee.required("URI")?),
                };
                grants.entry(format!("x-amz-grant-{permission}")).or_default().push(grantee);
            }
        }
        Ok(if is_private { SortedMap::new() } else { grants })
    }

    fn with_source(&self, request: S3Request) -> S3Request {
        let (bucket, key) = (self.client.bucket(), encode_component(&self.source.object.key));
        let source = format!("{bucket}/{key}?versionId={}", self.source.version_id);
        request.header("x-amz-copy-source", source).stall_timeout(COPY_TIMEOUT)
    }

    async fn write(&self, headers: HeaderMap) -> Result<(), RemoteError> {
        let (client, key) = (self.client, &self.source.object.key);
        if self.source.object.size <= self.part_size {
            let request = self.with_source(replace(Method::PUT, self.current)).headers(headers);
            let request = request.header("x-amz-metadata-directive", "REPLACE");
            return client.document(request, "CopyObjectResult").await.map(drop);
        }
        let tags = client.get_tags(key, Some(&self.source.version_id)).await?;
        let encode = |(name, value): &(String, String)| {
            format!("{}={}", encode_component(name), encode_component(value))
        };
        let mut request = S3Request::bucket(Method::POST).headers(headers);
        if !tags.is_empty() {
            request = request
                .header("x-amz-tagging", tags.iter().map(encode).collect::<Vec<_>>().join("&"));
        }
        let upload = client.create_upload(key, request.headers).await?;
        let result = self.copy_parts(&upload).await;
        if result.is_err() {
            // The first error is the one to report.
            drop(client.abort_upload(key, &upload).await);
        }
        result
    }

    async fn copy_parts(&self, upload: &str) -> Result<(), RemoteError> {
        let (key, total) = (&self.source.object.key, self.source.object.size);
        let (part_size, mut parts) = (self.part_size.max(total.div_ceil(PARTS_MAX)), Vec::new());
        for (number, index) in (1_u32..).zip(0..total.div_ceil(part_size)) {
            let start = index * part_size;
            let size = part_size.min(total - start);
            let request = self
                .with_source(S3Request::new(Method::PUT, key))
                .query("partNumber", &number.to_string())
                .query("uploadId", upload)
                .header("x-amz-copy-source-range", format!("bytes={start}-{}", start + size - 1));
            let (_, result) = self.client.document(request, "CopyPartResult").await?;
            parts.push(RemotePart {
                number,
                etag: result.required("ETag")?.replace('"', ""),
                size,
            });
        }
        let condition = replace(Method::POST, self.current).headers;
        self.client.complete_upload(key, upload, &parts, condition).await.map(drop)
    }
}
