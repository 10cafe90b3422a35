//! The record that a verification found objects missing or different at a target.
//!
//! Each subscription has at most one registry document. It is removed only when a comparison finds no
//! such object. A repair or resync schedules that comparison, because a target may ignore a change.
//! So does the return of a site, because the differences may have been its undelivered writes.

use futures_util::FutureExt as _;
use serde::{Deserialize, Serialize};

use quorate_base::types::counted;
use quorate_catalog::Catalog;
use quorate_delivery::{ChangeDelivery, CheckDepth};
use quorate_registry::settings::Subscription;
use quorate_registry::{BucketRecord, RegistryError};

use super::backfill::BackfillProgress;
use super::replicator::Replicator;
use super::reports::{ReplicaComparison, ReplicaMismatch};

/// The number of comparisons that may follow one repair or resync.
const RECHECKS: u8 = 3;

/// The prefix of the names of the documents. They are local to a cluster.
pub(super) const DIFFERENCES_PREFIX: &str = "local/replica-differences:";

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Document {
    /// The number of differences, or 0 if the destination was replaced and is not compared yet.
    count: u64,
    /// The number of automatic comparisons that are left.
    rechecks: u8,
    /// The number of further comparisons, which wait until no site is absent.
    #[serde(default)]
    after_return: u8,
}

/// Whether another site may have writes of a bucket that cannot reach this site yet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OtherSites {
    Present,
    Absent,
}

/// The access to the document of one subscription.
#[derive(Clone, Copy)]
pub(super) struct KnownDifferences<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) bucket: &'a BucketRecord,
    pub(super) subscription: &'a Subscription,
}

impl KnownDifferences<'_> {
    pub(super) fn document_name(self) -> String {
        format!("{DIFFERENCES_PREFIX}{}:{}", self.bucket.id, self.subscription.id)
    }

    fn stored(self) -> Option<Document> {
        self.catalog.registry().document::<Document>(&self.document_name()).ok()?.map(|it| *it)
    }

    /// Returns the message for the operator, if differences are known.
    pub(super) fn describe(self) -> Option<String> {
        let Document { count, rechecks, .. } = self.stored()?;
        if count == 0 {
            return Some(format!(
                "the destination is not the bucket that received the earlier writes; run 'quorate \
                 replication verify {} --repair'",
                self.bucket.name
            ));
        }
        let next = match rechecks {
            // Only the home may replace the writes of a removed site.
            _ if !self.bucket.settings.is_home() => format!(
                "run 'quorate replication verify {} --repair' at the bucket's home, and then verify \
                 again at this site",
                self.bucket.name
            ),
            0 => format!("run 'quorate replication verify {} --repair'", self.bucket.name),
            _ => "the repair will be verified once no change is pending".to_owned(),
        };
        Some(format!("a verification found {}; {next}", counted(count, "difference")))
    }

    /// Stores the outcome of a comparison. A comparison that stopped early clears nothing.
    pub(super) async fn record(
        self,
        result: &ReplicaComparison,
        others: OtherSites,
    ) -> Result<(), RegistryError> {
        // Damage has its own condition, and an extra object is not a write that the target lacks.
        let damaged = result.data.as_ref().map_or(0, |it| it.damaged);
        let listed =
            result.differences.iter().filter(|it| it.kind == ReplicaMismatch::Extra).count();
        let count = result.differing.saturating_sub(damaged + result.extra.max(listed as u64));
        let (stored, is_complete) = (self.stored(), result.error.is_none() || result.objects_only);
        if is_complete && count == 0 && stored.is_some() {
            return self.store(None).await;
        }
        if count == 0 {
            return Ok(());
        }
        let rechecks =
            if result.queued > 0 { RECHECKS } else { stored.map_or(0, |it| it.rechecks) };
        let after_return = match others {
            OtherSites::Absent => RECHECKS,
            OtherSites::Present => stored.map_or(0, |it| it.after_return),
        };
        self.store(Some(Document { count, rechecks, after_return })).await
    }

    /// Records that the destination is another bucket than before, and schedules a comparison.
    pub(super) async fn record_replacement(self) -> Result<(), RegistryError> {
        if self.stored().is_some_and(|it| it.count == 0) {
            return Ok(());
        }
        self.store(Some(Document { count: 0, rechecks: 1, after_return: 0 })).await
    }

    /// Schedules a comparison, if differences are known.
    pub(super) async fn schedule_recheck(self) -> Result<(), RegistryError> {
        let Some(stored) = self.stored() else { return Ok(()) };
        self.store(Some(Document { rechecks: RECHECKS, ..stored })).await
    }

    async fn store(self, document: Option<Document>) -> Result<(), RegistryError> {
        let name = self.document_name();
        let change = |stored: &mut Option<Document>| {
            *stored = document;
            Ok(())
        };
        self.catalog.registry().change_document(&name, change).await
    }
}

/// Returns the message for a subscription whose target has known differences, if it has.
#[must_use]
pub fn describe_differences(
    catalog: &Catalog,
    bucket: &BucketRecord,
    subscription: &Subscription,
) -> Option<String> {
    KnownDifferences { catalog, bucket, subscription }.describe()
}

impl Replicator {
    pub(super) fn other_sites(&self, bucket: &BucketRecord) -> OtherSites {
        let has_failed = bucket.settings.placement.as_ref().is_some_and(|it| !it.failed.is_empty());
        let is_absent = bucket.settings.has_site_copies()
            && (has_failed || self.sites.get().is_some_and(|it| !it.knows_all_failovers()));
        if is_absent { OtherSites::Absent } else { OtherSites::Present }
    }

    /// Compares both sides if a repair has been delivered, or if an absent site has returned.
    pub(crate) async fn recheck_differences(
        &self,
        bucket: &BucketRecord,
        subscription: &Subscription,
    ) -> Result<(), RegistryError> {
        let known = KnownDifferences { catalog: &self.catalog, bucket, subscription };
        let Some(mut stored) = known.stored() else { return Ok(()) };
        let others = self.other_sites(bucket);
        if stored.rechecks > 0 {
            stored.rechecks -= 1;
        } else if stored.after_return > 0 && others == OtherSites::Present {
            stored.after_return -= 1;
        } else {
            return Ok(());
        }
        if BackfillProgress::of(self.catalog.registry(), bucket, subscription).is_some()
            || !self.catalog.outboxes().is_drained(bucket, subscription.id).await.unwrap_or(false)
        {
            return Ok(());
        }
        known.store(Some(stored)).await?;
        let mut result = ReplicaComparison::default();
        let compared =
            self.compare(bucket, subscription, CheckDepth::Index, &mut result).boxed().await;
        result.error = compared.err();
        known.record(&result, others).await
    }
}
