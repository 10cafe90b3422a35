//! The simulated world: a set of machines with their shared network, time and trace.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::env::Entropy;
use quorate_base::types::NodeId;

use crate::clock::{SimClock, WallClock, WorldTime};
use crate::entropy::{Seed, SimEntropy};
use crate::gossip::{GossipNetwork, Member, SimGossip};
use crate::network::{LinkQuality, NetworkOptions, SimNetwork, SimTransport};
use crate::tasks::{SimTasks, take_unreported_panics};
use crate::trace::{Event, TextLog, Trace};

/// The peer port of every machine.
const PEER_PORT: u16 = 9002;

/// The configuration of a world.
#[derive(Clone, Copy, Debug)]
pub struct WorldOptions {
    /// The network configuration.
    pub network: NetworkOptions,
    /// The maximum duration of a blocking operation. Zero runs blocking operations inline.
    pub blocking_max: Duration,
    /// Whether the trace stores a text log.
    pub text: TextLog,
}

impl Default for WorldOptions {
    fn default() -> Self {
        Self {
            network: NetworkOptions::default(),
            blocking_max: Duration::ZERO,
            text: TextLog::Off,
        }
    }
}

/// The simulated dependencies for one boot of one node.
#[derive(Clone)]
pub struct SimNode {
    /// The node ID.
    pub node: NodeId,
    /// The boot number, starting at 1.
    pub boot: u32,
    /// The peer address.
    pub address: SocketAddr,
    /// The monotonic and wall clocks.
    pub clock: Arc<SimClock>,
    /// The random stream, which differs for each boot.
    pub entropy: Arc<SimEntropy>,
    /// The task scheduler.
    pub tasks: Arc<SimTasks>,
    /// The transport for peer requests.
    pub transport: Arc<SimTransport>,
    /// The gossip instance, which has already joined the gossip network.
    pub gossip: Arc<SimGossip>,
}

struct Machine {
    address: SocketAddr,
    wall: Arc<WallClock>,
    boots: u32,
    up: bool,
    /// The schedulers of all boots, retained to collect their panics.
    tasks: Vec<Arc<SimTasks>>,
}

/// The machines, network, gossip and trace of one run. It must be used on the runtime of
/// [`simulate`].
pub struct World {
    /// The second byte of all node IDs, which distinguishes the worlds of one run.
    number: u8,
    seed: Seed,
    options: WorldOptions,
    time: WorldTime,
    trace: Arc<Trace>,
    network: Arc<SimNetwork>,
    gossip: Arc<GossipNetwork>,
    machines: Mutex<BTreeMap<NodeId, Machine>>,
}

impl World {
    /// Creates a world without machines and starts its clock.
    #[must_use]
    pub fn new(seed: Seed, options: WorldOptions) -> Arc<Self> {
        Self::numbered(0, seed, options)
    }

    /// Works like [`World::new`] for one of several worlds, whose node IDs differ.
    #[must_use]
    pub fn numbered(number: u8, seed: Seed, options: WorldOptions) -> Arc<Self> {
        let time = WorldTime::begin();
        let trace = Trace::new(time, options.text);
        let network =
            SimNetwork::new(time, seed.of("network"), options.network, Arc::clone(&trace));
        let gossip = GossipNetwork::new(Arc::clone(&network));
        let machines = Mutex::default();
        Arc::new(Self { number, seed, options, time, trace, network, gossip, machines })
    }

    /// Returns the ID of machine `number`, counted from 1, in a world from [`World::new`].
    #[must_use]
    pub fn node_id(number: u8) -> NodeId {
        let mut bytes = [0; 16];
        bytes[0] = number;
        bytes[15] = number;
        NodeId::from_bytes(bytes)
    }

    /// Adds `count` powered-off machines with addresses from 10.0.0.1 upward, and returns their IDs
    /// in order.
    pub fn add_machines(&self, count: u8) -> Vec<NodeId> {
        let mut machines = self.machines.lock();
        let first = u8::try_from(machines.len()).unwrap_or(u8::MAX).saturating_add(1);
        let id_of = |machine| {
            let mut bytes = *Self::node_id(machine).as_bytes();
            bytes[1] = self.number;
            NodeId::from_bytes(bytes)
        };
        let added: Vec<NodeId> = (first..first.saturating_add(count)).map(id_of).collect();
        for (number, node) in (first..).zip(&added) {
            let address = SocketAddr::from((Ipv4Addr::new(10, 0, 0, number), PEER_PORT));
            self.network.place(*node, address);
            let wall = Arc::new(WallClock::new(self.time));
            let machine = Machine { address, wall, boots: 0, up: false, tasks: Vec::new() };
            machines.insert(*node, machine);
        }
        added
    }

    /// Boots a node, and crashes it first if it is running. Returns `None` if the machine does not
    /// exist.
    pub fn boot(&self, node: NodeId) -> Option<SimNode> {
        self.crash(node);
        let (boot, address, wall) = {
            let mut machines = self.machines.lock();
            let machine = machines.get_mut(&node)?;
            machine.boots += 1;
            machine.up = true;
            (machine.boots, machine.address, Arc::clone(&machine.wall))
        };
        let seed = self.seed.of(&node.to_string()).with(u64::from(boot));
        let clock = SimClock::boot(wall);
        let tasks = SimTasks::new(seed.of("tasks"), self.options.blocking_max).of(node);
        let tasks = Arc::new(tasks);
        let entropy = Arc::new(SimEntropy::new(seed));
        let transport = self.network.boot(node, &clock, &tasks);
        let member = Member { node, boot, address };
        let gossip_entropy = entropy.fork("gossip");
        let gossip = SimGossip::join(&self.gossip, member, clock.clone(), &tasks, gossip_entropy);
        if let Some(machine) = self.machines.lock().get_mut(&node) {
            machine.tasks.push(Arc::clone(&tasks));
        }
        self.trace.record(Event::at(node, "machine", u64::from(boot), "boot"));
        let clock = Arc::new(clock);
        Some(SimNode { node, boot, address, clock, entropy, tasks, transport, gossip })
    }

    /// Kills a node, as with `kill -9`. Does nothing if the node is not running.
    pub fn crash(&self, node: NodeId) {
        if self.mark_down(node) {
            self.trace.record(Event::at(node, "machine", 0, "crash"));
            self.network.crash(node);
        }
    }

    /// Stops a node gracefully, so that its peers see its connections close.
    pub fn stop(&self, node: NodeId) {
        if self.mark_down(node) {
            self.trace.record(Event::at(node, "machine", 0, "stop"));
            self.network.stop(node);
        }
    }

    fn mark_down(&self, node: NodeId) -> bool {
        let mut machines = self.machines.lock();
        machines.get_mut(&node).is_some_and(|machine| std::mem::replace(&mut machine.up, false))
    }

    /// Returns whether a node is running.
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        self.machines.lock().get(&node).is_some_and(|machine| machine.up)
    }

    /// Returns the IDs of all machines in ascending order.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        self.machines.lock().keys().copied().collect()
    }

    /// Returns a machine's wall clock, so that the caller can skew it.
    #[must_use]
    pub fn wall(&self, node: NodeId) -> Option<Arc<WallClock>> {
        self.machines.lock().get(&node).map(|machine| Arc::clone(&machine.wall))
    }

    /// Applies `change` to a machine's wall clock, if the machine exists.
    pub fn with_wall(&self, node: NodeId, change: impl FnOnce(&WallClock)) {
        if let Some(wall) = self.wall(node) {
            change(&wall);
        }
    }

    /// Suspends a running node until [`World::resume`].
    pub fn pause(&self, node: NodeId) {
        self.with_tasks(node, SimTasks::pause);
    }

    /// Resumes a suspended node.
    pub fn resume(&self, node: NodeId) {
        self.with_tasks(node, SimTasks::resume);
    }

    /// Adds `by` to the latency of each disk access of a running node.
    pub fn slow_disk(&self, node: NodeId, by: Duration) {
        self.with_tasks(node, |tasks| tasks.slow_down(by));
    }

    /// Limits the throughput of each link to and from `node`. `None` removes the limit.
    pub fn limit_bandwidth(&self, node: NodeId, bytes_per_second: Option<u64>) {
        let quality = LinkQuality { bytes_per_second, ..self.network.usual_quality() };
        for peer in self.nodes() {
            self.network.set_quality(node, peer, quality);
            self.network.set_quality(peer, node, quality);
        }
    }

    /// Returns the names of the async tasks that have used a disk outside of blocking work.
    #[must_use]
    pub fn tasks_that_blocked(&self) -> BTreeSet<&'static str> {
        let machines = self.machines.lock();
        machines.values().flat_map(|it| &it.tasks).flat_map(|it| it.tasks_that_blocked()).collect()
    }

    /// Calls `work` with the scheduler of the node's current boot.
    fn with_tasks(&self, node: NodeId, work: impl FnOnce(&SimTasks)) {
        let machines = self.machines.lock();
        let tasks = machines.get(&node).and_then(|machine| machine.tasks.last()).map(Arc::clone);
        drop(machines);
        if let Some(tasks) = tasks {
            work(&tasks);
        }
    }

    /// Stops all nodes and releases their resources.
    pub fn shut_down(&self) {
        for node in self.nodes() {
            self.stop(node);
        }
        self.network.delivery_tasks().stop_all();
        self.gossip.clear();
    }

    /// Returns all task panics so far. A correct run has none.
    #[must_use]
    pub fn panics(&self) -> Vec<String> {
        let machines = self.machines.lock();
        let mut panics = self.network.delivery_tasks().panics();
        panics.extend(machines.values().flat_map(|m| &m.tasks).flat_map(|tasks| tasks.panics()));
        panics
    }

    /// Returns the network.
    #[must_use]
    pub fn network(&self) -> &Arc<SimNetwork> {
        &self.network
    }

    /// Returns the trace.
    #[must_use]
    pub fn trace(&self) -> &Arc<Trace> {
        &self.trace
    }

    /// Returns the shared simulated time.
    #[must_use]
    pub fn time(&self) -> WorldTime {
        self.time
    }

    /// Returns the root seed of the run.
    #[must_use]
    pub fn seed(&self) -> Seed {
        self.seed
    }
}

/// Runs `run` to completion on a single-threaded runtime with paused time.
///
/// # Errors
/// Returns an error if the runtime cannot be created, or if a task panicked and `run` did not
/// collect that panic with [`World::panics`]. A failed invariant therefore fails every run.
pub fn simulate<T>(run: impl Future<Output = T>) -> std::io::Result<T> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
    // An earlier run on this thread may have ended without this check.
    drop(take_unreported_panics());
    let result = runtime.block_on(run);
    match take_unreported_panics().first() {
        Some(panic) => Err(std::io::Error::other(format!("I7: panic in {panic}"))),
        None => Ok(result),
    }
}
