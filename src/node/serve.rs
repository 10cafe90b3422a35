//! The lifecycle of a production node, from its configuration to its graceful shutdown, with the
//! real clock, disks and network.

use std::sync::Arc;

use anyhow::Context;
use futures_util::FutureExt;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use quorate_base::env::{OsClock, OsEntropy, Tasks, blocking, leave_runtime, log};
use quorate_macros::boxed;
use quorate_registry::Target;

use super::config::{Config, GeneratedSettings, InitialResources};
use super::open::OpenedNode;
use super::ports::admin_port::AdminPort;
use super::ports::certificates;
use super::ports::listeners::{HttpPort, Listeners, Service};
use super::process::reloader::Reloader;
use super::process::reloading;
use super::process::signals::StopSignals;
use super::process::supervision::Supervision;
use super::running::RunningNode;
use super::server::serve_opened_disk;
use super::startup::preflight::check_ports_and_directory;
use super::startup::rejoin::{EmptyDirectory, ProcessEnvironment};

/// The arguments of [`serve`].
pub struct ServeOptions {
    /// The configuration, with all generated values filled in.
    pub config: Config,
    /// Values that were generated for the configuration and must be saved in the data directory.
    pub generated: Option<GeneratedSettings>,
    /// The way in which this node treats an empty data directory if the peers know the node as a
    /// member.
    pub empty: EmptyDirectory,
    /// The treatment of lost segment files that no other disk can restore.
    pub loss: super::SegmentLoss,
    /// The root credential and the buckets to create once the cluster is serving.
    pub initial_resources: InitialResources,
    /// The channel that is notified once the node is ready and those resources exist.
    pub ready: oneshot::Sender<()>,
    /// The executor for the node's tasks.
    pub tasks: Arc<dyn Tasks>,
    /// The targets to store before the node reports ready.
    pub webhooks: Vec<Target>,
    /// The source of changed settings. Without it, a reload affects only the TLS certificate.
    pub reloader: Option<Arc<Reloader>>,
    /// Whether to keep the formats of the previous release until the upgrade is finalized.
    pub upgrade_hold: bool,
    /// The server, if the node is one of its disks.
    pub supervision: Supervision,
    /// The request to migrate from the drives on which the node runs.
    pub take_over: Option<quorate_migration::TakeOver>,
    /// The declarations to apply before the node reports ready.
    pub setup: super::InitialSetup,
}

impl ServeOptions {
    /// Validates and completes the configuration, and returns its reloader.
    fn complete(&mut self) -> anyhow::Result<Arc<Reloader>> {
        self.config.check()?;
        self.config = self.config.clone().with_memory_shares();
        super::monitoring::metrics::update_memory_limits(&self.config);
        let reloader = self.reloader.take().unwrap_or_else(|| Reloader::fixed(self.config.clone()));
        self.config.node.add_fast_disks()?;
        Ok(reloader)
    }

    fn environment(&self) -> ProcessEnvironment {
        let (clock, entropy) = (Arc::new(OsClock::new()), Arc::new(OsEntropy::new()));
        ProcessEnvironment { clock, entropy, tasks: Arc::clone(&self.tasks) }
    }
}

/// Runs the node of one disk of a server, until the server in `options.supervision` stops it.
///
/// # Errors
/// Returns an error if the node cannot start or must stop because of a fault.
#[boxed]
pub async fn serve_disk(mut options: ServeOptions) -> anyhow::Result<()> {
    let reloader = leave_runtime(|| options.complete())?;
    // The server holds the HTTP ports, and a node must not create a directory that has vanished.
    let opened = Box::pin(OpenedNode::open(&options, options.environment())).await?;
    options.reloader = Some(reloader);
    serve_opened_disk(options, opened).await
}

/// Runs a separate node until it receives SIGTERM or SIGINT. SIGHUP reloads its configuration and
/// its TLS certificate.
///
/// # Errors
/// Returns an error if the node cannot start or must stop because of a fault. The message includes
/// the remedy.
#[boxed]
pub async fn serve(mut options: ServeOptions) -> anyhow::Result<()> {
    let reloader = options.complete()?;
    // Install the handlers first, so that these signals no longer kill the process. Without a
    // handler, PID 1 of a container would ignore them.
    let mut stop = StopSignals::watch()?;
    let hangups = signal(SignalKind::hangup()).context("cannot install the SIGHUP handler")?;
    let stop_timeout = options.config.node.stop_timeout;
    check_ports_and_directory(&options.config)?;
    let (running, listeners) = tokio::select! {
        biased;
        () = stop.received() => {
            log::info!("stopped during startup");
            return Ok(());
        }
        started = Box::pin(start(options, reloader, hangups)) => started?,
    };
    let result = tokio::select! {
        biased;
        () = stop.received() => Ok(()),
        fault = running.fault() => Err(fault),
    };
    // A node with a fatal fault must not continue to serve.
    if result.is_ok() {
        running.drain(stop.received()).await;
    }
    running.process.node.watch_hub.close();
    listeners.stop(stop_timeout).await;
    running.logs.flush().await;
    running.stop().await;
    result
}

/// Opens the admin port, starts the node, and then opens its other ports.
async fn start(
    options: ServeOptions,
    reloader: Arc<Reloader>,
    hangups: Signal,
) -> anyhow::Result<(RunningNode, Listeners)> {
    let (config, environment) = (options.config.clone(), options.environment());
    let (clock, tasks) = (Arc::clone(&environment.clock), Arc::clone(&environment.tasks));
    let mut listeners = Listeners::new(&config, 1, Arc::clone(&clock), Arc::clone(&tasks))?;
    let admin_port = AdminPort::open(&config, &mut listeners, clock).await?;
    let opened = Box::pin(OpenedNode::open(&options, environment)).await?;
    let ports = HttpPort::all(&config);
    let certificate = match admin_port.certificate.clone() {
        Some(certificate) => Some(certificate),
        None => {
            let opened = blocking(&tasks, move || certificates::open(&config)).await;
            opened.context("the node is stopping")??
        }
    };
    let mut running =
        Box::pin(RunningNode::start(options, reloader, opened, certificate.clone())).await?;
    for port in ports.into_iter().filter(|port| port.service != Service::Admin) {
        let handler = running.handlers.of(port.service).clone();
        listeners.bind(port, certificate.as_ref(), handler).await?;
    }
    admin_port.serve(running.handlers.of(Service::Admin).clone());
    running.process.reloader.subscribe(listeners.limit_setter());
    let requests = futures_util::stream::unfold(hangups, |mut hangups| async {
        hangups.recv().await.map(|()| ((), hangups))
    });
    let reloads = reloading::follow(Arc::clone(&running.process), Box::pin(requests));
    tasks.spawn("reload", reloads.boxed()).detach();
    running.provision();
    Ok((running, listeners))
}
