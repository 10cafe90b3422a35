//! The real machine of a server: its directories, its address, its listeners and its nodes.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use quorate_base::env::{blocking, log};
use quorate_node::config::{Config, MinioVariables};
use quorate_node::server::SharedResources;
use quorate_node::supervision::{Progress, Supervision};
use quorate_node::{EmptyDirectory, Listeners, Reloader, ServeOptions, serve_disk};

use super::assignment::DiskAssignment;
use super::config_source::{ConfigSource, ResolvedConfig, relevant_variables};
use super::directory::{self, Inspection};
use super::label::{Label, ServerRecord};
use super::machine::{Ending, Machine, NodeLaunch};
use super::peering::{Peering, peer_port};
use super::process::{SupervisorLink, take_over};
use super::state_files::Certificate;

/// The options of `quorate server` that a node needs.
#[derive(Clone)]
pub struct NodeOptions {
    /// The sources from which the node reads and reloads its configuration.
    pub source: ConfigSource,
    /// Whether the node rebuilds an empty data directory from the other members.
    pub rebuild: bool,
    /// The treatment of lost segment files that no other disk can restore.
    pub loss: quorate_node::SegmentLoss,
    /// Whether the node keeps the formats of the previous release.
    pub upgrade_hold: bool,
    /// The request to migrate from the drives on which the nodes run.
    pub take_over: Option<quorate_migration::TakeOver>,
    /// The declarations that the nodes apply before they report ready.
    pub setup: quorate_node::InitialSetup,
}

impl NodeOptions {
    /// Returns the treatment of an empty data directory that the cluster knows as a member.
    #[must_use]
    pub const fn empty_directory(&self) -> EmptyDirectory {
        if self.rebuild { EmptyDirectory::Lost } else { EmptyDirectory::Unmounted }
    }
}

/// A function that applies a reloaded configuration to a part of the process.
pub(super) type ReloadSubscriber = Arc<dyn Fn(&Config) + Send + Sync>;

pub(super) struct OsMachine {
    pub(super) options: NodeOptions,
    pub(super) peering: Mutex<Peering>,
    /// The peer port of the first disk, as other nodes dial it.
    pub(super) first_peer_port: u16,
    /// The generation of the record that the links between the nodes have followed.
    pub(super) followed: Mutex<Option<u64>>,
    pub(super) certificate: Option<Certificate>,
    pub(super) resources: Arc<SharedResources>,
    pub(super) subscribers: [ReloadSubscriber; 2],
    pub(super) listeners: Mutex<Option<Listeners>>,
    pub(super) stop_timeout: Duration,
    pub(super) supervisor: SupervisorLink,
}

impl OsMachine {
    fn assignment(&self, launch: &NodeLaunch) -> DiskAssignment {
        let peering = self.peering.lock();
        launch.assignment(peering.host(), peering.added_seeds(launch.disk.stage), peering.expect)
    }

    async fn serve(self: Arc<Self>, launch: NodeLaunch) -> anyhow::Result<()> {
        let source = self.options.source.clone().for_disk(self.assignment(&launch));
        let NodeLaunch { disk, tasks, supervisor, first_write, .. } = launch;
        let rebuild = self.options.rebuild || disk.awaits_rebuild();
        let options = NodeOptions { source: source.clone(), rebuild, ..self.options.clone() };
        take_over(&disk.path, &tasks, &first_write).await?;
        let prepare = move || {
            first_write.measure(|| {
                directory::prepare_for_node(&disk.path, disk.stage)?;
                super::place_record::remember(quorate_node::drive_of(&disk.path));
                // The node's own first write reports a full or failed disk.
                drop(directory::probe(&disk.path));
                anyhow::Ok(())
            })?;
            let webhooks =
                MinioVariables::new(relevant_variables(std::env::vars_os())?).webhooks()?;
            anyhow::Ok((source.resolve_for_start()?.into_config(), webhooks))
        };
        let (resolved, webhooks) =
            blocking(&tasks, prepare).await.context("the node is stopping")??;
        supervisor.report_progress(Progress::Starting);
        let ResolvedConfig { config, generated, initial_resources, .. } = resolved;
        let (empty, upgrade_hold) = (options.empty_directory(), options.upgrade_hold);
        let reloader = Reloader::new(config.clone(), move || options.source.reload());
        for subscriber in self.subscribers.clone() {
            reloader.subscribe(move |loaded| subscriber(loaded));
        }
        let options = ServeOptions {
            config,
            generated,
            empty,
            loss: self.options.loss,
            initial_resources,
            // The event loop judges the readiness of the server.
            ready: oneshot::channel().0,
            tasks,
            webhooks,
            reloader: Some(reloader),
            upgrade_hold,
            supervision: Supervision(Some(supervisor)),
            take_over: self.options.take_over.clone(),
            setup: self.options.setup.clone(),
        };
        serve_disk(options).await
    }
}

impl Machine for OsMachine {
    fn inspect(&self, path: &Path) -> Inspection {
        directory::inspect(path)
    }

    fn update(&self, path: &Path, record: &ServerRecord) -> io::Result<()> {
        directory::update(path, record, self.certificate.as_ref())
    }

    fn is_writable(&self, path: &Path) -> bool {
        directory::probe(path).is_ok()
    }

    fn claim(&self, path: &Path, label: &Label) -> anyhow::Result<()> {
        directory::claim(path, label)
    }

    fn follow(&self, record: &ServerRecord) {
        let siblings = &self.resources.siblings;
        if self.followed.lock().replace(record.generation) != Some(record.generation) {
            let port = |number| peer_port(self.first_peer_port, number).ok();
            let nodes =
                record.active().filter_map(|(it, _)| Some((record.node_name(it), port(it)?)));
            siblings.expect_nodes(nodes.collect());
        }
        let mut peering = self.peering.lock();
        if peering.follow_address() {
            log::info!(address = %peering.host(), "advertised the machine's new address");
            siblings.advertise_host(peering.host());
        }
    }

    fn run_node(self: Arc<Self>, launch: NodeLaunch) -> BoxFuture<'static, anyhow::Result<()>> {
        self.serve(launch).boxed()
    }

    fn stop_listening(&self, ending: Ending) -> BoxFuture<'static, ()> {
        let (supervisor, listeners) = (self.supervisor.clone(), self.listeners.lock().take());
        let timeout = self.stop_timeout;
        Box::pin(async move {
            supervisor.stop_connections(ending).await;
            if let Some(listeners) = listeners {
                listeners.stop(timeout).await;
            }
        })
    }
}
