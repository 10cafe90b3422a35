//! The seats for which this node's copies are whole, where seats were given after the first layout.
//!
//! A node that gets a seat takes what it is sent, and its copy counts for nothing until it has merged what the
//! owners before decided ([`seats`](crate::seats)). That is noted with the epoch in which the seat was given: if the
//! node loses the seat and gets it once more, its copy has to be made whole anew.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

use crate::membership::LayoutHolder;
use crate::ring::{Circle, Epoch, Layout, LayoutVersion, Partition, Shift};
use crate::seats::replica_counts;
use crate::store::{Batch, Family, KeyRange, Rows, StoreError, Visit};
use crate::types::NodeId;

/// Before the partition's number, big-endian, in the family of this node's own facts.
const KEY_PREFIX: &[u8] = b"tenure|";

/// The row that says which layout was in force when this node's emptied folder came back.
const RETURNED_KEY: &[u8] = b"returned layout";

/// Stands for what every member keeps, in the place of a partition.
pub const EVERYBODY: Partition = Partition(u32::MAX);

/// For which seats this node's copies are whole.
pub struct Tenures {
    rows: Rows,
    node: NodeId,
    layout: Arc<LayoutHolder>,
    whole: RwLock<BTreeMap<Partition, Epoch>>,
    /// Seats that were given up to this version are refilled as those of a lost folder: see `Rebuilt`.
    returned: AtomicU64,
    /// The latest version whose owners are told all that was taken in before it.
    settled: AtomicU64,
}

fn key(partition: Partition) -> Vec<u8> {
    [KEY_PREFIX, &partition.to_be_bytes()].concat()
}

fn number(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.try_into().ok()?))
}

/// Since when a node has its seat among these, or had it until the change that is under way.
fn since(shift: &Shift, node: NodeId) -> Epoch {
    let has_seat = shift.tenures.iter().any(|tenure| tenure.node == node);
    let before = shift.before.iter().find(|tenure| tenure.node == node);
    match before.filter(|_| !has_seat) {
        Some(tenure) => tenure.since,
        None => shift.since(node),
    }
}

impl Tenures {
    /// Reads what was noted.
    ///
    /// # Errors
    /// If the tables cannot be read.
    pub(super) fn open(
        rows: Rows,
        node: NodeId,
        layout: Arc<LayoutHolder>,
    ) -> Result<Self, StoreError> {
        let mut whole = BTreeMap::new();
        let range = KeyRange::prefix(KEY_PREFIX);
        rows.meta().scan(Family::Local, &range, &mut |key, value| {
            let partition = key.last_chunk::<4>().copied().map(Partition::from_be_bytes);
            whole.extend(partition.zip(number(value).map(Epoch)));
            Visit::Next
        })?;
        let returned = rows.get(Family::Local, RETURNED_KEY)?;
        let returned = returned.and_then(|bytes| number(&bytes)).unwrap_or_default();
        let settled = layout.current().map_or(0, |layout| layout.version().0);
        Ok(Self {
            rows,
            node,
            layout,
            whole: RwLock::new(whole),
            returned: AtomicU64::new(returned),
            settled: AtomicU64::new(settled),
        })
    }

    /// Notes that this node's folder was emptied, and came back when this layout was in force.
    ///
    /// # Errors
    /// If it cannot be stored.
    pub async fn note_return(&self, version: LayoutVersion) -> Result<(), StoreError> {
        if self.returned.load(Ordering::Acquire) > 0 {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.put(Family::Local, RETURNED_KEY, version.0.to_le_bytes().to_vec());
        self.rows.commit(batch).await?;
        self.returned.store(version.0, Ordering::Release);
        Ok(())
    }

    /// The epoch in which this node got its seat in a partition, if its copy is not whole for that.
    #[must_use]
    pub fn joining(&self, partition: Partition) -> Option<Epoch> {
        let layout = self.layout.current()?;
        self.joining_in(&layout, partition)
    }

    fn joining_in(&self, layout: &Layout, partition: Partition) -> Option<Epoch> {
        let since = match partition {
            EVERYBODY => since(&layout.course().deciders.as_ref()?.shift, self.node),
            _ => since(layout.shift(partition)?, self.node),
        };
        // The first layout has no earlier data to merge. `Rebuilt` tracks the assignments that
        // predate a wiped data directory.
        let is_whole = since == Epoch::FIRST
            || since.version().0 <= self.returned.load(Ordering::Acquire)
            || replica_counts(since, self.whole.read().get(&partition).copied());
        (!is_whole).then_some(since)
    }

    /// Notes durably that this node's copy is whole for the seat that was given in that epoch.
    ///
    /// # Errors
    /// If it cannot be stored; then it does not count.
    pub async fn note(&self, partition: Partition, since: Epoch) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        batch.put(Family::Local, key(partition), since.0.to_le_bytes().to_vec());
        self.rows.commit(batch).await?;
        self.whole.write().insert(partition, since);
        Ok(())
    }

    /// Notes that whatever was taken in before this version came into force can be told now.
    pub fn note_settled(&self, version: LayoutVersion) {
        self.settled.fetch_max(version.0, Ordering::AcqRel);
    }

    /// Whether what was taken in before this version came into force can be told already.
    #[must_use]
    pub fn has_settled(&self, version: LayoutVersion) -> bool {
        version.0 <= self.settled.load(Ordering::Acquire)
    }

    /// Whether others can be told all that was taken in before that epoch.
    pub(in crate::replication) fn is_settled(&self, epoch: Epoch) -> bool {
        epoch.version().0 <= self.settled.load(Ordering::Acquire)
    }

    /// Whether this node serves that epoch of a partition, or of what every member keeps.
    pub(super) fn serves(&self, partition: Partition, asked: Epoch) -> bool {
        let epoch = |layout: Arc<Layout>| match partition {
            EVERYBODY => epoch_of(layout.course().deciders.as_ref()),
            _ => layout.epoch(partition),
        };
        self.layout.current().map(epoch) == Some(asked)
    }
}

fn epoch_of(deciders: Option<&Circle>) -> Epoch {
    deciders.map_or(Epoch::FIRST, |circle| circle.shift.epoch)
}
