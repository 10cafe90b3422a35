//! Assignment of shards to re-encoding nodes, the check that blocks a shrinking plan, and progress
//! reports for operators. A *shrinking plan* is a membership change that shortens the preference
//! lists by removing nodes.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use crate::handles::Reencoding;
use crate::messages::{JobReply, JobRequest};
use quorate_base::ring::{DomainLevel, Layout, LayoutVersion, ScanRange};
use quorate_base::types::{Code, ReencodingProgress, SortedMap, SortedSet};
use quorate_catalog::index::scan_ranges_of;
use quorate_macros::boxed;
use quorate_registry::settings::{StorageAmount, StorageClass};
use quorate_registry::{BucketRecord, call_peer};

/// The maximum number of wait reasons that one node reports.
const WAITS_MAX: usize = 4;

/// The maximum number of buckets named in one plan note.
const BUCKETS_NAMED: usize = 5;

/// Returns the layout version that started the current plan, if that plan has yet to shorten the
/// preference lists.
pub(super) fn shrinking_plan(layout: &Layout) -> Option<LayoutVersion> {
    layout.rebalance().history.last().filter(|_| layout.is_shrinking()).map(|commit| commit.version)
}

/// Returns whether `bucket` has ever used a code that does not fit the target layout.
pub(super) fn may_be_too_wide(layout: &Layout, bucket: &BucketRecord) -> bool {
    let nodes = layout.target().slots();
    bucket.settings.codes.iter().any(|code| code.fragments() > nodes)
}

impl<'a> Reencoding<'a> {
    /// Returns the shards of `bucket` that this node checks for a plan.
    ///
    /// Among a shard's replicas that are not declared lost, the first one always selects the shard.
    /// A plan waits for all of these nodes. Differing liveness views therefore never leave a shard
    /// unchecked.
    pub(super) fn shards_to_reencode(
        self,
        layout: &Layout,
        bucket: &BucketRecord,
    ) -> Vec<ScanRange> {
        let is_own = |scan_range: &ScanRange| {
            let up = self.catalog.live_replicas(layout, bucket, scan_range).into_iter();
            up.min_by_key(|node| layout.rebalance().lost.contains(node))
                == Some(self.catalog.coordinator().context().node)
        };
        scan_ranges_of(layout, bucket).into_iter().filter(is_own).collect()
    }

    /// Returns this node's re-encoding progress for `layout`.
    #[must_use]
    pub fn reencoding_progress(self, layout: &Layout) -> ReencodingProgress {
        let blocks_plan = shrinking_plan(layout).is_some_and(|plan| !self.is_cleared(layout, plan));
        let (left, done) = (
            self.catalog.reencode_backlog().census(None).pending(),
            *self.catalog.reencode_backlog().done.lock(),
        );
        let shards = self.catalog.reencode_backlog().shards.lock();
        let waits: SortedSet<&String> =
            shards.values().filter_map(|it| it.wait_reason.as_ref()).collect();
        ReencodingProgress {
            objects_left: left.objects,
            bytes_left: left.bytes,
            objects_done: done.objects,
            bytes_done: done.bytes,
            shards_unchecked: shards.values().filter(|it| it.census.is_none()).count() as u64
                + u64::from(!self.catalog.job_index().is_complete()),
            blocks_plan,
            waits: waits.into_iter().take(WAITS_MAX).cloned().collect(),
        }
    }

    /// Returns whether all of this node's shards are free of extents that are too wide for `plan`.
    fn is_cleared(self, layout: &Layout, plan: LayoutVersion) -> bool {
        let nodes = layout.target().slots();
        let is_wide = |code: &Code| code.fragments() > nodes;
        let is_clear = |shard: ScanRange| {
            let has_new_wide_extent = self
                .catalog
                .reencode_backlog()
                .written
                .lock()
                .get(&shard.routing)
                .is_some_and(|it| it.iter().any(is_wide));
            let cleared_for = self
                .catalog
                .reencode_backlog()
                .shards
                .lock()
                .get(&shard)
                .and_then(|it| it.cleared_for);
            !has_new_wide_extent && cleared_for == Some(plan)
        };
        let buckets = self.catalog.registry().buckets();
        let affected = buckets.iter().filter(|bucket| may_be_too_wide(layout, bucket));
        self.catalog.registry().unready().is_none()
            && affected.flat_map(|bucket| self.shards_to_reencode(layout, bucket)).all(is_clear)
    }

    /// Returns how much of `bucket` remains to be re-encoded, according to the nodes that respond.
    #[boxed('a)]
    pub async fn reencoding_left(self, bucket: &BucketRecord) -> StorageAmount {
        let mut left = self.catalog.reencode_backlog().census(Some(bucket.id)).pending();
        let Ok(layout) = self.catalog.coordinator().layout() else { return left };
        let mut nodes = BTreeSet::new();
        for scan_range in scan_ranges_of(&layout, bucket) {
            nodes.extend(self.catalog.live_replicas(&layout, bucket, &scan_range));
        }
        nodes.remove(&self.catalog.coordinator().context().node);
        let request = JobRequest::Reencoding { bucket: bucket.id };
        let queries =
            nodes.into_iter().map(|node| call_peer(self.catalog.coordinator(), node, &request));
        for reply in join_all(queries).await {
            if let Ok(JobReply::Reencoding { left: remote }) = reply {
                left += remote;
            }
        }
        left
    }

    /// Returns notes on how a plan from `layout` to `target` affects erasure-coded objects and the
    /// configured storage classes.
    #[must_use]
    pub fn reencoding_notes(self, layout: &Layout, target: &Layout) -> Vec<String> {
        let (before, after) = (layout.fragment_placement(), target.fragment_placement());
        let mut affected: SortedMap<(Code, Option<Code>), Vec<String>> = SortedMap::new();
        for bucket in self.catalog.registry().buckets() {
            let old = self.catalog.encoding_policy(layout, &before, bucket.n);
            let new = self.catalog.encoding_policy(layout, &after, bucket.n);
            for &code in &bucket.settings.codes {
                let stops_fitting = before.fits(code) && !after.fits(code);
                let stops_being_safe = before.is_zone_safe(code) && !after.is_zone_safe(code);
                let classes = StorageClass::ALL.into_iter();
                let mut users = classes.filter(|it| old.accepts(*it, code));
                let upgraded = users.clone().find(|it| new.upgrades(*it, code, u64::MAX));
                if stops_fitting || stops_being_safe || upgraded.is_some() {
                    let class =
                        StorageClass::ALL.into_iter().find(|it| old.code(*it) == Some(code));
                    let class = upgraded.or(class).or_else(|| users.next());
                    let destination = new.code(class.unwrap_or(StorageClass::StandardIa));
                    affected.entry((code, destination)).or_default().push(bucket.name.to_string());
                }
            }
        }
        let outcome = match target.fragment_level() {
            DomainLevel::Zone => "no longer survive the loss of a zone",
            DomainLevel::Server => "not survive the loss of a server",
        };
        let mut notes = Vec::new();
        for ((code, destination), buckets) in affected {
            let stored = format!("objects stored as {code} (in {})", summarize_buckets(&buckets));
            let destination = destination.map_or_else(
                || "replicas, which take more space".to_owned(),
                |code| code.to_string(),
            );
            notes.push(match after.fits(code) {
                true if after.is_zone_safe(code) => format!(
                    "{stored} are re-encoded in the background to {destination}, once the plan has \
                     finished"
                ),
                true => format!(
                    "{stored} would {outcome}. Unless their class is configured \
                     as {code}, they are re-encoded in the background to {destination}"
                ),
                false => format!(
                    "{stored} need {} storage nodes and {} would remain. Before nodes leave, the plan \
                     re-encodes these objects to {destination}",
                    code.fragments(),
                    target.slots()
                ),
            });
        }
        let known = self.catalog.class_faults();
        let faults = self.catalog.class_faults_in(layout, &after, target.slots());
        let new = faults.iter().filter(|fault| !known.contains(fault));
        notes.extend(new.map(|fault| format!("after the plan, {fault}: {}", fault.remedy())));
        notes
    }
}

fn summarize_buckets(buckets: &[String]) -> String {
    let named = buckets[..buckets.len().min(BUCKETS_NAMED)].join(", ");
    match buckets.len().saturating_sub(BUCKETS_NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
