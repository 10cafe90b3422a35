//! A single test run. It creates a cluster, runs the clients and the nemesis, heals all faults,
//! performs the final reads, and checks the history.

use std::fs::File;
use std::io::BufWriter;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use md5::{Digest, Md5};
use quorate_base::env::{Clock, OsClock, Tasks, TokioTasks};
use tokio::sync::oneshot;

use crate::checker::suite::{self, Guarantee, Requirements, worst};
use crate::checker::{Finding, Verdict, Violation, events};
use crate::content::BodySizes;
use crate::gray;
use crate::history::{History, parse};
use crate::nemesis::{Effect, Kind, Mix, Nemesis, Schedule, summarize};
use crate::node_location::Tuning;
use crate::operator::{Operator, all_members, remaining_members};
use crate::report::directory::ReportDirectory;
use crate::testbed::{ClockSource, Testbed, TestbedConfig, faketime_library};
use crate::webhook::Webhook;
use crate::workload::{BUCKET, REGISTER_PREFIX, Workload, WorkloadContext};

/// Maximum time after healing for the cluster to become fully available.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Period in which every request must succeed for the cluster to count as available.
const STABLE_PERIOD: Duration = Duration::from_secs(5);

/// Assumed clock skew under clock faults. A node stops assigning timestamps once it detects a large
/// offset, and this bound includes the detection delay.
const SKEW_UNDER_CLOCK_FAULTS: Duration = Duration::from_secs(10);

/// Maximum time for a layout plan to complete after all faults have ended.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(120);

/// Number of spare machines in runs with membership changes.
const SPARES: usize = 2;

/// Upper limit of a client's pause during gray failures. The load is light, because no request
/// through a healthy node may be shed or time out.
const GRAY_PAUSE: Duration = Duration::from_millis(400);

/// The configuration of a run.
#[derive(Clone, Debug)]
pub struct RunConfig {
    /// Path of the server binary.
    pub binary: PathBuf,
    /// The workload that the clients run.
    pub workload: Workload,
    /// The kinds of faults to inject.
    pub mix: Mix,
    /// Number of initial members.
    pub nodes: usize,
    /// Number of clients.
    pub clients: usize,
    /// Duration of the fault schedule.
    pub span: Duration,
    /// Seed for all random choices.
    pub seed: u64,
    /// Path of the history file. If `None`, the history is written to the report directory if there
    /// is one, and otherwise to the run directory.
    pub history: Option<PathBuf>,
    /// Directory for histories and HTML reports.
    pub shelf: Option<ReportDirectory>,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct RunResult {
    /// The verdicts of the checkers on the history.
    pub verdicts: Vec<Verdict>,
    /// Violations that the runner detected outside the history.
    pub violations: Vec<String>,
    /// Informational messages about the run.
    pub notes: Vec<String>,
    /// The observed effect of each fault.
    pub effects: Vec<Effect>,
    /// The directory with the nodes' data and logs, if it was preserved.
    pub folder: Option<PathBuf>,
    /// Path of the HTML report, if a report directory is configured.
    pub page: Option<PathBuf>,
}

impl RunConfig {
    fn spares(&self) -> usize {
        if self.mix.changes_members() { SPARES } else { 0 }
    }

    fn sets_clocks(&self) -> bool {
        self.mix.has(Kind::Clock) || self.mix.gray().iter().any(|fault| fault.sets_clock())
    }

    fn tuning(&self) -> Tuning {
        match (self.workload == Workload::Packing, self.mix.has(Kind::Out)) {
            (false, false) => Tuning::Hasty,
            (false, true) => Tuning::Healing,
            (true, false) => Tuning::Packing,
            (true, true) => Tuning::HealingAndPacking,
        }
    }

    /// Returns the file name stem for this run.
    #[must_use]
    pub fn stem(&self) -> String {
        let name = format!("{}-{}-{}", self.workload, self.mix, self.seed);
        let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '-' };
        name.chars().map(plain).collect()
    }
}

impl RunResult {
    /// Returns whether all checks passed and, if faults were scheduled, at least one took effect.
    #[must_use]
    pub fn held(&self) -> bool {
        self.is_whole() && !self.is_idle()
    }

    /// Returns whether all checks passed.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.violations.is_empty() && worst(&self.verdicts) == Finding::Holds
    }

    /// Summarizes the runner's own observations, such as fault effects and failed restarts, as a
    /// verdict.
    fn as_verdict(&self) -> Verdict {
        let mut verdict = Verdict::new("test runner");
        for (number, note) in (1..).zip(&self.notes) {
            verdict.figure(&format!("note {number}"), note);
        }
        if self.is_idle() {
            verdict.doubt("no fault took effect, so this run is inconclusive");
        }
        for violation in &self.violations {
            verdict.violate(Violation::of(None, violation.as_str(), []));
        }
        verdict
    }

    /// Returns whether faults were scheduled but none took effect.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        !self.effects.is_empty() && !self.effects.iter().any(Effect::took)
    }
}

/// Performs one run.
///
/// # Errors
/// Returns an error if the cluster cannot be created or controlled, or if the history cannot be
/// read. Violations are reported in the result.
pub async fn run(config: &RunConfig, clock: Arc<OsClock>) -> anyhow::Result<RunResult> {
    let clocks = match faketime_library() {
        Some(library) if config.sets_clocks() => ClockSource::Set(library),
        _ => ClockSource::True,
    };
    let testbed_config = TestbedConfig {
        binary: config.binary.clone(),
        nodes: config.nodes,
        spares: config.spares(),
        seed: config.seed,
        tuning: config.tuning(),
        clocks,
        split_size: config.workload.split_size().filter(|_| config.mix.has(Kind::Split)),
    };
    let mut testbed = match config.mix.gray() {
        [] => Testbed::build(&testbed_config, Arc::clone(&clock)).await?,
        faults => gray::build_testbed(faults, testbed_config, Arc::clone(&clock)).await?,
    };
    let path = match (&config.history, &config.shelf) {
        (Some(path), _) => path.clone(),
        (None, Some(reports)) => reports.history(&config.stem()),
        (None, None) => testbed.folder().path().join("history.jsonl"),
    };
    let file = File::create(&path)
        .with_context(|| format!("cannot create history file {}", path.display()))?;
    let history = History::new(Arc::clone(&clock), Box::new(BufWriter::new(file)));
    let (notes, effects) = (Vec::new(), Vec::new());
    let requirements = requirements(config);
    let mut runner = Runner { config, clock, notes, effects, requirements, webhook: None };
    let ended = runner.execute(&mut testbed, history).await;
    let context = ended.inspect_err(|_| testbed.folder().keep())?;
    context.history().finish()?;
    for exit in testbed.cluster_mut().unexpected_exits() {
        context.violation(exit);
    }
    let text = std::fs::read_to_string(&path)?;
    let entries = parse(&text)?;
    let mut verdicts = suite::check(&entries, &runner.requirements)?;
    if let Some(webhook) = runner.webhook.take() {
        let received = webhook.finish(&*runner.clock).await;
        let etag_of = |number| format!("{:x}", Md5::digest(BodySizes::Kept.of(number).bytes()));
        verdicts.push(events::check(&entries, (REGISTER_PREFIX, &received), &etag_of)?);
    }
    let mut result = RunResult {
        verdicts,
        violations: context.violations(),
        notes: runner.notes,
        effects: runner.effects,
        folder: None,
        page: None,
    };
    if !result.is_whole() {
        testbed.folder().keep();
        result.folder = Some(testbed.folder().path().to_owned());
    }
    if let Some(reports) = &config.shelf {
        let all = [vec![result.as_verdict()], result.verdicts.clone()].concat();
        result.page =
            Some(reports.keep(&config.stem(), &runner.requirements.told(), &entries, all)?);
    }
    Ok(result)
}

/// Returns the guarantees that a run must meet.
fn requirements(config: &RunConfig) -> Requirements {
    let mut requirements = workload_requirements(config.workload);
    if config.sets_clocks() {
        requirements.skew = SKEW_UNDER_CLOCK_FAULTS;
    }
    requirements
}

/// Returns the guarantees that a workload must meet, based on the consistency level of its bucket.
#[must_use]
pub fn workload_requirements(workload: Workload) -> Requirements {
    let guarantee = Guarantee::of_level(workload.level());
    let workload = match workload {
        Workload::Siblings => suite::Workload::Siblings,
        Workload::KeyTypes | Workload::StrongKeyTypes => suite::Workload::KeyTypes,
        Workload::Set => suite::Workload::Set,
        Workload::Counter => suite::Workload::Counter,
        Workload::Versions => suite::Workload::Versions,
        Workload::Register
        | Workload::CasRegister
        | Workload::Creators
        | Workload::DeleteRecreate
        | Workload::Lww
        | Workload::List
        | Workload::Multipart
        | Workload::Packing
        | Workload::Events
        | Workload::KvRegister => suite::Workload::Register,
    };
    Requirements::usual(workload, guarantee)
}

struct Runner<'a> {
    config: &'a RunConfig,
    clock: Arc<OsClock>,
    notes: Vec<String>,
    effects: Vec<Effect>,
    requirements: Requirements,
    webhook: Option<Webhook>,
}

impl Runner<'_> {
    async fn execute(
        &mut self,
        testbed: &mut Testbed,
        history: History,
    ) -> anyhow::Result<Arc<WorkloadContext>> {
        let locations = testbed.cluster().places();
        let client = testbed.client().clone();
        self.config.workload.make_bucket(testbed.cluster(), &client, BUCKET).await?;
        if self.config.workload == Workload::Events {
            self.webhook = Some(Webhook::subscribe(testbed, BUCKET, REGISTER_PREFIX).await?);
        }
        let operator = Operator::new(locations.clone(), Arc::clone(&self.clock))?;
        let context = WorkloadContext::new(client, Arc::clone(&self.clock), locations, history);
        context.ask(testbed.cluster().members().to_vec());
        self.config.workload.prepare(&context, self.config.seed).await;
        if self.config.workload == Workload::Packing {
            self.await_first_pack(testbed).await?;
        }
        let clients = self.start(&context);
        self.effects = self.inject_faults(testbed, &context, &operator).await?;
        self.notes.extend(summarize(&self.effects));
        let healed = self.clock.monotonic();
        if let Err(error) = self.heal(testbed, &context, &operator).await {
            context.violation(format!("a node did not recover: {error:#}"));
        }
        self.await_availability(&context).await;
        self.requirements.progress_within = self.clock.monotonic().since(healed);
        if let Err(error) = self.require_scaling(&operator).await {
            context.violation(format!("{error:#}"));
        }
        if self.config.mix.has(Kind::Out)
            && let Err(error) = operator.await_all_in(REBALANCE_TIMEOUT).await
        {
            context.violation(format!("{error:#}"));
        }
        if self.config.mix.changes_members() {
            self.await_members(testbed, &context, &operator).await?;
        }
        self.clock.sleep(STABLE_PERIOD).await;
        context.stop();
        for client in clients {
            client.await.context("a test client panicked")?;
        }
        match self.settle(testbed, &operator).await {
            Ok(took) => self.notes.push(format!(
                "all replicas were verified in sync {:.1} s later",
                took.as_secs_f64()
            )),
            Err(error) => context.violation(format!("{error:#}")),
        }
        context.history().begin_final_reads(&context.nodes());
        self.config.workload.read_finally(&context, self.config.seed).await;
        if self.config.mix.has(Kind::BitFlips) || self.config.mix.has(Kind::Truncate) {
            self.scrub_for_corruption(testbed, &context).await?;
        }
        if self.config.workload == Workload::Packing {
            self.note_packs(testbed).await?;
        }
        let stats = testbed.switch().figures();
        self.notes.push(format!("packets between nodes: {stats:?}"));
        Ok(context)
    }

    async fn inject_faults(
        &self,
        testbed: &mut Testbed,
        context: &WorkloadContext,
        operator: &Arc<Operator>,
    ) -> anyhow::Result<Vec<Effect>> {
        let RunConfig { mix, seed, .. } = self.config;
        if !mix.gray().is_empty() {
            return gray::inject(mix.gray(), testbed, context, &self.clock, *seed).await;
        }
        let nemesis = Nemesis::new(testbed, context, Arc::clone(operator), Arc::clone(&self.clock));
        let result = nemesis.run_requiring(&self.schedule(), &mix.named_kinds(), *seed).await?;
        result.fallen.into_iter().for_each(|exit| context.violation(exit));
        Ok(result.effects)
    }

    /// Requires the splits and the doubling of the mix. If the faults have held them up, they must
    /// happen now, while the clients are still running.
    async fn require_scaling(&self, operator: &Operator) -> anyhow::Result<()> {
        let deadline = self.clock.monotonic() + REBALANCE_TIMEOUT;
        if self.config.mix.has(Kind::Double) {
            let doubled = operator.double_ring(deadline).await;
            doubled.map_err(|reason| anyhow::anyhow!("the ring did not double: {reason}"))?;
        }
        // No bucket of these tests is widened, so every range results from a split.
        while self.config.mix.has(Kind::Split) && operator.range_count().await.unwrap_or(0) == 0 {
            anyhow::ensure!(self.clock.monotonic() < deadline, "no index shard was split");
            self.clock.sleep(Duration::from_millis(250)).await;
        }
        Ok(())
    }

    /// Waits until the new partitions are placed and all replicas are in sync. Returns the elapsed
    /// time.
    async fn settle(&mut self, testbed: &Testbed, operator: &Operator) -> anyhow::Result<Duration> {
        let began = self.clock.monotonic();
        if self.config.mix.adds_partitions() {
            let layout = operator.await_end(REBALANCE_TIMEOUT).await?;
            let ranges = operator.range_count().await.unwrap_or(0);
            self.notes.push(format!(
                "layout version {}: {} ring partitions and {ranges} ranges",
                layout.version, layout.partitions
            ));
        }
        testbed.settle().await?;
        Ok(self.clock.monotonic().since(began))
    }

    /// Waits until a node has packed objects, so that the faults are certain to meet packs.
    async fn await_first_pack(&self, testbed: &Testbed) -> anyhow::Result<()> {
        let began = self.clock.monotonic();
        while testbed.metric("quorate_packed_objects_total").await?.iter().sum::<f64>() == 0.0 {
            let is_in_time = self.clock.monotonic().since(began) < RECOVERY_TIMEOUT;
            anyhow::ensure!(is_in_time, "no object was packed within {RECOVERY_TIMEOUT:?}");
            self.clock.sleep(Duration::from_millis(250)).await;
        }
        Ok(())
    }

    async fn note_packs(&mut self, testbed: &Testbed) -> anyhow::Result<()> {
        for event in ["written", "repacked", "freed"] {
            let counts = testbed.metric(&format!("quorate_packs_{event}_total")).await?;
            self.notes.push(format!("packs {event} per node since its start: {counts:?}"));
        }
        Ok(())
    }

    /// Heals all faults and waits until every remaining member is ready.
    async fn heal(
        &self,
        testbed: &mut Testbed,
        context: &WorkloadContext,
        operator: &Operator,
    ) -> anyhow::Result<()> {
        testbed.heal().await?;
        if self.config.mix.changes_members() {
            // Exclude leaving members, because they can be removed at any moment.
            let layout = operator.layout().await.context("no node returned its layout")?;
            let members = remaining_members(&layout);
            context.ask(members.clone());
            testbed.cluster_mut().note_members(members);
        }
        testbed.await_ready().await
    }

    /// Waits for the last plan to complete under load, then kills all non-members to verify that
    /// the cluster no longer needs them.
    async fn await_members(
        &mut self,
        testbed: &mut Testbed,
        context: &WorkloadContext,
        operator: &Operator,
    ) -> anyhow::Result<()> {
        let began = self.clock.monotonic();
        let layout = match operator.await_end(REBALANCE_TIMEOUT).await {
            Ok(layout) => layout,
            Err(error) => {
                context.violation(format!("{error:#}"));
                return Ok(());
            }
        };
        let took = self.clock.monotonic().since(began).as_secs_f64();
        let members = all_members(&layout);
        let wanted = context.nodes();
        if members != wanted {
            context.violation(format!("expected members {wanted:?}, but found {members:?}"));
        }
        for other in (1..=operator.machines()).filter(|node| !members.contains(node)) {
            if testbed.is_ready(other).await? {
                context.violation(format!(
                    "node {other} is not a member but reports that it is ready"
                ));
            }
            testbed.cluster_mut().kill(other)?;
        }
        self.notes.push(format!(
            "layout version {}: the last plan completed {took:.1} s later; the members are \
             {members:?}, and all other nodes were stopped",
            layout.version
        ));
        context.ask(members.clone());
        testbed.cluster_mut().note_members(members);
        Ok(())
    }

    /// Waits for two full scrubs and records the corruption counts. Corruption found by the first
    /// scrub is repaired from intact replicas, so the second scrub should find none.
    async fn scrub_for_corruption(
        &mut self,
        testbed: &Testbed,
        context: &WorkloadContext,
    ) -> anyhow::Result<()> {
        let initial_counts = testbed.damage_found().await?;
        let mut rounds = vec![initial_counts];
        // A scrub round that is already in progress does not count as a full scrub, so the first
        // wait covers two rounds.
        for scrubs in [2, 1] {
            if !testbed.await_scrubs(scrubs).await? {
                context.violation("the nodes did not finish scrubbing in time".to_owned());
                return Ok(());
            }
            rounds.push(testbed.damage_found().await?);
        }
        self.notes.push(format!(
            "corruption count per node since its start, sampled after the final reads and after \
             each of two scrubs: {rounds:?}"
        ));
        Ok(())
    }

    fn schedule(&self) -> Schedule {
        let RunConfig { mix, nodes, span: duration, seed, .. } = self.config;
        let machines = nodes + self.config.spares();
        let schedule = Schedule::draw(mix.kinds(), machines, *duration, *seed);
        print!("{schedule}");
        schedule
    }

    fn start(&self, context: &Arc<WorkloadContext>) -> Vec<oneshot::Receiver<()>> {
        let is_gray = !self.config.mix.gray().is_empty();
        let start = |client| {
            // One client stays with the faulty node. The others avoid it, so that it cannot stall them.
            let gateway = context.nodes().pop().filter(|_| client == 0);
            let (sender, ended) = oneshot::channel();
            let worker = context.hand(self.config.seed);
            let workload = self.config.workload;
            let work = async move {
                if is_gray {
                    workload.work_through(worker, gateway, GRAY_PAUSE).await;
                } else {
                    workload.work(worker).await;
                }
                // The receiver is gone if the run was aborted.
                let _ = sender.send(());
            };
            TokioTasks::current().spawn("client", Box::pin(work)).detach();
            ended
        };
        (0..self.config.clients).map(start).collect()
    }

    /// Waits until all requests have succeeded for [`STABLE_PERIOD`].
    async fn await_availability(&mut self, context: &WorkloadContext) {
        let began = self.clock.monotonic();
        let mut stable_for = Duration::ZERO;
        let step = Duration::from_millis(250);
        drop(context.take_tally());
        loop {
            self.clock.sleep(step).await;
            let counts = context.take_tally();
            let waited = self.clock.monotonic().since(began);
            stable_for = if counts.refused == 0 { stable_for + step } else { Duration::ZERO };
            if stable_for >= STABLE_PERIOD {
                let after = waited.saturating_sub(STABLE_PERIOD).as_secs_f64();
                self.notes
                    .push(format!("the cluster was fully available {after:.1} s after healing"));
                return;
            }
            if waited > RECOVERY_TIMEOUT {
                let example = counts.example.unwrap_or_default();
                context.violation(format!(
                    "requests still fail {RECOVERY_TIMEOUT:?} after healing: {example}"
                ));
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::time::Duration;

    use super::{Guarantee, RunConfig, requirements};
    use crate::nemesis::Mix;
    use crate::workload::Workload;

    #[test]
    fn requirements_match_the_consistency_level_of_the_bucket() {
        let guarantee = |workload| {
            let config = RunConfig {
                binary: PathBuf::new(),
                workload,
                mix: Mix::default(),
                nodes: 5,
                clients: 8,
                span: Duration::from_secs(1),
                seed: 1,
                history: None,
                shelf: None,
            };
            requirements(&config).promise
        };

        for strong in [
            Workload::CasRegister,
            Workload::Creators,
            Workload::Counter,
            Workload::List,
            Workload::Set,
            Workload::Multipart,
            Workload::KvRegister,
            Workload::Versions,
        ] {
            assert_eq!(guarantee(strong), Guarantee::Linearizable, "{strong}");
        }
        assert_eq!(guarantee(Workload::DeleteRecreate), Guarantee::Regular);
        assert_eq!(guarantee(Workload::Lww), Guarantee::Converging);
        assert_eq!(guarantee(Workload::Siblings), Guarantee::Converging);
    }
}
