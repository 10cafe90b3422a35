//! The state that a node shares with the event loop of its server.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};

use quorate_admin::admin_api::{AdminError, ErrorKind, ServerReport};
use quorate_node::server::{Gateway, SharedResources};
use quorate_node::supervision::{Orders, Progress, Supervisor, SupervisorCall};

use super::calls::Caller;
use super::event_loop::Event;

/// The state of the whole server that its nodes can read.
pub(super) struct ServerView {
    pub(super) resources: Arc<SharedResources>,
    pub(super) report: Mutex<ServerReport>,
    pub(super) has_started: AtomicBool,
    pub(super) events: mpsc::Sender<Event>,
}

/// The state that a node has reported.
#[derive(Clone, Default)]
pub(super) struct NodeReport {
    pub(super) progress: Progress,
    pub(super) gateway: Weak<Gateway>,
    /// The result of the node's main task, once it has ended.
    pub(super) exit: Option<Result<(), String>>,
}

/// The link of one node.
pub(super) struct Link {
    server: Arc<ServerView>,
    pub(super) orders: watch::Sender<Orders>,
    pub(super) report: Mutex<NodeReport>,
    /// The node's stores. Closing one may block, so the last reference must be dropped from here.
    pub(super) storage: Mutex<Vec<Arc<dyn Send + Sync>>>,
}

impl Link {
    pub(super) fn new(server: Arc<ServerView>) -> Arc<Self> {
        let orders = watch::channel(Orders::default()).0;
        Arc::new(Self { server, orders, report: Mutex::default(), storage: Mutex::default() })
    }

    /// Changes the node's report, and lets the event loop react to it.
    pub(super) fn update(&self, change: impl FnOnce(&mut NodeReport)) {
        change(&mut self.report.lock());
        // If the queue is full, the loop is awake and sees the change at its next tick.
        drop(self.server.events.try_send(Event::Changed));
    }
}

impl Supervisor for Link {
    fn shared(&self) -> &SharedResources {
        &self.server.resources
    }

    fn report(&self) -> ServerReport {
        self.server.report.lock().clone()
    }

    fn is_starting(&self) -> bool {
        !self.server.has_started.load(Ordering::Relaxed)
    }

    fn orders(&self) -> watch::Receiver<Orders> {
        self.orders.subscribe()
    }

    fn offer(&self, gateway: Weak<Gateway>) {
        self.update(|report| (report.progress, report.gateway) = (Progress::Serving, gateway));
    }

    fn report_progress(&self, progress: Progress) {
        self.update(|report| report.progress = progress);
    }

    fn hold(&self, storage: Arc<dyn Send + Sync>) {
        self.storage.lock().push(storage);
    }

    fn call(&self, request: SupervisorCall) -> BoxFuture<'_, Result<String, AdminError>> {
        Box::pin(async move {
            let (sender, reply) = oneshot::channel();
            drop(self.server.events.send(Event::Call(Caller(sender), request)).await);
            let stopping =
                |_| Err(AdminError::new(ErrorKind::Unavailable, "the server is stopping"));
            reply.await.unwrap_or_else(stopping)
        })
    }
}
