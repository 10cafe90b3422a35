//! The extents that any row of one key names: its head, its uploads and their parts, versions that are not current.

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
use crate::replication::{HeldBy, Level, ScanEntry, ScanQuery, Shown, TableId, Want};
use crate::types::ExtentId;

use super::handle::GarbageCollector;
use super::unref::{Namers, names_of_place, place_of_upload};

/// Rows of one key that are asked for at once.
const PAGE: usize = 1024;

/// The extents that all rows of one key name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Claims {
    /// Named by a head, a part or an upload.
    pub(super) direct: BTreeSet<ExtentId>,
    /// Lists of extents, which are named too.
    pub(super) manifests: Vec<Vec<ExtentRef>>,
}

impl Claims {
    /// Takes in what a body names.
    pub(super) fn add(&mut self, place: &BodyPlace) {
        self.direct.extend(names_of_place(place).keys());
        if let BodyPlace::Manifest(list) = place {
            self.manifests.push(list.clone());
        }
    }

    /// As [`Claims::add`], if there is a body.
    pub(super) fn add_if(&mut self, place: Option<&BodyPlace>) {
        if let Some(place) = place {
            self.add(place);
        }
    }
}

impl GarbageCollector {
    /// The extents that all rows of a key name, of its versions the `namers`; `None` if that is not certain now.
    ///
    /// # Errors
    /// If their owners cannot be asked.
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
        // The head last: a completion moves names from uploads to it, and never back, so what is
        // named nowhere here was named by nothing at some moment.
        for prefix in uploads_of_key(&object.sort) {
            self.scan_uploads(object, copies.n, prefix, &mut |_, row| {
                claims.add_if(place_of_upload(&row));
            })
            .await?;
        }
        let read = self.catalog.read::<ObjectRow>(&head_of(object), copies, Want::Record).await?;
        if read.held_by != HeldBy::Quorum {
            return Ok(None);
        }
        let Some(head) = read.row else { return Ok(Some(claims)) };
        claims.add_if(head.object.as_ref().map(|live| &live.body));
        // After the head: versions go from it to rows of their own, and never back.
        let is_certain = head.lineup.is_none()
            || self.claim_versions(&mut claims, object, copies, namers).await?;
        Ok(is_certain.then_some(claims))
    }

    /// Adds what such versions of a key name; false if that is not certain now.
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
            // The version from before the bucket kept any has no time in its name.
            single.push(VersionName::FIRST);
        }
        single.sort_unstable();
        single.dedup();
        for name in single {
            let row = version_row_of(object, name);
            let read = self.catalog.read::<VersionRow>(&row, copies, Want::Record).await?;
            if read.held_by != HeldBy::Quorum {
                return Ok(false);
            }
            claims.add_if(read.row.as_ref().and_then(body_of));
        }
        Ok(true)
    }

    /// Shows the rows of the uploads table that begin so.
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
                shown: Shown::Ordinary,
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

    /// Whether nothing of an object is taken in any more, whatever its rows say.
    pub(super) fn is_of_deleted_bucket(&self, object: &ObjectName) -> bool {
        bucket_of(&object.routing).is_some_and(|bucket| self.catalog.directory.is_deleted(bucket))
    }
}

fn body_of(row: &VersionRow) -> Option<&BodyPlace> {
    Some(&row.kept.as_ref()?.object.as_ref()?.body)
}
