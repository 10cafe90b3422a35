//! Both ends of the requests between the nodes of two servers. The caller labels a request and sends
//! it to the endpoint of the other server, which passes it to the node as a sibling would.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use quorate_base::env::timeline::Resource;
use quorate_base::env::{Clock, Monotonic, deadline_in, is_bulk};
use quorate_base::types::{ByteCount, NodeId};
use quorate_macros::boxed;

use super::directory::{LocalNetwork, Location};
use super::envelope::{Envelope, LABEL_BYTES, Label, RECEIPT_BYTES, Receipt, Status};
use super::intake::Intake;
use super::sibling::{Share, Sibling, not_running};
use crate::net::connection::LANE_BYTES_MAX;
use crate::net::endpoint::ConnectionClass;
use crate::net::frame::FRAME_BYTES_MAX;
use crate::net::metrics;
use crate::net::quic::QuicTransport;
use crate::net::server::{SMALL_BYTES_MAX, error_payload};
use crate::net::transport::{
    BulkStream, FrameMetadata, Handler, HandlerError, Message, PeerError, RequestContext,
    ServiceId, Transport,
};

/// The time for which all nodes share the result of a probe that found a TCP port open.
const OPEN_PORT_LIFETIME: Duration = Duration::from_secs(10);
/// The same time for a blocked port. It is shorter than a round of the link monitor.
const BLOCKED_PORT_LIFETIME: Duration = Duration::from_secs(1);

/// The way to one node of another server.
pub(super) struct ServerRoute {
    /// The ID of that server's endpoint.
    pub(super) server: NodeId,
    /// Whether gossip showed the node as up when this route was created.
    pub(super) is_up: bool,
    /// Whether the latest evidence shows that the node runs. Its server's connection implies nothing.
    pub(super) is_running: AtomicBool,
}

/// The calling side of a route.
pub(super) struct Relay {
    pub(super) endpoint: Arc<QuicTransport>,
    pub(super) route: Arc<ServerRoute>,
}

impl Relay {
    /// Returns whether `request` still fits in a frame with its label.
    pub(super) fn carries(request: &Message) -> bool {
        LABEL_BYTES + length(request) <= FRAME_BYTES_MAX
    }

    /// Returns whether `header` can still open a transfer with its label.
    pub(super) fn carries_header(header: &[u8]) -> bool {
        LABEL_BYTES + header.len() < SMALL_BYTES_MAX
    }

    /// Sends a request, and reports the frame metadata of the response to `metadata`.
    pub(super) async fn call(
        &self,
        label: Label,
        metadata: &dyn FrameMetadata,
        service: ServiceId,
        request: Message,
        timeout: Duration,
    ) -> Result<Message, PeerError> {
        let deadline = self.deadline_in(timeout);
        let (peer, request) = (label.to, Message { body: label.wrap(&[&request.body]), ..request });
        let response =
            self.endpoint.call_server(self.route.server, service, request, deadline).await;
        let response = response.map_err(|error| readdress(error, peer))?;
        let Some((receipt, body)) = Receipt::split(&response.body) else {
            return Err(PeerError::Lost { peer, reason: "invalid response".to_owned() });
        };
        let is_running = !matches!(receipt.status, Status::Absent | Status::Lost);
        self.route.is_running.store(is_running, Ordering::Relaxed);
        if receipt.metadata != (0, 0) {
            metadata.incoming(peer, receipt.metadata.0, receipt.metadata.1);
        }
        let reason = || String::from_utf8_lossy(&body).into_owned();
        match receipt.status {
            Status::Done => Ok(Message { body, ..response }),
            Status::Refused => Err(PeerError::Refused { peer, reason: reason() }),
            Status::Failed => Err(PeerError::Failed { peer, reason: reason() }),
            Status::Absent => Err(not_running(peer)),
            Status::Lost => Err(PeerError::Lost { peer, reason: "the node stopped".to_owned() }),
        }
    }

    /// Opens a transfer of `bytes` bytes.
    pub(super) async fn open(
        &self,
        label: Label,
        bytes: Option<ByteCount>,
        service: ServiceId,
        header: &[u8],
        timeout: Duration,
    ) -> Result<BulkStream, PeerError> {
        let deadline = self.deadline_in(timeout);
        let header = label.wrap(&[&[u8::from(is_bulk(bytes.map(|it| it.0)))], header]);
        let (target, resource) =
            ((self.route.server, service), Resource::Peer(label.to, service.0));
        let opened = self.endpoint.open_once(bytes, target, resource, header, deadline).await;
        opened.map_err(|error| readdress(error, label.to))
    }

    /// Returns a deadline on the endpoint's clock, whose origin differs from those of the nodes.
    fn deadline_in(&self, timeout: Duration) -> Monotonic {
        deadline_in(&*self.endpoint.manager.clock, timeout)
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        let is_running = self.route.is_running.load(Ordering::Relaxed);
        self.endpoint.round_trip(self.route.server).filter(|_| is_running)
    }

    /// Probes the TCP port of the server, unless some node has just done so.
    pub(super) async fn is_bulk_port_blocked(&self) -> bool {
        let (manager, server) = (&self.endpoint.manager, self.route.server);
        let Some(peer) = manager.find_peer(server) else { return false };
        let mut last = peer.tcp_probe.lock().await;
        if let Some((time, is_blocked)) = *last {
            let lifetime = if is_blocked { BLOCKED_PORT_LIFETIME } else { OPEN_PORT_LIFETIME };
            if manager.clock.monotonic().since(time) < lifetime {
                return is_blocked;
            }
        }
        let is_blocked = self.endpoint.is_bulk_port_blocked(server).await;
        *last = Some((manager.clock.monotonic(), is_blocked));
        is_blocked
    }
}

fn length(message: &Message) -> usize {
    message.body.len() + message.attachment.len()
}

/// Replaces the server in `error` with the called `node`.
fn readdress(mut error: PeerError, node: NodeId) -> PeerError {
    let (PeerError::Unreachable { peer, .. }
    | PeerError::TimedOut { peer }
    | PeerError::Lost { peer, .. }
    | PeerError::Refused { peer, .. }
    | PeerError::Failed { peer, .. }) = &mut error;
    *peer = node;
    error
}

/// The handler of a server's endpoint.
pub(super) struct Dispatcher {
    network: LocalNetwork,
    clock: Arc<dyn Clock>,
    /// The QUIC streams in use, by the calling server and the called node.
    intakes: Mutex<BTreeMap<(NodeId, NodeId), Arc<Intake>>>,
}

impl Dispatcher {
    pub(super) fn new(network: LocalNetwork, clock: Arc<dyn Clock>) -> Self {
        Self { network, clock, intakes: Mutex::default() }
    }

    /// Returns the called node if it is attached, and the envelope of the request.
    fn deliver(
        &self,
        label: Label,
        context: RequestContext,
        service: ServiceId,
    ) -> Option<(Arc<Sibling>, Envelope)> {
        let Location::Attached(sibling) = self.network.locate(label.to) else { return None };
        let Label { from, metadata, .. } = label;
        let timeout = context.deadline.since(self.clock.monotonic());
        let callers = self.network.callers();
        Some((sibling, Envelope { from, service, timeout, metadata, callers }))
    }

    /// Counts one stream from `server` to `node`, if that node may have another.
    fn take_stream(
        &self,
        server: NodeId,
        node: NodeId,
    ) -> Result<(Arc<Intake>, Share), HandlerError> {
        let intake = Arc::clone(self.intakes.lock().entry((server, node)).or_default());
        let share = intake.admit(self.clock.monotonic()).ok_or_else(|| {
            metrics::record_rejection("busy");
            HandlerError::Refused("busy".to_owned())
        })?;
        Ok((intake, share))
    }
}

/// Splits off the label. A separate node that has reached the server in place of a stopped node
/// sends none.
fn labelled(bytes: &Bytes) -> Result<(Label, Bytes), HandlerError> {
    Label::split(bytes).ok_or_else(absent)
}

fn absent() -> HandlerError {
    HandlerError::Refused("the node is not running".to_owned())
}

/// Returns the reason why a node did not admit a request.
fn refusal(error: PeerError) -> String {
    match error {
        PeerError::Refused { reason, .. } => reason,
        _ => "not serving".to_owned(),
    }
}

fn respond(status: Status, metadata: (u64, u64), message: Message) -> Message {
    // An empty response makes the caller of a large call repeat it as a transfer.
    let fits = RECEIPT_BYTES + length(&message) <= FRAME_BYTES_MAX;
    let message = if fits { message } else { Message::default() };
    Message { body: Receipt { status, metadata }.wrap(&message.body), ..message }
}

#[boxed]
impl Handler for Dispatcher {
    async fn call(
        &self,
        context: RequestContext,
        service: ServiceId,
        request: Message,
    ) -> Result<Message, HandlerError> {
        let (label, body) = labelled(&request.body)?;
        let Some((sibling, envelope)) = self.deliver(label, context, service) else {
            return Ok(respond(Status::Absent, (0, 0), Message::default()));
        };
        let has_stream = length(&request) > LANE_BYTES_MAX;
        let _stream = has_stream.then(|| self.take_stream(context.peer, label.to)).transpose()?;
        let reply = sibling.start_call(envelope, Message { body, ..request });
        Ok(match reply.map_err(|error| HandlerError::Refused(refusal(error)))?.await {
            Ok((Ok(response), metadata)) => respond(Status::Done, metadata, response),
            Ok((Err(HandlerError::Refused(reason)), metadata)) => {
                respond(Status::Refused, metadata, error_payload(&reason))
            }
            Ok((Err(HandlerError::Failed(reason)), metadata)) => {
                respond(Status::Failed, metadata, error_payload(&reason))
            }
            Err(_) => respond(Status::Lost, (0, 0), Message::default()),
        })
    }

    async fn bulk(
        &self,
        context: RequestContext,
        service: ServiceId,
        header: Bytes,
        stream: BulkStream,
    ) -> Result<(), HandlerError> {
        let (label, rest) = labelled(&header)?;
        let class = match rest.first().ok_or_else(absent)? {
            0 => ConnectionClass::Control,
            _ => ConnectionClass::Bulk,
        };
        let (sibling, envelope) = self.deliver(label, context, service).ok_or_else(absent)?;
        let (intake, _share) = self.take_stream(context.peer, label.to)?;
        let outcome =
            sibling.adopt_stream(class, envelope, rest.slice(1..), intake.observe(stream));
        // A cancelled handler has dropped its stream, which aborts the transfer.
        outcome.map_err(|error| HandlerError::Refused(refusal(error)))?.await.unwrap_or(Ok(()))
    }
}
