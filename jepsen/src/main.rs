//! The test runner. It starts a real cluster, injects faults, and checks the consistency
//! guarantees.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Parser, Subcommand};
use futures_util::future::{Either, select};
use quorate_base::env::OsClock;
use quorate_jepsen::growth::{self, GrowthResult, Preload, grow};
use quorate_jepsen::inspect::InspectCommand;
use quorate_jepsen::matrix::{Matrix, all_passed, supported_mix, table};
use quorate_jepsen::negative;
use quorate_jepsen::nemesis::Mix;
use quorate_jepsen::report::directory::ReportDirectory;
use quorate_jepsen::run::{RunConfig, RunResult, run as run_one};
use quorate_jepsen::run_directory::remove_abandoned;
use quorate_jepsen::scenario::{Options, Verdict, kill_all, kill_one};
use quorate_jepsen::sites::sites;
use quorate_jepsen::split_sides::{ConflictPolicy, split_sides};
use quorate_jepsen::testbed::sandbox;
use quorate_jepsen::workload::Workload;
use tokio::signal::unix::{SignalKind, signal};

/// Run fault injection tests against real Quorate processes.
#[derive(Parser)]
#[command(name = "quorate-jepsen", version)]
struct Arguments {
    #[command(subcommand)]
    scenario: Scenario,
}

#[derive(Subcommand)]
enum Scenario {
    /// Kill one of three nodes with SIGKILL under load, then restart it.
    KillOne(CommonArgs),
    /// Kill all three nodes with SIGKILL under load, then restart them.
    KillAll(CommonArgs),
    /// Partition five nodes into groups of two and three, write on both sides, heal the network,
    /// and verify the data.
    SplitSides(SplitSidesArgs),
    /// Write to active-active buckets at two sites while the sites are partitioned, nodes are
    /// killed, a member joins and ranges split. Then verify that the sites converge.
    Sites(CommonArgs),
    /// Run one workload under a mix of faults.
    Run(RunArgs),
    /// Run every combination of workloads and fault mixes, each on a new cluster.
    Matrix(MatrixArgs),
    /// Measure errors and latency under a mixed load while growing a cluster from one node to three
    /// to six, replacing a killed node, and removing three nodes.
    Grow(GrowArgs),
    /// Verify that partitions make an eventual bucket non-linearizable while a strong bucket
    /// stays linearizable.
    NotLinearizable(NotLinearizableArgs),
    #[command(flatten)]
    Inspect(InspectCommand),
}

impl Scenario {
    /// Returns whether each node needs its own address and disk.
    const fn needs_sandbox(&self) -> bool {
        matches!(
            self,
            Self::SplitSides(_)
                | Self::Sites(_)
                | Self::Run(_)
                | Self::Matrix(_)
                | Self::NotLinearizable(_)
        )
    }
}

/// Exit code of a run that this machine cannot perform.
const EXIT_SKIPPED: u8 = 77;

#[derive(clap::Args)]
struct CommonArgs {
    /// Duration of the workload in seconds.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Path of the server binary.
    #[arg(long, default_value = "target/release/quorate")]
    binary: PathBuf,
    /// Seed for all random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write the history to this file, as JSON lines.
    #[arg(long)]
    history: Option<PathBuf>,
}

#[derive(clap::Args)]
struct SplitSidesArgs {
    /// Report a violation if the store lists any lost write other than the last write of the losing
    /// side.
    #[arg(long)]
    strict_conflicts: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(clap::Args)]
struct MatrixArgs {
    /// Comma-separated workloads to run (default: all).
    #[arg(long, value_delimiter = ',')]
    workloads: Vec<Workload>,
    /// Comma-separated fault mixes. A mix is fault names joined with `+`, or letters: s (degraded
    /// links), c (clocks), m (power and disks), d (processes), p (network partitions), r
    /// (membership changes), x (data corruption), o (members marked out), g (range splits and ring
    /// doubling). The mix `gray` has all gray failures.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "p,d,s,m,x,c,r,o,cp,cdp,dpr,opr,dgp,scmdp,gray"
    )]
    mixes: Vec<Mix>,
    #[command(flatten)]
    size: ClusterArgs,
    #[command(flatten)]
    common: CommonArgs,
}

impl MatrixArgs {
    fn matrix(self) -> anyhow::Result<Matrix> {
        let Self { mut workloads, mixes, size, common } = self;
        if workloads.is_empty() {
            workloads = Workload::all();
        }
        let args = RunArgs { workload: Workload::Register, mix: Mix::default(), size, common };
        Ok(Matrix { workloads, mixes, base: args.config()? })
    }
}

#[derive(clap::Args)]
struct ClusterArgs {
    /// Number of nodes, from 3 to 7. Mixes with membership changes add two spare nodes.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(3..=7))]
    nodes: u8,
    /// Save the history and an HTML report of each run in this directory; `matrix` also writes an
    /// index page.
    #[arg(long, conflicts_with = "history")]
    reports: Option<PathBuf>,
    /// Number of clients, from 4 to 20.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u8).range(4..=20))]
    clients: u8,
}

#[derive(clap::Args)]
struct GrowArgs {
    /// Number of small objects to preload.
    #[arg(long, default_value_t = 5_000)]
    objects: u64,
    /// Total size of the large objects to preload, in MiB.
    #[arg(long, default_value_t = 512)]
    mebibytes: u64,
    /// Number of clients for each of the six workloads.
    #[arg(long, default_value_t = 2)]
    clients: usize,
    /// Seconds of steady state between two membership changes.
    #[arg(long, default_value_t = 30)]
    quiet: u64,
    /// Timeout for one membership change, in seconds.
    #[arg(long, default_value_t = 3_600)]
    patience: u64,
    /// Path of the server binary.
    #[arg(long, default_value = "target/release/quorate")]
    binary: PathBuf,
    /// Seed for all random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

impl GrowArgs {
    fn config(self) -> growth::GrowthConfig {
        growth::GrowthConfig {
            binary: self.binary,
            quiet: Duration::from_secs(self.quiet),
            stock: Preload { objects: self.objects, mebibytes: self.mebibytes },
            clients: self.clients,
            patience: Duration::from_secs(self.patience),
            seed: self.seed,
        }
    }
}

#[derive(clap::Args)]
struct NotLinearizableArgs {
    #[command(flatten)]
    size: ClusterArgs,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(clap::Args)]
struct RunArgs {
    /// Workload to run: register, cas-register, creators, counter, delete-recreate, lww, list, set,
    /// multipart, siblings, kv-register, versions, packing, events, key-types or
    /// strong-key-types.
    workload: Workload,
    /// Faults to inject: any of the letters scmdprxog, fault names joined with `+`, gray (all
    /// gray failures), or none. The run continues until every named fault has taken effect.
    mix: Mix,
    #[command(flatten)]
    size: ClusterArgs,
    #[command(flatten)]
    common: CommonArgs,
}

impl RunArgs {
    fn config(self) -> anyhow::Result<RunConfig> {
        let reports = self.size.reports.as_deref().map(ReportDirectory::open).transpose()?;
        Ok(RunConfig {
            shelf: reports,
            binary: self.common.binary,
            workload: self.workload,
            mix: self.mix,
            nodes: usize::from(self.size.nodes),
            clients: usize::from(self.size.clients),
            span: Duration::from_secs(self.common.seconds),
            seed: self.common.seed,
            history: self.common.history,
        })
    }
}

impl CommonArgs {
    fn options(self) -> Options {
        Options {
            binary: self.binary,
            span: Duration::from_secs(self.seconds),
            seed: self.seed,
            history: self.history,
        }
    }
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    if let Scenario::Inspect(inspect) = &arguments.scenario {
        return Ok(ExitCode::from(inspect.run()));
    }
    if arguments.scenario.needs_sandbox() {
        if !sandbox::is_inside() {
            let missing = sandbox::missing();
            if missing.is_empty() {
                sandbox::enter()?;
            }
            println!("SKIPPED: this machine lacks {}", missing.join(", "));
            return Ok(ExitCode::from(EXIT_SKIPPED));
        }
        sandbox::prepare()?;
    }
    let removed = remove_abandoned();
    if removed > 0 {
        println!("directories of aborted runs removed: {removed}");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let interrupted = std::pin::pin!(interrupt());
        let work = std::pin::pin!(run(arguments.scenario));
        match select(work, interrupted).await {
            Either::Left((ended, _)) => ended,
            Either::Right((signal_result, _)) => {
                signal_result?;
                println!("interrupted");
                Ok(ExitCode::FAILURE)
            }
        }
    })
}

/// Waits for SIGTERM or SIGINT. The runner then exits and stops everything that it started.
async fn interrupt() -> std::io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    select(Box::pin(terminate.recv()), Box::pin(interrupt.recv())).await;
    Ok(())
}

async fn run(scenario: Scenario) -> anyhow::Result<ExitCode> {
    let (name, verdict) = match scenario {
        Scenario::KillOne(common) => ("kill-one", kill_one(&common.options()).await?),
        Scenario::KillAll(common) => ("kill-all", kill_all(&common.options()).await?),
        Scenario::Inspect(inspect) => return Ok(ExitCode::from(inspect.run())),
        Scenario::Sites(common) => return Ok(print_run(&sites(&common.options()).await?)),
        Scenario::Run(args) => {
            let Some(config) = restrict_to_supported(args.config()?) else {
                return Ok(ExitCode::from(EXIT_SKIPPED));
            };
            return Ok(print_run(&run_one(&config, Arc::new(OsClock::new())).await?));
        }
        Scenario::Grow(args) => {
            let result = grow(&args.config(), Arc::new(OsClock::new())).await?;
            return Ok(print_growth(&result));
        }
        Scenario::NotLinearizable(NotLinearizableArgs { size, common }) => {
            let mix = negative::MIX.parse()?;
            let args = RunArgs { workload: negative::WORKLOAD, mix, size, common };
            let Some(config) = restrict_to_supported(args.config()?) else {
                return Ok(ExitCode::from(EXIT_SKIPPED));
            };
            let result = negative::run_control(config, Arc::new(OsClock::new())).await?;
            print_run(&result.ran);
            println!("linearizability check of the eventual bucket: {:?}", result.order.finding);
            println!("results for a strong bucket under the same faults:");
            print_run(&result.strong);
            return Ok(if result.held() { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        Scenario::Matrix(args) => {
            let clock = Arc::new(OsClock::new());
            let mut on_result = |_: &RunConfig, result: &RunResult| {
                print_run(result);
            };
            let results = args.matrix()?.run(&clock, &mut on_result).await?;
            println!("{}", table(&results));
            return Ok(if all_passed(&results) { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        Scenario::SplitSides(split) => {
            let conflicts = match split.strict_conflicts {
                true => ConflictPolicy::Exact,
                false => ConflictPolicy::Lenient,
            };
            ("split-sides", split_sides(&split.common.options(), conflicts).await?)
        }
    };
    Ok(print_verdict(name, &verdict))
}

/// Restricts the run to the faults that this machine supports. If none is supported, prints the
/// reason and returns `None`.
fn restrict_to_supported(mut config: RunConfig) -> Option<RunConfig> {
    match supported_mix(config.workload, &config.mix) {
        Ok(mix) => config.mix = mix,
        Err(reason) => {
            println!("SKIPPED: {reason}");
            return None;
        }
    }
    Some(config)
}

fn print_run(result: &RunResult) -> ExitCode {
    for note in &result.notes {
        println!("{note}");
    }
    for verdict in &result.verdicts {
        println!("{:?} {}: {:?}", verdict.finding, verdict.checker, verdict.figures);
        for doubt in &verdict.doubts {
            println!("  inconclusive: {doubt}");
        }
        for violation in verdict.violations.iter().take(5) {
            println!("  VIOLATION {}", violation.what);
        }
    }
    for violation in &result.violations {
        println!("VIOLATION {violation}");
    }
    if let Some(directory) = &result.folder {
        println!("data directories and logs were saved in {}", directory.display());
    }
    if let Some(page) = &result.page {
        println!("HTML report: {}", page.display());
    }
    if result.is_idle() {
        println!("NO FAULT TOOK EFFECT: this run is inconclusive");
    }
    if result.held() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn print_growth(result: &GrowthResult) -> ExitCode {
    print!("{}", result.table);
    for (bucket, verdict) in &result.verdicts {
        println!("{bucket}: {:?} {}: {:?}", verdict.finding, verdict.checker, verdict.figures);
        for violation in verdict.violations.iter().take(5) {
            println!("  VIOLATION {}", violation.what);
        }
    }
    for violation in result.violations.iter().chain(&result.table.broken()) {
        println!("VIOLATION {violation}");
    }
    if let Some(directory) = &result.folder {
        println!("data directories and histories were saved in {}", directory.display());
    }
    if result.held() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn print_verdict(name: &str, verdict: &Verdict) -> ExitCode {
    for violation in &verdict.violations {
        println!("VIOLATION {violation}");
    }
    if let Some(directory) = &verdict.folder {
        println!("data directories and logs were saved in {}", directory.display());
    }
    let (operations, keys) = (verdict.operations, verdict.keys);
    if verdict.violations.is_empty() {
        println!(
            "verdict: {name} passed (operations: {operations}, keys verified on every node: \
             {keys})"
        );
        ExitCode::SUCCESS
    } else {
        println!(
            "verdict: {name} FAILED (violations: {}, operations: {operations})",
            verdict.violations.len()
        );
        ExitCode::FAILURE
    }
}
