//! The phases that all cluster scenarios share.
//!
//! 1. *Setup* ([`Phase::Before`]): the cluster is initialized and a bucket is created.
//! 2. *Faults* ([`Phase::Faults`]): clients run while faults are injected, and safety invariants
//!    are checked.
//! 3. *Core* ([`Phase::After`]): only a quorum of each partition is healed, and that quorum must
//!    make progress.
//! 4. *Audit* (also [`Phase::After`]): all faults are healed and all data is checked. The checks
//!    are repeated after restarting every node.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures_util::future::select;
use parking_lot::Mutex;
use quorate_base::types::NodeId;
use quorate_cluster::tables::Level;
use quorate_registry::settings::BucketSettings;
use quorate_registry::{BucketName, CreateBucket, OwnerId};
use quorate_topology::HealingSettings;

use super::{Plan, Report, RunOptions};
use crate::cluster::{Cluster, PowerMode, StartCallback};
use crate::entropy::Seed;
use crate::faults::{self, FaultTarget};
use crate::world::{World, WorldOptions};

/// The time after healing within which a membership change must complete.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(300);

/// The current phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The cluster is being set up.
    Before,
    /// Clients are running and faults are being injected.
    Faults,
    /// Fault injection has ended and the data is being audited.
    After,
}

/// The current phase, shared with all clients. Clones share the same value.
#[derive(Clone)]
pub struct SharedPhase(Arc<Mutex<Phase>>);

impl Default for SharedPhase {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Phase::Before)))
    }
}

impl SharedPhase {
    /// Returns the current phase.
    #[must_use]
    pub fn stage(&self) -> Phase {
        *self.0.lock()
    }

    /// Advances to a phase.
    pub fn enter(&self, phase: Phase) {
        *self.0.lock() = phase;
    }
}

/// Creates the world for a plan, without machines.
#[must_use]
pub fn create_world(seed: Seed, plan: &Plan, options: RunOptions) -> Arc<World> {
    let blocking_max = Duration::from_millis(plan.blocking_millis);
    let world_options =
        WorldOptions { text: options.text, blocking_max, ..WorldOptions::default() };
    World::new(seed, world_options)
}

/// Creates the cluster for a plan, with all machines off. `started` is called each time a node
/// starts.
///
/// # Errors
/// Returns an error if a node identity cannot be written.
pub fn create_cluster(
    world: &Arc<World>,
    plan: &Plan,
    started: StartCallback,
) -> anyhow::Result<Arc<Cluster>> {
    let cluster = Cluster::new(world, plan.cluster(), started)?;
    if plan.healing_seconds > 0 {
        cluster.configure_healing(plan.healing());
        // With the longest delay, most members return before they are written off.
        cluster.set_rebuild_after(Duration::from_secs(plan.healing_seconds.pow(2)));
    }
    Ok(cluster)
}

/// Starts all nodes, initializes the cluster, and creates a bucket.
///
/// # Errors
/// Returns an error if a step fails or times out.
pub async fn bootstrap(cluster: &Arc<Cluster>, plan: &Plan, bucket: &str) -> anyhow::Result<()> {
    bootstrap_with(cluster, plan, bucket, BucketSettings::default()).await
}

/// Works like [`bootstrap`], but creates the bucket with `settings`.
///
/// # Errors
/// Returns the same errors as [`bootstrap`].
pub async fn bootstrap_with(
    cluster: &Arc<Cluster>,
    plan: &Plan,
    bucket: &str,
    settings: BucketSettings,
) -> anyhow::Result<()> {
    let (initial_members, all) = (cluster.founders(), cluster.world().nodes());
    initial_members.iter().for_each(|node| cluster.start(*node));
    cluster.init().await.context("cannot initialize the cluster")?;
    all.iter().filter(|node| !initial_members.contains(node)).for_each(|node| cluster.start(*node));
    create_bucket(cluster, bucket, (plan.level, plan.copies), settings).await
}

/// Creates a bucket, with retries.
///
/// # Errors
/// Returns an error if all attempts fail.
async fn create_bucket(
    cluster: &Arc<Cluster>,
    bucket: &str,
    (level, replication_factor): (Level, u8),
    settings: BucketSettings,
) -> anyhow::Result<()> {
    let nodes = cluster.all_up(Duration::from_secs(10)).await?;
    let first = nodes.first().context("a cluster needs at least one node")?;
    let name: BucketName = bucket.parse()?;
    let owner = OwnerId("owner".to_owned());
    let settings = Arc::new(settings);
    let request = CreateBucket {
        n: Some(replication_factor),
        settings,
        ..CreateBucket::new(name, owner, level)
    };
    let mut last_error = String::new();
    for _ in 0..50 {
        match first.registry().create_bucket(request.clone()).await {
            Ok(_) => return Ok(()),
            // Gossip may not report all nodes as up yet.
            Err(error) => last_error = error.to_string(),
        }
        cluster.world().time().sleep(Duration::from_millis(200)).await;
    }
    Err(anyhow!("cannot create bucket '{bucket}': {last_error}"))
}

/// Runs the fault schedule. Links may still be partitioned and machines may still be down
/// afterwards.
pub async fn inject_faults(cluster: &Arc<Cluster>, plan: &Plan) {
    cluster.set_mains(plan.mains);
    {
        let target: &dyn FaultTarget = cluster;
        let faults = faults::run_schedule(cluster.world(), &plan.faults, target);
        let _ended = select(std::pin::pin!(faults), std::pin::pin!(cluster.tend())).await;
    }
    cluster.set_mains(PowerMode::Steady);
    for node in cluster.dark() {
        cluster.start(node);
    }
}

/// Heals a quorum of every partition and isolates the other members. Returns the healed nodes.
#[must_use]
pub fn heal_core(cluster: &Arc<Cluster>, seed: Seed, plan: &Plan) -> Vec<NodeId> {
    let members = cluster.members();
    let mut core = members.clone();
    let replication_factor = usize::from(plan.copies).min(cluster.storage_nodes());
    let excluded = replication_factor - (replication_factor / 2 + 1);
    for number in 0..excluded {
        let index = seed.of("left out").with(number as u64).between(0, core.len() as u64 - 1);
        core.remove(usize::try_from(index).unwrap_or_default());
    }
    let rest: Vec<NodeId> = members.into_iter().filter(|node| !core.contains(node)).collect();
    faults::isolate_nodes(cluster.world(), &rest);
    let target: &dyn FaultTarget = cluster;
    faults::heal(cluster.world(), &core, target);
    core
}

/// Heals all machines and links.
pub fn heal_all(cluster: &Arc<Cluster>) {
    let target: &dyn FaultTarget = cluster;
    faults::heal(cluster.world(), &cluster.world().nodes(), target);
}

/// Heals all faults and waits for the last membership change to complete. Does nothing if the plan
/// has no membership changes.
///
/// # Errors
/// Returns an error if the change does not complete in time.
pub async fn finish_membership_changes(cluster: &Arc<Cluster>, plan: &Plan) -> anyhow::Result<()> {
    if !plan.changes_members() {
        return Ok(());
    }
    heal_all(cluster);
    cluster.these_up(&cluster.world().nodes(), Duration::from_secs(30)).await?;
    if plan.healing_seconds > 0 {
        // The later phases isolate members on purpose, and expect a stable layout.
        cluster.configure_healing(HealingSettings { out_after: Duration::ZERO, ..plan.healing() });
        cluster.take_all_in(REBALANCE_TIMEOUT).await?;
    }
    cluster.settle(REBALANCE_TIMEOUT).await
}

/// Crashes all nodes and restarts them from their disks.
pub fn restart_all(cluster: &Arc<Cluster>) {
    let nodes = cluster.world().nodes();
    nodes.iter().for_each(|node| cluster.crash(*node));
    nodes.iter().for_each(|node| cluster.start(*node));
}

/// Shuts down the world, releases its resources, and returns the report of the run.
#[must_use]
pub fn report(seed: Seed, cluster: &Cluster, findings: Findings) -> Report {
    let world = cluster.world();
    world.shut_down();
    let Findings { operations, mut violations, more_lines } = findings;
    violations.extend(cluster.failures());
    violations.extend(world.panics().into_iter().map(|panic| format!("I7: panic in {panic}")));
    let mut lines = world.trace().lines();
    if !lines.is_empty() {
        lines.extend(more_lines);
    }
    let report = Report {
        seed,
        trace: world.trace().summary(),
        operations,
        passed: cluster.coverage().passed(),
        died: cluster.coverage().died(),
        violations,
        lines,
    };
    cluster.clear();
    report
}

/// The results that a scenario contributes to the report.
#[derive(Default)]
pub struct Findings {
    /// The number of operations by outcome.
    pub operations: crate::coverage::Counts,
    /// The invariant violations.
    pub violations: Vec<String>,
    /// Additional lines for the text log.
    pub more_lines: Vec<String>,
}
