//! The view of an *archive*, which is a versioned bucket in which version 0.4.0 stored the backup of
//! another bucket as ordinary objects. Each state of a key is a new version, so the archive's own dates
//! are its history.
//!
//! A client with this view takes and returns the original keys. With a time, it reads and lists the
//! versions that were current then, so an import can restore that state.

use std::sync::Arc;

use http::{HeaderMap, HeaderName};
use parking_lot::Mutex;

use quorate_base::types::{Lifetime, SortedMap};
use quorate_macros::boxed;

use super::archive_names::{decode, encode, encode_prefix};
use super::listing::{ListQuery, ObjectPage, RemoteVersion};
use super::{RemoteError, S3Client, S3Request};

/// The prefix of the metadata in which a plain replica records its origin.
pub const ORIGIN_METADATA_PREFIX: &str = "x-amz-meta-quorate-source-";

/// The metadata with the KMS key ID of an archived object. A past version keeps it for the import.
pub const KMS_KEY_METADATA: &str = "x-amz-meta-quorate-source-kms-key";
/// The metadata with its website redirect, which MinIO would drop.
const REDIRECT_METADATA: &str = "x-amz-meta-quorate-source-redirect";

/// The number of version IDs that a view remembers, because a copy sends several requests for a key.
const KNOWN_MAX: usize = 2_048;

/// A part of an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveArea {
    /// The objects, below `o/`.
    Objects,
    /// The key-value entries, below `e/`. Each is a line of `quorate kv export`.
    Entries,
    /// The objects about the archive itself, below `m/`.
    Metadata,
}

pub(super) struct ArchiveView {
    area: &'static str,
    /// The last second whose versions are visible, in Unix time.
    time: Option<u64>,
    /// The version IDs of some keys at that time.
    known: Mutex<SortedMap<String, String>>,
}

impl ArchiveView {
    pub(super) fn prefix(&self, prefix: &str) -> String {
        self.area.to_owned() + &encode_prefix(prefix)
    }

    fn name(&self, key: &str) -> String {
        self.area.to_owned() + &encode(key)
    }

    /// Replaces a listed name by its key. Returns false for a name that no replication has written.
    pub(super) fn reveal(&self, name: &mut String) -> bool {
        name.strip_prefix(self.area).and_then(decode).map(|key| *name = key).is_some()
    }

    /// Gives a past version the headers of its original.
    pub(super) fn clean(&self, headers: &mut HeaderMap) {
        if self.time.is_none() {
            return;
        }
        if let Some(redirect) = headers.get(REDIRECT_METADATA).cloned() {
            headers.insert("x-amz-website-redirect-location", redirect);
        }
        let is_added = |name: &&HeaderName| {
            name.as_str().starts_with(ORIGIN_METADATA_PREFIX) && *name != KMS_KEY_METADATA
        };
        for name in headers.keys().filter(is_added).cloned().collect::<Vec<_>>() {
            headers.remove(name);
        }
    }

    fn is_visible(&self, lifetime: Lifetime) -> bool {
        self.time.is_none_or(|time| lifetime.created.arrived <= time)
    }

    fn remember(&self, version: &RemoteVersion) {
        let mut known = self.known.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(version.object.key.clone(), version.version_id.clone());
    }
}

/// The position in a listing of a past state, which can be within the versions of a key.
#[derive(Default)]
struct Position {
    /// The name and the version ID after which the next page starts.
    after: Option<(String, String)>,
    /// The last key whose version at that time has been found.
    decided: String,
}

impl Position {
    fn token(&self) -> Option<String> {
        let (name, version) = self.after.as_ref()?;
        Some([name, version, &self.decided].map(hex::encode).join("."))
    }

    fn parse(token: &str) -> Option<Self> {
        let mut fields = token.split('.').map(|it| String::from_utf8(hex::decode(it).ok()?).ok());
        Some(Self { after: Some((fields.next()??, fields.next()??)), decided: fields.next()?? })
    }
}

impl S3Client {
    /// Returns this client for one area of an archive, as it is now or as it was at the end of the
    /// second `time`. Its listings ignore a delimiter.
    #[must_use]
    pub fn archived(&self, area: ArchiveArea, time: Option<u64>) -> Self {
        let area = match area {
            ArchiveArea::Objects => "o/",
            ArchiveArea::Entries => "e/",
            ArchiveArea::Metadata => "m/",
        };
        let view = ArchiveView { area, time, known: Mutex::default() };
        Self { archive: Some(Arc::new(view)), ..self.clone() }
    }

    /// Returns whether the client has the view of an archive.
    #[must_use]
    pub const fn is_archive(&self) -> bool {
        self.archive.is_some()
    }

    /// Directs a request for a key to the name and the version that the view selects.
    #[boxed]
    pub(super) async fn locate(
        &self,
        view: &ArchiveView,
        mut request: S3Request,
    ) -> Result<S3Request, RemoteError> {
        if view.time.is_some() && !request.query.iter().any(|it| it.0 == "versionId") {
            let known = view.known.lock().get(&request.key).cloned();
            let version = match known {
                Some(version) => version,
                None => self.past_version(view, &request.key).await?,
            };
            request = request.query("versionId", &version);
        }
        request.key = view.name(&request.key);
        Ok(request)
    }

    async fn past_version(&self, view: &ArchiveView, key: &str) -> Result<String, RemoteError> {
        let (name, mut after) = (view.name(key), None);
        loop {
            let page = self.list_names(&name, after.as_ref()).await?;
            let mut own = page.versions.into_iter().filter(|it| it.version.object.key == key);
            match own.find(|it| view.is_visible(it.lifetime)).map(|it| it.version) {
                Some(version) if !version.is_delete_marker => {
                    view.remember(&version);
                    return Ok(version.version_id);
                }
                None if page.next.is_some() => after = page.next,
                _ => {
                    let (code, message) = ("NoSuchKey".to_owned(), String::new());
                    return Err(RemoteError::Rejected { status: 404, code, message });
                }
            }
        }
    }

    /// Lists one page of the view. A page can be empty although more follow.
    #[boxed]
    pub(super) async fn list_archived(
        &self,
        view: &ArchiveView,
        query: ListQuery<'_>,
    ) -> Result<ObjectPage, RemoteError> {
        let prefix = view.prefix(query.prefix);
        let start = query.start_after.filter(|it| !it.is_empty()).map(|it| view.name(it));
        let mut position = query.continuation.and_then(Position::parse).unwrap_or_else(|| {
            Position { after: start.map(|name| (name, String::new())), ..Position::default() }
        });
        let (page, mut objects) =
            (self.list_names(&prefix, position.after.as_ref()).await?, Vec::new());
        position.after = page.next;
        for listed in page.versions.into_iter().filter(|it| view.is_visible(it.lifetime)) {
            let version = listed.version;
            if version.object.key == position.decided {
                continue;
            }
            if query.max_keys.is_some_and(|max| objects.len() >= max.max(1)) {
                position.after = Some((view.name(&position.decided), String::new()));
                break;
            }
            position.decided.clone_from(&version.object.key);
            if !version.is_delete_marker {
                view.remember(&version);
                objects.push(version.object);
            }
        }
        Ok(ObjectPage { objects, common_prefixes: Vec::new(), next: position.token() })
    }
}
