//! A benchmark of membership changes under a mixed load. The cluster grows from one node to three
//! and then to six. One node is then killed and replaced, and three nodes are removed, including
//! two of the first three.
//!
//! Clients at all consistency levels read and write throughout. Each workload has its own bucket,
//! whose history is checked afterwards. Errors and latency during each change are compared with the
//! steady-state periods between changes.
//!
//! # Invariants
//! 1. Clients send requests only to remaining members, as they would behind a load balancer. A node
//!    receives no requests just before it is killed.
//! 2. Writes at `eventual` pause before a member is killed, because a write acknowledged by one
//!    node may be lost with that node.

mod measure;
mod stock;

use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use quorate::env::{Clock, OsClock, Tasks, TokioTasks};
use quorate::topology::{DangerPolicy, StagedChange};
use tokio::sync::oneshot;

use crate::arena::settle;
use crate::checker::call::calls;
use crate::checker::suite;
use crate::checker::{Finding, Verdict};
use crate::client::Client;
use crate::cluster::{Cluster, Machines};
use crate::folder::Folder;
use crate::history::{History, parse};
use crate::operator::{Operator, name_of, who_is_member, who_stays};
use crate::place::{Place, Tuning};
use crate::run::demands_of;
use crate::workload::{Ground, Workload};
pub use measure::{Stage, Table};
pub use stock::Stock;

/// Total number of machines.
const MACHINES: usize = 7;

/// The workloads and the names of their buckets.
const FIELDS: [(Workload, &str); 6] = [
    (Workload::Register, "strict"),
    (Workload::CasRegister, "strong"),
    (Workload::Siblings, "quorum"),
    (Workload::KvRegister, "locks"),
    (Workload::Lww, "eventual"),
    (Workload::Multipart, "uploads"),
];

/// Client request timeout.
const PATIENCE: Duration = Duration::from_secs(30);

/// Time allowed for a write acknowledged at `eventual` to reach its other replicas.
const SPREAD: Duration = Duration::from_secs(3);

/// Maximum time for the cluster to detect a killed node.
const NOTICED: Duration = Duration::from_secs(30);

/// The configuration of the benchmark.
#[derive(Clone, Debug)]
pub struct Order {
    /// Path of the server binary.
    pub binary: PathBuf,
    /// Duration of the steady state between two membership changes.
    pub quiet: Duration,
    /// The data to preload.
    pub stock: Stock,
    /// Number of clients per workload.
    pub clients: usize,
    /// Timeout for one membership change.
    pub patience: Duration,
    /// Seed for the clients' random choices.
    pub seed: u64,
}

/// The result of the benchmark.
#[derive(Clone, Debug)]
pub struct Grown {
    /// Errors and latency for each stage.
    pub table: Table,
    /// The verdicts of the checkers, with the name of each bucket.
    pub verdicts: Vec<(&'static str, Verdict)>,
    /// Violations detected outside the histories.
    pub violations: Vec<String>,
    /// The directory with the nodes' data and the histories, if it was preserved.
    pub folder: Option<PathBuf>,
}

/// One running workload and its clients.
struct Field {
    workload: Workload,
    bucket: &'static str,
    ground: Arc<Ground>,
    history: PathBuf,
    clients: Vec<oneshot::Receiver<()>>,
}

struct Run<'a> {
    order: &'a Order,
    clock: Arc<OsClock>,
    cluster: Cluster,
    probe: Client,
    client: Client,
    operator: Arc<Operator>,
    fields: Vec<Field>,
    stages: Vec<Stage>,
    violations: Vec<String>,
}

/// Runs the benchmark.
///
/// # Errors
/// Returns an error if the cluster cannot be started or a membership change fails.
pub async fn grow(order: &Order, clock: Arc<OsClock>) -> anyhow::Result<Grown> {
    let folder = Folder::make()?;
    let places = Place::on_loopback(folder.path(), MACHINES)?;
    let machines = Machines { places: places.clone(), founders: 1, tuning: Tuning::Usual };
    let own = Arc::clone(&folder);
    let mut cluster = Cluster::start_at(&order.binary, own, machines, Arc::clone(&clock))?;
    let probe = Client::nobody(Arc::clone(&clock), PATIENCE)?;
    let credentials = cluster.form(&probe).await.inspect_err(|_| folder.keep())?;
    let client = Client::new(credentials, Arc::clone(&clock), PATIENCE)?;
    let operator = Operator::new(places, Arc::clone(&clock))?;
    let (fields, stages, violations) = <_>::default();
    let mut run =
        Run { order, clock, cluster, probe, client, operator, fields, stages, violations };
    let grown = match run.play(folder.path()).await {
        Ok(()) => run.judge(),
        Err(error) => Err(error),
    };
    let mut grown = grown.inspect_err(|_| folder.keep())?;
    if !grown.held() {
        folder.keep();
        grown.folder = Some(folder.path().to_owned());
    }
    Ok(grown)
}

impl Grown {
    /// Returns whether all checks passed.
    #[must_use]
    pub fn held(&self) -> bool {
        self.violations.is_empty()
            && self.table.broken().is_empty()
            && self.verdicts.iter().all(|(_, verdict)| verdict.finding == Finding::Holds)
    }
}

impl Run<'_> {
    async fn play(&mut self, folder: &Path) -> anyhow::Result<()> {
        self.store().await?;
        self.begin(folder).await?;
        self.leave_alone("one node").await;
        let add = |number| StagedChange::Add { node: name_of(number) };
        let remove = |number| StagedChange::Remove { node: name_of(number) };
        self.change("grow from one node to three", vec![add(2), add(3)]).await?;
        self.leave_alone("three nodes").await;
        self.change("grow from three nodes to six", vec![add(4), add(5), add(6)]).await?;
        self.leave_alone("six nodes").await;
        self.kill(4).await?;
        let replace = StagedChange::Replace { node: name_of(4), by: name_of(7) };
        self.change("replace the killed node", vec![replace]).await?;
        self.change("remove three nodes", vec![remove(1), remove(2), remove(5)]).await?;
        self.leave_alone("three remaining nodes").await;
        self.end().await
    }

    /// Preloads the data that the membership changes will move.
    async fn store(&mut self) -> anyhow::Result<()> {
        Workload::Register.make_bucket(&self.cluster, &self.client, stock::BUCKET).await?;
        let began = self.clock.monotonic();
        self.order.stock.fill(&self.client, &self.endpoints()).await?;
        let took = self.clock.monotonic().since(began).as_secs();
        println!("preloaded {:?} in {took} s", self.order.stock);
        Ok(())
    }

    /// Starts the clients of all workloads.
    async fn begin(&mut self, folder: &Path) -> anyhow::Result<()> {
        for (workload, bucket) in FIELDS {
            workload.make_bucket(&self.cluster, &self.client, bucket).await?;
            let path = folder.join(format!("{bucket}.jsonl"));
            let out = BufWriter::new(File::create(&path).context("cannot create a history file")?);
            let history = History::new(Arc::clone(&self.clock), Box::new(out));
            let (client, clock) = (self.client.clone(), Arc::clone(&self.clock));
            let ground = Ground::in_bucket(bucket, client, clock, self.cluster.places(), history);
            ground.ask(self.cluster.members().to_vec());
            workload.prepare(&ground, self.order.seed).await;
            let clients = (0..self.order.clients).map(|_| {
                let (sender, ended) = oneshot::channel();
                let hand = ground.hand(self.order.seed);
                let work = async move {
                    workload.work(hand).await;
                    // The receiver is gone if the run was aborted.
                    let _ = sender.send(());
                };
                TokioTasks::current().spawn("client", Box::pin(work)).detach();
                ended
            });
            let clients = clients.collect();
            self.fields.push(Field { workload, bucket, ground, history: path, clients });
        }
        Ok(())
    }

    fn endpoints(&self) -> Vec<std::net::SocketAddr> {
        self.cluster.members_places().iter().map(|place| place.s3).collect()
    }

    fn now(&self) -> u64 {
        u64::try_from(self.clock.monotonic().0.as_nanos()).unwrap_or(u64::MAX)
    }

    fn note_stage(&mut self, stage: Stage) {
        println!("{}: {:.1} s", stage.name, (stage.until - stage.from) as f64 / 1e9);
        self.stages.push(stage);
    }

    /// Directs subsequent requests to `members`.
    fn ask(&mut self, members: Vec<usize>) {
        for field in &self.fields {
            field.ground.ask(members.clone());
        }
        self.cluster.note_members(members);
    }

    async fn leave_alone(&mut self, name: &str) {
        let from = self.now();
        self.clock.sleep(self.order.quiet).await;
        let until = self.now();
        self.note_stage(Stage { name: name.to_owned(), is_quiet: true, from, until });
    }

    /// Kills a member and waits until the other members detect the failure.
    async fn kill(&mut self, number: usize) -> anyhow::Result<()> {
        let eventual = self.fields.iter().filter(|field| field.workload.copies() < 2);
        eventual.for_each(|field| field.ground.ask(Vec::new()));
        let rest = self.cluster.members().iter().copied().filter(|node| *node != number).collect();
        self.clock.sleep(SPREAD).await;
        let from = self.now();
        self.ask(rest);
        // Let the node finish its in-flight requests.
        self.clock.sleep(SPREAD).await;
        self.cluster.kill(number)?;
        let began = self.clock.monotonic();
        let through = self.cluster.members().first().copied().unwrap_or(1);
        let name = name_of(number);
        loop {
            let wishes = vec![StagedChange::Remove { node: name.clone() }];
            let plan = self.operator.stage(through, wishes).await.map_err(anyhow::Error::msg)?;
            if plan.warnings.iter().any(|line| line.starts_with(&format!("{name} is down"))) {
                let until = self.now();
                self.note_stage(Stage {
                    name: "kill one node".to_owned(),
                    is_quiet: false,
                    from,
                    until,
                });
                return Ok(());
            }
            if self.clock.monotonic().since(began) > NOTICED {
                bail!("{name} is still reported as up {NOTICED:?} after it was killed");
            }
            self.clock.sleep(Duration::from_millis(250)).await;
        }
    }

    /// Applies a membership change and waits until the rebalance completes.
    async fn change(&mut self, name: &str, wishes: Vec<StagedChange>) -> anyhow::Result<()> {
        let from = self.now();
        let through = self.cluster.members().first().copied().unwrap_or(1);
        let (operator, before) = (Arc::clone(&self.operator), self.cluster.members().to_vec());
        let plan = operator.stage(through, wishes).await.map_err(anyhow::Error::msg)?;
        println!("{name}: replicas to move: {} (minimum: {})", plan.moved, plan.minimum);
        // Force the commit. Overwritten data uses space until garbage collection, which exceeds the
        // configured capacity of these nodes.
        let committed = operator.commit(through, DangerPolicy::Accepted).await;
        let layout = committed.map_err(anyhow::Error::msg)?;
        let stays = who_stays(&layout);
        self.ask(before.iter().copied().filter(|node| stays.contains(node)).collect());
        for node in stays.iter().filter(|node| !before.contains(node)) {
            self.cluster.wait_ready(&self.probe, *node).await?;
        }
        self.ask(stays.clone());
        let layout = operator.await_end(self.order.patience).await?;
        let until = self.now();
        self.note_stage(Stage { name: name.to_owned(), is_quiet: false, from, until });
        let members = who_is_member(&layout);
        if members != stays {
            self.violations
                .push(format!("{name}: the members are {members:?}, expected {stays:?}"));
        }
        for gone in before.iter().filter(|node| !members.contains(node)) {
            self.cluster.kill(*gone)?;
        }
        self.ask(members);
        Ok(())
    }

    /// Stops all clients and performs the final reads.
    async fn end(&mut self) -> anyhow::Result<()> {
        for field in &mut self.fields {
            field.ground.stop();
            for client in field.clients.drain(..) {
                client.await.context("a test client panicked")?;
            }
        }
        let settled = settle(&self.cluster, &self.probe, &self.clock, self.order.patience).await;
        self.violations.extend(settled.err().map(|error| format!("{error:#}")));
        self.violations.extend(self.order.stock.read(&self.client, &self.endpoints()).await);
        for field in &self.fields {
            field.ground.history().begin_final_reads(&field.ground.nodes());
            field.workload.read_finally(&field.ground, self.order.seed).await;
            field.ground.history().finish()?;
            self.violations.extend(field.ground.violations());
        }
        self.violations.extend(self.cluster.fallen());
        Ok(())
    }

    fn judge(&mut self) -> anyhow::Result<Grown> {
        let (mut verdicts, mut all) = (Vec::new(), Vec::new());
        for field in &self.fields {
            let entries = parse(&std::fs::read_to_string(&field.history)?)?;
            let demands = demands_of(field.workload);
            let found = suite::check(&entries, &demands)?;
            // Availability is measured across all workloads, so drop the per-bucket verdict.
            let found = found.into_iter().filter(|verdict| verdict.checker != "progress");
            verdicts.extend(found.map(|verdict| (field.bucket, verdict)));
            all.push(entries);
        }
        let calls = all.iter().map(|entries| calls(entries)).collect::<Result<Vec<_>, _>>()?;
        let table = Table::of(&self.stages, &calls.concat());
        let violations = std::mem::take(&mut self.violations);
        Ok(Grown { table, verdicts, violations, folder: None })
    }
}
