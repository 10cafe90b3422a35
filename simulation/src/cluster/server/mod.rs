//! Simulated servers with several disks. Each runs the production event loop, router and in-memory
//! links, with one node for each disk.
//!
//! A disk is a machine of a [`Cluster`], which supplies its storage and its peer port. All nodes of a
//! server share one scheduler, so an async task that waits for a hung disk freezes all of them.

mod machine;
mod process;
mod slots;
mod workload;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use parking_lot::Mutex;
use serde_json::json;

use quorate_admin::admin_api::{ServerDiskChange, ServerReport};
use quorate_base::types::{ByteCount, NodeId};
use quorate_node::config::{Config, Secret};
use quorate_node::supervision::{Supervisor, SupervisorCall};
use quorate_supervisor::{Label, ServerRecord};

use super::{Cluster, ClusterOptions, POLL_INTERVAL, Speed, Volume};
use crate::sites::SECRET_KEY;
use crate::trace::Event;
use crate::world::World;
use process::Process;

pub use workload::Workload;

/// The bucket that every cluster of servers creates at its first start.
pub const BUCKET: &str = "data";
/// The time within which healthy disks must be in service, including any rebuild.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(180);

/// The state of a disk and its mount point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mount {
    /// The disk works.
    Healthy,
    /// The directory is gone, but its open files still work.
    Renamed,
    /// The directory is gone, and its open files fail.
    Unplugged,
    /// The disk does not respond, but the kernel's caches answer for the directory.
    Frozen,
    /// Neither the disk nor its directory responds.
    Hung,
}

struct Directory {
    node: NodeId,
    label: Option<Label>,
    mount: Mount,
}

/// A machine with several disks, which are numbered from 1.
pub struct Server {
    cluster: Arc<Cluster>,
    name: String,
    /// The nodes of the disks, in order.
    nodes: Vec<NodeId>,
    /// The number of disks that the earlier servers have.
    disks_before: u16,
    /// The number of disks that found the cluster, or zero if this server joins it later.
    expect: u32,
    /// The maximum duration of a blocking operation.
    blocking_max: Duration,
    directories: Mutex<BTreeMap<PathBuf, Directory>>,
    process: Mutex<Option<Process>>,
    /// The link of the node that started last, through which an operator reaches the event loop.
    supervisor: Mutex<Option<Arc<dyn Supervisor>>>,
}

/// The size of a cluster of servers.
#[derive(Clone, Copy, Debug)]
pub struct ServerOptions {
    /// The number of servers.
    pub servers: u8,
    /// The number of disks of each server.
    pub disks: u8,
    /// The maximum duration of a blocking operation. Zero runs blocking operations inline.
    pub blocking_max: Duration,
}

/// The servers of one cluster.
pub struct Servers {
    /// The storage and the peer ports of all disks.
    pub cluster: Arc<Cluster>,
    /// The servers.
    pub all: Vec<Arc<Server>>,
}

impl Servers {
    /// Starts new servers, and waits until they have formed a cluster.
    ///
    /// # Errors
    /// Returns an error if a disk does not enter service.
    pub async fn start(world: &Arc<World>, options: ServerOptions) -> anyhow::Result<Self> {
        Self::start_first(world, options, options.servers).await
    }

    /// Works like [`Servers::start`] for the first `founders`. [`Servers::grow`] adds the others.
    ///
    /// # Errors
    /// Returns an error if a disk does not enter service.
    pub async fn start_first(
        world: &Arc<World>,
        options: ServerOptions,
        founders: u8,
    ) -> anyhow::Result<Self> {
        let disks = ClusterOptions { nodes: options.servers * options.disks, ..<_>::default() };
        let cluster = Cluster::new(world, disks, Box::new(|_, _| {}))?;
        let mut all = Vec::new();
        for (index, nodes) in world.nodes().chunks(options.disks.into()).enumerate() {
            let name = format!("server{index}");
            let paths: Vec<PathBuf> = (1..=nodes.len()).map(|it| path_of(&name, it)).collect();
            let record = ServerRecord::new(name.clone(), &paths);
            let labels = (1..=u16::MAX).map(|number| Some(record.label(number)));
            let directory = |(&node, label)| Directory { node, label, mount: Mount::Healthy };
            let directories = paths.into_iter().zip(nodes.iter().zip(labels).map(directory));
            let server = Arc::new(Server {
                cluster: Arc::clone(&cluster),
                name,
                nodes: nodes.to_vec(),
                disks_before: u16::try_from(index * nodes.len())?,
                expect: if index < founders.into() {
                    u32::from(founders * options.disks)
                } else {
                    0
                },
                blocking_max: options.blocking_max,
                directories: Mutex::new(directories.collect()),
                process: Mutex::default(),
                supervisor: Mutex::default(),
            });
            all.push(server);
        }
        all[..founders.into()].iter().try_for_each(Server::start)?;
        for server in &all[..founders.into()] {
            server.await_gateways(server.nodes.len(), RECOVERY_TIME_MAX).await?;
        }
        Ok(Self { cluster, all })
    }

    /// Starts the servers that did not found the cluster, and commits the plan that adds them.
    ///
    /// # Errors
    /// Returns an error if the cluster rejects the plan.
    pub async fn grow(&self) -> anyhow::Result<()> {
        let mut wishes = Vec::new();
        for server in self.all.iter().filter(|it| it.expect == 0) {
            server.start()?;
            wishes.extend(server.nodes.iter().map(|it| json!({"add": {"node": it.to_string()}})));
        }
        self.cluster.world().time().sleep(Duration::from_secs(10)).await;
        for (path, body) in [("stage", json!({"wishes": wishes})), ("commit", json!({}))] {
            let (client, path) = (self.all[0].client(), format!("/v1/layout/{path}"));
            let response = client.admin((http::Method::POST, &path), &body.to_string()).await?;
            ensure!(response.status.is_success(), "{path}: {:?}", response.body);
        }
        Ok(())
    }

    /// Waits until all disks of all servers are in service.
    ///
    /// # Errors
    /// Returns an error if a disk does not enter service.
    pub async fn recover(&self) -> anyhow::Result<()> {
        for server in &self.all {
            server.await_gateways(server.nodes.len(), RECOVERY_TIME_MAX).await?;
        }
        Ok(())
    }

    /// Ends all servers, and returns the failures of their processes and nodes.
    #[must_use]
    pub fn shut_down(&self) -> Vec<String> {
        self.all.iter().for_each(|server| server.crash());
        self.cluster.world().shut_down();
        self.cluster.clear();
        self.cluster.failures()
    }
}

fn path_of(server: &str, disk: usize) -> PathBuf {
    format!("/simulated/{server}/d{disk}").into()
}

fn server_config() -> Config {
    let mut config = Config::default();
    config.cluster.secret = Some(Secret::new(SECRET_KEY));
    config.admin.token = Some(Secret::new(SECRET_KEY));
    config.cluster.partitions = 32;
    // The default budget depends on the real machine.
    config.limits.memory = Some(ByteCount::gib(2));
    // The cache would hide lost data.
    config.limits.read_cache = Some(ByteCount(0));
    // A run starts at midnight, and the default window would open before the first purge has ended.
    config.repair.maintenance_window = "12:00-16:00".parse().unwrap_or_default();
    config
}

impl Server {
    /// Returns the node of a disk.
    #[must_use]
    pub fn node_of(&self, disk: usize) -> NodeId {
        self.nodes[disk - 1]
    }

    /// Returns the state of the disks, as `quorate disk list` shows it.
    #[must_use]
    pub fn report(&self) -> ServerReport {
        self.supervisor.lock().as_ref().map(|it| it.report()).unwrap_or_default()
    }

    /// Changes the state of a disk, which persists across restarts.
    pub fn set_mount(&self, disk: usize, mount: Mount) {
        let (node, is_stalled) = (self.node_of(disk), matches!(mount, Mount::Frozen | Mount::Hung));
        self.change(disk, |directory| directory.mount = mount);
        for volume in [Volume::Metadata, Volume::Segments] {
            let speed = if is_stalled { Speed::Hung } else { Speed::Normal };
            self.cluster.set_speed(node, volume, speed);
        }
        if mount == Mount::Unplugged {
            self.cluster.with_machine(node, |machine| machine.power.cut("unplugged"));
        }
    }

    /// Steps the clock that all disks share by `millis`.
    pub fn jump_clock(&self, millis: i64) {
        for node in &self.nodes {
            self.cluster.world().with_wall(*node, |wall| wall.jump(millis));
        }
    }

    /// Erases a disk and its label. As with [`Cluster::wipe`], its next node finds the identity that a
    /// real node would learn from its peers.
    ///
    /// # Errors
    /// Returns an error if the disk has never been a member.
    pub fn erase(&self, disk: usize) -> anyhow::Result<()> {
        self.change(disk, |directory| directory.label = None);
        self.cluster.wipe(self.node_of(disk))
    }

    /// Runs the equivalent of `quorate disk replace`.
    ///
    /// # Errors
    /// Returns an error if the server rejects the command.
    pub async fn replace(&self, disk: usize) -> anyhow::Result<()> {
        let supervisor = self.supervisor.lock().clone().context("the server is down")?;
        let change = ServerDiskChange::Replace(path_of(&self.name, disk).display().to_string());
        let result = supervisor.call(SupervisorCall::ChangeDisk(change)).await;
        result.map(drop).map_err(|error| anyhow::anyhow!("{error:?}"))
    }

    /// Runs the equivalent of `quorate cluster confirm-time --force`.
    ///
    /// # Errors
    /// Returns an error if the server is down.
    pub async fn confirm_time(&self) -> anyhow::Result<()> {
        let supervisor = self.supervisor.lock().clone().context("the server is down")?;
        let result = supervisor.call(SupervisorCall::AcceptSystemClock).await;
        result.map(drop).map_err(|error| anyhow::anyhow!("{error:?}"))
    }

    /// Waits until the server is ready, and gives its requests to exactly `count` ready nodes. A node
    /// that is being rebuilt does not count.
    ///
    /// # Errors
    /// Returns an error with the state of the disks once `timeout` has passed.
    pub async fn await_gateways(&self, count: usize, timeout: Duration) -> anyhow::Result<()> {
        let time = self.cluster.world().time();
        let deadline = time.elapsed() + timeout;
        while !self.is_ready() || self.ready_gateways() != count {
            let (name, found) = (&self.name, self.ready_gateways());
            ensure!(
                time.elapsed() < deadline,
                "{name} has {found} gateways instead of {count}: {:?} {:?}",
                self.report().disks,
                self.cluster.failures()
            );
            time.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn change(&self, disk: usize, change: impl FnOnce(&mut Directory)) {
        if let Some(directory) = self.directories.lock().get_mut(&path_of(&self.name, disk)) {
            change(directory);
        }
    }

    fn trace(&self, kind: &'static str, outcome: &'static str) {
        self.cluster.world().trace().record(Event::at(self.nodes[0], kind, 0, outcome));
    }

    fn fail(&self, failure: &str) {
        self.cluster.failures.lock().push(format!("{}: {failure}", self.name));
    }
}
