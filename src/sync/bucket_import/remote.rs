//! Requests to the origin of one import. The origin is not trusted, so its metadata is checked
//! against the limits that apply to clients.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, HeaderValue, Method};
use http_body_util::BodyExt as _;

use quorate_base::env::{Clock, UnixMillis};
use quorate_base::types::{BucketId, Key, SortSmall};
use quorate_catalog::{
    CatalogError, Checksum, ChecksumAlgorithm, ChecksumKind, MANAGED_ALIAS, METADATA_PREFIXES,
    ObjectLock, OriginObject, is_migrating,
};
use quorate_network::client::outbound::OutboundBody;
use quorate_network::client::s3::{KMS_KEY_METADATA, RemoteError, RemoteHead, S3Client, S3Request};
use quorate_registry::BucketRecord;
use quorate_registry::settings::Tags;

use super::body::{EtagKind, OriginBody};
use super::copier::started;
use super::error::ImportError;
use crate::bucket_replication::{is_irregular_key, lacks_tagging};

/// The headers that are stored with an object, in addition to its user metadata.
const STORED_HEADERS: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-website-redirect-location",
];
/// Maximum total size of the stored headers, in bytes. Some stores allow more metadata than S3.
const HEADER_BYTES_MAX: usize = 16 << 10;
/// Maximum length of an ETag, in bytes.
const ETAG_BYTES_MAX: usize = 128;
/// Length of an ETag that MinIO has encrypted, in bytes.
const SEALED_ETAG_BYTES: usize = 96;
/// Maximum number of parts of an object.
const PARTS_MAX: usize = 10_000;
/// Number of part sizes that are requested concurrently.
const CONCURRENT_PART_REQUESTS: usize = 8;
/// The header that reports server-side encryption.
const ENCRYPTION_HEADER: &str = "x-amz-server-side-encryption";
/// The error codes with which MinIO rejects a name that it cannot store.
const UNSTORABLE_NAME_CODES: [&str; 2] = ["XMinioInvalidObjectName", "XMinioInvalidResourceName"];

/// Returns the `User-Agent` of the requests that import into `bucket`. A bucket recognizes by it
/// that it has been named as its own origin.
#[must_use]
pub fn importer_agent(bucket: BucketId) -> String {
    format!("Quorate-Import/{bucket}")
}

pub(super) fn is_unstorable_name(error: &RemoteError) -> bool {
    UNSTORABLE_NAME_CODES.contains(&error.code())
}

pub(super) fn malformed(problem: &str) -> ImportError {
    RemoteError::Malformed(problem.to_owned()).into()
}

fn if_match(etag: &str) -> HeaderMap {
    let value = HeaderValue::from_str(&format!("\"{etag}\"")).ok();
    value.map(|value| (http::header::IF_MATCH, value)).into_iter().collect()
}

/// Returns the number of parts that a multipart ETag states.
fn part_count(etag: &str) -> Option<usize> {
    etag.split_once('-')?.1.parse().ok().filter(|count| (2..=PARTS_MAX).contains(count))
}

fn checksum_header(algorithm: ChecksumAlgorithm) -> String {
    format!("x-amz-checksum-{algorithm:?}").to_ascii_lowercase()
}

/// Returns the checksums in `head` that are not marked as composite.
fn checksums_of(head: &RemoteHead) -> Vec<Checksum> {
    let checksum = |algorithm: ChecksumAlgorithm| {
        let name = checksum_header(algorithm);
        // A composite checksum ends with the number of parts, which Base64 cannot contain.
        let is_whole = head.header("x-amz-checksum-type") != Some("COMPOSITE");
        let value =
            head.header(&name).filter(|it| is_whole && !it.contains('-') && it.len() <= 88)?;
        Some(Checksum { algorithm, kind: ChecksumKind::FullObject, value: value.to_owned() })
    };
    ChecksumAlgorithm::ALL.into_iter().filter_map(checksum).collect()
}

/// Returns whether only the data shows if a checksum is composite. Garage marks neither type.
fn is_checksum_ambiguous(head: &RemoteHead) -> bool {
    head.etag.contains('-') && head.header("x-amz-checksum-type").is_none()
}

/// Adds the tags, and selects the stored headers and the lock from all headers by lower-case name.
/// An attribute that cannot be kept becomes a defect.
pub fn with_attributes<'a>(
    mut object: OriginObject,
    all: &mut dyn Iterator<Item = (&'a str, &'a [u8])>,
    tags: Vec<(String, String)>,
) -> OriginObject {
    let is_kept =
        |name: &str| STORED_HEADERS.contains(&name) || is_user_metadata(name) || is_lock(name);
    let mut headers: Vec<(String, String)> = Vec::new();
    for (name, value) in all.filter(|it| is_kept(it.0)) {
        // Stored headers have one character for each byte.
        let text = value.iter().copied().map(char::from);
        match headers.last_mut().filter(|it| it.0 == name) {
            Some((_, values)) => values.extend(std::iter::once(',').chain(text)),
            None => headers.push((name.to_owned(), text.collect())),
        }
    }
    // A PUT rejects any other redirect, and so does the receiver of a replica.
    headers.retain(|(name, value)| {
        name != "x-amz-website-redirect-location"
            || ["/", "http://", "https://"].iter().any(|prefix| value.starts_with(prefix))
    });
    headers.sort_small();
    // MinIO stores empty values for a retention that was removed.
    let mut lock: Vec<_> = headers.extract_if(.., |it| is_lock(&it.0)).collect();
    lock.retain(|(_, value)| !value.is_empty());
    lock.iter_mut().for_each(|(_, value)| value.make_ascii_uppercase());
    if ObjectLock::of_headers(&lock).is_none() {
        object.defects.push("its object lock is malformed".to_owned());
    }
    let bytes: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > HEADER_BYTES_MAX {
        object
            .defects
            .push(format!("it has {bytes} bytes of metadata; the limit is {HEADER_BYTES_MAX}"));
        headers.retain(|(name, value)| !is_user_metadata(name) && value.len() <= 1 << 10);
    }
    object.headers.extend(headers.into_iter().chain(lock));
    match Tags::imported(tags) {
        Ok(tags) => object.tags = tags,
        Err(error) => object.defects.push(format!("it has an invalid tag: {error}")),
    }
    object
}

fn is_user_metadata(header: &str) -> bool {
    METADATA_PREFIXES.iter().any(|prefix| header.starts_with(prefix))
}

fn is_lock(header: &str) -> bool {
    header.starts_with("x-amz-object-lock-")
}

/// Fails if a copy of `object` would lack an attribute, on which a restriction may depend.
pub(super) fn intact(object: OriginObject) -> Result<OriginObject, ImportError> {
    match object.defects.is_empty() {
        true => Ok(object),
        false => Err(ImportError::Defective(object.defects.join(", and "))),
    }
}

/// Returns the object that `head` describes, without parts.
pub(super) fn object_of(
    head: &RemoteHead,
    tags: Vec<(String, String)>,
) -> Result<OriginObject, ImportError> {
    let is_token = head.etag.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"');
    if head.etag.is_empty() || head.etag.len() > ETAG_BYTES_MAX || !is_token {
        return Err(malformed("the ETag is missing, too long or malformed"));
    }
    let modified = head.last_modified.ok_or_else(|| malformed("Last-Modified is missing"))?;
    // MinIO fails to decrypt the ETag of an encrypted folder object, except in listings.
    let etag = match (head.size, head.etag.len()) {
        (0, SEALED_ETAG_BYTES) => hex::encode(quorate_base::codec::Md5::default().finish()),
        _ => head.etag.clone(),
    };

    let object = OriginObject {
        checksums: if is_checksum_ambiguous(head) { Vec::new() } else { checksums_of(head) },
        is_encrypted: head.header(ENCRYPTION_HEADER).is_some(),
        ..OriginObject::listed(head.size, etag, modified)
    };
    let mut headers = head.headers.iter().map(|(name, it)| (name.as_str(), it.as_bytes()));
    Ok(with_attributes(object, &mut headers, tags))
}

/// Adds a composite checksum, which only a migration keeps.
fn add_composite_checksum(object: &mut OriginObject, head: &RemoteHead) {
    for algorithm in ChecksumAlgorithm::ALL {
        let value = head
            .header(&checksum_header(algorithm))
            .filter(|it| it.contains('-') && it.len() <= 96);
        let composite = |value: &str| Checksum {
            algorithm,
            kind: ChecksumKind::Composite,
            value: value.to_owned(),
        };
        object.checksums.extend(value.map(composite));
    }
}

/// Returns whether the ETag of `object` can be computed from its data. With SSE-S3, that holds for
/// a single part in all stores, but not for several parts in MinIO.
fn etag_kind(head: &RemoteHead, object: &OriginObject) -> EtagKind {
    let digest = object.etag.split_once('-').map_or(object.etag.as_str(), |(digest, _)| digest);
    let is_md5 = digest.len() == 32 && digest.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_computable = match head.header(ENCRYPTION_HEADER) {
        None if !object.parts.is_empty() => true,
        None | Some("AES256") => digest == object.etag,
        Some(_) => false,
    };
    if is_md5 && is_computable { EtagKind::Digest } else { EtagKind::Opaque }
}

/// The origin of one import. It is cheap to clone.
#[derive(Clone)]
pub(super) struct RemoteOrigin(pub(super) S3Client);

impl RemoteOrigin {
    /// Returns the headers of an object, or `None` if the key does not exist.
    pub(super) async fn head(&self, key: &Key) -> Result<Option<RemoteHead>, ImportError> {
        if self.is_alias(key).await? {
            return Ok(None);
        }
        let request = S3Request::new(Method::HEAD, key.as_str());
        Ok(match self.0.read_stored(request.header("x-amz-checksum-mode", "ENABLED")).await {
            Ok(response) => Some(RemoteHead::of(response.into_parts().0.headers)?),
            // Only the error code of a GET distinguishes a missing key from a missing bucket.
            Err(error) if matches!(error.status(), Some(400 | 404)) => {
                let head = self.get(key, HeaderMap::new()).await?.map(|(head, _)| head);
                // SeaweedFS answers a GET of a directory with an empty body.
                head.filter(|head| head.size > 0 || error.status() == Some(400))
            }
            Err(error) => return Err(error.into()),
        })
    }

    /// Returns all attributes of an object, or `None` if the key does not exist.
    pub(super) async fn describe(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<OriginObject>, ImportError> {
        let Some(head) = self.head(key).await? else { return Ok(None) };
        self.complete(bucket, key, &head).await.map(Some)
    }

    /// Returns the object of `head` with its tags, and with the lock that `bucket` can store.
    pub(super) async fn complete(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        head: &RemoteHead,
    ) -> Result<OriginObject, ImportError> {
        // Some stores never send the count, and S3 omits it if the caller may not read the tags.
        let has_tags = head.header("x-amz-tagging-count") != Some("0");
        let tags = if has_tags { self.tags(key).await? } else { Vec::new() };
        let mut head = head.clone();
        if bucket.lock.is_some() {
            self.complete_lock((key.as_str(), &head.etag), &mut head.headers).await?;
        }
        let mut object = object_of(&head, tags)?;
        // Only a backup may choose among this cluster's keys.
        object.headers.retain(|(name, _)| self.0.is_archive() || name != KMS_KEY_METADATA);
        // SSE-KMS also keeps anonymous readers out, so a migration must not turn it into SSE-S3.
        let uses_kms = head.header(ENCRYPTION_HEADER).is_some_and(|it| it.starts_with("aws:kms"));
        if uses_kms && is_migrating(bucket) {
            let id = head.header("x-amz-server-side-encryption-aws-kms-key-id");
            object
                .headers
                .push((KMS_KEY_METADATA.to_owned(), id.unwrap_or(MANAGED_ALIAS).to_owned()));
        }
        if bucket.lock.is_some() {
            return Ok(object);
        }
        let lock: Vec<_> = object.headers.extract_if(.., |it| is_lock(&it.0)).collect();
        let lock = ObjectLock::of_headers(&lock).unwrap_or_default();
        // The locks of an archive protect the backup, and not the original.
        if !self.0.is_archive() && lock.check_deletion(<_>::default(), started(bucket)).is_err() {
            object.defects.push("it is locked, but the bucket has no object lock".to_owned());
        }
        Ok(object)
    }

    /// Returns whether the origin could answer for `key` only with the object of another key, such as
    /// `secret` for `/secret`. A client would otherwise escape a policy that names the other key.
    async fn is_alias(&self, key: &Key) -> Result<bool, ImportError> {
        // SeaweedFS stores no such key, although its listings can repeat the requested prefix.
        // A version comes from a listing of its exact key, which a delete marker may hide here.
        Ok(is_irregular_key(key.as_str())
            && !self.0.names_version()
            && (!Box::pin(self.lists_exactly(key.as_str())).await?
                || Box::pin(self.is_product(&["SeaweedFS"])).await))
    }

    async fn get(
        &self,
        key: &Key,
        mut headers: HeaderMap,
    ) -> Result<Option<(RemoteHead, OutboundBody)>, ImportError> {
        headers.insert("x-amz-checksum-mode", HeaderValue::from_static("ENABLED"));
        match self.0.get_object(key.as_str(), None, headers).await {
            Err(error) if is_unstorable_name(&error) => Ok(None),
            // This is a directory of SeaweedFS.
            Ok(Some((head, _))) if head.size == 0 && head.etag.is_empty() => Ok(None),
            result => Ok(result?),
        }
    }

    /// Returns the tags of an object. An origin without tagging has none.
    async fn tags(&self, key: &Key) -> Result<Vec<(String, String)>, ImportError> {
        match self.0.get_tags(key.as_str(), None).await {
            Err(error) if lacks_tagging(&error) || error.code() == "NoSuchTagSet" => Ok(Vec::new()),
            result => Ok(result?),
        }
    }

    /// Starts the download of a whole object, or returns `None` if the key does not exist.
    pub(super) async fn download(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        clock: Arc<dyn Clock>,
    ) -> Result<Option<(OriginObject, OriginBody)>, ImportError> {
        if self.is_alias(key).await? {
            return Ok(None);
        }
        let Some((mut head, mut body)) = self.get(key, HeaderMap::new()).await? else {
            return Ok(None);
        };
        let mut parts = Vec::new();
        if let Some(count) = part_count(&head.etag) {
            // The origin could close a response that stays unread while the parts are queried.
            drop(body);
            parts = self.part_sizes(key, &head, count).await?;
            let Some(again) = self.get(key, if_match(&head.etag)).await? else { return Ok(None) };
            if (&again.0.etag, again.0.size) != (&head.etag, head.size) {
                return Err(malformed("the object changed during the copy"));
            }
            (head, body) = again;
        }
        let mut object = OriginObject { parts, ..self.complete(bucket, key, &head).await? };
        if is_migrating(bucket) {
            add_composite_checksum(&mut object, &head);
        }
        let mut body = OriginBody::new(body, &object, etag_kind(&head, &object), clock);
        if is_checksum_ambiguous(&head) {
            body.expect_either_kind(checksums_of(&head));
        }
        Ok(Some((object, body)))
    }

    /// Returns the sizes of an object's `count` parts, or nothing if the origin does not know them.
    async fn part_sizes(
        &self,
        key: &Key,
        object: &RemoteHead,
        count: usize,
    ) -> Result<Vec<u64>, ImportError> {
        let size_of = |number: usize| async move {
            let request = S3Request::new(Method::HEAD, key.as_str());
            let request = request.query("partNumber", &number.to_string());
            let headers = match self.0.execute(request).await {
                Err(error) if matches!(error.status(), Some(400 | 416 | 501)) => return Ok(None),
                result => result?,
            };
            let number = |name: &str| headers.get(name)?.to_str().ok()?.parse::<u64>().ok();
            let is_part = number("x-amz-mp-parts-count") == Some(count as u64);
            Ok::<_, ImportError>(number("content-length").filter(|_| is_part))
        };
        let Some(first) = size_of(1).await? else { return Ok(Vec::new()) };
        let others = stream::iter(2..=count).map(size_of).buffered(CONCURRENT_PART_REQUESTS);
        let others: Vec<Option<u64>> = others.boxed().try_collect().await?;
        let sizes: Vec<u64> = std::iter::once(first).chain(others.into_iter().flatten()).collect();
        let total = sizes.iter().try_fold(0u64, |sum, size| sum.checked_add(*size));
        Ok(if sizes.len() == count && total == Some(object.size) { sizes } else { Vec::new() })
    }

    /// Streams a range of `object`, unless the origin has replaced it.
    pub(super) fn read(
        self,
        key: Key,
        object: &OriginObject,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, CatalogError>> {
        let (etag, mut headers) = (object.etag.clone(), if_match(&object.etag));
        // A service that decompresses the object ignores the range.
        if object.headers.iter().any(|(name, value)| name == "content-encoding" && value == "gzip")
        {
            headers.insert("accept-encoding", HeaderValue::from_static("gzip"));
        }
        let opened = async move {
            match self.0.get_object(key.as_str(), Some(range), headers).await? {
                Some((head, body)) if head.etag == etag => {
                    let broken = |error: Box<_>| ImportError::Corrupt(format!("{error}"));
                    Ok(body.into_data_stream().map_err(broken))
                }
                _ => Err(malformed("the object changed during the read")),
            }
        };
        stream::once(opened).try_flatten().map_err(CatalogError::from).boxed()
    }

    /// Returns whether the origin's `Server` header names one of these products.
    pub(super) async fn is_product(&self, names: &[&str]) -> bool {
        let headers = self.0.head_bucket().await.unwrap_or_default();
        let server =
            headers.get(http::header::SERVER).map(HeaderValue::as_bytes).unwrap_or_default();
        names.iter().any(|name| server.starts_with(name.as_bytes()))
    }

    /// Returns the object that has the name of a directory, if it has any data.
    pub(super) async fn directory_object(
        &self,
        name: &Key,
    ) -> Result<Option<OriginObject>, ImportError> {
        let head = match self.get(name, HeaderMap::new()).await {
            // A credential that is limited to a directory cannot read the name of that directory.
            Err(ImportError::Origin(error)) if error.status() == Some(403) => None,
            // The object may need a customer key. Its copy then reports the problem.
            Err(ImportError::Origin(error)) if error.status() == Some(400) => {
                return Ok(Some(OriginObject::listed(0, String::new(), UnixMillis(0))));
            }
            result => result?.map(|(head, _)| head).filter(|head| head.size > 0),
        };
        Ok(head
            .map(|it| OriginObject::listed(it.size, it.etag, it.last_modified.unwrap_or_default())))
    }

    /// Returns whether a GET of `key` yields at least one byte.
    pub(super) async fn has_data(&self, key: &str) -> Result<bool, ImportError> {
        let Some((_, mut body)) = self.0.get_object(key, None, HeaderMap::new()).await? else {
            return Ok(false);
        };
        Ok(matches!(body.frame().await, Some(Ok(_))))
    }
}
