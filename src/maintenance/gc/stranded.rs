//! The reference checker for stranded extents, which are extents that this node cannot fetch or
//! hand off.
//!
//! The checker determines whether any object references such an extent. The result distinguishes
//! lost data from the remains of failed PUTs. The checker deletes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;

use crate::handles::GarbageCollector;
use quorate_base::env::{Monotonic, NextStep, Step, Worker, log, probe};
use quorate_blob::{ObjectName, Reference, StrandedExtent};
use quorate_catalog::CatalogError;
use quorate_catalog::index::ExtentRole;

use super::collector::Candidate;
use super::orphans::OrphanCandidate;

/// The shortest time between two checks of the same extent.
const RECHECK_DELAY: Duration = Duration::from_secs(5);

/// The factor by which the pause between rechecks exceeds the duration of a recheck.
const RECHECK_PAUSE_FACTOR: u32 = 20;

/// The delay that batches extents which become stranded at about the same time.
const BATCH_DELAY: Duration = Duration::from_millis(200);

/// A stranded extent and the result of its last check.
type TrackedExtent = (StrandedExtent, Option<Reference>);

impl GarbageCollector {
    /// Returns the worker that checks stranded extents.
    #[must_use]
    pub fn reference_checker(&self) -> Worker {
        let step: Step<(Self, Option<Monotonic>)> =
            |(gc, recheck_at)| gc.check_references(recheck_at).map(Some).boxed();
        let first = NextStep::called(self.catalog.blobs().on_stranded()).gathering(BATCH_DELAY);
        Worker::new("extent references", first, (self.clone(), None), step)
    }

    /// Checks newly stranded extents. Once `recheck_at` has passed, it also rechecks the others,
    /// because objects may have been committed or deleted.
    async fn check_references(&self, recheck_at: &mut Option<Monotonic>) -> NextStep {
        let next = NextStep::called(self.catalog.blobs().on_stranded()).gathering(BATCH_DELAY);
        let stranded = self.catalog.blobs().stranded_extents();
        if stranded.is_empty() {
            return next;
        }
        let clock = &self.catalog.coordinator().context().clock;
        let started = clock.monotonic();
        let is_recheck = recheck_at.is_none_or(|at| at <= started);
        let mut by_object: BTreeMap<ObjectName, Vec<TrackedExtent>> = BTreeMap::new();
        for tracked in stranded.into_iter().filter(|(_, last)| is_recheck || last.is_none()) {
            by_object.entry(tracked.0.object.clone()).or_default().push(tracked);
        }
        let mut result = Ok(());
        for (object, extents) in by_object {
            if let Err(error) = self.check_object(&object, &extents).await {
                log::debug!(%error, "reference check of stranded extents failed");
                result = Err(error);
            }
            self.catalog.yield_to_clients().await;
        }
        if is_recheck {
            let now = clock.monotonic();
            *recheck_at = Some(now + RECHECK_DELAY.max(now.since(started) * RECHECK_PAUSE_FACTOR));
        }
        next.within(RECHECK_DELAY).with_error_of(&result)
    }

    async fn check_object(
        &self,
        object: &ObjectName,
        extents: &[TrackedExtent],
    ) -> Result<(), CatalogError> {
        let suspects = extents.iter().map(|(stranded, _)| OrphanCandidate {
            candidate: Candidate { extent: stranded.extent, role: ExtentRole::Standalone },
            n: stranded.n,
            started_at: stranded.begun,
        });
        let suspects: Vec<OrphanCandidate> = suspects.collect();
        let n = suspects.iter().map(|suspect| suspect.n).max().unwrap_or(1);
        let referenced = self.referenced_extents(object, n, &suspects).await?;
        for (stranded, _) in extents {
            let reference = match referenced.contains(&stranded.extent.id) {
                true => Reference::Referenced,
                false => {
                    probe::sometimes("a stranded extent is unreferenced");
                    Reference::Unreferenced
                }
            };
            self.catalog.blobs().record_reference(stranded.extent.id, reference);
        }
        Ok(())
    }
}
