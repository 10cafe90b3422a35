//! The `set` scenario: a grow-only set to which clients add unique elements while other clients
//! list it.
//!
//! # Invariants
//! - If an element was acknowledged before a listing started, the listing contains it exactly once.
//!   A listing omits elements that were never added and elements whose write was reported as failed
//!   (I2, I9).
//! - At the end, every element can be read intact, even if one machine lost data (I1, I5).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures_util::StreamExt;
use parking_lot::Mutex;
use quorate_base::env::{Clock, Entropy, Tasks, deadline_in, timeout_at};
use quorate_base::types::Key;
use quorate_catalog::{CatalogError, ListEntry, ListObjects, NewObject, WriteCondition};
use quorate_cluster::tables::Outcome;
use quorate_node::Node;
use quorate_registry::BucketRecord;

use super::objects::body::{BodyEnd, SimBody, bytes_of, md5_of};
use super::objects::history::WriteId;
use super::phases::{self, Findings, Phase, SharedPhase};
use super::{Plan, Report, RunOptions};
use crate::cluster::{Cluster, StartCallback};
use crate::coverage::Counts;
use crate::entropy::Seed;
use crate::faults::{
    CLOCKS, DESTRUCTIVE, DISKS, Fault, Kind, MACHINES, NETWORK, PlannedFault, pick,
};
use crate::world::{SimNode, simulate};

/// The bucket that the scenario uses.
const BUCKET: &str = "set";

/// The time after healing within which every element must be readable.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// The maximum duration of an operation.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(90);

/// The recorded length and write outcome of one element.
#[derive(Clone, Copy)]
struct Element {
    length: usize,
    acknowledged: bool,
    failed: bool,
}

#[derive(Default)]
struct Ledger {
    elements: BTreeMap<u64, Element>,
    operations: Counts,
    violations: Vec<String>,
}

impl Ledger {
    fn acknowledged(&self) -> BTreeSet<u64> {
        let acknowledged = self.elements.iter().filter(|(_, element)| element.acknowledged);
        acknowledged.map(|(number, _)| *number).collect()
    }
}

/// The state shared by all clients.
struct State {
    phase: SharedPhase,
    ledger: Mutex<Ledger>,
}

impl State {
    fn record_violation(&self, violation: String) {
        self.ledger.lock().violations.push(violation);
    }
}

/// Generates the plan for `seed`. Half of the plans get an extra fault that wipes a machine.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    let plan = Plan {
        answer_millis: seed.of("answer").between(500, 3_000),
        ..Plan::sized(seed, pick(seed.of("nodes"), &[3, 3, 3, 5]))
    };
    let mut plan = plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS, DESTRUCTIVE, CLOCKS]);
    if seed.of("emptied").happens(500) {
        let span = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let node = plan.node_ids()[0];
        let at_millis = seed.of("when").between(span / 4, span / 2);
        let lasts_millis = seed.of("back").between(20, 8_000);
        let fault = Fault::at(Kind::Wipe, node);
        plan.faults.push(PlannedFault { at_millis, lasts_millis, fault });
    }
    plan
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
    let state = Arc::new(State { phase: SharedPhase::default(), ledger: Mutex::default() });
    let cluster = phases::create_cluster(&world, plan, clients(&state))?;
    if let Err(error) = run_phases(&cluster, &state, plan).await {
        state.record_violation(format!("I8: {error:#}"));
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

/// Returns a callback that spawns an adding client and a listing client on each node that starts.
fn clients(state: &Arc<State>) -> StartCallback {
    let state = Arc::clone(state);
    Box::new(move |node, sim| {
        if state.phase.stage() != Phase::After {
            let adder = Client::new(&state, node, sim);
            sim.tasks.spawn("adder", Box::pin(adder.add())).detach();
            let lister = Client::new(&state, node, sim);
            sim.tasks.spawn("lister", Box::pin(lister.list())).detach();
        }
    })
}

async fn run_phases(cluster: &Arc<Cluster>, state: &Arc<State>, plan: &Plan) -> anyhow::Result<()> {
    phases::bootstrap(cluster, plan, BUCKET).await?;
    state.phase.enter(Phase::Faults);
    phases::inject_faults(cluster, plan).await;
    state.phase.enter(Phase::After);
    phases::heal_all(cluster);
    phases::finish_membership_changes(cluster, plan).await?;
    wait_until_readable(cluster, state).await?;
    phases::restart_all(cluster);
    wait_until_readable(cluster, state).await?;
    super::health::is_not_critical(cluster).await
}

/// Waits until every gateway can list and read every element.
async fn wait_until_readable(cluster: &Arc<Cluster>, state: &Arc<State>) -> anyhow::Result<()> {
    let time = cluster.world().time();
    let until = time.elapsed() + RECOVERY_TIMEOUT;
    for node in cluster.all_up(Duration::from_secs(30)).await? {
        let clock: Arc<dyn Clock> = Arc::clone(&node.environment().clock);
        let entropy: Arc<dyn Entropy> = node.environment().entropy.fork("audit");
        let client = Client { state: Arc::clone(state), node, clock, entropy };
        while let Err(error) = client.read_all().await {
            if time.elapsed() >= until {
                bail!(
                    "not all elements are readable {RECOVERY_TIMEOUT:?} after healing: {error:#}"
                );
            }
            time.sleep(Duration::from_secs(1)).await;
        }
    }
    Ok(())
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

    /// Sleeps for a random time and returns whether the client should continue, or `None` during
    /// setup.
    async fn pause(&self, max: u64) -> Option<bool> {
        self.clock.sleep(Duration::from_millis(10 + self.entropy.below(max))).await;
        match self.state.phase.stage() {
            Phase::Before => None,
            Phase::Faults => Some(true),
            Phase::After => Some(false),
        }
    }

    async fn add(self) {
        loop {
            match self.pause(250).await {
                None => continue,
                Some(true) => {}
                Some(false) => return,
            }
            let Some(bucket) = self.node.registry().bucket(BUCKET) else { continue };
            let deadline = deadline_in(&*self.clock, OPERATION_TIMEOUT);
            let added = Box::pin(self.add_one(&bucket));
            if timeout_at(&*self.clock, deadline, added).await.is_none() {
                self.state
                    .record_violation(format!("I8: a PUT took longer than {OPERATION_TIMEOUT:?}"));
            }
        }
    }

    async fn add_one(&self, bucket: &BucketRecord) {
        let max = if self.entropy.below(5) == 0 { 9_000 } else { 500 };
        let length = usize::try_from(self.entropy.below(max)).unwrap_or_default();
        let number = {
            let mut ledger = self.state.ledger.lock();
            let number = ledger.elements.len() as u64 + 1;
            let element = Element { length, acknowledged: false, failed: false };
            ledger.elements.insert(number, element);
            number
        };
        let Ok(key) = key(number) else { return };
        let write = WriteId(number);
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
        let Some(element) = ledger.elements.get_mut(&number) else { return };
        let outcome = match result {
            Ok(_) => {
                element.acknowledged = true;
                "added"
            }
            Err(
                CatalogError::Unavailable { outcome: Outcome::Unknown, .. }
                | CatalogError::BytesUnavailable { .. }
                | CatalogError::Internal { .. },
            ) => "add unknown",
            Err(_) => {
                element.failed = true;
                "not added"
            }
        };
        *ledger.operations.entry(outcome).or_default() += 1;
    }

    async fn list(self) {
        loop {
            match self.pause(2_000).await {
                None => continue,
                Some(true) => {}
                Some(false) => return,
            }
            let Some(bucket) = self.node.registry().bucket(BUCKET) else { continue };
            let outcome = match Box::pin(self.list_once(&bucket)).await {
                Ok(_) => "listed",
                Err(_) => "list failed",
            };
            *self.state.ledger.lock().operations.entry(outcome).or_default() += 1;
        }
    }

    /// Lists the bucket and checks that the result contains every previously acknowledged element.
    async fn list_once(&self, bucket: &BucketRecord) -> Result<BTreeSet<u64>, CatalogError> {
        let expected = self.state.ledger.lock().acknowledged();
        let mut request = ListObjects { max: 200, ..ListObjects::default() };
        let (mut seen, mut previous) = (BTreeSet::new(), String::new());
        loop {
            let page = self.node.catalog.list_objects(bucket, &request).await?;
            for entry in page.entries {
                let ListEntry::Object(record) = entry else { continue };
                let text = String::from_utf8_lossy(record.key.as_bytes()).into_owned();
                let number = text.rsplit('/').next().and_then(|number| number.parse().ok());
                self.check_listed(number.unwrap_or(0), &mut seen);
                if text < previous {
                    self.state
                        .record_violation(format!("I5: '{text}' is listed after '{previous}'"));
                }
                previous = text;
            }
            match page.next {
                Some(next) => request.after = next,
                None => break,
            }
        }
        if let Some(missing) = expected.difference(&seen).next() {
            let via = self.node.coordinator.context().node.short();
            let at = self.clock.wall().0 % 1_000_000;
            self.state.record_violation(format!(
                "I2: element {missing} is not listed via {via} ({at} ms)"
            ));
        }
        Ok(seen)
    }

    fn check_listed(&self, number: u64, seen: &mut BTreeSet<u64>) {
        let known = self.state.ledger.lock().elements.get(&number).copied();
        match known {
            None => self
                .state
                .record_violation(format!("I5: element {number} is listed but was never added")),
            Some(element) if element.failed => {
                self.state.record_violation(format!(
                    "I9: element {number} is listed, but its PUT was reported as failed"
                ));
            }
            Some(_) => {}
        }
        if !seen.insert(number) {
            self.state.record_violation(format!("I2: element {number} is listed twice"));
        }
    }

    /// Reads every acknowledged element and verifies its content.
    async fn read_all(&self) -> anyhow::Result<()> {
        let bucket = self.node.registry().bucket(BUCKET).context("the bucket does not exist")?;
        self.list_once(&bucket).await?;
        let elements: Vec<(u64, Element)> = {
            let ledger = self.state.ledger.lock();
            let acknowledged = ledger.elements.iter().filter(|(_, element)| element.acknowledged);
            acknowledged.map(|(number, element)| (*number, *element)).collect()
        };
        for (number, element) in elements {
            let failed = |error: CatalogError| anyhow!("I1: element {number}: {error}");
            let reader =
                self.node.catalog.get_object(&bucket, &key(number)?, None).await.map_err(failed)?;
            let mut stream = reader.read(0..u64::MAX);
            let mut bytes = Vec::new();
            while let Some(piece) = stream.next().await {
                bytes.extend_from_slice(&piece.map_err(failed)?);
            }
            if bytes != bytes_of(WriteId(number), element.length) {
                self.state.record_violation(format!("I5: element {number} has the wrong content"));
            }
        }
        Ok(())
    }
}

fn key(number: u64) -> anyhow::Result<Key> {
    Ok(Key::new(format!("{}/{number}", number % 5))?)
}
