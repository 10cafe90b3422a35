//! One count of the objects in the scan ranges that this node leads.
//!
//! A scan range is normally counted from its stored total and the liveness of its replicas. Its
//! objects are read only if some of them may be unreadable, or if the node has so few objects that
//! a status request can wait for them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use quorate_base::env::{Monotonic, log};
use quorate_base::ring::ScanRange;
use quorate_blob::Availability;
use quorate_catalog::{
    Assignment, InspectError, InspectedPage, Pace, PartHealth, ShardCursor, WeakestPart,
};
use quorate_registry::{BucketRecord, ShardId, bucket_of};

use super::exposure::Exposure;
use super::missing::MissingObjects;
use super::monitor::{Evidence, SCAN_WAIT};
use super::range_tally::RangeTally;
use super::scanner::{Scanner, export};
use super::tally::ShardTally;

/// The number of object versions up to which a node examines all of them for a status request.
const ON_DEMAND_MAX: u64 = 500;

/// The result of a search that found no missing or unreadable data in a scan range.
#[derive(Clone, Copy, Default)]
pub(super) struct Searched {
    examined: u64,
    degraded: u64,
}

/// The state of one count.
pub(super) struct Count {
    pub(super) assignment: Arc<Assignment>,
    pub(super) started: Monotonic,
    pub(super) generation: u64,
    pub(super) evidence: Evidence,
    pub(super) is_requested: bool,
    pub(super) missing: MissingObjects,
    /// Whether a search failed or found damage that no returning node is sure to repair.
    pub(super) is_unresolved: bool,
}

/// A scan range with its bucket and shard.
#[derive(Clone, Copy)]
struct Target<'a> {
    bucket: &'a BucketRecord,
    shard: ShardId,
    scan_range: &'a ScanRange,
}

fn has_unreadable_data(page: &InspectedPage) -> bool {
    let mut data = page.at_risk.iter().filter(|it| it.health.part != WeakestPart::Metadata);
    data.any(|it| it.health.availability >= Availability::Unreadable)
}

/// Returns whether a member that should hold data is down. Once the plan that marks a member out has
/// ended, that member should hold only the fragments of its reserved slots.
fn is_replica_down(assignment: &Assignment) -> bool {
    let (layout, rebalance) = (assignment.layout(), assignment.layout().rebalance());
    assignment.down().iter().any(|node| {
        rebalance.goal.is_some() || !rebalance.is_out(*node) || layout.has_reserved_slot(*node)
    })
}

impl Scanner {
    /// Counts all scan ranges. Returns `None` if a node went down or returned in the meantime.
    pub(super) async fn count_all(&mut self, count: &mut Count) -> Option<()> {
        let (catalog, assignment) = (self.monitor.catalog.clone(), Arc::clone(&count.assignment));
        self.report_unreadable(count);
        let stored = catalog.stored_shards().await.ok().flatten();
        let filled: Option<BTreeSet<_>> = stored.as_ref().map(|all| {
            let suspects = self.suspects.iter().map(|scan_range| &scan_range.routing);
            all.iter().chain(suspects).filter_map(|shard| bucket_of(shard)).collect()
        });
        let is_on_demand = count.is_requested && self.has_few_objects(count, stored.as_ref()).await;
        if is_on_demand && count.evidence == Evidence::BytesMissing {
            self.searched.clear();
        }
        let mut exposure =
            Exposure::new(assignment.layout(), self.conditions.causes.impaired.clone());
        for bucket in catalog.registry().buckets() {
            let worst = exposure.worst_case(&bucket);
            let is_exposed = worst >= Availability::Unreadable;
            let is_filled = filled.as_ref().is_none_or(|all| all.contains(&bucket.id));
            if !is_filled && !is_exposed && !self.conditions.is_search_owed {
                continue;
            }
            let is_doubtful = worst != Availability::Complete || count.evidence != Evidence::None;
            let scan_ranges = ShardId::all_of(&bucket).flat_map(|(shard, routing)| {
                assignment.led_scan_ranges(&routing).into_iter().map(move |it| (shard, it))
            });
            let scan_ranges: Vec<(ShardId, ScanRange)> = scan_ranges.collect();
            for (shard, scan_range) in &scan_ranges {
                let target = Target { bucket: &bucket, shard: *shard, scan_range };
                let is_stored = stored.as_ref().is_none_or(|all| all.contains(&scan_range.routing));
                let is_wanted = is_exposed
                    || self.conditions.is_search_owed
                    || (is_on_demand && is_doubtful && is_stored);
                if self.suspects.contains(scan_range)
                    || (is_wanted && !self.searched.contains_key(scan_range))
                {
                    self.search(count, target).await?;
                } else if is_stored {
                    self.count_from_total(count, target, worst).await?;
                }
                if is_stored && !assignment.down().is_empty() {
                    self.count_entries(count, target).await?;
                }
            }
        }
        self.add(count, |tally| tally.base.is_partial |= count.missing.is_partial)
    }

    /// Shows the reported objects that are unreadable at once, and has their scan ranges searched.
    fn report_unreadable(&mut self, count: &Count) {
        let mut found = RangeTally::default();
        for (scan_range, page) in &count.missing.by_scan_range {
            let bucket = bucket_of(&scan_range.routing).filter(|_| has_unreadable_data(page));
            let bucket = bucket.and_then(|id| self.monitor.catalog.registry().bucket_by_id(id));
            let Some(bucket) = bucket else { continue };
            for (shard, _) in ShardId::all_of(&bucket).filter(|(_, it)| *it == scan_range.routing) {
                let counts = found.base.add_page(page);
                found.add(shard, scan_range, counts);
            }
            self.suspects.insert(scan_range.clone());
        }
        self.monitor.state.lock().raise_result(&found);
    }

    async fn has_few_objects(&self, count: &Count, stored: Option<&BTreeSet<Bytes>>) -> bool {
        let (Some(stored), mut sum) = (stored, 0_u64) else { return false };
        for shard in stored {
            for scan_range in count.assignment.led_scan_ranges(shard) {
                let versions = self.monitor.catalog.stored_versions(&scan_range).await;
                sum = sum.saturating_add(versions.unwrap_or(u64::MAX));
            }
            if sum > ON_DEMAND_MAX {
                return false;
            }
        }
        true
    }

    /// Changes the tally of the running count. Returns `None` if the count was aborted.
    fn add<T>(&self, count: &Count, change: impl FnOnce(&mut RangeTally) -> T) -> Option<T> {
        let assignment = self.monitor.catalog.assignment().ok()?;
        self.monitor.state.lock().running_tally(assignment.down(), count.generation).map(change)
    }

    /// Counts a scan range without reading its objects. `worst` is the worst possible state of its
    /// data.
    async fn count_from_total(
        &self,
        count: &Count,
        target: Target<'_>,
        worst: Availability,
    ) -> Option<()> {
        let (Target { bucket, shard, scan_range }, catalog) = (target, &self.monitor.catalog);
        let total = catalog.stored_versions(scan_range).await;
        let (Ok(total), Ok(metadata)) = (total, catalog.metadata_availability(bucket, scan_range))
        else {
            return self.add(count, |tally| tally.base.is_partial = true);
        };
        let reported = count.missing.by_scan_range.get(scan_range);
        let searched = self.searched.get(scan_range).filter(|it| it.examined == total);
        let is_exact = metadata != Availability::Complete
            || (count.evidence == Evidence::None
                && (worst == Availability::Complete || searched.is_some()));
        let (degraded, unreadable) = match metadata {
            Availability::Complete => {
                let reported = reported.map_or(0, |page| page.at_risk.len() as u64);
                (reported.max(searched.map_or(0, |it| it.degraded)), 0)
            }
            Availability::Degraded => (total, 0),
            Availability::Unreadable | Availability::Lost => (0, total),
        };
        let is_rebuilding = catalog.coordinator().is_rebuilding(scan_range.partition);
        self.add(count, |tally| {
            tally.base.examined = tally.base.examined.saturating_add(total);
            tally.base.degraded = tally.base.degraded.saturating_add(degraded);
            tally.base.is_partial |= !is_exact || is_rebuilding;
            let incomplete = reported.iter().flat_map(|page| &page.incomplete_partitions);
            tally.base.incomplete_partitions.extend(incomplete);
            tally.add(shard, scan_range, ShardTally { unreadable, ..ShardTally::default() });
        })
    }

    /// Counts the key-value entries of a scan range if they lack a read quorum.
    async fn count_entries(&self, count: &Count, target: Target<'_>) -> Option<()> {
        let (Target { bucket, shard, scan_range }, catalog) = (target, &self.monitor.catalog);
        let (layout, down) = (count.assignment.layout(), count.assignment.down());
        let reads = (bucket.n, bucket.settings.kv.default_level(bucket.level));
        let rows =
            PartHealth::of_rows(layout, scan_range.partition, reads, &|it| !down.contains(&it));
        // Without any replica, the search has reported the whole shard.
        if !rows.is_ok_and(|it| it.availability == Availability::Unreadable && it.available > 0) {
            return Some(());
        }
        let stored = catalog.stored_entries(scan_range).await;
        let is_partial =
            stored.is_err() || catalog.coordinator().is_rebuilding(scan_range.partition);
        let counts = ShardTally { unreadable_entries: stored.unwrap_or(0), ..<_>::default() };
        self.add(count, |tally| {
            tally.base.is_partial |= is_partial;
            tally.add(shard, scan_range, counts);
        })
    }

    /// Examines every object of a scan range. A scan range with missing or unreadable data is
    /// searched again by the next count that still has a reason to.
    async fn search(&mut self, count: &mut Count, target: Target<'_>) -> Option<()> {
        let (Target { bucket, shard, scan_range }, monitor) = (target, Arc::clone(&self.monitor));
        let (mut cursor, causes) =
            (Some(ShardCursor::default()), Arc::clone(&self.conditions.causes));
        let (mut found, mut affected, mut is_intact) = (Searched::default(), 0, true);
        self.searched.remove(scan_range);
        while let Some(position) = cursor {
            let page_started = monitor.clock().monotonic();
            let page = match monitor.catalog.inspect_scan_range(bucket, scan_range, &position).await
            {
                Ok(page) => page,
                Err(error) => return self.add_failure(count, target, &error),
            };
            let counts = self.add(count, |tally| {
                let counts = tally.base.add_page(&page);
                tally.add(shard, scan_range, counts);
                counts
            })?;
            let lacks_bytes = !page.incomplete_partitions.is_empty();
            if lacks_bytes && has_unreadable_data(&page) {
                (self.durable.duties.own.owes_search, count.is_unresolved) = (true, true);
            }
            is_intact &= !lacks_bytes && !has_unreadable_data(&page);
            affected += counts.affected();
            found.examined += page.examined;
            found.degraded += page.at_risk.len() as u64 - counts.affected();
            cursor = page.next;
            self.throttle(count, page_started).await;
        }
        // Any other cause, such as a pending fetch or a failed probe, can end without notice.
        if is_intact && (found.degraded == 0 || is_replica_down(&count.assignment)) {
            self.suspects.remove(scan_range);
            self.searched
                .extend((causes == self.conditions.causes).then(|| (scan_range.clone(), found)));
        }
        // The count of a split shard is known only after the results of all nodes are gathered.
        if scan_range.is_whole_shard() {
            monitor.lower_acknowledged(shard, affected).await;
        }
        Some(())
    }

    fn add_failure(
        &self,
        count: &mut Count,
        target: Target<'_>,
        error: &InspectError,
    ) -> Option<()> {
        log::debug!(bucket = %target.bucket.name, %error, "shard scan failed");
        let is_offline = matches!(error, InspectError::NoReplica);
        count.is_unresolved = true;
        self.add(count, |tally| {
            tally.add(target.shard, target.scan_range, ShardTally { is_offline, ..<_>::default() });
            tally.base.is_partial = true;
        })
    }

    /// Paces a search for which no request waits any more, and keeps the node's reports current.
    async fn throttle(&mut self, count: &Count, page_started: Monotonic) {
        if self.monitor.clock().monotonic().since(count.started) <= SCAN_WAIT {
            return;
        }
        self.monitor.catalog.rest(Pace::HALF, page_started).await;
        if self.is_tick_due() {
            let tally = self.monitor.state.lock().tally().total();
            export(&tally);
            self.share_damage();
            self.observe(&count.assignment).await;
        }
    }
}
