//! The testbed: a cluster in which each node has its own network address and disk.
//!
//! # Invariants
//! 1. The testbed exists only inside the sandbox, so it disappears when the runner exits for any
//!    reason.
//! 2. Nodes are stopped before their disks are unmounted and their network namespaces are removed.

mod clock;
pub(crate) mod command;
mod convergence;
mod disk;
mod disk_proxy;
mod kernel;
mod link;
mod network;
mod observations;
mod packet;
pub mod sandbox;
mod site_pair;
mod switch;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use quorate_base::env::OsClock;
use quorate_network::client::Credentials;

pub use clock::{ClockSource, faketime_library};
pub use convergence::await_convergence;
pub use disk::Disk;
pub(crate) use disk_proxy::DiskProxy;
pub use link::LinkQuality;
pub use switch::{PacketStats, Switch, between, clients_address};

use crate::client::Client;
use crate::cluster::{Cluster, Machines};
use crate::node_location::{NodeLocation, Tuning};
use crate::run_directory::RunDirectory;
use network::Network;

/// Client request timeout. It is longer than a node's timeout for peer requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Size of each disk in bytes.
const DISK_BYTES: u64 = 2 << 30;

/// The configuration of a testbed.
#[derive(Clone, Debug)]
pub struct TestbedConfig {
    /// Path of the server binary.
    pub binary: PathBuf,
    /// Number of initial members.
    pub nodes: usize,
    /// Number of additional machines that run but are not members yet.
    pub spares: usize,
    /// Seed for the switch's random choices.
    pub seed: u64,
    /// The configuration profile of the nodes.
    pub tuning: Tuning,
    /// The source of the nodes' wall clocks.
    pub clocks: ClockSource,
    /// The nodes' `index.split_size`, or `None` for the default.
    pub split_size: Option<&'static str>,
}

/// A function that adapts the machine of a node before its first start, and returns the proxies that
/// it mounted.
type Equip<'a> = dyn Fn(usize, &mut NodeLocation) -> anyhow::Result<Vec<DiskProxy>> + Sync + 'a;

/// A running cluster on its own network and disks.
pub struct Testbed {
    // The fields are declared in the order in which they must be dropped.
    cluster: Cluster,
    proxies: Vec<DiskProxy>,
    disks: Vec<Disk>,
    network: Network,
    directory: Arc<RunDirectory>,
    probe: Client,
    client: Client,
    credentials: Credentials,
    clock: Arc<OsClock>,
}

impl Testbed {
    /// Creates the network and the disks, starts the nodes, and initializes the cluster.
    ///
    /// # Errors
    /// Returns an error if any step fails. The run directory is preserved if the nodes had already
    /// started.
    pub async fn build(config: &TestbedConfig, clock: Arc<OsClock>) -> anyhow::Result<Self> {
        Self::build_equipped(config, 0, &|_, _| Ok(Vec::new()), clock).await
    }

    /// Builds a testbed with a second cluster of `other_nodes` nodes, unless that number is 0.
    pub(crate) async fn build_equipped(
        config: &TestbedConfig,
        other_nodes: usize,
        equip: &Equip<'_>,
        clock: Arc<OsClock>,
    ) -> anyhow::Result<Self> {
        let directory = RunDirectory::make()?;
        let machines = config.nodes + config.spares + other_nodes;
        let network = Network::build(machines, config.seed, Arc::clone(&clock))?;
        let mut disks = Vec::new();
        let mut proxies = Vec::new();
        let mut locations = Vec::new();
        for node in 1..=machines {
            let home = directory.path().join(format!("node-{node}"));
            std::fs::create_dir_all(&home)?;
            let disk = Disk::make(home.join("disk.img"), home.join("disk"), DISK_BYTES)?;
            let data = disk.path().join("data");
            disks.push(disk);
            let launcher = Network::launcher(node);
            let mut location = NodeLocation::at(switch::address(node), home, data, launcher);
            location.variables = config.clocks.variables(&location.home)?;
            if let Some(size) = config.split_size {
                location.variables.push(("QUORATE_INDEX__SPLIT_SIZE".to_owned(), size.to_owned()));
            }
            proxies.extend(equip(node, &mut location)?);
            locations.push(location);
        }
        let probe = Client::nobody(Arc::clone(&clock), REQUEST_TIMEOUT)?;
        let form = async |places, founders| {
            let machines = Machines { places, founders, tuning: config.tuning };
            let (own, clock) = (Arc::clone(&directory), Arc::clone(&clock));
            let mut cluster = Cluster::start_at(&config.binary, own, machines, clock)?;
            let credentials = cluster.form(&probe).await.inspect_err(|_| directory.keep())?;
            anyhow::Ok((cluster, credentials))
        };
        let others = locations.split_off(machines - other_nodes);
        let (mut cluster, credentials) = form(locations, config.nodes).await?;
        if other_nodes > 0 {
            cluster.adopt(form(others, other_nodes).await?.0);
        }
        let client = Client::new(credentials.clone(), Arc::clone(&clock), REQUEST_TIMEOUT)?;
        Ok(Self { cluster, proxies, disks, network, directory, probe, client, credentials, clock })
    }

    /// Returns the node processes.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Returns the node processes for starting, killing or pausing.
    pub fn cluster_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    /// Returns the switch that connects the nodes.
    #[must_use]
    pub fn switch(&self) -> &Switch {
        self.network.switch()
    }

    /// Returns the disk of `node` (1-based).
    #[must_use]
    pub fn disk(&self, node: usize) -> Option<&Disk> {
        self.disks.get(node.checked_sub(1)?)
    }

    /// Returns the directory of a node's segment files.
    ///
    /// # Errors
    /// Returns an error if the node does not exist.
    pub fn segments(&self, node: usize) -> anyhow::Result<PathBuf> {
        Ok(self.location(node)?.data.join("segments"))
    }

    /// Returns a node's data directory.
    ///
    /// # Errors
    /// Returns an error if the node does not exist.
    pub fn data(&self, node: usize) -> anyhow::Result<PathBuf> {
        Ok(self.location(node)?.data)
    }

    /// Deletes a node's data directory.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be removed.
    pub fn wipe(&self, node: usize) -> anyhow::Result<()> {
        let data = self.data(node)?;
        match std::fs::remove_dir_all(&data) {
            // A node that was removed as lost may have been wiped already.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("cannot remove {}", data.display())),
        }
    }

    /// Offsets a node's clock by `offset_ms` and runs it at `percent` of real speed.
    ///
    /// # Errors
    /// Returns an error if the clock file cannot be written.
    pub fn set_clock(&self, node: usize, offset_ms: i64, percent: u32) -> anyhow::Result<()> {
        clock::set(&self.location(node)?.home, offset_ms, percent)
    }

    fn location(&self, node: usize) -> anyhow::Result<NodeLocation> {
        let location = node.checked_sub(1).and_then(|at| self.cluster.places().get(at).cloned());
        location.with_context(|| format!("node {node} does not exist"))
    }

    /// Restores all links, restarts or resumes all nodes, and waits until every node is live.
    ///
    /// # Errors
    /// Returns an error if a node does not become live.
    pub async fn heal(&mut self) -> anyhow::Result<()> {
        self.network.switch().heal();
        for node in 1..=self.disks.len() {
            self.cluster.start_node(node)?;
            self.cluster.resume(node)?;
        }
        for node in 1..=self.disks.len() {
            self.cluster.wait_live(&self.probe, node).await?;
        }
        Ok(())
    }

    /// Waits until all members are ready.
    ///
    /// # Errors
    /// Returns an error if a member does not become ready.
    pub async fn await_ready(&mut self) -> anyhow::Result<()> {
        for node in self.cluster.members().to_vec() {
            self.cluster.wait_ready(&self.probe, node).await?;
        }
        Ok(())
    }

    /// Returns whether a node passes its readiness check.
    ///
    /// # Errors
    /// Returns an error if the node does not exist.
    pub async fn is_ready(&self, node: usize) -> anyhow::Result<bool> {
        Ok(self.probe.probe(self.location(node)?.admin, "/health/ready").await)
    }

    /// Returns an authenticated client of the cluster.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Changes the request timeout of [`Testbed::client`].
    pub(crate) fn with_request_timeout(mut self, timeout: Duration) -> anyhow::Result<Self> {
        self.client = Client::new(self.credentials.clone(), Arc::clone(&self.clock), timeout)?;
        Ok(self)
    }

    /// Returns a client whose clock is wrong by `offset_ms`.
    pub(crate) fn skewed_client(&self, offset_ms: i64) -> anyhow::Result<Client> {
        let clock = Arc::new(clock::SkewedClock { clock: Arc::clone(&self.clock), offset_ms });
        Client::with_clock(self.credentials.clone(), clock, REQUEST_TIMEOUT)
    }

    /// Returns the disk proxies in the order in which they were mounted.
    pub(crate) fn disk_proxies(&self) -> &[DiskProxy] {
        &self.proxies
    }

    /// Returns the run directory.
    #[must_use]
    pub fn folder(&self) -> &RunDirectory {
        &self.directory
    }
}
