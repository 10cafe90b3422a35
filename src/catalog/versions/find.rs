//! Lookup of object versions. It starts from the object record, which identifies the current
//! version.

use std::time::Duration;

use bytes::Bytes;

use crate::catalog::error::CatalogError;
use crate::catalog::keys::{object_name, object_row};
use crate::catalog::records::ObjectHead;
use crate::catalog::rows::{
    KeptVersion, Lineup, LiveObject, ObjectRow, Place, VersionId, VersionName,
};
use crate::catalog::service::{Catalog, Copies};
use crate::causality::HybridTime;
use crate::directory::BucketRecord;
use crate::env::UnixMillis;
use crate::replication::{ReadDetail, ServiceLevel};
use crate::types::{Key, UploadId};

use super::cursor::VersionCursor;
use super::rows::version_row;

/// The maximum number of lookups when the current version keeps being deleted concurrently.
const LOOKS_MAX: usize = 16;

/// The maximum assumed clock lead of a node that created an upload or stored one of its parts.
pub(in crate::catalog) const CLOCKS_DIFFER_MAX: Duration = Duration::from_secs(3600);

/// Returns a lower bound on the time of any version completed from `upload`, derived from the
/// timestamp in the upload ID.
pub(in crate::catalog) fn started(upload: UploadId) -> HybridTime {
    let [a, b, c, d, e, f, ..] = *upload.as_bytes();
    let millis = u64::from_be_bytes([0, 0, a, b, c, d, e, f]);
    by_any_clock(HybridTime::from_millis(millis))
}

/// Returns the earliest time that another node's clock may have shown when one node's clock showed
/// `begun`.
pub(in crate::catalog) fn by_any_clock(begun: HybridTime) -> HybridTime {
    let differ = u64::try_from(CLOCKS_DIFFER_MAX.as_millis()).unwrap_or(u64::MAX);
    HybridTime::from_millis(begun.millis().saturating_sub(differ))
}

/// The result of a version lookup.
pub(in crate::catalog) struct FoundVersion {
    pub(in crate::catalog) object: LiveObject,
    /// The inline data, if it was requested.
    pub(in crate::catalog) inline: Bytes,
    pub(in crate::catalog) served: ServiceLevel,
    written: HybridTime,
    id: Option<VersionId>,
}

impl FoundVersion {
    /// Returns the version's metadata for the frontends.
    pub(in crate::catalog) fn head(&self, key: &Key) -> ObjectHead {
        let modified = UnixMillis(self.written.millis());
        ObjectHead { version: self.id, ..self.object.head(key, modified) }
    }
}

impl Catalog {
    /// Finds the given version, or the current version.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchKey`], [`CatalogError::NoSuchVersion`] or
    /// [`CatalogError::DeleteMarker`].
    pub(in crate::catalog) async fn find_version(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        asked: Option<VersionId>,
        want: ReadDetail,
    ) -> Result<FoundVersion, CatalogError> {
        let row = object_row(bucket, key);
        let nothing =
            || if asked.is_some() { CatalogError::NoSuchVersion } else { CatalogError::NoSuchKey };
        for _ in 0..LOOKS_MAX {
            let read = self.read::<ObjectRow>(&row, Copies::of(bucket), want).await?;
            let standing = read.row.ok_or_else(nothing)?;
            let lineup = Lineup::of(&standing).ok_or_else(nothing)?;
            let name = asked.map_or(Some(lineup.name), |id| lineup.named(id));
            let name = name.ok_or_else(nothing)?;
            let is_current = name == lineup.name;
            let kept = if is_current && lineup.place == Place::Head {
                KeptVersion::of(&standing, &lineup, read.inline)
            } else {
                let kept = self.kept_version(bucket, &version_row(bucket, key, name)).await?;
                match kept.filter(|kept| lineup.has(name, kept)) {
                    Some(kept) => kept,
                    // The version was deleted, but the object record still points to it. Finish the
                    // deletion before any client observes it.
                    None if is_current => {
                        self.end_deletion_of_current(bucket, key).await?;
                        continue;
                    }
                    None => return Err(nothing()),
                }
            };
            let KeptVersion { object, is_null, written, inline } = kept;
            let id = if is_null { VersionId::Null } else { VersionId::Named(name) };
            let Some(object) = object else {
                let modified = UnixMillis(written.millis());
                return Err(CatalogError::DeleteMarker { version: id, modified, asked });
            };
            let id = bucket.is_versioned().then_some(id);
            return Ok(FoundVersion { object, inline, served: read.served, written, id });
        }
        let reason = "the key's current version was deleted repeatedly during the read".to_owned();
        Err(CatalogError::SlowDown { reason })
    }

    /// Returns the ID of the version that has the same upload and parts as `live`. Returns `None`
    /// if there is no such version or the bucket is unversioned.
    pub(in crate::catalog) async fn version_made_of(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        live: &LiveObject,
    ) -> Result<Option<VersionId>, CatalogError> {
        if !bucket.is_versioned() {
            return Ok(None);
        }
        let standing = self.read_head(bucket, key).await?.row;
        let lineup = standing.as_ref().and_then(Lineup::of);
        let (Some(standing), Some(lineup)) = (standing, lineup) else { return Ok(None) };
        if standing.object.is_some_and(|object| object.is_made_as(live)) {
            return Ok(Some(lineup.id()));
        }
        let name = self.version_made_as(bucket, key, live, &lineup).await?;
        let id = |name| match lineup.null() == Some(name) {
            true => VersionId::Null,
            false => VersionId::Named(name),
        };
        Ok(name.map(id))
    }

    /// Returns the name of the version row that has the same upload and parts as `live`, if any.
    pub(super) async fn version_made_as(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        live: &LiveObject,
        lineup: &Lineup,
    ) -> Result<Option<VersionName>, CatalogError> {
        let Some(upload) = live.upload else { return Ok(None) };
        let is_it = |kept: KeptVersion| kept.object.is_some_and(|object| object.is_made_as(live));
        let object = object_name(&object_row(bucket, key));
        let mut rows = VersionCursor::of_key(&object, Copies::of(bucket));
        let oldest = started(upload).0;
        while let Some((name, row)) = rows.next_of(&self.coordinator, &object.sort).await? {
            if name.not_before() < oldest {
                break;
            }
            if row.kept.filter(|kept| lineup.has(name, kept)).is_some_and(is_it) {
                return Ok(Some(name));
            }
        }
        // The object written before versioning was enabled sorts as the oldest version, regardless
        // of its age.
        if lineup.null() == Some(VersionName::FIRST) {
            let first = version_row(bucket, key, VersionName::FIRST);
            let is_there = self.kept_version(bucket, &first).await?.is_some_and(is_it);
            return Ok(is_there.then_some(VersionName::FIRST));
        }
        Ok(None)
    }
}
