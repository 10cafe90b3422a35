//! The directories and the nodes of a simulated server, as its event loop sees them.

use std::io;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use quorate_base::env::{NodeSlot, blocking};
use quorate_base::types::NodeId;
use quorate_cluster::membership::Gossip;
use quorate_network::net::Transport;
use quorate_node::config::{InitialResources, RootCredential, Secret};
use quorate_node::server::serve_opened_disk;
use quorate_node::supervision::{Progress, Supervision, Supervisor};
use quorate_node::{EmptyDirectory, NodeEnvironment, OpenedNode, ServeOptions, StoredState};
use quorate_supervisor::{Contents, Ending, Inspection, Label, Machine, NodeLaunch, ServerRecord};

use super::{BUCKET, Directory, Mount, Server, server_config, slots};
use crate::sites::{ACCESS_KEY, SECRET_KEY};
use crate::world::{SimNode, World};

/// The peer port of a running node, which closes when the node ends.
struct PeerPort(Arc<World>, SimNode);

impl Drop for PeerPort {
    fn drop(&mut self) {
        // After a crash, the port may already belong to the next node.
        if !self.1.tasks.stopped() {
            self.0.stop(self.1.node);
        }
    }
}

fn hold<T: Send + Sync + 'static>(supervisor: &dyn Supervisor, storage: T) -> Arc<T> {
    let storage = Arc::new(storage);
    supervisor.hold(Arc::clone(&storage) as _);
    storage
}

impl Server {
    /// Applies `work` to the directory at `path`, if it exists.
    fn access<T>(&self, path: &Path, work: impl FnOnce(&mut Directory) -> T) -> Option<T> {
        let mut directories = self.directories.lock();
        let directory = directories.get_mut(path)?;
        match directory.mount {
            Mount::Renamed | Mount::Unplugged => return None,
            Mount::Hung => self.use_disk(directory.node),
            Mount::Healthy | Mount::Frozen => {}
        }
        Some(work(directory))
    }

    /// Makes the running blocking work wait for the disk of `node`.
    fn use_disk(&self, node: NodeId) {
        self.cluster.with_machine(node, |machine| machine.disk.device.record_use());
    }

    /// Opens the storage and the links of a node, as `OpenedNode::open` does on a real machine.
    async fn open(&self, launch: &NodeLaunch, sim: &SimNode) -> anyhow::Result<OpenedNode> {
        let (world, supervisor) = (self.cluster.world(), &*launch.supervisor);
        let storage = self.cluster.next_boot_storage(sim.node).context("the run has ended")?;
        let environment = NodeEnvironment {
            clock: sim.clock.clone(),
            entropy: sim.entropy.clone(),
            tasks: Arc::clone(&launch.tasks),
            disk: hold(supervisor, storage.disk) as _,
            segments: hold(supervisor, storage.segments) as _,
            mounts: Arc::new(storage.extra_disks),
            meta: hold(supervisor, storage.meta) as _,
        };
        let stored_state = StoredState::load(environment).await?;
        for (peer, address) in world.network().addresses() {
            sim.transport.learn(peer, address);
        }
        sim.transport.link_facts(Arc::clone(&stored_state.context) as _);
        let siblings = &supervisor.shared().siblings;
        let names = (1..=u16::MAX).take(self.nodes.len()).map(|it| launch.record.node_name(it));
        siblings.expect_nodes(names.map(|name| (name, sim.address.port())).collect());
        let links =
            siblings.attach(&stored_state, sim.address, sim.transport.clone(), sim.gossip.clone());
        Ok(OpenedNode::simulated(stored_state, links))
    }

    async fn serve(self: Arc<Self>, launch: NodeLaunch) -> anyhow::Result<()> {
        *self.supervisor.lock() = Some(Arc::clone(&launch.supervisor));
        let (server, path) = (Arc::clone(&self), launch.disk.path.clone());
        let probe = move || server.access(&path, |it| it.node).inspect(|it| server.use_disk(*it));
        let node = blocking(&launch.tasks, probe).await.flatten().context("the disk is gone")?;
        launch.supervisor.report_progress(Progress::Starting);
        let world = self.cluster.world();
        let port = PeerPort(Arc::clone(world), world.boot(node).context("the run has ended")?);
        let (sim, members, mut config) = (&port.1, world.nodes().len(), server_config());
        if members == self.nodes.len() {
            // Real gossip stays dormant until it hears of another server.
            sim.gossip.withdraw();
        }
        launch.configure(&mut config, sim.address.ip().to_string(), self.expect)?;
        let opened = Box::pin(self.open(&launch, sim)).await?;
        let root = Some(RootCredential {
            access_key_id: ACCESS_KEY.to_owned(),
            secret_access_key: Secret::new(SECRET_KEY),
            is_given: true,
        });
        let buckets = vec![BUCKET.parse()?];
        let options = ServeOptions {
            config: config.with_memory_shares(),
            generated: None,
            empty: EmptyDirectory::Unmounted,
            loss: <_>::default(),
            initial_resources: InitialResources { root, buckets, encrypts_all: false },
            ready: oneshot::channel().0,
            tasks: launch.tasks,
            webhooks: Vec::new(),
            reloader: None,
            upgrade_hold: false,
            supervision: Supervision(Some(launch.supervisor)),
            take_over: None,
            setup: <_>::default(),
        };
        serve_opened_disk(options, opened).await
    }
}

impl Machine for Server {
    fn inspect(&self, path: &Path) -> Inspection {
        let (contents, label) = match self.access(path, |directory| directory.label.clone()) {
            None => (Contents::Missing, None),
            Some(None) => (Contents::Empty, None),
            Some(label) => (Contents::Node, label),
        };
        Inspection { contents, label, ..Inspection::default() }
    }

    fn update(&self, path: &Path, record: &ServerRecord) -> io::Result<()> {
        let update = |Directory { node, label, .. }: &mut Directory| {
            if let Some(label) = label.as_mut().filter(|it| record.owns(it) && it.server != *record)
            {
                *label = record.label(label.disk);
                self.use_disk(*node);
            }
        };
        self.access(path, update).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn claim(&self, path: &Path, label: &Label) -> anyhow::Result<()> {
        let claim = |directory: &mut Directory| {
            ensure!(directory.label.is_none(), "the directory is not empty");
            directory.label = Some(label.clone());
            self.use_disk(directory.node);
            Ok(())
        };
        self.access(path, claim).context("the directory does not exist")?
    }

    fn follow(&self, _record: &ServerRecord) {}

    fn slot_of(&self, disk: u16) -> NodeSlot {
        slots::slot_of(self.disks_before + disk)
    }

    fn run_node(self: Arc<Self>, launch: NodeLaunch) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let (server, number) = (Arc::clone(&self), launch.number);
            let result = Box::pin(self.serve(launch)).await;
            result.inspect_err(|error| server.fail(&format!("disk {number} failed: {error:#}")))
        })
    }

    fn stop_listening(&self, _ending: Ending) -> BoxFuture<'static, ()> {
        self.close_port()
    }
}
