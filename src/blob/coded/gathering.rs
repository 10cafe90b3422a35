//! The read path for erasure-coded extents. Chunks are read directly if their nodes are available,
//! and are otherwise decoded from other fragments.
//!
//! Client reads and fragment rebuilds make the same kind of request: some fragments of a few
//! stripes. The nodes that store those fragments are queried first. As soon as one of them fails or
//! is slow, further nodes are queried until k fragments are available.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::blob::error::BlobError;
use crate::blob::extent::ExtentRef;
use crate::blob::peer_query::query_fragment;
use crate::blob::sink::{Placed, Progress, Sink};
use crate::codec::Crc32c;
use crate::env::{TaskHandle, blocking, deadline_in, probe, timeout_at};
use crate::membership::Liveness;
use crate::types::{Code, FailureCause, NodeId, ReplicaFailures};

use super::coder::rebuilt;
use super::serving::{Checked, FragmentSource, Sent, Unsent};
use super::stripes::Stripes;

/// Number of data chunks requested together. Each node receives one request for its chunks in the
/// window.
const WINDOW_CHUNKS: usize = 8;

/// Maximum number of windows in flight.
const WINDOWS: usize = 2;

/// How long to wait for a response before further nodes are also queried.
const SLOW: Duration = Duration::from_millis(300);

/// Number of times that every node is tried before a read fails.
const ROUNDS: usize = 2;

/// A node that may store a fragment.
#[derive(Clone, Copy, Debug)]
struct Source {
    node: NodeId,
    /// The node's fragment number, which is guessed from its position until it responds.
    fragment: Option<u8>,
    /// Whether the node failed or was slow. Such nodes are queried last.
    is_poor: bool,
}

/// The fragments received so far for a range of stripes.
#[derive(Clone)]
struct Window {
    stripes: Range<u32>,
    fragments: BTreeMap<u8, Vec<Checked>>,
    checksums: Vec<Crc32c>,
}

/// A reader for the fragments of one extent.
pub(super) struct Gathering {
    fragments: FragmentSource,
    /// All nodes that may store a fragment.
    keepers: Vec<NodeId>,
    extent: ExtentRef,
    pub(super) stripes: Stripes,
    sources: Mutex<Vec<Source>>,
}

/// Sends a range of an erasure-coded extent to `sink`. Returns false if the sink stops accepting
/// chunks.
pub(in crate::blob) async fn deliver_coded(
    fragments: FragmentSource,
    placed: &Placed,
    code: Code,
    range: Range<u64>,
    sink: &mut Sink<'_>,
) -> Result<bool, BlobError> {
    let gathering = Arc::new(Gathering::begin(fragments, placed, code)?);
    let mut progress = Progress::new(placed.extent, range);
    let (mut unasked, mut ahead) = (progress.chunks(), VecDeque::new());
    loop {
        while ahead.len() < WINDOWS && !unasked.is_empty() {
            let end = window_end(code, unasked.start).min(unasked.end);
            let room = sink.room(if ahead.is_empty() { end - unasked.start } else { 0 }).await;
            let until = progress.chunks().start.saturating_add(room).min(end);
            // A partial window is requested only if no other window is in flight.
            if until < end && !ahead.is_empty() {
                break;
            }
            ahead.push_back(gathering.begin_window(unasked.start..until));
            unasked.start = until;
        }
        let Some((data, _task)) = ahead.pop_front() else { return Ok(true) };
        let stopping = || gathering.unreadable("the node is shutting down".to_owned());
        for chunk in data.await.map_err(|_| stopping())?? {
            let passed = progress.pass(chunk, sink).await;
            if !passed.map_err(|reason| gathering.unreadable(reason))? {
                return Ok(false);
            }
        }
    }
}

/// Returns the number of stripes in a window.
fn window_stripes(code: Code) -> u32 {
    u32::try_from(WINDOW_CHUNKS / code.data()).unwrap_or(1).max(1)
}

/// Returns the first chunk after the window that contains `chunk`.
fn window_end(code: Code, chunk: u32) -> u32 {
    let chunks = window_stripes(code) * u32::try_from(code.data()).unwrap_or(1);
    (chunk / chunks + 1).saturating_mul(chunks)
}

/// Splits `stripes` into windows.
pub(super) fn windows(code: Code, stripes: Range<u32>) -> Vec<Range<u32>> {
    let step = window_stripes(code);
    let begin = (stripes.start..stripes.end).step_by(step as usize);
    begin.map(|first| first..first.saturating_add(step).min(stripes.end)).collect()
}

impl Gathering {
    pub(super) fn begin(
        fragments: FragmentSource,
        placed: &Placed,
        code: Code,
    ) -> Result<Self, BlobError> {
        let context = &fragments.context;
        let plan = context.plan(&placed.routing, code.fragments())?;
        let peers = context.coordinator.peers();
        let is_poor = |node| node != context.me() && peers.liveness(node) == Liveness::Down;
        let owners = (1..).zip(&plan.owners).map(|(place, node)| (*node, Some(place)));
        let others = context.others(&plan, code.fragments()).into_iter().map(|node| (node, None));
        let sources = owners.chain(others);
        let sources =
            sources.map(|(node, fragment)| Source { node, fragment, is_poor: is_poor(node) });
        let sources = Mutex::new(sources.collect());
        Ok(Self {
            fragments,
            keepers: plan.keepers.all().to_vec(),
            extent: placed.extent,
            stripes: Stripes::new(code, placed.extent.length),
            sources,
        })
    }

    /// Spawns a task that runs [`Gathering::data`]. The task reads regardless of the client's
    /// progress, because unread data in a stream would block other transfers.
    fn begin_window(
        self: &Arc<Self>,
        chunks: Range<u32>,
    ) -> (oneshot::Receiver<Result<Vec<Checked>, BlobError>>, TaskHandle) {
        let (tell, told) = oneshot::channel();
        let gathering = Arc::clone(self);
        // The send fails only if the read was cancelled.
        let work = async move { drop(tell.send(gathering.data(chunks).await)) };
        (told, self.fragments.context.coordinator.site().tasks.spawn_bulk("stripes", work.boxed()))
    }

    /// Reads a range of data chunks, in order.
    async fn data(&self, chunks: Range<u32>) -> Result<Vec<Checked>, BlobError> {
        let stripes = self.stripes.around(&chunks);
        let places: Vec<(u32, u8)> = chunks.map(|chunk| self.stripes.place(chunk)).collect();
        let wanted = places.iter().map(|(_, fragment)| *fragment).collect();
        let fragments = self.fetch(stripes.clone(), &wanted).await?;
        let found = places.into_iter().map(|(stripe, fragment)| {
            fragments.get(&fragment)?.get((stripe - stripes.start) as usize).cloned()
        });
        let found: Option<Vec<Checked>> = found.collect();
        found.ok_or_else(|| self.unreadable("a chunk is missing".to_owned()))
    }

    /// Reads the chunks of the `wanted` fragments for a range of stripes.
    pub(super) async fn fetch(
        &self,
        stripes: Range<u32>,
        wanted: &BTreeSet<u8>,
    ) -> Result<BTreeMap<u8, Vec<Checked>>, BlobError> {
        let together = self.fetch_together(stripes.clone(), wanted).await;
        if together.is_ok() || stripes.len() < 2 {
            return together;
        }
        // Retry stripe by stripe, because a node with a corrupt chunk in one stripe may have an
        // intact chunk in the next.
        let mut fragments: BTreeMap<u8, Vec<Checked>> = BTreeMap::new();
        for stripe in stripes {
            let found = self.fetch_together(stripe..stripe.saturating_add(1), wanted).await?;
            for (fragment, chunks) in found {
                fragments.entry(fragment).or_default().extend(chunks);
            }
        }
        fragments.retain(|fragment, _| wanted.contains(fragment));
        Ok(fragments)
    }

    async fn fetch_together(
        &self,
        stripes: Range<u32>,
        wanted: &BTreeSet<u8>,
    ) -> Result<BTreeMap<u8, Vec<Checked>>, BlobError> {
        let mut window = Window::new(self.stripes, stripes);
        let mut left = self.in_order(wanted);
        let mut awaited: Vec<Source> = Vec::new();
        let (mut asked, mut answers) = (FuturesUnordered::new(), Answers::default());
        let mut rounds = 1;
        let clock = Arc::clone(&self.fragments.context.coordinator.site().clock);
        loop {
            if wanted.iter().all(|it| window.fragments.contains_key(it)) {
                return Ok(window.fragments);
            }
            if window.fragments.len() >= self.stripes.code.data() {
                let decoded = self.decode(window.clone(), wanted).await;
                // All data chunks were checked against the checksums in the seals, so a decoding
                // mismatch must come from a bad parity fragment.
                if decoded.is_ok() || !window.leave_parity_out(self.stripes) {
                    return decoded;
                }
                let cause = FailureCause::Corrupt("checksum mismatch in decoded data".to_owned());
                answers.reasons.push(self.fragments.context.me(), cause);
            }
            while !self.is_enough(&window, &awaited, wanted)
                && let Some(source) = left.pop_front()
            {
                awaited.push(source);
                let ask =
                    self.fragments.fragment_of(source.node, self.extent, window.stripes.clone());
                asked.push(ask.map(move |sent| (source.node, sent)));
            }
            if asked.is_empty() {
                if rounds == ROUNDS {
                    return Err(self.failed(&answers));
                }
                rounds += 1;
                left = self.in_order(wanted);
                continue;
            }
            match timeout_at(&*clock, deadline_in(&*clock, SLOW), asked.next()).await {
                Some(Some((node, sent))) => {
                    awaited.retain(|source| source.node != node);
                    self.note(node, &sent);
                    answers.note(node, &sent);
                    if let Ok(sent) = sent {
                        window.add(self.stripes, sent);
                    }
                }
                Some(None) => {}
                // Query further nodes as if the pending ones had failed, and use whichever
                // responses arrive first.
                None => {
                    let mut sources = self.sources.lock();
                    let is_slow = |node| awaited.iter().any(|source| source.node == node);
                    sources.iter_mut().for_each(|it| it.is_poor |= is_slow(it.node));
                    drop(sources);
                    awaited.clear();
                }
            }
        }
    }

    /// Returns the sources in query order: first those that should have a wanted fragment, then the
    /// others (nearest first), and finally those that failed or were slow.
    fn in_order(&self, wanted: &BTreeSet<u8>) -> VecDeque<Source> {
        let mut sources = self.sources.lock().clone();
        let (peers, me) = (self.fragments.context.coordinator.peers(), self.fragments.context.me());
        sources.sort_by_key(|source| {
            let has_it = source.fragment.is_some_and(|fragment| wanted.contains(&fragment));
            let far = source.node != me;
            let micros = if far { peers.round_trip_micros(source.node) } else { 0 };
            (source.is_poor, !has_it, source.fragment.is_none(), far, micros)
        });
        sources.into()
    }

    /// Returns whether the received and pending fragments suffice to produce the `wanted`
    /// fragments.
    fn is_enough(&self, window: &Window, awaited: &[Source], wanted: &BTreeSet<u8>) -> bool {
        let coming = awaited.iter().filter_map(|source| source.fragment);
        let all: BTreeSet<u8> = coming.chain(window.fragments.keys().copied()).collect();
        let unknown = awaited.iter().filter(|source| source.fragment.is_none()).count();
        wanted.is_subset(&all) || all.len() + unknown >= self.stripes.code.data()
    }

    /// Updates a source from its response, for use in later windows.
    fn note(&self, node: NodeId, sent: &Result<Sent, Unsent>) {
        let mut sources = self.sources.lock();
        let Some(source) = sources.iter_mut().find(|source| source.node == node) else { return };
        match sent {
            Ok(sent) => source.fragment = Some(sent.fragment),
            Err(Unsent::Absent) => (source.fragment, source.is_poor) = (None, true),
            Err(Unsent::Damaged | Unsent::Failed(_)) => source.is_poor = true,
        }
    }

    /// Decodes the `wanted` fragments from a window that has at least k fragments.
    async fn decode(
        &self,
        window: Window,
        wanted: &BTreeSet<u8>,
    ) -> Result<BTreeMap<u8, Vec<Checked>>, BlobError> {
        probe::sometimes("a fragment is decoded from other fragments");
        let (stripes, wanted) = (self.stripes, wanted.clone());
        let decode = move || window.decoded(stripes, &wanted);
        let tasks = &self.fragments.context.coordinator.site().tasks;
        let decoded = blocking(tasks, decode).await;
        let decoded = decoded.unwrap_or_else(|| Err("the node is shutting down".to_owned()));
        decoded.map_err(|reason| self.unreadable(reason))
    }

    /// Queries every source for its fragment number. A node that does not respond maps to an error.
    pub(super) async fn holders(&self) -> BTreeMap<NodeId, Result<Option<u8>, String>> {
        let nodes: Vec<NodeId> = self.sources.lock().iter().map(|source| source.node).collect();
        let asked = nodes.into_iter().map(|node| async move {
            (node, query_fragment(&self.fragments.context, node, self.extent.id, None).await)
        });
        let told: BTreeMap<NodeId, _> = join_all(asked).await.into_iter().collect();
        for source in self.sources.lock().iter_mut() {
            match told.get(&source.node) {
                Some(Ok(Some(fragment))) => source.fragment = Some(*fragment),
                Some(Ok(None)) => (source.fragment, source.is_poor) = (None, true),
                Some(Err(_)) | None => source.is_poor = true,
            }
        }
        told
    }

    /// Builds the error for a failed read. It is `Nowhere` if every candidate node gave a definite
    /// response, and `Unreadable` otherwise.
    fn failed(&self, answers: &Answers) -> BlobError {
        let reason = answers.reasons.render(&self.fragments.context.coordinator.peers().names());
        match self.keepers.iter().all(|node| answers.told.contains(node)) {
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
struct Answers {
    reasons: ReplicaFailures,
    /// Nodes that gave a definite response, including a report that the fragment is absent or
    /// corrupt.
    told: BTreeSet<NodeId>,
}

impl Answers {
    fn note(&mut self, node: NodeId, sent: &Result<Sent, Unsent>) {
        let cause = match sent {
            Ok(_) => None,
            Err(Unsent::Absent) => Some(FailureCause::Failed("fragment not found".to_owned())),
            Err(Unsent::Damaged) => Some(FailureCause::Corrupt("corrupt chunk".to_owned())),
            Err(Unsent::Failed(why)) => {
                self.reasons.push(node, FailureCause::Failed(why.clone()));
                return;
            }
        };
        self.told.insert(node);
        if let Some(cause) = cause {
            self.reasons.push(node, cause);
        }
    }
}

impl Window {
    /// Creates a window for `stripes`. Fragments that have no chunk in these stripes count as
    /// already received.
    fn new(all: Stripes, stripes: Range<u32>) -> Self {
        let is_empty = |fragment: &u8| all.chunks(*fragment) <= stripes.start;
        let empty = all.fragments().filter(is_empty).map(|fragment| (fragment, Vec::new()));
        Self { fragments: empty.collect(), stripes, checksums: Vec::new() }
    }

    /// Adds a node's response if it is complete and matches the checksums in the seal.
    fn add(&mut self, all: Stripes, sent: Sent) {
        let end = all.chunks(sent.fragment).min(self.stripes.end);
        let lengths = (self.stripes.start..end).map(|at| all.chunk_length(at, sent.fragment));
        let is_whole = lengths.eq(sent.chunks.iter().map(|(_, chunk)| chunk.len()));
        let is_sealed = |(index, (crc, _)): (usize, &Checked)| {
            let place = all.chunk(0, sent.fragment).map(|at| index * all.code.data() + at as usize);
            place.is_none_or(|place| sent.checksums.get(place) == Some(crc))
        };
        if is_whole && sent.chunks.iter().enumerate().all(is_sealed) {
            self.fragments.insert(sent.fragment, sent.chunks);
            self.checksums = sent.checksums;
        }
    }

    /// Removes one parity fragment. Returns false if the window has none.
    fn leave_parity_out(&mut self, all: Stripes) -> bool {
        let parity = self.fragments.keys().copied().find(|it| all.chunk(0, *it).is_none());
        parity.is_some_and(|parity| self.fragments.remove(&parity).is_some())
    }

    fn decoded(
        self,
        all: Stripes,
        wanted: &BTreeSet<u8>,
    ) -> Result<BTreeMap<u8, Vec<Checked>>, String> {
        let mut decoded: BTreeMap<u8, Vec<Checked>> = BTreeMap::new();
        for (index, stripe) in self.stripes.clone().enumerate() {
            let chunk = |fragment: u8| Some(self.fragments.get(&fragment)?.get(index)?.1.clone());
            let chunks: Vec<Option<Bytes>> = all.fragments().map(chunk).collect();
            let lengths = all.fragments().map(|fragment| all.chunk_length(stripe, fragment));
            let whole = rebuilt(all.code, &chunks, &lengths.collect::<Vec<_>>());
            let whole = whole.map_err(|error| error.to_string())?;
            let first = index * all.code.data();
            for (fragment, chunk) in all.fragments().zip(whole) {
                let crc = Crc32c::of(&chunk);
                let at = all.chunk(0, fragment).map(|at| first + at as usize);
                // The parity is correct if all data chunks are correct.
                let is_right = at.is_none_or(|at| self.checksums.get(at) == Some(&crc));
                if !is_right && !chunk.is_empty() {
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
