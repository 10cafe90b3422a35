//! A node that has started, with the steps of its graceful shutdown. A separate node and the node of
//! a server's disk differ only in how their requests and their orders arrive.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures_util::FutureExt;
use prometheus::IntGauge;

use quorate_admin::backend::published::HUNG_AFTER;
use quorate_admin::backend::{AdminBackend, STORED_SECRETS, TrafficHistory};
use quorate_base::env::{PerNode, blocking, build_info, deadline_in, log, metrics, timeout_at};
use quorate_base::types::{ByteCount, Zone};
use quorate_blob::BlobRepairSettings;
use quorate_catalog::CatalogLimits;
use quorate_cluster::tables::{HintLimits, RepairSettings, Timeouts};
use quorate_maintenance::GcSettings;
use quorate_network::http::Tls;

use super::audit::RequestLogs;
use super::cluster::join::PeerLinks;
use super::config::Config;
use super::open::OpenedNode;
use super::ports::handlers::Handlers;
use super::process::control::{NodeProcess, redundancy_risk};
use super::process::reloader::Reloader;
use super::process::secrets::Secrets;
use super::process::supervision::Supervision;
use super::serve::ServeOptions;
use super::services::start_background_work;
use super::start::{Node, NodeSettings, StoredState};
use super::startup::layout_overrides::warn_about_overrides;
use super::startup::provisioning::ProvisioningTask;
use super::storage::media::MediaSettings;

static STARTED: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_started_seconds",
        "Start time of the node, in seconds since the Unix epoch.",
    )
});

/// A node that has started, with its request handlers and its peer connections.
pub(crate) struct RunningNode {
    pub(crate) process: Arc<NodeProcess>,
    pub(crate) handlers: Handlers,
    pub(crate) logs: RequestLogs,
    pub(crate) links: PeerLinks,
    /// The time for which the node serves while it is unready, and whether the operator has set it.
    drain_time: (Duration, bool),
    provisioning: Option<ProvisioningTask>,
    /// The backend, which answers the queries of peers even after the listeners have stopped.
    _admin: Arc<AdminBackend>,
    _release: Option<ReleaseOnDrop>,
}

/// A guard that frees the node of a server, which outlives the node, even if its start fails.
struct ReleaseOnDrop(Arc<Node>);

impl Drop for ReleaseOnDrop {
    fn drop(&mut self) {
        self.0.release();
    }
}

impl RunningNode {
    /// Starts the node and its background work. `certificate` is that of the HTTPS listeners.
    pub(crate) async fn start(
        options: ServeOptions,
        reloader: Arc<Reloader>,
        opened: OpenedNode,
        certificate: Option<Tls>,
    ) -> anyhow::Result<Self> {
        let ServeOptions {
            mut config,
            initial_resources,
            ready,
            webhooks,
            supervision,
            take_over,
            setup,
            ..
        } = options;
        let OpenedNode { stored_state, links, has_real_disk } = opened;
        build_info::publish_metric();
        STARTED.set(
            i64::try_from(stored_state.environment.clock.wall().0 / 1_000).unwrap_or(i64::MAX),
        );
        let secrets = Secrets::of(&config, initial_resources.root.as_ref())?;
        if has_real_disk {
            super::storage::disk_size::apply(&mut config, &stored_state, &*links.gossip).await;
        }
        let node = start_node(&config, &supervision, &secrets, stored_state, &links).await?;
        let release = supervision.0.is_some().then(|| ReleaseOnDrop(Arc::clone(&node)));
        if has_real_disk {
            node.note_secret_on_disks(&config, &initial_resources).await?;
        }
        let awaits_take_over = take_over.is_some() || is_on_minio_drive(&config, &node).await;
        node.awaits_take_over.store(awaits_take_over, Ordering::Relaxed);
        start_workers(&config, &node)?;
        if has_real_disk {
            node.workers.start([super::metadata_backups::worker(&node, &config)]);
        }
        let peers = links.discover(&config, &node);
        let process = NodeProcess::new(&config, &node, secrets, reloader, peers, supervision)?;
        process.awaits_setup.store(setup.file.is_some(), Ordering::Relaxed);
        let admin = process.admin_backend(&config, TrafficHistory::start(&node.shared_admin()));
        let logs = RequestLogs::start(&config, &node).await?;
        drop(certificate.map(|certificate| node.certificate.set(certificate)));
        node.await_peer_state().await;
        let handlers = Handlers::new(&config, &process, &admin, &logs.recorder)?;
        super::process::reloading::subscribe(&process);
        node.peer_queries.answer_with(&admin);
        let provisioning = Some(ProvisioningTask {
            expect: config.cluster.expect,
            peers: config.cluster.peers.clone(),
            take_over: take_over.map(|it| it.with_root(initial_resources.minio_root())),
            resources: initial_resources,
            webhooks,
            setup,
            ready,
        });
        let drain_time = (config.node.drain_time, !config.unset.drain_time);
        let (_admin, _release) = (admin, release);
        Ok(Self { process, handlers, logs, links, drain_time, provisioning, _admin, _release })
    }

    /// Starts provisioning, which makes the node ready. Call this once requests reach the handlers.
    pub(crate) fn provision(&mut self) {
        let (process, node) = (Arc::clone(&self.process), &self.process.node);
        if let Some(task) = self.provisioning.take() {
            node.environment().tasks.spawn("beginning", process.provision(task).boxed()).detach();
        }
        let context = node.coordinator.context();
        log::info!(node = %context.node, boot = context.boot, "node started");
    }

    /// Waits for a fault after which the node must not continue to serve.
    pub(crate) async fn fault(&self) -> anyhow::Error {
        let mut verdict = self.process.node.membership.verdict();
        let rollback = async { verdict.wait_for(Option::is_some).await.ok()?.clone() };
        tokio::select! {
            biased;
            Some(reason) = rollback => anyhow!("{reason}"),
            reason = self.links.ended() => {
                anyhow!("the node stopped because gossip ended ({reason}); restart the node")
            }
        }
    }

    /// Keeps serving as an unready node until the drain time has passed or `interrupted` completes.
    pub(crate) async fn drain(&self, interrupted: impl Future<Output = ()>) {
        let (NodeProcess { node, drain, supervision, .. }, (time, is_configured)) =
            (&*self.process, self.drain_time);
        let is_useful = is_configured || supervision.has_live_peer(&self.links.gossip.peers());
        let time = if is_useful { time } else { Duration::ZERO };
        drain.begin(node);
        log::info!(?time, "drain started; a second signal ends it");
        tokio::select! {
            biased;
            () = interrupted => {}
            _ = self.fault() => {}
            () = node.environment().clock.sleep(time) => {}
        }
    }

    /// Writes the final checkpoint and closes the peer connections. No request may be running.
    pub(crate) async fn stop(self) {
        let node = &self.process.node;
        // Acknowledged writes are already durable, so a hung disk need not delay the exit.
        let clock = &*node.environment().clock;
        let stopped = timeout_at(clock, deadline_in(clock, HUNG_AFTER), node.stop()).await;
        if stopped.is_none() {
            log::error!("skipped the final checkpoint because a disk did not respond");
        }
        self.links.close(Duration::from_secs(1)).await;
        if stopped.is_some() {
            super::process::stop_marker::write(node).await;
        }
        log::info!("stopped");
    }
}

async fn is_on_minio_drive(config: &Config, node: &Node) -> bool {
    let directory = config.node.data_dir.clone();
    let check = move || crate::startup::minio_volume::is_beside_minio(&directory);
    blocking(&node.environment().tasks, check).await.unwrap_or_default()
}

async fn start_node(
    config: &Config,
    supervision: &Supervision,
    secrets: &Secrets,
    stored_state: StoredState,
    links: &PeerLinks,
) -> anyhow::Result<Arc<Node>> {
    warn_about_overrides(&config.node, &stored_state);
    let settings = settings(config, secrets, supervision.bodies_max(config));
    let (transport, gossip) = (Arc::clone(&links.transport), Arc::clone(&links.gossip));
    let node = Node::start(settings, stored_state, transport, gossip).await;
    let node = node.context("cannot start the node")?;
    node.supervision.get_or_init(|| supervision.clone());
    if let Some(shared) = supervision.shared() {
        node.catalog.share_bodies(&shared.bodies);
    }
    Ok(node)
}

fn start_workers(config: &Config, node: &Arc<Node>) -> anyhow::Result<()> {
    start_background_work(config, node)?;
    node.topology.set_rebuild_after(config.repair.rebuild_after);
    let exporter = node.shared_admin().redundancy_exporter(redundancy_risk(config));
    node.workers.start([exporter]);
    Ok(())
}

fn settings(config: &Config, secrets: &Secrets, bodies_max: usize) -> NodeSettings {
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
            bodies_max,
        },
        read_ahead: ByteCount(config.limits.body_bytes.0 / 4),
        auth_stale_max: config.cluster.auth_stale_max,
        timeouts: Timeouts { answer: config.limits.request_deadline / 3, ..Timeouts::default() },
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
        media: MediaSettings::of(config),
        hints: HintLimits { bytes_max: config.hints.bytes_max, age_max: config.hints.age_max },
        repair: RepairSettings {
            interval: config.repair.interval,
            purge_lag: config.repair.purge_lag,
        },
    }
}
