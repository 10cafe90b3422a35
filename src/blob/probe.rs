//! Batched queries of which nodes store which extents. A probe reads indexes only, never the bytes.
//!
//! # Failure handling
//! - *A peer does not answer.* Its extents are unknown, never absent.
//! - *A peer runs a release without batched probes.* It is queried one extent at a time.
//! - *An extent moves during the probe.* Bytes move from former replicas to current ones, so a second pass queries the
//!   former replicas first.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::codec::{decode_message, encode_message};
use crate::env::{blocking, deadline_in};
use crate::membership::Liveness;
use crate::net::Message;
use crate::replication::Level;
use crate::ring::{Layout, Shift};
use crate::types::{ExtentId, NodeId};

use super::availability::{Availability, ExtentHealth, LocalState};
use super::extent::ExtentRef;
use super::fetcher::Unfetched;
use super::lane::STALL_MAX;
use super::service::{BLOB_SERVICE, BlobError, Blobs, SHARE};
use super::wire::{BlobReply, BlobRequest};

/// The most extents in one probe request.
pub(super) const PROBE_EXTENTS_MAX: usize = 512;

/// An extent and the key that places it on the ring.
#[derive(Clone, Debug)]
pub struct RoutedExtent {
    /// The extent.
    pub extent: ExtentRef,
    /// The extent's id, or its object's routing key if it is stored with the object's metadata.
    pub routing: Bytes,
}

/// The nodes that may store one extent, and their responses so far.
struct Probe {
    extent: ExtentRef,
    replicas: Vec<NodeId>,
    /// Former replicas and fallback nodes.
    others: Vec<NodeId>,
    is_moving: bool,
    states: BTreeMap<NodeId, LocalState>,
}

impl Probe {
    fn health(&self) -> ExtentHealth {
        let states: Vec<LocalState> = self.states.values().copied().collect();
        ExtentHealth::of(self.extent.code, self.replicas.len(), &states)
    }

    /// Whether nodes other than the current replicas could change the verdict.
    fn needs_second_pass(&self) -> bool {
        match self.health().availability {
            Availability::Complete => false,
            Availability::Degraded => self.is_moving,
            Availability::Unreadable | Availability::Lost => true,
        }
    }
}

impl Blobs {
    /// The health of each of `extents`, in order, for a bucket with replication factor `n` and this `level`.
    ///
    /// # Errors
    /// If the cluster is not initialized.
    pub async fn extent_health(
        &self,
        extents: &[RoutedExtent],
        n: usize,
        level: Level,
    ) -> Result<Vec<ExtentHealth>, BlobError> {
        let layout = self.coordinator.layout()?;
        let probes = extents.iter().map(|extent| self.new_probe(&layout, extent, n, level));
        let mut probes = probes.collect::<Result<Vec<Probe>, BlobError>>()?;
        let mut pending: Vec<&mut Probe> = probes.iter_mut().collect();
        self.query_nodes(&layout, &mut pending, |probe| &probe.replicas).await;
        pending.retain(|probe| probe.needs_second_pass());
        self.query_nodes(&layout, &mut pending, |probe| &probe.others).await;
        self.query_nodes(&layout, &mut pending, |probe| &probe.replicas).await;
        Ok(probes.iter().map(Probe::health).collect())
    }

    fn new_probe(
        &self,
        layout: &Layout,
        routed: &RoutedExtent,
        n: usize,
        level: Level,
    ) -> Result<Probe, BlobError> {
        let width = routed.extent.owners(n);
        let plan = self.plan(&routed.routing, width)?;
        let shift = layout.shift(plan.partition);
        let mut others = self.others(&plan, width);
        others.push(self.me());
        others.extend(shift.iter().flat_map(|shift| &shift.leaving));
        // Only a sloppy quorum writes to fallback nodes, and it never writes fragments there.
        if level.is_sloppy() && routed.extent.code.is_none() {
            others.extend(plan.keepers.fallbacks(width));
        }
        others.retain(|node| !plan.is_owner(*node));
        others.sort_unstable();
        others.dedup();
        Ok(Probe {
            extent: routed.extent,
            replicas: plan.owners,
            others,
            is_moving: !shift.is_none_or(Shift::is_over),
            states: BTreeMap::new(),
        })
    }

    /// Queries the nodes that `select` names for each probe, all nodes concurrently.
    async fn query_nodes(
        &self,
        layout: &Layout,
        probes: &mut [&mut Probe],
        select: fn(&Probe) -> &Vec<NodeId>,
    ) {
        let mut by_node: BTreeMap<NodeId, Vec<(usize, ExtentId)>> = BTreeMap::new();
        for (index, probe) in probes.iter().enumerate() {
            for node in select(probe) {
                by_node.entry(*node).or_default().push((index, probe.extent.id));
            }
        }
        let queries = by_node.iter().map(|(node, wanted)| {
            let extents: Vec<ExtentId> = wanted.iter().map(|(_, extent)| *extent).collect();
            self.states_at(layout, *node, extents)
        });
        let responses = join_all(queries).await;
        for ((node, wanted), states) in by_node.iter().zip(responses) {
            for ((index, _), state) in wanted.iter().zip(states) {
                if let Some(probe) = probes.get_mut(*index) {
                    probe.states.insert(*node, state);
                }
            }
        }
    }

    /// One state for each of `extents`.
    async fn states_at(
        &self,
        layout: &Layout,
        node: NodeId,
        extents: Vec<ExtentId>,
    ) -> Vec<LocalState> {
        let mut states = Vec::with_capacity(extents.len());
        let is_up = node == self.me() || self.coordinator.peers().liveness(node) == Liveness::Up;
        if !is_up && layout.course().lost.contains(&node) {
            // The operator removed the node while it was down, so it does not return.
            return vec![LocalState::Absent; extents.len()];
        }
        for batch in extents.chunks(PROBE_EXTENTS_MAX).filter(|_| is_up) {
            let found = match self.probe_batch(node, batch).await {
                Some(found) => Some(found),
                None => self.probe_one_by_one(node, batch).await,
            };
            let Some(found) = found else { break };
            states.extend(found);
        }
        states.resize(extents.len(), LocalState::Unknown);
        states
    }

    async fn probe_batch(&self, node: NodeId, extents: &[ExtentId]) -> Option<Vec<LocalState>> {
        if node == self.me() {
            return self.local_states(extents.to_vec()).await;
        }
        let request = encode_message(&BlobRequest::Probe { extents: extents.to_vec() }).ok()?;
        let deadline = deadline_in(&*self.coordinator.site().clock, STALL_MAX);
        let transport = self.coordinator.transport();
        let response = transport.call(node, BLOB_SERVICE, Message::from(request), deadline).await;
        match decode_message(&response.ok()?.body).ok()? {
            BlobReply::Probed { states } if states.len() == extents.len() => Some(states),
            _ => None,
        }
    }

    async fn probe_one_by_one(
        &self,
        node: NodeId,
        extents: &[ExtentId],
    ) -> Option<Vec<LocalState>> {
        let mut states = Vec::with_capacity(extents.len());
        for &extent in extents {
            states.push(match self.is_held_by(node, extent).await.ok()? {
                true => {
                    LocalState::Intact(self.ask_which(node, extent, None).await.ok()?.unwrap_or(0))
                }
                false => LocalState::Absent,
            });
        }
        Some(states)
    }

    /// What this node stores of each of `extents`; `None` while the node shuts down.
    pub(super) async fn local_states(&self, extents: Vec<ExtentId>) -> Option<Vec<LocalState>> {
        let blobs = self.clone();
        let look_up = move || extents.into_iter().map(|extent| blobs.local_state(extent)).collect();
        blocking(&self.coordinator.site().tasks, look_up).await
    }

    fn local_state(&self, extent: ExtentId) -> LocalState {
        match self.segments.find(extent, SHARE) {
            Ok(Some(_)) => {}
            Ok(None) => return LocalState::Absent,
            Err(_) => return LocalState::Unknown,
        }
        let fragment = self.own_coded(extent).map_or(0, |(record, _)| record.fragment);
        if !self.companion.is_doubted(extent) {
            return LocalState::Intact(fragment);
        }
        match self.upkeep.unfetched.lock().get(&extent) {
            None => LocalState::Repairing(fragment),
            // The corrupt chunk could not be replaced from any reachable node.
            Some(Unfetched::Failed | Unfetched::Nowhere) => LocalState::Absent,
        }
    }
}
