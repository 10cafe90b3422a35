//! The versions in a source, whichever kind it is.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::Method;

use quorate_base::causality::HybridTime;
use quorate_base::env::{Clock, Tasks, UnixMillis};
use quorate_base::types::{Key, SortedMap};
use quorate_catalog::{CatalogError, OriginObject, OriginQuery, OriginVersion, VersionName};
use quorate_macros::boxed;
use quorate_network::client::outbound::{Connector, stream_body};
use quorate_network::client::s3::{ListQuery, S3Client, S3Request};
use quorate_registry::{BucketRecord, Target};

use super::ImportError;
use super::body::{EtagKind, OriginBody};
use super::directory::{Caller, Directory, Leftovers, Listed, StoredObject, StoredVersion, Visit};
use super::listing::common_prefix;
use super::remote::{RemoteOrigin, object_of};
use crate::target_clients::s3_client;

/// The number of versions at which a page of a pass ends.
const PASS_VERSIONS: usize = 500;

/// An opened source.
#[derive(Clone)]
pub struct Source(pub(super) Access);

#[derive(Clone)]
pub(super) enum Access {
    /// The map has the regions of the buckets that are not in that of the client.
    Server(Box<S3Client>, SortedMap<String, String>),
    Directory(Arc<dyn Directory>, Caller),
}

/// One bucket of a source.
#[derive(Clone)]
pub(super) enum SourceBucket {
    Unversioned(RemoteOrigin),
    Versioned(RemoteOrigin),
    Directory { directory: Arc<dyn Directory>, caller: Caller, name: String },
}

/// The place from which an object's data is read.
#[derive(Clone)]
pub(super) enum Data {
    /// The client names the object's version in every request.
    Remote(Box<RemoteOrigin>),
    Stored(Arc<dyn StoredObject>, Caller),
}

pub(super) struct SourceVersion {
    pub(super) id: String,
    pub(super) modified: UnixMillis,
    /// The object, or `None` for a delete marker.
    pub(super) object: Option<(Listed, Data)>,
}

/// The versions of one key, newest first.
#[derive(Default)]
pub(super) struct History {
    pub(super) versions: Vec<SourceVersion>,
    /// Whether the source serves the key, but does not list it.
    pub(super) is_hidden: bool,
    /// The number of drives that the weakest version of a directory survives.
    pub(super) spare: u8,
}

/// A page of keys with all their versions. A common prefix has no history.
#[derive(Default)]
pub(super) struct SourcePage {
    pub(super) entries: Vec<(Bytes, Option<History>)>,
    /// The position after which the next page starts, or `None` on the last page.
    pub(super) end: Option<Bytes>,
}

/// The keys that a listing shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Those whose current version is an object.
    Objects,
    /// All keys that have versions.
    Versions,
}

impl Source {
    /// Creates the client of a server.
    ///
    /// # Errors
    /// Returns an error if the target's address or certificates cannot be used.
    pub fn server(
        target: &Target,
        connector: &Arc<dyn Connector>,
        clock: &Arc<dyn Clock>,
    ) -> Result<Self, ImportError> {
        let client = s3_client(target, connector, clock);
        let client = client.map_err(|error| ImportError::Invalid(error.to_string()))?;
        Ok(Self(Access::Server(Box::new(client), SortedMap::new())))
    }

    /// Returns the source with the regions of its buckets.
    #[must_use]
    pub fn with_regions(self, regions: &SortedMap<String, String>) -> Self {
        match self.0 {
            Access::Server(client, _) => Self(Access::Server(client, regions.clone())),
            Access::Directory(..) => self,
        }
    }

    /// Wraps a directory, whose calls run on the blocking threads of `tasks`.
    pub fn directory(directory: Arc<dyn Directory>, tasks: Arc<dyn Tasks>) -> Self {
        Self(Access::Directory(directory, Caller::new(tasks)))
    }

    /// Returns the client for a bucket of a server.
    #[must_use]
    pub fn client(&self, bucket: &str) -> Option<S3Client> {
        self.bucket(bucket, Scope::Objects).remote().map(|origin| origin.0.clone())
    }

    /// Calls a directory on a blocking thread. A server yields the default value.
    pub(super) async fn call<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Directory) -> Result<T, ImportError> + Send + 'static,
    ) -> Result<T, ImportError> {
        match self.0.clone() {
            Access::Directory(directory, caller) => caller.call(move || work(&*directory)).await,
            Access::Server(..) => Ok(T::default()),
        }
    }

    /// Works like [`Directory::leftovers`] for any source.
    ///
    /// # Errors
    /// Returns an error if the directories cannot be read.
    #[boxed]
    pub async fn leftovers(&self, bucket: &str) -> Result<Leftovers, ImportError> {
        let bucket = bucket.to_owned();
        self.call(move |directory| directory.leftovers(&bucket)).await
    }

    /// Returns whether the source is a server that calls itself MinIO.
    #[boxed]
    pub async fn is_minio(&self) -> bool {
        let Some(client) = self.client("") else { return false };
        let response = client.send_unchecked(S3Request::bucket(Method::GET)).await;
        response.is_ok_and(|it| {
            it.headers()
                .get(http::header::SERVER)
                .is_some_and(|it| it.as_bytes().starts_with(b"MinIO"))
        })
    }

    /// Returns the names of all buckets.
    ///
    /// # Errors
    /// Returns an error if the source cannot be read.
    #[boxed]
    pub async fn bucket_names(&self) -> Result<Vec<String>, ImportError> {
        let Some(client) = self.client("") else { return self.call(|it| it.bucket_names()).await };
        let (mut names, mut token) = (Vec::new(), None::<String>);
        loop {
            let request = S3Request::bucket(Method::GET)
                .optional_query("continuation-token", token.as_deref());
            let (_, root) = client.document(request, "ListAllMyBucketsResult").await?;
            let buckets = root.all("Buckets").flat_map(|it| it.all("Bucket"));
            names.extend(buckets.filter_map(|it| it.text_of("Name").map(str::to_owned)));
            match root.text_of("ContinuationToken") {
                Some(next) if !next.is_empty() && token.as_deref() != Some(next) => {
                    token = Some(next.to_owned())
                }
                _ => return Ok(names),
            }
        }
    }

    /// Returns a bucket. A server lists versions only if `scope` asks for them.
    pub(super) fn bucket(&self, name: &str, scope: Scope) -> SourceBucket {
        let origin = match &self.0 {
            Access::Server(client, regions) => RemoteOrigin(match regions.get(name) {
                Some(region) => client.in_region(region).for_bucket(name),
                None => client.for_bucket(name),
            }),
            Access::Directory(directory, caller) => {
                let (directory, caller) = (Arc::clone(directory), caller.clone());
                return SourceBucket::Directory { directory, caller, name: name.to_owned() };
            }
        };
        match scope {
            Scope::Objects => SourceBucket::Unversioned(origin),
            Scope::Versions => SourceBucket::Versioned(origin),
        }
    }
}

impl Data {
    /// Returns all attributes of the object, or `None` if the source has lost it since the listing.
    #[boxed]
    pub(super) async fn describe(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<OriginObject>, ImportError> {
        match self.clone() {
            Self::Stored(object, caller) => caller.call(move || object.describe()).await.map(Some),
            Self::Remote(origin) => origin.describe(bucket, key).await,
        }
    }

    /// Works like [`RemoteOrigin::download`].
    #[boxed]
    pub(super) async fn download(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        clock: Arc<dyn Clock>,
    ) -> Result<Option<(OriginObject, OriginBody)>, ImportError> {
        match self {
            Self::Remote(origin) => origin.download(bucket, key, clock).await,
            Self::Stored(stored, caller) => stored_body(stored, caller, clock).await.map(Some),
        }
    }

    /// Streams a range of the object.
    pub(super) fn read(
        &self,
        key: &Key,
        object: &OriginObject,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, CatalogError>> {
        match self.clone() {
            Self::Remote(origin) => (*origin).read(key.clone(), object, range),
            Self::Stored(stored, caller) => {
                caller.read(stored, range).map_err(CatalogError::from).boxed()
            }
        }
    }
}

/// Returns an object of a directory, with a body that verifies its checksums. The directory checks
/// its bytes itself.
pub(super) async fn stored_body(
    stored: &Arc<dyn StoredObject>,
    caller: &Caller,
    clock: Arc<dyn Clock>,
) -> Result<(OriginObject, OriginBody), ImportError> {
    let described = Arc::clone(stored);
    let object = caller.call(move || described.describe()).await?;
    let data = stream_body(caller.read(Arc::clone(stored), 0..object.size));
    let body = OriginBody::new(data, &object, EtagKind::Opaque, clock);
    Ok((object, body))
}

impl SourceVersion {
    /// Returns the object with the attributes of a listing, or `None` for a delete marker.
    pub(super) fn listed(&self) -> Option<OriginObject> {
        let (Listed { size, etag }, _) = self.object.as_ref()?;
        Some(OriginObject::listed(*size, etag.clone(), self.modified))
    }
}

impl History {
    fn stored(versions: Vec<StoredVersion>, caller: &Caller) -> Self {
        let convert = |StoredVersion { id, modified, object, .. }| {
            let object = object.map(|(listed, data)| (listed, Data::Stored(data, caller.clone())));
            SourceVersion { id, modified, object }
        };
        let spare = versions.iter().map(|it| it.spare).min().unwrap_or(u8::MAX);
        Self { versions: versions.into_iter().map(convert).collect(), is_hidden: false, spare }
    }

    /// Returns the total size of the versions, in bytes.
    pub(super) fn size(&self) -> u64 {
        let sizes = self.versions.iter().filter_map(|it| Some(it.object.as_ref()?.0.size));
        sizes.fold(0, u64::saturating_add)
    }

    /// Returns the names that the versions get in a migration that began at `started`. They depend
    /// only on the source, so that listings and repeated copies agree.
    pub(super) fn names(&self, started: UnixMillis) -> Vec<OriginVersion> {
        if let [only] = &self.versions[..]
            && only.id == "null"
        {
            return vec![OriginVersion::only(only.modified)];
        }
        // Listings and headers differ in their precision.
        let time =
            |millis: UnixMillis| HybridTime::from_millis(millis.0.min(started.0) / 1_000 * 1_000).0;
        let mut name = VersionName::FIRST;
        let next = |SourceVersion { id, modified, .. }: &SourceVersion| {
            name = VersionName::migrated(id, name, time(*modified));
            OriginVersion { name, is_null: id == "null", modified: *modified }
        };
        let mut names: Vec<OriginVersion> = self.versions.iter().rev().map(next).collect();
        names.reverse();
        names
    }
}

fn list_directory(
    (directory, caller): (&dyn Directory, &Caller),
    bucket: &str,
    query: &OriginQuery,
    scope: Scope,
) -> Result<SourcePage, ImportError> {
    let (mut page, mut count) = (SourcePage::default(), 0);
    let is_grouped = common_prefix(&query.after, query).is_some_and(|prefix| prefix == query.after);
    let from = [&query.after[..], if is_grouped { &[0xff] } else { &[0] }].concat();
    let mut visit = |key: String, versions: Vec<StoredVersion>| {
        if scope == Scope::Objects && versions.first().is_none_or(|it| it.object.is_none()) {
            return Visit::Next;
        }
        if count >= query.max.max(1) {
            page.end = page.entries.last().map(|(position, _)| position.clone());
            return Visit::Stop;
        }
        if let Some(prefix) = common_prefix(key.as_bytes(), query) {
            count += 1;
            page.entries.push((prefix.clone(), None));
            return Visit::Skip(prefix);
        }
        let shown = if scope == Scope::Objects { 1 } else { versions.len() };
        count += shown;
        let versions = versions.into_iter().take(shown).collect();
        page.entries.push((key.into(), Some(History::stored(versions, caller))));
        Visit::Next
    };
    directory.list(bucket, (&String::from_utf8_lossy(&query.prefix), &from), &mut visit)?;
    Ok(page)
}

impl SourceBucket {
    /// Returns the client of a bucket on a server.
    pub(super) const fn remote(&self) -> Option<&RemoteOrigin> {
        match self {
            Self::Unversioned(origin) | Self::Versioned(origin) => Some(origin),
            Self::Directory { .. } => None,
        }
    }

    /// Returns the versions of a key.
    #[boxed]
    pub(super) async fn history(&self, key: &Key) -> Result<History, ImportError> {
        match self.clone() {
            Self::Versioned(origin) => origin.history(key).await,
            Self::Unversioned(origin) => {
                let object = origin.head(key).await?.map(|it| object_of(&it, Vec::new()));
                Ok(object.transpose()?.map(|it| origin.current(it)).unwrap_or_default())
            }
            Self::Directory { directory, caller, name } => {
                let key = key.clone();
                let versions = caller.call(move || directory.versions(&name, key.as_str())).await?;
                Ok(History::stored(versions, &caller))
            }
        }
    }

    /// Lists one page of a directory or of a versioned bucket.
    #[boxed]
    pub(super) async fn list(
        &self,
        query: &OriginQuery,
        scope: Scope,
    ) -> Result<SourcePage, ImportError> {
        match self.clone() {
            Self::Versioned(origin) | Self::Unversioned(origin) => {
                origin.list_histories(query).await
            }
            Self::Directory { directory, caller, name } => {
                let (query, own) = (query.clone(), caller.clone());
                caller.call(move || list_directory((&*directory, &own), &name, &query, scope)).await
            }
        }
    }

    /// Returns the next page of a pass over all keys. Its end is an opaque token.
    #[boxed]
    pub(super) async fn pass_page(&self, token: Option<&str>) -> Result<SourcePage, ImportError> {
        let Self::Unversioned(origin) = self else {
            let after = Bytes::copy_from_slice(token.unwrap_or_default().as_bytes());
            let query = OriginQuery { after, max: PASS_VERSIONS, ..OriginQuery::default() };
            return self.list(&query, Scope::Versions).await;
        };
        let query =
            ListQuery { continuation: token, max_keys: Some(PASS_VERSIONS), ..<_>::default() };
        let page = origin.0.list_objects(query).await?;
        let entries = page.objects.into_iter().map(|it| {
            let object = OriginObject::listed(it.size, it.etag, it.last_modified);
            (it.key.into(), Some(origin.current(object)))
        });
        Ok(SourcePage { entries: entries.collect(), end: page.next.map(Bytes::from) })
    }
}

impl SourcePage {
    /// Iterates over the keys.
    pub(super) fn histories(&self) -> impl Iterator<Item = (&Bytes, &History)> {
        self.entries.iter().filter_map(|(key, history)| Some((key, history.as_ref()?)))
    }

    /// Returns the token of the next page of a pass.
    pub(super) fn token(&self) -> Option<String> {
        self.end.as_ref().map(|end| String::from_utf8_lossy(end).into_owned())
    }
}
