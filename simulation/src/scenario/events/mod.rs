//! The `events` scenario: clients write to a bucket with two subscriptions while faults are injected
//! and the targets fail. Half of the seeds use a versioned bucket.
//!
//! # Invariants
//! - Every acknowledged write has exactly one event at each target, apart from duplicates.
//! - No event is invented: a rejected write has none, and the events describe the final contents.
//! - The events of a key arrive in sequencer order, which agrees with the order of the writes.
//! - After healing, every outbox is drained.

mod history;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use parking_lot::Mutex;
use quorate_base::env::{Clock, Entropy, Tasks};
use quorate_base::types::Key;
use quorate_catalog::{
    Catalog, CatalogError, DeletionRequest, DeliveryRequest, ListVersions, NewObject,
    ObjectSettings, Requester, VersionEntry, VersionId, WriteCondition, WriteContext,
};
use quorate_cluster::tables::{Level, Outcome};
use quorate_delivery::{Delivery, DeliveryError};
use quorate_macros::boxed;
use quorate_node::Node;
use quorate_registry::settings::{EventKind, NotificationRule, Purpose, SubscriptionRules};
use quorate_registry::{BucketRecord, Versioning};
use quorate_store::Family;

use self::history::{Contents, Received, Write, WriteOutcome, version_name};
use super::phases::{self, Findings, Phase, SharedPhase};
use super::{Plan, Report, RunOptions};
use crate::body::ReadyBody;
use crate::clock::WorldTime;
use crate::cluster::{Cluster, StartCallback};
use crate::coverage::Counts;
use crate::entropy::Seed;
use crate::faults::{DESTRUCTIVE, DISKS, MACHINES, NETWORK, pick};
use crate::world::simulate;

const BUCKET: &str = "events";
/// A target that fails single requests, and a target that is also down for half of the time.
const TARGETS: [&str; 2] = ["flaky", "intermittent"];
/// The time after healing within which each check must pass.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(900);

/// Generates the plan for `seed`.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    let sized = Plan::sized(seed, pick(seed.of("nodes"), &[3, 3, 4, 5]));
    let plan = Plan { level: Level::Strong, clients: 1, keys: sized.keys.min(5), ..sized };
    plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS, DESTRUCTIVE])
}

/// Generates a plan in which rows move: even seeds change the members, and odd seeds split shards.
#[must_use]
pub fn generate_moving_plan(seed: Seed, span: Duration) -> Plan {
    match seed.0.is_multiple_of(2) {
        true => super::members::generate_workload_plan(seed, span, &["events"]),
        false => super::ranges::generate_workload_plan(seed, span, &["events"]),
    }
}

/// The state shared by all clients and targets. It persists across node restarts.
struct State {
    keys: Vec<Key>,
    time: WorldTime,
    phase: SharedPhase,
    writes: Mutex<Vec<Write>>,
    /// The acknowledged versions that no client has tried to delete yet.
    versions: Mutex<Vec<(Key, VersionId)>>,
    received: Mutex<BTreeMap<String, Received>>,
    operations: Mutex<Counts>,
}

/// The connection from one node to the targets.
struct Targets {
    state: Arc<State>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

#[boxed]
impl Delivery for Targets {
    async fn deliver(&self, request: DeliveryRequest<'_>) -> Result<(), DeliveryError> {
        let target = &request.subscription.target;
        self.clock.sleep(Duration::from_millis(self.entropy.below(20))).await;
        let is_faulty = self.state.phase.stage() == Phase::Faults;
        let is_down = target == TARGETS[1] && self.state.time.elapsed().as_secs() % 20 < 10;
        if is_faulty && (is_down || self.entropy.below(10) == 0) {
            return Err(DeliveryError::Retry("the target is down".to_owned()));
        }
        let mut received = self.state.received.lock();
        received.entry(target.clone()).or_default().record(request.key, request.change);
        match is_faulty && self.entropy.below(20) == 0 {
            true => Err(DeliveryError::Retry("the response was lost".to_owned())),
            false => Ok(()),
        }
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
                .sleep(Duration::from_millis(self.random(400) as u64))
                .await;
            if let (Phase::Faults, Ok(bucket)) = (self.state.phase.stage(), self.bucket()) {
                Box::pin(self.write(&bucket)).await;
            }
        }
    }

    async fn write(&self, bucket: &BucketRecord) {
        // The first key is hot, so that its outbox overflows.
        let keys = &self.state.keys;
        let key = keys[self.random(keys.len()) * self.random(2)].clone();
        let (choice, version) = (self.random(10), self.state.versions.lock().last().cloned());
        let (key, deletes) = match version.filter(|_| choice == 0) {
            Some((key, version)) => {
                self.state.versions.lock().pop();
                (key, Some(version))
            }
            None => (key, None),
        };
        let (started, outcome) = (self.state.time.elapsed(), WriteOutcome::Unknown);
        let id = {
            let mut writes = self.state.writes.lock();
            writes.push(Write { key: key.clone(), deletes, started, outcome });
            writes.len() - 1
        };
        let requester = Some(Requester { request_id: id.to_string(), ..Requester::default() });
        let kind = (choice == 3).then_some(EventKind::PutTagging);
        let catalog =
            self.node.catalog.with_context(WriteContext { requester, kind, ..<_>::default() });
        let exists = WriteCondition::Matches(vec!["*".to_owned()]);
        let (name, result) = match choice {
            0..=2 => {
                // The deletion of a missing key has no event, so the key must exist.
                let condition = if deletes.is_some() { WriteCondition::Always } else { exists };
                let request = DeletionRequest { version: deletes, condition, ..<_>::default() };
                ("delete", catalog.delete_object(bucket, &key, request).await.map(drop))
            }
            3 => {
                let keep = Arc::new(|settings: &ObjectSettings| Ok(settings.clone()));
                let tag = catalog.change_object_settings(bucket, &key, None, keep);
                ("tag", Box::pin(tag).await.map(drop))
            }
            4 => ("create", self.put(&catalog, bucket, (id, key), WriteCondition::Absent).await),
            _ => ("put", self.put(&catalog, bucket, (id, key), WriteCondition::Always).await),
        };
        self.state.writes.lock()[id].outcome = match &result {
            Ok(()) => WriteOutcome::Acknowledged(self.state.time.elapsed()),
            Err(
                CatalogError::Unavailable { outcome: Outcome::Unknown, .. }
                | CatalogError::Internal { .. },
            ) => WriteOutcome::Unknown,
            Err(_) => WriteOutcome::Rejected,
        };
        let outcome = if result.is_ok() { name } else { "failed" };
        *self.state.operations.lock().entry(outcome).or_default() += 1;
    }

    async fn put(
        &self,
        catalog: &Catalog,
        bucket: &BucketRecord,
        (id, key): (usize, Key),
        condition: WriteCondition,
    ) -> Result<(), CatalogError> {
        let headers = vec![("x-amz-meta-id".to_owned(), id.to_string())];
        let (object, mut body) = (NewObject { headers, ..<_>::default() }, ReadyBody::new("body"));
        let put = catalog.put_object(bucket, key.clone(), object, condition, &mut body);
        let version = Box::pin(put).await?.head.version;
        self.state.versions.lock().extend(version.map(|version| (key, version)));
        Ok(())
    }

    async fn subscribe(&self) -> anyhow::Result<()> {
        let rule = NotificationRule { events: vec!["s3:*".to_owned()], ..<_>::default() };
        let subscription =
            |target: &str| (target.to_owned(), SubscriptionRules::Notification(vec![rule.clone()]));
        let bucket = self.bucket()?;
        let change = self.node.registry().change_settings_fenced(&bucket, |settings| {
            settings.subscriptions.replace(Purpose::Notification, TARGETS.map(subscription).into());
            Ok(())
        });
        Ok(Box::pin(change).await.map(drop)?)
    }

    async fn contents(&self) -> anyhow::Result<Contents> {
        let (bucket, mut contents) = (self.bucket()?, Contents::new());
        let mut request = ListVersions { max: 1_000, ..ListVersions::default() };
        loop {
            let page = self.node.catalog.list_versions(&bucket, &request).await?;
            for entry in page.entries {
                let VersionEntry::Version(version) = entry else { continue };
                if let Some((_, id)) = version.head.headers.first() {
                    let name = (version.head.key.clone(), version_name(Some(version.id)));
                    contents.insert(name, id.parse()?);
                }
            }
            let Some(next) = page.next else { return Ok(contents) };
            (request.after_key, request.after_version) = next;
        }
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
        keys: plan.key_names(),
        time: world.time(),
        phase: SharedPhase::default(),
        writes: Mutex::default(),
        versions: Mutex::default(),
        received: Mutex::default(),
        operations: Mutex::default(),
    });
    let shared = Arc::clone(&state);
    let started: StartCallback = Box::new(move |node, sim| {
        let (clock, entropy) =
            (Arc::clone(&node.environment().clock), Arc::clone(&node.environment().entropy));
        node.start_dispatcher(Arc::new(Targets { state: Arc::clone(&shared), clock, entropy }));
        let client = Client { state: Arc::clone(&shared), node: Arc::clone(node) };
        sim.tasks.spawn("client", Box::pin(client.work())).detach();
    });
    let cluster = phases::create_cluster(&world, plan, started)?;
    let result = Box::pin(run_phases(&cluster, &state, seed, plan)).await;
    let violations = result.unwrap_or_else(|error| vec![format!("I8: {error:#}")]);
    let operations = std::mem::take(&mut *state.operations.lock());
    Ok(phases::report(seed, &cluster, Findings { operations, violations, more_lines: Vec::new() }))
}

async fn run_phases(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
    seed: Seed,
    plan: &Plan,
) -> anyhow::Result<Vec<String>> {
    phases::bootstrap(cluster, plan, BUCKET).await?;
    if seed.of("versioned").happens(500) {
        eventually(cluster, state, async |client| {
            let (bucket, registry) = (client.bucket()?, client.node.registry());
            Ok(registry.set_versioning(&bucket, Versioning::Enabled).await.map(drop)?)
        })
        .await?;
    }
    eventually(cluster, state, async |client| client.subscribe().await).await?;
    state.phase.enter(Phase::Faults);
    phases::inject_faults(cluster, plan).await;
    state.phase.enter(Phase::After);
    phases::finish_membership_changes(cluster, plan).await?;
    phases::heal_all(cluster);
    // The last requests of the clients may still be running.
    state.time.sleep(plan.answer() * 4).await;
    eventually(cluster, state, async |_| check_drained(cluster)).await?;
    let contents = eventually(cluster, state, async |client| client.contents().await).await?;
    eventually(cluster, state, async |_| check_drained(cluster)).await?;
    let (writes, mut received) = (state.writes.lock(), state.received.lock());
    let check = |target: &str| {
        let found = received.entry(target.to_owned()).or_default().check(&writes, &contents);
        found.into_iter().map(|it| format!("target {target}: {it}")).collect::<Vec<_>>()
    };
    Ok(TARGETS.into_iter().flat_map(check).collect())
}

/// Checks that the outbox index of every member is empty.
fn check_drained(cluster: &Cluster) -> anyhow::Result<()> {
    let is_entry = |(family, key): &&(Family, bytes::Bytes)| {
        *family == Family::Local && key.starts_with(b"outbox/")
    };
    for member in cluster.members() {
        let count = cluster.rows(member).keys().filter(is_entry).count();
        if count > 0 {
            bail!("node {} still has {count} rows with pending changes", member.short());
        }
    }
    Ok(())
}

/// Repeats `step` through the first member until it succeeds.
async fn eventually<T>(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
    step: impl AsyncFn(&Client) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let until = state.time.elapsed() + AUDIT_TIMEOUT;
    loop {
        let nodes = cluster.all_up(Duration::from_secs(30)).await?;
        let node = Arc::clone(nodes.first().context("the cluster has no members")?);
        match Box::pin(step(&Client { state: Arc::clone(state), node })).await {
            Err(_) if state.time.elapsed() < until => {
                state.time.sleep(Duration::from_secs(2)).await
            }
            result => return result,
        }
    }
}
