//! A node of a server in its role as the gateway of client requests.
//!
//! A request runs in the task of its connection, but in the slot of its gateway, so that its metrics
//! and log lines belong to that node. It refers to the gateway until its response has been sent.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body::{Body as HttpBody, Frame, SizeHint};

use quorate_base::env::{Activity, NodeSlot};

use crate::ports::handlers::Handlers;
use crate::ports::listeners::Service;
use crate::process::control::NodeProcess;
use crate::process::supervision::NodeCondition;
use crate::start::Node;

/// The request handlers of a node that has started.
pub struct Gateway {
    slot: NodeSlot,
    process: Arc<NodeProcess>,
    handlers: Handlers,
    /// Whether the node has ended, so that its remaining responses cannot be completed.
    has_ended: AtomicBool,
}

impl Gateway {
    /// Creates the gateway of the node in whose slot the caller runs.
    pub(super) fn new(process: Arc<NodeProcess>, handlers: Handlers) -> Arc<Self> {
        let (slot, has_ended) = (NodeSlot::current(), AtomicBool::new(false));
        Arc::new(Self { slot, process, handlers, has_ended })
    }

    /// Returns the node.
    #[must_use]
    pub fn node(&self) -> &Arc<Node> {
        &self.process.node
    }

    /// Returns the node's fitness for clients.
    #[must_use]
    pub fn condition(&self) -> NodeCondition {
        self.slot.enter(|| self.process.supervised_condition())
    }

    /// Returns the counter of the node's events. The condition of an idle node does not change.
    #[must_use]
    pub fn activity(&self) -> Arc<Activity> {
        Arc::clone(self.node().coordinator.context().activity())
    }

    pub(super) const fn handlers(&self) -> &Handlers {
        &self.handlers
    }

    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }

    pub(super) fn call(self: Arc<Self>, service: Service, request: Request<Body>) -> GatewayCall {
        let response = self.slot.enter(|| self.handlers.of(service).call(request));
        GatewayCall(InSlot { value: Some(response), gateway: self })
    }
}

/// A value that is used and dropped in the slot of a gateway.
struct InSlot<T> {
    value: Option<T>,
    gateway: Arc<Gateway>,
}

impl<T> InSlot<T> {
    fn with<R>(&mut self, work: impl FnOnce(&mut T) -> R) -> Option<R> {
        self.gateway.slot.enter(|| self.value.as_mut().map(work))
    }
}

impl<T> Drop for InSlot<T> {
    fn drop(&mut self) {
        self.gateway.slot.enter(|| drop(self.value.take()));
    }
}

/// A request that a gateway is serving.
pub(super) struct GatewayCall(InSlot<BoxFuture<'static, Response<Body>>>);

impl Future for GatewayCall {
    type Output = Response<Body>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let response = ready!(self.0.with(|it| it.as_mut().poll(context)).unwrap_or(Poll::Pending));
        let gateway = &self.0.gateway;
        Poll::Ready(response.map(|body| match body.is_end_stream() {
            true => body,
            false => {
                Body::new(GatewayBody(InSlot { value: Some(body), gateway: Arc::clone(gateway) }))
            }
        }))
    }
}

struct GatewayBody(InSlot<Body>);

impl HttpBody for GatewayBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = self.0.with(|body| Pin::new(body).poll_frame(context));
        match polled.unwrap_or(Poll::Ready(None)) {
            // The tasks that would have continued the body were cancelled.
            Poll::Pending if self.0.gateway.has_ended.load(Ordering::Relaxed) => {
                Poll::Ready(Some(Err(axum::Error::new("the node of this request has stopped"))))
            }
            polled => polled,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.0.value.as_ref().is_none_or(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.value.as_ref().map(HttpBody::size_hint).unwrap_or_default()
    }
}
