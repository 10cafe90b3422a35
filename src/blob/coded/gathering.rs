//! Chunks of coded extents, from whoever has them: as they are if their owners are there, else decoded from others.
//!
//! Readers, and nodes that lack a fragment, ask for the same thing: some fragments of a few stripes. Those that have them
//! are asked first. As soon as one of them fails, or is slow, others are asked too, until there are as many as data has.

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
use crate::types::{Code, NodeId};

use super::coder::rebuilt;
use super::serving::{Checked, FragmentSource, Sent, Unsent};
use super::stripes::Stripes;

/// Chunks of data that are asked for together: those of one node in one request.
const WINDOW_CHUNKS: usize = 8;

/// Windows on their way at once.
const WINDOWS: usize = 2;

/// A node that has not answered for so long is slow: others are asked too.
const SLOW: Duration = Duration::from_millis(300);

/// Times that all nodes are asked before a read gives up.
const ROUNDS: usize = 2;

/// A node that may have a fragment.
#[derive(Clone, Copy, Debug)]
struct Source {
    node: NodeId,
    /// The fragment that it has: guessed by its place until it told.
    fragment: Option<u8>,
    /// It failed, or was slow: it is asked last.
    is_poor: bool,
}

/// Some fragments of a few stripes, on their way here.
#[derive(Clone)]
struct Window {
    stripes: Range<u32>,
    fragments: BTreeMap<u8, Vec<Checked>>,
    checksums: Vec<Crc32c>,
}

/// An extent whose fragments are asked for.
pub(super) struct Gathering {
    fragments: FragmentSource,
    /// All nodes that may have a fragment.
    keepers: Vec<NodeId>,
    extent: ExtentRef,
    pub(super) stripes: Stripes,
    sources: Mutex<Vec<Source>>,
}

/// Delivers a part of a coded extent; false if the sink takes no more.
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
            // Part of a window is asked for only if the client would have nothing else.
            if until < end && !ahead.is_empty() {
                break;
            }
            ahead.push_back(gathering.begin_window(unasked.start..until));
            unasked.start = until;
        }
        let Some((data, _task)) = ahead.pop_front() else { return Ok(true) };
        let stopping = || gathering.unreadable("the node stops".to_owned());
        for chunk in data.await.map_err(|_| stopping())?? {
            let passed = progress.pass(chunk, sink).await;
            if !passed.map_err(|reason| gathering.unreadable(reason))? {
                return Ok(false);
            }
        }
    }
}

/// Stripes that are asked for together.
fn window_stripes(code: Code) -> u32 {
    u32::try_from(WINDOW_CHUNKS / code.data()).unwrap_or(1).max(1)
}

/// The first chunk behind the window that `chunk` lies in.
fn window_end(code: Code, chunk: u32) -> u32 {
    let chunks = window_stripes(code) * u32::try_from(code.data()).unwrap_or(1);
    (chunk / chunks + 1).saturating_mul(chunks)
}

/// These stripes, as many at once as are asked for together.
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

    /// Begins to fetch what [`Gathering::data`] returns. It is read whatever the client does: what waits in streams is in
    /// the way of all other transfers.
    fn begin_window(
        self: &Arc<Self>,
        chunks: Range<u32>,
    ) -> (oneshot::Receiver<Result<Vec<Checked>, BlobError>>, TaskHandle) {
        let (tell, told) = oneshot::channel();
        let gathering = Arc::clone(self);
        // The reader may be gone; then nobody wants it.
        let work = async move { drop(tell.send(gathering.data(chunks).await)) };
        (told, self.fragments.context.coordinator.site().tasks.spawn_bulk("stripes", work.boxed()))
    }

    /// These chunks of data, in order.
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

    /// The chunks of the `wanted` fragments in some stripes.
    pub(super) async fn fetch(
        &self,
        stripes: Range<u32>,
        wanted: &BTreeSet<u8>,
    ) -> Result<BTreeMap<u8, Vec<Checked>>, BlobError> {
        let together = self.fetch_together(stripes.clone(), wanted).await;
        if together.is_ok() || stripes.len() < 2 {
            return together;
        }
        // A node whose chunk of one stripe is damaged may have that of the next.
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
                // All data was compared with the seals' checksums, so it is the parity that is not what it should be.
                if decoded.is_ok() || !window.leave_parity_out(self.stripes) {
                    return decoded;
                }
                answers.reasons.push("what was rebuilt fails its check".to_owned());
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
                // Others are asked as if these had failed; whoever comes first is taken.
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

    /// Who is asked, in order: those that should have what is wanted, then the others, nearest first, then those that
    /// were no good.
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

    /// Whether what is here and what is awaited brings what is wanted.
    fn is_enough(&self, window: &Window, awaited: &[Source], wanted: &BTreeSet<u8>) -> bool {
        let coming = awaited.iter().filter_map(|source| source.fragment);
        let all: BTreeSet<u8> = coming.chain(window.fragments.keys().copied()).collect();
        let unknown = awaited.iter().filter(|source| source.fragment.is_none()).count();
        wanted.is_subset(&all) || all.len() + unknown >= self.stripes.code.data()
    }

    /// Remembers what a node has, for the next stripes.
    fn note(&self, node: NodeId, sent: &Result<Sent, Unsent>) {
        let mut sources = self.sources.lock();
        let Some(source) = sources.iter_mut().find(|source| source.node == node) else { return };
        match sent {
            Ok(sent) => source.fragment = Some(sent.fragment),
            Err(Unsent::Absent) => (source.fragment, source.is_poor) = (None, true),
            Err(Unsent::Damaged | Unsent::Failed(_)) => source.is_poor = true,
        }
    }

    /// Rebuilds what is wanted of a window that has as many fragments as data has.
    async fn decode(
        &self,
        window: Window,
        wanted: &BTreeSet<u8>,
    ) -> Result<BTreeMap<u8, Vec<Checked>>, BlobError> {
        probe::sometimes("a fragment is rebuilt from others");
        let (stripes, wanted) = (self.stripes, wanted.clone());
        let decode = move || window.decoded(stripes, &wanted);
        let tasks = &self.fragments.context.coordinator.site().tasks;
        let decoded = blocking(tasks, decode).await;
        let decoded = decoded.unwrap_or_else(|| Err("the node stops".to_owned()));
        decoded.map_err(|reason| self.unreadable(reason))
    }

    /// Which fragment each node has that may have one; an error for those that did not tell.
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

    /// Why chunks cannot be had: nobody has enough, if all nodes said what they have.
    fn failed(&self, answers: &Answers) -> BlobError {
        let reason = answers.reasons.join("; ");
        match self.keepers.iter().all(|node| answers.told.contains(node)) {
            true => BlobError::Nowhere { extent: self.extent.id, reason },
            false => self.unreadable(reason),
        }
    }

    pub(super) fn unreadable(&self, reason: String) -> BlobError {
        BlobError::Unreadable { extent: self.extent.id, reason }
    }
}

/// What nodes answered that were asked for chunks.
#[derive(Default)]
struct Answers {
    reasons: Vec<String>,
    /// Those that said what they have, be it nothing, or damaged.
    told: BTreeSet<NodeId>,
}

impl Answers {
    fn note(&mut self, node: NodeId, sent: &Result<Sent, Unsent>) {
        let reason = match sent {
            Ok(_) => None,
            Err(Unsent::Absent) => Some("not there"),
            Err(Unsent::Damaged) => Some("damaged there"),
            Err(Unsent::Failed(why)) => {
                self.reasons.push(format!("{}: {why}", node.short()));
                return;
            }
        };
        self.told.insert(node);
        self.reasons.extend(reason.map(|reason| format!("{}: {reason}", node.short())));
    }
}

impl Window {
    /// These stripes, with the fragments that have no chunk in any of them.
    fn new(all: Stripes, stripes: Range<u32>) -> Self {
        let is_empty = |fragment: &u8| all.chunks(*fragment) <= stripes.start;
        let empty = all.fragments().filter(is_empty).map(|fragment| (fragment, Vec::new()));
        Self { fragments: empty.collect(), stripes, checksums: Vec::new() }
    }

    /// Takes in what a node sent, if it is all of it.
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

    /// Leaves a fragment of parity out; false if there is none.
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
                // Parity is right if all data is.
                let is_right = at.is_none_or(|at| self.checksums.get(at) == Some(&crc));
                if !is_right && !chunk.is_empty() {
                    return Err(format!("what was rebuilt of stripe {stripe} fails its check"));
                }
                if wanted.contains(&fragment) && !chunk.is_empty() {
                    decoded.entry(fragment).or_default().push((crc, chunk));
                }
            }
        }
        Ok(decoded)
    }
}
