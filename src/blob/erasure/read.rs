//! The read path for erasure-coded extents. Chunks are read directly if their nodes are available,
//! and are otherwise decoded from other fragments.
//!
//! Client reads and fragment rebuilds make the same kind of request: some fragments of a few
//! stripes. The nodes that store those fragments are queried first. As soon as one of them fails or
//! is slow, further nodes are queried until k fragments are available.

use std::collections::VecDeque;
use std::ops::Range;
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
use crate::replica_stream::SourceError;
use crate::sink::{PlacedExtent, ReadProgress, Sink};
use crate::wire::FragmentClaim;
use quorate_base::codec::Crc32c;
use quorate_base::env::{blocking, deadline_in, probe, timeout_at};
use quorate_base::types::{
    Code, FailureCause, NodeId, ReplicaFailures, SortedMap, SortedSet, invariant,
};

use super::reed_solomon::reconstruct_stripe;
use super::source::{FragmentSource, VerifiedChunk};
use super::streams::{FragmentChunks, FragmentStreams};
use super::stripes::Stripes;
use super::windows::WINDOWS_IN_FLIGHT_MAX;

/// How long to wait for a narrow window before further nodes are also queried.
const HEDGE_DELAY: Duration = Duration::from_millis(300);

/// The wait for the remaining nodes, as a multiple of the time that another peer took to respond.
const HEDGE_FACTOR: u32 = 3;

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
    /// The shortest and the longest hedge delay.
    hedge_delays: (Duration, Duration),
}

/// Sends a range of an erasure-coded extent to `sink`. Returns false if the sink stops accepting
/// chunks.
pub(crate) async fn deliver_erasure_coded(
    fragments: FragmentSource,
    placed: &PlacedExtent,
    code: Code,
    range: Range<u64>,
    sink: &mut Sink<'_>,
) -> Result<bool, BlobError> {
    let mut reader = ErasureReader::begin(fragments, placed, code)?;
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
    ) -> Result<Self, BlobError> {
        let context = &fragments.context;
        let plan = context.plan(&placed.routing, code.fragments())?;
        let now = context.clock().monotonic();
        let is_deprioritized =
            |node| !context.coordinator.is_live(node) || context.stragglers.avoids(node, now);
        let replicas = (1..).zip(&plan.owners).map(|(position, node)| (*node, Some(position)));
        let others =
            context.secondary_sources(&plan, code.fragments()).into_iter().map(|node| (node, None));
        let sources = replicas.chain(others);
        let sources = sources.map(|(node, fragment)| Source {
            node,
            fragment,
            is_deprioritized: is_deprioritized(node),
        });
        let sources = Mutex::new(sources.collect());
        let stripes = Stripes::new(code, placed.extent.length);
        Ok(Self {
            streams: FragmentStreams::new(fragments.clone(), placed.extent.id, stripes),
            fragments,
            candidates: plan.keepers.all().to_vec(),
            extent: placed.extent,
            stripes,
            sources,
            hedge_delays: (DELAY_MIN, HEDGE_DELAY),
        })
    }

    /// Creates a reader for rebuilding a fragment.
    pub(super) fn for_rebuild(
        fragments: FragmentSource,
        placed: &PlacedExtent,
        code: Code,
    ) -> Result<Self, BlobError> {
        let hedge_delays = (REBUILD_HEDGE_DELAY, REBUILD_HEDGE_DELAY);
        Ok(Self { hedge_delays, ..Self::begin(fragments, placed, code)? })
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
        let mut pending: Vec<Source> = Vec::new();
        let (mut requests, mut responses) = (FuturesUnordered::new(), Responses::default());
        let (clock, (shortest, longest)) = (self.fragments.context.clock(), self.hedge_delays);
        // A wide window takes longer even if no node is slow.
        let chunks = u32::try_from(wanted.len() * window.stripes.len()).unwrap_or(0);
        let longest = longest.max(HEDGE_DELAY * chunks / self.stripes.narrow_window());
        let (mut rounds, mut delay, started) = (1, longest, clock.monotonic());
        let mut late: Vec<Source> = Vec::new();
        loop {
            if wanted.iter().all(|it| window.fragments.contains_key(it)) {
                return Ok(window.fragments);
            }
            if window.fragments.len() >= self.stripes.code.data() {
                self.avoid(&late);
                let decoded = self.decode(window.clone(), wanted).await;
                // All data chunks were checked against the checksums in the seals, so a decoding
                // mismatch must come from a bad parity fragment.
                if decoded.is_ok() || !window.drop_one_parity(self.stripes) {
                    return decoded;
                }
                let cause = FailureCause::Corrupt("checksum mismatch in decoded data".to_owned());
                responses.reasons.push(self.fragments.context.local_node(), cause);
            }
            while !self.is_enough(&window, &pending, wanted)
                && let Some(source) = remaining.pop_front()
            {
                pending.push(source);
                let request =
                    self.streams.read(source.node, source.fragment, window.stripes.clone());
                requests.push(request.map(move |response| (source.node, response)));
            }
            if requests.is_empty() {
                if rounds == READ_ROUNDS {
                    return Err(self.read_error(&responses));
                }
                rounds += 1;
                remaining = self.ordered_sources(wanted);
                continue;
            }
            match timeout_at(&*clock, deadline_in(&*clock, delay), requests.next()).await {
                Some(Some((node, response))) => {
                    pending.retain(|source| source.node != node);
                    late.retain(|source| source.node != node);
                    if response.is_ok() && node != self.fragments.context.local_node() {
                        delay = (clock.monotonic().since(started) * HEDGE_FACTOR)
                            .clamp(shortest, longest);
                    }
                    self.record_response(node, &response);
                    responses.record_response(node, &response);
                    if let Ok(response) = response {
                        window.add(self.stripes, response);
                    }
                }
                Some(None) => {}
                // Query further nodes as if the pending requests had failed, and use whichever
                // responses arrive first.
                None => late.append(&mut pending),
            }
        }
    }

    /// Makes this read and the following ones query the `overtaken` nodes last.
    fn avoid(&self, overtaken: &[Source]) {
        let context = &self.fragments.context;
        for source in self.sources.lock().iter_mut() {
            if overtaken.iter().any(|it| it.node == source.node) {
                source.is_deprioritized = true;
                context.stragglers.avoid(source.node, context.clock().monotonic());
            }
        }
    }

    /// Returns the sources in query order: first those that should have a wanted fragment, then the
    /// others (nearest first), and finally those that failed or were slow.
    fn ordered_sources(&self, wanted: &SortedSet<u8>) -> VecDeque<Source> {
        let mut sources = self.sources.lock().clone();
        let (peers, me) =
            (self.fragments.context.coordinator.peers(), self.fragments.context.local_node());
        sources.sort_by_key(|source| {
            let has_it = source.fragment.is_some_and(|fragment| wanted.contains(&fragment));
            let far = source.node != me;
            let micros = if far { peers.round_trip_micros(source.node) } else { 0 };
            (source.is_deprioritized, !has_it, source.fragment.is_none(), far, micros)
        });
        sources.into()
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
        let decoded = blocking(tasks, decode).await;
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

    fn decoded(
        self,
        geometry: Stripes,
        wanted: &SortedSet<u8>,
    ) -> Result<SortedMap<u8, Vec<VerifiedChunk>>, String> {
        let mut decoded: SortedMap<u8, Vec<VerifiedChunk>> = SortedMap::new();
        for (index, stripe) in self.stripes.clone().enumerate() {
            let chunk = |fragment: u8| Some(self.fragments.get(&fragment)?.get(index)?.1.clone());
            let chunks: Vec<Option<Bytes>> = geometry.fragments().map(chunk).collect();
            let lengths =
                geometry.fragments().map(|fragment| geometry.chunk_length(stripe, fragment));
            let stripe_chunks =
                reconstruct_stripe(geometry.code, &chunks, &lengths.collect::<Vec<_>>());
            let stripe_chunks = stripe_chunks.map_err(|error| error.to_string())?;
            let first = index * geometry.code.data();
            for (fragment, chunk) in geometry.fragments().zip(stripe_chunks) {
                let crc = Crc32c::of(&chunk);
                let at = geometry.chunk(0, fragment).map(|at| first + at as usize);
                // The parity is correct if all data chunks are correct.
                let is_valid = at.is_none_or(|at| self.checksums.get(at) == Some(&crc));
                if !is_valid && !chunk.is_empty() {
                    return Err(format!("checksum mismatch in decoded stripe {stripe}"));
                }
                if wanted.contains(&fragment) && !chunk.is_empty() {
                    decoded.entry(fragment).or_default().push((crc, chunk));
                }
            }
        }
        Ok(decoded)
    }
}
