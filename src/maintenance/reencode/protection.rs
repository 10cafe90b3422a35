//! The count of the objects that survive fewer disks than their sole server promises (I21).
//!
//! Each node counts its own shards, and gossips `DISKS:OBJECTS`. A count is valid only for the number
//! of disks that it names, and the total is zero only if every running disk has reported zero (I14).

use quorate_base::ring::{DEFAULT_REPLICATION_FACTOR, ScanRange};
use quorate_registry::settings::StorageClass;

use crate::handles::Reencoding;
use quorate_catalog::index::{EncodingPolicy, Mismatch, RowForm, RowKind};

/// The gossip key of a node's count.
pub(super) const UNDERPROTECTED: &str = "underprotected";

/// Adds up counts, some of which may be unknown. A sum above zero is still a lower bound.
pub(super) fn sum_counts(counts: &[Option<u64>]) -> Option<u64> {
    let sum = counts.iter().flatten().fold(0_u64, |sum, count| sum.saturating_add(*count));
    (sum > 0 || !counts.contains(&None)).then_some(sum)
}

impl Reencoding<'_> {
    /// Returns a lower bound of the underprotected objects in a scan range whose suspects have `forms`.
    /// A total of zero proves nothing.
    pub(super) async fn estimate_underprotected(
        self,
        scan_range: &ScanRange,
        policy: &EncodingPolicy,
        forms: &[RowForm],
    ) -> Option<u64> {
        let is_weak = |form: RowForm| {
            forms.contains(&form)
                && policy.classify(form.class, form.extent) == Some(Mismatch::Underprotected)
        };
        if !forms.iter().any(|form| is_weak(*form) || form.kind == RowKind::MixedManifest) {
            return Some(0);
        }
        Some(self.catalog.totals_of(scan_range).await.ok()?.of(is_weak).objects)
            .filter(|objects| *objects > 0)
    }

    /// Returns the number of objects that lack the promised protection, or `None` if it is unknown.
    #[must_use]
    pub fn underprotected_objects(self) -> Option<u64> {
        let disks = Some(self.catalog.promised_disks()).filter(|disks| *disks > 0)?;
        let (layout, prefix) = (self.catalog.coordinator().layout().ok()?, format!("{disks}:"));
        let peers = self.catalog.classes().peers().into_iter();
        let counts = peers
            .filter(|peer| {
                layout.member(peer.node).is_some() && self.catalog.coordinator().is_live(peer.node)
            })
            .map(|peer| peer.facts.get(UNDERPROTECTED)?.strip_prefix(&prefix)?.parse::<u64>().ok());
        sum_counts(&counts.collect::<Vec<_>>())
    }

    /// Returns the promised number of disks once every object has that protection, and else zero.
    #[must_use]
    pub fn protected_disks(self) -> usize {
        if self.underprotected_objects() == Some(0) { self.catalog.promised_disks() } else { 0 }
    }

    /// Returns the storage classes whose codes survive fewer than `disks`.
    #[must_use]
    pub fn weaker_classes(self, disks: usize) -> Vec<StorageClass> {
        let Ok(layout) = self.catalog.coordinator().layout() else { return Vec::new() };
        let (agreement, placements) =
            (self.catalog.classes().agreement(&layout), self.catalog.classes().placements(&layout));
        let code = |class| agreement.code(class, &placements.target, DEFAULT_REPLICATION_FACTOR);
        StorageClass::ALL
            .into_iter()
            .filter(|class| code(*class).is_some_and(|it| it.parity() < disks))
            .collect()
    }
}
