//! The step of an exchange that finds the rows behind differing leaves without a scan.
//!
//! The two journals suggest rows. Each side then reads those rows and their leaves from one
//! snapshot, and subtracts the rows from the leaves. If the *remainders* of a leaf are equal, so
//! are all of its other rows, and the leaf is in sync once the suggested rows are transferred.
//!
//! # Invariants
//!
//! 1. A leaf counts as synchronized only if its remainders were equal in snapshots that were taken
//!    after the exchange started. The contents of the journals never decide this.
//! 2. A row is transferred or erased because of its state in those snapshots, as in a scan.
//!
//! # Failure handling
//!
//! - *A write is in flight.* Its leaf is equal a moment later, without any transfer.
//! - *A write lands between the two snapshots.* Its leaf is tried again.
//! - *A key is written constantly.* It is among the suggested rows, so it affects no remainder.
//! - *Neither journal lists a differing row.* The remainders then differ by the same amount in
//!   each attempt, and the caller scans the partition.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join;
use serde_bytes::ByteBuf;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::journal;
use quorate_base::merkle::{Leaf, LeafSet, LeafSums};

use super::diff::{Differences, RowPage};
use super::initiator::ExchangeSession;
use super::message::{RepairOperation, RepairReply, TreeId};
use super::metrics;
use super::service::{unavailable, unexpected};

/// The time that a write in flight is given to reach both replicas.
const FLIGHT_TIME: Duration = Duration::from_millis(20);
/// The maximum number of times that an exchange waits for writes in flight.
const WAITS_MAX: usize = 3;
/// The maximum number of passes over the journals.
const PASSES_MAX: usize = 16;

/// The local minus the remote remainder of each leaf. Synchronized leaves have a gap of zero.
#[derive(Clone, Default)]
struct Gaps(LeafSums);

impl Gaps {
    fn update(&mut self, leaves: &LeafSet, (local, remote): (&LeafSums, &LeafSums)) {
        for leaf in leaves.iter() {
            let gap = local.of(leaf).wrapping_sub(remote.of(leaf));
            self.0.add(leaf, gap.wrapping_sub(self.0.of(leaf)));
        }
    }

    /// Returns the leaves that are not synchronized yet.
    fn open(&self) -> LeafSet {
        self.0.differing(&LeafSums::default())
    }

    /// Returns whether an open leaf has the same gap as before.
    fn is_stuck_since(&self, before: &Self) -> bool {
        self.open().iter().any(|leaf| self.0.of(leaf) == before.0.of(leaf))
    }
}

/// Returns the keys of the rows whose entries differ between two pages of journals, and the
/// position up to which both pages reach.
fn suggested_rows(local: &RowPage, remote: &RowPage) -> (Vec<Bytes>, Option<Bytes>) {
    let differences = Differences::between(local, remote);
    let is_covered =
        |position: &&Bytes| differences.next.as_ref().is_none_or(|next| *position < next);
    // Rows with equal records also differ if their data is missing on one side.
    let missing = local.rows.iter().chain(&remote.rows).filter(|row| row.missing);
    let mut positions = differences.keys_to_pull();
    positions
        .extend(missing.chain(&differences.local).map(|row| &row.key).filter(is_covered).cloned());
    let key_of = |position: &Bytes| Some(position.slice_ref(journal::split_position(position)?.1));
    (positions.iter().filter_map(key_of).collect(), differences.next)
}

impl ExchangeSession<'_> {
    /// Synchronizes as many of the differing leaves as possible, and returns the others.
    pub(super) async fn search_journals(
        &mut self,
        tree: TreeId,
        (local, remote): (&LeafSums, &LeafSums),
    ) -> Result<LeafSet, ReplicationError> {
        let count = |how: &str, before: &Gaps, after: &Gaps| {
            let closed = before.open().len().saturating_sub(after.open().len());
            metrics::DIFFERING_LEAVES.with_label_values(&[how]).inc_by(closed as u64);
            closed
        };
        let mut gaps = Gaps::default();
        gaps.update(&local.differing(remote), (local, remote));
        for _ in 0..WAITS_MAX {
            let before = gaps.clone();
            self.repair.context().clock.sleep(FLIGHT_TIME).await;
            self.sync_sample(tree, &before.open(), Vec::new(), &mut gaps).await?;
            if count("waiting", &before, &gaps) == 0 || gaps.0.is_empty() {
                break;
            }
        }
        for _ in 0..PASSES_MAX {
            let before = gaps.clone();
            self.sync_journals(tree, &mut gaps).await?;
            count("journal", &before, &gaps);
            if gaps.0.is_empty() || gaps.is_stuck_since(&before) {
                break;
            }
        }
        Ok(gaps.open())
    }

    /// Makes one pass over the journal entries of the open leaves.
    async fn sync_journals(
        &mut self,
        tree: TreeId,
        gaps: &mut Gaps,
    ) -> Result<(), ReplicationError> {
        let mut from = Some(Bytes::new());
        while let Some(start) = from.filter(|_| !gaps.0.is_empty()) {
            let open = gaps.open();
            let leaves = ByteBuf::from(open.encode());
            let request = RepairOperation::Journal { tree, leaves, from: start.clone() };
            let local = self.repair.journal_page(&self.scope, tree, open.clone(), start.clone());
            let (local, remote) = try_join(local, self.request_page(request, &start)).await?;
            let (keys, next) = suggested_rows(&local, &remote);
            let first = journal::split_position(&start).map(|(leaf, _)| leaf);
            let is_covered = |leaf: &Leaf| {
                let position = journal::start_of(*leaf);
                first <= Some(*leaf) && next.as_ref().is_none_or(|next| position[..] < next[..])
            };
            let covered: LeafSet = open.iter().filter(is_covered).collect();
            self.sync_sample(tree, &covered, keys, gaps).await?;
            from = next;
        }
        Ok(())
    }

    /// Synchronizes the rows with these keys, and records the gaps that remain in `leaves`.
    async fn sync_sample(
        &mut self,
        tree: TreeId,
        leaves: &LeafSet,
        keys: Vec<Bytes>,
        gaps: &mut Gaps,
    ) -> Result<(), ReplicationError> {
        let local = self.repair.sample(&self.scope, tree, leaves.clone(), keys.clone());
        let request =
            RepairOperation::Sample { tree, leaves: ByteBuf::from(leaves.encode()), keys };
        // Read both sides at once, so that few writes land between the snapshots.
        let (local, (reply, rows)) =
            try_join(local, self.send_request(request, Bytes::new())).await?;
        let RepairReply::Sample { remainders } = reply else { return Err(unexpected(&reply)) };
        let remote = LeafSums::decode(&remainders).zip(RowPage::decode(rows, None));
        let (remainders, rows) =
            remote.ok_or_else(|| unavailable("the peer sent a malformed sample".to_owned()))?;
        Box::pin(self.transfer(tree, &Differences::between(&local.rows, &rows))).await?;
        gaps.update(leaves, (&local.remainders, &remainders));
        Ok(())
    }
}
