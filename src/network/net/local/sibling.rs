//! The serving side of an attached node, which admits and runs the requests of its siblings and of
//! other servers.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use tokio::sync::oneshot;

use quorate_base::env::{Clock, Tasks, deadline_in, is_bulk, timeline};
use quorate_base::types::NodeId;

use super::envelope::Envelope;
use super::pipe::{self, unshared};
use crate::net::endpoint::{ConnectionClass, QuicLimits};
use crate::net::metrics;
use crate::net::server::checked_response;
use crate::net::transport::{
    BulkStream, FrameMetadata, Handler, HandlerError, Message, PeerError, RequestContext,
};

/// The maximum size of the requests and abandoned streams that wait for one node, in bytes.
pub(super) const WAITING_BYTES_MAX: usize = 128 << 20;
/// The size up to which a request is exempt from [`WAITING_BYTES_MAX`], so that votes and reads pass
/// a backlog of writes.
const EXEMPT_BYTES_MAX: usize = 4 << 10;

/// The identity and the injected dependencies of a node that attaches to its server.
pub struct LocalNode {
    /// The node's ID.
    pub id: NodeId,
    /// The clock to which the node's deadlines refer.
    pub clock: Arc<dyn Clock>,
    /// The spawner on which the node's handlers run.
    pub tasks: Arc<dyn Tasks>,
    /// The source and sink of the metadata that accompanies each message.
    pub metadata: Arc<dyn FrameMetadata>,
    /// The limits of which each sibling adds one `calls_per_peer` and one `bulk_per_peer`.
    pub limits: QuicLimits,
}

/// The stage of a node's life, which only advances.
pub(super) enum Stage {
    Starting,
    Serving(Arc<dyn Handler>),
    Stopped,
}

/// An amount of work in progress.
#[derive(Default)]
pub(super) struct Load(Arc<AtomicUsize>);

/// A part of a [`Load`], which ends when it is dropped.
pub(super) struct Share(Arc<AtomicUsize>, usize);

impl Load {
    /// Adds `amount`, unless the total would exceed `limit`.
    pub(super) fn add(&self, amount: usize, limit: usize) -> Option<Share> {
        let before = self.0.fetch_add(amount, Ordering::Relaxed);
        let share = Share(Arc::clone(&self.0), amount);
        (before + amount <= limit).then_some(share)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// The result of a handler, and the frame metadata of its node.
pub(super) type Reply = (Result<Message, HandlerError>, (u64, u64));

/// A transfer that counts against the limit of its node.
struct StreamAdmission {
    handler: Arc<dyn Handler>,
    context: RequestContext,
    share: Share,
}

/// An attached node, as its siblings see it.
pub(super) struct Sibling {
    pub(super) node: LocalNode,
    pub(super) stage: RwLock<Stage>,
    pub(super) waiting_bytes: Load,
    calls: Load,
    streams: Load,
}

impl Sibling {
    pub(super) fn new(node: LocalNode) -> Arc<Self> {
        Arc::new(Self {
            node,
            stage: RwLock::new(Stage::Starting),
            waiting_bytes: Load::default(),
            calls: Load::default(),
            streams: Load::default(),
        })
    }

    pub(super) fn is_serving(&self) -> bool {
        matches!(*self.stage.read(), Stage::Serving(_))
    }

    pub(super) fn has_calls(&self) -> bool {
        self.calls.0.load(Ordering::Relaxed) > 0
    }

    /// Starts the handler of a request. The receiver fails if the handler is cancelled.
    pub(super) fn start_call(
        self: Arc<Self>,
        envelope: Envelope,
        request: Message,
    ) -> Result<oneshot::Receiver<Reply>, PeerError> {
        let limit = self.node.limits.calls_per_peer.saturating_mul(envelope.callers);
        // The call is counted first, so that a node that has stopped serving sees all of its calls.
        let call = self.calls.add(1, limit);
        let (handler, context) = self.accept(&envelope)?;
        let call = call.ok_or_else(|| self.busy())?;
        let length = request.body.len() + request.attachment.len();
        let bytes = match length {
            0..=EXEMPT_BYTES_MAX => None,
            _ => {
                Some(self.waiting_bytes.add(length, WAITING_BYTES_MAX).ok_or_else(|| self.busy())?)
            }
        };
        let request = Message { attachment: unshared(request.attachment), ..request };
        let ((reply, response), callee) = (oneshot::channel(), Arc::clone(&self));
        let serve = async move {
            callee.observe(&envelope);
            let handling = async { handler.call(context, envelope.service, request).await };
            let result = checked_response(AssertUnwindSafe(handling).catch_unwind().await);
            drop((call, bytes));
            // The send fails only if the caller has stopped waiting.
            drop(reply.send((result, callee.node.metadata.outgoing())));
        };
        self.spawn(class_of(Some(length as u64)), "local request", Box::pin(serve));
        Ok(response)
    }

    /// Starts the handler of a transfer of `bytes` bytes, and returns the caller's end of it.
    pub(super) fn start_stream(
        self: Arc<Self>,
        envelope: Envelope,
        header: Bytes,
        bytes: Option<u64>,
    ) -> Result<BulkStream, PeerError> {
        let admission = self.admit_stream(&envelope)?;
        let (opened, accepted, outcome) = pipe::connect(envelope.from, &self);
        let serving = Arc::clone(&self).serve_stream(admission, envelope, header, accepted);
        self.spawn(class_of(bytes), "local stream", Box::pin(serving.map(|it| outcome.report(it))));
        Ok(opened)
    }

    /// Starts the handler of a transfer from another server. The receiver fails if the handler is
    /// cancelled.
    pub(super) fn adopt_stream(
        self: Arc<Self>,
        class: ConnectionClass,
        envelope: Envelope,
        header: Bytes,
        stream: BulkStream,
    ) -> Result<oneshot::Receiver<Result<(), HandlerError>>, PeerError> {
        let (admission, (report, outcome)) = (self.admit_stream(&envelope)?, oneshot::channel());
        let serving = Arc::clone(&self).serve_stream(admission, envelope, header, stream);
        self.spawn(class, "relayed stream", Box::pin(serving.map(|it| drop(report.send(it)))));
        Ok(outcome)
    }

    fn admit_stream(&self, envelope: &Envelope) -> Result<StreamAdmission, PeerError> {
        let (handler, context) = self.accept(envelope)?;
        let limit = self.node.limits.bulk_per_peer.saturating_mul(envelope.callers);
        let share = self.streams.add(1, limit).ok_or_else(|| self.busy())?;
        Ok(StreamAdmission { handler, context, share })
    }

    async fn serve_stream(
        self: Arc<Self>,
        StreamAdmission { handler, context, share }: StreamAdmission,
        envelope: Envelope,
        header: Bytes,
        stream: BulkStream,
    ) -> Result<(), HandlerError> {
        self.observe(&envelope);
        let result = handler.bulk(context, envelope.service, header, stream).await;
        drop(share);
        result
    }

    fn accept(&self, envelope: &Envelope) -> Result<(Arc<dyn Handler>, RequestContext), PeerError> {
        let handler = match &*self.stage.read() {
            Stage::Serving(handler) => Arc::clone(handler),
            Stage::Starting | Stage::Stopped => return Err(not_running(self.node.id)),
        };
        let deadline = deadline_in(&*self.node.clock, envelope.timeout);
        Ok((handler, RequestContext { peer: envelope.from, deadline }))
    }

    fn observe(&self, envelope: &Envelope) {
        let (layout_version, hybrid_time) = envelope.metadata;
        self.node.metadata.incoming(envelope.from, layout_version, hybrid_time);
    }

    fn busy(&self) -> PeerError {
        metrics::record_rejection("busy");
        PeerError::Refused { peer: self.node.id, reason: "busy".to_owned() }
    }

    /// Spawns a handler. It does not inherit the caller's timeline, which names the caller's disks.
    fn spawn(&self, class: ConnectionClass, name: &'static str, task: BoxFuture<'static, ()>) {
        timeline::sync_scope(None, || class.spawn(&*self.node.tasks, name, task));
    }
}

fn class_of(bytes: Option<u64>) -> ConnectionClass {
    if is_bulk(bytes) { ConnectionClass::Bulk } else { ConnectionClass::Control }
}

/// Returns the error for a sibling that has not started or has stopped.
pub(super) fn not_running(peer: NodeId) -> PeerError {
    PeerError::Unreachable { peer, reason: "it is not running".to_owned() }
}

/// Returns the error that the caller of a failed handler receives.
pub(super) fn peer_error(peer: NodeId, error: HandlerError) -> PeerError {
    match error {
        HandlerError::Refused(reason) => PeerError::Refused { peer, reason },
        HandlerError::Failed(reason) => PeerError::Failed { peer, reason },
    }
}
