//! Reference lookup for one key. It collects the extents that the key's object record, uploads,
//! parts and noncurrent versions reference.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::handles::GarbageCollector;
use quorate_base::causality::HybridTime;
use quorate_base::codec::decode_format;
use quorate_base::env::mutation::has_bug;
use quorate_base::types::{ExtentId, SortSmall};
use quorate_blob::{ExtentRef, ObjectName};
use quorate_catalog::index::{Referrers, body_of_upload_row, extents_of_body};
use quorate_catalog::operations::{ReplicationParams, VersionCursor};
use quorate_catalog::stored::{
    BodyLocation, ObjectRow, UploadRow, VersionRow, object_row_of, uploads_of_key, version_row_of,
};
use quorate_catalog::{CatalogError, VersionName};
use quorate_cluster::tables::{
    HeldBy, Level, ReadDetail, ScanEntry, ScanQuery, ScanVisibility, TableId,
};
use quorate_registry::bucket_of;

use super::screening::Screening;

/// The number of rows requested per scan.
const PAGE_ROWS: usize = 1024;

/// The extents referenced by all rows of one key.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct KeyReferences {
    /// Extents that an object record, a version, a part or an upload references directly.
    pub(super) direct: BTreeSet<ExtentId>,
    /// Referenced manifests. The extents that they list are also referenced.
    pub(super) manifests: Vec<Vec<ExtentRef>>,
}

impl KeyReferences {
    /// Adds the extents that a body references.
    pub(super) fn add(&mut self, body: &BodyLocation) {
        self.direct.extend(extents_of_body(body).keys());
        if let BodyLocation::Manifest(list) = body {
            self.manifests.push(list.clone());
        }
    }

    /// Calls [`KeyReferences::add`] if `body` is `Some`.
    pub(super) fn add_optional(&mut self, body: Option<&BodyLocation>) {
        if let Some(body) = body {
            self.add(body);
        }
    }
}

impl GarbageCollector {
    /// Returns the extents referenced by all rows of a key, or `None` if a quorum does not confirm
    /// them. Noncurrent versions are read only if `referrers` selects them.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub(super) async fn references_of_key(
        &self,
        object: &ObjectName,
        replication: ReplicationParams,
        referrers: impl Iterator<Item = Referrers> + Send,
        screening: Screening,
    ) -> Result<Option<KeyReferences>, CatalogError> {
        let mut references = KeyReferences::default();
        if self.is_in_deleted_bucket(object) || has_bug("free-unasked") {
            return Ok(Some(references));
        }
        // Read the object record after the uploads. A multipart completion moves references from
        // the upload to the object record, and never back. If neither read finds an extent, the
        // extent was therefore unreferenced at some instant.
        let prefixes = match screening {
            Screening::Unknown => uploads_of_key(&object.sort).to_vec(),
            Screening::NoUploads | Screening::Unreferenced => Vec::new(),
        };
        for prefix in prefixes {
            self.scan_uploads(object, replication.n, prefix, &mut |_, row| {
                references.add_optional(body_of_upload_row(&row));
            })
            .await?;
        }
        let read = self
            .catalog
            .read::<ObjectRow>(&object_row_of(object), replication, ReadDetail::Record)
            .await?;
        if read.held_by != HeldBy::Quorum {
            return Ok(None);
        }
        let record = read.row.as_ref();
        references.add_optional(record.and_then(|row| row.object.as_ref()).map(|live| &live.body));
        // Read the versions after the object record, because a version moves from the object record
        // to its own row and never back.
        let has_versions =
            record.is_some_and(|row| row.version_state.is_some()) || self.may_be_unlinked(object);
        let is_certain = !has_versions
            || self.add_version_references(&mut references, object, replication, referrers).await?;
        Ok(is_certain.then_some(references))
    }

    /// Returns whether a key may have version rows that its object record does not account for. The
    /// row of a replica is stored before the object record is written.
    pub(super) fn may_be_unlinked(&self, object: &ObjectName) -> bool {
        let bucket =
            bucket_of(&object.routing).and_then(|id| self.catalog.registry().bucket_by_id(id));
        bucket.is_some_and(|it| it.is_versioned())
    }

    /// Adds the extents referenced by the selected versions. Returns `false` if a quorum does not
    /// confirm them.
    async fn add_version_references(
        &self,
        references: &mut KeyReferences,
        object: &ObjectName,
        replication: ReplicationParams,
        referrers: impl Iterator<Item = Referrers> + Send,
    ) -> Result<bool, CatalogError> {
        let mut since: Option<HybridTime> = None;
        let mut single = Vec::new();
        for referrer in referrers {
            match referrer {
                Referrers::One(name) => single.push(name),
                Referrers::Since(time) => since = Some(since.map_or(time, |since| since.min(time))),
            }
        }
        if let Some(since) = since {
            let strong = ReplicationParams { level: Level::Strong, ..replication };
            let mut rows = VersionCursor::of_key(object, strong);
            while let Some((name, row)) =
                rows.next_of(self.catalog.coordinator(), &object.sort).await?
            {
                if name.not_before() < since.0 {
                    break;
                }
                references.add_optional(body_of(&row));
            }
            // The version written before versioning was enabled has no timestamp in its name, so it
            // is always checked.
            single.push(VersionName::FIRST);
        }
        single.sort_small();
        single.dedup();
        for name in single {
            let row = version_row_of(object, name);
            let read =
                self.catalog.read::<VersionRow>(&row, replication, ReadDetail::Record).await?;
            if read.held_by != HeldBy::Quorum {
                return Ok(false);
            }
            references.add_optional(read.row.as_ref().and_then(body_of));
        }
        Ok(true)
    }

    /// Calls `visit` for each row of the uploads table whose sort key starts with `prefix`.
    pub(super) async fn scan_uploads(
        &self,
        object: &ObjectName,
        n: usize,
        prefix: Bytes,
        visit: &mut (dyn FnMut(Bytes, UploadRow) + Send),
    ) -> Result<(), CatalogError> {
        let mut from = prefix.clone();
        loop {
            let query = ScanQuery {
                table: TableId::Uploads,
                slices: vec![object.routing.clone()],
                prefix: prefix.clone(),
                delimiter: None,
                from,
                max: PAGE_ROWS,
                n,
                level: Level::Strict,
                shown: ScanVisibility::Ordinary,
            };
            let page = self.catalog.coordinator().scan(&query).await?;
            for entry in page.entries {
                if let ScanEntry::Row { sort, record } = entry {
                    visit(sort, decode_format(&record)?);
                }
            }
            match page.next {
                Some(next) => from = next,
                None => return Ok(()),
            }
        }
    }

    /// Returns whether the object's bucket was deleted. Such a bucket accepts no writes, and its
    /// rows do not count as references.
    pub(super) fn is_in_deleted_bucket(&self, object: &ObjectName) -> bool {
        bucket_of(&object.routing).is_some_and(|bucket| self.catalog.registry().is_deleted(bucket))
    }
}

fn body_of(row: &VersionRow) -> Option<&BodyLocation> {
    Some(&row.stored.as_ref()?.object.as_ref()?.body)
}

#[cfg(test)]
mod tests {
    use quorate_base::types::ExtentId;
    use quorate_blob::ExtentRef;
    use quorate_catalog::stored::BodyLocation;

    use super::KeyReferences;

    #[test]
    fn manifest_is_referenced_and_listed_for_expansion() {
        let id = |number| ExtentId::from_bytes([number; 16]);
        let extent = |number| ExtentRef { id: id(number), length: 7, code: None };
        let list = vec![extent(3)];
        let mut references = KeyReferences::default();

        references.add(&BodyLocation::Extents(vec![extent(1), extent(2)]));
        references.add(&BodyLocation::Manifest(list.clone()));

        assert_eq!(references.direct, [1, 2, 3].map(id).into());
        assert_eq!(references.manifests, vec![list]);
    }
}
