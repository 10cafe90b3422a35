//! ListObjectsV2 and ListObjectVersions on a remote bucket.
//!
//! Listings request URL encoding, because XML cannot carry every key. Keys are decoded only if the
//! response confirms the encoding, because some endpoints ignore the request.

use http::Method;

use quorate_macros::boxed;

use crate::signature::percent;
use quorate_base::env::UnixMillis;
use quorate_base::types::{Dated, Lifetime};

use super::error::RemoteError;
use super::objects::unquote;
use super::xml::XmlElement;
use super::{S3Client, S3Request};

/// Parameters of ListObjectsV2.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListQuery<'a> {
    /// Prefix of the listed keys.
    pub prefix: &'a str,
    /// Delimiter that groups keys into common prefixes.
    pub delimiter: Option<&'a str>,
    /// Key after which the listing starts.
    pub start_after: Option<&'a str>,
    /// [`ObjectPage::next`] of the previous page.
    pub continuation: Option<&'a str>,
    /// Maximum number of entries. The endpoint's default is usually 1,000.
    pub max_keys: Option<usize>,
}

/// Object in a remote listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteObject {
    /// Decoded key.
    pub key: String,
    /// Size in bytes.
    pub size: u64,
    /// ETag without quotes.
    pub etag: String,
    /// Modification time.
    pub last_modified: UnixMillis,
    /// Storage class, if the endpoint reports one.
    pub storage_class: Option<String>,
}

/// Page of ListObjectsV2.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectPage {
    /// Objects in the endpoint's order, which S3 defines as ascending by UTF-8 bytes.
    pub objects: Vec<RemoteObject>,
    /// Decoded common prefixes.
    pub common_prefixes: Vec<String>,
    /// Continuation token, or `None` on the last page.
    pub next: Option<String>,
}

/// Version or delete marker in a remote listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteVersion {
    /// Key and attributes. A delete marker has the size zero and an empty ETag.
    pub object: RemoteObject,
    /// Version ID.
    pub version_id: String,
    /// Whether this is the current version of its key.
    pub is_latest: bool,
    /// Whether this is a delete marker.
    pub is_delete_marker: bool,
}

/// Page of ListObjectVersions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionPage {
    /// Versions and delete markers in document order.
    pub versions: Vec<RemoteVersion>,
    /// Key marker and version ID marker of the next page, or `None` on the last page.
    pub next: Option<(String, String)>,
}

/// Version in a listing, with the times that a Quorate backup adds.
#[derive(Clone, Debug)]
pub struct BackedUpVersion {
    /// The version or delete marker.
    pub version: RemoteVersion,
    /// Its creation and deletion at the source.
    pub lifetime: Lifetime,
}

/// Page of [`S3Client::list_lifetimes`].
#[derive(Clone, Debug, Default)]
pub struct HistoryPage {
    /// Versions and delete markers in document order.
    pub versions: Vec<BackedUpVersion>,
    /// Start of the next page, or `None` on the last page.
    pub next: Option<(String, String)>,
}

impl S3Client {
    /// Returns one page of the bucket's current objects.
    ///
    /// # Errors
    /// Returns an error if the request fails or the listing is invalid.
    #[boxed]
    pub async fn list_objects(&self, query: ListQuery<'_>) -> Result<ObjectPage, RemoteError> {
        match &self.archive {
            Some(view) => self.list_archived(view, query).await,
            None => self.list_current(query).await,
        }
    }

    async fn list_current(&self, query: ListQuery<'_>) -> Result<ObjectPage, RemoteError> {
        let request = S3Request::bucket(Method::GET)
            .query("list-type", "2")
            .query("encoding-type", "url")
            .query("prefix", query.prefix)
            .optional_query("delimiter", query.delimiter)
            .optional_query("start-after", query.start_after)
            .optional_query("continuation-token", query.continuation)
            .optional_query("max-keys", query.max_keys.map(|keys| keys.to_string()).as_deref());
        let page = object_page(&self.document(request, "ListBucketResult").await?.1)?;
        match page.next.is_some() && page.next.as_deref() == query.continuation {
            true => Err(RemoteError::malformed("the continuation token did not advance")),
            false => Ok(page),
        }
    }

    /// Returns one page of the versions under `prefix`. `after` is [`VersionPage::next`] of the
    /// previous page.
    ///
    /// # Errors
    /// Returns an error if the request fails or the listing is invalid.
    #[boxed]
    pub async fn list_versions(
        &self,
        prefix: &str,
        after: Option<&(String, String)>,
    ) -> Result<VersionPage, RemoteError> {
        Ok(self.list_history(prefix, after).await?.0)
    }

    /// Works like [`S3Client::list_versions`] with the prefix, delimiter, start and size of `query`, and
    /// also returns the common prefixes. The continuation is the version ID marker.
    ///
    /// # Errors
    /// Returns an error if the request fails or the listing is invalid.
    #[boxed]
    pub async fn list_grouped_versions(
        &self,
        query: ListQuery<'_>,
    ) -> Result<(VersionPage, Vec<String>), RemoteError> {
        let request = S3Request::bucket(Method::GET)
            .query("versions", "")
            .query("encoding-type", "url")
            .query("prefix", query.prefix)
            .optional_query("delimiter", query.delimiter)
            .optional_query("key-marker", query.start_after)
            .optional_query("version-id-marker", query.continuation.filter(|id| !id.is_empty()))
            .optional_query("max-keys", query.max_keys.map(|keys| keys.to_string()).as_deref());
        let (_, root) = self.document(request, "ListVersionsResult").await?;
        let prefixes =
            root.all("CommonPrefixes").map(|entry| key(&root, entry.required("Prefix")?));
        Ok((version_page(&root)?, prefixes.collect::<Result<_, _>>()?))
    }

    /// Works like [`S3Client::list_versions`], and also returns for each version the time at which it
    /// was deleted, if a Quorate backup has retained it.
    ///
    /// # Errors
    /// Returns an error if the request fails or the listing is invalid.
    #[boxed]
    pub async fn list_history(
        &self,
        prefix: &str,
        after: Option<&(String, String)>,
    ) -> Result<(VersionPage, Vec<Option<UnixMillis>>), RemoteError> {
        let HistoryPage { versions, next } = self.list_lifetimes(prefix, after).await?;
        let deletion = |it: &BackedUpVersion| {
            let deleted = it.lifetime.deleted.filter(|_| !it.version.is_latest)?;
            Some(UnixMillis(deleted.stated * 1_000))
        };
        let deletions = versions.iter().map(deletion).collect();
        let versions = versions.into_iter().map(|it| it.version).collect();
        Ok((VersionPage { versions, next }, deletions))
    }

    /// Works like [`S3Client::list_versions`], and also returns the lifetime of each version.
    ///
    /// # Errors
    /// Returns an error if the request fails or the listing is invalid.
    #[boxed]
    pub async fn list_lifetimes(
        &self,
        prefix: &str,
        after: Option<&(String, String)>,
    ) -> Result<HistoryPage, RemoteError> {
        let stored = self.archive.as_ref().map(|view| view.prefix(prefix));
        self.list_names(stored.as_deref().unwrap_or(prefix), after).await
    }

    /// Lists the versions whose stored names start with `prefix`.
    #[boxed]
    pub(super) async fn list_names(
        &self,
        prefix: &str,
        after: Option<&(String, String)>,
    ) -> Result<HistoryPage, RemoteError> {
        let version = after.map(|(_, version)| version.as_str()).filter(|id| !id.is_empty());
        let request = S3Request::bucket(Method::GET)
            .query("versions", "")
            .query("encoding-type", "url")
            .query("prefix", prefix)
            .optional_query("key-marker", after.map(|(key, _)| key.as_str()))
            .optional_query("version-id-marker", version);
        let (_, root) = self.document(request, "ListVersionsResult").await?;
        let (page, mut versions) = (version_page(&root)?, Vec::new());
        if page.next.is_some() && page.next.as_ref() == after {
            return Err(RemoteError::malformed("the key marker did not advance"));
        }
        for (mut version, entry) in page.versions.into_iter().zip(version_entries(&root)) {
            if self.archive.as_ref().is_none_or(|view| view.reveal(&mut version.object.key)) {
                let lifetime = lifetime(entry, version.object.last_modified.0 / 1_000)?;
                versions.push(BackedUpVersion { version, lifetime });
            }
        }
        Ok(HistoryPage { versions, next: page.next })
    }
}

fn lifetime(entry: &XmlElement, written: u64) -> Result<Lifetime, RemoteError> {
    let second = |name| entry.text_of(name).map(|it| date(it).map(|it| it.0 / 1_000)).transpose();
    let dated = |stated, arrived: Option<u64>| Dated { stated, arrived: arrived.unwrap_or(stated) };
    let deletion_arrived = second("QuorateDeletionArrived")?;
    let absence = second("QuorateAbsentFrom")?.zip(second("QuorateAbsentUntil")?);
    Ok(Lifetime {
        absence: absence.map(Into::into),
        created: dated(written, second("QuorateArrived")?),
        deleted: second("QuorateDeleted")?.map(|stated| dated(stated, deletion_arrived)),
    })
}

pub(super) fn object_page(root: &XmlElement) -> Result<ObjectPage, RemoteError> {
    let objects = root.all("Contents").map(|entry| object(root, entry));
    let prefixes = root.all("CommonPrefixes").map(|entry| key(root, entry.required("Prefix")?));
    let next = match is_truncated(root)? {
        true => Some(root.required("NextContinuationToken")?.to_owned()),
        false => None,
    };
    Ok(ObjectPage {
        objects: objects.collect::<Result<_, _>>()?,
        common_prefixes: prefixes.collect::<Result<_, _>>()?,
        next,
    })
}

fn version_entries(root: &XmlElement) -> impl Iterator<Item = &XmlElement> {
    root.children.iter().filter(|entry| matches!(entry.name.as_str(), "Version" | "DeleteMarker"))
}

pub(super) fn version_page(root: &XmlElement) -> Result<VersionPage, RemoteError> {
    let mut versions = Vec::new();
    for entry in version_entries(root) {
        versions.push(RemoteVersion {
            object: object(root, entry)?,
            version_id: entry.required("VersionId")?.to_owned(),
            is_latest: entry.text_of("IsLatest") == Some("true"),
            is_delete_marker: entry.name == "DeleteMarker",
        });
    }
    let version = root.text_of("NextVersionIdMarker").unwrap_or_default();
    let next = match is_truncated(root)? {
        true => Some((key(root, root.required("NextKeyMarker")?)?, version.to_owned())),
        false => None,
    };
    Ok(VersionPage { versions, next })
}

pub(super) fn is_truncated(root: &XmlElement) -> Result<bool, RemoteError> {
    let text = root.required("IsTruncated")?;
    text.trim().parse().map_err(|_| RemoteError::malformed("IsTruncated is not a boolean"))
}

fn key(root: &XmlElement, text: &str) -> Result<String, RemoteError> {
    match root.text_of("EncodingType") {
        // Amazon S3 encodes a space as a plus sign.
        Some("url") => percent::decode_query(text)
            .map_err(|_| RemoteError::malformed("a key is not URL-encoded UTF-8")),
        _ => Ok(text.to_owned()),
    }
}

fn date(text: &str) -> Result<UnixMillis, RemoteError> {
    let millis = crate::signature::dates::parse_rfc3339(text.trim())
        .ok_or_else(|| RemoteError::malformed("a listed time is not a date"))?;
    Ok(UnixMillis(u64::try_from(millis).unwrap_or_default()))
}

fn object(root: &XmlElement, entry: &XmlElement) -> Result<RemoteObject, RemoteError> {
    let size = match entry.name.as_str() {
        "DeleteMarker" => Some(0),
        _ => entry.required("Size")?.trim().parse().ok(),
    };
    Ok(RemoteObject {
        key: key(root, entry.required("Key")?)?,
        size: size.ok_or_else(|| RemoteError::malformed("Size is not a number"))?,
        etag: unquote(entry.text_of("ETag").unwrap_or_default()),
        last_modified: date(entry.required("LastModified")?)?,
        storage_class: entry.text_of("StorageClass").map(str::to_owned),
    })
}
