//! The report of `quorate migrate check`, which only reads the source and needs no cluster.

use std::path::PathBuf;
use std::sync::Arc;

use serde::Serialize;

use quorate_admin::admin_api::MigrationPlan;
use quorate_base::env::{Clock, Tasks};
use quorate_base::types::SortedMap;
use quorate_macros::boxed;
use quorate_network::client::outbound::HyperConnector;
use quorate_store::{FileSystem, space_of};
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::{
    BucketSurvey, DirectoryKind, Leftovers, SourceSpec, SurveyDepth,
};

use super::drives::reserve;
use super::inventory::{Inventory, Readers};
use super::minio_config::MinioSettings;

/// The raw bytes for each 60 bytes of an object on a server with 1, 2, 3, 4, 5, and more disks.
const RAW_SIXTIETHS: [u64; 6] = [60, 120, 180, 120, 100, 90];
/// The raw bytes of metadata for each version on each of its replicas.
const VERSION_BYTES: u64 = 1 << 10;

/// The space for a takeover, summed over the drives.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct SpaceEstimate {
    /// The size of the copy with its redundancy and without compression, in bytes.
    pub needed_bytes: u64,
    /// The space that the copy can use beside MinIO's files, in bytes.
    pub available_bytes: u64,
    /// The space that it could use if the drives were empty, in bytes.
    pub capacity_bytes: u64,
}

/// The findings about a source.
#[derive(Serialize)]
pub struct CheckReport {
    /// The settings and identities.
    pub plan: MigrationPlan,
    /// The objects of each bucket.
    pub buckets: Vec<BucketSurvey>,
    /// The files outside the buckets that no version accounts for.
    pub leftovers: Leftovers,
    /// The space on MinIO's drives, or `None` for another source.
    pub space: Option<SpaceEstimate>,
}

fn estimate(paths: &[PathBuf], buckets: &[BucketSurvey]) -> SpaceEstimate {
    let measure = |path: &PathBuf| Some((FileSystem::of(path)?.id(), space_of(path).ok()?));
    let drives: Vec<_> = paths.iter().filter_map(measure).collect();
    let count = drives.len() as u64;
    let factor = RAW_SIXTIETHS[drives.len().clamp(1, RAW_SIXTIETHS.len()) - 1];
    let raw = |it: &BucketSurvey| {
        (it.bytes.saturating_mul(factor) / 60)
            .saturating_add(it.versions * VERSION_BYTES * count.min(5))
    };
    // Every disk gets an equal share, so the fullest one decides.
    let systems: SortedMap<_, _> = drives.into_iter().collect();
    let least = |usable: fn(u64, u64) -> u64| {
        systems
            .values()
            .map(|it| usable(it.free, it.total).saturating_sub(reserve(it.total)))
            .min()
            .unwrap_or(0)
            * systems.len() as u64
    };
    SpaceEstimate {
        needed_bytes: buckets.iter().map(raw).fold(0, u64::saturating_add),
        available_bytes: least(|free, _| free),
        capacity_bytes: least(|_, total| total),
    }
}

/// Examines the `selected` buckets of a source, or all of them, and calls `report` as it advances.
///
/// # Errors
/// Returns an error if the source cannot be opened or listed.
#[boxed]
pub async fn check(
    mut spec: SourceSpec,
    (environment, selected, depth): (&MinioSettings, &[String], SurveyDepth),
    (clock, tasks): (Arc<dyn Clock>, Arc<dyn Tasks>),
    report: &(dyn Fn(&BucketSurvey) + Sync),
) -> Result<CheckReport, ImportError> {
    let readers =
        Readers { connector: Arc::new(HyperConnector::new(Arc::clone(&clock))), clock, tasks };
    let (mut inventory, source) =
        Inventory::read(&mut spec, ("minioadmin", selected), &readers).await?;
    inventory.check_selection()?;
    inventory
        .judge_config(Some(environment).filter(|_| spec.kind() == Some(DirectoryKind::Drives)));
    let mut buckets = Vec::new();
    for bucket in &inventory.buckets {
        buckets.push(
            source
                .survey((bucket.name.as_str(), bucket.versioning), (depth, &readers.clock), report)
                .await?,
        );
    }
    let space = match &spec {
        SourceSpec::Directory(it) if it.kind == DirectoryKind::Drives => {
            Some(estimate(&it.paths, &buckets))
        }
        _ => None,
    };
    let (plan, leftovers) =
        (inventory.plan(&environment.targets, &[]), source.leftovers("").await?);
    Ok(CheckReport { plan, buckets, leftovers, space })
}
