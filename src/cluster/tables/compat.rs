//! Forwarders that keep the former names of methods available. New code calls their targets.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Semaphore;

use quorate_base::consensus::VoterConfigNumber;
use quorate_base::ring::{Layout, Partition, ScanRange};
use quorate_base::types::NodeId;
use quorate_store::StoreError;

use super::replica::local::CallerWaiting;
use super::replica::votes::voter_state::VoterState;
use super::replica::watermarks::Watermarks;
use super::{
    Coordinator, Fanout, HintLedger, HintStats, Hints, KeyIntervals, LocalStatus, NodeContext,
    Payload, QuorumCoordinator, Repair, Replica, ReplicaSet, ReplicationError, ReplicationMode,
    RowWrite, TableId, Timeouts, Version,
};
use crate::membership::Feature;

impl QuorumCoordinator {
    /// Forwards a released name to [`member_without`](Self::member_without).
    #[doc(hidden)]
    pub fn member_behind(&self) -> Result<Option<String>, ReplicationError> {
        self.member_without(Feature::StorageClasses)
    }

    #[doc(hidden)]
    pub fn kept(&self) -> &Arc<HintLedger> {
        self.hint_ledger()
    }

    #[doc(hidden)]
    pub async fn kept_by(&self, peer: NodeId) -> Option<BTreeMap<NodeId, HintStats>> {
        self.hint_stats_of(peer).await
    }

    #[doc(hidden)]
    pub fn patience(&self) -> Timeouts {
        self.timeouts()
    }

    #[doc(hidden)]
    pub fn site(&self) -> &Arc<NodeContext> {
        self.context()
    }
}

impl<C: Payload> Fanout<C> {
    #[doc(hidden)]
    pub fn go_on_behind(self, permits: &Arc<Semaphore>) -> bool {
        self.continue_in_background(permits)
    }
}

impl Coordinator {
    #[doc(hidden)]
    pub async fn begin_electorate(&self) -> Result<VoterConfigNumber, ReplicationError> {
        self.begin_voter_config().await
    }
}

impl Hints {
    #[doc(hidden)]
    pub fn figures(&self) -> BTreeMap<NodeId, HintStats> {
        self.stats()
    }
}

impl HintLedger {
    #[doc(hidden)]
    pub fn figures(&self) -> BTreeMap<NodeId, HintStats> {
        self.stats()
    }
}

impl Repair {
    #[doc(hidden)]
    pub async fn hand_on(&self, partition: Partition) -> Result<usize, ReplicationError> {
        self.hand_off(partition).await
    }
}

impl Replica {
    #[doc(hidden)]
    pub async fn fold_segment<T: Default + Send + 'static>(
        &self,
        table: TableId,
        scan_range: &ScanRange,
        visit: impl Fn(&mut T, &[u8], &[u8]) + Send + 'static,
    ) -> Result<T, StoreError> {
        self.fold_scan_range(table, scan_range, visit).await
    }

    #[doc(hidden)]
    pub fn electorates(&self) -> &VoterState {
        self.voter_state()
    }

    #[doc(hidden)]
    pub const fn standings(&self) -> &Arc<LocalStatus> {
        self.local_status()
    }

    #[doc(hidden)]
    pub async fn mint(
        &self,
        write: RowWrite<'_>,
        above: Option<&Version>,
        on_versioned: impl FnOnce(Bytes) -> CallerWaiting + Send,
    ) -> Result<(), ReplicationError> {
        self.write_new_version(write, above, on_versioned).await
    }
}

impl ReplicationMode {
    #[doc(hidden)]
    pub const fn heeds_rounds_of(self, era: u32) -> bool {
        self.requires_acceptor_for(era)
    }
}

impl KeyIntervals {
    #[doc(hidden)]
    pub fn of_segment(scan_range: &ScanRange, table: TableId) -> Self {
        Self::of_scan_range(scan_range, table)
    }
}

impl ReplicaSet {
    #[doc(hidden)]
    pub fn with_guests(layout: &Layout, partition: Partition) -> Self {
        Self::with_moving_replicas(layout, partition)
    }

    #[doc(hidden)]
    pub fn of_everybody(layout: &Layout) -> Self {
        Self::of_metadata_voters(layout)
    }
}

impl Watermarks {
    #[doc(hidden)]
    pub async fn begin_anew(&self) -> Result<(), ReplicationError> {
        self.record_rejoin().await
    }
}
