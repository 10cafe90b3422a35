//! The writes that clients have made since a migration began, which a return to the source would lose.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::types::Key;
use quorate_catalog::{ListVersions, VersionEntry, VersionId, attribute_digest, is_migrating};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::record::DirectoryKind;
use crate::bucket_import::copier::started;
use crate::bucket_import::source::History;
use crate::bucket_import::verify::Counterpart;
use crate::bucket_import::{ImportError, Importer};

/// The start of a cursor in the source's listing. Any other cursor is a version ID, a slash and a key.
const SOURCE_CURSOR: &str = "source/";
const PAGE_VERSIONS: usize = 1000;

/// The effect of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// It stored an object.
    Written,
    /// It added a delete marker, or deleted an object or a version.
    Deleted,
    /// It changed the tags or the lock of a version.
    Modified,
}

/// A write that the source lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaterChange {
    /// The effect.
    pub kind: ChangeKind,
    /// The object key.
    pub key: String,
    /// The version ID.
    pub version_id: String,
}

/// A page of the writes that the source lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesPage {
    /// The writes. A page that is not the last one can be empty.
    pub changes: Vec<LaterChange>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
}

impl Importer {
    /// Returns a page of the bucket's later writes: first its new versions, and then the versions of
    /// the source that were deleted or modified.
    ///
    /// # Errors
    /// Returns an error if the source no longer has the original data, or if either side is unavailable.
    #[boxed]
    pub async fn later_changes(
        &self,
        bucket: &BucketRecord,
        cursor: &str,
    ) -> Result<ChangesPage, ImportError> {
        if !is_migrating(bucket)
            || self.existing_migration()?.source.kind() == Some(DirectoryKind::Freed)
        {
            return Err(ImportError::Conflict(format!(
                "cannot compare the bucket '{}' with the source, because its migration has ended or \
                 removes the old files",
                bucket.name
            )));
        }
        let Some(token) = cursor.strip_prefix(SOURCE_CURSOR) else {
            return self.new_versions(bucket, cursor).await;
        };
        let source = self.source_bucket(bucket).await?;
        let page = source.pass_page(Some(token).filter(|it| !it.is_empty())).await?;
        let mut changes = Vec::new();
        for (key, history) in &page.entries {
            if let (Ok(key), Some(history)) = (Key::new(key.clone()), history)
                && self.catalog.origin_if_vacant(bucket, &key).await?.is_none()
            {
                changes.extend(self.changed_versions((bucket, &key), history).await?);
            }
        }
        Ok(ChangesPage {
            changes,
            next: page.token().map(|token| format!("{SOURCE_CURSOR}{token}")),
        })
    }

    async fn new_versions(
        &self,
        bucket: &BucketRecord,
        cursor: &str,
    ) -> Result<ChangesPage, ImportError> {
        let (version, key) = cursor.split_once('/').unwrap_or_default();
        let (after_key, after_version) =
            (Bytes::copy_from_slice(key.as_bytes()), version.parse::<VersionId>().ok());
        let request =
            ListVersions { after_key, after_version, max: PAGE_VERSIONS, ..<_>::default() };
        let page = self.catalog.list_own_versions(bucket, &request).await?;
        let change = |entry: VersionEntry| match entry {
            VersionEntry::Version(it) if it.head.modified >= started(bucket) => Some(LaterChange {
                kind: if it.is_marker { ChangeKind::Deleted } else { ChangeKind::Written },
                key: it.head.key.as_str().to_owned(),
                version_id: it.id.shown(),
            }),
            _ => None,
        };
        let next = page.next.map_or(SOURCE_CURSOR.to_owned(), |(key, version)| {
            format!(
                "{}/{}",
                version.map(|it| it.to_string()).unwrap_or_default(),
                String::from_utf8_lossy(&key)
            )
        });
        Ok(ChangesPage {
            changes: page.entries.into_iter().filter_map(change).collect(),
            next: Some(next),
        })
    }

    async fn changed_versions(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        history: &History,
    ) -> Result<Vec<LaterChange>, ImportError> {
        let mut changes = Vec::new();
        for (version, name) in history.versions.iter().zip(history.names(started(bucket))) {
            let kind =
                match (self.counterpart((bucket, key), version, name).await?, &version.object) {
                    (Counterpart::Absent, _) => Some(ChangeKind::Deleted),
                    (Counterpart::Object(own), Some(_)) if own.head.modified < started(bucket) => {
                        let now = attribute_digest(
                            &own.head.headers,
                            &own.head.settings.tags,
                            own.head.lock,
                        );
                        let original = match (own.imported, &version.object) {
                            (None, Some((_, data))) => {
                                data.describe(bucket, key).await?.map(|it| it.attributes())
                            }
                            (imported, _) => imported,
                        };
                        (original != Some(now)).then_some(ChangeKind::Modified)
                    }
                    _ => None,
                };
            changes.extend(kind.map(|kind| LaterChange {
                kind,
                key: key.as_str().to_owned(),
                version_id: version.id.clone(),
            }));
        }
        Ok(changes)
    }
}
