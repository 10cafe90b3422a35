//! Reference lookup for one key. It collects the extents that the key's object record, uploads,
//! parts and noncurrent versions reference.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::blob::{ExtentRef, ObjectName};
use crate::catalog::error::CatalogError;
use crate::catalog::keys::{head_of, uploads_of_key};
use crate::catalog::rows::{
    BodyPlace, ObjectRow, UploadRow, VersionName, VersionRow, version_row_of,
};
use crate::catalog::service::Copies;
use crate::catalog::versions::VersionCursor;
use crate::causality::HybridTime;
use crate::codec::decode_format;
use crate::directory::bucket_of;
use crate::env::mutation::{Mutation, is_planted};
use crate::replication::{
    HeldBy, Level, ReadDetail, ScanEntry, ScanQuery, ScanVisibility, TableId,
};
use crate::types::ExtentId;

use super::handle::GarbageCollector;
use super::unref::{Namers, names_of_place, place_of_upload};

/// The number of rows requested per scan.
const PAGE: usize = 1024;

/// The extents referenced by all rows of one key.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Claims {
    /// Extents that an object record, a version, a part or an upload references directly.
    pub(super) direct: BTreeSet<ExtentId>,
    /// Referenced manifests. The extents that they list are also referenced.
    pub(super) manifests: Vec<Vec<ExtentRef>>,
}

impl Claims {
    /// Adds the extents that a body references.
    pub(super) fn add(&mut self, place: &BodyPlace) {
        self.direct.extend(names_of_place(place).keys());
        if let BodyPlace::Manifest(list) = place {
            self.manifests.push(list.clone());
        }
    }

    /// Calls [`Claims::add`] if `place` is `Some`.
    pub(super) fn add_if(&mut self, place: Option<&BodyPlace>) {
        if let Some(place) = place {
            self.add(place);
        }
    }
}

impl GarbageCollector {
    /// Returns the extents referenced by all rows of a key, or `None` if a quorum does not confirm
    /// them. Noncurrent versions are read only if `namers` selects them.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub(super) async fn claims_of(
        &self,
        object: &ObjectName,
        copies: Copies,
        namers: impl Iterator<Item = Namers> + Send,
    ) -> Result<Option<Claims>, CatalogError> {
        let mut claims = Claims::default();
        if self.is_of_deleted_bucket(object) || is_planted(Mutation::FreeUnasked) {
            return Ok(Some(claims));
        }
        // Read the object record after the uploads. A completion moves references from the upload
        // to the object record and never back, so an extent found in neither place was unreferenced
        // at some instant.
        for prefix in uploads_of_key(&object.sort) {
            self.scan_uploads(object, copies.n, prefix, &mut |_, row| {
                claims.add_if(place_of_upload(&row));
            })
            .await?;
        }
        let read =
            self.catalog.read::<ObjectRow>(&head_of(object), copies, ReadDetail::Record).await?;
        if read.held_by != HeldBy::Quorum {
            return Ok(None);
        }
        let Some(head) = read.row else { return Ok(Some(claims)) };
        claims.add_if(head.object.as_ref().map(|live| &live.body));
        // Read the versions after the object record, because a version moves from the object record
        // to its own row and never back.
        let is_certain = head.lineup.is_none()
            || self.claim_versions(&mut claims, object, copies, namers).await?;
        Ok(is_certain.then_some(claims))
    }

    /// Adds the extents referenced by the selected versions. Returns `false` if a quorum does not
    /// confirm them.
    async fn claim_versions(
        &self,
        claims: &mut Claims,
        object: &ObjectName,
        copies: Copies,
        namers: impl Iterator<Item = Namers> + Send,
    ) -> Result<bool, CatalogError> {
        let mut since: Option<HybridTime> = None;
        let mut single = Vec::new();
        for namer in namers {
            match namer {
                Namers::One(name) => single.push(name),
                Namers::Since(time) => since = Some(since.map_or(time, |since| since.min(time))),
            }
        }
        if let Some(since) = since {
            let strong = Copies { level: Level::Strong, ..copies };
            let mut rows = VersionCursor::of_key(object, strong);
            while let Some((name, row)) =
                rows.next_of(&self.catalog.coordinator, &object.sort).await?
            {
                if name.not_before() < since.0 {
                    break;
                }
                claims.add_if(body_of(&row));
            }
            // The version written before versioning was enabled has no timestamp in its name, so it
            // is always checked.
            single.push(VersionName::FIRST);
        }
        single.sort_unstable();
        single.dedup();
        for name in single {
            let row = version_row_of(object, name);
            let read = self.catalog.read::<VersionRow>(&row, copies, ReadDetail::Record).await?;
            if read.held_by != HeldBy::Quorum {
                return Ok(false);
            }
            claims.add_if(read.row.as_ref().and_then(body_of));
        }
        Ok(true)
    }

    /// Calls `show` for each row of the uploads table whose sort key starts with `prefix`.
    pub(super) async fn scan_uploads(
        &self,
        object: &ObjectName,
        n: usize,
        prefix: Bytes,
        show: &mut (dyn FnMut(Bytes, UploadRow) + Send),
    ) -> Result<(), CatalogError> {
        let mut from = prefix.clone();
        loop {
            let query = ScanQuery {
                table: TableId::Uploads,
                slices: vec![object.routing.clone()],
                prefix: prefix.clone(),
                delimiter: None,
                from,
                max: PAGE,
                n,
                level: Level::Strict,
                shown: ScanVisibility::Ordinary,
            };
            let page = self.catalog.coordinator.scan(&query).await?;
            for entry in page.entries {
                if let ScanEntry::Row { sort, record } = entry {
                    show(sort, decode_format(&record)?);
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
    pub(super) fn is_of_deleted_bucket(&self, object: &ObjectName) -> bool {
        bucket_of(&object.routing).is_some_and(|bucket| self.catalog.directory.is_deleted(bucket))
    }
}

fn body_of(row: &VersionRow) -> Option<&BodyPlace> {
    Some(&row.kept.as_ref()?.object.as_ref()?.body)
}
