//! The cluster-wide count of records that depend on each key generation.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use crate::handles::KeyRotation;
use quorate_base::env::{Monotonic, deadline_in, timeout_at};
use quorate_base::types::{BucketId, NodeId};
use quorate_catalog::index::RowCursor;
use quorate_catalog::keys::{
    CountPage, CountScope, KeyCallError, KeyReply, KeyRequest, TABLES, references, storage_members,
};
use quorate_catalog::{CatalogError, Dependents, KeyGeneration};
use quorate_cluster::tables::LocalRow;
use quorate_macros::boxed;
use quorate_registry::bucket_of;

/// How long a node counts before it returns a page.
const PAGE_TIME: Duration = Duration::from_millis(500);
/// The maximum number of counts per page, chosen so that a page fits in one message.
const PAGE_COUNTS: usize = 2_048;

type Counts = BTreeMap<CountScope, Dependents>;

/// The records that depend on each key generation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyCensus {
    /// The counts by generation and bucket. Each partition contributes the highest count of any
    /// node, so replicas are not counted twice. A count is zero only if none of the counted nodes
    /// holds such a record.
    pub dependents: BTreeMap<(KeyGeneration, BucketId), Dependents>,
    /// The reasons why the count is incomplete, one per node. The list is empty if the count is
    /// complete.
    pub gaps: Vec<String>,
}

impl<'a> KeyRotation<'a> {
    /// Counts the records that depend on each key generation, on every member. Members that do not
    /// finish within `limit` are reported as gaps.
    ///
    /// # Errors
    /// Returns [`CatalogError::Unavailable`] if the cluster has no layout.
    #[boxed('a)]
    pub async fn census(self, limit: Option<Duration>) -> Result<KeyCensus, CatalogError> {
        let deadline =
            limit.map(|limit| deadline_in(&*self.catalog.coordinator().context().clock, limit));
        let members = storage_members(self.catalog.coordinator())?;
        let counted = join_all(members.iter().map(|node| self.count_on(*node, deadline))).await;
        let (mut census, mut highest) = (KeyCensus::default(), Counts::new());
        for (counts, gap) in counted {
            census.gaps.extend(gap);
            for (scope, count) in counts {
                let known = highest.entry(scope).or_default();
                *known = known.combined(count, u64::max);
            }
        }
        for (CountScope { key, bucket, .. }, count) in highest {
            let sum = census.dependents.entry((key, bucket)).or_default();
            *sum = sum.summed_with(count);
        }
        Ok(census)
    }

    /// Returns one node's counts, and the reason if they are incomplete.
    async fn count_on(
        &self,
        node: NodeId,
        deadline: Option<Monotonic>,
    ) -> (Counts, Option<String>) {
        let (mut counts, clock) = (Counts::new(), &*self.catalog.coordinator().context().clock);
        let counting = self.count_pages_on(node, &mut counts);
        let outcome = match deadline {
            Some(deadline) => timeout_at(clock, deadline, counting).await,
            None => Some(counting.await),
        };
        let name = || self.catalog.coordinator().peers().name_of(node);
        let gap = match outcome {
            Some(Ok(0)) => None,
            Some(Ok(corrupt)) => {
                Some(format!("node {} has corrupt records (count: {corrupt})", name()))
            }
            Some(Err(error)) => Some(error.about_node(&name())),
            None => Some(format!("node {} did not finish counting within the time limit", name())),
        };
        (counts, gap)
    }

    /// Adds all of a node's pages to `counts`. Returns the number of corrupt rows.
    async fn count_pages_on(&self, node: NodeId, counts: &mut Counts) -> Result<u64, KeyCallError> {
        let (mut cursor, mut corrupt) = (Some(RowCursor::default()), 0);
        while let Some(from) = cursor {
            let request = KeyRequest::CountKeyReferences { from };
            let KeyReply::Counted(page) = self.run_key_request(node, request).await? else {
                return Err(KeyCallError::unexpected_reply());
            };
            for (scope, count) in page.counts {
                let sum = counts.entry(scope).or_default();
                *sum = sum.summed_with(count);
            }
            corrupt += page.corrupt;
            cursor = page.next;
        }
        Ok(corrupt)
    }

    /// Counts one page of this node's rows.
    pub(super) async fn count_local_page(
        &self,
        from: RowCursor,
    ) -> Result<CountPage, CatalogError> {
        let clock = &*self.catalog.coordinator().context().clock;
        let until = deadline_in(clock, PAGE_TIME);
        let (mut counts, mut corrupt, mut next) = (Counts::new(), 0, Some(from));
        while let Some(cursor) = next.take() {
            let (rows, following) = self.catalog.local_rows_at(&TABLES, &[], &cursor).await?;
            for row in &rows {
                corrupt += u64::from(self.count_references_of(row, &mut counts).is_err());
            }
            next = following;
            if clock.monotonic() >= until || counts.len() >= PAGE_COUNTS {
                break;
            }
        }
        Ok(CountPage { counts: counts.into_iter().collect(), corrupt, next })
    }

    fn count_references_of(&self, row: &LocalRow, counts: &mut Counts) -> Result<(), CatalogError> {
        // A bucket that this node does not know yet may exist, so only deleted buckets are skipped.
        let bucket =
            bucket_of(&row.row.routing).filter(|id| !self.catalog.registry().is_deleted(*id));
        let Some(bucket) = bucket else { return Ok(()) };
        for key in references(row.row.table, &row.record)? {
            // The ranges of one shard are on different nodes, so each needs its own count.
            let layout = self.catalog.coordinator().layout()?;
            let partition = row.row.partition_near(&layout, row.partition).as_u32();
            let scope = CountScope { key, bucket, partition };
            counts.entry(scope).or_default().count_record_of(row.row.table);
        }
        Ok(())
    }
}
