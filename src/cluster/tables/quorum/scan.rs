//! Ordered quorum scans over one or more slices. A slice is the range of rows under one routing
//! key, and multiple slices are merged into one order. The slice of a split shard is read from one
//! range after the other.
//!
//! The coordinator requests a fraction of the page from each slice, and requests more from slices
//! that run out. For each slice, one replica sends records and the rest of the quorum sends
//! digests. If the replicas differ on a key, that key is read individually before it is returned or
//! omitted. A run of tombstones is compared with a single digest.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use quorate_macros::boxed;

use crate::tables::quorum::level::ServiceLevel;
use crate::tables::quorum::plan::ReplicaPlan;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::key_intervals::sort_intervals;
use crate::tables::replica::message::ReadDetail;
use crate::tables::replica::row_key::{RowKey, partition_in};
use crate::tables::replica::scan_codec::{ScanItem, Tombstone};
use quorate_base::env::probe;
use quorate_base::ring::{Layout, ScanRange};
use quorate_base::types::NodeId;
use quorate_store::next_prefix;

use super::QuorumCoordinator;
use super::scan_fetch::SliceResponses;
use super::scan_page::{SliceProgress, lagging_slices, page, request_limits};
use super::scan_query::{ScanEntry, ScanGaps, ScanPage, ScanQuery};

/// The state of one slice while a page is assembled.
pub(super) struct Slice {
    pub(super) routing: Bytes,
    pub(super) plan: ReplicaPlan,
    pub(super) progress: SliceProgress,
    /// The nodes that failed or timed out. They are skipped for the rest of the page, because
    /// fallback nodes can replace them.
    pub(super) unavailable: BTreeSet<NodeId>,
    /// The number of times that the replicas disagreed on a tombstone run.
    pub(super) run_mismatches: u8,
}

/// The items that the responses contain for one position.
#[derive(Default)]
struct PositionGroup {
    items: Vec<ScanItem>,
    /// The number of items that came from replicas rather than fallback nodes.
    replicas: usize,
}

/// A reader for single rows on either the quorum path or the Paxos path. A scan uses it for rows on
/// which the replicas disagree.
pub(in crate::tables) trait RowReader: Send + Sync {
    /// Returns whether the reader needs only the rows that the table's write hook selects.
    fn is_indexed(&self) -> bool {
        false
    }

    /// Returns the record of omissions, if the reader accepts any.
    fn gaps(&self) -> Option<&ScanGaps> {
        None
    }

    /// Reads the record of `row` at the consistency level of `query`. Returns `None` if the row
    /// does not exist.
    fn read_row<'a>(
        &'a self,
        row: &'a RowKey,
        query: &'a ScanQuery,
    ) -> BoxFuture<'a, Result<Option<Bytes>, ReplicationError>>;
}

/// The scan of one page.
#[derive(Clone, Copy)]
pub(super) struct PageScan<'a> {
    pub(super) coordinator: &'a QuorumCoordinator,
    pub(super) query: &'a ScanQuery,
    pub(super) rows: &'a dyn RowReader,
    /// The sort key before which the scan ends.
    pub(super) until: Option<&'a Bytes>,
    /// The form of the records. [`ReadDetail::Record`] selects the abridged form.
    pub(super) detail: ReadDetail,
}

impl QuorumCoordinator {
    /// Scans one page. `rows` reads the rows on which the replicas disagree.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] if a slice cannot be read from a quorum.
    pub(in crate::tables) async fn scan(
        &self,
        query: &ScanQuery,
        rows: &dyn RowReader,
    ) -> Result<ScanPage, ReplicationError> {
        self.scan_until(query, (None, ReadDetail::Record), rows).await
    }

    /// Scans one page of the rows in `scan_range`, which must belong to the query's only slice. The
    /// scan contacts only the replicas of those rows, even if the scan range has since been split.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] if the rows cannot be read from a quorum.
    pub(in crate::tables) async fn scan_in_range(
        &self,
        query: &ScanQuery,
        scan_range: &ScanRange,
        rows: &dyn RowReader,
    ) -> Result<ScanPage, ReplicationError> {
        if scan_range.is_whole_shard() {
            return self.scan(query, rows).await;
        }
        let first = (&query.from).max(&query.prefix);
        let mut intervals = sort_intervals(scan_range, query.table)
            .map(|(start, end)| (start.max(first.clone()), end))
            .filter(|(from, end)| {
                from.starts_with(&query.prefix) && end.as_ref().is_none_or(|end| from < end)
            });
        let Some((from, until)) = intervals.next() else {
            let served = ServiceLevel { level: query.level, degraded: false };
            return Ok(ScanPage { entries: Vec::new(), next: None, served });
        };
        let following = intervals.next().map(|(from, _)| from);
        let query = ScanQuery { from, ..query.clone() };
        let page = self.scan_until(&query, (until.as_ref(), ReadDetail::Record), rows).await?;
        Ok(ScanPage { next: page.next.or(following), ..page })
    }

    /// Scans one page of the rows before the sort key `until`.
    #[boxed]
    pub(in crate::tables) async fn scan_until(
        &self,
        query: &ScanQuery,
        (until, detail): (Option<&Bytes>, ReadDetail),
        rows: &dyn RowReader,
    ) -> Result<ScanPage, ReplicationError> {
        let mut retry = self.new_retry_state();
        loop {
            let page = PageScan { coordinator: self, query, rows, until, detail }.page().await;
            let is_unavailable = matches!(page, Err(ReplicationError::Unavailable { .. }));
            if !is_unavailable || !self.should_retry(&mut retry).await {
                return page;
            }
        }
    }
}

impl PageScan<'_> {
    /// Reads one page. The future is boxed, so that the calling crates do not compile it again.
    pub(super) fn page(&self) -> BoxFuture<'_, Result<ScanPage, ReplicationError>> {
        Box::pin(self.assemble_page())
    }

    async fn assemble_page(&self) -> Result<ScanPage, ReplicationError> {
        let query = self.query;
        let layout = self.coordinator.request_layout()?;
        let mut slices = Vec::with_capacity(query.slices.len());
        for routing in &query.slices {
            let from = query.from.clone().max(query.prefix.clone());
            slices.push(Slice {
                routing: routing.clone(),
                plan: self.plan_at(&layout, routing, &from)?,
                progress: SliceProgress::starting_at(from),
                unavailable: BTreeSet::new(),
                run_mismatches: 0,
            });
        }
        let mut served = ServiceLevel { level: query.level, degraded: false };
        for limit in request_limits(query.max, slices.len()) {
            let behind = lagging_slices(
                &slices.iter().map(|slice| &slice.progress).collect::<Vec<_>>(),
                query.max,
                limit,
            );
            if behind.is_empty() {
                break;
            }
            for &index in &behind {
                self.follow_ranges(&layout, &mut slices[index])?;
            }
            served.degraded |= self.extend(&mut slices, &behind, limit).await?;
            if let Some(until) = self.until {
                slices.iter_mut().for_each(|slice| slice.progress.end_at(until));
            }
        }
        let progress = slices.into_iter().map(|slice| slice.progress).collect();
        Ok(page(progress, query.max, served))
    }

    /// Returns the plan for the partition that stores the sort key `from`.
    fn plan_at(
        &self,
        layout: &Layout,
        routing: &[u8],
        from: &[u8],
    ) -> Result<ReplicaPlan, ReplicationError> {
        let partition = partition_in(layout, self.query.table, routing, from);
        super::plan::check_sole_holders(layout, self.query.table, partition, self.query.n)?;
        let plan = ReplicaPlan::for_partition(layout, partition, self.query.n, self.query.level)?;
        Ok(self.coordinator.surviving_half(self.query.table, &plan).unwrap_or(plan))
    }

    /// Switches a slice to the replicas of the range that its scan has reached.
    fn follow_ranges(&self, layout: &Layout, slice: &mut Slice) -> Result<(), ReplicationError> {
        if let Some(from) = slice.progress.from.as_ref().filter(|_| slice.plan.partition.is_range())
        {
            let plan = self.plan_at(layout, &slice.routing, from)?;
            if plan.partition != slice.plan.partition {
                probe::sometimes("a scan continues in the next range");
                (slice.plan, slice.unavailable) = (plan, BTreeSet::new());
            }
        }
        Ok(())
    }

    /// Fetches and resolves the next rows of the slices in `behind`. Returns whether service was
    /// degraded.
    async fn extend(
        &self,
        slices: &mut [Slice],
        behind: &[usize],
        limit: usize,
    ) -> Result<bool, ReplicationError> {
        let responses = self.fetch(slices, behind, limit).await?;
        let mut degraded = false;
        for (index, responses) in responses {
            degraded |= !responses.failed.is_empty() || !responses.from_fallbacks.is_empty();
            if !slices[index].plan.fallbacks.is_empty() {
                slices[index].unavailable.clone_from(&responses.failed);
            }
            self.resolve(&mut slices[index], responses).await?;
        }
        Ok(degraded)
    }

    /// Resolves the rows in the key range that all responses cover.
    async fn resolve(
        &self,
        slice: &mut Slice,
        mut responses: SliceResponses,
    ) -> Result<(), ReplicationError> {
        if let Some(index) = responses.unanimous() {
            slice.progress.append(responses.from_replicas.swap_remove(index));
            return Ok(());
        }
        let mismatch_start = responses.first_mismatched_run();
        slice.run_mismatches += u8::from(mismatch_start.is_some());
        let all = responses.from_replicas.iter().chain(&responses.from_fallbacks);
        let bound: Option<Bytes> =
            all.filter_map(|rows| rows.next.clone()).chain(mismatch_start).min();
        let quorum = responses.from_replicas.len();
        let replicas = responses
            .from_replicas
            .into_iter()
            .flat_map(|rows| rows.items)
            .map(|item| (item, true));
        let from_fallbacks = responses
            .from_fallbacks
            .into_iter()
            .flat_map(|rows| rows.items)
            .map(|item| (item, false));
        let mut items: BTreeMap<(Bytes, bool), PositionGroup> = BTreeMap::new();
        for (item, from_replica) in replicas.chain(from_fallbacks) {
            let is_run = matches!(item, ScanItem::Run { .. });
            if !is_run && bound.as_ref().is_none_or(|bound| item.position() < bound) {
                let is_prefix = matches!(item, ScanItem::Prefix { .. });
                let group = items.entry((item.position().clone(), is_prefix)).or_default();
                group.replicas += usize::from(from_replica);
                group.items.push(item);
            }
        }
        let differing = items
            .iter()
            .filter(|((_, is_prefix), group)| !is_prefix && agreed_entry(group, quorum).is_none());
        let differing: Vec<Bytes> = differing.map(|((position, _), _)| position.clone()).collect();
        let mut read = self.read_differing(&slice.routing, &differing).await?;
        let mut prefix_end = None;
        for ((position, is_prefix), group) in items {
            let entry = match agreed_entry(&group, quorum) {
                Some(entry) => entry,
                None if is_prefix => {
                    self.resolve_prefix(&slice.routing, &position, &group.items).await?
                }
                None => read.remove(&position).flatten(),
            };
            if is_prefix {
                prefix_end = next_prefix(&position);
            }
            slice.progress.ready.extend(entry);
        }
        slice.progress.advance(bound, prefix_end);
        Ok(())
    }
}

/// Returns the entry for a position if all replicas agree on it. `Some(None)` means that they agree
/// that the key is deleted.
fn agreed_entry(group: &PositionGroup, quorum: usize) -> Option<Option<ScanEntry>> {
    if group.replicas != quorum {
        return None;
    }
    let group = &group.items;
    let mut entry = None;
    let mut deleted = false;
    for item in group {
        match (item, &group[0]) {
            (
                ScanItem::Row { sort, digest, tombstone, record },
                ScanItem::Row { digest: first, .. },
            ) if digest == first => {
                deleted = *tombstone == Tombstone::Deleted;
                if let Some(record) = record {
                    entry = Some(ScanEntry::Row { sort: sort.clone(), record: record.clone() });
                }
            }
            (
                ScanItem::Prefix { prefix, witness, digest },
                ScanItem::Prefix { witness: first_witness, digest: first, .. },
            ) if witness == first_witness && digest == first => {
                entry = Some(ScanEntry::Prefix(prefix.clone()));
            }
            _ => return None,
        }
    }
    if deleted { Some(None) } else { entry.map(Some) }
}
