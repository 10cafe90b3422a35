//! A QUIC connection to an authenticated peer. It sends requests and matches responses to their
//! callers.
//!
//! A lane is a long-lived stream shared by many callers. Its writer task sends queued frames in
//! batches. Opening one stream per request would cost four times as much CPU.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quinn::Connection;
use tokio::sync::{mpsc, oneshot};

use super::endpoint::Class;
use super::figures;
use super::frame::{Header, Kind};
use super::hub::{Hub, canonical};
use super::peer::Peer;
use super::pipe::Pipes;
use super::stream::{Frame, Inlet, InletError, Outlet, code, halves, pack};
use super::transport::{Message, PeerError, ServiceId};
use crate::env::{Monotonic, timeout_at};
use crate::types::NodeId;

/// Number of lanes per connection. With several lanes, one lost packet does not stall all requests.
const LANES: usize = 3;
/// Capacity of a lane's send queue, in frames. When it is full, callers wait until their deadline.
const LANE_QUEUE: usize = 128;
/// Maximum number of frames per write.
const BATCH: usize = 64;
/// Maximum size of a message on a lane, in bytes. Larger messages use a dedicated stream.
pub(super) const LANE_BYTES_MAX: usize = 32 << 10;

/// A response and its frame type, which distinguishes success from errors.
type Answer = (Kind, Message);

/// A QUIC connection to a peer.
pub(super) struct Link {
    pub(super) hub: Arc<Hub>,
    pub(super) peer: Arc<Peer>,
    pub(super) connection: Connection,
    pub(super) class: Class,
    pub(super) pipes: Pipes,
    lanes: Vec<mpsc::Sender<Frame>>,
    /// Pending calls by request id. `None` after the connection has closed.
    waiting: Mutex<Option<BTreeMap<u64, oneshot::Sender<Answer>>>>,
    next_id: AtomicU64,
    _counted: figures::Counted,
}

impl Link {
    /// Wraps `connection` and starts its lanes.
    pub(super) fn start(
        hub: &Arc<Hub>,
        peer: Arc<Peer>,
        connection: Connection,
        class: Class,
    ) -> Arc<Self> {
        let (lanes, queues): (Vec<_>, Vec<_>) =
            (0..LANES).map(|_| mpsc::channel(LANE_QUEUE)).unzip();
        let name = match class {
            Class::Control => "control",
            Class::Bulk => "bulk",
        };
        let link = Arc::new(Self {
            hub: Arc::clone(hub),
            peer,
            connection,
            class,
            pipes: Pipes::new(),
            lanes,
            waiting: Mutex::new(Some(BTreeMap::new())),
            next_id: AtomicU64::new(1),
            _counted: figures::Counted::new(name),
        });
        for queue in queues {
            let lane = run_lane(Arc::clone(&link), queue);
            link.spawn("peer lane", lane);
        }
        link
    }

    /// Spawns a detached task on this connection's runtime.
    pub(super) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.class.spawn(&*self.hub.tasks, name, Box::pin(task));
    }

    pub(super) fn node(&self) -> NodeId {
        self.peer.node
    }

    pub(super) fn is_alive(&self) -> bool {
        self.connection.close_reason().is_none()
    }

    /// Sends a small request on a lane and waits for the response.
    pub(super) async fn call(
        &self,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> Result<Message, PeerError> {
        let mut waiter = self.enlist()?;
        let frame = self.frame(Kind::Request, service, waiter.id, deadline, request);
        let lane = &self.lanes[waiter.id as usize % LANES];
        let clock = &*self.hub.clock;
        if let Err(refused) = lane.try_send(frame) {
            let mpsc::error::TrySendError::Full(frame) = refused else {
                return Err(self.unreachable("the connection is closed"));
            };
            match timeout_at(clock, deadline, lane.send(frame)).await {
                Some(Ok(())) => {}
                Some(Err(_)) => return Err(self.unreachable("the connection is closed")),
                None => return Err(self.unreachable("the send queue is full")),
            }
        }
        match timeout_at(clock, deadline, &mut waiter.answer).await {
            Some(Ok(answer)) => self.judge(answer),
            Some(Err(_)) => Err(self.lost("")),
            None => Err(PeerError::TimedOut { peer: self.node() }),
        }
    }

    /// Sends a large request on a dedicated stream and waits for the response on that stream.
    pub(super) async fn call_alone(
        self: &Arc<Self>,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> Result<Message, PeerError> {
        let clock = &*self.hub.clock;
        let (mut outlet, mut inlet) = self.open_stream(deadline).await?;
        let frame = self.frame(Kind::Solo, service, 0, deadline, request);
        let exchange = Box::pin(async {
            // Ignore write errors. A peer that rejects the request stops reading, and its response
            // contains the reason.
            let written = outlet.write(&mut pack([frame])).await;
            if written.is_ok() {
                outlet.finish();
            }
            let header = inlet.header().await?.ok_or(InletError::Cut)?;
            self.note(&header);
            Ok((header.kind, inlet.message(&header).await?))
        });
        match timeout_at(clock, deadline, exchange).await {
            Some(Ok(answer)) => self.judge(answer),
            Some(Err(error)) => Err(self.inlet_failed(&error)),
            None => Err(PeerError::TimedOut { peer: self.node() }),
        }
    }

    /// Opens a bidirectional stream without sending anything.
    pub(super) async fn open_stream(
        self: &Arc<Self>,
        deadline: Monotonic,
    ) -> Result<(Outlet, Inlet), PeerError> {
        match timeout_at(&*self.hub.clock, deadline, self.connection.open_bi()).await {
            Some(Ok((send, receive))) => Ok(halves(self, send, receive)),
            Some(Err(error)) => Err(self.unreachable(&error.to_string())),
            None => Err(self.unreachable("too many open transfers")),
        }
    }

    /// Builds a frame whose header carries this node's layout version and HLC timestamp.
    pub(super) fn frame(
        &self,
        kind: Kind,
        service: ServiceId,
        id: u64,
        deadline: Monotonic,
        message: Message,
    ) -> Frame {
        let patience = deadline.since(self.hub.clock.monotonic());
        frame_of(&self.hub, kind, service, id, patience, message)
    }

    /// Counts an incoming frame and passes on the layout version and HLC timestamp in its header.
    pub(super) fn note(&self, header: &Header) {
        figures::received(header.payload_length());
        self.hub.facts.incoming(self.node(), header.layout_version, header.hybrid_time);
    }

    /// Removes and returns the response channel of request `id`, if its caller is still waiting.
    /// Dropping the channel reports the response as lost.
    pub(super) fn claim(&self, id: u64) -> Option<oneshot::Sender<Answer>> {
        self.waiting.lock().as_mut()?.remove(&id)
    }

    /// Fails all pending calls.
    pub(super) fn end(&self) {
        self.waiting.lock().take();
    }

    /// Closes the connection because of a protocol violation by the peer.
    pub(super) fn violated(&self, error: &dyn std::fmt::Display) {
        figures::refused("violation");
        let (peer, address) = (self.node(), canonical(self.connection.remote_address()));
        tracing::warn!(%peer, %address, %error, "connection closed after a protocol violation by the peer");
        self.connection.close(code::VIOLATION, error.to_string().as_bytes());
    }

    pub(super) fn unreachable(&self, reason: &str) -> PeerError {
        PeerError::Unreachable { peer: self.node(), reason: reason.to_owned() }
    }

    /// Returns the error for a stream that failed after data was sent.
    pub(super) fn lost(&self, reason: &str) -> PeerError {
        let reason = match self.connection.close_reason() {
            Some(closed) => closed.to_string(),
            None if reason.is_empty() => "the stream was closed".to_owned(),
            None => reason.to_owned(),
        };
        PeerError::Lost { peer: self.node(), reason }
    }

    /// Returns the error for an unreadable response. An invalid frame also closes the connection.
    pub(super) fn inlet_failed(&self, error: &InletError) -> PeerError {
        if let InletError::Frame(violation) = error {
            self.violated(violation);
        }
        self.lost(&error.to_string())
    }

    fn enlist(&self) -> Result<Waiter<'_>, PeerError> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        match self.waiting.lock().as_mut() {
            Some(waiting) => waiting.insert(id, sender),
            None => return Err(self.unreachable("the connection is closed")),
        };
        Ok(Waiter { link: self, id, answer })
    }

    fn judge(&self, (kind, message): Answer) -> Result<Message, PeerError> {
        let reason = || String::from_utf8_lossy(&message.body).into_owned();
        match kind {
            Kind::Answer => Ok(message),
            Kind::Refused => Err(PeerError::Refused { peer: self.node(), reason: reason() }),
            Kind::Failed => Err(PeerError::Failed { peer: self.node(), reason: reason() }),
            Kind::Request | Kind::Solo | Kind::Bulk | Kind::Gossip => {
                self.violated(&"received a request frame instead of a response");
                Err(self.lost("invalid response"))
            }
        }
    }
}

/// Builds a frame whose header carries the layout version and HLC timestamp from `hub`.
pub(super) fn frame_of(
    hub: &Hub,
    kind: Kind,
    service: ServiceId,
    id: u64,
    patience: Duration,
    message: Message,
) -> Frame {
    let (layout_version, hybrid_time) = hub.facts.outgoing();
    // Callers reject messages over the 4 MiB limit, so both lengths fit in a u32.
    let length = |part: &Bytes| u32::try_from(part.len()).unwrap_or(u32::MAX);
    let header = Header {
        kind,
        service,
        id,
        patience,
        layout_version,
        hybrid_time,
        body_length: length(&message.body),
        attachment_length: length(&message.attachment),
    };
    figures::sent(header.payload_length());
    Frame { header, message }
}

/// A pending call. Dropping it removes the call from the connection's table.
struct Waiter<'a> {
    link: &'a Link,
    id: u64,
    answer: oneshot::Receiver<Answer>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if let Some(waiting) = self.link.waiting.lock().as_mut() {
            waiting.remove(&self.id);
        }
    }
}

/// Runs one lane until the connection closes.
async fn run_lane(link: Arc<Link>, mut queue: mpsc::Receiver<Frame>) {
    let connection = link.connection.clone();
    let closed = std::pin::pin!(connection.closed());
    let lane = std::pin::pin!(async {
        // The stream is opened for the first frame, so an unused lane costs the peer nothing.
        let Some(first) = queue.recv().await else { return };
        let Ok((send, receive)) = link.connection.open_bi().await else { return };
        let outlet = Outlet::new(send);
        outlet.prefer();
        let answers = read_answers(Arc::clone(&link), Inlet::new(receive));
        link.spawn("peer lane answers", answers);
        write_frames(Some(first), &mut queue, outlet).await;
        // Close the connection, because a failed lane would otherwise discard requests
        // indefinitely.
        link.connection.close(code::BROKEN, b"a lane broke");
    });
    futures_util::future::select(closed, lane).await;
}

async fn read_answers(link: Arc<Link>, mut inlet: Inlet) {
    loop {
        match read_answer(&link, &mut inlet).await {
            Ok(true) => {}
            Ok(false) => break,
            Err(InletError::Frame(error)) => return link.violated(&error),
            Err(InletError::Cut | InletError::Stream(_) | InletError::Pipe(_)) => break,
        }
    }
    link.connection.close(code::BROKEN, b"a lane broke");
}

/// Reads one response and delivers it to its caller. Returns false at the end of the stream.
async fn read_answer(link: &Link, inlet: &mut Inlet) -> Result<bool, InletError> {
    let Some(header) = inlet.header().await? else {
        return Ok(false);
    };
    link.note(&header);
    let message = inlet.message(&header).await?;
    if let Some(waiter) = link.claim(header.id) {
        drop(waiter.send((header.kind, message)));
    }
    Ok(true)
}

/// Writes queued frames in batches until the queue closes or the stream fails.
pub(super) async fn write_frames(
    first: Option<Frame>,
    queue: &mut mpsc::Receiver<Frame>,
    mut outlet: Outlet,
) {
    let mut batch: Vec<Frame> = first.into_iter().collect();
    loop {
        if batch.is_empty() && queue.recv_many(&mut batch, BATCH).await == 0 {
            return outlet.finish();
        }
        let mut chunks = pack(batch.drain(..));
        if outlet.write(&mut chunks).await.is_err() {
            return;
        }
    }
}
