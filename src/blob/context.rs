//! The node-local state and placement lookups that all blob components share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::codec::decode_format;
use crate::env::Clock;
use crate::membership::Liveness;
use crate::replication::{Coordinator, Level, ReplicaPlan, ReplicationError};
use crate::store::{Disks, Family};
use crate::types::{Code, ExtentId, NodeId};

use super::error::BlobError;
use super::extent::{Coded, ExtentRecord, NewBytes, Origin, SHARE};
use super::wanted::{ExtentCompanion, record_key};

/// The dependencies and shared state of the blob components on one node.
pub(super) struct BlobContext {
    pub(super) coordinator: Coordinator,
    pub(super) segments: Disks,
    pub(super) companion: Arc<ExtentCompanion>,
    /// Queued extents whose last fetch failed, with the reason.
    pub(super) unfetched: Mutex<BTreeMap<ExtentId, Unfetched>>,
    /// Extents that are being written here. The log does not tell one fragment from another.
    arriving: Arc<Mutex<BTreeSet<ExtentId>>>,
}

/// Why bytes did not come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unfetched {
    /// Nobody had a good copy within reach.
    Failed,
    /// Everybody was asked, and nobody has a good copy.
    Nowhere,
}

/// An extent that is being written here, as long as this is kept.
pub(super) struct Arrival {
    extent: ExtentId,
    arriving: Arc<Mutex<BTreeSet<ExtentId>>>,
}

impl Drop for Arrival {
    fn drop(&mut self) {
        self.arriving.lock().remove(&self.extent);
    }
}

impl BlobContext {
    pub(super) fn new(
        coordinator: Coordinator,
        segments: Disks,
        companion: Arc<ExtentCompanion>,
    ) -> Self {
        Self {
            coordinator,
            segments,
            companion,
            unfetched: Mutex::default(),
            arriving: Arc::default(),
        }
    }

    pub(super) fn me(&self) -> NodeId {
        self.coordinator.site().node
    }

    /// This node's clocks.
    pub(super) fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.coordinator.site().clock)
    }

    pub(super) fn plan(&self, routing: &[u8], n: usize) -> Result<ReplicaPlan, BlobError> {
        self.plan_at(routing, n, Level::Strict)
    }

    pub(super) fn plan_at(
        &self,
        routing: &[u8],
        n: usize,
        level: Level,
    ) -> Result<ReplicaPlan, BlobError> {
        let layout = self.coordinator.layout()?;
        let partition = layout.partition_of(routing);
        Ok(ReplicaPlan::for_partition(&layout, partition, n, level)?)
    }

    /// Those of `nodes` that seem alive, in order.
    pub(super) fn living(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let peers = self.coordinator.peers();
        let up = |node: &NodeId| *node == self.me() || peers.liveness(*node) == Liveness::Up;
        nodes.iter().copied().filter(up).collect()
    }

    /// Living nodes that own an extent with `n` owners no more, or may have stood in for one.
    pub(super) fn others(&self, plan: &ReplicaPlan, n: usize) -> Vec<NodeId> {
        let mut list = plan.keepers.fallbacks(n).to_vec();
        // A former owner has what the others have not got from it yet.
        let layout = self.coordinator.layout().ok();
        let shift = layout.as_deref().and_then(|layout| layout.shift(plan.partition));
        let former = shift.iter().flat_map(|shift| &shift.leaving).copied();
        let former: Vec<NodeId> =
            former.filter(|node| !plan.keepers.all().contains(node)).collect();
        list.extend(former);
        self.living(&list)
    }

    /// Whether `code` still has a node for each fragment when the plan in progress, if any, has ended.
    pub(super) fn fits_target(&self, code: Code) -> bool {
        let layout = self.coordinator.layout();
        layout.is_ok_and(|layout| code.fragments() <= layout.target().storage_nodes())
    }

    /// Whether an extent is here, as far as is known.
    pub(super) fn holds(&self, extent: ExtentId) -> bool {
        let is_here = matches!(self.segments.find(extent, SHARE), Ok(Some(_)));
        is_here && !self.companion.is_doubted(extent)
    }

    /// The record to seal a copy of an extent with.
    pub(super) fn record(&self, length: u64, routing: &[u8], bytes: &NewBytes) -> ExtentRecord {
        ExtentRecord {
            length,
            routing: routing.to_vec(),
            n: u8::try_from(bytes.n).unwrap_or(u8::MAX),
            begun: bytes.begun,
            origin: Some(Origin { writer: self.me(), object: bytes.object.clone() }),
            hinted_for: None,
            coded: None,
            fragment: 0,
        }
    }

    /// The record that an extent was sealed with here, if it was.
    pub(super) fn sealed_record(
        &self,
        extent: ExtentId,
    ) -> Result<Option<ExtentRecord>, ReplicationError> {
        let rows = self.coordinator.replica().rows();
        let record = rows.get(Family::Extents, &record_key(extent))?;
        Ok(record.map(|record| decode_format(&record)).transpose()?)
    }

    /// The record of the fragment that this node has.
    pub(super) fn own_coded(&self, extent: ExtentId) -> Option<(ExtentRecord, Coded)> {
        let record = self.sealed_record(extent).ok()??;
        let coded = record.coded.clone()?;
        Some((record, coded))
    }

    /// Notes that an extent is being written; `None` if it is already.
    pub(super) fn arrive(&self, extent: ExtentId) -> Option<Arrival> {
        let is_first = self.arriving.lock().insert(extent);
        is_first.then(|| Arrival { extent, arriving: Arc::clone(&self.arriving) })
    }

    /// How long to pause after work on so many bytes, at so many in a second, so that clients do
    /// not feel it.
    pub(super) fn pause_after(&self, bytes: u64, bytes_per_second: u64) -> Duration {
        let busy = u64::from(self.coordinator.replica().pause_millis());
        Duration::from_millis(busy + bytes.saturating_mul(1000) / bytes_per_second.max(1))
    }
}
