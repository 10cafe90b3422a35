//! Fragment rebuilding. A replica that lacks its fragment of an extent selects a fragment that no
//! other replica has, and copies or decodes it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use parking_lot::Mutex;

use crate::context::BlobContext;
use crate::error::BlobError;
use crate::extent::{ErasureCoding, ExtentRecord, LOCAL_SLOT, extent_row};
use crate::extent_row::{ExtentRow, ExtentState};
use crate::peer_query::query_fragment;
use crate::sink::PlacedExtent;
use crate::wire::{DecodeRequest, FragmentClaim};
use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::{PerNode, log, metrics, probe};
use quorate_base::types::{ExtentId, NodeId, SortSmall, SortedMap, SortedSet};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{ReadDetail, ReplicaSet, ReplicationError};

use super::delegation::DelegatedFragment;
use super::read::ErasureReader;
use super::source::{FragmentSource, VerifiedChunk};
use super::stripes::Stripes;
use super::windows::rebuild_windows;

/// Maximum number of attempts to select a fragment if another node concurrently takes the same one.
const SELECTION_ATTEMPTS_MAX: usize = 3;

/// Number of extents rechecked per pass. An extent needs a recheck if some replicas did not report
/// their fragment.
const RECHECK_BATCH_SIZE: usize = 32;
const UNCONFIRMED_MAX: usize = 100_000;

/// Number of peers that are asked to decode a fragment before this node decodes it.
const DELEGATIONS_MAX: usize = 2;

static REBUILT: PerNode<prometheus::IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_fragments_rebuilt_total",
        "Number of fragments that this node restored. The method label is copied (another node had \
         the fragment), peer (a peer decoded it) or local (this node decoded it).",
        &["method"],
    )
});

/// A fragment that is being written to the local disks.
struct PartialFragment {
    extent: ExtentId,
    stripes: Stripes,
    number: u8,
    /// The stripes whose chunks have yet to be written.
    missing: Range<u32>,
}

/// The known assignment of an extent's fragments to nodes.
struct FragmentAssignment<'a> {
    replicas: &'a [NodeId],
    held: &'a SortedMap<NodeId, u8>,
    /// Replicas that did not respond.
    unresponsive: &'a SortedSet<NodeId>,
}

/// Selects a fragment for `me` that no other replica has.
///
/// All replicas without a fragment apply the same rule, so they select different fragments. The
/// rule prefers fragments that are stored on former replicas. It selects a fragment last if an
/// unresponsive replica probably stores it.
fn select_fragment(me: NodeId, assignment: &FragmentAssignment<'_>, stripes: Stripes) -> u8 {
    let FragmentAssignment { replicas, held, unresponsive } = assignment;
    let others = replicas.iter().filter(|replica| **replica != me);
    let taken: SortedSet<u8> = others.filter_map(|replica| held.get(replica)).copied().collect();
    let mut free: Vec<u8> = stripes.fragments().filter(|number| !taken.contains(number)).collect();
    if let Some(own) = held.get(&me).filter(|own| free.contains(own)) {
        return *own;
    }
    let leaving: SortedSet<u8> = held
        .iter()
        .filter(|(node, _)| !replicas.contains(node))
        .map(|(_, number)| *number)
        .collect();
    let positions =
        (1..).zip(replicas.iter()).filter(|(_, replica)| unresponsive.contains(replica));
    let presumed: SortedSet<u8> = positions.map(|(position, _)| position).collect();
    free.sort_small_by_key(|it| (!leaving.contains(it), presumed.contains(it), *it));
    let lacks = |replica: &&NodeId| {
        **replica == me || !(held.contains_key(replica) || unresponsive.contains(replica))
    };
    let rank = replicas.iter().filter(lacks).position(|replica| *replica == me).unwrap_or(0);
    free.get(rank).or(free.last()).copied().unwrap_or(1)
}

/// The component that rebuilds this node's fragments and resolves duplicate fragments.
#[derive(Clone)]
pub(crate) struct FragmentRebuilder {
    context: Arc<BlobContext>,
    fragments: FragmentSource,
    /// Extents for which some replicas have not yet reported their fragment, with those replicas.
    unconfirmed: Arc<Mutex<BTreeMap<ExtentId, Vec<NodeId>>>>,
    /// The number of delegated rebuilds, by which the peers take turns.
    delegations: Arc<AtomicUsize>,
}

impl FragmentRebuilder {
    pub(crate) fn new(context: &Arc<BlobContext>, fragments: &FragmentSource) -> Self {
        Self {
            context: Arc::clone(context),
            fragments: fragments.clone(),
            unconfirmed: Arc::default(),
            delegations: Arc::default(),
        }
    }

    /// Returns the replica set in which this node needs a fragment. This is the current set, or the
    /// target layout's set if only that set includes this node.
    fn effective_replicas(
        &self,
        routing: &[u8],
        n: usize,
    ) -> Result<Vec<NodeId>, ReplicationError> {
        let layout = self.context.coordinator.layout()?;
        let partition = layout.partition_of(routing);
        let now = ReplicaSet::of(&layout, partition).owners(n).to_vec();
        let target = layout
            .rebalance()
            .goal
            .as_deref()
            .filter(|_| !now.contains(&self.context.local_node()));
        let future = target.map(|target| ReplicaSet::of(target, partition).owners(n).to_vec());
        Ok(future.filter(|future| future.contains(&self.context.local_node())).unwrap_or(now))
    }

    /// Returns the number of bytes of an extent that this node should store.
    pub(crate) async fn local_length(&self, extent: ExtentId, row: &ExtentRow) -> u64 {
        match (&row.coded, self.context.local_fragment_record(extent).await) {
            (None, _) => row.length,
            (Some(coded), Some((record, _))) => {
                Stripes::new(coded.code, row.length).fragment_length(record.fragment)
            }
            // No fragment is stored, so return a length that verification can never match.
            (Some(_), None) => u64::MAX,
        }
    }

    /// Copies or decodes a fragment of an extent, and seals it locally. Returns the number of
    /// bytes that count toward the fetch rate. The caller must exclude other writers of the extent.
    pub(crate) async fn rebuild_fragment(
        &self,
        placed: &PlacedExtent,
        row: &ExtentRow,
        coded: &ErasureCoding,
    ) -> Result<u64, BlobError> {
        let extent = placed.extent.id;
        let replicas = self.effective_replicas(&placed.routing, coded.code.fragments())?;
        let mut fetched = 0;
        for _ in 0..SELECTION_ATTEMPTS_MAX {
            let reader = ErasureReader::for_rebuild(self.fragments.clone(), placed, coded.code)?;
            let reported = reader.query_fragment_numbers().await;
            let has = |(node, reported): (&NodeId, &Result<Option<u8>, String>)| {
                Some((*node, (*reported.as_ref().ok()?)?))
            };
            let held: SortedMap<NodeId, u8> = reported.iter().filter_map(has).collect();
            // Future replicas are not queried, because they also lack a fragment.
            let is_unresponsive = |replica: &&NodeId| matches!(reported.get(replica), Some(Err(_)));
            let unresponsive = replicas.iter().filter(is_unresponsive).copied().collect();
            let assignment = FragmentAssignment {
                replicas: &replicas,
                held: &held,
                unresponsive: &unresponsive,
            };
            let number = select_fragment(self.context.local_node(), &assignment, reader.stripes);
            let stored = self.store_fragment(&reader, placed, (row, coded), number, &held).await;
            if stored.is_err() {
                self.context.segments.abandon(extent, LOCAL_SLOT);
            }
            fetched += stored?;
            if !self.has_earlier_duplicate(extent, &replicas, number).await {
                break;
            }
            probe::sometimes("a duplicate fragment is replaced");
        }
        Ok(fetched)
    }

    /// Obtains and seals the fragment `number`. `held` has the fragment that each node reported.
    async fn store_fragment(
        &self,
        reader: &ErasureReader,
        placed: &PlacedExtent,
        (row, coded): (&ExtentRow, &ErasureCoding),
        number: u8,
        held: &SortedMap<NodeId, u8>,
    ) -> Result<u64, BlobError> {
        let (extent, segments) = (placed.extent.id, self.context.segments.for_repairs());
        // Check for free space first, to avoid transferring data that would be rejected.
        segments.check_headroom(0).map_err(ReplicationError::from)?;
        let (stripes, me) = (reader.stripes, self.context.local_node());
        let holders = held.iter().map(|(&node, &fragment)| FragmentClaim { node, fragment });
        let holders: Vec<_> = holders.filter(|it| it.node != me).collect();
        let is_copy = holders.iter().any(|it| it.fragment == number);
        // Most chunks of a corrupt fragment can be read locally.
        let is_patch = held.get(&me) == Some(&number)
            && matches!(segments.find(extent, LOCAL_SLOT), Ok(Some(_)));
        let mut partial =
            PartialFragment { extent, stripes, number, missing: 0..stripes.chunks(number) };
        if !is_copy && !is_patch {
            self.delegate(&mut partial, coded, &holders).await?;
            // A failed disk may hang, so it is the last source.
            reader.prefer(&holders);
        }
        let (method, fetched, permit) = match (is_copy, partial.missing.is_empty()) {
            (true, _) => ("copied", stripes.fragment_length(number), None),
            (false, true) => ("peer", stripes.fragment_length(number), None),
            (false, false) => ("local", row.length, self.context.decoders.acquire().await.ok()),
        };
        let wanted = SortedSet::from([number]);
        for window in rebuild_windows(partial.missing.clone()) {
            let mut found = reader.fetch(window, &wanted).await?;
            for chunk in found.remove(&number).unwrap_or_default() {
                self.append(&mut partial, chunk).await?;
            }
        }
        drop(permit);
        let record = ExtentRecord { fragment: number, ..row.record(&placed.routing) };
        let record =
            encode_format(&record).map_err(|error| reader.unreadable(error.to_string()))?;
        let sealed = segments.seal(extent, LOCAL_SLOT, partial.missing.end, record.into()).await;
        sealed.map_err(ReplicationError::from)?;
        REBUILT.with_label_values(&[method]).inc();
        Ok(fetched)
    }

    /// Writes as much of a fragment as peers decode. Only a local write can make this call fail.
    async fn delegate(
        &self,
        partial: &mut PartialFragment,
        coded: &ErasureCoding,
        holders: &[FragmentClaim],
    ) -> Result<(), BlobError> {
        let mut peers: Vec<NodeId> = holders.iter().map(|it| it.node).collect();
        let turn = self.delegations.fetch_add(1, Ordering::Relaxed) % peers.len().max(1);
        peers.rotate_left(turn);
        for peer in peers.into_iter().take(DELEGATIONS_MAX) {
            if partial.missing.is_empty() || holders.len() < coded.code.data() {
                break;
            }
            let (extent, fragment, first) = (partial.extent, partial.number, partial.missing.start);
            let request = DecodeRequest { extent, fragment, first, holders: holders.to_vec() };
            let mut transfer = DelegatedFragment::open(&self.context, peer, request).await;
            while !partial.missing.is_empty()
                && let Ok(stream) = &mut transfer
            {
                match stream.next(partial.missing.start, partial.stripes, coded).await {
                    Ok(chunk) => self.append(partial, chunk).await?,
                    Err(reason) => transfer = Err(reason),
                }
            }
            if let Err(reason) = transfer {
                log::debug!(%extent, %peer, reason, "a peer failed to decode a fragment");
            }
        }
        Ok(())
    }

    async fn append(
        &self,
        partial: &mut PartialFragment,
        (crc, chunk): VerifiedChunk,
    ) -> Result<(), ReplicationError> {
        let segments = self.context.segments.for_repairs();
        segments.append(partial.extent, LOCAL_SLOT, partial.missing.start, crc, chunk).await?;
        partial.missing.start += 1;
        Ok(())
    }

    /// Returns whether an earlier replica in `replicas` has the same fragment. The query tells
    /// later replicas with that fragment to switch. If a replica is unreachable, the extent is
    /// rechecked later.
    async fn has_earlier_duplicate(
        &self,
        extent: ExtentId,
        replicas: &[NodeId],
        fragment: u8,
    ) -> bool {
        let claim = Some(FragmentClaim { node: self.context.local_node(), fragment });
        let me = self.context.local_node();
        let query = |replica: NodeId| async move {
            match replica == me
                || self.context.coordinator.peers().liveness(replica) != Liveness::Down
            {
                true => (replica, query_fragment(&self.context, replica, extent, claim).await.ok()),
                false => (replica, None),
            }
        };
        let reports = join_all(replicas.iter().copied().map(query)).await;
        let silent: Vec<NodeId> =
            reports.iter().filter(|it| it.1.is_none()).map(|it| it.0).collect();
        let mut unconfirmed = self.unconfirmed.lock();
        match silent.is_empty() || unconfirmed.len() >= UNCONFIRMED_MAX {
            true => unconfirmed.remove(&extent),
            false => unconfirmed.insert(extent, silent),
        };
        let mut earlier = reports.iter().take_while(|(replica, _)| *replica != me);
        earlier.any(|(_, reported)| *reported == Some(Some(fragment)))
    }

    /// Returns whether `node` precedes this node in the extent's replica set.
    fn is_preceded_by(&self, extent: ExtentId, fragments: usize, node: NodeId) -> bool {
        let replicas = self.effective_replicas(extent.as_bytes(), fragments).unwrap_or_default();
        let position = |node| replicas.iter().position(|replica| *replica == node);
        position(node)
            .zip(position(self.context.local_node()))
            .is_some_and(|(theirs, mine)| theirs < mine)
    }

    /// Replaces this node's fragment because an earlier replica has the same one. The old fragment
    /// is retained until the new one is sealed.
    async fn replace_duplicate(&self, extent: ExtentId) {
        let routing = Bytes::copy_from_slice(extent.as_bytes());
        let replaced = async {
            let row = extent_row(routing.clone(), extent);
            let partition = row.partition(&*self.context.coordinator.layout()?);
            let held = self
                .context
                .coordinator
                .replica()
                .fetch(&row, partition, ReadDetail::Record)
                .await?;
            let row = held.record.map(|record| decode_format::<ExtentRow>(&record)).transpose();
            let row = row.map_err(|error| ReplicationError::Damaged(error.to_string()))?;
            let live = row.filter(|row| row.state == ExtentState::Live);
            let Some((row, coded)) = live.and_then(|row| Some((row.clone(), row.coded?))) else {
                return Ok(());
            };
            let placed = PlacedExtent { extent: row.named(extent), routing: routing.clone() };
            let Some(_write_guard) = self.context.begin_write(extent) else {
                let reason = "the extent is already being written on this node".to_owned();
                return Err(BlobError::Unreadable { extent, reason });
            };
            self.rebuild_fragment(&placed, &row, &coded).await.map(drop)
        };
        if let Err(error) = replaced.await {
            // The next scrub detects the duplicate again.
            log::info!(%extent, %error, "failed to replace a duplicate fragment");
        }
    }

    /// Checks whether another replica has the same fragment as this node, and resolves the
    /// duplicate.
    pub(crate) async fn check_for_duplicate(&self, extent: ExtentId) {
        let Some((record, coded)) = self.context.local_fragment_record(extent).await else {
            return;
        };
        let replicas = self.effective_replicas(extent.as_bytes(), coded.code.fragments());
        let replicas = replicas.unwrap_or_default();
        if replicas.contains(&self.context.local_node())
            && self.has_earlier_duplicate(extent, &replicas, record.fragment).await
        {
            self.replace_duplicate(extent).await;
        }
    }

    /// Repeats the duplicate check for extents of which a silent replica has returned or left.
    /// Returns the number of checks.
    pub(crate) async fn recheck_unconfirmed(&self) -> usize {
        let due = self.take_due_rechecks();
        for extent in &due {
            self.check_for_duplicate(*extent).await;
        }
        due.len()
    }

    fn take_due_rechecks(&self) -> Vec<ExtentId> {
        let Ok(layout) = self.context.coordinator.layout() else { return Vec::new() };
        let peers = self.context.coordinator.peers();
        let is_down = |node: &NodeId| {
            peers.liveness(*node) == Liveness::Down && layout.member(*node).is_some()
        };
        let mut unconfirmed = self.unconfirmed.lock();
        let due = unconfirmed.extract_if(.., |_, silent| !silent.iter().all(is_down));
        due.take(RECHECK_BATCH_SIZE).map(|(extent, _)| extent).collect()
    }

    /// Returns the number of this node's fragment in response to a peer's query. If the replica in
    /// `claim` precedes this node and has the same fragment, this node switches to another
    /// fragment. A fragment that may be corrupt is not reported if the query carries a claim.
    pub(crate) async fn report_fragment(
        &self,
        extent: ExtentId,
        claim: Option<FragmentClaim>,
    ) -> Option<u8> {
        let (record, coded) = self.context.local_fragment_record(extent).await?;
        if claim.is_some() && self.context.hook.is_suspect(extent) {
            return None;
        }
        if claim.is_some_and(|it| {
            it.fragment == record.fragment
                && self.is_preceded_by(extent, coded.code.fragments(), it.node)
        }) {
            let rebuilder = self.clone();
            let work = async move { rebuilder.replace_duplicate(extent).await };
            self.context
                .coordinator
                .context()
                .tasks
                .spawn("fragment held twice", work.boxed())
                .detach();
        }
        Some(record.fragment)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{FragmentAssignment, select_fragment};
    use crate::erasure::stripes::Stripes;
    use quorate_base::types::{Code, NodeId, SortedMap, SortedSet};

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    #[test]
    fn joining_replica_takes_the_leaving_replicas_fragment() {
        let stripes = Stripes::new("4+2".parse().unwrap(), 1 << 20);
        // The third replica has left, and its fragment number did not match its position.
        let replicas = [1, 2, 9, 4, 5, 6].map(node);
        let held = [(1, 3), (2, 2), (3, 1), (4, 4), (5, 5), (6, 6)];
        let held = held.map(|(replica, fragment)| (node(replica), fragment)).into();

        let assignment = FragmentAssignment {
            replicas: &replicas,
            held: &held,
            unresponsive: &SortedSet::new(),
        };
        assert_eq!(select_fragment(node(9), &assignment, stripes), 1);
    }

    #[test]
    fn fragment_of_an_unreachable_replica_is_selected_last() {
        let stripes = Stripes::new("4+2".parse().unwrap(), 1 << 20);
        // The second replica is down. The third has just replaced node 8, which has fragment 2.
        let replicas = [1, 2, 9, 4, 5, 6].map(node);
        let held = [(1, 1), (8, 2), (4, 4), (5, 5), (6, 6)];
        let held = held.map(|(replica, fragment)| (node(replica), fragment)).into();

        let assignment = FragmentAssignment {
            replicas: &replicas,
            held: &held,
            unresponsive: &SortedSet::from([node(2)]),
        };

        assert_eq!(select_fragment(node(9), &assignment, stripes), 2);
    }

    proptest! {
        #[test]
        fn replicas_without_a_fragment_select_different_ones(
            data in 2_u8..=16,
            parity in 1_u8..=4,
            order in any::<u64>(),
            lacking in any::<u32>(),
        ) {
            let code = Code::new(data, parity).unwrap();
            let stripes = Stripes::new(code, 1 << 20);
            let count = data + parity;
            let replicas: Vec<NodeId> = (1..=count).map(node).collect();
            // Any replica may have any fragment.
            let mut numbers: Vec<u8> = (1..=count).collect();
            numbers.sort_by_key(|number| order.rotate_left(u32::from(*number) * 7) ^ u64::from(*number));
            let has = |(at, _): &(usize, _)| lacking >> at & 1 == 0;
            let held = replicas.iter().copied().zip(numbers).enumerate().filter(has);
            let held: SortedMap<NodeId, u8> = held.map(|(_, it)| it).collect();

            let assignment = FragmentAssignment { replicas: &replicas, held: &held, unresponsive: &SortedSet::new() };
            let numbers = replicas.iter().map(|me| select_fragment(*me, &assignment, stripes));

            prop_assert_eq!(numbers.collect::<SortedSet<u8>>().len(), usize::from(count));
        }
    }
}
