//! Simulated `Transport`. Requests and responses spend simulated time in flight, where faults can
//! affect them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, Shared, select};
use parking_lot::Mutex;
use quorate_base::env::{Clock, Monotonic, Tasks, timeout_at};
use quorate_base::types::NodeId;
use quorate_macros::boxed;
use quorate_network::net::{
    BulkStream, FrameMetadata, Handler, HandlerError, LinkStats, Message, PeerError,
    RequestContext, ServiceId, SilenceDetector, Transport,
};
use tokio::sync::oneshot;

use super::SimNetwork;
use super::connection::{Connection, Direction, Endpoint};
use super::host::RunningNode;
use crate::clock::SimClock;
use crate::entropy::fnv1a;
use crate::trace::{Digest, Event};

/// The maximum size of a request or response, which matches the frame limit of the production
/// transport.
const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// The initial backoff after a failed dial. It doubles, with jitter, up to `BACKOFF_MAX`.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// A dial in progress, shared by all callers that need the connection.
type Dial = Shared<BoxFuture<'static, Result<Arc<Connection>, String>>>;

/// The connection state for one peer.
#[derive(Default)]
struct Route {
    address: Option<SocketAddr>,
    pending_dial: Option<Dial>,
    failures: u32,
    retry_at: Option<Monotonic>,
    reason: String,
    silence: SilenceDetector,
}

/// The transport of one boot of a node.
pub struct SimTransport {
    network: Arc<SimNetwork>,
    own: Endpoint,
    clock: SimClock,
    routes: Arc<Mutex<BTreeMap<NodeId, Route>>>,
}

type Response = Result<Message, HandlerError>;

/// A request in flight.
struct InFlightRequest {
    connection: Arc<Connection>,
    direction: Direction,
    service: ServiceId,
    request: Message,
    frame_metadata: Option<(u64, u64)>,
    timeout: Duration,
}

impl SimTransport {
    pub(super) fn new(network: Arc<SimNetwork>, node: NodeId, boot: u64, clock: SimClock) -> Self {
        Self { network, own: Endpoint { node, boot }, clock, routes: Arc::default() }
    }

    /// Installs the component that writes and reads the metadata in frame headers.
    pub fn link_facts(&self, frame_metadata: Arc<dyn FrameMetadata>) {
        let mut state = self.network.state.lock();
        let running = state.hosts.get_mut(&self.own.node).and_then(|host| host.running.as_mut());
        let replaced = running
            .filter(|running| running.boot == self.own.boot)
            .and_then(|running| running.frame_metadata.replace(frame_metadata));
        drop(state);
        drop(replaced);
    }

    async fn connect(
        &self,
        peer: NodeId,
        deadline: Monotonic,
    ) -> Result<Arc<Connection>, PeerError> {
        let unreachable = |reason| PeerError::Unreachable { peer, reason };
        if self.clock.monotonic() >= deadline {
            return Err(unreachable("the deadline had passed".to_owned()));
        }
        if peer == self.own.node {
            return Err(unreachable("it is this node itself".to_owned()));
        }
        if let Some(connection) = self.network.open_connection(self.own, peer) {
            return Ok(connection);
        }
        let dial = self.dial(peer).map_err(unreachable)?;
        match timeout_at(&self.clock, deadline, dial).await {
            Some(Ok(connection)) => Ok(connection),
            Some(Err(reason)) => Err(unreachable(reason)),
            None => Err(unreachable("no connection in time".to_owned())),
        }
    }

    /// Returns the dial in progress to `peer`, or starts one. Fails immediately during the backoff
    /// after a failed dial.
    fn dial(&self, peer: NodeId) -> Result<Dial, String> {
        let mut routes = self.routes.lock();
        let route = routes.entry(peer).or_default();
        let Some(address) = route.address else {
            return Err("its address is not known yet".to_owned());
        };
        if let Some(dial) = &route.pending_dial {
            return Ok(dial.clone());
        }
        if route.retry_at.is_some_and(|moment| self.clock.monotonic() < moment) {
            return Err(route.reason.clone());
        }
        let (sender, receiver) = oneshot::channel();
        let (network, routes) = (Arc::clone(&self.network), Arc::clone(&self.routes));
        let (own, clock) = (self.own, self.clock.clone());
        let task = async move {
            let result = network.dial(own, peer, address).await;
            if let Some(route) = routes.lock().get_mut(&peer) {
                route.on_dial_result(&clock, &network, &result);
            }
            drop(sender.send(result));
        };
        self.network.delivery_tasks.spawn("dial", Box::pin(task)).detach();
        let stopped = || Err("the network is gone".to_owned());
        let dial =
            receiver.map(move |result| result.unwrap_or_else(|_| stopped())).boxed().shared();
        route.pending_dial = Some(dial.clone());
        Ok(dial)
    }

    async fn wait(
        &self,
        peer: NodeId,
        connection: &Connection,
        response: oneshot::Receiver<Response>,
        deadline: Monotonic,
    ) -> Result<Message, PeerError> {
        let ended = std::pin::pin!(connection.closed());
        let outcome = timeout_at(&self.clock, deadline, select(response, ended)).await;
        match outcome {
            Some(Either::Left((Ok(Ok(message)), _))) => Ok(message),
            Some(Either::Left((Ok(Err(HandlerError::Refused(reason))), _))) => {
                Err(PeerError::Refused { peer, reason })
            }
            Some(Either::Left((Ok(Err(HandlerError::Failed(reason))), _))) => {
                Err(PeerError::Failed { peer, reason })
            }
            // The response is permanently lost, which the caller observes as silence.
            Some(Either::Left((Err(_), ended))) => {
                match timeout_at(&self.clock, deadline, ended).await {
                    Some(reason) => Err(PeerError::Lost { peer, reason: reason.to_owned() }),
                    None => Err(PeerError::TimedOut { peer }),
                }
            }
            Some(Either::Right((reason, _))) => {
                Err(PeerError::Lost { peer, reason: reason.to_owned() })
            }
            None => Err(PeerError::TimedOut { peer }),
        }
    }

    fn trace_call<T>(&self, peer: NodeId, service: ServiceId, result: &Result<T, PeerError>) {
        let outcome = match result {
            Ok(_) => "ok",
            Err(PeerError::Unreachable { .. }) => "unreachable",
            Err(PeerError::TimedOut { .. }) => "timed out",
            Err(PeerError::Lost { .. }) => "lost",
            Err(PeerError::Refused { .. }) => "refused",
            Err(PeerError::Failed { .. }) => "failed",
        };
        self.network.trace.record(Event {
            from: self.own.node,
            to: peer,
            kind: "call",
            number: u64::from(service.0),
            digest: Digest::NONE,
            outcome,
        });
    }
}

#[boxed]
impl Transport for SimTransport {
    async fn call(
        &self,
        peer: NodeId,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> Result<Message, PeerError> {
        let bytes = message_size(&request);
        if bytes > MESSAGE_BYTES_MAX {
            let reason = format!("a request of {bytes} bytes is over {MESSAGE_BYTES_MAX}");
            return Err(PeerError::Unreachable { peer, reason });
        }
        crate::costs::count(|cost| cost.calls += 1);
        let result = match self.connect(peer, deadline).await {
            Ok(connection) => {
                let (sender, response) = oneshot::channel();
                let frame_metadata = self.network.outgoing_frame_metadata(self.own);
                let timeout = deadline.since(self.clock.monotonic());
                let in_flight = InFlightRequest {
                    connection: Arc::clone(&connection),
                    direction: connection.direction_from(self.own),
                    service,
                    request,
                    frame_metadata,
                    timeout,
                };
                let deliver = Arc::clone(&self.network).deliver(in_flight, sender);
                self.network.delivery_tasks.spawn("call", Box::pin(deliver)).detach();
                self.wait(peer, &connection, response, deadline).await
            }
            Err(error) => Err(error),
        };
        self.trace_call(peer, service, &result);
        result
    }

    async fn open(
        &self,
        peer: NodeId,
        service: ServiceId,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        let result = self.connect(peer, deadline).await;
        self.trace_call(peer, service, &result);
        let timeout = deadline.since(self.clock.monotonic());
        let connection = result?;
        let direction = connection.direction_from(self.own);
        Ok(self.network.open_bulk((&connection, direction), service, header, timeout))
    }

    async fn identify(
        &self,
        address: SocketAddr,
        deadline: Monotonic,
    ) -> Result<NodeId, PeerError> {
        // The peer's ID is not known yet, so errors contain this node's ID.
        let peer = self.own.node;
        let unreachable = |reason| PeerError::Unreachable { peer, reason };
        let handshake = self.network.handshake(self.own, address);
        match timeout_at(&self.clock, deadline, handshake).await {
            Some(Ok(connection)) => {
                let found = connection.listener.node;
                self.learn(found, address);
                Ok(found)
            }
            Some(Err(reason)) => Err(unreachable(reason)),
            None => Err(unreachable("no handshake in time".to_owned())),
        }
    }

    fn learn(&self, peer: NodeId, address: SocketAddr) {
        let mut routes = self.routes.lock();
        let route = routes.entry(peer).or_default();
        // A new address resets the backoff.
        if route.address.replace(address) != Some(address) {
            route.failures = 0;
            route.retry_at = None;
        }
    }

    fn round_trip(&self, peer: NodeId) -> Option<Duration> {
        Some(self.network.open_connection(self.own, peer)?.round_trip)
    }

    fn is_silent(&self, peer: NodeId) -> bool {
        let now = self.clock.monotonic();
        let heard = match self.network.is_reachable(self.own.node, peer) {
            // Treats a reachable peer as if it had just sent an acknowledgement.
            true => now.0.as_micros().try_into().unwrap_or(u64::MAX),
            false => 0,
        };
        self.routes.lock().entry(peer).or_default().silence.judge(heard, now)
    }

    fn link_stats(&self, peer: NodeId) -> LinkStats {
        let now = self.network.time.elapsed();
        let (inbound_attempts, back) = self
            .network
            .with_link(peer, self.own.node, |link| (link.handshakes, link.least_delay(now)));
        self.network.with_link(self.own.node, peer, |link| LinkStats {
            round_trip: link.least_delay(now) + back,
            packets_sent: link.samples,
            packets_lost: link.losses,
            inbound_attempts,
        })
    }

    fn serve(&self, handler: Arc<dyn Handler>) {
        let mut state = self.network.state.lock();
        let running = state.hosts.get_mut(&self.own.node).and_then(|host| host.running.as_mut());
        let replaced = running
            .filter(|running| running.boot == self.own.boot)
            .and_then(|running| running.handler.replace(handler));
        drop(state);
        drop(replaced);
    }
}

impl Route {
    fn on_dial_result(
        &mut self,
        clock: &SimClock,
        network: &SimNetwork,
        result: &Result<Arc<Connection>, String>,
    ) {
        self.pending_dial = None;
        let Err(reason) = result else {
            self.failures = 0;
            return;
        };
        let doubled = (BACKOFF_MIN * 2_u32.pow(self.failures.min(10))).min(BACKOFF_MAX);
        let address = self.address.map(|address| address.to_string()).unwrap_or_default();
        let address = fnv1a(address.as_bytes());
        let jitter = network.seed.of("redial").with(address).with(u64::from(self.failures));
        let percent = u32::try_from(jitter.between(50, 100)).unwrap_or(100);
        self.failures = self.failures.saturating_add(1);
        self.retry_at = Some(clock.monotonic() + doubled * percent / 100);
        self.reason.clone_from(reason);
    }
}

impl SimNetwork {
    /// Delivers a request, runs its handler, and delivers the response.
    async fn deliver(
        self: Arc<Self>,
        in_flight: InFlightRequest,
        sender: oneshot::Sender<Response>,
    ) {
        let (connection, direction) = (Arc::clone(&in_flight.connection), in_flight.direction);
        let (caller, peer) = connection.ends(direction);
        let service = in_flight.service;
        if self.transmit(&connection, direction, message_size(&in_flight.request)).await.is_err() {
            return;
        }
        let digest = Digest::of_message(&in_flight.request);
        if self.should_drop(peer.node, service, digest.0) {
            return self.trace_arrival(&connection, direction, service, (digest, "vanished"));
        }
        self.trace_arrival(&connection, direction, service, (digest, "request"));
        let Some(running) = self.running(peer) else {
            return;
        };
        self.deliver_frame_metadata(peer, caller.node, in_flight.frame_metadata);
        let response = match handle(&running, caller.node, in_flight).await {
            Some(response) => response.and_then(check_size),
            // The handler panicked. The peer is still running, so it reports the failure.
            None if self.running(peer).is_some() => {
                Err(HandlerError::Failed("the handler ended without an answer".to_owned()))
            }
            None => return,
        };
        let frame_metadata = self.outgoing_frame_metadata(peer);
        let bytes = response.as_ref().map_or(0, message_size);
        if self.transmit(&connection, direction.reversed(), bytes).await.is_err() {
            return;
        }
        self.trace_arrival(&connection, direction.reversed(), service, outcome(&response));
        self.deliver_frame_metadata(caller, peer.node, frame_metadata);
        // The caller may have stopped waiting.
        drop(sender.send(response));
    }

    /// Records the arrival of a message in the trace.
    pub(super) fn trace_arrival(
        &self,
        connection: &Connection,
        direction: Direction,
        service: ServiceId,
        (digest, outcome): (Digest, &'static str),
    ) {
        let (from, to) = connection.ends(direction);
        let number = u64::from(service.0);
        let (from, to) = (from.node, to.node);
        self.trace.record(Event { from, to, kind: "arrived", number, digest, outcome });
    }
}

/// Runs the handler as a task of its node. Returns `None` if the task ends without a response.
async fn handle(
    running: &RunningNode,
    caller: NodeId,
    in_flight: InFlightRequest,
) -> Option<Response> {
    let Some(handler) = running.handler.clone() else {
        return Some(Err(HandlerError::Refused("the node does not serve yet".to_owned())));
    };
    let context =
        RequestContext { peer: caller, deadline: running.clock.monotonic() + in_flight.timeout };
    let (sender, response) = oneshot::channel();
    let serve = async move {
        let response = handler.call(context, in_flight.service, in_flight.request).await;
        drop(sender.send(response));
    };
    running.tasks.spawn("peer request", Box::pin(serve)).detach();
    response.await.ok()
}

/// Returns the response, or an error if it exceeds the frame limit.
fn check_size(response: Message) -> Response {
    let bytes = message_size(&response);
    if bytes <= MESSAGE_BYTES_MAX {
        return Ok(response);
    }
    let reason = format!("its answer of {bytes} bytes is over {MESSAGE_BYTES_MAX}");
    Err(HandlerError::Failed(reason))
}

fn message_size(message: &Message) -> usize {
    message.body.len() + message.attachment.len()
}

fn outcome(response: &Response) -> (Digest, &'static str) {
    match response {
        Ok(message) => (Digest::of_message(message), "answer"),
        Err(HandlerError::Refused(_)) => (Digest::NONE, "refusal"),
        Err(HandlerError::Failed(_)) => (Digest::NONE, "failure"),
    }
}
