//! Simulated cluster: production nodes that run on simulated dependencies. The disks of a machine
//! persist across node restarts.

mod cold_copy;
mod disks;
mod fault_injection;
mod gray_failures;
mod membership;
pub mod server;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::env::{Tasks, UnixMillis};
use quorate_base::ring::PartitionCount;
use quorate_base::types::{ByteCount, Code, DiskId, NodeId, Zone};
use quorate_blob::BlobRepairSettings;
use quorate_catalog::{CatalogLimits, ClassSettings, RedundancyScheme};
use quorate_cluster::membership::{FormerMember, Identity, Liveness, LivenessMarkerStore};
use quorate_cluster::tables::{HintLimits, RepairSettings, Timeouts};
use quorate_maintenance::GcSettings;
use quorate_network::net::{FrameMetadata, Transport};
use quorate_node::{MediaSettings, Node, NodeEnvironment, NodeSettings, StartError, StoredState};
use quorate_registry::settings::StorageClass;
use quorate_store::{Disk, Family};
use serde::{Deserialize, Serialize};

use crate::coverage::Coverage;
use crate::disk::SimDisk;
use crate::entropy::Seed;
use crate::meta::MemMeta;
use crate::mounts::SimMounts;
use crate::power::Power;
use crate::trace::Event;
use crate::world::{SimNode, World};

use membership::MemberTracker;

pub use cold_copy::ColdCopy;
pub use {
    crate::stalls::Speed,
    gray_failures::{Snapshot, Volume},
};

/// The interval at which wait loops check their condition.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The share of node crashes, per 1,000, that are power failures. The others are process kills.
const POWER_FAILURE_PERMILLE: u16 = 700;

/// The share of boots, per 1,000, that lose power during a storage operation. It applies only when
/// power is unreliable.
const INTERRUPTED_BOOT_PERMILLE: u16 = 500;

/// The maximum number of storage operations before an interrupted boot loses power.
const INTERRUPTED_BOOT_STEPS_MAX: u64 = 400;

/// The configuration of a simulated cluster.
#[derive(Clone, Copy, Debug)]
pub struct ClusterOptions {
    /// The number of initial members.
    pub nodes: u8,
    /// The number of members that are gateways and store no partitions. The gateways are the last
    /// members.
    pub gateways: u8,
    /// The number of spare machines, which are not members until an operator adds them.
    pub spares: u8,
    /// The number of disks per machine in addition to the disk of the data directory.
    pub bays: u8,
    /// The number of partitions in the ring, a power of two.
    pub partitions: u32,
    /// The size thresholds and limits of the catalog.
    pub limits: CatalogLimits,
    /// The erasure code for objects that specify no storage class.
    pub code: Option<Code>,
    /// The timeouts of coordinators.
    pub timeouts: Timeouts,
    /// The size of a segment file. It is small so that runs exercise segment rollover.
    pub segment_size: ByteCount,
    /// The anti-entropy settings.
    pub repair: RepairSettings,
    /// The limits on hints stored for unreachable replicas.
    pub hints: HintLimits,
    /// The settings for background blob maintenance.
    pub upkeep: BlobRepairSettings,
    /// The garbage collection settings.
    pub collection: GcSettings,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        let limits = CatalogLimits {
            inline_max: ByteCount(512),
            attached_max: ByteCount::kib(4),
            bodies_max: 64,
        };
        Self {
            nodes: 3,
            gateways: 0,
            spares: 0,
            bays: 0,
            partitions: 32,
            limits,
            code: None,
            timeouts: Timeouts::default(),
            segment_size: ByteCount::mib(1),
            repair: RepairSettings::default(),
            hints: HintLimits::default(),
            upkeep: BlobRepairSettings {
                scrub_interval: Duration::from_secs(60),
                ..<_>::default()
            },
            collection: GcSettings {
                read_grace: Timeouts::default().answer * 6,
                read_grace_min: Timeouts::default().answer * 6,
                uploads_kept: Timeouts::default().answer * 9,
                ..GcSettings::default()
            },
        }
    }
}

/// Whether machines lose power spontaneously.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PowerMode {
    /// Power stays on until a node is crashed explicitly.
    Steady,
    /// Some boots lose power during a storage operation.
    Unsteady,
}

/// The state of a machine, which persists across node restarts.
struct Machine {
    disk: SimDisk,
    segments: SimDisk,
    extra_disks: SimMounts,
    meta: MemMeta,
    power: Power,
    boots: u64,
    /// Whether a sync failure or a full disk was injected during this boot.
    failing: bool,
    node: Option<Arc<Node>>,
}

/// The storage for one boot of a machine.
struct Storage {
    disk: SimDisk,
    segments: SimDisk,
    extra_disks: SimMounts,
    meta: MemMeta,
}

/// A callback that receives each started node and its simulated dependencies.
pub type StartCallback = Box<dyn Fn(&Arc<Node>, &SimNode) + Send + Sync>;

/// Production nodes running on the machines of a world.
pub struct Cluster {
    world: Arc<World>,
    options: ClusterOptions,
    seed: Seed,
    power_mode: Mutex<PowerMode>,
    machines: Mutex<BTreeMap<NodeId, Machine>>,
    failures: Mutex<Vec<String>>,
    /// The probes and crash points that the nodes have reached.
    coverage: Coverage,
    /// Nodes that were killed at a crash point. They are dropped later, when their code is no
    /// longer on the stack.
    crashed_nodes: Mutex<Vec<Arc<Node>>>,
    started: StartCallback,
    member_tracker: MemberTracker,
    /// The settings for media with which each node starts.
    media: Mutex<BTreeMap<NodeId, MediaSettings>>,
    /// The zones of the machines that are not in the default zone.
    zones: Mutex<BTreeMap<NodeId, &'static str>>,
}

impl Cluster {
    /// Creates powered-off machines with empty disks. `started` is called each time a node starts.
    ///
    /// # Errors
    /// Returns an error if a node identity cannot be written.
    pub fn new(
        world: &Arc<World>,
        options: ClusterOptions,
        started: StartCallback,
    ) -> anyhow::Result<Arc<Self>> {
        let seed = world.seed().of("cluster");
        let mut machines = BTreeMap::new();
        for node in world.add_machines(options.nodes + options.spares) {
            machines.insert(node, Machine::new(node, options.bays)?);
        }
        let cluster = Arc::new(Self {
            world: Arc::clone(world),
            options,
            seed,
            power_mode: Mutex::new(PowerMode::Steady),
            machines: Mutex::new(machines),
            failures: Mutex::default(),
            coverage: Coverage::default(),
            crashed_nodes: Mutex::default(),
            started,
            member_tracker: MemberTracker::default(),
            media: Mutex::default(),
            zones: Mutex::default(),
        });
        cluster.listen();
        Ok(cluster)
    }

    /// Sets the power reliability for later boots. Switching to steady power also cancels the
    /// scheduled failures of running machines.
    pub fn set_mains(&self, power_mode: PowerMode) {
        *self.power_mode.lock() = power_mode;
        if power_mode == PowerMode::Steady {
            self.machines.lock().values().for_each(|machine| machine.power.hold());
        }
    }

    /// Starts a node from the data that survived its last power failure or kill. A running node is
    /// crashed first. Startup is complete when [`Cluster::node`] returns the node.
    pub fn start(self: &Arc<Self>, node: NodeId) {
        self.crash(node);
        let (Some(storage), Some(sim)) = (self.next_boot_storage(node), self.world.boot(node))
        else {
            return;
        };
        let cluster = Arc::clone(self);
        let tasks = Arc::clone(&sim.tasks);
        let start = async move {
            match cluster.start_node(&sim, storage).await {
                Ok(node) => cluster.on_started(&node, &sim),
                Err(error) => cluster.on_start_failed(sim.node, &error),
            }
        };
        tasks.spawn("start of a node", Box::pin(start)).detach();
    }

    /// Crashes a node immediately. Does nothing if the node is not running.
    pub fn crash(&self, node: NodeId) {
        self.world.crash(node);
        let crashed_nodes = std::mem::take(&mut *self.crashed_nodes.lock());
        drop(crashed_nodes);
        let crashed = self.machines.lock().get_mut(&node).and_then(|machine| machine.node.take());
        // The node is dropped outside the lock.
        drop(crashed);
    }

    /// Crashes a node and erases its disks. On its next start, the node rejoins the cluster under
    /// the same ID and must be rebuilt. `quorate server` behaves the same way after it has queried
    /// its peers.
    ///
    /// # Errors
    /// Returns an error if the node identity cannot be read or written.
    pub fn wipe(&self, node: NodeId) -> anyhow::Result<()> {
        self.crash(node);
        let mut machines = self.machines.lock();
        let machine = machines.get_mut(&node).context("the machine does not exist")?;
        let boot_seed = self.seed.of("wiped").of(&node.to_string()).with(machine.boots);
        // The identity is read from the old disk, which needs power. A real node would learn the
        // identity from its peers.
        machine.recover_storage(boot_seed, Power::steady());
        let directory: Arc<dyn Disk> = Arc::new(machine.disk.clone());
        let old_identity = Identity::peek(&directory)?.context("the machine was never started")?;
        let mut disk = *node.as_bytes();
        disk[8..].copy_from_slice(&boot_seed.0.to_le_bytes());
        let cluster = old_identity.cluster.context("the node has not joined a cluster yet")?;
        // No peer can know a later liveness timestamp than the one on the node's own disk.
        let alive = LivenessMarkerStore::open(Arc::new(machine.meta.clone()))?.last();
        let member = FormerMember {
            cluster,
            node,
            boot: old_identity.boot,
            alive,
            liveness: Liveness::Down,
        };
        let boots = machine.boots;
        let identity = Identity::rejoining(&member, DiskId::from_bytes(disk));
        *machine = Machine::with_identity(identity, self.options.bays)?;
        member.continue_markers(Arc::new(machine.meta.clone()), UnixMillis(0))?;
        machine.boots = boots;
        self.world.trace().record(Event::at(node, "fault", boots, "wiped"));
        Ok(())
    }

    /// Returns the storage for the next boot, with the data that survived the previous boot.
    fn next_boot_storage(&self, node: NodeId) -> Option<Storage> {
        let mut machines = self.machines.lock();
        let machine = machines.get_mut(&node)?;
        let boot_seed = self.seed.of(&node.to_string()).with(machine.boots);
        let interrupted = *self.power_mode.lock() == PowerMode::Unsteady
            && boot_seed.of("short").happens(INTERRUPTED_BOOT_PERMILLE)
            && machine.boots > 0;
        let power = if interrupted {
            Power::cut_after(boot_seed.of("steps").between(0, INTERRUPTED_BOOT_STEPS_MAX))
        } else {
            Power::steady()
        };
        machine.recover_storage(boot_seed, power);
        Some(Storage {
            disk: machine.disk.clone(),
            segments: machine.segments.clone(),
            extra_disks: machine.extra_disks.clone(),
            meta: machine.meta.clone(),
        })
    }

    async fn start_node(
        &self,
        sim: &SimNode,
        Storage { disk, segments, extra_disks, meta }: Storage,
    ) -> Result<Arc<Node>, StartError> {
        let dependencies = NodeEnvironment {
            clock: sim.clock.clone(),
            entropy: sim.entropy.clone(),
            tasks: sim.tasks.clone(),
            disk: Arc::new(disk),
            segments: Arc::new(segments),
            mounts: Arc::new(extra_disks),
            meta: Arc::new(meta),
        };
        for (peer, address) in self.world.network().addresses() {
            sim.transport.learn(peer, address);
        }
        let stored_state = StoredState::load(dependencies).await?;
        sim.transport.link_facts(Arc::clone(&stored_state.context) as Arc<dyn FrameMetadata>);
        let scheme = self.options.code.map(RedundancyScheme::Coded);
        let class = scheme.map(|scheme| (StorageClass::Standard, scheme));
        let settings = NodeSettings {
            name: format!("machine-{}", sim.address.ip()),
            zone: Zone::new(self.zone(sim.node)),
            capacity: self.capacity(sim.node),
            capacity_is_limit: false,
            disks: self.disk_directories(),
            secret: [7; 32],
            limits: self.options.limits,
            // The budget is small enough that some downloads run without read-ahead. Wide
            // codes get a realistic one, or they would never read a whole stripe at once.
            read_ahead: ByteCount::mib(
                self.options.code.filter(|it| it.data() > 4).map_or(1, |_| 64),
            ),
            auth_stale_max: Duration::from_secs(24 * 3_600),
            timeouts: self.options.timeouts,
            segment_size: self.options.segment_size,
            repair: self.options.repair,
            hints: self.options.hints,
            classes: ClassSettings(class.into_iter().collect()),
            media: self.media.lock().get(&sim.node).cloned().unwrap_or_default(),
            upkeep: self.options.upkeep,
            collection: self.options.collection,
        };
        Node::start(settings, stored_state, sim.transport.clone(), sim.gossip.clone()).await
    }

    /// Assigns zones to the machines, in order. Call this before the nodes start.
    pub fn set_zones(&self, zones: &[&'static str]) {
        *self.zones.lock() = self.world.nodes().into_iter().zip(zones.iter().copied()).collect();
    }

    pub(crate) fn zone(&self, node: NodeId) -> &'static str {
        self.zones.lock().get(&node).copied().unwrap_or("simulated")
    }

    fn capacity(&self, node: NodeId) -> ByteCount {
        let gateways = usize::from(self.options.gateways);
        let is_gateway = self.founders().iter().rev().take(gateways).any(|last| *last == node);
        ByteCount::gib(u64::from(!is_gateway))
    }

    fn on_started(&self, node: &Arc<Node>, sim: &SimNode) {
        if !self.world.is_up(sim.node) {
            // The node crashed during the last step of its startup.
            return;
        }
        self.world.trace().record(Event::at(sim.node, "node", u64::from(sim.boot), "started"));
        if let Some(machine) = self.machines.lock().get_mut(&sim.node) {
            machine.node = Some(Arc::clone(node));
        }
        self.apply_healing(node);
        (self.started)(node, sim);
    }

    fn on_start_failed(&self, node: NodeId, error: &StartError) {
        // Startup is expected to fail after a power or disk failure. The next boot recovers from
        // the remaining data.
        let (mut powered_off, mut failing) = (false, false);
        self.with_machine(node, |machine| {
            (powered_off, failing) = (machine.power.is_off(), machine.failing);
        });
        if !powered_off {
            // A failed startup ends the process.
            self.world.crash(node);
        }
        if !powered_off && !failing {
            let failure = format!("node {} failed to start from its disks: {error}", node.short());
            self.failures.lock().push(failure);
        }
    }

    /// Supervises the machines: crashes each node that lost power and restarts it after a random
    /// delay. Runs until it is dropped.
    pub async fn tend(self: &Arc<Self>) {
        for round in 0_u64.. {
            self.world.time().sleep(POLL_INTERVAL).await;
            self.refresh_members();
            for node in self.dark() {
                self.world.trace().record(Event::at(node, "fault", round, "power cut"));
                self.crash(node);
                let pause = self.seed.of("dark").with(round).between(0, 4_000);
                self.world.time().sleep(Duration::from_millis(pause)).await;
                if !self.world.is_up(node) {
                    self.start(node);
                }
            }
        }
    }

    /// Returns the running machines that have lost power.
    #[must_use]
    pub fn dark(&self) -> Vec<NodeId> {
        let machines = self.machines.lock();
        let powered_off = machines.iter().filter(|(_, machine)| machine.power.is_off());
        powered_off.map(|(node, _)| *node).filter(|node| self.world.is_up(*node)).collect()
    }

    /// Returns a snapshot of all rows in a machine's metadata store.
    #[must_use]
    pub fn rows(&self, node: NodeId) -> BTreeMap<(Family, Bytes), Bytes> {
        let meta = self.machines.lock().get(&node).map(|machine| machine.meta.clone());
        meta.map(|meta| meta.rows()).unwrap_or_default()
    }

    /// Crashes a node and replaces its rows with `rows`, as if restoring an old disk. Also clears
    /// the `outdated` flag of the node identity, because an old disk would not have that flag.
    /// Other files are unchanged.
    pub fn put_back(&self, node: NodeId, rows: BTreeMap<(Family, Bytes), Bytes>) {
        self.crash(node);
        if let Some(machine) = self.machines.lock().get_mut(&node) {
            machine.meta = MemMeta::holding(rows, machine.power.clone());
            let directory: Arc<dyn Disk> = Arc::new(machine.disk.clone());
            if let Ok(Some(identity)) = Identity::peek(&directory)
                && identity.outdated
            {
                let _if_power_is_on = Identity { outdated: false, ..identity }.save(&directory);
            }
        }
    }

    /// Returns the node that runs on a machine, or `None` until it has started.
    #[must_use]
    pub fn node(&self, node: NodeId) -> Option<Arc<Node>> {
        self.machines.lock().get(&node).and_then(|machine| machine.node.clone())
    }

    /// Waits until every member has started.
    ///
    /// # Errors
    /// Returns an error if a member does not start within `timeout`.
    pub async fn all_up(&self, timeout: Duration) -> anyhow::Result<Vec<Arc<Node>>> {
        self.these_up(&self.members(), timeout).await
    }

    /// Waits until all of `nodes` have started.
    ///
    /// # Errors
    /// Returns an error if a node does not start within `timeout`.
    pub async fn these_up(
        &self,
        nodes: &[NodeId],
        timeout: Duration,
    ) -> anyhow::Result<Vec<Arc<Node>>> {
        let until = self.world.time().elapsed() + timeout;
        loop {
            let up: Vec<Arc<Node>> = nodes.iter().filter_map(|node| self.node(*node)).collect();
            if up.len() == nodes.len() {
                return Ok(up);
            }
            if self.world.time().elapsed() >= until {
                bail!("{} of {} nodes are up after {timeout:?}", up.len(), nodes.len());
            }
            self.world.time().sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs the equivalent of `quorate cluster init` on the first machine. Spare machines must be
    /// off until it returns.
    ///
    /// # Errors
    /// Returns an error if a node does not start or the layout does not reach all nodes.
    pub async fn init(&self) -> anyhow::Result<()> {
        let nodes = self.all_up(Duration::from_secs(30)).await?;
        let partitions = PartitionCount::new(self.options.partitions)?;
        let first = nodes.first().context("a cluster needs at least one node")?;
        first.membership.init(nodes.len(), partitions, Duration::from_secs(30)).await?;
        Ok(())
    }

    /// Returns the node failures that no injected fault explains.
    #[must_use]
    pub fn failures(&self) -> Vec<String> {
        self.failures.lock().clone()
    }

    /// Returns the coverage counters of the run.
    #[must_use]
    pub fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    /// Drops all nodes. Call this after the world has shut down.
    pub fn clear(&self) {
        quorate_base::env::probe::listen(None);
        let crashed_nodes = std::mem::take(&mut *self.crashed_nodes.lock());
        drop(crashed_nodes);
        let machines = std::mem::take(&mut *self.machines.lock());
        drop(machines);
    }

    /// Returns the world that the cluster runs in.
    #[must_use]
    pub fn world(&self) -> &Arc<World> {
        &self.world
    }
}

impl Machine {
    fn new(node: NodeId, extra_disks: u8) -> anyhow::Result<Self> {
        let identity = Identity {
            format: quorate_cluster::membership::facts::PREVIOUS_REVISION as u16,
            cluster: None,
            node,
            disk: DiskId::from_bytes(*node.as_bytes()),
            boot: 0,
            rebuilding: false,
            outdated: false,
        };
        Self::with_identity(identity, extra_disks)
    }

    /// Creates a machine whose disks contain only `identity`.
    fn with_identity(identity: Identity, extra_disks: u8) -> anyhow::Result<Self> {
        let power = Power::steady();
        let disk = SimDisk::new(power.clone());
        let directory: Arc<dyn Disk> = Arc::new(disk.clone());
        identity.save(&directory)?;
        let segments = SimDisk::new(power.clone());
        let meta = MemMeta::new(power.clone());
        let extra_disks = SimMounts::filled(extra_disks, &power);
        Ok(Self { disk, segments, extra_disks, meta, power, boots: 0, failing: false, node: None })
    }

    /// Replaces the storage with the state that survives the end of the current boot.
    fn recover_storage(&mut self, boot_seed: Seed, power: Power) {
        let (disk, segments, meta) = (&self.disk, &self.segments, &self.meta);
        let cut = self.power.was_cut() || boot_seed.of("end").happens(POWER_FAILURE_PERMILLE);
        let (disk, segments, meta) = if cut {
            (
                disk.crash(boot_seed.of("disk").0, power.clone()),
                segments.crash(boot_seed.of("segments").0, power.clone()),
                meta.crash(boot_seed.of("meta").0, power.clone()),
            )
        } else {
            (disk.kill(power.clone()), segments.kill(power.clone()), meta.kill(power.clone()))
        };
        self.extra_disks = self.extra_disks.after(|name, disk| match cut {
            true => disk.crash(boot_seed.of(name).0, power.clone()),
            false => disk.kill(power.clone()),
        });
        (self.disk, self.segments, self.meta, self.power) = (disk, segments, meta, power);
        self.boots += 1;
        self.failing = false;
    }
}
