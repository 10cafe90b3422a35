//! A QUIC connection to an authenticated peer. It sends requests and matches responses to their
//! callers.
//!
//! A lane is a long-lived stream shared by many callers. Opening one stream per request would cost
//! four times as much CPU.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::select;
use quinn::Connection;
use tokio::sync::mpsc;

use super::connection_manager::{ConnectionManager, canonical_address};
use super::endpoint::ConnectionClass;
use super::frame::{FrameKind, Header};
use super::lane_writer::{LANE_QUEUE_CAPACITY, Lane, LaneWriter, write_frames};
use super::metrics;
use super::peer::Peer;
use super::pending_calls::{CallOutcome, PendingCalls, Response};
use super::shared_attachment::omit_repeated_attachments;
use super::stream::{Frame, StreamReadError, StreamReader, StreamWriter, code, wrap_stream};
use super::tcp::BulkTcpPool;
use super::transport::{Message, PeerError, ServiceId};
use quorate_base::env::{Monotonic, log, timeout_at};
use quorate_base::types::NodeId;

/// Number of lanes per connection. With several lanes, one lost packet does not stall all requests.
const LANES: usize = 3;
/// Maximum size of a message on a lane, in bytes. Larger messages use a dedicated stream.
pub(super) const LANE_BYTES_MAX: usize = 32 << 10;

/// A QUIC connection to a peer. Variables of this type are named `link`, to distinguish them from
/// the underlying quinn `connection`.
pub(super) struct PeerConnection {
    pub(super) manager: Arc<ConnectionManager>,
    pub(super) peer: Arc<Peer>,
    pub(super) connection: Connection,
    pub(super) class: ConnectionClass,
    pub(super) tcp_pool: BulkTcpPool,
    pub(super) writer: LaneWriter,
    lanes: Vec<mpsc::Sender<Frame>>,
    pub(super) pending: PendingCalls,
    /// Whether any task has seen that the connection is closed.
    seen_closed: AtomicBool,
    /// The token of which each transfer and each large call holds a clone.
    pub(super) transfers: Arc<()>,
    /// The number of data frames at the last call of [`Self::was_unused`].
    frames_seen: AtomicU64,
    _open_guard: metrics::OpenConnectionGuard,
}

impl PeerConnection {
    /// Wraps `connection` and starts its lanes.
    pub(super) fn start(
        manager: &Arc<ConnectionManager>,
        peer: Arc<Peer>,
        connection: Connection,
        class: ConnectionClass,
    ) -> Arc<Self> {
        let (lanes, queues): (Vec<_>, Vec<_>) =
            (0..LANES).map(|_| mpsc::channel(LANE_QUEUE_CAPACITY)).unzip();
        let name = match class {
            ConnectionClass::Control => "control",
            ConnectionClass::Bulk => "bulk",
        };
        let (writer, new_lanes) = LaneWriter::new();
        let link = Arc::new(Self {
            manager: Arc::clone(manager),
            peer,
            connection,
            class,
            tcp_pool: BulkTcpPool::new(manager.owner.nodes() as usize),
            writer,
            lanes,
            pending: PendingCalls::default(),
            seen_closed: AtomicBool::new(false),
            transfers: Arc::default(),
            frames_seen: AtomicU64::new(u64::MAX),
            _open_guard: metrics::OpenConnectionGuard::new(name),
        });
        let lanes =
            queues.into_iter().map(|queue| run_lane(Arc::clone(&link), queue).boxed()).collect();
        link.spawn("peer lane writer", run_writer(Arc::clone(&link), lanes, new_lanes));
        link
    }

    /// Spawns a detached task on this connection's runtime.
    pub(super) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.class.spawn(&*self.manager.tasks, name, Box::pin(task));
    }

    pub(super) fn node(&self) -> NodeId {
        self.peer.node
    }

    pub(super) fn is_alive(&self) -> bool {
        self.close_reason().is_none()
    }

    /// Returns whether the connection is known to be closed. Unlike [`Self::is_alive`], it does not
    /// wait for quinn's lock, which the driver holds while it encrypts and sends packets.
    pub(super) fn is_seen_closed(&self) -> bool {
        self.seen_closed.load(Ordering::Relaxed)
    }

    fn close_reason(&self) -> Option<quinn::ConnectionError> {
        self.connection.close_reason().inspect(|_| self.mark_closed())
    }

    fn mark_closed(&self) {
        self.seen_closed.store(true, Ordering::Relaxed);
    }

    /// Returns whether nothing is in progress, and no data has passed since the previous call.
    pub(super) fn was_unused(&self) -> bool {
        let quinn::ConnectionStats { frame_tx, frame_rx, .. } = self.connection.stats();
        let frames = frame_tx.stream + frame_tx.datagram + frame_rx.stream + frame_rx.datagram;
        self.frames_seen.swap(frames, Ordering::Relaxed) == frames
            && self.pending.is_empty()
            && Arc::strong_count(&self.transfers) == 1
            && self.peer.calls.available_permits() == self.manager.limits.calls_per_peer
    }

    /// Sends a small request on a lane and waits for the response.
    pub(super) async fn call(
        &self,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> Result<Message, PeerError> {
        let Some(waiter) = self.pending.register(deadline) else {
            return Err(self.unreachable("the connection is closed"));
        };
        let frame = self.frame(FrameKind::Request, service, waiter.id, deadline, request);
        // The requests of one batch share a lane, so that the peer reads them together.
        let lane = &self.lanes[self.writer.passes() % LANES];
        let clock = &*self.manager.clock;
        if let Err(error) = lane.try_send(frame) {
            let mpsc::error::TrySendError::Full(frame) = error else {
                return Err(self.unreachable("the connection is closed"));
            };
            match Box::pin(timeout_at(clock, deadline, lane.send(frame))).await {
                Some(Ok(())) => {}
                Some(Err(_)) => return Err(self.unreachable("the connection is closed")),
                None => return Err(self.unreachable("the send queue is full")),
            }
        }
        self.writer.schedule();
        match waiter.outcome().await {
            CallOutcome::Response(response) => self.response_result(response),
            CallOutcome::Lost => Err(self.lost("")),
            CallOutcome::TimedOut => Err(PeerError::TimedOut { peer: self.node() }),
        }
    }

    /// Sends a large request on a dedicated stream and waits for the response on that stream.
    pub(super) async fn call_on_stream(
        self: &Arc<Self>,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> Result<Message, PeerError> {
        let (clock, _transfer) = (&*self.manager.clock, Arc::clone(&self.transfers));
        let (writer, mut reader) = self.open_stream(deadline).await?;
        let frame = self.frame(FrameKind::StreamRequest, service, 0, deadline, request);
        let exchange = Box::pin(async {
            // Ignore write errors. A peer that rejects the request stops reading, and its response
            // contains the reason.
            writer.finish_with([frame]).await;
            self.read_stream_response(&mut reader).await?.1
        });
        let result = timeout_at(clock, deadline, exchange).await;
        result.unwrap_or(Err(PeerError::TimedOut { peer: self.node() }))
    }

    /// Reads a response from a dedicated stream, and returns the id and the result of its request.
    pub(super) async fn read_stream_response(
        &self,
        reader: &mut StreamReader,
    ) -> Result<(u64, Result<Message, PeerError>), PeerError> {
        let reading = async {
            let header = reader.header().await?.ok_or(StreamReadError::Truncated)?;
            self.observe_header(&header);
            Ok((header.id, self.response_result((header.kind, reader.message(&header).await?))))
        };
        reading.await.map_err(|error| self.map_read_error(&error))
    }

    /// Opens a bidirectional stream without sending anything.
    pub(super) async fn open_stream(
        self: &Arc<Self>,
        deadline: Monotonic,
    ) -> Result<(StreamWriter, StreamReader), PeerError> {
        match timeout_at(&*self.manager.clock, deadline, self.connection.open_bi()).await {
            Some(Ok((send, receive))) => Ok(wrap_stream(self, send, receive)),
            Some(Err(error)) => {
                self.mark_closed();
                Err(self.unreachable(&error.to_string()))
            }
            None => Err(self.unreachable("too many open transfers")),
        }
    }

    /// Builds a frame whose header carries this node's layout version and HLC timestamp.
    pub(super) fn frame(
        &self,
        kind: FrameKind,
        service: ServiceId,
        id: u64,
        deadline: Monotonic,
        message: Message,
    ) -> Frame {
        let timeout = deadline.since(self.manager.clock.monotonic());
        build_frame(&self.manager, kind, service, id, timeout, message)
    }

    /// Counts an incoming frame, and reports the layout version and HLC timestamp in its header to
    /// this node's `FrameMetadata`.
    pub(super) fn observe_header(&self, header: &Header) {
        metrics::record_received(header.payload_length());
        self.manager.metadata.incoming(self.node(), header.layout_version, header.hybrid_time);
    }

    /// Fails all pending calls.
    pub(super) fn fail_pending(&self) {
        self.mark_closed();
        self.pending.close();
    }

    /// Closes the connection because of a protocol violation by the peer.
    pub(super) fn close_on_violation(&self, error: &dyn std::fmt::Display) {
        metrics::record_rejection("violation");
        let (peer, address) = (self.node(), canonical_address(self.connection.remote_address()));
        log::warn!(%peer, %address, %error, "connection closed after a protocol violation by the peer");
        self.connection.close(code::VIOLATION, error.to_string().as_bytes());
    }

    pub(super) fn unreachable(&self, reason: &str) -> PeerError {
        PeerError::Unreachable { peer: self.node(), reason: reason.to_owned() }
    }

    /// Returns the error for a stream that failed after data was sent.
    pub(super) fn lost(&self, reason: &str) -> PeerError {
        let reason = match self.close_reason() {
            Some(closed) => closed.to_string(),
            None if reason.is_empty() => "the stream was closed".to_owned(),
            None => reason.to_owned(),
        };
        PeerError::Lost { peer: self.node(), reason }
    }

    /// Returns the error for an unreadable response. An invalid frame also closes the connection.
    pub(super) fn map_read_error(&self, error: &StreamReadError) -> PeerError {
        if let StreamReadError::Frame(violation) = error {
            self.close_on_violation(violation);
        }
        self.lost(&error.to_string())
    }

    fn response_result(&self, (kind, message): Response) -> Result<Message, PeerError> {
        let reason = || String::from_utf8_lossy(&message.body).into_owned();
        match kind {
            FrameKind::Response => Ok(message),
            FrameKind::Rejected => Err(PeerError::Refused { peer: self.node(), reason: reason() }),
            FrameKind::Failed => Err(PeerError::Failed { peer: self.node(), reason: reason() }),
            FrameKind::Request
            | FrameKind::StreamRequest
            | FrameKind::Repeat
            | FrameKind::Bulk
            | FrameKind::Gossip => {
                self.close_on_violation(&"received a request frame instead of a response");
                Err(self.lost("invalid response"))
            }
        }
    }
}

/// Builds a frame whose header carries the layout version and HLC timestamp from `manager`.
pub(super) fn build_frame(
    manager: &ConnectionManager,
    kind: FrameKind,
    service: ServiceId,
    id: u64,
    timeout: Duration,
    message: Message,
) -> Frame {
    let (layout_version, hybrid_time) = manager.metadata.outgoing();
    // Callers reject messages over the 4 MiB limit, so both lengths fit in a u32.
    let length = |part: &Bytes| u32::try_from(part.len()).unwrap_or(u32::MAX);
    let header = Header {
        kind,
        service,
        id,
        timeout,
        layout_version,
        hybrid_time,
        body_length: length(&message.body),
        attachment_length: length(&message.attachment),
    };
    Frame { header, message }
}

/// Writes all lanes until the connection closes.
async fn run_writer(link: Arc<PeerConnection>, lanes: Vec<Lane>, new_lanes: mpsc::Receiver<Lane>) {
    let writing = pin!(link.writer.run(lanes, new_lanes));
    select(pin!(link.connection.closed()), writing).await;
    link.mark_closed();
}

/// Opens one lane and writes its requests.
async fn run_lane(link: Arc<PeerConnection>, mut queue: mpsc::Receiver<Frame>) {
    // The stream is opened for the first frame, so an unused lane costs the peer nothing.
    let Some(first) = queue.recv().await else { return };
    let Ok((send, receive)) = link.connection.open_bi().await else { return };
    let writer = StreamWriter::new(send);
    writer.prioritize();
    let responses = read_responses(Arc::clone(&link), StreamReader::new(receive));
    link.spawn("peer lane answers", responses);
    let shrink = |batch: &mut [Frame]| {
        if link.peer.accepts_repeats() {
            omit_repeated_attachments(batch);
        }
    };
    write_frames(Some(first), queue, writer, shrink).await;
    // Close the connection, because a failed lane would otherwise discard requests indefinitely.
    link.connection.close(code::ABORTED, b"a lane broke");
}

async fn read_responses(link: Arc<PeerConnection>, mut reader: StreamReader) {
    loop {
        match read_response(&link, &mut reader).await {
            Ok(true) => {}
            Ok(false) => break,
            Err(StreamReadError::Frame(error)) => return link.close_on_violation(&error),
            Err(
                StreamReadError::Truncated | StreamReadError::Stream(_) | StreamReadError::Tcp(_),
            ) => break,
        }
    }
    link.connection.close(code::ABORTED, b"a lane broke");
}

/// Reads one response and delivers it to its caller. Returns false at the end of the stream.
async fn read_response(
    link: &PeerConnection,
    reader: &mut StreamReader,
) -> Result<bool, StreamReadError> {
    let Some(header) = reader.header().await? else {
        return Ok(false);
    };
    link.observe_header(&header);
    let message = reader.message(&header).await?;
    link.pending.complete(header.id, CallOutcome::Response((header.kind, message)));
    Ok(true)
}
