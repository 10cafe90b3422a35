//! Simulated bulk transfers. Each direction delivers pieces intact, in order, and at most once.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use quorate_base::env::{Clock, Tasks};
use quorate_base::types::NodeId;
use quorate_macros::boxed;
use quorate_network::net::{
    BulkReceiver, BulkSender, BulkStream, HandlerError, PeerError, RequestContext, ServiceId,
};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::SimNetwork;
use super::connection::{Connection, Direction, Endpoint};
use crate::trace::Digest;

/// The number of pieces buffered at each end of a channel before the sender blocks.
const WINDOW_PIECES: usize = 4;

/// The largest piece that the transport interface allows.
const PIECE_BYTES_MAX: usize = 1 << 20;

enum Frame {
    Piece(Bytes),
    Finish,
    /// The other side aborted the transfer, with its handler's error if there was one.
    Aborted(Option<HandlerError>),
}

/// A delivered frame and its reservation in the connection's receive window. The reservation is
/// released when the frame is read.
type Arrival = (Frame, OwnedSemaphorePermit);

type HandlerResult = oneshot::Receiver<Result<(), HandlerError>>;

/// One direction of a transfer, as seen by its delivery task.
struct Channel {
    direction: Direction,
    service: ServiceId,
    connection: Arc<Connection>,
    outbox: mpsc::Receiver<Frame>,
    arrivals: mpsc::Sender<Arrival>,
    /// The result of the handler, if the sending side is a handler.
    handler_result: Option<HandlerResult>,
}

struct SimBulkSender {
    peer: NodeId,
    connection: Arc<Connection>,
    outbox: Option<mpsc::Sender<Frame>>,
}

struct SimBulkReceiver {
    peer: NodeId,
    connection: Arc<Connection>,
    arrivals: mpsc::Receiver<Arrival>,
    finished: Option<Result<(), PeerError>>,
}

impl SimNetwork {
    /// Starts a transfer over `connection` and immediately returns the opener's stream. The peer's
    /// handler starts when the header arrives.
    pub(super) fn open_bulk(
        self: &Arc<Self>,
        (connection, direction): (&Arc<Connection>, Direction),
        service: ServiceId,
        header: Bytes,
        timeout: Duration,
    ) -> BulkStream {
        crate::costs::count(|cost| cost.streams += 1);
        let (result_sender, handler_result) = oneshot::channel();
        let (out, out_sender, out_receiver) = channel(connection, direction, service, None);
        let (back, back_sender, back_receiver) =
            channel(connection, direction.reversed(), service, Some(handler_result));
        let network = Arc::clone(self);
        let peer_stream = BulkStream { sender: back_sender, receiver: out_receiver };
        let begin = async move {
            let bytes = header.len();
            if network.transmit(&out.connection, direction, bytes).await.is_err() {
                return;
            }
            network.trace_arrival(
                &out.connection,
                direction,
                service,
                (Digest::of(&header), "header"),
            );
            let ends = out.connection.ends(direction);
            if !network.start_handler((header, service, timeout), ends, peer_stream, result_sender)
            {
                return;
            }
            let responses = Arc::clone(&network).run_channel(back);
            network.delivery_tasks.spawn("bulk answers", Box::pin(responses)).detach();
            Arc::clone(&network).run_channel(out).await;
        };
        self.delivery_tasks.spawn("bulk", Box::pin(begin)).detach();
        BulkStream { sender: out_sender, receiver: back_receiver }
    }

    fn start_handler(
        &self,
        (header, service, timeout): (Bytes, ServiceId, Duration),
        (opener, peer): (Endpoint, Endpoint),
        stream: BulkStream,
        result_sender: oneshot::Sender<Result<(), HandlerError>>,
    ) -> bool {
        let Some(running) = self.running(peer) else {
            return false;
        };
        let Some(handler) = running.handler else {
            drop(
                result_sender
                    .send(Err(HandlerError::Refused("the node does not serve yet".to_owned()))),
            );
            return true;
        };
        let deadline = running.clock.monotonic() + timeout;
        let serve = async move {
            let context = RequestContext { peer: opener.node, deadline };
            let ended = handler.bulk(context, service, header, stream).await;
            drop(result_sender.send(ended));
        };
        running.tasks.spawn("peer transfer", Box::pin(serve)).detach();
        true
    }

    /// Delivers frames in one direction until the transfer finishes, is aborted, or loses its
    /// connection.
    async fn run_channel(self: Arc<Self>, mut channel: Channel) {
        let (from, _) = channel.connection.ends(channel.direction);
        loop {
            let frame = match next_frame(&mut channel).await {
                NextFrame::Frame(frame) => frame,
                NextFrame::Dropped => {
                    let handler_result = match channel.handler_result.take() {
                        Some(handler_result) => handler_result.await.ok().and_then(Result::err),
                        None => None,
                    };
                    Frame::Aborted(handler_result)
                }
                NextFrame::NoReader => return,
            };
            if self.running(from).is_none() {
                return;
            }
            let (bytes, digest, outcome) = match &frame {
                Frame::Piece(piece) => (piece.len(), Digest::of(piece), "piece"),
                Frame::Finish => (0, Digest::NONE, "finish"),
                Frame::Aborted(_) => (0, Digest::NONE, "break"),
            };
            let Some(permit) = channel.connection.reserve_window(channel.direction, bytes).await
            else {
                return;
            };
            if self.transmit(&channel.connection, channel.direction, bytes).await.is_err() {
                channel.connection.closed().await;
                return;
            }
            self.trace_arrival(
                &channel.connection,
                channel.direction,
                channel.service,
                (digest, outcome),
            );
            let last = !matches!(frame, Frame::Piece(_));
            if channel.arrivals.send((frame, permit)).await.is_err() || last {
                return;
            }
        }
    }
}

enum NextFrame {
    Frame(Frame),
    /// The sender was dropped without finishing the transfer.
    Dropped,
    /// The receiver was dropped.
    NoReader,
}

async fn next_frame(channel: &mut Channel) -> NextFrame {
    let frame = std::pin::pin!(channel.outbox.recv());
    let unread = std::pin::pin!(channel.arrivals.closed());
    match select(frame, unread).await {
        Either::Left((Some(frame), _)) => NextFrame::Frame(frame),
        Either::Left((None, _)) => NextFrame::Dropped,
        Either::Right(((), _)) => NextFrame::NoReader,
    }
}

fn channel(
    connection: &Arc<Connection>,
    direction: Direction,
    service: ServiceId,
    handler_result: Option<HandlerResult>,
) -> (Channel, Box<dyn BulkSender>, Box<dyn BulkReceiver>) {
    let (from, to) = connection.ends(direction);
    let (outbox_in, outbox) = mpsc::channel(WINDOW_PIECES);
    let (arrivals, arrivals_out) = mpsc::channel(WINDOW_PIECES);
    let sender = SimBulkSender {
        peer: to.node,
        connection: Arc::clone(connection),
        outbox: Some(outbox_in),
    };
    let receiver = SimBulkReceiver {
        peer: from.node,
        connection: Arc::clone(connection),
        arrivals: arrivals_out,
        finished: None,
    };
    let connection = Arc::clone(connection);
    let channel = Channel { direction, service, connection, outbox, arrivals, handler_result };
    (channel, Box::new(sender), Box::new(receiver))
}

impl SimBulkSender {
    async fn put(&mut self, frame: Frame) -> Result<(), PeerError> {
        let peer = self.peer;
        let lost = |reason: &str| PeerError::Lost { peer, reason: reason.to_owned() };
        let Some(outbox) = &self.outbox else {
            return Err(lost("the transfer was already finished"));
        };
        let put = std::pin::pin!(outbox.send(frame));
        let ended = std::pin::pin!(self.connection.closed());
        match select(ended, put).await {
            Either::Left((reason, _)) => Err(lost(reason)),
            Either::Right((Ok(()), _)) => Ok(()),
            Either::Right((Err(_), _)) => Err(lost("the peer stopped reading")),
        }
    }
}

#[boxed]
impl BulkSender for SimBulkSender {
    async fn send(&mut self, piece: Bytes) -> Result<(), PeerError> {
        assert!(
            piece.len() <= PIECE_BYTES_MAX,
            "a piece of {} bytes exceeds the size limit",
            piece.len()
        );
        self.put(Frame::Piece(piece)).await
    }

    async fn finish(&mut self) -> Result<(), PeerError> {
        let result = self.put(Frame::Finish).await;
        self.outbox = None;
        result
    }
}

impl SimBulkReceiver {
    fn end(&mut self, end: Result<(), PeerError>) -> Result<Option<Bytes>, PeerError> {
        self.finished = Some(end.clone());
        end.map(|()| None)
    }
}

#[boxed]
impl BulkReceiver for SimBulkReceiver {
    async fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
        if let Some(end) = &self.finished {
            return end.clone().map(|()| None);
        }
        let peer = self.peer;
        let lost = |reason: &str| PeerError::Lost { peer, reason: reason.to_owned() };
        let connection = Arc::clone(&self.connection);
        let next = {
            let arrived = std::pin::pin!(self.arrivals.recv());
            let ended = std::pin::pin!(connection.closed());
            match select(arrived, ended).await {
                Either::Left((Some((frame, _read)), _)) => Ok(frame),
                // The delivery task has ended, so no more frames arrive. The connection provides
                // the reason.
                Either::Left((None, ended)) => Err(ended.await),
                Either::Right((reason, _)) => Err(reason),
            }
        };
        match next {
            Ok(Frame::Piece(piece)) => Ok(Some(piece)),
            Ok(Frame::Finish) => self.end(Ok(())),
            Ok(Frame::Aborted(None)) => self.end(Err(lost("the peer broke the transfer off"))),
            Ok(Frame::Aborted(Some(HandlerError::Refused(reason)))) => {
                self.end(Err(PeerError::Refused { peer, reason }))
            }
            Ok(Frame::Aborted(Some(HandlerError::Failed(reason)))) => {
                self.end(Err(PeerError::Failed { peer, reason }))
            }
            Err(reason) => self.end(Err(lost(reason))),
        }
    }
}
