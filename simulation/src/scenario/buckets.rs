//! The `buckets` scenario: clients concurrently create, fill, empty, delete and recreate buckets.
//!
//! # Invariants
//! - Only an empty bucket is deleted. The bucket of an acknowledged, undeleted object therefore
//!   exists, regardless of rejected or interrupted requests (I2).
//! - All members agree on the set of buckets (I3).
//! - A write that was reported as failed is not visible (I9).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use parking_lot::Mutex;
use quorate_base::env::{Clock, Entropy, Tasks, deadline_in, timeout_at};
use quorate_base::types::{BucketId, Key};
use quorate_catalog::{
    CatalogError, DeletionRequest, ListEntry, ListObjects, NewObject, WriteCondition,
};
use quorate_cluster::tables::{Level, Outcome};
use quorate_node::Node;
use quorate_registry::{BucketName, BucketRecord, CreateBucket, OwnerId, RegistryError};

use super::objects::body::{BodyEnd, SimBody, bytes_of, md5_of};
use super::objects::history::WriteId;
use super::phases::{self, Findings, Phase, SharedPhase};
use super::{Plan, Report, RunOptions};
use crate::cluster::{Cluster, StartCallback};
use crate::coverage::Counts;
use crate::entropy::Seed;
use crate::faults::{DISKS, MACHINES, NETWORK, pick};
use crate::world::{SimNode, simulate};

/// The names of the buckets that clients create and delete.
const NAMES: [&str; 2] = ["coming", "going"];

/// A bucket that is never deleted. Creating it shows that the cluster works before faults start.
const PERMANENT_BUCKET: &str = "stays";

/// The time after healing within which members must agree and all objects must be readable.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum duration of an operation.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(90);

/// The recorded outcome of one PUT. The object key is derived from the PUT's number.
struct Put {
    bucket: BucketId,
    acknowledged: bool,
    failed: bool,
}

#[derive(Default)]
struct Ledger {
    puts: BTreeMap<u64, Put>,
    /// The keys that a client has tried to delete.
    deleted: BTreeSet<(BucketId, u64)>,
    operations: Counts,
    violations: Vec<String>,
}

/// The state shared by all clients.
struct State {
    phase: SharedPhase,
    level: Level,
    replication_factor: u8,
    ledger: Mutex<Ledger>,
}

/// Generates the plan for `seed`.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    let plan = Plan {
        copies: 3,
        level: pick(seed.of("level"), &[Level::Strict, Level::Strict, Level::Quorum]),
        answer_millis: seed.of("answer").between(500, 3_000),
        ..Plan::sized(seed, pick(seed.of("nodes"), &[3, 3, 4, 5]))
    };
    plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS])
}

/// Runs a plan.
///
/// # Errors
/// Returns an error if the runtime cannot be created. Invariant violations are returned in the
/// report.
pub fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    simulate(Box::pin(run_plan(seed, plan, options)))?
}

async fn run_plan(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    let world = phases::create_world(seed, plan, options);
    let state = Arc::new(State {
        phase: SharedPhase::default(),
        level: plan.level,
        replication_factor: plan.copies,
        ledger: Mutex::default(),
    });
    let cluster = phases::create_cluster(&world, plan, clients(&state, plan.clients))?;
    if let Err(error) = run_phases(&cluster, &state, plan).await {
        state.ledger.lock().violations.push(format!("I3: {error:#}"));
    }
    let findings = {
        let ledger = state.ledger.lock();
        Findings {
            operations: ledger.operations.clone(),
            violations: ledger.violations.clone(),
            more_lines: Vec::new(),
        }
    };
    Ok(phases::report(seed, &cluster, findings))
}

/// Returns a callback that spawns clients on each node that starts.
fn clients(state: &Arc<State>, count: u8) -> StartCallback {
    let state = Arc::clone(state);
    Box::new(move |node, sim| {
        if state.phase.stage() == Phase::After {
            return;
        }
        for _ in 0..count {
            let client = Client::new(&state, node, sim);
            sim.tasks.spawn("client", Box::pin(client.work())).detach();
        }
    })
}

async fn run_phases(cluster: &Arc<Cluster>, state: &State, plan: &Plan) -> anyhow::Result<()> {
    phases::bootstrap(cluster, plan, PERMANENT_BUCKET).await?;
    state.phase.enter(Phase::Faults);
    phases::inject_faults(cluster, plan).await;
    state.phase.enter(Phase::After);
    phases::heal_all(cluster);
    phases::finish_membership_changes(cluster, plan).await?;
    // Requests that were in flight when the faults ended may still take effect.
    cluster.world().time().sleep(Duration::from_secs(40)).await;
    wait_for_convergence(cluster, state).await?;
    phases::restart_all(cluster);
    wait_for_convergence(cluster, state).await
}

/// Waits until all members agree and every acknowledged object exists.
async fn wait_for_convergence(cluster: &Arc<Cluster>, state: &State) -> anyhow::Result<()> {
    let time = cluster.world().time();
    let until = time.elapsed() + CONVERGENCE_TIMEOUT;
    loop {
        let checked = check_buckets(cluster, state).await;
        let Err(error) = checked else { return Ok(()) };
        if time.elapsed() >= until {
            bail!("not converged {CONVERGENCE_TIMEOUT:?} after healing: {error:#}");
        }
        time.sleep(Duration::from_secs(2)).await;
    }
}

async fn check_buckets(cluster: &Arc<Cluster>, state: &State) -> anyhow::Result<()> {
    let nodes = cluster.all_up(Duration::from_secs(30)).await?;
    let views: Vec<BTreeMap<BucketId, Arc<BucketRecord>>> = nodes
        .iter()
        .map(|node| node.registry().buckets().into_iter().map(|b| (b.id, b)).collect())
        .collect();
    let ids = |buckets: &BTreeMap<BucketId, _>| buckets.keys().copied().collect::<Vec<_>>();
    if let Some(other) = views.iter().find(|other| ids(other) != ids(&views[0])) {
        return Err(anyhow!(
            "members disagree on the set of buckets: {:?} and {:?}",
            views[0],
            other
        ));
    }
    let (required, failed): (Vec<_>, Vec<_>) = {
        let ledger = state.ledger.lock();
        let deleted = |number: &u64, put: &Put| ledger.deleted.contains(&(put.bucket, *number));
        let required = ledger.puts.iter().filter(|(n, put)| put.acknowledged && !deleted(n, put));
        let failed = ledger.puts.iter().filter(|(_, put)| put.failed);
        let pair = |(number, put): (&u64, &Put)| (*number, put.bucket);
        (required.map(pair).collect(), failed.map(pair).collect())
    };
    for (number, id) in required {
        let bucket = views[0].get(&id).ok_or_else(|| {
            anyhow!("I2: object {number} was acknowledged, but its bucket was deleted")
        })?;
        let result = nodes[0].catalog.head_object(bucket, &key(number)?, None).await;
        result.map_err(|error| anyhow!("I2: cannot read acknowledged object {number}: {error}"))?;
    }
    for (number, id) in failed {
        let Some(bucket) = views[0].get(&id) else { continue };
        match nodes[0].catalog.head_object(bucket, &key(number)?, None).await {
            Err(CatalogError::NoSuchKey) => {}
            Ok(_) => {
                return Err(anyhow!(
                    "I9: object {number} exists, but its PUT was reported as failed"
                ));
            }
            Err(error) => return Err(anyhow!("cannot look up object {number}: {error}")),
        }
    }
    Ok(())
}

fn key(number: u64) -> anyhow::Result<Key> {
    Ok(Key::new(format!("{}/{number}", number % 7))?)
}

/// A client that runs on a gateway node.
struct Client {
    state: Arc<State>,
    node: Arc<Node>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

impl Client {
    fn new(state: &Arc<State>, node: &Arc<Node>, sim: &SimNode) -> Self {
        Self {
            state: Arc::clone(state),
            node: Arc::clone(node),
            clock: sim.clock.clone(),
            entropy: sim.entropy.fork("client"),
        }
    }

    async fn work(self) {
        loop {
            self.clock.sleep(Duration::from_millis(20 + self.entropy.below(300))).await;
            match self.state.phase.stage() {
                Phase::Before => continue,
                Phase::Faults => {}
                Phase::After => return,
            }
            let deadline = deadline_in(&*self.clock, OPERATION_TIMEOUT);
            let operation = Box::pin(self.operate());
            if timeout_at(&*self.clock, deadline, operation).await.is_none() {
                let violation = format!("I8: a request took longer than {OPERATION_TIMEOUT:?}");
                self.state.ledger.lock().violations.push(violation);
            }
        }
    }

    fn count(&self, outcome: &'static str) {
        *self.state.ledger.lock().operations.entry(outcome).or_default() += 1;
    }

    async fn operate(&self) {
        let index = usize::try_from(self.entropy.below(NAMES.len() as u64)).unwrap_or_default();
        let name = NAMES[index];
        let Some(bucket) = self.node.registry().bucket(name) else {
            return self.create(name).await;
        };
        match self.entropy.below(10) {
            0 => self.create(name).await,
            1..3 => self.delete_bucket(&bucket).await,
            3..5 => self.clear(&bucket).await,
            _ => self.put(&bucket).await,
        }
    }

    async fn create(&self, name: &str) {
        let Ok(name) = name.parse::<BucketName>() else { return };
        let owner = OwnerId("owner".to_owned());
        let request = CreateBucket::new(name, owner, self.state.level);
        let request = CreateBucket { n: Some(self.state.replication_factor), ..request };
        let created = self.node.registry().create_bucket(request).await;
        self.count(if created.is_ok() { "bucket created" } else { "bucket not created" });
    }

    async fn delete_bucket(&self, bucket: &BucketRecord) {
        let outcome = match self.node.registry().delete_bucket(bucket).await {
            Ok(()) => "bucket deleted",
            Err(RegistryError::BucketNotEmpty) => "bucket not empty",
            Err(_) => "bucket not deleted",
        };
        self.count(outcome);
    }

    async fn put(&self, bucket: &BucketRecord) {
        let number = {
            let mut ledger = self.state.ledger.lock();
            let number = ledger.puts.len() as u64 + 1;
            let put = Put { bucket: bucket.id, acknowledged: false, failed: false };
            ledger.puts.insert(number, put);
            number
        };
        let Ok(key) = key(number) else { return };
        let write = WriteId(number);
        let length = usize::try_from(1 + self.entropy.below(900)).unwrap_or(1);
        let (clock, entropy) = (Arc::clone(&self.clock), self.entropy.fork("body"));
        let mut body = SimBody::new(
            bytes_of(write, length),
            md5_of(write, 0),
            BodyEnd::Complete,
            clock,
            entropy,
        );
        let object = NewObject::default();
        let result = self
            .node
            .catalog
            .put_object(bucket, key, object, WriteCondition::Always, &mut body)
            .await;
        let mut ledger = self.state.ledger.lock();
        let Some(put) = ledger.puts.get_mut(&number) else { return };
        let outcome = match result {
            Ok(_) => {
                put.acknowledged = true;
                "put done"
            }
            Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => "put unknown",
            Err(CatalogError::BucketChanging | CatalogError::NoSuchBucket) => {
                put.failed = true;
                "put rejected by bucket change"
            }
            Err(_) => {
                put.failed = true;
                "put failed"
            }
        };
        *ledger.operations.entry(outcome).or_default() += 1;
    }

    /// Lists the bucket and deletes every listed object.
    async fn clear(&self, bucket: &BucketRecord) {
        let mut request = ListObjects { max: 100, ..ListObjects::default() };
        while let Ok(page) = self.node.catalog.list_objects(bucket, &request).await {
            for entry in page.entries {
                let ListEntry::Object(record) = entry else { continue };
                let text = String::from_utf8_lossy(record.key.as_bytes()).into_owned();
                let number = text.rsplit('/').next().and_then(|number| number.parse().ok());
                let Some(number) = number else { continue };
                self.state.ledger.lock().deleted.insert((bucket.id, number));
                if self
                    .node
                    .catalog
                    .delete_object(bucket, &record.key, DeletionRequest::default())
                    .await
                    .is_ok()
                {
                    self.count("object deleted");
                }
            }
            match page.next {
                Some(next) => request.after = next,
                None => return,
            }
        }
    }
}
