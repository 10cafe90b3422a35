//! The files of one lineage at its provider. A reader that finds a file deleted or overwritten tries the
//! file's other versions, so the provider's versioning protects the archive.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::Method;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{Tasks, UnixMillis, blocking};
use quorate_base::types::SortSmall;
use quorate_macros::boxed;
use quorate_network::client::outbound::read_body;
use quorate_network::client::s3::{ListQuery, RemoteError, RemoteObject, S3Client, S3Request};

use super::cipher::{ArchiveKey, Blob, FileId, Mac, PLAINTEXT_BYTES_MAX};
use super::commit::{COMMITS, Commit, CommitName};
use super::error::ArchiveError;

/// The start of a commit's file, which names the format.
const MAGIC: &[u8] = b"QUORARC1";
/// The largest distance between two blobs that one request reads, in bytes.
const GAP_BYTES_MAX: u64 = 512 << 10;
const CONCURRENT_READS: usize = 8;
const CACHE_BYTES_MAX: usize = 32 << 20;
/// The size from which cryptography leaves the async threads, in bytes.
const INLINE_BYTES_MAX: usize = 256 << 10;

fn digest_of(file: &[u8]) -> String {
    hex::encode(&digest(&SHA256, file).as_ref()[..16])
}

/// The access to one lineage. It is cheap to clone.
#[derive(Clone)]
pub struct Provider {
    pub(crate) client: S3Client,
    pub(crate) key: ArchiveKey,
    pub(crate) lineage: String,
    tasks: Option<Arc<dyn Tasks>>,
    /// Recently read parts of runs, and their total size.
    cache: Arc<Mutex<(BTreeMap<Mac, Bytes>, usize)>>,
}

/// Returns all versions below `prefix` that are no delete markers, with their IDs. A provider that does not
/// list versions yields none.
#[boxed]
pub(super) async fn list_versions(
    client: &S3Client,
    prefix: &str,
) -> Result<Vec<(RemoteObject, String)>, RemoteError> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let page = match client.list_versions(prefix, after.as_ref()).await {
            Err(
                RemoteError::Malformed(_) | RemoteError::Rejected { status: 400..=405 | 501, .. },
            ) if after.is_none() => {
                return Ok(found);
            }
            page => page?,
        };
        let versions = page.versions.into_iter().filter(|it| !it.is_delete_marker);
        found.extend(versions.map(|it| (it.object, it.version_id)));
        after = page.next;
        if after.is_none() {
            return Ok(found);
        }
    }
}

/// Returns the current objects below `prefix`.
#[boxed]
pub(super) async fn list_current(
    client: &S3Client,
    prefix: &str,
) -> Result<Vec<RemoteObject>, RemoteError> {
    let (mut found, mut token) = (Vec::new(), None::<String>);
    loop {
        let query = ListQuery { prefix, continuation: token.as_deref(), ..ListQuery::default() };
        let page = match client.list_objects(query).await {
            Err(error) if error.code() == "NoSuchBucket" => return Ok(found),
            page => page?,
        };
        found.extend(page.objects);
        token = page.next;
        if token.is_none() {
            return Ok(found);
        }
    }
}

impl Provider {
    /// Creates the access. Without `tasks`, all computing is done by the caller's task.
    #[must_use]
    pub fn new(
        client: S3Client,
        key: ArchiveKey,
        lineage: &str,
        tasks: Option<Arc<dyn Tasks>>,
    ) -> Self {
        Self { client, key, lineage: lineage.to_owned(), tasks, cache: Arc::default() }
    }

    /// Returns the path of a file.
    #[must_use]
    pub fn path_of(&self, file: FileId) -> String {
        format!("archive/files/{}/{file}", self.lineage)
    }

    /// Returns the sizes of the lineage's current files, without its commits.
    ///
    /// # Errors
    /// Returns an error if the listing fails.
    #[boxed]
    pub async fn files(&self) -> Result<BTreeMap<FileId, u64>, ArchiveError> {
        let listed =
            list_current(&self.client, &format!("archive/files/{}/", self.lineage)).await?;
        Ok(listed.iter().filter_map(|it| Some((FileId::parse(&it.key)?, it.size))).collect())
    }

    /// Returns the lineage's current commits, each with the time of its arrival.
    pub(crate) async fn commits(&self) -> Result<Vec<(CommitName, UnixMillis)>, ArchiveError> {
        let listed = list_current(&self.client, &format!("{COMMITS}{}/", self.lineage)).await?;
        Ok(listed
            .iter()
            .filter_map(|it| Some((CommitName::parse(&it.key)?, it.last_modified)))
            .collect())
    }

    /// Runs `work` on `bytes` bytes, outside the async threads if they are many.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce(&ArchiveKey) -> T + Send + 'static,
    ) -> Result<T, ArchiveError> {
        let Some(tasks) = self.tasks.as_ref().filter(|_| bytes > INLINE_BYTES_MAX) else {
            return Ok(work(&self.key));
        };
        let key = self.key.clone();
        blocking(tasks, move || work(&key)).await.ok_or_else(ArchiveError::stopping)
    }

    /// Downloads one version of a file or of its `range`. Returns `None` if that is absent or too long.
    #[boxed]
    async fn download(
        &self,
        (path, version): (&str, Option<&str>),
        range: Option<(u64, u64)>,
    ) -> Result<Option<Bytes>, RemoteError> {
        let mut request = S3Request::new(Method::GET, path).optional_query("versionId", version);
        if let Some((start, end)) = range {
            request = request.header("range", format!("bytes={start}-{}", end.saturating_sub(1)));
        }
        let response = match self.client.send(request).await {
            Err(error) if error.is_missing_object() || error.code() == "NoSuchBucket" => {
                return Ok(None);
            }
            Err(error) if error.status() == Some(416) => return Ok(None),
            response => response?,
        };
        let limit =
            range.and_then(|it| usize::try_from(it.1 - it.0).ok()).unwrap_or(PLAINTEXT_BYTES_MAX);
        let length =
            response.headers().get("content-length").and_then(|it| it.to_str().ok()?.parse().ok());
        match length > Some(limit) {
            true => Ok(None),
            false => Ok(Some(read_body(response.into_body(), limit).await?)),
        }
    }

    /// Returns the IDs of a file's versions, oldest first.
    async fn versions_of(&self, path: &str) -> Result<Vec<String>, RemoteError> {
        let versions = list_versions(&self.client, path).await?.into_iter().rev();
        Ok(versions.filter(|it| it.0.key == path).map(|it| it.1).collect())
    }

    /// Reads blobs of one file, which are ordered by offset. A damaged one yields `None`.
    #[boxed]
    async fn read_span(&self, blobs: Vec<Blob>) -> Result<Vec<Option<Bytes>>, ArchiveError> {
        let (Some(first), Some(end)) = (blobs.first(), blobs.iter().map(|it| it.range().end).max())
        else {
            return Ok(Vec::new());
        };
        let (path, start) = (self.path_of(first.file), first.range().start);
        let (mut found, blobs) = (vec![None; blobs.len()], Arc::new(blobs));
        let (mut version, mut others) = (None::<String>, None);
        loop {
            let span = self.download((&path, version.as_deref()), Some((start, end))).await?;
            let (span, blobs) = (span.unwrap_or_default(), Arc::clone(&blobs));
            let bytes = span.len();
            let open = move |key: &ArchiveKey| {
                for (blob, plaintext) in blobs.iter().zip(&mut found).filter(|it| it.1.is_none()) {
                    let at = usize::try_from(blob.range().start - start).unwrap_or(usize::MAX);
                    let sealed = span.get(at..).and_then(|it| it.get(..blob.length as usize));
                    *plaintext = sealed.and_then(|it| key.open_blob(blob, it));
                }
                found
            };
            found = self.compute(bytes, open).await?;
            if found.iter().all(Option::is_some) {
                return Ok(found);
            }
            if others.is_none() {
                others = Some(self.versions_of(&path).await?.into_iter());
            }
            version = others.as_mut().and_then(Iterator::next);
            if version.is_none() {
                return Ok(found);
            }
        }
    }

    /// Reads blobs with few requests. A damaged one yields `None`.
    ///
    /// # Errors
    /// Returns an error if a request fails.
    #[boxed]
    pub async fn read_all(&self, blobs: &[Blob]) -> Result<Vec<Option<Bytes>>, ArchiveError> {
        let mut order: Vec<usize> = (0..blobs.len()).collect();
        order.sort_small_by_key(|it| (blobs[*it].file, blobs[*it].offset));
        let is_near = |one: &usize, next: &usize| {
            let (one, next) = (&blobs[*one], &blobs[*next]);
            one.file == next.file && next.range().start <= one.range().end + GAP_BYTES_MAX
        };
        let spans =
            order.chunk_by(is_near).map(|span| span.iter().map(|it| blobs[*it].clone()).collect());
        let reads: Vec<_> = spans.map(|span| self.read_span(span)).collect();
        let read: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
        let mut found = vec![None; blobs.len()];
        order.into_iter().zip(read.into_iter().flatten()).for_each(|(index, it)| found[index] = it);
        Ok(found)
    }

    /// Reads one blob.
    ///
    /// # Errors
    /// Returns an error if the request fails or the blob is damaged.
    #[boxed]
    pub async fn read(&self, blob: &Blob) -> Result<Bytes, ArchiveError> {
        let found = self.read_span(vec![blob.clone()]).await?.pop().flatten();
        found.ok_or_else(|| ArchiveError::Damaged(self.path_of(blob.file)))
    }

    /// Streams the plaintext of `blobs`, in order.
    #[must_use]
    pub fn stream(&self, blobs: Vec<Blob>) -> BoxStream<'static, Result<Bytes, ArchiveError>> {
        let provider = self.clone();
        let read = move |blob: Blob| {
            let provider = provider.clone();
            async move { provider.read(&blob).await }
        };
        stream::iter(blobs).map(read).buffered(3).boxed()
    }

    /// Reads and decodes a part of a run. Each bucket's reader needs the same ones, so they are cached.
    pub(super) async fn decode<T: DeserializeOwned>(&self, blob: &Blob) -> Result<T, ArchiveError> {
        let cached = self.cache.lock().0.get(&blob.mac).cloned();
        let is_cached = cached.is_some();
        let bytes = match cached {
            Some(bytes) => bytes,
            None => self.read(blob).await?,
        };
        if !is_cached {
            let mut cache = self.cache.lock();
            if cache.1 > CACHE_BYTES_MAX {
                *cache = <_>::default();
            }
            cache.1 += bytes.len();
            cache.0.insert(blob.mac, bytes.clone());
        }
        decode_message(&bytes).map_err(|_| ArchiveError::Format)
    }

    /// Reads a commit.
    ///
    /// # Errors
    /// Returns an error if the commit is damaged, or belongs to another key.
    #[boxed]
    pub async fn commit(&self, name: &CommitName) -> Result<Commit, ArchiveError> {
        let (path, is_intact) = (name.to_string(), |file: &Bytes| digest_of(file) == name.digest);
        let mut file = self.download((&path, None), None).await?.filter(is_intact);
        if file.is_none() {
            let mut versions = self.versions_of(&path).await?.into_iter();
            while let Some(version) = versions.next().filter(|_| file.is_none()) {
                file = self.download((&path, Some(&version)), None).await?.filter(is_intact);
            }
        }
        let file = file.ok_or(ArchiveError::Damaged(path))?;
        let sealed = file.strip_prefix(MAGIC).ok_or(ArchiveError::Format)?;
        let plaintext = self.key.open(sealed, subject_of(name).as_bytes(), PLAINTEXT_BYTES_MAX);
        decode_message(&plaintext.ok_or(ArchiveError::Passphrase)?)
            .map_err(|_| ArchiveError::Format)
    }

    /// Returns the name and the file of a commit. `salt` must be random.
    pub(crate) fn seal_commit(
        &self,
        commit: &Commit,
        (sequence, time): (u64, UnixMillis),
        salt: [u8; 16],
    ) -> Result<(CommitName, Bytes), ArchiveError> {
        let name =
            CommitName { lineage: self.lineage.clone(), time, sequence, digest: String::new() };
        let sealed = self.key.seal(&encode_message(commit)?, subject_of(&name).as_bytes(), salt);
        let file = [MAGIC, &sealed.ok_or(ArchiveError::Format)?].concat();
        Ok((CommitName { digest: digest_of(&file), ..name }, file.into()))
    }
}

/// Returns the associated data of a commit, which keeps a copy from passing for another time.
fn subject_of(name: &CommitName) -> String {
    CommitName { digest: String::new(), ..name.clone() }.to_string()
}
