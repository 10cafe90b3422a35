//! The extent prober. It finds out which nodes store which extents by sending batched queries. It
//! reads only indexes, never extent data.
//!
//! # Failure handling
//! - *A peer does not respond.* The state of each extent on that peer is reported as unknown, never
//!   as absent.
//! - *An extent moves during the probe.* Data moves from former replicas to current ones, so a
//!   second pass queries the former replicas first.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;

use quorate_base::codec::{decode_format, decode_message, encode_message};
use quorate_base::env::deadline_in;
use quorate_base::ring::{Layout, Reassignment};
use quorate_base::types::{ExtentId, NodeId, SortSmall, SortedMap};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{Level, ReadDetail, ReplicationError};
use quorate_macros::boxed;
use quorate_network::net::Message;
use quorate_store::has_unflagged_missing_extents;

use super::availability::{Availability, ExtentHealth, LocalState};
use super::context::{BlobContext, FetchFailure};
use super::error::BlobError;
use super::extent::{ExtentRecord, ExtentRef, LOCAL_SLOT, ObjectName};
use super::extent_row::ExtentRow;
use super::fetch_queue::read_queue_page;
use super::peer_query::{node_has_extent, query_fragment};
use super::stranded::Reference;
use super::wire::{BLOB_SERVICE, BlobReply, BlobRequest, PROBE_EXTENTS_MAX, STALL_MAX};

/// An extent and the key that places it on the ring.
#[derive(Clone, Debug)]
pub struct RoutedExtent {
    /// The extent.
    pub extent: ExtentRef,
    /// The extent's id, or its object's routing key if the extent is stored on the replicas of the
    /// object record (an attached body).
    pub routing: Bytes,
}

/// The part of an extent that a node stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Share {
    /// A full replica.
    Copy,
    /// The fragment with this number.
    Fragment(u8),
    /// The node has no data, or its data is corrupt.
    Nothing,
    /// The query failed with this error.
    Unknown(String),
}

/// The nodes that may store one extent, and their responses so far.
struct Probe {
    extent: ExtentRef,
    replicas: Vec<NodeId>,
    /// Former replicas and fallback nodes.
    others: Vec<NodeId>,
    is_moving: bool,
    states: SortedMap<NodeId, LocalState>,
}

impl Probe {
    fn health(&self) -> ExtentHealth {
        let states: Vec<LocalState> = self.states.values().copied().collect();
        ExtentHealth::of(self.extent.code, self.replicas.len(), &states)
    }

    /// Returns the health if those of `holders` that were not queried may store the extent. They are
    /// not replicas, so the bytes still count as missing.
    fn health_with(&self, holders: &BTreeSet<NodeId>) -> ExtentHealth {
        let unknown = holders.iter().filter(|node| !self.states.contains_key(*node));
        let states: Vec<LocalState> =
            self.states.values().copied().chain(unknown.map(|_| LocalState::Unknown)).collect();
        let availability =
            ExtentHealth::of(self.extent.code, self.replicas.len(), &states).availability;
        ExtentHealth { availability, ..self.health() }
    }

    /// Returns whether nodes other than the current replicas could change the result.
    fn needs_second_pass(&self) -> bool {
        match self.health().availability {
            Availability::Complete => false,
            Availability::Degraded => self.is_moving,
            Availability::Unreadable | Availability::Lost => true,
        }
    }
}

/// The component that queries the nodes that may store an extent, without reading the extent's
/// data.
#[derive(Clone)]
pub struct ExtentProber {
    context: Arc<BlobContext>,
}

impl ExtentProber {
    pub(super) fn new(context: &Arc<BlobContext>) -> Self {
        Self { context: Arc::clone(context) }
    }

    /// Returns the health of each of `extents`, in order, for a bucket with replication factor `n`
    /// and consistency level `level`.
    ///
    /// # Errors
    /// Returns an error if the cluster is not initialized.
    pub async fn extent_health(
        &self,
        extents: &[RoutedExtent],
        n: usize,
        level: Level,
    ) -> Result<Vec<ExtentHealth>, BlobError> {
        Ok(self.probe_all(extents, n, level).await?.iter().map(Probe::health).collect())
    }

    /// Works like [`ExtentProber::extent_health`], but reports an extent as unreadable instead of
    /// lost if the members that are written off could bring it back. Handoffs must not use this,
    /// because they would wait for those members.
    ///
    /// # Errors
    /// Returns an error if the cluster is not initialized.
    #[boxed]
    pub async fn reported_health(
        &self,
        extents: &[RoutedExtent],
        n: usize,
        level: Level,
    ) -> Result<Vec<ExtentHealth>, BlobError> {
        let probes = self.probe_all(extents, n, level).await?;
        let layout = self.context.coordinator.layout()?;
        // The layout does not record the former partitions of a member that is written off.
        let may_return = &layout.absences().written_off - &layout.rebalance().lost;
        Ok(probes.iter().map(|probe| probe.health_with(&may_return)).collect())
    }

    async fn probe_all(
        &self,
        extents: &[RoutedExtent],
        n: usize,
        level: Level,
    ) -> Result<Vec<Probe>, BlobError> {
        let layout = self.context.coordinator.layout()?;
        let probes = extents.iter().map(|extent| self.new_probe(&layout, extent, n, level));
        let mut probes = probes.collect::<Result<Vec<Probe>, BlobError>>()?;
        let mut pending: Vec<&mut Probe> = probes.iter_mut().collect();
        self.query_nodes(&layout, &mut pending, |probe| &probe.replicas).await;
        pending.retain(|probe| probe.needs_second_pass());
        self.query_nodes(&layout, &mut pending, |probe| &probe.others).await;
        self.query_nodes(&layout, &mut pending, |probe| &probe.replicas).await;
        Ok(probes)
    }

    /// Returns the part of an extent that each of its replicas stores. `routing` is the extent's
    /// routing key, and `n` is its object's replication factor.
    ///
    /// # Errors
    /// Returns an error if the cluster is not initialized.
    #[boxed]
    pub async fn shares(
        &self,
        extent: ExtentRef,
        routing: &Bytes,
        n: usize,
    ) -> Result<Vec<(NodeId, Share)>, BlobError> {
        let plan = self.context.plan(routing, extent.owners(n))?;
        let queries = plan.owners.iter().map(|replica| async {
            let share = match extent.code {
                Some(_) => query_fragment(&self.context, *replica, extent.id, None)
                    .await
                    .map(|fragment| fragment.map_or(Share::Nothing, Share::Fragment)),
                None => node_has_extent(&self.context, *replica, extent.id).await.map(|is_held| {
                    match is_held {
                        true => Share::Copy,
                        false => Share::Nothing,
                    }
                }),
            };
            (*replica, share.unwrap_or_else(Share::Unknown))
        });
        Ok(join_all(queries).await)
    }

    /// Returns the objects of the first `max` extents that this node must fetch, and whether the node
    /// is known to lack the data of no other object.
    ///
    /// # Errors
    /// Returns an error if the fetch queue or an extent row cannot be read.
    #[boxed]
    pub async fn queued_objects(
        &self,
        max: usize,
    ) -> Result<(BTreeSet<ObjectName>, bool), ReplicationError> {
        let (replica, layout) =
            (self.context.coordinator.replica(), self.context.coordinator.layout()?);
        // The remains of failed PUTs stay in the queue for hours.
        let checked = self.context.hook.stranded.list().into_iter();
        let unreferenced: BTreeSet<ExtentId> = checked
            .filter(|(_, it)| *it == Some(Reference::Unreferenced))
            .map(|(it, _)| it.extent.id)
            .collect();
        let limit = max.saturating_add(unreferenced.len());
        let page = replica.rows().scan_with(move |meta| {
            let (entries, next) = read_queue_page(meta, Vec::new(), limit)?;
            Ok((entries, next.is_none() && !has_unflagged_missing_extents(meta)?))
        });
        let ((mut entries, mut is_complete), mut objects) = (page.await?, BTreeSet::new());
        entries.retain(|entry| !unreferenced.contains(&entry.extent));
        is_complete &= entries.len() <= max;
        entries.truncate(max);
        for entry in entries {
            let partition = entry.row.partition_near(&layout, entry.partition);
            let local = replica.fetch(&entry.row, partition, ReadDetail::Record).await?;
            let Some(record) = local.record else { continue };
            let object = decode_format::<ExtentRow>(&record)?.object;
            is_complete &= object.is_some();
            objects.extend(object);
        }
        Ok((objects, is_complete))
    }

    fn new_probe(
        &self,
        layout: &Layout,
        routed: &RoutedExtent,
        n: usize,
        level: Level,
    ) -> Result<Probe, BlobError> {
        let width = routed.extent.owners(n);
        let plan = self.context.plan(&routed.routing, width)?;
        let reassignment = layout.reassignment(plan.partition);
        let mut others = self.context.secondary_sources(&plan, width);
        others.push(self.context.local_node());
        others.extend(reassignment.iter().flat_map(|reassignment| &reassignment.leaving));
        // Only a sloppy quorum and servers write to fallback nodes, and never fragments.
        if (level.is_sloppy() || layout.may_have_wide_extents()) && routed.extent.code.is_none() {
            others.extend(plan.replica_set.fallbacks(width));
        }
        others.retain(|node| !plan.is_owner(*node));
        others.sort_small();
        others.dedup();
        Ok(Probe {
            extent: routed.extent,
            replicas: plan.owners,
            others,
            is_moving: !reassignment.is_none_or(Reassignment::is_over),
            states: SortedMap::new(),
        })
    }

    /// Calls `select` to choose the nodes for each probe, and then queries all of those nodes
    /// concurrently.
    async fn query_nodes(
        &self,
        layout: &Layout,
        probes: &mut [&mut Probe],
        select: fn(&Probe) -> &Vec<NodeId>,
    ) {
        let mut by_node: SortedMap<NodeId, Vec<(usize, ExtentId)>> = SortedMap::new();
        for (index, probe) in probes.iter().enumerate() {
            for node in select(probe) {
                by_node.entry(*node).or_default().push((index, probe.extent.id));
            }
        }
        let queries = by_node.iter().map(|(node, entries)| {
            let extents: Vec<ExtentId> = entries.iter().map(|(_, extent)| *extent).collect();
            self.states_at(layout, *node, extents)
        });
        let responses = join_all(queries).await;
        for ((node, entries), states) in by_node.iter().zip(responses) {
            for ((index, _), state) in entries.iter().zip(states) {
                if let Some(probe) = probes.get_mut(*index) {
                    probe.states.insert(*node, state);
                }
            }
        }
    }

    /// Returns the state of each of `extents` on `node`.
    async fn states_at(
        &self,
        layout: &Layout,
        node: NodeId,
        extents: Vec<ExtentId>,
    ) -> Vec<LocalState> {
        let mut states = Vec::with_capacity(extents.len());
        let is_up = node == self.context.local_node()
            || self.context.coordinator.peers().liveness(node) == Liveness::Up;
        if !is_up && layout.rebalance().lost.contains(&node) {
            // The operator removed the node while it was down, so it will not return.
            return vec![LocalState::Absent; extents.len()];
        }
        for batch in extents.chunks(PROBE_EXTENTS_MAX).filter(|_| is_up) {
            let Some(found) = self.probe_batch(node, batch).await else { break };
            states.extend(found);
        }
        states.resize(extents.len(), LocalState::Unknown);
        states
    }

    async fn probe_batch(&self, node: NodeId, extents: &[ExtentId]) -> Option<Vec<LocalState>> {
        if node == self.context.local_node() {
            return self.local_states(extents.to_vec()).await;
        }
        let request = encode_message(&BlobRequest::Probe { extents: extents.to_vec() }).ok()?;
        let deadline = deadline_in(&*self.context.coordinator.context().clock, STALL_MAX);
        let transport = self.context.coordinator.transport();
        let response = transport.call(node, BLOB_SERVICE, Message::from(request), deadline).await;
        match decode_message(&response.ok()?.body).ok()? {
            BlobReply::Probed { states } if states.len() == extents.len() => Some(states),
            _ => None,
        }
    }

    /// Returns the local state of each of `extents`, or `None` if the node is shutting down.
    pub(super) async fn local_states(&self, extents: Vec<ExtentId>) -> Option<Vec<LocalState>> {
        let prober = self.clone();
        let look_up =
            move || extents.into_iter().map(|extent| prober.local_state(extent)).collect();
        self.context.coordinator.replica().rows().scan_with(move |_| Ok(look_up())).await.ok()
    }

    fn local_state(&self, extent: ExtentId) -> LocalState {
        let sealed = match self.context.segments.find(extent, LOCAL_SLOT) {
            Ok(Some(sealed)) => sealed,
            Ok(None) => return LocalState::Absent,
            Err(_) => return LocalState::Unknown,
        };
        let fragment = decode_format::<ExtentRecord>(&sealed.record).map_or(0, |it| it.fragment);
        if !self.context.hook.is_suspect(extent) {
            return LocalState::Intact(fragment);
        }
        match self.context.fetch_failures.lock().get(&extent) {
            None => LocalState::Repairing(fragment),
            // The corrupt chunk could not be replaced from any reachable node.
            Some(FetchFailure::Failed | FetchFailure::NoIntactCopy) => LocalState::Absent,
        }
    }
}
