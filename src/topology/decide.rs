//! How the next layout is decided: by a round among those who decide, in place of the one in force.

use std::sync::Arc;

use bytes::Bytes;

use crate::codec::{decode_format, encode_format};
use crate::env::probe;
use crate::membership::BootstrapError;
use crate::replication::{
    Changed, HeldRow, NewRow, Outcome, ReplicationError, RowKey, RowToChange, TableId, Want,
};
use crate::ring::{Layout, LayoutError, LayoutVersion, Partition, Successor};

use super::record::LayoutRow;
use super::service::Topology;

/// Under which key the layout is kept.
const KEY: &[u8] = b"layout";

/// The era of these rounds.
const ERA: u32 = 1;

/// How often a change is retried because another one came first. A running plan changes the layout many times a second.
const TRIES_MAX: usize = 32;

/// Why a layout was not changed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TopologyError {
    /// It cannot be as it is asked for; the text says why, and what to do.
    #[error("{0}")]
    Refused(String),
    /// A plan endangers something: it is committed only if that is said to be meant.
    #[error("{0}")]
    Dangerous(String),
    /// Too few of those who decide answered.
    #[error("{reason}")]
    Unavailable {
        /// What may be said of the change.
        outcome: Outcome,
        /// Who did not answer.
        reason: String,
    },
    /// Another change came first.
    #[error("the layout was changed meanwhile, so this change was not made: try again")]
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
    /// Changes the layout by what `change` makes of the one in force, anew if another change came first.
    pub(super) async fn change(
        &self,
        change: impl Fn(&Layout) -> Result<Successor, TopologyError> + Send + Sync,
    ) -> Result<Arc<Layout>, TopologyError> {
        for _ in 0..TRIES_MAX {
            let layout = self.coordinator.layout()?;
            match self.succeed(&layout, change(&layout)?).await {
                Err(TopologyError::Overtaken) => {}
                changed => return changed,
            }
        }
        Err(TopologyError::Overtaken)
    }

    /// Lets those who decide put `next` in the place of `layout`, and all members that are up follow it.
    ///
    /// # Errors
    /// [`TopologyError::Overtaken`] if another one stands there: this node follows it by then.
    pub(super) async fn succeed(
        &self,
        layout: &Layout,
        next: Successor,
    ) -> Result<Arc<Layout>, TopologyError> {
        let next = Arc::new(layout.succeeded(next)?);
        let encoded =
            encode_format(&*next).map_err(|error| TopologyError::Refused(error.to_string()))?;
        let record = LayoutRow::new(next.version(), encoded);
        let (first, known) = (LayoutVersion(1), layout.version());
        let make = move |standing: Option<&LayoutRow>, _: &Bytes| {
            let stands = standing.map_or(LayoutVersion(0), LayoutRow::number);
            match stands.max(first) == known {
                true => Ok(NewRow { record: record.clone(), inline: Bytes::new() }),
                false => Err(()),
            }
        };
        let row = row();
        match self.coordinator.change_row(self.subject(&row), make).await? {
            Changed::Written { .. } => {
                probe::crash_point("layout decided, nobody told");
                self.membership.follow(Arc::clone(&next)).await?;
                Ok(next)
            }
            Changed::Refused { standing, .. } => {
                self.follow_standing(known, standing).await?;
                Err(TopologyError::Overtaken)
            }
        }
    }

    /// Follows a layout that was decided and that nobody told, if this node voted on one: who made it is gone.
    pub(super) async fn follow_untold(&self, layout: &Layout) -> Result<(), TopologyError> {
        let (row, known) = (row(), layout.version());
        let held = self.coordinator.replica().fetch(&row, Partition(0), Want::Record).await?;
        let voted = held.record.and_then(|record| decode_format::<LayoutRow>(&record).ok());
        if voted.is_none_or(|voted| voted.number() <= known) {
            return Ok(());
        }
        let look = |_: Option<&LayoutRow>, _: &Bytes| Err::<NewRow<LayoutRow>, ()>(());
        match self.coordinator.change_row(self.subject(&row), look).await? {
            Changed::Written { .. } => Ok(()),
            Changed::Refused { standing, .. } => self.follow_standing(known, standing).await,
        }
    }

    fn subject<'a>(&self, row: &'a RowKey) -> RowToChange<'a, LayoutRow> {
        RowToChange {
            row,
            n: 0,
            era: ERA,
            begun: self.coordinator.site().now(),
            tombstone: LayoutRow::new(LayoutVersion(0), Vec::new()),
            keeps_base: false,
        }
    }

    /// Follows what was decided in place of the layout that this node knows.
    async fn follow_standing(
        &self,
        known: LayoutVersion,
        standing: HeldRow,
    ) -> Result<(), TopologyError> {
        let row = standing.record.map(|record| decode_format::<LayoutRow>(&record));
        if let Some(Ok(row)) = row
            && row.number() > known
            && let Ok(decided) = row.layout()
        {
            probe::sometimes("a member follows a layout that nobody told it");
            self.membership.follow(Arc::new(decided)).await?;
        }
        Ok(())
    }
}

/// Where the layout is kept.
fn row() -> RowKey {
    let sort = Bytes::from_static(KEY);
    RowKey { table: TableId::Layouts, routing: Bytes::new(), sort }
}
