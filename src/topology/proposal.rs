//! Layout changes through Paxos. The metadata voters replace the active layout with a
//! compare-and-swap on its version.

use std::sync::Arc;

use bytes::Bytes;

use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::probe;
use quorate_base::ring::{Layout, LayoutDraft, LayoutError, LayoutVersion, Partition};
use quorate_base::types::invariant;
use quorate_cluster::membership::{BootstrapError, LAYOUT_BYTES_MAX};
use quorate_cluster::tables::{
    ChangeOutcome, NewRow, Outcome, ReadDetail, ReplicationError, RowContents, RowKey, RowToChange,
    TableId,
};
use quorate_macros::boxed;

use super::record::LayoutRow;
use super::service::Topology;

/// The key of the layout row.
const LAYOUT_KEY: &[u8] = b"layout";

/// The fixed bucket epoch in the ballots of the layout row.
const LAYOUT_BUCKET_EPOCH: u32 = 1;

/// The maximum number of attempts when concurrent changes win. A running plan changes the layout
/// many times per second.
const ATTEMPTS_MAX: usize = 32;

/// The reason why a layout change failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TopologyError {
    /// The request is invalid. The message gives the cause and the remedy.
    #[error("{0}")]
    Refused(String),
    /// The plan puts data or redundancy at risk, and must be forced.
    #[error("{0}")]
    Dangerous(String),
    /// A required node is unavailable, such as a majority of the metadata voters.
    #[error("{reason}")]
    Unavailable {
        /// Whether the change may have taken effect.
        outcome: Outcome,
        /// A description of the failure.
        reason: String,
    },
    /// A concurrent change was decided first.
    #[error("the layout was changed concurrently, so this change was not applied; try again")]
    Overtaken,
}

impl From<ReplicationError> for TopologyError {
    fn from(error: ReplicationError) -> Self {
        let reason = error.to_string();
        match error {
            ReplicationError::Unavailable { outcome, .. } => Self::Unavailable { outcome, reason },
            ReplicationError::Overtaken => Self::Overtaken,
            ReplicationError::Store(_) | ReplicationError::Contested => {
                Self::Unavailable { outcome: Outcome::Unknown, reason }
            }
            _ => Self::Unavailable { outcome: Outcome::None, reason },
        }
    }
}

impl From<LayoutError> for TopologyError {
    fn from(error: LayoutError) -> Self {
        Self::Refused(error.to_string())
    }
}

impl From<BootstrapError> for TopologyError {
    fn from(error: BootstrapError) -> Self {
        Self::Unavailable { outcome: Outcome::Unknown, reason: error.to_string() }
    }
}

impl Topology {
    /// Converts a layout error, and names the node that it concerns.
    pub(super) fn invalid_layout(&self, error: &LayoutError) -> TopologyError {
        TopologyError::Refused(error.describe(|node| self.name(node)))
    }

    /// Applies `change` to the active layout, and retries if a concurrent change wins.
    #[boxed]
    pub(super) async fn change(
        &self,
        change: &(dyn Fn(&Layout) -> Result<LayoutDraft, TopologyError> + Sync),
    ) -> Result<Arc<Layout>, TopologyError> {
        for _ in 0..ATTEMPTS_MAX {
            let layout = self.coordinator.layout()?;
            match self.propose_layout(&layout, change(&layout)?).await {
                Err(TopologyError::Overtaken) => {}
                changed => return changed,
            }
        }
        Err(TopologyError::Overtaken)
    }

    /// Proposes `next` as the successor of `layout`, and distributes it to all live members once it
    /// is decided.
    ///
    /// # Errors
    /// Returns [`TopologyError::Overtaken`] if another layout was decided first. This node adopts
    /// that layout before returning.
    pub(super) async fn propose_layout(
        &self,
        layout: &Layout,
        next: LayoutDraft,
    ) -> Result<Arc<Layout>, TopologyError> {
        let next = layout.succeeded(next).map_err(|error| self.invalid_layout(&error))?;
        self.propose(layout, next).await
    }

    /// Works like [`Topology::propose_layout`] for a successor that is already built.
    #[boxed]
    pub(super) async fn propose(
        &self,
        layout: &Layout,
        next: Layout,
    ) -> Result<Arc<Layout>, TopologyError> {
        invariant!(next.version() > layout.version(), "a proposal must succeed its base layout");
        let next = Arc::new(next);
        let encoded =
            encode_format(&*next).map_err(|error| TopologyError::Refused(error.to_string()))?;
        // The local voter would accept a larger layout, which no later round could send to the others.
        if encoded.len() > LAYOUT_BYTES_MAX {
            return Err(TopologyError::Refused(format!(
                "cannot change the layout: it would take {} bytes, but the limit is \
                 {LAYOUT_BYTES_MAX}; wait until the current rebalance has finished",
                encoded.len()
            )));
        }
        let record = LayoutRow::new(next.version(), encoded);
        let (first, known) = (LayoutVersion(1), layout.version());
        let update = move |current: Option<&LayoutRow>, _: &Bytes| {
            let current_version = current.map_or(LayoutVersion(0), LayoutRow::number);
            match current_version.max(first) == known {
                true => Ok(NewRow { record: record.clone(), inline: Bytes::new() }),
                false => Err(()),
            }
        };
        let row = row();
        match self.coordinator.change_row(self.layout_row_change(&row), update).await? {
            ChangeOutcome::Written { .. } => {
                probe::crash_point("layout decided but not distributed");
                self.membership.follow(Arc::clone(&next)).await?;
                Ok(next)
            }
            ChangeOutcome::Refused { standing: current, .. } => {
                self.adopt_decided_layout(known, current).await?;
                Err(TopologyError::Overtaken)
            }
        }
    }

    /// Recovers a layout that its proposer failed to distribute. Runs a Paxos read if this node has
    /// accepted a later version than the active one.
    pub(super) async fn recover_undistributed_layout(
        &self,
        layout: &Layout,
    ) -> Result<(), TopologyError> {
        let (row, known) = (row(), layout.version());
        let held = self.coordinator.replica().fetch(&row, Partition(0), ReadDetail::Record).await?;
        let accepted = held.record.and_then(|record| decode_format::<LayoutRow>(&record).ok());
        if accepted.is_none_or(|accepted| accepted.number() <= known) {
            return Ok(());
        }
        let read_only = |_: Option<&LayoutRow>, _: &Bytes| Err::<NewRow<LayoutRow>, ()>(());
        match self.coordinator.change_row(self.layout_row_change(&row), read_only).await? {
            ChangeOutcome::Written { .. } => Ok(()),
            ChangeOutcome::Refused { standing: current, .. } => {
                self.adopt_decided_layout(known, current).await
            }
        }
    }

    fn layout_row_change<'a>(&self, row: &'a RowKey) -> RowToChange<'a, LayoutRow> {
        RowToChange {
            row,
            n: 0,
            era: LAYOUT_BUCKET_EPOCH,
            begun: self.coordinator.context().now(),
            tombstone: LayoutRow::new(LayoutVersion(0), Vec::new()),
            keeps_base: false,
        }
    }

    /// Adopts and distributes the decided layout if it is later than version `known`.
    async fn adopt_decided_layout(
        &self,
        known: LayoutVersion,
        current: RowContents,
    ) -> Result<(), TopologyError> {
        let row = current.record.map(|record| decode_format::<LayoutRow>(&record));
        if let Some(Ok(row)) = row
            && row.number() > known
            && let Ok(decided) = row.layout()
        {
            probe::sometimes("a member recovered an undistributed layout");
            self.membership.follow(Arc::new(decided)).await?;
        }
        Ok(())
    }
}

/// Returns the key of the layout row.
fn row() -> RowKey {
    let sort = Bytes::from_static(LAYOUT_KEY);
    RowKey { table: TableId::Layouts, routing: Bytes::new(), sort }
}
