//! The search for public objects, which decides whether a bucket with object ACLs is private.

use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Acl, Exposure, SiteAccess};

use super::list::{ListVersions, VersionEntry};
use crate::service::Catalog;

/// The number of versions up to which a bucket is searched.
const VERSIONS_MAX: usize = 1_000;

impl Catalog {
    /// Returns the exposure of a bucket. With object ACLs, a bucket is private only if a complete, current
    /// listing at its only writable site shows no public version.
    #[boxed]
    pub async fn exposure_of(&self, bucket: &BucketRecord) -> Exposure {
        let settings = &bucket.settings;
        let is_complete = matches!(bucket.level, Level::Strong | Level::Strict)
            && settings.site_access == SiteAccess::Writable
            && !settings.is_active_active();
        if settings.exposure() != Exposure::PerObject || !is_complete {
            return settings.exposure();
        }
        let request = ListVersions { max: VERSIONS_MAX, ..ListVersions::default() };
        let is_public = |entry: &VersionEntry| match entry {
            VersionEntry::Version(it) => it.head.settings.acl.as_ref().is_some_and(Acl::is_public),
            VersionEntry::CommonPrefix(_) => false,
        };
        match self.list_own_versions(bucket, &request).await {
            Ok(page) if page.next.is_none() && !page.entries.iter().any(is_public) => {
                Exposure::Private
            }
            _ => Exposure::PerObject,
        }
    }
}
