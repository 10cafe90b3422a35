//! The protection of extents that several queued manifests list.
//!
//! An append or a re-encoding replaces a manifest with one that lists most of the same extents. The
//! read grace period of such an extent must start when the last of those manifests is dropped. The
//! collector therefore leaves an extent alone if a manifest that was queued later lists it. The
//! entry of that manifest frees the extent when it is due.

use std::collections::{BTreeMap, BTreeSet};

use crate::handles::GarbageCollector;
use quorate_base::causality::HybridTime;
use quorate_base::types::{ExtentId, SortSmall};
use quorate_blob::{ExtentRef, ObjectName};
use quorate_catalog::CatalogError;
use quorate_catalog::index::{ExtentRole, GcEntry, GcEntryKey, GcEntryKind};
use quorate_catalog::operations::load_manifest;

use super::collector::{Candidate, DueEntries};

/// The number of later manifests that are read. An extent is listed by consecutive manifests, so the
/// next one is enough, unless it belongs to a write that lost a race.
const MANIFESTS_READ_MAX: usize = 3;

/// A manifest in the queue, with the time at which it was dropped.
pub(super) type QueuedManifest = (HybridTime, ExtentRef);

/// The manifests in one page of the queue, by object.
#[derive(Default)]
pub(super) struct QueuedManifests(BTreeMap<ObjectName, Vec<QueuedManifest>>);

impl QueuedManifests {
    /// Records a queue entry if it is a manifest.
    pub(super) fn record(&mut self, key: &GcEntryKey, entry: &GcEntry) {
        if let GcEntryKind::Extent { length, role: ExtentRole::Manifest, code } = entry.kind {
            let manifest = ExtentRef { id: ExtentId::from_bytes(key.id), length, code };
            self.0.entry(key.object.clone()).or_default().push((entry.since, manifest));
        }
    }

    /// Gives each group of due entries the manifests of its object that were queued after all of its
    /// entries, oldest first. The strict order prevents two manifests from waiting for each other.
    pub(super) fn assign(&self, due: &mut [DueEntries]) {
        for group in due {
            let Some(manifests) = self.0.get(&group.object) else { continue };
            let newest = group.rows.iter().map(|it| it.row.since).max();
            let later = manifests.iter().filter(|(since, _)| Some(*since) > newest);
            group.later_manifests = later.copied().collect();
            group.later_manifests.sort_small_by_key(|(since, _)| *since);
        }
    }
}

impl GarbageCollector {
    /// Returns the extents that the manifests queued next after `due` list.
    pub(super) async fn extents_of_later_manifests(
        &self,
        due: &DueEntries,
    ) -> Result<BTreeSet<ExtentId>, CatalogError> {
        let (mut listed, mut read) = (BTreeSet::new(), 0);
        for &(_, extent) in &due.later_manifests {
            if read == MANIFESTS_READ_MAX {
                break;
            }
            if self.is_freed(due, &Candidate { extent, role: ExtentRole::Manifest }).await? {
                continue;
            }
            let extents = load_manifest(self.catalog.blobs(), &[extent], due.n).await?;
            listed.extend(extents.iter().map(|extent| extent.id));
            read += 1;
        }
        Ok(listed)
    }
}
