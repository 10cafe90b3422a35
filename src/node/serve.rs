//! The lifecycle of a production node, from its configuration to its graceful shutdown, with the
//! real clock, disks and network.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::FutureExt;
use prometheus::IntGauge;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Semaphore, oneshot};

use quorate_access::audit::Recorder;
use quorate_access::identity_providers::Federation;
use quorate_admin::backend::published::HUNG_AFTER;
use quorate_admin::backend::{AdminBackend, STORED_SECRETS, TrafficHistory};
use quorate_admin::console::Api;
use quorate_api::s3::Health;
use quorate_base::env::{
    OsClock, OsEntropy, PerNode, Tasks, blocking, build_info, deadline_in, log, metrics, timeout_at,
};
use quorate_base::types::{ByteCount, Zone};
use quorate_blob::BlobRepairSettings;
use quorate_catalog::{CatalogLimits, GcSettings};
use quorate_cluster::membership::{ChitchatGossip, Gossip, GossipConfig};
use quorate_cluster::tables::{HintLimits, RepairSettings, Timeouts};
use quorate_macros::boxed;
use quorate_network::http::{Environment, Proxies, Server, Tls, router};
use quorate_network::net::{QuicConfig, QuicLimits, QuicTransport, Transport};
use quorate_registry::Target;
use quorate_store::{
    Disk, InlineStorage, MetaOptions, MetaStore, OsDisk, OsMounts, RocksMeta,
    max_connections_for_limit, max_peer_connections, raise_descriptor_limit,
};

use super::audit::RequestLogs;
use super::cluster::addresses::resolve_addresses;
use super::cluster::discovery::Discovery;
use super::config::{Config, GeneratedSettings, InitialResources, Secret};
use super::ports::admin_port::AdminPort;
use super::ports::certificates;
use super::ports::console::{self, ConsoleBackends, ConsoleHandlers};
use super::ports::listeners::{HttpListeners, http_limits};
use super::ports::s3_port::S3Port;
use super::process::control::{NodeProcess, redundancy_risk};
use super::process::drain::Drain;
use super::process::readiness::HealthProbes;
use super::process::reloader::Reloader;
use super::process::secrets::Secrets;
use super::process::signals::StopSignals;
use super::process::supervision::Supervision;
use super::services::start_background_work;
use super::start::{Node, NodeEnvironment, NodeSettings, StoredState};
use super::startup::directory_check::{previous_address, record_address, reject_clone};
use super::startup::layout_overrides::warn_about_overrides;
use super::startup::preflight::check_ports_and_directory;
use super::startup::provisioning::ProvisioningTask;
use super::startup::rejoin::{
    EmptyDirectory, ProcessEnvironment, adopt_identity, find_former_member,
};
use super::storage::media::MediaSettings;
use super::storage::sizes;
use super::storage::sizes::max_concurrent_bodies;

/// Minimum number of HTTP connections that the open-file limit must allow for the node to start.
const CONNECTIONS_MIN: usize = 16;
/// Divisor for the admin port's share of the connection budget. That share is reserved regardless
/// of client load.
const ADMIN_CONNECTIONS_DIVISOR: usize = 8;

static STARTED: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_started_seconds",
        "Start time of the node, in seconds since the Unix epoch.",
    )
});

/// The arguments of [`serve`].
pub struct ServeOptions {
    /// The configuration, with all generated values filled in.
    pub config: Config,
    /// Values that were generated for the configuration and must be saved in the data directory.
    pub generated: Option<GeneratedSettings>,
    /// The way in which this node treats an empty data directory if the peers know the node as a
    /// member.
    pub empty: EmptyDirectory,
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
    /// The supervisor, if the node is one disk of a server.
    pub supervision: Supervision,
}

/// Runs a node until it receives SIGTERM or SIGINT. SIGHUP reloads the TLS certificate.
///
/// # Errors
/// Returns an error if the node cannot start or must stop because of a fault. The message includes
/// the remedy.
#[boxed]
pub async fn serve(mut options: ServeOptions) -> anyhow::Result<()> {
    options.config.check()?;
    options.config = options.config.with_memory_shares();
    super::monitoring::metrics::update_memory_limits(&options.config);
    let reloader =
        options.reloader.take().unwrap_or_else(|| Reloader::fixed(options.config.clone()));
    options.config.node.add_fast_disks()?;
    // Install the handlers first, so that these signals no longer kill the process. Without a
    // handler, PID 1 of a container would ignore them.
    let mut stop = StopSignals::watch()?;
    let (drain_time, stop_timeout) =
        (options.config.node.drain_time, options.config.node.stop_timeout);
    let is_drain_configured = !options.config.unset.drain_time;
    let hangups = signal(SignalKind::hangup()).context("cannot install the SIGHUP handler")?;
    let supervision = options.supervision.clone();
    // A supervisor holds the ports, and its nodes must not create a directory that has vanished.
    if supervision.0.is_none() {
        check_ports_and_directory(&options.config)?;
    }
    let running = tokio::select! {
        biased;
        () = stop.received() => {
            log::info!("stopped during startup");
            return Ok(());
        }
        running = Box::pin(RunningNode::start(options, reloader, hangups)) => running?,
    };
    let result = running.wait_for_stop(&mut stop).await;
    // A node with a fatal fault must not continue to serve.
    if result.is_ok() {
        let is_useful = is_drain_configured || supervision.has_live_peer(&running.gossip.peers());
        running.drain(if is_useful { drain_time } else { Duration::ZERO }, &mut stop).await;
    }
    running.stop(stop_timeout, &supervision).await;
    result
}

/// A node that has started, with its listeners and its peer connections.
struct RunningNode {
    node: Arc<Node>,
    drain: Drain,
    servers: Vec<Server>,
    logs: RequestLogs,
    transport: Arc<QuicTransport>,
    gossip: Arc<ChitchatGossip>,
    /// The backend, which answers the queries of peers even after the listeners have stopped.
    _admin: Arc<AdminBackend>,
}

impl RunningNode {
    async fn start(
        options: ServeOptions,
        reloader: Arc<Reloader>,
        hangups: Signal,
    ) -> anyhow::Result<Self> {
        let ServeOptions {
            mut config,
            generated,
            empty,
            initial_resources,
            ready,
            tasks,
            webhooks,
            upgrade_hold,
            supervision,
            ..
        } = options;
        let environment = ProcessEnvironment {
            clock: Arc::new(OsClock::new()),
            entropy: Arc::new(OsEntropy::new()),
            tasks,
        };
        build_info::publish_metric();
        STARTED.set(i64::try_from(environment.clock.wall().0 / 1_000).unwrap_or(i64::MAX));
        let secrets = Secrets::of(&config, initial_resources.root.as_ref())?;

        let admin_port = open_admin_port(&reloader.initial, &environment, &supervision).await?;
        let former = find_former_member(&config, &secrets, &environment, empty).await?;
        let node_environment = open_storage(&config, environment).await?;
        // This process now holds the lock on the data directory.
        generated.map_or(Ok(()), |generated| generated.keep(&config.node.data_dir))?;
        if let Some(member) = former {
            adopt_identity(&node_environment, &config.node.name, member).await?;
        }
        let certificate = admin_port.0.certificate.clone().or(certificates::open(&config)?);
        let mut stored_state =
            StoredState::lay(node_environment.clone()).await.context("cannot start the node")?;
        stored_state.previous_secret =
            secrets.previous.as_ref().map(|it| it.derive(STORED_SECRETS));
        stored_state.revision.is_hold_requested = upgrade_hold;
        stored_state.media = MediaSettings::of(&config);
        let (transport, gossip) =
            join_gossip(&config, &secrets, &stored_state, &supervision).await?;
        let node =
            start_node(&mut config, &supervision, &secrets, stored_state, &transport, &gossip)
                .await?;
        let peers = Discovery::start(&config, &node, &gossip);
        let process = NodeProcess::new(&config, &node, secrets, reloader, peers, supervision)?;
        let admin = process.admin_backend(&config, TrafficHistory::start(&node.shared_admin()));
        let drain = process.drain.clone();
        let logs = RequestLogs::start(&config, &node).await?;
        let tls = certificate.map(|certificate| node.certificate.get_or_init(|| certificate));
        let recorder = logs.recorder.clone();
        node.await_peer_state().await;
        let servers = listen(&config, &process, &admin, tls, admin_port, recorder).await?;
        super::process::reloading::start(&process, &servers, hangups);
        node.peer_queries.answer_with(&admin);
        let provisioning = ProvisioningTask {
            expect: config.cluster.expect,
            peers: config.cluster.peers.clone(),
            resources: initial_resources,
            webhooks,
            ready,
        };
        node_environment.tasks.spawn("beginning", process.provision(provisioning).boxed()).detach();
        let site = node.coordinator.context();
        log::info!(node = %site.node, boot = site.boot, "node started");
        Ok(Self { node, drain, servers, logs, transport, gossip, _admin: admin })
    }

    /// Waits until the process receives a stop signal or a fatal fault occurs.
    async fn wait_for_stop(&self, stop: &mut StopSignals) -> anyhow::Result<()> {
        let (mut rollback_reason, mut ended) =
            (self.node.membership.verdict(), self.gossip.ended());
        tokio::select! {
            biased;
            () = stop.received() => Ok(()),
            Ok(reason) = rollback_reason.wait_for(Option::is_some) => {
                bail!("{}", reason.clone().unwrap_or_default())
            }
            Ok(reason) = ended.wait_for(Option::is_some) => bail!(
                "the node stopped because gossip ended ({}); restart the node",
                reason.clone().unwrap_or_default()
            ),
        }
    }

    /// Keeps serving as an unready node until `time` has passed or another signal arrives.
    async fn drain(&self, time: Duration, stop: &mut StopSignals) {
        self.drain.begin(&self.node);
        log::info!(?time, "drain started; a second signal ends it");
        tokio::select! {
            biased;
            _ = self.wait_for_stop(stop) => {}
            () = self.node.environment().clock.sleep(time) => {}
        }
    }

    async fn stop(self, timeout: Duration, supervision: &Supervision) {
        log::info!("shutdown started; waiting for in-flight requests");
        self.node.watch_hub.close();
        let stops = self.servers.into_iter().map(|server| server.stop(timeout));
        futures_util::future::join_all(stops).await;
        self.logs.flush().await;
        supervision.await_other_nodes().await;
        // Acknowledged writes are already durable, so a hung disk need not delay the exit.
        let clock = &*self.node.environment().clock;
        let stopped = timeout_at(clock, deadline_in(clock, HUNG_AFTER), self.node.stop()).await;
        if stopped.is_none() {
            log::error!("skipped the final checkpoint because a disk did not respond");
        }
        self.transport.close(Duration::from_secs(1)).await;
        if stopped.is_some() {
            super::process::stop_marker::write(&self.node).await;
        }
        log::info!("stopped");
    }
}

/// Completes the capacity in `config`, and starts the node and its background work.
async fn start_node(
    config: &mut Config,
    supervision: &Supervision,
    secrets: &Secrets,
    stored_state: StoredState,
    transport: &Arc<QuicTransport>,
    gossip: &Arc<ChitchatGossip>,
) -> anyhow::Result<Arc<Node>> {
    super::storage::disk_size::apply(config, &stored_state, &**gossip).await;
    warn_about_overrides(&config.node, &stored_state);
    let node = Node::start(
        settings(config, secrets),
        stored_state,
        Arc::clone(transport) as Arc<dyn Transport>,
        Arc::clone(gossip) as Arc<dyn Gossip>,
    )
    .await
    .context("cannot start the node")?;
    node.supervision.get_or_init(|| supervision.clone());
    start_background_work(config, &node)?;
    node.topology.set_rebuild_after(config.repair.rebuild_after);
    let backups = super::metadata_backups::worker(&node, config);
    let exporter = node.shared_admin().redundancy_exporter(redundancy_risk(config));
    node.workers.start([backups, exporter]);
    Ok(node)
}

/// Returns the total connection limit for all HTTP listeners. The limit leaves enough file
/// descriptors for the node's own files.
fn connection_limit(config: &Config) -> anyhow::Result<usize> {
    let (files, tcp_with_peers) = (raise_descriptor_limit(), bulk_connection_limit(config));
    let connection_limit = max_connections_for_limit(files).saturating_sub(tcp_with_peers);
    log::info!(files, connection_limit, tcp_with_peers, "computed the file and connection limits");
    ensure!(
        connection_limit >= CONNECTIONS_MIN,
        "the open-file limit of {files} is too low: raise it with LimitNOFILE in the systemd \
         unit, or with ulimit -n"
    );
    Ok(connection_limit)
}

/// Returns the maximum number of bulk TCP connections with peers.
fn bulk_connection_limit(config: &Config) -> usize {
    if config.allows_bulk_tcp() { max_peer_connections(raise_descriptor_limit()) } else { 0 }
}

async fn open_storage(
    config: &Config,
    environment: ProcessEnvironment,
) -> anyhow::Result<NodeEnvironment> {
    let ProcessEnvironment { clock, entropy, tasks } = environment;
    let directory = config.node.data_dir.clone();
    let (defaults, buffers_max) = (MetaOptions::default(), config.store.write_buffers);
    let options = MetaOptions {
        block_cache: config.store.block_cache.unwrap_or(defaults.block_cache),
        write_buffers: match config.unset.write_buffers {
            true => buffers_max.min(defaults.write_buffers),
            false => buffers_max,
        },
    };
    let inline =
        if config.store.blob_files { InlineStorage::BlobFiles } else { InlineStorage::Tables };
    let opened = blocking(&tasks, move || -> anyhow::Result<_> {
        super::storage::reserve::adjust(&directory)
            .with_context(|| format!("cannot use the data directory '{}'", directory.display()))?;
        let disk = OsDisk::open(&directory)?;
        // A failure recurs, and is reported, at the next backup.
        drop(super::metadata_backups::remove_checkpoint(&directory));
        let segments = OsDisk::open(&directory.join("segments"))?;
        let write_buffers = sizes::write_buffers(options.write_buffers, disk.space()?.total);
        let options = MetaOptions { write_buffers, ..options };
        let meta = RocksMeta::open_with(&directory.join("meta"), options, inline)?;
        Ok((disk, segments, meta.growing_to(buffers_max)))
    });
    let (disk, segments, meta) = opened.await.context("the node is stopping")??;
    Ok(NodeEnvironment {
        clock,
        entropy,
        tasks,
        disk: Arc::new(disk) as Arc<dyn Disk>,
        segments: Arc::new(segments) as Arc<dyn Disk>,
        mounts: Arc::new(OsMounts),
        meta: Arc::new(meta) as Arc<dyn MetaStore>,
    })
}

/// Binds the peer port and starts gossip on it.
async fn join_gossip(
    config: &Config,
    secrets: &Secrets,
    stored_state: &StoredState,
    supervision: &Supervision,
) -> anyhow::Result<(Arc<QuicTransport>, Arc<ChitchatGossip>)> {
    let node_environment = &stored_state.seams;
    let previous = previous_address(&*node_environment.meta);
    if let Some(previous) = previous {
        reject_clone(config, secrets, stored_state, previous).await?;
    }
    let identity = secrets.identity(stored_state.identity.node)?;
    let mut limits = QuicLimits { pipes: bulk_connection_limit(config), ..QuicLimits::default() };
    // A peer with the same request limit must not be rejected in the middle of an operation.
    limits.calls_per_peer =
        limits.calls_per_peer.max(http_limits(config).requests_max.saturating_mul(2));
    let transport = QuicTransport::bind(
        QuicConfig { listen: config.peer.listen, identity, limits },
        Arc::clone(&node_environment.clock),
        Arc::clone(&node_environment.entropy),
        Arc::clone(&node_environment.tasks),
        Arc::clone(&stored_state.site) as Arc<dyn quorate_network::net::FrameMetadata>,
    )?;
    let (advertise, peer_addresses) = resolve_addresses(config, previous).await?;
    record_address(stored_state, previous, advertise).await;
    // Pass the host names as well as the addresses, because all peers may restart with new
    // addresses that are not in DNS yet.
    let mut seeds: Vec<String> = config.cluster.peers.iter().map(ToString::to_string).collect();
    seeds.extend(peer_addresses.iter().map(ToString::to_string));
    // Previously seen members are seeds too, so the node finds the cluster even if the configured
    // peers are down.
    seeds.extend(stored_state.memory.book.all().iter().map(|known| known.address.to_string()));
    seeds.sort_unstable();
    seeds.dedup();
    let gossip = ChitchatGossip::start(
        Arc::clone(&transport),
        GossipConfig {
            cluster_id: secrets.gossip_name(),
            node: stored_state.identity.node,
            boot: stored_state.identity.boot,
            advertise,
            seeds,
            interval: supervision.gossip_interval(),
        },
        Arc::clone(&node_environment.clock),
        Arc::clone(&node_environment.tasks),
    )
    .await?;
    Ok((transport, gossip))
}

fn settings(config: &Config, secrets: &Secrets) -> NodeSettings {
    NodeSettings {
        name: config.node.name.clone(),
        zone: Zone::new(config.node.zone.clone()),
        capacity: config.node.capacity,
        capacity_is_limit: config.node.capacity_is_limit,
        disks: super::storage::disks::disk_directories(&config.node),
        secret: secrets.current.derive(STORED_SECRETS),
        limits: CatalogLimits {
            inline_max: config.store.inline_max,
            attached_max: config.store.attached_max,
            bodies_max: max_concurrent_bodies(config),
        },
        read_ahead: ByteCount(config.limits.body_bytes.0 / 4),
        auth_stale_max: config.cluster.auth_stale_max,
        patience: Timeouts { answer: config.limits.request_deadline / 3, ..Timeouts::default() },
        segment_size: config.store.segment_size,
        upkeep: BlobRepairSettings {
            scrub_interval: config.store.scrub_interval,
            fetch_rate: config.repair.fetch_rate,
        },
        collection: GcSettings {
            read_grace: config.store.read_grace,
            read_grace_min: config.limits.request_deadline * 2,
            lifecycle_day: config.s3.lifecycle_day,
            ..GcSettings::default()
        },
        classes: config.classes.schemes.clone(),
        hints: HintLimits { bytes_max: config.hints.bytes_max, age_max: config.hints.age_max },
        repair: RepairSettings {
            interval: config.repair.interval,
            purge_lag: config.repair.purge_lag,
        },
    }
}

/// Opens the admin port, and returns it with the connection budget that is left for other ports.
async fn open_admin_port(
    config: &Config,
    process: &ProcessEnvironment,
    supervision: &Supervision,
) -> anyhow::Result<(AdminPort, usize)> {
    let connection_limit = connection_limit(config)?;
    let share = connection_limit / ADMIN_CONNECTIONS_DIVISOR;
    let (clock, tasks) = (Arc::clone(&process.clock), Arc::clone(&process.tasks));
    let environment = Environment { clock, tasks, connections: Arc::new(Semaphore::new(share)) };
    let port = AdminPort::open(config, environment, supervision).await?;
    Ok((port, connection_limit - share))
}

/// Starts serving on all HTTP ports. The HTTPS listeners use `certificate`, and all new listeners
/// share a budget of `connection_limit`.
async fn listen(
    config: &Config,
    process: &Arc<NodeProcess>,
    backend: &Arc<AdminBackend>,
    certificate: Option<&Tls>,
    (admin_port, connection_limit): (AdminPort, usize),
    recorder: Recorder,
) -> anyhow::Result<Vec<Server>> {
    let node_environment = process.node.environment();
    let (clock, tasks) = (Arc::clone(&node_environment.clock), Arc::clone(&node_environment.tasks));
    let limits = http_limits(config);
    let client_connections = Arc::new(Semaphore::new(connection_limit));
    let environment = Environment { clock, tasks, connections: client_connections };
    let (drain, supervision) = (process.drain.clone(), process.supervision.clone());
    let mut listeners =
        HttpListeners { drain, supervision, environment, limits, recorder, servers: Vec::new() };
    let federation = super::federation::start(config, &process.node)?;
    let backends =
        (&**process, Arc::new(HealthProbes(Arc::clone(backend))) as _, Arc::clone(&federation));
    let (s3, kv) = open_client_ports(&mut listeners, config, backends, certificate).await?;
    let token = config.admin.token.as_ref().context("admin.token is missing")?;
    let read_only_token = config.admin.read_only_token.as_ref().map(Secret::reveal);
    let tokens = process.secrets.admin_token(token.reveal()).with_read_only(read_only_token);
    let admin = router(Arc::clone(backend).router(tokens));
    let admin = process.supervision.with_server_metrics(Api::new(admin));
    let (admin_token, recorder) = (token.reveal(), listeners.recorder.clone());
    let backends = ConsoleBackends { admin, admin_token, s3, kv, recorder, federation };
    let ConsoleHandlers { with_admin, console_only } =
        console::handlers(config, &process.node, backends);
    if let (Some(address), Some(tls)) = (config.console.tls_listen, certificate) {
        listeners
            .open("console.tls", address, Some(tls.clone()), move |it| console_only.call(it))
            .await?;
    }
    listeners.servers.extend(admin_port.serve(with_admin, listeners.recorder));
    process.report_to_supervisor();
    Ok(listeners.servers)
}

/// Starts the listeners of the S3 and key-value APIs, and returns their handlers for the console to
/// call.
async fn open_client_ports(
    listeners: &mut HttpListeners,
    config: &Config,
    (process, health, federation): (&NodeProcess, Arc<dyn Health>, Arc<Federation>),
    certificate: Option<&Tls>,
) -> anyhow::Result<(Api, Api)> {
    let node = &process.node;
    let proxies = Proxies::new(&config.s3.trusted_proxies);
    let port = S3Port::new(node, config, &listeners.limits, health, federation);
    super::ports::websites::listen(listeners, config, (&**node, port.s3.clone()), certificate)
        .await?;
    let frontends = Arc::clone(&port.frontends);
    frontends.follow_limits(&process.reloader);
    let port = Arc::new(port);
    let s3 = proxies.unveil(move |request| Arc::clone(&port).handle(request));
    listeners.open("s3", config.s3.listen, None, s3.clone()).await?;
    if let (Some(address), Some(tls)) = (config.s3.tls_listen, certificate) {
        listeners.open("s3.tls", address, Some(tls.clone()), s3.clone()).await?;
    }
    let kv = proxies.unveil(move |request| {
        let frontends = Arc::clone(&frontends);
        async move { frontends.handle_kv(request).await }
    });
    listeners.open("kv", config.kv.listen, None, kv.clone()).await?;
    if let (Some(address), Some(tls)) = (config.kv.tls_listen, certificate) {
        listeners.open("kv.tls", address, Some(tls.clone()), kv.clone()).await?;
    }
    Ok((Api::new(s3), Api::new(kv)))
}
