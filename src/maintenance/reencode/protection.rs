//! The objects that survive fewer disks than the servers promise (I21): their number and their forms.
//!
//! Each node examines its own shards, and gossips `DISKS:OBJECTS` and `DISKS:DOWN:FORMS`. A value is valid only
//! for the number of disks that it names, and a total needs one from every running disk (I14).

use quorate_base::reconfiguration::StoredBodies;
use quorate_base::ring::{DEFAULT_REPLICATION_FACTOR, Layout, ScanRange};
use quorate_base::types::{Code, SortedSet};
use quorate_registry::settings::StorageClass;

use crate::handles::Reencoding;
use quorate_catalog::index::{EncodingPolicy, Mismatch, RowForm, RowKind};

/// The gossip key of a node's count.
pub(super) const UNDERPROTECTED: &str = "underprotected";
/// The gossip key of the forms that a node has yet to rewrite: codes and numbers of replicas.
pub(super) const WEAK_FORMS: &str = "weak_forms";
/// The entry among those forms that stands for all of them.
const ANY_FORM: &str = "?";

/// Returns the entry of [`WEAK_FORMS`] for a form that survives too little, unless `is_gone` holds for
/// its mismatch.
pub(super) fn weak_form(
    (policy, n): (&EncodingPolicy, u8),
    form: RowForm,
    is_gone: &dyn Fn(Mismatch) -> bool,
) -> Option<String> {
    if form.kind == RowKind::MixedManifest {
        return (!is_gone(Mismatch::Underprotected)).then(|| ANY_FORM.to_owned());
    }
    let mismatch = policy.classify(form.class, form.extent)?;
    let replicas = || form.extent.replicas(n.into()).to_string();
    (mismatch >= Mismatch::Underprotected && !is_gone(mismatch))
        .then(|| form.extent.code.map_or_else(replicas, |code| code.to_string()))
}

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

    /// Returns the weak forms that any node has left. The last report of a node that is down counts
    /// until all others have examined their shards without it.
    fn weak_forms(self, layout: &Layout, disks: usize) -> SortedSet<String> {
        let is_up = |node| self.catalog.coordinator().is_live(node);
        let down = layout.members().iter().filter(|it| !is_up(it.node)).count().to_string();
        let (mut forms, mut former, mut is_behind) = (SortedSet::new(), Vec::new(), false);
        let (peers, prefix) = (self.catalog.classes().peers(), format!("{disks}:"));
        for peer in peers.iter().filter(|it| layout.member(it.node).is_some()) {
            let fact = peer.facts.get(WEAK_FORMS);
            let report = fact.and_then(|it| it.strip_prefix(&prefix)?.split_once(':'));
            if is_up(peer.node) {
                let (their_down, listed) = report.unwrap_or((down.as_str(), ANY_FORM));
                is_behind |= their_down != down;
                forms.extend(listed.split_whitespace().map(str::to_owned));
            } else {
                former.extend(report.iter().flat_map(|it| it.1.split_whitespace()));
            }
        }
        forms.extend(former.into_iter().filter(|_| is_behind).map(str::to_owned));
        forms
    }

    /// Returns the forms of the buckets with replication factor `n` that have ever used `codes`.
    pub(super) fn stored_bodies(self, n: u8, codes: &[Code]) -> StoredBodies {
        let (disks_survived, mut codes) = (self.catalog.disks_survived(n.into()), codes.to_vec());
        let Some(layout) = self.catalog.coordinator().layout().ok().filter(|_| disks_survived > 0)
        else {
            return StoredBodies { codes, ..StoredBodies::default() };
        };
        let (weak, placements) =
            (self.weak_forms(&layout, disks_survived), self.catalog.classes().placements(&layout));
        let (policy, n) = (self.catalog.encoding_policy(&layout, &placements.target, n), n.into());
        let is_unknown = weak.contains(ANY_FORM) || !self.catalog.do_all_writes_protect();
        codes.retain(|it| is_unknown || policy.tolerates(*it) || weak.contains(&it.to_string()));
        let replicas = weak.iter().filter_map(|it| it.parse::<usize>().ok());
        let fewest = replicas.chain(is_unknown.then_some(n)).min().map(|it| it.max(n));
        let older_replicas = fewest.filter(|it| *it <= disks_survived);
        StoredBodies { disks_survived, codes, older_replicas }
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
