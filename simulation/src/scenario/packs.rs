//! The `packs` scenario: clients overwrite, delete and read small objects while the nodes pack and
//! repack them under faults. Half of the seeds use a versioned bucket.
//!
//! # Invariants
//! - No acknowledged write is lost (I2), and deleted data does not reappear (I4).
//! - Reads return exactly the written bytes (I5).
//! - After healing, the objects are packed. Once they are deleted, all their space is freed (I8).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use futures_util::TryStreamExt;
use parking_lot::Mutex;
use quorate_base::codec::murmur128;
use quorate_base::env::Tasks;
use quorate_base::types::{ByteCount, Key};
use quorate_catalog::{
    CatalogError, DeletionRequest, NewObject, PackSettings, VersionId, WriteCondition,
};
use quorate_cluster::tables::Level;
use quorate_maintenance::Maintenance;
use quorate_node::Node;
use quorate_registry::{BucketRecord, Versioning};

use super::objects::body::bytes_of;
use super::objects::history::WriteId;
use super::phases::{self, Findings, Phase, SharedPhase};
use super::{Plan, Report, RunOptions};
use crate::body::ReadyBody;
use crate::clock::WorldTime;
use crate::cluster::{Cluster, StartCallback};
use crate::coverage::{Counts, POINTS};
use crate::entropy::Seed;
use crate::faults::{DESTRUCTIVE, DISKS, FaultMix, Kind, MACHINES, NETWORK, pick};
use crate::world::simulate;

const BUCKET: &str = "packs";
const KEYS: usize = 24;
/// The body sizes: a small body, and two streamed ones that are shorter than a stripe.
const SIZES: [usize; 4] = [3_000, 40_000, 90_000, 90_000];
const SETTINGS: PackSettings = PackSettings {
    enabled: true,
    age: Duration::from_secs(1),
    size: ByteCount::mib(1),
    repack_below: 90,
    repack_after: Duration::from_secs(60),
};
/// The bytes that may remain unpacked: less than one efficient pack in each of two tables.
const UNPACKED_MAX: u64 = 2 << 20;
/// The time after healing within which each check must pass.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(900);

/// Returns `count` keys that all belong to the first of 16 index shards, so that few objects fill a
/// pack.
#[must_use]
pub fn keys_of_one_shard(count: usize) -> Vec<Key> {
    let names = (0_u32..).map(|number| format!("key/{number:05}"));
    let names = names.filter(|name| murmur128(name.as_bytes()).is_multiple_of(16));
    names.filter_map(|name| Key::new(name).ok()).take(count).collect()
}

/// Generates the plan for `seed`.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    let (nodes, code) = pick(seed.of("code"), &[(3, "2+1"), (4, "2+2"), (5, "2+2"), (5, "2+1")]);
    let plan = Plan {
        code: code.parse().ok(),
        level: Level::Strong,
        copies: 3,
        partitions: 8,
        clients: 1,
        // These times let a pack be written, repacked and freed while faults are injected.
        answer_millis: 1_000,
        interval_seconds: 5,
        lag_seconds: 15,
        ..Plan::sized(seed, nodes)
    };
    let mut plan = plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS, DESTRUCTIVE]);
    let points = (0..).zip(POINTS).filter(|(_, point)| point.starts_with("pack "));
    let points: Vec<i64> = points.map(|(index, _)| index).collect();
    let mix = FaultMix::of(&[Kind::CrashPoint], span / 4);
    let crashes = crate::faults::plan(seed.of("packers"), &plan.machine_ids(), span, &mix);
    for (number, mut crash) in (0..).zip(crashes) {
        crash.fault.amount = pick(seed.of("point").with(number), &points);
        plan.faults.push(crash);
    }
    plan.faults.sort_by_key(|planned| planned.at_millis);
    plan
}

/// The target of a read: a key, and a version of it in a versioned bucket.
type Target = (usize, Option<VersionId>);

/// A PUT or DELETE of one target.
struct Write {
    /// The number and the size of the body, or `None` for a deletion.
    body: Option<(u64, usize)>,
    started: Duration,
    acknowledged: Option<Duration>,
}

/// The state shared by all clients. It persists across node restarts.
struct State {
    keys: Vec<Key>,
    time: WorldTime,
    phase: SharedPhase,
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    /// Each target with its writes.
    targets: Vec<(Target, Vec<Write>)>,
    bodies: u64,
    operations: Counts,
    violations: Vec<String>,
}

impl History {
    fn writes(&mut self, target: Target) -> &mut Vec<Write> {
        let at = self.targets.iter().position(|(known, _)| *known == target).unwrap_or_else(|| {
            self.targets.push((target, Vec::new()));
            self.targets.len() - 1
        });
        &mut self.targets[at].1
    }

    /// Checks a read that began at `started`. It may return any write that no later acknowledged
    /// write had replaced by then.
    fn check_read(&mut self, target: Target, started: Duration, found: Option<&Bytes>) {
        let writes = self.writes(target);
        let settled = writes.iter().filter(|it| it.acknowledged.is_some_and(|at| at < started));
        let newest = settled.map(|write| write.started).max();
        let is_possible = |write: &&Write| {
            write.acknowledged.zip(newest).is_none_or(|(ended, newest)| ended >= newest)
        };
        let is_found = |write: &Write| {
            write.body.map(|(number, size)| bytes_of(WriteId(number), size)).as_ref() == found
        };
        if (newest.is_none() && found.is_none()) || writes.iter().filter(is_possible).any(is_found)
        {
            return;
        }
        let problem = match (found, writes.iter().any(is_found)) {
            (None, _) => "I2: an acknowledged object is missing",
            (Some(_), true) => "I4: an overwritten or deleted object reappeared",
            (Some(_), false) => "I5: a read returned bytes that were never written",
        };
        self.violations.push(format!("{problem}: {target:?} at {started:?}"));
    }
}

struct Client {
    state: Arc<State>,
    node: Arc<Node>,
}

impl Client {
    fn bucket(&self) -> Result<Arc<BucketRecord>, CatalogError> {
        self.node.registry().bucket(BUCKET).ok_or(CatalogError::NoSuchBucket)
    }

    fn random(&self, below: usize) -> usize {
        usize::try_from(self.node.environment().entropy.below(below as u64)).unwrap_or_default()
    }

    async fn work(self) {
        while self.state.phase.stage() != Phase::After {
            self.node
                .environment()
                .clock
                .sleep(Duration::from_millis(100 + self.random(300) as u64))
                .await;
            let targets: Vec<Target> =
                self.state.history.lock().targets.iter().map(|(target, _)| *target).collect();
            if self.state.phase.stage() != Phase::Faults || targets.is_empty() {
                continue;
            }
            // Writes come in bursts, because a pack is repacked only after a pause in its deletions.
            let is_burst = self.state.time.elapsed().as_secs() % 12 < 3;
            let target = targets[self.random(targets.len())];
            let (name, result) = match self.random(if is_burst { 5 } else { 100 }) {
                0 | 1 => ("put", Box::pin(self.put(target.0)).await),
                2 => ("delete", Box::pin(self.delete(target)).await),
                _ => ("get", Box::pin(self.get(target)).await),
            };
            let outcome = if result.is_ok() { name } else { "failed" };
            *self.state.history.lock().operations.entry(outcome).or_default() += 1;
        }
    }

    /// Records the start of a write, and returns its position among the writes of `target`.
    fn begin(&self, target: Target, body: Option<(u64, usize)>) -> usize {
        let mut history = self.state.history.lock();
        let writes = history.writes(target);
        writes.push(Write { body, started: self.state.time.elapsed(), acknowledged: None });
        writes.len() - 1
    }

    fn acknowledge(&self, target: Target, position: usize) {
        let now = self.state.time.elapsed();
        self.state.history.lock().writes(target)[position].acknowledged = Some(now);
    }

    async fn put(&self, key: usize) -> Result<(), CatalogError> {
        let (bucket, size) = (self.bucket()?, SIZES[self.random(SIZES.len())]);
        let number = {
            let mut history = self.state.history.lock();
            history.bodies += 1;
            history.bodies
        };
        // The ID of a new version is known only from the response.
        let begun = (!bucket.is_versioned()).then(|| self.begin((key, None), Some((number, size))));
        let (name, object) = (self.state.keys[key].clone(), NewObject::default());
        let mut body = ReadyBody::new(bytes_of(WriteId(number), size));
        let put =
            self.node.catalog.put_object(&bucket, name, object, WriteCondition::Always, &mut body);
        let target = (key, Box::pin(put).await?.head.version);
        self.acknowledge(target, begun.unwrap_or_else(|| self.begin(target, Some((number, size)))));
        Ok(())
    }

    async fn delete(&self, target: Target) -> Result<(), CatalogError> {
        let (bucket, position) = (self.bucket()?, self.begin(target, None));
        let request = DeletionRequest { version: target.1, ..DeletionRequest::default() };
        let key = &self.state.keys[target.0];
        self.node.catalog.delete_object(&bucket, key, request).await?;
        self.acknowledge(target, position);
        Ok(())
    }

    async fn get(&self, target: Target) -> Result<(), CatalogError> {
        let (bucket, started) = (self.bucket()?, self.state.time.elapsed());
        let key = &self.state.keys[target.0];
        let found = match self.node.catalog.get_object(&bucket, key, target.1).await {
            Err(CatalogError::NoSuchKey | CatalogError::NoSuchVersion) => None,
            reader => {
                let pieces: Vec<Bytes> = reader?.read(0..u64::MAX).try_collect().await?;
                Some(Bytes::from(pieces.concat()))
            }
        };
        self.state.history.lock().check_read(target, started, found.as_ref());
        Ok(())
    }

    async fn read_all(&self) -> anyhow::Result<()> {
        let targets: Vec<Target> =
            self.state.history.lock().targets.iter().map(|(target, _)| *target).collect();
        for target in targets {
            Box::pin(self.get(target)).await.with_context(|| format!("cannot read {target:?}"))?;
        }
        Ok(())
    }

    /// Deletes every version, including those of PUTs that were never acknowledged.
    async fn delete_all(&self) -> anyhow::Result<()> {
        let bucket = self.bucket()?;
        for (number, key) in self.state.keys.iter().enumerate() {
            loop {
                match self.node.catalog.head_object(&bucket, key, None).await {
                    Err(CatalogError::NoSuchKey) => break,
                    found => Box::pin(self.delete((number, found?.0.version))).await?,
                }
            }
        }
        Ok(())
    }
}

/// Runs a plan.
///
/// # Errors
/// Returns an error if the runtime or the cluster cannot be created. Invariant violations are
/// returned in the report.
pub fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    simulate(Box::pin(run_plan(seed, plan, options)))?
}

async fn run_plan(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    let world = phases::create_world(seed, plan, options);
    let state = Arc::new(State {
        keys: keys_of_one_shard(KEYS),
        time: world.time(),
        phase: SharedPhase::default(),
        history: Mutex::default(),
    });
    let shared = Arc::clone(&state);
    let started: StartCallback = Box::new(move |node, sim| {
        node.start_packing(SETTINGS);
        let client = Client { state: Arc::clone(&shared), node: Arc::clone(node) };
        sim.tasks.spawn("client", Box::pin(client.work())).detach();
    });
    let cluster = phases::create_cluster(&world, plan, started)?;
    let result = Box::pin(run_phases(&cluster, &state, seed, plan)).await;
    let History { operations, mut violations, .. } = std::mem::take(&mut *state.history.lock());
    violations.extend(result.err().map(|error| format!("I8: {error:#}")));
    Ok(phases::report(seed, &cluster, Findings { operations, violations, more_lines: Vec::new() }))
}

async fn run_phases(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
    seed: Seed,
    plan: &Plan,
) -> anyhow::Result<()> {
    phases::bootstrap(cluster, plan, BUCKET).await?;
    if seed.of("versioned").happens(500) {
        eventually(cluster, state, async |client| {
            let bucket = client.bucket()?;
            Ok(client
                .node
                .registry()
                .set_versioning(&bucket, Versioning::Enabled)
                .await
                .map(drop)?)
        })
        .await?;
        state.time.sleep(Duration::from_secs(3)).await;
    }
    for key in 0..KEYS {
        eventually(cluster, state, async |client| Ok(Box::pin(client.put(key)).await?)).await?;
    }
    state.phase.enter(Phase::Faults);
    phases::inject_faults(cluster, plan).await;
    state.phase.enter(Phase::After);
    phases::finish_membership_changes(cluster, plan).await?;
    phases::heal_all(cluster);
    eventually(cluster, state, async |client| client.read_all().await).await?;
    // Long enough to repack the packs that the last deletions left sparse, and to free them.
    state.time.sleep(Duration::from_secs(90)).await;
    eventually(cluster, state, async |client| {
        let status = client.node.catalog.packs().packing_status(&*client.bucket()?).await;
        match status.pending.bytes > UNPACKED_MAX {
            true => bail!("small objects are not packed: {status:?}"),
            false => Ok(()),
        }
    })
    .await?;
    phases::restart_all(cluster);
    eventually(cluster, state, async |client| client.read_all().await).await?;
    super::health::is_not_critical(cluster).await?;
    eventually(cluster, state, async |client| client.delete_all().await).await?;
    eventually(cluster, state, async |_| {
        let stored = |node: &Arc<Node>| (node.settings.name.clone(), live_bytes(node));
        let nodes = cluster.all_up(AUDIT_TIMEOUT).await?;
        let left: BTreeMap<_, _> = nodes.iter().map(stored).filter(|(_, it)| *it > 0).collect();
        match left.is_empty() {
            true => Ok(()),
            false => bail!("every object is deleted, but these bytes are not freed: {left:?}"),
        }
    })
    .await?;
    eventually(cluster, state, async |client| client.read_all().await).await
}

fn live_bytes(node: &Node) -> u64 {
    node.blobs.segments().stats().live_bytes
}

/// Repeats `check` through the first member until it succeeds.
async fn eventually(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
    check: impl AsyncFn(&Client) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let until = state.time.elapsed() + AUDIT_TIMEOUT;
    loop {
        let nodes = cluster.all_up(Duration::from_secs(30)).await?;
        let node = Arc::clone(nodes.first().context("the cluster has no members")?);
        match Box::pin(check(&Client { state: Arc::clone(state), node })).await {
            Err(_) if state.time.elapsed() < until => {
                state.time.sleep(Duration::from_secs(2)).await
            }
            result => return result,
        }
    }
}
