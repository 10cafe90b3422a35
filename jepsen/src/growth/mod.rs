//! A benchmark of membership changes under a mixed load. The cluster grows from one node to three
//! and then to six. One node is then killed and replaced, and three nodes are removed, including
//! two of the first three.
//!
//! Clients at all consistency levels read and write throughout. Each workload has its own bucket,
//! whose history is checked afterwards. Errors and latency during each change are compared with the
//! steady-state periods between changes.
//!
//! # Invariants
//! 1. Clients send requests only to members that are staying in the cluster, as they would behind a
//!    load balancer. Clients stop using a node just before it is killed.
//! 2. Writes at `eventual` pause before a member is killed, because a write acknowledged by one
//!    node may be lost with that node.

mod measure;
mod preload;

use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use quorate_base::env::{Clock, OsClock, Tasks, TokioTasks};
use quorate_topology::{DangerPolicy, StagedChange};
use tokio::sync::oneshot;

use crate::checker::call::calls;
use crate::checker::suite;
use crate::checker::{Finding, Verdict};
use crate::client::Client;
use crate::cluster::{Cluster, Machines};
use crate::history::{History, parse};
use crate::node_location::{NodeLocation, Tuning};
use crate::operator::{Operator, all_members, node_name, remaining_members};
use crate::run::workload_requirements;
use crate::run_directory::RunDirectory;
use crate::testbed::await_convergence;
use crate::workload::{Workload, WorkloadContext};
pub use measure::{Stage, Table};
pub use preload::Preload;

/// Total number of machines.
const MACHINES: usize = 7;

/// The workloads and the names of their buckets.
const WORKLOADS: [(Workload, &str); 6] = [
    (Workload::Register, "strict"),
    (Workload::CasRegister, "strong"),
    (Workload::Siblings, "quorum"),
    (Workload::KvRegister, "locks"),
    (Workload::Lww, "eventual"),
    (Workload::Multipart, "uploads"),
];

/// Client request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Time allowed for a write acknowledged at `eventual` to reach its other replicas.
const REPLICATION_DELAY: Duration = Duration::from_secs(3);

/// Maximum time for the cluster to detect a killed node.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The configuration of the benchmark.
#[derive(Clone, Debug)]
pub struct GrowthConfig {
    /// Path of the server binary.
    pub binary: PathBuf,
    /// Duration of the steady state between two membership changes.
    pub quiet: Duration,
    /// The data to preload.
    pub stock: Preload,
    /// Number of clients per workload.
    pub clients: usize,
    /// Timeout for one membership change.
    pub patience: Duration,
    /// Seed for the clients' random choices.
    pub seed: u64,
}

/// The result of the benchmark.
#[derive(Clone, Debug)]
pub struct GrowthResult {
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
struct RunningWorkload {
    workload: Workload,
    bucket: &'static str,
    context: Arc<WorkloadContext>,
    history: PathBuf,
    clients: Vec<oneshot::Receiver<()>>,
}

struct Run<'a> {
    config: &'a GrowthConfig,
    clock: Arc<OsClock>,
    cluster: Cluster,
    probe: Client,
    client: Client,
    operator: Arc<Operator>,
    workloads: Vec<RunningWorkload>,
    stages: Vec<Stage>,
    violations: Vec<String>,
}

/// Runs the benchmark.
///
/// # Errors
/// Returns an error if the cluster cannot be started or a membership change fails.
pub async fn grow(config: &GrowthConfig, clock: Arc<OsClock>) -> anyhow::Result<GrowthResult> {
    let directory = RunDirectory::make()?;
    let locations = NodeLocation::on_loopback(directory.path(), MACHINES)?;
    let machines = Machines { places: locations.clone(), founders: 1, tuning: Tuning::Usual };
    let own = Arc::clone(&directory);
    let mut cluster = Cluster::start_at(&config.binary, own, machines, Arc::clone(&clock))?;
    let probe = Client::nobody(Arc::clone(&clock), REQUEST_TIMEOUT)?;
    let credentials = cluster.form(&probe).await.inspect_err(|_| directory.keep())?;
    let client = Client::new(credentials, Arc::clone(&clock), REQUEST_TIMEOUT)?;
    let operator = Operator::new(locations, Arc::clone(&clock))?;
    let (workloads, stages, violations) = <_>::default();
    let mut run =
        Run { config, clock, cluster, probe, client, operator, workloads, stages, violations };
    let result = match run.execute(directory.path()).await {
        Ok(()) => run.check(),
        Err(error) => Err(error),
    };
    let mut result = result.inspect_err(|_| directory.keep())?;
    if !result.held() {
        directory.keep();
        result.folder = Some(directory.path().to_owned());
    }
    Ok(result)
}

impl GrowthResult {
    /// Returns whether all checks passed.
    #[must_use]
    pub fn held(&self) -> bool {
        self.violations.is_empty()
            && self.table.broken().is_empty()
            && self.verdicts.iter().all(|(_, verdict)| verdict.finding == Finding::Holds)
    }
}

impl Run<'_> {
    async fn execute(&mut self, directory: &Path) -> anyhow::Result<()> {
        self.preload_data().await?;
        self.start_workloads(directory).await?;
        self.run_steady_state("one node").await;
        let add = |number| StagedChange::Add { node: node_name(number) };
        let remove = |number| StagedChange::Remove { node: node_name(number) };
        self.apply_change("grow from one node to three", vec![add(2), add(3)]).await?;
        self.run_steady_state("three nodes").await;
        self.apply_change("grow from three nodes to six", vec![add(4), add(5), add(6)]).await?;
        self.run_steady_state("six nodes").await;
        self.kill(4).await?;
        let replace = StagedChange::Replace { node: node_name(4), by: node_name(7) };
        self.apply_change("replace the killed node", vec![replace]).await?;
        self.apply_change("remove three nodes", vec![remove(1), remove(2), remove(5)]).await?;
        self.run_steady_state("three remaining nodes").await;
        self.finish_workloads().await
    }

    /// Preloads the data that the membership changes will move.
    async fn preload_data(&mut self) -> anyhow::Result<()> {
        Workload::Register.make_bucket(&self.cluster, &self.client, preload::BUCKET).await?;
        let began = self.clock.monotonic();
        self.config.stock.fill(&self.client, &self.endpoints()).await?;
        let took = self.clock.monotonic().since(began).as_secs();
        println!("preloaded {:?} in {took} s", self.config.stock);
        Ok(())
    }

    /// Starts the clients of all workloads.
    async fn start_workloads(&mut self, directory: &Path) -> anyhow::Result<()> {
        for (workload, bucket) in WORKLOADS {
            workload.make_bucket(&self.cluster, &self.client, bucket).await?;
            let path = directory.join(format!("{bucket}.jsonl"));
            let out = BufWriter::new(File::create(&path).context("cannot create a history file")?);
            let history = History::new(Arc::clone(&self.clock), Box::new(out));
            let (client, clock) = (self.client.clone(), Arc::clone(&self.clock));
            let context =
                WorkloadContext::in_bucket(bucket, client, clock, self.cluster.places(), history);
            context.ask(self.cluster.members().to_vec());
            workload.prepare(&context, self.config.seed).await;
            let clients = (0..self.config.clients).map(|_| {
                let (sender, ended) = oneshot::channel();
                let worker = context.hand(self.config.seed);
                let work = async move {
                    workload.work(worker).await;
                    // The receiver is gone if the run was aborted.
                    let _ = sender.send(());
                };
                TokioTasks::current().spawn("client", Box::pin(work)).detach();
                ended
            });
            let clients = clients.collect();
            self.workloads.push(RunningWorkload {
                workload,
                bucket,
                context,
                history: path,
                clients,
            });
        }
        Ok(())
    }

    fn endpoints(&self) -> Vec<std::net::SocketAddr> {
        self.cluster.members_places().iter().map(|location| location.s3).collect()
    }

    fn now(&self) -> u64 {
        u64::try_from(self.clock.monotonic().0.as_nanos()).unwrap_or(u64::MAX)
    }

    fn record_stage(&mut self, stage: Stage) {
        println!("{}: {:.1} s", stage.name, (stage.until - stage.from) as f64 / 1e9);
        self.stages.push(stage);
    }

    /// Directs subsequent requests to `members`.
    fn set_targets(&mut self, members: Vec<usize>) {
        for running in &self.workloads {
            running.context.ask(members.clone());
        }
        self.cluster.note_members(members);
    }

    async fn run_steady_state(&mut self, name: &str) {
        let from = self.now();
        self.clock.sleep(self.config.quiet).await;
        let until = self.now();
        self.record_stage(Stage { name: name.to_owned(), is_quiet: true, from, until });
    }

    /// Kills a member and waits until the other members detect the failure.
    async fn kill(&mut self, number: usize) -> anyhow::Result<()> {
        let eventual = self.workloads.iter().filter(|running| running.workload.copies() < 2);
        eventual.for_each(|running| running.context.ask(Vec::new()));
        let rest = self.cluster.members().iter().copied().filter(|node| *node != number).collect();
        self.clock.sleep(REPLICATION_DELAY).await;
        let from = self.now();
        self.set_targets(rest);
        // Let the node finish its in-flight requests.
        self.clock.sleep(REPLICATION_DELAY).await;
        self.cluster.kill(number)?;
        let began = self.clock.monotonic();
        let gateway = self.cluster.members().first().copied().unwrap_or(1);
        let name = node_name(number);
        loop {
            let changes = vec![StagedChange::Remove { node: name.clone() }];
            let plan = self.operator.stage(gateway, changes).await.map_err(anyhow::Error::msg)?;
            if plan.warnings.iter().any(|line| line.starts_with(&format!("{name} is down"))) {
                let until = self.now();
                self.record_stage(Stage {
                    name: "kill one node".to_owned(),
                    is_quiet: false,
                    from,
                    until,
                });
                return Ok(());
            }
            if self.clock.monotonic().since(began) > DETECTION_TIMEOUT {
                bail!("{name} is still reported as up {DETECTION_TIMEOUT:?} after it was killed");
            }
            self.clock.sleep(Duration::from_millis(250)).await;
        }
    }

    /// Applies a membership change and waits until the rebalance completes.
    async fn apply_change(&mut self, name: &str, changes: Vec<StagedChange>) -> anyhow::Result<()> {
        let from = self.now();
        let gateway = self.cluster.members().first().copied().unwrap_or(1);
        let (operator, before) = (Arc::clone(&self.operator), self.cluster.members().to_vec());
        let plan = operator.stage(gateway, changes).await.map_err(anyhow::Error::msg)?;
        println!("{name}: replicas to move: {} (minimum: {})", plan.moved, plan.minimum);
        // The commit is forced because these nodes exceed their configured capacity: overwritten
        // data uses space until it is garbage collected.
        let committed = operator.commit(gateway, DangerPolicy::Accepted).await;
        let layout = committed.map_err(anyhow::Error::msg)?;
        let remaining = remaining_members(&layout);
        self.set_targets(before.iter().copied().filter(|node| remaining.contains(node)).collect());
        for node in remaining.iter().filter(|node| !before.contains(node)) {
            self.cluster.wait_ready(&self.probe, *node).await?;
        }
        self.set_targets(remaining.clone());
        let layout = operator.await_end(self.config.patience).await?;
        let until = self.now();
        self.record_stage(Stage { name: name.to_owned(), is_quiet: false, from, until });
        let members = all_members(&layout);
        if members != remaining {
            self.violations
                .push(format!("{name}: the members are {members:?}, expected {remaining:?}"));
        }
        for removed in before.iter().filter(|node| !members.contains(node)) {
            self.cluster.kill(*removed)?;
        }
        self.set_targets(members);
        Ok(())
    }

    /// Stops all clients and performs the final reads.
    async fn finish_workloads(&mut self) -> anyhow::Result<()> {
        for running in &mut self.workloads {
            running.context.stop();
            for client in running.clients.drain(..) {
                client.await.context("a test client panicked")?;
            }
        }
        let settled =
            await_convergence(&self.cluster, &self.probe, &self.clock, self.config.patience).await;
        self.violations.extend(settled.err().map(|error| format!("{error:#}")));
        self.violations.extend(self.config.stock.read(&self.client, &self.endpoints()).await);
        for running in &self.workloads {
            running.context.history().begin_final_reads(&running.context.nodes());
            running.workload.read_finally(&running.context, self.config.seed).await;
            running.context.history().finish()?;
            self.violations.extend(running.context.violations());
        }
        self.violations.extend(self.cluster.unexpected_exits());
        Ok(())
    }

    fn check(&mut self) -> anyhow::Result<GrowthResult> {
        let (mut verdicts, mut all) = (Vec::new(), Vec::new());
        for running in &self.workloads {
            let entries = parse(&std::fs::read_to_string(&running.history)?)?;
            let requirements = workload_requirements(running.workload);
            let found = suite::check(&entries, &requirements)?;
            // Availability is measured across all workloads, so drop the per-bucket verdict.
            let found = found.into_iter().filter(|verdict| verdict.checker != "progress");
            verdicts.extend(found.map(|verdict| (running.bucket, verdict)));
            all.push(entries);
        }
        let calls = all.iter().map(|entries| calls(entries)).collect::<Result<Vec<_>, _>>()?;
        let table = Table::of(&self.stages, &calls.concat());
        let violations = std::mem::take(&mut self.violations);
        Ok(GrowthResult { table, verdicts, violations, folder: None })
    }
}
