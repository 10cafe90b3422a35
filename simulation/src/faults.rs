//! Fault injection: generates a fault schedule from a seed and executes it.
//!
//! Destructive faults (disk wipes, bit corruption and bad sectors) affect only one machine per run.
//! On a second machine they could destroy the last replica of an acknowledged write, which no store
//! can survive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::types::NodeId;
use serde::{Deserialize, Serialize};

use crate::coverage::POINTS;
use crate::entropy::Seed;
use crate::trace::Event;
use crate::world::World;

/// A kind of fault. Each variant documents how it uses the `other` and `amount` fields of
/// [`Fault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A network partition between `node` and `other`, in both directions.
    Split,
    /// A one-way partition that drops traffic from `node` to `other`.
    OneWay,
    /// A partition between `node` and all other nodes.
    Isolate,
    /// A latency of at least `amount` milliseconds in each direction between `node` and `other`.
    Slow,
    /// Packet loss from `node` to `other`: `amount` in 1,000 packets are lost and retransmitted.
    Lossy,
    /// A single reset of the connections between `node` and `other`.
    Reset,
    /// Loss of `amount` in 1,000 replica requests to `node`. Quorums form without the node, so it
    /// falls behind.
    Deaf,
    /// A crash of `node`, which restarts when the fault ends.
    Crash,
    /// A simultaneous power failure of all machines, which restart when the fault ends.
    CrashAll,
    /// A crash of `node` when it first reaches the crash point with index `amount`.
    CrashPoint,
    /// A suspension of `node` until the fault ends, as with SIGSTOP.
    Pause,
    /// Loss of all data on `node`, which restarts when the fault ends.
    Wipe,
    /// A full disk on `node`.
    DiskFull,
    /// An extra latency of `amount` milliseconds for each disk access on `node`.
    SlowDisk,
    /// A failure of the next disk sync on `node`, which restarts when the fault ends.
    SyncError,
    /// A flipped bit on the disk of `node`.
    Rot,
    /// An unreadable sector on the disk of `node`.
    BadSector,
    /// A step of `amount` milliseconds in the wall clock of `node`. The clock is corrected when the
    /// fault ends.
    ClockJump,
    /// A drift of `amount` parts per million in the wall clock of `node`. The clock is corrected
    /// when the fault ends.
    ClockDrift,
    /// An operator adds `node` to the cluster, or the next non-member if `node` is already a
    /// member.
    Join,
    /// An operator removes `node`, or the next member if `node` is not a member. The member may be
    /// up or down.
    Leave,
    /// An operator replaces a member, selected as for `Leave`, with `other` or the next non-member.
    Replace,
    /// An operator sets the capacity of a member, selected as for `Leave`, to `amount` GiB. With
    /// zero capacity it stores no partitions.
    Resize,
    /// An operator cancels the membership change in progress.
    Cancel,
    /// The running nodes split index shards and ranges above `amount` bytes until the fault ends.
    SplitRanges,
    /// An operator doubles the ring.
    DoubleRing,
    /// Every bucket starts to use an erasure code with `amount` parity fragments, so the cluster
    /// widens its metadata.
    Widen,
    /// A failure of the next sync on the disk at mount point `amount` of `node`. The node keeps
    /// running.
    BayFails,
    /// Replacement of the disk at mount point `amount` with an empty disk. An operator confirms the
    /// replacement when the fault ends.
    BayLost,
    /// An operator retires the disk at mount point `amount`. If retirement has finished when the
    /// fault ends, the operator returns the disk to service.
    BayRetires,
}

/// Faults that affect only the network.
pub const NETWORK: &[Kind] =
    &[Kind::Split, Kind::OneWay, Kind::Isolate, Kind::Slow, Kind::Lossy, Kind::Reset];

/// Faults that stop a machine without losing synced data.
pub const MACHINES: &[Kind] =
    &[Kind::Deaf, Kind::Crash, Kind::CrashAll, Kind::CrashPoint, Kind::Pause];

/// Faults that affect a disk without losing synced data.
pub const DISKS: &[Kind] = &[Kind::DiskFull, Kind::SlowDisk, Kind::SyncError];

/// Faults that destroy data. They affect only one machine per run.
pub const DESTRUCTIVE: &[Kind] = &[Kind::Wipe, Kind::Rot, Kind::BadSector];

/// Faults that affect one disk of a multi-disk machine. Disk loss affects the same machine as the
/// [`DESTRUCTIVE`] faults.
pub const MULTI_DISK: &[Kind] = &[Kind::BayFails, Kind::BayLost, Kind::BayRetires];

/// Faults that affect clocks.
pub const CLOCKS: &[Kind] = &[Kind::ClockJump, Kind::ClockDrift];

/// Membership changes. They are not failures, but they are scheduled like faults because they also
/// put stored data at risk.
pub const MEMBERS: &[Kind] = &[Kind::Join, Kind::Leave, Kind::Replace, Kind::Resize, Kind::Cancel];

/// Changes to the bounds of partitions. They are scheduled like membership changes.
pub const SPLITS: &[Kind] = &[Kind::SplitRanges, Kind::DoubleRing, Kind::Widen];

impl Kind {
    /// Returns the name used in counters and traces.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Split => "split",
            Self::OneWay => "one-way cut",
            Self::Isolate => "isolation",
            Self::Slow => "slow link",
            Self::Lossy => "lossy link",
            Self::Reset => "reset",
            Self::Deaf => "deaf replica",
            Self::Crash => "crash",
            Self::CrashAll => "power cut of all",
            Self::CrashPoint => "crash point armed",
            Self::Pause => "pause",
            Self::Wipe => "wipe",
            Self::DiskFull => "full disk",
            Self::SlowDisk => "slow disk",
            Self::SyncError => "failed sync",
            Self::Rot => "rot",
            Self::BadSector => "bad sector",
            Self::ClockJump => "clock jump",
            Self::ClockDrift => "clock drift",
            Self::Join => "join",
            Self::Leave => "leave",
            Self::Replace => "replacement",
            Self::Resize => "other capacity",
            Self::Cancel => "cancel",
            Self::SplitRanges => "small split size",
            Self::DoubleRing => "ring doubling",
            Self::Widen => "wider metadata",
            Self::BayFails => "one disk fails",
            Self::BayLost => "one disk is lost",
            Self::BayRetires => "one disk retires",
        }
    }

    /// Returns the minimum and maximum of `amount`.
    const fn amount_range(self) -> (u64, u64) {
        match self {
            Self::Slow => (50, 800),
            Self::Lossy => (50, 500),
            Self::Deaf => (300, 1_000),
            Self::CrashPoint => (0, POINTS.len() as u64 - 1),
            Self::SlowDisk => (5, 300),
            Self::ClockJump => (0, 20_000),
            Self::ClockDrift => (0, 100_000),
            Self::Resize => (0, 4),
            Self::SplitRanges => (50, 800),
            Self::BayFails | Self::BayLost | Self::BayRetires => (0, 1),
            Self::Rot | Self::BadSector => (0, i64::MAX as u64),
            _ => (0, 0),
        }
    }

    /// Returns the value that is subtracted from a generated amount, so that clock errors can be
    /// negative.
    const fn amount_offset(self) -> i64 {
        match self {
            Self::ClockJump => 10_000,
            Self::ClockDrift => 50_000,
            _ => 0,
        }
    }
}

/// A fault that is injected and later healed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The kind of fault.
    pub kind: Kind,
    /// The affected node.
    pub node: NodeId,
    /// The second node, for faults that involve two nodes.
    pub other: NodeId,
    /// The magnitude of the fault. Its unit depends on `kind`.
    pub amount: i64,
}

impl Fault {
    /// Creates a fault on one node, with an amount of zero.
    #[must_use]
    pub const fn at(kind: Kind, node: NodeId) -> Self {
        Self { kind, node, other: node, amount: 0 }
    }

    /// Creates a fault between two nodes, with an amount of zero.
    #[must_use]
    pub const fn between(kind: Kind, node: NodeId, other: NodeId) -> Self {
        Self { kind, node, other, amount: 0 }
    }

    /// Returns the name of the crash point that `amount` selects.
    #[must_use]
    pub fn point(&self) -> Option<&'static str> {
        usize::try_from(self.amount).ok().and_then(|number| POINTS.get(number)).copied()
    }
}

/// A fault with its start time and duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedFault {
    /// The start time, in milliseconds since the start of the plan.
    pub at_millis: u64,
    /// The duration in milliseconds.
    pub lasts_millis: u64,
    /// The fault to inject.
    pub fault: Fault,
}

/// The kinds, frequency and duration of the faults in a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultMix {
    kinds: Vec<Kind>,
    interval_millis_max: u64,
    duration_millis_max: u64,
}

impl FaultMix {
    /// Selects a random fault rate and a random subset of the `allowed` kinds. This technique is
    /// known as swarm testing.
    #[must_use]
    pub fn swarm(seed: Seed, allowed: &[&[Kind]]) -> Self {
        let allowed = allowed.concat();
        let chosen = |kind: &Kind| seed.of(kind.name()).happens(400);
        let mut kinds: Vec<Kind> = allowed.iter().copied().filter(chosen).collect();
        if kinds.is_empty() {
            kinds.push(pick(seed.of("only kind"), &allowed));
        }
        let interval_millis_max = pick(seed.of("rate"), &[600, 2_000, 2_000, 6_000]);
        let duration_millis_max = pick(seed.of("length"), &[1_500, 6_000, 6_000, 20_000]);
        Self { kinds, interval_millis_max, duration_millis_max }
    }

    /// Creates a mix of all `kinds`. `longest` limits both the duration of a fault and the interval
    /// between two faults.
    #[must_use]
    pub fn of(kinds: &[Kind], longest: Duration) -> Self {
        let longest = u64::try_from(longest.as_millis()).unwrap_or(u64::MAX).max(100);
        Self { kinds: kinds.to_vec(), interval_millis_max: longest, duration_millis_max: longest }
    }
}

/// Selects one element of `from`. The same seed always selects the same element.
///
/// # Panics
/// Panics if `from` is empty.
#[must_use]
pub fn pick<T: Copy>(seed: Seed, from: &[T]) -> T {
    let last = from.len() as u64 - 1;
    from[usize::try_from(seed.between(0, last)).unwrap_or_default()]
}

/// Generates the fault schedule for a run of length `span`. Destructive faults affect only the
/// first node.
///
/// # Panics
/// Panics if `nodes` is empty.
#[must_use]
pub fn plan(seed: Seed, nodes: &[NodeId], span: Duration, mix: &FaultMix) -> Vec<PlannedFault> {
    assert!(!nodes.is_empty(), "a fault schedule needs at least one node");
    let span = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let mut plan = Vec::new();
    let mut at_millis = 0;
    for number in 0_u64.. {
        let fault_seed = seed.of("fault").with(number);
        at_millis += fault_seed.of("pause").between(20, mix.interval_millis_max);
        if at_millis >= span {
            break;
        }
        let kind = pick(fault_seed.of("kind"), &mix.kinds);
        // Every fault is shortened to end at most 100 ms after the span, so that no fault is still
        // active after healing.
        let lasts_millis = fault_seed
            .of("lasts")
            .between(100, mix.duration_millis_max)
            .min(span - at_millis + 100);
        let index = fault_seed.of("first").between(0, nodes.len() as u64 - 1);
        let node = if DESTRUCTIVE.contains(&kind) || kind == Kind::BayLost { 0 } else { index };
        let other = node + fault_seed.of("second").between(1, (nodes.len() as u64 - 1).max(1));
        let at = |index: u64| nodes[usize::try_from(index).unwrap_or_default() % nodes.len()];
        let (low, high) = kind.amount_range();
        let amount = i64::try_from(fault_seed.of("amount").between(low, high)).unwrap_or_default();
        let amount = amount - kind.amount_offset();
        let fault = Fault { kind, node: at(node), other: at(other), amount };
        plan.push(PlannedFault { at_millis, lasts_millis, fault });
    }
    plan
}

/// The component that injects machine, disk and membership faults. Network and clock faults are
/// applied directly to the world.
pub trait FaultTarget: Send + Sync {
    /// Starts a node from the data on its machine's disks.
    fn restart(&self, node: NodeId);

    /// Injects a machine or disk fault.
    fn strike(&self, fault: Fault);

    /// Ends a machine or disk fault.
    fn relieve(&self, fault: Fault);
}

/// Executes a fault schedule and returns when every fault has ended. If two faults cut the same
/// link, that link may still be cut afterwards.
pub async fn run_schedule(world: &Arc<World>, plan: &[PlannedFault], target: &dyn FaultTarget) {
    let started = world.time().elapsed();
    let mut steps: Vec<(u64, bool, usize)> = Vec::new();
    for (index, planned) in plan.iter().enumerate() {
        steps.push((planned.at_millis, true, index));
        steps.push((planned.at_millis + planned.lasts_millis, false, index));
    }
    steps.sort_unstable();
    // Counts the faults that keep each machine down. A machine restarts only when the last of them
    // ends.
    let mut down_counts: BTreeMap<NodeId, u32> = BTreeMap::new();
    for (millis, begins, index) in steps {
        let due = started + Duration::from_millis(millis);
        world.time().sleep(due.saturating_sub(world.time().elapsed())).await;
        let fault = plan[index].fault;
        if begins {
            world.trace().record(Event::at(fault.node, "fault", 0, fault.kind.name()));
            begin(world, fault, target);
        } else {
            end(world, fault, target);
        }
        for node in stopped_nodes(world, fault) {
            let count = down_counts.entry(node).or_default();
            *count = if begins { *count + 1 } else { count.saturating_sub(1) };
            if !begins && *count == 0 && !world.is_up(node) {
                target.restart(node);
            }
        }
    }
}

/// Returns the nodes that stay down until `fault` ends.
fn stopped_nodes(world: &World, fault: Fault) -> Vec<NodeId> {
    match fault.kind {
        Kind::CrashAll => world.nodes(),
        Kind::Crash | Kind::CrashPoint | Kind::Wipe | Kind::SyncError => vec![fault.node],
        _ => Vec::new(),
    }
}

fn begin(world: &World, fault: Fault, target: &dyn FaultTarget) {
    let network = world.network();
    let Fault { kind, node, other, amount } = fault;
    let permille = u16::try_from(amount).unwrap_or(1_000);
    match kind {
        Kind::Split => {
            network.cut(node, other);
            network.cut(other, node);
        }
        Kind::OneWay => network.cut(node, other),
        Kind::Isolate => isolate(world, node),
        Kind::Slow => {
            let min_latency = Duration::from_millis(amount.unsigned_abs());
            network.set_quality(node, other, network.usual_quality().slow(min_latency));
            network.set_quality(other, node, network.usual_quality().slow(min_latency));
        }
        Kind::Lossy => network.set_quality(node, other, network.usual_quality().lossy(permille)),
        Kind::Reset => network.reset(node, other),
        Kind::Deaf => network.set_deaf(node, permille),
        Kind::Pause => {
            isolate(world, node);
            world.pause(node);
        }
        Kind::SlowDisk => world.slow_disk(node, Duration::from_millis(amount.unsigned_abs())),
        Kind::ClockJump => world.with_wall(node, |wall| wall.jump(amount)),
        Kind::ClockDrift => {
            let drift = i32::try_from(amount).unwrap_or_default();
            world.with_wall(node, |wall| wall.set_drift(drift));
        }
        _ => target.strike(fault),
    }
}

fn isolate(world: &World, node: NodeId) {
    for other in world.nodes().into_iter().filter(|other| *other != node) {
        world.network().cut(node, other);
        world.network().cut(other, node);
    }
}

fn end(world: &World, fault: Fault, target: &dyn FaultTarget) {
    let network = world.network();
    let heal = |one, other| {
        network.heal(one, other);
        network.heal(other, one);
    };
    let Fault { kind, node, other, .. } = fault;
    match kind {
        Kind::Split => heal(node, other),
        Kind::OneWay => network.heal(node, other),
        Kind::Isolate => world.nodes().into_iter().for_each(|other| heal(node, other)),
        Kind::Slow | Kind::Lossy => {
            network.set_quality(node, other, network.usual_quality());
            network.set_quality(other, node, network.usual_quality());
        }
        Kind::Reset => {}
        Kind::Deaf => network.set_deaf(node, 0),
        Kind::Pause => {
            world.nodes().into_iter().for_each(|other| heal(node, other));
            world.resume(node);
        }
        Kind::SlowDisk => world.slow_disk(node, Duration::ZERO),
        Kind::ClockJump | Kind::ClockDrift => world.with_wall(node, |wall| wall.set_right()),
        _ => target.relieve(fault),
    }
}

/// Heals the clocks and disks of `nodes` and the links between these nodes. Restarts any of these
/// nodes that are down. Other nodes remain partitioned.
pub fn heal(world: &World, nodes: &[NodeId], target: &dyn FaultTarget) {
    let network = world.network();
    for one in nodes {
        for other in nodes {
            network.heal(*one, *other);
            network.set_quality(*one, *other, network.usual_quality());
        }
        network.set_deaf(*one, 0);
        world.with_wall(*one, |wall| wall.set_right());
        world.slow_disk(*one, Duration::ZERO);
        world.resume(*one);
        for kind in [Kind::DiskFull, Kind::CrashPoint] {
            target.relieve(Fault::at(kind, *one));
        }
        if !world.is_up(*one) {
            target.restart(*one);
        }
    }
}

/// Partitions `nodes` from all other nodes until [`heal`] is called.
pub fn isolate_nodes(world: &World, nodes: &[NodeId]) {
    nodes.iter().for_each(|node| isolate(world, *node));
}
