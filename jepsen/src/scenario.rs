//! Crash scenarios. Each runs a workload, kills nodes at a fixed time, and then verifies all data.

use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use quorate_base::env::{Clock, OsClock, TokioTasks};

use crate::client::{Client, Outcome};
use crate::cluster::Cluster;
use crate::history::History;
use crate::load::{BUCKET, FailurePolicy, Load};

/// Number of nodes in each scenario.
const NODES: usize = 3;

/// Time allowed for failure detection. After this time, requests to the surviving nodes must not
/// fail.
const DETECTION_TIME: Duration = Duration::from_secs(3);

/// Client request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Number of clients.
const CLIENTS: u64 = 8;

/// The options of a scenario.
#[derive(Clone, Debug)]
pub struct Options {
    /// Path of the server binary.
    pub binary: PathBuf,
    /// Duration of the workload.
    pub span: Duration,
    /// Seed for the clients' random choices.
    pub seed: u64,
    /// Path of the history file. If `None`, the history is discarded (`split-sides` writes it to
    /// the run directory).
    pub history: Option<PathBuf>,
}

/// The result of a scenario.
#[derive(Clone, Debug)]
pub struct Verdict {
    /// Number of operations performed under load.
    pub operations: u64,
    /// Number of keys that had to exist at the end.
    pub keys: usize,
    /// The violations found.
    pub violations: Vec<String>,
    /// The directory with the nodes' data and logs, if it was preserved.
    pub folder: Option<PathBuf>,
}

struct Fixture {
    cluster: Cluster,
    probe: Client,
    load: Arc<Load>,
    clock: Arc<OsClock>,
}

/// Kills one of three nodes with SIGKILL under load and verifies that:
/// 1. No request to the other two nodes fails after the failure detection time.
/// 2. The killed node restarts and serves requests.
/// 3. Every node returns every acknowledged object unchanged.
///
/// # Errors
/// Returns an error if the cluster cannot be started or controlled. Violations are reported in the
/// verdict.
pub async fn kill_one(options: &Options) -> anyhow::Result<Verdict> {
    let mut fixture = Fixture::start(options).await?;
    let clients = fixture.load.start(&TokioTasks::current(), CLIENTS, options.seed);
    let third = options.span / 3;
    let victim = 1 + usize::try_from(options.seed % NODES as u64)?;
    let others = (1..=NODES).filter(|node| *node != victim).collect();
    fixture.clock.sleep(third).await;

    fixture.load.ask(others);
    anyhow::ensure!(fixture.cluster.kill(victim)?, "node {victim} exited before it was killed");
    fixture.load.history().nemesis("kill", Some(victim));
    fixture.clock.sleep(DETECTION_TIME).await;
    fixture.load.tolerate(FailurePolicy::Nothing);
    fixture.load.take_counts();
    fixture.clock.sleep(third).await;
    fixture.load.tolerate(FailurePolicy::Failures);
    let served = fixture.load.take_counts();
    if served.values().sum::<u64>() == 0 {
        fixture.load.violation("no requests were sent to the two surviving nodes".to_owned());
    }

    fixture.restart_node(victim).await?;
    fixture.load.ask((1..=NODES).collect());
    fixture.load.take_counts();
    fixture.clock.sleep(third).await;
    let served = fixture.load.take_counts();
    if !served.contains_key(&(victim, "ok")) {
        fixture
            .load
            .violation(format!("node {victim} served no requests after its restart: {served:?}"));
    }
    fixture.load.stop(clients).await;
    fixture.finish().await
}

/// Kills all nodes with SIGKILL under load and restarts them. Verifies that every node returns
/// every acknowledged object unchanged.
///
/// # Errors
/// Returns an error if the cluster cannot be started or controlled. Violations are reported in the
/// verdict.
pub async fn kill_all(options: &Options) -> anyhow::Result<Verdict> {
    let mut fixture = Fixture::start(options).await?;
    let clients = fixture.load.start(&TokioTasks::current(), CLIENTS, options.seed);
    fixture.clock.sleep(options.span / 2).await;

    let nodes = fixture.cluster.members().len();
    anyhow::ensure!(fixture.cluster.kill_all()? == nodes, "a node exited before it was killed");
    fixture.load.history().nemesis("kill all", None);
    fixture.clock.sleep(Duration::from_secs(1)).await;
    for node in 1..=NODES {
        fixture.cluster.start_node(node)?;
    }
    for node in 1..=NODES {
        fixture.restart_node(node).await?;
    }
    fixture.load.take_counts();
    fixture.clock.sleep(options.span / 2).await;
    let served = fixture.load.take_counts();
    for node in (1..=NODES).filter(|node| !served.contains_key(&(*node, "ok"))) {
        fixture
            .load
            .violation(format!("node {node} served no requests after its restart: {served:?}"));
    }
    fixture.load.stop(clients).await;
    fixture.finish().await
}

impl Fixture {
    async fn start(options: &Options) -> anyhow::Result<Self> {
        let clock = Arc::new(OsClock::new());
        let probe = Client::nobody(Arc::clone(&clock), REQUEST_TIMEOUT)?;
        let mut cluster = Cluster::start(&options.binary, NODES, Arc::clone(&clock))?;
        let credentials = match cluster.form(&probe).await {
            Ok(credentials) => credentials,
            Err(error) => {
                let directory = cluster.keep_folder();
                return Err(error.context(format!("see {}", directory.display())));
            }
        };
        let client = Client::new(credentials, Arc::clone(&clock), REQUEST_TIMEOUT)?;
        create_bucket(&client, &cluster).await?;
        let history = History::new(Arc::clone(&clock), open_history(options)?);
        let load = Load::new(client, Arc::clone(&clock), cluster.endpoints(), history);
        Ok(Self { cluster, probe, load, clock })
    }

    /// Restarts a node and waits until it is ready. Records a violation if the node does not become
    /// ready.
    async fn restart_node(&mut self, number: usize) -> anyhow::Result<()> {
        self.cluster.start_node(number)?;
        self.load.history().nemesis("start", Some(number));
        if let Err(error) = self.cluster.wait_ready(&self.probe, number).await {
            self.load.violation(format!("node {number} did not recover: {error:#}"));
        }
        Ok(())
    }

    async fn finish(mut self) -> anyhow::Result<Verdict> {
        self.load.audit().await;
        for exit in self.cluster.unexpected_exits() {
            self.load.violation(exit);
        }
        self.load.history().finish()?;
        let (operations, keys) = self.load.size();
        if keys == 0 {
            self.load.violation("no write was acknowledged, so nothing was tested".to_owned());
        }
        let violations = self.load.violations();
        let directory = (!violations.is_empty()).then(|| self.cluster.keep_folder());
        Ok(Verdict { operations, keys, violations, folder: directory })
    }
}

async fn create_bucket(client: &Client, cluster: &Cluster) -> anyhow::Result<()> {
    let first = cluster.endpoints().into_iter().next().context("the cluster has no nodes")?;
    match client.create_bucket(first, BUCKET, None).await {
        Outcome::Ok(()) => Ok(()),
        Outcome::Fail(reason) | Outcome::Info(reason) => {
            bail!("cannot create the bucket: {reason}")
        }
    }
}

fn open_history(options: &Options) -> anyhow::Result<Box<dyn std::io::Write + Send>> {
    let Some(path) = &options.history else {
        return Ok(Box::new(std::io::sink()));
    };
    let file = File::create(path as &Path)
        .with_context(|| format!("cannot create history file {}", path.display()))?;
    Ok(Box::new(BufWriter::new(file)))
}
