//! The server process, which connects its listeners and its event loop to the supervisor.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use parking_lot::Mutex;
use rustix::process::{Signal, getpid, kill_process, set_parent_process_death_signal};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, oneshot};

use quorate_base::env::{Clock, OsClock, Tasks, blocking};
use quorate_macros::boxed;
use quorate_network::http::{PassedPort, Tls};
use quorate_node::config::Config;
use quorate_node::server::{EndpointPlan, Router, SharedResources};
use quorate_node::{HttpPort, Listeners, StopSignals};

use super::channel::{Channel, Outcome, PortRequest, ToServer, ToSupervisor};
use super::predecessor::{PROCESS_NAME, blocked_threads};
use crate::event_loop::{Command, EventLoop, ServerSetup};
use crate::machine::Ending;
use crate::os_machine::{NodeOptions, OsMachine};
use crate::startup::ServerPlan;
use crate::state_files::Certificate;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const COMMANDS_MAX: usize = 16;
/// The number of passed connections that may wait for the listener of one port.
const CONNECTIONS_MAX: usize = 1_024;

/// The occasion on which a supervisor has started this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// An operator has started the server.
    First,
    /// The previous server process has ended.
    Again,
}

impl Start {
    /// The variable that marks a server process. It lacks the prefix of configuration variables.
    pub(super) const VARIABLE: &str = "SUPERVISED_BY_QUORATE";

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::First => "first",
            Self::Again => "again",
        }
    }

    /// Returns the occasion if this process is the child of a supervisor.
    #[must_use]
    pub fn of_this_process() -> Option<Self> {
        let value = std::env::var(Self::VARIABLE).ok()?;
        [Self::First, Self::Again].into_iter().find(|start| start.name() == value)
    }
}

/// The sending side of the connection to the supervisor.
#[derive(Clone)]
pub(crate) struct SupervisorLink(Arc<Channel>);

impl SupervisorLink {
    /// Sends `message`. If the supervisor has ended, this process is about to be killed.
    async fn send(&self, message: ToSupervisor) {
        drop(self.0.send(&message, None).await);
    }

    /// Makes the supervisor refuse new connections, or keep them for the next server process.
    pub(crate) async fn stop_connections(&self, ending: Ending) {
        match ending {
            Ending::Stop => self.send(ToSupervisor::Refuse).await,
            Ending::Restart => self.send(ToSupervisor::Queue).await,
        }
    }
}

/// The destinations of the supervisor's messages about ports.
#[derive(Default)]
struct PortQueues {
    bound: Option<oneshot::Sender<Result<Vec<SocketAddr>, String>>>,
    connections: Vec<mpsc::Sender<TcpStream>>,
}

/// This process in its role as the child of a supervisor.
pub struct ServerProcess {
    start: Start,
    supervisor: SupervisorLink,
    tasks: Arc<dyn Tasks>,
    queues: Arc<Mutex<PortQueues>>,
    commands: Option<mpsc::Receiver<Command>>,
}

impl ServerProcess {
    /// Connects to the supervisor. Call this on the main thread.
    ///
    /// # Errors
    /// Returns an error if standard input is not a supervisor.
    pub fn connect(start: Start, tasks: Arc<dyn Tasks>) -> anyhow::Result<Self> {
        // Unlike the end of the socket pair, the signal also ends a frozen process.
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // Process listings would otherwise show the name `exe`.
        drop(std::fs::write("/proc/self/comm", PROCESS_NAME));
        let socket = io::stdin().as_fd().try_clone_to_owned()?;
        let channel = Arc::new(Channel::new(socket).context("cannot connect to the supervisor")?);
        // A terminal signals both processes, and the supervisor alone counts the signals.
        let mut stop = StopSignals::watch()?;
        drop(signal(SignalKind::hangup()).context("cannot install the SIGHUP handler")?);
        let (sender, commands) = mpsc::channel(COMMANDS_MAX);
        let (supervisor, queues) = (SupervisorLink(Arc::clone(&channel)), Arc::default());
        let receiver = receive(channel, Arc::clone(&queues), sender.clone());
        let stopper = async move {
            stop.received().await;
            let _server_may_have_ended = sender.send(Command::Stop).await;
        };
        let heartbeats = send_heartbeats(supervisor.clone(), Arc::clone(&tasks));
        tasks.spawn("supervisor messages", Box::pin(receiver)).detach();
        tasks.spawn("stop signal", Box::pin(stopper)).detach();
        tasks.spawn("heartbeat", Box::pin(heartbeats)).detach();
        Ok(Self { start, supervisor, tasks, queues, commands: Some(commands) })
    }

    /// Runs the server of `plan`, which must have passed its check, until it has stopped. `on_reload`
    /// receives each reloaded configuration.
    ///
    /// # Errors
    /// Returns an error if a port or a new disk is unusable, or if no node can start.
    #[boxed]
    pub async fn run(
        &mut self,
        plan: ServerPlan,
        options: NodeOptions,
        on_reload: Arc<dyn Fn(&Config) + Send + Sync>,
        ready: oneshot::Sender<()>,
    ) -> anyhow::Result<Ending> {
        let commands = self.commands.take().context("the server has already run")?;
        let (config, tasks) = (plan.resolved.config.clone().with_memory_shares(), &self.tasks);
        let ports = self.listen(&config).await?;
        let prepared = blocking(tasks, move || {
            let (mut plan, is_lingering) = (plan, !blocked_threads().is_empty());
            let peering = plan.peering()?;
            plan.initialize()?;
            let certificate = plan.certificate()?;
            let tls = load_certificate(&plan.resolved.config, certificate.as_ref())?;
            anyhow::Ok((plan, peering, certificate, tls, is_lingering))
        });
        let (plan, peering, certificate, tls, is_lingering) =
            prepared.await.context("the server is stopping")??;
        let (clock, nodes): (Arc<dyn Clock>, _) = (Arc::new(OsClock::new()), plan.disk_count());
        quorate_store::share_descriptors(nodes);
        let router = Router::new(Arc::clone(&clock));
        let mut listeners = Listeners::new(&config, nodes, Arc::clone(&clock), Arc::clone(tasks))?;
        for (port, passed) in ports {
            listeners.adopt(port, passed, tls.as_ref(), router.handler(port.service));
        }
        let resources = Arc::new(SharedResources::new(&config, tls));
        // Only an operator's start may claim empty directories, which may be unmounted disks.
        let replaces_empty_disks = options.rebuild && self.start == Start::First;
        let (listen, advertise) = (config.peer.listen, config.peer.advertise.as_ref());
        let first_peer_port = advertise.map_or(listen.port(), |it| it.port);
        let siblings = resources.siblings.clone();
        siblings.expect_endpoint(EndpointPlan {
            server_id: plan.record.id.clone(),
            listen_port: listen.port(),
            advertised_port: first_peer_port,
            has_dead_predecessor: is_lingering,
            clock: Arc::clone(&clock),
            tasks: Arc::clone(tasks),
        });
        let machine = Arc::new(OsMachine {
            options,
            peering: Mutex::new(peering),
            first_peer_port,
            followed: Mutex::new(None),
            certificate,
            resources: Arc::clone(&resources),
            subscribers: [on_reload, Arc::new(listeners.limit_setter())],
            listeners: Mutex::new(Some(listeners)),
            stop_timeout: config.node.stop_timeout,
            supervisor: self.supervisor.clone(),
        });
        let mut server = EventLoop::new(ServerSetup {
            record: plan.record,
            paths: plan.volumes.local,
            found: plan.found,
            machine,
            clock,
            tasks: Arc::clone(tasks),
            router,
            resources,
            stop_time: config.node.drain_time.saturating_add(config.node.stop_timeout),
            ready,
        });
        if replaces_empty_disks {
            server.replace_empty_disks();
        }
        let ending = server.run(commands).await;
        siblings.close().await;
        ending
    }

    /// Tells the supervisor how this process ends.
    #[boxed]
    pub async fn announce_exit(&self, outcome: Outcome) {
        self.supervisor.send(ToSupervisor::Exiting(outcome)).await;
    }

    /// Makes the supervisor listen on all HTTP ports, and returns their connections.
    async fn listen(&self, config: &Config) -> anyhow::Result<Vec<(HttpPort, PassedPort)>> {
        let (ports, (sender, bound)) = (HttpPort::all(config), oneshot::channel());
        let (connections, receivers): (Vec<_>, Vec<_>) =
            ports.iter().map(|_| mpsc::channel(CONNECTIONS_MAX)).unzip();
        *self.queues.lock() = PortQueues { bound: Some(sender), connections };
        let request = |it: &HttpPort| PortRequest { key: it.key.to_owned(), address: it.address };
        self.supervisor.send(ToSupervisor::Listen(ports.iter().map(request).collect())).await;
        let bound = bound.await.context("the supervisor has ended")?.map_err(|it| anyhow!(it))?;
        let passed = bound.into_iter().zip(receivers);
        let passed = passed.map(|(address, connections)| PassedPort { address, connections });
        Ok(ports.into_iter().zip(passed).collect())
    }
}

/// Loads the certificate of the HTTPS listeners. `generated` is the server's self-signed one.
fn load_certificate(
    config: &Config,
    generated: Option<&Certificate>,
) -> anyhow::Result<Option<Tls>> {
    Ok(match (generated, &config.s3.tls_cert, &config.s3.tls_key) {
        (Some(texts), ..) => Some(Tls::from_generated(texts)?),
        (None, Some(certificate), Some(key)) if config.serves_https() => {
            Some(Tls::from_files(certificate, key)?)
        }
        (None, ..) => None,
    })
}

async fn receive(
    channel: Arc<Channel>,
    queues: Arc<Mutex<PortQueues>>,
    commands: mpsc::Sender<Command>,
) {
    while let Some((message, descriptor)) = channel.receive().await {
        match message {
            ToServer::Listening(result) => {
                drop(queues.lock().bound.take().map(|sender| sender.send(result)));
            }
            // A connection that does not fit is closed, so that one port cannot delay the others.
            ToServer::Connection(port) => {
                if let (Some(queue), Some(socket)) =
                    (queues.lock().connections.get(port), descriptor)
                {
                    drop(queue.try_send(socket.into()));
                }
            }
            ToServer::Command(command) => _ = commands.try_send(command),
        }
    }
    // Acknowledged writes are durable, and exit handlers would race with the nodes' threads.
    let _ends_here = kill_process(getpid(), Signal::KILL);
}

/// Shows the supervisor that both runtimes still run tasks.
async fn send_heartbeats(supervisor: SupervisorLink, tasks: Arc<dyn Tasks>) {
    let clock = OsClock::new();
    loop {
        clock.sleep(HEARTBEAT_INTERVAL).await;
        let (ran, has_run) = oneshot::channel();
        let _task = tasks.spawn_bulk("heartbeat", Box::pin(async move { _ = ran.send(()) }));
        if has_run.await.is_ok() {
            supervisor.send(ToSupervisor::Heartbeat).await;
        }
    }
}
