//! A node's connection to its supervisor. This is the part of the supervisor that runs in the node.

use std::io;
use std::os::fd::{AsFd, FromRawFd, RawFd};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rustix::process::{Signal, set_parent_process_death_signal};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};

use quorate_admin::admin_api::{AdminError, ErrorKind, ServerReport};
use quorate_base::env::{Clock, OsClock, Tasks, log, metrics};
use quorate_base::types::SortedMap;
use quorate_macros::boxed;
use quorate_network::http::SharedPort;
use quorate_node::supervision::{MetricsPage, NodeCondition, Supervisor, SupervisorCall};

use super::directory::prepare_for_node;
use super::ports::{InheritedPort, is_administrative};
use super::protocol::{Duties, Inbox, NodeOptions, Start, ToNode, ToSupervisor, View, connect};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

type Reply = Result<String, AdminError>;
type ConditionSource = Box<dyn Fn() -> NodeCondition + Send + Sync>;

struct Port {
    inherited: InheritedPort,
    sockets: Vec<std::net::TcpListener>,
    /// Copies of the assigned sockets. Only they are polled, so other connections wake no thread.
    assigned: watch::Sender<Arc<[TcpListener]>>,
}

impl Port {
    fn new(inherited: InheritedPort) -> Self {
        let sockets = inherited.descriptors.iter().copied().map(take_inherited).collect();
        Self { inherited, sockets, assigned: watch::channel(Arc::default()).0 }
    }

    fn assign(&self, duties: Duties) -> io::Result<()> {
        let share = match is_administrative(&self.inherited.listener) {
            true => duties.has_admin_port.then_some((0, 1)),
            false => duties.share,
        };
        let own = share
            .into_iter()
            .flat_map(|(first, nodes)| self.sockets.iter().skip(first).step_by(nodes.max(1)));
        let copies = own.map(|socket| TcpListener::from_std(socket.try_clone()?));
        self.assigned.send_replace(copies.collect::<io::Result<Vec<_>>>()?.into());
        Ok(())
    }
}

#[expect(unsafe_code, reason = "the standard library cannot take an inherited descriptor safely")]
fn take_inherited(descriptor: RawFd) -> std::net::TcpListener {
    // SAFETY: The supervisor kept this socket open across `exec` and names it only once, so nothing
    // else in this process owns the descriptor.
    unsafe { std::net::TcpListener::from_raw_fd(descriptor) }
}

/// The supervisor of this process.
pub struct Link {
    outbox: mpsc::Sender<ToSupervisor>,
    ports: Vec<Port>,
    view: Mutex<View>,
    condition: OnceLock<ConditionSource>,
    next_call: AtomicU64,
    pending: Mutex<SortedMap<u64, oneshot::Sender<Reply>>>,
}

impl Link {
    /// Connects to the supervisor, and returns the options of the node for the disk in `path`. Call
    /// this on the main thread.
    ///
    /// # Errors
    /// Returns an error if standard input is not a supervisor, or if the disk cannot be prepared.
    #[boxed]
    pub async fn open(path: &Path, tasks: &dyn Tasks) -> anyhow::Result<(Arc<Self>, NodeOptions)> {
        // Unlike the end of the socket pair, the signal also ends a frozen node.
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // Process listings would otherwise show the name `exe`.
        drop(std::fs::write("/proc/self/comm", "quorate"));
        let socket = io::stdin().as_fd().try_clone_to_owned()?;
        let (outbox, mut inbox) =
            connect(socket.into(), tasks).context("cannot connect to the supervisor")?;
        let Some(ToNode::Start(start)) = inbox.next().await else {
            bail!("the supervisor sent no configuration");
        };
        let Start { options, stage, ports } = *start;
        let link = Arc::new(Self {
            outbox,
            ports: ports.into_iter().map(Port::new).collect(),
            view: Mutex::default(),
            condition: OnceLock::new(),
            next_call: AtomicU64::new(0),
            pending: Mutex::default(),
        });
        tasks.spawn("supervisor link", Box::pin(Arc::clone(&link).receive(inbox))).detach();
        prepare_for_node(path, stage)?;
        tasks.spawn("heartbeat", Box::pin(Arc::clone(&link).send_heartbeats())).detach();
        Ok((link, options))
    }

    async fn send_heartbeats(self: Arc<Self>) {
        let clock = OsClock::new();
        loop {
            let condition = self.condition.get().map(|read| read()).unwrap_or_default();
            drop(self.outbox.send(ToSupervisor::Heartbeat(condition)).await);
            clock.sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    async fn receive(self: Arc<Self>, mut inbox: Inbox) {
        while let Some(message) = inbox.next().await {
            if let Err(error) = self.handle(message) {
                log::error!(%error, "failed to take over listening sockets");
                break;
            }
        }
        // Acknowledged writes are durable, and exit handlers would race with the node's threads.
        let _ends_here = rustix::process::kill_process(rustix::process::getpid(), Signal::KILL);
    }

    fn handle(&self, message: ToNode) -> io::Result<()> {
        match message {
            ToNode::Start(_) => {}
            ToNode::View(view) => {
                let duties = view.duties;
                if std::mem::replace(&mut *self.view.lock(), view).duties != duties {
                    self.ports.iter().try_for_each(|port| port.assign(duties))?;
                }
            }
            ToNode::Reply { call, result } => {
                if let Some(caller) = self.pending.lock().remove(&call) {
                    drop(caller.send(result));
                }
            }
            ToNode::Scrape { scrape, page } => {
                let text = match page {
                    MetricsPage::Node => metrics::exposition(),
                    MetricsPage::Buckets => metrics::tenant::exposition(),
                };
                drop(self.outbox.try_send(ToSupervisor::Page { scrape, text }));
            }
        }
        Ok(())
    }
}

impl Supervisor for Link {
    fn port(&self, listener: &str) -> Option<SharedPort> {
        let port = self.ports.iter().find(|port| port.inherited.listener == listener)?;
        Some(SharedPort::new(port.inherited.address, port.assigned.subscribe()))
    }

    fn report(&self) -> ServerReport {
        self.view.lock().report.clone()
    }

    fn is_starting(&self) -> bool {
        !self.view.lock().has_started
    }

    fn follow(&self, condition: ConditionSource) {
        drop(self.condition.set(condition));
    }

    fn call(&self, request: SupervisorCall) -> BoxFuture<'_, Reply> {
        Box::pin(async move {
            let call = self.next_call.fetch_add(1, Ordering::Relaxed);
            let (sender, reply) = oneshot::channel();
            self.pending.lock().retain(|_, caller| !caller.is_closed());
            self.pending.lock().insert(call, sender);
            drop(self.outbox.send(ToSupervisor::Call { call, request }).await);
            let stopping =
                |_| Err(AdminError::new(ErrorKind::Unavailable, "the server is stopping"));
            reply.await.unwrap_or_else(stopping)
        })
    }
}
