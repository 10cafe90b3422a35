//! The read path for erasure-coded extents. Chunks are read directly if their nodes are available,
//! and are otherwise decoded from other fragments.
//!
//! Client reads and fragment rebuilds make the same kind of request: some fragments of a few
//! stripes. The nodes that store those fragments are queried first. As soon as one of them fails or
//! is slow, further nodes are queried until k fragments are available.
//!
//! A read of whole stripes prefers the parity fragments in this process to data fragments on other
//! machines, because decoding a chunk costs a fraction of transferring it.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use futures_util::stream::{FuturesOrdered, FuturesUnordered, StreamExt};
use parking_lot::Mutex;

use crate::error::BlobError;
use crate::extent::ExtentRef;
use crate::hedging::DELAY_MIN;
use crate::peer_query::query_fragment;
use crate::read_load::{HEDGE_FACTOR, ReadLoad};
use crate::replica_stream::{Link, SourceError};
use crate::sink::{PlacedExtent, ReadProgress, Sink};
use crate::wire::FragmentClaim;
use quorate_base::codec::Crc32c;
use quorate_base::env::{Monotonic, blocking, deadline_in, probe, timeout_at};
use quorate_base::types::{
    Code, FailureCause, NodeId, ReplicaFailures, SortedMap, SortedSet, invariant,
};

use super::reed_solomon::reconstruct_chunks;
use super::source::{FragmentSource, VerifiedChunk};
use super::streams::{FragmentChunks, FragmentStreams, Need};
use super::stripes::Stripes;
use super::windows::WINDOWS_IN_FLIGHT_MAX;

/// How long to wait for a narrow window before further nodes are also queried.
const HEDGE_DELAY: Duration = Duration::from_millis(300);

/// The hedge delay of a rebuild, for which the load on the disks matters more than latency.
const REBUILD_HEDGE_DELAY: Duration = Duration::from_secs(1);

/// Number of times that every node is tried before a read fails.
const READ_ROUNDS: usize = 2;

/// A node that may store a fragment.
#[derive(Clone, Copy, Debug)]
struct Source {
    node: NodeId,
    /// The node's fragment number, which is guessed from its position until it responds.
    fragment: Option<u8>,
    /// Whether the node failed or was slow. Such nodes are queried last.
    is_deprioritized: bool,
    link: Link,
    /// The round-trip time at the start of the read. It stays fixed, so that all windows choose the
    /// same nodes. This node has none.
    round_trip: Option<u64>,
}

/// The reason for a read.
enum Purpose {
    /// A download, whose hedges depend on the load.
    Download(Arc<ReadLoad>),
    Rebuild,
}

/// The unanswered requests of a window.
struct Race {
    started: Monotonic,
    pending: Vec<Source>,
    /// The requests that were hedged, and the time of the first hedge.
    late: Vec<Source>,
    hedged: Option<Monotonic>,
    /// The wait for the next response, and the range of that wait.
    delay: Duration,
    delays: (Duration, Duration),
}

/// The fragments received so far for a range of stripes.
#[derive(Clone)]
struct Window {
    stripes: Range<u32>,
    fragments: SortedMap<u8, Vec<VerifiedChunk>>,
    checksums: Vec<Crc32c>,
}

/// A reader for the fragments of one extent.
pub(super) struct ErasureReader {
    fragments: FragmentSource,
    streams: FragmentStreams,
    /// All nodes that may store a fragment.
    candidates: Vec<NodeId>,
    extent: ExtentRef,
    pub(super) stripes: Stripes,
    sources: Mutex<Vec<Source>>,
    purpose: Purpose,
}

/// Sends a range of an erasure-coded extent to `sink`. Returns false if the sink stops accepting
/// chunks.
pub(crate) async fn deliver_erasure_coded(
    fragments: FragmentSource,
    load: &Arc<ReadLoad>,
    placed: &PlacedExtent,
    code: Code,
    range: Range<u64>,
    sink: &mut Sink<'_>,
) -> Result<bool, BlobError> {
    let purpose = Purpose::Download(Arc::clone(load));
    let mut reader = ErasureReader::begin(fragments, placed, code, purpose)?;
    let mut progress = ReadProgress::new(placed.extent, range);
    let (geometry, mut unrequested) = (reader.stripes, progress.chunks());
    if unrequested.len() > code.data() {
        reader.streams.keep_open(unrequested.end);
    }
    // The sink has capacity for all windows in flight, so this task never waits for the client while
    // unread data could block other transfers.
    let (mut in_flight, mut size) = (FuturesOrdered::new(), geometry.narrow_window());
    loop {
        while in_flight.len() < WINDOWS_IN_FLIGHT_MAX && !unrequested.is_empty() {
            let start = unrequested.start;
            let least = geometry.window_end(&unrequested, geometry.narrow_window()) - start;
            let awaited = if in_flight.is_empty() { least } else { 0 };
            let free = sink.capacity(awaited).await.saturating_sub(start - progress.chunks().start);
            // A partial window is requested only if no other window is in flight.
            if free < least && !in_flight.is_empty() {
                break;
            }
            unrequested.start = geometry.window_end(&unrequested, size.min(free));
            in_flight.push_back(reader.read_data_chunks(start..unrequested.start).boxed());
            size = geometry.wide_window();
        }
        let Some(window) = in_flight.next().await else { return Ok(true) };
        for chunk in window? {
            let passed = progress.forward(chunk, sink).await;
            if !passed.map_err(|reason| reader.unreadable(reason))? {
                return Ok(false);
            }
        }
    }
}

impl ErasureReader {
    fn begin(
        fragments: FragmentSource,
        placed: &PlacedExtent,
        code: Code,
        purpose: Purpose,
    ) -> Result<Self, BlobError> {
        let context = &fragments.context;
        let plan = context.plan(&placed.routing, code.fragments())?;
        let now = context.clock().monotonic();
        let is_deprioritized =
            |node| !context.coordinator.is_live(node) || context.stragglers.avoids(node, now);
        let replicas = (1..).zip(&plan.owners).map(|(position, node)| (*node, Some(position)));
        let others =
            context.secondary_sources(&plan, code.fragments()).into_iter().map(|node| (node, None));
        let (sources, peers) = (replicas.chain(others), context.coordinator.peers());
        let sources = sources.map(|(node, fragment)| Source {
            node,
            fragment,
            is_deprioritized: is_deprioritized(node),
            link: Link::to(context, node),
            round_trip: (node != context.local_node()).then(|| peers.round_trip_micros(node)),
        });
        let sources = Mutex::new(sources.collect());
        let stripes = Stripes::new(code, placed.extent.length);
        Ok(Self {
            streams: FragmentStreams::new(fragments.clone(), placed.extent.id, stripes),
            fragments,
            candidates: plan.replica_set.all().to_vec(),
            extent: placed.extent,
            stripes,
            sources,
            purpose,
        })
    }

    /// Creates a reader for rebuilding a fragment.
    pub(super) fn for_rebuild(
        fragments: FragmentSource,
        placed: &PlacedExtent,
        code: Code,
    ) -> Result<Self, BlobError> {
        Self::begin(fragments, placed, code, Purpose::Rebuild)
    }

    /// Makes the reader query `holders` before all other nodes.
    pub(super) fn prefer(&self, holders: &[FragmentClaim]) {
        for source in self.sources.lock().iter_mut() {
            source.fragment =
                holders.iter().find(|it| it.node == source.node).map(|it| it.fragment);
            source.is_deprioritized |= source.fragment.is_none();
        }
    }

    /// Reads a range of data chunks, in order.
    async fn read_data_chunks(&self, chunks: Range<u32>) -> Result<Vec<VerifiedChunk>, BlobError> {
        let stripes = self.stripes.covering(&chunks);
        let positions: Vec<(u32, u8)> = chunks.map(|chunk| self.stripes.locate(chunk)).collect();
        let wanted = positions.iter().map(|(_, fragment)| *fragment).collect();
        let fragments = self.fetch(stripes.clone(), &wanted).await?;
        let found = positions.into_iter().map(|(stripe, fragment)| {
            fragments.get(&fragment)?.get((stripe - stripes.start) as usize).cloned()
        });
        let found: Option<Vec<VerifiedChunk>> = found.collect();
        found.ok_or_else(|| self.unreadable("a chunk is missing".to_owned()))
    }

    /// Reads the chunks of the `wanted` fragments for a range of stripes.
    pub(super) async fn fetch(
        &self,
        stripes: Range<u32>,
        wanted: &SortedSet<u8>,
    ) -> Result<SortedMap<u8, Vec<VerifiedChunk>>, BlobError> {
        let result = self.fetch_window(stripes.clone(), wanted).await;
        if result.is_ok() || stripes.len() < 2 {
            return result;
        }
        // Retry stripe by stripe, because a node with a corrupt chunk in one stripe may have an
        // intact chunk in the next.
        let mut fragments: SortedMap<u8, Vec<VerifiedChunk>> = SortedMap::new();
        for stripe in stripes {
            let found = self.fetch_window(stripe..stripe.saturating_add(1), wanted).await?;
            for (fragment, chunks) in found {
                fragments.entry(fragment).or_default().extend(chunks);
            }
        }
        fragments.retain(|fragment, _| wanted.contains(fragment));
        Ok(fragments)
    }

    async fn fetch_window(
        &self,
        stripes: Range<u32>,
        wanted: &SortedSet<u8>,
    ) -> Result<SortedMap<u8, Vec<VerifiedChunk>>, BlobError> {
        let mut window = Window::new(self.stripes, stripes);
        let mut remaining = self.ordered_sources(wanted);
        let (mut requests, mut responses) = (FuturesUnordered::new(), Responses::default());
        let (clock, mut rounds) = (self.fragments.context.clock(), 1);
        let mut race = self.begin_race(wanted.len() * window.stripes.len(), clock.monotonic());
        loop {
            if wanted.iter().all(|it| window.fragments.contains_key(it)) {
                return Ok(window.fragments);
            }
            if window.fragments.len() >= self.stripes.code.data() {
                self.avoid_overtaken(&race, clock.monotonic());
                let decoded = self.decode(window.clone(), wanted).await;
                // All data chunks were checked against the checksums in the seals, so a decoding
                // mismatch must come from a bad parity fragment.
                if decoded.is_ok() || !window.drop_one_parity(self.stripes) {
                    return decoded;
                }
                let cause = FailureCause::Corrupt("checksum mismatch in decoded data".to_owned());
                responses.reasons.push(self.fragments.context.local_node(), cause);
            }
            while !self.is_enough(&window, &race.pending, wanted)
                && let Some(source) = remaining.pop_front()
            {
                race.pending.push(source);
                let (stripes, need) = (window.stripes.clone(), self.need_for(source, wanted));
                let request = self.streams.read(source.node, source.fragment, stripes, need);
                let asked = clock.monotonic();
                requests.push(request.map(move |response| (source, asked, response)));
            }
            if requests.is_empty() {
                if rounds == READ_ROUNDS {
                    return Err(self.read_error(&responses));
                }
                rounds += 1;
                remaining = self.ordered_sources(wanted);
                continue;
            }
            match self.await_response(requests.next(), &race).await {
                Some(Some((source, asked, response))) => {
                    race.remove(source.node);
                    self.record_response(source.node, &response);
                    responses.record_response(source.node, &response);
                    if let Ok(response) = response {
                        self.record_delivery(&mut race, source, asked..clock.monotonic());
                        window.add(self.stripes, response);
                    }
                }
                Some(None) => {}
                // Query further nodes as if the pending requests had failed, and use whichever
                // responses arrive first.
                None => {
                    race.hedged.get_or_insert(clock.monotonic());
                    race.late.append(&mut race.pending);
                }
            }
        }
    }

    fn begin_race(&self, chunks: usize, started: Monotonic) -> Race {
        let (shortest, longest) = match self.purpose {
            Purpose::Download(_) => (DELAY_MIN, HEDGE_DELAY),
            Purpose::Rebuild => (REBUILD_HEDGE_DELAY, REBUILD_HEDGE_DELAY),
        };
        // A wide window takes longer even if no node is slow.
        let chunks = u32::try_from(chunks).unwrap_or(0);
        let delay = longest.max(HEDGE_DELAY * chunks / self.stripes.narrow_window());
        let (pending, late) = (Vec::new(), Vec::new());
        Race { started, pending, late, hedged: None, delay, delays: (shortest, delay) }
    }

    /// Awaits `response`. Returns `None` if further nodes should be queried.
    async fn await_response<F: Future + Unpin>(
        &self,
        response: F,
        race: &Race,
    ) -> Option<F::Output> {
        let Purpose::Download(load) = &self.purpose else {
            let clock = self.fragments.context.clock();
            return timeout_at(&*clock, deadline_in(&*clock, race.delay), response).await;
        };
        // If k nodes are awaited, none of them stands out, so they also set the standard.
        let are_few = race.pending.len() < self.stripes.code.data();
        let is_awaited = |node| are_few && race.pending.iter().any(|it| it.node == node);
        load.await_response(response, race.delay, || load.tolerated_wait(is_awaited)).await
    }

    /// Adapts the hedge delay to a node that delivered its chunks within `wait`.
    fn record_delivery(&self, race: &mut Race, source: Source, wait: Range<Monotonic>) {
        if let Purpose::Download(load) = &self.purpose {
            load.record_response(source.node, wait.end.since(wait.start));
        }
        // A node in this process says nothing about the time that the network needs.
        if race.pending.iter().chain(&race.late).all(|other| other.link <= source.link) {
            let (shortest, longest) = race.delays;
            race.delay = (wait.end.since(race.started) * HEDGE_FACTOR).clamp(shortest, longest);
        }
    }

    /// Makes this read query the overtaken nodes last. The following reads do so too if the hedge took
    /// less time than the wait before it, which shows that not all nodes are equally busy.
    fn avoid_overtaken(&self, race: &Race, now: Monotonic) {
        let is_clear = race.hedged.is_some_and(|at| now.since(at) < at.since(race.started));
        for source in self.sources.lock().iter_mut() {
            if race.late.iter().any(|it| it.node == source.node) {
                source.is_deprioritized = true;
                if is_clear {
                    self.fragments.context.stragglers.avoid(source.node, now);
                }
            }
        }
    }

    /// Returns whether `wanted` has as many fragments as decoding needs, so that any other fragment
    /// can replace one of them without a further read.
    fn has_whole_stripes(&self, wanted: &SortedSet<u8>) -> bool {
        wanted.len() >= self.stripes.code.data()
    }

    /// Returns the sources in query order. For whole stripes, the fragments in this process come
    /// first. Then follow the nodes that should have a wanted fragment, then the others (nearest
    /// first), and finally those that failed or were slow.
    fn ordered_sources(&self, wanted: &SortedSet<u8>) -> VecDeque<Source> {
        let mut sources = self.sources.lock().clone();
        sources.sort_by_key(|source| {
            let Source { fragment, link, round_trip, .. } = *source;
            let has_it = fragment.is_some_and(|fragment| wanted.contains(&fragment));
            let saves_transfer =
                self.has_whole_stripes(wanted) && link == Link::Memory && fragment.is_some();
            (
                source.is_deprioritized,
                !saves_transfer,
                !has_it,
                fragment.is_none(),
                link,
                round_trip,
            )
        });
        sources.into()
    }

    /// Returns whether local parity may replace `source` once the windows have whole stripes.
    fn need_for(&self, source: Source, wanted: &SortedSet<u8>) -> Need {
        let is_local_parity = |other: &Source| {
            let is_parity = other.fragment.is_some_and(|it| self.stripes.chunk(0, it).is_none());
            is_parity && other.link == Link::Memory && !other.is_deprioritized
        };
        let is_replaceable = source.link == Link::Network
            && !self.has_whole_stripes(wanted)
            && self.sources.lock().iter().any(is_local_parity);
        if is_replaceable { Need::Once } else { Need::Lasting }
    }

    /// Returns whether the received and pending fragments suffice to produce the `wanted`
    /// fragments.
    fn is_enough(&self, window: &Window, pending: &[Source], wanted: &SortedSet<u8>) -> bool {
        let coming = pending.iter().filter_map(|source| source.fragment);
        let available: SortedSet<u8> = coming.chain(window.fragments.keys().copied()).collect();
        let unknown = pending.iter().filter(|source| source.fragment.is_none()).count();
        wanted.is_subset(&available) || available.len() + unknown >= self.stripes.code.data()
    }

    /// Updates a source from its response, for use in later windows.
    fn record_response(&self, node: NodeId, response: &Result<FragmentChunks, SourceError>) {
        let mut sources = self.sources.lock();
        let Some(source) = sources.iter_mut().find(|source| source.node == node) else { return };
        match response {
            Ok(response) => source.fragment = Some(response.fragment),
            Err(SourceError::Absent) => (source.fragment, source.is_deprioritized) = (None, true),
            Err(SourceError::Damaged(_) | SourceError::Failed(_)) => source.is_deprioritized = true,
        }
    }

    /// Decodes the `wanted` fragments from a window that has at least k fragments.
    async fn decode(
        &self,
        window: Window,
        wanted: &SortedSet<u8>,
    ) -> Result<SortedMap<u8, Vec<VerifiedChunk>>, BlobError> {
        invariant!(
            window.fragments.len() >= self.stripes.code.data(),
            "too few fragments to decode"
        );
        probe::sometimes("a fragment is decoded from other fragments");
        let (stripes, wanted) = (self.stripes, wanted.clone());
        let decode = move || window.decoded(stripes, &wanted);
        let tasks = &self.fragments.context.coordinator.context().tasks;
        let decoded = match self.purpose {
            // A large download already runs on a bulk thread, and a small one decodes few chunks.
            Purpose::Download(_) => Some(decode()),
            Purpose::Rebuild => blocking(tasks, decode).await,
        };
        let decoded = decoded.unwrap_or_else(|| Err("the node is shutting down".to_owned()));
        decoded.map_err(|reason| self.unreadable(reason))
    }

    /// Queries every source for its fragment number. A node that does not respond maps to an error.
    pub(super) async fn query_fragment_numbers(
        &self,
    ) -> SortedMap<NodeId, Result<Option<u8>, String>> {
        let nodes: Vec<NodeId> = self.sources.lock().iter().map(|source| source.node).collect();
        let requests = nodes.into_iter().map(|node| async move {
            (node, query_fragment(&self.fragments.context, node, self.extent.id, None).await)
        });
        let responses: SortedMap<NodeId, _> = join_all(requests).await.into_iter().collect();
        for source in self.sources.lock().iter_mut() {
            match responses.get(&source.node) {
                Some(Ok(Some(fragment))) => source.fragment = Some(*fragment),
                Some(Ok(None)) => (source.fragment, source.is_deprioritized) = (None, true),
                Some(Err(_)) | None => source.is_deprioritized = true,
            }
        }
        responses
    }

    /// Builds the error for a failed read. It is `Nowhere` if every candidate node gave a definite
    /// response, and `Unreadable` otherwise.
    fn read_error(&self, responses: &Responses) -> BlobError {
        let reason = responses.reasons.render(&self.fragments.context.coordinator.peers().names());
        match self.candidates.iter().all(|node| responses.responded.contains(node)) {
            true => BlobError::Nowhere { extent: self.extent.id, reason },
            false => self.unreadable(reason),
        }
    }

    pub(super) fn unreadable(&self, reason: String) -> BlobError {
        BlobError::Unreadable { extent: self.extent.id, reason }
    }
}

impl Race {
    fn remove(&mut self, node: NodeId) {
        self.pending.retain(|source| source.node != node);
        self.late.retain(|source| source.node != node);
    }
}

/// The responses of the nodes that were queried for chunks.
#[derive(Default)]
struct Responses {
    reasons: ReplicaFailures,
    /// Nodes that gave a definite response, including a report that the fragment is absent or
    /// corrupt.
    responded: SortedSet<NodeId>,
}

impl Responses {
    fn record_response(&mut self, node: NodeId, response: &Result<FragmentChunks, SourceError>) {
        let cause = match response {
            Ok(_) => None,
            Err(SourceError::Absent) => Some(FailureCause::Failed("fragment not found".to_owned())),
            Err(SourceError::Damaged(_)) => Some(FailureCause::Corrupt("corrupt chunk".to_owned())),
            Err(SourceError::Failed(cause)) => {
                self.reasons.push(node, FailureCause::Failed(cause.clone()));
                return;
            }
        };
        self.responded.insert(node);
        if let Some(cause) = cause {
            self.reasons.push(node, cause);
        }
    }
}

impl Window {
    /// Creates a window for `stripes`. Fragments that have no chunk in these stripes count as
    /// already received.
    fn new(geometry: Stripes, stripes: Range<u32>) -> Self {
        let is_empty = |fragment: &u8| geometry.chunks(*fragment) <= stripes.start;
        let empty = geometry.fragments().filter(is_empty).map(|fragment| (fragment, Vec::new()));
        Self { fragments: empty.collect(), stripes, checksums: Vec::new() }
    }

    /// Adds a node's response if it is complete and matches the checksums in the seal.
    fn add(&mut self, geometry: Stripes, response: FragmentChunks) {
        let end = geometry.chunks(response.fragment).min(self.stripes.end);
        let lengths =
            (self.stripes.start..end).map(|at| geometry.chunk_length(at, response.fragment));
        let is_complete = lengths.eq(response.chunks.iter().map(|(_, chunk)| chunk.len()));
        let matches_seal = |(index, (crc, _)): (usize, &VerifiedChunk)| {
            let position = geometry
                .chunk(0, response.fragment)
                .map(|at| index * geometry.code.data() + at as usize);
            position.is_none_or(|position| response.checksums.get(position) == Some(crc))
        };
        if is_complete && response.chunks.iter().enumerate().all(matches_seal) {
            self.fragments.insert(response.fragment, response.chunks);
            self.checksums = response.checksums;
        }
    }

    /// Removes one parity fragment. Returns false if the window has none.
    fn drop_one_parity(&mut self, geometry: Stripes) -> bool {
        let parity = self.fragments.keys().copied().find(|it| geometry.chunk(0, *it).is_none());
        parity.is_some_and(|parity| self.fragments.remove(&parity).is_some())
    }

    /// Returns the fragments of the window together with the `wanted` ones that it lacks.
    fn decoded(
        mut self,
        geometry: Stripes,
        wanted: &SortedSet<u8>,
    ) -> Result<SortedMap<u8, Vec<VerifiedChunk>>, String> {
        // The seals have no checksums of parity chunks. A parity chunk is correct if all data chunks
        // of its stripe are.
        let is_data = |fragment: &u8| geometry.chunk(0, *fragment).is_some();
        let wants_parity = !wanted.iter().all(is_data);
        let is_needed = |it: &u8| wanted.contains(it) || (wants_parity && is_data(it));
        let missing = geometry.fragments().filter(|it| !self.fragments.contains_key(it));
        let missing: Vec<u8> = missing.filter(is_needed).collect();
        let mut decoded: SortedMap<u8, Vec<VerifiedChunk>> = SortedMap::new();
        for (index, stripe) in self.stripes.clone().enumerate() {
            let chunk = |fragment: u8| Some(self.fragments.get(&fragment)?.get(index)?.1.clone());
            let stored = |it| (chunk(it), geometry.chunk_length(stripe, it));
            let (chunks, lengths): (Vec<Option<Bytes>>, Vec<usize>) =
                geometry.fragments().map(stored).unzip();
            let positions: Vec<usize> = missing.iter().map(|it| usize::from(*it) - 1).collect();
            let found = reconstruct_chunks(geometry.code, &chunks, &lengths, &positions);
            let found = missing.iter().zip(found.map_err(|error| error.to_string())?);
            for (&fragment, chunk) in found.filter(|(_, chunk)| !chunk.is_empty()) {
                let (crc, first) = (Crc32c::of(&chunk), index * geometry.code.data());
                let at = geometry.chunk(0, fragment).map(|at| first + at as usize);
                if at.is_some_and(|at| self.checksums.get(at) != Some(&crc)) {
                    return Err(format!("checksum mismatch in decoded stripe {stripe}"));
                }
                decoded.entry(fragment).or_default().push((crc, chunk));
            }
        }
        self.fragments.extend(decoded);
        Ok(self.fragments)
    }
}
