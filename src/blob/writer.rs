//! Writing: chunks to all owners of an extent in parallel, with bounded memory.
//!
//! # What can go wrong, and what answers it
//! - *An owner is known to be away.* Other ids are drawn until all owners look alive; if none is
//!   found, at sloppy levels the next living node of the preference list takes the owner's lane
//!   and owes it a delivery, at strict levels the lane is left out while a quorum remains.
//! - *A lane breaks off at once.* At sloppy levels somebody else takes it over, as long as the
//!   first chunks are still at hand.
//! - *An owner falls silent.* Its lane is given up soon if enough others are left.
//! - *A lane breaks off later.* The others go on while enough are left; the owner is told of the
//!   extent by repair, soon, and fetches it.
//! - *An owner leaves the partition meanwhile.* What it has sealed does not count: it may have handed on all else.
//! - *An erasure-coded extent lacks a fragment that it needs to survive the loss of a zone, or a plan has begun that
//!   leaves too few nodes for its code.* The extent is copied to replicas before the write ends.
//! - *The client goes away behind the first extents.* Nobody was told of these: they are made gone at once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::mpsc;

use crate::codec::{Crc32c, encode_format};
use crate::env::{Monotonic, deadline_in, timeout_at};
use crate::membership::Liveness;
use crate::net::SILENCE_ASKED_EVERY;
use crate::replication::{Level, ReplicaPlan, ReplicationError};
use crate::types::{Code, ExtentId, NodeId};

use super::coded::{Coding, Stripes, needed_for, wanted_for};
use super::context::BlobContext;
use super::error::BlobError;
use super::extent::{CHUNK_BYTES, EXTENT_BYTES_MAX, ExtentRecord, ExtentRef, NewBytes};
use super::lane::{LANE_CHUNKS, Lane, LaneError, Piece, too_few};
use super::reader::BlobReader;
use super::release::discard_extents;
use super::wire::STALL_MAX;

/// Extents that may be sealing behind the one being written.
const SEALING_MAX: usize = 2;

/// Draws of an extent id in search of owners that all seem alive.
const DRAWS_MAX: usize = 16;

/// How long the last fragment is awaited where the extent needs it to survive the loss of a zone.
const LAST_FRAGMENT_MAX: Duration = Duration::from_secs(3);

/// An extent on its way to its owners.
struct Flight {
    context: Arc<BlobContext>,
    id: ExtentId,
    plan: ReplicaPlan,
    /// How many owners must have it before it counts as written.
    needed: usize,
    /// How many must have it so that it need not be copied to replicas; at least `needed`.
    wanted: usize,
    /// How its bytes are cut into fragments, if they are not copied.
    coding: Option<Coding>,
    length: u64,
    chunks: u32,
    lanes: Vec<Lane>,
    errors: Vec<LaneError>,
    /// Everything so far, for those who take over a lane; `None` once it is too much.
    early: Option<Vec<Piece>>,
    /// Living nodes that may take over lanes, best first.
    spare: VecDeque<NodeId>,
    /// Whether owners were told to seal it, and nobody waits for the last of them yet.
    is_sealing: bool,
}

/// Writes a body as extents. Dropping it unfinished abandons what was not sealed.
pub struct BlobWriter {
    context: Arc<BlobContext>,
    /// Reads back erasure-coded extents that must be copied to replicas.
    reader: BlobReader,
    bytes: NewBytes,
    pending: BytesMut,
    /// The first chunks of the next extent, until it is known whether they fill a stripe.
    first: Vec<Bytes>,
    current: Option<Flight>,
    sealing: Vec<Flight>,
    written: Vec<ExtentRef>,
    /// Written extents that have fewer fragments than are wanted.
    incomplete: BTreeSet<ExtentId>,
}

impl BlobWriter {
    pub(super) fn new(context: &Arc<BlobContext>, reader: &BlobReader, bytes: NewBytes) -> Self {
        Self {
            context: Arc::clone(context),
            reader: reader.clone(),
            bytes,
            pending: BytesMut::new(),
            first: Vec::new(),
            current: None,
            sealing: Vec::new(),
            written: Vec::new(),
            incomplete: BTreeSet::new(),
        }
    }

    /// Takes more bytes, waiting while the owners' queues are full.
    ///
    /// # Errors
    /// [`BlobError`] once fewer owners than a quorum are left.
    pub async fn push(&mut self, mut bytes: Bytes) -> Result<(), BlobError> {
        while !bytes.is_empty() {
            if self.pending.is_empty() && bytes.len() >= CHUNK_BYTES {
                let chunk = bytes.split_to(CHUNK_BYTES);
                self.push_chunk(chunk).await?;
                continue;
            }
            if self.pending.capacity() == 0 {
                self.pending.reserve(CHUNK_BYTES);
            }
            let wanted = CHUNK_BYTES - self.pending.len();
            let piece = bytes.split_to(wanted.min(bytes.len()));
            self.pending.extend_from_slice(&piece);
            if self.pending.len() == CHUNK_BYTES {
                let chunk = std::mem::take(&mut self.pending).freeze();
                self.push_chunk(chunk).await?;
            }
        }
        Ok(())
    }

    /// Seals what was pushed; the extents are on stable storage at as many nodes as asked for.
    ///
    /// # Errors
    /// [`BlobError`] if one of them did not get there.
    pub async fn finish(mut self) -> Result<Vec<ExtentRef>, BlobError> {
        self.seal_all().await?;
        while let Some(at) = self.written.iter().position(|extent| self.is_at_risk(extent)) {
            let coded = self.written[at];
            let copy = Box::pin(self.copy_to_replicas(coded)).await?;
            self.written[at] = copy;
            discard_extents(&self.context, vec![coded], &self.bytes);
        }
        Ok(std::mem::take(&mut self.written))
    }

    /// As [`BlobWriter::finish`], for a writer without a code that was given one extent of that `length`.
    async fn finish_replicas(mut self, length: u64) -> Result<ExtentRef, BlobError> {
        self.seal_all().await?;
        let extent = self.written.pop_if(|extent| extent.length == length);
        let reason = "the copy of an extent has another length";
        extent.ok_or_else(|| ReplicationError::Damaged(reason.to_owned()).into())
    }

    /// Stores the bytes of `extent` as replicas, in a new extent.
    async fn copy_to_replicas(&mut self, extent: ExtentRef) -> Result<ExtentRef, BlobError> {
        let bytes = NewBytes { code: None, ..self.bytes.clone() };
        let mut writer = Self::new(&self.context, &self.reader, bytes);
        let mut pieces = self.reader.read(&[extent], self.bytes.n, 0..extent.length);
        while let Some(piece) = pieces.next().await {
            writer.push(piece?).await?;
        }
        writer.finish_replicas(extent.length).await
    }

    fn is_at_risk(&self, extent: &ExtentRef) -> bool {
        let is_incomplete = self.incomplete.contains(&extent.id);
        extent.code.is_some_and(|code| is_incomplete || !self.context.fits_target(code))
    }

    async fn await_oldest(&mut self) -> Result<(), BlobError> {
        let Sealed { extent, is_complete } = self.sealing.remove(0).sealed().await?;
        self.written.push(extent);
        if !is_complete {
            self.incomplete.insert(extent.id);
        }
        Ok(())
    }

    async fn seal_all(&mut self) -> Result<(), BlobError> {
        if !self.pending.is_empty() {
            let chunk = std::mem::take(&mut self.pending).freeze();
            self.push_chunk(chunk).await?;
        }
        if !self.first.is_empty() {
            self.begin_extent().await?;
        }
        self.seal_current().await?;
        while !self.sealing.is_empty() {
            self.await_oldest().await?;
        }
        Ok(())
    }

    async fn push_chunk(&mut self, chunk: Bytes) -> Result<(), BlobError> {
        let full = |flight: &Flight| flight.length + chunk.len() as u64 > EXTENT_BYTES_MAX;
        if self.current.as_ref().is_some_and(full) {
            self.seal_current().await?;
        }
        if let Some(flight) = &mut self.current {
            return flight.send_chunk(chunk).await;
        }
        self.first.push(chunk);
        if Coding::is_worth_it(&self.bytes, self.first.len()) {
            self.begin_extent().await?;
        }
        Ok(())
    }

    /// Begins an extent with the chunks that are there.
    async fn begin_extent(&mut self) -> Result<(), BlobError> {
        let first = std::mem::take(&mut self.first);
        let code = self.bytes.code.filter(|_| Coding::is_worth_it(&self.bytes, first.len()));
        let flight = self.current.insert(Flight::open(&self.context, &self.bytes, code)?);
        for chunk in first {
            flight.send_chunk(chunk).await?;
        }
        Ok(())
    }

    async fn seal_current(&mut self) -> Result<(), BlobError> {
        let Some(mut flight) = self.current.take() else {
            return Ok(());
        };
        flight.send_seal(&self.bytes).await?;
        self.sealing.push(flight);
        if self.sealing.len() > SEALING_MAX {
            self.await_oldest().await?;
        }
        Ok(())
    }
}

impl Drop for BlobWriter {
    /// Whoever finished has taken what was written.
    fn drop(&mut self) {
        let sealing = self.sealing.iter();
        let sealing = sealing.map(Flight::extent);
        let unnamed: Vec<ExtentRef> = self.written.iter().copied().chain(sealing).collect();
        discard_extents(&self.context, unnamed, &self.bytes);
    }
}

impl Drop for Flight {
    /// An extent that is given up while it is sealed may be sealed on some owners only, which say
    /// that it should exist, until it is found to be an orphan.
    fn drop(&mut self) {
        if self.is_sealing {
            self.context.coordinator.note_missed(self.plan.partition, &self.plan.owners);
        }
    }
}

impl Flight {
    /// Opens a lane to each owner of a new extent. With a code, too few owners may be there: then these bytes are copied.
    fn open(
        context: &Arc<BlobContext>,
        bytes: &NewBytes,
        code: Option<Code>,
    ) -> Result<Self, BlobError> {
        let coded = code.filter(|code| context.fits_target(*code)).map(|code| {
            // Nobody stands in for an owner: what is missing can be rebuilt.
            let drawn = Drawn::new(context, code.fragments(), Level::Strict)?;
            let zone_load = context.coordinator.layout()?.zone_load(drawn.plan.partition, code);
            let quorums = (needed_for(code, bytes.level), wanted_for(code, bytes, zone_load));
            let is_enough = drawn.plan.owners.len() == code.fragments()
                && code.fragments() - drawn.down >= quorums.1;
            Ok::<_, BlobError>(is_enough.then_some((drawn, quorums, Some(Coding::new(code)))))
        });
        let (Drawn { id, plan, .. }, (needed, wanted), coding) = match coded.transpose()?.flatten()
        {
            Some(coded) => coded,
            None => {
                let drawn = Drawn::new(context, bytes.n, bytes.level)?;
                let needed = drawn.plan.writes();
                (drawn, (needed, needed), None)
            }
        };
        let spare = context.living(&plan.fallbacks).into();
        let early = plan.level.is_sloppy().then(Vec::new);
        let mut flight = Self {
            context: Arc::clone(context),
            id,
            plan,
            needed,
            wanted,
            coding,
            length: 0,
            chunks: 0,
            lanes: Vec::new(),
            errors: Vec::new(),
            early,
            spare,
            is_sealing: false,
        };
        flight.open_lanes();
        Ok(flight)
    }

    /// The extent as a head names it.
    fn extent(&self) -> ExtentRef {
        let code = self.coding.as_ref().map(|coding| coding.code);
        ExtentRef { id: self.id, length: self.length, code }
    }

    fn lane_to(&self, place: usize, owner: NodeId) -> Lane {
        let fragment = self.coding.as_ref().and_then(|_| u8::try_from(place + 1).ok());
        Lane::open(&self.context, self.id, owner, None, fragment.unwrap_or(0))
    }

    fn open_lanes(&mut self) {
        let owners = self.plan.owners.clone();
        let alive = owners.iter().filter(|&&owner| !is_down(&self.context, owner)).count();
        for (place, owner) in owners.into_iter().enumerate() {
            if !is_down(&self.context, owner) {
                self.lanes.push(self.lane_to(place, owner));
            } else if let Some(lane) = self.substitute(owner) {
                self.lanes.push(lane);
            } else if alive >= self.needed {
                let reason = format!("{} is down", owner.short());
                self.errors.push(LaneError::Failed(reason));
            } else {
                self.lanes.push(self.lane_to(place, owner));
            }
        }
    }

    /// A lane to somebody who takes over what was meant for `owner`, with all that was sent so
    /// far on it.
    fn substitute(&mut self, owner: NodeId) -> Option<Lane> {
        let early = self.early.as_ref()?;
        let node = self.spare.pop_front()?;
        let lane = Lane::open(&self.context, self.id, node, Some(owner), 0);
        for piece in early {
            // There is room: no more is kept than a lane holds.
            lane.queue.try_send(piece.clone()).ok()?;
        }
        Some(lane)
    }

    async fn send_chunk(&mut self, chunk: Bytes) -> Result<(), BlobError> {
        let crc = Crc32c::of(&chunk);
        let number = self.chunks;
        self.chunks += 1;
        self.length += chunk.len() as u64;
        if let Some(coding) = &mut self.coding {
            let piece = coding.take(crc, chunk);
            let is_full = coding.is_full();
            self.send_fragments(vec![piece]).await?;
            return if is_full { self.end_stripe().await } else { Ok(()) };
        }
        let piece = Piece::Chunk { number, crc, payload: chunk };
        self.send_all(&|_| Some(piece.clone())).await?;
        match &mut self.early {
            // One place is left for the seal.
            Some(early) if early.len() + 1 < LANE_CHUNKS => early.push(piece),
            early => *early = None,
        }
        Ok(())
    }

    async fn end_stripe(&mut self) -> Result<(), BlobError> {
        let Some(coding) = &mut self.coding else { return Ok(()) };
        let parity = coding.end_stripe()?;
        self.send_fragments(parity).await
    }

    /// Sends each piece to the owner of its fragment.
    async fn send_fragments(&mut self, pieces: Vec<(u8, Piece)>) -> Result<(), BlobError> {
        let of = move |lane: &Lane| {
            let piece = pieces.iter().find(|(fragment, _)| *fragment == lane.fragment);
            piece.map(|(_, piece)| piece.clone())
        };
        self.send_all(&of).await
    }

    async fn send_seal(&mut self, bytes: &NewBytes) -> Result<(), BlobError> {
        self.end_stripe().await?;
        let coded = self.coding.as_ref().map(Coding::coded);
        let record = self.context.record(self.length, self.id.as_bytes(), bytes);
        let record = ExtentRecord { coded, ..record };
        let mut seals = BTreeMap::new();
        let mut add = |hinted_for, fragment, chunks| {
            let record = ExtentRecord { hinted_for, fragment, ..record.clone() };
            let record = encode_format(&record);
            let record = record.map_err(|error| ReplicationError::Damaged(error.to_string()))?;
            let seal = Piece::Seal { chunks, record: record.into() };
            seals.insert((hinted_for, fragment), seal);
            Ok::<_, BlobError>(())
        };
        if let Some(coding) = &self.coding {
            let stripes = Stripes::new(coding.code, self.length);
            stripes.fragments().try_for_each(|it| add(None, it, stripes.chunks(it)))?;
        } else {
            let places = self.plan.owners.iter().copied().map(Some).chain([None]);
            places.into_iter().try_for_each(|hinted_for| add(hinted_for, 0, self.chunks))?;
        }
        let seal = move |lane: &Lane| seals.get(&(lane.hinted_for, lane.fragment)).cloned();
        self.is_sealing = true;
        self.send_all(&seal).await
    }

    /// Queues for each lane its piece, if there is one; a lane that is broken or stalls is taken over by somebody
    /// else if it can be, or given up while enough are left.
    async fn send_all(
        &mut self,
        piece: &(dyn Fn(&Lane) -> Option<Piece> + Sync),
    ) -> Result<(), BlobError> {
        let clock = Arc::clone(&self.context.coordinator.site().clock);
        let mut kept = Vec::with_capacity(self.lanes.len());
        let mut waiting: VecDeque<Lane> = std::mem::take(&mut self.lanes).into();
        let mut deadline = None;
        while let Some(mut lane) = waiting.pop_front() {
            let Some(piece) = piece(&lane) else {
                kept.push(lane);
                continue;
            };
            let queued = match lane.queue.try_send(piece) {
                Ok(()) => true,
                Err(mpsc::error::TrySendError::Closed(_)) => false,
                Err(mpsc::error::TrySendError::Full(piece)) => {
                    let until = *deadline.get_or_insert_with(|| deadline_in(&*clock, STALL_MAX));
                    let others = kept.len() + waiting.len();
                    self.wait_for(&lane, piece, until, others).await
                }
            };
            if queued {
                kept.push(lane);
                continue;
            }
            self.errors.push(lane.breach());
            waiting.extend(self.substitute(lane.owner()));
        }
        self.lanes = kept;
        if self.lanes.len() < self.needed {
            return Err(too_few(&self.plan, self.needed, std::mem::take(&mut self.errors)));
        }
        Ok(())
    }

    /// Waits for room in a lane's queue, and says whether the piece is in it. A node that fell silent is not
    /// waited for if the `others` are enough.
    async fn wait_for(&self, lane: &Lane, piece: Piece, until: Monotonic, others: usize) -> bool {
        let clock = &*self.context.coordinator.site().clock;
        let transport = self.context.coordinator.transport();
        let can_spare = others >= self.needed;
        let mut sending = std::pin::pin!(lane.queue.send(piece));
        while !(can_spare && transport.is_silent(lane.node)) {
            let pause = until.min(deadline_in(clock, SILENCE_ASKED_EVERY));
            match timeout_at(clock, pause, &mut sending).await {
                Some(sent) => return sent.is_ok(),
                None if pause == until => return false,
                None => {}
            }
        }
        false
    }

    fn owners_now(&self) -> Result<Vec<NodeId>, BlobError> {
        let n = usize::from(self.plan.n);
        Ok(self.context.plan_at(self.id.as_bytes(), n, self.plan.level)?.owners)
    }

    /// Waits until enough nodes have sealed; the others go on behind.
    async fn sealed(mut self) -> Result<Sealed, BlobError> {
        let mut verdicts: FuturesUnordered<BoxFuture<'static, Verdict>> =
            std::mem::take(&mut self.lanes).into_iter().map(verdict_of).collect();
        let mut missed = self.plan.owners.clone();
        let clock = Arc::clone(&self.context.coordinator.site().clock);
        let (mut sealed, mut until) = (0, None);
        while sealed < self.wanted {
            let next = match until {
                Some(until) => timeout_at(&*clock, until, verdicts.next()).await.flatten(),
                None => verdicts.next().await,
            };
            let Some((owner, verdict)) = next else { break };
            match verdict {
                // One that left the partition meanwhile may have handed on all that it had, and not this.
                Ok(()) if !self.owners_now()?.contains(&owner) => {
                    let reason = format!("{} owns these bytes no more", owner.short());
                    self.errors.push(LaneError::Failed(reason));
                }
                Ok(()) => {
                    sealed += 1;
                    missed.retain(|missed| *missed != owner);
                }
                Err(error) => self.errors.push(error),
            }
            if sealed >= self.needed && sealed < self.wanted {
                until.get_or_insert_with(|| deadline_in(&*clock, LAST_FRAGMENT_MAX));
            }
        }
        if sealed < self.needed {
            return Err(too_few(&self.plan, self.needed, std::mem::take(&mut self.errors)));
        }
        let outcome = Sealed { extent: self.extent(), is_complete: sealed >= self.wanted };
        self.go_on_behind(verdicts, missed);
        Ok(outcome)
    }

    /// Hears what becomes of the last lanes, and notes whose extent is missing then. Their chunks
    /// are held by the lanes, which are bounded and end by themselves.
    fn go_on_behind(
        mut self,
        mut verdicts: FuturesUnordered<BoxFuture<'static, Verdict>>,
        mut missed: Vec<NodeId>,
    ) {
        self.is_sealing = false;
        let (context, partition) = (Arc::clone(&self.context), self.plan.partition);
        if verdicts.is_empty() {
            context.coordinator.note_missed(partition, &missed);
            return;
        }
        let tasks = Arc::clone(&context.coordinator.site().tasks);
        let rest = async move {
            while let Some((owner, verdict)) = verdicts.next().await {
                if verdict.is_ok() {
                    missed.retain(|missed| *missed != owner);
                }
            }
            context.coordinator.note_missed(partition, &missed);
        };
        tasks.spawn("late extent lanes", rest.boxed()).detach();
    }
}

/// An extent that is durable on enough nodes to be read.
struct Sealed {
    extent: ExtentRef,
    /// Whether as many nodes have it as are wanted.
    is_complete: bool,
}

/// An id for an extent, and the owners that it has.
struct Drawn {
    id: ExtentId,
    plan: ReplicaPlan,
    /// How many of these seem to be away.
    down: usize,
}

impl Drawn {
    /// Draws an id whose `n` owners all seem alive, if there is one.
    fn new(context: &BlobContext, n: usize, level: Level) -> Result<Self, BlobError> {
        let entropy = &context.coordinator.site().entropy;
        let mut best: Option<Self> = None;
        for _ in 0..DRAWS_MAX {
            let id = ExtentId::from_bytes(entropy.next_id());
            let plan = context.plan_at(id.as_bytes(), n, level)?;
            let down = plan.owners.iter().filter(|&&owner| is_down(context, owner)).count();
            if best.as_ref().is_none_or(|best| down < best.down) {
                best = Some(Self { id, plan, down });
            }
            if down == 0 {
                break;
            }
        }
        best.ok_or_else(|| BlobError::Full("no owner was drawn".into()))
    }
}

/// What came of the lane that fills an owner's place.
type Verdict = (NodeId, Result<(), LaneError>);

/// What comes of a lane on which everything was sent.
fn verdict_of(lane: Lane) -> BoxFuture<'static, Verdict> {
    async move {
        let owner = lane.owner();
        let ended = || Err(LaneError::Failed("its lane ended".into()));
        (owner, lane.verdict.await.unwrap_or_else(|_| ended()))
    }
    .boxed()
}

fn is_down(context: &BlobContext, owner: NodeId) -> bool {
    owner != context.me() && context.coordinator.peers().liveness(owner) == Liveness::Down
}
