//! Fragment rebuilding. A replica that lacks its fragment of an extent selects a fragment that no
//! other replica has, and copies or decodes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;

use crate::blob::context::BlobContext;
use crate::blob::error::BlobError;
use crate::blob::extent::{Coded, ExtentRecord, SHARE, extent_row};
use crate::blob::extent_row::{ExtentRow, ExtentState};
use crate::blob::peer_query::query_fragment;
use crate::blob::sink::Placed;
use crate::blob::wire::Rival;
use crate::codec::{decode_format, encode_format};
use crate::env::probe;
use crate::membership::Liveness;
use crate::replication::{ReadDetail, ReplicaSet, ReplicationError};
use crate::types::{ExtentId, NodeId};

use super::gathering::{Gathering, windows};
use super::serving::FragmentSource;
use super::stripes::Stripes;

/// Maximum number of attempts to select a fragment if another node concurrently takes the same one.
const TRIES: usize = 3;

/// Number of extents rechecked per pass because some replicas did not report their fragment.
const UNSETTLED_AT_ONCE: usize = 32;
const UNSETTLED_MAX: usize = 100_000;

/// The known assignment of an extent's fragments to nodes.
struct Known<'a> {
    owners: &'a [NodeId],
    held: &'a BTreeMap<NodeId, u8>,
    /// Replicas that did not respond.
    silent: &'a BTreeSet<NodeId>,
}

/// Selects a fragment for `me` that no other replica has.
///
/// All replicas without a fragment apply the same rule, so they select different ones. The
/// fragments of former replicas come first, and those that unresponsive replicas probably have come
/// last.
fn number_for(me: NodeId, known: &Known<'_>, all: Stripes) -> u8 {
    let Known { owners, held, silent } = known;
    let others = owners.iter().filter(|owner| **owner != me);
    let taken: BTreeSet<u8> = others.filter_map(|owner| held.get(owner)).copied().collect();
    let mut free: Vec<u8> = all.fragments().filter(|number| !taken.contains(number)).collect();
    if let Some(own) = held.get(&me).filter(|own| free.contains(own)) {
        return *own;
    }
    let leaving: BTreeSet<u8> =
        held.iter().filter(|(node, _)| !owners.contains(node)).map(|(_, number)| *number).collect();
    let places = (1..).zip(owners.iter()).filter(|(_, owner)| silent.contains(owner));
    let awaited: BTreeSet<u8> = places.map(|(place, _)| place).collect();
    free.sort_by_key(|it| (!leaving.contains(it), awaited.contains(it), *it));
    let lacks =
        |owner: &&NodeId| **owner == me || !(held.contains_key(owner) || silent.contains(owner));
    let rank = owners.iter().filter(lacks).position(|owner| *owner == me).unwrap_or(0);
    free.get(rank).or(free.last()).copied().unwrap_or(1)
}

/// The component that rebuilds this node's fragments and resolves duplicate fragments.
#[derive(Clone)]
pub(in crate::blob) struct FragmentRebuilder {
    context: Arc<BlobContext>,
    fragments: FragmentSource,
    /// Extents for which some replicas have not yet reported their fragment.
    unsettled: Arc<Mutex<BTreeSet<ExtentId>>>,
}

impl FragmentRebuilder {
    pub(in crate::blob) fn new(context: &Arc<BlobContext>, fragments: &FragmentSource) -> Self {
        Self {
            context: Arc::clone(context),
            fragments: fragments.clone(),
            unsettled: Arc::default(),
        }
    }

    /// Returns the replica set in which this node needs a fragment. This is the current set, or the
    /// target layout's set if only that set includes this node.
    fn owners_with_me(&self, routing: &[u8], n: usize) -> Result<Vec<NodeId>, ReplicationError> {
        let layout = self.context.coordinator.layout()?;
        let partition = layout.partition_of(routing);
        let now = ReplicaSet::of(&layout, partition).owners(n).to_vec();
        let goal = layout.course().goal.as_deref().filter(|_| !now.contains(&self.context.me()));
        let then = goal.map(|goal| ReplicaSet::of(goal, partition).owners(n).to_vec());
        Ok(then.filter(|then| then.contains(&self.context.me())).unwrap_or(now))
    }

    /// Returns the number of bytes of an extent that this node should store.
    pub(in crate::blob) fn length_here(&self, extent: ExtentId, row: &ExtentRow) -> u64 {
        match (&row.coded, self.context.own_coded(extent)) {
            (None, _) => row.length,
            (Some(coded), Some((record, _))) => {
                Stripes::new(coded.code, row.length).fragment_length(record.fragment)
            }
            // No fragment is stored, so return a length that verification can never match.
            (Some(_), None) => u64::MAX,
        }
    }

    /// Copies or decodes a fragment of an extent, and seals it locally.
    pub(in crate::blob) async fn bring_fragment(
        &self,
        placed: &Placed,
        row: &ExtentRow,
        coded: &Coded,
    ) -> Result<(), BlobError> {
        let extent = placed.extent.id;
        let Some(_arrival) = self.context.arrive(extent) else {
            let reason = "the extent is already being written on this node".to_owned();
            return Err(BlobError::Unreadable { extent, reason });
        };
        let owners = self.owners_with_me(&placed.routing, coded.code.fragments())?;
        for _ in 0..TRIES {
            let gathering = Gathering::begin(self.fragments.clone(), placed, coded.code)?;
            let told = gathering.holders().await;
            let has = |(node, told): (&NodeId, &Result<Option<u8>, String>)| {
                Some((*node, (*told.as_ref().ok()?)?))
            };
            let held: BTreeMap<NodeId, u8> = told.iter().filter_map(has).collect();
            // Future replicas are not queried, because they also lack a fragment.
            let is_silent = |owner: &&NodeId| matches!(told.get(owner), Some(Err(_)));
            let silent = owners.iter().filter(is_silent).copied().collect();
            let known = Known { owners: &owners, held: &held, silent: &silent };
            let number = number_for(self.context.me(), &known, gathering.stripes);
            let stored = self.store_fragment(&gathering, placed, row, number).await;
            if stored.is_err() {
                self.context.segments.abandon(extent, SHARE);
            }
            stored?;
            if !self.is_held_before(extent, &owners, number).await {
                break;
            }
            probe::sometimes("a duplicate fragment is replaced");
        }
        Ok(())
    }

    async fn store_fragment(
        &self,
        gathering: &Gathering,
        placed: &Placed,
        row: &ExtentRow,
        fragment: u8,
    ) -> Result<(), BlobError> {
        let (extent, segments) = (placed.extent.id, self.context.segments.for_repairs());
        let stopped = |error: crate::store::StoreError| BlobError::Replication(error.into());
        // Check for free space first, to avoid transferring data that would be rejected.
        segments.check_headroom(0).map_err(stopped)?;
        let (all, wanted) = (gathering.stripes, BTreeSet::from([fragment]));
        let chunks = all.chunks(fragment);
        for window in windows(all.code, 0..chunks) {
            let first = window.start;
            let mut found = gathering.fetch(window, &wanted).await?;
            for (number, (crc, chunk)) in (first..).zip(found.remove(&fragment).unwrap_or_default())
            {
                segments.append(extent, SHARE, number, crc, chunk).await.map_err(stopped)?;
            }
        }
        let record = ExtentRecord { fragment, ..row.record(&placed.routing) };
        let record =
            encode_format(&record).map_err(|error| gathering.unreadable(error.to_string()))?;
        segments.seal(extent, SHARE, chunks, record.into()).await.map_err(stopped)
    }

    /// Returns whether an earlier replica in `owners` has the same fragment. The query tells later
    /// replicas with that fragment to switch. If a replica is unreachable, the extent is rechecked
    /// later.
    async fn is_held_before(&self, extent: ExtentId, owners: &[NodeId], fragment: u8) -> bool {
        let rival = Some(Rival { node: self.context.me(), fragment });
        let (mut is_held, mut has_asked_all) = (false, true);
        let mut is_before = true;
        for owner in owners {
            if *owner == self.context.me() {
                is_before = false;
                continue;
            }
            let is_up = self.context.coordinator.peers().liveness(*owner) != Liveness::Down;
            let told = match is_up {
                true => query_fragment(&self.context, *owner, extent, rival).await.ok(),
                false => None,
            };
            has_asked_all &= told.is_some();
            is_held |= is_before && told == Some(Some(fragment));
        }
        let mut unsettled = self.unsettled.lock();
        match has_asked_all || unsettled.len() >= UNSETTLED_MAX {
            true => unsettled.remove(&extent),
            false => unsettled.insert(extent),
        };
        is_held
    }

    /// Returns whether `node` precedes this node in the extent's replica set.
    fn is_behind(&self, extent: ExtentId, node: NodeId) -> bool {
        let fragments =
            self.context.own_coded(extent).map_or(0, |(_, coded)| coded.code.fragments());
        let owners = self.owners_with_me(extent.as_bytes(), fragments).unwrap_or_default();
        let place = |node| owners.iter().position(|owner| *owner == node);
        place(node).zip(place(self.context.me())).is_some_and(|(theirs, mine)| theirs < mine)
    }

    /// Replaces this node's fragment because an earlier replica has the same one. The old fragment
    /// is retained until the new one is sealed.
    async fn give_way(&self, extent: ExtentId) {
        let routing = Bytes::copy_from_slice(extent.as_bytes());
        let taken = async {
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
            let placed = Placed { extent: row.named(extent), routing: routing.clone() };
            self.bring_fragment(&placed, &row, &coded).await
        };
        if let Err(error) = taken.await {
            // The next scrub detects the duplicate again.
            tracing::info!(%extent, %error, "failed to replace a duplicate fragment");
        }
    }

    /// Checks whether another replica has the same fragment as this node, and resolves the
    /// duplicate.
    pub(in crate::blob) async fn see_to_fragment(&self, extent: ExtentId) {
        let Some((record, coded)) = self.context.own_coded(extent) else { return };
        let owners = self.owners_with_me(extent.as_bytes(), coded.code.fragments());
        let owners = owners.unwrap_or_default();
        if owners.contains(&self.context.me())
            && self.is_held_before(extent, &owners, record.fragment).await
        {
            self.give_way(extent).await;
        }
    }

    /// Repeats the duplicate check for extents whose replicas did not all respond.
    pub(in crate::blob) async fn settle_fragments(&self) {
        let some: Vec<ExtentId> =
            self.unsettled.lock().iter().take(UNSETTLED_AT_ONCE).copied().collect();
        for extent in some {
            if self.context.own_coded(extent).is_none() {
                self.unsettled.lock().remove(&extent);
            }
            self.see_to_fragment(extent).await;
        }
    }

    /// Returns the number of this node's fragment in response to a peer's query. If `rival`
    /// precedes this node and has the same fragment, this node switches to another one. A suspect
    /// fragment is not reported to a rival.
    pub(in crate::blob) fn tell_which(&self, extent: ExtentId, rival: Option<Rival>) -> Option<u8> {
        let (record, _) = self.context.own_coded(extent)?;
        if rival.is_some() && self.context.companion.is_doubted(extent) {
            return None;
        }
        if rival.is_some_and(|it| it.fragment == record.fragment && self.is_behind(extent, it.node))
        {
            let rebuilder = self.clone();
            let work = async move { rebuilder.give_way(extent).await };
            self.context
                .coordinator
                .site()
                .tasks
                .spawn("fragment held twice", work.boxed())
                .detach();
        }
        Some(record.fragment)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::{Known, number_for};
    use crate::blob::coded::stripes::Stripes;
    use crate::types::{Code, NodeId};

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    #[test]
    fn a_newcomer_takes_the_fragment_of_the_one_that_leaves() {
        let all = Stripes::new("4+2".parse().unwrap(), 1 << 20);
        // The third replica has left, and its fragment number did not match its position.
        let owners = [1, 2, 9, 4, 5, 6].map(node);
        let held = [(1, 3), (2, 2), (3, 1), (4, 4), (5, 5), (6, 6)];
        let held = held.map(|(owner, fragment)| (node(owner), fragment)).into();

        let known = Known { owners: &owners, held: &held, silent: &BTreeSet::new() };
        assert_eq!(number_for(node(9), &known, all), 1);
    }

    #[test]
    fn what_an_owner_that_is_away_may_have_is_taken_last() {
        let all = Stripes::new("4+2".parse().unwrap(), 1 << 20);
        // The second replica is down. The third has just replaced node 8, which has fragment 2.
        let owners = [1, 2, 9, 4, 5, 6].map(node);
        let held = [(1, 1), (8, 2), (4, 4), (5, 5), (6, 6)];
        let held = held.map(|(owner, fragment)| (node(owner), fragment)).into();

        let known = Known { owners: &owners, held: &held, silent: &BTreeSet::from([node(2)]) };

        assert_eq!(number_for(node(9), &known, all), 2);
    }

    proptest! {
        #[test]
        fn those_that_lack_a_fragment_choose_different_ones(
            data in 2_u8..=16,
            parity in 1_u8..=4,
            order in any::<u64>(),
            lacking in any::<u32>(),
        ) {
            let code = Code::new(data, parity).unwrap();
            let all = Stripes::new(code, 1 << 20);
            let count = data + parity;
            let owners: Vec<NodeId> = (1..=count).map(node).collect();
            // Any replica may have any fragment.
            let mut numbers: Vec<u8> = (1..=count).collect();
            numbers.sort_by_key(|number| order.rotate_left(u32::from(*number) * 7) ^ u64::from(*number));
            let has = |(at, _): &(usize, _)| lacking >> at & 1 == 0;
            let held = owners.iter().copied().zip(numbers).enumerate().filter(has);
            let held: BTreeMap<NodeId, u8> = held.map(|(_, it)| it).collect();

            let known = Known { owners: &owners, held: &held, silent: &BTreeSet::new() };
            let numbers = owners.iter().map(|me| number_for(*me, &known, all));

            prop_assert_eq!(numbers.collect::<BTreeSet<u8>>().len(), usize::from(count));
        }
    }
}
